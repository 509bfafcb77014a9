//! Whether an object is what its schema asks for; the texts are upstream's.
//!
//! Source: `kube-openapi/pkg/validation`, `apiextensions-apiserver/pkg/apiserver/{validation,schema/listtype}`.

use std::collections::BTreeSet;

use api::status::Cause;
use serde_json::Value;

use super::format;
use super::schema::{below, is, member, with_past};
use crate::pattern;

/// What is wrong with a value at a path. What is as it was in `old` may stay so, whatever the schema has become (KEP-4008).
pub(super) fn faults(schema: &Value, value: &Value, old: Option<&Value>, path: &str) -> Vec<Cause> {
    let mut checker = Checker { causes: Vec::new() };
    checker.value(schema, value, old, path);
    checker.causes
}

struct Checker {
    causes: Vec<Cause>,
}

fn shown(value: &Value) -> String {
    match value {
        Value::Object(_) => "\"object\"".to_owned(),
        Value::Array(_) => "\"array\"".to_owned(),
        Value::Null => "\"null\"".to_owned(),
        scalar => scalar.to_string(),
    }
}

fn type_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() && number.as_f64().is_some_and(|n| n.fract() != 0.0) => "number",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

fn number(schema: &Value, name: &str) -> Option<f64> {
    schema.get(name).and_then(Value::as_f64)
}

fn count(schema: &Value, name: &str) -> Option<usize> {
    schema.get(name).and_then(Value::as_u64).and_then(|n| usize::try_from(n).ok())
}

impl Checker {
    fn tell(&mut self, reason: &'static str, path: &str, message: String) {
        let path = if path.is_empty() { "<nil>" } else { path };
        self.causes.push(Cause::new(reason, path, message));
    }

    /// `spec.n: Invalid value: 7: spec.n in body should be …`
    fn invalid(&mut self, path: &str, value: &Value, why: &str) {
        self.tell("FieldValueInvalid", path, format!("Invalid value: {}: {path} in body {why}", shown(value)));
    }

    fn value(&mut self, schema: &Value, value: &Value, old: Option<&Value>, path: &str) {
        if old == Some(value) || value.is_null() && is(schema, "nullable") {
            return;
        }
        if !self.has_type(schema, value, path) {
            return;
        }
        match value {
            Value::Object(map) => self.members(schema, map, old, path),
            Value::Array(list) => self.elements(schema, list, old, path),
            Value::String(text) => self.text(schema, text, value, path),
            Value::Number(_) => self.number(schema, value, path),
            _ => {}
        }
        if let Some(Value::Array(allowed)) = schema.get("enum")
            && !allowed.contains(value)
        {
            let all: Vec<String> = allowed.iter().map(shown).collect();
            let message = format!("Unsupported value: {}: supported values: {}", shown(value), all.join(", "));
            self.tell("FieldValueNotSupported", path, message);
        }
        self.junctors(schema, value, path);
    }

    fn has_type(&mut self, schema: &Value, value: &Value, path: &str) -> bool {
        let found = type_of(value);
        if is(schema, "x-kubernetes-int-or-string") {
            if !matches!(found, "integer" | "string") {
                self.wrong_type(path, value, "integer,string");
            }
            return matches!(found, "integer" | "string");
        }
        let wanted = schema.get("type").and_then(Value::as_str).unwrap_or("");
        let fits = wanted.is_empty() || wanted == found || (wanted, found) == ("number", "integer");
        if !fits {
            self.wrong_type(path, value, wanted);
        }
        fits
    }

    fn wrong_type(&mut self, path: &str, value: &Value, wanted: &str) {
        let found = type_of(value);
        let message = format!("Invalid value: {:?}: {path} in body must be of type {wanted}: {found:?}", found);
        self.tell("FieldValueTypeInvalid", path, message);
    }

