//! Bringing containers up: init containers in order, then the rest, with
//! restarts as the policy says.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::{Container as ContainerSpec, ContainerStatus, Pod, PodSpec};

use super::{Plan, PodMachine, View, removal, resize, rounds};
use crate::backoff::{FORGIVEN_AFTER, crash_delay};
use crate::events::pod_name;
use crate::restart::{self, KILLED, is_init, is_sidecar};
use crate::runtime::{Action, Container, ContainerState, Sandbox, Subject};
use crate::status::{Course, RESTARTING_ALL, ended};

/// How long a fresh pull failure is shown as such before it is a back-off.
const FRESH_FAILURE: SignedDuration = SignedDuration::from_secs(2);
/// Containers of one pod that are brought up at once, the first ones first: one with a thousand leaves room for others.
const COMING_MAX: usize = 8;

/// Why a container is stopped while its pod goes on.
#[derive(Debug, Clone, Default)]
pub(super) struct Doom {
    /// For the event.
    pub(super) why: String,
    /// Seconds that it has, if not the pod's.
    pub(super) grace: Option<i64>,
    /// A probe gave it up: it has failed, whatever it exits with.
    pub(super) is_ill: bool,
}

/// Init containers, then containers.
pub(super) fn all(spec: &PodSpec) -> impl Iterator<Item = &ContainerSpec> {
    spec.init_containers.iter().flatten().chain(&spec.containers)
}

pub(super) fn newest<'a>(view: &'a View<'_>, name: &str) -> Option<&'a Container> {
    view.history.get(name).and_then(|h| h.first())
}

/// Whether it is of the present sandbox and round.
fn is_present(view: &View<'_>, container: &Container) -> bool {
    view.sandbox.is_some_and(|s| s.id == container.sandbox_id) && !rounds::is_former(view, container)
}

/// Whether an ended container is to be started again.
pub(super) fn restarts(view: &View<'_>, spec: &ContainerSpec, container: &Container) -> bool {
    restart::restarts(view.spec, spec, container.exit_code)
        || rounds::is_former(view, container)
        || view.replaced.contains(&container.id)
}

/// Whether only a sandbox's records say that a container has ended for good: without them it would be run again.
pub(super) fn has_untold_end(view: &View<'_>, sandbox: &Sandbox) -> bool {
    let shown = view.pod.status.as_ref().and_then(|status| status.container_statuses.as_deref()).unwrap_or_default();
    let told =
        |name: &str| Some(shown.iter().find(|one| one.name == name)?.state.as_ref()?.terminated.as_ref()?.exit_code);
    view.spec.containers.iter().any(|spec| {
        let here = newest(view, &spec.name).filter(|c| c.sandbox_id == sandbox.id);
        here.is_some_and(|c| ended(c) && !restarts(view, spec, c) && told(&c.name) != Some(c.exit_code))
    })
}

/// Whether an init container failed and must not be tried again.
pub(super) fn init_failed(view: &View<'_>) -> bool {
    let failed = |spec: &ContainerSpec| {
        newest(view, &spec.name).is_some_and(|c| ended(c) && c.exit_code != 0 && !restarts(view, spec, c))
    };
    view.spec.init_containers.iter().flatten().any(failed)
}

/// Whether every container has ended and none is to be started again.
pub(super) fn all_over(view: &View<'_>) -> bool {
    if init_failed(view) {
        return true;
    }
    !view.spec.containers.is_empty()
        && view
            .spec
            .containers
            .iter()
            .all(|spec| newest(view, &spec.name).is_some_and(|c| ended(c) && !restarts(view, spec, c)))
}

/// Whether every container runs that isn't an init container, or the init container that they wait for.
pub(super) fn all_running(view: &View<'_>) -> bool {
    let runs = |spec: &ContainerSpec| newest(view, &spec.name).is_some_and(|c| c.state == ContainerState::Running);
    view.spec.containers.iter().all(runs)
        || view.spec.init_containers.iter().flatten().any(|one| !is_sidecar(one) && runs(one))
}

