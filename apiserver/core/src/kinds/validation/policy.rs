//! What says how others are treated: budgets, autoscalers, priorities, roles.
//!
//! Source: `pkg/apis/{policy,autoscaling,scheduling,rbac}/validation`.

use api::names;
use api::quantity::Quantity;
use serde_json::Value;

use super::causes::{Causes, Place};
use super::resources;
use super::workload::share;
use crate::admission::priority;
use crate::meta::{self, items, text};

/// What users may give; higher ones are the system's.
const PRIORITY_MAX: i64 = 1_000_000_000;
const SYSTEM: &str = "system-";

/// How many pods must be left, or may be missing.
pub(super) fn budget(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    if spec.get("minAvailable").is_some() && spec.get("maxUnavailable").is_some() {
        causes.invalid(place, spec, "minAvailable and maxUnavailable cannot be both set");
    }
    for field in ["minAvailable", "maxUnavailable"] {
        share(spec.get(field), &place.field(field), causes);
    }
}

pub(super) fn autoscaler(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    let (least, most) = (spec["minReplicas"].as_i64(), spec["maxReplicas"].as_i64().unwrap_or(0));
    let of_group = text(spec, "/scaleTargetRef/apiVersion");
    if matches!(super::metadata::group_version(of_group), Some(("", _)))
        && text(spec, "/scaleTargetRef/kind") != "ReplicationController"
    {
        let place = place.field("scaleTargetRef");
        causes.invalid(place.field("apiVersion"), &of_group.into(), "apiVersion must specify API group");
    }
    if let Some(least) = least.filter(|least| *least < 1) {
        causes.invalid(place.field("minReplicas"), &least.into(), "must be greater than or equal to 1");
    }
    let tells_of_none = |metric: &Value| matches!(text(metric, "/type"), "Object" | "External");
    if least == Some(0) && !items(spec, "/metrics").iter().any(tells_of_none) {
        let why = "must specify at least one Object or External metric to support scaling to zero replicas";
        causes.forbidden(place.field("metrics"), why);
    }
    match most {
        0 => causes.required(place.field("maxReplicas"), "must be set and greater than 0"),
        _ => causes.at_least(place.field("maxReplicas"), Some(most), 1),
    }
    if least.is_some_and(|least| least > most) {
        let why = "must be greater than or equal to `minReplicas`";
        causes.invalid(place.field("maxReplicas"), &most.into(), why);
    }
}

/// Objections to the group and version of what an autoscaler refers to.
pub(super) fn api_version(both: &str) -> Vec<String> {
    Vec::from_iter(
        super::metadata::group_version(both).is_none().then(|| format!("unexpected GroupVersion string: {both}")),
    )
}

/// What an autoscaler goes by: the type names the only source.
pub(super) fn metric(one: &Value, place: &Place<'_>, causes: &mut Causes) {
    /// In the order in which Kubernetes looks for one.
    const TYPES: [(&str, &str); 5] = [
        ("External", "external"),
        ("Object", "object"),
        ("Pods", "pods"),
        ("Resource", "resource"),
        ("ContainerResource", "containerResource"),
    ];
    let kind = text(one, "/type");
    if kind.is_empty() {
        causes.required(place.field("type"), "must specify a metric source type");
    }
    let own = TYPES.iter().find(|(name, _)| *name == kind).map(|(_, own)| *own);
    match own {
        None => {
            let mut known = TYPES.map(|(name, _)| name);
            known.sort_unstable();
            causes.unsupported(place.field("type"), kind, &known);
        }
        Some(own) if one.get(own).is_none() => {
            causes.required(place.field(own), "must populate information for the given metric source");
        }
        Some(_) => {}
    }
    let sources = Vec::from_iter(TYPES.into_iter().filter(|(_, source)| one.get(source).is_some()));
    let Some(((kind, first), others)) = sources.split_first() else { return };
    for (_, source) in sources.iter().filter(|(_, source)| !others.is_empty() && Some(*source) != own) {
        causes.forbidden(place.field(source), "must populate the given metric source only");
    }
    others.iter().for_each(|(_, source)| causes.pass_over(place.field(source)));
    target(kind, &one[first]["target"], &place.field(first).field("target"), causes);
}

/// What a container uses is one of a few things.
pub(super) fn container_resource(source: &Value, place: &Place<'_>, causes: &mut Causes) {
    match text(source, "/name") {
        "" => {}
        name => resources::name_of_container(name, &place.field("name"), causes),
    }
}

