//! Rules about single fields: one table, applied wherever an object has a part of the type.
//!
//! Problem. A container is part of a pod, of nine kinds that make pods, and of whatever comes next.
//! Idea.    An object is walked along its schema; what its types' fields must hold is in [`fields`],
//!          and what several fields must be together is a function in the same table.

use std::collections::HashMap;
use std::sync::OnceLock;

use api::schema::{Element, Presence, Shape, TypeId};
use serde_json::Value;

use super::causes::{Causes, Place};
use super::{fields, placement};

/// What a field must hold. All but [`Rule::Must`], [`Rule::One`] and [`Rule::Always`] are content with a field that nobody set.
#[derive(Clone, Copy)]
pub(super) enum Rule {
    /// Something; with what Kubernetes says if it isn't there.
    Must(&'static str),
    /// One of these words, in the order in which Kubernetes tells them.
    Of(&'static [&'static str]),
    /// The same, and it must be there.
    One(&'static [&'static str]),
    /// As [`Rule::Of`], and an empty word counts as a missing one.
    Filled(&'static [&'static str]),
    /// A text of at most so many bytes.
    Bytes(usize),
    /// A list of at most so many elements.
    Most(usize),
    /// A text to which there are no objections; each element of a list.
    Text(fn(&str) -> Vec<String>),
    /// The same, and an empty text is no exception.
    Always(fn(&str) -> Vec<String>),
    /// A number within both.
    Within(i64, i64),
    /// A number from this on.
    Least(i64),
    /// The number of a port, unless 0.
    Port,
    /// The number or the name of a port.
    PortOrName,
    /// The same, if there is any.
    OptionalPort,
    /// A number that isn't negative.
    NotNegative,
    /// The mode of a file.
    Mode,
    /// Labels.
    Labels,
    /// Which labels objects must have.
    Selector,
    /// Whatever a function says of the whole part; its field's name is empty.
    Whole(Check),
}

