//! What is known of storage, and what was promised of it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::stored::{Attachment, Capacity, Claim, Class, Stored, StoredError, Volume, limits};
use super::wanted::Wanted;
use super::{Mounts, migrated};
use crate::devices::Allocation;
use crate::filter::Plugin;
use crate::node::Node;

/// What a driver calls a volume, and the driver.
pub(super) type Handle = (String, String);

/// An object as it was when something was decided about it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObjectRef {
    /// Its name, or `namespace/name`.
    pub place: String,
    /// Its uid.
    pub uid: String,
    /// Its `resourceVersion`: whoever writes it says that it is still this one.
    pub version: u64,
}

/// A volume for a claim.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Promise {
    /// The volume.
    pub volume: ObjectRef,
    /// The claim.
    pub claim: ObjectRef,
    /// Whether it was somebody else who said that they belong together.
    pub is_prebound: bool,
}

/// What is to be written before a pod can be bound to its node; and what is about volumes, bound by whoever looks after them.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Plan {
    /// Volumes that are there, each for a claim.
    pub promises: Vec<Promise>,
    /// Claims whose volumes are made where the pod goes.
    pub provisions: Vec<ObjectRef>,
    /// Claims that get devices.
    pub devices: Vec<Allocation>,
}

impl Plan {
    /// The claims of volumes that it is about, by `namespace/name`.
    pub fn claims(&self) -> impl Iterator<Item = &str> {
        let promised = self.promises.iter().map(|promise| &promise.claim);
        promised.chain(&self.provisions).map(|claim| claim.place.as_str())
    }
}

/// Claims, volumes and all that is said about them.
#[derive(Debug, Clone, Default)]
pub struct Storage {
    claims: BTreeMap<String, Arc<Claim>>,
    pub(super) volumes: BTreeMap<String, Arc<Volume>>,
    pub(super) classes: BTreeMap<String, Arc<Class>>,
    limits: BTreeMap<String, Arc<BTreeMap<String, i64>>>,
    /// Drivers that tell how much room there is.
    measured: BTreeSet<String>,
    capacities: BTreeMap<String, Capacity>,
    attachments: BTreeMap<String, Attachment>,
    /// The names of attachments, by node.
    attached: BTreeMap<String, BTreeSet<String>>,
    /// V1: volumes whose objects don't show yet for which claim they are.
    promised: Promises,
    /// Claims whose objects don't show yet on which node their volumes are made.
    selected: Promises,
}

/// What is about to be written into objects, by their places: holds as long as they have the version that it was decided
/// for. Whoever writes says that version, so that the next one shows the promise or says that it can't be kept.
#[derive(Debug, Clone, Default)]
struct Promises(BTreeMap<String, (u64, String)>);

impl Promises {
    fn make(&mut self, object: &ObjectRef, what: &str) {
        self.0.insert(object.place.clone(), (object.version, what.to_owned()));
    }

    fn get(&self, place: &str) -> Option<&str> {
        self.0.get(place).map(|(_, what)| what.as_str())
    }

    /// The object has this version now, or is gone.
    fn check(&mut self, place: &str, version: Option<u64>) {
        if self.0.get(place).is_some_and(|(known, _)| version != Some(*known)) {
            self.0.remove(place);
        }
    }
}

/// What is new about storage, as far as it may give nodes to pods.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum News {
    /// Nothing that helps anybody.
    Useless,
    /// A claim came or is another now, which concerns only those who mount it.
    Claim {
        /// Whether it came.
        is_new: bool,
    },
    /// A volume came or is another now.
    Volume {
        /// Whether there was none in these zones.
        is_elsewhere: bool,
    },
    /// A class of volumes came.
    Class {
        /// Whether these are bound once a pod needs them.
        waits: bool,
    },
    /// Volumes of a class can be made in other places.
    Reach,
    /// A node says what it takes of which drivers.
    Node {
        /// Whether it didn't before.
        is_new: bool,
        /// Whether that is more than before.
        takes_more: bool,
    },
    /// There is room for larger volumes.
    Room,
    /// A volume was taken from a node.
    Detached,
}

impl News {
    /// Whether a plugin may think otherwise then.
    #[must_use]
    pub fn concerns(self, plugin: Plugin) -> bool {
        match plugin {
            Plugin::VolumeBinding => !matches!(self, Self::Useless | Self::Detached | Self::Node { is_new: false, .. }),
            Plugin::VolumeZone => {
                matches!(self, Self::Claim { .. } | Self::Volume { is_elsewhere: true } | Self::Class { waits: true })
            }
            Plugin::NodeVolumeLimits => {
                matches!(self, Self::Claim { is_new: true } | Self::Node { takes_more: true, .. } | Self::Detached)
            }
            Plugin::VolumeRestrictions => self == Self::Claim { is_new: true },
            _ => false,
        }
    }
}

/// An object as it was and as it is, if that isn't the same.
type Change<T> = Option<(Option<T>, Option<T>)>;

fn put<T: PartialEq + Clone>(known: &mut BTreeMap<String, T>, key: String, new: Option<T>) -> Change<T> {
    let old = known.remove(&key);
    new.iter().for_each(|new| {
        known.insert(key.clone(), new.clone());
    });
    (old != new).then_some((old, new))
}

