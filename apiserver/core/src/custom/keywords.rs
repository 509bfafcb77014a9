//! Whether each keyword of a schema is one that Kubernetes has, and fits those beside it.
//!
//! Source: `apiextensions-apiserver/pkg/apis/apiextensions/validation/validation.go`.

use std::collections::{BTreeSet, HashSet};

use api::status::Cause;
use serde_json::Value;

use super::rules;
use super::schema::{self, EITHER, EMBEDDED, OF_OBJECTS, OPEN, is, says};
use crate::meta::{items, text};

pub(super) const MAP_TYPE: &str = "x-kubernetes-map-type";
pub(super) const LIST_TYPE: &str = "x-kubernetes-list-type";
pub(super) const KEYS: &str = "x-kubernetes-list-map-keys";
/// Of the names and defaults of a list's keys. Who owns an element is told by all of them, however few bytes that has itself.
const KEYS_BYTES_MAX: usize = 512;
/// What JSON Schema has and Kubernetes hasn't.
const FOREIGN: [&str; 6] = ["$ref", "id", "additionalItems", "definitions", "dependencies", "patternProperties"];

/// A schema within a definition, whose keywords can be blamed.
pub(super) struct Blamed<'a> {
    pub(super) schema: &'a Value,
    pub(super) place: &'a str,
    pub(super) causes: &'a mut Vec<Cause>,
}

/// Where a schema is, as far as that limits what it may say.
#[derive(Clone, Copy)]
enum Within {
    Root,
    Content,
    /// One of [`OF_OBJECTS`] of the object itself.
    Own(&'static str),
    /// One of these of an embedded object.
    Embedded,
    /// A map in there.
    EmbeddedMap,
}

/// Returns the places of the schemas that have rules, and a fault in or below them.
pub(super) fn check(schema: &Value, place: &str, causes: &mut Vec<Cause>) -> HashSet<String> {
    let mut unsound = HashSet::new();
    walk(schema, Within::Root, place, causes, &mut unsound);
    unsound
}

/// Whether it says something that leaves its structure unknown.
pub(super) fn is_foreign(schema: &Value) -> bool {
    FOREIGN.iter().any(|word| says(schema, word)) || schema["items"].is_array() || schema[OPEN] == false
}

/// A status is judged apart from its object, so the root may say nothing that ties them together.
pub(super) fn beside_status(root: &Value, place: &str) -> Option<Cause> {
    const WHEN: &str = "at the root of the schema if the status subresource is enabled";
    const ALLOWED: &str = "Description Type Format Title Maximum ExclusiveMaximum Minimum ExclusiveMinimum MaxLength MinLength \
        Pattern MaxItems MinItems UniqueItems MultipleOf Required Items Properties ExternalDocs Example XPreserveUnknownFields XValidations";
    const OTHERS: &str = "additionalProperties allOf anyOf default enum maxProperties minProperties not nullable oneOf";
    if !matches!(text(root, "/type"), "" | "object") {
        let why = format!("Invalid value: {}: only \"object\" is allowed as the type {WHEN}", root["type"]);
        return Some(Cause::worded(format!("{place}.type"), why));
    }
    let is_tied = OTHERS
        .split(' ')
        .chain(FOREIGN)
        .chain([EMBEDDED, EITHER, MAP_TYPE, LIST_TYPE, KEYS])
        .any(|word| says(root, word));
    is_tied.then(|| Cause::worded(place, format!("Invalid value: {root}: only [{ALLOWED}] fields are allowed {WHEN}")))
}

fn walk(schema: &Value, within: Within, place: &str, causes: &mut Vec<Cause>, unsound: &mut HashSet<String>) {
    let before = causes.len();
    let mut blamed = Blamed { schema, place, causes };
    blamed.keywords();
    blamed.placed(within);
    blamed.list();
    rules::check_form(schema, place, causes);
    for (inner, place) in schema::parts(schema, place).chain(schema::branches(schema, place)) {
        let common = OF_OBJECTS.into_iter().find(|name| std::ptr::eq(inner, &schema["properties"][name]));
        let within = match (within, common) {
            (Within::Root, Some(name)) => Within::Own(name),
            (Within::Root, None) => Within::Content,
            (Within::Content, Some(_)) if is(schema, EMBEDDED) => Within::Embedded,
            (Within::Embedded, _) if place.ends_with(".additionalProperties") => Within::EmbeddedMap,
            _ => within,
        };
        walk(inner, within, &place, causes, unsound);
    }
    if causes.len() > before && says(schema, "x-kubernetes-validations") {
        unsound.insert(place.to_owned());
    }
}

impl Blamed<'_> {
    fn tell(&mut self, word: &str, message: String) {
        self.causes.push(Cause::worded(format!("{}.{word}", self.place), message));
    }

    pub(super) fn required(&mut self, word: &str, why: &str) {
        self.tell(word, format!("Required value: {why}"));
    }

    pub(super) fn forbidden(&mut self, word: &str, why: &str) {
        self.tell(word, format!("Forbidden: {why}"));
    }

    pub(super) fn invalid(&mut self, word: &str, why: &str) {
        self.invalid_as(word, &self.schema[word], why);
    }

    pub(super) fn invalid_as(&mut self, word: &str, value: &Value, why: &str) {
        self.tell(word, format!("Invalid value: {value}: {why}"));
    }

    /// If the keyword is there, it is one of these.
    pub(super) fn among(&mut self, word: &str, all: &[&str]) {
        if let Some(other) = self.schema[word].as_str().filter(|said| !all.contains(said)) {
            self.tell(word, format!("Unsupported value: {other:?}: supported values: \"{}\"", all.join("\", \"")));
        }
    }

