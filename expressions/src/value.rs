//! Values of expressions. Objects aren't converted: they are read where they lie, as their schemas type them.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::{GeneralPurpose, PAD};
use kube_cel::cel::objects::{Key, OptionalValue, Value as Cel};
use serde_json::Value;

use crate::schema::member;
use crate::{as_go, duration};

/// A value, or why there is none.
pub type Made<'a> = Result<Val<'a>, String>;

pub(crate) const NO_OVERLOAD: &str = "no such overload";
/// Names that stand for types.
pub(crate) const TYPES: [&str; 11] =
    ["bool", "bytes", "double", "int", "list", "map", "null_type", "optional_type", "string", "type", "uint"];

/// What an expression makes or is given. Cheap to clone.
#[derive(Debug, Clone)]
pub enum Val<'a> {
    /// What has no parts: numbers, texts, times, quantities.
    Plain(Cel),
    /// A text, list or map of an object, and its schema, which is null if there is none.
    Json(&'a Value, &'a Value),
    /// A list that was made.
    List(Rc<Vec<Self>>),
    /// The sum of a list whose order means nothing and another, with the schema of the first.
    Merged(Rc<Vec<Self>>, &'a Value),
    /// A map or an object that was made.
    Map(Rc<BTreeMap<Key, Self>>),
    /// A device's attributes or capacities: a map of maps in which any other key leads to an empty one.
    Domains(Rc<BTreeMap<Key, Self>>),
    /// A value or none.
    Optional(Option<Rc<Self>>),
    /// A type, by its name.
    Type(&'static str),
}

/// The property that a field's name stands for. Source: apiserver `pkg/cel/escaping.go`.
pub(crate) fn unescaped(field: &str) -> Cow<'_, str> {
    if !field.contains("__") {
        return field.into();
    }
    let piece = |(index, piece)| match (index % 2, piece) {
        (1, "dash") => "-",
        (1, "dot") => ".",
        (1, "slash") => "/",
        (1, "underscores") => "__",
        (_, piece) => piece,
    };
    field.split("__").enumerate().map(piece).collect()
}

impl<'a> Val<'a> {
    /// A number, a text or a truth.
    pub fn plain(value: impl Into<Cel>) -> Self {
        Self::Plain(value.into())
    }

    /// `optional.of(value)` or `optional.none()`.
    pub fn optional(value: Option<Self>) -> Self {
        Self::Optional(value.map(Rc::new))
    }

