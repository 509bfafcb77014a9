//! What the answer to a command may hold of what is stored.
//!
//! Problem. A transaction of a kilobyte can ask for all keys 128 times. In the log it is applied by every member, and again at each
//!          start: if its answer doesn't fit into memory, the cluster is lost for good.
//! Idea.    What a command changes never depends on what it reads for its answer (V5). So each member reads only as much as it has
//!          room for, and nothing where nobody waits.

use super::Version;
use crate::wire::KeyValue;

/// Bytes that an answer may still grow by. Once something didn't fit, nothing does, and the answer isn't whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AnswerRoom(Option<usize>);

impl AnswerRoom {
    /// For a command whose answer nobody waits for.
    #[must_use]
    pub fn none() -> Self {
        Self(None)
    }

    /// For whatever is asked for.
    #[must_use]
    pub fn unbounded() -> Self {
        Self::new(usize::MAX)
    }

    /// Room for so many bytes of keys and values.
    #[must_use]
    pub fn new(bytes: usize) -> Self {
        Self(Some(bytes))
    }

    /// The bytes that are left; `None` if the answer lacks something, and must not be sent.
    #[must_use]
    pub fn left(self) -> Option<usize> {
        self.0
    }

    /// Takes so many bytes; whether there were as many.
    pub(super) fn take(&mut self, bytes: usize) -> bool {
        self.0 = self.0.and_then(|left| left.checked_sub(bytes));
        self.0.is_some()
    }

    /// The same for a key with its value.
    pub(super) fn take_version(&mut self, key: &[u8], version: &Version) -> bool {
        self.take(size_of::<KeyValue>() + key.len() + version.value_bytes as usize)
    }
}
