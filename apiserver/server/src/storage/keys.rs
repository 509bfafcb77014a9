//! Several objects that don't lie beside each other, read by one transaction.

use etcd_client::{Client, GetOptions, Txn, TxnOp, TxnOpResponse};

use super::{Storage, StorageError, Stored};
use crate::read::bytes_of;

/// What etcd takes in one, unless it is told more.
const OPERATIONS_MAX: usize = 128;

impl Storage {
    /// Those of some objects that are there at a revision, in their order.
    ///
    /// # Errors
    /// [`StorageError::Excessive`] if they are more than `bytes_max`; as other reads.
    pub(crate) async fn get_all(
        &self,
        keys: &[&str],
        revision: i64,
        bytes_max: usize,
    ) -> Result<Vec<Stored>, StorageError> {
        let mut all = Vec::with_capacity(keys.len());
        for keys in keys.chunks(OPERATIONS_MAX) {
            let room = bytes_max.saturating_sub(bytes_of(&all));
            let get = |client: &Client| {
                let mut kv = client.kv_client().max_decoding_message_size(room);
                let gets =
                    keys.iter().map(|key| TxnOp::get(self.place(key), Some(GetOptions::new().with_revision(revision))));
                let txn = Txn::new().and_then(Vec::from_iter(gets));
                async move { kv.txn(txn).await }
            };
            let found = self.retry(get).await?.op_responses().into_iter().flat_map(|answer| match answer {
                TxnOpResponse::Get(mut get) => get.take_kvs(),
                _ => Vec::new(),
            });
            let found = Vec::from_iter(found);
            self.vault.learn(self.vault.unread(found.iter().map(etcd_client::KeyValue::value))).await?;
            for kv in found {
                all.push(self.stored(kv)?);
            }
        }
        Ok(all)
    }
}
