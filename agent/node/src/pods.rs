//! The owner of all pods of a node: the API says what is wanted, the runtime what is,
//! [`PodMachine`] what to do.
//!
//! One task owns everything; watches, observations and finished actions reach it
//! through one bounded inbox. It never waits for any of them.
//!
//! Invariants
//!   O1  An observation that began before a pod's last finished action is not used for that pod:
//!       it may not show what the action did.
//!   O2  Of one pod's status at most one write is waited for, and the last status is written last: each is decided upon
//!       a version of the object and written over no other, so that one that was given up and arrives late changes
//!       nothing.
//!   O3  Pods that the runtime has and the API doesn't are stopped, and what is left in folders of pods that neither has is
//!       removed, but only once the API's list is known.
//!   O4  A pod of the API is admitted or refused only when it is known what runs: the runtime is heard before the API, and of
//!       a list those pods first that an agent has begun with.

mod arrivals;
mod files;
mod perform;
mod publish;
mod sources;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use agent_core::eviction::Pressure;
use agent_core::groups::request_of;
use agent_core::machine::{PodMachine, Room, Share, granted_spec, is_asked, skeleton};
use agent_core::node_shutdown::Grace;
use agent_core::runtime::{Action, Container, ContainerState, ObservedPod, Outcome};
use agent_core::status::{Ended, is_final};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use tokio::sync::{Semaphore, mpsc, oneshot, watch};
use tokio_util::sync::CancellationToken;

use self::arrivals::are_namesakes;
use crate::actions::Hands;
use crate::config::Evictions;
use crate::cri::Found;
use crate::{pressure, volumes};

/// Messages that wait for the owner; senders wait when it is full.
pub(crate) const INBOX_MAX: usize = 1024;
/// Actions that run at once, over all pods, beside probes, stops, pulls and hooks.
const ACTIONS_MAX: usize = 256;
/// Seconds for containers to end if the node can wait a little, and if it can't. Source: kubelet `immediateEvictionGracePeriodSeconds`.
const SOFT_GRACE_SECONDS: i64 = 30;
const HARD_GRACE_SECONDS: i64 = 1;
/// A pod whose step took some time waits for as many times that before the next, so that most of the owner's are others'.
const STEP_PAUSE: u32 = 4;
/// What a step may take without one: of most pods it takes a tenth of it.
const STEP_QUICK: Duration = Duration::from_millis(1);

/// What the owner is told.
pub(crate) enum Told {
    /// The API has this pod, which may not be meant for this node.
    Wanted(Box<Pod>, Option<Ended>),
    /// The API no longer has it.
    Deleted(Box<Pod>),
    /// These are all the pods that the API has.
    Listed(BTreeSet<String>),
    /// Everything the runtime had at a moment.
    Observed(Instant, BTreeMap<String, Found>),
    /// An action came to an end; what the runtime had of the pod after it.
    Done { uid: String, action: Action, outcome: Outcome, seen: Option<(Instant, Arc<ObservedPod>)> },
    /// These are the pods of all files.
    Files(Vec<Pod>),
    /// The API was asked for something that stands for a file's pod.
    Mirrored(String),
    /// Somebody wants to know which pods there are.
    Asked(oneshot::Sender<Vec<Arc<Pod>>>),
    /// The node is short of disk; the answer is whether that frees any.
    Crowded(oneshot::Sender<bool>),
    /// A pod has to go, and has so many seconds.
    Ended { uid: String, why: Ended, grace_seconds: i64 },
    /// A status was written, which made this version of the object, or not.
    Published { uid: String, written: bool, version: Option<String> },
}

/// A pod must go because its node needs what it holds; soon if the node can't wait.
pub(crate) fn evicted(uid: String, message: String, is_soft: bool) -> Told {
    let grace_seconds = if is_soft { SOFT_GRACE_SECONDS } else { HARD_GRACE_SECONDS };
    Told::Ended { uid, why: Ended::evicted(message), grace_seconds }
}

/// Has the logs and containers of pods that are over removed. Returns whether there were any.
pub(crate) async fn make_room(owner: &mpsc::Sender<Told>) -> bool {
    let (sender, answer) = oneshot::channel();
    // The owner only goes at shutdown.
    let _ = owner.send(Told::Crowded(sender)).await;
    answer.await.unwrap_or_default()
}

