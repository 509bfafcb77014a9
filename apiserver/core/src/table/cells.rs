//! What cells are made of, and those of nodes, events and storage.

use std::collections::BTreeSet;

use api::selector::labels;
use serde_json::Value;

use super::{control, network, pod, workload};
use crate::meta::{self, at, items, string_map, text};

pub(super) const NONE: &str = "<none>";
pub(super) const UNKNOWN: &str = "<unknown>";
pub(super) const UNSET: &str = "<unset>";

/// The cell of a column of a kind.
pub(super) fn cell(kind: &str, column: &str, object: &Value, now: i64) -> Value {
    match column {
        "Name" if is_default_class(object) => return format!("{} (default)", meta::name(object)).into(),
        "Name" => return meta::name(object).into(),
        "Age" => return age(object, now).into(),
        "TimeAdded" => return since(text(object, "/spec/taint/timeAdded"), now).into(),
        _ => {}
    }
    match kind {
        "Pod" => pod::cell(column, object, now),
        "Deployment"
        | "ReplicaSet"
        | "ReplicationController"
        | "StatefulSet"
        | "DaemonSet"
        | "Job"
        | "CronJob"
        | "PodTemplate"
        | "ControllerRevision"
        | "Scale" => workload::cell(kind, column, object, now),
        "Service" | "Endpoints" | "EndpointSlice" | "Ingress" | "IngressClass" | "NetworkPolicy" | "ServiceCIDR"
        | "IPAddress" => network::cell(kind, column, object),
        "Node" => node(column, object),
        "Event" => event(column, object, now),
        "PersistentVolume"
        | "PersistentVolumeClaim"
        | "StorageClass"
        | "VolumeAttachment"
        | "CSINode"
        | "CSIDriver"
        | "CSIStorageCapacity"
        | "VolumeAttributesClass" => storage(kind, column, object),
        _ => control::cell(kind, column, object),
    }
}

fn is_default_class(object: &Value) -> bool {
    let annotations: &[&str] = match text(object, "/kind") {
        "StorageClass" => {
            &["storageclass.kubernetes.io/is-default-class", "storageclass.beta.kubernetes.io/is-default-class"]
        }
        "IngressClass" => &["ingressclass.kubernetes.io/is-default-class"],
        _ => &[],
    };
    annotations.iter().any(|annotation| object["metadata"]["annotations"][annotation] == "true")
}

/// `KIND.GROUP/NAMESPACE/NAME`, without what a reference hasn't; `fields` say where it has them.
pub(super) fn reference(to: &Value, fields: [&str; 4], none: &str) -> Value {
    let [kind, group, namespace, name] = fields.map(|field| to[field].as_str().unwrap_or(""));
    let kind = format!("{kind}.{group}");
    or(
        &[kind.trim_matches('.'), namespace, name]
            .into_iter()
            .filter(|part| !part.is_empty())
            .collect::<Vec<_>>()
            .join("/"),
        none,
    )
}

/// The age of an object, or `<unknown>`.
fn age(object: &Value, now: i64) -> String {
    since(meta::field(object, "creationTimestamp"), now)
}

/// Time since a timestamp, or `<unknown>`.
pub(super) fn since(timestamp: &str, now: i64) -> String {
    match timestamp.parse::<jiff::Timestamp>() {
        Ok(then) if then.as_second() != api::time::ZERO_SECONDS => duration(now - then.as_second()),
        _ => UNKNOWN.to_owned(),
    }
}

/// A duration in the short form of kubectl. Source: apimachinery `duration.HumanDuration`.
pub fn duration(seconds: i64) -> String {
    const MINUTE: i64 = 60;
    const HOUR: i64 = 60 * MINUTE;
    const DAY: i64 = 24 * HOUR;
    const YEAR: i64 = 365 * DAY;
    let two = |big: i64, big_unit: &str, small: i64, small_unit: &str| {
        if small == 0 { format!("{big}{big_unit}") } else { format!("{big}{big_unit}{small}{small_unit}") }
    };
    match seconds {
        i64::MIN..-1 => "<invalid>".to_owned(),
        -1..0 => "0s".to_owned(),
        0..120 => format!("{seconds}s"),
        120..600 => two(seconds / MINUTE, "m", seconds % MINUTE, "s"),
        600..10_800 => format!("{}m", seconds / MINUTE),
        10_800..28_800 => two(seconds / HOUR, "h", seconds % HOUR / MINUTE, "m"),
        28_800..172_800 => format!("{}h", seconds / HOUR),
        172_800..691_200 => two(seconds / DAY, "d", seconds % DAY / HOUR, "h"),
        691_200..63_072_000 => format!("{}d", seconds / DAY),
        63_072_000..252_288_000 => two(seconds / YEAR, "y", seconds % YEAR / DAY, "d"),
        _ => format!("{}y", seconds / YEAR),
    }
}

