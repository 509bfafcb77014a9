//! Templates: pods that were made alike are read once.
//!
//! Problem. Reading what a pod object asks for costs more than deciding for it, and most pods differ from the one before in
//!          their name alone.
//! Idea.    Keep an example of each kind that was read. Whoever is like it in all that is read is what it is.
//!
//! Invariants
//!   T1  [`is_like`] compares all that [`Incoming::read`] and [`Placed::read`](crate::pod::Placed::read) look at but what
//!       is one pod's own: its names, its times, its node or nomination.
//! Checked by: fast/tests.rs.

use std::hash::BuildHasher as _;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Container, Pod, PodSpec};

use super::{Map, Wishes};
use crate::spread::SpreadDefaults;

/// Examples that are kept.
const EXAMPLES_MAX: usize = 1024;

/// What a pod wants if it is spread by these defaults.
#[derive(Debug, Clone)]
pub(super) struct Known {
    pub(super) defaults: SpreadDefaults,
    pub(super) wishes: Arc<Wishes>,
    /// What of them makes its class, and the number which that had last.
    pub(super) essence: Arc<Wishes>,
    pub(super) class: usize,
}

/// What was read of an example.
#[derive(Debug, Clone)]
pub(super) struct Template {
    example: Pod,
    pub(super) group: u32,
    pub(super) shape: u32,
    pub(super) wishes: Known,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Templates(Map<u64, Template>);

/// Most often the same for pods that are alike and for no others.
fn key(pod: &Pod) -> u64 {
    let metadata = &pod.metadata;
    let owner = metadata.owner_references.iter().flatten().next().map(|owner| &owner.uid);
    let first = pod.spec.as_ref().and_then(|spec| spec.containers.first());
    let requests = first.and_then(|container| container.resources.as_ref()).and_then(|r| r.requests.as_ref());
    let cpu = requests.and_then(|requests| requests.get("cpu")).map(|cpu| &cpu.0);
    foldhash::fast::FixedState::default().hash_one((&metadata.namespace, owner, &metadata.labels, cpu))
}

fn are_like(a: &[Container], b: &[Container]) -> bool {
    let is_like = |(a, b): (&Container, &Container)| {
        a.image == b.image
            && a.resources == b.resources
            && a.ports == b.ports
            && a.restart_policy == b.restart_policy
            && a.restart_policy_rules == b.restart_policy_rules
    };
    a.len() == b.len() && a.iter().zip(b).all(is_like)
}

/// T1. An example can be scheduled, so what keeps a pod from that is a difference.
fn is_like(a: &PodSpec, b: &PodSpec) -> bool {
    let starting = |spec: &PodSpec| spec.init_containers.as_deref().unwrap_or_default().len();
    b.scheduling_gates.as_ref().is_none_or(Vec::is_empty)
        && are_like(&a.containers, &b.containers)
        && starting(a) == starting(b)
        && a.init_containers.iter().zip(&b.init_containers).all(|(a, b)| are_like(a, b))
        && a.scheduler_name == b.scheduler_name
        && a.priority == b.priority
        && a.preemption_policy == b.preemption_policy
        && a.node_selector == b.node_selector
        && a.affinity == b.affinity
        && a.tolerations == b.tolerations
        && a.topology_spread_constraints == b.topology_spread_constraints
        && a.resources == b.resources
        && a.overhead == b.overhead
        && (a.host_network, a.host_users) == (b.host_network, b.host_users)
}

impl Templates {
    /// The template of a pod that isn't being deleted.
    pub(super) fn find(&mut self, pod: &Pod) -> Option<&mut Template> {
        let found = self.0.get_mut(&key(pod))?;
        let (metadata, example) = (&pod.metadata, &found.example);
        let is_like = metadata.deletion_timestamp.is_none()
            && metadata.namespace == example.metadata.namespace
            && metadata.labels == example.metadata.labels
            && pod.spec.as_ref().zip(example.spec.as_ref()).is_some_and(|(pod, example)| is_like(example, pod));
        is_like.then_some(found)
    }

    /// Keeps an example that can be scheduled, with what was read of it. Returns those that are forgotten: whoever stored
    /// that has to let it go.
    pub(super) fn keep(&mut self, example: &Pod, (group, shape): (u32, u32), wishes: Known) -> Vec<Template> {
        let mut forgotten = if self.0.len() >= EXAMPLES_MAX { self.clear() } else { Vec::new() };
        let template = Template { example: example.clone(), group, shape, wishes };
        forgotten.extend(self.0.insert(key(example), template));
        forgotten
    }

    /// Forgets and returns all.
    pub(super) fn clear(&mut self) -> Vec<Template> {
        self.0.drain().map(|(_, template)| template).collect()
    }
}
