//! Taking out of an object what its schema doesn't know.
//!
//! Source: `apiextensions-apiserver/pkg/apiserver/schema/{pruning,objectmeta}`, `defaulting/prunenulls.go`.

use api::decode::{self, DecodeError, Validation};
use serde_json::Value;

use super::schema::{EITHER, EMBEDDED, OF_OBJECTS, OPEN, below, is, member, metadata_type, says};

/// Pruned fields that are told; each repeats its whole path.
const GONE_MAX: usize = 1000;

/// Which of the fields that go are told. Those of metadata always are.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Told {
    All,
    /// Those that nobody could own, so that they can't be applied. Anything can be, in a map of which the schema names no member, such
    /// as the `metadata` of many a pod template; and at any depth below a part that preserves unknown fields, though only that part
    /// keeps them. Source: `kube-openapi/pkg/schemaconv`.
    Typed,
    Nothing,
}

/// Removes what the schema doesn't know, and returns what is to be told of that. The metadata of a resource is what it is of every kind.
pub(super) fn unknown(schema: &Value, value: &mut Value, path: &str, told: Told) -> Result<Vec<String>, DecodeError> {
    let mut gone = Vec::new();
    prune(schema, false, told, value, path, &mut gone).map(|()| gone)
}

/// The elements of a list that `is_open` are so too.
fn prune(
    schema: &Value,
    is_open: bool,
    told: Told,
    value: &mut Value,
    path: &str,
    gone: &mut Vec<String>,
) -> Result<(), DecodeError> {
    let is_open = is_open || is(schema, OPEN);
    let is_bare = || !["properties", "additionalProperties", "items"].iter().any(|word| says(schema, word));
    let told = if told == Told::Typed && (is_open || is_bare()) { Told::Nothing } else { told };
    if let Value::Array(list) = value {
        let mut nested = list.iter_mut().enumerate().filter(|(_, inner)| is_nested(inner));
        return nested.try_for_each(|(index, inner)| {
            prune(&schema["items"], is_open, told, inner, &format!("{path}[{index}]"), gone)
        });
    }
    let Value::Object(map) = value else { return Ok(()) };
    let is_resource = path.is_empty() || is(schema, EMBEDDED);
    let is_common = |name: &str| is_resource && OF_OBJECTS.contains(&name);
    if is_resource && let Some(metadata) = map.get_mut("metadata").filter(|metadata| !metadata.is_null()) {
        gone.extend(of_metadata(metadata, path)?);
    }
    let others = schema.get("additionalProperties");
    map.retain(|name, _| {
        let stays = is_open || others.is_some() || is_common(name) || member(schema, name).is_some();
        if !stays && told != Told::Nothing && gone.len() < GONE_MAX {
            gone.push(format!("unknown field {:?}", below(path, name)));
        }
        stays
    });
    for (name, inner) in map.iter_mut().filter(|(name, inner)| !is_common(name) && is_nested(inner)) {
        if let Some(known) = member(schema, name).or(others) {
            prune(known, false, told, inner, &below(path, name), gone)?;
        }
    }
    Ok(())
}

fn is_nested(value: &Value) -> bool {
    value.is_object() || value.is_array()
}

/// Of the resource at a path.
fn of_metadata(metadata: &mut Value, path: &str) -> Result<Vec<String>, DecodeError> {
    let unknown = decode::object(metadata, metadata_type(), Validation::Warn).map_err(|why| match path {
        "" => why,
        _ => DecodeError::Value(format!("{path}.metadata: Invalid value: {why}")),
    })?;
    Ok(unknown.iter().map(|told| told.replacen('"', &format!("\"{}.", below(path, "metadata")), 1)).collect())
}

/// Which of the nulls that may not be there go.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Nulls {
    All,
    /// Those in place of what may have any type.
    Untyped,
}

/// Removes members that are null, may not be, and have no default to take their place.
pub(super) fn nulls(schema: &Value, value: &mut Value, which: Nulls) {
    match value {
        Value::Object(map) => map.retain(|name, inner| {
            (inner.is_null() || is_nested(inner)).then(|| member(schema, name)).flatten().is_none_or(|known| {
                nulls(known, inner, which);
                let is_left = || which == Nulls::Untyped && (says(known, "type") || is(known, EITHER));
                !inner.is_null() || is(known, "nullable") || says(known, "default") || is_left()
            })
        }),
        Value::Array(list) => list.iter_mut().for_each(|inner| nulls(&schema["items"], inner, which)),
        _ => {}
    }
}
