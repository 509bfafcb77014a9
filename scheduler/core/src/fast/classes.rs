//! The classes that are remembered, and which of them gives way to a new one.
//!
//! Problem. Where each pod asks for other amounts, as under a vertical autoscaler, each is a class. To begin one counts all pods.
//! Idea.    Classes that differ in their requests alone are kin: most of what one knows holds for the other. A new class begins
//!          as a copy of its latest kin, and in that one's place if neither was asked for before.
//! Checked by: fast/tests.rs.

use std::collections::HashSet;
use std::hash::BuildHasher as _;
use std::sync::Arc;

use foldhash::fast::FixedState;

use super::class::Class;
use super::weight::weight;
use super::{Map, Wishes};

/// Classes that are remembered.
const CLASSES_MAX: usize = 4096;
/// Bytes that all of them may take in the smallest cluster, for each node more (a class has three verdicts of it), and at most.
const WEIGHT_MIN: usize = 32 << 20;
const NODE_WEIGHT: usize = 8 * CLASSES_MAX;
const WEIGHT_MAX: usize = 256 << 20;
/// Hashes that are kept of wishes that were met.
const MET_MAX: usize = 4 * CLASSES_MAX;

#[derive(Debug, Clone)]
pub(super) struct Kept {
    class: Class,
    /// When it was last asked for.
    asked: u64,
    is_repeated: bool,
    /// In bytes: its wishes, and all of it when it was last used.
    wishes_weight: usize,
    weight: usize,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Classes {
    /// A class's number is the time at which it began.
    pub(super) all: Map<u64, Kept>,
    weight: usize,
    now: u64,
    numbers: Map<Arc<Wishes>, u64>,
    /// By the hash of wishes without their requests, the class that was begun last; it may have given way since.
    kin: Map<u64, u64>,
    met: HashSet<u64, FixedState>,
}

impl Classes {
    /// None, and none of their numbers is given again: examples of pods remember those.
    pub(super) fn successors(&self) -> Self {
        Self { now: self.now, ..Self::default() }
    }

    /// Whether the class of a number is still there. If so, it was asked for.
    pub(super) fn ask_for(&mut self, number: u64) -> bool {
        let Some(kept) = self.all.get_mut(&number) else { return false };
        self.now += 1;
        (kept.asked, kept.is_repeated) = (self.now, true);
        true
    }

    /// Lets somebody work with a class that was asked for since the last [`Classes::shed`], and weighs what comes of it.
    pub(super) fn with<T>(&mut self, number: u64, work: impl FnOnce(&mut Class) -> T) -> T {
        let Some(kept) = self.all.get_mut(&number) else { unreachable!("class {number} gave way") };
        let done = work(&mut kept.class);
        let weight = kept.wishes_weight + kept.class.weight();
        self.weight = self.weight + weight - std::mem::replace(&mut kept.weight, weight);
        done
    }

    /// The number of the class of pods that want this.
    pub(super) fn of(&mut self, mut wishes: Wishes) -> u64 {
        if let Some(known) = self.numbers.get(&wishes).copied() {
            self.ask_for(known);
            return known;
        }
        if self.met.len() >= MET_MAX {
            self.met.clear();
            self.kin.clear();
        }
        let (family, kin) = self.kin(&mut wishes);
        let is_repeated = !self.met.insert(FixedState::default().hash_one((family, &wishes.pod.pod.requests)));
        let (wishes_weight, wishes) = (weight(&wishes), Arc::new(wishes));
        let class = match kin {
            Some(kin) if !is_repeated && !self.all[&kin].is_repeated => self.remove(kin),
            Some(kin) => Some(self.all[&kin].class.clone()),
            None => None,
        };
        let mut class = class.unwrap_or_else(|| Class::new(wishes.clone()));
        class.request(wishes.clone());
        let weight = wishes_weight + class.weight();
        self.weight += weight;
        self.now += 1;
        self.all.insert(self.now, Kept { class, asked: self.now, is_repeated, wishes_weight, weight });
        self.kin.insert(family, self.now);
        self.numbers.insert(wishes, self.now);
        self.now
    }

    /// The hash of wishes without their requests, and a class that is kin to them. They are left as they were.
    fn kin(&self, wishes: &mut Wishes) -> (u64, Option<u64>) {
        let requests = std::mem::take(&mut wishes.pod.pod.requests);
        let family = FixedState::default().hash_one(&*wishes);
        let kin = self.kin.get(&family).copied().filter(|kin| {
            let Some(other) = self.all.get(kin).map(|kept| &*kept.class.wishes) else { return false };
            wishes.pod.pod.requests.clone_from(&other.pod.pod.requests);
            // Other authors' plugins are shown the requests.
            wishes.pod.profile.plugins.is_empty() && wishes == other
        });
        wishes.pod.pod.requests = requests;
        (family, kin)
    }

    /// If there are too many for so many nodes, forgets those that weren't asked for the longest, until an eighth is free.
    pub(super) fn shed(&mut self, nodes: usize) {
        let weight_max = (WEIGHT_MIN + nodes * NODE_WEIGHT).min(WEIGHT_MAX);
        if self.all.len() <= CLASSES_MAX && self.weight <= weight_max {
            return;
        }
        let mut by_age: Vec<(u64, u64)> = self.all.iter().map(|(number, kept)| (kept.asked, *number)).collect();
        by_age.sort_unstable();
        for (_, oldest) in by_age {
            if self.all.len() > CLASSES_MAX / 8 * 7 || self.weight > weight_max / 8 * 7 {
                self.remove(oldest);
            }
        }
    }

    fn remove(&mut self, number: u64) -> Option<Class> {
        let kept = self.all.remove(&number)?;
        self.numbers.remove(&kept.class.wishes);
        self.weight -= kept.weight;
        Some(kept.class)
    }
}
