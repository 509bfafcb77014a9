//! Devices: which of them a pod's claims get, and on which nodes that can be.
//!
//! Problem. A claim asks for devices by expressions about what they are. They are on one node or reached from some, and a
//!          few are parts of others.
//! Idea.    What an expression says of each device is found out once ([`Devices::want`]). A node is then searched for
//!          devices that suit all claims together; what was found is promised, and written, before the pod is bound.
//!
//! Invariants
//!   D1  A device is allocated to one claim at most, but for those of administrators and those that may be shared.
//!   D2  Claims that share a device take no more of its capacities than it has.
//!   D3  A pod is bound once all devices of its claims are ready for it.
//! Checked by: devices/tests.rs, fast/tests.rs.
//! Source: scheduler plugin `dynamicresources`; dynamic-resource-allocation `structured/internal/incubating`, whose order of
//! pools is by chance; here it is that of their names.

mod allocate;
mod extended;
mod selector;
mod shares;
mod stored;
#[cfg(test)]
mod tests;
mod wanted;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::{ContainerExtendedResourceRequest, Pod};
use k8s_openapi::api::resource::v1::{AllocationResult, DeviceRequest, ResourceClaimConsumerReference};

use self::shares::Amounts;
use self::stored::{Claim, Class, Held, Id, PoolId, Reach, Readiness, Slice};
pub use self::stored::{Stored, StoredError};
pub use self::wanted::{Unfit, Wanted, names};
use crate::node::Node;
use crate::volumes::ObjectRef;

/// Expressions whose verdicts are remembered.
const EXPRESSIONS_MAX: usize = 256;
/// Keeps a claim from vanishing while it has devices.
const FINALIZER: &str = "resource.kubernetes.io/delete-protection";

/// What is to be written into a claim before its pod can be bound.
#[derive(Debug, Clone, PartialEq)]
pub struct Allocation {
    /// The claim.
    pub claim: ObjectRef,
    /// All finalizers that it is to have, if one is missing.
    pub finalizers: Option<Vec<String>>,
    /// The devices that it gets; `None` if it has them already.
    pub result: Option<Box<AllocationResult>>,
    /// All who may use it then.
    pub reserved_for: Vec<ResourceClaimConsumerReference>,
    /// If it is for extended resources of the pod: the claim has no uid if it is yet to be made.
    pub made: Option<Made>,
}

/// A claim for a pod's extended resources.
#[derive(Debug, Clone, PartialEq)]
pub struct Made {
    /// What it asks for.
    pub requests: Vec<DeviceRequest>,
    /// Which container has which of these for what; the pod's status says it.
    pub mappings: Vec<ContainerExtendedResourceRequest>,
}

/// What is new about devices, as far as it may give nodes to pods.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum News {
    /// Nothing that helps anybody.
    Useless,
    /// A claim came or has another status, which concerns only those who name it.
    Claim,
    /// A claim has no devices any more: others may have them.
    Freed,
    /// There are other devices or classes of them.
    Offer,
}

/// Claims, devices and what is said about them.
#[derive(Debug, Clone, Default)]
pub struct Devices {
    claims: BTreeMap<String, Arc<Claim>>,
    classes: BTreeMap<String, Arc<Class>>,
    slices: BTreeMap<String, Arc<Slice>>,
    /// The names of slices, by their pool.
    pools: BTreeMap<PoolId, BTreeSet<String>>,
    /// Pools by the one node that reaches them; those that several reach by an empty name.
    near: BTreeMap<String, BTreeSet<PoolId>>,
    /// D1: devices that claims have, or were promised.
    taken: BTreeMap<Id, usize>,
    /// D2: what each share of a device takes, had or promised.
    shared: BTreeMap<Id, Vec<Amounts>>,
    /// What claims were promised that don't show it yet.
    promised: BTreeMap<String, Vec<Held>>,
    /// Claims whose devices weren't ready in time, by `namespace/name`.
    overdue: BTreeSet<String>,
    /// What expressions say of the devices of each slice.
    verdicts: BTreeMap<String, BTreeMap<String, Arc<[bool]>>>,
    /// Where devices were taken, given back or changed, by the names that `near` has.
    touched: BTreeSet<String>,
}

impl Devices {
    /// An object is as it is now, or gone.
    ///
    /// # Errors
    /// [`StoredError`] if it can't be read; what was known of it stays.
    pub fn set(&mut self, stored: Stored) -> Result<News, StoredError> {
        match stored {
            Stored::Claim(place, claim) => Ok(self.set_claim(place, claim.map(|claim| Claim::read(&claim)))),
            Stored::Class(name, class) => {
                let is_new = match class.map(|class| Arc::new(Class::read(&class))) {
                    Some(class) => self.classes.insert(name, class.clone()).is_none_or(|known| known != class),
                    None => {
                        self.classes.remove(&name);
                        false
                    }
                };
                Ok(if is_new { News::Offer } else { News::Useless })
            }
            Stored::Slice(name, slice) => {
                let slice = slice.map(|slice| Slice::read(&slice)).transpose()?;
                // Without a slice that had too much, a pool may be whole.
                self.set_slice(name, slice);
                Ok(News::Offer)
            }
        }
    }

