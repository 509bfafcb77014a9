//! One pod's life on this node: (pod, observed, now) → actions, status.
//!
//! ```text
//!            volumes      sandbox       init containers      containers
//!  desired ──────────▶ ──────────▶ ──────────────────▶ ─────────────────▶ running
//!     │ deletionTimestamp, or removed from the API           │ all ended, none to restart
//!     ▼                                                      ▼
//!  Remove: stop, remove sandbox, clean up, delete        Finish: stop the sandbox, release volumes, keep records
//! ```
//! It is driven by levels, not by edges: each step looks at all that the runtime
//! has now. What is remembered here only paces (back-off, probes, what is in
//! flight), so a restarted agent that remembers nothing does no harm.
//!
//! Methods, in calling order: [`PodMachine::step`] says what to do; the shell
//! carries the actions out, each one reported with [`PodMachine::handle_outcome`],
//! and calls `step` again on any change and at `wake_at`.
//!
//! Invariants
//!   M1  No container is created while one of that name is created or running.
//!   M2  No sandbox is made while another of the pod is ready.
//!   M3  Of one [`Subject`] at most one action is in flight; a stop may be
//!       repeated with an earlier deadline.
//!   M4  The object is deleted only when the runtime has nothing of the pod, and its status says how it ended.
//!   M5  Volumes are released only when nothing runs and the API says that the pod is over, which no agent undoes.
//!       An evicted pod's don't wait for the API: the node needs them now. If it is begun again, then from its init containers.
//! What an agent asked for before it was killed may take effect under the next one. Both count attempts from what the
//! runtime has, which gives each name with its attempt once: M1 holds until that record is tidied away. What is made
//! later still is older than the newest of its name: never started, and removed.
//! Checked by: `models/src/agent.rs` (M1, M4 and M5 of what runs; calls that take effect late), `machine/model.rs` (M1–M5
//! under crashes of the agent), `machine/tests.rs`.

mod containers;
pub(crate) mod debugging;
mod history;
mod probes;
mod removal;
mod resize;
mod rounds;
mod telling;
mod volumes;
pub use debugging::{find, target};
pub use removal::{STOPPING_MAX, skeleton};
pub use resize::{Resizing, Room, Share, granted, granted_spec, is_asked};
pub use telling::Note;
pub use volumes::{follows_api, used_volumes};
#[cfg(test)]
mod model;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Pod, PodSpec, PodStatus, ResourceRequirements};

use crate::backoff::{FIRST, Retry};
use crate::devices::{EQUIP_TRIES_MAX, UNEQUIPPED};
use crate::manifest::is_own;
use crate::probe::ProbeState;
use crate::runtime::{Action, Container, ContainerState, ObservedPod, Outcome, ProbeKind, Sandbox, Subject};
use crate::status::{Course, Ended, Host, Waiting, is_final};

/// What to do now.
#[derive(Debug, Clone, PartialEq)]
pub struct Step {
    /// Calls to make; all may run at once.
    pub actions: Vec<Action>,
    /// Status to publish; `None` if there is nothing to say.
    pub status: Option<PodStatus>,
    /// When to step again even if nothing changes.
    pub wake_at: Option<Timestamp>,
    /// Events to record.
    pub notes: Vec<Note>,
    /// Whether this pod is over: the machine may be dropped.
    pub gone: bool,
}

