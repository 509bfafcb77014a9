//! Whether stored bytes are what pruning and defaulting would make of them, told without decoding them.
//!
//! Problem. Once a definition has changed, any of its objects may have been written under another schema, and has to be pruned and
//!          defaulted when it is read. That takes a tree, and a dozen times as long as handing the bytes on. Few objects need it.
//! Idea.    A schema is reduced to what these steps look at, and the bytes are read past that once, allocating nothing.
//!
//! Invariant: what fits is changed by none of `prune`, `drop_nulls` and `fill` in [`super::schema`]. In doubt it doesn't fit.

use std::collections::BTreeMap;
use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::Value;

use super::schema::{EMBEDDED, OF_OBJECTS, OPEN, is};
use crate::sparse::Name;

/// What may stand at a place.
#[derive(Debug, Default)]
pub(super) struct Outline {
    named: BTreeMap<Box<str>, Self>,
    /// Of the members that aren't named, and of elements.
    others: Option<Box<Self>>,
    items: Option<Box<Self>>,
    /// How many of the named members have a default.
    defaults: usize,
    has_default: bool,
    is_nullable: bool,
    /// What the schema doesn't know stays.
    is_open: bool,
    /// An object within the object. Its metadata may have been written before it was one.
    is_embedded: bool,
}

/// What bytes are to be safe from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Steps {
    Pruning,
    PruningAndDefaulting,
}

impl Outline {
    pub(super) fn of(schema: &Value) -> Self {
        Self::of_part(schema, false)
    }

    /// The elements of a list that `is_open` are so too.
    fn of_part(schema: &Value, is_open: bool) -> Self {
        let is_open = is_open || is(schema, OPEN);
        let properties = schema["properties"].as_object().into_iter().flatten();
        let named: BTreeMap<Box<str>, Self> =
            properties.map(|(name, property)| (name.as_str().into(), Self::of(property))).collect();
        Self {
            defaults: named.values().filter(|member| member.has_default).count(),
            named,
            others: schema.get("additionalProperties").map(|others| Self::of(others).into()),
            items: schema.get("items").map(|items| Self::of_part(items, is_open).into()),
            has_default: schema.get("default").is_some(),
            is_nullable: is(schema, "nullable"),
            is_open,
            is_embedded: is(schema, EMBEDDED),
        }
    }

    /// Whether those steps would leave an object's JSON as it is. Its own metadata was checked when it was written.
    pub(super) fn fits(&self, json: &[u8], steps: Steps) -> bool {
        let place = Place { outline: self, steps, is_root: true };
        str::from_utf8(json).is_ok_and(|json| {
            let mut decoder = serde_json::Deserializer::from_str(json);
            place.deserialize(&mut decoder).and_then(|()| decoder.end()).is_ok()
        })
    }
}

/// Reads past a value, and fails where that doesn't fit.
#[derive(Clone, Copy)]
struct Place<'a> {
    outline: &'a Outline,
    steps: Steps,
    is_root: bool,
}

fn fits_if<E: Error>(fits: bool) -> Result<(), E> {
    if fits { Ok(()) } else { Err(E::custom("it doesn't fit")) }
}

impl<'a> Place<'a> {
    fn below(self, outline: &'a Outline) -> Self {
        Self { outline, is_root: false, ..self }
    }
}

impl<'de> DeserializeSeed<'de> for Place<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Place<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let (outline, mut defaults) = (self.outline, 0);
        while let Some(Name(name)) = map.next_key()? {
            let named = outline.named.get(&*name);
            defaults += usize::from(named.is_some_and(|member| member.has_default));
            let is_common = (self.is_root || outline.is_embedded) && OF_OBJECTS.contains(&&*name);
            match named.or(outline.others.as_deref()) {
                Some(member) if !is_common => map.next_value_seed(self.below(member))?,
                _ => {
                    fits_if(if is_common { self.is_root } else { outline.is_open })?;
                    map.next_value::<IgnoredAny>()?;
                }
            }
        }
        fits_if(self.steps == Steps::Pruning || defaults == outline.defaults)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<(), A::Error> {
        match &self.outline.items {
            Some(items) => while list.next_element_seed(self.below(items))?.is_some() {},
            None => {
                while list.next_element::<IgnoredAny>()?.is_some() {
                    fits_if(self.outline.is_open)?;
                }
            }
        }
        Ok(())
    }

    fn visit_unit<E: Error>(self) -> Result<(), E> {
        fits_if(self.outline.is_nullable)
    }

    fn visit_str<E>(self, _: &str) -> Result<(), E> {
        Ok(())
    }

    fn visit_bool<E>(self, _: bool) -> Result<(), E> {
        Ok(())
    }

    fn visit_i64<E>(self, _: i64) -> Result<(), E> {
        Ok(())
    }

    fn visit_u64<E>(self, _: u64) -> Result<(), E> {
        Ok(())
    }

    fn visit_f64<E>(self, _: f64) -> Result<(), E> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;
    use crate::custom::schema;

    fn name() -> impl Strategy<Value = String> {
        prop::sample::select(vec!["a", "b\"", "kind"]).prop_map(str::to_owned)
    }

    fn value() -> impl Strategy<Value = Value> {
        let leaf = prop::sample::select(vec![json!(null), json!(1), json!(-0.5), json!("x\n"), json!(true)]);
        leaf.prop_recursive(3, 12, 3, |inner| {
            prop_oneof![
                1 => prop::collection::vec(inner.clone(), 0..3).prop_map(Value::from),
                2 => prop::collection::btree_map(name(), inner, 0..3).prop_map(|members| json!(members)),
            ]
        })
    }

    /// Keywords in any combination, also those that no definition may have.
    fn schema() -> impl Strategy<Value = Value> {
        Just(json!({})).prop_recursive(3, 12, 3, |inner| {
            let keyword = prop_oneof![
                4 => prop::collection::btree_map(name(), inner.clone(), 0..3).prop_map(|all| ("properties", json!(all))),
                1 => inner.clone().prop_map(|others| ("additionalProperties", others)),
                2 => inner.prop_map(|items| ("items", items)),
                1 => value().prop_map(|default| ("default", default)),
                3 => prop::sample::select(vec!["nullable", "additionalProperties", OPEN, EMBEDDED]).prop_map(|flag| (flag, json!(true))),
            ];
            prop::collection::vec(keyword, 0..4).prop_map(Value::from_iter)
        })
    }

    fn conformed(schema: &Value, mut object: Value, steps: Steps) -> Value {
        schema::prune(schema, &mut object, "", &mut Vec::new()).expect("it has no metadata");
        schema::drop_nulls(schema, &mut object);
        if steps == Steps::PruningAndDefaulting {
            schema::fill(schema, &mut object);
        }
        object
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 4000, failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn what_fits_would_stay_as_it_is(schema in schema(), spec in value()) {
            let (schema, object) = (json!({"properties": {"spec": schema}}), json!({"kind": "Boat", "spec": spec}));
            for steps in [Steps::Pruning, Steps::PruningAndDefaulting] {
                if Outline::of(&schema).fits(object.to_string().as_bytes(), steps) {
                    prop_assert_eq!(&conformed(&schema, object.clone(), steps), &object);
                }
            }
        }
    }
}
