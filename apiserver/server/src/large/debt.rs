//! Requests that cost much though they bring few bytes: a patch that copies, YAML with aliases, rules of CEL. Only measuring tells.

use std::cell::Cell;
use std::time::{Duration, Instant};

use nix::time::{ClockId, clock_gettime};
use parking_lot::Mutex;

/// A thread that is kept for less costs others little, however often.
const LONG: Duration = Duration::from_millis(1);
/// One part in so many of a core's time is a user's to keep the threads of all for long.
const SHARE: u32 = 20;
/// How far he may be ahead of that, and how long it is held against him at most.
const CREDIT: Duration = Duration::from_millis(400);
const DEBT_MAX: Duration = Duration::from_secs(60);

thread_local! {
    /// A moment, and what CPU this thread had had by then.
    static SAMPLE: Cell<Option<(Instant, Duration)>> = const { Cell::new(None) };
}

/// By when a user's share has paid for what he computed.
#[derive(Debug, Default)]
pub(crate) struct Debt(Mutex<Option<Instant>>);

impl Debt {
    /// Whether he is further ahead of his share than he may be.
    pub(super) fn is_due(&self, now: Instant) -> bool {
        self.0.lock().is_some_and(|paid| paid > now + CREDIT)
    }

    /// Does work that was `begun` just now, and charges him if it takes long. By the thread's clock: that the kernel ran somebody
    /// else meanwhile isn't his fault. To read that is a system call, so a recent reading serves for the beginning.
    pub(super) fn measure<T>(&self, begun: Instant, work: impl FnOnce() -> T) -> T {
        let recent = SAMPLE.get().filter(|(at, _)| begun.saturating_duration_since(*at) < LONG);
        let (at, had) = recent.unwrap_or_else(|| (begun, thread_time()));
        SAMPLE.set(Some((at, had)));
        let outcome = work();
        let now = Instant::now();
        if now - begun >= LONG {
            self.charge(now, thread_time().saturating_sub(had + begun.saturating_duration_since(at)));
        }
        outcome
    }

    fn charge(&self, now: Instant, spent: Duration) {
        if spent >= LONG {
            let mut paid = self.0.lock();
            *paid = Some((paid.map_or(now, |paid| paid.max(now)) + spent * SHARE).min(now + DEBT_MAX));
        }
    }
}

fn thread_time() -> Duration {
    // Every Linux has this clock; without it nobody would be charged.
    clock_gettime(ClockId::CLOCK_THREAD_CPUTIME_ID).map_or(Duration::ZERO, Duration::from)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_keeps_to_his_share_owes_nothing_and_who_does_not_for_a_while() {
        let (debt, begun) = (Debt::default(), Instant::now());
        for turn in 0..1000 {
            let now = begun + turn * SHARE * LONG;
            debt.charge(now, LONG);
            debt.charge(now, LONG / 2);
            assert!(!debt.is_due(now));
        }
        let now = begun + DEBT_MAX;
        debt.charge(now, Duration::from_secs(100));
        assert!(debt.is_due(now + DEBT_MAX / 2) && !debt.is_due(now + DEBT_MAX));
    }

    #[test]
    fn computing_is_charged_and_being_off_the_core_is_not() {
        let debt = Debt::default();
        debt.measure(Instant::now(), || std::thread::sleep(CREDIT / 4));
        assert!(!debt.is_due(Instant::now()));
        let until = thread_time() + CREDIT / 4;
        debt.measure(Instant::now(), || while thread_time() < until {});
        assert!(debt.is_due(Instant::now()));
    }
}
