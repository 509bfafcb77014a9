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
use super::{Map, Wishes};

/// Classes that are remembered, and verdicts of all of them together: two bytes each, three times.
const CLASSES_MAX: usize = 4096;
const VERDICTS_MAX: usize = 1 << 25;
/// Hashes that are kept of wishes that were met.
const MET_MAX: usize = 4 * CLASSES_MAX;

#[derive(Debug, Clone, Copy)]
struct Use {
    /// When the class was last asked for.
    at: u64,
    is_repeated: bool,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Classes {
    pub(super) all: Vec<Class>,
    uses: Vec<Use>,
    now: u64,
    numbers: Map<Arc<Wishes>, usize>,
    /// By the hash of wishes without their requests, the class that was begun last; it may have given way since.
    kin: Map<u64, usize>,
    met: HashSet<u64, FixedState>,
}

impl Classes {
    /// Whether the class of a number is still that of these very wishes. If so, it was asked for.
    pub(super) fn is_still(&mut self, number: usize, wishes: &Arc<Wishes>) -> bool {
        let is_still = self.all.get(number).is_some_and(|class| Arc::ptr_eq(&class.wishes, wishes));
        if is_still {
            self.uses[number] = self.asked(true);
        }
        is_still
    }

    fn asked(&mut self, is_repeated: bool) -> Use {
        self.now += 1;
        Use { at: self.now, is_repeated }
    }

    /// The number of the class of pods that want this, among so many nodes.
    pub(super) fn of(&mut self, mut wishes: Wishes, nodes: usize) -> usize {
        if let Some(known) = self.numbers.get(&wishes).copied() {
            self.uses[known] = self.asked(true);
            return known;
        }
        if self.met.len() >= MET_MAX {
            self.met.clear();
            self.kin.clear();
        }
        let (family, kin) = self.kin(&mut wishes);
        let is_repeated = !self.met.insert(FixedState::default().hash_one((family, &wishes.pod.pod.requests)));
        let (wishes, asked) = (Arc::new(wishes), self.asked(is_repeated));
        let number = match kin {
            Some(kin) if !is_repeated && !self.uses[kin].is_repeated => {
                self.numbers.remove(&self.all[kin].wishes);
                self.uses[kin] = asked;
                kin
            }
            Some(kin) => self.put(self.all[kin].clone(), asked, nodes),
            None => self.put(Class::new(wishes.clone()), asked, nodes),
        };
        self.all[number].request(wishes.clone());
        self.kin.insert(family, number);
        self.numbers.insert(wishes, number);
        number
    }

    /// The hash of wishes without their requests, and a class that is kin to them. They are left as they were.
    fn kin(&self, wishes: &mut Wishes) -> (u64, Option<usize>) {
        let requests = std::mem::take(&mut wishes.pod.pod.requests);
        let family = FixedState::default().hash_one(&*wishes);
        let kin = self.kin.get(&family).copied().filter(|kin| {
            let other = &*self.all[*kin].wishes;
            wishes.pod.pod.requests.clone_from(&other.pod.pod.requests);
            // Other authors' plugins are shown the requests.
            wishes.pod.profile.plugins.is_empty() && wishes == other
        });
        wishes.pod.pod.requests = requests;
        (family, kin)
    }

    /// Gives a class a number: if there are too many, that of the one that wasn't asked for the longest.
    fn put(&mut self, class: Class, asked: Use, nodes: usize) -> usize {
        if self.all.len() < (VERDICTS_MAX / (nodes + 1)).clamp(1, CLASSES_MAX) {
            self.all.push(class);
            self.uses.push(asked);
            return self.all.len() - 1;
        }
        let oldest = (0..self.uses.len()).min_by_key(|number| self.uses[*number].at).unwrap_or(0);
        self.numbers.remove(&self.all[oldest].wishes);
        (self.all[oldest], self.uses[oldest]) = (class, asked);
        oldest
    }
}
