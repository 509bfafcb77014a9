//! Structural schemas: what of an object they know, and what they fill in.
//!
//! Source: `apiextensions-apiserver/pkg/apiserver/schema/{pruning,defaulting}`.

use std::collections::HashMap;

use api::decode::{self, DecodeError, Validation};
use serde_json::Value;

/// What every object has, whatever its schema says.
const OF_OBJECTS: [&str; 3] = ["apiVersion", "kind", "metadata"];

pub(super) fn is(schema: &Value, extension: &str) -> bool {
    schema.get(extension) == Some(&Value::Bool(true))
}

/// The schema of a member of an object: its own, or that of all others.
pub(crate) fn member<'a>(schema: &'a Value, name: &str) -> Option<&'a Value> {
    let own = schema.get("properties").and_then(|properties| properties.get(name));
    own.or_else(|| schema.get("additionalProperties").filter(|others| others.is_object()))
}

/// The schemas right below one, with their places in a definition.
pub(super) fn parts<'a>(schema: &'a Value, place: &str) -> impl Iterator<Item = (&'a Value, String)> {
    let named = schema["properties"]
        .as_object()
        .into_iter()
        .flatten()
        .map(move |(name, inner)| (inner, format!("{place}.properties[{name}]")));
    let others = ["additionalProperties", "items"].into_iter().filter(|part| schema[part].is_object());
    named.chain(others.map(move |part| (&schema[part], format!("{place}.{part}"))))
}

pub(super) fn below(path: &str, name: &str) -> String {
    if path.is_empty() { name.to_owned() } else { format!("{path}.{name}") }
}

/// Each element of a list with what it was, if the list is a map and so can tell.
pub(super) fn with_past<'a>(
    schema: &Value,
    list: &'a [Value],
    old: Option<&'a Value>,
) -> impl Iterator<Item = (&'a Value, Option<&'a Value>)> {
    let keys = crate::meta::items(schema, "/x-kubernetes-list-map-keys");
    let identity = move |element: &'a Value| keys.iter().map(|key| element.get(key.as_str()?)).collect::<Vec<_>>();
    let old = old.and_then(Value::as_array).filter(|_| !keys.is_empty());
    let past: HashMap<_, _> = old.into_iter().flatten().map(|element| (identity(element), element)).collect();
    list.iter().map(move |element| (element, past.get(&identity(element)).copied()))
}

/// Removes what the schema doesn't know, and notes in `gone` what is to be told of that. The metadata of a resource is
/// what it is of every kind.
pub(super) fn prune(schema: &Value, value: &mut Value, path: &str, gone: &mut Vec<String>) -> Result<(), DecodeError> {
    if let (Value::Array(list), Some(items)) = (&mut *value, schema.get("items")) {
        return list
            .iter_mut()
            .enumerate()
            .try_for_each(|(index, inner)| prune(items, inner, &format!("{path}[{index}]"), gone));
    }
    let Value::Object(map) = value else { return Ok(()) };
    let is_resource = path.is_empty() || is(schema, "x-kubernetes-embedded-resource");
    let is_common = |name: &str| is_resource && OF_OBJECTS.contains(&name);
    if is_resource
        && let Some(metadata) = map.get_mut("metadata").filter(|metadata| !metadata.is_null())
        && let Some(ty) = api::schema::type_named("io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta")
    {
        let unknown = decode::check(ty, metadata, Validation::Warn)?;
        gone.extend(unknown.iter().map(|told| told.replacen('"', &format!("\"{}.", below(path, "metadata")), 1)));
    }
    let keeps = is(schema, "x-kubernetes-preserve-unknown-fields") || schema["additionalProperties"] == true;
    map.retain(|name, _| {
        let stays = keeps || is_common(name) || member(schema, name).is_some();
        gone.extend((!stays).then(|| format!("unknown field {:?}", below(path, name))));
        stays
    });
    for (name, inner) in
        map.iter_mut().filter(|(name, inner)| !is_common(name) && (inner.is_object() || inner.is_array()))
    {
        if let Some(known) = member(schema, name) {
            prune(known, inner, &below(path, name), gone)?;
        }
    }
    Ok(())
}

/// Gives what is missing its default, and so within defaults. A null counts as missing where it isn't allowed.
pub(super) fn fill(schema: &Value, value: &mut Value) {
    if value.is_null() && !is(schema, "nullable") {
        *value = schema["default"].clone();
    }
    match value {
        Value::Object(map) => {
            for (name, property) in schema["properties"].as_object().into_iter().flatten() {
                if let Some(default) = property.get("default").filter(|_| !map.contains_key(name)) {
                    map.insert(name.clone(), default.clone());
                }
            }
            map.retain(|name, inner| {
                member(schema, name).is_none_or(|known| {
                    fill(known, inner);
                    !inner.is_null() || is(known, "nullable")
                })
            });
        }
        Value::Array(list) => list.iter_mut().for_each(|inner| fill(&schema["items"], inner)),
        _ => {}
    }
}
