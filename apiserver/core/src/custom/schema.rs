//! Structural schemas: their parts, and what they fill in.
//!
//! Source: `apiextensions-apiserver/pkg/apiserver/schema/defaulting`.

use std::collections::{BTreeSet, HashMap};

use api::decode::{self, BRANCHES_MAX, FULL_OBJECT, NAME_CHARS_MAX, Validation};
pub(crate) use expressions::schema::{EITHER, EMBEDDED, member};
use serde_json::{Map, Number, Value};

/// What every object has, whatever its schema says.
pub(crate) const OF_OBJECTS: [&str; 3] = ["apiVersion", "kind", "metadata"];
pub(super) const OPEN: &str = "x-kubernetes-preserve-unknown-fields";

/// The type of an object's `metadata`, whatever its schema says.
pub(crate) fn metadata_type() -> Option<api::schema::TypeId> {
    api::schema::type_named("io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta")
}

pub(super) fn is(schema: &Value, extension: &str) -> bool {
    schema.get(extension) == Some(&Value::Bool(true))
}

/// Whether a keyword is there, and is neither false nor empty.
pub(super) fn says(schema: &Value, word: &str) -> bool {
    match &schema[word] {
        Value::Null => false,
        _ if matches!(word, "default" | "not" | "items" | "additionalItems" | "additionalProperties") => true,
        Value::Array(list) => !list.is_empty(),
        Value::Object(map) => !map.is_empty(),
        other => other != false && other != "",
    }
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

/// The schemas that narrow one's values, with their places.
pub(super) fn branches<'a>(schema: &'a Value, place: &str) -> impl Iterator<Item = (&'a Value, String)> {
    let listed = ["allOf", "anyOf", "oneOf"].into_iter().flat_map(move |junctor| {
        let all = schema[junctor].as_array().into_iter().flatten().enumerate();
        all.map(move |(index, branch)| (branch, format!("{place}.{junctor}[{index}]")))
    });
    listed.chain(schema.get("not").map(|branch| (branch, format!("{place}.not"))))
}

/// A schema and all within it.
pub(super) fn all(schema: &Value) -> impl Iterator<Item = &Value> {
    let mut left = vec![schema];
    std::iter::from_fn(move || {
        let next = left.pop()?;
        left.extend(parts(next, "").chain(branches(next, "")).map(|(inner, _)| inner));
        Some(next)
    })
}

/// Those of all versions in a definition's `spec`.
pub(super) fn all_of(spec: &Value) -> impl Iterator<Item = &Value> {
    crate::meta::items(spec, "/versions").iter().flat_map(|version| all(&version["schema"]["openAPIV3Schema"]))
}

/// What the author of a definition is told of the formats that he adds and that mean nothing.
pub(crate) fn unrecognized_formats(old: &Value, new: &Value) -> Vec<String> {
    let [before, after] = [old, new].map(|definition| {
        let idle = all_of(&definition["spec"]).filter(|part| !has_known_format(part));
        BTreeSet::from_iter(idle.map(|part| crate::meta::text(part, "/format")))
    });
    after.difference(&before).map(|format| format!("unrecognized format {format:?}")).collect()
}

/// Whether its format, if it has any, is one of its type.
fn has_known_format(schema: &Value) -> bool {
    match ["/type", "/format"].map(|keyword| crate::meta::text(schema, keyword)) {
        [_, ""] | ["integer", "int32" | "int64"] | ["number", "float" | "double"] => true,
        ["" | "string", format] => expressions::format::test(format).is_some(),
        _ => false,
    }
}

pub(super) fn below(path: &str, name: &str) -> String {
    if path.is_empty() { format!("{name:.NAME_CHARS_MAX$}") } else { format!("{path}.{name:.NAME_CHARS_MAX$}") }
}

/// Each element of a list with what it was, if the list is a map and so can tell. Of two that had its keys it was the first.
pub(super) fn with_past<'a>(
    schema: &Value,
    list: &'a [Value],
    old: Option<&'a Value>,
) -> impl Iterator<Item = (&'a Value, Option<&'a Value>)> {
    let keys = crate::meta::items(schema, KEYS);
    let old = old.and_then(Value::as_array).filter(|_| !keys.is_empty());
    let past: HashMap<_, _> =
        old.into_iter().flatten().rev().map(|element| (identity(keys, element), element)).collect();
    list.iter().map(move |element| (element, past.get(&identity(keys, element)).copied()))
}

const KEYS: &str = "/x-kubernetes-list-map-keys";

fn identity<'a>(keys: &[Value], element: &'a Value) -> Vec<Option<&'a Value>> {
    keys.iter().map(|key| element.get(key.as_str()?)).collect()
}

/// Whether a value is what it was; the order of a list that is a map doesn't count.
/// Source: apiserver `pkg/cel/common/equality.go`.
pub(super) fn is_unchanged(schema: &Value, value: &Value, old: Option<&Value>) -> bool {
    old.is_some_and(|old| old == value || is_reordered(schema, value, old))
}

