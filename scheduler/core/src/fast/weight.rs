//! Weights: about how much memory a value takes. A valid pod may be ten thousand times as large as a usual one, so what is
//! remembered of pods is bounded by weight as well as by count.

use std::hash::{Hash, Hasher};

/// What each text, list or number takes beside its own bytes, on average.
const PART_BYTES: usize = 16;

/// Is shown all parts of a value, as a hash function is, and adds them up.
struct Scales(usize);

impl Hasher for Scales {
    fn write(&mut self, bytes: &[u8]) {
        self.0 += PART_BYTES + bytes.len();
    }

    fn finish(&self) -> u64 {
        self.0 as u64
    }
}

/// A value's bytes in memory, within a small factor.
pub(super) fn weight(value: &impl Hash) -> usize {
    let mut scales = Scales(0);
    value.hash(&mut scales);
    scales.0
}
