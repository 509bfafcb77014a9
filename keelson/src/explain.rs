//! `keelson explain`: why a pod is pending, or why it is where it is.

use std::fmt::Write as _;
use std::path::PathBuf;

use anyhow::{Context, Result, anyhow, bail};
use clap::{Args, Subcommand};
use scheduler_core::Failure;
use scheduler_core::explain::{Explanation, Rejected, Shortage};
use scheduler_core::oracle::Scored;
use scheduler_core::profile::Weights;
use scheduler_core::state::{State, place};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::kubeconfig::{self, Program};
use crate::questions::{self, Answer};

/// Nodes that are shown of each kind, unless all are asked for.
const SHOWN: usize = 20;

/// What can be explained.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum ExplainCommand {
    /// What the scheduler says of each node for a pod
    Pod(PodArgs),
}

/// Arguments of `keelson explain pod`.
#[derive(Debug, Clone, Args)]
pub(crate) struct PodArgs {
    /// NAMESPACE/NAME, or NAME in `default`
    pod: String,
    /// Kubeconfig of somebody who may post to /scheduler/questions, or read what schedulers read
    #[arg(long, env = "KUBECONFIG")]
    kubeconfig: PathBuf,
    /// The scheduler's KubeSchedulerConfiguration
    #[arg(long)]
    config: Option<PathBuf>,
    /// Show all nodes, not some of each kind
    #[arg(long)]
    all: bool,
}

/// Why is this pod where it is?
#[derive(Serialize, Deserialize)]
pub(crate) struct Question {
    pod: Value,
    /// Whether all nodes are shown.
    all: bool,
}

impl Question {
    pub(crate) fn answer(self, state: &mut State) -> Result<Answer> {
        let pod = scheduler_server::objects::pod(self.pod).context("reading the pod")?;
        let (place, gang) = (place(&pod), state.explain_gang(&pod));
        let (explanation, weights) =
            state.explain(&pod).map_err(|why| anyhow!("{place}: {}", Failure::Refused(why)))?;
        let node = pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref());
        let mut text = show(&place, node, &explanation, &weights, if self.all { usize::MAX } else { SHOWN });
        text.extend(gang.map(|gang| gang + "\n"));
        Ok(Answer { text, ..Answer::default() })
    }
}

/// Explains, as text.
pub(crate) async fn run(command: ExplainCommand) -> Result<()> {
    let ExplainCommand::Pod(args) = command;
    let (namespace, name) = args.pod.split_once('/').unwrap_or(("default", &args.pod));
    let client = kubeconfig::client(&args.kubeconfig, Program::Other).await?;
    let request = http::Request::get(format!("/api/v1/namespaces/{namespace}/pods/{name}")).body(Vec::new());
    let pod = match client.request(request.with_context(|| format!("{:?} is no pod's name", args.pod))?).await {
        Err(kube::Error::Api(status)) if status.code == 404 => bail!("there is no pod {namespace}/{name}"),
        read => read.with_context(|| format!("reading pod {namespace}/{name}"))?,
    };
    let question = questions::Question::Explain(Question { pod, all: args.all });
    let answer = question.ask(Some(&client), args.config.as_deref()).await?;
    Ok(terminal::answer(&answer.text)?)
}

/// The answer in a sentence, then the nodes.
fn show(pod: &str, node: Option<&str>, explanation: &Explanation, weights: &Weights, most: usize) -> String {
    let Explanation { before, feasible, rejected } = explanation;
    let nodes = feasible.len() + rejected.len();
    let mut out = match node {
        Some(node) => format!("{pod} is on {node}. Now "),
        None => String::new(),
    };
    let pod = if node.is_some() { "it" } else { pod };
    let rest = match (before, &feasible[..]) {
        (Some(objection), _) => format!("{pod} can go nowhere: {} ({}).\n", objection.reason, objection.plugin),
        (None, []) => format!("{pod} fits none of {nodes} nodes.{}\n", nearest(rejected)),
        (None, [only]) => format!("{pod} would go to {}, the only one of {nodes} nodes that it fits.\n", only.node),
        (None, [best, second, ..]) => {
            let by = best.total - second.total;
            let lead = if by > 0 { format!("by {by} points") } else { "one of several that are as good".to_owned() };
            format!("{pod} would go to {}, {lead}; it fits {} of {nodes} nodes.\n", best.node, feasible.len())
        }
    };
    out.push_str(&rest);
    if feasible.len() > 1 {
        out.push_str(&table(&scores(feasible, weights, most)));
        more(&mut out, feasible.len(), most);
    }
    if !rejected.is_empty() {
        out.push_str(&table(&reasons(rejected, most)));
        more(&mut out, rejected.len(), most);
    }
    out
}

