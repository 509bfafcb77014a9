//! Disks of the kinds that Kubernetes once attached itself: they count against the limits of the drivers that took them over.
//!
//! Source: KEP-625; scheduler plugin `nodevolumelimits` (`isCSIMigrationOn`), csi-translation-lib.

use k8s_openapi::api::core::v1::{PersistentVolumeSpec, Volume};

use super::storage::Handle;

/// Each kind's provisioner, and its driver.
const KINDS: [(&str, &str); 5] = [
    ("kubernetes.io/aws-ebs", "ebs.csi.aws.com"),
    ("kubernetes.io/gce-pd", "pd.csi.storage.gke.io"),
    ("kubernetes.io/azure-disk", "disk.csi.azure.com"),
    ("kubernetes.io/cinder", "cinder.csi.openstack.org"),
    ("kubernetes.io/portworx-volume", "pxd.portworx.com"),
];

/// The driver whose volumes a provisioner makes.
pub(super) fn driver(provisioner: &str) -> &str {
    KINDS.iter().find(|(old, _)| *old == provisioner).map_or(provisioner, |(_, driver)| driver)
}

/// The disk that has a name, of names in the order of [`KINDS`].
fn named(names: [Option<&String>; 5]) -> Option<Handle> {
    KINDS.iter().zip(names).find_map(|((_, driver), name)| Some(((*driver).to_owned(), name?.clone())))
}

/// The disk that a pod names itself.
pub(super) fn of_pod(volume: &Volume) -> Option<Handle> {
    named([
        volume.aws_elastic_block_store.as_ref().map(|disk| &disk.volume_id),
        volume.gce_persistent_disk.as_ref().map(|disk| &disk.pd_name),
        volume.azure_disk.as_ref().map(|disk| &disk.disk_uri),
        volume.cinder.as_ref().map(|disk| &disk.volume_id),
        volume.portworx_volume.as_ref().map(|disk| &disk.volume_id),
    ])
}

/// The disk behind a PersistentVolume.
pub(super) fn of_volume(spec: &PersistentVolumeSpec) -> Option<Handle> {
    named([
        spec.aws_elastic_block_store.as_ref().map(|disk| &disk.volume_id),
        spec.gce_persistent_disk.as_ref().map(|disk| &disk.pd_name),
        spec.azure_disk.as_ref().map(|disk| &disk.disk_uri),
        spec.cinder.as_ref().map(|disk| &disk.volume_id),
        spec.portworx_volume.as_ref().map(|disk| &disk.volume_id),
    ])
}
