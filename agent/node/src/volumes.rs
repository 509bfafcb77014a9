//! A pod's volumes on the node: made, kept up to date, removed.
//!
//! Layout below the agent's folder, as kubelet's:
//! `pods/UID/volumes/PLUGIN/NAME`, `pods/UID/etc-hosts`,
//! `pods/UID/containers/NAME/ATTEMPT` (termination message).
//!
//! Source: kubelet `pkg/volume/*`, `volumeutil/atomic_writer.go`.

mod claims;
mod csi;
mod disks;
mod files;
mod flex;
mod images;
mod iscsi;
pub(crate) mod mounts;
mod nfs;
mod programs;
mod room;
pub(crate) mod sub_paths;
pub(crate) mod usage;

use std::collections::BTreeMap;
use std::fs::File;
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};

use agent_core::claims::{DROPPED, inline};
use agent_core::csi::Wanted;
use agent_core::groups::Share;
use agent_core::huge_pages::page_of;
use agent_core::machine::used_volumes;
use k8s_openapi::api::core::v1::{HostPathVolumeSource, Pod, Volume};
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, openat2};
use nix::mount::MsFlags;
use sha2::{Digest as _, Sha256};

pub(crate) use csi::Mounter;
pub(crate) use files::request_token;
pub(crate) use images::{is_left_to_runtime, is_there};

use self::mounts::{is_mount_point, remove_mount_point, remove_tree};
use self::room::Held;
use crate::env::{EnvError, Facts};
use crate::events::as_go_says;
use crate::notes::{read_note, write_note};

/// Why a volume can't be had, in kubelet's words.
#[derive(Debug, thiserror::Error)]
pub(crate) enum VolumeError {
    #[error("MountVolume.SetUp failed for volume {volume:?} : {what}")]
    Wrong { volume: String, what: String },
    #[error(
        "Unable to attach or mount volumes: unmounted volumes=[{volume}], unattached volumes=[], \
         failed to process volumes=[{volume}]: error processing PVC {claim}: {what}"
    )]
    Claim { volume: String, claim: String, what: String },
    #[error("MountVolume.SetUp failed for volume {volume:?} : {what}: {source}")]
    Io {
        volume: String,
        what: String,
        #[source]
        source: std::io::Error,
    },
    #[error("MountVolume.SetUp failed for volume {volume:?} : {source}")]
    Object {
        volume: String,
        #[source]
        source: EnvError,
    },
}

/// Host paths of a pod's volumes, by volume name.
pub(crate) type VolumePaths = BTreeMap<String, PathBuf>;

/// The folder of one pod.
pub(crate) fn pod_dir(data_dir: &Path, uid: &str) -> PathBuf {
    data_dir.join("pods").join(uid)
}

fn volume_dir(data_dir: &Path, uid: &str, plugin: &str, name: &str) -> PathBuf {
    pod_dir(data_dir, uid).join("volumes").join(plugin).join(name)
}

/// Where each volume of the pod is, whether or not it was made yet.
pub(crate) fn paths(data_dir: &Path, pod: &Pod) -> VolumePaths {
    let uid = pod.metadata.uid.as_deref().unwrap_or_default();
    let volumes = pod.spec.iter().flat_map(|s| s.volumes.iter().flatten());
    let place = |volume: &Volume| match (&volume.host_path, plugin(volume)) {
        (Some(host), _) => Some(PathBuf::from(&host.path)),
        (None, Some(CLAIM)) => {
            let link = volume_dir(data_dir, uid, CLAIM, &volume.name);
            Some(std::fs::read_link(&link).unwrap_or(link))
        }
        (None, Some(csi::PLUGIN)) => Some(csi::place(data_dir, uid, &volume.name)),
        (None, Some(plugin)) => Some(volume_dir(data_dir, uid, plugin, &volume.name)),
        (None, None) => None,
    };
    volumes.filter_map(|v| Some((v.name.clone(), place(v)?))).collect()
}

/// The folder of links to volumes that outlive their pods.
const CLAIM: &str = "keelson.io~claim";

fn plugin(volume: &Volume) -> Option<&'static str> {
    match volume {
        Volume { empty_dir: Some(_), .. } => Some("kubernetes.io~empty-dir"),
        Volume { config_map: Some(_), .. } => Some("kubernetes.io~configmap"),
        Volume { secret: Some(_), .. } => Some("kubernetes.io~secret"),
        Volume { projected: Some(_), .. } => Some("kubernetes.io~projected"),
        Volume { downward_api: Some(_), .. } => Some("kubernetes.io~downward-api"),
        Volume { persistent_volume_claim: Some(_), .. } | Volume { ephemeral: Some(_), .. } => Some(CLAIM),
        Volume { csi: Some(_), .. } => Some(csi::PLUGIN),
        Volume { image: Some(_), .. } => Some(images::PLUGIN),
        _ => inline(volume, "").map(|_| CLAIM),
    }
}

