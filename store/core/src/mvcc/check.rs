//! Requests that are wrong whatever the state, refused before they reach the log.
//!
//! Source: etcd `server/etcdserver/api/v3rpc/key.go`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use crate::errors::RequestError;
use crate::wire::command::Request;
use crate::wire::compare::CompareTarget;
use crate::wire::range_request::{SortOrder, SortTarget};
use crate::wire::request_op::Request as Op;
use crate::wire::{Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest};

/// Checks a request of the log; a transaction may have so many operations, those inside it included.
///
/// How many is each member's own setting, so that it can't be asked what is committed already.
///
/// # Errors
/// The first rule it breaks.
pub fn request(request: &Request, txn_ops_max: usize) -> Result<(), RequestError> {
    match request {
        Request::Put(put) => check_put(put),
        Request::DeleteRange(delete) => check_delete(delete),
        Request::Txn(txn) => check_txn(txn, txn_ops_max),
        Request::LeaseGrant(grant) if grant.ttl > crate::lease::TTL_SECONDS_MAX => Err(RequestError::LeaseTooLong),
        _ => Ok(()),
    }
}

/// Checks what only a transaction that isn't in the log may be refused for: older logs may have such.
///
/// # Errors
/// [`RequestError::TooManyOps`].
pub fn nesting(txn: &TxnRequest, txn_ops_max: usize) -> Result<(), RequestError> {
    /// prost reads 100 levels of messages. A transaction takes two, and in the log it lies within a command: a deeper one could be
    /// received and committed, and then never be read, by any member.
    const DEPTH_MAX: usize = 48;
    /// Each transaction within may have as many conditions as are left, as in etcd; and each may read a value on every member.
    const CONDITIONS_AN_OP: usize = 8;
    /// Likewise operations, of which each may walk all keys: four levels of twenty are 160,000. With the usual 128, no two levels are beyond this.
    const OPS_AN_OP: usize = 129;
    /// Each of these reads all values of a range, while nothing else is applied.
    const SCANS_MAX: usize = 16;
    let mut size = Size::default();
    size.add(txn, 0);
    let is_within = size.depth <= DEPTH_MAX
        && size.conditions <= txn_ops_max.saturating_mul(CONDITIONS_AN_OP)
        && size.ops <= txn_ops_max.saturating_mul(OPS_AN_OP)
        && size.scans <= SCANS_MAX;
    if is_within { Ok(()) } else { Err(RequestError::TooManyOps) }
}

/// Of a transaction with all that are in it, in both branches.
#[derive(Default)]
struct Size {
    depth: usize,
    ops: usize,
    conditions: usize,
    /// Conditions on the values of a range.
    scans: usize,
}

impl Size {
    fn add(&mut self, txn: &TxnRequest, depth: usize) {
        let is_scan = |one: &&Compare| one.target == CompareTarget::Value as i32 && !one.range_end.is_empty();
        self.depth = self.depth.max(depth);
        self.conditions += txn.compare.len();
        self.scans += txn.compare.iter().filter(is_scan).count();
        for op in txn.success.iter().chain(&txn.failure) {
            self.ops += 1;
            if let Some(Op::RequestTxn(inner)) = &op.request {
                self.add(inner, depth + 1);
            }
        }
    }
}

/// Checks a read.
///
/// # Errors
/// The first rule it breaks.
pub fn range(range: &RangeRequest) -> Result<(), RequestError> {
    if range.key.is_empty() {
        return Err(RequestError::EmptyKey);
    }
    let sortable = SortOrder::try_from(range.sort_order).is_ok() && SortTarget::try_from(range.sort_target).is_ok();
    if sortable { Ok(()) } else { Err(RequestError::InvalidSort) }
}

/// Checks a read that is answered in pieces: they come in order of keys, each key looked at once.
///
/// # Errors
/// The first rule it breaks.
pub fn range_stream(request: &RangeRequest) -> Result<(), RequestError> {
    range(request)?;
    let by_key = request.sort_order == SortOrder::Ascend as i32 && request.sort_target == SortTarget::Key as i32;
    match () {
        () if request.sort_order != SortOrder::None as i32 && !by_key => Err(RequestError::StreamSort),
        () if super::range::filters(request) => Err(RequestError::StreamFilter),
        () => Ok(()),
    }
}

fn check_put(put: &PutRequest) -> Result<(), RequestError> {
    match () {
        () if put.key.is_empty() => Err(RequestError::EmptyKey),
        () if put.ignore_value && !put.value.is_empty() => Err(RequestError::ValueProvided),
        () if put.ignore_lease && put.lease != 0 => Err(RequestError::LeaseProvided),
        () => Ok(()),
    }
}

