//! Whether an object is what its schema asks for; the texts are upstream's.
//!
//! Source: `kube-openapi/pkg/validation`, `apiextensions-apiserver/pkg/apiserver/validation`.

use std::cell::{Cell, RefCell};
use std::cmp::Ordering;

use api::status::Cause;
use expressions::{format, pattern};
use serde_json::Value;

use super::lists;
use super::schema::{self, EITHER, EMBEDDED, below, is, member, with_past};
use crate::kinds;
use crate::lifecycle::Part;
use crate::meta::{items, text};

/// What a check may take, in steps of some three nanoseconds. Kubernetes has no bound, but each of a list's values is held against each
/// of a schema's branches, and both may be a hundred thousand.
const STEPS_MAX: usize = 1 << 28;
/// Of holding a value against a schema, whatever they are.
const LOOK_STEPS: usize = 32;
/// Bytes that are compared or copied in a step.
const STEP_BYTES: usize = 8;
/// Of a search's visit to a state of its pattern.
const VISIT_STEPS: usize = 2;

/// What is wrong with a value at a path. What is as it was in `old` may stay so, whatever the schema has become (KEP-4008).
pub(super) fn faults(schema: &Value, value: &Value, old: Option<&Value>, path: &str) -> Vec<Cause> {
    faults_within(&Effort::default(), schema, value, old, path)
}

/// The same, as one of several checks that have one bound.
pub(super) fn faults_within(
    effort: &Effort,
    schema: &Value,
    value: &Value,
    old: Option<&Value>,
    path: &str,
) -> Vec<Cause> {
    let mut checker = Checker::new(effort);
    checker.value(schema, value, old, path);
    if effort.is_spent() {
        // What was found may be wrong: a branch that wasn't looked at passes.
        return vec![Cause::worded("<nil>", "Forbidden: it takes too long to check the object; simplify its schema")];
    }
    checker.causes.found
}

/// What is wrong with an object of which a part is written. Source: `apiextensions-apiserver/pkg/registry/customresource`.
pub(super) fn written(schema: &Value, part: Part, object: &Value, old: Option<&Value>) -> Vec<Cause> {
    let mut causes = match object.get("status") {
        _ if part != Part::Status => faults(schema, object, old, ""),
        // Who writes that can't mend the rest.
        Some(status) => {
            let found = faults(&schema["properties"]["status"], status, old.and_then(|old| old.get("status")), "");
            found.into_iter().map(|cause| cause.below("status")).collect()
        }
        None => Vec::new(),
    };
    // Who had an element twice before a list became a set may go on so, in all lists.
    let twice = lists::faults(schema, object);
    if !twice.is_empty() && old.is_none_or(|old| lists::faults(schema, old).is_empty()) {
        causes.extend(twice);
    }
    causes.extend(["apiVersion", "kind"].into_iter().filter_map(|field| namesake(field, object, old)));
    causes
}

/// A member that client-go would take for a field, whose name it reads in any case of letters, and that newly says something else.
/// Source: apimachinery `serializer/json` SimpleMetaFactory.
fn namesake(field: &str, object: &Value, old: Option<&Value>) -> Option<Cause> {
    // Go folds Kelvin's sign and the long s too.
    let fold = |letter: char| match letter {
        '\u{212a}' => 'k',
        '\u{17f}' => 's',
        _ => letter.to_ascii_lowercase(),
    };
    let mut alike = object.as_object()?.iter().filter(|(name, _)| name.chars().map(fold).eq(field.chars().map(fold)));
    let (name, _) =
        alike.find(|&(name, value)| *value != object[field] && old.and_then(|old| old.get(name)) != Some(value))?;
    Some(Cause::worded(name.as_str(), format!("Forbidden: clients would take it for {field}")))
}

/// Causes and their bytes, up to [`kinds::CAUSES_BYTES_MAX`].
#[derive(Default)]
pub(super) struct Faults {
    pub(super) found: Vec<Cause>,
    bytes: usize,
}

impl Faults {
    pub(super) fn is_full(&self) -> bool {
        self.bytes > kinds::CAUSES_BYTES_MAX
    }

    pub(super) fn extend(&mut self, found: impl IntoIterator<Item = Cause>) {
        for cause in found {
            if self.is_full() {
                return;
            }
            self.bytes += cause.to_string().len();
            self.found.push(cause);
        }
    }
}

/// What checks have taken so far.
#[derive(Default)]
pub(super) struct Effort {
    steps: Cell<usize>,
    patterns: RefCell<pattern::Held>,
}

impl Effort {
    pub(super) fn is_spent(&self) -> bool {
        self.steps.get() > STEPS_MAX
    }

