//! Writes to what is there: update and patch.
//!
//! Each takes what is stored, lets the core decide, and commits with the
//! version it took as guard; a conflict with another writer is tried again
//! unless the client named the version it had seen.

use std::sync::Arc;

use api::resources::Resource;
use api::status::{Cause, Status};
use apiserver_core::fence::Fence;
use apiserver_core::lifecycle::{self, Part};
use apiserver_core::ownership::{Manager, Operation};
use apiserver_core::{fence, kinds, meta, storage_form, stored};
use bytes::Bytes;
use http::{Response, StatusCode};
use serde_json::Value;

use crate::admission::Admission;
use crate::app::App;
use crate::body::{self, Patch};
use crate::delete::Endpoints;
use crate::http::{Body, Call};
use crate::managed::versions::{self, Versions};
use crate::managed::{Applied, Owners, with_owners};
use crate::read::{self, is_native, storage_status};
use crate::router::{Target, view};
use crate::storage::{Change, StorageError, Stored, Together, Write};
use crate::written::Written;
use crate::{claims, conversion, create, large, managed, quotas};

/// How often a write is tried again after another writer came first. Each turn has a winner, so this is how many may write to
/// one object at once; the request's deadline bounds it too.
pub(crate) const CONFLICTS_MAX: usize = 1000;

/// An object's bytes in the store.
pub(crate) fn encode(resource: &'static Resource, object: &Value) -> Bytes {
    encode_managed(resource, object, None)
}

/// The same, with `managedFields` that the object doesn't have yet.
pub(crate) fn encode_managed(resource: &'static Resource, object: &Value, fields: Option<&str>) -> Bytes {
    let native = storage_form::storage_resource(resource);
    let mut converted = std::borrow::Cow::Borrowed(object);
    if !std::ptr::eq(native, resource) {
        storage_form::convert(resource, native, converted.to_mut());
    }
    stored::encode(&converted, &native.api_version(), native.kind, fields)
}

/// Which part of the object a target's subresource may change.
pub(crate) fn part(target: &Target) -> Part {
    match target.subresource() {
        "status" => Part::Status,
        "approval" => Part::Approval,
        "ephemeralcontainers" => Part::EphemeralContainers,
        "resize" => Part::Resize,
        "finalize" => Part::Finalize,
        _ => Part::Main,
    }
}

/// Times that others may make and delete an object under a write that would change or make it.
pub(crate) const COMINGS_MAX: usize = 64;

/// `PUT` of an object or its status.
pub(crate) async fn update(app: &Arc<App>, call: &Call, target: &Target) -> Result<Response<Body>, Status> {
    let (resource, view) = (target.resource, view(call, target, "update")?);
    let mut received = body::object(call, target)?;
    body::check_identity(target, &mut received)?;
    let replace =
        |old: &Value| lifecycle::check_uid(resource, old, &received).and_then(|()| seen(target, received.clone()));
    let may_create = target.sub.is_none() && kinds::is_created_by_update(resource);
    for _ in 0..COMINGS_MAX {
        match modify_for(app, call, target, replace).await {
            Err(status) if may_create && status == target.not_found() => {}
            updated => return updated?.answer(resource, view, StatusCode::OK),
        }
        match Box::pin(create::instead(app, call, target, received.clone(), None)).await {
            Err(status) if status.is_already_exists() => {}
            made => return made?.answer(resource, view, StatusCode::CREATED),
        }
    }
    Err(comes_and_goes(target))
}

/// A new version of an object, unless it doesn't say which one it replaces and its kind asks for that.
fn seen(target: &Target, new: Value) -> Result<Value, Status> {
    if matches!(meta::resource_version(&new), "" | "0") && !kinds::may_be_replaced_unseen(target.resource) {
        let cause = Cause::worded("metadata.resourceVersion", "Invalid value: 0: must be specified for an update");
        return Err(Status::invalid(target.resource.group, target.resource.name, target.name(), vec![cause]));
    }
    Ok(new)
}

/// The answer after [`COMINGS_MAX`] tries.
pub(crate) fn comes_and_goes(target: &Target) -> Status {
    let why = "it comes and goes while it is written; try again";
    Status::conflict(target.resource.group, target.resource.name, target.name(), why)
}

