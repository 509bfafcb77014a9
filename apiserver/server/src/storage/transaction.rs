//! A write as one transaction of etcd, however many keys it claims.
//!
//! etcd takes 128 guards or operations (`--max-txn-ops`), and a Service may have thousands of node ports. Operations are nested, for
//! then only the widest of each level count. Guards can't be, but one can speak of a whole range.

use std::collections::HashSet;

use etcd_client::{Compare, CompareOp, PutOptions, Txn, TxnOp};

use super::{Change, SideKey, Storage, StorageError, Together, Write};
use crate::read::prefix_end;
use crate::vault::Vault;

/// Three levels of so many hold all ports that fit into an object, and leave room for its quotas.
const GROUP_MAX: usize = 32;
/// Of what is written together with an object, which needs the rest of a request's 1.5 MiB itself.
const TOGETHER_BYTES_MAX: usize = 128 << 10;

/// Takes out what is too much or too large to be written together with an object.
pub(super) fn set_aside(together: &mut Vec<Together>) -> Vec<Together> {
    together.sort_by_key(|other| other.value.len());
    let sums = together.iter().scan(0, |sum, other| {
        *sum += other.value.len();
        Some(*sum)
    });
    let fitting = sums.take(GROUP_MAX).take_while(|sum| *sum <= TOGETHER_BYTES_MAX).count();
    together.split_off(fitting)
}

fn folder(side: &SideKey) -> &str {
    side.key.rfind('/').map_or("", |at| &side.key[..=at])
}

fn by_folder(claims: &[SideKey]) -> impl Iterator<Item = &[SideKey]> {
    claims.chunk_by(|one, next| folder(one) == folder(next))
}

fn nested(mut operations: Vec<TxnOp>) -> Vec<TxnOp> {
    while operations.len() > GROUP_MAX {
        operations = operations.chunks(GROUP_MAX).map(|group| TxnOp::txn(Txn::new().and_then(group))).collect();
    }
    operations
}

impl Storage {
    /// Writes what was [set aside](set_aside).
    ///
    /// # Errors
    /// [`StorageError::Moved`] if it isn't as it was seen.
    pub(super) async fn write_alone(
        &self,
        Together { key, expected, value, .. }: Together,
    ) -> Result<(), StorageError> {
        let change = Change::Put { value, lease: 0 };
        let (claim, release, together) = Default::default();
        let mut write = Write { key, expected, change, claim, release, fence: None, beside: [None, None], together };
        let written = self.commit_once(&mut write, |_| {}).await;
        self.recent.forget(&write.key);
        match written {
            Err(StorageError::Conflict(_)) => Err(StorageError::Moved),
            written => written.map(drop),
        }
    }

    /// One guard for each folder in which too many keys are claimed to guard them singly: they were free when it was read, and nothing
    /// has been put into it since. If one wasn't, the guard fails as its own would.
    pub(super) async fn survey(&self, claims: &[SideKey]) -> Result<Vec<Compare>, StorageError> {
        let mut guards = Vec::new();
        for claims in by_folder(claims) {
            let Some(folder) = claims.get(GROUP_MAX).map(folder) else { continue };
            let (end, wanted) = (prefix_end(folder), HashSet::<&str>::from_iter(claims.iter().map(|side| &*side.key)));
            let found = Box::pin(self.list(folder, &end, 0, 0)).await?;
            let are_free = found.items.iter().all(|taken| !wanted.contains(&*taken.key));
            let before = if are_free { found.revision + 1 } else { 0 };
            guards
                .push(Compare::mod_revision(self.place(folder), CompareOp::Less, before).with_range(self.place(&end)));
        }
        Ok(guards)
    }
}

/// What `write` is to the store. `crowds` are the guards of its [crowded claims](Storage::survey).
pub(super) fn transaction(write: &Write, crowds: Vec<Compare>, vault: &Vault) -> Txn {
    let place = |key: &str| vault.prefix.place(key);
    let is_at = |key: &str, revision| Compare::mod_revision(place(key), CompareOp::Equal, revision);
    let get = |key: &str| TxnOp::get(place(key), None);
    let mut guards = vec![is_at(&write.key, write.expected)];
    let mut then = Vec::new();
    match &write.change {
        Change::Put { value, lease } => {
            let options = PutOptions::new().with_lease(*lease);
            then.push(TxnOp::put(place(&write.key), vault.seal(&write.key, value), Some(options)));
        }
        Change::Delete => then.push(TxnOp::delete(place(&write.key), None)),
    }
    let few = by_folder(&write.claim).filter(|claims| claims.len() <= GROUP_MAX).flatten();
    guards.extend(few.map(|side| is_at(&side.key, 0)).chain(crowds));
    let claims = write.claim.iter().map(|side| TxnOp::put(place(&side.key), side.owner.as_str(), None));
    let releases = write.release.iter().map(|side| TxnOp::delete(place(&side.key), None));
    then.extend(nested(claims.chain(releases).collect()));
    let mut found = vec![get(&write.key)];
    if let Some(fence) = &write.fence {
        let key = fence.key();
        if let Some(known) = fence.known {
            // What `Fence::admits` says.
            guards.push(Compare::mod_revision(place(&key), CompareOp::Less, known + 1));
        }
        found.push(get(&key));
        then.push(TxnOp::put(place(&key), write.key.as_str(), None));
    }
    for seen in write.beside.iter().flatten() {
        guards.push(is_at(&seen.key, seen.revision));
        found.push(get(&seen.key));
    }
    for other in &write.together {
        guards.push(is_at(&other.key, other.expected));
        found.push(get(&other.key));
        then.push(TxnOp::put(place(&other.key), vault.seal(&other.key, &other.value), None));
    }
    Txn::new().when(guards).and_then(then).or_else(found)
}
