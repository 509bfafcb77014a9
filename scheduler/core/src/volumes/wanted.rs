//! What a pod's volumes ask of its node.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::storage::{Handle, ObjectRef, Plan, Promise, Storage};
use super::stored::{Claim, Class, Volume, ZONES};
use super::{Disk, Mounted, Mounts};
use crate::failure::Objection;
use crate::filter::Plugin;
use crate::node::Node;
use crate::profile::Filters;

/// A class by which no volumes are made.
const NO_PROVISIONER: &str = "kubernetes.io/no-provisioner";

/// Why a node can't have a pod's volumes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unfit {
    /// Another pod there has a disk for itself.
    Disk,
    /// Another pod, wherever it is, has a claim for itself.
    InUse,
    /// The node takes no more volumes.
    TooMany,
    /// Volumes can't be reached from there, or there are none.
    Unbound(Lacks),
    /// A volume is in another zone.
    Zone,
}

/// What keeps claims from having their volumes on a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Lacks(u8);

impl Lacks {
    const NODE: u8 = 1;
    const VOLUMES: u8 = 2;
    const ROOM: u8 = 4;
    const OBJECTS: u8 = 8;

    /// A number below 16.
    pub(crate) fn number(self) -> u8 {
        self.0
    }

    pub(crate) fn from_number(number: u8) -> Self {
        Self(number)
    }

    /// In upstream's words and order.
    pub(crate) fn reasons(self) -> Vec<Cow<'static, str>> {
        let all = [
            (Self::NODE, "node(s) had volume node affinity conflict"),
            (Self::VOLUMES, "node(s) didn't find available persistent volumes to bind"),
            (Self::ROOM, "node(s) did not have enough free storage"),
            (Self::OBJECTS, "node(s) unavailable due to one or more pvc(s) bound to non-existent pv(s)"),
        ];
        all.into_iter().filter(|(lack, _)| self.0 & lack != 0).map(|(_, reason)| reason.into()).collect()
    }
}

/// A claim that gets its volume once its pod has a node.
#[derive(Debug, Clone)]
struct Open {
    place: String,
    claim: Arc<Claim>,
    class: Arc<Class>,
    /// Where its volume is being made.
    node: Option<String>,
    /// The volume that is for it already.
    own: Option<(String, Arc<Volume>)>,
    /// Volumes that it could have, the smallest first.
    others: Vec<(String, Arc<Volume>)>,
}

/// What a pod mounts, looked up before any node is.
#[derive(Debug, Clone, Default)]
pub struct Wanted {
    namespace: String,
    disks: Vec<Disk>,
    /// Claims that only one pod may use.
    exclusive: BTreeSet<String>,
    /// How many of these others use.
    in_use: i64,
    handles: BTreeSet<Handle>,
    /// Volumes that claims have; `None` for one that is gone.
    bound: Vec<Option<Arc<Volume>>>,
    zones: Vec<(String, BTreeSet<String>)>,
    /// The smallest first.
    open: Vec<Open>,
}

/// Whose claims these are.
#[derive(Debug, Clone, Copy)]
pub struct Owner<'a> {
    /// The pod's namespace.
    pub namespace: &'a str,
    /// Its name.
    pub name: &'a str,
    /// Its uid.
    pub uid: &'a str,
}

fn object(place: &str, uid: &str, version: u64) -> ObjectRef {
    ObjectRef { place: place.to_owned(), uid: uid.to_owned(), version }
}

impl Wanted {
    /// Looks up what a pod mounts, as far as filters are asked. `is_used` says whether a pod that has a node uses a claim,
    /// by `namespace/name`.
    ///
    /// # Errors
    /// [`Objection`] if there is no node for it as things are.
    pub fn look_up(
        storage: &Storage,
        owner: Owner<'_>,
        mounts: &Mounts,
        filters: Filters,
        is_used: impl Fn(&str) -> bool,
    ) -> Result<Self, Objection> {
        let mut wanted = Self { namespace: owner.namespace.to_owned(), ..Self::default() };
        if filters.ask(Plugin::VolumeRestrictions) {
            wanted.disks.clone_from(&mounts.disks);
            wanted.restrict(storage, mounts, is_used)?;
        }
        if filters.ask(Plugin::NodeVolumeLimits) {
            wanted.handles = storage.handles(owner.namespace, mounts).collect();
        }
        if filters.ask(Plugin::VolumeBinding) {
            wanted.bind(storage, owner, mounts).map_err(|why| Objection::new(Plugin::VolumeBinding, why))?;
        }
        if filters.ask(Plugin::VolumeZone) {
            wanted.locate(storage, mounts).map_err(|why| Objection::new(Plugin::VolumeZone, why))?;
        }
        Ok(wanted)
    }

