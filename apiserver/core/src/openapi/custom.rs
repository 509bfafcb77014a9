//! Custom resources in the documents: their own schemas, under names made from group, version and kind.
//!
//! Source: `apiextensions-apiserver/pkg/controller/openapi/builder`, and `v2/conversion.go` beside it.

use std::sync::Arc;

use api::resources::Resource;
use api::schema::TypeId;
use serde_json::{Map, Value, json};

use super::descriptions::Descriptions;
use super::operations::Served;
use super::schemas::{self, Dialect, METADATA, open_reference};
use crate::custom::Version;
use crate::custom::schema::{EMBEDDED, OF_OBJECTS};
use crate::meta;

const INT_OR_STRING: &str = "x-kubernetes-int-or-string";
const PRESERVE: &str = "x-kubernetes-preserve-unknown-fields";

/// Those of one group version.
pub(super) fn of_group_version(group: &str, version: &str, customs: &[Arc<Version>]) -> Vec<Arc<Version>> {
    customs.iter().filter(|c| (c.resource.group, c.resource.version) == (group, version)).cloned().collect()
}

/// `example.sea.v1.Boat` for a Boat of `sea.example/v1`.
pub(super) fn name(of: &Resource, kind: &str) -> String {
    of.group.rsplit('.').chain([of.version, kind]).collect::<Vec<_>>().join(".")
}

fn list_kind(of: &Resource) -> &'static str {
    of.custom.as_ref().map_or("", |custom| custom.list_kind)
}

/// A custom resource's paths, with those of its subresources.
pub(super) fn paths(version: &Version, dialect: Dialect) -> Map<String, Value> {
    let (of, mut paths) = (version.resource, Map::new());
    for resource in [of].into_iter().chain(version.subresources.iter().copied()) {
        let body = resource.ty.map_or_else(|| name(of, of.kind), TypeId::full_name);
        Served { resource, of, body, list: name(of, list_kind(of)) }.add_to(&mut paths, dialect);
    }
    paths
}

/// Those of its kind and of its list, by their names.
pub(super) fn schemas(version: &Version, dialect: Dialect, texts: &Descriptions) -> Map<String, Value> {
    let of = version.resource;
    let kinds = |kind: &str| vec![schemas::kind(of.group, of.version, kind)];
    let mut object = object(version.copy_schema(), dialect);
    // They are the same of every kind.
    for field in OF_OBJECTS {
        let said = texts.of_field("io.k8s.api.core.v1.Pod", field);
        if let Some((own, said)) = object.pointer_mut(&format!("/properties/{field}")).zip(said) {
            own["description"] = said.clone();
        }
    }
    object["x-kubernetes-group-version-kind"] = kinds(of.kind).into();
    let list = schemas::list(&name(of, of.kind), kinds(list_kind(of)), dialect);
    let selectable = of.custom.as_ref().map(|custom| &custom.selectable).filter(|fields| !fields.is_empty());
    let named = |(kind, mut schema): (&str, Value)| {
        if let Some(fields) = selectable {
            let fields = fields.iter().map(|(field, _)| json!({"fieldPath": field}));
            schema["x-kubernetes-selectable-fields"] = fields.collect();
        }
        (name(of, kind), schema)
    };
    [(of.kind, object), (list_kind(of), list)].into_iter().map(named).collect()
}

fn object(mut schema: Value, dialect: Dialect) -> Value {
    if dialect == Dialect::V2 && schema[PRESERVE] == true {
        return json!({"type": "object"});
    }
    publish(&mut schema, dialect);
    add_own_fields(&mut schema, dialect);
    schema
}

/// Those that every object has.
fn add_own_fields(schema: &mut Value, dialect: Dialect) {
    schema["properties"]["apiVersion"] = json!({"type": "string"});
    schema["properties"]["kind"] = json!({"type": "string"});
    schema["properties"]["metadata"] = open_reference(METADATA, dialect);
}

/// Spells out what Kubernetes' extensions imply, for clients that don't know them.
fn publish(schema: &mut Value, dialect: Dialect) {
    if !schema.is_object() {
        return;
    }
    let is_closed = dialect == Dialect::V3 || schema[PRESERVE] != true;
    if dialect == Dialect::V2 {
        loosen(schema);
    } else if schema[INT_OR_STRING] == true && schema.get("anyOf").is_none() {
        schema["anyOf"] = json!([{"type": "integer"}, {"type": "string"}]);
    }
    for (keyword, inner) in schema.as_object_mut().into_iter().flatten() {
        match keyword.as_str() {
            "items" | "additionalProperties" => publish(inner, dialect),
            "properties" => inner.as_object_mut().into_iter().flatten().for_each(|(_, one)| publish(one, dialect)),
            _ => {}
        }
    }
    if schema[EMBEDDED] == true && is_closed {
        add_own_fields(schema, dialect);
        let own = ["kind", "apiVersion"].map(Value::from);
        let others = meta::items(schema, "/required").iter().filter(|name| !own.contains(name));
        schema["required"] = others.chain(&own).cloned().collect();
    }
}

/// What version 2 can say of a schema, and what clients of that time check objects by: a value that may be null, or a map or list of
/// any form, has no type there, and the first isn't required, lest they refuse what the server takes.
fn loosen(schema: &mut Value) {
    let may_be_null =
        |name: &str| schema["properties"].get(name).unwrap_or(&schema["additionalProperties"])["nullable"] == true;
    let required = meta::items(schema, "/required").iter().filter(|name| !name.as_str().is_some_and(may_be_null));
    let required: Vec<Value> = required.cloned().collect();
    let (is_nullable, is_open) = (schema["nullable"] == true, schema[PRESERVE] == true);
    let Some(keywords) = schema.as_object_mut() else { return };
    keywords.retain(|keyword, value| match keyword.as_str() {
        "allOf" | "anyOf" | "oneOf" | "not" | "nullable" | "default" | "required" => false,
        "type" => !(is_nullable || is_open && (value == "object" || value == "array")),
        "items" | "properties" => !(is_nullable || is_open),
        "additionalProperties" => value.is_object(),
        _ => true,
    });
    keywords.extend((!required.is_empty()).then(|| ("required".to_owned(), required.into())));
}
