//! Watching the metadata of everything, for the owner graph.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use controllers_core::graph::Object;
use controllers_core::write::Target;
use futures::StreamExt as _;
use kube::Api;
use kube::api::ApiResource;
use kube::runtime::watcher::{self, Event};
use tokio::sync::mpsc;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::execute::Writer;
use crate::informers::Told;
use crate::kinds::Custom;
use crate::metadata::Metadata;

/// A definition that couldn't be read, or whose server couldn't be asked, is tried again after this.
const UNREAD_PAUSE: Duration = Duration::from_secs(10);
/// And a kind that the API doesn't serve. Source: the period of the garbage collector's `Sync`.
const UNSERVED_PAUSE: Duration = Duration::from_secs(30);

/// A change of the graph.
pub(crate) enum Change {
    /// An object is as it is now.
    Seen(Box<Object>),
    /// An object of this uid is gone.
    Gone(Arc<str>),
    /// Everything of one more kind was listed for the first time.
    Listed,
}

/// Resources whose objects own and are owned: all that can be watched and deleted, but events.
fn watched() -> impl Iterator<Item = &'static api::resources::Resource> {
    let verbs = ["list", "watch", "delete"];
    let preferred = |r: &api::resources::Resource| {
        // One version of each suffices.
        let mut versions = api::resources::group_versions().iter().filter(|gv| gv.group == r.group);
        versions
            .find(|gv| api::resources::find(gv.group, gv.version, r.name).is_some())
            .is_some_and(|gv| gv.version == r.version)
    };
    api::resources::all().iter().filter(move |r| {
        r.subresource.is_none() && r.name != "events" && verbs.iter().all(|v| r.has_verb(v)) && preferred(r)
    })
}

/// What every watch needs.
#[derive(Clone)]
struct Place {
    writer: Writer,
    told: mpsc::Sender<Told>,
    shutdown: CancellationToken,
}

impl Place {
    fn watch(&self, description: ApiResource) {
        let api: Api<Metadata> = Api::all_with(self.writer.client.clone(), &description);
        tokio::spawn(watch(api, description, self.clone()));
    }
}

/// Starts a watch of each resource's metadata; returns how many kinds there are to be listed. Others follow when their
/// definitions or APIServices are seen.
pub(crate) fn start(writer: &Writer, told: &mpsc::Sender<Told>, shutdown: &CancellationToken) -> usize {
    let place = Place { writer: writer.clone(), told: told.clone(), shutdown: shutdown.clone() };
    let mut kinds = 0;
    for resource in watched() {
        kinds += 1;
        let description = ApiResource {
            group: resource.group.to_owned(),
            version: resource.version.to_owned(),
            api_version: resource.api_version(),
            kind: resource.kind.to_owned(),
            plural: resource.name.to_owned(),
        };
        place.watch(description);
    }
    kinds
}

/// `known`: uids that are kept already.
fn object(description: &ApiResource, seen: Metadata, known: [&HashSet<Arc<str>>; 2]) -> Option<Object> {
    let Metadata(metadata) = seen;
    let uid = metadata.uid.as_deref()?;
    Some(Object {
        target: Target {
            api_version: description.api_version.clone(),
            kind: description.kind.clone(),
            namespace: metadata.namespace.unwrap_or_default(),
            name: metadata.name?,
        },
        uid: known.iter().find_map(|uids| uids.get(uid)).cloned().unwrap_or_else(|| uid.into()),
        version: metadata.resource_version.unwrap_or_default(),
        owners: metadata.owner_references.unwrap_or_default().into(),
        finalizers: metadata.finalizers.unwrap_or_default(),
        deleting: metadata.deletion_timestamp.is_some(),
    })
}

/// The watches of what CustomResourceDefinitions add, or APIServices.
#[derive(Default)]
struct Added {
    /// By the name of what defines them, with which they end.
    watched: HashMap<String, (Vec<Custom>, DropGuard)>,
    /// Names that are to be read again.
    unread: HashSet<String>,
}

impl Added {
    /// Watches what a definition of this kind serves now.
    async fn define(&mut self, place: &Place, kind: &str, name: String) {
        let found = match place.writer.kinds.read(&place.writer.client, kind, &name).await {
            Ok(found) => found,
            Err(error) => {
                tracing::debug!(%error, kind, name, "what it serves isn't known");
                self.unread.insert(name);
                return;
            }
        };
        self.unread.remove(&name);
        if self.watched.get(&name).is_none_or(|(known, _)| *known != found) {
            let place = Place { shutdown: place.shutdown.child_token(), ..place.clone() };
            found.iter().filter(|one| one.is_watchable).for_each(|one| place.watch(one.resource.clone()));
            self.watched.insert(name, (found, place.shutdown.drop_guard()));
        }
    }
}

async fn watch(api: Api<Metadata>, description: ApiResource, place: Place) {
    let Place { told, shutdown, .. } = &place;
    // Custom kinds aren't among those that were counted.
    let is_built_in = api::resources::find(&description.group, &description.version, &description.plural).is_some();
    let mut is_first = is_built_in;
    let defines = is_built_in && matches!(description.kind.as_str(), "CustomResourceDefinition" | "APIService");
    let (mut added, mut again) = (Added::default(), tokio::time::interval(UNREAD_PAUSE));
    again.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut stream = watcher::watcher(api, watcher::Config::default()).boxed();
    // What was known before a new listing and isn't in it has gone unseen.
    let (mut known, mut missed) = (HashSet::new(), HashSet::new());
    loop {
        let event = tokio::select! {
            () = shutdown.cancelled() => return,
            event = stream.next() => event,
            _ = again.tick(), if !added.unread.is_empty() => {
                for name in std::mem::take(&mut added.unread) {
                    added.define(&place, &description.kind, name).await;
                }
                continue;
            }
        };
        let mut changes = Vec::new();
        match event {
            None => return,
            // Few APIs serve all of alpha and beta, and an older one lacks what is new. Then there are none of the kind, for now.
            Some(Err(watcher::Error::InitialListFailed(kube::Error::Api(status))))
                if is_built_in && status.code == 404 =>
            {
                if std::mem::take(&mut is_first) && told.send(Told::Graph(Change::Listed)).await.is_err() {
                    return;
                }
                shutdown.run_until_cancelled(tokio::time::sleep(UNSERVED_PAUSE)).await;
            }
            Some(Err(error)) => {
                tracing::debug!(%error, kind = description.kind, "a watch was interrupted");
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
            Some(Ok(Event::Init)) => missed.extend(known.drain()),
            Some(Ok(Event::InitDone)) => {
                changes.extend(std::mem::take(&mut missed).into_iter().map(Change::Gone));
                if std::mem::take(&mut is_first) {
                    changes.push(Change::Listed);
                }
            }
            Some(Ok(Event::Apply(seen) | Event::InitApply(seen))) => {
                if let Some(name) = seen.0.name.as_ref().filter(|_| defines) {
                    added.define(&place, &description.kind, name.clone()).await;
                }
                if let Some(object) = object(&description, seen, [&known, &missed]) {
                    known.insert(object.uid.clone());
                    missed.remove(&object.uid);
                    changes.push(Change::Seen(Box::new(object)));
                }
            }
            Some(Ok(Event::Delete(seen))) => {
                if let Some(name) = &seen.0.name {
                    added.watched.remove(name);
                }
                if let Some(uid) = seen.0.uid {
                    known.remove(uid.as_str());
                    changes.push(Change::Gone(uid.into()));
                }
            }
        }
        for change in changes {
            if told.send(Told::Graph(change)).await.is_err() {
                return;
            }
        }
    }
}
