//! Whose fields a write changes, and server-side [`apply`].
//!
//! What becomes of an object is decided in `apiserver_core::ownership`.

mod apply;
pub(crate) mod versions;

use api::status::Status;
use apiserver_core::lifecycle::{self, Part};
use apiserver_core::ownership::compare::Difference;
use apiserver_core::ownership::{self, Manager, Managers, Operation, Writer, changed, compare, created, managers};
use apiserver_core::{kinds, meta, options, scale};
use http::header;
use serde_json::{Value, json};

pub(crate) use self::apply::{Applied, apply};
use crate::app::{moment, unix_now};
use crate::http::Call;
use crate::router::Target;
use crate::write::part;

/// Who writes: the request's `fieldManager` or, if it has none, its client.
pub(crate) fn manager(call: &Call, target: &Target, operation: Operation) -> Result<Manager, Status> {
    let name = match call.options()?.manager {
        Some(name) => name.to_owned(),
        None if operation == Operation::Apply => {
            return Err(Status::invalid_options(
                "PatchOptions",
                "fieldManager: Required value: is required for apply patch",
            ));
        }
        None => {
            let program =
                call.header(header::USER_AGENT).split('/').next().filter(|name| !name.is_empty()).unwrap_or("unknown");
            program.chars().filter(|c| !c.is_control()).take(options::MANAGER_BYTES_MAX).collect()
        }
    };
    let sub = target.subresource().to_owned();
    Ok(Manager { operation, name, api_version: target.resource.api_version(), subresource: sub })
}

/// Whose a new object's fields are: its `managedFields`.
pub(crate) fn of_created(target: &Target, writer: Writer<'_>, object: &mut Value) -> Option<String> {
    let unowned = ["spec", "status"]
        .map(|name| object.as_object_mut().filter(|_| kinds::is_unowned(target.resource, name))?.remove_entry(name));
    // One that is restored brings its owners along.
    let mut owners = brought(object);
    let owned = if owners.is_empty() {
        created::managed_fields(target.schema(), object, writer.manager, writer.now)
    } else {
        ownership::update(target.schema(), &Value::Null, object, &mut owners, writer);
        as_json(&owners)
    };
    for (name, member) in unowned.into_iter().flatten() {
        object[name] = member;
    }
    owned
}

/// As `managedFields`.
pub(crate) fn as_json(owners: &Managers) -> Option<String> {
    let mut object = Value::Null;
    managers::write(&mut object, owners);
    meta::at(&object, "/metadata/managedFields").map(Value::to_string)
}

/// The owners that a client's object names.
fn brought(object: &Value) -> Managers {
    if managers::fault(object).is_none() { managers::read(object) } else { Managers::new() }
}

/// What a client says of owners, if that isn't what he read: he may have them forgotten by an empty one.
fn said(old: &Value, new: &Value) -> Option<Managers> {
    let list = meta::items(new, "/metadata/managedFields");
    if list == meta::items(old, "/metadata/managedFields") {
        return None;
    }
    let is_reset = [json!([]), json!([{}])].contains(&new["metadata"]["managedFields"]);
    let said = brought(new);
    (is_reset || !said.is_empty()).then_some(said)
}

/// Judges see an object's owners though its author has left them out.
pub(crate) fn show_owners(old: &Value, new: &mut Value) {
    // The defaults that follow judges drop an empty list. This says the same, and stays.
    if meta::at(new, "/metadata/managedFields") == Some(&json!([])) {
        meta::set(new, "managedFields", json!([{}]));
    }
    if let [Some(known), None] = [old, new].map(|object| meta::at(object, "/metadata/managedFields").cloned()) {
        meta::set(new, "managedFields", known);
    }
}

