//! Volumes that are folders on the nodes' own disks.
//!
//! The scheduler chooses the node, its agent makes and removes the folder, and the volume says that only this node reaches
//! it. The size that a claim asks for is noted, not enforced.
//!
//! Source: sig-storage-lib-external-provisioner `controller.go` (annotations, finalizer, words).

use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::StorageClass;
use serde_json::{Value, json};

use super::claim::{Observed, refer, selected_node};
use super::{PROVISIONED_BY, SELECTED_NODE, annotation, name, reclaim, tell};
use crate::owner;
use crate::write::{Propagation, Target, Write};

/// By this name classes ask for such volumes.
pub const PROVISIONER: &str = "keelson.io/local-path";
/// A node's annotation: the folder of its volumes.
pub const FOLDER: &str = "keelson.io/volumes";
/// A volume's annotation: its node.
const NODE: &str = "keelson.io/node";
/// The label of nodes that only say that their pods run.
const HOLLOW: &str = "keelson.io/hollow";
const HOST_NAME: &str = "kubernetes.io/hostname";
/// Keeps a volume's object until its folder is gone.
const FINALIZER: &str = "external-provisioner.volume.kubernetes.io/finalizer";

fn label<'a>(node: &'a Node, key: &str) -> Option<&'a str> {
    node.metadata.labels.as_ref()?.get(key).map(String::as_str)
}

/// The node that has a volume's folder.
pub fn node_of(volume: &PersistentVolume) -> Option<&str> {
    annotation(&volume.metadata, NODE)
}

/// Says that a claim's volume couldn't be made.
pub fn not_provisioned(claim: &PersistentVolumeClaim, why: &str, now: &str) -> Write {
    let message = format!("failed to provision volume with StorageClass {:?}: {why}", super::class_of_claim(claim));
    tell::<PersistentVolumeClaim>(&claim.metadata, true, "ProvisioningFailed", &message, now)
}

/// Says that a volume's folder couldn't be removed.
pub fn not_deleted(volume: &PersistentVolume, why: &str, now: &str) -> Write {
    tell::<PersistentVolume>(&volume.metadata, true, "VolumeFailedDelete", why, now)
}

/// Why no folder can be what a claim asks for.
fn refusal(claim: &PersistentVolumeClaim) -> Option<&'static str> {
    let spec = claim.spec.as_ref()?;
    let is_alone = |mode: &String| matches!(mode.as_str(), "ReadWriteOnce" | "ReadWriteOncePod");
    if !spec.access_modes.iter().flatten().all(is_alone) {
        return Some("a folder of one node has the access modes ReadWriteOnce and ReadWriteOncePod alone");
    }
    if spec.volume_mode.as_deref() == Some("Block") {
        return Some("a folder is no block device");
    }
    spec.selector.as_ref().map(|_| "a new volume has no labels that a selector could ask for")
}

/// Makes the volume of a claim on the node that was selected.
pub(super) fn provision(seen: &Observed, class: &StorageClass) -> Vec<Write> {
    let Observed { claim, now, .. } = seen;
    let refuse = |why: &str| vec![not_provisioned(claim, why, now)];
    if let Some(why) = refusal(claim) {
        return refuse(why);
    }
    let Some(selected) = selected_node(claim) else {
        return refuse("no node was chosen: the class needs volumeBindingMode WaitForFirstConsumer");
    };
    let Some(node) = &seen.node else {
        // The scheduler chooses again.
        let patch = json!({"metadata": {"resourceVersion": claim.metadata.resource_version,
            "annotations": {SELECTED_NODE: null}}});
        let again = Write::Patch(Target::of::<PersistentVolumeClaim>(&claim.metadata), patch);
        return vec![not_provisioned(claim, &format!("node {selected:?} not found"), now), again];
    };
    let Some(folder) = annotation(&node.metadata, FOLDER) else {
        return refuse(&format!("node {selected:?} has no folder for volumes: its agent isn't Keelson's"));
    };
    let volume = format!("pvc-{}", claim.metadata.uid.as_deref().unwrap_or(""));
    let made = format!("Successfully provisioned volume {volume}");
    let mut writes = Vec::new();
    if label(node, HOLLOW).is_none() {
        writes.push(Write::MakeFolder(selected.to_owned(), volume.clone()));
    }
    writes.push(Write::Create(object(claim, class, node, &volume, folder)));
    writes.push(tell::<PersistentVolumeClaim>(&claim.metadata, false, "ProvisioningSucceeded", &made, now));
    writes
}

fn object(claim: &PersistentVolumeClaim, class: &StorageClass, node: &Node, volume: &str, folder: &str) -> Value {
    let spec = claim.spec.clone().unwrap_or_default();
    let policy = class.reclaim_policy.as_deref().unwrap_or("Delete");
    let finalizers = if policy == "Delete" { vec![FINALIZER] } else { Vec::new() };
    let host = label(node, HOST_NAME).unwrap_or(name(&node.metadata));
    let here = json!({"key": HOST_NAME, "operator": "In", "values": [host]});
    json!({"apiVersion": "v1", "kind": "PersistentVolume",
        "metadata": {"name": volume, "finalizers": finalizers,
            "annotations": {PROVISIONED_BY: PROVISIONER, NODE: node.metadata.name}},
        "spec": {"capacity": spec.resources.and_then(|resources| resources.requests), "accessModes": spec.access_modes,
            "persistentVolumeReclaimPolicy": policy, "storageClassName": class.metadata.name, "volumeMode": "Filesystem",
            "claimRef": refer(claim), "local": {"path": format!("{folder}/{volume}")},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [here]}]}}}})
}

/// Ends a volume that nobody claims: its folder first, unless it is to be kept. What was on a node that is gone went with it.
pub(super) fn delete(seen: &reclaim::Observed, with_folder: bool) -> Vec<Write> {
    let metadata = &seen.volume.metadata;
    let (target, uid) = (Target::of::<PersistentVolume>(metadata), metadata.uid.clone().unwrap_or_default());
    let held = metadata.finalizers.as_deref().unwrap_or_default();
    let is_held = held.iter().any(|one| one == FINALIZER);
    let mut writes = Vec::new();
    let is_deleting = owner::is_deleting(metadata);
    // One that was made to be kept has no finalizer, whatever its policy has become.
    if with_folder
        && (is_held || !is_deleting)
        && let Some(node) = seen.node.as_ref().filter(|node| label(node, HOLLOW).is_none())
    {
        if !is_deleting {
            // Somebody may just have saved it, and data can't be brought back.
            let version = metadata.resource_version.clone().unwrap_or_default();
            writes.push(Write::ConfirmAt(target.clone(), uid.clone(), version));
        }
        writes.push(Write::RemoveFolder(name(&node.metadata).to_owned(), name(metadata).to_owned()));
    }
    if is_held {
        let others: Vec<&String> = held.iter().filter(|one| *one != FINALIZER).collect();
        let patch = json!({"metadata": {"resourceVersion": metadata.resource_version, "finalizers": others}});
        writes.push(Write::Patch(target.clone(), patch));
    }
    if with_folder && !is_deleting {
        writes.push(Write::Delete(target, uid, Propagation::Background));
    }
    writes
}
