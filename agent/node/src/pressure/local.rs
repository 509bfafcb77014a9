//! Has pods go that have more on the node's disk than they may, whether or not it is short of room.

use std::collections::{BTreeMap, HashMap};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use agent_core::eviction;
use agent_core::local_storage::{Usage, excess, is_bounded, is_local};
use k8s_cri::v1 as cri;
use k8s_openapi::api::core::v1::Pod;
use tokio::sync::mpsc;

use super::{size, volume_size};
use crate::actions::Hands;
use crate::cri::{CONTAINER_NAME, CriError, POD_UID};
use crate::pods::{Told, evicted};
use crate::{spec, volumes};

/// By pod and container: bytes that it wrote beside its volumes.
type Written = HashMap<(String, String), i64>;

async fn written(hands: &Hands) -> Result<Written, CriError> {
    let stats = hands.cri.runtime().list_container_stats(cri::ListContainerStatsRequest::default()).await?;
    let mut written = Written::new();
    for one in stats.into_inner().stats {
        let labels = one.attributes.map(|attributes| attributes.labels).unwrap_or_default();
        let label = |name: &str| labels.get(name).cloned().unwrap_or_default();
        let bytes = one.writable_layer.and_then(|layer| layer.used_bytes).map_or(0, |used| used.value);
        *written.entry((label(POD_UID), label(CONTAINER_NAME))).or_default() +=
            i64::try_from(bytes).unwrap_or(i64::MAX);
    }
    Ok(written)
}

/// The pod's volumes that are on the node's disk, by name, and the folder of its logs.
fn folders(data_dir: &Path, pod: &Pod) -> (Vec<(String, PathBuf)>, PathBuf) {
    let [namespace, name, uid] = [&pod.metadata.namespace, &pod.metadata.name, &pod.metadata.uid]
        .map(|text| text.as_deref().unwrap_or_default());
    let mut paths = volumes::paths(data_dir, pod);
    let all = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let local = all.filter(|volume| volume.config_map.is_some() || volume.empty_dir.as_ref().is_some_and(is_local));
    (
        local.filter_map(|volume| paths.remove_entry(&volume.name)).collect(),
        spec::log_dir(data_dir, namespace, name, uid),
    )
}

/// Bytes of the files that are mounted into a pod's containers, which may write them: termination messages and `/etc/hosts`.
/// Source: CVE-2020-8557.
fn mounted_files(data_dir: &Path, pod: &Pod) -> i64 {
    let uid = pod.metadata.uid.as_deref().unwrap_or_default();
    let hosts = spec::hosts_file(data_dir, uid).metadata().map_or(0, |file| file.blocks().cast_signed() * 512);
    hosts.saturating_add(size(&spec::messages_dir(data_dir, uid), &[]).0)
}

/// Bytes and files that a pod has on the node's disk beside its containers' own. What it has elsewhere doesn't count.
pub(super) fn held(data_dir: &Path, pod: &Pod) -> (i64, i64) {
    let (volumes, logs) = folders(data_dir, pod);
    let sizes = volumes.iter().filter_map(|(_, folder)| volume_size(folder)).chain([size(&logs, &[])]);
    sizes.fold((mounted_files(data_dir, pod), 0), |all, one| (all.0.saturating_add(one.0), all.1 + one.1))
}

fn usage(data_dir: &Path, pod: &Pod, written: &Written) -> Usage {
    let (uid, spec) = (pod.metadata.uid.clone().unwrap_or_default(), pod.spec.clone().unwrap_or_default());
    let (volumes, logs) = folders(data_dir, pod);
    let volumes = volumes.into_iter().filter_map(|(name, folder)| Some((name, volume_size(&folder)?.0)));
    let own = |one: String| {
        let wrote = written.get(&(uid.clone(), one.clone())).copied().unwrap_or(0);
        let bytes = wrote.saturating_add(size(&logs.join(&one), &[]).0);
        (one, bytes)
    };
    let all = spec.init_containers.into_iter().flatten().chain(spec.containers);
    let containers: BTreeMap<String, i64> = all.map(|one| own(one.name)).collect();
    Usage { volumes: volumes.collect(), containers, files: mounted_files(data_dir, pod) }
}

/// Looks at the pods that are bounded. Returns whether one had to go.
pub(super) async fn check(
    hands: &Arc<Hands>,
    pods: Vec<Arc<Pod>>,
    owner: &mpsc::Sender<Told>,
) -> Result<bool, CriError> {
    let bounded: Vec<_> = pods.into_iter().filter(|pod| is_bounded(pod) && !eviction::is_critical(pod)).collect();
    if bounded.is_empty() {
        return Ok(false);
    }
    let (written, data_dir) = (written(hands).await?, hands.node.data_dir.clone());
    let look = move || -> Vec<(String, String)> {
        let why = |pod: &Arc<Pod>| Some((pod.metadata.uid.clone()?, excess(pod, &usage(&data_dir, pod, &written))?));
        bounded.iter().filter_map(why).collect()
    };
    // Counting files may take its time. It can't panic, and is only given up at shutdown.
    let gone = tokio::task::spawn_blocking(look).await.unwrap_or_default();
    let is_one_gone = !gone.is_empty();
    for (uid, message) in gone {
        let _ = owner.send(evicted(uid, message, false)).await;
    }
    Ok(is_one_gone)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn logs_count_and_what_is_in_memory_does_not() {
        let dir = tempfile::tempdir().expect("a folder");
        let volumes = json!([{"name": "disk", "emptyDir": {}}, {"name": "memory", "emptyDir": {"medium": "Memory"}}]);
        let pod = json!({"metadata": {"namespace": "a", "name": "p", "uid": "u"}, "spec": {"volumes": volumes}});
        let pod = serde_json::from_value(pod).expect("a pod");
        let (paths, logs) = (volumes::paths(dir.path(), &pod), spec::log_dir(dir.path(), "a", "p", "u"));
        for (folder, files) in [(&paths["disk"], 1), (&logs, 2), (&paths["memory"], 4)] {
            std::fs::create_dir_all(folder).expect("made");
            (0..files).for_each(|name| std::fs::write(folder.join(name.to_string()), "").expect("written"));
        }
        assert_eq!(held(dir.path(), &pod).1, 3);
    }

    #[test]
    fn what_is_written_to_a_termination_message_or_the_hosts_file_counts() {
        let dir = tempfile::tempdir().expect("a folder");
        let containers = json!([{"name": "c", "resources": {"limits": {"ephemeral-storage": "3Mi"}}}]);
        let pod = json!({"metadata": {"uid": "u"}, "spec": {"containers": containers}});
        let pod = serde_json::from_value(pod).expect("a pod");
        let files = [spec::message_file(dir.path(), "u", "c", 0), spec::hosts_file(dir.path(), "u")];
        let is_too_much = files.map(|file| {
            std::fs::create_dir_all(file.parent().expect("a folder")).expect("made");
            std::fs::write(file, vec![1; 2 << 20]).expect("written");
            excess(&pod, &usage(dir.path(), &pod, &Written::new())).is_some()
        });
        assert_eq!(is_too_much, [false, true]);
        assert!(held(dir.path(), &pod).0 >= 4 << 20);
    }
}
