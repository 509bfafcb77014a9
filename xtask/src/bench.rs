//! `cargo xtask bench store`: Keelson's store beside Debian's etcd, by the example `compare` of the benches;
//! `cargo xtask bench control-plane`: the whole control plane beside Kubernetes' own, by the example `beside`;
//! `cargo xtask bench cluster`: controllers and the service network, by their tests at full size.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::test::cargo_test;
use crate::{cache_dir, cargo, install, interop, root, target_dir};

/// Builds what is needed and runs the comparison; `--keelson FILE` names a program that was built already, `--go` adds
/// the rows of etcd's Go client, everything else is the example's.
pub(crate) fn store(arguments: &[&str]) -> Result<()> {
    install::ensure(install::FOR_COMPARISON)?;
    let (keelson, rest) = program("--keelson", arguments)?;
    let keelson = keelson.map_or_else(|| built(&rest), Ok)?;
    cargo("building the driver", &["build", "--release", "--locked", "-p", "benches", "--example", "compare"])?;
    // Beside what is built: folders for temporary files are often in memory, where a sync costs nothing.
    let dir = target_dir().join(format!("bench-store-{}", std::process::id()));
    let mut run = Command::new(target_dir().join("release/examples/compare"));
    run.arg("--keelson").arg(&keelson).arg("--dir").arg(&dir);
    if !rest.iter().any(|a| *a == "--out" || a.starts_with("--out=")) {
        run.arg("--out").arg(root().join("benches/results"));
    }
    if rest.contains(&"--go") {
        run.arg("--go-load").arg(interop::load(&root(), &cache_dir())?);
    }
    let status = run.args(rest.iter().filter(|a| **a != "--go")).status().context("running the driver")?;
    if !status.success() {
        bail!("the comparison ended with {status}; logs of what failed are in {}", dir.display());
    }
    remove(&dir)
}

/// The same for the control plane. `--kubernetes DIR` names a folder with kube-apiserver, kube-scheduler and etcd; without it
/// they are fetched.
pub(crate) fn control_plane(arguments: &[&str]) -> Result<()> {
    install::ensure(install::FOR_CONTROL_PLANE)?;
    let (keelson, rest) = program("--keelson", arguments)?;
    let (kubernetes, rest) = program("--kubernetes", &rest)?;
    let kubernetes = kubernetes.map_or_else(|| install::kubernetes(&cache_dir()), Ok)?;
    let keelson = keelson.map_or_else(|| built(&rest), Ok)?;
    cargo("building the driver", &["build", "--release", "--locked", "-p", "benches", "--example", "beside"])?;
    let dir = target_dir().join(format!("bench-control-plane-{}", std::process::id()));
    let mut run = Command::new(target_dir().join("release/examples/beside"));
    run.arg("--kubernetes").arg(kubernetes).arg("--keelson").arg(keelson).arg("--dir").arg(&dir);
    if !rest.iter().any(|a| *a == "--out" || a.starts_with("--out=")) {
        run.arg("--out").arg(root().join("benches/results"));
    }
    let status = run.args(rest).status().context("running the driver")?;
    if !status.success() {
        bail!("the comparison ended with {status}; logs of what failed are in {}", dir.display());
    }
    remove(&dir)
}

/// Runs the tests that measure, or those named, at full size and one at a time.
pub(crate) fn cluster(names: &[&str]) -> Result<()> {
    const MEASURING: &[&str] = &["scale::", "many::among", "names::many", "ingress::under_load"];
    install::ensure(install::FOR_TESTS)?;
    let names = if names.is_empty() { MEASURING } else { names };
    let targets = [&["--test", "*", "--", "--nocapture", "--test-threads=1"], names].concat();
    cargo_test("measuring", &targets, &[("KEELSON_MEASURE", "1".as_ref())])
}

/// Our program as it is put to use, built if it isn't there: the first time takes most of an hour on two cores.
/// Who only asks for the driver's help doesn't wait for that.
fn built(arguments: &[&str]) -> Result<PathBuf> {
    if !arguments.iter().any(|word| matches!(*word, "--help" | "-h")) {
        install::ensure(install::FOR_UP)?;
        cargo("building", &["build", "--profile", "dist", "--locked", "-p", "keelson"])?;
    }
    Ok(target_dir().join("dist/keelson"))
}

/// The file that a flag names, and the other arguments.
fn program<'a>(flag: &str, arguments: &[&'a str]) -> Result<(Option<PathBuf>, Vec<&'a str>)> {
    let (mut program, mut rest) = (None, Vec::new());
    let mut words = arguments.iter();
    while let Some(word) = words.next() {
        let file = match word.strip_prefix(flag) {
            Some("") => *words.next().with_context(|| format!("{flag} asks for a file"))?,
            Some(file) if file.starts_with('=') => &file[1..],
            _ => {
                rest.push(*word);
                continue;
            }
        };
        program = Some(std::path::absolute(file).with_context(|| format!("finding {file}"))?);
    }
    Ok((program, rest))
}

fn remove(dir: &Path) -> Result<()> {
    if dir.exists() {
        std::fs::remove_dir_all(dir).with_context(|| format!("removing {}", dir.display()))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_program_that_is_named_is_taken_out_of_the_arguments() {
        for words in [["--quick", "--keelson", "/a/keelson"].as_slice(), &["--keelson=/a/keelson", "--quick"]] {
            let found = program("--keelson", words).unwrap_or_else(|e| panic!("{e}"));
            assert_eq!(found, (Some(PathBuf::from("/a/keelson")), vec!["--quick"]));
        }
        assert!(program("--keelson", &["--keelson"]).is_err());
    }
}
