//! Services: what is reached under which address and port.
//!
//! Source: `pkg/apis/core/validation/validation.go` ValidateService.

use std::net::IpAddr;

use api::names;
use serde_json::Value;

use super::causes::{Causes, Place};
use super::fields::PROTOCOLS;
use super::seen::Seen;
use crate::kinds::service::{TOPOLOGY_HINTS, TOPOLOGY_MODE, contradictions};
use crate::meta::{items, text};

/// Longest time for which a client keeps its endpoint, in seconds: a day.
const AFFINITY_SECONDS_MAX: i64 = 86400;

/// Annotations that came before a field, or before another.
pub(super) fn annotations(service: &Value, _: &Place<'_>, causes: &mut Causes) {
    const RANGES: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";
    let (all, place) = (&service["metadata"]["annotations"], |key| Place::OBJECT.key("metadata.annotations", key));
    if let (Some(hints), Some(mode)) = (all.get(TOPOLOGY_HINTS), all.get(TOPOLOGY_MODE))
        && hints != mode
    {
        let why = format!("must match annotations[{TOPOLOGY_HINTS}] when both are specified");
        causes.invalid(place(TOPOLOGY_MODE), mode, &why);
    }
    if let Some(ranges) = all[RANGES].as_str().map(str::trim)
        && items(service, "/spec/loadBalancerSourceRanges").is_empty()
    {
        if service["spec"]["type"] != "LoadBalancer" {
            causes.forbidden(place(RANGES), "may only be used when `type` is 'LoadBalancer'");
        }
        for range in ranges.split(',').map(str::trim).filter(|_| !ranges.is_empty()) {
            causes.invalid_text(place(RANGES), range, names::network(range));
        }
    }
}

pub(super) fn check(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    let kind = text(spec, "/type");
    let is_headless = text(spec, "/clusterIP") == "None";
    ports(spec, is_headless, place, causes);
    match kind {
        "LoadBalancer" | "NodePort" if is_headless => {
            let why = format!("may not be set to 'None' for {kind} services");
            causes.invalid(place.item("clusterIPs", 0), &"None".into(), &why);
        }
        "ExternalName" => external(spec, place, causes),
        _ => {}
    }
    affinity(spec, place, causes);
    for (index, address) in items(spec, "/externalIPs").iter().filter_map(Value::as_str).enumerate() {
        let place = place.item("externalIPs", index);
        let objections = names::address(address);
        if objections.is_empty() {
            reachable(address, &place, causes);
        }
        causes.invalid_text(place, address, objections);
    }
    // Kubernetes calls the field so.
    let ranges = items(spec, "/loadBalancerSourceRanges");
    if kind != "LoadBalancer" {
        let why = "may only be used when `type` is 'LoadBalancer'";
        if !ranges.is_empty() {
            causes.forbidden(place.field("LoadBalancerSourceRanges"), why);
        }
        for field in ["allocateLoadBalancerNodePorts", "loadBalancerClass"] {
            if spec.get(field).is_some_and(|value| !value.is_null()) {
                causes.forbidden(place.field(field), why);
            }
        }
    }
    for (index, range) in ranges.iter().filter_map(Value::as_str).map(str::trim).enumerate() {
        causes.invalid_text(place.item("LoadBalancerSourceRanges", index), range, names::network(range));
    }
    let (policy, at_policy) = (text(spec, "/externalTrafficPolicy"), place.field("externalTrafficPolicy"));
    let is_outside =
        matches!(kind, "LoadBalancer" | "NodePort") || kind == "ClusterIP" && !items(spec, "/externalIPs").is_empty();
    if !policy.is_empty() && !is_outside {
        causes.invalid(at_policy, &policy.into(), "may only be set for externally-accessible services");
    } else if !matches!(policy, "" | "Cluster" | "Local") {
        causes.unsupported(at_policy, policy, &["Cluster", "Local"]);
    }
    let health = spec["healthCheckNodePort"].as_i64().unwrap_or(0);
    if health != 0 && (kind != "LoadBalancer" || policy != "Local") {
        let why = "may only be set when `type` is 'LoadBalancer' and `externalTrafficPolicy` is 'Local'";
        causes.invalid(place.field("healthCheckNodePort"), &health.into(), why);
    } else if health != 0 {
        super::rules::within(&place.field("healthCheckNodePort"), Some(health), 1, 65535, causes);
    }
}

/// A name elsewhere has no address here.
fn external(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    for field in ["clusterIPs", "ipFamilies", "ipFamilyPolicy"] {
        if spec.get(field).is_some_and(|value| !value.is_null() && value != &Value::Array(Vec::new())) {
            causes.forbidden(place.field(field), "may not be set for ExternalName services");
        }
    }
    let name = text(spec, "/externalName");
    match name.strip_suffix('.').unwrap_or(name) {
        "" => causes.required(place.field("externalName"), ""),
        name => causes.invalid_text(place.field("externalName"), name, names::dns1123_subdomain(name)),
    }
}