    /// VolumeRestrictions' look at claims.
    fn restrict(
        &mut self,
        storage: &Storage,
        mounts: &Mounts,
        is_used: impl Fn(&str) -> bool,
    ) -> Result<(), Objection> {
        for name in mounts.lasting() {
            let claim = storage.claim(&self.namespace, name);
            let claim = claim.ok_or_else(|| Objection::new(Plugin::VolumeRestrictions, missing(name)))?;
            if claim.modes.iter().any(|mode| mode == "ReadWriteOncePod") && self.exclusive.insert(name.to_owned()) {
                self.in_use += i64::from(is_used(&format!("{}/{name}", self.namespace)));
            }
        }
        Ok(())
    }

    /// VolumeBinding's: notes each claim's volume, or those that it could have.
    fn bind(&mut self, storage: &Storage, owner: Owner<'_>, mounts: &Mounts) -> Result<(), String> {
        let claims = mounts.claims.iter().map(|mounted| Ok((&mounted.name, usable(storage, owner, mounted)?)));
        for (name, claim) in claims.collect::<Result<Vec<_>, String>>()? {
            if claim.is_bound {
                self.bound.push(storage.volumes.get(&claim.volume).cloned());
                continue;
            }
            let class = storage.classes.get(&claim.class).filter(|class| class.waits && claim.volume.is_empty());
            let class = class.ok_or("pod has unbound immediate PersistentVolumeClaims")?;
            self.open.push(Open::find(storage, format!("{}/{name}", self.namespace), &claim, class));
        }
        self.open.sort_by_key(|open| open.claim.size);
        Ok(())
    }

    /// VolumeZone's: notes where volumes are.
    fn locate(&mut self, storage: &Storage, mounts: &Mounts) -> Result<(), String> {
        for name in mounts.lasting() {
            let claim = storage.claim(&self.namespace, name).ok_or_else(|| missing(name))?;
            if !claim.volume.is_empty() {
                let volume = storage.volumes.get(&claim.volume);
                let volume = volume.ok_or_else(|| format!("persistentvolume {:?} not found", claim.volume))?;
                self.zones.extend(volume.zones.iter().cloned());
            } else if !storage.classes.get(&claim.class).is_some_and(|class| class.waits) {
                return Err("PersistentVolume had no name".to_owned());
            }
        }
        Ok(())
    }

    /// How many uses of its exclusive claims a pod adds.
    #[must_use]
    pub fn uses(&self, namespace: &str, mounts: &Mounts) -> i64 {
        // Upstream looks at names alone, whatever the namespace.
        let uses = mounts.lasting().filter(|name| namespace == self.namespace && self.exclusive.contains(*name));
        i64::try_from(uses.count()).unwrap_or(i64::MAX)
    }