/// `PATCH` of an object or its status.
pub(crate) async fn patch(app: &Arc<App>, call: &Call, target: &Target) -> Result<Response<Body>, Status> {
    let view = view(call, target, "patch")?;
    let (code, written) = match Patch::of(call, target)? {
        Some(patch) => (StatusCode::OK, modify_for(app, call, target, |old| seen(target, patch.onto(old)?)).await?),
        None => Box::pin(managed::apply(app, call, target, body::applied(call, target)?)).await?,
    };
    written.answer(target.resource, view, code)
}

/// [`modify`] for a client: it is admitted, and what changed is his.
pub(crate) async fn modify_for(
    app: &Arc<App>,
    call: &Call,
    target: &Target,
    mut change: impl FnMut(&Value) -> Result<Value, Status> + Send,
) -> Result<Written, Status> {
    let (manager, admission) =
        (managed::manager(call, target, Operation::Update)?, Admission::of(app, call, target, "UPDATE"));
    let terms = Terms {
        dry_run: call.options()?.dry_run,
        known: None,
        admission: Some(&admission),
        author: Some(&manager),
        owners: Owners::of(call, target, &manager),
    };
    let prepare =
        |old: &Value, new: &mut Value, asked| managed::prepare_update(target, Some(&manager), old, new, asked);
    modify_with(app, target, terms, Edit::Made(&mut change), prepare).await
}

/// On what terms a change is made.
#[derive(Clone, Copy, Default)]
pub(crate) struct Terms<'a> {
    /// It is only tried.
    pub(crate) dry_run: bool,
    /// Up to which revision its author knew the pods of the node in question: it is refused if the node was given one since.
    pub(crate) known: Option<i64>,
    /// `None` if it is the server's own.
    pub(crate) admission: Option<&'a Admission<'a>>,
    /// The client who makes it, unless he applies.
    pub(crate) author: Option<&'a Manager>,
    pub(crate) owners: Owners<'a>,
}

impl Terms<'_> {
    /// Lets admission change a new version. Returns what was asked for, if judges did.
    async fn mutate(&self, target: &Target, old: &Value, new: &mut Value) -> Result<Option<Value>, Status> {
        let Some(admission) = self.admission else { return Ok(None) };
        let shown = self.author.filter(|_| admission.has_judges()).and_then(|author| {
            managed::show_owners(old, new);
            managed::show_author(target, author, old, new)
        });
        let asked = admission.mutate(old, new).await?;
        if let Some(shown) = shown {
            managed::hide_author(&shown, old, new);
        }
        Ok(asked)
    }
}

