//! A cluster moves from kube-apiserver to this server: its objects are copied to another prefix of its store.
//!
//! Problem. To apply them to a new cluster loses uids, and with these owners, tokens, the bindings of volumes, and all running pods.
//! Idea.    Go through kube-apiserver's keys twice, at one revision: to see that all can be moved, and to write it. Within one store
//!          revisions go on, so no client ever meets a `resourceVersion` again.
//!
//! Invariants
//!   M1  No key of kube-apiserver's is written: to start it again is the way back.
//!   M2  Servers find all of the cluster or don't start ([`target`]).
//!   M3  It is the cluster as it was at last: if anything was written meanwhile, the copy is dropped.
//!   M4  No watch goes on across the move, for it would miss what was deleted just before: history is compacted.

mod source;
mod target;

use std::collections::BTreeMap;
use std::path::PathBuf;

use apiserver_core::history::Space;
use futures::future::BoxFuture;

use self::source::Source;
use self::target::Target;
pub(crate) use self::target::UNFINISHED;
use crate::config::{ConfigError, Prefix, StoreConfig};
use crate::storage::{Storage, StorageError};
use crate::vault::Vault;

/// What is to be moved, and where.
#[derive(Debug, Clone)]
pub struct Migration {
    /// kube-apiserver's store, which will be this server's.
    pub store: StoreConfig,
    /// Where kube-apiserver has its keys.
    pub from: Prefix,
    /// Where this server will have them.
    pub to: Prefix,
    /// The `EncryptionConfiguration` of both.
    pub encryption: Option<PathBuf>,
    /// Seconds that Events are kept from now on.
    pub event_ttl: i64,
    /// Only find out whether all could be moved; kube-apiserver may go on meanwhile.
    pub is_dry_run: bool,
}

/// What was moved, or would be.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Migrated {
    /// Objects by their resource, such as `deployments.apps`.
    pub objects: BTreeMap<String, usize>,
    /// That they take in the store.
    pub bytes: usize,
    /// The bytes of the largest, and where it lay.
    pub largest: (usize, String),
    /// Keys that nobody serves and that stay behind, by their folder.
    pub unserved: BTreeMap<String, usize>,
}

/// Why a cluster wasn't moved. kube-apiserver can go on, unless the copy has set off the store's alarm.
#[derive(Debug, thiserror::Error)]
pub enum MigrationError {
    /// The file of keys can't be used.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// One prefix lies within the other.
    #[error("{0} and {1} overlap: the cluster needs a prefix beside kube-apiserver's")]
    Overlap(Prefix, Prefix),
    /// There is nothing to move.
    #[error("no cluster of kube-apiserver's lies under {0}: name its --etcd-prefix by --from")]
    NoCluster(Prefix),
    /// The new prefix is in use.
    #[error("{0} holds keys already: if the cluster was moved there before, and is to be anew, delete them first")]
    Taken(Prefix),
    /// Some objects can't be moved.
    #[error("{count} of the objects can't be moved:\n  {}", first.join("\n  "))]
    Objects {
        /// How many.
        count: usize,
        /// The places of the first of them, each with why.
        first: Vec<String>,
    },
    /// The copy would fill the store.
    #[error("the copy takes about {needed} bytes, and the store has room for {free}: raise its --quota-backend-bytes")]
    NoRoom {
        /// Bytes.
        needed: i64,
        /// Bytes.
        free: i64,
    },
    /// The store refuses a value.
    #[error("the store doesn't take the {1} bytes of {0}: raise its --max-request-bytes, or make the object smaller")]
    TooLarge(String, usize),
    /// Not all servers were stopped.
    #[error("a kube-apiserver still runs ({0}): stop all of them first")]
    Running(String),
    /// M3.
    #[error("keys under {0} were written or deleted meanwhile: stop all that write there, and try again")]
    Changed(Prefix),
    /// Somebody else writes to the new prefix.
    #[error("another migration, or a server, has taken {0} meanwhile")]
    Overtaken(Prefix),
    /// The store doesn't answer, or refuses.
    #[error("{0}")]
    Store(String),
}

impl From<StorageError> for MigrationError {
    fn from(error: StorageError) -> Self {
        Self::Store(match error {
            StorageError::Full(_) => format!("{error}: raise its --quota-backend-bytes, and disarm its alarm"),
            StorageError::Compacted => "somebody has compacted the revision that was read: try again".to_owned(),
            StorageError::Unavailable(why) => {
                format!("the store can't be reached ({why}): check its URLs and certificates, and try again")
            }
            _ => error.to_string(),
        })
    }
}

/// Moves a cluster; the log says how far it is. If it is broken off, the next begins anew.
/// Boxed, so that it is compiled here once.
///
/// # Errors
/// [`MigrationError`] says what to do.
pub fn migrate(migration: Migration) -> BoxFuture<'static, Result<Migrated, MigrationError>> {
    Box::pin(run(migration))
}

async fn run(migration: Migration) -> Result<Migrated, MigrationError> {
    let Migration { store, from, to, encryption, event_ttl, is_dry_run } = migration;
    if from.overlaps(&to) {
        return Err(MigrationError::Overlap(from, to));
    }
    let storage = Storage::connect(&store, Vault::read(to, encryption.as_deref()).await?).await?;
    if !is_dry_run {
        source::wait_for_servers(&storage, &from).await?;
    }
    let source = Source::open(&storage, from).await?;
    Target::check(&storage).await?;
    let migrated = source.survey().await?;
    check_room(&storage, migrated.bytes).await?;
    if is_dry_run {
        return Ok(migrated);
    }
    let mut target = Target::begin(&storage, event_ttl).await?;
    if let Err(error) = source.copy(&mut target).await {
        target.abandon().await;
        return Err(error);
    }
    target.finish().await.map(|()| migrated)
}

/// A store that is full refuses kube-apiserver too. etcd before 3.6 doesn't tell its quota, and one with users only to root.
async fn check_room(storage: &Storage, bytes: usize) -> Result<(), MigrationError> {
    // With keys, and pages that aren't full.
    let needed = i64::try_from(bytes + bytes / 2).unwrap_or(i64::MAX);
    match storage.space().await {
        Ok(Space { in_use, quota: quota @ 1.. }) if quota - in_use < needed => {
            Err(MigrationError::NoRoom { needed, free: (quota - in_use).max(0) })
        }
        _ => Ok(()),
    }
}
