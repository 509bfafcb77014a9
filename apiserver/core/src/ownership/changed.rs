//! Who has what an update changed, noted where it stands: in `managedFields` as it is stored.
//!
//! An update usually changes a field or two of many, and most objects have several managers. Reading all their sets and writing
//! them again costs more than the rest of the update; this looks only at what changed.

use std::cmp::Ordering;

use serde_json::{Map, Value, json};

use super::compare::Difference;
use super::managers::{Manager, Operation};
use super::set::Set;
use super::{UPDATERS_MAX, Writer};

const SELF: &str = ".";

/// Takes what changed from everybody, and gives what it changed to the writer: as [`super::update`] does.
///
/// Returns whether that is all: there may be more managers now than are kept apart.
pub fn note(list: &mut Vec<Value>, difference: &Difference, writer: Writer<'_>) -> bool {
    let taken = difference.modified.union(&difference.added);
    for entry in list.iter_mut() {
        if let Some(fields) = entry.get_mut("fieldsV1").and_then(Value::as_object_mut) {
            take_below(fields, &taken);
            take_below(fields, &difference.removed);
        }
    }
    let taken = taken.without_identity();
    if !taken.is_empty() {
        match list.iter_mut().find(|entry| is_of(entry, writer.manager)) {
            Some(entry) => {
                entry["time"] = writer.now.into();
                if let Some(fields) = entry.get_mut("fieldsV1").and_then(Value::as_object_mut) {
                    give_below(fields, &taken);
                }
            }
            None => list.push(entry(writer, &taken)),
        }
    }
    list.retain(|entry| entry["fieldsV1"].as_object().is_some_and(|fields| !fields.is_empty()));
    list.sort_by(in_order);
    list.iter().filter(|entry| entry["operation"] == "Update").count() <= UPDATERS_MAX
}

fn operation(manager: &Manager) -> &'static str {
    if manager.operation == Operation::Apply { "Apply" } else { "Update" }
}

fn is_of(entry: &Value, manager: &Manager) -> bool {
    let text = |field: &str| entry.get(field).and_then(Value::as_str).unwrap_or("");
    text("manager") == manager.name
        && text("operation") == operation(manager)
        && text("apiVersion") == manager.api_version
        && text("subresource") == manager.subresource
}

fn entry(writer: Writer<'_>, fields: &Set) -> Value {
    let Writer { manager, now } = writer;
    let mut entry = json!({"manager": manager.name, "operation": operation(manager), "apiVersion": manager.api_version,
        "time": now, "fieldsType": "FieldsV1"});
    entry["fieldsV1"] = fields.to_json();
    if !manager.subresource.is_empty() {
        entry["subresource"] = manager.subresource.as_str().into();
    }
    entry
}

/// As [`super::managers::write`] has them.
fn in_order(one: &Value, other: &Value) -> Ordering {
    fn key(entry: &Value) -> [&str; 5] {
        ["operation", "time", "manager", "apiVersion", "subresource"]
            .map(|field| entry.get(field).and_then(Value::as_str).unwrap_or(""))
    }
    key(one).cmp(&key(other))
}

fn take_below(fields: &mut Map<String, Value>, taken: &Set) {
    // Along the smaller: there may be thousands of managers, and a hundred thousand keys that change.
    if fields.len() < taken.below.len() {
        return fields.retain(|step, inner| {
            taken.below.get(step).zip(inner.as_object_mut()).is_none_or(|(below, inner)| take(inner, below))
        });
    }
    for (step, below) in &taken.below {
        let is_gone = fields.get_mut(step).and_then(Value::as_object_mut).is_some_and(|fields| !take(fields, below));
        if is_gone {
            fields.remove(step);
        }
    }
}

/// Takes a set from what is owned at a place; whether anything is left. An empty map is the place itself.
fn take(fields: &mut Map<String, Value>, taken: &Set) -> bool {
    let is_here = (fields.is_empty() || fields.contains_key(SELF)) && !taken.here;
    take_below(fields, taken);
    let has_below = fields.keys().any(|step| step != SELF);
    if !is_here || !has_below {
        fields.remove(SELF);
    }
    is_here || has_below
}

fn give_below(fields: &mut Map<String, Value>, given: &Set) {
    for (step, below) in &given.below {
        match fields.get_mut(step).and_then(Value::as_object_mut) {
            Some(fields) => give(fields, below),
            None => {
                fields.insert(step.clone(), below.to_json());
            }
        }
    }
}

fn give(fields: &mut Map<String, Value>, given: &Set) {
    let is_here = fields.is_empty() || fields.contains_key(SELF) || given.here;
    give_below(fields, given);
    if is_here && !fields.is_empty() {
        fields.entry(SELF).or_insert_with(|| json!({}));
    }
}
