//! How an object lies in the store: JSON in one canonical order, so that an
//! answer can be spliced from the stored bytes without decoding them.
//!
//! Stored bytes begin `{"kind":K,"apiVersion":V,"metadata":{"name":…` and never
//! hold a resourceVersion: that is the store's mod revision, put in when read.
//!
//! Invariants
//!   S1  `metadata` is the third key and is never empty (it has a name).
//!   S2  No `metadata.resourceVersion` in stored bytes.
//!   S3  They can be read again: see [`objection`].

use std::ops::Range;

use crate::{meta, sparse};
use api::cursor::Cursor;
use api::decode::{BRANCHES_MAX, FULL_OBJECT};
use api::raw::RESERVED;
use bytes::{BufMut, Bytes};
use memchr::memmem;
use serde::ser::{Serialize, SerializeMap as _, Serializer};
use serde_json::Value;

/// Levels of objects and lists in each other. `serde_json` reads 127, and a list, a table or a review lies around an object.
const NESTING_MAX: usize = 120;
const _: () = assert!(NESTING_MAX < api::protobuf::DEPTH_MAX, "S3: each level may be a message");
/// Bytes that a usual object takes at most: room is made for it at once.
const USUAL_BYTES: usize = 2048;
/// Who owns what of a new object takes about such a part of it.
const OWNED_PART: usize = 4;
const OWNERS: &[u8] = b",\"managedFields\":[";

/// An object's metadata in the order of the store, without copying it.
struct Metadata<'a>(&'a Value);

impl Serialize for Metadata<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("name", meta::name(self.0))?;
        for (key, value) in meta::metadata(self.0).into_iter().flatten() {
            if key != "name" && key != "resourceVersion" {
                map.serialize_entry(key, value)?;
            }
        }
        map.end()
    }
}

/// Appends a member of an object, and the comma or brace before it.
fn member(before: &[u8], name: &str, value: &impl Serialize, out: &mut Vec<u8>) {
    out.extend_from_slice(before);
    // Writing a tree of JSON values to memory cannot fail.
    let _ = serde_json::to_writer(&mut *out, name);
    out.push(b':');
    let _ = serde_json::to_writer(out, value);
}

/// Encodes an object for the store, without its resourceVersion. `managed_fields`, as JSON, are put in, if it has none itself.
///
/// # Panics
/// If the object has no `metadata.name`: callers validate names before they store.
pub fn encode(object: &Value, api_version: &str, kind: &str, managed_fields: Option<&str>) -> Bytes {
    assert!(!meta::name(object).is_empty(), "S1: an object without a name reached the store");
    let mut out = Vec::with_capacity(USUAL_BYTES + managed_fields.map_or(0, |owned| owned.len() * OWNED_PART));
    member(b"{", "kind", &kind, &mut out);
    member(b",", "apiVersion", &api_version, &mut out);
    member(b",", "metadata", &Metadata(object), &mut out);
    if let Some(managed_fields) = managed_fields {
        // Into the metadata, which has a name already.
        out.pop();
        out.extend_from_slice(b",\"managedFields\":");
        out.extend_from_slice(managed_fields.as_bytes());
        out.push(b'}');
    }
    for (key, value) in object.as_object().into_iter().flatten() {
        match key.as_str() {
            "kind" | "apiVersion" | "metadata" => {}
            // Its bytes are compared, also by those who read JSON.
            "data" if kind == "ControllerRevision" => {
                out.extend_from_slice(b",\"data\":");
                out.extend_from_slice(api::raw::spell(value).as_bytes());
            }
            _ => member(b",", key, value, &mut out),
        }
    }
    out.push(b'}');
    out.into()
}