fn has_post_start(spec: &ContainerSpec) -> bool {
    spec.lifecycle.as_ref().is_some_and(|hooks| hooks.post_start.is_some())
}

impl PodMachine {
    /// A container doesn't count as running before its postStart hook is through.
    pub(super) fn hide_hooked(&self, spec: &PodSpec, history: &mut BTreeMap<String, Vec<Container>>) {
        for hooked in all(spec).filter(|one| has_post_start(one)) {
            let Some(Action::StartContainer { id, .. }) = self.in_flight.get(&Subject::Container(hooked.name.clone()))
            else {
                continue;
            };
            history
                .get_mut(&hooked.name)
                .into_iter()
                .flatten()
                .filter(|one| one.id == *id)
                .for_each(|one| one.state = ContainerState::Created);
        }
    }

    /// The containers that start again whatever their exit says, by id: they were stopped for another image or size, or for a probe
    /// under a policy that restarts failures. One of which it was told that it has ended did so before the spec changed.
    pub(super) fn replaced(&self, pod: &Pod, history: &BTreeMap<String, Vec<Container>>) -> Vec<String> {
        let lasting = pod.spec.iter().flat_map(|spec| all(spec).filter(|one| !runs_once(spec, one)));
        let replaced = |spec: &ContainerSpec| {
            let life = history.get(&spec.name)?.first().filter(|life| ended(life))?;
            let restarts = |code| pod.spec.as_ref().is_some_and(|pod| restart::restarts(pod, spec, code));
            if self.is_ill(life) && restarts(KILLED) && !restarts(life.exit_code) {
                return Some(life.id.clone());
            }
            let told = resize::published(pod, life)?;
            let is_news = told.state.as_ref()?.terminated.is_none();
            let is_changed = has_other_image(spec, life) || self.is_resized_by_restart(pod, spec, life);
            // The change may have been undone since.
            let was_changed = waits_after(told) && !restarts(life.exit_code);
            (is_news && (is_changed || was_changed)).then(|| life.id.clone())
        };
        lasting.filter_map(replaced).collect()
    }

    fn is_ill(&self, life: &Container) -> bool {
        self.doomed.get(&life.id).is_some_and(|doom| doom.is_ill)
    }

    /// The API lets no container that must not restart be shown as ended, and then run.
    pub(super) fn plan_replacements(view: &View<'_>, plan: &mut Plan) {
        for life in view.history.values().flatten().filter(|life| view.replaced.contains(&life.id)) {
            plan.course = Course::Restarted;
            plan.wait(&life.name, "ContainerCreating", "");
        }
    }

    pub(super) fn plan_containers(&mut self, view: &View<'_>, sandbox: &Sandbox, plan: &mut Plan) {
        let mains = &view.spec.containers;
        let begun = mains.iter().filter_map(|c| newest(view, &c.name)).any(|c| is_present(view, c));
        for spec in view.spec.init_containers.iter().flatten() {
            if is_sidecar(spec) {
                if !self.plan_container(view, sandbox, spec, plan) && !begun {
                    return;
                }
            } else if !begun && !self.plan_init(view, sandbox, spec, plan) {
                return;
            }
        }
        let (mut coming, mut is_held) = (0, false);
        for spec in mains {
            let before = plan.actions.len();
            self.plan_container(view, sandbox, spec, plan);
            // What is in flight is planned again, and counts.
            if plan.actions.iter().skip(before).any(Action::brings_up) {
                coming += 1;
                if coming > COMING_MAX || is_held {
                    plan.actions.truncate(before);
                }
                // Proxies count on it that those behind them wait for their hook.
                is_held |= has_post_start(spec);
            }
        }
    }

