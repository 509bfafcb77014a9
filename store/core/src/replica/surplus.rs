//! Messages that a member is better off without. They are lost as on their way, which Raft bears.
//!
//! Problem. raft-rs sends a peer whose appends are unanswered another for each answer to a heartbeat, and each round of reads is a
//!          heartbeat: one that has slept for seconds owes thousands of answers, and was sent the same megabyte for each.
//!          And nothing in Raft holds entries back from a member whose log goes on while its state stands still.
//! Idea.    One such answer a tick is enough. Who takes no more entries is behind as one whose log is slow, which leaders know.

use raft::eraftpb::{Message, MessageType};

use super::Replica;

/// Far above what is kept for peers, or may be undecided: only a state that doesn't keep up lets the log come here.
const LOG_BYTES_MAX: u64 = 1 << 30;

/// Tells such messages from others.
#[derive(Debug, Clone, Default)]
pub struct Surplus {
    /// Peers of whom one such heartbeat, or answer to one, was taken since the last tick.
    heard: Vec<u64>,
}

impl Surplus {
    /// A tick has passed.
    pub fn tick(&mut self) {
        self.heard.clear();
    }

    /// Whether a message is to be dropped; if not, it is taken to be received.
    pub fn drops(&mut self, replica: &Replica, message: &Message) -> bool {
        let is_rationed = match message.msg_type {
            MessageType::MsgAppend | MessageType::MsgPropose => return is_full(replica) && !message.entries.is_empty(),
            // Each answer would bring the entries again that were dropped.
            MessageType::MsgHeartbeat => is_full(replica),
            MessageType::MsgHeartbeatResponse => only_prods(replica, message),
            _ => false,
        };
        let is_again = is_rationed && self.heard.contains(&message.from);
        self.heard.extend((is_rationed && !is_again).then_some(message.from));
        is_again
    }
}

/// Whether a member takes no more entries.
pub(super) fn is_full(replica: &Replica) -> bool {
    replica.log().bytes() > LOG_BYTES_MAX
}

/// Whether it answers a heartbeat that no read waits for, from a peer whose appends are unanswered.
fn only_prods(replica: &Replica, answer: &Message) -> bool {
    let raft = &replica.node.raft;
    replica.is_leader()
        && answer.term == replica.term()
        && raft.prs().get(answer.from).is_some_and(raft::Progress::is_paused)
        && !raft.read_only.pending_read_index.contains_key(&answer.context[..])
}
