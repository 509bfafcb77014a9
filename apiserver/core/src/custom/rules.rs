//! `x-kubernetes-validations`: whether a definition's rules can be kept, and whether an object keeps them.
//!
//! Source: `apiextensions-apiserver/pkg/apiserver/schema/cel`; KEP-2876, KEP-4008 (ratcheting).

use std::collections::HashSet;

use api::decode::NAME_CHARS_MAX;
use api::status::Cause;
use expressions::{Scope, Type, Val, check};
use serde_json::Value;

use super::check::Faults;
use super::keywords::Blamed;
use super::schema::{self, below, member, says};
use crate::meta::{items, text};

const RULES: &str = "/x-kubernetes-validations";
/// What all rules of a schema may be estimated to cost.
const SCHEMA_COST_MAX: f64 = 1e8;
/// The different expressions of a definition. A byte may take ten microseconds to read; usual ones repeat a few kilobytes.
const TEXTS_BYTES_MAX: usize = 256 << 10;
/// What a rule may give as its reason, and how the message begins then.
const REASONS: [(&str, &str); 4] = [
    ("FieldValueDuplicate", "Duplicate value"),
    ("FieldValueForbidden", "Forbidden"),
    ("FieldValueInvalid", "Invalid value"),
    ("FieldValueRequired", "Required value"),
];

/// Whether a schema, or anything below it, has a rule.
pub(super) fn exist(schema: &Value) -> bool {
    !items(schema, RULES).is_empty() || schema::parts(schema, "").any(|(inner, _)| exist(inner))
}

/// The rules that a value breaks; `old` is what it was.
pub(super) fn broken(schema: &Value, value: &Value, old: Option<&Value>) -> Vec<Cause> {
    broken_within(&mut 0, schema, value, old)
}

/// The same, as one of several values that have one bound; adds to what they have `cost`.
pub(super) fn broken_within(cost: &mut usize, schema: &Value, value: &Value, old: Option<&Value>) -> Vec<Cause> {
    Judge::run(false, cost, schema, value, old)
}

/// The rules that it may go on breaking: what was let in may stay as it is, whatever rules came since.
pub(super) fn ratcheted(schema: &Value, value: &Value, old: &Value) -> Vec<Cause> {
    Judge::run(true, &mut 0, schema, value, Some(old))
}

struct Judge<'a> {
    /// Whether it asks the rules that [`ratcheted`] is about, or all others.
    of_ratcheted: bool,
    scope: Scope<'a>,
    causes: Faults,
}

impl<'a> Judge<'a> {
    fn run(
        of_ratcheted: bool,
        cost: &mut usize,
        schema: &'a Value,
        value: &'a Value,
        old: Option<&'a Value>,
    ) -> Vec<Cause> {
        let mut judge = Self { of_ratcheted, scope: Scope::default(), causes: Faults::default() };
        judge.scope.allow(expressions::COST_MAX - *cost);
        judge.value(schema, value, old, "");
        *cost = expressions::COST_MAX - judge.scope.left();
        judge.causes.found
    }

    fn value(&mut self, schema: &'a Value, value: &'a Value, old: Option<&'a Value>, path: &str) {
        let old = old.filter(|old| !old.is_null());
        for rule in items(schema, RULES) {
            if value.is_null() || self.scope.is_spent() {
                return;
            }
            self.rule(rule, schema, (value, old), path);
        }
        match value {
            Value::Object(map) => {
                for (name, inner) in map {
                    let Some(known) = member(schema, name) else { continue };
                    self.value(known, inner, old.and_then(|old| old.get(name)), &step(schema, path, name));
                }
            }
            // Elements that can't be told from each other have no rules about their past, and are as they were if all are.
            Value::Array(list) if old == Some(value) && schema["x-kubernetes-list-type"] != "map" => {
                let asked = if self.of_ratcheted { &list[..] } else { &[] };
                for (index, inner) in asked.iter().enumerate() {
                    self.value(&schema["items"], inner, Some(inner), &format!("{path}[{index}]"));
                }
            }
            Value::Array(list) => {
                for (index, (inner, old)) in schema::with_past(schema, list, old).enumerate() {
                    self.value(&schema["items"], inner, old, &format!("{path}[{index}]"));
                }
            }
            _ => {}
        }
    }

