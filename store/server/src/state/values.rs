//! The value log: values stay where the raft log put them.
//!
//! Problem. What the log had made durable was written to disk a second time with the state: as many bytes again, and
//!          syncs of the log that waited behind them.
//! Idea.    A segment of the log gets a second name in the state's folder, and a record says where in it its value
//!          stands. Once compaction has left little of a segment, its values move into the database, and the segment
//!          goes.
//!
//! Invariants
//!   L1  No record on disk names a segment that isn't there: a segment has its second name, durably, before a record is
//!       written that needs it, and loses it after the records that don't any more are flushed.
//!   L2  What is read of a value is what was applied: its CRC-32 stands in its record.
//! Source: Lu et al., WiscKey: Separating Keys from Values in SSD-conscious Storage, FAST 2016.

mod origin;
mod recent;
mod window;

use std::collections::{BTreeMap, VecDeque};
use std::fs::File;
use std::io::{ErrorKind, Result};
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use store_core::mvcc::{Revision, Version};
use store_core::wal::Placed;
use store_core::wire::{Record, ValuePlace};

pub(super) use origin::Origin;
pub(super) use recent::Recent;
pub(super) use window::Window;

/// Smaller values lie in the database at once: a place costs as much.
const STAYS_BYTES_MIN: usize = 256;
/// Segments that are held open for reading.
const OPEN_MAX: usize = 64;
/// Behind a segment's number in its second name.
const ENDING: &str = "values";

/// A segment, as far as the state needs it. Numbers that decide when it goes are rough: between its revisions there may be
/// changes whose values are elsewhere. At worst values are written to the database as well, as without this.
#[derive(Debug, Clone, Copy, Default)]
struct Segment {
    /// The newest revision with a value in it.
    last: i64,
    /// Bytes of the values that it had when it was written or found, and of those that are left.
    bytes: u64,
    left: u64,
    /// Bytes of its file, with what else the log put there and what had gone before it was found; 0 until that is looked at.
    file: u64,
    /// It has no value before this revision, or those have moved.
    moved: i64,
}

impl Segment {
    /// Whether what is left of it is worth less than its space. Of one that was found at a start only the file tells what has gone.
    fn is_sparse(&self) -> bool {
        self.left * 2 < self.bytes || self.left * 5 < self.file * 2
    }
}

/// The segments of one state.
pub(super) struct ValueLog {
    folder: PathBuf,
    /// By their numbers here; those of later revisions aren't always greater.
    segments: Mutex<BTreeMap<u64, Segment>>,
    open: Mutex<VecDeque<(u64, Arc<File>)>>,
    /// No record needs them any more; some on disk may until the next flush.
    left_behind: Mutex<Vec<u64>>,
}

impl ValueLog {
    /// Of a state's folder; [`ValueLog::found`] tells what its records need.
    pub(super) fn new(folder: &Path) -> Self {
        let folder = folder.to_owned();
        Self { folder, segments: Mutex::default(), open: Mutex::default(), left_behind: Mutex::default() }
    }

    fn path(&self, segment: u64) -> PathBuf {
        self.folder.join(format!("{segment:016x}.{ENDING}"))
    }

    /// A record was read, whose value may stand in a segment.
    pub(super) fn found(&self, at: Revision, record: &Record) {
        if record.segment != 0 {
            self.count(at, record.segment, record.value_bytes);
        }
    }

    fn count(&self, at: Revision, segment: u64, bytes: u32) {
        let mut segments = self.segments.lock();
        let segment = segments.entry(segment).or_insert(Segment { moved: at.main, ..Segment::default() });
        segment.last = segment.last.max(at.main);
        segment.bytes += u64::from(bytes);
        segment.left += u64::from(bytes);
    }

    /// Whether no value is here.
    pub(super) fn is_empty(&self) -> bool {
        self.segments.lock().is_empty()
    }

