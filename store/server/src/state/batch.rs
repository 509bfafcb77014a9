//! Entries that are applied together: one batch for RocksDB.

use bytes::Bytes;
use prost::Message as _;
use raft::eraftpb::{ConfChange, Entry};
use rocksdb::WriteBatch;
use store_core::auth::TokenChange;
use store_core::divergence::Hash;
use store_core::errors::RequestError;
use store_core::machine::{Machine, command};
use store_core::membership::Members;
use store_core::mvcc::{Answer, AnswerRoom, Change, Revision, Values, Writes};
use store_core::wal::Placed;
use store_core::wire::Command;
use store_core::wire::command::Request;

use super::StateError;
use super::disk::{ALARMS, AUTH, COMPACTED, Disk, LEASES, MEMBERS, META, Row, VOTES, lease_times, position};
use super::values::{Origin, Written};

/// Of keys and values in the answers of one batch, which are all in memory until it is written.
const ANSWERS_BYTES_MAX: usize = 512 << 20;
/// What an answer may hold whatever those before it took: a usual write doesn't suffer from its neighbours.
const ANSWER_BYTES_MIN: usize = 4 << 20;
/// What a usual command has beside its values, at most.
const COMMAND_BYTES: usize = 256;

/// What applying an entry did.
pub(crate) struct Applied {
    pub(crate) index: u64,
    /// The hash of all that was applied up to it.
    pub(crate) hash: Hash,
    /// What its command did; `None` if it holds none.
    pub(crate) done: Option<Done>,
}

/// What a command did.
pub(crate) struct Done {
    pub(crate) request_id: u64,
    /// Whole only if it is awaited.
    pub(crate) answer: Result<Answer, RequestError>,
    pub(crate) revision: i64,
    pub(crate) changes: Vec<Change>,
    /// What few commands do, apart: this is moved from thread to thread.
    pub(crate) seldom: Option<Box<Seldom>>,
}

/// What few commands do.
#[derive(Default)]
pub(crate) struct Seldom {
    pub(crate) granted: Vec<(i64, i64)>,
    pub(crate) ended: Vec<i64>,
    /// Leases that had expired, and whose end an alarm forbade.
    pub(crate) spared: Vec<i64>,
    pub(crate) checkpoints: Vec<(i64, i64)>,
    /// The members, if they changed.
    pub(crate) members: Option<Members>,
    /// The compacted revision before and after, if it moved.
    pub(crate) compacted: Option<(i64, i64)>,
    /// What raft must be told of it.
    pub(crate) conf_change: Option<ConfChange>,
    pub(crate) tokens: Option<TokenChange>,
    /// Whether users or roles changed, or whether they count.
    pub(crate) changes_rights: bool,
}

/// What is to be written, and the values in it, which commands behind may ask for.
pub(super) struct Batch<'a> {
    disk: &'a Disk,
    rows: Vec<Row>,
    /// What isn't about keys, if there is any.
    other: Option<WriteBatch>,
    /// Revisions ascend.
    values: Vec<(Revision, Bytes)>,
    /// What the rows keep in memory.
    bytes: usize,
    /// Where the entries are that are next, as far as it is known.
    places: std::vec::IntoIter<Option<Placed>>,
    log: Option<&'a Origin>,
    /// What is left of [`ANSWERS_BYTES_MAX`].
    answer_bytes: usize,
}

impl Values for Batch<'_> {
    fn value(&self, at: Revision) -> Result<Bytes, RequestError> {
        let place = self.values.binary_search_by_key(&at, |(written, _)| *written);
        place.map_or_else(|_| self.disk.value(at), |place| Ok(self.values[place].1.clone()))
    }
}

impl<'a> Batch<'a> {
    /// For entries that are applied next, in a log that values may stay in.
    pub(super) fn new(disk: &'a Disk, log: Option<&'a Origin>, entries: &[Entry]) -> Self {
        let places = log.map(|log| log.take(entries)).unwrap_or_default().into_iter();
        let values = Vec::with_capacity(entries.len());
        Self {
            disk,
            rows: Vec::with_capacity(entries.len()),
            other: None,
            values,
            bytes: 0,
            places,
            log,
            answer_bytes: ANSWERS_BYTES_MAX,
        }
    }

