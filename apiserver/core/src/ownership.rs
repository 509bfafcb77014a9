//! Server-side apply: who owns which field of an object, and what becomes of it when several write.
//!
//! Problem. Controllers, people and tools write to one object. Each should say what it wants, and nothing be lost of what
//!          others want.
//! Idea.    `metadata.managedFields` holds for each writer the [`Set`] of fields it owns. Who applies an object owns what is in
//!          it; what it applied before, and not now, goes, unless somebody else owns it. Changing what another owns is a
//!          conflict, unless forced. Whoever writes otherwise takes what he changes.
//!
//! Invariants
//!   O1  After an apply the object has every value that was applied, and its author owns them.
//!   O2  An apply changes nothing that only others own, but by force.
//!   O3  Applying the same again changes nothing.
//!   O4  What nobody owns any more, and the last apply of its owner no longer has, is gone.
//! Each is tried with random objects (`tests`).
//!
//! [`schema`] says how a place is owned: as a whole, field by field, or element by element; [`compare`] what two objects differ
//! in; [`managers`] how it is written down.
//! Source: `sigs.k8s.io/structured-merge-diff` (merge/update.go, typed, fieldpath), KEP-555.

pub mod amounts;
pub mod changed;
pub mod compare;
pub mod created;
pub mod last_applied;
pub mod managers;
mod merge;
pub mod nulls;
pub mod schema;
pub mod set;
#[cfg(test)]
mod tests;
pub mod typed;
pub mod versions;

use std::collections::BTreeMap;

use api::status::Status;
use serde_json::Value;

use compare::Difference;
pub use managers::{Manager, Managers, Operation};
use schema::Schema;
pub use set::Set;

/// Updates kept apart; those of further managers are put together.
const UPDATERS_MAX: usize = 10;
/// Of the managers' names and the paths that are told of conflicts: each repeats what they have in common.
const CONFLICTS_BYTES_MAX: usize = 1 << 20;
const ANCIENT: &str = "ancient-changes";
/// Who wrote what was there before anybody's fields were known.
pub(crate) const BEFORE_FIRST_APPLY: &str = "before-first-apply";

/// A write whose fields are to be known: by whom, when.
#[derive(Debug, Clone, Copy)]
pub struct Writer<'a> {
    /// Who writes.
    pub manager: &'a Manager,
    /// Now, RFC 3339 in whole seconds.
    pub now: &'a str,
}

/// Takes from everybody what changed, and gives it to nobody.
fn yield_changes(managers: &mut Managers, difference: &Difference) {
    let changed = difference.modified.union(&difference.added);
    for owned in managers.values_mut() {
        owned.set = owned.set.minus(&changed).minus(&difference.removed);
    }
}

/// Gives whoever wrote an object before its fields were known all of it that the first to apply it can write.
/// Source: `managedfields/internal/skipnonapplied.go`.
pub fn begin(schema: Schema<'_>, writable: &Value, first: Writer<'_>) -> Managers {
    let manager =
        Manager { operation: Operation::Update, name: BEFORE_FIRST_APPLY.to_owned(), ..first.manager.clone() };
    let mut managers = Managers::new();
    update(schema, &Value::Null, writable, &mut managers, Writer { manager: &manager, ..first });
    managers
}

/// Who owns what after a write that isn't an apply: the writer has what it changed.
///
/// `old` is null for a new object. Both were stripped of what nobody owns.
pub fn update(schema: Schema<'_>, old: &Value, new: &Value, managers: &mut Managers, writer: Writer<'_>) {
    let difference = compare::objects(schema, old, new);
    yield_changes(managers, &difference);
    let taken = difference.modified.union(&difference.added).without_identity();
    if !taken.is_empty() {
        let owned = managers.entry(writer.manager.clone()).or_default();
        owned.set.absorb(&taken);
        owned.time = writer.now.to_owned();
    }
    managers.retain(|_, owned| !owned.set.is_empty());
    keep_few(managers);
}

/// Puts the oldest updates together if there are too many. Source: `managedfields/internal/capmanagers.go`.
pub fn keep_few(managers: &mut Managers) {
    let is_updater = |manager: &Manager| manager.operation == Operation::Update;
    let mut count = managers.keys().filter(|manager| is_updater(manager)).count();
    if count <= UPDATERS_MAX {
        return;
    }
    // A bucket isn't put into itself.
    let is_bucket = |manager: &Manager| manager.name == ANCIENT && manager.subresource.is_empty();
    let others = managers.iter().filter(|(manager, _)| is_updater(manager) && !is_bucket(manager));
    let mut by_age: Vec<_> = others.map(|(manager, owned)| (owned.time.clone(), manager.clone())).collect();
    by_age.sort();
    // The oldest of a version keeps its name until another joins it: alone in a bucket it would save nothing.
    let mut lone = BTreeMap::<Manager, Manager>::new();
    for (_, oldest) in by_age {
        let bucket = Manager { name: ANCIENT.to_owned(), subresource: String::new(), ..oldest.clone() };
        let first = lone.remove(&bucket);
        let Some(mut joined) = managers.remove(first.as_ref().unwrap_or(&bucket)) else {
            lone.insert(bucket, oldest);
            continue;
        };
        let owned = managers.remove(&oldest).unwrap_or_default();
        joined.set.absorb(&owned.set);
        joined.time = joined.time.max(owned.time);
        managers.insert(bucket, joined);
        count -= 1;
        if count == UPDATERS_MAX {
            return;
        }
    }
}

