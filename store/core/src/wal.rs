//! The log on disk: segments of checksummed frames, one sync for each.
//!
//! A frame holds the records of one flush; it is synced before the next is written. A record
//! is a kind, a length, a payload. A segment begins with where the log stood before it, so
//! that older ones can be deleted. The shell keeps the segments ([`Segments`]).
//!
//! Invariants
//!   F1  What was synced is read back, or opening fails: a torn last frame of the last
//!       segment is cut off, damage anywhere else is refused and named.
//!   F2  Entries that replace others stand behind them; reading lets the last win. A segment that doesn't begin where
//!       the one before it ends begins the log anew.
//! Checked by: sim/, byte by byte under power cuts.

mod frame;
#[cfg(test)]
mod tests;

use protobuf::Message as _;
use raft::eraftpb::{ConfState, Entry, HardState};

use crate::replica::Log;

/// What needs no sync waits for what does, up to this much.
const UNSYNCED_BYTES_MAX: usize = 1 << 20;

const KIND_START: u8 = 1;
const KIND_ENTRY: u8 = 2;
const KIND_HARD_STATE: u8 = 3;

/// The segments, kept by the shell under their numbers. What is done is durable on return; what is removed goes with
/// the next `create` at the latest, in order.
pub trait Segments {
    /// Why the disk can't be used.
    type Error;

    /// The numbers of those that are there, ascending.
    ///
    /// # Errors
    /// If the disk refuses; so of all that follow.
    fn numbers(&mut self) -> Result<Vec<u64>, Self::Error>;

    /// All of a segment; behind what was appended there may be zeros.
    ///
    /// # Errors
    /// If the disk refuses.
    fn read(&mut self, number: u64) -> Result<Vec<u8>, Self::Error>;

    /// Cuts the torn end of a segment off, durably.
    ///
    /// # Errors
    /// If the disk refuses.
    fn cut(&mut self, number: u64, bytes: usize) -> Result<(), Self::Error>;

    /// Begins a new segment, which is appended to from now on, durably.
    ///
    /// # Errors
    /// If the disk refuses, or it is there.
    fn create(&mut self, number: u64) -> Result<(), Self::Error>;

    /// Appends header and content of a frame, and syncs.
    ///
    /// # Errors
    /// If the disk refuses.
    fn append(&mut self, header: &[u8], content: &[u8]) -> Result<(), Self::Error>;

    /// Deletes a segment.
    ///
    /// # Errors
    /// If the disk refuses.
    fn remove(&mut self, number: u64) -> Result<(), Self::Error>;

    /// How the shell says that what was written isn't what is read.
    fn damaged(&self, damage: Damage) -> Self::Error;
}

/// What was written isn't what is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Damage {
    /// The segment.
    pub segment: u64,
    /// Where.
    pub offset: usize,
    /// What is wrong.
    pub why: &'static str,
}

/// Where an entry was written.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Placed {
    /// The entry's.
    pub index: u64,
    /// The entry's.
    pub term: u64,
    /// The segment.
    pub segment: u64,
    /// Of the entry's data in it, in bytes.
    pub offset: u64,
}

/// The open log.
pub struct Wal<S> {
    segments: S,
    /// A segment this large is followed by another.
    segment_bytes: u64,
    /// The open segment.
    number: u64,
    written: u64,
    buffer: Vec<u8>,
    /// The entries in the buffer, and where in it their data begins.
    buffered: Vec<Placed>,
    /// Last entry of the open segment, and its term.
    last: (u64, u64),
    hard_state: HardState,
    /// Oldest first.
    closed: Vec<Closed>,
}

/// A segment that isn't appended to any more.
struct Closed {
    number: u64,
    /// The index of its last entry.
    last: u64,
    bytes: u64,
}

fn pair(a: u64, b: u64) -> [u8; 16] {
    let mut out = [0; 16];
    out[..8].copy_from_slice(&a.to_le_bytes());
    out[8..].copy_from_slice(&b.to_le_bytes());
    out
}

fn unpair(payload: &[u8]) -> Option<(u64, u64)> {
    let a = payload.get(..8)?.try_into().ok()?;
    let b = payload.get(8..16)?.try_into().ok()?;
    Some((u64::from_le_bytes(a), u64::from_le_bytes(b)))
}

