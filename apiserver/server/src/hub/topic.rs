//! The recent changes of one resource, and the places of those who wait for more.
//!
//! Problem. Each node watches its own pods, and single Secrets: of thousands of subscribers a change concerns one or two.
//! Idea.    Those who want the same, such as one key or one node's pods, are an audience. A change is marked with the audiences that it
//!          concerns, wakes these alone, and is kept for no others. All share one tail.

use std::collections::{HashMap, VecDeque};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};

use apiserver_core::fieldset;
use parking_lot::RwLock;
use tokio::sync::watch;

use super::{Change, PODS};

/// Events a topic keeps that all subscribers have seen, for those who come; and their bytes.
pub(super) const TAIL_EVENTS_MAX: usize = 1024;
pub(super) const TAIL_BYTES_MAX: usize = 2 << 20;
/// Events a topic keeps because somebody hasn't seen them, and their bytes; beyond, the oldest go.
const BACKLOG_EVENTS_MAX: usize = 16 * 1024;
pub(super) const BACKLOG_BYTES_MAX: usize = 32 << 20;
const _: () = assert!(TAIL_BYTES_MAX < BACKLOG_BYTES_MAX && TAIL_EVENTS_MAX < BACKLOG_EVENTS_MAX);

/// Which changes of a topic somebody wants.
#[derive(Debug, Clone, Copy, Hash)]
pub(crate) enum Interest<'a> {
    /// Those of a key; or of all keys below a prefix, which is the topic's or a namespace's and ends in a slash.
    Keys(&'a str),
    /// Those of the pods that are or were on a node.
    Node(&'a str),
}

/// An interest's hash. Two that have the same are one audience, so its subscribers may be given more than they want.
type Mark = u64;

impl Interest<'_> {
    fn mark(self) -> Mark {
        static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);
        HASHER.hash_one(self)
    }
}

/// Whom a change of a topic concerns, each once.
fn marks(topic: &str, change: &Change) -> Vec<Mark> {
    let folder = change.key.rfind('/').map_or("", |at| &change.key[..=at]);
    let pods = change.states().into_iter().flatten().filter(|_| topic == PODS);
    let nodes = pods.filter_map(|pod| Some(Interest::Node(&fieldset::node_of(pod)?).mark()));
    let mut marks = Vec::with_capacity(5);
    marks.extend([topic, folder, &change.key].map(|keys| Interest::Keys(keys).mark()).into_iter().chain(nodes));
    marks.sort_unstable();
    marks.dedup();
    marks
}

/// A change in a topic's tail.
struct Entry {
    change: Arc<Change>,
    marks: Vec<Mark>,
    /// Subscribers whom it concerns and who haven't seen it.
    unseen: AtomicUsize,
}

/// Those who have one interest.
struct Audience {
    subscribers: usize,
    /// No change from this number on concerns them; closed when the topic begins anew.
    end: watch::Sender<u64>,
    /// The number behind the last that concerned them and was dropped.
    lost: u64,
}

/// Recent changes of a topic, numbered in their order.
#[derive(Default)]
struct Tail {
    entries: VecDeque<Entry>,
    /// The number of the oldest.
    first: u64,
    bytes: usize,
    /// Events up to and including this revision may be missing.
    floor: i64,
    audiences: HashMap<Mark, Audience>,
    /// Those that weren't told yet of what was pushed for them.
    untold: Vec<Mark>,
}

impl Tail {
    fn end(&self) -> u64 {
        self.first + self.entries.len() as u64
    }

    /// The entries from a number on, with their numbers.
    fn from(&self, number: u64) -> impl Iterator<Item = (u64, &Entry)> {
        let start = number.clamp(self.first, self.end());
        (start..).zip(self.entries.range((start - self.first) as usize..))
    }

    /// Those of them that concern an audience.
    fn marked(&self, number: u64, mark: Mark) -> impl Iterator<Item = (u64, &Entry)> {
        self.from(number).filter(move |(_, entry)| entry.marks.contains(&mark))
    }

    fn push(&mut self, change: Arc<Change>, marks: Vec<Mark>) {
        let mut unseen = 0;
        for (mark, audience) in marks.iter().filter_map(|mark| self.audiences.get_key_value(mark)) {
            unseen += audience.subscribers;
            self.untold.push(*mark);
        }
        self.bytes += change.size(Change::FRAMES_MAX);
        self.entries.push_back(Entry { change, marks, unseen: unseen.into() });
        while let Some(oldest) = self.entries.front() {
            let is_unseen = oldest.unseen.load(Ordering::Relaxed) > 0;
            let (events, bytes) =
                if is_unseen { (BACKLOG_EVENTS_MAX, BACKLOG_BYTES_MAX) } else { (TAIL_EVENTS_MAX, TAIL_BYTES_MAX) };
            if self.entries.len() <= events && self.bytes <= bytes {
                break;
            }
            self.bytes -= oldest.change.size(Change::FRAMES_MAX);
            self.floor = oldest.change.revision;
            self.first += 1;
            for mark in oldest.marks.iter().filter(|_| is_unseen) {
                self.audiences.entry(*mark).and_modify(|audience| audience.lost = self.first);
            }
            self.entries.pop_front();
        }
    }
}

