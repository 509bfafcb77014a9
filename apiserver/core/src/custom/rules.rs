//! `x-kubernetes-validations`: whether a definition's rules can be kept, and whether an object keeps them.
//!
//! Source: `apiextensions-apiserver/pkg/apiserver/schema/cel`; KEP-2876, KEP-4008 (ratcheting).

use api::status::Cause;
use serde_json::Value;

use super::schema::{self, below, member};

use crate::cel::{self, Scope, Type, Val, check};
use crate::meta::{items, text};

const RULES: &str = "/x-kubernetes-validations";
/// What all rules of a schema may be estimated to cost.
const SCHEMA_COST_MAX: f64 = 1e8;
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
    Judge::run(false, schema, value, old)
}

/// The rules that it may go on breaking: what was let in may stay as it is, whatever rules came since.
pub(super) fn ratcheted(schema: &Value, value: &Value, old: &Value) -> Vec<Cause> {
    Judge::run(true, schema, value, Some(old))
}

struct Judge<'a> {
    /// Whether it asks the rules that [`ratcheted`] is about, or all others.
    of_ratcheted: bool,
    scope: Scope<'a>,
    causes: Vec<Cause>,
}

impl<'a> Judge<'a> {
    fn run(of_ratcheted: bool, schema: &'a Value, value: &'a Value, old: Option<&'a Value>) -> Vec<Cause> {
        let mut judge = Self { of_ratcheted, scope: Scope::new(), causes: Vec::new() };
        judge.value(schema, value, old, "");
        judge.causes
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
            // Elements that can't be told from each other have no rules about their past.
            Value::Array(_) if old == Some(value) && schema["x-kubernetes-list-type"] != "map" => {}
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
        let is_transition = cel::mentions(expression, "oldSelf");
        if self.of_ratcheted != (!is_transition && old == Some(value)) {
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
        self.causes.push(Cause::worded(if place.is_empty() { "<nil>" } else { place }, why));
    }
}

fn step(schema: &Value, path: &str, name: &str) -> String {
    if schema.get("properties").is_some() { below(path, name) } else { format!("{path}[{name}]") }
}

/// Where a rule's `fieldPath`, such as `.a['b.c']`, leads; `None` if the schema has no such field.
fn blamed(schema: &Value, path: &str, steps: &str) -> Option<String> {
    let (name, rest) = match steps.strip_prefix('.') {
        Some(rest) => rest.split_at(rest.find(['.', '[']).unwrap_or(rest.len())),
        None if steps.is_empty() => return Some(path.to_owned()),
        None => steps.strip_prefix("['")?.split_once("']")?,
    };
    blamed(member(schema, name)?, &step(schema, path, name), rest)
}

/// Refuses rules that can't be compiled, or may cost too much.
pub(super) fn check(schema: &Value, place: &str, causes: &mut Vec<Cause>) {
    let cost = check_part(schema, place, Some(1.0), None, causes);
    causes.extend(too_costly(
        "x-kubernetes-validations estimated rule cost total for entire OpenAPIv3 schema",
        cost / SCHEMA_COST_MAX,
        place,
    ));
}

/// Returns what a part's rules may cost. It occurs so many `times` at most, and `within` a list whose elements have no identity.
fn check_part(schema: &Value, place: &str, times: Option<f64>, within: Option<&str>, causes: &mut Vec<Cause>) -> f64 {
    let mut total = 0.0;
    for (index, rule) in items(schema, RULES).iter().enumerate() {
        let place = format!("{place}.x-kubernetes-validations[{index}]");
        let cost =
            check_rule(rule, schema, &place, within, causes) * times.unwrap_or_else(|| check::occurrences(schema));
        causes.extend(too_costly("estimated rule cost", cost / cel::COST_MAX as f64, &format!("{place}.rule")));
        total += cost;
    }
    let (each, within) = match text(schema, "/type") {
        "array" => {
            (schema["maxItems"].as_f64(), within.or(Some(place).filter(|_| schema["x-kubernetes-list-type"] != "map")))
        }
        _ if schema["additionalProperties"].is_object() => (schema["maxProperties"].as_f64(), within),
        _ => (Some(1.0), within),
    };
    let times = times.zip(each).map(|(times, each)| times * each);
    total
        + schema::parts(schema, place)
            .map(|(inner, place)| check_part(inner, &place, times, within, causes))
            .sum::<f64>()
}

fn check_rule(rule: &Value, schema: &Value, place: &str, within: Option<&str>, causes: &mut Vec<Cause>) -> f64 {
    if let Some(reason) = rule.get("reason").filter(|reason| REASONS.iter().all(|(known, _)| reason != known)) {
        let all = REASONS.map(|(known, _)| format!("{known:?}")).join(", ");
        causes.push(Cause::worded(
            format!("{place}.reason"),
            format!("Unsupported value: {reason}: supported values: {all}"),
        ));
    }
    let mut refuse = |field: &str, why: &str| {
        causes.push(Cause::worded(format!("{place}.{field}"), format!("Invalid value: {}: {why}", rule[field])))
    };
    if blamed(schema, "", text(rule, "/fieldPath")).is_none() {
        refuse("fieldPath", "must be a valid path");
    }
    match (cel::mentions(text(rule, "/rule"), "oldSelf"), within) {
        (true, Some(list)) => {
            refuse("rule", &format!("oldSelf cannot be used on the uncorrelatable portion of the schema within {list}"))
        }
        (false, _) if rule.get("optionalOldSelf").is_some() => {
            refuse("optionalOldSelf", "may not be set if oldSelf is not used in rule")
        }
        _ => {}
    }
    let past =
        if rule["optionalOldSelf"] == true { Type::generic("optional", [Type::of(schema)]) } else { Type::of(schema) };
    let mut compile = |field: &str, what: &str, ty: &str| {
        let compiled =
            check::expression(rule[field].as_str()?, &[("self", Type::of(schema)), ("oldSelf", past.clone())]);
        let known = compiled.map_err(|why| refuse(field, &why)).ok()?;
        if !known.ty.may_be(&[ty]) {
            refuse(field, &format!("{what} must evaluate to a {ty}"));
        }
        Some(known.cost)
    };
    compile("messageExpression", "messageExpression", "string");
    compile("rule", "cel expression", "bool").unwrap_or(0.0)
}

fn too_costly(what: &str, factor: f64, place: &str) -> Option<Cause> {
    const ADVICE: &str = "try simplifying the rule, or adding maxItems, maxProperties, and maxLength where arrays, maps, and strings are declared";
    let shown = if factor > 100.0 { "more than 100".to_owned() } else { format!("{factor:.1}") };
    (factor > 1.0)
        .then(|| Cause::worded(place, format!("Forbidden: {what} exceeds budget by factor of {shown}x ({ADVICE})")))
}
