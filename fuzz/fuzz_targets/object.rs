//! Objects as JSON or YAML: what is decoded is decoded again to the same, and a second time without a warning.
#![no_main]

use api::decode::{Validation, json, yaml};
use api::gvk::GroupVersionKind;
use api::protobuf::{self, Transcoder};
use api::schema::{TypeId, kind_type};
use fuzz::{choose, same};
use libfuzzer_sys::fuzz_target;

/// The type that an object names, or else that a number names.
fn type_of(bytes: &[u8], number: usize) -> Option<TypeId> {
    let named = json(bytes, None, Validation::Ignore).ok().and_then(|decoded| {
        let kind = GroupVersionKind::of(&decoded.object);
        kind_type(&kind.group, &kind.version, &kind.kind)
    });
    named.or_else(|| TypeId::all().nth(number * 8 % api::schema::type_count()))
}

fuzz_target!(|bytes: &[u8]| {
    let Some((which, rest)) = choose(bytes) else { return };
    let ty = type_of(rest, which);
    // J2: a store may hold anything.
    let _ = ty.map(|ty| Transcoder::default().transcode(ty, rest, "1", &mut Vec::new()));
    let decode = if which == usize::from(b'y') { yaml } else { json };
    let Ok(decoded) = decode(rest, ty, Validation::Warn) else { return };
    let text = serde_json::to_vec(&decoded.object).expect("a tree has a text");
    let again = json(&text, ty, Validation::Strict).expect("what was decoded is an object");
    same(&again.object, &decoded.object, "an object");
    assert_eq!(api::cursor::Cursor::new(&text).skip(), Some(&text[..]), "J1");
    // With a tree or without, its protobuf says the same.
    let Some((ty, Ok(encoded))) = ty.map(|ty| (ty, protobuf::encode(ty, &decoded.object))) else { return };
    let metadata = &decoded.object["metadata"];
    if ty.field("metadata").is_some() && !metadata.is_object() {
        return;
    }
    let (version, mut transcoded) = (metadata["resourceVersion"].as_str().unwrap_or(""), Vec::new());
    let written = Transcoder::default().transcode(ty, &text, version, &mut transcoded);
    written.expect("what can be encoded can be transcoded");
    same(&protobuf::decode(ty, &transcoded).ok(), &protobuf::decode(ty, &encoded).ok(), "a message");
    let mut transcoder = Transcoder::default();
    for before in [rest, &text] {
        let (_, mut behind) = (transcoder.transcode(ty, before, version, &mut Vec::new()), Vec::new());
        assert!(transcoder.transcode(ty, &text, version, &mut behind).is_ok() && behind == transcoded, "T1");
    }
});
