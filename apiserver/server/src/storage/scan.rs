//! All of a collection, page by page, for those who keep something of it.

use tokio_util::task::AbortOnDropHandle;

use super::{Bounds, Page, Storage, StorageError};
use crate::read::{PAGE_BYTES, prefix_end};

const PAGE: Bounds = Bounds { objects: 500, bytes: 4 * PAGE_BYTES };

/// A page that is being read. The one before can be shown meanwhile: of 100,000 pods either takes a core's third of a second.
pub(crate) struct Reading(AbortOnDropHandle<Result<Page, StorageError>>);

impl Reading {
    /// Waits for it. Cancel-safe.
    pub(crate) async fn page(&mut self) -> Result<Page, StorageError> {
        (&mut self.0).await.map_err(|error| StorageError::Unavailable(error.to_string()))?
    }
}

impl Storage {
    /// Begins to read the page below a prefix that follows a key, or the first, at a revision (0: the newest).
    pub(crate) fn read_on(&self, prefix: &str, behind: Option<&str>, revision: i64) -> Reading {
        let (storage, end) = (self.clone(), prefix_end(prefix));
        let start = behind.map_or_else(|| prefix.to_owned(), |key| format!("{key}\0"));
        Reading(AbortOnDropHandle::new(tokio::spawn(async move { storage.page([&start, &end], PAGE, revision).await })))
    }

    /// Shows all below a prefix at a revision (0: the newest), for as long as `take` wants more; returns that revision.
    pub(crate) async fn scan(
        &self,
        prefix: &str,
        revision: i64,
        mut take: impl FnMut(&Page) -> bool,
    ) -> Result<i64, StorageError> {
        let mut page = self.read_on(prefix, None, revision).page().await?;
        let revision = page.revision;
        loop {
            let next = page.goes_on_behind().map(|key| self.read_on(prefix, Some(key), revision));
            let wants_more = take(&page);
            let Some(mut next) = next.filter(|_| wants_more) else { return Ok(revision) };
            page = next.page().await?;
        }
    }
}

impl Page {
    /// Its last key, unless that is the range's last.
    pub(crate) fn goes_on_behind(&self) -> Option<&str> {
        self.items.last().filter(|_| self.more).map(|last| last.key.as_str())
    }
}
