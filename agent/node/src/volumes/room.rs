//! One bound for all files that the agent writes into a pod's volumes: they take the node's memory, and count for no pod.
//!
//! What the volumes hold is measured where it lies, not added up from what they are to hold: one that can't be brought up to date
//! keeps its old files.

use std::collections::BTreeMap;
use std::path::Path;

use agent_core::machine::{follows_api, used_volumes};
use k8s_openapi::api::core::v1::Pod;

use super::{plugin, volume_dir};
use crate::env::EnvError;

/// Of one pod, with a block for each part of a path. An object has 1 MiB at most, but a pod may name its keys any number of times.
const POD_BYTES_MAX: usize = 64 << 20;
const BLOCK_BYTES: usize = 4 << 10;

/// The bytes that each of a pod's volumes of files from the API holds, by name.
pub(super) struct Held(BTreeMap<String, usize>);

impl Held {
    pub(super) fn measure(data_dir: &Path, pod: &Pod) -> Self {
        let uid = pod.metadata.uid.as_deref().unwrap_or_default();
        let written = pod.spec.iter().flat_map(used_volumes).filter(|volume| follows_api(volume));
        let dirs = written.filter_map(|one| Some((&one.name, volume_dir(data_dir, uid, plugin(one)?, &one.name))));
        Self(dirs.map(|(name, dir)| (name.clone(), bytes_below(&dir, 0))).collect())
    }

    /// Measures one anew, after a write; one that failed leaves files too.
    pub(super) fn update(&mut self, volume: &str, dir: &Path) {
        self.0.insert(volume.to_owned(), bytes_below(dir, 0));
    }

    /// Whether a volume may hold so much, instead of what it does.
    pub(super) fn admit(&self, volume: &str, bytes: usize) -> Result<(), EnvError> {
        check(bytes + self.0.iter().filter(|(name, _)| *name != volume).map(|(_, held)| held).sum::<usize>())
    }
}

/// What a file counts whose path has so many parts.
pub(super) fn cost(parts: usize, bytes: usize) -> usize {
    BLOCK_BYTES * parts + bytes
}

/// Refuses more than a pod may have.
pub(super) fn check(bytes: usize) -> Result<(), EnvError> {
    if bytes <= POD_BYTES_MAX {
        return Ok(());
    }
    Err(EnvError::Wrong(format!(
        "the files of the pod's configMap, secret, downwardAPI and projected volumes take more than {} MiB together",
        POD_BYTES_MAX >> 20
    )))
}

/// `depth`: 0 for the volume itself, whose folders of versions are no part of a path. No link is followed.
fn bytes_below(dir: &Path, depth: usize) -> usize {
    let of_entry = |path: &Path| match path.symlink_metadata() {
        Ok(it) if it.is_dir() => bytes_below(path, depth + 1),
        Ok(it) if it.is_file() => cost(depth, usize::try_from(it.len()).unwrap_or(POD_BYTES_MAX)),
        _ => 0,
    };
    // Read to its end first, or a deep path would hold a descriptor for each part.
    let names = super::names(dir).unwrap_or_default();
    names.into_iter().map(|name| of_entry(&dir.join(name))).sum()
}

#[cfg(test)]
mod tests {
    use agent_core::amounts::Amounts;
    use serde_json::json;

    use super::super::{Mounter, paths, prepare};
    use super::*;
    use crate::cri::Cri;
    use crate::env::Facts;

    /// Prepares a pod whose volumes show a key of 1 MiB so many times each. Returns how often they do then, and what failed.
    async fn show(data_dir: &Path, times: [usize; 3]) -> ([usize; 3], Vec<String>) {
        let answer = |_: http::Request<kube::client::Body>| async {
            let map = format!(r#"{{"metadata": {{}}, "data": {{"k": "{}"}}}}"#, "x".repeat(1 << 20));
            Ok::<_, std::io::Error>(http::Response::new(kube::client::Body::from(map.into_bytes())))
        };
        let client = kube::Client::new(tower::service_fn(answer), "default");
        let runtime = tempfile::tempdir().expect("a folder");
        let _listener = tokio::net::UnixListener::bind(runtime.path().join("socket")).expect("a socket");
        let cri = Cri::connect(&runtime.path().join("socket")).await.expect("a connection");
        let (drivers, report) = (&Default::default(), &Default::default());
        let mounter =
            Mounter { client: &client, node: "n", data_dir, drivers, cri: &cri, report, mounts_images: false };
        let names = ["a", "b", "c"];
        let volume = |(name, times)| {
            let items: Vec<_> = (0..times).map(|n| json!({"key": "k", "path": format!("p/{n}")})).collect();
            json!({"name": name, "configMap": {"name": "m", "items": items}})
        };
        let volumes: Vec<_> = names.into_iter().zip(times).map(volume).collect();
        let container =
            json!({"name": "c", "volumeMounts": names.map(|name| json!({"name": name, "mountPath": name}))});
        let pod = json!({"metadata": {"uid": "u"}, "spec": {"containers": [container], "volumes": volumes}});
        let pod: Pod = serde_json::from_value(pod).expect("a pod");
        let facts = Facts { host_ips: &[], pod_ips: &[], allocatable: Amounts::default(), data_dir };
        let failed = prepare(&mounter, &pod, &facts).await.iter().map(ToString::to_string).collect();
        let shown = |name| std::fs::read_dir(paths(data_dir, &pod)[name].join("p")).map_or(0, Iterator::count);
        (names.map(shown), failed)
    }

    #[tokio::test]
    async fn all_volumes_of_a_pod_have_one_bound() {
        let dir = tempfile::tempdir().expect("a folder");
        let (shown, failed) = show(dir.path(), [40, 40, 1]).await;
        assert_eq!(shown, [40, 0, 1]);
        assert!(
            matches!(&failed[..], [one] if one.contains("\"b\"") && one.ends_with("64 MiB together")),
            "{failed:?}"
        );
    }

    #[tokio::test]
    async fn what_a_later_volume_holds_counts_when_an_earlier_one_grows() {
        let dir = tempfile::tempdir().expect("a folder");
        assert_eq!(show(dir.path(), [1, 1, 60]).await, ([1, 1, 60], vec![]));
        assert_eq!(show(dir.path(), [1, 1, 61]).await, ([1, 1, 61], vec![]), "its own old files don't");
        assert_eq!(show(dir.path(), [1, 60, 61]).await.0, [1, 1, 61]);
    }
}
