//! Server-side apply: what is wanted is merged into what is stored, or made if nothing is.

use std::sync::Arc;

use api::status::Status;
use apiserver_core::lifecycle::{self, Part};
use apiserver_core::ownership::last_applied::apply_with_annotation;
use apiserver_core::ownership::managers::{self, Owned};
use apiserver_core::ownership::{self, Conflicts, Manager, Managers, Operation, Set, Writer, typed};
use apiserver_core::{kinds, meta, scale};
use http::StatusCode;
use serde_json::{Map, Value};

use super::versions::Versions;
use super::{complete, differs_only_in, keep_times, manager, revert};
use crate::admission::Admission;
use crate::app::{App, moment};
use crate::body::{self, Said};
use crate::create;
use crate::http::Call;
use crate::router::Target;
use crate::write::{COMINGS_MAX, Edit, Terms, comes_and_goes, modify_with, part};
use crate::written::Written;

/// Server-side apply of an object of the target's kind.
pub(crate) async fn apply(
    app: &Arc<App>,
    call: &Call,
    target: &Target,
    Said { object: applied, is_raw }: Said,
) -> Result<(StatusCode, Written), Status> {
    let (manager, now) = (manager(call, target, Operation::Apply)?, moment().now);
    let writer = Writer { manager: &manager, now: &now };
    if let Some(why) = typed::objection(target.schema(), &applied) {
        return Err(body::untyped(target, &why));
    }
    if !applied.is_object() {
        return Err(body::untyped(target, "it is no object"));
    }
    let ((wanted, others), force) = (divide(target, applied), call.query.flag("force"));
    for _ in 0..COMINGS_MAX {
        match change(app, call, target, Applied { wanted: &wanted, is_raw, writer, force }).await {
            Err(status) if status == target.not_found() && target.sub.is_none() => {}
            changed => return Ok((StatusCode::OK, changed?)),
        }
        let mut owners = Managers::new();
        // There is nobody to be in conflict with.
        ownership::apply(target.schema(), &Value::Null, &wanted, &mut owners, writer, true)
            .map_err(|conflicts| conflicts.to_status())?;
        let mut object = wanted.clone();
        body::check_identity(target, &mut object)?;
        others.iter().for_each(|(name, value)| object[name] = value.clone());
        if is_raw {
            body::decode_merged(target, &mut object)?;
        }
        match create::instead(app, call, target, object, Some(&owners)).await {
            Err(status) if status.is_already_exists() => {}
            made => return Ok((StatusCode::CREATED, made?)),
        }
    }
    Err(comes_and_goes(target))
}

/// What of an object is written by way of the target, and its other members: status and the rest each have their own way.
fn divide(target: &Target, object: Value) -> (Value, Map<String, Value>) {
    let is_status = matches!(part(target), Part::Status | Part::Approval);
    let is_own = |name: &str| match name {
        "apiVersion" | "kind" | "metadata" => true,
        _ if is_status => name == "status" && kinds::has_status(target.resource),
        _ => !kinds::is_unowned(target.resource, name),
    };
    let Value::Object(members) = object else { return (object, Map::new()) };
    let (own, others) = members.into_iter().partition(|(name, _)| is_own(name));
    let mut own = Value::Object(own);
    if is_status {
        let written = kinds::written_with_status(target.resource);
        let fields = ["annotations", "finalizers", "labels", "ownerReferences"].into_iter();
        fields.filter(|field| !written.contains(field)).for_each(|field| meta::unset(&mut own, field));
    }
    (own, others)
}

