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
use std::io;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Container, Pod, PodSpec};

use super::{Map, Wishes};
use crate::labels::Labels;
use crate::spread::SpreadDefaults;

/// Examples that are kept.
const EXAMPLES_MAX: usize = 1024;
/// The length as JSON of all of them, and of one: a larger pod is read each time. In memory they take up to thirty times that.
const LENGTH_MAX: usize = 2 << 20;
const EXAMPLE_LENGTH_MAX: usize = LENGTH_MAX / 16;

/// What a pod wants if it is spread by these defaults.
#[derive(Debug, Clone)]
pub(super) struct Known {
    pub(super) defaults: SpreadDefaults,
    pub(super) wishes: Arc<Wishes>,
    /// What of them makes its class, and the number which that had last.
    pub(super) essence: Arc<Wishes>,
    pub(super) class: u64,
}

/// What others are compared with of a pod.
#[derive(Debug, Clone)]
pub(super) struct Example {
    key: u64,
    namespace: Option<String>,
    labels: Option<Labels>,
    spec: PodSpec,
    /// Of its labels and its spec, as JSON.
    length: usize,
}

/// Counts bytes, up to those of an example.
struct Length(usize);

impl io::Write for Length {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len();
        if self.0 > EXAMPLE_LENGTH_MAX { Err(io::ErrorKind::FileTooLarge.into()) } else { Ok(bytes.len()) }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Example {
    /// `None` if the pod is too large to be one.
    pub(super) fn of(pod: &Pod) -> Option<Self> {
        let (metadata, spec, mut length) = (&pod.metadata, pod.spec.as_ref()?, Length(0));
        serde_json::to_writer(&mut length, &(&metadata.labels, spec)).ok()?;
        let (namespace, labels) = (metadata.namespace.clone(), metadata.labels.clone());
        Some(Self { key: key(pod), namespace, labels, spec: spec.clone(), length: length.0 })
    }
}

/// What was read of an example.
#[derive(Debug, Clone)]
pub(super) struct Template {
    example: Example,
    pub(super) group: u32,
    pub(super) shape: u32,
    pub(super) wishes: Known,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Templates {
    by_key: Map<u64, Template>,
    /// Of all examples.
    length: usize,
}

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
        let found = self.by_key.get_mut(&key(pod))?;
        let (metadata, example) = (&pod.metadata, &found.example);
        let is_like = metadata.deletion_timestamp.is_none()
            && metadata.namespace == example.namespace
            && metadata.labels == example.labels
            && pod.spec.as_ref().is_some_and(|spec| is_like(&example.spec, spec));
        is_like.then_some(found)
    }

    /// Keeps an example that can be scheduled, with what was read of it. Returns those that are forgotten: whoever stored
    /// that has to let it go.
    pub(super) fn keep(&mut self, example: Example, (group, shape): (u32, u32), wishes: Known) -> Vec<Template> {
        let is_full = self.by_key.len() >= EXAMPLES_MAX || self.length + example.length > LENGTH_MAX;
        let mut forgotten = if is_full { self.clear() } else { Vec::new() };
        self.length += example.length;
        if let Some(replaced) = self.by_key.insert(example.key, Template { example, group, shape, wishes }) {
            self.length -= replaced.example.length;
            forgotten.push(replaced);
        }
        forgotten
    }

    /// Forgets and returns all.
    pub(super) fn clear(&mut self) -> Vec<Template> {
        self.length = 0;
        self.by_key.drain().map(|(_, template)| template).collect()
    }
}
