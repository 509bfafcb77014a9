//! How large a value may be, as far as CEL for Go can tell before an expression runs.
//!
//! What is written out has its size, what lies in the object has the bound of its schema, and of all else nothing is known.
//! Which rules a definition may have follows from that, so it is part of the API, with its oddities.
//! Source: cel-go `checker/cost.go`; apiserver `pkg/cel/common/schemas.go`; `dynamic-resource-allocation/cel/compile.go`.

use std::cell::RefCell;
use std::rc::Rc;

use serde_json::Value;

use crate::schema::{listed, type_and_format};
use crate::types::{Type, has_type};

/// Of what has no known bound; no size or cost is larger.
pub(crate) const UNBOUNDED: f64 = u64::MAX as f64;
/// What lies in an object and has no bound of its own has that of a request.
const REQUEST_BYTES: f64 = 3.0 * 1024.0 * 1024.0;

/// Steps of a [`Path`] that are no field's name.
pub(crate) const KEYS: &str = "@keys";
pub(crate) const VALUES: &str = "@values";

/// What is known of a value's size: its elements, or the characters or bytes of a text.
#[derive(Clone, Default)]
pub(crate) struct Size {
    pub(crate) most: Option<f64>,
    /// Of a text that is written out; else zero, where CEL for Go may know more.
    pub(crate) least: f64,
    /// Of each key and of each value at most, if they were put together by the expression.
    pub(crate) entries: Option<[f64; 2]>,
    pub(crate) path: Path,
}

impl Size {
    pub(crate) fn up_to(most: f64) -> Self {
        Self { most: Some(most.min(UNBOUNDED)), ..Self::default() }
    }

    /// The entries of a collection that has those of both.
    pub(crate) fn entries_with(&self, other: &Self) -> Option<[f64; 2]> {
        let ([key, value], [other_key, other_value]) = self.entries.zip(other.entries)?;
        Some([key.max(other_key), value.max(other_value)])
    }
}

/// The way from a variable to a value; empty for what was computed.
///
/// It grows as a slice of Go's does, in place unless its length is a power of two. So two paths that go on from the same one may share
/// their next step, and in `self.a.all(x, x.b.all(y, x.c))` the inner loop is taken to have as many turns as `x.c` is large.
#[derive(Clone, Default)]
pub(crate) struct Path {
    steps: Rc<RefCell<Vec<String>>>,
    len: usize,
}

impl Path {
    pub(crate) fn then(&self, step: &str) -> Self {
        let is_full = self.len == 0 || self.len.is_power_of_two();
        let steps = if is_full { Rc::new(self.steps.borrow()[..self.len].to_vec().into()) } else { self.steps.clone() };
        let mut all = steps.borrow_mut();
        match all.get_mut(self.len) {
            Some(shared) => step.clone_into(shared),
            None => all.push(step.to_owned()),
        }
        Self { steps: steps.clone(), len: self.len + 1 }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The bound of what it leads to within `root`, the type of `self` or of `device`.
    pub(crate) fn most(&self, root: &Type<'_>) -> Option<f64> {
        let steps = self.steps.borrow();
        let steps: Vec<&str> = steps[..self.len].iter().map(String::as_str).collect();
        if root.name == "Device" {
            return within_device(&steps);
        }
        // The first step is taken for `self`, whatever it is: an element of `self.split(',')` is as large as `self`.
        within(root, steps.get(1..)?)
    }
}

fn within(ty: &Type<'_>, steps: &[&str]) -> Option<f64> {
    match (ty.name, steps) {
        (_, []) => Some(most(ty)),
        ("map", [KEYS]) => Some(0.0),
        ("list" | "map", [VALUES, rest @ ..]) => within(&ty.inner(), rest),
        ("object" | "Metadata", [name, rest @ ..]) => within(&ty.field(name).ok()?, rest),
        _ => None,
    }
}

/// Source: `resource/v1/types.go`, the most that a ResourceSlice may have.
fn within_device(steps: &[&str]) -> Option<f64> {
    Some(match steps.strip_prefix(&["device"])? {
        [] | ["allowMultipleAllocations"] | ["capacity", VALUES, VALUES] => 0.0,
        ["driver"] | [_, KEYS] => 63.0,
        [_] | [_, VALUES] | [_, VALUES, KEYS] => 32.0,
        ["attributes", VALUES, _] => 64.0,
        _ => return None,
    })
}

/// Numbers and objects count as empty.
fn most(ty: &Type<'_>) -> f64 {
    let (schema, room) = (ty.schema, REQUEST_BYTES - 2.0);
    let told = |bound: &str| schema[bound].as_f64().map(|bound| bound.max(0.0));
    let longest = || listed(schema, "enum").iter().map(|one| one.as_str().map_or(0, str::len)).max();
    match ty.name {
        "string" | "dyn" => {
            told("maxLength").map(|chars| chars * 4.0).or(longest().map(|bytes| bytes as f64)).unwrap_or(room)
        }
        "bytes" => told("maxLength").unwrap_or(room),
        "Timestamp" if schema["format"] == "date" => 12.0,
        "Timestamp" | "Duration" => 32.0,
        "list" => told("maxItems").unwrap_or_else(|| (room / (bytes_min(&schema["items"]) + 1.0)).floor()),
        "map" => {
            told("maxProperties").unwrap_or_else(|| (room / (bytes_min(&schema["additionalProperties"]) + 6.0)).floor())
        }
        _ => 0.0,
    }
}

/// How many values of a schema fit into a request.
pub fn occurrences(schema: &Value) -> f64 {
    (REQUEST_BYTES / (bytes_min(schema) + 1.0)).floor()
}

fn bytes_min(schema: &Value) -> f64 {
    let required =
        listed(schema, "required").iter().filter_map(Value::as_str).map(|name| (name, &schema["properties"][name]));
    let members = required
        .filter(|(_, member)| has_type(member) && member.get("default").is_none())
        .map(|(name, member)| name.len() as f64 + bytes_min(member) + 4.0);
    match type_and_format(schema) {
        ("boolean", _) => 4.0,
        ("integer" | "number" | "", _) => 1.0,
        (_, "duration") => 3.0,
        (_, "date") => 12.0,
        (_, "date-time") => 21.0,
        _ => 2.0 + members.sum::<f64>(),
    }
}
