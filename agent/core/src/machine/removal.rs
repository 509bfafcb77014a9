//! The end of a pod: stopping, removing, and what is tidied on the way.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;

use super::{Plan, PodMachine, View, containers};
use crate::restart::is_sidecar;
use crate::runtime::{Action, Container, ContainerState, ObservedPod, ProbeKind, Sandbox};
use crate::status::{Course, Ended, is_final};

/// Grace of a pod that says nothing.
const DEFAULT_GRACE_SECONDS: i64 = 30;
/// After a stop or a removal that failed. It doesn't grow: somebody waits for the pod's name, or its volume.
pub(super) const TEARDOWN_PAUSE: SignedDuration = SignedDuration::from_secs(1);
/// Containers of one pod that are stopped at once. A shim of containerd's holds 128 events that nobody has taken yet, and hangs if
/// more containers end at a time. Who comes later has less of the grace left.
pub const STOPPING_MAX: usize = 64;

impl PodMachine {
    /// Seconds a container of this pod has to end by itself, from now.
    pub(super) fn grace(&self, view: &View<'_>) -> i64 {
        self.grace_left(view).max(1)
    }

    /// The same; 0 or less once they are over.
    fn grace_left(&self, view: &View<'_>) -> i64 {
        let meta = &view.pod.metadata;
        let spec = view.spec.termination_grace_period_seconds.unwrap_or(DEFAULT_GRACE_SECONDS);
        // deletionTimestamp is when the grace ends, cut to the second; never more than what was given.
        let until = |at: Timestamp| (at.duration_since(view.now) + SignedDuration::from_millis(999)).as_secs();
        let left = meta.deletion_timestamp.as_ref().map_or(i64::MAX, |at| until(at.0));
        let whole = meta.deletion_grace_period_seconds.unwrap_or(spec).min(self.hurry.unwrap_or(i64::MAX));
        whole.saturating_sub(self.seconds_ending(view)).min(left)
    }

    fn seconds_ending(&self, view: &View<'_>) -> i64 {
        self.ending_since.map_or(0, |since| view.now.duration_since(since).as_secs().max(0))
    }

    /// What goes on beside the stops. Sidecars hear of the end at once, though they are stopped last (KEP-753); and who drains
    /// says by his readiness probe when he serves no more (KEP-1669).
    pub(super) fn plan_ending(&mut self, view: &View<'_>, plan: &mut Plan) {
        for spec in view.spec.init_containers.iter().flatten().filter(|one| is_sidecar(one)) {
            let runs = |one: &&Container| one.state == ContainerState::Running;
            let Some(Container { name, id, .. }) = containers::newest(view, &spec.name).filter(runs) else { continue };
            self.ending_since.get_or_insert(view.now);
            if spec.lifecycle.as_ref().is_some_and(|hooks| hooks.pre_stop.is_some()) && !self.warned.contains(id) {
                let grace_seconds = self.grace(view);
                plan.actions.push(Action::PreStop { container: name.clone(), id: id.clone(), grace_seconds });
            }
        }
        if self.ended.is_none() {
            self.plan_probes(view, &[ProbeKind::Readiness], plan);
        }
    }

    pub(super) fn plan_remove(&mut self, view: &View<'_>, plan: &mut Plan) {
        let ObservedPod { sandboxes, containers } = view.observed;
        self.is_down |=
            sandboxes.iter().all(|one| !one.ready) && containers.iter().all(|one| one.state != ContainerState::Running);
        if self.is_down {
            plan.course = Course::Down;
        }
        // Only the runtime's records say how it ended, and its Job waits to hear that.
        let is_told = view.removed || view.pod.status.as_ref().is_some_and(is_final);
        if self.cleaned && view.observed.is_empty() {
            if view.removed || self.deleted {
                plan.gone = true;
            } else if is_told {
                plan.actions.push(Action::DeleteObject);
            }
            return;
        }
        self.plan_discard(view, is_told, plan);
    }

    /// Whether even the records of the pod go once it is over.
    pub(super) fn is_in_the_way(&self) -> bool {
        self.lacks_room || self.ended.as_ref().is_some_and(Ended::is_eviction)
    }

    /// The node needs the room that the pod's logs and containers take, if it is over. Returns whether that is news.
    pub fn make_room(&mut self) -> bool {
        !std::mem::replace(&mut self.lacks_room, true) && !self.cleaned
    }

