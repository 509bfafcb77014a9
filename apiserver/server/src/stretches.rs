//! Stretches of lists, kept as they were zipped.
//!
//! Problem. To encode and zip its items is most of what a list costs, and when a DaemonSet starts, or this server has, each node asks
//!          for the same one.
//! Idea.    Items are zipped a stretch at a time, each by itself and so a twentieth of its size. A list that comes to the first item
//!          of a stretch, and has read the same ones behind it, takes those bytes. All is still read, so nothing needs to be told of
//!          changes, and nobody gets what he wouldn't have been shown.
//!
//! Invariants
//!   Z1  Unzipped, a list is the same whatever is kept.
//!   Z2  What is kept takes no more bytes than were granted.

use apiserver_core::negotiate::Form;
use apiserver_core::render::Zipped;
use lru::LruCache;

/// What a stretch takes besides its items and its bytes, about.
const STRETCH_OVERHEAD_BYTES: usize = 256;

/// Which state of which object an item shows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Mark {
    key: Box<str>,
    revision: i64,
    /// Of the bytes as they are served: a definition has several versions, and a store that was restored counts revisions again.
    checksum: u32,
}

impl Mark {
    pub(crate) fn new(key: &str, revision: i64, served: &[u8]) -> Self {
        Self { key: key.into(), revision, checksum: crc32fast::hash(served) }
    }

    /// What few others have too. The revision alone is that of a whole batch, in a cluster that was moved here.
    fn short(&self) -> (i64, u32) {
        (self.revision, self.checksum)
    }
}

/// All that a stretch's bytes depend on besides its items.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct Setting {
    pub(crate) form: Form,
    /// No comma stands before a list's first item.
    pub(crate) is_first: bool,
}

#[derive(Debug)]
struct Stretch {
    items: Box<[Mark]>,
    zipped: Zipped,
}

impl Stretch {
    fn bytes(&self) -> usize {
        let marks: usize = self.items.iter().map(|mark| size_of::<Mark>() + mark.key.len()).sum();
        STRETCH_OVERHEAD_BYTES + marks + self.zipped.bytes()
    }
}

/// Those that were used last.
#[derive(Debug)]
pub(crate) struct Stretches {
    /// By their first items, [in short](Mark::short). Those that share that displace each other.
    kept: LruCache<(Setting, (i64, u32)), Stretch>,
    bytes: usize,
    bytes_max: usize,
}

impl Stretches {
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { kept: LruCache::unbounded(), bytes: 0, bytes_max }
    }

    /// Gives all memory back.
    pub(crate) fn clear(&mut self) {
        *self = Self::new(self.bytes_max);
    }

    /// The stretch that these items begin with, and how many it has. Those without a mark are in none.
    pub(crate) fn find(&mut self, setting: Setting, items: &[Option<Mark>]) -> Option<(Zipped, usize)> {
        let stretch = self.kept.get(&(setting, items.first()?.as_ref()?.short()))?;
        let count = stretch.items.len();
        let is_same = items.get(..count)?.iter().map(Option::as_ref).eq(stretch.items.iter().map(Some));
        is_same.then(|| (stretch.zipped.clone(), count))
    }

    pub(crate) fn keep(&mut self, setting: Setting, items: Box<[Mark]>, zipped: Zipped) {
        let Some(first) = items.first().map(Mark::short) else { return };
        let stretch = Stretch { items, zipped };
        self.bytes += stretch.bytes();
        self.bytes -= self.kept.put((setting, first), stretch).map_or(0, |displaced| displaced.bytes());
        while self.bytes > self.bytes_max
            && let Some((_, oldest)) = self.kept.pop_lru()
        {
            self.bytes -= oldest.bytes();
        }
    }
}

#[cfg(test)]
mod tests {
    use apiserver_core::negotiate::{Encoding, Shape};
    use apiserver_core::render::{Gzip, Rope};

    use super::*;

    const SETTING: Setting = Setting { form: Form { encoding: Encoding::Json, shape: Shape::Object }, is_first: true };

    #[test]
    fn stretches_of_one_revision_are_all_kept() {
        let (mut stretches, marks) = (Stretches::new(1 << 20), ["a", "b"].map(|it| Mark::new(it, 7, it.as_bytes())));
        for mark in marks.clone() {
            stretches.keep(SETTING, [mark].into(), Gzip::default().zip(Rope::default()));
        }
        assert_eq!(marks.map(|mark| stretches.find(SETTING, &[Some(mark)]).is_some()), [true; 2]);
    }

    /// Z2.
    #[test]
    fn the_stretch_that_was_used_longest_ago_makes_room() {
        let (zipped, mark) = (Gzip::default().zip(Rope::default()), |revision| Mark::new("key", revision, b""));
        let mut stretches = Stretches::new(2 * Stretch { items: [mark(0)].into(), zipped: zipped.clone() }.bytes());
        for revision in [1, 2, 2, 1, 3] {
            stretches.keep(SETTING, [mark(revision)].into(), zipped.clone());
        }
        assert_eq!(
            [1, 2, 3].map(|revision| stretches.find(SETTING, &[Some(mark(revision))]).is_some()),
            [true, false, true]
        );
        assert_eq!(stretches.bytes, stretches.bytes_max);
    }
}
