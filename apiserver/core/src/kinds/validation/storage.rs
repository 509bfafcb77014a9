//! Volumes, claims to them, and classes of them.
//!
//! Source: `pkg/apis/core/validation/validation.go` ValidatePersistentVolume, ValidatePersistentVolumeClaim,
//! `pkg/apis/storage/validation/validation.go`.

use std::path::Path;

use api::quantity::Quantity;
use api::{names, usage};
use serde_json::{Value, json};

use super::causes::{Causes, Place};
use super::resources;
use super::volume::one_source;
use crate::kinds::claim::{CLASS, MOUNT_OPTIONS};
use crate::meta::{at, items, string_map, take, text};

const ACCESS_MODES: &[&str] = &["ReadOnlyMany", "ReadWriteMany", "ReadWriteOnce", "ReadWriteOncePod"];

/// Where a volume's content may lie, in the order in which Kubernetes looks.
const SOURCES: [&str; 22] = [
    "hostPath",
    "gcePersistentDisk",
    "awsElasticBlockStore",
    "glusterfs",
    "flocker",
    "nfs",
    "rbd",
    "quobyte",
    "cephfs",
    "iscsi",
    "cinder",
    "fc",
    "flexVolume",
    "azureFile",
    "vsphereVolume",
    "photonPersistentDisk",
    "portworxVolume",
    "azureDisk",
    "scaleIO",
    "local",
    "storageos",
    "csi",
];

fn access_modes(spec: &Value, missing: &str, place: &Place<'_>, causes: &mut Causes) {
    let modes: Vec<&str> = items(spec, "/accessModes").iter().filter_map(Value::as_str).collect();
    let place = place.field("accessModes");
    if modes.is_empty() {
        causes.required(place, missing);
    }
    for mode in modes.iter().filter(|mode| !ACCESS_MODES.contains(mode)) {
        causes.unsupported(place, mode, ACCESS_MODES);
    }
    if modes.contains(&"ReadWriteOncePod")
        && modes.iter().any(|mode| *mode != "ReadWriteOncePod" && ACCESS_MODES.contains(mode))
    {
        causes.forbidden(place, "may not use ReadWriteOncePod with other access modes");
    }
}

/// An amount of which there is some.
fn size(text: &str, place: &Place<'_>, causes: &mut Causes) {
    if text.parse::<Quantity>().is_ok_and(|size| size.sign() <= 0) {
        causes.invalid(place, &text.into(), "must be greater than zero");
    }
}

fn not_negative(text: &str, place: &Place<'_>, causes: &mut Causes) {
    if let Some(amount) = text.parse::<Quantity>().ok().filter(|amount| amount.sign() < 0) {
        causes.invalid(place, &amount.value().into(), "must be a valid resource quantity");
    }
}

/// What is asked for, by a claim or by what makes claims.
pub(super) fn claim(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    let is_other = |source: &Value| {
        spec.get("dataSourceRef")
            .is_some_and(|other| ["apiGroup", "kind", "name"].iter().any(|field| source[field] != other[field]))
    };
    if let Some(source) = spec.get("dataSource").filter(|source| is_other(source)) {
        causes.invalid(place, source, "must match dataSourceRef");
    }
    access_modes(spec, "at least 1 access mode is required", place, causes);
    let at_size = place.key("resources", "storage");
    match text(spec, "/resources/requests/storage") {
        "" => causes.required(at_size, ""),
        amount => size(amount, &at_size, causes),
    }
    for field in ["dataSource", "dataSourceRef"] {
        let (Some(source), place) = (at(spec, &["/", field].concat()), place.field(field)) else { continue };
        let kind = text(source, "/kind");
        for needed in ["name", "kind"] {
            if text(source, &["/", needed].concat()).is_empty() {
                causes.required(place.field(needed), "");
            }
        }
        match text(source, "/apiGroup") {
            "" if kind != "PersistentVolumeClaim" => {
                let why = "must be 'PersistentVolumeClaim' when referencing the default apiGroup";
                causes.invalid(place, &kind.into(), why);
            }
            "" => {}
            group => causes.invalid_text(place.field("apiGroup"), group, names::dns1123_subdomain(group)),
        }
    }
}

