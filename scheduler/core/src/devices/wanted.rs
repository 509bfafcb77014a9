//! What a pod's claims ask of its node.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use api::quantity::QuantityError;
use k8s_openapi::api::core::v1::{Pod, PodResourceClaim};
use k8s_openapi::api::resource::v1::{
    DeviceConstraint, DeviceRequest, DeviceToleration, ResourceClaimConsumerReference,
};

use super::allocate::{Ask, Given, Request, SPARE_STEPS};
use super::extended::{self, Extended};
use super::shares::{self, Amounts};
use super::stored::{Claim, Readiness, expressions};
use super::{Allocation, Devices, EXPRESSIONS_MAX, FINALIZER};
use crate::failure::Objection;
use crate::filter::Plugin;
use crate::node::Node;
use crate::volumes::ObjectRef;

/// Pods that a claim may be reserved for.
const RESERVED_MAX: usize = 256;
/// Devices that one pod may be given at once. The search takes stack for each.
pub(super) const DEVICES_MAX: usize = 512;

/// Why a node can't have a pod's devices.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unfit {
    /// There aren't devices for all claims.
    Lacking,
    /// Devices that a claim has aren't reached from there.
    Unreachable,
}

/// What a pod's claims ask for, looked up before any node is.
#[derive(Debug, Clone)]
pub struct Wanted {
    uid: String,
    name: String,
    claims: Vec<(String, Arc<Claim>)>,
    /// Of those that have no devices yet.
    asks: Vec<Ask>,
    extended: Option<Extended>,
    /// What searches have left of [`SPARE_STEPS`].
    spare: Arc<AtomicUsize>,
}

fn objection(why: impl Into<String>) -> Objection {
    Objection::new(Plugin::DynamicResources, why.into())
}

/// The name of the claim that a pod means, and whether it must be its own; `None` if it needs none after all.
fn name_of(pod: &Pod, claim: &PodResourceClaim) -> Result<Option<(String, bool)>, String> {
    if let Some(name) = &claim.resource_claim_name {
        return Ok(Some((name.clone(), false)));
    }
    let place = crate::state::place(pod);
    if claim.resource_claim_template_name.is_none() {
        let name = &claim.name;
        return Err(format!("pod {place:?}, spec.resourceClaim {name:?}: none of the supported fields are set"));
    }
    let made = pod.status.iter().flat_map(|status| status.resource_claim_statuses.iter().flatten());
    let made = made.into_iter().find(|status| status.name == claim.name);
    let made = made.ok_or_else(|| format!("pod {place:?}: ResourceClaim not created yet"))?;
    Ok(made.resource_claim_name.clone().map(|name| (name, true)))
}

/// The claims that a pod names, by `namespace/name`, as far as they have names, and the one that may be made for it.
pub fn names(pod: &Pod) -> Vec<String> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let named = pod.spec.iter().flat_map(|spec| spec.resource_claims.iter().flatten());
    let named = named.filter_map(|claim| name_of(pod, claim).ok().flatten());
    named.map(|(name, _)| format!("{namespace}/{name}")).chain(extended::place(pod)).collect()
}

impl Devices {
    /// What a pod asks for; `None` if that is nothing.
    ///
    /// # Errors
    /// [`Objection`] if there is no node for it as things are.
    pub fn want(&mut self, pod: &Pod) -> Result<Option<Wanted>, Objection> {
        let named = pod.spec.as_ref().and_then(|spec| spec.resource_claims.as_deref()).unwrap_or_default();
        let extended = self.extended(pod).map_err(objection)?;
        if named.is_empty() && extended.is_none() {
            return Ok(None);
        }
        let (uid, name) = (pod.metadata.uid.clone().unwrap_or_default(), pod.metadata.name.clone().unwrap_or_default());
        let mut claims = self.claims_of(pod, named).map_err(objection)?;
        if let Some(Extended { place, is_made, .. }) = &extended {
            if !is_made && self.promised.contains_key(place) {
                return Err(objection(format!("resource claim {place} is in the process of being allocated")));
            }
            let made = self.claims.get(place).filter(|_| *is_made);
            claims.extend(made.map(|claim| (place.clone(), claim.clone())));
        }
        let mut asks = Vec::new();
        for (place, claim) in &claims {
            if claim.allocation.is_some() {
                if claim.reserved_for.len() >= RESERVED_MAX && !claim.is_reserved_for(&uid) {
                    return Err(objection("resourceclaim in use"));
                }
            } else if self.promised.contains_key(place) {
                return Err(objection(format!("resource claim {place} is in the process of being allocated")));
            } else {
                asks.push(self.ask(place, claim).map_err(objection)?);
            }
        }
        if asks.iter().map(Ask::devices_max).sum::<usize>() > DEVICES_MAX {
            return Err(objection(format!("its claims ask for more than {DEVICES_MAX} devices")));
        }
        // Before any is judged: a pod needs all of its own together.
        if self.verdicts.len() > EXPRESSIONS_MAX {
            self.verdicts.clear();
        }
        let parts = extended.iter().flat_map(|extended| &extended.parts);
        // All other pods wait meanwhile.
        let mut left = ::expressions::COST_MAX;
        for expression in asks.iter().flat_map(Ask::expressions).chain(parts.flat_map(|part| &part.request.selectors)) {
            self.judge(expression, &mut left).map_err(objection)?;
        }
        let is_any = !claims.is_empty() || extended.is_some();
        Ok(is_any.then_some(Wanted { uid, name, claims, asks, extended, spare: Arc::new(SPARE_STEPS.into()) }))
    }

