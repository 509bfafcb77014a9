//! Pods that a node runs by files of its own, and what stands for them in the API.
//!
//! ```text
//!   file ──own──► pod, run by this node whatever the API says
//!                  └──mirror──► object in the API: shows the pod's status; deleted, it comes back
//! ```
//! Source: kubelet `config/common.go` (`applyDefaults`), `pod/mirror_client.go`.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Pod, PodSpec, PodStatus, Toleration};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use sha2::{Digest as _, Sha256};

/// Says which version of which file a pod is of.
const HASH: &str = "kubernetes.io/config.hash";
const SEEN: &str = "kubernetes.io/config.seen";
const SOURCE: &str = "kubernetes.io/config.source";
/// The same hash, on what only stands for the pod.
const MIRROR: &str = "kubernetes.io/config.mirror";
/// Characters of a UID.
const UID_LENGTH: usize = 32;

/// Makes a file's pod this node's own.
///
/// # Errors
/// What such a pod can't have: it runs without the API.
pub fn own(mut pod: Pod, file: &str, text: &str, node: &str) -> Result<Pod, String> {
    let name = pod.metadata.name.clone().filter(|name| !name.is_empty()).ok_or("it has no name")?;
    let spec = pod.spec.as_mut().ok_or("it has no spec")?;
    if let Some(what) = reference(spec) {
        return Err(format!("a pod of a file can't refer to {what}"));
    }
    spec.node_name = Some(node.to_owned());
    for container in spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten()) {
        let policy = if is_latest(container.image.as_deref().unwrap_or_default()) { "Always" } else { "IfNotPresent" };
        container.image_pull_policy.get_or_insert_with(|| policy.to_owned());
    }
    // No taint drives it away.
    let tolerates = Toleration {
        operator: Some("Exists".to_owned()),
        effect: Some("NoExecute".to_owned()),
        ..Toleration::default()
    };
    spec.tolerations.get_or_insert_default().push(tolerates);
    let digest =
        Sha256::new().chain_update(node).chain_update("\n").chain_update(file).chain_update("\n").chain_update(text);
    let mut uid = format!("{:x}", digest.finalize());
    uid.truncate(UID_LENGTH);
    let metadata = &mut pod.metadata;
    metadata.name = Some(format!("{name}-{}", node.to_lowercase()));
    metadata.namespace.get_or_insert_with(|| "default".to_owned());
    let notes = metadata.annotations.get_or_insert_default();
    notes.insert(HASH.to_owned(), uid.clone());
    notes.insert(SOURCE.to_owned(), "file".to_owned());
    metadata.uid = Some(uid);
    pod.status = None;
    Ok(pod)
}

/// Whether an image's name says nothing of its version, which the API would see to. Source: `SetDefaults_Container`.
fn is_latest(image: &str) -> bool {
    let last = image.rsplit('/').next().unwrap_or_default();
    !last.contains(':') || last.split('@').next().is_some_and(|tagged| tagged.ends_with(":latest"))
}

/// The first kind of object of the API that a spec needs.
fn reference(spec: &PodSpec) -> Option<&'static str> {
    if spec.service_account_name.as_ref().is_some_and(|name| !name.is_empty()) {
        return Some("a service account");
    }
    if spec.resource_claims.as_ref().is_some_and(|claims| !claims.is_empty()) {
        return Some("devices");
    }
    let volumes = spec.volumes.iter().flatten();
    let claims = volumes.clone().any(|one| one.persistent_volume_claim.is_some() || one.ephemeral.is_some());
    let objects =
        volumes.clone().any(|one| one.config_map.is_some() || one.secret.is_some() || one.projected.is_some());
    let containers = || spec.init_containers.iter().flatten().chain(&spec.containers);
    let is_taken_from = |one: &k8s_openapi::api::core::v1::Container| {
        let sources = one.env.iter().flatten().filter_map(|variable| variable.value_from.as_ref());
        let by_key = sources.clone().any(|one| one.config_map_key_ref.is_some() || one.secret_key_ref.is_some());
        by_key || one.env_from.as_ref().is_some_and(|sources| !sources.is_empty())
    };
    match (claims, objects || containers().any(is_taken_from)) {
        (true, _) => Some("a claim"),
        (_, true) => Some("config maps and secrets"),
        _ => None,
    }
}

/// The same file came back while its pod was ending, of which `last` was said: if all its containers restart, they go on counting.
pub fn resume(pod: &mut Pod, last: PodStatus) {
    let Some(spec) = &pod.spec else { return };
    let all = spec.init_containers.iter().flatten().chain(&spec.containers);
    let mut policies = all.filter_map(|one| one.restart_policy.as_ref()).chain(&spec.restart_policy);
    if policies.all(|policy| policy == "Always") {
        let [container_statuses, init_container_statuses] = [last.container_statuses, last.init_container_statuses]
            .map(|all| Some(all?.into_iter().filter(|one| one.container_id.is_some()).collect()));
        pod.status = Some(PodStatus { container_statuses, init_container_statuses, ..PodStatus::default() });
    }
}

