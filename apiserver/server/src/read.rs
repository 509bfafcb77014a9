//! Reads: one object, or a list.

use std::sync::Arc;

use api::resources::Resource;
use api::status::Status;
use apiserver_core::options::{ListOptions, VersionMatch, parse_version};
use apiserver_core::page::{self, Continue};
use apiserver_core::render::{self, View};
use apiserver_core::{fieldset, storage_form, stored};
use http::{Response, StatusCode};
use serde_json::Value;

use crate::app::App;
use crate::http::{Body, Call, reply};
use crate::router::{Target, view};
use crate::storage::{Page, StorageError, Stored};
use crate::written::Written;
use crate::{cached, conversion};

/// Objects read from the store at once, however many are asked for.
const PAGE_OBJECTS_MAX: i64 = 1000;

/// The Status of a store's refusal that has no better meaning in the request at hand.
pub(crate) fn storage_status(error: StorageError) -> Status {
    match error {
        StorageError::Conflict(_) | StorageError::Fenced(_) | StorageError::Moved => {
            Status::internal("an unguarded request met a conflict".to_owned())
        }
        StorageError::Compacted => page::expired(None),
        StorageError::Future => Status::timeout("Too large resource version", 1),
        StorageError::TooLarge => Status::request_entity_too_large("the object is larger than the store takes"),
        StorageError::Unavailable(why) => {
            Status::service_unavailable(format!("the store can't be reached: {why}")).retry_after(1)
        }
        StorageError::Other(why) => Status::internal(why),
    }
}

/// Decodes what is stored, in the version that was asked for.
pub(crate) fn decode(resource: &'static Resource, found: &Stored) -> Result<Value, Status> {
    let mut object = stored::decode(&found.value, found.revision)
        .map_err(|e| Status::internal(format!("stored object {} is not JSON: {e}", found.key)))?;
    storage_form::convert(storage_form::storage_resource(resource), resource, &mut object);
    Ok(object)
}

/// Whether the resource is stored in the version it is asked for in.
pub(crate) fn is_native(resource: &'static Resource) -> bool {
    std::ptr::eq(resource, storage_form::storage_resource(resource))
        && !resource.custom.as_ref().is_some_and(|custom| custom.is_mixed)
}

/// An object's answer.
pub(crate) fn answer_object(
    resource: &'static Resource,
    view: View,
    code: StatusCode,
    object: Value,
) -> Result<Response<Body>, Status> {
    let rendered = render::encode(view.form.encoding, &render::shaped(resource, view, object))?;
    Ok(reply(code, &rendered.content_type, rendered.body))
}

/// `GET` of an object.
pub(crate) async fn get(app: &Arc<App>, call: &Call, target: &Target) -> Result<Response<Body>, Status> {
    let view = view(call, target, "get")?;
    if let Some(least @ 1..) = call.query.filled("resourceVersion").map(parse_version).transpose()?
        && least > app.hub.progress()
    {
        let revision = app.storage.revision().await.map_err(storage_status)?;
        if least > revision {
            return Err(Status::too_large_version(least, revision));
        }
    }
    let found = app.storage.get_known(&target.key()).await.map_err(storage_status)?;
    let found = found.ok_or_else(|| target.not_found())?;
    if is_native(target.resource) {
        return Written::Stored(found.value, found.revision).answer(target.resource, view, StatusCode::OK);
    }
    answer_object(target.resource, view, StatusCode::OK, conversion::decode(app, target, &found).await?)
}

/// The key prefix of a collection, narrowed to a namespace.
pub(crate) fn collection_prefix(target: &Target) -> String {
    let mut prefix = storage_form::prefix(target.resource);
    if !target.namespace.is_empty() {
        prefix.push_str(&target.namespace);
        prefix.push('/');
    }
    prefix
}

/// The first key behind every key with the prefix, which ends in a slash.
pub(crate) fn prefix_end(prefix: &str) -> String {
    let mut end = prefix.trim_end_matches('/').to_owned();
    end.push('0');
    end
}

/// Refuses selectors that name a field the kind doesn't offer.
pub(crate) fn check_fields(resource: &Resource, options: &ListOptions) -> Result<(), Status> {
    for field in options.fields.fields() {
        if !fieldset::is_selectable(resource, field) {
            // Kinds with fields of their own say it otherwise.
            let has_own = resource.custom.is_some()
                || fieldset::is_selectable(resource, "status.phase")
                || fieldset::is_selectable(resource, "type");
            return Err(Status::bad_request(if has_own {
                format!("field label not supported: {field}")
            } else {
                format!("{field:?} is not a known field selector: only \"metadata.name\", \"metadata.namespace\"")
            }));
        }
    }
    Ok(())
}

