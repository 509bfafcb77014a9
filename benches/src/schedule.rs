//! Pods through a Kubernetes API, until the last one has a node: what a scheduler reaches with all that is around it.
//!
//! Makes nodes that run nothing, and on them the pods that a workload begins with. Then clients create the measured pods,
//! each waiting for its answer before it goes on, and a watch says when each has a node. Any apiserver and any scheduler
//! will do.
//!
//! Nobody speaks for the nodes: where a controller looks after them, they count as lost after about 50 s.

mod cluster;
mod report;
mod workloads;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use clap::builder::PossibleValuesParser;
use futures::future::BoxFuture;
use terminal::tell;
use tokio::task::JoinSet;

use cluster::Cluster;
pub use report::Outcome;
pub use workloads::{WORKLOADS, Workload, node, pod, scaled};

/// Which pods, how many, and where.
#[derive(Debug, Clone, clap::Args)]
pub struct Args {
    /// One of scheduler_perf's workloads
    #[arg(long, value_parser = PossibleValuesParser::new(WORKLOADS.iter().map(|workload| workload.name)))]
    pub workload: String,
    /// Kubeconfig of a user who may make nodes and pods
    #[arg(long)]
    pub kubeconfig: PathBuf,
    /// Nodes that are made
    #[arg(long, default_value_t = 5000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub nodes: u32,
    /// Pods that are measured [default: the workload's, for as many nodes]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    pub pods: Option<u32>,
    /// Namespace of the pods
    #[arg(long, default_value = "default")]
    pub namespace: String,
    /// The pods' `schedulerName`
    #[arg(long, default_value = "default-scheduler")]
    pub scheduler_name: String,
    /// Clients that create side by side
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub clients: u16,
    /// Pods a second that are created at most [default: as many as the API takes]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub rate: Option<u32>,
    /// Seconds after which it ends, whatever was reached
    #[arg(long, default_value_t = 600, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    pub seconds: u64,
    /// Leaves nodes and pods where they are
    #[arg(long)]
    pub keep: bool,
    /// File that gets what was measured, as one JSON object
    #[arg(long)]
    pub json: Option<PathBuf>,
}

impl Args {
    fn workload(&self) -> Result<&'static Workload> {
        WORKLOADS.iter().find(|workload| workload.name == self.workload).context("no such workload")
    }
}

/// Schedules a workload and prints what was measured.
///
/// # Errors
/// If the API refuses something, or pods are without a node when the time is over.
pub fn run(args: &Args) -> BoxFuture<'_, Result<()>> {
    Box::pin(run_and_print(args))
}

async fn run_and_print(args: &Args) -> Result<()> {
    let config = crate::config(&args.kubeconfig).await?;
    let cluster = Arc::new(Cluster::new(config, args)?);
    let is_free = cluster.is_free().await?;
    ensure!(is_free, "pods of an earlier run are there: kubectl -n {} delete pods -l bench=schedule", args.namespace);
    let measured = measure(&cluster, args).await;
    if !args.keep {
        // Why something went wrong says more than that something is left.
        let cleared = cluster.clear().await.context("removing nodes and pods");
        if measured.is_ok() {
            cleared?;
        }
    }
    let outcome = measured?;
    tell(&outcome);
    if let Some(path) = &args.json {
        std::fs::write(path, format!("{}\n", outcome.json())).with_context(|| path.display().to_string())?;
    }
    ensure!(outcome.is_all(), "{} of {} pods have no node", outcome.pods - outcome.bound(), outcome.pods);
    Ok(())
}

