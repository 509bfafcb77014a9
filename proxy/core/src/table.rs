//! The table's fixed parts: all its rules. Services only ever add elements.
//!
//! The filters stand after the translation of destinations (priority -100): what still has a clusterIP then belongs to
//! no port, or to one without endpoints. Only a connection's first packet passes the `nat` chains.

use crate::element::{Scope, Way};
use crate::node::{Family, Node};
use crate::{affinity, pick};

/// The bit of a packet's mark that asks for masquerading, the one that kube-proxy uses.
const MARK: &str = "0x4000";

/// A family's table; nothing outside it is ever touched.
pub(crate) fn table(family: Family) -> &'static str {
    match family {
        Family::V4 => "ip keelson",
        Family::V6 => "ip6 keelson",
    }
}

/// Where nft finds a family's addresses in a packet.
pub(crate) fn header(family: Family) -> &'static str {
    match family {
        Family::V4 => "ip",
        Family::V6 => "ip6",
    }
}

/// How nft calls the type of a family's addresses.
pub(crate) fn kind(family: Family) -> &'static str {
    match family {
        Family::V4 => "ipv4_addr",
        Family::V6 => "ipv6_addr",
    }
}

/// The script that removes a family's table, whether or not it is there.
pub fn removal(family: Family) -> String {
    let table = table(family);
    format!("add table {table}\ndelete table {table}\n")
}

/// The script that makes the table anew, without elements.
pub(crate) fn bare(node: &Node) -> String {
    let addresses: Vec<String> = node.addresses.iter().map(ToString::to_string).collect();
    let addresses =
        if addresses.is_empty() { String::new() } else { format!(" elements = {{ {} }};", addresses.join(", ")) };
    let (pods, family) = (node.pods, node.family());
    let (removal, table, ip, kind) = (removal(family), table(family), header(family), kind(family));
    let parts =
        [affinity::clients(ip), ports(node, false), ports(node, true), masquerading(node), refusals(node)].concat();
    // nft 1.0.6 can't look for `meta l4proto` among ranges. Behind one of IPv6's extensions nobody is allowed, then.
    let protocol = if family == Family::V4 { "ip protocol" } else { "ip6 nexthdr" };
    format!(
        "{removal}table {table} {{
	set cluster-ips {{ type {kind}; }}
	set node-ips {{ type {kind};{addresses} }}
	set walled {{ type {kind} . inet_proto . inet_service; }}
	set allowed {{ type {kind} . inet_proto . inet_service . {kind}; flags interval; }}
{parts}	chain services {{
		{ip} daddr @cluster-ips {ip} saddr != {pods} meta mark set meta mark or {MARK}
		{ip} daddr . meta l4proto . th dport @walled {ip} daddr . {protocol} . th dport . {ip} saddr != @allowed drop
		jump ports
		{ip} daddr @node-ips jump node-ports
	}}
	chain nat-prerouting {{
		type nat hook prerouting priority -100;
		jump services
	}}
	chain nat-output {{
		type nat hook output priority -100;
		jump services
	}}
}}"
    )
}

/// From a front to an endpoint: for those that have an address, or for node ports.
///
/// Under the policy Local pods and the node itself still reach all endpoints. Source: kube-proxy, "short-circuit pod traffic"
/// and "short-circuit local traffic".
fn ports(node: &Node, by_node_port: bool) -> String {
    let (pods, ip) = (node.pods, header(node.family()));
    let [any, local] = [Scope::Cluster, Scope::Local].map(|scope| Way { by_node_port, scope });
    let front = any.front(ip);
    let parts = [any, local].map(|way| pick::parts(way, ip) + &affinity::parts(way, ip)).concat();
    format!(
        "	set {any}refused {{ typeof {front}; }}
	set {any}masqueraded {{ typeof {front}; }}
	set {any}kept-local {{ typeof {front}; }}
	set {any}affine {{ typeof {front}; }}
	map {any}periods {{ typeof {front} : verdict; }}
{parts}	chain {local}ports {{
		fib saddr type local meta mark set meta mark or {MARK} return
		{front} vmap @{local}services
		{front} @{any}affine jump {local}stay
		drop
	}}
	chain {any}ports {{
		{front} @{any}masqueraded meta mark set meta mark or {MARK}
		{front} @{any}kept-local {ip} saddr != {pods} jump {local}ports
		{front} vmap @{any}services
		{front} @{any}affine jump {any}stay
	}}
"
    )
}

/// nftables can't compare two fields, so a pod that calls notes its address twice in `hairpins`, and is found there if it was sent
/// to itself. A list of endpoints wouldn't do: one may leave it while a packet is between the two hooks.
fn masquerading(node: &Node) -> String {
    let (pods, ip, kind) = (node.pods, header(node.family()), kind(node.family()));
    let neighbours = format!("\n\t\tct status dnat {ip} saddr {pods} {ip} daddr {pods} masquerade fully-random");
    let neighbours = if node.masquerade_neighbours { neighbours } else { String::new() };
    format!(
        "	set hairpins {{ type {kind} . {kind}; size 65536; flags dynamic, timeout; timeout 1m; }}
	chain nat-postrouting {{
		type nat hook postrouting priority 100;
		meta mark and {MARK} != 0 meta mark set meta mark xor {MARK} masquerade fully-random
		ct status dnat {ip} saddr {pods} update @hairpins {{ {ip} saddr . {ip} saddr }}
		ct status dnat {ip} saddr . {ip} daddr @hairpins masquerade fully-random{neighbours}
	}}
"
    )
}

fn refusals(node: &Node) -> String {
    let ip = header(node.family());
    // It forwards questions: nobody but those who call the Service may have it do so.
    let dns = node.dns.map(|(address, port)| {
        let to_it = format!("{ip} daddr {address} meta l4proto {{ tcp, udp }} th dport {port}");
        format!("\n\t\tct state new {to_it} ct status & dnat == 0 reject")
    });
    let dns = dns.unwrap_or_default();
    format!(
        "	chain refusals {{
		{ip} daddr @cluster-ips reject
		{ip} daddr @node-ips meta l4proto . th dport @node-refused reject
		{ip} daddr . meta l4proto . th dport @refused reject
	}}
	chain filter-input {{
		type filter hook input priority -90;
		ct state new jump refusals{dns}
	}}
	chain filter-forward {{
		type filter hook forward priority -90;
		ct state new jump refusals
	}}
	chain filter-output {{
		type filter hook output priority -90;
		ct state new jump refusals
	}}
"
    )
}
