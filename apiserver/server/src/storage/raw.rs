//! The store as it is, whatever the prefix: places instead of keys, and values that nobody has opened.

use etcd_client::{Client, GetOptions};

use super::{Storage, StorageError, kv};

impl Storage {
    /// Whether anything lies at a place.
    pub(crate) async fn holds(&self, place: &str) -> Result<bool, StorageError> {
        let count = |client: &Client| {
            let mut kv = kv(client);
            async move { kv.get(place, Some(GetOptions::new().with_count_only())).await }
        };
        Ok(self.retry(count).await?.count() > 0)
    }
}
