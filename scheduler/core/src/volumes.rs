//! Volumes: what a pod's claims and disks say about where it may go.
//!
//! Problem. A pod's data may be on one node or in one zone, or is made where the pod goes; a node takes so many volumes,
//!          and some volumes take one pod.
//! Idea.    What a pod mounts is looked up once, before any node is ([`Wanted`]); each node is then asked about that
//!          alone. Once a node is chosen, the pod's claims are promised volumes ([`Plan`]) that others don't get.
//!
//! ```text
//!   objects ──► Storage ──want──► Wanted ──fits──► a node, or why not
//!                  ▲                 └────reserve──► Plan ──► written, and bound by others; then the pod is bound
//!                  └───────────release, if it isn't─────┘
//! ```
//! Invariants
//!   V1  A volume is promised to one claim at most.
//! Checked by: volumes/tests.rs, fast/tests.rs.
//! Source: scheduler plugins `volumerestrictions`, `nodevolumelimits`, `volumebinding`, `volumezone`; component-helpers
//! `storage/volume`.

mod migrated;
mod storage;
mod stored;
#[cfg(test)]
mod tests;
mod wanted;

use std::sync::Arc;

use k8s_openapi::api::core::v1::{Pod, Volume as Wire};

pub use self::storage::{News, ObjectRef, Plan, Promise, Storage};
pub use self::stored::{Stored, StoredError};
pub use self::wanted::{Lacks, Owner, Unfit, Wanted};

/// What a pod mounts, as far as it matters to where pods go.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Mounts {
    claims: Vec<Mounted>,
    disks: Vec<Disk>,
    /// Disks that drivers attach though no claim names them.
    migrated: Vec<storage::Handle>,
}

/// A claim of the pod's namespace.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Mounted {
    name: String,
    /// Whether it comes and goes with the pod.
    is_ephemeral: bool,
}

/// A disk that not all pods can have at once.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Disk {
    place: Place,
    /// Those who only read it can share it.
    is_shared: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
enum Place {
    Gce(String),
    Ebs(String),
    Iscsi(String),
    Rbd { monitors: Vec<String>, pool: String, image: String },
}

impl Mounts {
    /// Reads what a pod mounts; `None` if it doesn't matter to anybody.
    #[must_use]
    pub fn read(pod: &Pod) -> Option<Arc<Self>> {
        let mut mounts = Self::default();
        for volume in pod.spec.as_ref()?.volumes.iter().flatten() {
            if let Some(claim) = &volume.persistent_volume_claim {
                mounts.claims.push(Mounted { name: claim.claim_name.clone(), is_ephemeral: false });
            } else if volume.ephemeral.is_some() {
                let pod = pod.metadata.name.as_deref().unwrap_or_default();
                mounts.claims.push(Mounted { name: format!("{pod}-{}", volume.name), is_ephemeral: true });
            } else {
                mounts.disks.extend(Disk::read(volume));
                mounts.migrated.extend(migrated::of_pod(volume));
            }
        }
        (mounts != Self::default()).then(|| Arc::new(mounts))
    }

    /// The names of its claims.
    pub fn claims(&self) -> impl Iterator<Item = &str> {
        self.claims.iter().map(|claim| claim.name.as_str())
    }

    /// The names of those that others may mount as well.
    pub(crate) fn lasting(&self) -> impl Iterator<Item = &str> {
        self.claims.iter().filter(|claim| !claim.is_ephemeral).map(|claim| claim.name.as_str())
    }

    /// How many volumes drivers attach for it, at most.
    pub(crate) fn attachable(&self) -> usize {
        self.claims.len() + self.migrated.len()
    }

    /// Whether there are disks that not all pods can have at once.
    pub(crate) fn has_disks(&self) -> bool {
        !self.disks.is_empty()
    }

    /// VolumeRestrictions: whether a pod with these may be in the way of another one, perhaps of the same namespace.
    pub(crate) fn conflicts(&self, other: &Self, is_same_namespace: bool) -> bool {
        is_same_namespace && self.lasting().any(|claim| other.lasting().any(|one| one == claim))
            || self.disks.iter().any(|disk| other.disks.iter().any(|one| one.conflicts(disk)))
    }
}

impl Disk {
    fn read(volume: &Wire) -> Option<Self> {
        if let Some(disk) = &volume.gce_persistent_disk {
            return Some(Self {
                place: Place::Gce(disk.pd_name.clone()),
                is_shared: disk.read_only.unwrap_or_default(),
            });
        }
        if let Some(disk) = &volume.aws_elastic_block_store {
            return Some(Self { place: Place::Ebs(disk.volume_id.clone()), is_shared: false });
        }
        if let Some(disk) = &volume.iscsi {
            return Some(Self { place: Place::Iscsi(disk.iqn.clone()), is_shared: disk.read_only.unwrap_or_default() });
        }
        let disk = volume.rbd.as_ref()?;
        let (pool, image) = (disk.pool.clone().unwrap_or_else(|| "rbd".to_owned()), disk.image.clone());
        let place = Place::Rbd { monitors: disk.monitors.clone(), pool, image };
        Some(Self { place, is_shared: disk.read_only.unwrap_or_default() })
    }

    /// Whether the two can't be on one node.
    fn conflicts(&self, other: &Self) -> bool {
        let is_same = match (&self.place, &other.place) {
            (
                Place::Rbd { monitors, pool, image },
                Place::Rbd { monitors: others, pool: other_pool, image: other_image },
            ) => pool == other_pool && image == other_image && monitors.iter().any(|one| others.contains(one)),
            (one, other) => one == other,
        };
        is_same && !(self.is_shared && other.is_shared)
    }
}
