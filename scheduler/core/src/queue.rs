//! The queue of pods that wait for a node.
//!
//! Pure: time comes in as milliseconds.
//!
//! ```text
//!   add ──► active ──take──► in flight ──done──► out
//!             ▲  ▲ ▲            │  │ │
//!             │  │ └── again ───┤  │ │
//!             │  └── over ── backoff ◄─ failed
//!             └── event, change, 5 min ── parked ◄─ rejected
//!                                            ▲        │
//!                                            └─ held ◄┘ others are being evicted for it
//! ```
//! Invariants
//!   Q1  A pod is in exactly one of: active, backoff, parked, in flight.
//!   Q2  What happens while a pod is held, or others are asked about it, isn't missed.
//!   Q3  Active pods go by priority, then by how long ago they came or were rejected.
//!   Q4  Pauses end at whole seconds, so that those of one second go in the order of Q3.
//! Checked by: queue/tests.rs. Whom an event helps is said by [`crate::hints`].
//! Source: scheduler `backend/queue/scheduling_queue.go`, `backoff_queue.go`.

mod kept;
#[cfg(test)]
pub(crate) mod tests;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

pub use self::kept::Kept;
use self::kept::Kinds;
use crate::failure::Failure;
use crate::fast::Wishes;
use crate::filter::Plugin;
use crate::hints::{Event, changed_itself};
use crate::pod::Refusal;
use crate::pod_affinity::Namespaces;

/// Q4. Source: KEP-5142.
const WINDOW_MS: u64 = 1000;
/// A parked pod that nothing seems to help is tried again after this.
const PARKED_MAX_MS: u64 = 300_000;
/// Up to so many pods, Q1 is asserted whenever one is taken.
const AUDITED_MAX: usize = 64;

/// How long pods wait that were tried in vain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Pauses {
    /// After the first time; it doubles with each.
    pub first_ms: u64,
    /// But no longer.
    pub longest_ms: u64,
}

impl Default for Pauses {
    fn default() -> Self {
        Self { first_ms: 1000, longest_ms: 10_000 }
    }
}

impl Pauses {
    /// The pause after so many failures.
    pub(crate) fn after(self, failures: u32) -> u64 {
        let doublings = failures.saturating_sub(1).min(20);
        if failures == 0 { 0 } else { self.first_ms.saturating_mul(1 << doublings).min(self.longest_ms) }
    }
}

/// What a parked pod waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WaitsFor {
    /// Any node: there are none.
    Node,
    /// That plugins think otherwise.
    Plugins(Kept),
    /// A change of itself.
    Itself,
    /// Others of its gang.
    Gang,
}

impl WaitsFor {
    /// What may help after a failure of a pod that wants this.
    #[must_use]
    pub fn after(failure: &Failure, wishes: Option<Arc<Wishes>>) -> Self {
        match (failure, wishes) {
            (Failure::Gang(_) | Failure::Refused(Refusal::Unsupported(_)), _) => Self::Gang,
            (Failure::NoNodes, _) => Self::Node,
            (Failure::Unfit(diagnosis), Some(wishes)) => Self::Plugins(Kept::new(diagnosis.plugins(), wishes)),
            (Failure::Unadvised(_) | Failure::Refused(_) | Failure::Unfit(_), _) => Self::Itself,
        }
    }

