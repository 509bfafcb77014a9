//! Schemas of the table's types, in either dialect.

use std::collections::BTreeSet;

use api::schema::{Element, Field, ListType, Presence, Shape, TypeId, type_named};
use serde_json::{Map, Value, json};

use super::descriptions::Descriptions;

/// Which OpenAPI version a document is in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Dialect {
    V2,
    V3,
}

impl Dialect {
    fn prefix(self) -> &'static str {
        match self {
            Dialect::V2 => "#/definitions/",
            Dialect::V3 => "#/components/schemas/",
        }
    }
}

/// Allowed values and defaults by type and field, and unions by type, which the table doesn't have. Source: the documents of
/// kube-apiserver 1.34, which takes them from markers in Go's comments; a device's taint has had the effect `None` since.
const VALUES: &str = include_str!("values.json");

/// Types that all operations or objects refer to.
pub(super) const DELETE_OPTIONS: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.DeleteOptions";
pub(super) const METADATA: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta";
pub(super) const STATUS: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.Status";
const LIST_METADATA: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.ListMeta";

/// What a watch sends.
pub(super) const WATCH_EVENT: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.WatchEvent";

/// Types without fields, which clients know by name.
pub(super) const PATCH: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.Patch";
const QUANTITY: &str = "io.k8s.apimachinery.pkg.api.resource.Quantity";
const TIME: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.Time";
const MICRO_TIME: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.MicroTime";
const INT_OR_STRING: &str = "io.k8s.apimachinery.pkg.util.intstr.IntOrString";
const FIELDS: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.FieldsV1";
const RAW: &str = "io.k8s.apimachinery.pkg.runtime.RawExtension";

/// Parts of a definition's schema that may be any JSON, as far as OpenAPI can say.
const SCHEMA: &str = "io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1.JSONSchemaProps";
const JSON: &str = "io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1.JSON";
const OR_ARRAY: &str = "io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1.JSONSchemaPropsOrArray";
const OR_BOOL: &str = "io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1.JSONSchemaPropsOrBool";
const OR_STRINGS: &str = "io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1.JSONSchemaPropsOrStringArray";

/// Name of the list type of a kind, which the table doesn't hold.
pub(super) fn list_name(ty: TypeId) -> String {
    format!("{}List", ty.full_name())
}

/// A reference to a type.
pub(crate) fn reference(name: &str, dialect: Dialect) -> Value {
    json!({"$ref": format!("{}{name}", dialect.prefix())})
}

/// The same with room for more beside it: in version 3 the siblings of a reference are ignored.
pub(super) fn open_reference(name: &str, dialect: Dialect) -> Value {
    match dialect {
        Dialect::V2 => reference(name, dialect),
        Dialect::V3 => json!({"allOf": [reference(name, dialect)]}),
    }
}

/// The schemas of some types, of all that they and any operation refer to, and of the lists of those that are `listed`.
pub(super) fn closure(
    mut seen: BTreeSet<TypeId>,
    listed: &[TypeId],
    dialect: Dialect,
    texts: &Descriptions,
) -> Map<String, Value> {
    seen.extend([DELETE_OPTIONS, METADATA, STATUS, LIST_METADATA].into_iter().filter_map(type_named));
    let mut todo: Vec<TypeId> = seen.iter().copied().collect();
    while let Some(ty) = todo.pop() {
        for field in ty.fields() {
            if let Some(inner) = referred(field.shape.element())
                && seen.insert(inner)
            {
                todo.push(inner);
            }
        }
    }
    // The file is part of the program, and a test reads it.
    let values = serde_json::from_str(VALUES).unwrap_or_default();
    let mut out: Map<String, Value> =
        seen.iter().map(|ty| (ty.full_name(), schema(*ty, dialect, texts, &values))).collect();
    for ty in listed {
        let kinds = ty.gvks().iter().map(|[group, version, name]| kind(group, version, &format!("{name}List")));
        let mut list = list(&ty.full_name(), kinds.collect(), dialect);
        if dialect == Dialect::V3 {
            list["properties"]["metadata"]["default"] = json!({});
        }
        out.insert(list_name(*ty), list);
    }
    for name in [TIME, MICRO_TIME, QUANTITY, INT_OR_STRING, PATCH, FIELDS, RAW] {
        out.insert(name.to_owned(), described(fieldless(name, dialect), texts.of_type(name)));
    }
    if out.contains_key(SCHEMA) {
        let any = |name: &str| (name.to_owned(), described(json!({}), texts.of_type(name)));
        out.extend([JSON, OR_ARRAY, OR_BOOL, OR_STRINGS].map(any));
    }
    out
}

