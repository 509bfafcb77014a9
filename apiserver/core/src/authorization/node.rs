//! The node authorizer: a node reads what the pods need that were given to it, and nothing of other nodes'.
//!
//! Problem. A node that is broken into holds credentials. They must not open the secrets of the whole cluster.
//! Idea.    Each pod names what it needs. A node may read an object as long as one of its pods names it.
//!
//! Invariants
//!   N1  What no pod of a node names, it can't read: secrets, config maps, claims, tokens of service accounts.
//!   N2  A count for each node and object is all that is kept: a pod that goes takes away what it added, read from the pod
//!       as it was.
//!
//! What else a node may do is written in the default role `system:node`.
//! Source: `plugin/pkg/auth/authorizer/node`, KEP-279, KEP-4601.

use std::collections::HashMap;
use std::sync::LazyLock;

use serde_json::Value;

use super::rbac::Rule;
use super::{Attributes, bootstrap};
use crate::meta;
use crate::sparse::Fields;
use crate::user::User;

const GROUP: &str = "system:nodes";
const USER: &str = "system:node:";
/// The namespace of nodes' leases.
pub(crate) const LEASES: &str = "kube-node-lease";

/// What all nodes may do.
static RULES: LazyLock<Vec<Rule>> = LazyLock::new(|| {
    let role = bootstrap::objects().into_iter().find(|object| meta::name(object) == "system:node");
    role.map_or_else(Vec::new, |role| Rule::all_of(&role))
});

/// Where a pod is; a small part of its bytes.
static PLACE: LazyLock<Fields> = LazyLock::new(|| Fields::at(&["/spec/nodeName"]));
/// What [`needs`] looks at.
static NEEDS: LazyLock<Fields> = LazyLock::new(|| {
    Fields::at(&[
        "/metadata/name",
        "/metadata/namespace",
        "/metadata/annotations",
        "/spec/nodeName",
        "/spec/serviceAccountName",
        "/spec/imagePullSecrets",
        "/spec/resourceClaims",
        "/spec/volumes",
        "/spec/initContainers",
        "/spec/containers",
        "/spec/ephemeralContainers",
        "/status/resourceClaimStatuses",
        "/status/extendedResourceClaimStatus",
    ])
});

/// The node whose user this is; `None` for everybody else.
pub fn name_of(user: &User) -> Option<&str> {
    let name = user.name.strip_prefix(USER).filter(|name| !name.is_empty())?;
    user.groups.iter().any(|group| group == GROUP).then_some(name)
}

/// What the pods of each node need.
#[derive(Debug, Default)]
pub struct Relations {
    /// By node, then by `RESOURCE/NAMESPACE/NAME`: how many of its pods name the object.
    needed: HashMap<String, HashMap<String, u32>>,
    /// Claims, as above, by the volume that is theirs.
    claims: HashMap<String, String>,
    /// Secrets, as above, by the volume that a node mounts with them. Few volumes have any.
    secrets: HashMap<String, Vec<String>>,
    /// The node of each attachment, slice of devices and request for a pod's certificate.
    nodes: HashMap<String, String>,
}

/// Whether a pod may have a node. Most that come and go have none yet, and looking for the word is ten times as fast as
/// decoding.
fn names_a_node(pod: &[u8]) -> bool {
    memchr::memmem::find(pod, b"\"nodeName\"").is_some()
}

/// Whether a pod has a field that names what it needs and that can change once it has a node.
fn may_need_more(pod: &[u8]) -> bool {
    ["ephemeralContainers", "ClaimStatus"].iter().any(|word| memchr::memmem::find(pod, word.as_bytes()).is_some())
}

fn node_of(pod: &[u8]) -> Option<String> {
    if !names_a_node(pod) {
        return None;
    }
    let node = PLACE.decode(pod).map(|pod| meta::text(&pod, "/spec/nodeName").to_owned());
    node.filter(|node| !node.is_empty())
}

