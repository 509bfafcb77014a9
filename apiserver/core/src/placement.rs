//! Which pods each node has, by their keys alone.
//!
//! Problem. Each node lists its own pods, and the store has them by namespace: after a break a thousand nodes would each read all
//!          pods. A [cache](crate::cache) of them takes as much memory as they are large.
//! Idea.    Keep the keys, a hundred bytes a pod, from the first such list on. The pods are read from the store, at the revision that
//!          the keys are of.
//!
//! Invariant: once it is complete, a node's keys are those of the pods that are [on it](node_of) at the revision that was reached.

use std::collections::{BTreeSet, HashMap, HashSet};

use crate::fieldset::node_of;

#[derive(Debug, Default)]
enum Stage {
    #[default]
    Unasked,
    /// With the keys that have changed since: what is read of them is outdated.
    Filling(HashSet<String>),
    Complete,
}

/// The keys of pods, by their nodes.
#[derive(Debug, Default)]
pub struct Placement {
    pods: HashMap<Box<str>, BTreeSet<Box<str>>>,
    stage: Stage,
    /// Up to which revision changes were taken in.
    reached: i64,
}

impl Placement {
    /// One that knows nothing, and is told of all changes behind revision `reached`.
    pub fn new(reached: i64) -> Self {
        Self { reached, ..Self::default() }
    }

    /// Begins anew; returns the revision of whose pods it is to be [told](Self::fill), by one at a time.
    pub fn begin(&mut self) -> i64 {
        *self = Self { stage: Stage::Filling(HashSet::new()), ..Self::new(self.reached) };
        self.reached
    }

    /// They can't be read.
    pub fn give_up(&mut self) {
        *self = Self::new(self.reached);
    }

    /// Takes in some of those pods, as key and JSON; unless it has been made anew meanwhile.
    pub fn fill<'a>(&mut self, pods: impl Iterator<Item = (&'a str, &'a [u8])>, is_last: bool) {
        let Stage::Filling(changed) = &self.stage else { return };
        for (key, pod) in pods.filter(|(key, _)| !changed.contains(*key)) {
            if let Some(node) = node_of(pod) {
                self.pods.entry(node.into()).or_default().insert(key.into());
            }
        }
        if is_last {
            self.stage = Stage::Complete;
        }
    }

    /// Takes in changes of pods, all there are up to `reached`: each a key, and its JSON before and after.
    pub fn take<'a>(&mut self, changes: impl Iterator<Item = (&'a str, [Option<&'a [u8]>; 2])>, reached: i64) {
        self.reached = self.reached.max(reached);
        if matches!(self.stage, Stage::Unasked) {
            return;
        }
        for (key, states) in changes {
            let [before, now] = states.map(|pod| node_of(pod?));
            if let Stage::Filling(changed) = &mut self.stage {
                changed.insert(key.to_owned());
            } else if before == now {
                continue;
            }
            if let Some(node) = before
                && let Some(keys) = self.pods.get_mut(&*node)
                && keys.remove(key)
                && keys.is_empty()
            {
                self.pods.remove(&*node);
            }
            if let Some(node) = now {
                self.pods.entry(node.into()).or_default().insert(key.into());
            }
        }
    }

    /// Whether it knows all.
    pub fn is_complete(&self) -> bool {
        matches!(self.stage, Stage::Complete)
    }

    /// The keys of a node's pods in their order, and the revision that they are of; `None` unless it is complete.
    pub fn of(&self, node: &str) -> Option<(impl Iterator<Item = &str>, i64)> {
        let keys = self.pods.get(node).into_iter().flatten().map(|key| &**key);
        self.is_complete().then_some((keys, self.reached))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    const NODES: [&str; 3] = ["m", "n", "o"];

    fn pod(node: &str) -> Vec<u8> {
        serde_json::json!({"spec": {"nodeName": node}}).to_string().into_bytes()
    }

    proptest! {
        /// It is filled with a pod at each step from `begun` on, while pods come, move and go.
        #[test]
        fn it_knows_where_pods_are_whatever_happens_while_it_is_filled(
            steps in prop::collection::vec((0..8u8, 0..4usize), 30..60),
            begun in 1..20i64,
        ) {
            let (mut placement, mut store, mut unread) = (Placement::new(0), BTreeMap::new(), None);
            for (revision, (key, node)) in (1..).zip(steps) {
                let (key, now) = (key.to_string(), NODES.get(node).map(|node| pod(node)));
                let before = store.remove(&key);
                placement.take([(&*key, [before.as_deref(), now.as_deref()])].into_iter(), revision);
                store.extend(now.map(|now| (key, now)));
                if revision == begun {
                    prop_assert_eq!(placement.begin(), revision);
                    unread = Some(store.clone());
                } else if let Some(unread) = &mut unread {
                    let page = unread.pop_first();
                    placement.fill(page.iter().map(|(key, pod)| (&**key, &**pod)), page.is_none());
                }
                for node in NODES {
                    let Some((keys, at)) = placement.of(node) else { continue };
                    let wanted = store.iter().filter(|(_, stored)| **stored == pod(node)).map(|(key, _)| &**key);
                    prop_assert_eq!((Vec::from_iter(keys), at), (Vec::from_iter(wanted), revision));
                }
            }
            prop_assert!(placement.is_complete());
        }
    }
}
