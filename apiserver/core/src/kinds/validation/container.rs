//! Containers: what one says of itself. What it says of its pod's volumes is in [`super::mounts`], of its claims in [`super::pod`].
//!
//! Source: `pkg/apis/core/validation/validation.go` validateContainerCommon.

use api::names;
use api::quantity::Quantity;
use serde_json::Value;

use super::causes::{Causes, Place};
use super::seen::Seen;
use crate::meta::{items, text};

pub(super) fn check(one: &Value, place: &Place<'_>, causes: &mut Causes) {
    let mut names = Seen::new();
    for (index, port) in items(one, "/ports").iter().enumerate() {
        let (name, of_list) = (text(port, "/name"), place.item("ports", index));
        let place = of_list.field("name");
        if name.is_empty() {
            continue;
        }
        causes.invalid_text(place, name, names::port_name(name));
        if names.again(name) && names::port_name(name).is_empty() {
            causes.duplicate(place, name);
        }
    }
    for from in items(one, "/envFrom") {
        match ["configMapRef", "secretRef"].iter().filter(|source| from.get(**source).is_some()).count() {
            0 => {
                let why = "must specify one of: `configMapRef` or `secretRef`";
                causes.invalid(place.field("envFrom"), &"".into(), why);
            }
            1 => {}
            _ => causes.invalid(
                place.field("envFrom"),
                &"".into(),
                "may not have more than one field specified at a time",
            ),
        }
    }
    probes(one, place, causes);
    resize_policy(one, &place.field("resizePolicy"), causes);
}

/// Kubernetes takes the name of what variables come from for the beginning of one.
pub(super) fn source_name(name: &str) -> Vec<String> {
    names::dns1123_subdomain(&super::metadata::continued(name))
}

fn probes(one: &Value, place: &Place<'_>, causes: &mut Causes) {
    for name in ["livenessProbe", "startupProbe", "readinessProbe"] {
        let place = place.field(name);
        let Some(probe) = one.get(name).filter(|_| !causes.is_passed_over(place)) else { continue };
        let grace = probe["terminationGracePeriodSeconds"].as_i64();
        if let Some(grace) = grace.filter(|grace| *grace <= 0) {
            let why = "must be greater than 0";
            causes.invalid(place.field("terminationGracePeriodSeconds"), &grace.into(), why);
        }
        if name == "readinessProbe" {
            if let Some(grace) = grace {
                let why = "must not be set for readinessProbes";
                causes.invalid(place.field("terminationGracePeriodSeconds"), &grace.into(), why);
            }
        } else if let Some(times) = probe["successThreshold"].as_i64().filter(|times| *times != 1) {
            causes.invalid(place.field("successThreshold"), &times.into(), "must be 1");
        }
    }
}

fn resize_policy(one: &Value, place: &Place<'_>, causes: &mut Causes) {
    let mut seen = Seen::new();
    for (index, policy) in items(one, "/resizePolicy").iter().enumerate() {
        if seen.again(text(policy, "/resourceName")) {
            causes.duplicate(format_args!("{place}[{index}]"), policy["resourceName"].clone());
        }
        for (field, words) in
            [("/resourceName", ["cpu", "memory"]), ("/restartPolicy", ["NotRequired", "RestartContainer"])]
        {
            match text(policy, field) {
                "" => causes.required(place, ""),
                word if !words.contains(&word) => causes.unsupported(place, word, &words),
                _ => {}
            }
        }
    }
}

/// A probe or a hook does one thing.
pub(super) fn handler(one: &Value, place: &Place<'_>, causes: &mut Causes) {
    const WAYS: [&str; 5] = ["exec", "httpGet", "tcpSocket", "grpc", "sleep"];
    let mut own = WAYS.iter().filter(|way| one.get(**way).is_some_and(|value| !value.is_null()));
    if own.next().is_none() {
        causes.required(place, "must specify a handler type");
    }
    for way in own {
        causes.forbidden(place.field(way), "may not specify more than 1 handler type");
        causes.pass_over(place.field(way));
    }
}

pub(super) fn http_headers(action: &Value, place: &Place<'_>, causes: &mut Causes) {
    for header in items(action, "/httpHeaders") {
        let name = text(header, "/name");
        causes.invalid_text(place.field("httpHeaders"), name, names::http_header(name));
    }
}

/// An environment variable has a value or takes it from one place.
pub(super) fn variable(one: &Value, place: &Place<'_>, causes: &mut Causes) {
    const SOURCES: [&str; 5] = ["fieldRef", "resourceFieldRef", "configMapKeyRef", "secretKeyRef", "fileKeyRef"];
    let (Some(from), place) = (one.get("valueFrom"), place.field("valueFrom")) else { return };
    if let Some(field) = from.get("fieldRef") {
        field_ref(field, Shown::InVariable, &place.field("fieldRef"), causes);
    }
    if let Some(amount) = from.get("resourceFieldRef") {
        amount_ref(amount, Shown::InVariable, &place.field("resourceFieldRef"), causes);
    }
    let why = match SOURCES.iter().filter(|source| from.get(**source).is_some()).count() {
        0 => "must specify one of: `fieldRef`, `resourceFieldRef`, `configMapKeyRef`, `secretKeyRef` or `fileKeyRef`",
        _ if !text(one, "/value").is_empty() => "may not be specified when `value` is not empty",
        1 => return,
        _ => "may not have more than one field specified at a time",
    };
    causes.invalid(place, &"".into(), why);
}

