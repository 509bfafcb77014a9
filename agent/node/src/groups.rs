//! The kernel's groups (cgroups) above those of containers: one for all pods, one for each.
//!
//! The runtime makes a container's group below its pod's, and removes it; what is above is the agent's. Values are decided
//! in `agent_core::groups`.

use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use agent_core::groups::Share;

/// Where the kernel shows them.
const ROOT: &str = "/sys/fs/cgroup";
/// The group of all pods.
const ALL: &str = "keelson";
/// How long the kernel may take to end processes that were killed.
const END_MAX: Duration = Duration::from_secs(2);

/// Who makes groups: the agent must do as its runtime does.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Driver {
    /// Whoever needs one, by the kernel's files.
    #[default]
    Cgroupfs,
    /// systemd, which would undo what others write there. It is CRI-O's usual one.
    Systemd,
}

impl Driver {
    fn of_all(self) -> String {
        match self {
            Self::Cgroupfs => format!("/{ALL}"),
            Self::Systemd => format!("/{ALL}.slice"),
        }
    }

    /// A pod's group, as the runtime is told it.
    pub(crate) fn of_pod(self, uid: &str) -> String {
        match self {
            Self::Cgroupfs => format!("/{ALL}/pod{uid}"),
            Self::Systemd => format!("/{ALL}.slice/{}", slice(uid)),
        }
    }
}

/// In a slice's name each hyphen is a step down.
fn slice(uid: &str) -> String {
    format!("{ALL}-pod{}.slice", uid.replace('-', "_"))
}

fn systemctl(verb: &str, slice: &str, properties: &[String]) -> io::Result<()> {
    let told = std::process::Command::new("systemctl").args([verb, "--runtime", slice]).args(properties).output()?;
    let why = String::from_utf8_lossy(&told.stderr);
    if told.status.success() {
        Ok(())
    } else {
        Err(io::Error::other(format!("systemctl {verb} {slice}: {}", why.trim())))
    }
}

/// What the kernel's groups can do for a container.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Kernel {
    /// They are of version 2.
    pub(crate) is_unified: bool,
    pub(crate) bounds_swap: bool,
}

/// The groups below a folder, which is another in tests.
#[derive(Debug, Clone)]
pub(crate) struct Groups(PathBuf, Driver);

fn write(path: &Path, text: &str) -> io::Result<()> {
    std::fs::write(path, text)
        .map_err(|error| io::Error::new(error.kind(), format!("writing {text} to {}: {error}", path.display())))
}

/// Lets the groups in one have a controller of version 2.
fn hand_down(group: &Path, controller: &str) -> io::Result<()> {
    write(&group.join("cgroup.subtree_control"), &format!("+{controller}")).map_err(|error| match error.kind() {
        // The root of a container's groups is no root to the kernel.
        io::ErrorKind::ResourceBusy => io::Error::other(format!("{error}; move its processes into a group below it")),
        _ => error,
    })
}

/// Removes a group and those in it. Their files go by themselves.
fn remove(group: &Path) -> io::Result<()> {
    let entries = match std::fs::read_dir(group) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for entry in entries.flatten().filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir())) {
        remove(&entry.path())?;
    }
    std::fs::remove_dir(group)
}

impl Groups {
    pub(crate) fn new(driver: Driver) -> Self {
        Self(ROOT.into(), driver)
    }

    /// Whether all controllers have one tree (version 2).
    fn is_unified(&self) -> bool {
        self.0.join("cgroup.controllers").exists()
    }

    /// The trees that there are.
    fn trees(&self) -> Vec<PathBuf> {
        if self.is_unified() {
            return vec![self.0.clone()];
        }
        let entries = std::fs::read_dir(&self.0).into_iter().flatten().flatten().map(|entry| entry.path());
        entries.filter(|path| path.is_dir() && !path.is_symlink()).collect()
    }

    /// Whether the kernel can keep the containers from swapping; asked once the group of all is there.
    pub(crate) fn kernel(&self) -> Kernel {
        let file = if self.is_unified() { "memory.swap.max" } else { "memory.memsw.limit_in_bytes" };
        Kernel { is_unified: self.is_unified(), bounds_swap: self.read(&self.1.of_all(), "memory", file).is_some() }
    }

