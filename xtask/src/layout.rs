//! Which functions a node's agent runs, and which a member of the store runs for each request, as a script for the linker;
//! `keelson/build.rs` says what for.
//!
//! Both work under callgrind, which tells how often the instruction at each address ran. The linker's map says in which section of
//! which crate each lies; a function has a section of its own.

mod agent;
mod store;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use crate::{cargo_with, install, root, target_dir};

const READY_MAX: Duration = Duration::from_secs(120);
const CALLGRIND: [&str; 6] = [
    "--quiet",
    "--tool=callgrind",
    "--dump-instr=yes",
    "--compress-pos=no",
    "--compress-strings=no",
    "--trace-children=yes",
];
/// A name stands for all instances of a generic function. If those that don't run have more than a page, they part what they were to
/// bring together.
const IDLE_BYTES_MAX: u64 = 4096;

fn program() -> PathBuf {
    target_dir().join("release/keelson")
}

fn map() -> PathBuf {
    target_dir().join("keelson.map")
}

/// Builds the program, and its map.
pub(crate) fn build() -> Result<()> {
    install::ensure(install::FOR_UP)?;
    let arguments = ["build", "--release", "--locked", "-p", "keelson"];
    cargo_with("building", &arguments, &[("KEELSON_LINK_MAP", map().as_os_str())])
}

/// Writes `keelson/layout.ld` by the program that was built last.
pub(crate) fn renew() -> Result<()> {
    install::ensure(install::FOR_CONTAINERS)?;
    install::ensure(install::FOR_COUNTING)?;
    let map = std::fs::read_to_string(map()).context("reading the linker's map; try without --built")?;
    let dir = std::env::temp_dir().join(format!("keelson-layout-{}", std::process::id()));
    std::fs::create_dir_all(&dir)?;
    let of_store = addresses(&store::profile(&dir)?, store::REQUESTS / 2);
    let of_agent = addresses(&agent::profile(&dir)?, 1);
    std::fs::remove_dir_all(&dir)?;
    let script = script(&sections(&map), &of_store, &of_agent)?;
    println!("== {} functions", script.matches("\n.text").count());
    std::fs::write(root().join("keelson/layout.ld"), script).context("writing keelson/layout.ld")
}

/// The program, in a folder that gets its profiles.
fn under_callgrind(dir: &Path, options: &[&str]) -> Command {
    let mut command = Command::new("valgrind");
    command.current_dir(dir).args(CALLGRIND).args(options);
    command.arg(format!("--callgrind-out-file={}/%p.out", dir.display())).arg(program());
    command
}

/// The profiles of one of the program's commands, one behind the other.
fn profiles_of(dir: &Path, command: &str) -> Result<String> {
    let files = std::fs::read_dir(dir)?.flatten().filter_map(|file| std::fs::read_to_string(file.path()).ok());
    let names = |line: &str| line.starts_with("cmd:") && line.split(' ').any(|word| word == command);
    let profiles: String = files.filter(|profile| profile.lines().any(names)).collect();
    ensure!(!profiles.is_empty(), "callgrind has no profile of the {command} in {}", dir.display());
    Ok(profiles)
}

fn hex(text: &str) -> Option<u64> {
    u64::from_str_radix(text, 16).ok()
}

/// The instructions of the program itself that ran so many times or more. Source: valgrind's manual, "Callgrind Format Specification".
fn addresses(profile: &str, times: u64) -> BTreeSet<u64> {
    let objects = profile.split("\nob=").filter(|of| of.lines().next().is_some_and(|file| file.ends_with("/keelson")));
    let (mut lines, mut counts) = (objects.flat_map(str::lines), BTreeMap::<u64, u64>::new());
    while let Some(line) = lines.next() {
        if line.starts_with("calls=") {
            // What the callee cost.
            lines.next();
        } else if let [address, _, count] = line.split(' ').collect::<Vec<_>>()[..]
            && let (Some(address), Ok(count)) = (address.strip_prefix("0x").and_then(hex), count.parse::<u64>())
        {
            *counts.entry(address).or_default() += count;
        }
    }
    counts.into_iter().filter(|(_, count)| *count >= times).map(|(address, _)| address).collect()
}

/// A function: patterns that find its file and its section in any build, and where it lies in this one.
struct Section {
    file: String,
    name: String,
    addresses: Range<u64>,
}

impl Section {
    fn has_any(&self, addresses: &BTreeSet<u64>) -> bool {
        addresses.range(self.addresses.clone()).next().is_some()
    }
}

fn sections(map: &str) -> Vec<Section> {
    let section = |line: &str| {
        let [start, _, size, _, place] = line.split_whitespace().collect::<Vec<_>>()[..] else { return None };
        let (file, name) = place.strip_suffix(')')?.rsplit_once(":(").filter(|(_, it)| it.starts_with(".text"))?;
        let addresses = hex(start)?..hex(start)? + hex(size)?;
        Some(Section { file: any_build_of(file), name: without_hash(name), addresses })
    };
    map.lines().filter_map(section).collect()
}

