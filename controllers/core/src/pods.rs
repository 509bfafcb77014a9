//! What controllers of pods share: which pods serve, and what a template's pod looks like.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{Container, ContainerStatus, Pod, PodTemplateSpec, ResourceRequirements, Volume};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::{Value, json};

use crate::owner::{controlled_by, is_deleting};
use crate::write::{Propagation, Target, Write, json};

/// Pods created or deleted by one reconcile.
pub const BURST_MAX: usize = 500;
/// Of the pods that one reconcile creates, as JSON. They are all in memory at once, as trees up to fifty times that.
const BURST_BYTES_MAX: usize = 4 << 20;

/// How many pods of a template one reconcile creates.
pub(crate) fn burst(template: &impl serde::Serialize) -> usize {
    let bytes = serde_json::to_vec(template).map_or(1, |json| json.len());
    (BURST_BYTES_MAX / bytes).clamp(1, BURST_MAX)
}

/// Takes out of a pod what no controller looks at, which is most of it. What is left is never written back as a whole.
pub fn trim(pod: &mut Pod) {
    pod.metadata.owner_references.iter_mut().for_each(Vec::shrink_to_fit);
    if let Some(spec) = &mut pod.spec {
        for container in spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten()) {
            let Container { name, ports, resources, restart_policy, .. } = std::mem::take(container);
            let resources = resources.map(|all| ResourceRequirements { requests: all.requests, ..Default::default() });
            *container = Container { name, ports, resources, restart_policy, ..Container::default() };
        }
        spec.containers.shrink_to_fit();
        spec.tolerations.iter_mut().for_each(Vec::shrink_to_fit);
        if let Some(volumes) = &mut spec.volumes {
            let is_claimed = |volume: &Volume| volume.persistent_volume_claim.is_some() || volume.ephemeral.is_some();
            volumes.retain(|volume| is_claimed(volume) || volume_plugins::inline(volume, "").is_some());
            volumes.shrink_to_fit();
        }
        (spec.topology_spread_constraints, spec.security_context, spec.ephemeral_containers) = (None, None, None);
    }
    let Some(status) = &mut pod.status else { return };
    status.conditions.iter_mut().for_each(Vec::shrink_to_fit);
    for list in status.container_statuses.iter_mut().chain(&mut status.init_container_statuses) {
        for container in list.iter_mut() {
            let ContainerStatus { name, restart_count, state, .. } = std::mem::take(container);
            let state = state.filter(|state| state.terminated.is_some());
            *container = ContainerStatus { name, restart_count, state, ..ContainerStatus::default() };
        }
        list.shrink_to_fit();
    }
}

/// Where a pod is in its life; empty if nobody has said so yet.
pub fn phase(pod: &Pod) -> &str {
    pod.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or("")
}

/// Whether all that the pod ran has ended.
pub fn has_ended(pod: &Pod) -> bool {
    matches!(phase(pod), "Succeeded" | "Failed")
}

/// Whether a pod is alive: neither ended nor being deleted.
pub fn is_active(pod: &Pod) -> bool {
    !is_deleting(&pod.metadata) && !has_ended(pod)
}

/// When the pod's Ready condition became true, in seconds; `None` if it isn't ready.
pub fn ready_since(pod: &Pod) -> Option<i64> {
    let conditions = pod.status.as_ref()?.conditions.as_ref()?;
    let ready = conditions.iter().find(|c| c.type_ == "Ready" && c.status == "True")?;
    Some(ready.last_transition_time.as_ref().map_or(0, |t| t.0.as_second()))
}

/// Whether the pod has been ready for so many seconds.
pub fn is_available(pod: &Pod, min_ready_seconds: i64, now: i64) -> bool {
    // Who needn't stay ready for a while is available at once, whatever the clocks say.
    ready_since(pod).is_some_and(|since| min_ready_seconds == 0 || now - since >= min_ready_seconds)
}

