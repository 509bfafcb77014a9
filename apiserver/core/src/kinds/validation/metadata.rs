//! What every object has: a name, labels, annotations, owners and finalizers.
//!
//! Source: apimachinery `pkg/api/validation/objectmeta.go`.

use std::collections::HashSet;

use api::names;
use api::resources::Resource;
use serde_json::Value;

use super::causes::{Causes, Place};
use super::{gated, networking, placement};
use crate::meta::{self, at, items, string_map, text};

/// Finalizers whose names need no domain.
pub(super) const FINALIZERS: [&str; 3] = ["kubernetes", "orphan", "foregroundDeletion"];

/// Groups whose objects may have others, as the older kind of events may.
const ANY_FINALIZERS: [&str; 6] = [
    "coordination.k8s.io",
    "node.k8s.io",
    "policy",
    "admissionregistration.k8s.io",
    crate::kinds::DEFINITIONS,
    crate::aggregation::GROUP,
];

/// Largest size of all annotations together.
pub(crate) const ANNOTATION_BYTES_MAX: usize = 256 * 1024;
/// Of a name whose kind sets no bound. A list's continue token takes up to eight times as much, and a query may have 64 KiB.
const NAME_BYTES_MAX: usize = 4096;

fn name_rule(resource: &Resource) -> fn(&str) -> Vec<String> {
    match (resource.group, resource.name) {
        ("", "namespaces" | "services") => names::dns1123_label,
        ("networking.k8s.io", "ipaddresses") => networking::canonical_address,
        ("internal.apiserver.k8s.io", _) => gated::name_of_versions,
        ("coordination.k8s.io", "leasecandidates") => names::config_map_key,
        ("rbac.authorization.k8s.io" | "apiregistration.k8s.io", _)
        | ("certificates.k8s.io", _)
        | ("policy", _)
        | ("", "events") => names::path_segment,
        _ => names::dns1123_subdomain,
    }
}

pub(super) fn check(resource: &Resource, object: &Value, causes: &mut Causes) {
    let (name, place) = (meta::name(object), Place::OBJECT.field("metadata"));
    if name.is_empty() {
        causes.required(place.field("name"), "name or generateName is required");
    } else {
        causes.invalid_text(place.field("name"), name, name_rule(resource)(name));
    }
    let beginning = meta::field(object, "generateName");
    if !beginning.is_empty() {
        causes.invalid_text(place.field("generateName"), beginning, name_rule(resource)(&continued(beginning)));
    }
    beside_names(object, &place, causes);
    if resource.custom.is_none()
        && !ANY_FINALIZERS.contains(&resource.group)
        && (resource.group, resource.name) != ("", "events")
    {
        for (index, finalizer) in meta::finalizers(object).into_iter().enumerate() {
            if !finalizer.contains('/') && !FINALIZERS.contains(&finalizer) {
                let why = "name is neither a standard finalizer name nor is it fully qualified";
                causes.invalid(place.item("finalizers", index), &finalizer.into(), why);
            }
        }
    }
}

/// What holds of any metadata, also of an object within another.
pub(super) fn beside_names(object: &Value, place: &Place<'_>, causes: &mut Causes) {
    causes.not_negative(place.field("generation"), object["metadata"]["generation"].as_i64());
    placement::labels(at(object, "/metadata/labels"), &place.field("labels"), causes);
    annotations(object, &place.field("annotations"), causes);
    owners(items(object, "/metadata/ownerReferences"), &place.field("ownerReferences"), causes);
    for finalizer in meta::finalizers(object) {
        causes.invalid_text(place.field("finalizers"), finalizer, names::qualified_name(finalizer));
    }
    if FINALIZERS[1..].iter().all(|one| meta::finalizers(object).contains(one)) {
        causes.invalid(
            place.field("finalizers"),
            &object["metadata"]["finalizers"],
            "finalizer orphan and foregroundDeletion cannot be both set",
        );
    }
}

/// Only a new name is bounded: an object that has a longer one can still lose its finalizers.
pub(super) fn new_name(name: &str, causes: &mut Causes) {
    if name.len() > NAME_BYTES_MAX {
        causes.too_long("metadata.name", NAME_BYTES_MAX);
    }
}

/// A name that so begins: what comes behind it makes a dash at its end fine. Kubernetes overlooks the letter before that too.
pub(super) fn continued(beginning: &str) -> String {
    let start = beginning.strip_suffix('-').and_then(|start| start.strip_suffix(|last: char| last.is_ascii()));
    start.map_or_else(|| beginning.to_owned(), |start| [start, "a"].concat())
}

/// The group and the version in an `apiVersion`.
pub(super) fn group_version(both: &str) -> Option<(&str, &str)> {
    Some(both.split_once('/').unwrap_or(("", both))).filter(|(_, version)| !version.contains('/'))
}

/// Whether an annotation's JSON is to be judged. One that is too long is refused as such, and its tree could be of any size.
pub(super) fn is_worth_reading(annotation: &str) -> bool {
    (1..=ANNOTATION_BYTES_MAX).contains(&annotation.len())
}

/// The annotations of an object or of a template, blamed as a whole.
pub(super) fn annotations(object: &Value, place: &Place<'_>, causes: &mut Causes) {
    let mut size = 0;
    for (key, value) in string_map(object, "/metadata/annotations") {
        size += key.len() + value.len();
        causes.invalid_text(place, key, names::qualified_name(&key.to_lowercase()));
    }
    if size > ANNOTATION_BYTES_MAX {
        causes.too_long(place, ANNOTATION_BYTES_MAX);
    }
}

pub(super) fn owners(owners: &[Value], place: &Place<'_>, causes: &mut Causes) {
    let mut controller: Option<String> = None;
    for owner in owners {
        let both = text(owner, "/apiVersion");
        let (group, version) = group_version(both).unwrap_or_default();
        if version.is_empty() {
            causes.invalid(place.field("apiVersion"), &both.into(), "version must not be empty");
        }
        for field in ["kind", "name", "uid"].into_iter().filter(|field| owner[field].as_str().is_none_or(str::is_empty))
        {
            causes.invalid(place.field(field), &"".into(), "must not be empty");
        }
        if (group, version, text(owner, "/kind")) == ("", "v1", "Event") {
            causes.invalid(place, owner, "/v1, Kind=Event is disallowed from being an owner");
        }
        if owner["controller"] != true {
            continue;
        }
        let own = format!("{}/{}", text(owner, "/kind"), text(owner, "/name"));
        // Each cause repeats the whole list.
        if let Some(first) = controller.as_ref().filter(|_| !causes.is_full()) {
            let why = format!(
                "Only one reference can have Controller set to true. Found \"true\" in references for {first} and {own}"
            );
            causes.invalid(place, &owners.into(), &why);
        }
        controller.get_or_insert(own);
    }
}

/// Nothing more is to wait for once an object is to go.
pub(super) fn new_finalizers(old: &Value, new: &Value, causes: &mut Causes) {
    if !meta::is_deleting(old) {
        return;
    }
    let known: HashSet<&str> = meta::finalizers(old).into_iter().collect();
    let mut added: Vec<&str> = meta::finalizers(new).into_iter().filter(|one| !known.contains(one)).collect();
    if !added.is_empty() {
        added.sort_unstable();
        let list: Vec<String> = added.iter().map(|one| format!("{one:?}")).collect();
        let why = format!(
            "no new finalizers can be added if the object is being deleted, found new finalizers []string{{{}}}",
            list.join(", ")
        );
        causes.forbidden("metadata.finalizers", &why);
    }
}
