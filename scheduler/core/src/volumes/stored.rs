//! Objects about storage, as far as they matter to where pods go.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use api::quantity::{Quantity, QuantityError};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, TopologySelectorTerm};
use k8s_openapi::api::storage::v1::{CSIDriver, CSINode, CSIStorageCapacity, StorageClass, VolumeAttachment};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as WireQuantity;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::affinity::Required;
use crate::labels::{Labels, Selector, SelectorError};
use crate::node::Node;

/// The name of an object's class, where it was before there was a field for it.
const OLD_CLASS: &str = "volume.beta.kubernetes.io/storage-class";
/// A claim's mark that both sides are bound.
const BIND_COMPLETED: &str = "pv.kubernetes.io/bind-completed";
/// A claim's node, where its volume is to be made.
const SELECTED_NODE: &str = "volume.kubernetes.io/selected-node";
/// Labels that say where a node or a volume is.
pub(super) const ZONES: [&str; 4] = [
    "failure-domain.beta.kubernetes.io/zone",
    "failure-domain.beta.kubernetes.io/region",
    "topology.kubernetes.io/zone",
    "topology.kubernetes.io/region",
];

/// An object as it is now, by its name or `namespace/name`, unless it is gone.
#[derive(Debug)]
pub enum Stored {
    /// A claim.
    Claim(String, Option<Box<PersistentVolumeClaim>>),
    /// A volume.
    Volume(String, Option<Box<PersistentVolume>>),
    /// A class of volumes.
    Class(String, Option<Box<StorageClass>>),
    /// What a node takes of each driver.
    Node(String, Option<Box<CSINode>>),
    /// A driver.
    Driver(String, Option<Box<CSIDriver>>),
    /// How much room there is for volumes.
    Capacity(String, Option<Box<CSIStorageCapacity>>),
    /// That a volume is attached to a node.
    Attachment(String, Option<Box<VolumeAttachment>>),
}

impl Stored {
    /// Its name or `namespace/name`.
    #[must_use]
    pub fn place(&self) -> &str {
        match self {
            Self::Claim(place, _)
            | Self::Volume(place, _)
            | Self::Class(place, _)
            | Self::Node(place, _)
            | Self::Driver(place, _)
            | Self::Capacity(place, _)
            | Self::Attachment(place, _) => place,
        }
    }
}

impl fmt::Display for Stored {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = match self {
            Self::Claim(..) => "claim",
            Self::Volume(..) => "volume",
            Self::Class(..) => "storage class",
            Self::Node(..) => "CSI node",
            Self::Driver(..) => "CSI driver",
            Self::Capacity(..) => "storage capacity",
            Self::Attachment(..) => "volume attachment",
        };
        write!(out, "{kind} {}", self.place())
    }
}

