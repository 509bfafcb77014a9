//! What the store's refusals mean.

use etcd_client::Error as EtcdError;

use super::Stored;

/// Why the store didn't do it. Variants are what the caller does next.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StorageError {
    /// The object is not as expected; here is what is stored now.
    #[error("the object was changed by another writer")]
    Conflict(Option<Stored>),
    /// The object is as expected, but its node was given another at this revision.
    #[error("the node was given another pod at revision {0}")]
    Fenced(i64),
    /// The object is as expected, but not what must be as it was seen ([`super::Write::beside`], [`super::Write::together`]).
    #[error("the namespace, the definition or a quota was changed")]
    Moved,
    /// The revision asked for is gone: list anew.
    #[error("the revision asked for has been compacted")]
    Compacted,
    /// The revision asked for has not been reached.
    #[error("the revision asked for is in the future")]
    Future,
    /// The store refuses so large a request, or the object is [too branched](apiserver_core::stored::is_too_branched).
    #[error("the object is too large for the store")]
    TooLarge,
    /// The store has reached its quota, and takes deletions alone.
    #[error("store: {0}")]
    Full(String),
    /// It could not be read again.
    #[error("{0}")]
    Unreadable(String),
    /// The answer is larger than was allowed for; ask for less.
    #[error("the store's answer is too large")]
    Excessive,
    /// Outcome unknown or store out of reach; try again later.
    #[error("store: {0}")]
    Unavailable(String),
    /// Anything else the store said.
    #[error("store: {0}")]
    Other(String),
}

impl StorageError {
    /// Whether a write was refused for what it puts into the store, so that a deletion wouldn't be.
    pub(crate) fn is_of_content(&self) -> bool {
        matches!(self, Self::TooLarge | Self::Full(_) | Self::Unreadable(_))
    }
}

impl From<EtcdError> for StorageError {
    fn from(error: EtcdError) -> Self {
        let EtcdError::GRpcStatus(status) = &error else {
            return StorageError::Unavailable(error.to_string());
        };
        let message = status.message();
        if message.contains("required revision has been compacted") {
            StorageError::Compacted
        } else if message.contains("required revision is a future revision") {
            StorageError::Future
        } else if message.contains("request is too large") || message.contains("received message larger than max") {
            StorageError::TooLarge
        } else if message.contains("database space exceeded") {
            StorageError::Full(message.to_owned())
        } else if message.contains("decoded message length too large") {
            // Said by the client, as soon as it has read the length.
            StorageError::Excessive
        } else if is_passing(status) {
            StorageError::Unavailable(message.to_owned())
        } else {
            StorageError::Other(message.to_owned())
        }
    }
}

/// Whether waiting may help: a change of leader, a lost connection, overload.
fn is_passing(status: &tonic::Status) -> bool {
    use tonic::Code::{Aborted, Cancelled, DeadlineExceeded, ResourceExhausted, Unavailable, Unknown};
    let message = status.message();
    match status.code() {
        Unavailable | DeadlineExceeded | Aborted | Cancelled => true,
        ResourceExhausted => message.contains("too many requests"),
        // Transport faults arrive as Unknown with hyper's or h2's text.
        Unknown => message.contains("transport") || message.contains("h2") || message.contains("connection"),
        _ => false,
    }
}
