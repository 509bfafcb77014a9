//! A node's agent beside its container runtime alone: what a pod costs beyond the calls that anybody would have to make.
//!
//! By turns, as machines drift, the runtime is asked for a sandbox with a container and the API for a pod on the same node. Then
//! the runtime is asked for many in a plain loop, and the API for as many at once. In the end they run, nothing happens, and the agent's own use is looked at.
//! Any node agent will do whose runtime speaks CRI.

mod runtime;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use futures::future::BoxFuture;
use futures::{StreamExt as _, TryStreamExt as _};
use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use kube::api::{Api, DeleteParams, ListParams, PostParams, WatchEvent, WatchParams};
use serde_json::json;
use terminal::tell;

use runtime::Runtime;

/// Where, and how many pods.
#[derive(Debug, Clone, clap::Args)]
pub struct Args {
    /// Kubeconfig of a user who may make pods
    #[arg(long)]
    pub kubeconfig: PathBuf,
    /// The node
    #[arg(long)]
    pub node: String,
    /// Unix socket of the node's container runtime
    #[arg(long)]
    pub container_runtime_endpoint: PathBuf,
    /// An image that the node has, with a shell in it
    #[arg(long, default_value = "keelson.local/demo:1")]
    pub image: String,
    /// Pods that are started at once
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=110))]
    pub pods: u32,
    /// Pods that are started one after the other, by the runtime alone and through the API
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=110))]
    pub singly: u32,
    /// The agent's process, which is looked at while nothing happens
    #[arg(long)]
    pub agent_pid: Option<u32>,
    /// Seconds for which it is looked at
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..=3600))]
    pub idle: u64,
    /// File that gets what was measured, as one JSON object
    #[arg(long)]
    pub json: Option<PathBuf>,
}

/// Pods that can't run by then won't.
const PATIENCE: Duration = Duration::from_secs(300);
/// So many are started at once as well, to show how the time grows.
const FEWER: [u32; 3] = [3, 10, 30];
const LABEL: &str = "bench=node";

/// Starts pods and prints what was measured.
///
/// # Errors
/// If the runtime or the API refuses something, or pods don't run in time.
pub fn run(args: &Args) -> BoxFuture<'_, Result<()>> {
    Box::pin(measure(args))
}

fn median(times: &mut [Duration]) -> f64 {
    times.sort_unstable();
    times.get(times.len() / 2).map_or(f64::NAN, |time| time.as_secs_f64() * 1e3)
}

async fn measure(args: &Args) -> Result<()> {
    let mut runtime = Runtime::connect(&args.container_runtime_endpoint, &args.image).await?;
    let client = Client::try_from(crate::config(&args.kubeconfig).await?)?;
    let pods = Api::<Pod>::default_namespaced(client.clone());
    let measured = async {
        tell(format_args!("{} times: a sandbox with a container by the runtime alone, then a pod", args.singly));
        let (mut alone, mut singly, mut beyond, mut bound) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
        for number in 0..args.singly {
            alone.push(runtime.start().await?);
            let before = in_runtime(&client, &args.node).await?;
            let took = start(&pods, args, &format!("bench-single-{number}"), 1).await?;
            let own = took.running.saturating_sub(in_runtime(&client, &args.node).await?.saturating_sub(before));
            singly.push(took.running);
            beyond.push(own);
            bound.push(own.saturating_sub(took.bound));
        }
        runtime.clear().await?;
        clear(&pods).await?;
        let mut fewer = Vec::new();
        for count in FEWER.into_iter().filter(|count| *count < args.pods) {
            tell(format_args!("{count} pods at once"));
            fewer.push((count, start(&pods, args, &format!("bench-{count}"), count).await?.running.as_secs_f64()));
            clear(&pods).await?;
        }
        tell(format_args!("{0} by the runtime alone, one after the other; then {0} pods at once", args.pods));
        let mut plain_loop = Duration::ZERO;
        for _ in 0..args.pods {
            plain_loop += runtime.start().await?;
        }
        runtime.clear().await?;
        let together = start(&pods, args, "bench-together", args.pods).await?.running;
        let idle = args.agent_pid.map(|pid| idle(pid, args.idle));
        let idle = match idle {
            Some(looked) => Some(looked.await?),
            None => None,
        };
        anyhow::Ok(([alone, singly, beyond, bound], fewer, [plain_loop, together], idle))
    };
    let measured = measured.await;
    let cleared = clear(&pods).await.and(runtime.clear().await);
    let (singly, fewer, many, idle) = measured?;
    cleared?;
    let [alone, one, beyond, bound] = singly.map(|mut times| median(&mut times));
    let [loop_alone, together] = many.map(|time| time.as_secs_f64());
    tell(format_args!(
        "one pod: {one:.0} ms, {beyond:.0} ms beyond its calls of the runtime, {bound:.0} ms of these once it was bound; \
         a bare container takes {alone:.0} ms"
    ));
    tell(format_args!(
        "{} pods at once: {together:.1} s, {:.2} of a plain loop's {loop_alone:.1} s",
        args.pods,
        together / loop_alone
    ));
    if let Some((memory, cpu)) = idle {
        tell(format_args!(
            "{} running pods: the agent has {memory:.0} MB, and {:.2} % of a core",
            args.pods,
            cpu * 100.0
        ));
    }
    if let Some(path) = &args.json {
        let (memory, cpu) = idle.unzip();
        let outcome = json!({"runtime_ms": alone, "pod_ms": one, "beyond_ms": beyond, "pods": args.pods,
            "beyond_bound_ms": bound, "together_seconds": together,
            "fewer_seconds": fewer, "plain_loop_seconds": loop_alone, "agent_megabytes": memory, "agent_cores": cpu});
        std::fs::write(path, format!("{outcome}\n")).with_context(|| path.display().to_string())?;
    }
    Ok(())
}

