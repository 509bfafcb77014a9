//! The conditions by which a namespace says what its end waits for.
//!
//! Source: `pkg/controller/namespace/deletion/status_condition_utils.go`.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::Namespace;
use serde_json::{Value, json};

use super::Remaining;
use crate::write::{Target, Write, json};

/// A condition: its type, whether it holds, a reason for programs and one for people.
type Told = (&'static str, bool, &'static str, String);

const PARSING: &str = "NamespaceDeletionGroupVersionParsingFailure";
const DELETION: &str = "NamespaceDeletionContentFailure";
const DISCOVERY: &str = "NamespaceDeletionDiscoveryFailure";
const CONTENT: &str = "NamespaceContentRemaining";
const FINALIZERS: &str = "NamespaceFinalizersRemaining";

fn discovery(failures: &[String]) -> Told {
    if failures.is_empty() {
        return (DISCOVERY, false, "ResourcesDiscovered", "All resources successfully discovered".to_owned());
    }
    let message = format!("Discovery failed for some groups, {} failing: {}", failures.len(), failures.join(", "));
    (DISCOVERY, true, "DiscoveryFailed", message)
}

fn deletion(failure: Option<&str>) -> Told {
    let done = "All content successfully deleted, may be waiting on finalization";
    match failure {
        None => (DELETION, false, "ContentDeleted", done.to_owned()),
        Some(why) => (DELETION, true, "ContentDeletionFailed", format!("Failed to delete all resource types: {why}")),
    }
}

fn content(remaining: &[Remaining]) -> Told {
    let mut all: Vec<String> =
        remaining.iter().map(|r| format!("{} has {} resource instances", r.resource, r.count)).collect();
    if all.is_empty() {
        return (CONTENT, false, "ContentRemoved", "All content successfully removed".to_owned());
    }
    all.sort();
    (CONTENT, true, "SomeResourcesRemain", format!("Some resources are remaining: {}", all.join(", ")))
}

fn finalizers(remaining: &[Remaining]) -> Told {
    let mut counts = BTreeMap::<&str, usize>::new();
    remaining.iter().flat_map(|r| &r.finalizers).for_each(|name| *counts.entry(name).or_default() += 1);
    if counts.is_empty() {
        return (FINALIZERS, false, "ContentHasNoFinalizers", "All content-preserving finalizers finished".to_owned());
    }
    let all: Vec<String> = counts.iter().map(|(name, count)| format!("{name} in {count} resource instances")).collect();
    let message = format!("Some content in the namespace has finalizers remaining: {}", all.join(", "));
    (FINALIZERS, true, "SomeFinalizersRemain", message)
}

/// The status write, if the conditions changed. A namespace that never had to wait needs none.
pub(super) fn write(
    namespace: &Namespace,
    remaining: &[Remaining],
    undiscovered: &[String],
    failure: Option<&str>,
    now: &str,
) -> Option<Write> {
    let old = namespace.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let old: Vec<Value> = old.map(json).collect();
    if remaining.is_empty() && undiscovered.is_empty() && !old.iter().any(|one| one["type"] == CONTENT) {
        return None;
    }
    let mut new = old.clone();
    // This can't fail here. Clients look for it all the same.
    let parsing = (PARSING, false, "ParsedGroupVersions", "All legacy kube types successfully parsed".to_owned());
    let all = [discovery(undiscovered), parsing, deletion(failure), content(remaining), finalizers(remaining)];
    for (ty, holds, reason, message) in all {
        let status = if holds { "True" } else { "False" };
        let same = old.iter().find(|one| one["type"] == ty && one["status"] == status);
        let since = same.and_then(|one| one["lastTransitionTime"].as_str()).unwrap_or(now);
        let told =
            json!({"type": ty, "status": status, "reason": reason, "message": message, "lastTransitionTime": since});
        match new.iter_mut().find(|one| one["type"] == ty) {
            Some(one) => *one = told,
            None => new.push(told),
        }
    }
    (new != old).then(|| {
        let patch = json!({"metadata": {"uid": namespace.metadata.uid}, "status": {"conditions": new}});
        Write::PatchStatus(Target::of::<Namespace>(&namespace.metadata), patch)
    })
}
