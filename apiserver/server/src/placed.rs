//! A node's pods, read by their keys ([`apiserver_core::placement`]): as consistent as any list.

use std::time::Duration;

use crate::app::App;
use crate::hub::{Hub, PODS};
use crate::read::{PAGE_BYTES, prefix_end};
use crate::storage::{Bounds, Page, Storage, StorageError};

/// How long a list waits for the watch to come as far as the store. It never does if the last write wasn't an apiserver's; but not to
/// wait is to read all pods.
const PATIENCE: Duration = Duration::from_millis(250);
const FILL: Bounds = Bounds { objects: 500, bytes: 4 * PAGE_BYTES };

/// All pods below a prefix that may be on a node, as they are now; `None` if they are beyond the bounds, or have to be searched for.
pub(crate) async fn page(app: &App, node: &str, prefix: &str, bounds: Bounds) -> Result<Option<Page>, StorageError> {
    let (hub, now) = (&app.hub, app.storage.revision().await?);
    if tokio::time::timeout(PATIENCE, hub.reach(now)).await.is_err() {
        return Ok(None);
    }
    if !hub.placement.read().is_complete() {
        let (turn, hub, storage) = (hub.placing.clone().lock_owned().await, hub.clone(), app.storage.clone());
        // It goes on though this client hangs up: others wait for it.
        let filling = tokio::spawn(async move {
            fill(&hub, &storage).await;
            drop(turn);
        });
        filling.await.map_err(|error| StorageError::Other(error.to_string()))?;
    }
    let known = hub.placement.read().of(node).map(|(keys, revision)| {
        let keys = keys.filter(|key| key.starts_with(prefix)).take(bounds.objects + 1);
        (Vec::from_iter(keys.map(str::to_owned)), revision)
    });
    let Some((keys, revision)) = known.filter(|(keys, _)| keys.len() <= bounds.objects) else { return Ok(None) };
    match app.storage.get_all(&keys, revision, bounds.bytes).await {
        Ok(items) => Ok(Some(Page { count: items.len() as i64, more: false, items, revision })),
        Err(StorageError::Excessive | StorageError::Compacted | StorageError::Future) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Reads all pods, unless who had the turn before has.
async fn fill(hub: &Hub, storage: &Storage) {
    if hub.placement.read().is_complete() {
        return;
    }
    let (revision, mut start, end) = (hub.placement.write().begin(), PODS.to_owned(), prefix_end(PODS));
    loop {
        let page = match storage.page([&start, &end], FILL, revision).await {
            Ok(page) => page,
            Err(error) => {
                hub.placement.write().give_up();
                return tracing::warn!(%error, "which pods nodes have isn't known; all are read for a node's list");
            }
        };
        hub.placement.write().fill(page.items.iter().map(|pod| (&*pod.key, &*pod.value)), !page.more);
        let Some(last) = page.items.last().filter(|_| page.more) else { return };
        start = format!("{}\0", last.key);
    }
}
