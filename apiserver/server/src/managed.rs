//! Whose fields a write changes, and server-side apply.
//!
//! What becomes of an object is decided in `apiserver_core::ownership`.

use std::sync::Arc;

use api::decode;
use api::status::{Cause, Status};
use apiserver_core::authorization::Attributes;
use apiserver_core::lifecycle::{self, Part};
use apiserver_core::ownership::compare::Difference;
use apiserver_core::ownership::last_applied::apply_with_annotation;
use apiserver_core::ownership::{self, Manager, Operation, Writer, changed, compare, created, managers, twice};
use apiserver_core::{meta, options};
use http::{Response, StatusCode, header};
use serde_json::Value;

use crate::app::{App, moment};
use crate::http::{Body, Call};
use crate::judges::Judges;
use crate::router::{Target, view};
use crate::write::{Terms, check_kind, modify_with, part, prune, validation, with_warnings};
use crate::written::Written;
use crate::{access, admission, create};

/// Longest name of a manager, in characters.
const NAME_MAX: usize = 128;
/// Times that an object may come and go while it is applied.
const TRIES: usize = 4;

fn invalid(field: &str, reason: &'static str, why: &str) -> Status {
    Status::invalid("meta.k8s.io", "PatchOptions", "", vec![Cause::new(reason, field, why)])
}

/// Who writes: the request's `fieldManager` or, if it has none, its client.
pub(crate) fn manager(call: &Call, target: &Target, operation: Operation) -> Result<Manager, Status> {
    let name = match call.query.filled("fieldManager") {
        Some(name) if name.chars().count() > NAME_MAX => {
            return Err(invalid("fieldManager", "FieldValueTooLong", "Too long: may not be more than 128 bytes"));
        }
        Some(name) if name.chars().any(char::is_control) => {
            let why = format!("Invalid value: {name:?}: should only contain printable characters");
            return Err(invalid("fieldManager", "FieldValueInvalid", &why));
        }
        Some(name) => name.to_owned(),
        None if operation == Operation::Apply => {
            let why = "Required value: is required for apply patch";
            return Err(invalid("fieldManager", "FieldValueRequired", why));
        }
        None => {
            let program = call.header(header::USER_AGENT).split('/').next().unwrap_or("");
            program.chars().filter(|c| !c.is_control()).take(NAME_MAX).collect()
        }
    };
    let sub = target.sub.and_then(|sub| sub.subresource).unwrap_or("").to_owned();
    Ok(Manager { operation, name, api_version: target.resource.api_version(), subresource: sub })
}

/// Whose a new object's fields are: its `managedFields`.
pub(crate) fn of_created(target: &Target, manager: &Manager, object: &Value) -> Option<String> {
    created::managed_fields(target.schema(), object, manager, meta::field(object, "creationTimestamp"))
}

/// What a client says of owners, if that isn't what he read: he may have them forgotten by an empty one.
fn said(old: &Value, new: &Value) -> Option<ownership::Managers> {
    let list = meta::items(new, "/metadata/managedFields");
    if list == meta::items(old, "/metadata/managedFields") {
        return None;
    }
    let is_reset = matches!(list, [Value::Object(only)] if only.is_empty());
    let said = managers::read(new);
    (is_reset || !said.is_empty()).then_some(said)
}

/// Makes a new version of an object ready to be stored, and notes whose fields changed.
pub(crate) fn prepare_update(
    target: &Target,
    manager: Option<&Manager>,
    old: &Value,
    new: &mut Value,
) -> Result<(), Status> {
    let (resource, part) = (target.resource, part(target));
    let said = if part == Part::Main { said(old, new) } else { None };
    lifecycle::prepare_update(resource, part, old, new)?;
    target.complete(Some(old), new)?;
    if let Some(known) = meta::at(old, "/metadata/managedFields") {
        meta::set(new, "managedFields", known.clone());
    }
    if said.is_none() && !lifecycle::differs(old, new) {
        return Ok(());
    }
    let now = moment().now;
    match (said, manager) {
        (Some(mut owners), manager) => {
            if let Some(manager) = manager.filter(|_| !owners.is_empty()) {
                ownership::update(target.schema(), old, new, &mut owners, Writer { manager, now: &now });
            }
            managers::write(new, &owners);
        }
        (None, Some(manager)) => note_changed(target, Writer { manager, now: &now }, old, new),
        (None, None) => {}
    }
    Ok(())
}

