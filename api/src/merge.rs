//! Patches: RFC 6902, RFC 7396 and Kubernetes' strategic merge.

mod strategic;
#[cfg(test)]
mod tests;

pub use strategic::strategic;

use json_patch::jsonptr::{Pointer, PointerBuf, Token};
use json_patch::{AddOperation, MoveOperation, PatchOperation, RemoveOperation};
use serde_json::Value;

use crate::decode::tree::{self, Room};
use crate::decode::{FINDINGS_MAX, NAME_CHARS_MAX, branches};
use crate::status::Status;

/// Operations a JSON patch may hold, as in Kubernetes.
const OPERATIONS_MAX: usize = 10_000;
/// Levels of objects and lists in each other; a deeper one could not be read again.
const NESTING_MAX: usize = 127;
/// What a JSON patch may copy in all: as much as a request may bring. Copies of copies would grow without a bound.
const COPIED_BYTES_MAX: usize = 3 << 20;
/// And so many [`branches`] more than the object had: a request that is small, for an object that is small, takes no turn.
const COPIED_BRANCHES_MAX: usize = 1 << 15;
/// Values that a JSON patch may move in all, to another place or aside within their list: a second's work.
const MOVED_MAX: usize = 100_000_000;

/// Why a patch can't be applied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PatchError {
    /// It isn't a patch.
    #[error("error decoding patch: {0}")]
    Syntax(String),
    /// It doesn't fit the object.
    #[error("{0}")]
    Apply(String),
    /// It has so many operations.
    #[error("The allowed maximum operations in a JSON patch is {OPERATIONS_MAX}, got {0}")]
    TooLong(usize),
    /// A `test` operation failed.
    #[error("the server rejected our request due to an error in our request: {0} has another value")]
    Test(String),
    /// A path isn't there, or more is copied than Kubernetes allows.
    #[error("the server rejected our request due to an error in our request: {0}")]
    Rejected(String),
    /// It reaches a bound that Kubernetes doesn't have.
    #[error("the server rejected our request due to an error in our request: {0}")]
    Excessive(String),
}

impl PatchError {
    /// The answer to the client: 400, 413 or 422 as upstream gives them.
    #[must_use]
    pub fn to_status(&self) -> Status {
        match self {
            PatchError::Syntax(_) | PatchError::Apply(_) => Status::bad_request(self.to_string()),
            PatchError::TooLong(_) => Status::request_entity_too_large(self),
            PatchError::Test(_) | PatchError::Rejected(_) | PatchError::Excessive(_) => {
                Status::unprocessable(self.to_string())
            }
        }
    }
}

/// Applies a JSON patch. Returns what strict decoding says of it: members that stand twice, or that no operation has.
///
/// # Errors
/// See [`PatchError`]; the object is then unchanged.
pub fn json_patch(object: &mut Value, patch: &[u8]) -> Result<Vec<String>, PatchError> {
    let (steps, duplicates) = tree::parse(patch, &Room::of_request()).map_err(|e| PatchError::Syntax(e.to_string()))?;
    let Value::Array(mut steps) = steps else {
        return Err(PatchError::Syntax("it is no list of operations".to_owned()));
    };
    if steps.len() > OPERATIONS_MAX {
        return Err(PatchError::TooLong(steps.len()));
    }
    let findings = duplicates.into_iter().chain(unknown_members(&steps)).take(FINDINGS_MAX);
    let findings = findings.map(|finding| format!("json patch {finding}")).collect();
    // Go's `omitempty` leaves a null out, and its library doesn't miss it.
    for step in steps.iter_mut().filter_map(Value::as_object_mut) {
        step.entry("value").or_insert(Value::Null);
    }
    let patch: json_patch::Patch =
        serde_json::from_value(steps.into()).map_err(|e| PatchError::Rejected(e.to_string()))?;
    // On a copy: the library's own undoing panics after some patches that move what they moved already.
    let mut changed = object.clone();
    let (mut copied, mut moved, mut room) = (0, 0, None);
    for operation in patch.0 {
        let Some(operation) = &as_go_reads(&changed, operation)? else { continue };
        copied += bounded(&changed, operation, copied)?;
        if let PatchOperation::Copy(copy) = operation {
            let room: &mut usize = room.get_or_insert_with(|| COPIED_BRANCHES_MAX + branches(object));
            let left = room.checked_sub(changed.pointer(copy.from.as_str()).map_or(0, branches));
            *room =
                left.ok_or_else(|| PatchError::Excessive("it copies too many objects; send it in parts".to_owned()))?;
        }
        moved += moves(&changed, operation);
        if moved > MOVED_MAX {
            return Err(PatchError::Excessive(format!("a patch may move {MOVED_MAX} values; send it in parts")));
        }
        match operation {
            PatchOperation::Move(step) if step.path.tokens().any(|token| from_end(&token).is_some()) => {
                // An addition copies its value.
                moved += changed.pointer(step.from.as_str()).map_or(0, |value| value.to_string().len());
                let add = take_out(&mut changed, step)?;
                moved += moves(&changed, &add);
                carry_out(&mut changed, &add)?;
            }
            _ => carry_out(&mut changed, operation)?,
        }
    }
    *object = changed;
    Ok(findings)
}

