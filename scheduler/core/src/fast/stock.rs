//! Stock: which nodes have devices left for the kinds of claims that were asked for lately.
//!
//! Problem. To search a node for devices takes microseconds, and claims that were made of one template all ask the same.
//! Idea.    What came of a search holds until a device that the node reaches is taken, given back or changed.
//!
//! Invariants
//!   K1  What is remembered of a node is what a search of it would find now.
//! Checked by: fast/tests.rs.

use std::collections::VecDeque;

use super::Slot;
use super::ledger::Ledger;
use crate::devices::Wanted;

/// Kinds of claims that are remembered.
const KINDS_MAX: usize = 32;

#[derive(Debug, Clone)]
struct Kind {
    example: Wanted,
    /// By slots.
    has_enough: Vec<Option<bool>>,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Stock {
    kinds: VecDeque<Kind>,
    /// The epoch of nodes and their labels in which they were searched.
    places: u64,
}

impl Ledger {
    /// The number of a pod's kind of claims, good for one decision; `None` if nodes are searched for it alone.
    pub(super) fn take_stock(&mut self, wanted: &Wanted) -> Option<usize> {
        let are_same = std::mem::replace(&mut self.stock.places, self.epochs.places) == self.epochs.places;
        match self.devices.take_touched() {
            Some(nodes) if are_same => nodes.iter().for_each(|node| self.forget_stock(node)),
            _ => self.stock.kinds.clear(),
        }
        if !wanted.is_unallocated(&self.devices) {
            return None;
        }
        let kinds = &mut self.stock.kinds;
        Some(kinds.iter().position(|kind| kind.example.asks_as(wanted)).unwrap_or_else(|| {
            kinds.truncate(KINDS_MAX - 1);
            kinds.push_front(Kind { example: wanted.clone(), has_enough: Vec::new() });
            0
        }))
    }

    fn forget_stock(&mut self, node: &str) {
        let Some(node) = self.slot(node) else { return };
        let known = self.stock.kinds.iter_mut().filter_map(|kind| kind.has_enough.get_mut(node as usize));
        known.for_each(|known| *known = None);
    }

    /// Whether a node has devices for what is wanted, which is of this kind.
    pub(super) fn has_in_stock(&mut self, kind: usize, wanted: &Wanted, node: Slot) -> bool {
        let at = node as usize;
        if let Some(Some(known)) = self.stock.kinds[kind].has_enough.get(at) {
            return *known;
        }
        let found = wanted.fits(&self.devices, self.node(node)).is_ok();
        // K1: the next attempt has the steps to find out, as it needn't search the nodes before this one.
        if !found && wanted.is_out_of_steps() {
            return false;
        }
        let known = &mut self.stock.kinds[kind].has_enough;
        known.resize(known.len().max(at + 1), None);
        known[at] = Some(found);
        found
    }
}
