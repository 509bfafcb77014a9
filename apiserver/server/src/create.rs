//! Creation: a new object in its collection.

use std::sync::Arc;

use api::resources::Resource;
use api::status::Status;
use apiserver_core::authorization::Attributes;
use apiserver_core::custom::Version;
use apiserver_core::ownership::{Manager, Managers, Operation, Writer};
use apiserver_core::{fence, kinds, lifecycle, meta, storage_form};
use bytes::Bytes;
use http::{Response, StatusCode};
use serde_json::Value;

use crate::admission::Admission;
use crate::app::{App, fresh_uid, moment};
use crate::http::{Body, Call};
use crate::read::{self, storage_status};
use crate::router::{Target, view};
use crate::storage::{Change, Seen as SeenAt, StorageError, Write};
use crate::write::{CONFLICTS_MAX, encode_managed};
use crate::written::{self, Written};
use crate::{access, admission, body, claims, conversion, definitions, managed, quotas};

/// Names that are generated for one object, as in Kubernetes.
const NAMES_MAX: usize = 8;

/// An object as it was before it was written, without what is added then.
fn unwritten(resource: &'static Resource, value: &Bytes, owned: Option<&str>) -> Value {
    // It was written by this process a moment ago.
    let mut object = written::decode(resource, value, 0).unwrap_or_default();
    meta::unset(&mut object, "resourceVersion");
    if owned.is_some() {
        meta::unset(&mut object, "managedFields");
    }
    object
}

/// `POST` to a collection.
pub(crate) async fn create(app: &Arc<App>, call: &Call, target: &Target) -> Result<Response<Body>, Status> {
    let view = view(call, target, "create")?;
    make(app, call, target, body::object(call, target)?, None).await?.answer(target.resource, view, StatusCode::CREATED)
}

/// Creates what was to be replaced or applied and isn't there, if its author may do that too.
pub(crate) async fn instead(
    app: &Arc<App>,
    call: &Call,
    target: &Target,
    mut object: Value,
    owners: Option<&Managers>,
) -> Result<Written, Status> {
    let (group, resource, namespace, name) =
        (target.resource.group, target.resource.name, &target.namespace, target.name());
    let uid = meta::uid(&object);
    if !uid.is_empty() {
        let why = format!("uid mismatch: the provided object specified uid {uid}, and no existing object was found");
        return Err(Status::conflict(group, resource, name, &why));
    }
    access::demand(
        app,
        &call.user,
        &Attributes { verb: "create", group, resource, namespace, name: name.into(), ..Attributes::default() },
    )
    .await?;
    let said = meta::take(&mut object, "/metadata/resourceVersion");
    let mut made = make(app, call, target, object, owners).await?;
    // What is only tried has no revision to take its place.
    if let (Some(said), Written::Tree(tried)) = (said, &mut made)
        && call.options()?.dry_run
    {
        meta::set(tried, "resourceVersion", said);
    }
    Ok(made)
}

