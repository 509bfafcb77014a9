//! Writes to what is there: update, patch, delete.
//!
//! Each takes what is stored, lets the core decide, and commits with the
//! version it took as guard; a conflict with another writer is tried again
//! unless the client named the version it had seen.

use std::sync::Arc;

use api::decode::{self, Validation};
use api::merge;
use api::resources::Resource;
use api::status::{Cause, Status};
use apiserver_core::fence::Fence;
use apiserver_core::lifecycle::{self, Part};
use apiserver_core::negotiate::{self, Encoding};
use apiserver_core::options;
use apiserver_core::ownership::{Manager, Operation};
use apiserver_core::{fence, kinds, meta, storage_form, stored};
use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, header};
use serde_json::Value;

use crate::app::App;
use crate::http::{Body, Call};
use crate::judges::Judges;
use crate::managed::{Owners, with_owners};
use crate::read::{is_native, storage_status};
use crate::router::{Target, view};
use crate::storage::{Change, StorageError, Stored, Together, Write};
use crate::written::Written;
use crate::{admission, claims, conversion, managed, quotas};

/// How often a write is tried again after another writer came first.
pub(crate) const CONFLICTS_MAX: usize = 8;

/// A decoded body and what was remarkable about it.
pub(crate) struct Received {
    pub(crate) object: Value,
    pub(crate) warnings: Vec<String>,
}

pub(crate) fn validation(call: &Call) -> Result<Validation, Status> {
    match call.query.filled("fieldValidation") {
        None | Some("Warn") => Ok(Validation::Warn),
        Some("Ignore") => Ok(Validation::Ignore),
        Some("Strict") => Ok(Validation::Strict),
        Some(other) => {
            let why = format!(
                "fieldValidation: Unsupported value: {other:?}: supported values: \"Ignore\", \"Strict\", \"Warn\""
            );
            Err(Status::invalid_options("CreateOptions", &why))
        }
    }
}

/// Decodes a request's body as an object of the resource.
pub(crate) fn receive(call: &Call, resource: &Resource) -> Result<Received, Status> {
    let encoding = negotiate::body_encoding(call.header(header::CONTENT_TYPE)).ok_or_else(unsupported_body)?;
    let validation = validation(call)?;
    let bad = |error: &dyn std::fmt::Display| {
        Status::bad_request(format!(
            "{} in version {:?} cannot be handled as a {}: {error}",
            resource.kind, resource.version, resource.kind
        ))
    };
    let decoded = match encoding {
        Encoding::Json => decode::json(&call.body, resource.ty, validation).map_err(|e| bad(&e))?,
        Encoding::Yaml => decode::yaml(&call.body, resource.ty, validation).map_err(|e| bad(&e))?,
        Encoding::Protobuf => {
            let object = api::protobuf::decode_object(&call.body).map_err(|e| bad(&e))?;
            decode::Decoded { object, warnings: Vec::new() }
        }
    };
    let mut object = decoded.object;
    check_kind(resource, &mut object)?;
    Ok(Received { object, warnings: decoded.warnings })
}

/// As [`receive`], for an object of the target: a custom resource has a schema of its own.
pub(crate) fn receive_object(call: &Call, target: &Target) -> Result<Received, Status> {
    let mut received = receive(call, target.resource)?;
    received.warnings.extend(prune(call, target, &mut received.object)?);
    Ok(received)
}

/// Removes what a custom resource's schema doesn't know; returns what is to be told of it.
pub(crate) fn prune(call: &Call, target: &Target, object: &mut Value) -> Result<Vec<String>, Status> {
    let Some(custom) = &target.custom else { return Ok(Vec::new()) };
    let unknown = custom.prune(object);
    let told = || unknown.iter().map(|field| format!("unknown field {field:?}"));
    match validation(call)? {
        Validation::Strict if !unknown.is_empty() => {
            let all: Vec<String> = told().collect();
            let kind = custom.resource.kind;
            Err(Status::bad_request(format!(
                "{kind} in version {:?} cannot be handled as a {kind}: strict decoding error: {}",
                custom.resource.version,
                all.join(", ")
            )))
        }
        Validation::Warn => Ok(custom.warning.iter().cloned().chain(told()).collect()),
        _ => Ok(custom.warning.iter().cloned().collect()),
    }
}

pub(crate) fn unsupported_body() -> Status {
    Status::unsupported_media_type(
        "the body of the request was in an unknown format - accepted media types include: application/json, application/yaml, application/vnd.kubernetes.protobuf",
    )
}

