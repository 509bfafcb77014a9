//! Choosing an endpoint without a chain for each.
//!
//! Problem. Whatever changes, nft reads all chains and the kernel walks them: with one for each endpoint, a change costs as much
//!          as there are endpoints in the cluster.
//! Idea.    Endpoints are numbered elements of a map, once for each front, and a few fixed chains draw a number: below the next
//!          power of two, and again if there is no such endpoint.
//!
//! Invariants
//!   P1  Every connection finds an endpoint, also while their number changes.
//!   P2  No endpoint has more than 1/256 beyond its share.

use std::fmt;

use crate::element::Way;

/// P2: each draw finds an endpoint more often than not.
const DRAWS: usize = 8;
const BITS_MAX: u32 = 16;
/// Of more, only so many are called.
pub(crate) const ENDPOINTS_MAX: usize = 1 << BITS_MAX;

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
}

impl fmt::Display for Pick {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}pick/{}", self.way, 1_u32 << self.bits)
    }
}

/// Below what to draw if it isn't known how many endpoints there are. Draws below larger bounds find one less often, but as
/// evenly, so that fewer are needed of each.
pub(crate) fn draws_among_any() -> impl Iterator<Item = u32> {
    let times = |bits| if bits + 2 > BITS_MAX { DRAWS } else { DRAWS / 2 + 1 };
    (2..=BITS_MAX).rev().flat_map(move |bits| vec![1 << bits; times(bits)]).chain([2, 1])
}

/// The maps and chains of one way, a line each, for within a table's braces.
pub(crate) fn parts(way: Way, ip: &str) -> String {
    let front = way.front(ip);
    let draw = |bound| format!("dnat {ip} to {front} . numgen random mod {bound} map @{way}endpoints; ");
    let chain =
        |pick: Pick| format!("\tchain {pick} {{ {}}}\n", pick.draws().into_iter().map(draw).collect::<String>());
    let chains: String = (0..=BITS_MAX).map(|bits| chain(Pick { way, bits })).collect();
    format!(
        "	map {way}services {{ typeof {front} : verdict; }}
	map {way}endpoints {{ typeof {front} . numgen random mod 1 : {ip} daddr . th dport; }}
{chains}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::element::Scope;

    /// P1, P2.
    #[test]
    fn all_get_nearly_the_same_share() {
        let way = Way { by_node_port: false, scope: Scope::Cluster };
        for endpoints in 1..=1_u32 << BITS_MAX {
            for draws in [Pick::among(way, endpoints as usize).expect("few").draws(), draws_among_any().collect()] {
                let (mut left, mut first) = (1.0, 0.0);
                for bound in draws {
                    first += left / f64::from(bound);
                    left *= 1.0 - f64::from(endpoints.min(bound)) / f64::from(bound);
                }
                assert!(left == 0.0 && first * f64::from(endpoints) <= 1.0 + 1.0 / 256.0, "{endpoints}: {first}");
            }
        }
    }
}
