//! What is left of a request's body when nobody wants it.
//!
//! Problem. Many a request is refused before its body is read. In HTTP/1.1 the next one stands behind that body, so hyper
//!          closes the connection, after an answer that doesn't say so. A client who is still sending then gets a reset instead
//!          of the 401 upon which he would renew his token, or his next request is lost.
//! Idea.    The rest is read and thrown away, as Go's server does. The answer doesn't wait for that.
//!
//! Bounds: 3 MiB for a request, within 10 s; then the connection ends.
//!
//! Source: RFC 9112 §9.3 and §9.6.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use hyper::body::{Body, Bytes, Frame, Incoming, SizeHint};
use hyper::{Request, Version, header};
use tokio::runtime::Handle;

/// The largest body that the API takes.
const BYTES_MAX: usize = 3 << 20;
const PATIENCE: Duration = Duration::from_secs(10);

/// A body that is read to its end, also if it is dropped before.
#[derive(Debug)]
pub struct Drained {
    /// `None` behind its end.
    rest: Option<Incoming>,
    is_in_the_way: bool,
}

/// The request, with a body that may be dropped at any time.
pub fn drained(request: Request<Incoming>) -> Request<Drained> {
    // Who waits for `100 Continue` may never send his body: his next request would be taken for it.
    let is_in_the_way = request.version() < Version::HTTP_2 && !request.headers().contains_key(header::EXPECT);
    request.map(|body| Drained { rest: Some(body), is_in_the_way })
}

/// Whether the connection ends if its body isn't read. The answer had better say so: a pool would send the next request there.
pub fn is_left_if_unread(request: &Request<Incoming>) -> bool {
    let is_too_long = request.body().size_hint().lower() > BYTES_MAX as u64;
    request.version() < Version::HTTP_2 && (is_too_long || request.headers().contains_key(header::EXPECT))
}

impl Body for Drained {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<hyper::Result<Frame<Bytes>>>> {
        let Some(rest) = &mut self.rest else { return Poll::Ready(None) };
        let frame = ready!(Pin::new(rest).poll_frame(context));
        self.rest.take_if(|_| !matches!(frame, Some(Ok(_))));
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.rest.as_ref().is_none_or(Incoming::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.rest.as_ref().map_or_else(|| SizeHint::with_exact(0), Incoming::size_hint)
    }
}

impl Drop for Drained {
    fn drop(&mut self) {
        if let Some(rest) = self.rest.take().filter(|rest| self.is_in_the_way && !rest.is_end_stream())
            && let Ok(runtime) = Handle::try_current()
        {
            runtime.spawn(async move { tokio::time::timeout(PATIENCE, discard(rest)).await });
        }
    }
}

async fn discard(mut rest: Incoming) {
    let mut bytes = 0;
    while bytes <= BYTES_MAX
        && let Some(Ok(frame)) = poll_fn(|context| Pin::new(&mut rest).poll_frame(context)).await
    {
        bytes += frame.data_ref().map_or(0, Bytes::len);
    }
}
