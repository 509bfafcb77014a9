//! The machine's mounts, by the kernel's table of them: who is mounted somewhere may never answer, so nobody is asked.
//!
//! Source: proc_pid_mountinfo(5), mount_namespaces(7).

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use nix::mount::{MntFlags, MsFlags};

/// The folders of an agent's in which it mounts, or has drivers mount. A disk anywhere else is the administrator's.
const MOUNTED_IN: [&str; 3] = ["pods", "plugins", "disks"];
/// Where the runtime names pods' networks, and `ip netns` all others. Source: containerd `pkg/netns`.
pub(crate) const NETWORKS: &str = "/var/run/netns";

#[derive(Debug)]
struct Mount {
    id: String,
    parent: String,
    device: String,
    /// The folder of its file system that it shows.
    root: PathBuf,
    point: PathBuf,
    is_shared: bool,
    kind: String,
}

impl Mount {
    fn parse(line: &str) -> Option<Self> {
        let path = |text: &str| {
            let escapes = [("\\040", " "), ("\\011", "\t"), ("\\012", "\n"), ("\\134", "\\")];
            PathBuf::from(escapes.into_iter().fold(text.to_owned(), |text, (code, sign)| text.replace(code, sign)))
        };
        let (own, of_system) = line.split_once(" - ")?;
        let [id, parent, device, root, point, tags @ ..] = &own.split(' ').collect::<Vec<_>>()[..] else { return None };
        Some(Self {
            id: (*id).to_owned(),
            parent: (*parent).to_owned(),
            device: (*device).to_owned(),
            root: path(root),
            point: path(point),
            is_shared: tags.iter().any(|tag| tag.starts_with("shared:")),
            kind: of_system.split(' ').next()?.to_owned(),
        })
    }

    /// Whether it shows just what would be there without it.
    fn repeats(&self, parent: &Self) -> bool {
        let below = self.point.strip_prefix(&parent.point).ok().filter(|below| *below != Path::new(""));
        self.parent == parent.id
            && self.device == parent.device
            && below.is_some_and(|below| parent.root.join(below) == self.root)
    }
}

/// In the order in which they were made.
fn table() -> io::Result<Vec<Mount>> {
    Ok(String::from_utf8_lossy(&std::fs::read("/proc/self/mountinfo")?).lines().filter_map(Mount::parse).collect())
}

/// A folder as the kernel names it, without a look at the folder itself.
pub(crate) fn resolved(dir: &Path) -> PathBuf {
    let parent = dir.parent().and_then(|parent| parent.canonicalize().ok());
    parent.zip(dir.file_name()).map_or_else(|| dir.to_owned(), |(parent, name)| parent.join(name))
}

/// What is mounted at or below a folder, the deepest first.
fn below(dir: &Path) -> io::Result<Vec<Mount>> {
    let (dir, mut all) = (resolved(dir), table()?);
    all.retain(|one| one.point.starts_with(&dir));
    all.sort_by_key(|one| std::cmp::Reverse(one.point.components().count()));
    Ok(all)
}

pub(super) fn is_mount_point(dir: &Path) -> bool {
    below(dir).is_ok_and(|all| all.last().is_some_and(|top| top.point == resolved(dir)))
}

/// Where a pod has mounted something in a volume of its own, or over it, as paths from `dir`. What is in memory always answers.
pub(crate) fn foreign(dir: &Path) -> Vec<PathBuf> {
    let (real, all) = (resolved(dir), below(dir).unwrap_or_default().into_iter());
    let others = all.filter(|one| !matches!(one.kind.as_str(), "tmpfs" | "hugetlbfs"));
    others.filter_map(|one| Some(dir.join(one.point.strip_prefix(&real).ok()?))).collect()
}

/// Sees to it that what a driver's pod mounts in the agent's folder shows on the node, and so in other pods. Under systemd all mounts
/// are shared already. Source: kubelet `MakeRShared`.
pub(crate) fn share(data_dir: &Path) -> io::Result<()> {
    let dir = data_dir.canonicalize()?;
    let above = table()?.into_iter().filter(|one| dir.starts_with(&one.point));
    let on = above.max_by_key(|one| one.point.components().count());
    if on.as_ref().is_some_and(|on| on.is_shared) {
        return Ok(());
    }
    if on.is_none_or(|on| on.point != dir) {
        mount_tree(Some(&dir), &dir, MsFlags::MS_BIND)?;
    }
    mount_tree(None, &dir, MsFlags::MS_SHARED)
}

/// Makes [`NETWORKS`] a mount before a pod has a network. Else the machine's first `ip netns add` does, and the networks that are
/// there by then stay mounted underneath, where the runtime can never remove them. For that reason it isn't done once there are some.
///
/// Source: iproute2 `netns_add`, which takes the same lock. Any user can, so it isn't waited for.
pub(crate) fn share_networks() -> io::Result<()> {
    let dir = Path::new(NETWORKS);
    std::fs::create_dir_all(dir)?;
    let folder = std::fs::File::open(dir)?;
    let locked = folder.try_lock();
    // Only a mount can be shared. The table wouldn't tell: it has those that others cover, too.
    if mount_tree(None, dir, MsFlags::MS_SHARED).is_ok() {
        return Ok(());
    }
    locked?;
    let device = folder.metadata()?.dev();
    if std::fs::read_dir(dir)?.flatten().any(|name| name.metadata().is_ok_and(|named| named.dev() != device)) {
        return Err(io::Error::other("pods have networks there already; drain the node, then start the agent again"));
    }
    mount_tree(Some(dir), dir, MsFlags::MS_BIND)?;
    mount_tree(None, dir, MsFlags::MS_SHARED)
}

