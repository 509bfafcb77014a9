//! HorizontalPodAutoscaler: as many pods as keep what they use near a target.
//!
//! Invariants
//!   A1  The number stays within the bounds, and moves no faster than the behaviour allows.
//!   A2  A use that isn't known never is a reason to have fewer pods, nor one to have more.
//!   A3  Nothing is changed that the target's scale, as it was read, doesn't say any more.
//! Source: `pkg/controller/podautoscaler` (horizontal.go, replica_calculator.go).

mod behavior;
mod custom;
mod question;
mod status;
mod usage;

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::autoscaling::v2::{HorizontalPodAutoscaler, MetricSpec, MetricStatus};
use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, json};

use crate::write::{Target, Write};
pub use behavior::Memory;
pub use question::{Question, Series, questions};
use status::Report;
use usage::{Sample, Use};

/// Seconds between two looks.
pub const EVERY: i64 = 15;

/// The scale of what is scaled.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Scale {
    /// How many pods are wanted of it now.
    pub replicas: i32,
    /// The resourceVersion that it was read at.
    pub version: String,
    /// Whether it says which pods are its own.
    pub has_selector: bool,
}

/// What the controller sees of an autoscaler.
#[derive(Debug, Clone)]
pub struct Observed {
    /// The autoscaler itself.
    pub autoscaler: Arc<HorizontalPodAutoscaler>,
    /// The scale of its target, or why it couldn't be read.
    pub scale: Result<Scale, String>,
    /// The target's pods.
    pub pods: Vec<Arc<Pod>>,
    /// The names of other autoscalers whose targets have some of those pods.
    pub rivals: Vec<String>,
    /// For each of its [`questions`], the items that the API lists, or why it doesn't.
    pub answers: BTreeMap<Question, Result<Vec<Value>, String>>,
    /// Now, in seconds since the epoch.
    pub now: i64,
}

/// What a metric asks for.
struct Proposal {
    replicas: i32,
    /// The metric's name, for people.
    name: String,
    status: MetricStatus,
}

/// Why a metric asks for nothing: a reason for programs and one for people.
struct Unknown {
    reason: String,
    message: String,
}

/// Decides what to write for an autoscaler, and remembers what later decisions depend on.
pub fn reconcile(observed: &Observed, memory: &mut Memory) -> Vec<Write> {
    let spec = &observed.autoscaler.spec;
    let mut report = Report::default();
    let scale = match &observed.scale {
        Ok(scale) => scale,
        Err(why) => {
            let why = format!("the HPA controller was unable to get the target's current scale: {why}");
            report.fail("AbleToScale", "FailedGetScale", &why);
            return report.write(observed, None);
        }
    };
    report.tell(
        "AbleToScale",
        true,
        "SucceededGetScale",
        "the HPA controller was able to get the target's current scale",
    );
    let (least, most, current) = (spec.min_replicas.unwrap_or(1), spec.max_replicas, scale.replicas);
    memory.begin(observed.now, current);
    let desired = if current == 0 && least != 0 {
        let why = "scaling is disabled since the replica count of the target is zero";
        report.tell("ScalingActive", false, "ScalingDisabled", why);
        Some(0)
    } else if current > most {
        Some(most)
    } else if current < least {
        Some(least)
    } else {
        measured(observed, scale, &mut report)
            .map(|asked| behavior::bound(observed, memory, asked, current, &mut report))
    };
    let mut writes = Vec::new();
    if let Some(desired) = desired.filter(|desired| *desired != current) {
        memory.note(observed.now, desired - current);
        writes.push(rescale(observed, scale, desired));
        let why = match current {
            _ if current > most => "Current number of replicas above Spec.MaxReplicas".to_owned(),
            _ if current < least => "Current number of replicas below Spec.MinReplicas".to_owned(),
            _ if desired < current => "All metrics below target".to_owned(),
            _ => format!("{} above target", report.highest),
        };
        writes.push(status::event(
            observed,
            false,
            "SuccessfulRescale",
            &format!("New size: {desired}; reason: {why}"),
        ));
        let done = format!("the HPA controller was able to update the target scale to {desired}");
        report.tell("AbleToScale", true, "SucceededRescale", &done);
        report.is_rescaled = true;
    }
    writes.extend(report.write(observed, Some((current, desired.unwrap_or(current)))));
    writes
}