    /// The claims that a pod names.
    ///
    /// # Errors
    /// Why it can't have one of them.
    fn claims_of(&self, pod: &Pod, named: &[PodResourceClaim]) -> Result<Vec<(String, Arc<Claim>)>, String> {
        let (namespace, uid) = (pod.metadata.namespace.as_deref().unwrap_or_default(), pod.metadata.uid.as_deref());
        let (mut claims, mut seen) = (Vec::new(), BTreeSet::new());
        for claim in named {
            if let Some((name, is_own)) = name_of(pod, claim)? {
                let place = format!("{namespace}/{name}");
                let known =
                    self.claims.get(&place).cloned().ok_or_else(|| format!("resourceclaim {name:?} not found"))?;
                if known.is_going {
                    return Err(format!("resourceclaim {name:?} is being deleted"));
                }
                if is_own && known.owner.as_deref() != uid {
                    let pod = crate::state::place(pod);
                    return Err(format!("ResourceClaim {place} was not created for pod {pod} (pod is not owner)"));
                }
                // One claim may be named twice, and has its devices once.
                if seen.insert(name) {
                    claims.push((place, known));
                }
            }
        }
        Ok(claims)
    }

    /// Whether all claims of a pod are there, so that it is worth a try.
    #[must_use]
    pub fn has_claims(&self, pod: &Pod) -> bool {
        let named = pod.spec.as_ref().and_then(|spec| spec.resource_claims.as_deref()).unwrap_or_default();
        self.claims_of(pod, named).is_ok()
    }

    /// What a claim asks for, its classes looked up.
    fn ask(&self, place: &str, claim: &Claim) -> Result<Ask, String> {
        let requests = claim.asks.requests.iter().flatten().map(|request| self.alternatives(place, request));
        let constraints = claim.asks.constraints.clone().unwrap_or_default();
        let is_known = |c: &DeviceConstraint| c.match_attribute.is_some() || c.distinct_attribute.is_some();
        if let Some(at) = constraints.iter().position(|constraint| !is_known(constraint)) {
            return Err(format!("claim {place}, constraint #{at}: empty constraint (unsupported constraint type?)"));
        }
        let config = claim.asks.config.clone().unwrap_or_default();
        let requests = requests.collect::<Result<_, _>>()?;
        Ok(Ask { uid: claim.uid.clone(), version: claim.version, requests, constraints, config })
    }

    fn alternatives(&self, place: &str, request: &DeviceRequest) -> Result<Vec<Request>, String> {
        let name = &request.name;
        if let Some(exactly) = &request.exactly {
            let kind = (exactly.allocation_mode.as_deref(), exactly.count, exactly.admin_access == Some(true));
            let asked = (expressions(exactly.selectors.as_ref()), exactly.tolerations.clone());
            let takes = shares::asked(exactly.capacity.as_ref());
            return Ok(vec![self.request(place, name.clone(), &exactly.device_class_name, kind, asked, takes)?]);
        }
        let alternatives = request.first_available.iter().flatten().map(|sub| {
            let kind = (sub.allocation_mode.as_deref(), sub.count, false);
            let asked = (expressions(sub.selectors.as_ref()), sub.tolerations.clone());
            let name = format!("{name}/{}", sub.name);
            self.request(place, name, &sub.device_class_name, kind, asked, shares::asked(sub.capacity.as_ref()))
        });
        let alternatives: Vec<Request> = alternatives.collect::<Result<_, _>>()?;
        if alternatives.is_empty() {
            return Err(format!("resource claim {place}, request {name}: unknown request type"));
        }
        Ok(alternatives)
    }

    pub(super) fn request(
        &self,
        place: &str,
        name: String,
        class: &str,
        (mode, count, is_admin): (Option<&str>, Option<i64>, bool),
        (selectors, tolerations): (Vec<String>, Option<Vec<DeviceToleration>>),
        takes: Result<Amounts, QuantityError>,
    ) -> Result<Request, String> {
        let takes = takes.map_err(|error| format!("claim {place}, request {name}: capacity: {error}"))?;
        let known = self.classes.get(class);
        let known = known.ok_or_else(|| format!("request {name}: device class {class} does not exist"))?;
        let count = match mode {
            None | Some("ExactCount") => Some(usize::try_from(count.unwrap_or(1)).unwrap_or(usize::MAX)),
            Some("All") => None,
            Some(other) => return Err(format!("claim {place}, request {name}: unsupported count mode {other}")),
        };
        let selectors = known.selectors.iter().cloned().chain(selectors).collect();
        let (class, config) = (class.to_owned(), known.config.clone());
        Ok(Request { name, class, config, count, is_admin, selectors, tolerations, takes })
    }
}