/// Seconds until the next of these pods counts as available; `None` if nobody's time is running.
pub fn next_available<'a>(pods: impl Iterator<Item = &'a Arc<Pod>>, min_ready_seconds: i64, now: i64) -> Option<i64> {
    let left = |pod: &Arc<Pod>| Some(ready_since(pod)? + min_ready_seconds - now).filter(|left| *left > 0);
    pods.filter(|pod| !is_available(pod, min_ready_seconds, now)).filter_map(left).min()
}

/// When a pod ended, in seconds, as far as it says: when its last container did, or what it last told of itself.
pub fn ended_at(pod: &Pod) -> i64 {
    let status = pod.status.as_ref();
    let containers = status.iter().flat_map(|status| status.container_statuses.iter().flatten());
    let ended = containers.filter_map(|one| one.state.as_ref()?.terminated.as_ref()?.finished_at.as_ref());
    let conditions = status.iter().flat_map(|status| status.conditions.iter().flatten());
    let told = conditions.filter_map(|condition| condition.last_transition_time.as_ref());
    let made = pod.metadata.creation_timestamp.as_ref();
    let last = ended.max_by_key(|time| time.0).or_else(|| told.max_by_key(|time| time.0)).or(made);
    last.map_or(0, |time| time.0.as_second())
}

/// A label of the pod; empty if it has none.
pub fn label<'a>(pod: &'a Pod, name: &str) -> &'a str {
    pod.metadata.labels.as_ref().and_then(|labels| labels.get(name)).map_or("", String::as_str)
}

/// The pod's conditions, with these in place of those of their types.
pub(crate) fn conditions_with(pod: &Pod, new: Vec<Value>) -> Vec<Value> {
    let old = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let mut list: Vec<Value> = old.filter(|old| !new.iter().any(|new| new["type"] == old.type_)).map(json).collect();
    list.extend(new);
    list
}

/// Deletes the pod, whoever has its name by then.
pub(crate) fn delete(pod: &Pod) -> Write {
    let uid = pod.metadata.uid.clone().unwrap_or_default();
    Write::Delete(Target::of::<Pod>(&pod.metadata), uid, Propagation::Background)
}

/// A pod as its controller's template describes it, with a name of its own to come.
pub(crate) fn from_template<K: k8s_openapi::Resource>(owner: &ObjectMeta, template: Option<&PodTemplateSpec>) -> Value {
    let metadata = template.and_then(|template| template.metadata.as_ref());
    let mut pod = json!({"apiVersion": "v1", "kind": "Pod",
        "metadata": {
            "generateName": format!("{}-", owner.name.as_deref().unwrap_or("")),
            "namespace": owner.namespace,
            "ownerReferences": [controlled_by::<K>(owner)]},
        "spec": template.and_then(|template| template.spec.as_ref())});
    let Some(metadata) = metadata else { return pod };
    for (field, map) in [("labels", &metadata.labels), ("annotations", &metadata.annotations)] {
        if let Some(map) = map {
            pod["metadata"][field] = json(map);
        }
    }
    if let Some(finalizers) = &metadata.finalizers {
        pod["metadata"]["finalizers"] = json(finalizers);
    }
    pod
}

#[cfg(test)]
mod tests {
    use super::*;

    /// As on a node whose clock is ahead, or after clocks were set back.
    #[test]
    fn a_pod_that_is_ready_since_later_is_available_unless_it_must_stay_so() {
        let status =
            json!({"conditions": [{"type": "Ready", "status": "True", "lastTransitionTime": "1970-01-01T01:00:00Z"}]});
        let pod: Arc<Pod> = Arc::new(serde_json::from_value(json!({"status": status})).expect("a pod"));
        let seen =
            |min_ready, now| (is_available(&pod, min_ready, now), next_available([&pod].into_iter(), min_ready, now));
        assert_eq!(seen(0, 60), (true, None));
        assert_eq!(seen(10, 3605), (false, Some(5)));
        assert_eq!(seen(10, 3610), (true, None));
    }
}