/// Notes whose fields an update changed.
fn note_changed(target: &Target, writer: Writer<'_>, old: &Value, new: &mut Value) {
    // Of an object whose fields were never noted none are, until it is applied.
    if meta::at(new, "/metadata/managedFields").is_some() {
        let difference = compare::objects(target.schema(), old, new);
        note(&difference, writer, new);
    }
}

fn note(difference: &Difference, writer: Writer<'_>, new: &mut Value) {
    let Some(Value::Array(list)) = meta::metadata_mut(new).get_mut("managedFields") else { return };
    if !changed::note(list, difference, writer) {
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
    /// What a request needs: only who names them can mean them.
    pub(crate) fn of(call: &Call, manager: &'a Manager) -> Self {
        let is_named = memchr::memmem::find(&call.body, b"managedFields").is_some();
        if is_named { Self::Within } else { Self::Noted(manager) }
    }

    /// Brings what was left out of `old` up to date for `new`. Returns it if it is still to be put in, as it is.
    pub(crate) fn carry<'t>(self, target: &Target, apart: &'t str, old: &Value, new: &mut Value) -> Option<&'t str> {
        // They were named after all, in a way that only a decoder sees.
        if meta::at(new, "/metadata/managedFields").is_some() {
            return None;
        }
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

/// What is applied, without what the request may not say.
fn applied(call: &Call, target: &Target) -> Result<(Value, Vec<String>), Status> {
    let resource = target.resource;
    let decoded = decode::yaml(&call.body, resource.ty, validation(call)?)
        .map_err(|error| Status::bad_request(format!("error decoding YAML: {error}")))?;
    let (mut object, mut warnings) = (decoded.object, decoded.warnings);
    warnings.extend(prune(call, target, &mut object)?);
    if !meta::items(&object, "/metadata/managedFields").is_empty() {
        return Err(Status::bad_request("metadata.managedFields must be nil"));
    }
    check_kind(resource, &mut object)?;
    for (field, wanted) in [("name", target.name()), ("namespace", target.namespace.as_str())] {
        let own = meta::field(&object, field);
        if !own.is_empty() && own != wanted {
            return Err(Status::bad_request(format!(
                "the {field} of the object ({own}) does not match the {field} on the URL ({wanted})"
            )));
        }
        if !wanted.is_empty() {
            meta::set(&mut object, field, wanted);
        }
    }
    if let Some(map) = object.as_object_mut() {
        let is_status = part(target) == Part::Status;
        // Each of the two ways writes its own part.
        map.retain(|name, _| match name.as_str() {
            "apiVersion" | "kind" | "metadata" => true,
            "status" => is_status,
            _ => !is_status,
        });
    }
    Ok((object, warnings))
}

/// `PATCH` with `application/apply-patch+yaml`.
pub(crate) async fn apply(app: &Arc<App>, call: &Call, target: &Target) -> Result<Response<Body>, Status> {
    let (view, dry_run) = (view(call)?, options::dry_run(&call.query)?);
    let manager = manager(call, target, Operation::Apply)?;
    let (wanted, mut warnings) = applied(call, target)?;
    if let Some(why) = twice::objection(target.schema(), &wanted) {
        let (place, version) = (format!("{}/{}", target.namespace, target.name()), target.resource.api_version());
        let kind = target.resource.kind;
        return Err(Status::untyped(format!(
            "failed to create typed patch object ({place}; {version}, Kind={kind}): {why}"
        )));
    }
    let force = call.query.flag("force");
    let judges = Judges::of(app, &call.user, target, "UPDATE", dry_run);
    let terms = Terms { dry_run, judges: judges.as_ref(), ..Terms::default() };
    for _ in 0..TRIES {
        let (code, written) = match change(app, call, target, &manager, &wanted, force, terms).await {
            Err(status) if status.code() == 404 && target.sub.is_none() => {
                match make(app, call, target, &manager, &wanted, dry_run).await {
                    Err(status) if status.is_already_exists() => continue,
                    made => {
                        let (written, told) = made?;
                        warnings.extend(told);
                        (StatusCode::CREATED, written)
                    }
                }
            }
            changed => (StatusCode::OK, changed?),
        };
        warnings.extend(judges.iter().flat_map(Judges::warnings));
        return Ok(with_warnings(written.answer(target.resource, view, code)?, &warnings));
    }
    let why = "it comes and goes while it is applied; try again";
    Err(Status::conflict(target.resource.group, target.resource.name, target.name(), why))
}

async fn change(
    app: &Arc<App>,
    call: &Call,
    target: &Target,
    manager: &Manager,
    wanted: &Value,
    force: bool,
    terms: Terms<'_>,
) -> Result<Written, Status> {
    let (resource, now) = (target.resource, moment().now);
    let merge = |old: &Value| {
        let mut owners = managers::read(old);
        let mut live = old.clone();
        meta::unset(&mut live, "managedFields");
        ownership::begin(target.schema(), &live, &mut owners, &manager.api_version, &now);
        let writer = Writer { manager, now: &now };
        let merged = apply_with_annotation(target.schema(), &live, wanted, &mut owners, writer, force);
        let mut merged = merged.map_err(|conflicts| conflicts.to_status())?;
        admission::check_update(app, &call.user, target, old, &merged)?;
        managers::write(&mut merged, &owners);
        Ok(merged)
    };
    let prepare = |old: &Value, new: &mut Value| {
        let owners = meta::at(new, "/metadata/managedFields").cloned();
        lifecycle::prepare_update(resource, part(target), old, new)?;
        target.complete(Some(old), new)?;
        if let Some(owners) = owners {
            meta::set(new, "managedFields", owners);
        }
        Ok(())
    };
    modify_with(app, target, terms, merge, prepare).await
}

/// Applies what isn't there yet; returns it, and what is to be told.
async fn make(
    app: &Arc<App>,
    call: &Call,
    target: &Target,
    manager: &Manager,
    wanted: &Value,
    dry_run: bool,
) -> Result<(Written, Vec<String>), Status> {
    let (resource, namespace) = (target.resource, target.namespace.as_str());
    if !meta::uid(wanted).is_empty() {
        let why = format!(
            "uid mismatch: the provided object specified uid {}, and no existing object was found",
            meta::uid(wanted)
        );
        return Err(Status::conflict(resource.group, resource.name, target.name(), &why));
    }
    let (group, plural) = (resource.group, resource.name);
    let creates = Attributes { verb: "create", group, resource: plural, namespace, ..Attributes::default() };
    access::demand(app, &call.user, &creates).await?;
    let mut object = wanted.clone();
    let judges = Judges::of(app, &call.user, target, "CREATE", dry_run);
    let mut told = admission::admit(app, &call.user, target, &mut object).await?;
    if let Some(judges) = &judges {
        object = judges.mutate(&Value::Null, object).await?;
    }
    lifecycle::prepare_create(resource, namespace, &moment(), &mut object)?;
    target.complete(None, &mut object)?;
    if let Some(judges) = &judges {
        judges.validate(&Value::Null, &object).await?;
    }
    let mut owners = ownership::Managers::new();
    let now = meta::field(&object, "creationTimestamp").to_owned();
    // There is nobody to be in conflict with.
    let noted =
        ownership::apply(target.schema(), &Value::Null, wanted, &mut owners, Writer { manager, now: &now }, true);
    noted.map_err(|conflicts| conflicts.to_status())?;
    managers::write(&mut object, &owners);
    told.extend(judges.iter().flat_map(Judges::warnings));
    Ok((create::store(app, target, object, None, dry_run).await?, told))
}
