//! Objects in another version than they are stored in.
//!
//! Custom objects are stored as they were last written, each in the version that was the stored one then, and by the schema that
//! it had then. A webhook converts them, or they only get another `apiVersion`.
//!
//! ```text
//!   written ─► converted ─► pruned and defaulted as the stored version ─► store
//!   store ─► pruned and defaulted as the version it is of ─► converted ─► pruned as the one that is asked for ─► read
//! ```
//! The answer to a write has gone both ways: it is what a reader will see. Most objects are changed by none of that, and are
//! read as the bytes that they are.
//!
//! Source: `apiextensions-apiserver/pkg/apiserver/customresource_handler.go`, `schemaCoercingDecoder` and `…Converter`.

use std::slice;

use api::decode::{BRANCHES_MAX, branches};
use api::resources::Resource;
use api::status::Status;
use apiserver_core::custom::{Version, conversion};
use apiserver_core::options::ListOptions;
use apiserver_core::{meta, storage_form, stored};
use bytes::Bytes;
use serde_json::{Map, Value};

use crate::app::{App, fresh_uid};
use crate::router::Target;
use crate::storage::Stored;
use crate::webhooks::{Asked, Sort};
use crate::written::Written;
use crate::{definitions, large, read, webhooks};

/// Memory that the trees of a page's objects take at once, and one more. A few bytes make a large tree, and defaults make it of none.
const TREES_BYTES_MAX: usize = 64 << 20;
/// Of the JSON of the page's other objects: only defaults come to that, and a policy's parameters.
const TEXTS_BYTES_MAX: usize = 128 << 20;

/// Whether an object may be other than its stored bytes say: a webhook converts it, or it lacks defaults.
pub(crate) fn is_seen_otherwise(target: &Target) -> bool {
    target.custom.is_some() && !read::is_native(target.resource)
}

/// Whether that may go for what selectors look at. No schema changes names or labels.
pub(crate) fn is_selected_otherwise(target: &Target, options: &ListOptions) -> bool {
    read::selects(options)
        && is_seen_otherwise(target)
        && (has_webhook(target) || options.fields.fields().any(|field| !field.starts_with("metadata.")))
}

/// Whether the target's versions differ as only a webhook knows.
pub(crate) fn has_webhook(target: &Target) -> bool {
    target.custom.as_ref().is_some_and(|custom| custom.conversion.is_some())
}

/// Whether it has to be asked for these stored bytes.
pub(crate) fn needs_webhook(target: &Target, bytes: &[u8]) -> bool {
    let is_other = |version: &str| version.rsplit('/').next() != Some(target.resource.version);
    has_webhook(target) && stored::api_version(bytes).is_some_and(is_other)
}

/// What gives stored bytes as those of the target's version, if that takes no decoding.
pub(crate) fn serving(target: &Target) -> impl Fn(&Bytes) -> Option<Bytes> {
    let is_native = read::is_native(target.resource);
    move |bytes| match (is_native, &target.custom) {
        (true, Some(custom)) if is_unexpected(custom, bytes) => None,
        (true, _) => Some(bytes.clone()),
        (false, custom) => custom.as_ref()?.as_served(bytes),
    }
}

/// The same of one object.
pub(crate) fn as_served(target: &Target, bytes: &Bytes) -> Option<Bytes> {
    serving(target)(bytes)
}

/// Whether bytes are of a version that nothing is stored in, as far as this one's definition knows.
fn is_unexpected(custom: &Version, bytes: &[u8]) -> bool {
    stored::api_version(bytes).is_some_and(|version| match read::is_native(custom.resource) {
        true => version.rsplit('/').next() != Some(custom.resource.version),
        false => custom.schema_of(version).is_none(),
    })
}

/// A stored object on its way to a reader.
pub(crate) enum Shown {
    /// What could be made of its bytes.
    Straight(Bytes),
    /// In the target's version.
    Decoded(Decoded),
}

/// An object that waits with the others of its page.
pub(crate) enum Decoded {
    Tree(Value),
    /// As JSON, since those before it took [`TREES_BYTES_MAX`].
    Text(Vec<u8>),
}

