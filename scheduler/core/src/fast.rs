//! The fast scheduler: the oracle's decisions, from what earlier ones left behind.
//!
//! Problem. The oracle looks at hundreds of nodes anew for each pod, though little has changed since the pod before.
//! Idea.    Pods that want the same make a class. A class keeps what its filters and scores said of each node, and how
//!          many pods of the kinds that matter to it are in each domain. A journal of pods that came and went says what
//!          of that is out of date, and only that is looked at again.
//!
//! ```text
//!   nodes, pods ──► Ledger ──journal──► Class: verdicts by node ──┐
//!                     └── groups, shapes      sums by domain ─────┴──► Search ──► a node, or why there is none
//! ```
//! Invariants
//!   F1  Decisions, scores and reasons are those of [`crate::oracle`].
//!   F2  A pod costs what has changed since the last one of its class, and the nodes that are looked at.
//! Absences: nothing here says what the rules are; they are the oracle's, and its functions' where one node is concerned
//!           (but for [`usual`]).
//! Checked by: fast/tests.rs; and each decision in a small cluster first counts anew all that it rests on.

#[cfg(test)]
mod allocations;
mod around;
mod class;
mod classes;
mod deciding;
mod evict;
mod interner;
mod journal;
mod ledger;
mod mounting;
mod opinions;
mod order;
mod search;
mod show;
mod stock;
mod templates;
#[cfg(test)]
pub(crate) mod tests;
mod topology;
mod usual;
mod verdict;
mod weight;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use k8s_openapi::api::core::v1 as wire;

use self::classes::Classes;
pub use self::ledger::{Change, Resident};
use self::ledger::{Ledger, Record};
use self::search::Found;
use self::verdict::Verdict;
use crate::devices::{self, Devices};
use crate::failure::Objection;
use crate::filter::Plugin;
use crate::labels::Labels;
use crate::node::{Node, NodeError};
use crate::pod::{Incoming, PodError};
use crate::pod_affinity::{Namespaces, PodAffinity, Term};
use crate::ports::HostPort;
use crate::preemption::Budget;
use crate::profile::Profiles;
use crate::resources::{Load, Requests};
use crate::spread::Constraint;
use crate::volumes::{Mounts, News, Plan, Storage, Stored, StoredError};

/// Its keys are names that only the cluster's users choose, who could as well create more pods: hashes are quick, not strong.
type Map<K, V> = HashMap<K, V, foldhash::fast::RandomState>;

/// A node's place in all tables.
type Slot = u32;

/// What matters of a pod to those that look for company.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Group {
    pub(crate) namespace: String,
    pub(crate) labels: Labels,
    pub(crate) affinity: PodAffinity,
    pub(crate) terminating: bool,
}

/// What matters of a pod to its node.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Shape {
    pub(crate) priority: i32,
    pub(crate) requests: Requests,
    pub(crate) ports: Vec<HostPort>,
}

/// What all pods of a class want.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Wishes {
    /// Without what is one pod's own.
    pub(crate) pod: Incoming,
    pub(crate) hard: Vec<Constraint>,
    soft: Vec<Constraint>,
}

impl Wishes {
    pub(crate) fn new(mut pod: Incoming) -> Self {
        let (hard, soft) = std::mem::take(&mut pod.spread).into_iter().partition(Constraint::is_hard);
        Self { pod, hard, soft }
    }
}

/// A pod that has a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Seat<'a> {
    /// Its namespace.
    pub namespace: &'a str,
    /// Its name.
    pub name: &'a str,
    /// Whether it is being deleted.
    pub terminating: bool,
}

/// Nodes and the pods on them, ready for decisions.
///
/// Commands: [`Cluster::upsert_node`], [`Cluster::remove_node`], [`Cluster::add_pod`], [`Cluster::remove_pod`],
/// [`Cluster::nominate`]. A decision ([`Cluster::schedule`]) doesn't place the pod.
#[derive(Clone, Default)]
pub struct Cluster {
    ledger: Ledger,
    budgets: BTreeMap<String, Budget>,
    classes: Classes,
    next_start: usize,
    found: Found,
    profiles: Profiles,
    latest: Latest,
}

/// The pod that was decided on last, if one like it was known.
#[derive(Debug, Clone, Default)]
struct Latest {
    uid: String,
    /// The numbers of its group and its shape.
    kind: Option<(u32, u32)>,
}

impl Cluster {
    /// An empty cluster.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// An empty cluster whose pods are scheduled by these profiles.
    #[must_use]
    pub fn with_profiles(profiles: Profiles) -> Self {
        Self { profiles, ..Self::default() }
    }

