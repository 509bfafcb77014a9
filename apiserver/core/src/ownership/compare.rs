//! What an object holds, and what two differ in, as sets of fields.
//!
//! Source: `structured-merge-diff/typed/{tofieldset,compare}.go`.

use std::collections::BTreeMap;

use api::schema::is_zero;
use serde_json::Value;

use super::schema::{Keys, Schema};
use super::set::Set;

/// What became of an object's fields.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Difference {
    /// Fields with another value.
    pub modified: Set,
    /// New ones.
    pub added: Set,
    /// Those that are gone.
    pub removed: Set,
}

fn is_empty_map(value: &Value) -> bool {
    value.as_object().is_some_and(serde_json::Map::is_empty)
}

fn is_hollow(value: &Value) -> bool {
    value.is_null() || is_empty_map(value) || value.as_array().is_some_and(Vec::is_empty)
}

/// Whether a member that is always there holds what it would if nobody had written it.
pub(super) fn is_unsaid(schema: Schema<'_>, value: &Value) -> bool {
    if value.is_object() { is_empty_map(value) && !schema.has_members() } else { is_zero(value) }
}

/// The fields that an object holds, as whoever applies it owns them.
pub fn fields(schema: Schema<'_>, value: &Value) -> Set {
    let mut set = Set::default();
    match value {
        Value::Object(map) if schema.has_members() => {
            for (name, inner) in map {
                let Some(member) = schema.member(name) else { continue };
                let mut below = fields(member.schema, inner);
                below.here |= inner.is_null() || is_empty_map(inner) || !member.is_named;
                set.insert(format!("f:{name}"), below);
            }
        }
        Value::Array(list) if schema.elements().is_some() => {
            let Some((element, keys)) = schema.elements() else { return set };
            for inner in list {
                let mut below = fields(element, inner);
                below.here = true;
                set.insert(keys.step(inner), below);
            }
        }
        // A list or object that is null has no fields; the null is its parent's.
        Value::Null if schema.has_members() || schema.elements().is_some() => {}
        _ => set.here = true,
    }
    set
}

/// What two versions of an object differ in; null stands for none.
pub fn objects(schema: Schema<'_>, old: &Value, new: &Value) -> Difference {
    let mut difference = Difference::default();
    if old != new {
        places(schema, Some(old), Some(new), &mut difference);
    }
    difference
}

/// What is added with a value that wasn't there: the place itself, and all below it.
pub(super) fn added(schema: Schema<'_>, value: &Value) -> Set {
    let mut difference = Difference::default();
    places(schema, None, Some(value), &mut difference);
    difference.added
}

/// The three sets' parts below a step.
fn descend(difference: &mut Difference, step: String, look: impl FnOnce(&mut Difference)) {
    let mut below = Difference::default();
    look(&mut below);
    difference.modified.insert(step.clone(), below.modified);
    difference.added.insert(step.clone(), below.added);
    difference.removed.insert(step, below.removed);
}

/// Compares what differs.
fn places(schema: Schema<'_>, old: Option<&Value>, new: Option<&Value>, difference: &mut Difference) {
    let is_map = |value: Option<&Value>| value.is_none_or(|value| value.is_object() || value.is_null());
    let is_list = |value: Option<&Value>| value.is_none_or(|value| value.is_array() || value.is_null());
    if schema.has_members() && is_map(old) && is_map(new) {
        members(schema, old, new, difference);
    } else if let (Some((element, keys)), true, true) = (schema.elements(), is_list(old), is_list(new)) {
        elements(element, keys, old, new, difference);
    } else {
        match (old, new) {
            (None, _) => difference.added.here = true,
            (_, None) => difference.removed.here = true,
            _ => difference.modified.here = true,
        }
        // Where anything may stand, a map may become something else, or the reverse: its members go, or come.
        if schema.has_members() {
            members(schema, old, new, difference);
        }
        return;
    }
    difference.added.here = old.is_none();
    difference.removed.here = new.is_none();
}

/// What stands for a member that is there, but holds nothing.
static NOTHING: Value = Value::Null;

fn members(schema: Schema<'_>, old: Option<&Value>, new: Option<&Value>, difference: &mut Difference) {
    let (is_old, is_new) = (old.is_some(), new.is_some());
    let (old, new) = (old.and_then(Value::as_object), new.and_then(Value::as_object));
    let names = new.into_iter().flatten().map(|(name, _)| name);
    let gone =
        old.into_iter().flatten().map(|(name, _)| name).filter(|name| new.is_none_or(|n| !n.contains_key(*name)));
    let nulls = old.xor(new).filter(|_| is_old != is_new).into_iter().flat_map(|map| schema.nulls_of(map));
    for name in names.chain(gone).map(String::as_str).chain(nulls.map(|name| name as &str)) {
        let Some(member) = schema.member(name) else { continue };
        let [before, now] = [old, new].map(|map| map?.get(name));
        if before.zip(now).is_some_and(|(before, now)| is_hollow(before) && is_hollow(now) && before != now) {
            // Nothing below it would tell of this change.
            descend(difference, format!("f:{name}"), |below| below.modified.here = true);
            continue;
        }
        let nothing = |is_there: bool| (is_there && member.is_always_there).then_some(&NOTHING);
        let (before, now) = (before.or_else(|| nothing(is_old)), now.or_else(|| nothing(is_new)));
        let is_nothing = |value: Option<&Value>| value.is_some_and(|value| is_unsaid(member.schema, value));
        if before != now && !(member.is_always_there && is_nothing(before) && is_nothing(now)) {
            descend(difference, format!("f:{name}"), |below| places(member.schema, before, now, below));
        }
    }
}

/// Of lists that weren't applied, several elements may have one key: two variables of one name.
fn by_step<'a>(keys: Keys<'_>, list: Option<&'a Value>) -> BTreeMap<String, Vec<&'a Value>> {
    let mut all: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for element in list.and_then(Value::as_array).into_iter().flatten() {
        all.entry(keys.step(element)).or_default().push(element);
    }
    all
}

fn elements(schema: Schema<'_>, keys: Keys<'_>, old: Option<&Value>, new: Option<&Value>, difference: &mut Difference) {
    let (old, new) = (by_step(keys, old), by_step(keys, new));
    for step in new.keys().chain(old.keys().filter(|step| !new.contains_key(*step))) {
        let [before, now] = [&old, &new].map(|all| all.get(step).map_or(&[][..], Vec::as_slice));
        if before != now {
            descend(difference, step.clone(), |below| namesakes(schema, before, now, below));
        }
    }
}

/// Compares the elements of one key. Several are owned together, as a whole.
fn namesakes(schema: Schema<'_>, old: &[&Value], new: &[&Value], difference: &mut Difference) {
    if old.len() > 1 && new.len() > 1 {
        difference.modified.here = true;
        return;
    }
    let [before, now] = [old, new].map(|all| all.first().copied().filter(|_| all.len() == 1));
    if before.or(now).is_some() {
        places(schema, before, now, difference);
    }
    difference.removed.here |= old.len() > 1;
    difference.added.here |= new.len() > 1;
}
