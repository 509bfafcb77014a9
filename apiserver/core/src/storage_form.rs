//! Where and in which version a resource's objects are stored.
//!
//! A resource served in several versions is stored in one, the preferred. Core
//! events and `events.k8s.io` events are the same objects, stored as core events.

mod autoscaler;

pub(crate) use autoscaler::{forget_carried, keep_carried};

use api::resources::{self, Resource};
use serde_json::{Map, Value};

use crate::kinds;

/// The resource in the version it is stored in.
pub fn storage_resource(resource: &'static Resource) -> &'static Resource {
    if let Some(custom) = &resource.custom {
        return custom.storage.unwrap_or(resource);
    }
    let group = if kinds::is_event(resource) { "" } else { resource.group };
    resources::group_versions()
        .iter()
        .filter(|gv| gv.group == group)
        .find_map(|gv| resources::find(gv.group, gv.version, resource.name))
        .unwrap_or(resource)
}

/// The prefix of a resource's keys; ends in a slash.
pub fn prefix(resource: &'static Resource) -> String {
    let stored = storage_resource(resource);
    prefix_of(if stored.group.is_empty() { "core" } else { stored.group }, stored.name)
}

/// The same by a group that has a name, and a plural.
pub fn prefix_of(group: &str, plural: &str) -> String {
    format!("/registry/{group}/{plural}/")
}

/// The key of an object. `namespace` is empty for cluster-scoped resources.
pub fn key(resource: &'static Resource, namespace: &str, name: &str) -> String {
    if resource.namespaced {
        format!("{}{namespace}/{name}", prefix(resource))
    } else {
        format!("{}{name}", prefix(resource))
    }
}

/// Fields that events call otherwise in `events.k8s.io`: (core, events.k8s.io).
const EVENT_FIELDS: [(&str, &str); 7] = [
    ("involvedObject", "regarding"),
    ("message", "note"),
    ("source", "deprecatedSource"),
    ("firstTimestamp", "deprecatedFirstTimestamp"),
    ("lastTimestamp", "deprecatedLastTimestamp"),
    ("count", "deprecatedCount"),
    ("reportingComponent", "reportingController"),
];

/// Turns an object of one version of a resource into another version of it.
///
/// Versions of a built-in kind share their fields but for what is named here; a field
/// that the target doesn't know is left out by its schema.
pub fn convert(from: &Resource, to: &Resource, object: &mut Value) {
    // Objects of a custom resource may be stored in any version that it ever had.
    if (from.group, from.version) == (to.group, to.version) && to.custom.is_none() {
        return;
    }
    if let Some(map) = object.as_object_mut() {
        map.insert("apiVersion".to_owned(), to.api_version().into());
    }
    let Some(ty) = to.ty else { return };
    match (from.name, from.group, from.version, to.version) {
        ("events", "", _, _) => rename(object, EVENT_FIELDS.iter().copied()),
        ("events", _, _, _) => {
            rename(object, EVENT_FIELDS.iter().map(|(core, new)| (*new, *core)));
        }
        ("horizontalpodautoscalers", _, "v1", "v2") => autoscaler::to_v2(object),
        ("horizontalpodautoscalers", _, "v2", "v1") => autoscaler::to_v1(object),
        (_, "resource.k8s.io", "v1beta1", _) => devices(object, true),
        (_, "resource.k8s.io", _, "v1beta1") => devices(object, false),
        _ => {}
    }
    // Ignore mode prunes unknown fields and refuses nothing but wrong types, which were checked before.
    let _ = api::decode::check(ty, object, api::decode::Validation::Ignore);
    api::defaults::apply(ty, object);
    if kinds::is_event(to) {
        kinds::show_unset_times(to, object);
    }
}

fn rename<'a>(object: &mut Value, pairs: impl Iterator<Item = (&'a str, &'a str)>) {
    let Some(map) = object.as_object_mut() else { return };
    for (from, to) in pairs {
        if let Some(value) = map.remove(from) {
            map.insert(to.to_owned(), value);
        }
    }
}

/// After `v1beta1`, what a request says moved into `exactly`, and what a device says out of `basic`.
fn devices(object: &mut Value, is_to_newer: bool) {
    for (list, part, is_nested) in [
        ("/spec/devices/requests", "exactly", is_to_newer),
        ("/spec/spec/devices/requests", "exactly", is_to_newer),
        ("/spec/devices", "basic", !is_to_newer),
    ] {
        for element in object
            .pointer_mut(list)
            .and_then(Value::as_array_mut)
            .into_iter()
            .flatten()
            .filter_map(Value::as_object_mut)
        {
            if is_nested {
                let inner: Map<_, _>;
                (*element, inner) = std::mem::take(element)
                    .into_iter()
                    .partition(|(field, _)| field == "name" || field == "firstAvailable");
                if part == "basic" || !inner.values().all(api::schema::is_zero) {
                    element.insert(part.to_owned(), inner.into());
                }
            } else if let Some(Value::Object(inner)) = element.remove(part) {
                element.extend(inner);
            }
        }
    }
}

/// The version that an object is defaulted and checked in, if that is another: the stored one. The two APIs of events each
/// have rules of their own.
pub(crate) fn judged_as(resource: &Resource) -> Option<&'static Resource> {
    if resource.version == "v1" && resource.group != "autoscaling" {
        return None;
    }
    Some(storage_resource(resources::find(resource.group, resource.version, resource.name)?))
        .filter(|stored| stored.version != resource.version)
}

/// All versions of a built-in resource, whatever their group.
pub fn versions(resource: &'static Resource) -> Vec<&'static Resource> {
    let named = resources::all().iter().filter(|other| other.name == resource.name && other.subresource.is_none());
    named.filter(|other| std::ptr::eq(storage_resource(other), storage_resource(resource))).collect()
}
