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
//!   P5  What one namespace's policies cost is bounded. Its youngest that are beyond that isolate, and allow nothing.
//! Checked by: policy/tests.rs; proxy/node/tests against the kernel.
//!
//! Each family of addresses has its own table. Neighbours on one bridge find each other by ICMPv6, which no policy means.
//!
//! A pod is isolated from its first packet, so before the API has heard of its address: see [`Starting`]. And to its last: see
//! [`Lingering`].
//!
//! Source: `networking/v1` NetworkPolicySpec.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::net::IpAddr;

use k8s_openapi::api::core::v1::{Namespace, Pod};
use k8s_openapi::api::networking::v1::{NetworkPolicy, NetworkPolicySpec};

use crate::node::Family;
use crate::observed::place;
use crate::table::kind;
use budget::{Budget, Spent};
pub use lingering::Lingering;
pub use objects::is_alike;
use objects::{Choice, Member, Members};
use rules::{Rules, Sets, Side, Writer};
pub use starting::Starting;

mod budget;
mod lingering;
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

/// A family's table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Script {
    /// For nft.
    pub text: String,
    /// Namespace and name of the policies of which a direction allows nothing (P5).
    pub too_costly: BTreeSet<(String, String)>,
}

/// The script that makes a family's table for the pods of one node, whatever it held.
///
/// O(policies + pods + what the peers of policies that concern this node select from).
pub fn script<'a>(
    node: &str,
    family: Family,
    policies: impl IntoIterator<Item = &'a NetworkPolicy>,
    pods: impl IntoIterator<Item = &'a Pod>,
    namespaces: impl IntoIterator<Item = &'a Namespace>,
) -> Script {
    let members = Members::new(node, family, pods, namespaces);
    let mut policies: Vec<&NetworkPolicy> = policies.into_iter().collect();
    policies.sort_by_key(|policy| {
        let metadata = &policy.metadata;
        (&metadata.namespace, &metadata.creation_timestamp, &metadata.name)
    });
    let (mut table, mut sets, pods) = (Table::default(), Sets::new(), members.all().count());
    for policies in policies.chunk_by(|a, b| a.metadata.namespace == b.metadata.namespace) {
        let namespace = policies.first().map_or("", |policy| place(&policy.metadata).0);
        let here: Vec<&Member<'_>> = members.of(namespace).iter().filter(|member| member.is_here).collect();
        let mut writer = Writer { family, namespace, members: &members, sets: &mut sets, budget: Budget::among(pods) };
        policies.iter().enumerate().for_each(|(index, policy)| table.add(&mut writer, index, policy, &here));
    }
    Script { text: table.to_script(family, &sets), too_costly: table.too_costly }
}

/// The directions in which a policy isolates.
fn sides(spec: &NetworkPolicySpec) -> impl Iterator<Item = Side> {
    let types = spec.policy_types.as_deref().unwrap_or_default();
    [Side::Ingress, Side::Egress].into_iter().filter(move |side| match side {
        _ if !types.is_empty() => types.iter().any(|kind| kind == side.kind()),
        Side::Ingress => true,
        Side::Egress => spec.egress.is_some(),
    })
}

/// What the table is made of, beside its sets.
#[derive(Default)]
struct Table {
    /// Chains of policies.
    rules: Vec<(String, Rules)>,
    /// The chains that judge a pod's traffic, by direction and address.
    pods: BTreeMap<(Side, IpAddr), BTreeSet<String>>,
    too_costly: BTreeSet<(String, String)>,
}

impl Table {
    /// Adds the policy that is the `index`th of its namespace, whose pods on this node are `here`.
    fn add(&mut self, writer: &mut Writer<'_>, index: usize, policy: &NetworkPolicy, here: &[&Member<'_>]) {
        let Some(spec) = policy.spec.as_ref().filter(|_| !here.is_empty()) else { return };
        let choice = Choice::of(spec.pod_selector.as_ref());
        let selected: Vec<&Member<'_>> = here.iter().copied().filter(|pod| choice.means(pod.labels)).collect();
        let (namespace, name) = place(&policy.metadata);
        let short: String = name.chars().take(NAME_BYTES_MAX).collect();
        for side in sides(spec).filter(|_| !selected.is_empty()) {
            let chain = format!("{}/{namespace}/{short}/{index}", side.name());
            let rules = writer.rules(side, &chain, spec, &selected);
            for pod in &selected {
                self.pods.entry((side, pod.address)).or_default().extend(rules.is_ok().then(|| chain.clone()));
            }
            match rules {
                Ok(rules) => self.rules.push((chain, rules)),
                Err(Spent) => self.too_costly.extend([(namespace.to_owned(), name.to_owned())]),
            }
        }
    }

    /// Everything is made before it is named.
    fn to_script(&self, family: Family, sets: &Sets) -> String {
        let table = table(family);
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
        for ((kind, elements), set) in sets {
            line(format_args!("add set {table} {set} {{ type {kind}; }}"));
            line(format_args!("add element {table} {set} {{ {elements} }}"));
        }
        for (chain, rules) in &self.rules {
            line(format_args!("add chain {table} {chain}"));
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
