//! Cells of Services, their endpoints, Ingresses and addresses.

use std::collections::BTreeSet;

use serde_json::Value;

use super::cells::{NONE, UNKNOWN, UNSET, joined, map_cell, number, or, reference, selector_cell};
use crate::meta::{items, text};

/// Of a list in a cell.
const SHOWN: usize = 3;

pub(super) fn cell(kind: &str, column: &str, object: &Value) -> Value {
    match (kind, column) {
        ("Service", "Type") => or(text(object, "/spec/type"), "ClusterIP"),
        ("Service", "Cluster-IP") => or(text(object, "/spec/clusterIP"), NONE),
        ("Service", "External-IP") => external_ip(object),
        ("Service", "Port(s)") => service_ports(object),
        ("Service", "Selector") => map_cell(object, "/spec/selector"),
        ("Endpoints", "Endpoints") => endpoints(object),
        ("EndpointSlice", "AddressType") => text(object, "/addressType").into(),
        ("EndpointSlice", "Ports") => {
            let port = |port: &Value| match (port.get("port"), port["name"].as_str()) {
                (Some(number), _) => number.to_string(),
                (None, name) => name.unwrap_or("*").to_owned(),
            };
            let ports: Vec<String> = items(object, "/ports").iter().map(port).collect();
            limited(&ports, ports.len(), UNSET)
        }
        ("EndpointSlice", "Endpoints") => {
            let all = items(object, "/endpoints").iter().flat_map(|e| items(e, "/addresses"));
            let addresses: Vec<String> = all.filter_map(Value::as_str).map(str::to_owned).collect();
            limited(&addresses, addresses.len(), UNSET)
        }
        ("Ingress", "Class") => or(text(object, "/spec/ingressClassName"), NONE),
        ("Ingress", "Hosts") => hosts(items(object, "/spec/rules")),
        ("Ingress", "Address") => joined(balancer(object), ""),
        ("Ingress", "Ports") => if items(object, "/spec/tls").is_empty() { "80" } else { "80, 443" }.into(),
        ("IngressClass", "Controller") => text(object, "/spec/controller").into(),
        ("IngressClass", "Parameters") => {
            reference(&object["spec"]["parameters"], ["kind", "apiGroup", "", "name"], NONE)
        }
        ("NetworkPolicy", "Pod-Selector") => selector_cell(object, "/spec/podSelector"),
        ("ServiceCIDR", "CIDRs") => joined(items(object, "/spec/cidrs").iter().filter_map(Value::as_str), ""),
        ("IPAddress", "ParentRef") => {
            reference(&object["spec"]["parentRef"], ["resource", "group", "namespace", "name"], NONE)
        }
        _ => UNKNOWN.into(),
    }
}

/// At most three, then how many more there are of `count`. Source: printers `formatEndpoints`, `printEndpointSlice`.
fn limited(values: &[String], count: usize, empty: &str) -> Value {
    if values.is_empty() {
        return empty.into();
    }
    let head = values[..values.len().min(SHOWN)].join(",");
    match count.saturating_sub(SHOWN) {
        0 => head.into(),
        more => format!("{head} + {more} more...").into(),
    }
}

/// What follows the last that is shown counts as more, whether it has a host or not.
fn hosts(rules: &[Value]) -> Value {
    let named = rules.iter().map(|rule| text(rule, "/host")).enumerate().filter(|(_, host)| !host.is_empty());
    let (places, shown): (Vec<usize>, Vec<&str>) = named.take(SHOWN).unzip();
    if places.get(SHOWN - 1).is_some_and(|last| last + 1 < rules.len()) {
        return format!("{} + {} more...", shown.join(","), rules.len() - SHOWN).into();
    }
    or(&shown.join(","), "*")
}

/// Where its balancer is reached, sorted.
fn balancer(object: &Value) -> impl Iterator<Item = &str> {
    let all = items(object, "/status/loadBalancer/ingress").iter();
    let all =
        all.filter_map(|one| ["/ip", "/hostname"].map(|field| text(one, field)).into_iter().find(|it| !it.is_empty()));
    all.collect::<BTreeSet<_>>().into_iter()
}

fn external_ip(service: &Value) -> Value {
    let external = items(service, "/spec/externalIPs").iter().filter_map(Value::as_str);
    match text(service, "/spec/type") {
        "ExternalName" => text(service, "/spec/externalName").into(),
        "LoadBalancer" => joined(balancer(service).chain(external), "<pending>"),
        _ => joined(external, NONE),
    }
}

fn service_ports(service: &Value) -> Value {
    let port = |p: &Value| {
        let protocol = p.get("protocol").and_then(Value::as_str).unwrap_or("TCP");
        match number(p, "/nodePort") {
            0 => format!("{}/{protocol}", number(p, "/port")),
            node => format!("{}:{node}/{protocol}", number(p, "/port")),
        }
    };
    let all: Vec<String> = items(service, "/spec/ports").iter().map(port).collect();
    or(&all.join(","), NONE)
}

fn endpoints(object: &Value) -> Value {
    let (subsets, mut first, mut count) = (items(object, "/subsets"), Vec::new(), 0);
    for subset in subsets {
        let (addresses, ports) = (items(subset, "/addresses"), items(subset, "/ports"));
        // Each address with each port are millions.
        count += addresses.len() * ports.len().max(1);
        let ips = || addresses.iter().take(SHOWN).map(|one| text(one, "/ip"));
        if ports.is_empty() {
            first.extend(ips().map(str::to_owned));
        }
        for port in ports.iter().take(SHOWN).map(|port| number(port, "/port")) {
            first.extend(
                ips().map(|ip| if ip.contains(':') { format!("[{ip}]:{port}") } else { format!("{ip}:{port}") }),
            );
        }
    }
    limited(&first, count, if subsets.is_empty() { NONE } else { "" })
}
