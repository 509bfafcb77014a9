//! From a pod's claim to a place on the node: whether the claim has its volume, and whether this node reaches it.
//!
//! Source: kubelet `volumemanager/populator` (`createVolumeSpec`), component-helpers `scheduling/corev1/nodeaffinity`.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    FlexPersistentVolumeSource, HostPathVolumeSource, NFSVolumeSource, NodeSelectorRequirement, PersistentVolume,
    PersistentVolumeClaim, Pod, Volume,
};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

pub use volume_plugins::{inline, is_read_only};

use crate::csi::{Wanted, is_block};
use crate::disks::Disk;
use crate::resources::units;

/// What is said of `gitRepo`, `rbd`, `cephfs`, `glusterfs` and their like.
pub const DROPPED: &str = "no volume plugin matched: Kubernetes has dropped this kind of volume, use a CSI driver";

/// Where a volume is that outlives its pods.
#[derive(Debug, Clone, PartialEq)]
pub enum Source {
    /// A path of the node, as the administrator says.
    Host(HostPathVolumeSource),
    /// A disk; of a local one only the node knows whether it is a mere folder.
    Disk(Disk),
    /// What a program of the node mounts.
    Flex(FlexPersistentVolumeSource),
    /// What a server exports, and the options of its mount.
    Nfs(NFSVolumeSource, Vec<String>),
    /// What a storage driver has.
    Driver(Box<Wanted>),
}

/// The claim that a volume of a pod stands for.
pub fn claim_of(pod: &Pod, volume: &Volume) -> Option<String> {
    let own = || format!("{}-{}", pod.metadata.name.as_deref().unwrap_or_default(), volume.name);
    let claim = volume.persistent_volume_claim.as_ref().map(|source| source.claim_name.clone());
    claim.or_else(|| volume.ephemeral.as_ref().map(|_| own()))
}

/// The name of a claim's volume.
///
/// # Errors
/// Why the pod can't have it yet, or at all.
pub fn volume_of<'a>(pod: &Pod, volume: &Volume, claim: &'a PersistentVolumeClaim) -> Result<&'a str, String> {
    let owners = claim.metadata.owner_references.iter().flatten();
    let is_own = owners
        .filter(|owner| owner.controller == Some(true))
        .any(|owner| Some(&owner.uid) == pod.metadata.uid.as_ref());
    if volume.ephemeral.is_some() && !is_own {
        let [namespace, claim, pod] = [&pod.metadata.namespace, &claim.metadata.name, &pod.metadata.name]
            .map(|name| name.as_deref().unwrap_or_default());
        return Err(format!("PVC {namespace}/{claim} was not created for pod {namespace}/{pod} (pod is not owner)"));
    }
    if claim.metadata.deletion_timestamp.is_some() {
        return Err("PVC is being deleted".to_owned());
    }
    let is_bound = claim.status.as_ref().and_then(|status| status.phase.as_deref()) == Some("Bound");
    let volume = claim.spec.as_ref().and_then(|spec| spec.volume_name.as_deref()).filter(|name| !name.is_empty());
    volume.filter(|_| is_bound).ok_or_else(|| "PVC is not bound".to_owned())
}

/// Whether a pod asks for a volume as what it is: a folder to mount, or a device.
///
/// # Errors
/// That one of its containers asks for the other.
pub fn is_asked_rightly(pod: &Pod, name: &str, volume: &PersistentVolume) -> Result<(), String> {
    let spec = pod.spec.iter();
    let mut all = spec.flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()));
    let (mode, other) = if is_block(volume) { ("Block", "volumeMounts") } else { ("Filesystem", "volumeDevices") };
    let asks_for_other = all.any(|container| match is_block(volume) {
        true => container.volume_mounts.iter().flatten().any(|mount| mount.name == name),
        false => container.volume_devices.iter().flatten().any(|device| device.name == name),
    });
    if asks_for_other {
        Err(format!("volume {name} has volumeMode {mode}, but is specified in {other}"))
    } else {
        Ok(())
    }
}

/// The size of a volume that has grown, if its claim doesn't know it yet: what is on it must be told.
pub fn grown<'a>(claim: &PersistentVolumeClaim, volume: &'a PersistentVolume) -> Option<&'a Quantity> {
    let known = units(claim.status.as_ref()?.capacity.as_ref()?.get("storage")?);
    volume.spec.as_ref()?.capacity.as_ref()?.get("storage").filter(|size| units(size) > known)
}

/// Whether a volume is a claim's, and a node with these labels reaches it.
///
/// # Errors
/// Why the node can't have it.
pub fn is_reached(
    claim: &PersistentVolumeClaim,
    volume: &PersistentVolume,
    labels: &BTreeMap<String, String>,
) -> Result<(), String> {
    let name = volume.metadata.name.as_deref().unwrap_or_default();
    let spec = volume.spec.clone().unwrap_or_default();
    if spec.claim_ref.and_then(|reference| reference.uid) != claim.metadata.uid {
        return Err(format!("volume {name:?} is bound to another claim"));
    }
    let terms = spec.node_affinity.and_then(|affinity| affinity.required).map(|required| required.node_selector_terms);
    // Fields name the node itself; whoever bound the pod saw to that.
    let is_here = |terms: &Vec<k8s_openapi::api::core::v1::NodeSelectorTerm>| {
        terms.iter().any(|term| term.match_expressions.iter().flatten().all(|one| matches(one, labels)))
    };
    if terms.is_some_and(|terms| !is_here(&terms)) {
        return Err(format!("volume {name:?} can't be reached from this node: no matching NodeSelectorTerms"));
    }
    Ok(())
}

