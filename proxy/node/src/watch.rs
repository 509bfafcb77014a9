//! Watches of kinds that have many objects, each on a task of its own.
//!
//! Most of a first sync is the listing. Apart, two lists are read at the same time, and while their owner waits for nft.

use std::fmt::Debug;
use std::pin::pin;

use futures::StreamExt as _;
use k8s_openapi::serde::de::DeserializeOwned;
use kube::runtime::WatchStreamExt as _;
use kube::runtime::watcher::{self, Event, watcher};
use kube::{Api, Client, Resource};
use tokio::sync::mpsc;
use tokio_util::task::AbortOnDropHandle;

use crate::lean::Lean;

/// Objects in one page of a list: each page is waited for, and is in memory as a whole while it is read.
const PAGE_OBJECTS_MAX: u32 = 2000;
/// Events that wait for the owner; with so many the watch waits too.
const WAITING_EVENTS_MAX: usize = 256;

/// All objects of a kind, from now until it is dropped.
pub(crate) struct Watch<K> {
    /// Boxed: a channel keeps room for some dozens even while it is empty.
    events: mpsc::Receiver<Box<watcher::Result<Event<K>>>>,
    _task: AbortOnDropHandle<()>,
}

impl<K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + 'static> Watch<K> {
    pub(crate) fn start(client: Client) -> Self {
        let (sender, events) = mpsc::channel(WAITING_EVENTS_MAX);
        let config = watcher::Config::default().page_size(PAGE_OBJECTS_MAX);
        let task = tokio::spawn(async move {
            let mut events = pin!(watcher(Api::<Lean<K>>::all(client), config).default_backoff());
            while let Some(event) = events.next().await {
                if sender.send(Box::new(event.map(Lean::plain))).await.is_err() {
                    return;
                }
            }
        });
        Self { events, _task: AbortOnDropHandle::new(task) }
    }

    /// `None` if the watch has ended, which it never does by itself.
    pub(crate) async fn next(&mut self) -> Option<watcher::Result<Event<K>>> {
        self.events.recv().await.map(|event| *event)
    }
}
