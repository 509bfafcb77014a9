//! Proposals: what comes together goes into the log together.
//!
//! Each message between members costs about the same whatever is in it: encoding, a system call, waking threads, a step
//! of raft. A leader that is given its proposals one by one sends each to every follower in a message of its own. Given
//! together they are one message for each follower, and on a follower one message to the leader.
//!
//! Where many wait, each batch that goes before the last one is committed only makes both smaller: what comes is held
//! until then. Few don't wait for each other, nor anybody long, as for members that are far away.
//!
//! Who were answered together come back one by one, and their first few would have a batch to themselves. So behind many, a leader
//! also waits for half as many as lately went together: the other half can be answered meanwhile. It waits in proportion to what
//! the last batch took, so hardly at all where batches are cheap.

use std::time::Duration;

use bytes::Bytes;
use raft::eraftpb::{ConfChange, Entry, EntryType, Message, MessageType};

use super::Replica;
use crate::trace::{Cause, Mark};

/// Commands and bytes that go together; more go as another piece. raft cuts messages of appends by bytes itself.
const TOGETHER_MAX: usize = 1024;
/// See [`TOGETHER_MAX`].
const TOGETHER_BYTES_MAX: usize = 1 << 20;

/// Behind so many that went together others are held.
const MANY: usize = 4;
/// For no longer than this.
const HELD_MAX: Duration = Duration::from_millis(4);
/// Behind them a crowd is waited for until so many times as long has passed as they took.
const AWAITED_TIMES: u32 = 5;
/// And no longer than this; then it is forgotten.
const AWAITED_MAX: Duration = Duration::from_millis(10);
/// Fewer are no crowd.
const CROWD_MIN: usize = 2 * MANY;
/// Half of this is a batch whose own cost is small beside that of its commands.
const CROWD_MAX: usize = 256;
/// With each batch a crowd counts for one part in so many less.
const FADING: usize = 64;

/// Why a proposal didn't go into the log. It was certainly not made.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Nobody leads, or too much is waiting for commit.
    #[error("the proposal was dropped")]
    Dropped,
}

/// What has gathered to be proposed; `T` is how whoever waits is told that it was dropped.
#[derive(Debug)]
pub struct Proposals<T> {
    entries: Vec<Entry>,
    bytes: usize,
    /// Who waits for this member's own; whoever waits for what peers sent waits there.
    waiting: Vec<T>,
    /// How many went together last, and when.
    last: (usize, Duration),
    /// How long they took, once they are decided.
    took: Option<Duration>,
    /// The most that went together lately, times [`FADING`].
    crowd: usize,
}

impl<T> Default for Proposals<T> {
    fn default() -> Self {
        Self { entries: Vec::new(), bytes: 0, waiting: Vec::new(), last: (0, Duration::ZERO), took: None, crowd: 0 }
    }
}

impl<T> Proposals<T> {
    /// Adds a command.
    pub fn add(&mut self, command: Bytes, waiting: T) {
        self.bytes += command.len();
        self.entries.push(Entry { data: command, ..Entry::default() });
        self.waiting.push(waiting);
    }

    /// Adds what a peer sends to the leader that this member is; gives any other message back.
    pub fn take(&mut self, replica: &Replica, mut message: Message) -> Option<Message> {
        if message.msg_type != MessageType::MsgPropose || !replica.is_leader() {
            return Some(message);
        }
        let entries = message.take_entries().into_iter();
        // Changes of members are proposed by leaders alone; an empty entry is what a term begins with.
        for entry in entries.filter(|entry| entry.get_entry_type() == EntryType::EntryNormal && !entry.data.is_empty())
        {
            self.bytes += entry.data.len();
            self.entries.push(entry);
        }
        None
    }