    /// A map or an object with these members.
    pub fn map<'n>(members: impl IntoIterator<Item = (&'n str, Self)>) -> Self {
        Self::Map(Rc::new(members.into_iter().map(|(name, value)| (name.into(), value)).collect()))
    }

    /// What a function such as `quantity` or `semver` makes of a text.
    ///
    /// # Errors
    /// Why the text is no such thing.
    pub fn read(function: &str, text: &str) -> Made<'a> {
        as_go::call(function, &[text.into()]).unwrap_or_else(|| as_go::function(function, text).map(Self::Plain))
    }

    /// A part of an object; `schema` is null if it has none.
    pub fn of(value: &'a Value, schema: &'a Value) -> Self {
        let plain = match value {
            Value::Null => Some(Cel::Null),
            Value::Bool(flag) => Some(Cel::Bool(*flag)),
            Value::Number(number) => match (schema["type"].as_str(), number.as_i64()) {
                (Some("integer"), None) => number.as_f64().map(|whole| Cel::Int(whole as i64)),
                (Some("number"), _) | (_, None) => number.as_f64().map(Cel::Float),
                (_, Some(whole)) => Some(Cel::Int(whole)),
            },
            Value::String(text) => formatted(schema["format"].as_str().unwrap_or(""), text),
            Value::Array(_) | Value::Object(_) => None,
        };
        plain.map_or(Self::Json(value, schema), Self::Plain)
    }

    pub(crate) fn of_library(value: &Cel) -> Self {
        match value {
            Cel::List(list) => Self::List(Rc::new(list.iter().map(Self::of_library).collect())),
            Cel::Map(map) => {
                Self::Map(Rc::new(map.map.iter().map(|(key, value)| (key.clone(), Self::of_library(value))).collect()))
            }
            other => match <&OptionalValue>::try_from(other) {
                Ok(optional) => Self::optional(optional.value().map(Self::of_library)),
                Err(_) => Self::Plain(other.clone()),
            },
        }
    }

    /// The text that it is.
    pub fn as_str(&self) -> Option<&str> {
        match self {
            Self::Plain(Cel::String(text)) => Some(text),
            Self::Json(value, _) => value.as_str(),
            _ => None,
        }
    }

    pub(crate) fn holds(&self) -> Result<bool, String> {
        if let Self::Plain(Cel::Bool(holds)) = self { Ok(*holds) } else { Err(NO_OVERLOAD.to_owned()) }
    }

    /// What an optional holds.
    pub(crate) fn unwrapped(self) -> Result<Option<Self>, String> {
        if let Self::Optional(value) = self { Ok(value.map(Rc::unwrap_or_clone)) } else { Err(NO_OVERLOAD.to_owned()) }
    }

    pub(crate) fn key(&self) -> Result<Key, String> {
        match self {
            Self::Plain(plain) => plain.clone().try_into().ok(),
            other => other.as_str().map(Key::from),
        }
        .ok_or_else(|| "unsupported key type".to_owned())
    }

    pub(crate) fn type_name(&self) -> &'static str {
        match self {
            Self::Json(Value::Array(_), _) | Self::List(_) | Self::Merged(..) => "list",
            Self::Json(Value::Object(_), _) | Self::Map(_) | Self::Domains(_) => "map",
            Self::Json(..) | Self::Plain(Cel::String(_)) => "string",
            Self::Optional(_) => "optional_type",
            Self::Type(_) => "type",
            Self::Plain(Cel::Bool(_)) => "bool",
            Self::Plain(Cel::Bytes(_)) => "bytes",
            Self::Plain(Cel::Float(_)) => "double",
            Self::Plain(Cel::Int(_)) => "int",
            Self::Plain(Cel::UInt(_)) => "uint",
            Self::Plain(Cel::Null) => "null_type",
            Self::Plain(Cel::Duration(_)) => "Duration",
            Self::Plain(Cel::Timestamp(_)) => "Timestamp",
            Self::Plain(_) => "opaque",
        }
    }

    /// Elements, or bytes; 0 of what has neither.
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Json(Value::Array(list), _) => list.len(),
            Self::Json(Value::Object(map), _) => map.len(),
            Self::List(list) | Self::Merged(list, _) => list.len(),
            Self::Map(map) | Self::Domains(map) => map.len(),
            Self::Plain(Cel::Bytes(bytes)) => bytes.len(),
            Self::Plain(opaque @ Cel::Opaque(_)) => as_go::opaque::bytes(opaque),
            other => other.as_str().map_or(0, str::len),
        }
    }

    /// The length of a text or of bytes that it shares with no other value.
    pub(crate) fn own_bytes(&self) -> usize {
        match self {
            Self::Plain(Cel::String(text)) if Arc::strong_count(text) == 1 => text.len(),
            Self::Plain(Cel::Bytes(bytes)) if Arc::strong_count(bytes) == 1 => bytes.len(),
            Self::Optional(Some(value)) if Rc::strong_count(value) == 1 => value.own_bytes(),
            _ => 0,
        }
    }

    /// Whether it is a list or a map that has a schema: those fail at an operand of another type, where others say no.
    pub(crate) fn is_structured(&self) -> bool {
        matches!(self, Self::Json(Value::Array(_) | Value::Object(_), schema) if !schema.is_null())
    }

    /// Its format, if it is a text that couldn't be read as that. As a text it would be unequal to whatever a rule forbids.
    pub(crate) fn unread_format(&self) -> Option<&str> {
        let Self::Json(Value::String(_), schema) = self else { return None };
        schema.get("format")?.as_str().filter(|format| matches!(*format, "byte" | "duration" | "date-time" | "date"))
    }

    /// Its schema, if it is a list whose order means nothing.
    pub(crate) fn unordered(&self) -> Option<&'a Value> {
        let (Self::Json(_, schema) | Self::Merged(_, schema)) = self else { return None };
        matches!(schema["x-kubernetes-list-type"].as_str(), Some("set" | "map")).then_some(*schema)
    }

    /// A member, if it is there. To an object that has a schema, one that is null isn't.
    pub fn field(&self, name: &str) -> Option<Self> {
        match self {
            Self::Json(value, schema) if schema.get("properties").is_some() => {
                let name = unescaped(name);
                value
                    .get(&*name)
                    .filter(|inner| !inner.is_null())
                    .map(|inner| Self::of(inner, &schema["properties"][&*name]))
            }
            Self::Json(value, schema) => value.get(name).map(|inner| Self::of(inner, &schema["additionalProperties"])),
            Self::Map(map) => map.get(&Key::from(name)).cloned(),
            Self::Domains(_) => self.at(&Self::plain(name)),
            _ => None,
        }
    }

    /// The place in a list that it is. A list that was made takes any type of number.
    fn index(&self) -> Option<usize> {
        match *self {
            Self::Plain(Cel::Int(index)) => index.try_into().ok(),
            Self::Plain(Cel::UInt(index)) => index.try_into().ok(),
            Self::Plain(Cel::Float(index)) => (index >= 0.0 && index.fract() == 0.0).then_some(index as usize),
            _ => None,
        }
    }

    /// Whether this list can be asked for what stands there, within its bounds or not.
    pub(crate) fn takes_as_index(&self, place: &Self) -> bool {
        matches!(place, Self::Plain(Cel::Int(_))) || !self.is_structured() && place.whole_keys().next().is_some()
    }

    /// The keys that a number is equal to, whatever its type.
    fn whole_keys(&self) -> impl Iterator<Item = Key> {
        let whole = match *self {
            Self::Plain(Cel::Int(whole)) => Some(whole.into()),
            Self::Plain(Cel::UInt(whole)) => Some(whole.into()),
            Self::Plain(Cel::Float(number)) => (number.fract() == 0.0).then_some(number as i128),
            _ => None,
        };
        let keys = |whole: i128| [whole.try_into().map(Key::Int), whole.try_into().map(Key::Uint)];
        whole.into_iter().flat_map(keys).flatten()
    }

    /// What stands at an index or under a key.
    pub(crate) fn at(&self, key: &Self) -> Option<Self> {
        match (self, key) {
            (Self::Json(Value::Array(list), schema), Self::Plain(Cel::Int(_))) => {
                Some(Self::of(list.get(key.index()?)?, &schema["items"]))
            }
            (Self::List(list) | Self::Merged(list, _), _) => list.get(key.index()?).cloned(),
            (Self::Json(value, schema), key) => {
                let name = key.as_str()?;
                Some(Self::of(value.get(name)?, member(schema, name).unwrap_or(&Value::Null)))
            }
            (Self::Map(map), key) => {
                key.key().ok().into_iter().chain(key.whole_keys()).find_map(|key| map.get(&key)).cloned()
            }
            (Self::Domains(map), key) => {
                Some(map.get(&key.key().ok()?).cloned().unwrap_or_else(|| Self::Map(Rc::default())))
            }
            _ => None,
        }
    }

    /// Indexes or keys, each with its value.
    pub(crate) fn entries(&self) -> Result<impl Iterator<Item = (Self, Self)>, String> {
        let keys: Box<dyn Iterator<Item = Cel>> = match self {
            Self::Json(Value::Array(_), _) | Self::List(_) | Self::Merged(..) => Box::new((0..).map(Cel::Int)),
            Self::Json(Value::Object(map), _) => Box::new(map.keys().map(|key| key.as_str().into())),
            Self::Map(map) | Self::Domains(map) => Box::new(map.keys().map(Cel::from)),
            _ => return Err(NO_OVERLOAD.to_owned()),
        };
        Ok(keys.map(Self::Plain).map_while(|key| self.at(&key).map(|value| (key, value))))
    }
}

fn formatted(format: &str, text: &str) -> Option<Cel> {
    // Go passes over bits that are left over.
    const LENIENT: GeneralPurpose =
        GeneralPurpose::new(&base64::alphabet::STANDARD, PAD.with_decode_allow_trailing_bits(true));
    match format {
        "byte" => LENIENT.decode(text).ok().map(|bytes| Cel::Bytes(bytes.into())),
        // It is parsed for each read, which costs one; and `0s0s0s…` is a duration.
        _ if text.len() > 256 => None,
        "duration" => as_go::time::span(duration::parse(text)?),
        "date-time" => as_go::time::read(text).map(Cel::Timestamp),
        "date" => as_go::time::read(&format!("{text}T00:00:00Z")).map(Cel::Timestamp),
        _ => None,
    }
}
