//! Pods that are decided for and placed, without any I/O.

use benches::schedule::{Workload, node, pod, scaled};
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use scheduler_core::SpreadDefaults;
use scheduler_core::fast::Cluster;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// As in the program.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// So many pods of a kind, whose names begin so.
pub(crate) fn pods(kind: &str, prefix: &str, count: u32) -> Vec<Pod> {
    pods_with(kind, prefix, count, |_, _| {})
}

/// The same, each changed by its number.
pub(crate) fn pods_with(kind: &str, prefix: &str, count: u32, change: impl Fn(u32, &mut Value)) -> Vec<Pod> {
    let numbered = |number: u32| {
        let (mut pod, id) = (pod(kind, "default"), json!(format!("{prefix}-{number:07}")));
        (pod["metadata"]["name"], pod["metadata"]["uid"]) = (id.clone(), id);
        change(number, &mut pod);
        typed(&pod)
    };
    (0..count).map(numbered).collect()
}

/// An object that was written here.
pub(crate) fn typed<T: DeserializeOwned>(object: &Value) -> T {
    serde_json::from_str(&object.to_string()).expect("an object of this type")
}

/// A cluster of empty nodes, each changed by its number.
pub(crate) fn cluster(nodes: u32, zones: u32, change: impl Fn(u32, &mut Value)) -> Cluster {
    let mut cluster = Cluster::new();
    for number in 0..nodes {
        let mut node = node(number, zones);
        change(number, &mut node);
        cluster.upsert_node(&typed(&node)).expect("a node that can be read");
    }
    cluster
}

/// Decides for a pod and does as decided; whether it has a node then.
pub(crate) fn place(cluster: &mut Cluster, pod: &Pod, defaults: &SpreadDefaults) -> bool {
    let failure = match cluster.schedule(pod, defaults) {
        Ok(decision) => {
            let is_placed = cluster.assume(pod, &decision.node).is_ok();
            cluster.reserve(pod, &decision.node);
            return is_placed;
        }
        Err(failure) => failure,
    };
    let Some(eviction) = failure.eviction() else { return false };
    cluster.nominate(pod, Some(&eviction.node)).expect("it was read before");
    for victim in &eviction.victims {
        cluster.remove_pod(victim);
    }
    let mut pod = pod.clone();
    pod.status = Some(PodStatus { nominated_node_name: Some(eviction.node.clone()), ..PodStatus::default() });
    let decision = cluster.schedule(&pod, defaults).expect("there is room now");
    cluster.remove_nomination(pod.metadata.uid.as_deref().unwrap_or_default());
    cluster.assume(&pod, &decision.node).is_ok()
}

/// A cluster as a workload begins.
pub(crate) fn begin(workload: &Workload, nodes: u32) -> Cluster {
    let (mut cluster, defaults) = (cluster(nodes, workload.zones, |_, _| {}), SpreadDefaults::default());
    for (kind, count) in workload.initial {
        for pod in pods(kind, kind, scaled(*count, nodes)) {
            place(&mut cluster, &pod, &defaults);
        }
    }
    cluster
}
