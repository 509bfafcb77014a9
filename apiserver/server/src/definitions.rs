//! Custom resources that are served: read from their definitions, and ended with them.
//!
//! Invariants
//!   D1  A definition that is being deleted goes only after its last object; until then it takes no new ones.
//!       Every server that sees it so deletes them: who asked for it may have hung up, and his server may have ended.
//!       So one may be late, and goes by uids: what was made anew meanwhile, definition or object, isn't touched.
//!   D2  Names are accepted by a write of their own: its author may watch for that from the version that he was answered.
//!   D3  One server gives no name to two definitions, however many are made at once.
//!   D4  No watch outlives the schema by which it prunes: an informer would keep objects without their new fields, and write them so.
//!       Nor is one resumed from before it. But a list that is made in the moment of the change may be by the old schema.
//!   D5  All objects of a definition of generation 1 were written by it, and are served as they lie. One that finds others, which
//!       an earlier one of its name has left, begins with generation 2.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::resources::{self, Resource};
use api::status::Status;
use apiserver_core::custom::{self, Version};
use apiserver_core::options::{DeleteOptions, ListOptions, Query};
use apiserver_core::{aggregation, kinds, meta, storage_form, stored};
use parking_lot::RwLock;
use serde_json::Value;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::app::{App, moment};
use crate::follow::{Follower, Seen};
use crate::read::{self, storage_status};
use crate::router::{Target, unknown_path};
use crate::storage::{Seen as SeenAt, StorageError, Stored};
use crate::write;
use crate::{conversion, delete};

pub(crate) const GROUP: &str = "apiextensions.k8s.io";
/// Between looks at what is left of a definition's objects, whose own finalizers may take their time.
const PAUSE: Duration = Duration::from_millis(200);
const PAUSE_MAX: Duration = Duration::from_secs(3);
/// Between looks at definitions that lack names.
const NAMES_PAUSE: Duration = Duration::from_millis(500);

/// What each definition serves, by its name.
#[derive(Debug, Default)]
pub(crate) struct Definitions {
    served: BTreeMap<String, Vec<Arc<Version>>>,
    /// Those that are being deleted, and whether each still waits for its objects to go.
    ending: BTreeMap<String, bool>,
    /// Told when there is one more of these.
    one_ends: Arc<Notify>,
    /// The `acceptedNames` of each, and whether those are all that it wants and it says so.
    names: BTreeMap<String, (Value, bool)>,
    /// The `acceptedNames` that were given here and aren't yet seen to be stored (D3).
    given: BTreeMap<String, Value>,
    generations: BTreeMap<String, Generation>,
}

/// A definition as it is for a while.
#[derive(Debug)]
struct Generation {
    uid: String,
    number: i64,
    /// The revision at which it was first seen.
    since: i64,
    /// Cancels when it is dropped.
    over: DropGuard,
}

impl Generation {
    fn new(uid: &str, number: i64, since: i64) -> Self {
        Self { uid: uid.to_owned(), number, since, over: CancellationToken::new().drop_guard() }
    }
}

impl Definitions {
    fn take(&mut self, seen: &Seen<'_>) {
        let definition = seen.now.and_then(|bytes| serde_json::from_slice::<Value>(bytes).ok());
        self.set(seen.name, definition.as_ref(), seen.revision);
    }

    fn set(&mut self, name: &str, definition: Option<&Value>, revision: i64) {
        self.ending.remove(name);
        if let Some(ending) = definition.filter(|definition| meta::is_deleting(definition)) {
            self.ending.insert(name.to_owned(), meta::finalizers(ending).contains(&kinds::CLEANUP));
            self.one_ends.notify_one();
        }
        let Some(definition) = definition else {
            self.served.remove(name);
            self.names.remove(name);
            self.given.remove(name);
            self.generations.remove(name);
            return;
        };
        self.served.insert(name.to_owned(), custom::versions(definition));
        let accepted = &definition["status"]["acceptedNames"];
        let is_told = ["NamesAccepted", "Established"].into_iter().all(|said| meta::has_condition(definition, said));
        let has_all = is_told && *accepted == definition["spec"]["names"];
        self.names.insert(name.to_owned(), (accepted.clone(), has_all));
        if self.given.get(name) == Some(accepted) {
            self.given.remove(name);
        }
        let (uid, number) = (meta::uid(definition), definition["metadata"]["generation"].as_i64().unwrap_or(0));
        // Watchers of one that is being deleted see its objects go.
        let is_over = |known: &Generation| known.uid != uid || known.number != number && !meta::is_deleting(definition);
        if self.generations.get(name).is_none_or(is_over) {
            self.generations.insert(name.to_owned(), Generation::new(uid, number, revision));
        } else if let Some(known) = self.generations.get_mut(name).filter(|known| known.since == 0) {
            // A watch had told of it before it was seen here.
            known.since = revision;
        }
    }