/// A body that says what it is must be what the path says; one that doesn't is told.
pub(crate) fn check_kind(resource: &Resource, object: &mut Value) -> Result<(), Status> {
    let (wanted_version, wanted_kind) = (resource.kind_api_version(), resource.kind);
    let text = |field: &str| object.get(field).and_then(Value::as_str).unwrap_or("").to_owned();
    let (version, kind) = (text("apiVersion"), text("kind"));
    // kubectl before 1.22 evicts by the version before.
    let accepted = version == wanted_version || (wanted_kind == "Eviction" && version == "policy/v1beta1");
    if !version.is_empty() && !accepted {
        return Err(Status::bad_request(format!(
            "the API version in the data ({version}) does not match the expected API version ({wanted_version})"
        )));
    }
    if !kind.is_empty() && kind != wanted_kind {
        return Err(Status::bad_request(format!(
            "{kind} in version {:?} cannot be handled as a {wanted_kind}: converting ({version}, Kind={kind}) to ({wanted_version}, Kind={wanted_kind}): unknown conversion",
            resource.version
        )));
    }
    if let Some(map) = object.as_object_mut() {
        map.insert("apiVersion".to_owned(), wanted_version.into());
        map.insert("kind".to_owned(), wanted_kind.into());
    }
    Ok(())
}

/// Adds `Warning` headers. Source: RFC 7234 §5.5, as Kubernetes uses it.
pub(crate) fn with_warnings(mut response: Response<Body>, warnings: &[String]) -> Response<Body> {
    for warning in warnings {
        let quoted = warning.replace('\\', "\\\\").replace('"', "\\\"");
        if let Ok(value) = HeaderValue::from_str(&format!("299 - \"{quoted}\"")) {
            response.headers_mut().append(header::WARNING, value);
        }
    }
    response
}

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
    match target.sub.and_then(|s| s.subresource) {
        Some("status") => Part::Status,
        Some("approval") => Part::Approval,
        Some("ephemeralcontainers") => Part::EphemeralContainers,
        Some("resize") => Part::Resize,
        _ => Part::Main,
    }
}

/// `PUT` of an object or its status.
pub(crate) async fn update(app: &Arc<App>, call: &Call, target: &Target) -> Result<Response<Body>, Status> {
    let resource = target.resource;
    let view = view(call)?;
    let dry_run = options::dry_run(&call.query)?;
    let received = receive_object(call, target)?;
    let name = meta::name(&received.object);
    if name.is_empty() {
        let name = target.name();
        let why = format!("the name of the object ({name} based on URL) was undeterminable: name must be provided");
        return Err(Status::bad_request(why));
    }
    if name != target.name() {
        return Err(Status::bad_request(format!(
            "the name of the object ({name}) does not match the name on the URL ({})",
            target.name()
        )));
    }
    let namespace = meta::namespace(&received.object);
    if resource.namespaced && !namespace.is_empty() && namespace != target.namespace {
        return Err(Status::bad_request(format!(
            "the namespace of the object ({namespace}) does not match the namespace on the URL ({})",
            target.namespace
        )));
    }
    let manager = managed::manager(call, target, Operation::Update)?;
    let judges = Judges::of(app, &call.user, target, "UPDATE", dry_run);
    let terms = Terms { dry_run, known: None, judges: judges.as_ref(), owners: Owners::of(call, &manager) };
    let is_blind = meta::resource_version(&received.object).is_empty();
    let updated = modify(app, target, terms, Some(&manager), |old| {
        if is_blind && !kinds::may_be_replaced_unseen(resource) {
            let why = "Invalid value: 0: must be specified for an update";
            let cause = Cause::new("FieldValueInvalid", "metadata.resourceVersion", why);
            return Err(Status::invalid(resource.group, resource.kind, name, vec![cause]));
        }
        admission::check_update(app, &call.user, target, old, &received.object)?;
        Ok(received.object.clone())
    })
    .await?;
    let mut warnings = received.warnings;
    warnings.extend(judges.iter().flat_map(Judges::warnings));
    Ok(with_warnings(updated.answer(resource, view, StatusCode::OK)?, &warnings))
}

