//! What types and fields mean, in Kubernetes' own words.
//!
//! `cargo xtask facts --descriptions` makes the file. It is unpacked for each document, as they are asked for once in a while,
//! and once for the columns of tables.

use std::collections::HashMap;
use std::io::Read as _;

use serde_json::Value;

const ZIPPED: &[u8] = include_bytes!("descriptions-1.36.txt.gz");

/// Texts of types, and of their fields.
pub(crate) struct Descriptions(HashMap<String, Value>);

impl Descriptions {
    pub(crate) fn read() -> Self {
        let mut text = String::new();
        // The file is part of the program, and a test reads it.
        let _ = flate2::read::GzDecoder::new(ZIPPED).read_to_string(&mut text);
        let mut all = HashMap::new();
        let mut ty = "";
        for line in text.lines() {
            let (name, text) = match line.strip_prefix("T ") {
                Some(rest) => {
                    let (name, text) = rest.split_once(' ').unwrap_or((rest, ""));
                    ty = name;
                    (name.to_owned(), text)
                }
                None => {
                    let (name, text) = line.trim_start().split_once(' ').unwrap_or((line, ""));
                    (format!("{ty} {name}"), text)
                }
            };
            if let Ok(text) = serde_json::from_str::<Value>(&format!("\"{text}\""))
                && text != ""
            {
                all.insert(name, text);
            }
        }
        Self(all)
    }

    pub(super) fn of_type(&self, ty: &str) -> Option<&Value> {
        self.0.get(ty)
    }

    pub(crate) fn of_field(&self, ty: &str, field: &str) -> Option<&Value> {
        self.0.get(&format!("{ty} {field}"))
    }
}
