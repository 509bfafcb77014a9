//! The rules of one policy in one direction.

use std::collections::BTreeSet;

use k8s_openapi::api::networking::v1::{IPBlock, NetworkPolicyPeer, NetworkPolicyPort, NetworkPolicySpec};
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::objects::{Member, select, select_namespaces};
use crate::node::{Cidr, Family};
use crate::observed::{Protocol, everybody};
use crate::table::kind;

/// Exceptions that are conditions of their own; more are one set. The kernel takes a rule of 62 such at most.
const EXCEPTIONS_MAX: usize = 16;
/// Pairs of a peer and a port that get a rule each; with more, the ports are a chain of their own.
const PAIRS_MAX: usize = 64;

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

/// Rules that accept, and the sets that they name.
#[derive(Debug, Default)]
pub(super) struct Rules {
    pub(super) rules: Vec<String>,
    /// Chains that they jump to, with their rules.
    pub(super) chains: Vec<(String, Vec<String>)>,
    /// Name, type, elements.
    pub(super) sets: Vec<(String, String, String)>,
}

impl Rules {
    pub(super) fn of(
        (side, family): (Side, Family),
        chain: &str,
        spec: &NetworkPolicySpec,
        namespace: &str,
        selected: &[&Member],
        members: &[Member],
    ) -> Self {
        let mut rules = Self::default();
        let (ingress, egress) = (spec.ingress.iter().flatten(), spec.egress.iter().flatten());
        let allowed: Vec<_> = match side {
            Side::Ingress => ingress.map(|rule| (rule.from.as_deref(), rule.ports.as_deref())).collect(),
            Side::Egress => egress.map(|rule| (rule.to.as_deref(), rule.ports.as_deref())).collect(),
        };
        for (index, (peers, ports)) in allowed.into_iter().enumerate() {
            let set = format!("{chain}/{index}");
            let whom = rules.whom((side, family), &set, peers.unwrap_or_default(), namespace, members);
            // Named ports are those of whoever is called.
            let called: Vec<&Member> = match side {
                Side::Ingress => selected.to_vec(),
                Side::Egress => members.iter().collect(),
            };
            let ports = rules.ports(family, &set, ports.unwrap_or_default(), &called);
            if whom.len() * ports.len() > PAIRS_MAX {
                rules.rules.extend(whom.iter().map(|whom| format!("{whom}jump {set}")));
                rules.chains.push((set, ports.iter().map(|port| format!("{port}accept")).collect()));
                continue;
            }
            for whom in &whom {
                rules.rules.extend(ports.iter().map(|port| format!("{whom}{port}accept")));
            }
        }
        rules
    }

    /// Conditions on the other's address, one of which must hold; without peers there is none.
    fn whom(
        &mut self,
        (side, family): (Side, Family),
        set: &str,
        peers: &[NetworkPolicyPeer],
        namespace: &str,
        members: &[Member],
    ) -> Vec<String> {
        if peers.is_empty() {
            return vec![String::new()];
        }
        let blocks = peers.iter().filter_map(|peer| block((side, family), peer.ip_block.as_ref()?));
        let mut whom: Vec<String> = blocks.collect();
        let of_peer = |peer: &NetworkPolicyPeer| -> Vec<&Member> {
            let pods = peer.pod_selector.as_ref();
            match &peer.namespace_selector {
                _ if peer.ip_block.is_some() => Vec::new(),
                Some(selector) => select(pods, select_namespaces(selector, members).into_iter()),
                None => select(pods, members.iter().filter(|member| member.namespace == namespace)),
            }
        };
        let addresses: BTreeSet<_> = peers.iter().flat_map(of_peer).map(|member| member.address).collect();
        if !addresses.is_empty() {
            let elements: Vec<String> = addresses.iter().map(ToString::to_string).collect();
            self.sets.push((set.to_owned(), kind(family).to_owned(), elements.join(", ")));
            whom.push(format!("{} @{set} ", side.other(family)));
        }
        whom
    }

    /// Conditions on the port that is called, one of which must hold; without ports there is none.
    fn ports(&mut self, family: Family, set: &str, ports: &[NetworkPolicyPort], called: &[&Member]) -> Vec<String> {
        if ports.is_empty() {
            return vec![String::new()];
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
                Some(IntOrString::String(name)) => {
                    let place = |pod: &&Member| Some((pod.address, pod.port(name, protocol)?));
                    let places: BTreeSet<_> = called.iter().filter_map(place).collect();
                    if places.is_empty() {
                        continue;
                    }
                    let elements: Vec<String> = places.iter().map(|(pod, port)| format!("{pod} . {port}")).collect();
                    let set = format!("{set}/{index}");
                    let called = Side::Ingress.own(family);
                    conditions.push(format!("meta l4proto {protocol} {called} . th dport @{set} "));
                    self.sets.push((set, format!("{} . inet_service", kind(family)), elements.join(", ")));
                }
            }
        }
        conditions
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
