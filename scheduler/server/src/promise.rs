//! Promises: what a pod's claims are to get, written for whoever makes and binds volumes, or makes devices ready.
//!
//! Each write says which version of the object was decided on: what came between makes it fail, and the pod is decided on
//! again.
//!
//! Source: component-helpers `storage/volume` (`GetBindVolumeToClaim`), scheduler plugin `volumebinding`.

use std::collections::BTreeMap;

use http::Method;
use k8s_openapi::api::resource::v1::ResourceClaimConsumerReference;
use kube::Client;
use scheduler_core::devices::{Allocation, Made};
use scheduler_core::volumes::{ObjectRef, Plan, Promise};
use serde_json::{Value, json};

use crate::write::{JSON, WriteError, now, send};

/// Media type of patches that replace what they name.
const MERGE: &str = "application/merge-patch+json";

/// What every patch of an object says of it.
fn metadata(object: &ObjectRef, annotations: &Value) -> Value {
    json!({"uid": object.uid, "resourceVersion": object.version.to_string(), "annotations": annotations})
}

fn parts(place: &str) -> (&str, &str) {
    place.split_once('/').unwrap_or(("", place))
}

/// The volume is for the claim.
fn binding(promise: &Promise) -> Value {
    let (namespace, name) = parts(&promise.claim.place);
    // Somebody else's binding isn't undone with the claim.
    let annotations =
        if promise.is_prebound { json!({}) } else { json!({"pv.kubernetes.io/bound-by-controller": "yes"}) };
    let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "namespace": namespace, "name": name,
        "uid": promise.claim.uid, "resourceVersion": promise.claim.version.to_string()});
    json!({"metadata": metadata(&promise.volume, &annotations), "spec": {"claimRef": claim}})
}

/// A volume is to be made for the claim, where this node reaches it.
fn provision(claim: &ObjectRef, node: &str) -> Value {
    json!({"metadata": metadata(claim, &json!({"volume.kubernetes.io/selected-node": node}))})
}

async fn patch(client: &Client, path: &str, patch: &Value) -> Result<u64, WriteError> {
    let written = send(client, Method::PATCH, path, MERGE, patch).await?;
    let version = written["metadata"]["resourceVersion"].as_str().and_then(|version| version.parse().ok());
    Ok(version.unwrap_or(0))
}

fn path_of_claim(claim: &ObjectRef) -> String {
    let (namespace, name) = parts(&claim.place);
    format!("/apis/resource.k8s.io/v1/namespaces/{namespace}/resourceclaims/{name}")
}

/// A claim's status as it is to be, if the claim has this version.
fn status(claim: &ObjectRef, version: u64, status: &Value) -> Value {
    json!({"metadata": {"uid": claim.uid, "resourceVersion": version.to_string()}, "status": status})
}

/// A claim gets devices, and its pod may use them.
async fn allocate(client: &Client, allocation: &Allocation) -> Result<u64, WriteError> {
    let Allocation { claim, finalizers, result, reserved_for, made } = allocation;
    let path = path_of_claim(claim);
    if let Some(made) = made {
        let made_now = if claim.uid.is_empty() { Some(make(client, allocation, made).await?) } else { None };
        // The node's agent looks there for it.
        tell(client, &claim.place, reserved_for, made).await?;
        if let Some(claim) = made_now {
            let rest = Allocation { claim, finalizers: None, made: None, ..allocation.clone() };
            return Box::pin(allocate(client, &rest)).await;
        }
    }
    let mut version = claim.version;
    if let Some(finalizers) = finalizers {
        let metadata = json!({"uid": claim.uid, "resourceVersion": version.to_string(), "finalizers": finalizers});
        version = patch(client, &path, &json!({"metadata": metadata})).await?;
    }
    let mut given = json!({"reservedFor": reserved_for});
    if let Some(result) = result {
        given["allocation"] = json!(result);
        // From then on its drivers make the devices ready.
        given["allocation"]["allocationTimestamp"] = json!(now());
    }
    patch(client, &format!("{path}/status"), &status(claim, version, &given)).await
}

/// Makes the claim for a pod's extended resources.
async fn make(client: &Client, allocation: &Allocation, made: &Made) -> Result<ObjectRef, WriteError> {
    let (namespace, name) = parts(&allocation.claim.place);
    let path = format!("/apis/resource.k8s.io/v1/namespaces/{namespace}/resourceclaims");
    let written = send(client, Method::POST, &path, JSON, &extended(name, allocation, made)).await?;
    let text = |field: &str| written["metadata"][field].as_str().unwrap_or_default().to_owned();
    let version = text("resourceVersion").parse().unwrap_or(0);
    Ok(ObjectRef { place: allocation.claim.place.clone(), uid: text("uid"), version })
}

