//! gzip of an answer that is put together from parts, and whose beginning is known last.
//!
//! Problem. A list in protobuf begins with its length. Zipped from there, all of it would wait unzipped, twenty times as large, and
//!          be fetched from memory once more. And what was zipped for one answer would be of no use in another.
//! Idea.    Blocks of deflate that end at a byte and refer to nothing before them can stand anywhere, and the checksums of two texts
//!          give that of both. It stays one member of gzip: some clients read no second.
//!
//! Source: RFC 1951 §3.2.3; RFC 1952 §2.3; zlib's `Z_FULL_FLUSH` and `crc32_combine`.

use bytes::{BufMut as _, Bytes};
use crc32fast::Hasher;
use flate2::{Compress, Compression, FlushCompress};

use super::Rope;

/// Deflate, with no name, time or system.
const HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];
/// An empty block that says that it is the last.
const LAST_BLOCK: [u8; 5] = [1, 0, 0, 0xff, 0xff];
/// What is made of a part at a time, at least.
const ROOM_BYTES: usize = 32 << 10;

/// A part of an answer that was zipped by itself.
#[derive(Debug, Clone)]
pub struct Zipped {
    blocks: Bytes,
    checksum: u32,
    text_bytes: usize,
}

impl Zipped {
    /// What it takes.
    pub fn bytes(&self) -> usize {
        self.blocks.len()
    }

    /// What it stands for.
    pub fn text_bytes(&self) -> usize {
        self.text_bytes
    }
}

/// The answer is what [`Gzip::head`] gives, then what each [`Gzip::more`] did, before or after that, then [`Gzip::end`].
#[derive(Debug, Default)]
pub struct Gzip {
    /// Made when there is something to zip: it takes a third of a megabyte.
    deflater: Option<Compress>,
    of_head: Hasher,
    of_rest: Hasher,
    bytes: usize,
}

impl Gzip {
    /// Zips a part for this answer or any other.
    pub fn zip(&mut self, text: Rope) -> Zipped {
        let deflater = self.deflater.get_or_insert_with(|| Compress::new(Compression::fast(), false));
        let (text_bytes, mut checksum, mut blocks) = (text.bytes(), Hasher::new(), Vec::new());
        for chunk in text {
            checksum.update(&chunk);
            deflate(deflater, &chunk, FlushCompress::None, &mut blocks);
        }
        deflate(deflater, &[], FlushCompress::Full, &mut blocks);
        // Without room to spare, which nobody would count.
        Zipped { blocks: blocks.into_boxed_slice().into(), checksum: checksum.finalize(), text_bytes }
    }

    /// What the answer begins with, given once.
    pub fn head(&mut self, head: &[u8]) -> Bytes {
        self.of_head.update(head);
        self.bytes += head.len();
        [&HEADER[..], &stored(head)].concat().into()
    }

    /// Takes the next part behind the head, and gives its bytes.
    pub fn more(&mut self, part: Zipped) -> Bytes {
        self.bytes += part.text_bytes;
        self.of_rest.combine(&Hasher::new_with_initial_len(part.checksum, part.text_bytes as u64));
        part.blocks
    }

    /// Takes all parts that another took, behind its own.
    pub fn append(&mut self, other: &Self) {
        self.bytes += other.bytes;
        self.of_rest.combine(&other.of_rest);
    }

    /// What it ends with.
    pub fn end(mut self, tail: &[u8]) -> Bytes {
        self.of_rest.update(tail);
        self.bytes += tail.len();
        let mut out = stored(tail);
        out.put_slice(&LAST_BLOCK);
        self.of_head.combine(&self.of_rest);
        out.put_u32_le(self.of_head.finalize());
        // It is meant modulo 2³².
        out.put_u32_le(self.bytes as u32);
        out.into()
    }
}

/// Blocks that hold a short text as it is (RFC 1951 §3.2.4).
fn stored(text: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    for block in text.chunks(u16::MAX.into()) {
        let length = block.len() as u16;
        out.put_u8(0);
        out.put_u16_le(length);
        out.put_u16_le(!length);
        out.put_slice(block);
    }
    out
}

/// A deflater is done when it has left room.
fn deflate(deflater: &mut Compress, mut text: &[u8], flush: FlushCompress, out: &mut Vec<u8>) {
    loop {
        out.reserve(ROOM_BYTES);
        let before = deflater.total_in();
        // It fails only behind the last block, which it is never asked for.
        let _ = deflater.compress_vec(text, out, flush);
        text = &text[(deflater.total_in() - before) as usize..];
        if out.len() < out.capacity() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use proptest::prelude::*;

    use super::*;

    fn text() -> impl Strategy<Value = Bytes> {
        let repeated = (any::<Vec<u8>>(), 0..1500_usize).prop_map(|(word, times)| word.repeat(times));
        prop_oneof![9 => repeated, 1 => prop::collection::vec(any::<u8>(), 0..3 * ROOM_BYTES)].prop_map(Bytes::from)
    }

    proptest! {
        #[test]
        fn parts_stand_in_any_order_and_the_head_first(head in text(), one in text(), other in text()) {
            let (mut elsewhere, mut gzip) = (Gzip::default(), Gzip::default());
            let [first, second, again] = [&one, &other, &one].map(|text| elsewhere.zip(text.clone().into()));
            let (earlier, start) = (gzip.more(again), gzip.head(&head));
            let zipped = [start, earlier, gzip.more(first), gzip.more(second), gzip.end(b"tail")].concat();
            let (mut rest, mut read) = (&zipped[..], Vec::new());
            flate2::bufread::GzDecoder::new(&mut rest).read_to_end(&mut read)?;
            prop_assert!(read == [head, one.clone(), one, other, "tail".into()].concat() && rest.is_empty());
        }
    }
}
