//! Volumes that a server exports by NFS. The node's `mount.nfs` agrees with it on a version.
//!
//! Invariant
//!   N1  The folder of such a volume is unmounted and removed, only if it is empty, before anything of its pod is: a removal that
//!       went down into it would delete the server's files.
//! Source: kubelet `pkg/volume/nfs/nfs.go`.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use k8s_openapi::api::core::v1::NFSVolumeSource;
use tokio::process::Command;

use super::{is_mount_point, names, pod_dir, unmount_below};

pub(super) const PLUGIN: &str = "kubernetes.io~nfs";
/// More than the two minutes for which `mount.nfs` tries.
const MOUNT_MAX: Duration = Duration::from_secs(150);

/// Mounts an export, unless it is there.
pub(super) async fn mount(export: &NFSVolumeSource, options: &[String], folder: &Path) -> Result<(), String> {
    if is_mount_point(folder) {
        return Ok(());
    }
    std::fs::create_dir_all(folder).map_err(|error| format!("making {}: {error}", folder.display()))?;
    let NFSVolumeSource { server, path, read_only } = export;
    let is_v6 = server.parse::<std::net::Ipv6Addr>().is_ok();
    let source = if is_v6 { format!("[{server}]:{path}") } else { format!("{server}:{path}") };
    let access = if *read_only == Some(true) { "ro" } else { "defaults" };
    let options: Vec<&str> = options.iter().map(String::as_str).chain([access]).collect();
    let mut command = Command::new("mount");
    command.args(["-t", "nfs", "-o", &options.join(","), "--", &source]).arg(folder).kill_on_drop(true);
    let why = match tokio::time::timeout(MOUNT_MAX, command.output()).await {
        Ok(Ok(output)) if output.status.success() => return Ok(()),
        Ok(Ok(output)) => String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        Ok(Err(error)) => format!("running mount: {error}"),
        Err(_) => format!("no answer within {MOUNT_MAX:?}"),
    };
    Err(format!("mounting {source}, which takes mount.nfs on the node: {why}"))
}

/// Where a pod has such volumes.
pub(super) fn held(data_dir: &Path, uid: &str) -> io::Result<Vec<PathBuf>> {
    let folder = pod_dir(data_dir, uid).join("volumes").join(PLUGIN);
    Ok(names(&folder)?.into_iter().map(|name| folder.join(name)).collect())
}

/// N1. A server that is gone may keep the thread waiting.
pub(super) async fn release(data_dir: &Path, uid: &str) -> io::Result<()> {
    for folder in held(data_dir, uid)? {
        tokio::task::spawn_blocking(move || unmount_below(&folder).and_then(|()| std::fs::remove_dir(&folder)))
            .await??;
    }
    Ok(())
}

/// Whether a path is that of such a volume.
pub(super) fn is_at(path: &Path) -> bool {
    path.parent().is_some_and(|folder| folder.ends_with(PLUGIN))
}
