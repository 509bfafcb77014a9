//! An answer whose parts stay where they are until they are sent.
//!
//! Problem. A page that is put together first takes megabytes that the kernel must clear, and has left the processor's cache
//!          by the time that it is encrypted. Sent part by part, each object would be two frames of HTTP.
//! Idea.    Small parts are joined at the last moment, a chunk at a time.

use std::collections::VecDeque;

use bytes::Bytes;

/// Small parts are joined up to this: four records of TLS.
const CHUNK_BYTES: usize = 64 << 10;

/// Bytes in parts. As an iterator it gives them in chunks that are worth sending, none of them empty.
#[derive(Debug, Default)]
pub struct Rope {
    parts: VecDeque<Bytes>,
    bytes: usize,
}

impl Rope {
    /// Appends a part without copying it.
    pub fn push(&mut self, part: Bytes) {
        if !part.is_empty() {
            self.bytes += part.len();
            self.parts.push_back(part);
        }
    }

    /// Appends all parts of another.
    pub fn append(&mut self, mut other: Self) {
        self.bytes += other.bytes;
        self.parts.append(&mut other.parts);
    }

    /// How many are left.
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

impl From<Bytes> for Rope {
    fn from(part: Bytes) -> Self {
        let mut rope = Self::default();
        rope.push(part);
        rope
    }
}

impl Iterator for Rope {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        let (first, wanted) = (self.parts.front()?.len(), self.bytes.min(CHUNK_BYTES));
        self.bytes -= first.max(wanted);
        if first >= wanted {
            return self.parts.pop_front();
        }
        let mut chunk = Vec::with_capacity(wanted);
        while let Some(part) = self.parts.pop_front_if(|part| chunk.len() + part.len() <= wanted) {
            chunk.extend_from_slice(&part);
        }
        if let Some(part) = self.parts.front_mut() {
            chunk.extend_from_slice(&part.split_to(wanted - chunk.len()));
        }
        Some(chunk.into())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_chunks_are_the_parts_and_only_the_last_is_small(
            lengths in prop::collection::vec(prop_oneof![0..3_usize, Just(CHUNK_BYTES / 2), 0..2 * CHUNK_BYTES], 0..9),
        ) {
            let parts = Vec::from_iter(lengths.into_iter().zip(0_u8..).map(|(length, byte)| vec![byte; length]));
            let mut rope = Rope::default();
            parts.iter().for_each(|part| rope.push(part.clone().into()));
            prop_assert_eq!(rope.bytes(), parts.concat().len());
            let chunks = Vec::from_iter(&mut rope);
            prop_assert!(chunks.concat() == parts.concat() && rope.bytes() == 0);
            prop_assert!(!chunks.iter().any(Bytes::is_empty));
            prop_assert!(chunks.iter().rev().skip(1).all(|chunk| chunk.len() >= CHUNK_BYTES));
        }
    }
}