    /// Whether so many more steps may be taken.
    fn spend(&self, steps: usize) -> bool {
        self.steps.set(self.steps.get().saturating_add(steps));
        !self.is_spent()
    }

    fn is_match(&self, pattern: &str, text: &str) -> bool {
        let Some(compiled) = self.patterns.borrow_mut().get(pattern) else { return false };
        let searched = compiled.any(text, STEPS_MAX.saturating_sub(self.steps.get()) / VISIT_STEPS);
        self.spend(pattern.len() / STEP_BYTES + searched.visits * VISIT_STEPS);
        searched.found.is_some()
    }
}

struct Checker<'a> {
    causes: Faults,
    /// How many values were held against a schema.
    looks: usize,
    /// Together with the checkers of all branches.
    effort: &'a Effort,
}

fn type_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if !number.is_i64() && schema::whole(number).is_none() => "number",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}

/// Of a look, but for what lies within the value or the schema's branches.
fn steps(schema: &Value, value: &Value, path: &str) -> usize {
    let count = |keyword: &str| schema[keyword].as_array().map_or(0, Vec::len);
    let own = match value {
        // A name is looked up, and a path made of it.
        Value::Object(map) => (map.len() + count("required")) * (STEP_BYTES + path.len() / STEP_BYTES),
        // Its letters are counted, and held against a format.
        Value::String(text) => text.len(),
        _ => 0,
    };
    let listed = Some(count("enum")).filter(|count| *count > 0);
    let compared = listed.map_or(0, |count| count * (1 + schema::bytes(value) / STEP_BYTES));
    LOOK_STEPS + path.len() / STEP_BYTES + own + compared
}

fn number(schema: &Value, name: &str) -> Option<f64> {
    schema.get(name).and_then(Value::as_f64)
}

fn count(schema: &Value, name: &str) -> Option<usize> {
    schema.get(name).and_then(Value::as_u64).and_then(|n| usize::try_from(n).ok())
}

impl<'a> Checker<'a> {
    fn new(effort: &'a Effort) -> Self {
        Self { causes: Faults::default(), looks: 0, effort }
    }

    fn join(&mut self, other: Self) {
        self.looks += other.looks;
        self.causes.extend(other.causes.found);
    }

    fn tell(&mut self, reason: &'static str, path: &str, message: String) {
        let path = if path.is_empty() { "<nil>" } else { path };
        self.effort.spend(LOOK_STEPS + message.len() / 2);
        self.causes.extend([Cause::new(reason, path, message)]);
    }

    /// `spec.n: Invalid value: 7: spec.n in body should be …`
    fn invalid(&mut self, path: &str, value: &Value, why: &str) {
        self.tell("FieldValueInvalid", path, format!("Invalid value: {value}: {path} in body {why}"));
    }

    fn value(&mut self, schema: &Value, value: &Value, old: Option<&Value>, path: &str) {
        if self.causes.is_full()
            || schema::is_unchanged(schema, value, old)
            || !self.effort.spend(steps(schema, value, path))
        {
            return;
        }
        self.looks += 1;
        let is_typed = !(value.is_null() && is(schema, "nullable")) && self.has_type(schema, value, path);
        self.listed(items(schema, "/enum"), value, path);
        if !is_typed {
            return;
        }
        if is(schema, EMBEDDED) {
            let found = kinds::embedded(value).into_iter();
            self.causes.extend(found.map(|cause| if path.is_empty() { cause } else { cause.below(path) }));
        }
        match value {
            Value::Object(map) => self.members(schema, map, old, path),
            Value::Array(list) => self.elements(schema, list, old, path),
            Value::String(text) => self.text(schema, text, value, path),
            Value::Number(_) => self.number(schema, value, path),
            _ => {}
        }
        self.junctors(schema, value, path);
    }

    fn listed(&mut self, allowed: &[Value], value: &Value, path: &str) {
        let is_it = |one: &Value| one == value || (one.is_f64() || value.is_f64()) && one.as_f64() == value.as_f64();
        if !allowed.is_empty() && !allowed.iter().any(is_it) {
            let quoted = |one: &Value| if one.is_string() { one.to_string() } else { format!("{:?}", one.to_string()) };
            let all = Vec::from_iter(allowed.iter().map(quoted)).join(", ");
            self.tell("FieldValueNotSupported", path, format!("Unsupported value: {value}: supported values: {all}"));
        }
    }