    /// Gives a definition those of its names that no other of its group has, or is about to have.
    fn give_names(&mut self, own: &str, definition: &mut Value) {
        let is_beside = |name: &str| name != own && name.split('.').skip(1).eq(own.split('.').skip(1));
        let stored = self.names.iter().map(|(name, (names, _))| (name, names));
        let others = stored.chain(&self.given).filter(|(name, _)| is_beside(name)).map(|(_, names)| names);
        let before = definition["status"]["acceptedNames"].clone();
        custom::accept_names(definition, others, &moment().now);
        let accepted = &definition["status"]["acceptedNames"];
        if *accepted != before || self.given.contains_key(own) {
            self.given.insert(own.to_owned(), accepted.clone());
        }
    }

    fn lacking_names(&self) -> Vec<String> {
        self.names.iter().filter(|(_, (_, has_all))| !has_all).map(|(name, _)| name.clone()).collect()
    }

    /// What is cancelled once a version is no longer as its definition says (D4), which may be already. The version may also be of
    /// a definition that was read from the store, and isn't known here yet.
    pub(crate) fn until_changed(&mut self, version: &Version) -> CancellationToken {
        let known = self.generations.entry(name_of(version.resource));
        let over =
            known.or_insert_with(|| Generation::new(&version.uid, version.generation, 0)).over.token().child_token();
        if self.supersedes(version) {
            over.cancel();
        }
        over
    }

    /// Whether objects may be written by another schema than a version's. Not so if its definition is only gone.
    pub(crate) fn supersedes(&self, version: &Version) -> bool {
        let known = self.generations.get(&name_of(version.resource));
        known.is_some_and(|known| known.uid != version.uid || known.number > version.generation)
    }

    /// The revision since which a custom resource's objects are shown as they are now (D4); 0 of any other.
    pub(crate) fn since(&self, resource: &Resource) -> i64 {
        resource.custom.as_ref().and_then(|_| self.generations.get(&name_of(resource))).map_or(0, |known| known.since)
    }

    /// Whether another definition has taken the name of a version's (D5).
    pub(crate) fn replaces(&self, version: &Version) -> bool {
        let name = name_of(version.resource);
        self.served.contains_key(&name) && self.generations.get(&name).is_some_and(|known| known.uid != version.uid)
    }

    /// All custom resources that can be used, also those that nobody is told of.
    pub(crate) fn served(&self) -> Vec<&'static Resource> {
        self.served.values().flatten().map(|version| version.resource).collect()
    }

    fn established(&self) -> impl Iterator<Item = &Arc<Version>> {
        self.served.values().flatten().filter(|version| version.is_established)
    }

    /// All versions that clients are told of.
    pub(crate) fn all(&self) -> Vec<Arc<Version>> {
        self.established().cloned().collect()
    }

    /// Their resources and subresources: of one group, or of all.
    pub(crate) fn resources(&self, group: Option<&str>) -> Vec<&'static Resource> {
        self.established()
            .filter(|version| group.is_none_or(|group| version.resource.group == group))
            .flat_map(|version| [version.resource].into_iter().chain(version.subresources.iter().copied()))
            .collect()
    }

    /// A resource as discovery tells of it: while its definition is being deleted, only to be read and deleted. It still takes
    /// updates, or its objects couldn't lose their finalizers.
    pub(crate) fn as_discovered(&self, resource: &'static Resource) -> &'static Resource {
        if !self.is_ending(resource) {
            return resource;
        }
        resources::add(Resource {
            verbs: vec!["delete", "deletecollection", "get", "list", "watch"],
            short_names: resource.short_names.clone(),
            categories: resource.categories.clone(),
            custom: None,
            ..*resource
        })
    }

    fn find(&self, group: &str, version: &str, plural: &str) -> Option<Arc<Version>> {
        let versions = self.served.get(&format!("{plural}.{group}"))?;
        versions.iter().find(|served| served.resource.version == version).cloned()
    }

    /// Whether the resource's definition is being deleted (D1).
    pub(crate) fn is_ending(&self, resource: &Resource) -> bool {
        resource.custom.is_some() && self.ending.contains_key(&name_of(resource))
    }

    /// Reads all definitions; what they serve is kept up to date from then on.
    pub(crate) async fn follow(follower: Follower) -> Result<Arc<RwLock<Self>>, StorageError> {
        let kinds = resources::find(GROUP, "v1", "customresourcedefinitions").into_iter().collect();
        follower.follow(kinds, Self::take).await
    }
}

