//! The owner's end of the state's queue.
//!
//! While one long command is applied, single writes fill that queue within seconds, and an owner who waited for room would send no
//! heartbeats. So what finds none gathers here; he waits only if that is much, as when the state can't keep up for long.

use std::sync::mpsc::{SyncSender, TrySendError};

use raft::eraftpb::Entry;

use crate::engine::apply::ToState;

const BYTES_MAX: usize = 64 << 20;

pub(super) struct Backlog {
    queue: SyncSender<ToState>,
    entries: Vec<Entry>,
    bytes: usize,
}

impl Backlog {
    pub(super) fn new(queue: SyncSender<ToState>) -> Self {
        Self { queue, entries: Vec::new(), bytes: 0 }
    }

    /// Has committed entries applied, behind all before them.
    pub(super) fn apply(&mut self, mut entries: Vec<Entry>) {
        self.bytes += entries.iter().map(|entry| size_of::<Entry>() + entry.data.len()).sum::<usize>();
        if self.entries.is_empty() {
            self.entries = entries;
        } else {
            self.entries.append(&mut entries);
        }
        if self.bytes > BYTES_MAX { self.flush() } else { self.offer() }
    }

    /// Hands on what has gathered, if there is room now.
    pub(super) fn offer(&mut self) {
        if self.entries.is_empty() {
            return;
        }
        match self.queue.try_send(ToState::Apply(std::mem::take(&mut self.entries))) {
            Err(TrySendError::Full(ToState::Apply(entries))) => self.entries = entries,
            _ => self.bytes = 0,
        }
    }

    /// Gives another order, behind all entries; `false` if the state's thread has ended.
    pub(super) fn send(&mut self, order: ToState) -> bool {
        self.flush();
        self.queue.send(order).is_ok()
    }

    fn flush(&mut self) {
        if !self.entries.is_empty() {
            // A thread that has ended told so by `Failed`, which is on its way.
            let _ = self.queue.send(ToState::Apply(std::mem::take(&mut self.entries)));
            self.bytes = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_finds_no_room_waits_for_nobody_and_keeps_its_order() {
        let (queue, state) = std::sync::mpsc::sync_channel(2);
        let mut backlog = Backlog::new(queue);
        let taken = || {
            let indexes = |order| match order {
                ToState::Apply(entries) => entries.iter().map(|entry| entry.index).collect(),
                _ => Vec::new(),
            };
            state.try_iter().map(indexes).collect::<Vec<Vec<u64>>>()
        };
        (1..=4).for_each(|index| backlog.apply(vec![Entry { index, ..Entry::default() }]));
        assert_eq!(taken(), [[1], [2]]);
        backlog.offer();
        (5..=6).for_each(|index| backlog.apply(vec![Entry { index, ..Entry::default() }]));
        assert_eq!(taken(), [vec![3, 4], vec![5]]);
        assert!(backlog.send(ToState::Build));
        assert_eq!(taken(), [vec![6], vec![]]);
    }
}
