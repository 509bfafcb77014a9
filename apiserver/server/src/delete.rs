//! Deletions: of an object, or of all that a selector picks.

mod endpoints;

use std::sync::{Arc, OnceLock};

use api::status::Status;
use apiserver_core::lifecycle::{self, Deletion};
use apiserver_core::options::{DeleteOptions, ListOptions};
use apiserver_core::{kinds, meta, render};
use futures::StreamExt as _;
use http::{Response, StatusCode, header};
use serde_json::{Value, json};

pub(crate) use self::endpoints::Endpoints;
use crate::app::{App, moment};
use crate::http::{Body, Call, reply_outcome};
use crate::judges::Judges;
use crate::read::{self, PAGE_BYTES, Pages, answer_object, storage_status};
use crate::router::{Target, view};
use crate::storage::{Change, StorageError, Write};
use crate::write::{CONFLICTS_MAX, encode};
use crate::{admission, body, claims, conversion, large, quotas};

/// Objects of a collection that are deleted side by side, unless they are large: each is a tree several times.
const AT_ONCE: usize = 16;
const BYTES_AT_ONCE: usize = 256 << 10;

/// `DELETE` of an object.
pub(crate) async fn delete(app: &Arc<App>, call: &Call, target: &Target) -> Result<Response<Body>, Status> {
    let (resource, view, options) = (target.resource, view(call, target, "delete")?, delete_options(call, target)?);
    let (deleted, gone) = remove_by(app, Some(call), target, &options).await?;
    // An object that lingers is shown; one that is gone is confirmed.
    if !gone || kinds::is_shown_when_gone(resource) {
        // Who asks in the oldest way for dependents to go too is told that this takes a while.
        let in_query = call.query.get("orphanDependents").map(|_| call.query.flag("orphanDependents"));
        let orphans = body::delete_options(call)?.map_or(in_query, |options| options["orphanDependents"].as_bool());
        let is_pending = !gone && orphans == Some(false);
        return answer_object(resource, view, if is_pending { StatusCode::ACCEPTED } else { StatusCode::OK }, deleted);
    }
    let details =
        [("name", target.name()), ("group", resource.group), ("kind", resource.name), ("uid", meta::uid(&deleted))];
    let details: Value = details.into_iter().filter(|(_, value)| !value.is_empty()).collect();
    let status = json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "details": details});
    Ok(reply_outcome(StatusCode::OK, &status, call.header(header::ACCEPT)))
}

fn delete_options(call: &Call, target: &Target) -> Result<DeleteOptions, Status> {
    const ORPHANS: &str = "child pods are preserved by default when jobs are deleted; \
        set propagationPolicy=Background to remove them or set propagationPolicy=Orphan to suppress this warning";
    let options = DeleteOptions::parse(&call.query, body::delete_options(call)?.as_ref())?;
    if (target.resource.group, target.resource.name, options.propagation) == ("batch", "jobs", None) {
        call.warn([ORPHANS.to_owned()]);
    }
    Ok(options)
}

/// What a deletion does to an object as it is now, if all who have a say in a user's `call` agree to that.
async fn decide(
    app: &Arc<App>,
    call: Option<&Call>,
    target: &Target,
    options: &DeleteOptions,
    old: &Value,
) -> Result<Deletion, Status> {
    call.iter().try_for_each(|call| admission::check_delete(app, &call.user, target, old))?;
    let deletion = lifecycle::decide_delete(target.resource, options, &moment(), old)?;
    // To that they have agreed already.
    let is_pending = deletion == Deletion::Nothing && meta::deletion_grace(old).is_some_and(i64::is_positive);
    if let Some(mut judges) = call.filter(|_| !is_pending).and_then(|call| Judges::of(app, call, target, "DELETE")) {
        if let Some(seconds) = lifecycle::first_grace(target.resource, options, old).or(options.grace_period_seconds) {
            judges.show_options(&json!({"gracePeriodSeconds": seconds}));
        }
        // Source: `Delete` of these two registries.
        let kind = (target.resource.group, target.resource.name);
        if matches!(kind, ("", "namespaces") | ("apiextensions.k8s.io", "customresourcedefinitions")) {
            judges.show_options(&json!({"preconditions": {"uid": meta::uid(old)}}));
        }
        judges.mutate(old, &mut Value::Null).await?;
        judges.validate(old, &Value::Null).await?;
    }
    Ok(deletion)
}

/// Deletes an object or marks it, and asks nobody; returns it, and whether it is gone.
pub(crate) async fn remove(app: &Arc<App>, target: &Target, options: &DeleteOptions) -> Result<(Value, bool), Status> {
    remove_by(app, None, target, options).await
}

