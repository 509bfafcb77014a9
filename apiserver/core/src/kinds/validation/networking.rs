//! Ingresses, network policies, endpoints and ranges of addresses.
//!
//! Source: `pkg/apis/networking/validation/validation.go`.

use std::net::IpAddr;

use api::names;
use serde_json::Value;

use super::causes::{Causes, Place};
use super::seen::Seen;
use crate::kinds::address;
use crate::meta::{at, items, text};

/// The longest name of a controller.
const CONTROLLER_BYTES_MAX: usize = 250;

/// What a path that is matched step by step can't have within and at its end.
const NOT_WITHIN: [&str; 5] = ["//", "/./", "/../", "%2f", "%2F"];
const NOT_AT_END: [&str; 2] = ["/..", "/."];

pub(super) fn ingress(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    if items(spec, "/rules").is_empty() && at(spec, "/defaultBackend").is_none() {
        causes.invalid(place, &spec["rules"], "either `defaultBackend` or `rules` must be specified");
    }
    if let Some(one) = spec.get("defaultBackend") {
        backend(one, &place.field("defaultBackend"), causes);
    }
    for (index, rule) in items(spec, "/rules").iter().enumerate() {
        let (host, place) = (text(rule, "/host"), place.item("rules", index));
        if address::read(host).is_some() {
            causes.invalid(place.field("host"), &host.into(), "must be a DNS name, not an IP address");
        }
        causes.invalid_text(place.field("host"), host, self::host(host));
        if at(rule, "/http").is_some() && items(rule, "/http/paths").is_empty() {
            causes.required(place.field("http").field("paths"), "");
        }
    }
}

/// A new Ingress doesn't name two classes.
pub(super) fn new_ingress(ingress: &Value, causes: &mut Causes) {
    const CLASS: &str = "kubernetes.io/ingress.class";
    if let Some(noted) = ingress["metadata"]["annotations"].get(CLASS)
        && at(ingress, "/spec/ingressClassName").is_some_and(|named| named != noted)
    {
        let why = "must match `ingressClassName` when both are specified";
        causes.invalid(format_args!("annotations.{CLASS}"), noted, why);
    }
}

/// Objections to a host, which may stand for all below a domain.
pub(super) fn host(host: &str) -> Vec<String> {
    match host {
        "" => Vec::new(),
        host if host.contains('*') => names::wildcard_subdomain(host),
        host => names::dns1123_subdomain(host),
    }
}

/// The same of a host that has a certificate.
pub(super) fn tls_host(host: &str) -> Vec<String> {
    if host.is_empty() { names::dns1123_subdomain(host) } else { self::host(host) }
}

pub(super) fn path(one: &Value, place: &Place<'_>, causes: &mut Causes) {
    let (kind, path, at_path) = (text(one, "/pathType"), text(one, "/path"), place.field("path"));
    match kind {
        "" if one.get("pathType").is_none() => {
            return causes.required(place.field("pathType"), "pathType must be specified");
        }
        "Exact" | "Prefix" => {
            if !path.starts_with('/') {
                causes.invalid(at_path, &path.into(), "must be an absolute path");
            }
            for wrong in NOT_WITHIN.into_iter().filter(|wrong| path.contains(wrong)) {
                causes.invalid(at_path, &path.into(), &format!("must not contain '{wrong}'"));
            }
            for wrong in NOT_AT_END.into_iter().filter(|wrong| path.ends_with(wrong)) {
                causes.invalid(at_path, &path.into(), &format!("cannot end with '{wrong}'"));
            }
        }
        "ImplementationSpecific" if !path.is_empty() && !path.starts_with('/') => {
            causes.invalid(at_path, &path.into(), "must be an absolute path");
        }
        "ImplementationSpecific" => {}
        _ => causes.unsupported(place.field("pathType"), kind, &["Exact", "ImplementationSpecific", "Prefix"]),
    }
    backend(&one["backend"], &place.field("backend"), causes);
}