impl Relations {
    /// Takes in a change of a pod: its bytes before and after, `None` where there is no pod.
    pub fn change_pod(&mut self, before: Option<&[u8]>, now: Option<&[u8]>) {
        // A pod that was just bound: one look tells its node and its needs.
        if !before.is_some_and(names_a_node) {
            if let Some(pod) = now.filter(|pod| names_a_node(pod)).and_then(|pod| NEEDS.decode(pod)) {
                self.add(meta::text(&pod, "/spec/nodeName"), &pod);
            }
            return;
        }
        let (was_on, is_on) = (before.and_then(node_of), now.and_then(node_of));
        if was_on == is_on && !before.into_iter().chain(now).any(may_need_more) {
            return;
        }
        let read = |pod: Option<&[u8]>| NEEDS.decode(pod?);
        if let (Some(node), Some(pod)) = (was_on, read(before)) {
            self.remove(&node, &pod);
        }
        if let (Some(node), Some(pod)) = (is_on, read(now)) {
            self.add(&node, &pod);
        }
    }

    fn add(&mut self, node: &str, pod: &Value) {
        if !node.is_empty() {
            let needed = self.needed.entry(node.to_owned()).or_default();
            needs(pod, |object| *needed.entry(object).or_default() += 1);
        }
    }

    fn remove(&mut self, node: &str, pod: &Value) {
        let Some(needed) = self.needed.get_mut(node) else { return };
        needs(pod, |object| {
            if let Some(count) = needed.get_mut(&object) {
                *count -= 1;
                if *count == 0 {
                    needed.remove(&object);
                }
            }
        });
        if needed.is_empty() {
            self.needed.remove(node);
        }
    }

    /// Takes in a PersistentVolume as it is now; `None` if it is gone.
    pub fn set_volume(&mut self, name: &str, volume: Option<&Value>) {
        let claim = volume.map(|volume| {
            let text = |part: &str| meta::text(volume, part);
            place("persistentvolumeclaims", text("/spec/claimRef/namespace"), text("/spec/claimRef/name"))
        });
        match claim {
            Some(claim) => self.claims.insert(name.to_owned(), claim),
            None => self.claims.remove(name),
        };
        let secrets = volume.map(secrets_of_volume).unwrap_or_default();
        if secrets.is_empty() {
            self.secrets.remove(name)
        } else {
            self.secrets.insert(name.to_owned(), secrets)
        };
    }

    /// Takes in the bytes of a VolumeAttachment, a ResourceSlice or a PodCertificateRequest; `None` if it is gone.
    pub fn set_placed(&mut self, resource: &str, namespace: &str, name: &str, now: Option<&[u8]>) {
        match now.and_then(node_of) {
            Some(node) => self.nodes.insert(place(resource, namespace, name), node),
            None => self.nodes.remove(&place(resource, namespace, name)),
        };
    }

    fn is_needed(&self, node: &str, wanted: &Attributes<'_>) -> bool {
        let by_pod = |object: &String| self.needed.get(node).is_some_and(|needed| needed.contains_key(object));
        let (object, is_mounted) = (place(wanted.resource, wanted.namespace, &wanted.name), |volume: &str| {
            self.claims.get(volume).is_some_and(by_pod)
        });
        match wanted.resource {
            _ if wanted.name.is_empty() => false,
            "persistentvolumes" => is_mounted(&wanted.name),
            "volumeattachments" | "resourceslices" => self.nodes.get(&object).is_some_and(|own| own == node),
            "podcertificaterequests" => self.nodes.get(&object).is_some_and(|own| own == node),
            "secrets" if !by_pod(&object) => {
                self.secrets.iter().any(|(volume, secrets)| secrets.contains(&object) && is_mounted(volume))
            }
            _ => by_pod(&object),
        }
    }

