//! When the owner proposes what has gathered, and which leader it has gone to.

use std::time::Duration;

use prost::Message as _;
use raft::eraftpb::ConfChange;
use store_core::wire::{Command, command::Request};

use super::Owner;

impl Owner {
    pub(super) fn propose_if_full(&mut self) {
        if self.proposals.is_full() {
            self.propose_gathered();
        }
    }

    /// While the disk is at work what comes gathers, to be sent and written together.
    pub(super) fn may_propose(&self) -> bool {
        !self.proposals.is_empty() && !self.disk.is_busy() && self.held_until().is_none()
    }

    pub(super) fn held_until(&self) -> Option<Duration> {
        self.proposals.held_until(&self.replica, self.begun.elapsed())
    }

    pub(super) fn propose_gathered(&mut self) {
        self.note_reign();
        self.engine.waiting.proposed(self.proposals.waiting().iter().flatten().copied());
        let dropped = self.proposals.propose(&mut self.replica, self.begun.elapsed());
        dropped.into_iter().flatten().for_each(|request_id| self.engine.dropped(request_id));
    }

    pub(super) fn propose_members(&mut self, change: &ConfChange, request_id: u64) {
        self.note_reign();
        self.engine.waiting.proposed([request_id]);
        if self.replica.propose_members(change).is_err() {
            self.engine.dropped(request_id);
        }
    }

    /// Notes it if another leads, or nobody: what was proposed before may be lost or made. raft forwards to a new leader
    /// as soon as it has heard of him, which is before a step tells of him.
    pub(super) fn note_reign(&mut self) {
        let (leader, term) = (self.replica.leader(), self.replica.term());
        if std::mem::replace(&mut self.reign, (leader, term)) != (leader, term) {
            self.engine.waiting.leader_changed();
            self.undecided = (leader != 0).then_some(term);
        }
    }

    /// With a new leader's first entry all is decided that was in the logs of leaders before it: the rest isn't waited for.
    pub(super) fn decide_older(&mut self) {
        if self.undecided.take_if(|term| *term <= self.replica.applied_term()).is_some() {
            self.engine.fail_older();
        }
    }

    /// Proposes what the leader decides by itself; `false` if it can't be made now.
    pub(super) fn propose(&mut self, request: Request) -> bool {
        let command = Command { request: Some(request), by_member: true, ..Command::default() };
        self.replica.propose(command.encode_to_vec()).is_ok()
    }
}
