//! JSON text to protobuf without a tree between them.
//!
//! Problem. Objects are stored as JSON and client-go lists them as protobuf; making and freeing a tree of each is most of
//!          what that costs.
//! Idea.    Fields may come in any order on the wire, and two parts of one message are merged by their reader. So each member
//!          is written as it is met, and a member of an embedded struct in a message of its own.

use super::{ProtobufError, write};
use crate::cursor::Cursor;
use crate::schema::{Element, Field, Shape, TypeId, Wire};

/// What null begins with, and no other value.
const NULL: u8 = b'n';

/// Appends the message of a stored object's JSON. It decodes to what that of [`super::encode`] does.
///
/// # Errors
/// If the text is no object of the type.
pub fn transcode(ty: TypeId, json: &[u8], out: &mut Vec<u8>) -> Result<(), ProtobufError> {
    // Checked once, and not string by string.
    str::from_utf8(json).map_err(|_| ProtobufError::Utf8)?;
    let mut cursor = Cursor::new(json);
    let written = message(ty, &mut cursor, out);
    written.ok_or_else(|| ProtobufError::Value(format!("{} (at byte {})", ty.name(), json.len() - cursor.left())))
}

/// Writes a field whose length is known only afterwards. Most lengths take one byte.
fn delimited<T>(tag: u32, out: &mut Vec<u8>, content: impl FnOnce(&mut Vec<u8>) -> T) -> T {
    write::key(tag, out);
    out.push(0);
    let start = out.len();
    let written = content(out);
    let end = out.len();
    out[start - 1] = (end - start) as u8;
    if end - start >= 0x80 {
        out[start - 1] |= 0x80;
        write::varint((end - start) as u64 >> 7, out);
        let more = out.len() - end;
        out[start..].rotate_right(more);
    }
    written
}

fn message(ty: TypeId, json: &mut Cursor<'_>, out: &mut Vec<u8>) -> Option<()> {
    json.members(|name, json| member(ty, name, json, out))
}

fn member(ty: TypeId, name: &[u8], json: &mut Cursor<'_>, out: &mut Vec<u8>) -> Option<()> {
    let field = match ty.wired(name) {
        Some((_, Wire::Embedded(tag, inner))) => return delimited(tag, out, |out| member(inner, name, json, out)),
        Some((field, Wire::Field(_))) if json.peek()? != NULL => field,
        _ => return json.skip().map(drop),
    };
    match field.shape {
        Shape::One(kind) => element(field, field.tag, kind, json, out),
        Shape::List(kind) => json.elements(|json| element(field, field.tag, kind, json, out)),
        Shape::Map(kind) => json.members(|key, json| {
            delimited(field.tag, out, |out| {
                write::bytes(1, key, out);
                element(field, 2, kind, json, out)
            })
        }),
    }
}

/// What a field holds, or one of that. Only what most bytes are of is written here; the rest is as from a tree.
#[inline]
fn element(field: &Field, tag: u32, kind: Element, json: &mut Cursor<'_>, out: &mut Vec<u8>) -> Option<()> {
    match kind {
        Element::String | Element::Ref(_) if json.peek()? == NULL => json.skip().map(drop),
        Element::String => json.text().map(|text| write::bytes(tag, &text, out)),
        Element::Ref(ty) => delimited(tag, out, |out| message(ty, json, out)),
        Element::FieldsV1 => json.skip().map(|owned| delimited(tag, out, |out| write::bytes(1, owned, out))),
        _ => write::element(field, tag, kind, &json.tree()?, 0, out).ok(),
    }
}
