//! What a storage driver is told of a volume.
//!
//! Source: kubelet `pkg/volume/csi` (`csi_mounter.go`, `csi_client.go`, `csi_attacher.go`); CSI 1.9.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{CSIPersistentVolumeSource, PersistentVolume, Pod, SecretReference, Volume};
use k8s_openapi::api::storage::v1::CSIDriver;
use sha2::{Digest as _, Sha256};
pub use volume_plugins::Attachable;

/// What is said of a volume that isn't attached because its node has as many as it can. Source: KEP-4876.
pub const NO_ROOM: &str = "Node has reached its volume attachment limit, rejecting pod";

/// How a volume is used, by CSI's names and numbers (`VolumeCapability.AccessMode.Mode`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(i32)]
pub enum Mode {
    /// One node writes.
    SingleNodeWriter = 1,
    /// Many nodes read.
    MultiNodeReaderOnly = 3,
    /// Many nodes write.
    MultiNodeMultiWriter = 5,
    /// One pod writes.
    SingleNodeSingleWriter = 6,
    /// Many pods of one node write.
    SingleNodeMultiWriter = 7,
}

/// A volume as its driver knows it.
#[derive(Debug, Clone, PartialEq)]
pub struct Wanted {
    /// The driver's name.
    pub driver: String,
    /// The volume's name among the driver's.
    pub handle: String,
    /// The file system; empty: the driver's choice.
    pub fs_type: String,
    /// Options of the mount.
    pub mount_flags: Vec<String>,
    /// What its maker said of it.
    pub attributes: BTreeMap<String, String>,
    /// Whether nobody writes.
    pub read_only: bool,
    /// Its access modes; drivers are told the first.
    access: Vec<String>,
    /// Whether it comes and goes with its pod.
    pub is_ephemeral: bool,
    /// Whether containers get the device itself, without a file system on it.
    pub is_block: bool,
    /// Secrets to stage it with, and to publish it with: namespace and name.
    pub secrets: [Option<(String, String)>; 2],
    /// The one to expand it with.
    pub expand_secret: Option<(String, String)>,
}

/// Whether containers get a volume's device itself.
pub fn is_block(volume: &PersistentVolume) -> bool {
    volume.spec.as_ref().and_then(|spec| spec.volume_mode.as_deref()) == Some("Block")
}

impl Wanted {
    /// A claim's volume; `None` if no driver has it.
    pub fn of_claim(volume: &PersistentVolume, read_only: bool) -> Option<Self> {
        let spec = volume.spec.as_ref()?;
        let CSIPersistentVolumeSource {
            driver,
            volume_handle,
            fs_type,
            volume_attributes,
            read_only: never_written,
            node_stage_secret_ref,
            node_publish_secret_ref,
            node_expand_secret_ref,
            ..
        } = volume_plugins::csi(volume)?;
        let place = |secret: Option<SecretReference>| Some((secret.as_ref()?.namespace.clone()?, secret?.name?));
        Some(Self {
            driver,
            handle: volume_handle,
            fs_type: fs_type.unwrap_or_default(),
            mount_flags: spec.mount_options.clone().unwrap_or_default(),
            attributes: volume_attributes.unwrap_or_default(),
            read_only: read_only || never_written == Some(true),
            access: spec.access_modes.clone().unwrap_or_default(),
            is_ephemeral: false,
            is_block: is_block(volume),
            secrets: [place(node_stage_secret_ref), place(node_publish_secret_ref)],
            expand_secret: place(node_expand_secret_ref),
        })
    }

