//! Strategic merge patch: RFC 7396 with lists that merge by key.
//!
//! Directives: `$patch: replace|delete|merge`, `$retainKeys`,
//! `$setElementOrder/LIST`, `$deleteFromPrimitiveList/LIST`.
//!
//! Invariants
//!   M1  No directive reaches the result.
//!   M2  Elements that the patch doesn't name stay, in their order.
//! Source: apimachinery `pkg/util/strategicpatch/patch.go`.

use std::collections::{HashMap, HashSet};

use serde_json::{Map, Value};

use super::PatchError;
use crate::schema::{Element, Field, Shape, TypeId};

const PATCH: &str = "$patch";
const RETAIN_KEYS: &str = "$retainKeys";
const SET_ORDER: &str = "$setElementOrder/";
const DELETE_FROM: &str = "$deleteFromPrimitiveList/";
/// How often a list may name again an element with lists or maps in it: each time costs as much as these are long.
const REPEATS_MAX: usize = 16;

/// Merges `patch` into an object of type `ty`.
///
/// # Errors
/// [`PatchError::Apply`] for a directive or an element that can't be understood.
pub fn strategic(ty: TypeId, object: &mut Value, patch: &Value) -> Result<(), PatchError> {
    let Value::Object(changes) = patch else {
        return Err(PatchError::Apply("a strategic merge patch must be an object".to_owned()));
    };
    let Value::Object(map) = object else {
        return Err(PatchError::Apply("only an object can be patched".to_owned()));
    };
    merge_maps(Some(ty), map, changes)
}

fn bad<T>(why: impl Into<String>) -> Result<T, PatchError> {
    Err(PatchError::Apply(why.into()))
}

fn inner_type(shape: Shape) -> Option<TypeId> {
    if let Element::Ref(ty) = shape.element() { Some(ty) } else { None }
}

/// Merges the members of a patch into a map. Without a type (free-form content) lists are replaced.
fn merge_maps(ty: Option<TypeId>, map: &mut Map<String, Value>, patch: &Map<String, Value>) -> Result<(), PatchError> {
    match patch.get(PATCH).map(|d| d.as_str().unwrap_or("")) {
        None | Some("merge") => {}
        Some("replace") => {
            *map = cleaned_map(patch);
            return Ok(());
        }
        Some("delete") => {
            map.clear();
            return Ok(());
        }
        Some(other) => return bad(format!("Unknown patch type found: {other}")),
    }
    retain_keys(map, patch)?;
    for (key, change) in patch {
        if key == PATCH || key == RETAIN_KEYS || key.starts_with(SET_ORDER) {
            continue;
        }
        if let Some(list) = key.strip_prefix(DELETE_FROM) {
            delete_from(map, list, change)?;
            continue;
        }
        merge_member(ty, map, key, change, patch)?;
    }
    // Orders without changes of the list itself still apply.
    for (key, order) in patch {
        if let Some(list) = key.strip_prefix(SET_ORDER).filter(|list| !patch.contains_key(*list)) {
            let field = ty.and_then(|ty| ty.field(list));
            if let (Some(Value::Array(items)), Some(order)) = (map.get_mut(list), order.as_array()) {
                let key = field.and_then(|field| field.patch_merge_key);
                let before = places(key, items);
                reorder(key, items, &before, order);
            }
        }
    }
    Ok(())
}

