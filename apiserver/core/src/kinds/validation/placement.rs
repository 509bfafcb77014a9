//! Where pods may go: selectors, affinity, tolerations, spread.
//!
//! Source: `pkg/apis/core/validation/validation.go`, apimachinery `pkg/apis/meta/v1/validation`.

use std::collections::HashMap;

use api::names;
use serde_json::Value;

use super::causes::{Causes, Place};
use super::seen::Seen;
use crate::meta::{items, text};

/// What a taint does to pods that don't tolerate it.
pub(super) const EFFECTS: &[&str] = &["NoSchedule", "PreferNoSchedule", "NoExecute"];

/// Labels, blamed as a whole.
pub(super) fn labels(labels: Option<&Value>, place: &Place<'_>, causes: &mut Causes) {
    for (key, value) in labels.and_then(Value::as_object).into_iter().flatten() {
        causes.invalid_text(place, key, names::qualified_name(key));
        let value = value.as_str().unwrap_or("");
        causes.invalid_text(place, value, names::label_value(value));
    }
}

fn values(requirement: &Value) -> &[Value] {
    items(requirement, "/values")
}

fn label_values(requirement: &Value, place: &Place<'_>, causes: &mut Causes) {
    for (index, value) in values(requirement).iter().enumerate() {
        let value = value.as_str().unwrap_or("");
        causes.invalid_text(place.item("values", index), value, names::label_value(value));
    }
}

/// Which labels objects must have.
pub(super) fn selector(selector: Option<&Value>, place: &Place<'_>, causes: &mut Causes) {
    let Some(selector) = selector else { return };
    labels(selector.get("matchLabels"), &place.field("matchLabels"), causes);
    for (index, one) in items(selector, "/matchExpressions").iter().enumerate() {
        let place = place.item("matchExpressions", index);
        let operator = text(one, "/operator");
        match operator {
            "In" | "NotIn" if values(one).is_empty() => {
                causes.required(place.field("values"), "must be specified when `operator` is 'In' or 'NotIn'");
            }
            "Exists" | "DoesNotExist" if !values(one).is_empty() => {
                let why = "may not be specified when `operator` is 'Exists' or 'DoesNotExist'";
                causes.forbidden(place.field("values"), why);
            }
            "In" | "NotIn" | "Exists" | "DoesNotExist" => {}
            _ => causes.invalid(place.field("operator"), &operator.into(), "not a valid selector operator"),
        }
        causes.invalid_text(place.field("key"), text(one, "/key"), names::qualified_name(text(one, "/key")));
        label_values(one, &place, causes);
    }
}

/// A term that nodes are chosen by: their labels, or their name.
pub(super) fn node_term(term: &Value, place: &Place<'_>, causes: &mut Causes) {
    let is_preferred = place.is_field("preference");
    for (index, one) in items(term, "/matchExpressions").iter().enumerate() {
        let place = place.item("matchExpressions", index);
        let (operator, key, count) = (text(one, "/operator"), text(one, "/key"), values(one).len());
        match operator {
            "In" | "NotIn" if count == 0 => {
                causes.required(place.field("values"), "must be specified when `operator` is 'In' or 'NotIn'");
            }
            "Exists" | "DoesNotExist" if count > 0 => {
                let why = "may not be specified when `operator` is 'Exists' or 'DoesNotExist'";
                causes.forbidden(place.field("values"), why);
            }
            "Gt" | "Lt" if count != 1 => {
                let why = "must be specified single value when `operator` is 'Lt' or 'Gt'";
                causes.required(place.field("values"), why);
            }
            "In" | "NotIn" | "Exists" | "DoesNotExist" | "Gt" | "Lt" => {}
            _ => causes.invalid(place.field("operator"), &operator.into(), "not a valid selector operator"),
        }
        causes.invalid_text(place.field("key"), key, names::qualified_name(key));
        // A preference for what there can't be does no harm.
        if !is_preferred {
            label_values(one, &place, causes);
        }
    }
    for (index, one) in items(term, "/matchFields").iter().enumerate() {
        let place = place.item("matchFields", index);
        let (operator, key) = (text(one, "/operator"), text(one, "/key"));
        match operator {
            "In" | "NotIn" if values(one).len() == 1 => {}
            "In" | "NotIn" => {
                let why = "must be only one value when `operator` is 'In' or 'NotIn' for node field selector";
                causes.required(place.field("values"), why);
            }
            _ => causes.invalid(place.field("operator"), &operator.into(), "not a valid selector operator"),
        }
        if key != "metadata.name" {
            causes.invalid(place.field("key"), &key.into(), "not a valid field selector key");
            continue;
        }
        for (index, name) in values(one).iter().filter_map(Value::as_str).enumerate() {
            causes.invalid_text(place.item("values", index), name, names::dns1123_subdomain(name));
        }
    }
}

