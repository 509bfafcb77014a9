//! What has to be asked for an autoscaler's metrics. Many may need the same answer: all those of resources do.

use std::collections::BTreeSet;

use k8s_openapi::api::autoscaling::v2::{HorizontalPodAutoscaler, MetricIdentifier, MetricSpec};

/// A list of values that an API of metrics has.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Question {
    /// What the target's pods use of all resources: `metrics.k8s.io`.
    Usage,
    /// Of each of the target's pods: `custom.metrics.k8s.io`.
    Pods(Series),
    /// Of one object, by `apiVersion`, kind and name: the same API.
    Object(String, String, String, Series),
    /// Of something outside the cluster: `external.metrics.k8s.io`.
    External(Series),
}

/// Which series of which metric are meant.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Series {
    /// The metric's name.
    pub name: String,
    /// As a query says it, and empty for all; or why it can't be read.
    pub selector: Result<String, String>,
}

/// What is to be asked for an autoscaler, each once.
pub fn questions(autoscaler: &HorizontalPodAutoscaler) -> Vec<Question> {
    let distinct: BTreeSet<Question> = autoscaler.spec.metrics.iter().flatten().map(Question::of).collect();
    distinct.into_iter().collect()
}

impl Question {
    /// Where a metric's values are.
    pub fn of(metric: &MetricSpec) -> Self {
        match (&metric.pods, &metric.object, &metric.external) {
            (Some(source), ..) => Self::Pods(series(&source.metric)),
            (_, Some(source), _) => {
                let object = source.described_object.clone();
                let version = object.api_version.unwrap_or_else(|| "v1".to_owned());
                Self::Object(version, object.kind, object.name, series(&source.metric))
            }
            (.., Some(source)) => Self::External(series(&source.metric)),
            _ => Self::Usage,
        }
    }
}

fn series(metric: &MetricIdentifier) -> Series {
    Series { name: metric.name.clone(), selector: selector_text(metric) }
}

fn selector_text(metric: &MetricIdentifier) -> Result<String, String> {
    let Some(selector) = &metric.selector else { return Ok(String::new()) };
    let read = api::selector::labels::from_label_selector(&crate::write::json(selector));
    read.map(|selector| selector.to_string()).map_err(|error| error.to_string())
}
