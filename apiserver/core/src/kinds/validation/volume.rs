//! Volumes of pods: one source each, and files that stay where they belong.
//!
//! Source: `pkg/apis/core/validation/validation.go` ValidateVolumes.

use std::collections::HashSet;

use api::names;
use serde_json::Value;

use super::causes::{Causes, Place};
use super::container::{self, Shown};
use super::{Seen, placement};
use crate::meta::{self, at, items, text};

/// Where a volume's content may come from, in the order in which Kubernetes looks.
const SOURCES: [&str; 30] = [
    "emptyDir",
    "hostPath",
    "gitRepo",
    "gcePersistentDisk",
    "awsElasticBlockStore",
    "secret",
    "nfs",
    "iscsi",
    "glusterfs",
    "flocker",
    "persistentVolumeClaim",
    "rbd",
    "cinder",
    "cephfs",
    "quobyte",
    "downwardAPI",
    "fc",
    "flexVolume",
    "configMap",
    "azureFile",
    "vsphereVolume",
    "photonPersistentDisk",
    "portworxVolume",
    "azureDisk",
    "storageos",
    "projected",
    "scaleIO",
    "csi",
    "ephemeral",
    "image",
];

pub(super) const HOST_PATH_TYPES: &[&str] =
    &["", "BlockDevice", "CharDevice", "Directory", "DirectoryOrCreate", "File", "FileOrCreate", "Socket"];

/// Shortest and longest life of a projected token, in seconds.
const TOKEN_SECONDS_MIN: i64 = 600;
const TOKEN_SECONDS_MAX: i64 = 1 << 32;

pub(super) fn of_pod(volume: &Value, place: &Place<'_>, causes: &mut Causes) {
    one_source(&SOURCES, volume, place, causes);
    super::in_tree::name_of_iscsi(volume, place, causes);
}

/// A volume has one of the sources, and no other.
pub(super) fn one_source(sources: &[&str], volume: &Value, place: &Place<'_>, causes: &mut Causes) {
    let mut own = sources.iter().copied().filter(|source| !volume[*source].is_null());
    if own.next().is_none() {
        causes.required(place, "must specify a volume type");
    }
    for source in own {
        // As Kubernetes spells them here.
        let blamed = match source {
            "cephfs" => "cephFS",
            "downwardAPI" => "downwarAPI",
            source => source,
        };
        causes.forbidden(place.field(blamed), "may not specify more than 1 volume type");
        causes.pass_over(place.field(source));
    }
}

/// The claims that are made for a pod's ephemeral volumes can have their names, and serve those volumes alone.
pub(super) fn own_claims(pod: &Value, causes: &mut Causes) {
    let (volumes, mut made) = (items(pod, "/spec/volumes").iter().enumerate(), HashSet::new());
    for (index, volume) in volumes.clone().filter(|(_, volume)| volume.get("ephemeral").is_some()) {
        let (of_pod, name) = (meta::name(pod), text(volume, "/name"));
        if of_pod.is_empty() || name.is_empty() || causes.is_full() {
            continue;
        }
        let claim = format!("{of_pod}-{name}");
        for why in names::dns1123_subdomain(&claim) {
            causes.invalid(
                format_args!("spec.volumes[{index}].name"),
                &name.into(),
                &format!("PVC name {claim:?}: {why}"),
            );
        }
        made.insert(claim);
    }
    for (index, volume) in volumes {
        let claim = text(volume, "/persistentVolumeClaim/claimName");
        if made.contains(claim) {
            let why = "must not reference a PVC that gets created for an ephemeral volume";
            causes.invalid(format_args!("spec.volumes[{index}].persistentVolumeClaim.claimName"), &claim.into(), why);
        }
    }
}

pub(super) fn empty_dir(source: &Value, place: &Place<'_>, causes: &mut Causes) {
    if text(source, "/sizeLimit").starts_with('-') {
        causes.forbidden(place.field("sizeLimit"), "SizeLimit field must be a valid resource quantity");
    }
}

/// Objections to a path that leads out of where it begins.
pub(super) fn stays(path: &str) -> Vec<String> {
    if path.split('/').any(|step| step == "..") { vec!["must not contain '..'".to_owned()] } else { Vec::new() }
}

/// Objections to a path that isn't one below where it begins.
pub(super) fn descends(path: &str) -> Vec<String> {
    let absolute = path.starts_with('/').then(|| "must be a relative path".to_owned());
    absolute.into_iter().chain(stays(path)).collect()
}

/// The same, and names with two dots before them are the agent's own.
pub(super) fn stays_unreserved(path: &str) -> Vec<String> {
    let reserved = path.starts_with("..") && !path.starts_with("../");
    let mut out = descends(path);
    out.extend((reserved && path != "..").then(|| "must not start with '..'".to_owned()));
    out
}

pub(super) fn absolute(path: &str) -> Vec<String> {
    if path.starts_with('/') { Vec::new() } else { vec!["must be an absolute path".to_owned()] }
}

/// Objections to the name of a storage driver.
pub(super) fn driver(name: &str) -> Vec<String> {
    names::dns1123_subdomain(&name.to_lowercase())
}

/// Files with what a pod says of itself. Kubernetes blames their volume.
pub(super) fn downward_files(volume: &Value, place: &Place<'_>, causes: &mut Causes) {
    for file in items(volume, "/items") {
        let path = text(file, "/path");
        if path.is_empty() {
            causes.required(place.field("path"), "");
        }
        causes.invalid_text(place.field("path"), path, stays_unreserved(path));
        super::rules::mode(file["mode"].as_i64(), &place.field("mode"), causes);
        match (file.get("fieldRef"), file.get("resourceFieldRef")) {
            (None, None) => causes.required(place, "one of fieldRef and resourceFieldRef is required"),
            (Some(_), Some(_)) => {
                let why = "fieldRef and resourceFieldRef can not be specified simultaneously";
                causes.invalid(place, &"resource".into(), why);
            }
            (Some(field), None) => container::field_ref(field, Shown::InFile, &place.field("fieldRef"), causes),
            (None, Some(amount)) => {
                container::amount_ref(amount, Shown::InFile, &place.field("resourceFieldRef"), causes);
            }
        }
    }
}