fn extended(name: &str, allocation: &Allocation, made: &Made) -> Value {
    let pods = allocation.reserved_for.iter();
    let owner = |pod: &ResourceClaimConsumerReference| json!({"apiVersion": "v1", "kind": "Pod", "name": pod.name, "uid": pod.uid, "controller": true});
    let metadata = json!({"name": name, "annotations": {"resource.kubernetes.io/extended-resource-claim": "true"},
        "ownerReferences": pods.map(owner).collect::<Vec<_>>(), "finalizers": allocation.finalizers});
    json!({"apiVersion": "resource.k8s.io/v1", "kind": "ResourceClaim", "metadata": metadata,
        "spec": {"devices": {"requests": made.requests}}})
}

/// Tells a pod which claim its extended resources are in.
async fn tell(
    client: &Client,
    claim: &str,
    pods: &[ResourceClaimConsumerReference],
    made: &Made,
) -> Result<(), WriteError> {
    // A claim that an earlier try made stands for nothing on a node that has all these resources itself.
    if made.mappings.is_empty() {
        return Ok(());
    }
    let (namespace, name) = parts(claim);
    let told = json!({"resourceClaimName": name, "requestMappings": made.mappings});
    for pod in pods {
        let path = format!("/api/v1/namespaces/{namespace}/pods/{}/status", pod.name);
        let status = json!({"metadata": {"uid": pod.uid}, "status": {"extendedResourceClaimStatus": told}});
        send(client, Method::PATCH, &path, MERGE, &status).await?;
    }
    Ok(())
}

/// A claim has no devices any more.
pub(crate) async fn free(client: &Client, claim: &ObjectRef) -> Result<(), WriteError> {
    let nothing = json!({"allocation": null, "reservedFor": null, "devices": null});
    let path = format!("{}/status", path_of_claim(claim));
    patch(client, &path, &status(claim, claim.version, &nothing)).await.map(drop)
}

/// Writes a plan for a pod on a node. Notes the versions of what is `written`, by name or `namespace/name`.
///
/// # Errors
/// Why it wasn't written, or not all of it.
pub(crate) async fn promise(
    client: &Client,
    node: &str,
    plan: &Plan,
    written: &mut BTreeMap<String, u64>,
) -> Result<(), String> {
    for promise in &plan.promises {
        let name = &promise.volume.place;
        let version = patch(client, &format!("/api/v1/persistentvolumes/{name}"), &binding(promise)).await;
        written.insert(name.clone(), version.map_err(|error| format!("volume {name}: {error}"))?);
    }
    for claim in &plan.provisions {
        let (namespace, name) = parts(&claim.place);
        let path = format!("/api/v1/namespaces/{namespace}/persistentvolumeclaims/{name}");
        let version = patch(client, &path, &provision(claim, node)).await;
        written.insert(claim.place.clone(), version.map_err(|error| format!("claim {}: {error}", claim.place))?);
    }
    for allocation in &plan.devices {
        let place = &allocation.claim.place;
        let version = allocate(client, allocation).await;
        let version = version.map_err(|error| format!("add allocation and reservation to claim {place}: {error}"))?;
        written.insert(place.clone(), version);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_promise_names_both_sides_and_their_versions() {
        let object = |place: &str| ObjectRef { place: place.to_owned(), uid: format!("{place}-uid"), version: 7 };
        let promise = Promise { volume: object("v"), claim: object("ns/c"), is_prebound: false };
        let patch = binding(&promise);
        assert_eq!(patch["metadata"]["resourceVersion"], "7");
        assert_eq!(patch["metadata"]["annotations"]["pv.kubernetes.io/bound-by-controller"], "yes");
        assert_eq!(patch["spec"]["claimRef"]["namespace"], "ns");
        assert_eq!(patch["spec"]["claimRef"]["uid"], "ns/c-uid");
        let patch = binding(&Promise { is_prebound: true, ..promise });
        assert_eq!(patch["metadata"]["annotations"], json!({}));
        let patch = provision(&object("ns/c"), "a");
        assert_eq!(patch["metadata"]["annotations"]["volume.kubernetes.io/selected-node"], "a");
    }
}