/// The pods that run here.
pub(crate) async fn running(owner: &mpsc::Sender<Told>) -> Vec<Arc<Pod>> {
    all(owner).await.into_iter().filter(|pod| !is_over(pod)).collect()
}

/// Those, and the ones that have ended.
pub(crate) async fn all(owner: &mpsc::Sender<Told>) -> Vec<Arc<Pod>> {
    let (sender, pods) = oneshot::channel();
    // The owner only goes at shutdown.
    let _ = owner.send(Told::Asked(sender)).await;
    pods.await.unwrap_or_default()
}

struct Entry {
    pod: Arc<Pod>,
    removed: bool,
    /// An object of the same UID that came since, and has its turn when this pod is gone.
    successor: Option<Box<Pod>>,
    machine: PodMachine,
    observed: Arc<ObservedPod>,
    /// When what is observed was; `None`: nobody has looked yet.
    observed_at: Option<Instant>,
    /// What is to be published, and what was.
    status: Option<PodStatus>,
    published: Option<PodStatus>,
    publishing: bool,
    /// The status that is to be published next has waited already.
    has_lagged: bool,
    /// Of a file's pod: what stands for it in the API.
    mirror: Option<files::Mirror>,
    /// The version of the object that this agent wrote last.
    version: Option<String>,
    wake_at: Option<Timestamp>,
    /// Until when the owner's time is others'.
    rests_until: Option<Instant>,
    /// The pods that were ended to make room for it, by UID.
    victims: Vec<String>,
    shared: Arc<perform::Shared>,
}

struct Owner {
    hands: Arc<Hands>,
    /// What the node lacks, and whether it is about to go down.
    lacking: watch::Receiver<BTreeSet<Pressure>>,
    going: watch::Receiver<bool>,
    inbox: mpsc::Sender<Told>,
    permits: Arc<Semaphore>,
    pods: BTreeMap<String, Entry>,
    /// Pods about which there is news; each is stepped once for all that came.
    changed: BTreeSet<String>,
    /// What was observed last, of pods that have no entry yet as well.
    observed: Option<(Instant, BTreeMap<String, Found>)>,
    listed: bool,
    /// The pods of files, as they were read last.
    files: Vec<Pod>,
    /// What is left of pods that neither the API nor the runtime has was removed, once: later there is none (O3).
    swept: bool,
    /// When it last looked at the clocks: by the one that nobody sets, and by the other.
    clocks: (Instant, Timestamp),
}

/// Looks after the node's pods until `shutdown`; what runs goes on running.
pub(crate) async fn run(
    hands: Arc<Hands>,
    (sender, mut inbox): (mpsc::Sender<Told>, mpsc::Receiver<Told>),
    (evictions, grace): (Evictions, Option<Grace>),
    (lacks, going): (watch::Sender<BTreeSet<Pressure>>, watch::Sender<bool>),
    shutdown: CancellationToken,
) {
    tokio::spawn(sources::observe(hands.clone(), sender.clone(), shutdown.clone()));
    let (lacking, is_going) = (lacks.subscribe(), going.subscribe());
    tokio::spawn(pressure::run(hands.clone(), evictions, lacks, sender.clone(), shutdown.clone()));
    if let Some(grace) = grace {
        tokio::spawn(crate::node_shutdown::watch(hands.clone(), grace, going, sender.clone(), shutdown.clone()));
    }
    let mut owner = Owner {
        hands: hands.clone(),
        lacking,
        going: is_going,
        inbox: sender,
        permits: Arc::new(Semaphore::new(ACTIONS_MAX)),
        pods: BTreeMap::new(),
        changed: BTreeSet::new(),
        observed: None,
        listed: false,
        files: Vec::new(),
        swept: false,
        clocks: (Instant::now(), Timestamp::now()),
    };
    let (folder, node) = (owner.hands.node.manifests.clone(), owner.hands.node.name.clone());
    if let Some(folder) = folder {
        // At once: what runs and is nobody's is stopped.
        owner.handle_files(files::read(&folder, &node));
        tokio::spawn(files::watch(folder, node, owner.inbox.clone(), shutdown.clone()));
    }
    let mut news = Vec::new();
    loop {
        let wake = owner.next_wake();
        tokio::select! {
            () = shutdown.cancelled() => return,
            _ = inbox.recv_many(&mut news, INBOX_MAX) => news.drain(..).for_each(|told| owner.handle(told)),
            () = hands.devices.health_changed.notified() => owner.changed.extend(owner.pods.keys().cloned()),
            () = hands.claims.health_changed.notified() => owner.changed.extend(owner.pods.keys().cloned()),
            () = tokio::time::sleep(wake) => {}
        }
        owner.follow_clock();
        owner.step_due();
    }
}

