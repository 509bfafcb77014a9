//! Topologies: for a label's key, which value each node has, as a number.

use super::{Map, Slot};
use crate::labels::Labels;

/// A value of a key.
pub(super) type Domain = u32;

/// The node has no such label.
pub(super) const NONE: Domain = 0;
/// The label is empty.
pub(super) const EMPTY: Domain = 1;

/// Keys that are remembered; with more, all are forgotten.
const KEYS_MAX: usize = 256;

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
    by_key: Map<String, usize>,
}

impl Topologies {
    /// The number of a key's topology, made from all nodes if it is new.
    pub(super) fn of<'a>(&mut self, key: &str, nodes: impl Iterator<Item = (Slot, &'a Labels)>) -> usize {
        if let Some(known) = self.by_key.get(key) {
            return *known;
        }
        let domains = Map::from_iter([(String::new(), EMPTY)]);
        let mut topology = Topology { key: key.to_owned(), domains, of: Vec::new() };
        nodes.for_each(|(node, labels)| topology.set(node, Some(labels)));
        self.by_key.insert(key.to_owned(), self.all.len());
        self.all.push(topology);
        self.all.len() - 1
    }

    /// A node came, has other labels or went.
    pub(super) fn set(&mut self, node: Slot, labels: Option<&Labels>) {
        self.all.iter_mut().for_each(|topology| topology.set(node, labels));
    }

    /// In which domain each node is, as far as there are nodes.
    pub(super) fn domains(&self, topology: usize) -> &[Domain] {
        &self.all[topology].of
    }

    /// In which domain a node is.
    pub(super) fn domain(&self, topology: usize, node: Slot) -> Domain {
        self.all[topology].of.get(node as usize).copied().unwrap_or(NONE)
    }

    /// Forgets all if there are too many keys, or too many values that no node has any more. To be called between
    /// decisions. Whether it did: the numbers stand for others from now on.
    pub(super) fn recycle(&mut self, nodes: usize) -> bool {
        let stale = |topology: &Topology| topology.domains.len() > 2 * nodes + 1024;
        let forgets = self.all.len() > KEYS_MAX || self.all.iter().any(stale);
        if forgets {
            *self = Self::default();
        }
        forgets
    }
}
