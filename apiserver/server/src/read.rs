//! Reads: one object, or a list.

use std::sync::Arc;

use api::resources::Resource;
use api::status::Status;
use apiserver_core::fieldset::LastLabels;
use apiserver_core::options::{ListOptions, VersionMatch, parse_version};
use apiserver_core::page::{self, Continue};
use apiserver_core::render::{self, View};
use apiserver_core::{fieldset, storage_form, stored};
use http::{Response, StatusCode};
use serde_json::Value;
use tokio_util::task::AbortOnDropHandle;

use crate::app::App;
use crate::http::{Body, Call, reply};
use crate::router::{Target, view};
use crate::storage::{Bounds, Page, StorageError, Stored};
use crate::{cached, conversion, hub, indexed, large};

/// What a page is to take, unless its reader says otherwise.
pub(crate) const PAGE_BYTES: usize = 4 << 20;
/// How many objects a page is asked for follows from the last one; for the first, each is taken to be of this size.
const USUAL_OBJECT_BYTES: usize = 8 << 10;
const PAGE_OBJECTS_MAX: usize = 5000;
/// A page that turns out so many times as large as it was to be isn't taken: fewer objects are asked for.
pub(crate) const PAGE_EXCESS_MAX: usize = 4;

/// The Status of a store's refusal that has no better meaning in the request at hand.
pub(crate) fn storage_status(error: StorageError) -> Status {
    match error {
        StorageError::Conflict(_) | StorageError::Fenced(_) | StorageError::Moved => {
            Status::internal("an unguarded request met a conflict".to_owned())
        }
        StorageError::Excessive => Status::internal(error),
        StorageError::Unreadable(why) => Status::bad_request(why),
        StorageError::Compacted => page::expired(None),
        StorageError::Future => Status::timeout("Too large resource version", 1),
        // kube-apiserver passes etcd's words on with 500, so they are all that its clients can tell this by.
        StorageError::TooLarge => Status::request_entity_too_large(
            "the object is larger than the store takes, or has too many objects in it (etcdserver: request is too large)",
        ),
        StorageError::Unavailable(why) => {
            Status::service_unavailable(format!("the store can't be reached: {why}")).retry_after(1)
        }
        StorageError::Full(why) | StorageError::Other(why) => Status::internal(why),
    }
}

/// Decodes what is stored, in the version that it is of.
pub(crate) fn as_stored(found: &Stored) -> Result<Value, Status> {
    let decoded = stored::decode(&found.value, found.revision);
    decoded.map_err(|error| Status::internal(format!("stored object {} is not JSON: {error}", found.key)))
}