impl Decoded {
    pub(crate) fn object(self) -> Result<Value, Status> {
        match self {
            Self::Tree(object) => Ok(object),
            Self::Text(json) => serde_json::from_slice(&json).map_err(Status::internal),
        }
    }
}

/// About the bytes that a tree takes.
pub(crate) fn memory(tree: &Value) -> usize {
    /// A map's first node has room for eleven.
    const NODE_BYTES: usize = 11 * size_of::<(String, Value)>();
    let members = |map: &Map<String, Value>| map.iter().map(|(key, one)| key.len() + memory(one)).sum::<usize>();
    size_of::<Value>()
        + match tree {
            Value::Object(map) if !map.is_empty() => NODE_BYTES + members(map),
            Value::Array(list) => list.iter().map(memory).sum(),
            Value::String(text) => text.len(),
            _ => 0,
        }
}

/// What `straight` makes of each object; those that it makes nothing of are decoded together.
pub(crate) async fn straight_or_decoded(
    app: &App,
    target: &Target,
    found: &[Stored],
    straight: impl FnMut(&Stored) -> Option<Bytes>,
) -> Result<Vec<Shown>, Status> {
    let made: Vec<Option<Bytes>> = found.iter().map(straight).collect();
    let others: Vec<Stored> =
        found.iter().zip(&made).filter(|(_, made)| made.is_none()).map(|(one, _)| one.clone()).collect();
    let mut decoded = decode_many(app, target, &others).await?.into_iter().map(Shown::Decoded);
    Ok(made.into_iter().filter_map(|made| made.map(Shown::Straight).or_else(|| decoded.next())).collect())
}

/// The 500 for more objects than [`decode_many`] keeps.
pub(crate) fn too_large() -> Status {
    Status::internal("these objects are too large together, with any defaults; ask for smaller pages, or select fewer")
}

/// Decodes objects of which there may be more than would fit as trees.
pub(crate) async fn decode_many(app: &App, target: &Target, found: &[Stored]) -> Result<Vec<Decoded>, Status> {
    let (mut trees, mut texts) = (0, 0);
    let keep = |object: Value| {
        if trees < TREES_BYTES_MAX {
            trees += memory(&object);
            return Ok(Decoded::Tree(object));
        }
        let json = serde_json::to_vec(&object).map_err(Status::internal)?;
        texts += json.len();
        if texts > TEXTS_BYTES_MAX { Err(too_large()) } else { Ok(Decoded::Text(json)) }
    };
    decode_each(app, target, found, keep).await
}

/// Decodes what is stored, in the target's version.
pub(crate) async fn decode(app: &App, target: &Target, found: &Stored) -> Result<Value, Status> {
    match target.custom {
        None => read::decode(target.resource, found),
        Some(_) => Ok(decode_all(app, target, slice::from_ref(found)).await?.remove(0)),
    }
}

/// The same of many objects.
pub(crate) async fn decode_all(app: &App, target: &Target, found: &[Stored]) -> Result<Vec<Value>, Status> {
    decode_each(app, target, found, Ok).await
}

/// What `make` makes of each of them. They are trees one at a time, unless a webhook is asked for many together.
pub(crate) async fn decode_each<T>(
    app: &App,
    target: &Target,
    found: &[Stored],
    mut make: impl FnMut(Value) -> Result<T, Status>,
) -> Result<Vec<T>, Status> {
    // Taken for one of this version, what a later definition has stored would lose its fields.
    if let Some(custom) = &target.custom
        && found.iter().any(|one| is_unexpected(custom, &one.value))
    {
        let newest = Box::pin(definitions::newest(app, custom)).await?;
        if newest.is_none_or(|newest| newest["metadata"]["generation"] != custom.generation) {
            return Err(Status::service_unavailable("the definition of this resource has changed").retry_after(1));
        }
    }
    let Some(custom) = target.custom.as_ref().filter(|_| is_seen_otherwise(target)) else {
        return found.iter().map(|found| make(read::decode(target.resource, found)?)).collect();
    };
    let (mut made, mut together, mut bytes) = (Vec::with_capacity(found.len()), Vec::new(), 0);
    for (at, one) in found.iter().enumerate() {
        let object = conformed(custom, read::as_stored(one)?)?;
        bytes += if has_webhook(target) { memory(&object) } else { TREES_BYTES_MAX };
        together.push(object);
        if bytes >= TREES_BYTES_MAX || at + 1 == found.len() {
            bytes = 0;
            for object in show(app, custom, std::mem::take(&mut together)).await? {
                made.push(make(object)?);
            }
        }
    }
    Ok(made)
}

