//! A question whose answer serves all who asked before it was put.

use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::storage::StorageError;

/// Asks for a number that only grows, such as the store's revision, once for many.
///
/// Invariants: an answer is given to nobody who came after it was asked for; whoever gives up, whenever, the others are answered.
#[derive(Debug, Default)]
pub(crate) struct Shared(Mutex<Waiting>);

#[derive(Debug, Default)]
struct Waiting {
    /// Somebody is asking, for those that came before.
    is_asked: bool,
    /// Those that came since.
    next: Vec<oneshot::Sender<Told>>,
}

/// What somebody who waits is told.
#[derive(Debug)]
enum Told {
    Answer(Option<i64>),
    /// To ask, for himself and for these.
    Ask(Vec<oneshot::Sender<Told>>),
}

/// Whoever waits. He may give up just when he was told to ask.
struct Waiter<'a> {
    shared: &'a Shared,
    told: oneshot::Receiver<Told>,
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.told.close();
        if let Ok(Told::Ask(others)) = self.told.try_recv() {
            drop(Turn { shared: self.shared, others });
        }
    }
}

/// Whoever asks; the next one does when he is through or has given up.
struct Turn<'a> {
    shared: &'a Shared,
    /// For whom he asks, until they are answered.
    others: Vec<oneshot::Sender<Told>>,
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let mut waiting = self.shared.0.lock();
        let mut all = std::mem::take(&mut waiting.next);
        all.append(&mut self.others);
        while let Some(next) = all.pop() {
            match next.send(Told::Ask(all)) {
                Ok(()) => return,
                // He has gone.
                Err(Told::Ask(others)) => all = others,
                Err(Told::Answer(_)) => break,
            }
        }
        waiting.is_asked = false;
    }
}

impl Shared {
    fn come(&self) -> Option<Waiter<'_>> {
        let mut waiting = self.0.lock();
        if !waiting.is_asked {
            waiting.is_asked = true;
            return None;
        }
        let (tell, told) = oneshot::channel();
        waiting.next.push(tell);
        Some(Waiter { shared: self, told })
    }

    /// The number, by `question`, which one puts for all that came before; `None` if there is no answer.
    pub(crate) async fn ask<F>(&self, question: impl Fn() -> F) -> Option<i64>
    where
        F: Future<Output = Result<i64, StorageError>>,
    {
        let others = match self.come() {
            None => Vec::new(),
            Some(mut waiter) => match (&mut waiter.told).await {
                Ok(Told::Ask(others)) => others,
                Ok(Told::Answer(answer)) => return answer,
                Err(_) => return None,
            },
        };
        let mut turn = Turn { shared: self, others };
        let answer = question().await.ok();
        // Who has gone needs no answer.
        turn.others.drain(..).for_each(|other| drop(other.send(Told::Answer(answer))));
        answer
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures::FutureExt as _;
    use std::future::poll_fn;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
    use std::task::Poll;
    use std::time::Duration;

    /// The first asks. Each of the others in turn is told to, and gives up before he has heard that, or after.
    #[test]
    fn who_is_left_is_answered_whenever_the_others_give_up() {
        for has_heard in [false, true] {
            let (shared, is_answered) = (Shared::default(), AtomicBool::new(false));
            let question =
                || poll_fn(|_| if is_answered.load(Ordering::Relaxed) { Poll::Ready(Ok(7)) } else { Poll::Pending });
            let mut all: Vec<_> = (0..4).map(|_| Box::pin(shared.ask(question))).collect();
            assert!(all.iter_mut().all(|one| one.now_or_never().is_none()));
            drop(all.remove(0));
            while all.len() > 1 {
                let mut next = all.pop().expect("several");
                assert!(!has_heard || (&mut next).now_or_never().is_none());
            }
            is_answered.store(true, Ordering::Relaxed);
            assert_eq!(all.remove(0).now_or_never(), Some(Some(7)), "{has_heard}");
            assert_eq!(shared.ask(question).now_or_never(), Some(Some(7)));
        }
    }

    #[tokio::test]
    async fn many_share_a_question_and_none_gets_an_old_answer() {
        let (shared, clock) = (Arc::new(Shared::default()), Arc::new(AtomicI64::new(0)));
        let mut asked = Vec::new();
        for _ in 0..50 {
            let (shared, clock) = (shared.clone(), clock.clone());
            let came = clock.fetch_add(1, Ordering::Relaxed);
            asked.push(tokio::spawn(async move {
                let question = || async {
                    let now = clock.load(Ordering::Relaxed);
                    tokio::time::sleep(Duration::from_millis(10)).await;
                    Ok(now)
                };
                shared.ask(question).await.is_some_and(|answer| answer > came)
            }));
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        for one in asked {
            assert!(one.await.expect("no panic"));
        }
    }
}
