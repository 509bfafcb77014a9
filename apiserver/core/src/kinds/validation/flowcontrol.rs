//! Which requests share what of the API's time.
//!
//! Source: `pkg/apis/flowcontrol/validation/validation.go`.

use api::names;
use api::resources::Resource;
use serde_json::Value;

use super::causes::{Causes, Place};
use super::rules::Line;
use super::rules::Rule::{Filled, Must, One, Text, Whole, Within};
use crate::meta::{items, text};

pub(super) const LINES: &[Line] = &[
    ("FlowSchemaSpec", "", Whole(precedence)),
    ("FlowDistinguisherMethod", "", Whole(distinguisher)),
    ("PriorityLevelConfigurationReference", "name", Must("must reference a priority level")),
    ("PriorityLevelConfigurationReference", "name", Text(names::dns1123_subdomain)),
    ("PolicyRulesWithSubjects", "subjects", Must("subjects must contain at least one value")),
    ("PolicyRulesWithSubjects", "", Whole(rules)),
    ("Subject", "kind", One(&["Group", "ServiceAccount", "User"])),
    ("Subject", "", Whole(subject)),
    ("UserSubject", "name", Must("")),
    ("GroupSubject", "name", Must("")),
    ("ServiceAccountSubject", "name", Must("")),
    ("ServiceAccountSubject", "name", Text(any_or_account)),
    ("ServiceAccountSubject", "namespace", Must("must specify namespace for service account")),
    ("ServiceAccountSubject", "namespace", Text(names::dns1123_label)),
    ("ResourcePolicyRule", "verbs", Must("verbs must contain at least one value")),
    ("ResourcePolicyRule", "apiGroups", Must("resource rules must supply at least one api group")),
    ("ResourcePolicyRule", "resources", Must("resource rules must supply at least one resource")),
    ("ResourcePolicyRule", "", Whole(resources)),
    ("NonResourcePolicyRule", "verbs", Must("verbs must contain at least one value")),
    ("NonResourcePolicyRule", "nonResourceURLs", Must("nonResourceURLs must contain at least one value")),
    ("NonResourcePolicyRule", "", Whole(urls)),
    ("NonResourcePolicyRule", "", Whole(verbs)),
    ("PriorityLevelConfigurationSpec", "type", Filled(&["Exempt", "Limited"])),
    ("PriorityLevelConfigurationSpec", "", Whole(level)),
    ("LimitedPriorityLevelConfiguration", "lendablePercent", Within(0, 100)),
    ("LimitedPriorityLevelConfiguration", "", Whole(shares)),
    ("ExemptPriorityLevelConfiguration", "lendablePercent", Within(0, 100)),
    ("ExemptPriorityLevelConfiguration", "", Whole(shares)),
    ("LimitResponse", "type", Filled(&["Queue", "Reject"])),
    ("LimitResponse", "", Whole(response)),
    ("QueuingConfiguration", "", Whole(queues)),
];

const VERBS: &[&str] = &["create", "delete", "deletecollection", "get", "list", "patch", "proxy", "update", "watch"];
const PRECEDENCE_MAX: i64 = 10_000;
const QUEUES_MAX: i64 = 10_000_000;
/// Bits that a request's hand of queues may be drawn from.
const ENTROPY_BITS_MAX: f64 = 60.0;

fn precedence(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    let (precedence, place) = (spec["matchingPrecedence"].as_i64().unwrap_or(0), place.field("matchingPrecedence"));
    if precedence <= 0 {
        causes.invalid(place, &precedence.into(), "must be a positive value");
    } else if precedence > PRECEDENCE_MAX {
        causes.invalid(place, &precedence.into(), &format!("must not be greater than {PRECEDENCE_MAX}"));
    }
}

fn rules(rule: &Value, place: &Place<'_>, causes: &mut Causes) {
    if items(rule, "/resourceRules").is_empty() && items(rule, "/nonResourceRules").is_empty() {
        causes.required(place, "at least one of resourceRules and nonResourceRules has to be non-empty");
    }
}

