//! How a container's previous life ended, once the runtime has forgotten it: its records go with their sandbox, which is
//! replaced whenever the machine starts.
//!
//! Source: kubelet `convertToAPIContainerStatuses`.

use k8s_openapi::api::core::v1::{ContainerState, ContainerStateTerminated, ContainerStatus, Pod};

use crate::runtime::Container;

/// What was published last of a container.
pub(crate) fn told<'a>(pod: &'a Pod, name: &str) -> Option<&'a ContainerStatus> {
    let status = pod.status.as_ref()?;
    let mut all = status.container_statuses.iter().chain(&status.init_container_statuses).flatten();
    all.find(|status| status.name == name)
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
    let is_earlier = |end: &ContainerStateTerminated| {
        end.container_id.as_deref().and_then(|id| id.split_once("://")).is_some_and(|(_, id)| id != newest.id)
    };
    let end = [state.terminated, unseen, last.terminated].into_iter().flatten().find(is_earlier)?;
    Some(ContainerState { terminated: Some(end), ..ContainerState::default() })
}