    fn is_by(&self, plugin: Plugin) -> bool {
        matches!(self, Self::Plugins(kept) if kept.is_by(plugin))
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Place {
    Active,
    /// Until then. After an error the pause is kept even if there is nothing else to do.
    Backoff {
        until: u64,
        error: bool,
    },
    Parked(WaitsFor),
    /// Not to be tried before others were evicted for it. Once something helped it, it doesn't wait for that any more.
    Held(Option<WaitsFor>),
    InFlight {
        /// How much had happened when it was taken.
        since: u64,
        /// Whether it is another pod since.
        changed: bool,
    },
}

#[derive(Debug, Clone)]
struct Entry {
    priority: i32,
    /// When it last came into the queue or was rejected.
    since: u64,
    /// How often it was taken in vain.
    failures: u32,
    /// Its place in line among those that came at the same time.
    turn: u64,
    place: Place,
}

type Rank = (Reverse<i32>, u64, u64, String);

/// Pods by uid.
#[derive(Clone, Default)]
pub struct Queue {
    entries: BTreeMap<String, Entry>,
    active: BTreeSet<Rank>,
    backoff: BTreeSet<(u64, Rank)>,
    /// Since when, held ones too.
    parked: BTreeMap<String, u64>,
    /// Those of them that plugins keep from nodes.
    kept: Kinds,
    /// Those that wait for the first node.
    homeless: BTreeSet<String>,
    /// How much has happened.
    happenings: u64,
    turns: u64,
    pauses: Pauses,
}

/// Queues shown alike go on alike, however much has happened before: models tell states apart by it.
impl fmt::Debug for Queue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { entries, parked, turns, pauses, .. } = self;
        let shown = |(uid, entry): (&String, &Entry)| {
            let mut entry = entry.clone();
            if let Place::InFlight { since, .. } = &mut entry.place {
                *since = u64::from(*since < self.happenings);
            }
            (uid.clone(), entry)
        };
        let entries: Vec<_> = entries.iter().map(shown).collect();
        f.debug_tuple("Queue").field(&entries).field(parked).field(turns).field(pauses).finish()
    }
}

impl Entry {
    fn rank(&self, uid: &str) -> Rank {
        (Reverse(self.priority), self.since, self.turn, uid.to_owned())
    }

    /// Q4.
    fn pause_over(&self, pauses: Pauses) -> u64 {
        let window = self.since.saturating_add(pauses.after(self.failures)) / WINDOW_MS;
        if self.failures == 0 { self.since } else { window.saturating_add(1).saturating_mul(WINDOW_MS) }
    }
}

impl Queue {
    /// An empty one.
    #[must_use]
    pub fn new(pauses: Pauses) -> Self {
        Self { pauses, ..Self::default() }
    }

    /// How many pods wait, in whatever way.
    #[must_use]
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    /// How many are active, have a pause, and are parked.
    #[must_use]
    pub fn counts(&self) -> (usize, usize, usize) {
        (self.active.len(), self.backoff.len(), self.parked.len())
    }

    /// How many parked pods each plugin keeps from nodes.
    #[must_use]
    pub fn waits_for(&self) -> BTreeMap<Plugin, usize> {
        self.kept.counts()
    }

    /// Parked pods that a plugin keeps from nodes.
    pub fn kept_by(&self, plugin: Plugin) -> impl Iterator<Item = &String> {
        self.kept.by(plugin)
    }

    /// Whether no pod waits.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Whether a pod waits here, in whatever way.
    #[must_use]
    pub fn has(&self, uid: &str) -> bool {
        self.entries.contains_key(uid)
    }

    /// A pod came.
    pub fn add(&mut self, uid: &str, priority: i32, now: u64) {
        if !self.has(uid) {
            self.turns += 1;
            let entry = Entry { priority, since: now, failures: 0, turn: self.turns, place: Place::Active };
            self.active.insert(entry.rank(uid));
            self.entries.insert(uid.to_owned(), entry);
        }
    }

