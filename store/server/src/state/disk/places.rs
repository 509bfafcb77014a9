//! Values that stayed in the log, by the records that say where.

use std::io::{Error, ErrorKind};

use bytes::Bytes;
use prost::Message as _;
use rocksdb::{IteratorMode, ReadOptions, ReadTier, WriteBatch};
use store_core::errors::RequestError;
use store_core::mvcc::Revision;
use store_core::wire::{Record, ValuePlace};

use super::{Disk, RECORDS, VALUES, change_key, revision_of};
use crate::state::StateError;
use crate::state::values::Window;

/// Bytes of values that are moved at once: whoever applies waits for so long.
const MOVED_BYTES: usize = 512 << 10;
/// Records that are looked at for that, unless they are of one revision.
const LOOKED_AT_MAX: usize = 4096;

/// Where the value of a record is; `None` if in the database.
fn place(record: &[u8]) -> Option<ValuePlace> {
    // A record that can't be read is told of where the index is built.
    ValuePlace::decode(record).ok().filter(|place| place.segment != 0)
}

impl Disk {
    fn place(&self, at: Revision, tier: ReadTier) -> Result<Option<ValuePlace>, rocksdb::Error> {
        let mut options = ReadOptions::default();
        options.set_read_tier(tier);
        let record = self.db.get_pinned_cf_opt(self.family(RECORDS), change_key(at), &options)?;
        Ok(record.and_then(|record| place(&record)))
    }

    /// A value in a segment can't be read: the member must stop.
    fn lost_value(&self, error: &Error) -> StateError {
        // Only the first counts.
        let _ = self.damage.set(format!("values in {}: {error}", self.generation.path().display()));
        self.why_no_value()
    }

    /// A value, if it isn't in the database.
    pub(super) fn value_in_log(&self, at: Revision) -> Result<Option<Bytes>, RequestError> {
        let Some(place) = self.place(at, ReadTier::All).map_err(|error| self.no_value(&error))? else {
            return Ok(None);
        };
        match self.values.read(&place) {
            Ok(value) => Ok(Some(value)),
            // It has moved to the database meanwhile.
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => {
                self.lost_value(&error);
                Err(RequestError::Disk)
            }
        }
    }

    /// The same if nothing need be waited for.
    pub(super) fn value_in_log_at_once(&self, at: Revision) -> Option<Bytes> {
        self.values.read_at_once(&self.place(at, ReadTier::BlockCache).ok()??)
    }

    /// Gives `take` those of the values that aren't in the database; returns the places of the others.
    pub(super) fn each_in_log(
        &self,
        ats: &[Revision],
        take: &mut dyn FnMut(usize, &[u8]),
    ) -> Result<Vec<usize>, RequestError> {
        if self.values.is_empty() {
            return Ok((0..ats.len()).collect());
        }
        let mut found = vec![None; ats.len()];
        self.each_in(RECORDS, ats, &mut |at, record| found[at] = place(record))?;
        let (mut window, mut others) = (Window::default(), Vec::new());
        for (at, place) in found.iter().enumerate() {
            let Some(place) = place else {
                others.push(at);
                continue;
            };
            match window.read_before(&self.values, place, &found[at + 1..]) {
                Ok(value) => take(at, value),
                // It has moved meanwhile.
                Err(error) if error.kind() == ErrorKind::NotFound => others.push(at),
                Err(error) => {
                    self.lost_value(&error);
                    return Err(RequestError::Disk);
                }
            }
        }
        Ok(others)
    }

    /// Reads every value that isn't in the database.
    pub(super) fn read_values_in_log(&self) -> Result<(), StateError> {
        let mut window = Window::default();
        for item in self.db.iterator_cf(self.family(RECORDS), IteratorMode::Start) {
            let (key, record) = item.map_err(|e| self.unreadable(&e))?;
            let Some(found) = place(&record) else { continue };
            let Err(error) = window.read(&self.values, &found) else { continue };
            let at = revision_of(&key).ok_or(StateError::Damaged("a revision can't be read"))?;
            // It may have moved, or been compacted, meanwhile.
            if self.place(at, ReadTier::All).map_err(|e| self.unreadable(&e))? == Some(found) {
                return Err(self.lost_value(&error));
            }
        }
        Ok(())
    }

    /// Moves some values into the database, out of a segment of which little is left; `false` if there is none. For the
    /// thread that applies.
    pub(in crate::state) fn move_values(&self) -> Result<bool, StateError> {
        let Some((segment, from, to)) = self.values.sparse() else { return Ok(false) };
        self.catch_up()?;
        let (mut batch, mut bytes, mut window) = (WriteBatch::default(), 0, Window::default());
        let start = change_key(Revision { main: from, sub: 0 });
        let mode = IteratorMode::From(&start, rocksdb::Direction::Forward);
        // Or the search for the next record would wade through all that was collected behind this segment.
        let mut options = ReadOptions::default();
        options.set_iterate_upper_bound(change_key(Revision { main: to + 1, sub: 0 }));
        let mut next = None;
        for (looked_at, item) in self.db.iterator_cf_opt(self.family(RECORDS), options, mode).enumerate() {
            let (key, record) = item.map_err(|e| self.unreadable(&e))?;
            let at = revision_of(&key).ok_or(StateError::Damaged("a revision can't be read"))?;
            if bytes >= MOVED_BYTES || (looked_at >= LOOKED_AT_MAX && at.main > from) {
                next = Some(at.main);
                break;
            }
            let Some(found) = place(&record).filter(|found| found.segment == segment) else { continue };
            let value = window.read(&self.values, &found).map_err(|error| self.lost_value(&error))?;
            let record = Record::decode(&*record).map_err(|_| StateError::Damaged("a record can't be read"))?;
            let record = Record { segment: 0, offset: 0, crc: 0, ..record };
            batch.put_cf(self.family(RECORDS), &key, record.encode_to_vec());
            batch.put_cf(self.family(VALUES), &key, value);
            bytes += value.len();
        }
        self.write(batch)?;
        match next {
            Some(next) => self.values.moved(segment, next),
            None => self.values.leave_behind(segment),
        }
        Ok(true)
    }
}
