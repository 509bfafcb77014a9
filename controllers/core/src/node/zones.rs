//! Which nodes that aren't ready are given up, so that their pods leave.
//!
//! Problem. When many nodes fall silent at once, it is more likely the way to them that failed. To evict all their pods would make
//!          an outage of it.
//! Idea.    Nodes of a zone are given up one after the other, and the more slowly the more of them aren't ready.
//!
//! Invariants
//!   Z1  While no node at all is ready, none is given up.
//! Source: `pkg/controller/nodelifecycle` (`handleDisruption`, `ComputeZoneState`), with upstream's default rates.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::Node;

use super::{evicting, is_of_health, ready_status, zone_of};

const PAUSE_MS: u64 = 10_000;
/// In a large zone that is unhealthy; in a small one no node is given up then.
const SLOW_PAUSE_MS: u64 = 100_000;
const SMALL_ZONE_NODES_MAX: usize = 50;
const UNHEALTHY_PERCENT: usize = 55;

/// What was decided at the last survey.
#[derive(Debug, Default)]
pub struct Zones {
    given_up: BTreeSet<String>,
    /// When each zone last lost a node.
    last_ms: BTreeMap<String, u64>,
}

fn is_down(node: &Node) -> bool {
    ready_status(node) != Some("True")
}

/// The time between two nodes of a zone; `None`: for ever.
fn pause_ms(down: usize, all: usize) -> Option<u64> {
    // A zone that is down as a whole, while others aren't, is left as usual.
    let is_unhealthy = down > 2 && down < all && down * 100 >= all * UNHEALTHY_PERCENT;
    if is_unhealthy { (all > SMALL_ZONE_NODES_MAX).then_some(SLOW_PAUSE_MS) } else { Some(PAUSE_MS) }
}

impl Zones {
    /// Whether a node's pods are to leave.
    pub fn is_given_up(&self, node: &str) -> bool {
        self.given_up.contains(node)
    }

    /// Looks at all nodes, first and then every few seconds; `now_ms` is of a clock that nobody sets.
    pub fn survey(&mut self, nodes: &[Arc<Node>], now_ms: u64) {
        let before = std::mem::take(&mut self.given_up);
        if nodes.iter().all(|node| is_down(node)) {
            return; // Z1
        }
        let mut zones: BTreeMap<&str, Vec<&Node>> = BTreeMap::new();
        nodes.iter().for_each(|node| zones.entry(zone_of(node).unwrap_or_default()).or_default().push(node));
        self.last_ms.retain(|zone, _| zones.contains_key(zone.as_str()));
        let name = |node: &Node| node.metadata.name.clone().unwrap_or_default();
        for (zone, nodes) in zones {
            let was_given_up = |node: &&Node| before.contains(&name(node)) || evicting(node).any(is_of_health);
            let (lost, waiting): (Vec<&Node>, Vec<&Node>) =
                nodes.iter().copied().filter(|node| is_down(node)).partition(was_given_up);
            let pause = pause_ms(lost.len() + waiting.len(), nodes.len());
            let is_time = pause.is_some_and(|pause| self.last_ms.get(zone).is_none_or(|last| now_ms >= last + pause));
            self.given_up.extend(lost.into_iter().map(name));
            if let Some(next) = waiting.into_iter().map(name).min().filter(|_| is_time) {
                self.given_up.insert(next);
                self.last_ms.insert(zone.to_owned(), now_ms);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    /// How many are given up after 0, 5, 10 and 100 seconds, if so many of all are down.
    fn given_up(down: usize, all: usize) -> [usize; 4] {
        let node = |number: usize| {
            let ready = json!({"type": "Ready", "status": if number < down { "Unknown" } else { "True" }});
            from_value(json!({"metadata": {"name": number.to_string()}, "status": {"conditions": [ready]}}))
                .expect("a Node")
        };
        let (nodes, mut zones): (Vec<_>, _) = ((0..all).map(node).collect(), Zones::default());
        [0, 5000, 10_000, 100_000].map(|now| {
            zones.survey(&nodes, now);
            zones.given_up.len()
        })
    }

    #[test]
    fn the_more_are_down_the_fewer_are_given_up() {
        assert_eq!(given_up(5, 10), [1, 1, 2, 3]);
        assert_eq!(given_up(60, 100), [1, 1, 1, 2]);
        assert_eq!(given_up(6, 10), [0; 4]);
        assert_eq!(given_up(2, 2), [0; 4], "Z1");
    }
}
