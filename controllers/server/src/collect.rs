//! Watching the metadata of everything, for the owner graph.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use controllers_core::graph::Object;
use controllers_core::write::Target;
use futures::StreamExt as _;
use futures::future::BoxFuture;
use kube::Api;
use kube::api::ApiResource;
use kube::runtime::watcher::{self, Event};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::task_tracker::{TaskTracker, TaskTrackerToken};

use crate::execute::Writer;
use crate::informers::Told;
use crate::kinds::Custom;
use crate::metadata::Metadata;

/// A definition that couldn't be read, or whose server couldn't be asked, is tried again after this.
const UNREAD_PAUSE: Duration = Duration::from_secs(10);
/// And a kind that the API doesn't serve. Source: the period of the garbage collector's `Sync`.
pub(crate) const UNSERVED_PAUSE: Duration = Duration::from_secs(30);
/// And a watch that was interrupted.
const INTERRUPTED_PAUSE: Duration = Duration::from_millis(200);
/// How long collection waits at its start for kinds that aren't built in: one that can't be listed mustn't keep all garbage.
const ADDED_WITHIN: Duration = Duration::from_secs(30);

type Uids = HashSet<Arc<str>>;

/// A change of the graph.
pub(crate) enum Change {
    /// An object is as it is now.
    Seen(Box<Object>),
    /// An object of this uid is gone.
    Gone(Arc<str>),
    /// All kinds were listed for the first time.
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
    /// Counts the kinds of definitions and APIServices that weren't listed yet.
    unlisted_added: TaskTracker,
}

/// Starts a watch of each resource's metadata. Others follow when their definitions or APIServices are seen.
pub(crate) fn start(writer: &Writer, told: &mpsc::Sender<Told>, shutdown: &CancellationToken) {
    let (unlisted, unlisted_added) = (TaskTracker::new(), TaskTracker::new());
    let place = Place { writer: writer.clone(), told: told.clone(), shutdown: shutdown.clone(), unlisted_added };
    for resource in watched() {
        let description = ApiResource {
            group: resource.group.to_owned(),
            version: resource.version.to_owned(),
            api_version: resource.api_version(),
            kind: resource.kind.to_owned(),
            plural: resource.name.to_owned(),
        };
        tokio::spawn(watch(description, place.clone(), Uids::new(), unlisted.token()));
    }
    tokio::spawn(async move {
        unlisted.close();
        unlisted.wait().await;
        // Definitions are among those, so the watches of all their kinds have begun.
        place.unlisted_added.close();
        if tokio::time::timeout(ADDED_WITHIN, place.unlisted_added.wait()).await.is_err() {
            tracing::warn!(kinds = place.unlisted_added.len(), "collecting garbage though custom kinds aren't listed");
        }
        // Nobody listens after shutdown.
        let _ = place.told.send(Told::Graph(Change::Listed)).await;
    });
}

