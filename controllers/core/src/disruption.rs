//! PodDisruptionBudget: how many pods may be evicted, so that those who drain nodes needn't know what runs there.
//!
//! Invariant B1: an eviction that the API let through counts as one pod less, though the pod is still shown as healthy, until
//! it is seen to end or [`CONFIRMED_WITHIN`] seconds went by.
//! Source: `pkg/controller/disruption/disruption.go`.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Pod, PodCondition};
use k8s_openapi::api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetStatus};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{OwnerReference, Time};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use serde_json::{Value, json};

use crate::owner::{self, is_deleting, scaled, selects};
use crate::pods;
use crate::write::{Target, Write, json};

/// Seconds within which an evicted pod is seen to end, or never was deleted.
pub const CONFIRMED_WITHIN: i64 = 120;

/// What the controller sees of a budget.
#[derive(Debug, Clone)]
pub struct Observed {
    /// The budget itself.
    pub budget: Arc<PodDisruptionBudget>,
    /// Pods of its namespace: all that it counts, and maybe others.
    pub pods: Vec<Arc<Pod>>,
    /// How many pods each controller of [`controllers`] wants, by its UID.
    pub scales: BTreeMap<String, i32>,
    /// Now, RFC 3339 in whole seconds, UTC.
    pub now: String,
    /// Now, in seconds since the epoch.
    pub unix: i64,
}

/// Whether a budget counts a pod.
pub fn counts(budget: &PodDisruptionBudget, pod: &Pod) -> bool {
    let selector = budget.spec.as_ref().and_then(|spec| spec.selector.as_ref());
    budget.metadata.namespace == pod.metadata.namespace
        && selector.is_some_and(|selector| selects(selector, pod.metadata.labels.as_ref()))
}

/// The controllers whose wishes matter: all that have a counted pod, unless the budget names a number of pods that are to stay.
pub fn controllers<'a>(budget: &PodDisruptionBudget, pods: &'a [Arc<Pod>]) -> BTreeMap<&'a str, &'a OwnerReference> {
    let spec = budget.spec.as_ref();
    if spec.is_none_or(|spec| matches!(spec.min_available, Some(IntOrString::Int(_)))) {
        return BTreeMap::new();
    }
    let counted = pods.iter().filter(|pod| counts(budget, pod));
    counted.filter_map(|pod| owner::controller(&pod.metadata)).map(|owner| (owner.uid.as_str(), owner)).collect()
}

/// Pods that there should be, and how many of them must be healthy.
fn wanted(observed: &Observed, counted: usize) -> (i32, i32) {
    let Some(spec) = &observed.budget.spec else { return (0, 0) };
    let all = observed.scales.values().copied().fold(0, i32::saturating_add);
    match (&spec.max_unavailable, &spec.min_available) {
        (Some(most), _) => (all, (all - scaled(most, all, true)).max(0)),
        (None, Some(IntOrString::Int(least))) => (i32::try_from(counted).unwrap_or(i32::MAX), *least),
        (None, Some(least)) => (all, scaled(least, all, true)),
        (None, None) => (0, 0),
    }
}

/// Evictions that aren't seen yet: their pods count as gone (B1).
fn unconfirmed(observed: &Observed, counted: &[&Arc<Pod>]) -> BTreeMap<String, Time> {
    let noted = observed.budget.status.as_ref().and_then(|status| status.disrupted_pods.as_ref());
    let is_open = |name: &str, since: &Time| {
        let pod = counted.iter().find(|pod| pod.metadata.name.as_deref() == Some(name));
        pod.is_some_and(|pod| !is_deleting(&pod.metadata)) && since.0.as_second() + CONFIRMED_WITHIN > observed.unix
    };
    let open = noted.into_iter().flatten().filter(|(name, since)| is_open(name, since));
    open.map(|(name, since)| (name.clone(), since.clone())).collect()
}

fn is_healthy(pod: &Pod) -> bool {
    let conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    !is_deleting(&pod.metadata) && conditions.into_iter().any(|c| c.type_ == "Ready" && c.status == "True")
}

/// Brings a budget's status up to date. The second value is when to look again, in seconds.
pub fn reconcile(observed: &Observed) -> (Option<Write>, Option<i64>) {
    let budget = &observed.budget;
    let counted: Vec<&Arc<Pod>> = observed.pods.iter().filter(|pod| counts(budget, pod)).collect();
    let open = unconfirmed(observed, &counted);
    let (expected, desired) = wanted(observed, counted.len());
    let is_open = |pod: &Pod| pod.metadata.name.as_ref().is_some_and(|name| open.contains_key(name));
    let healthy = counted.iter().filter(|pod| is_healthy(pod) && !is_open(pod)).count();
    let healthy = i32::try_from(healthy).unwrap_or(i32::MAX);
    let allowed = if expected > 0 { (healthy - desired).max(0) } else { 0 };
    let again = open.values().map(|since| since.0.as_second() + CONFIRMED_WITHIN - observed.unix).min();
    let status = PodDisruptionBudgetStatus {
        conditions: budget.status.as_ref().and_then(|status| status.conditions.clone()),
        current_healthy: Some(healthy),
        desired_healthy: Some(desired),
        disrupted_pods: (!open.is_empty()).then_some(open),
        disruptions_allowed: Some(allowed),
        expected_pods: Some(expected),
        observed_generation: budget.metadata.generation,
    };
    let reason = if allowed > 0 { "SufficientPods" } else { "InsufficientPods" };
    (write(observed, &status, reason, ""), again)
}

