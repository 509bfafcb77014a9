//! Custom resources whose versions a webhook converts into each other.
//!
//! Objects are stored as they were last written, each in the version that was the stored one then. Whoever reads or
//! writes another version goes through here.

use std::slice;

use api::resources::Resource;
use api::status::Status;
use apiserver_core::custom::{Version, conversion};
use apiserver_core::{meta, storage_form, stored};
use serde_json::Value;

use crate::app::{App, fresh_uid};
use crate::read;
use crate::router::Target;
use crate::storage::Stored;
use crate::webhooks;

fn converted(target: &Target) -> Option<&Version> {
    target.custom.as_deref().filter(|custom| custom.conversion.is_some())
}

/// Whether selectors may find other values in an object than its stored bytes have: a webhook converts it, or it lacks defaults.
pub(crate) fn is_seen_otherwise(target: &Target) -> bool {
    target.custom.is_some() && !read::is_native(target.resource)
}

/// Decodes what is stored, in the target's version.
pub(crate) async fn decode(app: &App, target: &Target, found: &Stored) -> Result<Value, Status> {
    match target.custom {
        None => read::decode(target.resource, found),
        Some(_) => Ok(decode_all(app, target, slice::from_ref(found)).await?.remove(0)),
    }
}

/// The same of many objects, which are asked for together.
pub(crate) async fn decode_all(app: &App, target: &Target, found: &[Stored]) -> Result<Vec<Value>, Status> {
    let mut objects = in_version(app, target, found).await?;
    // They were written by another schema, perhaps.
    if let Some(custom) = target.custom.as_ref().filter(|_| !read::is_native(target.resource)) {
        for object in &mut objects {
            custom.prune(object).map_err(Status::internal)?;
            custom.fill(object);
        }
    }
    Ok(objects)
}

/// An object of the target's resource in another version.
pub(crate) async fn convert(
    app: &App,
    target: &Target,
    mut object: Value,
    from: &Resource,
    to: &Resource,
) -> Result<Value, Status> {
    if let Some(custom) = converted(target) {
        return Ok(bring(app, custom, vec![object], to).await?.remove(0));
    }
    storage_form::convert(from, to, &mut object);
    Ok(object)
}

async fn in_version(app: &App, target: &Target, found: &[Stored]) -> Result<Vec<Value>, Status> {
    let Some(custom) = converted(target) else {
        return found.iter().map(|found| read::decode(target.resource, found)).collect();
    };
    let decode = |found: &Stored| {
        let decoded = stored::decode(&found.value, found.revision);
        decoded.map_err(|error| Status::internal(format!("stored object {} is not JSON: {error}", found.key)))
    };
    bring(app, custom, found.iter().map(decode).collect::<Result<_, _>>()?, target.resource).await
}

/// An object of the target's version as it is to be stored, and the version for that; `None` if it is stored as it is.
pub(crate) async fn to_store(
    app: &App,
    target: &Target,
    object: &Value,
) -> Result<Option<(&'static Resource, Value)>, Status> {
    let native = storage_form::storage_resource(target.resource);
    let Some(custom) = converted(target).filter(|_| !std::ptr::eq(native, target.resource)) else { return Ok(None) };
    Ok(Some((native, bring(app, custom, vec![object.clone()], native).await?.remove(0))))
}

/// Converts those that are of another version, in one question.
async fn bring(app: &App, custom: &Version, mut objects: Vec<Value>, to: &Resource) -> Result<Vec<Value>, Status> {
    let version = to.api_version();
    let others: Vec<usize> = (0..objects.len()).filter(|index| objects[*index]["apiVersion"] != version).collect();
    let Some(hook) = custom.conversion.as_ref().filter(|_| !others.is_empty()) else { return Ok(objects) };
    let asked: Vec<&Value> = others.iter().map(|index| &objects[*index]).collect();
    let id = fresh_uid();
    let answer = webhooks::ask(app, hook, &conversion::review(hook, &asked, &version, &id)).await;
    let converted = answer.and_then(|answer| conversion::answered(&asked, &version, &id, &answer)).map_err(|why| {
        let from = meta::text(asked[0], "/apiVersion");
        Status::untyped(format!("conversion webhook for {from}, Kind={} failed: {why}", to.kind))
    })?;
    for (index, converted) in others.into_iter().zip(converted) {
        objects[index] = converted;
    }
    Ok(objects)
}
