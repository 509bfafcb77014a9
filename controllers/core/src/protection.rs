//! What is in use is not taken away: a claim goes when no pod uses it any more, a volume when no claim holds it, a class of
//! attributes when neither has them, a group when its pods have ended.
//!
//! Source: `pkg/controller/volume/{pvcprotection,pvprotection,vacprotection}`. The finalizers are set when the objects are made,
//! and again here: who replaces an object by its manifest drops them.

use std::sync::Arc;

use k8s_openapi::Resource;
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::scheduling::v1alpha2::PodGroup;
use k8s_openapi::api::storage::v1::VolumeAttributesClass;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde_json::json;

use crate::write::{Target, Write};

const CLAIM: &str = "kubernetes.io/pvc-protection";
const VOLUME: &str = "kubernetes.io/pv-protection";
const ATTRIBUTES: &str = "kubernetes.io/vac-protection";
const GROUP: &str = "scheduling.k8s.io/podgroup-protection";

/// The claims that a pod mounts, also those made for it alone.
pub fn claims_of(pod: &Pod) -> impl Iterator<Item = String> {
    let name = pod.metadata.name.as_deref().unwrap_or("");
    pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten()).filter_map(move |volume| {
        match (&volume.persistent_volume_claim, &volume.ephemeral) {
            (Some(source), _) => Some(source.claim_name.clone()),
            (None, Some(_)) => Some(format!("{name}-{}", volume.name)),
            (None, None) => None,
        }
    })
}

/// Whether a node may have the claim mounted for a pod. One without a node won't get a claim that is being deleted.
fn uses(pod: &Pod, claim: &str) -> bool {
    let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
    crate::node::node_of(pod).is_some()
        && !matches!(phase, Some("Succeeded" | "Failed"))
        && claims_of(pod).any(|name| name == claim)
}

/// Lets a claim go that is being deleted and no pod uses. `pods` are those of its namespace.
pub fn claim(claim: &PersistentVolumeClaim, pods: &[Arc<Pod>]) -> Option<Write> {
    let name = claim.metadata.name.as_deref().unwrap_or("");
    let is_used = || pods.iter().any(|pod| uses(pod, name));
    release::<PersistentVolumeClaim>(&claim.metadata, CLAIM, is_used)
}

/// Protects a claim again.
pub fn hold_claim(claim: &PersistentVolumeClaim) -> Option<Write> {
    hold::<PersistentVolumeClaim>(&claim.metadata, CLAIM)
}

/// Protects a volume, and lets it go when it is being deleted and isn't bound.
pub fn volume(volume: &PersistentVolume) -> Option<Write> {
    let is_bound = || volume.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Bound");
    guard::<PersistentVolume>(&volume.metadata, VOLUME, is_bound)
}

/// The classes of attributes that a claim's volume has, or is to have.
pub fn classes_of(claim: &PersistentVolumeClaim) -> impl Iterator<Item = &str> {
    let wanted = claim.spec.as_ref().and_then(|spec| spec.volume_attributes_class_name.as_deref());
    let status = claim.status.as_ref();
    let present = status.and_then(|status| status.current_volume_attributes_class_name.as_deref());
    let next =
        status.and_then(|status| status.modify_volume_status.as_ref()?.target_volume_attributes_class_name.as_deref());
    [wanted, present, next].into_iter().flatten().filter(|name| !name.is_empty())
}

/// Protects a class of attributes, and lets it go when it is being deleted and no volume has it.
pub fn attributes(
    class: &VolumeAttributesClass,
    claims: &[Arc<PersistentVolumeClaim>],
    volumes: &[Arc<PersistentVolume>],
) -> Option<Write> {
    let name = class.metadata.name.as_deref();
    let has = |volume: &PersistentVolume| {
        volume.spec.as_ref().is_some_and(|spec| spec.volume_attributes_class_name.as_deref() == name)
    };
    let is_used = || {
        claims.iter().any(|claim| classes_of(claim).any(|one| Some(one) == name))
            || volumes.iter().any(|volume| has(volume))
    };
    guard::<VolumeAttributesClass>(&class.metadata, ATTRIBUTES, is_used)
}

/// The group that a pod is scheduled with.
pub fn group_of(pod: &Pod) -> Option<&String> {
    pod.spec.as_ref()?.scheduling_group.as_ref()?.pod_group_name.as_ref()
}

/// Protects a group, and lets it go when it is being deleted and its pods have all ended. `pods` finds those of its namespace.
pub fn group(group: &PodGroup, pods: impl Fn() -> Vec<Arc<Pod>>) -> Option<Write> {
    let is_used =
        || pods().iter().any(|pod| group_of(pod) == group.metadata.name.as_ref() && !crate::pods::has_ended(pod));
    guard::<PodGroup>(&group.metadata, GROUP, is_used)
}

fn guard<K: Resource>(metadata: &ObjectMeta, finalizer: &str, is_used: impl Fn() -> bool) -> Option<Write> {
    hold::<K>(metadata, finalizer).or_else(|| release::<K>(metadata, finalizer, is_used))
}

