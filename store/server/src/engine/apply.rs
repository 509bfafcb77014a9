//! The state thread: applies committed entries, answers who waits, tells watchers.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender};
use std::time::{Duration, Instant};

use raft::eraftpb::Entry;
use store_core::auth::TokenChange;
use store_core::errors::RequestError;
use store_core::mvcc::Answer;

use super::collector::{self, Collector};
use super::flush::Flushes;
use super::{Copied, Engine, Input};
use crate::metrics::Metrics;
use crate::state::{Done, Received, Seldom, StateError};

/// What the state thread is given.
pub(super) enum ToState {
    /// Committed entries, in order.
    Apply(Vec<Entry>),
    /// Replace the state; tell when it is durable.
    Install { received: Box<Received>, index: u64, done: SyncSender<()> },
    /// Somebody wants a copy of the state.
    Copy(tokio::sync::oneshot::Sender<Result<Arc<Copied>, RequestError>>),
    /// A peer needs a copy of the state.
    Build,
    /// Collect, and flush then, though nothing was compacted.
    Collect,
}

/// Entries and about as many bytes that are applied together: readers wait for so long.
const TOGETHER_ENTRIES: usize = 64;
const TOGETHER_BYTES: usize = 1 << 20;
/// A batch that takes longer to apply is counted as slow, as in etcd.
const SLOW_APPLY: Duration = Duration::from_millis(100);

pub(super) fn run(engine: &Arc<Engine>, inbox: &Receiver<ToState>, flushes: Flushes) {
    if let Err(error) = work(engine, inbox, flushes) {
        engine.tell(match error {
            StateError::Diverged => Input::Diverged,
            error => Input::failed(&error),
        });
    }
    // A clean end: what was applied needs no replay at the next start.
    if let Err(error) = engine.state.flush() {
        tracing::warn!(%error, "flushing the state at the end");
    }
}

fn work(engine: &Arc<Engine>, inbox: &Receiver<ToState>, mut flushes: Flushes) -> Result<(), StateError> {
    let mut collector = Collector::new();
    loop {
        let next = match () {
            () if collector.is_due() => Err(RecvTimeoutError::Timeout),
            () if collector.has_work() => inbox.recv_timeout(collector::PAUSE),
            () => inbox.recv().map_err(RecvTimeoutError::from),
        };
        let next = match next {
            Ok(next) => next,
            Err(RecvTimeoutError::Timeout) => {
                collector.take_turn(engine, &flushes)?;
                continue;
            }
            Err(RecvTimeoutError::Disconnected) => return Ok(()),
        };
        match next {
            ToState::Apply(list) => {
                let (last, begun) = (list.last().map(|e| e.index), Instant::now());
                for some in together(&list) {
                    let bytes = bytes_of(some);
                    flushes.count(some.len(), bytes);
                    let changes = apply(engine, some, &mut collector)?;
                    collector.keep_up(engine, &flushes, bytes, changes)?;
                }
                if begun.elapsed() > SLOW_APPLY {
                    engine.metrics.slow_applies.inc();
                }
                if let Some(index) = last {
                    // Either the owner finds it stored, or it is seen here that the owner wants to know.
                    engine.applied.store(index, Ordering::SeqCst);
                    if engine.applied_wanted.load(Ordering::SeqCst) {
                        engine.tell(Input::Applied { index });
                    }
                    engine.watch_space();
                    // Transactions that fail fill segments too, which no quota sees and no compaction may come for.
                    if flushes.ask(index) && engine.state.has_sparse_segment() {
                        collector.resume();
                    }
                }
            }
            ToState::Install { received, index, done } => {
                engine.state.install(*received)?;
                engine.applied.store(index, Ordering::SeqCst);
                let revision = engine.state.revision();
                engine.restart_ring(revision);
                // raft took the configuration from the snapshot itself.
                engine.tell(Input::Members { change: None, members: Box::new(engine.state.members()) });
                // Whose password changed in between isn't known, so no token is good any more.
                engine.change_tokens(TokenChange::AllGone);
                collector = Collector::new();
                // The owner waits for this; it ends only with the member.
                let _ = done.send(());
            }
            ToState::Collect => collector.resume(),
            ToState::Build => {
                engine.tell(Input::Copied(copy(engine)?));
            }
            ToState::Copy(reply) => {
                let copied = copy(engine).map_err(|error| {
                    // A full disk, say: that backup fails, the member goes on.
                    tracing::warn!(%error, "copying the state for a backup");
                    RequestError::CopyFailed
                });
                // Whoever wanted it may have gone; the copy goes with it.
                let _ = reply.send(copied);
            }
        }
    }
}