/// The kind names the only field that is set.
fn subject(subject: &Value, place: &Place<'_>, causes: &mut Causes) {
    let own = text(subject, "/kind");
    for (kind, field) in [("User", "user"), ("Group", "group"), ("ServiceAccount", "serviceAccount")] {
        let is_set = subject.get(field).is_some();
        if kind == own && !is_set {
            causes.required(place.field(field), &format!("{field} is required when subject kind is '{kind}'"));
        } else if kind != own && is_set && matches!(own, "User" | "Group" | "ServiceAccount") {
            causes.forbidden(place.field(field), &format!("{field} is forbidden when subject kind is not '{kind}'"));
        }
    }
}

fn any_or_account(name: &str) -> Vec<String> {
    if name == "*" { Vec::new() } else { names::dns1123_subdomain(name) }
}

fn urls(rule: &Value, place: &Place<'_>, causes: &mut Causes) {
    let all = items(rule, "/nonResourceURLs");
    if all.len() > 1 && all.iter().any(|one| one == "*") {
        let why = "if '*' is present, must not specify other non-resource URLs";
        return causes.invalid(place.field("nonResourceURLs"), &all.into(), why);
    }
    for (index, one) in all.iter().filter_map(Value::as_str).enumerate() {
        causes.invalid_text(place.item("nonResourceURLs", index), one, url(one));
    }
}

fn url(url: &str) -> Vec<String> {
    match url {
        "" => vec!["must not be empty".to_owned()],
        "*" => Vec::new(),
        url if !url.starts_with('/') => vec!["must start with slash".to_owned()],
        url if url.contains(' ') => vec!["must not contain white-space".to_owned()],
        url if url.contains("//") => vec!["must not contain double slash".to_owned()],
        url if url.strip_suffix("/*").unwrap_or(url).contains('*') => {
            vec!["wildcard can only do suffix matching".to_owned()]
        }
        _ => Vec::new(),
    }
}

fn distinguisher(method: &Value, place: &Place<'_>, causes: &mut Causes) {
    const TYPES: &[&str] = &["ByNamespace", "ByUser"];
    if !TYPES.contains(&text(method, "/type")) {
        causes.unsupported_value(place.field("type"), method, TYPES);
    }
}

fn verbs(rule: &Value, place: &Place<'_>, causes: &mut Causes) {
    let all = items(rule, "/verbs");
    if all.len() > 1 && all.iter().any(|verb| verb == "*") {
        causes.invalid(place.field("verbs"), &rule["verbs"], "if '*' is present, must not specify other verbs");
    } else if all.iter().any(|verb| verb != "*" && !VERBS.iter().any(|known| verb == known)) {
        causes.unsupported_value(place.field("verbs"), &rule["verbs"], VERBS);
    }
}

fn resources(rule: &Value, place: &Place<'_>, causes: &mut Causes) {
    verbs(rule, place, causes);
    for (field, told) in [("apiGroups", "api groups"), ("resources", "resources"), ("namespaces", "namespaces")] {
        let all = items(rule, &["/", field].concat());
        if all.len() > 1 && all.iter().any(|one| one == "*") {
            let why = format!("if '*' is present, must not specify other {told}");
            causes.invalid(place.field(field), &rule[field], &why);
        }
    }
    let namespaces = items(rule, "/namespaces");
    if namespaces.is_empty() && rule["clusterScope"] != true {
        let why = "resource rules that are not cluster scoped must supply at least one namespace";
        causes.required(place.field("namespaces"), why);
    }
    let is_any = namespaces.iter().any(|name| name == "*");
    for (index, name) in namespaces.iter().filter_map(Value::as_str).enumerate().filter(|_| !is_any) {
        for objection in names::dns1123_label(name) {
            let why = format!("each member of this list must be '*' or a DNS-1123 label; {objection}");
            causes.invalid(place.item("namespaces", index), &name.into(), &why);
        }
    }
}