/// How a new version comes from the stored one.
pub(crate) enum Edit<'a> {
    /// Its author makes it, and owns what differs. If it is too large with its `managedFields`, it does without.
    Made(&'a mut (dyn FnMut(&Value) -> Result<Value, Status> + Send)),
    /// It is merged by who owns what, and means nothing without them.
    Applied(Applied<'a>),
}

/// Reads an object, changes it and commits; again if another writer came between.
pub(crate) async fn modify(
    app: &Arc<App>,
    target: &Target,
    mut change: impl FnMut(&Value) -> Result<Value, Status> + Send,
) -> Result<Written, Status> {
    let prepare = |old: &Value, new: &mut Value, _| managed::prepare_update(target, None, old, new, None);
    modify_with(app, target, Terms::default(), Edit::Made(&mut change), prepare).await
}

/// As [`modify`], of what no client could change that way: it is stored unchecked.
pub(crate) async fn overwrite(
    app: &Arc<App>,
    target: &Target,
    terms: Terms<'_>,
    mut change: impl FnMut(&Value) -> Result<Value, Status> + Send,
) -> Result<Written, Status> {
    modify_with(app, target, terms, Edit::Made(&mut change), |_, _, _| Ok(())).await
}

/// As [`modify`], with a preparation of the caller's. That is also given what was asked for, if judges changed it.
pub(crate) async fn modify_with(
    app: &Arc<App>,
    target: &Target,
    terms: Terms<'_>,
    mut edit: Edit<'_>,
    prepare: impl Fn(&Value, &mut Value, Option<Value>) -> Result<(), Status>,
) -> Result<Written, Status> {
    let (resource, key, is_apply) = (target.resource, target.key(), matches!(edit, Edit::Applied(_)));
    // Webhooks and conversions are shown all of an object; what the server claims for it is nobody's.
    let is_whole = matches!(terms.owners, Owners::Within)
        || terms.admission.is_some_and(Admission::has_judges)
        || target.custom.is_some()
        || claims::may_claim(resource)
        || !is_native(resource);
    let mut turn = async |current: Option<Stored>| -> Result<Turn, Status> {
        let current = current.ok_or_else(|| target.not_found())?;
        large::meet_tree(&current.value).await?;
        let parts = if is_whole { None } else { stored::decode_apart(&current.value, current.revision) };
        let (mut old, mut apart) = match parts {
            Some(parts) => parts,
            None => (conversion::decode(app, target, &current).await?, None),
        };
        let mut new = match &mut edit {
            Edit::Made(change) => change(&old)?,
            Edit::Applied(applied) => Box::pin(applied.onto(app, target, &mut old)).await?,
        };
        // Protobuf names them by a number. Without its own, what is stored would differ from its very copy.
        if meta::at(&new, "/metadata/managedFields").is_some() {
            old = with_owners(old, apart.take());
        }
        let asked = terms.mutate(target, &old, &mut new).await?;
        if let Err(invalid) = prepare(&old, &mut new, asked) {
            let Some(admission) = terms.admission else { return Err(invalid) };
            return Err(admission.refusal(invalid, &old, &new).await);
        }
        if !is_apply && versions::differ(target) {
            Box::pin(Versions { app, target }.note(&old, &mut new)).await;
        }
        claims::settle(app, resource, Some(&old), &mut new)?;
        if claims::may_claim(resource) {
            Box::pin(claims::fill(app, resource, Some(&old), &mut new)).await?;
        }
        if let Some(admission) = terms.admission {
            admission.validate(&old, &new).await?;
        }
        let converted = conversion::to_store(app, target, &new).await?;
        let (is_converted, (written_as, mut new)) = (converted.is_some(), converted.unwrap_or((resource, new)));
        let shown = async |written| match is_converted {
            true => Box::pin(conversion::back(app, target, written)).await,
            false => Ok(written),
        };
        if !is_news(target, &current, &old, &new)? {
            return Ok(Turn::Unwritten(with_owners(old, apart)));
        }
        let apart = apart.and_then(|json| terms.owners.carry(target, json, &old, &mut new));
        let fence = fence::of_write(resource, Some(&old), &new, terms.known);
        let is_finished = lifecycle::is_finished(resource, &new);
        let endpoints = if is_finished { Endpoints::of(app, target).await? } else { None };
        let staying = (!is_finished).then_some(&new);
        let quotas = quotas::adjust(app, resource, Some(&old), staying, endpoints.as_deref()).await?;
        if terms.dry_run {
            drop(quotas);
            meta::set(&mut new, "resourceVersion", meta::resource_version(&old));
            return Ok(Turn::Unwritten(shown(Written::Tree(with_owners(new, apart))).await?.object(resource)?));
        }
        let written_as = keep_spec(target, &current, &mut new)?.unwrap_or(written_as);
        let along = (fence.clone(), quotas.writes.clone(), endpoints);
        let committed = commit(app, written_as, &current, old, (new, apart), along, is_apply).await;
        // Its namespace's turn at the quotas: nobody is to wait for a webhook of ours.
        drop(quotas);
        match committed {
            Ok(written) => Ok(shown(written).await.map_or_else(Turn::Failed, Turn::Written)),
            Err(StorageError::Moved) => Ok(Turn::Overtaken(Some(current))),
            Err(StorageError::Conflict(now)) => Ok(Turn::Overtaken(now)),
            Err(StorageError::Fenced(revision)) => Ok(Turn::Failed(fence.map_or_else(
                || storage_status(StorageError::Fenced(revision)),
                |fence| fence.refusal(target.name(), revision),
            ))),
            // Nothing was written, and the fault may be the guess's.
            Err(early @ (StorageError::TooLarge | StorageError::Unreadable(_))) => Err(storage_status(early)),
            Err(other) => Ok(Turn::Failed(storage_status(other))),
        }
    };
    // The first turn is made from a guess if there is one, and counts if it wrote (R1).
    let mut found = match app.storage.guess(&key) {
        Some(guess @ Stored { revision, .. }) => match turn(Some(guess)).await {
            Ok(Turn::Written(written)) => return Ok(written),
            Ok(Turn::Overtaken(now)) => now,
            Ok(Turn::Failed(status)) => return Err(status),
            // If the guess was right, so is this; webhooks aren't asked again.
            unwritten => match (unwritten, app.storage.get(&key).await.map_err(storage_status)?) {
                (Ok(Turn::Unwritten(object)), Some(now)) if now.revision == revision && !now.is_stale => {
                    return Ok(Written::Tree(object));
                }
                (Err(status), Some(now)) if now.revision == revision => return Err(status),
                (_, now) => now,
            },
        },
        None => app.storage.get(&key).await.map_err(storage_status)?,
    };
    for _ in 0..CONFLICTS_MAX {
        match turn(found).await? {
            Turn::Written(written) => return Ok(written),
            Turn::Unwritten(object) => return Ok(Written::Tree(object)),
            Turn::Overtaken(now) => found = now,
            Turn::Failed(status) => return Err(status),
        }
    }
    let why = "the object has been modified; please apply your changes to the latest version and try again";
    Err(Status::conflict(resource.group, resource.name, target.name(), why))
}

/// Whether a write changes what is stored. One that changes nothing for readers migrates an object that lies under an older key,
/// in an older version, or as an older schema had it.
fn is_news(target: &Target, current: &Stored, old: &Value, new: &Value) -> Result<bool, Status> {
    if current.is_stale {
        return Ok(true);
    }
    if conversion::is_seen_otherwise(target) {
        return Ok(lifecycle::differs(&read::as_stored(current)?, new));
    }
    let version = storage_form::storage_resource(target.resource).api_version();
    Ok(lifecycle::differs(old, new) || stored::api_version(&current.value) != Some(&version))
}

/// An autoscaler's older version can't say all of its spec, which a write of its status mustn't change. Makes `new` one of the stored
/// version with the stored spec, and returns that version; `None` for any other write.
fn keep_spec(target: &Target, current: &Stored, new: &mut Value) -> Result<Option<&'static Resource>, Status> {
    let resource = target.resource;
    if resource.group != "autoscaling" || is_native(resource) || part(target) != Part::Status || meta::is_deleting(new)
    {
        return Ok(None);
    }
    let native = storage_form::storage_resource(resource);
    storage_form::convert(resource, native, new);
    new["spec"] = read::as_stored(current)?["spec"].take();
    Ok(Some(native))
}

