//! DaemonSet: one pod on each node that fits.
//!
//! Invariants
//!   D1  A node has at most one pod of the set, and while one replaces the other under a surge at most two.
//!   D2  An update takes down, or adds, no more than the strategy allows at a time.
//!   D3  Nothing is decided while earlier creations or deletions aren't seen.
//! Source: `pkg/controller/daemon` (daemon_controller.go, update.go).

mod nodes;
mod rollout;

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::apps::v1::{ControllerRevision, DaemonSet, DaemonSetSpec, DaemonSetStatus};
use k8s_openapi::api::core::v1::{Node, Pod};
use serde_json::{Value, json};

use crate::dependents::claim;
use crate::history::{self, Newest, Subject};
use crate::owner::{is_controlled_by, is_deleting, selects};
use crate::pods::{self, BURST_MAX, has_ended, is_available, ready_since};
use crate::write::{Write, json};

/// The label that names the revision, of pods and of revisions.
const HASH: &str = "controller-revision-hash";
/// Where the API counts a set's templates, and the label that tells a pod which of them it is of.
const TEMPLATES: &str = "deprecated.daemonset.template.generation";
const TEMPLATE: &str = "pod-template-generation";
/// Seconds that a pod which ended stays, so that one that can't run isn't made over and over.
const ENDED_STAYS: i64 = 10;

/// What the controller sees of a DaemonSet.
#[derive(Debug, Clone)]
pub struct Observed {
    /// The set itself.
    pub set: Arc<DaemonSet>,
    /// Every node.
    pub nodes: Vec<Arc<Node>>,
    /// Every pod of its namespace.
    pub pods: Vec<Arc<Pod>>,
    /// Every ControllerRevision of its namespace.
    pub revisions: Vec<Arc<ControllerRevision>>,
    /// Whether pods that it made or deleted aren't shown as such yet.
    pub is_behind: bool,
    /// Now, in seconds since the epoch.
    pub now: i64,
}

/// What a node is to a set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fit {
    /// A pod belongs there.
    Wanted,
    /// One that is there may stay, but none is made.
    Tolerated,
    /// None may be there.
    Unfit,
}

/// A set at work.
struct Work<'a> {
    observed: &'a Observed,
    spec: &'a DaemonSetSpec,
    /// The nodes there are.
    nodes: BTreeMap<&'a str, Fit>,
    /// The set's pods by the nodes that they are on or meant for, the oldest first.
    pods: BTreeMap<&'a str, Vec<&'a Arc<Pod>>>,
    hash: &'a str,
}

/// What is to be made and to go.
#[derive(Default)]
struct Changes<'a> {
    /// Nodes that are to have a pod more.
    on: Vec<&'a str>,
    off: Vec<&'a Arc<Pod>>,
}

/// Decides what to write for a DaemonSet.
pub fn reconcile(observed: &Observed) -> Vec<Write> {
    let set = &observed.set;
    let Some(spec) = set.spec.as_ref().filter(|_| !is_deleting(&set.metadata)) else { return Vec::new() };
    let is_its = |pod: &Pod| selects(&spec.selector, pod.metadata.labels.as_ref());
    let (own, mut writes) = claim::<DaemonSet, Pod>(&set.metadata, observed.pods.iter(), is_its);
    let is_revision = |revision: &ControllerRevision| selects(&spec.selector, revision.metadata.labels.as_ref());
    let (revisions, adoptions) =
        claim::<DaemonSet, ControllerRevision>(&set.metadata, observed.revisions.iter(), is_revision);
    writes.extend(adoptions);
    let collisions = set.status.as_ref().and_then(|status| status.collision_count).unwrap_or(0);
    let subject = Subject { metadata: &set.metadata, template: &spec.template, label: HASH, collisions };
    let Newest { revision, write, collisions } =
        history::newest::<DaemonSet>(&subject, &revisions, &observed.revisions);
    writes.extend(write);
    let work = Work::new(observed, spec, &own, history::label(&revision, HASH));
    // D3.
    if !observed.is_behind {
        let mut changes = work.manage();
        if changes.on.is_empty() && changes.off.is_empty() {
            changes = work.roll();
        }
        writes.extend(changes.off.into_iter().take(BURST_MAX).map(|pod| pods::delete(pod)));
        let burst = if changes.on.len() > 1 { pods::burst(&spec.template) } else { 1 };
        writes.extend(changes.on.into_iter().take(burst).map(|node| Write::Create(work.pod(node))));
        let is_used = |old: &ControllerRevision| {
            history::name(old) == history::name(&revision)
                || own.iter().any(|pod| pods::label(pod, HASH) == history::label(old, HASH))
        };
        writes.extend(history::trim(&revisions, spec.revision_history_limit, is_used));
    }
    writes.extend(work.status(collisions));
    writes
}

