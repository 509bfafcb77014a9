//! Compaction: history that is older than a period is dropped; [`apiserver_core::history`] says how long one is.

use std::sync::Arc;
use std::time::Duration;

use apiserver_core::history::{Period, Space};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::hub::Hub;
use crate::storage::Storage;

const SWEEP_EVERY: Duration = Duration::from_secs(300);
/// Between two looks at the store's space, at least: revisions, and time.
const LOOK_REVISIONS: i64 = 64;
const LOOK_PAUSE: Duration = Duration::from_millis(100);
/// Fewer revisions are looked at after so long: they may be large, or the store was restored and counts anew.
const LOOK_WITHIN: Duration = Duration::from_secs(5);

/// Until shutdown: compacts the store, unless `every` is zero, and lets go of what is seldom listed.
pub(crate) async fn run(storage: Storage, hub: Arc<Hub>, every: Duration, shutdown: CancellationToken) {
    let sweep = async {
        loop {
            sleep(SWEEP_EVERY).await;
            hub.cache.write().sweep();
            hub.stretches.lock().clear();
        }
    };
    shutdown.run_until_cancelled(futures::future::join(sweep, compact(&storage, &hub, every))).await;
}

/// Drops what was history a period ago.
async fn compact(storage: &Storage, hub: &Hub, every: Duration) {
    if every.is_zero() {
        return;
    }
    let mut period = Period::default();
    loop {
        if let Ok(Space { in_use, quota }) = timeout(every, until_filled(&mut period, storage, hub)).await {
            tracing::info!(in_use, quota, "history is dropped before its time, or it would fill the store");
        }
        let Ok(revision) = storage.revision().await else { continue };
        if let Some(floor) = period.begun_at
            && let Err(error) = storage.compact(floor).await
        {
            tracing::warn!(%error, revision = floor, "compacting the store");
        }
        period = Period::at(revision);
    }
}

/// Waits until a period has taken its share of the store. One that is quiet is asked nothing.
async fn until_filled(period: &mut Period, storage: &Storage, hub: &Hub) -> Space {
    loop {
        let from = hub.progress();
        sleep(LOOK_PAUSE).await;
        if timeout(LOOK_WITHIN, hub.reach(from + LOOK_REVISIONS)).await.is_err() && hub.progress() == from {
            continue;
        }
        // An etcd with users tells only root; there periods go by the clock.
        if let Ok(space) = storage.space().await
            && period.has_filled(space)
        {
            return space;
        }
    }
}
