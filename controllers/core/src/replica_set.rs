//! ReplicaSet: as many pods as asked for, made from its template.
//!
//! Invariants
//!   R1  Pods that another controller owns are never touched (`dependents` P1).
//!   R2  A reconcile creates or deletes at most [`BURST_MAX`] pods.
//!   R3  Of too many pods, the least useful go first.
//!   R4  A pod is adopted only by a set that is there (`dependents` P2).
//! Source: `pkg/controller/replicaset/replica_set.go`, ActivePodsWithRanks.

use std::collections::HashMap;
use std::sync::Arc;

use k8s_openapi::Resource;
use k8s_openapi::api::apps::v1::{ReplicaSet, ReplicaSetCondition, ReplicaSetStatus};
use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{LabelSelector, ObjectMeta, Time};

use crate::dependents::claim;
use crate::owner::{self, is_controlled_by, is_deleting, selects};
use crate::pods::{self, BURST_MAX, is_active, is_available, ready_since};
use crate::write::{Write, json};

/// What the controller sees of a ReplicaSet.
#[derive(Debug, Clone)]
pub struct Observed {
    /// The set itself.
    pub set: Arc<ReplicaSet>,
    /// Every pod of its namespace.
    pub pods: Vec<Arc<Pod>>,
    /// Creations asked for earlier that the informer hasn't shown yet.
    pub creating: usize,
    /// UIDs of pods whose deletion was asked for and isn't shown yet.
    pub deleting: Vec<String>,
    /// Why a pod that was asked for last couldn't be made.
    pub failure: Option<String>,
    /// Now, in seconds since the epoch.
    pub now: i64,
}

/// The condition that says why pods are missing.
pub(crate) const FAILURE: &str = "ReplicaFailure";

/// What a ReplicaSet wants, or a ReplicationController, which is the same in older words.
pub(crate) struct Wanted<'a> {
    pub(crate) metadata: &'a ObjectMeta,
    pub(crate) selector: &'a LabelSelector,
    pub(crate) template: Option<&'a PodTemplateSpec>,
    pub(crate) replicas: i32,
    pub(crate) min_ready_seconds: i64,
}

/// The pods that there are, and those on their way.
pub(crate) struct Seen<'a> {
    pub(crate) pods: &'a [Arc<Pod>],
    pub(crate) creating: usize,
    pub(crate) deleting: &'a [String],
    pub(crate) now: i64,
}

/// How many pods there are, and how many of them are how far.
pub(crate) struct Counts {
    pub(crate) replicas: i32,
    pub(crate) labelled: Option<i32>,
    pub(crate) ready: Option<i32>,
    pub(crate) available: Option<i32>,
}

/// Decides what to write for a ReplicaSet.
pub fn reconcile(observed: &Observed) -> Vec<Write> {
    let set = &observed.set;
    let Some(spec) = &set.spec else { return Vec::new() };
    let wanted = Wanted {
        metadata: &set.metadata,
        selector: &spec.selector,
        template: spec.template.as_ref(),
        replicas: spec.replicas.unwrap_or(1),
        min_ready_seconds: i64::from(spec.min_ready_seconds.unwrap_or(0)),
    };
    let Observed { pods, creating, deleting, now, .. } = observed;
    let (mut writes, counts) = keep::<ReplicaSet>(&wanted, &Seen { pods, creating: *creating, deleting, now: *now });
    let mut old = set.status.clone().unwrap_or_default();
    // That none is ending isn't worth a write of its own.
    old.terminating_replicas.get_or_insert(0);
    let new = ReplicaSetStatus {
        replicas: counts.replicas,
        fully_labeled_replicas: counts.labelled,
        ready_replicas: counts.ready,
        available_replicas: counts.available,
        observed_generation: set.metadata.generation,
        conditions: conditions(observed.failure.as_ref(), *now, old.conditions.as_deref().unwrap_or_default()),
        terminating_replicas: Some(terminating(observed)),
    };
    if new != old {
        let mut changed = ReplicaSet::clone(set);
        changed.status = Some(new);
        writes.push(Write::UpdateStatus(json(&changed)));
    }
    writes
}

/// How many of its pods were told to end and haven't yet (KEP-3973).
fn terminating(observed: &Observed) -> i32 {
    let uid = observed.set.metadata.uid.as_deref().unwrap_or("");
    let ending = observed.pods.iter().filter(|pod| is_deleting(&pod.metadata) && !pods::has_ended(pod));
    i32::try_from(ending.filter(|pod| is_controlled_by(&pod.metadata, uid)).count()).unwrap_or(i32::MAX)
}

/// The conditions, with what the last pods that were asked for met with. It stays as it was first said.
pub(crate) fn conditions(
    failure: Option<&String>,
    now: i64,
    old: &[ReplicaSetCondition],
) -> Option<Vec<ReplicaSetCondition>> {
    let is_failure = |condition: &ReplicaSetCondition| condition.type_ == FAILURE;
    let mut new: Vec<_> = old.iter().filter(|one| !is_failure(one) || failure.is_some()).cloned().collect();
    if let Some(why) = failure.filter(|_| !old.iter().any(is_failure)) {
        new.push(ReplicaSetCondition {
            type_: FAILURE.to_owned(),
            status: "True".to_owned(),
            reason: Some("FailedCreate".to_owned()),
            message: Some(why.clone()),
            last_transition_time: jiff::Timestamp::from_second(now).ok().map(Time),
        });
    }
    (!new.is_empty()).then_some(new)
}

