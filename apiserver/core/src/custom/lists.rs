//! Whether the lists of an object that are sets or maps hold each element once.
//!
//! Source: `apiextensions-apiserver/pkg/apiserver/schema/listtype`, which spells a map's key in brackets.

use std::collections::BTreeMap;
use std::fmt::{Display, Write as _};

use api::decode::NAME_CHARS_MAX;
use api::status::Cause;
use serde_json::Value;

use super::check::Faults;
use super::keywords::{KEYS, LIST_TYPE};
use super::schema::member;

/// The elements that stand a second time, or can't have keys.
pub(super) fn faults(schema: &Value, object: &Value) -> Vec<Cause> {
    let mut walk = Walk::default();
    walk.look(schema, object);
    walk.faults.found
}

#[derive(Default)]
struct Walk {
    place: String,
    faults: Faults,
}

impl Walk {
    fn look(&mut self, schema: &Value, value: &Value) {
        let is_nested = |inner: &Value| inner.is_object() || inner.is_array();
        match (value, schema.get("items")) {
            (Value::Object(map), _) => {
                for (name, inner) in map.iter().filter(|(_, inner)| is_nested(inner)) {
                    let Some(known) = member(schema, name) else { continue };
                    let [open, close] = if schema["properties"].get(name).is_some() { [".", ""] } else { ["[", "]"] };
                    self.below(format_args!("{open}{name:.NAME_CHARS_MAX$}{close}"), known, inner);
                }
            }
            (Value::Array(list), Some(items)) => {
                self.distinct(schema, list);
                for (index, inner) in list.iter().enumerate().filter(|(_, inner)| is_nested(inner)) {
                    self.below(format_args!("[{index}]"), items, inner);
                }
            }
            _ => {}
        }
    }

    fn below(&mut self, step: impl Display, schema: &Value, value: &Value) {
        let length = self.place.len();
        // Writing to memory can't fail.
        let _ = write!(self.place, "{step}");
        self.look(schema, value);
        self.place.truncate(length);
    }

    fn distinct(&mut self, schema: &Value, list: &[Value]) {
        let keys = match schema[LIST_TYPE].as_str() {
            Some("set") => None,
            Some("map") => schema[KEYS].as_array(),
            _ => return,
        };
        if let Some(index) = keys.and_then(|_| list.iter().position(|one| !one.is_object() && !one.is_null())) {
            let why = format!("Invalid value: {}: must be an object for an array of list-type map", list[index]);
            return self.tell("FieldValueInvalid", index, why);
        }
        let mut seen = BTreeMap::new();
        for (index, element) in list.iter().enumerate() {
            let identity = keys.map_or_else(|| element.to_string(), |keys| keys_of(keys, element).to_string());
            if *seen.entry(identity.clone()).and_modify(|times| *times += 1).or_insert(1) == 2 {
                self.tell("FieldValueDuplicate", index, format!("Duplicate value: {identity}"));
            }
        }
    }

    fn tell(&mut self, reason: &'static str, index: usize, why: String) {
        if !self.faults.is_full() {
            let place = self.place.strip_prefix('.').unwrap_or(&self.place);
            self.faults.extend([Cause::new(reason, format!("{place}[{index}]"), why)]);
        }
    }
}

fn keys_of(keys: &[Value], element: &Value) -> Value {
    keys.iter().filter_map(Value::as_str).filter_map(|key| Some((key, element.get(key)?.clone()))).collect()
}