    /// Returns whether the init container is through.
    fn plan_init(&mut self, view: &View<'_>, sandbox: &Sandbox, spec: &ContainerSpec, plan: &mut Plan) -> bool {
        let here = newest(view, &spec.name).filter(|c| is_present(view, c));
        if here.is_some_and(|c| ended(c) && c.exit_code == 0) {
            return true;
        }
        // If the runtime has lost its record, a later one shows that it was.
        let mut later = view.spec.init_containers.iter().flatten().skip_while(|one| one.name != spec.name).skip(1);
        if newest(view, &spec.name).is_none_or(|c| c.sandbox_id.is_empty())
            && later.any(|one| newest(view, &one.name).is_some_and(|c| is_present(view, c)))
        {
            return true;
        }
        self.plan_container(view, sandbox, spec, plan);
        false
    }

    /// Plans towards a running container. Returns whether it runs and has started.
    fn plan_container(&mut self, view: &View<'_>, sandbox: &Sandbox, spec: &ContainerSpec, plan: &mut Plan) -> bool {
        let Some(container) = newest(view, &spec.name) else {
            self.plan_launch(view, sandbox, spec, 0, plan);
            return false;
        };
        let next = container.attempt.saturating_add(1);
        if !is_present(view, container) {
            // Its restarts so far may be the machine's: they are no failures in a row.
            self.crashes.entry(spec.name.clone()).or_default();
            // M1 asks that it has ended, which plan_sandbox and rounds::plan saw to.
            if is_init(view.spec, spec) || restarts(view, spec, container) {
                self.plan_launch(view, sandbox, spec, next, plan);
            }
            return false;
        }
        match container.state {
            ContainerState::Running => self.plan_running(view, spec, container, plan),
            ContainerState::Created => self.plan_start(view, spec, container, plan),
            ContainerState::Exited | ContainerState::Unknown => {
                if restarts(view, spec, container) && self.crash_wait_over(view, spec, container, plan) {
                    self.plan_launch(view, sandbox, spec, next, plan);
                }
            }
        }
        container.state == ContainerState::Running && self.is_started(spec, &container.id)
    }

    fn plan_running(&mut self, view: &View<'_>, spec: &ContainerSpec, container: &Container, plan: &mut Plan) {
        self.starts.remove(&spec.name);
        if has_other_image(spec, container) && !runs_once(view.spec, spec) {
            let why = for_restart(view.spec, spec, "definition changed");
            self.doomed.insert(container.id.clone(), Doom { why, ..Doom::default() });
        }
        if let Some(Doom { why, grace, .. }) = self.doomed.get(&container.id) {
            plan.actions.push(removal::stop(container, grace.unwrap_or_else(|| self.grace(view)), why));
        }
    }

    pub(super) fn plan_start(&mut self, view: &View<'_>, spec: &ContainerSpec, container: &Container, plan: &mut Plan) {
        if self.retry_waits(view.now, spec, plan) {
            return;
        }
        plan.actions.push(Action::StartContainer { container: spec.name.clone(), id: container.id.clone() });
    }

    /// Whether a failed creation or start is still waited out.
    fn retry_waits(&self, now: Timestamp, spec: &ContainerSpec, plan: &mut Plan) -> bool {
        let Some(retry) = self.starts.get(&spec.name) else {
            return false;
        };
        plan.wait(&spec.name, &retry.reason, &retry.message);
        match retry.waits_until(now) {
            Some(at) => {
                plan.wake_at(at);
                true
            }
            None => false,
        }
    }