/// Beyond upstream: a driver that a node doesn't limit any more counts as well.
fn takes_more(before: &BTreeMap<String, i64>, after: &BTreeMap<String, i64>) -> bool {
    after.iter().any(|(driver, count)| *count > before.get(driver).copied().unwrap_or(0))
        || before.keys().any(|driver| !after.contains_key(driver))
}

fn is_larger(before: &Capacity, after: &Capacity) -> bool {
    let size = |capacity: &Capacity| capacity.most.map(|most| most.value());
    size(after) > size(before)
}

impl Storage {
    /// An object is as it is now, or gone. `None` if that isn't new.
    ///
    /// # Errors
    /// [`StoredError`] if it can't be read; what was known of it stays.
    pub fn set(&mut self, stored: Stored) -> Result<Option<News>, StoredError> {
        Ok(match stored {
            Stored::Claim(place, claim) => {
                let claim = claim.map(|claim| Claim::read(&claim)).transpose()?;
                self.selected.check(&place, claim.as_ref().map(|claim| claim.version));
                put(&mut self.claims, place, claim.map(Arc::new)).map(|change| match change {
                    (_, None) => News::Useless,
                    (old, Some(_)) => News::Claim { is_new: old.is_none() },
                })
            }
            Stored::Volume(name, volume) => {
                let volume = volume.map(|volume| Volume::read(&volume)).transpose()?;
                self.promised.check(&name, volume.as_ref().map(|volume| volume.version));
                put(&mut self.volumes, name, volume.map(Arc::new)).map(|change| match change {
                    (_, None) => News::Useless,
                    (old, Some(new)) => News::Volume { is_elsewhere: old.is_none_or(|old| old.zones != new.zones) },
                })
            }
            Stored::Class(name, class) => {
                let class = class.map(|class| Arc::new(Class::read(&class)));
                put(&mut self.classes, name, class).map(|change| match change {
                    (_, None) => News::Useless,
                    (None, Some(new)) => News::Class { waits: new.waits },
                    (Some(_), Some(_)) => News::Reach,
                })
            }
            Stored::Node(name, node) => {
                put(&mut self.limits, name, node.map(|node| limits(&node))).map(|(old, new)| News::Node {
                    is_new: old.is_none(),
                    takes_more: takes_more(&old.unwrap_or_default(), &new.unwrap_or_default()),
                })
            }
            Stored::Driver(name, driver) => match driver.and_then(|driver| driver.spec.storage_capacity) {
                Some(true) => self.measured.insert(name).then_some(News::Useless),
                // Upstream listens to this, but mistakes whom it helps.
                _ => self.measured.remove(&name).then_some(News::Room),
            },
            Stored::Capacity(place, capacity) => {
                let capacity = capacity.map(|capacity| Capacity::read(&capacity)).transpose()?;
                put(&mut self.capacities, place, capacity).map(|change| match change {
                    (None, Some(_)) => News::Room,
                    (Some(old), Some(new)) if is_larger(&old, &new) => News::Room,
                    _ => News::Useless,
                })
            }
            Stored::Attachment(name, attachment) => self.attach(name, attachment.map(|a| Attachment::read(&a))),
        })
    }

    fn attach(&mut self, name: String, attachment: Option<Attachment>) -> Option<News> {
        if let Some(old) = self.attachments.get(&name)
            && let Some(names) = self.attached.get_mut(&old.node)
        {
            names.remove(&name);
            if names.is_empty() {
                self.attached.remove(&old.node);
            }
        }
        if let Some(new) = &attachment {
            self.attached.entry(new.node.clone()).or_default().insert(name.clone());
        }
        let change = put(&mut self.attachments, name, attachment)?;
        Some(if change.0.is_some() { News::Detached } else { News::Useless })
    }

    pub(super) fn claim(&self, namespace: &str, name: &str) -> Option<&Arc<Claim>> {
        self.claims.get(&format!("{namespace}/{name}"))
    }

