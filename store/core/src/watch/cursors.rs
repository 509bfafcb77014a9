//! The places of a stream's watchers.
//!
//! Problem. A change concerns few of a stream's watchers, but moves them all on.
//! Idea.    Those who stand at the same place share one cursor. Only who stands apart has his own, until he is where the
//!          others are.

use std::collections::BTreeMap;

use super::{Cursor, Quiet};

/// The cursors of watchers, by their numbers. Who they are is the caller's to know: whoever doesn't stand apart goes along.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Cursors {
    together: Cursor,
    apart: BTreeMap<i64, Cursor>,
}

impl Cursors {
    /// Of a stream that begins when a revision is published.
    #[must_use]
    pub fn new(published: i64) -> Self {
        Self { together: Cursor::new(0, published), apart: BTreeMap::new() }
    }

    /// A watcher comes; he stands apart at first.
    pub fn add(&mut self, watcher: i64, cursor: Cursor) {
        self.apart.insert(watcher, cursor);
    }

    /// A watcher goes.
    pub fn remove(&mut self, watcher: i64) {
        self.apart.remove(&watcher);
    }

    /// Where a watcher stands.
    #[must_use]
    pub fn of(&self, watcher: i64) -> Cursor {
        self.apart.get(&watcher).copied().unwrap_or(self.together)
    }

    /// Where those stand who go along.
    #[must_use]
    pub fn together(&self) -> Cursor {
        self.together
    }

    /// Whether a watcher is moved on with the others.
    #[must_use]
    pub fn goes_along(&self, watcher: i64) -> bool {
        !self.apart.contains_key(&watcher)
    }

    /// How many stand apart.
    #[must_use]
    pub fn apart(&self) -> usize {
        self.apart.len()
    }

    /// Those who stand apart and lack something up to a revision, by their numbers.
    pub fn behind(&self, to: i64) -> impl Iterator<Item = i64> {
        self.apart.iter().filter(move |(_, cursor)| cursor.is_behind(to)).map(|(watcher, _)| *watcher)
    }

    /// A watcher's own cursor: he stands apart from now on, where he stood.
    pub fn set_apart(&mut self, watcher: i64) -> &mut Cursor {
        self.apart.entry(watcher).or_insert(self.together)
    }

    /// All who go along were given what they want up to a revision.
    ///
    /// # Panics
    /// As [`Cursor::given`].
    pub fn given_together(&mut self, reached: i64) {
        self.together.given(reached);
    }

    /// All move on over revisions that had nothing for them.
    pub fn pass(&mut self, quiet: Quiet) {
        if quiet.after < quiet.to {
            self.apart.values_mut().chain([&mut self.together]).for_each(|cursor| cursor.pass(quiet));
        }
    }

    /// Who is where the others are goes along again, if he `may`.
    pub fn gather(&mut self, may: impl Fn(i64) -> bool) {
        self.apart.retain(|watcher, cursor| *cursor != self.together || !may(*watcher));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_stands_apart_stays_until_he_is_given_something_himself() {
        let mut cursors = Cursors::new(4);
        let [present, past, future, shy] = [0, 1, 2, 3];
        for (watcher, start) in [(present, 0), (past, 2), (future, 9), (shy, 0)] {
            cursors.add(watcher, Cursor::new(start, 4));
        }
        cursors.gather(|watcher| watcher != shy);
        cursors.given_together(6);
        assert_eq!([present, past, future, shy].map(|watcher| cursors.of(watcher).next()), [7, 2, 9, 5]);
        assert_eq!(cursors.behind(6).collect::<Vec<_>>(), [past, shy]);

        cursors.set_apart(past).given(6);
        cursors.set_apart(present).end();
        cursors.gather(|_| true);
        assert_eq!(
            [present, past, future, shy].map(|watcher| cursors.goes_along(watcher)),
            [false, true, false, false]
        );
    }
}
