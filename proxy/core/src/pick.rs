//! Choosing an endpoint without a chain for each.
//!
//! Problem. Whatever changes, nft reads all chains and the kernel walks them: with one for each endpoint, a change costs as much
//!          as there are endpoints in the cluster.
//! Idea.    Most ports are reached by their clusterIP alone, and remember no clients. Their endpoints are numbered elements of one
//!          map, and a few fixed chains draw a number: below the next power of two, and again if there is no such endpoint.
//!
//! Invariants
//!   P1  Every connection finds an endpoint, also while their number changes.
//!   P2  No endpoint has more than 1/256 beyond its share.

use std::fmt;

use crate::node::Family;
use crate::rule::header;

/// P2: each draw finds an endpoint more often than not.
const DRAWS: usize = 8;
/// Ports with more than 2^16 endpoints have chains of their own.
const BITS_MAX: u32 = 16;

/// One of the chains that draw; `Display` is its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pick(u32);

impl Pick {
    /// The chain for so many endpoints, if there is one.
    pub(crate) fn among(endpoints: usize) -> Option<Self> {
        (1..=1 << BITS_MAX).contains(&endpoints).then(|| Self(endpoints.next_power_of_two().ilog2()))
    }

    /// Below what it draws, one after the other. P1: half as many are surely there, and the first one even if a packet was
    /// sent here just before most of them went.
    fn draws(self) -> Vec<u32> {
        match 1 << self.0 {
            1 => vec![1],
            2 => vec![2, 1],
            bound => [bound; DRAWS].into_iter().chain([bound / 2, 1]).collect(),
        }
    }
}

impl fmt::Display for Pick {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "pick/{}", 1_u32 << self.0)
    }
}

/// All these chains, a line each, for within a table's braces.
pub(crate) fn chains(family: Family) -> String {
    let ip = header(family);
    let draw = |bound| {
        format!("dnat {ip} to {ip} daddr . meta l4proto . th dport . numgen random mod {bound} map @endpoints; ")
    };
    let chain =
        |pick: Pick| format!("\tchain {pick} {{ {}}}\n", pick.draws().into_iter().map(draw).collect::<String>());
    (0..=BITS_MAX).map(Pick).map(chain).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// P1, P2.
    #[test]
    fn all_get_nearly_the_same_share() {
        for endpoints in 1..=1100_u32 {
            let (mut left, mut first) = (1.0, 0.0);
            for bound in Pick::among(endpoints as usize).expect("few").draws() {
                first += left / f64::from(bound);
                left *= 1.0 - f64::from(endpoints.min(bound)) / f64::from(bound);
            }
            assert!(left == 0.0 && first * f64::from(endpoints) <= 1.0 + 1.0 / 256.0, "{endpoints}: {first}");
        }
    }
}
