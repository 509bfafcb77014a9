//! JSON that a field holds as bytes (`RawExtension`).
//!
//! kube-apiserver hands such bytes back as they came, and Go's programs count on it: kube-controller-manager knows a DaemonSet's
//! revision by comparing them with what it would write. Here they are a tree like all else, so they are spelled as Go spells them.
//!
//! Source: Go's `encoding/json`, `HTMLEscape`.

use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::decode::tree::{self, Room};

/// How keys begin that `serde_json` takes for its own: an object that has one first is read as something else, or not at all.
pub const RESERVED: &str = "$serde_json::private::";

/// Reads JSON that comes from outside, wherever no [decoder](crate::decode) has seen it.
///
/// `serde_json` reads the text under one of its own keys as another document, with a new bound on depth: a hundred kilobytes of
/// these within each other overflow the stack, which ends the process.
///
/// # Errors
/// `serde_json`'s, or that a key begins with [`RESERVED`].
pub fn read<T: DeserializeOwned>(json: impl AsRef<[u8]>) -> Result<T, serde_json::Error> {
    let json = json.as_ref();
    if has_reserved_key(json) {
        return Err(serde::de::Error::custom(format_args!("no key may begin with {RESERVED}")));
    }
    serde_json::from_slice(json)
}

/// Whether a key begins with [`RESERVED`], as far as bytes are JSON at all: for those that somebody else is about to [`read`].
#[must_use]
pub fn has_reserved_key(json: &[u8]) -> bool {
    // Any of its letters may be escaped.
    let is_plain = str::from_utf8(json).is_ok_and(|text| !text.contains(RESERVED) && !text.contains(r"\u00"));
    !is_plain && tree::parse(json, &Room::unbounded()).is_err_and(|error| error.is_data())
}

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
    fn no_text_is_read_as_another_document() {
        for key in ["$serde_json::private::RawValue", r"\u0024serde_json::private::RawValue"] {
            let text = format!(r#"[{{"{key}": "[]"}}]"#);
            assert_eq!(from_str(&text).ok(), Some(json!([[]])), "serde_json does that");
            assert!(super::read::<serde_json::Value>(&text).is_err());
        }
        assert_eq!(super::read(r#"{"\u0061": "$serde_json::private::"}"#).ok(), Some(json!({"a": super::RESERVED})));
    }

    #[test]
    fn what_go_wrote_comes_back_byte_for_byte() {
        let written = r#"{"a":null,"z":["a \u0026\u0026 b \u003c c \u003e d","é\t\u2028\\u003c"]}"#;
        let data: serde_json::Value = from_str(written).expect("JSON");
        let object = json!({"apiVersion": "apps/v1", "kind": "ControllerRevision", "data": data});
        let bytes = encode_object(&object).expect("protobuf");
        assert!(String::from_utf8_lossy(&bytes).contains(written));
    }
}
