//! All of a collection, page by page, for those who keep something of it.

use tokio_util::task::AbortOnDropHandle;

use super::{Bounds, Page, Storage, StorageError};
use crate::read::{PAGE_BYTES, prefix_end};

const PAGE: Bounds = Bounds { objects: 500, bytes: 4 * PAGE_BYTES };

impl Storage {
    /// Shows all below a prefix at a revision (0: the newest), for as long as `take` wants more; returns that revision.
    ///
    /// A page is shown while the next one is read: of 100,000 pods either takes a core's third of a second.
    pub(crate) async fn scan(
        &self,
        prefix: &str,
        revision: i64,
        mut take: impl FnMut(&Page) -> bool,
    ) -> Result<i64, StorageError> {
        let end = prefix_end(prefix);
        let mut page = self.page([prefix, &end], PAGE, revision).await?;
        let revision = page.revision;
        loop {
            let next = page.items.last().filter(|_| page.more).map(|last| {
                let (storage, start, end) = (self.clone(), format!("{}\0", last.key), end.clone());
                AbortOnDropHandle::new(tokio::spawn(async move { storage.page([&start, &end], PAGE, revision).await }))
            });
            let wants_more = take(&page);
            let Some(next) = next.filter(|_| wants_more) else { return Ok(revision) };
            page = next.await.map_err(|error| StorageError::Unavailable(error.to_string()))??;
        }
    }
}