/// A claim may grow, and be given its volume; all else stays.
pub(super) fn claim_update(old: &Value, new: &Value, causes: &mut Causes) {
    let is_bound = text(old, "/status/phase") == "Bound";
    causes.excuse("spec.dataSource.apiGroup");
    causes.excuse("spec.dataSourceRef.apiGroup");
    let gets_class = class_update_of_claim(old, new, causes);
    let free = [
        ("/volumeAttributesClassName", is_bound),
        ("/volumeName", text(old, "/spec/volumeName").is_empty()),
        ("/storageClassName", gets_class),
    ];
    let fixed = |claim: &Value| {
        let mut spec = claim["spec"].clone();
        for (field, _) in free.iter().filter(|(_, is_free)| *is_free) {
            take(&mut spec, field);
        }
        // An amount may be spelt otherwise.
        let resources = take(&mut spec, "/resources").unwrap_or_default();
        let [mut requests, limits] = ["/requests", "/limits"].map(|side| usage::amounts(&resources, side));
        if is_bound {
            requests.remove("storage");
        }
        (spec, requests, limits)
    };
    if fixed(old) != fixed(new) {
        let why =
            "spec is immutable after creation except resources.requests and volumeAttributesClassName for bound claims";
        causes.forbidden("spec", why);
    }
    if old["spec"]["volumeMode"] != new["spec"]["volumeMode"] {
        causes.invalid("volumeMode", &new["spec"]["volumeMode"], "field is immutable");
    }
    let amount = |claim: &Value, path: &str| text(claim, path).parse::<Quantity>().unwrap_or(Quantity::ZERO);
    let (was, now) = (amount(old, "/spec/resources/requests/storage"), amount(new, "/spec/resources/requests/storage"));
    // One that couldn't grow as asked may ask for less, as long as it is more than there is.
    if now < was && now <= amount(old, "/status/capacity/storage") {
        causes.forbidden("spec.resources.requests.storage", "field can not be less than status.capacity");
    }
    let [was, is] = [old, new].map(|claim| claim["spec"]["volumeAttributesClassName"].as_str());
    if was != is && is.is_none_or(str::is_empty) && at(old, "/status/currentVolumeAttributesClassName").is_some() {
        let none = if is.is_none() { "nil" } else { "empty string" };
        let why = format!("update to {none} is forbidden when status.currentVolumeAttributesClassName is not nil");
        causes.forbidden("spec.volumeAttributesClassName", &why);
    }
}

/// Whether a claim without a class gets one that it may. An annotation that names one stays until the field says the same.
fn class_update_of_claim(old: &Value, new: &Value, causes: &mut Causes) -> bool {
    let [was, is] = [old, new].map(|claim| claim["metadata"]["annotations"][CLASS].as_str());
    let gets_class =
        old["spec"]["storageClassName"].is_null() && was.is_none_or(|was| new["spec"]["storageClassName"] == was);
    let is_moved = gets_class && is.is_none();
    if was.unwrap_or("") != is.unwrap_or("") && !is_moved {
        causes.invalid(format_args!("metadata.annotations.{CLASS}"), &is.unwrap_or("").into(), "field is immutable");
    }
    gets_class
}

