//! What a namespace may use: in all, by a ResourceQuota, and for each of its objects, by a LimitRange.
//!
//! Source: `pkg/apis/core/validation/validation.go` ValidateResourceQuota, ValidateLimitRange.

use std::collections::BTreeSet;

use api::names;
use api::quantity::Quantity;
use serde_json::Value;

use super::causes::{Causes, Place};
use super::{Seen, resources};
use crate::meta::{items, string_map, text};

const OF_PODS: &[&str] = &["pods", "cpu", "memory", "requests.cpu", "requests.memory", "limits.cpu", "limits.memory"];

/// What a quota may be about, and which of Kubernetes' own resources it can bound then.
const SCOPES: [(&str, &[&str]); 7] = [
    ("Terminating", OF_PODS),
    ("NotTerminating", OF_PODS),
    ("BestEffort", &["pods"]),
    ("NotBestEffort", OF_PODS),
    ("PriorityClass", OF_PODS),
    ("CrossNamespacePodAffinity", OF_PODS),
    ("VolumeAttributesClass", &["persistentvolumeclaims", "requests.storage"]),
];

fn is_scope(name: &str) -> bool {
    SCOPES.iter().any(|(known, _)| *known == name)
}

pub(super) fn spec(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    amounts(spec, place, causes);
    let named: Vec<&str> = items(spec, "/scopes").iter().filter_map(Value::as_str).collect();
    if !named.iter().all(|name| is_scope(name)) {
        causes.invalid(place.field("scopes"), &spec["scopes"], "unsupported scope");
    }
    scopes(spec, &named, &spec["scopes"], &place.field("scopes"), causes);
    let selected: Vec<&str> =
        items(spec, "/scopeSelector/matchExpressions").iter().map(|one| text(one, "/scopeName")).collect();
    scopes(spec, &selected, &spec["scopeSelector"], &place.field("scopeSelector.matchExpressions"), causes);
}

/// What a quota's spec or status allows and has counted.
pub(super) fn amounts(part: &Value, place: &Place<'_>, causes: &mut Causes) {
    for side in ["/hard", "/used"] {
        for (name, amount) in string_map(part, side) {
            let place = place.key(&side[1..], name);
            resources::name(name, &place, causes);
            if !name.contains('/') && !resources::is_of_quota(name) {
                causes.invalid(place, &name.into(), "must be a standard resource for quota");
            }
            resources::amount(name, amount, &place, causes);
        }
    }
}

/// Scopes fit what is bounded, and each other.
fn scopes(spec: &Value, names: &[&str], shown: &Value, place: &Place<'_>, causes: &mut Causes) {
    for (_, fitting) in SCOPES.iter().filter(|(scope, _)| names.contains(scope)) {
        if string_map(spec, "/hard").any(|(name, _)| resources::is_of_quota(name) && !fitting.contains(&name)) {
            causes.invalid(place, shown, "unsupported scope applied to resource");
        }
    }
    for pair in [["BestEffort", "NotBestEffort"], ["Terminating", "NotTerminating"]] {
        if pair.iter().all(|scope| names.contains(scope)) {
            causes.invalid(place, &spec["scopes"], "conflicting scopes");
        }
    }
}

/// What a quota is about stays.
pub(super) fn update(old: &Value, new: &Value, causes: &mut Causes) {
    let scopes = |quota: &Value| items(quota, "/spec/scopes").iter().map(ToString::to_string).collect::<BTreeSet<_>>();
    if scopes(old) != scopes(new) {
        causes.invalid("spec.scopes", &new["spec"]["scopes"], "field is immutable");
    }
}

/// Which pods a quota counts.
pub(super) fn scope(one: &Value, place: &Place<'_>, causes: &mut Causes) {
    // Kubernetes names the list for its elements.
    let at_list = place.above();
    let (scope, operator) = (text(one, "/scopeName"), text(one, "/operator"));
    if !is_scope(scope) {
        causes.invalid(format_args!("{at_list}.scopeName"), &scope.into(), "unsupported scope");
    } else if operator != "Exists" && !matches!(scope, "PriorityClass" | "VolumeAttributesClass") {
        let why = "must be 'Exists' when scope is any of ResourceQuotaScopeTerminating, \
            ResourceQuotaScopeNotTerminating, ResourceQuotaScopeBestEffort, ResourceQuotaScopeNotBestEffort or \
            ResourceQuotaScopeCrossNamespacePodAffinity";
        causes.invalid(format_args!("{at_list}.operator"), &operator.into(), why);
    }
    match operator {
        "Exists" | "DoesNotExist" if !items(one, "/values").is_empty() => {
            let why = "must be no value when `operator` is 'Exist' or 'DoesNotExist' for scope selector";
            causes.invalid(format_args!("{at_list}.values"), &one["values"], why);
        }
        "In" | "NotIn" if items(one, "/values").is_empty() => {
            let why = "must be at least one value when `operator` is 'In' or 'NotIn' for scope selector";
            causes.required(format_args!("{at_list}.values"), why);
        }
        "In" | "NotIn" | "Exists" | "DoesNotExist" => {}
        _ => causes.invalid(format_args!("{at_list}.operator"), &operator.into(), "not a valid selector operator"),
    }
}

