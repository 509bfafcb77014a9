//! Which objects of the API become pods of this node, and when they cease to be.
//!
//! Folders, groups and containers are named by a pod's UID. An apiserver gives each once, but a store that was restored or
//! written to by hand knows no such rule.
//!
//! Invariants
//!   A1  Of the objects that have one UID at a time, the first is run; what becomes of the others does nothing to it.
//!   A2  An object that comes back begins only when all is gone that was there under its UID.
//!   A3  A critical pod that has been given the room of others begins when none of their containers runs.

use std::collections::BTreeSet;
use std::sync::Arc;

use agent_core::eviction::admit;
use agent_core::machine::{granted_spec, skeleton};
use agent_core::status::Ended;
use agent_core::{admission, manifest, node_shutdown, preemption};
use k8s_openapi::api::core::v1::{Pod, PodStatus};

use super::{Entry, HARD_GRACE_SECONDS, Owner, is_over, is_running, publish};

/// The reason in the status of an object that A1 refuses, by which the next agent knows it too.
const TWIN: &str = "DuplicateUID";
/// How often that is written; the pauses come to a minute.
const TWIN_ATTEMPTS_MAX: u32 = 10;

/// Whether two objects have one name in one namespace.
pub(super) fn are_namesakes(one: &Pod, other: &Pod) -> bool {
    (&one.metadata.namespace, &one.metadata.name) == (&other.metadata.namespace, &other.metadata.name)
}

/// Whether an object was refused for having another's UID.
pub(super) fn is_twin(pod: &Pod) -> bool {
    pod.status.as_ref().and_then(|status| status.reason.as_deref()) == Some(TWIN)
}

impl Owner {
    /// The API has this object. `misplaced`: why it isn't meant for this node.
    pub(super) fn handle_wanted(&mut self, mut pod: Pod, misplaced: Option<Ended>) {
        // Decoded, they take more memory than all the rest.
        pod.metadata.managed_fields = None;
        manifest::disown(&mut pod);
        // A copy's lists have no room for more: decoding leaves that for four containers and four volumes, 15 KB.
        let pod = pod.clone();
        let Some(uid) = pod.metadata.uid.clone() else { return };
        if let Some(of) = manifest::mirrored(&pod).map(str::to_owned) {
            return self.handle_mirror(&of, pod);
        }
        let is_anothers = self.runs_as_another(&uid, &pod);
        match self.pods.get_mut(&uid) {
            _ if is_twin(&pod) => self.refuse_twin(pod),
            Some(entry) if entry.removed => entry.successor = Some(Box::new(pod)),
            Some(entry) if are_namesakes(&entry.pod, &pod) => {
                entry.pod = Arc::new(pod);
                self.touch(&uid);
            }
            Some(_) => self.refuse_twin(pod),
            None if is_anothers => self.refuse_twin(pod),
            None => self.take_on(&uid, pod, misplaced),
        }
    }

    /// A1. Which object came first before this agent did, only the runtime knows.
    fn runs_as_another(&self, uid: &str, pod: &Pod) -> bool {
        let found = self.observed.as_ref().filter(|_| !self.listed).and_then(|(_, all)| all.get(uid));
        found.is_some_and(|found| !are_namesakes(&skeleton(&found.namespace, &found.name, uid), pod))
    }

    fn take_on(&mut self, uid: &str, pod: Pod, misplaced: Option<Ended>) {
        let pod = Arc::new(pod);
        self.insert(uid, pod.clone(), false);
        if self.is_new(uid) {
            let victims = self.victims(uid, &pod);
            match misplaced.or_else(|| self.refusal(uid, &pod, &victims)) {
                Some(why) => self.end(uid, why, HARD_GRACE_SECONDS),
                None => self.preempt(uid, victims),
            }
        }
        self.touch(uid);
    }

    /// One that runs already was admitted before.
    pub(super) fn is_new(&self, uid: &str) -> bool {
        let is_new = |entry: &Entry| entry.observed_at.is_some() && entry.observed.is_empty() && !is_over(&entry.pod);
        self.pods.get(uid).is_some_and(is_new)
    }

    /// The other pods that hold room, or are going to.
    fn staying(&self, beside: &str) -> impl Iterator<Item = (&String, &Pod)> {
        let stays = |entry: &Entry| !entry.removed && !is_over(&entry.pod) && !entry.machine.is_ended();
        let others = self.pods.iter().filter(move |(uid, entry)| *uid != beside && stays(entry));
        others.map(|(uid, entry)| (uid, &*entry.pod))
    }

    /// The UIDs of the pods whose room this one is to have.
    pub(super) fn victims(&self, uid: &str, pod: &Pod) -> Vec<String> {
        let others: Vec<&Pod> = self.staying(uid).map(|(_, other)| other).collect();
        let victims = preemption::victims(pod, &others, self.hands.node.allocatable);
        victims.into_iter().filter_map(|victim| victim.metadata.uid.clone()).collect()
    }

