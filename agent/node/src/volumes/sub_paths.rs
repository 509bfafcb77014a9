//! Parts of volumes (`subPath`), which never lead out of them.
//!
//! Problem. What is in a volume is its pods' to change. A path that was checked may be a link to anything of the node's by the time
//!          that the runtime mounts it (CVE-2017-1002101).
//! Idea.    Go down to it step by step without following a link, and mount what is open then at a place that no pod can reach.
//!          The runtime is told that place.

use std::collections::BTreeMap;
use std::fs::{File, Permissions};
use std::io;
use std::os::fd::AsRawFd as _;
use std::path::{Component, Path, PathBuf};

use k8s_openapi::api::core::v1::Container;
use nix::errno::Errno;
use nix::fcntl::{OFlag, open, openat};
use nix::mount::MsFlags;
use nix::sys::stat::{Mode, mkdirat};

use super::{VolumePaths, pod_dir, remove_tree};

pub(super) const NO_LINK: OFlag = OFlag::O_PATH.union(OFlag::O_NOFOLLOW).union(OFlag::O_CLOEXEC);

/// Where those of a pod are mounted.
pub(crate) fn folder(data_dir: &Path, uid: &str) -> PathBuf {
    pod_dir(data_dir, uid).join("volume-subpaths")
}

/// [`mount`], on a thread that may wait for a volume's server. Most containers have no parts, and needn't wait for a thread.
pub(crate) async fn mount_apart(
    folder: PathBuf,
    container: &Container,
    volumes: &VolumePaths,
    env: &BTreeMap<String, String>,
) -> io::Result<BTreeMap<usize, PathBuf>> {
    if container.volume_mounts.iter().flatten().all(|one| one.sub_path.is_none() && one.sub_path_expr.is_none()) {
        return mount(&folder, container, volumes, env);
    }
    let (container, volumes, env) = (container.clone(), volumes.clone(), env.clone());
    tokio::task::spawn_blocking(move || mount(&folder, &container, &volumes, &env)).await?
}

/// Mounts those of a container below its pod's [`folder`], making what is missing; returns where, by index in `volumeMounts`.
fn mount(
    folder: &Path,
    container: &Container,
    volumes: &VolumePaths,
    env: &BTreeMap<String, String>,
) -> io::Result<BTreeMap<usize, PathBuf>> {
    let (own, mut mounted) = (folder.join(&container.name), BTreeMap::new());
    if own.exists() {
        // Those of its last life may have been replaced since.
        remove_tree(&own)?;
    }
    for (index, mount) in container.volume_mounts.iter().flatten().enumerate() {
        let Some(volume) = volumes.get(&mount.name) else {
            return Err(io::Error::other(format!("volume {:?} of a mount is not there", mount.name)));
        };
        let by_env = mount.sub_path_expr.as_deref().filter(|text| !text.is_empty());
        let by_env = by_env.map(|text| agent_core::env::expand_all(text, env)).transpose().map_err(io::Error::other)?;
        let Some(sub) = by_env.or_else(|| mount.sub_path.clone().filter(|text| !text.is_empty())) else { continue };
        // The API has refused these in a `subPath`, but doesn't know what variables hold.
        if sub.starts_with('/') {
            return Err(io::Error::other(format!("error SubPath `{sub}` must not be an absolute path")));
        }
        if sub.split('/').any(|step| step == "..") {
            return Err(io::Error::other(format!("unable to provision SubPath `{sub}`: must not contain '..'")));
        }
        let place = own.join(index.to_string());
        std::fs::create_dir_all(&own)?;
        let bound = find(volume, Path::new(&sub)).and_then(|part| bind(&part, &place));
        if let Err(error) = bound {
            // Only in the log: by the cause, a pod's links could find out which files the node has.
            let (volume, container) = (&mount.name, &container.name);
            tracing::warn!(%error, sub, volume, container, "a subPath can't be mounted");
            let message = format!("failed to prepare subPath for volumeMount {volume:?} of container {container:?}");
            return Err(io::Error::new(error.kind(), message));
        }
        mounted.insert(index, place);
    }
    Ok(mounted)
}

/// What is open, whatever has its name by now.
pub(super) fn path_of(part: &File) -> PathBuf {
    format!("/proc/self/fd/{}", part.as_raw_fd()).into()
}

fn bind(part: &File, place: &Path) -> io::Result<()> {
    if part.metadata()?.is_dir() { std::fs::create_dir(place) } else { std::fs::write(place, "") }?;
    Ok(nix::mount::mount(Some(&path_of(part)), place, None::<&str>, MsFlags::MS_BIND, None::<&str>)?)
}

fn leads_out() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, "it leads out of its volume")
}

/// Opens a part of a volume. Links that stay within it are followed, once: the files of a ConfigMap are such.
fn find(volume: &Path, sub: &Path) -> io::Result<File> {
    if !sub.components().all(|step| matches!(step, Component::Normal(_) | Component::CurDir)) {
        return Err(leads_out());
    }
    let root = volume.canonicalize()?;
    let resolve = |there: &Path| Some(root.join(there).canonicalize().ok()?.join(sub.strip_prefix(there).ok()?));
    let real = sub.ancestors().find_map(resolve).ok_or(io::ErrorKind::NotFound)?;
    let top = File::from(open(&root, NO_LINK, Mode::empty())?);
    let mode = top.metadata()?.permissions();
    real.strip_prefix(&root)
        .map_err(|_| leads_out())?
        .iter()
        .try_fold(top, |above, name| step(&above, name.as_ref(), &mode))
}

/// Opens what has a name in a folder, unless it is a link; if nothing has, makes a folder that is as open as the volume.
fn step(above: &File, name: &Path, mode: &Permissions) -> io::Result<File> {
    let is_new = match mkdirat(above, name, Mode::S_IRWXU) {
        Err(Errno::EEXIST) => false,
        made => made.map(|()| true)?,
    };
    let part = File::from(openat(above, name, NO_LINK, Mode::empty())?);
    let kind = part.metadata()?.file_type();
    if kind.is_symlink() {
        return Err(leads_out());
    }
    if is_new && kind.is_dir() {
        std::fs::set_permissions(path_of(&part), mode.clone())?;
    }
    Ok(part)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn no_link_leads_out_neither_before_nor_after() -> io::Result<()> {
        let (volume, node) = (tempfile::tempdir()?, tempfile::tempdir()?);
        let (volume, node) = (volume.path(), node.path());
        symlink(node, volume.join("out"))?;
        symlink(node.join("missing"), volume.join("nowhere"))?;
        for sub in ["../x", "/etc", "out", "out/new", "nowhere/new"] {
            assert_eq!(find(volume, sub.as_ref()).err().map(|error| error.kind()), Some(leads_out().kind()), "{sub}");
        }
        symlink(".", volume.join("within"))?;
        let part = find(volume, "within/a/b".as_ref())?;
        std::fs::rename(volume.join("a/b"), volume.join("moved"))?;
        symlink(node, volume.join("a/b"))?;
        std::fs::write(path_of(&part).join("file"), "")?;
        assert!(volume.join("moved/file").exists());
        assert_eq!(std::fs::read_dir(node)?.count(), 0, "nothing was made outside");
        Ok(())
    }
}
