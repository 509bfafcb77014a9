//! Whether a schema is a structural one: it says of every part what type it has.
//!
//! Source: `apiextensions-apiserver/pkg/apiserver/schema/{validation,complete,defaulting/validation}.go`.

use api::status::Cause;
use expressions::pattern;
use serde_json::{Value, json};

use super::keywords::{self, Blamed, KEYS, LIST_TYPE, MAP_TYPE};
use super::prune::{self, Told};
use super::schema::{self, EITHER, EMBEDDED, OF_OBJECTS, OPEN, is, says};
use super::{check, rules};
use crate::kinds;
use crate::meta::{self, text};

/// What only the structure may say, and how a branch must leave it.
const OF_STRUCTURE: [(&[&str], &str); 3] = [
    (&["type", "title", "description", KEYS, "x-kubernetes-validations"], "empty"),
    (&["default", LIST_TYPE, MAP_TYPE], "undefined"),
    (&["nullable", OPEN, EMBEDDED, EITHER], "false"),
];

/// What the checks of all schemas of a definition have taken.
#[derive(Default)]
pub(super) struct Spent {
    /// Of compiling the patterns in rules.
    budget: expressions::check::Budget,
    /// Of holding defaults against their schemas.
    effort: check::Effort,
    /// Of holding them against their rules.
    cost: usize,
}

impl Spent {
    fn is_too_much_for_defaults(&self) -> bool {
        self.effort.is_spent() || self.cost >= expressions::COST_MAX
    }
}

