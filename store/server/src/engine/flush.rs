//! The flushing thread: makes durable what the state's thread applied, while that one goes on.
//!
//! RocksDB writes what was put into it before a flush began; what comes meanwhile goes into a memtable of its own. So a
//! flush told of after index N covers N, and whoever applies needn't wait for it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::Instant;

use super::{Engine, Input};

/// Entries and bytes after which the state is made durable, so that the log can be cut. RocksDB makes a file of as many
/// bytes of values by itself: to ask a little earlier costs no file more, and the log stays short in memory.
const ENTRIES: usize = 20_000;
const BYTES: usize = 7 << 20;

/// What was applied since a flush was last due, and where that is asked for.
pub(super) struct Flushes {
    asked: SyncSender<u64>,
    has_collected: Arc<AtomicBool>,
    entries: usize,
    bytes: usize,
}

/// What the thread is asked for.
pub(super) struct Inbox {
    /// Up to which index all is applied.
    asked: Receiver<u64>,
    /// A collection has ended since the last flush began.
    has_collected: Arc<AtomicBool>,
}

/// The two ends: who counts, and what the thread is given. `rank` is this member's place among `members`: they apply the
/// same entries at the same time, and shouldn't all flush at once.
pub(super) fn pair(rank: usize, members: usize) -> (Flushes, Inbox) {
    let ((sender, receiver), has_collected) = (sync_channel(1), Arc::<AtomicBool>::default());
    let inbox = Inbox { asked: receiver, has_collected: has_collected.clone() };
    let [entries, bytes] = [ENTRIES, BYTES].map(|due| due * rank / members.max(1));
    (Flushes { asked: sender, has_collected, entries, bytes }, inbox)
}

impl Flushes {
    /// Entries were applied.
    pub(super) fn count(&mut self, entries: usize, bytes: usize) {
        self.entries += entries;
        self.bytes += bytes;
    }

    /// Asks for a flush if one is due: `index` is applied. If the thread has one to do already, the next call asks. Returns
    /// whether one was due.
    pub(super) fn ask(&mut self, index: u64) -> bool {
        let is_due = self.entries >= ENTRIES || self.bytes >= BYTES;
        if is_due && self.ask_now(index) {
            (self.entries, self.bytes) = (0, 0);
        }
        is_due
    }

    /// A collection has ended: its space is to be given back now, as nothing else may be written for long.
    pub(super) fn collected(&self, index: u64) {
        self.has_collected.store(true, Ordering::SeqCst);
        // The count goes on: all members collect at the same time, and would flush together from then on.
        self.ask_now(index);
    }

    /// Asks for a flush; whether that was taken. One that the thread has to do already covers what was applied until now.
    fn ask_now(&self, index: u64) -> bool {
        // A thread that has ended told so by `Failed`, which is on its way.
        self.asked.try_send(index).is_ok()
    }
}

pub(super) fn run(engine: &Arc<Engine>, inbox: &Inbox) {
    while let Ok(asked) = inbox.asked.recv() {
        // All that is applied by now: a member whose log is full applies no more, and would never ask again.
        let index = asked.max(engine.applied());
        let (begun, has_collected) = (Instant::now(), inbox.has_collected.swap(false, Ordering::SeqCst));
        if let Err(error) = engine.state.flush() {
            engine.tell(Input::failed(&error));
            return;
        }
        engine.metrics.state_flush.observe(begun.elapsed().as_secs_f64());
        // raft must know of what is cut off that it is applied.
        engine.tell(Input::Applied { index });
        // A snapshot may have taken the state's place meanwhile: it is of a later index, and durable.
        engine.tell(Input::Flushed { index });
        engine.state.merge_hollow_files();
        if has_collected {
            engine.state.reclaim();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_flush_by_turns_whatever_the_size_of_entries_and_after_a_collection() {
        for bytes in [100, 1000] {
            let due_at = [0, 1, 2].map(|rank| {
                let (mut flushes, _inbox) = pair(rank, 3);
                flushes.collected(0);
                (1..=ENTRIES as u64).find(|index| {
                    flushes.count(1, bytes);
                    flushes.ask(*index)
                })
            });
            assert!(due_at.is_sorted_by(|later, earlier| later > earlier), "{due_at:?}");
        }
    }
}
