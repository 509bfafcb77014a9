//! Joins a list whose pages are of different revisions with the changes that happen meanwhile.
//!
//! Problem. Behind a list of one revision all changes wait until its last page is shown: their rate times its duration.
//! Idea.    Each page is read at the newest revision, its watermark. A change at or below the watermark of its key's page is in that
//!          page already, and later pages have no lower ones. So only what happened since the last page has to wait.
//!
//! Source: Andreakis and Papapanagiotou, DBLog: A Watermark Based Change-Data-Capture Framework, 2020.

/// The pages that were shown.
#[derive(Debug, Default)]
pub(super) struct Watermarks {
    /// Last keys and revisions; both ascend. The collection's last page isn't among them.
    pages: Vec<(String, i64)>,
    /// Of the page that was shown last.
    newest: i64,
    is_complete: bool,
}

/// What is to be done with a change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Verdict {
    /// A page has it, or will.
    Skip,
    /// It follows what its page had.
    Show,
    /// Ask again after the next page.
    Wait,
}

impl Watermarks {
    /// A page of a revision was shown, up to a key or to the collection's end.
    pub(super) fn shown(&mut self, up_to: Option<&str>, revision: i64) {
        self.pages.extend(up_to.map(|key| (key.to_owned(), revision)));
        (self.newest, self.is_complete) = (revision, up_to.is_none());
    }

    pub(super) fn judge(&self, key: &str, revision: i64) -> Verdict {
        let page = self.pages.get(self.pages.partition_point(|(last, _)| last.as_str() < key));
        match page.map_or(self.newest, |(_, watermark)| *watermark) {
            watermark if revision <= watermark => Verdict::Skip,
            _ if page.is_some() || self.is_complete => Verdict::Show,
            _ => Verdict::Wait,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    /// Keys with the revisions of their last changes.
    type Objects = BTreeMap<String, i64>;

    struct Change {
        key: String,
        revision: i64,
        before: Option<i64>,
        now: Option<i64>,
    }

    fn apply(objects: &mut Objects, change: &Change) {
        let before = match change.now {
            Some(now) => objects.insert(change.key.clone(), now),
            None => objects.remove(&change.key),
        };
        assert_eq!(before, change.before, "{} at {}", change.key, change.revision);
    }

    /// A store, and a copy of it that is being made.
    #[derive(Default)]
    struct World {
        store: Objects,
        history: Vec<Change>,
        copy: Objects,
        watermarks: Watermarks,
        /// How many of the history's changes have come, and which of these wait.
        heard: usize,
        waiting: Vec<usize>,
    }

    impl World {
        fn write(&mut self, key: String, deletes: bool) {
            let (revision, before) = (self.history.len() as i64 + 1, self.store.get(&key).copied());
            let change = Change { key, revision, before, now: (!deletes || before.is_none()).then_some(revision) };
            apply(&mut self.store, &change);
            self.history.push(change);
        }

        fn take(&mut self, at: usize) {
            let change = &self.history[at];
            match self.watermarks.judge(&change.key, change.revision) {
                Verdict::Skip => {}
                Verdict::Show => apply(&mut self.copy, change),
                Verdict::Wait => self.waiting.push(at),
            }
        }

        fn hear(&mut self) {
            if self.heard < self.history.len() {
                self.heard += 1;
                self.take(self.heard - 1);
            }
        }

        /// Two objects, behind what was shown, and the revision.
        fn read(&self) -> (Vec<(String, i64)>, bool, i64) {
            let behind = self.watermarks.pages.last().map_or("", |(key, _)| key);
            let mut rest = self.store.clone().into_iter().filter(|(key, _)| key.as_str() > behind);
            (rest.by_ref().take(2).collect(), rest.next().is_some(), self.history.len() as i64)
        }

        fn show(&mut self, (items, more, revision): (Vec<(String, i64)>, bool, i64)) {
            self.watermarks.shown(items.last().filter(|_| more).map(|(key, _)| key.as_str()), revision);
            self.copy.extend(items);
            std::mem::take(&mut self.waiting).into_iter().for_each(|at| self.take(at));
            assert!(self.waiting.iter().all(|at| self.history[*at].revision > revision), "no older change waits");
        }
    }

    proptest! {
        /// Writes, changes that come late or ahead of their pages, and pages that are read and shown, in any order.
        #[test]
        fn each_change_is_shown_once_behind_what_it_changed(steps in prop::collection::vec((0..9_u8, 0..10_u8), 0..120)) {
            let (mut world, mut page) = (World::default(), None);
            (0..8).for_each(|key| world.write(key.to_string(), false));
            for (step, key) in steps {
                match step {
                    0..3 => world.write(key.to_string(), step == 0),
                    3..8 => world.hear(),
                    _ if world.watermarks.is_complete => {}
                    _ => match page.take() {
                        Some(page) => world.show(page),
                        None => page = Some(world.read()),
                    },
                }
            }
            while !world.watermarks.is_complete {
                world.show(page.take().unwrap_or_else(|| world.read()));
            }
            (0..world.history.len()).for_each(|_| world.hear());
            prop_assert_eq!(world.copy, world.store);
        }
    }
}