/// The changes of one resource. To drop it ends its subscriptions.
pub(super) struct Topic(Arc<RwLock<Tail>>);

impl Topic {
    /// One that has nothing up to a revision.
    pub(super) fn new(floor: i64) -> Self {
        Self(Arc::new(RwLock::new(Tail { floor, ..Tail::default() })))
    }

    /// A place behind a revision; `None` if the tail doesn't reach back to it.
    pub(super) fn subscribe(&self, interest: Interest<'_>, after: i64) -> Option<Subscription> {
        let (mut tail, mark) = (self.0.write(), interest.mark());
        if after < tail.floor {
            return None;
        }
        let next = tail.first + tail.entries.partition_point(|entry| entry.change.revision <= after) as u64;
        for (_, entry) in tail.marked(next, mark) {
            entry.unseen.fetch_add(1, Ordering::Relaxed);
        }
        let end = tail.end();
        let new = || Audience { subscribers: 0, end: watch::Sender::new(end), lost: 0 };
        let audience = tail.audiences.entry(mark).or_insert_with(new);
        audience.subscribers += 1;
        Some(Subscription { tail: self.0.clone(), mark, end: audience.end.subscribe(), next, is_torn: false, after })
    }

    /// No change of its resource is behind this revision.
    pub(super) fn last(&self) -> i64 {
        let tail = self.0.read();
        tail.entries.back().map_or(tail.floor, |last| last.change.revision.max(tail.floor))
    }

    /// Whether it has a subscriber.
    pub(super) fn is_watched(&self) -> bool {
        !self.0.read().audiences.is_empty()
    }

    /// Adds a change of this topic, which has that name. Nobody is woken before [`Topic::tell`].
    pub(super) fn push(&self, name: &str, change: Arc<Change>) {
        let marks = marks(name, &change);
        self.0.write().push(change, marks);
    }

    /// Wakes those for whom something was pushed.
    pub(super) fn tell(&self) {
        let untold = std::mem::take(&mut self.0.write().untold);
        let tail = self.0.read();
        for audience in untold.iter().filter_map(|mark| tail.audiences.get(mark)) {
            audience.end.send_if_modified(|known| std::mem::replace(known, tail.end()) != tail.end());
        }
    }
}

impl Drop for Topic {
    fn drop(&mut self) {
        // What they have lost is still to be known by who hasn't read all.
        self.0.write().audiences.values_mut().for_each(|audience| audience.end = watch::Sender::new(0));
    }
}

/// What a subscription yields.
pub(crate) enum Next {
    Change(Arc<Change>),
    /// The subscriber was too slow; it must list and watch anew.
    Lagged,
    /// The topic has a gap, and begins anew.
    Closed,
}

/// A subscriber's place in a topic.
pub(crate) struct Subscription {
    tail: Arc<RwLock<Tail>>,
    mark: Mark,
    end: watch::Receiver<u64>,
    /// The number from which on it hasn't looked.
    next: u64,
    /// Whether the next change for it is of the same revision as the last one.
    is_torn: bool,
    after: i64,
}

impl Subscription {
    /// Whether nothing waits to be taken, not even that the topic has a gap.
    pub(crate) fn is_idle(&self) -> bool {
        *self.end.borrow() <= self.next && self.end.has_changed().is_ok()
    }

    /// Whether there were more changes of the last revision than were seen.
    pub(crate) fn is_torn(&self) -> bool {
        self.is_torn
    }

    /// Waits for the next change. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Next {
        loop {
            let end = *self.end.borrow_and_update();
            while self.next < end {
                match self.take(end) {
                    Some(Next::Change(change)) if change.revision <= self.after => {}
                    Some(next) => return next,
                    None => self.next = end,
                }
            }
            if self.end.changed().await.is_err() {
                return Next::Closed;
            }
        }
    }

    /// The next change before a number, if there is one, or that the tail has lost it.
    fn take(&mut self, end: u64) -> Option<Next> {
        let tail = self.tail.read();
        if tail.audiences.get(&self.mark).is_none_or(|audience| audience.lost > self.next) {
            return Some(Next::Lagged);
        }
        let (number, entry) = tail.marked(self.next, self.mark).next().filter(|(number, _)| *number < end)?;
        entry.unseen.fetch_sub(1, Ordering::Relaxed);
        self.next = number + 1;
        let mut beside = tail.from(self.next).take_while(|(_, next)| next.change.revision == entry.change.revision);
        self.is_torn = beside.any(|(_, next)| next.marks.contains(&self.mark));
        Some(Next::Change(entry.change.clone()))
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut tail = self.tail.write();
        for (_, entry) in tail.marked(self.next, self.mark) {
            entry.unseen.fetch_sub(1, Ordering::Relaxed);
        }
        let Some(audience) = tail.audiences.get_mut(&self.mark) else { return };
        audience.subscribers -= 1;
        if audience.subscribers == 0 {
            tail.audiences.remove(&self.mark);
        }
    }
}
