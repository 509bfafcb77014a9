//! An object's life as the API sees it: created, changed, deleted.
//!
//! Pure: the clock, the uid and the random suffix come from the caller. What is
//! special about a kind is in [`crate::kinds`].
//!
//! Invariants
//!   L1  uid, creationTimestamp and name never change after creation.
//!   L2  deletionTimestamp, once set, is never unset, nor moved later but by a pod's [`last_mark`].
//!   L3  `generation` grows exactly when the desired state changes.
//!   L4  An object with finalizers is not removed.
//! Source: apiserver `registry/rest` BeforeCreate, BeforeUpdate, BeforeDelete.

mod deletion;

use std::collections::HashSet;

use api::equality;
use api::resources::Resource;
use api::status::{Cause, Status};
use serde_json::{Map, Value};

use crate::{kinds, meta, storage_form};
pub use deletion::{Deletion, check_preconditions, decide_delete, first_grace, is_finished, last_mark};

/// What the world outside adds to a request.
#[derive(Debug, Clone)]
pub struct Moment {
    /// Now, RFC 3339 in whole seconds, UTC.
    pub now: String,
    /// Now, in seconds since the epoch.
    pub unix: i64,
    /// A fresh uid.
    pub uid: String,
    /// Random bytes for a generated name.
    pub random: [u8; 5],
}

/// Which part of an object a write may change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    /// Everything but status.
    Main,
    /// Status alone.
    Status,
    /// Whether a certificate's request is approved.
    Approval,
    /// The containers that a pod was given for debugging.
    EphemeralContainers,
    /// What a pod's containers may use.
    Resize,
    /// What keeps a namespace.
    Finalize,
}

impl Part {
    /// Whether it is something that is asked for, so that `generation` counts its changes.
    fn is_desired(self) -> bool {
        matches!(self, Self::Main | Self::EphemeralContainers | Self::Resize)
    }
}

/// Gives an object its defaults, and the fields that only repeat others. So its author is taken to have written it, and so
/// admission sees it.
pub fn default(resource: &Resource, object: &mut Value) {
    kinds::normalize(resource, object);
    if let Some(stored) = storage_form::judged_as(resource) {
        storage_form::convert(resource, stored, object);
        storage_form::convert(stored, resource, object);
    } else if let Some(ty) = resource.ty {
        api::defaults::apply(ty, object);
    }
}

/// Leaves one of the owners that an object names twice; returns what its author is warned of, which says whether admission
/// `may_have_added` them.
pub fn drop_repeated_owners(object: &mut Value, may_have_added: bool) -> Option<String> {
    let owners =
        object.get_mut("metadata")?.get_mut("ownerReferences")?.as_array_mut().filter(|owners| owners.len() > 1)?;
    let (mut seen, mut repeated) = (HashSet::new(), Vec::new());
    owners.retain(|owner| {
        let is_new = seen.insert(owner.clone());
        repeated.extend((!is_new).then(|| meta::text(owner, "/uid").to_owned()));
        is_new
    });
    const ADVICE: &str = "API server dedups owner references in 1.20+, and may reject such requests as early as 1.24; \
        please fix your requests; duplicate UID(s) observed";
    let when = if may_have_added { " after mutating admission happens" } else { "" };
    (!repeated.is_empty()).then(|| {
        format!(".metadata.ownerReferences contains duplicate entries{when}; {ADVICE}: {}", repeated.join(", "))
    })
}

/// Makes a received object ready to be stored for the first time.
///
/// `namespace` is the request's, empty for cluster-scoped resources. The object
/// was decoded and pruned by its schema.
///
/// # Errors
/// 400 for a namespace that contradicts the path, 422 for invalid content.
pub fn prepare_create(resource: &Resource, namespace: &str, moment: &Moment, object: &mut Value) -> Result<(), Status> {
    set_namespace(resource, namespace, object)?;
    if meta::resource_version(object).parse::<u64>().is_ok_and(|version| version != 0) {
        return Err(Status::untyped("resourceVersion should not be set on objects to be created"));
    }
    generate_name(object, &moment.random);
    for field in ["deletionTimestamp", "deletionGracePeriodSeconds", "selfLink", "managedFields", "resourceVersion"] {
        meta::unset(object, field);
    }
    meta::set(object, "uid", moment.uid.as_str());
    meta::set(object, "creationTimestamp", moment.now.as_str());
    drop_empty_lists(object);
    kinds::on_create(resource, object);
    default(resource, object);
    if kinds::has_generation(resource) {
        meta::set(object, "generation", 1);
    }
    kinds::finish(resource, object);
    kinds::count(resource, None, object);
    kinds::stamp(resource, &Value::Null, object, &moment.now);
    kinds::created(resource, object)
}

