//! NodeRestriction: a node changes itself and its pods, nothing of others.
//!
//! Source: `plugin/pkg/admission/noderestriction/admission.go`.

use api::resources::Resource;
use api::status::Status;
use serde_json::Value;

use super::service_account::is_mirror;
use crate::meta;

/// Prefixes of labels that tell a node's purpose: pods are kept to some nodes by them, so nodes may not choose them.
const RESTRICTED: &str = "node-restriction.kubernetes.io/";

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
        ("", "pods") if !meta::text(object, "/spec/serviceAccountName").is_empty() => {
            refuse(resource, name, &format!("node {node:?} can not create pods that reference a service account"))
        }
        ("", "nodes") if name != node => {
            refuse(resource, name, &format!("node {node:?} is not allowed to modify node {name:?}"))
        }
        ("", "nodes") => labels(node, resource, &Value::Null, object),
        ("coordination.k8s.io", "leases") | ("storage.k8s.io", "csinodes") if name != node => {
            refuse(resource, name, "can only access node lease with the same name as the requesting node")
        }
        _ => Ok(()),
    }
}

/// Whether `node` may change the object in this way.
///
/// # Errors
/// 403 that says why not.
pub fn update(node: &str, resource: &Resource, old: &Value, new: &Value) -> Result<(), Status> {
    let name = meta::name(old);
    match (resource.group, resource.name) {
        ("", "pods") if is_on(node, old) && changed_labels(old, new).next().is_some() => {
            refuse(resource, name, &format!("node {node:?} cannot update labels through pod status"))
        }
        ("", "pods") => own_pod(node, resource, old, "update pod status for"),
        ("", "nodes") if name != node => {
            refuse(resource, name, &format!("node {node:?} is not allowed to modify node {name:?}"))
        }
        ("", "nodes") if meta::at(old, "/spec/taints") != meta::at(new, "/spec/taints") => {
            refuse(resource, name, &format!("node {node:?} is not allowed to modify taints"))
        }
        ("", "nodes") => labels(node, resource, old, new),
        _ => Ok(()),
    }
}

/// Whether `node` may delete or evict the pod.
///
/// # Errors
/// 403 that says why not.
pub fn delete(node: &str, resource: &Resource, object: &Value) -> Result<(), Status> {
    if (resource.group, resource.name) == ("", "pods") { own_pod(node, resource, object, "delete") } else { Ok(()) }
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
    match changed_labels(old, new).find(|key| key.contains(RESTRICTED)) {
        None => Ok(()),
        Some(key) => refuse(resource, node, &format!("node {node:?} is not allowed to modify labels: {key}")),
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
        assert!(create("n1", pods, &mine).is_err(), "it isn't the copy of a static pod");
        let mut relabelled = mine.clone();
        relabelled["metadata"]["labels"]["app"] = "bank".into();
        assert!(update("n1", pods, &mine, &relabelled).is_err(), "it would be sent another Service's requests");
        let mut mirror = mine;
        mirror["metadata"]["annotations"] = json!({"kubernetes.io/config.mirror": "x"});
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
