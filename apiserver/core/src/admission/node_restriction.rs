//! NodeRestriction: a node changes itself and its pods, nothing of others.
//!
//! Source: `plugin/pkg/admission/noderestriction/admission.go`.

use api::resources::Resource;
use api::status::Status;
use serde_json::Value;

use super::service_account::is_mirror;
use crate::authorization::node;
use crate::kinds::certificate;
use crate::meta;

/// Those of Kubernetes' own labels that say what a node is made of and where. Others tell its purpose: pods are kept to some
/// nodes by them, so nodes may not choose them. Source: `kubeletapis.IsKubeletLabel`.
const OWN_LABELS: [&str; 10] = [
    "kubernetes.io/hostname",
    "kubernetes.io/os",
    "kubernetes.io/arch",
    "topology.kubernetes.io/zone",
    "topology.kubernetes.io/region",
    "beta.kubernetes.io/os",
    "beta.kubernetes.io/arch",
    "beta.kubernetes.io/instance-type",
    "failure-domain.beta.kubernetes.io/zone",
    "failure-domain.beta.kubernetes.io/region",
];

/// Sources of volumes that need the API, though they entitle a node to no object; and what they need.
const OF_THE_API: [(&str, &str); 4] = [
    ("csi", "csidrivers (via CSI volumes)"),
    ("glusterfs", "endpoints (via glusterFS volumes)"),
    ("clusterTrustBundle", "clustertrustbundles"),
    ("podCertificate", "podcertificates"),
];

fn refuse(resource: &Resource, name: &str, why: &str) -> Result<(), Status> {
    Err(Status::forbidden(resource.group, resource.name, name, why))
}

/// Whether `node` may create the object.
///
/// # Errors
/// 403 that says why not.
pub fn create(node: &str, resource: &Resource, object: &Value) -> Result<(), Status> {
    let name = meta::name(object);
    match (resource.group, resource.name) {
        ("", "pods") if !is_mirror(object) => refuse(
            resource,
            name,
            &format!(
                "pod does not have \"kubernetes.io/config.mirror\" annotation, node {node:?} can only create mirror pods"
            ),
        ),
        ("", "pods") if meta::text(object, "/spec/nodeName") != node => {
            refuse(resource, name, &format!("node {node:?} can only create pods with spec.nodeName set to itself"))
        }
        ("", "pods") => mirror(node, resource, object),
        ("resource.k8s.io", "resourceslices") | (_, "podcertificaterequests") if !is_on(node, object) => refuse(
            resource,
            name,
            &format!("can only create {} with the same NodeName as the requesting node", resource.kind),
        ),
        (_, "certificatesigningrequests") if certificate::is_for_another_node(object, node) => {
            refuse(resource, name, &format!("can only create a node CSR with CN=system:node:{node}"))
        }
        ("", "nodes") if name == node => labels(node, resource, &Value::Null, object),
        _ => own(node, resource, object),
    }
}

/// Refuses to write what isn't the node's own, of the kinds that nodes have to do with. Roles that are given to all nodes would
/// allow it.
fn own(node: &str, resource: &Resource, object: &Value) -> Result<(), Status> {
    let name = meta::name(object);
    let why = match (resource.group, resource.name) {
        ("", "nodes") if name != node => format!("node {node:?} is not allowed to modify node {name:?}"),
        ("", "persistentvolumeclaims") => format!("node {node:?} may only update PVC status"),
        ("coordination.k8s.io", "leases") if meta::namespace(object) != node::LEASES => {
            format!("can only access leases in the {:?} system namespace", node::LEASES)
        }
        ("coordination.k8s.io", "leases") if name != node => {
            "can only access node lease with the same name as the requesting node".to_owned()
        }
        ("storage.k8s.io", "csinodes") if name != node => {
            "can only access CSINode with the same name as the requesting node".to_owned()
        }
        ("resource.k8s.io", "resourceslices") if !is_on(node, object) => {
            "can only access ResourceSlice with the same NodeName as the requesting node".to_owned()
        }
        _ => return Ok(()),
    };
    refuse(resource, name, &why)
}

/// Whether `node` may write a part of an object at all; `subresource` is empty for the object itself. A container that it added
/// to a pod of its own would entitle it to any Secret.
///
/// # Errors
/// 403 that says why not.
pub fn part(node: &str, resource: &Resource, subresource: &str, name: &str) -> Result<(), Status> {
    match (resource.group, resource.name, subresource) {
        ("", "pods", "status" | "eviction") | ("", "persistentvolumeclaims", "status") => Ok(()),
        // Kubernetes leaves this way to a pod's binding open.
        ("", "bindings", _) => refuse(resource, name, &format!("node {node:?} may not bind pods")),
        ("", "pods" | "persistentvolumeclaims", _) => {
            refuse(resource, name, &format!("node {node:?} may only update the status of {}", resource.name))
        }
        _ => Ok(()),
    }
}

