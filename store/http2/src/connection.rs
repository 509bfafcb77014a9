//! One client's connection, and its streams.
//!
//! A stream is there from its request's headers until its answer's end or either side's reset. What comes for it later is
//! passed over, and who asks for it is told that it is [`Gone`].
//!
//! Invariants
//!   C1  Of requests a connection holds at most its window in bodies, [`HEADS_SIZE_MAX`] in heads, and one block of headers.
//!   C2  Data is framed only within the client's windows, and while less than [`OUTPUT_BYTES_MAX`] waits for the socket. Beyond
//!       that each stream holds one piece, and a sealed one.
//!   C3  Streams that wait for the connection's window or the socket take turns, a frame each, and a sealed piece behind it. One that
//!       waits for its own window holds nobody up.
//!   C4  Every byte of data that came is given back to the connection's window, when it is read or its stream goes.
//!   C5  No request is accepted behind the one that a GOAWAY has named: the client may send those elsewhere.
//! Checked by: connection/tests.rs; the fuzz target `http2`; the store's tests, with the clients of Go and of `h2`.

mod receive;
mod send;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

use bytes::Bytes;

use crate::frame::{self, CONNECTION, Code, GOAWAY, NUMBER_MAX, PING, StreamId};
use crate::head::{self, Head};
use crate::output::Sealed;
use crate::pings::Pings;
use crate::window::Window;
use receive::Inbound;
use send::Outbound;

/// Bytes that a client may send before he is told that they were read: of one request, and of all. A stream whose answers he doesn't
/// read isn't read either, and mustn't stop his others.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 4 * STREAM_WINDOW_BYTES;
/// Of the heads of all requests, in which a byte may stand for thousands, and what each counts for at least.
const HEADS_SIZE_MAX: usize = 32 << 20;
const HEAD_SIZE_MIN: usize = 512;
/// C2.
const OUTPUT_BYTES_MAX: usize = 256 << 10;

/// What the server's pings carry.
const KEEPALIVE: [u8; 8] = *b"there?  ";
const LEAVING: [u8; 8] = *b"leaving ";

/// What a client may do.
#[derive(Debug, Clone, Copy)]
pub struct Settings {
    /// Requests at a time.
    pub streams_max: u32,
    /// Time between his pings while nothing is answered; zero for gRPC's five minutes.
    pub ping_every: Duration,
}

/// The stream has ended, or its connection has.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the request was broken off")]
pub struct Gone;

/// A request's room in its connection, until it is [finished](Connection::finish). A reset doesn't give that back, or a client
/// could have requests begun faster than they are dropped.
#[derive(Debug)]
pub struct Ticket {
    /// Where it is read and answered.
    pub id: StreamId,
    size: usize,
}

/// All that has come of a body since it was last read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Piece {
    /// Empty only at the end.
    pub bytes: Bytes,
    /// Nothing follows.
    pub is_last: bool,
}

/// A connection.
///
/// Who has the socket gives it what he reads ([`Self::receive`]) unless it [is congested](Self::is_congested), then
/// [accepts](Self::accept) all requests, and writes what it [transmits](Self::transmit). Who answers a request reads its body
/// ([`Self::poll_read`]), sends headers, then data, waiting for each piece ([`Self::poll_sent`]), then trailers or the end.
/// Any of this, and its [deadline](Self::deadline), may leave something to transmit.
pub struct Connection {
    stage: Stage,
    streams: BTreeMap<StreamId, Box<Stream>>,
    inbound: Inbound,
    outbound: Outbound,
    /// Requests that nobody has accepted yet.
    arrived: VecDeque<(Ticket, Head)>,
    pings: Pings,
    /// While a ping of the server's is unanswered: who waits for that.
    pinger: Option<Waker>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stage {
    Open,
    /// The client is told to go away. Until he has heard it, requests may be on their way.
    Leaving,
    /// Those up to this one are still answered (C5).
    Draining(StreamId),
    Closed,
}

struct Stream {
    unread: Vec<u8>,
    /// The request has come to its end.
    is_whole: bool,
    window: Window,
    reader: Option<Waker>,
    unsent: Bytes,
    /// Comes behind that, which isn't empty then.
    sealed: Option<Arc<Sealed>>,
    /// What the client takes beyond his initial window, which he may change for all streams at once.
    credit: i64,
    /// Its place among those who wait (C3).
    turn: Option<u64>,
    /// Waits until all is sent, or the stream is gone.
    writer: Option<Waker>,
}

fn wake(waiter: &mut Option<Waker>) {
    if let Some(waker) = waiter.take() {
        waker.wake();
    }
}

impl Connection {
    /// One on which nothing was said yet.
    #[must_use]
    pub fn new(settings: Settings) -> Self {
        let said = [
            (frame::MAX_CONCURRENT_STREAMS, settings.streams_max),
            (frame::INITIAL_WINDOW_SIZE, STREAM_WINDOW_BYTES),
            (frame::MAX_HEADER_LIST_SIZE, head::SIZE_MAX as u32),
        ];
        let mut outbound = Outbound::new();
        outbound.out.greet(&said, CONNECTION_WINDOW_BYTES);
        Self {
            stage: Stage::Open,
            streams: BTreeMap::new(),
            inbound: Inbound::new(settings.streams_max),
            outbound,
            arrived: VecDeque::new(),
            pings: Pings::new(settings.ping_every),
            pinger: None,
        }
    }

