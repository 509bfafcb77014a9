//! Frames that leave together: small ones side by side, large payloads from where they lie.

use std::collections::VecDeque;
use std::io::IoSlice;

use bytes::{Buf, BufMut as _, Bytes, BytesMut};

use crate::frame::{
    self, CONNECTION, CONTINUATION, Code, DATA, END_HEADERS, END_STREAM, FIRST_WINDOW_BYTES, HEADERS,
    PAYLOAD_BYTES_MAX, RST_STREAM, SETTINGS, StreamId, WINDOW_UPDATE,
};

/// A payload of so many bytes isn't copied.
const APART_BYTES_MIN: usize = 4 << 10;
/// Room that is made at once: the answers to some twenty puts.
const ROOM_BYTES: usize = 2 << 10;

/// A piece that a stream sends again and again, framed once, in memory that is never written again: the system can send that
/// without a copy.
pub struct Sealed {
    pub(crate) stream: StreamId,
    pub(crate) data: Bytes,
    frames: Bytes,
}

impl Sealed {
    /// Frames a piece, into memory that is made for it. `None` if the piece is empty, or none is made.
    ///
    /// # Panics
    /// If that hasn't as many bytes as were asked for.
    pub fn new<M>(stream: StreamId, data: Bytes, make: impl FnOnce(usize) -> Option<M>) -> Option<Self>
    where
        M: AsRef<[u8]> + AsMut<[u8]> + Send + 'static,
    {
        let payloads = data.chunks(PAYLOAD_BYTES_MAX);
        let length = data.len() + payloads.len() * frame::HEAD_BYTES;
        let mut memory = (length > 0).then(|| make(length))??;
        let mut free = memory.as_mut();
        for payload in payloads {
            free.put_slice(&frame::head(DATA, 0, stream, payload.len()));
            free.put_slice(payload);
        }
        Some(Self { stream, data, frames: Bytes::from_owner(memory).slice(..length) })
    }
}

/// Bytes for the socket, to be written by vectors.
#[derive(Default)]
pub struct Output {
    /// None is empty. Each with whether it is of [`Sealed`] frames.
    pieces: VecDeque<(Bytes, bool)>,
    /// Behind these.
    last: BytesMut,
    pieces_bytes: usize,
}

impl Output {
    pub(crate) fn beginning(preface: &[u8]) -> Self {
        Self { last: preface.into(), ..Self::default() }
    }

    /// A side's first frames: its settings, and the connection's window.
    pub(crate) fn greet(&mut self, settings: &[(u16, u32)], window_bytes: u32) {
        let said = settings.iter().flat_map(|(name, value)| name.to_be_bytes().into_iter().chain(value.to_be_bytes()));
        self.frame(SETTINGS, 0, CONNECTION, &said.collect::<Vec<_>>());
        self.frame(WINDOW_UPDATE, 0, CONNECTION, &(window_bytes - FIRST_WINDOW_BYTES).to_be_bytes());
    }

    pub(crate) fn headers(&mut self, stream: StreamId, block: &[u8], is_end: bool) {
        let (mut kind, mut flags, mut rest) = (HEADERS, if is_end { END_STREAM } else { 0 }, block);
        while let Some(part) = rest.split_off(..PAYLOAD_BYTES_MAX) {
            self.frame(kind, flags, stream, part);
            (kind, flags) = (CONTINUATION, 0);
        }
        self.frame(kind, flags | END_HEADERS, stream, rest);
    }

    pub(crate) fn reset(&mut self, stream: StreamId, code: Code) {
        self.frame(RST_STREAM, 0, stream, &(code as u32).to_be_bytes());
    }

    pub(crate) fn frame(&mut self, kind: u8, flags: u8, stream: StreamId, payload: &[u8]) {
        self.head(kind, flags, stream, payload.len());
        self.last.extend_from_slice(payload);
    }

    pub(crate) fn data(&mut self, stream: StreamId, payload: Bytes) {
        if payload.len() < APART_BYTES_MIN {
            return self.frame(DATA, 0, stream, &payload);
        }
        self.head(DATA, 0, stream, payload.len());
        self.apart(payload, false);
    }

    pub(crate) fn sealed(&mut self, sealed: &Sealed) {
        self.apart(sealed.frames.clone(), true);
    }

    fn apart(&mut self, bytes: Bytes, is_sealed: bool) {
        self.pieces_bytes += self.last.len() + bytes.len();
        if !self.last.is_empty() {
            self.pieces.push_back((self.last.split().freeze(), false));
        }
        self.pieces.push_back((bytes, is_sealed));
    }

    /// Its [chunks](Buf::chunk), each with whether it lies in the memory of something [`Sealed`].
    pub fn pieces(&self) -> impl Iterator<Item = (&[u8], bool)> {
        let last = (!self.last.is_empty()).then_some((&self.last[..], false));
        self.pieces.iter().map(|(piece, is_sealed)| (&piece[..], *is_sealed)).chain(last)
    }

    fn head(&mut self, kind: u8, flags: u8, stream: StreamId, payload_bytes: usize) {
        if self.last.is_empty() && self.last.capacity() < frame::HEAD_BYTES {
            self.last = BytesMut::with_capacity(ROOM_BYTES);
        }
        self.last.extend_from_slice(&frame::head(kind, flags, stream, payload_bytes));
    }
}

impl Buf for Output {
    fn remaining(&self) -> usize {
        self.pieces_bytes + self.last.len()
    }

    fn chunk(&self) -> &[u8] {
        self.pieces.front().map_or(&self.last[..], |(piece, _)| piece)
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let count = slices.len().min(self.pieces.len() + usize::from(!self.last.is_empty()));
        slices.iter_mut().zip(self.pieces()).for_each(|(slice, (piece, _))| *slice = IoSlice::new(piece));
        count
    }

    fn advance(&mut self, mut count: usize) {
        self.pieces_bytes = self.pieces_bytes.saturating_sub(count);
        while let Some((piece, _)) = self.pieces.front_mut() {
            if count < piece.len() {
                return piece.advance(count);
            }
            count -= piece.len();
            self.pieces.pop_front();
        }
        self.last.advance(count);
    }
}
