//! Disks that the node reaches by itself: found, formatted if they are empty, and mounted once for all its pods.
//!
//! Invariants
//!   K1  Only a disk that was read, and has neither a file system nor partitions, is formatted.
//!   K2  Before anything is done about a disk, a file in its pod's folder says so, and that goes last: an agent that is killed at any
//!       moment gives back what it took.
//!   K3  No disk is mounted below a pod's folder, where it would be emptied with that: `disks/DIGEST/{mount,device}`.
//!   K4  A claim's unit is touched only once one version of the node's object has it both in use and attached: from then on it is
//!       given to no other node before this one lets go. Nothing else keeps two from writing to one file system.
//! Source: kubelet `pkg/volume/{iscsi,fc,local}`; mount-utils `SafeFormatAndMount`.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use agent_core::disks::{Disk, Reach};
use k8s_openapi::api::core::v1::Node;
use kube::Api;
use nix::errno::Errno;
use nix::fcntl::OFlag;
use nix::sys::stat::Mode;
use nix::sys::statvfs::{FsFlags, statvfs};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::Instant;

use super::csi::Mounter;
use super::programs::{self, run};
use super::{
    CLAIM, digest, is_mount_point, iscsi, names, pod_dir, read_note, relink, remove_mount_point, volume_dir, write_note,
};

pub(super) const PLUGIN: &str = "keelson.io~disk";
/// How long the kernel and udev may take to show a unit, and then multipathd to join its paths.
const FOUND_WITHIN: Duration = Duration::from_secs(30);
const JOINED_WITHIN: Duration = Duration::from_secs(10);
const LOOK_EVERY: Duration = Duration::from_millis(200);

static TURNS: [Mutex<()>; 16] = [const { Mutex::const_new(()) }; 16];

/// Who logs out of a target must know that nobody is about to use it; who waits for one mustn't keep all others waiting.
async fn turn(reach: &Reach) -> MutexGuard<'static, ()> {
    let shared = match reach {
        Reach::Local(path) => path,
        Reach::Iscsi(target, _) => &target.iqn,
        Reach::Ports(..) | Reach::Identified(_) => "",
    };
    turn_at(shared).await
}

pub(super) async fn turn_at(shared: &str) -> MutexGuard<'static, ()> {
    TURNS[usize::from(Sha256::digest(shared)[0]) % TURNS.len()].lock().await
}

/// K2.
#[derive(Debug, Serialize, Deserialize)]
struct Held {
    reach: Reach,
    attached_as: Option<String>,
}

fn folder(data_dir: &Path, reach: &Reach) -> io::Result<PathBuf> {
    Ok(data_dir.join("disks").join(digest(&serde_json::to_string(reach)?)))
}

impl Mounter<'_> {
    /// Gives a disk to the pod of a UID, under a name; returns where it is.
    pub(super) async fn mount_disk(
        &self,
        (uid, name): (&str, &str),
        disk: &Disk,
        is_read_only: bool,
    ) -> Result<PathBuf, String> {
        let file = |error: io::Error| format!("noting whose the disk is: {error}");
        let (note, folder) = (volume_dir(self.data_dir, uid, PLUGIN, name), folder(self.data_dir, &disk.reach));
        let place = folder.map_err(file)?.join(if disk.fs_type.is_some() { "mount" } else { "device" });
        // A link may be of before the machine's start, and lead to another disk by now.
        let is_there = || match disk.fs_type {
            Some(_) => is_mount_point(&place),
            None => std::fs::read_link(&place).is_ok_and(|known| Some(known) == device(&paths(&disk.reach))),
        };
        let writes = disk.fs_type.is_some() && !is_read_only && !disk.options.iter().any(|option| option == "ro");
        let is_sealed = || writes && statvfs(&place).is_ok_and(|it| it.flags().contains(FsFlags::ST_RDONLY));
        if volume_dir(self.data_dir, uid, CLAIM, name).is_symlink() && is_there() && !is_sealed() {
            return Ok(place);
        }
        let _turn = turn(&disk.reach).await;
        write_note(&note, &Held { reach: disk.reach.clone(), attached_as: disk.attached_as.clone() }).map_err(file)?;
        self.is_attached(disk).await?;
        if is_there() {
            // Who came first may only read.
            if is_sealed() {
                run("mount", &["-o", "remount,rw", &place.to_string_lossy()], &[]).await?;
            }
            return Ok(place);
        }
        match &disk.reach {
            Reach::Local(_) => {}
            Reach::Iscsi(target, _) => iscsi::log_in(target, &self.secret(disk.secret.as_ref()).await?).await?,
            Reach::Ports(..) | Reach::Identified(_) => scan().await,
        }
        let device = find(&disk.reach).await?;
        let Some(kind) = &disk.fs_type else { return relink(&device, &place).map(|()| place).map_err(file) };
        let device = device.to_string_lossy();
        make_fit(&device, kind, is_read_only).await?;
        programs::mount((kind, &device), &disk.options, is_read_only, &place).await.map(|()| place)
    }

    /// K4.
    async fn is_attached(&self, disk: &Disk) -> Result<(), String> {
        let Some(name) = &disk.attached_as else { return Ok(()) };
        self.report.notify_one();
        let node = Api::<Node>::all(self.client.clone()).get(self.node).await.map_err(|error| error.to_string())?;
        let status = node.status.unwrap_or_default();
        let is_in_use = status.volumes_in_use.iter().flatten().any(|one| one == name);
        match is_in_use && status.volumes_attached.iter().flatten().any(|one| one.name == *name) {
            true => Ok(()),
            false => Err(format!("volume {name} isn't attached to this node yet")),
        }
    }
}

