//! `cargo xtask test`: everything that CI checks.
//!
//! Problem. Half of the checks wait, for containers and for timeouts, and half of them compute. One after the other they take two
//!          hours of two slow cores.
//! Idea.    Only what the integration tests need is built first. Then three lanes run side by side: whole clusters, the parts, and
//!          at the lowest priority all that computes, with its builds. The first build ends in a chain of large crates, one after
//!          the other: the core that it leaves idle builds the fuzz targets. Unit tests are only built at that priority, where a
//!          thread may stand still for seconds: some have timeouts, so they run behind the clusters.

use std::ffi::OsStr;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use anyhow::{Context as _, Result, bail, ensure};
use serde_json::Value;

use crate::reuse::Builds;
use crate::{
    cache_dir, cargo, cargo_command, cargo_with, etcds_tests, fuzz, install, instructions, must, root,
    rust_clients_tests, target_dir, tidy,
};

/// Always the whole workspace: a part of it has other features, and all below would be built again.
const CARGO_TEST: [&str; 4] = ["test", "--release", "--locked", "--workspace"];
/// The crate whose integration tests run whole clusters.
const CLUSTERS: &str = "keelson";

/// Runs all lanes to their ends; fails if one does.
pub(crate) fn all() -> Result<()> {
    let begun = Instant::now();
    // Here, as lanes that installed for themselves would find dpkg locked by each other.
    for needs in [install::FOR_TESTS, install::FOR_COUNTING, install::FOR_INTEROP] {
        install::ensure(needs)?;
    }
    cargo("formatting", &["fmt", "--all", "--check"])?;
    println!("== tidy");
    tidy::check(&root())?;
    if install::conda().is_some() {
        install::kubernetes(&cache_dir())?;
    } else {
        println!("== left out: all that runs Kubernetes' own programs, which take micromamba or conda to fetch");
    }
    let builds = Builds { root: root(), folders: vec![target_dir(), fuzz::target_dir(&cache_dir())] };
    println!("== {} files and folders have changed since the last run", builds.adopt()?);
    let fuzz_targets = Lane::start("fuzz-targets", 19)?;
    let suites = build_suites();
    // Already now: a run that is broken off keeps most of what it built.
    let noted = builds.note();
    println!("== built after {:.0} s", begun.elapsed().as_secs_f64());
    let outcome = each([noted, suites.and_then(side_by_side), fuzz_targets.finish()]);
    println!("== all: {:.0} s", begun.elapsed().as_secs_f64());
    each([outcome, builds.note()])
}

/// Arguments that skip the tests whose programs can't be had.
fn left_out() -> &'static [&'static str] {
    match install::conda() {
        Some(_) => &[],
        None => &["--skip=::kubernetes_own", "--skip=stand_in::kubeadm", "--skip=stand_in::no_flag"],
    }
}

/// The three lanes.
fn side_by_side(suites: Vec<Suite>) -> Result<()> {
    let clusters = suites.into_iter().find(Suite::runs_clusters).context("no tests of clusters were built")?;
    let lanes = [Lane::start("parts", 0)?, Lane::start("computing", 19)?];
    each([clusters.run(left_out()), units()].into_iter().chain(lanes.into_iter().map(Lane::finish)))
}

/// The tests that stand beside the code.
pub(crate) fn units() -> Result<()> {
    cargo_test("unit tests", &["--lib", "--bins", "--no-fail-fast"], &[])
}

/// The integration tests of all other crates, and others' tests of the store.
pub(crate) fn parts() -> Result<()> {
    install::ensure(install::FOR_TESTS)?;
    let suites = build_suites()?;
    let ours = each(suites.iter().filter(|suite| !suite.runs_clusters()).map(|suite| suite.run(left_out())));
    // The tests' build made the program; built alone it would have other features, and take minutes again.
    each([ours, rust_clients_tests(), etcds_tests(".")])
}

