//! Ways to the pods of other nodes: to each node's parts of the pod networks by the node's own addresses.
//!
//! A node on the same link is the next hop. Routers know nothing of pods, so to a node behind one packets go through a tunnel:
//! VXLAN with the generic protocol extension, which carries IP without Ethernet, so that a route is all that it needs.
//!
//! Absences: the tunnel is neither encrypted nor authenticated; its port is open only while some node needs it.

use std::collections::BTreeMap;
use std::net::IpAddr;

use k8s_openapi::api::core::v1::Node;

use crate::node::{Cidr, Family};

/// How the node of this address is reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Way {
    /// As the next hop.
    Via(IpAddr),
    /// Through the tunnel.
    Tunnel(IpAddr),
}

/// The way to each range of pods.
pub type Routes = BTreeMap<Cidr, Way>;

/// The label of nodes whose pods only say that they run.
const HOLLOW: &str = "keelson.io/hollow";

/// The node's first internal address of a family.
fn address(node: &Node, family: Family) -> Option<IpAddr> {
    let addresses = node.status.as_ref()?.addresses.iter().flatten();
    let internal = addresses.filter(|address| address.type_ == "InternalIP");
    internal.filter_map(|address| address.address.parse().ok()).find(|address| Family::of(*address) == family)
}

/// The ways from the node that has the addresses `own`, of the families of these, and is on these links.
pub fn wanted<'a>(own: &[IpAddr], links: &[Cidr], nodes: impl IntoIterator<Item = &'a Node>) -> Routes {
    // Only the links of the addresses by which others know this node: both ends must come to the same way.
    let links: Vec<&Cidr> = links.iter().filter(|link| own.iter().any(|own| link.contains(*own))).collect();
    let mut routes = Routes::new();
    for node in nodes {
        let is_hollow = node.metadata.labels.as_ref().is_some_and(|labels| labels.contains_key(HOLLOW));
        let Some(spec) = node.spec.as_ref().filter(|_| !is_hollow) else { continue };
        let ranges = spec.pod_cidrs.iter().flatten().chain(&spec.pod_cidr);
        for pods in ranges.filter_map(|text| text.parse::<Cidr>().ok()) {
            let is_ours = |family: Family| own.iter().any(|address| Family::of(*address) == family);
            let by = address(node, pods.family()).filter(|by| !own.contains(by) && is_ours(pods.family()));
            let way = |by| if links.iter().any(|link| link.contains(by)) { Way::Via(by) } else { Way::Tunnel(by) };
            routes.extend(by.map(|by| (pods, way(by))));
        }
    }
    routes
}

/// What makes `new` of `old`: ranges that get another way, or have none any more.
pub fn changes(old: &Routes, new: &Routes) -> impl Iterator<Item = (Cidr, Option<Way>)> {
    let gone = old.keys().filter(|pods| !new.contains_key(pods)).map(|pods| (*pods, None));
    gone.chain(new.iter().filter(|(pods, way)| old.get(pods) != Some(way)).map(|(pods, way)| (*pods, Some(*way))))
}

/// Whether some of these ways go through the tunnel.
pub fn need_tunnel(routes: &Routes) -> bool {
    routes.values().any(|way| matches!(way, Way::Tunnel(_)))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn links() -> [Cidr; 2] {
        ["192.0.2.0/24", "2001:db8::/64"].map(|link| link.parse().expect("a range"))
    }

    fn told(old: &Routes, new: &Routes) -> Vec<String> {
        changes(old, new)
            .map(|(pods, way)| way.map_or_else(|| format!("{pods} gone"), |way| format!("{pods} {way:?}")))
            .collect()
    }

    fn node(labels: Value, pods: Value, address: &str) -> Node {
        let addresses = json!([{"type": "Hostname", "address": "x"}, {"type": "InternalIP", "address": address}]);
        from_value(
            json!({"metadata": {"labels": labels}, "spec": {"podCIDR": pods}, "status": {"addresses": addresses}}),
        )
        .expect("a node")
    }

    #[test]
    fn others_pods_are_reached_by_their_nodes() {
        let own: [IpAddr; 1] = ["192.0.2.1".parse().expect("an address")];
        let nodes = [
            node(json!({}), json!("10.244.0.0/24"), "192.0.2.1"),
            node(json!({}), json!("10.244.1.0/24"), "192.0.2.2"),
            node(json!({HOLLOW: "true"}), json!("100.64.0.0/10"), "192.0.2.3"),
            node(json!({}), json!(null), "192.0.2.4"),
        ];
        let found = wanted(&own, &links(), &nodes);
        assert_eq!(told(&Routes::new(), &found), ["10.244.1.0/24 Via(192.0.2.2)"]);
        let held = wanted(
            &own,
            &links(),
            &["10.244.1.0/24", "10.244.7.0/24"].map(|pods| node(json!({}), json!(pods), "192.0.2.9")),
        );
        let all = ["10.244.7.0/24 gone", "10.244.1.0/24 Via(192.0.2.2)"];
        assert_eq!(told(&held, &found), all);
        assert!(told(&found, &found).is_empty());
    }

    #[test]
    fn behind_a_router_they_are_reached_through_the_tunnel() {
        let far = node(json!({}), json!("10.244.1.0/24"), "198.51.100.2");
        let found = wanted(&["192.0.2.1".parse().expect("an address")], &links(), [&far]);
        assert_eq!(told(&Routes::new(), &found), ["10.244.1.0/24 Tunnel(198.51.100.2)"]);
    }

    #[test]
    fn both_families_have_ways() {
        let own = ["192.0.2.1", "2001:db8::1"].map(|text| text.parse().expect("an address"));
        let node = |spec: Value, addresses: &[&str]| -> Node {
            let addresses: Vec<Value> =
                addresses.iter().map(|address| json!({"type": "InternalIP", "address": address})).collect();
            from_value(json!({"metadata": {}, "spec": spec, "status": {"addresses": addresses}})).expect("a node")
        };
        let both = json!({"podCIDR": "10.244.1.0/24", "podCIDRs": ["10.244.1.0/24", "fd00:244:0:1::/64"]});
        let nodes = [
            node(json!({"podCIDRs": ["10.244.0.0/24", "fd00:244::/64"]}), &["192.0.2.1", "2001:db8::1"]),
            node(both, &["192.0.2.2", "2001:db8::2"]),
            // No way without an address of the family.
            node(json!({"podCIDRs": ["10.244.2.0/24", "fd00:244:0:2::/64"]}), &["192.0.2.3"]),
        ];
        let found = wanted(&own, &links(), &nodes);
        let all =
            ["10.244.1.0/24 Via(192.0.2.2)", "10.244.2.0/24 Via(192.0.2.3)", "fd00:244:0:1::/64 Via(2001:db8::2)"];
        assert_eq!(told(&Routes::new(), &found), all);
        assert_eq!(wanted(&own[..1], &[], &nodes).len(), 2, "a node with one family goes no way of the other");
    }
}
