//! Frames that leave together: small ones side by side, large payloads from where they lie.

use std::collections::VecDeque;
use std::io::IoSlice;

use bytes::{Buf, Bytes, BytesMut};

use crate::frame::{self, DATA, StreamId};

/// A payload of so many bytes isn't copied.
const APART_BYTES_MIN: usize = 4 << 10;
/// Room that is made at once: the answers to some twenty puts.
const ROOM_BYTES: usize = 2 << 10;

/// Bytes for the socket, to be written by vectors.
#[derive(Debug, Default)]
pub struct Output {
    /// None is empty.
    pieces: VecDeque<Bytes>,
    /// Behind these.
    last: BytesMut,
    pieces_bytes: usize,
}

impl Output {
    pub(crate) fn frame(&mut self, kind: u8, flags: u8, stream: StreamId, payload: &[u8]) {
        self.head(kind, flags, stream, payload.len());
        self.last.extend_from_slice(payload);
    }

    pub(crate) fn data(&mut self, stream: StreamId, payload: Bytes) {
        if payload.len() < APART_BYTES_MIN {
            return self.frame(DATA, 0, stream, &payload);
        }
        self.head(DATA, 0, stream, payload.len());
        self.pieces_bytes += self.last.len() + payload.len();
        self.pieces.extend([self.last.split().freeze(), payload]);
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
        self.pieces.front().map_or(&self.last[..], |piece| piece)
    }

    fn chunks_vectored<'a>(&'a self, slices: &mut [IoSlice<'a>]) -> usize {
        let last = Some(&self.last[..]).filter(|last| !last.is_empty());
        let count = slices.len().min(self.pieces.len() + usize::from(last.is_some()));
        let chunks = self.pieces.iter().map(|piece| &piece[..]).chain(last);
        slices.iter_mut().zip(chunks).for_each(|(slice, chunk)| *slice = IoSlice::new(chunk));
        count
    }

    fn advance(&mut self, mut count: usize) {
        self.pieces_bytes = self.pieces_bytes.saturating_sub(count);
        while let Some(piece) = self.pieces.front_mut() {
            if count < piece.len() {
                return piece.advance(count);
            }
            count -= piece.len();
            self.pieces.pop_front();
        }
        self.last.advance(count);
    }
}