/// Whether `node` may change the object in this way.
///
/// # Errors
/// 403 that says why not.
pub fn update(node: &str, resource: &Resource, old: &Value, new: &Value) -> Result<(), Status> {
    let (name, changes) = (meta::name(old), |path: &str| meta::at(old, path) != meta::at(new, path));
    match (resource.group, resource.name) {
        ("", "pods") if is_on(node, old) && changed_labels(old, new).next().is_some() => {
            refuse(resource, name, &format!("node {node:?} cannot update labels through pod status"))
        }
        // They entitle a node to read claims.
        ("", "pods") if changes("/status/resourceClaimStatuses") || changes("/status/extendedResourceClaimStatus") => {
            refuse(resource, name, &format!("node {node:?} cannot update resource claim statuses"))
        }
        ("", "persistentvolumeclaims") if beside_size(old) != beside_size(new) => refuse(
            resource,
            name,
            &format!("node {node:?} is not allowed to update fields other than status.quantity and status.conditions"),
        ),
        ("", "persistentvolumeclaims") => Ok(()),
        ("", "pods") => own_pod(node, resource, old, "update pod status for"),
        ("", "nodes") if name != node => own(node, resource, old),
        ("", "nodes") if changes("/spec/taints") => {
            refuse(resource, name, &format!("node {node:?} is not allowed to modify taints"))
        }
        ("", "nodes") if changes("/metadata/ownerReferences") => {
            refuse(resource, name, &format!("node {node:?} is not allowed to modify ownerReferences"))
        }
        ("", "nodes") => labels(node, resource, old, new),
        _ => own(node, resource, old),
    }
}

/// A claim without what a node says of a volume that grows, and what each write changes.
fn beside_size(claim: &Value) -> Value {
    let (mut claim, status) =
        (claim.clone(), ["capacity", "conditions", "allocatedResources", "allocatedResourceStatuses"]);
    for (part, fields) in [("status", &status[..]), ("metadata", &["resourceVersion", "managedFields"])] {
        if let Some(Value::Object(part)) = claim.get_mut(part) {
            part.retain(|field, _| !fields.contains(&field.as_str()));
        }
    }
    claim
}

/// Whether `node` may delete the object, or evict it.
///
/// # Errors
/// 403 that says why not.
pub fn delete(node: &str, resource: &Resource, object: &Value) -> Result<(), Status> {
    match (resource.group, resource.name) {
        ("", "pods") => own_pod(node, resource, object, "delete"),
        _ => own(node, resource, object),
    }
}

/// Whether a node's PodCertificateRequest is true to the node, the pod and the account that it names; those are null if they
/// aren't there. A signer puts these names into a certificate without looking.
///
/// # Errors
/// 403 that says why not.
pub fn vouch(resource: &Resource, request: &Value, [node, pod, account]: [&Value; 3]) -> Result<(), Status> {
    let spec = &request["spec"];
    let mut sources =
        meta::items(pod, "/spec/volumes").iter().flat_map(|volume| meta::items(volume, "/projected/sources"));
    let facts = [
        ("nodeUID", &node["metadata"]["uid"]),
        ("podUID", &pod["metadata"]["uid"]),
        ("nodeName", &pod["spec"]["nodeName"]),
        ("serviceAccountName", &pod["spec"]["serviceAccountName"]),
        ("serviceAccountUID", &account["metadata"]["uid"]),
    ];
    let why = match facts.into_iter().find(|(field, fact)| spec[field] != **fact) {
        Some((field, _)) => format!("spec.{field} is not that of the running pod {}", spec["podName"]),
        None if !is_mirror(pod)
            && sources.any(|source| source["podCertificate"]["signerName"] == spec["signerName"]) =>
        {
            return Ok(());
        }
        None => format!("pod {} mounts no certificate of the signer {}", spec["podName"], spec["signerName"]),
    };
    refuse(resource, meta::name(request), &why)
}

/// Whether the object is a pod that was given to the node.
pub fn is_on(node: &str, pod: &Value) -> bool {
    meta::text(pod, "/spec/nodeName") == node
}

fn own_pod(node: &str, resource: &Resource, pod: &Value, what: &str) -> Result<(), Status> {
    if is_on(node, pod) {
        return Ok(());
    }
    let why = format!("node {node:?} can only {what} pods with spec.nodeName set to itself");
    refuse(resource, meta::name(pod), &why)
}

/// The keys of labels that were added, changed or removed.
fn changed_labels<'a>(old: &'a Value, new: &'a Value) -> impl Iterator<Item = &'a str> {
    let keys = [old, new].into_iter().flat_map(|object| meta::string_map(object, "/metadata/labels"));
    keys.map(|(key, _)| key).filter(|key| old["metadata"]["labels"][key] != new["metadata"]["labels"][key])
}

fn labels(node: &str, resource: &Resource, old: &Value, new: &Value) -> Result<(), Status> {
    let is_restricted = |key: &&str| {
        let domain = key.split_once('/').map_or_else(String::new, |(domain, _)| format!(".{domain}"));
        let is_under = |domains: [&str; 2]| domains.iter().any(|above| domain.ends_with(above));
        is_under([".kubernetes.io", ".k8s.io"])
            && !is_under([".kubelet.kubernetes.io", ".node.kubernetes.io"])
            && !OWN_LABELS.contains(key)
    };
    match changed_labels(old, new).find(is_restricted) {
        None => Ok(()),
        Some(key) if old.is_null() => {
            refuse(resource, node, &format!("node {node:?} is not allowed to set the following labels: {key}"))
        }
        Some(key) => refuse(resource, node, &format!("is not allowed to modify labels: {key}")),
    }
}