/// What is wrong with the schema at a place.
pub(super) fn check(schema: &Value, place: &str, spent: &mut Spent, causes: &mut Vec<Cause>) {
    let unsound = keywords::check(schema, place, causes);
    if schema::all(schema).any(keywords::is_foreign) {
        return;
    }
    if schema::all(schema).any(|part| says(part, "$schema")) {
        return causes.push(Cause::worded(place, r#"Invalid value: "": OpenAPIV3Schema 'schema' is not supported"#));
    }
    let before = causes.len();
    root(&mut Blamed { schema, place, causes });
    part(schema, "at the root", place, causes);
    // Rules and defaults are typed by the schema, to which the object itself is as an embedded one.
    let schema = &mut schema.clone();
    meta::put(schema, &["/", EMBEDDED].concat(), true.into());
    if causes.len() == before {
        rules::check(schema, place, &unsound, &spent.budget, causes);
    }
    if causes.len() == before && !spent.budget.is_spent() {
        defaults(schema, None, place, spent, causes);
    }
}

fn root(blamed: &mut Blamed<'_>) {
    let (schema, place) = (blamed.schema, blamed.place);
    if !matches!(text(schema, "/type"), "" | "object") {
        blamed.invalid("type", "must be object at the root");
    }
    if says(schema, "additionalProperties") {
        blamed.forbidden("additionalProperties", "must not be used at the root");
    }
    resource(blamed);
    let metadata = &schema["properties"]["metadata"];
    let is_harmless = |word: &str| matches!(word, "type" | "properties" | "default" | "example" | "externalDocs");
    if names(metadata).any(|word| says(metadata, word) && !is_harmless(word))
        || names(&metadata["properties"]).any(|name| name != "name" && name != "generateName")
    {
        let why = "must not specify anything other than name and generateName, but metadata is implicitly specified";
        blamed.forbidden("properties[metadata]", why);
    }
    for (branch, at) in schema::branches(schema, place) {
        covers((schema, place), (branch, &at), blamed.causes);
    }
}

fn names(object: &Value) -> impl Iterator<Item = &str> {
    object.as_object().into_iter().flat_map(|all| all.keys()).map(String::as_str)
}

/// What all objects have has the type that it has in all.
fn resource(blamed: &mut Blamed<'_>) {
    for (name, ty) in [("apiVersion", "string"), ("kind", "string"), ("metadata", "object")] {
        if let Some(common) = blamed.schema["properties"].get(name).filter(|common| common["type"] != ty) {
            blamed.invalid_as(
                &format!("properties[{name}].type"),
                &text(common, "/type").into(),
                &format!("must be {ty}"),
            );
        }
    }
}

/// A branch speaks only of parts that the structure has. Kubernetes asks that of the root's branches alone.
fn covers((schema, place): (&Value, &str), (branch, at): (&Value, &str), causes: &mut Vec<Cause>) {
    if schema.is_null() {
        return causes.push(Cause::worded(place, format!("Required value: because it is defined in {at}")));
    }
    schema::branches(branch, at).for_each(|(inner, at)| covers((schema, place), (inner, &at), causes));
    let named = names(&branch["properties"])
        .map(|name| (format!("properties[{name}]"), [schema, branch].map(|one| &one["properties"][name])));
    for (step, [known, inner]) in
        named.chain(branch.get("items").map(|inner| ("items".to_owned(), [&schema["items"], inner])))
    {
        covers((known, &format!("{place}.{step}")), (inner, &format!("{at}.{step}")), causes);
    }
}

/// `whose` is told of it if it has no type, which only what may be anything can do without.
fn part(schema: &Value, whose: &str, place: &str, causes: &mut Vec<Cause>) {
    let blamed = &mut Blamed { schema, place, causes };
    if is(schema, EMBEDDED) {
        embedded(blamed);
    } else if !says(schema, "type") && !is(schema, EITHER) && !is(schema, OPEN) {
        blamed.required("type", &format!("must not be empty {whose}"));
    }
    if schema["type"] == "array" && !says(schema, "items") {
        blamed.required("items", "must be specified");
    }
    for word in [OPEN, EMBEDDED].into_iter().filter(|word| is(schema, EITHER) && is(schema, word)) {
        blamed.invalid(word, &format!("must be false if {EITHER} is true"));
    }
    // "Integer or string" may be written as two branches, in these two places.
    let mut either = vec![&schema["anyOf"], &schema["allOf"][0]["anyOf"]];
    either.retain(|both| both.is_array() && **both == json!([{"type": "integer"}, {"type": "string"}]));
    values(blamed, &Vec::from_iter(either.iter().flat_map(|both| [&both[0], &both[1]])));
    for (inner, place) in schema::parts(schema, place) {
        let whose = if place.ends_with(".items") { "for specified array items" } else { "for specified object fields" };
        part(inner, whose, &place, causes);
    }
}

fn embedded(blamed: &mut Blamed<'_>) {
    blamed.must_be("type", "object", (EMBEDDED, "true"));
    if says(blamed.schema, "additionalProperties") {
        blamed.forbidden("additionalProperties", &format!("must not be used if {EMBEDDED} is set"));
    }
    if !is(blamed.schema, OPEN) && !says(blamed.schema, "properties") {
        blamed.required("properties", &format!("must not be empty if {EMBEDDED} is true without {OPEN}"));
    }
    resource(blamed);
}

/// What narrows values: a pattern, and all branches but those that are `excused`.
fn values(blamed: &mut Blamed<'_>, excused: &[&Value]) {
    if let Some(Err(why)) = blamed.schema["pattern"].as_str().map(pattern::compile) {
        blamed.invalid("pattern", &format!("must be a valid regular expression, but isn't: {why}"));
    }
    for (inner, place) in schema::branches(blamed.schema, blamed.place) {
        if !excused.iter().any(|one| std::ptr::eq(*one, inner)) {
            branch(inner, excused, &place, blamed.causes);
        }
    }
}

/// A branch says nothing of structure.
fn branch(schema: &Value, excused: &[&Value], place: &str, causes: &mut Vec<Cause>) {
    let blamed = &mut Blamed { schema, place, causes };
    for (words, how) in OF_STRUCTURE {
        for word in words.iter().filter(|word| says(schema, word)) {
            blamed.forbidden(word, &format!("must be {how} to be structural"));
        }
    }
    if schema.get("additionalProperties").is_some_and(|others| others != false) {
        blamed.forbidden("additionalProperties", "must be undefined to be structural");
    }
    if schema["properties"].get("metadata").is_some() {
        blamed.forbidden("properties[metadata]", "must not be specified in a nested context");
    }
    values(blamed, excused);
    members(schema, place).for_each(|(inner, place)| branch(inner, &[], &place, causes));
}

/// The parts of a schema but for a map's values, in which Kubernetes looks neither at defaults nor at branches.
fn members<'a>(schema: &'a Value, place: &str) -> impl Iterator<Item = (&'a Value, String)> {
    schema::parts(schema, place).filter(|(_, place)| !place.ends_with(".additionalProperties"))
}

/// Makes of a default the object in whose kind, version or metadata it would stand.
type Surround<'a> = &'a dyn Fn(Value) -> Value;

/// A default is what its schema asks for.
fn defaults(schema: &Value, surround: Option<Surround<'_>>, place: &str, spent: &mut Spent, causes: &mut Vec<Cause>) {
    if spent.is_too_much_for_defaults() {
        return;
    }
    if let Some(default) = schema.get("default").filter(|default| !default.is_null()) {
        let mut found = match surround {
            Some(surround) => Vec::from_iter(spoils_object(default, surround)),
            None => Vec::from_iter(has_unknown_fields(schema, default)),
        };
        if found.is_empty() || surround.is_none() {
            found.extend(check::faults_within(&spent.effort, schema, default, None, ""));
        }
        for old in [None, Some(default)] {
            if found.is_empty() {
                found = rules::broken_within(&mut spent.cost, schema, default, old);
            }
        }
        if spent.is_too_much_for_defaults() {
            found = vec![rules::beyond("", "it takes too long to check its defaults")];
        }
        causes.extend(found.into_iter().map(|cause| cause.below(&format!("{place}.default"))));
    }
    for (inner, below) in members(schema, place) {
        let name = below[place.len()..].strip_prefix(".properties[").and_then(|name| name.strip_suffix(']'));
        let around = |value: Value| {
            let part = name.map_or_else(|| json!([value]), |name| json!({name: value}));
            surround.iter().fold(part, |part, surround| surround(part))
        };
        let is_common = is(schema, EMBEDDED) && name.is_some_and(|name| OF_OBJECTS.contains(&name));
        defaults(inner, (is_common || surround.is_some()).then_some(&around), &below, spent, causes);
    }
}

fn spoils_object(default: &Value, surround: Surround<'_>) -> Option<Cause> {
    let mut object = json!({"apiVersion": "validation/v1", "kind": "Validation"});
    api::merge::merge_patch(&mut object, &surround(default.clone()));
    let why = match prune::unknown(&Value::Null, &mut object, "", Told::Nothing) {
        Ok(_) => kinds::embedded(&object).first()?.to_string(),
        Err(error) => error.to_string(),
    };
    Some(Cause::worded("", format!("Invalid value: {default}: must result in valid metadata: {why}")))
}

/// Metadata has fields that no schema needs to name, and those that it hasn't are dropped when the default is used.
fn has_unknown_fields(schema: &Value, default: &Value) -> Option<Cause> {
    let mut pruned = default.clone();
    if let Err(error) = prune::unknown(schema, &mut default.clone(), "default", Told::Nothing) {
        return Some(Cause::worded("metadata", format!("Invalid value: {default}: {error}")));
    }
    drop_metadata(schema, &mut pruned);
    let unknown = prune::unknown(schema, &mut pruned, "default", Told::All).ok()?;
    unknown.first().map(|_| Cause::worded("", format!("Invalid value: {default}: must not have unknown fields")))
}

fn drop_metadata(schema: &Value, value: &mut Value) {
    match value {
        Value::Object(map) => map.retain(|name, inner| {
            schema::member(schema, name).into_iter().for_each(|known| drop_metadata(known, inner));
            name != "metadata" || !is(schema, EMBEDDED)
        }),
        Value::Array(list) => list.iter_mut().for_each(|inner| drop_metadata(&schema["items"], inner)),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn faults(schema: Value) -> Vec<String> {
        let mut causes = Vec::new();
        check(&schema, "schema", &mut Spent::default(), &mut causes);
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

    /// Each of them is far within the bounds of an object.
    #[test]
    fn all_defaults_have_the_bounds_of_one_object() {
        let text = "a".repeat(100_000);
        let long = json!({"type": "string", "default": text, "allOf": vec![json!({"minLength": 1}); 500]});
        let rule = json!({"rule": format!("'{}'.contains(self)", &text[..7500])});
        let ruled =
            json!({"type": "string", "default": text[..7500], "maxLength": 7500, "x-kubernetes-validations": [rule]});
        for one in [long, ruled] {
            let so_many = |count: u32| {
                let properties = Value::from_iter((0..count).map(|name| (format!("p{name}"), one.clone())));
                faults(json!({"type": "object", "properties": properties}))
            };
            assert_eq!(so_many(2), Vec::<String>::new());
            let told = so_many(20);
            assert!(matches!(&told[..], [only] if only.ends_with("too long to check its defaults")), "{told:?}");
        }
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
