//! Frames, as far as they can be judged without knowing their connection.
//!
//! Source: RFC 9113 §4, §6, §7.

/// What a client begins with.
pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// Of each frame, before its payload.
pub(crate) const HEAD_BYTES: usize = 9;
/// Of a payload, both ways: what everybody takes.
pub(crate) const PAYLOAD_BYTES_MAX: usize = 16 << 10;
/// Of headers as they are sent. Up to here a head that is too large costs only its own request.
const BLOCK_BYTES_MAX: usize = 4 * PAYLOAD_BYTES_MAX;
/// What every window is until something else is said.
pub(crate) const FIRST_WINDOW_BYTES: u32 = 65_535;

pub(crate) const DATA: u8 = 0;
pub(crate) const HEADERS: u8 = 1;
pub(crate) const PRIORITY: u8 = 2;
pub(crate) const RST_STREAM: u8 = 3;
pub(crate) const SETTINGS: u8 = 4;
pub(crate) const PUSH_PROMISE: u8 = 5;
pub(crate) const PING: u8 = 6;
pub(crate) const GOAWAY: u8 = 7;
pub(crate) const WINDOW_UPDATE: u8 = 8;
pub(crate) const CONTINUATION: u8 = 9;

pub(crate) const END_STREAM: u8 = 0x1;
pub(crate) const ACK: u8 = 0x1;
pub(crate) const END_HEADERS: u8 = 0x4;
pub(crate) const PADDED: u8 = 0x8;
pub(crate) const HAS_PRIORITY: u8 = 0x20;

pub(crate) const HEADER_TABLE_SIZE: u16 = 1;
pub(crate) const ENABLE_PUSH: u16 = 2;
pub(crate) const MAX_CONCURRENT_STREAMS: u16 = 3;
pub(crate) const INITIAL_WINDOW_SIZE: u16 = 4;
pub(crate) const MAX_FRAME_SIZE: u16 = 5;
pub(crate) const MAX_HEADER_LIST_SIZE: u16 = 6;

/// Numbers of streams, and windows, have 31 bits.
pub(crate) const NUMBER_MAX: u32 = u32::MAX >> 1;

/// A request and its answer, within their connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct StreamId(pub(crate) u32);

/// Of frames that are about no stream.
pub(crate) const CONNECTION: StreamId = StreamId(0);

/// Why a stream or a connection ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Code {
    /// All is said.
    NoError = 0x0,
    /// A rule was broken.
    Protocol = 0x1,
    /// The answer can't be finished.
    Internal = 0x2,
    /// A window was overrun, or made too large.
    FlowControl = 0x3,
    /// Something came behind a request's end.
    StreamClosed = 0x5,
    /// A frame has a length that it can't have.
    FrameSize = 0x6,
    /// Nothing of the request was carried out: it may be sent again.
    RefusedStream = 0x7,
    /// The client doesn't want the answer any more.
    Cancel = 0x8,
    /// Headers can't be decoded.
    Compression = 0x9,
    /// The client costs too much. For gRPC this is `RESOURCE_EXHAUSTED`.
    EnhanceYourCalm = 0xb,
}

/// What the other side is cut off for. A client is told both parts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("{1} ({0:?})")]
pub struct Fault(pub Code, pub &'static str);

pub(crate) const OUT_OF_PLACE: Fault = Fault(Code::Protocol, "a frame that has no place here");
pub(crate) const MISSIZED: Fault = Fault(Code::FrameSize, "a frame's length doesn't fit its kind");

/// A frame, where it was received.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Frame<'a> {
    pub(crate) kind: u8,
    pub(crate) flags: u8,
    pub(crate) stream: StreamId,
    pub(crate) payload: &'a [u8],
}

/// How long the frame is that begins so, as far as that can be told.
fn length(begun: &[u8]) -> usize {
    HEAD_BYTES + begun.first_chunk().map_or(0, |&[a, b, c]| u32::from_be_bytes([0, a, b, c]) as usize)
}

