//! JSON that a field holds as bytes (`RawExtension`).
//!
//! kube-apiserver hands such bytes back as they came, and Go's programs count on it: kube-controller-manager knows a DaemonSet's
//! revision by comparing them with what it would write. Here they are a tree like all else, so they are spelled as Go spells them.
//!
//! Source: Go's `encoding/json`, `HTMLEscape`.

use serde_json::Value;

/// How keys begin that `serde_json` takes for its own: an object that has one first is read as something else, or not at all.
pub const RESERVED: &str = "$serde_json::private::";

/// What `json.Marshal` makes of a value, whose objects are maps: members are sorted by name.
pub fn spell(value: &Value) -> String {
    let mut text = String::new();
    // These occur only within strings, and never as part of an escape.
    for letter in value.to_string().chars() {
        match letter {
            '<' | '>' | '&' | '\u{2028}' | '\u{2029}' => text += &format!("\\u{:04x}", u32::from(letter)),
            _ => text.push(letter),
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::{from_str, json};

    use crate::protobuf::encode_object;

    #[test]
    fn what_go_wrote_comes_back_byte_for_byte() {
        let written = r#"{"a":null,"z":["a \u0026\u0026 b \u003c c \u003e d","é\t\u2028\\u003c"]}"#;
        let data: serde_json::Value = from_str(written).expect("JSON");
        let object = json!({"apiVersion": "apps/v1", "kind": "ControllerRevision", "data": data});
        let bytes = encode_object(&object).expect("protobuf");
        assert!(String::from_utf8_lossy(&bytes).contains(written));
    }
}
