//! JSON to protobuf.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use super::{DEPTH_MAX, ProtobufError};
use crate::schema::{Element, Field, Shape, TypeId, Wire};
use crate::{raw, time};

#[inline]
pub(super) fn varint(mut value: u64, out: &mut Vec<u8>) {
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
}

/// What a length-delimited field begins with.
#[inline]
pub(super) fn key(tag: u32, out: &mut Vec<u8>) {
    varint(u64::from(tag) << 3 | 2, out);
}

/// A length-delimited field.
#[inline]
pub(super) fn bytes(tag: u32, content: &[u8], out: &mut Vec<u8>) {
    key(tag, out);
    varint(content.len() as u64, out);
    out.extend_from_slice(content);
}

/// Writes a field whose length is known only afterwards. Most lengths take one byte.
#[inline]
pub(super) fn delimited<T>(tag: u32, out: &mut Vec<u8>, content: impl FnOnce(&mut Vec<u8>) -> T) -> T {
    behind_room(tag, &[0], out, content)
}

/// The same where it is likely to take two, as that of an object does.
pub(super) fn delimited_long<T>(tag: u32, out: &mut Vec<u8>, content: impl FnOnce(&mut Vec<u8>) -> T) -> T {
    behind_room(tag, &[0; 2], out, content)
}

#[inline]
fn behind_room<T>(tag: u32, room: &[u8], out: &mut Vec<u8>, content: impl FnOnce(&mut Vec<u8>) -> T) -> T {
    key(tag, out);
    let at = out.len();
    out.extend_from_slice(room);
    let written = content(out);
    match (out.len() - at - room.len(), room.len()) {
        (length @ ..0x80, 1) => out[at] = length as u8,
        (length, _) => put_length(at, length, out),
    }
    written
}

/// Puts at a place how many bytes the content has that `out` ends with, and moves that to just behind.
fn put_length(at: usize, length: usize, out: &mut Vec<u8>) {
    let (end, start) = (out.len(), at + length.max(1).ilog2() as usize / 7 + 1);
    if start + length != end {
        out.resize(end.max(start + length), 0);
        out.copy_within(end - length..end, start);
        out.truncate(start + length);
    }
    for (index, byte) in out[at..start].iter_mut().enumerate() {
        *byte = (length >> (7 * index)) as u8 | 0x80;
    }
    out[start - 1] &= 0x7f;
}

pub(super) fn number(tag: u32, value: i64, out: &mut Vec<u8>) {
    varint(u64::from(tag) << 3, out);
    // Negative numbers are ten bytes of two's complement.
    varint(value as u64, out);
}

fn wrong(field: &Field) -> ProtobufError {
    ProtobufError::Value(field.name.to_owned())
}

/// Writes the members of an object in tag order (P2).
pub(super) fn message(ty: TypeId, object: &Value, depth: usize, out: &mut Vec<u8>) -> Result<(), ProtobufError> {
    if depth > DEPTH_MAX {
        return Err(ProtobufError::Depth);
    }
    for step in ty.wire() {
        match step {
            Wire::Embedded(tag, inner) => {
                // The members of an embedded struct stand beside its owner's in JSON.
                let mut content = Vec::new();
                message(*inner, object, depth + 1, &mut content)?;
                bytes(*tag, &content, out);
            }
            Wire::Field(index) => {
                let field = &ty.fields()[usize::from(*index)];
                match object.get(field.name) {
                    None | Some(Value::Null) => {}
                    Some(value) => shape(field, value, depth, out)?,
                }
            }
        }
    }
    Ok(())
}

fn shape(field: &Field, value: &Value, depth: usize, out: &mut Vec<u8>) -> Result<(), ProtobufError> {
    match field.shape {
        Shape::One(inner) => element(field, field.tag, inner, value, depth, out),
        Shape::List(inner) => {
            let list = value.as_array().ok_or_else(|| wrong(field))?;
            list.iter().try_for_each(|one| element(field, field.tag, inner, one, depth, out))
        }
        Shape::Map(inner) => {
            let map = value.as_object().ok_or_else(|| wrong(field))?;
            let mut keys: Vec<&String> = map.keys().collect();
            keys.sort();
            for key in keys {
                let mut entry = Vec::new();
                bytes(1, key.as_bytes(), &mut entry);
                element(field, 2, inner, &map[key], depth, &mut entry)?;
                bytes(field.tag, &entry, out);
            }
            Ok(())
        }
    }
}

