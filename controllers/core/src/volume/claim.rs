//! A claim: bound to a volume that is there, or to one that is made for it.

use std::sync::Arc;

use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::StorageClass;
use serde_json::{Value, json};

use super::binding::{best, check, is_for};
use super::{
    BIND_COMPLETED, BOUND_BY_CONTROLLER, OLD_CLASS, SELECTED_NODE, annotation, class_of_claim, class_of_volume, local,
    name, tell, volume_name,
};
use crate::node::node_of;
use crate::owner;
use crate::protection::claims_of;
use crate::write::{Target, Write};

/// Marks of the class of claims that name none.
const DEFAULT_MARKS: [&str; 2] =
    ["storageclass.kubernetes.io/is-default-class", "storageclass.beta.kubernetes.io/is-default-class"];
/// Who is to make a claim's volume, then and now.
const PROVISIONERS: [&str; 2] =
    ["volume.beta.kubernetes.io/storage-provisioner", "volume.kubernetes.io/storage-provisioner"];

/// What the controller sees of a claim.
#[derive(Debug, Clone)]
pub struct Observed {
    /// The claim itself.
    pub claim: Arc<PersistentVolumeClaim>,
    /// The volume that it names; if it names none, those that are free or meant for it.
    pub volumes: Vec<Arc<PersistentVolume>>,
    /// All classes.
    pub classes: Vec<Arc<StorageClass>>,
    /// The pods of its namespace.
    pub pods: Vec<Arc<Pod>>,
    /// The node that [`selected_node`] names, as the API has it now.
    pub node: Option<Node>,
    /// Now, RFC 3339 in whole seconds, UTC.
    pub now: String,
}

/// The node where the scheduler wants a claim's volume to be made, as long as there is none.
pub fn selected_node(claim: &PersistentVolumeClaim) -> Option<&str> {
    annotation(&claim.metadata, SELECTED_NODE).filter(|node| !node.is_empty() && volume_name(claim).is_empty())
}

