//! What a client's frames do to his connection.

use std::time::Instant;

use bytes::Bytes;

use super::{
    CONNECTION_WINDOW_BYTES, Connection, HEAD_SIZE_MIN, HEADS_SIZE_MAX, KEEPALIVE, LEAVING, STREAM_WINDOW_BYTES, Stage,
    Stream, Ticket, wake,
};
use crate::frame::{
    self, ACK, CONNECTION, CONTINUATION, Code, DATA, END_HEADERS, END_STREAM, Fault, Frame, HEADERS, NUMBER_MAX, PING,
    PREFACE, PRIORITY, PUSH_PROMISE, RST_STREAM, SETTINGS, StreamId, WINDOW_UPDATE,
};
use crate::head::{self, Head};
use crate::hpack::{self, Decoder};
use crate::window::Window;

/// How far the client's side is.
pub(super) struct Inbound {
    /// What is still to come of it.
    preface: &'static [u8],
    /// The beginning of a frame.
    begun: Vec<u8>,
    /// Headers of the last stream that go on in the next frame, and whether the request ends with them.
    block: Option<(Vec<u8>, bool)>,
    decoder: Decoder,
    last_stream: StreamId,
    streams_max: u32,
    pub(super) window: Window,
    /// The sum over all tickets.
    pub(super) heads_size: usize,
}

impl Inbound {
    pub(super) fn new(streams_max: u32) -> Self {
        Self {
            preface: PREFACE,
            begun: Vec::new(),
            block: None,
            decoder: Decoder::new(),
            last_stream: CONNECTION,
            streams_max,
            window: Window::new(CONNECTION_WINDOW_BYTES),
            heads_size: 0,
        }
    }
}

impl Connection {
    /// Takes the next bytes, cut anywhere.
    ///
    /// # Errors
    /// [`Fault`]: the connection is closed, and what it transmits last says why.
    pub fn receive(&mut self, now: Instant, bytes: &[u8]) -> Result<(), Fault> {
        if self.is_closed() {
            return Ok(());
        }
        let received = self.take_bytes(now, bytes);
        if let Err(Fault(code, why)) = received {
            let last = if let Stage::Draining(last) = self.stage { last } else { self.inbound.last_stream };
            self.close();
            self.say_go_away(last, code, why);
        }
        received
    }

    fn take_bytes(&mut self, now: Instant, bytes: &[u8]) -> Result<(), Fault> {
        let (first, bytes) = bytes.split_at(self.inbound.preface.len().min(bytes.len()));
        self.inbound.preface = self.inbound.preface.strip_prefix(first).ok_or(Fault(Code::Protocol, "no preface"))?;
        self.inbound.begun =
            frame::each(std::mem::take(&mut self.inbound.begun), bytes, |frame| self.take(now, frame))?;
        Ok(())
    }

    fn take(&mut self, now: Instant, frame: Frame<'_>) -> Result<(), Fault> {
        let id = frame.stream;
        if let Some((block, is_whole)) = self.inbound.block.take() {
            return self.take_continuation(frame, block, is_whole);
        }
        let is_idle = id > self.inbound.last_stream || (id != CONNECTION && id.0.is_multiple_of(2));
        match frame.kind {
            DATA | RST_STREAM | WINDOW_UPDATE if is_idle => Err(Fault(Code::Protocol, "a stream that never began")),
            DATA => self.take_data(frame),
            HEADERS => self.take_headers(frame),
            PRIORITY => frame.fixed::<5>().map(drop),
            RST_STREAM => frame.fixed::<4>().map(|_| _ = self.forget(id)),
            SETTINGS if frame.has(ACK) => frame.fixed::<0>().map(drop),
            SETTINGS => self.take_settings(frame),
            PING if frame.has(ACK) => frame.fixed().map(|payload| self.take_pong(payload)),
            PING => self.take_ping(now, frame.fixed()?),
            WINDOW_UPDATE => self.widen(id, u32::from_be_bytes(frame.fixed()?) & NUMBER_MAX),
            PUSH_PROMISE | CONTINUATION => Err(frame::OUT_OF_PLACE),
            // A client's GOAWAY is about streams of the server's, which has none. Unknown kinds are passed over (§4.1).
            _ => Ok(()),
        }
    }