fn merge_member(
    ty: Option<TypeId>,
    map: &mut Map<String, Value>,
    key: &str,
    change: &Value,
    patch: &Map<String, Value>,
) -> Result<(), PatchError> {
    let field = ty.and_then(|ty| ty.field(key));
    match change {
        Value::Null => {
            map.remove(key);
        }
        Value::Object(changes) => {
            let replaces = field.is_some_and(|f| f.patch_strategy.replace);
            // The values of a map with free keys, such as labels, have no lists that merge.
            let inner = field.and_then(|f| if matches!(f.shape, Shape::One(_)) { inner_type(f.shape) } else { None });
            let slot = map.entry(key).or_insert_with(|| Value::Object(Map::new()));
            if replaces {
                *slot = Value::Object(cleaned_map(changes));
                return Ok(());
            }
            let deletes = changes.get(PATCH).and_then(Value::as_str) == Some("delete");
            if !slot.is_object() {
                *slot = Value::Object(Map::new());
            }
            if let Value::Object(target) = slot {
                merge_maps(inner, target, changes)?;
            }
            if deletes {
                map.remove(key);
            }
        }
        Value::Array(items) => match field.filter(|field| field.patch_strategy.merge) {
            Some(field) => {
                let order = patch.get(&format!("{SET_ORDER}{key}")).and_then(Value::as_array);
                let target =
                    map.remove(key).and_then(|was| if let Value::Array(list) = was { Some(list) } else { None });
                let merged = merge_lists(field, target.unwrap_or_default(), items, order.map(Vec::as_slice))?;
                map.insert(key.to_owned(), merged.into());
            }
            None => {
                map.insert(key.to_owned(), cleaned(change));
            }
        },
        scalar => {
            map.insert(key.to_owned(), scalar.clone());
        }
    }
    Ok(())
}

fn retain_keys(map: &mut Map<String, Value>, patch: &Map<String, Value>) -> Result<(), PatchError> {
    let Some(keys) = patch.get(RETAIN_KEYS) else { return Ok(()) };
    let Some(keys) = keys.as_array() else { return bad("$retainKeys must be a list") };
    let keys: HashSet<&str> = keys.iter().filter_map(Value::as_str).collect();
    for key in patch.keys().filter(|k| !k.starts_with('$')) {
        if !patch[key].is_null() && !keys.contains(key.as_str()) {
            return bad(format!("{key} is not in $retainKeys but in the patch"));
        }
    }
    map.retain(|key, _| keys.contains(key.as_str()));
    Ok(())
}

fn delete_from(map: &mut Map<String, Value>, list: &str, values: &Value) -> Result<(), PatchError> {
    let Some(values) = values.as_array() else { return bad(format!("{DELETE_FROM}{list} must be a list")) };
    if let Some(Value::Array(items)) = map.get_mut(list) {
        let values: HashSet<&Value> = values.iter().collect();
        items.retain(|item| !values.contains(item));
    }
    Ok(())
}

/// `order` is what `$setElementOrder` says; without it the patch's own elements say it.
fn merge_lists(
    field: &Field,
    mut target: Vec<Value>,
    items: &[Value],
    order: Option<&[Value]>,
) -> Result<Vec<Value>, PatchError> {
    let key = field.patch_merge_key;
    order.iter().try_for_each(|order| check_order(field, items, order))?;
    // With nothing to merge it into a list is taken as it is, though two of its elements have one key: ports of two protocols.
    if target.is_empty() || items.iter().any(|item| item[PATCH] == "replace") {
        let mut taken = cleaned_list(items);
        reorder(key, &mut taken, &HashMap::new(), order.unwrap_or_default());
        return Ok(taken);
    }
    let length = target.len();
    // Deletions come first, wherever they stand. Source: `mergeSliceWithSpecialElements`.
    let deletions = items.iter().filter(|item| item[PATCH] == "delete");
    let deleted: HashSet<&Value> = deletions.map(|item| identity(key, item)).filter(|id| !id.is_null()).collect();
    target.retain(|item| !deleted.contains(identity(key, item)));
    let kept = target.len();
    match key {
        Some(key) => merge_by_key(field, key, &mut target, items)?,
        None => {
            // Scalars: a set that grows.
            let mut known: HashSet<&Value> = target.iter().collect();
            let new = Vec::from_iter(items.iter().filter(|item| !item.is_object() && known.insert(item)).cloned());
            target.extend(new);
        }
    }
    // Under an order, one new element for each that was deleted counts as having stood at the end: Go has merged into the very array
    // that it then takes for the original. So what `kubectl apply` renames stays behind what others have added.
    let stood = if order.is_some() { length.min(target.len()) } else { kept };
    let before = places(key, &target[..stood]);
    reorder(key, &mut target, &before, order.unwrap_or(items));
    Ok(target)
}