fn is_reordered(schema: &Value, value: &Value, old: &Value) -> bool {
    match (value, old) {
        (Value::Object(map), Value::Object(old)) if map.len() == old.len() => map.iter().all(|(name, inner)| {
            old.get(name).is_some_and(|old| is_reordered(member(schema, name).unwrap_or(&Value::Null), inner, old))
        }),
        (Value::Array(list), Value::Array(old))
            if list.len() == old.len() && schema["x-kubernetes-list-type"] == "map" =>
        {
            let keys = crate::meta::items(schema, KEYS);
            let mut past: HashMap<_, _> = old.iter().map(|element| (identity(keys, element), element)).collect();
            // Each is taken out, or one that is there twice would pass for two others.
            list.iter().all(|element| {
                past.remove(&identity(keys, element)).is_some_and(|old| is_reordered(&schema["items"], element, old))
            })
        }
        _ => value == old,
    }
}

/// Gives what is missing its default, and so within defaults. A null counts as missing where it isn't allowed, and stays
/// if there is no default.
///
/// # Errors
/// If they are too many; some are filled in then.
pub(super) fn fill(schema: &Value, value: &mut Value) -> Result<(), TooManyDefaults> {
    fill_within(schema, value, &mut Room { bytes: DEFAULTS_BYTES_MAX, branches: BRANCHES_MAX, looks: LOOKS_MAX })
}

/// Of an object's defaults as JSON, as of a request's body. They multiply: by a list's elements, and by those of each default that is a list.
const DEFAULTS_BYTES_MAX: usize = 3 << 20;
/// Properties that are asked for their default, in all of an object's parts: a second's work.
const LOOKS_MAX: usize = 1 << 26;

/// What defaults may take yet.
struct Room {
    bytes: usize,
    branches: usize,
    looks: usize,
}

/// An object can't be given its defaults.
#[derive(Debug, thiserror::Error)]
#[error("the defaults that its definition gives the object come to more than {0} {1}")]
pub(super) struct TooManyDefaults(usize, &'static str);

impl Room {
    /// A default for a member of a map, which counts as more with its first.
    fn copy(&mut self, name: &str, default: &Value, is_first: bool) -> Result<Value, TooManyDefaults> {
        let bytes = self.bytes.checked_sub(name.len() + bytes(default));
        self.bytes = bytes.ok_or(TooManyDefaults(DEFAULTS_BYTES_MAX, "bytes"))?;
        let branches = self.branches.checked_sub(decode::branches(default) + usize::from(is_first) * (FULL_OBJECT - 1));
        self.branches = branches.ok_or(TooManyDefaults(BRANCHES_MAX / FULL_OBJECT, "objects"))?;
        Ok(default.clone())
    }

    fn look(&mut self) -> Result<(), TooManyDefaults> {
        self.looks = self.looks.checked_sub(1).ok_or(TooManyDefaults(LOOKS_MAX, "places to look at"))?;
        Ok(())
    }
}

/// About those of a value's JSON.
pub(super) fn bytes(value: &Value) -> usize {
    match value {
        Value::Object(map) => 3 + map.iter().map(|(name, inner)| name.len() + 3 + bytes(inner)).sum::<usize>(),
        Value::Array(list) => 3 + list.iter().map(bytes).sum::<usize>(),
        Value::String(text) => 3 + text.len(),
        _ => 2,
    }
}

fn fill_within(schema: &Value, value: &mut Value, room: &mut Room) -> Result<(), TooManyDefaults> {
    if value.is_null() && !is(schema, "nullable") {
        *value = room.copy("", &schema["default"], false)?;
    }
    match value {
        Value::Object(map) => {
            for (name, property) in schema["properties"].as_object().into_iter().flatten() {
                room.look()?;
                if let Some(default) = property.get("default").filter(|_| !map.contains_key(name)) {
                    map.insert(name.clone(), room.copy(name, default, map.is_empty())?);
                }
            }
            for (name, inner) in map {
                member(schema, name).into_iter().try_for_each(|known| fill_within(known, inner, room))?;
                if name == "metadata" && is(schema, EMBEDDED) {
                    as_go_writes(inner);
                }
            }
        }
        Value::Array(list) => list.iter_mut().try_for_each(|inner| fill_within(&schema["items"], inner, room))?,
        _ => {}
    }
    Ok(())
}

/// An embedded resource's metadata without what is empty, and without unknown fields, which only there a default may have. What is no
/// metadata at all is refused elsewhere. Source: `schema/objectmeta/coerce.go`.
fn as_go_writes(metadata: &mut Value) {
    if metadata.is_null() {
        *metadata = Value::Object(Map::new());
    }
    if let (Ok(_), Value::Object(fields)) = (decode::object(metadata, metadata_type(), Validation::Ignore), metadata) {
        // The one pointer to a number.
        fields.retain(|name, value| name == "deletionGracePeriodSeconds" || !api::schema::is_zero(value));
    }
}

/// The integer that a number such as `2.0` is exactly.
pub(super) fn whole(number: &Number) -> Option<i64> {
    const EXACT_MAX: f64 = (1_u64 << f64::MANTISSA_DIGITS) as f64;
    number.as_f64().filter(|number| number.fract() == 0.0 && number.abs() < EXACT_MAX).map(|number| number as i64)
}

/// Writes `2.0` as Go does, or its clients couldn't read it into an integer.
pub(super) fn round(value: &mut Value) {
    match value {
        Value::Number(number) => {
            if let Some(whole) = whole(number) {
                *number = whole.into();
            }
        }
        Value::Object(map) => map.values_mut().for_each(round),
        Value::Array(list) => list.iter_mut().for_each(round),
        _ => {}
    }
}
