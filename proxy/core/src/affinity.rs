//! Session affinity without a set and a chain for each endpoint.
//!
//! Problem. A client stays with its endpoint while others come and go, and leaves it at once when that one goes. Numbers won't do:
//!          they shift. Nor will addresses: nft can't look up what a lookup has given, so it couldn't tell one that has gone.
//! Idea.    Each endpoint has a tag, a hash of where it is. The kernel keeps one map from clients to tags, and puts the tag into the
//!          packet's priority on the way to the map of endpoints. A tag that isn't there any more is forgotten, and another drawn.
//!
//! The priority is the one field of 32 bits that means nothing to routing and to others' rules, and only a connection's first packet
//! comes here. As with IPVS, each front remembers its clients for itself.
//!
//! Invariants
//!   A1  The endpoints of a port have different tags, which don't depend on the other endpoints unless two hashes are the same.
//!   A2  A connection finds an endpoint also if its own goes between the two lookups.

use std::collections::BTreeSet;
use std::fmt;
use std::net::IpAddr;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::element::{Place, Way};
use crate::node::Family;
use crate::pick;
use crate::table::header;

/// Clients that are remembered at all, as many as the kernel tracks connections by default; those beyond are spread like new ones.
const CLIENTS_MAX: u32 = 1 << 18;
/// Queues look at a priority's last four bits, which stay zero.
const TAG_STEP: u32 = 16;

/// What an endpoint is remembered by; `Display` is a priority as nft reads it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Tag(pub u32);

impl fmt::Display for Tag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}:{:x}", self.0 >> 16, self.0 & 0xffff)
    }
}

/// A1: the tag of each, in their order.
pub(crate) fn tags(places: &[Place]) -> impl Iterator<Item = Tag> {
    let mut taken = BTreeSet::new();
    places.iter().map(move |(address, port)| {
        let address = match address {
            IpAddr::V4(address) => address.to_ipv6_mapped(),
            IpAddr::V6(address) => *address,
        };
        let [a, b, c, d, ..] = xxh3_64_with_seed(&address.octets(), u64::from(*port)).to_le_bytes();
        let mut tag = u32::from_le_bytes([a, b, c, d]) / TAG_STEP * TAG_STEP;
        while !taken.insert(tag) {
            tag = tag.wrapping_add(TAG_STEP);
        }
        Tag(tag)
    })
}

/// Seconds for which a client is remembered after its last connection began. A rule can't take them from a map, so each has a
/// chain; `Display` is its name.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Period(pub(crate) u32);

impl Period {
    /// The one rule of its chain.
    pub(crate) fn rule(self, ip: &str) -> String {
        format!("update @clients {{ {} timeout {}s : meta priority }}", client(ip), self.0)
    }
}

impl fmt::Display for Period {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "remember/{}", self.0)
    }
}

/// Where a packet says who calls what.
fn client(ip: &str) -> String {
    let fields = format!("{ip} saddr . {ip} daddr . meta l4proto . th dport");
    // nft 1.0.6 updates no map whose key has more than 16 bytes: for IPv6, 64 bits of hashes stand for them.
    let hash = |seed| format!("jhash {fields} mod {} seed {seed}", u32::MAX);
    if ip == header(Family::V4) { fields } else { [1, 2].map(hash).join(" . ") }
}

/// The kernel's memory of clients, for within a table's braces.
pub(crate) fn clients(ip: &str) -> String {
    format!("\tmap clients {{ typeof {} : meta priority; size {CLIENTS_MAX}; flags dynamic, timeout; }}\n", client(ip))
}

/// The maps and chains of one way, for within a table's braces. They begin at `stay`, which returns if there is no endpoint.
pub(crate) fn parts(way: Way, ip: &str) -> String {
    let (front, client, common) = (way.front(ip), client(ip), way.common());
    // Only new clients come here: one chain serves any number of endpoints, at some µs a draw.
    let draw = |bound| format!("meta priority set {front} . numgen random mod {bound} map @{way}tags return; ");
    let draws: String = pick::draws_among_any().map(draw).collect();
    // A2: the second `jump` is for a tag that went just after it was drawn.
    format!(
        "	map {way}tags {{ typeof {front} . numgen random mod 1 : meta priority; }}
	map {way}tagged {{ typeof {front} . meta priority : {ip} daddr . th dport; }}
	chain {way}draw {{ {draws}}}
	chain {way}keep {{
		{front} vmap @{common}periods
		dnat {ip} to {front} . meta priority map @{way}tagged
	}}
	chain {way}redraw {{
		delete @clients {{ {client} : meta priority }}
		jump {way}draw
		goto {way}keep
	}}
	chain {way}stay {{
		meta priority set {client} map @clients jump {way}keep
		jump {way}redraw
		jump {way}redraw
	}}
"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A1.
    #[test]
    fn tags_differ_and_outlast_other_endpoints() {
        let places: Vec<Place> =
            (0..=u16::MAX).map(|at| ([0xfd00, 0, 0, at / 100, 0, 0, 0, at % 100].into(), at)).collect();
        let all: Vec<Tag> = tags(&places).collect();
        assert_eq!(BTreeSet::from_iter(&all).len(), places.len());
        let moved = tags(&places[1000..]).zip(&all[1000..]).filter(|(now, before)| now != *before);
        assert!(moved.count() <= 2);
        // The same hash twice.
        assert_eq!(BTreeSet::from_iter(tags(&[places[0]; 3])).len(), 3);
    }
}
