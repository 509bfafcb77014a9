//! NetworkPolicies: which pods of this node may speak with whom, as a table of its own.
//!
//! Problem. A policy names pods by their labels, which may change at any time, in all namespaces.
//! Idea.    The whole table is written anew and replaced in one transaction: there is nothing in it to lose, and a packet
//!          sees the rules before or after it. Only policies that select a pod of this node are looked at any further.
//!
//! What a packet between a pod and anybody but its own node meets, after Services were translated:
//! ```text
//! forward ─► egress  ─ by source ──────► from/POD ─► egress/POLICY …, accepted or dropped
//!         └► ingress ─ by destination ─► to/POD ───► ingress/POLICY …, accepted or dropped
//! ```
//!
//! Invariants
//!   P1  A pod that no policy selects for a direction isn't in that direction's map.
//!   P2  A selected pod is reached by, and reaches, what one of its policies allows, itself, and its node.
//!   P3  Connections that exist go on: only the first packet is judged.
//!   P4  The same objects give the same text, in whatever order they come.
//! Checked by: policy/tests.rs; proxy/node/tests against the kernel.
//!
//! Each family of addresses has its own table. Neighbours on one bridge find each other by ICMPv6, which no policy means.
//!
//! A pod is isolated from its first packet, so before the API has heard of its address: see [`Starting`].
//!
//! Source: `networking/v1` NetworkPolicySpec.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::net::IpAddr;

use k8s_openapi::api::core::v1::{Namespace, Pod};
use k8s_openapi::api::networking::v1::NetworkPolicy;

use crate::node::Family;
use crate::observed::place;
use crate::table::kind;
pub use objects::is_alike;
use objects::{Member, select};
use rules::{Rules, Side};
pub use starting::Starting;

mod objects;
mod rules;
mod starting;

#[cfg(test)]
mod tests;

/// A family's table; nothing outside it is ever touched.
fn table(family: Family) -> &'static str {
    match family {
        Family::V4 => "ip keelson-policies",
        Family::V6 => "ip6 keelson-policies",
    }
}

/// Bytes of a policy's name in the name of a chain, of which the kernel takes 255.
const NAME_BYTES_MAX: usize = 160;

/// The script that removes a family's table, whether or not it is there.
pub fn removal(family: Family) -> String {
    let table = table(family);
    format!("add table {table}\ndelete table {table}\n")
}

/// The script that makes a family's table for the pods of one node, whatever it held.
///
/// O(policies + pods · peers of policies that concern this node).
pub fn script<'a>(
    node: &str,
    family: Family,
    policies: impl IntoIterator<Item = &'a NetworkPolicy>,
    pods: impl IntoIterator<Item = &'a Pod>,
    namespaces: impl IntoIterator<Item = &'a Namespace>,
) -> String {
    let members = objects::members(node, family, pods, namespaces);
    let mut named: Vec<_> = policies.into_iter().map(|policy| (place(&policy.metadata), policy)).collect();
    named.sort_by_key(|(place, _)| *place);
    let mut table = Table { family, rules: Vec::new(), pods: BTreeMap::new() };
    for (index, ((namespace, name), policy)) in named.into_iter().enumerate() {
        let Some(spec) = &policy.spec else { continue };
        let here = |member: &&Member| member.is_here && member.namespace == namespace;
        let selected: Vec<&Member> = select(spec.pod_selector.as_ref(), members.iter().filter(here));
        if selected.is_empty() {
            continue;
        }
        let short: String = name.chars().take(NAME_BYTES_MAX).collect();
        let types = spec.policy_types.as_deref().unwrap_or_default();
        let is_for = |side: Side| match side {
            _ if !types.is_empty() => types.iter().any(|kind| kind == side.kind()),
            Side::Ingress => true,
            Side::Egress => spec.egress.is_some(),
        };
        for side in [Side::Ingress, Side::Egress].into_iter().filter(|side| is_for(*side)) {
            let chain = format!("{}/{namespace}/{short}/{index}", side.name());
            let rules = Rules::of((side, family), &chain, spec, namespace, &selected, &members);
            selected.iter().for_each(|pod| table.add(side, pod.address, &chain));
            table.rules.push((chain, rules));
        }
    }
    table.to_script()
}

/// What the table is made of.
struct Table {
    family: Family,
    /// Chains of policies.
    rules: Vec<(String, Rules)>,
    /// The chains that judge a pod's traffic, by direction and address.
    pods: BTreeMap<(Side, IpAddr), BTreeSet<String>>,
}

impl Table {
    fn add(&mut self, side: Side, pod: IpAddr, chain: &str) {
        self.pods.entry((side, pod)).or_default().insert(chain.to_owned());
    }

    /// Everything is made before it is named.
    fn to_script(&self) -> String {
        let (family, table) = (self.family, table(self.family));
        let mut text = removal(family);
        if self.pods.is_empty() {
            return text;
        }
        let mut line = |words: std::fmt::Arguments<'_>| {
            // Writing to a string can't fail.
            let _ = text.write_fmt(words);
            text.push('\n');
        };
        line(format_args!("add table {table}"));
        for (chain, rules) in &self.rules {
            line(format_args!("add chain {table} {chain}"));
            for (set, kind, elements) in &rules.sets {
                line(format_args!("add set {table} {set} {{ type {kind}; }}"));
                line(format_args!("add element {table} {set} {{ {elements} }}"));
            }
            for (inner, rules) in &rules.chains {
                line(format_args!("add chain {table} {inner}"));
                rules.iter().for_each(|rule| line(format_args!("add rule {table} {inner} {rule}")));
            }
            for rule in &rules.rules {
                line(format_args!("add rule {table} {chain} {rule}"));
            }
        }
        for ((side, pod), chains) in &self.pods {
            let own = format!("{}/{}", side.pod(), named(*pod));
            line(format_args!("add chain {table} {own}"));
            // Nobody is kept from himself, by way of a Service.
            line(format_args!("add rule {table} {own} {} {pod} accept", side.other(family)));
            for chain in chains {
                line(format_args!("add rule {table} {own} jump {chain}"));
            }
            line(format_args!("add rule {table} {own} drop"));
        }
        // One after the other: what the first accepts, the second still judges.
        for (side, priority) in [(Side::Egress, -80), (Side::Ingress, -79)] {
            let (name, map) = (side.name(), format!("{}-pods", side.name()));
            line(format_args!("add map {table} {map} {{ type {} : verdict; }}", kind(family)));
            for (_, pod) in self.pods.keys().filter(|(of, _)| *of == side) {
                line(format_args!("add element {table} {map} {{ {pod} : goto {}/{} }}", side.pod(), named(*pod)));
            }
            line(format_args!("add chain {table} {name} {{ type filter hook forward priority {priority}; }}"));
            line(format_args!("add rule {table} {name} ct state established,related accept"));
            if family == Family::V6 {
                let neighbours = "icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert }";
                line(format_args!("add rule {table} {name} {neighbours} accept"));
            }
            line(format_args!("add rule {table} {name} {} vmap @{map}", side.own(family)));
        }
        text
    }
}

/// An address as names have it, which can't have colons.
fn named(address: IpAddr) -> String {
    address.to_string().replace(':', ".")
}
