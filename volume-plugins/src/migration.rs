//! The kinds of volumes that Kubernetes once mounted itself, and that drivers have taken over.
//!
//! Source: KEP-625; `csi-translation-lib/plugins`, whose handles the drivers parse.

use k8s_openapi::api::core::v1::{
    AzureFilePersistentVolumeSource, CSIPersistentVolumeSource, PersistentVolume, SecretReference,
};

/// What a volume's driver is told of it, be it written for that driver or for what came before; `None` if no driver has it.
pub fn csi(volume: &PersistentVolume) -> Option<CSIPersistentVolumeSource> {
    let spec = volume.spec.as_ref()?;
    if let Some(it) = &spec.aws_elastic_block_store {
        // It may be a URL, `aws://ZONE/ID`.
        let id = it.volume_id.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
        let partition = it.partition.unwrap_or(0).to_string();
        return Some(source("ebs.csi.aws.com", id, (&it.fs_type, it.read_only), &[("partition", Some(&partition))]));
    }
    if let Some(it) = &spec.gce_persistent_disk {
        let id = format!("projects/UNSPECIFIED/{}/disks/{}", gce_location(volume), it.pd_name);
        let partition = it.partition.filter(|number| *number != 0).map(|number| number.to_string()).unwrap_or_default();
        let attributes = [("partition", Some(&partition))];
        return Some(source("pd.csi.storage.gke.io", &id, (&it.fs_type, it.read_only), &attributes));
    }
    if let Some(it) = &spec.azure_disk {
        let managed = "Managed".to_owned();
        let attributes =
            [("kind", Some(&managed)), ("cachingmode", it.caching_mode.as_ref()), ("fstype", it.fs_type.as_ref())];
        return Some(source("disk.csi.azure.com", &it.disk_uri, (&it.fs_type, it.read_only), &attributes));
    }
    if let Some(it) = &spec.azure_file {
        return azure_file(volume, it);
    }
    if let Some(it) = &spec.cinder {
        return Some(source("cinder.csi.openstack.org", &it.volume_id, (&it.fs_type, it.read_only), &[]));
    }
    if let Some(it) = &spec.portworx_volume {
        return Some(source("pxd.portworx.com", &it.volume_id, (&it.fs_type, it.read_only), &[]));
    }
    if let Some(it) = &spec.vsphere_volume {
        let attributes = [("storagepolicyname", it.storage_policy_name.as_ref())];
        return Some(source("csi.vsphere.vmware.com", &it.volume_path, (&it.fs_type, None), &attributes));
    }
    spec.csi.clone()
}

fn source(
    driver: &str,
    handle: &str,
    (fs_type, read_only): (&Option<String>, Option<bool>),
    attributes: &[(&str, Option<&String>)],
) -> CSIPersistentVolumeSource {
    let said = attributes.iter().filter_map(|(key, value)| Some(((*key).to_owned(), (*value)?.clone())));
    CSIPersistentVolumeSource {
        driver: driver.to_owned(),
        volume_handle: handle.to_owned(),
        fs_type: fs_type.clone(),
        read_only,
        volume_attributes: Some(said.collect()),
        ..CSIPersistentVolumeSource::default()
    }
}

/// A disk in several zones, which `__` parts, is their region's.
fn gce_location(volume: &PersistentVolume) -> String {
    let label = |key: &str| volume.metadata.labels.as_ref()?.get(key).filter(|zones| !zones.is_empty());
    let zones = label("failure-domain.beta.kubernetes.io/zone").or(label("topology.kubernetes.io/zone"));
    let zones = zones.map_or("UNSPECIFIED", String::as_str);
    match zones.split_once("__").and_then(|(first, _)| first.rsplit_once('-')) {
        Some((region, _)) => format!("regions/{region}"),
        None => format!("zones/{zones}"),
    }
}

fn azure_file(volume: &PersistentVolume, it: &AzureFilePersistentVolumeSource) -> Option<CSIPersistentVolumeSource> {
    let of_claim = || volume.spec.as_ref()?.claim_ref.as_ref()?.namespace.clone();
    let (namespace, secret) = (it.secret_namespace.clone().or_else(of_claim)?, it.secret_name.as_str());
    let account = secret.strip_prefix("azure-storage-account-").and_then(|rest| rest.strip_suffix("-secret"));
    let group = volume.metadata.annotations.as_ref().and_then(|all| all.get("kubernetes.io/azure-file-resource-group"));
    let [group, name] = [group, volume.metadata.name.as_ref()].map(|text| text.map_or("", String::as_str));
    let id = [group, account.unwrap_or(secret), &it.share_name, name, &namespace].join("#");
    Some(CSIPersistentVolumeSource {
        node_stage_secret_ref: Some(SecretReference { name: Some(secret.to_owned()), namespace: Some(namespace) }),
        ..source("file.csi.azure.com", &id, (&None, it.read_only), &[("sharename", Some(&it.share_name))])
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn handle(zones: &str, kind: &str, source: Value) -> String {
        let metadata = json!({"name": "v", "labels": {"topology.kubernetes.io/zone": zones}});
        let volume = json!({"metadata": metadata, "spec": {kind: source, "claimRef": {"namespace": "ns"}}});
        csi(&from_value(volume).expect("a volume")).expect("a driver's").volume_handle
    }

    #[test]
    fn a_handle_says_where_a_disk_is() {
        let disk = |zones| handle(zones, "gcePersistentDisk", json!({"pdName": "d"}));
        assert_eq!(disk(""), "projects/UNSPECIFIED/zones/UNSPECIFIED/disks/d");
        assert_eq!(disk("us-east1-a"), "projects/UNSPECIFIED/zones/us-east1-a/disks/d");
        assert_eq!(disk("us-east1-a__us-east1-b"), "projects/UNSPECIFIED/regions/us-east1/disks/d");
        let share = json!({"secretName": "azure-storage-account-team-secret", "shareName": "s"});
        assert_eq!(handle("", "azureFile", share), "#team#s#v#ns");
    }
}