/// An order has the patch's elements as they stand in it. That of `kubectl apply` may not if two have one key, and one would be lost.
/// Source: `validatePatchWithSetOrderList`.
fn check_order(field: &Field, items: &[Value], order: &[Value]) -> Result<(), PatchError> {
    let key = field.patch_merge_key;
    let (mut named, mut rest) = (items.iter().filter(|item| item.get(PATCH).is_none()), order.iter());
    if order.is_empty() || named.all(|item| rest.any(|other| identity(key, other) == identity(key, item))) {
        return Ok(());
    }
    bad(format!("the order in patch list {0} doesn't match {SET_ORDER}{0}: do two elements have one key?", field.name))
}

fn merge_by_key(field: &Field, key: &str, target: &mut Vec<Value>, items: &[Value]) -> Result<(), PatchError> {
    let (mut places, mut named, mut repeats) = (places(Some(key), target), HashSet::new(), 0);
    for item in items {
        let Value::Object(changes) = item else { return bad(format!("an element of {} is not an object", field.name)) };
        let directive = changes.get(PATCH).and_then(Value::as_str).unwrap_or("merge");
        let Some(id) = changes.get(key) else {
            return bad(format!("map: {item} does not contain declared merge key: {key}"));
        };
        repeats += usize::from(changes.values().any(|part| part.is_array() || part.is_object()) && !named.insert(id));
        if repeats > REPEATS_MAX {
            return bad(format!("{} names its elements again more than {REPEATS_MAX} times", field.name));
        }
        // Null is the key of none.
        match (directive, places.get(id).copied().filter(|_| !id.is_null())) {
            ("delete", _) => {}
            ("merge", Some(at)) => {
                if let Value::Object(existing) = &mut target[at] {
                    merge_maps(inner_type(field.shape), existing, changes)?;
                }
            }
            ("merge", None) => {
                places.insert(id.clone(), target.len());
                target.push(cleaned(item));
            }
            (other, _) => return bad(format!("Unknown patch type found: {other}")),
        }
    }
    Ok(())
}

/// What tells an element from the others of its list.
fn identity<'a>(key: Option<&str>, item: &'a Value) -> &'a Value {
    key.map_or(item, |key| &item[key])
}

/// Where each element first stands.
fn places(key: Option<&str>, items: &[Value]) -> HashMap<Value, usize> {
    items.iter().enumerate().rev().map(|(at, item)| (identity(key, item).clone(), at)).collect()
}

/// Puts elements into the order that a patch gives. One that it doesn't name goes before the next named one that it stood
/// `before` (M2); so what is new comes first. Source: `mergeSortedSlice`.
fn reorder(key: Option<&str>, items: &mut Vec<Value>, before: &HashMap<Value, usize>, order: &[Value]) {
    let wanted = places(key, order);
    let (mut named, others): (Vec<_>, Vec<_>) =
        items.drain(..).partition(|item| wanted.contains_key(identity(key, item)));
    named.sort_by_cached_key(|item| wanted.get(identity(key, item)).copied());
    // Once for each: a key may have a megabyte.
    let with_place = |item: Value| (before.get(identity(key, &item)).copied(), item);
    let mut others = others.into_iter().map(with_place).peekable();
    for (stood, item) in named.into_iter().map(with_place) {
        while let Some((_, other)) = others.next_if(|(place, _)| *place < stood) {
            items.push(other);
        }
        items.push(item);
    }
    items.extend(others.map(|(_, other)| other));
}

/// A new value without directives and nulls (M1).
fn cleaned(value: &Value) -> Value {
    match value {
        Value::Object(map) => Value::Object(cleaned_map(map)),
        Value::Array(list) => Value::Array(cleaned_list(list)),
        scalar => scalar.clone(),
    }
}

fn cleaned_list(list: &[Value]) -> Vec<Value> {
    list.iter().filter(|item| item.get(PATCH).is_none()).map(cleaned).collect()
}

fn cleaned_map(map: &Map<String, Value>) -> Map<String, Value> {
    let kept = |(key, value): &(&String, &Value)| !value.is_null() && !is_directive(key);
    map.iter().filter(kept).map(|(key, value)| (key.clone(), cleaned(value))).collect()
}

fn is_directive(key: &str) -> bool {
    key == PATCH || key == RETAIN_KEYS || key.starts_with(SET_ORDER) || key.starts_with(DELETE_FROM)
}