/// Admits and stores an object. Unless it has `owners` already, its author owns what he wrote and its defaults, and nothing that is
/// added from here on.
async fn make(
    app: &Arc<App>,
    call: &Call,
    target: &Target,
    mut object: Value,
    owners: Option<&Managers>,
) -> Result<Written, Status> {
    let (resource, dry_run, mut now) = (target.resource, call.options()?.dry_run, moment());
    lifecycle::set_namespace(resource, &target.namespace, &mut object)?;
    lifecycle::wipe_system_fields(&mut object);
    check_defined(app, target, &object)?;
    let mut beside = admission::on_create(app, resource, &target.namespace, meta::called(&object)).await?;
    let inherits_labels = kinds::inherits_labels(resource, &object);
    target.default(&mut object);
    kinds::default_times(resource, &mut object, &now.now);
    let manager = managed::manager(call, target, Operation::Update)?;
    let mut owned = owners.map_or_else(
        || managed::of_created(target, Writer { manager: &manager, now: &now.now }, &mut object),
        managed::as_json,
    );
    let admission = Admission::of(app, call, target, "CREATE");
    admission.mutate_new(&mut object, &mut owned).await?;
    call.warn(kinds::warnings::of_unprepared(resource, &object));
    // A Service is judged with the addresses and ports that it is to have.
    let later = claims::may_claim(resource).then_some(&admission);
    if inherits_labels {
        kinds::inherit_labels_anew(&mut object);
    }
    // A generated name that is taken is generated anew. Kept as text, which takes one allocation where a tree takes a hundred.
    let unnamed = meta::name(&object).is_empty().then(|| serde_json::to_vec(&object).unwrap_or_default());
    for _ in 0..NAMES_MAX {
        let prepared = lifecycle::prepare_create(resource, &target.namespace, &now, &mut object);
        if let Err(invalid) = target.complete(prepared, None, &mut object) {
            return Err(admission.refusal(invalid, &Value::Null, &object).await);
        }
        if later.is_none() {
            admission.validate_new(&object, owned.as_deref()).await?;
        }
        let defined = (resource.group == definitions::GROUP && !dry_run).then(|| meta::name(&object).to_owned());
        match (
            store(
                app,
                target,
                object,
                Entry {
                    owned: owned.as_deref(),
                    is_apply: owners.is_some(),
                    dry_run,
                    beside: beside.take(),
                    custom: target.custom.as_deref(),
                    is_needed: false,
                    admission: later,
                },
            )
            .await,
            &unnamed,
        ) {
            (Err(status), Some(unnamed)) if status.is_already_exists() => {
                (object, now) = (serde_json::from_slice(unnamed).map_err(|_| status)?, moment())
            }
            (created, _) => {
                if let Some(name) = defined {
                    Box::pin(definitions::establish(app, &name)).await;
                }
                return created;
            }
        }
    }
    Err(Status::already_exists(resource.group, resource.name, meta::called(&object)))
}

/// Refuses a custom object whose definition is going, or has been made anew: that one would serve it unpruned.
fn check_defined(app: &App, target: &Target, object: &Value) -> Result<(), Status> {
    let Some(version) = &target.custom else { return Ok(()) };
    let (definitions, resource) = (app.definitions.read(), target.resource);
    if definitions.is_ending(resource) || definitions.replaces(version) {
        return Err(definitions::terminating(resource, meta::called(object)));
    }
    Ok(())
}

/// Creates an object that the server needs itself: nobody admits it, and its fields are a `manager`'s.
pub(crate) async fn by_server(app: &App, target: &Target, manager: &str, mut object: Value) -> Result<Written, Status> {
    let (resource, now, api_version) = (target.resource, moment(), target.resource.api_version());
    (object["kind"], object["apiVersion"]) = (resource.kind.into(), api_version.as_str().into());
    target.default(&mut object);
    let manager =
        Manager { operation: Operation::Update, name: manager.to_owned(), api_version, subresource: String::new() };
    let owned = managed::of_created(target, Writer { manager: &manager, now: &now.now }, &mut object);
    lifecycle::prepare_create(resource, &target.namespace, &now, &mut object)?;
    insert(
        app,
        resource,
        object,
        Entry {
            owned: owned.as_deref(),
            is_apply: false,
            dry_run: false,
            is_needed: true,
            beside: None,
            custom: None,
            admission: None,
        },
    )
    .await
}

/// On what terms an object is stored.
struct Entry<'a> {
    /// Its `managedFields`.
    owned: Option<&'a str>,
    /// Unless it is, they are left out of what is too large with them.
    is_apply: bool,
    dry_run: bool,
    /// The server doesn't start without it, so no quota refuses it: there would be no API to raise that by.
    is_needed: bool,
    /// Its namespace, if that was looked at already.
    beside: Option<SeenAt>,
    /// What defines it, unless it is built in.
    custom: Option<&'a Version>,
    /// Who is still to judge it, once it has what it claims.
    admission: Option<&'a Admission<'a>>,
}

/// Stores a prepared object of the target's version; see [`insert`].
async fn store(app: &App, target: &Target, object: Value, entry: Entry<'_>) -> Result<Written, Status> {
    let converted = conversion::to_store(app, target, &object).await?;
    match converted {
        None => insert(app, target.resource, object, entry).await,
        Some((native, stored)) => {
            Box::pin(conversion::back(app, target, insert(app, native, stored, entry).await?)).await
        }
    }
}