fn check_delete(delete: &DeleteRangeRequest) -> Result<(), RequestError> {
    if delete.key.is_empty() { Err(RequestError::EmptyKey) } else { Ok(()) }
}

fn check_txn(txn: &TxnRequest, ops_max: usize) -> Result<(), RequestError> {
    check_ops(txn, ops_max)?;
    // After all single operations, as in etcd: the first error that is told depends on it.
    writes(&txn.success)?;
    writes(&txn.failure)?;
    Ok(())
}

/// Checks a transaction's operations. What it holds itself is taken from what those inside it may hold.
fn check_ops(txn: &TxnRequest, ops_max: usize) -> Result<(), RequestError> {
    let ops = txn.compare.len().max(txn.success.len()).max(txn.failure.len());
    let left = ops_max.checked_sub(ops).ok_or(RequestError::TooManyOps)?;
    if txn.compare.iter().any(|compare| compare.key.is_empty()) {
        return Err(RequestError::EmptyKey);
    }
    for op in txn.success.iter().chain(&txn.failure) {
        match &op.request {
            Some(Op::RequestRange(inner)) => range(inner)?,
            Some(Op::RequestPut(inner)) => check_put(inner)?,
            Some(Op::RequestDeleteRange(inner)) => check_delete(inner)?,
            Some(Op::RequestTxn(inner)) => check_ops(inner, left)?,
            None => return Err(RequestError::KeyNotFound),
        }
    }
    Ok(())
}

/// What a list of operations writes; a key may be written once. A request has room for tens of thousands of either.
#[derive(Default)]
struct Written {
    puts: BTreeSet<Bytes>,
    /// Ranges that don't overlap: the first key of each, and the first behind it.
    deletes: BTreeMap<Bytes, Bytes>,
}

impl Written {
    /// As etcd sees it, which takes a range's end literally here: a deletion of everything from
    /// a key on (an end of one zero byte) meets no put.
    fn add_deletion(&mut self, mut start: Bytes, mut end: Bytes) {
        if end.is_empty() {
            end = [&start[..], &[0]].concat().into();
        }
        if end <= start {
            return;
        }
        while let Some((from, to)) = self.deletes.range::<Bytes, _>(..&end).next_back().filter(|(_, to)| **to > start) {
            let from = from.clone();
            (start, end) = (start.min(from.clone()), end.max(to.clone()));
            self.deletes.remove(&from);
        }
        self.deletes.insert(start, end);
    }

    /// Whether a put of the key meets a deletion.
    fn deletes(&self, key: &Bytes) -> bool {
        self.deletes.range::<Bytes, _>(..=key).next_back().is_some_and(|(_, end)| key < end)
    }
}

/// What the operations write. etcd's rule isn't symmetric, and is kept as it is: puts are compared with
/// deletions of their own list and of earlier transactions in it, never with those of later ones.
fn writes(ops: &[RequestOp]) -> Result<Written, RequestError> {
    let mut all = Written::default();
    for op in ops {
        if let Some(Op::RequestDeleteRange(delete)) = &op.request {
            all.add_deletion(delete.key.clone(), delete.range_end.clone());
        }
    }
    for op in ops {
        let Some(Op::RequestTxn(txn)) = &op.request else { continue };
        let (success, failure) = (writes(&txn.success)?, writes(&txn.failure)?);
        // Either branch runs, not both: a key that both put is put once.
        let branches: BTreeSet<Bytes> = success.puts.union(&failure.puts).cloned().collect();
        if branches.iter().any(|key| all.puts.contains(key) || all.deletes(key)) {
            return Err(RequestError::DuplicateKey);
        }
        all.puts.extend(branches);
        success.deletes.into_iter().chain(failure.deletes).for_each(|(start, end)| all.add_deletion(start, end));
    }
    for op in ops {
        let Some(Op::RequestPut(put)) = &op.request else { continue };
        if all.deletes(&put.key) || !all.puts.insert(put.key.clone()) {
            return Err(RequestError::DuplicateKey);
        }
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn merged_deletions_meet_what_one_of_them_does(
            deletions in prop::collection::vec(("[a-f]{1,2}", "[a-f\0]{0,2}"), 0..8),
            key in "[a-f]{1,2}\0?",
        ) {
            let mut written = Written::default();
            for (start, end) in deletions.clone() {
                written.add_deletion(start.into(), end.into());
            }
            let meets = |(start, end): &(String, String)| if end.is_empty() { key == *start } else { (start..end).contains(&&key) };
            prop_assert_eq!(written.deletes(&key.clone().into()), deletions.iter().any(meets));
        }
    }
}