/// Has each adapter of Fibre Channel look for new units. One that can't shows in that a disk isn't found.
async fn scan() {
    for adapter in names(Path::new("/sys/class/fc_host")).unwrap_or_default() {
        let _ = tokio::fs::write(format!("/sys/class/scsi_host/{adapter}/scan"), "- - -").await;
    }
}

/// The devices by which the node sees a disk, one for each way to it.
fn paths(reach: &Reach) -> BTreeSet<PathBuf> {
    if let Reach::Local(path) = reach {
        return Path::new(path).canonicalize().into_iter().collect();
    }
    linked(|link| reach.is_linked_by(link))
}

/// Where those of udev's links lead that are wanted.
fn linked(is_wanted: impl Fn(&str) -> bool) -> BTreeSet<PathBuf> {
    let root = Path::new("/dev/disk");
    let below = |kind| names(&root.join(kind)).unwrap_or_default().into_iter().map(move |it| format!("{kind}/{it}"));
    let links = below("by-path").chain(below("by-id")).filter(|link| is_wanted(link));
    links.filter_map(|link| root.join(link).canonicalize().ok()).collect()
}

fn in_sysfs(device: &Path) -> PathBuf {
    Path::new("/sys/class/block").join(device.file_name().unwrap_or_default())
}

/// The device that multipathd has made of these.
fn joined(paths: &BTreeSet<PathBuf>) -> Option<PathBuf> {
    let holders = paths.iter().flat_map(|path| names(&in_sysfs(path).join("holders")).unwrap_or_default());
    let mut all = holders.map(|name| Path::new("/dev").join(name)).chain(paths.iter().cloned());
    all.find(|one| std::fs::read(in_sysfs(one).join("dm/uuid")).is_ok_and(|id| id.starts_with(b"mpath-")))
}

fn device(paths: &BTreeSet<PathBuf>) -> Option<PathBuf> {
    joined(paths).or_else(|| paths.first().cloned())
}

async fn find(reach: &Reach) -> Result<PathBuf, String> {
    let has_several = match reach {
        Reach::Iscsi(target, _) => target.portals.len() > 1,
        Reach::Ports(ports, _) => ports.len() > 1,
        Reach::Local(_) | Reach::Identified(_) => false,
    };
    let begun = Instant::now();
    loop {
        let (paths, waited) = (paths(reach), begun.elapsed());
        let may_be_joined = (has_several || paths.len() > 1) && joined(&paths).is_none() && waited < JOINED_WITHIN;
        match device(&paths) {
            Some(device) if !may_be_joined => return Ok(device),
            None if waited > FOUND_WITHIN => return Err(format!("udev shows no disk in /dev/disk for {reach:?}")),
            _ => tokio::time::sleep(LOOK_EVERY).await,
        }
    }
}

/// K1. `blkid` says the same of a disk that it can't read, so it has to before and after that was seen to be read.
async fn is_empty(device: &str) -> Result<bool, String> {
    const NOTHING_FOUND: i32 = 2;
    let finds_nothing = async || {
        let said = programs::output("blkid", &["--probe", "--no-part-details", device]).await?;
        Ok::<_, String>(said.status.code() == Some(NOTHING_FOUND) && said.stderr.is_empty())
    };
    if !finds_nothing().await? {
        return Ok(false);
    }
    run("dd", &[&format!("if={device}"), "of=/dev/null", "bs=1M", "count=1", "iflag=direct"], &[]).await?;
    finds_nothing().await
}

