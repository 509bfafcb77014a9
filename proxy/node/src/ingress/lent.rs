//! A request's body that comes back if nothing of it was read.
//!
//! The client of HTTP drops a request whose endpoint can't be reached. Its body isn't kept in memory, so the next endpoint
//! needs the very same.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use hyper::body::{Body, Bytes, Frame, SizeHint};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};
use transport::drained::Drained;

/// A body on its way to an endpoint; by default an empty one.
#[derive(Default)]
pub(super) struct Lent {
    body: Option<Drained>,
    /// There as long as the body is whole.
    back: Option<oneshot::Sender<Drained>>,
    progress: Option<Progress>,
}

/// When a request has last come further.
#[derive(Clone)]
pub(super) struct Progress(Arc<Mutex<Instant>>);

impl Progress {
    pub(super) fn begin() -> Self {
        Self(Arc::new(Mutex::new(Instant::now())))
    }

    /// What comes of the request, unless it stands still for so long. As nginx's `proxy_read_timeout`, this bounds no upload.
    pub(super) async fn unless_still<T>(&self, most: Duration, request: impl Future<Output = T>) -> Option<T> {
        let mut request = pin!(request);
        loop {
            let last = *self.0.lock();
            match timeout_at(last + most, &mut request).await {
                Ok(outcome) => return Some(outcome),
                Err(_) if *self.0.lock() == last => return None,
                Err(_) => {}
            }
        }
    }
}

impl Lent {
    /// The body to send, and where it is found again once that is dropped unread.
    pub(super) fn new(body: Drained, progress: &Progress) -> (Self, oneshot::Receiver<Drained>) {
        let (back, returned) = oneshot::channel();
        (Self { body: Some(body), back: Some(back), progress: Some(progress.clone()) }, returned)
    }
}

impl Body for Lent {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        self.back = None;
        let frame = ready!(self.body.as_mut().map_or(Poll::Ready(None), |body| Pin::new(body).poll_frame(context)));
        self.progress.iter().for_each(|last| *last.0.lock() = Instant::now());
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Body::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map_or(SizeHint::with_exact(0), Body::size_hint)
    }
}

impl Drop for Lent {
    fn drop(&mut self) {
        if let (Some(body), Some(back)) = (self.body.take(), self.back.take()) {
            // Nobody waits for it if the request was given up.
            let _ = back.send(body);
        }
    }
}
