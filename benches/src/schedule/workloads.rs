//! The workloads of Kubernetes' scheduler_perf: their nodes, and their pods as objects.
//!
//! Source: kubernetes `test/integration/scheduler_perf`, their sizes for 5,000 nodes.

use std::time::Duration;

use serde_json::{Value, json};

const ZONE: &str = "topology.kubernetes.io/zone";
const HOSTNAME: &str = "kubernetes.io/hostname";
const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";

/// Pods of this kind go before others, and fit nowhere.
const NOWHERE: &str = "too large";
/// Pods of this kind go before others.
const URGENT: &str = "urgent";
/// The time between two pods of a workload's churn.
pub(super) const CHURN_EVERY: Duration = Duration::from_millis(200);

/// Kinds of pods and how many there are of each before the measured ones.
#[derive(Debug)]
pub struct Workload {
    /// As scheduler_perf calls it.
    pub name: &'static str,
    /// Among how many zones the nodes are shared.
    pub zones: u32,
    /// What is there before.
    pub initial: &'static [(&'static str, u32)],
    /// What is measured.
    pub measured: (&'static str, u32),
    /// The kind of which five a second come meanwhile, and aren't measured.
    pub churn: Option<&'static str>,
}

const fn workload(name: &'static str, initial: &'static [(&str, u32)], measured: (&'static str, u32)) -> Workload {
    Workload { name, zones: 1, initial, measured, churn: None }
}

/// For 5,000 nodes; others have as many a node.
pub const WORKLOADS: [Workload; 12] = [
    workload("SchedulingBasic", &[("plain", 1000)], ("plain", 10_000)),
    workload("PodAntiAffinity", &[("far", 1000)], ("far", 2000)),
    workload("PodMatchingAntiAffinity", &[("far", 1000)], ("shunned", 5000)),
    workload("PodAffinity", &[("near", 5000)], ("near", 5000)),
    workload("PreferredPodAffinity", &[("rather near", 5000)], ("rather near", 5000)),
    workload("NodeAffinity", &[("by zone", 5000)], ("by zone", 10_000)),
    Workload { zones: 3, ..workload("TopologySpreading", &[("plain", 5000)], ("spread", 5000)) },
    Workload { zones: 3, ..workload("PreferredTopologySpreading", &[("plain", 5000)], ("rather spread", 5000)) },
    Workload { churn: Some(NOWHERE), ..workload("Unschedulable", &[("plain", 100)], ("plain", 10_000)) },
    workload(
        "MixedSchedulingBasePod",
        &[("plain", 2000), ("near", 2000), ("far", 2000), ("rather near", 2000), ("rather far", 2000)],
        ("plain", 5000),
    ),
    Workload { churn: Some(URGENT), ..workload("PreemptionAsync", &[("small", 20_000)], ("plain", 5000)) },
    workload("PreemptionBasic", &[("small", 20_000)], (URGENT, 5000)),
];

/// Whether pods of a kind go before others.
pub(super) fn is_urgent(kind: &str) -> bool {
    matches!(kind, URGENT | NOWHERE)
}

/// As many for so many nodes as there are for 5,000.
#[must_use]
pub fn scaled(count: u32, nodes: u32) -> u32 {
    u32::try_from(u64::from(count) * u64::from(nodes) / 5000).unwrap_or(u32::MAX).max(1)
}

/// A node that nobody speaks for, of one of so many zones.
#[must_use]
pub fn node(number: u32, zones: u32) -> Value {
    let (name, zone) = (format!("bench-{number:06}"), format!("zone{}", number % zones));
    let capacity = json!({"cpu": "4", "memory": "32Gi", "pods": "110"});
    json!({
        "apiVersion": "v1", "kind": "Node",
        "metadata": {"name": name, "labels": {HOSTNAME: name, ZONE: zone, "bench": "schedule"}},
        "status": {"allocatable": capacity, "capacity": capacity, "conditions": [{"type": "Ready", "status": "True"}]},
    })
}

fn term(color: &str, key: &str) -> Value {
    json!({"labelSelector": {"matchLabels": {"color": color}}, "topologyKey": key})
}

fn spread(when: &str) -> Value {
    json!([{"maxSkew": 5, "topologyKey": ZONE, "whenUnsatisfiable": when,
        "labelSelector": {"matchLabels": {"color": "blue"}}}])
}

/// What a kind of pods wants, and its colour.
fn kind(name: &str) -> (Value, &'static str) {
    let by_zone = json!([{"matchExpressions": [{"key": ZONE, "operator": "In", "values": ["zone0", "zone9"]}]}]);
    match name {
        "far" => (json!({"affinity": {"podAntiAffinity": {REQUIRED: [term("green", HOSTNAME)]}}}), "green"),
        "near" => (json!({"affinity": {"podAffinity": {REQUIRED: [term("blue", ZONE)]}}}), "blue"),
        "rather near" => {
            let terms = json!([{"weight": 1, "podAffinityTerm": term("red", HOSTNAME)}]);
            (json!({"affinity": {"podAffinity": {PREFERRED: terms}}}), "red")
        }
        "rather far" => {
            let terms = json!([{"weight": 1, "podAffinityTerm": term("yellow", HOSTNAME)}]);
            (json!({"affinity": {"podAntiAffinity": {PREFERRED: terms}}}), "yellow")
        }
        "by zone" => (json!({"affinity": {"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": by_zone}}}}), ""),
        "spread" => (json!({"topologySpreadConstraints": spread("DoNotSchedule")}), "blue"),
        "rather spread" => (json!({"topologySpreadConstraints": spread("ScheduleAnyway")}), "blue"),
        "shunned" => (json!({}), "green"),
        URGENT | NOWHERE => (json!({"priority": 10}), ""),
        _ => (json!({}), ""),
    }
}

fn requests(kind: &str) -> Value {
    let cpu = match kind {
        NOWHERE => "9",
        "small" => "900m",
        URGENT => "3",
        _ => "100m",
    };
    json!({"cpu": cpu, "memory": "500Mi"})
}

/// A pod of a kind, without a name. One that is deleted is gone at once.
#[must_use]
pub fn pod(name: &str, namespace: &str) -> Value {
    let (mut spec, color) = kind(name);
    spec["containers"] = json!([{"name": "pause", "image": "registry.k8s.io/pause:3.10.1",
        "ports": [{"containerPort": 80}], "resources": {"requests": requests(name), "limits": requests(name)}}]);
    spec["schedulerName"] = json!("default-scheduler");
    spec["terminationGracePeriodSeconds"] = json!(0);
    spec["automountServiceAccountToken"] = json!(false);
    let mut labels = json!({"bench": "schedule"});
    if !color.is_empty() {
        labels["color"] = json!(color);
    }
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"namespace": namespace, "labels": labels}, "spec": spec})
}
