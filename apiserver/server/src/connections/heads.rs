//! Ends connections that make HTTP/2 keep headers which no request counts.
//!
//! Problem. The `h2` crate keeps a request's trailers until its stream ends, and a byte of them may stand for a header of 70; an
//!          entry of its table of headers keeps the whole block that it came in. Strangers could make a connection hold 300 MB.
//! Idea.    No client of Kubernetes sends long trailers, or block after long block before it has proven who it is.

use std::sync::Arc;

use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::io::InspectReader;
use transport::frames::{CONTINUATION, HEADERS, Head, Scan};

use super::Place;

/// As they are sent: enough for a checksum.
const TRAILERS_BYTES_MAX: usize = 128;
/// Of the blocks that a stranger sends, beyond their first frames.
const CONTINUED_BYTES_MAX: usize = 1 << 20;

/// What a client has sent of headers.
#[derive(Default)]
struct Heads {
    last_stream: u32,
    /// Of the last block, if that is of trailers.
    trailers_bytes: Option<usize>,
    continued_bytes: usize,
}

impl Heads {
    /// Notes a frame, and says whether the connection may go on.
    fn take(&mut self, head: Head, is_stranger: bool) -> bool {
        match head.kind {
            HEADERS => {
                self.trailers_bytes = (head.stream <= self.last_stream).then_some(head.length);
                self.last_stream = self.last_stream.max(head.stream);
            }
            CONTINUATION => {
                self.trailers_bytes = self.trailers_bytes.map(|bytes| bytes.saturating_add(head.length));
                self.continued_bytes = self.continued_bytes.saturating_add(head.length);
            }
            _ => return true,
        }
        self.trailers_bytes.is_none_or(|bytes| bytes <= TRAILERS_BYTES_MAX)
            && (!is_stranger || self.continued_bytes <= CONTINUED_BYTES_MAX)
    }
}

/// The same stream, whose connection loses its place if it sends such.
pub(super) fn bounded<S: AsyncRead + AsyncWrite>(stream: S, place: Arc<Place>) -> impl AsyncRead + AsyncWrite {
    let (mut scan, mut heads) = (Scan::of_client(), Heads::default());
    InspectReader::new(stream, move |bytes: &[u8]| {
        scan.follow(bytes, |head| {
            if !heads.take(head, place.is_strangers()) {
                tracing::debug!(head.stream, "a client sends long trailers, or long headers without credentials");
                place.evicted.cancel();
            }
        });
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn are_taken(frames: &[(u8, u32, usize)], is_stranger: bool) -> bool {
        let mut heads = Heads::default();
        frames.iter().all(|&(kind, stream, length)| heads.take(Head { length, kind, flags: 0, stream }, is_stranger))
    }

    #[test]
    fn trailers_are_short_in_however_many_frames() {
        let (first, second) = ((HEADERS, 1, 9000), (HEADERS, 3, 9000));
        assert!(are_taken(&[first, (HEADERS, 1, 128), second, (CONTINUATION, 3, 9000)], false));
        assert!(!are_taken(&[first, second, (HEADERS, 1, 129)], false));
        assert!(!are_taken(&[first, second, (HEADERS, 1, 1), (HEADERS, 3, 100), (CONTINUATION, 3, 29)], false));
    }

    #[test]
    fn only_who_is_known_sends_long_headers_again_and_again() {
        let long = (1..200).step_by(2).flat_map(|stream| [(HEADERS, stream, 16_384), (CONTINUATION, stream, 16_384)]);
        let long = Vec::from_iter(long);
        assert!(are_taken(&long, false) && are_taken(&long[..128], true) && !are_taken(&long, true));
    }
}