    /// A volume that a pod names itself; `None` if it is of another kind.
    pub fn of_pod(pod: &Pod, volume: &Volume) -> Option<Self> {
        let source = volume.csi.clone()?;
        let namespace = pod.metadata.namespace.clone().unwrap_or_default();
        let uid = pod.metadata.uid.as_deref().unwrap_or_default();
        Some(Self {
            driver: source.driver,
            // As kubelet names them: some drivers work that out for themselves.
            handle: format!("csi-{:x}", Sha256::digest(format!("{uid}{}", volume.name))),
            fs_type: source.fs_type.unwrap_or_default(),
            mount_flags: Vec::new(),
            attributes: source.volume_attributes.unwrap_or_default(),
            read_only: source.read_only == Some(true),
            access: vec!["ReadWriteOnce".to_owned()],
            is_ephemeral: true,
            is_block: false,
            secrets: [None, source.node_publish_secret_ref.map(|secret| (namespace, secret.name))],
            expand_secret: None,
        })
    }

    /// Whether its driver has volumes of this kind. Whoever may make pods chooses all that is said of one that a pod names itself, so
    /// a driver has to offer that.
    ///
    /// # Errors
    /// That it hasn't.
    pub fn is_offered_by(&self, driver: Option<&CSIDriver>) -> Result<(), String> {
        let wanted = if self.is_ephemeral { "Ephemeral" } else { "Persistent" };
        let modes = driver.and_then(|driver| driver.spec.volume_lifecycle_modes.as_deref()).unwrap_or_default();
        if modes.iter().any(|mode| mode == wanted) || modes.is_empty() && !self.is_ephemeral {
            return Ok(());
        }
        Err(format!("volume mode {wanted:?} not supported by driver {} (only supports {modes:?})", self.driver))
    }

    /// How it is used; drivers that can tell pods of one node apart are told more.
    pub fn mode(&self, tells_pods_apart: bool) -> Mode {
        match (self.access.first().map_or("", String::as_str), tells_pods_apart) {
            ("ReadOnlyMany", _) => Mode::MultiNodeReaderOnly,
            ("ReadWriteMany", _) => Mode::MultiNodeMultiWriter,
            ("ReadWriteOncePod", true) => Mode::SingleNodeSingleWriter,
            (_, true) => Mode::SingleNodeMultiWriter,
            (_, false) => Mode::SingleNodeWriter,
        }
    }

    /// What its driver is told when a pod gets it: what is known of the volume and, if the driver asks for that, of the pod.
    pub fn context(&self, pod: &Pod, driver: Option<&CSIDriver>) -> BTreeMap<String, String> {
        let mut context = self.attributes.clone();
        if driver.is_some_and(|driver| driver.spec.pod_info_on_mount == Some(true)) {
            let account = pod.spec.as_ref().and_then(|spec| spec.service_account_name.clone());
            let facts = [
                ("pod.name", pod.metadata.name.clone()),
                ("pod.namespace", pod.metadata.namespace.clone()),
                ("pod.uid", pod.metadata.uid.clone()),
                ("serviceAccount.name", account),
                ("ephemeral", Some(self.is_ephemeral.to_string())),
            ];
            let named =
                |(key, value): (&str, Option<String>)| (format!("csi.storage.k8s.io/{key}"), value.unwrap_or_default());
            context.extend(facts.map(named));
        }
        context
    }

    /// Whether the node gives the volume's files to a pod's `fsGroup`, as the driver can't.
    pub fn is_given_to_group(&self, driver: Option<&CSIDriver>) -> bool {
        match driver.and_then(|driver| driver.spec.fs_group_policy.as_deref()) {
            _ if self.is_block => false,
            Some("None") => false,
            Some("File") => true,
            // Where several nodes write, files have owners already.
            _ => !self.fs_type.is_empty() && self.access.iter().any(|mode| mode.starts_with("ReadWriteOnce")),
        }
    }
}