/// Those who may mutate an update see its author own what he changes, unless he names owners himself. Returns what they are shown.
pub(crate) fn show_author(target: &Target, manager: &Manager, old: &Value, new: &mut Value) -> Option<Value> {
    if meta::at(old, "/metadata/managedFields")? != meta::at(new, "/metadata/managedFields")? {
        return None;
    }
    let mut asked = new.clone();
    target.default(&mut asked);
    lifecycle::keep_other_parts(target.resource, part(target), old, &mut asked);
    note(&compare::objects(target.schema(), old, &asked), Writer { manager, now: &moment().now }, new);
    Some(new["metadata"]["managedFields"].clone())
}

/// Undoes [`show_author`] unless a judge has changed the owners: [`prepare_update`] would take them for what somebody said.
pub(crate) fn hide_author(shown: &Value, old: &Value, new: &mut Value) {
    if new["metadata"]["managedFields"] == *shown {
        meta::set(new, "managedFields", old["metadata"]["managedFields"].clone());
    }
}

/// Makes a new version of an object ready to be stored, and notes whose fields changed. If judges changed it, or the server
/// does, its author answers only for what he `asked` for.
pub(crate) fn prepare_update(
    target: &Target,
    manager: Option<&Manager>,
    old: &Value,
    new: &mut Value,
    mut asked: Option<Value>,
) -> Result<(), Status> {
    let (resource, part) = (target.resource, part(target));
    let has_owners = |object: &Value| meta::at(object, "/metadata/managedFields").is_some();
    // A judge who removes them means it; a client may just not know of them.
    if asked.as_ref().is_some_and(has_owners) && !has_owners(new) {
        meta::set(new, "managedFields", json!([]));
    }
    let said = if part == Part::Main { said(old, new) } else { None };
    if asked.is_none() && kinds::amends_updates(resource, part) {
        target.default(asked.insert(new.clone()));
    }
    complete(target, old, new)?;
    if let Some(known) = meta::at(old, "/metadata/managedFields") {
        meta::set(new, "managedFields", known.clone());
    }
    if said.is_none() && asked.is_none() && !lifecycle::differs(old, new) {
        return Ok(());
    }
    let now = moment().now;
    kinds::stamp(resource, old, new, &now);
    asked.iter_mut().for_each(|asked| lifecycle::keep_other_parts(resource, part, old, asked));
    match (said, manager) {
        (Some(mut owners), manager) => {
            if let Some(manager) = manager.filter(|_| !owners.is_empty()) {
                ownership::update(target.schema(), old, new, &mut owners, Writer { manager, now: &now });
            }
            managers::write(new, &owners);
        }
        // Of an object whose fields were never noted none are, until it is applied.
        (None, Some(manager)) if meta::at(new, "/metadata/managedFields").is_some() => note(
            &compare::objects(target.schema(), old, asked.as_ref().unwrap_or(new)),
            Writer { manager, now: &now },
            new,
        ),
        (None, _) => {}
    }
    if let Some(manager) = manager.filter(|manager| manager.subresource == "scale") {
        scale::settle_owner(resource, manager, old, new);
    }
    if asked.is_some() {
        keep_times(old, new);
    }
    Ok(())
}

/// Completes and checks a new version.
fn complete(target: &Target, old: &Value, new: &mut Value) -> Result<(), Status> {
    // Before generations are counted: to leave out what has its default is no change.
    target.custom.iter().try_for_each(|custom| custom.fill(new))?;
    let prepared = lifecycle::prepare_update(target.resource, part(target), old, new);
    target.complete(prepared, Some(old), new)?;
    kinds::check_times(target.resource, old, new, unix_now())
}

fn note(difference: &Difference, writer: Writer<'_>, new: &mut Value) {
    let Some(Value::Array(list)) = meta::metadata_mut(new).get_mut("managedFields") else { return };
    if !changed::note(list, difference, writer) || list.is_empty() {
        let mut owners = managers::read(new);
        ownership::keep_few(&mut owners);
        managers::write(new, &owners);
    }
}

/// Whether a change needs an object's `managedFields` in its tree, where they are copied and compared with each step.
#[derive(Clone, Copy, Default)]
pub(crate) enum Owners<'a> {
    /// It may read or write them.
    #[default]
    Within,
    /// It doesn't; afterwards, what it changed is noted as this manager's.
    Noted(&'a Manager),
    /// They stay as they are.
    Kept,
}