    fn rule(&mut self, rule: &Value, schema: &'a Value, (value, old): (&'a Value, Option<&'a Value>), path: &str) {
        let expression = text(rule, "/rule").trim();
        let is_transition = expressions::mentions(expression, "oldSelf");
        if expression.is_empty() || self.of_ratcheted != (!is_transition && schema::is_unchanged(schema, value, old)) {
            return;
        }
        match (is_transition, old.map(|old| Val::of(old, schema))) {
            (true, past) if rule["optionalOldSelf"] == true => self.scope.set("oldSelf", Ok(Val::optional(past))),
            (true, None) => return,
            (_, past) => self.scope.set("oldSelf", past.ok_or_else(|| "there is no oldSelf".to_owned())),
        }
        self.scope.set("self", Ok(Val::of(value, schema)));
        let (said, invalid) =
            (rule["message"].as_str().map(str::trim), || format!("Invalid value: {:?}", text(schema, "/type")));
        let (place, why) = match self.scope.holds(expression) {
            Ok(true) => return,
            Ok(false) => {
                let message = self.scope.message(rule["messageExpression"].as_str()).or(said.map(str::to_owned));
                let reason =
                    REASONS.iter().find(|(reason, _)| rule["reason"] == *reason && *reason != "FieldValueInvalid");
                let what = match reason {
                    Some((_, what)) => (*what).to_owned(),
                    None if value.is_object() || value.is_array() => "Invalid value".to_owned(),
                    None => format!("Invalid value: {value}"),
                };
                (
                    blamed(schema, path, text(rule, "/fieldPath")),
                    format!("{what}: {}", message.unwrap_or_else(|| format!("failed rule: {expression}"))),
                )
            }
            Err(error) if self.scope.is_spent() => {
                let why = "no further validation rules will be run due to call cost exceeds limit for rule";
                (None, format!("{}: '{error}': {why}: {}", invalid(), said.unwrap_or(expression)))
            }
            Err(error) => (None, format!("{}: {error} evaluating rule: {}", invalid(), said.unwrap_or(expression))),
        };
        let place = place.as_deref().unwrap_or(path);
        self.causes.extend([Cause::worded(if place.is_empty() { "<nil>" } else { place }, why)]);
    }
}

fn step(schema: &Value, path: &str, name: &str) -> String {
    if schema.get("properties").is_some() { below(path, name) } else { format!("{path}[{name:.NAME_CHARS_MAX$}]") }
}