/// What is wanted of the pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Goal {
    Run,
    Finish,
    Remove,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct ImageState {
    name: String,
    ready_for: Option<u32>,
    asked_for: u32,
    failed_at: Option<Timestamp>,
    retry: Retry,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Crash {
    /// The exit that was counted last.
    counted: String,
    /// Exits in a row.
    exits: u32,
}

/// Paces one pod; see the module's text for the calling order.
#[derive(Debug, Clone, Default)]
pub struct PodMachine {
    host: Host,
    start_time: Option<Timestamp>,
    in_flight: BTreeMap<Subject, Action>,
    /// Deadline of the stop in flight, by container id.
    stop_deadlines: BTreeMap<String, Timestamp>,
    volumes_ready_at: Option<Timestamp>,
    volumes: Retry,
    /// A digest of what volumes may show of the pod itself, when they were last asked for.
    volumes_for: u64,
    sandbox: Retry,
    stopped_sandboxes: BTreeSet<String>,
    images: BTreeMap<String, ImageState>,
    starts: BTreeMap<String, Retry>,
    crashes: BTreeMap<String, Crash>,
    probes: BTreeMap<(String, ProbeKind), (String, ProbeState)>,
    /// What containers were told to hold since they were made, by id; and what came of it, if it wasn't done.
    resized: BTreeMap<String, ResourceRequirements>,
    resizes: BTreeMap<String, Retry>,
    /// What the pod was told to hold as a whole.
    whole: Option<ResourceRequirements>,
    resizing: Option<Resizing>,
    room: Option<Room>,
    /// Running containers that are to be stopped, by id.
    doomed: BTreeMap<String, containers::Doom>,
    ended: Option<Ended>,
    /// Seconds that containers have to end if the node needs what they hold, or nobody waits for them.
    hurry: Option<i64>,
    /// Since when a pod with sidecars is ending: they have what is left of its grace.
    ending_since: Option<Timestamp>,
    /// Sidecars whose preStop hooks have run, by id.
    warned: BTreeSet<String>,
    /// It is being deleted, and was seen to be [`Course::Down`].
    is_down: bool,
    /// The node is short of disk.
    lacks_room: bool,
    teardown: Retry,
    released: bool,
    cleaned: bool,
    deleted: bool,
    waiting: BTreeMap<String, Waiting>,
}

/// All that one step looks at.
struct View<'a> {
    now: Timestamp,
    pod: &'a Pod,
    spec: &'a PodSpec,
    /// Neither the API nor a file has the pod any more.
    removed: bool,
    observed: &'a ObservedPod,
    sandbox: Option<&'a Sandbox>,
    /// By name, newest first; what the runtime lost is filled in from the API.
    history: BTreeMap<String, Vec<Container>>,
    /// See [`rounds::trigger`].
    trigger: Option<Container>,
    replaced: Vec<String>,
}

/// What a step collects.
#[derive(Default)]
struct Plan {
    actions: Vec<Action>,
    notes: Vec<Note>,
    waiting: BTreeMap<String, Waiting>,
    wake: Option<Timestamp>,
    course: Course,
    gone: bool,
}

impl Plan {
    fn wake_at(&mut self, at: Timestamp) {
        self.wake = Some(self.wake.map_or(at, |w| w.min(at)));
    }

    fn wait(&mut self, container: &str, reason: &str, message: &str) {
        let why = Waiting { reason: reason.to_owned(), message: message.to_owned() };
        self.waiting.insert(container.to_owned(), why);
    }
}

impl PodMachine {
    /// A machine that knows nothing yet, on this node.
    pub fn new(host: Host) -> Self {
        Self { host, ..Self::default() }
    }

    /// Ends the pod for good, whatever its policy says; its containers have so many seconds.
    pub fn end(&mut self, why: Ended, grace_seconds: i64) {
        self.ended.get_or_insert(why);
        self.hurry(grace_seconds);
    }

    /// Whenever the pod ends, its containers have no more than so many seconds.
    pub fn hurry(&mut self, grace_seconds: i64) {
        self.hurry = Some(self.hurry.map_or(grace_seconds, |before| before.min(grace_seconds)));
    }

    /// The clock was set back by so much: nothing is to wait the longer for that.
    pub fn set_back(&mut self, by: SignedDuration) {
        self.probes.values_mut().for_each(|(_, probe)| probe.set_back(by));
        let of_images = self.images.values_mut().map(|image| &mut image.retry);
        let retries = self.starts.values_mut().chain(self.resizes.values_mut()).chain(of_images);
        retries.chain([&mut self.volumes, &mut self.sandbox, &mut self.teardown]).for_each(|retry| retry.set_back(by));
        for at in self.volumes_ready_at.iter_mut().chain(&mut self.ending_since).chain(self.stop_deadlines.values_mut())
        {
            *at = at.checked_sub(by).unwrap_or(Timestamp::MIN);
        }
    }

