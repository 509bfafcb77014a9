//! The rules of one policy in one direction.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use k8s_openapi::api::networking::v1::{IPBlock, NetworkPolicyPeer, NetworkPolicyPort, NetworkPolicySpec};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::budget::{Budget, Spent};
use super::objects::{Choice, Member, Members};
use crate::node::{Cidr, Family};
use crate::observed::{Protocol, everybody};
use crate::table::kind;

/// Exceptions that are conditions of their own; more are one set. The kernel takes a rule of 62 such at most.
const EXCEPTIONS_MAX: usize = 16;
/// Pairs of a peer and a port that get a rule each; with more, the peers are a chain, and the ports another.
const PAIRS_MAX: usize = 64;
/// What it costs to sort an address in among others, and to write it down.
const LOOKS_TO_SPELL: usize = 2;

/// A direction, as the selected pod sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Side {
    Ingress,
    Egress,
}

impl Side {
    /// As policies call it.
    pub(super) fn kind(self) -> &'static str {
        match self {
            Self::Ingress => "Ingress",
            Self::Egress => "Egress",
        }
    }

    /// As chains call it.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Ingress => "ingress",
            Self::Egress => "egress",
        }
    }

    /// What a selected pod's chain begins with.
    pub(super) fn pod(self) -> &'static str {
        match self {
            Self::Ingress => "to",
            Self::Egress => "from",
        }
    }

    /// Where a packet has the selected pod's address.
    pub(super) fn own(self, family: Family) -> &'static str {
        match (self, family) {
            (Self::Ingress, Family::V4) => "ip daddr",
            (Self::Egress, Family::V4) => "ip saddr",
            (Self::Ingress, Family::V6) => "ip6 daddr",
            (Self::Egress, Family::V6) => "ip6 saddr",
        }
    }

    /// Where it has the other's.
    pub(super) fn other(self, family: Family) -> &'static str {
        match self {
            Self::Ingress => Self::Egress.own(family),
            Self::Egress => Self::Ingress.own(family),
        }
    }
}

/// Rules that accept.
#[derive(Debug, Default)]
pub(super) struct Rules {
    pub(super) rules: Vec<String>,
    /// Chains that they lead to, with their rules; each stands before those that name it.
    pub(super) chains: Vec<(String, Vec<String>)>,
}

/// Names of sets by their type and elements. Many policies mean the same pods, and share the set of the first.
pub(super) type Sets = BTreeMap<(String, String), String>;

/// Writes the rules of one namespace's policies.
pub(super) struct Writer<'a> {
    pub(super) family: Family,
    pub(super) namespace: &'a str,
    pub(super) members: &'a Members<'a>,
    pub(super) sets: &'a mut Sets,
    pub(super) budget: Budget,
}

