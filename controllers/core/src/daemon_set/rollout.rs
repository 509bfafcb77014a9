//! How a DaemonSet's pods come to a new template: one goes and the next comes, or, under a surge, the other way round.

use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;

use super::{Changes, Fit, Work};
use crate::owner::{is_deleting, scaled};

/// What a rollout finds on a node.
struct Place<'a> {
    new: Option<&'a Arc<Pod>>,
    old: Option<&'a Arc<Pod>>,
    /// More pods than there may be: they are sorted out first.
    is_crowded: bool,
}

impl<'a> Work<'a> {
    /// How many nodes may have a second pod, and how many may have none that serves.
    pub(super) fn bounds(&self) -> (usize, usize) {
        let strategy = self.spec.update_strategy.as_ref();
        let rolling = strategy.and_then(|strategy| strategy.rolling_update.as_ref());
        let wanted = self.nodes.values().filter(|fit| **fit == Fit::Wanted).count();
        let total = i32::try_from(wanted).unwrap_or(i32::MAX);
        let count = |value: Option<&IntOrString>, default: i32| {
            usize::try_from(value.map_or(default, |value| scaled(value, total, true))).unwrap_or(0)
        };
        let surge = count(rolling.and_then(|rolling| rolling.max_surge.as_ref()), 0);
        let unavailable = count(rolling.and_then(|rolling| rolling.max_unavailable.as_ref()), 1);
        if surge == 0 && unavailable == 0 { (0, 1) } else { (surge, unavailable) }
    }

    /// D2: the next step towards the new template.
    pub(super) fn roll(&self) -> Changes<'a> {
        let strategy = self.spec.update_strategy.as_ref().and_then(|strategy| strategy.type_.as_deref());
        if strategy == Some("OnDelete") {
            return Changes::default();
        }
        match self.bounds() {
            (0, unavailable) => self.replace(unavailable),
            (surge, _) => self.surge(surge),
        }
    }

    fn places(&self) -> impl Iterator<Item = (&'a str, Place<'a>)> {
        let wanted = self.nodes.iter().filter(|(node, fit)| **fit == Fit::Wanted || self.pods.contains_key(*node));
        wanted.map(|(node, _)| {
            let pods = self.pods.get(node).into_iter().flatten().filter(|pod| !is_deleting(&pod.metadata));
            let (new, old): (Vec<&Arc<Pod>>, Vec<_>) = pods.partition(|pod| self.is_new(pod));
            let is_crowded = new.len() > 1 || old.len() > 1;
            (*node, Place { new: new.first().copied(), old: old.first().copied(), is_crowded })
        })
    }

    fn replace(&self, most: usize) -> Changes<'a> {
        let (mut down, mut free, mut candidates) = (0, Vec::new(), Vec::new());
        for (_, place) in self.places() {
            match (place.new, place.old) {
                _ if place.is_crowded => down += 1,
                (None, None) | (Some(_), Some(_)) => down += 1,
                (Some(new), None) => down += usize::from(!self.is_up(new)),
                // One that serves nobody is replaced at no cost, but nor does another go for it.
                (None, Some(old)) if !self.is_up(old) => {
                    down += 1;
                    free.push(old);
                }
                (None, Some(old)) => candidates.push(old),
            }
        }
        candidates.truncate(most.saturating_sub(down));
        free.extend(candidates);
        Changes { on: Vec::new(), off: free }
    }

    fn surge(&self, most: usize) -> Changes<'a> {
        let (mut surging, mut changes, mut candidates) = (0, Changes::default(), Vec::new());
        let (mut serving, mut left) = (0_usize, Vec::new());
        let is_wanted = |node| self.nodes.get(node) == Some(&Fit::Wanted);
        for (node, place) in self.places() {
            serving += usize::from(place.new.into_iter().chain(place.old).any(|pod| self.is_up(pod)));
            match (place.new, place.old) {
                _ if place.is_crowded => surging += 1,
                (_, None) => {}
                // No new pod would get onto such a node, and it would keep the surge for ever.
                (_, Some(old)) if !is_wanted(node) && self.is_up(old) => left.push(old),
                (_, Some(old)) if !is_wanted(node) => changes.off.push(old),
                (None, Some(old)) if !self.is_up(old) => changes.on.push(node),
                (None, Some(_)) => candidates.push(node),
                (Some(new), Some(_)) if !self.is_up(new) => surging += 1,
                (Some(_), Some(old)) => changes.off.push(old),
            }
        }
        candidates.truncate(most.saturating_sub(surging));
        changes.on.extend(candidates);
        // They go as far as more serve than are wanted.
        left.truncate(serving.saturating_sub(self.nodes.values().filter(|fit| **fit == Fit::Wanted).count()));
        changes.off.extend(left);
        changes
    }
}
