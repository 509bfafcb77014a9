//! What the state takes of the disk.
//!
//! Problem. RocksDB drops what was deleted when it compacts, and compacts by how much is written: some tens of MiB may stay
//!          for good. In a large database that is a small part, in a small one several times all the rest.
//! Idea.    A small one is written anew once most of it is garbage. That writes no more than was deleted.
//!
//! Problem. Revisions and leases' numbers ascend, so a file of what came and went between two flushes overlaps no other. RocksDB moves
//!          it down as it is, tombstones and all, and keeps it for good: in a database of any size, a file for each flush.
//! Idea.    Such files are made one when enough of them lie side by side.

use rocksdb::{BottommostLevelCompaction, CompactOptions, LiveFile};

use super::{Disk, RECORDS, VALUES};

/// The families that grow.
const HISTORY: [&str; 2] = [RECORDS, VALUES];
/// Less isn't worth a compaction.
const FILES_BYTES_MIN: u64 = 2 << 20;
/// Beyond this, its `max_bytes_for_level_base`, RocksDB has levels and keeps garbage in proportion by itself.
const FILES_BYTES_MAX: u64 = 256 << 20;
/// So many files side by side that hold next to nothing are made one.
const HOLLOW_FILES_MIN: usize = 16;
/// A file is such if it is smaller, or mostly of tombstones.
const HOLLOW_BYTES_MAX: usize = 64 << 10;
/// Of all files that this writes anew, while no flush goes on. Tombstones that cover more are RocksDB's own business.
const MERGED_BYTES_MAX: usize = 64 << 20;

fn is_hollow(file: &LiveFile) -> bool {
    file.size < HOLLOW_BYTES_MAX || 2 * file.num_deletions > file.num_entries
}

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
                self.rewrite(family, None, None);
            }
        }
    }

    /// Makes one file of each long row of those that hold next to nothing.
    pub(in crate::state) fn merge_hollow_files(&self) {
        // If they can't be listed they stay, until the next flush.
        let mut files = self.db.live_files().unwrap_or_default();
        files.sort_by_cached_key(|file| (file.column_family_name.clone(), file.level, file.start_key.clone()));
        for family in files.chunk_by(|one, next| one.column_family_name == next.column_family_name) {
            let rows = family.chunk_by(|one, next| one.level == next.level && is_hollow(one) && is_hollow(next));
            for row in rows.flat_map(|row| row.chunks_exact(HOLLOW_FILES_MIN)).filter(|row| row[0].level > 0) {
                let (from, to) = (&row[0].start_key, &row[HOLLOW_FILES_MIN - 1].end_key);
                let met = family.iter().filter(|file| file.start_key <= *to && *from <= file.end_key);
                if met.map(|file| file.size).sum::<usize>() <= MERGED_BYTES_MAX {
                    self.rewrite(&row[0].column_family_name, from.as_deref(), to.as_deref());
                }
            }
        }
    }

    /// Compacts a range of keys, also on the last level, whose files RocksDB would leave alone.
    fn rewrite(&self, family: &str, from: Option<&[u8]>, to: Option<&[u8]>) {
        let mut options = CompactOptions::default();
        options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
        self.db.compact_range_cf_opt(self.family(family), from, to, &options);
    }
}