/// What a custom resource's definition is called.
pub(crate) fn name_of(resource: &Resource) -> String {
    format!("{}.{}", resource.name, resource.group)
}

fn definition(name: &str) -> Option<Target> {
    let resource = resources::find(GROUP, "v1", "customresourcedefinitions")?;
    Some(Target::of(resource, "", name))
}

/// The custom resource of a path; `None` if no definition serves it.
pub(crate) async fn find(app: &App, group: &str, version: &str, plural: &str) -> Result<Option<Arc<Version>>, Status> {
    // `boats.sea` of `example` would be the `boats` of `sea.example`, for whoever has rights in the wrong group.
    if plural.contains('.') {
        return Ok(None);
    }
    if let Some(known) = app.definitions.read().find(group, version, plural) {
        return Ok(Some(known));
    }
    // Its definition may have been written a moment ago.
    let name = format!("{plural}.{group}");
    let Some(target) = definition(&name).filter(|_| group.contains('.')) else { return Ok(None) };
    let Some(found) = app.storage.get(&target.key()).await.map_err(storage_status)? else { return Ok(None) };
    let found = read::decode(target.resource, &found)?;
    Ok(custom::versions(&found).into_iter().find(|served| served.resource.version == version))
}

/// A version's definition as the store has it now; `None` if it is gone, though another may have its name.
pub(crate) async fn newest(app: &App, version: &Version) -> Result<Option<Value>, Status> {
    let Some(target) = definition(&name_of(version.resource)) else { return Ok(None) };
    let found = app.storage.get(&target.key()).await.map_err(storage_status)?;
    let found = found.map(|found| read::decode(target.resource, &found)).transpose()?;
    Ok(found.filter(|found| meta::uid(found) == version.uid))
}

/// Checks that a custom object's definition takes new ones. It must be as returned when the object is written (D1).
pub(crate) async fn on_create(app: &App, version: Option<&Version>, name: &str) -> Result<Option<SeenAt>, Status> {
    let Some(version) = version else { return Ok(None) };
    let key = definition(&name_of(version.resource)).ok_or_else(unknown_path)?.key();
    let takes = |found: &Stored| {
        stored::has_uid(&found.value, &version.uid) && stored::is_deleting(&found.value) == Some(false)
    };
    if let Some(guess) = app.storage.guess(&key).filter(takes) {
        return Ok(Some(SeenAt { key, revision: guess.revision }));
    }
    let found = app.storage.get_to_guess(&key).await.map_err(storage_status)?.ok_or_else(unknown_path)?;
    if !takes(&found) {
        return Err(terminating(version.resource, name));
    }
    Ok(Some(SeenAt { key, revision: found.revision }))
}

/// The refusal of an object that comes too late for its definition.
pub(crate) fn terminating(resource: &Resource, name: &str) -> Status {
    let why = "create not allowed while custom resource definition is terminating";
    Status::forbidden(resource.group, resource.name, name, why)
}

/// Refuses a definition or an APIService that would add to the resources that stay in memory, once these have all that they may.
pub(crate) fn check_room(app: &App, resource: &Resource, old: &Value, new: &Value) -> Result<(), Status> {
    let adds = match resource.group {
        GROUP => custom::adds_resources(old, new),
        aggregation::GROUP => aggregation::remote(old).is_none() && aggregation::remote(new).is_some(),
        _ => false,
    };
    if !adds || resources::added_bytes() <= app.config.definitions_bytes_max {
        return Ok(());
    }
    let why = "this apiserver keeps the names and columns of all resources that were ever defined while it ran, and they \
        fill --max-mib-for-definitions; restart each apiserver, or raise that";
    Err(Status::forbidden(resource.group, resource.name, meta::called(new), why))
}

