//! What this machine is, as the node's status tells.

use std::path::Path;

use agent_core::amounts::Amounts;
use agent_core::huge_pages::HugePages;

/// The machine.
#[derive(Debug, Clone)]
pub(crate) struct Machine {
    pub(crate) cpus: usize,
    pub(crate) memory_bytes: u64,
    pub(crate) disk_bytes: u64,
    pub(crate) huge_pages: Vec<HugePages>,
    /// As Go names it.
    pub(crate) architecture: &'static str,
    pub(crate) kernel: String,
    pub(crate) os_image: String,
    pub(crate) machine_id: String,
    pub(crate) boot_id: String,
}

impl Machine {
    /// Memory in large pages, which nobody gets who doesn't ask for them.
    pub(crate) fn set_apart(&self) -> Amounts {
        Amounts { memory: self.huge_pages.iter().map(|pages| pages.bytes).sum(), ..Amounts::default() }
    }

    /// What it has for everything that runs on it.
    pub(crate) fn amounts(&self) -> Amounts {
        let number = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
        let milli_cpus = i64::try_from(self.cpus * 1000).unwrap_or(i64::MAX);
        Amounts { milli_cpus, memory: number(self.memory_bytes), disk: number(self.disk_bytes) }
    }
}

fn line(path: &str) -> String {
    std::fs::read_to_string(path).unwrap_or_default().trim().to_owned()
}

/// The large pages of each size that a machine can have, in the order of their sizes.
fn huge_pages(folder: &Path) -> Vec<HugePages> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let read = |entry: std::fs::DirEntry| {
        let count = std::fs::read_to_string(entry.path().join("nr_hugepages")).ok()?;
        HugePages::parse(entry.file_name().to_str()?, &count)
    };
    let mut all: Vec<HugePages> = entries.filter_map(read).collect();
    all.sort_by_key(|pages| pages.size);
    all
}

/// Reads what the kernel and `/etc` say; `data_dir` is on the disk that pods use.
pub(crate) fn read(data_dir: &Path) -> Machine {
    let memory = line("/proc/meminfo");
    let total = memory.lines().find_map(|l| l.strip_prefix("MemTotal:"));
    let kibibytes = total.and_then(|t| t.trim().trim_end_matches(" kB").parse::<u64>().ok()).unwrap_or(0);
    let release = line("/etc/os-release");
    let pretty = release.lines().find_map(|l| l.strip_prefix("PRETTY_NAME=")).unwrap_or("Linux");
    let disk = nix::sys::statvfs::statvfs(data_dir).map_or(0, |s| s.blocks() * s.fragment_size());
    Machine {
        // All of them, not those that this process may use.
        cpus: crate::cpus::all().len().max(1),
        memory_bytes: kibibytes * 1024,
        disk_bytes: disk,
        huge_pages: huge_pages(Path::new("/sys/kernel/mm/hugepages")),
        architecture: match std::env::consts::ARCH {
            "x86_64" => "amd64",
            "aarch64" => "arm64",
            other => other,
        },
        kernel: line("/proc/sys/kernel/osrelease"),
        os_image: pretty.trim_matches('"').to_owned(),
        machine_id: line("/etc/machine-id"),
        boot_id: line("/proc/sys/kernel/random/boot_id"),
    }
}