impl Owner {
    fn handle(&mut self, told: Told) {
        match told {
            Told::Wanted(pod, misplaced) => self.handle_wanted(*pod, misplaced),
            Told::Deleted(pod) => self.handle_deleted(&pod),
            Told::Listed(uids) => self.handle_listed(&uids),
            Told::Observed(at, found) => self.handle_observed(at, found),
            Told::Done { uid, action, outcome, seen } => self.handle_done(&uid, &action, &outcome, seen),
            Told::Asked(sender) => {
                let wanted = self.pods.values().filter(|entry| !entry.removed);
                // Who asked may have gone.
                let _ = sender.send(wanted.map(|entry| entry.pod.clone()).collect());
            }
            Told::Crowded(sender) => {
                let over = self.pods.iter_mut().filter(|(_, entry)| is_over(&entry.pod) && !entry.observed.is_empty());
                let freed: Vec<_> =
                    over.filter_map(|(uid, entry)| entry.machine.make_room().then(|| uid.clone())).collect();
                let _ = sender.send(!freed.is_empty());
                self.changed.extend(freed);
            }
            Told::Ended { uid, why, grace_seconds } => self.end(&uid, why, grace_seconds),
            Told::Files(pods) => self.handle_files(pods),
            Told::Mirrored(uid) => self.handle_mirrored(&uid),
            Told::Published { uid, written, version } => {
                if let Some(entry) = self.pods.get_mut(&uid) {
                    entry.publishing = false;
                    entry.version = version.or(entry.version.take());
                    if !written {
                        entry.published = None;
                    }
                    self.publish(&uid);
                }
            }
        }
    }

    fn insert(&mut self, uid: &str, pod: Arc<Pod>, removed: bool) {
        let (at, found) = match &self.observed {
            Some((at, all)) => (Some(*at), all.get(uid).map(|f| f.pod.clone()).unwrap_or_default()),
            // The first observation may have begun already, and is about this pod too.
            None => (None, ObservedPod::default()),
        };
        let published = pod.status.clone();
        let entry = Entry {
            pod,
            removed,
            successor: None,
            machine: PodMachine::new(self.hands.node.host.clone()),
            observed: Arc::new(found),
            observed_at: at,
            status: None,
            published,
            publishing: false,
            has_lagged: false,
            mirror: None,
            version: None,
            wake_at: None,
            rests_until: None,
            victims: Vec::new(),
            shared: Arc::default(),
        };
        self.pods.insert(uid.to_owned(), entry);
    }

    fn end(&mut self, uid: &str, why: Ended, grace_seconds: i64) {
        let Some(entry) = self.pods.get_mut(uid) else { return };
        tracing::info!(pod = entry.pod.metadata.name, reason = why.reason, message = why.message, "ending a pod");
        self.hands.events.pod(&entry.pod, None, true, &why.reason, why.rejection().unwrap_or(&why.message));
        entry.machine.end(why, grace_seconds);
        self.touch(uid);
    }

    /// O1.
    fn handle_observed(&mut self, at: Instant, found: BTreeMap<String, Found>) {
        let first = self.observed.is_none();
        let mut changed = Vec::new();
        for (uid, entry) in &mut self.pods {
            if entry.observed_at.is_some_and(|seen| seen > at) {
                continue;
            }
            entry.observed_at = Some(at);
            let now = found.get(uid).map(|f| &f.pod);
            if now.map_or(!entry.observed.is_empty(), |pod| *pod != *entry.observed) {
                entry.observed = Arc::new(now.cloned().unwrap_or_default());
                changed.push(uid.clone());
            }
        }
        self.observed = Some((at, found));
        self.adopt_orphans();
        if first {
            changed = self.pods.keys().cloned().collect();
        }
        changed.iter().for_each(|uid| self.touch(uid));
    }

