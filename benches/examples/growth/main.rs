//! How the scheduler's decisions grow with the cluster, and how they compare with kube-scheduler's.
//!
//! One core decides, without an API; each figure is the median of five turns. Writes a table and
//! a plot. `--end-to-end DIR` has files of `keelson bench schedule --json` to show beside.

mod chart;
#[path = "../../benches/scheduler/placing.rs"]
mod placing;
#[path = "../../benches/scheduler/queued.rs"]
mod queued;
#[path = "../../benches/scheduler/scenes.rs"]
mod scenes;

use std::fmt::Write as _;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use benches::schedule::{WORKLOADS, Workload, node};
use clap::Parser;
use k8s_openapi::api::core::v1::{Node, Pod};
use placing::{begin, place, pods_with, typed};
use scenes::{Scene, Variant};
use scheduler_core::SpreadDefaults;
use scheduler_core::fast::Cluster;
use serde_json::{Value, json};

use chart::{Bars, Curve};

/// kube-scheduler 1.36.2 with kube-apiserver and one etcd 3.6, pods a second, on another machine of this kind.
const UPSTREAM: [(&str, f64); 10] = [
    ("SchedulingBasic", 326.0),
    ("PodAntiAffinity", 113.0),
    ("PodAffinity", 59.0),
    ("PreferredPodAffinity", 105.0),
    ("NodeAffinity", 260.0),
    ("TopologySpreading", 140.0),
    ("PreferredTopologySpreading", 164.0),
    ("Unschedulable", 302.0),
    ("MixedSchedulingBasePod", 179.0),
    ("PreemptionAsync", 280.0),
];
const HEAD: &str = "# The scheduler

Made by `cargo run -p benches --release --example growth`. Pods a second; kube-scheduler's on another machine of this kind. Decisions alone
are medians of five on one core: of the workload as it is (lowest–highest), with 19 of 20 nodes full, with a label of its own on each pod,
and with no two pods that ask for the same.

| Workload | nodes | kube-scheduler 1.36, through its API | this one, through its API | decisions alone | nearly full | labelled | distinct |
|---|---|---|---|---|---|---|---|
";
const TURNS: usize = 5;
/// Pods that are placed in one turn, so that the cluster stays about as full.
const TURN: u32 = 500;

#[derive(Debug, Parser)]
struct Args {
    /// Folder for `scheduler.md` and `scheduler.svg`
    #[arg(long, default_value = "benches/results")]
    out: PathBuf,
    /// Folder with what `keelson bench schedule --json` wrote
    #[arg(long)]
    end_to_end: Option<PathBuf>,
    /// Leaves out a million nodes, and a million pods
    #[arg(long)]
    quick: bool,
    /// Measures only the workloads whose names match, and writes no files
    #[arg(long)]
    only: Option<regex::Regex>,
}

fn workload(name: &str) -> Result<&'static Workload> {
    WORKLOADS.iter().find(|workload| workload.name == name).context("no such workload")
}

/// The median of a few turns, in seconds.
fn median(mut turn: impl FnMut() -> Duration) -> f64 {
    let mut times: [Duration; TURNS] = std::array::from_fn(|_| turn());
    times.sort();
    times[TURNS / 2].as_secs_f64()
}

fn pods_per_second(scene: &Scene) -> f64 {
    scene.pods.len() as f64 / median(|| scene.play(scene.pods.len()))
}

/// Microseconds for each of some pods.
fn time_per_pod(start: Cluster, pods: Vec<Pod>) -> f64 {
    1e6 / pods_per_second(&Scene::new(start, pods))
}

/// Pods that take hardly anything, so that there is room for any number.
fn small(prefix: &str, count: u32, change: impl Fn(u32, &mut Value)) -> Vec<Pod> {
    pods_with("plain", prefix, count, |number, pod| {
        pod["spec"]["containers"][0]["resources"] = json!({"requests": {"cpu": "1m", "memory": "1Mi"}});
        change(number, pod);
    })
}

/// The same cluster once these pods have come.
fn with(mut cluster: Cluster, pods: &[Pod]) -> Cluster {
    assert!(pods.iter().all(|pod| place(&mut cluster, pod, &SpreadDefaults::default())), "there is room for all");
    cluster
}

fn over_nodes(args: &Args) -> Result<Curve> {
    let sizes = [100, 1000, 10_000, 100_000, 1_000_000];
    let mut curve = Curve::new("nodes");
    for nodes in sizes.into_iter().filter(|nodes| !args.quick || *nodes < 1_000_000) {
        println!("{nodes} nodes");
        let cluster = with(placing::cluster(nodes, 1, |_, _| {}), &small("first", TURN, |_, _| {}));
        curve.points.push((f64::from(nodes), time_per_pod(cluster, small("measured", TURN, |_, _| {}))));
    }
    Ok(curve)
}

