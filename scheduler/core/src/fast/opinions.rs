//! Opinions: which labels of a pod matter to the pods that are there.
//!
//! Problem. Each pod of a StatefulSet or an indexed Job has a label of its own. A class for each would count all pods anew.
//! Idea.    A label that no selector looks at changes no decision, so it is no part of a class.
//!
//! Invariants
//!   O1  Every key that a term of any group selects by is heeded.

use std::collections::BTreeSet;

use super::{Group, Wishes};
use crate::spread::Constraint;

#[derive(Debug, Clone, Default)]
pub(super) struct Opinions {
    /// O1.
    heeded: BTreeSet<String>,
    are_any: bool,
}

impl Opinions {
    /// Those of these groups.
    pub(super) fn of<'a>(groups: impl Iterator<Item = &'a Group>) -> Self {
        let mut all = Self::default();
        for group in groups {
            all.hear(group);
        }
        all
    }

    /// Takes in a group's. Whether more keys are heeded from now on.
    pub(super) fn hear(&mut self, group: &Group) -> bool {
        let before = self.heeded.len();
        self.heeded.extend(group.affinity.label_keys().map(str::to_owned));
        self.are_any |= !group.affinity.is_empty();
        self.heeded.len() > before
    }

    /// Whether any pod may want others near or far.
    pub(super) fn are_any(&self) -> bool {
        self.are_any
    }

    /// A pod's wishes without the labels that nobody looks at. They are as good as its own until more keys are heeded.
    pub(super) fn essence(&self, wishes: &Wishes) -> Wishes {
        let mut essence = wishes.clone();
        let spread = wishes.hard.iter().flat_map(Constraint::label_keys);
        let own = BTreeSet::from_iter(wishes.pod.pod.affinity.label_keys().chain(spread));
        // Other authors' plugins are shown all labels.
        if wishes.pod.profile.plugins.is_empty() {
            essence.pod.pod.labels.retain(|key, _| self.heeded.contains(key) || own.contains(key.as_str()));
        }
        essence
    }
}
