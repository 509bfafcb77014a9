//! A frame that many watchers wait for and another server has a part in.
//!
//! It is made by a task of its own, so that no watcher whose client has stopped reading holds the others up.
//!
//! Invariant: the task ends when nobody waits any more. So there are no more of them than watches, which count against their users.

use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::Shared;
use tokio::sync::oneshot;
use tokio_util::task::AbortOnDropHandle;

/// A frame that is made once at most.
#[derive(Debug, Default)]
pub(crate) struct Coming(OnceLock<Making>);

#[derive(Debug)]
struct Making {
    frame: Shared<oneshot::Receiver<Option<Bytes>>>,
    task: Weak<AbortOnDropHandle<()>>,
}

impl Coming {
    /// What the first caller's `make` comes to; `None` also if it was given up.
    pub(crate) async fn get(&self, make: impl Future<Output = Option<Bytes>> + Send + 'static) -> Option<Bytes> {
        let mut begun = None;
        let making = self.0.get_or_init(|| {
            let (sender, frame) = oneshot::channel();
            let task = AbortOnDropHandle::new(tokio::spawn(make.map(|frame| drop(sender.send(frame)))));
            Making { frame: frame.shared(), task: Arc::downgrade(begun.insert(Arc::new(task))) }
        });
        let _waiting = making.task.upgrade();
        making.frame.clone().await.ok()?
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures::poll;

    use super::*;

    #[tokio::test]
    async fn it_is_made_for_as_long_as_anybody_waits() {
        for does_one_stay in [true, false] {
            let (coming, (webhook, answer)) = (Coming::default(), oneshot::channel());
            let (mut first, mut second) = (coming.get(answer.map(Result::ok)).boxed(), coming.get(pending()).boxed());
            assert!(poll!(&mut first).is_pending() && poll!(&mut second).is_pending());
            drop(first);
            let _second = does_one_stay.then_some(second);
            tokio::task::yield_now().await;
            assert_eq!(webhook.send(Bytes::from("frame")).is_ok(), does_one_stay);
            assert_eq!(coming.get(ready(Some("another".into()))).await, does_one_stay.then(|| "frame".into()));
        }
    }
}
