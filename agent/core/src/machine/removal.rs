//! The end of a pod: stopping, removing, and what is tidied on the way.

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;

use super::{Plan, PodMachine, View};
use crate::runtime::{Action, Container, ContainerState, ObservedPod, Sandbox};
use crate::status::{Course, Ended, is_final};

/// Grace of a pod that says nothing.
const DEFAULT_GRACE_SECONDS: i64 = 30;
/// Containers of one pod that are stopped at once. A shim of containerd's holds 128 events that nobody has taken yet, and hangs if
/// more containers end at a time. Who comes later has less of the grace left.
pub const STOPPING_MAX: usize = 64;

impl PodMachine {
    /// Seconds a container of this pod has to end by itself, from now.
    pub(super) fn grace(&self, view: &View<'_>) -> i64 {
        let meta = &view.pod.metadata;
        let spec = view.spec.termination_grace_period_seconds.unwrap_or(DEFAULT_GRACE_SECONDS);
        let spec = self.hurry.map_or(spec, |hurry| spec.min(hurry));
        let Some(at) = &meta.deletion_timestamp else {
            return spec.max(1);
        };
        // deletionTimestamp is when the grace ends; never more than what was given.
        let given = meta.deletion_grace_period_seconds.unwrap_or(spec);
        let left = at.0.duration_since(view.now).as_secs();
        left.clamp(1, given.max(1))
    }

    pub(super) fn plan_remove(&mut self, view: &View<'_>, removed: bool, plan: &mut Plan) {
        let ObservedPod { sandboxes, containers } = view.observed;
        self.is_down |=
            sandboxes.iter().all(|one| !one.ready) && containers.iter().all(|one| one.state != ContainerState::Running);
        if self.is_down {
            plan.course = Course::Down;
        }
        // Only the runtime's records say how it ended, and its Job waits to hear that.
        let is_told = removed || view.pod.status.as_ref().is_some_and(is_final);
        if self.cleaned && view.observed.is_empty() {
            if removed || self.deleted {
                plan.gone = true;
            } else if is_told && !self.in_backoff(view.now, plan) {
                plan.actions.push(Action::DeleteObject);
            }
            return;
        }
        self.plan_discard(view, is_told, plan);
    }

    pub(super) fn is_evicted(&self) -> bool {
        self.ended.as_ref().is_some_and(Ended::is_eviction)
    }

    /// M5. What a pod that is over holds, others need; of one that was evicted, also its logs and what its containers wrote.
    /// Source: kubelet `SyncTerminatedPod`, `ShouldPodContentBeRemoved`.
    pub(super) fn plan_release(&self, view: &View<'_>, plan: &mut Plan) {
        if self.is_evicted() {
            if !self.cleaned || !view.observed.is_empty() {
                self.plan_discard(view, true, plan);
            }
        } else if !self.released && !self.in_backoff(view.now, plan) {
            plan.actions.push(Action::Release);
        }
    }

    /// Towards a node that has nothing of the pod. The runtime's records go once it `is_told` how the pod ended.
    fn plan_discard(&self, view: &View<'_>, is_told: bool, plan: &mut Plan) {
        let ObservedPod { sandboxes, containers } = view.observed;
        if plan_stop_all(view, self.grace(view), "Stopping container", plan) || self.in_backoff(view.now, plan) {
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

    fn in_backoff(&self, now: Timestamp, plan: &mut Plan) -> bool {
        // A stuck teardown is tried again soon: the pod's name is waited for.
        let Some(at) = self.sandbox.waits_until(now) else {
            return false;
        };
        let soon = now.checked_add(SignedDuration::from_secs(1)).unwrap_or(at);
        plan.wake_at(at.min(soon));
        self.sandbox.failures() > 3
    }
}

/// Plans to stop what runs, containers before sidecars, sidecars from the last
/// to the first. Returns whether anything still runs.
pub(super) fn plan_stop_all(view: &View<'_>, grace: i64, why: &str, plan: &mut Plan) -> bool {
    let running = |c: &&Container| c.state == ContainerState::Running;
    let inits: Vec<&str> = view.spec.init_containers.iter().flatten().map(|c| c.name.as_str()).collect();
    let is_init = |c: &Container| inits.contains(&c.name.as_str());
    let all: Vec<&Container> = view.observed.containers.iter().filter(running).collect();
    let mut now: Vec<&Container> = all.iter().copied().filter(|c| !is_init(c)).collect();
    if now.is_empty() {
        let position = |c: &Container| inits.iter().position(|n| *n == c.name);
        now.extend(all.iter().copied().max_by_key(|c| position(c)));
    }
    // Always the same first: what is being stopped is planned again.
    now.sort_unstable_by_key(|c| &c.id);
    now.truncate(STOPPING_MAX);
    for container in now {
        plan.actions.push(stop(container, grace, &format!("{why} {}", container.name)));
    }
    !all.is_empty()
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