/// S3: why JSON couldn't be read again. Reading requests doesn't see to it: `managedFields` are deeper than their object,
/// protobuf brings JSON in pieces, and a patch's path makes keys.
pub fn objection(json: &[u8]) -> Option<String> {
    let (mut depth, mut rest) = (0_usize, json);
    while let [byte, behind @ ..] = rest {
        rest = if *byte == b'"' { &rest[Cursor::new(rest).skip()?.len()..] } else { behind };
        match byte {
            b'"' if behind.starts_with(RESERVED.as_bytes()) && rest.starts_with(b":") => {
                return Some(format!("no key may begin with {RESERVED}"));
            }
            b'{' | b'[' if depth == NESTING_MAX => {
                return Some(format!("an object may be nested {NESTING_MAX} levels deep, its managedFields included"));
            }
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    None
}

/// Whether JSON has more objects and lists than a request may bring: patches could add up to that, and nobody could put it back.
pub fn is_too_branched(json: &[u8]) -> bool {
    // None takes fewer bytes than it counts as.
    if json.len() <= BRANCHES_MAX {
        return false;
    }
    let (mut branches, mut rest) = (0, json);
    while let [byte, behind @ ..] = rest {
        let token = if *byte == b'"' { Cursor::new(rest).skip().map_or(1, <[u8]>::len) } else { 1 };
        branches += match (byte, behind) {
            (b'{', [b'}', ..]) | (b'[', _) => 1,
            (b'{', _) => FULL_OBJECT,
            _ => 0,
        };
        rest = &rest[token..];
    }
    branches > BRANCHES_MAX
}

/// Decodes stored bytes and puts the resourceVersion in.
///
/// # Errors
/// If the bytes are not a JSON object: the store was written by something else.
pub fn decode(stored: &[u8], revision: i64) -> Result<Value, serde_json::Error> {
    let mut object = Value::Object(serde_json::from_slice(stored)?);
    meta::set(&mut object, "resourceVersion", revision.to_string());
    Ok(object)
}

/// As [`decode`], with `managedFields` apart, as JSON: they have more maps than all else, and most writes only hand them on.
/// `None` if the bytes are no object's.
pub fn decode_apart(stored: &[u8], revision: i64) -> Option<(Value, Option<&str>)> {
    let (mut object, owned) = sparse::decode_but(stored, &["metadata", "managedFields"])?;
    meta::set(&mut object, "resourceVersion", revision.to_string());
    Some((object, owned))
}

/// Whether stored bytes are those of an object that is being deleted. `None` if they are no object's.
pub fn is_deleting(stored: &[u8]) -> Option<bool> {
    let metadata = Cursor::new(stored).member("metadata")??;
    Some(Cursor::new(metadata).member("deletionTimestamp")?.is_some_and(|time| time != b"null"))
}

/// Whether stored bytes are those of the object with this uid.
pub fn has_uid(stored: &[u8], uid: &str) -> bool {
    let found = || Cursor::new(metadata(stored)?.member("uid")??).text();
    *found().unwrap_or_default() == *uid.as_bytes()
}

/// The labels of stored bytes as the JSON that they are; nothing behind them is read. `None` if the bytes are in another form.
pub fn labels(stored: &[u8]) -> Option<&str> {
    str::from_utf8(metadata(stored)?.member("labels")?.unwrap_or(b"{}")).ok()
}

fn metadata(stored: &[u8]) -> Option<Cursor<'_>> {
    Some(Cursor::new(&stored[metadata_start(stored)? - 1..]))
}

/// Where the stored bytes' metadata begins, just behind its brace.
fn metadata_start(stored: &[u8]) -> Option<usize> {
    const OPEN: &[u8] = b"\"metadata\":{";
    // kind and apiVersion come first and are short: metadata opens early or the form is another.
    let head = &stored[..stored.len().min(256)];
    memchr::memchr_iter(b'{', head).map(|at| at + 1).find(|behind| head[..*behind].ends_with(OPEN))
}

/// Appends the object as it is served: stored bytes with the resourceVersion spliced in.
///
/// # Errors
/// As [`decode`], for bytes that don't begin as an object does.
pub fn write_served(stored: &[u8], revision: i64, out: &mut impl BufMut) -> Result<(), serde_json::Error> {
    write_head(stored, revision, true, out).map(|rest| out.put_slice(rest))
}

/// Appends what that begins with, and returns the stored bytes that are to follow. In a list, built-in kinds aren't typed: they
/// don't say their kind and version.
///
/// # Errors
/// As [`write_served`].
pub(crate) fn write_head<'a>(
    stored: &'a [u8],
    revision: i64,
    is_typed: bool,
    out: &mut impl BufMut,
) -> Result<&'a [u8], serde_json::Error> {
    let Some((head, rest)) = metadata_start(stored).map(|at| stored.split_at(at)) else {
        // Not ours by form, yet JSON: take the long way.
        out.put_slice(decode(stored, revision)?.to_string().as_bytes());
        return Ok(&[]);
    };
    // Who wrote it in another order may have put more than kind and version first.
    let is_canonical = || head.starts_with(b"{\"kind\":") && memchr::memchr_iter(b',', head).count() == 2;
    out.put_slice(if is_typed || !is_canonical() { head } else { b"{\"metadata\":{" });
    out.put_slice(b"\"resourceVersion\":\"");
    out.put_slice(revision.to_string().as_bytes());
    out.put_slice(b"\",");
    Ok(rest)
}

/// Stored bytes without `managedFields`, of which informers have no use and which cost them as much as a third of an object.
pub fn without_owners(stored: &Bytes) -> Bytes {
    // Not by a search: an object that has none may hold one that has.
    let cut = || {
        let owners = metadata(stored)?.member("managedFields")??;
        let list = owners.as_ptr().addr() - stored.as_ptr().addr();
        Some([stored[..=list].strip_suffix(OWNERS)?, &stored[list + owners.len()..]].concat().into())
    };
    cut().unwrap_or_else(|| stored.clone())
}

