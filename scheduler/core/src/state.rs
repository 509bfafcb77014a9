//! What the scheduler knows, and what it does next. Pure: objects and the time come in, acts come out.
//!
//! Invariants
//!   S1  A pod is assumed on its node before its binding is sent, so that the next decision sees it there.
//!   S2  An assumed pod is forgotten when its binding is known to have failed, unless the API has shown where it is by
//!       then. Without an answer the same binding is sent again: it may have been made, or may be yet.
//!   S3  What the API shows of a pod wins over what was assumed.
//!   S4  A pod's condition is written only if it says something new.
//!   S5  A decision that its node's fence refused is made again once the pods that it didn't know were shown.
//!   S6  A pod that others are evicted for isn't decided on again before each eviction was answered.
//!   S7  Between two evictions another pod has its turn, if one is ready: there may be room for it by now.
//! Checked by: state/tests.rs, `check scheduler` of models.

mod acts;
mod advising;
mod forking;
mod ganging;
mod preempting;
#[cfg(test)]
mod tests;
mod volumes;
mod waking;

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

pub use self::acts::{Act, BindFailure, Seen, Tell, TellGang};
use crate::bindings::{Bindings, Sending};
use crate::devices;
use crate::evictions::Evictions;
use crate::failure::Failure;
use crate::fast::Cluster;
use crate::filter::Plugin;
use crate::gangs::{self, Gangs};
use crate::groups::Groups;
use crate::hints::Event;
use crate::pod::Refusal;
use crate::profile::{Profile, Profiles};
use crate::queue::{Pauses, Queue};
use k8s_openapi::api::core::v1::Pod;

/// What one scheduler knows, and what it waits for.
///
/// Getters: [`State::ready`], [`State::next_due`], [`State::waits`], [`State::counts`]. What happens: [`State::see`],
/// [`State::bound`], [`State::unsaid`], [`State::flush`]. Once everything was listed and as long as it is ready:
/// [`State::decide`].
#[derive(Debug, Clone)]
pub struct State {
    profiles: Profiles,
    cluster: Cluster,
    groups: Groups,
    gangs: Gangs,
    queue: Queue,
    /// Pods without a node that are this scheduler's, in the queue or assumed.
    pending: BTreeMap<String, Arc<Pod>>,
    /// S1: pods on nodes that the API doesn't show there yet.
    bindings: Bindings,
    /// The revision up to which all changes of pods were shown.
    reached: u64,
    /// S5: pods in flight, and the revision that is to be shown first.
    behind: BTreeMap<String, u64>,
    /// S4: the reason, the message and the nominated node last written.
    said: BTreeMap<String, Said>,
    volumes: volumes::Volumes,
    /// Who waits and names a claim, of volumes and of devices.
    claimants: waking::Claimants,
    device_claimants: waking::Claimants,
    /// S6.
    evictions: Evictions,
    /// S7: whether the last act was an eviction, and others are to follow.
    evicts: bool,
    advising: advising::Advising,
    /// What else was decided and is to be carried out.
    later: VecDeque<Act>,
}

type Said = (Cow<'static, str>, String, Option<String>);

/// A pod's uid, empty if it has none.
#[must_use]
pub fn uid(pod: &Pod) -> &str {
    pod.metadata.uid.as_deref().unwrap_or_default()
}

/// `namespace/name`.
#[must_use]
pub fn place(pod: &Pod) -> String {
    let metadata = &pod.metadata;
    let part = |text: &Option<String>| text.clone().unwrap_or_default();
    format!("{}/{}", part(&metadata.namespace), part(&metadata.name))
}

fn priority(pod: &Pod) -> i32 {
    pod.spec.as_ref().and_then(|spec| spec.priority).unwrap_or(0)
}

/// How many pods, and nodes, a scheduler knows.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Counts {
    /// Pods that are tried next.
    pub active: usize,
    /// Pods that are tried after a pause.
    pub backoff: usize,
    /// Pods that wait for something to happen.
    pub parked: usize,
    /// Pods that wait for their gates to be taken away.
    pub gated: usize,
    /// Nodes.
    pub nodes: usize,
    /// Pods on nodes.
    pub pods: usize,
    /// Those of them that the API doesn't show there yet.
    pub assumed: usize,
    /// How many pods each plugin keeps from having a node.
    pub waits_for: BTreeMap<Plugin, usize>,
}

fn is_gated(pod: &Pod) -> bool {
    pod.spec.as_ref().and_then(|spec| spec.scheduling_gates.as_ref()).is_some_and(|gates| !gates.is_empty())
}

/// Whether a pod has run and takes no room any more.
fn is_over(pod: &Pod) -> bool {
    matches!(pod.status.as_ref().and_then(|s| s.phase.as_deref()), Some("Succeeded" | "Failed"))
}

