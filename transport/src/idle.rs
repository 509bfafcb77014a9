//! The end of a server's connection that nobody uses. hyper bounds only the wait for a head of HTTP/1: not that for the first
//! byte, by which it tells the versions apart, nor any of HTTP/2.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use hyper::Response;
use hyper::body::{Body, Frame, SizeHint};
use hyper_util::server::graceful::GracefulConnection;
use tokio::sync::watch;

type BoxError = Box<dyn std::error::Error + Send + Sync>;
/// Not a parameter: rustc fails to prove the bounds of one whose bodies have boxed errors (rust-lang/rust#110338).
type Connection<'a> = dyn GracefulConnection<Error = BoxError, Output = Result<(), BoxError>> + Send + 'a;

/// The requests of one connection.
#[derive(Default)]
pub struct Requests(watch::Sender<u64>);

/// A request that isn't over.
pub struct Open {
    _counted: watch::Receiver<u64>,
}

/// The body of an answer, with whose end its request is over.
pub struct Answering<B> {
    body: B,
    _open: Open,
}

impl Open {
    /// Lasts as long as the body of the request's answer.
    pub fn until_end_of<B>(self, answer: Response<B>) -> Response<Answering<B>> {
        answer.map(|body| Answering { body, _open: self })
    }
}

impl<B: Body + Unpin> Body for Answering<B> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Requests {
    /// One more has come.
    #[must_use]
    pub fn begin(&self) -> Open {
        self.0.send_modify(|count| *count += 1);
        Open { _counted: self.0.subscribe() }
    }

    /// How many have come.
    #[must_use]
    pub fn count(&self) -> u64 {
        *self.0.borrow()
    }

    /// Serves their connection. When it has had no request for one or two `period`s, or its `end` has come, the client is asked
    /// to leave; one who stays idle after that is cut off.
    ///
    /// # Errors
    /// The connection's.
    pub async fn serve(
        &self,
        mut connection: Pin<&mut Connection<'_>>,
        period: Duration,
        end: impl Future,
    ) -> Result<(), BoxError> {
        tokio::select! {
            result = connection.as_mut() => return result,
            () = self.idle(period) => {}
            _ = end => {}
        }
        connection.as_mut().graceful_shutdown();
        // A request may have been on its way.
        tokio::select! {
            result = connection => result,
            () = self.idle(period) => Ok(()),
        }
    }

    /// Returns when no request is open and none has begun for a period.
    async fn idle(&self, period: Duration) {
        loop {
            let begun = self.count();
            tokio::time::sleep(period).await;
            if self.0.receiver_count() == 0 && self.count() == begun {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::timeout;

    #[tokio::test]
    async fn a_connection_with_an_open_request_is_not_idle() {
        let (requests, period) = (Requests::default(), Duration::from_millis(1));
        let watching = requests.begin();
        assert!(timeout(20 * period, requests.idle(period)).await.is_err());
        drop(watching);
        assert!(timeout(Duration::from_secs(60), requests.idle(period)).await.is_ok());
    }
}
