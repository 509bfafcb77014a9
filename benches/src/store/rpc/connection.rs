//! One connection, as one task.
//!
//! Requests go to the socket once all who were answered together have asked: sending costs more than all else that a client does.

use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker, ready};

use bytes::Buf as _;
use store_http2::Output;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

use super::Error;
use super::link::{Link, Linked, lock};
use super::target::Target;
use crate::store::CONNECT_MAX;

/// Bytes that are read at once, and before callers have their turn.
const READ_BYTES: usize = 256 << 10;

thread_local! {
    /// All connections of a thread read into the same memory, which so stays in the processor's cache.
    static SPACE: RefCell<Vec<u8>> = RefCell::new(vec![0; READ_BYTES]);
}

/// Connects, and speaks HTTP/2 until the connection ends or nobody holds it any more.
pub(super) async fn open(target: &Target) -> Result<Arc<Link>, Error> {
    let opening = tokio::time::timeout(CONNECT_MAX, connect(target)).await;
    opening.unwrap_or_else(|_| Err(io::Error::other(format!("no connection within {CONNECT_MAX:?}")))).map_err(|why| {
        // The same reason in the same words, whichever member.
        Error::Unavailable(format!("connecting: {why}"))
    })
}

async fn connect(target: &Target) -> io::Result<Arc<Link>> {
    let stream = TcpStream::connect((target.host.as_str(), target.port)).await?;
    stream.set_nodelay(true)?;
    Ok(match &target.tls {
        None => speak(stream),
        Some((tls, name)) => speak(tls.connect(name.clone(), stream).await?),
    })
}

fn speak(stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) -> Arc<Link> {
    let link = Link(Arc::default());
    let mut task = Task { stream, linked: Arc::clone(&link.0), unsent: Output::default(), has_yielded: false };
    tokio::spawn(async move {
        if let Err(why) = poll_fn(|cx| task.poll(cx)).await {
            lock(&task.linked).end(&why);
        }
    });
    Arc::new(link)
}

/// The connection's life.
struct Task<S> {
    stream: S,
    linked: Arc<Mutex<Linked>>,
    /// Transmitted, and not written yet.
    unsent: Output,
    /// Others had their turn since there is something to transmit.
    has_yielded: bool,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Task<S> {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut received = 0;
        while received < READ_BYTES
            && let Poll::Ready(bytes) = self.poll_receive(cx)?
        {
            received += bytes;
        }
        if received >= READ_BYTES {
            cx.waker().wake_by_ref();
        }
        loop {
            let is_sent = self.poll_send(cx)?.is_ready();
            let mut linked = lock(&self.linked);
            if linked.ended.is_some() {
                return Poll::Ready(Ok(()));
            }
            if !is_sent || linked.client.output_bytes() == 0 {
                linked.task = Some(cx.waker().clone());
                return Poll::Pending;
            }
            self.has_yielded = !self.has_yielded && linked.expects_requests();
            if self.has_yielded {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            self.unsent = linked.client.transmit();
        }
    }

    /// Reads once; how much.
    fn poll_receive(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        SPACE.with_borrow_mut(|space| {
            let mut read = ReadBuf::new(space);
            ready!(Pin::new(&mut self.stream).poll_read(cx, &mut read))?;
            if read.filled().is_empty() {
                return Poll::Ready(Err(io::Error::other("the member closed the connection")));
            }
            let told = lock(&self.linked).receive(read.filled());
            told.into_iter().for_each(Waker::wake);
            Poll::Ready(Ok(read.filled().len()))
        })
    }

    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while self.unsent.has_remaining() {
            match ready!(Pin::new(&mut self.stream).poll_write(cx, self.unsent.chunk()))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                sent => self.unsent.advance(sent),
            }
        }
        // TLS may keep some of it until then.
        Pin::new(&mut self.stream).poll_flush(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use bytes::BytesMut;
    use http::Response;

    use super::super::reply::Body;
    use super::super::{Member, Rpc, Trust};
    use super::*;

    /// As TLS: keeps what is written until it is flushed, which it does only when it is asked again.
    struct Reluctant<W> {
        writer: W,
        kept: BytesMut,
        is_asked: bool,
    }

    impl<W: AsyncWrite + Unpin> AsyncWrite for Reluctant<W> {
        fn poll_write(mut self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
            self.is_asked = false;
            self.kept.extend_from_slice(bytes);
            Poll::Ready(Ok(bytes.len()))
        }

        fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
            if !std::mem::replace(&mut self.is_asked, true) {
                cx.waker().wake_by_ref();
                return Poll::Pending;
            }
            let Self { writer, kept, .. } = &mut *self;
            while !kept.is_empty() {
                let sent = ready!(Pin::new(&mut *writer).poll_write(cx, kept))?;
                kept.advance(sent);
            }
            Pin::new(writer).poll_flush(cx)
        }

        fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
            Pin::new(&mut self.writer).poll_shutdown(cx)
        }
    }

    #[tokio::test]
    async fn a_request_leaves_though_the_socket_has_no_room_at_first() {
        let (ours, theirs) = tokio::io::duplex(1 << 20);
        tokio::spawn(async move {
            let mut connection = h2::server::handshake(theirs).await.expect("a connection");
            while let Some(Ok((_, mut respond))) = connection.accept().await {
                let answer = Response::builder().header("grpc-status", "0").body(()).expect("an answer");
                respond.send_response(answer, true).expect("sent");
            }
        });
        let (reader, writer) = tokio::io::split(ours);
        let writer = Reluctant { writer, kept: BytesMut::new(), is_asked: false };
        let asked = async {
            let member = Member::new(Target::parse("member:1", &Trust::default()).expect("an endpoint"));
            let link = speak(tokio::io::join(reader, writer));
            let call = link.call(&member.head(Rpc::Put), vec![0; 5], Body::Message(Vec::new())).await?;
            call.until(|reply| reply.end.clone()).await
        };
        assert_eq!(tokio::time::timeout(Duration::from_secs(20), asked).await, Ok(Ok(())));
    }
}