/// Whether containers can't write to a volume, whatever their mounts say.
pub(crate) fn is_read_only(volume: &Volume) -> bool {
    agent_core::machine::follows_api(volume)
        || volume.image.is_some()
        || inline(volume, "").is_some_and(|it| agent_core::claims::is_read_only(&it))
        || volume.persistent_volume_claim.as_ref().is_some_and(|claim| claim.read_only == Some(true))
}

/// Makes the pod's volumes, or brings them up to date; returns what failed. That keeps no other from it: a token would expire.
pub(crate) async fn prepare(mounter: &Mounter<'_>, pod: &Pod, facts: &Facts<'_>) -> Vec<VolumeError> {
    let (mut failures, mut held) = (Vec::new(), Held::measure(mounter.data_dir, pod));
    for volume in pod.spec.iter().flat_map(used_volumes) {
        failures.extend(prepare_one(mounter, pod, volume, facts, &mut held).await.err());
    }
    failures
}

async fn prepare_one(
    mounter: &Mounter<'_>,
    pod: &Pod,
    volume: &Volume,
    facts: &Facts<'_>,
    held: &mut Held,
) -> Result<(), VolumeError> {
    let wrong = |what| VolumeError::Wrong { volume: volume.name.clone(), what };
    if let Some(host) = &volume.host_path {
        return check_host_path(&volume.name, host);
    }
    let plugin = plugin(volume).ok_or_else(|| wrong(DROPPED.to_owned()))?;
    let dir = volume_dir(mounter.data_dir, pod.metadata.uid.as_deref().unwrap_or_default(), plugin, &volume.name);
    if plugin == CLAIM {
        // Boxed: most pods have none, and would hold its room.
        return Box::pin(claims::prepare(mounter, pod, volume, &dir)).await;
    }
    if let Some(wanted) = Wanted::of_pod(pod, volume) {
        return mounter.publish(pod, &volume.name, &wanted).await.map(drop).map_err(wrong);
    }
    if mounter.mounts_images && is_left_to_runtime(pod, volume) {
        return Ok(());
    }
    if let Some(image) = &volume.image {
        return mounter.mount_image(image.reference.as_deref().unwrap_or_default(), &dir).await.map_err(wrong);
    }
    let group = pod.spec.as_ref().and_then(|s| s.security_context.as_ref()).and_then(|c| c.fs_group);
    folder(pod, volume, &dir, group, facts)?;
    if volume.empty_dir.is_some() {
        return Ok(());
    }
    let wanted = files::wanted(mounter.client, pod, volume, facts, &dir).await;
    let refuse = |source| VolumeError::Object { volume: volume.name.clone(), source };
    let wanted = wanted.map_err(refuse)?;
    held.admit(&volume.name, files::bytes(&wanted)).map_err(refuse)?;
    let written = files::publish(&dir, &wanted, group);
    held.update(&volume.name, &dir);
    let (volume, what) = (volume.name.clone(), format!("writing {}", dir.display()));
    written.map_err(|source| VolumeError::Io { volume, what, source })
}