async fn measure(cluster: &Arc<Cluster>, args: &Args) -> Result<Outcome> {
    let (workload, deadline) = (args.workload()?, Instant::now() + Duration::from_secs(args.seconds));
    tell(format_args!("making {} nodes", args.nodes));
    cluster.begin(workload).await?;
    let nodes = args.nodes;
    let zones = workload.zones;
    all(cluster, args.clients, nodes, None, move |cluster, number| async move {
        cluster.create_node(&node(number, zones)).await
    })
    .await
    .context("making nodes")?;
    for (kind, count) in workload.initial {
        let count = scaled(*count, nodes);
        tell(format_args!("beginning with {count} pods: {kind}"));
        let pods = Arc::new(cluster.pods(kind, "initial"));
        let bound = cluster.watch(pods.prefix(), count, Instant::now()).await?;
        create(cluster, args, &pods, count, None).await?;
        bound.wait(deadline, |_| {}).await?;
    }
    let (kind, count) = workload.measured;
    let count = args.pods.unwrap_or_else(|| scaled(count, nodes));
    let pods = Arc::new(cluster.pods(kind, "measured"));
    let begun = Instant::now();
    let bound = cluster.watch(pods.prefix(), count, begun).await?;
    let creating = create(cluster, args, &pods, count, Some(begun));
    let watching =
        bound.wait(deadline, |bound| tell(format_args!("{:>4} s  {bound} of {count} pods", begun.elapsed().as_secs())));
    let (created, bound) = tokio::select! {
        both = futures::future::join(creating, watching) => both,
        Err(error) = churn(cluster, workload) => return Err(error),
    };
    Ok(Outcome::new(args, count, &created?, &bound?))
}

/// Creates the pods that come beside the measured ones, for as long as it is awaited.
async fn churn(cluster: &Cluster, workload: &Workload) -> Result<()> {
    let Some(kind) = workload.churn else { return Ok(()) };
    let (pods, mut turns) = (cluster.pods(kind, "churn"), tokio::time::interval(workloads::CHURN_EVERY));
    for number in 0..u32::MAX {
        turns.tick().await;
        cluster.create_pod(&pods, number).await?;
    }
    Ok(())
}

/// Creates pods; when each was, since `begun`.
async fn create(
    cluster: &Arc<Cluster>,
    args: &Args,
    pods: &Arc<cluster::Pods>,
    count: u32,
    begun: Option<Instant>,
) -> Result<Vec<Duration>> {
    let pace = begun.and(args.rate).map(|rate| Duration::from_secs(1) / rate);
    let pods = pods.clone();
    let created = all(cluster, args.clients, count, pace, move |cluster, number| {
        let pods = pods.clone();
        async move {
            let asked = begun.map_or(Duration::ZERO, |begun| begun.elapsed());
            cluster.create_pod(&pods, number).await.map(|()| asked)
        }
    });
    created.await.context("creating pods")
}

/// Does something for each number, so many side by side; results in the order of numbers.
async fn all<T, F>(
    cluster: &Arc<Cluster>,
    clients: u16,
    count: u32,
    pace: Option<Duration>,
    each: impl Fn(Arc<Cluster>, u32) -> F + Clone + Send + 'static,
) -> Result<Vec<T>>
where
    T: Send + 'static,
    F: Future<Output = Result<T>> + Send,
{
    let (next, begun) = (Arc::new(AtomicU32::new(0)), tokio::time::Instant::now());
    let mut working = JoinSet::new();
    for _ in 0..clients {
        let (cluster, next, each) = (cluster.clone(), next.clone(), each.clone());
        working.spawn(async move {
            let mut done = Vec::new();
            loop {
                let number = next.fetch_add(1, Ordering::Relaxed);
                if number >= count {
                    return Ok::<_, anyhow::Error>(done);
                }
                if let Some(pace) = pace {
                    tokio::time::sleep_until(begun + pace * number).await;
                }
                done.push((number, each(cluster.clone(), number).await?));
            }
        });
    }
    let mut results = Vec::new();
    while let Some(done) = working.join_next().await {
        results.extend(done??);
    }
    results.sort_by_key(|(number, _)| *number);
    Ok(results.into_iter().map(|(_, result)| result).collect())
}
