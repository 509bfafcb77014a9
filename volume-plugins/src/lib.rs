//! Volumes from outside a node, as controllers and agents must both see them: a name that they spell differently is a disk that is
//! never mounted, or mounted twice.
//!
//! ```text
//!   a pod's own volume ──[`inline`]──► PersistentVolume ──[`csi`]──► what a driver is told
//!                                                       ──[`Attachable::of`]──► by which names it is attached to a node
//! ```
//! Source: Kubernetes `pkg/volume/{csi,iscsi,fc}` (`GetVolumeName`, `getAttachmentName`).

mod migration;

use k8s_openapi::api::core::v1::{
    AzureFilePersistentVolumeSource, CinderPersistentVolumeSource, FlexPersistentVolumeSource,
    ISCSIPersistentVolumeSource, ISCSIVolumeSource, LocalObjectReference, PersistentVolume, PersistentVolumeSpec,
    SecretReference, Volume,
};
use sha2::{Digest as _, Sha256};

pub use migration::csi;

/// Attachers that nobody runs: a node reaches these disks by itself, and an attachment only says whose turn it is.
const ISCSI: &str = "iscsi.keelson.io";
const FC: &str = "fc.keelson.io";

/// A volume that a pod of this namespace names itself, as one without a name that a claim might have. `None` for those that are
/// made for the pod, are its node's or a claim's, and for the kinds that Kubernetes has dropped.
pub fn inline(volume: &Volume, namespace: &str) -> Option<PersistentVolume> {
    let spec = same_source(volume, namespace);
    if spec == PersistentVolumeSpec::default() {
        return None;
    }
    let mut found = PersistentVolume { spec: Some(spec), ..PersistentVolume::default() };
    found.metadata.name = Some(volume.name.clone());
    if let Some(source) = csi(&found) {
        let mode = match volume {
            Volume { azure_file: Some(_), .. } => "ReadWriteMany",
            Volume { gce_persistent_disk: Some(_), .. } if source.read_only == Some(true) => "ReadOnlyMany",
            _ => "ReadWriteOnce",
        };
        let access_modes = Some(vec![mode.to_owned()]);
        found.spec = Some(PersistentVolumeSpec { csi: Some(source), access_modes, ..PersistentVolumeSpec::default() });
    }
    found.metadata.name = None;
    Some(found)
}

/// The two have the same fields, but that a pod's secrets are of its own namespace.
fn same_source(volume: &Volume, namespace: &str) -> PersistentVolumeSpec {
    let secret = |own: Option<LocalObjectReference>| {
        own.map(|own| SecretReference { name: Some(own.name), namespace: Some(namespace.to_owned()) })
    };
    PersistentVolumeSpec {
        aws_elastic_block_store: volume.aws_elastic_block_store.clone(),
        azure_disk: volume.azure_disk.clone(),
        azure_file: volume.azure_file.clone().map(|it| AzureFilePersistentVolumeSource {
            read_only: it.read_only,
            secret_name: it.secret_name,
            secret_namespace: Some(namespace.to_owned()),
            share_name: it.share_name,
        }),
        cinder: volume.cinder.clone().map(|it| CinderPersistentVolumeSource {
            fs_type: it.fs_type,
            read_only: it.read_only,
            secret_ref: secret(it.secret_ref),
            volume_id: it.volume_id,
        }),
        fc: volume.fc.clone(),
        flex_volume: volume.flex_volume.clone().map(|it| FlexPersistentVolumeSource {
            driver: it.driver,
            fs_type: it.fs_type,
            options: it.options,
            read_only: it.read_only,
            secret_ref: secret(it.secret_ref),
        }),
        gce_persistent_disk: volume.gce_persistent_disk.clone(),
        iscsi: volume.iscsi.clone().map(|it| same_lun(secret(it.secret_ref.clone()), it)),
        nfs: volume.nfs.clone(),
        portworx_volume: volume.portworx_volume.clone(),
        vsphere_volume: volume.vsphere_volume.clone(),
        ..PersistentVolumeSpec::default()
    }
}

fn same_lun(secret_ref: Option<SecretReference>, it: ISCSIVolumeSource) -> ISCSIPersistentVolumeSource {
    ISCSIPersistentVolumeSource {
        chap_auth_discovery: it.chap_auth_discovery,
        chap_auth_session: it.chap_auth_session,
        fs_type: it.fs_type,
        initiator_name: it.initiator_name,
        iqn: it.iqn,
        iscsi_interface: it.iscsi_interface,
        lun: it.lun,
        portals: it.portals,
        read_only: it.read_only,
        secret_ref,
        target_portal: it.target_portal,
    }
}

