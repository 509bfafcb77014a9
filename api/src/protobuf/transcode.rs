//! JSON text to protobuf without a tree between them.
//!
//! Problem. Objects are stored as JSON and client-go lists them as protobuf; making and freeing a tree of each is most of
//!          what that costs.
//! Idea.    Fields may come in any order on the wire, and two parts of one message are merged by their reader. So each member
//!          is written as it is met, and a member of an embedded struct in a message of its own.
//!          The pods of a controller follow each other in a list, and differ in little. A member that is, byte for byte, what stood in
//!          its place before isn't read again, not even its name.
//!
//! Invariants
//!   T1  What is written for an object doesn't depend on those before it.
//!   T2  What is remembered takes a megabyte at most, and one member.

use std::str::FromStr;

use super::ProtobufError;
use super::write::{self, delimited, delimited_long};
use crate::cursor::Cursor;
use crate::schema::{Element, Field, Shape, TypeId, Wire};

/// What null begins with, and no other value.
const NULL: u8 = b'n';
/// Of a member, as JSON, that is remembered.
const MEMBER_BYTES_MAX: usize = 16 << 10;
const MEMORY_BYTES_MAX: usize = 1 << 20;
/// Bits of a place's hash that say where its member is remembered. A pod has one or two hundred.
const SLOT_BITS: u32 = 10;
/// A member that was another twice in a row is remembered only once in so many times: to copy it costs as much as to pass it on.
const RETRY_EVERY: u8 = 8;
/// The tag of `resourceVersion` in `ObjectMeta`.
const VERSION: u32 = 6;

/// Transcodes the objects of a list, one after the other. It keeps about a megabyte of them at most.
#[derive(Debug, Default)]
pub struct Transcoder {
    /// Made for the second object: most are alone.
    slots: Vec<Option<Box<Known>>>,
    /// What their texts take.
    bytes: usize,
    has_begun: bool,
}

/// A member that an object had, and what was written for it.
#[derive(Debug)]
struct Known {
    of: TypeId,
    tag: u32,
    /// Its name and value, then the same in protobuf.
    texts: Vec<u8>,
    json_bytes: usize,
    /// Since it was last of use.
    misses: u8,
}

/// A hash of the tags and indexes that lead to a value. Places that collide only displace each other's members.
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
        simdutf8::basic::from_utf8(json).map_err(|_| ProtobufError::Utf8)?;
        if std::mem::replace(&mut self.has_begun, true) {
            self.slots.resize_with(1 << SLOT_BITS, || None);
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
                return self.member(ty, name, Place(0), json, out).map(drop);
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

    /// A member is expected behind the one that it followed last: where one is missing, only the next isn't found.
    fn message(&mut self, ty: TypeId, place: Place, json: &mut Cursor<'_>, out: &mut Vec<u8>) -> Option<()> {
        if self.slots.is_empty() {
            return json.members(|name, json| self.member(ty, name, place, json, out).map(drop));
        }
        let mut tag = 0;
        json.unnamed_members(|json| {
            let slot = place.below(!tag).slot();
            if let Some(Some(known)) = self.slots.get_mut(slot)
                && known.of == ty
                && let (text, wire) = known.texts.split_at(known.json_bytes)
                && json.skip_known(text)
            {
                out.extend_from_slice(wire);
                (tag, known.misses) = (known.tag, 0);
                return Some(());
            }
            let start = out.len();
            let text = json.passed_by(|json| {
                let name = json.name()?;
                self.member(ty, &name, place, json, out).map(|written| tag = written)
            })?;
            self.remember(slot, (ty, tag), text, &out[start..]);
            Some(())
        })
    }

    fn remember(&mut self, slot: usize, (of, tag): (TypeId, u32), json: &[u8], wire: &[u8]) {
        if self.bytes > MEMORY_BYTES_MAX {
            self.slots.fill_with(|| None);
            self.bytes = 0;
        }
        let Some(slot) = self.slots.get_mut(slot).filter(|_| json.len() <= MEMBER_BYTES_MAX) else { return };
        let known =
            slot.get_or_insert_with(|| Box::new(Known { of, tag, texts: Vec::new(), json_bytes: 0, misses: 0 }));
        known.misses = known.misses.wrapping_add(1);
        if known.misses <= 2 || known.misses.is_multiple_of(RETRY_EVERY) {
            (known.of, known.tag, known.json_bytes) = (of, tag, json.len());
            self.bytes -= known.texts.capacity();
            known.texts.clear();
            known.texts.reserve_exact(json.len() + wire.len());
            known.texts.extend_from_slice(json);
            known.texts.extend_from_slice(wire);
            self.bytes += known.texts.capacity();
        }
    }

    /// Writes the value of a member, and gives its tag; 0 if protobuf hasn't the field.
    fn member(
        &mut self,
        ty: TypeId,
        name: &[u8],
        place: Place,
        json: &mut Cursor<'_>,
        out: &mut Vec<u8>,
    ) -> Option<u32> {
        let Some((field, wire)) = ty.wired(name) else { return json.skip().map(|_| 0) };
        match (wire, json.peek()?, field.shape) {
            (Wire::Embedded(tag, inner), ..) => {
                delimited(tag, out, |out| self.member(inner, name, place.below(tag), json, out)).map(drop)
            }
            (_, NULL, _) => json.skip().map(drop),
            (_, b'{' | b'[', _) => self.elements(field, place.below(field.tag), json, out),
            (_, _, Shape::One(kind)) => leaf(field, field.tag, kind, json, out),
            (_, _, Shape::List(_) | Shape::Map(_)) => None,
        }?;
        Some(field.tag)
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
        let seconds = prop::option::of(prop_oneof![Just(1), Just(12)]);
        let container = (words(), words(), seconds).prop_map(|(command, args, seconds)| {
            let probe = json!({"exec": {"command": command}, "periodSeconds": seconds});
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

    /// T1: the same bytes are another field of another type.
    #[test]
    fn a_member_is_known_only_in_its_own_type() {
        let json = br#"{"metadata":{},"spec":{"nodeName":"a"}}"#;
        let mut transcoder = Transcoder::default();
        for (group, kind) in [("", "Pod"), ("", "Pod"), ("storage.k8s.io", "VolumeAttachment"), ("", "Node")] {
            let (ty, mut alone, mut behind) = (kind_type(group, "v1", kind).expect("a kind"), Vec::new(), Vec::new());
            Transcoder::default().transcode(ty, json, "1", &mut alone).expect("an object");
            transcoder.transcode(ty, json, "1", &mut behind).expect("an object");
            assert_eq!(alone, behind, "{kind}");
        }
    }

    /// T2.
    #[test]
    fn many_large_members_are_not_all_remembered() {
        let containers = vec![json!({"image": "x".repeat(MEMBER_BYTES_MAX - 20)}); 200];
        let json = json!({"metadata": {}, "spec": {"containers": containers}}).to_string();
        let (ty, mut transcoder) = (kind_type("", "v1", "Pod").expect("a kind"), Transcoder::default());
        for _ in 0..3 {
            transcoder.transcode(ty, json.as_bytes(), "1", &mut Vec::new()).expect("a pod");
        }
        let taken: usize = transcoder.slots.iter().flatten().map(|known| known.texts.capacity()).sum();
        assert!(taken <= MEMORY_BYTES_MAX + 2 * MEMBER_BYTES_MAX, "{taken}");
    }
}
