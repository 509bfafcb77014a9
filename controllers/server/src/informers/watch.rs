//! Keeping a cache in step with the API.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use controllers_core::queue::Key;
use futures::StreamExt as _;
use kube::runtime::watcher::{self, Event, watcher};
use kube::{Api, Client, Resource};
use serde::de::DeserializeOwned;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::{Told, place};
use crate::cache::{Cache, Name, Place};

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
    /// Whether an API may not serve the kind, or not to controllers: then there are none.
    pub(crate) is_optional: bool,
    pub(crate) places: fn(&K) -> Vec<Place>,
    pub(crate) trim: fn(&mut K),
    /// What is done with an object of a listing once it is in the cache.
    pub(crate) listed: fn(&Cache<K>, &Name),
}

impl<K> Watched<K> {
    pub(crate) fn all() -> Self {
        Self::at(|_| Vec::new())
    }

    pub(crate) fn at(places: fn(&K) -> Vec<Place>) -> Self {
        Self { fields: String::new(), is_optional: false, places, trim: |_| {}, listed: |_, _| {} }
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
        let config = watcher::Config::default().fields(&watched.fields);
        let mut events = watcher(Api::<K>::all(self.client.clone()), config).boxed();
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
                        return;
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

type Keys<K> = Box<dyn Fn(&K) -> Vec<Key> + Send + Sync>;
