//! NodeResourcesFit: whether what a pod asks for is left, and how much would be.
//!
//! Source: scheduler plugin `noderesources`: `fit.go`, `resource_allocation.go` and a file for each strategy.

use std::borrow::Cow;

use crate::profile::Ignored;
use crate::resources::{Allocatable, Load, Requests, Resources};

/// What a node lacks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lack {
    /// One for each resource.
    pub reasons: Vec<Cow<'static, str>>,
    /// Whether the node could never have it, so that evicting pods doesn't help.
    pub hopeless: bool,
}

/// One thing that a node lacks.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Shortage<'a> {
    /// The reason, in two parts.
    words: (&'static str, &'a str),
    hopeless: bool,
}

impl Lack {
    pub(crate) fn of<'a>(mut shortages: impl Iterator<Item = Shortage<'a>> + Clone) -> Self {
        let reason = |Shortage { words: (what, name), .. }| match name {
            "" => Cow::Borrowed(what),
            _ => Cow::Owned(format!("{what}{name}")),
        };
        Self { reasons: shortages.clone().map(reason).collect(), hopeless: shortages.any(|one| one.hopeless) }
    }

    /// Whether [`Lack::of`] these would be the same.
    pub(crate) fn is_of<'a>(&self, mut shortages: impl Iterator<Item = Shortage<'a>>) -> bool {
        let (mut reasons, mut hopeless) = (self.reasons.iter(), false);
        let are_same = shortages.all(|one| {
            hopeless |= one.hopeless;
            reasons.next().and_then(|reason| reason.strip_prefix(one.words.0)) == Some(one.words.1)
        });
        are_same && reasons.next().is_none() && hopeless == self.hopeless
    }
}

/// NodeResourcesFit's filter.
///
/// # Errors
/// [`Lack`] says what is missing.
pub fn fits(requests: &Requests, offered: &Allocatable, load: &Load, ignored: &Ignored) -> Result<(), Lack> {
    let shortages = shortages(requests, offered, load, ignored);
    if shortages.clone().next().is_none() { Ok(()) } else { Err(Lack::of(shortages)) }
}

/// What the filter finds, without an allocation.
pub(crate) fn shortages<'a>(
    requests: &'a Requests,
    offered: &'a Allocatable,
    load: &'a Load,
    ignored: &'a Ignored,
) -> impl Iterator<Item = Shortage<'a>> + Clone {
    let (has, used, wants) = (&offered.resources, &load.exact, &requests.exact);
    let short = |wants: i64, has: i64, used: i64, words| {
        (wants > 0 && wants > has.saturating_sub(used)).then_some(Shortage { words, hopeless: wants > has })
    };
    let is_crowded = load.pods.saturating_add(1) > offered.pods;
    let disk = ("Insufficient ephemeral-storage", "");
    let known = [
        is_crowded.then_some(Shortage { words: ("Too many pods", ""), hopeless: false }),
        short(wants.cpu_milli, has.cpu_milli, used.cpu_milli, ("Insufficient cpu", "")),
        short(wants.memory, has.memory, used.memory, ("Insufficient memory", "")),
        short(wants.ephemeral_storage, has.ephemeral_storage, used.ephemeral_storage, disk),
    ];
    let scalars =
        wants.scalars.iter().filter(|(name, _)| !ignored.has(name) && !ignored.leaves(name, has.scalar(name)));
    let scalars = scalars
        .filter_map(move |(name, wants)| short(*wants, has.scalar(name), used.scalar(name), ("Insufficient ", name)));
    known.into_iter().flatten().chain(scalars)
}

/// Whether a node could have a pod if it had no other.
pub(crate) fn could_fit(requests: &Requests, offered: &Allocatable, ignored: &Ignored) -> bool {
    fits(requests, offered, &Load::default(), ignored).is_ok()
}

/// Whether there is more than before of something that is wanted.
fn is_more(wanted: &Resources, before: &Resources, after: &Resources) -> bool {
    wanted.cpu_milli > 0 && after.cpu_milli > before.cpu_milli
        || wanted.memory > 0 && after.memory > before.memory
        || wanted.ephemeral_storage > 0 && after.ephemeral_storage > before.ephemeral_storage
        || wanted.scalars.iter().any(|(name, wanted)| *wanted > 0 && after.scalar(name) > before.scalar(name))
}

/// Whether a node offers more than before of what a pod asks for, or room for more pods.
pub(crate) fn has_more(requests: &Requests, before: &Allocatable, after: &Allocatable) -> bool {
    after.pods > before.pods || is_more(&requests.exact, &before.resources, &after.resources)
}

/// Whether another pod that asks for less than before leaves more of what a pod asks for.
pub(crate) fn frees(requests: &Requests, before: &Requests, after: &Requests) -> bool {
    is_more(&requests.exact, &after.exact, &before.exact)
}

/// Whether a pod asks for less of something than before.
pub(crate) fn asks_for_less(before: &Requests, after: &Requests) -> bool {
    is_more(&before.exact, &after.exact, &before.exact)
}

