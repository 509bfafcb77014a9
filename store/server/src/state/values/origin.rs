//! Where the log has put the entries that are applied next.

use std::collections::VecDeque;
use std::path::PathBuf;

use parking_lot::Mutex;
use raft::eraftpb::Entry;
use store_core::wal::Placed;

/// Entries whose places are remembered until they are applied; of others, values are written to the database as well.
const PLACED_MAX: usize = 1 << 16;

/// The log, as its state sees it: the thread that writes it tells where entries are, the one that applies them asks.
pub(crate) struct Origin {
    folder: PathBuf,
    /// Drawn at each start, where the log begins a segment. Other logs' segments have the same numbers, and come with snapshots and
    /// backups: also those of a member with this one's name and number.
    run: u64,
    placed: Mutex<VecDeque<Placed>>,
    /// The last segment that could have no second name.
    refused: Mutex<Option<u64>>,
}

impl Origin {
    /// The log of a member in a folder.
    pub(crate) fn new(folder: PathBuf, run: u64) -> Self {
        Self { folder, run, placed: Mutex::default(), refused: Mutex::default() }
    }

    /// A segment's file.
    pub(super) fn path(&self, segment: u64) -> PathBuf {
        crate::wal::path(&self.folder, segment)
    }

    /// Its number among the segments of all runs of all members. Their own numbers are random, and no log has so many segments that
    /// it comes to the next one's.
    pub(super) fn number(&self, segment: u64) -> u64 {
        self.run.wrapping_add(segment).max(1)
    }

    pub(super) fn refuse(&self, segment: u64) {
        *self.refused.lock() = Some(segment);
    }

    /// Entries were written, and are durable before anybody applies them. What is at their indexes already, or behind,
    /// they replace.
    pub(crate) fn add(&self, written: Vec<Placed>) {
        let Some(first) = written.first() else { return };
        let mut placed = self.placed.lock();
        let kept = placed.partition_point(|older| older.index < first.index);
        placed.truncate(kept);
        placed.extend(written);
        let surplus = placed.len().saturating_sub(PLACED_MAX);
        placed.drain(..surplus);
    }

    /// Where entries are that are applied now, as far as it is known; it is forgotten with that.
    pub(in crate::state) fn take(&self, entries: &[Entry]) -> Vec<Option<Placed>> {
        let (mut placed, refused) = (self.placed.lock(), *self.refused.lock());
        let take = |entry: &Entry| {
            while placed.front().is_some_and(|front| front.index < entry.index) {
                placed.pop_front();
            }
            let found = placed.front().copied().filter(|front| front.index == entry.index)?;
            placed.pop_front();
            (found.term == entry.term && Some(found.segment) != refused).then_some(found)
        };
        entries.iter().map(take).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn placed(index: u64, term: u64) -> Placed {
        Placed { index, term, segment: 1, offset: 100 * index + term }
    }

    /// An entry that was replaced in the log is found where the one is that replaced it.
    #[test]
    fn entries_are_found_where_they_were_written_last() {
        let origin = Origin::new(PathBuf::new(), 7);
        origin.add((1..=4).map(|index| placed(index, 1)).collect());
        origin.add(vec![placed(3, 2), placed(4, 2)]);
        let entry = |index, term| Entry { index, term, ..Entry::default() };
        let found = origin.take(&[entry(2, 1), entry(3, 2)]);
        assert_eq!(found, [Some(placed(2, 1)), Some(placed(3, 2))]);
        assert_eq!(origin.take(&[entry(4, 1), entry(5, 2)]), [None, None], "another entry, and none at all");
        origin.add((5..).take(PLACED_MAX + 1).map(|index| placed(index, 2)).collect());
        assert_eq!(
            origin.take(&[entry(5, 2), entry(6, 2)]),
            [None, Some(placed(6, 2))],
            "what is remembered is bounded"
        );
    }
}
