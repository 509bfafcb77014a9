//! Pods whose claims get their volumes and devices before the pods get their nodes.
//!
//! ```text
//!   decided ──► promised ──written──► bound by others ──► decided again, this node first
//!                  └────── failed, taken back, 10 min ──► decided again after a pause
//! ```
//! Invariants
//!   W1  Until then a pod counts on its node, and nobody else gets its volumes.
//!   W2  What a pod is bound by is a decision that knew what its claims have, and all pods that were shown by then.
//! Source: scheduler plugin `volumebinding` (`PreBind`), which binds without deciding again.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;

use super::{Act, State, Tell, uid};
use crate::devices::{self, Allocation};
use crate::failure::Failure;
use crate::hints::Event;
use crate::volumes::{Mounts, News, Plan, Stored};

/// How long claims may take to get their volumes. Source: `VolumeBindingArgs.bindTimeoutSeconds`.
const BOUND_MAX_MS: u64 = 600_000;

#[derive(Debug, Clone)]
struct Expected {
    node: String,
    plan: Plan,
    /// The versions of what was written, once it was.
    written: Option<BTreeMap<String, u64>>,
    until: u64,
}

/// Pods by uid, and who uses which claim.
#[derive(Debug, Clone, Default)]
pub(super) struct Volumes {
    expected: BTreeMap<String, Expected>,
    deadlines: BTreeSet<(u64, String)>,
    /// What came of it, for those where that is known.
    settled: BTreeMap<String, Result<(), String>>,
    /// What pods were promised that don't wait any more, as long as it may be written yet.
    orphans: BTreeMap<String, Vec<Allocation>>,
}

/// By `namespace/name`.
pub(super) fn claims(pod: &Pod) -> Vec<String> {
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let mounts = Mounts::read(pod);
    mounts.iter().flat_map(|mounts| mounts.claims()).map(|name| format!("{namespace}/{name}")).collect()
}

impl Volumes {
    /// Whether a pod's claims are about to get their volumes.
    pub(super) fn contains(&self, uid: &str) -> bool {
        self.expected.contains_key(uid)
    }

    /// Whether [`State::settle`] has something.
    pub(super) fn ready(&self, now: u64) -> bool {
        !self.settled.is_empty() || self.next_due().is_some_and(|until| until <= now)
    }

    /// When the next one has waited for too long.
    pub(super) fn next_due(&self) -> Option<u64> {
        self.deadlines.first().map(|(until, _)| *until)
    }

    fn remove(&mut self, uid: &str) -> Option<Expected> {
        let expected = self.expected.remove(uid)?;
        self.deadlines.remove(&(expected.until, uid.to_owned()));
        self.settled.remove(uid);
        Some(expected)
    }

    /// Pods that were to go to a node.
    fn on(&self, node: &str) -> Vec<String> {
        self.expected.iter().filter(|(_, expected)| expected.node == node).map(|(uid, _)| uid.clone()).collect()
    }
}

impl State {
    /// Something about storage is new.
    pub(super) fn see_storage(&mut self, stored: Stored, now: u64) -> Option<Act> {
        let (what, place) = (stored.to_string(), stored.place().to_owned());
        // Whose claim it is or was for may be settled.
        let claim = match &stored {
            Stored::Claim(place, _) => Some(place.clone()),
            Stored::Volume(name, _) => self.cluster.storage().claim_of(name).map(str::to_owned),
            _ => None,
        };
        let news = match self.cluster.set_storage(stored) {
            Err(error) => return Some(Act::Warn(format!("{what} can't be read; what was known of it stays: {error}"))),
            Ok(None) => return None,
            Ok(Some(news)) => news,
        };
        if matches!(news, News::Claim { .. }) {
            for uid in self.claimants.of(&place) {
                self.queue.happened_to(&uid, |plugin| news.concerns(plugin), now);
            }
        } else {
            self.happened(&Event::Storage(news), now);
        }
        for uid in claim.map(|claim| self.claimants.of(&claim)).unwrap_or_default() {
            self.look_at_volumes(&uid);
        }
        None
    }

    /// Something about devices is new.
    pub(super) fn see_devices(&mut self, stored: devices::Stored, now: u64) -> Option<Act> {
        let what = stored.to_string();
        let users = match &stored {
            devices::Stored::Claim(place, _) => self.device_claimants.of(place),
            _ => Vec::new(),
        };
        match self.cluster.set_devices(stored) {
            Err(error) => return Some(Act::Warn(format!("{what} can't be read; what was known of it stays: {error}"))),
            Ok(devices::News::Useless) => {}
            Ok(devices::News::Offer) => self.happened(&Event::Devices, now),
            Ok(devices::News::Freed) => self.devices_freed(now),
            Ok(devices::News::Claim) => users.iter().for_each(|uid| self.claim_of_devices_changed(uid, now)),
        }
        users.iter().for_each(|uid| self.look_at_volumes(uid));
        None
    }

