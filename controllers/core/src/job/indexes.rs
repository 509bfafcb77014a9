//! Sets of completion indexes, as a Job's status has them: `1,3-5,7`.
//!
//! Invariant I1: ranges are in order and don't touch each other, so that equal sets are written alike.

use std::fmt;

/// Indexes, in ranges with both ends.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Indexes(Vec<(i32, i32)>);

impl Indexes {
    /// Reads the text form, up to the number of completions; what can't be read isn't in it.
    pub(super) fn read(text: &str, completions: i32) -> Self {
        let range = |part: &str| {
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            let (first, last) = (first.trim().parse::<i32>().ok()?, last.trim().parse::<i32>().ok()?);
            (first >= 0 && first <= last && first < completions).then(|| (first, last.min(completions - 1)))
        };
        let mut ranges: Vec<(i32, i32)> = text.split(',').filter_map(range).collect();
        ranges.sort_unstable();
        let mut indexes = Self::default();
        ranges.into_iter().for_each(|range| indexes.push(range));
        indexes
    }

    /// Adds a range that begins at none before the last one's beginning.
    fn push(&mut self, (first, last): (i32, i32)) {
        match self.0.last_mut() {
            Some((_, end)) if first <= end.saturating_add(1) => *end = last.max(*end),
            _ => self.0.push((first, last)),
        }
    }

    pub(super) fn contains(&self, index: i32) -> bool {
        let at = self.0.partition_point(|(_, last)| *last < index);
        self.0.get(at).is_some_and(|(first, _)| *first <= index)
    }

    pub(super) fn insert(&mut self, index: i32) {
        if self.contains(index) {
            return;
        }
        let at = self.0.partition_point(|(_, last)| *last < index);
        let tail = self.0.split_off(at);
        std::iter::once((index, index)).chain(tail).for_each(|range| self.push(range));
    }

    /// How many there are.
    pub(super) fn len(&self) -> i32 {
        self.0.iter().map(|(first, last)| last - first + 1).sum()
    }

    /// How many are in another too; one range may have billions.
    pub(super) fn common(&self, other: &Self) -> i32 {
        let of_range = |&(first, last): &(i32, i32)| {
            let behind = &other.0[other.0.partition_point(|(_, end)| *end < first)..];
            let met = behind.iter().take_while(|(begin, _)| *begin <= last);
            met.map(|&(begin, end)| last.min(end) - first.max(begin) + 1).sum::<i32>()
        };
        self.0.iter().map(of_range).sum()
    }
}

impl fmt::Display for Indexes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (number, (first, last)) in self.0.iter().enumerate() {
            let comma = if number > 0 { "," } else { "" };
            match last - first {
                0 => write!(f, "{comma}{first}")?,
                1 => write!(f, "{comma}{first},{last}")?,
                _ => write!(f, "{comma}{first}-{last}")?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    #[test]
    fn what_lies_together_is_a_range() {
        let text = |text: &str| Indexes::read(text, 10).to_string();
        assert_eq!([text("1,3-5,7"), text("5,4,3,1-2"), text("0,1")], ["1,3-5,7", "1-5", "0,1"]);
        assert_eq!([text(""), text("8-20"), text("x,-3,4-2,11")], ["", "8,9", ""]);
    }

    proptest! {
        /// I1.
        #[test]
        fn it_is_a_set(all in proptest::collection::vec(0..40_i32, 0..60)) {
            let (mut indexes, mut set) = (Indexes::default(), BTreeSet::new());
            for index in all {
                indexes.insert(index);
                set.insert(index);
                prop_assert!(indexes.0.windows(2).all(|pair| pair[0].1 + 1 < pair[1].0));
            }
            prop_assert!((0..40).all(|index| indexes.contains(index) == set.contains(&index)));
            prop_assert_eq!(indexes.len() as usize, set.len());
            prop_assert_eq!(indexes.common(&Indexes::read("10-19", 40)) as usize, set.range(10..20).count());
            prop_assert_eq!(Indexes::read(&indexes.to_string(), 40), indexes);
        }
    }

    #[test]
    fn what_two_have_in_common_is_counted_by_ranges() {
        let common = |one, other| Indexes::read(one, i32::MAX).common(&Indexes::read(other, i32::MAX));
        assert_eq!([common("1-5,9,20-30", "0-2,4,9-21"), common("1", "2"), common("0-2147483646", "7-9")], [6, 0, 3]);
    }
}