/// Makes the folder of a volume that is the pod's alone. What may be secret never touches the node's disk.
fn folder(pod: &Pod, volume: &Volume, dir: &Path, group: Option<i64>, facts: &Facts<'_>) -> Result<(), VolumeError> {
    let (Some(spec), source) = (&pod.spec, volume.empty_dir.as_ref()) else { return Ok(()) };
    let medium = source.map_or(if volume.config_map.is_some() { "" } else { "Memory" }, |source| {
        source.medium.as_deref().unwrap_or_default()
    });
    let wrong = |what| VolumeError::Wrong { volume: volume.name.clone(), what };
    let system = match page_of(medium, spec).map_err(wrong)? {
        Some(page) => Some(("hugetlbfs", format!("pagesize={page}"))),
        None if medium == "Memory" => {
            let own = source.and_then(|source| agent_core::resources::units(source.size_limit.as_ref()?));
            let bounds = [own, Share::of_pod(spec, None).memory].into_iter().flatten().filter(|bytes| *bytes > 0);
            Some(("tmpfs", format!("size={}", bounds.fold(facts.allocatable.memory, i64::min))))
        }
        None if medium.is_empty() => None,
        None => return Err(wrong(format!("unknown storage medium {medium:?}"))),
    };
    let make = || {
        // A sidecar may serve it by FUSE, and be dead or not have started yet.
        if source.is_some() && mounts::foreign(dir).iter().any(|point| point == dir) {
            return Ok(());
        }
        std::fs::create_dir_all(dir)?;
        // What is in use is its containers' to change.
        if dir.read_dir()?.next().is_some() {
            return Ok(());
        }
        if let Some((kind, options)) = &system
            && dir.metadata()?.dev() == dir.join("..").metadata()?.dev()
        {
            let mount =
                |options: &str| nix::mount::mount(Some(*kind), dir, Some(*kind), MsFlags::empty(), Some(options));
            // Swap is the disk too. Linux knows the option since 6.4, and only of tmpfs.
            mount(&format!("{options},noswap")).or_else(|_| mount(options))?;
        }
        std::os::unix::fs::chown(dir, None, group.and_then(|group| u32::try_from(group).ok()))?;
        // With the bit of the group, what is made in it is the group's too.
        set_mode(dir, dir.metadata()?.mode() | if group.is_some() { 0o2777 } else { 0o777 })
    };
    make().map_err(|source| VolumeError::Io {
        volume: volume.name.clone(),
        what: format!("making {}", dir.display()),
        source,
    })
}

/// The text of a file that containers wrote into a volume, if there is one. No link leads out of the volume, and nothing is
/// opened that might be a device or never end.
pub(crate) fn read(data_dir: &Path, pod: &Pod, volume: &str, path: &str) -> std::io::Result<Option<String>> {
    const BYTES_MAX: u64 = 1 << 20;
    let how = OpenHow::new().flags(OFlag::O_PATH | OFlag::O_CLOEXEC).resolve(ResolveFlag::RESOLVE_BENEATH);
    let top = paths(data_dir, pod).remove(volume).unwrap_or_default();
    match File::open(top).and_then(|top| Ok(File::from(openat2(top, path, how)?))) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        Ok(found) if !found.metadata()?.is_file() => Err(std::io::Error::other("it is no plain file")),
        found => std::io::read_to_string(File::open(sub_paths::path_of(&found?))?.take(BYTES_MAX)).map(Some),
    }
}

pub(crate) fn set_mode(path: &Path, mode: u32) -> std::io::Result<()> {
    std::fs::set_permissions(path, std::os::unix::fs::PermissionsExt::from_mode(mode))
}

fn relink(to: &Path, link: &Path) -> std::io::Result<()> {
    if std::fs::read_link(link).is_ok_and(|known| known == to) {
        return Ok(());
    }
    if let Some(folder) = link.parent() {
        std::fs::create_dir_all(folder)?;
    }
    match std::fs::remove_file(link) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error),
        _ => std::os::unix::fs::symlink(to, link),
    }
}

fn digest(text: &str) -> String {
    format!("{:x}", Sha256::digest(text))
}

/// The volumes that are attached to the node and that pods have, as `volumesInUse` names them.
pub(crate) fn in_use(data_dir: &Path) -> Vec<String> {
    let pods = names(&data_dir.join("pods")).unwrap_or_default();
    let all = pods.iter().flat_map(|uid| csi::in_use(data_dir, uid).chain(disks::in_use(data_dir, uid)));
    all.collect::<std::collections::BTreeSet<_>>().into_iter().collect()
}

