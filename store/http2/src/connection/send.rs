//! How answers become frames, as fast as the client takes them (C2, C3).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Poll, Waker};

use bytes::{Buf as _, Bytes};

use super::{Connection, Gone, OUTPUT_BYTES_MAX, Stream, wake};
use crate::frame::{
    CONNECTION, Code, DATA, END_STREAM, FIRST_WINDOW_BYTES, Fault, NUMBER_MAX, PAYLOAD_BYTES_MAX, StreamId,
};
use crate::hpack::{Encoder, Field, USUAL};
use crate::output::{Output, Sealed};

const TOO_WIDE: Fault = Fault(Code::FlowControl, "a window of 2 GiB or more");

/// How far the server's side is.
pub(super) struct Outbound {
    pub(super) out: Output,
    pub(super) encoder: Encoder,
    /// Bytes of data that the client takes: of all streams, and of a new one.
    window: i64,
    initial_window: i64,
    /// The latter has changed. All streams are looked at for that, but not once for each of a flood of settings.
    is_resized: bool,
    /// Streams with data that their own windows have room for, by their turns.
    waiting: BTreeMap<u64, StreamId>,
}

impl Outbound {
    pub(super) fn new() -> Self {
        Self {
            out: Output::default(),
            encoder: Encoder::new(|field| USUAL.contains(&field)),
            window: FIRST_WINDOW_BYTES.into(),
            initial_window: FIRST_WINDOW_BYTES.into(),
            is_resized: false,
            waiting: BTreeMap::new(),
        }
    }

    /// Changes the windows of all streams, perhaps to less than nothing. Source: RFC 9113 §6.9.2.
    pub(super) fn resize(&mut self, bytes: u32) -> Result<(), Fault> {
        if bytes > NUMBER_MAX {
            return Err(TOO_WIDE);
        }
        self.is_resized |= i64::from(bytes) > self.initial_window;
        self.initial_window = bytes.into();
        Ok(())
    }

    pub(super) fn forget(&mut self, stream: &Stream) {
        stream.turn.and_then(|turn| self.waiting.remove(&turn));
    }

    fn has_room(&self) -> bool {
        self.window > 0 && self.out.remaining() < OUTPUT_BYTES_MAX
    }

    fn can_go_on(&self, stream: &Stream) -> bool {
        !stream.unsent.is_empty() && self.initial_window + stream.credit > 0
    }

    /// Makes a stream's next frame, and says how much is in it; `None` if there is none, or no room for it.
    fn frame(&mut self, id: StreamId, stream: &mut Stream) -> Option<usize> {
        if !self.has_room() || !self.can_go_on(stream) {
            return None;
        }
        let window = self.window.min(self.initial_window + stream.credit);
        let mut length = window.min(stream.unsent.len().min(PAYLOAD_BYTES_MAX) as i64);
        self.out.data(id, stream.unsent.split_to(length as usize));
        match stream.sealed.take_if(|_| stream.unsent.is_empty()) {
            Some(sealed) if length + sealed.data.len() as i64 <= window => {
                length += sealed.data.len() as i64;
                self.out.sealed(&sealed);
            }
            // A window may never grow so wide.
            Some(sealed) => stream.unsent = sealed.data.clone(),
            None => {}
        }
        self.window -= length;
        stream.credit -= length;
        Some(length as usize)
    }

    /// Has a stream wait behind all others, if nothing else holds it back.
    fn line_up(&mut self, id: StreamId, stream: &mut Stream) {
        if stream.turn.is_none() && self.can_go_on(stream) {
            let turn = self.waiting.last_key_value().map_or(0, |(last, _)| last + 1);
            self.waiting.insert(turn, id);
            stream.turn = Some(turn);
        }
    }
}