/// Fields that an apply would change although others own them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Conflicts(BTreeMap<Manager, Set>);

impl Conflicts {
    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds those with other managers.
    pub fn extend(&mut self, more: Self) {
        self.0.extend(more.0);
    }

    /// All fields at issue.
    pub fn fields(&self) -> Set {
        Set::of_all(self.0.values())
    }

    /// The same without those of a set; nothing if none is left.
    pub fn except(mut self, allowed: &Set) -> Option<Self> {
        self.0.values_mut().for_each(|set| *set = set.minus(allowed));
        self.0.retain(|_, set| !set.is_empty());
        (!self.0.is_empty()).then_some(self)
    }

    /// The 409, with a cause for each field, as far as these fit. Source: `managedfields/internal/conflict.go`.
    pub fn to_status(&self) -> Status {
        let (mut causes, mut texts, mut count, mut bytes) = (Vec::new(), Vec::new(), 0, 0);
        for (manager, set) in &self.0 {
            let (whom, mut paths) = (manager.shown(), Vec::new());
            set.walk(&mut String::new(), &mut |path| {
                count += 1;
                if bytes <= CONFLICTS_BYTES_MAX {
                    bytes += whom.len() + path.len();
                    paths.push(path.to_owned());
                }
            });
            causes.extend(paths.iter().map(|path| (path.clone(), format!("conflict with {whom}"))));
            texts.extend((!paths.is_empty()).then_some((whom, paths)));
        }
        let message = match (count, texts.as_slice()) {
            (1, [(whom, paths)]) => format!("Apply failed with 1 conflict: conflict with {whom}: {}", paths[0]),
            (count, texts) => {
                let lines =
                    texts.iter().map(|(whom, paths)| format!("conflicts with {whom}:\n- {}", paths.join("\n- ")));
                format!("Apply failed with {count} conflicts: {}", lines.collect::<Vec<_>>().join("\n"))
            }
        };
        Status::apply_conflict(message, causes)
    }
}

/// Merges what was applied into what is there, whoever owns it.
pub fn merge_into(schema: Schema<'_>, live: &mut Value, applied: &Value) {
    merge::into(schema, live, applied);
}

/// Merges what was applied into what is there, and gives its author what is in it. `applied` was stripped of what nobody
/// owns; `live` is null if there is nothing yet.
///
/// # Errors
/// [`Conflicts`], unless `force`.
pub fn apply(
    schema: Schema<'_>,
    live: &Value,
    applied: &Value,
    managers: &mut Managers,
    writer: Writer<'_>,
    force: bool,
) -> Result<Value, Conflicts> {
    let wanted = compare::fields(schema, applied).without_identity();
    let same = |manager: &Manager| if manager.is(writer.manager) { writer.manager.clone() } else { manager.clone() };
    let mut after: Managers = managers.iter().map(|(manager, owned)| (same(manager), owned.clone())).collect();
    if matches!(schema, Schema::CustomObject(_)) {
        after.values_mut().for_each(|owned| follow_schema(schema, &mut owned.set));
    }
    let owned = after.entry(writer.manager.clone()).or_default();
    let before = std::mem::replace(&mut owned.set, wanted);
    let mut merged = live.clone();
    merge::into(schema, &mut merged, applied);
    if !before.is_empty() {
        prune(schema, &mut merged, &before, versions::owned_by(&after, |_| true));
    }
    if nulls::exist(applied) {
        // They take the places that were emptied just now.
        merge::into(schema, &mut merged, applied);
    }
    let difference = compare::objects(schema, live, &merged);
    let changed = difference.modified.union(&difference.added);
    let others = after.iter().filter(|(manager, _)| *manager != writer.manager);
    let at_issue: BTreeMap<Manager, Set> = others
        .map(|(manager, owned)| (manager.clone(), owned.set.both(&changed)))
        .filter(|(_, set)| !set.is_empty())
        .collect();
    if !force && !at_issue.is_empty() {
        return Err(Conflicts(at_issue));
    }
    for (_, owned) in after.iter_mut().filter(|(manager, _)| *manager != writer.manager) {
        owned.set = owned.set.minus(&changed).minus(&difference.removed);
    }
    after.retain(|_, owned| !owned.set.is_empty());
    if let Some(owned) = after.get_mut(writer.manager).filter(|_| merged != *live) {
        owned.time = writer.now.to_owned();
    }
    *managers = after;
    Ok(merged)
}

/// A definition may have made a map or list atomic: who owned a part of it owns it whole. Source: `typed/reconcile_schema.go`.
fn follow_schema(schema: Schema<'_>, set: &mut Set) {
    set.below.retain(|step, below| {
        let inner = match step.strip_prefix("f:") {
            Some(name) => schema.member(name).map(|member| member.schema),
            None => schema.elements().map(|(element, _)| element),
        };
        match inner {
            Some(inner) => follow_schema(inner, below),
            None => set.here = true,
        }
        inner.is_some()
    });
}

/// Removes what its author applied last time (`before`) and isn't `owned` now (O4).
pub fn prune(schema: Schema<'_>, merged: &mut Value, before: &Set, mut owned: Set) {
    // It holds the object's identity, which nobody owns, and must not go with its last owned label.
    owned.below.entry("f:metadata".to_owned()).or_default().here = true;
    merge::remove(schema, merged, before, &owned);
}
