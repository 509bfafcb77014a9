//! Which functions a node's agent runs, as a script for the linker; `keelson/build.rs` says what for.
//!
//! An agent takes some pods through their lives under callgrind, which tells the address of each instruction that ran. The
//! linker's map says in which section of which crate each lies; a function has a section of its own.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};

use crate::{cargo_with, install, must, root, target_dir};

const READY_MAX: Duration = Duration::from_secs(120);
/// Long enough for all that an agent does regularly.
const REST: Duration = Duration::from_secs(15);
/// Only the agent is followed, and the supervisor that starts it.
const CALLGRIND: [&str; 8] = [
    "--quiet",
    "--tool=callgrind",
    "--dump-instr=yes",
    "--compress-pos=no",
    "--compress-strings=no",
    "--trace-children=yes",
    "--trace-children-skip-by-arg=store,server,ingress,containerd",
    "--trace-children-skip=*/nft,*/ip,*/iptables,*/ctr",
];

fn map() -> PathBuf {
    target_dir().join("keelson.map")
}

/// Builds the program, and its map.
pub(crate) fn build() -> Result<()> {
    install::ensure(install::FOR_UP)?;
    let arguments = ["build", "--release", "--locked", "-p", "keelson"];
    cargo_with("building", &arguments, &[("KEELSON_LINK_MAP", map().as_os_str())])
}

/// Writes `keelson/agent.ld` by the program that was built last.
pub(crate) fn renew() -> Result<()> {
    install::ensure(install::FOR_CONTAINERS)?;
    install::ensure(install::FOR_COUNTING)?;
    let map = std::fs::read_to_string(map()).context("reading the linker's map; try without --built")?;
    let dir = std::env::temp_dir().join(format!("keelson-layout-{}", std::process::id()));
    std::fs::create_dir_all(&dir)?;
    let profile = profile(&dir)?;
    std::fs::remove_dir_all(&dir)?;
    let sections = sections(&map, &addresses(&profile));
    println!("== {} functions of {} crates", sections.values().map(BTreeSet::len).sum::<usize>(), sections.len());
    std::fs::write(root().join("keelson/agent.ld"), script(&sections)?).context("writing keelson/agent.ld")
}

/// What callgrind says of an agent's life.
fn profile(dir: &Path) -> Result<String> {
    let keelson = || {
        let mut command = Command::new(target_dir().join("release/keelson"));
        command.current_dir(dir);
        command
    };
    must(keelson().args(["image", "demo", "demo.tar"]))?;
    must(keelson().args(["image", "import", "demo.tar", "--data-dir=data"]))?;
    let mut up = Command::new("valgrind");
    up.current_dir(dir).args(CALLGRIND).arg(format!("--callgrind-out-file={}/%p.out", dir.display()));
    let mut up = up.arg(keelson().get_program()).args(["up", "--data-dir=data"]).stdout(Stdio::null()).spawn()?;
    let lived = live(dir);
    must(keelson().args(["down", "--data-dir=data", "--purge"]))?;
    up.wait()?;
    lived?;
    let mut profiles = std::fs::read_dir(dir)?.flatten().filter_map(|file| std::fs::read_to_string(file.path()).ok());
    let is_agents = |profile: &String| profile.lines().any(|line| line.starts_with("cmd:") && line.contains(" agent "));
    profiles.find(is_agents).context("callgrind has no profile of the agent")
}

/// Has the README's example and a pod of its own come, run and go, and the node's metrics read.
fn live(dir: &Path) -> Result<()> {
    let kubectl = |arguments: &str| {
        let mut command = Command::new("kubectl");
        command.current_dir(root()).env("KUBECONFIG", dir.join("data/kubeconfig")).args(arguments.split(' '));
        command
    };
    let begun = Instant::now();
    while !kubectl("wait --for=condition=Ready nodes --all").output()?.status.success() {
        ensure!(begun.elapsed() < READY_MAX, "no node is ready; logs are in {}", dir.display());
        std::thread::sleep(Duration::from_secs(1));
    }
    must(&mut kubectl("apply -f examples/web.yaml"))?;
    // Enough for tables to grow and requests to wait for each other.
    must(&mut kubectl("-n web scale deployment/web --replicas=36"))?;
    must(&mut kubectl("-n web wait --for=jsonpath={.status.readyReplicas}=36 deployment/web --timeout=180s"))?;
    must(&mut kubectl("-n web scale deployment/web --replicas=3"))?;
    must(&mut kubectl("-n web wait --for=condition=Available deployment/web --timeout=120s"))?;
    let node = String::from_utf8(kubectl("get nodes -o jsonpath={.items[0].metadata.name}").output()?.stdout)?;
    // The second connection resumes the first.
    for _ in 0..2 {
        kubectl(&format!("get --raw /api/v1/nodes/{node}/proxy/metrics")).output()?;
    }
    must(&mut kubectl("run plain --image=keelson.local/demo:1 -- sleep 1000"))?;
    std::thread::sleep(REST);
    must(&mut kubectl("delete pod plain --force"))?;
    must(&mut kubectl("delete -f examples/web.yaml"))
}

