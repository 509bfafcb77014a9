//! Putting an applied object into one that is there, and taking out what is no longer wanted.
//!
//! Source: `structured-merge-diff/typed/{merge,remove}.go`.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value};

use super::schema::Schema;
use super::set::Set;

/// Gives `live` every value of `applied`; what that doesn't name stays.
pub(super) fn into(schema: Schema<'_>, live: &mut Value, applied: &Value) {
    match applied {
        Value::Object(changes) if schema.has_members() => {
            if !live.is_object() {
                *live = Value::Object(Map::new());
            }
            let Some(map) = live.as_object_mut() else { return };
            for (name, change) in changes {
                let Some(member) = schema.member(name) else { continue };
                into(member.schema, map.entry(name.clone()).or_insert(Value::Null), change);
            }
        }
        Value::Array(changes) => match (schema.elements(), live.as_array()) {
            (Some((element, keys)), Some(list)) => {
                let step = |value: &Value| keys.step(value);
                let old: Vec<(String, Value)> = list.iter().map(|value| (step(value), value.clone())).collect();
                let new: Vec<(String, &Value)> = changes.iter().map(|value| (step(value), value)).collect();
                *live = lists(element, old, &new).into();
            }
            _ => *live = applied.clone(),
        },
        // What is in it has owners of its own.
        Value::Null if has_parts(schema, live) => {}
        _ => *live = applied.clone(),
    }
}

/// The elements of both: those that were applied in their order, and each of the others as early as it can be: before what is new,
/// and before the next common one, unless it stood behind that.
fn lists(schema: Schema<'_>, old: Vec<(String, Value)>, new: &[(String, &Value)]) -> Vec<Value> {
    let named: BTreeSet<&str> = new.iter().map(|(step, _)| step.as_str()).collect();
    let mut known: BTreeMap<String, Value> = BTreeMap::new();
    let mut order: Vec<(String, Option<Value>)> = Vec::new();
    for (step, value) in old {
        if named.contains(step.as_str()) {
            // Of several with one key nothing stays.
            known.entry(step.clone()).and_modify(|first| *first = Value::Null).or_insert(value);
            order.push((step, None));
        } else {
            order.push((step, Some(value)));
        }
    }
    let common: Vec<&String> = new.iter().map(|(step, _)| step).filter(|step| known.contains_key(*step)).collect();
    let (mut common, mut rest, mut out) = (common.into_iter().peekable(), order.into_iter().peekable(), Vec::new());
    for (step, change) in new {
        while let Some((_, value)) = rest.next_if(|(other, _)| common.peek() != Some(&other)) {
            out.extend(value);
        }
        if common.next_if_eq(&step).is_some() {
            rest.next();
        }
        let mut merged = known.remove(step).unwrap_or(Value::Null);
        into(schema, &mut merged, change);
        out.push(merged);
    }
    out.extend(rest.filter_map(|(_, value)| value));
    out
}

/// Removes the places of `before` that aren't in `owned`, with all that is below them.
pub(super) fn remove(schema: Schema<'_>, value: &mut Value, before: &Set, owned: &Set) {
    let nothing = Set::default();
    // A field that a schema names is wanted by whoever wants something below it.
    let is_wanted = |set: &Set, is_named: bool| set.here || (is_named && !set.below.is_empty());
    // Whether it goes; if not, what is below it is looked at.
    let goes = |schema: Schema<'_>, is_named: bool, step: &str, inner: &mut Value| {
        let Some(before) = before.below.get(step) else { return false };
        let owned = owned.below.get(step).unwrap_or(&nothing);
        if is_wanted(before, is_named) && !is_wanted(owned, is_named) {
            return true;
        }
        let was_empty = is_empty(inner);
        remove(schema, inner, before, owned);
        !owned.here && !was_empty && is_empty(inner)
    };
    match value {
        Value::Object(map) => map.retain(|name, inner| {
            let Some(member) = schema.member(name) else { return true };
            !goes(member.schema, member.is_named, &format!("f:{name}"), inner)
        }),
        Value::Array(list) => {
            let Some((element, keys)) = schema.elements() else { return };
            list.retain_mut(|inner| {
                let step = keys.step(inner);
                !goes(element, false, &step, inner)
            });
        }
        _ => {}
    }
}

fn has_parts(schema: Schema<'_>, value: &Value) -> bool {
    !is_empty(value) && (value.is_object() && schema.has_members() || value.is_array() && schema.elements().is_some())
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Object(map) => map.is_empty(),
        Value::Array(list) => list.is_empty(),
        _ => false,
    }
}
