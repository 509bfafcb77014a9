//! How a container's previous life ended, once the runtime has forgotten it: its records go with their sandbox, which is
//! replaced whenever the machine starts.
//!
//! Source: kubelet `convertToAPIContainerStatuses`.

use k8s_openapi::api::core::v1::{ContainerState, ContainerStateTerminated, ContainerStatus, Pod};

use super::{StatusInputs, is_final};
use crate::runtime::Container;

/// What was published last of a container.
pub fn told<'a>(pod: &'a Pod, name: &str) -> Option<&'a ContainerStatus> {
    let status = pod.status.as_ref()?;
    let mut all = status.container_statuses.iter().chain(&status.init_container_statuses).flatten();
    all.find(|status| status.name == name)
}

/// Whether it was told that another life is to follow this one, and none will. Kubelet tells that as a life that was lost, unless
/// the pod ends because it is deleted.
pub(super) fn waits_in_vain(inputs: &StatusInputs<'_>, life: &Container, is_over: bool) -> bool {
    let pod = inputs.pod;
    let ends_by_itself = pod.metadata.deletion_timestamp.is_none() || pod.status.as_ref().is_some_and(is_final);
    let end = told(pod, &life.name).and_then(|told| told.last_state.as_ref()?.terminated.as_ref());
    (inputs.ended.is_some() || (is_over && ends_by_itself)) && end.and_then(id_of) == Some(&life.id)
}

fn id_of(end: &ContainerStateTerminated) -> Option<&str> {
    Some(end.container_id.as_deref()?.split_once("://")?.1)
}

/// What the pod's published status says of the life before `newest`.
pub(super) fn as_told(pod: &Pod, newest: &Container) -> Option<ContainerState> {
    let told = told(pod, &newest.name).filter(|_| newest.attempt > 0)?;
    let (state, last) = (told.state.clone().unwrap_or_default(), told.last_state.clone().unwrap_or_default());
    let unseen = state.running.map(|running| ContainerStateTerminated {
        container_id: told.container_id.clone(),
        started_at: running.started_at,
        exit_code: 137,
        reason: Some("ContainerStatusUnknown".to_owned()),
        message: Some("The container could not be located. It used to be Running".to_owned()),
        ..ContainerStateTerminated::default()
    });
    let is_earlier = |end: &ContainerStateTerminated| id_of(end).is_some_and(|id| id != newest.id);
    let end = [state.terminated, unseen, last.terminated].into_iter().flatten().find(is_earlier)?;
    Some(ContainerState { terminated: Some(end), ..ContainerState::default() })
}
