//! The apiserver killed under many writers: what it acknowledged is there, and who watches misses nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, PostParams};
use kube::runtime::watcher::{Config, Event, watcher};
use parking_lot::Mutex;
use tokio::task::JoinSet;

use crate::cluster::{Cluster, kill};

const WRITERS: usize = 200;
/// Acknowledged writes before, between and after the deaths.
const WRITES: usize = 1000;
const DEADLINE: Duration = Duration::from_secs(120);

/// What a watcher was told: how often of each map, and how often it had to begin anew.
#[derive(Default)]
struct Seen {
    added: BTreeMap<String, usize>,
    listings: usize,
}

async fn watch(maps: Api<ConfigMap>, seen: Arc<Mutex<Seen>>) {
    let mut events = watcher(maps, Config::default().streaming_lists()).boxed();
    while let Some(event) = events.next().await {
        let mut seen = seen.lock();
        match event {
            Ok(Event::Init) => seen.listings += 1,
            Ok(Event::InitApply(map) | Event::Apply(map)) => {
                *seen.added.entry(map.metadata.name.unwrap_or_default()).or_default() += 1;
            }
            // It goes on by itself.
            Ok(Event::InitDone | Event::Delete(_)) | Err(_) => {}
        }
    }
}

/// Makes maps until told to stop; returns those that were acknowledged.
async fn write(maps: Api<ConfigMap>, writer: usize, stop: Arc<AtomicBool>, written: Arc<AtomicUsize>) -> Vec<String> {
    let mut acknowledged = Vec::new();
    for number in 0.. {
        if stop.load(Ordering::Relaxed) {
            break;
        }
        let mut map = ConfigMap::default();
        map.metadata.name = Some(format!("w{writer}-{number}"));
        match maps.create(&PostParams::default(), &map).await {
            Ok(made) => {
                acknowledged.extend(made.metadata.name);
                written.fetch_add(1, Ordering::Relaxed);
            }
            Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
        }
    }
    acknowledged
}

async fn until(what: &str, holds: impl Fn() -> bool) {
    let deadline = Instant::now() + DEADLINE;
    while !holds() {
        assert!(Instant::now() < deadline, "{what}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[test]
fn nothing_acknowledged_is_lost_and_watches_go_on() {
    let cluster = Cluster::new();
    cluster.up("none");
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(async {
        let maps = Api::<ConfigMap>::namespaced(cluster.client(None).await, "default");
        let (seen, stop, written) =
            (Arc::new(Mutex::new(Seen::default())), Arc::default(), Arc::<AtomicUsize>::default());
        tokio::spawn(watch(maps.clone(), seen.clone()));
        until("the watch doesn't begin", || seen.lock().listings > 0).await;
        let mut writers = JoinSet::new();
        for writer in 0..WRITERS {
            writers.spawn(write(maps.clone(), writer, Arc::clone(&stop), written.clone()));
        }
        for deaths in 0..3 {
            until("nothing is written", || written.load(Ordering::Relaxed) >= (deaths + 1) * WRITES).await;
            if deaths < 2 {
                kill(cluster.pid("control-plane"));
                let before = written.load(Ordering::Relaxed);
                until("writes don't resume", || written.load(Ordering::Relaxed) > before + WRITERS).await;
            }
        }
        stop.store(true, Ordering::Relaxed);
        let acknowledged: Vec<String> = writers.join_all().await.into_iter().flatten().collect();
        let there: Vec<String> = maps
            .list(&Default::default())
            .await
            .expect("a list")
            .into_iter()
            .filter_map(|map| map.metadata.name)
            .collect();
        let lost: Vec<&String> = acknowledged.iter().filter(|name| !there.contains(name)).collect();
        assert!(lost.is_empty(), "acknowledged and lost: {lost:?}");
        until("the watch misses some", || there.iter().all(|name| seen.lock().added.contains_key(name))).await;
        let seen = seen.lock();
        let twice: Vec<_> = seen.added.iter().filter(|(_, times)| **times != 1).collect();
        assert!(twice.is_empty(), "told more than once: {twice:?}");
        assert_eq!(seen.listings, 1, "the watch went on where it was");
        println!("{} acknowledged, {} there, two deaths", acknowledged.len(), there.len());
    });
}
