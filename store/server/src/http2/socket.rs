//! Bytes between a connection and its socket. The connection isn't locked while the system is called, and an idle one has no buffer.

use std::future::poll_fn;
use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Instant;

use bytes::Buf as _;
use store_http2::{Connection, Output};
use tokio::io::{AsyncWriteExt as _, Interest, ReadBuf};
use tokio_util::io::poll_write_buf;

use super::pipe::Pipe;
use super::stream::Link;
use crate::listener::Stream;

/// Read at once, onto the stack.
const READ_BYTES: usize = 32 << 10;

pub(super) struct Socket<S> {
    stream: S,
    /// Transmitted, and not written yet.
    unsent: Output,
    /// With the beginning of that.
    pipe: Option<Pipe>,
}

impl<S: Stream> Socket<S> {
    pub(super) fn new(stream: S) -> Self {
        Self { stream, unsent: Output::default(), pipe: None }
    }

    /// Writes what is left of the last output, or else the next.
    pub(super) fn poll_send(&mut self, link: &Link, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.unsent.has_remaining() {
            self.unsent = link.with(Connection::transmit);
        }
        while self.unsent.has_remaining() {
            if ready!(self.poll_write(cx))? == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
        }
        self.unsent = Output::default();
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    /// Writes once; how much.
    fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        let tcp = self.stream.plain();
        if tcp.is_some() && self.pipe.is_none() {
            self.pipe = Pipe::with(&self.unsent);
        }
        let Some((tcp, pipe)) = tcp.zip(self.pipe.as_mut()) else {
            return poll_write_buf(Pin::new(&mut self.stream), cx, &mut self.unsent);
        };
        let written = loop {
            ready!(tcp.poll_write_ready(cx))?;
            match tcp.try_io(Interest::WRITABLE, || pipe.pour(tcp)) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                written => break written?,
            }
        };
        self.unsent.advance(written);
        self.pipe = self.pipe.take().and_then(Pipe::unless_empty);
        Poll::Ready(Ok(written))
    }

    /// Reads once. While the connection is congested it is [`Self::poll_send`] that wakes the task.
    pub(super) fn poll_receive(&mut self, link: &Link, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if link.with(|connection| connection.is_congested()) {
            return Poll::Pending;
        }
        let mut space = [MaybeUninit::uninit(); READ_BYTES];
        let mut read = ReadBuf::uninit(&mut space);
        ready!(Pin::new(&mut self.stream).poll_read(cx, &mut read))?;
        if read.filled().is_empty() {
            return Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()));
        }
        if let Err(fault) = link.with(|connection| connection.receive(Instant::now(), read.filled())) {
            tracing::info!(%fault, "a client is cut off");
        }
        Poll::Ready(Ok(()))
    }

    /// Sends the last frames of a connection that is closed, and waits for the client's end: a socket that is closed with
    /// something unread is reset, and what is on its way is lost.
    pub(super) async fn close(mut self, link: &Link) -> io::Result<()> {
        // What is left of the last output, then the next.
        poll_fn(|cx| self.poll_send(link, cx)).await?;
        poll_fn(|cx| self.poll_send(link, cx)).await?;
        self.stream.shutdown().await?;
        tokio::io::copy(&mut self.stream, &mut tokio::io::sink()).await.map(drop)
    }
}
