//! The documents of OpenAPI: each type, field and operation of the stable groups and of a custom resource, but for the
//! descriptions of types, fields and parameters.

use apiserver_core::meta;
use serde_json::{Map, Value};

use super::answer::Facts;
use super::{Answers, Server};

const DEFINITION: &str = "
metadata: {name: boats.sea-side.example}
spec:
  group: sea-side.example
  scope: Namespaced
  names: {plural: boats, kind: Boat, listKind: Fleet}
  versions:
  - name: v1
    served: true
    storage: true
    subresources: {status: {}, scale: {specReplicasPath: .spec.sails, statusReplicasPath: .status.sails}}
    selectableFields: [{jsonPath: .spec.flag}]
    schema:
      openAPIV3Schema:
        type: object
        properties:
          status: {type: object, properties: {sails: {type: integer}}}
          spec:
            type: object
            required: [sails, name]
            x-kubernetes-validations: [{rule: self.sails > 0}]
            properties:
              sails: {type: integer, format: int32, default: 1, minimum: 0, maximum: 9}
              flag: {type: string, enum: [red, blue], pattern: '^[a-z]+$', maxLength: 9}
              name: {type: string, nullable: true}
              depth: {x-kubernetes-int-or-string: true}
              cargo: {type: object, x-kubernetes-preserve-unknown-fields: true, properties: {a: {type: string}}}
              motto: {type: string, x-kubernetes-preserve-unknown-fields: true}
              hold: {type: object, x-kubernetes-preserve-unknown-fields: true, additionalProperties: {type: string}}
              keel: {type: object, nullable: true, required: [a], properties: {a: {type: string}}}
              free: {type: array, items: {x-kubernetes-preserve-unknown-fields: true}}
              crew: {type: array, maxItems: 5, x-kubernetes-list-type: set, items: {type: string}}
              marks: {type: object, additionalProperties: {type: string, nullable: true}}
              either: {type: object, properties: {a: {type: string}, b: {type: string}}, oneOf: [{required: [a]}, {required: [b]}]}
              dinghy: {type: object, x-kubernetes-embedded-resource: true, properties: {spec: {type: object}}}
";

pub(super) async fn answers(server: &Server) -> Answers {
    let definition = serde_norway::from_str(DEFINITION).expect("YAML");
    let made = server.json("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", &definition).await;
    assert_eq!(made.code, 201, "{}", made.body);
    server.settle().await;
    server.settle().await;
    let get = async |path: &str| match server.json("GET", path, &Value::Null).await.body {
        // kube-apiserver calls its index plain text.
        Value::String(text) => serde_json::from_str(&text).expect(path),
        document => document,
    };
    let (mut answers, v2) = (Answers::new(), get("/openapi/v2").await);
    note_schemas("v2", &v2["definitions"], &mut answers);
    note_operations("v2", &v2, &mut answers);
    let index = get("/openapi/v3").await;
    for path in members(&index["paths"]).map(|(path, _)| path).filter(|path| is_stable(path)) {
        let v3 = get(&format!("/openapi/v3/{path}")).await;
        note_schemas("v3", &v3["components"]["schemas"], &mut answers);
        note_operations("v3", &v3, &mut answers);
    }
    assert!(answers.contains_key("v3 io.k8s.api.core.v1.Pod"), "no document of version 3 was read");
    answers
}

/// The others come and go between releases.
fn is_stable(name: &str) -> bool {
    name.split(['.', '/']).any(|part| matches!(part, "v1" | "v2")) || name.starts_with("io.k8s.apimachinery")
}

fn members(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flat_map(Map::iter)
}

fn note_schemas(dialect: &str, schemas: &Value, answers: &mut Answers) {
    for (name, schema) in members(schemas).filter(|(name, _)| is_stable(name)) {
        for (field, property) in members(&schema["properties"]) {
            answers.insert(format!("{dialect} {name} {field}"), facts(property, &[]));
        }
        answers.insert(format!("{dialect} {name}"), facts(schema, &["properties"]));
    }
}

fn note_operations(dialect: &str, document: &Value, answers: &mut Answers) {
    let is_group = |path: &str| path.ends_with('/') && path.matches('/').count() <= 3 && !path.starts_with("/.");
    // Ours has no paths of the keys of service accounts.
    let is_wanted = |path: &str| is_group(path) || is_stable(path) && path.starts_with("/api");
    for (path, item) in members(&document["paths"]).filter(|(path, _)| is_wanted(path)) {
        for (method, operation) in members(item).filter(|(method, _)| *method != "parameters") {
            let mut all = facts(operation, &["parameters"]);
            all.insert(format!("does {}", operation["description"]));
            // Whether one stands here, at the path or in the document's own list makes no difference.
            for parameter in meta::items(operation, "/parameters").iter().chain(meta::items(item, "/parameters")) {
                let shared = parameter["$ref"].as_str().and_then(|at| document.pointer(&at[1..]));
                all.insert(format!("takes {}", Vec::from_iter(facts(shared.unwrap_or(parameter), &[])).join(", ")));
            }
            answers.insert(format!("{dialect} {method} {path}"), all);
        }
    }
}

fn facts(part: &Value, but: &[&str]) -> Facts {
    let mut facts = Facts::new();
    for (name, inner) in members(part).filter(|(name, _)| !but.contains(&name.as_str())) {
        note(inner, &format!("/{name}"), &mut facts);
    }
    facts
}

/// Lists are sets here.
fn note(value: &Value, place: &str, facts: &mut Facts) {
    match value {
        Value::String(_) if place.ends_with("/description") => {}
        // Of elements: it is their type's zero.
        _ if place.ends_with("/items/default") || place.ends_with("/additionalProperties/default") => {}
        Value::Array(all) if place.ends_with("/allOf") && all.len() == 1 => {
            note(&all[0], place.trim_end_matches("/allOf"), facts);
        }
        Value::Array(all) => facts.extend(all.iter().map(|one| format!("{place} has {one}"))),
        Value::Object(map) if !map.is_empty() => {
            map.iter().for_each(|(name, inner)| note(inner, &format!("{place}/{name}"), facts));
        }
        _ => drop(facts.insert(format!("{place} = {value}"))),
    }
}
