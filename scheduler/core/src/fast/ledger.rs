//! The ledger: nodes and the pods on them, with what is counted of them.
//!
//! Invariants
//!   L1  A node's load is the sum over its pods.
//!   L2  The journal has every pod that came to a node or went, as a member of its group.
//!   L3  What classes remember of nodes holds as long as the epochs do; of pods, as far as they have read the journal.

mod pods;

use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1 as wire;
use smallstr::SmallString;

use super::interner::Interner;
use super::journal::Journal;
use super::opinions::Opinions;
use super::order::{Place, Zones};
use super::stock::Stock;
use super::templates::Templates;
use super::topology::Topologies;
use super::{Group, Map, Shape, Slot};
use crate::devices::Devices;
use crate::images::Images;
use crate::labels::Labels;
use crate::node::{Node, NodeError};
use crate::order::zone;
use crate::pod_affinity::Namespaces;
use crate::resources::Load;
use crate::volumes::{Mounts, News, Storage, Stored, StoredError};

/// A pod's uid and its name. Those of a usual length lie within the record, so that a pod comes without an allocation.
type Uid = SmallString<[u8; 36]>;
type Name = SmallString<[u8; 64]>;

/// What is known of a node's name: the node, and pods that are on it whether it is there or not.
#[derive(Debug, Clone)]
pub(super) struct Site {
    pub(super) name: Arc<str>,
    pub(super) node: Option<(Node, Place)>,
    /// By their numbers, in no order.
    pub(super) pods: Vec<u32>,
    /// L1.
    pub(super) load: Load,
    /// Volumes that its pods have at most, and how many it takes at least: mostly there is no need to count them by drivers.
    pub(super) volumes: usize,
    pub(super) volumes_max: usize,
}

/// A pod that has a node, or is to have room on one.
#[derive(Debug, Clone)]
pub(super) struct Record {
    pub(super) uid: Uid,
    pub(super) name: Name,
    pub(super) node: Slot,
    pub(super) group: u32,
    pub(super) shape: u32,
    /// In seconds since 1970.
    pub(super) started: Option<i64>,
    pub(super) preempted: bool,
    pub(super) mounts: Option<Arc<Mounts>>,
}

impl Record {
    fn volumes(&self) -> usize {
        self.mounts.as_deref().map_or(0, Mounts::attachable)
    }
}

/// What others see of a pod on a node.
#[derive(Debug, Clone)]
pub struct Resident {
    pub(crate) group: Arc<Group>,
    pub(crate) shape: Arc<Shape>,
    pub(crate) mounts: Option<Arc<Mounts>>,
}

/// What is new about a pod; nothing if others see what they saw.
#[derive(Debug, Clone, Default)]
pub struct Change {
    /// What it was, if it was on a node.
    pub before: Option<Resident>,
    /// What it is, if it is on a node.
    pub after: Option<Resident>,
    /// Whether these are two nodes.
    pub moved: bool,
}

/// Counted up whenever something changes that a class can't catch up with.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Epochs {
    /// Nodes came, went, or have other labels or taints; or namespaces have other labels.
    pub(super) places: u64,
    /// Nodes have other images or offer something else.
    pub(super) offers: u64,
    /// Other pods may be evicted.
    pub(super) budgets: u64,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Ledger {
    sites: Vec<Site>,
    by_name: Map<Arc<str>, Slot>,
    free: Vec<Slot>,
    pods: Vec<Option<Record>>,
    by_uid: Map<Uid, u32>,
    free_pods: Vec<u32>,
    pub(super) groups: Interner<Group>,
    pub(super) opinions: Opinions,
    pub(super) shapes: Interner<Shape>,
    pub(super) journal: Journal,
    pub(super) epochs: Epochs,
    pub(super) topologies: Topologies,
    pub(super) templates: Templates,
    pub(super) namespaces: Namespaces,
    pub(super) images: Images,
    pub(super) storage: Storage,
    pub(super) devices: Devices,
    pub(super) stock: Stock,
    /// Where pods are that use a claim, by `namespace/name`.
    pub(super) users: Map<String, Vec<Slot>>,
    zones: Zones,
    /// Nodes in the order of visits, and the place of each in it.
    order: Arc<Vec<Slot>>,
    positions: Vec<u32>,
    /// Whether a node came or went since.
    stale: bool,
    nodes: usize,
    /// How many taints there are that would rather not have pods.
    pub(super) soft_taints: usize,
    nominated: BTreeMap<Slot, Vec<Record>>,
    /// Which node that is, by the pod's uid.
    nominations: Map<Uid, Slot>,
}