/// Those of a set's pods on one node that are to stay, and those that aren't.
type Sorted<'a> = (Vec<&'a Arc<Pod>>, Vec<&'a Arc<Pod>>);

impl<'a> Work<'a> {
    fn new(observed: &'a Observed, spec: &'a DaemonSetSpec, own: &[&'a Arc<Pod>], hash: &'a str) -> Self {
        let tolerations = nodes::tolerations(&observed.set);
        let fit =
            |node: &'a Arc<Node>| Some((node.metadata.name.as_deref()?, nodes::fit(&observed.set, &tolerations, node)));
        let nodes = observed.nodes.iter().filter_map(fit).collect();
        let mut pods: BTreeMap<&str, Vec<&Arc<Pod>>> = BTreeMap::new();
        for pod in own {
            pods.entry(nodes::of(pod)).or_default().push(pod);
        }
        for all in pods.values_mut() {
            all.sort_by_key(|pod| {
                let made = pod.metadata.creation_timestamp.as_ref().map(|time| time.0);
                (crate::node::node_of(pod).is_none(), made, pod.metadata.name.clone())
            });
        }
        Self { observed, spec, nodes, pods, hash }
    }

    fn is_new(&self, pod: &Pod) -> bool {
        pods::label(pod, HASH) == self.hash
    }

    fn is_up(&self, pod: &Pod) -> bool {
        is_available(pod, i64::from(self.spec.min_ready_seconds.unwrap_or(0)), self.observed.now)
    }

    /// Has a pod on each node that wants one, and no more than one.
    fn manage(&self) -> Changes<'a> {
        let (mut changes, surges) = (Changes::default(), self.bounds().0 > 0);
        for (node, fit) in &self.nodes {
            let pods = self.pods.get(node).map(Vec::as_slice).unwrap_or_default();
            let living = pods.iter().filter(|pod| !is_deleting(&pod.metadata)).copied();
            if *fit == Fit::Unfit {
                changes.off.extend(living);
                continue;
            }
            let (ended, running): Sorted<'_> = living.partition(|pod| has_ended(pod));
            changes.off.extend(ended.iter().filter(|pod| self.observed.now >= pods::ended_at(pod) + ENDED_STAYS));
            // D1: without a surge, its successor comes when the last one is gone.
            let is_free = if surges { running.is_empty() && ended.is_empty() } else { pods.is_empty() };
            if is_free && *fit == Fit::Wanted {
                changes.on.push(node);
            }
            changes.off.extend(if surges {
                self.beyond_surge(&running)
            } else {
                running.into_iter().skip(1).collect()
            });
        }
        // Nobody else ends a pod that was meant for a node that is gone before it got there.
        let strays = self.pods.iter().filter(|(node, _)| !self.nodes.contains_key(*node)).flat_map(|(_, pods)| pods);
        let strays = strays.filter(|pod| crate::node::node_of(pod).is_none() && !is_deleting(&pod.metadata));
        changes.off.extend(strays);
        changes
    }