/// Whether a volume's source says that nobody writes.
pub fn is_read_only(volume: &PersistentVolume) -> bool {
    let Some(spec) = &volume.spec else { return false };
    let said = [
        csi(volume).and_then(|it| it.read_only),
        spec.fc.as_ref().and_then(|it| it.read_only),
        spec.flex_volume.as_ref().and_then(|it| it.read_only),
        spec.iscsi.as_ref().and_then(|it| it.read_only),
        spec.nfs.as_ref().and_then(|it| it.read_only),
    ];
    said.contains(&Some(true))
}

/// A volume that may have to be attached to a node before it is mounted there.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attachable {
    /// Who attaches it.
    pub driver: String,
    /// What he calls it.
    pub handle: String,
}

impl Attachable {
    /// `None` if any node may mount it at any time. So it is with a LUN that a pod names itself: no access mode says otherwise.
    pub fn of(volume: &PersistentVolume) -> Option<Self> {
        if let Some(source) = csi(volume) {
            return Some(Self { driver: source.driver, handle: source.volume_handle });
        }
        let spec = volume.spec.as_ref().filter(|_| volume.metadata.name.is_some())?;
        if let Some(it) = &spec.iscsi {
            let handle = format!("{}:{}:{}", it.target_portal, it.iqn, it.lun);
            return Some(Self { driver: ISCSI.to_owned(), handle });
        }
        let fc = spec.fc.as_ref()?;
        let handle = match (fc.target_wwns.as_deref().unwrap_or_default(), fc.lun) {
            (wwns @ [_, ..], Some(lun)) => format!("[{}]:{lun}", wwns.join(" ")),
            _ => format!("[{}]", fc.wwids.as_deref().unwrap_or_default().join(" ")),
        };
        Some(Self { driver: FC.to_owned(), handle })
    }

    /// Whether it is attached as soon as that is asked for.
    pub fn needs_no_attacher(&self) -> bool {
        [ISCSI, FC].contains(&self.driver.as_str())
    }

    /// Its name in a node's `volumesAttached` and `volumesInUse`.
    pub fn unique_name(&self) -> String {
        let Self { driver, handle } = self;
        match driver.as_str() {
            ISCSI => format!("kubernetes.io/iscsi/{handle}"),
            FC => format!("kubernetes.io/fc/{handle}"),
            _ => format!("kubernetes.io/csi/{driver}^{handle}"),
        }
    }

    /// The name of its VolumeAttachment for a node.
    pub fn attachment_name(&self, node: &str) -> String {
        format!("csi-{:x}", Sha256::digest(format!("{}{}{node}", self.handle, self.driver)))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json, to_value};

    use super::*;

    fn of_pod(kind: &str, source: Value) -> Option<PersistentVolume> {
        inline(&from_value(json!({"name": "v", kind: source})).expect("a volume"), "ns")
    }

    #[test]
    fn what_a_pod_names_itself_is_a_volume_like_a_claims() {
        let source = json!({"targetPortal": "p", "iqn": "i", "lun": 1, "readOnly": true, "secretRef": {"name": "s"}});
        let mut lun = of_pod("iscsi", source).expect("from outside");
        let secret = &to_value(&lun).expect("JSON")["spec"]["iscsi"]["secretRef"];
        assert_eq!(*secret, json!({"name": "s", "namespace": "ns"}));
        assert!(is_read_only(&lun) && Attachable::of(&lun).is_none());
        lun.metadata.name = Some("claimed".to_owned());
        assert_eq!(Attachable::of(&lun).expect("one node's").unique_name(), "kubernetes.io/iscsi/p:i:1");
        assert_eq!([of_pod("emptyDir", json!({})), of_pod("gitRepo", json!({"repository": "r"}))], [None, None]);
    }

    #[test]
    fn a_pods_disk_of_a_cloud_is_its_drivers() {
        let disk = of_pod("awsElasticBlockStore", json!({"volumeID": "aws://zone/vol-1"})).expect("from outside");
        let source =
            json!({"driver": "ebs.csi.aws.com", "volumeHandle": "vol-1", "volumeAttributes": {"partition": "0"}});
        assert_eq!(to_value(&disk.spec).expect("JSON"), json!({"accessModes": ["ReadWriteOnce"], "csi": source}));
        assert_eq!(Attachable::of(&disk).expect("a driver's").unique_name(), "kubernetes.io/csi/ebs.csi.aws.com^vol-1");
    }
}
