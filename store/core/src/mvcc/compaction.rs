//! Compaction: the logical one is a number; versions nobody can see any more go
//! later, a bounded slice at a time.

use bytes::Bytes;

use super::{Mvcc, Version, Writes};
use crate::errors::RequestError;

/// Versions that one slice of collection takes at most: whoever reads or applies waits for so long.
const SLICE: usize = 1000;

/// A walk through all keys. It isn't begun anew for a later compaction, or frequent ones would keep it from the last keys for ever.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Pass {
    /// The key at which it goes on.
    from: Bytes,
    /// The compacted revision when it began.
    of: i64,
    /// That of the pass that it follows at once; else 0.
    after: i64,
    is_begun: bool,
}

impl Pass {
    pub(super) fn new(of: i64) -> Self {
        Self { from: Bytes::new(), of, after: 0, is_begun: false }
    }
}

impl Mvcc {
    /// Moves the compacted revision. O(1).
    pub(super) fn compact(&mut self, revision: i64, writes: &mut Writes) -> Result<(), RequestError> {
        if revision <= self.compacted {
            return Err(RequestError::Compacted);
        }
        if revision > self.revision {
            return Err(RequestError::Future);
        }
        self.compacted = revision;
        self.live.compact(revision);
        let pass = self.collecting.get_or_insert_with(|| Pass::new(revision));
        if !pass.is_begun {
            pass.of = revision;
        }
        writes.compacted = Some(revision);
        Ok(())
    }

    /// Takes a slice of versions that no allowed read can see; the shell deletes
    /// their values. Empty and `false` once there is nothing left to look at.
    pub fn collect(&mut self) -> (Vec<Version>, bool) {
        self.collect_sparing(|_| false)
    }

    /// The same beside open reads, of which the caller knows whether one is at a revision before another. The pass waits for those
    /// before its own compaction, of which no more can begin; what later ones see is left to the next.
    pub fn collect_sparing(&mut self, is_read_before: impl Fn(i64) -> bool) -> (Vec<Version>, bool) {
        let Some(pass) = self.collecting.take() else { return (Vec::new(), false) };
        let pass = Pass { is_begun: true, ..pass };
        let (gone, next) = match [self.compacted, pass.of].into_iter().find(|floor| !is_read_before(*floor)) {
            Some(floor) => self.index.collect(&pass.from, floor, SLICE),
            None => (Vec::new(), Some(pass.from.clone())),
        };
        self.collecting = match next {
            Some(from) => Some(Pass { from, ..pass }),
            None => (pass.of < self.compacted).then(|| Pass { after: pass.of, ..Pass::new(self.compacted) }),
        };
        (gone, self.collecting.is_some())
    }

    /// Whether a pass has just ended, and the next is due.
    #[must_use]
    pub fn is_between_passes(&self) -> bool {
        self.collecting.as_ref().is_some_and(|pass| pass.after > 0 && !pass.is_begun)
    }

    /// While compactions follow each other faster than they are collected: the last of which nothing is left.
    #[must_use]
    pub fn collected_meanwhile(&self) -> Option<i64> {
        self.collecting.as_ref().map(|pass| pass.after).filter(|after| *after > 0)
    }
}
