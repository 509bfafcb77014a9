//! What the targets share.
//!
//! Each target feeds a decoder with bytes and says what must hold of what comes out. With `FUZZ_MUTANT` in the
//! environment no comparison holds, so that a run must fail.

use std::sync::LazyLock;

static IS_MUTANT: LazyLock<bool> = LazyLock::new(|| std::env::var_os("FUZZ_MUTANT").is_some());

/// Splits the input: one byte chooses, the rest is read.
#[must_use]
pub fn choose(bytes: &[u8]) -> Option<(usize, &[u8])> {
    bytes.split_first().map(|(first, rest)| (usize::from(*first), rest))
}

/// Says that two ways came to the same.
///
/// # Panics
/// If they didn't, with both; and always, run as a mutant.
pub fn same<T: PartialEq + std::fmt::Debug>(one: &T, other: &T, what: &str) {
    assert!(one == other && !*IS_MUTANT, "{what}:\n{one:?}\n{other:?}");
}