/// `PATCH` of an object or its status.
pub(crate) async fn patch(app: &Arc<App>, call: &Call, target: &Target) -> Result<Response<Body>, Status> {
    if patch_type(call) == "application/apply-patch+yaml" {
        return Box::pin(managed::apply(app, call, target)).await;
    }
    if call.query.get("force").is_some() {
        let why = "force: Forbidden: may not be specified for non-apply patch";
        return Err(Status::invalid_options("PatchOptions", why));
    }
    let view = view(call)?;
    let dry_run = options::dry_run(&call.query)?;
    let manager = managed::manager(call, target, Operation::Update)?;
    let mut warnings = Vec::new();
    let judges = Judges::of(app, &call.user, target, "UPDATE", dry_run);
    let terms = Terms { dry_run, known: None, judges: judges.as_ref(), owners: Owners::of(call, &manager) };
    let updated = modify(app, target, terms, Some(&manager), |old| {
        let (mut patched, mut told) = apply_patch(call, target.resource, old)?;
        told.extend(prune(call, target, &mut patched)?);
        admission::check_update(app, &call.user, target, old, &patched)?;
        warnings = told;
        Ok(patched)
    })
    .await?;
    warnings.extend(judges.iter().flat_map(Judges::warnings));
    Ok(with_warnings(updated.answer(target.resource, view, StatusCode::OK)?, &warnings))
}

fn patch_type(call: &Call) -> &str {
    call.header(header::CONTENT_TYPE).split(';').next().unwrap_or("").trim()
}

/// Applies the body as a patch of the kind its content type names.
pub(crate) fn apply_patch(call: &Call, resource: &Resource, old: &Value) -> Result<(Value, Vec<String>), Status> {
    let mut object = old.clone();
    let parse = || -> Result<Value, Status> {
        serde_json::from_slice(&call.body).map_err(|e| Status::bad_request(format!("error decoding patch: {e}")))
    };
    match patch_type(call) {
        "application/json-patch+json" => {
            merge::json_patch(&mut object, &call.body).map_err(|e| e.to_status(resource, meta::name(old)))?;
        }
        "application/merge-patch+json" => merge::merge_patch(&mut object, &parse()?),
        "application/strategic-merge-patch+json" => {
            let ty = resource.ty.ok_or_else(|| unsupported_patch("strategic merge needs a schema"))?;
            merge::strategic(ty, &mut object, &parse()?).map_err(|e| e.to_status(resource, meta::name(old)))?;
        }
        other => return Err(unsupported_patch(other)),
    }
    // What the patch wrote is checked as a body would be.
    let mut warnings = Vec::new();
    if let Some(ty) = resource.ty {
        let validation = validation(call)?;
        warnings = decode::check(ty, &mut object, validation).map_err(|error| {
            Status::bad_request(format!(
                "{} in version {:?} cannot be handled as a {}: {error}",
                resource.kind, resource.version, resource.kind
            ))
        })?;
    }
    check_kind(resource, &mut object)?;
    if meta::name(&object) != meta::name(old) {
        return Err(Status::bad_request(format!(
            "the name of the object ({}) does not match the name on the URL ({})",
            meta::name(&object),
            meta::name(old)
        )));
    }
    Ok((object, warnings))
}

fn unsupported_patch(found: &str) -> Status {
    Status::unsupported_media_type(format!(
        "the body of the request was in an unknown format ({found}) - accepted media types include: application/json-patch+json, application/merge-patch+json, application/strategic-merge-patch+json, application/apply-patch+yaml"
    ))
}

/// On what terms a change is made.
#[derive(Clone, Copy, Default)]
pub(crate) struct Terms<'a> {
    /// It is only tried.
    pub(crate) dry_run: bool,
    /// Up to which revision its author knew the pods of the node in question: it is refused if the node was given one since.
    pub(crate) known: Option<i64>,
    /// Who else has a say in it.
    pub(crate) judges: Option<&'a Judges<'a>>,
    pub(crate) owners: Owners<'a>,
}

/// Reads an object, changes it and commits; again if another writer came between. What changed is `manager`'s from then on.
pub(crate) async fn modify(
    app: &Arc<App>,
    target: &Target,
    terms: Terms<'_>,
    manager: Option<&Manager>,
    change: impl FnMut(&Value) -> Result<Value, Status>,
) -> Result<Written, Status> {
    let prepare = |old: &Value, new: &mut Value| managed::prepare_update(target, manager, old, new);
    modify_with(app, target, terms, change, prepare).await
}