/// Makes a file system on a disk that is empty (K1), or mends the one that is there.
pub(super) async fn make_fit(device: &str, kind: &str, is_read_only: bool) -> Result<(), String> {
    /// Of `fsck`: it has mended something, or the disk is mounted.
    const MOUNTABLE: [i32; 4] = [1, 2, 3, 8];
    if !kind.bytes().all(|letter| letter.is_ascii_alphanumeric()) {
        return Err(format!("{kind:?} is no kind of file system"));
    }
    match (is_empty(device).await?, is_read_only) {
        (false, true) => Ok(()),
        (false, false) => run("fsck", &["-a", device], &MOUNTABLE).await.map(drop),
        (true, true) => Err(format!("{device} has no file system, and is read-only")),
        (true, false) => {
            let spare: &[&str] = if kind.starts_with("ext") { &["-m0"] } else { &[] };
            run(&format!("mkfs.{kind}"), &[spare, &[device]].concat(), &[]).await.map(drop)
        }
    }
}

/// What a pod has, by its note.
fn held(data_dir: &Path, uid: &str) -> io::Result<Vec<(PathBuf, Held)>> {
    let folder = pod_dir(data_dir, uid).join("volumes").join(PLUGIN);
    // No volume's name has a dot: that is a note which isn't whole.
    let notes = names(&folder)?.into_iter().filter(|name| !name.contains('.')).map(|name| folder.join(name));
    notes.filter_map(|note| read_note(&note).map(|held| Some((note, held?))).transpose()).collect()
}

fn held_by_all(data_dir: &Path) -> io::Result<Vec<(PathBuf, Held)>> {
    let each = names(&data_dir.join("pods"))?.into_iter().map(|uid| held(data_dir, &uid));
    Ok(each.collect::<io::Result<Vec<_>>>()?.into_iter().flatten().collect())
}

/// The names under which a pod's disks are attached. What can't be read is told of when the pod goes.
pub(super) fn in_use(data_dir: &Path, uid: &str) -> impl Iterator<Item = String> + use<> {
    held(data_dir, uid).unwrap_or_default().into_iter().filter_map(|(_, held)| held.attached_as)
}

/// Gives back a pod's disks; the last who has one puts it away.
pub(super) async fn release(data_dir: &Path, uid: &str) -> Result<(), String> {
    let file = |error: io::Error| format!("giving back a disk: {error}");
    for (note, Held { reach, .. }) in held(data_dir, uid).map_err(file)? {
        let _turn = turn(&reach).await;
        let others = held_by_all(data_dir).map_err(file)?.into_iter().filter(|(other, _)| *other != note);
        let others: Vec<Reach> = others.map(|(_, held)| held.reach).collect();
        if !others.contains(&reach) {
            unmount(&folder(data_dir, &reach).map_err(file)?).await?;
            forget(&reach, &others).await?;
        }
        std::fs::remove_file(note).map_err(file)?;
    }
    Ok(())
}

/// Not lazily: all must be on the disk before another node has it.
pub(super) async fn unmount(folder: &Path) -> Result<(), String> {
    let place = folder.join("mount");
    if is_mount_point(&place) {
        run("umount", &[&place.to_string_lossy()], &[]).await?;
    }
    remove_mount_point(&place)
        .and_then(|()| super::remove_tree(folder))
        .map_err(|error| format!("removing {}: {error}", folder.display()))
}

/// Whether somebody has mounted the disk of one of these paths, or built on it.
fn is_any_taken(paths: &BTreeSet<PathBuf>) -> bool {
    let alone = |disk: PathBuf| nix::fcntl::open(&disk, OFlag::O_EXCL | OFlag::O_CLOEXEC, Mode::empty());
    paths.iter().filter_map(|path| device(&[path.clone()].into())).any(|disk| alone(disk).err() == Some(Errno::EBUSY))
}

/// The unit's number may be given to another disk, which the kernel would take for this one. What the machine itself uses stays.
async fn forget(reach: &Reach, others: &[Reach]) -> Result<(), String> {
    let own = paths(reach);
    let is_anothers = others.iter().any(|other| !paths(other).is_disjoint(&own));
    if matches!(reach, Reach::Local(_)) || is_anothers || is_any_taken(&own) {
        return Ok(());
    }
    let mut units = own.clone();
    if let Some(joined) = joined(&own) {
        units.extend(names(&in_sysfs(&joined).join("slaves")).unwrap_or_default().into_iter().map(PathBuf::from));
        run("multipath", &["-f", &joined.to_string_lossy()], &[]).await?;
    }
    for switch in units.iter().map(|unit| in_sysfs(unit).join("device/delete")).filter(|switch| switch.exists()) {
        tokio::fs::write(&switch, "1").await.map_err(|error| format!("writing {}: {error}", switch.display()))?;
    }
    let Reach::Iscsi(target, _) = reach else { return Ok(()) };
    let is_shared = others.iter().any(|other| matches!(other, Reach::Iscsi(other, _) if other.iqn == target.iqn));
    let units = format!("-iscsi-{}-lun-", target.iqn);
    if is_shared || is_any_taken(&linked(|link| link.contains(&units))) { Ok(()) } else { iscsi::log_out(target).await }
}
