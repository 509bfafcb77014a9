//! Decoding part of a JSON document: the values at a few paths without building the rest, or all but one.

use std::borrow::Cow;
use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, IgnoredAny, MapAccess, Visitor};
use serde_json::value::RawValue;
use serde_json::{Map, Value};

/// The fields that are kept of an object, each with those that are kept of it; none: all of it.
#[derive(Debug, Default)]
pub struct Fields(Vec<(&'static str, Fields)>);

impl Fields {
    /// What is at paths of fields' names, such as `/metadata/labels`.
    #[must_use]
    pub fn at(paths: &[&'static str]) -> Self {
        let mut root = Self::default();
        for path in paths {
            path.split('/').skip(1).fold(&mut root, Self::of);
        }
        root
    }

    /// What is kept of a field, from now on.
    fn of(&mut self, name: &'static str) -> &mut Self {
        let known = self.0.iter().position(|(known, _)| *known == name);
        let at = known.unwrap_or_else(|| {
            self.0.push((name, Self::default()));
            self.0.len() - 1
        });
        &mut self.0[at].1
    }

    /// A document with nothing but these. `None` if it is no JSON object.
    ///
    /// What isn't there, or is behind something else than an object, is left out.
    #[must_use]
    pub fn decode(&self, json: &[u8]) -> Option<Value> {
        let mut decoder = serde_json::Deserializer::from_str(str::from_utf8(json).ok()?);
        let value = self.deserialize(&mut decoder).ok()?;
        decoder.end().ok()?;
        value.is_object().then_some(value)
    }
}

impl<'de> DeserializeSeed<'de> for &Fields {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        if self.0.is_empty() {
            serde::Deserialize::deserialize(deserializer)
        } else {
            deserializer.deserialize_any(self)
        }
    }
}

impl<'de> Visitor<'de> for &Fields {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        let mut kept = Map::new();
        while let Some(Name(name)) = map.next_key()? {
            match self.0.iter().find(|(field, _)| *field == name) {
                Some((_, fields)) => {
                    let value = map.next_value_seed(fields)?;
                    kept.insert(name.into_owned(), value);
                }
                None => {
                    map.next_value::<IgnoredAny>()?;
                }
            }
        }
        Ok(Value::Object(kept))
    }
}

/// A document without what is behind fields' names, and that as the text that it is, if it is there.
/// `None` if the document, or anything on the way, is no JSON object.
#[must_use]
pub fn decode_but<'a>(json: &'a [u8], path: &[&str]) -> Option<(Value, Option<&'a str>)> {
    let mut decoder = serde_json::Deserializer::from_str(str::from_utf8(json).ok()?);
    let parts = But(path).deserialize(&mut decoder).ok()?;
    decoder.end().ok().map(|()| parts)
}

struct But<'a>(&'a [&'a str]);

impl<'de> DeserializeSeed<'de> for But<'_> {
    type Value = (Value, Option<&'de str>);

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Self::Value, D::Error> {
        deserializer.deserialize_map(self)
    }
}

impl<'de> Visitor<'de> for But<'_> {
    type Value = (Value, Option<&'de str>);

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let (mut kept, mut apart) = (Map::new(), None);
        while let Some(name) = map.next_key::<String>()? {
            match self.0 {
                [last] if *last == name => apart = Some(map.next_value::<&RawValue>()?.get()),
                [first, rest @ ..] if *first == name => {
                    let (value, below) = map.next_value_seed(But(rest))?;
                    kept.insert(name, value);
                    apart = below;
                }
                _ => {
                    kept.insert(name, map.next_value()?);
                }
            }
        }
        Ok((Value::Object(kept), apart))
    }
}

/// A member of the object that some JSON begins with, if it has that; what follows it isn't read. `None` if it is no object.
pub(crate) fn first_member<'a>(json: &'a [u8], name: &str) -> Option<Option<&'a RawValue>> {
    let mut found = None;
    // The decoder complains of what was left unread.
    let _ = serde_json::Deserializer::from_slice(json).deserialize_map(Until { name, found: &mut found });
    found
}

struct Until<'a, 'de> {
    name: &'a str,
    found: &'a mut Option<Option<&'de RawValue>>,
}

impl<'de> Visitor<'de> for Until<'_, 'de> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        *self.found = Some(loop {
            match map.next_key()? {
                None => break None,
                Some(Name(name)) if name == self.name => break Some(map.next_value()?),
                Some(_) => map.next_value::<IgnoredAny>()?,
            };
        });
        Ok(())
    }
}

/// A field's name, borrowed where it has no escapes.
#[derive(serde::Deserialize)]
pub(crate) struct Name<'a>(#[serde(borrow)] pub(crate) Cow<'a, str>);

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn what_is_left_out_is_at_its_path_and_nowhere_else() {
        let json = br#"{"b":1,"a":{"b":[ 2 ],"c":{"b":3}},"d":{"a":{"b":4}}}"#;
        let rest = json!({"b": 1, "a": {"c": {"b": 3}}, "d": {"a": {"b": 4}}});
        assert_eq!(decode_but(json, &["a", "b"]), Some((rest.clone(), Some("[ 2 ]"))));
        assert_eq!(decode_but(rest.to_string().as_bytes(), &["a", "b"]), Some((rest.clone(), None)));
        assert_eq!(decode_but(json, &["b", "a"]), None);
    }

    #[test]
    fn only_what_is_asked_for_is_there() {
        let pod = json!({"metadata": {"name": "p", "labels": {"a": "b", "c\"d": "e"}, "uid": "u"},
            "spec": {"nodeName": "n", "containers": [{"name": "c"}]}, "status": null, "nodeName": 7});
        let fields = Fields::at(&["/metadata/name", "/metadata/labels", "/spec/nodeName", "/status/phase"]);
        let kept = fields.decode(pod.to_string().as_bytes());
        let expected = json!({"metadata": {"name": "p", "labels": {"a": "b", "c\"d": "e"}}, "spec": {"nodeName": "n"}, "status": null});
        assert_eq!(kept, Some(expected));
        assert_eq!(Fields::at(&["/a"]).decode(b"[1]"), None);
        assert_eq!(Fields::at(&["/b"]).decode(b"{\"a\":1"), None);
    }
}