fn target(kind: &str, target: &Value, place: &Place<'_>, causes: &mut Causes) {
    let is_set = |field: &str| target.get(field).is_some_and(|value| !value.is_null());
    let (value, average, share) = (is_set("value"), is_set("averageValue"), is_set("averageUtilization"));
    match text(target, "/type") {
        "" => {
            causes.required(place.field("type"), "must specify a metric target type");
            causes.invalid(place.field("type"), &"".into(), "must be either Utilization, Value, or AverageValue");
        }
        "Utilization" | "Value" | "AverageValue" => {}
        other => {
            let why = "must be either Utilization, Value, or AverageValue";
            causes.invalid(place.field("type"), &other.into(), why);
        }
    }
    for field in ["value", "averageValue"] {
        let amount = text(target, &["/", field].concat());
        if amount.parse::<Quantity>().is_ok_and(|amount| amount.sign() <= 0) {
            causes.invalid(place.field(field), &amount.into(), "must be positive");
        }
    }
    if let Some(share) = target["averageUtilization"].as_i64().filter(|share| *share < 1) {
        causes.invalid(place.field("averageUtilization"), &share.into(), "must be greater than 0");
    }
    match kind {
        "Object" if !value && !average => {
            causes.required(place.field("averageValue"), "must set either a target value or averageValue");
        }
        "External" if !value && !average => {
            let why = "must set either a target value for metric or a per-pod target";
            causes.required(place.field("averageValue"), why);
        }
        "External" if value && average => {
            let why = "may not set both a target value for metric and a per-pod target";
            causes.forbidden(place.field("value"), why);
        }
        "Pods" if !average => {
            causes.required(place.field("averageValue"), "must specify a positive target averageValue");
        }
        "Resource" | "ContainerResource" if !average && !share => {
            let why = "must set either a target raw value or a target utilization";
            causes.required(place.field("averageUtilization"), why);
        }
        "Resource" | "ContainerResource" if average && share => {
            let why = "may not set both a target raw value and a target utilization";
            causes.forbidden(place.field("averageValue"), why);
        }
        _ => {}
    }
}

/// Longest times that scaling may look back, in seconds.
const WINDOW_SECONDS_MAX: i64 = 3600;
const PERIOD_SECONDS_MAX: i64 = 1800;

pub(super) fn scaling(rules: &Value, place: &Place<'_>, causes: &mut Causes) {
    if text(rules, "/tolerance").starts_with('-') {
        causes.invalid(place.field("tolerance"), &rules["tolerance"], "must be greater than or equal to 0");
    }
    if let Some(window) = rules["stabilizationWindowSeconds"].as_i64() {
        let place = place.field("stabilizationWindowSeconds");
        if window < 0 {
            causes.invalid(place, &window.into(), "must be greater than or equal to zero");
        } else if window > WINDOW_SECONDS_MAX {
            causes.invalid(place, &window.into(), &format!("must be less than or equal to {WINDOW_SECONDS_MAX}"));
        }
    }
    for (index, policy) in items(rules, "/policies").iter().enumerate() {
        let place = place.item("policies", index);
        for field in ["value", "periodSeconds"] {
            let number = policy[field].as_i64().unwrap_or(0);
            if number <= 0 {
                causes.invalid(place.field(field), &number.into(), "must be greater than zero");
            } else if field == "periodSeconds" && number > PERIOD_SECONDS_MAX {
                let why = format!("must be less than or equal to {PERIOD_SECONDS_MAX}");
                causes.invalid(place.field(field), &number.into(), &why);
            }
        }
    }
}

/// Whether pods of a new class evict others.
fn preemption(object: &Value, causes: &mut Causes) {
    const WORDS: &[&str] = &["PreemptLowerPriority", "Never"];
    if object["preemptionPolicy"] == "" {
        causes.required("preemptionPolicy", "");
    } else if let Some(word) = object["preemptionPolicy"].as_str().filter(|word| !WORDS.contains(word)) {
        causes.unsupported("preemptionPolicy", word, WORDS);
    }
}

pub(super) fn new_priority_class(object: &Value, causes: &mut Causes) {
    const RESERVED: &str = "priority class names with 'system-' prefix are reserved for system use only";
    let (name, value) = (meta::name(object), object["value"].as_i64().unwrap_or(0));
    preemption(object, causes);
    if name.starts_with(SYSTEM) {
        let why = match priority::SYSTEM.iter().find(|(known, _)| *known == name) {
            None => format!("{name} is not a known system priority class"),
            Some((_, own)) if *own != value => format!("value of {name} PriorityClass must be {own}"),
            Some(_) if object["globalDefault"] == true => {
                format!("globalDefault of {name} PriorityClass must be false")
            }
            Some(_) => return,
        };
        causes.forbidden("metadata.name", &format!("{RESERVED}. error: {why}"));
    } else if value > PRIORITY_MAX {
        causes.forbidden("value", &format!("maximum allowed value of a user defined priority is {PRIORITY_MAX}"));
    }
}