    /// W1: a pod has a node but its claims have no volumes yet.
    pub(super) fn promise(&mut self, pod: &Arc<Pod>, node: String, plan: Plan, now: u64) -> Act {
        let until = now.saturating_add(BOUND_MAX_MS);
        let expected = Expected { node: node.clone(), plan: plan.clone(), written: None, until };
        self.volumes.deadlines.insert((until, uid(pod).to_owned()));
        self.volumes.expected.insert(uid(pod).to_owned(), expected);
        Act::Promise { pod: pod.clone(), node, plan }
    }

    /// What a plan says was written, or why not all of it was. `written` has the versions of the objects that were, by their
    /// names or `namespace/name`.
    pub fn promised(
        &mut self,
        pod: &Pod,
        node: &str,
        written: BTreeMap<String, u64>,
        result: Result<(), String>,
        now: u64,
    ) {
        // D1: devices that a claim has got stay promised until it shows them, whatever became of the rest.
        let may_be_released =
            |one: &devices::Allocation| one.result.is_none() || !written.contains_key(&one.claim.place);
        if let Some(mut orphans) = self.volumes.orphans.remove(uid(pod)) {
            if result.is_err() {
                orphans.retain(may_be_released);
                self.release(&Plan { devices: orphans, ..Plan::default() }, now);
            }
            return;
        }
        let Some(expected) = self.volumes.expected.get_mut(uid(pod)).filter(|expected| expected.node == node) else {
            return;
        };
        match result {
            Ok(()) => {
                expected.written = Some(written);
                self.look_at_volumes(uid(pod));
            }
            Err(why) => {
                expected.plan.devices.retain(may_be_released);
                self.volumes.settled.insert(uid(pod).to_owned(), Err(why));
            }
        }
    }

    /// Whether it is known by now what becomes of a pod's volumes.
    fn look_at_volumes(&mut self, uid: &str) {
        let Some(Expected { node, plan, written: Some(written), .. }) = self.volumes.expected.get(uid) else { return };
        let volumes = self.cluster.storage().outcome(plan, node, written);
        let devices = self.cluster.devices().outcome(&plan.devices, uid);
        let outcome = match (volumes, devices) {
            (Some(Err(why)), _) | (_, Some(Err(why))) => Err(why),
            (Some(Ok(())), Some(Ok(()))) => Ok(()),
            _ => return,
        };
        self.volumes.settled.insert(uid.to_owned(), outcome);
    }

    /// A pod's claims have their volumes, or won't have them.
    pub(super) fn settle(&mut self, now: u64) -> Option<Act> {
        let settled = self.volumes.settled.pop_first();
        let is_late = settled.is_none();
        let (uid, outcome) = settled.or_else(|| {
            let (_, uid) = self.volumes.deadlines.first()?;
            Some((uid.clone(), Err("context deadline exceeded".to_owned())))
        })?;
        let Expected { node, plan, .. } = self.volumes.remove(&uid)?;
        if is_late {
            self.cluster.give_up(&plan);
        }
        let pod = self.pending.get(&uid).cloned()?;
        match outcome {
            Ok(()) => {
                // W2. Nobody need notice that it isn't there for a moment.
                let resident = self.cluster.remove_pod(&uid);
                let act = self.find_node(&pod, Some(&node), now);
                if let Some(resident) = resident.filter(|_| self.cluster.place_of(&uid) != Some(&node)) {
                    let event = Event::PodRemoved(&resident);
                    self.queue.happened(&event, self.cluster.namespaces(), Some(&uid), now);
                }
                act
            }
            Err(why) => {
                self.release(&plan, now);
                self.take_back(&uid, now);
                self.queue.failed(&uid, now);
                let whose = if plan.claims().next().is_some() {
                    "\"VolumeBinding\": binding volumes"
                } else {
                    "\"DynamicResources\""
                };
                let message = format!("running PreBind plugin {whose}: {why}");
                let reason = Cow::Borrowed("SchedulerError");
                Some(Act::Tell(Tell { pod, reason, message, condition: false, event: true, nominated: None }))
            }
        }
    }

    /// Nobody waits for a pod's volumes any more.
    pub(super) fn stop_promising(&mut self, uid: &str, now: u64) {
        if let Some(Expected { mut plan, written, .. }) = self.volumes.remove(uid) {
            if written.is_none() && !plan.devices.is_empty() {
                self.volumes.orphans.insert(uid.to_owned(), std::mem::take(&mut plan.devices));
            }
            self.release(&plan, now);
        }
    }

    /// A pod whose claim has devices where it can't go gets others, if nobody else uses them.
    pub(super) fn free_devices(&mut self, pod: &Pod, failure: &Failure) {
        let Failure::Unfit(diagnosis) = failure else { return };
        let is_far = diagnosis.rejections.contains_key(&devices::Unfit::Unreachable.into());
        if is_far && let Some(claim) = self.cluster.devices().idle(pod) {
            self.later.push_back(Act::Free(claim));
        }
    }

    /// A node went where volumes were to be: their pods look for others.
    pub(super) fn promise_elsewhere(&mut self, node: &str, now: u64) {
        for uid in self.volumes.on(node) {
            self.stop_promising(&uid, now);
            self.take_back(&uid, now);
            self.queue.again(&uid, now);
        }
    }
}
