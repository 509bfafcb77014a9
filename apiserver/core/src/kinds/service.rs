//! Services: which addresses and ports one needs and which it holds.
//!
//! Choosing a free one needs the store and is the shell's work; what is to be
//! chosen, kept and released is decided here.
//! Source: `pkg/registry/core/service` alloc.go.

use std::collections::{HashMap, HashSet};

use serde_json::{Value, json};

use crate::meta;

mod families;
mod ranges;

pub(super) use families::contradictions;
pub use families::{settle, wanted_cluster_ips};
pub use ranges::{FIRST_RANGES, Ranges};

/// The annotation that keeps traffic within its zone.
pub(super) const TOPOLOGY_MODE: &str = "service.kubernetes.io/topology-mode";
/// Its former name.
pub(super) const TOPOLOGY_HINTS: &str = "service.kubernetes.io/topology-aware-hints";

fn kind(service: &Value) -> &str {
    match meta::text(service, "/spec/type") {
        "" => "ClusterIP",
        kind => kind,
    }
}

fn is_external(service: &Value) -> bool {
    kind(service) == "ExternalName"
}

/// The cluster IPs the service holds; headless and external ones hold none.
pub fn cluster_ips(service: &Value) -> Vec<&str> {
    if is_external(service) {
        return Vec::new();
    }
    meta::items(service, "/spec/clusterIPs").iter().filter_map(Value::as_str).filter(|ip| *ip != "None").collect()
}

/// Writes the chosen cluster IP of the family at `index`, which is the next.
pub fn set_cluster_ip(service: &mut Value, index: usize, ip: &str) {
    if index == 0 {
        service["spec"]["clusterIP"] = ip.into();
        finish(service);
    } else if let Some(ips) = service.pointer_mut("/spec/clusterIPs").and_then(Value::as_array_mut) {
        ips.push(ip.into());
    }
}

/// The node ports the service holds, whatever their protocol: each with its field.
pub fn node_ports(service: &Value) -> Vec<(String, i64)> {
    let port = |number: &Value| number.as_i64().filter(|port| *port != 0 && opens_nodes(service));
    let ports = meta::items(service, "/spec/ports")
        .iter()
        .enumerate()
        .filter_map(|(index, one)| Some((format!("spec.ports[{index}].nodePort"), port(&one["nodePort"])?)));
    ports.chain(port(&service["spec"][HEALTH]).map(|port| (format!("spec.{HEALTH}"), port))).collect()
}

/// One of them that is the port of its health check too: one of the two would never be answered.
pub fn port_of_health_too(service: &Value) -> Option<(String, i64)> {
    let mut ports = node_ports(service).into_iter();
    ports.find(|(field, port)| !field.ends_with(HEALTH) && service["spec"][HEALTH] == *port)
}

/// One of them that an earlier port of another number has: only the protocols of one number share one.
pub fn port_of_another_number(service: &Value) -> Option<(String, i64)> {
    let mut numbers = std::collections::BTreeMap::new();
    meta::items(service, "/spec/ports").iter().enumerate().find_map(|(index, one)| {
        let port = one["nodePort"].as_i64().filter(|port| *port != 0 && opens_nodes(service))?;
        let is_anothers = *numbers.entry(port).or_insert(&one["port"]) != &one["port"];
        is_anothers.then(|| (format!("spec.ports[{index}].nodePort"), port))
    })
}

const HEALTH: &str = "healthCheckNodePort";

fn opens_nodes(service: &Value) -> bool {
    matches!(kind(service), "NodePort" | "LoadBalancer")
}

fn is_given_node_ports(service: &Value) -> bool {
    opens_nodes(service) && meta::at(service, "/spec/allocateLoadBalancerNodePorts").is_none_or(|given| given == true)
}

/// Ports of one group are given the same node port: in a new service those of one number, later no two.
/// Source: `pkg/registry/core/service/storage/alloc.go` initNodePorts, updateNodePorts.
fn group(is_new: bool, index: usize, port: &Value) -> Option<i64> {
    if is_new { port["port"].as_i64() } else { i64::try_from(index).ok() }
}