/// Looks at a part that has several fields to agree.
pub(super) type Check = fn(&Value, &Place<'_>, &mut Causes);

/// A type, a field of it, and what it must hold.
pub(super) type Line = (&'static str, &'static str, Rule);

/// The rules of each type that has any.
fn rules() -> &'static HashMap<TypeId, Vec<&'static Line>> {
    static RULES: OnceLock<HashMap<TypeId, Vec<&'static Line>>> = OnceLock::new();
    RULES.get_or_init(|| {
        let of_type = |ty: TypeId| {
            let group = ty.package().strip_prefix("io.k8s.").and_then(|rest| rest.rsplit_once('.'))?.0;
            let name = ruled_as(ty);
            let lines = fields::GROUPS.iter().filter(|(name, _)| *name == group).flat_map(|(_, lines)| *lines);
            let own: Vec<&Line> = lines.filter(|(ty, ..)| *ty == name).collect();
            (!own.is_empty()).then_some((ty, own))
        };
        TypeId::all().filter_map(of_type).collect()
    })
}

/// The type whose rules a type has: some are others with a field more or less.
fn ruled_as(ty: TypeId) -> String {
    match ty.name() {
        "EphemeralContainer" => "Container".to_owned(),
        "MutatingWebhook" => "ValidatingWebhook".to_owned(),
        name @ "CSIPersistentVolumeSource" => name.to_owned(),
        name => name.replace("PersistentVolumeSource", "VolumeSource"),
    }
}

/// Checks a part of an object and all below it. What is observed of an object isn't its author's fault.
pub(super) fn check(ty: TypeId, part: &Value, place: &Place<'_>, causes: &mut Causes) {
    let Some(map) = part.as_object() else { return };
    for (_, name, rule) in rules().get(&ty).into_iter().flatten() {
        match rule {
            Rule::Whole(check) => check(part, place, causes),
            rule => {
                let may_be_empty = ty.field(name).is_none_or(|field| field.presence != Presence::IfSet);
                apply(*rule, map.get(*name), may_be_empty, place, name, causes);
            }
        }
    }
    for (name, value) in map.iter().filter(|(_, value)| value.is_object() || value.is_array()) {
        if place.is_object() && matches!(name.as_str(), "metadata" | "status")
            || causes.is_passed_over(place.field(name))
        {
            continue;
        }
        let Some(shape) = ty.field(name).map(|field| field.shape) else { continue };
        let Element::Ref(inner) = shape.element() else { continue };
        let name = told(ty, name);
        match (shape, value) {
            (Shape::One(_), part) => check(inner, part, &place.field(name), causes),
            (Shape::List(_), Value::Array(list)) => {
                for (index, part) in list.iter().enumerate() {
                    check(inner, part, &place.item(name, index), causes);
                }
            }
            (Shape::Map(_), Value::Object(all)) => {
                for (key, part) in all {
                    check(inner, part, &place.key(name, key), causes);
                }
            }
            _ => {}
        }
    }
}

/// What Kubernetes calls a field when it blames what is below it.
fn told(ty: TypeId, name: &str) -> &str {
    match (ty.name(), name) {
        ("Scheduling", "tolerations") => "tolerations.tolerations",
        (_, "gcePersistentDisk") => "persistentDisk",
        (_, name) => name,
    }
}

/// `may_be_empty`: an empty text stands for one that nobody set.
fn apply(rule: Rule, value: Option<&Value>, may_be_empty: bool, place: &Place<'_>, name: &str, causes: &mut Causes) {
    if let (Rule::Text(_) | Rule::Of(_) | Rule::Within(..), Some(Value::Array(list))) = (rule, value) {
        for (index, one) in list.iter().enumerate() {
            one_value(rule, Some(one), false, &place.item(name, index), causes);
        }
        return;
    }
    one_value(rule, value, may_be_empty, &place.field(name), causes);
}

fn one_value(rule: Rule, value: Option<&Value>, may_be_empty: bool, place: &Place<'_>, causes: &mut Causes) {
    let text = value.and_then(Value::as_str).unwrap_or("");
    let is_set = !text.is_empty() || value.is_some() && !may_be_empty;
    let (number, count) = (value.and_then(Value::as_i64), value.and_then(Value::as_array).map_or(0, Vec::len));
    match rule {
        Rule::Must(why) if is_empty(value) => causes.required(place, why),
        Rule::Filled(_) if value.is_some() && text.is_empty() => causes.required(place, ""),
        Rule::Bytes(most) if text.len() > most => causes.too_long(place, most),
        Rule::Most(most) if count > most => causes.too_many(place, count, most),
        Rule::Of(words) | Rule::Filled(words) if is_set && !words.contains(&text) => {
            causes.unsupported(place, text, words)
        }
        Rule::One(words) if !words.contains(&text) => causes.unsupported(place, text, words),
        Rule::Text(objections) if is_set => causes.invalid_text(place, text, objections(text)),
        Rule::Always(objections) => causes.invalid_text(place, text, objections(text)),
        Rule::Within(least, most) => within(place, number, least, most, causes),
        Rule::Least(least) => causes.at_least(place, number, least),
        Rule::Port => within(place, number.filter(|number| *number != 0), 1, 65535, causes),
        Rule::OptionalPort if value.is_none_or(Value::is_null) => {}
        Rule::PortOrName | Rule::OptionalPort => port_or_name(place, value, causes),
        Rule::NotNegative => causes.not_negative(place, number),
        Rule::Mode => mode(number, place, causes),
        Rule::Labels => placement::labels(value, place, causes),
        Rule::Selector => placement::selector(value, place, causes),
        Rule::Must(_)
        | Rule::Of(_)
        | Rule::Filled(_)
        | Rule::Bytes(_)
        | Rule::Most(_)
        | Rule::One(_)
        | Rule::Text(_)
        | Rule::Whole(_) => {}
    }
}

/// Whether Go would see a field's zero value. An empty object is one that somebody set.
fn is_empty(value: Option<&Value>) -> bool {
    match value {
        None | Some(Value::Null) => true,
        Some(Value::String(text)) => text.is_empty(),
        Some(Value::Array(list)) => list.is_empty(),
        Some(Value::Number(number)) => number.as_i64() == Some(0),
        Some(_) => false,
    }
}

/// The mode of a file, if there is one.
pub(super) fn mode(mode: Option<i64>, place: &Place<'_>, causes: &mut Causes) {
    if let Some(mode) = mode.filter(|mode| !(0..=0o777).contains(mode)) {
        causes.invalid(place, &mode.into(), "must be a number between 0 and 0777 (octal), both inclusive");
    }
}

/// A number within both bounds, if there is one.
pub(super) fn within(place: &Place<'_>, number: Option<i64>, least: i64, most: i64, causes: &mut Causes) {
    if let Some(number) = number.filter(|number| !(least..=most).contains(number)) {
        causes.invalid(place, &number.into(), &format!("must be between {least} and {most}, inclusive"));
    }
}

fn port_or_name(place: &Place<'_>, value: Option<&Value>, causes: &mut Causes) {
    match value {
        Some(Value::String(name)) => causes.invalid_text(place, name, api::names::port_name(name)),
        value => within(place, Some(value.and_then(Value::as_i64).unwrap_or(0)), 1, 65535, causes),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_rule_is_about_a_field_that_there_is() {
        for (group, lines) in fields::GROUPS {
            for (name, field, _) in *lines {
                let package = format!("io.k8s.{group}.");
                let mut types = TypeId::all().filter(|ty| ruled_as(*ty) == *name && ty.package().starts_with(&package));
                assert!(
                    types.any(|ty| field.is_empty() || ty.field(field).is_some()),
                    "{group} has no {name} with a field {field:?}"
                );
            }
        }
    }
}