    /// A keyword is what another calls for by being so.
    pub(super) fn must_be(&mut self, word: &str, wanted: &str, (other, so): (&str, &str)) {
        let why = format!("must be {wanted} if {other} is {so}");
        match self.schema[word].as_str().filter(|said| word != "type" || !said.is_empty()) {
            None => self.required(word, &why),
            Some(said) if said != wanted => self.invalid(word, &why),
            Some(_) => {}
        }
    }

    fn keywords(&mut self) {
        let schema = self.schema;
        if says(schema, "type") {
            self.among("type", &["array", "boolean", "integer", "number", "object", "string"]);
        }
        for word in FOREIGN.into_iter().filter(|word| says(schema, word)) {
            self.forbidden(word, &format!("{word} is not supported"));
        }
        let is_map = schema.get("additionalProperties").is_some_and(|others| others != true);
        for (is_wrong, word, why) in [
            (schema["type"] == "null", "type", "type cannot be set to null, use nullable as an alternative"),
            (schema["items"].is_array(), "items", "items must be a schema object and not an array"),
            (
                is(schema, "uniqueItems"),
                "uniqueItems",
                "uniqueItems cannot be set to true since the runtime complexity becomes quadratic",
            ),
            (
                is_map && says(schema, "properties"),
                "additionalProperties",
                "additionalProperties and properties are mutual exclusive",
            ),
        ] {
            if is_wrong {
                self.forbidden(word, why);
            }
        }
        if schema[OPEN] == false {
            self.invalid(OPEN, "must be true or undefined");
        }
        for (word, ty, all) in
            [(MAP_TYPE, "object", &["atomic", "granular"][..]), (LIST_TYPE, "array", &["atomic", "set", "map"])]
        {
            if schema[word].is_string() {
                self.must_be("type", ty, (word, "specified"));
                self.among(word, all);
            }
        }
    }

    fn placed(&mut self, within: Within) {
        let has_default = says(self.schema, "default");
        match within {
            Within::Root if is(self.schema, "nullable") => {
                self.forbidden("nullable", "nullable cannot be true at the root")
            }
            Within::Own(name) if has_default => {
                self.forbidden("default", &format!("must not be set in top-level {name}"))
            }
            Within::EmbeddedMap if has_default => {
                self.forbidden("default", "must not be set inside additionalProperties applying to object metadata");
            }
            _ => {}
        }
        if is(self.schema, EMBEDDED) && !matches!(within, Within::Root | Within::Content) {
            self.forbidden(EMBEDDED, "must not be used inside of resource meta");
        }
    }

    /// How the elements of a list are told apart.
    fn list(&mut self) {
        let (how, element) = (self.schema[LIST_TYPE].as_str().unwrap_or(""), &self.schema["items"]);
        if says(self.schema, KEYS) {
            self.must_be(LIST_TYPE, "map", (KEYS, "non-empty"));
        } else if how == "map" {
            self.required(KEYS, "must not be empty if x-kubernetes-list-type is map");
        }
        if matches!(how, "map" | "set") && is(element, "nullable") {
            self.forbidden("items.nullable", &format!("cannot be nullable when {LIST_TYPE} is {how}"));
        }
        let why = "must be atomic as item of a list with x-kubernetes-list-type=set";
        match (how, text(element, "/type")) {
            ("set", "object") if element[MAP_TYPE] != "atomic" => {
                self.invalid_as(&format!("items.{MAP_TYPE}"), &Value::Null, why)
            }
            ("set", "array") if says(element, LIST_TYPE) && element[LIST_TYPE] != "atomic" => {
                self.invalid_as(&format!("items.{LIST_TYPE}"), &element[LIST_TYPE], why);
            }
            ("map", _) if element.is_null() => {
                self.required("items", "must have a schema if x-kubernetes-list-type is map")
            }
            ("map", "object") => self.keys(element),
            ("map", other) => {
                self.invalid_as(
                    "items.type",
                    &other.into(),
                    "must be object if parent array's x-kubernetes-list-type is map",
                );
            }
            _ => {}
        }
    }

    /// The fields by which elements are told apart are there in each.
    fn keys(&mut self, element: &Value) {
        let listed = items(&self.schema[KEYS], "");
        let [keys, required] =
            [listed, items(element, "/required")].map(|all| BTreeSet::from_iter(all.iter().filter_map(Value::as_str)));
        let bytes = |key: &&str| key.len() + schema::bytes(&element["properties"][*key]["default"]);
        if keys.iter().map(bytes).sum::<usize>() > KEYS_BYTES_MAX {
            self.forbidden(KEYS, &format!("may have {KEYS_BYTES_MAX} bytes together with their defaults"));
        }
        if keys.len() < listed.len() {
            self.invalid(KEYS, "must not contain duplicate entries");
        }
        if keys.iter().any(|key| element["properties"].get(key).is_none()) {
            self.invalid(KEYS, "entries must all be names of item properties");
        }
        for (key, property) in keys.iter().filter_map(|key| Some((key, element["properties"].get(key)?))) {
            let at = |word: &str| format!("items.properties[{key}].{word}");
            if matches!(text(property, "/type"), "array" | "object") {
                let why = "must be a scalar type if parent array's x-kubernetes-list-type is map";
                self.invalid_as(&at("type"), &element["type"], why);
            }
            if !required.contains(key) && !says(property, "default") {
                let why = format!("this property is in {KEYS}, so it must have a default or be a required property");
                self.required(&at("default"), &why);
            }
            if is(property, "nullable") {
                self.forbidden(&at("nullable"), &format!("this property is in {KEYS}, so it cannot be nullable"));
            }
        }
    }
}
