//! The search for devices that suit all claims of a pod together, on one node.
//!
//! One device after the other is chosen; if there is none for the next one, the last choice was wrong and another is tried.
//! The first solution counts.
//!
//! Source: dynamic-resource-allocation `structured/internal/incubating`.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use k8s_openapi::api::core::v1::{NodeSelector, NodeSelectorRequirement, NodeSelectorTerm};
use k8s_openapi::api::resource::v1::{
    AllocationResult, DeviceAllocationConfiguration, DeviceAllocationResult, DeviceAttribute, DeviceClaimConfiguration,
    DeviceClassConfiguration, DeviceConstraint, DeviceRequestAllocationResult, DeviceTaint, DeviceToleration,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as WireQuantity;

use super::Devices;
use super::shares::{Amounts, share, share_id};
use super::stored::{Counters, Device, Reach, Slice};
use crate::node::Node;

/// Devices that a claim can have.
const RESULTS_MAX: usize = 32;
/// Alternatives that a request can have.
const ALTERNATIVES_MAX: i64 = 8;
/// Choices after which a search is given up: some questions have too many answers.
const STEPS_MAX: usize = 100_000;
/// Choices that a search always has, beside one of each candidate for each device: these do where it needn't go back.
const STEPS_MIN: usize = 512;
/// Choices beyond those, for all nodes of one attempt together. Upstream gives its filter ten seconds instead.
pub(super) const SPARE_STEPS: usize = 3 * STEPS_MAX;

/// What one claim asks for.
#[derive(Debug, Clone)]
pub(super) struct Ask {
    /// The claim's uid and version.
    pub(super) uid: String,
    pub(super) version: u64,
    /// Of each, the first that can be had.
    pub(super) requests: Vec<Vec<Request>>,
    pub(super) constraints: Vec<DeviceConstraint>,
    pub(super) config: Vec<DeviceClaimConfiguration>,
}

impl Ask {
    /// How many devices it may get; one that asks for none is a step of the search all the same.
    pub(super) fn devices_max(&self) -> usize {
        let most = |request: &Request| request.count.map_or(RESULTS_MAX, |count| count.min(RESULTS_MAX));
        self.requests.iter().filter_map(|alternatives| alternatives.iter().map(most).max()).sum::<usize>().max(1)
    }

    pub(super) fn expressions(&self) -> impl Iterator<Item = &String> {
        self.requests.iter().flatten().flat_map(|request| &request.selectors)
    }
}

/// So many devices of a kind.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Request {
    /// `REQUEST` or `REQUEST/ALTERNATIVE`.
    pub(super) name: String,
    pub(super) class: String,
    pub(super) config: Vec<DeviceClassConfiguration>,
    /// `None` for all that there are.
    pub(super) count: Option<usize>,
    /// Whether it takes them from nobody.
    pub(super) is_admin: bool,
    pub(super) selectors: Vec<String>,
    pub(super) tolerations: Option<Vec<DeviceToleration>>,
    /// What it takes of each device's capacities.
    pub(super) takes: Amounts,
}

/// What one claim would get.
#[derive(Debug, Clone)]
pub(super) struct Given {
    pub(super) result: AllocationResult,
    /// The higher, the earlier the alternatives were.
    pub(super) rank: i64,
}

/// A device that a node reaches.
#[derive(Debug, Clone, Copy)]
struct Candidate<'a> {
    device: &'a Device,
    slice: &'a Slice,
    /// By which verdicts are found.
    place: (&'a str, usize),
}

/// A device for a claim and one of its requests, by their numbers.
#[derive(Debug, Clone)]
struct Chosen<'a> {
    ask: usize,
    request: &'a Request,
    rank: i64,
    candidate: Candidate<'a>,
    /// What it takes of a device that others may have as well.
    share: Option<Amounts>,
}

struct Search<'a> {
    devices: &'a Devices,
    asks: &'a [Ask],
    candidates: Vec<Candidate<'a>>,
    /// Whether all devices of the node are known.
    is_whole: bool,
    chosen: Vec<Chosen<'a>>,
    steps: usize,
    steps_max: usize,
}

/// Where a search stands: a claim, a request, and how many devices that has already.
#[derive(Debug, Clone, Copy, Default)]
struct At {
    ask: usize,
    request: usize,
    device: usize,
    /// The first candidate for the next: the order of a request's devices doesn't matter, and none comes twice.
    first: usize,
}

