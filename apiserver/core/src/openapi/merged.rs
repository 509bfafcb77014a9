//! Documents of other servers behind this one, within this one's.
//!
//! Source: `kube-openapi` `pkg/aggregator/aggregator.go` MergeSpecsIgnorePathConflictRenamingDefinitionsAndParameters.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};

const PREFIX: &str = "#/definitions/";
const KINDS: &str = "x-kubernetes-group-version-kind";

/// What a whole document says of one group version: its paths, and the definitions that these need.
pub fn part(document: &Value, group: &str, version: &str) -> Value {
    let own = format!("/apis/{group}/{version}/");
    let is_own = |path: &str| path.starts_with(&own) || path == own.trim_end_matches('/');
    let paths: Map<String, Value> = entries(document, "paths").filter(|(path, _)| is_own(path)).map(owned).collect();
    let (mut definitions, mut wanted) = (Map::new(), BTreeSet::new());
    paths.values().for_each(|path| references(path, &mut wanted));
    while let Some(name) = wanted.pop_first() {
        let Some(definition) = document["definitions"].get(&name).filter(|_| !definitions.contains_key(&name)) else {
            continue;
        };
        references(definition, &mut wanted);
        definitions.insert(name, definition.clone());
    }
    // Kinds that no path names are there for clients that look for them.
    let is_kind = |definition: &Value| {
        let kinds = definition[KINDS].as_array();
        kinds.is_some_and(|kinds| kinds.iter().any(|kind| kind["group"] == group && kind["version"] == version))
    };
    for (name, definition) in entries(document, "definitions").filter(|(_, definition)| is_kind(definition)) {
        definitions.entry(name.clone()).or_insert_with(|| definition.clone());
    }
    json!({"paths": paths, "definitions": definitions})
}

fn entries<'a>(document: &'a Value, field: &str) -> impl Iterator<Item = (&'a String, &'a Value)> {
    document[field].as_object().into_iter().flatten()
}

fn owned((name, value): (&String, &Value)) -> (String, Value) {
    (name.clone(), value.clone())
}

/// Names of the definitions that a part refers to.
fn references(part: &Value, found: &mut BTreeSet<String>) {
    match part {
        Value::Object(map) => {
            for (name, value) in map {
                match value.as_str().and_then(|text| text.strip_prefix(PREFIX)).filter(|_| name == "$ref") {
                    Some(definition) => drop(found.insert(definition.to_owned())),
                    None => references(value, found),
                }
            }
        }
        Value::Array(list) => list.iter().for_each(|one| references(one, found)),
        _ => {}
    }
}

/// Adds another server's part. A definition that has another meaning here is called otherwise, with `_v2` behind its name;
/// one that has the same gets its kinds. A path that there is already stays, and so does the definition of a kind.
pub(super) fn add(document: &mut Value, part: &Value) {
    let mut renamed = BTreeMap::new();
    for (name, definition) in entries(part, "definitions") {
        let is_free =
            |name: &str| document["definitions"].get(name).is_none_or(|known| meaning(known) == meaning(definition));
        if !is_free(name) {
            let mut others = (2..).map(|number| format!("{name}_v{number}"));
            let other = others.find(|other| part["definitions"].get(other).is_none() && is_free(other));
            renamed.insert(name.clone(), other.unwrap_or_default());
        }
    }
    let kinds = entries(document, "definitions").filter_map(|(_, definition)| definition[KINDS].as_array());
    let taken: BTreeSet<String> = kinds.flatten().map(Value::to_string).collect();
    for field in ["definitions", "paths"] {
        let Some(all) = document[field].as_object_mut() else { continue };
        for (name, value) in entries(part, field) {
            let (mut value, name) =
                (value.clone(), renamed.get(name).filter(|_| field == "definitions").unwrap_or(name));
            rename(&mut value, &|name| renamed.get(name).cloned());
            if let Some(kinds) = value.get_mut(KINDS).and_then(Value::as_array_mut) {
                kinds.retain(|kind| !taken.contains(&kind.to_string()));
            }
            match all.get_mut(name) {
                Some(known) if field == "definitions" => add_kinds(known, &value),
                Some(_) => {}
                None => drop(all.insert(name.clone(), value)),
            }
        }
    }
}

