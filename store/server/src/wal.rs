//! The log's files: the core's segments in a folder.

mod segment;

use std::fs::{File, OpenOptions};
use std::path::{Path, PathBuf};

use raft::eraftpb::ConfState;
use store_core::replica::Log;
use store_core::wal::{self, Damage, Segments};

use segment::{Segment, create_direct};

/// The log's folder in a member's.
pub(crate) const FOLDER: &str = "log";
/// Bounds of [`segment_bytes`].
const SEGMENT_BYTES_MIN: u64 = 4 << 20;
const SEGMENT_BYTES_MAX: u64 = 32 << 20;

/// A segment this large is followed by another, in a store with so many live bytes. Space is given back by whole segments,
/// so they are a small part of the store; but to begin one takes three syncs more.
pub(crate) fn segment_bytes(live_bytes: u64) -> u64 {
    (live_bytes / 8).clamp(SEGMENT_BYTES_MIN, SEGMENT_BYTES_MAX)
}

/// Why the log can't be used.
#[derive(Debug, thiserror::Error)]
pub enum WalError {
    /// The disk refuses.
    #[error("using {path}")]
    Io {
        /// File or folder.
        path: String,
        /// What the system said.
        source: std::io::Error,
    },
    /// What was written isn't what is read.
    #[error(
        "{path} is damaged at byte {offset}: {why}; remove this member and add it anew with an empty folder, or restore all from a backup"
    )]
    Damaged {
        /// The segment.
        path: String,
        /// Where.
        offset: usize,
        /// What is wrong.
        why: &'static str,
    },
}

fn io(path: &Path) -> impl FnOnce(std::io::Error) -> WalError + '_ {
    move |source| WalError::Io { path: path.display().to_string(), source }
}

/// The open log.
pub(crate) type Wal = wal::Wal<Folder>;

/// Opens the log in a folder, or begins one at the position of the state.
///
/// `applied` (index and term) is what the state has durably applied.
pub(crate) fn open(dir: &Path, applied: (u64, u64), conf_state: ConfState) -> Result<(Wal, Log), WalError> {
    crate::private::folder(dir).map_err(io(dir))?;
    Wal::open(Folder { dir: dir.to_owned(), open: None }, SEGMENT_BYTES_MAX, applied, conf_state)
}

/// Whether a folder holds a log: from its first opening on, one has a segment.
pub(crate) fn is_there(dir: &Path) -> bool {
    std::fs::read_dir(dir).into_iter().flatten().flatten().any(|entry| number_of(&entry.path()).is_some())
}

/// The file of a segment in the log's folder.
pub(crate) fn path(dir: &Path, number: u64) -> PathBuf {
    dir.join(format!("{number:016x}.log"))
}

/// The folder, and the segment that is appended to.
pub(crate) struct Folder {
    dir: PathBuf,
    open: Option<Segment>,
}

impl Folder {
    fn path(&self, number: u64) -> PathBuf {
        path(&self.dir, number)
    }
}

fn number_of(path: &Path) -> Option<u64> {
    let is_segment = path.extension().is_some_and(|extension| extension == "log");
    path.file_stem().filter(|_| is_segment)?.to_str().and_then(|stem| u64::from_str_radix(stem, 16).ok())
}

impl Segments for Folder {
    type Error = WalError;

    fn numbers(&mut self) -> Result<Vec<u64>, WalError> {
        let entries = std::fs::read_dir(&self.dir).map_err(io(&self.dir))?.flatten();
        let mut numbers: Vec<u64> = entries.filter_map(|entry| number_of(&entry.path())).collect();
        numbers.sort_unstable();
        Ok(numbers)
    }

    fn read(&mut self, number: u64) -> Result<Vec<u8>, WalError> {
        let path = self.path(number);
        // A process that was killed may have left its last frame in the system's cache; from now on that counts as durable.
        File::open(&path).and_then(|file| file.sync_data()).and_then(|()| std::fs::read(&path)).map_err(io(&path))
    }

    fn cut(&mut self, number: u64, bytes: usize) -> Result<(), WalError> {
        let path = self.path(number);
        tracing::warn!(file = %path.display(), offset = bytes, "the log's end was torn and is cut off");
        let file = OpenOptions::new().write(true).open(&path).map_err(io(&path))?;
        file.set_len(bytes as u64).and_then(|()| file.sync_all()).map_err(io(&path))
    }

    fn create(&mut self, number: u64) -> Result<(), WalError> {
        let path = self.path(number);
        let file = create_direct(&path).map_err(io(&path))?;
        // The name itself must survive a power cut.
        File::open(&self.dir).and_then(|d| d.sync_all()).map_err(io(&self.dir))?;
        self.open = Some(Segment::new(path, file, self.open.take()).map_err(io(&self.dir))?);
        Ok(())
    }

    fn append(&mut self, header: &[u8], content: &[u8]) -> Result<(), WalError> {
        // A log that is open has created its segment.
        let Some(segment) = &mut self.open else { return Ok(()) };
        segment.append([header, content]).map_err(io(&segment.path))
    }

    fn remove(&mut self, number: u64) -> Result<(), WalError> {
        let path = self.path(number);
        std::fs::remove_file(&path).map_err(io(&path))
    }

    fn damaged(&self, Damage { segment, offset, why }: Damage) -> WalError {
        WalError::Damaged { path: self.path(segment).display().to_string(), offset, why }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft::eraftpb::Entry;

    #[test]
    fn files_are_found_again_under_their_numbers() {
        let dir = tempfile::tempdir().expect("a folder");
        let open = || open(dir.path(), (0, 0), ConfState::from((vec![1], vec![]))).expect("opened");
        let (mut wal, _) = open();
        wal.push(&[Entry { index: 1, term: 1, ..Entry::default() }], None);
        wal.flush(true).expect("written");
        drop(wal);
        // What isn't a segment is left alone.
        std::fs::write(dir.path().join("notes.log"), "of somebody").expect("written");
        let (wal, log) = open();
        assert_eq!(log.entries().map(|e| (e.index, e.term)).collect::<Vec<_>>(), [(1, 1)]);
        assert_eq!(wal.into_segments().numbers().expect("read"), [1, 2]);
    }
}