/// The node port of each [`group`] that has one.
fn shared_node_ports(service: &Value, is_new: bool) -> HashMap<Option<i64>, i64> {
    let ports = meta::items(service, "/spec/ports").iter().enumerate().rev();
    ports.filter_map(|(index, port)| Some((group(is_new, index, port), port["nodePort"].as_i64()?))).collect()
}

fn lacks_health_port(service: &Value) -> bool {
    tells_its_health(service) && service["spec"].get(HEALTH).is_none()
}

/// How many free node ports a service needs.
pub fn wanted_node_ports(service: &Value, is_new: bool) -> usize {
    let (shared, is_given) = (shared_node_ports(service, is_new), is_given_node_ports(service));
    let ports = meta::items(service, "/spec/ports").iter().enumerate();
    let groups = ports.map(|(index, port)| group(is_new, index, port));
    let lacking: HashSet<_> = groups.filter(|group| is_given && !shared.contains_key(group)).collect();
    lacking.len() + usize::from(lacks_health_port(service))
}

/// Gives each of its ports a node port, out of as many free ones as are [wanted](wanted_node_ports).
pub fn set_node_ports(service: &mut Value, is_new: bool, free: Vec<i64>) {
    let (mut shared, mut free) = (shared_node_ports(service, is_new), free.into_iter());
    if is_given_node_ports(service)
        && let Some(Value::Array(ports)) = service.pointer_mut("/spec/ports")
    {
        for (index, port) in ports.iter_mut().enumerate().filter(|(_, port)| port["nodePort"].is_null()) {
            let group = group(is_new, index, port);
            let Some(given) = shared.get(&group).copied().or_else(|| free.next()) else { return };
            shared.insert(group, given);
            port["nodePort"] = given.into();
        }
    }
    if let Some(given) = free.next().filter(|_| lacks_health_port(service)) {
        service["spec"][HEALTH] = given.into();
    }
}

/// What a writer left out keeps its value, so that applying the same manifest again changes nothing.
pub(super) fn keep_allocated(old: &Value, new: &mut Value) {
    families::link(old, new);
    leave_behind(old, new);
    keep_node_ports(old, new);
    if let Some(held) = old["spec"].get(HEALTH).filter(|_| tells_its_health(new) && new["spec"].get(HEALTH).is_none()) {
        new["spec"][HEALTH] = held.clone();
    }
    if !is_balanced(new) {
        new["status"]["loadBalancer"] = json!({});
    }
}

fn is_reached_from_outside(service: &Value) -> bool {
    opens_nodes(service) || kind(service) == "ClusterIP" && !meta::items(service, "/spec/externalIPs").is_empty()
}

fn is_balanced(service: &Value) -> bool {
    kind(service) == "LoadBalancer"
}

fn tells_its_health(service: &Value) -> bool {
    is_balanced(service) && service["spec"]["externalTrafficPolicy"] == "Local"
}

/// Whether a service needs a field.
type Needs = fn(&Value) -> bool;

/// What belonged to another type goes with it, unless somebody changes it as well: an author who takes away one field
/// needn't know all that follow from it. Source: `pkg/registry/core/service/strategy.go` dropTypeDependentFields.
fn leave_behind(old: &Value, new: &mut Value) {
    const FIELDS: [(&str, Needs); 4] = [
        ("healthCheckNodePort", tells_its_health),
        ("externalTrafficPolicy", is_reached_from_outside),
        ("allocateLoadBalancerNodePorts", is_balanced),
        ("loadBalancerClass", is_balanced),
    ];
    // All are looked at before any goes: what one needs may be another.
    let is_left = |(field, needs): &(&str, Needs)| {
        needs(old) && !needs(new) && old["spec"].get(*field) == new["spec"].get(*field)
    };
    let left: Vec<&str> = FIELDS.iter().filter(|one| is_left(one)).map(|(field, _)| *field).collect();
    if let Some(spec) = new.get_mut("spec").and_then(Value::as_object_mut) {
        left.into_iter().for_each(|field| drop(spec.remove(field)));
    }
}