    fn take_headers(&mut self, frame: Frame<'_>) -> Result<(), Fault> {
        if frame.stream <= self.inbound.last_stream {
            return Err(Fault(Code::Protocol, "a request has no trailers"));
        }
        if frame.stream.0.is_multiple_of(2) {
            return Err(Fault(Code::Protocol, "a client's streams have odd numbers"));
        }
        self.inbound.last_stream = frame.stream;
        if frame.has(END_HEADERS) {
            return self.open(frame.stream, frame.content()?, frame.has(END_STREAM));
        }
        self.inbound.block = Some((frame.content()?.to_vec(), frame.has(END_STREAM)));
        Ok(())
    }

    fn take_continuation(&mut self, frame: Frame<'_>, mut block: Vec<u8>, is_whole: bool) -> Result<(), Fault> {
        frame.continue_block(self.inbound.last_stream, &mut block)?;
        if frame.has(END_HEADERS) {
            return self.open(frame.stream, &block, is_whole);
        }
        self.inbound.block = Some((block, is_whole));
        Ok(())
    }

    fn open(&mut self, id: StreamId, block: &[u8], is_whole: bool) -> Result<(), Fault> {
        // Also of a request that is refused: the next may refer to it.
        let mut head = Head::new();
        let decoded = self.inbound.decoder.decode(block, |field| head.push(field));
        decoded.ok_or(hpack::DAMAGED)?;
        let size = head.size().clamp(HEAD_SIZE_MIN, head::SIZE_MAX);
        let is_full =
            self.streams.len() >= self.inbound.streams_max as usize || self.inbound.heads_size + size > HEADS_SIZE_MAX;
        if is_full || matches!(self.stage, Stage::Draining(_)) {
            self.outbound.out.reset(id, Code::RefusedStream);
            return Ok(());
        }
        let stream = Stream {
            unread: Vec::new(),
            is_whole,
            window: Window::new(STREAM_WINDOW_BYTES),
            reader: None,
            unsent: Bytes::new(),
            credit: 0,
            sealed: None,
            turn: None,
            writer: None,
        };
        self.streams.insert(id, Box::new(stream));
        if head.is_malformed() {
            self.reset(id, Code::Protocol);
        } else if head.size() > head::SIZE_MAX {
            self.send_headers(id, [(&b":status"[..], &b"431"[..])], true);
        } else {
            self.inbound.heads_size += size;
            self.arrived.push_back((Ticket { id, size }, head));
        }
        Ok(())
    }

    fn take_data(&mut self, frame: Frame<'_>) -> Result<(), Fault> {
        let (id, content, mut dropped) = (frame.stream, frame.content()?, frame.payload.len());
        self.inbound.window.fill(frame.payload.len())?;
        if let Some(stream) = self.streams.get_mut(&id).filter(|stream| !stream.is_whole) {
            dropped -= content.len();
            stream.window.fill(frame.payload.len())?;
            stream.window.release(dropped, id, &mut self.outbound.out);
            stream.unread.extend_from_slice(content);
            stream.is_whole = frame.has(END_STREAM);
            wake(&mut stream.reader);
        } else {
            self.reset(id, Code::StreamClosed);
        }
        self.inbound.window.release(dropped, CONNECTION, &mut self.outbound.out);
        Ok(())
    }

    fn take_settings(&mut self, frame: Frame<'_>) -> Result<(), Fault> {
        for setting in frame.settings()? {
            match setting {
                (frame::HEADER_TABLE_SIZE, bytes) => self.outbound.encoder.limit(bytes as usize),
                (frame::INITIAL_WINDOW_SIZE, bytes) => self.outbound.resize(bytes)?,
                (frame::ENABLE_PUSH, 2..) | (frame::MAX_FRAME_SIZE, ..0x4000 | 0x100_0000..) => {
                    return Err(Fault(Code::Protocol, "a setting is out of its range"));
                }
                _ => {}
            }
        }
        self.outbound.out.frame(SETTINGS, ACK, CONNECTION, &[]);
        Ok(())
    }

    fn take_ping(&mut self, now: Instant, payload: [u8; 8]) -> Result<(), Fault> {
        self.pings.admit(now, self.streams.is_empty())?;
        self.pings.answer(now, payload, &mut self.outbound.out);
        Ok(())
    }

    fn take_pong(&mut self, payload: [u8; 8]) {
        if payload == KEEPALIVE {
            wake(&mut self.pinger);
        } else if payload == LEAVING && self.stage == Stage::Leaving {
            self.stage = Stage::Draining(self.inbound.last_stream);
            self.say_go_away(self.inbound.last_stream, Code::NoError, "");
        }
    }
}
