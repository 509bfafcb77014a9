//! Compaction: history older than five minutes is dropped, as kube-apiserver does.

use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use crate::hub::Hub;
use crate::storage::Storage;

const EVERY: Duration = Duration::from_secs(300);

/// Drops, every five minutes, what was history five minutes ago, and from the cache what was seldom listed since.
pub(crate) async fn run(storage: Storage, hub: Arc<Hub>, shutdown: CancellationToken) {
    let mut floor = 0;
    loop {
        tokio::select! {
            () = shutdown.cancelled() => return,
            () = tokio::time::sleep(EVERY) => {}
        }
        hub.cache.write().sweep();
        let Ok(revision) = storage.revision().await else { continue };
        if floor > 0
            && let Err(error) = storage.compact(floor).await
        {
            tracing::warn!(%error, revision = floor, "compacting the store");
        }
        floor = revision;
    }
}
