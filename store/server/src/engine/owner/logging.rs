//! What the owner gives the log's thread, and what may wait.
//!
//! A commit needs no sync of its own: it goes with the next entries. If none come it is synced all the same, or a member that is killed
//! hours later would begin without the last writes that it acknowledged, and give a backup that lacks them.

use std::sync::mpsc::sync_channel;

use raft::eraftpb::Message;
use store_core::replica::Persist;
use store_core::trace::Event;

use super::{Input, Owner, ToLog, ToState};

/// Ticks for which a commit waits for entries to go with.
const COMMIT_WAITS_TICKS: u64 = 2;

impl Owner {
    /// Has a step written, and `after` sent then; `false` if the member ends.
    pub(super) fn log(&mut self, number: u64, mut persist: Persist, after: Vec<Message>) -> bool {
        if !persist.sync && persist.snapshot.is_none() && !self.disk.is_busy() {
            // All before it is on disk, and it may wait: the log's thread needn't wake for it.
            if !self.write_trace([Event::Durable { step: number }]) {
                return false;
            }
            if persist.hard_state.is_some() {
                self.behind_since = Some(self.ticks);
            }
            self.send(after);
            self.replica.persisted(number);
            return true;
        }
        if self.behind_since.is_some() {
            persist.hard_state.get_or_insert_with(|| self.hard_state.clone());
        }
        self.behind_since = (!persist.sync && persist.hard_state.is_some()).then_some(self.ticks);
        self.disk.handed_out(self.ticks, number);
        let order = match &persist.snapshot {
            None => ToLog::Step { number, persist, after },
            Some(snapshot) => {
                let metadata = snapshot.get_metadata();
                let (index, term) = (metadata.index, metadata.term);
                // It is loaded already: the owner waits for little more than a rename.
                let (done, finished) = sync_channel(1);
                let Some(received) = self.received.take() else {
                    self.engine.tell(Input::Failed("a snapshot was taken whose files never came".to_owned()));
                    return false;
                };
                self.to_state.give(ToState::Install { received, index, done });
                self.to_state.flush();
                if finished.recv().is_err() {
                    return false;
                }
                ToLog::Reset { number, index, term, hard_state: self.hard_state.clone(), after }
            }
        };
        // A thread that has ended told so by `Failed`, which is on its way.
        let _ = self.to_log.send(order);
        true
    }

    /// Has a commit synced that no entries have followed.
    pub(super) fn log_last_commit(&mut self) {
        let is_due = |since: &mut u64| self.ticks - *since >= COMMIT_WAITS_TICKS && !self.disk.is_busy();
        if self.behind_since.take_if(is_due).is_some() {
            // As above.
            let _ = self.to_log.send(ToLog::Commit(self.hard_state.clone()));
        }
    }
}
