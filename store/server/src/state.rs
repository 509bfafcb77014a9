//! The state on disk: RocksDB without a log of its own.
//!
//! Commands that are applied together are in one WriteBatch that carries the applied index with the data, and
//! column families are flushed together: after a crash the state is that of some
//! applied index, from which the raft log goes on.
//!
//! Invariants
//!   S1  Data and applied index are never on disk without each other.
//!   S2  Readers see the index and the values of the same revision, and users and roles as
//!       they were at it.
//!   S3  A snapshot replaces the state as a whole or not at all.

mod batch;
mod disk;
mod folder;
mod hash;
mod import;
mod reads;
mod values;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::{MappedRwLockReadGuard, RwLock, RwLockReadGuard};
use prost::Message as _;
use raft::eraftpb::{Entry, SnapshotMetadata};
use rocksdb::WriteBatch;
use store_core::alarms::Alarms;
use store_core::auth::Auth;
use store_core::divergence::Votes;
use store_core::errors::RequestError;
use store_core::machine::Machine;
use store_core::membership::Members;
use store_core::mvcc::{Changes, Mvcc, Revision, Values, in_range, key_value};
use store_core::wal::Placed;
use store_core::wire::{BackupHeader, KeyValue};
use store_shared::Pins;
use tokio::runtime::{Handle, RuntimeFlavor};

use batch::Batch;
pub(crate) use batch::{Applied, Done, Seldom};
use disk::{APPLIED, COMPACTED, CONDEMNED, Damage, Disk, MEMBERS, META, REVISION, VOTES, position};
use folder::{Folder, Generation};
pub(crate) use hash::{Hashed, Kept, Slice};
pub(crate) use import::ImportState;
pub(crate) use reads::Found;
use values::Origin;

/// Where a new cluster's log begins: one that joins later is behind it, and gets a snapshot.
const FIRST: (u64, u64) = (1, 1);
/// Usual commands are applied within this. One that deletes a million keys takes seconds.
const USUAL_WAIT: Duration = Duration::from_millis(10);

/// Why the state can't be used. The member must stop.
#[derive(Debug, thiserror::Error)]
pub enum StateError {
    /// RocksDB refuses.
    #[error("state in {path}: {why}")]
    Disk {
        /// The folder.
        path: String,
        /// What RocksDB said.
        why: String,
    },
    /// The file system refuses.
    #[error("using {path}")]
    Folder {
        /// Which.
        path: String,
        /// What the system said.
        source: std::io::Error,
    },
    /// Somebody else has it.
    #[error("state in {path}: another process uses it; end that one, or give this member a folder of its own")]
    InUse {
        /// The folder.
        path: String,
    },
    /// What is read isn't what was written.
    #[error(
        "the state is damaged: {0}; remove this member and add it anew with an empty folder, or restore all from a backup"
    )]
    Damaged(&'static str),
    /// A value can't be read, which may pass: the machine may have been short of descriptors, or the disk of room.
    #[error(
        "{0}; if that stays so after a restart, and the machine lacks nothing, remove this member and add it anew with an empty folder, or restore all from a backup"
    )]
    Unreadable(String),
    /// A folder that was there isn't any more.
    #[error("the state {0} is gone; remove this member, and add it anew with an empty folder")]
    Gone(String),
    /// A majority came to another state by the same log.
    #[error("the state isn't the cluster's; remove this member, and add it anew with an empty folder")]
    Diverged,
}

/// What is in memory, and the database it belongs to.
struct Current {
    machine: Machine,
    disk: Arc<Disk>,
}

/// The state.
pub(crate) struct State {
    folder: Folder,
    current: RwLock<Current>,
    /// Who last wanted it at once didn't get it.
    is_held_long: AtomicBool,
    /// Of `current`, whose writer changes them: for who must not wait for it.
    auth: RwLock<Arc<Auth>>,
    alarms: RwLock<Alarms>,
    revision: AtomicI64,
    live_bytes: AtomicU64,
    damage: Damage,
    pins: Pins,
    /// Where values may stay; without it all are in the database.
    log: OnceLock<Origin>,
}

/// A folder that files are received into; removed if nothing comes of it.
pub(crate) struct Room(Generation);

impl Room {
    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }
}

/// A state that was received and loaded, and hasn't taken the other's place yet.
pub(crate) struct Received(Current);

