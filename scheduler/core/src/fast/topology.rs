//! Topologies: for a label's key, which value each node has, as a number.

use super::{Map, Slot};
use crate::labels::Labels;

/// A value of a key.
pub(super) type Domain = u32;

/// The node has no such label.
pub(super) const NONE: Domain = 0;
/// The label is empty.
pub(super) const EMPTY: Domain = 1;

/// The topology of all keys that no node has. Pods may name any number of those, and nothing is kept for them.
pub(super) const NOWHERE: usize = usize::MAX;

/// Keys, and values of a key, that may be left of nodes as they were, beside twice as many as are needed.
const STALE_MIN: usize = 1024;

#[derive(Debug, Clone)]
struct Topology {
    key: String,
    domains: Map<String, Domain>,
    of: Vec<Domain>,
}

impl Topology {
    fn set(&mut self, node: Slot, labels: Option<&Labels>) {
        let next = Domain::try_from(self.domains.len()).unwrap_or(Domain::MAX) + 1;
        let domain = match labels.and_then(|labels| labels.get(&self.key)) {
            None => NONE,
            Some(value) => match self.domains.get(value) {
                Some(known) => *known,
                None => {
                    self.domains.insert(value.clone(), next);
                    next
                }
            },
        };
        let at = node as usize;
        if self.of.len() <= at {
            self.of.resize(at + 1, NONE);
        }
        self.of[at] = domain;
    }
}

/// Topologies that somebody asked for.
#[derive(Debug, Clone, Default)]
pub(super) struct Topologies {
    all: Vec<Topology>,
    /// All keys that nodes have, and some that they had; with the number of the topology, if it was asked for.
    by_key: Map<String, Option<usize>>,
    /// How many keys there were in the beginning.
    first_keys: usize,
}

impl Topologies {
    /// None yet, where nodes have these labels.
    pub(super) fn among<'a>(nodes: impl Iterator<Item = &'a Labels>) -> Self {
        let mut all = Self::default();
        nodes.for_each(|labels| all.note(labels));
        all.first_keys = all.by_key.len();
        all
    }

    fn note(&mut self, labels: &Labels) {
        for key in labels.keys() {
            if !self.by_key.contains_key(key) {
                self.by_key.insert(key.clone(), None);
            }
        }
    }

    /// The number of a key's topology, made from all nodes if it is new. [`NOWHERE`] holds until nodes have other labels.
    pub(super) fn of<'a>(&mut self, key: &str, nodes: impl Iterator<Item = (Slot, &'a Labels)>) -> usize {
        let Some(number) = self.by_key.get_mut(key) else { return NOWHERE };
        *number.get_or_insert_with(|| {
            let domains = Map::from_iter([(String::new(), EMPTY)]);
            let mut topology = Topology { key: key.to_owned(), domains, of: Vec::new() };
            nodes.for_each(|(node, labels)| topology.set(node, Some(labels)));
            self.all.push(topology);
            self.all.len() - 1
        })
    }

    /// A node came, has other labels or went.
    pub(super) fn set(&mut self, node: Slot, labels: Option<&Labels>) {
        labels.into_iter().for_each(|labels| self.note(labels));
        self.all.iter_mut().for_each(|topology| topology.set(node, labels));
    }

    /// In which domain each node is, as far as there are nodes.
    pub(super) fn domains(&self, topology: usize) -> &[Domain] {
        self.all.get(topology).map_or(&[], |topology| &topology.of)
    }

    /// In which domain a node is.
    pub(super) fn domain(&self, topology: usize, node: Slot) -> Domain {
        self.domains(topology).get(node as usize).copied().unwrap_or(NONE)
    }

    /// Whether there may be too many keys or values that none of so many nodes has any more.
    pub(super) fn are_stale(&self, nodes: usize) -> bool {
        let is_stale = |topology: &Topology| topology.domains.len() > 2 * nodes + STALE_MIN;
        self.by_key.len() > 2 * self.first_keys + STALE_MIN || self.all.iter().any(is_stale)
    }
}