    /// Whether as much has gathered as goes together.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.entries.len() >= TOGETHER_MAX || self.bytes >= TOGETHER_BYTES_MAX
    }

    /// Whether nothing has gathered.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Who waits for what has gathered.
    #[must_use]
    pub fn waiting(&self) -> &[T] {
        &self.waiting
    }

    /// Notes when what went last is decided; to be called after inputs.
    pub fn observe(&mut self, replica: &Replica, now: Duration) {
        if self.took.is_none() && replica.is_all_decided() {
            self.took = Some(now.saturating_sub(self.last.1));
        }
    }

    /// For how long behind the last batch a crowd is waited for.
    fn patience(&self) -> Duration {
        self.took.map_or(AWAITED_MAX, |took| AWAITED_MAX.min(took * AWAITED_TIMES))
    }

    /// Until when what has gathered is held, for what the leader proposed before it or for more; `None` if it isn't.
    #[must_use]
    pub fn held_until(&self, replica: &Replica, now: Duration) -> Option<Duration> {
        let (many, since) = self.last;
        if self.is_empty() || many < MANY || !replica.is_leader() {
            return None;
        }
        let crowd = self.crowd / FADING;
        let are_more_due = crowd >= CROWD_MIN && 2 * self.entries.len() < crowd;
        // A member that is alone pays little for a batch.
        let patience = if are_more_due && !replica.node.raft.prs().is_singleton() {
            self.patience()
        } else if !replica.is_all_decided() {
            HELD_MAX
        } else {
            return None;
        };
        Some(since + patience).filter(|until| now < *until)
    }

    /// Proposes all that has gathered; returns who is to be told that it was dropped. What peers sent and is dropped is
    /// lost as on its way. `now` is of any clock that goes forward.
    #[must_use]
    pub fn propose(&mut self, replica: &mut Replica, now: Duration) -> Vec<T> {
        if self.is_empty() {
            return Vec::new();
        }
        let remembered = if now < self.last.1 + AWAITED_MAX { self.crowd - self.crowd / FADING } else { 0 };
        self.crowd = remembered.max(self.entries.len().min(CROWD_MAX) * FADING);
        (self.last, self.took) = ((self.entries.len(), now), None);
        let (entries, waiting) = (std::mem::take(&mut self.entries), std::mem::take(&mut self.waiting));
        self.bytes = 0;
        if replica.propose_entries(entries).is_ok() { Vec::new() } else { waiting }
    }
}

impl Replica {
    fn is_all_decided(&self) -> bool {
        self.committed() >= self.node.raft.raft_log.last_index()
    }

    /// Puts a command into the log, or on its way to the leader's.
    ///
    /// # Errors
    /// [`ProposeError::Dropped`]: nobody leads or the log is full of uncommitted entries.
    pub fn propose(&mut self, command: Vec<u8>) -> Result<(), ProposeError> {
        self.propose_entries(vec![Entry { data: command.into(), ..Entry::default() }])
    }

    /// Puts entries into the log, or on their way to the leader's: all or none.
    fn propose_entries(&mut self, entries: Vec<Entry>) -> Result<(), ProposeError> {
        if self.is_leader() && super::surplus::is_full(self) {
            return Err(ProposeError::Dropped);
        }
        let marks = self
            .is_recorded()
            .then(|| entries.iter().map(|entry| Mark::new(0, EntryType::EntryNormal, &entry.data, &[])).collect());
        let message = Message {
            msg_type: MessageType::MsgPropose,
            from: self.id(),
            entries: entries.into(),
            ..Message::default()
        };
        self.node.step(message).map_err(|_| ProposeError::Dropped)?;
        if let Some(marks) = marks {
            self.note_change(|| Cause::Propose(marks));
        }
        Ok(())
    }

    /// Puts a change of members into the log, as the leader. Its context is the command it goes with.
    ///
    /// # Errors
    /// [`ProposeError::Dropped`]: this member doesn't lead, or an earlier change isn't applied yet.
    pub fn propose_members(&mut self, change: &ConfChange) -> Result<(), ProposeError> {
        // raft-rs would put an empty entry into its place without a word.
        if !self.is_leader() || self.node.raft.has_pending_conf() {
            return Err(ProposeError::Dropped);
        }
        self.node.propose_conf_change(Vec::new(), change.clone()).map_err(|_| ProposeError::Dropped)?;
        self.note_change(|| Cause::Propose(vec![Mark::from(change)]));
        Ok(())
    }
}
