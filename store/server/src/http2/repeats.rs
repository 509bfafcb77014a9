//! Large pieces that an answer has again and again, as a watch has its events for each watcher of a range.
//!
//! Problem. For each write the system clears new pages and copies into them, and by the time they are sent they have left the
//!          processor's cache. That is most of what such events cost.
//! Idea.    The piece's frames are written once, to pages of their own, which the socket is [lent](super::pipe). Under TLS the bytes
//!          differ each time, and nothing of this is done.
//!
//! Invariants
//!   F1  These pages are never written again: packets hold them for as long as they need them, also after they are unmapped.
//!   F2  A body that has nothing to send holds no piece and no pages.
//!   F3  No page is shared between pieces, as a huge one would be: one packet that nobody reads would keep all of it, counted by nobody.

use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use axum::body::Body;
use bytes::Bytes;
use http::HeaderMap;
use http_body::{Body as _, Frame};
use memmap2::{MmapMut, MmapOptions};
use store_http2::{Sealed, StreamId};
use tokio::sync::{Semaphore, SemaphorePermit};

/// Less is copied as fast; more would hold a connection's other streams up.
const LARGE_BYTES: Range<usize> = 24 << 10..128 << 10;
/// Of the piece before each, which says whom it is for.
const HEAD_BYTES_MAX: usize = 128;
/// New pages cost about what so many copies do: they are made once these were, or at once behind a piece that came twice as often.
const COPIES_MAX: usize = 4;

/// A process's room for such pieces. Streams that stall may hold all of it; who finds none copies.
static ROOM: Semaphore = Semaphore::const_new(256);

/// What is next of a body.
pub(super) enum Part {
    Data(Bytes),
    /// A small piece, and behind it one that comes often.
    Sealed(Bytes, Arc<Sealed>),
    Trailers(HeaderMap),
    Failure,
    End,
}

/// Reads a body, and notices what it repeats.
#[derive(Default)]
pub(super) struct Repeats {
    may_seal: bool,
    last: Option<Large>,
    /// How often the one before that came.
    times_before: usize,
    /// It was read in the hope of another repeat.
    ahead: Option<Part>,
}

/// A piece, and how often it has come. While it is held, no other can lie where it does.
struct Large {
    data: Bytes,
    times: usize,
    sealed: Option<Arc<Sealed>>,
}

impl Repeats {
    pub(super) fn new(may_seal: bool) -> Self {
        Self { may_seal, ..Self::default() }
    }

    /// The next part of the body that a stream sends.
    pub(super) fn poll_part(&mut self, stream: StreamId, body: &mut Body, cx: &mut Context<'_>) -> Poll<Part> {
        let part = self.ahead.take().map_or_else(|| poll_next(body, cx), Poll::Ready);
        let Poll::Ready(Part::Data(data)) = part else {
            self.forget(); // F2
            return part;
        };
        if !self.may_seal || data.len() > HEAD_BYTES_MAX {
            self.forget_unless(&data);
            return Poll::Ready(Part::Data(data));
        }
        match poll_next(body, cx) {
            Poll::Ready(Part::Data(next)) if LARGE_BYTES.contains(&next.len()) => match self.count(stream, &next) {
                Some(sealed) => return Poll::Ready(Part::Sealed(data, sealed)),
                None => self.ahead = Some(Part::Data(next)),
            },
            Poll::Ready(other) => {
                self.ahead = Some(other);
                self.forget();
            }
            Poll::Pending => self.forget(),
        }
        Poll::Ready(Part::Data(data))
    }

    /// Notes a large piece; its frames, if it comes often.
    fn count(&mut self, stream: StreamId, data: &Bytes) -> Option<Arc<Sealed>> {
        self.forget_unless(data);
        let last = self.last.get_or_insert_with(|| Large { data: data.clone(), times: 0, sealed: None });
        last.times += 1;
        let copies = if self.times_before >= 2 * COPIES_MAX { 0 } else { COPIES_MAX };
        if last.times == copies + 1 {
            last.sealed = seal(stream, data).map(Arc::new);
        }
        last.sealed.clone()
    }

    fn forget_unless(&mut self, data: &Bytes) {
        if self.last.as_ref().is_some_and(|last| last.data.as_ptr_range() != data.as_ptr_range()) {
            self.forget();
        }
    }

    fn forget(&mut self) {
        if let Some(last) = self.last.take() {
            self.times_before = last.times;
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

/// A piece's frames on pages of their own, if there is room.
pub(super) fn seal(stream: StreamId, data: &Bytes) -> Option<Sealed> {
    Sealed::new(stream, data.clone(), |length| {
        let room = ROOM.try_acquire().ok()?;
        let pages = MmapOptions::new().len(length).populate().map_anon().map(|map| Pages { map, _room: room });
        pages.inspect_err(|error| tracing::debug!(%error, "no pages for events: they are copied")).ok()
    })
}

/// Not the allocator's, which would give them to somebody else (F1).
struct Pages {
    map: MmapMut,
    _room: SemaphorePermit<'static>,
}

impl AsRef<[u8]> for Pages {
    fn as_ref(&self) -> &[u8] {
        &self.map
    }
}

impl AsMut<[u8]> for Pages {
    fn as_mut(&mut self) -> &mut [u8] {
        &mut self.map
    }
}

#[cfg(test)]
pub(super) mod tests {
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
    pub(in crate::http2) fn asked() -> (Client, Link, Stream) {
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

    /// F3.
    #[test]
    fn no_packet_can_keep_a_huge_page() {
        let (_, link, stream) = asked();
        let sealed = seal(stream.id(), &vec![7; LARGE_BYTES.start].into()).expect("room");
        link.with(|connection| connection.send_sealed(Bytes::from_static(b"for whom"), Arc::new(sealed)));
        let output = link.with(Connection::transmit);
        let (lent, _) = output.pieces().find(|(_, is_sealed)| *is_sealed).expect("a sealed piece");
        let has_it = |line: &str| {
            let (from, to) = line.split_once(' ')?.0.split_once('-')?;
            let place = usize::from_str_radix(from, 16).ok()?..usize::from_str_radix(to, 16).ok()?;
            Some(place.contains(&lent.as_ptr().addr()))
        };
        let maps = std::fs::read_to_string("/proc/self/smaps").expect("read");
        let mut its = maps.lines().skip_while(|line| has_it(line) != Some(true));
        let flags = its.find(|line| line.starts_with("VmFlags:")).expect("it is mapped");
        assert!(!flags.contains(" hg"), "{flags}");
    }

    /// F2.
    #[test]
    fn what_comes_often_is_sealed_until_something_else_comes_or_nothing() {
        let (id, cx) = (asked().2.id(), &mut Context::from_waker(Waker::noop()));
        for (may_seal, times, expected) in [(true, 7, 3 + 3), (true, 10, 6 + 10), (false, 10, 0)] {
            let (mut repeats, mut body, mut all) = (Repeats::new(may_seal), body(pieces(times)), Vec::new());
            while let Poll::Ready(part) = repeats.poll_part(id, &mut body, cx) {
                if let Part::Sealed(_, sealed) = part {
                    all.push(Arc::downgrade(&sealed));
                }
            }
            assert_eq!(all.len(), expected);
            assert!(all.iter().all(|sealed| sealed.upgrade().is_none()));
        }
    }

    #[tokio::test]
    async fn sealed_pieces_arrive_whole_and_in_their_places_though_the_socket_takes_them_in_parts() {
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