    /// All records were read: what none needs was left by a crash, and goes.
    ///
    /// # Errors
    /// One that is needed isn't there, or the disk refuses.
    pub(super) fn settle(&self) -> Result<()> {
        let segments = self.segments.lock();
        for entry in std::fs::read_dir(&self.folder)? {
            let path = entry?.path();
            let is_needed = || segments.keys().any(|segment| self.path(*segment) == path);
            if path.extension().is_some_and(|extension| extension == ENDING) && !is_needed() {
                std::fs::remove_file(&path)?;
            }
        }
        segments.keys().map(|segment| self.path(*segment)).try_for_each(|path| match std::fs::metadata(&path) {
            Ok(_) => Ok(()),
            Err(error) => {
                Err(std::io::Error::new(error.kind(), format!("{}, which has values: {error}", path.display())))
            }
        })
    }

    /// Notes that a value which is written at a revision stays where its entry is; `None` if it has to be in the database.
    pub(super) fn keep(&self, at: Revision, value: &Bytes, entry: &Written<'_>) -> Option<ValuePlace> {
        if value.len() < STAYS_BYTES_MIN {
            return None;
        }
        // One that was taken over from an older version stands elsewhere.
        let from = value.as_ptr().addr().checked_sub(entry.data.as_ptr().addr())?;
        if from + value.len() > entry.data.len() {
            return None;
        }
        let segment = entry.origin.number(entry.place.segment);
        if !self.segments.lock().contains_key(&segment) && !self.take_in(segment, entry) {
            return None;
        }
        let place = ValuePlace {
            // Requests are far smaller.
            value_bytes: u32::try_from(value.len()).ok()?,
            segment,
            offset: entry.place.offset + from as u64,
            crc: crc32fast::hash(value),
        };
        self.count(at, segment, place.value_bytes);
        Some(place)
    }

    /// Gives a segment of the log its second name (L1); `false` if it can have none, on another disk say.
    fn take_in(&self, segment: u64, entry: &Written<'_>) -> bool {
        let link = || {
            std::fs::hard_link(entry.origin.path(entry.place.segment), self.path(segment))?;
            File::open(&self.folder)?.sync_all()
        };
        let linked = link();
        if let Err(error) = &linked {
            entry.origin.refuse(entry.place.segment);
            tracing::info!(%error, "values of a segment of the log are written to the database as well");
        }
        linked.is_ok()
    }

    fn file(&self, segment: u64) -> Result<Arc<File>> {
        let mut open = self.open.lock();
        if let Some((_, file)) = open.iter().rev().find(|(number, _)| *number == segment) {
            return Ok(file.clone());
        }
        let file = Arc::new(File::open(self.path(segment))?);
        if open.len() == OPEN_MAX {
            open.pop_front();
        }
        open.push_back((segment, file.clone()));
        Ok(file)
    }

    /// Reads a value (L2); `NotFound` if it has moved since its record was read.
    pub(super) fn read(&self, place: &ValuePlace) -> Result<Bytes> {
        let mut value = vec![0; place.value_bytes as usize];
        self.file(place.segment)?.read_exact_at(&mut value, place.offset)?;
        check(place, &value)?;
        Ok(value.into())
    }

    /// The same if the system has it in memory; else `None`.
    pub(super) fn read_at_once(&self, place: &ValuePlace) -> Option<Bytes> {
        use rustix::io::{ReadWriteFlags, preadv2};
        let file = self.file(place.segment).ok()?;
        let mut value = vec![0; place.value_bytes as usize];
        let buffers = &mut [std::io::IoSliceMut::new(&mut value)];
        let read = preadv2(&file, buffers, place.offset, ReadWriteFlags::NOWAIT).ok()?;
        // Whether it is damaged is told to who reads it from disk.
        (read == value.len() && check(place, &value).is_ok()).then(|| value.into())
    }