    /// A file of a group, which is named as the runtime is told it.
    fn read(&self, group: &str, controller: &str, file: &str) -> Option<String> {
        let tree = if self.is_unified() { self.0.clone() } else { self.0.join(controller) };
        std::fs::read_to_string(tree.join(group.trim_start_matches('/')).join(file)).ok()
    }

    fn number(&self, group: &str, controller: &str, file: &str) -> Option<i64> {
        self.read(group, controller, file)?.trim().parse().ok()
    }

    /// Bytes that a group holds and the kernel can't take back at once. Source: cAdvisor's working set.
    fn working_set(&self, group: &str) -> Option<i64> {
        let (all, idle) = match self.is_unified() {
            true => ("memory.current", "inactive_file "),
            false => ("memory.usage_in_bytes", "total_inactive_file "),
        };
        let parts = self.read(group, "memory", "memory.stat")?;
        let idle: i64 = parts.lines().find_map(|line| line.strip_prefix(idle))?.parse().ok()?;
        Some((self.number(group, "memory", all)? - idle).max(0))
    }

    /// Bytes that pods can still get before the kernel kills one of them; `None` if they aren't bounded.
    pub(crate) fn memory_left(&self) -> Option<i64> {
        let (all, file) = (self.1.of_all(), if self.is_unified() { "memory.max" } else { "memory.limit_in_bytes" });
        Some(self.number(&all, "memory", file)? - self.working_set(&all)?)
    }

    /// Processes and threads of a pod.
    pub(crate) fn processes(&self, uid: &str) -> Option<i64> {
        self.number(&self.1.of_pod(uid), "pids", "pids.current")
    }

    /// Makes a group, if it isn't there, and tells the kernel what it may have. `name` is relative.
    fn set(&self, name: &str, share: &Share) -> io::Result<()> {
        if !self.is_unified() {
            for (controller, file, value) in share.apart() {
                let tree = self.0.join(controller);
                // One that this kernel doesn't have bounds nothing for the runtime either.
                if tree.is_dir() {
                    std::fs::create_dir_all(tree.join(name))?;
                    write(&tree.join(name).join(file), &value)?;
                }
            }
            return Ok(());
        }
        std::fs::create_dir_all(self.0.join(name))?;
        let above: Vec<&Path> = Path::new(name).ancestors().skip(1).collect();
        let offered = std::fs::read_to_string(self.0.join("cgroup.controllers"))?;
        for (controller, file, value) in share.unified() {
            if !offered.split_whitespace().any(|one| one == controller) {
                continue;
            }
            for group in above.iter().rev() {
                hand_down(&self.0.join(group), controller)?;
            }
            write(&self.0.join(name).join(file), &value)?;
        }
        Ok(())
    }

    /// What all pods may have together.
    ///
    /// # Errors
    /// What the kernel refuses, such as less memory than they have.
    pub(crate) fn set_all(&self, share: &Share) -> io::Result<()> {
        match self.1 {
            Driver::Cgroupfs => self.set(ALL, share),
            Driver::Systemd => systemctl("set-property", &format!("{ALL}.slice"), &share.of_slice()),
        }
    }

    /// What a pod may have.
    ///
    /// # Errors
    /// What the kernel refuses; and less memory than the pod holds, for which version 2 would kill it.
    pub(crate) fn set_pod(&self, uid: &str, share: &Share) -> io::Result<()> {
        if let (Some(limit), Some(used)) = (share.memory, self.working_set(&self.1.of_pod(uid)))
            && limit < used
        {
            return Err(io::Error::other(format!(
                "attempting to set pod memory limit ({limit}) below current usage ({used})"
            )));
        }
        match self.1 {
            Driver::Cgroupfs => self.set(self.1.of_pod(uid).trim_start_matches('/'), share),
            Driver::Systemd => systemctl("set-property", &slice(uid), &share.of_slice()),
        }
    }

    /// Removes a pod's group. Processes in it that were killed a moment ago are waited for.
    ///
    /// # Errors
    /// That a process is still in it.
    pub(crate) fn remove_pod(&self, uid: &str) -> io::Result<()> {
        if self.1 == Driver::Systemd {
            return systemctl("stop", &slice(uid), &[]).and_then(|()| systemctl("revert", &slice(uid), &[]));
        }
        let begun = Instant::now();
        for tree in self.trees() {
            let group = tree.join(self.1.of_pod(uid).trim_start_matches('/'));
            while let Err(error) = remove(&group) {
                if begun.elapsed() > END_MAX {
                    return Err(io::Error::new(error.kind(), format!("removing {}: {error}", group.display())));
                }
                std::thread::sleep(END_MAX / 100);
            }
        }
        Ok(())
    }