    fn set_claim(&mut self, place: String, claim: Option<Claim>) -> News {
        // What was promised counts until it shows, or can't any more.
        let is_settled = claim.as_ref().is_none_or(|claim| claim.allocation.is_some());
        let promised = if is_settled { self.unpromise(&place) } else { Vec::new() };
        let before = self.claims.remove(&place);
        if before.as_ref().map(|claim| &claim.allocation) != claim.as_ref().map(|claim| &claim.allocation) {
            self.overdue.remove(&place);
        }
        let held = |claim: &Claim| claim.devices().collect::<Vec<_>>();
        let (had, has) =
            (before.as_deref().map(held).unwrap_or_default(), claim.as_ref().map(held).unwrap_or_default());
        let is_free = had.iter().chain(&promised).any(|one| !has.contains(one));
        let is_new = match (&before, &claim) {
            (Some(before), Some(now)) => !before.is_like(now),
            (before, now) => before.is_none() && now.is_some(),
        };
        self.take(&has);
        self.give_back(&had);
        if let Some(claim) = claim {
            self.claims.insert(place, Arc::new(claim));
        }
        match (is_free, is_new) {
            (true, _) => News::Freed,
            (false, true) => News::Claim,
            (false, false) => News::Useless,
        }
    }

    fn take(&mut self, all: &[Held]) {
        for Held { id, share } in all {
            self.touch(id);
            match share {
                Some(share) => self.shared.entry(id.clone()).or_default().push(share.clone()),
                None => *self.taken.entry(id.clone()).or_default() += 1,
            }
        }
    }

    fn give_back(&mut self, all: &[Held]) {
        for Held { id, share } in all {
            self.touch(id);
            if let Some(share) = share {
                let Some(shares) = self.shared.get_mut(id) else { continue };
                if let Some(at) = shares.iter().position(|one| one == share) {
                    shares.swap_remove(at);
                }
                if shares.is_empty() {
                    self.shared.remove(id);
                }
            } else if let Some(times) = self.taken.get_mut(id) {
                *times -= 1;
                if *times == 0 {
                    self.taken.remove(id);
                }
            }
        }
    }

    /// The devices of a pool may share counters: one concerns whoever reaches any of them.
    fn touch(&mut self, device: &Id) {
        if self.touched.contains("") {
            return;
        }
        let names = self.pools.get(&(device.driver.clone(), device.pool.clone())).into_iter().flatten();
        let slices = names.filter_map(|name| self.slices.get(name));
        self.touched.extend(slices.map(|slice| slice.reach.place().to_owned()));
    }

    /// The nodes that have other devices left than when this was last asked; `None` if any node may.
    pub(crate) fn take_touched(&mut self) -> Option<BTreeSet<String>> {
        Some(std::mem::take(&mut self.touched)).filter(|touched| !touched.contains(""))
    }

    /// Whether a claim has a device, or a share of it.
    fn is_in_use(&self, id: &Id) -> bool {
        self.taken.contains_key(id) || self.shared.contains_key(id)
    }

    /// Whether a claim's devices won't ever be ready.
    fn is_hopeless(&self, place: &str, claim: &Claim) -> bool {
        matches!(claim.readiness, Readiness::Failed(_)) || self.overdue.contains(place)
    }

    fn set_slice(&mut self, name: String, slice: Option<Slice>) {
        self.touched = BTreeSet::from([String::new()]);
        for verdicts in self.verdicts.values_mut() {
            verdicts.remove(&name);
        }
        if let Some(known) = self.slices.remove(&name) {
            if let Some(names) = self.pools.get_mut(&known.pool) {
                names.remove(&name);
                if names.is_empty() {
                    self.pools.remove(&known.pool);
                }
            }
            let others = self.pools.get(&known.pool).into_iter().flatten().filter_map(|name| self.slices.get(name));
            if !others.clone().any(|other| other.reach.place() == known.reach.place())
                && let Some(pools) = self.near.get_mut(known.reach.place())
            {
                pools.remove(&known.pool);
            }
        }
        if let Some(slice) = slice {
            self.pools.entry(slice.pool.clone()).or_default().insert(name.clone());
            self.near.entry(slice.reach.place().to_owned()).or_default().insert(slice.pool.clone());
            self.slices.insert(name, Arc::new(slice));
        }
    }

    /// The slices of a pool's newest generation, and whether all of them are there and no device twice.
    fn pool(&self, pool: &PoolId) -> (Vec<(&String, &Arc<Slice>)>, bool) {
        let names = self.pools.get(pool).into_iter().flatten();
        let all: Vec<_> = names.filter_map(|name| self.slices.get_key_value(name)).collect();
        let newest = all.iter().map(|(_, slice)| slice.generation).max();
        let slices: Vec<_> = all.into_iter().filter(|(_, slice)| Some(slice.generation) == newest).collect();
        let devices = || slices.iter().flat_map(|(_, slice)| &slice.devices);
        let is_whole = slices.first().is_some_and(|(_, first)| first.count == slices.len())
            && devices().map(|device| &device.id).collect::<BTreeSet<_>>().len() == devices().count();
        (slices, is_whole)
    }