/// A resource by which nodes are compared.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Resource {
    /// CPU.
    Cpu,
    /// Memory.
    Memory,
    /// Ephemeral storage.
    EphemeralStorage,
    /// Another, which matters only to pods that ask for it.
    Scalar(String),
}

impl Resource {
    /// The one of this name.
    #[must_use]
    pub fn named(name: &str) -> Self {
        match name {
            "cpu" => Self::Cpu,
            "memory" => Self::Memory,
            "ephemeral-storage" => Self::EphemeralStorage,
            other => Self::Scalar(other.to_owned()),
        }
    }

    /// How much of it there is.
    pub(crate) fn of(&self, resources: &Resources) -> i64 {
        match self {
            Self::Cpu => resources.cpu_milli,
            Self::Memory => resources.memory,
            Self::EphemeralStorage => resources.ephemeral_storage,
            Self::Scalar(name) => resources.scalar(name),
        }
    }

    /// What a node has of it, and what is taken once the pod is there. Nothing, if the pod doesn't care.
    fn counted(&self, requests: &Requests, offered: &Resources, load: &Load) -> (i64, i64) {
        let (used, adds) = match self {
            Self::Cpu => (load.non_zero.cpu_milli, requests.scored.cpu_milli),
            Self::Memory => (load.non_zero.memory, requests.scored.memory),
            Self::EphemeralStorage => (load.exact.ephemeral_storage, requests.exact.ephemeral_storage),
            Self::Scalar(name) => match requests.exact.scalar(name) {
                0 => return (0, 0),
                adds => (load.exact.scalar(name), adds),
            },
        };
        (self.of(offered), used.saturating_add(adds))
    }
}

/// Which nodes are better.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Strategy {
    /// Those that have more left.
    LeastAllocated,
    /// Those that have less left.
    MostAllocated,
    /// As these points say, and the lines between them: hundredths that are used, in growing order, and the score.
    RequestedToCapacityRatio(Vec<(i64, i64)>),
}

/// NodeResourcesFit's score.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Scoring {
    /// Which nodes are better.
    pub strategy: Strategy,
    /// By which resources, and how much each counts.
    pub resources: Vec<(Resource, i64)>,
}

impl Default for Scoring {
    fn default() -> Self {
        Self { strategy: Strategy::LeastAllocated, resources: vec![(Resource::Cpu, 1), (Resource::Memory, 1)] }
    }
}

/// A part in hundredths of the whole, rounded down.
fn hundredths(part: i64, whole: i64) -> i64 {
    match part.checked_mul(100) {
        Some(part) => part / whole,
        // It is at most the whole, so at most 100.
        None => i64::try_from(i128::from(part) * 100 / i128::from(whole)).unwrap_or(100),
    }
}

/// Source: scheduler `plugins/helper/shape_score.go`.
fn on_line(points: &[(i64, i64)], used: i64) -> i64 {
    let Some(at) = points.iter().position(|(to, _)| used <= *to) else {
        return points.last().map_or(0, |(_, score)| *score);
    };
    let (to, score) = points[at];
    let Some((from, before)) = at.checked_sub(1).map(|at| points[at]) else { return score };
    before + (score - before) * (used - from) / (to - from)
}

impl Strategy {
    fn score(&self, has: i64, used: i64) -> i64 {
        match self {
            Self::LeastAllocated if used > has => 0,
            Self::LeastAllocated => hundredths(has - used, has),
            // Pods that ask for nothing count as asking for something, so that more may be taken than there is.
            Self::MostAllocated => hundredths(used.min(has), has),
            Self::RequestedToCapacityRatio(points) if used > has => on_line(points, 100),
            Self::RequestedToCapacityRatio(points) => on_line(points, hundredths(used, has)),
        }
    }
}

impl Scoring {
    /// The score of a node, 0..=100.
    #[must_use]
    pub fn score(&self, requests: &Requests, offered: &Allocatable, load: &Load) -> i64 {
        let (mut sum, mut weights) = (0, 0);
        let is_ratio = matches!(self.strategy, Strategy::RequestedToCapacityRatio(_));
        for (resource, weight) in &self.resources {
            let (has, used) = resource.counted(requests, &offered.resources, load);
            let score = if has == 0 { continue } else { self.strategy.score(has, used) };
            if score > 0 || !is_ratio {
                sum += score * weight;
                weights += weight;
            }
        }
        match weights {
            0 => 0,
            _ if is_ratio => (sum as f64 / weights as f64).round() as i64,
            _ => sum / weights,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Source: scheduler `shape_score_test.go`.
    #[test]
    fn scores_lie_on_the_lines() {
        let points = [(10, 1), (50, 2), (60, 0)];
        let scores = [0, 10, 11, 49, 50, 53, 59, 60, 100].map(|used| on_line(&points, used));
        assert_eq!(scores, [1, 1, 1, 1, 2, 2, 1, 0, 0]);
        assert_eq!(on_line(&[], 5), 0);
    }

    #[test]
    fn large_amounts_do_not_wrap() {
        assert_eq!(hundredths(i64::MAX / 2, i64::MAX), 49);
        assert_eq!(hundredths(1, 3), 33);
    }
}