/// Why one can't be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum StoredError {
    /// An amount.
    #[error("amount of storage: {0}")]
    Quantity(#[from] QuantityError),
    /// A selector.
    #[error("selector: {0}")]
    Selector(#[from] SelectorError),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Claim {
    pub(super) uid: String,
    /// Of the object, for writes that nothing may come between.
    pub(super) version: u64,
    pub(super) class: String,
    /// The name of its volume; empty if it has none.
    pub(super) volume: String,
    pub(super) is_bound: bool,
    pub(super) is_lost: bool,
    pub(super) is_going: bool,
    pub(super) modes: Vec<String>,
    pub(super) is_block: bool,
    pub(super) attributes: String,
    pub(super) size: Option<Quantity>,
    pub(super) selector: Selector,
    /// Where its volume is being made.
    pub(super) node: Option<String>,
    /// The uid of what controls it.
    pub(super) owner: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Volume {
    pub(super) uid: String,
    pub(super) version: u64,
    pub(super) class: String,
    pub(super) capacity: Quantity,
    pub(super) modes: Vec<String>,
    pub(super) is_block: bool,
    pub(super) attributes: String,
    pub(super) is_going: bool,
    pub(super) is_available: bool,
    pub(super) labels: Labels,
    /// `namespace/name` of the claim that it is for, and its uid if that is known.
    pub(super) claim: Option<(String, Option<String>)>,
    pub(super) nodes: Option<Required>,
    /// Its driver and what that calls it.
    pub(super) handle: Option<(String, String)>,
    /// Labels that nodes must have as well, with one of these values.
    pub(super) zones: Vec<(String, BTreeSet<String>)>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Class {
    /// Whether volumes are bound once a pod needs them.
    pub(super) waits: bool,
    pub(super) provisioner: String,
    topologies: Vec<Vec<(String, Vec<String>)>>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Capacity {
    pub(super) class: String,
    pub(super) most: Option<Quantity>,
    pub(super) nodes: Selector,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Attachment {
    pub(super) node: String,
    pub(super) driver: String,
    pub(super) volume: Option<String>,
}

fn amount(list: Option<&BTreeMap<String, WireQuantity>>) -> Result<Option<Quantity>, QuantityError> {
    list.and_then(|list| list.get("storage")).map(|quantity| quantity.0.parse()).transpose()
}

fn annotation(metadata: &ObjectMeta, key: &str) -> Option<String> {
    metadata.annotations.as_ref()?.get(key).cloned()
}

fn class(metadata: &ObjectMeta, field: Option<&String>) -> String {
    annotation(metadata, OLD_CLASS).or_else(|| field.cloned()).unwrap_or_default()
}

/// Later objects have higher ones: KEP-5504.
fn version(metadata: &ObjectMeta) -> u64 {
    metadata.resource_version.as_deref().and_then(|version| version.parse().ok()).unwrap_or(0)
}

impl Claim {
    pub(super) fn read(wire: &PersistentVolumeClaim) -> Result<Self, StoredError> {
        let (metadata, spec) = (&wire.metadata, wire.spec.clone().unwrap_or_default());
        let volume = spec.volume_name.unwrap_or_default();
        let owner = metadata.owner_references.iter().flatten().find(|owner| owner.controller == Some(true));
        Ok(Self {
            uid: metadata.uid.clone().unwrap_or_default(),
            version: version(metadata),
            class: class(metadata, spec.storage_class_name.as_ref()),
            is_bound: !volume.is_empty() && annotation(metadata, BIND_COMPLETED).is_some(),
            volume,
            is_lost: wire.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Lost"),
            is_going: metadata.deletion_timestamp.is_some(),
            modes: spec.access_modes.unwrap_or_default(),
            is_block: spec.volume_mode.as_deref() == Some("Block"),
            attributes: spec.volume_attributes_class_name.unwrap_or_default(),
            size: amount(spec.resources.as_ref().and_then(|resources| resources.requests.as_ref()))?,
            selector: match &spec.selector {
                Some(selector) => Selector::read(Some(selector))?,
                None => Selector::All(Vec::new()),
            },
            node: annotation(metadata, SELECTED_NODE),
            owner: owner.map(|owner| owner.uid.clone()),
        })
    }
}

impl Volume {
    pub(super) fn read(wire: &PersistentVolume) -> Result<Self, StoredError> {
        let (metadata, spec) = (&wire.metadata, wire.spec.clone().unwrap_or_default());
        let migrated = super::migrated::of_volume(&spec);
        let claim = |claim: k8s_openapi::api::core::v1::ObjectReference| {
            let place = format!("{}/{}", claim.namespace.unwrap_or_default(), claim.name.unwrap_or_default());
            (place, claim.uid.filter(|uid| !uid.is_empty()))
        };
        let labels = metadata.labels.clone().unwrap_or_default();
        Ok(Self {
            uid: metadata.uid.clone().unwrap_or_default(),
            version: version(metadata),
            class: class(metadata, spec.storage_class_name.as_ref()),
            capacity: amount(spec.capacity.as_ref())?.unwrap_or(Quantity::ZERO),
            modes: spec.access_modes.unwrap_or_default(),
            is_block: spec.volume_mode.as_deref() == Some("Block"),
            attributes: spec.volume_attributes_class_name.unwrap_or_default(),
            is_going: metadata.deletion_timestamp.is_some(),
            is_available: wire.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Available"),
            zones: ZONES.iter().filter_map(|key| Some(((*key).to_owned(), zones(labels.get(*key)?)?))).collect(),
            labels,
            claim: spec.claim_ref.map(claim),
            nodes: spec.node_affinity.and_then(|affinity| affinity.required).as_ref().map(Required::terms),
            handle: spec.csi.map(|csi| (csi.driver, csi.volume_handle)).or(migrated),
        })
    }

    /// Whether a node can reach it.
    pub(super) fn is_near(&self, node: &Node) -> bool {
        // Upstream shows the node's labels alone, not its name.
        self.nodes.as_ref().is_none_or(|nodes| nodes.matches("", &node.labels))
    }
}

/// A volume in several zones has them all in one label; one that can't be read doesn't count.
fn zones(value: &str) -> Option<BTreeSet<String>> {
    let zones: BTreeSet<String> = value.split("__").map(|zone| zone.trim().to_owned()).collect();
    (!zones.contains("")).then_some(zones)
}

impl Class {
    pub(super) fn read(wire: &StorageClass) -> Self {
        let term = |term: &TopologySelectorTerm| {
            let labels = term.match_label_expressions.iter().flatten();
            labels.map(|label| (label.key.clone(), label.values.clone())).collect()
        };
        Self {
            waits: wire.volume_binding_mode.as_deref() == Some("WaitForFirstConsumer"),
            provisioner: wire.provisioner.clone(),
            topologies: wire.allowed_topologies.iter().flatten().map(term).collect(),
        }
    }

    /// Whether volumes can be made for a node with these labels.
    pub(super) fn reaches(&self, labels: &Labels) -> bool {
        let has = |(key, values): &(String, Vec<String>)| labels.get(key).is_some_and(|value| values.contains(value));
        self.topologies.is_empty() || self.topologies.iter().any(|term| !term.is_empty() && term.iter().all(has))
    }
}

/// How many volumes of each driver a node takes, for those that say so.
pub(super) fn limits(wire: &CSINode) -> Arc<BTreeMap<String, i64>> {
    let limit = |driver: &k8s_openapi::api::storage::v1::CSINodeDriver| {
        Some((driver.name.clone(), i64::from(driver.allocatable.as_ref()?.count?)))
    };
    Arc::new(wire.spec.drivers.iter().filter_map(limit).collect())
}

impl Capacity {
    pub(super) fn read(wire: &CSIStorageCapacity) -> Result<Self, StoredError> {
        // The largest volume is the more exact figure.
        let most = wire.maximum_volume_size.as_ref().or(wire.capacity.as_ref());
        Ok(Self {
            class: wire.storage_class_name.clone(),
            most: most.map(|most| most.0.parse()).transpose()?,
            nodes: Selector::read(wire.node_topology.as_ref())?,
        })
    }
}

impl Attachment {
    pub(super) fn read(wire: &VolumeAttachment) -> Self {
        let spec = &wire.spec;
        Self {
            node: spec.node_name.clone(),
            driver: spec.attacher.clone(),
            volume: spec.source.persistent_volume_name.clone(),
        }
    }
}
