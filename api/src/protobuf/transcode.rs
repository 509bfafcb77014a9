//! JSON text to protobuf without a tree between them.
//!
//! Problem. Objects are stored as JSON and client-go lists them as protobuf; making and freeing a tree of each is most of
//!          what that costs.
//! Idea.    Fields may come in any order on the wire, and two parts of one message are merged by their reader. So each member
//!          is written as the parser meets it, and a member of an embedded struct in a message of its own.

use std::fmt;

use serde::Deserialize as _;
use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::Value;
use serde_json::value::RawValue;

use super::{ProtobufError, write};
use crate::schema::{Element, Field, Shape, TypeId, Wire};

/// Appends the message of an object's JSON. It decodes to what that of [`super::encode`] does.
///
/// # Errors
/// If the text is no object of the type.
pub fn transcode(ty: TypeId, json: &[u8], out: &mut Vec<u8>) -> Result<(), ProtobufError> {
    // Checked once, and not string by string.
    let json = std::str::from_utf8(json).map_err(|_| ProtobufError::Utf8)?;
    let written = serde_json::Deserializer::from_str(json).deserialize_map(Members { ty, out });
    written.map_err(|error| ProtobufError::Value(format!("{} ({error})", ty.name())))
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

/// The members of a struct.
struct Members<'a> {
    ty: TypeId,
    out: &'a mut Vec<u8>,
}

impl<'de> Visitor<'de> for Members<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.ty.name())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<(), A::Error> {
        while let Some(name) = members.next_key::<&str>()? {
            member(self.ty, name, &mut members, self.out)?;
        }
        Ok(())
    }
}

fn member<'de, A: MapAccess<'de>>(ty: TypeId, name: &str, members: &mut A, out: &mut Vec<u8>) -> Result<(), A::Error> {
    for step in ty.wire() {
        match *step {
            Wire::Embedded(tag, inner) if inner.field(name).is_some() => {
                return delimited(tag, out, |out| member(inner, name, members, out));
            }
            Wire::Field(index) if ty.fields()[usize::from(index)].name == name => {
                let field = &ty.fields()[usize::from(index)];
                return members.next_value_seed(Part { field, tag: field.tag, shape: field.shape, out });
            }
            _ => {}
        }
    }
    members.next_value::<IgnoredAny>().map(drop)
}

/// What a field holds, or an element of that.
struct Part<'a> {
    field: &'static Field,
    tag: u32,
    shape: Shape,
    out: &'a mut Vec<u8>,
}

impl<'de> DeserializeSeed<'de> for Part<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, json: D) -> Result<(), D::Error> {
        match self.shape {
            Shape::List(_) | Shape::Map(_) | Shape::One(Element::String | Element::Ref(_)) => {
                json.deserialize_any(self)
            }
            Shape::One(Element::FieldsV1) => {
                let text = <&RawValue>::deserialize(json)?.get();
                delimited(self.tag, self.out, |out| write::bytes(1, text.as_bytes(), out));
                Ok(())
            }
            Shape::One(kind) => match Value::deserialize(json)? {
                Value::Null if matches!(self.field.shape, Shape::One(_)) => Ok(()),
                value => write::element(self.field, self.tag, kind, &value, 0, self.out).map_err(Error::custom),
            },
        }
    }
}

impl<'de> Visitor<'de> for Part<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.field.name)
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<(), E> {
        if self.shape != Shape::One(Element::String) {
            return Err(E::custom(self.field.name));
        }
        write::bytes(self.tag, text.as_bytes(), self.out);
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<(), A::Error> {
        let Self { field, tag, shape: Shape::List(kind), out } = self else {
            return Err(Error::custom(self.field.name));
        };
        while list.next_element_seed(Part { field, tag, shape: Shape::One(kind), out })?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let Self { field, tag, shape, out } = self;
        match shape {
            Shape::One(Element::Ref(ty)) => delimited(tag, out, |out| Members { ty, out }.visit_map(map)),
            Shape::Map(kind) => {
                while let Some(key) = map.next_key::<String>()? {
                    delimited(tag, out, |out| {
                        write::bytes(1, key.as_bytes(), out);
                        map.next_value_seed(Part { field, tag: 2, shape: Shape::One(kind), out })
                    })?;
                }
                Ok(())
            }
            _ => Err(Error::custom(field.name)),
        }
    }
}