/// A preference has a weight.
pub(super) fn weight(term: &Value, place: &Place<'_>, causes: &mut Causes) {
    let weight = term["weight"].as_i64().unwrap_or(0);
    if !(1..=100).contains(&weight) {
        causes.invalid(place.field("weight"), &weight.into(), "must be in the range 1-100");
    }
}

fn topology_key(key: &str, place: &Place<'_>, causes: &mut Causes) {
    if key.is_empty() {
        causes.required(place, "can not be empty");
    }
    causes.invalid_text(place, key, names::qualified_name(key));
}

/// Near or far from which pods.
pub(super) fn pod_term(term: &Value, place: &Place<'_>, causes: &mut Causes) {
    for name in items(term, "/namespaces").iter().filter_map(Value::as_str) {
        causes.invalid_text(place.field("namespace"), name, names::dns1123_label(name));
    }
    topology_key(text(term, "/topologyKey"), &place.field("topologyKey"), causes);
    label_keys(term, "matchLabelKeys", place, causes);
    label_keys(term, "mismatchLabelKeys", place, causes);
    keys_apart(term, place, causes);
}

/// Nothing else selects by a key whose value is to be the pod's own. A pod has got one expression for it by now.
fn keys_apart(term: &Value, place: &Place<'_>, causes: &mut Causes) {
    let keys: HashMap<&Value, usize> = items(term, "/matchLabelKeys").iter().zip(0..).collect();
    let (selector, mut seen) = (&term["labelSelector"], Seen::new());
    for one in items(selector, "/matchExpressions") {
        if let Some(index) = keys.get(&one["key"])
            && (seen.again(index) || selector["matchLabels"].get(text(one, "/key")).is_some())
        {
            causes.invalid(
                format_args!("{place}[{index}]"),
                &one["key"],
                "exists in both matchLabelKeys and labelSelector",
            );
        }
    }
    for (key, index) in items(term, "/mismatchLabelKeys").iter().filter_map(|key| keys.get_key_value(key)) {
        causes.invalid(
            place.item("matchLabelKeys", *index),
            key,
            "exists in both matchLabelKeys and mismatchLabelKeys",
        );
    }
}

/// Keys whose values are the new pod's own.
fn label_keys(of: &Value, field: &str, place: &Place<'_>, causes: &mut Causes) {
    let keys = items(of, &["/", field].concat());
    if !keys.is_empty() && of.get("labelSelector").is_none() {
        causes.forbidden(place.field(field), "must not be specified when labelSelector is not set");
    }
    for (index, key) in keys.iter().filter_map(Value::as_str).enumerate() {
        causes.invalid_text(place.item(field, index), key, names::qualified_name(key));
    }
}

/// How evenly pods are spread, and what is done about it.
pub(super) fn spread(one: &Value, place: &Place<'_>, causes: &mut Causes) {
    let skew = one["maxSkew"].as_i64().unwrap_or(0);
    if skew <= 0 {
        causes.invalid(place.field("maxSkew"), &skew.into(), "must be greater than zero");
    }
    if text(one, "/topologyKey").is_empty() {
        causes.required(place.field("topologyKey"), "can not be empty");
    }
    let action = text(one, "/whenUnsatisfiable");
    if !matches!(action, "DoNotSchedule" | "ScheduleAnyway") {
        causes.unsupported(place.field("whenUnsatisfiable"), action, &["DoNotSchedule", "ScheduleAnyway"]);
    }
    if let Some(least) = one["minDomains"].as_i64() {
        let place = place.field("minDomains");
        if least <= 0 {
            causes.invalid(place, &least.into(), "must be greater than zero");
        }
        if action != "DoNotSchedule" {
            let why = format!("can only use minDomains if whenUnsatisfiable=DoNotSchedule, not {action}");
            causes.invalid(place, &least.into(), &why);
        }
    }
    for field in ["nodeAffinityPolicy", "nodeTaintsPolicy"] {
        if let Some(policy) = one[field].as_str().filter(|policy| !matches!(*policy, "Honor" | "Ignore")) {
            causes.unsupported(place.field(field), policy, &["Honor", "Ignore"]);
        }
    }
    label_keys(one, "matchLabelKeys", place, causes);
    keys_apart(one, place, causes);
}