fn tolerates(toleration: &DeviceToleration, taint: &DeviceTaint) -> bool {
    let is_any = |text: &Option<String>| text.as_deref().unwrap_or_default().is_empty();
    let is = |text: &Option<String>, other: &str| is_any(text) || text.as_deref() == Some(other);
    let value = |text: &Option<String>| text.clone().unwrap_or_default();
    is(&toleration.effect, &taint.effect)
        && is(&toleration.key, &taint.key)
        && match toleration.operator.as_deref().unwrap_or_default() {
            "" | "Equal" => value(&toleration.value) == value(&taint.value),
            "Exists" => true,
            _ => false,
        }
}

impl Request {
    fn tolerates(&self, device: &Device) -> bool {
        let taints = device.wire.taints.iter().flatten();
        let mut serious = taints.filter(|taint| matches!(taint.effect.as_str(), "NoSchedule" | "NoExecute"));
        serious.all(|taint| self.tolerations.iter().flatten().any(|toleration| tolerates(toleration, taint)))
    }

    /// Whether it is one of these, or an alternative of one; without any it is.
    fn is_among(&self, names: Option<&Vec<String>>) -> bool {
        let names = names.map_or(&[][..], Vec::as_slice);
        let whole = self.name.split('/').next().unwrap_or_default();
        names.is_empty() || names.iter().any(|name| *name == self.name || name == whole)
    }
}

/// An attribute by its full name, which is in the driver's domain if the device names none.
fn attribute<'a>(device: &'a Device, name: &str) -> Option<&'a DeviceAttribute> {
    let attributes = device.wire.attributes.as_ref()?;
    attributes.get(name).or_else(|| {
        let (domain, id) = name.split_once('/')?;
        attributes.get(id).filter(|_| domain == device.id.driver)
    })
}

impl<'a> Search<'a> {
    /// Finds devices for all that is left.
    fn go_on(&mut self, at: At) -> bool {
        let Some(ask) = self.asks.get(at.ask) else { return true };
        let Some(alternatives) = ask.requests.get(at.request) else {
            return self.go_on(At { ask: at.ask + 1, ..At::default() });
        };
        let ranked = alternatives.iter().zip((1..=ALTERNATIVES_MAX).rev());
        let is_choice = alternatives.len() > 1 || alternatives.iter().any(|request| request.name.contains('/'));
        ranked.into_iter().any(|(request, rank)| self.fill(at, request, if is_choice { rank } else { 0 }))
    }

