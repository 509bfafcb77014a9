//! DefaultPreemption: whom to evict so that a pod has room.
//!
//! Problem. A pod has no node, and pods of lower priority are in its way.
//! Idea.    On each node that would do without them, take them all away and give back the most important ones that
//!          leave room. Of all such nodes, the one where least is lost.
//!
//! Invariants
//!   P1  Whoever is evicted has a lower priority than the pod.
//!   P2  None of them could stay if the others go.
//! Absences: nothing is evicted here.
//! Checked by: preemption/tests.rs.
//! Source: scheduler framework `preemption/preemption.go`, plugin `defaultpreemption`. Upstream begins at a random node
//! and takes any of equal ones; here it is the first in the order of visits.

#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::policy::v1::PodDisruptionBudget;

use crate::cluster::{Cluster, NodeInfo};
use crate::failure::histogram;
use crate::filter::{Rejection, Surroundings, filter_beside_nominated};
use crate::labels::{Labels, Selector};
use crate::pod::{Incoming, Placed};

/// How many pods of some kind may be evicted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Budget {
    namespace: String,
    selector: Selector,
    allowed: i64,
    /// Names of pods that were counted when they were evicted.
    disrupted: BTreeSet<String>,
}

impl Budget {
    /// Reads a disruption budget; one whose selector can't be read is for no pod, as upstream.
    #[must_use]
    pub fn read(wire: &PodDisruptionBudget) -> Self {
        let selector = wire.spec.as_ref().and_then(|spec| spec.selector.as_ref());
        let status = wire.status.as_ref();
        Self {
            namespace: wire.metadata.namespace.clone().unwrap_or_default(),
            selector: Selector::read(selector).unwrap_or(Selector::Nothing),
            allowed: status.and_then(|status| status.disruptions_allowed).map_or(0, i64::from),
            disrupted: status.iter().flat_map(|s| s.disrupted_pods.iter().flatten()).map(|(n, _)| n.clone()).collect(),
        }
    }

    /// Whether a pod of this namespace, name and labels is one of its own.
    pub(crate) fn counts(&self, namespace: &str, name: &str, labels: &Labels) -> bool {
        self.namespace == namespace
            && !labels.is_empty()
            && !self.selector.is_empty()
            && self.selector.matches(labels)
            && !self.disrupted.contains(name)
    }

    /// How many of them may go now.
    pub(crate) fn allowed(&self) -> i64 {
        self.allowed
    }
}

/// Who is to be evicted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Eviction {
    /// From where. The pod is to have room there.
    pub node: String,
    /// The uids of pods, the most important first.
    pub victims: Vec<String>,
}

/// What came of looking for pods to evict.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Preemption {
    /// It wasn't looked for any.
    #[default]
    Untried,
    /// These go.
    Evicts(Eviction),
    /// Nobody's going would help: why, node by node.
    Useless(String),
    /// Nobody is to go for this pod, or nobody else.
    Ineligible(&'static str),
}

impl Preemption {
    /// In upstream's words, after those of the plugin that was asked before.
    pub(crate) fn after(&self, asked: &str) -> String {
        match self {
            Self::Untried => String::new(),
            Self::Evicts(Eviction { node, victims }) => {
                let victims = victims.len();
                format!("preemption: found a potential placement for pod on node {node}, preempting {victims} victims")
            }
            Self::Useless(why) => format!("{asked}, preemption: {why}"),
            Self::Ineligible(why) => format!("{asked}, preemption: {why}"),
        }
    }
}

/// What is lost if pods are evicted, the less the better, in the order in which it counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Loss {
    pub(crate) violations: usize,
    highest: i32,
    sum: i64,
    victims: usize,
    earliest: Reverse<i64>,
}

impl Loss {
    /// Of victims by priority and start, some of them against budgets.
    pub(crate) fn of(violations: usize, victims: impl Iterator<Item = (i32, Option<i64>)> + Clone) -> Self {
        let highest = victims.clone().map(|(priority, _)| priority).max().unwrap_or(i32::MIN);
        let earliest =
            victims.clone().filter(|(priority, _)| *priority == highest).map(|(_, start)| started(start)).min();
        Self {
            violations,
            highest,
            // Shifted so that many of a priority below 0 aren't less than few.
            sum: victims.clone().map(|(priority, _)| i64::from(priority) + (1 << 31)).sum(),
            victims: victims.count(),
            earliest: Reverse(earliest.unwrap_or(i64::MAX)),
        }
    }

    /// Whether no budget is broken.
    pub(crate) fn breaks_nothing(&self) -> bool {
        self.violations == 0
    }
}

/// A node, and who would have to go.
struct Candidate {
    node: String,
    loss: Loss,
    victims: Vec<Placed>,
}

/// The most important come first: by priority, then those that have run for longest.
pub(crate) type Importance<'a> = (Reverse<i32>, i64, &'a str);

/// The importance of a pod by its priority, its start and its uid.
pub(crate) fn importance(priority: i32, start: Option<i64>, uid: &str) -> Importance<'_> {
    (Reverse(priority), started(start), uid)
}

fn importance_of(pod: &Placed) -> Importance<'_> {
    importance(pod.priority, pod.started, &pod.uid)
}