    /// A pod is another now, and wants this; `None` if that can't be read.
    pub fn changed(&mut self, uid: &str, priority: i32, wishes: Option<Arc<Wishes>>, now: u64) {
        let Some(entry) = self.entries.get_mut(uid) else { return };
        let before = entry.rank(uid);
        entry.priority = priority;
        match &mut entry.place {
            Place::Active => {
                self.active.remove(&before);
                self.active.insert(entry.rank(uid));
            }
            Place::Backoff { until, .. } => {
                self.backoff.remove(&(*until, before));
                self.backoff.insert((*until, entry.rank(uid)));
            }
            Place::InFlight { changed, .. } => *changed = true,
            Place::Parked(WaitsFor::Plugins(kept)) | Place::Held(Some(WaitsFor::Plugins(kept))) => match wishes {
                Some(new) if !kept.plugins().any(|plugin| changed_itself(plugin, kept.wishes(), &new)) => {
                    self.kept.remove(uid, kept);
                    *kept = kept.with(new);
                    self.kept.add(uid, kept);
                }
                _ => self.help(uid, now),
            },
            Place::Parked(WaitsFor::Itself) | Place::Held(Some(WaitsFor::Itself)) => self.help(uid, now),
            Place::Parked(_) | Place::Held(_) => {}
        }
    }

    /// A pod went, or has a node.
    pub fn remove(&mut self, uid: &str) {
        self.unplace(uid);
        self.entries.remove(uid);
    }

    /// Takes a pod out of all lists but that of entries.
    fn unplace(&mut self, uid: &str) {
        let Some(entry) = self.entries.get(uid) else { return };
        let waits_for = match &entry.place {
            Place::Active => {
                self.active.remove(&entry.rank(uid));
                return;
            }
            Place::Backoff { until, .. } => {
                self.backoff.remove(&(*until, entry.rank(uid)));
                return;
            }
            Place::InFlight { .. } => return,
            Place::Parked(waits_for) => Some(waits_for),
            Place::Held(waits_for) => waits_for.as_ref(),
        };
        self.parked.remove(uid);
        match waits_for {
            Some(WaitsFor::Plugins(kept)) => self.kept.remove(uid, kept),
            Some(WaitsFor::Node) => drop(self.homeless.remove(uid)),
            Some(WaitsFor::Itself | WaitsFor::Gang) | None => {}
        }
    }

    /// Takes the next pod; it is in flight until [`Queue::rejected`], [`Queue::held`], [`Queue::failed`], [`Queue::again`] or
    /// [`Queue::remove`].
    pub fn take(&mut self, now: u64) -> Option<String> {
        self.wake(now);
        let uid = match self.active.pop_first() {
            Some((.., uid)) => uid,
            // Nothing else to do: those that only wait for their pause go at once.
            None => {
                let first = self.backoff.iter().find(|(_, (.., uid))| !self.is_error(uid))?.clone();
                self.backoff.remove(&first);
                let (_, (.., uid)) = first;
                uid
            }
        };
        self.entries.get_mut(&uid)?.place = Place::InFlight { since: self.happenings, changed: false };
        if self.len() <= AUDITED_MAX {
            self.audit();
        }
        Some(uid)
    }

    /// Asserts Q1: the lists have as many pods as say that they are there.
    fn audit(&self) {
        let mut counts = (0, 0, 0);
        for entry in self.entries.values() {
            match entry.place {
                Place::Active => counts.0 += 1,
                Place::Backoff { .. } => counts.1 += 1,
                Place::Parked(_) | Place::Held(_) => counts.2 += 1,
                Place::InFlight { .. } => {}
            }
        }
        assert_eq!(counts, self.counts(), "Q1");
    }

    /// A pod's place in line with others, wherever they are: the most important and the oldest first.
    #[must_use]
    pub fn turn(&self, uid: &str) -> Option<(Reverse<i32>, u64)> {
        self.entries.get(uid).map(|entry| (Reverse(entry.priority), entry.turn))
    }

    /// Takes a pod before its turn, because another one is taken that it belongs to. Whether it waited: for one that is in
    /// flight or held something is still being carried out.
    pub fn take_too(&mut self, uid: &str) -> bool {
        let place = self.entries.get(uid).map(|entry| &entry.place);
        if matches!(place, None | Some(Place::InFlight { .. } | Place::Held(_))) {
            return false;
        }
        self.unplace(uid);
        if let Some(entry) = self.entries.get_mut(uid) {
            entry.place = Place::InFlight { since: self.happenings, changed: false };
        }
        true
    }

