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
//! Absences: nothing here says what the rules are; they are the oracle's, and its functions' where one node is concerned.
//! Checked by: fast/tests.rs; and each decision in a small cluster first counts anew all that it rests on.

#[cfg(test)]
mod allocations;
mod around;
mod class;
mod evict;
mod interner;
mod journal;
mod ledger;
mod mounting;
mod opinions;
mod order;
mod search;
mod show;
mod templates;
#[cfg(test)]
pub(crate) mod tests;
mod topology;
mod verdict;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use k8s_openapi::api::core::v1 as wire;

use self::class::{Class, Own};
pub use self::ledger::{Change, Resident};
use self::ledger::{Ledger, Record};
use self::search::{Found, Search};
use self::templates::Known;
use self::verdict::Verdict;
use crate::devices::{self, Devices};
use crate::failure::{Failure, Objection};
use crate::filter::Plugin;
use crate::labels::Labels;
use crate::node::{Node, NodeError};
use crate::oracle::{Decision, Scored};
use crate::pod::{Incoming, PodError, Refusal};
use crate::pod_affinity::{Namespaces, PodAffinity, Term};
use crate::ports::HostPort;
use crate::preemption::Budget;
use crate::profile::Profiles;
use crate::resources::{Load, Requests};
use crate::spread::{Constraint, SpreadDefaults};
use crate::volumes::{Mounts, News, Plan, Storage, Stored, StoredError};

