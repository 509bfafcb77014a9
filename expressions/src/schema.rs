//! What expressions need to know of the schemas of custom resources.

use serde_json::Value;

/// The keyword of a part that is an object of its own, with a kind and metadata.
pub const EMBEDDED: &str = "x-kubernetes-embedded-resource";
/// The keyword of a part that is a number or a text.
pub const EITHER: &str = "x-kubernetes-int-or-string";

/// The schema of a member of an object: its own, or that of all others.
pub fn member<'a>(schema: &'a Value, name: &str) -> Option<&'a Value> {
    let own = schema.get("properties").and_then(|properties| properties.get(name));
    own.or_else(|| schema.get("additionalProperties").filter(|others| others.is_object()))
}

/// Its type and its format; empty where it names none.
pub(crate) fn type_and_format(schema: &Value) -> (&str, &str) {
    (schema["type"].as_str().unwrap_or(""), schema["format"].as_str().unwrap_or(""))
}

/// What a keyword lists.
pub(crate) fn listed<'a>(schema: &'a Value, keyword: &str) -> &'a [Value] {
    schema[keyword].as_array().map_or(&[], Vec::as_slice)
}
