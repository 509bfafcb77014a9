//! Linearizable reads: an index from the leader, then the wait until the state has applied it.
//!
//! To confirm is to say "I know no later term", after the reader has come. A follower says so by asking in its term. Among three
//! voters it and the leader are a majority: its readers wait for one way there and back, and nobody else is asked.
//!
//! Invariant
//!   R1  A reader is answered only after the state has applied an index that a majority confirmed after he asked.
//! Source: Raft thesis §6.4.

use raft::ReadState;
use raft::eraftpb::{Message, MessageType};

use super::{Replica, Step};

/// Ticks after which a read that got no index is asked for again.
const RETRY_TICKS: u64 = 5;

/// Peers' requests that wait for a round; a peer has one on its way at a time.
const FROM_PEERS_MAX: usize = 256;

/// Rounds that wait for the state. If they are more it may hang, and those who have given up are looked for.
const CONFIRMED_USUAL: usize = 64;

/// Reads on their way: all that wait share one round, on a leader with the readers of its peers.
#[derive(Debug, Clone)]
pub struct Reads<R> {
    waiting: Vec<R>,
    /// What peers ask this member for, as the leader, while it asks them whether it still is.
    from_peers: Vec<Message>,
    /// The context that was asked for, by whom, and since which tick.
    asked: Option<(Vec<u8>, Vec<R>, u64)>,
    /// Confirmed at an index that the state hasn't applied yet.
    confirmed: Vec<(u64, Vec<R>)>,
}

impl<R> Default for Reads<R> {
    fn default() -> Self {
        Self { waiting: Vec::new(), from_peers: Vec::new(), asked: None, confirmed: Vec::new() }
    }
}

impl<R> Reads<R> {
    /// Somebody wants to read.
    pub fn wait(&mut self, reader: R) {
        self.waiting.push(reader);
    }

    /// Adds a peer's request to the leader that this member is, if others must be asked; gives any other message back.
    pub fn take(&mut self, replica: &Replica, message: Message) -> Option<Message> {
        if message.msg_type != MessageType::MsgReadIndex || !replica.is_leader() || replica.is_confirmed(&message) {
            return Some(message);
        }
        // One too many is lost as on its way.
        if self.from_peers.len() < FROM_PEERS_MAX {
            self.from_peers.push(message);
        }
        None
    }

    /// Asks for an index for those who wait and are still `wanted`, if none is asked for already. A leader has one round at a
    /// time: its peers answer it once for all members' readers.
    pub fn ask(&mut self, tick: u64, replica: &mut Replica, mut wanted: impl FnMut(&R) -> bool) {
        self.waiting.retain(&mut wanted);
        if self.confirmed.len() > CONFIRMED_USUAL {
            self.confirmed.iter_mut().for_each(|(_, readers)| readers.retain(&mut wanted));
            self.confirmed.retain(|(_, readers)| !readers.is_empty());
        }
        if replica.is_leader() && replica.confirms_reads() {
            return;
        }
        self.from_peers.drain(..).for_each(|message| replica.receive(message));
        if !replica.indexes_reads() {
            // Asked now, it would be lost; the leader's first commit comes by here.
            return;
        }
        if self.asked.is_none() && !self.waiting.is_empty() {
            self.asked = Some((replica.read_index(), std::mem::take(&mut self.waiting), tick));
        }
    }

    /// Whether [`Reads::ask`] would ask: somebody came while an index was on its way to others. Nothing else may happen that
    /// would bring the owner back to it.
    #[must_use]
    pub fn is_due(&self, replica: &Replica) -> bool {
        let own = self.asked.is_none() && !self.waiting.is_empty() && replica.indexes_reads();
        (own || !self.from_peers.is_empty()) && !(replica.is_leader() && replica.confirms_reads())
    }

    /// Another leads, or nobody. What the one before was asked may be lost, and what it pledged may never be committed.
    pub fn leader_changed(&mut self, committed: u64) {
        self.ask_again();
        self.waiting
            .extend(self.confirmed.extract_if(.., |(index, _)| *index > committed).flat_map(|(_, readers)| readers));
    }