/// The names of sections that ran, and have little beside them under the same name, whichever crate.
fn dense<'a>(sections: &'a [Section], ran: &BTreeSet<u64>) -> BTreeSet<&'a str> {
    let (busy, idle): (Vec<_>, Vec<_>) = sections.iter().partition(|section| section.has_any(ran));
    let mut idle_bytes: BTreeMap<&str, u64> = busy.iter().map(|section| (&*section.name, 0)).collect();
    for Section { name, addresses, .. } in idle {
        idle_bytes.entry(name).and_modify(|bytes| *bytes += addresses.end - addresses.start);
    }
    idle_bytes.into_iter().filter(|(_, bytes)| *bytes <= IDLE_BYTES_MAX).map(|(name, _)| name).collect()
}

/// Of `/…/libh2-HASH.rlib(…)`, `*/libh2-*`.
fn any_build_of(file: &str) -> String {
    let path = file.split('(').next().unwrap_or(file);
    let name = path.rsplit('/').next().unwrap_or(path);
    name.split_once('-').map_or_else(|| format!("*/{name}*"), |(name, _)| format!("*/{name}-*"))
}

/// Rust's names end in `17h` and a hash, which changes with the compiler and each dependency; LLVM may add one of its own.
fn without_hash(section: &str) -> String {
    let cut = |mark| section.rsplit_once(mark).map(|(name, _)| format!("{name}{mark}*"));
    ["17h", ".llvm."].into_iter().find_map(cut).unwrap_or_else(|| section.to_owned())
}

/// What only the store runs, what both run, what only the agent runs, all else. The store's are taken from any file: where crates
/// are optimised as one, they are one file.
fn script(sections: &[Section], of_store: &BTreeSet<u64>, of_agent: &BTreeSet<u64>) -> Result<String> {
    let (mut stores, mut shared) = (dense(sections, of_store), BTreeSet::new());
    let mut agents = BTreeMap::<&str, BTreeSet<&str>>::new();
    for Section { file, name, .. } in sections.iter().filter(|section| section.has_any(of_agent)) {
        shared.extend(stores.take(name.as_str()));
        if !shared.contains(name.as_str()) {
            agents.entry(file).or_default().insert(name);
        }
    }
    let mut script = "/* Written by `cargo xtask layout`; build.rs says what for. */\n".to_owned();
    writeln!(script, "OVERWRITE_SECTIONS {{ .text : {{")?;
    for (file, names) in [("*", stores), ("*", shared)].into_iter().chain(agents) {
        writeln!(script, "{file}(")?;
        names.iter().try_for_each(|name| writeln!(script, "{name}"))?;
        writeln!(script, ")")?;
    }
    writeln!(script, "*(.text .text.*)\n}} }}")?;
    Ok(script)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_instructions_are_counted_over_all_profiles_and_callees_are_not() {
        let profile = "cmd: keelson\nob=/t/keelson\nfn=a\n0x14 0 5\n0x30 0 1\ncalls=1 0x20 0\n0x30 0 99\n\
            ob=/lib/libc.so.6\nfn=b\n0x20 0 99\n";
        assert_eq!(addresses(profile, 1), [0x14, 0x30].into());
        assert_eq!(addresses(&profile.repeat(2), 10), [0x14].into());
    }

    #[test]
    fn functions_are_named_as_any_build_has_them_and_shared_ones_lie_between_store_and_agent() {
        let map = "\
            10 10    8 16 /t/libh2-0a.rlib(h2-0a.h2.cgu.0.o):(.text.unlikely._ZN2h24send17h01E.llvm.7)
            10 10    8  1     _ZN2h24send17h01E.llvm.7
            20 20    8 16 /t/libh2-0a.rlib(h2-0a.h2.cgu.0.o):(.text._ZN2h24idle17h02E)
            30 30    8 16 /lib/Scrt1.o:(.text)
            40 40    8 16 /t/libmio-0b.rlib(mio.o):(.text._ZN4wake17h03E)
            50 50    8 16 /t/libraft-0c.rlib(raft.o):(.text._ZN4step17h04E)
            60 60    8 16 /t/libraft-0c.rlib(raft.o):(.text._ZN7generic17h05E)
            70 70 2000 16 /t/libh2-0a.rlib(h2.o):(.text._ZN7generic17h06E)";
        let script = script(&sections(map), &[0x40, 0x50, 0x60].into(), &[0x14, 0x30, 0x40].into()).expect("text");
        let wanted = "{ *( .text._ZN4step17h* ) *( .text._ZN4wake17h* ) \
            */Scrt1.o*( .text ) */libh2-*( .text.unlikely._ZN2h24send17h* ) *(";
        assert!(script.replace('\n', " ").contains(wanted), "{script}");
    }
}
