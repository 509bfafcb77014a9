//! Among three voters a follower needn't wait to be told of a commit.
//!
//! Problem. A follower that has synced an entry tells its leader, and waits to hear that it is committed: there and back, before its
//!          clients are answered and its watchers told.
//! Idea.    It and the leader are a majority. So a leader that has synced entries first says at once what it would say upon the
//!          answer: that they are committed. This is its *pledge*. The follower is as in plain Raft: it applies nothing (A2), and
//!          tells no peer of a commit (A1), before the entries are on its own disk. By then it is true.
//!
//! Until then nobody can win who lacks them, for he needs the vote of one of the two. If the follower crashes it forgets the pledge
//! with the entries, behind which it is written.
//!
//! Invariants
//!   L1  What is pledged is of the leader's term, on its disk, and behind no change of members that it hasn't applied.
//!   L2  It is pledged only to who is a majority with the leader.
//!   L3  A client may know of it before the leader does: a read's index is no less than what was pledged when it was asked for.
//! Checked by: tests/pledge.rs; `models check replica`, with a seeded bug for L1 and L3; `models validate trace`.
//! Source: Raft thesis §3.6.2, what "committed" means; Lamport, "Paxos Made Simple" §2.3, learners who hear from acceptors.

use raft::ProgressState;
use raft::eraftpb::{Message, MessageType};

use super::{Replica, is_notice};

impl Replica {
    /// As the leader: up to where any member may have applied entries.
    pub(super) fn pledged(&self) -> u64 {
        let (term, index) = self.pledge;
        self.committed().max(if self.is_leader() && term == self.term() { index } else { 0 })
    }

    /// Whether a peer and this member are a majority.
    pub(super) fn is_majority_with(&self, peer: u64) -> bool {
        self.node.raft.prs().has_quorum(&[self.id(), peer].into_iter().collect())
    }

    /// Pledges what has become durable, if all voters were sent it.
    pub(super) fn pledge_durable(&mut self) {
        let (raft, from, term) = (&self.node.raft, self.id(), self.term());
        let index = raft.raft_log.persisted;
        if !self.is_leader() || index <= self.pledged() || !self.indexes_reads() || raft.has_pending_conf() {
            return;
        }
        let peers = raft.prs().iter().filter(|(peer, _)| **peer != from && self.is_majority_with(**peer));
        let mut pledges = Vec::new();
        for (&to, progress) in peers {
            if progress.state != ProgressState::Replicate || progress.next_idx <= index {
                return;
            }
            let notice = Message { from, to, term, index, log_term: term, commit: index, ..Message::default() };
            pledges.push(Message { msg_type: MessageType::MsgAppend, ..notice });
        }
        if !pledges.is_empty() {
            self.pledge = (term, index);
            self.node.raft.msgs.append(&mut pledges);
        }
    }

    /// Takes back what raft-rs, which knows of no pledge, has just made beyond so many messages and needn't or mustn't send.
    pub(super) fn heed_pledge(&mut self, unsent: usize, has_committed: bool) {
        let (term, index) = self.pledge;
        if term != self.term() || self.node.raft.msgs.len() == unsent {
            return;
        }
        let mut made = self.node.raft.msgs.split_off(unsent);
        made.retain(|message| match message.msg_type {
            // L2: a learner would take it for committed. It asks again; that an entry's answer was lost is rare.
            MessageType::MsgReadIndexResp => message.index <= self.committed() || self.is_majority_with(message.to),
            // A pledge that was lost is made up for by the next heartbeat, as this would be.
            _ => !(has_committed && is_notice(message) && message.commit <= index && self.is_majority_with(message.to)),
        });
        self.node.raft.msgs.append(&mut made);
    }

    /// L3, of the reads that raft-rs has taken since it had so many.
    pub(super) fn raise_reads(&mut self, before: usize) {
        let (pledged, reads) = (self.pledged(), &mut self.node.raft.r.read_only);
        for context in reads.read_index_queue.iter().skip(before) {
            if let Some(read) = reads.pending_read_index.get_mut(context) {
                read.index = pledged;
            }
        }
    }
}