    /// The claim that a volume is for, and its uid if that is known: V1.
    pub(super) fn claimant<'a>(&'a self, name: &str, volume: &'a Volume) -> Option<(&'a str, Option<&'a str>)> {
        let shown = volume.claim.as_ref().map(|(place, uid)| (place.as_str(), uid.as_deref()));
        shown.or_else(|| self.promised.get(name).map(|place| (place, None)))
    }

    /// `namespace/name` of the claim that a volume is for.
    #[must_use]
    pub fn claim_of(&self, volume: &str) -> Option<&str> {
        self.claimant(volume, self.volumes.get(volume)?).map(|(place, _)| place)
    }

    /// Where a claim's volume is being made.
    pub(super) fn selected<'a>(&'a self, place: &str, claim: &'a Claim) -> Option<&'a str> {
        self.selected.get(place).or(claim.node.as_deref())
    }

    /// How many volumes of each driver a node takes; `None` if it doesn't say.
    pub(super) fn limits(&self, node: &str) -> Option<&BTreeMap<String, i64>> {
        self.limits.get(node).map(|limits| &**limits).filter(|limits| !limits.is_empty())
    }

    /// How many volumes the pods of a node may surely have, whatever their drivers and whichever are attached already.
    pub(crate) fn surely_takes(&self, node: &str) -> usize {
        let Some(least) = self.limits(node).and_then(|limits| limits.values().min()) else { return usize::MAX };
        usize::try_from(*least).unwrap_or(0).saturating_sub(self.attached.get(node).map_or(0, BTreeSet::len))
    }

    /// The nodes of which [`Storage::surely_takes`] may say something else once an object is set.
    pub(crate) fn limited_by(&self, stored: &Stored) -> Vec<String> {
        match stored {
            Stored::Node(name, _) => vec![name.clone()],
            Stored::Attachment(name, new) => {
                let old = self.attachments.get(name).map(|old| old.node.clone());
                new.iter().map(|new| new.spec.node_name.clone()).chain(old).collect()
            }
            _ => Vec::new(),
        }
    }

    /// Volumes that are attached to a node, whether pods use them or not.
    pub(super) fn attached(&self, node: &str) -> impl Iterator<Item = Handle> {
        let names = self.attached.get(node).into_iter().flatten();
        names.filter_map(|name| {
            let Attachment { driver, volume, .. } = self.attachments.get(name)?;
            let (_, handle) = self.volumes.get(volume.as_ref()?)?.handle.as_ref()?;
            (!driver.is_empty()).then(|| (driver.clone(), handle.clone()))
        })
    }

    /// Volumes that a pod of a namespace has attached to its node.
    pub(super) fn handles<'a>(&'a self, namespace: &'a str, mounts: &'a Mounts) -> impl Iterator<Item = Handle> + 'a {
        let claimed =
            mounts.claims().filter_map(move |name| self.handle(self.claim(namespace, name)?, namespace, name));
        claimed.chain(mounts.migrated.iter().cloned())
    }

    fn handle(&self, claim: &Claim, namespace: &str, name: &str) -> Option<Handle> {
        match self.volumes.get(&claim.volume) {
            Some(volume) => volume.handle.clone(),
            // One that isn't there yet counts by the claim; no driver calls a volume so.
            None => {
                let driver = migrated::driver(&self.classes.get(&claim.class)?.provisioner);
                Some((driver.to_owned(), format!("?{namespace}/{name}")))
            }
        }
    }

    /// Whether there is room for a claim's volume that a node can reach, as far as drivers tell.
    pub(super) fn has_room(&self, claim: &Claim, class: &Class, node: &Node) -> bool {
        let Some(size) = claim.size.filter(|_| self.measured.contains(&class.provisioner)) else { return true };
        let fits = |capacity: &Capacity| capacity.most.is_some_and(|most| most.value() >= size.value());
        self.capacities.values().any(|c| c.class == claim.class && fits(c) && c.nodes.matches(&node.labels))
    }

    /// Promises a pod's claims what they need on its node; `None` if they have it.
    pub fn reserve(&mut self, wanted: &Wanted, node: &Node) -> Option<Plan> {
        // The node was chosen because there is a plan.
        let plan = wanted.plan(self, node).ok()?;
        for promise in &plan.promises {
            self.promised.make(&promise.volume, &promise.claim.place);
        }
        for claim in &plan.provisions {
            self.selected.make(claim, &node.name);
        }
        (plan != Plan::default()).then_some(plan)
    }

    /// A plan won't be carried out: only what objects show counts.
    pub fn release(&mut self, plan: &Plan) {
        for promise in &plan.promises {
            self.promised.check(&promise.volume.place, None);
        }
        for claim in &plan.provisions {
            self.selected.check(&claim.place, None);
        }
    }

    /// What became of a plan for a node that was written, with the versions of what was written by its name or
    /// `namespace/name`; `None` as long as nobody knows.
    ///
    /// # Errors
    /// Why it won't be carried out.
    #[must_use]
    pub fn outcome(&self, plan: &Plan, node: &str, written: &BTreeMap<String, u64>) -> Option<Result<(), String>> {
        // What was read before the write says nothing about it.
        let is_later = |place: &str, version: u64| version >= written.get(place).copied().unwrap_or(u64::MAX);
        for promise in &plan.promises {
            let name = &promise.volume.place;
            let volume = self.volumes.get(name);
            if volume.is_none_or(|volume| volume.claim.is_none() && is_later(name, volume.version)) {
                return Some(Err(format!("ClaimRef got reset for pv {name:?}")));
            }
        }
        for claim in &plan.provisions {
            let known = self.claims.get(&claim.place);
            let is_lost = |known: &Arc<Claim>| {
                !known.is_bound && known.node.as_deref() != Some(node) && is_later(&claim.place, known.version)
            };
            if known.is_none_or(is_lost) {
                return Some(Err(format!("provisioning failed for PVC {:?}", claim.place)));
            }
        }
        let is_bound = |place: &str| self.claims.get(place).is_some_and(|claim| claim.is_bound);
        plan.claims().all(is_bound).then_some(Ok(()))
    }
}