    /// O3.
    fn adopt_orphans(&mut self) {
        let Some((_, found)) = self.observed.as_ref().filter(|_| self.listed) else { return };
        let orphans: Vec<(String, Pod)> = found
            .iter()
            .filter(|(uid, _)| !self.pods.contains_key(*uid))
            .map(|(uid, found)| (uid.clone(), skeleton(&found.namespace, &found.name, uid)))
            .collect();
        for (uid, pod) in orphans {
            tracing::info!(pod = pod.metadata.name, %uid, "stopping a pod that the API doesn't have");
            self.insert(&uid, Arc::new(pod), true);
            self.touch(&uid);
        }
        if !std::mem::replace(&mut self.swept, true) {
            match volumes::sweep(&self.hands.node.data_dir, |uid| self.pods.contains_key(uid)) {
                Ok((gone, held)) => {
                    if !gone.is_empty() {
                        tracing::info!(uids = gone.join(" "), "removed what was left of pods that are gone");
                    }
                    gone.iter().for_each(|uid| self.hands.remove_group(uid));
                    held.into_iter().for_each(|uid| drop(tokio::spawn(self.hands.clone().let_go(uid))));
                }
                Err(error) => tracing::warn!(%error, "removing what was left of pods that are gone"),
            }
            let gone = self.hands.claims.users().into_iter().filter(|uid| !self.pods.contains_key(uid));
            gone.for_each(|uid| drop(tokio::spawn(self.hands.clone().give_back(uid))));
        }
    }

    fn handle_done(
        &mut self,
        uid: &str,
        action: &Action,
        outcome: &Outcome,
        seen: Option<(Instant, Arc<ObservedPod>)>,
    ) {
        let Some(entry) = self.pods.get_mut(uid) else { return };
        if let Some((at, observed)) = seen.filter(|(at, _)| entry.observed_at.is_none_or(|before| *at >= before)) {
            entry.observed_at = Some(at);
            entry.observed = observed;
        }
        let notes = entry.machine.handle_outcome(Timestamp::now(), &entry.pod, action, outcome);
        let pod = entry.pod.clone();
        notes.iter().for_each(|note| self.hands.note(&pod, note));
        self.touch(uid);
    }

    /// There is news of a pod.
    fn touch(&mut self, uid: &str) {
        self.changed.insert(uid.to_owned());
    }

    fn step(&mut self, uid: &str) {
        // Nothing is done before it is known what runs already.
        if self.observed.is_none() {
            return;
        }
        let room = self.pods.get(uid).filter(|entry| is_asked(&entry.pod)).map(|_| self.room(uid));
        let Some(entry) = self.pods.get_mut(uid) else { return };
        entry.victims.clear();
        entry.machine.offer(room);
        let begun = Instant::now();
        let step = entry.machine.step(Timestamp::now(), &entry.pod, entry.removed, &entry.observed);
        let took = begun.elapsed();
        entry.rests_until = (took > STEP_QUICK).then(|| begun + took * (1 + STEP_PAUSE));
        entry.wake_at = step.wake_at;
        // Its sandbox and its object stay for as long as an action is in flight; and it may be evicted for the disk that these fill.
        if entry.removed || entry.pod.metadata.deletion_timestamp.is_some() || entry.machine.is_ended() {
            entry.shared.pulling.end();
        }
        for note in &step.notes {
            self.hands.note(&entry.pod, note);
        }
        if step.gone {
            let (mirror, successor, last) = (entry.mirror.take(), entry.successor.take(), entry.status.take());
            let had_mirror = mirror.is_some();
            let is_awaited = self.files.iter().any(|file| are_namesakes(file, &entry.pod));
            self.pods.remove(uid);
            if let Some((_, found)) = &mut self.observed {
                found.remove(uid);
            }
            if let Some(object) = mirror.and_then(|mirror| mirror.object) {
                self.delete_object(object);
            }
            if is_awaited {
                let mut files = self.files.clone();
                let same = files.iter_mut().find(|pod| pod.metadata.uid.as_deref() == Some(uid));
                same.into_iter()
                    .zip(last.filter(|_| had_mirror))
                    .for_each(|(pod, last)| agent_core::manifest::resume(pod, last));
                self.handle_files(files);
            }
            if let Some(pod) = successor {
                self.handle_wanted(*pod, None);
            }
            return;
        }
        entry.status = step.status.or(entry.status.take());
        if entry.status.as_ref().is_some_and(is_final) && !entry.observed.containers.iter().any(is_running) {
            self.hands.devices.release(uid);
            if self.hands.claims.ends(uid) {
                tokio::spawn(self.hands.clone().give_back(uid.to_owned()));
            }
        }
        entry.status.iter_mut().for_each(|status| publish::add_health(&self.hands, &entry.pod, status));
        if entry.mirror.is_some() {
            // No watch brings a file's pod back with what was said of it.
            Arc::make_mut(&mut entry.pod).status.clone_from(&entry.status);
        }
        for action in step.actions {
            let (hands, inbox) = (self.hands.clone(), self.inbox.clone());
            let shared = (entry.shared.clone(), self.permits.clone());
            let (pod, observed) = (entry.pod.clone(), entry.observed.clone());
            tokio::spawn(perform::perform(hands, inbox, shared, pod, observed, action));
        }
        self.publish(uid);
    }

