//! Whether a schema is a structural one: it says of every part what type it has.
//!
//! Source: `apiextensions-apiserver/pkg/apiserver/schema/{validation,complete}.go`,
//! `pkg/apis/apiextensions/validation/validation.go`.

use api::status::Cause;
use serde_json::Value;

use super::schema::{self, is};
use super::{check, rules};
use crate::meta::items;
use crate::pattern;

const TYPES: [&str; 6] = ["array", "boolean", "integer", "number", "object", "string"];
const MAP_TYPE: &str = "x-kubernetes-map-type";
const OPEN: &str = "x-kubernetes-preserve-unknown-fields";
const EMBEDDED: &str = "x-kubernetes-embedded-resource";
const LIST_TYPES: [&str; 3] = ["atomic", "set", "map"];

/// Whose part a schema is of: what upstream says if it has no type.
#[derive(Clone, Copy)]
enum Part {
    Root,
    Field,
    Item,
}

/// What is wrong with the schema at a place.
pub(super) fn check(schema: &Value, place: &str, causes: &mut Vec<Cause>) {
    let before = causes.len();
    Checker { causes }.part(schema, Part::Root, place);
    // Rules and defaults are typed by the schema.
    if causes.len() == before {
        rules::check(schema, place, causes);
    }
    if causes.len() == before {
        defaults(schema, place, causes);
    }
}

/// A default is what its schema asks for.
fn defaults(schema: &Value, place: &str, causes: &mut Vec<Cause>) {
    if let Some(default) = schema.get("default").filter(|default| !default.is_null()) {
        let (mut found, mut unknown) = (check::faults(schema, default, None, ""), Vec::new());
        if schema::prune(schema, &mut default.clone(), place, &mut unknown).is_err() || !unknown.is_empty() {
            found.push(Cause::worded("", format!("Invalid value: {default}: must not have unknown fields")));
        }
        if found.is_empty() {
            found = rules::broken(schema, default, None);
        }
        causes.extend(found.into_iter().map(|cause| cause.below(&format!("{place}.default"))));
    }
    schema::parts(schema, place).for_each(|(inner, place)| defaults(inner, &place, causes));
}

struct Checker<'a> {
    causes: &'a mut Vec<Cause>,
}

fn listed(words: &[&str]) -> String {
    let words: Vec<String> = words.iter().map(|word| format!("{word:?}")).collect();
    words.join(", ")
}