impl Wanted {
    /// Whether a node has devices for all claims beside those that are taken.
    ///
    /// # Errors
    /// [`Unfit`] says why not.
    pub fn fits(&self, devices: &Devices, node: &Node) -> Result<(), Unfit> {
        self.given(devices, node).map(drop)
    }

    fn given(&self, devices: &Devices, node: &Node) -> Result<Vec<Given>, Unfit> {
        let more = self.extended.as_ref().and_then(|extended| extended.ask(&self.uid, node));
        let asks = match more {
            Some(more) => Cow::Owned(self.asks.iter().cloned().chain([more]).collect::<Vec<_>>()),
            None => Cow::Borrowed(&self.asks),
        };
        let given = if asks.is_empty() { Some(Vec::new()) } else { devices.allocate(&asks, node, &self.spare) };
        let given = given.ok_or(Unfit::Lacking)?;
        let is_near = |claim: &Claim| claim.nodes.as_ref().is_none_or(|nodes| nodes.matches(&node.name, &node.labels));
        let can_use = |(place, claim): &(String, Arc<Claim>)| is_near(claim) && !devices.is_hopeless(place, claim);
        if self.claims.iter().all(can_use) { Ok(given) } else { Err(Unfit::Unreachable) }
    }

    /// Whether searches are given up early from now on.
    pub(crate) fn is_out_of_steps(&self) -> bool {
        self.spare.load(Ordering::Relaxed) == 0
    }

    /// Whether nothing but what its claims ask for says where it may go: none has devices yet.
    pub(crate) fn is_unallocated(&self, devices: &Devices) -> bool {
        let is_open =
            |(place, claim): &(String, Arc<Claim>)| claim.allocation.is_none() && !devices.is_hopeless(place, claim);
        self.extended.is_none() && self.claims.iter().all(is_open)
    }

    /// Whether the claims without devices ask for the same as another pod's.
    pub(crate) fn asks_as(&self, other: &Self) -> bool {
        let is_same = |(a, b): (&Ask, &Ask)| a.requests == b.requests && a.constraints == b.constraints;
        self.asks.len() == other.asks.len() && self.asks.iter().zip(&other.asks).all(is_same)
    }

    /// Whether some nodes may have what is rather wanted.
    #[must_use]
    pub fn prefers(&self) -> bool {
        self.asks.iter().flat_map(|ask| &ask.requests).any(|alternatives| alternatives.len() > 1)
    }

    /// How much of what is rather wanted a node has, before it is normalised.
    #[must_use]
    pub fn score(&self, devices: &Devices, node: &Node) -> i64 {
        self.given(devices, node).map_or(0, |given| given.iter().map(|given| given.rank).sum())
    }

    /// What is to be written if the pod goes to a node; `None` if it can't.
    pub(super) fn allocations(&self, devices: &Devices, node: &Node) -> Option<Vec<Allocation>> {
        let mut given = self.given(devices, node).ok()?.into_iter();
        let user = ResourceClaimConsumerReference {
            resource: "pods".to_owned(),
            name: self.name.clone(),
            uid: self.uid.clone(),
            ..ResourceClaimConsumerReference::default()
        };
        let allocations = self.claims.iter().filter_map(|(place, claim)| {
            let result = if claim.allocation.is_none() { given.next().map(|given| given.result) } else { None };
            let is_reserved = claim.is_reserved_for(&self.uid);
            // The pod may not have been told of it.
            let untold = self.extended.as_ref().filter(|extended| extended.place == *place && !extended.is_told);
            if result.is_none() && is_reserved && claim.readiness == Readiness::Ready && untold.is_none() {
                return None;
            }
            let lacks_finalizer = result.is_some() && !claim.finalizers.iter().any(|known| known == FINALIZER);
            let finalizers = || claim.finalizers.iter().cloned().chain([FINALIZER.to_owned()]).collect();
            Some(Allocation {
                claim: ObjectRef { place: place.clone(), uid: claim.uid.clone(), version: claim.version },
                finalizers: lacks_finalizer.then(finalizers),
                result: result.map(Box::new),
                // If it may use them already, they only have to be made ready.
                reserved_for: claim.reserved_for.iter().cloned().chain((!is_reserved).then(|| user.clone())).collect(),
                made: untold.map(|extended| extended.made(node)),
            })
        });
        let mut allocations: Vec<Allocation> = allocations.collect();
        // What is left is for a claim that isn't made yet.
        if let (Some(extended), Some(given)) = (&self.extended, given.next()) {
            allocations.push(Allocation {
                claim: ObjectRef { place: extended.place.clone(), uid: String::new(), version: 0 },
                finalizers: Some(vec![FINALIZER.to_owned()]),
                result: Some(Box::new(given.result)),
                reserved_for: vec![user],
                made: Some(extended.made(node)),
            });
        }
        Some(allocations)
    }
}