    /// Nothing was tried for a pod in flight: it waits for others of its gang, and without a pause.
    pub fn wait(&mut self, uid: &str, now: u64) {
        if self.land(uid).is_some() {
            self.park(uid, Place::Parked(WaitsFor::Gang), now);
        }
    }

    fn is_error(&self, uid: &str) -> bool {
        self.entries.get(uid).is_some_and(|entry| matches!(entry.place, Place::Backoff { error: true, .. }))
    }

    /// Whether [`Queue::take`] has something.
    #[must_use]
    pub fn ready(&self, now: u64) -> bool {
        !self.active.is_empty() || self.backoff.iter().any(|(until, (.., uid))| *until <= now || !self.is_error(uid))
    }

    /// Ends a flight: since when it lasted, and whether the pod is another now.
    fn land(&mut self, uid: &str) -> Option<(u64, bool)> {
        match self.entries.get(uid)?.place {
            Place::InFlight { since, changed } => Some((since, changed)),
            _ => None,
        }
    }

    /// Another attempt was in vain.
    fn count(&mut self, uid: &str, now: u64) {
        if let Some(entry) = self.entries.get_mut(uid) {
            entry.failures = entry.failures.saturating_add(1);
            entry.since = now;
        }
    }

    fn park(&mut self, uid: &str, place: Place, now: u64) {
        if let Place::Parked(waits_for) | Place::Held(Some(waits_for)) = &place {
            match waits_for {
                WaitsFor::Plugins(kept) => self.kept.add(uid, kept),
                WaitsFor::Node => drop(self.homeless.insert(uid.to_owned())),
                WaitsFor::Itself | WaitsFor::Gang => {}
            }
        }
        self.parked.insert(uid.to_owned(), now);
        if let Some(entry) = self.entries.get_mut(uid) {
            entry.place = place;
        }
    }

    /// No node was right for a pod in flight.
    pub fn rejected(&mut self, uid: &str, waits_for: WaitsFor, now: u64) {
        let Some((since, changed)) = self.land(uid) else { return };
        // Q2: others are asked for some time, and whatever happens may help those that they refuse.
        let again = changed || waits_for.is_by(Plugin::Extender) && since < self.happenings;
        self.count(uid, now);
        self.park(uid, Place::Parked(waits_for), now);
        if again {
            self.requeue(uid, now);
        }
    }

    /// No node was right for a pod in flight, but others are being evicted for it: until [`Queue::released`] or
    /// [`Queue::failed`] it isn't tried again.
    pub fn held(&mut self, uid: &str, waits_for: WaitsFor, now: u64) {
        let Some((_, changed)) = self.land(uid) else { return };
        self.count(uid, now);
        self.park(uid, Place::Held((!changed).then_some(waits_for)), now);
    }

    /// Others were evicted for a pod. It waits like any other now, unless something has helped it.
    pub fn released(&mut self, uid: &str, now: u64) {
        let Some(entry) = self.entries.get_mut(uid) else { return };
        let Place::Held(waits_for) = &mut entry.place else { return };
        match waits_for.take() {
            Some(waits_for) => entry.place = Place::Parked(waits_for),
            None => self.requeue(uid, now),
        }
    }

    /// A pod in flight had a node but didn't get there, or others that it was held for weren't evicted.
    pub fn failed(&mut self, uid: &str, now: u64) {
        match self.entries.get(uid).map(|entry| &entry.place) {
            Some(Place::InFlight { .. }) => self.count(uid, now),
            // That was counted when it found no node.
            Some(Place::Held(_)) => self.unplace(uid),
            _ => return,
        }
        let Some(entry) = self.entries.get_mut(uid) else { return };
        let until = entry.pause_over(self.pauses);
        entry.place = Place::Backoff { until, error: true };
        self.backoff.insert((until, entry.rank(uid)));
    }

