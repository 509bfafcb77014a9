//! Addresses of nodes' pods: each node gets a part of each of the cluster's pod networks, for as long as it is there.
//!
//! Invariant I1: no two nodes have one part. Decided upon all nodes, and written over the version that was seen.
//! Source: `pkg/controller/nodeipam/ipam/range_allocator.go`.

use std::collections::HashMap;

use api::cidr::Cidr;
use k8s_openapi::api::core::v1::Node;
use serde_json::json;

use crate::write::{Target, Write};

/// Parts that a network may have, as a power of two: they are looked through one by one.
const PARTS_BITS_MAX: u8 = 16;

/// The pod network of one family.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Network {
    range: Cidr,
    part: u8,
}

impl Network {
    /// A range of which each node gets a part with that prefix.
    ///
    /// # Errors
    /// The range has no such part, or too many of them.
    pub fn new(range: Cidr, part: u8) -> Result<Self, String> {
        let bits = part.checked_sub(range.prefix()).filter(|_| part < range.family().bits());
        match bits {
            None => Err(format!("{range} has no part of /{part} for a node and its pods")),
            Some(bits) if bits > PARTS_BITS_MAX => Err(format!(
                "{range} has more than 2^{PARTS_BITS_MAX} parts of /{part}: choose a smaller range or larger parts"
            )),
            Some(_) => Ok(Self { range, part }),
        }
    }
}

/// Which nodes have which parts of the pod networks.
///
/// A part is taken from when it is promised, not from when the API shows it: other nodes are looked at in between.
#[derive(Debug, Default)]
pub struct Parts {
    networks: Vec<Network>,
    /// By nodes' names; of each network one, or what somebody else gave the node.
    of_nodes: HashMap<String, Vec<Cidr>>,
    /// How many nodes have a part: more than one only if somebody else gave it away.
    taken: HashMap<Cidr, u32>,
    /// Of each network, the number of parts at its beginning that are all taken.
    full_below: Vec<u128>,
}

impl Parts {
    /// All parts of these networks are free.
    #[must_use]
    pub fn new(networks: &[Network]) -> Self {
        Self { networks: networks.to_vec(), full_below: vec![0; networks.len()], ..Self::default() }
    }

    /// Learns which parts a node has, or that it is gone. What was promised to a node that has none yet stays promised.
    pub fn see(&mut self, name: &str, node: Option<&Node>) {
        let parts: Vec<Cidr> = node.into_iter().flat_map(parts_of).filter_map(|part| part.parse().ok()).collect();
        if parts.is_empty() && node.is_some() || self.of_nodes.get(name) == Some(&parts) {
            return;
        }
        self.release(name);
        if !parts.is_empty() {
            self.take(name, parts);
        }
    }

    fn take(&mut self, name: &str, parts: Vec<Cidr>) {
        for part in &parts {
            *self.taken.entry(*part).or_default() += 1;
        }
        self.of_nodes.insert(name.to_owned(), parts);
    }

    fn release(&mut self, name: &str) {
        for part in self.of_nodes.remove(name).unwrap_or_default() {
            let nodes = self.taken.remove(&part).unwrap_or_default().saturating_sub(1);
            if nodes > 0 {
                self.taken.insert(part, nodes);
            } else {
                self.full_below.fill(0);
            }
        }
    }

    /// The first part of a network that nobody has.
    fn free(&mut self, network: usize) -> Option<Cidr> {
        let Network { range, part } = *self.networks.get(network)?;
        let first = self.full_below.get_mut(network)?;
        while let Some(part) = range.part(part, *first) {
            // Nodes may have parts of another size: from before the size was changed, or from somebody else.
            let overlaps = |other: &Cidr| other.contains(part.first()) || part.contains(other.first());
            if !self.taken.contains_key(&part) && !self.taken.keys().any(overlaps) {
                return Some(part);
            }
            *first += 1;
        }
        None
    }

    /// Gives a node without parts of the pod networks the first that are free; nothing if one of the networks has none left.
    pub fn reconcile(&mut self, node: &Node) -> Option<Write> {
        let name = node.metadata.name.as_deref()?;
        if self.networks.is_empty() || parts_of(node).next().is_some() || node.metadata.deletion_timestamp.is_some() {
            return None;
        }
        if !self.of_nodes.contains_key(name) {
            let free: Vec<Cidr> = (0..self.networks.len()).map(|network| self.free(network)).collect::<Option<_>>()?;
            self.take(name, free);
        }
        let parts: Vec<String> = self.of_nodes.get(name)?.iter().map(Cidr::to_string).collect();
        let patch = json!({"metadata": {"resourceVersion": node.metadata.resource_version},
            "spec": {"podCIDR": parts.first(), "podCIDRs": parts}});
        Some(Write::Patch(Target::of::<Node>(&node.metadata), patch))
    }
}