    /// Applies an entry to what is in memory; `is_awaited` is asked about its request's number.
    pub(super) fn apply(
        &mut self,
        machine: &mut Machine,
        entry: &Entry,
        is_awaited: impl Fn(u64) -> bool,
    ) -> Result<Applied, StateError> {
        let place = self.places.next().flatten();
        let read = command(entry).map_err(|_| StateError::Damaged("a command can't be read"))?;
        let Some((command, conf_change)) = read else {
            return Ok(Applied { index: entry.index, hash: machine.chain.hash(), done: None });
        };
        let compacted = machine.mvcc.compacted();
        let (mut writes, answer) = self.run(machine, entry.index, &command, is_awaited(command.request_id));
        if answer == Err(RequestError::Disk) {
            return Err(self.disk.why_no_value());
        }
        let written = self.log.zip(place).map(|(origin, place)| Written { origin, place, data: &entry.data });
        self.add(machine, &writes, written.as_ref());
        self.hold(&mut writes.changes, entry);
        // A change that was refused is none to raft either.
        let conf_change = conf_change.filter(|_| answer.is_ok());
        let changes_rights = !writes.auth.is_empty();
        let Writes { changes, granted, ended, checkpoints, members, tokens, .. } = writes;
        let spared = match (&command.request, &answer) {
            (Some(Request::LeaseRevoke(many)), Err(RequestError::Corrupt)) if command.by_member => many.ids.clone(),
            _ => Vec::new(),
        };
        let are_leases = !(granted.is_empty() && ended.is_empty() && spared.is_empty() && checkpoints.is_empty());
        let is_seldom =
            are_leases || changes_rights || members.is_some() || writes.compacted.is_some() || tokens.is_some();
        let seldom = || Seldom {
            conf_change,
            members: members.map(|_| machine.members.clone()),
            granted,
            ended,
            spared,
            checkpoints,
            compacted: writes.compacted.map(|to| (compacted, to)),
            tokens,
            changes_rights,
        };
        let done = Done {
            request_id: command.request_id,
            answer,
            revision: machine.mvcc.revision(),
            changes,
            seldom: is_seldom.then(|| Box::new(seldom())),
        };
        Ok(Applied { index: entry.index, hash: machine.chain.hash(), done: Some(done) })
    }

    fn run(
        &mut self,
        machine: &mut Machine,
        index: u64,
        command: &Command,
        is_awaited: bool,
    ) -> (Writes, Result<Answer, RequestError>) {
        if !is_awaited {
            return machine.apply(index, command, self, &mut AnswerRoom::none());
        }
        let mut room = AnswerRoom::new(self.answer_bytes.max(ANSWER_BYTES_MIN));
        let (writes, answer) = machine.apply(index, command, self, &mut room);
        self.answer_bytes = room.left().unwrap_or(0).min(self.answer_bytes);
        (writes, answer.and_then(|answer| room.left().and(Some(answer)).ok_or(RequestError::AnswerTooLarge)))
    }

    fn add(&mut self, machine: &Machine, writes: &Writes, written: Option<&Written<'_>>) {
        let disk = self.disk;
        self.rows.extend(writes.changes.iter().map(|change| disk.row(change, written)));
        for (id, ttl) in &writes.granted {
            self.put(LEASES, &id.to_be_bytes(), &lease_times(*ttl, 0));
        }
        for (id, remaining) in &writes.checkpoints {
            let ttl = machine.mvcc.lease_ttl(*id).unwrap_or(0);
            self.put(LEASES, &id.to_be_bytes(), &lease_times(ttl, *remaining));
        }
        for id in &writes.ended {
            self.delete(LEASES, &id.to_be_bytes());
        }
        if let Some(compacted) = writes.compacted {
            self.put(META, COMPACTED, &compacted.to_be_bytes());
        }
        if let Some(members) = &writes.members {
            self.put(META, MEMBERS, &members.encode_to_vec());
        }
        if let Some(alarms) = &writes.alarms {
            self.put(META, ALARMS, &alarms.encode_to_vec());
        }
        if let Some(votes) = &writes.votes {
            self.put(META, VOTES, &votes.encode_to_vec());
        }
        for (key, value) in &writes.auth {
            match value {
                Some(value) => self.put(AUTH, key, value),
                None => self.delete(AUTH, key),
            }
        }
    }

    fn put(&mut self, family: &str, key: &[u8], value: &[u8]) {
        self.other.get_or_insert_default().put_cf(self.disk.family(family), key, value);
    }

    fn delete(&mut self, family: &str, key: &[u8]) {
        self.other.get_or_insert_default().delete_cf(self.disk.family(family), key);
    }

    /// Keeps the values of an entry's changes. They stay in memory, here and for watchers, by their own size: so they share the entry
    /// only if they are much of it, their keys aside.
    fn hold(&mut self, changes: &mut [Change], entry: &Entry) {
        let bytes: usize = changes.iter().map(|change| change.kv.key.len() + change.kv.value.len()).sum();
        self.bytes += bytes.max(entry.data.len());
        let of_values: usize = changes.iter().map(|change| change.kv.value.len()).sum();
        for Change { at, kv, .. } in changes {
            if entry.data.len() > 2 * of_values + COMMAND_BYTES {
                (kv.key, kv.value) = (Bytes::copy_from_slice(&kv.key), Bytes::copy_from_slice(&kv.value));
            }
            self.values.push((*at, kv.value.clone()));
        }
    }

    /// Writes all of it; `last` is the last entry in it (S1).
    pub(super) fn write(self, machine: &Machine, last: &Entry) -> Result<(), StateError> {
        let applied = position(last.index, last.term, machine.chain.hash());
        self.disk.write_applied(self.rows, self.other, self.bytes, applied)?;
        self.disk.recent.add(self.values);
        Ok(())
    }
}