/// Puts an object into the namespace of its request.
///
/// # Errors
/// 400 if it names another.
pub fn set_namespace(resource: &Resource, namespace: &str, object: &mut Value) -> Result<(), Status> {
    if !resource.namespaced {
        meta::unset(object, "namespace");
        return Ok(());
    }
    let own = meta::namespace(object);
    if !own.is_empty() && own != namespace {
        return Err(Status::bad_request(
            "the namespace of the provided object does not match the namespace sent on the request",
        ));
    }
    meta::set(object, "namespace", namespace);
    Ok(())
}

/// Fills `metadata.name` from `generateName`. Source: `names.SimpleNameGenerator`.
fn generate_name(object: &mut Value, random: &[u8; 5]) {
    let base = meta::field(object, "generateName");
    if base.is_empty() || !meta::name(object).is_empty() {
        return;
    }
    let name = api::names::generate(base, *random);
    meta::set(object, "name", name);
}

/// Empty lists and maps in metadata are absent ones.
fn drop_empty_lists(object: &mut Value) {
    for field in ["finalizers", "ownerReferences", "labels", "annotations"] {
        let empty = match meta::metadata(object).and_then(|m| m.get(field)) {
            Some(Value::Array(list)) => list.is_empty(),
            Some(Value::Object(map)) => map.is_empty(),
            Some(Value::Null) => true,
            _ => false,
        };
        if empty {
            meta::unset(object, field);
        }
    }
}

/// Makes a new version of a stored object ready to be stored.
///
/// `old` carries its resourceVersion. `new` was decoded and pruned; on return it
/// holds what is to be stored.
///
/// # Errors
/// 409 if the writer saw another version, 422 for invalid content or a change of
/// what can't change.
pub fn prepare_update(resource: &Resource, part: Part, old: &Value, new: &mut Value) -> Result<(), Status> {
    let (group, plural) = (resource.group, resource.name);
    if is_outdated(old, new) {
        return Err(Status::conflict(group, plural, meta::name(old), OUTDATED));
    }
    check_uid(resource, old, new)?;
    if part == Part::Main {
        // Another time for a deletion that has begun is overlooked; another grace is not.
        let kept = ["deletionTimestamp", "deletionGracePeriodSeconds"];
        check_kept(resource, &kept[usize::from(meta::is_deleting(old))..], old, new)?;
    }
    keep_other_parts(resource, part, old, new);
    kinds::on_update(resource, part, old, new);
    default(resource, new);
    kinds::finish(resource, new);
    kinds::count(resource, Some(old), new);
    if part.is_desired() && kinds::counts_updates(resource) {
        bump_generation(resource, old, new);
    }
    kinds::changed(resource, part, old, new)
}

/// Refuses a new version of an earlier object of the name, in the words that programs look for.
///
/// # Errors
/// 409.
pub fn check_uid(resource: &Resource, old: &Value, new: &Value) -> Result<(), Status> {
    let (meant, own, name) = (meta::uid(new), meta::uid(old), meta::name(old));
    if meant.is_empty() || meant == own {
        return Ok(());
    }
    let key = ["/registry", resource.name, meta::namespace(old), name].join("/").replace("//", "/");
    let why = format!(
        "StorageError: invalid object, Code: 4, Key: {key}, ResourceVersion: 0, \
         AdditionalErrorMsg: Precondition failed: UID in precondition: {meant}, UID in object meta: {own}"
    );
    Err(Status::conflict(resource.group, resource.name, name, &why))
}

fn is_outdated(old: &Value, new: &Value) -> bool {
    !["", "0", meta::resource_version(old)].contains(&meta::resource_version(new))
}

/// Refuses a patch that changes the uid. One that is of another version too, or of a Scale, is left to [`prepare_update`]: its writer
/// knew an earlier object of the name, and is to try again.
///
/// # Errors
/// 422.
pub fn check_patched_uid(resource: &Resource, old: &Value, new: &Value) -> Result<(), Status> {
    if resource.subresource == Some("scale") || is_outdated(old, new) {
        return Ok(());
    }
    check_kept(resource, &["uid"], old, new)
}

/// Refuses other values for fields of the metadata that only the server sets.
fn check_kept(resource: &Resource, fields: &[&str], old: &Value, new: &Value) -> Result<(), Status> {
    let fault = |field: &&str| {
        let other = new["metadata"]
            .get(field)
            .filter(|value| !value.is_null() && *value != "" && **value != old["metadata"][field])?;
        Some(Cause::worded(format!("metadata.{field}"), format!("Invalid value: {other}: field is immutable")))
    };
    let causes: Vec<Cause> = fields.iter().filter_map(fault).collect();
    if causes.is_empty() {
        Ok(())
    } else {
        Err(Status::invalid(resource.group, resource.kind, meta::name(old), causes))
    }
}

