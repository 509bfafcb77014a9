//! Room for connections, which any pod can open: when there is none, the oldest goes on which nobody has been let in.

use std::collections::VecDeque;
use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::{CancellationToken, DropGuard};

/// The connections of the agent's server.
pub(super) struct Crowd {
    room: Arc<Semaphore>,
    /// The oldest first, each with what evicts it.
    strangers: VecDeque<(Standing, CancellationToken)>,
}

/// Of a connection, and with each of its requests. Cancelled when it is no stranger's any more, or has ended.
#[derive(Clone, Default)]
pub(super) struct Standing(CancellationToken);

/// A connection's room; it is free again when this is dropped.
pub(super) struct Room {
    pub(super) standing: Standing,
    /// Cancelled when another needs it.
    pub(super) evicted: CancellationToken,
    _held: (OwnedSemaphorePermit, DropGuard),
}

impl Standing {
    /// A request was allowed: its connection stays.
    pub(super) fn earn(&self) {
        self.0.cancel();
    }
}

impl Crowd {
    pub(super) fn new(max: usize) -> Self {
        Self { room: Arc::new(Semaphore::new(max)), strangers: VecDeque::new() }
    }

    /// Room for a newcomer, who waits if nobody there is a stranger.
    pub(super) async fn admit(&mut self) -> Room {
        self.strangers.retain(|(standing, _)| !standing.0.is_cancelled());
        if self.room.available_permits() == 0
            && let Some((_, evicted)) = self.strangers.pop_front()
        {
            evicted.cancel();
        }
        let permit = self.room.clone().acquire_owned().await.expect("the semaphore is never closed");
        let (standing, evicted) = (Standing::default(), CancellationToken::new());
        self.strangers.push_back((standing.clone(), evicted.clone()));
        Room { _held: (permit, standing.0.clone().drop_guard()), standing, evicted }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn the_oldest_stranger_makes_room_and_nobody_else() {
        let mut crowd = Crowd::new(3);
        let mut admit = || crowd.admit().now_or_never();
        drop(admit());
        let [known, older, younger] = [(); 3].map(|()| admit().expect("room"));
        known.standing.earn();
        assert!(admit().is_none(), "until he has gone");
        assert_eq!([&known, &older, &younger].map(|it| it.evicted.is_cancelled()), [false, true, false]);
        drop(older);
        assert!(admit().is_some() && !younger.evicted.is_cancelled());
    }
}