fn level(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    if spec["type"] == "Limited" && spec.get("exempt").is_some() {
        causes.forbidden(place.field("exempt"), "must be nil if the type is Limited");
    }
    match (text(spec, "/type"), spec.get("limited")) {
        ("Limited", None) => causes.required(place.field("limited"), "must not be empty when type is Limited"),
        ("Exempt", Some(_)) => causes.forbidden(place.field("limited"), "must be nil if the type is not Limited"),
        _ => {}
    }
}

fn shares(limited: &Value, place: &Place<'_>, causes: &mut Causes) {
    for (field, why) in [
        ("nominalConcurrencyShares", "must be a non-negative integer"),
        ("borrowingLimitPercent", "if specified, must be a non-negative integer"),
    ] {
        if let Some(number) = limited[field].as_i64().filter(|number| *number < 0) {
            causes.invalid(place.field(field), &number.into(), why);
        }
    }
}

fn response(response: &Value, place: &Place<'_>, causes: &mut Causes) {
    match (text(response, "/type"), response.get("queuing")) {
        ("Queue", None) => {
            causes.required(place.field("queuing"), "must not be empty if limited.limitResponse.type is Limited");
        }
        ("Reject", Some(_)) => {
            causes.forbidden(place.field("queuing"), "must be nil if limited.limitResponse.type is not Limited");
        }
        _ => {}
    }
}

fn queues(config: &Value, place: &Place<'_>, causes: &mut Causes) {
    let number = |field: &str| config[field].as_i64().unwrap_or(0);
    let (queues, hand, at_hand) = (number("queues"), number("handSize"), place.field("handSize"));
    for field in ["queueLengthLimit", "queues", "handSize"] {
        if number(field) <= 0 {
            causes.invalid(place.field(field), &number(field).into(), "must be positive");
        }
    }
    if queues > QUEUES_MAX {
        causes.invalid(place.field("queues"), &queues.into(), &format!("must not be greater than {QUEUES_MAX}"));
    }
    if hand > queues {
        causes.invalid(at_hand, &hand.into(), &format!("should not be greater than queues ({queues})"));
    } else if hand > 0 && entropy_bits(queues, hand) > ENTROPY_BITS_MAX {
        let why = format!(
            "required entropy bits of deckSize {queues} and handSize {hand} should not be greater than {ENTROPY_BITS_MAX}"
        );
        causes.invalid(at_hand, &hand.into(), &why);
    }
}

/// Bits that it takes to draw so many of so many in order. Source: `shufflesharding.RequiredEntropyBits`.
fn entropy_bits(deck: i64, hand: i64) -> f64 {
    ((deck as f64).log2() * hand as f64).ceil()
}

/// Without these, administrators could be locked out and some requests would have no level.
pub(super) fn mandatory(resource: &Resource, object: &Value, causes: &mut Causes) {
    let name = text(object, "/metadata/name");
    let spec = &object["spec"];
    if name != "exempt" && spec["matchingPrecedence"] == 1 {
        causes.invalid(
            "spec.matchingPrecedence",
            &1.into(),
            "only the schema named 'exempt' may have matchingPrecedence 1",
        );
    }
    if resource.name != "flowschemas" && (name == "exempt") != (spec["type"] == "Exempt") {
        causes.invalid("spec.type", &spec["type"], "must be 'Exempt' if and only if `name` is 'exempt'");
        if name == "exempt" {
            let why = "spec of 'exempt' except the 'spec.exempt' field must equal the fixed value";
            causes.invalid("spec", spec, why);
        }
    }
    // What the exempt level lends may be set.
    if name != "catch-all" && (name, resource.name) != ("exempt", "flowschemas") {
        return;
    }
    for (_, mut fixed) in crate::fairness::schema::defaults()
        .into_iter()
        .filter(|(kind, fixed)| *kind == resource.name && fixed["metadata"]["name"] == name)
    {
        crate::lifecycle::default(resource, &mut fixed);
        if fixed["spec"] != object["spec"] {
            causes.invalid("spec", &object["spec"], &format!("spec of '{name}' must equal the fixed value"));
        }
    }
}
