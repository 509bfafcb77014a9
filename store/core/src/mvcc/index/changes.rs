//! What happened to a range, from its keys' versions.
//!
//! On disk history lies in the order of revisions, so who reads it for one key reads it for all. Thousands of watchers come back at
//! once, or fall behind together, and most want few keys: those the index knows.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::{Entry, Index, Version};
use crate::mvcc::Revision;

/// Blocks that are searched; nothing can be applied meanwhile.
pub(super) const SEARCHED_MAX: usize = 64;

/// The next changes of a range.
#[derive(Debug, PartialEq)]
pub struct Changes {
    /// In their order.
    pub versions: Vec<(Bytes, Version)>,
    /// Up to this revision they are all.
    pub reached: i64,
}

impl Entry {
    fn since(&self, from: i64) -> impl Iterator<Item = &Version> {
        let older = self.older().range(self.older().partition_point(|version| version.at.main < from)..);
        older.chain(Some(&self.newest).filter(|newest| newest.at.main >= from))
    }
}

fn spans_revisions<T>(found: &BTreeMap<Revision, T>) -> bool {
    found.first_key_value().map(|(at, _)| at.main) != found.last_key_value().map(|(at, _)| at.main)
}

impl Index {
    /// The changes of a range in whole revisions of `from..=to`, `limit` at most unless the first has more. `None` if they
    /// lie in more than [`SEARCHED_MAX`] blocks.
    pub(in crate::mvcc) fn changes(&self, [key, end]: [&[u8]; 2], from: i64, to: i64, limit: usize) -> Option<Changes> {
        let ((first, start), (last, stop)) = self.bounds(key, end);
        let changed = (first..self.blocks.len().min(last + 1)).filter(|block| self.newest[*block] >= from);
        if changed.clone().nth(SEARCHED_MAX).is_some() {
            return None;
        }
        let entries = changed.flat_map(|number| {
            let block = &self.blocks[number];
            let places = if number == first { start } else { 0 }..if number == last { stop } else { block.keys.len() };
            places.filter_map(|at| block.get(at))
        });
        let (mut found, mut reached) = (BTreeMap::new(), to);
        for (key, entry) in entries {
            for version in entry.since(from) {
                if version.at.main > reached {
                    break;
                }
                found.insert(version.at, (key, *version));
                while found.len() > limit && spans_revisions(&found) {
                    reached = reached.min(found.pop_last()?.0.main - 1);
                }
            }
        }
        let whole = found.into_values().take_while(|(_, version)| version.at.main <= reached);
        let versions: Vec<_> = whole.map(|(key, version)| (Bytes::copy_from_slice(key), version)).collect();
        Some(Changes { versions, reached })
    }
}