pub(super) fn or(value: &str, empty: &str) -> Value {
    if value.is_empty() { empty.into() } else { value.into() }
}

pub(super) fn number(object: &Value, pointer: &str) -> i64 {
    at(object, pointer).and_then(Value::as_i64).unwrap_or(0)
}

pub(super) fn joined<'a>(values: impl Iterator<Item = &'a str>, empty: &str) -> Value {
    let list: Vec<&str> = values.collect();
    or(&list.join(","), empty)
}

/// `a=b,c=d` of a map, or `<none>`.
pub(super) fn map_cell(object: &Value, pointer: &str) -> Value {
    let list: Vec<String> = string_map(object, pointer).map(|(k, v)| format!("{k}={v}")).collect();
    or(&list.join(","), NONE)
}

/// A label selector in its text form, or `<none>`.
pub(super) fn selector_cell(object: &Value, pointer: &str) -> Value {
    let selector = labels::from_label_selector(at(object, pointer).unwrap_or(&Value::Null));
    selector.map_or("<error>".into(), |selector| or(&selector.to_string(), NONE))
}

pub(super) fn condition<'a>(object: &'a Value, ty: &str) -> Option<&'a Value> {
    items(object, "/status/conditions").iter().find(|c| text(c, "/type") == ty)
}

fn node(column: &str, object: &Value) -> Value {
    let info = |field: &str| or(text(object, &format!("/status/nodeInfo/{field}")), UNKNOWN);
    let address = |ty: &str| {
        let found = items(object, "/status/addresses").iter().find(|a| text(a, "/type") == ty);
        or(found.map_or("", |a| text(a, "/address")), NONE)
    };
    match column {
        "Status" => {
            let ready = match condition(object, "Ready").map(|c| text(c, "/status")) {
                Some("True") => "Ready",
                Some(_) => "NotReady",
                None => "Unknown",
            };
            let cordoned = at(object, "/spec/unschedulable") == Some(&Value::Bool(true));
            format!("{ready}{}", if cordoned { ",SchedulingDisabled" } else { "" }).into()
        }
        "Roles" => {
            let roles = string_map(object, "/metadata/labels").filter_map(|(key, value)| {
                match key.strip_prefix("node-role.kubernetes.io/") {
                    Some(role) if !role.is_empty() => Some(role),
                    _ if key == "kubernetes.io/role" && !value.is_empty() => Some(value),
                    _ => None,
                }
            });
            joined(roles.collect::<BTreeSet<_>>().into_iter(), NONE)
        }
        "Version" => text(object, "/status/nodeInfo/kubeletVersion").into(),
        "Internal-IP" => address("InternalIP"),
        "External-IP" => address("ExternalIP"),
        "OS-Image" => info("osImage"),
        "Kernel-Version" => match (info("kernelVersion"), text(object, "/status/nodeInfo/architecture")) {
            (Value::String(kernel), architecture) if !architecture.is_empty() => {
                format!("{kernel} ({architecture})").into()
            }
            (kernel, _) => kernel,
        },
        "Container-Runtime" => info("containerRuntimeVersion"),
        _ => UNKNOWN.into(),
    }
}

/// Works for both event APIs: `events.k8s.io` names some fields otherwise.
fn event(column: &str, object: &Value, now: i64) -> Value {
    let first_of =
        |pointers: &[&str]| pointers.iter().map(|p| text(object, p)).find(|t| !t.is_empty()).unwrap_or("").to_owned();
    let about = |field: &str| first_of(&[&format!("/involvedObject/{field}"), &format!("/regarding/{field}")]);
    let first = first_of(&["/firstTimestamp", "/deprecatedFirstTimestamp", "/eventTime"]);
    let last = match at(object, "/series") {
        Some(series) => text(series, "/lastObservedTime").to_owned(),
        None => Some(first_of(&["/lastTimestamp", "/deprecatedLastTimestamp"]))
            .filter(|last| !last.is_empty())
            .unwrap_or_else(|| first.clone()),
    };
    let count = match at(object, "/series") {
        Some(series) => series["count"].as_i64().unwrap_or(0),
        None => ["count", "deprecatedCount"].iter().find_map(|name| object[name].as_i64()).unwrap_or(1).max(1),
    };
    match column {
        "Last Seen" => since(&last, now).into(),
        "First Seen" => since(&first, now).into(),
        "Type" => text(object, "/type").into(),
        "Reason" => text(object, "/reason").into(),
        "Object" => {
            let name = about("name");
            let kind = about("kind").to_lowercase();
            if name.is_empty() { kind.into() } else { format!("{kind}/{name}").into() }
        }
        "Subobject" => about("fieldPath").into(),
        "Source" => {
            let component = first_of(&[
                "/source/component",
                "/deprecatedSource/component",
                "/reportingComponent",
                "/reportingController",
            ]);
            let host = first_of(&["/source/host", "/deprecatedSource/host", "/reportingInstance"]);
            if host.is_empty() { component.into() } else { format!("{component}, {host}").into() }
        }
        "Message" => first_of(&["/message", "/note"]).trim().into(),
        "Count" => count.into(),
        _ => UNKNOWN.into(),
    }
}