impl State {
    /// Knows nothing yet; its pods are those whose `schedulerName` is this.
    #[must_use]
    pub fn new(scheduler_name: String) -> Self {
        Self::with_profiles(Profiles::new([(scheduler_name, Profile::default())]))
    }

    /// Knows nothing yet; its pods are those whose `schedulerName` has one of these profiles.
    #[must_use]
    pub fn with_profiles(profiles: Profiles) -> Self {
        Self {
            cluster: Cluster::with_profiles(profiles.clone()),
            profiles,
            groups: Groups::default(),
            gangs: Gangs::default(),
            queue: Queue::default(),
            pending: BTreeMap::new(),
            bindings: Bindings::default(),
            reached: 0,
            behind: BTreeMap::new(),
            said: BTreeMap::new(),
            volumes: volumes::Volumes::default(),
            claimants: waking::Claimants::default(),
            device_claimants: waking::Claimants::default(),
            evictions: Evictions::default(),
            evicts: false,
            advising: advising::Advising::default(),
            later: VecDeque::new(),
        }
    }

    /// Pods that were tried in vain wait this long. To be called before anything is known.
    #[must_use]
    pub fn pausing(self, pauses: Pauses) -> Self {
        Self { queue: Queue::new(pauses), ..self }
    }

    /// Whether [`State::decide`] has something to decide.
    #[must_use]
    pub fn ready(&self, now: u64) -> bool {
        self.evictions.ready()
            || !self.later.is_empty()
            || self.bindings.ready(now)
            || self.volumes.ready(now)
            || !self.advising.is_pending() && self.queue.ready(now)
    }

    /// When there will be something to decide, if nothing else happens.
    #[must_use]
    pub fn next_due(&self) -> Option<u64> {
        let queue = if self.advising.is_pending() { None } else { self.queue.next_due() };
        [self.bindings.next_due(), self.volumes.next_due(), queue].into_iter().flatten().min()
    }

    /// To be called now and then: pods that waited for too long are tried again.
    pub fn flush(&mut self, now: u64) {
        self.queue.flush(now);
    }

