//! Lists of the pods of a node or with some labels, read by their keys ([`pod_index`]): as consistent as any list.

use std::sync::Arc;
use std::time::Duration;

use api::resources::Resource;
use api::status::Status;
use apiserver_core::options::ListOptions;
use apiserver_core::{fieldset, pod_index};
use tokio::sync::OwnedMutexGuard;

use crate::app::App;
use crate::hub::{Hub, PODS};
use crate::large;
use crate::read::storage_status;
use crate::storage::{Bounds, Page, Storage, StorageError};

/// So many pods that a list by labels had to look through make the index worth its memory.
const MANY: i64 = 2000;
/// How long a list waits for the watch to come as far as the store. It never does if the last write wasn't an apiserver's; but not to
/// wait is to read all pods.
const PATIENCE: Duration = Duration::from_millis(250);

/// All pods below a prefix that a list may mean, as they are now; `None` if they are beyond the bounds, or better searched for.
pub(crate) async fn page(
    app: &App,
    (pods, prefix): (&Resource, &str),
    options: &ListOptions,
    bounds: Bounds,
) -> Result<Option<Page>, Status> {
    let (hub, node) = (&app.hub, fieldset::node_asked(pods, options));
    let helps_with_labels =
        !options.labels.is_everything() && hub.pods.read().is_complete() && !hub.cache.read().has(PODS);
    if node.is_none() && !helps_with_labels {
        return Ok(None);
    }
    let now = app.storage.revision().await.map_err(storage_status)?;
    if tokio::time::timeout(PATIENCE, hub.reach(now)).await.is_err() {
        return Ok(None);
    }
    if !hub.pods.read().is_complete() {
        // It goes on though this client hangs up: others wait for it.
        let turn = hub.indexing.clone().lock_owned().await;
        tokio::spawn(fill(hub.clone(), app.storage.clone(), turn)).await.map_err(Status::internal)?;
    }
    let Some((all, revision)) = hub.pods.read().pods(prefix, node) else { return Ok(None) };
    large::meet(pod_index::bytes(&all)).await?;
    let keys: Vec<&str> = pod_index::selected(&all, &options.labels).take(bounds.objects + 1).collect();
    if keys.len() > bounds.objects {
        return Ok(None);
    }
    match app.storage.get_all(&keys, revision, bounds.bytes).await {
        Ok(items) => Ok(Some(Page { count: items.len() as i64, more: false, items, revision })),
        Err(StorageError::Excessive | StorageError::Compacted | StorageError::Future) => Ok(None),
        Err(error) => Err(storage_status(error)),
    }
}

/// Notes a list of pods that was searched for, by its first page, and has the index filled if that would have helped.
pub(crate) fn listed(app: &App, options: &ListOptions, first: &Page) {
    if first.count >= MANY
        && !options.labels.is_everything()
        && let Ok(turn) = app.hub.indexing.clone().try_lock_owned()
    {
        tokio::spawn(fill(app.hub.clone(), app.storage.clone(), turn));
    }
}

/// Reads all pods, unless who had the turn before has.
async fn fill(hub: Arc<Hub>, storage: Storage, _turn: OwnedMutexGuard<()>) {
    if hub.pods.read().is_complete() {
        return;
    }
    let revision = hub.pods.write().begin();
    let filling = storage.scan(PODS, revision, |page| {
        hub.pods.write().fill(page.items.iter().map(|pod| (&*pod.key, &*pod.value)), !page.more);
        true
    });
    if let Err(error) = filling.await {
        hub.pods.write().give_up();
        tracing::warn!(%error, "pods aren't indexed; all are read for a list of some");
    }
}