fn fieldless(name: &str, dialect: Dialect) -> Value {
    match (name, dialect) {
        (TIME | MICRO_TIME, _) => json!({"type": "string", "format": "date-time"}),
        (QUANTITY, Dialect::V2) => json!({"type": "string"}),
        (QUANTITY, Dialect::V3) => json!({"oneOf": [{"type": "string"}, {"type": "number"}]}),
        (INT_OR_STRING, Dialect::V2) => json!({"type": "string", "format": "int-or-string"}),
        (INT_OR_STRING, Dialect::V3) => {
            json!({"oneOf": [{"type": "integer"}, {"type": "string"}], "format": "int-or-string"})
        }
        _ => json!({"type": "object"}),
    }
}

fn described(mut schema: Value, text: Option<&Value>) -> Value {
    if let Some(text) = text {
        schema["description"] = text.clone();
    }
    schema
}

/// An entry of `x-kubernetes-group-version-kind`.
pub(super) fn kind(group: &str, version: &str, kind: &str) -> Value {
    json!({"group": group, "version": version, "kind": kind})
}

/// The kinds that a type is the body of. One that is of any group (DeleteOptions) is named in all that kube-apiserver knows, served
/// or not: the table's but for discovery's, and two of which the table has no types.
fn kinds_of(ty: TypeId) -> Vec<Value> {
    let [["*", _, name]] = ty.gvks() else {
        return ty.gvks().iter().map(|[group, version, name]| kind(group, version, name)).collect();
    };
    let all = TypeId::all().flat_map(TypeId::gvks).map(|[group, version, _]| (*group, *version));
    let mut all: BTreeSet<_> = all.filter(|(group, _)| !matches!(*group, "*" | "apidiscovery.k8s.io")).collect();
    all.extend([("apiextensions.k8s.io", "v1beta1"), ("apiregistration.k8s.io", "v1beta1")]);
    all.into_iter().map(|(group, version)| kind(group, version, name)).collect()
}

fn referred(element: Element) -> Option<TypeId> {
    match element {
        Element::Ref(ty) | Element::SchemaOrArray(ty) | Element::SchemaOrBool(ty) | Element::SchemaOrStrings(ty) => {
            Some(ty)
        }
        _ => None,
    }
}

fn schema(ty: TypeId, dialect: Dialect, texts: &Descriptions, values: &Value) -> Value {
    let (name, mut out) = (ty.full_name(), Map::new());
    let property = |field: &Field| {
        let schema = property(field, dialect, &values[format!("{name} {}", field.name)]);
        (field.name.to_owned(), described(schema, texts.of_field(&name, field.name)))
    };
    // The table gives every kind the fields that name it, but an event of a watch has none.
    let fields = ty.fields().iter().filter(|field| name != WATCH_EVENT || !matches!(field.name, "apiVersion" | "kind"));
    let properties: Map<String, Value> = fields.map(property).collect();
    out.insert("type".into(), "object".into());
    if !properties.is_empty() {
        out.insert("properties".into(), properties.into());
    }
    let required: Vec<Value> = ty.required().map(|f| f.name.into()).collect();
    if !required.is_empty() {
        out.insert("required".into(), required.into());
    }
    let kinds = kinds_of(ty);
    if !kinds.is_empty() {
        out.insert("x-kubernetes-group-version-kind".into(), kinds.into());
    }
    if let Some(unions) = values[name.as_str()].get("unions") {
        out.insert("x-kubernetes-unions".into(), unions.clone());
    }
    if ty.is_atomic() {
        out.insert("x-kubernetes-map-type".into(), "atomic".into());
    }
    described(out.into(), texts.of_type(&name))
}

/// A list of what has the schema of this name.
pub(super) fn list(name: &str, kinds: Vec<Value>, dialect: Dialect) -> Value {
    json!({"type": "object", "required": ["items"], "x-kubernetes-group-version-kind": kinds, "properties": {
        "apiVersion": {"type": "string"}, "kind": {"type": "string"},
        "metadata": open_reference(LIST_METADATA, dialect),
        "items": {"type": "array", "items": reference(name, dialect)}}})
}