fn mount_tree(source: Option<&Path>, dir: &Path, flags: MsFlags) -> io::Result<()> {
    Ok(nix::mount::mount(source, dir, None::<&str>, flags | MsFlags::MS_REC, None::<&str>)?)
}

/// Unmounts all that the agent of a folder has mounted. A disk that the folder is on stays.
///
/// # Errors
/// What the system refuses, or the first mount that stays.
pub fn unmount_all(data_dir: &Path) -> io::Result<()> {
    MOUNTED_IN.iter().try_for_each(|name| unmount_within(&data_dir.join(name)))?;
    let (Ok(dir), all) = (data_dir.canonicalize(), table()?) else { return Ok(()) };
    let top = all.iter().rfind(|one| one.point == dir);
    if top.is_some_and(|top| all.iter().any(|parent| top.repeats(parent))) {
        nix::mount::umount2(&dir, MntFlags::MNT_DETACH)?;
    }
    Ok(())
}

/// Unmounts what is mounted below a folder, but not at it.
///
/// # Errors
/// What the system refuses, or the first mount that stays.
pub fn unmount_within(dir: &Path) -> io::Result<()> {
    let top = resolved(dir);
    unmount(dir, |point| point != top)
}

/// Unmounts what is mounted at or below a folder.
///
/// # Errors
/// What the system refuses, or the first mount that stays.
pub fn unmount_below(dir: &Path) -> io::Result<()> {
    unmount(dir, |_| true)
}

fn unmount(dir: &Path, is_meant: impl Fn(&Path) -> bool) -> io::Result<()> {
    let meant = || below(dir).map(|all| all.into_iter().map(|one| one.point).filter(|point| is_meant(point)));
    // One may take its peers with it: what counts is what is left.
    let refusals: Vec<_> = meant()?.filter_map(|at| nix::mount::umount2(&at, MntFlags::MNT_DETACH).err()).collect();
    let Some(point) = meant()?.next() else { return Ok(()) };
    let why = refusals.first().map_or("something mounts it again", |errno| errno.desc());
    Err(io::Error::other(format!("{} is still mounted: {why}", point.display())))
}

/// Removes a folder after unmounting what is mounted below it.
///
/// # Errors
/// What the system refuses; nothing was removed if something stays mounted.
pub(crate) fn remove_tree(dir: &Path) -> io::Result<()> {
    unmount_below(dir)?;
    match std::fs::remove_dir_all(dir) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

/// Removes a folder where somebody's files were mounted, only if it is empty: they may be there again, by a program that was late.
pub(super) fn remove_mount_point(dir: &Path) -> io::Result<()> {
    unmount_below(dir)?;
    match std::fs::remove_dir(dir) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_that_is_bound_to_itself_is_told_from_a_disk() {
        let parse = |line| Mount::parse(line).expect("a mount");
        let var = parse("20 1 8:1 /@var /var rw - btrfs /dev/sda1 rw");
        let own = parse("30 20 8:1 /@var/my\\040node /var/my\\040node rw master:1 shared:7 - btrfs /dev/sda1 rw");
        assert!(own.repeats(&var) && own.is_shared && !var.is_shared);
        assert_eq!((own.point.to_str(), own.kind.as_str()), (Some("/var/my node"), "btrfs"));
        assert!(!parse("31 20 8:1 /@nodes /var/node rw - btrfs /dev/sda1 rw").repeats(&var), "another subvolume");
        assert!(!parse("32 20 8:17 /@var/node /var/node rw - btrfs /dev/sdb1 rw").repeats(&var), "another disk");
    }

    /// Whether a pod's network can be removed, on a machine that has just started and where something happens before and after it is made.
    fn is_removable(before: fn(), after: fn()) -> bool {
        let machine = std::thread::spawn(move || {
            nix::sched::unshare(nix::sched::CloneFlags::CLONE_NEWNS).expect("a mount namespace, which takes root");
            mount_tree(None, Path::new("/"), MsFlags::MS_PRIVATE).expect("private mounts");
            let memory = Some("tmpfs");
            nix::mount::mount(memory, "/var/run", memory, MsFlags::empty(), None::<&str>).expect("an empty /run");
            before();
            let network = Path::new(NETWORKS).join("cni-pod");
            std::fs::create_dir_all(NETWORKS).and_then(|()| std::fs::write(&network, "")).expect("a name");
            mount_tree(Some(Path::new("/proc/thread-self/ns/net")), &network, MsFlags::MS_BIND).expect("a network");
            after();
            nix::mount::umount2(&network, MntFlags::MNT_DETACH).is_ok() && std::fs::remove_file(&network).is_ok()
        });
        machine.join().expect("no panic")
    }

    #[test]
    fn a_pods_network_can_be_removed_after_somebody_has_added_another() {
        let add =
            || assert!(std::process::Command::new("ip").args(["netns", "add", "his"]).status().expect("ip").success());
        assert!(!is_removable(|| (), add), "what is to be prevented");
        assert!(is_removable(|| share_networks().expect("a mount"), add));
        assert!(
            is_removable(|| (), || assert!(share_networks().is_err())),
            "an agent that adopts pods does that harm itself"
        );
    }
}
