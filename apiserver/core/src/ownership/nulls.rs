//! A null that is applied is an opinion: its author owns the field, and wants no value in it.
//!
//! Everywhere else a null is a field that isn't there, and decoding drops it. So it is put back for the merge, and what comes of
//! that is decoded once more. A custom object keeps its nulls, and its schema judges them.

use serde_json::Value;

use super::schema::Schema;

/// What of an object's metadata is its author's to empty. Go's programs send a null `creationTimestamp` without meaning it.
const OF_METADATA: [&str; 4] = ["annotations", "finalizers", "labels", "ownerReferences"];

/// Whether there is any in it.
pub fn exist(value: &Value) -> bool {
    match value {
        Value::Object(map) => map.values().any(exist),
        Value::Array(list) => list.iter().any(exist),
        _ => value.is_null(),
    }
}

/// Puts those that its author `said` back into an object that was decoded.
pub fn restore(schema: Schema<'_>, said: &Value, decoded: &mut Value) {
    restore_below(schema, said, decoded);
    if let Some(Value::Object(metadata)) = decoded.get_mut("metadata") {
        metadata.retain(|name, value| !value.is_null() || OF_METADATA.contains(&name.as_str()));
    }
}

/// Not into what is owned as a whole: there they would only make equal values look different.
fn restore_below(schema: Schema<'_>, said: &Value, decoded: &mut Value) {
    match (said, decoded) {
        (Value::Object(said), Value::Object(decoded)) => {
            for (name, inner) in said {
                match (schema.member(name), decoded.get_mut(name)) {
                    (Some(member), Some(kept)) => restore_below(member.schema, inner, kept),
                    (Some(_), None) if inner.is_null() => drop(decoded.insert(name.clone(), Value::Null)),
                    _ => {}
                }
            }
        }
        (Value::Array(said), Value::Array(decoded)) if said.len() == decoded.len() => {
            let Some((element, _)) = schema.elements() else { return };
            said.iter().zip(decoded).for_each(|(said, decoded)| restore_below(element, said, decoded));
        }
        _ => {}
    }
}
