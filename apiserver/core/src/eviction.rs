//! Evictions: deletions of pods, as far as their disruption budgets allow.
//!
//! Problem. Two who drain nodes at once must not take more of a service's pods than its owner can spare.
//! Idea.    The budget's status says how many may go. Whoever evicts takes one off it first, in a write that is guarded by
//!          the budget's version, and notes the pod: the disruption controller counts it as gone from then on.
//! Source: `pkg/registry/core/pod/storage/eviction.go`.

use api::selector::labels;
use api::status::Status;
use serde_json::{Value, json};

use crate::meta;

const GROUP: &str = "policy";
const BUDGETS: &str = "poddisruptionbudgets";
/// Evictions that the disruption controller may not have seen yet, at most.
const UNCONFIRMED_MAX: usize = 2000;

/// How a pod may go.
#[derive(Debug, Clone, Copy, PartialEq)]
pub enum Way<'a> {
    /// Nobody counts it, as long as it is at this version.
    Free,
    /// This budget counts it: [`charge`] it first.
    Counted(&'a Value),
}

fn condition<'a>(object: &'a Value, kind: &str) -> Option<&'a Value> {
    meta::items(object, "/status/conditions").iter().find(|condition| condition["type"] == kind)
}

fn number(object: &Value, path: &str) -> i64 {
    meta::at(object, path).and_then(Value::as_i64).unwrap_or(0)
}

/// Whether a budget counts a pod.
pub fn selects(budget: &Value, pod: &Value) -> bool {
    let label = |key: &str| pod["metadata"]["labels"][key].as_str();
    let selector = meta::at(budget, "/spec/selector").map(labels::from_label_selector);
    selector.is_some_and(|selector| selector.is_ok_and(|selector| selector.matches_by(label)))
}

/// Whether budgets have a say: a pod that serves nobody disrupts nobody.
pub fn may_serve(pod: &Value) -> bool {
    !matches!(meta::text(pod, "/status/phase"), "Succeeded" | "Failed" | "Pending") && !meta::is_deleting(pod)
}

/// How a pod may go, by the budgets of its namespace.
///
/// # Errors
/// 500 if several budgets count it: which is to be charged is not defined.
pub fn way<'a>(pod: &Value, budgets: &'a [Value]) -> Result<Way<'a>, Status> {
    if !may_serve(pod) {
        return Ok(Way::Free);
    }
    let mut counting = budgets.iter().filter(|budget| selects(budget, pod));
    let Some(budget) = counting.next() else { return Ok(Way::Free) };
    if counting.next().is_some() {
        let why = "This pod has more than one PodDisruptionBudget, which the eviction subresource does not support.";
        return Err(Status::untyped(why));
    }
    let is_ready = condition(pod, "Ready").is_some_and(|ready| ready["status"] == "True");
    let healthy = number(budget, "/status/currentHealthy");
    let desired = number(budget, "/status/desiredHealthy");
    let may_go_unhealthy = match meta::text(budget, "/spec/unhealthyPodEvictionPolicy") {
        "AlwaysAllow" => true,
        _ => desired > 0 && healthy >= desired,
    };
    Ok(if !is_ready && may_go_unhealthy { Way::Free } else { Way::Counted(budget) })
}

/// The budget after one disruption more, that of the pod called `pod`.
///
/// # Errors
/// 429 if it has none to spare, or its status isn't up to date.
pub fn charge(budget: &Value, pod: &str, now: &str) -> Result<Value, Status> {
    let name = meta::name(budget);
    let refuse = |retry: u32, why: String| {
        let message = "Cannot evict pod as it would violate the pod's disruption budget.";
        Err(Status::too_many_requests(message, retry).because("DisruptionBudget", &why))
    };
    let generation = meta::at(budget, "/metadata/generation").and_then(Value::as_i64).unwrap_or(0);
    if number(budget, "/status/observedGeneration") < generation {
        return refuse(10, format!("The disruption budget {name} is still being processed by the server."));
    }
    let allowed = number(budget, "/status/disruptionsAllowed");
    let unconfirmed = meta::at(budget, "/status/disruptedPods").and_then(Value::as_object).map_or(0, |pods| pods.len());
    if unconfirmed > UNCONFIRMED_MAX {
        let why = "DisruptedPods map too big - too many evictions not confirmed by PDB controller";
        return Err(Status::forbidden(GROUP, BUDGETS, name, why));
    }
    if allowed <= 0 {
        return refuse(0, objection(budget));
    }
    let mut charged = budget.clone();
    charged["status"]["disruptionsAllowed"] = (allowed - 1).into();
    charged["status"]["disruptedPods"][pod] = now.into();
    if allowed == 1 {
        let generation = meta::at(budget, "/metadata/generation").cloned().unwrap_or_default();
        let spent = json!({"type": "DisruptionAllowed", "status": "False", "observedGeneration": generation,
            "reason": "InsufficientPods", "message": ""});
        meta::put_condition(&mut charged, spent, now);
    }
    Ok(charged)
}

