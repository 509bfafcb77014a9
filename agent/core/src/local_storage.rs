//! Pods that have more on the node's disk than they may: their volumes, what their containers write, their logs.
//!
//! Source: kubelet `pkg/kubelet/eviction/eviction_manager.go` (`localStorageEviction`).

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Container, EmptyDirVolumeSource, Pod, PodSpec};
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use crate::groups::together;
use crate::resources::{limit, units};

const DISK: &str = "ephemeral-storage";

/// Bytes that a pod has on the node's disk.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Usage {
    /// By volume: those that come and go with the pod.
    pub volumes: BTreeMap<String, i64>,
    /// By container: what it wrote beside its volumes, and its log.
    pub containers: BTreeMap<String, i64>,
    /// Its hosts file and its termination messages.
    pub files: i64,
}

/// Whether a volume is on the disk and goes with its pod.
pub fn is_local(source: &EmptyDirVolumeSource) -> bool {
    source.medium.as_deref().unwrap_or_default().is_empty()
}

fn bounded_volumes(spec: &PodSpec) -> impl Iterator<Item = (&str, &Quantity)> {
    let volumes = spec.volumes.iter().flatten();
    volumes.filter_map(|volume| {
        let source = volume.empty_dir.as_ref().filter(|source| is_local(source))?;
        let most = source.size_limit.as_ref().filter(|most| units(most).is_some_and(|most| most > 0))?;
        Some((volume.name.as_str(), most))
    })
}

fn bounded_containers(spec: &PodSpec) -> impl Iterator<Item = (&Container, i64)> {
    let all = spec.init_containers.iter().flatten().chain(&spec.containers);
    all.filter_map(|one| Some((one, limit(one, DISK).filter(|most| *most > 0)?)))
}

/// Whether a pod is bounded at all: only then its files need to be counted.
pub fn is_bounded(pod: &Pod) -> bool {
    pod.spec.as_ref().is_some_and(|spec| bounded_volumes(spec).count() + bounded_containers(spec).count() > 0)
}

/// Why a pod must go that has so much; `None` if it has no more than it may.
pub fn excess(pod: &Pod, used: &Usage) -> Option<String> {
    let spec = pod.spec.as_ref()?;
    for (name, most) in bounded_volumes(spec) {
        if used.volumes.get(name) > units(most).as_ref() {
            return Some(format!("Usage of EmptyDir volume {name:?} exceeds the limit {:?}. ", most.0));
        }
    }
    let all: i64 = used.volumes.values().chain(used.containers.values()).chain([&used.files]).sum();
    let most = together(spec, |one| limit(one, DISK).unwrap_or(0));
    if most > 0 && all > most {
        let same = bounded_containers(spec).find(|(_, own)| *own == most).and_then(|(one, _)| written_limit(one));
        let most = same.map_or(most.to_string(), str::to_owned);
        return Some(format!("Pod ephemeral local storage usage exceeds the total limit of containers {most}. "));
    }
    let mut bounded = bounded_containers(spec);
    let (one, _) = bounded.find(|(one, most)| used.containers.get(&one.name) > Some(most))?;
    Some(format!("Container {} exceeded its local ephemeral storage limit {:?}. ", one.name, written_limit(one)?))
}

fn written_limit(container: &Container) -> Option<&str> {
    Some(&container.resources.as_ref()?.limits.as_ref()?.get(DISK)?.0)
}

/// Whether the message of an eviction is one of [`excess`]. That is all that a restarted agent has to tell by.
pub(crate) fn is_excess(message: &str) -> bool {
    let words =
        ["Usage of EmptyDir volume", "Pod ephemeral local storage usage", "exceeded its local ephemeral storage"];
    words.iter().any(|words| message.contains(words))
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn a_sidecar_has_its_share_and_no_more() {
        let of = |name| json!({"name": name, "restartPolicy": "Always", "resources": {"limits": {DISK: "100"}}});
        let pod =
            from_value(json!({"spec": {"initContainers": [of("side")], "containers": [of("main")]}})).expect("a pod");
        let why = |side, main| {
            let containers = [("side".to_owned(), side), ("main".to_owned(), main)].into();
            excess(&pod, &Usage { containers, ..Usage::default() })
        };
        assert_eq!(why(100, 100), None);
        assert!(why(101, 0).is_some_and(|why| why.starts_with("Container side") && is_excess(&why)));
        assert!(why(101, 100).is_some_and(|why| why.starts_with("Pod ephemeral") && is_excess(&why)));
    }

    #[test]
    fn who_has_more_than_he_may_is_told_where() {
        let of = |limit: serde_json::Value| json!({"name": "c", "resources": {"limits": limit}});
        let pod: Pod = from_value(json!({"spec": {
            "containers": [of(json!({"ephemeral-storage": "1Ki"})), {"name": "free"}],
            "volumes": [{"name": "v", "emptyDir": {"sizeLimit": "2Ki"}}, {"name": "m", "emptyDir": {"medium": "Memory", "sizeLimit": "1"}}]}}))
        .expect("a pod");
        let used = |volume: i64, own: i64| Usage {
            volumes: [("v".to_owned(), volume), ("m".to_owned(), 0)].into(),
            containers: [("c".to_owned(), own)].into(),
            files: 0,
        };
        assert!(is_bounded(&pod) && !is_bounded(&Pod::default()));
        assert_eq!(excess(&pod, &used(24, 1000)), None);
        let why = |volume, own| excess(&pod, &used(volume, own)).expect("too much");
        assert_eq!(why(2049, 0), "Usage of EmptyDir volume \"v\" exceeds the limit \"2Ki\". ");
        assert_eq!(why(25, 1000), "Pod ephemeral local storage usage exceeds the total limit of containers 1Ki. ");
        assert!(
            excess(&from_value(json!({"spec": {"containers": [{"name": "free"}]}})).expect("a pod"), &used(1, 1 << 40))
                .is_none()
        );
    }
}
