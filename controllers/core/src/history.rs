//! Revisions: what the templates of a StatefulSet or DaemonSet were, so that one can go back to them.
//!
//! Invariants
//!   H1  Equal templates have one revision: to go back to one makes it the newest again.
//!   H2  A revision is never another's under the same name: a clash is resolved by counting it.
//!   H3  What a pod was made by stays, however old it is.
//! Source: `pkg/controller/history/controller_history.go`.

use std::sync::Arc;

use k8s_openapi::Resource;
use k8s_openapi::api::apps::v1::ControllerRevision;
use k8s_openapi::api::core::v1::PodTemplateSpec;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Value, json};

use crate::hash;
use crate::owner::controlled_by;
use crate::write::{Propagation, Target, Write, json};

/// Whose templates are kept.
pub(crate) struct Subject<'a> {
    pub(crate) metadata: &'a ObjectMeta,
    pub(crate) template: &'a PodTemplateSpec,
    /// The label under which its revisions have their hash.
    pub(crate) label: &'static str,
    /// Clashes of names that were counted so far.
    pub(crate) collisions: i32,
}

/// The revision that is to be rolled out.
pub(crate) struct Newest {
    pub(crate) revision: Arc<ControllerRevision>,
    /// What has it recorded as the newest.
    pub(crate) write: Option<Write>,
    pub(crate) collisions: i32,
}

/// The revision's name.
pub(crate) fn name(revision: &ControllerRevision) -> &str {
    revision.metadata.name.as_deref().unwrap_or("")
}

/// A label of the revision; empty if it has none.
pub(crate) fn label<'a>(revision: &'a ControllerRevision, name: &str) -> &'a str {
    revision.metadata.labels.as_ref().and_then(|labels| labels.get(name)).map_or("", String::as_str)
}

/// Puts its JSON in the place of a revision's `data`, for a cache. Anybody may write there what he likes, and a tree takes up to 130 times
/// as much. Such a revision is never written back as a whole.
pub fn trim_data(revision: &mut ControllerRevision) {
    if let Some(data) = &mut revision.data {
        data.0 = data.0.to_string().into();
    }
}

/// What the revision recorded, whether or not it was [trimmed](trim_data).
fn recorded(revision: &ControllerRevision) -> Option<Value> {
    match &revision.data.as_ref()?.0 {
        Value::String(json) => serde_json::from_str(json).ok(),
        tree => Some(tree.clone()),
    }
}

/// The template that the revision recorded; `None` if it isn't one.
pub(crate) fn template(revision: &ControllerRevision) -> Option<PodTemplateSpec> {
    let mut template = recorded(revision)?.pointer_mut("/spec/template")?.take();
    template.as_object_mut()?.remove("$patch");
    serde_json::from_value(template).ok()
}

/// The subject's template as a revision. `own` are the subject's revisions, `all` those of its namespace.
pub(crate) fn newest<O: Resource>(
    subject: &Subject<'_>,
    own: &[&Arc<ControllerRevision>],
    all: &[Arc<ControllerRevision>],
) -> Newest {
    // As clients write it back to undo a rollout: a strategic merge patch.
    let mut template = json(subject.template);
    template["$patch"] = "replace".into();
    let data = json!({"spec": {"template": template}});
    let latest = own.iter().map(|revision| revision.revision).max().unwrap_or(0);
    let next = latest.saturating_add(1);
    let text = Value::from(data.to_string());
    let equal = own.iter().filter(|revision| revision.data.as_ref().is_some_and(|it| it.0 == text || it.0 == data));
    let Some(known) = equal.max_by_key(|revision| revision.revision) else {
        let (revision, collisions) = record::<O>(subject, data, next, all);
        let write = Some(Write::Create(json(&revision)));
        return Newest { revision: Arc::new(revision), write, collisions };
    };
    if known.revision == latest {
        return Newest { revision: Arc::clone(known), write: None, collisions: subject.collisions };
    }
    // H1.
    let metadata = json!({"uid": known.metadata.uid, "resourceVersion": known.metadata.resource_version});
    let patch = json!({"metadata": metadata, "revision": next});
    let write = Some(Write::Patch(Target::of::<ControllerRevision>(&known.metadata), patch));
    let revision = ControllerRevision { revision: next, ..ControllerRevision::clone(known) };
    Newest { revision: Arc::new(revision), write, collisions: subject.collisions }
}

fn record<O: Resource>(
    subject: &Subject<'_>,
    data: Value,
    revision: i64,
    all: &[Arc<ControllerRevision>],
) -> (ControllerRevision, i32) {
    let owner = subject.metadata.name.as_deref().unwrap_or("");
    let (text, mut collisions) = (data.to_string(), subject.collisions);
    let is_taken = |name: &str| all.iter().any(|other| other.metadata.name.as_deref() == Some(name));
    let mut hash = hash::short(&text, collisions);
    // H2.
    while is_taken(&format!("{owner}-{hash}")) {
        collisions = collisions.wrapping_add(1);
        hash = hash::short(&text, collisions);
    }
    let mut labels = subject.template.metadata.as_ref().and_then(|m| m.labels.clone()).unwrap_or_default();
    labels.insert(subject.label.to_owned(), hash.clone());
    let metadata = ObjectMeta {
        name: Some(format!("{owner}-{hash}")),
        namespace: subject.metadata.namespace.clone(),
        labels: Some(labels),
        annotations: subject.metadata.annotations.clone(),
        owner_references: Some(vec![controlled_by::<O>(subject.metadata)]),
        ..ObjectMeta::default()
    };
    let data = Some(k8s_openapi::apimachinery::pkg::runtime::RawExtension(data));
    (ControllerRevision { metadata, data, revision }, collisions)
}

/// Deletes the oldest revisions beyond the limit, but for those that are in use (H3).
pub(crate) fn trim(
    own: &[&Arc<ControllerRevision>],
    limit: Option<i32>,
    is_used: impl Fn(&ControllerRevision) -> bool,
) -> Vec<Write> {
    let mut unused: Vec<_> = own.iter().filter(|revision| !is_used(revision)).collect();
    unused.sort_by_key(|revision| revision.revision);
    let surplus = unused.len().saturating_sub(usize::try_from(limit.unwrap_or(10)).unwrap_or(usize::MAX));
    let delete = |revision: &&&Arc<ControllerRevision>| {
        let uid = revision.metadata.uid.clone().unwrap_or_default();
        Write::Delete(Target::of::<ControllerRevision>(&revision.metadata), uid, Propagation::Background)
    };
    unused.iter().take(surplus).copied().map(|revision| delete(&revision)).collect()
}