    /// A3. They have the time that they ask for.
    pub(super) fn preempt(&mut self, uid: &str, victims: Vec<String>) {
        victims.iter().for_each(|victim| self.end(victim, Ended::preempted(), i64::MAX));
        if let Some(entry) = self.pods.get_mut(uid) {
            entry.victims = victims;
        }
    }

    /// A3.
    pub(super) fn awaits_victims(&self, entry: &Entry) -> bool {
        let is_wanted = !entry.removed && entry.pod.metadata.deletion_timestamp.is_none() && !entry.machine.is_ended();
        let mut victims = entry.victims.iter().filter_map(|uid| self.pods.get(uid));
        is_wanted && victims.any(|victim| victim.machine.busy() || victim.observed.containers.iter().any(is_running))
    }

    /// Why a pod can't begin here, even without the `victims`.
    fn refusal(&self, uid: &str, pod: &Pod, victims: &[String]) -> Option<Ended> {
        if *self.going.borrow() {
            return Some(node_shutdown::refused());
        }
        if let Err(why) = admit(pod, &self.lacking.borrow()) {
            return Some(Ended::rejected("Evicted", &why));
        }
        // One that an agent has begun with has its room.
        let spec =
            pod.spec.as_ref().filter(|_| pod.status.as_ref().is_none_or(|status| status.start_time.is_none()))?;
        let staying: Vec<_> = self.staying(uid).filter(|(other, _)| !victims.contains(other)).map(|it| it.1).collect();
        let others: Vec<_> = staying.iter().filter_map(|other| granted_spec(other)).collect();
        let others: Vec<_> = others.iter().map(AsRef::as_ref).collect();
        let node = &self.hands.node;
        admission::allows(spec, &node.unsafe_sysctls)
            .and_then(|()| admission::is_for_linux(&pod.metadata))
            .and_then(|()| if node.has_apparmor { Ok(()) } else { admission::is_unconfined(spec) })
            .and_then(|()| if node.has_strict_groups { Ok(()) } else { admission::has_merged_groups(spec) })
            .and_then(|()| self.hands.devices.admits(pod, &staying))
            .and_then(|()| admission::fits(spec, &others, node.allocatable))
            .and_then(|()| admission::has_pages(spec, &others, &node.huge_pages))
            .err()
    }

    /// A1. It has nothing on this node, so nothing is waited for.
    fn refuse_twin(&self, pod: Pod) {
        if pod.metadata.deletion_timestamp.is_some() {
            return self.delete_object(Arc::new(pod));
        }
        if is_over(&pod) {
            return;
        }
        let Ended { reason, message } = Ended::rejected(TWIN, "another pod of this node has the same UID");
        tracing::warn!(pod = pod.metadata.name, uid = pod.metadata.uid, message);
        let phase = Some("Failed".to_owned());
        let status = PodStatus { phase, reason: Some(reason), message: Some(message), ..PodStatus::default() };
        let client = self.hands.client.clone();
        // If all that fails, the next listing, or change, comes here again.
        tokio::spawn(async move {
            let version = pod.metadata.resource_version.as_deref();
            for attempt in 1..=TWIN_ATTEMPTS_MAX {
                if publish::write_status(&client, &pod, version, &status).await.is_some() {
                    return;
                }
                tokio::time::sleep(publish::PUBLISH_AGAIN * attempt).await;
            }
        });
    }

    /// The API no longer has this object, which may be one that was never heard of.
    pub(super) fn handle_deleted(&mut self, pod: &Pod) {
        let uid = pod.metadata.uid.as_deref().unwrap_or_default();
        let wanted = self.pods.get(uid).map(|entry| entry.successor.as_deref().unwrap_or(&entry.pod));
        match wanted {
            Some(wanted) if are_namesakes(wanted, pod) => self.handle_lost(uid),
            Some(_) => {}
            None => self.lose_mirror(uid),
        }
    }

    /// These are all the objects that the API has.
    pub(super) fn handle_listed(&mut self, uids: &BTreeSet<String>) {
        self.listed = true;
        let is_missing = |(uid, entry): &(&String, &Entry)| entry.mirror.is_none() && !uids.contains(uid.as_str());
        let missing: Vec<String> = self.pods.iter().filter(is_missing).map(|(uid, _)| uid.clone()).collect();
        missing.iter().for_each(|uid| self.handle_lost(uid));
        self.check_mirrors(|uid| uids.contains(uid));
        self.adopt_orphans();
    }

    /// The API no longer has the pod. If anything of it still runs, it was deleted by force, and its name may be another's by now.
    fn handle_lost(&mut self, uid: &str) {
        self.pods.get_mut(uid).into_iter().for_each(|entry| entry.machine.hurry(HARD_GRACE_SECONDS));
        self.handle_removed(uid);
    }

    /// Nobody wants a pod of this UID any more.
    pub(super) fn handle_removed(&mut self, uid: &str) {
        if let Some(entry) = self.pods.get_mut(uid) {
            (entry.removed, entry.successor) = (true, None);
            self.touch(uid);
        }
    }
}
