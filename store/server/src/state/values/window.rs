//! Values that lie close to each other in a segment, read together.

use std::io::{ErrorKind, Result};
use std::os::unix::fs::FileExt as _;

use store_core::wire::ValuePlace;

use super::{ValueLog, check};

/// What is read at once, if the next value is near.
const BYTES: usize = 128 << 10;
/// So far behind the last value the next is near.
const NEAR_BYTES: u64 = 16 << 10;

/// A part of a segment.
#[derive(Default)]
pub(in crate::state) struct Window {
    segment: u64,
    from: u64,
    /// It only grows, as each byte more is zeroed first.
    bytes: Vec<u8>,
    /// How many of them were read.
    filled: usize,
    /// Where the last value ended.
    end: u64,
}

impl Window {
    /// A value; its segment is read on from there if the last value was just before it.
    ///
    /// # Errors
    /// As of [`ValueLog::read`].
    pub(in crate::state) fn read(&mut self, values: &ValueLog, place: &ValuePlace) -> Result<&[u8]> {
        let is_near = place.segment == self.segment && place.offset.wrapping_sub(self.end) < NEAR_BYTES;
        self.read_on(values, place, || if is_near { BYTES } else { 0 })
    }

    /// The same for who knows what he will read `later`: nothing is guessed.
    ///
    /// # Errors
    /// As of [`ValueLog::read`].
    pub(in crate::state) fn read_before(
        &mut self,
        values: &ValueLog,
        place: &ValuePlace,
        later: &[Option<ValuePlace>],
    ) -> Result<&[u8]> {
        self.read_on(values, place, || run_bytes(place, later))
    }

    /// If the value isn't here yet, `ahead` says how many bytes from its beginning are worth reading.
    fn read_on(&mut self, values: &ValueLog, place: &ValuePlace, ahead: impl Fn() -> usize) -> Result<&[u8]> {
        let length = place.value_bytes as usize;
        self.end = end_of(place);
        let is_there =
            place.segment == self.segment && place.offset >= self.from && self.end - self.from <= self.filled as u64;
        if !is_there {
            (self.segment, self.from, self.filled) = (place.segment, place.offset, 0);
            self.fill(values, ahead().max(length))?;
        }
        let begin = (place.offset - self.from) as usize;
        let value = self.bytes[..self.filled].get(begin..begin + length).ok_or(ErrorKind::UnexpectedEof)?;
        check(place, value)?;
        Ok(value)
    }

    /// Reads so many bytes, or as many as there are.
    fn fill(&mut self, values: &ValueLog, wanted: usize) -> Result<()> {
        let file = values.file(self.segment)?;
        self.bytes.resize(self.bytes.len().max(wanted), 0);
        while self.filled < wanted {
            match file.read_at(&mut self.bytes[self.filled..wanted], self.from + self.filled as u64)? {
                0 => break,
                read => self.filled += read,
            }
        }
        Ok(())
    }
}

fn end_of(place: &ValuePlace) -> u64 {
    place.offset.saturating_add(place.value_bytes.into())
}

/// From a value's beginning to the end of the last that is to be read with it.
fn run_bytes(first: &ValuePlace, later: &[Option<ValuePlace>]) -> usize {
    let mut end = end_of(first);
    for next in later.iter().flatten() {
        let is_near = next.segment == first.segment && next.offset.checked_sub(end).is_some_and(|gap| gap < NEAR_BYTES);
        if !is_near || end_of(next) - first.offset > BYTES as u64 {
            break;
        }
        end = end_of(next);
    }
    (end - first.offset) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_ends_before_a_gap_another_segment_or_too_many_bytes() {
        let at = |segment, offset| Some(ValuePlace { segment, offset, value_bytes: 1000, crc: 0 });
        let first = at(1, 500).expect("a place");
        for other in [at(1, 3000 + NEAR_BYTES), at(2, 3000), at(1, 0)] {
            assert_eq!(run_bytes(&first, &[None, at(1, 2000), other, at(1, 4000)]), 2500);
        }
        let dense = Vec::from_iter((1..200).map(|number| at(1, 500 + 1000 * number)));
        assert_eq!(run_bytes(&first, &dense), BYTES / 1000 * 1000);
    }
}
