//! Protobuf to JSON.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::map::Entry;
use serde_json::{Map, Value};

use super::{DEPTH_MAX, ProtobufError};
use crate::decode::tree::{self, Room};
use crate::schema::{Element, Field, Presence, Shape, TypeId, Wire, is_zero};
use crate::time;

/// Reads fields of one message; never beyond it (P1).
pub(super) struct Reader<'a> {
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Self {
        Self { rest: bytes }
    }

    pub(super) fn varint(&mut self) -> Result<u64, ProtobufError> {
        let mut value = 0u64;
        for shift in (0..64).step_by(7) {
            let (byte, rest) = self.rest.split_first().ok_or(ProtobufError::Truncated)?;
            self.rest = rest;
            value |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        Err(ProtobufError::Truncated)
    }

    /// The next field's tag and wire type; `None` at the end.
    pub(super) fn key(&mut self) -> Result<Option<(u64, u64)>, ProtobufError> {
        if self.rest.is_empty() {
            return Ok(None);
        }
        let key = self.varint()?;
        Ok(Some((key >> 3, key & 7)))
    }

    pub(super) fn bytes(&mut self) -> Result<&'a [u8], ProtobufError> {
        let length = usize::try_from(self.varint()?).map_err(|_| ProtobufError::Truncated)?;
        self.take(length)
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8], ProtobufError> {
        if length > self.rest.len() {
            return Err(ProtobufError::Truncated);
        }
        let (taken, rest) = self.rest.split_at(length);
        self.rest = rest;
        Ok(taken)
    }

    pub(super) fn skip(&mut self, wire: u64) -> Result<(), ProtobufError> {
        match wire {
            0 => self.varint().map(|_| ()),
            1 => self.take(8).map(|_| ()),
            2 => self.bytes().map(|_| ()),
            5 => self.take(4).map(|_| ()),
            other => Err(ProtobufError::WireType(other, 0)),
        }
    }
}

/// Go's strings are any bytes, and programs cut messages in the middle of a letter. Its JSON has U+FFFD there too.
pub(super) fn text(bytes: &[u8]) -> String {
    str::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes).into_owned(), str::to_owned)
}

fn is_absent(field: &Field, value: &Value) -> bool {
    value.is_null() || field.presence == Presence::IfNotZero && is_zero(value)
}

/// Where in its document a message is.
#[derive(Clone, Copy)]
struct Within<'a> {
    depth: usize,
    room: &'a Room,
}

/// Reads a message of a type that lies in no other.
pub(super) fn document(ty: TypeId, bytes: &[u8]) -> Result<Map<String, Value>, ProtobufError> {
    message(ty, bytes, Within { depth: 0, room: &Room::of_request() })
}

fn message(ty: TypeId, bytes: &[u8], within: Within<'_>) -> Result<Map<String, Value>, ProtobufError> {
    within.room.take()?;
    let mut out = Map::new();
    members(ty, bytes, within, &mut out)?;
    if !out.is_empty() {
        within.room.take_members()?;
    }
    Ok(out)
}

/// Adds a message's fields to an object: its own, or that of the message which embeds it.
fn members(
    ty: TypeId,
    bytes: &[u8],
    Within { depth, room }: Within<'_>,
    out: &mut Map<String, Value>,
) -> Result<(), ProtobufError> {
    if depth > DEPTH_MAX {
        return Err(ProtobufError::Depth);
    }
    let within = Within { depth: depth + 1, room };
    // Tags rise, as encoders write them; only if they don't can a field have been there before.
    let mut highest = if out.is_empty() { 0 } else { u64::MAX };
    let mut reader = Reader::new(bytes);
    while let Some((tag, wire)) = reader.key()? {
        match find(ty, tag) {
            None => reader.skip(wire)?,
            Some(Wire::Embedded(_, inner)) => {
                expect(wire, 2, tag)?;
                members(inner, reader.bytes()?, within, out)?;
            }
            Some(Wire::Field(index)) => {
                let read = if tag > highest { read_field } else { read_field_again };
                read(&ty.fields()[usize::from(index)], wire, &mut reader, within, out)?;
            }
        }
        highest = highest.max(tag);
    }
    Ok(())
}

/// A message goes on where it has ended, and any other single value is replaced, also by a zero.
/// Source: protobuf.dev/programming-guides/encoding, "Last One Wins".
fn read_field_again(
    field: &Field,
    wire: u64,
    reader: &mut Reader<'_>,
    within: Within<'_>,
    out: &mut Map<String, Value>,
) -> Result<(), ProtobufError> {
    match (field.shape, out.get_mut(field.name)) {
        (Shape::One(Element::Ref(ty)), Some(Value::Object(begun))) if !begun.is_empty() => {
            expect(wire, 2, u64::from(field.tag))?;
            return members(ty, reader.bytes()?, within, begun);
        }
        (Shape::One(_), Some(_)) => drop(out.remove(field.name)),
        _ => {}
    }
    read_field(field, wire, reader, within, out)
}

