//! Keelson's control plane beside Kubernetes' own: the same machine, the same client, the same run.
//!
//! For each row and repetition, kube-apiserver over one etcd is started anew (with kube-scheduler where pods are to get
//! nodes), then ours; `keelson bench` or wrk puts the row's load on it. Medians with their spread, the ratio, and whether it is what
//! it must be, go to `control_plane.md`, the ratios to `control_plane.svg`. `cargo xtask bench control-plane` gets Kubernetes'
//! programs, builds ours and runs it.
//!
//! Back of the envelope: kube-scheduler binds 60 to 330 pods a second, of which a row has up to 20,000: all rows once take
//! fifteen minutes.

mod chart;
#[path = "../compare/figures.rs"]
mod figures;
#[path = "../kubernetes/pki.rs"]
mod pki;
mod planes;
mod report;
mod rows;
mod wrk;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use clap::Parser;
use regex::Regex;
use serde_json::Value;
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};

use planes::{Plane, Program};
use report::{Compared, Readings, Report};
use rows::{ROWS, Row};

/// What a row may take at the most, whoever is measured.
const ROW_MAX: Duration = Duration::from_secs(1800);

/// Compares control planes, row by row.
#[derive(Parser, Debug)]
struct Cli {
    /// Folder of etcd, kube-apiserver and kube-scheduler
    #[arg(long)]
    kubernetes: PathBuf,
    /// Keelson's program; it is the client of both too
    #[arg(long)]
    keelson: PathBuf,
    /// Folder for both; what is in it is thrown away with each row
    #[arg(long)]
    dir: PathBuf,
    /// Folder for the report and the chart
    #[arg(long, default_value = "benches/results")]
    out: PathBuf,
    /// Repetitions of each row and program; medians count
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=100))]
    repeat: u16,
    /// Rows whose names match [default: all]
    #[arg(long)]
    rows: Option<Regex>,
    /// Give kube-apiserver our store in etcd's place, so that an old etcd isn't held against it; the report is `same_store.md`
    #[arg(long)]
    same_store: bool,
    /// Only name the rows
    #[arg(long)]
    list: bool,
}

/// Puts a row's load on one control plane that is started for it.
async fn perform(cli: &Cli, row: &Row, program: &Program) -> Result<Readings> {
    let dir = cli.dir.join(program.name());
    if dir.exists() {
        std::fs::remove_dir_all(&dir).with_context(|| format!("emptying {}", dir.display()))?;
    }
    let mut plane = Plane::start(program, &dir, row.members, row.schedules()).await?;
    let readings = load(cli, row, program, &mut plane).await;
    plane.stop().await?;
    readings
}

async fn load(cli: &Cli, row: &Row, program: &Program, plane: &mut Plane) -> Result<Readings> {
    let told = plane.dir().join("told.json");
    let mut bench = Command::new(&cli.keelson);
    bench.arg("bench").args(row.words(program)).arg("--keep");
    bench.arg("--kubeconfig").arg(plane.kubeconfig()).arg("--json").arg(&told);
    bench.args(plane.pid().filter(|_| !row.schedules()).map(|pid| format!("--pid={pid}")));
    finish(bench).await?;
    if let Some(words) = row.wrk {
        finish(wrk::command(plane, words, &told)?).await?;
    }
    let mut readings = numbers(&told)?;
    readings.insert("resident".to_owned(), plane.resident());
    if row.figures.iter().any(|figure| figure.key == rows::RESTART) {
        readings.insert(rows::RESTART.to_owned(), plane.restart().await?.as_secs_f64() * 1e3);
    }
    Ok(readings)
}

async fn finish(mut client: Command) -> Result<()> {
    let ended = tokio::time::timeout(ROW_MAX, client.kill_on_drop(true).output()).await.context("it takes too long")?;
    let ended = ended.with_context(|| format!("running {}", client.as_std().get_program().display()))?;
    ensure!(ended.status.success(), "the load failed: {}", String::from_utf8_lossy(&ended.stderr).trim());
    Ok(())
}

fn numbers(path: &Path) -> Result<Readings> {
    let text = std::fs::read_to_string(path).with_context(|| format!("reading {}", path.display()))?;
    let Value::Object(told) = serde_json::from_str(&text)? else { bail!("{} is no object", path.display()) };
    Ok(told.into_iter().filter_map(|(name, value)| Some((name, value.as_f64()?))).collect())
}

async fn run(cli: &Cli) -> Result<()> {
    let store = cli.same_store.then(|| cli.keelson.clone());
    let programs =
        [Program::Kubernetes { folder: cli.kubernetes.clone(), store }, Program::Keelson(cli.keelson.clone())];
    let file = cli.out.join(if cli.same_store { "same_store" } else { "control_plane" });
    let wanted = |row: &&Row| cli.rows.as_ref().is_none_or(|rows| rows.is_match(row.name));
    let mut report = Report::new(&programs, cli.repeat)?;
    std::fs::create_dir_all(&cli.out).with_context(|| format!("making {}", cli.out.display()))?;
    for row in ROWS.iter().filter(wanted) {
        let mut compared = Compared { row, readings: [Vec::new(), Vec::new()] };
        for repetition in 1..=cli.repeat {
            for (program, readings) in programs.iter().zip(&mut compared.readings) {
                let read = perform(cli, row, program).await;
                let read = read.with_context(|| format!("{}, {}", row.name, program.name()))?;
                println!("{:40} {:10} {repetition}: {}", row.name, program.name(), row.shown(&read));
                readings.push(read);
            }
        }
        report.rows.push(compared);
        // After each row: what was measured isn't lost with what comes after.
        std::fs::write(file.with_extension("md"), report.markdown()?)?;
        chart::draw(&report, &file.with_extension("svg"))?;
    }
    ensure!(!report.rows.is_empty(), "no row matches");
    println!("\n{}", report.markdown()?);
    Ok(())
}

#[tokio::main]
async fn main() -> Result<()> {
    let cli = Cli::parse();
    if cli.list {
        ROWS.iter().for_each(|row| println!("{}", row.name));
        return Ok(());
    }
    let (mut terminate, mut interrupt) = (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    // What was started ends with its owner.
    tokio::select! {
        done = run(&cli) => done,
        _ = terminate.recv() => bail!("asked to end"),
        _ = interrupt.recv() => bail!("asked to end"),
    }
}