/// The version that is deleted is the one that was judged: if another comes between, that is judged anew.
async fn remove_by(
    app: &Arc<App>,
    call: Option<&Call>,
    target: &Target,
    options: &DeleteOptions,
) -> Result<(Value, bool), Status> {
    let (resource, key) = (target.resource, target.key());
    let mut found = app.storage.get(&key).await.map_err(storage_status)?;
    for _ in 0..CONFLICTS_MAX {
        let current = found.take().ok_or_else(|| target.not_found())?;
        large::meet_tree(&current.value).await?;
        let old = conversion::decode(app, target, &current).await?;
        let (marked, gone) = match decide(app, call, target, options, &old).await? {
            Deletion::Nothing => return Ok((old, false)),
            Deletion::Remove => (lifecycle::last_mark(resource, options, &moment(), &old), true),
            Deletion::Mark(marked) => (Some(*marked), false),
        };
        if options.dry_run {
            return Ok((marked.unwrap_or(old), gone));
        }
        let written = match &marked {
            Some(marked) if gone => Box::pin(mark_and_remove(app, target, current.revision, &old, marked)).await?,
            marked => commit(app, target, current.revision, &old, marked.as_ref()).await?,
        };
        match written {
            Ok(revision) => {
                let mut result = marked.unwrap_or(old);
                meta::set(&mut result, "resourceVersion", revision.to_string());
                return Ok((result, gone));
            }
            Err(StorageError::Conflict(now)) => found = now,
            Err(StorageError::Moved) => found = Some(current),
            Err(other) => return Err(storage_status(other)),
        }
    }
    Err(too_busy(target))
}

/// The revision of a write, or why the store didn't make it.
type Outcome = Result<i64, StorageError>;

/// Two writes, as in Kubernetes: watchers act on the one between. If this ends after the first, the pod's agent or its collector does
/// the second.
async fn mark_and_remove(
    app: &App,
    target: &Target,
    revision: i64,
    old: &Value,
    marked: &Value,
) -> Result<Outcome, Status> {
    let marked_at = match commit(app, target, revision, old, Some(marked)).await? {
        Ok(revision) => revision,
        // Or nobody could make room.
        Err(refused) if refused.is_of_content() => return commit(app, target, revision, old, None).await,
        failed => return Ok(failed),
    };
    for _ in 0..CONFLICTS_MAX {
        match commit(app, target, marked_at, marked, None).await? {
            Err(StorageError::Moved) => {}
            // Whoever came between has removed it. What has its name now is another pod.
            Err(StorageError::Conflict(_)) => return Ok(Ok(marked_at)),
            removed => return Ok(removed),
        }
    }
    Err(too_busy(target))
}

/// Puts a marked object in the place of the `old` one of that revision, or nothing.
async fn commit(
    app: &App,
    target: &Target,
    revision: i64,
    old: &Value,
    marked: Option<&Value>,
) -> Result<Outcome, Status> {
    let resource = target.resource;
    let (change, release) = match marked {
        None => (Change::Delete, claims::held(resource, old)),
        Some(marked) => {
            let value = match conversion::to_store(app, target, marked).await? {
                None => encode(resource, marked),
                Some((native, stored)) => encode(native, &stored),
            };
            (Change::Put { value, lease: 0 }, Vec::new())
        }
    };
    let endpoints = if marked.is_none() { Endpoints::of(app, target).await? } else { None };
    // For a mark too: it says when a pod is overdue, and so whether a quota has written it off.
    let quotas = quotas::adjust(app, resource, Some(old), marked, endpoints.as_deref()).await?;
    let mut write = Write {
        key: target.key(),
        expected: revision,
        change,
        claim: Vec::new(),
        release,
        fence: None,
        beside: [None, None],
        together: quotas.writes.clone(),
    };
    if let Some(endpoints) = endpoints {
        endpoints.join(&mut write);
    }
    Ok(app.storage.write(write).await)
}

fn too_busy(target: &Target) -> Status {
    let why = "the object is being changed too often; try again";
    Status::conflict(target.resource.group, target.resource.name, target.name(), why)
}

/// `DELETE` of a collection: each object that matches, several side by side. They are shown as they were listed.
pub(crate) async fn delete_collection(app: &Arc<App>, call: &Call, target: &Target) -> Result<Response<Body>, Status> {
    let (view, options) = (view(call, target, "deletecollection")?, delete_options(call, target)?);
    let list_options = ListOptions::parse(&call.query, false)?;
    read::check_fields(target.resource, &list_options)?;
    let (mut pages, mut held) = (Pages::in_turn(target, &list_options, PAGE_BYTES).await?, call.account.hold(0));
    let (mut list, options) = (render::List::new(target.resource, view), &options);
    while let Some(items) = pages.next(app).await? {
        held.grow_alone(read::bytes_of(&items))?;
        let largest = items.iter().map(|item| large::weight(&item.value)).fold(1, usize::max);
        let at_once = (BYTES_AT_ONCE / largest).clamp(1, AT_ONCE);
        // After a failure none begins, and those that have begun end.
        let failure = OnceLock::new();
        let deleting =
            futures::stream::iter(items.into_iter().take_while(|_| failure.get().is_none())).map(async |item| {
                large::meet_tree(&item.value).await?;
                let object = conversion::decode(app, target, &item).await?;
                match remove_by(app, Some(call), &target.one(&object), options).await {
                    // But for the case that somebody else was faster.
                    Err(status) if status.code() != 404 => Err(status),
                    _ => Ok(object),
                }
            });
        let mut deleting = deleting.buffered(at_once);
        while let Some(listed) = deleting.next().await {
            if let Err(status) = listed.and_then(|object| list.push(object)) {
                failure.get_or_init(|| status);
            }
        }
        if let Some(status) = failure.get() {
            return Err(status.clone());
        }
    }
    crate::list::whole(list, view, pages.metadata())
}
