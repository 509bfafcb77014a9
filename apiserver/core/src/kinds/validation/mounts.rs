//! What a container does with its pod's volumes: mounts, devices, and files of variables.
//!
//! Source: `pkg/apis/core/validation/validation.go` ValidateVolumeMounts, ValidateVolumeDevices.

use std::collections::{HashMap, HashSet};

use serde_json::Value;

use super::causes::{Causes, Place};
use super::{Seen, volume};
use crate::meta::{self, items, text};

/// A pod's volumes by their names.
pub(super) type Volumes<'a> = HashMap<&'a str, &'a Value>;

/// Of two with one name the first counts.
pub(super) fn volumes(spec: &Value) -> Volumes<'_> {
    let named = items(spec, "/volumes").iter().rev().map(|volume| (text(volume, "/name"), volume));
    named.filter(|(name, _)| !name.is_empty()).collect()
}

pub(super) fn check(container: &Value, volumes: &Volumes<'_>, place: &Place<'_>, causes: &mut Causes) {
    mounts(container, volumes, place, causes);
    devices(container, volumes, place, causes);
    env_files(container, volumes, place, causes);
}

/// A volume that can't be is none that a container could mount, and leaves its name to the next. Each use is looked at once, however
/// many volumes there are.
pub(super) fn without_faulty_volumes(object: &Value, causes: &mut Causes) {
    for (place, faulty) in causes.volumes() {
        let list = |name: &str| items(object, &["/", &place.replace('.', "/"), name].concat()).iter().enumerate();
        let (mut usable, mut unusable, mut heirs) = (HashSet::new(), HashSet::new(), HashSet::new());
        for (index, name) in list("volumes").map(|(index, volume)| (index, text(volume, "/name"))) {
            if name.is_empty() || usable.contains(name) {
                continue;
            }
            if unusable.remove(name) {
                heirs.insert(format!("{place}volumes[{index}].name"));
            }
            if faulty.contains(&index) { &mut unusable } else { &mut usable }.insert(name);
        }
        causes.excuse_those(|cause| cause.reason() == "FieldValueDuplicate" && heirs.contains(cause.field()));
        for containers in ["initContainers", "containers"] {
            for (at_list, container) in list(containers) {
                for uses in ["volumeMounts", "volumeDevices"] {
                    let names = items(container, &["/", uses].concat()).iter().map(|one| text(one, "/name"));
                    for (at_use, name) in names.enumerate().filter(|(_, name)| unusable.contains(name)) {
                        causes.not_found(format_args!("{place}{containers}[{at_list}].{uses}[{at_use}].name"), name);
                    }
                }
            }
        }
    }
}

fn mounts(one: &Value, volumes: &Volumes<'_>, place: &Place<'_>, causes: &mut Causes) {
    let (all, of_all) = (items(one, "/volumeMounts"), place.field("volumeMounts"));
    let is_privileged = one["securityContext"]["privileged"] == true;
    let of_devices = |field| items(one, "/volumeDevices").iter().map(|one| text(one, field)).collect::<HashSet<_>>();
    let (devices, device_paths, mut paths) = (of_devices("/name"), of_devices("/devicePath"), Seen::new());
    for (index, mount) in all.iter().enumerate() {
        let (name, path, place) = (text(mount, "/name"), text(mount, "/mountPath"), place.item("volumeMounts", index));
        if name.is_empty() {
            causes.required(place.field("name"), "");
        }
        if !volumes.contains_key(name) {
            causes.not_found(place.field("name"), name);
        }
        if path.is_empty() {
            causes.required(place.field("mountPath"), "");
        }
        if paths.again(path) {
            causes.invalid(place.field("mountPath"), &path.into(), "must be unique");
        }
        if devices.contains(name) {
            causes.invalid(place.field("name"), &name.into(), "must not already exist in volumeDevices");
        }
        if device_paths.contains(path) {
            let why = "must not already exist as a path in volumeDevices";
            causes.invalid(place.field("mountPath"), &path.into(), why);
        }
        // Kubernetes blames the list for what follows.
        for field in ["subPath", "subPathExpr"] {
            let below = text(mount, &["/", field].concat());
            causes.invalid_text(of_all.field(field), below, volume::descends(below));
        }
        if !text(mount, "/subPath").is_empty() && !text(mount, "/subPathExpr").is_empty() {
            let why = "subPathExpr and subPath are mutually exclusive";
            causes.invalid(place.field("subPathExpr"), &mount["subPathExpr"], why);
        }
        let (spread, at_spread) = (text(mount, "/mountPropagation"), of_all.field("mountPropagation"));
        match spread {
            "" if mount.get("mountPropagation").is_none() => {}
            "None" | "HostToContainer" => {}
            "Bidirectional" if is_privileged => {}
            "Bidirectional" => {
                let why = "Bidirectional mount propagation is available only to privileged containers";
                causes.forbidden(at_spread, why);
            }
            _ => causes.unsupported(at_spread, spread, &["Bidirectional", "HostToContainer", "None"]),
        }
        read_only(mount, &of_all.field("recursiveReadOnly"), causes);
    }
}

