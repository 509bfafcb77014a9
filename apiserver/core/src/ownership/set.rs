//! Sets of fields, as `FieldsV1` writes them.
//!
//! A place is named by steps: `f:replicas` a field, `k:{"name":"web"}` a list's element by its keys, `v:"x"` one by its value.
//! Source: `structured-merge-diff/fieldpath`.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

/// A set of places in an object.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Set {
    /// Whether the place itself belongs to it.
    pub(super) here: bool,
    /// What belongs to it below, by step. Never an empty set.
    pub(super) below: BTreeMap<String, Set>,
}

/// What no manager owns: it says which object this is, or is the server's to write.
/// Source: `managedfields/internal/stripmeta.go`.
pub(super) const IDENTITY: [&str; 8] = [
    "f:name",
    "f:namespace",
    "f:creationTimestamp",
    "f:selfLink",
    "f:uid",
    "f:generation",
    "f:managedFields",
    "f:resourceVersion",
];

impl Set {
    /// Whether nothing is in it.
    pub fn is_empty(&self) -> bool {
        !self.here && self.below.is_empty()
    }

    /// Whether it holds the field at a path of names, such as `/spec/replicas`.
    pub(crate) fn has_field(&self, path: &str) -> bool {
        let place = path.split('/').skip(1).try_fold(self, |set, name| set.below.get(&format!("f:{name}")));
        place.is_some_and(|set| set.here)
    }

    /// Puts in what belongs to it below a step.
    pub(super) fn insert(&mut self, step: String, below: Set) {
        if !below.is_empty() {
            self.below.insert(step, below);
        }
    }

    /// What is in either.
    pub fn union(&self, other: &Self) -> Self {
        let mut all = self.clone();
        all.absorb(other);
        all
    }

    /// Adds what is in another, at a cost that grows with that one alone.
    pub(super) fn absorb(&mut self, other: &Self) {
        self.here |= other.here;
        for (step, theirs) in &other.below {
            match self.below.get_mut(step) {
                Some(ours) => ours.absorb(theirs),
                None => {
                    self.below.insert(step.clone(), theirs.clone());
                }
            }
        }
    }

    /// What is in any.
    pub(super) fn of_all<'a>(sets: impl Iterator<Item = &'a Self>) -> Self {
        let mut all = Self::default();
        sets.for_each(|set| all.absorb(set));
        all
    }

    /// What is in both.
    pub fn both(&self, other: &Self) -> Self {
        let mut out = Self { here: self.here && other.here, below: BTreeMap::new() };
        for (step, ours) in &self.below {
            if let Some(theirs) = other.below.get(step) {
                out.insert(step.clone(), ours.both(theirs));
            }
        }
        out
    }

    /// What is in this one alone.
    pub fn minus(&self, other: &Self) -> Self {
        let mut out = Self { here: self.here && !other.here, below: BTreeMap::new() };
        for (step, ours) in &self.below {
            let rest = other.below.get(step).map_or_else(|| ours.clone(), |theirs| ours.minus(theirs));
            out.insert(step.clone(), rest);
        }
        out
    }

    /// The same without what no manager owns.
    pub(super) fn without_identity(mut self) -> Self {
        self.here = false;
        self.below.remove("f:apiVersion");
        self.below.remove("f:kind");
        if let Some(metadata) = self.below.get_mut("f:metadata") {
            metadata.here = false;
            metadata.below.retain(|step, _| !IDENTITY.contains(&step.as_str()));
            if metadata.is_empty() {
                self.below.remove("f:metadata");
            }
        }
        self
    }

    /// The set as `fieldsV1` has it.
    pub fn to_json(&self) -> Value {
        let mut out = Map::new();
        if self.here && !self.below.is_empty() {
            out.insert(".".to_owned(), json!({}));
        }
        out.extend(self.below.iter().map(|(step, below)| (step.clone(), below.to_json())));
        out.into()
    }

    /// Reads a `fieldsV1`.
    pub fn of_json(fields: &Value) -> Self {
        let mut root = Self::read(fields);
        // An empty document is no field, while one below a step is the field itself.
        root.here = false;
        root
    }

    fn read(fields: &Value) -> Self {
        let Some(map) = fields.as_object() else { return Self { here: true, below: BTreeMap::new() } };
        let below = map.iter().filter(|(step, _)| *step != ".").map(|(step, below)| (step.clone(), Self::read(below)));
        Self { here: map.is_empty() || map.contains_key("."), below: below.collect() }
    }

    /// Every place in it, as people read them: `.spec.containers[name="web"].image`.
    pub fn paths(&self) -> Vec<String> {
        let mut out = Vec::new();
        self.walk(&mut String::new(), &mut |path| out.push(path.to_owned()));
        out
    }

    /// Shows each of these behind `path`, and makes none: together they may be far larger than the set.
    pub(super) fn walk(&self, path: &mut String, look: &mut impl FnMut(&str)) {
        if self.here {
            look(path);
        }
        let own = path.len();
        for (step, below) in &self.below {
            path.push_str(&shown(step));
            below.walk(path, look);
            path.truncate(own);
        }
    }
}

fn shown(step: &str) -> String {
    match step.split_once(':') {
        Some(("f", name)) => format!(".{name}"),
        Some(("k", keys)) => {
            let keys: Map<String, Value> = api::raw::read(keys).unwrap_or_default();
            let parts: Vec<String> = keys.iter().map(|(key, value)| format!("{key}={value}")).collect();
            format!("[{}]", parts.join(","))
        }
        Some(("v", value)) => format!("[={value}]"),
        Some((_, index)) => format!("[{index}]"),
        None => step.to_owned(),
    }
}