/// Whether a claim may get this volume, now that the volume is free.
pub fn waits_for(claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> bool {
    match volume_name(claim) {
        "" => annotation(&claim.metadata, BIND_COMPLETED).is_none() && class_of_claim(claim) == class_of_volume(volume),
        // Also one that has lost it: it may have been made again.
        asked => asked == name(&volume.metadata),
    }
}

/// Decides the next writes for a claim.
pub fn reconcile(seen: &Observed) -> Vec<Write> {
    let claim = &*seen.claim;
    let asked = volume_name(claim);
    let volume = seen.volumes.iter().find(|volume| name(&volume.metadata) == asked);
    if annotation(&claim.metadata, BIND_COMPLETED).is_some() {
        return keep(seen, volume);
    }
    // Nobody uses it any more, and nobody will.
    if owner::is_deleting(&claim.metadata) {
        return Vec::new();
    }
    match volume {
        _ if asked.is_empty() => find(seen),
        None => status(claim, "Pending", None),
        Some(volume) if is_for(volume, claim) => bind(claim, volume),
        Some(volume) if volume.spec.as_ref().is_some_and(|spec| spec.claim_ref.is_some()) => {
            let message = format!("volume {asked:?} already bound to a different claim.");
            say(seen, true, "FailedBinding", &message)
        }
        Some(volume) => match check(volume, claim) {
            Ok(()) => bind(claim, volume),
            Err(why) => say(seen, true, "VolumeMismatch", &format!("Cannot bind to requested volume {asked:?}: {why}")),
        },
    }
}

/// Tells why a claim is pending.
fn say(seen: &Observed, is_warning: bool, reason: &str, message: &str) -> Vec<Write> {
    let event = tell::<PersistentVolumeClaim>(&seen.claim.metadata, is_warning, reason, message, &seen.now);
    [event].into_iter().chain(status(&seen.claim, "Pending", None)).collect()
}

/// A claim that was bound once.
fn keep(seen: &Observed, volume: Option<&Arc<PersistentVolume>>) -> Vec<Write> {
    let claim = &*seen.claim;
    let lost = |reason: &str, message: &str| {
        let status = status(claim, "Lost", None);
        let event = tell::<PersistentVolumeClaim>(&claim.metadata, true, reason, message, &seen.now);
        if status.is_empty() { status } else { [event].into_iter().chain(status).collect() }
    };
    match volume {
        None if volume_name(claim).is_empty() => {
            lost("ClaimLost", "Bound claim has lost reference to PersistentVolume. Data on the volume is lost!")
        }
        None => lost("ClaimLost", "Bound claim has lost its PersistentVolume. Data on the volume is lost!"),
        Some(volume) if is_for(volume, claim) || volume.spec.as_ref().is_none_or(|spec| spec.claim_ref.is_none()) => {
            bind(claim, volume)
        }
        Some(_) => lost("ClaimMisbound", "Two claims are bound to the same volume, this one is bound incorrectly"),
    }
}

/// The next write that brings the two together (B1).
fn bind(claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> Vec<Write> {
    let reference = volume.spec.as_ref().and_then(|spec| spec.claim_ref.as_ref());
    let by_controller = |is_set: bool| if is_set { json!({BOUND_BY_CONTROLLER: "yes"}) } else { json!({}) };
    if reference.is_none_or(|reference| reference.uid != claim.metadata.uid) {
        let patch = json!({
            "metadata": {"resourceVersion": volume.metadata.resource_version, "annotations": by_controller(reference.is_none())},
            "spec": {"claimRef": refer(claim)}});
        return vec![Write::Patch(Target::of::<PersistentVolume>(&volume.metadata), patch)];
    }
    let is_named = volume_name(claim) == name(&volume.metadata);
    if !is_named || annotation(&claim.metadata, BIND_COMPLETED).is_none() {
        let mut annotations = by_controller(!is_named);
        annotations[BIND_COMPLETED] = "yes".into();
        let patch = json!({
            "metadata": {"resourceVersion": claim.metadata.resource_version, "annotations": annotations},
            "spec": {"volumeName": volume.metadata.name}});
        return vec![Write::Patch(Target::of::<PersistentVolumeClaim>(&claim.metadata), patch)];
    }
    status(claim, "Bound", Some(volume))
}

/// How a volume names its claim.
pub(super) fn refer(claim: &PersistentVolumeClaim) -> Value {
    let metadata = &claim.metadata;
    json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "namespace": metadata.namespace, "name": metadata.name,
        "uid": metadata.uid, "resourceVersion": metadata.resource_version})
}

/// Brings the claim's status up to date. What a claim that is bound holds isn't touched: it may be growing.
fn status(claim: &PersistentVolumeClaim, phase: &str, volume: Option<&PersistentVolume>) -> Vec<Write> {
    let old = claim.status.clone().unwrap_or_default();
    let is_new = old.phase.as_deref() != Some(phase);
    let spec = volume.and_then(|volume| volume.spec.as_ref());
    let modes = spec.and_then(|spec| spec.access_modes.clone());
    let capacity =
        if is_new || spec.is_none() { spec.and_then(|spec| spec.capacity.clone()) } else { old.capacity.clone() };
    if !is_new && modes == old.access_modes && capacity == old.capacity {
        return Vec::new();
    }
    let patch = json!({"metadata": {"resourceVersion": claim.metadata.resource_version},
        "status": {"phase": phase, "accessModes": modes, "capacity": capacity}});
    vec![Write::PatchStatus(Target::of::<PersistentVolumeClaim>(&claim.metadata), patch)]
}