    /// D1: of each kind, new and old, the oldest pod stays; the old one for as long as it serves and the new one doesn't.
    fn beyond_surge(&self, running: &[&'a Arc<Pod>]) -> Vec<&'a Arc<Pod>> {
        let (new, old): Sorted<'a> = running.iter().partition(|pod| self.is_new(pod));
        let mut off: Vec<_> = new.iter().skip(1).chain(old.iter().skip(1)).copied().collect();
        if let (Some(new), Some(old)) = (new.first(), old.first())
            && (ready_since(old).is_none() || self.is_up(new))
        {
            off.push(old);
        }
        off
    }

    /// The pod of a node. It gets there by its affinity: the scheduler binds it.
    fn pod(&self, node: &str) -> Value {
        let mut pod = pods::from_template::<DaemonSet>(&self.observed.set.metadata, Some(&self.spec.template));
        pod["metadata"]["labels"][HASH] = self.hash.into();
        if let Some(count) = self.observed.set.metadata.annotations.as_ref().and_then(|all| all.get(TEMPLATES)) {
            pod["metadata"]["labels"][TEMPLATE] = count.as_str().into();
        }
        let names = json!({"key": "metadata.name", "operator": "In", "values": [node]});
        pod["spec"]["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"] =
            json!({"nodeSelectorTerms": [{"matchFields": [names]}]});
        pod["spec"]["tolerations"] = json(&nodes::tolerations(&self.observed.set));
        pod
    }

    fn status(&self, collisions: i32) -> Option<Write> {
        let old = self.observed.set.status.clone().unwrap_or_default();
        let mut new = DaemonSetStatus {
            observed_generation: self.observed.set.metadata.generation,
            conditions: old.conditions.clone(),
            collision_count: (collisions > 0).then_some(collisions),
            ..DaemonSetStatus::default()
        };
        let (mut updated, mut available) = (0, 0);
        for (node, fit) in &self.nodes {
            let first = self.pods.get(node).and_then(|pods| pods.first());
            if *fit != Fit::Wanted {
                new.number_misscheduled += i32::from(first.is_some());
                continue;
            }
            new.desired_number_scheduled += 1;
            let Some(first) = first else { continue };
            new.current_number_scheduled += 1;
            new.number_ready += i32::from(ready_since(first).is_some());
            available += i32::from(self.is_up(first));
            updated += i32::from(self.is_new(first));
        }
        let some = |count: i32| (count > 0).then_some(count);
        new.updated_number_scheduled = some(updated);
        new.number_available = some(available);
        new.number_unavailable = some(new.desired_number_scheduled - available);
        if new == old {
            return None;
        }
        let mut changed = DaemonSet::clone(&self.observed.set);
        changed.status = Some(new);
        Some(Write::UpdateStatus(json(&changed)))
    }
}

/// Seconds until a ready pod counts as available, or one that ended may be replaced; the shell looks again then.
pub fn next_look(observed: &Observed) -> Option<i64> {
    let min_ready = i64::from(observed.set.spec.as_ref()?.min_ready_seconds.unwrap_or(0));
    let uid = observed.set.metadata.uid.as_deref()?;
    let own = || observed.pods.iter().filter(|pod| is_controlled_by(&pod.metadata, uid));
    let ended = own().filter(|pod| has_ended(pod) && !is_deleting(&pod.metadata));
    let replaced = ended.map(|pod| (pods::ended_at(pod) + ENDED_STAYS - observed.now).max(1));
    replaced.chain(pods::next_available(own(), min_ready, observed.now)).min()
}

/// What of a node decides whether pods may be there: a set looks at all its nodes again when it changes.
pub fn face(node: &Node) -> Value {
    let spec = node.spec.as_ref();
    json!([node.metadata.labels, spec.and_then(|spec| spec.taints.as_ref()), spec.and_then(|spec| spec.unschedulable)])
}

#[cfg(test)]
mod tests;