fn count(metrics: &Metrics, done: &Done) {
    match &done.answer {
        Ok(Answer::Put(_)) => metrics.puts.inc(),
        Ok(Answer::DeleteRange(_)) => metrics.deletes.inc(),
        Ok(Answer::Txn(_)) => metrics.txns.inc(),
        _ => 0,
    };
}

fn copy(engine: &Arc<Engine>) -> Result<Arc<Copied>, StateError> {
    let number = engine.next_copy.fetch_add(1, Ordering::Relaxed);
    Ok(Arc::new(Copied::of(&engine.state, &engine.copies, number)?))
}

fn bytes_of(entries: &[Entry]) -> usize {
    entries.iter().map(|entry| entry.data.len()).sum()
}

/// Parts of a list, each to be applied together.
fn together(mut list: &[Entry]) -> impl Iterator<Item = &[Entry]> {
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let fits = |entry: &&Entry| {
            bytes += entry.data.len();
            bytes <= TOGETHER_BYTES
        };
        // One that is larger goes alone.
        let count = list.iter().take(TOGETHER_ENTRIES).take_while(fits).count().max(1);
        let (some, rest) = list.split_at_checked(count)?;
        list = rest;
        Some(some)
    })
}

/// Applies entries, tells watchers, then answers; returns how many changes of keys they made.
fn apply(engine: &Arc<Engine>, entries: &[Entry], collector: &mut Collector) -> Result<usize, StateError> {
    let begun = Instant::now();
    let (mut changes, mut answers) = (Vec::with_capacity(entries.len()), Vec::with_capacity(entries.len()));
    let mut revision = 0;
    let mut all = engine.state.apply(entries, engine.own_requests())?;
    let mut must_last = false;
    for seldom in all.iter_mut().filter_map(|applied| applied.done.as_mut()?.seldom.as_mut()) {
        // At once: a token that is void would pass for one of the new users and roles.
        if let Some(change) = seldom.tokens.take().filter(|change| !engine.is_replayed(change, entries)) {
            engine.change_tokens(change);
        }
        must_last |= seldom.members.is_some() || seldom.changes_rights;
    }
    if must_last {
        engine.state.flush()?; // E4
    }
    for applied in all {
        engine.vote(applied.index, applied.hash);
        let Some(mut done) = applied.done else { continue };
        if let Ok(Answer::Voted(wrong)) = &done.answer {
            engine.judge(wrong)?;
        }
        count(&engine.metrics, &done);
        if let Some(seldom) = done.seldom.take() {
            if let Some(from_to) = seldom.compacted {
                collector.compacted(from_to);
            }
            tell(engine, applied.index, *seldom);
        }
        changes.append(&mut done.changes);
        revision = done.revision;
        answers.push((done.request_id, done.answer.map(|answer| (answer, done.revision))));
    }
    let changed = changes.len();
    if changed > 0 {
        engine.publish(changes, revision);
    }
    // Taken out by this thread: when the owner hears that a new leader's entry is applied, it gives up who is still there.
    let applying = begun.elapsed();
    let waiter = |(request_id, outcome)| Some((engine.waiting.take(request_id)?, Some((outcome, applying))));
    engine.answer(answers.into_iter().filter_map(waiter).collect());
    Ok(changed)
}

/// Tells the owner what a command changed for it.
fn tell(engine: &Engine, index: u64, done: Seldom) {
    let Seldom { granted, ended, spared, checkpoints, members, conf_change, .. } = done;
    engine.metrics.leases_granted.inc_by(granted.len() as u64);
    engine.metrics.leases_ended.inc_by(ended.len() as u64);
    if !(granted.is_empty() && ended.is_empty() && checkpoints.is_empty()) {
        engine.tell(Input::Leases { granted, ended, checkpoints });
    }
    if !spared.is_empty() {
        engine.tell(Input::Spared(spared));
    }
    if let Some(members) = members {
        let change = conf_change.map(|change| (index, Box::new(change)));
        engine.tell(Input::Members { change, members: Box::new(members) });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_is_applied_in_parts_of_bounded_size() {
        let entry = |bytes: usize| Entry { data: vec![0; bytes].into(), ..Entry::default() };
        let counts = |list: &[Entry]| together(list).map(<[Entry]>::len).collect::<Vec<_>>();
        assert_eq!(counts(&[]), [0; 0]);
        assert_eq!(counts(&vec![entry(100); 2 * TOGETHER_ENTRIES + 1]), [TOGETHER_ENTRIES, TOGETHER_ENTRIES, 1]);
        let (half, large) = (TOGETHER_BYTES / 2, TOGETHER_BYTES + 1);
        assert_eq!(counts(&[entry(half), entry(half), entry(half), entry(large), entry(1)]), [2, 1, 1, 1]);
    }
}
