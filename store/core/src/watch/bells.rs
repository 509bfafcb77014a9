//! Which of a member's streams a change wakes.
//!
//! Problem. kube-apiserver has a stream for each kind, and a change is of one kind. To wake a hundred streams so that each finds
//!          nothing costs more than the write.
//! Idea.    Who publishes looks the streams up that watch a key, and rings for those alone. The others' cursors fall behind,
//!          perhaps behind the ring and compaction, and move on without reading when they learn that all was [`Quiet`].
//!
//! Invariants
//!   B1  No change of a quiet revision is in a range that its stream watched.
//!   B2  If not all that was published since a stream last asked is quiet, its bell was rung.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::Audience;

/// Ranges that are found for what is published at once. Beyond, all streams are woken: many changes in many ranges that overlap would hold up
/// who publishes for minutes.
const FOUND_MAX: usize = 1 << 16;

/// Revisions that had nothing for a stream's watchers: `after + 1..=to`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Quiet {
    /// What was published when the stream asked before.
    pub after: i64,
    /// The last before one that may concern it.
    pub to: i64,
}

/// A member's streams, by numbers of its own; `B` is what wakes one.
#[derive(Debug)]
pub struct Bells<B> {
    audience: Audience,
    streams: BTreeMap<i64, Stream<B>>,
    opened: i64,
    published: i64,
}

#[derive(Debug)]
struct Stream<B> {
    bell: B,
    /// Key and end of each, and how many of its watchers have it.
    ranges: BTreeMap<(Bytes, Bytes), usize>,
    /// What was published when it last asked, and the first revision since then that may concern it.
    asked: i64,
    concerned: Option<i64>,
}

impl<B: Clone> Stream<B> {
    /// Its bell, unless that was rung already.
    fn concern(&mut self, revision: i64) -> Option<B> {
        self.concerned.is_none().then(|| {
            self.concerned = Some(revision);
            self.bell.clone()
        })
    }
}

impl<B: Clone> Bells<B> {
    /// No streams yet, when a revision is published.
    #[must_use]
    pub fn new(published: i64) -> Self {
        Self { audience: Audience::default(), streams: BTreeMap::new(), opened: 0, published }
    }

    /// The last revision that was published.
    #[must_use]
    pub fn published(&self) -> i64 {
        self.published
    }

    /// A stream begins; returns its number.
    pub fn open(&mut self, bell: B) -> i64 {
        self.opened += 1;
        self.streams
            .insert(self.opened, Stream { bell, ranges: BTreeMap::new(), asked: self.published, concerned: None });
        self.opened
    }

    /// A stream ends, with all its watchers.
    pub fn close(&mut self, number: i64) {
        for (key, range_end) in self.streams.remove(&number).into_iter().flat_map(|stream| stream.ranges.into_keys()) {
            self.audience.remove(&key, &range_end, number);
        }
    }

    /// A stream gets a watcher of a range. Returns what was quiet for its others: for the new one nobody has looked (B1).
    pub fn watch(&mut self, number: i64, key: &Bytes, range_end: &Bytes) -> Quiet {
        if let Some(stream) = self.streams.get_mut(&number) {
            let watchers = stream.ranges.entry((key.clone(), range_end.clone())).or_default();
            *watchers += 1;
            if *watchers == 1 {
                self.audience.add(key, range_end, number);
            }
        }
        self.ask(number)
    }

    /// That watcher goes.
    pub fn unwatch(&mut self, number: i64, key: &Bytes, range_end: &Bytes) {
        let Some(stream) = self.streams.get_mut(&number) else { return };
        match stream.ranges.remove_entry(&(key.clone(), range_end.clone())) {
            Some((range, watchers @ 2..)) => _ = stream.ranges.insert(range, watchers - 1),
            _ => self.audience.remove(key, range_end, number),
        }
    }

    /// What was quiet since a stream asked last; nothing, if it is closed. What is published behind that it must read.
    pub fn ask(&mut self, number: i64) -> Quiet {
        let published = self.published;
        self.streams.get_mut(&number).map_or(Quiet { after: published, to: published }, |stream| Quiet {
            after: std::mem::replace(&mut stream.asked, published),
            to: stream.concerned.take().map_or(published, |revision| revision - 1),
        })
    }