    /// Finds devices for what a request lacks, and then for all others.
    fn fill(&mut self, at: At, request: &'a Request, rank: i64) -> bool {
        let suiting = |search: &Self| {
            let suits = |(_, candidate): &(usize, Candidate<'a>)| search.suits(request, candidate);
            search.candidates.iter().copied().enumerate().skip(at.first).filter(suits).collect::<Vec<_>>()
        };
        let (count, all) = match request.count {
            Some(count) => (count, None),
            None => {
                // Only those that have what it takes at all.
                let mut all = suiting(self);
                all.retain(|(_, candidate)| {
                    share(&candidate.device.capacities, &request.takes, std::iter::empty()).is_some()
                });
                if at.device == 0 && all.is_empty() || !self.is_whole {
                    return false;
                }
                (at.device + all.len(), Some(all))
            }
        };
        if at.device >= count {
            return self.go_on(At { request: at.request + 1, device: 0, first: 0, ..at });
        }
        let had = self.chosen.iter().filter(|chosen| chosen.ask == at.ask).count();
        if had.saturating_add(count - at.device) > RESULTS_MAX {
            return false;
        }
        // Of all devices each has to be had.
        let candidates = all.map_or_else(|| suiting(self), |all| all.into_iter().take(1).collect());
        for (number, candidate) in candidates {
            self.steps += 1;
            if self.steps > self.steps_max {
                return false;
            }
            let mut chosen = Chosen { ask: at.ask, request, rank, candidate, share: None };
            if !self.is_free(&chosen) {
                continue;
            }
            let Some(share) = self.share(&chosen) else { continue };
            chosen.share = candidate.device.is_shared().then_some(share);
            self.chosen.push(chosen);
            if self.fill(At { device: at.device + 1, first: number + 1, ..at }, request, rank) {
                return true;
            }
            self.chosen.pop();
        }
        false
    }

    fn suits(&self, request: &Request, candidate: &Candidate<'_>) -> bool {
        let (slice, at) = candidate.place;
        request.selectors.iter().all(|selector| self.devices.suits(selector, slice, at))
    }

    /// What a device would give of its capacities, beside what claims have of them; `None` if that is too much.
    fn share(&self, new: &Chosen<'_>) -> Option<Amounts> {
        let device = new.candidate.device;
        let had = self.devices.shared.get(&device.id).into_iter().flatten();
        let chosen = self.chosen.iter().filter(|other| other.candidate.device.id == device.id);
        share(&device.capacities, &new.request.takes, had.chain(chosen.filter_map(|other| other.share.as_ref())))
    }

    /// Whether a device can be had beside those that are chosen.
    fn is_free(&self, new: &Chosen<'_>) -> bool {
        let Chosen { ask, request, candidate: Candidate { device, .. }, .. } = new;
        let mut others = self.chosen.iter().filter(|other| other.candidate.device.id == device.id);
        let is_in_use = if request.is_admin {
            !device.is_shared() && others.any(|other| other.ask == *ask)
        } else {
            self.devices.taken.contains_key(&device.id) || !device.is_shared() && others.next().is_some()
        };
        !is_in_use
            && request.tolerates(device)
            && self.asks[*ask].constraints.iter().all(|constraint| self.holds(constraint, new))
            && (device.takes.is_empty() || self.leaves_counters(new))
    }

    fn holds(&self, constraint: &DeviceConstraint, new: &Chosen<'_>) -> bool {
        if !new.request.is_among(constraint.requests.as_ref()) {
            return true;
        }
        let concerned =
            |other: &&Chosen<'_>| other.ask == new.ask && other.request.is_among(constraint.requests.as_ref());
        let mut others = self.chosen.iter().filter(concerned).map(|other| other.candidate.device);
        let device = new.candidate.device;
        let (name, is_same) = match (&constraint.match_attribute, &constraint.distinct_attribute) {
            (Some(name), _) => (name, true),
            (None, Some(name)) => (name, false),
            (None, None) => return false,
        };
        let Some(own) = attribute(device, name) else { return false };
        others.all(|other| (attribute(other, name) == Some(own)) == is_same)
    }

    /// Whether the pool's counters are enough for a device beside those that are allocated or chosen.
    fn leaves_counters(&self, new: &Chosen<'_>) -> bool {
        let pool = &new.candidate.slice.pool;
        let (slices, _) = self.devices.pool(pool);
        let mut left: Counters = BTreeMap::new();
        for (counter, amount) in slices.iter().flat_map(|(_, slice)| &slice.counters) {
            left.insert(counter.clone(), *amount);
        }
        let allocated = slices.iter().flat_map(|(_, slice)| &slice.devices);
        let allocated = allocated.filter(|device| self.devices.is_in_use(&device.id));
        let all: Vec<&Device> = self.chosen.iter().chain([new]).map(|chosen| chosen.candidate.device).collect();
        // One that is shared takes them once.
        let is_first = |(at, device): &(usize, &&Device)| {
            !device.is_shared()
                || !self.devices.is_in_use(&device.id) && all[..*at].iter().all(|other| other.id != device.id)
        };
        let chosen = all.iter().enumerate().filter(is_first).map(|(_, device)| *device);
        for device in
            allocated.chain(chosen.filter(|device| (&device.id.driver, &device.id.pool) == (&pool.0, &pool.1)))
        {
            for (counter, amount) in &device.takes {
                if let Some(left) = left.get_mut(counter) {
                    *left = left.sub(*amount);
                }
            }
        }
        left.values().all(|left| left.sign() >= 0)
    }

    /// What the claim of a number gets.
    fn given(&self, number: usize, node: &Node) -> Given {
        let (ask, chosen) = (&self.asks[number], self.chosen.iter().filter(|chosen| chosen.ask == number));
        let results = chosen.clone().enumerate().map(|(at, Chosen { request, candidate, share, .. })| {
            let device = candidate.device;
            let consumed =
                share.iter().flatten().map(|(name, amount)| (name.clone(), WireQuantity(amount.to_string())));
            DeviceRequestAllocationResult {
                share_id: share.as_ref().map(|_| share_id((&ask.uid, ask.version), &device.id, at)),
                consumed_capacity: Some(consumed.collect()).filter(|consumed: &BTreeMap<_, _>| !consumed.is_empty()),
                binding_conditions: device.wire.binding_conditions.clone(),
                binding_failure_conditions: device.wire.binding_failure_conditions.clone(),
                request: request.name.clone(),
                driver: device.id.driver.clone(),
                pool: device.id.pool.clone(),
                device: device.id.device.clone(),
                admin_access: request.is_admin.then_some(true),
                tolerations: request.tolerations.clone(),
            }
        });
        let mut requests: Vec<(&Request, i64)> = chosen.clone().map(|chosen| (chosen.request, chosen.rank)).collect();
        requests.dedup_by(|a, b| a.0.name == b.0.name);
        let config = config(ask, &requests.iter().map(|(request, _)| *request).collect::<Vec<_>>());
        let devices = DeviceAllocationResult { config: Some(config), results: Some(results.collect()) };
        let node_selector = nodes(chosen.map(|chosen| chosen.candidate), node);
        let result = AllocationResult { devices: Some(devices), node_selector, ..AllocationResult::default() };
        Given { result, rank: requests.iter().map(|(_, rank)| rank).sum() }
    }
}

/// The settings of classes and of the claim, for the requests that were fulfilled.
fn config(ask: &Ask, requests: &[&Request]) -> Vec<DeviceAllocationConfiguration> {
    let mut config: Vec<DeviceAllocationConfiguration> = Vec::new();
    for (at, request) in requests.iter().enumerate() {
        if requests[..at].iter().any(|earlier| earlier.class == request.class) {
            continue;
        }
        let of_class = requests.iter().filter(|other| other.class == request.class);
        let names: Vec<String> = of_class.map(|request| request.name.clone()).collect();
        config.extend(request.config.iter().map(|class| DeviceAllocationConfiguration {
            source: "FromClass".to_owned(),
            requests: Some(names.clone()),
            opaque: class.opaque.clone(),
        }));
    }
    let meant =
        |own: &&DeviceClaimConfiguration| requests.iter().any(|request| request.is_among(own.requests.as_ref()));
    config.extend(ask.config.iter().filter(meant).map(|own| DeviceAllocationConfiguration {
        source: "FromClaim".to_owned(),
        requests: own.requests.clone(),
        opaque: own.opaque.clone(),
    }));
    // Without names they are for all.
    for settings in &mut config {
        settings.requests.take_if(|names| names.len() == ask.requests.len());
    }
    config
}

/// Selects one node.
fn only(name: &str) -> NodeSelector {
    let requirement = NodeSelectorRequirement {
        key: "metadata.name".to_owned(),
        operator: "In".to_owned(),
        values: Some(vec![name.to_owned()]),
    };
    let term = NodeSelectorTerm { match_fields: Some(vec![requirement]), ..NodeSelectorTerm::default() };
    NodeSelector { node_selector_terms: vec![term] }
}

/// From where all devices are reached once they are a claim's for this node; `None` from everywhere.
fn nodes<'a>(devices: impl Iterator<Item = Candidate<'a>>, node: &Node) -> Option<NodeSelector> {
    let mut both = NodeSelectorTerm::default();
    let add = |all: &mut Option<Vec<NodeSelectorRequirement>>, more: &Option<Vec<NodeSelectorRequirement>>| {
        for requirement in more.iter().flatten() {
            let all = all.get_or_insert_default();
            if !all.contains(requirement) {
                all.push(requirement.clone());
            }
        }
    };
    for Candidate { device, slice, .. } in devices {
        if device.wire.binds_to_node == Some(true) {
            return Some(only(&node.name));
        }
        match if slice.reach == Reach::Each { &device.reach } else { &slice.reach } {
            Reach::Node(name) => return Some(only(name)),
            // There is one term at most.
            Reach::Some(nodes) => {
                for term in &nodes.1.node_selector_terms {
                    add(&mut both.match_fields, &term.match_fields);
                    add(&mut both.match_expressions, &term.match_expressions);
                }
            }
            Reach::All | Reach::Each => {}
        }
    }
    (both != NodeSelectorTerm::default()).then(|| NodeSelector { node_selector_terms: vec![both] })
}

