//! Volumes that outlive their pods: found by the pod's claims or named by itself, linked to from its folder, never removed with it.
//!
//! Source: kubelet `pkg/volume/volume_linux.go` (whose files they are).

use std::fs::File;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use agent_core::claims::{self, Source};
use agent_core::disks::Reach;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim, Pod, Volume};
use kube::Api;
use nix::errno::Errno;
use nix::sys::stat::Mode;

use super::csi::Mounter;
use super::sub_paths::{NO_LINK, path_of};
use super::{VolumeError, check_host_path, nfs, relink, volume_dir};
use crate::named;

/// Links `link` to where the volume is.
pub(super) async fn prepare(mounter: &Mounter<'_>, pod: &Pod, volume: &Volume, link: &Path) -> Result<(), VolumeError> {
    let wrong = |what: String| VolumeError::Wrong { volume: volume.name.clone(), what };
    let io = |what: String| move |source| VolumeError::Io { volume: volume.name.clone(), what, source };
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let (found, claim) = match claims::inline(volume, namespace) {
        Some(found) => (found, None),
        None => claimed(mounter, pod, volume).await.map(|(found, claim)| (found, Some(claim)))?,
    };
    claims::is_asked_rightly(pod, &volume.name, &found).map_err(wrong)?;
    let is_read_only = super::is_read_only(volume) || claims::is_read_only(&found);
    let source = claims::source(&found, namespace).map_err(wrong)?;
    if let Source::Host(host) = &source {
        check_host_path(&volume.name, host)?;
    }
    let (path, is_groups) = mount(mounter, pod, volume, (source, &found, claim), is_read_only).await.map_err(wrong)?;
    // Once, before the pod runs: from then on the modes of its files are its own affair.
    if let Some(group) = group_of(pod).filter(|_| is_groups && !is_read_only && !link.is_symlink()) {
        give(pod, &path, group).await.map_err(io(format!("giving {} to group {group}", path.display())))?;
    }
    relink(&path, link).map_err(io(format!("linking {}", link.display())))
}

/// The volume that a pod has by a claim, and that.
async fn claimed(
    mounter: &Mounter<'_>,
    pod: &Pod,
    volume: &Volume,
) -> Result<(PersistentVolume, PersistentVolumeClaim), VolumeError> {
    let Mounter { client, node, .. } = *mounter;
    let wrong = |what: String| VolumeError::Wrong { volume: volume.name.clone(), what };
    let ask = |error: kube::Error| VolumeError::Object { volume: volume.name.clone(), source: error.into() };
    let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
    let name = claims::claim_of(pod, volume).unwrap_or_default();
    let claims = Api::<PersistentVolumeClaim>::namespaced(client.clone(), namespace);
    let claim = named::find(&claims, &name).await.map_err(ask)?;
    let unfit = |what| VolumeError::Claim { volume: volume.name.clone(), claim: format!("{namespace}/{name}"), what };
    let missing = || format!("failed to fetch PVC from API server: persistentvolumeclaims {name:?} not found");
    let claim = claim.ok_or_else(missing).map_err(unfit)?;
    let found = claims::volume_of(pod, volume, &claim).map_err(unfit)?;
    let found = Api::<PersistentVolume>::all(client.clone()).get(found).await.map_err(ask)?;
    let own = Api::<Node>::all(client.clone()).get(node).await.map_err(ask)?;
    claims::is_reached(&claim, &found, &own.metadata.labels.unwrap_or_default()).map_err(wrong)?;
    Ok((found, claim))
}

/// Returns where it is, and whether its files are still to be given to the pod's group.
async fn mount(
    mounter: &Mounter<'_>,
    pod: &Pod,
    volume: &Volume,
    (source, found, claim): (Source, &PersistentVolume, Option<PersistentVolumeClaim>),
    is_read_only: bool,
) -> Result<(PathBuf, bool), String> {
    let uid = pod.metadata.uid.as_deref().unwrap_or_default();
    let name = found.metadata.name.as_deref().unwrap_or(&volume.name);
    match source {
        Source::Host(host) => Ok((host.path.into(), false)),
        Source::Disk(disk) => {
            let has_files = disk.fs_type.is_some();
            if let Reach::Local(path) = &disk.reach {
                let kind =
                    std::fs::metadata(path).map_err(|error| format!("local volume {path}: {error}"))?.file_type();
                match (kind.is_block_device(), has_files) {
                    (true, true) => {}
                    (true, false) => return Ok((path.into(), false)),
                    (false, true) if kind.is_dir() => return Ok((path.into(), true)),
                    (false, _) => return Err(format!("local volume {path} is not a block device of this node")),
                }
            }
            Ok((mounter.mount_disk((uid, &volume.name), &disk, is_read_only).await?, has_files))
        }
        Source::Flex(source) => mounter.mount_by_program(pod, name, &source, is_read_only).await,
        Source::Nfs(export, options) => {
            let folder = volume_dir(mounter.data_dir, uid, nfs::PLUGIN, &volume.name);
            nfs::mount(&export, &options, is_read_only, &folder).await.map(|()| (folder, false))
        }
        Source::Driver(mut wanted) => {
            wanted.read_only = is_read_only;
            let path = mounter.publish(pod, name, &wanted).await?;
            if let Some(claim) = claim.filter(|_| !is_read_only)
                && let Some(size) = claims::grown(&claim, found)
            {
                mounter.expand(&claim, &wanted, &path, size).await?;
            }
            Ok((path, false))
        }
    }
}

