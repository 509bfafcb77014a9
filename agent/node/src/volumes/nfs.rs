//! Volumes that a server exports by NFS. The node's `mount.nfs` agrees with it on a version.
//!
//! Invariant
//!   N1  The folder of such a volume is unmounted and removed, only if it is empty, before anything of its pod is: a removal that
//!       went down into it would delete the server's files.
//! Source: kubelet `pkg/volume/nfs/nfs.go`.

use std::io;
use std::path::{Path, PathBuf};

use k8s_openapi::api::core::v1::NFSVolumeSource;

use super::{is_mount_point, names, pod_dir, programs, remove_mount_point};

pub(super) const PLUGIN: &str = "kubernetes.io~nfs";

/// Mounts an export, unless it is there.
pub(super) async fn mount(
    NFSVolumeSource { server, path, .. }: &NFSVolumeSource,
    options: &[String],
    is_read_only: bool,
    folder: &Path,
) -> Result<(), String> {
    if is_mount_point(folder) {
        return Ok(());
    }
    let is_v6 = server.parse::<std::net::Ipv6Addr>().is_ok();
    let source = if is_v6 { format!("[{server}]:{path}") } else { format!("{server}:{path}") };
    let mounted = programs::mount(("nfs", &source), options, is_read_only, folder).await;
    mounted.map_err(|why| format!("mounting {source}, which takes mount.nfs on the node: {why}"))
}

/// Where a pod has such volumes.
fn held(data_dir: &Path, uid: &str) -> io::Result<Vec<PathBuf>> {
    let folder = pod_dir(data_dir, uid).join("volumes").join(PLUGIN);
    Ok(names(&folder)?.into_iter().map(|name| folder.join(name)).collect())
}

/// N1. A server that is gone may keep the thread waiting.
pub(super) async fn release(data_dir: &Path, uid: &str) -> io::Result<()> {
    for folder in held(data_dir, uid)? {
        tokio::task::spawn_blocking(move || remove_mount_point(&folder)).await??;
    }
    Ok(())
}
