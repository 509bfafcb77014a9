//! An autoscaler's status: what it measured, and whether it could do anything about it.

use k8s_openapi::api::autoscaling::v2::{
    ContainerResourceMetricStatus, ExternalMetricStatus, HorizontalPodAutoscaler, HorizontalPodAutoscalerCondition,
    HorizontalPodAutoscalerStatus, MetricSpec, MetricStatus, MetricValueStatus, ObjectMetricStatus, PodsMetricStatus,
    ResourceMetricStatus,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::{EVERY, Observed};
use crate::event::{Said, happened};
use crate::write::{Write, json};

/// What is told of one look.
#[derive(Default)]
pub(super) struct Report {
    conditions: Vec<(String, bool, String, String)>,
    /// Why it can do nothing: the reason and message of an event.
    failure: Option<(String, String)>,
    pub(super) metrics: Vec<MetricStatus>,
    pub(super) is_rescaled: bool,
    /// The metric that asks for the most pods, in words.
    pub(super) highest: String,
}

/// What a metric is now, in the words that it was asked for.
pub(super) fn of_metric(spec: &MetricSpec, current: MetricValueStatus) -> MetricStatus {
    let mut status = MetricStatus { type_: spec.type_.clone(), ..MetricStatus::default() };
    if let Some(source) = &spec.resource {
        status.resource = Some(ResourceMetricStatus { name: source.name.clone(), current });
    } else if let Some(source) = &spec.container_resource {
        let (name, container) = (source.name.clone(), source.container.clone());
        status.container_resource = Some(ContainerResourceMetricStatus { name, container, current });
    } else if let Some(source) = &spec.pods {
        status.pods = Some(PodsMetricStatus { metric: source.metric.clone(), current });
    } else if let Some(source) = &spec.object {
        let (metric, described_object) = (source.metric.clone(), source.described_object.clone());
        status.object = Some(ObjectMetricStatus { metric, described_object, current });
    } else if let Some(source) = &spec.external {
        status.external = Some(ExternalMetricStatus { metric: source.metric.clone(), current });
    }
    status
}

/// An event of this look.
pub(super) fn event(observed: &Observed, is_warning: bool, reason: &str, message: &str) -> Write {
    let now = jiff::Timestamp::from_second(observed.now).unwrap_or_default().to_string();
    let said = Said { by: "horizontal-pod-autoscaler", is_warning, reason, message, now: &now };
    happened::<HorizontalPodAutoscaler>(&observed.autoscaler.metadata, said)
}

impl Report {
    /// Tells that a condition fails, and warns of it if that is news.
    pub(super) fn fail(&mut self, ty: &str, reason: &str, message: &str) {
        self.tell(ty, false, reason, message);
        let of_event = match reason {
            "FailedUpdateScale" => "FailedRescale",
            "InvalidSelector" => "SelectorRequired",
            same => same,
        };
        self.failure = Some((of_event.to_owned(), message.to_owned()));
    }

    /// Tells a condition; the last word on each counts.
    pub(super) fn tell(&mut self, ty: &str, is_true: bool, reason: &str, message: &str) {
        self.conditions.retain(|(told, ..)| told != ty);
        self.conditions.push((ty.to_owned(), is_true, reason.to_owned(), message.to_owned()));
    }

    /// What is to be written, if the status changed. `replicas`: how many there are and are to be.
    pub(super) fn write(self, observed: &Observed, replicas: Option<(i32, i32)>) -> Vec<Write> {
        let autoscaler = &observed.autoscaler;
        let now = Time(jiff::Timestamp::from_second(observed.now).unwrap_or_default());
        let old = autoscaler.status.clone().unwrap_or_default();
        // Its target may come just behind it, and Argo CD fails a sync for that. Kubernetes first looks when this time has passed.
        let age = autoscaler.metadata.creation_timestamp.as_ref().map(|made| made.0.as_second().abs_diff(observed.now));
        if self.failure.is_some() && age.is_some_and(|age| age < EVERY.unsigned_abs()) {
            return Vec::new();
        }
        let mut conditions = old.conditions.clone().unwrap_or_default();
        for (ty, is_true, reason, message) in self.conditions {
            let status = if is_true { "True" } else { "False" };
            let at = conditions.iter().position(|condition| condition.type_ == ty);
            let same = at.filter(|at| conditions[*at].status == status);
            let since = same.and_then(|at| conditions[at].last_transition_time.clone()).unwrap_or_else(|| now.clone());
            let new = HorizontalPodAutoscalerCondition {
                type_: ty,
                status: status.to_owned(),
                reason: Some(reason),
                message: Some(message),
                last_transition_time: Some(since),
            };
            match at {
                Some(at) => conditions[at] = new,
                None => conditions.push(new),
            }
        }
        let failure = self.failure.filter(|_| old.conditions.as_ref() != Some(&conditions));
        let (current, desired) = replicas.unwrap_or((old.current_replicas.unwrap_or(0), old.desired_replicas));
        let new = HorizontalPodAutoscalerStatus {
            conditions: Some(conditions),
            current_metrics: (!self.metrics.is_empty()).then_some(self.metrics),
            current_replicas: Some(current),
            desired_replicas: desired,
            last_scale_time: if self.is_rescaled { Some(now) } else { old.last_scale_time.clone() },
            observed_generation: autoscaler.metadata.generation,
        };
        if new == old {
            return Vec::new();
        }
        let mut changed = HorizontalPodAutoscaler::clone(autoscaler);
        changed.status = Some(new);
        let warning = failure.map(|(reason, message)| event(observed, true, &reason, &message));
        [Write::UpdateStatus(json(&changed))].into_iter().chain(warning).collect()
    }
}