    /// A node, if known.
    #[must_use]
    pub fn node(&self, name: &str) -> Option<&Node> {
        self.ledger.slot(name).map(|slot| self.ledger.node(slot))
    }

    /// How many nodes there are.
    #[must_use]
    pub fn node_count(&self) -> usize {
        self.ledger.node_count()
    }

    /// How many pods are on nodes.
    #[must_use]
    pub fn pod_count(&self) -> usize {
        self.ledger.pod_count()
    }

    /// All nodes, each with what its pods ask for.
    pub fn loads(&self) -> impl Iterator<Item = (&Node, &Load)> {
        self.ledger.nodes().map(|(slot, node)| (node, &self.ledger.site(slot).load))
    }

    /// A pod that has a node, if known.
    #[must_use]
    pub fn pod(&self, uid: &str) -> Option<Seat<'_>> {
        let record = self.ledger.pod_of(uid)?;
        let group = self.ledger.groups.get(record.group);
        Some(Seat { namespace: &group.namespace, name: &record.name, terminating: group.terminating })
    }

    /// The name of the node that a pod is on, whether that is known or not.
    #[must_use]
    pub fn place_of(&self, uid: &str) -> Option<&str> {
        self.ledger.pod_of(uid).map(|record| &*self.ledger.site(record.node).name)
    }

    /// What others see of a pod that has a node.
    #[must_use]
    pub fn resident(&self, uid: &str) -> Option<Resident> {
        self.ledger.pod_of(uid).map(|record| self.ledger.resident(record))
    }

    /// The node on which a pod that has none yet is to have room.
    #[must_use]
    pub fn nomination(&self, uid: &str) -> Option<&str> {
        self.ledger.nomination(uid).map(|name| &**name)
    }

    /// The uids of pods that are to have room on a node and are less important.
    #[must_use]
    pub fn outranked(&self, node: &str, priority: i32) -> Vec<String> {
        let Some(slot) = self.ledger.slot(node) else { return Vec::new() };
        let lower = |other: &&Record| self.ledger.shapes.get(other.shape).priority < priority;
        self.ledger.nominated(slot).iter().filter(lower).map(|other| other.uid.to_string()).collect()
    }

    /// A node came or changed.
    ///
    /// # Errors
    /// [`NodeError`] if it can't be read; what was known of it stays.
    pub fn upsert_node(&mut self, wire: &wire::Node) -> Result<(), NodeError> {
        self.ledger.upsert_node(wire)
    }

    /// A node went. Its pods are kept for when it comes back, until they go themselves.
    pub fn remove_node(&mut self, name: &str) {
        self.ledger.remove_node(name);
    }

    /// A pod is on a node; one that was known before is replaced. Returns what is new about it.
    ///
    /// # Errors
    /// [`PodError`] if it can't be read; what was known of it stays.
    pub fn add_pod(&mut self, wire: &wire::Pod, node: &str) -> Result<Change, PodError> {
        self.recycle();
        self.ledger.add_pod(wire, node)
    }

    /// Pods that come with a node and go again leave something behind, though nothing is ever decided.
    fn recycle(&mut self) {
        if self.ledger.recycle() {
            self.latest.kind = None;
        }
    }

    /// The pod that was just decided on goes to a node: [`Cluster::add_pod`], which needn't read it again.
    ///
    /// # Errors
    /// [`PodError`] if it can't be read.
    pub fn assume(&mut self, wire: &wire::Pod, node: &str) -> Result<Change, PodError> {
        match self.latest.kind.filter(|_| wire.metadata.uid.as_deref() == Some(&self.latest.uid)) {
            Some(kind) => Ok(self.ledger.add_like(wire, node, kind)),
            None => self.ledger.add_pod(wire, node),
        }
    }

    /// A pod went: what it was, if it was known.
    pub fn remove_pod(&mut self, uid: &str) -> Option<Resident> {
        let removed = self.ledger.remove_pod(uid);
        self.recycle();
        removed
    }

    /// A pod that has no node yet is to have room on this one, or on none.
    ///
    /// # Errors
    /// [`PodError`] if it can't be read; it is to have room nowhere then.
    pub fn nominate(&mut self, wire: &wire::Pod, node: Option<&str>) -> Result<(), PodError> {
        self.ledger.nominate(wire, node)
    }

    /// A pod isn't to have room anywhere. What it was to those that it kept away, unless it is on that node.
    pub fn remove_nomination(&mut self, uid: &str) -> Option<Resident> {
        self.ledger.remove_nomination(uid)
    }

    /// A namespace has these labels now, or is gone. Whether that is new.
    pub fn set_namespace(&mut self, name: &str, labels: Option<Labels>) -> bool {
        self.ledger.set_namespace(name, labels)
    }

    /// Labels of namespaces.
    #[must_use]
    pub fn namespaces(&self) -> &Namespaces {
        &self.ledger.namespaces
    }

    /// What others see of the pods on a node, each kind once.
    #[must_use]
    pub fn residents(&self, node: &str) -> Vec<Resident> {
        let Some(slot) = self.ledger.slot(node) else { return Vec::new() };
        let pods = self.ledger.site(slot).pods.iter().map(|pod| self.ledger.pod(*pod));
        let kinds: BTreeMap<(u32, Option<*const Mounts>), &Record> =
            pods.map(|pod| ((pod.group, pod.mounts.as_ref().map(Arc::as_ptr)), pod)).collect();
        kinds.into_values().map(|pod| self.ledger.resident(pod)).collect()
    }

    /// Keeps away from nodes what each of these is about: terms of pods that others must be far from.
    #[must_use]
    pub fn repelling(&self) -> Vec<&Term> {
        self.ledger.groups.in_use().flat_map(|group| &group.affinity.far).collect()
    }

    /// A disruption budget, by `namespace/name`, is as it is now, or gone.
    pub fn set_budget(&mut self, place: &str, budget: Option<Budget>) {
        self.ledger.epochs.budgets += 1;
        match budget {
            Some(budget) => self.budgets.insert(place.to_owned(), budget),
            None => self.budgets.remove(place),
        };
    }

    /// What is known of storage.
    #[must_use]
    pub fn storage(&self) -> &Storage {
        &self.ledger.storage
    }

    /// What is known of devices.
    #[must_use]
    pub fn devices(&self) -> &Devices {
        &self.ledger.devices
    }

    /// An object about devices is as it is now, or gone.
    ///
    /// # Errors
    /// [`devices::StoredError`] if it can't be read; what was known of it stays.
    pub fn set_devices(&mut self, stored: devices::Stored) -> Result<devices::News, devices::StoredError> {
        let is_class = matches!(stored, devices::Stored::Class(..));
        let news = self.ledger.devices.set(stored);
        if is_class {
            self.profiles.set_devices(&self.ledger.devices.resources().into_keys().collect());
        }
        news
    }

    /// The devices that a pod's claims ask for; `None` if there are none, or nobody is to ask.
    fn want_devices(&mut self, pod: &wire::Pod) -> Result<Option<devices::Wanted>, Objection> {
        let asks = self.profiles.of(pod).filters.ask(Plugin::DynamicResources);
        if asks { self.ledger.devices.want(pod) } else { Ok(None) }
    }

    /// An object about storage is as it is now, or gone. `None` if that isn't new.
    ///
    /// # Errors
    /// [`StoredError`] if it can't be read; what was known of it stays.
    pub fn set_storage(&mut self, stored: Stored) -> Result<Option<News>, StoredError> {
        self.ledger.set_storage(stored)
    }

    /// Promises a pod's claims what they need on its node; `None` if they have it.
    pub fn reserve(&mut self, pod: &wire::Pod, node: &str) -> Option<Plan> {
        let volumes = self.ledger.want(pod, self.profiles.of(pod).filters).ok()?;
        let devices = self.want_devices(pod).ok()?;
        if volumes.is_none() && devices.is_none() {
            return None;
        }
        let node = self.ledger.node(self.ledger.slot(node)?).clone();
        let mut plan = volumes.and_then(|wanted| self.ledger.storage.reserve(&wanted, &node)).unwrap_or_default();
        plan.devices = devices.map(|wanted| self.ledger.devices.reserve(&wanted, &node)).unwrap_or_default();
        (plan != Plan::default()).then_some(plan)
    }

    /// A plan won't be carried out.
    pub fn release(&mut self, plan: &Plan) {
        self.ledger.storage.release(plan);
        self.ledger.devices.release(&plan.devices);
    }

    /// The devices of a plan weren't made ready in time.
    pub fn give_up(&mut self, plan: &Plan) {
        self.ledger.devices.give_up(&plan.devices);
    }

    /// A copy without what is only remembered, which may be most of it.
    #[must_use]
    pub fn fork(&self) -> Self {
        let (ledger, budgets, profiles) = (self.ledger.clone(), self.budgets.clone(), self.profiles.clone());
        Self {
            ledger,
            budgets,
            profiles,
            classes: self.classes.successors(),
            next_start: self.next_start,
            ..Self::default()
        }
    }
}