    fn at_most(&mut self, most: Option<usize>, count: usize, path: &str) {
        if let Some(most) = most.filter(|most| count > *most) {
            let what = if most == 1 { "item" } else { "items" };
            self.tell("FieldValueTooMany", path, format!("Too many: {count}: must have at most {most} {what}"));
        }
    }

    fn has_type(&mut self, schema: &Value, value: &Value, path: &str) -> bool {
        let found = type_of(value);
        if is(schema, EITHER) {
            if !matches!(found, "integer" | "string") {
                self.wrong_type(path, value, "integer,string");
            }
            return matches!(found, "integer" | "string");
        }
        let wanted = schema.get("type").and_then(Value::as_str).unwrap_or("");
        let fits = wanted.is_empty() || wanted == found || (wanted, found) == ("number", "integer");
        if !fits {
            self.wrong_type(path, value, wanted);
        }
        fits
    }

    fn wrong_type(&mut self, path: &str, value: &Value, wanted: &str) {
        let found = type_of(value);
        let message = format!("Invalid value: {:?}: {path} in body must be of type {wanted}: {found:?}", found);
        self.tell("FieldValueTypeInvalid", path, message);
    }

    fn members(&mut self, schema: &Value, map: &serde_json::Map<String, Value>, old: Option<&Value>, path: &str) {
        let place = |name: &str| below(path, name);
        for name in schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str) {
            if !map.contains_key(name) {
                self.tell("FieldValueRequired", &place(name), "Required value".to_owned());
            }
        }
        self.at_most(count(schema, "maxProperties"), map.len(), path);
        if let Some(least) = count(schema, "minProperties").filter(|least| map.len() < *least) {
            self.invalid(path, &map.len().into(), &format!("should have at least {least} properties"));
        }
        for (name, inner) in map {
            if let Some(known) = member(schema, name) {
                self.value(known, inner, old.and_then(|old| old.get(name)), &place(name));
            } else if schema["additionalProperties"] == false {
                let why = format!("Invalid value: {name:?}: {path}.{name} in body is a forbidden property");
                self.tell("FieldValueInvalid", path, why);
            }
        }
    }

    fn elements(&mut self, schema: &Value, list: &[Value], old: Option<&Value>, path: &str) {
        self.at_most(count(schema, "maxItems"), list.len(), path);
        if let Some(least) = count(schema, "minItems").filter(|least| list.len() < *least) {
            self.invalid(path, &list.len().into(), &format!("should have at least {least} items"));
        }
        let Some(items) = schema.get("items") else { return };
        let effort = self.effort;
        for (index, (inner, old)) in with_past(schema, list, old).enumerate().take_while(|_| !effort.is_spent()) {
            // Also for one that isn't looked at.
            effort.spend(1 + path.len() / STEP_BYTES);
            self.value(items, inner, old, &format!("{path}[{index}]"));
        }
    }

    fn text(&mut self, schema: &Value, text: &str, value: &Value, path: &str) {
        let length = text.chars().count();
        if let Some(most) = count(schema, "maxLength").filter(|most| length > *most) {
            self.tell("FieldValueTooLong", path, format!("Too long: may not be more than {most} bytes"));
        } else if let Some(least) = count(schema, "minLength").filter(|least| length < *least) {
            self.invalid(path, value, &format!("should be at least {least} chars long"));
        } else if let Some(pattern) = schema.get("pattern").and_then(Value::as_str)
            && !self.effort.is_match(pattern, text)
        {
            self.invalid(path, value, &format!("should match '{pattern}'"));
        }
        let format = schema.get("format").and_then(Value::as_str).unwrap_or("");
        if format::test(format).is_some_and(|holds| !holds(text)) {
            self.tell(
                "FieldValueTypeInvalid",
                path,
                format!("Invalid value: {value}: {path} in body must be of type {format}: {value}"),
            );
        }
    }

    fn number(&mut self, schema: &Value, value: &Value, path: &str) {
        let Some(found) = value.as_f64() else { return };
        let shown = |bound: f64| if bound.fract() == 0.0 { format!("{bound:.0}") } else { bound.to_string() };
        // Beyond 2^53 a float doesn't tell an integer from its neighbours.
        let exactly =
            |other: f64| value.as_i64().filter(|_| other.fract() == 0.0).map(|own| (i128::from(own), other as i128));
        let against = |bound: f64| {
            exactly(bound)
                .map_or_else(|| found.partial_cmp(&bound).unwrap_or(Ordering::Equal), |(own, bound)| own.cmp(&bound))
        };
        if let Some(most) = number(schema, "maximum") {
            let exclusive = is(schema, "exclusiveMaximum");
            if against(most).is_gt() || (exclusive && against(most).is_eq()) {
                let how = if exclusive { "less than" } else { "less than or equal to" };
                self.invalid(path, value, &format!("should be {how} {}", shown(most)));
            }
        }
        if let Some(least) = number(schema, "minimum") {
            let exclusive = is(schema, "exclusiveMinimum");
            if against(least).is_lt() || (exclusive && against(least).is_eq()) {
                let how = if exclusive { "greater than" } else { "greater than or equal to" };
                self.invalid(path, value, &format!("should be {how} {}", shown(least)));
            }
        }
        // Tenths have no exact form.
        let is_whole = |times: f64| (times - times.round()).abs() <= 1e-9 * times.abs();
        let divides =
            |factor: f64| exactly(factor).map_or_else(|| is_whole(found / factor), |(own, factor)| own % factor == 0);
        if let Some(factor) = number(schema, "multipleOf").filter(|factor| *factor > 0.0 && !divides(*factor)) {
            self.invalid(path, value, &format!("should be a multiple of {}", shown(factor)));
        }
        let format = schema.get("format").and_then(Value::as_str).unwrap_or("");
        let outgrown = match (text(schema, "/type"), format) {
            (ty @ "integer", "int32") if i32::try_from(found as i64).is_err() => ty,
            (ty @ "number", "float") if (found as f32).is_infinite() => ty,
            _ => return,
        };
        // Kubernetes names the field, and blames none.
        let why =
            format!(r#"Invalid value: "": Checked value must be of type {outgrown} with format {format} in {path}"#);
        self.tell("FieldValueInvalid", "", why);
    }

    fn junctors(&mut self, schema: &Value, value: &Value, path: &str) {
        for junctor in ["allOf", "anyOf", "oneOf", "not"] {
            let Some(branches) = schema.get(junctor) else { continue };
            let branches = branches.as_array().map_or(std::slice::from_ref(branches), Vec::as_slice);
            // One at a time: each may quote a megabyte.
            let (mut failed, mut told, effort) = (0, Self::new(self.effort), self.effort);
            let checked = branches.iter().take_while(|_| !effort.is_spent()).map(|branch| {
                let mut checker = Self::new(effort);
                checker.value(branch, value, None, path);
                checker
            });
            for branch in checked.filter(|branch| !branch.causes.found.is_empty()) {
                failed += 1;
                if junctor == "allOf" {
                    told.join(branch);
                } else if branch.looks > told.looks {
                    // Of alternatives, the first of those that have most to say of the value is told.
                    told = branch;
                }
            }
            let kept = branches.len() - failed;
            let why = match (junctor, kept, failed) {
                ("allOf", 0, 1..) => "must validate all the schemas (allOf). None validated".to_owned(),
                ("allOf", _, 1..) => "must validate all the schemas (allOf)".to_owned(),
                ("anyOf", 0, 1..) => "must validate at least one schema (anyOf)".to_owned(),
                ("oneOf", 0, 1..) => "must validate one and only one schema (oneOf). Found none valid".to_owned(),
                ("oneOf", 2.., _) => {
                    format!("must validate one and only one schema (oneOf). Found {kept} valid alternatives")
                }
                ("not", 1, _) => "must not validate the schema (not)".to_owned(),
                _ => continue,
            };
            self.tell("FieldValueInvalid", "", format!("Invalid value: \"\": {path:?} {why}"));
            if junctor == "allOf" || kept == 0 {
                self.join(told);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// Whether a text is told to match, if only such a part of the steps is left.
    fn matches_within(part: usize, pattern: &str, text: &str) -> Option<bool> {
        let effort = Effort::default();
        effort.spend(STEPS_MAX - STEPS_MAX / part);
        let found = faults_within(&effort, &json!({"pattern": pattern}), &text.into(), None, "");
        (!effort.is_spent()).then_some(found.is_empty())
    }

    #[test]
    fn a_pattern_counts_by_the_states_that_it_is_in() {
        let text = "a".repeat(31_000);
        assert_eq!(matches_within(100, r"^\pL{1,253}\.io", &text), Some(false));
        assert_eq!(matches_within(100, r"\pL{1,253}\.io", &text), None);
        assert_eq!(matches_within(100, "[ab]*a[ab]{1000}c", &text), None);
    }

    #[test]
    fn usual_patterns_are_far_from_the_bound() {
        let name = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*$";
        assert_eq!(matches_within(10, name, &"a".repeat(1 << 20)), Some(true));
        assert_eq!(matches_within(50_000, r"^[\p{L}\p{Z}\p{N}_.:/=+\-@]{1,256}$", &"é".repeat(256)), Some(true));
    }
}
