//! The clock by which leases expire, which stands while the state does.
//!
//! Problem. A renewal is checked against the state and answered behind all that is committed. While one long command is applied, a
//!          stream's renewals don't reach the lessor, and a client that renews in time would lose its locks.
//! Idea.    Nothing expires that was alive when the state fell behind, until it has caught up and the renewals have had time to come.

/// However long the state is behind, leases expire no later than this.
const LATE_MS_MAX: u64 = 60_000;

/// Times are in milliseconds of a monotonic clock.
#[derive(Debug, Default)]
pub struct Reprieve {
    /// When it was asked last, and the index that was committed then.
    asked_ms: u64,
    committed: u64,
    /// At which time the clock stands, and until when.
    standing: Option<(u64, u64)>,
}

impl Reprieve {
    /// The time up to which leases expire now; never a later one (X1). To be asked at intervals that a usual command takes a small
    /// part of.
    pub fn time(&mut self, now_ms: u64, grace_ms: u64, committed: u64, applied: u64) -> u64 {
        self.standing.take_if(|(_, until)| *until <= self.asked_ms);
        if applied < self.committed {
            let since = self.standing.map_or(self.asked_ms, |(since, _)| since);
            self.standing = Some((since, now_ms.saturating_add(grace_ms)));
        }
        (self.asked_ms, self.committed) = (now_ms, committed);
        self.standing.map_or(now_ms, |(since, _)| since.max(now_ms.saturating_sub(LATE_MS_MAX)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What it says each second, of indexes that are committed and applied by then.
    fn seconds(indexes: impl IntoIterator<Item = (u64, u64)>) -> Vec<u64> {
        let mut reprieve = Reprieve::default();
        let time = |(second, (committed, applied))| reprieve.time(1000 * second, 1000, committed, applied) / 1000;
        (1_u64..).zip(indexes).map(time).collect()
    }

    #[test]
    fn time_goes_on_while_the_state_keeps_up() {
        assert_eq!(seconds([(10, 8), (20, 17), (30, 29)]), [1, 2, 3]);
    }

    #[test]
    fn it_stands_while_one_command_is_applied_and_a_little_longer() {
        assert_eq!(seconds([(1, 1), (2, 1), (3, 1), (4, 1), (5, 5), (5, 5)]), [1, 2, 2, 2, 2, 6]);
    }

    #[test]
    fn a_state_that_never_catches_up_lets_leases_expire_late() {
        assert_eq!(seconds([(2, 1); 100]).last(), Some(&40));
    }
}