/// What became of one attempt to change an object.
enum Turn {
    Written(Written),
    /// There was nothing to write.
    Unwritten(Value),
    /// Another writer came first; here is what is stored now.
    Overtaken(Option<Stored>),
    /// The store refused it, or somebody didn't answer: it may have been written, and mustn't be made again (A2).
    Failed(Status),
}

/// Writes a new version with the `managedFields` that are apart from it, or removes the object if that version lets it go.
async fn commit(
    app: &App,
    resource: &'static Resource,
    current: &Stored,
    old: Value,
    (new, apart): (Value, Option<&str>),
    (fence, together, endpoints): (Option<Fence>, Vec<Together>, Option<Box<Endpoints>>),
    needs_owners: bool,
) -> Result<Written, StorageError> {
    let (held, kept) = (claims::held(resource, &old), claims::held(resource, &new));
    let finished = lifecycle::is_finished(resource, &new);
    let lease = if kinds::is_event(resource) && !finished { app.event_lease().await? } else { 0 };
    let mut value = if finished { Bytes::new() } else { encode_managed(resource, &new, apart) };
    let mut write = Write {
        key: current.key.clone(),
        expected: current.revision,
        change: if finished { Change::Delete } else { Change::Put { value: value.clone(), lease } },
        claim: if finished { Vec::new() } else { claims::without(kept.clone(), &held) },
        release: if finished { held } else { claims::without(held, &kept) },
        fence: fence.filter(|_| !finished),
        beside: [None, None],
        together,
    };
    if let Some(endpoints) = endpoints {
        endpoints.join(&mut write);
    }
    // What is gone isn't stored any more: it is shown as it was at last, and who watches from that version sees it go.
    let last = finished.then(|| with_owners(new, apart));
    drop(old);
    let again = (!needs_owners && value.len() >= large::BYTES_MIN).then(|| Box::new(write.clone()));
    let revision = match (app.storage.write(write).await, again) {
        (Err(StorageError::TooLarge), Some(mut write)) => {
            value = stored::without_owners(&value);
            write.change = Change::Put { value: value.clone(), lease };
            Box::pin(app.storage.write(*write)).await?
        }
        (written, _) => written?,
    };
    Ok(match last {
        None => Written::Stored(value, revision),
        Some(mut last) => {
            meta::set(&mut last, "resourceVersion", current.revision.to_string());
            Written::Tree(last)
        }
    })
}