/// A misspelt `value` would be a null.
fn unknown_members(steps: &[Value]) -> impl Iterator<Item = String> {
    steps.iter().enumerate().flat_map(|(index, step)| {
        let names = step.as_object().into_iter().flat_map(|members| members.keys());
        let unknown = names.filter(|name| !matches!(name.as_str(), "op" | "path" | "from" | "value"));
        unknown.map(move |name| format!("unknown field {:?}", format!("[{index}].{name:.NAME_CHARS_MAX$}")))
    })
}

fn carry_out(object: &mut Value, operation: &PatchOperation) -> Result<(), PatchError> {
    json_patch::patch_unsafe(object, std::slice::from_ref(operation)).map_err(|e| PatchError::Rejected(e.to_string()))
}

/// The first half of a move; returns the second, whose path is counted without what is moved.
fn take_out(object: &mut Value, step: &MoveOperation) -> Result<PatchOperation, PatchError> {
    let value = object.pointer_mut(step.from.as_str()).map(Value::take).unwrap_or_default();
    carry_out(object, &PatchOperation::Remove(RemoveOperation { path: step.from.clone() }))?;
    let mut path = step.path.clone();
    count_forward(object, &mut path, 1);
    Ok(PatchOperation::Add(AddOperation { path, value }))
}

/// Go's library is more lenient than the RFC, and clients count on it: a member that is missing equals null and can be
/// replaced, and lists are also counted from their ends. `None` for a test that holds. Source: `evanphx/json-patch.v4`.
fn as_go_reads(object: &Value, mut operation: PatchOperation) -> Result<Option<PatchOperation>, PatchError> {
    match &mut operation {
        PatchOperation::Add(add) => count_forward(object, &mut add.path, 1),
        PatchOperation::Remove(remove) => count_forward(object, &mut remove.path, 0),
        PatchOperation::Replace(replace) => count_forward(object, &mut replace.path, 0),
        PatchOperation::Test(test) => count_forward(object, &mut test.path, 0),
        // Where it goes is counted once it is taken out.
        PatchOperation::Move(moved) => count_forward(object, &mut moved.from, 0),
        PatchOperation::Copy(copy) => {
            count_forward(object, &mut copy.from, 0);
            count_forward(object, &mut copy.path, 1);
        }
    }
    let parent = operation.path().parent().and_then(|parent| object.pointer(parent.as_str()));
    Ok(Some(match (operation, parent) {
        (PatchOperation::Test(test), _) => {
            let found = object.pointer(test.path.as_str()).or(parent.map(|_| &Value::Null));
            return if found == Some(&test.value) { Ok(None) } else { Err(PatchError::Test(test.path.to_string())) };
        }
        (PatchOperation::Replace(replace), Some(Value::Object(_))) => {
            PatchOperation::Add(AddOperation { path: replace.path, value: replace.value })
        }
        (other, _) => other,
    }))
}

