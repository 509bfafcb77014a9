//! How often a client may ping: many with a short keepalive cost a server more than their requests.
//!
//! Source: gRPC proposal A8 (server enforcement).

use std::time::{Duration, Instant};

use crate::frame::{Code, Fault};

/// Where the setting is zero.
const EVERY: Duration = Duration::from_secs(300);
/// Without a request under way: only TCP's own keepalive is that patient.
const EVERY_IDLE: Duration = Duration::from_secs(7200);
/// Early pings that are borne in a row.
const STRIKES_MAX: u32 = 2;
/// On this word gRPC's clients double their keepalive.
const TOO_MANY: Fault = Fault(Code::EnhanceYourCalm, "too_many_pings");

/// What is known of a client's pings.
pub(crate) struct Pings {
    every: Duration,
    last: Option<Instant>,
    strikes: u32,
    /// Something was answered since the last ping: clients measure their bandwidth with the next.
    is_forgiven: bool,
}

impl Pings {
    pub(crate) fn new(every: Duration) -> Self {
        Self { every: if every.is_zero() { EVERY } else { every }, last: None, strikes: 0, is_forgiven: false }
    }

    /// Headers or data went to the client.
    pub(crate) fn forgive(&mut self) {
        self.is_forgiven = true;
    }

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
            pings.forgive();
        }
        assert_eq!(admitted(&mut pings, false, &[0, 299_999, 599_998, 899_997]), 3);
    }
}