/// The group that a pod's volumes are given to.
pub(super) fn group_of(pod: &Pod) -> Option<u32> {
    let group = pod.spec.as_ref()?.security_context.as_ref()?.fs_group?;
    u32::try_from(group).ok()
}

/// Gives a volume to a group, unless the pod says that its root tells whether it has to be.
pub(super) async fn give(pod: &Pod, path: &Path, group: u32) -> std::io::Result<()> {
    let context = pod.spec.as_ref().and_then(|spec| spec.security_context.as_ref());
    let policy = context.and_then(|context| context.fs_group_change_policy.as_deref());
    if policy == Some("OnRootMismatch") && is_given(path, group) {
        return Ok(());
    }
    let root = path.canonicalize()?;
    tokio::task::spawn_blocking(move || give_all(&root, group, DEPTH_MAX)).await?
}

/// What a group gets of a folder: reading, writing, entering, and what is new in it.
const FOLDER: u32 = 0o2770;
const FILE: u32 = 0o660;
/// Folders within each other; each takes a descriptor.
const DEPTH_MAX: usize = 500;

fn is_given(path: &Path, group: u32) -> bool {
    std::fs::metadata(path).is_ok_and(|found| found.gid() == group && found.mode() & FOLDER == FOLDER)
}

/// Gives everything below a path to a group, but links. Another pod may put one in a file's place at any time, so each is opened
/// first, and what is open is looked at and changed.
fn give_all(path: &Path, group: u32, depth_left: usize) -> std::io::Result<()> {
    let held = match nix::fcntl::open(path, NO_LINK, Mode::empty()) {
        Err(Errno::ENOENT) => return Ok(()),
        opened => File::from(opened?),
    };
    let (found, path) = (held.metadata()?, path_of(&held));
    if found.is_symlink() {
        return Ok(());
    }
    std::os::unix::fs::chown(&path, None, Some(group))?;
    if found.is_dir() {
        let too_deep = || std::io::Error::other(format!("more than {DEPTH_MAX} folders are within each other"));
        let depth_left = depth_left.checked_sub(1).ok_or_else(too_deep)?;
        for entry in std::fs::read_dir(&path)? {
            give_all(&entry?.path(), group, depth_left)?;
        }
    }
    // Last: a root that is right says that all of it is.
    let more = if found.is_dir() { FOLDER } else { FILE };
    super::set_mode(&path, found.permissions().mode() & 0o7777 | more)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_is_given_to_a_group_with_all_that_is_in_it() {
        let dir = tempfile::tempdir().expect("a folder");
        let root = dir.path().join("v");
        std::fs::create_dir_all(root.join("sub")).expect("made");
        std::fs::write(root.join("sub/file"), "x").expect("written");
        std::os::unix::fs::symlink("/etc/passwd", root.join("link")).expect("linked");
        let before = std::fs::metadata("/etc/passwd").expect("there").mode();
        // Its own group: nobody else's can be given by everybody.
        let group = std::fs::metadata(&root).expect("there").gid();
        assert!(!is_given(&root, group));
        give_all(&root, group, DEPTH_MAX).expect("given");
        assert!(is_given(&root, group) && is_given(&root.join("sub"), group));
        assert_eq!(std::fs::metadata(root.join("sub/file")).expect("there").mode() & FILE, FILE);
        assert_eq!(std::fs::metadata("/etc/passwd").expect("there").mode(), before);
    }

    #[test]
    fn a_link_follows_its_volume_and_goes_without_it() {
        let dir = tempfile::tempdir().expect("a folder");
        let (link, data) = (dir.path().join("pods/u/volumes/c/v"), dir.path().join("data"));
        std::fs::create_dir_all(&data).expect("made");
        std::fs::write(data.join("file"), "x").expect("written");
        relink(Path::new("/elsewhere"), &link).expect("linked");
        relink(&data, &link).expect("linked anew");
        assert!(link.join("file").exists());
        super::super::remove_tree(&super::super::pod_dir(dir.path(), "u")).expect("removed");
        assert!(!link.exists() && data.join("file").exists());
    }
}
