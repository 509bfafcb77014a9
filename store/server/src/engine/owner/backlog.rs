//! The owner's end of the state's queue.
//!
//! While one long command is applied, single writes fill that queue within seconds, and an owner who waited for room would send no
//! heartbeats. So what finds none gathers here; he waits only if that is much, as when the state can't keep up for long.

use std::collections::VecDeque;
use std::sync::mpsc::{SyncSender, TrySendError};

use raft::eraftpb::Entry;

use crate::engine::apply::ToState;

const BYTES_MAX: usize = 64 << 20;

pub(super) struct Backlog {
    queue: SyncSender<ToState>,
    /// Each with its bytes.
    orders: VecDeque<(ToState, usize)>,
    bytes: usize,
}

impl Backlog {
    pub(super) fn new(queue: SyncSender<ToState>) -> Self {
        Self { queue, orders: VecDeque::new(), bytes: 0 }
    }

    /// Gives an order, behind all before it. A thread that has ended takes none, and told so by `Failed`, which is on its way.
    pub(super) fn give(&mut self, order: ToState) {
        let entries = if let ToState::Apply(entries) = &order { &entries[..] } else { &[] };
        let of_entries: usize = entries.iter().map(|entry| size_of::<Entry>() + entry.data.len()).sum();
        let bytes = size_of::<ToState>() + of_entries;
        self.bytes += bytes;
        match (self.orders.back_mut(), order) {
            (Some((ToState::Apply(waiting), waiting_bytes)), ToState::Apply(mut more)) => {
                waiting.append(&mut more);
                *waiting_bytes += bytes;
            }
            (_, order) => self.orders.push_back((order, bytes)),
        }
        if self.bytes > BYTES_MAX { self.flush() } else { self.offer() }
    }

    /// Hands on as much of what has gathered as there is room for now.
    pub(super) fn offer(&mut self) {
        while let Some((order, bytes)) = self.orders.pop_front() {
            if let Err(TrySendError::Full(order)) = self.queue.try_send(order) {
                return self.orders.push_front((order, bytes));
            }
            self.bytes -= bytes;
        }
    }

    /// Hands on all of it, however long that takes.
    pub(super) fn flush(&mut self) {
        for (order, _) in self.orders.drain(..) {
            let _ = self.queue.send(order);
        }
        self.bytes = 0;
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
        let apply = |index| ToState::Apply(vec![Entry { index, ..Entry::default() }]);
        [apply(1), apply(2), apply(3), apply(4), ToState::Build, apply(5)].into_iter().for_each(|it| backlog.give(it));
        assert_eq!(taken(), [[1], [2]]);
        backlog.give(apply(6));
        assert_eq!(taken(), [vec![3, 4], vec![]]);
        backlog.offer();
        assert_eq!((taken(), backlog.bytes), (vec![vec![5, 6]], 0));
    }
}
