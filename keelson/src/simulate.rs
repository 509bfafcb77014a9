//! `keelson simulate`: where pods would go, and how full nodes would be. Nothing is written to the cluster.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use k8s_openapi::api::core::v1::{Node, Pod};
use plotters::prelude::*;
use scheduler_core::gangs::Policy;
use scheduler_core::simulate::{Outcome, simulate};
use scheduler_core::state::{Act, Seen, State};
use scheduler_server::objects;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::kubeconfig::{self, Program};
use crate::questions::{self, Answer};

/// Pods that one object may stand for.
const PODS_MAX: u64 = 1_000_000;
/// What a pod or node takes in memory beyond its text, about.
const OBJECT_BYTES: u64 = 4096;
/// The same for each object within it; a container takes so much however little it says.
const PART_BYTES: u64 = 1024;

/// How much of each node is taken, in hundredths of its CPU and memory, the fullest first.
pub(crate) type Fill = [Vec<f64>; 2];

/// Arguments of `keelson simulate`.
#[derive(Debug, Clone, Args)]
pub(crate) struct SimulateArgs {
    /// File with pods, or with workloads that make some, and with groups that they belong to
    #[arg(short = 'f', long)]
    filename: PathBuf,
    /// Kubeconfig of a cluster whose nodes and pods are there already
    #[arg(long)]
    kubeconfig: Option<PathBuf>,
    /// The scheduler's KubeSchedulerConfiguration
    #[arg(long)]
    config: Option<PathBuf>,
    /// So many more nodes
    #[arg(long, default_value_t = 0, requires = "like")]
    nodes: u32,
    /// File with the node that these are like
    #[arg(long)]
    like: Option<PathBuf>,
    /// File for a plot of how full nodes are, before and after
    #[arg(long)]
    svg: Option<PathBuf>,
}

fn documents(path: &Path) -> Result<Vec<Value>> {
    let text = std::fs::read_to_string(path).with_context(|| format!("reading {}", path.display()))?;
    let read = serde_norway::Deserializer::from_str(&text).map(Value::deserialize).collect::<Result<Vec<_>, _>>();
    let read = read.with_context(|| format!("what {} says", path.display()))?;
    let items = |object: Value| match object["items"].as_array() {
        Some(items) => items.clone(),
        None => vec![object],
    };
    Ok(read.into_iter().filter(|object| !object.is_null()).flat_map(items).collect())
}

/// How many pods an object stands for, and what they are like.
fn template(object: &Value) -> Option<(u64, &Value)> {
    let spec = &object["spec"];
    let count = match object["kind"].as_str()? {
        "Pod" => return Some((1, object)),
        "Deployment" | "ReplicaSet" | "StatefulSet" | "ReplicationController" => "replicas",
        "Job" => "parallelism",
        _ => return None,
    };
    Some((spec[count].as_u64().unwrap_or(1), &spec["template"]))
}

/// The pods that an object stands for.
fn pods_of(object: &Value, at: usize) -> Result<Vec<Pod>> {
    let kind = &object["kind"];
    let (count, template) = template(object).with_context(|| format!("{kind} makes no pods that could be counted"))?;
    ensure!(count <= PODS_MAX, "more than {PODS_MAX} pods");
    let name = object["metadata"]["name"].as_str().unwrap_or("pod");
    let mut like = objects::pod(json!({"metadata": template["metadata"], "spec": template["spec"]}))?;
    like.metadata.namespace = Some(object["metadata"]["namespace"].as_str().unwrap_or("default").to_owned());
    let pod = |number: u64| {
        let mut pod = like.clone();
        pod.metadata.name = Some(if kind == "Pod" { name.to_owned() } else { format!("{name}-{number}") });
        pod.metadata.uid = Some(format!("simulated-{at}-{number}"));
        pod
    };
    Ok((0..count).map(pod).collect())
}

/// So many nodes like one, each with its own name.
fn nodes_like(mut like: Node, count: u32) -> impl Iterator<Item = Node> {
    let status = like.status.get_or_insert_default();
    status.allocatable = status.allocatable.take().or(status.capacity.take());
    (0..count).map(move |number| {
        let (mut node, name) = (like.clone(), format!("simulated-{number}"));
        node.metadata.labels.get_or_insert_default().insert("kubernetes.io/hostname".to_owned(), name.clone());
        node.metadata.name = Some(name);
        node
    })
}

fn fill(state: &State) -> Fill {
    let share = |(used, has): (i64, i64)| if has > 0 { 100.0 * used as f64 / has as f64 } else { 0.0 };
    let of = |which: fn(&scheduler_core::resources::Resources) -> i64| {
        let loads = state.cluster().loads();
        let mut shares: Vec<f64> =
            loads.map(|(node, load)| share((which(&load.exact), which(&node.allocatable.resources)))).collect();
        shares.sort_by(|a, b| b.total_cmp(a));
        shares
    };
    [of(|resources| resources.cpu_milli), of(|resources| resources.memory)]
}

/// Where would these pods go, with so many more nodes like that one?
#[derive(Serialize, Deserialize)]
pub(crate) struct Question {
    objects: Vec<Value>,
    like: Option<Value>,
    nodes: u32,
}

/// About what a part of an object takes in memory.
fn bytes(part: &Value) -> u64 {
    let text = |text: &str| (size_of::<String>() + text.len()) as u64;
    match part {
        Value::Object(fields) => PART_BYTES + fields.iter().map(|(name, value)| text(name) + bytes(value)).sum::<u64>(),
        Value::Array(items) => items.iter().map(bytes).sum(),
        other => text(other.as_str().unwrap_or_default()),
    }
}

