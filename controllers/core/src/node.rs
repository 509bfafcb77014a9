//! Node lifecycle: a node that no longer renews its lease is marked, then its
//! pods are replaced elsewhere. So are pods that don't tolerate any other `NoExecute` taint.
//!
//! Source: `pkg/controller/nodelifecycle`, `tainteviction`; periods are upstream's defaults.

pub mod jumps;
pub mod ttl;
pub mod zones;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use jiff::Timestamp;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Node, Pod, Taint};
use serde_json::{Value, json};

use crate::event::{Said, event, happened};
use crate::owner::is_deleting;
use crate::write::{Target, Write, json};
use crate::{pod_gc, pods};

/// Seconds without a renewal after which a node counts as unreachable.
pub const GRACE_SECONDS: i64 = 50;
/// Seconds on an unreachable node after which pods are deleted, unless they tolerate it longer.
pub const EVICT_AFTER_SECONDS: i64 = 300;
const NOT_READY: &str = "node.kubernetes.io/not-ready";
const UNREACHABLE: &str = "node.kubernetes.io/unreachable";
const CORDONED: &str = "node.kubernetes.io/unschedulable";
/// Somebody vouches that a node with this taint is down for good: what it had is free.
pub(crate) const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";
/// What a node may be short of, and how pods are kept away from it then.
const PRESSURES: [(&str, &str); 4] = [
    ("NetworkUnavailable", "node.kubernetes.io/network-unavailable"),
    ("MemoryPressure", "node.kubernetes.io/memory-pressure"),
    ("DiskPressure", "node.kubernetes.io/disk-pressure"),
    ("PIDPressure", "node.kubernetes.io/pid-pressure"),
];
/// Conditions that the node's agent keeps, and nobody knows once it is silent.
const CONDITIONS: [&str; 4] = ["Ready", "MemoryPressure", "DiskPressure", "PIDPressure"];

/// What the controller sees of a node.
#[derive(Debug, Clone)]
pub struct Observed {
    /// The node itself.
    pub node: Arc<Node>,
    /// The pods bound to it, if [`concerns_pods`].
    pub pods: Vec<Arc<Pod>>,
    /// Seconds since its lease was last seen to change; see [`Renewals`].
    pub silent_for: i64,
    /// Whether its pods are to leave if it isn't ready; see [`zones`].
    pub is_given_up: bool,
    /// By key of a taint: seconds by which the clock was set forward since; see [`jumps`].
    pub jumps: BTreeMap<String, i64>,
    /// Now, RFC 3339 in whole seconds, UTC.
    pub now: String,
    /// Now, in seconds since the epoch.
    pub unix: i64,
}

pub(crate) fn ready_status(node: &Node) -> Option<&str> {
    let conditions = node.status.as_ref()?.conditions.as_ref()?;
    conditions.iter().find(|c| c.type_ == "Ready").map(|c| c.status.as_str())
}

fn taints_of(node: &Node) -> &[Taint] {
    node.spec.as_ref().and_then(|spec| spec.taints.as_deref()).unwrap_or_default()
}

/// The taints that send pods away.
fn evicting(node: &Node) -> impl Iterator<Item = &Taint> {
    taints_of(node).iter().filter(|taint| taint.effect == "NoExecute")
}

/// Whether a taint says that its node isn't ready.
fn is_of_health(taint: &Taint) -> bool {
    taint.key == NOT_READY || taint.key == UNREACHABLE
}

/// The zone that a node says it is in.
pub fn zone_of(node: &Node) -> Option<&str> {
    node.metadata.labels.as_ref()?.get("topology.kubernetes.io/zone").map(String::as_str)
}

/// Whether [`reconcile`] looks at the node's pods: of nearly all nodes it doesn't.
pub fn concerns_pods(node: &Node, silent_for: i64) -> bool {
    silent_for >= GRACE_SECONDS || ready_status(node) != Some("True") || evicting(node).next().is_some()
}

/// When each node was last heard of, by the clock of who listens. What a lease says is the time of its node, whose clock may be
/// another, and either may be set anew: only that it changes counts. Before a node was seen, silence proves nothing.
#[derive(Debug, Default)]
pub struct Renewals(BTreeMap<String, (Option<Timestamp>, u64)>);

impl Renewals {
    /// Seconds since the node's lease was last seen to change; `now_ms` is of a clock that nobody sets.
    pub fn silence(&mut self, node: &str, lease: Option<&Lease>, now_ms: u64) -> i64 {
        let renewed = lease.and_then(|lease| lease.spec.as_ref()?.renew_time.as_ref()).map(|time| time.0);
        let last = self.0.entry(node.to_owned()).or_insert((renewed, now_ms));
        if last.0 != renewed {
            *last = (renewed, now_ms);
        }
        i64::try_from(now_ms.saturating_sub(last.1) / 1000).unwrap_or(i64::MAX)
    }

    /// Forgets a node that is gone.
    pub fn forget(&mut self, node: &str) {
        self.0.remove(node);
    }
}