impl State {
    /// Opens the state.
    pub(crate) fn open(path: &Path) -> Result<Self, StateError> {
        let folder = Folder::open(path)?;
        let damage = Damage::default();
        let disk = Disk::open(folder.current()?, damage.clone())?;
        if disk.is_condemned()? {
            return Err(StateError::Diverged);
        }
        let machine = disk.load()?;
        let (auth, live_bytes) = (RwLock::new(machine.auth.clone()), machine.mvcc.live_bytes().into());
        let (alarms, revision) = (RwLock::new(machine.alarms.clone()), machine.mvcc.revision().into());
        let current = RwLock::new(Current { machine, disk: Arc::new(disk) });
        Ok(Self {
            folder,
            current,
            is_held_long: AtomicBool::new(false),
            auth,
            alarms,
            revision,
            live_bytes,
            damage,
            pins: Pins::default(),
            log: OnceLock::new(),
        })
    }

    /// Has values stay where a member's log puts them, from now on; `run` is random.
    pub(crate) fn follow_log(&self, folder: PathBuf, run: u64) {
        // It is told once.
        let _ = self.log.set(Origin::new(folder, run));
    }

    /// Says where the log has entries that may be applied soon.
    pub(crate) fn placed(&self, entries: Vec<Placed>) {
        if let Some(log) = self.log.get() {
            log.add(entries);
        }
    }

    /// What was found to be unreadable: the member must stop.
    pub(crate) fn damage(&self) -> Option<&str> {
        self.damage.get().map(String::as_str)
    }

    /// Index and term of what is durably applied.
    pub(crate) fn applied(&self) -> Result<(u64, u64), StateError> {
        self.current.read().disk.applied()
    }

    /// Begins a new cluster with its founders, in a new folder.
    pub(crate) fn found(&self, members: &Members) -> Result<(), StateError> {
        let mut current = self.current.write();
        let meta = current.disk.family(META);
        let mut batch = WriteBatch::default();
        batch.put_cf(meta, MEMBERS, members.to_wire().encode_to_vec());
        batch.put_cf(meta, APPLIED, position(FIRST.0, FIRST.1, current.machine.chain.hash()));
        // They are of another log's indexes.
        batch.delete_cf(meta, VOTES);
        current.disk.write(batch)?;
        current.disk.flush()?;
        current.machine.members = members.clone();
        current.machine.votes = Votes::default();
        Ok(())
    }

    /// Begins a new cluster with founders and with the keys that are here already, out of a backup.
    pub(crate) fn restore(&self, members: &Members, bump_revision: i64) -> Result<(), StateError> {
        {
            let current = self.current.read();
            let mut batch = WriteBatch::default();
            batch.delete_cf(current.disk.family(META), disk::IMPORT);
            // They name members of another cluster, and would keep this one from writing.
            batch.delete_cf(current.disk.family(META), disk::ALARMS);
            if bump_revision > 0 {
                // Revisions in between never were: nobody may watch from there.
                let revision = current.machine.mvcc.revision().saturating_add(bump_revision).to_be_bytes();
                batch.put_cf(current.disk.family(META), REVISION, revision);
                batch.put_cf(current.disk.family(META), COMPACTED, revision);
            }
            current.disk.write(batch)?;
        }
        self.found(members)
    }

