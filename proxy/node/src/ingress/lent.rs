//! A request's body that comes back if nothing of it was read.
//!
//! The client of HTTP drops a request whose endpoint can't be reached. Its body isn't kept in memory, so the next endpoint
//! needs the very same.

use std::pin::Pin;
use std::task::{Context, Poll};

use hyper::body::{Body, Bytes, Frame, SizeHint};
use tokio::sync::oneshot;
use transport::drained::Drained;

/// A body on its way to an endpoint; by default an empty one.
#[derive(Default)]
pub(super) struct Lent {
    body: Option<Drained>,
    /// There as long as the body is whole.
    back: Option<oneshot::Sender<Drained>>,
}

impl Lent {
    /// The body to send, and where it is found again once that is dropped unread.
    pub(super) fn new(body: Drained) -> (Self, oneshot::Receiver<Drained>) {
        let (back, returned) = oneshot::channel();
        (Self { body: Some(body), back: Some(back) }, returned)
    }
}

impl Body for Lent {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        self.back = None;
        self.body.as_mut().map_or(Poll::Ready(None), |body| Pin::new(body).poll_frame(context))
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
