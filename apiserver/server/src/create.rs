//! Creation: a new object in its collection.

use std::sync::Arc;

use api::resources::Resource;
use api::status::Status;
use apiserver_core::ownership::Operation;
use apiserver_core::{fence, lifecycle, meta, options, storage_form};
use bytes::Bytes;
use http::{Response, StatusCode};
use serde_json::Value;

use crate::app::{App, fresh_uid, moment};
use crate::http::{Body, Call};
use crate::judges::Judges;
use crate::read::{self, storage_status};
use crate::router::{Target, view};
use crate::storage::{Change, StorageError, Write};
use crate::write::{CONFLICTS_MAX, encode_managed, receive_object, with_warnings};
use crate::written::{self, Written};
use crate::{admission, claims, conversion, managed, quotas};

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
    let resource = target.resource;
    let view = view(call)?;
    let dry_run = options::dry_run(&call.query)?;
    if resource.namespaced && target.namespace.is_empty() {
        return Err(Status::method_not_allowed(resource.group, resource.name, "create"));
    }
    let manager = managed::manager(call, target, Operation::Update)?;
    if app.definitions.read().is_ending(resource) {
        return Err(Status::method_not_allowed(resource.group, resource.name, "create"));
    }
    let received = receive_object(call, target)?;
    let mut object = received.object;
    let mut warnings = received.warnings;
    warnings.extend(admission::admit(app, &call.user, target, &mut object).await?);
    let judges = Judges::of(app, &call.user, target, "CREATE", dry_run);
    if let Some(judges) = &judges {
        // They see the object as it is to be, with its namespace and defaults.
        if let Some(ty) = resource.ty {
            api::defaults::apply(ty, &mut object);
        }
        if resource.namespaced {
            meta::set(&mut object, "namespace", target.namespace.as_str());
        }
        object = judges.mutate(&Value::Null, object).await?;
    }
    // A generated name that is taken is generated anew.
    let is_generated = !meta::field(&object, "generateName").is_empty() && meta::name(&object).is_empty();
    // Kept as text, which takes one allocation where a tree takes a hundred: it is seldom needed.
    let unnamed = is_generated.then(|| serde_json::to_vec(&object).unwrap_or_default());
    for _ in 0..CONFLICTS_MAX {
        lifecycle::prepare_create(resource, &target.namespace, &moment(), &mut object)?;
        target.complete(None, &mut object)?;
        if let Some(judges) = &judges {
            judges.validate(&Value::Null, &object).await?;
        }
        let owned = managed::of_created(target, &manager, &object);
        match (store(app, target, object, owned.as_deref(), dry_run).await, &unnamed) {
            (Err(status), Some(unnamed)) if status.is_already_exists() => {
                object = serde_json::from_slice(unnamed).map_err(|_| status)?;
            }
            (created, _) => {
                warnings.extend(judges.iter().flat_map(Judges::warnings));
                return Ok(with_warnings(created?.answer(resource, view, StatusCode::CREATED)?, &warnings));
            }
        }
    }
    Err(Status::already_exists(resource.group, resource.name, meta::field(&object, "generateName")))
}

/// Stores a prepared object of the target's version; see [`insert`].
pub(crate) async fn store(
    app: &App,
    target: &Target,
    mut object: Value,
    owned: Option<&str>,
    dry_run: bool,
) -> Result<Written, Status> {
    let Some((native, stored)) = conversion::to_store(app, target, &object).await? else {
        return insert(app, target.resource, object, owned, dry_run).await;
    };
    let created = insert(app, native, stored, owned, dry_run).await?.object(native)?;
    for field in ["uid", "resourceVersion"] {
        meta::set(&mut object, field, meta::field(&created, field));
    }
    Ok(Written::Tree(managed::with_owners(object, owned)))
}

/// Stores a prepared object; `owned` are its `managedFields`, if it has none itself.
pub(crate) async fn insert(
    app: &App,
    resource: &'static Resource,
    mut object: Value,
    owned: Option<&str>,
    dry_run: bool,
) -> Result<Written, Status> {
    let (name, namespace) = (meta::name(&object).to_owned(), meta::namespace(&object).to_owned());
    let key = storage_form::key(resource, &namespace, &name);
    // Of all that were attempted: any of them may be the one that is there.
    let mut uids = Vec::new();
    claims::settle(app, resource, None, &mut object)?;
    for _ in 0..CONFLICTS_MAX {
        let beside = admission::on_create(app, resource, &namespace, meta::name(&object)).await?;
        let unclaimed = claims::may_claim(resource).then(|| object.clone());
        let claim = claims::fill(app, resource, &mut object).await?;
        let quotas = quotas::adjust(app, resource, None, Some(&object)).await?;
        if dry_run {
            let exists = app.storage.get(&key).await.map_err(storage_status)?.is_some();
            return if exists {
                Err(Status::already_exists(resource.group, resource.name, &name))
            } else {
                Ok(Written::Tree(object))
            };
        }
        let lease = if resource.name == "events" { app.event_lease().await.map_err(storage_status)? } else { 0 };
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
            meta::set(&mut another, "uid", fresh_uid());
            uids.push(meta::uid(&another).to_owned());
            value = encode_managed(resource, &another, owned);
            *change = Change::Put { value: value.clone(), lease };
        });
        match created.await {
            Ok(revision) => return Ok(Written::Stored(value, revision)),
            Err(StorageError::Conflict(Some(found))) => {
                let there = read::decode(resource, &found)?;
                return if uids.iter().any(|uid| uid == meta::uid(&there)) {
                    Ok(Written::Stored(found.value, found.revision))
                } else {
                    Err(Status::already_exists(resource.group, resource.name, &name))
                };
            }
            // Not the object but a claimed key is taken: choose another, or say which.
            Err(StorageError::Conflict(None)) => {
                object = unclaimed.unwrap_or_else(|| unwritten(resource, &value, owned));
                claims::explain(app, resource, &object).await?;
                meta::set(&mut object, "uid", fresh_uid());
            }
            // The namespace or a quota was changed meanwhile: whether there is still room is asked again.
            Err(StorageError::Moved) => {
                object = unclaimed.unwrap_or_else(|| unwritten(resource, &value, owned));
            }
            Err(other) => return Err(storage_status(other)),
        }
    }
    let why = "its namespace, or an address or port that it claims, is being changed too often; try again";
    Err(Status::conflict(resource.group, resource.name, &name, why))
}