/// What a list found.
pub(crate) struct Listed {
    pub(crate) items: Vec<Stored>,
    pub(crate) revision: i64,
    pub(crate) next: Option<Continue>,
    pub(crate) remaining: Option<i64>,
}

/// Reads a collection: pages from the store until the limit is reached or all is seen.
pub(crate) async fn collect(app: &App, target: &Target, options: &ListOptions) -> Result<Listed, Status> {
    let (collection, prefix) = (storage_form::prefix(target.resource), collection_prefix(target));
    // Nodes, and `kubectl wait`, ask for single objects this way: the others aren't read.
    let is_in_one_place = !target.resource.namespaced || !target.namespace.is_empty();
    let name = target.name.as_deref().or(options.fields.required("metadata.name")).filter(|_| is_in_one_place);
    let end = name.map_or_else(|| prefix_end(&prefix), |name| format!("{prefix}{name}\0"));
    let token = options.continue_token.as_deref().map(Continue::decode).transpose()?;
    let mut revision = match (&token, options.version_match, options.resource_version) {
        (Some(token), _, _) => token.revision.max(0),
        (None, Some(VersionMatch::Exact), Some(version)) => version,
        _ => 0,
    };
    let mut start = match &token {
        Some(token) => format!("{prefix}{}", token.start),
        None => format!("{prefix}{}", name.unwrap_or("")),
    };
    let mut listed = Listed { items: Vec::new(), revision: 0, next: None, remaining: None };
    let selects = !options.labels.is_everything() || !options.fields.is_everything();
    loop {
        let wanted = options.limit.saturating_sub(listed.items.len() as i64);
        let size = if options.limit > 0 && !selects { wanted.min(PAGE_OBJECTS_MAX) } else { PAGE_OBJECTS_MAX };
        let page =
            cached::page(app, &collection, [&start, &end], size, revision).await.map_err(|error| match error {
                StorageError::Compacted => page::expired(token.as_ref()),
                other => storage_status(other),
            })?;
        revision = page.revision;
        listed.revision = revision;
        if let (None, Some(least)) = (&token, options.resource_version)
            && least > revision
        {
            return Err(Status::too_large_version(least, revision));
        }
        let (more, count, read) = (page.more, page.count, page.items.len());
        if start == prefix {
            cached::listed(app, &collection, &page);
            app.seats.note_size(target.resource.group, target.resource.name, &target.namespace, count);
        }
        let looked = take(app, target, options, page, &mut listed).await?;
        let Some(last) = looked.last else { break };
        start = format!("{last}\0");
        let full = options.limit > 0 && listed.items.len() as i64 >= options.limit;
        if full && (more || looked.count < read) {
            listed.next = Some(Continue { revision, start: start[prefix.len()..].to_owned() });
            listed.remaining = (!selects).then_some(count - looked.count as i64);
        }
        if full || !more {
            break;
        }
    }
    Ok(listed)
}

/// How far into a page a list got.
struct Looked {
    count: usize,
    last: Option<String>,
}

/// Adds a page's matching objects, up to the limit.
async fn take(
    app: &App,
    target: &Target,
    options: &ListOptions,
    page: Page,
    listed: &mut Listed,
) -> Result<Looked, Status> {
    let selects = !options.labels.is_everything() || !options.fields.is_everything();
    let shown = match selects && conversion::is_seen_otherwise(target) {
        true => Some(Box::pin(conversion::decode_all(app, target, &page.items)).await?),
        false => None,
    };
    let mut looked = Looked { count: 0, last: None };
    for (at, item) in page.items.into_iter().enumerate() {
        if options.limit > 0 && listed.items.len() as i64 >= options.limit {
            break;
        }
        looked.count += 1;
        looked.last = Some(item.key.clone());
        let is_wanted = match &shown {
            Some(shown) => fieldset::matches(target.resource, options, &shown[at]),
            None => !selects || is_selected(target.resource, options, &item)?,
        };
        if is_wanted {
            listed.items.push(item);
        }
    }
    Ok(looked)
}

/// Decodes as little of an object as it takes to tell.
fn is_selected(resource: &'static Resource, options: &ListOptions, item: &Stored) -> Result<bool, Status> {
    if is_native(resource) {
        let glanced = || Some(fieldset::matches(resource, options, &fieldset::glance(resource, &item.value)?));
        if let Some(is_selected) = fieldset::evident(resource, options, &item.value).or_else(glanced) {
            return Ok(is_selected);
        }
    }
    Ok(fieldset::matches(resource, options, &decode(resource, item)?))
}