/// Where a rule's `fieldPath`, such as `.a['b.c']`, leads; `None` if the schema has no such field.
fn blamed(schema: &Value, path: &str, steps: &str) -> Option<String> {
    let (name, rest) = match steps.strip_prefix('.') {
        Some(rest) => rest.split_at(rest.find(['.', '[']).unwrap_or(rest.len())),
        None if steps.is_empty() => return Some(path.to_owned()),
        None => steps.strip_prefix("['")?.split_once("']")?,
    };
    let name = &name.replace(r"\'", "'").replace(r"\\", r"\");
    blamed(member(schema, name)?, &step(schema, path, name), rest)
}

/// What can be said of one schema's rules without compiling them.
pub(super) fn check_form(schema: &Value, place: &str, causes: &mut Vec<Cause>) {
    const BLANK: &str = "must be non-empty if specified";
    const BROKEN: &str = "must not contain line breaks";
    let has_lines = |text: &str| text.contains(['\n', '\r']);
    for (index, rule) in items(schema, RULES).iter().enumerate() {
        let at = &mut Blamed { schema: rule, place: &format!("{place}.x-kubernetes-validations[{index}]"), causes };
        let is_blank = |field: &str| says(rule, field) && text(&rule[field], "").trim().is_empty();
        match ["/rule", "/message"].map(|field| text(rule, field).trim()) {
            ["", _] => at.required("rule", "rule is not specified"),
            _ if is_blank("message") => at.invalid("message", BLANK),
            [_, message] if has_lines(message) => at.invalid("message", BROKEN),
            [rule, ""] if has_lines(rule) => {
                at.required("message", "message must be specified if rule contains line breaks")
            }
            _ => {}
        }
        if is_blank("messageExpression") {
            at.required("messageExpression", &format!("messageExpression {BLANK}"));
        }
        at.among("reason", &REASONS.map(|(reason, _)| reason));
        let path = text(rule, "/fieldPath");
        let is_astray = blamed(schema, "", path).is_none();
        for (is_wrong, why) in
            [(is_blank("fieldPath"), BLANK), (has_lines(path), BROKEN), (is_astray, "must be a valid path")]
        {
            if is_wrong {
                at.invalid("fieldPath", why);
            }
        }
    }
}

/// Refuses a definition's `spec` if its rules are too many to be read.
pub(super) fn too_long(spec: &Value) -> Option<Cause> {
    let rules = schema::all_of(spec).flat_map(|part| items(part, RULES));
    let texts: HashSet<_> = rules.flat_map(|rule| [text(rule, "/rule"), text(rule, "/messageExpression")]).collect();
    (texts.into_iter().map(str::len).sum::<usize>() > TEXTS_BYTES_MAX)
        .then(|| beyond("spec.versions", &format!("its different rules have more than {TEXTS_BYTES_MAX} bytes")))
}

/// Refuses rules that can't be compiled, or may cost too much. Those at the places that are `unsound` have no types to go by.
pub(super) fn check(
    schema: &Value,
    place: &str,
    unsound: &HashSet<String>,
    budget: &check::Budget,
    causes: &mut Vec<Cause>,
) {
    const BLAMED_MAX: usize = 4;
    let mut compiler = Compiler { unsound, budget, costs: Vec::new(), causes };
    compiler.part(schema, place, Some(1.0), None);
    let mut costs = compiler.costs;
    let factor = costs.iter().map(|(cost, _)| cost).sum::<f64>() / SCHEMA_COST_MAX;
    let what = "x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema";
    let Some(refusal) = too_costly(what, factor, place) else { return };
    costs.retain(|(cost, _)| *cost >= SCHEMA_COST_MAX / 100.0);
    costs.sort_by(|(one, _), (other, _)| other.total_cmp(one));
    let why = "Forbidden: contributed to estimated rule cost total exceeding cost limit for entire OpenAPIv3 schema";
    causes.extend(costs.into_iter().take(BLAMED_MAX).map(|(_, place)| Cause::worded(place, why)).chain([refusal]));
}

struct Compiler<'a> {
    unsound: &'a HashSet<String>,
    budget: &'a check::Budget,
    /// Of each expression, with its place.
    costs: Vec<(f64, String)>,
    causes: &'a mut Vec<Cause>,
}