    /// Takes revision and key of each change up to `to`, in order; returns the bells to ring.
    pub fn publish<'a>(&mut self, changes: impl IntoIterator<Item = (i64, &'a Bytes)>, to: i64) -> Vec<B> {
        let (mut bells, mut ranges, mut found) = (Vec::new(), BTreeSet::new(), 0);
        for (revision, key) in changes {
            if found > FOUND_MAX {
                bells.extend(self.streams.values_mut().filter_map(|stream| stream.concern(revision)));
                break;
            }
            self.audience.of(key, |numbers| {
                found += 1;
                // Thousands may watch one range, and only its first change is news for them.
                if ranges.insert(numbers.as_ptr()) {
                    bells.extend(numbers.iter().filter_map(|number| self.streams.get_mut(number)?.concern(revision)));
                }
            });
        }
        self.published = to;
        bells
    }

    /// A snapshot brought changes up to `to`, which nobody has looked at; returns the bells to ring.
    pub fn publish_unseen(&mut self, to: i64) -> Vec<B> {
        let first = std::mem::replace(&mut self.published, to) + 1;
        self.streams.values_mut().filter_map(|stream| stream.concern(first)).collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::watch::Cursor;

    static KEY_ALONE: Bytes = Bytes::new();

    #[test]
    fn a_change_wakes_those_who_watch_it_and_each_once() {
        let mut bells = Bells::new(1);
        let [pods, nodes] = ["pod", "node"].map(|key| {
            let stream = bells.open(key);
            bells.watch(stream, &key.into(), &KEY_ALONE);
            stream
        });
        assert_eq!(
            bells.publish([(2, &Bytes::from("lease")), (3, &Bytes::from("pod")), (4, &Bytes::from("pod"))], 4),
            ["pod"]
        );
        assert!(bells.publish([(5, &Bytes::from("pod"))], 5).is_empty(), "it is awake");
        assert_eq!(
            [pods, nodes].map(|stream| bells.ask(stream)),
            [Quiet { after: 1, to: 2 }, Quiet { after: 1, to: 5 }]
        );
        bells.close(pods);
        bells.unwatch(nodes, &"node".into(), &KEY_ALONE);
        assert!(bells.publish([(6, &Bytes::from("pod")), (6, &Bytes::from("node"))], 6).is_empty());
    }

    #[test]
    fn many_changes_in_many_ranges_wake_everybody_rather_than_be_looked_up() {
        let (mut bells, key) = (Bells::new(1), Bytes::from("b"));
        let [wide, aside] = ["wide", "aside"].map(|name| bells.open(name));
        (0..1000).for_each(|end| _ = bells.watch(wide, &"a".into(), &format!("c{end}").into()));
        bells.watch(aside, &"z".into(), &KEY_ALONE);
        assert_eq!(bells.publish([(2, &key)].into_iter().chain([(3, &key); 100]), 3), ["wide", "aside"]);
        assert_eq!([wide, aside].map(|stream| bells.ask(stream).to), [1, 2]);
    }

    #[derive(Debug, Clone, Copy)]
    enum Act {
        Put,
        PutBySnapshot,
        Watch,
        Cancel,
        Wake,
    }

    proptest! {
        /// B1, B2: a stream that reads only when it is woken, and passes over what was quiet, misses nothing.
        #[test]
        fn who_sleeps_misses_nothing(acts in prop::collection::vec(
            (prop::sample::select(&[Act::Put, Act::Put, Act::PutBySnapshot, Act::Watch, Act::Cancel, Act::Wake][..]), 0..3_u8, 0..9_i64),
            0..40,
        )) {
            let (mut bells, mut history, mut is_rung) = (Bells::new(0), Vec::<Bytes>::new(), false);
            let (stream, mut watchers) = (bells.open(()), Vec::<(Bytes, Cursor)>::new());
            for (act, key, start) in acts {
                let (key, published) = (Bytes::from(vec![key]), bells.published());
                let due = |history: &[Bytes], (key, cursor): &(Bytes, Cursor)| {
                    (1..).zip(history).filter(|(revision, changed)| *revision >= cursor.next() && *changed == key).count()
                };
                let mut pass = |quiet| watchers.iter_mut().for_each(|watcher| {
                    let before = due(&history, watcher);
                    watcher.1.pass(quiet);
                    assert_eq!(due(&history, watcher), before, "B1");
                });
                match act {
                    Act::Put => is_rung |= !bells.publish([(published + 1, &key)], published + 1).is_empty(),
                    Act::PutBySnapshot => is_rung |= !bells.publish_unseen(published + 1).is_empty(),
                    Act::Watch => {
                        pass(bells.watch(stream, &key, &KEY_ALONE));
                        watchers.push((key.clone(), Cursor::new(start, published)));
                        // What it wants of the past it reads without being told.
                        is_rung |= start > 0;
                    }
                    Act::Cancel => watchers.pop().iter().for_each(|(key, _)| bells.unwatch(stream, key, &KEY_ALONE)),
                    Act::Wake => {
                        pass(bells.ask(stream));
                        let behind = watchers.iter_mut().filter(|(_, cursor)| cursor.is_behind(published));
                        behind.for_each(|(_, cursor)| cursor.given(published));
                        is_rung = false;
                    }
                }
                history.extend((bells.published() > published).then_some(key));
                prop_assert!(is_rung || watchers.iter().all(|watcher| due(&history, watcher) == 0), "B2");
            }
        }
    }
}
