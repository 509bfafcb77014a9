//! The conditions that every pod on a node has.
//!
//! Invariants
//!   S1  A condition's `lastTransitionTime` moves only when its status does.
//!   S2  Conditions that others own (readiness gates, evictions) are kept.
//! Source: kubelet `status/generate.go`.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, PodCondition};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

/// What the conditions are made of.
#[derive(Debug)]
pub struct ConditionInputs<'a> {
    /// Whether the sandbox stands.
    pub sandbox_ready: bool,
    /// Names of init containers that the others still wait for.
    pub incomplete: Vec<&'a str>,
    /// Names of sidecars and containers that are not ready.
    pub unready: Vec<&'a str>,
    /// The pod's.
    pub phase: &'a str,
}

/// The pod's conditions; S1, S2.
pub fn conditions(pod: &Pod, now: Timestamp, inputs: &ConditionInputs<'_>) -> Vec<PodCondition> {
    let lacking = |reason, what: &str, names: &[&str]| match names {
        [] => (true, "", String::new()),
        names => (false, reason, format!("containers with {what} status: [{}]", names.join(" "))),
    };
    let initialized = match inputs.phase {
        "Succeeded" => (true, "PodCompleted", String::new()),
        _ => lacking("ContainersNotInitialized", "incomplete", &inputs.incomplete),
    };
    let containers = match inputs.phase {
        "Succeeded" => (false, "PodCompleted", String::new()),
        "Failed" => (false, "PodFailed", String::new()),
        _ => lacking("ContainersNotReady", "unready", &inputs.unready),
    };
    let closed = closed_gates(pod).collect::<Vec<_>>().join(", ");
    let ready =
        if containers.0 && !closed.is_empty() { (false, "ReadinessGatesNotReady", closed) } else { containers.clone() };
    let own = [
        ("PodReadyToStartContainers", (inputs.sandbox_ready, "", String::new())),
        ("Initialized", initialized),
        ("Ready", ready),
        ("ContainersReady", containers),
        ("PodScheduled", (true, "", String::new())),
    ];
    let others = published(pod).iter().filter(|one| own.iter().all(|(kind, _)| one.type_ != *kind)).cloned();
    others
        .chain(own.iter().map(|(kind, (holds, reason, message))| condition(pod, now, (kind, *holds), reason, message)))
        .collect()
}

fn published(pod: &Pod) -> &[PodCondition] {
    pod.status.as_ref().and_then(|status| status.conditions.as_deref()).unwrap_or_default()
}

/// What is said of each readiness gate that isn't true.
fn closed_gates(pod: &Pod) -> impl Iterator<Item = String> {
    let gates = pod.spec.iter().flat_map(|spec| spec.readiness_gates.iter().flatten()).map(|gate| &gate.condition_type);
    gates.filter_map(|gate| match published(pod).iter().find(|one| one.type_ == *gate).map(|one| one.status.as_str()) {
        Some("True") => None,
        Some(other) => Some(format!("the status of pod readiness gate {gate:?} is not \"True\", but {other}")),
        None => Some(format!("corresponding condition of pod readiness gate {gate:?} does not exist.")),
    })
}

/// S1. Reason and message may be empty.
pub(super) fn condition(
    pod: &Pod,
    now: Timestamp,
    (kind, holds): (&str, bool),
    reason: &str,
    message: &str,
) -> PodCondition {
    let status = if holds { "True" } else { "False" };
    let same = published(pod).iter().find(|one| one.type_ == kind && one.status == status);
    let [reason, message] = [reason, message].map(|text| (!text.is_empty()).then(|| text.to_owned()));
    PodCondition {
        type_: kind.to_owned(),
        status: status.to_owned(),
        reason,
        message,
        last_transition_time: Some(same.and_then(|one| one.last_transition_time.clone()).unwrap_or(Time(now))),
        observed_generation: pod.metadata.generation,
        ..PodCondition::default()
    }
}