impl<'a> Owners<'a> {
    /// What a request needs: only who names them can mean them. And most writers own just what is stored of their change.
    pub(crate) fn of(call: &Call, target: &Target, manager: &'a Manager) -> Self {
        let is_named = memchr::memmem::find(&call.body, b"managedFields").is_some();
        let is_amended = kinds::amends_updates(target.resource, part(target));
        if is_named || is_amended || target.subresource() == "scale" || versions::differ(target) {
            Self::Within
        } else {
            Self::Noted(manager)
        }
    }

    /// Brings what was left out of `old` up to date for `new`. Returns it if it is still to be put in, as it is.
    pub(crate) fn carry<'t>(self, target: &Target, apart: &'t str, old: &Value, new: &mut Value) -> Option<&'t str> {
        let Self::Noted(manager) = self else { return Some(apart) };
        let difference = compare::objects(target.schema(), old, new);
        *new = with_owners(new.take(), Some(apart));
        note(&difference, Writer { manager, now: &moment().now }, new);
        None
    }
}

/// An object with the `managedFields` that were kept apart from it.
pub(crate) fn with_owners(mut object: Value, apart: Option<&str>) -> Value {
    if let Some(owners) = apart.and_then(|json| serde_json::from_str::<Value>(json).ok()) {
        meta::set(&mut object, "managedFields", owners);
    }
    object
}

fn is_same_but(one: &Value, other: &Value, fields: &[&str]) -> bool {
    let [one, other] = [one, other]
        .map(|map| map.as_object().into_iter().flatten().filter(|(name, _)| !fields.contains(&name.as_str())));
    one.eq(other)
}

/// Whether two versions are the same but for these fields of their metadata.
fn differs_only_in(fields: &[&str], old: &Value, new: &Value) -> bool {
    is_same_but(&old["metadata"], &new["metadata"], fields) && is_same_but(old, new, &["metadata"])
}

/// Makes a new version the old one again. It goes first, or there would be three trees.
fn revert(old: &Value, new: &mut Value) {
    drop(new.take());
    *new = old.clone();
}

/// What is asked for may differ from what is stored and come to the same, by defaults. Then nobody has written.
/// Source: `fieldmanager.IgnoreManagedFieldsTimestampsTransformer`.
fn keep_times(old: &Value, new: &mut Value) {
    /// As they are stored, their order depends on their times.
    fn by_name(owners: &[Value]) -> impl Iterator<Item = &Value> {
        const KEY: [&str; 4] = ["manager", "operation", "apiVersion", "subresource"];
        let mut sorted: Vec<&Value> = owners.iter().collect();
        sorted.sort_by_cached_key(|&owner| KEY.map(|field| owner[field].as_str()));
        sorted.into_iter()
    }
    let [was, is] = [old, new].map(|object| meta::items(object, "/metadata/managedFields"));
    if differs_only_in(&["managedFields", "resourceVersion"], old, new)
        && was != is
        && was.len() == is.len()
        && by_name(was).zip(by_name(is)).all(|(known, owner)| is_same_but(known, owner, &["time"]))
    {
        revert(old, new);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_owner_among_many_is_compared_as_fast_as_among_few() {
        let [few, many] = [10_u32, 5000].map(|count| {
            let owner = |number: u32, time: &str| json!({"manager": number.to_string(), "time": time});
            let object = |owners: Value| json!({"metadata": {"managedFields": owners}});
            let old = object((0..count).map(|number| owner(number, "then")).collect());
            let asked = object((0..count).rev().map(|number| owner(number, "now")).collect());
            let began = std::time::Instant::now();
            for _ in 0..20_000 / count {
                let mut new = asked.clone();
                keep_times(&old, &mut new);
                assert!(new == old, "nobody has written");
            }
            began.elapsed()
        });
        assert!(many < 20 * few, "{many:?} among many, {few:?} among few");
    }
}