impl Checker<'_> {
    fn required(&mut self, place: String, why: &str) {
        self.causes.push(Cause::new("FieldValueRequired", place, format!("Required value: {why}")));
    }

    fn forbidden(&mut self, place: String, why: &str) {
        self.causes.push(Cause::worded(place, format!("Forbidden: {why}")));
    }

    fn invalid(&mut self, place: String, value: &Value, why: &str) {
        self.causes.push(Cause::new("FieldValueInvalid", place, format!("Invalid value: {value}: {why}")));
    }

    fn unsupported(&mut self, place: String, value: &str, words: &[&str]) {
        let why = format!("Unsupported value: {value:?}: supported values: {}", listed(words));
        self.causes.push(Cause::new("FieldValueNotSupported", place, why));
    }

    fn part(&mut self, schema: &Value, part: Part, place: &str) {
        self.kind(schema, part, place);
        self.list(schema, place);
        self.keywords(schema, place);
        self.object(schema, part, place);
        self.junctors(schema, place);
        for (index, rule) in items(schema, "/x-kubernetes-validations").iter().enumerate() {
            if rule["rule"].as_str().unwrap_or("").trim().is_empty() {
                self.required(format!("{place}.x-kubernetes-validations[{index}].rule"), "rule is not specified");
            }
        }
        let part = if schema.get("items").is_some() { Part::Item } else { Part::Field };
        schema::parts(schema, place).for_each(|(inner, place)| self.part(inner, part, &place));
    }

    /// The type, which only parts that may be anything don't have.
    fn kind(&mut self, schema: &Value, part: Part, place: &str) {
        let (kind, at_kind) = (schema["type"].as_str().unwrap_or(""), format!("{place}.type"));
        let is_open = is(schema, "x-kubernetes-int-or-string") || is(schema, "x-kubernetes-preserve-unknown-fields");
        match part {
            Part::Root if kind.is_empty() && is_open => {}
            Part::Root if kind.is_empty() => return self.required(at_kind, "must not be empty at the root"),
            Part::Root if kind != "object" => self.invalid(at_kind.clone(), &kind.into(), "must be object at the root"),
            Part::Field if kind.is_empty() && !is_open => {
                return self.required(at_kind, "must not be empty for specified object fields");
            }
            Part::Item if kind.is_empty() && !is_open => {
                return self.required(at_kind, "must not be empty for specified array items");
            }
            _ => {}
        }
        if !kind.is_empty() && !TYPES.contains(&kind) {
            self.unsupported(at_kind, kind, &TYPES);
        }
        if kind == "array" && schema.get("items").is_none() {
            self.required(format!("{place}.items"), "must be specified");
        }
    }

    /// How the elements of a list are told apart.
    fn list(&mut self, schema: &Value, place: &str) {
        let (how, keys) = (schema["x-kubernetes-list-type"].as_str(), items(schema, "/x-kubernetes-list-map-keys"));
        let (at_how, at_keys) =
            (format!("{place}.x-kubernetes-list-type"), format!("{place}.x-kubernetes-list-map-keys"));
        if let Some(how) = how {
            match schema["type"].as_str().unwrap_or("") {
                "array" => {}
                "" => self.required(format!("{place}.type"), "must be array if x-kubernetes-list-type is specified"),
                kind => {
                    let why = "must be array if x-kubernetes-list-type is specified";
                    self.invalid(format!("{place}.type"), &kind.into(), why);
                }
            }
            if !LIST_TYPES.contains(&how) {
                self.unsupported(at_how.clone(), how, &LIST_TYPES);
            }
        }
        if how == Some("set") && schema["items"]["type"] == "object" && schema["items"][MAP_TYPE] != "atomic" {
            let why = "must be atomic as item of a list with x-kubernetes-list-type=set";
            self.invalid(format!("{place}.items.{MAP_TYPE}"), &schema["items"][MAP_TYPE], why);
        }
        if how != Some("map") {
            let why = "must be map if x-kubernetes-list-map-keys is non-empty";
            match how {
                _ if keys.is_empty() => {}
                None => self.required(at_how, why),
                Some(how) => self.invalid(at_how, &how.into(), why),
            }
            return;
        }
        if keys.is_empty() {
            return self.required(at_keys, "must not be empty if x-kubernetes-list-type is map");
        }
        let Some(element) = schema.get("items") else {
            return self.required(format!("{place}.items"), "must have a schema if x-kubernetes-list-type is map");
        };
        if element["type"] != "object" {
            let why = "must be object if parent array's x-kubernetes-list-type is map";
            return self.invalid(format!("{place}.items.type"), &element["type"].as_str().unwrap_or("").into(), why);
        }
        if (1..keys.len()).any(|index| keys[..index].contains(&keys[index])) {
            self.invalid(at_keys.clone(), &keys.into(), "must not contain duplicate entries");
        }
        self.keys(element, keys, place, &at_keys);
    }

    /// The fields by which elements are told apart are there in each.
    fn keys(&mut self, element: &Value, keys: &[Value], place: &str, at_keys: &str) {
        for key in keys.iter().filter_map(Value::as_str) {
            let Some(property) = element["properties"].get(key) else {
                return self.invalid(at_keys.to_owned(), &keys.into(), "entries must all be names of item properties");
            };
            let is_required = items(element, "/required").iter().any(|name| name == key);
            if !is_required && property.get("default").is_none() && property["type"].is_string() {
                let why = "this property is in x-kubernetes-list-map-keys, so it must have a default or be a required property";
                self.required(format!("{place}.items.properties[{key}].default"), why);
            }
        }
    }

    /// What JSON Schema has and Kubernetes hasn't.
    fn keywords(&mut self, schema: &Value, place: &str) {
        for word in ["$ref", "id", "additionalItems", "definitions", "dependencies", "patternProperties"] {
            if schema.get(word).is_some() {
                self.forbidden(format!("{place}.{word}"), &format!("{word} is not supported"));
            }
        }
        if schema["uniqueItems"] == true {
            let why = "uniqueItems cannot be set to true since the runtime complexity becomes quadratic";
            self.forbidden(format!("{place}.uniqueItems"), why);
        }
        if schema["items"].is_array() {
            self.forbidden(format!("{place}.items"), "items must be a schema object and not an array");
        }
        if let Some(Err(why)) = schema["pattern"].as_str().map(pattern::compile) {
            self.invalid(
                format!("{place}.pattern"),
                &schema["pattern"],
                &format!("must be a valid regular expression, but isn't: {why}"),
            );
        }
    }

    /// What is said of an object's members.
    fn object(&mut self, schema: &Value, part: Part, place: &str) {
        let (properties, at) = (&schema["properties"], |word: &str| format!("{place}.{word}"));
        let has_properties = properties.as_object().is_some_and(|all| !all.is_empty());
        if has_properties && schema.get("additionalProperties").is_some_and(|others| others != true) {
            self.forbidden(at("additionalProperties"), "additionalProperties and properties are mutual exclusive");
        }
        if schema[OPEN] == false {
            self.invalid(at(OPEN), &false.into(), "must be true or undefined");
        }
        for (extension, is_used, how) in
            [(MAP_TYPE, schema.get(MAP_TYPE).is_some(), "specified"), (EMBEDDED, is(schema, EMBEDDED), "true")]
        {
            let why = || format!("must be object if {extension} is {how}");
            match schema["type"].as_str().unwrap_or("") {
                _ if !is_used => {}
                "object" => {}
                "" => self.required(at("type"), &why()),
                _ => self.invalid(at("type"), &schema["type"], &why()),
            }
        }
        if let Some(how) = schema[MAP_TYPE].as_str().filter(|how| !matches!(*how, "atomic" | "granular")) {
            self.unsupported(at(MAP_TYPE), how, &["atomic", "granular"]);
        }
        if is(schema, EMBEDDED) && !is(schema, OPEN) && !has_properties {
            self.required(at("properties"), &format!("must not be empty if {EMBEDDED} is true without {OPEN}"));
        }
        if !matches!(part, Part::Root) {
            return;
        }
        for (name, ty) in [("apiVersion", "string"), ("kind", "string"), ("metadata", "object")] {
            if let Some(common) = properties.get(name).filter(|common| common["type"] != ty) {
                self.invalid(format!("{place}.properties[{name}].type"), &common["type"], &format!("must be {ty}"));
            }
        }
        if properties["metadata"]["properties"]
            .as_object()
            .into_iter()
            .flatten()
            .any(|(name, _)| name != "name" && name != "generateName")
        {
            let why =
                "must not specify anything other than name and generateName, but metadata is implicitly specified";
            self.forbidden(at("properties[metadata]"), why);
        }
    }

    /// Alternatives narrow values, and say nothing of their structure; but "integer or string" is written as two.
    fn junctors(&mut self, schema: &Value, place: &str) {
        let either = serde_json::json!([{"type": "integer"}, {"type": "string"}]);
        for junctor in ["allOf", "anyOf", "oneOf"].into_iter().filter(|junctor| schema[junctor] != either) {
            for (index, branch) in schema[junctor].as_array().into_iter().flatten().enumerate() {
                let place = format!("{place}.{junctor}[{index}]");
                for (word, how) in [
                    ("type", "empty"),
                    ("description", "empty"),
                    ("default", "undefined"),
                    ("x-kubernetes-validations", "empty"),
                ] {
                    if branch.get(word).is_some() {
                        self.forbidden(format!("{place}.{word}"), &format!("must be {how} to be structural"));
                    }
                }
                self.keywords(branch, &place);
                self.junctors(branch, &place);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn faults(schema: Value) -> Vec<String> {
        let mut causes = Vec::new();
        check(&schema, "schema", &mut causes);
        causes.iter().map(|cause| cause.to_string()).collect()
    }

    #[test]
    fn every_part_has_a_type() {
        let open = json!({"x-kubernetes-preserve-unknown-fields": true});
        let fine = json!({"type": "object", "properties": {"a": {"type": "array", "items": {"type": "string"}}, "b": open,
            "c": {"x-kubernetes-int-or-string": true, "default": 5}, "d": {"type": "object", "additionalProperties": {"type": "integer"}}}});
        assert_eq!(faults(fine), Vec::<String>::new());
        assert_eq!(faults(json!({})), ["schema.type: Required value: must not be empty at the root"]);
        let wrong = json!({"type": "object", "properties": {"a": {}, "b": {"type": "array"}}});
        assert_eq!(
            faults(wrong),
            [
                "schema.properties[a].type: Required value: must not be empty for specified object fields",
                "schema.properties[b].items: Required value: must be specified"
            ]
        );
        // Defaults are looked at when the rest is sound.
        let wrong = json!({"type": "object", "properties": {"c": {"type": "integer", "default": "x"}}});
        assert!(faults(wrong)[0].starts_with("schema.properties[c].default: Invalid value"));
    }

    #[test]
    fn elements_of_a_map_have_their_keys() {
        let list = |element: Value, keys: Value| json!({"type": "object", "properties": {"l": {"type": "array", "x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": keys, "items": element}}});
        let element = json!({"type": "object", "properties": {"k": {"type": "string"}}});
        let mut whole = element.clone();
        whole["required"] = json!(["k"]);
        assert_eq!(faults(list(whole.clone(), json!(["k"]))), Vec::<String>::new());
        assert!(faults(list(element, json!(["k"])))[0].contains("must have a default or be a required property"));
        assert!(
            faults(list(whole.clone(), json!(["other"])))[0].contains("entries must all be names of item properties")
        );
        assert!(faults(list(whole, json!([])))[0].contains("must not be empty if x-kubernetes-list-type is map"));
    }
}
