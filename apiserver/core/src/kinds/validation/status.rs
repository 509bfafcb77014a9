//! What is observed of objects: it doesn't depend on whether their authors would still be let in.
//!
//! Source: `ValidatePodStatusUpdate`, `ValidateNodeResources`, `ValidateDeploymentStatus` and their like.

use std::collections::HashSet;

use api::names;
use api::quantity::Quantity;
use api::resources::Resource;
use api::schema::Element;
use serde_json::Value;

use super::causes::{Causes, Place};
use super::{Seen, certificate, devices, gated, pod_certificate, resources, rules};
use crate::lifecycle::Part;
use crate::meta::{self, items, string_map, text};

pub(super) fn check(resource: &Resource, part: Part, old: &Value, new: &Value, causes: &mut Causes) {
    let status = &new["status"];
    if matches!(resource.group, "" | "apps" | "autoscaling" | "batch" | "policy") {
        for (field, count) in status.as_object().into_iter().flatten() {
            causes.not_negative(format_args!("status.{field}"), count.as_i64());
        }
    }
    match (resource.group, resource.name) {
        ("", "pods") => pod(old, status, causes),
        ("", "nodes") => {
            node(new, causes);
            let mut seen = Seen::new();
            for (index, address) in
                items(new, "/status/addresses").iter().enumerate().filter(|(_, address)| seen.again(*address))
            {
                causes.duplicate(format_args!("status.addresses[{index}]"), address.clone());
            }
        }
        ("apps", "deployments" | "replicasets" | "statefulsets") | ("", "replicationcontrollers") => {
            replicas(status, causes)
        }
        ("batch", "jobs") => job(old, new, causes),
        ("", "services") | ("networking.k8s.io", "ingresses") => balancer(new, causes),
        ("policy", _) => conditions(items(status, "/conditions"), causes),
        ("", "resourcequotas" | "persistentvolumeclaims") => amounts(status, causes),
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
        ("storage.k8s.io", "volumeattachments") => {
            for error in ["attachError", "detachError"] {
                causes.not_negative(format_args!("status.{error}.errorCode"), status[error]["errorCode"].as_i64());
            }
        }
        (crate::kinds::CERTIFICATES, "certificatesigningrequests") => certificate::status(part, old, new, causes),
        (crate::kinds::CERTIFICATES, "podcertificaterequests") => {
            conditions(items(status, "/conditions"), causes);
            pod_certificate::outcome(old, status, causes);
        }
        ("internal.apiserver.k8s.io", _) => gated::versions(status, causes),
        ("resource.k8s.io", "resourceclaims") => {
            if let Some(Element::Ref(ty)) =
                resource.ty.and_then(|ty| ty.field("status")).map(|field| field.shape.element())
            {
                rules::check(ty, status, &Place::OBJECT.field("status"), causes);
            }
            devices::status(old, new, causes);
        }
        _ => {}
    }
}

fn pod(old: &Value, status: &Value, causes: &mut Causes) {
    let node = text(status, "/nominatedNodeName");
    if !node.is_empty() {
        causes.invalid_text("status.nominatedNodeName", node, names::dns1123_subdomain(node));
    }
    for list in ["podIPs", "hostIPs"] {
        let all = status[list].as_array().map_or(&[][..], Vec::as_slice);
        for (index, address) in all.iter().map(|one| text(one, "/ip")).enumerate() {
            causes.invalid_text(format_args!("status.{list}[{index}]"), address, names::address(address));
        }
        if all.len() > 2
            || matches!(all, [first, second] if text(first, "/ip").contains(':') == text(second, "/ip").contains(':'))
        {
            causes.invalid(
                format_args!("status.{list}"),
                &status[list],
                "may specify no more than one IP for each IP family",
            );
        }
    }
    if let Some(first) = items(status, "/hostIPs").first().filter(|first| text(first, "/ip") != text(status, "/hostIP"))
    {
        causes.invalid("status.hostIPs[0].ip", &first["ip"], "must be equal to `hostIP`");
    }
    if status["qosClass"] != old["status"]["qosClass"] {
        causes.invalid("status.qosClass", &status["qosClass"], "field is immutable");
    }
    for (index, condition) in items(status, "/conditions").iter().enumerate() {
        let ty = text(condition, "/type");
        causes.invalid_text(format_args!("status.conditions[{index}].Type"), ty, names::qualified_name(ty));
        causes.not_negative(
            format_args!("status.conditions[{index}].observedGeneration"),
            condition["observedGeneration"].as_i64(),
        );
    }
    revived(old, status, causes);
}

/// A container that ended and isn't to be restarted stays ended.
fn revived(old: &Value, status: &Value, causes: &mut Causes) {
    let policy = text(old, "/spec/restartPolicy");
    let has_own_rules = || {
        items(old, "/spec/containers").iter().any(|one| one.get("restartPolicy").is_some())
            || items(old, "/spec/initContainers").iter().any(|one| one.get("restartPolicyRules").is_some())
    };
    if policy == "Always" || has_own_rules() {
        return;
    }
    let is_over =
        |one: &&Value| one["state"].get("terminated").is_some_and(|end| policy == "Never" || end["exitCode"] == 0);
    let over: HashSet<&Value> =
        items(old, "/status/containerStatuses").iter().filter(is_over).map(|one| &one["name"]).collect();
    for (index, one) in items(status, "/containerStatuses").iter().enumerate() {
        if over.contains(&one["name"]) && one["state"].get("terminated").is_none() {
            causes.forbidden(
                format_args!("status.containerStatuses[{index}].state"),
                "may not be transitioned to non-terminated state",
            );
        }
    }
}

