//! Images as volumes: what is in one, read-only.
//!
//! CRI-O since 1.31 and containerd since 2.1 mount an image that a container names. An older containerd does it by its own program,
//! and so does any if a container wants only a part. What that mounted is kept from garbage collection until the pod goes.
//!
//! Source: KEP-4639; containerd `cmd/ctr/commands/images/mount.go`, `docs/garbage-collection.md`.

use std::io;
use std::path::{Path, PathBuf};

use k8s_cri::v1 as cri;
use k8s_openapi::api::core::v1::{Pod, Volume};
use tokio::process::Command;

use super::csi::Mounter;
use super::{is_mount_point, names, pod_dir};

pub(super) const PLUGIN: &str = "kubernetes.io~image";

/// Whether a runtime that can is to mount a volume: it is an image, and no container wants a part of it, which the version of CRI
/// that is spoken here can't say.
pub(crate) fn is_left_to_runtime(pod: &Pod, volume: &Volume) -> bool {
    let containers =
        pod.spec.iter().flat_map(|spec| spec.containers.iter().chain(spec.init_containers.iter().flatten()));
    let mounts =
        containers.flat_map(|one| one.volume_mounts.iter().flatten()).filter(|mount| mount.name == volume.name);
    volume.image.is_some()
        && mounts.flat_map(|mount| [&mount.sub_path, &mount.sub_path_expr]).flatten().all(String::is_empty)
}

async fn ctr(runtime: &Path, arguments: &[&str]) -> Result<(), String> {
    let mut command = Command::new("ctr");
    command.arg("--address").arg(runtime).args(["--namespace", "k8s.io"]).args(arguments).kill_on_drop(true);
    let output =
        command.output().await.map_err(|error| format!("running ctr, which is part of containerd: {error}"))?;
    if output.status.success() {
        return Ok(());
    }
    Err(String::from_utf8_lossy(&output.stderr).trim().to_owned())
}

impl Mounter<'_> {
    /// Mounts an image that the runtime has.
    ///
    /// # Errors
    /// What the runtime says.
    pub(super) async fn mount_image(&self, reference: &str, folder: &Path) -> Result<(), String> {
        if is_mount_point(folder) {
            return Ok(());
        }
        let image = Some(cri::ImageSpec { image: reference.to_owned(), ..Default::default() });
        let found = self.cri.images().image_status(cri::ImageStatusRequest { image, verbose: false }).await;
        let found = found.map_err(|status| status.message().to_owned())?.into_inner().image;
        let image = found.ok_or_else(|| format!("image {reference:?} went after it was pulled"))?;
        std::fs::create_dir_all(folder).map_err(|error| format!("making {}: {error}", folder.display()))?;
        let target = folder.display().to_string();
        ctr(self.cri.socket(), &["images", "mount", &image.id, &target]).await?;
        // The program's own lease ends after a day.
        ctr(self.cri.socket(), &["snapshots", "label", &target, "containerd.io/gc.root=volume"]).await
    }

    /// Gives back all images that a pod has as volumes.
    ///
    /// # Errors
    /// What the runtime says.
    pub(super) async fn release_images(&self, uid: &str) -> Result<(), String> {
        for folder in held(self.data_dir, uid).map_err(|error| error.to_string())? {
            ctr(self.cri.socket(), &["images", "unmount", "--rm", &folder.display().to_string()]).await?;
            std::fs::remove_dir(&folder).map_err(|error| format!("removing {}: {error}", folder.display()))?;
        }
        Ok(())
    }
}

/// Where a pod has images.
fn held(data_dir: &Path, uid: &str) -> io::Result<Vec<PathBuf>> {
    let folder = pod_dir(data_dir, uid).join("volumes").join(PLUGIN);
    Ok(names(&folder)?.into_iter().map(|name| folder.join(name)).collect())
}

/// Whether a volume that is an image is there.
pub(crate) fn is_there(data_dir: &Path, uid: &str, name: &str) -> bool {
    is_mount_point(&super::volume_dir(data_dir, uid, PLUGIN, name))
}