/// Constraints differ in what pods are spread over, or in what is done about it.
pub(super) fn spreads(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    let all = items(spec, "/topologySpreadConstraints");
    let pair = |one: &Value| format!("{{{}, {}}}", text(one, "/topologyKey"), text(one, "/whenUnsatisfiable"));
    let mut seen = HashMap::new();
    for (index, pair) in all.iter().map(pair).enumerate() {
        if let Some(earlier) = seen.insert(pair.clone(), index) {
            let place = place.item("topologySpreadConstraints", earlier);
            causes.duplicate(place.field("{topologyKey, whenUnsatisfiable}"), pair);
        }
    }
}

/// What the nodes of a runtime have that others haven't.
pub(super) fn of_runtime(scheduling: &Value, place: &Place<'_>, causes: &mut Causes) {
    let all = items(scheduling, "/tolerations");
    let mut seen = Seen::new();
    let taints = |one| ["/key", "/operator", "/value", "/effect"].map(|field| text(one, field));
    for (index, one) in all.iter().enumerate().filter(|(_, one)| seen.again(taints(*one))) {
        causes.duplicate(place.item("tolerations", index), one.clone());
    }
}

/// A taint that pods put up with.
pub(super) fn toleration(one: &Value, place: &Place<'_>, causes: &mut Causes) {
    let (operator, value, effect) = (text(one, "/operator"), text(one, "/value"), text(one, "/effect"));
    let at_operator = place.field("operator");
    if text(one, "/key").is_empty() && operator != "Exists" {
        let why = r#"operator must be Exists when `key` is empty, which means "match all values and all keys""#;
        causes.invalid(at_operator, &operator.into(), why);
    }
    if one.get("tolerationSeconds").is_some_and(|seconds| !seconds.is_null()) && effect != "NoExecute" {
        let why = "effect must be 'NoExecute' when `tolerationSeconds` is set";
        causes.invalid(place.field("effect"), &effect.into(), why);
    }
    match operator {
        "" | "Equal" => {
            let objections = names::label_value(value);
            if !objections.is_empty() {
                causes.invalid(at_operator, &value.into(), &objections.join(";"));
            }
        }
        "Exists" if !value.is_empty() => {
            causes.invalid(at_operator, &value.into(), "value must be empty when `operator` is 'Exists'");
        }
        "Exists" => {}
        _ => causes.unsupported(at_operator, operator, &["Equal", "Exists"]),
    }
}

/// Taints of a node, told apart by key and effect.
pub(super) fn taints(taints: &[Value], list: &str, place: &Place<'_>, causes: &mut Causes) {
    let mut seen = Seen::new();
    for (index, taint) in taints.iter().enumerate() {
        let place = place.item(list, index);
        let (key, value, effect) = (text(taint, "/key"), text(taint, "/value"), text(taint, "/effect"));
        causes.invalid_text(place.field("key"), key, names::qualified_name(key));
        let objections = names::label_value(value);
        if !objections.is_empty() {
            causes.invalid(place.field("value"), &value.into(), &objections.join(";"));
        }
        match effect {
            "" => causes.required(place.field("effect"), ""),
            effect if !EFFECTS.contains(&effect) => causes.unsupported(place.field("effect"), effect, EFFECTS),
            _ => {}
        }
        if seen.again((key, effect)) {
            let why = "taints must be unique by key and effect pair";
            causes.duplicate_because(place, taint.clone(), why);
        }
    }
}