/// What stands before a payload of at most [`PAYLOAD_BYTES_MAX`].
pub(crate) fn head(kind: u8, flags: u8, stream: StreamId, payload_bytes: usize) -> [u8; HEAD_BYTES] {
    let ([.., a, b, c], [s, t, u, v]) = (payload_bytes.to_be_bytes(), stream.0.to_be_bytes());
    [a, b, c, kind, flags, s, t, u, v]
}

/// Hands over the frames in some bytes, the first of which may have `begun` before; returns the beginning of the next.
pub(crate) fn each(
    mut begun: Vec<u8>,
    mut bytes: &[u8],
    mut take: impl FnMut(Frame<'_>) -> Result<(), Fault>,
) -> Result<Vec<u8>, Fault> {
    while !begun.is_empty() && !bytes.is_empty() {
        let (more, rest) = bytes.split_at(bytes.len().min(length(&begun) - begun.len()));
        begun.extend_from_slice(more);
        bytes = rest;
        if let Some(frame) = Frame::split(&mut &begun[..])? {
            take(frame)?;
            begun = Vec::new();
        }
    }
    while let Some(frame) = Frame::split(&mut bytes)? {
        take(frame)?;
    }
    begun.extend_from_slice(bytes);
    Ok(begun)
}

impl<'a> Frame<'a> {
    /// Takes the first frame off, if all of it is there.
    pub(crate) fn split(bytes: &mut &'a [u8]) -> Result<Option<Self>, Fault> {
        let length = length(bytes);
        if length > HEAD_BYTES + PAYLOAD_BYTES_MAX {
            return Err(Fault(Code::FrameSize, "a frame is longer than 16 KiB"));
        }
        let Some(&[_, _, _, kind, flags, s, t, u, v, ref payload @ ..]) = bytes.split_off(..length) else {
            return Ok(None);
        };
        let stream = StreamId(u32::from_be_bytes([s, t, u, v]) & NUMBER_MAX);
        let is_misplaced = match kind {
            DATA | HEADERS | PRIORITY | RST_STREAM | CONTINUATION => stream == CONNECTION,
            SETTINGS | PING | GOAWAY => stream != CONNECTION,
            _ => false,
        };
        if is_misplaced {
            return Err(Fault(Code::Protocol, "a frame's stream doesn't fit its kind"));
        }
        Ok(Some(Self { kind, flags, stream, payload }))
    }

    pub(crate) fn has(&self, flag: u8) -> bool {
        self.flags & flag != 0
    }

    /// The payload of a kind that has one length.
    pub(crate) fn fixed<const N: usize>(&self) -> Result<[u8; N], Fault> {
        self.payload.try_into().map_err(|_| MISSIZED)
    }

    /// What DATA or HEADERS carry, without padding and priority.
    pub(crate) fn content(&self) -> Result<&'a [u8], Fault> {
        let mut rest = self.payload;
        let padding = if self.has(PADDED) { *rest.split_off_first().ok_or(MISSIZED)? } else { 0 };
        if self.kind == HEADERS && self.has(HAS_PRIORITY) {
            rest = rest.get(5..).ok_or(MISSIZED)?;
        }
        let length = rest.len().checked_sub(padding.into());
        length.map(|length| &rest[..length]).ok_or(Fault(Code::Protocol, "a frame is shorter than its padding"))
    }

    /// Adds to a stream's headers, which must go on in this frame.
    pub(crate) fn continue_block(&self, stream: StreamId, block: &mut Vec<u8>) -> Result<(), Fault> {
        if (self.kind, self.stream) != (CONTINUATION, stream) {
            return Err(Fault(Code::Protocol, "headers are interrupted"));
        }
        if block.len() + self.payload.len() > BLOCK_BYTES_MAX {
            return Err(Fault(Code::EnhanceYourCalm, "headers are longer than 64 KiB"));
        }
        block.extend_from_slice(self.payload);
        Ok(())
    }

    /// The names and values in SETTINGS.
    pub(crate) fn settings(&self) -> Result<impl Iterator<Item = (u16, u32)>, Fault> {
        let (settings, []) = self.payload.as_chunks::<6>() else { return Err(MISSIZED) };
        Ok(settings.iter().map(|&[a, b, value @ ..]| (u16::from_be_bytes([a, b]), u32::from_be_bytes(value))))
    }
}
