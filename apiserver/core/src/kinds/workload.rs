//! Workloads: what a template's labels imply, and what a Job's pods are known by.

use api::resources::Resource;
use serde_json::Value;

use crate::meta;

/// The labels of a Job's pods: its UID and name, each as it was called before as well.
const OF_JOB: [(&str, &str); 4] = [
    ("batch.kubernetes.io/controller-uid", "uid"),
    ("controller-uid", "uid"),
    ("batch.kubernetes.io/job-name", "name"),
    ("job-name", "name"),
];

/// The labels by which a Job's pods are known.
pub(super) fn job_labels(job: &Value) -> [(&'static str, String); 4] {
    OF_JOB.map(|(label, field)| (label, meta::field(job, field).to_owned()))
}

/// A new Job selects its own pods alone, unless it says that it chooses itself. Source: `pkg/registry/batch/job/strategy.go`
/// generateSelector.
pub(super) fn know_own_pods(job: &mut Value) {
    if job["spec"]["manualSelector"] == true {
        return;
    }
    for (label, value) in job_labels(job) {
        let labels = &mut job["spec"]["template"]["metadata"]["labels"];
        if labels.get(label).is_none() {
            labels[label] = value.into();
        }
    }
    let (label, uid) = (OF_JOB[0].0, meta::field(job, "uid").to_owned());
    if job.pointer("/spec/selector/matchLabels").and_then(|labels| labels.get(label)).is_none() {
        job["spec"]["selector"]["matchLabels"][label] = uid.into();
    }
}

/// Gives an object that is yet to be stored another UID, also where a Job repeats it.
pub fn renew_uid(resource: &Resource, object: &mut Value, uid: &str) {
    if (resource.group, resource.name) == ("batch", "jobs") {
        let before = Value::from(meta::uid(object));
        for path in ["/metadata/labels", "/spec/template/metadata/labels", "/spec/selector/matchLabels"] {
            let Some(Value::Object(labels)) = object.pointer_mut(path) else { continue };
            labels.values_mut().filter(|value| **value == before).for_each(|value| *value = uid.into());
        }
    }
    meta::set(object, "uid", uid);
}

/// Whether it is a new Job that its defaults will give its template's labels.
pub fn inherits_labels(resource: &Resource, object: &Value) -> bool {
    (resource.group, resource.name) == ("batch", "jobs")
        && meta::string_map(object, "/metadata/labels").next().is_none()
}

/// Such a Job also gets those that are generated for its pods, unless admission gave it others: in Kubernetes both have one map.
pub fn inherit_labels_anew(job: &mut Value) {
    if job["metadata"]["labels"] == job["spec"]["template"]["metadata"]["labels"] {
        meta::unset(job, "labels");
    }
}

/// How often a DaemonSet's template changed, which Kubernetes counts in a field of old that is an annotation now.
const TEMPLATES: &str = "deprecated.daemonset.template.generation";

/// The count is there before owners are noted, so it is its author's.
pub(super) fn note_templates(set: &mut Value) {
    if set["metadata"]["annotations"].get(TEMPLATES).is_none() {
        set["metadata"]["annotations"][TEMPLATES] = "0".into();
    }
}

/// Counts a DaemonSet's templates; its author only says where to begin. Source: `pkg/registry/apps/daemonset/strategy.go`.
pub(super) fn count_templates(old: Option<&Value>, new: &mut Value) {
    let known =
        old.unwrap_or(new)["metadata"]["annotations"][TEMPLATES].as_str().and_then(|count| count.parse::<i64>().ok());
    let is_changed = old.is_some_and(|old| old["spec"]["template"] != new["spec"]["template"]);
    let count = known.unwrap_or(0).saturating_add(is_changed.into()).max(1);
    new["metadata"]["annotations"][TEMPLATES] = count.to_string().into();
}

/// A ReplicationController's selector and labels follow its template. Other workloads state theirs.
/// Source: `pkg/apis/core/v1/defaults.go`.
pub(super) fn finish(resource: &Resource, object: &mut Value) {
    if (resource.group, resource.name) != ("", "replicationcontrollers") {
        return;
    }
    let labels = meta::at(object, "/spec/template/metadata/labels").cloned();
    let Some(labels) = labels.filter(|l| l.as_object().is_some_and(|m| !m.is_empty())) else { return };
    if meta::string_map(object, "/spec/selector").next().is_none() {
        object["spec"]["selector"] = labels.clone();
    }
    if meta::string_map(object, "/metadata/labels").next().is_none() {
        object["metadata"]["labels"] = labels;
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_job_knows_its_own_pods() {
        let finished = |spec: Value| {
            let mut job = json!({"metadata": {"name": "j", "uid": "u"}, "spec": spec});
            know_own_pods(&mut job);
            job["spec"].take()
        };
        let spec = finished(json!({"template": {"metadata": {"labels": {"a": "b"}}}}));
        assert_eq!(spec["selector"], json!({"matchLabels": {"batch.kubernetes.io/controller-uid": "u"}}));
        let labels = &spec["template"]["metadata"]["labels"];
        assert_eq!(
            (&labels["a"], &labels["job-name"], &labels["controller-uid"]),
            (&json!("b"), &json!("j"), &json!("u"))
        );
        let own = json!({"manualSelector": true, "selector": {"matchLabels": {"a": "b"}}, "template": {}});
        assert_eq!(finished(own.clone()), own);
    }
}
