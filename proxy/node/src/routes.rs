//! Keeps the kernel's ways to the pods of other nodes in step with the nodes that there are.

mod table;

use std::io;
use std::net::IpAddr;
use std::pin::pin;
use std::time::Duration;

use futures::StreamExt as _;
use k8s_openapi::api::core::v1::Node;
use kube::runtime::WatchStreamExt as _;
use kube::runtime::watcher::{self, watcher};
use kube::{Api, Client};
use proxy_core::node::Cidr;
use proxy_core::routes::{self, Routes};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use self::table::Table;
use crate::RunError;
use crate::mirror::Mirror;
use crate::owner::{at, interrupted};

/// How long the first of several changes waits for the others.
const COALESCE: Duration = Duration::from_millis(50);
/// When ways are tried again that the kernel refused.
const AGAIN: Duration = Duration::from_secs(30);

/// Works until shutdown.
pub(crate) async fn run(
    client: Client,
    own: Vec<IpAddr>,
    pods: Vec<Cidr>,
    shutdown: &CancellationToken,
) -> Result<(), RunError> {
    let mut events = pin!(watcher(Api::<Node>::all(client), watcher::Config::default()).default_backoff());
    let (mut nodes, mut due) = (Mirror::new(), None);
    loop {
        let changed = tokio::select! {
            () = shutdown.cancelled() => return Ok(()),
            event = events.next() => match event.ok_or(RunError::WatchEnded("nodes"))? {
                Ok(event) => nodes.hear(event),
                Err(error) => interrupted("nodes", &error),
            },
            () = at(due) => {
                let wanted = |links: &[Cidr]| routes::wanted(&own, links, nodes.all().into_iter().flatten());
                let kept = keep(wanted, &pods).inspect_err(|error| tracing::warn!(%error, "pods of some nodes can't be reached"));
                due = kept.is_err().then(|| Instant::now() + AGAIN);
                false
            }
        };
        if changed {
            // Never later than it was: among many nodes some change all the time.
            due = due.into_iter().chain([Instant::now() + COALESCE]).min();
        }
    }
}

/// Brings the kernel's ways in step, which takes microseconds for each. One that is refused keeps no other from being made.
fn keep(wanted: impl FnOnce(&[Cidr]) -> Routes, pods: &[Cidr]) -> io::Result<()> {
    let table = Table::open()?;
    let (links, held) = table.read()?;
    let wanted = wanted(&links);
    let mut told = if routes::need_tunnel(&wanted) { table.open_tunnel(pods) } else { table.close_tunnel() };
    for (range, way) in routes::changes(&held, &wanted) {
        told =
            told.and(table.set(range, way).map_err(|error| io::Error::other(format!("the way to {range}: {error}"))));
    }
    told
}

/// Removes all of our ways.
pub(crate) fn cleanup() {
    // Who may not remove them has made none.
    let _ = keep(|_| Routes::new(), &[]);
}