/// Decides what to write for a node and its pods.
pub fn reconcile(observed: &Observed) -> Vec<Write> {
    let silent = observed.silent_for >= GRACE_SECONDS;
    let mut writes = Vec::new();
    let ready = ready_status(&observed.node);
    if silent && ready != Some("Unknown") {
        writes.push(mark_unknown(observed));
    }
    let status = if silent { "Unknown" } else { ready.unwrap_or("False") };
    writes.extend(taints(observed, status));
    // Behind its first taint of ill health, which only one look can write: so it is told once.
    if status != "True" && !taints_of(&observed.node).iter().any(is_of_health) {
        let message =
            format!("Node {} status is now: NodeNotReady", observed.node.metadata.name.as_deref().unwrap_or(""));
        let said = Said {
            by: "node-controller",
            is_warning: false,
            reason: "NodeNotReady",
            message: &message,
            now: &observed.now,
        };
        writes.push(happened::<Node>(&observed.node.metadata, said));
    }
    writes.extend(crate::write::apart(observed.pods.iter().map(|pod| of_pod(observed, pod, status == "True"))));
    writes
}

fn mark_unknown(observed: &Observed) -> Write {
    let old = || observed.node.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let mut conditions: Vec<Value> = old().filter(|c| !CONDITIONS.contains(&c.type_.as_str())).map(json).collect();
    conditions.extend(CONDITIONS.iter().map(|ty| {
        let (reason, message, heard) = match old().find(|condition| condition.type_ == *ty) {
            Some(last) => ("NodeStatusUnknown", "Kubelet stopped posting node status.", &last.last_heartbeat_time),
            None => (
                "NodeStatusNeverUpdated",
                "Kubelet never posted node status.",
                &observed.node.metadata.creation_timestamp,
            ),
        };
        json!({"type": ty, "status": "Unknown", "reason": reason, "message": message,
            "lastHeartbeatTime": heard, "lastTransitionTime": observed.now})
    }));
    let patch = json!({"metadata": {"uid": observed.node.metadata.uid}, "status": {"conditions": conditions}});
    Write::PatchStatus(Target::of::<Node>(&observed.node.metadata), patch)
}

/// The taints that keep pods away, and send them away, from a node in this state.
fn taints(observed: &Observed, status: &str) -> Option<Write> {
    let health = match status {
        "True" => None,
        "Unknown" => Some(UNREACHABLE),
        _ => Some(NOT_READY),
    };
    let is_cordoned = observed.node.spec.as_ref().is_some_and(|spec| spec.unschedulable == Some(true));
    let keeping_away = health.into_iter().chain(is_cordoned.then_some(CORDONED));
    let mut wanted: Vec<(&str, &str)> = keeping_away.map(|key| (key, "NoSchedule")).collect();
    wanted.extend(health.filter(|_| observed.is_given_up).map(|key| (key, "NoExecute")));
    let conditions = observed.node.status.iter().flat_map(|s| s.conditions.iter().flatten());
    let low = conditions.filter(|condition| condition.status == "True").map(|condition| condition.type_.as_str());
    let low: Vec<&str> = low.collect();
    wanted.extend(PRESSURES.iter().filter(|(kind, _)| low.contains(kind)).map(|(_, key)| (*key, "NoSchedule")));
    let old = taints_of(&observed.node);
    let ours = |key: &str| {
        [NOT_READY, UNREACHABLE, CORDONED].contains(&key) || PRESSURES.iter().any(|(_, known)| *known == key)
    };
    let is_wanted = |taint: &&Taint| !ours(&taint.key) || wanted.contains(&(&taint.key, &taint.effect));
    let mut new: Vec<Value> = old.iter().filter(is_wanted).map(|taint| dated(observed, taint)).collect();
    for (key, effect) in wanted {
        if !old.iter().any(|t| t.key == key && t.effect == effect) {
            new.push(json!({"key": key, "effect": effect, "timeAdded": observed.now}));
        }
    }
    let before: Vec<Value> = old.iter().map(json).collect();
    if new == before {
        return None;
    }
    let patch = json!({"metadata": {"uid": observed.node.metadata.uid, "resourceVersion": observed.node.metadata.resource_version},
        "spec": {"taints": if new.is_empty() { Value::Null } else { new.into() }}});
    Some(Write::Patch(Target::of::<Node>(&observed.node.metadata), patch))
}

/// A taint that says since when it is there, if some pod's time runs from then: `kubectl taint` leaves that out.
fn dated(observed: &Observed, taint: &Taint) -> Value {
    let mut dated = json(taint);
    let is_timed = |pod: &Arc<Pod>| tolerated(pod, taint).is_some_and(|seconds| seconds > 0);
    if taint.effect == "NoExecute" && taint.time_added.is_none() && observed.pods.iter().any(is_timed) {
        dated["timeAdded"] = json!(observed.now);
    }
    dated
}