/// A port keeps its node port by its name, for as long as the service is given any.
fn keep_node_ports(old: &Value, new: &mut Value) {
    let number = |port: &Value| port["nodePort"].as_i64().filter(|number| *number != 0);
    let [held, said] = [old, &*new]
        .map(|service| meta::items(service, "/spec/ports").iter().filter_map(number).collect::<HashSet<_>>());
    let by_name: HashMap<&str, i64> = meta::items(old, "/spec/ports")
        .iter()
        .filter_map(|port| Some((meta::text(port, "/name"), number(port)?)))
        .collect();
    let is_kept = is_given_node_ports(old) && is_given_node_ports(new);
    let is_closed = opens_nodes(old) && !opens_nodes(new) && said.is_subset(&held);
    for port in new.pointer_mut("/spec/ports").and_then(Value::as_array_mut).into_iter().flatten() {
        match (number(port), by_name.get(meta::text(port, "/name")).copied()) {
            (None, Some(before)) if is_kept && !said.contains(&before) => port["nodePort"] = before.into(),
            (Some(_), _) if is_closed => drop(meta::take(port, "/nodePort")),
            _ => {}
        }
    }
}

/// Fields that follow from the address and the type.
pub(super) fn finish(service: &mut Value) {
    let ip = meta::text(service, "/spec/clusterIP").to_owned();
    // Any other word is left to be refused.
    if is_external(service) && matches!(meta::text(service, "/spec/internalTrafficPolicy"), "Cluster" | "Local") {
        meta::take(service, "/spec/internalTrafficPolicy");
    }
    if !ip.is_empty() && meta::items(service, "/spec/clusterIPs").is_empty() {
        service["spec"]["clusterIPs"] = json!([ip]);
    }
}

#[cfg(test)]
mod tests {
    use api::cidr::Family;

    use super::*;

    #[test]
    fn an_update_keeps_what_was_allocated() {
        let old = json!({"spec": {"clusterIP": "10.0.0.9", "clusterIPs": ["10.0.0.9"], "type": "NodePort",
            "ports": [{"port": 80, "protocol": "TCP", "nodePort": 30001}]}});
        let mut new = json!({"spec": {"type": "NodePort", "ports": [{"port": 80, "protocol": "TCP"}, {"name": "new", "port": 81}]}});
        keep_allocated(&old, &mut new);
        finish(&mut new);
        assert_eq!(cluster_ips(&new), ["10.0.0.9"]);
        assert_eq!(node_ports(&new), [("spec.ports[0].nodePort".to_owned(), 30001)]);
        assert_eq!(wanted_node_ports(&new, false), 1);
        set_node_ports(&mut new, false, vec![30002]);
        assert_eq!(new["spec"]["ports"][1]["nodePort"], 30002);
        assert_eq!(wanted_node_ports(&new, false), 0);
    }

    #[test]
    fn ports_of_one_number_share_a_node_port() {
        let ports = json!([{"port": 53}, {"port": 80}, {"port": 53}, {"port": 80, "nodePort": 30080}]);
        let mut service = json!({"spec": {"type": "LoadBalancer", "externalTrafficPolicy": "Local", "ports": ports}});
        assert_eq!(wanted_node_ports(&service, true), 2);
        set_node_ports(&mut service, true, vec![30001, 30002]);
        let given: Vec<i64> = node_ports(&service).into_iter().map(|(_, port)| port).collect();
        assert_eq!(given, [30001, 30080, 30001, 30080, 30002]);
    }

    #[test]
    fn ports_that_are_added_share_no_node_port() {
        let ports = json!([{"port": 80, "nodePort": 30080}, {"port": 80}, {"port": 53}, {"port": 53}]);
        let mut service = json!({"spec": {"type": "NodePort", "ports": ports}});
        assert_eq!(wanted_node_ports(&service, false), 3);
        set_node_ports(&mut service, false, vec![30001, 30002, 30003]);
        let given: Vec<i64> = node_ports(&service).into_iter().map(|(_, port)| port).collect();
        assert_eq!(given, [30080, 30001, 30002, 30003]);
    }

    #[test]
    fn headless_and_external_services_want_no_address() {
        let wanted = |spec: Value| {
            let mut service = json!({"spec": spec});
            finish(&mut service);
            settle(None, &mut service, &[Family::V4]).expect("a Service");
            wanted_cluster_ips(&service)
        };
        assert_eq!(wanted(json!({"clusterIP": "None"})), []);
        assert_eq!(wanted(json!({"type": "ExternalName"})), []);
        assert_eq!(wanted(json!({})), [(0, Family::V4)]);
    }
}
