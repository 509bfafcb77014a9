//! What one checkout has built serves the next.
//!
//! Problem. Cargo knows a source by its time. All files of a new clone are newer than what was built, so it compiles the whole
//!          workspace again, for half an hour of two slow cores. Those of an old clone are older, so it runs another's code.
//! Idea.    After its builds `cargo xtask test` notes what each source holds, and its time. Before the next, in whichever checkout,
//!          sources that hold the same get that time again and all others a later one. What anybody compiled of them in between,
//!          from who knows what, is forgotten.
//!
//! Invariant
//!   U1  Cargo takes for fresh only what was compiled from sources with this checkout's content, unless another checkout builds
//!       into the folder at the same time.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::SystemTime;

use anyhow::{Context as _, Result, ensure};

/// In the first of the build folders.
const NOTE: &str = "sources.json";
/// Where cargo remembers what it built, a folder `PACKAGE-HASH` for each unit: in `PROFILE` or `TRIPLE/PROFILE`.
const FINGERPRINTS: &str = ".fingerprint";

/// A digest and a time for each file and folder, by its path in the checkout.
type Sources = BTreeMap<PathBuf, (u64, SystemTime)>;

/// A checkout and where it is built.
pub(crate) struct Builds {
    pub(crate) root: PathBuf,
    /// Cargo's target folders; at least one.
    pub(crate) folders: Vec<PathBuf>,
}

impl Builds {
    /// Makes cargo see what has changed since [`Self::note`], and nothing else. Returns how many sources have.
    pub(crate) fn adopt(&self) -> Result<usize> {
        let (noted, noted_at) = self.noted().unwrap_or((Sources::new(), SystemTime::UNIX_EPOCH));
        let sources = sources(&self.root)?;
        // Should cargo keep its fingerprints elsewhere one day, nothing is known of what was built since.
        let is_known = self.forget_since(noted_at, &self.packages(&sources))?;
        let mut changed = 0;
        for (path, (digest, time)) in &sources {
            let same = noted.get(path).filter(|(noted, _)| is_known && noted == digest);
            changed += usize::from(same.is_none());
            let wanted = match same {
                Some((_, noted)) => *noted,
                None if *time > noted_at => continue,
                None => SystemTime::now(),
            };
            if wanted != *time {
                let set = File::open(self.root.join(path)).and_then(|file| file.set_modified(wanted));
                set.with_context(|| format!("setting the time of {}", path.display()))?;
            }
        }
        Ok(changed)
    }

    /// Says that all which was built since [`Self::adopt`] is of this checkout.
    pub(crate) fn note(&self) -> Result<()> {
        let note = self.folders[0].join(NOTE);
        fs::write(&note, serde_json::to_vec(&sources(&self.root)?)?)
            .with_context(|| format!("writing {}", note.display()))
    }

    /// A note that can't be read is as good as none: all is built anew.
    fn noted(&self) -> Option<(Sources, SystemTime)> {
        let note = self.folders[0].join(NOTE);
        Some((serde_json::from_slice(&fs::read(&note).ok()?).ok()?, modified(&note).ok()?))
    }

    /// The names of the checkout's packages, in whichever workspace.
    fn packages(&self, sources: &Sources) -> Vec<String> {
        let name = |manifest: &PathBuf| {
            let text = fs::read_to_string(self.root.join(manifest)).ok()?;
            let mut package = text.lines().skip_while(|line| *line != "[package]");
            package.find_map(|line| Some(line.strip_prefix("name = ")?.trim_matches('"').to_owned()))
        };
        sources.keys().filter(|path| path.ends_with("Cargo.toml")).filter_map(name).collect()
    }

    /// Has cargo forget what it built of some packages after a time. Returns whether it remembers any unit at all.
    fn forget_since(&self, since: SystemTime, packages: &[String]) -> Result<bool> {
        let above: Vec<PathBuf> = self.folders.iter().flat_map(|folder| entries(folder)).collect();
        let profiles = above.iter().flat_map(|folder| entries(folder)).chain(above.iter().cloned());
        let units: Vec<PathBuf> = profiles.flat_map(|profile| entries(&profile.join(FINGERPRINTS))).collect();
        for unit in &units {
            let package = unit.file_name().and_then(|name| Some(name.to_str()?.rsplit_once('-')?.0));
            let is_ours = packages.iter().any(|ours| Some(ours.as_str()) == package);
            if is_ours && entries(unit).iter().any(|file| modified(file).map_or(true, |time| time > since)) {
                fs::remove_dir_all(unit).with_context(|| format!("removing {}", unit.display()))?;
            }
        }
        Ok(!units.is_empty())
    }
}