/// A mirror pod is its node's, so that no controller adopts it, and needs nothing of the API.
fn mirror(node: &str, resource: &Resource, pod: &Value) -> Result<(), Status> {
    let is_node = |owner: &Value| owner["apiVersion"] == "v1" && owner["kind"] == "Node" && owner["name"] == node;
    let mut why = match meta::items(pod, "/metadata/ownerReferences") {
        [_, _, ..] => Some("can only create pods with a single owner reference set to itself".to_owned()),
        [owner] if is_node(owner) && owner["controller"] != true => {
            Some("can only create pods with a controller owner reference set to itself".to_owned())
        }
        [owner] if is_node(owner) && owner["blockOwnerDeletion"] == true => {
            Some("must not set blockOwnerDeletion on an owner reference".to_owned())
        }
        [owner] if is_node(owner) => None,
        _ => Some("can only create pods with an owner reference set to itself".to_owned()),
    };
    let mut refer = |what: &str| why = Some(format!("can not create pods that reference {what}"));
    node::references(pod, |what, _| refer(what));
    for volume in meta::items(pod, "/spec/volumes") {
        let sources = meta::items(volume, "/projected/sources").iter().chain([volume]);
        if sources.clone().any(|source| source.as_object().is_some_and(serde_json::Map::is_empty)) {
            let why = "error checking mirror pod for API references: unknown source for projected volume";
            return refuse(resource, meta::name(pod), &format!("{why} {}", volume["name"]));
        }
        let is_there = |source: &Value| OF_THE_API.into_iter().find(|(field, _)| source.get(field).is_some());
        sources.filter_map(is_there).for_each(|(_, what)| refer(what));
    }
    why.map_or(Ok(()), |why| refuse(resource, meta::name(pod), &format!("node {node:?} {why}")))
}

/// Whether the owner of a mirror pod is its Node as that is stored; null if none is. Controllers know their pods by the uid alone:
/// a ReplicaSet that is named so would count the pod, and end one that runs.
///
/// # Errors
/// 403, or 404 without a Node.
pub fn owned_by(resource: &Resource, pod: &Value, node: &Value) -> Result<(), Status> {
    let (owner, uid) = (&pod["metadata"]["ownerReferences"][0], meta::uid(node));
    match (meta::text(owner, "/name"), meta::text(owner, "/uid")) {
        (name, _) if node.is_null() => Err(Status::not_found("", "nodes", name)),
        (name, said) if said != uid => {
            refuse(resource, meta::name(pod), &format!("node {name} UID mismatch: expected {said} got {uid}"))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn find(name: &str) -> &'static Resource {
        api::resources::find("", "v1", name).expect("a resource")
    }

    #[test]
    fn a_node_touches_its_own_pods() {
        let (pods, mine) = (find("pods"), json!({"metadata": {"name": "p"}, "spec": {"nodeName": "n1"}}));
        assert!(update("n1", pods, &mine, &mine).is_ok() && delete("n1", pods, &mine).is_ok());
        assert!(update("n2", pods, &mine, &mine).is_err() && delete("n2", pods, &mine).is_err());
        assert!(part("n1", find("bindings"), "", "p").is_err(), "it would take another's pod");
        assert!(create("n1", pods, &mine).is_err(), "it isn't the copy of a static pod");
        let mut relabelled = mine.clone();
        relabelled["metadata"]["labels"]["app"] = "bank".into();
        assert!(update("n1", pods, &mine, &relabelled).is_err(), "it would be sent another Service's requests");
        let mut mirror = mine;
        mirror["metadata"]["annotations"] = json!({"kubernetes.io/config.mirror": "x"});
        assert!(create("n1", pods, &mirror).is_err(), "a controller could adopt it");
        mirror["metadata"]["ownerReferences"] =
            json!([{"apiVersion": "v1", "kind": "Node", "name": "n1", "controller": true}]);
        assert!(create("n1", pods, &mirror).is_ok() && create("n2", pods, &mirror).is_err());
    }

    #[test]
    fn a_node_changes_itself_but_not_what_keeps_pods_away() {
        let (nodes, me) = (find("nodes"), json!({"metadata": {"name": "n1", "labels": {"a": "b"}}}));
        assert!(create("n1", nodes, &me).is_ok() && create("n2", nodes, &me).is_err());
        assert!(update("n2", nodes, &me, &me).is_err());
        let mut tainted = me.clone();
        tainted["spec"]["taints"] = json!([]);
        assert!(update("n1", nodes, &me, &tainted).is_err());
        let mut labelled = me.clone();
        labelled["metadata"]["labels"]["node-restriction.kubernetes.io/secret"] = "yes".into();
        assert!(update("n1", nodes, &me, &labelled).is_err() && create("n1", nodes, &labelled).is_err());
        assert!(update("n1", nodes, &labelled, &me).is_err(), "nor is such a label its to take off");
    }
}