impl<S: Segments> Wal<S> {
    /// Opens the log in the segments that are there, or begins one at the position of the state.
    ///
    /// `applied` (index and term) is what the state has durably applied.
    ///
    /// # Errors
    /// If the disk refuses, or what was written isn't what is read (F1).
    pub fn open(
        mut segments: S,
        segment_bytes: u64,
        (applied, applied_term): (u64, u64),
        conf_state: ConfState,
    ) -> Result<(Self, Log), S::Error> {
        let numbers = segments.numbers()?;
        let mut log: Option<Log> = None;
        let mut hard_state = HardState::default();
        // A crash may leave a segment before its first record is in it: that ends where the one before it does.
        let (mut closed, mut last) = (Vec::new(), (applied, applied_term));
        for (at, number) in numbers.iter().enumerate() {
            let newest = at + 1 == numbers.len();
            let mut bytes = 0;
            for (kind, payload) in read_segment(&mut segments, *number, newest)? {
                let damaged = |why| segments.damaged(Damage { segment: *number, offset: 0, why });
                bytes += payload.len() as u64;
                match kind {
                    KIND_START => {
                        let (before, term) = unpair(&payload).ok_or_else(|| damaged("a start record is short"))?;
                        last = (before, term);
                        // Else the log began anew behind a snapshot. Its older segments are gone, or a power cut
                        // brought them back.
                        if log.as_ref().map(end) != Some(last) {
                            log = Some(Log::new(before, term, conf_state.clone()));
                        }
                    }
                    KIND_ENTRY => {
                        let entry = Entry::parse_from_bytes(&payload).map_err(|_| damaged("an entry can't be read"))?;
                        last = (entry.index, entry.term);
                        let log = log.as_mut().ok_or_else(|| damaged("entries before a start record"))?;
                        if raft::Storage::first_index(log).is_ok_and(|first| entry.index < first) {
                            // It replaces one of a segment that was deleted since: it is in the state, and all follows
                            // on it.
                            *log = Log::new(entry.index, entry.term, conf_state.clone());
                        } else {
                            log.append(&[entry]);
                        }
                    }
                    KIND_HARD_STATE => {
                        hard_state =
                            HardState::parse_from_bytes(&payload).map_err(|_| damaged("a state can't be read"))?;
                    }
                    _ => return Err(damaged("an unknown kind of record")),
                }
            }
            closed.push(Closed { number: *number, last: last.0, bytes });
        }
        // A snapshot was installed and the log not yet begun anew behind it: what the log holds has been replaced.
        let behind = log.as_ref().is_none_or(|log| raft::Storage::term(log, applied).ok() != Some(applied_term));
        if let Some((log, number)) = log.as_ref().zip(numbers.first())
            && raft::Storage::first_index(log).unwrap_or(0) > applied + 1
        {
            let why = "it begins behind what the state holds: entries or the state are missing";
            return Err(segments.damaged(Damage { segment: *number, offset: 0, why }));
        }
        let mut log = match log {
            Some(log) if !behind => log,
            _ => Log::new(applied, applied_term, conf_state),
        };
        hard_state.commit = hard_state.commit.max(applied);
        hard_state.term = hard_state.term.max(applied_term);
        log.set_hard_state(&hard_state);
        if behind {
            (closed, last) = (Vec::new(), (applied, applied_term));
        }
        let number = numbers.last().map_or(1, |number| number + 1);
        segments.create(number)?;
        let mut wal = Self {
            segments,
            segment_bytes,
            number,
            written: 0,
            buffer: Vec::new(),
            buffered: Vec::new(),
            last,
            hard_state,
            closed,
        };
        wal.begin()?;
        if behind {
            for number in numbers {
                wal.segments.remove(number)?;
            }
        }
        Ok((wal, log))
    }

    /// The first records of a segment: where the log stood, and term, vote and commit.
    fn begin(&mut self) -> Result<(), S::Error> {
        self.written = 0;
        frame::push_record(&mut self.buffer, KIND_START, &pair(self.last.0, self.last.1));
        push_message(&mut self.buffer, KIND_HARD_STATE, &self.hard_state);
        self.write_frame().map(drop)
    }

    /// From now on a segment of so many bytes is followed by another.
    pub fn set_segment_bytes(&mut self, bytes: u64) {
        self.segment_bytes = bytes;
    }

    /// Adds entries and state to what the next flush writes.
    pub fn push(&mut self, entries: &[Entry], hard_state: Option<&HardState>) {
        for entry in entries {
            push_message(&mut self.buffer, KIND_ENTRY, entry);
            if ends_with_data(entry) {
                let offset = (self.buffer.len() - entry.data.len()) as u64;
                self.buffered.push(Placed { index: entry.index, term: entry.term, segment: self.number, offset });
            }
            self.last = (entry.index, entry.term);
        }
        if let Some(hard_state) = hard_state {
            push_message(&mut self.buffer, KIND_HARD_STATE, hard_state);
            self.hard_state = hard_state.clone();
        }
    }

