//! Pages of lists from memory ([`apiserver_core::cache`]), as consistent as the store's.
//!
//! The store is still asked for each, but only how far it is, or whether it still has a revision: lists expire with its compaction.

use std::sync::Arc;
use std::time::Duration;

use apiserver_core::cache::Ticket;

use crate::app::App;
use crate::hub::Hub;
use crate::read::bytes_of;
use crate::storage::{Bounds, Page, Storage, StorageError, Stored};

/// How long a page waits for the watch to come as far as the store. It never does if the last write wasn't an apiserver's.
const PATIENCE: Duration = Duration::from_millis(5);

/// As [`Storage::page`], of the collection that has this prefix; `None` if the store must be asked.
pub(crate) async fn page(
    app: &App,
    prefix: &str,
    [start, end]: [&str; 2],
    bounds: Bounds,
    revision: i64,
) -> Result<Option<Page>, StorageError> {
    if app.hub.cache.read().has(prefix) {
        let revision = app.storage.confirm(revision).await?;
        // If it doesn't come so far the cache says so.
        let _ = tokio::time::timeout(PATIENCE, app.hub.reach(revision)).await;
        if let Some(mut objects) = app.hub.cache.read().range(prefix, start, end, revision) {
            let (mut items, mut bytes) = (Vec::new(), 0);
            while items.len() < bounds.objects
                && bytes < bounds.bytes
                && let Some((key, revision, value)) = objects.next()
            {
                bytes += value.len();
                items.push(Stored { key: key.to_owned(), value: value.clone(), revision, is_stale: false });
            }
            let rest = objects.count();
            app.metrics.cached_pages.inc();
            return Ok(Some(Page { count: (items.len() + rest) as i64, more: rest > 0, items, revision }));
        }
    }
    Ok(None)
}

/// Notes a list by its first page, and has its collection taken in if it is time for that.
pub(crate) fn listed(app: &App, prefix: &str, first: &Page) {
    let read = bytes_of(&first.items);
    if let Some(ticket) = app.hub.cache.write().listed(prefix, read / first.items.len().max(1) * first.count as usize) {
        tokio::spawn(fill(app.hub.clone(), app.storage.clone(), prefix.to_owned(), ticket));
    }
}

async fn fill(hub: Arc<Hub>, storage: Storage, prefix: String, ticket: Ticket) {
    let filling = storage.scan(&prefix, ticket.revision, |page| {
        let objects = page.items.iter().map(|item| (item.key.as_str(), item.revision, Some(&item.value)));
        hub.cache.write().fill(&prefix, ticket, objects, !page.more)
    });
    if let Err(error) = filling.await {
        hub.cache.write().give_up(ticket);
        tracing::warn!(%error, prefix, "a collection isn't cached; its lists are read from the store");
    }
}
