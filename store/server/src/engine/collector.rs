//! When the state's thread deletes what compaction left behind.
//!
//! Problem. The work is done in slices, between writes. Slices that get a share of the time are outrun by writers who are fast enough,
//!          and then disk and memory grow until they stop.
//! Idea.    Writes pay for slices, as allocations do in an incremental garbage collector: while there is garbage, each is followed by
//!          more work than its own garbage will take. So writers slow down to what can be kept up. The share of time is for
//!          when little is written.
//!
//! Source: Baker, List Processing in Real Time on a Serial Computer, CACM 1978.

use std::time::{Duration, Instant};

use super::Engine;
use super::flush::Flushes;
use crate::state::{Kept, StateError};

/// Pause between slices that no writes paid for, at least.
pub(super) const PAUSE: Duration = Duration::from_millis(5);
/// While there is much else to do, these take one part in so many of the time.
const SHARE: u32 = 10;
/// So many bytes that are written pay for a slice. One moves twice as many, and only half of what is written ever moves.
const SLICE_BYTES: usize = 256 << 10;
/// A change counts as so many at least. A slice deletes about four times as many versions as paid for it.
const CHANGE_BYTES: usize = 1 << 10;
/// A put takes about so many in its entry, at least. What makes more changes deletes, and the puts before it have paid for that: it
/// mustn't hold up all behind it.
const PUT_BYTES_MIN: usize = 8;

/// What is left to do for compactions.
pub(super) struct Collector {
    is_collecting: bool,
    /// What the last compaction kept, until it is compared.
    kept: Option<Kept>,
    /// Bytes that paid for no slice yet.
    paid: usize,
    next_slice: Instant,
}

impl Collector {
    /// For a state that was just opened or installed: its last compaction may not be done.
    pub(super) fn new() -> Self {
        Self { is_collecting: true, kept: None, paid: 0, next_slice: Instant::now() }
    }

    pub(super) fn has_work(&self) -> bool {
        self.is_collecting || self.kept.is_some()
    }

    /// Whether it has had less than its share of the time.
    pub(super) fn is_due(&self) -> bool {
        self.has_work() && self.next_slice <= Instant::now()
    }

    /// The compacted revision moved from one to another.
    pub(super) fn compacted(&mut self, from_to: (i64, i64)) {
        (self.is_collecting, self.kept) = (true, Some(Kept::of(from_to)));
    }

    /// There is something to collect, though nothing was compacted.
    pub(super) fn resume(&mut self) {
        self.is_collecting = true;
    }

    /// Does what entries of so many bytes, which made so many changes, pay for.
    pub(super) fn keep_up(
        &mut self,
        engine: &Engine,
        flushes: &Flushes,
        bytes: usize,
        changes: usize,
    ) -> Result<(), StateError> {
        self.paid += bytes.max(changes.min(bytes / PUT_BYTES_MIN) * CHANGE_BYTES);
        let slices = self.paid / SLICE_BYTES;
        self.paid %= SLICE_BYTES;
        (0..slices).try_for_each(|_| self.collect(engine, flushes))
    }

    /// Does a slice on its own time, and compares on: that may be left undone, so no writer waits for it.
    pub(super) fn take_turn(&mut self, engine: &Engine, flushes: &Flushes) -> Result<(), StateError> {
        let begun = Instant::now();
        self.collect(engine, flushes)?;
        self.kept = self.kept.take().map(|kept| engine.read_kept(kept)).transpose()?.flatten();
        self.next_slice = Instant::now() + PAUSE.max(begun.elapsed() * (SHARE - 1));
        Ok(())
    }

    /// Collects a slice if there is one, and tells who waits for the end.
    fn collect(&mut self, engine: &Engine, flushes: &Flushes) -> Result<(), StateError> {
        if !self.is_collecting {
            return Ok(());
        }
        self.is_collecting = engine.state.collect()?;
        if !self.is_collecting {
            engine.collected.send_replace(engine.state.read().compacted());
            flushes.collected(engine.applied());
        } else if let Some(to) = engine.state.read().collected_meanwhile() {
            engine.collected.send_replace(to);
        }
        Ok(())
    }
}