/// Who wasn't started counts as started now.
fn started(start: Option<i64>) -> i64 {
    start.unwrap_or(i64::MAX)
}

/// Whom to evict for a pod that found no node.
#[must_use]
pub fn preempt(
    cluster: &Cluster,
    pod: &Incoming,
    around: &Surroundings,
    rejections: &BTreeMap<String, Rejection>,
    order: &[String],
) -> Preemption {
    let Some(candidates) = pod.profile.candidates else { return Preemption::Untried };
    if let Some(why) = ineligible(cluster, pod, rejections) {
        return Preemption::Ineligible(why);
    }
    let resolvable = |name: &&String| rejections.get(*name).is_some_and(|rejection| rejection.resolvable);
    let potential: Vec<&NodeInfo> = order.iter().filter(resolvable).filter_map(|name| cluster.node(name)).collect();
    let enough = candidates.enough(potential.len());
    let (mut candidates, mut reasons) = (Vec::new(), Vec::new());
    for info in &potential {
        match victims(cluster, pod, info, around) {
            Ok(candidate) => candidates.push(candidate),
            Err(why) => reasons.extend(why),
        }
        if candidates.len() >= enough && candidates.iter().any(|candidate: &Candidate| candidate.loss.breaks_nothing())
        {
            break;
        }
    }
    // Of equal ones the first.
    if let Some(best) = candidates.into_iter().min_by_key(|candidate| candidate.loss) {
        let victims = best.victims.into_iter().map(|victim| victim.uid).collect();
        return Preemption::Evicts(Eviction { node: best.node, victims });
    }
    let rest = order.len() - potential.len();
    let rest = (rest > 0).then_some(("Preemption is not helpful for scheduling", rest));
    let all = histogram(reasons.iter().map(|reason| (reason.as_str(), 1)).chain(rest));
    Preemption::Useless(format!("0/{} nodes are available: {all}.", order.len()))
}

/// Why others aren't evicted for a pod at all.
fn ineligible(cluster: &Cluster, pod: &Incoming, rejections: &BTreeMap<String, Rejection>) -> Option<&'static str> {
    if !pod.preempts {
        return Some("not eligible due to preemptionPolicy=Never.");
    }
    let nominated = pod.nominated.as_ref()?;
    let is_hopeless = rejections.get(nominated).is_some_and(|rejection| !rejection.resolvable);
    let goes_for_it = |other: &Placed| other.priority < pod.pod.priority && other.preempted;
    let waits = !is_hopeless && cluster.node(nominated)?.pods().any(goes_for_it);
    waits.then_some("not eligible due to a terminating pod on the nominated node.")
}

/// Who has to leave a node for a pod.
///
/// # Errors
/// Why that doesn't help.
fn victims(
    cluster: &Cluster,
    pod: &Incoming,
    info: &NodeInfo,
    around: &Surroundings,
) -> Result<Candidate, Vec<String>> {
    let (mut info, mut around) = (info.clone(), around.clone());
    let mut lower: Vec<Placed> = info.pods().filter(|other| other.priority < pod.pod.priority).cloned().collect();
    if lower.is_empty() {
        return Err(vec!["No preemption victims found for incoming pod".to_owned()]);
    }
    for other in &lower {
        info.take(&other.uid);
        around.update(cluster, pod, other, info.node(), -1);
    }
    filter_beside_nominated(cluster, pod, &info, &around)
        .map_err(|rejection| rejection.reasons.iter().map(ToString::to_string).collect::<Vec<_>>())?;
    lower.sort_by(|a, b| importance_of(a).cmp(&importance_of(b)));
    let (protected, others) = by_budget(cluster, lower);
    let mut gone = Vec::new();
    let mut violations = 0;
    for (other, is_protected) in protected.into_iter().map(|p| (p, true)).chain(others.into_iter().map(|p| (p, false)))
    {
        // P2: whoever can stay does.
        around.update(cluster, pod, &other, info.node(), 1);
        info.put(other.clone());
        if filter_beside_nominated(cluster, pod, &info, &around).is_err() {
            info.take(&other.uid);
            around.update(cluster, pod, &other, info.node(), -1);
            violations += usize::from(is_protected);
            gone.push(other);
        }
    }
    gone.sort_by(|a, b| importance_of(a).cmp(&importance_of(b)));
    let loss = Loss::of(violations, gone.iter().map(|pod| (pod.priority, pod.started)));
    Ok(Candidate { node: info.node().name.clone(), loss, victims: gone })
}

/// Parts pods into those whose eviction would break a budget, and the others, if they are evicted in their order.
fn by_budget(cluster: &Cluster, pods: Vec<Placed>) -> (Vec<Placed>, Vec<Placed>) {
    let mut budgets: Vec<_> = cluster.budgets().map(|budget| (budget, budget.allowed)).collect();
    pods.into_iter().partition(|pod| {
        let mut breaks = false;
        for (_, allowed) in
            budgets.iter_mut().filter(|(budget, _)| budget.counts(&pod.namespace, &pod.name, &pod.labels))
        {
            *allowed -= 1;
            breaks |= *allowed < 0;
        }
        breaks
    })
}