/// How long it took, from asking for pods, until a watch showed something.
struct Took {
    /// The first of them, on its node: until then it is the API's time.
    bound: Duration,
    /// That the last one runs.
    running: Duration,
}

/// Creates pods at once, and waits until they run.
async fn start(pods: &Api<Pod>, args: &Args, prefix: &str, count: u32) -> Result<Took> {
    let version = pods.list(&ListParams::default().limit(1)).await?.metadata.resource_version.unwrap_or_default();
    let mut events = pods.watch(&WatchParams::default().labels(LABEL), &version).await?.boxed();
    let begun = Instant::now();
    let create = futures::stream::iter(0..count).map(|number| async move {
        let container = json!({"name": "main", "image": args.image, "imagePullPolicy": "IfNotPresent", "command": ["sleep", "100000"]});
        let spec = json!({"nodeName": args.node, "terminationGracePeriodSeconds": 0, "containers": [container]});
        let metadata = json!({"name": format!("{prefix}-{number}"), "labels": {"bench": "node"}});
        let pod = serde_json::from_value(json!({"metadata": metadata, "spec": spec}))?;
        pods.create(&PostParams::default(), &pod).await.map(drop).context("creating a pod")
    });
    let create = create.buffer_unordered(32).try_collect::<Vec<()>>();
    let watch = async {
        let (mut bound, mut running) = (None, BTreeMap::new());
        while running.len() < count as usize {
            let event = events.try_next().await?.context("the API ended the watch of pods")?;
            let (WatchEvent::Added(pod) | WatchEvent::Modified(pod)) = event else { continue };
            let name = pod.metadata.name.unwrap_or_default();
            let phase = pod.status.and_then(|status| status.phase).unwrap_or_default();
            ensure!(phase != "Failed", "pod {name} failed");
            if !name.starts_with(prefix) {
                continue;
            }
            bound.get_or_insert_with(|| begun.elapsed());
            if phase == "Running" {
                running.entry(name).or_insert_with(|| begun.elapsed());
            }
        }
        Ok(Took { bound: bound.unwrap_or_default(), running: running.into_values().max().unwrap_or_default() })
    };
    let both = async { tokio::try_join!(create, watch) };
    let (_, took) = tokio::time::timeout(PATIENCE, both).await.context("the pods don't run")??;
    Ok(took)
}

/// How long the node's agent has waited for sandboxes and containers to be made and started, as kubelet's metrics tell it. These
/// calls take longer than a bare container's, which has no mounts, log, masked paths or limits.
async fn in_runtime(client: &Client, node: &str) -> Result<Duration> {
    let request = http::Request::get(format!("/api/v1/nodes/{node}/proxy/metrics")).body(Vec::new())?;
    let metrics = client.request_text(request).await.context("asking for the agent's metrics")?;
    let seconds = ["run_podsandbox", "create_container", "start_container"].map(|operation| {
        let name = format!("kubelet_runtime_operations_duration_seconds_sum{{operation_type=\"{operation}\"}} ");
        metrics.lines().find_map(|line| line.strip_prefix(&name)?.parse::<f64>().ok()).unwrap_or(0.0)
    });
    Ok(Duration::try_from_secs_f64(seconds.iter().sum())?)
}

/// Removes all pods of this program, and waits until they are gone.
async fn clear(pods: &Api<Pod>) -> Result<()> {
    let own = ListParams::default().labels(LABEL);
    pods.delete_collection(&DeleteParams::default().grace_period(0), &own).await?;
    let begun = Instant::now();
    while !pods.list(&own).await?.items.is_empty() {
        ensure!(begun.elapsed() < PATIENCE, "pods of this program stay");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    Ok(())
}

/// What a process uses for so many seconds: megabytes, and cores.
async fn idle(pid: u32, seconds: u64) -> Result<(f64, f64)> {
    let proc = PathBuf::from(format!("/proc/{pid}"));
    // What just happened isn't idleness.
    tokio::time::sleep(Duration::from_secs(5)).await;
    let before = ticks(&proc)?;
    tokio::time::sleep(Duration::from_secs(seconds)).await;
    let status = std::fs::read_to_string(proc.join("status")).context("looking at the agent")?;
    let resident =
        status.lines().find_map(|line| line.strip_prefix("VmRSS:")?.trim().strip_suffix(" kB")?.parse::<f64>().ok());
    // Linux counts a hundred ticks a second towards programs, whatever it does itself.
    let cores = (ticks(&proc)? - before) / 100.0 / seconds as f64;
    Ok((resident.context("the agent's memory isn't told")? * 1024.0 / 1e6, cores))
}

/// Time of a process, its own and the kernel's for it. Source: proc(5), `stat`.
fn ticks(proc: &Path) -> Result<f64> {
    let stat = std::fs::read_to_string(proc.join("stat")).context("looking at the agent")?;
    let behind = stat.rsplit_once(") ").context("a name in /proc/PID/stat")?.1;
    Ok(behind.split(' ').skip(11).take(2).filter_map(|ticks| ticks.parse::<f64>().ok()).sum())
}