fn conformed(custom: &Version, mut stored: Value) -> Result<Value, Status> {
    custom.conform(&mut stored).map_err(Status::internal)?;
    Ok(stored)
}

/// Stored objects that were [`conformed`], as a reader of this version sees them.
async fn show(app: &App, custom: &Version, objects: Vec<Value>) -> Result<Vec<Value>, Status> {
    let version = custom.resource.api_version();
    if objects.iter().all(|object| object["apiVersion"] == version) {
        return Ok(objects);
    }
    let mut objects = bring(app, custom, objects, &version).await?;
    for object in &mut objects {
        custom.prune(object).map_err(Status::internal)?;
        custom.drop_nulls(object);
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
    if let Some(custom) = &target.custom {
        return Ok(bring(app, custom, vec![object], &to.api_version()).await?.remove(0));
    }
    storage_form::convert(from, to, &mut object);
    Ok(object)
}

/// An object of the target's version as it is to be stored, and the version for that; `None` if it is stored as it is.
pub(crate) async fn to_store(
    app: &App,
    target: &Target,
    object: &Value,
) -> Result<Option<(&'static Resource, Value)>, Status> {
    let native = storage_form::storage_resource(target.resource);
    let Some(custom) = target.custom.as_ref().filter(|_| !std::ptr::eq(native, target.resource)) else {
        return Ok(None);
    };
    let stored = bring(app, custom, vec![object.clone()], &native.api_version()).await?.remove(0);
    Ok(Some((native, conformed(custom, stored)?)))
}

/// What became of that which [`to_store`] made, in the target's version.
pub(crate) async fn back(app: &App, target: &Target, written: Written) -> Result<Written, Status> {
    let Some(custom) = &target.custom else { return Ok(written) };
    let stored = written.object(storage_form::storage_resource(target.resource))?;
    Ok(Written::Tree(show(app, custom, vec![conformed(custom, stored)?]).await?.remove(0)))
}

/// Converts those that are of another `apiVersion`, in one question.
pub(crate) async fn bring(
    app: &App,
    custom: &Version,
    mut objects: Vec<Value>,
    version: &str,
) -> Result<Vec<Value>, Status> {
    let others: Vec<usize> = (0..objects.len()).filter(|index| objects[*index]["apiVersion"] != version).collect();
    let Some(hook) = custom.conversion.as_ref().filter(|_| !others.is_empty()) else {
        others.into_iter().for_each(|index| objects[index]["apiVersion"] = version.into());
        return Ok(objects);
    };
    let asked: Vec<&Value> = others.iter().map(|index| &objects[*index]).collect();
    let id = fresh_uid();
    large::keeps(|| objects.iter().map(memory).sum());
    let review = conversion::review(hook, &asked, version, &id).to_string().into();
    // They may grow by it.
    let branches = BRANCHES_MAX + 2 * asked.iter().map(|object| branches(object)).sum::<usize>();
    let answer = webhooks::ask(app, Sort::Converting, hook, Asked { review, branches }, None).await;
    let answer = answer.map_err(|why| format!("failed: {why}"));
    let converted =
        answer.and_then(|answer| conversion::answered(hook, &asked, version, &id, &answer)).map_err(|why| {
            let from = meta::text(asked[0], "/apiVersion");
            Status::untyped(format!("conversion webhook for {from}, Kind={} {why}", custom.resource.kind))
        })?;
    for (index, converted) in others.into_iter().zip(converted) {
        objects[index] = converted;
    }
    Ok(objects)
}
