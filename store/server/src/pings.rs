//! Cuts off clients that try their connection more often than they may, or send trailers.
//!
//! Problem. Many clients with a short keepalive cost a server more than their requests. The HTTP/2 library answers
//!          pings by itself and tells nobody of them. It also keeps a request's trailers, which gRPC hasn't, as long as
//!          its stream lasts, and a byte of them may stand for a header of 70.
//! Idea.    Frames are followed on their way in and out, without changing them: pings are held against gRPC's
//!          rule, and who breaks it is told `too_many_pings` and cut off. So is, with another word, who sends trailers.
//!
//! Invariants
//!   K1  A connection that keeps to the rule is never changed.
//!   K2  GOAWAY is written between two frames or not at all.
//! Source: gRPC proposal A8 (server enforcement), grpc-go `internal/transport/http2_server.go`; RFC 9113 §4.1, §6.7, §6.8.

mod policy;

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::{Duration, Instant};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use transport::frames::{DATA, GOAWAY, HEADERS, PING, RST_STREAM, Scan};

use policy::{Policy, Verdict};

/// ACK of a PING, END_STREAM of DATA and HEADERS.
const FLAG_1: u8 = 0x1;

/// What a client is cut off for: the code of RFC 9113 §7, and the text that goes with it.
#[derive(Clone, Copy)]
struct Offence(u8, &'static str);

/// `ENHANCE_YOUR_CALM`, with the word on which gRPC's clients double their keepalive.
const TOO_MANY_PINGS: Offence = Offence(0xb, "too_many_pings");
/// `PROTOCOL_ERROR`.
const TRAILERS: Offence = Offence(0x1, "a request has no trailers");

enum Stage {
    Following,
    /// So much of the last frame is written.
    Leaving(Vec<u8>, usize),
}

/// A server's stream whose client may ping only so often.
pub(crate) struct Policed<S> {
    inner: S,
    stage: Stage,
    policy: Policy,
    read: Scan,
    written: Scan,
}

impl<S> Policed<S> {
    /// Pings may be `every` apart; gRPC's default for zero.
    pub(crate) fn new(inner: S, every: Duration) -> Self {
        let (read, written) = (Scan::of_client(), Scan::of_server());
        Self { inner, stage: Stage::Following, policy: Policy::new(every), read, written }
    }

    fn came(&mut self, bytes: &[u8]) {
        let (policy, mut offence) = (&mut self.policy, None);
        self.read.follow(bytes, |head| match head.kind {
            _ if offence.is_some() => {}
            HEADERS if head.stream <= policy.last_stream() => offence = Some(TRAILERS),
            HEADERS => policy.stream_began(head.stream),
            RST_STREAM => policy.stream_ended(head.stream),
            PING if head.flags & FLAG_1 == 0 && policy.ping(Instant::now()) == Verdict::TooMany => {
                tracing::info!("a client pings more often than --grpc-keepalive-min-time allows; it is cut off");
                offence = Some(TOO_MANY_PINGS);
            }
            _ => {}
        });
        if let Some(offence) = offence {
            // A client that has taken half a frame doesn't read: it isn't told (K2).
            let last = self.written.is_between_frames().then(|| goaway(self.policy.last_stream(), offence));
            self.stage = Stage::Leaving(last.unwrap_or_default(), 0);
        }
    }

    fn went(&mut self, bytes: &[u8]) {
        if self.read.may_be_http2() {
            let policy = &mut self.policy;
            self.written.follow(bytes, |head| match head.kind {
                DATA | HEADERS => policy.answered(head.stream, head.flags & FLAG_1 != 0),
                RST_STREAM => policy.stream_ended(head.stream),
                _ => {}
            });
        }
    }
}

fn goaway(last_stream: u32, Offence(code, why): Offence) -> Vec<u8> {
    let mut frame = vec![0, 0, 8 + why.len() as u8, GOAWAY, 0, 0, 0, 0, 0];
    frame.extend_from_slice(&last_stream.to_be_bytes());
    frame.extend_from_slice(&[0, 0, 0, code]);
    frame.extend_from_slice(why.as_bytes());
    frame
}

impl<S: AsyncWrite + Unpin> Policed<S> {
    /// Writes what is left of the last frame, as far as the client takes it at once: who doesn't read isn't waited
    /// for. Then the connection is at its end.
    fn leave(&mut self, cx: &mut Context<'_>) -> io::Error {
        if let Stage::Leaving(frame, done) = &mut self.stage {
            while *done < frame.len() {
                match Pin::new(&mut self.inner).poll_write(cx, &frame[*done..]) {
                    Poll::Ready(Ok(size)) if size > 0 => *done += size,
                    _ => break,
                }
            }
            // Whether it comes to him is the client's matter.
            let _ = Pin::new(&mut self.inner).poll_flush(cx);
        }
        io::Error::other("the client is cut off")
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Policed<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if !matches!(this.stage, Stage::Leaving(..)) {
            let before = buf.filled().len();
            ready!(Pin::new(&mut this.inner).poll_read(cx, buf))?;
            this.came(&buf.filled()[before..]);
            if !matches!(this.stage, Stage::Leaving(..)) {
                return Poll::Ready(Ok(()));
            }
            buf.set_filled(before);
        }
        Poll::Ready(Err(this.leave(cx)))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Policed<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if matches!(self.stage, Stage::Leaving(..)) {
            return Poll::Ready(Err(self.leave(cx)));
        }
        let size = ready!(Pin::new(&mut self.inner).poll_write(cx, bytes))?;
        self.went(&bytes[..size]);
        Poll::Ready(Ok(size))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if matches!(self.stage, Stage::Leaving(..)) {
            return Poll::Ready(Err(self.leave(cx)));
        }
        let size = ready!(Pin::new(&mut self.inner).poll_write_vectored(cx, slices))?;
        let mut left = size;
        for slice in slices {
            let taken = slice.len().min(left);
            self.went(&slice[..taken]);
            left -= taken;
        }
        Poll::Ready(Ok(size))
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests;