fn read_only(mount: &Value, place: &Place<'_>, causes: &mut Causes) {
    match text(mount, "/recursiveReadOnly") {
        "" if mount.get("recursiveReadOnly").is_none() => {}
        "Disabled" => {}
        "Enabled" | "IfPossible" => {
            if mount["readOnly"] != true {
                causes.forbidden(place, "may only be specified when readOnly is true");
            }
            if !matches!(text(mount, "/mountPropagation"), "" | "None") {
                causes.forbidden(place, "may only be specified when mountPropagation is None or not specified");
            }
        }
        other => causes.unsupported(place, other, &["Disabled", "Enabled", "IfPossible"]),
    }
}

fn devices(one: &Value, volumes: &Volumes<'_>, place: &Place<'_>, causes: &mut Causes) {
    let all = items(one, "/volumeDevices");
    if all.is_empty() {
        return;
    }
    let of_mounts = |field| items(one, "/volumeMounts").iter().map(|one| text(one, field)).collect::<HashSet<_>>();
    let (mounts, mount_paths) = (of_mounts("/name"), of_mounts("/mountPath"));
    let (mut names, mut paths) = (Seen::new(), Seen::new());
    for (index, device) in all.iter().enumerate() {
        let (name, path, place) =
            (text(device, "/name"), text(device, "/devicePath"), place.item("volumeDevices", index));
        let (at_name, at_path) = (place.field("name"), place.field("devicePath"));
        if name.is_empty() {
            causes.required(at_name, "");
        }
        if names.again(name) {
            causes.invalid(at_name, &name.into(), "must be unique");
        }
        match volumes.get(name) {
            None => causes.not_found(at_name, name),
            Some(volume) if volume.get("persistentVolumeClaim").or(volume.get("ephemeral")).is_none() => {
                let why = "can only use volume source type of PersistentVolumeClaim or Ephemeral for block mode";
                causes.invalid(at_name, &name.into(), why);
            }
            _ => {}
        }
        if path.is_empty() {
            causes.required(at_path, "");
        }
        if paths.again(path) {
            causes.invalid(at_path, &path.into(), "must be unique");
        }
        if !volume::stays(path).is_empty() {
            causes.invalid(at_path, &path.into(), "can not contain backsteps ('..')");
        }
        if mounts.contains(name) {
            causes.invalid(at_name, &name.into(), "must not already exist in volumeMounts");
        }
        if mount_paths.contains(path) {
            causes.invalid(at_path, &path.into(), "must not already exist as a path in volumeMounts");
        }
    }
}

/// Variables are read from files that the pod's own containers wrote (KEP-3721).
fn env_files(one: &Value, volumes: &Volumes<'_>, place: &Place<'_>, causes: &mut Causes) {
    for (index, variable) in items(one, "/env").iter().enumerate() {
        let Some(name) = meta::at(variable, "/valueFrom/fileKeyRef/volumeName").and_then(Value::as_str) else {
            continue;
        };
        let field = format!("{}.valueFrom.fileKeyRef.volumeName", place.item("env", index));
        match volumes.get(name) {
            None => causes.not_found(field, name),
            Some(volume) if volume.get("emptyDir").is_none() => {
                causes.invalid(field, &name.into(), "referenced volume must be of type emptyDir")
            }
            Some(_) => {}
        }
    }
}
