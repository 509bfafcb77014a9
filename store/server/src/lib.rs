//! One member of the store: threads, files, sockets around `store-core`.
//!
//! [`run`] serves etcd's v3 API on the client URLs and speaks raft on the peer URL; [`Member::calls`] serves it within the
//! process as well.
//!
//! Absences: no decision about keys or terms is made here; no request is
//! acknowledged before a majority's disks hold it.

mod admission;
mod auth;
mod backup;
mod calls;
mod closing;
mod compactor;
pub mod config;
mod engine;
mod gateway;
mod grpc;
mod health;
mod http2;
mod identity;
mod import;
mod listener;
mod local;
mod member;
mod metrics;
mod opening;
mod peers;
mod private;
mod restore;
mod serve;
mod slow;
mod state;
mod tls;
mod trace;
mod wal;

pub use backup::BackupError;
pub use config::{AuthToken, Config, ConfigError, JwtSettings, Tls, TlsVersion, go_duration, parse_retention};
pub use engine::OpenError;
pub use identity::IdentityError;
pub use import::{Import, ImportError};
pub use local::LocalCalls;
pub use member::{Member, run, start};
pub use peers::JoinError;
pub use private::file as private_file;
pub use restore::{BackupStatus, RestoreOptions, restore, status as backup_status};
pub use state::StateError;
pub use store_core::wire::{ImportProgress, KeyValue};
pub use transport::tls::TlsError;
pub use wal::WalError;

/// Why a member doesn't run, or ended.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// A setting can't work.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A certificate or key can't be used.
    #[error("TLS")]
    Tls(#[from] TlsError),
    /// Log or state can't be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// It isn't known which member this is.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The member was removed from its cluster; its folder is of no use any more.
    #[error(
        "this member was removed from the cluster; to join again, add it as a new member and start it with an empty folder"
    )]
    Removed,
    /// A bug.
    #[error(
        "the thread {0} panicked, for the reason that stands before this line: this is a bug; what was acknowledged is \
         on disk, the member may be started again"
    )]
    Panicked(&'static str),
    /// Its folder was lost or put back to an older copy, and others count on what was in it.
    #[error(
        "this folder isn't the one that member {0:x} had, or is an older copy: votes and entries that it had \
         acknowledged are lost; to join again, remove member {0:x}, add it as a new member and start it with an \
         empty folder and --initial-cluster-state=existing"
    )]
    Wiped(u64),
    /// A majority came to another state by the same log; the member's folder is of no use any more.
    #[error("this member differs from the majority: {}", StateError::Diverged)]
    Diverged,
    /// An address can't be served on.
    #[error("listening on {url}")]
    Listen {
        /// The URL.
        url: String,
        /// What the system said.
        source: std::io::Error,
    },
    /// A thread can't be started.
    #[error("starting a thread: {0}")]
    Thread(std::io::Error),
    /// The disk failed while the member ran.
    #[error("the member's storage failed: {0}")]
    Storage(String),
}
