//! Compaction: history that is older than a period is dropped, as kube-apiserver does.

use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use crate::hub::Hub;
use crate::storage::Storage;

const SWEEP_EVERY: Duration = Duration::from_secs(300);

/// Until shutdown: compacts the store, unless `every` is zero, and lets go of what is seldom listed.
pub(crate) async fn run(storage: Storage, hub: Arc<Hub>, every: Duration, shutdown: CancellationToken) {
    let sweep = async {
        loop {
            tokio::time::sleep(SWEEP_EVERY).await;
            hub.cache.write().sweep();
            hub.stretches.lock().clear();
        }
    };
    shutdown.run_until_cancelled(futures::future::join(sweep, compact(&storage, every))).await;
}

/// Drops what was history a period ago.
async fn compact(storage: &Storage, every: Duration) {
    if every.is_zero() {
        return;
    }
    let mut floor = 0;
    loop {
        tokio::time::sleep(every).await;
        let Ok(revision) = storage.revision().await else { continue };
        if floor > 0
            && let Err(error) = storage.compact(floor).await
        {
            tracing::warn!(%error, revision = floor, "compacting the store");
        }
        floor = revision;
    }
}