/// Gives a definition those of its names that are free (D2). Its author is answered afterwards, and so can use it at once.
pub(crate) async fn establish(app: &Arc<App>, own: &str) {
    let Some(target) = definition(own) else { return };
    let has_leftovers = match has_objects(app, own).await {
        Ok(has) => has,
        Err(error) => return tracing::warn!(%error, name = own, "looking for a definition's objects"),
    };
    let accept = |old: &Value| {
        let mut new = old.clone();
        // D5.
        if has_leftovers && old["metadata"]["generation"] == 1 && !custom::is_served(old) {
            meta::set(&mut new, "generation", 2);
        }
        app.definitions.write().give_names(own, &mut new);
        Ok(new)
    };
    if let Err(error) = write::overwrite(app, &target, write::Terms::default(), accept).await {
        app.definitions.write().given.remove(own);
        if error.code() != 404 {
            tracing::warn!(%error, name = own, "giving a definition its names");
        }
    }
}

/// Whether anything is stored where a definition's objects are.
async fn has_objects(app: &App, name: &str) -> Result<bool, StorageError> {
    let (plural, group) = name.split_once('.').unwrap_or_default();
    let prefix = storage_form::prefix_of(group, plural);
    Ok(app.storage.count(&prefix, &read::prefix_end(&prefix)).await? > 0)
}

/// All objects of a kind (`apiVersion`, `kind`), built in or not.
pub(crate) fn of_kind(app: &App, kind: &Value) -> Option<Target> {
    let ((group, version), kind) =
        (api::gvk::split_api_version(meta::text(kind, "/apiVersion")), meta::text(kind, "/kind"));
    if let Some(resource) = resources::by_kind(group, version, kind) {
        return Some(Target::of(resource, "", ""));
    }
    let is_it =
        |one: &&Arc<Version>| (one.resource.kind, one.resource.group, one.resource.version) == (kind, group, version);
    let custom = app.definitions.read().established().find(is_it)?.clone();
    let all = Target::of(custom.resource, "", "");
    Some(Target { custom: Some(custom), ..all })
}

/// All that is [`referred`] to at once, of a kind that only the cluster's owners write.
pub(crate) async fn objects(app: &App, kind: &Value, namespace: &str, reference: &Value) -> Result<Vec<Value>, Status> {
    referred(app, kind, namespace, reference).await?.into_iter().map(conversion::Decoded::object).collect()
}

/// The objects of a kind (`apiVersion`, `kind`) that a reference names, or selects by labels.
pub(crate) async fn referred(
    app: &App,
    kind: &Value,
    namespace: &str,
    reference: &Value,
) -> Result<Vec<conversion::Decoded>, Status> {
    let Some(mut target) = of_kind(app, kind) else { return Ok(Vec::new()) };
    if target.resource.namespaced {
        target.namespace = namespace.to_owned();
    }
    target.name = reference["name"].as_str().map(str::to_owned);
    if target.name.is_some() {
        let found = app.storage.get_followed(&target.key()).await.map_err(storage_status)?;
        return conversion::decode_many(app, &target, found.as_slice()).await;
    }
    let mut options = ListOptions::parse(&Query::default(), false)?;
    if let Some(selector) = reference.get("selector") {
        let selector = api::selector::labels::from_label_selector(selector);
        options.labels = selector.map_err(|error| Status::bad_request(error.to_string()))?;
    }
    let listed = read::collect(app, &target, &options).await?;
    conversion::decode_many(app, &target, &listed).await
}

/// Ends the definitions that are being deleted (D1), and looks after those that lack names: another had them, or the second
/// of their two writes was never made.
pub(crate) async fn look_after(app: Arc<App>) {
    let (one_ends, mut ends) = (app.definitions.read().one_ends.clone(), BTreeMap::<_, JoinHandle<()>>::new());
    loop {
        ends.retain(|_, task| !task.is_finished());
        for (name, _) in app.definitions.read().ending.iter().filter(|(_, waits)| **waits) {
            ends.entry(name.clone()).or_insert_with(|| tokio::spawn(end(app.clone(), name.clone())));
        }
        tokio::select! {
            () = app.shutdown.cancelled() => return,
            () = one_ends.notified() => continue,
            () = tokio::time::sleep(NAMES_PAUSE) => {}
        }
        let lacking = app.definitions.read().lacking_names();
        for name in lacking {
            establish(&app, &name).await;
        }
    }
}

/// Deletes the objects of a definition, then lets it go (D1).
async fn end(app: Arc<App>, name: String) {
    let mut pause = PAUSE;
    loop {
        match end_once(&app, &name).await {
            Ok(true) => break,
            Ok(false) => {}
            Err(error) => tracing::debug!(%error, name, "deleting the objects of a custom resource"),
        }
        tokio::select! {
            () = app.shutdown.cancelled() => return,
            () = tokio::time::sleep(pause) => pause = PAUSE_MAX.min(pause * 2),
        }
    }
}

