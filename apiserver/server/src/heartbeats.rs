//! Nodes' heartbeats go to the store together.
//!
//! Problem. A thousand nodes renew a lease every 10 ms, each alone: a round of Raft, a sync on each member and a dozen threads woken,
//!          which is all that an idle cluster computes.
//! Idea.    Nobody is in a hurry for a lease that lasts 40 s. A renewal that follows another closely waits for those that come
//!          within the same tenth of a second, as a kernel gathers timers, and the store commits them as one batch.
//!
//! Invariants
//!   B1  None waits longer than [`PERIOD`], and one that has none before it for so long doesn't wait.
//!   B2  At most [`WAITING_MAX`] wait; where there are more, they have company anyway.

use std::time::Duration;

use apiserver_core::authorization::Attributes;
use parking_lot::Mutex;
use tokio::time::Instant;

const PERIOD: Duration = Duration::from_millis(100);
const WAITING_MAX: usize = 32;

/// When the last group left, or the next one leaves, and how many it has.
#[derive(Default)]
pub(crate) struct Heartbeats(Mutex<Option<(Instant, usize)>>);

impl Heartbeats {
    /// Holds a request until its group leaves, if it is a node's heartbeat.
    pub(crate) async fn gather(&self, wanted: &Attributes<'_>) {
        let is_heartbeat = (wanted.group, wanted.resource, wanted.namespace)
            == ("coordination.k8s.io", "leases", "kube-node-lease")
            && matches!(wanted.verb, "update" | "patch");
        if is_heartbeat && let Some(leaves) = self.join(Instant::now()) {
            tokio::time::sleep_until(leaves).await;
        }
    }

    /// Until when one waits that comes now.
    fn join(&self, now: Instant) -> Option<Instant> {
        let mut group = self.0.lock();
        let (leaves, members) = match *group {
            Some((leaves, members)) if now < leaves => (leaves, members + 1),
            Some((left, _)) if now < left + PERIOD => (left + PERIOD, 1),
            _ => (now, 1),
        };
        *group = Some((leaves, members));
        (leaves > now && members <= WAITING_MAX).then_some(leaves)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Of heartbeats that come at these milliseconds, when each goes on.
    fn leaving(coming: impl IntoIterator<Item = u64>) -> Vec<u128> {
        let (heartbeats, begun) = (Heartbeats::default(), Instant::now());
        let moments = coming.into_iter().map(|at| begun + Duration::from_millis(at));
        moments.map(|now| (heartbeats.join(now).unwrap_or(now) - begun).as_millis()).collect()
    }

    /// B1.
    #[test]
    fn those_close_behind_each_other_leave_together() {
        assert_eq!(leaving([0, 10, 90, 110, 199, 300, 1000]), [0, 100, 100, 200, 200, 300, 1000]);
    }

    /// B2.
    #[test]
    fn a_crowd_is_not_held() {
        assert_eq!(leaving([5; 100]).into_iter().filter(|at| *at > 5).count(), WAITING_MAX);
    }
}