fn parts_of(node: &Node) -> impl Iterator<Item = &str> {
    let spec = node.spec.iter();
    let all = spec.flat_map(|spec| match &spec.pod_cidrs {
        Some(parts) if !parts.is_empty() => parts.as_slice(),
        _ => spec.pod_cidr.as_slice(),
    });
    all.map(String::as_str).filter(|part| !part.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn network(range: &str, part: u8) -> Result<Network, String> {
        Network::new(range.parse().expect("a range"), part)
    }

    fn node(name: &str, parts: &[&str]) -> Node {
        let spec = json!({"podCIDR": parts.first(), "podCIDRs": parts});
        serde_json::from_value(json!({"metadata": {"name": name}, "spec": spec})).expect("a node")
    }

    fn given(parts: &mut Parts, name: &str) -> Option<String> {
        let Write::Patch(_, patch) = parts.reconcile(&node(name, &[]))? else { return None };
        assert_eq!(patch["spec"]["podCIDR"], patch["spec"]["podCIDRs"][0]);
        Some(patch["spec"]["podCIDRs"].to_string())
    }

    /// I1.
    #[test]
    fn a_node_gets_the_first_part_that_is_free() {
        let mut parts = Parts::new(&[network("10.244.0.0/22", 24).expect("a network")]);
        for (name, part) in [("a", "10.244.0.0/24"), ("b", "10.244.2.0/24"), ("c", "100.64.0.0/10")] {
            parts.see(name, Some(&node(name, &[part])));
        }
        assert_eq!(given(&mut parts, "d").as_deref(), Some(r#"["10.244.1.0/24"]"#));
        assert_eq!(given(&mut parts, "e").as_deref(), Some(r#"["10.244.3.0/24"]"#));
        assert_eq!(given(&mut parts, "f"), None, "all are taken");
        parts.see("b", None);
        assert_eq!(given(&mut parts, "f").as_deref(), Some(r#"["10.244.2.0/24"]"#));
        assert!(parts.reconcile(&node("a", &["10.244.0.0/24"])).is_none(), "it has one");
    }

    /// I1.
    #[test]
    fn parts_of_another_size_are_taken_as_well() {
        let mut parts = Parts::new(&[network("10.244.0.0/22", 25).expect("a network")]);
        for (name, part) in [("a", "10.244.0.0/24"), ("b", "10.244.1.64/26")] {
            parts.see(name, Some(&node(name, &[part])));
        }
        assert_eq!(given(&mut parts, "c").as_deref(), Some(r#"["10.244.1.128/25"]"#));
        parts.see("a", None);
        assert_eq!(given(&mut parts, "d").as_deref(), Some(r#"["10.244.0.0/25"]"#));
    }

    /// I1. Nodes join at once, and the API shows what they got only later.
    #[test]
    fn what_is_promised_is_taken() {
        let mut parts = Parts::new(&[network("10.244.0.0/22", 24).expect("a network")]);
        let (first, second) = (given(&mut parts, "a"), given(&mut parts, "b"));
        assert_ne!(first, second);
        parts.see("a", Some(&node("a", &[])));
        assert_eq!(given(&mut parts, "a"), first, "the first write failed");
        parts.see("a", Some(&node("a", &["10.244.0.0/24"])));
        assert_eq!(given(&mut parts, "c").as_deref(), Some(r#"["10.244.2.0/24"]"#));
    }

    #[test]
    fn a_node_gets_a_part_of_each_family_or_none() {
        let networks =
            [network("10.244.0.0/16", 24).expect("a network"), network("fd00:10:244::/63", 64).expect("a network")];
        let mut parts = Parts::new(&networks);
        parts.see("a", Some(&node("a", &["10.244.0.0/24", "fd00:10:244::/64"])));
        let both = r#"["10.244.1.0/24","fd00:10:244:1::/64"]"#;
        assert_eq!(given(&mut parts, "b").as_deref(), Some(both));
        assert_eq!(given(&mut parts, "c"), None, "IPv6 is used up");
    }

    #[test]
    fn parts_must_fit_into_the_range() {
        assert!(network("10.244.0.0/24", 24).is_ok());
        assert!(network("10.244.0.0/25", 24).is_err());
        assert!(network("10.244.0.0/24", 32).is_err(), "no pod would have an address");
        assert!(network("fd00:10:244::/48", 64).is_ok());
        assert!(network("fd00:10::/32", 64).expect_err("too many").contains("more than 2^16"));
    }
}