    /// What was decided for a pod in flight doesn't hold any more, by no fault of its own: it is active again.
    pub fn again(&mut self, uid: &str, now: u64) {
        if self.land(uid).is_some()
            && let Some(entry) = self.entries.get_mut(uid)
        {
            entry.since = now;
            self.activate(uid);
        }
    }

    /// Something happened. It doesn't help one pod, for which it is only a part of what has to happen.
    pub fn happened(&mut self, event: &Event<'_>, namespaces: &Namespaces, but: Option<&str>, now: u64) {
        self.happenings += 1;
        let mut helped = self.kept.helped(event, namespaces);
        if matches!(event, Event::NodeAdded(_)) {
            helped.extend(self.homeless.iter().cloned());
        }
        for uid in helped.iter().filter(|uid| Some(uid.as_str()) != but) {
            self.help(uid, now);
        }
    }

    /// Something happened that concerns one pod alone, if one of these plugins keeps it from nodes.
    pub fn happened_to(&mut self, uid: &str, concerns: impl Fn(Plugin) -> bool, now: u64) {
        let place = self.entries.get(uid).map(|entry| &entry.place);
        let Some(Place::Parked(WaitsFor::Plugins(kept)) | Place::Held(Some(WaitsFor::Plugins(kept)))) = place else {
            return;
        };
        if kept.plugins().any(|plugin| plugin == Plugin::Extender || concerns(plugin)) {
            self.help(uid, now);
        }
    }

    /// A pod's gang has another pod, or needs fewer.
    pub fn gang_changed(&mut self, uid: &str, now: u64) {
        let place = self.entries.get(uid).map(|entry| &entry.place);
        if matches!(place, Some(Place::Parked(WaitsFor::Gang) | Place::Held(Some(WaitsFor::Gang)))) {
            self.help(uid, now);
        }
    }

    /// A parked pod is to be tried again, whatever it waits for.
    pub fn help(&mut self, uid: &str, now: u64) {
        match self.entries.get(uid).map(|entry| &entry.place) {
            Some(Place::Parked(_)) => self.requeue(uid, now),
            Some(Place::Held(Some(_))) => {
                self.unplace(uid);
                self.park(uid, Place::Held(None), now);
            }
            _ => {}
        }
    }

    /// Moves what is due: pods whose pause is over, and those that were parked too long.
    fn wake(&mut self, now: u64) {
        while self.backoff.first().is_some_and(|(until, _)| *until <= now)
            && let Some((_, (.., uid))) = self.backoff.pop_first()
        {
            self.activate(&uid);
        }
    }

    /// Puts pods back that were parked for too long. To be called now and then.
    pub fn flush(&mut self, now: u64) {
        let old = |since: u64| now.saturating_sub(since) > PARKED_MAX_MS;
        let stale: Vec<String> = self.parked.iter().filter(|(_, since)| old(**since)).map(|(u, _)| u.clone()).collect();
        for uid in stale {
            self.help(&uid, now);
        }
    }

    /// When the next pause is over.
    #[must_use]
    pub fn next_due(&self) -> Option<u64> {
        self.backoff.first().map(|(until, _)| *until)
    }

    /// A parked pod is to be tried again, once its pause is over.
    fn requeue(&mut self, uid: &str, now: u64) {
        self.unplace(uid);
        let Some(entry) = self.entries.get_mut(uid) else { return };
        let until = entry.pause_over(self.pauses);
        if until > now {
            entry.place = Place::Backoff { until, error: false };
            self.backoff.insert((until, entry.rank(uid)));
        } else {
            self.activate(uid);
        }
    }

    fn activate(&mut self, uid: &str) {
        let Some(entry) = self.entries.get_mut(uid) else { return };
        entry.place = Place::Active;
        self.active.insert(entry.rank(uid));
    }
}
