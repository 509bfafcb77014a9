//! Requests to a Kubernetes API, as many as so many clients get answered: whatever serves it, with TLS.
//!
//! Each client has a connection of its own and waits for its answer before it asks again (a closed loop), as `wrk` does.
//! Objects are as large as a usual pod is as it is served, 5 KB; they are taken away at the end.

pub(crate) mod connection;
mod custom;
pub(crate) mod objects;
mod watch;

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use futures::future::BoxFuture;
use hdrhistogram::Histogram;
use http::{Method, StatusCode};
use terminal::tell;
use tokio::task::JoinSet;

use connection::{Answer, Connection, Place};
pub use objects::pod;

/// Times are told in microseconds, up to a minute.
const TIME_MAX: u64 = 60_000_000;
/// Clients that make the objects which are then read.
const MAKERS: u16 = 32;

/// What clients ask for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Workload {
    /// Makes pods.
    Create,
    /// Reads one pod of --objects.
    Get,
    /// Reads the first 500 of --objects pods.
    List,
    /// Reads all of --objects pods at once.
    ListAll,
    /// Reads all of --objects pods as the first events of a watch, as informers begin since client-go 1.35.
    Inform,
    /// Lists --objects pods by a label that none has.
    Select,
    /// Lists the 30 pods of a node, as its agent does, among --objects.
    OfNode,
    /// Has each client watch, and told of --rate changes a second.
    Watch,
    /// Applies a Deployment by server-side apply, each time with another image.
    Apply,
    /// Makes CustomResourceDefinitions of 40 KB, ten to a group, as a provider for a cloud does.
    Define,
}

/// What answers are asked for as.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub enum Form {
    /// As most tools do.
    Json,
    /// As Kubernetes' own programs do.
    Protobuf,
    /// As kubectl does.
    Table,
}

impl Form {
    fn media_type(self) -> &'static str {
        match self {
            Self::Json => "application/json",
            Self::Protobuf => "application/vnd.kubernetes.protobuf",
            Self::Table => "application/json;as=Table;v=v1;g=meta.k8s.io",
        }
    }
}

/// How much of what.
#[derive(Debug, Clone, clap::Args)]
pub struct Args {
    /// What clients ask for
    #[arg(value_enum)]
    pub workload: Workload,
    /// Kubeconfig of a user who may do it
    #[arg(long)]
    pub kubeconfig: PathBuf,
    /// Namespace of the objects
    #[arg(long, default_value = "default")]
    pub namespace: String,
    /// Clients side by side, each with its connection
    #[arg(long, default_value_t = 32, value_parser = clap::value_parser!(u16).range(1..=1000))]
    pub clients: u16,
    /// Pods that are there before the clock starts
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    pub objects: u64,
    /// In place of pods, and of what is watched, objects of a definition that is made for it and changed once
    #[arg(long)]
    pub custom: bool,
    /// So many pods that follow each other are alike, as the replicas of one controller; else all are
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    pub replicas: Option<u64>,
    /// What answers are asked for as; watchers get JSON
    #[arg(long, value_enum, default_value_t = Form::Json)]
    pub form: Form,
    /// Asks as Go's clients do, by HTTP/2 and for gzip, unless it is for `watch`. Answers aren't unzipped
    #[arg(long)]
    pub as_go: bool,
    /// Changes a second that watchers are told of
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    pub rate: u64,
    /// The server's process, if it is on this machine: what it computes for a change is told
    #[arg(long)]
    pub pid: Option<u32>,
    /// Requests, all clients together
    #[arg(long, default_value_t = 1_000_000, value_parser = clap::value_parser!(u64).range(1..))]
    pub total: u64,
    /// Seconds after which it ends, whatever was done
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    pub seconds: u64,
    /// Leaves the objects where they are, until the next run
    #[arg(long)]
    pub keep: bool,
    /// File that gets what was measured, as one JSON object
    #[arg(long)]
    pub json: Option<PathBuf>,
}

/// What was measured.
struct Outcome {
    seconds: f64,
    bytes: u64,
    times: Histogram<u64>,
    /// Microseconds that the server computed for each change that it delivered.
    computed: Option<f64>,
}

impl Outcome {
    fn rate(&self) -> f64 {
        self.times.len() as f64 / self.seconds.max(1e-9)
    }

    fn milliseconds(&self, quantile: f64) -> f64 {
        self.times.value_at_quantile(quantile) as f64 / 1000.0
    }
}

/// Puts load on an API and prints what was measured.
///
/// # Errors
/// If the API can't be reached, or refuses something.
pub fn run(args: &Args) -> BoxFuture<'_, Result<()>> {
    Box::pin(run_and_print(args))
}

