//! What is observed of a pod: its addresses, its containers, its devices.
//!
//! Source: `pkg/apis/core/validation/validation.go` ValidatePodStatusUpdate.

use std::collections::{HashMap, HashSet};

use api::names;
use serde_json::Value;

use super::causes::{Causes, Place};
use super::{Seen, pod_annotations, rules};
use crate::meta::{items, string_map, text};

/// Of what a driver says about a device's health.
const MESSAGE_BYTES_MAX: usize = 1024;

pub(super) fn check(old: &Value, new: &Value, causes: &mut Causes) {
    pod_annotations::update(old, new, causes);
    let status = &new["status"];
    observed(status, "status", causes);
    let node = text(status, "/nominatedNodeName");
    if !node.is_empty() && node != text(old, "/status/nominatedNodeName") {
        causes.invalid_text("status.nominatedNodeName", node, names::dns1123_subdomain(node));
        if !text(old, "/spec/nodeName").is_empty() {
            causes.forbidden("status.nominatedNodeName", "may not be set on pods that are already bound to a node");
        }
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
        observed(condition, format_args!("status.conditions[{index}]"), causes);
    }
    revived(old, status, causes);
    claims(old, status, causes);
    if let Some(extended) = status.get("extendedResourceClaimStatus") {
        extended_claim(&asked(old, &["containers", "initContainers"]), extended, causes);
    }
    let (of_status, is_windows) = (Place::OBJECT.field("status"), text(old, "/spec/os/name") == "windows");
    let lists = [
        ("containerStatuses", &["containers"][..]),
        ("initContainerStatuses", &["initContainers"]),
        ("ephemeralContainerStatuses", &[]),
    ];
    for (list, of) in lists {
        let Some(all) = status[list].as_array() else { continue };
        let asked = asked(old, of);
        for (index, one) in all.iter().enumerate() {
            let place = of_status.item(list, index);
            container(&asked, one, &place, causes);
            if is_windows && !one["user"]["linux"].is_null() {
                causes.forbidden(place.field("user.linux"), "cannot be set for a windows pod");
            }
            if list == "ephemeralContainerStatuses" && !items(one, "/allocatedResourcesStatus").is_empty() {
                causes.forbidden(place.field("allocatedResourcesStatus"), "must not be specified in container status");
            }
        }
    }
}

fn observed(part: &Value, place: impl std::fmt::Display, causes: &mut Causes) {
    if let Some(generation) = part["observedGeneration"].as_i64().filter(|generation| *generation < 0) {
        causes.invalid(
            format_args!("{place}.observedGeneration"),
            &generation.into(),
            "must be a non-negative integer",
        );
    }
}

/// A container that ended and isn't to be restarted stays ended. Init containers needn't: they run again in a new sandbox.
fn revived(old: &Value, status: &Value, causes: &mut Causes) {
    let has_ended = |one: &Value| one["state"].get("terminated").is_some();
    for (list, policy) in
        [("/containerStatuses", text(old, "/spec/restartPolicy")), ("/ephemeralContainerStatuses", "Never")]
    {
        let before = items(&old["status"], list);
        if !before.iter().any(has_ended) || may_all_restart(old) {
            continue;
        }
        let specs: HashMap<_, _> = items(old, "/spec/containers").iter().map(|one| (&one["name"], one)).collect();
        let alive: HashSet<_> =
            items(status, list).iter().filter(|one| !has_ended(one)).map(|one| &one["name"]).collect();
        for (index, was) in before.iter().enumerate().filter(|(_, was)| has_ended(was) && alive.contains(&was["name"]))
        {
            let spec = specs.get(&was["name"]).copied().unwrap_or(&Value::Null);
            if !restarts(spec, policy, &was["state"]["terminated"]["exitCode"]) {
                let why = "may not be transitioned to non-terminated state";
                causes.forbidden(format_args!("status.{}[{index}].state", &list[1..]), why);
            }
        }
    }
}

fn may_all_restart(pod: &Value) -> bool {
    let all = items(pod, "/spec/containers").iter().chain(items(pod, "/spec/initContainers"));
    all.flat_map(|one| items(one, "/restartPolicyRules")).any(|rule| rule["action"] == "RestartAllContainers")
}

/// Whether a container begins anew after an exit code: by a rule, by its policy, or else by its pod's.
fn restarts(container: &Value, of_pod: &str, code: &Value) -> bool {
    let applies = |rule| items(rule, "/exitCodes/values").contains(code) == (text(rule, "/exitCodes/operator") == "In");
    let policy = container["restartPolicy"].as_str().unwrap_or(of_pod);
    policy == "Always"
        || policy == "OnFailure" && *code != 0
        || items(container, "/restartPolicyRules").iter().any(applies)
}

/// What each container asks for: resources by their names, and `claim:NAME[/REQUEST]`.
type Asked<'a> = HashMap<&'a str, HashSet<String>>;

