//! JSON text to protobuf without a tree between them.
//!
//! Problem. Objects are stored as JSON and client-go lists them as protobuf; making and freeing a tree of each is most of
//!          what that costs.
//! Idea.    Fields may come in any order on the wire, and two parts of one message are merged by their reader. So each member
//!          is written as it is met, and a member of an embedded struct in a message of its own.
//!          The pods of a controller follow each other in a list, and differ in little. A part that is, byte for byte, what stood in
//!          its place before isn't read again.
//!
//! Invariant
//!   T1  What is written for an object doesn't depend on those before it.

use std::ops::RangeInclusive;
use std::str::FromStr;

use super::ProtobufError;
use super::write::{self, delimited, delimited_long};
use crate::cursor::Cursor;
use crate::schema::{Element, Field, Shape, TypeId, Wire};

/// What null begins with, and no other value.
const NULL: u8 = b'n';
/// Of a list or object, as JSON, that is worth remembering.
const PART_BYTES: RangeInclusive<usize> = 64..=16 << 10;
/// Bits of a place's hash that say where its part is remembered.
const SLOT_BITS: u32 = 7;
/// A part that was another twice in a row is remembered only once in so many times: to copy it costs as much as to pass it on.
const RETRY_EVERY: u8 = 8;
/// The tag of `resourceVersion` in `ObjectMeta`.
const VERSION: u32 = 6;

/// Transcodes the objects of a list, one after the other. It keeps 128 parts of them at most, of up to 16 KiB in JSON.
#[derive(Debug, Default)]
pub struct Transcoder {
    /// Made for the second object: most are alone.
    parts: Vec<Part>,
    has_begun: bool,
}

/// A list or object that a field held last, and what was written for it.
#[derive(Debug, Default)]
struct Part {
    field: Option<&'static Field>,
    json: Vec<u8>,
    wire: Vec<u8>,
    /// Since it was last of use.
    misses: u8,
}

/// A hash of the tags and indexes that lead to a value. Places that collide only displace each other's parts.
#[derive(Clone, Copy)]
struct Place(u32);

impl Place {
    /// Source: Knuth, TAOCP §6.4, multiplicative hashing.
    fn below(self, step: u32) -> Self {
        Self((self.0.rotate_left(5) ^ step).wrapping_mul(0x9e37_79b9))
    }

    fn slot(self) -> usize {
        (self.0 >> (u32::BITS - SLOT_BITS)) as usize
    }
}

impl Transcoder {
    /// Appends the message of a stored object's JSON, with a resourceVersion in its `ObjectMeta`. It decodes to what that of
    /// [`super::encode`] does. Of a type that is metadata alone no more is read.
    ///
    /// # Errors
    /// If the text is no object of the type, or lacks its `ObjectMeta`. Something may have been appended.
    pub fn transcode(
        &mut self,
        ty: TypeId,
        json: &[u8],
        version: &str,
        out: &mut Vec<u8>,
    ) -> Result<(), ProtobufError> {
        // Checked once, and not string by string.
        str::from_utf8(json).map_err(|_| ProtobufError::Utf8)?;
        if std::mem::replace(&mut self.has_begun, true) {
            self.parts.resize_with(1 << SLOT_BITS, Part::default);
        }
        let mut cursor = Cursor::new(json);
        let written = self.object(ty, version, &mut cursor, out);
        written.ok_or_else(|| ProtobufError::Value(format!("{} (at byte {})", ty.name(), json.len() - cursor.left())))
    }

    fn object(&mut self, ty: TypeId, version: &str, json: &mut Cursor<'_>, out: &mut Vec<u8>) -> Option<()> {
        let (tag, metadata) = match ty.wired(b"metadata").map(|(field, _)| (field.tag, field.shape)) {
            Some((tag, Shape::One(Element::Ref(inner)))) if inner.name() == "ObjectMeta" => (tag, inner),
            _ => return self.message(ty, Place(0), json, out),
        };
        let (is_partial, mut has_metadata) = (ty.wire().len() == 1, false);
        let end = json.members(|name, json| {
            if name != b"metadata" {
                return self.member(ty, name, Place(0), json, out);
            }
            delimited_long(tag, out, |out| {
                let written = self.message(metadata, Place(0).below(tag), json, out);
                written.map(|()| write::bytes(VERSION, version.as_bytes(), out))
            })?;
            has_metadata = true;
            (!is_partial).then_some(())
        });
        (has_metadata && (is_partial || end.is_some())).then_some(())
    }

    fn message(&mut self, ty: TypeId, place: Place, json: &mut Cursor<'_>, out: &mut Vec<u8>) -> Option<()> {
        json.members(|name, json| self.member(ty, name, place, json, out))
    }

    fn member(
        &mut self,
        ty: TypeId,
        name: &[u8],
        place: Place,
        json: &mut Cursor<'_>,
        out: &mut Vec<u8>,
    ) -> Option<()> {
        match (ty.wired(name), json.peek()?) {
            (Some((_, Wire::Embedded(tag, inner))), _) => {
                delimited(tag, out, |out| self.member(inner, name, place.below(tag), json, out))
            }
            (None, _) | (_, NULL) => json.skip().map(drop),
            (Some((field, _)), b'{' | b'[') => self.part(field, place.below(field.tag), json, out),
            (Some((field, _)), _) => match field.shape {
                Shape::One(kind) => leaf(field, field.tag, kind, json, out),
                Shape::List(_) | Shape::Map(_) => None,
            },
        }
    }