async fn run_and_print(args: &Args) -> Result<()> {
    let config = crate::config(&args.kubeconfig).await?;
    let place = Arc::new(Place::new(&config)?);
    let measured = measure(&place, args).await;
    if !args.keep {
        let cleared = clear(&place, args).await.context("removing the objects");
        if measured.is_ok() {
            cleared?;
        }
    }
    let outcome = measured?;
    let name = format!("{:?}", args.workload).to_lowercase();
    tell(format_args!(
        "{name}, {} clients: {} answers in {:.1} s, {:.0}/s, {:.1} MB/s; p50 {:.2} ms, p99 {:.2} ms, longest {:.1} ms",
        args.clients,
        outcome.times.len(),
        outcome.seconds,
        outcome.rate(),
        outcome.bytes as f64 / 1e6 / outcome.seconds.max(1e-9),
        outcome.milliseconds(0.5),
        outcome.milliseconds(0.99),
        outcome.times.max() as f64 / 1000.0
    ));
    if let Some(path) = &args.json {
        let told = serde_json::json!({"workload": name, "clients": args.clients, "answers": outcome.times.len(),
            "seconds": outcome.seconds, "rate": outcome.rate(), "bytes": outcome.bytes,
            "p50_ms": outcome.milliseconds(0.5), "p99_ms": outcome.milliseconds(0.99), "computed_us": outcome.computed});
        std::fs::write(path, format!("{told}\n")).with_context(|| path.display().to_string())?;
    }
    Ok(())
}

async fn measure(place: &Arc<Place>, args: &Args) -> Result<Outcome> {
    ensure!(args.as_go || args.workload != Workload::Inform, "only in HTTP/2 can a watch be given up: add --as-go");
    if args.custom {
        ensure!(args.workload != Workload::Apply, "only Deployments are applied: leave out --custom");
        ensure!(args.workload != Workload::Define, "these definitions get no objects: leave out --custom");
        ensure!(args.workload != Workload::OfNode, "only pods have nodes: leave out --custom");
    }
    clear(place, args).await.context("removing what an earlier run has left")?;
    if args.custom {
        custom::define(&mut Connection::open(place).await?).await.context("defining a custom resource")?;
    }
    if args.workload == Workload::Watch {
        return watch::run(place, args).await;
    }
    let needs_objects = !matches!(args.workload, Workload::Create | Workload::Apply | Workload::Define);
    if needs_objects {
        tell(format_args!("making {} objects", args.objects));
        let ask = |args: &Args, number: u64| objects::create(args, "there", number);
        let limits = (args.objects, Duration::from_secs(3600));
        load(place, &Args { clients: MAKERS, ..args.clone() }, limits, ask)
            .await
            .context("making the objects that are read")?;
    }
    load(place, args, (args.total, Duration::from_secs(args.seconds)), objects::request).await
}

/// Has clients ask for each number up to the total, or until the time is over.
async fn load(
    place: &Arc<Place>,
    args: &Args,
    (total, most): (u64, Duration),
    ask: fn(&Args, u64) -> objects::Request,
) -> Result<Outcome> {
    let mut connections = Vec::new();
    for _ in 0..args.clients {
        let connection = if args.as_go { Connection::as_go(place).await } else { Connection::open(place).await };
        connections.push(connection.context("connecting")?.accepting(args.form.media_type()));
    }
    let (next, begun) = (Arc::new(AtomicU64::new(0)), Instant::now());
    let mut clients = JoinSet::new();
    for mut connection in connections {
        let (next, args) = (next.clone(), args.clone());
        clients.spawn(async move {
            let (mut times, mut bytes) = (Histogram::<u64>::new_with_max(TIME_MAX, 3)?, 0);
            while begun.elapsed() < most {
                let number = next.fetch_add(1, Ordering::Relaxed);
                if number >= total {
                    break;
                }
                let asked = Instant::now();
                let Answer { status, body, length } = connection.ask(&ask(&args, number)).await?;
                ensure!(status.is_success(), "the API answered {status}: {}", String::from_utf8_lossy(&body));
                times.saturating_record(u64::try_from(asked.elapsed().as_micros()).unwrap_or(TIME_MAX));
                bytes += length;
            }
            Ok::<_, anyhow::Error>((times, bytes))
        });
    }
    let mut outcome = Outcome { seconds: 0.0, bytes: 0, computed: None, times: Histogram::new_with_max(TIME_MAX, 3)? };
    while let Some(done) = clients.join_next().await {
        let (times, bytes) = done??;
        outcome.times.add(times)?;
        outcome.bytes += bytes;
    }
    outcome.seconds = begun.elapsed().as_secs_f64();
    Ok(outcome)
}

async fn clear(place: &Arc<Place>, args: &Args) -> Result<()> {
    let mut connection = Connection::open(place).await?;
    for path in objects::leftovers(args) {
        let delete = objects::Request { method: Method::DELETE, path, media: "", body: Vec::new() };
        let answer = connection.ask(&delete).await?;
        ensure!(matches!(answer.status, StatusCode::OK | StatusCode::NOT_FOUND), "{}: {}", delete.path, answer.status);
    }
    Ok(())
}