/// Has as many pods as are wanted, and counts those there are.
pub(crate) fn keep<O: Resource>(wanted: &Wanted<'_>, seen: &Seen<'_>) -> (Vec<Write>, Counts) {
    let selects = |pod: &Pod| selects(wanted.selector, pod.metadata.labels.as_ref());
    let living = seen.pods.iter().filter(|pod| is_active(pod));
    let (active, mut writes) = claim::<O, Pod>(wanted.metadata, living, selects);
    if !is_deleting(wanted.metadata) {
        writes.extend(scale::<O>(wanted, seen, &active));
    }
    (writes, count(wanted, seen, &active))
}

/// Whose set may want to adopt a pod that nobody controls: all that select it.
pub fn would_adopt(set: &ReplicaSet, pod: &Pod) -> bool {
    let selector = set.spec.as_ref().map(|spec| &spec.selector);
    owner::controller(&pod.metadata).is_none()
        && set.metadata.namespace == pod.metadata.namespace
        && selector.is_some_and(|selector| selects(selector, pod.metadata.labels.as_ref()))
}

fn scale<O: Resource>(asked: &Wanted<'_>, seen: &Seen<'_>, active: &[&Arc<Pod>]) -> Vec<Write> {
    let wanted = usize::try_from(asked.replicas).unwrap_or(0);
    let leaving = |pod: &&&Arc<Pod>| seen.deleting.iter().any(|uid| Some(uid) == pod.metadata.uid.as_ref());
    let alive = active.len() - active.iter().filter(leaving).count();
    let expected = alive + seen.creating;
    if expected < wanted {
        let pod = pods::from_template::<O>(asked.metadata, asked.template);
        let count = (wanted - expected).min(pods::burst(&pod));
        return vec![Write::Create(pod); count];
    }
    // Deletions wait until earlier creations are seen, or a pod too many might go.
    if alive <= wanted || seen.creating > 0 {
        return Vec::new();
    }
    let mut candidates: Vec<&Arc<Pod>> = active.iter().filter(|pod| !leaving(pod)).copied().collect();
    let crowds = crowds(active);
    candidates.sort_by_cached_key(|pod| usefulness(pod, &crowds, seen.now));
    let surplus = (alive - wanted).min(BURST_MAX);
    candidates.into_iter().take(surplus).map(|pod| pods::delete(pod)).collect()
}

fn node_of(pod: &Pod) -> &str {
    pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()).unwrap_or("")
}

/// How many of these pods each node has.
pub(crate) fn crowds<'a>(pods: &[&'a Arc<Pod>]) -> HashMap<&'a str, i64> {
    let mut crowds = HashMap::new();
    pods.iter().for_each(|pod| *crowds.entry(node_of(pod)).or_default() += 1);
    crowds
}

/// The order in which pods go (R3), least useful first: unassigned, pending, not ready,
/// cheap to delete, crowded nodes, young, restarted, recently made.
pub(crate) fn usefulness(
    pod: &Arc<Pod>,
    crowds: &HashMap<&str, i64>,
    now: i64,
) -> (bool, u8, bool, i64, i64, i64, i64, i64, String) {
    let node = node_of(pod);
    let phase = match pod.status.as_ref().and_then(|s| s.phase.as_deref()) {
        Some("Running") => 2,
        Some("Unknown") => 1,
        _ => 0,
    };
    let cost = pod.metadata.annotations.as_ref().and_then(|a| a.get("controller.kubernetes.io/pod-deletion-cost"));
    let cost = cost.and_then(|c| c.parse::<i64>().ok()).unwrap_or(0);
    let crowd = crowds.get(node).copied().unwrap_or(0);
    // Ages count in powers of two, so that a few seconds decide nothing.
    let log = |age: i64| i64::from(63 - (age.max(1) as u64).leading_zeros());
    let ready_age = ready_since(pod).map_or(0, |since| log(now - since));
    let restarts = pod.status.as_ref().and_then(|s| s.container_statuses.as_ref());
    let restarts = restarts.into_iter().flatten().map(|s| i64::from(s.restart_count)).max().unwrap_or(0);
    let created = pod.metadata.creation_timestamp.as_ref().map_or(0, |t| t.0.as_second());
    let name = pod.metadata.name.clone().unwrap_or_default();
    (!node.is_empty(), phase, ready_since(pod).is_some(), cost, -crowd, ready_age, -restarts, log(now - created), name)
}

fn count(wanted: &Wanted<'_>, seen: &Seen<'_>, active: &[&Arc<Pod>]) -> Counts {
    let template = wanted.template.and_then(|t| t.metadata.as_ref()).and_then(|m| m.labels.as_ref());
    let labelled = |pod: &Pod| {
        let labels = pod.metadata.labels.as_ref();
        template.into_iter().flatten().all(|(k, v)| labels.and_then(|l| l.get(k)) == Some(v))
    };
    let number = |count: usize| i32::try_from(count).unwrap_or(i32::MAX);
    let some = |is_counted: &dyn Fn(&Pod) -> bool| {
        Some(number(active.iter().filter(|pod| is_counted(pod)).count())).filter(|count| *count > 0)
    };
    Counts {
        replicas: number(active.len()),
        labelled: some(&labelled),
        ready: some(&|pod| ready_since(pod).is_some()),
        available: some(&|pod| is_available(pod, wanted.min_ready_seconds, seen.now)),
    }
}

/// Seconds until a ready pod counts as available; the shell looks again then.
pub fn next_look(observed: &Observed) -> Option<i64> {
    let min_ready = i64::from(observed.set.spec.as_ref()?.min_ready_seconds.unwrap_or(0));
    let uid = observed.set.metadata.uid.as_deref()?;
    let own = observed.pods.iter().filter(|pod| is_active(pod) && is_controlled_by(&pod.metadata, uid));
    pods::next_available(own, min_ready, observed.now)
}

#[cfg(test)]
mod tests;