/// Appends the object's metadata as `PartialObjectMetadata` of a version, such as `v1`, without decoding it. `None`, and nothing
/// appended, if the bytes are in another form.
pub fn write_metadata(stored: &[u8], revision: i64, version: &str, out: &mut impl BufMut) -> Option<()> {
    let metadata = metadata(stored)?.skip()?;
    out.put_slice(b"{\"kind\":\"PartialObjectMetadata\",\"apiVersion\":\"meta.k8s.io/");
    out.put_slice(version.as_bytes());
    out.put_slice(b"\",\"metadata\":{\"resourceVersion\":\"");
    out.put_slice(revision.to_string().as_bytes());
    out.put_slice(b"\",");
    // S1: it has a name at least.
    out.put_slice(&metadata[1..]);
    out.put_u8(b'}');
    Some(())
}

/// Where the text of their `apiVersion` stands in stored bytes.
fn api_version_range(stored: &[u8]) -> Option<Range<usize>> {
    const OPEN: &[u8] = b"\"apiVersion\":\"";
    let head = &stored[..metadata_start(stored).unwrap_or(stored.len())];
    let start = memmem::find(head, OPEN)? + OPEN.len();
    Some(start..start + memchr::memchr(b'"', &head[start..])?)
}

/// The version that bytes are stored in; `None` if they are in another form.
pub fn api_version(stored: &[u8]) -> Option<&str> {
    str::from_utf8(&stored[api_version_range(stored)?]).ok()
}

/// The same bytes with another `apiVersion`; `None` if they are in another form.
pub(crate) fn with_api_version(stored: &[u8], api_version: &str) -> Option<Bytes> {
    let Range { start, end } = api_version_range(stored)?;
    Some([&stored[..start], api_version.as_bytes(), &stored[end..]].concat().into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn what_is_being_deleted_is_seen_without_decoding_it() {
        let stored =
            |metadata: Value| encode(&json!({"metadata": metadata, "spec": {"a": [1]}}), "v1", "Namespace", None);
        assert_eq!(is_deleting(&stored(json!({"name": "n"}))), Some(false));
        assert_eq!(is_deleting(&stored(json!({"name": "n", "deletionTimestamp": "t"}))), Some(true));
        assert_eq!(is_deleting(b"no object"), None);
    }

    #[test]
    fn brackets_in_texts_are_no_levels() {
        let nested = |levels| (0..levels).fold(json!("{["), |inner, _| json!({"]}\"\\": inner})).to_string();
        assert_eq!(objection(nested(NESTING_MAX).as_bytes()), None);
        assert!(objection(nested(NESTING_MAX + 1).as_bytes()).is_some());
    }

    #[test]
    fn what_is_stored_is_counted_as_a_request_is() {
        for (more, is_refused) in [(json!([[], {}]), false), (json!([[], {}, []]), true)] {
            let mut all = vec![json!({"{[\"": "{["}); BRANCHES_MAX / FULL_OBJECT - 1];
            all.push(more);
            let text = Value::from(all).to_string().into_bytes();
            assert_eq!([is_too_branched(&text), api::decode::value(&text).is_err()], [is_refused; 2]);
        }
    }

    #[test]
    fn a_revision_is_served_as_go_wrote_it() {
        let object = json!({"metadata": {"name": "r"}, "data": {"args": ["a && b"]}});
        let stored = encode(&object, "apps/v1", "ControllerRevision", None);
        assert!(stored.ends_with(br#""data":{"args":["a \u0026\u0026 b"]}}"#));
    }

    #[test]
    fn owners_are_left_out() {
        let object = |metadata: Value| {
            encode(&json!({"metadata": metadata, "spec": {"a": [1], "managedFields": [2]}}), "v1", "Pod", None)
        };
        let note = r#"{"x":1,"managedFields":[]}"#;
        let owned = json!({"name": "p", "annotations": {"a": note}, "managedFields": [{"f": ["]"]}], "uid": "u"});
        let plain = json!({"name": "p", "annotations": {"a": note}, "uid": "u"});
        assert_eq!(without_owners(&object(owned)), object(plain.clone()));
        assert_eq!(without_owners(&object(plain.clone())), object(plain));
    }

    #[test]
    fn splicing_equals_decoding() {
        let object = json!({"apiVersion": "v1", "spec": {"metadata": {"x": 1}}, "kind": "Pod",
            "metadata": {"labels": {"a": "b"}, "name": "p", "resourceVersion": "7"}});
        let stored = encode(&object, "v1", "Pod", None);
        assert!(stored.starts_with(br#"{"kind":"Pod","apiVersion":"v1","metadata":{"name":"p","labels""#));
        let mut out = Vec::new();
        write_served(&stored, 42, &mut out).expect("an object");
        let spliced: Value = serde_json::from_slice(&out).expect("valid JSON");
        assert_eq!(spliced, decode(&stored, 42).expect("valid JSON"));
        assert_eq!(meta::resource_version(&spliced), "42");
        out.clear();
        write_metadata(&stored, 42, "v1", &mut out).expect("an object");
        let metadata: Value = serde_json::from_slice(&out).expect("valid JSON");
        assert_eq!(metadata["metadata"], spliced["metadata"]);
        assert_eq!(metadata.as_object().map(serde_json::Map::len), Some(3));
        assert_eq!(write_metadata(b"{}", 42, "v1", &mut out), None);
    }
}
