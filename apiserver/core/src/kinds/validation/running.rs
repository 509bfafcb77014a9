//! What may still change of a pod that runs: images and little else, containers added for debugging, and what its
//! containers may use.
//!
//! Source: `pkg/apis/core/validation/validation.go` ValidatePodUpdate, ValidatePodEphemeralContainersUpdate,
//! ValidatePodResize.

use std::collections::{HashMap, HashSet};

use api::equality::alike;
use serde_json::{Value, json};

use super::causes::{Causes, Place};
use super::pod_annotations::{self, MIRROR};
use crate::kinds::pod::qos_class;
use crate::meta::{at, items, string_map, text};

fn is_static(pod: &Value) -> bool {
    pod["metadata"]["annotations"].get(MIRROR).is_some()
}

/// A pod may change its images and little else; one that waits for its gates also where it may go.
pub(super) fn update(old: &Value, new: &Value, causes: &mut Causes) {
    pod_annotations::update(old, new, causes);
    super::volume::own_claims(new, causes);
    for list in ["containers", "initContainers"] {
        let path = ["/spec/", list].concat();
        if items(old, &path).len() != items(new, &path).len() {
            return causes.forbidden(format_args!("spec.{list}"), "pod updates may not add or remove containers");
        }
    }
    // A pod's time may only become shorter.
    const DEADLINE: &str = "spec.activeDeadlineSeconds";
    match [old, new].map(|pod| pod["spec"]["activeDeadlineSeconds"].as_i64()) {
        [_, Some(now)] if !(0..=i32::MAX.into()).contains(&now) => {
            return causes.invalid(DEADLINE, &now.into(), "must be between 0 and 2147483647, inclusive");
        }
        [Some(was), Some(now)] if now > was => {
            return causes.invalid(DEADLINE, &now.into(), "must be less than or equal to previous value");
        }
        [Some(_), None] => {
            causes.invalid(DEADLINE, &Value::Null, "must not update from a positive integer to nil value")
        }
        _ => {}
    }
    tolerations(old, new, causes);
    gates(old, new, causes);
    let is_gated = !items(old, "/spec/schedulingGates").is_empty();
    if is_gated {
        only_narrowed(old, new, causes);
    }
    if !alike("core.v1.PodSpec", &fixed(old, is_gated), &fixed(new, is_gated)) {
        let why = "pod updates may not change fields other than `spec.containers[*].image`,`spec.initContainers[*].image`,`spec.activeDeadlineSeconds`,`spec.tolerations` (only additions to existing tolerations),`spec.terminationGracePeriodSeconds` (allow it to be set to 1 if it was previously negative)";
        causes.forbidden("spec", why);
    }
}

/// What of a pod's spec stays, whoever asks.
fn fixed(pod: &Value, is_gated: bool) -> Value {
    let mut spec = pod["spec"].clone();
    for list in ["containers", "initContainers"] {
        for one in spec.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
            if let Some(map) = one.as_object_mut() {
                map.remove("image");
            }
        }
    }
    let Some(map) = spec.as_object_mut() else { return spec };
    for field in ["activeDeadlineSeconds", "tolerations", "schedulingGates"] {
        map.remove(field);
    }
    if is_gated {
        map.remove("nodeSelector");
        let affinity = map.get_mut("affinity").and_then(Value::as_object_mut);
        if affinity.is_some_and(|affinity| {
            affinity.remove("nodeAffinity");
            affinity.is_empty()
        }) {
            map.remove("affinity");
        }
    }
    spec
}

fn tolerations(old: &Value, new: &Value, causes: &mut Causes) {
    let without_time = |one: &Value| {
        let mut one = one.clone();
        if let Some(map) = one.as_object_mut() {
            map.remove("tolerationSeconds");
        }
        one
    };
    let now: HashSet<Value> = items(new, "/spec/tolerations").iter().map(without_time).collect();
    if items(old, "/spec/tolerations").iter().any(|one| !now.contains(&without_time(one))) {
        let why = "existing toleration can not be modified except its tolerationSeconds";
        causes.forbidden("spec.tolerations", why);
    }
}

fn gates(old: &Value, new: &Value, causes: &mut Causes) {
    let known: HashSet<&Value> = items(old, "/spec/schedulingGates").iter().collect();
    for (index, gate) in items(new, "/spec/schedulingGates").iter().enumerate() {
        if !known.contains(gate) {
            let why = format!("only deletion is allowed, but found new scheduling gate '{}'", text(gate, "/name"));
            causes.forbidden(format_args!("spec.schedulingGates[{index}].name"), &why);
        }
    }
}