    /// Whether the pod was ended for good.
    pub fn is_ended(&self) -> bool {
        self.ended.is_some()
    }

    /// Whether anything is in flight.
    pub fn busy(&self) -> bool {
        !self.in_flight.is_empty()
    }

    /// What to do now. `removed`: the API no longer has the pod.
    ///
    /// The actions returned count as in flight until their outcome is handled.
    pub fn step(&mut self, now: Timestamp, pod: &Pod, removed: bool, observed: &ObservedPod) -> Step {
        let default_spec = PodSpec::default();
        let spec = pod.spec.as_ref().unwrap_or(&default_spec);
        let known = pod.status.as_ref().and_then(|s| s.start_time.as_ref()).map(|t| t.0);
        let mut history = history::of(pod, observed);
        self.hide_hooked(spec, &mut history);
        let view = View {
            now,
            pod,
            spec,
            removed,
            observed,
            sandbox: observed.newest_sandbox(),
            trigger: rounds::trigger(spec, &history, now),
            replaced: self.replaced(pod, &history),
            history,
        };
        if self.start_time.is_none() {
            self.adopt_probes(&view);
            self.whole = resize::whole(pod).cloned();
        }
        let start_time = *self.start_time.get_or_insert(known.unwrap_or(now));
        self.forget(&view);
        let mut plan = Plan::default();
        let goal = self.goal(&view, start_time, &mut plan);
        if goal != Goal::Run {
            self.plan_ending(&view, &mut plan);
        }
        match goal {
            Goal::Run => self.plan_run(&view, &mut plan),
            Goal::Finish => self.plan_finish(&view, &mut plan),
            Goal::Remove => self.plan_remove(&view, &mut plan),
        }
        self.pace_teardown(now, &mut plan);
        self.note_waiting(&view, &mut plan);
        let is_discarded = goal == Goal::Remove || self.is_in_the_way();
        let is_all_said = is_discarded && pod.status.as_ref().is_some_and(is_final) && observed.is_empty();
        // A file's pod has its mirror to the end.
        let status = ((!removed || is_own(pod)) && !is_all_said).then(|| self.status(&view, &plan, start_time));
        Step { actions: self.admit(now, plan.actions), status, wake_at: plan.wake, notes: plan.notes, gone: plan.gone }
    }

    fn goal(&mut self, view: &View<'_>, start_time: Timestamp, plan: &mut Plan) -> Goal {
        if view.removed || view.pod.metadata.deletion_timestamp.is_some() {
            return Goal::Remove;
        }
        if let Some(old) = view.pod.status.as_ref().filter(|_| self.ended.is_none()) {
            // An earlier agent may have begun to end it.
            let told =
                old.reason.clone().map(|reason| Ended { reason, message: old.message.clone().unwrap_or_default() });
            self.ended = told.filter(|told| is_final(old) || told.is_disruption());
            if is_final(old) {
                return Goal::Finish;
            }
        }
        if let Some(seconds) = view.spec.active_deadline_seconds {
            let due = start_time.checked_add(SignedDuration::from_secs(seconds)).unwrap_or(Timestamp::MAX);
            if due > view.now {
                plan.wake_at(due);
            } else if self.ended.is_none() {
                let (reason, message) =
                    ("DeadlineExceeded", "Pod was active on the node longer than the specified deadline");
                self.ended = Some(Ended { reason: reason.to_owned(), message: message.to_owned() });
                plan.notes.push(Note { warning: false, reason, message: message.to_owned(), container: None });
            }
        }
        if self.ended.is_some() || containers::all_over(view) {
            return Goal::Finish;
        }
        Goal::Run
    }