/// Why a budget has nothing to spare. It may have enough healthy pods and still not know that.
fn objection(budget: &Value) -> String {
    let (needs, has) = (number(budget, "/status/desiredHealthy"), number(budget, "/status/currentHealthy"));
    let is_told = |one: &&Value| {
        one["type"] == "DisruptionAllowed" && one["status"] == "False" && !meta::text(one, "/message").is_empty()
    };
    let told = meta::items(budget, "/status/conditions").iter().find(is_told);
    let why = match told.map(|told| (meta::text(told, "/reason"), meta::text(told, "/message"))) {
        Some(("SyncFailed", message)) => {
            format!("does not allow evicting pods currently because it failed sync: {message}")
        }
        _ if has <= needs => format!("needs {needs} healthy pods and has {has} currently"),
        Some((reason, message)) => format!("does not allow evicting pods currently ({reason}): {message}"),
        None => "does not allow evicting pods currently".to_owned(),
    };
    format!("The disruption budget {} {why}", meta::name(budget))
}

/// The pod with a condition that says why it ends: a Job's pod failure policy may go by it.
#[must_use]
pub fn mark(pod: &Value, now: &str) -> Value {
    let mut marked = pod.clone();
    meta::set_condition(
        &mut marked,
        ("DisruptionTarget", true),
        "EvictionByEvictionAPI",
        "Eviction API: evicting",
        now,
    );
    marked
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(phase: &str, ready: &str) -> Value {
        json!({"metadata": {"name": "p", "labels": {"app": "web"}},
            "status": {"phase": phase, "conditions": [{"type": "Ready", "status": ready}]}})
    }

    fn budget(name: &str, allowed: i64) -> Value {
        json!({"metadata": {"name": name, "generation": 2}, "spec": {"selector": {"matchLabels": {"app": "web"}}},
            "status": {"observedGeneration": 2, "disruptionsAllowed": allowed, "currentHealthy": 2 + allowed, "desiredHealthy": 2}})
    }

    #[test]
    fn who_serves_nobody_goes_freely() {
        let budgets = [budget("b", 0)];
        for (phase, ready, free) in [("Running", "True", false), ("Pending", "False", true), ("Failed", "False", true)]
        {
            assert_eq!(way(&pod(phase, ready), &budgets) == Ok(Way::Free), free, "{phase}");
        }
        let unhealthy = pod("Running", "False");
        assert_eq!(way(&unhealthy, &budgets), Ok(Way::Free), "the others are enough");
        let mut short = budget("b", 0);
        short["status"]["currentHealthy"] = 1.into();
        assert_eq!(way(&unhealthy, std::slice::from_ref(&short)), Ok(Way::Counted(&short)), "it may yet get well");
        short["spec"]["unhealthyPodEvictionPolicy"] = "AlwaysAllow".into();
        assert_eq!(way(&unhealthy, &[short]), Ok(Way::Free));
        assert_eq!(way(&pod("Running", "True"), &[]), Ok(Way::Free));
        let two = way(&pod("Running", "True"), &[budget("a", 1), budget("b", 1)]).map(drop);
        assert_eq!(two.map_err(|status| status.code()), Err(500));
    }

    #[test]
    fn a_budget_is_spent_one_by_one() {
        let first = charge(&budget("b", 1), "p", "2026-01-01T00:00:00Z").expect("one may go");
        assert_eq!(first["status"]["disruptionsAllowed"], 0);
        assert_eq!(first["status"]["disruptedPods"], json!({"p": "2026-01-01T00:00:00Z"}));
        let refused = charge(&first, "q", "2026-01-01T00:00:00Z").expect_err("none is left").to_json();
        assert_eq!((&refused["code"], &refused["reason"]), (&json!(429), &json!("TooManyRequests")));
        // Its controller hasn't counted anew yet: by its numbers a pod could be spared.
        let why = "The disruption budget b does not allow evicting pods currently";
        assert_eq!(refused["details"]["causes"], json!([{"reason": "DisruptionBudget", "message": why}]));
        let mut counted = first.clone();
        counted["status"]["currentHealthy"] = 2.into();
        assert_eq!(objection(&counted), "The disruption budget b needs 2 healthy pods and has 2 currently");
        let mut changed = budget("b", 5);
        changed["metadata"]["generation"] = 3.into();
        let early = charge(&changed, "p", "").expect_err("nobody has counted by the new rule yet");
        assert_eq!(early.retry_after_seconds(), Some(10));
    }
}