fn backend(one: &Value, place: &Place<'_>, causes: &mut Causes) {
    let why = match (one.get("service"), one.get("resource")) {
        (None, None) => "resource or service backend is required",
        (Some(_), Some(_)) => {
            causes.pass_over(place.field("service"));
            "cannot set both resource and service backends"
        }
        (None, Some(resource)) => return object(resource, &place.field("resource"), causes),
        (Some(service), None) => {
            let port = &service["port"];
            match (text(port, "/name").is_empty(), port["number"].as_i64().unwrap_or(0) == 0) {
                (true, true) => return causes.required(place, "port name or number is required"),
                (false, false) => {
                    causes.pass_over(place.field("service").field("port"));
                    "cannot set both port name & port number"
                }
                _ => return,
            }
        }
    };
    causes.invalid(place, &"".into(), why);
}

/// An object that stands for a backend.
fn object(reference: &Value, place: &Place<'_>, causes: &mut Causes) {
    if let Some(group) = reference["apiGroup"].as_str() {
        causes.invalid_text(place.field("apiGroup"), group, names::dns1123_subdomain(group));
    }
    for field in ["kind", "name"] {
        match text(reference, &["/", field].concat()) {
            "" => causes.required(place.field(field), ""),
            word => causes.invalid_text(place.field(field), word, names::path_segment(word)),
        }
    }
}

/// Of each family of addresses there is one range at the most.
pub(super) fn families(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    let all: Vec<bool> = items(spec, "/cidrs").iter().filter_map(|one| Some(network(one.as_str()?)?.2)).collect();
    if all.len() > 2 {
        causes.invalid(place.field("cidrs"), spec, "may only hold up to 2 values");
    } else if all.len() == 2 && all[0] == all[1] {
        let why = "may specify no more than one IP for each IP family, i.e 192.168.0.0/24 and 2001:db8::/64";
        causes.invalid(place.field("cidrs"), &spec["cidrs"], why);
    }
}

pub(super) fn network_policy(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    let kinds = items(spec, "/policyTypes");
    if kinds.len() > 2 {
        let why = "may not specify more than two policyTypes";
        return causes.invalid(place.field("policyTypes"), &spec["policyTypes"], why);
    }
    for (index, kind) in kinds.iter().filter_map(Value::as_str).enumerate() {
        if !matches!(kind, "Ingress" | "Egress") {
            causes.unsupported(place.item("policyTypes", index), kind, &["Ingress", "Egress"]);
        }
    }
}

pub(super) fn ports(one: &Value, place: &Place<'_>, causes: &mut Causes) {
    let Some(end) = one["endPort"].as_i64() else { return };
    let first = match one.get("port") {
        None | Some(Value::Null) => Err("may not be specified when `port` is not specified"),
        Some(Value::String(_)) => Err("may not be specified when `port` is non-numeric"),
        Some(port) => Ok(port.as_i64().unwrap_or(0)),
    };
    match first {
        Err(why) => causes.invalid(place.field("endPort"), &end.into(), why),
        Ok(first) if end < first => {
            causes.invalid(place.field("endPort"), &first.into(), "must be greater than or equal to `port`");
        }
        Ok(_) => {}
    }
}

pub(super) fn peer(one: &Value, place: &Place<'_>, causes: &mut Causes) {
    let kinds = ["podSelector", "namespaceSelector", "ipBlock"].into_iter().filter(|kind| one.get(*kind).is_some());
    match kinds.count() {
        0 => causes.required(place, "must specify a peer"),
        1 => {}
        _ if one.get("ipBlock").is_some() => {
            causes.forbidden(place, "may not specify both ipBlock and another peer");
        }
        _ => {}
    }
}

