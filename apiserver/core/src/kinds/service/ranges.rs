//! Where Services' addresses come from: the ranges of ServiceCIDRs, and until the first is there those that a server was told.
//!
//! Source: KEP-1880 (several ranges); KEP-3070 (a part of each is left to those who choose an address themselves).

use std::net::IpAddr;
use std::ops::Range;

use api::cidr::{Cidr, Family};
use serde_json::Value;

use crate::meta;

/// The name of the ServiceCIDR that servers make of the ranges that they are told.
pub const FIRST_RANGES: &str = "kubernetes";

/// The ranges of one family.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ranges(Vec<Cidr>);

/// Whether Services may get addresses of a ServiceCIDR. One of which no controller has said anything gives them.
fn gives(range: &Value) -> bool {
    let is_unready = |condition: &Value| condition["type"] == "Ready" && condition["status"] != "True";
    !meta::is_deleting(range) && !meta::items(range, "/status/conditions").iter().any(is_unready)
}

fn cidrs(range: &Value) -> impl Iterator<Item = Cidr> {
    meta::items(range, "/spec/cidrs").iter().filter_map(|text| text.as_str()?.parse().ok())
}

/// The offsets that a range gives: neither its first address nor, of IPv4, the one for all.
fn offsets(range: Cidr) -> Range<u128> {
    let all = 1_u128 << range.host_bits();
    1..if range.family() == Family::V4 { all - 1 } else { all }
}

/// The part of them that is drawn from as long as it has any: a sixteenth, and between 16 and 256 addresses, is left.
fn drawn(range: Cidr) -> Range<u128> {
    let Range { start, end } = offsets(range);
    let left = (end / 16).clamp(16, 256);
    if left < end { start + left..end } else { start..end }
}

fn length(offsets: &Range<u128>) -> u128 {
    offsets.end.saturating_sub(offsets.start)
}

impl Ranges {
    /// Those of a family, of all ServiceCIDRs. What a server was `started_with` stands in while [`FIRST_RANGES`] has none of it.
    pub fn of<'a>(family: Family, started_with: &[Cidr], all: impl Iterator<Item = &'a Value> + Clone) -> Self {
        let first = all.clone().filter(|range| meta::name(range) == FIRST_RANGES);
        let stands_in = !first.flat_map(cidrs).any(|range| range.family() == family);
        let mut ranges = Vec::new();
        for range in
            started_with.iter().copied().filter(|_| stands_in).chain(all.filter(|it| gives(it)).flat_map(cidrs))
        {
            if range.family() == family && !ranges.contains(&range) {
                ranges.push(range);
            }
        }
        Self(ranges)
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether one of them gives an address.
    pub fn contains(&self, address: IpAddr) -> bool {
        let is_left_out =
            |range: Cidr| [0, offsets(range).end].into_iter().any(|offset| range.nth(offset) == Some(address));
        self.0.iter().any(|range| range.contains(address) && !is_left_out(*range))
    }

    /// An address by chance, each as likely as any other; `None` if there are none.
    pub fn draw(&self, random: u128) -> Option<IpAddr> {
        let all = self.0.iter().fold(0_u128, |all, range| all.saturating_add(length(&drawn(*range))));
        let mut at = random.checked_rem(all)?;
        for range in &self.0 {
            let offsets = drawn(*range);
            if at < length(&offsets) {
                return range.nth(offsets.start + at);
            }
            at -= length(&offsets);
        }
        None
    }

    /// An address that isn't taken, at last of those that are left to who chooses himself; `None` if all are. It is one of the first
    /// few by chance, or all who look at one time would want the same.
    pub fn free(&self, is_taken: impl Fn(&IpAddr) -> bool, random: usize) -> Option<IpAddr> {
        const FEW: usize = 256;
        let among = |part: fn(Cidr) -> Range<u128>| {
            let all = self.0.iter().flat_map(|range| part(*range).filter_map(|offset| range.nth(offset)));
            let few = Vec::from_iter(all.filter(|ip| !is_taken(ip)).take(FEW));
            Some(few[random.checked_rem(few.len())?])
        };
        among(drawn).or_else(|| among(|range| offsets(range).start..drawn(range).start))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    use serde_json::json;

    fn cidrs(all: &[&str]) -> Vec<Cidr> {
        all.iter().map(|text| text.parse().expect("a range")).collect()
    }

    fn added(cidr: &str, ready: &str) -> Value {
        json!({"spec": {"cidrs": [cidr]}, "status": {"conditions": [{"type": "Ready", "status": ready}]}})
    }

    #[test]
    fn ready_ranges_of_the_family_give_addresses() {
        let mut going = added("10.4.0.0/24", "True");
        going["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into();
        let objects = [
            added("10.2.0.0/24", "True"),
            added("fd00::/112", "True"),
            added("10.3.0.0/24", "False"),
            going,
            added("10.1.0.0/24", "True"),
        ];
        let ranges = Ranges::of(Family::V4, &cidrs(&["10.1.0.0/24", "fd01::/112"]), objects.iter());
        assert_eq!(ranges.0, cidrs(&["10.1.0.0/24", "10.2.0.0/24"]));
        assert!(ranges.contains("10.2.0.9".parse().expect("an address")));
        assert!(!ranges.contains("10.3.0.9".parse().expect("an address")));
    }

    #[test]
    fn nobody_gets_the_address_of_a_network_or_for_all_unless_a_wider_range_gives_it() {
        let gives = |all: &[&str], address: &str| Ranges(cidrs(all)).contains(address.parse().expect("an address"));
        let ends = ["10.1.0.0", "10.1.0.1", "10.1.0.14", "10.1.0.15"];
        assert_eq!(ends.map(|address| gives(&["10.1.0.0/28"], address)), [false, true, true, false]);
        assert!(gives(&["10.1.0.0/28", "10.1.0.0/27"], "10.1.0.15"));
        assert_eq!(["fd00::", "fd00::f"].map(|address| gives(&["fd00::/124"], address)), [false, true]);
    }

    #[test]
    fn addresses_are_drawn_from_the_upper_part_of_all() {
        let ranges = Ranges(cidrs(&["10.1.0.0/24", "10.2.0.0/27"]));
        let all: BTreeSet<IpAddr> = (0..1000).filter_map(|random| ranges.draw(random)).collect();
        // Of 254 addresses 16 are left, and of 30 as many.
        assert_eq!(all.len(), 254 - 16 + 30 - 16);
        assert_eq!(all.first().map(ToString::to_string).as_deref(), Some("10.1.0.17"));
        assert_eq!(all.last().map(ToString::to_string).as_deref(), Some("10.2.0.30"));
        assert_eq!(Ranges(cidrs(&["10.1.0.0/32", "10.1.0.0/31"])).draw(7), None);
        assert!(Ranges(cidrs(&["8000::/1"])).draw(u128::MAX).is_some());
    }

    #[test]
    fn the_last_free_address_is_found() {
        let ranges = Ranges(cidrs(&["10.1.0.0/27", "10.2.0.0/29"]));
        let mut taken = BTreeSet::new();
        assert_ne!(ranges.free(|_| false, 1), ranges.free(|_| false, 2));
        while let Some(ip) = ranges.free(|ip| taken.contains(ip), 7) {
            taken.insert(ip);
        }
        assert_eq!(taken.len(), 30 + 6);
    }
}
