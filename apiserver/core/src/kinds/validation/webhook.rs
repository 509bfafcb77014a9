//! Webhooks that are asked about writes.
//!
//! Source: `pkg/apis/admissionregistration/validation/validation.go`.

use std::collections::HashSet;

use api::names;
use serde_json::Value;

use super::Seen;
use super::causes::{Causes, Place};
use crate::meta::{items, text};

const OPERATIONS: &[&str] = &["*", "CONNECT", "CREATE", "DELETE", "UPDATE"];
/// Longest time to answer, in seconds.
const TIMEOUT_SECONDS_MAX: i64 = 30;
/// Told of one path: each repeats it.
const PATH_FAULTS_MAX: usize = 16;

pub(super) fn check(hook: &Value, place: &Place<'_>, causes: &mut Causes) {
    fully_qualified(text(hook, "/name"), &place.field("name"), causes);
    match text(hook, "/sideEffects") {
        "" if hook.get("sideEffects").is_none() => {
            causes.required(place.field("sideEffects"), "must specify one of None, NoneOnDryRun")
        }
        "None" | "NoneOnDryRun" => {}
        other => causes.unsupported(place.field("sideEffects"), other, &["None", "NoneOnDryRun"]),
    }
    if let Some(seconds) = hook["timeoutSeconds"].as_i64().filter(|one| !(1..=TIMEOUT_SECONDS_MAX).contains(one)) {
        let why = "the timeout value must be between 1 and 30 seconds";
        causes.invalid(place.field("timeoutSeconds"), &seconds.into(), why);
    }
    if let Some(policy) = hook["reinvocationPolicy"].as_str().filter(|policy| !matches!(*policy, "IfNeeded" | "Never"))
    {
        causes.unsupported(place.field("reinvocationPolicy"), policy, &["IfNeeded", "Never"]);
    }
    super::policies::conditions(hook, place, causes);
    client(&hook["clientConfig"], &place.field("clientConfig"), causes);
    review_versions(hook, "admissionReviewVersions", place, causes);
    if items(hook, "/admissionReviewVersions").is_empty() {
        causes.required(place.field("admissionReviewVersions"), "must specify one of v1, v1beta1");
    }
}

/// The webhook that converts a custom resource. Kubernetes blames the fields of its first form.
pub(super) fn of_conversion(hook: &Value, causes: &mut Causes) {
    let place = Place::OBJECT.field("spec.conversion");
    if let Some(config) = hook.get("clientConfig") {
        client(config, &place.field("webhookClientConfig"), causes);
    }
    review_versions(hook, "conversionReviewVersions", &place, causes);
}

/// In which versions a webhook may be asked.
fn review_versions(hook: &Value, list: &str, place: &Place<'_>, causes: &mut Causes) {
    let (versions, mut seen) = (items(hook, &["/", list].concat()), Seen::new());
    for (index, version) in versions.iter().filter_map(Value::as_str).enumerate() {
        if seen.again(version) {
            causes.invalid(place.item(list, index), &version.into(), "duplicate version");
        }
        causes.invalid_text(place.item(list, index), version, names::dns1035_label(version));
    }
    if !versions.is_empty() && !versions.iter().any(|version| version == "v1" || version == "v1beta1") {
        causes.invalid(place.field(list), &hook[list], "must include at least one of v1, v1beta1");
    }
}

/// Where a webhook is: a URL, or a Service of the cluster.
fn client(config: &Value, place: &Place<'_>, causes: &mut Causes) {
    match (config["url"].as_str(), config.get("service")) {
        (Some(text), None) => url(text, &place.field("url"), causes),
        (None, Some(reference)) => service(reference, &place.field("service"), causes),
        _ => causes.required(place, "exactly one of url or service is required"),
    }
}

fn url(text: &str, place: &Place<'_>, causes: &mut Causes) {
    const DESIRED: &str = "; desired format: https://host[/path]";
    let url = match expressions::url::parse(text) {
        Ok(url) => url,
        Err(why) => return causes.required(place, &format!("url must be a valid URL: parse {text:?}: {why}{DESIRED}")),
    };
    for (is_wrong, part, why, advice) in [
        (!url.scheme.eq_ignore_ascii_case("https"), url.scheme, "'https' is the only allowed URL scheme", DESIRED),
        (url.host.is_empty(), "", "host must be specified", DESIRED),
        (url.user.is_some(), url.user.unwrap_or(""), "user information is not permitted in the URL", ""),
        (!url.fragment.is_empty(), url.fragment, "fragments are not permitted in the URL", ""),
        (!url.query.is_empty(), url.query, "query parameters are not permitted in the URL", ""),
    ] {
        if is_wrong {
            causes.invalid(place, &part.into(), &[why, advice].concat());
        }
    }
}