/// What a claim has and is getting.
pub(super) fn claim_status(status: &Value, causes: &mut Causes) {
    const GROWING: &[&str] = &[
        "ControllerResizeInProgress",
        "ControllerResizeInfeasible",
        "NodeResizeInProgress",
        "NodeResizeInfeasible",
        "NodeResizePending",
    ];
    let place = Place::OBJECT.field("status");
    for side in ["/capacity", "/allocatedResources"] {
        for (name, amount) in string_map(status, side) {
            not_negative(amount, &place.key(&side[1..], name), causes);
        }
    }
    for side in ["/allocatedResources", "/allocatedResourceStatuses"] {
        for (name, _) in string_map(status, side) {
            let (objections, place) = (names::qualified_name(name), place.field(&side[1..]));
            if objections.is_empty() && resources::is_native(name) && name != "storage" {
                causes.unsupported(place, name, &["storage"]);
            }
            causes.invalid_text(place, name, objections);
        }
    }
    for (name, _) in string_map(status, "/allocatedResourceStatuses").filter(|(_, state)| !GROWING.contains(state)) {
        causes.unsupported(place.field("allocatedResourceStatuses"), name, GROWING);
    }
}

/// What an attachment says of a volume that a pod names itself, and that a driver has taken over.
fn inline_volume(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    const CONTEXT: &str = "in the context of inline volumes";
    let is_said = |field: &&str| spec.get(*field).is_some_and(|it| !it.is_null() && it != "" && *it != json!({}));
    for field in ["claimRef", "capacity", "storageClassName", "nodeAffinity"].into_iter().filter(is_said) {
        causes.forbidden(place.field(field), &format!("may not be specified {CONTEXT}"));
    }
    if !is_said(&"csi") {
        causes.required(place.field("csi"), &format!("has to be specified {CONTEXT}"));
    }
    if !matches!(text(spec, "/persistentVolumeReclaimPolicy"), "" | "Retain") {
        causes.forbidden(place.field("persistentVolumeReclaimPolicy"), &format!("may only be Retain {CONTEXT}"));
    }
    if !matches!(text(spec, "/volumeMode"), "" | "Filesystem") {
        let why = format!("may not specify volumeMode other than Filesystem {CONTEXT}");
        causes.forbidden(place.field("volumeMode"), &why);
    }
}

/// A volume has one. Kubernetes objects to each further one, but for a `flexVolume`.
fn source(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    let first = SOURCES.into_iter().find(|source| !spec[*source].is_null());
    let counted = SOURCES.into_iter().filter(|source| *source != "flexVolume" || first == Some(*source));
    one_source(&Vec::from_iter(counted), spec, place, causes);
    if first == Some("local") && spec.get("nodeAffinity").is_none() {
        causes.required(place.field("nodeAffinity"), "Local volume requires node affinity");
    }
}

pub(super) fn volume(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    access_modes(spec, "", place, causes);
    if place.to_string().ends_with("inlineVolumeSpec") {
        inline_volume(spec, place, causes);
        return source(spec, place, causes);
    }
    let sizes: Vec<(&str, &str)> = string_map(spec, "/capacity").collect();
    if sizes.is_empty() {
        causes.required(place.field("capacity"), "");
    }
    if !matches!(sizes[..], [("storage", _)]) {
        causes.unsupported_value(place.field("capacity"), &spec["capacity"], &["storage"]);
    }
    for (name, amount) in sizes {
        size(amount, &place.key("capacity", name), causes);
        not_negative(amount, &place.key("capacity", name), causes);
    }
    source(spec, place, causes);
    match spec["volumeAttributesClassName"].as_str() {
        None => {}
        Some("") => causes.required(place.field("volumeAttributesClassName"), "an empty string is disallowed"),
        Some(name) => {
            causes.invalid_text(place.field("volumeAttributesClassName"), name, names::dns1123_subdomain(name))
        }
    }
    if spec.get("volumeAttributesClassName").is_some() && spec.get("csi").is_none() {
        causes.required(place.field("csi"), "has to be specified when using volumeAttributesClassName");
    }
    if Path::new(text(spec, "/hostPath/path")) == Path::new("/")
        && text(spec, "/persistentVolumeReclaimPolicy") == "Recycle"
    {
        let why = "may not be 'recycle' for a hostPath mount of '/'";
        causes.forbidden(place.field("persistentVolumeReclaimPolicy"), why);
    }
}

