//! What is observed of objects: it doesn't depend on whether their authors would still be let in.
//!
//! Source: `ValidatePodStatusUpdate`, `ValidateNodeResources`, `ValidateDeploymentStatus` and their like.

use api::names;
use api::resources::Resource;
use api::schema::Element;
use serde_json::Value;

use super::causes::{Causes, Place};
use super::{
    Seen, certificate, devices, drivers, gated, pod_certificate, pod_status, quota, resources, rules, storage,
};
use crate::lifecycle::Part;
use crate::meta::{self, items, string_map, text};

pub(super) fn check(resource: &Resource, part: Part, old: &Value, new: &Value, causes: &mut Causes) {
    let status = &new["status"];
    if matches!(resource.group, "" | "apps" | "autoscaling" | "batch" | "policy") {
        let is_counted = |field: &str| {
            field != "observedGeneration"
                || !matches!(resource.kind, "HorizontalPodAutoscaler" | "Pod" | "PodDisruptionBudget")
        };
        for (field, count) in status.as_object().into_iter().flatten().filter(|(field, _)| is_counted(field)) {
            causes.not_negative(format_args!("status.{field}"), count.as_i64());
        }
    }
    if resource.group == "apps"
        && let Some(was) = old["status"]["collisionCount"].as_i64()
    {
        let now = status["collisionCount"].as_i64();
        if now < Some(was) {
            causes.invalid("status.collisionCount", &now.unwrap_or(0).into(), "cannot be decremented");
        }
    }
    by_type(resource, status, causes);
    match (resource.group, resource.name) {
        ("", "pods") => pod_status::check(old, new, causes),
        ("", "nodes") => {
            node(new, causes);
            // They are written with it. What was stored before doesn't keep a node from reporting.
            if old["metadata"]["annotations"] != new["metadata"]["annotations"] {
                super::node::annotations(new, &Place::OBJECT, causes);
            }
            declared_features(new, causes);
            let mut seen = Seen::new();
            for (index, address) in
                items(new, "/status/addresses").iter().enumerate().filter(|(_, address)| seen.again(*address))
            {
                causes.duplicate(format_args!("status.addresses[{index}]"), address.clone());
            }
        }
        ("apps", "deployments" | "replicasets" | "statefulsets") | ("", "replicationcontrollers") => {
            replicas(resource.kind, status, causes)
        }
        ("batch", "jobs") => super::job_status::check(old, new, causes),
        ("", "services") | ("networking.k8s.io", "ingresses") => balancer(new, causes),
        ("", "resourcequotas") => quota::amounts(status, &Place::OBJECT.field("status"), causes),
        ("", "persistentvolumeclaims") => storage::claim_status(status, causes),
        ("", "namespaces") => {
            let (phase, how) = if meta::is_deleting(new) { ("Terminating", "not empty") } else { ("Active", "empty") };
            if status["phase"] != phase {
                causes.invalid(
                    "status.Phase",
                    &status["phase"],
                    &format!("may only be '{phase}' if `deletionTimestamp` is {how}"),
                );
            }
        }
        ("storage.k8s.io", "volumeattachments") => drivers::attachment_status(status, causes),
        (crate::kinds::CERTIFICATES, "certificatesigningrequests") => certificate::status(part, old, new, causes),
        (crate::kinds::CERTIFICATES, "podcertificaterequests") => pod_certificate::outcome(old, status, causes),
        ("admissionregistration.k8s.io", _) => type_warnings(status, causes),
        (crate::fairness::schema::GROUP, _) => typed(status, causes),
        ("internal.apiserver.k8s.io", _) => gated::versions(status, causes),
        (crate::aggregation::GROUP, _) => super::aggregation::status(status, causes),
        ("resource.k8s.io", "resourceclaims") => devices::status(old, new, causes),
        ("resource.k8s.io", "resourcepoolstatusrequests") => gated::answer(old, status, causes),
        (crate::kinds::DEFINITIONS, _) => causes.extend(crate::custom::too_many(new)),
        ("storagemigration.k8s.io", _) => gated::migration(old, new, causes),
        _ => {}
    }
}

/// What the newer kinds have in common: the usual conditions, and of devices the rules of their types.
fn by_type(resource: &Resource, status: &Value, causes: &mut Causes) {
    let Some(Element::Ref(ty)) = resource.ty.and_then(|ty| ty.field("status")).map(|field| field.shape.element())
    else {
        return;
    };
    let place = Place::OBJECT.field("status");
    let are_usual = matches!(ty.field("conditions").map(|field| field.shape.element()), Some(Element::Ref(one)) if one.name() == "Condition");
    // Kubernetes takes any of these two.
    if are_usual && !matches!(resource.kind, "Service" | "ServiceCIDR") {
        conditions(status, &place, causes);
    }
    if resource.group == "resource.k8s.io" {
        rules::check(ty, status, &place, causes);
    }
}

/// What was found in a policy's expressions says what and where.
fn type_warnings(status: &Value, causes: &mut Causes) {
    for (index, warning) in items(status, "/typeChecking/expressionWarnings").iter().enumerate() {
        let said = [("fieldRef", text(warning, "/fieldRef").trim()), ("warning", text(warning, "/warning"))];
        for (field, _) in said.into_iter().filter(|(_, said)| said.is_empty()) {
            causes.required(format_args!("status.typeChecking.expressionWarnings[{index}].{field}"), "");
        }
    }
}

/// What a node has, and what its pods may use of it.
pub(super) fn node(node: &Value, causes: &mut Causes) {
    for side in ["capacity", "allocatable"] {
        for (name, amount) in string_map(node, &["/status/", side].concat()) {
            resources::amount(name, amount, &Place::OBJECT.field("status").field(side).field(name), causes);
        }
    }
}