/// `values` is its entry of [`VALUES`], or null.
fn property(field: &Field, dialect: Dialect, values: &Value) -> Value {
    let mut element = one(field.shape.element(), dialect);
    if let Some(allowed) = values.get("enum") {
        element["enum"] = allowed.clone();
    }
    let mut schema = match field.shape {
        Shape::One(_) if dialect == Dialect::V3 && element.get("$ref").is_some() => json!({"allOf": [element]}),
        Shape::One(_) => element,
        Shape::List(_) => json!({"type": "array", "items": element}),
        Shape::Map(_) => json!({"type": "object", "additionalProperties": element}),
    };
    // Who merges keyed lists by this document needs the defaults of their keys. Version 2 has none, as in Kubernetes.
    if let Some(default) = values.get("default").cloned().or_else(|| zero(field)).filter(|_| dialect == Dialect::V3) {
        schema["default"] = default;
    }
    for (name, value) in extensions(field) {
        schema[name] = value;
    }
    schema
}

/// What Go writes for a field that nobody set, if it writes any.
fn zero(field: &Field) -> Option<Value> {
    match field.shape {
        _ if field.presence != Presence::Always => None,
        Shape::One(Element::String) => Some("".into()),
        Shape::One(Element::Bool) => Some(false.into()),
        Shape::One(Element::Int32 | Element::Int64 | Element::Double) => Some(0.into()),
        Shape::One(Element::Ref(_)) => Some(json!({})),
        _ => None,
    }
}

fn extensions(field: &Field) -> Map<String, Value> {
    let mut out = Map::new();
    if let Some(list_type) = field.list_type {
        let name = match list_type {
            ListType::Atomic => "atomic",
            ListType::Set => "set",
            ListType::Map => "map",
        };
        out.insert("x-kubernetes-list-type".into(), name.into());
    }
    if !field.list_map_keys.is_empty() {
        out.insert("x-kubernetes-list-map-keys".into(), json!(field.list_map_keys));
    }
    if let Some(is_atomic) = field.map_atomic {
        out.insert("x-kubernetes-map-type".into(), if is_atomic { "atomic" } else { "granular" }.into());
    }
    let strategy = field.patch_strategy;
    let strategies: Vec<&str> =
        [(strategy.merge, "merge"), (strategy.replace, "replace"), (strategy.retain_keys, "retainKeys")]
            .into_iter()
            .filter_map(|(set, name)| set.then_some(name))
            .collect();
    if !strategies.is_empty() {
        out.insert("x-kubernetes-patch-strategy".into(), strategies.join(",").into());
    }
    if let Some(key) = field.patch_merge_key {
        out.insert("x-kubernetes-patch-merge-key".into(), key.into());
    }
    out
}

fn one(element: Element, dialect: Dialect) -> Value {
    match element {
        Element::String => json!({"type": "string"}),
        Element::Bool => json!({"type": "boolean"}),
        Element::Int32 => json!({"type": "integer", "format": "int32"}),
        Element::Int64 => json!({"type": "integer", "format": "int64"}),
        Element::Double => json!({"type": "number", "format": "double"}),
        Element::Bytes => json!({"type": "string", "format": "byte"}),
        Element::Duration => json!({"type": "string"}),
        Element::Quantity => reference(QUANTITY, dialect),
        Element::Time => reference(TIME, dialect),
        Element::MicroTime => reference(MICRO_TIME, dialect),
        Element::IntOrString => reference(INT_OR_STRING, dialect),
        Element::Raw => reference(RAW, dialect),
        Element::FieldsV1 => reference(FIELDS, dialect),
        Element::Json => reference(JSON, dialect),
        Element::SchemaOrArray(_) => reference(OR_ARRAY, dialect),
        Element::SchemaOrBool(_) => reference(OR_BOOL, dialect),
        Element::SchemaOrStrings(_) => reference(OR_STRINGS, dialect),
        Element::StringList => json!({"type": "array", "items": {"type": "string"}}),
        Element::Ref(ty) => reference(&ty.full_name(), dialect),
    }
}