/// What becomes of one of the node's pods.
fn of_pod(observed: &Observed, pod: &Pod, is_ready: bool) -> Vec<Write> {
    let is_dead = !is_ready && taints_of(&observed.node).iter().any(|taint| taint.key == OUT_OF_SERVICE);
    if is_dead && is_deleting(&pod.metadata) {
        return pod_gc::end(pod, None);
    }
    // Taints of ill health may be on their way out.
    let mut taints = evicting(&observed.node).filter(|taint| !is_of_health(taint) || !is_ready && observed.is_given_up);
    let goes = !is_deleting(&pod.metadata) && taints.any(|taint| is_over(observed, pod, taint));
    let mut conditions = Vec::new();
    if !is_ready && pods::ready_since(pod).is_some() {
        // Services stop sending to it.
        conditions.push(json!({"type": "Ready", "status": "False", "lastTransitionTime": observed.now}));
    }
    if goes {
        // Jobs needn't count it as a failure.
        conditions.push(json!({"type": "DisruptionTarget", "status": "True", "reason": "DeletionByTaintManager",
            "message": "Taint manager: deleting due to NoExecute taint", "lastTransitionTime": observed.now}));
    }
    let mut writes = Vec::from_iter(with_conditions(pod, conditions));
    if goes {
        writes.extend([pods::delete(pod), eviction(pod, &observed.now)]);
    }
    writes
}

/// Once the pod is gone, only this tells why.
fn eviction(pod: &Pod, now: &str) -> Write {
    let [namespace, name] = [&pod.metadata.namespace, &pod.metadata.name].map(|part| part.as_deref().unwrap_or(""));
    let (by, message) = ("taint-eviction-controller", format!("Marking for deletion Pod {namespace}/{name}"));
    event::<Pod>(&pod.metadata, Said { by, is_warning: false, reason: "TaintManagerEviction", message: &message, now })
}

/// Puts conditions in place of those of their types.
fn with_conditions(pod: &Pod, new: Vec<Value>) -> Option<Write> {
    new.first()?;
    let patch =
        json!({"metadata": {"uid": pod.metadata.uid}, "status": {"conditions": pods::conditions_with(pod, new)}});
    Some(Write::PatchStatus(Target::of::<Pod>(&pod.metadata), patch))
}

/// How long a pod may stay under a NoExecute taint; `None` for ever. The first toleration that fits it says so.
/// Source: `GetMatchingTolerations` in `pkg/apis/core/v1/helper`.
fn tolerated(pod: &Pod, taint: &Taint) -> Option<i64> {
    let mut tolerations = pod.spec.iter().flat_map(|s| s.tolerations.iter().flatten());
    let first = tolerations.find(|t| {
        let key = t.key.as_deref().unwrap_or("");
        let effect = t.effect.as_deref().unwrap_or("");
        let exists = t.operator.as_deref() == Some("Exists");
        (effect.is_empty() || effect == taint.effect)
            && (key == taint.key || (key.is_empty() && exists))
            && (exists || t.value.as_deref().unwrap_or("") == taint.value.as_deref().unwrap_or(""))
    });
    // Upstream's admission has every pod that doesn't say otherwise tolerate ill health for a while.
    first.map_or(Some(if is_of_health(taint) { EVICT_AFTER_SECONDS } else { 0 }), |first| first.toleration_seconds)
}

/// Whether a pod has been under a NoExecute taint for as long as it tolerates it.
fn is_over(observed: &Observed, pod: &Pod, taint: &Taint) -> bool {
    let tainted = taint.time_added.as_ref().map_or(observed.unix, |time| time.0.as_second());
    let made = pod.metadata.creation_timestamp.as_ref().map_or(tainted, |made| made.0.as_second());
    let jump = observed.jumps.get(&taint.key).copied().unwrap_or(0);
    // One that was made since may be dated by the clock as it is now. If it only seems so, it stays twice its time at the most.
    let is_newer = (tainted + jump..=observed.unix).contains(&made);
    let passed = observed.unix - if is_newer { made } else { made.max(tainted) + jump };
    tolerated(pod, taint).is_some_and(|limit| limit <= 0 || passed >= limit)
}

/// The node that a pod is on.
pub fn node_of(pod: &Pod) -> Option<&str> {
    pod.spec.as_ref().and_then(|s| s.node_name.as_deref()).filter(|node| !node.is_empty())
}

/// Of the nodes that pods name, those that aren't known. They may be new: whoever finds one asks the API whether it is there.
pub fn lost<'a>(named: impl Iterator<Item = &'a str>, exists: impl Fn(&str) -> bool) -> BTreeSet<String> {
    named.filter(|node| !exists(node)).map(str::to_owned).collect()
}

/// Ends the pods of a node that is gone: nobody is left to do it, whatever grace they have.
pub fn orphans<'a>(node: &str, pods: impl Iterator<Item = &'a Arc<Pod>>, now: &str) -> Vec<Write> {
    // Jobs needn't count it as a failure.
    let why = json!({"type": "DisruptionTarget", "status": "True", "reason": "DeletionByPodGC",
        "message": "PodGC: node no longer exists", "lastTransitionTime": now});
    crate::write::apart(pods.filter(|pod| node_of(pod) == Some(node)).map(|pod| pod_gc::end(pod, Some(&why))))
}

#[cfg(test)]
mod tests;