const RBAC: &str = "rbac.authorization.k8s.io";

/// The rules of a Role or ClusterRole.
pub(super) fn role(object: &Value, causes: &mut Causes) {
    let is_namespaced = text(object, "/kind") == "Role" || !meta::namespace(object).is_empty();
    for (index, rule) in items(object, "/rules").iter().enumerate() {
        let place = format!("rules[{index}]");
        let is_empty = |field: &str| items(rule, &format!("/{field}")).is_empty();
        if is_empty("verbs") {
            causes.required(format_args!("{place}.verbs"), "verbs must contain at least one value");
        }
        if !is_empty("nonResourceURLs") {
            if is_namespaced {
                let why = "namespaced rules cannot apply to non-resource URLs";
                causes.invalid(format_args!("{place}.nonResourceURLs"), &rule["nonResourceURLs"], why);
            }
            if !["apiGroups", "resources", "resourceNames"].into_iter().all(is_empty) {
                let why = "rules cannot apply to both regular resources and non-resource URLs";
                causes.invalid(format_args!("{place}.nonResourceURLs"), &rule["nonResourceURLs"], why);
            }
            continue;
        }
        if is_empty("apiGroups") {
            causes.required(format_args!("{place}.apiGroups"), "resource rules must supply at least one api group");
        }
        if is_empty("resources") {
            causes.required(format_args!("{place}.resources"), "resource rules must supply at least one resource");
        }
    }
}

/// Which other roles a ClusterRole is made of.
pub(super) fn aggregation(role: &Value, causes: &mut Causes) {
    let Some(rule) = role.get("aggregationRule") else { return };
    let selectors = items(rule, "/clusterRoleSelectors");
    let (of_rule, field) = (Place::OBJECT.field("aggregationRule"), "clusterRoleSelectors");
    if selectors.is_empty() {
        let why = "at least one clusterRoleSelector required if aggregationRule is non-nil";
        causes.required(of_rule.field(field), why);
    }
    for (index, selector) in selectors.iter().enumerate() {
        let place = of_rule.item(field, index);
        super::placement::selector(Some(selector), &place, causes);
        if api::selector::labels::from_label_selector(selector).is_err() {
            causes.invalid(place, &Value::Null, "invalid label selector.");
        }
    }
}

/// A RoleBinding or ClusterRoleBinding.
pub(super) fn binding(object: &Value, causes: &mut Causes) {
    let kind = text(object, "/roleRef/kind");
    let kinds: &[&str] = if meta::namespace(object).is_empty() { &["ClusterRole"] } else { &["Role", "ClusterRole"] };
    if text(object, "/roleRef/apiGroup") != RBAC {
        causes.unsupported("roleRef.apiGroup", text(object, "/roleRef/apiGroup"), &[RBAC]);
    }
    if !kinds.contains(&kind) {
        causes.unsupported("roleRef.kind", kind, kinds);
    }
    match text(object, "/roleRef/name") {
        "" => causes.required("roleRef.name", ""),
        name => causes.invalid_text("roleRef.name", name, names::path_segment(name)),
    }
    for (index, subject) in items(object, "/subjects").iter().enumerate() {
        let place = format!("subjects[{index}]");
        if text(subject, "/name").is_empty() {
            causes.required(format_args!("{place}.name"), "");
        }
        match text(subject, "/kind") {
            "User" | "Group" if text(subject, "/apiGroup") != RBAC => {
                causes.unsupported(format_args!("{place}.apiGroup"), text(subject, "/apiGroup"), &[RBAC]);
            }
            "User" | "Group" => {}
            "ServiceAccount" => {
                let name = text(subject, "/name");
                let objections = if name.is_empty() { Vec::new() } else { names::dns1123_subdomain(name) };
                causes.invalid_text(format_args!("{place}.name"), name, objections);
                if !text(subject, "/apiGroup").is_empty() {
                    causes.unsupported(format_args!("{place}.apiGroup"), text(subject, "/apiGroup"), &[""]);
                }
                // A RoleBinding's is its own.
                if text(subject, "/namespace").is_empty() && meta::namespace(object).is_empty() {
                    causes.required(format_args!("{place}.namespace"), "");
                }
            }
            other => causes.unsupported(format_args!("{place}.kind"), other, &["ServiceAccount", "User", "Group"]),
        }
    }
}