impl Devices {
    /// Devices for all claims on a node, if there are. A long search takes from `spare` steps.
    pub(super) fn allocate(&self, asks: &[Ask], node: &Node, spare: &AtomicUsize) -> Option<Vec<Given>> {
        let pools = [node.name.as_str(), ""].into_iter().filter_map(|place| self.near.get(place)).flatten();
        let (mut candidates, mut is_whole) = (Vec::new(), true);
        for pool in pools.collect::<std::collections::BTreeSet<_>>() {
            let (slices, is_pool_whole) = self.pool(pool);
            let reached = slices.iter().flat_map(|(name, slice)| {
                let devices = slice.devices.iter().enumerate();
                let devices = devices.filter(|(_, device)| slice.reaches(node, device));
                devices.map(|(at, device)| Candidate { device, slice, place: (name.as_str(), at) })
            });
            let reached: Vec<Candidate<'_>> = reached.collect();
            is_whole &= is_pool_whole || reached.is_empty();
            if is_pool_whole {
                candidates.extend(reached);
            }
        }
        let own = STEPS_MIN + candidates.len() * asks.iter().map(Ask::devices_max).sum::<usize>();
        let left = spare.load(Relaxed);
        let steps_max = STEPS_MAX.min(own + left);
        let mut search = Search { devices: self, asks, candidates, is_whole, chosen: Vec::new(), steps: 0, steps_max };
        let is_found = search.go_on(At::default());
        spare.store(left.saturating_sub(search.steps.saturating_sub(own)), Relaxed);
        is_found.then(|| (0..asks.len()).map(|number| search.given(number, node)).collect())
    }
}
