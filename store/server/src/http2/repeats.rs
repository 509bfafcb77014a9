//! Large pieces that an answer has again and again, as a watch has its events for each watcher of a range.
//!
//! Problem. For each write the system clears new pages and copies into them, and by the time they are sent they have left the
//!          processor's cache. That is most of what such events cost.
//! Idea.    The piece's frames are written to a file in memory, once; a socket is lent its pages (`sendfile`). Under TLS the bytes
//!          differ each time, and nothing of this is done.
//!
//! Invariants
//!   F1  A file is never written again: packets hold its pages for as long as they need them, also after it is closed.
//!   F2  A body that has nothing to send holds no piece and no file.

use std::fs::File;
use std::io::Write as _;
use std::ops::Range;
use std::os::fd::{AsFd, BorrowedFd};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use axum::body::Body;
use bytes::Bytes;
use http::HeaderMap;
use http_body::{Body as _, Frame};
use nix::sys::memfd::{MFdFlags, memfd_create};
use store_http2::{Filed, StreamId};
use tokio::sync::{Semaphore, SemaphorePermit};

/// Less is copied as fast; more would hold a connection's other streams up.
const LARGE_BYTES: Range<usize> = 24 << 10..128 << 10;
/// A file costs about what so many copies do: it is made once they were.
const COPIES_MAX: usize = 4;

/// A process's room for such files. Streams that stall may hold all of it; who finds none copies.
static FILES: Semaphore = Semaphore::const_new(128);

/// What is next of a body.
pub(super) enum Part {
    Data(Bytes),
    /// A small piece, and behind it one that came before.
    Filed(Bytes, Arc<Filed>),
    Trailers(HeaderMap),
    Failure,
    End,
}

/// Reads a body, and notices what it repeats.
#[derive(Default)]
pub(super) struct Repeats {
    may_file: bool,
    last: Option<Large>,
    /// It was read in the hope of another repeat.
    ahead: Option<Part>,
}

/// A piece, and how often it has come. While it is held, no other can lie where it does.
struct Large {
    data: Bytes,
    times: usize,
    filed: Option<Arc<Filed>>,
}

impl Large {
    fn is(&self, other: &Bytes) -> bool {
        self.data.as_ptr_range() == other.as_ptr_range()
    }
}

impl Repeats {
    pub(super) fn new(may_file: bool) -> Self {
        Self { may_file, ..Self::default() }
    }

    /// The next part of the body that a stream sends.
    pub(super) fn poll_part(&mut self, stream: StreamId, body: &mut Body, cx: &mut Context<'_>) -> Poll<Part> {
        let part = self.ahead.take().map_or_else(|| poll_next(body, cx), Poll::Ready);
        let Poll::Ready(Part::Data(data)) = part else {
            self.last = None; // F2
            return part;
        };
        if self.may_file && LARGE_BYTES.contains(&data.len()) {
            self.count(stream, &data);
        } else if let Some(last @ Large { filed: Some(filed), .. }) = &self.last
            && data.len() < LARGE_BYTES.start
        {
            match poll_next(body, cx) {
                Poll::Ready(Part::Data(next)) if last.is(&next) => {
                    return Poll::Ready(Part::Filed(data, filed.clone()));
                }
                Poll::Ready(other) => (self.ahead, self.last) = (Some(other), None),
                Poll::Pending => self.last = None,
            }
        }
        Poll::Ready(Part::Data(data))
    }

    fn count(&mut self, stream: StreamId, data: &Bytes) {
        self.last.take_if(|last| !last.is(data));
        let last = self.last.get_or_insert_with(|| Large { data: data.clone(), times: 0, filed: None });
        last.times += 1;
        if last.times == COPIES_MAX {
            last.filed = Filed::new(stream, data.clone(), InMemory::of).map(Arc::new);
        }
    }
}

fn poll_next(body: &mut Body, cx: &mut Context<'_>) -> Poll<Part> {
    Poll::Ready(match ready!(Pin::new(body).poll_frame(cx)).map(|frame| frame.map(Frame::into_data)) {
        Some(Ok(Ok(data))) => Part::Data(data),
        Some(Ok(Err(last))) => Part::Trailers(last.into_trailers().unwrap_or_default()),
        Some(Err(_)) => Part::Failure,
        None => Part::End,
    })
}

/// A file, with its room.
struct InMemory {
    file: File,
    _room: SemaphorePermit<'static>,
}