/// Addresses that mean something else on each node lead nowhere.
pub(super) fn reachable(address: &str, place: &Place<'_>, causes: &mut Causes) {
    let Ok(ip) = address.parse::<IpAddr>() else { return };
    let (is_local, is_local_group) = match ip {
        IpAddr::V4(ip) => (ip.is_link_local(), ip.octets()[..3] == [224, 0, 0]),
        IpAddr::V6(ip) => (ip.is_unicast_link_local(), ip.segments()[0] & 0xff0f == 0xff02),
    };
    let why = if ip.is_unspecified() {
        format!("may not be unspecified ({address})")
    } else if ip.is_loopback() {
        "may not be in the loopback range (127.0.0.0/8, ::1/128)".to_owned()
    } else if is_local {
        "may not be in the link-local range (169.254.0.0/16, fe80::/10)".to_owned()
    } else if is_local_group {
        "may not be in the link-local multicast range (224.0.0.0/24, ff02::/10)".to_owned()
    } else {
        return;
    };
    causes.invalid(place, &address.into(), &why);
}

fn affinity(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    let (kind, of_config) = (text(spec, "/sessionAffinity"), place.field("sessionAffinityConfig"));
    match kind {
        "" => {}
        "None" if spec.get("sessionAffinityConfig").is_some() => {
            causes.forbidden(of_config, "must not be set when session affinity is None");
        }
        "None" => {}
        "ClientIP" => {
            let seconds = spec["sessionAffinityConfig"]["clientIP"]["timeoutSeconds"].as_i64();
            if let Some(seconds) = seconds.filter(|seconds| !(1..=AFFINITY_SECONDS_MAX).contains(seconds)) {
                let of_client = of_config.field("clientIP");
                let why = format!("must be greater than 0 and less than {AFFINITY_SECONDS_MAX}");
                causes.invalid(of_client.field("timeoutSeconds"), &seconds.into(), &why);
            }
        }
        _ => causes.unsupported(place.field("sessionAffinity"), kind, &["ClientIP", "None"]),
    }
}

fn ports(spec: &Value, is_headless: bool, place: &Place<'_>, causes: &mut Causes) {
    let (ports, kind) = (items(spec, "/ports"), text(spec, "/type"));
    if ports.is_empty() && !is_headless && kind != "ExternalName" {
        causes.required(place.field("ports"), "");
    }
    let (mut names, mut on_all_nodes, mut numbers) = (Seen::new(), Seen::new(), Seen::new());
    for (index, port) in ports.iter().enumerate() {
        let (name, place) = (text(port, "/name"), place.item("ports", index));
        if name.is_empty() && ports.len() > 1 {
            causes.required(place.field("name"), "");
        } else if !name.is_empty() {
            causes.invalid_text(place.field("name"), name, names::dns1123_label(name));
            if names.again(name) {
                causes.duplicate(place.field("name"), name);
            }
        }
        let (number, protocol) = (port["port"].as_i64().unwrap_or(0), text(port, "/protocol"));
        super::rules::within(&place.field("port"), Some(number), 1, 65535, causes);
        if !protocol.is_empty() && !PROTOCOLS.contains(&protocol) {
            causes.unsupported(place.field("protocol"), protocol, PROTOCOLS);
        }
        let on_nodes = port["nodePort"].as_i64().unwrap_or(0);
        if on_nodes != 0 && kind == "ClusterIP" {
            causes.forbidden(place.field("nodePort"), "may not be used when `type` is 'ClusterIP'");
        }
        if on_nodes != 0 && on_all_nodes.again((protocol, on_nodes)) {
            causes.duplicate(place.field("nodePort"), on_nodes);
        }
        if numbers.again((protocol, number)) {
            causes.duplicate(place, serde_json::json!({"protocol": protocol, "port": number}));
        }
    }
}

/// Kubernetes gives a Service its addresses before it looks at anything else, so what is wrong with these is told alone.
pub(super) fn addresses_first(service: &Value, causes: &mut Causes) {
    let faults = contradictions(service);
    if !faults.is_empty() {
        causes.excuse_those(|cause| !cause.field().starts_with("spec.ipFamil"));
        causes.extend(faults);
    }
}

/// An address that was given stays, unless the service leaves the cluster or enters it.
pub(super) fn update(old: &Value, new: &Value, causes: &mut Causes) {
    let held = text(old, "/spec/clusterIP");
    let is_external = [old, new].iter().any(|service| text(service, "/spec/type") == "ExternalName");
    if !held.is_empty() && !is_external && text(new, "/spec/clusterIP") != held {
        causes.invalid("spec.clusterIPs[0]", &new["spec"]["clusterIPs"], "may not change once set");
    }
    if let [Some(was), Some(is)] = [old, new].map(|service| items(service, "/spec/clusterIPs").get(1))
        && was != is
    {
        causes.invalid("spec.clusterIPs[1]", &new["spec"]["clusterIPs"], "may not change once set");
    }
    let health = [old, new].map(|service| service["spec"]["healthCheckNodePort"].as_i64().unwrap_or(0));
    if health[0] != health[1] && health.iter().all(|port| *port != 0) {
        causes.forbidden("spec.healthCheckNodePort", "field is immutable");
    }
    let (was, is) = (&old["spec"]["loadBalancerClass"], &new["spec"]["loadBalancerClass"]);
    if was != is && [old, new].iter().all(|service| text(service, "/spec/type") == "LoadBalancer") {
        causes.invalid("spec.loadBalancerClass", is, "may not change once set");
    }
    addresses_first(new, causes);
}
