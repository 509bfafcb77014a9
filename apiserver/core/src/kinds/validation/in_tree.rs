//! Volumes whose drivers are, or once were, part of Kubernetes. A PersistentVolume's have the rules of a pod's.
//!
//! Source: `pkg/apis/core/validation/validation.go`.

use std::sync::LazyLock;

use api::names;
use regex::Regex;
use serde_json::Value;

use super::causes::{Causes, Place};
use super::rules::Line;
use super::rules::Rule::{Must, Of, Text, Whole, Within};
use crate::meta::{items, text};

pub(super) const LINES: &[Line] = &[
    ("ISCSIVolumeSource", "targetPortal", Must("")),
    ("ISCSIVolumeSource", "iqn", Must("")),
    ("ISCSIVolumeSource", "lun", Within(0, 255)),
    ("GCEPersistentDiskVolumeSource", "pdName", Must("")),
    ("AWSElasticBlockStoreVolumeSource", "volumeID", Must("")),
    ("RBDVolumeSource", "monitors", Must("")),
    ("RBDVolumeSource", "image", Must("")),
    ("CephFSVolumeSource", "monitors", Must("")),
    ("CinderVolumeSource", "volumeID", Must("")),
    ("GlusterfsVolumeSource", "endpoints", Must("")),
    ("GlusterfsVolumeSource", "path", Must("")),
    ("FlexVolumeSource", "driver", Must("")),
    ("FlexVolumeSource", "", Whole(flex)),
    ("AzureFileVolumeSource", "secretName", Must("")),
    ("AzureFileVolumeSource", "shareName", Must("")),
    ("AzureDiskVolumeSource", "diskName", Must("")),
    ("AzureDiskVolumeSource", "diskURI", Must("")),
    ("VsphereVirtualDiskVolumeSource", "volumePath", Must("")),
    ("PortworxVolumeSource", "volumeID", Must("")),
    ("ScaleIOVolumeSource", "gateway", Must("")),
    ("ScaleIOVolumeSource", "system", Must("")),
    ("ScaleIOVolumeSource", "volumeName", Must("")),
    ("ISCSIVolumeSource", "", Whole(iscsi)),
    ("PersistentVolume", "", Whole(portal)),
    ("FCVolumeSource", "", Whole(fibre_channel)),
    ("GCEPersistentDiskVolumeSource", "", Whole(partition)),
    ("AWSElasticBlockStoreVolumeSource", "", Whole(partition)),
    ("AzureDiskVolumeSource", "cachingMode", Of(&["None", "ReadOnly", "ReadWrite"])),
    ("AzureDiskVolumeSource", "kind", Of(&["Dedicated", "Managed", "Shared"])),
    ("AzureDiskVolumeSource", "", Whole(azure_disk)),
    ("AzureFileVolumeSource", "", Whole(azure_file)),
    ("CinderVolumeSource", "", Whole(secret)),
    ("FlockerVolumeSource", "", Whole(flocker)),
    ("GlusterfsVolumeSource", "endpointsNamespace", Text(names::dns1123_label)),
    ("PhotonPersistentDiskVolumeSource", "pdID", Must("")),
    ("QuobyteVolumeSource", "registry", Must(REGISTRY)),
    ("QuobyteVolumeSource", "volume", Must("")),
    ("QuobyteVolumeSource", "", Whole(quobyte)),
    ("StorageOSVolumeSource", "volumeName", Must("")),
    ("StorageOSVolumeSource", "volumeName", Text(names::dns1123_label)),
    ("StorageOSVolumeSource", "volumeNamespace", Text(names::dns1123_label)),
    ("StorageOSVolumeSource", "", Whole(secret)),
];

const REGISTRY: &str = "must be a host:port pair or multiple pairs separated by commas";
/// Of a volume's name and its portal together, which name an interface of the initiator.
const INTERFACE_BYTES_MAX: usize = 64;
const LONG_INTERFACE: &str = "Total length of <volume name>:<iscsi.targetPortal> must be under 64 characters if iscsi.initiatorName is specified.";

fn is_of_pod(place: &Place<'_>) -> bool {
    place.to_string().contains("volumes[")
}

fn has_long_interface(name: &str, source: &Value) -> bool {
    source.get("initiatorName").is_some() && name.len() + 1 + text(source, "/targetPortal").len() > INTERFACE_BYTES_MAX
}

/// Of a pod's volume Kubernetes blames the name.
pub(super) fn name_of_iscsi(volume: &Value, place: &Place<'_>, causes: &mut Causes) {
    if has_long_interface(text(volume, "/name"), &volume["iscsi"]) {
        causes.invalid(place.field("name"), &volume["name"], LONG_INTERFACE);
    }
}

