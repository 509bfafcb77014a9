//! The log thread: writes what steps ask for, one sync for all that gathered.

use std::sync::Arc;
use std::sync::mpsc::Receiver;
use std::time::Instant;

use raft::eraftpb::{HardState, Message};
use store_core::replica::Persist;
use store_core::trace::Event;

use super::{Engine, Input};
use crate::trace::TraceError;
use crate::wal::{Wal, WalError, segment_bytes};

/// What the log thread is given.
pub(super) enum ToLog {
    /// Write, then release the messages that depend on it: they are the owner's again.
    Step { number: u64, persist: Persist, after: Vec<Message> },
    /// Begin anew behind an installed snapshot, then go on as with a step.
    Reset { number: u64, index: u64, term: u64, hard_state: HardState, after: Vec<Message> },
    /// Sync a commit that nobody waits for.
    Commit(HardState),
    /// Entries up to `flushed` are durably applied, and no peer needs those up to `unneeded`.
    Release { unneeded: u64, flushed: u64 },
}

/// Why what steps ask for isn't durable.
#[derive(Debug, thiserror::Error)]
enum PersistError {
    #[error(transparent)]
    Wal(#[from] WalError),
    #[error("{0}: {source}", source = .0.source)]
    Trace(#[from] TraceError),
}

/// Steps that one sync covers at most.
const BATCH_STEPS_MAX: usize = 1024;
/// And about so many bytes of entries. They are one frame, and one of a gigabyte would be taken for damage when it is read.
const BATCH_BYTES_MAX: usize = 64 << 20;

impl ToLog {
    fn bytes(&self) -> usize {
        let Self::Step { persist, .. } = self else { return 0 };
        persist.entries.iter().map(|entry| entry.data.len()).sum()
    }
}

pub(super) fn run(engine: &Arc<Engine>, mut wal: Wal, inbox: &Receiver<ToLog>) {
    while let Ok(first) = inbox.recv() {
        let batch = gather(first, inbox);
        if let Err(error) = write(engine, &mut wal, batch) {
            // E3: nothing that this batch would have acknowledged leaves.
            engine.tell(Input::failed(&error));
            return;
        }
    }
}

/// An order, and those that wait behind it.
fn gather(first: ToLog, inbox: &Receiver<ToLog>) -> Vec<ToLog> {
    let (mut bytes, mut batch) = (first.bytes(), vec![first]);
    while batch.len() < BATCH_STEPS_MAX
        && bytes < BATCH_BYTES_MAX
        && let Ok(next) = inbox.try_recv()
    {
        bytes += next.bytes();
        batch.push(next);
    }
    batch
}

fn write(engine: &Arc<Engine>, wal: &mut Wal, batch: Vec<ToLog>) -> Result<(), PersistError> {
    let (mut sync, mut last, mut released) = (false, None, Vec::new());
    let mut release = None;
    wal.set_segment_bytes(segment_bytes(engine.state.live_bytes()));
    for item in batch {
        match item {
            ToLog::Step { number, persist, after } => {
                wal.push(&persist.entries, persist.hard_state.as_ref());
                sync |= persist.sync;
                last = Some(number);
                released.extend(after);
            }
            ToLog::Reset { number, index, term, hard_state, after } => {
                wal.reset(index, term, &hard_state)?;
                last = Some(number);
                released.extend(after);
            }
            ToLog::Commit(hard_state) => {
                wal.push(&[], Some(&hard_state));
                sync = true;
            }
            ToLog::Release { unneeded, flushed } => release = Some((unneeded, flushed)),
        }
    }
    if sync || last.is_some() {
        let begun = Instant::now();
        let placed = wal.flush(sync)?;
        // Before the owner has them applied.
        engine.state.placed(placed);
        if sync {
            engine.metrics.log_sync.observe(begun.elapsed().as_secs_f64());
        }
    }
    if let (Some(trace), Some(step)) = (&engine.trace, last) {
        trace.write([Event::Durable { step }])?;
    }
    if let Some(step) = last {
        engine.tell(Input::Persisted { step, after: released });
    }
    if let Some((unneeded, flushed)) = release {
        wal.release(unneeded)?;
        if wal.shed(flushed)? {
            engine.tell(Input::Shedding);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use raft::eraftpb::Entry;

    use super::*;

    #[test]
    fn what_gathers_behind_a_disk_that_stalls_is_written_in_parts() {
        let entry = Entry { data: vec![0; BATCH_BYTES_MAX / 4].into(), ..Entry::default() };
        let persist = Persist { entries: vec![entry], ..Persist::default() };
        let step = |number| ToLog::Step { number, persist: persist.clone(), after: Vec::new() };
        let (orders, inbox) = std::sync::mpsc::channel();
        (1..100).for_each(|number| orders.send(step(number)).expect("open"));
        assert_eq!(gather(step(0), &inbox).len(), 4);
    }
}