/// What definitions are compared by. Each server names its own groups in `DeleteOptions`, and who refers to one that was called
/// otherwise would be new for each version of each group.
fn meaning(definition: &Value) -> Value {
    let mut bare = definition.clone();
    if let Some(keywords) = bare.as_object_mut() {
        keywords.remove(KINDS);
    }
    let first_name = |name: &str| {
        let (first, number) = name.rsplit_once("_v")?;
        number.parse::<u32>().is_ok().then(|| first.to_owned())
    };
    rename(&mut bare, &first_name);
    bare
}

fn add_kinds(known: &mut Value, same: &Value) {
    let kinds = [&*known, same].into_iter().filter_map(|definition| definition[KINDS].as_array());
    let kinds: Vec<Value> = kinds.flatten().cloned().collect();
    if let Some(keywords) = known.as_object_mut().filter(|_| !kinds.is_empty()) {
        keywords.insert(KINDS.to_owned(), kinds.into());
    }
}

fn rename(part: &mut Value, renamed: &impl Fn(&str) -> Option<String>) {
    match part {
        Value::Object(map) => {
            for (name, value) in map {
                let other = value.as_str().and_then(|text| renamed(text.strip_prefix(PREFIX)?));
                match other.filter(|_| name == "$ref") {
                    Some(other) => *value = format!("{PREFIX}{other}").into(),
                    None => rename(value, renamed),
                }
            }
        }
        Value::Array(list) => list.iter_mut().for_each(|one| rename(one, renamed)),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn boats() -> Value {
        let list = json!({"get": {"responses": {"200": {"schema": {"$ref": "#/definitions/Boat"}}}}});
        let kind = json!([{"group": "sea.example", "version": "v1", "kind": "Sail"}]);
        json!({"swagger": "2.0", "paths": {"/apis/sea.example/v1/boats": list, "/apis/sea.example/v2/boats": {}, "/healthz": {}},
            "definitions": {"Boat": {"properties": {"metadata": {"$ref": "#/definitions/Meta"}}}, "Meta": {"type": "object"},
                "Sail": {"x-kubernetes-group-version-kind": kind}, "Other": {}}})
    }

    #[test]
    fn a_part_has_what_it_refers_to() {
        let part = part(&boats(), "sea.example", "v1");
        let names = |field: &str| entries(&part, field).map(|(name, _)| name.clone()).collect::<Vec<_>>();
        assert_eq!(names("paths"), ["/apis/sea.example/v1/boats"]);
        assert_eq!(names("definitions"), ["Boat", "Meta", "Sail"]);
    }

    #[test]
    fn no_kind_is_defined_twice() {
        let [core, own] = ["", "sea.example"].map(|group| json!({"group": group, "version": "v1", "kind": "Options"}));
        let mut document = json!({"paths": {}, "definitions": {"Options": {KINDS: [core]}}});
        add(&mut document, &json!({"definitions": {"Options": {"type": "object", KINDS: [core, own]}}}));
        let other = json!({"type": "object", KINDS: [own]});
        assert_eq!(document["definitions"], json!({"Options": {KINDS: [core]}, "Options_v2": other}));
    }

    #[test]
    fn definitions_keep_their_meaning() {
        let mut document = json!({"paths": {"/api": {}}, "definitions": {"Meta": {"type": "string"}, "Meta_v2": {}}});
        add(&mut document, &part(&boats(), "sea.example", "v1"));
        let definitions = &document["definitions"];
        assert_eq!(definitions["Meta"], json!({"type": "string"}));
        assert_eq!(definitions["Meta_v3"], json!({"type": "object"}));
        assert_eq!(definitions["Boat"]["properties"]["metadata"]["$ref"], "#/definitions/Meta_v3");
        let whole = document.clone();
        add(&mut document, &part(&boats(), "sea.example", "v1"));
        assert_eq!(document, whole);
    }
}