/// Source of the names' forms: RFC 3720 §3.2.6.
fn iscsi(source: &Value, place: &Place<'_>, causes: &mut Causes) {
    const FORMS: &str =
        r"^eui.[[:alnum:]]{16}$|^naa.[[:alnum:]]{32}$|iqn\.[0-9]{4}-[0-9]{2}\.[[:alnum:].-]+:[^,;*&$|[:space:]]+$";
    static FORM: LazyLock<Regex> = LazyLock::new(|| Regex::new(FORMS).expect("a pattern"));
    let why =
        if is_of_pod(place) { "must be valid format starting with iqn, eui, or naa" } else { "must be valid format" };
    for (told, name) in
        [("iqn", source.get("iqn").filter(|name| *name != "")), ("initiatorname", source.get("initiatorName"))]
    {
        let Some(name) = name.and_then(Value::as_str) else { continue };
        if !["iqn", "eui", "naa"].iter().any(|start| name.starts_with(start)) {
            causes.invalid(place.field(told), &name.into(), why);
        } else if !FORM.is_match(name) {
            causes.invalid(place.field(told), &name.into(), "must be valid format");
        }
    }
    match source.get("secretRef") {
        None if source["chapAuthDiscovery"] == true || source["chapAuthSession"] == true => {
            causes.required(place.field("secretRef"), "")
        }
        Some(secret) if !is_of_pod(place) && text(secret, "/name").is_empty() => {
            causes.required(place.field("secretRef.name"), "")
        }
        _ => {}
    }
}

/// Of a PersistentVolume whose interface would have too long a name, Kubernetes blames the portal.
fn portal(volume: &Value, _: &Place<'_>, causes: &mut Causes) {
    let source = &volume["spec"]["iscsi"];
    if has_long_interface(text(volume, "/metadata/name"), source) {
        causes.invalid("spec.iscsi.targetportal", &source["targetPortal"], LONG_INTERFACE);
    }
}

fn fibre_channel(source: &Value, place: &Place<'_>, causes: &mut Causes) {
    let (names, ids) = (!items(source, "/targetWWNs").is_empty(), !items(source, "/wwids").is_empty());
    if names && ids {
        let why = "targetWWNs and wwids can not be specified simultaneously";
        causes.invalid(place.field("targetWWNs"), &source["targetWWNs"], why);
    } else if !names && !ids {
        causes.required(place.field("targetWWNs"), "must specify either targetWWNs or wwids, but not both");
    }
    if names {
        match source["lun"].as_i64() {
            None => causes.required(place.field("lun"), "lun is required if targetWWNs is specified"),
            lun => super::rules::within(&place.field("lun"), lun, 0, 255, causes),
        }
    }
}

fn partition(disk: &Value, place: &Place<'_>, causes: &mut Causes) {
    if let Some(number) = disk["partition"].as_i64().filter(|number| !(0..=255).contains(number)) {
        causes.invalid(place.field("partition"), &number.into(), "must be between 1 and 255, inclusive");
    }
}

fn azure_disk(disk: &Value, place: &Place<'_>, causes: &mut Causes) {
    let (start, form) = if disk["kind"] == "Managed" {
        ("/subscriptions/", "{sub-id}/resourcegroups/{group-name}/providers/microsoft.compute/disks/{disk-id}")
    } else {
        ("https://", "{account-name}.blob.core.windows.net/{container-name}/{disk-name}.vhd")
    };
    if !text(disk, "/diskURI").starts_with(start) {
        causes.unsupported(place.field("diskURI"), text(disk, "/diskURI"), &[&[start, form].concat()]);
    }
}

fn azure_file(source: &Value, place: &Place<'_>, causes: &mut Causes) {
    if source["secretNamespace"] == "" {
        causes.required(place.field("secretNamespace"), "");
    }
}

/// A pod's secret is beside it; a PersistentVolume must say where its own is.
fn secret(source: &Value, place: &Place<'_>, causes: &mut Causes) {
    let Some(secret) = source.get("secretRef") else { return };
    let fields: &[&str] = if is_of_pod(place) { &["name"] } else { &["name", "namespace"] };
    for field in fields.iter().filter(|field| secret[field].as_str().is_none_or(str::is_empty)) {
        causes.required(place.field("secretRef").field(field), "");
    }
}

fn flex(source: &Value, place: &Place<'_>, causes: &mut Causes) {
    for (key, _) in crate::meta::string_map(source, "/options") {
        let domain = format!(".{}", key.split('/').next().unwrap_or(key).to_lowercase());
        if domain.ends_with(".kubernetes.io") || domain.ends_with(".k8s.io") {
            causes.invalid(place.key("options", key), &key.into(), "kubernetes.io and k8s.io namespaces are reserved");
        }
    }
}

fn flocker(source: &Value, place: &Place<'_>, causes: &mut Causes) {
    if text(source, "/datasetName").contains('/') {
        causes.invalid(place.field("datasetName"), &source["datasetName"], "must not contain '/'");
    }
    match ["/datasetName", "/datasetUUID"].map(|field| text(source, field).is_empty()) {
        [true, true] => causes.required(place, "one of datasetName and datasetUUID is required"),
        [false, false] => {
            causes.invalid(place, &"resource".into(), "datasetName and datasetUUID can not be specified simultaneously")
        }
        _ => {}
    }
}

fn quobyte(source: &Value, place: &Place<'_>, causes: &mut Causes) {
    let registry = text(source, "/registry");
    if !registry.is_empty() && !registry.split(',').all(|one| one.matches(':').count() == 1 || one.contains("]:")) {
        causes.invalid(place.field("registry"), &registry.into(), REGISTRY);
    }
    if text(source, "/tenant").len() > 64 {
        causes.required(place.field("tenant"), "must be a UUID and may not exceed a length of 64 characters");
    }
}
