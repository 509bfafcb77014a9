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
    match (resource.group, resource.name) {
        ("", "pods") => pod_status::check(old, new, causes),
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
        ("policy", _) => conditions(status, &Place::OBJECT.field("status"), causes),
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
        (crate::kinds::CERTIFICATES, "podcertificaterequests") => {
            conditions(status, &Place::OBJECT.field("status"), causes);
            pod_certificate::outcome(old, status, causes);
        }
        ("admissionregistration.k8s.io", _) => {
            conditions(status, &Place::OBJECT.field("status"), causes);
            for (index, warning) in items(status, "/typeChecking/expressionWarnings").iter().enumerate() {
                for field in ["fieldRef", "warning"]
                    .into_iter()
                    .filter(|field| warning[field].as_str().is_none_or(str::is_empty))
                {
                    causes.required(format_args!("status.typeChecking.expressionWarnings[{index}].{field}"), "");
                }
            }
        }
        (crate::fairness::schema::GROUP, _) => typed(status, causes),
        ("internal.apiserver.k8s.io", _) => gated::versions(status, causes),
        (crate::aggregation::GROUP, _) => super::aggregation::status(status, causes),
        ("resource.k8s.io", "devicetaintrules") => conditions(status, &Place::OBJECT.field("status"), causes),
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

/// What a node has, and what its pods may use of it.
pub(super) fn node(node: &Value, causes: &mut Causes) {
    for side in ["capacity", "allocatable"] {
        for (name, amount) in string_map(node, &["/status/", side].concat()) {
            resources::amount(name, amount, &Place::OBJECT.field("status").field(side).field(name), causes);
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
    job_end(new, causes);
    for list in ["completedIndexes", "failedIndexes"].into_iter().filter(|list| old["status"][list] != status[list]) {
        if let Some(why) =
            status[list].as_str().and_then(|all| indexes(all, new["spec"]["completions"].as_u64().unwrap_or(0)).err())
        {
            causes.invalid(format_args!("status.{list}"), &status[list], &format!("error parsing {list}: {why}"));
        }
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

/// Whoever runs a Job tells its end as Kubernetes' own controller does (KEP-4368).
fn job_end(job: &Value, causes: &mut Causes) {
    let (status, has) = (&job["status"], |ty| meta::has_condition(job, ty));
    for (last, first, told) in [
        ("Complete", "SuccessCriteriaMet", "the SuccessCriteriaMet=true"),
        ("Failed", "FailureTarget", "the FailureTarget=true"),
    ] {
        if has(last) && !has(first) {
            causes.invalid_part(
                "status.conditions",
                &format!("cannot set {last}=True condition without {told} condition"),
            );
        }
    }
    match (has("Complete"), status.get("completionTime")) {
        (true, None) => causes.required("status.completionTime", "completionTime is required for Complete jobs"),
        (false, Some(time)) => causes.invalid(
            "status.completionTime",
            time,
            "cannot set completionTime when there is no Complete=True condition",
        ),
        _ => {}
    }
    if !has("Complete") && !has("Failed") {
        return;
    }
    for count in ["active", "terminating"].into_iter().filter(|count| status[count].as_i64() > Some(0)) {
        causes.invalid(
            format_args!("status.{count}"),
            &status[count],
            &format!("{count}>0 is invalid for finished job"),
        );
    }
    // One that is suspended may end without ever having begun.
    if status.get("startTime").is_none() && job["spec"]["suspend"] != true {
        causes.required("status.startTime", "startTime is required for finished job");
    }
}

/// Why a text isn't rising indexes and ranges of them, such as `1,3-5`, all below `end`.
fn indexes(all: &str, end: u64) -> Result<(), String> {
    let mut last = None;
    for part in all.split(',').filter(|_| !all.is_empty()).flat_map(|range| range.splitn(2, '-')) {
        let index: u64 = part.parse().map_err(|_| format!("cannot convert string to integer for index: {part:?}"))?;
        if index >= end {
            return Err(format!("too large index: {part:?}"));
        }
        if let Some(last) = last.replace(index).filter(|last| *last >= index) {
            return Err(format!("non-increasing order, previous: {last}, current: {index}"));
        }
    }
    Ok(())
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