/// Takes from the stored object all that a write to this part can't change.
pub fn keep_other_parts(resource: &Resource, part: Part, old: &Value, new: &mut Value) {
    keep_identity(old, new);
    drop_empty_lists(new);
    match part {
        Part::Status | Part::Approval => take_only_status(resource, old, new),
        Part::EphemeralContainers | Part::Resize => kinds::take_part(part, old, new),
        Part::Main | Part::Finalize if kinds::has_status(resource) => keep_field(old, new, "status"),
        Part::Main | Part::Finalize => {}
    }
}

/// Takes from a new object what only the cluster may say of it, before anybody goes by that: a webhook may pass over what is being
/// deleted. Source: apiserver `rest.WipeObjectMetaSystemFields`.
pub fn wipe_system_fields(object: &mut Value) {
    for field in ["uid", "creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds", "selfLink"] {
        meta::unset(object, field);
    }
}

const OUTDATED: &str = "the object has been modified; please apply your changes to the latest version and try again";

/// L1, L2: what a writer can't change is taken from the stored object.
fn keep_identity(old: &Value, new: &mut Value) {
    const KEPT: [&str; 7] = [
        "name",
        "namespace",
        "uid",
        "creationTimestamp",
        "deletionTimestamp",
        "deletionGracePeriodSeconds",
        "generation",
    ];
    for field in KEPT {
        match meta::metadata(old).and_then(|m| m.get(field)) {
            Some(value) => meta::set(new, field, value.clone()),
            None => meta::unset(new, field),
        }
    }
    for field in ["selfLink", "resourceVersion", "managedFields"] {
        meta::unset(new, field);
    }
}

fn keep_field(old: &Value, new: &mut Value, field: &str) {
    let Some(map) = new.as_object_mut() else { return };
    match old.get(field) {
        Some(value) => {
            map.insert(field.to_owned(), value.clone());
        }
        None => {
            map.remove(field);
        }
    }
}

/// A status write changes status, and of the metadata what [`kinds::written_with_status`] says.
fn take_only_status(resource: &Resource, old: &Value, new: &mut Value) {
    let written = kinds::written_with_status(resource);
    if let Some(before) = meta::metadata(old) {
        reset(before, meta::metadata_mut(new), |field| field != "resourceVersion" && !written.contains(&field));
    }
    if let (Some(before), Some(after)) = (old.as_object(), new.as_object_mut()) {
        reset(before, after, |field| !matches!(field, "metadata" | "status"));
    }
}

/// Makes some fields what they were. Usually they are, and nothing is copied.
fn reset(old: &Map<String, Value>, new: &mut Map<String, Value>, is_reset: impl Fn(&str) -> bool) {
    new.retain(|field, _| !is_reset(field) || old.contains_key(field));
    for (field, value) in old {
        if is_reset(field) && new.get(field) != Some(value) {
            new.insert(field.clone(), value.clone());
        }
    }
}

/// L3: everything but metadata, and status if that is written apart, is desired state.
fn bump_generation(resource: &Resource, old: &Value, new: &mut Value) {
    let has_status = kinds::has_status(resource);
    let is_apart = |name: &str| matches!(name, "metadata" | "kind" | "apiVersion") || (has_status && name == "status");
    // Of a built-in kind, an amount may be written otherwise, and a list be empty or absent.
    let means_the_same = |name: &str| {
        let (was, is) = (&old[name], &new[name]);
        let is_none = |list: &Value| list.as_array().map_or(list.is_null(), Vec::is_empty);
        let field = resource.ty.and_then(|ty| ty.field(name));
        field.is_some_and(|field| is_none(was) && is_none(is) || equality::alike_as(field.shape, was, is))
    };
    let changed = {
        let mut names = [old, &*new].into_iter().filter_map(Value::as_object).flat_map(Map::keys);
        names.any(|name| !is_apart(name) && old.get(name) != new.get(name) && !means_the_same(name))
    };
    if changed || kinds::desired_metadata(resource).is_some_and(|path| meta::at(old, path) != meta::at(new, path)) {
        meta::set(new, "generation", old["metadata"]["generation"].as_i64().unwrap_or(0).saturating_add(1));
    }
}

/// Whether two versions differ in more than their resourceVersion: a write that changes nothing isn't made.
pub fn differs(old: &Value, new: &Value) -> bool {
    let without = |map: Option<&Map<String, Value>>, field: &str| {
        map.map_or(0, |map| map.len() - usize::from(map.contains_key(field)))
    };
    let same = |old: Option<&Map<String, Value>>, new: Option<&Map<String, Value>>, field: &str| {
        without(old, field) == without(new, field)
            && old
                .into_iter()
                .flatten()
                .all(|(key, value)| key == field || new.and_then(|new| new.get(key)) == Some(value))
    };
    !same(old.as_object(), new.as_object(), "metadata")
        || !same(meta::metadata(old), meta::metadata(new), "resourceVersion")
}