/// What each of a namespace's pods, containers or claims may use.
pub(super) fn limits(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    let mut seen = Seen::new();
    for (index, one) in items(spec, "/limits").iter().enumerate() {
        let (kind, place) = (text(one, "/type"), place.item("limits", index));
        causes.invalid_text(place.field("type"), kind, names::qualified_name(kind));
        if names::qualified_name(kind).is_empty()
            && !kind.contains('/')
            && !matches!(kind, "Pod" | "Container" | "PersistentVolumeClaim" | "")
        {
            causes.invalid(place.field("type"), &kind.into(), "must be a standard limit type or fully qualified");
        }
        if seen.again(kind) {
            causes.duplicate(place.field("type"), kind);
        }
        for side in ["max", "min", "default", "defaultRequest", "maxLimitRequestRatio"] {
            let path = ["/", side].concat();
            if kind == "Pod" && side.starts_with("default") && one.get(side).is_some() {
                causes.forbidden(place.field(side), "may not be specified when `type` is 'Pod'");
                continue;
            }
            for (name, _) in string_map(one, &path) {
                let place = place.key(side, name);
                if matches!(kind, "Pod" | "Container") {
                    resources::name_of_container(name, &place, causes);
                } else {
                    resources::name(name, &place, causes);
                }
            }
        }
        if kind == "PersistentVolumeClaim" && one["min"]["storage"].is_null() && one["max"]["storage"].is_null() {
            let why = "either minimum or maximum storage value is required, but neither was provided";
            causes.required(place.field("limits"), why);
        }
        exact_defaults(one, &place, causes);
        in_order(one, &place, causes);
        ratios(one, &place, causes);
    }
}

/// Of what can't be overcommitted, a container asks for just what it may use.
fn exact_defaults(one: &Value, place: &Place<'_>, causes: &mut Causes) {
    for (name, asked) in string_map(one, "/defaultRequest").filter(|(name, _)| !resources::is_overcommitted(name)) {
        if let Some(most) = one["default"][name].as_str()
            && most.parse::<Quantity>().ok() != asked.parse().ok()
        {
            let why = format!("default value {most} must equal to defaultRequest value {asked} in {name}");
            causes.invalid(place.key("defaultRequest", name), &asked.into(), &why);
        }
    }
}

/// How many times what is asked for the limit may be: at least once, and no more than the limits allow.
fn ratios(one: &Value, place: &Place<'_>, causes: &mut Causes) {
    for (name, text) in string_map(one, "/maxLimitRequestRatio") {
        let (Ok(ratio), place) = (text.parse::<Quantity>(), place.key("maxLimitRequestRatio", name)) else { continue };
        if ratio.milli_value() < 1000 {
            causes.invalid(place, &text.into(), &format!("ratio {text} is less than 1"));
        }
        let amount = |side: &str| one[side].get(name)?.as_str()?.parse::<Quantity>().ok();
        if let Some((most, least)) = amount("max").zip(amount("min")) {
            let allowed = most.ratio_to(&least);
            if ratio.milli_value() as f64 / 1000.0 > allowed {
                let why = format!("ratio {text} is greater than max/min = {allowed:.6}");
                causes.invalid(place, &text.into(), &why);
            }
        }
    }
}

/// Two amounts of a limit, which of the fields is blamed if the first is more, with whose value, and what they are called.
type Pair = (&'static str, &'static str, &'static str, bool, &'static str, &'static str);

/// The least, what is asked for if nothing is said, what is allowed then, and the most.
fn in_order(one: &Value, place: &Place<'_>, causes: &mut Causes) {
    const PAIRS: [Pair; 6] = [
        ("min", "max", "min", false, "min value", "max value"),
        ("min", "defaultRequest", "defaultRequest", true, "min value", "default request value"),
        ("defaultRequest", "max", "defaultRequest", false, "default request value", "max value"),
        ("defaultRequest", "default", "defaultRequest", false, "default request value", "default limit value"),
        ("min", "default", "default", false, "min value", "default value"),
        ("default", "max", "default", true, "default value", "max value"),
    ];
    for (less, more, blamed, is_second_told, less_told, more_told) in PAIRS {
        for (name, low) in string_map(one, &["/", less].concat()) {
            let Some(high) = one[more].get(name).and_then(Value::as_str) else { continue };
            let (Ok(least), Ok(most)) = (low.parse::<Quantity>(), high.parse::<Quantity>()) else { continue };
            if least > most {
                let value = if is_second_told { high } else { low };
                let why = format!("{less_told} {low} is greater than {more_told} {high}");
                causes.invalid(place.key(blamed, name), &value.into(), &why);
            }
        }
    }
}
