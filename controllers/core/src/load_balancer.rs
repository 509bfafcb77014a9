//! Load balancers where there is no cloud: the nodes' own addresses, whose proxies take the packets themselves.
//!
//! Elsewhere a cloud's controller manager does this; a Service that names another class is another's here, too.
//!
//! Invariants
//!   L1  A port of the nodes leads to one Service at most: to the oldest that asks for it.
//!   L2  Ports that nodes serve themselves lead to none.
//! Source: `k8s.io/cloud-provider/controllers/service/controller.go`; KEP-1860 (`ipMode`).

use std::collections::BTreeSet;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use serde_json::{Value, json};

use crate::event::{Said, event, happened};
use crate::families::{internal_address, of_service};
use crate::owner::is_deleting;
use crate::write::{Target, Write};

/// The label of nodes that take nothing from outside.
const EXCLUDED: &str = "node.kubernetes.io/exclude-from-external-load-balancers";

/// What the controller sees of a Service.
#[derive(Debug, Clone)]
pub struct Observed<'a> {
    /// The Service itself.
    pub service: &'a Service,
    /// Those that want one of its ports.
    pub others: Vec<Arc<Service>>,
    /// Its slices.
    pub slices: &'a [Arc<EndpointSlice>],
    /// All nodes.
    pub nodes: Vec<Arc<Node>>,
    /// Ports that nodes serve themselves.
    pub kept: &'a [u16],
    /// Now, RFC 3339.
    pub now: &'a str,
}

/// Whether a Service wants a load balancer of nobody in particular.
pub fn wants(service: &Service) -> bool {
    let spec = service.spec.as_ref();
    let is_balanced =
        spec.is_some_and(|spec| spec.type_.as_deref() == Some("LoadBalancer") && spec.load_balancer_class.is_none());
    is_balanced && !is_deleting(&service.metadata)
}

fn ports(service: &Service) -> impl Iterator<Item = (i32, &str)> {
    service
        .spec
        .iter()
        .flat_map(|spec| spec.ports.iter().flatten())
        .map(|port| (port.port, port.protocol.as_deref().unwrap_or("TCP")))
}

/// The ports of the nodes that a Service asks for.
pub fn wanted_ports(service: &Service) -> BTreeSet<i32> {
    ports(service).filter(|_| wants(service)).map(|(port, _)| port).collect()
}

/// The port that a Service can't have, and who has it.
fn taken(observed: &Observed<'_>) -> Option<String> {
    let age = |service: &Service| (service.metadata.creation_timestamp.clone(), service.metadata.uid.clone());
    let name = |service: &Service| {
        let text = |text: &Option<String>| text.clone().unwrap_or_default();
        format!("{}/{}", text(&service.metadata.namespace), text(&service.metadata.name))
    };
    // L2.
    let own = |(port, protocol): (i32, &str)| {
        let is_own = protocol == "TCP" && observed.kept.iter().any(|kept| i32::from(*kept) == port);
        is_own.then(|| format!("port {port} is the nodes' own"))
    };
    // L1.
    let earlier = || observed.others.iter().filter(|other| age(other) < age(observed.service));
    let other = |port: (i32, &str)| {
        let other = earlier().find(|other| ports(other).any(|theirs| theirs == port))?;
        Some(format!("port {} of the nodes leads to {} already", port.0, name(other)))
    };
    ports(observed.service).find_map(|port| own(port).or_else(|| other(port)))
}

/// The addresses of nodes that take packets for a Service.
fn addresses(observed: &Observed<'_>) -> BTreeSet<String> {
    let spec = observed.service.spec.as_ref();
    let is_local = spec.is_some_and(|spec| spec.external_traffic_policy.as_deref() == Some("Local"));
    let endpoints = observed.slices.iter().flat_map(|slice| slice.endpoints.iter().flatten());
    let ready = endpoints
        .filter(|endpoint| endpoint.conditions.as_ref().is_none_or(|conditions| conditions.ready != Some(false)));
    let serving: BTreeSet<&str> = ready.filter_map(|endpoint| endpoint.node_name.as_deref()).collect();
    let takes = |node: &&Arc<Node>| {
        let is_excluded = node.metadata.labels.as_ref().is_some_and(|labels| labels.contains_key(EXCLUDED));
        let name = node.metadata.name.as_deref().unwrap_or("");
        let mut conditions = node.status.iter().flat_map(|status| status.conditions.iter().flatten());
        let is_ready = conditions.any(|condition| condition.type_ == "Ready" && condition.status == "True");
        is_ready && !is_excluded && !is_deleting(&node.metadata) && (!is_local || serving.contains(name))
    };
    let families = of_service(observed.service);
    let nodes = observed.nodes.iter().filter(takes);
    let addresses = nodes.flat_map(|node| families.iter().filter_map(move |family| internal_address(node, *family)));
    addresses.map(str::to_owned).collect()
}

