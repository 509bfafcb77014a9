//! Telling the API what became of pods.

use std::time::Duration;

use agent_core::status::{is_final, newest_version};
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use kube::api::{Patch, PatchParams};
use kube::{Api, Client};

use super::{Owner, Told};
use crate::actions::Hands;

/// Pause before a status that could not be written is tried again.
pub(super) const PUBLISH_AGAIN: Duration = Duration::from_secs(1);
/// Pause after a status was written, for each container that it tells of: everybody who watches pods reads all of them.
const PUBLISH_PAUSE: Duration = Duration::from_millis(1);

/// How long a status waits that tells of no container yet. The pod's start goes on meanwhile, and has the API and the cores first.
const STARTING_LAG: Duration = Duration::from_millis(25);

/// Adds how each container's devices are, which changes without anything happening to the pod.
pub(super) fn add_health(hands: &Hands, pod: &Pod, status: &mut PodStatus) {
    let (uid, is_over) = (pod.metadata.uid.as_deref().unwrap_or_default(), is_final(status));
    let all = pod.spec.iter().flat_map(|spec| &spec.containers).filter(|_| !is_over);
    for container in all {
        let health = [hands.devices.health(uid, &container.name), hands.claims.health(pod, container)].concat();
        if !health.is_empty()
            && let Some(own) = status.container_statuses.iter_mut().flatten().find(|one| one.name == container.name)
        {
            own.allocated_resources_status = Some(health);
        }
    }
}

impl Owner {
    /// O2.
    pub(super) fn publish(&mut self, uid: &str) {
        let Some(entry) = self.pods.get_mut(uid) else { return };
        let is_unseen = entry.removed && entry.mirror.is_none();
        if entry.publishing || is_unseen || entry.status.is_none() || is_said(&entry.status, &entry.published) {
            return;
        }
        let shown = entry.mirror.as_ref().map_or(Some(&entry.pod), |mirror| mirror.object.as_ref());
        let (Some(pod), Some(status)) = (shown.cloned(), entry.status.clone()) else { return };
        entry.publishing = true;
        let (client, inbox, uid) = (self.hands.client.clone(), self.inbox.clone(), uid.to_owned());
        entry.has_lagged = !entry.has_lagged && is_starting(&status);
        if entry.has_lagged {
            // What is written then is what holds then.
            tokio::spawn(async move {
                tokio::time::sleep(STARTING_LAG).await;
                let _ = inbox.send(Told::Published { uid, written: true, version: None }).await;
            });
            return;
        }
        entry.published.clone_from(&entry.status);
        let known = newest_version(&pod, entry.version.as_deref());
        tokio::spawn(async move {
            let written = write_status(&client, &pod, known.as_deref(), &status).await;
            let told_of = status.container_statuses.map_or(0, |all| u32::try_from(all.len()).unwrap_or(u32::MAX));
            tokio::time::sleep(if written.is_some() { PUBLISH_PAUSE * told_of } else { PUBLISH_AGAIN }).await;
            let (written, version) = (written.is_some(), written.flatten());
            // The owner only goes at shutdown.
            let _ = inbox.send(Told::Published { uid, written, version }).await;
        });
    }
}

/// Whether none of a pod's containers has begun.
fn is_starting(status: &PodStatus) -> bool {
    let mut all = status.init_container_statuses.iter().chain(&status.container_statuses).flatten();
    !is_final(status)
        && all.all(|one| one.restart_count == 0 && one.state.as_ref().is_some_and(|is| is.waiting.is_some()))
}

/// Whether the API would find no difference: it keeps times to the second, and they are finer here.
fn is_said(status: &Option<PodStatus>, published: &Option<PodStatus>) -> bool {
    status == published || serde_json::to_vec(status).ok() == serde_json::to_vec(published).ok()
}

/// Writes a pod's status over the version that is known; returns the one that it makes, if any. `None`: it should be tried
/// again, once more is known.
pub(super) async fn write_status(
    client: &Client,
    pod: &Pod,
    known: Option<&str>,
    status: &PodStatus,
) -> Option<Option<String>> {
    let meta = &pod.metadata;
    let api = Api::<Pod>::namespaced(client.clone(), meta.namespace.as_deref().unwrap_or_default());
    // The UID keeps it from going to a later pod of the same name.
    let patch = serde_json::json!({"metadata": {"uid": meta.uid, "resourceVersion": known}, "status": status});
    let name = meta.name.as_deref().unwrap_or_default();
    match api.patch_status(name, &PatchParams::default(), &Patch::Merge(patch)).await {
        Ok(written) => Some(written.metadata.resource_version),
        Err(kube::Error::Api(status)) if status.code == 404 => Some(None),
        Err(error) => {
            tracing::debug!(%error, pod = name, "a status was not written");
            None
        }
    }
}