    /// What the node has for a pod beside all others.
    fn room(&self, uid: &str) -> Room {
        let others = || self.pods.iter().filter(|(other, entry)| *other != uid && !is_over(&entry.pod));
        let share = |name: &str, capacity: i64| {
            let specs = others().filter_map(|(_, entry)| granted_spec(&entry.pod));
            Share { capacity, taken: specs.map(|spec| request_of(&spec, name)).fold(0, i64::saturating_add) }
        };
        let node = &self.hands.node;
        Room {
            cpu: share("cpu", node.allocatable.milli_cpus),
            memory: share("memory", node.allocatable.memory),
            has_own_cpus: self.hands.devices.shared_cpus().is_some(),
        }
    }

    fn next_wake(&self) -> Duration {
        let soonest = self.pods.values().filter_map(|e| e.wake_at).min();
        let wait = soonest.map(|at| at.duration_since(Timestamp::now()));
        let wait = wait.map_or(Duration::from_secs(60), |w| Duration::try_from(w).unwrap_or(Duration::ZERO));
        // Timestamps may be rounded: a moment more keeps this from spinning.
        let wait = wait + Duration::from_millis(1);
        let waiting = self.changed.iter().filter_map(|uid| self.pods.get(uid));
        let rest = |entry: &Entry| entry.rests_until.map_or(Duration::ZERO, |at| at.duration_since(Instant::now()));
        waiting.filter(|entry| !self.awaits_victims(entry)).map(rest).fold(wait, Duration::min)
    }

    /// Tells the pods if the clock was set back: their probes would wait for it to catch up.
    fn follow_clock(&mut self) {
        let (steady, settable) = std::mem::replace(&mut self.clocks, (Instant::now(), Timestamp::now()));
        let lost = settable.checked_add(self.clocks.0 - steady).map(|expected| expected.duration_since(self.clocks.1));
        if let Some(by) = lost.ok().filter(|by| *by > SignedDuration::from_secs(1)) {
            self.pods.values_mut().for_each(|entry| entry.machine.set_back(by));
            self.changed.extend(self.pods.keys().cloned());
        }
    }

    /// Steps the pods about which there is news, and those whose time has come.
    fn step_due(&mut self) {
        let now = Timestamp::now();
        let due = self.pods.iter().filter(|(_, entry)| entry.wake_at.is_some_and(|at| at <= now));
        self.changed.extend(due.map(|(uid, _)| uid.clone()));
        let now = Instant::now();
        let waits = |entry: &Entry| entry.rests_until.is_some_and(|at| at > now) || self.awaits_victims(entry);
        let changed = self.changed.iter().cloned();
        let (resting, ready) = changed.partition::<BTreeSet<_>, _>(|uid| self.pods.get(uid).is_some_and(waits));
        self.changed = resting;
        ready.iter().for_each(|uid| self.step(uid));
    }
}

fn is_over(pod: &Pod) -> bool {
    pod.status.as_ref().is_some_and(is_final)
}

fn is_running(container: &Container) -> bool {
    container.state == ContainerState::Running
}