    /// Whether a node may do this.
    ///
    /// # Errors
    /// Why not, or nothing; somebody else may still allow it.
    pub fn allows(&self, node: &str, wanted: &Attributes<'_>) -> Result<(), String> {
        let (verb, sub) = (wanted.verb, wanted.subresource);
        let related = |allowed: bool, else_why: &str| match (allowed, self.is_needed(node, wanted)) {
            (true, true) => Ok(()),
            (true, false) => Err(format!("no relationship found between node '{node}' and this object")),
            (false, _) => Err(else_why.to_owned()),
        };
        let is_read = matches!(verb, "get" | "list" | "watch");
        match (wanted.group, wanted.resource) {
            ("", "secrets" | "configmaps") => {
                related(is_read && sub.is_empty(), "can only read resources of this type")
            }
            ("", "persistentvolumeclaims") if sub == "status" => {
                related(matches!(verb, "update" | "patch"), "can only get/update/patch this type")
            }
            ("", "persistentvolumeclaims" | "persistentvolumes")
            | ("resource.k8s.io", "resourceclaims")
            | ("storage.k8s.io", "volumeattachments") => {
                related(verb == "get" && sub.is_empty(), "can only get individual resources of this type")
            }
            ("", "serviceaccounts") => related(
                (verb, sub) == ("get", "") || (verb, sub) == ("create", "token"),
                "can only get service accounts and create tokens for them",
            ),
            ("", "pods") if sub.is_empty() && is_read && !wanted.name.is_empty() && wanted.of_node != node => {
                related(true, "")
            }
            ("", "pods") if sub.is_empty() && is_read && wanted.of_node != node => {
                Err("can only list/watch pods with spec.nodeName field selector".to_owned())
            }
            ("resource.k8s.io", "resourceslices") if verb == "create" || wanted.of_node == node => Ok(()),
            ("resource.k8s.io", "resourceslices") => related(
                !wanted.name.is_empty(),
                "can only list/watch/deletecollection resourceslices with nodeName field selector",
            ),
            // What it asks for is held against its pods when it is admitted.
            ("certificates.k8s.io", "podcertificaterequests") if sub.is_empty() && verb == "create" => Ok(()),
            ("certificates.k8s.io", "podcertificaterequests")
                if sub.is_empty() && is_read && wanted.of_node == node =>
            {
                Ok(())
            }
            ("certificates.k8s.io", "podcertificaterequests") => related(
                (verb, sub) == ("get", ""),
                "can only create, get, or list/watch with spec.nodeName field selector",
            ),
            ("", "nodes") if is_read && wanted.name != node => {
                Err(format!("node {node:?} cannot read {:?}, only its own Node object", wanted.name))
            }
            ("coordination.k8s.io", "leases") if wanted.namespace != LEASES => {
                Err(format!("can only access leases in the {LEASES:?} system namespace"))
            }
            ("coordination.k8s.io", "leases") | ("storage.k8s.io", "csinodes")
                if verb != "create" && wanted.name != node =>
            {
                Err("can only access the object with the same name as the requesting node".to_owned())
            }
            _ if RULES.iter().any(|rule| rule.allows(wanted)) => Ok(()),
            _ => Err(String::new()),
        }
    }
}

fn place(resource: &str, namespace: &str, name: &str) -> String {
    [resource, "/", namespace, "/", name].concat()
}

/// Names each object that a pod needs, itself among them, perhaps twice.
fn needs(pod: &Value, mut name_it: impl FnMut(String)) {
    let namespace = meta::namespace(pod);
    name_it(place("pods", namespace, meta::name(pod)));
    // A mirror of what runs anyway doesn't entitle its node to anything.
    if meta::string_map(pod, "/metadata/annotations").any(|(key, _)| key == "kubernetes.io/config.mirror") {
        return;
    }
    references(pod, |what, name| name_it(place(if what == PULL_SECRETS { "secrets" } else { what }, namespace, name)));
}