/// Of the containers in these lists of a pod's.
fn asked<'a>(pod: &'a Value, lists: &[&str]) -> Asked<'a> {
    let of_claim = |claim: &Value| match (text(claim, "/name"), text(claim, "/request")) {
        (name, "") => format!("claim:{name}"),
        (name, request) => format!("claim:{name}/{request}"),
    };
    let of_container = |one| {
        let resources = string_map(one, "/resources/requests").map(|(name, _)| name.to_owned());
        (text(one, "/name"), resources.chain(items(one, "/resources/claims").iter().map(of_claim)).collect())
    };
    lists.iter().filter_map(|list| pod["spec"][list].as_array()).flatten().map(of_container).collect()
}

/// As whom a container runs, and how the devices fare that it asked for.
fn container(asked: &Asked<'_>, status: &Value, place: &Place<'_>, causes: &mut Causes) {
    const HEALTH: &[&str] = &["Healthy", "Unhealthy", "Unknown"];
    let (user, of_user) = (&status["user"]["linux"], place.field("user.linux"));
    let groups = items(user, "/supplementalGroups").iter().enumerate();
    let ids = ["uid", "gid"].map(|field| (of_user.field(field), &user[field]));
    for (place, id) in ids.into_iter().chain(groups.map(|(index, id)| (of_user.item("supplementalGroups", index), id)))
    {
        // Only those that can't be: an image may name one that no pod could ask for.
        rules::within(&place, id.as_i64().filter(|id| *id < 0), 0, i32::MAX.into(), causes);
    }
    let own = asked.get(text(status, "/name"));
    for (index, resource) in items(status, "/allocatedResourcesStatus").iter().enumerate() {
        let (place, mut seen) = (place.item("allocatedResourcesStatus", index), Seen::new());
        if own.is_some_and(|own| !own.contains(text(resource, "/name"))) {
            causes.invalid(
                place.field("name"),
                &resource["name"],
                "must match one of the container's resource requests",
            );
        }
        for (index, device) in items(resource, "/resources").iter().enumerate() {
            let place = place.item("resources", index);
            if !HEALTH.contains(&text(device, "/health")) {
                causes.unsupported(place.field("health"), text(device, "/health"), HEALTH);
            }
            if device["message"] == "" {
                causes.required(place.field("message"), "must be non-empty if specified");
            } else if text(device, "/message").len() > MESSAGE_BYTES_MAX {
                causes.too_long(place.field("message"), MESSAGE_BYTES_MAX);
            }
            if seen.again(&device["resourceID"]) {
                causes.duplicate(place.field("resourceID"), device["resourceID"].clone());
            }
        }
    }
}

/// Which claims were made for it.
fn claims(pod: &Value, status: &Value, causes: &mut Causes) {
    let known: HashSet<&str> = items(pod, "/spec/resourceClaims").iter().map(|claim| text(claim, "/name")).collect();
    let mut seen = Seen::new();
    for (index, one) in items(status, "/resourceClaimStatuses").iter().enumerate() {
        let place = Place::OBJECT.item("status.resourceClaimStatuses", index);
        if !known.contains(text(one, "/name")) {
            causes.invalid(
                place.field("name"),
                &one["name"],
                "must match the name of an entry in `spec.resourceClaims`",
            );
        }
        if seen.again(&one["name"]) {
            causes.duplicate(place.field("name"), one["name"].clone());
        }
        if let Some(name) = one["resourceClaimName"].as_str() {
            causes.invalid_text(place.field("resourceClaimName"), name, names::dns1123_subdomain(name));
        }
    }
}

/// Which request of a claim stands for which extended resource of which container.
fn extended_claim(asked: &Asked<'_>, status: &Value, causes: &mut Causes) {
    let (whole, mut seen) = (Place::OBJECT.field("status.extendedResourceClaimStatus"), Seen::new());
    match text(status, "/resourceClaimName") {
        "" => causes.required(whole.field("resourceClaimName"), ""),
        name => causes.invalid_text(whole.field("resourceClaimName"), name, names::dns1123_subdomain(name)),
    }
    let mappings = items(status, "/requestMappings");
    if mappings.is_empty() {
        causes.required(whole.field("requestMappings"), "at least one request mapping is required");
    }
    for (index, one) in mappings.iter().enumerate() {
        let (place, request) = (whole.item("requestMappings", index), text(one, "/requestName"));
        match asked.get(text(one, "/containerName")) {
            None => {
                let why = "must match the name of an entry in spec.initContainers.name or spec.containers.name";
                causes.invalid(place.field("containerName"), &one["containerName"], why);
            }
            Some(own) if !own.contains(text(one, "/resourceName")) => {
                let why = "must match the extended resource name of an entry in spec.initContainers.resources.requests or spec.containers.resources.requests";
                causes.invalid(place.field("resourceName"), &one["resourceName"], why);
            }
            Some(_) => {}
        }
        causes.invalid_text(whole.field("requestName"), request, names::dns1123_label(request));
        if seen.again(one) {
            ["containerName", "resourceName"]
                .iter()
                .for_each(|field| causes.duplicate(place.field(field), one[field].clone()));
        }
    }
}
