//! What the state takes of the disk.
//!
//! Problem. RocksDB drops what was deleted when it compacts, and compacts by how much is written: some tens of MiB may stay
//!          for good. In a large database that is a small part, in a small one several times all the rest.
//! Idea.    A small one is written anew once most of it is garbage. That writes no more than was deleted.

use super::{Disk, RECORDS, VALUES};

/// The families that grow.
const HISTORY: [&str; 2] = [RECORDS, VALUES];
/// Less isn't worth a compaction.
const FILES_BYTES_MIN: u64 = 2 << 20;
/// Beyond this, its `max_bytes_for_level_base`, RocksDB has levels and keeps garbage in proportion by itself.
const FILES_BYTES_MAX: u64 = 256 << 20;

impl Disk {
    fn property(&self, name: &str) -> u64 {
        let of = |family| self.db.property_int_value_cf(self.family(family), name).ok().flatten();
        HISTORY.into_iter().filter_map(of).sum()
    }

    fn files_bytes(&self) -> u64 {
        self.property("rocksdb.total-sst-files-size")
    }

    /// Bytes on disk and in memory.
    pub(in crate::state) fn size(&self) -> u64 {
        self.files_bytes() + self.property("rocksdb.cur-size-all-mem-tables") + self.values.bytes()
    }

    /// Writes the database anew if it is small and most of it garbage. What the disk refuses fails the next write.
    pub(in crate::state) fn reclaim(&self, live_bytes: u64) {
        let needed = live_bytes.saturating_sub(self.values.bytes_left());
        if (FILES_BYTES_MIN.max(2 * needed)..FILES_BYTES_MAX).contains(&self.files_bytes()) {
            for family in HISTORY {
                self.db.compact_range_cf(self.family(family), None::<&[u8]>, None::<&[u8]>);
            }
        }
    }
}