/// What is left out of a range lies within it.
pub(super) fn ip_block(block: &Value, place: &Place<'_>, causes: &mut Causes) {
    let Some(whole) = network(text(block, "/cidr")) else { return };
    for (index, except) in items(block, "/except").iter().filter_map(Value::as_str).enumerate() {
        if network(except).is_some_and(|part| !holds(whole, part)) {
            causes.invalid(place.item("except", index), &except.into(), "must be a strict subset of `cidr`");
        }
    }
}

/// A range's first bits, and how many count.
fn network(text: &str) -> Option<(u128, u32, bool)> {
    let (ip, prefix) = text.split_once('/')?;
    let prefix: u32 = prefix.parse().ok()?;
    match ip.parse().ok()? {
        IpAddr::V4(ip) => Some((u128::from(ip.to_bits()) << 96, prefix, true)),
        IpAddr::V6(ip) => Some((ip.to_bits(), prefix, false)),
    }
}

fn holds((whole, bits, is_v4): (u128, u32, bool), (part, longer, part_is_v4): (u128, u32, bool)) -> bool {
    is_v4 == part_is_v4 && longer > bits && (whole ^ part).leading_zeros() >= bits
}

/// Objections to a name such as `example.com/controller`.
pub(super) fn domain_path(name: &str) -> Vec<String> {
    const NO_PATH: &str = r"Invalid path (regex used for validation is '[A-Za-z0-9/\-._~%!$&'()*+,;=:]+')";
    match name.split_once('/') {
        Some((domain, path)) if !domain.is_empty() && !path.is_empty() => {
            let is_path =
                path.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"/-._~%!$&'()*+,;=:".contains(&byte));
            names::dns1123_subdomain(domain).into_iter().chain((!is_path).then(|| NO_PATH.to_owned())).collect()
        }
        _ => vec!["must be a domain-prefixed path (such as \"acme.io/foo\")".to_owned()],
    }
}

pub(super) fn controller(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    if text(spec, "/controller").len() > CONTROLLER_BYTES_MAX {
        causes.too_long(place.field("controller"), CONTROLLER_BYTES_MAX);
    }
}

/// Settings of a namespace have one, those of the cluster have none.
pub(super) fn parameters(reference: &Value, place: &Place<'_>, causes: &mut Causes) {
    let (scope, place) = (text(reference, "/scope"), place.field("namespace"));
    match (scope, reference.get("namespace").is_some()) {
        ("Cluster", true) => causes.forbidden(place, "`parameters.scope` is set to 'Cluster'"),
        ("Namespace", false) => causes.required(place, "`parameters.scope` is set to 'Namespace'"),
        _ => {}
    }
}

/// Endpoints that are ready or not: there are some.
pub(super) fn subset(subset: &Value, place: &Place<'_>, causes: &mut Causes) {
    let ports = items(subset, "/ports");
    for (index, _) in ports.iter().enumerate().filter(|(_, port)| ports.len() > 1 && text(port, "/name").is_empty()) {
        causes.required(place.item("ports", index).field("name"), "");
    }
    if items(subset, "/addresses").is_empty() && items(subset, "/notReadyAddresses").is_empty() {
        causes.required(place, "must specify `addresses` or `notReadyAddresses`");
    }
}

