//! That a pod asks for no memory once its class is known, and that what is remembered of large ones is bounded.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

use k8s_openapi::api::core::v1::Pod;

use super::Cluster;
use crate::scenario::{node, pod};
use crate::spread::SpreadDefaults;

thread_local! {
    static ASKED: Cell<usize> = const { Cell::new(0) };
    /// Bytes that weren't given back.
    static HELD: Cell<isize> = const { Cell::new(0) };
}

/// The system's, counted for each thread.
struct Counting;

// SAFETY: all is left to the system's allocator; counting asks for no memory.
#[allow(unsafe_code, reason = "an allocator is unsafe to write")]
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ASKED.with(|asked| asked.set(asked.get() + 1));
        HELD.set(HELD.get() + layout.size().cast_signed());
        // SAFETY: the caller's promise is passed on.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        HELD.set(HELD.get() - layout.size().cast_signed());
        // SAFETY: the caller's promise is passed on.
        unsafe { System.dealloc(pointer, layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        ASKED.with(|asked| asked.set(asked.get() + 1));
        HELD.set(HELD.get() + size.cast_signed() - layout.size().cast_signed());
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

/// A pod with some options, and so many more of one kind, each with its number for `#`.
fn large(options: &str, (times, option): (usize, &str)) -> Pod {
    let more: Vec<String> = (0..times).map(|number| option.replace('#', &number.to_string())).collect();
    pod(&options.split(' ').chain(more.iter().map(String::as_str)).collect::<Vec<_>>())
}

/// The mebibytes that a cluster of one node has more after something was done to it.
fn left_by(what: impl FnOnce(&mut Cluster)) -> isize {
    let mut cluster = Cluster::new();
    cluster.upsert_node(&node(&["n", "label.host=n"])).unwrap();
    let before = HELD.get();
    what(&mut cluster);
    (HELD.get() - before) >> 20
}

#[test]
fn many_terms_of_one_pod_cost_the_classes_of_others_nothing() {
    for term in ["far=key#:app=a", "prefer=host:1:app=a"] {
        let left = left_by(|cluster| {
            cluster.add_pod(&large("shy far=host:index=x", (2000, term)), "n").unwrap();
            for index in 0..200 {
                let pod = pod(&["p", "label.app=a", &format!("label.index={index}")]);
                cluster.schedule(&pod, &SpreadDefaults::default()).unwrap();
            }
        });
        assert!(left < 6, "{left} MiB after {term}");
    }
}

#[test]
fn large_pods_that_were_decided_on_are_forgotten() {
    // Too large to be examples; and large examples of one class.
    for (pods, own, tolerations) in [(80, "select.n", 10_000), (600, "label.n", 1000)] {
        let mut pod = large(&format!("p {own}=0"), (tolerations, "tolerate=k#:Exists::"));
        let left = left_by(|cluster| {
            for number in 0..pods {
                let selector = pod.spec.as_mut().and_then(|spec| spec.node_selector.as_mut());
                let values =
                    selector.into_iter().chain(&mut pod.metadata.labels).flat_map(|labels| labels.values_mut());
                values.for_each(|value| *value = number.to_string());
                let _ = cluster.schedule(&pod, &SpreadDefaults::default());
            }
        });
        assert!(left < 48, "{left} MiB after {pods} pods");
    }
}

#[test]
fn large_pods_that_came_with_a_node_are_forgotten() {
    let left = left_by(|cluster| {
        for number in 0..50 {
            let pod = large(&format!("p label.n={number}"), (2000, "far=host:app=a"));
            cluster.add_pod(&pod, "n").unwrap();
            cluster.remove_pod(pod.metadata.uid.as_deref().unwrap()).unwrap();
        }
    });
    assert!(left < 6, "{left} MiB");
}
