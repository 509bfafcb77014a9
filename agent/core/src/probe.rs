//! When a probe is due, and what its results mean.
//!
//! Invariants
//!   P1  Liveness and readiness are not run before the startup probe succeeded.
//!   P2  A verdict changes only after `threshold` results in a row.
//!   P3  A probe has its turn once a period, however long it takes. One that may kill has its first turn a period after its pod
//!       was taken on, or later: programs count on `failureThreshold` whole periods to come up in.
//! Source: kubelet `prober/worker.go`.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Container, Probe};

use crate::runtime::ProbeKind;

/// The reason of an outcome that says nothing of the container: the probe could not be made.
pub const ERRORED: &str = "ProbeErrored";

/// One probe of one running container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ProbeState {
    kind: ProbeKind,
    verdict: bool,
    last: Option<bool>,
    run: u32,
    next: Timestamp,
    settled: bool,
}

/// What a result led to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// Nothing changed.
    Same,
    /// It now succeeds.
    Succeeds,
    /// It now fails (or, for liveness and startup, has failed for good).
    Fails,
}

/// The probe of `kind` in a container's spec.
pub fn spec(container: &Container, kind: ProbeKind) -> Option<&Probe> {
    match kind {
        ProbeKind::Startup => container.startup_probe.as_ref(),
        ProbeKind::Liveness => container.liveness_probe.as_ref(),
        ProbeKind::Readiness => container.readiness_probe.as_ref(),
    }
}

/// Seconds a probe may take.
pub fn timeout_seconds(probe: &Probe) -> i32 {
    probe.timeout_seconds.unwrap_or(1).max(1)
}

fn period(probe: &Probe) -> SignedDuration {
    SignedDuration::from_secs(probe.period_seconds.unwrap_or(10).max(1).into())
}

/// The first moment `from` then on that is one or more whole periods after `origin`.
fn turn(probe: &Probe, origin: Timestamp, from: Timestamp) -> Timestamp {
    let period = period(probe);
    let periods = from.duration_since(origin).as_nanos().unsigned_abs().div_ceil(period.as_nanos().unsigned_abs());
    let wait = period.saturating_mul(i32::try_from(periods.max(1)).unwrap_or(i32::MAX));
    origin.checked_add(wait).unwrap_or(from).max(from)
}

impl ProbeState {
    /// A probe that may run from `now` on, of a container that started at `started_at` in a pod that was taken on at `pod_since`.
    pub fn new(kind: ProbeKind, probe: &Probe, pod_since: Timestamp, started_at: Timestamp, now: Timestamp) -> Self {
        let delay = SignedDuration::from_secs(probe.initial_delay_seconds.unwrap_or(0).max(0).into());
        let allowed = started_at.min(now).checked_add(delay).unwrap_or(now);
        let next = match kind {
            ProbeKind::Readiness if allowed <= now => now,
            ProbeKind::Readiness => turn(probe, started_at.min(now), allowed),
            ProbeKind::Startup | ProbeKind::Liveness => turn(probe, pod_since.min(now), allowed.max(now)),
        };
        Self {
            kind,
            // Until it says otherwise a container is alive, but neither started nor ready.
            verdict: kind == ProbeKind::Liveness,
            last: None,
            run: 0,
            next,
            settled: false,
        }
    }

    /// The same, when it stood at success under an earlier agent.
    #[must_use]
    pub fn succeeding(mut self) -> Self {
        self.settle(true);
        self
    }

    /// Waits for the next turn, with no result. Of those that were missed, one is made up for.
    pub fn pass(&mut self, now: Timestamp, probe: &Probe) {
        self.next = self.next.checked_add(period(probe)).unwrap_or(now).max(now);
    }

    /// Whether the probe stands at success.
    pub fn succeeds(&self) -> bool {
        self.verdict
    }

    /// When it is to run next; `None` once nothing more is to be learnt.
    pub fn next(&self) -> Option<Timestamp> {
        (!self.settled).then_some(self.next)
    }

