//! A watch in protobuf, as its client reads it.

use prost::Message as _;
use serde_json::{Value, json};

#[derive(prost::Message)]
struct WatchEvent {
    #[prost(string, tag = "1")]
    kind: String,
    #[prost(message, tag = "2")]
    object: Option<Vec<u8>>,
}

/// Of frames that each stand behind their length.
pub(crate) fn events(mut bytes: &[u8]) -> Vec<Value> {
    let mut events = Vec::new();
    while let Some((length, rest)) = bytes.split_first_chunk() {
        let frame;
        (frame, bytes) = rest.split_at(u32::from_be_bytes(*length) as usize);
        let event = WatchEvent::decode(frame).expect("an event");
        let object = api::protobuf::decode_object(&event.object.expect("an object")).expect("an envelope");
        events.push(json!({"type": event.kind, "object": object}));
    }
    events
}