/// Where a gated pod may go is made narrower, never wider.
fn only_narrowed(old: &Value, new: &Value, causes: &mut Causes) {
    let now = &new["spec"]["nodeSelector"];
    if string_map(old, "/spec/nodeSelector").any(|(key, value)| now.get(key).is_none_or(|now| now != value)) {
        causes.invalid(
            "spec.nodeSelector",
            now,
            "only additions to spec.nodeSelector are allowed (no mutations or deletions)",
        );
    }
    const TERMS: &str = "/spec/affinity/nodeAffinity/requiredDuringSchedulingIgnoredDuringExecution/nodeSelectorTerms";
    const LISTS: [&str; 2] = ["/matchExpressions", "/matchFields"];
    let (was, now) = (items(old, TERMS), items(new, TERMS));
    let field = TERMS.trim_start_matches('/').replace('/', ".");
    if !was.is_empty() && was.len() != now.len() {
        let why = "no additions/deletions to non-empty NodeSelectorTerms list are allowed";
        return causes.invalid(field, at(new, TERMS).unwrap_or(&Value::Null), why);
    }
    for (index, (was, now)) in was.iter().zip(now).enumerate() {
        let keeps = |list: &str| items(now, list).starts_with(items(was, list));
        // An empty term matches no node, so what is added to it widens it.
        let is_empty = |term| LISTS.iter().all(|list| items(term, list).is_empty());
        if !LISTS.into_iter().all(keeps) || (is_empty(was) && !is_empty(now)) {
            let why = "only additions are allowed (no mutations or deletions)";
            causes.invalid(format_args!("{field}[{index}]"), now, why);
        }
    }
}

/// Containers for debugging are added and stay as they are.
pub(super) fn ephemeral(old: &Value, new: &Value, causes: &mut Causes) {
    const FIELD: &str = "spec.ephemeralContainers";
    if is_static(old) {
        return causes.forbidden("[]", "static pods do not support ephemeral containers");
    }
    let all: HashMap<_, _> =
        items(new, "/spec/ephemeralContainers").iter().map(|one| (text(one, "/name"), one)).collect();
    for was in items(old, "/spec/ephemeralContainers") {
        let name = text(was, "/name");
        match all.get(name).copied() {
            None => causes.forbidden(FIELD, &format!("existing ephemeral containers {name:?} may not be removed\n")),
            Some(now) if now != was => {
                causes.forbidden(FIELD, &format!("existing ephemeral containers {name:?} may not be changed\n"));
            }
            Some(_) => {}
        }
    }
}

/// Processor time and memory change while a container runs; all else would take a new pod.
pub(super) fn resize(old: &Value, new: &Value, causes: &mut Causes) {
    if is_static(old) {
        return causes.forbidden("[]", "static pods cannot be resized");
    }
    if text(old, "/spec/os/name") == "windows" {
        return causes.forbidden("[]", "windows pods cannot be resized");
    }
    let (before, after) = (qos_class(old), qos_class(new));
    if before != after {
        causes.invalid("spec", &before.into(), "Pod QOS Class may not change as a result of resizing");
    }
    let running = items(old, "/status/containerStatuses").iter().find(|one| at(one, "/state/running").is_some());
    if running.is_some_and(|one| one.get("resources").is_none()) {
        causes.forbidden("spec", "Pod running on node without support for resize");
    }
    let place = Place::OBJECT.field("spec");
    let (was, now) = (&old["spec"]["resources"], &new["spec"]["resources"]);
    if was.is_object() && now.is_null() {
        causes.forbidden("spec.resources", "pod-level resources cannot be removed");
    } else if !amounts(was, now, &place, "pod-level ", causes) {
        causes.forbidden("spec", "only cpu and memory resources are mutable at pod-level");
    }
    for list in ["containers", "initContainers"] {
        let path = ["/spec/", list].concat();
        let (was, now) = (items(old, &path), items(new, &path));
        if was.len() != now.len() {
            causes.forbidden(place.field(list), &format!("{list} may not be added or removed on resize"));
            continue;
        }
        for (index, (was, now)) in was.iter().zip(now).enumerate() {
            let place = place.item(list, index);
            if was["name"] != now["name"] {
                causes.forbidden(place.field("name"), &format!("{list} may not be renamed or reordered on resize"));
            } else if !amounts(&was["resources"], &now["resources"], &place, "", causes)
                || items(was, "/resizePolicy") != items(now, "/resizePolicy")
            {
                causes.forbidden("spec", "only cpu and memory resources are mutable");
            }
        }
    }
}

/// Refuses amounts that are removed, as `whose`; returns whether all but processor time and memory are as they were.
fn amounts(was: &Value, now: &Value, place: &Place<'_>, whose: &str, causes: &mut Causes) -> bool {
    let place = place.field("resources");
    for side in ["requests", "limits"] {
        let path = ["/", side].concat();
        if string_map(was, &path).any(|(name, _)| now[side].get(name).is_none()) {
            causes.forbidden(place.field(side), &format!("{whose}resource {side} cannot be removed"));
        }
    }
    let fixed = |all: &Value| {
        let others =
            |side| string_map(all, side).filter(|(name, _)| !matches!(*name, "cpu" | "memory")).collect::<Value>();
        json!({"requests": others("/requests"), "limits": others("/limits"), "claims": all["claims"]})
    };
    alike("core.v1.ResourceRequirements", &fixed(was), &fixed(now))
}
