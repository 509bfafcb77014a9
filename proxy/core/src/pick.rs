//! Choosing an endpoint without a chain for each.
//!
//! Problem. Whatever changes, nft reads all chains and the kernel walks them: with one for each endpoint, a change costs as much
//!          as there are endpoints in the cluster.
//! Idea.    Most ports treat all callers alike. Their endpoints are numbered elements of a map, once for each way to the port, and a few
//!          fixed chains draw a number: below the next power of two, and again if there is no such endpoint.
//!
//! Invariants
//!   P1  Every connection finds an endpoint, also while their number changes.
//!   P2  No endpoint has more than 1/256 beyond its share.

use std::fmt;

use crate::node::Family;
use crate::rule::{Action, Rule, Source, header};

/// P2: each draw finds an endpoint more often than not.
const DRAWS: usize = 8;
const BITS_MAX: u32 = 16;
/// Ports with more have chains of their own.
pub(crate) const ENDPOINTS_MAX: usize = 1 << BITS_MAX;

/// By what a port is called. All but the first are masqueraded, so that answers come back through this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Way {
    ClusterIp,
    /// An external IP, or a load balancer's.
    External,
    NodePort,
}

/// One of the chains that draw; `Display` is its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pick {
    way: Way,
    bits: u32,
}

impl Pick {
    /// The chain for so many endpoints, if there is one.
    pub(crate) fn among(way: Way, endpoints: usize) -> Option<Self> {
        (1..=ENDPOINTS_MAX).contains(&endpoints).then(|| Self { way, bits: endpoints.next_power_of_two().ilog2() })
    }

    /// Below what it draws, one after the other. P1: half as many are surely there, and the first one even if a packet was
    /// sent here just before most of them went.
    fn draws(self) -> Vec<u32> {
        match 1 << self.bits {
            1 => vec![1],
            2 => vec![2, 1],
            bound => [bound; DRAWS].into_iter().chain([bound / 2, 1]).collect(),
        }
    }

    fn rules(self, family: Family) -> String {
        let ip = header(family);
        let masquerade = Rule::new(Source::Any, Action::Masquerade);
        let draws = |called: &str, map: &str| -> String {
            let draw = |bound| format!("dnat {ip} to {called} . numgen random mod {bound} map @{map}; ");
            self.draws().into_iter().map(draw).collect()
        };
        match self.way {
            Way::ClusterIp => draws(&format!("{ip} daddr . meta l4proto . th dport"), "endpoints"),
            Way::External => format!("{masquerade}; goto {}; ", Self { way: Way::ClusterIp, ..self }),
            Way::NodePort => format!("{masquerade}; {}", draws("meta l4proto . th dport", "node-endpoints")),
        }
    }
}

impl fmt::Display for Pick {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let way = match self.way {
            Way::ClusterIp => "",
            Way::External => "external-",
            Way::NodePort => "node-",
        };
        write!(f, "{way}pick/{}", 1_u32 << self.bits)
    }
}

/// All these chains, a line each, for within a table's braces.
pub(crate) fn chains(family: Family) -> String {
    let of = |way| (0..=BITS_MAX).map(move |bits| Pick { way, bits });
    let all = [Way::ClusterIp, Way::External, Way::NodePort].into_iter().flat_map(of);
    all.map(|pick| format!("\tchain {pick} {{ {}}}\n", pick.rules(family))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// P1, P2.
    #[test]
    fn all_get_nearly_the_same_share() {
        for endpoints in 1..=1100_u32 {
            let (mut left, mut first) = (1.0, 0.0);
            for bound in Pick::among(Way::ClusterIp, endpoints as usize).expect("few").draws() {
                first += left / f64::from(bound);
                left *= 1.0 - f64::from(endpoints.min(bound)) / f64::from(bound);
            }
            assert!(left == 0.0 && first * f64::from(endpoints) <= 1.0 + 1.0 / 256.0, "{endpoints}: {first}");
        }
    }
}