impl Writer<'_> {
    pub(super) fn rules(
        &mut self,
        side: Side,
        chain: &str,
        spec: &NetworkPolicySpec,
        selected: &[&Member<'_>],
    ) -> Result<Rules, Spent> {
        // Each pod's chain jumps here.
        self.budget.rules(selected.len())?;
        let (ingress, egress) = (spec.ingress.iter().flatten(), spec.egress.iter().flatten());
        let allowed: Vec<_> = match side {
            Side::Ingress => ingress.map(|rule| (rule.from.as_deref(), rule.ports.as_deref())).collect(),
            Side::Egress => egress.map(|rule| (rule.to.as_deref(), rule.ports.as_deref())).collect(),
        };
        let mut rules = Rules::default();
        for (index, (peers, ports)) in allowed.into_iter().enumerate() {
            let name = format!("{chain}/{index}");
            let whom = self.whom(side, &name, peers.unwrap_or_default())?;
            let ports = self.ports(side, &name, ports.unwrap_or_default(), selected)?;
            let then: Vec<String> = ports.iter().map(|port| format!("{port}accept")).collect();
            if whom.len() * then.len() <= PAIRS_MAX {
                rules.rules.extend(self.pairs(&whom, &then)?);
                continue;
            }
            self.budget.rules(1 + then.len())?;
            // By `goto` a packet for none of the ports returns behind the `jump`, not to the next peer that it is of.
            let peers = self.pairs(&whom, &[format!("goto {name}")])?;
            let of_peers = format!("{name}/peers");
            rules.rules.push(format!("jump {of_peers}"));
            rules.chains.extend([(name, then), (of_peers, peers)]);
        }
        Ok(rules)
    }

    /// A rule for each condition with each ending, paid for.
    fn pairs(&mut self, whom: &[String], then: &[String]) -> Result<Vec<String>, Spent> {
        let rules = whom.iter().flat_map(|whom| then.iter().map(move |then| format!("{whom}{then}")));
        rules.map(|rule| self.budget.rule(&rule).map(|()| rule)).collect()
    }

    /// Conditions on the other's address, one of which must hold; without peers there is none.
    fn whom(&mut self, side: Side, name: &str, peers: &[NetworkPolicyPeer]) -> Result<Vec<String>, Spent> {
        if peers.is_empty() {
            return Ok(vec![String::new()]);
        }
        let (mut whom, mut addresses) = (Vec::new(), BTreeSet::new());
        for peer in peers {
            match &peer.ip_block {
                Some(range) => whom.extend(block((side, self.family), range)),
                None => addresses.extend(self.addresses(peer)?),
            }
        }
        if !addresses.is_empty() {
            let set = self.set(name, kind(self.family).to_owned(), addresses.iter().map(ToString::to_string))?;
            whom.push(format!("{} @{set} ", side.other(self.family)));
        }
        Ok(whom)
    }

    /// Of the pods that a peer's selectors mean.
    fn addresses(&mut self, peer: &NetworkPolicyPeer) -> Result<Vec<IpAddr>, Spent> {
        let namespaces = match &peer.namespace_selector {
            None => vec![self.members.of(self.namespace)],
            Some(selector) => {
                let (choice, all) = (Choice::of(Some(selector)), self.members.by_namespace());
                self.budget.looks(choice.looks * all.len())?;
                all.filter(|(labels, _)| choice.means(labels)).map(|(_, pods)| pods).collect()
            }
        };
        let choice = Choice::of(peer.pod_selector.as_ref());
        self.budget.looks(choice.looks * namespaces.iter().map(|pods| pods.len()).sum::<usize>())?;
        Ok(namespaces.into_iter().flatten().filter(|pod| choice.means(pod.labels)).map(|pod| pod.address).collect())
    }

    /// Conditions on the port that is called, one of which must hold; without ports there is none.
    fn ports(
        &mut self,
        side: Side,
        name: &str,
        ports: &[NetworkPolicyPort],
        selected: &[&Member<'_>],
    ) -> Result<Vec<String>, Spent> {
        if ports.is_empty() {
            return Ok(vec![String::new()]);
        }
        let mut conditions = Vec::new();
        for (index, port) in ports.iter().enumerate() {
            let Some(protocol) = Protocol::read(port.protocol.as_deref()) else { continue };
            match &port.port {
                None => conditions.push(format!("meta l4proto {protocol} ")),
                Some(IntOrString::Int(first)) => {
                    let last = port.end_port.filter(|last| last > first).map(|last| format!("-{last}"));
                    conditions.push(format!("{protocol} dport {first}{} ", last.unwrap_or_default()));
                }
                Some(IntOrString::String(port)) => {
                    // Named ports are those of whoever is called.
                    let called = match side {
                        Side::Ingress => selected.to_vec(),
                        Side::Egress => self.members.all().collect(),
                    };
                    conditions.extend(self.named_port(&format!("{name}/{index}"), (port, protocol), &called)?);
                }
            }
        }
        Ok(conditions)
    }

    /// The condition for a port that some pods know by a name; `None` if none does.
    fn named_port(
        &mut self,
        name: &str,
        (port, protocol): (&str, Protocol),
        called: &[&Member<'_>],
    ) -> Result<Option<String>, Spent> {
        self.budget.looks(called.len())?;
        let places: BTreeSet<_> =
            called.iter().filter_map(|pod| Some((pod.address, pod.port(port, protocol)?))).collect();
        if places.is_empty() {
            return Ok(None);
        }
        let elements = places.iter().map(|(pod, port)| format!("{pod} . {port}"));
        let set = self.set(name, format!("{} . inet_service", kind(self.family)), elements)?;
        Ok(Some(format!("meta l4proto {protocol} {} . th dport @{set} ", Side::Ingress.own(self.family))))
    }

    /// The name of the set of these elements, which is `name` if there was none.
    fn set(&mut self, name: &str, kind: String, elements: impl Iterator<Item = String>) -> Result<String, Spent> {
        let elements: Vec<String> = elements.collect();
        self.budget.looks(LOOKS_TO_SPELL * elements.len())?;
        let content = (kind, elements.join(", "));
        if !self.sets.contains_key(&content) {
            self.budget.set(&content.1)?;
        }
        Ok(self.sets.entry(content).or_insert_with(|| name.to_owned()).clone())
    }
}

/// A range without its exceptions; `None` if it has no address of the family.
fn block((side, family): (Side, Family), block: &IPBlock) -> Option<String> {
    let field = side.other(family);
    let read = |text: &str| text.parse().ok().filter(|range: &Cidr| range.family() == family);
    let mut text =
        if block.cidr == everybody(family) { String::new() } else { format!("{field} {} ", read(&block.cidr)?) };
    let mut exceptions: Vec<Cidr> = block.except.iter().flatten().filter_map(|except| read(except)).collect();
    if exceptions.len() <= EXCEPTIONS_MAX {
        text.extend(exceptions.iter().map(|except| format!("{field} != {except} ")));
    } else {
        // A set's ranges mustn't overlap. Two ranges are apart, or the first in this order holds the other.
        exceptions.sort();
        exceptions.dedup_by(|inner, outer| outer.contains(inner.first()));
        let all: Vec<String> = exceptions.iter().map(ToString::to_string).collect();
        text += &format!("{field} != {{ {} }} ", all.join(", "));
    }
    Some(text)
}