/// What to write instead of all that followed, if the first write of [`reconcile`] was to scale and has failed.
pub fn not_rescaled(observed: &Observed, memory: &mut Memory, why: &str) -> Vec<Write> {
    memory.take_back();
    let mut report = Report::default();
    report.metrics =
        observed.autoscaler.status.as_ref().and_then(|old| old.current_metrics.clone()).unwrap_or_default();
    let why = format!("the HPA controller was unable to update the target scale: {why}");
    report.fail("AbleToScale", "FailedUpdateScale", &why);
    report.write(observed, None)
}

/// A3.
fn rescale(observed: &Observed, scale: &Scale, replicas: i32) -> Write {
    let target = &observed.autoscaler.spec.scale_target_ref;
    let target = Target {
        api_version: target.api_version.clone().unwrap_or_default(),
        kind: target.kind.clone(),
        namespace: observed.autoscaler.metadata.namespace.clone().unwrap_or_default(),
        name: target.name.clone(),
    };
    let patch = json!({"metadata": {"resourceVersion": scale.version}, "spec": {"replicas": replicas}});
    Write::PatchScale(target, patch)
}

/// The most pods that any metric asks for; `None` if it isn't known whether that is enough (A2).
fn measured(observed: &Observed, scale: &Scale, report: &mut Report) -> Option<i32> {
    if !scale.has_selector {
        let why = "the HPA target's scale is missing a selector";
        report.fail("ScalingActive", "InvalidSelector", why);
        return None;
    }
    if !observed.rivals.is_empty() {
        let why = format!("the target's pods are controlled by other HPAs too: {}", observed.rivals.join(", "));
        report.fail("ScalingActive", "AmbiguousSelector", &why);
        return None;
    }
    let metrics = observed.autoscaler.spec.metrics.as_deref().unwrap_or_default();
    let (mut best, mut unknown): (Option<Proposal>, Option<Unknown>) = (None, None);
    for metric in metrics {
        let answer = observed.answers.get(&Question::of(metric));
        let items = answer.map_or(Err("it wasn't asked for"), |items| items.as_deref().map_err(String::as_str));
        match propose(observed, metric, items, scale.replicas) {
            Ok(proposal) => {
                report.metrics.push(proposal.status.clone());
                if best.as_ref().is_none_or(|best| proposal.replicas > best.replicas) {
                    best = Some(proposal);
                }
            }
            Err(message) => {
                unknown.get_or_insert(Unknown { reason: format!("FailedGet{}Metric", metric.type_), message });
            }
        }
    }
    report.highest = best.as_ref().map(|best| best.name.clone()).unwrap_or_default();
    match (best, unknown) {
        (Some(best), None) => {
            let name = &best.name;
            let why = format!("the HPA was able to successfully calculate a replica count from {name}");
            report.tell("ScalingActive", true, "ValidMetricFound", &why);
            Some(best.replicas)
        }
        (Some(best), Some(_)) if best.replicas >= scale.replicas => Some(best.replicas),
        (_, Some(Unknown { reason, message })) => {
            let why = format!("the HPA was unable to compute the replica count: {message}");
            report.fail("ScalingActive", &reason, &why);
            None
        }
        (None, None) => None,
    }
}

fn propose(
    observed: &Observed,
    metric: &MetricSpec,
    items: Result<&[Value], &str>,
    current: i32,
) -> Result<Proposal, String> {
    let (name, container, target) = match (&metric.resource, &metric.container_resource) {
        (Some(source), _) => (&source.name, None, &source.target),
        (None, Some(source)) => (&source.name, Some(source.container.as_str()), &source.target),
        (None, None) => return custom::propose(observed, metric, items, current),
    };
    let all = items.map_err(|why| format!("unable to get metrics for resource {name}: {why}"))?;
    let samples: BTreeMap<&str, Sample> = all
        .iter()
        .filter_map(|one| Some((one.pointer("/metadata/name")?.as_str()?, Sample::read(one, name, container)?)))
        .collect();
    let asked = Use { observed, resource: name, container, samples, current };
    let (replicas, now, name) = match (target.average_utilization, &target.average_value) {
        (_, Some(value)) => {
            let (replicas, now) = asked.by_value(&value.0)?;
            (replicas, now, format!("{name} resource"))
        }
        (Some(percent), None) => {
            let (replicas, now) = asked.by_utilization(percent)?;
            let of = if container.is_some() { "container resource" } else { "resource" };
            (replicas, now, format!("{name} {of} utilization (percentage of request)"))
        }
        (None, None) => {
            let why = "neither an average utilization nor an average value target was set";
            return Err(format!("invalid resource metric source: {why}"));
        }
    };
    Ok(Proposal { replicas, name, status: status::of_metric(metric, now) })
}

#[cfg(test)]
mod tests;