/// Where a volume is, for a pod of this namespace.
///
/// # Errors
/// That no node can have it.
pub fn source(volume: &PersistentVolume, namespace: &str) -> Result<Source, String> {
    let of_driver = || Wanted::of_claim(volume, false).map(|wanted| Source::Driver(Box::new(wanted)));
    if let Some(source) = Disk::of(volume, namespace).map(Source::Disk).or_else(of_driver) {
        return Ok(source);
    }
    let spec = volume.spec.clone().unwrap_or_default();
    match (spec.host_path, spec.nfs, spec.flex_volume) {
        (None, None, None) => Err(DROPPED.to_owned()),
        _ if is_block(volume) => Err("a volume of this kind can't be a block device".to_owned()),
        (Some(host), ..) => Ok(Source::Host(host)),
        (_, Some(export), _) => Ok(Source::Nfs(export, spec.mount_options.unwrap_or_default())),
        (.., Some(source)) => Ok(Source::Flex(source)),
    }
}

fn matches(wanted: &NodeSelectorRequirement, labels: &BTreeMap<String, String>) -> bool {
    let value = labels.get(&wanted.key);
    let values = wanted.values.as_deref().unwrap_or_default();
    let number = |text: &String| text.parse::<i64>().ok();
    let compared = value.and_then(number).zip(values.first().and_then(number));
    match wanted.operator.as_str() {
        "In" => value.is_some_and(|value| values.contains(value)),
        "NotIn" => value.is_none_or(|value| !values.contains(value)),
        "Exists" => value.is_some(),
        "DoesNotExist" => value.is_none(),
        "Gt" => compared.is_some_and(|(own, bound)| own > bound),
        "Lt" => compared.is_some_and(|(own, bound)| own < bound),
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, from_value, json};

    fn claim(phase: &str) -> PersistentVolumeClaim {
        from_value(
            json!({"metadata": {"name": "p-v", "uid": "cu"}, "spec": {"volumeName": "pv"}, "status": {"phase": phase}}),
        )
        .expect("a claim")
    }

    #[test]
    fn a_claim_is_mounted_once_it_is_bound() {
        let pod: Pod = from_value(json!({"metadata": {"name": "p", "uid": "pu"}})).expect("a pod");
        let volume = |source: Value| -> Volume { from_value(source).expect("a volume") };
        let named = volume(json!({"name": "v", "persistentVolumeClaim": {"claimName": "p-v"}}));
        assert_eq!(claim_of(&pod, &named).as_deref(), Some("p-v"));
        assert_eq!(volume_of(&pod, &named, &claim("Bound")), Ok("pv"));
        assert!(volume_of(&pod, &named, &claim("Pending")).is_err());
        let own = volume(json!({"name": "v", "ephemeral": {}}));
        assert_eq!(claim_of(&pod, &own).as_deref(), Some("p-v"));
        assert!(volume_of(&pod, &own, &claim("Bound")).is_err(), "somebody else made it");
        assert_eq!(claim_of(&pod, &volume(json!({"name": "v", "emptyDir": {}}))), None);
    }

    #[test]
    fn a_device_is_no_folder() {
        let pod = |field: &str| -> Pod {
            let container = json!({"name": "c", field: [{"name": "v", "mountPath": "/v", "devicePath": "/dev/v"}]});
            from_value(json!({"spec": {"containers": [container]}})).expect("a pod")
        };
        let volume = |mode: &str| from_value(json!({"spec": {"volumeMode": mode}})).expect("a volume");
        assert_eq!(is_asked_rightly(&pod("volumeDevices"), "v", &volume("Block")), Ok(()));
        assert_eq!(is_asked_rightly(&pod("volumeMounts"), "v", &volume("Filesystem")), Ok(()));
        let refused = is_asked_rightly(&pod("volumeMounts"), "v", &volume("Block")).expect_err("a device");
        assert_eq!(refused, "volume v has volumeMode Block, but is specified in volumeMounts");
        assert!(is_asked_rightly(&pod("volumeDevices"), "v", &volume("Filesystem")).is_err());
    }

    #[test]
    fn a_volume_is_mounted_where_it_is() {
        let labels = BTreeMap::from([("host".to_owned(), "a".to_owned())]);
        let volume = |uid: &str, operator: &str, of: Value| {
            let term = json!({"matchExpressions": [{"key": "host", "operator": operator, "values": ["a"]}]});
            let mut spec =
                json!({"claimRef": {"uid": uid}, "nodeAffinity": {"required": {"nodeSelectorTerms": [term]}}});
            spec.as_object_mut().expect("a map").extend(of.as_object().expect("a map").clone());
            let volume = from_value(json!({"metadata": {"name": "pv"}, "spec": spec})).expect("a volume");
            is_reached(&claim("Bound"), &volume, &labels).and_then(|()| source(&volume, "ns"))
        };
        let local = json!({"local": {"path": "/data"}});
        assert!(matches!(volume("cu", "In", local.clone()), Ok(Source::Disk(Disk { fs_type: Some(_), .. }))));
        assert!(
            matches!(volume("cu", "Exists", json!({"hostPath": {"path": "/x"}})), Ok(Source::Host(host)) if host.path == "/x")
        );
        let device = volume("cu", "In", json!({"local": {"path": "/dev/x"}, "volumeMode": "Block"}));
        assert!(matches!(device, Ok(Source::Disk(Disk { fs_type: None, .. }))));
        for (uid, operator, of, why) in [
            ("other", "In", local.clone(), "another claim"),
            ("cu", "NotIn", local, "can't be reached"),
            ("cu", "In", json!({"flocker": {}}), "has dropped"),
            ("cu", "In", json!({"hostPath": {"path": "/dev/x"}, "volumeMode": "Block"}), "can't be a block device"),
        ] {
            let refused = volume(uid, operator, of).expect_err(why);
            assert!(refused.contains(why), "{refused}");
        }
    }
}