/// Decodes what is stored, in the version that was asked for.
pub(crate) fn decode(resource: &'static Resource, found: &Stored) -> Result<Value, Status> {
    let mut object = as_stored(found)?;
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
    // Who asks so expects an object without what the cluster has added.
    if call.query.flag("export") {
        return Err(Status::bad_request("the export parameter, deprecated since v1.14, is no longer supported"));
    }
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
    large::meet(found.value.len()).await?;
    if let Some(bytes) = conversion::as_served(target, &found.value)
        && let Some(body) = render::straight(target.resource, view.form, &bytes, found.revision)
    {
        return Ok(reply(StatusCode::OK, view.form.encoding.media_type(), body));
    }
    large::meet_tree(&found.value).await?;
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

/// The name of the one object that a list or watch can have. Nodes, and `kubectl wait`, ask for single objects by a selector.
pub(crate) fn only_name<'a>(target: &'a Target, options: &'a ListOptions) -> Option<&'a str> {
    let is_in_one_place = !target.resource.namespaced || !target.namespace.is_empty();
    // With a slash it would be taken for a prefix.
    let selected = options.fields.required("metadata.name").filter(|name| !name.is_empty() && !name.contains('/'));
    target.name.as_deref().or(selected).filter(|_| is_in_one_place)
}

/// The first key behind every key with the prefix, which ends in a slash.
pub(crate) fn prefix_end(prefix: &str) -> String {
    let mut end = prefix.trim_end_matches('/').to_owned();
    end.push('0');
    end
}

/// Refuses selectors that name a field the kind doesn't offer.
pub(crate) fn check_fields(resource: &Resource, options: &ListOptions) -> Result<(), Status> {
    let unknown = options.fields.fields().find(|field| !fieldset::is_selectable(resource, field));
    unknown.map_or(Ok(()), |field| Err(Status::bad_request(fieldset::refusal(resource, field))))
}

/// All that is asked for of a collection at once, for the server's own needs.
pub(crate) async fn collect(app: &App, target: &Target, options: &ListOptions) -> Result<Vec<Stored>, Status> {
    pick(app, target, options, Some).await
}

/// What is picked of each; the objects themselves are held a page at a time.
pub(crate) async fn pick<T>(
    app: &App,
    target: &Target,
    options: &ListOptions,
    of: impl Fn(Stored) -> Option<T>,
) -> Result<Vec<T>, Status> {
    let (mut pages, mut all) = (Pages::of(target, options, PAGE_BYTES)?, Vec::new());
    while let Some(page) = pages.next(app).await? {
        all.extend(page.into_iter().filter_map(&of));
    }
    Ok(all)
}

/// A collection that is being read: pages of one revision, until the limit is reached or all is seen.
pub(crate) struct Pages {
    pub(crate) target: Target,
    options: ListOptions,
    token: Option<Continue>,
    prefix: String,
    /// What is left to read.
    start: String,
    end: String,
    /// 0 before the first page of the newest.
    revision: i64,
    /// Objects that are still wanted; 0 at the end.
    wanted: usize,
    /// Objects and bytes that are still wanted at least, if it ends with the page that has both.
    enough: Option<(usize, usize)>,
    /// Objects in the range behind those that were looked at.
    left: i64,
    page_bytes: usize,
    page_objects: usize,
    /// The next page, if that is being read already.
    ahead: Option<AbortOnDropHandle<Result<Page, StorageError>>>,
}

/// What is asked for to get a page.
struct Range {
    collection: String,
    keys: [String; 2],
    bounds: Bounds,
    revision: i64,
    may_shrink: bool,
}

impl Range {
    async fn read(&self, app: &App) -> Result<Page, StorageError> {
        let (keys, bounds) = (self.keys.each_ref().map(String::as_str), self.bounds);
        match cached::page(app, &self.collection, keys, bounds, self.revision).await? {
            Some(page) => Ok(page),
            // The little that is left of it would keep the memory of all, and count as little.
            None if self.may_shrink => app.storage.page(keys, bounds, self.revision).await,
            None => app.storage.page_in_place(keys, bounds, self.revision).await,
        }
    }
}

impl Pages {
    /// Each is to take `page_bytes`, and takes [`PAGE_EXCESS_MAX`] times as much at most, or is one object.
    fn of(target: &Target, options: &ListOptions, page_bytes: usize) -> Result<Self, Status> {
        let prefix = collection_prefix(target);
        let name = only_name(target, options);
        let token = options.continue_token.as_deref().map(Continue::decode).transpose()?;
        Ok(Self {
            target: target.clone(),
            options: options.clone(),
            // Anybody can make a token: it mustn't widen what was authorized, and spared a turn, as one object.
            start: format!("{prefix}{}", token.as_ref().map(|token| token.start.as_str()).max(name).unwrap_or("")),
            end: name.map_or_else(|| prefix_end(&prefix), |name| format!("{prefix}{name}\0")),
            revision: match (&token, options.version_match, options.resource_version) {
                (Some(token), _, _) => token.revision.max(0),
                (None, Some(VersionMatch::Exact), Some(version)) => version,
                _ => 0,
            },
            wanted: usize::try_from(options.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX),
            enough: None,
            left: 0,
            page_bytes,
            page_objects: page_bytes / USUAL_OBJECT_BYTES,
            ahead: None,
            prefix,
            token,
        })
    }

    /// The same for a client, who waits for his turn unless he asks for one object.
    ///
    /// # Errors
    /// 429 if it doesn't come.
    pub(crate) async fn in_turn(target: &Target, options: &ListOptions, page_bytes: usize) -> Result<Self, Status> {
        let pages = Self::of(target, options, page_bytes)?;
        if pages.end == prefix_end(&pages.prefix) {
            large::expect_pages().await?;
        }
        Ok(pages)
    }

    /// Has it go on beyond its limit, if it has one, until it has so many bytes.
    pub(crate) fn outgrow_limit(&mut self, bytes: usize) {
        self.enough = Some((std::mem::replace(&mut self.wanted, usize::MAX), bytes));
    }

    /// Of all pages; known once there was one.
    pub(crate) fn revision(&self) -> i64 {
        self.revision
    }

    /// Whether there is no further page.
    pub(crate) fn is_done(&self) -> bool {
        self.wanted == 0
    }

    /// The list's `metadata`; how to go on is said once the last page was read.
    pub(crate) fn metadata(&self) -> Value {
        let goes_on = self.is_done() && self.left > 0;
        let next = || Continue { revision: self.revision, start: self.start[self.prefix.len()..].to_owned() }.encode();
        render::list_metadata(
            self.revision,
            goes_on.then(next),
            (goes_on && !selects(&self.options)).then_some(self.left),
        )
    }

    /// The next page's matching objects, which may be none.
    pub(crate) async fn next(&mut self, app: &App) -> Result<Option<Vec<Stored>>, Status> {
        if self.is_done() {
            return Ok(None);
        }
        let page = self.read(app).await?;
        let bytes = bytes_of(&page.items);
        large::meet(bytes).await?;
        self.page_objects = (self.page_bytes * page.items.len() / bytes.max(1)).clamp(1, PAGE_OBJECTS_MAX);
        (self.revision, self.left) = (page.revision, page.count);
        let is_last = !page.more || page.items.is_empty();
        let taken = self.take(app, page.items).await?;
        if is_last && self.wanted > 0 {
            (self.wanted, self.left) = (0, 0);
        }
        if let Some((objects, bytes)) = &mut self.enough {
            (*objects, *bytes) = (objects.saturating_sub(taken.len()), bytes.saturating_sub(bytes_of(&taken)));
        }
        if self.enough == Some((0, 0)) {
            self.wanted = 0;
        }
        Ok(Some(taken))
    }

    /// Has the next page read while the last is worked on. It isn't counted: who may wait for a client meanwhile sees to that.
    pub(crate) fn read_ahead(&mut self, app: &Arc<App>) {
        if !self.is_done() {
            let (app, range) = (app.clone(), self.range());
            self.ahead = Some(AbortOnDropHandle::new(tokio::spawn(async move { range.read(&app).await })));
        }
    }

    async fn read(&mut self, app: &App) -> Result<Page, Status> {
        let (ahead, range) = (self.ahead.take(), self.range());
        let Self { target, token, .. } = &*self;
        let (collection, bounds) = (&range.collection, range.bounds);
        let is_of_pods = collection == hub::PODS;
        let indexed = match is_of_pods && self.revision == 0 && self.start == self.prefix {
            true => Box::pin(indexed::page(app, (target.resource, &self.prefix), &self.options, bounds)).await?,
            false => None,
        };
        let is_of_all = indexed.is_none() && self.start == self.prefix;
        let page = match (indexed, ahead) {
            (Some(page), _) => Ok(page),
            (None, Some(ahead)) => {
                // Only where a request waits is it noticed that its time is over, or its client gone.
                if ahead.is_finished() {
                    tokio::task::yield_now().await;
                }
                ahead.await.map_err(Status::internal)?
            }
            (None, None) => range.read(app).await,
        };
        let page = match page {
            Err(StorageError::Compacted) => return Err(page::expired(token.as_ref())),
            Err(StorageError::Future) => {
                let current = app.storage.revision().await.map_err(storage_status)?;
                return Err(Status::too_large_version(self.revision, current));
            }
            read => read.map_err(storage_status)?,
        };
        if let (None, Some(least)) = (token, self.options.resource_version)
            && least > page.revision
        {
            return Err(Status::too_large_version(least, page.revision));
        }
        if is_of_all && is_of_pods {
            indexed::listed(app, &self.options, &page);
        }
        if is_of_all {
            cached::listed(app, collection, &page);
            app.seats.note_size(target.resource.group, target.resource.name, &target.namespace, page.count);
        }
        Ok(page)
    }

    fn range(&self) -> Range {
        let objects = if selects(&self.options) { self.page_objects } else { self.page_objects.min(self.wanted) };
        Range {
            collection: storage_form::prefix(self.target.resource),
            keys: [self.start.clone(), self.end.clone()],
            bounds: Bounds { objects, bytes: PAGE_EXCESS_MAX * self.page_bytes },
            revision: self.revision,
            may_shrink: selects(&self.options) || conversion::is_seen_otherwise(&self.target),
        }
    }

    /// Those that match, up to the limit.
    async fn take(&mut self, app: &App, mut items: Vec<Stored>) -> Result<Vec<Stored>, Status> {
        let Self { target, options, .. } = &*self;
        let is_selected = |object| Ok(fieldset::matches(target.resource, options, &object));
        let as_shown = match conversion::is_selected_otherwise(target, options) {
            true => Some(Box::pin(conversion::decode_each(app, target, &items, is_selected)).await?),
            false => None,
        };
        let (mut matches, mut wanted) = (Vec::with_capacity(items.len()), self.wanted);
        let mut selection = Selection::new(target.resource, options);
        while wanted > 0
            && let Some(item) = items.get(matches.len())
        {
            let is_match = match &as_shown {
                Some(are_selected) => are_selected[matches.len()],
                None => !selects(options) || selection.has(item)?,
            };
            wanted -= usize::from(is_match);
            matches.push(is_match);
        }
        items.truncate(matches.len());
        if let Some(last) = items.last() {
            self.start = format!("{}\0", last.key);
        }
        (self.wanted, self.left) = (wanted, self.left - items.len() as i64);
        let mut matches = matches.into_iter();
        items.retain(|_| matches.next() == Some(true));
        Ok(items)
    }
}

/// Whether there is any selector.
pub(crate) fn selects(options: &ListOptions) -> bool {
    !options.labels.is_everything() || !options.fields.is_everything()
}

/// What objects take, as they are stored.
pub(crate) fn bytes_of(items: &[Stored]) -> usize {
    items.iter().map(|item| item.value.len()).sum()
}

/// Which objects of a page are meant.
struct Selection<'a> {
    resource: &'static Resource,
    options: &'a ListOptions,
    /// Whether what selectors look at is stored as they know it.
    is_as_stored: bool,
    last: LastLabels<'a>,
}

