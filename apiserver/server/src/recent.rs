//! Objects as they were when this server last wrote or found them, kept up to date by what the store's watch tells.
//!
//! A write that begins with one spares its reading. A read may be answered with one, once it is known that the watch has come as
//! far as the store was when it was asked: many readers share that question.
//!
//! Invariants
//!   R1  A write made from what is remembered is guarded by its revision, and if anything but a committed write comes of it, the
//!       object is read and the decision made anew.
//!   R2  What is followed is the newest state at the revision up to which changes were taken in. An object that was found at an
//!       earlier revision may have missed a change: it is only a guess until the next one.

use std::time::{Duration, Instant};

use bytes::Bytes;
use lru::LruCache;
use parking_lot::Mutex;

use crate::storage::Stored;

/// Bytes of objects that are remembered at most; beyond, those go that weren't used the longest.
const BYTES_MAX: usize = 32 << 20;
/// How long nobody waits for changes after somebody did in vain.
const QUIET: Duration = Duration::from_secs(1);

#[derive(Debug, Clone)]
struct Known {
    value: Bytes,
    revision: i64,
    /// R2: no change of it was missed.
    is_followed: bool,
}

#[derive(Debug)]
struct Memory {
    objects: LruCache<String, Known>,
    bytes: usize,
    /// Up to which revision changes were taken in.
    reached: i64,
    /// Until when nobody waits for more: somebody did, and nothing came.
    quiet_until: Option<Instant>,
}

/// The memory. Shared by all requests.
#[derive(Debug)]
pub(crate) struct Recent(Mutex<Memory>);

fn size(key: &str, value: &Bytes) -> usize {
    key.len() + value.len()
}

impl Memory {
    fn put(&mut self, key: &str, known: Known) {
        self.bytes += size(key, &known.value);
        if let Some(before) = self.objects.put(key.to_owned(), known) {
            self.bytes -= size(key, &before.value);
        }
        while self.bytes > BYTES_MAX {
            let Some((key, known)) = self.objects.pop_lru() else { break };
            self.bytes -= size(&key, &known.value);
        }
    }

    fn forget(&mut self, key: &str) {
        if let Some(known) = self.objects.pop(key) {
            self.bytes -= size(key, &known.value);
        }
    }
}

impl Recent {
    pub(crate) fn new() -> Self {
        Self(Mutex::new(Memory { objects: LruCache::unbounded(), bytes: 0, reached: 0, quiet_until: None }))
    }

    /// What the object probably is.
    pub(crate) fn guess(&self, key: &str) -> Option<Stored> {
        let mut memory = self.0.lock();
        let Known { value, revision, .. } = memory.objects.get(key)?.clone();
        Some(Stored { key: key.to_owned(), value, revision, is_stale: false })
    }

    /// What the object is at `revision` or later; `None` if that isn't known here.
    pub(crate) fn at(&self, key: &str, revision: i64) -> Option<Stored> {
        let mut memory = self.0.lock();
        if memory.reached < revision {
            return None;
        }
        let known = memory.objects.get(key).filter(|known| known.is_followed)?;
        Some(Stored { key: key.to_owned(), value: known.value.clone(), revision: known.revision, is_stale: false })
    }

    /// Whether it is worth while to wait for what [`Recent::at`] says.
    pub(crate) fn follows(&self, key: &str) -> bool {
        let memory = self.0.lock();
        memory.quiet_until.is_none_or(|until| until < Instant::now())
            && memory.objects.peek(key).is_some_and(|known| known.is_followed)
    }

    /// No change came in time. The store's revision may have grown by keys that aren't ours, of which the watch doesn't tell.
    pub(crate) fn stop_waiting(&self) {
        self.0.lock().quiet_until = Some(Instant::now() + QUIET);
    }