impl Question {
    /// About what its pods and nodes take in memory.
    pub(crate) fn bytes(&self) -> u64 {
        let pods = self.objects.iter().filter_map(|object| Some((template(object)?.0, object)));
        let all = pods.chain(self.like.iter().map(|like| (u64::from(self.nodes), like)));
        all.map(|(count, object)| count.saturating_mul(OBJECT_BYTES + bytes(object))).fold(0, u64::saturating_add)
    }

    pub(crate) fn answer(self, state: &mut State) -> Result<Answer> {
        let like = self.like.map(objects::node).transpose().context("the node")?;
        for node in like.into_iter().flat_map(|like| nodes_like(like, self.nodes)) {
            if let Some(Act::Warn(why)) = state.see(Seen::Node(Box::new(node)), 0) {
                bail!(why);
            }
        }
        let mut pods = Vec::new();
        for (at, object) in self.objects.into_iter().enumerate() {
            let which = || format!("object {}", at + 1);
            if object["kind"] != "PodGroup" {
                pods.extend(pods_of(&object, at).with_context(which)?);
                continue;
            }
            let group = objects::group(object).with_context(which)?;
            let namespace = group.metadata.namespace.as_deref().unwrap_or("default");
            let place = format!("{namespace}/{}", group.metadata.name.as_deref().unwrap_or_default());
            state.see(Seen::Gang(place, Some(Policy::read(&group))), 0);
        }
        let before = fill(state);
        let outcome = simulate(state, pods);
        let after = fill(state);
        Ok(Answer { text: show(&outcome, &after), fill: [before, after] })
    }
}

/// Simulates, as text and perhaps a plot.
pub(crate) async fn run(args: SimulateArgs) -> Result<()> {
    let one = |path: &Path| match &documents(path)?[..] {
        [node] => Ok(node.clone()),
        _ => bail!("{}: one node is needed", path.display()),
    };
    let like = args.like.as_deref().map(one).transpose()?;
    let question = Question { objects: documents(&args.filename)?, like, nodes: args.nodes };
    let client = match &args.kubeconfig {
        Some(path) => Some(kubeconfig::client(path, Program::Other).await?),
        None => None,
    };
    let answer = questions::Question::Simulate(question).ask(client.as_ref(), args.config.as_deref()).await?;
    if let Some(path) = &args.svg {
        draw(path, &answer.fill).with_context(|| format!("drawing {}", path.display()))?;
    }
    Ok(terminal::answer(&answer.text)?)
}

fn show(outcome: &Outcome, [cpu, memory]: &Fill) -> String {
    let Outcome { placed, failed, evicted } = outcome;
    let nodes = placed.values().collect::<std::collections::BTreeSet<_>>().len();
    let mean = |shares: &[f64]| shares.iter().sum::<f64>() / shares.len().max(1) as f64;
    let mut out = format!(
        "{} of {} pods would have a node, on {nodes} of {} nodes; cpu is {:.0} % taken then, memory {:.0} %\n",
        placed.len(),
        placed.len() + failed.len(),
        cpu.len(),
        mean(cpu),
        mean(memory)
    );
    let mut reasons: BTreeMap<&str, (usize, &str)> = BTreeMap::new();
    for (pod, why) in failed {
        reasons.entry(why).or_insert((0, pod)).0 += 1;
    }
    for (why, (count, pod)) in reasons {
        out.push_str(&format!("{count} wouldn't, such as {pod}: {why}\n"));
    }
    if !evicted.is_empty() {
        let (victim, preemptor) = evicted.iter().next().map(|(a, b)| (a.as_str(), b.as_str())).unwrap_or_default();
        out.push_str(&format!("{} would have to go, such as {victim} for {preemptor}\n", evicted.len()));
    }
    out
}

/// Nodes from the fullest to the emptiest.
fn draw(path: &Path, [before, after]: &[Fill; 2]) -> Result<()> {
    let fault = |error: DrawingAreaErrorKind<std::io::Error>| anyhow::anyhow!("{error}");
    let root = SVGBackend::new(path, (800, 400)).into_drawing_area();
    root.fill(&WHITE).map_err(fault)?;
    let nodes = after[0].len().max(1) as f64;
    let mut chart = ChartBuilder::on(&root)
        .margin(10)
        .caption("Taken of each node, the fullest first (%)", ("sans-serif", 16))
        .x_label_area_size(24)
        .y_label_area_size(40)
        .build_cartesian_2d(0.0..nodes, 0.0..100.0)
        .map_err(fault)?;
    chart.configure_mesh().light_line_style(WHITE).draw().map_err(fault)?;
    let lines = [
        ("cpu", RED.stroke_width(2), &after[0]),
        ("memory", BLUE.stroke_width(2), &after[1]),
        ("cpu before", RED.mix(0.3).stroke_width(1), &before[0]),
        ("memory before", BLUE.mix(0.3).stroke_width(1), &before[1]),
    ];
    for (name, style, shares) in lines {
        let steps = shares.iter().enumerate().flat_map(|(at, share)| [(at as f64, *share), (at as f64 + 1.0, *share)]);
        let drawn = chart.draw_series(LineSeries::new(steps, style)).map_err(fault)?;
        drawn.label(name).legend(move |(x, y)| PathElement::new(vec![(x, y), (x + 16, y)], style));
    }
    chart.configure_series_labels().background_style(WHITE).border_style(BLACK).draw().map_err(fault)?;
    root.present().map_err(fault)
}