/// A definition, if it waits for its objects to go.
async fn ending(app: &App, target: &Target) -> Result<Option<Value>, Status> {
    let found = app.storage.get(&target.key()).await.map_err(storage_status)?;
    let found = found.map(|found| read::decode(target.resource, &found)).transpose()?;
    Ok(found.filter(|found| meta::is_deleting(found) && meta::finalizers(found).contains(&kinds::CLEANUP)))
}

/// Whether the definition is gone.
async fn end_once(app: &Arc<App>, name: &str) -> Result<bool, Status> {
    let Some(target) = definition(name) else { return Ok(true) };
    let Some(mut found) = ending(app, &target).await? else { return Ok(true) };
    let uid = meta::uid(&found).to_owned();
    // All versions are stored in one place, also if none is served any more.
    if let Some(Value::Array(versions)) = found.pointer_mut("/spec/versions") {
        versions.iter_mut().for_each(|version| version["served"] = version["storage"].clone());
    }
    if let Some(version) = custom::versions(&found).first() {
        let all = Target { custom: Some(version.clone()), ..Target::of(version.resource, "", "") };
        let options = ListOptions::parse(&Query::default(), false)?;
        let listed = read::collect(app, &all, &options).await?;
        if ending(app, &target).await?.is_none_or(|now| meta::uid(&now) != uid) {
            return Ok(false);
        }
        for item in listed.iter().filter(|item| stored::is_deleting(&item.value) != Some(true)) {
            let object = read::decode(version.resource, item)?;
            let this_one = DeleteOptions { uid: Some(meta::uid(&object).to_owned()), ..DeleteOptions::default() };
            match delete::remove(app, &all.one(&object), &this_one).await {
                Err(status) if !matches!(status.code(), 404 | 409) => return Err(status),
                _ => {}
            }
        }
        if !listed.is_empty() {
            return Ok(false);
        }
    }
    let release = |old: &Value| {
        if meta::uid(old) != uid {
            return Err(target.not_found());
        }
        let mut new = old.clone();
        let left: Vec<&str> =
            meta::finalizers(old).into_iter().filter(|finalizer| *finalizer != kinds::CLEANUP).collect();
        meta::set(&mut new, "finalizers", left);
        Ok(new)
    };
    match write::overwrite(app, &target, write::Terms::default(), release).await {
        Err(status) if status.code() != 404 => Err(status),
        _ => Ok(true),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const NAME: &str = "boats.sea.example";

    fn boats(generation: i64) -> Value {
        json!({"metadata": {"name": NAME, "generation": generation},
            "spec": {"group": "sea.example", "names": {"plural": "boats"}, "versions": [{"name": "v1", "served": true}]},
            "status": {"conditions": [{"type": "Established", "status": "True"}]}})
    }

    /// D4.
    #[test]
    fn a_watch_ends_with_its_schema_whenever_it_asks_for_that() {
        let (mut definitions, first) = (Definitions::default(), custom::versions(&boats(1)).remove(0));
        let early = definitions.until_changed(&first);
        definitions.set(NAME, Some(&boats(1)), 5);
        let in_time = definitions.until_changed(&first);
        assert_eq!(definitions.since(first.resource), 5);
        assert!(!early.is_cancelled() && !in_time.is_cancelled());
        definitions.set(NAME, Some(&boats(2)), 7);
        definitions.set(NAME, Some(&boats(2)), 9);
        assert_eq!(definitions.since(first.resource), 7);
        let late = definitions.until_changed(&first);
        assert_eq!([early, in_time, late].map(|over| over.is_cancelled()), [true; 3]);
        assert!(!definitions.until_changed(&custom::versions(&boats(2))[0]).is_cancelled());
    }

    #[test]
    fn one_that_is_made_anew_is_another_though_of_the_same_generation() {
        let (mut definitions, first) = (Definitions::default(), custom::versions(&boats(1)).remove(0));
        let (of_the_gone, mut anew) = (definitions.until_changed(&first), boats(1));
        assert!(!definitions.supersedes(&first), "its last objects are still seen to go");
        meta::set(&mut anew, "uid", "other");
        definitions.set(NAME, Some(&anew), 5);
        assert!(of_the_gone.is_cancelled() && definitions.supersedes(&first) && definitions.replaces(&first));
    }
}
