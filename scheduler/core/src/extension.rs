//! Extension: others who are asked about pods, over the network.
//!
//! Whoever is asked may refuse nodes that all filters let through, like some of them more, and have a say in who is evicted.
//! That takes time, so it is asked for as an act, and its answer is told like any other
//! ([`crate::state::State::advised`]).
//!
//! Source: scheduler `extender.go`, `schedule_one.go` (`findNodesThatPassExtenders`, `prioritizeNodes`), `preemption.go`
//! (`callExtenders`).

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{Container, Pod};

use crate::preemption::Eviction;

/// Resources that somebody looks after; without any, all pods concern him.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Managed(pub BTreeSet<String>);

impl Managed {
    /// Whether he is asked about a pod.
    #[must_use]
    pub fn concerns(&self, pod: &Pod) -> bool {
        let Some(spec) = &pod.spec else { return false };
        let asks = |container: &Container| {
            let amounts = container.resources.iter().flat_map(|r| [&r.requests, &r.limits]).flatten();
            amounts.flat_map(BTreeMap::keys).any(|resource| self.0.contains(resource))
        };
        self.0.is_empty() || spec.containers.iter().chain(spec.init_containers.iter().flatten()).any(asks)
    }
}

/// Who is asked, each by what he looks after.
#[derive(Debug, Clone, Default)]
pub struct Advisers {
    /// About nodes.
    pub of_nodes: Vec<Managed>,
    /// About victims.
    pub of_victims: Vec<Managed>,
}

/// What they are asked about a pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Question {
    /// To which of these nodes may it go?
    Nodes(Vec<String>),
    /// In which of these ways may room be made for it?
    Victims(Vec<Proposal>),
}

/// One way to make room.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Proposal {
    /// Who would go, and from where.
    pub eviction: Eviction,
    /// How many of them against a disruption budget.
    pub violations: usize,
}

/// What all who were asked say together.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Advice {
    /// Nodes that nobody refused, each with what is to be added to its score.
    pub nodes: BTreeMap<String, i64>,
    /// Why others are out, as far as that was told.
    pub refused: BTreeMap<String, String>,
    /// If victims were asked about: the proposals that are left, perhaps with other victims.
    pub proposals: Vec<Proposal>,
}
