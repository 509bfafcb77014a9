//! Every workload of scheduler_perf as a cluster and the pods that come to it.
//!
//! Those that need no more than nodes and pods are [`WORKLOADS`], which also run through an API; the others are here alone.

use std::time::{Duration, Instant};

use benches::schedule::{WORKLOADS, Workload, node, scaled};
use k8s_openapi::api::core::v1::{Node, Pod};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use scheduler_core::fast::Cluster;
use scheduler_core::{SpreadDefaults, devices, volumes};
use serde_json::{Value, json};

use crate::placing::{begin, cluster, place, pods, pods_with, typed};

const HOSTNAME: &str = "kubernetes.io/hostname";
const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
const DRIVER: &str = "driver.example.com";
/// Churn goes by the clock upstream, and there is none here: a second is as many pods as kube-scheduler binds in one.
const SECOND: usize = 280;

type Make = fn(u32) -> Scene;

/// With the number of nodes that each has upstream.
const OTHERS: [(&str, u32, Make); 6] = [
    ("Daemonset", 15_000, daemon_set),
    ("AntiAffinityWithNSSelector", 6000, across_namespaces),
    ("MixedChurn", 5000, mixed_churn),
    ("CSIPVs", 5000, with_volumes),
    ("NodeInclusionPolicy", 5000, beside_tainted),
    ("ResourceClaimTemplate", 500, with_devices),
];

/// The names of all, each with the number of nodes that it has upstream.
pub(crate) fn all() -> impl Iterator<Item = (&'static str, u32)> {
    WORKLOADS.iter().map(|workload| (workload.name, 5000)).chain(OTHERS.map(|(name, nodes, _)| (name, nodes)))
}

/// What is made of a workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Variant {
    /// As upstream has it: most nodes are feasible, and pods alike.
    Usual,
    /// Nineteen of twenty nodes are full, so that every search looks at all.
    NearlyFull,
    /// Each pod has a label of its own, as those of a StatefulSet have.
    Labelled,
    /// No two pods ask for the same: nothing that is remembered helps.
    Distinct,
}

impl Variant {
    pub(crate) const ALL: [Self; 4] = [Self::Usual, Self::NearlyFull, Self::Labelled, Self::Distinct];
}

pub(crate) struct Scene {
    start: Cluster,
    pub(crate) pods: Vec<Pod>,
    /// What comes beside them, one for each [`Scene::churn_every`] of those.
    churn: Vec<Pod>,
    churn_every: usize,
    /// What goes and comes again as often.
    restless: Option<Node>,
    has_room: bool,
}

impl Scene {
    /// The workload of one of [`all`] names.
    pub(crate) fn named(name: &str, nodes: u32, variant: Variant) -> Self {
        let other = OTHERS.iter().find(|(other, ..)| *other == name).map(|(.., make)| make(nodes));
        let usual = || WORKLOADS.iter().find(|workload| workload.name == name).map(|workload| of(workload, nodes));
        let mut scene = other.or_else(usual).expect("the name of a workload");
        scene.vary(nodes, variant);
        scene
    }

    pub(crate) fn new(start: Cluster, pods: Vec<Pod>) -> Self {
        Self { start, pods, churn: Vec::new(), churn_every: SECOND, restless: None, has_room: true }
    }

    fn vary(&mut self, nodes: u32, variant: Variant) {
        match variant {
            Variant::Usual => {}
            Variant::NearlyFull => {
                for (number, filler) in (0..).zip(pods("too large", "filler", nodes)).filter(|(at, _)| at % 20 != 0) {
                    self.start.add_pod(&filler, &name(number)).expect("a pod that can be read");
                }
                self.pods.truncate(self.pods.len().div_ceil(20));
                self.has_room = false;
            }
            Variant::Labelled => {
                for (number, pod) in self.pods.iter_mut().enumerate() {
                    pod.metadata.labels.get_or_insert_default().insert("index".to_owned(), number.to_string());
                }
            }
            Variant::Distinct => {
                self.pods.truncate(500);
                for (number, pod) in self.pods.iter_mut().enumerate() {
                    let more = [("memory".to_owned(), Quantity(format!("{number}Ki")))];
                    pod.spec.get_or_insert_default().overhead = Some(more.into());
                }
            }
        }
    }