/// `known`: uids that are kept already.
fn object(description: &ApiResource, seen: Metadata, known: [&Uids; 2]) -> Option<Object> {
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

/// The watches of what one definition serves.
struct Defined {
    served: Vec<Custom>,
    watches: JoinSet<Uids>,
    stop: DropGuard,
    /// What an earlier watch has shown, and none looks after now.
    left: Uids,
}

impl Defined {
    /// Ends its watches; returns what they have shown and not seen to go. Nothing of theirs is told after this.
    async fn end(mut self) -> Uids {
        drop(self.stop);
        while let Some(shown) = self.watches.join_next().await {
            self.left.extend(shown.unwrap_or_default());
        }
        self.left
    }
}

/// The watches of what CustomResourceDefinitions add, or APIServices.
#[derive(Default)]
struct Added {
    /// By the name of what defines them, with which they end.
    watched: HashMap<String, Defined>,
    /// Names that are to be read again. Their kinds count as not listed.
    unread: HashMap<String, TaskTrackerToken>,
    /// Names that were watched before a new listing, and aren't in it so far.
    missed: HashSet<String>,
}

impl Added {
    /// Watches what a definition of this kind serves now.
    async fn define(&mut self, place: &Place, kind: &str, name: String) {
        self.missed.remove(&name);
        let served = match place.writer.kinds.read(&place.writer.client, kind, &name).await {
            Ok(served) => served,
            Err(error) => {
                tracing::debug!(%error, kind, name, "what it serves isn't known");
                self.unread.insert(name, place.unlisted_added.token());
                return;
            }
        };
        let _until_watched = self.unread.remove(&name);
        if self.watched.get(&name).is_some_and(|known| known.served == served) {
            return;
        }
        let mut left = self.end(kind, &name).await;
        let (place, mut watches) = (Place { shutdown: place.shutdown.child_token(), ..place.clone() }, JoinSet::new());
        for one in served.iter().filter(|one| one.is_watchable) {
            let (shown, unlisted) = (std::mem::take(&mut left), place.unlisted_added.token());
            watches.spawn(watch(one.resource.clone(), place.clone(), shown, unlisted));
        }
        self.watched.insert(name, Defined { served, watches, stop: place.shutdown.drop_guard(), left });
    }

    /// Ends the watches of a definition; returns the objects that go with it, whose ends these may not have come to. Those of another
    /// server outlast its APIService.
    async fn end(&mut self, kind: &str, name: &str) -> Uids {
        let Some(defined) = self.watched.remove(name) else { return Uids::new() };
        Some(defined.end().await).filter(|_| kind != "APIService").unwrap_or_default()
    }
}

/// What a watch has shown of its kind.
#[derive(Default)]
struct Shown {
    known: Uids,
    /// What was known before a new listing and isn't in it has gone unseen.
    missed: Uids,
    added: Added,
}

impl Shown {
    /// What an event changes of the graph.
    async fn take(&mut self, event: Event<Metadata>, description: &ApiResource, place: &Place) -> Vec<Change> {
        let Self { known, missed, added } = self;
        let (kind, mut gone) = (description.kind.as_str(), Uids::new());
        match event {
            Event::Init => {
                missed.extend(known.drain());
                added.missed = added.watched.keys().cloned().collect();
            }
            Event::InitDone => {
                gone = std::mem::take(missed);
                for name in std::mem::take(&mut added.missed) {
                    gone.extend(added.end(kind, &name).await);
                }
            }
            Event::Apply(seen) | Event::InitApply(seen) => {
                let defines = matches!(kind, "CustomResourceDefinition" | "APIService") && is_built_in(description);
                if let Some(name) = seen.0.name.as_ref().filter(|_| defines) {
                    added.define(place, kind, name.clone()).await;
                }
                let Some(object) = object(description, seen, [known, missed]) else { return Vec::new() };
                known.insert(object.uid.clone());
                missed.remove(&object.uid);
                return vec![Change::Seen(Box::new(object))];
            }
            Event::Delete(Metadata(seen)) => {
                gone = added.end(kind, seen.name.as_deref().unwrap_or_default()).await;
                if let Some(uid) = seen.uid {
                    known.remove(uid.as_str());
                    gone.insert(uid.into());
                }
            }
        }
        gone.into_iter().map(Change::Gone).collect()
    }
}

fn is_built_in(description: &ApiResource) -> bool {
    api::resources::find(&description.group, &description.version, &description.plural).is_some()
}

/// Tells the graph of one kind until shutdown, going on from what another watch has `shown`; returns what is shown then. `unlisted` is
/// dropped behind the first listing.
fn watch(description: ApiResource, place: Place, shown: Uids, unlisted: TaskTrackerToken) -> BoxFuture<'static, Uids> {
    // Boxed, as one watch starts others.
    Box::pin(async move {
        let mut shown = Shown { missed: shown, ..Shown::default() };
        follow(&description, &place, &mut shown, Some(unlisted)).await;
        shown.known.into_iter().chain(shown.missed).collect()
    })
}

async fn follow(description: &ApiResource, place: &Place, shown: &mut Shown, mut unlisted: Option<TaskTrackerToken>) {
    let Place { writer, told, shutdown, .. } = place;
    let mut again = tokio::time::interval(UNREAD_PAUSE);
    again.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let api: Api<Metadata> = Api::all_with(writer.client.clone(), description);
    let mut stream = watcher::watcher(api, watcher::Config::default()).boxed();
    loop {
        let event = tokio::select! {
            () = shutdown.cancelled() => return,
            event = stream.next() => event,
            _ = again.tick(), if !shown.added.unread.is_empty() => {
                for name in Vec::from_iter(shown.added.unread.keys().cloned()) {
                    shown.added.define(place, &description.kind, name).await;
                }
                continue;
            }
        };
        let pause = match event {
            None => return,
            // Few APIs serve all of alpha and beta, and an older one lacks what is new. Then there are none of the kind, for now.
            Some(Err(watcher::Error::InitialListFailed(kube::Error::Api(status))))
                if is_built_in(description) && status.code == 404 =>
            {
                drop(unlisted.take());
                UNSERVED_PAUSE
            }
            Some(Err(error)) => {
                tracing::debug!(%error, kind = description.kind, "a watch was interrupted");
                INTERRUPTED_PAUSE
            }
            Some(Ok(event)) => {
                let is_listed = matches!(event, Event::InitDone);
                for change in shown.take(event, description, place).await {
                    if told.send(Told::Graph(change)).await.is_err() {
                        return;
                    }
                }
                drop(unlisted.take_if(|_| is_listed));
                continue;
            }
        };
        shutdown.run_until_cancelled(tokio::time::sleep(pause)).await;
    }
}