    /// The filters of the four plugins on one node, with other pods there (their namespaces and what they mount), and
    /// `more` uses of its exclusive claims than there are.
    ///
    /// # Errors
    /// [`Unfit`] says which is the first to reject it.
    pub fn fits<'a>(
        &self,
        storage: &Storage,
        node: &Node,
        others: impl Iterator<Item = (&'a str, &'a Mounts)> + Clone,
        more: i64,
    ) -> Result<(), Unfit> {
        // Upstream asks this plugin about nodes only if it had something to say before.
        if !self.disks.is_empty() || self.in_use > 0 {
            let is_taken = |disk: &Disk| self.disks.iter().any(|own| own.conflicts(disk));
            if !self.disks.is_empty() && others.clone().flat_map(|(_, mounts)| &mounts.disks).any(is_taken) {
                return Err(Unfit::Disk);
            }
            if self.in_use + more > 0 {
                return Err(Unfit::InUse);
            }
        }
        if !self.is_within_limits(storage, node, others) {
            return Err(Unfit::TooMany);
        }
        self.reaches(storage, node)
    }

    /// How many volumes it attaches, if the pods on a node can be in its way by nothing but the number of theirs.
    pub(crate) fn attaches(&self) -> Option<usize> {
        (self.disks.is_empty() && self.in_use == 0).then_some(self.handles.len())
    }

    /// Whether [`Wanted::reaches`] holds of every node.
    pub(crate) fn is_everywhere(&self) -> bool {
        let is_everywhere = |volume: &Option<Arc<Volume>>| volume.as_ref().is_some_and(|volume| volume.nodes.is_none());
        self.open.is_empty() && self.zones.is_empty() && self.bound.iter().all(is_everywhere)
    }

    /// The filters of VolumeBinding and VolumeZone, to which other pods don't matter.
    ///
    /// # Errors
    /// [`Unfit`] says which is the first to reject the node.
    pub(crate) fn reaches(&self, storage: &Storage, node: &Node) -> Result<(), Unfit> {
        self.plan(storage, node).map_err(Unfit::Unbound)?;
        if self.is_in_zones(node) { Ok(()) } else { Err(Unfit::Zone) }
    }

    fn is_within_limits<'a>(
        &self,
        storage: &Storage,
        node: &Node,
        others: impl Iterator<Item = (&'a str, &'a Mounts)>,
    ) -> bool {
        let Some(limits) = storage.limits(&node.name).filter(|_| !self.handles.is_empty()) else { return true };
        let used: BTreeSet<Handle> =
            others.flat_map(|(namespace, mounts)| storage.handles(namespace, mounts)).collect();
        // One that is attached and that no pod uses counts, even if it is this pod's: as upstream.
        let stray: BTreeSet<Handle> = storage.attached(&node.name).filter(|handle| !used.contains(handle)).collect();
        let of = |handles: &BTreeSet<Handle>, driver: &str| handles.iter().filter(|(of, _)| of == driver).count();
        let mut new: BTreeMap<&str, usize> = BTreeMap::new();
        for (driver, _) in self.handles.difference(&used) {
            *new.entry(driver).or_default() += 1;
        }
        let fits = |(driver, new): (&str, usize)| {
            let all = of(&used, driver) + of(&stray, driver) + new;
            limits.get(driver).is_none_or(|limit| i64::try_from(all).is_ok_and(|all| all <= *limit))
        };
        new.into_iter().all(fits)
    }

    fn is_in_zones(&self, node: &Node) -> bool {
        let now = |key: &str| key.replace("failure-domain.beta.kubernetes.io", "topology.kubernetes.io");
        let fits = |(key, values): &(String, BTreeSet<String>)| {
            let value = node.labels.get(key).or_else(|| node.labels.get(&now(key)));
            value.is_some_and(|value| values.contains(value))
        };
        // Where nodes have no zones, there is one.
        self.zones.iter().all(fits) || !ZONES.iter().any(|key| node.labels.contains_key(*key))
    }

    /// VolumeBinding's filter: what each claim would get on a node.
    ///
    /// # Errors
    /// [`Lacks`] says what is missing.
    pub(super) fn plan(&self, storage: &Storage, node: &Node) -> Result<Plan, Lacks> {
        let unreachable = self.bound.iter().find_map(|volume| match volume {
            None => Some(Lacks::OBJECTS),
            Some(volume) => (!volume.is_near(node)).then_some(Lacks::NODE),
        });
        let mut lacks = unreachable.unwrap_or(0);
        let found = self.find(storage, node).map_err(|lack| lacks |= lack);
        found.ok().filter(|_| lacks == 0).ok_or(Lacks(lacks))
    }

    fn find(&self, storage: &Storage, node: &Node) -> Result<Plan, u8> {
        if self.open.iter().filter_map(|open| open.node.as_ref()).any(|selected| *selected != node.name) {
            return Err(Lacks::VOLUMES);
        }
        let mut plan = Plan::default();
        let mut chosen: BTreeSet<&str> = BTreeSet::new();
        let (mut made, mut missing) = (Vec::new(), Vec::new());
        for open in &self.open {
            if open.node.is_some() {
                made.push(open);
            } else if let Some((name, volume)) = open.volume(node, &chosen) {
                chosen.insert(name);
                plan.promises.push(Promise {
                    volume: object(name, &volume.uid, volume.version),
                    claim: object(&open.place, &open.claim.uid, open.claim.version),
                    is_prebound: open.own.is_some(),
                });
            } else {
                missing.push(open);
            }
        }
        for open in made.into_iter().chain(missing) {
            let Open { place, claim, class, .. } = open;
            if matches!(class.provisioner.as_str(), "" | NO_PROVISIONER) || !class.reaches(&node.labels) {
                return Err(Lacks::VOLUMES);
            }
            if !storage.has_room(claim, class, node) {
                return Err(Lacks::ROOM);
            }
            plan.provisions.push(object(place, &claim.uid, claim.version));
        }
        Ok(plan)
    }
}

