//! The conditions that every pod on a node has.
//!
//! Invariants
//!   S1  A condition's `lastTransitionTime` moves only when its status does.
//!   S2  Conditions that others own (readiness gates, evictions) are kept.
//! Source: kubelet `status/generate.go`.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Container as ContainerSpec, ContainerStatus, Pod, PodCondition, PodSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::{Course, Ended, StatusInputs, exit_code};
use crate::local_storage::is_excess;
use crate::restart::{is_sidecar, may_restart_all, restarts};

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

/// The statuses are in the order of the spec.
pub(super) fn all(
    inputs: &StatusInputs<'_>,
    spec: &PodSpec,
    phase: &str,
    init: &[ContainerStatus],
    main: &[ContainerStatus],
) -> Vec<PodCondition> {
    let (pod, now, init) = (inputs.pod, inputs.now, spec.init_containers.iter().flatten().zip(init));
    let has_begun = main.iter().any(|one| one.container_id.is_some());
    let is_through = |(spec, status): &(&ContainerSpec, &ContainerStatus)| {
        has_begun || if is_sidecar(spec) { status.started == Some(true) } else { status.ready }
    };
    let serving = init.clone().filter(|(spec, _)| is_sidecar(spec)).map(|(_, status)| status).chain(main);
    let has_failed = |(one, status): (&ContainerSpec, &ContainerStatus)| {
        exit_code(&status.state)
            .is_some_and(|code| status.container_id.is_some() && code != 0 && !restarts(spec, one, code))
    };
    let is_cut_short = main.iter().any(|one| one.container_id.is_none()) && !init.clone().any(has_failed);
    let usual = ConditionInputs {
        sandbox_ready: inputs.sandbox.is_some_and(|s| s.ready),
        incomplete: init.filter(|one| !is_through(one)).map(|(spec, _)| spec.name.as_str()).collect(),
        unready: serving.filter(|one| !one.ready).map(|one| one.name.as_str()).collect(),
        // One that was deleted before all of it ran is unready, as it was.
        phase: if inputs.course == Course::Down && inputs.ended.is_none() && is_cut_short { "Pending" } else { phase },
    };
    // A Job may retry without end what was disrupted, and a pod that outgrew its own bounds would do so again.
    let disruption = inputs.ended.filter(|ended| ended.is_disruption() && !is_excess(&ended.message));
    let disrupted =
        |ended: &Ended| condition(pod, now, ("DisruptionTarget", true), "TerminationByKubelet", &ended.message);
    let mut more = Vec::from_iter(disruption.map(disrupted));
    if may_restart_all(spec) {
        let is_so = inputs.course == Course::Restarting;
        let (reason, message) =
            if is_so { ("RestartAllContainersStarted", "container exited with restart policy rule") } else { ("", "") };
        more.push(condition(pod, now, ("AllContainersRestarting", is_so), reason, message));
    }
    let mut all = conditions(pod, now, &usual);
    all.retain(|one| !one.type_.starts_with("PodResize") && more.iter().all(|own| own.type_ != one.type_));
    if let Some(resizing) = inputs.resizing {
        let one = condition(pod, now, (resizing.condition, true), resizing.reason, &resizing.message);
        let before_own = all.iter().position(|one| one.type_ == "PodReadyToStartContainers").unwrap_or(0);
        all.insert(before_own, PodCondition { last_probe_time: one.last_transition_time.clone(), ..one });
    }
    [all, more].concat()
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
fn condition(pod: &Pod, now: Timestamp, (kind, holds): (&str, bool), reason: &str, message: &str) -> PodCondition {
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
