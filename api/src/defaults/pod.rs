//! Defaults of pods and of what they consist of.

use serde_json::{Map, Value, json};

use super::image::pull_policy;
use super::{child, set, set_number};

/// The mode of files that volumes make: 0644.
const FILE_MODE: i64 = 0o644;

pub(super) fn of_type(name: &str, map: &mut Map<String, Value>) {
    match name {
        "PodSpec" => spec(map),
        "Container" | "EphemeralContainer" => container(map),
        "ContainerPort" => set(map, "protocol", "TCP"),
        "Probe" => {
            set_number(map, "timeoutSeconds", 1);
            set_number(map, "periodSeconds", 10);
            set_number(map, "successThreshold", 1);
            set_number(map, "failureThreshold", 3);
        }
        "HTTPGetAction" => {
            set(map, "path", "/");
            set(map, "scheme", "HTTP");
        }
        "GRPCAction" if !map.contains_key("service") => {
            map.insert("service".to_owned(), "".into());
        }
        "ObjectFieldSelector" => set(map, "apiVersion", "v1"),
        "Volume" if map.keys().all(|key| key == "name") => {
            map.insert("emptyDir".to_owned(), json!({}));
        }
        "SecretVolumeSource" | "ConfigMapVolumeSource" | "DownwardAPIVolumeSource" | "ProjectedVolumeSource" => {
            set(map, "defaultMode", FILE_MODE);
        }
        "ImageVolumeSource" => {
            let image = map.get("reference").and_then(Value::as_str).unwrap_or("");
            set(map, "pullPolicy", pull_policy(image));
        }
        "ServiceAccountTokenProjection" => set(map, "expirationSeconds", 3600),
        "HostPathVolumeSource" if !map.contains_key("type") => {
            map.insert("type".to_owned(), "".into());
        }
        "ISCSIVolumeSource" | "ISCSIPersistentVolumeSource" => set(map, "iscsiInterface", "default"),
        "RBDVolumeSource" | "RBDPersistentVolumeSource" => {
            set(map, "pool", "rbd");
            set(map, "user", "admin");
            set(map, "keyring", "/etc/ceph/keyring");
        }
        "AzureDiskVolumeSource" => {
            set(map, "cachingMode", "ReadWrite");
            set(map, "kind", "Shared");
            set(map, "fsType", "ext4");
            set(map, "readOnly", false);
        }
        "ScaleIOVolumeSource" | "ScaleIOPersistentVolumeSource" => {
            set(map, "storageMode", "ThinProvisioned");
            set(map, "fsType", "xfs");
        }
        "ResourceFieldSelector" => set(map, "divisor", "0"),
        "FileKeySelector" => set(map, "optional", false),
        _ => {}
    }
}

fn spec(map: &mut Map<String, Value>) {
    set(map, "restartPolicy", "Always");
    set(map, "terminationGracePeriodSeconds", 30);
    set(map, "dnsPolicy", "ClusterFirst");
    child(map, "securityContext");
    set(map, "schedulerName", "default-scheduler");
    // An older name of the same field, which counts only without the newer one.
    let account =
        ["serviceAccountName", "serviceAccount"].iter().find_map(|f| map.get(*f).filter(|v| *v != "").cloned());
    if let Some(account) = account {
        set(map, "serviceAccountName", account.clone());
        map.insert("serviceAccount".to_owned(), account);
    }
}

fn container(map: &mut Map<String, Value>) {
    let image = map.get("image").and_then(Value::as_str).unwrap_or("");
    set(map, "imagePullPolicy", pull_policy(image));
    set(map, "terminationMessagePath", "/dev/termination-log");
    set(map, "terminationMessagePolicy", "File");
    child(map, "resources");
}

/// What holds of pods, and not of templates of them. Source: `SetDefaults_Pod`.
pub(super) fn of_pod(spec: &mut Map<String, Value>) {
    set(spec, "enableServiceLinks", true);
    let is_on_host = spec.get("hostNetwork") == Some(&Value::Bool(true));
    for list in ["containers", "initContainers"] {
        let all = spec.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten();
        for one in all.filter_map(Value::as_object_mut) {
            if let Some(resources) = child(one, "resources") {
                request_limits(resources);
            }
            if is_on_host {
                share_ports(one);
            }
        }
    }
    if spec.get("resources").is_some_and(|whole| whole.get("limits").or(whole.get("requests")).is_some()) {
        as_a_whole(spec);
    }
}

/// A pod with resources of its own has its containers' huge pages. With limits it asks for what its containers do, or else for
/// those limits (KEP-2837).
fn as_a_whole(spec: &mut Map<String, Value>) {
    let parts = json!({"spec": {"containers": spec.get("containers"), "initContainers": spec.get("initContainers")}});
    let Some(whole) = child(spec, "resources") else { return };
    for (name, sum) in crate::usage::of_pod(&parts, "limits") {
        if name.starts_with("hugepages-")
            && whole.get("requests").is_none_or(|asked| asked.get(&name).is_none())
            && let Some(limits) = child(whole, "limits")
        {
            set(limits, &name, sum.to_string());
        }
    }
    let asked = crate::usage::of_pod(&parts, "requests")
        .into_iter()
        .filter(|(name, _)| matches!(name.as_str(), "cpu" | "memory"));
    if whole.contains_key("limits")
        && let Some(requests) = child(whole, "requests")
    {
        asked.for_each(|(name, sum)| set(requests, &name, sum.to_string()));
    }
    request_limits(whole);
}

/// What a container may use at most it asks for, if it doesn't say otherwise.
fn request_limits(resources: &mut Map<String, Value>) {
    let Some(limits) = resources.get("limits").and_then(Value::as_object).filter(|limits| !limits.is_empty()) else {
        return;
    };
    let limits = limits.clone();
    if let Some(requests) = child(resources, "requests") {
        for (resource, limit) in limits {
            requests.entry(resource).or_insert(limit);
        }
    }
}

/// On the host's network a container's ports are the host's.
fn share_ports(container: &mut Map<String, Value>) {
    let ports = container.get_mut("ports").and_then(Value::as_array_mut).into_iter().flatten();
    for port in ports.filter_map(Value::as_object_mut) {
        if let Some(number) = port.get("containerPort").and_then(Value::as_i64) {
            set_number(port, "hostPort", number);
        }
    }
}
