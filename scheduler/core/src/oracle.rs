//! The oracle: kube-scheduler's decision for one pod, computed the plain way.
//!
//! Problem. What the scheduler decides must be what kube-scheduler 1.36 would decide with `parallelism: 1`.
//! Idea.    Visit nodes one by one in its order, filter, score, choose; nothing is kept between pods
//!          but where the next scan begins. Faster ways are compared with this one.
//!
//! Invariants
//!   O1  The next scan begins at the first feasible node that this one didn't take in.
//!   O2  The same state and pod give the same decision: no clock, no randomness.
//! Not covered: gangs, extenders.
//! Checked by: oracle/tests.rs, oracle/properties.rs.
//! Source: scheduler `schedule_one.go` `schedulePod`, `findNodesThatFitPod`, `prioritizeNodes`.

#[cfg(test)]
mod properties;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;

use crate::choose::winner;
use crate::cluster::{Cluster, NodeInfo};
use crate::devices::Wanted;
use crate::failure::{Diagnosis, Failure, Objection};
use crate::filter::{Rejection, Surroundings, filter_beside_nominated};
use crate::pod::Incoming;
use crate::profile::Weights;
use crate::spread::{self, SpreadDefaults};
use crate::{balanced, plugin, pod_affinity, preemption, taints};

/// Where a pod is to go, and why.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decision {
    /// The node.
    pub node: Arc<str>,
    /// How many nodes were looked at.
    pub evaluated: usize,
    /// Feasible nodes in the order found, with their scores; none if only one was feasible.
    pub scored: Vec<Scored>,
}

/// A feasible node's scores, each 0..=100 and before weights. A plugin that had nothing to say gave 0.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Scored {
    /// The node.
    pub node: String,
    /// The weighted sum.
    pub total: i64,
    /// TaintToleration, of weight 3.
    pub taint_toleration: i64,
    /// NodeAffinity, of weight 2.
    pub node_affinity: i64,
    /// NodeResourcesFit, of weight 1.
    pub resources_fit: i64,
    /// PodTopologySpread, of weight 2.
    pub topology_spread: i64,
    /// InterPodAffinity, of weight 2.
    pub pod_affinity: i64,
    /// NodeResourcesBalancedAllocation, of weight 1.
    pub balanced_allocation: i64,
    /// ImageLocality, of weight 1.
    pub image_locality: i64,
    /// DynamicResources, of weight 2.
    pub dynamic_resources: i64,
    /// Plugins of other authors together, with their weights.
    pub others: i64,
}

impl Scored {
    /// The sum, each by its weight.
    pub(crate) fn weighted(&self, weights: &Weights) -> i64 {
        weights.taint_toleration * self.taint_toleration
            + weights.node_affinity * self.node_affinity
            + weights.resources_fit * self.resources_fit
            + weights.topology_spread * self.topology_spread
            + weights.pod_affinity * self.pod_affinity
            + weights.balanced_allocation * self.balanced_allocation
            + weights.image_locality * self.image_locality
            + weights.dynamic_resources * self.dynamic_resources
            + self.others
    }
}

/// Decides where a pod goes. The decision isn't carried out; the next scan's beginning moves on.
///
/// # Errors
/// [`Failure`] says why there is no node for it.
pub fn schedule(cluster: &mut Cluster, pod: &Pod, defaults: &SpreadDefaults) -> Result<Decision, Failure> {
    let wire = pod;
    let pod = Incoming::read(wire, &cluster.profile(wire), defaults).map_err(Failure::Refused)?;
    if cluster.node_count() == 0 {
        return Err(Failure::NoNodes);
    }
    // A new list of nodes is made for any pod, also for one that looks at few.
    cluster.order();
    let (volumes, devices) = (cluster.want(&pod.pod, pod.profile.filters), cluster.want_devices(wire));
    let (volumes, devices, before) = match (volumes, devices) {
        _ if pod.only().is_some_and(BTreeSet::is_empty) => (None, None, Some(Objection::contradiction())),
        (Ok(volumes), Ok(devices)) => (volumes, devices, None),
        (Err(objection), _) | (_, Err(objection)) => (None, None, Some(objection)),
    };
    let around = Surroundings::count(cluster, &pod).with_volumes(volumes).with_devices(devices);
    let has_claims = around.devices().is_some();
    let mut diagnosis = Diagnosis { nodes: cluster.node_count(), before, has_claims, ..Diagnosis::default() };
    let mut rejections = BTreeMap::new();
    let found = find(cluster, &pod, &around, (&mut diagnosis, &mut rejections));
    let feasible: Vec<&NodeInfo> = found.iter().filter_map(|name| cluster.node(name)).collect();
    let evaluated = feasible.len() + rejections.len();
    match feasible[..] {
        [] => {
            let order = cluster.order();
            diagnosis.preemption = preemption::preempt(cluster, &pod, &around, &rejections, &order);
            rejections.into_values().for_each(|why| *diagnosis.rejections.entry(why).or_default() += 1);
            Err(Failure::Unfit(Box::new(diagnosis)))
        }
        [only] => Ok(Decision { node: only.node().name.as_str().into(), evaluated, scored: Vec::new() }),
        _ => {
            let scored = scores(cluster, &pod, around.devices(), &feasible);
            let totals: Vec<i64> = scored.iter().map(|node| node.total).collect();
            let best = winner(&totals).and_then(|at| scored.get(at)).map(|node| node.node.clone());
            // There are at least two nodes, so there is a best one.
            Ok(Decision { node: best.unwrap_or_default().into(), evaluated, scored })
        }
    }
}