/// Classes that are remembered, and verdicts of all of them together: two bytes each, three times.
const CLASSES_MAX: usize = 4096;
const VERDICTS_MAX: usize = 1 << 25;
/// Up to so many nodes and pods, every decision is audited: it takes microseconds there, and tests, models and simulations are
/// of this size.
const AUDITED_NODES_MAX: usize = 64;
const AUDITED_PODS_MAX: usize = 512;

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
    classes: Vec<Class>,
    numbers: Map<Arc<Wishes>, usize>,
    /// When each class was last asked for.
    used: Vec<u64>,
    decisions: u64,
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
        self.ledger.add_pod(wire, node)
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
        self.ledger.remove_pod(uid)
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

    /// What a pod wants; `None` if that can't be read.
    pub fn wishes(&mut self, pod: &wire::Pod, defaults: &SpreadDefaults) -> Option<Arc<Wishes>> {
        self.latest = Latest::default();
        let known = self.known_class(pod, defaults).or_else(|| self.read(pod, defaults).ok());
        known.map(|(_, wishes)| wishes)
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
        self.ledger.storage.set(stored)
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

    /// Decides where a pod goes, as [`crate::oracle::schedule`] does, but keeps no scores.
    ///
    /// # Errors
    /// [`Failure`] says why there is no node for it.
    pub fn schedule(&mut self, pod: &wire::Pod, defaults: &SpreadDefaults) -> Result<Decision, Failure> {
        self.decide(pod, defaults, |_| Vec::new())
    }

    /// The same, and why: with the scores of all feasible nodes.
    ///
    /// # Errors
    /// [`Failure`] says why there is no node for it.
    pub fn explain(&mut self, pod: &wire::Pod, defaults: &SpreadDefaults) -> Result<Decision, Failure> {
        self.decide(pod, defaults, |search| search.scored())
    }

    fn decide(
        &mut self,
        pod: &wire::Pod,
        defaults: &SpreadDefaults,
        scored: impl Fn(&mut Search<'_>) -> Vec<Scored>,
    ) -> Result<Decision, Failure> {
        self.latest.uid.clear();
        self.latest.kind = None;
        let (class, _) = match self.known_class(pod, defaults) {
            Some(known) => known,
            None => self.read(pod, defaults).map_err(Failure::Refused)?,
        };
        if self.ledger.node_count() == 0 {
            return Err(Failure::NoNodes);
        }
        let devices = self.want_devices(pod);
        let uid = pod.metadata.uid.as_deref().unwrap_or_default();
        let nominated = pod.status.as_ref().and_then(|status| status.nominated_node_name.as_deref());
        self.ledger.recycle();
        let class = &mut self.classes[class];
        class.catch_up(&mut self.ledger);
        let is_small = self.ledger.node_count() <= AUDITED_NODES_MAX && self.ledger.pod_count() <= AUDITED_PODS_MAX;
        if is_small {
            self.ledger.audit();
            class.audit(&mut self.ledger);
        }
        let nominated = nominated.and_then(|name| self.ledger.slot(name));
        let (wanted, devices, before) = match (self.ledger.want(pod, self.profiles.of(pod).filters), devices) {
            (Ok(wanted), Ok(devices)) => (wanted, devices, None),
            (Err(objection), _) | (_, Err(objection)) => (None, None, Some(objection)),
        };
        let own = Own { uid, room: self.ledger.room(uid), wanted: wanted.as_ref(), devices: devices.as_ref() };
        let start = &mut self.next_start;
        let (ledger, budgets, found) = (&mut self.ledger, &self.budgets, &mut self.found);
        let mut search = Search { ledger, class, budgets, found, own, nominated, out: 0 };
        let node = search.find(start, before)?;
        search.assert_room(node);
        let (node, evaluated) = (search.name(node), search.evaluated());
        Ok(Decision { node, evaluated, scored: scored(&mut search) })
    }

    /// The number of a pod's class and all that it wants, if one like it was read.
    fn known_class(&mut self, pod: &wire::Pod, defaults: &SpreadDefaults) -> Option<(usize, Arc<Wishes>)> {
        let (uid, node) = (pod.metadata.uid.as_ref()?, pod.spec.as_ref()?.node_name.as_ref());
        if uid.is_empty() || node.is_some_and(|node| !node.is_empty()) {
            return None;
        }
        let template = self.ledger.templates.find(pod)?;
        let known = &template.wishes;
        // Which resources are devices may be known better by now.
        if known.defaults != *defaults || !Arc::ptr_eq(&known.wishes.pod.profile, self.profiles.of(pod)) {
            return None;
        }
        self.latest.kind = Some((template.group, template.shape));
        self.latest.uid.push_str(uid);
        let (wishes, class) = (known.wishes.clone(), known.class);
        if Arc::ptr_eq(&self.classes[class].wishes, &known.essence) {
            self.decisions += 1;
            self.used[class] = self.decisions;
            return Some((class, wishes));
        }
        let essence = known.essence.clone();
        Some((self.class(essence), wishes))
    }

    /// The same by reading the pod, which is kept as an example.
    fn read(&mut self, pod: &wire::Pod, defaults: &SpreadDefaults) -> Result<(usize, Arc<Wishes>), Refusal> {
        let mut read = Incoming::read(pod, self.profiles.of(pod), defaults)?;
        read.forget_itself();
        let is_example = read.node_name.is_none() && pod.metadata.deletion_timestamp.is_none();
        let wishes = Arc::new(Wishes::new(read));
        let class = self.class(Arc::new(self.ledger.opinions.essence(&wishes)));
        if is_example {
            let essence = self.classes[class].wishes.clone();
            self.ledger.keep(pod, Known { defaults: defaults.clone(), wishes: wishes.clone(), essence, class });
        }
        Ok((class, wishes))
    }

    /// The number of the class of pods that want this.
    fn class(&mut self, wishes: Arc<Wishes>) -> usize {
        self.decisions += 1;
        if let Some(known) = self.numbers.get(&wishes).copied() {
            self.used[known] = self.decisions;
            return known;
        }
        let most = (VERDICTS_MAX / (self.ledger.node_count() + 1)).clamp(1, CLASSES_MAX);
        let oldest = self.used.iter().enumerate().min_by_key(|(_, used)| **used).map(|(number, _)| number);
        let number = match oldest {
            Some(oldest) if self.classes.len() >= most => {
                let old = self.classes[oldest].replace(wishes.clone());
                self.numbers.remove(&old);
                self.used[oldest] = self.decisions;
                oldest
            }
            _ => {
                self.classes.push(Class::new(wishes.clone()));
                self.used.push(self.decisions);
                self.classes.len() - 1
            }
        };
        self.numbers.insert(wishes, number);
        number
    }
}