impl Connection {
    /// Sends an answer's head, beginning with `:status`, or its trailers. Like all that is sent, they are dropped if the stream is gone.
    ///
    /// # Panics
    /// If data before them isn't sent yet; so of all that is sent.
    pub fn send_headers<'a>(&mut self, id: StreamId, fields: impl IntoIterator<Item = Field<'a>>, is_end: bool) {
        if sender(&mut self.streams, id).is_none() {
            return;
        }
        let mut block = Vec::new();
        self.outbound.encoder.encode(fields, &mut block);
        self.outbound.out.headers(id, &block, is_end);
        self.pings.sent(0, &mut self.outbound.out);
        if is_end {
            self.ended(id);
        }
    }

    /// Begins to send a piece of an answer's body.
    pub fn send_data(&mut self, id: StreamId, data: Bytes) {
        let Some(stream) = sender(&mut self.streams, id) else { return };
        stream.unsent = data;
        while self.outbound.waiting.is_empty()
            && let Some(bytes) = self.outbound.frame(id, stream)
        {
            self.pings.sent(bytes, &mut self.outbound.out);
        }
        self.outbound.line_up(id, stream);
    }

    /// The same of a piece and a sealed one behind it, on the stream of the latter.
    pub fn send_sealed(&mut self, before: Bytes, sealed: Arc<Sealed>) {
        let id = sealed.stream;
        if before.is_empty() {
            return self.send_data(id, sealed.data.clone());
        }
        let Some(stream) = sender(&mut self.streams, id) else { return };
        stream.sealed = Some(sealed);
        self.send_data(id, before);
    }

    /// Ready once all of that piece is framed.
    ///
    /// # Errors
    /// [`Gone`].
    pub fn poll_sent(&mut self, id: StreamId, waker: &Waker) -> Poll<Result<(), Gone>> {
        if self.streams.get(&id).is_some_and(|stream| stream.unsent.is_empty()) {
            return Poll::Ready(Ok(()));
        }
        self.poll_gone(id, waker).map(Err)
    }

    /// Ends an answer that has no trailers.
    pub fn send_end(&mut self, id: StreamId) {
        if sender(&mut self.streams, id).is_some() {
            self.outbound.out.frame(DATA, END_STREAM, id, &[]);
            self.ended(id);
        }
    }

    /// Whether there may be something to transmit.
    #[must_use]
    pub fn has_output(&self) -> bool {
        self.outbound.out.has_remaining() || (self.outbound.has_room() && !self.outbound.waiting.is_empty())
    }

    /// Whether the client causes frames and doesn't read them: then he isn't read either. Data alone never comes to this (C2).
    #[must_use]
    pub fn is_congested(&self) -> bool {
        self.outbound.out.remaining() > 2 * OUTPUT_BYTES_MAX
    }

    /// What is to be written, once all is that was transmitted before.
    pub fn transmit(&mut self) -> Output {
        let outbound = &mut self.outbound;
        if std::mem::take(&mut outbound.is_resized) {
            self.streams.iter_mut().for_each(|(id, stream)| outbound.line_up(*id, stream));
        }
        while outbound.has_room()
            && let Some((_, id)) = outbound.waiting.pop_first()
            && let Some(stream) = self.streams.get_mut(&id)
        {
            stream.turn = None;
            if let Some(bytes) = outbound.frame(id, stream) {
                self.pings.sent(bytes, &mut outbound.out);
            }
            outbound.line_up(id, stream);
            if stream.unsent.is_empty() {
                wake(&mut stream.writer);
            }
        }
        std::mem::take(&mut outbound.out)
    }

    /// The client takes so many bytes more.
    pub(super) fn widen(&mut self, id: StreamId, bytes: u32) -> Result<(), Fault> {
        if bytes == 0 {
            return Err(Fault(Code::Protocol, "a window grows by nothing"));
        }
        if id == CONNECTION {
            self.outbound.window += i64::from(bytes);
            return if self.outbound.window > NUMBER_MAX.into() { Err(TOO_WIDE) } else { Ok(()) };
        }
        let Some(stream) = self.streams.get_mut(&id) else { return Ok(()) };
        stream.credit += i64::from(bytes);
        self.outbound.line_up(id, stream);
        if self.outbound.initial_window + stream.credit > NUMBER_MAX.into() {
            self.reset(id, Code::FlowControl);
        }
        Ok(())
    }

    /// An answer is whole. What is still to come of its request isn't needed (RFC 9113 §8.1).
    fn ended(&mut self, id: StreamId) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        // He knows.
        stream.writer = None;
        if !stream.is_whole {
            self.outbound.out.reset(id, Code::NoError);
        }
        self.forget(id);
    }
}

/// A stream that is about to send, unless it is gone.
fn sender(streams: &mut BTreeMap<StreamId, Box<Stream>>, id: StreamId) -> Option<&mut Stream> {
    let stream = streams.get_mut(&id)?;
    assert!(stream.unsent.is_empty(), "C2: a piece is waited for before the next is sent");
    Some(stream)
}