fn find(ty: TypeId, tag: u64) -> Option<Wire> {
    ty.wire().iter().copied().find(|step| match step {
        Wire::Embedded(own, _) => u64::from(*own) == tag,
        Wire::Field(index) => u64::from(ty.fields()[usize::from(*index)].tag) == tag,
    })
}

fn expect(wire: u64, wanted: u64, tag: u64) -> Result<(), ProtobufError> {
    if wire == wanted { Ok(()) } else { Err(ProtobufError::WireType(wire, tag)) }
}

fn read_field(
    field: &Field,
    wire: u64,
    reader: &mut Reader<'_>,
    within: Within<'_>,
    out: &mut Map<String, Value>,
) -> Result<(), ProtobufError> {
    match field.shape {
        Shape::One(kind) => {
            let value = element(field, kind, wire, reader, within)?;
            if !is_absent(field, &value) {
                out.insert(field.name.to_owned(), value);
            }
        }
        Shape::List(kind) => {
            let slot = branch(out, field.name, Value::Array(Vec::new()), within)?;
            let value = element(field, kind, wire, reader, within)?;
            if let Value::Array(list) = slot {
                list.push(value);
            }
        }
        Shape::Map(kind) => {
            expect(wire, 2, u64::from(field.tag))?;
            let mut entry = Reader::new(reader.bytes()?);
            let (mut name, mut key, mut value) = (field.name, String::new(), zero(kind));
            while let Some((tag, wire)) = entry.key()? {
                match tag {
                    1 => {
                        expect(wire, 2, 1)?;
                        key = text(entry.bytes()?);
                    }
                    // It is on its way into a Secret's `data`, and may be a key that U+FFFD would destroy.
                    2 if field.name == "stringData" && wire == 2 => {
                        let bytes = entry.bytes()?;
                        (name, value) = match str::from_utf8(bytes) {
                            Ok(text) => (field.name, text.into()),
                            Err(_) => ("data", STANDARD.encode(bytes).into()),
                        };
                    }
                    2 => value = element(field, kind, wire, &mut entry, within)?,
                    _ => entry.skip(wire)?,
                }
            }
            if key.starts_with(crate::raw::RESERVED) {
                return Err(ProtobufError::Value(field.name.to_owned()));
            }
            if let Value::Object(map) = branch(out, name, Value::Object(Map::new()), within)? {
                if map.is_empty() {
                    within.room.take_members()?;
                }
                map.insert(key, value);
            }
        }
    }
    Ok(())
}

/// The list or map of a field, which begins as `empty`.
fn branch<'a>(
    out: &'a mut Map<String, Value>,
    name: &str,
    empty: Value,
    within: Within<'_>,
) -> Result<&'a mut Value, ProtobufError> {
    Ok(match out.entry(name) {
        Entry::Occupied(begun) => begun.into_mut(),
        Entry::Vacant(place) => within.room.take().map(|()| place.insert(empty))?,
    })
}

fn zero(kind: Element) -> Value {
    match kind {
        Element::String | Element::Bytes => "".into(),
        Element::Quantity => "0".into(),
        Element::Ref(_) => Value::Object(Map::new()),
        Element::StringList => Value::Array(Vec::new()),
        _ => Value::Null,
    }
}

fn element(
    field: &Field,
    kind: Element,
    wire: u64,
    reader: &mut Reader<'_>,
    within: Within<'_>,
) -> Result<Value, ProtobufError> {
    let wanted = match kind {
        Element::Bool | Element::Int32 | Element::Int64 => 0,
        Element::Double => 1,
        _ => 2,
    };
    expect(wire, wanted, u64::from(field.tag))?;
    match kind {
        Element::Bool => return Ok((reader.varint()? != 0).into()),
        Element::Int32 => return Ok((reader.varint()? as i32).into()),
        Element::Int64 => return Ok((reader.varint()? as i64).into()),
        Element::Double => {
            let raw = reader.take(8)?;
            let number = f64::from_le_bytes(raw.try_into().map_err(|_| ProtobufError::Truncated)?);
            return Ok(serde_json::Number::from_f64(number).map_or(Value::Null, Value::Number));
        }
        _ => {}
    }
    let bytes = reader.bytes()?;
    match kind {
        Element::String => Ok(text(bytes).into()),
        Element::Bytes => Ok(STANDARD.encode(bytes).into()),
        Element::Quantity => Ok(wrapped_text(bytes, 1)?.unwrap_or_else(|| "0".to_owned()).into()),
        Element::Time | Element::MicroTime => read_time(kind, bytes),
        Element::Duration => Ok(time::format_duration(numbers::<1>(bytes)?[0]).into()),
        Element::IntOrString => {
            let [kind, int] = numbers(bytes)?;
            Ok(if kind == 1 { wrapped_text(bytes, 3)?.unwrap_or_default().into() } else { int.into() })
        }
        Element::Raw | Element::FieldsV1 | Element::Json => {
            let raw = wrapped_text(bytes, 1)?.unwrap_or_default();
            if raw.is_empty() {
                return Ok(Value::Null);
            }
            let fault =
                |_| within.room.take().map_or_else(Into::into, |()| ProtobufError::Value(field.name.to_owned()));
            tree::parse(raw.as_bytes(), within.room).map(|(value, _)| value).map_err(fault)
        }
        Element::StringList => {
            let mut list = Vec::new();
            each(bytes, |tag, inner| {
                if tag == 1 {
                    list.push(text(inner).into());
                }
                Ok(())
            })?;
            Ok(Value::Array(list))
        }
        Element::SchemaOrArray(ty) => {
            schema_or(ty, bytes, within, |inner| message(ty, inner, within).map(Value::Object))
        }
        Element::SchemaOrStrings(ty) => schema_or(ty, bytes, within, |inner| Ok(text(inner).into())),
        Element::SchemaOrBool(ty) => {
            let mut schema = None;
            let allows = numbers(bytes)? != [0];
            each(bytes, |tag, inner| {
                if tag == 2 {
                    schema = Some(message(ty, inner, within)?);
                }
                Ok(())
            })?;
            Ok(schema.map_or(Value::Bool(allows), Value::Object))
        }
        Element::Ref(ty) => Ok(Value::Object(message(ty, bytes, within)?)),
        // Scalars were read above.
        Element::Bool | Element::Int32 | Element::Int64 | Element::Double => Ok(Value::Null),
    }
}

