//! Watchers, and changes that they are told of at a steady rate.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context as _, Result, ensure};
use hdrhistogram::Histogram;
use http_body_util::BodyExt as _;
use terminal::tell;
use tokio::task::JoinSet;

use super::connection::{Connection, Place};
use super::{Args, Outcome, TIME_MAX, objects};

/// How long the last changes may take to arrive.
const PATIENCE: Duration = Duration::from_secs(20);
/// Requests a second that one writer is good for at least, while the server is busy with its watchers.
const A_WRITER: u64 = 5;
const WRITERS_MAX: u64 = 200;

fn micros() -> u64 {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    u64::try_from(now.as_micros()).unwrap_or(u64::MAX)
}

/// Counts lines until there are so many; the first watcher also notes how old each change is.
async fn follow(
    mut connection: Connection,
    path: String,
    changes: u64,
    is_first: bool,
) -> Result<(u64, Histogram<u64>)> {
    let (mut seen, mut bytes, mut ages) = (0, 0, Histogram::new_with_max(TIME_MAX, 3)?);
    let mut incoming = connection.read(&path).await?;
    while seen < changes {
        let frame = tokio::time::timeout(PATIENCE, incoming.frame()).await.context("no more changes come")?;
        let frame = frame.context("the watch ended")??;
        let Some(data) = frame.data_ref() else { continue };
        bytes += data.len() as u64;
        seen += memchr::memchr_iter(b'\n', data).count() as u64;
        if is_first {
            for made in objects::times(data) {
                ages.saturating_record(micros().saturating_sub(made));
            }
        }
    }
    ensure!(seen == changes, "{seen} changes came, not {changes}");
    Ok((bytes, ages))
}

/// Makes maps, each at its time.
async fn change(
    mut connection: Connection,
    args: Args,
    begun: Instant,
    next: Arc<AtomicU64>,
    changes: u64,
) -> Result<()> {
    loop {
        let number = next.fetch_add(1, Ordering::Relaxed);
        if number >= changes {
            return Ok(());
        }
        let due = begun + Duration::from_secs_f64(number as f64 / args.rate as f64);
        tokio::time::sleep_until(due.into()).await;
        let answer = connection.ask(&objects::map(&args, number, micros())).await?;
        ensure!(answer.status.is_success(), "the API answered {}", answer.status);
    }
}

/// How long a process has computed, in seconds. Source: proc(5).
fn computed(pid: u32) -> Result<f64> {
    let text = std::fs::read_to_string(format!("/proc/{pid}/stat")).with_context(|| format!("process {pid}"))?;
    let fields: Vec<&str> = text.rsplit(')').next().unwrap_or("").split_whitespace().collect();
    let ticks: f64 = fields.get(11..13).into_iter().flatten().filter_map(|field| field.parse::<f64>().ok()).sum();
    Ok(ticks / 100.0)
}

/// Has `--clients` watchers told of `--rate` changes a second, for so many seconds.
pub(super) async fn run(place: &Arc<Place>, args: &Args) -> Result<Outcome> {
    let changes = (args.rate * args.seconds).min(args.total);
    let mut connection = Connection::open(place).await?;
    let revision = connection.revision(&objects::maps(args)).await?;
    let path = format!("{}?watch=true&resourceVersion={revision}", objects::maps(args));
    let mut watchers = JoinSet::new();
    for index in 0..args.clients {
        let connection = Connection::open(place).await.context("connecting")?;
        watchers.spawn(follow(connection, path.clone(), changes, index == 0));
    }
    let connections = (0..args.rate.div_ceil(A_WRITER).min(WRITERS_MAX)).map(|_| Connection::open(place));
    let connections = futures::future::try_join_all(connections).await.context("connecting")?;
    tokio::time::sleep(Duration::from_millis(500)).await;
    let before = args.pid.map(computed).transpose()?;
    let (begun, next) = (Instant::now(), Arc::new(AtomicU64::new(0)));
    let mut writers = JoinSet::new();
    for connection in connections {
        writers.spawn(change(connection, args.clone(), begun, next.clone(), changes));
    }
    while let Some(done) = writers.join_next().await {
        done??;
    }
    let mut outcome = Outcome { seconds: 0.0, bytes: 0, computed: None, times: Histogram::new_with_max(TIME_MAX, 3)? };
    while let Some(done) = watchers.join_next().await {
        let (bytes, ages) = done??;
        outcome.bytes += bytes;
        outcome.times.add(ages)?;
    }
    outcome.seconds = begun.elapsed().as_secs_f64();
    let delivered = changes * u64::from(args.clients);
    tell(format_args!("{delivered} changes delivered, {:.0}/s", delivered as f64 / outcome.seconds));
    if let (Some(pid), Some(before)) = (args.pid, before) {
        let spent = computed(pid)? - before;
        let each = outcome.computed.insert(spent * 1e6 / delivered as f64);
        tell(format_args!("process {pid} computed {spent:.2} s: {each:.2} µs a delivered change"));
    }
    Ok(outcome)
}
