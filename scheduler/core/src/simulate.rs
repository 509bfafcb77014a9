//! Simulations: where pods would go if they came now, by the scheduler's own state with nobody behind it.
//!
//! Bindings and evictions come true at once, and claims get their volumes.

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;

use crate::gangs;
use crate::state::{Act, Seen, State, place, uid};

/// What came of it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Outcome {
    /// The nodes of pods that got one, by `namespace/name`.
    pub placed: BTreeMap<String, String>,
    /// Why others got none.
    pub failed: BTreeMap<String, String>,
    /// Pods that had to go, and for whom.
    pub evicted: BTreeMap<String, String>,
}

/// Lets pods come and decides for them, and for those that waited before, until nothing changes any more.
pub fn simulate(state: &mut State, pods: Vec<Pod>) -> Outcome {
    let mut outcome = Outcome::default();
    for pod in pods {
        let why = match gangs::of(&pod) {
            Some(group) => format!("its group {group} isn't there or has too few pods"),
            None => "it asks for another scheduler".to_owned(),
        };
        outcome.failed.insert(place(&pod), why);
        state.see(Seen::Pod(Box::new(pod)), 0);
    }
    // Pods that others' coming may help are tried again; once nobody came or went since, that is in vain.
    let mut tried_in_vain = std::collections::BTreeSet::new();
    while state.ready(0) {
        // A pod that waits for its group is put aside without a word.
        let Some(act) = state.decide(0) else { continue };
        match act {
            Act::Bind { pod, node, .. } => {
                state.bound(&pod, &node, Ok(None), 0);
                settle(&mut outcome, &pod, node);
                tried_in_vain.clear();
            }
            Act::Promise { pod, node, .. } => {
                settle(&mut outcome, &pod, node);
                tried_in_vain.clear();
            }
            Act::Evict(evict) => {
                let victim = format!("{}/{}", evict.namespace, evict.name);
                outcome.placed.remove(&victim);
                outcome.evicted.insert(victim, place(&evict.preemptor));
                state.see(Seen::PodGone(evict.uid.clone()), 0);
                state.evicted(&evict, true, 0);
                tried_in_vain.clear();
            }
            Act::Tell(tell) => {
                if let Some(why) = outcome.failed.get_mut(&place(&tell.pod)) {
                    why.clone_from(&tell.message);
                }
                if !tried_in_vain.insert(uid(&tell.pod).to_owned()) {
                    break;
                }
            }
            Act::Warn(_) | Act::TellGang(_) | Act::Free(_) | Act::Ask { .. } => {}
        }
    }
    outcome
}

fn settle(outcome: &mut Outcome, pod: &Arc<Pod>, node: String) {
    // Those that waited before aren't asked about.
    if outcome.failed.remove(&place(pod)).is_some() {
        outcome.placed.insert(place(pod), node);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenario::{node, pod};

    #[test]
    fn pods_fill_nodes_and_the_important_have_room() {
        let mut state = State::new("default-scheduler".to_owned());
        for name in ["a", "b"] {
            state.see(Seen::Node(Box::new(node(&[name, "cpu=2"]))), 0);
        }
        state.see(Seen::Pod(Box::new(pod(&["low", "node=a", "cpu=2"]))), 0);
        let pods = (0..5).map(|n| pod(&[&format!("p{n}"), "cpu=1", "priority=1"])).collect();
        let outcome = simulate(&mut state, pods);
        assert_eq!((outcome.placed.len(), outcome.failed.len()), (4, 1), "{outcome:?}");
        assert_eq!(outcome.evicted.keys().collect::<Vec<_>>(), ["default/low"]);
        assert!(outcome.failed.values().all(|why| why.contains("2 Insufficient cpu")), "{outcome:?}");
    }
}
