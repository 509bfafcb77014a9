//! Fronts: the addresses and ports by which UDP Services are called, and who may answer there.
//!
//! Problem. The kernel asks the rules for a connection's first datagram only. A client that began before its Service had
//!          endpoints, or whose endpoint went while no proxy ran, is led astray for as long as it keeps sending.
//! Idea.    When a front begins to lead somewhere, connections to it that none of its endpoints answers are forgotten.
//!
//! Checked by: the tests below; proxy/node/tests against the kernel.
//! Source: `CleanStaleEntries` in `pkg/proxy/conntrack/cleanup.go`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use crate::node::Family;
use crate::observed::Protocol;
use crate::rule::Action;
use crate::ruleset::{Key, Ruleset, Verdict};

/// An address and a port.
pub type Place = (IpAddr, u16);

/// Fronts with their endpoints.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Fronts(BTreeMap<Place, BTreeSet<Place>>);

impl Fronts {
    /// Those that lead to endpoints in `new` and didn't in `old`; all, if it isn't known what was before.
    ///
    /// O(elements), and nothing is allocated for other protocols.
    pub fn opened(old: Option<&Ruleset>, new: &Ruleset) -> Self {
        let led = |key: &Key| old.and_then(|old| old.elements.get(key)).is_some_and(|was| *was != Verdict::Drop);
        let mut fronts = BTreeMap::new();
        for (key, verdict) in &new.elements {
            match *key {
                Key::Service(address, Protocol::Udp, port) if *verdict != Verdict::Drop && !led(key) => {
                    fronts.insert((address, port), endpoints(new, *key, verdict));
                }
                Key::NodePort(Protocol::Udp, port) if !led(key) => {
                    let front = |address: &IpAddr| ((*address, port), endpoints(new, *key, verdict));
                    fronts.extend(new.node.addresses.iter().map(front));
                }
                _ => {}
            }
        }
        Self(fronts)
    }

    /// Adds some that opened later.
    pub fn extend(&mut self, later: Self) {
        self.0.extend(later.0);
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether one is of that family.
    pub fn has(&self, family: Family) -> bool {
        self.0.keys().any(|(address, _)| Family::of(*address) == family)
    }

    /// Whether a connection was made to one of them, and is answered from elsewhere than its endpoints.
    pub fn is_astray(&self, called: Place, answering: Place) -> bool {
        self.0.get(&called).is_some_and(|endpoints| !endpoints.contains(&answering))
    }
}

/// Where an element may lead, from whichever client.
fn endpoints(ruleset: &Ruleset, key: Key, verdict: &Verdict) -> BTreeSet<Place> {
    let mut found = BTreeSet::new();
    if let (Verdict::Pick(_), Some(first), Some(last)) = (verdict, key.endpoint(0), key.endpoint(u32::MAX)) {
        for (_, verdict) in ruleset.elements.range(first..=last) {
            if let Verdict::Dnat(address, port) = verdict {
                found.insert((*address, *port));
            }
        }
    }
    // Chains lead on in one direction only, or the kernel wouldn't take them.
    let mut chains = if let Verdict::Goto(chain) = verdict { vec![chain] } else { Vec::new() };
    while let Some(chain) = chains.pop() {
        for rule in ruleset.chains.get(chain).into_iter().flatten() {
            match &rule.action {
                Action::Goto(next) => chains.push(next),
                Action::Spread(next) => chains.extend(next),
                Action::Dnat(_, address, port) => found.extend([(*address, *port)]),
                Action::Masquerade | Action::Remember(..) | Action::Drop => {}
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;
    use crate::ruleset::tests::node;

    fn ruleset(protocol: &str, node_port: Option<u16>, endpoints: u8) -> Ruleset {
        with_policy("Cluster", protocol, node_port, endpoints)
    }

    fn with_policy(policy: &str, protocol: &str, node_port: Option<u16>, endpoints: u8) -> Ruleset {
        let service = json!({"metadata": {"namespace": "default", "name": "web"},
            "spec": {"type": if node_port.is_some() { "NodePort" } else { "ClusterIP" }, "clusterIP": "10.96.0.1",
                "externalTrafficPolicy": policy, "ports": [{"port": 53, "protocol": protocol, "nodePort": node_port}]}});
        let endpoints: Vec<Value> = (1..=endpoints).map(|last| json!({"addresses": [pod(last).0]})).collect();
        let slice = json!({"addressType": "IPv4", "endpoints": endpoints, "ports": [{"port": 5353, "protocol": protocol}],
            "metadata": {"namespace": "default", "name": "web", "labels": {"kubernetes.io/service-name": "web"}}});
        let (service, slice) = (from_value(service).expect("a Service"), from_value(slice).expect("a slice"));
        crate::build(&node(false), [&service], [&slice]).ruleset
    }

    fn pod(last: u8) -> Place {
        ([10, 244, 0, last].into(), 5353)
    }

    #[test]
    fn only_endpoints_may_answer() {
        let other = ([10, 96, 0, 1].into(), 54);
        // By elements alone, by a rule for each, by a map in a rule.
        for (policy, endpoints) in [("Cluster", 2), ("Local", 2), ("Local", 12)] {
            let fronts = Fronts::opened(None, &with_policy(policy, "UDP", Some(30_053), endpoints));
            for front in [([10, 96, 0, 1].into(), 53), ([192, 168, 0, 1].into(), 30_053)] {
                assert!((1..=endpoints).all(|last| !fronts.is_astray(front, pod(last))));
                assert!(fronts.is_astray(front, front) && fronts.is_astray(front, pod(endpoints + 1)));
            }
            assert!(!fronts.is_astray(other, other));
        }
    }

    #[test]
    fn the_kernel_is_asked_only_when_a_front_of_udp_opens() {
        let opened = |old: &Ruleset, new: &Ruleset| Vec::from_iter(Fronts::opened(Some(old), new).0.into_keys());
        let [none, one, two] = [0, 1, 2].map(|endpoints| ruleset("UDP", None, endpoints));
        assert_eq!(opened(&none, &one), [([10, 96, 0, 1].into(), 53)]);
        assert_eq!(opened(&one, &two), []);
        assert_eq!(opened(&one, &ruleset("UDP", Some(30_053), 1)), [([192, 168, 0, 1].into(), 30_053)]);
        assert!(Fronts::opened(None, &ruleset("TCP", Some(30_053), 2)).is_empty());
    }
}