    /// Removes what nobody is in: groups of pods that never came to have a process, and the group of all.
    pub(crate) fn tidy(&self) {
        for all in self.trees().iter().map(|tree| tree.join(ALL)) {
            let pods = std::fs::read_dir(&all).into_iter().flatten().flatten().map(|entry| entry.path());
            // Those that somebody is in stay: another node of this machine may have some.
            pods.filter(|path| path.is_dir()).for_each(|pod| drop(std::fs::remove_dir(pod)));
            let _ = std::fs::remove_dir(all);
        }
    }
}

/// The pod that a process belongs to, by its group.
pub(crate) fn pod_of(pid: i32) -> Option<String> {
    let groups = std::fs::read_to_string(format!("/proc/{pid}/cgroup")).ok()?;
    let below = groups.lines().find_map(|line| line.split_once(&format!("/{ALL}/pod")))?.1;
    below.split('/').next().map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use agent_core::amounts::Amounts;

    use super::*;

    const HALF: Amounts = Amounts { milli_cpus: 500, memory: 1 << 20, disk: 0 };

    #[test]
    fn either_version_is_told_what_pods_may_have() {
        let dir = tempfile::tempdir().expect("a folder");
        let (groups, at) = (Groups(dir.path().into(), Driver::Cgroupfs), |path: &str| dir.path().join(path));
        let read = |path: &str| std::fs::read_to_string(at(path)).expect(path);
        for tree in ["cpu", "memory", "systemd"] {
            std::fs::create_dir(at(tree)).expect("made");
        }
        groups.set_pod("u", &Share::of_all(HALF)).expect("told");
        assert_eq!(
            [read("cpu/keelson/podu/cpu.shares"), read("memory/keelson/podu/memory.limit_in_bytes")],
            ["512", "1048576"]
        );
        assert!(!at("pids").exists(), "this kernel has none");

        std::fs::write(at("cgroup.controllers"), "cpu memory pids").expect("written");
        groups.set_pod("v", &Share::of_all(HALF)).expect("told");
        assert_eq!([read("keelson/podv/memory.max"), read("keelson/podv/pids.max")], ["1048576", "max"]);
        assert_eq!([read("cgroup.subtree_control"), read("keelson/cgroup.subtree_control")], ["+pids", "+pids"]);
    }

    #[test]
    fn what_pods_hold_is_found_below_systemd_too() {
        let dir = tempfile::tempdir().expect("a folder");
        let (all, pod) = ("keelson.slice", "keelson.slice/keelson-poda_b.slice");
        std::fs::create_dir_all(dir.path().join(pod)).expect("made");
        let files = [
            ("", "cgroup.controllers", ""),
            (pod, "pids.current", "7\n"),
            (all, "memory.max", "1000\n"),
            (all, "memory.current", "700\n"),
            (all, "memory.stat", "anon 500\ninactive_file 100\n"),
        ];
        for (group, file, text) in files {
            std::fs::write(dir.path().join(group).join(file), text).expect("written");
        }
        let groups = Groups(dir.path().into(), Driver::Systemd);
        assert_eq!((groups.processes("a-b"), groups.memory_left()), (Some(7), Some(400)));
    }

    #[test]
    fn a_pods_group_goes_with_all_in_it() {
        let dir = tempfile::tempdir().expect("a folder");
        let groups = Groups(dir.path().into(), Driver::Cgroupfs);
        for group in ["cpu/keelson/podu/container", "cpu/keelson/podw", "pids/keelson/podu", "pids/keelson/podv/c"] {
            std::fs::create_dir_all(dir.path().join(group)).expect("made");
        }
        groups.remove_pod("u").expect("removed");
        groups.tidy();
        assert!(!dir.path().join("cpu/keelson").exists() && !dir.path().join("pids/keelson/podu").exists());
        assert!(dir.path().join("pids/keelson/podv").exists());
    }
}