/// The same pods with more and more others there.
fn over_pods() -> Result<Curve> {
    let mut curve = Curve::new("pods on 1,000 nodes");
    for count in [1000, 3000, 10_000, 30_000, 100_000] {
        println!("{count} pods");
        let cluster = with(begin(workload("SchedulingBasic")?, 1000), &small("other", count, |_, _| {}));
        curve.points.push((f64::from(count), time_per_pod(cluster, small("measured", 10 * TURN, |_, _| {}))));
    }
    Ok(curve)
}

/// Pods of so many classes by turns, each met before.
fn over_kinds() -> Result<Curve> {
    let mut curve = Curve::new("classes of pods, 5,000 nodes");
    for kinds in [1, 10, 100, 1000, 3000] {
        println!("{kinds} classes");
        let kind = |number: u32, pod: &mut Value| {
            pod["metadata"]["labels"]["kind"] = json!((number % kinds).to_string());
            pod["spec"]["overhead"] = json!({"memory": format!("{}Ki", number % kinds)});
        };
        let cluster = with(begin(workload("SchedulingBasic")?, 5000), &small("first", 10 * kinds, kind));
        curve.points.push((f64::from(kinds), time_per_pod(cluster, small("measured", TURN, kind))));
    }
    Ok(curve)
}

/// Pods that would rather be near so many kinds of others.
fn over_terms() -> Result<Curve> {
    let basic = workload("PreferredPodAffinity")?;
    let mut curve = Curve::new("preferred affinity terms, 5,000 nodes");
    let cluster = begin(basic, 5000);
    for terms in [1, 2, 4, 8, 16, 32] {
        println!("{terms} terms");
        let wishes = (0..terms).map(|term| {
            json!({"weight": 1, "podAffinityTerm": {"topologyKey": "kubernetes.io/hostname",
                "labelSelector": {"matchExpressions": [{"key": "color", "operator": "In", "values": ["red", term.to_string()]}]}}})
        });
        let wishes: Vec<Value> = wishes.collect();
        let pods = small("measured", TURN, |_, pod| {
            pod["spec"]["affinity"] =
                json!({"podAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": wishes}});
        });
        curve.points.push((f64::from(terms), time_per_pod(cluster.clone(), pods)));
    }
    Ok(curve)
}

/// Microseconds for a node that comes, changes and goes, among 100,000.
fn nodes_change() -> Result<[f64; 3]> {
    const MANY: u32 = 100_000;
    const SOME: u32 = 2000;
    println!("nodes that come, change and go");
    let mut cluster = begin(workload("SchedulingBasic")?, MANY);
    let made = |zones| (MANY..MANY + SOME).map(|number| typed(&node(number, zones))).collect::<Vec<Node>>();
    let (new, changed) = (made(1), made(7));
    let mut turns = Vec::new();
    for _ in 0..TURNS {
        let begun = Instant::now();
        new.iter().try_for_each(|node| cluster.upsert_node(node))?;
        let came = Instant::now();
        changed.iter().try_for_each(|node| cluster.upsert_node(node))?;
        let moved = Instant::now();
        new.iter().for_each(|node| cluster.remove_node(node.metadata.name.as_deref().unwrap_or_default()));
        turns.push([came - begun, moved - came, moved.elapsed()]);
    }
    Ok([0, 1, 2].map(|step| {
        let mut times = turns.iter().map(|turn| turn[step]);
        median(|| times.next().unwrap_or_default()) * 1e6 / f64::from(SOME)
    }))
}

/// A million pods find one of 100,000 nodes. To be called first: it tells the most memory that the process has had.
fn a_million_pods() -> Result<String> {
    const PODS: u32 = 1_000_000;
    println!("a million pods");
    let (mut cluster, defaults) = (begin(workload("SchedulingBasic")?, 100_000), SpreadDefaults::default());
    let mut pod = placing::pods("plain", "", 1).remove(0);
    let begun = Instant::now();
    for number in 0..PODS {
        let id = format!("{number:036}");
        (pod.metadata.name, pod.metadata.uid) = (Some(id.clone()), Some(id));
        assert!(place(&mut cluster, &pod, &defaults), "there is room for all");
    }
    let rate = f64::from(PODS) / begun.elapsed().as_secs_f64();
    let status = std::fs::read_to_string("/proc/self/status")?;
    let most =
        status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.split_whitespace().next()?.parse::<u64>().ok());
    let mib = most.context("the kernel doesn't tell this process's memory")? / 1024;
    Ok(format!("- A million pods on 100,000 nodes, once: {rate:.0} a second, in {mib} MiB.\n"))
}