/// Lets no pod go, because nobody can say how many there should be. The counts stay as they were. Source: `failSafe`.
pub fn fail(observed: &Observed, why: &str) -> Option<Write> {
    let old = observed.budget.status.clone().unwrap_or_default();
    write(observed, &PodDisruptionBudgetStatus { disruptions_allowed: Some(0), ..old }, "SyncFailed", why)
}

/// The write of a status and its condition, if one of them changed.
fn write(observed: &Observed, status: &PodDisruptionBudgetStatus, reason: &str, message: &str) -> Option<Write> {
    let (budget, condition) = (&observed.budget, condition(observed, status, reason, message));
    if condition.is_none() && budget.status.as_ref() == Some(status) {
        return None;
    }
    let mut status = json(status);
    if let Some(condition) = condition {
        let others = status["conditions"].as_array().into_iter().flatten().filter(|c| c["type"] != "DisruptionAllowed");
        status["conditions"] = others.cloned().chain([condition]).collect::<Vec<_>>().into();
    }
    let mut changed = json(&**budget);
    changed["kind"] = "PodDisruptionBudget".into();
    changed["apiVersion"] = "policy/v1".into();
    changed["status"] = status;
    Some(Write::UpdateStatus(changed))
}

/// The condition that says whether a pod may go, if it changed. The message alone is no change: that of an error may differ
/// each time, and each write is cause for another look.
fn condition(observed: &Observed, of: &PodDisruptionBudgetStatus, reason: &str, message: &str) -> Option<Value> {
    let status = if of.disruptions_allowed > Some(0) { "True" } else { "False" };
    let generation = of.observed_generation;
    let conditions = observed.budget.status.as_ref().and_then(|status| status.conditions.as_ref());
    let known = conditions.into_iter().flatten().find(|condition| condition.type_ == "DisruptionAllowed");
    if known.is_some_and(|c| c.status == status && c.reason == reason && c.observed_generation == generation) {
        return None;
    }
    let since = known.filter(|known| known.status == status).map(|known| json(&known.last_transition_time));
    Some(json!({"type": "DisruptionAllowed", "status": status, "reason": reason, "message": message,
        "observedGeneration": generation, "lastTransitionTime": since.unwrap_or_else(|| observed.now.clone().into())}))
}

/// The condition by which a pod says that it is about to be deleted, while it isn't. An agent's doesn't count: that one ends
/// the pod itself, however long it takes.
pub fn announced(pod: &Pod) -> Option<&PodCondition> {
    let mut conditions = pod.status.as_ref()?.conditions.iter().flatten();
    let target = conditions.find(|condition| condition.type_ == "DisruptionTarget" && condition.status == "True")?;
    (pods::is_active(pod) && target.reason.as_deref() != Some("TerminationByKubelet")).then_some(target)
}

