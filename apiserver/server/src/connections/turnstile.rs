//! A flood of requests waits here, not in the runtime's queue.
//!
//! Problem. Seats bound the requests that are worked on, but to be refused, or to be told the version, takes some microseconds
//!          too. The runtime has one queue for all: behind one user's 16,000 streams, each step of another's request waited a
//!          third of a second.
//! Idea.    Before it begins, a request goes once through that queue, and only a few of one user's are on that way at a time.
//!          So each user begins as many in a round, however many he sends. Nobody has a rate: alone, his rounds are short.

use std::future::poll_fn;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Poll;

use tokio::sync::Semaphore;

/// Lets a few through in each round of the runtime, in the order in which they came.
pub(super) struct Turnstile {
    passing: Semaphore,
    /// What those who wait take of the memory.
    waiting_bytes: AtomicUsize,
}

/// Too many wait already.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Full;

struct Waiting<'a>(&'a AtomicUsize, usize);

impl Turnstile {
    pub(super) fn new(in_a_round: usize) -> Self {
        Self { passing: Semaphore::new(in_a_round), waiting_bytes: AtomicUsize::new(0) }
    }

    /// Waits for its turn.
    pub(super) async fn pass(&self) {
        // It is never closed.
        let _passing = self.passing.acquire().await;
        // To the back of the queue. `yield_now` would also have the runtime ask the kernel for news.
        let mut has_queued = false;
        poll_fn(|context| {
            if std::mem::replace(&mut has_queued, true) {
                return Poll::Ready(());
            }
            context.waker().wake_by_ref();
            Poll::Pending
        })
        .await;
    }

    /// The same for who takes so many `bytes`, unless those who wait take `bytes_max`.
    pub(super) async fn pass_with(&self, bytes: usize, bytes_max: usize) -> Result<(), Full> {
        let (before, _waiting) =
            (self.waiting_bytes.fetch_add(bytes, Ordering::Relaxed), Waiting(&self.waiting_bytes, bytes));
        if before >= bytes_max {
            return Err(Full);
        }
        self.pass().await;
        Ok(())
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(self.1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures::future::join_all;

    use super::*;

    /// On one thread, so that the order is always the same.
    #[tokio::test]
    async fn a_request_of_several_steps_does_not_wait_for_anothers_flood() {
        let (hers, begun) = (Arc::new(Turnstile::new(4)), Arc::new(AtomicUsize::new(0)));
        let flood: Vec<_> = (0..1000)
            .map(|_| {
                let (hers, begun) = (hers.clone(), begun.clone());
                tokio::spawn(async move {
                    hers.pass().await;
                    begun.fetch_add(1, Ordering::Relaxed)
                })
            })
            .collect();
        let his = tokio::spawn(async move {
            let his = Turnstile::new(4);
            for _ in 0..5 {
                his.pass().await;
            }
            begun.load(Ordering::Relaxed)
        });
        let before_his = his.await.expect("no panic");
        assert!(before_his <= 5 * 4, "{before_his}");
        assert!(join_all(flood).await.into_iter().flatten().eq(0..1000), "all of hers pass, in their order");
    }

    #[tokio::test]
    async fn so_many_wait_and_no_more() {
        let turnstile = Turnstile::new(1);
        for _ in 0..2 {
            let passed = join_all((0..4).map(|_| turnstile.pass_with(10, 30))).await;
            assert_eq!(passed, [Ok(()), Ok(()), Ok(()), Err(Full)]);
        }
    }
}