impl<'a> Selection<'a> {
    fn new(resource: &'static Resource, options: &'a ListOptions) -> Self {
        Self {
            resource,
            options,
            is_as_stored: is_native(resource) || resource.custom.is_some(),
            last: LastLabels::default(),
        }
    }

    /// Decodes as little of an object as it takes to tell.
    fn has(&mut self, item: &'a Stored) -> Result<bool, Status> {
        let (resource, options) = (self.resource, self.options);
        if self.is_as_stored {
            let glanced = || Some(fieldset::matches(resource, options, &fieldset::glance(resource, &item.value)?));
            if let Some(has) = fieldset::evident(resource, options, &item.value, &mut self.last).or_else(glanced) {
                return Ok(has);
            }
        }
        Ok(fieldset::matches(resource, options, &decode(resource, item)?))
    }
}

#[cfg(test)]
mod tests {
    use apiserver_core::options::Query;

    use super::*;

    #[test]
    fn no_token_makes_a_list_of_one_name_read_others() {
        let target = Target::of(api::resources::find("", "v1", "secrets").expect("built in"), "a", "");
        for (start, first) in [("0", "mine"), ("mine\0", "mine\0")] {
            let token = Continue { revision: -1, start: start.to_owned() }.encode();
            let query = Query::parse(&format!("fieldSelector=metadata.name%3Dmine&continue={token}"));
            let options = ListOptions::parse(&query, false).expect("valid options");
            let pages = Pages::of(&target, &options, PAGE_BYTES).expect("a valid token");
            assert_eq!(pages.start, format!("/registry/core/secrets/a/{first}"));
        }
    }
}