    /// T1: a list or object ends with its own bracket, so what begins with all its bytes is the same.
    fn part(&mut self, field: &'static Field, place: Place, json: &mut Cursor<'_>, out: &mut Vec<u8>) -> Option<()> {
        if let Some(last) = self.parts.get_mut(place.slot())
            && last.field.is_some_and(|last| std::ptr::eq(last, field))
            && json.skip_known(&last.json)
        {
            last.misses = 0;
            out.extend_from_slice(&last.wire);
            return Some(());
        }
        let start = out.len();
        let read = json.passed_by(|json| self.elements(field, place, json, out))?;
        if let Some(last) = self.parts.get_mut(place.slot()).filter(|_| PART_BYTES.contains(&read.len())) {
            last.misses = last.misses.wrapping_add(1);
            if last.misses <= 2 || last.misses.is_multiple_of(RETRY_EVERY) {
                last.field = Some(field);
                read.clone_into(&mut last.json);
                out[start..].clone_into(&mut last.wire);
            }
        }
        Some(())
    }

    fn elements(&mut self, field: &Field, mut place: Place, json: &mut Cursor<'_>, out: &mut Vec<u8>) -> Option<()> {
        let mut element = |tag, json: &mut Cursor<'_>, out: &mut Vec<u8>| {
            place = place.below(0);
            match field.shape.element() {
                Element::String | Element::Ref(_) if json.peek()? == NULL => json.skip().map(drop),
                Element::Ref(ty) => delimited(tag, out, |out| self.message(ty, place, json, out)),
                kind => leaf(field, tag, kind, json, out),
            }
        };
        match field.shape {
            Shape::One(_) => element(field.tag, json, out),
            Shape::List(_) => json.elements(|json| element(field.tag, json, out)),
            Shape::Map(_) => json.members(|key, json| {
                delimited(field.tag, out, |out| {
                    write::bytes(1, key, out);
                    element(2, json, out)
                })
            }),
        }
    }
}

/// What has no fields of its own. Only what most bytes are of is written here; the rest is as from a tree.
#[inline]
fn leaf(field: &Field, tag: u32, kind: Element, json: &mut Cursor<'_>, out: &mut Vec<u8>) -> Option<()> {
    match kind {
        Element::String => json.text().map(|text| write::bytes(tag, &text, out)),
        Element::FieldsV1 => json.skip().map(|owned| delimited_long(tag, out, |out| write::bytes(1, owned, out))),
        Element::Quantity if json.peek()? == b'"' => {
            json.text().map(|text| delimited(tag, out, |out| write::bytes(1, &text, out)))
        }
        Element::Time if json.peek()? == b'"' => {
            delimited(tag, out, |out| write::moment(kind, str::from_utf8(&json.text()?).ok()?, out))
        }
        Element::Int32 | Element::Int64 => plain(json).map(|number| write::number(tag, number, out)),
        Element::Bool => plain::<bool>(json).map(|is| write::number(tag, is.into(), out)),
        _ => write::element(field, tag, kind, &json.tree()?, 0, out).ok(),
    }
}

/// A value that Rust spells as JSON does.
fn plain<T: FromStr>(json: &mut Cursor<'_>) -> Option<T> {
    str::from_utf8(json.skip()?).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::*;
    use crate::schema::kind_type;

    /// Of so few parts that the same comes again, also in other fields and as the beginning of a longer one.
    fn pod() -> impl Strategy<Value = Value> {
        let words = || prop::collection::vec("x{64}y?", 0..3);
        let container = (words(), words(), prop::option::of(1..3)).prop_map(|(command, args, port)| {
            let probe = json!({"exec": {"command": command}, "periodSeconds": port});
            json!({"command": command, "args": args, "livenessProbe": probe, "startupProbe": probe})
        });
        prop::collection::vec(container, 0..20)
            .prop_map(|all| json!({"metadata": {}, "spec": {"containers": all, "initContainers": all}}))
    }

    proptest! {
        /// T1.
        #[test]
        fn an_object_is_written_alike_whatever_came_before(pods in prop::collection::vec((pod(), 1..3), 1..4)) {
            let (ty, mut transcoder) = (kind_type("", "v1", "Pod").expect("a kind"), Transcoder::default());
            for json in pods.into_iter().flat_map(|(pod, times)| vec![pod.to_string().into_bytes(); times as usize]) {
                prop_assert!(transcoder.transcode(ty, &json[..json.len() / 2], "1", &mut Vec::new()).is_err());
                let (mut alone, mut behind) = (Vec::new(), Vec::new());
                Transcoder::default().transcode(ty, &json, "1", &mut alone)?;
                transcoder.transcode(ty, &json, "1", &mut behind)?;
                prop_assert!(alone == behind);
            }
        }
    }
}