fn hex(text: &str) -> Option<u64> {
    u64::from_str_radix(text, 16).ok()
}

/// The instructions of the program itself that ran. Source: valgrind's manual, "Callgrind Format Specification".
fn addresses(profile: &str) -> BTreeSet<u64> {
    let objects = profile.split("\nob=").filter(|of| of.lines().next().is_some_and(|file| file.ends_with("/keelson")));
    objects.flat_map(str::lines).filter_map(|line| hex(line.strip_prefix("0x")?.split(' ').next()?)).collect()
}

/// Patterns of the sections that hold these addresses, by a pattern of their file.
fn sections(map: &str, ran: &BTreeSet<u64>) -> BTreeMap<String, BTreeSet<String>> {
    let hit = |line: &str| {
        let [start, _, size, _, place] = line.split_whitespace().collect::<Vec<_>>()[..] else { return None };
        let (file, section) = place.strip_suffix(')')?.rsplit_once(":(").filter(|(_, it)| it.starts_with(".text"))?;
        ran.range(hex(start)?..hex(start)? + hex(size)?).next()?;
        Some((any_build_of(file), without_hash(section)))
    };
    let mut found = BTreeMap::<_, BTreeSet<_>>::new();
    for (file, section) in map.lines().filter_map(hit) {
        found.entry(file).or_default().insert(section);
    }
    found
}

/// Of `/…/libh2-HASH.rlib(…)`, `*/libh2-*`.
fn any_build_of(file: &str) -> String {
    let path = file.split('(').next().unwrap_or(file);
    let name = path.rsplit('/').next().unwrap_or(path);
    name.split_once('-').map_or_else(|| format!("*/{name}*"), |(name, _)| format!("*/{name}-*"))
}

/// Rust's names end in `17h` and a hash, which changes with the compiler and each dependency.
fn without_hash(section: &str) -> String {
    section.rsplit_once("17h").map_or_else(|| section.to_owned(), |(name, _)| format!("{name}17h*"))
}

fn script(sections: &BTreeMap<String, BTreeSet<String>>) -> Result<String> {
    let mut script = "/* Written by `cargo xtask layout`; build.rs says what for. */\n".to_owned();
    writeln!(script, "OVERWRITE_SECTIONS {{ .text : {{")?;
    for (file, sections) in sections {
        writeln!(script, "{file}(")?;
        sections.iter().try_for_each(|section| writeln!(script, "{section}"))?;
        writeln!(script, ")")?;
    }
    writeln!(script, "*(.text .text.*)\n}} }}")?;
    Ok(script)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn functions_that_ran_are_named_as_any_build_has_them() {
        let map = "\
            10 10 8 16 /t/libh2-0a.rlib(h2-0a.h2.cgu.0.o):(.text.unlikely._ZN2h24send17h01E.llvm.7)
            10 10 8  1     _ZN2h24send17h01E.llvm.7
            20 20 8 16 /t/libh2-0a.rlib(h2-0a.h2.cgu.0.o):(.text._ZN2h24idle17h02E)
            20 20 8  1     _ZN2h24idle17h02E
            30 30 8 16 /lib/Scrt1.o:(.text)
            30 30 8  1     _start";
        let profile = "cmd: keelson\nob=/t/keelson\nfn=a\n0x14 0 1\n0x30 0 1\nob=/lib/libc.so.6\nfn=b\n0x20 0 1";
        let found = sections(map, &addresses(profile));
        let script = script(&found).expect("text");
        assert!(
            script.contains("{\n*/Scrt1.o*(\n.text\n)\n*/libh2-*(\n.text.unlikely._ZN2h24send17h*\n)\n*("),
            "{script}"
        );
    }
}