/// Takes back a disruption that was [announced] and didn't follow within [`CONFIRMED_WITHIN`], or says after how many seconds to
/// look again. A Job would take a later failure of the pod for that disruption. Source: `syncStalePodDisruption`.
pub fn call_off(pod: &Pod, now: &str, unix: i64) -> (Vec<Write>, Option<i64>) {
    // One that doesn't say since when may be a moment old.
    let Some(since) = announced(pod).and_then(|it| it.last_transition_time.as_ref()) else { return (Vec::new(), None) };
    let left = since.0.as_second() + CONFIRMED_WITHIN - unix;
    if left > 0 {
        return (Vec::new(), Some(left));
    }
    let off = json!({"type": "DisruptionTarget", "status": "False", "lastTransitionTime": now});
    // As it was seen: it may have been deleted since.
    let seen = json!({"uid": pod.metadata.uid, "resourceVersion": pod.metadata.resource_version});
    let patch = json!({"metadata": seen, "status": {"conditions": pods::conditions_with(pod, vec![off])}});
    (vec![Write::PatchStatus(Target::of::<Pod>(&pod.metadata), patch)], None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::from_value;

    const NOW: i64 = 1_767_225_600;

    fn at(unix: i64) -> String {
        jiff::Timestamp::from_second(unix).expect("a time").to_string()
    }

    fn pod(name: &str, ready: &str) -> Arc<Pod> {
        let owner =
            json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "web", "uid": "set", "controller": true});
        let pod = json!({"metadata": {"name": name, "namespace": "n", "labels": {"app": "web"}, "ownerReferences": [owner]},
            "status": {"conditions": [{"type": "Ready", "status": ready}]}});
        Arc::new(from_value(pod).expect("a Pod"))
    }

    #[test]
    fn a_disruption_that_does_not_follow_is_called_off_unless_it_is_the_agents() {
        let marked = |reason: &str, metadata: Value| -> Pod {
            let mark =
                json!({"type": "DisruptionTarget", "status": "True", "reason": reason, "lastTransitionTime": at(NOW)});
            from_value(json!({"metadata": metadata, "status": {"conditions": [mark]}})).expect("a Pod")
        };
        let after = |pod: &Pod, seconds: i64| call_off(pod, &at(NOW + seconds), NOW + seconds);
        let spared = marked("EvictionByEvictionAPI", json!({"resourceVersion": "7"}));
        assert_eq!(after(&spared, 100), (Vec::new(), Some(20)));
        let [Write::PatchStatus(_, patch)] = &after(&spared, 120).0[..] else { panic!("one write") };
        assert_eq!(
            [&patch["status"]["conditions"][0]["status"], &patch["metadata"]["resourceVersion"]],
            ["False", "7"]
        );
        let deleted = marked("EvictionByEvictionAPI", json!({"deletionTimestamp": at(NOW)}));
        for pod in [deleted, marked("TerminationByKubelet", json!({}))] {
            assert_eq!(after(&pod, 120), (Vec::new(), None));
        }
    }

    /// Three healthy pods of five that are wanted, one that isn't.
    fn observed(mut spec: Value) -> Observed {
        spec["selector"] = json!({"matchLabels": {"app": "web"}});
        let budget = json!({"metadata": {"name": "b", "namespace": "n", "generation": 1}, "spec": spec});
        Observed {
            budget: Arc::new(from_value(budget).expect("a budget")),
            pods: vec![pod("a", "True"), pod("b", "True"), pod("c", "True"), pod("d", "False")],
            scales: BTreeMap::from([("set".to_owned(), 5)]),
            now: at(NOW),
            unix: NOW,
        }
    }

    fn status(observed: &Observed) -> Value {
        match reconcile(observed) {
            (Some(Write::UpdateStatus(budget)), _) => budget["status"].clone(),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn what_may_go_is_what_is_healthy_beyond_what_must_be() {
        // Spec, then: pods there should be, that must be healthy, that may go.
        let cases = [
            (json!({"minAvailable": 2}), 4, 2, 1),
            (json!({"minAvailable": "50%"}), 5, 3, 0),
            (json!({"maxUnavailable": 3}), 5, 2, 1),
            (json!({"maxUnavailable": "50%"}), 5, 2, 1),
            (json!({"maxUnavailable": 9}), 5, 0, 3),
        ];
        for (spec, expected, desired, allowed) in cases {
            let status = status(&observed(spec.clone()));
            let found = (&status["expectedPods"], &status["desiredHealthy"], &status["disruptionsAllowed"]);
            assert_eq!(found, (&json!(expected), &json!(desired), &json!(allowed)), "{spec}");
            let reason = if allowed > 0 { "SufficientPods" } else { "InsufficientPods" };
            assert_eq!(status["conditions"][0]["reason"], reason);
        }
    }

    /// B1.
    #[test]
    fn an_eviction_counts_until_it_is_seen() {
        let mut seen = observed(json!({"minAvailable": 1}));
        let with = |since: i64| {
            let mut budget = json(&*seen.budget);
            budget["status"] = json!({"currentHealthy": 3, "desiredHealthy": 1, "expectedPods": 4, "disruptionsAllowed": 1,
                "disruptedPods": {"a": at(NOW - since), "gone": at(NOW)}});
            Arc::new(from_value::<PodDisruptionBudget>(budget).expect("a budget"))
        };
        let (early, late) = (with(20), with(CONFIRMED_WITHIN));
        seen.budget = early;
        assert_eq!(reconcile(&seen).1, Some(100));
        let counted = status(&seen);
        assert_eq!(counted["disruptionsAllowed"], 1);
        assert_eq!(counted["disruptedPods"], json!({"a": at(NOW - 20)}));
        seen.budget = late;
        assert_eq!(status(&seen)["disruptionsAllowed"], 2, "it was never deleted");
    }

    #[test]
    fn a_status_that_is_true_is_left_alone() {
        let mut seen = observed(json!({"maxUnavailable": 3}));
        let (Some(Write::UpdateStatus(budget)), None) = reconcile(&seen) else { panic!("nothing is written") };
        seen.budget = Arc::new(from_value(budget).expect("a budget"));
        assert_eq!(reconcile(&seen), (None, None));
    }

    #[test]
    fn a_failure_is_told_once_and_taken_back() {
        let mut seen = observed(json!({"maxUnavailable": 3}));
        let Some(Write::UpdateStatus(budget)) = fail(&seen, "why") else { panic!("nothing is written") };
        seen.budget = Arc::new(from_value(budget).expect("a budget"));
        assert_eq!(fail(&seen, "why"), None);
        assert_eq!(status(&seen)["conditions"][0]["reason"], "SufficientPods");
    }
}
