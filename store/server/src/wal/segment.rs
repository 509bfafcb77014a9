//! The segment that is appended to: whole blocks, past the system's page cache.
//!
//! A frame seldom ends with a block, so the last block is kept and written again with what follows; behind its end it
//! has zeros, which the log's reader takes for the end. Written twice are only bytes that stay as they are, and a
//! sector reaches the disk whole: what was synced isn't at risk.
//!
//! A sync of a file that has grown writes its inode and its new blocks' places as well, and takes twice as long. So while
//! frames are small the file grows by many blocks of zeros at once, which the next frames are written over. Large ones
//! just grow it: to write their bytes twice would cost more.

use std::fs::{File, OpenOptions};
use std::io::{ErrorKind, Result};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use memmap2::{Advice, MmapMut};
use nix::errno::Errno;
use nix::fcntl::{FcntlArg, OFlag, fcntl};

/// What disks take past the page cache: at least their sectors, which are 512 or 4,096 bytes.
const BLOCK_BYTES: usize = 4096;
/// What is written at once, at most: one huge page, where the system gives such. A disk is told of each page by itself, and a virtual
/// one took twice as long for 96 KiB in small ones.
const BUFFER_BYTES: usize = 2 << 20;

/// Zeros behind a frame that makes the file grow, if frames are small.
const AHEAD_BYTES: usize = 256 << 10;
/// Frames are small up to this on average. With three logs on one disk, zeros halved a sync of 3 KB; at 25 KB they cost a twentieth
/// of the puts.
const SMALL_BYTES: usize = 12 << 10;

/// Makes a new file, for writing past the page cache if its file system can. That is asked for afterwards: an `open` that refuses it has
/// made the file all the same.
pub(super) fn create_direct(path: &Path) -> Result<File> {
    let file = File::create_new(path)?;
    match fcntl(&file, FcntlArg::F_SETFL(OFlag::O_DIRECT)) {
        Ok(_) | Err(Errno::EINVAL) => Ok(file),
        Err(error) => Err(error.into()),
    }
}

/// The open file.
pub(super) struct Segment {
    pub(super) path: PathBuf,
    file: File,
    /// Begins with a page, as writing past the page cache asks for.
    buffer: MmapMut,
    /// Where in the file the buffer begins, and how much is in it.
    place: u64,
    filled: usize,
    /// Of the file.
    length: u64,
    /// Bytes of a frame, about the last eight on average.
    usual: usize,
}

fn buffer() -> Result<MmapMut> {
    let buffer = MmapMut::map_anon(BUFFER_BYTES)?;
    // A system without huge pages refuses, and small ones do as well.
    let _ = buffer.advise(Advice::HugePage);
    Ok(buffer)
}

impl Segment {
    /// A segment that nothing is in yet, with the memory of the one before it.
    pub(super) fn new(path: PathBuf, file: File, before: Option<Self>) -> Result<Self> {
        let (buffer, usual) = match before {
            Some(Self { buffer, usual, .. }) => (buffer, usual),
            None => (buffer()?, 0),
        };
        Ok(Self { path, file, buffer, place: 0, filled: 0, length: 0, usual })
    }

    /// Appends, and syncs.
    pub(super) fn append(&mut self, parts: [&[u8]; 2]) -> Result<()> {
        self.usual = (7 * self.usual + parts[1].len()) / 8;
        for mut part in parts {
            // A frame that takes several writes is cut between blocks, so that a crash leaves it torn and not damaged.
            while let Some(piece) = part.split_off(..BUFFER_BYTES - self.filled) {
                self.push(piece);
                self.write(0)?;
            }
            self.push(part);
        }
        let grows = self.place + self.filled as u64 > self.length;
        self.write(if grows && self.usual <= SMALL_BYTES { AHEAD_BYTES } else { 0 })?;
        self.file.sync_data()
    }

    fn push(&mut self, bytes: &[u8]) {
        self.buffer[self.filled..][..bytes.len()].copy_from_slice(bytes);
        self.filled += bytes.len();
    }

    /// Writes the buffer, zeros up to the end of its last block, and about so many more. That block stays unless it is full.
    fn write(&mut self, ahead: usize) -> Result<()> {
        let end = BUFFER_BYTES.min(self.filled.next_multiple_of(BLOCK_BYTES) + ahead);
        self.buffer[self.filled..end].fill(0);
        let blocks = &self.buffer[..end];
        match self.file.write_all_at(blocks, self.place) {
            // It can be opened so and not written: larger sectors.
            Err(error) if error.kind() == ErrorKind::InvalidInput => {
                tracing::info!(file = %self.path.display(), "the log can't be written past the page cache");
                self.file = OpenOptions::new().write(true).open(&self.path)?;
                self.file.write_all_at(blocks, self.place)?;
            }
            written => written?,
        }
        self.length = self.length.max(self.place + end as u64);
        let full = self.filled / BLOCK_BYTES * BLOCK_BYTES;
        self.buffer.copy_within(full..self.filled, 0);
        self.filled -= full;
        self.place += full as u64;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_appended_stands_in_the_file_in_order_and_zeros_behind_it() {
        let dir = tempfile::tempdir().expect("a folder");
        let path = dir.path().join("segment");
        let file = create_direct(&path).expect("made");
        let mut segment = Segment::new(path.clone(), file, None).expect("memory");
        let mut whole = Vec::new();
        for (number, length) in [1, 4095, 1, 4096, 10_000, 3 << 20, 5, 0, 70_000].into_iter().enumerate() {
            let (header, content) = (vec![number as u8 + 1; 12], vec![0x80 | number as u8; length]);
            segment.append([&header, &content]).expect("written");
            whole.extend([header, content].concat());
            let bytes = std::fs::read(&path).expect("read");
            assert!(bytes[..whole.len()] == whole, "after {length} bytes");
            let behind = &bytes[whole.len()..];
            assert!(behind.len() < AHEAD_BYTES + BLOCK_BYTES && behind.iter().all(|byte| *byte == 0));
        }
    }

    #[test]
    fn small_frames_seldom_make_the_file_grow_and_large_ones_are_written_once() {
        let dir = tempfile::tempdir().expect("a folder");
        let path = dir.path().join("segment");
        let file = create_direct(&path).expect("made");
        let (mut segment, mut whole) = (Segment::new(path.clone(), file, None).expect("memory"), 0);
        let mut append = |bytes: u64| {
            segment.append([&[], &vec![7; bytes as usize]]).expect("written");
            whole += bytes;
            (std::fs::metadata(&path).expect("there").len(), whole)
        };
        let mut lengths: Vec<u64> = (0..100).map(|_| append(5000).0).collect();
        lengths.dedup();
        assert_eq!(lengths.len(), 2, "{lengths:?}");
        let (length, whole) = (0..12).map(|_| append(100_000)).last().expect("twelve");
        assert!(length - whole < BLOCK_BYTES as u64, "{length} for {whole}");
    }
}
