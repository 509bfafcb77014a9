//! The prefix that a cluster is moved to, while it is filled.
//!
//! A mark lies there from before the first object until after the last, and no server starts beside it (M2). It says whose the
//! prefix is, and guards each of his writes: so these may be repeated, and of two migrations only the later goes on.

use bytes::Bytes;
use etcd_client::{Compare, CompareOp, DeleteOptions, PutOptions, Txn, TxnOp};

use super::MigrationError;
use crate::app::fresh_uid;
use crate::client::OWN_NAMESPACE;
use crate::hub::ROOT;
use crate::storage::{Storage, StorageError};

/// The key of the mark.
pub(crate) const UNFINISHED: &str = "/registry/migration";
/// Of one transaction, as etcd takes them unless it is told more; a larger value goes alone.
const PUTS_MAX: usize = 128;
const BYTES_MAX: usize = 1 << 20;

pub(super) struct Target<'a> {
    storage: &'a Storage,
    /// What the mark says.
    uid: String,
    event_ttl: i64,
    /// Places and values that wait for [`Target::flush`], each with whether it is an Event's.
    batch: Vec<(String, Bytes, bool)>,
    /// Of the last write.
    revision: i64,
}

impl<'a> Target<'a> {
    /// Refuses a prefix that holds anything but what was broken off.
    pub(super) async fn check(storage: &Storage) -> Result<(), MigrationError> {
        let prefix = &storage.vault.prefix;
        let first = storage.below(&prefix.place(ROOT), 0).without_values().next().await?;
        if first.is_none_or(|page| page.is_empty()) || storage.holds(&prefix.place(UNFINISHED)).await? {
            return Ok(());
        }
        Err(MigrationError::Taken(prefix.clone()))
    }

    /// Drops what an earlier one has left, and sets the mark.
    pub(super) async fn begin(storage: &'a Storage, event_ttl: i64) -> Result<Self, MigrationError> {
        let target = Self { storage, uid: fresh_uid(), event_ttl, batch: Vec::new(), revision: 0 };
        let is_unfinished = Compare::version(target.place(UNFINISHED), CompareOp::Greater, 0);
        storage.transact(Txn::new().when([is_unfinished]).and_then([target.wipe()])).await?;
        let is_empty = Compare::version(target.place(ROOT), CompareOp::Equal, 0).with_prefix();
        let mark = TxnOp::put(target.place(UNFINISHED), target.uid.as_str(), None);
        // Whether it is set is told by the first write that it guards.
        storage.transact(Txn::new().when([is_empty]).and_then([mark])).await?;
        Ok(target)
    }

    /// Writes a value as it is, sooner or later.
    pub(super) async fn put(&mut self, key: &str, value: Bytes, is_event: bool) -> Result<(), MigrationError> {
        let waiting: usize = self.batch.iter().map(|(place, value, _)| place.len() + value.len()).sum();
        if self.batch.len() == PUTS_MAX || waiting + value.len() > BYTES_MAX {
            self.flush().await?;
        }
        self.batch.push((self.place(key), value, is_event));
        Ok(())
    }

    /// Writes all that waits.
    pub(super) async fn flush(&mut self) -> Result<(), MigrationError> {
        let batch = std::mem::take(&mut self.batch);
        let Some((place, value, _)) = batch.iter().max_by_key(|(_, value, _)| value.len()) else { return Ok(()) };
        let has_events = batch.iter().any(|(.., is_event)| *is_event);
        let lease = if has_events { self.storage.grant_lease(self.event_ttl).await? } else { 0 };
        let puts = batch.iter().map(|(place, value, is_event)| {
            TxnOp::put(place.as_str(), &value[..], is_event.then(|| PutOptions::new().with_lease(lease)))
        });
        self.revision = match self.guarded(puts.collect()).await {
            Err(StorageError::TooLarge) => return Err(MigrationError::TooLarge(place.clone(), value.len())),
            written => written?.ok_or_else(|| self.overtaken())?,
        };
        Ok(())
    }

    /// Lets servers start, without the history of before (M4).
    pub(super) async fn finish(self) -> Result<(), MigrationError> {
        self.storage.compact(self.revision).await?;
        let (mark, namespace) = (self.place(UNFINISHED), self.place(OWN_NAMESPACE));
        // Its guard also fails if an attempt without an answer has done it: what counts is what a server will find.
        self.guarded(vec![TxnOp::delete(mark.as_str(), None)]).await?;
        let is_whole = self.storage.holds(&namespace).await? && !self.storage.holds(&mark).await?;
        if is_whole { Ok(()) } else { Err(self.overtaken()) }
    }

    /// Takes away what was written.
    pub(super) async fn abandon(self) {
        if let Err(error) = self.guarded(vec![self.wipe()]).await {
            tracing::warn!(%error, "a part of the copy stays until the next migration");
        }
    }

    async fn guarded(&self, operations: Vec<TxnOp>) -> Result<Option<i64>, StorageError> {
        let is_own = Compare::value(self.place(UNFINISHED), CompareOp::Equal, self.uid.as_str());
        self.storage.transact(Txn::new().when([is_own]).and_then(operations)).await
    }

    fn wipe(&self) -> TxnOp {
        TxnOp::delete(self.place(ROOT), Some(DeleteOptions::new().with_prefix()))
    }

    fn place(&self, key: &str) -> String {
        self.storage.vault.prefix.place(key)
    }

    fn overtaken(&self) -> MigrationError {
        MigrationError::Overtaken(self.storage.vault.prefix.clone())
    }
}