/// All that git doesn't ignore, and the folders that hold it: a build script may watch one.
fn sources(root: &Path) -> Result<Sources> {
    let mut git = Command::new("git");
    git.args(["ls-files", "-z", "--cached", "--others", "--exclude-standard"]).current_dir(root);
    let listed = git.output().context("running git")?;
    ensure!(listed.status.success(), "git ls-files: {}", String::from_utf8_lossy(&listed.stderr));
    let mut digests = BTreeMap::<PathBuf, DefaultHasher>::new();
    let listed = String::from_utf8_lossy(&listed.stdout);
    let files: std::collections::BTreeSet<&Path> = listed.split_terminator('\0').map(Path::new).collect();
    for file in files.into_iter().filter(|file| root.join(file).is_file()) {
        let content = fs::read(root.join(file)).with_context(|| format!("reading {}", file.display()))?;
        content.hash(digests.entry(file.to_owned()).or_default());
        for folder in file.ancestors().skip(1) {
            file.hash(digests.entry(folder.to_owned()).or_default());
        }
    }
    let dated = |(path, digest): (PathBuf, DefaultHasher)| {
        let time = modified(&root.join(&path)).with_context(|| format!("reading the time of {}", path.display()))?;
        Ok((path, (digest.finish(), time)))
    };
    digests.into_iter().map(dated).collect()
}

/// Nothing, of what is no folder.
fn entries(folder: &Path) -> Vec<PathBuf> {
    fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
}

fn modified(path: &Path) -> std::io::Result<SystemTime> {
    fs::metadata(path)?.modified()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::must;

    /// A checkout of a program that says a word, which its build script finds in a folder.
    fn checkout(machine: &Path, name: &str, word: &str) -> Builds {
        let root = machine.join(name);
        let script = r#"fn main() {
            println!("cargo::rerun-if-changed=words");
            println!("cargo::rustc-env=WORD={}", std::fs::read_to_string("words/one").unwrap());
        }"#;
        for (file, text) in [
            ("Cargo.toml", "[package]\nname = \"say-it\"\nedition = \"2024\"\n[workspace]\n"),
            (".gitignore", "Cargo.lock"),
            ("build.rs", script),
            ("src/main.rs", r#"fn main() { print!(env!("WORD")) }"#),
            ("words/one", word),
        ] {
            fs::create_dir_all(root.join(file).parent().expect("a folder")).expect("writable");
            fs::write(root.join(file), text).expect("writable");
        }
        must(Command::new("git").args(["init", "--quiet"]).current_dir(&root)).expect("a repository");
        Builds { root, folders: vec![machine.join("target")] }
    }

    /// What the program says, and whether cargo compiled anything for it.
    fn run(builds: &Builds) -> (String, bool) {
        let mut cargo = crate::cargo_command();
        cargo.args(["run", "--offline"]).current_dir(&builds.root).env("CARGO_TARGET_DIR", &builds.folders[0]);
        let ran = cargo.env("CARGO_TERM_QUIET", "false").output().expect("cargo");
        (String::from_utf8_lossy(&ran.stdout).into(), String::from_utf8_lossy(&ran.stderr).contains("Compiling"))
    }

    fn test(builds: &Builds) -> (String, bool) {
        builds.adopt().expect("times are set");
        let ran = run(builds);
        builds.note().expect("a note");
        ran
    }

    #[test]
    fn a_new_clone_builds_nothing_and_an_old_one_what_differs() {
        let machine = tempfile::tempdir().expect("a folder");
        let old = checkout(machine.path(), "old", "before");
        assert_eq!(test(&checkout(machine.path(), "first", "now")), ("now".into(), true));
        assert_eq!(test(&checkout(machine.path(), "new", "now")), ("now".into(), false));
        assert_eq!(test(&old), ("before".into(), true));
    }

    /// U1.
    #[test]
    fn what_another_checkout_built_by_hand_is_not_taken() {
        let machine = tempfile::tempdir().expect("a folder");
        let ours = checkout(machine.path(), "ours", "ours");
        for other in ["before any note", "after one"] {
            assert_eq!(run(&checkout(machine.path(), other, other)), (other.into(), true));
            assert_eq!(test(&ours), ("ours".into(), true));
        }
    }
}
