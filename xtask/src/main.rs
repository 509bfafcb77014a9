//! The project's chores: `cargo xtask up | test | bench | instructions | interop | fuzz | layout | tidy | facts`.

mod bench;
mod elsewhere;
mod facts;
mod fuzz;
mod install;
mod instructions;
mod interop;
mod kubernetes;
mod layout;
mod reuse;
mod stages;
mod test;
mod tidy;

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::Instant;

use anyhow::{Context, Result, bail};

use elsewhere::Setting::{Cgroup2, Containerd2};
use interop::Member;

const HELP: &str = "cargo xtask up [ARGUMENTS]    install what is missing, build, run `keelson up ARGUMENTS`
cargo xtask test              everything that CI checks: whole clusters and the next three
cargo xtask test --units      the unit tests
cargo xtask test --parts      the integration tests of each part, and those of etcd and its Rust client
cargo xtask test --computing  fuzzing, lints, instructions, loom, runs by chance
cargo xtask test --fuzz-targets  only builds what is fuzzed
cargo xtask test --jitter FOLDER ROUNDS [ARGUMENTS]  one crate's integration tests, their threads held up at random: finds races
cargo xtask bench store [ARGUMENTS]  the store beside Debian's etcd, row by row: --rows RE, --repeat N, --quick, --list,
                              --go for rows of etcd's Go client
cargo xtask bench control-plane [ARGUMENTS]  API and scheduler beside Kubernetes' own, row by row: --rows RE, --repeat N,
                              --list, --kubernetes DIR for its programs
cargo xtask bench cluster [NAME…]  1,000 nodes with 30,000 pods, 10,000 Services, names and Ingresses; or the tests named
cargo xtask bench stages [--keep]  what a write passes, stage by stage, beside the baselines that are kept
cargo xtask instructions [--renew]  that what a write passes takes no more instructions than it did
cargo xtask interop etcd [RE]  etcd's own tests against `keelson store`, those whose names match
cargo xtask interop etcd-client  the tests of Rust's client against `keelson store`
cargo xtask interop functional [--etcd] [RE]  etcd's functional tester, 15 minutes of disasters, cases whose names match
cargo xtask interop kubernetes [ARGUMENTS]  Kubernetes' control plane on `keelson store`, 15 minutes of churn
cargo xtask interop conformance [RE]  the conformance tests of Kubernetes 1.20 on two nodes, half an hour; those whose names match
cargo xtask interop cgroup2 [NAME…]  the tests of pods' limits, or those named, on a kernel with cgroups v2, emulated
cargo xtask interop containerd2 [NAME…]  the tests of what pods ask of a node, or those named, on Debian 14's containerd
cargo xtask interop systemd   the tests of what only some machines offer, AppArmor and systemd among it, on that containerd and that kernel
cargo xtask fuzz [--seconds N] [--mutant] [TARGET]  decoders of bytes from outside, a minute each
cargo xtask layout [--built]  find out which functions agent and store run, for the linker to put them side by side
cargo xtask tidy              what compilers don't check: edges, headers, marks
cargo xtask facts --data DIR --go DIR  derive the schema table and declared rules from facts about Kubernetes and the Go source of
                              its types (the folder of k8s.io/api, apimachinery and apiextensions-apiserver)
cargo xtask facts --descriptions DIR  what types and fields mean, from k8s-openapi's source of a version (src/v1_36)";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match run(&arguments) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("xtask: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(arguments: &[String]) -> Result<()> {
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    match words.as_slice() {
        ["up", rest @ ..] => up(rest),
        ["test"] => test::all(),
        ["test", "--computing"] => test::computing(),
        ["test", "--fuzz-targets"] => fuzz::build(&root(), &cache_dir()).map(drop),
        ["test", "--units"] => test::units(),
        ["test", "--parts"] => test::parts(),
        ["test", "--jitter", folder, rounds, rest @ ..] => test::jittered(folder, rounds, rest),
        ["bench", "store", rest @ ..] => bench::store(rest),
        ["bench", "control-plane", rest @ ..] => bench::control_plane(rest),
        ["bench", "cluster", names @ ..] => bench::cluster(names),
        ["bench", "stages", rest @ ..] => stages::run(rest),
        ["instructions", rest @ ..] => instructions::run(rest),
        ["interop", "etcd"] => interop_etcd("."),
        ["interop", "etcd", regex] => interop_etcd(regex),
        ["interop", "etcd-client"] => interop_etcd_client(),
        ["interop", "functional", rest @ ..] => interop_functional(rest),
        ["interop", "kubernetes", rest @ ..] => interop_kubernetes(rest),
        ["interop", "conformance"] => interop_conformance(""),
        ["interop", "conformance", regex] => interop_conformance(regex),
        ["interop", "cgroup2"] => elsewhere::test(&[Cgroup2], &["limits::", "shares::"]),
        ["interop", "cgroup2", names @ ..] => elsewhere::test(&[Cgroup2], names),
        ["interop", "containerd2"] => elsewhere::test(&[Containerd2], elsewhere::OF_PODS),
        ["interop", "containerd2", names @ ..] => elsewhere::test(&[Containerd2], names),
        ["interop", "systemd"] => elsewhere::test(&[Containerd2, Cgroup2], &["offers::", "disks::units"]),
        ["fuzz", rest @ ..] => fuzz(rest),
        ["layout"] => layout::build().and_then(|()| layout::renew()),
        ["layout", "--built"] => layout::renew(),
        ["tidy"] => tidy::check(&root()),
        ["facts", "--descriptions", source] => {
            let out = root().join("apiserver/core/src/openapi/descriptions-1.36.txt.gz");
            facts::descriptions::run(Path::new(source), &out)
        }
        ["facts", "--data", dir, "--go", go] => facts::run(Path::new(dir), Path::new(go), &root()),
        _ => bail!("what to do?\n{HELP}"),
    }
}

