//! Keeping a cache in step with the API.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use controllers_core::queue::Key;
use futures::StreamExt as _;
use futures::stream::BoxStream;
use kube::api::{ApiResource, DynamicObject};
use kube::runtime::watcher::{self, Event, watcher};
use kube::{Api, Client, Resource};
use serde::de::DeserializeOwned;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::{Told, place};
use crate::cache::{Cache, Name, Place};
use crate::collect::UNSERVED_PAUSE;

/// Pause after a watch was interrupted.
const PAUSE: Duration = Duration::from_millis(200);

/// What can be watched.
pub(crate) trait Kind:
    Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + Sync + 'static
{
}
impl<K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + Sync + 'static> Kind for K {}

/// What all watches share.
#[derive(Clone)]
pub(crate) struct Informers {
    pub(crate) client: Client,
    pub(crate) told: mpsc::Sender<Told>,
    pub(crate) shutdown: CancellationToken,
    /// Counts the kinds that weren't listed yet.
    pub(crate) unlisted: TaskTracker,
}

/// Which objects of a kind are watched, and how they are kept.
pub(crate) struct Watched<K> {
    /// A field selector; empty: all.
    pub(crate) fields: String,
    /// Whether an API may not serve the kind, or not to controllers: then there are none, until it does.
    pub(crate) is_optional: bool,
    pub(crate) places: fn(&K) -> Vec<Place>,
    pub(crate) trim: fn(&mut K),
    /// Objects that are listed at a time, and are all decoded before the first is trimmed.
    pub(crate) page: u32,
    /// What is done with an object of a listing once it is in the cache.
    pub(crate) listed: fn(&Cache<K>, &Name),
}

impl<K> Watched<K> {
    pub(crate) fn all() -> Self {
        Self::at(|_| Vec::new())
    }

    pub(crate) fn at(places: fn(&K) -> Vec<Place>) -> Self {
        Self { fields: String::new(), is_optional: false, places, trim: |_| {}, page: 500, listed: |_, _| {} }
    }

    pub(crate) fn with(fields: &str) -> Self {
        Self { fields: fields.to_owned(), ..Self::all() }
    }
}

impl Informers {
    /// Watches one kind. `keys` says whom an object concerns; a change concerns those of what it was as well.
    pub(crate) fn watch<K: Kind>(
        &self,
        watched: Watched<K>,
        keys: impl Fn(&K) -> Vec<Key> + Send + Sync + 'static,
    ) -> Cache<K> {
        let cache = Cache::new(watched.places);
        let following = self.follow(cache.clone(), watched, Box::new(keys));
        tokio::spawn(self.shutdown.clone().run_until_cancelled_owned(following));
        cache
    }

    fn follow<K: Kind>(
        &self,
        cache: Cache<K>,
        watched: Watched<K>,
        keys: Keys<K>,
    ) -> impl Future<Output = ()> + use<K> {
        let config = watcher::Config::default().fields(&watched.fields).page_size(watched.page);
        let client = self.client.clone();
        let mut events = watcher(Api::<K>::all(client.clone()), config.clone()).boxed();
        let (told, mut unlisted) = (self.told.clone(), Some(self.unlisted.token()));
        async move {
            let (mut concerned, mut missed) = (BTreeSet::new(), BTreeSet::new());
            while let Some(event) = events.next().await {
                let mut set = |name, object: Option<Arc<K>>| {
                    let before = cache.set(name, object.clone());
                    concerned.extend(before.iter().chain(&object).flat_map(|object| keys(object)));
                };
                // A listing is told once it is complete.
                let is_listing = matches!(event, Ok(Event::Init | Event::InitApply(_)) | Err(_));
                match event {
                    Ok(Event::Init) => missed = cache.names(),
                    Ok(Event::Apply(mut object) | Event::InitApply(mut object)) => {
                        object.meta_mut().managed_fields = None;
                        (watched.trim)(&mut object);
                        let name = place(object.meta());
                        missed.remove(&name);
                        set(name.clone(), Some(Arc::new(object)));
                        if is_listing {
                            (watched.listed)(&cache, &name);
                        }
                    }
                    Ok(Event::Delete(object)) => set(place(object.meta()), None),
                    Ok(Event::InitDone) => {
                        // What isn't in it went unseen.
                        std::mem::take(&mut missed).into_iter().for_each(|name| set(Arc::unwrap_or_clone(name), None));
                        drop(unlisted.take());
                    }
                    Err(watcher::Error::InitialListFailed(kube::Error::Api(status)))
                        if watched.is_optional && matches!(status.code, 403 | 404) =>
                    {
                        drop(unlisted.take());
                        tokio::time::sleep(UNSERVED_PAUSE).await;
                    }
                    Err(error) if is_unreadable(&error) => {
                        tracing::debug!(%error, "objects are read one by one from now on");
                        events = one_by_one(client.clone(), config.clone());
                        tokio::time::sleep(PAUSE).await;
                    }
                    Err(error) => {
                        tracing::debug!(%error, "a watch was interrupted");
                        tokio::time::sleep(PAUSE).await;
                    }
                }
                if !is_listing
                    && !concerned.is_empty()
                    && told.send(Told::Keys(std::mem::take(&mut concerned))).await.is_err()
                {
                    return;
                }
            }
        }
    }
}

/// kube takes an event that it can't read for a Status without a code.
fn is_unreadable(error: &watcher::Error) -> bool {
    let (watcher::Error::InitialListFailed(error) | watcher::Error::WatchFailed(error)) = error else { return false };
    matches!(error, kube::Error::SerdeError(_)) || matches!(error, kube::Error::Api(status) if status.code == 0)
}

/// The slow way to watch, by which an object that can't be read, such as one with a date at the end of the year 9999, doesn't
/// fail its whole list.
fn one_by_one<K: Kind>(client: Client, config: watcher::Config) -> BoxStream<'static, watcher::Result<Event<K>>> {
    let read = |object: DynamicObject| {
        let text = serde_json::to_string(&object).unwrap_or_default();
        let read = serde_json::from_str(&text).inspect_err(|error| {
            let (kind, (namespace, name)) = (K::kind(&()), place(&object.metadata));
            tracing::warn!(%error, %kind, namespace, name, "an object can't be read, and is passed over");
        });
        read.ok()
    };
    let typed = move |event| match event {
        Event::Init => Some(Event::Init),
        Event::InitDone => Some(Event::InitDone),
        Event::InitApply(object) => read(object).map(Event::InitApply),
        Event::Apply(object) => read(object).map(Event::Apply),
        // Its name is all that is needed.
        Event::Delete(object) => read(DynamicObject { data: serde_json::json!({}), ..object }).map(Event::Delete),
    };
    let events = watcher(Api::<DynamicObject>::all_with(client, &ApiResource::erase::<K>(&())), config);
    events.filter_map(move |event| std::future::ready(event.map(typed).transpose())).boxed()
}

type Keys<K> = Box<dyn Fn(&K) -> Vec<Key> + Send + Sync>;