    /// For who may be on a runtime's thread: behind a long command he leaves it, or a few of his kind would stop all clients.
    fn current(&self) -> RwLockReadGuard<'_, Current> {
        self.current.try_read_for(USUAL_WAIT).unwrap_or_else(|| {
            match Handle::try_current().map(|it| it.runtime_flavor()) {
                Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(|| self.current.read()),
                _ => self.current.read(),
            }
        })
    }

    /// The state for reading, with users and roles as they are in it; held as short as possible.
    pub(crate) fn read_as_user(&self) -> (MappedRwLockReadGuard<'_, Mvcc>, Arc<Auth>) {
        let current = self.current();
        let auth = current.machine.auth.clone();
        (RwLockReadGuard::map(current, |current| &current.machine.mvcc), auth)
    }

    /// Users and roles, as far as they are applied. Asked for by every request: nobody waits for a writer.
    pub(crate) fn auth(&self) -> Arc<Auth> {
        self.auth.read().clone()
    }

    /// What keys, values and leases take, as far as it is applied.
    pub(crate) fn live_bytes(&self) -> u64 {
        self.live_bytes.load(Ordering::Relaxed)
    }

    /// The alarms that are raised. Nobody waits for a writer.
    pub(crate) fn alarms(&self) -> Alarms {
        self.alarms.read().clone()
    }

    /// The newest revision. Nobody waits for a writer.
    pub(crate) fn revision(&self) -> i64 {
        self.revision.load(Ordering::SeqCst)
    }

    /// As [`State::read`], unless a long command is being applied: for the owner, whose heartbeats can't wait.
    pub(crate) fn read_soon(&self) -> Option<MappedRwLockReadGuard<'_, Mvcc>> {
        Some(RwLockReadGuard::map(self.current.try_read_for(USUAL_WAIT)?, |current| &current.machine.mvcc))
    }

    /// The state for reading; held as short as possible.
    pub(crate) fn read(&self) -> MappedRwLockReadGuard<'_, Mvcc> {
        RwLockReadGuard::map(self.current(), |current| &current.machine.mvcc)
    }

    /// The members that the state knows; nobody before the first snapshot of one that joins.
    pub(crate) fn members(&self) -> Members {
        self.current().machine.members.clone()
    }

    /// Makes sure that this state is never served again.
    pub(crate) fn condemn(&self) -> Result<(), StateError> {
        let disk = self.disk();
        let mut batch = WriteBatch::default();
        batch.put_cf(disk.family(META), CONDEMNED, []);
        disk.write(batch)?;
        disk.flush()
    }

    /// Bytes on disk.
    pub(crate) fn size(&self) -> i64 {
        i64::try_from(self.current().disk.size()).unwrap_or(i64::MAX)
    }

    /// The compacted revision, the number of keys and the bytes on disk; `None` if who writes seems to hang.
    pub(crate) fn figures(&self) -> Option<(i64, usize, i64)> {
        let current = self.current.try_read_for(std::time::Duration::from_secs(1))?;
        let mvcc = &current.machine.mvcc;
        Some((mvcc.compacted(), mvcc.key_count(), i64::try_from(current.disk.size()).unwrap_or(i64::MAX)))
    }

    /// Applies entries together: all of them are on disk and seen by readers, or none (S1, S2). Keys and values are read only for the
    /// answers of those requests that are awaited, by their numbers.
    pub(crate) fn apply(
        &self,
        entries: &[Entry],
        is_awaited: impl Fn(u64) -> bool,
    ) -> Result<Vec<Applied>, StateError> {
        let mut current = self.current.write();
        let Current { machine, disk } = &mut *current;
        let mut batch = Batch::new(disk, self.log.get(), entries);
        // A collected `Result` doesn't know how many come, and would move them as it grows.
        let mut applied = Vec::with_capacity(entries.len());
        for entry in entries {
            applied.push(batch.apply(machine, entry, &is_awaited)?);
        }
        if let Some(last) = entries.last() {
            batch.write(machine, last)?;
        }
        self.show(machine);
        Ok(applied)
    }

    /// Shows what of the state is known without its lock.
    fn show(&self, machine: &Machine) {
        if !Arc::ptr_eq(&self.auth.read(), &machine.auth) {
            *self.auth.write() = machine.auth.clone();
        }
        if *self.alarms.read() != machine.alarms {
            *self.alarms.write() = machine.alarms.clone();
        }
        self.revision.store(machine.mvcc.revision(), Ordering::SeqCst);
        self.live_bytes.store(machine.mvcc.live_bytes(), Ordering::Relaxed);
    }

    /// Deletes a slice of what compaction left behind, then moves what is left of the log's segments that hold little
    /// else; `false` once all is done. What open reads began with waits.
    pub(crate) fn collect(&self) -> Result<bool, StateError> {
        // Where one pass follows the other, no segment would go otherwise.
        let is_between_passes = self.current.read().machine.mvcc.is_between_passes();
        if is_between_passes && self.disk().move_values()? {
            return Ok(true);
        }
        let mut current = self.current.write();
        // R1. Reads that begin from now on are at or after the compacted revision.
        let (gone, more) = current.machine.mvcc.collect_sparing(|floor| self.pins.any_before(floor));
        self.show(&current.machine);
        // Readers needn't wait for the rest: the index no longer leads them to these, and who writes is this thread.
        let disk = current.disk.clone();
        drop(current);
        disk.delete(gone)?;
        Ok(more || disk.move_values()?)
    }

    /// Whether [`State::collect`] has values to move, though nothing was compacted.
    pub(crate) fn has_sparse_segment(&self) -> bool {
        self.disk().values.sparse().is_some()
    }

    /// Gives back the space of what was collected and flushed since, if that is most of a small database. Blocks while what is
    /// left of that is written anew.
    pub(crate) fn reclaim(&self) {
        self.disk().reclaim(self.live_bytes());
    }

    /// The same of what came and went between two flushes.
    pub(crate) fn merge_hollow_files(&self) {
        self.disk().merge_hollow_files();
    }

    /// Makes everything applied durable.
    pub(crate) fn flush(&self) -> Result<(), StateError> {
        self.disk().flush()
    }

    fn disk(&self) -> Arc<Disk> {
        self.current.read().disk.clone()
    }

    /// Gives `take` the changes of the revisions `from..=to` in order, the values only if it wants them, until it
    /// returns `false`. Returns whether it was given all.
    pub(crate) fn each_change(
        &self,
        from: i64,
        to: i64,
        mut take: impl FnMut(Revision, KeyValue, &dyn Fn() -> Result<Bytes, RequestError>) -> Result<bool, RequestError>,
    ) -> Result<bool, RequestError> {
        let disk = self.disk();
        for record in disk.records(Revision { main: from, sub: 0 }, to) {
            let (at, kv, _) = record.map_err(|_| RequestError::Disk)?;
            if !take(at, kv, &|| disk.value(at))? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The same of the first changes of a range (key and end), and perhaps of others'. Unless `take` had enough, it returns up to which
    /// revision these were all.
    pub(crate) fn each_change_of(
        &self,
        range: [&[u8]; 2],
        from: i64,
        to: i64,
        mut take: impl FnMut(Revision, KeyValue, &dyn Fn() -> Result<Bytes, RequestError>) -> Result<bool, RequestError>,
    ) -> Result<Option<i64>, RequestError> {
        /// About what one answer takes: more would be searched for again with each.
        const CHANGES_MAX: usize = 128;
        let known = if self.is_busy(range, from) { None } else { self.read().changes(range, from, to, CHANGES_MAX) };
        let Some(Changes { versions, reached }) = known else {
            return Ok(self.each_change(from, to, take)?.then_some(to));
        };
        let disk = self.disk();
        for (key, version) in versions {
            if !take(version.at, key_value(&key, &version, Bytes::new()), &|| disk.value(version.at))? {
                return Ok(None);
            }
        }
        Ok(Some(reached))
    }

    /// Whether so many of the changes from a revision on are a range's that to walk past the others costs less than the index, which
    /// looks at all the range's keys for each answer.
    fn is_busy(&self, [key, end]: [&[u8]; 2], from: i64) -> bool {
        const SAMPLE: usize = 32;
        if end.is_empty() {
            return false;
        }
        let disk = self.disk();
        let sample = disk.records(Revision { main: from, sub: 0 }, i64::MAX).map_while(Result::ok).take(SAMPLE);
        sample.filter(|(_, kv, _)| in_range(&kv.key, key, end)).count() >= SAMPLE / 8
    }

    /// Copies the state as it is now into a folder that isn't there yet; what raft must know of it.
    pub(crate) fn copy_to(&self, path: &Path) -> Result<(SnapshotMetadata, BackupHeader), StateError> {
        let current = self.current.read();
        let (index, term) = current.disk.applied()?;
        let Machine { mvcc, members, .. } = &current.machine;
        let header = BackupHeader {
            cluster_id: members.cluster_id(),
            index,
            term,
            revision: mvcc.revision(),
            keys: mvcc.key_count() as u64,
            version: crate::grpc::VERSION.to_owned(),
        };
        let conf_state = Some(members.conf_state()).into();
        current.disk.copy_to(path)?;
        Ok((SnapshotMetadata { index, term, conf_state, ..SnapshotMetadata::default() }, header))
    }

    /// Reads every value. What can't be read ends this member, before a copy of it is somebody else's.
    pub(crate) fn read_values(&self) -> Result<(), StateError> {
        self.disk().read_values()
    }

    /// A folder for the files of a snapshot that comes.
    pub(crate) fn make_room(&self, metadata: &SnapshotMetadata) -> Result<Room, StateError> {
        let generation = self.folder.next(&format!("{}-{}", metadata.index, metadata.term))?;
        // Until it takes the other's place, it is only a copy.
        generation.replace();
        Ok(Room(generation))
    }

    /// Opens and loads the files of a snapshot, beside the state in use.
    pub(crate) fn receive(&self, room: Room, metadata: &SnapshotMetadata) -> Result<Received, StateError> {
        let mut disk = Disk::open(room.0, Damage::default())?;
        if disk.applied()? != (metadata.index, metadata.term) {
            return Err(StateError::Damaged("a snapshot isn't of the index that it is said to be"));
        }
        let machine = disk.load()?;
        // Until here, what can't be read concerns the sender.
        disk.damage = self.damage.clone();
        Ok(Received(Current { machine, disk: Arc::new(disk) }))
    }

    /// Replaces the state by a peer's snapshot (S3).
    pub(crate) fn install(&self, received: Received) -> Result<(), StateError> {
        let Received(new) = received;
        let mut current = self.current.write();
        // First: a switch that fails may have been made. The next start removes whichever isn't current.
        new.disk.generation.keep();
        self.folder.switch_to(&new.disk.generation)?;
        let old = std::mem::replace(&mut *current, new);
        self.show(&current.machine);
        old.disk.generation.replace();
        Ok(())
    }
}

#[cfg(test)]
mod tests;