    /// Takes one result in.
    pub fn handle(&mut self, now: Timestamp, probe: &Probe, ok: bool) -> Verdict {
        self.pass(now, probe);
        if self.last == Some(ok) {
            self.run = self.run.saturating_add(1);
        } else {
            self.last = Some(ok);
            self.run = 1;
        }
        let threshold = if ok { probe.success_threshold.unwrap_or(1) } else { probe.failure_threshold.unwrap_or(3) };
        if self.run < u32::try_from(threshold.max(1)).unwrap_or(1) {
            return Verdict::Same;
        }
        self.settle(ok)
    }

    /// The clock was set back by so much.
    pub fn set_back(&mut self, by: SignedDuration) {
        self.next = self.next.checked_sub(by).unwrap_or(Timestamp::MIN);
    }

    fn settle(&mut self, ok: bool) -> Verdict {
        if self.kind == ProbeKind::Startup && ok {
            self.settled = true;
        }
        // A failed startup probe is a change even though it never succeeded.
        let fatal = self.kind != ProbeKind::Readiness && !ok;
        if fatal {
            self.settled = true;
            self.verdict = false;
            return Verdict::Fails;
        }
        if self.verdict == ok {
            return Verdict::Same;
        }
        self.verdict = ok;
        if ok { Verdict::Succeeds } else { Verdict::Fails }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn probe(failure: i32, success: i32) -> Probe {
        Probe {
            period_seconds: Some(5),
            failure_threshold: Some(failure),
            success_threshold: Some(success),
            initial_delay_seconds: Some(2),
            ..Probe::default()
        }
    }

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).expect("a time")
    }

    fn script(kind: ProbeKind, probe: &Probe, results: &str) -> String {
        let mut state = ProbeState::new(kind, probe, at(0), at(0), at(0));
        let mut out = String::new();
        for c in results.chars() {
            let Some(at) = state.next() else {
                out.push('|');
                break;
            };
            out.push(match state.handle(at, probe, c == '+') {
                Verdict::Same => '.',
                Verdict::Succeeds => 'S',
                Verdict::Fails => 'F',
            });
        }
        out
    }

    /// P2: thresholds, for each kind.
    #[test]
    fn verdicts_need_their_threshold() {
        let p = probe(3, 2);
        assert_eq!(script(ProbeKind::Readiness, &p, "-+++--+---++"), "..S......F.S");
        let p = probe(3, 1);
        assert_eq!(script(ProbeKind::Liveness, &p, "+-+--+---+"), "........F|");
        assert_eq!(script(ProbeKind::Startup, &p, "--+-"), "..S|");
        assert_eq!(script(ProbeKind::Startup, &p, "----"), "..F|");
    }

    /// P3, in a pod of second 0.
    #[test]
    fn the_first_turn_is_the_first_after_the_delay() {
        let first = |kind, delay, started, now| {
            let probe = Probe { initial_delay_seconds: Some(delay), ..probe(3, 1) };
            ProbeState::new(kind, &probe, at(0), at(started), at(now)).next().expect("due").as_second()
        };
        let delayed = |kind| [0, 4, 5].map(|delay| first(kind, delay, 1, 1));
        assert_eq!(delayed(ProbeKind::Startup), [5, 5, 10]);
        assert_eq!(delayed(ProbeKind::Liveness), [5, 5, 10]);
        assert_eq!(delayed(ProbeKind::Readiness), [1, 6, 6]);
        let after_startup = |kind| first(kind, 2, 1, 17);
        assert_eq!([ProbeKind::Liveness, ProbeKind::Readiness].map(after_startup), [20, 17]);
    }

    /// P3.
    #[test]
    fn a_slow_answer_delays_no_turn() {
        let p = probe(3, 1);
        let mut state = ProbeState::new(ProbeKind::Liveness, &p, at(0), at(0), at(0));
        let next_after = |answered| {
            state.handle(at(answered), &p, true);
            state.next().expect("due").as_second()
        };
        assert_eq!([9, 10, 99, 99].map(next_after), [10, 15, 99, 104]);
    }
}
