//! Changes that are applied, and not given to RocksDB yet.
//!
//! Problem. A write to RocksDB costs as much as all else in applying a lone put, and every member pays it before anybody is answered.
//! Idea.    Nothing there is durable before a flush, and who reads new values finds them in memory. So changes of keys gather, and
//!          go together: when they are many, with anything else that is written, or before somebody looks.
//!
//! Invariants
//!   W1  Whoever reads, flushes or writes the database has it [catch up](Disk::catch_up) first, unless he bears not finding a value.
//!   W2  Behind a write that failed there is none: its applied index would cover what is missing (`state` S1).

use bytes::Bytes;
use prost::Message as _;
use rocksdb::{WriteBatch, WriteOptions};
use store_core::mvcc::{Change, Revision};
use store_core::wire::Record;

use super::{APPLIED, Disk, META, RECORDS, REVISION, VALUES, change_key};
use crate::state::StateError;
use crate::state::values::Written;

/// So many changes gather at most, and they keep entries and values of so many bytes in memory.
const CHANGES_MAX: usize = 128;
const BYTES_MAX: usize = 256 << 10;

/// A change as the database holds it.
pub(in crate::state) struct Row {
    at: Revision,
    record: Record,
    /// `None` of a deletion, and if it stays in the log.
    value: Option<Bytes>,
}

#[derive(Default)]
pub(super) struct Deferred {
    rows: Vec<Row>,
    bytes: usize,
    /// The [`position`](super::position) of the last entry that was applied, unless the database has it.
    applied: Option<[u8; 32]>,
    /// W2.
    failure: Option<rocksdb::Error>,
}

impl Disk {
    /// `entry` is where the change came from, if its value may stay there.
    pub(in crate::state) fn row(&self, Change { at, kv }: &Change, entry: Option<&Written<'_>>) -> Row {
        let place = entry.and_then(|entry| self.values.keep(*at, &kv.value, entry));
        let value = (kv.version != 0 && place.is_none()).then(|| kv.value.clone());
        let place = place.unwrap_or_default();
        let record = Record {
            key: kv.key.clone(),
            create_revision: kv.create_revision,
            mod_revision: kv.mod_revision,
            version: kv.version,
            lease: kv.lease,
            // Requests are far smaller.
            value_bytes: u32::try_from(kv.value.len()).unwrap_or(u32::MAX),
            segment: place.segment,
            offset: place.offset,
            crc: place.crc,
        };
        Row { at: *at, record, value }
    }

    pub(in crate::state) fn put_rows(&self, batch: &mut WriteBatch, rows: &[Row]) {
        let (records, values, mut encoded) = (self.family(RECORDS), self.family(VALUES), Vec::new());
        for Row { at, record, value } in rows {
            encoded.clear();
            record.encode_raw(&mut encoded);
            batch.put_cf(records, change_key(*at), &encoded);
            if let Some(value) = value {
                batch.put_cf(values, change_key(*at), value);
            }
        }
    }

    /// Takes what entries did: their changes of keys, all `other` that they write, the bytes that these hold, and where they end.
    pub(in crate::state) fn write_applied(
        &self,
        mut rows: Vec<Row>,
        other: Option<WriteBatch>,
        bytes: usize,
        applied: [u8; 32],
    ) -> Result<(), StateError> {
        let mut deferred = self.deferred.lock();
        deferred.rows.append(&mut rows);
        deferred.bytes += bytes;
        deferred.applied = Some(applied);
        if other.is_none() && deferred.rows.len() < CHANGES_MAX && deferred.bytes < BYTES_MAX {
            return Ok(());
        }
        self.write_with(&mut deferred, other.unwrap_or_default())
    }

    /// Writes behind all that was applied.
    pub(in crate::state) fn write(&self, batch: WriteBatch) -> Result<(), StateError> {
        let mut deferred = self.deferred.lock();
        self.write_with(&mut deferred, WriteBatch::default())?;
        self.write_with(&mut deferred, batch)
    }

    /// Gives the database all that was applied.
    pub(super) fn catch_up(&self) -> Result<(), StateError> {
        self.write_with(&mut self.deferred.lock(), WriteBatch::default())
    }

    fn write_with(&self, deferred: &mut Deferred, mut batch: WriteBatch) -> Result<(), StateError> {
        if let Some(applied) = deferred.applied.take() {
            self.put_rows(&mut batch, &deferred.rows);
            if let Some(last) = deferred.rows.last() {
                batch.put_cf(self.family(META), REVISION, last.at.main.to_be_bytes());
            }
            batch.put_cf(self.family(META), APPLIED, applied);
            deferred.bytes = 0;
            deferred.rows.clear();
            deferred.rows.shrink_to(2 * CHANGES_MAX);
        }
        if deferred.failure.is_none() && !batch.is_empty() {
            let mut options = WriteOptions::default();
            options.disable_wal(true);
            deferred.failure = self.db.write_opt(batch, &options).err();
        }
        deferred.failure.as_ref().map_or(Ok(()), |failure| Err(self.unreadable(failure)))
    }
}