    /// Remembers an object of a revision, the newest at revision `found_at`, unless a newer state of it is known.
    pub(crate) fn remember(&self, key: &str, value: &Bytes, revision: i64, found_at: i64) {
        let mut memory = self.0.lock();
        let is_followed = memory.reached <= found_at;
        // The same state, found again later, may be followed from now on.
        let is_better = |known: &Known| (known.revision, known.is_followed) >= (revision, is_followed);
        if memory.objects.peek(key).is_some_and(is_better) {
            return;
        }
        // What was encoded just now has room to spare, five times its length if it is small.
        memory.put(key, Known { value: Bytes::copy_from_slice(value), revision, is_followed });
    }

    /// The object is gone, or another than was guessed.
    pub(crate) fn forget(&self, key: &str) {
        self.0.lock().forget(key);
    }

    /// Takes in changes, all there are up to `reached`: of each the key, the revision, and what is there since.
    pub(crate) fn take<'a>(&self, changes: impl Iterator<Item = (&'a str, i64, Option<&'a Bytes>)>, reached: i64) {
        let mut memory = self.0.lock();
        for (key, revision, value) in changes {
            let Some(known) = memory.objects.peek(key).map(|known| known.revision) else { continue };
            match value {
                // What was written since is newer.
                _ if known > revision => {}
                Some(value) => memory.put(key, Known { value: value.clone(), revision, is_followed: true }),
                None => memory.forget(key),
            }
        }
        memory.reached = memory.reached.max(reached);
    }

    /// Changes were missed: all is forgotten.
    pub(crate) fn clear(&self, reached: i64) {
        *self.0.lock() = Memory { objects: LruCache::unbounded(), bytes: 0, reached, quiet_until: None };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn revision(recent: &Recent, key: &str) -> Option<i64> {
        recent.guess(key).map(|stored| stored.revision)
    }

    #[test]
    fn the_newest_state_is_guessed() {
        let recent = Recent::new();
        recent.remember("a", &Bytes::from_static(b"new"), 7, 7);
        // An answer that took longer.
        recent.remember("a", &Bytes::from_static(b"old"), 5, 5);
        assert_eq!(revision(&recent, "a"), Some(7));
        recent.forget("a");
        assert_eq!(revision(&recent, "a"), None);
        assert_eq!(recent.0.lock().bytes, 0);
    }

    #[test]
    fn what_was_not_used_the_longest_goes_first() {
        let recent = Recent::new();
        let half = Bytes::from(vec![0; BYTES_MAX / 2 - 1]);
        recent.remember("a", &half, 1, 1);
        recent.remember("b", &half, 2, 2);
        recent.guess("a");
        recent.remember("c", &half, 3, 3);
        assert_eq!(["a", "b", "c"].map(|key| revision(&recent, key)), [Some(1), None, Some(3)]);
        assert!(recent.0.lock().bytes <= BYTES_MAX);
    }

    /// R2.
    #[test]
    fn only_what_missed_no_change_answers() {
        let (recent, value) = (Recent::new(), Bytes::from_static(b"v"));
        let at = |key: &str, revision: i64| recent.at(key, revision).map(|found| found.revision);
        recent.take(std::iter::empty(), 10);
        recent.remember("late", &value, 5, 8);
        assert_eq!((at("late", 8), revision(&recent, "late")), (None, Some(5)), "it may have been changed at 9 or 10");
        recent.remember("guess", &value, 5, 8);
        recent.remember("guess", &value, 5, 10);
        assert_eq!(at("guess", 10), Some(5), "it was found again since");
        recent.remember("a", &value, 5, 10);
        assert_eq!((at("a", 10), at("a", 11)), (Some(5), None), "nobody knows what happened at 11");
        recent.take([("a", 12, Some(&value)), ("late", 13, Some(&value)), ("other", 13, Some(&value))].into_iter(), 13);
        assert_eq!((at("a", 13), at("late", 13), at("other", 13)), (Some(12), Some(13), None));
        // A change that was written here before it was told.
        recent.remember("a", &value, 15, 15);
        recent.take([("a", 14, Some(&value))].into_iter(), 14);
        assert_eq!(at("a", 14), Some(15));
        recent.take([("a", 16, None)].into_iter(), 16);
        assert_eq!(at("a", 16), None);
        recent.clear(20);
        assert_eq!((revision(&recent, "late"), recent.0.lock().bytes), (None, 0));
    }
}
