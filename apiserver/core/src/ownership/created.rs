//! The owner of a new object: whoever creates it has all that is in it.
//!
//! Most writes of a busy cluster make or bind pods, and what a set of fields costs by way of [`super::Set`] is a third of what a
//! pod costs. Nobody else has a claim here, so `managedFields` is written down straight from the object.

use std::ops::Range;

use serde_json::Value;

use super::compare::{self, is_unsaid};
use super::managers::{Manager, Operation};
use super::schema::{Keys, Schema};
use super::set::IDENTITY;

/// `metadata.managedFields` of a new object, as JSON; `None` if there is nothing to own. The same as [`super::update`] gives for an
/// object that wasn't there.
pub fn managed_fields(schema: Schema<'_>, object: &Value, manager: &Manager, now: &str) -> Option<String> {
    let mut out = String::with_capacity(2048);
    let operation = if manager.operation == Operation::Apply { "Apply" } else { "Update" };
    out.push_str("[{\"manager\":");
    text(&manager.name, &mut out);
    out.push_str(&format!(",\"operation\":\"{operation}\",\"apiVersion\":"));
    text(&manager.api_version, &mut out);
    out.push_str(",\"time\":");
    text(now, &mut out);
    out.push_str(",\"fieldsType\":\"FieldsV1\",\"fieldsV1\":{");
    let begun = out.len();
    for (name, inner) in object.as_object()? {
        match name.as_str() {
            "apiVersion" | "kind" => {}
            "metadata" => metadata(schema, inner, &mut out),
            _ => member(schema, true, name, inner, &mut out),
        }
    }
    if !close(begun, &mut out) {
        return None;
    }
    if !manager.subresource.is_empty() {
        out.push_str(",\"subresource\":");
        text(&manager.subresource, &mut out);
    }
    out.push_str("}]");
    Some(out)
}

/// Whether a text is written in JSON as it is.
fn is_plain(text: &str) -> bool {
    text.bytes().all(|byte| byte >= b' ' && byte != b'"' && byte != b'\\')
}

/// Appends a JSON string.
fn text(text: &str, out: &mut String) {
    if is_plain(text) {
        out.push('"');
        out.push_str(text);
        out.push('"');
    } else {
        // A string can always be written.
        out.push_str(&serde_json::to_string(text).unwrap_or_default());
    }
}

/// Ends an object whose members each end with a comma; whether it has any.
fn close(begun: usize, out: &mut String) -> bool {
    let has_any = out.len() > begun;
    if has_any {
        out.pop();
    }
    out.push('}');
    has_any
}

fn metadata(schema: Schema<'_>, metadata: &Value, out: &mut String) {
    let (Some(of), Some(map)) = (schema.member("metadata"), metadata.as_object()) else { return };
    let start = out.len();
    out.push_str("\"f:metadata\":{");
    let begun = out.len();
    let is_identity = |name: &str| IDENTITY.iter().any(|known| known.strip_prefix("f:") == Some(name));
    for (name, inner) in map.iter().filter(|(name, _)| !is_identity(name)) {
        member(of.schema, of.is_always_there, name, inner, out);
    }
    if close(begun, out) { out.push(',') } else { out.truncate(start) }
}

/// Appends a member and what is below it, if anything of it is owned.
fn member(schema: Schema<'_>, was_there: bool, name: &str, value: &Value, out: &mut String) {
    let Some(member) = schema.member(name) else { return };
    let was_there = was_there && member.is_always_there;
    if was_there && is_unsaid(member.schema, value) {
        return;
    }
    let start = out.len();
    out.push_str("\"f:");
    // Members' names are the schema's, or keys such as labels', which may have anything in them.
    if is_plain(name) {
        out.push_str(name);
        out.push('"');
    } else {
        out.truncate(start);
        text(&format!("f:{name}"), out);
    }
    out.push(':');
    if place(member.schema, was_there, value, out) { out.push(',') } else { out.truncate(start) }
}

/// Appends the step that leads to an element, as a member's name.
fn step(keys: Keys<'_>, element: &Value, out: &mut String) {
    // Most lists: containers, variables, mounts.
    if let Keys::Named([key]) = keys
        && let Some(value) = element.get(*key).and_then(Value::as_str).filter(|value| is_plain(value))
    {
        for part in ["\"k:{\\\"", key, "\\\":\\\"", value, "\\\"}\""] {
            out.push_str(part);
        }
    } else {
        text(&keys.step(element), out);
    }
}

/// Appends the fields of a place; whether there are any. What was there in any case isn't owned itself.
fn place(schema: Schema<'_>, was_there: bool, value: &Value, out: &mut String) -> bool {
    out.push('{');
    let begun = out.len();
    if !was_there {
        out.push_str("\".\":{},");
    }
    let itself = out.len();
    match value {
        Value::Object(map) if !was_there && schema.nulls_of(map).next().is_some() => the_long_way(schema, value, out),
        Value::Object(map) if schema.has_members() => {
            map.iter().for_each(|(name, inner)| member(schema, was_there, name, inner, out));
        }
        Value::Array(list) => {
            let Some((element, keys)) = schema.elements() else { return leaf(begun, out) };
            // Where the steps stand.
            let mut steps: Vec<Range<usize>> = Vec::with_capacity(list.len());
            for inner in list {
                let start = out.len();
                step(keys, inner, out);
                steps.push(start..out.len());
                out.push(':');
                place(element, false, inner, out);
                out.push(',');
            }
            steps.sort_unstable_by_key(|step| &out.as_bytes()[step.clone()]);
            if steps.windows(2).any(|two| out[two[0].clone()] == out[two[1].clone()]) {
                out.truncate(itself);
                the_long_way(schema, value, out);
            }
        }
        Value::Null if schema.has_members() || schema.elements().is_some() => {}
        _ => return leaf(begun, out),
    }
    if out.len() == itself {
        // Nothing below it: it is owned itself, or not at all.
        out.truncate(begun);
        out.push('}');
        return !was_there;
    }
    close(begun, out)
}

/// Appends what is below a rare place: a list that has a key twice, or a part that has fields which it doesn't show.
fn the_long_way(schema: Schema<'_>, value: &Value, out: &mut String) {
    for (step, below) in &compare::added(schema, value).below {
        text(step, out);
        out.push_str(&format!(":{},", below.to_json()));
    }
}

fn leaf(begun: usize, out: &mut String) -> bool {
    out.truncate(begun);
    out.push('}');
    true
}
