//! The client's side, for the load of `keelson bench store`: answers are looked at where they were received.
//!
//! Whatever comes is handed on at once, so the windows are as wide as they can be, and a server never waits for them.
//! Checked by: client/tests.rs; the load's tests, with the server of `h2`.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Buf as _;

use crate::frame::{
    self, ACK, CONNECTION, CONTINUATION, Code, DATA, END_HEADERS, END_STREAM, FIRST_WINDOW_BYTES, Fault, Frame, GOAWAY,
    HEADERS, NUMBER_MAX, PAYLOAD_BYTES_MAX, PING, PREFACE, PUSH_PROMISE, RST_STREAM, SETTINGS, StreamId, WINDOW_UPDATE,
};
use crate::hpack::{self, Decoder, Encoder, Field};
use crate::output::Output;
use crate::window::Window;

/// Answers to pings and settings that wait for the socket. A server that asks for more doesn't read them.
const ACKS_MAX: usize = 1024;

/// What comes on a stream. Nothing follows its end or its reset.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event<'a> {
    /// One of the answer's headers or trailers.
    Field(Field<'a>),
    /// The next bytes of its body.
    Data(&'a [u8]),
    /// It is whole.
    End,
    /// It was broken off, with a code of RFC 9113 §7.
    Reset(u32),
}

/// A connection to a server. Who has the socket gives it what he reads, and writes what it [transmits](Self::transmit).
pub struct Client {
    out: Output,
    /// Of its frames.
    acks: usize,
    encoder: Encoder,
    decoder: Decoder,
    streams: BTreeMap<StreamId, Stream>,
    /// Those with data that a window has no room for.
    blocked: BTreeSet<StreamId>,
    /// `None` once the server has sent the client away, or the numbers are used up.
    next_id: Option<StreamId>,
    /// No stream is opened before the server's first settings have said this.
    streams_max: Option<u32>,
    /// Bytes of data that the server takes: of all streams, and of a new one.
    room: i64,
    initial_room: i64,
    window: Window,
    /// The beginning of a frame.
    begun: Vec<u8>,
    /// Headers that go on in the next frame, and whether the answer ends with them.
    block: Option<(StreamId, Vec<u8>, bool)>,
}

struct Stream {
    unsent: Vec<u8>,
    /// The request ends with them.
    is_whole: bool,
    /// What the server takes beyond its initial window.
    credit: i64,
    window: Window,
}

impl Default for Client {
    fn default() -> Self {
        let mut out = Output::beginning(PREFACE);
        out.greet(&[(frame::ENABLE_PUSH, 0), (frame::INITIAL_WINDOW_SIZE, NUMBER_MAX)], NUMBER_MAX);
        Self {
            out,
            acks: 0,
            encoder: Encoder::new(|_| true),
            decoder: Decoder::new(),
            streams: BTreeMap::new(),
            blocked: BTreeSet::new(),
            next_id: Some(StreamId(1)),
            streams_max: None,
            room: FIRST_WINDOW_BYTES.into(),
            initial_room: FIRST_WINDOW_BYTES.into(),
            window: Window::new(NUMBER_MAX),
            begun: Vec::new(),
            block: None,
        }
    }
}

impl Client {
    /// Whether more requests need another connection. Those that were begun may still be answered.
    #[must_use]
    pub fn is_spent(&self) -> bool {
        self.next_id.is_none()
    }

    /// Whether the server takes one more request at a time.
    #[must_use]
    pub fn has_room(&self) -> bool {
        self.streams_max.is_some_and(|most| self.streams.len() < most as usize)
    }

    /// Begins a request; `None` if the connection is spent, or has no room.
    pub fn open<'a>(&mut self, fields: impl IntoIterator<Item = Field<'a>>) -> Option<StreamId> {
        let id = self.next_id.filter(|_| self.has_room())?;
        self.next_id = (id.0 < NUMBER_MAX).then_some(StreamId(id.0 + 2));
        let mut block = Vec::new();
        self.encoder.encode(fields, &mut block);
        self.out.headers(id, &block, false);
        let stream = Stream { unsent: Vec::new(), is_whole: false, credit: 0, window: Window::new(NUMBER_MAX) };
        self.streams.insert(id, stream);
        Some(id)
    }

    /// Sends the next bytes of a request, one at least, unless its stream is gone. What the server has no room for is kept until it has.
    pub fn send(&mut self, id: StreamId, data: Vec<u8>, is_last: bool) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        match stream.unsent.is_empty() {
            true => stream.unsent = data,
            false => stream.unsent.extend(data),
        }
        stream.is_whole = is_last;
        self.go_on(id);
    }

    /// Gives a request up, unless its stream is gone.
    pub fn cancel(&mut self, id: StreamId) {
        if self.forget(id).is_some() {
            self.out.reset(id, Code::Cancel);
        }
    }

    /// Bytes that are to be transmitted.
    #[must_use]
    pub fn output_bytes(&self) -> usize {
        self.out.remaining()
    }

    /// What is to be written, once all is that was transmitted before.
    pub fn transmit(&mut self) -> Output {
        self.acks = 0;
        std::mem::take(&mut self.out)
    }

    /// Takes the next bytes, cut anywhere, and tells what they bring for streams that aren't gone.
    ///
    /// # Errors
    /// [`Fault`]: the connection is of no more use.
    pub fn receive(&mut self, bytes: &[u8], tell: &mut dyn FnMut(StreamId, Event<'_>)) -> Result<(), Fault> {
        self.begun = frame::each(std::mem::take(&mut self.begun), bytes, |frame| self.take(frame, tell))?;
        while self.room > 0
            && let Some(id) = self.blocked.iter().copied().find(|id| self.room_for(*id) > 0)
        {
            self.go_on(id);
        }
        Ok(())
    }

    fn room_for(&self, id: StreamId) -> usize {
        self.streams.get(&id).map_or(0, |stream| self.room.min(self.initial_room + stream.credit).max(0) as usize)
    }

    /// Frames what the windows have room for.
    fn go_on(&mut self, id: StreamId) {
        let room = self.room_for(id);
        let Some(stream) = self.streams.get_mut(&id) else { return };
        let (length, mut left) = (room.min(stream.unsent.len()), stream.unsent.len());
        for payload in stream.unsent[..length].chunks(PAYLOAD_BYTES_MAX) {
            left -= payload.len();
            self.out.frame(DATA, if left == 0 && stream.is_whole { END_STREAM } else { 0 }, id, payload);
        }
        stream.unsent = stream.unsent.split_off(length);
        stream.credit -= length as i64;
        self.room -= length as i64;
        _ = if left == 0 { self.blocked.remove(&id) } else { self.blocked.insert(id) };
    }

    fn take(&mut self, frame: Frame<'_>, tell: &mut dyn FnMut(StreamId, Event<'_>)) -> Result<(), Fault> {
        if let Some((id, mut block, is_end)) = self.block.take() {
            frame.continue_block(id, &mut block)?;
            if frame.has(END_HEADERS) {
                return self.take_block(id, &block, is_end, tell);
            }
            self.block = Some((id, block, is_end));
            return Ok(());
        }
        let (id, is_end) = (frame.stream, frame.has(END_STREAM));
        match frame.kind {
            DATA => self.take_data(frame, tell)?,
            HEADERS if frame.has(END_HEADERS) => self.take_block(id, frame.content()?, is_end, tell)?,
            HEADERS => self.block = Some((id, frame.content()?.to_vec(), is_end)),
            RST_STREAM => self.reset(id, u32::from_be_bytes(frame.fixed()?), tell),
            SETTINGS if !frame.has(ACK) => self.take_settings(frame)?,
            PING if !frame.has(ACK) => self.acknowledge(PING, &frame.fixed::<8>()?)?,
            WINDOW_UPDATE => {
                let bytes = i64::from(u32::from_be_bytes(frame.fixed()?) & NUMBER_MAX);
                let credit = self.streams.get_mut(&id).map(|stream| &mut stream.credit);
                if let Some(room) = if id == CONNECTION { Some(&mut self.room) } else { credit } {
                    *room = (*room + bytes).min(NUMBER_MAX.into());
                }
            }
            GOAWAY => {
                let last = u32::from_be_bytes(*frame.payload.first_chunk().ok_or(frame::MISSIZED)?) & NUMBER_MAX;
                self.next_id = None;
                while let Some(&id) = self.streams.keys().next_back().filter(|id| id.0 > last) {
                    self.reset(id, Code::RefusedStream as u32, tell);
                }
            }
            PUSH_PROMISE | CONTINUATION => return Err(frame::OUT_OF_PLACE),
            _ => {}
        }
        Ok(())
    }

    fn take_data(&mut self, frame: Frame<'_>, tell: &mut dyn FnMut(StreamId, Event<'_>)) -> Result<(), Fault> {
        let (id, bytes) = (frame.stream, frame.payload.len());
        self.window.fill(bytes)?;
        self.window.release(bytes, CONNECTION, &mut self.out);
        let Some(stream) = self.streams.get_mut(&id) else { return Ok(()) };
        stream.window.fill(bytes)?;
        stream.window.release(bytes, id, &mut self.out);
        tell(id, Event::Data(frame.content()?));
        if frame.has(END_STREAM) {
            self.end(id, tell);
        }
        Ok(())
    }

    fn take_block(
        &mut self,
        id: StreamId,
        block: &[u8],
        is_end: bool,
        tell: &mut dyn FnMut(StreamId, Event<'_>),
    ) -> Result<(), Fault> {
        // Also of a stream that is gone: the next may refer to it.
        let is_there = self.streams.contains_key(&id);
        let decoded = self.decoder.decode(block, |field| _ = is_there.then(|| tell(id, Event::Field(field))));
        decoded.ok_or(hpack::DAMAGED)?;
        if is_end {
            self.end(id, tell);
        }
        Ok(())
    }

    fn take_settings(&mut self, frame: Frame<'_>) -> Result<(), Fault> {
        self.streams_max.get_or_insert(u32::MAX);
        for setting in frame.settings()? {
            match setting {
                (frame::HEADER_TABLE_SIZE, bytes) => self.encoder.limit(bytes as usize),
                (frame::INITIAL_WINDOW_SIZE, bytes) => self.initial_room = bytes.into(),
                (frame::MAX_CONCURRENT_STREAMS, most) => self.streams_max = Some(most),
                _ => {}
            }
        }
        self.acknowledge(SETTINGS, &[])
    }

    fn acknowledge(&mut self, kind: u8, payload: &[u8]) -> Result<(), Fault> {
        self.acks += 1;
        if self.acks > ACKS_MAX {
            return Err(Fault(Code::EnhanceYourCalm, "the server sends pings or settings, and reads no answers"));
        }
        self.out.frame(kind, ACK, CONNECTION, payload);
        Ok(())
    }

    fn end(&mut self, id: StreamId, tell: &mut dyn FnMut(StreamId, Event<'_>)) {
        let Some(stream) = self.forget(id) else { return };
        // The server counts it until the request has ended too.
        if !stream.is_whole || !stream.unsent.is_empty() {
            self.out.reset(id, Code::Cancel);
        }
        tell(id, Event::End);
    }

    fn reset(&mut self, id: StreamId, code: u32, tell: &mut dyn FnMut(StreamId, Event<'_>)) {
        if self.forget(id).is_some() {
            tell(id, Event::Reset(code));
        }
    }

    fn forget(&mut self, id: StreamId) -> Option<Stream> {
        self.blocked.remove(&id);
        self.streams.remove(&id)
    }
}