/// Finds a volume for a claim that takes any, or has one made.
fn find(seen: &Observed) -> Vec<Write> {
    let claim = &*seen.claim;
    let class_name = class_of_claim(claim);
    let class = seen.classes.iter().find(|class| name(&class.metadata) == class_name);
    let waits = |class: &Arc<StorageClass>| class.volume_binding_mode.as_deref() == Some("WaitForFirstConsumer");
    let is_left = class.is_some_and(waits);
    if let Some(volume) = best(claim, &seen.volumes, is_left) {
        return bind(claim, volume);
    }
    if let Some(default) = later_class(seen) {
        let patch = json!({"metadata": {"resourceVersion": claim.metadata.resource_version},
            "spec": {"storageClassName": default.metadata.name}});
        return vec![Write::Patch(Target::of::<PersistentVolumeClaim>(&claim.metadata), patch)];
    }
    match class {
        Some(_) if is_left && selected_node(claim).is_none() => {
            let (reason, message) = awaited(seen);
            say(seen, false, reason, &message)
        }
        Some(class) => provision(seen, class),
        None if class_name.is_empty() => {
            let message = "no persistent volumes available for this claim and no storage class is set";
            say(seen, false, "FailedBinding", message)
        }
        None => say(seen, true, "ProvisioningFailed", &format!("storageclass.storage.k8s.io {class_name:?} not found")),
    }
}

/// The default class, for a claim that was made before there was one.
fn later_class(seen: &Observed) -> Option<&Arc<StorageClass>> {
    let claim = &seen.claim;
    let is_named = claim.spec.as_ref().is_some_and(|spec| spec.storage_class_name.is_some())
        || annotation(&claim.metadata, OLD_CLASS).is_some();
    let is_default =
        |class: &&Arc<StorageClass>| DEFAULT_MARKS.iter().any(|mark| annotation(&class.metadata, mark) == Some("true"));
    let age = |class: &&Arc<StorageClass>| {
        let created = class.metadata.creation_timestamp.as_ref().map(|time| time.0);
        (std::cmp::Reverse(created), class.metadata.name.clone())
    };
    seen.classes.iter().filter(|_| !is_named).filter(is_default).min_by_key(age)
}

/// What a claim that gets its volume with its first pod waits for.
fn awaited(seen: &Observed) -> (&'static str, String) {
    let claim = name(&seen.claim.metadata);
    let uses = |pod: &&Arc<Pod>| node_of(pod).is_none() && claims_of(pod).any(|name| name == claim);
    let mut pods: Vec<&str> = seen.pods.iter().filter(uses).map(|pod| name(&pod.metadata)).collect();
    pods.sort_unstable();
    match pods.as_slice() {
        [] => ("WaitForFirstConsumer", "waiting for first consumer to be created before binding".to_owned()),
        [pod] => ("WaitForPodScheduled", format!("waiting for pod {pod} to be scheduled")),
        _ => ("WaitForPodScheduled", format!("waiting for pods {} to be scheduled", pods.join(","))),
    }
}

/// Has a volume made, by whom the class names.
fn provision(seen: &Observed, class: &StorageClass) -> Vec<Write> {
    let claim = &*seen.claim;
    let by = class.provisioner.as_str();
    if by.starts_with("kubernetes.io/") {
        // None of these makes volumes any more: each has a driver of another name.
        return say(seen, true, "ProvisioningFailed", &format!("no volume plugin matched name: {by}"));
    }
    if PROVISIONERS.iter().any(|key| annotation(&claim.metadata, key) != Some(by)) {
        let annotations: Value = PROVISIONERS.iter().map(|key| ((*key).to_owned(), Value::from(by))).collect();
        let patch =
            json!({"metadata": {"resourceVersion": claim.metadata.resource_version, "annotations": annotations}});
        return vec![Write::Patch(Target::of::<PersistentVolumeClaim>(&claim.metadata), patch)];
    }
    if by == local::PROVISIONER {
        return local::provision(seen, class);
    }
    let message = format!(
        "Waiting for a volume to be created either by the external provisioner '{by}' or manually by the system \
         administrator. If volume creation is delayed, please verify that the provisioner is running and correctly \
         registered."
    );
    say(seen, false, "ExternalProvisioning", &message)
}