    /// The next request that its client still wants.
    pub fn accept(&mut self) -> Option<(Ticket, Head)> {
        self.arrived.pop_front()
    }

    /// Nothing is held or done for a request any more. If its answer isn't whole, it is broken off.
    pub fn finish(&mut self, ticket: &mut Ticket) {
        self.inbound.heads_size -= std::mem::take(&mut ticket.size);
        self.reset(ticket.id, Code::Internal);
    }

    /// The next piece of a request's body; the client may send as much again.
    ///
    /// # Errors
    /// [`Gone`].
    pub fn poll_read(&mut self, id: StreamId, waker: &Waker) -> Poll<Result<Piece, Gone>> {
        let stream = self.streams.get_mut(&id).ok_or(Gone)?;
        if stream.unread.is_empty() && !stream.is_whole {
            stream.reader = Some(waker.clone());
            return Poll::Pending;
        }
        let bytes = Bytes::from(std::mem::take(&mut stream.unread));
        if !stream.is_whole {
            stream.window.release(bytes.len(), id, &mut self.outbound.out);
        }
        self.inbound.window.release(bytes.len(), CONNECTION, &mut self.outbound.out);
        Poll::Ready(Ok(Piece { bytes, is_last: stream.is_whole }))
    }

    /// Ready once nobody waits for an answer any more. For who sends it.
    pub fn poll_gone(&mut self, id: StreamId, waker: &Waker) -> Poll<Gone> {
        let Some(stream) = self.streams.get_mut(&id) else { return Poll::Ready(Gone) };
        stream.writer = Some(waker.clone());
        Poll::Pending
    }

    /// Breaks a stream off, unless it is gone.
    pub fn reset(&mut self, id: StreamId, code: Code) {
        if self.forget(id) {
            self.outbound.out.reset(id, code);
        }
    }

    /// Asks whether the client is there.
    pub fn ping(&mut self) {
        self.outbound.out.frame(PING, 0, CONNECTION, &KEEPALIVE);
        self.pinger = Some(Waker::noop().clone());
    }

    /// Ready once he has said so.
    pub fn poll_pong(&mut self, waker: &Waker) -> Poll<()> {
        let Some(pinger) = &mut self.pinger else { return Poll::Ready(()) };
        pinger.clone_from(waker);
        Poll::Pending
    }

    /// When [`Self::time_out`] is to be called, if at all.
    #[must_use]
    pub fn deadline(&self) -> Option<Instant> {
        self.pings.held_until()
    }

    /// The deadline has come.
    pub fn time_out(&mut self) {
        self.pings.release(&mut self.outbound.out);
    }

    /// Tells the client to ask elsewhere. What he asks before he hears of it is still accepted. Source: RFC 9113 §6.8.
    pub fn go_away(&mut self) {
        if self.stage == Stage::Open {
            self.stage = Stage::Leaving;
            self.say_go_away(StreamId(NUMBER_MAX), Code::NoError, "");
            self.outbound.out.frame(PING, 0, CONNECTION, &LEAVING);
        }
    }

    /// Whether the client has gone away as he was told, and all answers were transmitted.
    #[must_use]
    pub fn is_drained(&self) -> bool {
        matches!(self.stage, Stage::Draining(_)) && self.streams.is_empty() && !self.has_output()
    }

    /// Ends all streams without a word; nothing is received any more.
    pub fn close(&mut self) {
        self.stage = Stage::Closed;
        while let Some(&id) = self.streams.keys().next() {
            self.forget(id);
        }
    }

    /// Whether it was closed, or the client is cut off.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.stage == Stage::Closed
    }

    /// Returns whether the stream was there.
    fn forget(&mut self, id: StreamId) -> bool {
        let Some(mut stream) = self.streams.remove(&id) else { return false };
        // What is reset as soon as it is asked costs nobody else anything (CVE-2023-44487).
        let waiting = self.arrived.binary_search_by_key(&id, |(ticket, _)| ticket.id).ok();
        if let Some((ticket, _)) = waiting.and_then(|at| self.arrived.remove(at)) {
            self.inbound.heads_size -= ticket.size;
        }
        self.inbound.window.release(stream.unread.len(), CONNECTION, &mut self.outbound.out);
        self.outbound.forget(&stream);
        wake(&mut stream.reader);
        wake(&mut stream.writer);
        true
    }

    fn say_go_away(&mut self, last: StreamId, code: Code, why: &str) {
        let payload = [&last.0.to_be_bytes(), &(code as u32).to_be_bytes(), why.as_bytes()].concat();
        self.outbound.out.frame(GOAWAY, 0, CONNECTION, &payload);
    }
}