/// Stores a prepared object.
async fn insert(
    app: &App,
    resource: &'static Resource,
    mut object: Value,
    entry: Entry<'_>,
) -> Result<Written, Status> {
    let Entry { mut owned, is_apply, dry_run, is_needed, mut beside, custom, admission } = entry;
    let (name, namespace) = (meta::name(&object).to_owned(), meta::namespace(&object).to_owned());
    let key = storage_form::key(resource, &namespace, &name);
    // Of all that were attempted: any of them may be the one that is there.
    let mut uids = Vec::new();
    claims::settle(app, resource, None, &mut object)?;
    for _ in 0..CONFLICTS_MAX {
        let beside = match beside.take() {
            None => admission::on_create(app, resource, &namespace, &name).await?,
            seen => seen,
        };
        let beside = [beside, definitions::on_create(app, custom, &name).await?];
        let unclaimed = claims::may_claim(resource).then(|| object.clone());
        if unclaimed.is_some() {
            Box::pin(claims::fill(app, resource, None, &mut object)).await?;
        }
        if let Some(admission) = admission {
            Box::pin(admission.validate_new(&object, owned)).await?;
        }
        let claim = claims::held(resource, &object);
        let quotas = match quotas::adjust(app, resource, None, Some(&object), None).await {
            Err(refusal) if is_needed && refusal.code() == 403 => quotas::Adjusted::default(),
            adjusted => adjusted?,
        };
        if dry_run {
            let exists = app.storage.get(&key).await.map_err(storage_status)?.is_some();
            return if exists {
                Err(Status::already_exists(resource.group, resource.name, &name))
            } else {
                Ok(Written::Tree(managed::with_owners(object, owned)))
            };
        }
        let lease = if kinds::is_event(resource) { app.event_lease().await.map_err(storage_status)? } else { 0 };
        let mut value = encode_managed(resource, &object, owned);
        let change = Change::Put { value: value.clone(), lease };
        let fence = fence::of_write(resource, None, &object, None);
        let (release, together) = (Vec::new(), quotas.writes.clone());
        let write = Write { key: key.clone(), expected: 0, change, claim, release, fence, beside, together };
        uids.push(meta::uid(&object).to_owned());
        // From here on the bytes say it all: a tree that waits for the store is freed by another thread, which costs more.
        drop(object);
        let created = app.storage.create(write, |change| {
            let mut another = unwritten(resource, &value, owned);
            kinds::renew_uid(resource, &mut another, &fresh_uid());
            uids.push(meta::uid(&another).to_owned());
            value = encode_managed(resource, &another, owned);
            *change = Change::Put { value: value.clone(), lease };
        });
        let created = created.await;
        let sheds_owners = matches!(created, Err(StorageError::TooLarge)) && owned.is_some() && !is_apply;
        match created {
            Ok(revision) => return Ok(Written::Stored(value, revision)),
            Err(StorageError::Conflict(Some(found))) => {
                let there = read::decode(resource, &found)?;
                return if uids.iter().any(|uid| uid == meta::uid(&there)) {
                    Ok(Written::Stored(found.value, found.revision))
                } else if meta::is_deleting(&there) {
                    Err(Status::already_exists(resource.group, resource.name, &name).context("object is being deleted"))
                } else {
                    Err(Status::already_exists(resource.group, resource.name, &name))
                };
            }
            // Not the object but a claimed key is taken: choose another, or say which.
            // Or the namespace, the definition or a quota was changed meanwhile: whether there is still room is asked again.
            Err(StorageError::Conflict(None) | StorageError::Moved) => {}
            Err(StorageError::TooLarge) if sheds_owners => {}
            Err(other) => return Err(storage_status(other)),
        }
        object = unclaimed.unwrap_or_else(|| unwritten(resource, &value, owned));
        owned = owned.filter(|_| !sheds_owners);
        // A3: an attempt without an answer may have made one of this UID, which is gone again.
        kinds::renew_uid(resource, &mut object, &fresh_uid());
    }
    let why = "its namespace, or an address or port that it claims, is being changed too often; try again";
    Err(Status::conflict(resource.group, resource.name, &name, why))
}
