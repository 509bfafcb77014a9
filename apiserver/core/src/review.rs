//! Access reviews: whether the question is one.
//!
//! Source: `pkg/apis/authorization/validation`.

use api::names;
use api::resources::Resource;
use api::status::{Cause, Status};
use serde_json::Value;

use crate::authorization::Attributes;
use crate::meta;

/// What the server doesn't overwrite.
const AUTHORS_METADATA: [&str; 8] =
    ["name", "generateName", "resourceVersion", "generation", "labels", "annotations", "ownerReferences", "finalizers"];
/// Beyond so many no more are told.
const CAUSES_MAX: usize = 1000;

/// What a review asks about.
///
/// # Errors
/// 422 unless it is one thing, of somebody, and in the review's own namespace if it has one.
pub fn asked<'a>(resource: &Resource, review: &'a Value) -> Result<Attributes<'a>, Status> {
    let (spec, mut causes) = (&review["spec"], Vec::new());
    let mut refuse = |field: &str, why: &str| {
        let value = meta::at(review, &format!(".{field}").replace('.', "/")).unwrap_or(&Value::Null);
        causes.push(Cause::worded(field, format!("Invalid value: {value}: {why}")));
    };
    let wanted = Attributes::of_review(spec);
    match &wanted {
        None if spec.get("resourceAttributes").is_some() => {
            refuse("spec.nonResourceAttributes", "cannot be specified in combination with resourceAttributes")
        }
        None => refuse(
            "spec.resourceAttributes",
            "exactly one of nonResourceAttributes or resourceAttributes must be specified",
        ),
        Some(_) if resource.namespaced && spec.get("nonResourceAttributes").is_some() => {
            refuse("spec.nonResourceAttributes", "disallowed on this kind of request")
        }
        Some(wanted) if resource.namespaced && wanted.namespace != meta::namespace(review) => {
            refuse("spec.resourceAttributes.namespace", "must match metadata.namespace")
        }
        Some(_) => {}
    }
    if !resource.name.starts_with("self")
        && meta::text(spec, "/user").is_empty()
        && meta::items(spec, "/groups").is_empty()
    {
        refuse("spec.user", "at least one of user or group must be specified");
    }
    if AUTHORS_METADATA.iter().any(|field| review["metadata"].get(field).is_some()) {
        refuse("metadata", if resource.namespaced { "must be empty except for namespace" } else { "must be empty" });
    }
    for field in ["fieldSelector", "labelSelector"] {
        if let Some(one) = spec["resourceAttributes"].get(field) {
            selector(one, field, &mut causes);
        }
    }
    wanted.filter(|_| causes.is_empty()).ok_or_else(|| Status::invalid(resource.group, "", "", causes))
}

/// A selector is a text or a list.
fn selector(selector: &Value, field: &str, causes: &mut Vec<Cause>) {
    let place = format!("spec.resourceAttributes.{field}");
    let (raw, all) = (meta::text(selector, "/rawSelector"), meta::items(selector, "/requirements"));
    if raw.is_empty() && all.is_empty() {
        let why = format!("Required value: when {place} is specified, requirements or rawSelector is required");
        causes.push(Cause::worded(format!("{place}.requirements"), why));
    } else if !raw.is_empty() && !all.is_empty() {
        let why = format!("Invalid value: {raw:?}: may not specified at the same time as requirements");
        causes.push(Cause::worded(format!("{place}.rawSelector"), why));
    }
    for (index, one) in all.iter().enumerate() {
        requirement(one, field == "labelSelector", |part, why| {
            if causes.len() < CAUSES_MAX {
                causes.push(Cause::worded(format!("{place}.requirements[{index}].{part}"), why));
            }
        });
    }
}

/// An unknown operator is no fault: who asks may be newer than we are.
fn requirement(one: &Value, is_of_labels: bool, mut refuse: impl FnMut(&str, &str)) {
    let (key, values) = (meta::text(one, "/key"), meta::items(one, "/values"));
    match (meta::text(one, "/operator"), values) {
        ("In" | "NotIn", []) => {
            refuse("values", "Required value: must be specified when `operator` is 'In' or 'NotIn'")
        }
        ("Exists" | "DoesNotExist", [_, ..]) => {
            refuse("values", "Forbidden: may not be specified when `operator` is 'Exists' or 'DoesNotExist'")
        }
        _ => {}
    }
    if is_of_labels {
        for why in names::qualified_name(key) {
            refuse("key", &format!("Invalid value: {key:?}: {why}"));
        }
        for (index, value) in values.iter().filter_map(Value::as_str).enumerate() {
            for why in names::label_value(value) {
                refuse(&format!("values[{index}]"), &format!("Invalid value: {value:?}: {why}"));
            }
        }
    } else if key.is_empty() {
        refuse("key", "Required value: must be specified");
    }
}