    /// Image, then creation.
    pub(super) fn plan_launch(
        &mut self,
        view: &View<'_>,
        sandbox: &Sandbox,
        spec: &ContainerSpec,
        attempt: u32,
        plan: &mut Plan,
    ) {
        if self.retry_waits(view.now, spec, plan) {
            return;
        }
        let wanted = spec.image.clone().unwrap_or_default();
        let image = self.images.entry(spec.name.clone()).or_default();
        if image.name != wanted {
            *image = super::ImageState { name: wanted.clone(), ..Default::default() };
        }
        if image.ready_for == Some(attempt) {
            plan.actions.push(Action::CreateContainer {
                container: spec.name.clone(),
                sandbox_id: sandbox.id.clone(),
                attempt,
            });
            return;
        }
        if let Some(at) = image.retry.waits_until(view.now) {
            let fresh_until = image.failed_at.and_then(|t| t.checked_add(FRESH_FAILURE).ok()).unwrap_or(at);
            let fresh = view.now < fresh_until;
            plan.wake_at(if fresh { fresh_until.min(at) } else { at });
            let pull_failed = image.retry.reason == "ErrImagePull";
            if pull_failed && !fresh {
                let message = format!("Back-off pulling image {wanted:?}: ErrImagePull: {}", image.retry.message);
                plan.wait(&spec.name, "ImagePullBackOff", &message);
            } else {
                plan.wait(&spec.name, &image.retry.reason, &image.retry.message);
            }
            return;
        }
        image.asked_for = attempt;
        plan.actions.push(Action::EnsureImage { container: spec.name.clone(), image: wanted });
    }

    /// Counts an exit once; says whether its waiting time is over.
    fn crash_wait_over(
        &mut self,
        view: &View<'_>,
        spec: &ContainerSpec,
        container: &Container,
        plan: &mut Plan,
    ) -> bool {
        if has_other_image(spec, container) || (view.replaced.contains(&container.id) && !self.is_ill(container)) {
            // The new one hasn't failed yet.
            self.crashes.insert(spec.name.clone(), Default::default());
            return true;
        }
        let finished = container.finished_at.unwrap_or(container.created_at);
        let ran = container.started_at.map_or(SignedDuration::ZERO, |s| finished.duration_since(s));
        let known = self.crashes.contains_key(&spec.name);
        let crash = self.crashes.entry(spec.name.clone()).or_default();
        if crash.counted != container.id {
            crash.counted.clone_from(&container.id);
            // A restarted agent takes the restarts so far for failures in a row.
            let before = if known { crash.exits } else { container.attempt };
            crash.exits = if ran >= FORGIVEN_AFTER { 1 } else { before.saturating_add(1) };
        }
        let delay = crash_delay(crash.exits - 1);
        let due = finished.checked_add(delay).unwrap_or(Timestamp::MAX);
        // What ends in the future ended before the clock was set back.
        if due <= view.now || finished > view.now {
            return true;
        }
        let message = format!(
            "back-off {} restarting failed container={} pod={}",
            go_duration(delay),
            spec.name,
            pod_name(view.pod)
        );
        plan.wait(&spec.name, "CrashLoopBackOff", &message);
        plan.wake_at(due);
        false
    }
}

/// What an event says of a container that is stopped to begin again.
pub(super) fn for_restart(pod: &PodSpec, spec: &ContainerSpec, why: &str) -> String {
    match is_init(pod, spec) {
        true => format!("Init container {} {why}", spec.name),
        false => format!("Container {} {why}, will be restarted", spec.name),
    }
}

/// Whether it is an init container that is waited for.
fn runs_once(pod: &PodSpec, spec: &ContainerSpec) -> bool {
    is_init(pod, spec) && !is_sidecar(spec)
}

/// Whether a status says that another life is to follow the one that it is of, and not because all containers begin anew.
fn waits_after(told: &ContainerStatus) -> bool {
    let end = told.last_state.as_ref().and_then(|last| last.terminated.as_ref());
    end.is_some_and(|end| end.container_id == told.container_id && end.reason.as_deref() != Some(RESTARTING_ALL.0))
}

fn has_other_image(spec: &ContainerSpec, container: &Container) -> bool {
    !container.image.is_empty() && Some(&container.image) != spec.image.as_ref()
}

/// As Go prints it: `10s`, `2m40s`.
fn go_duration(delay: SignedDuration) -> String {
    let seconds = delay.as_secs();
    match (seconds / 60, seconds % 60) {
        (0, s) => format!("{s}s"),
        (m, s) => format!("{m}m{s}s"),
    }
}
