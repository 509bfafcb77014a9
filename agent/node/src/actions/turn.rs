//! An action's place among those that a node carries out at once.
//!
//! Problem. A pod says how long its pulls and hooks take, by its registry and its commands. With places held that long, a few
//!          pods would keep all others from starting.
//! Idea.    An action gives its place up for good before such a wait. Pulls are bounded by their pod instead, and end with it.

use tokio::sync::{Semaphore, SemaphorePermit};
use tokio_util::sync::CancellationToken;

/// Pulls of one pod that run at once. Not of the node: pods whose registry answers would wait for those whose registry doesn't.
const PULLS_MAX: usize = 8;

/// What the pulls of one pod share.
pub(crate) struct Pulling {
    permits: Semaphore,
    ended: CancellationToken,
}

/// What an action holds while it runs.
pub(crate) struct Turn<'a> {
    permit: Option<SemaphorePermit<'a>>,
    pulling: &'a Pulling,
}

impl Default for Pulling {
    fn default() -> Self {
        Self { permits: Semaphore::new(PULLS_MAX), ended: CancellationToken::new() }
    }
}

impl Pulling {
    /// Ends the pod's pulls, and those that are yet to come.
    pub(crate) fn end(&self) {
        self.ended.cancel();
    }
}

impl<'a> Turn<'a> {
    /// Waits for one of `permits`, if the action needs any.
    pub(crate) async fn take(permits: Option<&'a Semaphore>, pulling: &'a Pulling) -> Self {
        let Some(permits) = permits else { return Self { permit: None, pulling } };
        // The semaphores are never closed.
        Self { permit: permits.acquire().await.ok(), pulling }
    }

    /// Leaves the place to another action.
    pub(super) fn give_way(&mut self) {
        self.permit = None;
    }

    /// Gives way, and pulls when the pod hasn't too many pulls; `None` if they were ended first. One that `is_private` goes on
    /// once it has begun: the runtime might finish it all the same, and an image of which nothing is noted is everybody's.
    pub(super) async fn pull<T>(&mut self, is_private: bool, pull: impl Future<Output = T>) -> Option<T> {
        self.give_way();
        let Pulling { permits, ended } = self.pulling;
        let _permit = ended.run_until_cancelled(permits.acquire()).await?;
        if is_private { Some(pull.await) } else { ended.run_until_cancelled(pull).await }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures::FutureExt as _;

    use super::*;

    /// A pull from a registry that never answers, which is counted when it begins.
    async fn hang(node: &Semaphore, pod: &Pulling, begun: &Cell<usize>) -> Option<()> {
        let pull = async {
            begun.set(begun.get() + 1);
            std::future::pending().await
        };
        Turn::take(Some(node), pod).await.pull(false, pull).await
    }

    #[test]
    fn pulls_that_hang_hold_nothing_that_other_pods_need() {
        let (node, pods, begun) = (Semaphore::new(4), <[Pulling; 3]>::default(), Cell::new(0));
        let all = pods.iter().flat_map(|pod| (0..2 * PULLS_MAX).map(|_| Box::pin(hang(&node, pod, &begun))));
        let mut pulls: Vec<_> = all.collect();
        assert!(pulls.iter_mut().all(|pull| pull.now_or_never().is_none()));
        assert_eq!((node.available_permits(), begun.get()), (4, pods.len() * PULLS_MAX));
    }

    #[test]
    fn a_pull_with_a_secret_is_waited_for_to_its_end() {
        let pod = Pulling::default();
        let mut turn = Turn { permit: None, pulling: &pod };
        let mut pull = Box::pin(turn.pull(true, std::future::pending::<()>()));
        assert_eq!((&mut pull).now_or_never(), None);
        pod.end();
        assert_eq!(pull.now_or_never(), None);
    }

    #[test]
    fn pulls_end_with_their_pod() {
        let (node, pod, begun) = (Semaphore::new(64), Pulling::default(), Cell::new(0));
        let mut pulls: Vec<_> = (0..2 * PULLS_MAX).map(|_| Box::pin(hang(&node, &pod, &begun))).collect();
        assert!(pulls.iter_mut().all(|pull| pull.now_or_never().is_none()));
        pod.end();
        assert_eq!(pulls.into_iter().filter_map(|pull| pull.now_or_never()).count(), 2 * PULLS_MAX);
    }
}
