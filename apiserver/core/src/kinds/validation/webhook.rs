//! Webhooks that are asked about writes.
//!
//! Source: `pkg/apis/admissionregistration/validation/validation.go`.

use api::names;
use serde_json::Value;

use super::Seen;
use super::causes::{Causes, Place};
use crate::meta::{items, text};

const OPERATIONS: &[&str] = &["*", "CONNECT", "CREATE", "DELETE", "UPDATE"];
/// Longest time to answer, in seconds.
const TIMEOUT_SECONDS_MAX: i64 = 30;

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
    const DESIRED: &str = "desired format: https://host[/path]";
    if config.get("url").is_some() == config.get("service").is_some() {
        causes.required(place, "exactly one of url or service is required");
    }
    if let Some(url) = config["url"].as_str() {
        let place = place.field("url");
        let (scheme, rest) = url.split_once("://").unwrap_or(("", ""));
        if scheme != "https" {
            causes.invalid(place, &scheme.into(), &format!("'https' is the only allowed URL scheme; {DESIRED}"));
        }
        if rest.split('/').next().unwrap_or("").is_empty() {
            causes.invalid(place, &"".into(), &format!("host must be specified; {DESIRED}"));
        }
        for (mark, told) in
            [('#', "fragments are not permitted in the URL"), ('?', "query parameters are not permitted in the URL")]
        {
            if let Some((_, part)) = rest.split_once(mark) {
                causes.invalid(place, &part.into(), told);
            }
        }
    }
    let Some(service) = config.get("service") else { return };
    let place = place.field("service");
    for field in ["name", "namespace"].into_iter().filter(|field| text(service, &["/", field].concat()).is_empty()) {
        causes.required(place.field(field), "");
    }
    if let Some(port) = service["port"].as_i64().filter(|port| !(1..=65535).contains(port)) {
        causes.invalid(place.field("port"), &port.into(), "port is not valid: must be between 1 and 65535, inclusive");
    }
    if let Some(path) = service["path"].as_str().filter(|path| !path.is_empty() && !path.starts_with('/')) {
        causes.invalid(place.field("path"), &path.into(), "must start with a '/'");
    }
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
    for (index, name) in items(rule, "/resourceNames").iter().enumerate().filter(|(_, name)| seen.again(*name)) {
        causes.duplicate(place.item("resourceNames", index), name.clone());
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
    if items(rule, "/resources").is_empty() {
        causes.required(place.field("resources"), "");
    }
}

/// Each webhook has a name of its own.
pub(super) fn all(configuration: &Value, place: &Place<'_>, causes: &mut Causes) {
    let hooks = items(configuration, "/webhooks");
    for (index, hook) in hooks.iter().enumerate() {
        let name = text(hook, "/name");
        if !name.is_empty() && hooks[..index].iter().any(|other| text(other, "/name") == name) {
            causes.duplicate(place.item("webhooks", index).field("name"), name);
        }
    }
}