async fn change(app: &Arc<App>, call: &Call, target: &Target, applied: Applied<'_>) -> Result<Written, Status> {
    let (resource, writer, admission) = (target.resource, applied.writer, Admission::of(app, call, target, "UPDATE"));
    let terms = Terms { dry_run: call.options()?.dry_run, admission: Some(&admission), ..Terms::default() };
    let prepare = |old: &Value, new: &mut Value, _| {
        let owners = meta::take(new, "/metadata/managedFields");
        // A default that the stored version doesn't keep would make a change of every apply, and its author apply again.
        let is_unchanged = target.custom.is_some() && differs_only_in(&["managedFields"], old, new);
        complete(target, old, new)?;
        if is_unchanged {
            revert(old, new);
            meta::unset(new, "managedFields");
        }
        kinds::stamp(resource, old, new, writer.now);
        if let Some(owners) = owners {
            meta::set(new, "managedFields", owners);
        }
        if target.subresource() == "scale" {
            scale::settle_owner(resource, writer.manager, old, new);
        }
        keep_times(old, new);
        Ok(())
    };
    modify_with(app, target, terms, Edit::Applied(applied), prepare).await
}

/// What somebody wants of an object.
#[derive(Clone, Copy)]
pub(crate) struct Applied<'a> {
    wanted: &'a Value,
    /// As of [`Said`].
    is_raw: bool,
    writer: Writer<'a>,
    /// He takes what others own.
    force: bool,
}

impl Applied<'_> {
    /// What is stored with what is wanted, and their owners. `old` is left as it was, unless this fails.
    pub(crate) async fn onto(&self, app: &App, target: &Target, old: &mut Value) -> Result<Value, Status> {
        let owners = managers::read(old);
        // To merge into a copy without them would take a third more memory.
        let written = meta::take(old, "/metadata/managedFields");
        let merged = self.merge(app, target, old, owners).await?;
        if let Some(written) = written {
            meta::set(old, "managedFields", written);
        }
        Ok(merged)
    }

    async fn merge(&self, app: &App, target: &Target, live: &Value, mut owners: Managers) -> Result<Value, Status> {
        let (Self { wanted, is_raw, writer, force }, versions) = (*self, Versions { app, target });
        if target.subresource() == "scale" {
            scale::begin(target.resource, target.schema(), live, writer.manager, &mut owners);
        } else if owners.is_empty() {
            owners = ownership::begin(target.schema(), &divide(target, live.clone()).0, writer);
        }
        // Beside foreign owners, one version doesn't tell what nobody wants any more: that is pruned afterwards.
        let has_foreign = owners.keys().any(|manager| versions.is_foreign(manager));
        let last = has_foreign.then(|| set_aside(&mut owners, writer.manager)).flatten();
        let mut foreign: Managers = owners.extract_if(.., |manager, _| versions.is_foreign(manager)).collect();
        let mut merge = |force| apply_with_annotation(target.schema(), live, wanted, &mut owners, writer, force);
        let (merged, mut conflicts) = match merge(force) {
            // They are told together with those in other versions.
            Err(conflicts) if has_foreign => (merge(true), conflicts),
            merged => (merged, Conflicts::default()),
        };
        let mut merged = merged.map_err(|conflicts| conflicts.to_status())?;
        if is_raw {
            body::decode_merged(target, &mut merged)?;
        }
        owners.append(&mut foreign);
        if let Some((version, before)) = &last {
            versions.prune(&mut merged, (version, before), &owners).await?;
            if let Some(his) = owners.get_mut(writer.manager).filter(|_| merged != *live) {
                his.time = writer.now.to_owned();
            }
        }
        if target.subresource() == "scale" {
            scale::settle_applied(target.resource, live, &mut merged)?;
        }
        lifecycle::check_patched_uid(target.sub.unwrap_or(target.resource), live, &merged)?;
        if has_foreign {
            conflicts.extend(versions.yield_changes([live, &merged], &mut owners).await?);
            if !force && !conflicts.is_empty() {
                return Err(conflicts.to_status());
            }
        }
        managers::write(&mut merged, &owners);
        Ok(merged)
    }
}

/// Leaves who applies with no fields. Returns those that he had, and their `apiVersion`.
fn set_aside(owners: &mut Managers, applier: &Manager) -> Option<(String, Set)> {
    let (last, Owned { set, time }) = owners.extract_if(.., |manager, _| manager.is(applier)).next()?;
    owners.insert(applier.clone(), Owned { set: Set::default(), time });
    Some((last.api_version, set))
}
