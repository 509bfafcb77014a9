//! Explanations: what is to be said of every node for one pod, and what would make it fit.
//!
//! The scheduler looks at as many nodes as it needs; here all are looked at, and scored with all that are feasible.
//! [`explain`] does it the oracle's way; [`crate::fast::Cluster::explain`] says the same, and is what users get.

use k8s_openapi::api::core::v1::Pod;

use crate::cluster::Cluster;
use crate::failure::Objection;
use crate::filter::{Plugin, Rejection, Surroundings, filter_beside_nominated};
use crate::node::Node;
use crate::oracle::{Scored, scores};
use crate::pod::{Incoming, Refusal};
use crate::resources::Load;
use crate::spread::SpreadDefaults;
use crate::state::uid;

/// A resource of which a node has too little left for a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shortage {
    /// Its name.
    pub resource: String,
    /// How much more would have to be free: thousandths of CPU, bytes, or pieces.
    pub missing: i64,
}

/// A node that is out.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rejected {
    /// The node.
    pub node: String,
    /// Who says so, and why.
    pub why: Rejection,
    /// What would have to be free, if that is why.
    pub shortages: Vec<Shortage>,
}

/// What is to be said about a pod.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Explanation {
    /// What keeps it from all nodes.
    pub before: Option<Objection>,
    /// Nodes that it could go to, the best first.
    pub feasible: Vec<Scored>,
    /// The others, by name.
    pub rejected: Vec<Rejected>,
}

impl Explanation {
    pub(crate) fn new(mut feasible: Vec<Scored>, mut rejected: Vec<Rejected>) -> Self {
        feasible.sort_by(|a, b| b.total.cmp(&a.total).then_with(|| a.node.cmp(&b.node)));
        rejected.sort_by(|a, b| a.node.cmp(&b.node));
        Self { before: None, feasible, rejected }
    }
}

impl Rejected {
    pub(crate) fn new(pod: &Incoming, node: &Node, load: &Load, why: Rejection) -> Self {
        let shortages = if why.plugin == Plugin::NodeResourcesFit { shortages(pod, node, load) } else { Vec::new() };
        Self { node: node.name.clone(), why, shortages }
    }
}

/// A pod as it was before it had a node. `take` takes it from there by its uid, and says whether it had one.
pub(crate) fn unbound(pod: &Pod, take: impl FnOnce(&str) -> bool) -> Pod {
    let mut pod = pod.clone();
    if take(uid(&pod))
        && let Some(spec) = &mut pod.spec
    {
        // Then its node's name is what came of scheduling, not a wish.
        spec.node_name = None;
    }
    pod
}

fn shortages(pod: &Incoming, node: &Node, load: &Load) -> Vec<Shortage> {
    let (wants, has, used) = (&pod.pod.requests.exact, &node.allocatable, &load.exact);
    let missing =
        |wants: i64, has: i64, used: i64| if wants > 0 { used.saturating_add(wants).saturating_sub(has) } else { 0 };
    let named = [
        ("cpu", missing(wants.cpu_milli, has.resources.cpu_milli, used.cpu_milli)),
        ("memory", missing(wants.memory, has.resources.memory, used.memory)),
        (
            "ephemeral-storage",
            missing(wants.ephemeral_storage, has.resources.ephemeral_storage, used.ephemeral_storage),
        ),
        ("pods", missing(1, has.pods, load.pods)),
    ];
    let scalars = wants.scalars.iter();
    let scalars =
        scalars.map(|(name, wants)| (name.as_str(), missing(*wants, has.resources.scalar(name), used.scalar(name))));
    let all = named.into_iter().chain(scalars).filter(|(_, missing)| *missing > 0);
    all.map(|(resource, missing)| Shortage { resource: resource.to_owned(), missing }).collect()
}

/// Explains where a pod would go now, and why not elsewhere. One that has a node counts as not being there.
///
/// # Errors
/// [`Refusal`] if it isn't scheduled at all.
pub fn explain(cluster: &mut Cluster, pod: &Pod, defaults: &SpreadDefaults) -> Result<Explanation, Refusal> {
    let pod = unbound(pod, |uid| cluster.remove_pod(uid));
    let devices = cluster.want_devices(&pod);
    let pod = Incoming::read(&pod, &cluster.profile(&pod), defaults)?;
    let (volumes, devices) = match (cluster.want(&pod.pod, pod.profile.filters), devices) {
        (Ok(volumes), Ok(devices)) => (volumes, devices),
        (Err(objection), _) | (_, Err(objection)) => {
            return Ok(Explanation { before: Some(objection), ..Explanation::default() });
        }
    };
    let around = Surroundings::count(cluster, &pod).with_volumes(volumes).with_devices(devices);
    let (mut feasible, mut rejected) = (Vec::new(), Vec::new());
    for info in cluster.nodes() {
        match filter_beside_nominated(cluster, &pod, info, &around) {
            Ok(()) => feasible.push(info),
            Err(why) => rejected.push(Rejected::new(&pod, info.node(), info.load(), why)),
        }
    }
    Ok(Explanation::new(scores(cluster, &pod, around.devices(), &feasible), rejected))
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;
    use crate::scenario::{pod, run};

    #[test]
    fn every_node_has_its_reason_or_its_score() {
        let mut cluster = Cluster::new();
        run(
            &mut cluster,
            "node a cpu=2
             node b
             node c
             node d taint=k:v:NoSchedule
             node e pods=1
             pod x a cpu=1500m memory=1Gi
             pod y b cpu=1
             pod z e",
        );
        let explained = explain(&mut cluster, &pod(&["p", "cpu=1", "memory=2Gi"]), &SpreadDefaults::default()).unwrap();
        let feasible = explained.feasible.iter().map(|node| format!("{} {}\n", node.node, node.total));
        let rejected = explained.rejected.iter().map(|node| {
            let missing = node.shortages.iter().map(|short| format!(" {} of {}", short.missing, short.resource));
            format!(
                "{} {}: {}{}\n",
                node.node,
                node.why.plugin,
                node.why.reasons.join(", "),
                missing.collect::<String>()
            )
        });
        expect![[r#"
            c 454
            b 441
            a NodeResourcesFit: Insufficient cpu 500 of cpu
            d TaintToleration: node(s) had untolerated taint(s)
            e NodeResourcesFit: Too many pods 1 of pods
        "#]]
        .assert_eq(&feasible.chain(rejected).collect::<String>());
        // One that has a node is explained as if it hadn't.
        let there = explain(&mut cluster, &pod(&["x", "node=a", "cpu=1500m"]), &SpreadDefaults::default()).unwrap();
        assert!(there.feasible.iter().any(|node| node.node == "a") && there.feasible.len() == 3);
    }
}