impl Compiler<'_> {
    /// A part occurs so many `times` at most, and `within` a list whose elements have no identity.
    fn part(&mut self, schema: &Value, place: &str, times: Option<f64>, within: Option<&str>) {
        let rules = items(schema, RULES);
        if !rules.is_empty() && !self.unsound.contains(place) && !self.budget.is_spent() {
            self.rules(schema, &format!("{place}.x-kubernetes-validations"), times, within);
        }
        let (each, within) = match text(schema, "/type") {
            "array" => (
                schema["maxItems"].as_f64(),
                within.or(Some(place).filter(|_| schema["x-kubernetes-list-type"] != "map")),
            ),
            _ if schema["additionalProperties"].is_object() => (schema["maxProperties"].as_f64(), within),
            _ => (Some(1.0), within),
        };
        let times = times.zip(each).map(|(times, each)| times * each);
        schema::parts(schema, place).for_each(|(inner, place)| self.part(inner, &place, times, within));
    }

    fn rules(&mut self, schema: &Value, place: &str, times: Option<f64>, within: Option<&str>) {
        if !expressions::has_type(schema) {
            let why = "Internal error: internal error: failed to construct type information for x-kubernetes-validations rules: \
                unable to convert structural schema to CEL declarations";
            return self.causes.extend([Cause::new("InternalError", place, why)]);
        }
        let times = times.unwrap_or_else(|| expressions::occurrences(schema));
        for (index, rule) in items(schema, RULES).iter().enumerate() {
            let place = &format!("{place}[{index}]");
            let is_compiled = self.expression(rule, "rule", schema, times, place);
            if is_compiled && says(rule, "messageExpression") {
                self.expression(rule, "messageExpression", schema, 1.0, place);
            }
            if self.budget.is_spent() {
                return self.causes.push(beyond(place, "the patterns of its rules are too large together"));
            }
            let at = &mut Blamed { schema: rule, place, causes: self.causes };
            match (is_compiled && expressions::mentions(text(rule, "/rule"), "oldSelf"), within) {
                (true, Some(list)) => {
                    let why =
                        format!("oldSelf cannot be used on the uncorrelatable portion of the schema within {list}");
                    at.invalid("rule", &why);
                }
                (false, _) if rule.get("optionalOldSelf").is_some() => {
                    at.invalid("optionalOldSelf", "may not be set if oldSelf is not used in rule");
                }
                _ => {}
            }
        }
    }

    /// Whether a field of a rule compiles.
    fn expression(&mut self, rule: &Value, field: &str, schema: &Value, times: f64, place: &str) -> bool {
        let (own, place) = (Type::of(schema), format!("{place}.{field}"));
        let past = if rule["optionalOldSelf"] == true { Type::generic("optional", [own.clone()]) } else { own.clone() };
        let (what, ty) = if field == "rule" { ("cel expression", "bool") } else { (field, "string") };
        let why = match check::within(text(&rule[field], ""), &[("self", own), ("oldSelf", past)], self.budget) {
            _ if self.budget.is_spent() => return false,
            Ok(known) if known.ty.may_be(&[ty]) && !known.ty.is_any() => {
                let cost = known.cost * times;
                self.causes.extend(too_costly(
                    &format!("estimated {field} cost"),
                    cost / expressions::COST_MAX as f64,
                    &place,
                ));
                self.costs.push((cost, place));
                return true;
            }
            Ok(_) => format!("{what} must evaluate to a {ty}"),
            Err(why) if field == "rule" => why,
            Err(why) => format!("{field} {why}"),
        };
        self.causes.extend([Cause::worded(place, format!("Invalid value: {rule}: {why}"))]);
        false
    }
}

/// That a definition is beyond a bound which Kubernetes hasn't. It [`is_of_cost`], so one that was stored before can still be
/// labelled, and lose its finalizers.
pub(super) fn beyond(place: &str, why: &str) -> Cause {
    Cause::worded(place, format!("Forbidden: the estimated cost of the definition exceeds budget: {why}"))
}

/// Whether a definition is blamed for nothing but what it may cost.
pub(crate) fn is_of_cost(cause: &Cause) -> bool {
    let told = cause.to_string();
    let why = told.strip_prefix(cause.field()).unwrap_or_default();
    why.starts_with(": Forbidden: ") && why.contains(" estimated ")
}

fn too_costly(what: &str, factor: f64, place: &str) -> Option<Cause> {
    const ADVICE: &str = "try simplifying the rule, or adding maxItems, maxProperties, and maxLength where arrays, maps, and strings are declared";
    let digits = if factor < 1.5 { 6 } else { 1 };
    let shown = if factor > 100.0 { "more than 100".to_owned() } else { format!("{factor:.digits$}") };
    (factor > 1.0)
        .then(|| Cause::worded(place, format!("Forbidden: {what} exceeds budget by factor of {shown}x ({ADVICE})")))
}