impl InMemory {
    fn of(bytes: &[u8]) -> Option<Self> {
        let room = FILES.try_acquire().ok()?;
        let file = memfd_create("events", MFdFlags::MFD_CLOEXEC).map(File::from).map_err(std::io::Error::from);
        let written = file.and_then(|mut file| file.write_all(bytes).map(|()| Self { file, _room: room }));
        written.inspect_err(|error| tracing::debug!(%error, "no file in memory for events: they are copied")).ok()
    }
}

impl AsFd for InMemory {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.file.as_fd()
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;
    use std::time::{Duration, Instant};

    use bytes::Buf as _;
    use futures::{StreamExt as _, stream};
    use store_http2::{Client, Connection, Event, Settings};
    use tokio::io::AsyncReadExt as _;
    use tokio::net::{TcpSocket, TcpStream};

    use super::super::socket::Socket;
    use super::super::stream::{Link, Stream};
    use super::*;

    /// Two large pieces that come so often each, behind small ones that differ.
    fn pieces(times: u8) -> Vec<Bytes> {
        let repeated = |first: u8| {
            let large: Bytes = (first..=250).cycle().take(50_000).collect();
            (0..times).flat_map(move |number| [vec![number; 30].into(), large.clone()])
        };
        repeated(0).chain(repeated(2)).collect()
    }

    /// One that doesn't end.
    fn body(pieces: Vec<Bytes>) -> Body {
        Body::from_stream(stream::iter(pieces).chain(stream::pending()).map(Ok::<_, axum::Error>))
    }

    /// A client who has asked for something.
    fn asked() -> (Client, Link, Stream) {
        let mut client = Client::default();
        let mut server = Connection::new(Settings { streams_max: 1, ping_every: Duration::ZERO });
        client.receive(server.transmit().chunk(), &mut |_, _| {}).expect("settings");
        client.open(
            [(":method", "POST"), (":scheme", "http"), (":path", "/")].map(|(a, b)| (a.as_bytes(), b.as_bytes())),
        );
        server.receive(Instant::now(), client.transmit().chunk()).expect("a request");
        let link = Link::new(server);
        let (stream, _) = link.accept().expect("it has come");
        (client, link, stream)
    }

    /// F2.
    #[test]
    fn what_comes_often_is_filed_until_something_else_comes_or_nothing() {
        let (id, cx) = (asked().2.id(), &mut Context::from_waker(Waker::noop()));
        for (may_file, expected) in [(true, 2 * (10 - COPIES_MAX)), (false, 0)] {
            let (mut repeats, mut body, mut files) = (Repeats::new(may_file), body(pieces(10)), Vec::new());
            while let Poll::Ready(part) = repeats.poll_part(id, &mut body, cx) {
                if let Part::Filed(_, filed) = part {
                    files.push(Arc::downgrade(&filed));
                }
            }
            assert_eq!(files.len(), expected);
            assert!(files.iter().all(|file| file.upgrade().is_none()));
        }
    }

    #[tokio::test]
    async fn files_arrive_whole_and_in_their_places_though_the_socket_takes_them_in_parts() {
        let narrow = TcpSocket::new_v4().expect("a socket");
        narrow.set_send_buffer_size(8 << 10).and(narrow.bind(([127, 0, 0, 1], 0).into())).expect("a port");
        let listener = narrow.listen(1).expect("a listener");
        let mut theirs = TcpStream::connect(listener.local_addr().expect("an address")).await.expect("a connection");
        let mut socket = Socket::new(listener.accept().await.expect("a connection").0);
        let (mut client, link, stream) = asked();
        tokio::spawn(async move {
            super::super::messages::send(&stream, http::Response::new(body(pieces(12))), Repeats::new(true)).await
        });
        tokio::spawn(async move {
            while std::future::poll_fn(|cx| socket.poll_send(&link, cx)).await.is_ok() {
                tokio::task::yield_now().await;
            }
        });
        let (sent, mut received, mut space) = (pieces(12).concat(), Vec::new(), [0; 5000]);
        while received.len() < sent.len() {
            let read = tokio::time::timeout(Duration::from_secs(60), theirs.read(&mut space)).await.expect("more");
            let mut tell = |_, event: Event<'_>| {
                if let Event::Data(data) = event {
                    received.extend_from_slice(data);
                }
            };
            client.receive(&space[..read.ok().filter(|bytes| *bytes > 0).expect("no end")], &mut tell).expect("frames");
        }
        assert!(received == sent);
    }
}