/// What was measured through an API.
fn end_to_end(args: &Args, workload: &str) -> Result<Option<f64>> {
    let Some(folder) = &args.end_to_end else { return Ok(None) };
    let path = folder.join(format!("{workload}.json"));
    if !path.exists() {
        return Ok(None);
    }
    let text = std::fs::read_to_string(&path).with_context(|| path.display().to_string())?;
    Ok(serde_json::from_str::<Value>(&text)?["pods_per_second"].as_f64())
}

/// Pods a second of each workload, of all its turns from the slowest on. Workloads take turns: a shared machine is slow for
/// seconds on end, and five turns in a row would all fall into these.
fn by_turns(workloads: &[(&str, u32)], variant: Variant) -> Vec<[f64; TURNS]> {
    println!("workloads: {variant:?}");
    let scenes: Vec<Scene> = workloads.iter().map(|(name, nodes)| Scene::named(name, *nodes, variant)).collect();
    let mut rates = vec![[0.0; TURNS]; scenes.len()];
    for turn in 0..TURNS {
        for (scene, rates) in scenes.iter().zip(&mut rates) {
            rates[turn] = pods_per_second(scene);
        }
    }
    rates.iter_mut().for_each(|rates| rates.sort_by(f64::total_cmp));
    rates
}

/// Adds a row for each workload to the text.
fn workloads(args: &Args, text: &mut String) -> Result<Vec<Bars>> {
    let mut bars = Vec::new();
    let wanted: Vec<_> =
        scenes::all().filter(|(name, _)| args.only.as_ref().is_none_or(|only| only.is_match(name))).collect();
    let rates = Variant::ALL.map(|variant| by_turns(&wanted, variant));
    for (at, (name, nodes)) in wanted.into_iter().enumerate() {
        let upstream = UPSTREAM.iter().find(|(known, _)| *known == name).map(|(_, rate)| *rate);
        let alone = rates.each_ref().map(|rates| Some(rates[at][TURNS / 2]));
        let whole = end_to_end(args, name)?;
        let cells = [upstream, whole].into_iter().chain(alone);
        let mut cells: Vec<String> =
            cells.map(|rate| rate.map_or("-".to_owned(), |rate| format!("{rate:.0}"))).collect();
        let [slowest, .., fastest] = rates[0][at];
        write!(cells[2], " ({slowest:.0}–{fastest:.0})")?;
        let row = format!("| {name} | {nodes} | {} |", cells.join(" | "));
        println!("{row}");
        writeln!(text, "{row}")?;
        bars.extend(upstream.map(|_| Bars { name, values: [upstream, whole, alone[0]] }));
    }
    Ok(bars)
}

fn main() -> Result<()> {
    let args = Args::parse();
    let million = if args.quick || args.only.is_some() { String::new() } else { a_million_pods()? };
    let mut text = HEAD.to_owned();
    let bars = workloads(&args, &mut text)?;
    if args.only.is_some() {
        return Ok(());
    }
    let curves = [over_nodes(&args)?, over_pods()?, over_kinds()?, over_terms()?];
    writeln!(text, "\nMicroseconds a pod:\n")?;
    for Curve { over, points } in &curves {
        let points = points.iter().map(|(x, y)| format!("{x}: {y:.1}"));
        writeln!(text, "- {over}: {}", points.collect::<Vec<_>>().join(", "))?;
    }
    let [came, changed, went] = nodes_change()?;
    let gang = median(queued::gang(5000)) * 1e3;
    let gated = f64::from(queued::WHILE_GATED_PODS) / median(queued::while_gated(1));
    writeln!(
        text,
        "\nBesides:\n\n{million}- Among 100,000 nodes one comes in {came:.1} µs, changes in {changed:.1} and goes in {went:.1}."
    )?;
    writeln!(text, "- A gang of 1,000 on 5,000 nodes is placed and taken back in {gang:.1} ms.")?;
    writeln!(text, "- WhileGated, through the queue, one node: {gated:.0} a second.")?;
    std::fs::write(args.out.join("scheduler.md"), &text)?;
    chart::draw(&bars, &curves, &args.out.join("scheduler.svg"))?;
    println!("\n{text}");
    Ok(())
}
