//! Whether stored bytes are what pruning and defaulting would make of them, told without decoding them.
//!
//! Problem. Once a definition has changed, any of its objects may have been written under another schema, and has to be pruned and
//!          defaulted when it is read. That takes a tree, and a dozen times as long as handing the bytes on. Few objects need it.
//! Idea.    A schema is reduced to what these steps look at, and the bytes are read past that once, allocating nothing.
//!
//! Invariant: what fits is changed by nothing in [`super::prune`], nor by [`super::schema::fill`]. In doubt it doesn't fit.

use std::collections::BTreeMap;

use api::cursor::Cursor;
use serde_json::Value;

use super::schema::{EMBEDDED, OF_OBJECTS, OPEN, is};

/// What may stand at a place.
#[derive(Debug, Default)]
pub(super) struct Outline {
    named: BTreeMap<Box<[u8]>, Self>,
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
        let named: BTreeMap<Box<[u8]>, Self> =
            properties.map(|(name, property)| (name.as_bytes().into(), Self::of(property))).collect();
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
        let mut json = Cursor::new(json);
        self.pass_object(&mut json, steps, true).is_some() && json.peek().is_none()
    }

    /// Moves behind a value, if that fits.
    fn pass(&self, json: &mut Cursor<'_>, steps: Steps) -> Option<()> {
        match json.peek()? {
            b'{' => self.pass_object(json, steps, false),
            b'[' => json.elements(|json| match &self.items {
                Some(items) => items.pass(json, steps),
                None => pass_if(self.is_open, json),
            }),
            b'n' => pass_if(self.is_nullable, json),
            _ => json.skip().map(drop),
        }
    }

    fn pass_object(&self, json: &mut Cursor<'_>, steps: Steps, is_root: bool) -> Option<()> {
        let mut defaults = 0;
        json.members(|name, json| {
            let named = self.named.get(name);
            defaults += usize::from(named.is_some_and(|member| member.has_default));
            let is_common = (is_root || self.is_embedded) && OF_OBJECTS.iter().any(|common| common.as_bytes() == name);
            match named.or(self.others.as_deref()) {
                _ if is_common => pass_if(is_root, json),
                Some(member) => member.pass(json, steps),
                None => pass_if(self.is_open, json),
            }
        })?;
        (steps == Steps::Pruning || defaults == self.defaults).then_some(())
    }
}

fn pass_if(fits: bool, json: &mut Cursor<'_>) -> Option<()> {
    json.skip().filter(|_| fits).map(drop)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::json;

    use super::*;
    use crate::custom::prune::{self, Nulls, Told};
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
        prune::unknown(schema, &mut object, "", Told::Nothing).expect("it has no metadata");
        prune::nulls(schema, &mut object, Nulls::All);
        if steps == Steps::PruningAndDefaulting {
            schema::fill(schema, &mut object).expect("few defaults");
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