    /// Finds out what an expression says of all devices of which that isn't known, as far as the cost that is `left` goes. What
    /// was found out stays so.
    ///
    /// # Errors
    /// Why it can't be asked.
    fn judge(&mut self, expression: &str, left: &mut usize) -> Result<(), String> {
        let known = self.verdicts.get(expression);
        if known.is_some_and(|known| known.len() == self.slices.len()) {
            return Ok(());
        }
        let known = self.verdicts.entry(expression.to_owned()).or_default();
        let selector = selector::Selector::read(expression)?;
        for (name, slice) in &self.slices {
            if !known.contains_key(name) {
                let suits = slice.devices.iter().map(|device| selector.suits(device, left));
                known.insert(name.clone(), suits.collect::<Result<_, _>>()?);
            }
        }
        Ok(())
    }

    /// What an expression says of a device, by its slice and its place there. Of one that wasn't asked it is `false`.
    fn suits(&self, expression: &str, slice: &str, at: usize) -> bool {
        let of_slice = self.verdicts.get(expression).and_then(|slices| slices.get(slice));
        of_slice.and_then(|devices| devices.get(at)).copied().unwrap_or(false)
    }

    /// Promises a pod's claims devices on its node; nothing if they have them.
    pub fn reserve(&mut self, wanted: &Wanted, node: &Node) -> Vec<Allocation> {
        // The node was chosen because there are such devices.
        let allocations = wanted.allocations(self, node).unwrap_or_default();
        for Allocation { claim, result, .. } in &allocations {
            let held: Vec<Held> = result.iter().flat_map(|result| stored::devices_of(result)).collect();
            self.take(&held);
            self.promised.insert(claim.place.clone(), held);
        }
        allocations
    }

    /// What a claim doesn't get any more.
    fn unpromise(&mut self, place: &str) -> Vec<Held> {
        let held = self.promised.remove(place).unwrap_or_default();
        self.give_back(&held);
        held
    }

    /// A pod waited for too long for the devices of these: they count as not to be had, and are given back.
    pub fn give_up(&mut self, allocations: &[Allocation]) {
        for Allocation { claim, .. } in allocations {
            let is_late = |known: &Arc<Claim>| known.allocation.is_some() && known.readiness != Readiness::Ready;
            if self.claims.get(&claim.place).is_some_and(is_late) {
                self.overdue.insert(claim.place.clone());
            }
        }
    }

    /// What was promised won't be written: only what objects show counts.
    pub fn release(&mut self, allocations: &[Allocation]) {
        allocations.iter().for_each(|allocation| drop(self.unpromise(&allocation.claim.place)));
    }

    /// A claim of a pod that has devices which it can't use, there or at all, and that nobody else uses.
    #[must_use]
    pub fn idle(&self, pod: &Pod) -> Option<ObjectRef> {
        let uid = pod.metadata.uid.as_deref().unwrap_or_default();
        let named = names(pod).into_iter().filter_map(|place| Some((self.claims.get(&place)?, place)));
        let is_idle = |claim: &Claim| !claim.is_going && claim.reserved_for.iter().all(|reserved| reserved.uid == uid);
        let (claim, place) = named.into_iter().find(|(claim, place)| {
            claim.allocation.is_some() && (claim.nodes.is_some() || self.is_hopeless(place, claim)) && is_idle(claim)
        })?;
        Some(ObjectRef { place, uid: claim.uid.clone(), version: claim.version })
    }

    /// What became of allocations for a pod that were written; `None` as long as nobody knows.
    ///
    /// # Errors
    /// Why the pod can't use them.
    #[must_use]
    pub fn outcome(&self, allocations: &[Allocation], pod: &str) -> Option<Result<(), String>> {
        let mut all = Some(Ok(()));
        for Allocation { claim, .. } in allocations {
            // One that is made for the pod has its uid from the API.
            let is_new = claim.uid.is_empty();
            match self.claims.get(&claim.place).filter(|known| is_new || known.uid == claim.uid) {
                None if is_new => all = None,
                None => return Some(Err(format!("claim {} got deleted in the meantime", claim.place))),
                Some(known) if known.is_reserved_for(pod) => match &known.readiness {
                    Readiness::Ready => {}
                    Readiness::Waiting => all = None,
                    Readiness::Failed(why) => return Some(Err(why.clone())),
                },
                Some(_) => all = None,
            }
        }
        all
    }
}

impl Reach {
    /// The one node that has it; empty if there may be several.
    fn place(&self) -> &str {
        match self {
            Self::Node(name) => name,
            Self::All | Self::Some(_) | Self::Each => "",
        }
    }
}
