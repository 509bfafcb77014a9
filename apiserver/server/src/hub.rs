//! Watch hub: one watch on the store feeds every client's watch.
//!
//! Problem. A thousand clients watch; the store should send each event once, and who doesn't read should cost nothing.
//! Idea.    One stream over `/registry/` is split by resource into topics. A
//!          topic keeps a tail of recent events, bounded in bytes; a subscriber is no more
//!          than a place in it. What is older than the tail is in the store itself.
//!
//! Invariants
//!   H1  A subscriber sees each event of its [`Interest`] after its start exactly once, in revision order.
//!   H2  A subscriber that falls behind the tail is told ([`Next::Lagged`]), never skipped ahead; so is one of whose topic a
//!       change can't be decrypted ([`Next::Closed`]). Other topics go on.
//!   H3  `progress` is never ahead of what topics were given.
//!   H4  However many subscribers don't read, a topic keeps [`topic::BACKLOG_BYTES_MAX`] at most.

mod breaks;
mod coming;
mod topic;
mod topics;

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use api::resources::Resource;
use apiserver_core::cache::Cache;
use apiserver_core::pod_index::PodIndex;
use apiserver_core::{fieldset, stored};
use bytes::Bytes;
use etcd_client::{EventType, WatchResponse};
use parking_lot::{Mutex, RwLock};
use serde_json::Value;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

pub(crate) use self::topic::{Interest, Next, Subscription};
use self::topics::Topics;
use crate::storage::{Storage, StorageError};
use crate::stretches::Stretches;
use crate::vault::Vault;

const RECONNECT_PAUSE: Duration = Duration::from_millis(200);
/// How often the hub's progress is held against the store's revision.
const LOOK_EVERY: Duration = Duration::from_secs(5);
/// How long it may be behind without moving. Others may write to the store too, outside [`ROOT`]; a server does so more often than this.
const STILL_MAX: Duration = Duration::from_secs(12);
/// What all keys begin with, [wherever they lie](apiserver_core::prefix).
pub(crate) const ROOT: &str = "/registry/";
/// The topic of pods.
pub(crate) const PODS: &str = "/registry/core/pods/";
const DEFINITIONS: &str = "/registry/apiextensions.k8s.io/customresourcedefinitions/";

/// An object's state in an event.
#[derive(Debug)]
pub(crate) struct State {
    pub(crate) bytes: Bytes,
    glance: OnceLock<Option<Value>>,
    /// Bytes that it takes with its glance.
    weight: usize,
    looks: AtomicUsize,
}

impl State {
    fn new(bytes: Bytes) -> Self {
        // A glance is a tree, of the labels mostly.
        let weight = bytes.len() + 12 * stored::labels(&bytes).map_or(0, str::len);
        Self { bytes, weight, glance: OnceLock::new(), looks: AtomicUsize::new(0) }
    }

    /// Counts a watcher's look. For a few it is cheaper that each searches the bytes, for many that these are decoded once.
    pub(crate) fn has_had_few_looks(&self) -> bool {
        const FEW: usize = 8;
        self.glance.get().is_none() && self.looks.fetch_add(1, Ordering::Relaxed) < FEW
    }

    /// What selectors look at, decoded at most once for all watchers; `None` if it isn't JSON. `resource` is the one that
    /// the topic's objects are stored as.
    pub(crate) fn glance(&self, resource: &Resource) -> Option<&Value> {
        self.glance.get_or_init(|| fieldset::glance(resource, &self.bytes)).as_ref()
    }
}

