//! The store as it is, whatever the prefix: places instead of keys, and values that nobody has opened.

use etcd_client::{Client, GetOptions, KeyValue, Txn};

use super::{Bounds, Storage, StorageError, kv, within};
use crate::read::prefix_end;

const PAGE: Bounds = Bounds { objects: 1000, bytes: 64 << 20 };

/// All that lies below a place, page by page.
pub(crate) struct Pages<'a> {
    storage: &'a Storage,
    /// `None` behind the last page.
    start: Option<Vec<u8>>,
    options: GetOptions,
}

impl Storage {
    /// Whether anything lies at a place.
    pub(crate) async fn holds(&self, place: &str) -> Result<bool, StorageError> {
        let count = |client: &Client| {
            let mut kv = kv(client);
            async move { kv.get(place, Some(GetOptions::new().with_count_only())).await }
        };
        Ok(self.retry(count).await?.count() > 0)
    }

    /// Reads what lies below a place that ends in a slash, at a revision (0: each page at the newest).
    pub(crate) fn below(&self, place: &str, revision: i64) -> Pages<'_> {
        let options = GetOptions::new().with_range(prefix_end(place)).with_revision(revision);
        Pages { storage: self, start: Some(place.into()), options }
    }

    /// Carries out a transaction that may be repeated; its revision if its guards have held.
    pub(crate) async fn transact(&self, txn: Txn) -> Result<Option<i64>, StorageError> {
        let commit = |client: &Client| {
            let (mut kv, txn) = (kv(client), txn.clone());
            async move { kv.txn(txn).await }
        };
        let answer = self.retry(commit).await?;
        Ok(answer.succeeded().then(|| answer.header().map_or(0, |header| header.revision())))
    }
}

impl Pages<'_> {
    pub(crate) fn without_values(self) -> Self {
        Self { options: self.options.with_keys_only(), ..self }
    }

    /// The next page; `None` behind the last.
    pub(crate) async fn next(&mut self) -> Result<Option<Vec<KeyValue>>, StorageError> {
        let Some(start) = self.start.take() else { return Ok(None) };
        let (storage, start, options) = (self.storage, &start, &self.options);
        let read = |limit, bytes_max| {
            storage.retry(move |client: &Client| {
                let mut kv = client.kv_client().max_decoding_message_size(bytes_max);
                async move { kv.get(start.clone(), Some(options.clone().with_limit(limit))).await }
            })
        };
        let mut answer = within(PAGE, read).await?;
        self.start = answer.kvs().last().filter(|_| answer.more()).map(|last| [last.key(), b"\0"].concat());
        Ok(Some(answer.take_kvs()))
    }
}