fn soft_taints(node: &Node) -> usize {
    node.taints.iter().filter(|taint| taint.is_soft()).count()
}

impl Ledger {
    pub(super) fn site(&self, node: Slot) -> &Site {
        &self.sites[node as usize]
    }

    /// A node that is in the order.
    pub(super) fn node(&self, node: Slot) -> &Node {
        match &self.site(node).node {
            Some((node, _)) => node,
            None => unreachable!("{} is no node", self.site(node).name),
        }
    }

    pub(super) fn slot(&self, name: &str) -> Option<Slot> {
        let slot = self.by_name.get(name).copied()?;
        self.site(slot).node.is_some().then_some(slot)
    }

    pub(super) fn node_count(&self) -> usize {
        self.nodes
    }

    pub(super) fn pod_count(&self) -> usize {
        self.by_uid.len()
    }

    pub(super) fn pod(&self, number: u32) -> &Record {
        match &self.pods[number as usize] {
            Some(record) => record,
            None => unreachable!("pod {number} is gone"),
        }
    }

    pub(super) fn pod_of(&self, uid: &str) -> Option<&Record> {
        self.by_uid.get(uid).map(|number| self.pod(*number))
    }

    /// All pods that are on nodes.
    pub(super) fn pods(&self) -> impl Iterator<Item = &Record> {
        self.pods.iter().flatten()
    }

    /// All that are to have room on some node, by nodes.
    pub(super) fn all_nominated(&self) -> impl Iterator<Item = &Record> {
        self.nominated.values().flatten()
    }

    /// The names of nodes in the order of visits, and in that which comes once a node came or went.
    pub(super) fn orders(&self) -> [Vec<&str>; 2] {
        let names = |slots: &[Slot]| slots.iter().map(|slot| &*self.site(*slot).name).collect();
        let next = self.zones.round_robin();
        [names(if self.stale { &next } else { &self.order }), names(&next)]
    }

    /// All nodes.
    pub(super) fn nodes(&self) -> impl Iterator<Item = (Slot, &Node)> {
        let nodes = self.sites.iter().zip(0..);
        nodes.filter_map(|(site, slot)| site.node.as_ref().map(|(node, _)| (slot, node)))
    }

    /// The topology of a label's key; [`NOWHERE`](super::topology::NOWHERE) if no node has it.
    pub(super) fn topology(&mut self, key: &str) -> usize {
        let nodes = self.sites.iter().zip(0..);
        let labels = nodes.filter_map(|(site, slot)| site.node.as_ref().map(|(node, _)| (slot, &node.labels)));
        self.topologies.of(key, labels)
    }

    /// The site of a name, a new one if there is none.
    fn site_of(&mut self, name: &str) -> Slot {
        if let Some(known) = self.by_name.get(name) {
            return *known;
        }
        let name: Arc<str> = name.into();
        let volumes_max = self.storage.surely_takes(&name);
        let site =
            Site { name: name.clone(), node: None, pods: Vec::new(), load: Load::default(), volumes: 0, volumes_max };
        let slot = match self.free.pop() {
            Some(slot) => {
                self.sites[slot as usize] = site;
                slot
            }
            None => {
                self.sites.push(site);
                Slot::try_from(self.sites.len() - 1).unwrap_or(Slot::MAX)
            }
        };
        self.by_name.insert(name, slot);
        slot
    }

    /// Forgets a site that has nothing any more.
    fn clear(&mut self, slot: Slot) {
        let site = self.site(slot);
        if site.node.is_none() && site.pods.is_empty() && !self.nominated.contains_key(&slot) {
            let name = site.name.clone();
            self.by_name.remove(&name);
            self.free.push(slot);
        }
    }

