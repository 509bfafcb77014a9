//! Follows the frames of HTTP/2 as they pass, for what its library does by itself and tells nobody of.
//!
//! Source: RFC 9113 §3.4, §4.1, §6.

/// What a client begins with.
pub const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// Of each frame, before its payload.
const HEAD_BYTES: usize = 9;

/// The kind of frame that begins the headers, or trailers, of a stream.
pub const HEADERS: u8 = 1;
/// It goes on with headers that didn't fit.
pub const CONTINUATION: u8 = 9;

/// The head of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Head {
    /// Bytes of its payload.
    pub length: usize,
    /// Such as [`HEADERS`].
    pub kind: u8,
    /// Their meaning is the kind's.
    pub flags: u8,
    /// 0 is the connection itself.
    pub stream: u32,
}

/// Finds the heads of frames in bytes that come in pieces.
#[derive(Debug)]
pub struct Scan {
    /// What is still to come of the preface; `None` if something else came.
    preface: Option<&'static [u8]>,
    head: [u8; HEAD_BYTES],
    known: usize,
    /// Bytes of the payload that are still to come.
    left: usize,
}

impl Scan {
    /// Of what a client sends. If that isn't HTTP/2, nothing is ever found.
    #[must_use]
    pub fn of_client() -> Self {
        Self { preface: Some(PREFACE), head: [0; HEAD_BYTES], known: 0, left: 0 }
    }

    /// Takes the next bytes.
    pub fn follow(&mut self, mut bytes: &[u8], mut found: impl FnMut(Head)) {
        let Some(preface) = self.preface else { return };
        if !preface.is_empty() {
            let (first, rest) = bytes.split_at(preface.len().min(bytes.len()));
            self.preface = preface.strip_prefix(first);
            bytes = if self.preface.is_some() { rest } else { &[] };
        }
        while !bytes.is_empty() {
            let skipped = self.left.min(bytes.len());
            self.left -= skipped;
            bytes = &bytes[skipped..];
            let taken = (HEAD_BYTES - self.known).min(bytes.len());
            self.head[self.known..][..taken].copy_from_slice(&bytes[..taken]);
            self.known += taken;
            bytes = &bytes[taken..];
            if self.known == HEAD_BYTES {
                let [a, b, c, kind, flags, s0, s1, s2, s3] = self.head;
                self.known = 0;
                self.left = usize::from(a) << 16 | usize::from(b) << 8 | usize::from(c);
                found(Head { length: self.left, kind, flags, stream: u32::from_be_bytes([s0 & 0x7f, s1, s2, s3]) });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frames() -> Vec<u8> {
        [&[0, 1, 44, CONTINUATION, 1, 0, 0, 0, 1][..], &[6; 300], &[0, 0, 0, HEADERS, 4, 0x80, 0, 0, 3]].concat()
    }

    #[test]
    fn heads_are_found_in_pieces_of_any_size() {
        for size in [1, 5, 9, 10, 1000] {
            let (mut scan, mut found) = (Scan::of_client(), Vec::new());
            for piece in [PREFACE, &frames()].concat().chunks(size) {
                scan.follow(piece, |head| found.push((head.kind, head.stream, head.length)));
            }
            assert_eq!(found, [(CONTINUATION, 1, 300), (HEADERS, 3, 0)]);
        }
    }

    #[test]
    fn another_protocol_has_no_frames() {
        let mut scan = Scan::of_client();
        for piece in [&b"P"[..], b"UT / HTTP/1.1\r\nHost: a\r\n\r\n and a body", PREFACE, &frames()] {
            scan.follow(piece, |head| panic!("{head:?} was found"));
        }
    }
}