/// A pod's annotations as its containers see them: with where it came from, and when.
pub fn annotations(pod: &Pod) -> BTreeMap<String, String> {
    let mut all = pod.metadata.annotations.clone().unwrap_or_default();
    all.extend([SOURCE, SEEN].into_iter().filter_map(|key| Some((key.to_owned(), annotation(pod, key)?))));
    all
}

/// One of [`annotations`], without a copy of the others: a pod may ask for each of thousands.
pub fn annotation(pod: &Pod, key: &str) -> Option<String> {
    let own = || pod.metadata.annotations.as_ref()?.get(key).cloned();
    match key {
        SOURCE => own().or_else(|| Some("api".to_owned())),
        SEEN => pod.metadata.creation_timestamp.as_ref().map(|at| format!("{:.9}", at.0)).or_else(own),
        _ => own(),
    }
}

/// Whether a pod is a file's.
pub fn is_own(pod: &Pod) -> bool {
    let notes = pod.metadata.annotations.as_ref();
    notes.is_some_and(|notes| notes.get(SOURCE).is_some_and(|source| source == "file") && !notes.contains_key(MIRROR))
}

/// What comes from the API is no file's, whatever its author says: such a pod needs no network policy, and displaces others.
pub fn disown(object: &mut Pod) {
    if let Some(notes) = &mut object.metadata.annotations {
        notes.remove(SOURCE);
    }
}

/// The UID of the pod that an object of the API stands for.
pub fn mirrored(object: &Pod) -> Option<&str> {
    object.metadata.annotations.as_ref()?.get(MIRROR).map(String::as_str)
}

/// What is to stand for a pod in the API, as long as there is its node.
pub fn mirror(pod: &Pod, node: &OwnerReference) -> Pod {
    let mut object = pod.clone();
    let uid = object.metadata.uid.take().unwrap_or_default();
    object.metadata.annotations.get_or_insert_default().insert(MIRROR.to_owned(), uid);
    object.metadata.owner_references = Some(vec![node.clone()]);
    object.status = None;
    object
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_object_of_the_api_passes_for_a_files_pod() {
        let mut pod = Pod::default();
        pod.metadata.annotations = Some([(SOURCE.to_owned(), "file".to_owned())].into());
        assert!(is_own(&pod));
        disown(&mut pod);
        assert!(!is_own(&pod));
    }

    #[test]
    fn an_image_without_a_version_is_pulled_each_time() {
        let images = ["web", "host:5000/web", "web:latest", "web:1", "web@sha256:0"];
        assert_eq!(images.map(is_latest), [true, true, true, false, false]);
    }
    use serde_json::{Value, from_value, json};

    fn read(spec: Value, text: &str) -> Result<Pod, String> {
        own(from_value(json!({"metadata": {"name": "p"}, "spec": spec})).expect("a pod"), "p.yaml", text, "Node1")
    }

    #[test]
    fn a_files_pod_is_another_when_the_file_changes() {
        let (one, same, other) = (
            read(json!({"containers": []}), "1"),
            read(json!({"containers": []}), "1"),
            read(json!({"containers": []}), "2"),
        );
        let (one, other) = (one.expect("a pod"), other.expect("a pod"));
        assert_eq!(Ok(&one), same.as_ref());
        assert_ne!(one.metadata.uid, other.metadata.uid);
        assert_eq!(
            (one.metadata.name.as_deref(), one.metadata.namespace.as_deref()),
            (Some("p-node1"), Some("default"))
        );
        let mirror = mirror(&one, &OwnerReference { kind: "Node".to_owned(), ..OwnerReference::default() });
        assert_eq!(mirrored(&mirror), one.metadata.uid.as_deref());
        assert!(is_own(&one) && !is_own(&mirror) && mirrored(&one).is_none() && mirror.metadata.uid.is_none());
    }

    #[test]
    fn a_files_pod_needs_nothing_of_the_api() {
        for (spec, what) in [
            (json!({"containers": [], "serviceAccountName": "a"}), "service account"),
            (json!({"containers": [], "volumes": [{"name": "v", "secret": {"secretName": "s"}}]}), "secrets"),
            (
                json!({"containers": [], "volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "c"}}]}),
                "claim",
            ),
            (json!({"containers": [{"name": "c", "envFrom": [{"configMapRef": {"name": "m"}}]}]}), "config maps"),
        ] {
            let refused = read(spec, "").expect_err(what);
            assert!(refused.contains(what), "{refused}");
        }
    }
}