/// The feasible nodes' names, in the order found; rejections are noted.
fn find(
    cluster: &mut Cluster,
    pod: &Incoming,
    around: &Surroundings,
    (diagnosis, rejections): (&mut Diagnosis, &mut BTreeMap<String, Rejection>),
) -> Vec<String> {
    if diagnosis.before.is_some() {
        return Vec::new();
    }
    if let Some(nominated) = pod.nominated.as_ref().and_then(|name| cluster.node(name)) {
        let name = nominated.node().name.clone();
        match filter_beside_nominated(cluster, pod, nominated, around) {
            // The scan's beginning doesn't move.
            Ok(()) => return vec![name],
            Err(rejection) => rejections.insert(name, rejection),
        };
    }
    let start = cluster.next_start();
    let order = match pod.only() {
        None => cluster.order(),
        // Upstream visits these in no particular order.
        Some(names) => {
            diagnosis.unvisited = Some("node(s) didn't satisfy plugin(s) [NodeAffinity]");
            Arc::new(names.iter().filter(|name| cluster.node(name).is_some()).cloned().collect())
        }
    };
    let most = pod.profile.feasible_to_find(order.len());
    let mut found = Vec::new();
    for step in 0..order.len() {
        let name = &order[(start + step) % order.len()];
        let Some(node) = cluster.node(name) else { continue };
        match filter_beside_nominated(cluster, pod, node, around) {
            // O1: one more than wanted ends the scan and is left for the next.
            Ok(()) if found.len() == most => break,
            Ok(()) => found.push(name.clone()),
            Err(rejection) => {
                rejections.insert(name.clone(), rejection);
            }
        }
    }
    cluster.advance(found.len() + rejections.len());
    found
}

/// Scales scores so that the highest is 100.
pub(crate) fn normalize(scores: &mut [i64]) {
    let most = scores.iter().copied().max().unwrap_or(0);
    map_few(scores, |score| (100 * score).checked_div(most).unwrap_or(0));
}

/// Applies a function to many values of which few differ: results are remembered for a while, for divisions take longer.
pub(crate) fn map_few(values: &mut [i64], function: impl Fn(i64) -> i64) {
    let mut known = [(0, function(0)); 64];
    for value in values {
        let place = &mut known[(*value & 63) as usize];
        if place.0 != *value {
            *place = (*value, function(*value));
        }
        *value = place.1;
    }
}

/// The scores of feasible nodes.
pub(crate) fn scores(
    cluster: &Cluster,
    pod: &Incoming,
    devices: Option<&Wanted>,
    feasible: &[&NodeInfo],
) -> Vec<Scored> {
    let normalized = |score: &dyn Fn(&NodeInfo) -> i64| {
        let mut scores: Vec<i64> = feasible.iter().map(|node| score(node)).collect();
        normalize(&mut scores);
        scores
    };
    // The fewer unwelcome, the better; if all are welcome everywhere, this is 100 for each.
    let taint = normalized(&|node| taints::unwelcome(&node.node().taints, &pod.tolerations));
    let affinity = normalized(&|node| pod.preferred.score(&node.node().name, &node.node().labels));
    let spread = spread::scores(cluster, pod, feasible);
    let company = pod_affinity::scores(cluster, pod, feasible);
    let devices = devices.filter(|wanted| wanted.prefers());
    let devices = devices.map(|wanted| normalized(&|node| wanted.score(cluster.devices(), node.node())));
    let profile = &pod.profile;
    let balanced =
        |node: &NodeInfo| balanced::score(&profile.balanced, &pod.pod.requests, &node.node().allocatable, node.load());
    feasible
        .iter()
        .enumerate()
        .map(|(at, node)| {
            let name = &node.node().name;
            let of = |all: &[i64]| all.get(at).copied().unwrap_or(0);
            let mut scored = Scored {
                node: name.clone(),
                total: 0,
                taint_toleration: 100 - of(&taint),
                node_affinity: of(&affinity),
                resources_fit: profile.scoring.score(&pod.pod.requests, &node.node().allocatable, node.load()),
                topology_spread: spread.as_deref().map_or(0, of),
                pod_affinity: of(&company),
                balanced_allocation: balanced(node).unwrap_or(0),
                image_locality: cluster.images().score(name, &pod.images, cluster.node_count()),
                dynamic_resources: devices.as_deref().map_or(0, of),
                others: plugin::score(pod, node.node()),
            };
            scored.total = scored.weighted(&profile.weights);
            scored
        })
        .collect()
}
