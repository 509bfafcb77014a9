//! Fronts: the addresses and ports by which UDP Services are called, and who may answer there.
//!
//! Problem. The kernel asks the rules for a connection's first datagram only. A client that began before its Service had
//!          endpoints, or whose endpoint went while no proxy ran, is led astray for as long as it keeps sending.
//! Idea.    When a front begins to lead somewhere, connections to it that none of its endpoints answers are forgotten.
//!
//! Checked by: the tests below; proxy/node/tests against the kernel.
//! Source: `CleanStaleEntries` in `pkg/proxy/conntrack/cleanup.go`.

use std::collections::{BTreeMap, BTreeSet};

use crate::element::{Key, Place, Scope};
use crate::node::Family;
use crate::observed::Protocol;
use crate::ruleset::Ruleset;

/// Fronts with their endpoints.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Fronts(BTreeMap<Place, BTreeSet<Place>>);

impl Fronts {
    /// Those that lead to endpoints in `new` and didn't in `old`; all, if it isn't known what was before.
    ///
    /// O(elements), and nothing is allocated for other protocols.
    pub fn opened(old: Option<&Ruleset>, new: &Ruleset) -> Self {
        let mut fronts = BTreeMap::new();
        for key in new.elements.keys() {
            let (Key::Service(Scope::Cluster, front) | Key::Affine(front)) = *key else { continue };
            if front.protocol == Protocol::Udp && new.leads_on(front) && !old.is_some_and(|old| old.leads_on(front)) {
                let addresses = front.address.map_or_else(|| new.node.addresses.clone(), |address| [address].into());
                fronts.extend(addresses.into_iter().map(|address| ((address, front.port), new.endpoints(front))));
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

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;
    use crate::ruleset::tests::node;

    fn ruleset(protocol: &str, node_port: Option<u16>, endpoints: u8) -> Ruleset {
        with_affinity("None", protocol, node_port, endpoints)
    }

    fn with_affinity(affinity: &str, protocol: &str, node_port: Option<u16>, endpoints: u8) -> Ruleset {
        let service = json!({"metadata": {"namespace": "default", "name": "web"},
            "spec": {"type": if node_port.is_some() { "NodePort" } else { "ClusterIP" }, "clusterIP": "10.96.0.1",
                "sessionAffinity": affinity, "ports": [{"port": 53, "protocol": protocol, "nodePort": node_port}]}});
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
        for (affinity, endpoints) in [("None", 2), ("ClientIP", 12)] {
            let fronts = Fronts::opened(None, &with_affinity(affinity, "UDP", Some(30_053), endpoints));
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