fn read_time(kind: Element, bytes: &[u8]) -> Result<Value, ProtobufError> {
    // Go writes a zero time as an empty message.
    if bytes.is_empty() {
        return Ok(Value::Null);
    }
    let [seconds, nanos] = numbers(bytes)?;
    let nanos = i32::try_from(nanos).unwrap_or(0);
    let shown = if kind == Element::Time { time::format_seconds(seconds) } else { time::format_micros(seconds, nanos) };
    Ok(shown.map_or(Value::Null, Value::String))
}

/// Calls `visit` for each length-delimited field; others are skipped.
fn each(bytes: &[u8], mut visit: impl FnMut(u64, &[u8]) -> Result<(), ProtobufError>) -> Result<(), ProtobufError> {
    let mut reader = Reader::new(bytes);
    while let Some((tag, wire)) = reader.key()? {
        if wire == 2 {
            visit(tag, reader.bytes()?)?;
        } else {
            reader.skip(wire)?;
        }
    }
    Ok(())
}

/// The text under a tag.
fn wrapped_text(bytes: &[u8], wanted: u64) -> Result<Option<String>, ProtobufError> {
    let (mut found, mut reader) = (None, Reader::new(bytes));
    while let Some((tag, wire)) = reader.key()? {
        if tag == wanted {
            expect(wire, 2, tag)?;
            found = Some(text(reader.bytes()?));
        } else {
            reader.skip(wire)?;
        }
    }
    Ok(found)
}

/// The numbers under the first tags; 0 if absent.
fn numbers<const TAGS: usize>(bytes: &[u8]) -> Result<[i64; TAGS], ProtobufError> {
    let (mut found, mut reader) = ([0; TAGS], Reader::new(bytes));
    while let Some((tag, wire)) = reader.key()? {
        match (1..).zip(&mut found).find(|(own, _)| *own == tag) {
            Some((_, number)) => *number = expect(wire, 0, tag).and_then(|()| reader.varint())? as i64,
            None => reader.skip(wire)?,
        }
    }
    Ok(found)
}

fn schema_or(
    ty: TypeId,
    bytes: &[u8],
    within: Within<'_>,
    item: impl Fn(&[u8]) -> Result<Value, ProtobufError>,
) -> Result<Value, ProtobufError> {
    let (mut schema, mut list) = (None, Vec::new());
    each(bytes, |tag, inner| {
        match tag {
            1 => schema = Some(message(ty, inner, within)?),
            2 => list.push(item(inner)?),
            _ => {}
        }
        Ok(())
    })?;
    Ok(schema.map_or(Value::Array(list), Value::Object))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::protobuf::{decode, encode};

    fn pod() -> TypeId {
        crate::schema::kind_type("", "v1", "Pod").expect("a type")
    }

    #[test]
    fn one_message_behind_another_is_merged_into_it() {
        let first =
            json!({"metadata": {"name": "a", "labels": {"a": "1"}, "finalizers": ["a"]}, "spec": {"priority": 1}});
        let first = encode(pod(), &first).expect("a pod");
        // A label, a finalizer, and an empty name.
        let second = b"\x0a\x0d\x5a\x06\x0a\x01b\x12\x012\x72\x01b\x0a\x00";
        let read = decode(pod(), &[&first[..], second].concat()).expect("a pod");
        assert_eq!(read["metadata"], json!({"labels": {"a": "1", "b": "2"}, "finalizers": ["a", "b"]}));
        assert_eq!(read["spec"]["priority"], 1);
    }

    #[test]
    fn a_time_or_amount_of_another_wire_type_is_not_taken_for_zero() {
        // `creationTimestamp` with seconds as bytes; `overhead` with an amount as a number.
        assert_eq!(decode(pod(), b"\x0a\x04\x42\x02\x0a\x00"), Err(ProtobufError::WireType(2, 1)));
        assert_eq!(decode(pod(), b"\x12\x07\x82\x02\x04\x12\x02\x08\x01"), Err(ProtobufError::WireType(0, 1)));
    }
}