/// Replaces a path's negative indices. Its last one counts the elements that are `added` too, so to add at -1 appends.
fn count_forward(object: &Value, path: &mut PointerBuf, added: usize) {
    let (mut counted, mut value, steps) = (PointerBuf::new(), object, path.count());
    for (number, mut step) in path.tokens().enumerate() {
        value = if let Value::Array(list) = value {
            let end = list.len() + if number + 1 == steps { added } else { 0 };
            if let Some(back) = from_end(&step).filter(|back| (1..=end).contains(back)) {
                step = Token::from(end - back);
            }
            step.encoded().parse::<usize>().map_or(&Value::Null, |index| &value[index])
        } else {
            &value[&*step.decoded()]
        };
        counted.push_back(step);
    }
    *path = counted;
}

fn from_end(step: &Token<'_>) -> Option<usize> {
    step.encoded().strip_prefix('-')?.parse().ok()
}

/// Refuses what would copy too much in all, or nest too deeply; returns what is copied.
fn bounded(object: &Value, operation: &PatchOperation, copied: usize) -> Result<usize, PatchError> {
    let (path, value) = match operation {
        PatchOperation::Add(add) => (&add.path, Some(&add.value)),
        PatchOperation::Replace(replace) => (&replace.path, Some(&replace.value)),
        PatchOperation::Copy(copy) => (&copy.path, object.pointer(copy.from.as_str())),
        PatchOperation::Move(moved) => (&moved.path, object.pointer(moved.from.as_str())),
        PatchOperation::Remove(_) | PatchOperation::Test(_) => return Ok(0),
    };
    if path.count() + value.map_or(0, nesting) > NESTING_MAX {
        return Err(PatchError::Excessive(format!("an object may be nested {NESTING_MAX} levels deep")));
    }
    let bytes = match operation {
        PatchOperation::Copy(_) => value.map_or(0, |value| value.to_string().len()),
        _ => 0,
    };
    let all = copied + bytes;
    if all > COPIED_BYTES_MAX {
        return Err(PatchError::Rejected(format!(
            "Unable to complete the copy, the accumulated size increase of copy is {all}, exceeding the limit {COPIED_BYTES_MAX}"
        )));
    }
    Ok(bytes)
}

/// The values that an operation moves, or may push aside.
fn moves(object: &Value, operation: &PatchOperation) -> usize {
    let beside = |path: &Pointer| {
        let parent = path.parent().and_then(|parent| object.pointer(parent.as_str()));
        let behind = path.last().and_then(|last| last.encoded().parse().ok());
        parent.and_then(Value::as_array).zip(behind).map_or(0, |(list, at)| list.len().saturating_sub(at))
    };
    match operation {
        PatchOperation::Replace(_) | PatchOperation::Test(_) => 0,
        PatchOperation::Move(moved) => {
            beside(&moved.from) + beside(&moved.path) + object.pointer(moved.from.as_str()).map_or(0, values)
        }
        other => beside(other.path()),
    }
}

fn values(value: &Value) -> usize {
    1 + match value {
        Value::Array(list) => list.iter().map(values).sum(),
        Value::Object(map) => map.values().map(values).sum(),
        _ => 0,
    }
}

fn nesting(value: &Value) -> usize {
    let deepest = match value {
        Value::Array(list) => list.iter().map(nesting).max(),
        Value::Object(map) => map.values().map(nesting).max(),
        _ => return 0,
    };
    1 + deepest.unwrap_or(0)
}

/// Applies a JSON merge patch (RFC 7396). As by Go's library, and unlike the RFC, objects within its lists lose their nulls too.
pub fn merge_patch(object: &mut Value, patch: &Value) {
    let Value::Object(changes) = patch else {
        let made_of = |patch| {
            let mut made = Value::Null;
            merge_patch(&mut made, patch);
            made
        };
        *object = patch.as_array().map_or_else(|| patch.clone(), |list| list.iter().map(made_of).collect());
        return;
    };
    if !object.is_object() {
        *object = Value::Object(serde_json::Map::new());
    }
    let Value::Object(map) = object else { return };
    for (key, change) in changes {
        if change.is_null() {
            map.remove(key);
        } else {
            merge_patch(map.entry(key.clone()).or_insert(Value::Null), change);
        }
    }
}
