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

/// The tunnel's device.
pub const TUNNEL: &str = "keelson-vxlan";
/// IANA's port for VXLAN-GPE, and room for its headers on links of 1,460 bytes, which some clouds have.
const TUNNEL_SETTINGS: &str = "mtu 1400 type vxlan external gpe dstport 4790";

/// The label of nodes whose pods only say that they run.
const HOLLOW: &str = "keelson.io/hollow";

/// The node's first internal address of a family.
fn address(node: &Node, family: Family) -> Option<IpAddr> {
    let addresses = node.status.as_ref()?.addresses.iter().flatten();
    let internal = addresses.filter(|address| address.type_ == "InternalIP");
    internal.filter_map(|address| address.address.parse().ok()).find(|address| Family::of(*address) == family)
}

/// The ways from the node that has the addresses `own`, of the families of these, and is on these [`links`].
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

/// What `ip -batch` is told so that the kernel has `new` where it had `old`. `protocol` marks the ways as ours.
pub fn commands(old: &Routes, new: &Routes, protocol: u8) -> Vec<String> {
    let gone =
        old.keys().filter(|pods| !new.contains_key(pods)).map(|pods| format!("route del {pods} proto {protocol}"));
    let changed = new.iter().filter(|(pods, by)| old.get(pods) != Some(by));
    let replace = |(pods, way): (&Cidr, &Way)| match way {
        Way::Via(by) => format!("route replace {pods} via {by} proto {protocol}"),
        Way::Tunnel(to) => {
            let ip = crate::rule::header(pods.family());
            // Over IPv6 datagrams without a checksum are dropped (RFC 8200 §8.1).
            format!("route replace {pods} encap {ip} id {protocol} dst {to} csum dev {TUNNEL} proto {protocol}")
        }
    };
    gone.chain(changed.map(replace)).collect()
}

/// Whether some of these ways go through the tunnel.
pub fn need_tunnel(routes: &Routes) -> bool {
    routes.values().any(|way| matches!(way, Way::Tunnel(_)))
}

/// What `ip -batch` is told to make the tunnel on the node that has these ranges of pods. It has their gateways' addresses, so that
/// what the node itself asks through it is answered through it.
pub fn open_tunnel(pods: &[Cidr]) -> Vec<String> {
    let addresses = pods.iter().filter_map(|range| range.nth(1)).map(|own| format!("address add {own} dev {TUNNEL}"));
    [format!("link add {TUNNEL} {TUNNEL_SETTINGS}"), format!("link set {TUNNEL} up")]
        .into_iter()
        .chain(addresses)
        .collect()
}

/// Of all that `ip route show` says, the ranges that no router is needed for.
pub fn links(text: &str) -> Vec<Cidr> {
    let direct = text.lines().filter(|line| line.contains(" dev ") && !line.contains(" via "));
    direct.filter_map(|line| line.split_whitespace().next()?.parse().ok()).collect()
}

/// What `ip route show` says.
pub fn read(text: &str) -> Routes {
    let route = |line: &str| {
        let mut words = line.split_whitespace();
        let pods = words.next()?.parse().ok()?;
        let way = if words.find(|word| matches!(*word, "via" | "dst"))? == "via" { Way::Via } else { Way::Tunnel };
        Some((pods, way(words.next()?.parse().ok()?)))
    };
    text.lines().filter_map(route).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    const SHOWN: &str = "192.0.2.0/24 dev eth0\n198.51.100.0/24 via 192.0.2.254 dev eth0\n2001:db8::/64 dev eth0\n";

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
        let found = wanted(&own, &links(SHOWN), &nodes);
        assert_eq!(commands(&Routes::new(), &found, 75), ["route replace 10.244.1.0/24 via 192.0.2.2 proto 75"]);
        let held = read("10.244.1.0/24 via 192.0.2.9 dev eth0 \n10.244.7.0/24 via 192.0.2.7 dev eth0\n");
        let all = ["route del 10.244.7.0/24 proto 75", "route replace 10.244.1.0/24 via 192.0.2.2 proto 75"];
        assert_eq!(commands(&held, &found, 75), all);
        assert!(commands(&found, &found, 75).is_empty());
    }

    #[test]
    fn behind_a_router_they_are_reached_through_the_tunnel() {
        let far = node(json!({}), json!("10.244.1.0/24"), "198.51.100.2");
        let found = wanted(&["192.0.2.1".parse().expect("an address")], &links(SHOWN), [&far]);
        let told = "route replace 10.244.1.0/24 encap ip id 75 dst 198.51.100.2 csum dev keelson-vxlan proto 75";
        assert_eq!(commands(&Routes::new(), &found, 75), [told]);
        assert_eq!(read("10.244.1.0/24  encap ip id 75 src 0.0.0.0 dst 198.51.100.2 ttl 0 dev keelson-vxlan"), found);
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
        let found = wanted(&own, &links(SHOWN), &nodes);
        let all = [
            "route replace 10.244.1.0/24 via 192.0.2.2 proto 75",
            "route replace 10.244.2.0/24 via 192.0.2.3 proto 75",
            "route replace fd00:244:0:1::/64 via 2001:db8::2 proto 75",
        ];
        assert_eq!(commands(&Routes::new(), &found, 75), all);
        assert_eq!(wanted(&own[..1], &[], &nodes).len(), 2, "a node with one family goes no way of the other");
        let held = read("fd00:244:0:1::/64 via 2001:db8::2 dev eth0 metric 1024 pref medium\n");
        assert_eq!(commands(&held, &found, 75), all[..2]);
    }
}
