//! OpenAPI in gnostic's protobuf forms. kubectl before 1.29 insists on that of version 2; client-go offers both.
//!
//! Each of gnostic's messages is a table here: which part of the JSON becomes which field. What no apiserver's document has, such as
//! callbacks or OAuth's flows, isn't in them.
//!
//! Checked by: `apiserver/server/tests/it/upstream/gnostic.rs`, against what kube-apiserver makes of the same JSON.

mod v2;
mod v3;

use serde_json::Value;

/// The protobuf form of a document of version 2.
#[must_use]
pub fn v2(document: &Value) -> Vec<u8> {
    message(v2::DOCUMENT, document)
}

/// The same of version 3.
#[must_use]
pub fn v3(document: &Value) -> Vec<u8> {
    message(v3::DOCUMENT, document)
}

type Message = &'static [Field];
/// Its number, and what it holds.
type Field = (u64, Part, Form);

/// What of a value goes into a field.
#[derive(Clone, Copy)]
enum Part {
    /// All of it: gnostic wraps much in a message of one field.
    Whole,
    Member(&'static str),
    /// Each element of a member, or the member if it is no list.
    Each(&'static str),
    /// Each member, with its name.
    Named,
    /// Each member that begins with `x-`, with its name.
    Extensions,
}

/// What that becomes. A value that doesn't suit it is left out, so a `oneof` of different types is just its fields.
#[derive(Clone, Copy)]
enum Form {
    Text,
    Flag,
    Integer,
    Double,
    /// Any value, as text; JSON is YAML.
    Yaml,
    Of(Message),
    /// A message that depends on the value, or has itself within.
    By(fn(&Value) -> Message),
}

const ANY: Form = Form::Of(&[(2, Part::Whole, Form::Yaml)]);
const EXTERNAL_DOCS: Form =
    Form::Of(&[(1, Part::Member("description"), Form::Text), (2, Part::Member("url"), Form::Text)]);

/// Wire types. Source: Protocol Buffers, "Encoding".
const VARINT: u64 = 0;
const FIXED_64: u64 = 1;
const DELIMITED: u64 = 2;

fn message(fields: Message, value: &Value) -> Vec<u8> {
    let mut out = Vec::new();
    for &(number, part, form) in fields {
        match part {
            Part::Whole => put(&mut out, number, form, value),
            Part::Member(name) => value.get(name).into_iter().for_each(|member| put(&mut out, number, form, member)),
            Part::Each(name) => {
                let all = value.get(name).map(|all| all.as_array().map_or(std::slice::from_ref(all), Vec::as_slice));
                all.into_iter().flatten().for_each(|element| put(&mut out, number, form, element));
            }
            Part::Named | Part::Extensions => {
                let members = value.as_object().into_iter().flatten();
                for (name, member) in members.filter(|(name, _)| matches!(part, Part::Named) || name.starts_with("x-"))
                {
                    let mut named = Vec::new();
                    put_bytes(&mut named, 1, name.as_bytes());
                    put(&mut named, 2, form, member);
                    put_bytes(&mut out, number, &named);
                }
            }
        }
    }
    out
}

fn put(out: &mut Vec<u8>, number: u64, form: Form, value: &Value) {
    match (form, value) {
        (Form::Text, Value::String(text)) => put_bytes(out, number, text.as_bytes()),
        (Form::Flag, Value::Bool(is)) => put_varints(out, [number << 3 | VARINT, u64::from(*is)]),
        (Form::Integer, _) => {
            value
                .as_i64()
                .into_iter()
                .for_each(|whole| put_varints(out, [number << 3 | VARINT, whole.cast_unsigned()]));
        }
        (Form::Double, _) => value.as_f64().into_iter().for_each(|real| {
            put_varints(out, [number << 3 | FIXED_64]);
            out.extend(real.to_le_bytes());
        }),
        (Form::Yaml, _) => put_bytes(out, number, value.to_string().as_bytes()),
        (Form::Of(fields), _) => put_bytes(out, number, &message(fields, value)),
        (Form::By(fields), _) => put_bytes(out, number, &message(fields(value), value)),
        (Form::Text | Form::Flag, _) => {}
    }
}

fn put_bytes(out: &mut Vec<u8>, number: u64, bytes: &[u8]) {
    put_varints(out, [number << 3 | DELIMITED, bytes.len() as u64]);
    out.extend_from_slice(bytes);
}

fn put_varints(out: &mut Vec<u8>, values: impl IntoIterator<Item = u64>) {
    for mut value in values {
        while value >= 0x80 {
            out.push(value as u8 | 0x80);
            value >>= 7;
        }
        out.push(value as u8);
    }
}