/// Where a pod's containers see what the pod says of itself.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Shown {
    InVariable,
    InFile,
}

const IN_VARIABLES: &[&str] = &[
    "metadata.name",
    "metadata.namespace",
    "metadata.uid",
    "spec.nodeName",
    "spec.serviceAccountName",
    "status.hostIP",
    "status.hostIPs",
    "status.podIP",
    "status.podIPs",
];
const IN_FILES: &[&str] =
    &["metadata.annotations", "metadata.labels", "metadata.name", "metadata.namespace", "metadata.uid"];
/// Paths that a pod has, but shows only elsewhere or to selectors.
const ELSEWHERE: [&str; 3] = ["spec.restartPolicy", "spec.schedulerName", "status.phase"];

/// A field that a pod shows to its own containers.
pub(super) fn field_ref(field: &Value, shown: Shown, place: &Place<'_>, causes: &mut Causes) {
    let path = match text(field, "/fieldPath") {
        // As it was called before 1.0.
        "spec.host" => "spec.nodeName",
        path => path,
    };
    let words = if shown == Shown::InFile { IN_FILES } else { IN_VARIABLES };
    let version = text(field, "/apiVersion");
    if path.is_empty() {
        causes.required(place.field("fieldPath"), "");
    } else if !matches!(version, "" | "v1") {
        let why = format!("error converting fieldPath: unsupported pod version: {version}");
        causes.invalid(place.field("fieldPath"), &path.into(), &why);
    } else if let Some((map, key)) = path.strip_suffix("']").and_then(|rest| rest.split_once("['")) {
        match map {
            "metadata.annotations" => {
                causes.invalid_text(place, &key.to_lowercase(), names::qualified_name(&key.to_lowercase()))
            }
            "metadata.labels" => causes.invalid_text(place, key, names::qualified_name(key)),
            _ => unknown_path(path, "does not support subscript", place, causes),
        }
    } else if !words.contains(&path) {
        if IN_FILES.iter().chain(IN_VARIABLES).chain(&ELSEWHERE).any(|known| *known == path) {
            causes.unsupported(place.field("fieldPath"), path, words);
        } else {
            unknown_path(path, "not supported", place, causes);
        }
    }
}

fn unknown_path(path: &str, how: &str, place: &Place<'_>, causes: &mut Causes) {
    let why = format!("error converting fieldPath: field label {how}: {path}");
    causes.invalid(place.field("fieldPath"), &path.into(), &why);
}

const AMOUNTS: &[&str] = &[
    "limits.cpu",
    "limits.ephemeral-storage",
    "limits.memory",
    "requests.cpu",
    "requests.ephemeral-storage",
    "requests.memory",
];
const BYTES: [&str; 13] = ["1", "1k", "1M", "1G", "1T", "1P", "1E", "1Ki", "1Mi", "1Gi", "1Ti", "1Pi", "1Ei"];

/// How much a container may use, in units of a divisor.
pub(super) fn amount_ref(amount: &Value, shown: Shown, place: &Place<'_>, causes: &mut Causes) {
    let name = text(amount, "/resource");
    let is_of_pages = name.starts_with("limits.hugepages-") || name.starts_with("requests.hugepages-");
    if shown == Shown::InFile && text(amount, "/containerName").is_empty() {
        causes.required(place.field("containerName"), "");
    } else if name.is_empty() {
        causes.required(place.field("resource"), "");
    } else if !AMOUNTS.contains(&name) && !is_of_pages {
        causes.unsupported(place.field("resource"), name, AMOUNTS);
    }
    let divisor = text(amount, "/divisor");
    if divisor.parse::<Quantity>().map_or(true, |divisor| divisor.is_zero()) {
        return;
    }
    let what = match name.split_once('.').map_or("", |(_, what)| what) {
        "cpu" if !matches!(divisor, "1" | "1m") => {
            let why = "only divisor's values 1m and 1 are supported with the cpu resource";
            return causes.invalid(place.field("divisor"), &name.into(), why);
        }
        "memory" => "memory",
        "ephemeral-storage" => "local ephemeral storage",
        _ if is_of_pages => "hugepages",
        _ => return,
    };
    if !BYTES.contains(&divisor) {
        let why = format!("only divisor's values {} are supported with the {what} resource", BYTES.join(", "));
        causes.invalid(place.field("divisor"), &name.into(), &why);
    }
}

/// What runs once isn't run again for other resources.
pub(super) fn never_restarted(one: &Value, place: &Place<'_>, causes: &mut Causes) {
    for (index, policy) in items(one, "/resizePolicy").iter().enumerate() {
        if policy["restartPolicy"] == "RestartContainer" {
            let why = "must not be set to 'RestartContainer' for non-sidecar initContainers";
            causes.invalid(place.item("resizePolicy", index).field("restartPolicy"), &policy["restartPolicy"], why);
        }
    }
}