    /// The time that the first so many pods take.
    pub(crate) fn play(&self, pods: usize) -> Duration {
        let (mut cluster, defaults, mut churn) = (self.start.clone(), SpreadDefaults::default(), self.churn.iter());
        let begun = Instant::now();
        for some in self.pods[..pods].chunks(self.churn_every) {
            if let Some(node) = &self.restless {
                cluster.remove_node(node.metadata.name.as_deref().unwrap_or_default());
                cluster.upsert_node(node).expect("a node that can be read");
            }
            if let Some(pod) = churn.next() {
                place(&mut cluster, pod, &defaults);
            }
            for pod in some {
                assert!(place(&mut cluster, pod, &defaults) || !self.has_room, "there is room for all");
            }
        }
        begun.elapsed()
    }
}

fn name(node: u32) -> String {
    format!("bench-{node:06}")
}

fn empty(nodes: u32) -> Cluster {
    cluster(nodes, 1, |_, _| {})
}

/// A scene in which the first so many pods have their nodes already.
fn begun_with(mut start: Cluster, mut pods: Vec<Pod>, initial: u32) -> Scene {
    let measured = pods.split_off(initial as usize);
    assert!(pods.iter().all(|pod| place(&mut start, pod, &SpreadDefaults::default())), "there is room for all");
    Scene::new(start, measured)
}

fn of(workload: &Workload, nodes: u32) -> Scene {
    let (kind, count) = (workload.measured.0, scaled(workload.measured.1, nodes));
    let churn_every = SECOND / 5;
    let churn = workload.churn.map(|kind| pods(kind, "churn", count.div_ceil(churn_every as u32))).unwrap_or_default();
    Scene { churn, churn_every, ..Scene::new(begin(workload, nodes), pods(kind, "measured", count)) }
}

/// Pods that name their node, which is the same for all.
fn daemon_set(nodes: u32) -> Scene {
    let start = cluster(nodes, 1, |_, node| node["status"]["allocatable"]["pods"] = json!("1000000"));
    let named = json!([{"matchFields": [{"key": "metadata.name", "operator": "In", "values": [name(0)]}]}]);
    let daemon = |_, pod: &mut Value| {
        pod["spec"]["containers"][0]["resources"] = json!({});
        pod["spec"]["affinity"] = json!({"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": named}}});
    };
    Scene::new(start, pods_with("plain", "measured", 2 * nodes, daemon))
}

/// Pods of a hundred namespaces that keep away from each other, until there is one on every node.
fn across_namespaces(nodes: u32) -> Scene {
    let (mut start, initial) = (empty(nodes), nodes * 2 / 3);
    for number in 0..=100 {
        start.set_namespace(&format!("team-{number}"), Some([("team".to_owned(), "devops".to_owned())].into()));
    }
    let pods = pods_with("far", "pod", nodes, |number, pod| {
        let team = if number < initial { number * 100 / initial } else { 100 };
        pod["metadata"]["namespace"] = json!(format!("team-{team}"));
        let term = &mut pod["spec"]["affinity"]["podAntiAffinity"][REQUIRED][0];
        term["namespaceSelector"] = json!({"matchLabels": {"team": "devops"}});
    });
    begun_with(start, pods, initial)
}

/// Each second a node goes and comes, and a pod that fits nowhere.
fn mixed_churn(nodes: u32) -> Scene {
    let churn = pods("too large", "churn", (2 * nodes).div_ceil(SECOND as u32));
    let restless = Some(typed(&node(nodes, 1)));
    Scene { churn, restless, ..Scene::new(empty(nodes), pods("plain", "measured", 2 * nodes)) }
}