    fn members(&mut self, schema: &Value, map: &serde_json::Map<String, Value>, old: Option<&Value>, path: &str) {
        let place = |name: &str| below(path, name);
        let of_resources = ["apiVersion", "kind"].into_iter().filter(|_| is(schema, "x-kubernetes-embedded-resource"));
        for name in schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str).chain(of_resources) {
            if !map.contains_key(name) {
                self.tell("FieldValueRequired", &place(name), "Required value".to_owned());
            }
        }
        if let Some(most) = count(schema, "maxProperties").filter(|most| map.len() > *most) {
            self.tell("FieldValueTooMany", path, format!("Too many: {}: must have at most {most} items", map.len()));
        }
        if let Some(least) = count(schema, "minProperties").filter(|least| map.len() < *least) {
            self.invalid(path, &map.len().into(), &format!("should have at least {least} properties"));
        }
        for (name, inner) in map {
            if let Some(known) = member(schema, name) {
                self.value(known, inner, old.and_then(|old| old.get(name)), &place(name));
            }
        }
    }

    fn elements(&mut self, schema: &Value, list: &[Value], old: Option<&Value>, path: &str) {
        if let Some(most) = count(schema, "maxItems").filter(|most| list.len() > *most) {
            self.tell("FieldValueTooMany", path, format!("Too many: {}: must have at most {most} items", list.len()));
        }
        if let Some(least) = count(schema, "minItems").filter(|least| list.len() < *least) {
            self.invalid(path, &list.len().into(), &format!("should have at least {least} items"));
        }
        self.distinct(schema, list, path);
        let Some(items) = schema.get("items") else { return };
        for (index, (inner, old)) in with_past(schema, list, old).enumerate() {
            self.value(items, inner, old, &format!("{path}[{index}]"));
        }
    }

    /// Sets and maps hold each element once.
    fn distinct(&mut self, schema: &Value, list: &[Value], path: &str) {
        let keys = schema.get("x-kubernetes-list-map-keys").and_then(Value::as_array);
        let identity = |element: &Value| match schema.get("x-kubernetes-list-type").and_then(Value::as_str) {
            Some("set") => Some(element.to_string()),
            Some("map") => {
                let keys = keys.into_iter().flatten().filter_map(Value::as_str);
                let parts = keys.filter_map(|key| Some((key.to_owned(), element.get(key)?.clone())));
                Some(Value::Object(parts.collect()).to_string())
            }
            _ => None,
        };
        let mut seen = BTreeSet::new();
        for (index, element) in list.iter().enumerate() {
            let Some(identity) = identity(element) else { return };
            if !seen.insert(identity.clone()) {
                self.tell("FieldValueDuplicate", &format!("{path}[{index}]"), format!("Duplicate value: {identity}"));
            }
        }
    }

    fn text(&mut self, schema: &Value, text: &str, value: &Value, path: &str) {
        let length = text.chars().count();
        if let Some(most) = count(schema, "maxLength").filter(|most| length > *most) {
            self.tell("FieldValueTooLong", path, format!("Too long: may not be more than {most} bytes"));
        }
        if let Some(least) = count(schema, "minLength").filter(|least| length < *least) {
            self.invalid(path, value, &format!("should be at least {least} chars long"));
        }
        if let Some(pattern) = schema.get("pattern").and_then(Value::as_str)
            && !pattern::compile(pattern).is_ok_and(|regex| regex.is_match(text))
        {
            self.invalid(path, value, &format!("should match '{pattern}'"));
        }
        let format = schema.get("format").and_then(Value::as_str).unwrap_or("");
        if !format::holds(format, text) {
            self.tell(
                "FieldValueTypeInvalid",
                path,
                format!("Invalid value: {value}: {path} in body must be of type {format}: {value}"),
            );
        }
    }

    fn number(&mut self, schema: &Value, value: &Value, path: &str) {
        let Some(found) = value.as_f64() else { return };
        let shown = |bound: f64| if bound.fract() == 0.0 { format!("{bound:.0}") } else { bound.to_string() };
        if let Some(most) = number(schema, "maximum") {
            let exclusive = is(schema, "exclusiveMaximum");
            if found > most || (exclusive && found == most) {
                let how = if exclusive { "less than" } else { "less than or equal to" };
                self.invalid(path, value, &format!("should be {how} {}", shown(most)));
            }
        }
        if let Some(least) = number(schema, "minimum") {
            let exclusive = is(schema, "exclusiveMinimum");
            if found < least || (exclusive && found == least) {
                let how = if exclusive { "greater than" } else { "greater than or equal to" };
                self.invalid(path, value, &format!("should be {how} {}", shown(least)));
            }
        }
        // Tenths have no exact form.
        let is_whole = |times: f64| (times - times.round()).abs() <= 1e-9;
        if let Some(factor) = number(schema, "multipleOf").filter(|factor| *factor > 0.0 && !is_whole(found / factor)) {
            self.invalid(path, value, &format!("should be a multiple of {}", shown(factor)));
        }
        let format = schema.get("format").and_then(Value::as_str).unwrap_or("");
        let outgrown = match format {
            "int32" if value.as_i64().is_none_or(|n| i32::try_from(n).is_err()) => "integer",
            "float" if found.abs() > f64::from(f32::MAX) => "number",
            _ => return,
        };
        // Kubernetes names the field, and blames none.
        let why =
            format!(r#"Invalid value: "": Checked value must be of type {outgrown} with format {format} in {path}"#);
        self.tell("FieldValueInvalid", "", why);
    }

    fn junctors(&mut self, schema: &Value, value: &Value, path: &str) {
        for junctor in ["allOf", "anyOf", "oneOf", "not"] {
            let Some(branches) = schema.get(junctor) else { continue };
            let branches = branches.as_array().map_or(std::slice::from_ref(branches), Vec::as_slice);
            let failed = branches.iter().map(|branch| faults(branch, value, None, path));
            let failed: Vec<Vec<Cause>> = failed.filter(|faults| !faults.is_empty()).collect();
            let kept = branches.len() - failed.len();
            let why = match (junctor, kept, failed.len()) {
                ("allOf", _, 1..) => "must validate all the schemas (allOf)".to_owned(),
                ("anyOf", 0, 1..) => "must validate at least one schema (anyOf)".to_owned(),
                ("oneOf", 0, 1..) => "must validate one and only one schema (oneOf). Found none valid".to_owned(),
                ("oneOf", 2.., _) => {
                    format!("must validate one and only one schema (oneOf). Found {kept} valid alternatives")
                }
                ("not", 1, _) => "must not validate the schema (not)".to_owned(),
                _ => continue,
            };
            self.tell("FieldValueInvalid", "", format!("Invalid value: \"\": {path:?} {why}"));
            // Of alternatives, the nearest is told.
            if junctor == "allOf" {
                self.causes.extend(failed.concat());
            } else if kept == 0 {
                self.causes.extend(failed.into_iter().min_by_key(Vec::len).unwrap_or_default());
            }
        }
    }
}
