//! A Job's pods, made from its template.

use k8s_openapi::api::batch::v1::{Job, JobSpec};
use serde_json::{Value, json};

use super::policy::{Meaning, meaning};
use super::tally::{FAILURES, IGNORED, Tally, noted};
use super::{INDEX, TRACKED};
use crate::pods;

/// Where a container reads which completion it is for.
const VARIABLE: &str = "JOB_COMPLETION_INDEX";

/// A pod that is like all others.
pub(super) fn plain(job: &Job, spec: &JobSpec) -> Value {
    let mut pod = pods::from_template::<Job>(&job.metadata, Some(&spec.template));
    let mut finalizers = pod["metadata"]["finalizers"].as_array().cloned().unwrap_or_default();
    if !finalizers.iter().any(|finalizer| finalizer == TRACKED) {
        finalizers.push(TRACKED.into());
    }
    pod["metadata"]["finalizers"] = finalizers.into();
    pod
}

/// The pod for one completion. With a limit for each index it takes over how often that has failed.
pub(super) fn indexed(job: &Job, spec: &JobSpec, index: i32, tally: &Tally<'_>) -> Value {
    let mut pod = plain(job, spec);
    let name = format!("{}-{index}", job.metadata.name.as_deref().unwrap_or(""));
    pod["metadata"]["generateName"] = format!("{name}-").into();
    pod["metadata"]["annotations"][INDEX] = index.to_string().into();
    pod["metadata"]["labels"][INDEX] = index.to_string().into();
    pod["spec"]["hostname"] = name.into();
    let field = json!({"fieldRef": {"fieldPath": format!("metadata.labels['{INDEX}']")}});
    for list in ["initContainers", "containers"] {
        for container in pod["spec"].get_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
            let mut variables = container["env"].as_array().cloned().unwrap_or_default();
            if !variables.iter().any(|variable| variable["name"] == VARIABLE) {
                variables.push(json!({"name": VARIABLE, "valueFrom": field}));
            }
            container["env"] = variables.into();
        }
    }
    if spec.backoff_limit_per_index.is_some() {
        let last = tally.last_failed.get(&index);
        let (mut failures, mut ignored) = last.map_or((0, 0), |last| (noted(last, FAILURES), noted(last, IGNORED)));
        match last.map(|last| meaning(spec, last)) {
            None => {}
            Some(Meaning::Ignored) => ignored = ignored.saturating_add(1),
            Some(_) => failures = failures.saturating_add(1),
        }
        pod["metadata"]["annotations"][FAILURES] = failures.to_string().into();
        if ignored > 0 {
            pod["metadata"]["annotations"][IGNORED] = ignored.to_string().into();
        }
    }
    pod
}