/// Those that a node mounts a PersistentVolume with. One that names no namespace is in the claim's.
fn secrets_of_volume(volume: &Value) -> Vec<String> {
    const REFERENCES: [&str; 5] = [
        "/spec/csi/nodeStageSecretRef",
        "/spec/csi/nodePublishSecretRef",
        "/spec/csi/nodeExpandSecretRef",
        "/spec/flexVolume/secretRef",
        "/spec/iscsi/secretRef",
    ];
    let of_share = ["/spec/azureFile/secretNamespace", "/spec/azureFile/secretName"].map(|at| meta::text(volume, at));
    let named = REFERENCES.iter().filter_map(|at| volume.pointer(at));
    let all = named.map(|it| [meta::text(it, "/namespace"), meta::text(it, "/name")]).chain([of_share]);
    let of_claim = meta::text(volume, "/spec/claimRef/namespace");
    all.filter(|[_, name]| !name.is_empty())
        .map(|[namespace, name]| place("secrets", if namespace.is_empty() { of_claim } else { namespace }, name))
        .collect()
}

/// What [`references`] calls secrets that containers don't get to see.
pub(crate) const PULL_SECRETS: &str = "imagePullSecrets";

/// Names the resource and the name of each object that a pod refers to.
pub(crate) fn references(pod: &Value, mut name_it: impl FnMut(&str, &str)) {
    let mut add = |resource: &str, name: &str| {
        if !name.is_empty() {
            name_it(resource, name);
        }
    };
    add("serviceaccounts", meta::text(pod, "/spec/serviceAccountName"));
    for secret in meta::items(pod, "/spec/imagePullSecrets") {
        add(PULL_SECRETS, meta::text(secret, "/name"));
    }
    for claim in meta::items(pod, "/spec/resourceClaims") {
        add("resourceclaims", meta::text(claim, "/resourceClaimName"));
    }
    for claim in meta::items(pod, "/status/resourceClaimStatuses") {
        add("resourceclaims", meta::text(claim, "/resourceClaimName"));
    }
    add("resourceclaims", meta::text(pod, "/status/extendedResourceClaimStatus/resourceClaimName"));
    for volume in meta::items(pod, "/spec/volumes") {
        if volume.get("ephemeral").is_some() {
            add("persistentvolumeclaims", &format!("{}-{}", meta::name(pod), meta::text(volume, "/name")));
        }
        add("persistentvolumeclaims", meta::text(volume, "/persistentVolumeClaim/claimName"));
        add("configmaps", meta::text(volume, "/configMap/name"));
        add("secrets", meta::text(volume, "/secret/secretName"));
        add("secrets", meta::text(volume, "/azureFile/secretName"));
        for source in meta::items(volume, "/projected/sources") {
            add("configmaps", meta::text(source, "/configMap/name"));
            add("secrets", meta::text(source, "/secret/name"));
        }
        for source in volume.as_object().into_iter().flat_map(|volume| volume.values()) {
            add("secrets", meta::text(source, "/secretRef/name"));
            add("secrets", meta::text(source, "/nodePublishSecretRef/name"));
        }
    }
    let lists = ["/spec/initContainers", "/spec/containers", "/spec/ephemeralContainers"];
    for container in lists.into_iter().flat_map(|list| meta::items(pod, list)) {
        for variable in meta::items(container, "/env") {
            add("configmaps", meta::text(variable, "/valueFrom/configMapKeyRef/name"));
            add("secrets", meta::text(variable, "/valueFrom/secretKeyRef/name"));
        }
        for source in meta::items(container, "/envFrom") {
            add("configmaps", meta::text(source, "/configMapRef/name"));
            add("secrets", meta::text(source, "/secretRef/name"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn pod(node: &str) -> Vec<u8> {
        json!({"metadata": {"name": "p", "namespace": "a"}, "spec": {"nodeName": node, "serviceAccountName": "robot",
            "volumes": [{"name": "v", "secret": {"secretName": "tls"}}, {"name": "d", "persistentVolumeClaim": {"claimName": "data"}}],
            "containers": [{"name": "c", "envFrom": [{"configMapRef": {"name": "settings"}}]}]}})
        .to_string()
        .into_bytes()
    }

    fn wants<'a>(verb: &'a str, resource: &'a str, name: &'a str) -> Attributes<'a> {
        let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
        Attributes { verb, resource, subresource, namespace: "a", name: name.into(), ..Attributes::default() }
    }

    /// N1, N2.
    #[test]
    fn a_node_reads_what_its_pods_need_while_they_are_there() {
        let mut relations = Relations::default();
        relations.change_pod(None, Some(&pod("")));
        relations.change_pod(Some(&pod("")), Some(&pod("n1")));
        relations.set_volume("pv", Some(&json!({"spec": {"claimRef": {"namespace": "a", "name": "data"}}})));
        let needed = [
            wants("get", "secrets", "tls"),
            wants("watch", "configmaps", "settings"),
            wants("get", "persistentvolumeclaims", "data"),
            Attributes { namespace: "", ..wants("get", "persistentvolumes", "pv") },
            wants("create", "serviceaccounts/token", "robot"),
            wants("get", "pods", "p"),
        ];
        for wanted in &needed {
            assert_eq!(relations.allows("n1", wanted), Ok(()), "{wanted:?}");
            assert!(relations.allows("n2", wanted).is_err(), "{wanted:?}");
        }
        assert!(relations.allows("n1", &wants("list", "secrets", "")).is_err());
        assert!(relations.allows("n1", &wants("update", "secrets", "tls")).is_err());
        relations.change_pod(Some(&pod("n1")), None);
        assert!(needed.iter().all(|wanted| relations.allows("n1", wanted).is_err()));
        assert!(relations.needed.is_empty());
    }

    /// N2, when somebody debugs a pod.
    #[test]
    fn an_ephemeral_container_needs_more() {
        let mut debugged: Value = serde_json::from_slice(&pod("n1")).unwrap();
        debugged["spec"]["ephemeralContainers"] = json!([{"name": "e", "envFrom": [{"secretRef": {"name": "late"}}]}]);
        let (mut relations, debugged) = (Relations::default(), debugged.to_string().into_bytes());
        relations.change_pod(None, Some(&pod("n1")));
        relations.change_pod(Some(&pod("n1")), Some(&debugged));
        assert_eq!(relations.allows("n1", &wants("get", "secrets", "late")), Ok(()));
        relations.change_pod(Some(&debugged), None);
        assert!(relations.needed.is_empty());
    }

    #[test]
    fn a_node_sees_itself_its_lease_and_its_pods() {
        let relations = Relations::default();
        let allows = |wanted: Attributes<'_>| relations.allows("n1", &wanted).is_ok();
        assert!(allows(wants("get", "nodes", "n1")) && !allows(wants("get", "nodes", "n2")));
        assert!(allows(wants("patch", "nodes/status", "n1")) && !allows(wants("list", "nodes", "")));
        assert!(allows(Attributes { of_node: "n1".into(), ..wants("watch", "pods", "") }));
        assert!(!allows(wants("watch", "pods", "")));
        let lease =
            |namespace, name| Attributes { group: "coordination.k8s.io", namespace, ..wants("patch", "leases", name) };
        assert!(allows(lease("kube-node-lease", "n1")) && !allows(lease("kube-node-lease", "n2")));
        assert!(!allows(lease("kube-system", "n1")));
        assert!(!allows(wants("delete", "services", "s")));
    }

    #[test]
    fn a_node_is_known_by_its_name_and_its_group() {
        let group = ["system:nodes".to_owned()];
        assert_eq!(name_of(&User::authenticated("system:node:n1", group.clone())), Some("n1"));
        assert_eq!(name_of(&User::authenticated("system:node:n1", [])), None);
        assert_eq!(name_of(&User::authenticated("system:node:", group)), None);
    }
}