fn hold<K: Resource>(metadata: &ObjectMeta, finalizer: &str) -> Option<Write> {
    let held = metadata.finalizers.iter().flatten().map(String::as_str);
    let lacks_it = metadata.deletion_timestamp.is_none() && held.clone().all(|one| one != finalizer);
    lacks_it.then(|| set_finalizers::<K>(metadata, held.chain([finalizer]).collect()))
}

fn release<K: Resource>(metadata: &ObjectMeta, finalizer: &str, is_used: impl Fn() -> bool) -> Option<Write> {
    let held = metadata.finalizers.as_deref().unwrap_or_default();
    if metadata.deletion_timestamp.is_none() || !held.iter().any(|one| one == finalizer) || is_used() {
        return None;
    }
    Some(set_finalizers::<K>(metadata, held.iter().map(String::as_str).filter(|one| *one != finalizer).collect()))
}

/// Guarded by the version: whoever adds a finalizer meanwhile keeps it.
fn set_finalizers<K: Resource>(metadata: &ObjectMeta, all: Vec<&str>) -> Write {
    let patch = json!({"metadata": {"resourceVersion": metadata.resource_version, "finalizers": all}});
    Write::Patch(Target::of::<K>(metadata), patch)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, from_value};

    fn pod(spec: Value, phase: &str) -> Arc<Pod> {
        let pod = json!({"metadata": {"name": "p"}, "spec": spec, "status": {"phase": phase}});
        Arc::new(from_value(pod).expect("a pod"))
    }

    #[test]
    fn a_claim_stays_as_long_as_a_pod_uses_it() {
        let deleted = "2026-01-01T00:00:00Z";
        let going = |name: &str, deleted: Option<&str>| -> PersistentVolumeClaim {
            from_value(json!({"metadata": {"name": name, "resourceVersion": "7", "deletionTimestamp": deleted,
                "finalizers": ["other", CLAIM]}}))
            .expect("a claim")
        };
        let volumes =
            json!([{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}, {"name": "own", "ephemeral": {}}]);
        let spec = |node: &str| json!({"nodeName": node, "containers": [], "volumes": volumes});
        let running = [pod(spec("n"), "Running")];
        assert_eq!(claim(&going("data", Some(deleted)), &running), None);
        assert_eq!(claim(&going("p-own", Some(deleted)), &running), None);
        assert_eq!(claim(&going("data", None), &[]), None, "nobody deletes it");
        for over in [vec![], vec![pod(spec("n"), "Succeeded")], vec![pod(spec(""), "Pending")]] {
            let Some(Write::Patch(_, patch)) = claim(&going("data", Some(deleted)), &over) else { panic!("it goes") };
            assert_eq!(patch, json!({"metadata": {"resourceVersion": "7", "finalizers": ["other"]}}));
        }
    }

    #[test]
    fn a_finalizer_that_was_dropped_is_set_again_until_the_object_is_deleted() {
        let of = |metadata: Value| hold_claim(&from_value(json!({"metadata": metadata})).expect("a claim"));
        let Some(Write::Patch(_, patch)) = of(json!({"resourceVersion": "7", "finalizers": ["other"]})) else {
            panic!("unprotected")
        };
        assert_eq!(patch, json!({"metadata": {"resourceVersion": "7", "finalizers": ["other", CLAIM]}}));
        assert_eq!(of(json!({"finalizers": [CLAIM]})), None);
        assert_eq!(of(json!({"deletionTimestamp": "2026-01-01T00:00:00Z", "finalizers": ["other"]})), None);
    }

    #[test]
    fn attributes_stay_as_long_as_a_volume_has_them() {
        let class: VolumeAttributesClass = from_value(json!({"driverName": "d", "metadata": {"name": "fast",
            "deletionTimestamp": "2026-01-01T00:00:00Z", "finalizers": [ATTRIBUTES]}}))
        .expect("a class");
        let claim = |status: Value| -> [Arc<PersistentVolumeClaim>; 1] {
            [Arc::new(from_value(json!({"metadata": {"name": "c"}, "status": status})).expect("a claim"))]
        };
        assert_eq!(attributes(&class, &claim(json!({"currentVolumeAttributesClassName": "fast"})), &[]), None);
        let volume = json!({"metadata": {"name": "v"}, "spec": {"volumeAttributesClassName": "fast"}});
        assert_eq!(attributes(&class, &[], &[Arc::new(from_value(volume).expect("a volume"))]), None);
        assert!(attributes(&class, &claim(json!({"currentVolumeAttributesClassName": "slow"})), &[]).is_some());
    }

    #[test]
    fn a_volume_stays_as_long_as_it_is_bound() {
        let volume = |phase: &str| -> PersistentVolume {
            from_value(
                json!({"metadata": {"name": "v", "deletionTimestamp": "2026-01-01T00:00:00Z", "finalizers": [VOLUME]},
                "status": {"phase": phase}}),
            )
            .expect("a volume")
        };
        assert_eq!(super::volume(&volume("Bound")), None);
        assert!(super::volume(&volume("Released")).is_some());
    }
}
