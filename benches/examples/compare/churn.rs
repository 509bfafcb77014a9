//! A day's writes in some minutes: whether answers stay as quick, and what compaction leaves behind is collected as fast as it comes.

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result};
use etcd_client::{Client, ResponseHeader};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::cluster::Cluster;
use super::observe::{disk, folder_size};
use super::perform::{Readings, Scale, arguments, measure};

const COMPACT_EVERY: Duration = Duration::from_secs(5);
/// Revisions that a compaction leaves.
const KEPT: i64 = 1_000;
/// A key and its value.
const VERSION_BYTES: f64 = 32.0 + 1024.0;
/// A folder grows and shrinks with each compaction, so it is looked at many times between two.
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// Disks settle so long after the last write.
const SETTLE: Duration = Duration::from_secs(10);

/// Writes the keys, then puts in loads of a minute each, with compactions beside them.
pub(crate) async fn run(cluster: &Cluster, puts: u64, keys: u32, scale: Scale) -> Result<Readings> {
    let (mut beside, (size, largest)) = (JoinSet::new(), watch::channel(0.0));
    beside.spawn(compact(cluster.client(0).await?));
    beside.spawn(note_largest(cluster.data_dir(0), size));
    let (mut done, mut seconds, mut minutes, mut last) = (0, 0.0, Vec::new(), Readings::default());
    while done < puts && (minutes.is_empty() || !scale.quick) {
        let words = format!("put --clients 256 --key-space {keys} --seconds 60 --total {}", puts - done);
        let mut args = arguments(&words, cluster, scale)?;
        (args.prepare, args.round) = (minutes.is_empty(), minutes.len() as u32);
        let (outcome, before, after) = measure(cluster, &args).await?;
        (done, seconds) = (done + outcome.done, seconds + outcome.seconds);
        // What is left at the end may be too little for a quantile.
        if minutes.is_empty() || outcome.seconds >= 30.0 {
            minutes.push(outcome.latency(0.999));
        }
        println!(
            "churn: {done} of {puts} puts, {:.0} a second; p99.9 {:.0} ms, data folder {:.0} MiB at most, RSS {:.0} MiB",
            outcome.rate(),
            outcome.latency(0.999),
            *largest.borrow(),
            after.resident,
        );
        last = Readings {
            p50: outcome.latency(0.5),
            p99: outcome.latency(0.99),
            resident: after.resident,
            // Not what a store says of itself: one counts pages, the other bytes.
            live: (f64::from(args.key_space) + KEPT as f64) * VERSION_BYTES / f64::from(1 << 20),
            cost: after.cost_since(&before, outcome.done, outcome.written, outcome.seconds),
            client_cpu: outcome.client_cpu.as_secs_f64() * 1e6 / (outcome.done as f64).max(1.0),
            ..Readings::default()
        };
        if let Some(ended) = beside.try_join_next() {
            ended??;
        }
    }
    if !scale.quick {
        tokio::time::sleep(SETTLE).await;
    }
    minutes.sort_by(f64::total_cmp);
    Ok(Readings {
        per_second: done as f64 / seconds,
        p999: minutes[minutes.len() / 2],
        worst_p999: minutes.last().copied().unwrap_or(0.0),
        worst_disk: *largest.borrow(),
        disk: disk(cluster),
        ..last
    })
}

/// Forgets all but the newest revisions, again and again.
async fn compact(mut client: Client) -> Result<()> {
    let mut compacted = 0;
    loop {
        tokio::time::sleep(COMPACT_EVERY).await;
        let revision = client.status().await?.header().map_or(0, ResponseHeader::revision) - KEPT;
        if revision > compacted {
            client.compact(revision, None).await.context("compacting")?;
            compacted = revision;
        }
    }
}

/// Keeps the most MiB that a folder has held.
async fn note_largest(dir: PathBuf, largest: watch::Sender<f64>) -> Result<()> {
    loop {
        let size = folder_size(&dir);
        largest.send_modify(|largest| *largest = size.max(*largest));
        tokio::time::sleep(LOOK_EVERY).await;
    }
}