/// How many pods there are, and how many of them are up to something.
fn replicas(kind: &str, status: &Value, causes: &mut Causes) {
    const PARTS: [&str; 5] =
        ["updatedReplicas", "readyReplicas", "availableReplicas", "fullyLabeledReplicas", "currentReplicas"];
    for (part, whole, told) in PARTS.map(|part| (part, "replicas", "status.replicas")).into_iter().chain([(
        "availableReplicas",
        "readyReplicas",
        if kind == "StatefulSet" { "status.readyReplicas" } else { "readyReplicas" },
    )]) {
        if status[part].as_i64() > status[whole].as_i64().or(Some(0)) {
            causes.invalid(format_args!("status.{part}"), &status[part], &format!("cannot be greater than {told}"));
        }
    }
}

/// Where a Service or an Ingress is reached from outside.
fn balancer(object: &Value, causes: &mut Causes) {
    const FIELD: &str = "status.loadBalancer.ingress";
    let all = items(object, "/status/loadBalancer/ingress");
    if !all.is_empty() && !matches!(text(object, "/spec/type"), "" | "LoadBalancer") {
        return causes.forbidden(FIELD, "may only be used when `spec.type` is 'LoadBalancer'");
    }
    for (index, one) in all.iter().enumerate() {
        if let Some(ip) = one["ip"].as_str() {
            causes.invalid_text(format_args!("{FIELD}[{index}].ip"), ip, names::address(ip));
        }
        match (one["ipMode"].as_str(), format_args!("{FIELD}[{index}].ipMode")) {
            (Some(_), field) if text(one, "/ip").is_empty() => {
                causes.forbidden(field, "may not be specified when `ip` is not set")
            }
            (None | Some("Proxy" | "VIP"), _) => {}
            (Some(mode), field) => causes.unsupported(field, mode, &["Proxy", "VIP"]),
        }
        if let Some(name) = one["hostname"].as_str() {
            causes.invalid_text(format_args!("{FIELD}[{index}].hostname"), name, names::dns1123_subdomain(name));
            if crate::kinds::address::read(name).is_some() {
                let why = "must be a DNS name, not an IP address";
                causes.invalid(format_args!("{FIELD}[{index}].hostname"), &name.into(), why);
            }
        }
    }
}

/// Conditions of which no more is asked than a type of their own.
fn typed(status: &Value, causes: &mut Causes) {
    let mut seen = Seen::new();
    for (index, ty) in items(status, "/conditions").iter().map(|condition| text(condition, "/type")).enumerate() {
        let field = format_args!("status.conditions[{index}].type");
        if ty.is_empty() {
            causes.required(field, "");
        } else if seen.again(ty) {
            causes.duplicate(field, ty);
        }
    }
}

/// Source: `meta/v1/validation` ValidateConditions.
pub(super) fn conditions(owner: &Value, place: &Place<'_>, causes: &mut Causes) {
    const STATES: &[&str] = &["False", "True", "Unknown"];
    let mut seen = Seen::new();
    for (index, condition) in items(owner, "/conditions").iter().enumerate() {
        let (place, [ty, state, reason]) =
            (place.item("conditions", index), ["/type", "/status", "/reason"].map(|field| text(condition, field)));
        if seen.again(ty) {
            causes.duplicate(place.field("type"), ty);
        }
        causes.invalid_text(place.field("type"), ty, names::qualified_name(ty));
        if let Some(generation @ ..0) = condition["observedGeneration"].as_i64() {
            causes.invalid(
                place.field("observedGeneration"),
                &generation.into(),
                "must be greater than or equal to zero",
            );
        }
        if !STATES.contains(&state) {
            causes.unsupported(place.field("status"), state, STATES);
        }
        if condition["lastTransitionTime"].is_null() {
            causes.required(place.field("lastTransitionTime"), "");
        }
        if reason.is_empty() {
            causes.required(place.field("reason"), "");
        } else {
            causes.invalid_text(place.field("reason"), reason, names::condition_reason(reason));
        }
        for (field, most) in [("/reason", 1 << 10), ("/message", 32 << 10)] {
            if text(condition, field).len() > most {
                causes.too_long(place.field(&field[1..]), most);
            }
        }
    }
}

/// What a node says that it can do: in order, and each once. Source: KEP-5328.
fn declared_features(node: &Value, causes: &mut Causes) {
    const FORM: &str = "must start with an UpperCamelCase segment, with subsequent segments separated by '/' \
                        (e.g., MyFeature or MyFeature/mySubFeature), and contain only alphanumeric characters and slashes";
    const BYTES_MAX: usize = 253;
    let is_word = |word: &str| word.starts_with(char::is_alphabetic) && word.bytes().all(|c| c.is_ascii_alphanumeric());
    let mut before = None;
    for (index, name) in items(node, "/status/declaredFeatures").iter().filter_map(Value::as_str).enumerate() {
        let place = Place::OBJECT.item("status.declaredFeatures", index);
        if name.len() > BYTES_MAX {
            causes.invalid(
                place,
                &name.into(),
                &format!("invalid feature name {name:?}: must be no more than {BYTES_MAX} characters"),
            );
        } else if !name.starts_with(char::is_uppercase) || !name.split('/').all(is_word) {
            causes.invalid(place, &name.into(), &format!("invalid feature name {name:?}: {FORM}"));
        }
        match before.replace(name) {
            Some(before) if before == name => causes.duplicate(place, name),
            Some(before) if before > name => causes.invalid(place, &name.into(), "list must be sorted alphabetically"),
            _ => {}
        }
    }
}