    fn plan_run(&mut self, view: &View<'_>, plan: &mut Plan) {
        Self::plan_replacements(view, plan);
        let may_bring_up = rounds::plan(view, plan);
        if !self.plan_volumes(view, plan) {
            // An earlier agent may have started containers.
            return self.plan_probes(view, &ProbeKind::ALL, plan);
        }
        let Some(sandbox) = self.plan_sandbox(view, plan) else {
            return;
        };
        // One that comes later may be the first to use a volume.
        if !plan.actions.contains(&Action::PrepareVolumes) {
            self.plan_debugging(view, sandbox, plan);
        }
        if may_bring_up {
            self.plan_containers(view, sandbox, plan);
        }
        self.plan_resize(view, plan);
        self.plan_probes(view, &ProbeKind::ALL, plan);
        removal::plan_tidy(view, plan);
    }

    /// The sandbox to work in, if it stands; otherwise plans towards one.
    fn plan_sandbox<'a>(&self, view: &View<'a>, plan: &mut Plan) -> Option<&'a Sandbox> {
        let Some(newest) = view.sandbox else {
            self.plan_new_sandbox(view, 0, plan);
            return None;
        };
        for old in view.observed.sandboxes.iter().filter(|s| s.id != newest.id) {
            if old.ready || !self.stopped_sandboxes.contains(&old.id) {
                plan.actions.push(Action::StopSandbox { id: old.id.clone() });
            } else if !containers::has_untold_end(view, old) {
                plan.actions.push(Action::RemoveSandbox { id: old.id.clone() });
            }
        }
        if newest.ready && !self.stopped_sandboxes.contains(&newest.id) {
            return Some(newest);
        }
        // Its network is gone: what still runs in it must end first.
        let running = |c: &&Container| c.state == ContainerState::Running;
        let mut any = false;
        for container in view.observed.containers.iter().filter(running) {
            any = true;
            plan.actions.push(removal::stop(container, 2, "Pod sandbox changed, it will be killed and re-created."));
        }
        if any {
            return None;
        }
        if newest.ready || !self.stopped_sandboxes.contains(&newest.id) {
            plan.actions.push(Action::StopSandbox { id: newest.id.clone() });
        } else if view.observed.sandboxes.iter().all(|s| !s.ready) {
            self.plan_new_sandbox(view, newest.attempt + 1, plan);
        }
        None
    }

    fn plan_new_sandbox(&self, view: &View<'_>, attempt: u32, plan: &mut Plan) {
        if let Some(at) = self.sandbox.waits_until(view.now) {
            plan.wake_at(at);
            return;
        }
        plan.actions.push(Action::RunSandbox { attempt });
    }

    /// Takes in what came of an action.
    pub fn handle_outcome(&mut self, now: Timestamp, pod: &Pod, action: &Action, outcome: &Outcome) -> Vec<Note> {
        self.in_flight.remove(&action.subject());
        if let Action::StopContainer { id, .. } = action {
            self.stop_deadlines.remove(id);
        }
        match (action, outcome) {
            (Action::Probe { container, id, kind }, _) => {
                return self.handle_probe(now, pod, container, id, *kind, outcome);
            }
            (Action::PreStop { id, .. }, _) => drop(self.warned.insert(id.clone())),
            (_, Outcome::Done) => self.handle_done(now, action),
            (_, Outcome::Failed { reason, message }) => self.handle_failure(now, action, reason, message),
        }
        Vec::new()
    }

    fn handle_done(&mut self, now: Timestamp, action: &Action) {
        match action {
            Action::PrepareVolumes => {
                self.volumes_ready_at = Some(now);
                self.volumes = Retry::default();
            }
            Action::RunSandbox { .. } => self.sandbox = Retry::default(),
            Action::StopSandbox { id } => {
                self.stopped_sandboxes.insert(id.clone());
            }
            Action::EnsureImage { container, image: name } => {
                let image = self.images.entry(container.clone()).or_default();
                if image.name == *name {
                    (image.ready_for, image.failed_at, image.retry) = (Some(image.asked_for), None, Retry::default());
                }
            }
            Action::StartContainer { container, .. } => {
                self.starts.remove(container);
            }
            Action::ResizeContainer { id, resources, .. } => {
                self.resizes.remove(id);
                self.resized.insert(id.clone(), serde_json::from_str(resources).unwrap_or_default());
            }
            Action::ResizePod { resources } => {
                self.resizes.remove(resize::POD);
                self.whole = serde_json::from_str(resources).ok();
            }
            Action::Release => self.released = true,
            Action::CleanUp => self.cleaned = true,
            Action::DeleteObject => self.deleted = true,
            _ => {}
        }
    }

    fn handle_failure(&mut self, now: Timestamp, action: &Action, reason: &str, message: &str) {
        match action {
            Action::PrepareVolumes => self.volumes_failed(now, reason, message),
            Action::EnsureImage { container, .. } => {
                let image = self.images.entry(container.clone()).or_default();
                image.failed_at = Some(now);
                image.retry.failed(now, reason, message);
            }
            // As kubelet, without back-off: what was missing may come at any time. Its image may be gone by then.
            Action::CreateContainer { container, .. } => {
                let retry = self.starts.entry(container.clone()).or_default();
                retry.failed_for(FIRST, now, reason, message);
                if reason == UNEQUIPPED && retry.failures() >= EQUIP_TRIES_MAX {
                    self.ended.get_or_insert(crate::devices::unequipped(message));
                }
                self.images.entry(container.clone()).or_default().ready_for = None;
            }
            Action::RunSandbox { .. } => self.sandbox.failed_for(FIRST, now, reason, message),
            Action::StartContainer { container, .. } => {
                self.starts.entry(container.clone()).or_default().failed(now, reason, message);
            }
            Action::ResizeContainer { id, .. } => {
                self.resizes.entry(id.clone()).or_default().failed(now, reason, message);
            }
            Action::ResizePod { .. } => {
                self.resizes.entry(resize::POD.to_owned()).or_default().failed(now, reason, message)
            }
            _ => self.teardown.failed_for(removal::TEARDOWN_PAUSE, now, reason, message),
        }
    }

    /// M3: keeps what may start now and marks it as in flight.
    fn admit(&mut self, now: Timestamp, actions: Vec<Action>) -> Vec<Action> {
        let mut admitted = Vec::new();
        for action in actions {
            if !self.may_start(now, &action) {
                continue;
            }
            if let Action::StopContainer { id, grace_seconds, .. } = &action {
                let deadline = now.checked_add(SignedDuration::from_secs(*grace_seconds)).unwrap_or(now);
                self.stop_deadlines.insert(id.clone(), deadline);
            }
            self.in_flight.insert(action.subject(), action.clone());
            admitted.push(action);
        }
        admitted
    }

    fn may_start(&self, now: Timestamp, action: &Action) -> bool {
        let subject = action.subject();
        if let Action::StopContainer { id, grace_seconds, .. } = action {
            let deadline = now.checked_add(SignedDuration::from_secs(*grace_seconds)).unwrap_or(now);
            let pending = self.stop_deadlines.get(id);
            return pending.is_none_or(|d| d.duration_since(deadline) > SignedDuration::from_secs(1));
        }
        let touches_runtime = |s: &Subject| !matches!(s, Subject::Probe(..) | Subject::Hook(_));
        match subject {
            Subject::Pod => !self.in_flight.keys().any(touches_runtime),
            Subject::Container(_) => {
                !self.in_flight.contains_key(&Subject::Pod) && !self.in_flight.contains_key(&subject)
            }
            _ => !self.in_flight.contains_key(&subject),
        }
    }

    /// Drops what is remembered of things that are no more.
    fn forget(&mut self, view: &View<'_>) {
        let ids: BTreeSet<&str> = view.observed.containers.iter().map(|c| c.id.as_str()).collect();
        let has = |id: &String| ids.contains(id.as_str());
        self.doomed.retain(|id, _| has(id));
        self.warned.retain(has);
        self.resized.retain(|id, _| has(id));
        self.resizes.retain(|id, _| has(id) || id == resize::POD);
        self.probes.retain(|_, (id, _)| has(id));
        self.stopped_sandboxes.retain(|id| view.observed.sandboxes.iter().any(|s| s.id == *id));
    }
}