/// What a node has, and what its pods may use of it.
pub(super) fn node(node: &Value, causes: &mut Causes) {
    for side in ["capacity", "allocatable"] {
        for (name, amount) in string_map(node, &["/status/", side].concat()) {
            if amount.parse::<Quantity>().is_ok_and(|amount| amount.sign() < 0) {
                let why = "must be greater than or equal to 0";
                causes.invalid(format_args!("status.{side}.{name}"), &amount.into(), why);
            }
        }
    }
}

/// How many pods there are, and how many of them are up to something.
fn replicas(status: &Value, causes: &mut Causes) {
    const PARTS: [&str; 5] =
        ["updatedReplicas", "readyReplicas", "availableReplicas", "fullyLabeledReplicas", "currentReplicas"];
    for (part, whole, told) in PARTS.map(|part| (part, "replicas", "status.replicas")).into_iter().chain([(
        "availableReplicas",
        "readyReplicas",
        "readyReplicas",
    )]) {
        if status[part].as_i64() > status[whole].as_i64().or(Some(0)) {
            causes.invalid(format_args!("status.{part}"), &status[part], &format!("cannot be greater than {told}"));
        }
    }
}

/// A Job's end stays, and each pod is counted once.
fn job(old: &Value, new: &Value, causes: &mut Causes) {
    let (status, mut seen) = (&new["status"], Seen::new());
    if status["ready"].as_i64() > status["active"].as_i64().or(Some(0)) {
        causes.invalid("status.ready", &status["ready"], "cannot set more ready pods than active");
    }
    // An indexed Job that shrinks forgets the successes of the indexes that it loses.
    let may_shrink =
        new["spec"]["completionMode"] == "Indexed" && new["spec"]["completions"] == new["spec"]["parallelism"];
    for counter in ["failed", "succeeded"].into_iter().filter(|counter| !(may_shrink && *counter == "succeeded")) {
        let [was, is] = [old, new].map(|job| job["status"][counter].as_i64().unwrap_or(0));
        if is < was {
            causes.invalid(
                format_args!("status.{counter}"),
                &is.into(),
                &format!("cannot decrease the {counter} counter"),
            );
        }
    }
    for end in ["Complete", "Failed", "FailureTarget"]
        .into_iter()
        .filter(|end| meta::has_condition(old, end) && !meta::has_condition(new, end))
    {
        causes.invalid_part("status.conditions", &format!("cannot disable the terminal {end}=True condition"));
    }
    for list in ["succeeded", "failed"] {
        for (index, uid) in status["uncountedTerminatedPods"][list].as_array().into_iter().flatten().enumerate() {
            let field = format_args!("status.uncountedTerminatedPods.{list}[{index}]");
            if uid == "" {
                causes.invalid(field, uid, "must not be empty");
            } else if seen.again(uid) {
                causes.duplicate(field, uid.clone());
            }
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
        if let Some(name) = one["hostname"].as_str() {
            causes.invalid_text(format_args!("{FIELD}[{index}].hostname"), name, names::dns1123_subdomain(name));
        }
    }
}

/// What a quota allows and has counted, or what a claim has and is getting.
fn amounts(status: &Value, causes: &mut Causes) {
    const GROWING: &[&str] = &[
        "ControllerResizeInProgress",
        "ControllerResizeInfeasible",
        "NodeResizeInProgress",
        "NodeResizeInfeasible",
        "NodeResizePending",
    ];
    for side in ["/hard", "/used", "/capacity", "/allocatedResources"] {
        for (name, amount) in string_map(status, side) {
            resources::amount(name, amount, &Place::OBJECT.field("status").key(&side[1..], name), causes);
        }
    }
    for (name, _) in string_map(status, "/allocatedResourceStatuses").filter(|(_, state)| !GROWING.contains(state)) {
        causes.unsupported("status.allocatedResourceStatuses", name, GROWING);
    }
}

/// Source: `meta/v1/validation` ValidateConditions.
fn conditions(all: &[Value], causes: &mut Causes) {
    const STATES: &[&str] = &["False", "True", "Unknown"];
    let mut seen = Seen::new();
    for (index, condition) in all.iter().enumerate() {
        let (place, [ty, state, reason]) = (
            Place::OBJECT.item("status.conditions", index),
            ["/type", "/status", "/reason"].map(|field| text(condition, field)),
        );
        if seen.again(ty) {
            causes.duplicate(place.field("type"), ty);
        }
        causes.invalid_text(place.field("type"), ty, names::qualified_name(ty));
        causes.not_negative(place.field("observedGeneration"), condition["observedGeneration"].as_i64());
        if !STATES.contains(&state) {
            causes.unsupported(place.field("status"), state, STATES);
        }
        if condition["lastTransitionTime"].is_null() {
            causes.required(place.field("lastTransitionTime"), "");
        }
        if reason.is_empty() {
            causes.required(place.field("reason"), "");
        } else {
            causes.invalid_text(place.field("reason"), reason, names::c_identifier(&reason.replace([',', ':'], "_")));
        }
    }
}