/// The checkout: the one that cargo runs this program for. The path it was compiled
/// under would be another's when checkouts share a build folder.
fn root() -> PathBuf {
    let manifest = std::env::var_os("CARGO_MANIFEST_DIR");
    let crate_dir = manifest.map_or_else(|| PathBuf::from(env!("CARGO_MANIFEST_DIR")), PathBuf::from);
    crate_dir.parent().map_or_else(|| PathBuf::from("."), Path::to_path_buf)
}

/// Where builds go: shared by all checkouts, because one from nothing takes most of an hour of two cores.
fn target_dir() -> PathBuf {
    if let Some(dir) = std::env::var_os("CARGO_TARGET_DIR") {
        return PathBuf::from(dir);
    }
    cache_dir().join("target")
}

/// What is fetched and built once for all checkouts.
fn cache_dir() -> PathBuf {
    let home = std::env::var_os("HOME").map_or_else(|| PathBuf::from("/root"), PathBuf::from);
    home.join(".cache/keelson")
}

/// Runs a program that must succeed.
fn must(command: &mut Command) -> Result<()> {
    let status = command.status().with_context(|| format!("running {command:?}"))?;
    if status.success() { Ok(()) } else { bail!("{command:?} ended with {status}") }
}

fn cargo(what: &str, arguments: &[&str]) -> Result<()> {
    cargo_with(what, arguments, &[])
}

/// cargo, for the workspace and its build folder.
fn cargo_command() -> Command {
    let mut command = builder(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    // The compiler in that folder builds RocksDB as a few large units.
    let mut path = root().join("xtask/unity:").into_os_string();
    path.push(std::env::var_os("PATH").unwrap_or_default());
    command.current_dir(root()).env("CARGO_TARGET_DIR", target_dir()).env("PATH", path);
    command
}

/// A program that runs cargo, as if it were started by hand.
fn builder(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    // What cargo told this program of itself would reach the build scripts below. Some (ring's) watch it, and would run
    // anew, with all above them, each time builds from here and by hand follow each other.
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(|name| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_")) {
            command.env_remove(name);
        }
    }
    command
}

/// Runs cargo on the workspace; shows what and how long.
fn cargo_with(what: &str, arguments: &[&str], environment: &[(&str, &OsStr)]) -> Result<()> {
    println!("== {what}");
    let begun = Instant::now();
    let status = cargo_command().args(arguments).envs(environment.iter().copied()).status().context("running cargo")?;
    if !status.success() {
        bail!("{what} failed: cargo {}", arguments.join(" "));
    }
    println!("== {what}: {:.0} s", begun.elapsed().as_secs_f64());
    Ok(())
}

fn up(arguments: &[&str]) -> Result<()> {
    install::ensure(install::FOR_UP)?;
    // As somebody else than root, or if asked so, nodes are hollow and need none of it.
    let hollow = arguments.iter().any(|a| matches!(a.trim_start_matches("--runtime="), "hollow" | "none"));
    let containers = install::is_root() && !hollow;
    if containers {
        install::ensure(install::FOR_CONTAINERS)?;
    }
    cargo("building", &["build", "--release", "--locked", "-p", "keelson"])?;
    let keelson = target_dir().join("release/keelson");
    let run = |arguments: &[&str]| -> Result<()> {
        let status = Command::new(&keelson).args(arguments).status();
        let status = status.with_context(|| format!("running {}", keelson.display()))?;
        if status.success() { Ok(()) } else { bail!("keelson {} ended with {status}", arguments.join(" ")) }
    };
    if containers {
        // The image that examples/web.yaml runs; it waits in the data folder for the start.
        let archive = target_dir().join("keelson-demo.tar").display().to_string();
        run(&["image", "demo", &archive])?;
        let import: Vec<&str> = ["image", "import", &archive].into_iter().chain(data_dir(arguments)).collect();
        run(&import)?;
    }
    run(&[&["up"], arguments].concat())
}