    /// Stops all, and then frees what others need (M5). Source: kubelet `SyncTerminatedPod`, `ShouldPodContentBeRemoved`.
    pub(super) fn plan_finish(&self, view: &View<'_>, plan: &mut Plan) {
        if containers::init_failed(view) {
            plan.course = Course::InitFailed;
        }
        if self.plan_stop_all(view, plan) {
            return;
        }
        // One that died has its address until it is stopped.
        let open = view.observed.sandboxes.iter().filter(|one| one.ready || !self.stopped_sandboxes.contains(&one.id));
        plan.actions.extend(open.map(|one| Action::StopSandbox { id: one.id.clone() }));
        let is_told = view.pod.status.as_ref().is_some_and(is_final);
        if !plan.actions.is_empty() || !(is_told || self.ended.as_ref().is_some_and(Ended::is_eviction)) {
            return;
        }
        if !is_told || !self.is_in_the_way() {
            plan.actions.extend((!self.released).then_some(Action::Release));
        } else if !self.cleaned || !view.observed.is_empty() {
            self.plan_discard(view, true, plan);
        }
    }

    /// Towards a node that has nothing of the pod. The runtime's records go once it `is_told` how the pod ended.
    fn plan_discard(&self, view: &View<'_>, is_told: bool, plan: &mut Plan) {
        let ObservedPod { sandboxes, containers } = view.observed;
        if self.plan_stop_all(view, plan) {
            return;
        }
        if view.observed.is_empty() {
            plan.actions.push(Action::CleanUp);
            return;
        }
        for Sandbox { id, ready, .. } in sandboxes {
            if *ready || !self.stopped_sandboxes.contains(id) {
                plan.actions.push(Action::StopSandbox { id: id.clone() });
            } else if is_told {
                plan.actions.push(Action::RemoveSandbox { id: id.clone() });
            }
        }
        if sandboxes.is_empty() && is_told {
            plan.actions.extend(containers.iter().map(remove));
        }
    }

    /// What was refused a moment ago isn't asked for again at once.
    pub(super) fn pace_teardown(&self, now: Timestamp, plan: &mut Plan) {
        if let Some(at) = self.teardown.waits_until(now).filter(|_| plan.actions.iter().any(Action::tears_down)) {
            plan.actions.retain(|action| !action.tears_down());
            plan.wake_at(at);
        }
    }

    /// Plans to stop what runs: containers before sidecars, and those from the last to the first, which wait for their turn no longer
    /// than the grace. Returns whether anything still runs. Source: kubelet `terminationOrdering`.
    fn plan_stop_all(&self, view: &View<'_>, plan: &mut Plan) -> bool {
        let running = |c: &&Container| c.state == ContainerState::Running;
        let inits: Vec<&str> = view.spec.init_containers.iter().flatten().map(|c| c.name.as_str()).collect();
        let position = |c: &Container| inits.iter().position(|name| *name == c.name);
        let all: Vec<&Container> = view.observed.containers.iter().filter(running).collect();
        // Even without a grace they keep their order for a second.
        let is_overdue = self.grace_left(view) <= 0 && self.seconds_ending(view) >= 1;
        let mut now: Vec<&Container> = all.iter().copied().filter(|c| is_overdue || position(c).is_none()).collect();
        if now.is_empty() {
            now.extend(all.iter().copied().max_by_key(|c| position(c)));
        }
        let grace = self.grace(view);
        if now.len() < all.len() {
            plan.wake_at(view.now.checked_add(SignedDuration::from_secs(grace)).unwrap_or(Timestamp::MAX));
        }
        // Always the same first: what is being stopped is planned again.
        now.sort_unstable_by_key(|c| &c.id);
        now.truncate(STOPPING_MAX);
        plan.actions.extend(now.into_iter().map(|one| stop(one, grace, &format!("Stopping container {}", one.name))));
        !all.is_empty()
    }
}

/// The stop of `container`.
pub(super) fn stop(container: &Container, grace_seconds: i64, why: &str) -> Action {
    Action::StopContainer {
        container: container.name.clone(),
        id: container.id.clone(),
        grace_seconds,
        why: why.to_owned(),
    }
}

pub(super) fn remove(container: &Container) -> Action {
    Action::RemoveContainer { container: container.name.clone(), id: container.id.clone() }
}

/// Removes ended containers beyond the newest and the one before it, whose logs
/// and last state are still asked for; stops a second running one (M1 broken by
/// another agent on the same runtime).
pub(super) fn plan_tidy(view: &View<'_>, plan: &mut Plan) {
    for list in view.history.values() {
        for (index, container) in list.iter().enumerate().skip(1) {
            match container.state {
                ContainerState::Running => {
                    plan.actions.push(stop(container, 2, "Stopping a duplicate container"));
                }
                _ if index >= 2 && view.trigger.as_ref() != Some(container) => plan.actions.push(remove(container)),
                _ => {}
            }
        }
    }
}

/// A pod object for what the runtime has of a pod the API no longer has.
pub fn skeleton(namespace: &str, name: &str, uid: &str) -> Pod {
    let mut pod = Pod::default();
    pod.metadata.namespace = Some(namespace.to_owned());
    pod.metadata.name = Some(name.to_owned());
    pod.metadata.uid = Some(uid.to_owned());
    pod
}

#[cfg(test)]
mod tests;