/// Addresses of a slice are all of its family, and its ports have names of their own.
pub(super) fn slice(slice: &Value, place: &Place<'_>, causes: &mut Causes) {
    let family = text(slice, "/addressType");
    for (index, endpoint) in items(slice, "/endpoints").iter().enumerate() {
        let place = place.item("endpoints", index);
        for (index, address) in items(endpoint, "/addresses").iter().filter_map(Value::as_str).enumerate() {
            let own = place.item("addresses", index);
            match family {
                "FQDN" => domain(address, &own, causes),
                "IPv4" => causes.invalid_text(own, address, names::address(address)),
                "IPv6" => causes.invalid_text(own, address, canonical_address(address)),
                _ => {}
            }
            if matches!((family, address.parse()), ("IPv4", Ok(IpAddr::V6(_))) | ("IPv6", Ok(IpAddr::V4(_)))) {
                causes.invalid(place.field("addresses"), &address.into(), &format!("must be an {family} address"));
            }
        }
        for list in ["forZones", "forNodes"] {
            let (hints, mut seen) = (items(&endpoint["hints"], &["/", list].concat()), Seen::new());
            for (index, hint) in hints.iter().enumerate().filter(|(_, hint)| seen.again(text(hint, "/name"))) {
                causes.duplicate(place.field("hints").item(list, index).field("name"), hint["name"].clone());
            }
        }
    }
    let mut seen = Seen::new();
    for (index, port) in items(slice, "/ports").iter().enumerate() {
        if seen.again(text(port, "/name")) {
            causes.duplicate(place.item("ports", index).field("name"), port["name"].clone());
        }
    }
}

/// A fully qualified name, with or without its last dot.
fn domain(name: &str, place: &Place<'_>, causes: &mut Causes) {
    if name.is_empty() {
        return causes.required(place, "");
    }
    let name = name.strip_suffix('.').unwrap_or(name);
    let objections = names::dns1123_subdomain(name);
    if !objections.is_empty() {
        causes.invalid(place, &name.into(), &objections.join(","));
    } else if !name.contains('.') {
        causes.invalid(place, &name.into(), "should be a domain with at least two segments separated by dots");
    } else {
        name.split('.').for_each(|label| causes.invalid_text(place, label, names::dns1123_label(label)));
    }
}

/// Objections to an address in a field that knows one spelling of each.
pub(super) fn canonical_address(text: &str) -> Vec<String> {
    or_misspelt(names::address(text), text)
}

/// The same of a range.
pub(super) fn canonical_network(text: &str) -> Vec<String> {
    or_misspelt(names::network(text), text)
}

fn or_misspelt(mut objections: Vec<String>, text: &str) -> Vec<String> {
    if objections.is_empty() {
        objections.extend(address::respelt(text).map(|right| format!("must be in canonical form ({right:?})")));
    }
    objections
}

/// Objections to an endpoint, which Kubernetes reads twice.
pub(super) fn endpoint(address: &str) -> Vec<String> {
    if address.parse::<IpAddr>().is_ok() { Vec::new() } else { vec!["must be a valid IP address".to_owned()] }
}

/// Endpoints, or a slice of them, lead neither to each node itself nor to its cloud's metadata.
pub(super) fn reachable(object: &Value, causes: &mut Causes) {
    if object["addressType"] == "FQDN" {
        return;
    }
    for list in ["subsets", "endpoints"] {
        for (index, group) in object[list].as_array().into_iter().flatten().enumerate() {
            let place = Place::OBJECT.item(list, index);
            for field in ["addresses", "notReadyAddresses"] {
                for (index, address) in group[field].as_array().into_iter().flatten().enumerate() {
                    let place = place.item(field, index);
                    match address.as_str() {
                        Some(address) => super::service::reachable(address, &place, causes),
                        None => super::service::reachable(text(address, "/ip"), &place.field("ip"), causes),
                    }
                }
            }
        }
    }
}

/// Services have addresses of a ServiceCIDR's ranges; one of the other family may be added.
pub(super) fn ranges_update(old: &Value, new: &Value, causes: &mut Causes) {
    let (was, now) = (items(old, "/spec/cidrs"), items(new, "/spec/cidrs"));
    let is_widened = (was.len(), now.len()) == (1, 2);
    if !is_widened {
        causes.excuse("spec.cidrs");
    }
    if !is_widened && now.len() != was.len() {
        return causes.invalid("spec.cidrs", &new["spec"]["cidrs"], "field is immutable");
    }
    for (index, (_, range)) in was.iter().zip(now).enumerate().filter(|(_, (was, now))| was != now) {
        causes.invalid(format_args!("spec.cidrs[{index}]"), range, "field is immutable");
    }
}