    /// A node came or changed.
    ///
    /// # Errors
    /// [`NodeError`] if it can't be read; what was known of it stays.
    pub(super) fn upsert_node(&mut self, wire: &wire::Node) -> Result<(), NodeError> {
        let node = Node::read(wire)?;
        let slot = self.site_of(&node.name);
        let known = self.sites[slot as usize].node.take();
        let place = match known {
            Some((before, place)) if before == node => {
                self.sites[slot as usize].node = Some((before, place));
                return Ok(());
            }
            Some((before, place)) => {
                let labels = before.labels != node.labels;
                if labels || before.taints != node.taints || before.unschedulable != node.unschedulable {
                    self.epochs.places += 1;
                }
                self.epochs.offers += 1;
                self.soft_taints -= soft_taints(&before);
                self.images.remove(&node.name, before.images.iter().map(|(image, _)| image.as_str()));
                self.move_zone(slot, place, &node)
            }
            None => {
                self.epochs.places += 1;
                self.stale = true;
                self.nodes += 1;
                self.zones.add(slot, zone(&node.labels))
            }
        };
        self.soft_taints += soft_taints(&node);
        self.images.add(&node.name, node.images.iter().map(|(image, bytes)| (image.as_str(), *bytes)));
        self.topologies.set(slot, Some(&node.labels));
        self.sites[slot as usize].node = Some((node, place));
        Ok(())
    }

    fn move_zone(&mut self, slot: Slot, place: Place, node: &Node) -> Place {
        let zone = zone(&node.labels);
        if self.zones.name(&place) == Some(&zone) {
            return place;
        }
        self.zones.remove(&place);
        self.zones.add(slot, zone)
    }

    /// A node went. Its pods are kept for when it comes back, until they go themselves.
    pub(super) fn remove_node(&mut self, name: &str) {
        let Some(slot) = self.slot(name) else { return };
        let Some((node, place)) = self.sites[slot as usize].node.take() else { return };
        self.zones.remove(&place);
        self.images.remove(name, node.images.iter().map(|(image, _)| image.as_str()));
        self.topologies.set(slot, None);
        self.soft_taints -= soft_taints(&node);
        self.nodes -= 1;
        self.stale = true;
        self.epochs.places += 1;
        self.clear(slot);
    }

    /// A namespace has these labels now, or is gone. Whether that is new.
    pub(super) fn set_namespace(&mut self, name: &str, labels: Option<Labels>) -> bool {
        let is_new = self.namespaces.set(name, labels);
        self.epochs.places += u64::from(is_new);
        is_new
    }

    /// [`Storage::set`].
    ///
    /// # Errors
    /// [`StoredError`] if the object can't be read.
    pub(super) fn set_storage(&mut self, stored: Stored) -> Result<Option<News>, StoredError> {
        let limited = self.storage.limited_by(&stored);
        let news = self.storage.set(stored);
        for (name, slot) in limited.iter().filter_map(|name| self.by_name.get_key_value(name.as_str())) {
            self.sites[*slot as usize].volumes_max = self.storage.surely_takes(name);
        }
        news
    }

    /// Nodes in the order of visits.
    pub(super) fn order(&mut self) -> Arc<Vec<Slot>> {
        if self.stale {
            let order = self.zones.round_robin();
            self.positions = vec![u32::MAX; self.sites.len()];
            for (slot, position) in order.iter().zip(0..) {
                self.positions[*slot as usize] = position;
            }
            self.order = Arc::new(order);
            self.stale = false;
        }
        self.order.clone()
    }

    /// Where a node is in the order, if it is.
    pub(super) fn position(&self, slot: Slot) -> Option<usize> {
        self.positions.get(slot as usize).filter(|position| **position != u32::MAX).map(|position| *position as usize)
    }

    /// Gives numbers that nobody uses any more to others. To be called between decisions. Whether it gave any.
    pub(super) fn recycle(&mut self) -> bool {
        let (shapes, groups) = (self.shapes.recycle(), self.groups.recycle());
        let topologies = self.topologies.are_stale(self.nodes);
        if topologies {
            self.topologies = Topologies::among(self.nodes().map(|(_, node)| &node.labels));
        }
        if groups || topologies {
            self.opinions = Opinions::of(self.groups.values());
            self.epochs.places += 1;
        }
        shapes || groups || topologies
    }
}