/// The integration tests of the crate in a folder, so many times, while their threads are held up at random (`xtask/jitter.c`).
pub(crate) fn jittered(folder: &str, rounds: &str, arguments: &[&str]) -> Result<()> {
    let rounds: u32 = rounds.parse().with_context(|| format!("{rounds:?} is no number of rounds"))?;
    install::ensure(install::FOR_TESTS)?;
    let suite = build_suites()?.into_iter().find(|suite| suite.folder.ends_with(folder));
    let suite = suite.with_context(|| format!("{folder} has no integration tests; store/server has, for one"))?;
    let library = target_dir().join("jitter.so");
    must(Command::new("cc").args(["-O2", "-shared", "-fPIC", "-o"]).arg(&library).arg(root().join("xtask/jitter.c")))?;
    each((1..=rounds).map(|round| {
        println!("== round {round} of {rounds}");
        must(suite.command(arguments)?.env("LD_PRELOAD", &library)).with_context(|| format!("round {round}"))
    }))
}

/// The checks that only compute.
pub(crate) fn computing() -> Result<()> {
    // First, as it has a build folder of its own: the lane of the parts needs the lock of the other at its start.
    let fuzzing = |mutant| fuzz::run(&root(), &cache_dir(), &fuzz::Plan { seconds: 20, target: None, mutant });
    each([
        // That each target can fail, then that none does.
        fuzzing(true).and_then(|()| fuzzing(false)),
        cargo_test("building unit tests", &["--lib", "--bins", "--no-run"], &[]),
        cargo("lints", &["clippy", "--release", "--locked", "--workspace", "--all-targets", "--", "-D", "warnings"]),
        instructions::run(&[]),
        // What threads share, on loom's locks: in every order of their steps.
        cargo("loom", &["test", "--release", "--locked", "-p", "store-shared", "--features", "loom"]),
        by_chance(),
    ])
}

