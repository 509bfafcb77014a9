//! The claims of a StatefulSet's pods: each pod has its own, made from templates, and finds them again.
//!
//! Who owns a claim says what becomes of it: the set, if it goes with the set; the pod, if it goes with a pod that is too many;
//! nobody, if it stays.

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::Resource;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use serde_json::{Value, json};

use super::Observed;
use crate::dependents;
use crate::owner::{controlled_by, is_deleting};
use crate::write::{Write, json};

pub(super) fn templates(set: &StatefulSet) -> &[PersistentVolumeClaim] {
    set.spec.as_ref().and_then(|spec| spec.volume_claim_templates.as_deref()).unwrap_or_default()
}

pub(super) fn stem(set: &StatefulSet, template: &PersistentVolumeClaim) -> String {
    format!("{}-{}", template.metadata.name.as_deref().unwrap_or(""), set.metadata.name.as_deref().unwrap_or(""))
}

fn name(set: &StatefulSet, template: &PersistentVolumeClaim, ordinal: i64) -> String {
    format!("{}-{ordinal}", stem(set, template))
}

/// The claims that a pod has, as far as they are there.
fn of(observed: &Observed, ordinal: i64) -> impl Iterator<Item = &Arc<PersistentVolumeClaim>> {
    let names: BTreeSet<String> = templates(&observed.set).iter().map(|t| name(&observed.set, t, ordinal)).collect();
    let is_its = move |claim: &&Arc<PersistentVolumeClaim>| {
        claim.metadata.name.as_ref().is_some_and(|name| names.contains(name))
    };
    observed.claims.iter().filter(is_its)
}

/// Whether the policy has claims deleted: with the set, and with pods that are too many.
fn is_deleted(set: &StatefulSet) -> (bool, bool) {
    let policy = set.spec.as_ref().and_then(|spec| spec.persistent_volume_claim_retention_policy.as_ref());
    let deletes = |said: Option<&String>| said.is_some_and(|said| said == "Delete");
    policy.map_or((false, false), |p| (deletes(p.when_deleted.as_ref()), deletes(p.when_scaled.as_ref())))
}

/// Whether a claim of a pod to come is about to go: by its own deletion, or with an earlier pod of the name.
pub(super) fn is_going(set: &StatefulSet, claim: &PersistentVolumeClaim) -> bool {
    let mut pods = claim.metadata.owner_references.iter().flatten().filter(|owner| owner.kind == Pod::KIND).peekable();
    // Most are neither, and a set may have thousands of templates to search.
    if !is_deleting(&claim.metadata) && pods.peek().is_none() {
        return false;
    }
    let name = claim.metadata.name.as_deref().unwrap_or("");
    let pod =
        |template: &PersistentVolumeClaim| name.strip_prefix(template.metadata.name.as_deref()?)?.strip_prefix('-');
    let Some(pod) = templates(set).iter().filter_map(pod).find(|pod| super::ordinal(set, pod).is_some()) else {
        return false;
    };
    is_deleting(&claim.metadata) || pods.any(|owner| owner.name == pod)
}

/// Whether a pod that isn't there has to wait for one of its claims.
pub(super) fn is_one_going(observed: &Observed, ordinal: i64) -> bool {
    of(observed, ordinal).any(|claim| is_going(&observed.set, claim))
}

/// How many claims of a pod one reconcile makes: each has a copy of the selector.
pub(super) fn at_once(set: &StatefulSet) -> usize {
    crate::pods::burst(&set.spec.as_ref().and_then(|spec| spec.selector.match_labels.as_ref()))
}

/// Whether the last that writes create are as many claims as are made [`at_once`]: more may be missing then.
pub(super) fn are_cut(set: &StatefulSet, writes: &[Write]) -> bool {
    let created = writes.iter().filter_map(|write| if let Write::Create(object) = write { Some(object) } else { None });
    created.rev().take_while(|object| object["kind"] == PersistentVolumeClaim::KIND).count() >= at_once(set)
}

/// Makes the claims that a pod lacks, [`at_once`] at most.
pub(super) fn missing(observed: &Observed, ordinal: i64) -> Vec<Write> {
    let set = &observed.set;
    let there: BTreeSet<&str> = of(observed, ordinal).filter_map(|claim| claim.metadata.name.as_deref()).collect();
    let selected = set.spec.as_ref().and_then(|spec| spec.selector.match_labels.clone()).unwrap_or_default();
    let create = |template: &PersistentVolumeClaim| {
        let name = name(set, template, ordinal);
        if there.contains(name.as_str()) {
            return None;
        }
        let mut claim = template.clone();
        claim.metadata.name = Some(name);
        claim.metadata.namespace = set.metadata.namespace.clone();
        claim.metadata.labels.get_or_insert_default().extend(selected.clone());
        claim.metadata.owner_references = is_deleted(set).0.then(|| vec![controlled_by::<StatefulSet>(&set.metadata)]);
        Some(Write::Create(json(&claim)))
    };
    templates(set).iter().filter_map(create).take(at_once(set)).collect()
}

/// Has a pod's claims owned as the retention policy wants it. `is_wanted`: the pod isn't one too many.
pub(super) fn keep(observed: &Observed, ordinal: i64, pod: &Pod, is_wanted: bool) -> Vec<Write> {
    let set = &observed.set;
    let (with_set, with_pod) = is_deleted(set);
    let wanted = match (is_wanted, with_set, with_pod) {
        (false, _, true) => Some(controlled_by::<Pod>(&pod.metadata)),
        (_, true, _) => Some(controlled_by::<StatefulSet>(&set.metadata)),
        _ => None,
    };
    let ours = [set.metadata.uid.as_deref(), pod.metadata.uid.as_deref()];
    let is_ours = |owner: &OwnerReference| ours.contains(&Some(owner.uid.as_str()));
    let mut writes = Vec::new();
    for claim in of(observed, ordinal).filter(|claim| !is_deleting(&claim.metadata)) {
        let before = claim.metadata.owner_references.as_deref().unwrap_or_default();
        let mut after: Vec<OwnerReference> = before.iter().filter(|owner| !is_ours(owner)).cloned().collect();
        // Whom somebody else controls stays his.
        if !after.iter().any(|owner| owner.controller == Some(true)) {
            after.extend(wanted.clone());
        }
        let is_same = before.len() == after.len() && before.iter().all(|owner| after.contains(owner));
        if !is_same {
            let owners = if after.is_empty() { Value::Null } else { json(&after) };
            writes.push(dependents::own::<PersistentVolumeClaim>(&claim.metadata, &owners));
        }
    }
    writes
}

/// Gives a pod the volumes of its claims, in place of others of their names.
pub(super) fn mount(set: &StatefulSet, ordinal: i64, spec: &mut Value) {
    let templates = templates(set);
    if templates.is_empty() {
        return;
    }
    let names: BTreeSet<_> = templates.iter().map(|template| template.metadata.name.as_deref()).collect();
    let is_claimed = |volume: &Value| names.contains(&volume["name"].as_str());
    let others = spec["volumes"].as_array().into_iter().flatten().filter(|volume| !is_claimed(volume)).cloned();
    let claimed = templates.iter().map(|template| {
        json!({"name": template.metadata.name, "persistentVolumeClaim": {"claimName": name(set, template, ordinal)}})
    });
    let volumes: Vec<Value> = claimed.chain(others).collect();
    spec["volumes"] = volumes.into();
}