fn service(service: &Value, place: &Place<'_>, causes: &mut Causes) {
    // Kubernetes blames each for the other.
    for (field, told) in [("/namespace", "name"), ("/name", "namespace")] {
        if text(service, field).is_empty() {
            causes.required(place.field(told), "");
        }
    }
    if let Some(port) = service["port"].as_i64().filter(|port| !(1..=65535).contains(port)) {
        causes.invalid(place.field("port"), &port.into(), "port is not valid: must be between 1 and 65535, inclusive");
    }
    let (path, place) = (&service["path"], place.field("path"));
    let mut letters = text(service, "/path").chars();
    if letters.next().is_some_and(|first| first != '/') {
        causes.invalid(place, path, "must start with a '/'");
    }
    let faults = letters.as_str().split_terminator('/').enumerate().flat_map(|(index, step)| match step {
        "" => vec![format!("segment[{index}] may not be empty")],
        step => names::dns1123_subdomain(step).iter().map(|why| format!("segment[{index}]: {why}")).collect(),
    });
    faults.take(PATH_FAULTS_MAX).for_each(|why| causes.invalid(place, path, &why));
}

/// A name with a domain of at least two labels.
fn fully_qualified(name: &str, place: &Place<'_>, causes: &mut Causes) {
    let objections = names::dns1123_subdomain(name);
    if name.is_empty() {
        causes.required(place, "");
    } else if !objections.is_empty() {
        causes.invalid(place, &name.into(), &objections.join(","));
    } else if name.split('.').count() < 3 {
        causes.invalid(place, &name.into(), "should be a domain with at least three segments separated by dots");
    }
}

/// What a webhook is asked about.
pub(super) fn rule(rule: &Value, place: &Place<'_>, causes: &mut Causes) {
    let mut seen = Seen::new();
    for (index, name) in items(rule, "/resourceNames").iter().filter_map(Value::as_str).enumerate() {
        causes.invalid_text(place.item("resourceNames", index), name, names::path_segment(name));
        if seen.again(name) {
            causes.duplicate(place.item("resourceNames", index), name);
        }
    }
    let what = [("operations", "operations"), ("apiGroups", "API groups"), ("apiVersions", "API versions")];
    for (field, told) in what {
        let all = items(rule, &["/", field].concat());
        if all.is_empty() {
            causes.required(place.field(field), "");
        } else if all.len() > 1 && all.iter().any(|one| one == "*") {
            let why = format!("if '*' is present, must not specify other {told}");
            causes.invalid(place.field(field), &rule[field], &why);
        }
    }
    for (index, one) in items(rule, "/operations").iter().filter_map(Value::as_str).enumerate() {
        if !OPERATIONS.contains(&one) {
            causes.unsupported(place.item("operations", index), one, OPERATIONS);
        }
    }
    for field in ["apiVersions", "resources"] {
        for (index, _) in items(rule, &["/", field].concat()).iter().enumerate().filter(|(_, one)| *one == "") {
            causes.required(place.item(field, index), "");
        }
    }
    resources(items(rule, "/resources"), place, causes);
}

/// None is named that a wildcard before it stands for.
fn resources(all: &[Value], place: &Place<'_>, causes: &mut Causes) {
    let (names, mut earlier) = (all.iter().filter_map(Value::as_str), HashSet::new());
    if all.is_empty() {
        causes.required(place.field("resources"), "");
    }
    for (index, name) in names.clone().enumerate() {
        let Some((resource, sub)) = name.split_once('/') else { continue };
        for (resource, sub) in [(resource, "*"), ("*", sub)].into_iter().filter(|wide| earlier.contains(wide)) {
            let why = format!("if '{resource}/{sub}' is present, must not specify {name}");
            causes.invalid(place.item("resources", index), &name.into(), &why);
        }
        earlier.insert((resource, sub));
    }
    if all.len() > 1 && earlier.contains(&("*", "*")) {
        causes.invalid(place.field("resources"), &all.into(), "if '*/*' is present, must not specify other resources");
    }
    let mut plain = names.filter(|name| !name.is_empty() && !name.contains('/'));
    if plain.next_back() != Some("*") && plain.any(|name| name == "*") {
        let why = "if '*' is present, must not specify other resources without subresources";
        causes.invalid(place.field("resources"), &all.into(), why);
    }
}

/// Each webhook has a name of its own.
pub(super) fn all(configuration: &Value, place: &Place<'_>, causes: &mut Causes) {
    for (index, name) in super::devices::twice(items(configuration, "/webhooks")) {
        causes.duplicate(place.item("webhooks", index).field("name"), name);
    }
}
