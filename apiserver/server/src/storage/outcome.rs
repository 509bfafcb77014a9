//! What a failed guard means: somebody else's write, or our own earlier attempt whose answer was lost.
//!
//! Problem. Others may have changed the object again since that attempt. Taken for a conflict, a patch would be applied a second time,
//!          and a deletion would hit the next object of that name.
//! Idea.    The store has the versions in between: go back through them until ours is found, or the one that it was to replace.

use etcd_client::GetOptions;

use super::{ANSWER_BYTES_MAX, Change, Storage, StorageError, Stored, Write};

/// Versions that are gone back through.
const VERSIONS_MAX: usize = 64;

/// What is stored in place of what a guard wanted.
pub(super) struct Refused {
    pub(super) found: Option<Stored>,
    /// The fence's revision, 0 without one.
    pub(super) fence: i64,
    /// Whether what was to be as it was seen is.
    pub(super) stands: bool,
}

impl Refused {
    /// Why, if no attempt of the write was committed.
    pub(super) fn reason(self, write: &Write) -> StorageError {
        let is_as_expected = self.found.as_ref().map_or(0, |found| found.revision) == write.expected;
        if is_as_expected && write.fence.as_ref().is_some_and(|asked| !asked.admits(self.fence)) {
            StorageError::Fenced(self.fence)
        } else if is_as_expected && !self.stands {
            StorageError::Moved
        } else {
            StorageError::Conflict(self.found)
        }
    }
}

impl Storage {
    /// The revision at which an earlier attempt was committed, if one was; `version` is what is stored now. A creation that was
    /// changed since is known by its uid instead (A3).
    ///
    /// # Errors
    /// [`StorageError::Other`] if that can't be found out: not one that tells the client to send the same again.
    pub(super) async fn committed_before(
        &self,
        write: &Write,
        mut version: Option<Stored>,
    ) -> Result<Option<i64>, StorageError> {
        let unknown = || StorageError::Other("the store's answer was lost: the write may have been made".to_owned());
        for _ in 0..VERSIONS_MAX {
            let before = match (&write.change, version) {
                (_, Some(version)) if version.revision <= write.expected => return Ok(None),
                (Change::Put { value, .. }, Some(version)) if version.value == *value => {
                    return Ok(Some(version.revision));
                }
                // A deletion's revision is no object's: any value after `expected` serves.
                (Change::Delete, None) => return Ok(Some(write.expected + 1)),
                _ if write.expected == 0 => return Ok(None),
                (_, Some(version)) => GetOptions::new().with_revision(version.revision - 1),
                (Change::Put { .. }, None) => break,
            };
            version = self.range(&write.key, Some(before), ANSWER_BYTES_MAX).await.map_err(|_| unknown())?.items.pop();
        }
        Err(unknown())
    }
}