/// The node that lacks the least.
fn nearest(rejected: &[Rejected]) -> String {
    let lacking = rejected.iter().filter(|node| !node.shortages.is_empty());
    let least = lacking.min_by_key(|node| (node.shortages.len(), node.shortages.first().map(|short| short.missing)));
    least.map_or_else(String::new, |node| {
        format!(" It would fit {} with {} more free.", node.node, missing(&node.shortages))
    })
}

fn missing(shortages: &[Shortage]) -> String {
    shortages.iter().map(amount).collect::<Vec<_>>().join(" and ")
}

fn amount(Shortage { resource, missing }: &Shortage) -> String {
    match resource.as_str() {
        "cpu" if missing % 1000 == 0 => format!("{} cpu", missing / 1000),
        "cpu" => format!("{missing}m cpu"),
        "memory" | "ephemeral-storage" => format!("{}Mi {resource}", missing.unsigned_abs().div_ceil(1 << 20)),
        _ => format!("{missing} {resource}"),
    }
}

fn scores(feasible: &[Scored], weights: &Weights, most: usize) -> Vec<Vec<String>> {
    let heads = [
        ("TAINTS", weights.taint_toleration),
        ("AFFINITY", weights.node_affinity),
        ("FIT", weights.resources_fit),
        ("SPREAD", weights.topology_spread),
        ("PODS", weights.pod_affinity),
        ("BALANCE", weights.balanced_allocation),
        ("IMAGES", weights.image_locality),
        ("DEVICES", weights.dynamic_resources),
    ];
    let heads = heads.iter().map(|(name, weight)| format!("{name}*{weight}"));
    let row = |node: &Scored| {
        let scores = [
            node.total,
            node.taint_toleration,
            node.node_affinity,
            node.resources_fit,
            node.topology_spread,
            node.pod_affinity,
            node.balanced_allocation,
            node.image_locality,
            node.dynamic_resources,
        ];
        std::iter::once(node.node.clone()).chain(scores.iter().map(ToString::to_string)).collect()
    };
    let head = ["NODE".to_owned(), "TOTAL".to_owned()].into_iter().chain(heads).collect();
    std::iter::once(head).chain(feasible.iter().take(most).map(row)).collect()
}

fn reasons(rejected: &[Rejected], most: usize) -> Vec<Vec<String>> {
    let row = |node: &Rejected| {
        let short = if node.shortages.is_empty() { "-".to_owned() } else { missing(&node.shortages) };
        vec![node.node.clone(), node.why.plugin.to_string(), short, node.why.reasons.join(", ")]
    };
    let head = ["NODE", "REJECTED BY", "MISSING", "REASON"].map(str::to_owned).to_vec();
    std::iter::once(head).chain(rejected.iter().take(most).map(row)).collect()
}

/// Columns three blanks apart, as kubectl has them.
fn table(rows: &[Vec<String>]) -> String {
    let columns = rows.first().map_or(0, Vec::len);
    let width = |column: usize| rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count()).max();
    let widths: Vec<usize> = (0..columns).map(|column| width(column).unwrap_or(0) + 3).collect();
    let mut out = "\n".to_owned();
    for row in rows {
        let cells = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:width$}"));
        // Writing to a string can't fail.
        let _ = writeln!(out, "{}", cells.collect::<String>().trim_end());
    }
    out
}

fn more(out: &mut String, all: usize, most: usize) {
    if all > most {
        let _ = writeln!(out, "and {} more (--all)", all - most);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use scheduler_core::filter::{Plugin, Rejection};

    #[test]
    fn the_answer_comes_first() {
        let scored = |node: &str, total: i64| Scored { node: node.to_owned(), total, ..Scored::default() };
        let why =
            Rejection { plugin: Plugin::NodeResourcesFit, reasons: vec!["Insufficient cpu".into()], resolvable: true };
        let shortages = vec![Shortage { resource: "cpu".to_owned(), missing: 500 }];
        let rejected = vec![Rejected { node: "c".to_owned(), why, shortages }];
        let both = Explanation { before: None, feasible: vec![scored("a", 9), scored("b", 7)], rejected };
        let text = show("default/web", None, &both, &Weights::default(), 1);
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines[0], "default/web would go to a, by 2 points; it fits 2 of 3 nodes.");
        assert!(
            text.contains("and 1 more (--all)")
                && text.contains("c      NodeResourcesFit   500m cpu   Insufficient cpu"),
            "{text}"
        );
        let none = Explanation { feasible: Vec::new(), ..both };
        let text = show("default/web", Some("c"), &none, &Weights::default(), 1);
        assert!(
            text.starts_with(
                "default/web is on c. Now it fits none of 1 nodes. It would fit c with 500m cpu more free.\n"
            ),
            "{text}"
        );
    }
}