    /// With `sync`, what was pushed is on disk on return. Without, it may wait for the next sync: so every frame
    /// but the last is known to be on disk. Returns where the entries are that were written.
    ///
    /// # Errors
    /// If the disk refuses.
    pub fn flush(&mut self, sync: bool) -> Result<Vec<Placed>, S::Error> {
        let mut placed = Vec::new();
        if sync || self.buffer.len() > UNSYNCED_BYTES_MAX {
            placed = self.write_frame()?;
        }
        if self.written >= self.segment_bytes {
            placed.append(&mut self.rotate()?);
        }
        Ok(placed)
    }

    fn write_frame(&mut self) -> Result<Vec<Placed>, S::Error> {
        let mut placed = std::mem::take(&mut self.buffered);
        if self.buffer.is_empty() {
            return Ok(placed);
        }
        let header = frame::header(self.number, self.written, &self.buffer);
        self.segments.append(&header, &self.buffer)?;
        let begin = self.written + header.len() as u64;
        placed.iter_mut().for_each(|entry| entry.offset += begin);
        self.written = begin + self.buffer.len() as u64;
        self.buffer.clear();
        self.buffer.shrink_to(1 << 20);
        Ok(placed)
    }

    fn rotate(&mut self) -> Result<Vec<Placed>, S::Error> {
        // What was pushed belongs to the segment that is being closed.
        let placed = self.write_frame()?;
        self.closed.push(Closed { number: self.number, last: self.last.0, bytes: self.written });
        self.number += 1;
        self.segments.create(self.number)?;
        self.begin()?;
        Ok(placed)
    }

    /// Begins anew behind a snapshot; everything older goes.
    ///
    /// # Errors
    /// If the disk refuses.
    pub fn reset(&mut self, index: u64, term: u64, hard_state: &HardState) -> Result<(), S::Error> {
        // What was pushed and not written is behind the snapshot as well.
        self.buffer.clear();
        self.buffered.clear();
        self.last = (index, term);
        self.hard_state = hard_state.clone();
        self.rotate()?;
        for Closed { number, .. } in std::mem::take(&mut self.closed) {
            self.segments.remove(number)?;
        }
        Ok(())
    }

    /// Deletes segments whose entries are all durably applied.
    ///
    /// # Errors
    /// If the disk refuses.
    pub fn release(&mut self, applied: u64) -> Result<(), S::Error> {
        while self.closed.first().is_some_and(|oldest| oldest.last <= applied) {
            self.segments.remove(self.closed.remove(0).number)?;
        }
        Ok(())
    }

    /// Deletes segments that are more than twice as large as new ones would be, as far as they are durably applied; the open one is closed
    /// for that. They were begun for a larger store, and what peers may need of them isn't worth their space. Returns whether there were
    /// any, deleted or not.
    ///
    /// # Errors
    /// If the disk refuses.
    pub fn shed(&mut self, applied: u64) -> Result<bool, S::Error> {
        let bytes_max = 2 * self.segment_bytes;
        // Else the next flush closes it, and tells where the entries are.
        if self.written > bytes_max && self.buffered.is_empty() {
            self.rotate()?;
        }
        let Some(newest) = self.closed.iter().rfind(|closed| closed.bytes > bytes_max) else { return Ok(false) };
        self.release(newest.last.min(applied))?;
        Ok(true)
    }

    /// The segments.
    pub fn segments(&mut self) -> &mut S {
        &mut self.segments
    }

    /// The segments, of a log that isn't used any more.
    pub fn into_segments(self) -> S {
        self.segments
    }
}

/// Index and term of a log's last entry.
fn end(log: &Log) -> (u64, u64) {
    let index = raft::Storage::last_index(log).unwrap_or(0);
    (index, raft::Storage::term(log, index).unwrap_or(0))
}

/// Whether an entry's data is the last field of its message: any other is empty, as in all entries that raft makes.
fn ends_with_data(entry: &Entry) -> bool {
    !entry.data.is_empty() && entry.context.is_empty() && !entry.sync_log
}

fn push_message(buffer: &mut Vec<u8>, kind: u8, message: &impl protobuf::Message) {
    let begin = frame::begin_record(buffer, kind);
    // Encoding to memory fails only for unset required fields, which proto3 doesn't have.
    let _ = message.write_to_vec(buffer);
    frame::end_record(buffer, begin);
}

/// Reads a segment's records (F1).
fn read_segment<S: Segments>(segments: &mut S, number: u64, newest: bool) -> Result<Vec<(u8, Vec<u8>)>, S::Error> {
    let bytes = segments.read(number)?;
    let (records, fault) = frame::read(number, &bytes);
    let Some(fault) = fault else { return Ok(records) };
    if !newest || !fault.torn {
        return Err(segments.damaged(Damage { segment: number, offset: fault.offset, why: fault.why }));
    }
    segments.cut(number, fault.offset)?;
    Ok(records)
}