    fn ask_again(&mut self) {
        if let Some((_, readers, _)) = self.asked.take() {
            self.waiting.extend(readers);
        }
    }

    /// Time passes; whether somebody waits for too long, and is asked for again.
    pub fn retry(&mut self, tick: u64) -> bool {
        let late = match &self.asked {
            Some((_, _, since)) => tick - since >= RETRY_TICKS,
            // Held back for want of a leader who can answer.
            None => !self.waiting.is_empty() && tick.is_multiple_of(RETRY_TICKS),
        };
        if late {
            self.ask_again();
        }
        late
    }

    /// The leader confirmed indexes.
    pub fn confirm(&mut self, reads: &[ReadState]) {
        for read in reads {
            if let Some((_, readers, _)) = self.asked.take_if(|(context, ..)| *context == read.request_ctx) {
                self.confirmed.push((read.index, readers));
            }
        }
    }

    /// Whether somebody may read once the state has applied more.
    #[must_use]
    pub fn wait_for_state(&self) -> bool {
        !self.confirmed.is_empty()
    }

    /// Those who may read now (R1).
    pub fn ready(&mut self, applied: u64) -> Vec<R> {
        self.confirmed.extract_if(.., |(index, _)| *index <= applied).flat_map(|(_, readers)| readers).collect()
    }
}

impl Replica {
    /// A request for an index says in which term it is made, and promises nothing of the log: it doesn't wait for entries
    /// that are being written.
    pub(super) fn hasten_read_requests(&self, step: &mut Step) {
        let requests = step.after.extract_if(.., |message| message.msg_type == MessageType::MsgReadIndex);
        step.now.extend(requests.map(|request| Message { term: self.term(), ..request }));
    }

    /// Whether it is a request for an index to this leader, which its sender and this member are enough to confirm (R1).
    pub(super) fn is_confirmed(&self, message: &Message) -> bool {
        message.msg_type == MessageType::MsgReadIndex
            && message.term == self.term()
            && self.is_leader()
            && self.indexes_reads()
            && self.is_majority_with(message.from)
    }

    /// Gives such a request its index.
    pub(super) fn answer_confirmed(&mut self, request: Message) {
        let (from, to, index) = (self.id(), request.from, self.pledged());
        self.node.raft.msgs.push(Message { msg_type: MessageType::MsgReadIndexResp, from, to, index, ..request });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn asked(readers: Vec<u8>) -> Reads<u8> {
        Reads { asked: Some((b"context".to_vec(), readers, 10)), ..Reads::default() }
    }

    fn confirmation(context: &[u8], index: u64) -> ReadState {
        ReadState { index, request_ctx: context.to_vec() }
    }

    /// R1.
    #[test]
    fn readers_wait_for_their_own_index_and_for_the_state() {
        let mut reads = asked(vec![1, 2]);
        reads.wait(3);
        reads.confirm(&[confirmation(b"another", 4)]);
        assert!(reads.ready(9).is_empty(), "confirmed for somebody else");
        reads.confirm(&[confirmation(b"context", 7)]);
        assert!(reads.ready(6).is_empty() && reads.wait_for_state());
        assert_eq!(reads.ready(7), [1, 2]);
        assert!(!reads.wait_for_state());
        assert!(reads.ready(7).is_empty(), "once");
    }

    #[test]
    fn nobody_waits_for_an_index_that_a_new_leader_may_never_reach() {
        let mut reads = Reads { confirmed: vec![(7, vec![1]), (8, vec![2])], ..asked(vec![3]) };
        reads.leader_changed(7);
        assert_eq!((reads.ready(9), reads.waiting), (vec![1], vec![3, 2]));
    }

    #[test]
    fn what_gets_no_index_is_asked_for_again() {
        let mut reads = asked(vec![1]);
        assert!(!reads.retry(14));
        assert!(reads.retry(15));
        reads.confirm(&[confirmation(b"context", 7)]);
        assert_eq!((reads.ready(9), reads.waiting), (vec![], vec![1]), "a late answer is to nobody");
    }
}