pub(super) fn element(
    field: &Field,
    tag: u32,
    kind: Element,
    value: &Value,
    depth: usize,
    out: &mut Vec<u8>,
) -> Result<(), ProtobufError> {
    let text = || value.as_str().ok_or_else(|| wrong(field));
    let mut content = Vec::new();
    match kind {
        Element::String => {
            bytes(tag, text()?.as_bytes(), out);
            return Ok(());
        }
        Element::Bool => {
            number(tag, i64::from(value.as_bool().ok_or_else(|| wrong(field))?), out);
            return Ok(());
        }
        Element::Int32 | Element::Int64 => {
            number(tag, value.as_i64().ok_or_else(|| wrong(field))?, out);
            return Ok(());
        }
        Element::Double => {
            varint(u64::from(tag) << 3 | 1, out);
            out.extend_from_slice(&value.as_f64().ok_or_else(|| wrong(field))?.to_le_bytes());
            return Ok(());
        }
        Element::Bytes => content = STANDARD.decode(text()?).map_err(|_| wrong(field))?,
        Element::Quantity => {
            let plain = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            bytes(1, plain.as_bytes(), &mut content);
        }
        // Go's zero time, null in JSON, is an empty message.
        Element::Time | Element::MicroTime if value.is_null() => {}
        Element::Time | Element::MicroTime => moment(kind, text()?, &mut content).ok_or_else(|| wrong(field))?,
        Element::Duration => number(1, time::duration_nanos(text()?).ok_or_else(|| wrong(field))?, &mut content),
        Element::IntOrString => match value {
            Value::String(text) => int_or_string(1, 0, text, &mut content),
            _ => int_or_string(0, value.as_i64().ok_or_else(|| wrong(field))?, "", &mut content),
        },
        Element::Raw => bytes(1, raw::spell(value).as_bytes(), &mut content),
        Element::FieldsV1 | Element::Json => bytes(1, value.to_string().as_bytes(), &mut content),
        Element::StringList => {
            for one in value.as_array().ok_or_else(|| wrong(field))? {
                bytes(1, one.as_str().ok_or_else(|| wrong(field))?.as_bytes(), &mut content);
            }
        }
        Element::SchemaOrArray(ty) => schema_or(ty, value, depth, &mut content, |list, out| {
            for one in list {
                let mut inner = Vec::new();
                message(ty, one, depth + 1, &mut inner)?;
                bytes(2, &inner, out);
            }
            Ok(())
        })?,
        Element::SchemaOrStrings(ty) => schema_or(ty, value, depth, &mut content, |list, out| {
            for one in list {
                bytes(2, one.as_str().ok_or_else(|| wrong(field))?.as_bytes(), out);
            }
            Ok(())
        })?,
        Element::SchemaOrBool(ty) => {
            number(1, i64::from(value.as_bool().unwrap_or(true)), &mut content);
            if value.is_object() {
                let mut inner = Vec::new();
                message(ty, value, depth + 1, &mut inner)?;
                bytes(2, &inner, &mut content);
            }
        }
        Element::Ref(ty) => {
            if !value.is_object() {
                return Err(wrong(field));
            }
            message(ty, value, depth + 1, &mut content)?;
        }
    }
    bytes(tag, &content, out);
    Ok(())
}

/// The fields of a `Time` or a `MicroTime`.
pub(super) fn moment(kind: Element, text: &str, out: &mut Vec<u8>) -> Option<()> {
    let (seconds, nanos) = time::parse(text).ok()?;
    number(1, seconds, out);
    number(2, i64::from(if kind == Element::Time { 0 } else { nanos }), out);
    Some(())
}

fn int_or_string(kind: i64, int: i64, text: &str, out: &mut Vec<u8>) {
    number(1, kind, out);
    number(2, int, out);
    bytes(3, text.as_bytes(), out);
}

/// A schema under tag 1, or a list that `write_list` puts under tag 2.
fn schema_or(
    ty: TypeId,
    value: &Value,
    depth: usize,
    out: &mut Vec<u8>,
    write_list: impl FnOnce(&[Value], &mut Vec<u8>) -> Result<(), ProtobufError>,
) -> Result<(), ProtobufError> {
    match value {
        Value::Array(list) => write_list(list, out),
        _ => {
            let mut inner = Vec::new();
            message(ty, value, depth + 1, &mut inner)?;
            bytes(1, &inner, out);
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_length_is_the_same_whatever_room_was_left_for_it() {
        for length in [0, 1, 127, 128, 16_383, 16_384, (1 << 21) - 1, 1 << 21] {
            let content = Vec::from_iter((0..length).map(|at| at as u8));
            let [mut known, mut short, mut long] = [(); 3].map(|()| b"before".to_vec());
            bytes(2, &content, &mut known);
            delimited(2, &mut short, |out| out.extend_from_slice(&content));
            delimited_long(2, &mut long, |out| out.extend_from_slice(&content));
            assert!(short == known && long == known, "{length}");
        }
    }
}