/// Each pod has a driver's volume, of which a node takes 39.
fn with_volumes(nodes: u32) -> Scene {
    let mut start = empty(nodes);
    let mut set = |stored| start.set_storage(stored).expect("an object that can be read");
    for node in (0..nodes).map(name) {
        let drivers = json!([{"name": DRIVER, "nodeID": node, "allocatable": {"count": 39}}]);
        let limits = typed(&json!({"metadata": {"name": node}, "spec": {"drivers": drivers}}));
        set(volumes::Stored::Node(node, Some(limits)));
    }
    for name in (0..2 * nodes).map(|number| format!("data-{number}")) {
        let metadata =
            json!({"namespace": "default", "name": name, "annotations": {"pv.kubernetes.io/bind-completed": "yes"}});
        let claim = json!({"metadata": metadata, "spec": {"volumeName": name}, "status": {"phase": "Bound"}});
        set(volumes::Stored::Claim(format!("default/{name}"), Some(typed(&claim))));
        let volume = json!({"metadata": {"name": name}, "spec": {"csi": {"driver": DRIVER, "volumeHandle": name}}});
        set(volumes::Stored::Volume(name, Some(typed(&volume))));
    }
    let pods = pods_with("plain", "pod", 2 * nodes, |number, pod| {
        pod["spec"]["volumes"] =
            json!([{"name": "data", "persistentVolumeClaim": {"claimName": format!("data-{number}")}}]);
    });
    begun_with(start, pods, nodes)
}

/// One pod on each node, but for a fifth that has a taint and doesn't count.
fn beside_tainted(nodes: u32) -> Scene {
    let open = nodes * 4 / 5;
    let start = cluster(nodes, 1, |number, node| {
        if number >= open {
            node["spec"] = json!({"taints": [{"key": "foo", "effect": "NoSchedule"}]});
        }
    });
    let pods = pods_with("spread", "measured", open, |_, pod| {
        let constraint = &mut pod["spec"]["topologySpreadConstraints"][0];
        (constraint["topologyKey"], constraint["maxSkew"]) = (json!(HOSTNAME), json!(1));
        constraint["nodeTaintsPolicy"] = json!("Honor");
    });
    Scene::new(start, pods)
}

/// Each pod has a claim, as made of a template, for one of the ten devices that a node has.
fn with_devices(nodes: u32) -> Scene {
    let mut start = empty(nodes);
    let mut set = |stored| start.set_devices(stored).expect("an object that can be read");
    let selectors = json!([{"cel": {"expression": format!("device.driver == {DRIVER:?}")}}]);
    let class = json!({"metadata": {"name": "any"}, "spec": {"selectors": selectors}});
    set(devices::Stored::Class("any".to_owned(), Some(typed(&class))));
    let ten: Vec<Value> = (0..10).map(|number| json!({"name": format!("device-{number}")})).collect();
    for node in (0..nodes).map(name) {
        let pool = json!({"name": node, "generation": 1, "resourceSliceCount": 1});
        let spec = json!({"driver": DRIVER, "nodeName": node, "pool": pool, "devices": ten});
        let slice = typed(&json!({"metadata": {"name": node}, "spec": spec}));
        set(devices::Stored::Slice(node, Some(slice)));
    }
    for name in (0..10 * nodes).map(|number| format!("claim-{number}")) {
        let spec = json!({"devices": {"requests": [{"name": "one", "exactly": {"deviceClassName": "any"}}]}});
        let claim = json!({"metadata": {"namespace": "default", "name": name, "uid": name}, "spec": spec});
        set(devices::Stored::Claim(format!("default/{name}"), Some(typed(&claim))));
    }
    let pods = pods_with("plain", "pod", 10 * nodes, |number, pod| {
        pod["spec"]["resourceClaims"] = json!([{"name": "one", "resourceClaimName": format!("claim-{number}")}]);
    });
    begun_with(start, pods, 5 * nodes)
}