/// Whether somebody must attach the driver's volumes to a node before it can mount them.
pub fn needs_attachment(driver: Option<&CSIDriver>) -> bool {
    driver.is_none_or(|driver| driver.spec.attach_required != Some(false))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, from_value, json};

    fn volume(modes: Value) -> Wanted {
        let source = json!({"driver": "d", "volumeHandle": "h", "fsType": "ext4", "volumeAttributes": {"a": "b"},
            "nodeStageSecretRef": {"namespace": "ns", "name": "s"}});
        let volume =
            json!({"metadata": {"name": "v"}, "spec": {"accessModes": modes, "csi": source, "mountOptions": ["ro"]}});
        Wanted::of_claim(&from_value(volume).expect("a volume"), false).expect("a driver's")
    }

    #[test]
    fn a_volume_is_described_as_its_object_has_it() {
        let wanted = volume(json!(["ReadWriteOnce", "ReadOnlyMany"]));
        assert_eq!((wanted.handle.as_str(), wanted.mount_flags.as_slice()), ("h", &["ro".to_owned()][..]));
        assert_eq!(wanted.secrets, [Some(("ns".to_owned(), "s".to_owned())), None]);
        assert_eq!(
            [false, true].map(|apart| wanted.mode(apart)),
            [Mode::SingleNodeWriter, Mode::SingleNodeMultiWriter]
        );
        assert_eq!(volume(json!(["ReadWriteMany"])).mode(true), Mode::MultiNodeMultiWriter);
        assert_eq!(volume(json!(["ReadWriteOncePod"])).mode(true), Mode::SingleNodeSingleWriter);
        let local =
            from_value(json!({"metadata": {"name": "v"}, "spec": {"local": {"path": "/x"}}})).expect("a volume");
        assert_eq!(Wanted::of_claim(&local, false), None);
        let raw = json!({"metadata": {}, "spec": {"volumeMode": "Block", "csi": {"driver": "d", "volumeHandle": "h"}}});
        let raw = Wanted::of_claim(&from_value(raw).expect("a volume"), false).expect("a driver's");
        assert!(raw.is_block && !volume(json!([])).is_block);
    }

    #[test]
    fn a_driver_is_told_of_the_pod_if_it_asks() {
        let pod: Pod = from_value(json!({"metadata": {"name": "p", "namespace": "ns", "uid": "u"}})).expect("a pod");
        let inline = from_value(json!({"name": "v", "csi": {"driver": "d", "readOnly": true}})).expect("a volume");
        let wanted = Wanted::of_pod(&pod, &inline).expect("a driver's");
        assert!(wanted.read_only && wanted.context(&pod, None).is_empty());
        assert_eq!(wanted.handle, "csi-e6184ce10e266134fdcfa401e8f1a95005bcd4f18d16b62b757323e2833fe9a9");
        let driver =
            |spec: Value| -> CSIDriver { from_value(json!({"metadata": {}, "spec": spec})).expect("a driver") };
        let curious = driver(json!({"podInfoOnMount": true, "attachRequired": false}));
        let told = wanted.context(&pod, Some(&curious));
        assert_eq!(
            (told["csi.storage.k8s.io/pod.name"].as_str(), told["csi.storage.k8s.io/ephemeral"].as_str()),
            ("p", "true")
        );
        let inline = driver(json!({"volumeLifecycleModes": ["Ephemeral"]}));
        let offered =
            |wanted: &Wanted| [None, Some(&curious), Some(&inline)].map(|by| wanted.is_offered_by(by).is_ok());
        assert_eq!([offered(&wanted), offered(&volume(json!([])))], [[false, false, true], [true, true, false]]);
        assert!(!needs_attachment(Some(&curious)) && needs_attachment(None));
        let once = volume(json!(["ReadWriteOnce"]));
        assert!(
            once.is_given_to_group(None) && !once.is_given_to_group(Some(&driver(json!({"fsGroupPolicy": "None"}))))
        );
    }

    #[test]
    fn what_one_node_may_write_is_given_to_the_group() {
        let modes = [json!(["ReadOnlyMany", "ReadWriteOnce"]), json!(["ReadWriteOncePod"]), json!(["ReadWriteMany"])];
        assert_eq!(modes.map(|modes| volume(modes).is_given_to_group(None)), [true, true, false]);
    }
}