    /// Changes were deleted.
    pub(super) fn lost(&self, gone: &[Version]) {
        let mut segments = self.segments.lock();
        let mut by_last: Vec<(i64, u64)> = segments.iter().map(|(number, segment)| (segment.last, *number)).collect();
        by_last.sort_unstable();
        for Version { at, value_bytes, .. } in gone.iter().filter(|gone| gone.value_bytes as usize >= STAYS_BYTES_MIN) {
            let place = by_last.partition_point(|(last, _)| *last < at.main);
            if let Some(segment) = by_last.get(place).and_then(|(_, number)| segments.get_mut(number))
                && segment.moved <= at.main
            {
                segment.left = segment.left.saturating_sub(u64::from(*value_bytes));
            }
        }
    }

    /// A segment of which little is left, with the first and the last revision to look for them at; never one
    /// that may grow.
    pub(super) fn sparse(&self) -> Option<(u64, i64, i64)> {
        let mut segments = self.segments.lock();
        let newest = segments.values().map(|segment| segment.last).max()?;
        for (number, segment) in segments.iter_mut().filter(|(_, segment)| segment.file == 0) {
            // One that is gone is told of by who reads it. The newest may be the log's for as long as it has its first name.
            let file = std::fs::metadata(self.path(*number)).ok();
            segment.file = file.filter(|file| segment.last < newest || file.nlink() == 1).map_or(0, |file| file.len());
        }
        let is_ready = |segment: &Segment| (segment.last < newest || segment.file > 0) && segment.is_sparse();
        let (number, found) = segments.iter().find(|(_, segment)| is_ready(segment))?;
        Some((*number, found.moved, found.last))
    }

    /// Values before a revision have moved.
    pub(super) fn moved(&self, segment: u64, to: i64) {
        if let Some(segment) = self.segments.lock().get_mut(&segment) {
            segment.moved = to;
        }
    }

    /// No record needs a segment any more: it goes with the next flush.
    pub(super) fn leave_behind(&self, segment: u64) {
        self.segments.lock().remove(&segment);
        self.left_behind.lock().push(segment);
    }

    /// Those that go once a flush that begins now has ended (L1).
    pub(super) fn leaving(&self) -> Vec<u64> {
        std::mem::take(&mut *self.left_behind.lock())
    }

    /// Deletes segments; what can't be deleted goes at the next start.
    pub(super) fn delete(&self, segments: &[u64]) {
        for segment in segments {
            let path = self.path(*segment);
            if let Err(error) = std::fs::remove_file(&path) {
                tracing::warn!(path = %path.display(), %error, "removing a segment without values");
            }
        }
        // Behind that, or a reader could open one again, and its space would stay taken.
        self.open.lock().retain(|(number, _)| !segments.contains(number));
    }

    /// Bytes of values in them.
    pub(super) fn bytes(&self) -> u64 {
        self.segments.lock().values().map(|segment| segment.bytes).sum()
    }

    /// Of these, about so many are left.
    pub(super) fn bytes_left(&self) -> u64 {
        self.segments.lock().values().map(|segment| segment.left).sum()
    }

    /// Gives all of them a name in a copy of the state as well.
    pub(super) fn copy_to(&self, folder: &Path) -> Result<()> {
        for segment in self.segments.lock().keys() {
            let path = self.path(*segment);
            std::fs::hard_link(&path, folder.join(path.file_name().unwrap_or_default()))?;
        }
        Ok(())
    }
}

/// L2.
fn check(place: &ValuePlace, value: &[u8]) -> Result<()> {
    if crc32fast::hash(value) == place.crc {
        return Ok(());
    }
    let why = format!("a value at byte {} of {:016x}.{ENDING} has a wrong checksum", place.offset, place.segment);
    Err(std::io::Error::new(ErrorKind::InvalidData, why))
}

/// Where the log has an entry.
pub(super) struct Written<'a> {
    pub(super) origin: &'a Origin,
    pub(super) place: Placed,
    pub(super) data: &'a Bytes,
}

#[cfg(test)]
mod tests;
