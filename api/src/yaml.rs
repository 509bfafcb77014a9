//! YAML 1.1, as Kubernetes speaks it, by a library that knows 1.2. Reading is part of [`crate::decode`].
//!
//! Source: yaml.org/type/bool.html and int.html.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use serde_json::Value;

/// What a word without quotes means in 1.1, if it is a text in 1.2: `yes`, `off`, `0644`, `1_000`.
pub(crate) fn older_meaning(word: &str) -> Option<Value> {
    match word {
        "y" | "Y" | "yes" | "Yes" | "YES" | "on" | "On" | "ON" => Some(true.into()),
        "n" | "N" | "no" | "No" | "NO" | "off" | "Off" | "OFF" => Some(false.into()),
        _ => {
            let first = word.trim_start_matches(['-', '+']).chars().next().filter(char::is_ascii_digit)?;
            i64::from_str_radix(&word.replace('_', ""), if first == '0' { 8 } else { 10 }).ok().map(Value::from)
        }
    }
}

/// The tree as a document that means the same in both versions.
#[must_use]
pub fn to_string(tree: &Value) -> String {
    // The library can't be told to quote, but does so with what looks like a comment. No tree holds its own hash.
    let mark = format!("#{:016x}", BuildHasherDefault::<DefaultHasher>::default().hash_one(tree));
    // A tree of JSON values has string keys and plain scalars: all of it is YAML.
    serde_norway::to_string(&marked(tree, &mark)).unwrap_or_default().replace(&mark, "")
}

/// With a mark before each text that needs quotes in 1.1.
fn marked(tree: &Value, mark: &str) -> serde_norway::Value {
    let text = |text: &str| [older_meaning(text).map_or("", |_| mark), text].concat().into();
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

    fn read(text: &str) -> Value {
        decode::yaml(text.as_bytes(), None, Validation::Strict).expect("YAML").object
    }

    #[test]
    fn only_words_without_quotes_have_their_older_meaning() {
        assert_eq!(read("a: [yes, Off, 0644, 1_000, 1Gi]"), json!({"a": [true, false, 420, 1000, "1Gi"]}));
        assert_eq!(read("a: ['yes', \"0644\", !!str on]\nb: |-\n  no"), json!({"a": ["yes", "0644", "on"], "b": "no"}));
    }

    #[test]
    fn texts_that_are_written_stay_texts() {
        let tree = json!({"a": ["no", "1_000", "7", 7, "say\nno"], "on": "maybe"});
        assert_eq!(read(&to_string(&tree)), tree);
        assert!(to_string(&tree).ends_with("'on': maybe\n"));
    }
}
