//! The schemas of kinds, in the form in which expressions know those of custom resources.

use api::resources;
use api::schema::{Element, Shape, TypeId, type_named};
use expressions::schema::{EITHER, EMBEDDED};
use serde_json::{Map, Value, json};

/// Group, version and kind.
pub(super) type Kind<'a> = (&'a str, &'a str, &'a str);

const METADATA: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta";

/// The kind of a resource.
pub(super) fn kind_of<'a>(resource: (&'a str, &'a str, &str), definitions: &'a [Value]) -> Option<Kind<'a>> {
    let (group, version, plural) = resource;
    let kind = match resources::find(group, version, plural) {
        Some(own) => own.kind,
        None => defined(definitions, group, ("plural", plural))?["names"]["kind"].as_str()?,
    };
    Some((group, version, kind))
}

/// `None` if nobody serves the kind.
pub(super) fn of((group, version, kind): Kind<'_>, definitions: &[Value]) -> Option<Value> {
    if let Some(own) = resources::by_kind(group, version, kind) {
        return own.ty.map(|ty| of_type(ty, &mut Vec::new()));
    }
    let versions = defined(definitions, group, ("kind", kind))?["versions"].as_array()?;
    let served = versions.iter().find(|one| one["name"] == version && one["served"] == true)?;
    let mut schema = served.pointer("/schema/openAPIV3Schema").filter(|schema| schema.is_object())?.clone();
    schema[EMBEDDED] = true.into();
    add_identity(&mut schema, &of_type(type_named(METADATA)?, &mut Vec::new()));
    Some(schema)
}

/// The `spec` of the definition that has one of its names so.
fn defined<'a>(definitions: &'a [Value], group: &str, (field, name): (&str, &str)) -> Option<&'a Value> {
    definitions.iter().map(|one| &one["spec"]).find(|spec| spec["group"] == group && spec["names"][field] == name)
}

/// Gives each resource in a schema what all have, and definitions needn't say.
fn add_identity(schema: &mut Value, metadata: &Value) {
    for (keyword, inner) in schema.as_object_mut().into_iter().flatten() {
        match (keyword.as_str(), inner) {
            ("properties", Value::Object(all)) => all.values_mut().for_each(|one| add_identity(one, metadata)),
            ("items" | "additionalProperties", inner) => add_identity(inner, metadata),
            _ => {}
        }
    }
    if schema[EMBEDDED] == true {
        let text = json!({"type": "string"});
        let identity = json!({"properties": {"apiVersion": text, "kind": text, "metadata": metadata}});
        api::merge::merge_patch(schema, &identity);
    }
}

/// `around` are the types that it lies in: one that holds itself is followed once.
fn of_type(ty: TypeId, around: &mut Vec<TypeId>) -> Value {
    if around.contains(&ty) {
        return untyped();
    }
    around.push(ty);
    let properties = ty.fields().iter().map(|field| {
        let each = of_element(field.shape.element(), around);
        let schema = match field.shape {
            Shape::One(_) => each,
            Shape::List(_) => json!({"type": "array", "items": each}),
            Shape::Map(_) => json!({"type": "object", "additionalProperties": each}),
        };
        (field.name.to_owned(), schema)
    });
    let properties: Map<_, _> = properties.collect();
    around.pop();
    json!({"type": "object", "properties": properties})
}

fn of_element(element: Element, around: &mut Vec<TypeId>) -> Value {
    match element {
        Element::String | Element::Duration => json!({"type": "string"}),
        Element::Bool => json!({"type": "boolean"}),
        Element::Int32 | Element::Int64 => json!({"type": "integer"}),
        Element::Double => json!({"type": "number"}),
        Element::Bytes => json!({"type": "string", "format": "byte"}),
        Element::Time | Element::MicroTime => json!({"type": "string", "format": "date-time"}),
        Element::StringList => json!({"type": "array", "items": {"type": "string"}}),
        Element::Ref(ty) => of_type(ty, around),
        _ => untyped(),
    }
}

/// What may be of several types. Without this keyword expressions wouldn't see the field at all.
fn untyped() -> Value {
    json!({EITHER: true})
}