/// Tells a Service by which addresses it is reached, or why by none.
pub fn reconcile(observed: &Observed<'_>) -> Vec<Write> {
    let service = observed.service;
    let status = service.status.as_ref().and_then(|status| status.load_balancer.as_ref());
    let ingress = || status.into_iter().flat_map(|status| status.ingress.iter().flatten());
    let known: BTreeSet<String> = ingress().filter_map(|ingress| ingress.ip.clone()).collect();
    let spec = service.spec.as_ref();
    if is_deleting(&service.metadata) || spec.is_some_and(|spec| spec.load_balancer_class.is_some()) {
        return Vec::new();
    }
    let refused = if wants(service) { taken(observed) } else { None };
    let wanted = if wants(service) && refused.is_none() { addresses(observed) } else { BTreeSet::new() };
    let (by, now, mut writes) = ("service-controller", observed.now, Vec::new());
    if let Some(message) = &refused {
        let said = Said { by, is_warning: true, reason: "SyncLoadBalancerFailed", message, now };
        writes.push(event::<Service>(&service.metadata, said));
    }
    if wanted == known {
        return writes;
    }
    if !wanted.is_empty() {
        let message = "Ensured load balancer";
        let said = Said { by, is_warning: false, reason: "EnsuredLoadBalancer", message, now };
        writes.push(happened::<Service>(&service.metadata, said));
    }
    let ingress: Vec<Value> = wanted.iter().map(|ip| json!({"ip": ip, "ipMode": "VIP"})).collect();
    let patch = json!({"metadata": {"uid": service.metadata.uid}, "status": {"loadBalancer": {"ingress": ingress}}});
    writes.push(Write::PatchStatus(Target::of::<Service>(&service.metadata), patch));
    writes
}

#[cfg(test)]
mod tests {
    use serde_json::from_value;

    use super::*;

    fn service(name: &str, port: i32, more: Value) -> Arc<Service> {
        let mut spec = json!({"type": "LoadBalancer", "ports": [{"port": port}]});
        spec.as_object_mut().expect("a map").extend(more.as_object().cloned().unwrap_or_default());
        let created = format!("2026-01-01T00:00:{}Z", if name == "old" { "00" } else { "01" });
        let metadata = json!({"name": name, "namespace": "a", "uid": name, "creationTimestamp": created});
        Arc::new(from_value(json!({"metadata": metadata, "spec": spec})).expect("a Service"))
    }

    /// `n1` has the addresses 10.1.0.1 and fd00::1.
    fn node(name: &str, ready: &str) -> Arc<Node> {
        let number = name.trim_start_matches('n');
        let addresses = [format!("10.1.0.{number}"), format!("fd00::{number}")]
            .map(|address| json!({"type": "InternalIP", "address": address}));
        let status = json!({"conditions": [{"type": "Ready", "status": ready}], "addresses": addresses});
        Arc::new(from_value(json!({"metadata": {"name": name}, "status": status})).expect("a Node"))
    }

    /// The addresses that a Service gets, or why it gets none.
    fn told(service: &Arc<Service>, others: &[Arc<Service>]) -> String {
        let slice = json!({"addressType": "IPv4", "endpoints": [{"addresses": ["10.0.0.1"], "nodeName": "n1"}]});
        let slices = [Arc::new(from_value(slice).expect("a slice"))];
        let nodes = vec![node("n1", "True"), node("n2", "True"), node("n3", "Unknown")];
        let observed = Observed { service, others: others.to_vec(), slices: &slices, nodes, kept: &[22], now: "" };
        let said = |write: Write| match write {
            Write::PatchStatus(_, patch) => patch["status"]["loadBalancer"]["ingress"].to_string(),
            Write::Create(event) => event["message"].as_str().unwrap_or("").to_owned(),
            other => panic!("{other:?}"),
        };
        reconcile(&observed).into_iter().map(said).collect::<Vec<_>>().join("; ")
    }

    #[test]
    fn a_service_is_reached_by_the_nodes_that_are_well() {
        let both = "[{\"ip\":\"10.1.0.1\",\"ipMode\":\"VIP\"},{\"ip\":\"10.1.0.2\",\"ipMode\":\"VIP\"}]";
        let one = "[{\"ip\":\"10.1.0.1\",\"ipMode\":\"VIP\"}]";
        let new = service("new", 8080, json!({}));
        assert_eq!(told(&new, &[]), format!("Ensured load balancer; {both}"));
        let local = service("new", 8080, json!({"externalTrafficPolicy": "Local"}));
        assert_eq!(told(&local, &[]), format!("Ensured load balancer; {one}"));
        let dual = service("new", 8080, json!({"externalTrafficPolicy": "Local", "ipFamilies": ["IPv4", "IPv6"]}));
        let addresses = "[{\"ip\":\"10.1.0.1\",\"ipMode\":\"VIP\"},{\"ip\":\"fd00::1\",\"ipMode\":\"VIP\"}]";
        assert_eq!(told(&dual, &[]), format!("Ensured load balancer; {addresses}"));
        let mut happy = Service::clone(&new);
        happy.status = from_value(json!({"loadBalancer": {"ingress": [{"ip": "10.1.0.1"}, {"ip": "10.1.0.2"}]}}))
            .expect("a status");
        assert_eq!(told(&Arc::new(happy.clone()), &[]), "");
        happy.spec = service("new", 8080, json!({"type": "ClusterIP"})).spec.clone();
        assert_eq!(told(&Arc::new(happy), &[]), "[]", "it doesn't want one any more");
        assert_eq!(told(&service("new", 8080, json!({"loadBalancerClass": "other"})), &[]), "");
    }

    /// L1, L2.
    #[test]
    fn a_port_leads_to_one_service() {
        let (old, new) = (service("old", 8080, json!({})), service("new", 8080, json!({})));
        let both = [old.clone(), new.clone()];
        assert_eq!(told(&new, &both), "port 8080 of the nodes leads to a/old already");
        assert!(told(&old, &both).starts_with("Ensured"));
        assert_eq!(told(&service("new", 22, json!({})), &[]), "port 22 is the nodes' own");
    }
}
