//! gzip of an answer whose beginning is known last.
//!
//! Problem. A list in protobuf begins with its length. Zipped from there, all of it would wait unzipped, twenty times as large, and
//!          be fetched from memory once more.
//! Idea.    Blocks of deflate that end at a byte can be put before any others, and the checksums of two texts give that of both. It
//!          stays one member of gzip: some clients read no second.
//!
//! Source: RFC 1951 §3.2.3; RFC 1952 §2.3; zlib's `crc32_combine`.

use std::io::Write as _;

use bytes::{BufMut as _, Bytes};
use crc32fast::Hasher;
use flate2::Compression;
use flate2::write::DeflateEncoder;

use super::Rope;

/// Deflate, with no name, time or system.
const HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];

/// The answer is what [`Gzip::head`] gives, then what each [`Gzip::more`] did, before or after that, then [`Gzip::end`].
#[derive(Debug)]
pub struct Gzip {
    /// It writes to memory, which can't fail.
    encoder: DeflateEncoder<Vec<u8>>,
    of_head: Hasher,
    of_rest: Hasher,
    bytes: usize,
}

impl Default for Gzip {
    fn default() -> Self {
        let encoder = DeflateEncoder::new(Vec::new(), Compression::fast());
        Self { encoder, of_head: Hasher::new(), of_rest: Hasher::new(), bytes: 0 }
    }
}

impl Gzip {
    /// What the answer begins with, given once. It is short, and is stored as it is (RFC 1951 §3.2.4).
    pub fn head(&mut self, head: &[u8]) -> Bytes {
        self.of_head.update(head);
        self.bytes += head.len();
        let mut out = HEADER.to_vec();
        for block in head.chunks(u16::MAX.into()) {
            let length = block.len() as u16;
            out.put_u8(0);
            out.put_u16_le(length);
            out.put_u16_le(!length);
            out.put_slice(block);
        }
        out.into()
    }

    /// Takes the next bytes behind the head, and gives what is ready, which may be nothing.
    pub fn more(&mut self, bytes: Rope) -> Bytes {
        self.bytes += bytes.bytes();
        for chunk in bytes {
            self.of_rest.update(&chunk);
            let _ = self.encoder.write_all(&chunk);
        }
        // Without room to spare, which nobody would count.
        std::mem::take(self.encoder.get_mut()).into_boxed_slice().into()
    }

    /// What is left.
    pub fn end(&mut self) -> Bytes {
        let _ = self.encoder.try_finish();
        let mut out = std::mem::take(self.encoder.get_mut());
        self.of_head.combine(&self.of_rest);
        out.put_u32_le(self.of_head.clone().finalize());
        // It is meant modulo 2³².
        out.put_u32_le(self.bytes as u32);
        out.into()
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use proptest::prelude::*;

    use super::*;

    fn text() -> impl Strategy<Value = Bytes> {
        (any::<Vec<u8>>(), 0..1500_usize).prop_map(|(word, times)| word.repeat(times).into())
    }

    proptest! {
        #[test]
        fn the_head_comes_first_though_it_was_given_later(head in text(), earlier in text(), later in text()) {
            let mut gzip = Gzip::default();
            let second = gzip.more(earlier.clone().into());
            let zipped = [gzip.head(&head), second, gzip.more(later.clone().into()), gzip.end()].concat();
            let (mut rest, mut read) = (&zipped[..], Vec::new());
            flate2::bufread::GzDecoder::new(&mut rest).read_to_end(&mut read)?;
            prop_assert!(read == [head, earlier, later].concat() && rest.is_empty());
        }
    }
}
