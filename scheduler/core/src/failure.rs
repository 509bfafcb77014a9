//! Why a pod has no node, in kube-scheduler's words.
//!
//! Source: scheduler framework `FitError.Error`, `schedule_one.go` `handleSchedulingFailure`.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use crate::filter::{Plugin, Rejection};
use crate::pod::Refusal;
use crate::preemption::{Eviction, Preemption};

/// Why a pod has no node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Failure {
    /// It isn't to be scheduled, whatever nodes there are.
    Refused(Refusal),
    /// There are no nodes.
    NoNodes,
    /// No node is right for it.
    Unfit(Box<Diagnosis>),
    /// Others couldn't be asked about it.
    Unadvised(String),
    /// Others of its gang have no nodes.
    Gang(&'static str),
}

/// What keeps a pod from every node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Objection {
    /// Who says so.
    pub plugin: Plugin,
    /// In upstream's words.
    pub reason: Cow<'static, str>,
}

impl Objection {
    /// One of a plugin.
    pub fn new(plugin: Plugin, reason: impl Into<Cow<'static, str>>) -> Self {
        Self { plugin, reason: reason.into() }
    }

    /// The pod asks for one node and for another.
    pub(crate) fn contradiction() -> Self {
        Self::new(Plugin::NodeAffinity, "pod affinity terms conflict")
    }
}

/// What was found on the search for a node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Diagnosis {
    /// How many nodes there are.
    pub nodes: usize,
    /// Said before any node was looked at.
    pub before: Option<Objection>,
    /// Why nodes that were looked at are out, and how many for each reason.
    pub rejections: BTreeMap<Rejection, usize>,
    /// Why nodes that weren't looked at are out.
    pub unvisited: Option<&'static str>,
    /// Whether there was a node, but for others who refused it.
    pub is_refused: bool,
    /// Whether the pod claims devices.
    pub has_claims: bool,
    /// What came of trying to make room.
    pub preemption: Preemption,
}

/// `2 Insufficient cpu, 1 node(s) were unschedulable`: how often each reason was given, sorted as text.
pub(crate) fn histogram<'a>(reasons: impl IntoIterator<Item = (&'a str, usize)>) -> String {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for (reason, times) in reasons {
        *counts.entry(reason).or_default() += times;
    }
    let mut lines: Vec<String> = counts.iter().map(|(reason, times)| format!("{times} {reason}")).collect();
    lines.sort();
    lines.join(", ")
}

impl Diagnosis {
    /// Who rejected nodes.
    #[must_use]
    pub fn plugins(&self) -> BTreeSet<Plugin> {
        let before = self.before.as_ref().map(|objection| objection.plugin);
        let narrowed = self.unvisited.map(|_| Plugin::NodeAffinity);
        let refused = self.is_refused.then_some(Plugin::Extender);
        self.rejections.keys().map(|rejection| rejection.plugin).chain(before).chain(narrowed).chain(refused).collect()
    }
}

impl fmt::Display for Diagnosis {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "0/{} nodes are available:", self.nodes)?;
        match &self.before {
            Some(objection) => write!(out, " {}.", objection.reason)?,
            None => {
                let explicit =
                    self.rejections.iter().flat_map(|(why, times)| why.reasons.iter().map(|r| (&**r, *times)));
                let unvisited = self.nodes.saturating_sub(self.rejections.values().sum());
                let unvisited = self.unvisited.filter(|_| unvisited > 0).map(|reason| (reason, unvisited));
                let all = histogram(explicit.chain(unvisited));
                if !all.is_empty() {
                    write!(out, " {all}.")?;
                }
            }
        }
        if self.preemption == Preemption::Untried {
            return Ok(());
        }
        // DynamicResources is asked first, and says so.
        let asked = if self.has_claims { "still not schedulable" } else { "no new claims to deallocate" };
        write!(out, " {}", self.preemption.after(asked))
    }
}

impl Failure {
    /// Who is to be evicted so that there is a node.
    #[must_use]
    pub fn eviction(&self) -> Option<&Eviction> {
        match self {
            Self::Unfit(diagnosis) => match &diagnosis.preemption {
                Preemption::Evicts(eviction) => Some(eviction),
                _ => None,
            },
            _ => None,
        }
    }

    /// The reason of the pod's `PodScheduled` condition.
    #[must_use]
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Refused(Refusal::Gated(_)) => "SchedulingGated",
            Self::Refused(Refusal::Unreadable(_)) | Self::Unadvised(_) => "SchedulerError",
            Self::Refused(Refusal::Unsupported(_)) | Self::NoNodes | Self::Unfit(_) | Self::Gang(_) => "Unschedulable",
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused(Refusal::Gated(_)) => {
                out.write_str("Scheduling is blocked due to non-empty scheduling gates")
            }
            Self::Refused(Refusal::Unsupported(what)) => out.write_str(what),
            Self::Refused(Refusal::Unreadable(error)) => write!(out, "the pod can't be read: {error}"),
            Self::NoNodes => out.write_str("no nodes available to schedule pods"),
            Self::Unfit(diagnosis) => diagnosis.fmt(out),
            Self::Unadvised(why) => out.write_str(why),
            Self::Gang(why) => write!(out, "pod group is unschedulable, {why}"),
        }
    }
}