/// As [`modify`], with a preparation of the caller's.
pub(crate) async fn modify_with(
    app: &Arc<App>,
    target: &Target,
    terms: Terms<'_>,
    mut change: impl FnMut(&Value) -> Result<Value, Status>,
    prepare: impl Fn(&Value, &mut Value) -> Result<(), Status>,
) -> Result<Written, Status> {
    let (resource, key) = (target.resource, target.key());
    // Webhooks and conversions are shown all of an object; what the server claims for it is nobody's.
    let is_whole = matches!(terms.owners, Owners::Within)
        || terms.judges.is_some()
        || target.custom.is_some()
        || claims::may_claim(resource)
        || !is_native(resource);
    let mut turn = async |current: Option<Stored>| -> Result<Turn, Status> {
        let current = current.ok_or_else(|| target.not_found())?;
        let parts = if is_whole { None } else { stored::decode_apart(&current.value, current.revision) };
        let (old, apart) = match parts {
            Some(parts) => parts,
            None => (conversion::decode(app, target, &current).await?, None),
        };
        let mut new = change(&old)?;
        prepare(&old, &mut new)?;
        if let Some(judges) = terms.judges {
            new = judges.mutate(&old, new).await?;
            prepare(&old, &mut new)?;
            judges.validate(&old, &new).await?;
        }
        claims::settle(app, resource, Some(&old), &mut new)?;
        if !lifecycle::differs(&old, &new) && !current.is_stale {
            return Ok(Turn::Unwritten(with_owners(old, apart)));
        }
        let apart = apart.and_then(|json| terms.owners.carry(target, json, &old, &mut new));
        if terms.dry_run {
            return Ok(Turn::Unwritten(with_owners(new, apart)));
        }
        let fence = fence::of_write(resource, Some(&old), &new, terms.known);
        let left = (!lifecycle::is_finished(resource, &new)).then_some(&new);
        let quotas = quotas::adjust(app, resource, Some(&old), left).await?;
        let (fenced, together) = (fence.clone(), quotas.writes.clone());
        let committed = match conversion::to_store(app, target, &new).await? {
            None => commit(app, resource, &current, old, (new, apart), fenced, together).await,
            Some((native, stored)) => {
                let committed = commit(app, native, &current, old, (stored, apart), fenced, together).await;
                committed.map(|written| {
                    meta::set(&mut new, "resourceVersion", written.version());
                    Written::Tree(new)
                })
            }
        };
        match committed {
            Ok(written) => Ok(Turn::Written(written)),
            Err(StorageError::Moved) => Ok(Turn::Overtaken(Some(current))),
            Err(StorageError::Conflict(now)) => Ok(Turn::Overtaken(now)),
            Err(StorageError::Fenced(revision)) => Ok(Turn::Failed(fence.map_or_else(
                || storage_status(StorageError::Fenced(revision)),
                |fence| fence.refusal(target.name(), revision),
            ))),
            Err(other) => Ok(Turn::Failed(storage_status(other))),
        }
    };
    // The first turn is made from a guess if there is one, and counts if it wrote (R1).
    let mut found = match app.storage.guess(&key) {
        Some(guess) => match turn(Some(guess)).await {
            Ok(Turn::Written(written)) => return Ok(written),
            Ok(Turn::Overtaken(now)) => now,
            Ok(Turn::Failed(status)) => return Err(status),
            _ => app.storage.get(&key).await.map_err(storage_status)?,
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

/// What became of one attempt to change an object.
enum Turn {
    Written(Written),
    /// There was nothing to write.
    Unwritten(Value),
    /// Another writer came first; here is what is stored now.
    Overtaken(Option<Stored>),
    /// The store refused it, or didn't answer: it may have been written, and mustn't be made again (A2).
    Failed(Status),
}

/// Writes a new version with the `managedFields` that are apart from it, or removes the object if that version lets it go.
async fn commit(
    app: &App,
    resource: &'static Resource,
    current: &Stored,
    old: Value,
    (mut new, apart): (Value, Option<&str>),
    fence: Option<Fence>,
    together: Vec<Together>,
) -> Result<Written, StorageError> {
    let claim = claims::fill(app, resource, &mut new).await.map_err(|s| StorageError::Other(s.to_string()))?;
    let (held, kept) = (claims::held(resource, &old), claims::held(resource, &new));
    let finished = lifecycle::is_finished(resource, &new);
    let lease = if resource.name == "events" && !finished { app.event_lease().await? } else { 0 };
    let value = if finished { Bytes::new() } else { encode_managed(resource, &new, apart) };
    let write = Write {
        key: current.key.clone(),
        expected: current.revision,
        change: if finished { Change::Delete } else { Change::Put { value: value.clone(), lease } },
        claim: if finished { Vec::new() } else { claims::without(claim, &held) },
        release: if finished { held } else { claims::without(held, &kept) },
        fence: fence.filter(|_| !finished),
        beside: None,
        together,
    };
    // What is gone isn't stored any more: it is shown as it was at last.
    let last = finished.then(|| with_owners(new, apart));
    drop(old);
    let revision = app.storage.write(write).await?;
    Ok(match last {
        None => Written::Stored(value, revision),
        Some(mut last) => {
            meta::set(&mut last, "resourceVersion", revision.to_string());
            Written::Tree(last)
        }
    })
}
