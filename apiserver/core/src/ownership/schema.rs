//! How the fields of a type are owned.

use api::schema::{Element, Field, ListType, Presence, Shape, TypeId};
use serde_json::{Map, Value};

use crate::custom::schema::{EMBEDDED, metadata_type};

/// How what stands at a place is owned.
#[derive(Debug, Clone, Copy)]
pub enum Schema<'a> {
    /// As a whole.
    Whole,
    /// Field by field, as a type of the table says.
    Type(TypeId),
    /// Value by value, each as this says: a map with free keys.
    Map(Element),
    /// Element by element, which are told apart by their values.
    Values,
    /// Element by element, which are told apart by key fields.
    Keyed(Element, &'static [&'static str]),
    /// A whole custom object: as its JSON schema says, and its `metadata` as every kind's.
    CustomObject(&'a Value),
    /// A part of one, as its JSON schema says.
    Custom(&'a Value),
    /// Nobody knows: objects field by field, all else as a whole.
    Free,
}

fn of_element(element: Element) -> Schema<'static> {
    match element {
        Element::Ref(ty) if !ty.is_atomic() => Schema::Type(ty),
        _ => Schema::Whole,
    }
}

fn of_field(field: &'static Field) -> Schema<'static> {
    match (field.shape, field.list_type) {
        (Shape::One(_) | Shape::Map(_), _) if field.map_atomic == Some(true) => Schema::Whole,
        (Shape::One(Element::Ref(ty)), _) if field.map_atomic == Some(false) => Schema::Type(ty),
        (Shape::One(element), _) => of_element(element),
        (Shape::Map(element), _) => Schema::Map(element),
        (Shape::List(_), Some(ListType::Set)) => Schema::Values,
        (Shape::List(element), Some(ListType::Map)) => Schema::Keyed(element, &field.list_map_keys),
        (Shape::List(_), _) => Schema::Whole,
    }
}

/// A member of an object.
#[derive(Debug, Clone, Copy)]
pub(super) struct Member<'a> {
    pub(super) schema: Schema<'a>,
    /// Whether the schema names it, rather than allowing any.
    pub(super) is_named: bool,
    /// Whether it is there whoever wrote the object.
    pub(super) is_always_there: bool,
}

impl<'a> Schema<'a> {
    /// The schema of a kind: of the table, or nobody knows.
    pub fn of_type(ty: Option<TypeId>) -> Self {
        ty.map_or(Schema::Free, Schema::Type)
    }

    /// Whether the members of an object here are owned one by one.
    pub(super) fn has_members(self) -> bool {
        match self {
            Schema::Type(_) | Schema::Map(_) | Schema::Free => true,
            Schema::Custom(schema) | Schema::CustomObject(schema) => {
                extension(schema, "x-kubernetes-map-type") != "atomic"
            }
            Schema::Whole | Schema::Values | Schema::Keyed(..) => false,
        }
    }

    /// How a member of an object here is owned; `None` if the object is owned as a whole.
    pub(super) fn member(self, name: &str) -> Option<Member<'a>> {
        let free = |schema| Member { schema, is_named: false, is_always_there: false };
        match self {
            Schema::Type(ty) => Some(ty.field(name).map_or(free(Schema::Free), |field| Member {
                schema: of_field(field),
                is_named: true,
                is_always_there: matches!(field.presence, Presence::Always | Presence::OrNull),
            })),
            Schema::Map(element) => Some(free(of_element(element))),
            Schema::Free => Some(free(Schema::Free)),
            Schema::CustomObject(schema) => custom_member(schema, name, true),
            Schema::Custom(schema) => custom_member(schema, name, schema[EMBEDDED] == true),
            Schema::Whole | Schema::Values | Schema::Keyed(..) => None,
        }
    }

    /// The members that Go writes as null where `object` has none, such as a condition's `lastProbeTime`. They come and go with it.
    pub(super) fn nulls_of(self, object: &Map<String, Value>) -> impl Iterator<Item = &'static str> {
        let fields = if let Schema::Type(ty) = self { ty.fields() } else { &[] };
        let nullable = fields.iter().filter(|field| field.presence == Presence::OrNull);
        nullable.map(|field| field.name).filter(|name| !object.contains_key(*name))
    }

    /// How the elements of a list here are owned, and told apart; `None` if the list is owned as a whole.
    pub(super) fn elements(self) -> Option<(Schema<'a>, Keys<'a>)> {
        match self {
            Schema::Values => Some((Schema::Whole, Keys::Value)),
            Schema::Keyed(element, keys) => Some((of_element(element), Keys::Named(keys))),
            Schema::Custom(schema) => custom_elements(schema),
            _ => None,
        }
    }
}

/// How elements of a list are told apart.
#[derive(Debug, Clone, Copy)]
pub(super) enum Keys<'a> {
    Value,
    Named(&'static [&'static str]),
    /// `x-kubernetes-list-map-keys`, and the elements' schema, which may have defaults for them.
    Custom(&'a [Value], &'a Value),
}

impl Keys<'_> {
    /// The step that leads to an element.
    pub(super) fn step(self, element: &Value) -> String {
        let mut keys: Map<String, Value> = Map::new();
        let said = |name: &str| element.get(name).filter(|key| !key.is_null()).cloned();
        match self {
            Keys::Value => return format!("v:{element}"),
            Keys::Named([name]) => {
                // One that is applied without its key is stored with an empty one.
                return match element.get(*name).filter(|key| !key.is_null()) {
                    Some(key) => format!("k:{{\"{name}\":{key}}}"),
                    None => format!("k:{{\"{name}\":\"\"}}"),
                };
            }
            Keys::Named(names) => {
                for name in names {
                    // The one key that the API has a default for.
                    let key = said(name).or_else(|| (*name == "protocol").then(|| "TCP".into()));
                    keys.extend(key.map(|key| ((*name).to_owned(), key)));
                }
            }
            Keys::Custom(names, schema) => {
                for name in names.iter().filter_map(Value::as_str) {
                    let default = || schema["properties"][name]["default"].clone();
                    keys.insert(name.to_owned(), said(name).unwrap_or_else(default));
                }
            }
        }
        format!("k:{}", Value::from(keys))
    }
}

fn extension<'a>(schema: &'a Value, name: &str) -> &'a str {
    schema.get(name).and_then(Value::as_str).unwrap_or("")
}

/// Source: `kube-openapi/pkg/schemaconv`.
fn custom_member<'a>(schema: &'a Value, name: &str, is_object: bool) -> Option<Member<'a>> {
    if extension(schema, "x-kubernetes-map-type") == "atomic" {
        return None;
    }
    let member = |schema, is_named| Some(Member { schema, is_named, is_always_there: false });
    if is_object && name == "metadata" {
        return member(Schema::of_type(metadata_type()), true);
    }
    if let Some(property) = schema.get("properties").and_then(|properties| properties.get(name)) {
        return member(Schema::Custom(property), true);
    }
    match schema.get("additionalProperties") {
        Some(values @ Value::Object(_)) => member(Schema::Custom(values), false),
        _ => member(Schema::Free, false),
    }
}

fn custom_elements(schema: &Value) -> Option<(Schema<'_>, Keys<'_>)> {
    let items = schema.get("items")?;
    match extension(schema, "x-kubernetes-list-type") {
        "set" => Some((Schema::Whole, Keys::Value)),
        "map" => {
            let keys = schema.get("x-kubernetes-list-map-keys")?.as_array()?;
            Some((Schema::Custom(items), Keys::Custom(keys, items)))
        }
        _ => None,
    }
}
