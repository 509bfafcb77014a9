//! That a pod asks for no memory, once its class is known.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

use super::Cluster;
use crate::scenario::{node, pod};
use crate::spread::SpreadDefaults;

thread_local! {
    static ASKED: Cell<usize> = const { Cell::new(0) };
}

/// The system's, counted for each thread.
struct Counting;

// SAFETY: all is left to the system's allocator; counting asks for no memory.
#[allow(unsafe_code, reason = "an allocator is unsafe to write")]
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ASKED.with(|asked| asked.set(asked.get() + 1));
        // SAFETY: the caller's promise is passed on.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        // SAFETY: the caller's promise is passed on.
        unsafe { System.dealloc(pointer, layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        ASKED.with(|asked| asked.set(asked.get() + 1));
        // SAFETY: the caller's promise is passed on.
        unsafe { System.realloc(pointer, layout, size) }
    }
}

#[global_allocator]
static ALLOCATOR: Counting = Counting;

fn count(what: impl FnOnce()) -> usize {
    let before = ASKED.get();
    what();
    ASKED.get() - before
}

/// Pods come until some nodes are full, and go again. Once tables have grown to that, nothing is allocated.
#[test]
fn pods_come_and_go_without_an_allocation() {
    let kinds = [
        "cpu=1",
        "cpu=1 resource.example.com/gpu=1 like=zone:z1:5",
        "cpu=1 label.app=a spread=zone:5:hard:app=a spread=host:1:soft:app=a",
        "cpu=1 label.app=a near=zone:app=a prefer=host:-3:app=a far=host:app=b",
    ];
    for kind in kinds {
        let mut cluster = Cluster::new();
        for number in 0..240 {
            let line =
                format!("n{number} cpu=2 resource.example.com/gpu=2 label.zone=z{} label.host=h{number}", number % 2);
            cluster.upsert_node(&node(&line.split(' ').collect::<Vec<_>>())).unwrap();
        }
        let pods: Vec<_> = (0..230).map(|number| format!("{number:036} {kind}")).collect();
        let pods: Vec<_> = pods.iter().map(|line| pod(&line.split(' ').collect::<Vec<_>>())).collect();
        let defaults = SpreadDefaults::default();
        let mut round = || {
            for pod in &pods {
                let decision = cluster.schedule(pod, &defaults).unwrap();
                cluster.assume(pod, &decision.node).unwrap();
            }
            for pod in &pods {
                cluster.remove_pod(pod.metadata.uid.as_deref().unwrap()).unwrap();
            }
        };
        assert!(count(&mut round) > 0, "the first pod is read");
        // Until the journal is as long as it gets.
        (0..150).for_each(|_| round());
        assert_eq!(count(round), 0, "{kind}");
    }
}