fn missing(claim: &str) -> String {
    format!("persistentvolumeclaim {claim:?} not found")
}

/// A claim that a pod can use, if not at once.
///
/// # Errors
/// Why it can't, in upstream's words.
fn usable(storage: &Storage, owner: Owner<'_>, mounted: &Mounted) -> Result<Arc<Claim>, String> {
    let name = &mounted.name;
    let Some(claim) = storage.claim(owner.namespace, name) else {
        return Err(if mounted.is_ephemeral {
            format!("waiting for ephemeral volume controller to create the persistentvolumeclaim {name:?}")
        } else {
            missing(name)
        });
    };
    if claim.is_lost {
        return Err(format!(
            "persistentvolumeclaim {name:?} bound to non-existent persistentvolume {:?}",
            claim.volume
        ));
    }
    if claim.is_going {
        return Err(format!("persistentvolumeclaim {name:?} is being deleted"));
    }
    if mounted.is_ephemeral && claim.owner.as_deref() != Some(owner.uid) {
        let Owner { namespace, name: pod, .. } = owner;
        return Err(format!("PVC {namespace}/{name} was not created for pod {namespace}/{pod} (pod is not owner)"));
    }
    Ok(claim.clone())
}

impl Open {
    fn find(storage: &Storage, place: String, claim: &Arc<Claim>, class: &Arc<Class>) -> Self {
        let node = storage.selected(&place, claim).map(str::to_owned);
        let (mut own, mut others) = (None, Vec::new());
        let is_own = |other: &str, uid: Option<&str>| other == place && uid.is_none_or(|uid| uid == claim.uid);
        for (name, volume) in storage.volumes.iter().filter(|(_, volume)| is_right(claim, volume)) {
            match storage.claimant(name, volume) {
                Some((other, uid)) if own.is_none() && is_own(other, uid) => own = Some((name.clone(), volume.clone())),
                None if is_free(claim, volume) => others.push((name.clone(), volume.clone())),
                _ => {}
            }
        }
        others.sort_by_key(|(_, volume)| volume.capacity);
        Self { place, claim: claim.clone(), class: class.clone(), node, own, others }
    }

    /// The volume that it would get on a node, if there is one, beside those that were chosen for others.
    fn volume(&self, node: &Node, chosen: &BTreeSet<&str>) -> Option<&(String, Arc<Volume>)> {
        let is_possible =
            |(name, volume): &&(String, Arc<Volume>)| !chosen.contains(name.as_str()) && volume.is_near(node);
        match &self.own {
            Some(own) => Some(own).filter(is_possible),
            None => self.others.iter().find(is_possible),
        }
    }
}

/// Whether a volume is of the kind that a claim asks for.
fn is_right(claim: &Claim, volume: &Volume) -> bool {
    volume.class == claim.class
        && claim.size.is_none_or(|size| volume.capacity >= size)
        && volume.is_block == claim.is_block
        && volume.attributes == claim.attributes
        && !volume.is_going
}

/// Whether one that is for nobody can be for a claim.
fn is_free(claim: &Claim, volume: &Volume) -> bool {
    volume.is_available
        && claim.selector.matches(&volume.labels)
        && claim.modes.iter().all(|mode| volume.modes.contains(mode))
}
