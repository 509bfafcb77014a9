//! All containers of a pod begin anew, in the same sandbox and with the same volumes, when one's exit says so.
//!
//! Nothing of it is remembered. That exit stays in the runtime's records, and whatever was made before it is of a former round:
//! it is stopped, and then counts for as little as if it were of a former sandbox.
//! Source: KEP-5532.

use std::collections::BTreeMap;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::PodSpec;

use super::containers::{self, newest};
use super::{Plan, View, removal};
use crate::restart::restarts_all;
use crate::runtime::{Container, ContainerState};
use crate::status::{Course, RESTARTING_ALL, ended};

/// Rounds don't back off. Kubelet's are paced only by its look at the runtime, once a second.
const ROUND_MIN: SignedDuration = SignedDuration::from_secs(1);

/// The container whose exit ended the last round. One in the future ended before the clock was set back, and would end every round.
pub(super) fn trigger(spec: &PodSpec, history: &BTreeMap<String, Vec<Container>>, now: Timestamp) -> Option<Container> {
    let lives = containers::all(spec)
        .flat_map(|spec| history.get(&spec.name).into_iter().flatten().map(move |life| (spec, life)));
    let exits =
        lives.filter(|(spec, life)| ended(life) && restarts_all(spec, life.exit_code) && life.finished_at <= Some(now));
    exits.map(|(_, life)| life).max_by_key(|life| life.finished_at).cloned()
}

pub(super) fn is_former(view: &View<'_>, container: &Container) -> bool {
    view.trigger.as_ref().is_some_and(|trigger| Some(container.created_at) <= trigger.finished_at)
}

/// Plans the end of a former round. Returns whether containers may be brought up.
pub(super) fn plan(view: &View<'_>, plan: &mut Plan) -> bool {
    let Some(trigger) = &view.trigger else { return true };
    // What was made after the exit but before the first init container's next life was made in ignorance of it.
    let first = view.spec.init_containers.iter().flatten().next().and_then(|spec| newest(view, &spec.name));
    let (has_begun, planned) = (!first.is_some_and(|first| is_former(view, first)), plan.actions.len());
    let all = containers::all(view.spec).filter_map(|spec| newest(view, &spec.name));
    for container in all.filter(|one| is_former(view, one) || !has_begun) {
        plan.course = Course::Restarted;
        plan.wait(&container.name, RESTARTING_ALL.0, RESTARTING_ALL.1);
        if container.state == ContainerState::Running {
            let why = format!("Container {} has all containers restart", trigger.name);
            plan.actions.push(removal::stop(container, 0, &why));
        } else if !ended(container) || !is_former(view, container) {
            plan.actions.push(removal::remove(container));
        }
    }
    if plan.actions.len() > planned {
        plan.actions.truncate(planned + removal::STOPPING_MAX);
        plan.course = Course::Restarting;
        return false;
    }
    let too_soon = trigger.created_at.checked_add(ROUND_MIN).ok().filter(|due| *due > view.now);
    too_soon.inspect(|due| plan.wake_at(*due)).is_none()
}