/// The flag `--data-dir`, if it is given.
fn data_dir<'a>(arguments: &[&'a str]) -> Vec<&'a str> {
    let Some(at) = arguments.iter().position(|a| *a == "--data-dir" || a.starts_with("--data-dir=")) else {
        return Vec::new();
    };
    let words = if arguments[at] == "--data-dir" { 2 } else { 1 };
    arguments[at..].iter().take(words).copied().collect()
}

fn interop_etcd(regex: &str) -> Result<()> {
    install::ensure(install::FOR_UP)?;
    cargo("building", &["build", "--release", "--locked", "-p", "keelson"])?;
    etcds_tests(regex)
}

/// Runs them against the program that was built last.
fn etcds_tests(regex: &str) -> Result<()> {
    interop::etcd(&root(), &cache_dir(), &target_dir().join("release/keelson"), regex)
}

fn interop_etcd_client() -> Result<()> {
    install::ensure(install::FOR_UP)?;
    cargo("building", &["build", "--release", "--locked", "-p", "keelson"])?;
    rust_clients_tests()
}

/// Runs them against the program that was built last.
fn rust_clients_tests() -> Result<()> {
    interop::etcd_client(&root(), &cache_dir(), &target_dir().join("release/keelson"))
}

/// `--etcd` runs the same on Debian's etcd, and `--keelson FILE` on a program that was built already.
fn interop_functional(arguments: &[&str]) -> Result<()> {
    let run = |member: &Member<'_>, rest: &[&str]| match rest {
        [] => interop::functional(&root(), &cache_dir(), member, "."),
        [regex] if !regex.starts_with('-') => interop::functional(&root(), &cache_dir(), member, regex),
        _ => bail!("what to run?\n{HELP}"),
    };
    match arguments {
        ["--etcd", rest @ ..] => {
            install::ensure(install::FOR_TESTS)?;
            run(&Member::Etcd, rest)
        }
        ["--keelson", file, rest @ ..] => {
            let file = std::path::absolute(file).with_context(|| format!("finding {file}"))?;
            run(&Member::Keelson(&file), rest)
        }
        rest => {
            install::ensure(install::FOR_UP)?;
            cargo("building", &["build", "--release", "--locked", "-p", "keelson"])?;
            run(&Member::Keelson(&target_dir().join("release/keelson")), rest)
        }
    }
}

/// `--etcd` runs the same on Debian's etcd; everything else is the example's.
fn interop_kubernetes(arguments: &[&str]) -> Result<()> {
    let etcd = arguments.contains(&"--etcd");
    install::ensure(if etcd { install::FOR_TESTS } else { install::FOR_UP })?;
    install::ensure(install::FOR_KUBERNETES)?;
    cargo("building", &["build", "--release", "--locked", "-p", "keelson"])?;
    cargo("building the driver", &["build", "--release", "--locked", "-p", "benches", "--example", "kubernetes"])?;
    let programs = kubernetes::programs(&cache_dir())?;
    let dir = std::env::temp_dir().join(format!("keelson-kubernetes-{}", std::process::id()));
    let mut run = Command::new(target_dir().join("release/examples/kubernetes"));
    run.arg("--kubernetes").arg(programs).arg("--dir").arg(&dir);
    if !etcd {
        run.arg("--keelson").arg(target_dir().join("release/keelson"));
    }
    let status = run.args(arguments.iter().filter(|a| **a != "--etcd")).status().context("running the driver")?;
    println!("== report, chart and logs: {}", dir.display());
    if status.success() { Ok(()) } else { bail!("Kubernetes' control plane on the store: {status}") }
}

fn interop_conformance(regex: &str) -> Result<()> {
    for needs in [install::FOR_UP, install::FOR_CONTAINERS, install::FOR_KUBERNETES, install::FOR_CONFORMANCE] {
        install::ensure(needs)?;
    }
    cargo("building", &["build", "--release", "--locked", "-p", "keelson"])?;
    let (source, programs) = kubernetes::tests(&cache_dir())?;
    let kubectl = install::unpacked(&install::OLD_KUBECTL, &target_dir().join("kubectl-debian"))?;
    let kubectl = kubectl.context("the tests drive Debian 12's kubectl, and this machine has no apt to fetch it")?;
    let keelson = target_dir().join("release/keelson");
    must(Command::new(root().join("xtask/conformance/run")).args([keelson, kubectl, source, programs]).arg(regex))
}

/// `--mutant` damages what is compared: then each target must fail.
fn fuzz(arguments: &[&str]) -> Result<()> {
    let mut plan = fuzz::Plan { seconds: 60, target: None, mutant: false };
    let mut rest = arguments.iter();
    while let Some(argument) = rest.next() {
        match *argument {
            "--seconds" => {
                let seconds = rest.next().context("--seconds asks for a number")?;
                plan.seconds = seconds.parse().with_context(|| format!("--seconds {seconds} is no number"))?;
            }
            "--mutant" => plan.mutant = true,
            target if !target.starts_with('-') => plan.target = Some(target),
            other => bail!("{other}? What to do?\n{HELP}"),
        }
    }
    fuzz::run(&root(), &cache_dir(), &plan)
}
