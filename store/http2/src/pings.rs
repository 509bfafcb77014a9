//! A client's pings: how often they may come, and when they are answered.
//!
//! Problem. Go's gRPC measures its bandwidth by a ping behind each answer, unless one is on its way. Where answers are small, that
//!          doubles the packets of both sides and tells it nothing: it widens its window only once two thirds of it came between a
//!          ping and its pong.
//! Idea.    Such a ping waits until there is something to measure, or a while has passed. All others are answered at once.
//!
//! Source: gRPC proposal A8 (server enforcement); grpc-go `internal/transport/bdp_estimator.go`.

use std::time::{Duration, Instant};

use crate::frame::{ACK, CONNECTION, Code, Fault, PING};
use crate::output::Output;

/// Where the setting is zero.
const EVERY: Duration = Duration::from_secs(300);
/// Without a request under way: only TCP's own keepalive is that patient.
const EVERY_IDLE: Duration = Duration::from_secs(7200);
/// Early pings that are borne in a row.
const STRIKES_MAX: u32 = 2;
/// On this word gRPC's clients double their keepalive.
const TOO_MANY: Fault = Fault(Code::EnhanceYourCalm, "too_many_pings");

/// What Go's measuring pings carry.
pub(crate) const MEASURING: [u8; 8] = [2, 4, 16, 16, 9, 14, 7, 7];
/// Half of its smallest window.
const MEASURABLE_BYTES: usize = 32 << 10;
const HELD_MAX: Duration = Duration::from_millis(200);

/// What is known of a client's pings.
pub(crate) struct Pings {
    every: Duration,
    last: Option<Instant>,
    strikes: u32,
    /// Something was answered since the last ping: clients measure their bandwidth with the next.
    is_forgiven: bool,
    /// Data since the last pong of a measuring ping.
    unmeasured_bytes: usize,
    /// When such a ping is answered at the latest, if one waits.
    held_until: Option<Instant>,
}

impl Pings {
    pub(crate) fn new(every: Duration) -> Self {
        Self {
            every: if every.is_zero() { EVERY } else { every },
            last: None,
            strikes: 0,
            is_forgiven: false,
            unmeasured_bytes: 0,
            held_until: None,
        }
    }

    /// Headers went to the client, or so many bytes of data.
    pub(crate) fn sent(&mut self, data_bytes: usize, out: &mut Output) {
        self.is_forgiven = true;
        self.unmeasured_bytes = self.unmeasured_bytes.saturating_add(data_bytes);
        self.release_if_measurable(out);
    }

    /// Answers a ping, now or later, and behind those before it.
    pub(crate) fn answer(&mut self, now: Instant, payload: [u8; 8], out: &mut Output) {
        self.release(out);
        if payload != MEASURING {
            return out.frame(PING, ACK, CONNECTION, &payload);
        }
        self.held_until = Some(now + HELD_MAX);
        self.release_if_measurable(out);
    }

    pub(crate) fn held_until(&self) -> Option<Instant> {
        self.held_until
    }

    /// Answers the ping that waits, if one does.
    pub(crate) fn release(&mut self, out: &mut Output) {
        if self.held_until.take().is_some() {
            self.unmeasured_bytes = 0;
            out.frame(PING, ACK, CONNECTION, &MEASURING);
        }
    }

    fn release_if_measurable(&mut self, out: &mut Output) {
        if self.unmeasured_bytes >= MEASURABLE_BYTES {
            self.release(out);
        }
    }

    /// Many clients with a short keepalive cost a server more than their requests.
    pub(crate) fn admit(&mut self, now: Instant, is_idle: bool) -> Result<(), Fault> {
        let (last, every) = (self.last.replace(now), if is_idle { EVERY_IDLE } else { self.every });
        if std::mem::take(&mut self.is_forgiven) {
            self.strikes = 0;
        } else if last.is_some_and(|last| now.duration_since(last) < every) {
            self.strikes += 1;
        }
        if self.strikes > STRIKES_MAX { Err(TOO_MANY) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many are admitted of pings so many milliseconds after the start.
    fn admitted(pings: &mut Pings, is_idle: bool, times: &[u64]) -> usize {
        let start = Instant::now();
        times.iter().take_while(|ms| pings.admit(start + Duration::from_millis(**ms), is_idle).is_ok()).count()
    }

    #[test]
    fn the_third_early_ping_is_too_many() {
        assert_eq!(admitted(&mut Pings::new(Duration::from_secs(5)), false, &[0, 4999, 9999, 14_998, 19_997]), 4);
    }

    #[test]
    fn an_idle_connection_has_nothing_to_try() {
        assert_eq!(admitted(&mut Pings::new(Duration::from_secs(5)), true, &[0, 10_000, 20_000, 30_000]), 3);
    }

    #[test]
    fn an_answer_forgives() {
        let mut pings = Pings::new(Duration::ZERO);
        for _ in 0..3 {
            assert_eq!(admitted(&mut pings, false, &[0, 1, 2]), 3);
            pings.sent(0, &mut Output::default());
        }
        assert_eq!(admitted(&mut pings, false, &[0, 299_999, 599_998, 899_997]), 3);
    }
}
