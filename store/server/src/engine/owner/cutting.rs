//! When the log is cut, and how much of it stays.

use store_core::replica::Retention;

use super::{Owner, ToLog, ToState};

/// What is kept though nobody is behind, at most.
const KEPT_BYTES_MAX: u64 = 32 << 20;
/// Ticks between two looks at a log that is longer.
const KEPT_TICKS: u64 = 50;
/// Ticks between two flushes that are only for a large segment.
const SHEDDING_TICKS: u64 = 10;

impl Owner {
    /// Lets go of what is durably applied, and no peer needs.
    pub(super) fn cut_log(&mut self) {
        let index = self.replica.compactable(self.flushed, &retention(self.engine.state.live_bytes()));
        if self.replica.needed_from().is_some_and(|needed| (self.replica.log().base().0..index).contains(&needed)) {
            let advice = "if this is said again and again, write less until it has caught up";
            tracing::warn!("a member is further behind than the log reaches, and needs a snapshot; {advice}");
        }
        self.replica.compact_log(index);
        // A thread that has ended told so by `Failed`.
        let _ = self.to_log.send(ToLog::Release { unneeded: index, flushed: self.flushed });
    }

    /// What was kept for a peer goes once that has caught up, though nothing is written and so no flush comes.
    pub(super) fn cut_kept_log(&mut self) {
        if self.ticks.is_multiple_of(KEPT_TICKS) && self.replica.log().bytes() > 2 * KEPT_BYTES_MAX {
            self.cut_log();
        }
    }

    /// A store that has shrunk gives its space back though nothing more is written: a flush lets the log delete a large segment, and
    /// then a collection moves the state's values out of it.
    pub(super) fn go_on_shedding(&mut self) {
        if self.ticks.is_multiple_of(SHEDDING_TICKS) && std::mem::take(&mut self.is_shedding) {
            self.to_state.give(ToState::Collect);
        }
    }
}

/// What is kept of the log in a store with so many live bytes: not more than a snapshot would cost who is behind.
fn retention(live_bytes: u64) -> Retention {
    Retention { entries: 5_000, bytes: (live_bytes / 2).clamp(6 << 20, KEPT_BYTES_MAX), bytes_max: 512 << 20 }
}