/// Only the drivers of its time know the annotation that came before `mountOptions`.
pub(super) fn mount_options(volume: &Value, _: &Place<'_>, causes: &mut Causes) {
    const OTHERS: [&str; 9] =
        ["hostPath", "flocker", "fc", "flexVolume", "portworxVolume", "scaleIO", "local", "storageos", "csi"];
    if volume["metadata"]["annotations"].get(MOUNT_OPTIONS).is_some()
        && OTHERS.iter().any(|source| volume["spec"].get(source).is_some())
    {
        let why = "may not specify mount options for this volume type";
        causes.forbidden(format_args!("metadata.annotations.{MOUNT_OPTIONS}"), why);
    }
}

/// Where a volume's content lies stays.
pub(super) fn volume_update(old: &Value, new: &Value, causes: &mut Causes) {
    let source = |volume: &Value| {
        let mut sources: Vec<Value> = SOURCES.iter().map(|source| volume["spec"][source].clone()).collect();
        // A driver's secret for growing it may be named later.
        if old["spec"]["csi"]["controllerExpandSecretRef"].is_null()
            && let Some(Value::Object(csi)) = sources.last_mut()
        {
            csi.remove("controllerExpandSecretRef");
        }
        sources
    };
    if source(old) != source(new) {
        let why = "spec.persistentvolumesource is immutable after creation";
        causes.forbidden("spec.persistentvolumesource", why);
    }
    if old["spec"]["volumeMode"] != new["spec"]["volumeMode"] {
        causes.invalid("volumeMode", &new["spec"]["volumeMode"], "field is immutable");
    }
    if [old, new].map(|volume| volume["spec"].get("volumeAttributesClassName").is_some()) == [true, false] {
        causes.forbidden("spec.volumeAttributesClassName", "update from non-nil value to nil is forbidden");
    }
    let [was, is] = [old, new].map(|volume| &volume["spec"]["nodeAffinity"]);
    if !was.is_null() && !is_same_or_renamed(was, is) {
        let why = "field is immutable, except for updating from beta label to GA";
        causes.invalid("nodeAffinity", is, why);
    }
}

/// Whether two selectors of nodes differ in no more than labels that have left beta.
fn is_same_or_renamed(was: &Value, is: &Value) -> bool {
    const RENAMED: [(&str, &str); 5] = [
        ("failure-domain.beta.kubernetes.io/zone", "topology.kubernetes.io/zone"),
        ("failure-domain.beta.kubernetes.io/region", "topology.kubernetes.io/region"),
        ("beta.kubernetes.io/arch", "kubernetes.io/arch"),
        ("beta.kubernetes.io/os", "kubernetes.io/os"),
        ("beta.kubernetes.io/instance-type", "node.kubernetes.io/instance-type"),
    ];
    match (was, is) {
        (Value::Array(was), Value::Array(is)) => {
            was.len() == is.len() && was.iter().zip(is).all(|(was, is)| is_same_or_renamed(was, is))
        }
        (Value::Object(was), Value::Object(is)) => {
            let is_renamed =
                |name| name == "key" && RENAMED.iter().any(|(beta, now)| was[name] == *beta && is[name] == *now);
            was.keys().eq(is.keys())
                && was.keys().all(|name| is_renamed(name) || is_same_or_renamed(&was[name], &is[name]))
        }
        _ => was == is,
    }
}

pub(super) fn class(class: &Value, _: &Place<'_>, causes: &mut Causes) {
    // Kubernetes takes an empty word for none here.
    let policy = text(class, "/reclaimPolicy");
    if !matches!(policy, "" | "Delete" | "Retain") {
        causes.unsupported("reclaimPolicy", policy, &["Delete", "Retain"]);
    }
}

/// Objections to a class of volumes; none at all may be asked for.
pub(super) fn class_or_none(name: &str) -> Vec<String> {
    if name.is_empty() { Vec::new() } else { names::dns1123_subdomain(name) }
}
