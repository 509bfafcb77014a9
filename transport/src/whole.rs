//! A body of somebody who isn't trusted, read to its end.
//!
//! Its pieces may have a byte each, and each keeps the buffer that it was read into: collected as they are, 64 KiB can take
//! gigabytes. So they are copied as they come.

use std::future::poll_fn;
use std::pin::pin;

use hyper::body::{Body, Bytes};

/// Why there is no body.
#[derive(Debug, thiserror::Error)]
pub enum Unread {
    /// It has more bytes than these.
    #[error("the body has more than {0} bytes")]
    TooLong(usize),
    /// It broke off.
    #[error("{0}")]
    Broken(Box<dyn std::error::Error + Send + Sync>),
}

/// All of a body, without its trailers. The caller bounds the time.
///
/// # Errors
/// [`Unread`].
pub async fn whole<B>(body: B, bytes_max: usize) -> Result<Bytes, Unread>
where
    B: Body<Data = Bytes, Error: Into<Box<dyn std::error::Error + Send + Sync>>>,
{
    let (mut body, mut all) = (pin!(body), Vec::new());
    while let Some(frame) = poll_fn(|context| body.as_mut().poll_frame(context)).await {
        let Ok(piece) = frame.map_err(|error| Unread::Broken(error.into()))?.into_data() else { continue };
        if all.len() + piece.len() > bytes_max {
            return Err(Unread::TooLong(bytes_max));
        }
        all.extend_from_slice(&piece);
    }
    Ok(all.into())
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::pin::Pin;
    use std::task::{Context, Poll};

    use hyper::body::Frame;

    use super::*;

    /// A byte at a time out of one buffer, which nobody else may hold by the next.
    struct Trickle(Bytes);

    impl Body for Trickle {
        type Data = Bytes;
        type Error = Infallible;

        fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
            if self.0.is_empty() {
                return Poll::Ready(None);
            }
            assert!(self.0.is_unique(), "an earlier piece is kept");
            Poll::Ready(Some(Ok(Frame::data(self.0.split_to(1)))))
        }
    }

    #[tokio::test]
    async fn no_piece_is_kept_and_no_more_is_taken_than_the_bound() {
        let body = || Trickle(b"12345".to_vec().into());
        assert_eq!(whole(body(), 5).await.expect("short enough"), "12345");
        assert!(matches!(whole(body(), 4).await, Err(Unread::TooLong(4))));
    }
}
