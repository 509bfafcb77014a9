//! Images that nobody uses: which go when their disk fills up.
//!
//! Source: kubelet `images/image_gc_manager.go`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};

use crate::eviction::Stock;

/// An image of the runtime.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Image {
    /// The runtime's id.
    pub id: String,
    /// Bytes.
    pub size: i64,
    /// Whether it stays, used or not.
    pub is_pinned: bool,
}

/// How full a disk may be, in percent, and what is spared however full it is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// From here on images are removed; 100: never.
    pub high: u8,
    /// Down to here.
    pub low: u8,
    /// An image that was first seen since stays: it may be about to be used.
    pub age_min: SignedDuration,
}

impl Limits {
    /// How many bytes are to be freed, if any.
    pub fn excess(self, disk: Stock) -> Option<i64> {
        let share =
            |percent: u8| i64::try_from(i128::from(disk.capacity) * i128::from(percent) / 100).unwrap_or(i64::MAX);
        let used = disk.capacity - disk.available;
        (disk.capacity > 0 && self.high < 100 && used >= share(self.high)).then(|| used - share(self.low))
    }
}

/// What is remembered of images.
#[derive(Debug)]
pub struct Images {
    age_min: SignedDuration,
    /// When each was first seen, and last used.
    known: BTreeMap<String, (Timestamp, Option<Timestamp>)>,
}

impl Images {
    /// Before any was seen.
    pub fn new(limits: Limits) -> Self {
        Self { age_min: limits.age_min, known: BTreeMap::new() }
    }

    /// Takes in which images there are, and which containers use.
    pub fn look(&mut self, now: Timestamp, images: &[Image], used: &BTreeSet<String>) {
        self.known.retain(|id, _| images.iter().any(|image| image.id == *id));
        for image in images {
            let entry = self.known.entry(image.id.clone()).or_insert((now, None));
            if used.contains(&image.id) {
                entry.1 = Some(now);
            }
        }
    }

    /// The images to remove so that so many bytes are free: those first that were used longest ago.
    pub fn to_remove(&self, now: Timestamp, images: &[Image], used: &BTreeSet<String>, mut bytes: i64) -> Vec<String> {
        let known = |image: &Image| self.known.get(&image.id).copied().unwrap_or((now, None));
        let is_old = |image: &&Image| now.duration_since(known(image).0) >= self.age_min;
        let free = images.iter().filter(|image| !image.is_pinned && !used.contains(&image.id));
        let mut free: Vec<&Image> = free.filter(is_old).collect();
        free.sort_by_key(|image| {
            let (first, last) = known(image);
            (last, first, Reverse(image.size))
        });
        let mut removed = Vec::new();
        for image in free {
            if bytes <= 0 {
                break;
            }
            bytes -= image.size;
            removed.push(image.id.clone());
        }
        removed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const USUAL: Limits = Limits { high: 85, low: 80, age_min: SignedDuration::from_mins(2) };

    #[test]
    fn a_disk_is_emptied_from_the_high_mark_to_the_low() {
        let excess = |available| USUAL.excess(Stock { capacity: 1000, available });
        assert_eq!([excess(151), excess(150), excess(0)], [None, Some(50), Some(200)]);
        assert_eq!(Limits { high: 100, ..USUAL }.excess(Stock { capacity: 1000, available: 0 }), None);
    }

    #[test]
    fn what_was_used_longest_ago_goes_first_and_what_is_used_stays() {
        let image = |id: &str, is_pinned| Image { id: id.to_owned(), size: 10, is_pinned };
        let all = [
            image("used", false),
            image("pinned", true),
            image("late", false),
            image("never", false),
            image("early", false),
        ];
        let at = |minutes: i64| Timestamp::from_second(minutes * 60).expect("a time");
        let used = |ids: &[&str]| ids.iter().map(|id| (*id).to_owned()).collect::<BTreeSet<_>>();
        let mut images = Images::new(USUAL);
        images.look(at(0), &all, &used(&["used", "late", "early"]));
        images.look(at(1), &all, &used(&["used", "late"]));
        assert_eq!(images.to_remove(at(1), &all, &used(&["used"]), 100), [""; 0], "they may be used yet");
        images.look(at(9), &all, &used(&["used"]));
        assert_eq!(images.to_remove(at(9), &all, &used(&["used"]), 100), ["never", "early", "late"]);
        assert_eq!(images.to_remove(at(9), &all, &used(&["used"]), 11), ["never", "early"]);
    }
}
