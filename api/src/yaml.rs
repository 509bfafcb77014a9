//! YAML 1.1, as Kubernetes speaks it. Documents are read by [`crate::decode::yaml`], and written here, by a library that knows 1.2.
//!
//! Source: yaml.org/type/bool.html, int.html, float.html, timestamp.html, merge.html and value.html.

mod events;
mod read;
mod scalar;

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::io;

use serde_json::Value;

pub(crate) use read::parse;

/// Whether some reader of 1.1 may take a text without quotes for something else: `22:22` is 1342 to Python, `0X1F` 31 to Go, and a date
/// is a date to both. It errs towards quotes, but leaves addresses, versions and uids alone.
fn is_ambiguous(text: &str) -> bool {
    let has_only = |text: &str, signs: &str| text.chars().all(|it| it.is_ascii_digit() || signs.contains(it));
    let unsigned = text.trim_start_matches(['-', '+']);
    if !unsigned.starts_with(|first: char| first.is_ascii_digit() || first == '.') {
        return matches!(text, "=" | "<<") || scalar::meaning(text).is_some();
    }
    let is_time = text.find('-') == Some("2006".len()) && has_only(text, "-:.+ TtZz");
    let is_decimal = unsigned != "." && unsigned.matches('.').count() <= 1 && has_only(unsigned, "_:.eE+-");
    let has_radix =
        |digits: &str| digits.starts_with(['x', 'X', 'o', 'O', 'b', 'B']) && has_only(&digits[1..], "_abcdefABCDEF");
    is_time || is_decimal || unsigned.strip_prefix('0').is_some_and(has_radix)
}

/// Of a document. Each line repeats its depth, so it may be a hundred times as long as its JSON.
const BYTES_MAX: usize = 32 << 20;

/// A tree makes too long a document.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("an object is larger than {BYTES_MAX} bytes as YAML; ask for JSON")]
pub struct TooLong;

/// Takes [`BYTES_MAX`].
struct Bounded(Vec<u8>);

impl io::Write for Bounded {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.len() + bytes.len() > BYTES_MAX { Err(io::Error::other(TooLong)) } else { self.0.write(bytes) }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The tree as a document that means the same in both versions.
///
/// # Errors
/// See [`TooLong`].
pub fn to_string(tree: &Value) -> Result<String, TooLong> {
    // The library can't be told to quote, but does so with what looks like a comment. No tree holds its own hash.
    let mark = format!("#{:016x}", BuildHasherDefault::<DefaultHasher>::default().hash_one(tree));
    let mut text = Bounded(Vec::new());
    // A tree of JSON values has string keys and plain scalars: all of it is YAML, and only writing can fail.
    serde_norway::to_writer(&mut text, &marked(tree, &mark)).map_err(|_| TooLong)?;
    Ok(String::from_utf8_lossy(&text.0).replace(&mark, ""))
}

/// With a mark before each text that needs quotes in 1.1.
fn marked(tree: &Value, mark: &str) -> serde_norway::Value {
    let text = |text: &str| [if is_ambiguous(text) { mark } else { "" }, text].concat().into();
    match tree {
        Value::String(word) => text(word),
        Value::Array(list) => list.iter().map(|one| marked(one, mark)).collect(),
        Value::Object(map) => {
            serde_norway::Value::Mapping(map.iter().map(|(key, one)| (text(key), marked(one, mark))).collect())
        }
        other => serde_norway::to_value(other).unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::decode::{self, Validation};

    fn written(tree: &Value) -> String {
        to_string(tree).expect("short")
    }

    fn read(text: &str) -> Value {
        decode::yaml(text.as_bytes(), None, Validation::Strict).expect("YAML").object
    }

    #[test]
    fn only_words_without_quotes_have_their_older_meaning() {
        assert_eq!(read("a: [yes, Off, 0644, 1_000, 1Gi]"), json!({"a": [true, false, 420, 1000, "1Gi"]}));
        assert_eq!(read("a: ['yes', \"0644\", !!str on]\nb: |-\n  no"), json!({"a": ["yes", "0644", "on"], "b": "no"}));
    }

    #[test]
    fn what_looks_like_a_time_or_a_number_to_anybody_is_quoted() {
        for text in [
            "2024-01-01",
            "2027-01-04T05:06:10Z",
            "22:22",
            "-1:2.5",
            "1_0.5",
            ".1_0",
            "0X1F",
            "0b1_1",
            "0_8",
            "=",
            "<<",
        ] {
            assert_eq!(written(&json!({text: text})), format!("'{text}': '{text}'\n"));
        }
        for text in ["10.0.0.1", "1.2.3", "128Mi", "91a5ffe2-b61f-47a4-8b8d-f8e67b983f44", "0xyz", "-v"] {
            assert_eq!(written(&json!(text)), format!("{text}\n"));
        }
    }

    #[test]
    fn texts_that_are_written_stay_texts() {
        let tree = json!({"a": ["no", "1_000", "7", 7, "say\nno"], "on": "maybe", "<<": {"a": "~"}});
        assert_eq!(read(&written(&tree)), tree);
        assert!(written(&tree).ends_with("'on': maybe\n"));
    }

    #[test]
    fn what_lies_deep_is_not_indented_without_a_bound() {
        let deep = (0..100).fold(json!("a\n".repeat(200_000)), |inner, _| json!({"a": inner}));
        assert_eq!(to_string(&deep).map(|text| text.len()), Err(TooLong));
    }
}