fn access_modes(object: &Value, pointer: &str) -> Value {
    let all =
        [("ReadWriteOnce", "RWO"), ("ReadOnlyMany", "ROX"), ("ReadWriteMany", "RWX"), ("ReadWriteOncePod", "RWOP")];
    joined(
        all.into_iter()
            .filter(|(mode, _)| items(object, pointer).iter().any(|own| own == mode))
            .map(|(_, short)| short),
        "",
    )
}

pub(super) fn flag(object: &Value, pointer: &str) -> bool {
    at(object, pointer).and_then(Value::as_bool).unwrap_or(false)
}

fn storage(kind: &str, column: &str, object: &Value) -> Value {
    match (kind, column) {
        ("PersistentVolume", "Capacity") => text(object, "/spec/capacity/storage").into(),
        ("PersistentVolumeClaim", "Capacity" | "Access Modes") if text(object, "/spec/volumeName").is_empty() => {
            "".into()
        }
        ("PersistentVolumeClaim", "Capacity") => or(text(object, "/status/capacity/storage"), "0"),
        ("PersistentVolume", "Access Modes") => access_modes(object, "/spec/accessModes"),
        ("PersistentVolumeClaim", "Access Modes") => access_modes(object, "/status/accessModes"),
        ("PersistentVolume", "Reclaim Policy") => text(object, "/spec/persistentVolumeReclaimPolicy").into(),
        (_, "Status") if meta::is_deleting(object) => "Terminating".into(),
        (_, "Status") => text(object, "/status/phase").into(),
        ("PersistentVolume", "Claim") => match &object["spec"]["claimRef"] {
            Value::Null => "".into(),
            claim => format!("{}/{}", text(claim, "/namespace"), text(claim, "/name")).into(),
        },
        (_, "StorageClass") => {
            let older = object["metadata"]["annotations"]["volume.beta.kubernetes.io/storage-class"].as_str();
            older.unwrap_or(text(object, "/spec/storageClassName")).into()
        }
        (_, "VolumeAttributesClass") => or(text(object, "/spec/volumeAttributesClassName"), UNSET),
        (_, "Reason") => text(object, "/status/reason").into(),
        (_, "VolumeMode") => or(text(object, "/spec/volumeMode"), UNSET),
        ("PersistentVolumeClaim", "Volume") => text(object, "/spec/volumeName").into(),
        ("StorageClass", "Provisioner") => text(object, "/provisioner").into(),
        ("StorageClass", "ReclaimPolicy") => or(text(object, "/reclaimPolicy"), "Delete"),
        ("StorageClass", "VolumeBindingMode") => or(text(object, "/volumeBindingMode"), "Immediate"),
        ("StorageClass", "AllowVolumeExpansion") => flag(object, "/allowVolumeExpansion").into(),
        ("VolumeAttachment", "Attacher") => text(object, "/spec/attacher").into(),
        ("VolumeAttachment", "PV") => text(object, "/spec/source/persistentVolumeName").into(),
        ("VolumeAttachment", "Node") => text(object, "/spec/nodeName").into(),
        ("VolumeAttachment", "Attached") => flag(object, "/status/attached").into(),
        ("CSINode", "Drivers") => items(object, "/spec/drivers").len().into(),
        ("CSIDriver", "AttachRequired") => {
            at(object, "/spec/attachRequired").and_then(Value::as_bool).unwrap_or(true).into()
        }
        ("CSIDriver", "PodInfoOnMount") => flag(object, "/spec/podInfoOnMount").into(),
        ("CSIDriver", "TokenRequests") => match items(object, "/spec/tokenRequests") {
            [] => UNSET.into(),
            all => joined(all.iter().map(|one| text(one, "/audience")), ""),
        },
        ("CSIDriver", "RequiresRepublish") => flag(object, "/spec/requiresRepublish").into(),
        ("CSIDriver", "Modes") => {
            joined(items(object, "/spec/volumeLifecycleModes").iter().filter_map(Value::as_str), NONE)
        }
        ("CSIDriver", "StorageCapacity") => flag(object, "/spec/storageCapacity").into(),
        ("CSIStorageCapacity", "StorageClassName") => text(object, "/storageClassName").into(),
        ("CSIStorageCapacity", "Capacity") => text(object, "/capacity").into(),
        ("VolumeAttributesClass", "DriverName") => text(object, "/driverName").into(),
        _ => UNKNOWN.into(),
    }
}