/// A version of a custom resource, and the generation of its definition.
pub(crate) type Edition = (&'static str, i64);

/// One change of one object.
#[derive(Debug, Default)]
pub(crate) struct Change {
    pub(crate) key: String,
    pub(crate) revision: i64,
    /// State after the change; `None` if the object was deleted.
    pub(crate) now: Option<State>,
    /// State before the change; `None` if it was created.
    pub(crate) before: Option<State>,
    /// The JSON watch frame, encoded once for all plain watchers.
    pub(crate) frame: OnceLock<Bytes>,
    /// The same without who owns what, for informers in this process.
    pub(crate) lean: OnceLock<Bytes>,
    /// The frame in protobuf.
    pub(crate) protobuf: OnceLock<Bytes>,
    /// The JSON frame of a custom object that isn't served as it is stored, for all who watch it as the first did.
    pub(crate) shown: OnceLock<(Edition, Bytes)>,
    /// The same of one that a webhook converts, from when that is asked.
    pub(crate) converted: OnceLock<(Edition, coming::Coming)>,
}

impl Change {
    /// Frames that watchers may leave in it, after it was counted: all but one, for a custom object has none in protobuf.
    const FRAMES_MAX: usize = 4;

    /// The object's bytes before and after.
    pub(crate) fn states(&self) -> [Option<&[u8]>; 2] {
        [&self.before, &self.now].map(|state| state.as_ref().map(|state| &*state.bytes))
    }

    /// Bytes that it takes with so many frames, each as large as the object that it shows.
    pub(crate) fn size(&self, frames: usize) -> usize {
        let frame = self.now.as_ref().or(self.before.as_ref()).map_or(0, |state| state.bytes.len());
        let states: usize = self.now.iter().chain(&self.before).map(|state| state.weight).sum();
        self.key.len() + states + frames * frame
    }
}

/// Has the keys ready by which events can be read.
pub(crate) async fn learn(events: &[etcd_client::Event], vault: &Vault) -> Result<(), StorageError> {
    let states = events.iter().flat_map(|event| event.kv().into_iter().chain(event.prev_kv()));
    let unread = vault.unread(states.map(etcd_client::KeyValue::value));
    vault.learn(unread).await
}

/// Turns etcd's events into changes.
///
/// # Errors
/// [`StorageError::Compacted`] if one doesn't say what was before it: compaction took that, and who watches couldn't be
/// told right, of a deletion not at all. Source: kube-apiserver `etcd3/watcher.go`, which ends such a watch as well.
/// [`StorageError::Other`] if one can't be decrypted.
pub(crate) fn changes(events: &[etcd_client::Event], vault: &Vault) -> Result<Vec<Change>, StorageError> {
    events.iter().filter_map(|event| change(event, vault).transpose()).collect()
}

fn change(event: &etcd_client::Event, vault: &Vault) -> Result<Option<Change>, StorageError> {
    let Some(kv) = event.kv() else { return Ok(None) };
    let creates = event.event_type() == EventType::Put && kv.create_revision() == kv.mod_revision();
    if !creates && event.prev_kv().is_none() {
        return Err(StorageError::Compacted);
    }
    let state = |kv: &etcd_client::KeyValue| {
        let opened = vault.open(kv.key(), Bytes::copy_from_slice(kv.value()), kv.mod_revision());
        opened.map(|stored| State::new(stored.value))
    };
    let now = (event.event_type() == EventType::Put).then(|| state(kv)).transpose()?;
    let before = event.prev_kv().map(state).transpose()?;
    let key = vault.key(kv.key());
    Ok(Some(Change { key, revision: kv.mod_revision(), now, before, ..Change::default() }))
}

/// The changes that can be read, and the keys of the others. A key management service that is away stops no other resource.
async fn readable(events: &[etcd_client::Event], vault: &Vault) -> Result<(Vec<Change>, Vec<String>), StorageError> {
    // One that hangs would hold all changes up, each time. Who is told that his watch has ended lists, and so asks it again.
    if !vault.is_failing()
        && let Err(error) = learn(events, vault).await
    {
        tracing::warn!(%error, "asking for the keys of changes");
    }
    let (mut changes, mut unread) = (Vec::with_capacity(events.len()), Vec::new());
    for event in events {
        match change(event, vault) {
            Ok(change) => changes.extend(change),
            Err(StorageError::Compacted) => return Err(StorageError::Compacted),
            Err(error) => {
                tracing::error!(%error, "a change can't be shown; the watches of its resource end");
                unread.extend(event.kv().map(|kv| vault.key(kv.key())));
            }
        }
    }
    Ok((changes, unread))
}

/// The hub. Shared by all requests.
pub(crate) struct Hub {
    topics: Mutex<Topics>,
    /// Revision up to which everything was published.
    progress: watch::Sender<i64>,
    /// Never behind `progress`.
    pub(crate) cache: RwLock<Cache>,
    /// Of lists, zipped.
    pub(crate) stretches: Mutex<Stretches>,
    /// Nor is this.
    pub(crate) pods: RwLock<PodIndex>,
    /// Held by who fills that.
    pub(crate) indexing: Arc<tokio::sync::Mutex<()>>,
    pub(crate) breaks: breaks::Breaks,
    /// Told when it leaves a member that stands still.
    pub(crate) moving: tokio::sync::Notify,
}

/// Where a subscriber begins.
pub(crate) enum Start {
    /// From the hub: the tail's events and what follows.
    Live(Subscription),
    /// Older than the tail: watch the store itself.
    History,
}

impl Hub {
    /// A hub that knows of nothing up to `revision`.
    pub(crate) fn new(revision: i64, cache_bytes_max: usize) -> Arc<Self> {
        Arc::new(Self {
            topics: Mutex::new(Topics::new(revision)),
            progress: watch::Sender::new(revision),
            cache: RwLock::new(Cache::new(cache_bytes_max, revision)),
            stretches: Mutex::new(Stretches::new(cache_bytes_max / 4)),
            pods: RwLock::new(PodIndex::new(revision)),
            indexing: Arc::default(),
            breaks: breaks::Breaks::default(),
            moving: tokio::sync::Notify::new(),
        })
    }

    /// Revision up to which every topic has been given its events.
    pub(crate) fn progress(&self) -> i64 {
        *self.progress.borrow()
    }

    /// Waits until it has come as far as a revision.
    pub(crate) async fn reach(&self, revision: i64) {
        // The sender is its own: it doesn't go.
        let _ = self.progress.subscribe().wait_for(|progress| *progress >= revision).await;
    }

    /// Subscribes to the keys under `topic` (a resource's prefix), to changes after the hub's progress.
    pub(crate) fn subscribe(&self, topic: &str) -> Start {
        self.subscribe_after(topic, Interest::Keys(topic), None)
    }

    /// The same for some of them, after a revision.
    pub(crate) fn subscribe_to(&self, topic: &str, interest: Interest<'_>, after: i64) -> Start {
        self.subscribe_after(topic, interest, Some(after))
    }

    fn subscribe_after(&self, topic: &str, interest: Interest<'_>, after: Option<i64>) -> Start {
        let mut topics = self.topics.lock();
        // Read under the lock, as it goes back with the store.
        let after = after.unwrap_or_else(|| self.progress());
        topics.open(topic).subscribe(interest, after).map_or(Start::History, Start::Live)
    }

    /// Hands on all that happened up to a revision; topics with an `unread` key begin anew behind it.
    fn publish(&self, changes: Vec<Change>, unread: &[String], revision: i64) {
        changes.iter().for_each(|change| self.breaks.note(change));
        unread.iter().for_each(|key| self.breaks.forget(key));
        let mut topics = self.topics.lock();
        for topic in unread.iter().filter_map(|key| topic_of(key)) {
            topics.close(topic, revision);
        }
        // Else the topics of definitions would stay for ever. One that is still watched goes with the next.
        if changes.iter().any(|change| change.now.is_none() && change.key.starts_with(DEFINITIONS)) {
            topics.close_unwatched();
        }
        topics.push(changes);
        self.progress.send_if_modified(|progress| {
            let newer = revision > *progress;
            *progress = revision.max(*progress);
            newer
        });
    }

    /// Feeds the hub from the store until shutdown; reconnects where it stopped.
    pub(crate) async fn feed(self: Arc<Self>, storage: Storage, shutdown: CancellationToken) {
        // Should it panic, the server ends rather than serve on by what was.
        let _vital = shutdown.clone().drop_guard();
        loop {
            let result = tokio::select! {
                () = shutdown.cancelled() => return,
                result = self.feed_once(&storage) => result,
                error = self.stands_still(&storage) => Err(error),
            };
            if let Err(StorageError::Compacted) = result {
                self.restart(&storage).await;
            } else if let Err(error) = result {
                tracing::debug!(%error, "the watch on the store ended; reconnecting");
            }
            tokio::select! {
                () = shutdown.cancelled() => return,
                () = tokio::time::sleep(RECONNECT_PAUSE) => {}
            }
        }
    }

    async fn feed_once(&self, storage: &Storage) -> Result<(), StorageError> {
        let (mut stream, _) = storage.watch(ROOT, self.progress() + 1).await?;
        while let Some(response) = stream.message().await? {
            check(&response)?;
            let revision = response.header().map_or(0, |h| h.revision());
            if response.created() && revision < self.progress() {
                self.check_past(storage).await?;
            }
            let (changes, unread) = readable(response.events(), &storage.vault).await?;
            // The header of a batch may be ahead of its events while the stream
            // catches up: only events, or a response without any, move progress.
            let last = response.events().last().and_then(etcd_client::Event::kv);
            let reached = last.map_or(if response.created() { 0 } else { revision }, |kv| kv.mod_revision());
            let states = changes.iter().map(|c| (c.key.as_str(), c.revision, c.now.as_ref().map(|now| &now.bytes)));
            if unread.is_empty() {
                storage.recent.take(states.clone(), reached);
                self.cache.write().take(states, reached);
                let pods = changes.iter().filter(|change| change.key.starts_with(PODS));
                self.pods.write().take(pods.map(|change| (&*change.key, change.states()[1])), reached);
            } else {
                // One can't be decrypted: what was there before it must not be served in its place.
                self.forget(storage, reached);
            }
            self.publish(changes, &unread, reached);
        }
        Ok(())
    }

    /// Ends when the store has gone on and the hub hasn't: a member whose disk hangs has a leader, answers pings, and tells of nothing.
    /// To ask the store leads to another member, which is watched next.
    async fn stands_still(&self, storage: &Storage) -> StorageError {
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            let Ok(now) = storage.revision().await else { continue };
            let known = self.progress();
            if known < now && tokio::time::timeout(STILL_MAX, self.reach(known + 1)).await.is_err() {
                tracing::warn!(known, now, "the watch on the store stands still; opening another");
                self.moving.notify_waiters();
                return StorageError::Unavailable("the watch stands still".to_owned());
            }
        }
    }

    /// A member knows less than the hub. Either it lags, or the store was restored from a backup: then a watch on it would say
    /// nothing until it had come as far again, and roles that it never had would hold.
    async fn check_past(&self, storage: &Storage) -> Result<(), StorageError> {
        let (known, now) = (self.progress(), storage.revision().await?);
        if now >= known {
            return Ok(());
        }
        let advice = "restore with --bump-revision and --mark-compacted, or restart all that use the API";
        tracing::error!(
            known,
            now,
            "the store has gone back in time; this server begins anew, others may not: {advice}"
        );
        Err(StorageError::Compacted)
    }

    /// Drops what is known of objects, because changes up to a revision were missed.
    fn forget(&self, storage: &Storage, revision: i64) {
        storage.recent.clear(revision);
        self.cache.write().clear(revision);
        *self.pods.write() = PodIndex::new(revision);
    }

    /// The hub's place is gone: every subscriber must start anew (H2).
    async fn restart(&self, storage: &Storage) {
        if let Ok(revision) = storage.revision().await {
            self.forget(storage, revision);
            self.breaks.forget_definitions();
            // In this order, so that no bookmark leaps the gap; under the lock, as who is told comes again at once.
            let mut topics = self.topics.lock();
            *topics = Topics::new(revision);
            self.progress.send_replace(revision);
        }
    }
}

/// Turns a cancelled watch into the error that explains it.
pub(crate) fn check(response: &WatchResponse) -> Result<(), StorageError> {
    if !response.canceled() {
        return Ok(());
    }
    if response.compact_revision() > 0 {
        return Err(StorageError::Compacted);
    }
    Err(StorageError::Unavailable(response.cancel_reason().to_owned()))
}

/// The topic of a key: everything up to and including the slash behind the resource.
fn topic_of(key: &str) -> Option<&str> {
    let rest = key.strip_prefix(ROOT)?;
    let (group, tail) = rest.split_once('/')?;
    let (resource, _) = tail.split_once('/')?;
    Some(&key[..ROOT.len() + group.len() + 1 + resource.len() + 1])
}

#[cfg(test)]
mod tests;