/// Source: KEP-less, `hostPath.type` of the API's reference.
fn check_host_path(volume: &str, source: &HostPathVolumeSource) -> Result<(), VolumeError> {
    use std::os::unix::fs::FileTypeExt as _;
    let path = Path::new(&source.path);
    let wrong = |what: &str| {
        Err(VolumeError::Wrong {
            volume: volume.to_owned(),
            what: format!("hostPath type check failed: {} {what}", path.display()),
        })
    };
    if path.components().any(|c| c == Component::ParentDir) || !path.is_absolute() {
        return wrong("must be an absolute path without ..");
    }
    let io = |call: &'static str| {
        move |error| {
            // What is in the way may be further up.
            let at = path.ancestors().find(|above| above.is_file()).filter(|_| call == "mkdir").unwrap_or(path);
            let what = format!("{call} {}: {}", at.display(), as_go_says(&error));
            VolumeError::Wrong { volume: volume.to_owned(), what }
        }
    };
    let kind = std::fs::metadata(path).map(|m| m.file_type()).ok();
    match source.type_.as_deref().unwrap_or_default() {
        "" => {
            // As a container runtime does for a bind mount whose source is missing.
            if kind.is_none() { std::fs::create_dir_all(path).map_err(io("mkdir")) } else { Ok(()) }
        }
        "DirectoryOrCreate" if kind.is_none() => std::fs::create_dir_all(path).map_err(io("mkdir")),
        "FileOrCreate" if kind.is_none() => File::create(path).map(drop).map_err(io("open")),
        "Directory" | "DirectoryOrCreate" if kind.is_none_or(|k| !k.is_dir()) => wrong("is not a directory"),
        "File" | "FileOrCreate" if kind.is_none_or(|k| !k.is_file()) => wrong("is not a file"),
        "Socket" if kind.is_none_or(|k| !k.is_socket()) => wrong("is not a socket file"),
        "CharDevice" if kind.is_none_or(|k| !k.is_char_device()) => wrong("is not a character device"),
        "BlockDevice" if kind.is_none_or(|k| !k.is_block_device()) => wrong("is not a block device"),
        "Directory" | "DirectoryOrCreate" | "File" | "FileOrCreate" | "Socket" | "CharDevice" | "BlockDevice" => Ok(()),
        other => wrong(&format!("type {other:?} is unknown")),
    }
}

/// Removes what is left of pods that went while no agent ran: volumes, with secrets in them, and logs. Returns whose it was,
/// and who still has something of a storage driver, a server or the runtime, which must let go first, or what couldn't be removed.
pub(crate) fn sweep(data_dir: &Path, is_known: impl Fn(&str) -> bool) -> std::io::Result<(Vec<String>, Vec<String>)> {
    let (mut gone, mut held) = (Vec::new(), Vec::new());
    for uid in names(&data_dir.join("pods"))?.into_iter().filter(|uid| !is_known(uid)) {
        let had = |plugin: &&str| pod_dir(data_dir, &uid).join("volumes").join(plugin).exists();
        if [csi::PLUGIN, disks::PLUGIN, flex::PLUGIN, images::PLUGIN, nfs::PLUGIN].iter().any(had)
            || remove_tree(&pod_dir(data_dir, &uid)).is_err()
        {
            held.push(uid);
        } else {
            gone.push(uid);
        }
    }
    if let Err(error) = crate::sweep_logs(data_dir, is_known) {
        tracing::warn!(%error, "removing the logs of pods that are gone");
    }
    Ok((gone, held))
}

/// The names of what is in a folder; none if it isn't there.
pub(crate) fn names(dir: &Path) -> std::io::Result<Vec<String>> {
    let entries = match std::fs::read_dir(dir) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?,
    };
    entries.map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_of_the_node_is_of_the_type_that_is_asked_for() {
        let dir = tempfile::tempdir().expect("a folder");
        let _socket = std::os::unix::net::UnixListener::bind(dir.path().join("socket")).expect("a socket");
        let is = |kind: &str, name: &str| {
            let path = dir.path().join(name).display().to_string();
            check_host_path("v", &HostPathVolumeSource { path, type_: Some(kind.to_owned()) }).is_ok()
        };
        assert!(is("DirectoryOrCreate", "a/folder") && is("FileOrCreate", "file") && !is("FileOrCreate", "b/file"));
        let paths = ["a/folder", "file", "socket", "/dev/null", "missing"];
        for (at, kind) in ["Directory", "File", "Socket", "CharDevice"].into_iter().enumerate() {
            assert_eq!(paths.into_iter().filter(|path| is(kind, path)).collect::<Vec<_>>(), [paths[at]]);
        }
        assert!(!is("BlockDevice", "/dev/null") && !is("DirectoryOrCreate", "file") && !is("", "a/../file"));
    }

    #[test]
    fn what_nobody_knows_is_swept_away() {
        let dir = tempfile::tempdir().expect("a folder");
        for left in ["pods/u1/volumes/secret/s", "pods/u2/volumes", "logs/ns_p_u1/c", "logs/ns_p_u2/c", "logs/other"] {
            std::fs::create_dir_all(dir.path().join(left)).expect("made");
        }
        assert_eq!(sweep(dir.path(), |uid| uid == "u2").expect("swept"), (vec!["u1".to_owned()], vec![]));
        let left = |folder: &str| names(&dir.path().join(folder)).expect("read");
        assert_eq!((left("pods"), left("logs").len()), (vec!["u2".to_owned()], 2), "a name of another form stays");
        assert_eq!(sweep(&dir.path().join("nothing"), |_| false).expect("nothing there"), (vec![], vec![]));
    }
}