    /// How many pods wait, in whatever way.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.queue.len()
    }

    /// How many pods are on nodes where the API doesn't show them yet.
    #[must_use]
    pub fn assumed(&self) -> usize {
        self.bindings.len()
    }

    /// Nodes and the pods on them.
    #[must_use]
    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    /// How many pods there are of which kind.
    #[must_use]
    pub fn counts(&self) -> Counts {
        let (active, backoff, parked) = self.queue.counts();
        let waits_for = self.queue.waits_for();
        let gated = self.pending.values().filter(|pod| is_gated(pod)).count();
        let (nodes, assumed) = (self.cluster.node_count(), self.bindings.len());
        Counts { active, backoff, parked, gated, nodes, pods: self.cluster.pod_count(), assumed, waits_for }
    }

    /// Takes in what the API shows.
    pub fn see(&mut self, seen: Seen, now: u64) -> Option<Act> {
        match seen {
            Seen::Pod(pod) => return self.see_pod(*pod, now),
            Seen::PodGone(uid) => self.forget(&uid, now),
            Seen::Node(node) => return self.see_node(&node, now),
            Seen::PodsUpTo(revision) => self.reach(revision, now),
            Seen::NodeGone(name) => self.see_node_gone(&name, now),
            Seen::Group(group, selector) => self.groups.set(group, selector),
            Seen::Namespace(name, labels) => {
                if self.cluster.set_namespace(&name, labels) {
                    // Beyond upstream.
                    self.happened(&Event::NamespaceChanged, now);
                }
            }
            Seen::Budget(place, budget) => self.cluster.set_budget(&place, budget),
            Seen::Storage(stored) => return self.see_storage(stored, now),
            Seen::Devices(stored) => return self.see_devices(stored, now),
            Seen::Gang(group, policy) => self.see_gang(&group, policy, now),
        }
        None
    }

    /// S5.
    fn reach(&mut self, revision: u64, now: u64) {
        self.reached = self.reached.max(revision);
        let later = |(uid, needed): (String, u64)| if needed > self.reached { Ok((uid, needed)) } else { Err(uid) };
        for pod in std::mem::take(&mut self.behind).into_iter().map(later).collect::<Vec<_>>() {
            match pod {
                Ok((uid, needed)) => {
                    self.behind.insert(uid, needed);
                }
                Err(uid) => self.queue.again(&uid, now),
            }
        }
    }

    fn see_pod(&mut self, pod: Pod, now: u64) -> Option<Act> {
        let node = pod.spec.as_ref().and_then(|spec| spec.node_name.clone()).filter(|name| !name.is_empty());
        match node {
            _ if is_over(&pod) => self.forget(uid(&pod), now),
            Some(node) => return self.see_placed(&pod, &node, now),
            None => return self.see_waiting(pod, now),
        }
        None
    }

    /// S3.
    fn see_placed(&mut self, pod: &Pod, node: &str, now: u64) -> Option<Act> {
        let uid = uid(pod);
        let change = match self.cluster.add_pod(pod, node) {
            Ok(change) => change,
            Err(error) => {
                self.stop_waiting(uid, now);
                self.bindings.remove(uid);
                self.join_gang(pod, now);
                let pod = place(pod);
                return Some(Act::Warn(format!("pod {pod} can't be read; its load on {node} isn't counted: {error}")));
            }
        };
        self.stop_waiting(uid, now);
        self.bindings.remove(uid);
        self.join_gang(pod, now);
        self.pod_came(uid, &change, now);
        None
    }

    fn see_waiting(&mut self, pod: Pod, now: u64) -> Option<Act> {
        let id = uid(&pod).to_owned();
        if !self.profiles.have(&pod) || pod.metadata.deletion_timestamp.is_some() {
            // What is being deleted and has no node by then never gets one.
            self.forget(&id, now);
            return None;
        }
        let pod = Arc::new(pod);
        let before = self.pending.insert(id.clone(), pod.clone());
        if before.is_none() {
            self.claimants.add(&pod, volumes::claims(&pod));
            self.device_claimants.add(&pod, devices::names(&pod));
        }
        self.gangs.join(&id, &pod);
        let gates = pod.spec.as_ref().and_then(|spec| spec.scheduling_gates.clone()).unwrap_or_default();
        if !gates.is_empty() {
            self.queue.remove(&id);
            let gates = gates.into_iter().map(|gate| gate.name).collect();
            return self.tell(&pod, &Failure::Refused(Refusal::Gated(gates)), false);
        }
        if !self.is_assumed(&id) {
            self.see_nomination(before.as_deref(), &pod, now);
        }
        if let Some(before) = &before {
            self.see_change(before, &pod, now);
        }
        let same = |before: Arc<Pod>| before.spec == pod.spec && before.metadata.labels == pod.metadata.labels;
        // An assumed pod has left the queue, or is still in flight and comes back if its binding fails.
        if !before.is_some_and(same) && !self.is_assumed(&id) {
            self.queue.add(&id, priority(&pod), now);
        }
        None
    }

    /// A pod has a node or needs none any more.
    fn stop_waiting(&mut self, uid: &str, now: u64) {
        self.queue.remove(uid);
        if let Some(pod) = self.pending.remove(uid) {
            self.stop_promising(uid, now);
            self.claimants.remove(&pod, volumes::claims(&pod));
            self.device_claimants.remove(&pod, devices::names(&pod));
        }
        self.said.remove(uid);
        self.behind.remove(uid);
        self.evictions.forget(uid);
        self.advising.forget(uid);
        self.leave_room(uid, now);
    }

    fn forget(&mut self, uid: &str, now: u64) {
        self.stop_waiting(uid, now);
        self.gangs.leave(uid);
        self.take_back(uid, now);
    }

    /// A pod isn't on the node any more where it was or was assumed.
    fn take_back(&mut self, uid: &str, now: u64) {
        self.bindings.remove(uid);
        if let Some(resident) = self.cluster.remove_pod(uid) {
            self.pod_left(uid, &resident, now);
        }
    }

    /// The next binding that may be sent.
    fn send(&mut self, now: u64) -> Option<Act> {
        let Sending { uid, node, known } = self.bindings.next(now)?;
        match self.pending.get(&uid).cloned() {
            Some(pod) => Some(Act::Bind { pod, node, known }),
            None => {
                // Whoever stops waiting is taken back, so this doesn't happen; the node would never be free again.
                self.bindings.answered(&uid, &node, None);
                self.take_back(&uid, now);
                None
            }
        }
    }

    /// Carries out what was decided, sends a binding that is due, or decides for the next pod.
    pub fn decide(&mut self, now: u64) -> Option<Act> {
        let is_others_turn = std::mem::take(&mut self.evicts) && !self.advising.is_pending() && self.queue.ready(now);
        if !is_others_turn && let Some(act) = self.carry_out() {
            self.evicts = matches!(act, Act::Evict(_)) && self.evictions.ready();
            return Some(act);
        }
        if self.bindings.ready(now) {
            return self.send(now);
        }
        if self.volumes.ready(now) {
            return self.settle(now);
        }
        if self.advising.is_pending() {
            return None;
        }
        let id = self.queue.take(now)?;
        let Some(pod) = self.pending.get(&id).cloned() else {
            self.queue.remove(&id);
            return None;
        };
        match gangs::of(&pod) {
            Some(group) => self.find_nodes(&pod, &group, now),
            None => self.find_node(&pod, None, now),
        }
    }

    /// Decides for a pod in flight, and tries one node first if there is one to try.
    fn find_node(&mut self, pod: &Arc<Pod>, first: Option<&str>, now: u64) -> Option<Act> {
        let id = uid(pod);
        let defaults = self.groups.defaults(pod);
        let asking = first.map(|node| preempting::with_nomination(pod, node));
        let is_advised = self.advising.concerns(pod);
        let decided = if is_advised && first.is_none() {
            self.cluster.score(pod, &defaults)
        } else {
            self.cluster.schedule(asking.as_ref().unwrap_or(pod), &defaults)
        };
        let failure = match decided {
            Err(failure) => failure,
            Ok(decision) if is_advised && first != Some(&*decision.node) => {
                // Where it was to go it can't any more: what others say of the rest isn't known.
                return if first.is_some() {
                    self.find_node(pod, None, now)
                } else {
                    Some(self.ask(pod, pod, decision))
                };
            }
            Ok(decision) => match self.cluster.assume(pod, &decision.node) {
                Ok(change) => {
                    self.leave_room(id, now);
                    self.pod_came(id, &change, now);
                    if let Some(plan) = self.cluster.reserve(pod, &decision.node) {
                        return Some(self.promise(pod, decision.node.to_string(), plan, now));
                    }
                    // S1. Only the API's showing the pod ends this, or the binding's failing.
                    self.bindings.assume(id, &decision.node, self.reached);
                    return self.send(now);
                }
                Err(error) => Failure::Refused(Refusal::Unreadable(error)),
            },
        };
        self.free_devices(pod, &failure);
        self.found_none(pod, failure, now)
    }

    /// Whether a pod counts on a node where the API doesn't show it yet.
    fn is_assumed(&self, uid: &str) -> bool {
        self.bindings.contains(uid) || self.volumes.contains(uid)
    }

    /// A binding to a node was answered, with the revision at which it was made if that was told; or it wasn't answered.
    pub fn bound(
        &mut self,
        pod: &Arc<Pod>,
        node: &str,
        result: Result<Option<u64>, BindFailure>,
        now: u64,
    ) -> Option<Act> {
        let uid = uid(pod);
        if !self.bindings.answered(uid, node, result.as_ref().ok().copied().flatten()) {
            // The API has shown what became of it.
            return None;
        }
        // S2.
        let message = match result {
            Ok(_) => {
                // It stays assumed until the API shows it there.
                self.queue.remove(uid);
                self.said.remove(uid);
                return None;
            }
            Err(BindFailure::Outdated(revision)) => {
                self.take_back(uid, now);
                self.behind.insert(uid.to_owned(), revision);
                self.reach(self.reached, now);
                return None;
            }
            Err(BindFailure::Refused) => {
                self.repeat(uid, node, now);
                return None;
            }
            Err(BindFailure::Unanswered(message)) => {
                self.repeat(uid, node, now);
                message
            }
            Err(BindFailure::Failed(message)) => {
                self.take_back(uid, now);
                self.queue.failed(uid, now);
                message
            }
        };
        // It may have been carried out all the same, and then the condition must not say otherwise.
        let (pod, reason) = (pod.clone(), "SchedulerError".into());
        Some(Act::Tell(Tell { pod, reason, message, condition: false, event: true, nominated: None }))
    }

    /// S2: the same again after a pause, while there is the node.
    fn repeat(&mut self, uid: &str, node: &str, now: u64) {
        if self.cluster.node(node).is_some() {
            self.bindings.repeat(uid, now);
        } else {
            self.take_back(uid, now);
            self.queue.again(uid, now);
        }
    }

    /// S4.
    fn tell(&mut self, pod: &Arc<Pod>, failure: &Failure, event: bool) -> Option<Act> {
        let nominated = self.cluster.nomination(uid(pod)).map(str::to_owned);
        let new: Said = (failure.reason().into(), failure.to_string(), nominated);
        let before = self.said.insert(uid(pod).to_owned(), new.clone()).or_else(|| preempting::condition(pod));
        let condition = before.as_ref() != Some(&new);
        let (reason, message, nominated) = new;
        (condition || event).then(|| Act::Tell(Tell { pod: pod.clone(), reason, message, condition, event, nominated }))
    }

    /// Whether a pod still waits, so that a condition that says so is true.
    #[must_use]
    pub fn waits(&self, pod: &Pod) -> bool {
        self.pending.contains_key(uid(pod)) && !self.is_assumed(uid(pod))
    }

    /// A condition wasn't written: it is new again.
    pub fn unsaid(&mut self, pod: &Pod) {
        self.said.remove(uid(pod));
    }
}
