//! A connection as its callers and its task share it.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};

use store_http2::{Client, Field, StreamId};

use super::Error;
use super::reply::{Body, Reply};

/// What is shared.
#[derive(Default)]
pub(super) struct Linked {
    pub(super) client: Client,
    /// Of each [`Call`], with who waits for it.
    replies: BTreeMap<StreamId, (Reply, Option<Waker>)>,
    /// They wait until the member takes one more request.
    queued: Vec<Waker>,
    /// The task with the socket, while it waits.
    pub(super) task: Option<Waker>,
    /// Why the connection has ended.
    pub(super) ended: Option<Error>,
}

impl Linked {
    /// Takes bytes from the socket; returns whom to wake, once this isn't locked.
    pub(super) fn receive(&mut self, bytes: &[u8]) -> Vec<Waker> {
        let mut told = Vec::new();
        let received = self.client.receive(bytes, &mut |id, event| {
            if let Some((reply, caller)) = self.replies.get_mut(&id) {
                reply.take(event);
                told.extend(caller.take());
            }
        });
        if let Err(fault) = received {
            self.end(&fault);
        }
        self.admit();
        told
    }

    /// Whether callers have their answers, and haven't run since: they are about to ask again.
    pub(super) fn expects_requests(&self) -> bool {
        self.replies.values().any(|(reply, _)| reply.end.is_some())
    }

    /// Fails all that isn't answered.
    pub(super) fn end(&mut self, why: &impl ToString) {
        let why = self.ended.get_or_insert_with(|| Error::Unavailable(why.to_string()));
        for (reply, caller) in self.replies.values_mut() {
            reply.end.get_or_insert_with(|| Err(why.clone()));
            self.queued.extend(caller.take());
        }
        self.queued.drain(..).chain(self.task.take()).for_each(Waker::wake);
    }

    fn admit(&mut self) {
        if self.client.has_room() || self.client.is_spent() {
            self.queued.drain(..).for_each(Waker::wake);
        }
    }
}

pub(super) fn lock(linked: &Mutex<Linked>) -> MutexGuard<'_, Linked> {
    linked.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The callers' hold on a connection, which ends with it.
pub(super) struct Link(pub(super) Arc<Mutex<Linked>>);

impl Link {
    /// Whether requests can be begun on it.
    pub(super) fn is_open(&self) -> bool {
        self.with(|linked| linked.ended.is_none() && !linked.client.is_spent())
    }

    /// Begins a request with its first message, as soon as the member takes one more.
    pub(super) async fn call(self: Arc<Self>, head: &[Field<'_>], first: Vec<u8>, body: Body) -> Result<Call, Error> {
        let mut request = Some((first, body));
        let mut begin = |linked: &mut Linked, caller: &Waker| {
            let sent_away = || linked.client.is_spent().then(|| Error::Unavailable("sent away".to_owned()));
            if let Some(why) = linked.ended.clone().or_else(sent_away) {
                return Poll::Ready(Err(why));
            }
            if let Some(id) = linked.client.open(head.iter().copied())
                && let Some((first, body)) = request.take()
            {
                linked.client.send(id, first, matches!(body, Body::Message(_)));
                linked.replies.insert(id, (Reply::new(body), None));
                return Poll::Ready(Ok(id));
            }
            linked.queued.push(caller.clone());
            Poll::Pending
        };
        let id = poll_fn(|cx| self.with(|linked| begin(linked, cx.waker()))).await?;
        Ok(Call { link: self, id })
    }

    /// Who leaves something to send wakes the task.
    fn with<T>(&self, work: impl FnOnce(&mut Linked) -> T) -> T {
        let mut linked = lock(&self.0);
        let done = work(&mut linked);
        let task = if linked.client.output_bytes() > 0 { linked.task.take() } else { None };
        drop(linked);
        task.into_iter().for_each(Waker::wake);
        done
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        lock(&self.0).end(&"nobody asks any more");
    }
}

/// A request that was begun. Dropped before its answer's end, it is cancelled.
pub(super) struct Call {
    link: Arc<Link>,
    id: StreamId,
}

impl Call {
    /// Sends one more message.
    pub(super) fn send(&self, message: Vec<u8>) {
        self.link.with(|linked| linked.client.send(self.id, message, false));
    }

    /// Looks at what has come, now and whenever there is more, until it finds something.
    pub(super) fn until<T>(&self, mut find: impl FnMut(&mut Reply) -> Option<T>) -> impl Future<Output = T> {
        poll_fn(move |cx| {
            let mut linked = lock(&self.link.0);
            let Some((reply, caller)) = linked.replies.get_mut(&self.id) else { unreachable!("it goes with its call") };
            let found = find(reply);
            *caller = found.is_none().then(|| cx.waker().clone());
            found.map_or(Poll::Pending, Poll::Ready)
        })
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.link.with(|linked| {
            linked.replies.remove(&self.id);
            linked.client.cancel(self.id);
            linked.admit();
        });
    }
}