/// Sources that are shown in one folder don't hide each other's files.
pub(super) fn projected(volume: &Value, place: &Place<'_>, causes: &mut Causes) {
    let mut paths = Seen::new();
    for (index, source) in items(volume, "/sources").iter().enumerate() {
        let at_source = place.item("sources", index);
        let kinds = source.as_object().map_or(0, serde_json::Map::len);
        if kinds > 1 {
            causes.forbidden(at_source, "may not specify more than 1 volume type per source");
        }
        if let Some(token) = source.get("serviceAccountToken") {
            let at_token = at_source.field("serviceAccountToken");
            if let Some(seconds) = token["expirationSeconds"].as_i64().filter(|seconds| *seconds < TOKEN_SECONDS_MIN) {
                let why = "may not specify a duration less than 10 minutes";
                causes.invalid(at_token.field("expirationSeconds"), &seconds.into(), why);
            }
            if token["expirationSeconds"].as_i64() > Some(TOKEN_SECONDS_MAX) {
                let why = "may not specify a duration larger than 2^32 seconds";
                causes.invalid(at_token.field("expirationSeconds"), &token["expirationSeconds"], why);
            }
            // Kubernetes blames the volume.
            match text(token, "/path") {
                "" => causes.required(place.field("path"), ""),
                path => causes.invalid_text(place.field("path"), path, stays_unreserved(path)),
            }
        }
        let bundle = source["clusterTrustBundle"]["path"].as_str().filter(|path| !path.is_empty());
        for path in bundle.into_iter().chain(super::pod_certificate::files(&source["podCertificate"])) {
            if paths.again(path) {
                causes.invalid(place, &path.into(), "conflicting duplicate paths");
            }
        }
        for kind in ["secret", "configMap", "downwardAPI"] {
            let name = text(source, &format!("/{kind}/name"));
            for path in items(source, &format!("/{kind}/items")).iter().map(|item| text(item, "/path")) {
                if !path.is_empty() && paths.again(path) && !causes.is_full() {
                    let told = if name.is_empty() { path } else { name };
                    causes.invalid(place, &told.into(), "conflicting duplicate paths");
                }
            }
        }
    }
}

/// Certificates of a signer, or of one bundle.
pub(super) fn trust_bundle(source: &Value, place: &Place<'_>, causes: &mut Causes) {
    match (source.get("name").and_then(Value::as_str), source.get("signerName")) {
        (None, None) => causes.required(place, "either name or signerName must be specified"),
        (Some(_), Some(_)) => causes.invalid(place, source, "only one of name and signerName may be used"),
        (Some(name), None) => {
            if let Some(selector) = source.get("labelSelector") {
                causes.invalid(
                    place.field("labelSelector"),
                    selector,
                    "labelSelector must be unset if name is specified",
                );
            }
            if name.is_empty() {
                causes.required(place.field("name"), "must be a valid object name");
            }
            // A signer's name may stand before it.
            let told = names::dns1123_subdomain(name.rsplit(':').next().unwrap_or(name)).into_iter();
            let told = told.map(|why| format!("not a valid clustertrustbundlename: {why}"));
            causes.invalid_text(place.field("name"), name, told.collect());
        }
        (None, Some(signer)) => match signer.as_str().unwrap_or("") {
            "" => causes.required(place.field("signerName"), "must be a valid signer name"),
            name => super::certificate::signer_at(name, &place.field("signerName"), causes),
        },
    }
}

/// The secret that a driver mounts a volume with.
pub(super) fn secret(source: &Value, place: &Place<'_>, causes: &mut Causes) {
    let Some(secret) = source.get("nodePublishSecretRef") else { return };
    match text(secret, "/name") {
        "" => causes.required(place.field("nodePublishSecretRef").field("name"), ""),
        // Kubernetes blames the driver for the name.
        name => causes.invalid_text(place.field("name"), name, names::dns1123_subdomain(name)),
    }
}

/// What claims made from a template are labelled with.
pub(super) fn claim_template(template: &Value, place: &Place<'_>, causes: &mut Causes) {
    let place = place.field("metadata");
    placement::labels(at(template, "/metadata/labels"), &place.field("labels"), causes);
    super::metadata::annotations(template, &place.field("annotations"), causes);
    for (field, value) in meta::metadata(template).into_iter().flatten() {
        if !matches!(field.as_str(), "labels" | "annotations") && !value.is_null() {
            causes.forbidden(place.field(field), "cannot be set");
        }
    }
}

/// Secrets that a driver works with, each of some namespace.
pub(super) fn secrets(source: &Value, place: &Place<'_>, causes: &mut Causes) {
    // Kubernetes doesn't look at the one by which a node prepares the volume.
    let is_looked_at = |name: &str| name.ends_with("SecretRef") && name != "nodeStageSecretRef";
    for (name, secret) in source.as_object().into_iter().flatten().filter(|(name, _)| is_looked_at(name)) {
        let place = place.field(name);
        for field in ["name", "namespace"] {
            match text(secret, &["/", field].concat()) {
                "" => causes.required(place.field(field), ""),
                word if field == "name" => {
                    causes.invalid_text(place.field(field), word, names::dns1123_subdomain(word))
                }
                word => causes.invalid_text(place.field(field), word, names::dns1123_label(word)),
            }
        }
    }
}