/// Fails with every failure: a run takes too long to learn of one at a time.
fn each(outcomes: impl IntoIterator<Item = Result<()>>) -> Result<()> {
    let failures: Vec<String> =
        outcomes.into_iter().filter_map(Result::err).map(|error| format!("{error:#}")).collect();
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

/// Runs the workspace's tests of some targets. Never the examples, which the lints look at: to compile them takes a quarter of an
/// hour, and no test runs them.
pub(crate) fn cargo_test(what: &str, targets: &[&str], more: &[(&str, &OsStr)]) -> Result<()> {
    let environment = environment()?;
    let environment = environment.each_ref().map(|(name, path)| (*name, path.as_os_str()));
    cargo_with(what, &[&CARGO_TEST, targets].concat(), &[&environment, more].concat())
}

/// Where tests find others' programs, and how tests are compiled.
fn environment() -> Result<[(&'static str, PathBuf); 4]> {
    // Beside the kubectls that are installed, the tests use Debian's.
    let kubectl = install::unpacked(&install::OLD_KUBECTL, &target_dir().join("kubectl-debian"))?;
    let nginx = install::unpacked(&install::NGINX, &target_dir().join("nginx-debian"))?;
    Ok([
        ("KEELSON_KUBECTLS", kubectl.unwrap_or_default()),
        ("KEELSON_KUBERNETES", install::kubernetes_folder(&cache_dir()).join("bin")),
        ("KEELSON_NGINX", nginx.unwrap_or_else(|| "nginx".into())),
        ("RUSTC_WRAPPER", root().join("xtask/rustc-for-tests")),
    ])
}

/// A crate's integration tests. cargo would run one crate's after the other.
#[derive(Debug, PartialEq, Eq)]
struct Suite {
    folder: PathBuf,
    program: PathBuf,
}

impl Suite {
    /// The one that a line of cargo's `--message-format=json` tells of, if it does.
    fn told(line: &str) -> Option<Self> {
        let message = serde_json::from_str(line).ok().filter(|told: &Value| told["target"]["kind"][0] == "test")?;
        let folder = Path::new(message["manifest_path"].as_str()?).parent()?.to_owned();
        Some(Self { folder, program: message["executable"].as_str()?.into() })
    }

    fn runs_clusters(&self) -> bool {
        self.folder.ends_with(CLUSTERS)
    }

    fn run(&self, arguments: &[&str]) -> Result<()> {
        let what = format!("integration tests of {}", self.folder.display());
        println!("== {what}");
        must(&mut self.command(arguments)?).context(what)
    }

    fn command(&self, arguments: &[&str]) -> Result<Command> {
        let mut command = Command::new(&self.program);
        command.args(arguments).current_dir(&self.folder).env("CARGO_MANIFEST_DIR", &self.folder).envs(environment()?);
        // Tests speak to this machine alone, though not always by its loopback address.
        command.env_remove("HTTPS_PROXY").env_remove("https_proxy");
        Ok(command)
    }
}

/// Builds all suites, and the programs that they run.
fn build_suites() -> Result<Vec<Suite>> {
    println!("== building integration tests");
    let mut build = cargo_command();
    build.args(CARGO_TEST).args(["--test", "*", "--no-run", "--message-format=json-render-diagnostics"]);
    let built = build.envs(environment()?).stderr(Stdio::inherit()).output().context("running cargo")?;
    ensure!(built.status.success(), "building integration tests failed");
    let mut suites: Vec<Suite> = String::from_utf8_lossy(&built.stdout).lines().filter_map(Suite::told).collect();
    ensure!(!suites.is_empty(), "cargo told of no integration tests");
    suites.sort_by(|a, b| a.folder.cmp(&b.folder));
    Ok(suites)
}

/// `cargo xtask test --NAME` in a process of its own. What it says is shown when it has ended.
struct Lane {
    name: &'static str,
    log: PathBuf,
    process: Child,
}

impl Lane {
    fn start(name: &'static str, niceness: u8) -> Result<Self> {
        let log = target_dir().join(format!("{name}.log"));
        println!("== meanwhile: {}", log.display());
        let file = File::create(&log).with_context(|| format!("making {}", log.display()))?;
        let mut command = Command::new("nice");
        command.arg(format!("-n{niceness}")).arg(std::env::current_exe()?).args(["test", &format!("--{name}")]);
        let process = command.stdout(file.try_clone()?).stderr(file).spawn().context("running nice")?;
        Ok(Self { name, log, process })
    }

    fn finish(mut self) -> Result<()> {
        let status = self.process.wait()?;
        println!("== meanwhile, {}\n{}", self.name, String::from_utf8_lossy(&std::fs::read(&self.log)?));
        ensure!(status.success(), "`cargo xtask test --{}` failed; its log: {}", self.name, self.log.display());
        Ok(())
    }
}

/// Three minutes of seeds that nobody tried before, on a core each: whole clusters, and the replica's model. A failure tells the
/// command that comes to it again.
fn by_chance() -> Result<()> {
    println!("== by chance");
    let begun = Instant::now();
    let mut running = Vec::new();
    for (program, arguments) in [("sim", "--seconds 180"), ("models", "walk replica --seconds 180")] {
        let path = target_dir().join("release").join(program);
        let mut command = Command::new(&path);
        command.args(arguments.split(' ')).stdout(Stdio::piped());
        running.push((program, command.spawn().with_context(|| format!("running {}", path.display()))?));
    }
    let mut failed = Vec::new();
    for (program, child) in running {
        let ended = child.wait_with_output().with_context(|| format!("waiting for {program}"))?;
        let said = String::from_utf8_lossy(&ended.stdout);
        // All of a failure; of what holds the seed and the end.
        let lines: Vec<&str> = said.lines().collect();
        let shown = if ended.status.success() { 12 } else { lines.len() };
        let from = lines.len().saturating_sub(shown);
        lines.iter().take(1).chain(&lines[from..]).for_each(|line| println!("{program}: {line}"));
        if !ended.status.success() {
            failed.push(program);
        }
    }
    println!("== by chance: {:.0} s", begun.elapsed().as_secs_f64());
    if failed.is_empty() { Ok(()) } else { bail!("by chance, {} failed", failed.join(" and ")) }
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;
    use serde_json::json;

    use super::*;

    #[test]
    fn of_what_cargo_builds_only_integration_tests_are_suites() {
        let built =
            |kind| json!({"target": {"kind": [kind]}, "manifest_path": "/k/api/Cargo.toml", "executable": "/t/it"});
        let suite = Suite { folder: "/k/api".into(), program: "/t/it".into() };
        assert_eq!(["test", "bin"].map(|kind| Suite::told(&built(kind).to_string())), [Some(suite), None]);
    }

    #[test]
    fn every_failure_is_told() {
        let outcome = each([Err(anyhow!("one")), Ok(()), Err(anyhow!("two")), Ok(())]);
        assert_eq!(outcome.map_err(|error| error.to_string()), Err("one\ntwo".to_owned()));
    }
}
