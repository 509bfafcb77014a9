//! Reading and writing `metadata` of an object tree.

use serde_json::{Map, Value, json};

/// The `metadata` map, if the object has one.
pub fn metadata(object: &Value) -> Option<&Map<String, Value>> {
    object.get("metadata")?.as_object()
}

/// The `metadata` map; made if absent (or not a map).
pub fn metadata_mut(object: &mut Value) -> &mut Map<String, Value> {
    if !object.get("metadata").is_some_and(Value::is_object) {
        if !object.is_object() {
            *object = Value::Object(Map::new());
        }
        object["metadata"] = Value::Object(Map::new());
    }
    match object.get_mut("metadata") {
        Some(Value::Object(map)) => map,
        _ => unreachable!("it was just made a map"),
    }
}

/// A string field of `metadata`; empty if absent.
pub fn field<'a>(object: &'a Value, name: &str) -> &'a str {
    metadata(object).and_then(|m| m.get(name)).and_then(Value::as_str).unwrap_or("")
}

/// `metadata.name`; empty if absent.
pub fn name(object: &Value) -> &str {
    field(object, "name")
}

/// `metadata.namespace`; empty if absent.
pub fn namespace(object: &Value) -> &str {
    field(object, "namespace")
}

/// `metadata.uid`; empty if absent.
pub fn uid(object: &Value) -> &str {
    field(object, "uid")
}

/// `metadata.resourceVersion`; empty if absent.
pub fn resource_version(object: &Value) -> &str {
    field(object, "resourceVersion")
}

/// Whether `metadata.deletionTimestamp` is set.
pub fn is_deleting(object: &Value) -> bool {
    !field(object, "deletionTimestamp").is_empty()
}

/// `metadata.finalizers`.
pub fn finalizers(object: &Value) -> Vec<&str> {
    metadata(object)
        .and_then(|m| m.get("finalizers"))
        .and_then(Value::as_array)
        .map(|list| list.iter().filter_map(Value::as_str).collect())
        .unwrap_or_default()
}

/// `metadata.deletionGracePeriodSeconds`, if set.
pub fn deletion_grace(object: &Value) -> Option<i64> {
    metadata(object)?.get("deletionGracePeriodSeconds")?.as_i64()
}

/// Sets a field of `metadata`.
pub fn set(object: &mut Value, name: &str, value: impl Into<Value>) {
    metadata_mut(object).insert(name.to_owned(), value.into());
}

/// Removes a field of `metadata`; keeps the order of the others.
pub fn unset(object: &mut Value, name: &str) {
    metadata_mut(object).remove(name);
}

/// The value behind fields' names, such as `/spec/containers`. A JSON pointer without escapes and numbers of elements, for
/// which [`Value::pointer`] copies each name twice.
pub fn at<'a>(object: &'a Value, path: &str) -> Option<&'a Value> {
    // Split by a set of one: for a single `char` a search is set up that only pays for long texts.
    path.split(['/']).skip(1).try_fold(object, |value, name| value.as_object()?.get(name))
}

/// A string at a path of [`at`]; empty if absent.
pub fn text<'a>(object: &'a Value, path: &str) -> &'a str {
    at(object, path).and_then(Value::as_str).unwrap_or("")
}

/// The elements of the list at a path of [`at`]; empty if absent.
pub fn items<'a>(object: &'a Value, path: &str) -> &'a [Value] {
    at(object, path).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

/// The keys and string values of the map at a path of [`at`].
pub fn string_map<'a>(object: &'a Value, path: &str) -> impl Iterator<Item = (&'a str, &'a str)> {
    at(object, path)
        .and_then(Value::as_object)
        .into_iter()
        .flatten()
        .filter_map(|(k, v)| Some((k.as_str(), v.as_str()?)))
}

/// Whether a condition of an object's status is true.
pub fn has_condition(object: &Value, ty: &str) -> bool {
    items(object, "/status/conditions").iter().any(|condition| condition["type"] == ty && condition["status"] == "True")
}

/// Says whether a condition holds. Its time is `now` if that is news.
pub fn set_condition(object: &mut Value, (ty, holds): (&str, bool), reason: &str, message: &str, now: &str) {
    let status = if holds { "True" } else { "False" };
    put_condition(object, json!({"type": ty, "status": status, "reason": reason, "message": message}), now);
}

/// The same of a condition with any fields. It takes the place of the one of its type.
pub fn put_condition(object: &mut Value, mut condition: Value, now: &str) {
    let mut all = items(object, "/status/conditions").to_vec();
    let known = all.iter().position(|known| known["type"] == condition["type"]);
    let same = known.map(|at| &all[at]).filter(|known| known["status"] == condition["status"]);
    condition["lastTransitionTime"] = same.and_then(|known| known["lastTransitionTime"].as_str()).unwrap_or(now).into();
    match known {
        Some(at) => all[at] = condition,
        None => all.push(condition),
    }
    object["status"]["conditions"] = all.into();
}

/// Takes out the value at a path of [`at`].
pub fn take(object: &mut Value, path: &str) -> Option<Value> {
    let (parent, name) = path.rsplit_once('/')?;
    parent.split('/').skip(1).try_fold(object, |value, name| value.get_mut(name))?.as_object_mut()?.remove(name)
}

/// Puts a value at a path of [`at`]; what is on the way becomes a map if it is none.
pub fn put(object: &mut Value, path: &str, value: Value) {
    let mut place = object;
    for name in path.split('/').skip(1) {
        if !place.is_object() {
            *place = Value::Null;
        }
        place = &mut place[name];
    }
    *place = value;
}

/// What admission calls an object: before its name is generated, by how that begins.
pub fn called(object: &Value) -> &str {
    match name(object) {
        "" => field(object, "generateName"),
        name => name,
    }
}
