//! Watch hub: one watch on the store feeds every client's watch.
//!
//! Problem. A thousand clients watch; the store should send each event once, and who doesn't read should cost nothing.
//! Idea.    One stream over `/registry/` is split by resource into topics. A
//!          topic keeps a tail of recent events, bounded in bytes; a subscriber is no more
//!          than a place in it. What is older than the tail is in the store itself.
//!
//! Invariants
//!   H1  A subscriber sees each event of its topic after its start exactly once, in revision order.
//!   H2  A subscriber that falls behind the tail is told ([`Next::Lagged`]), never skipped ahead; so is one of whose topic a
//!       change can't be decrypted ([`Next::Closed`]). Other topics go on.
//!   H3  `progress` is never ahead of what topics were given.
//!   H4  However many subscribers don't read, a topic keeps [`BACKLOG_BYTES_MAX`] at most.

use std::collections::{HashMap, VecDeque};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use api::resources::Resource;
use apiserver_core::cache::Cache;
use apiserver_core::fieldset;
use bytes::Bytes;
use etcd_client::{EventType, WatchResponse};
use parking_lot::{Mutex, RwLock};
use serde_json::Value;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::storage::{Storage, StorageError};
use crate::vault::Vault;

/// Events a topic keeps that all subscribers have seen, for those who come; and their bytes.
const TAIL_EVENTS_MAX: usize = 1024;
const TAIL_BYTES_MAX: usize = 1 << 20;
/// Events a topic keeps because somebody hasn't seen them, and their bytes; beyond, the oldest go.
const BACKLOG_EVENTS_MAX: usize = 16 * 1024;
const BACKLOG_BYTES_MAX: usize = 16 << 20;
const _: () = assert!(TAIL_BYTES_MAX < BACKLOG_BYTES_MAX && TAIL_EVENTS_MAX < BACKLOG_EVENTS_MAX);
const RECONNECT_PAUSE: Duration = Duration::from_millis(200);
/// Prefix of everything the apiserver stores.
pub(crate) const ROOT: &str = "/registry/";

/// An object's state in an event.
#[derive(Debug)]
pub(crate) struct State {
    pub(crate) bytes: Bytes,
    glance: OnceLock<Option<Value>>,
    looks: AtomicUsize,
}

impl State {
    fn new(bytes: Bytes) -> Self {
        Self { bytes, glance: OnceLock::new(), looks: AtomicUsize::new(0) }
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
}

impl Change {
    /// Bytes that it takes, with its frame.
    pub(crate) fn size(&self) -> usize {
        let bytes = |state: &Option<State>| state.as_ref().map_or(0, |s| s.bytes.len());
        self.key.len() + 2 * bytes(&self.now) + bytes(&self.before)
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
    let key = String::from_utf8_lossy(kv.key()).into_owned();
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
                unread.extend(event.kv().map(|kv| String::from_utf8_lossy(kv.key()).into_owned()));
            }
        }
    }
    Ok((changes, unread))
}

/// A change in a topic's tail.
struct Entry {
    change: Arc<Change>,
    /// Subscribers who haven't seen it.
    unseen: AtomicUsize,
}

/// Recent changes of a topic, numbered in their order.
struct Tail {
    entries: VecDeque<Entry>,
    /// The number of the oldest.
    first: u64,
    bytes: usize,
    /// Events up to and including this revision may be missing.
    floor: i64,
    subscribers: usize,
}

impl Tail {
    fn end(&self) -> u64 {
        self.first + self.entries.len() as u64
    }

    /// The entries from a number on.
    fn from(&self, number: u64) -> impl Iterator<Item = &Entry> {
        self.entries.iter().skip(usize::try_from(number.saturating_sub(self.first)).unwrap_or(usize::MAX))
    }

    fn push(&mut self, change: Arc<Change>) {
        self.bytes += change.size();
        self.entries.push_back(Entry { change, unseen: self.subscribers.into() });
        while let Some(oldest) = self.entries.front() {
            let is_unseen = oldest.unseen.load(Ordering::Relaxed) > 0;
            let (events, bytes) =
                if is_unseen { (BACKLOG_EVENTS_MAX, BACKLOG_BYTES_MAX) } else { (TAIL_EVENTS_MAX, TAIL_BYTES_MAX) };
            if self.entries.len() <= events && self.bytes <= bytes {
                break;
            }
            self.bytes -= oldest.change.size();
            self.floor = oldest.change.revision;
            self.first += 1;
            self.entries.pop_front();
        }
    }
}

struct Topic {
    tail: Arc<RwLock<Tail>>,
    /// The number behind the last change; closed when the topic begins anew.
    end: watch::Sender<u64>,
}

impl Topic {
    fn new(floor: i64) -> Self {
        let tail = Tail { entries: VecDeque::new(), first: 0, bytes: 0, floor, subscribers: 0 };
        Self { tail: Arc::new(RwLock::new(tail)), end: watch::Sender::new(0) }
    }

    /// A place behind a revision; `None` if the tail doesn't reach back to it.
    fn subscribe(&self, after: i64) -> Option<Subscription> {
        let mut tail = self.tail.write();
        if after < tail.floor {
            return None;
        }
        tail.subscribers += 1;
        let seen = tail.entries.partition_point(|entry| entry.change.revision <= after);
        let next = tail.first + seen as u64;
        for entry in tail.from(next) {
            entry.unseen.fetch_add(1, Ordering::Relaxed);
        }
        Some(Subscription { tail: self.tail.clone(), end: self.end.subscribe(), next, is_torn: false, after })
    }
}

/// The hub. Shared by all requests.
pub(crate) struct Hub {
    topics: Mutex<HashMap<String, Topic>>,
    /// Revision up to which everything was published.
    progress: watch::Sender<i64>,
    /// Never behind `progress`.
    pub(crate) cache: RwLock<Cache>,
}

/// What a subscription yields.
pub(crate) enum Next {
    Change(Arc<Change>),
    /// The subscriber was too slow; it must list and watch anew.
    Lagged,
    /// The topic has a gap, and begins anew.
    Closed,
}

/// Where a subscriber begins.
pub(crate) enum Start {
    /// From the hub: the tail's events and what follows.
    Live(Subscription),
    /// Older than the tail: watch the store itself.
    History,
}

/// A subscriber's place in a topic.
pub(crate) struct Subscription {
    tail: Arc<RwLock<Tail>>,
    end: watch::Receiver<u64>,
    /// The number of the change that it sees next.
    next: u64,
    /// Whether that is of the same revision as the last one.
    is_torn: bool,
    after: i64,
}

impl Subscription {
    /// The same, without what happened up to a revision.
    pub(crate) fn after(mut self, revision: i64) -> Self {
        self.after = self.after.max(revision);
        self
    }

    /// Whether nothing waits to be taken.
    pub(crate) fn is_idle(&self) -> bool {
        *self.end.borrow() <= self.next
    }

    /// Whether there were more changes of the last revision than were seen.
    pub(crate) fn is_torn(&self) -> bool {
        self.is_torn
    }

    /// Waits for the next change. Cancel-safe.
    pub(crate) async fn next(&mut self) -> Next {
        loop {
            let end = *self.end.borrow_and_update();
            while self.next < end {
                let Some(change) = self.take() else { return Next::Lagged };
                if change.revision > self.after {
                    return Next::Change(change);
                }
            }
            if self.end.changed().await.is_err() {
                return Next::Closed;
            }
        }
    }

    /// The change that is next; `None` if the tail has lost it.
    fn take(&mut self) -> Option<Arc<Change>> {
        let tail = self.tail.read();
        let mut entries = tail.from(self.next).filter(|_| self.next >= tail.first);
        let entry = entries.next()?;
        entry.unseen.fetch_sub(1, Ordering::Relaxed);
        self.is_torn = entries.next().is_some_and(|next| next.change.revision == entry.change.revision);
        self.next += 1;
        Some(entry.change.clone())
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut tail = self.tail.write();
        tail.subscribers -= 1;
        for entry in tail.from(self.next) {
            entry.unseen.fetch_sub(1, Ordering::Relaxed);
        }
    }
}

impl Hub {
    /// A hub that knows of nothing up to `revision`.
    pub(crate) fn new(revision: i64, cache_bytes_max: usize) -> Arc<Self> {
        let cache = RwLock::new(Cache::new(cache_bytes_max, revision));
        Arc::new(Self { topics: Mutex::new(HashMap::new()), progress: watch::Sender::new(revision), cache })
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

    /// Subscribes to the keys under `topic` (a resource's prefix), to changes after revision `after`.
    pub(crate) fn subscribe(&self, topic: &str, after: i64) -> Start {
        let mut topics = self.topics.lock();
        // A topic begins where the hub stands: what came before was not kept.
        let floor = self.progress();
        let topic = topics.entry(topic.to_owned()).or_insert_with(|| Topic::new(floor));
        topic.subscribe(after).map_or(Start::History, Start::Live)
    }

    /// Hands on all that happened up to a revision; topics with an `unread` key begin anew behind it.
    fn publish(&self, changes: Vec<Change>, unread: &[String], revision: i64) {
        let mut topics = self.topics.lock();
        for topic in unread.iter().filter_map(|key| topic_of(key)) {
            topics.remove(topic);
        }
        let mut touched: Vec<&Topic> = Vec::new();
        for change in changes {
            if let Some(topic) = topic_of(&change.key).and_then(|t| topics.get(t)) {
                topic.tail.write().push(Arc::new(change));
                touched.push(topic);
            }
        }
        // Told when all is there: a transaction's changes are seen together.
        for topic in touched {
            let end = topic.tail.read().end();
            topic.end.send_if_modified(|known| std::mem::replace(known, end) != end);
        }
        self.progress.send_if_modified(|progress| {
            let newer = revision > *progress;
            *progress = revision.max(*progress);
            newer
        });
    }

    /// Feeds the hub from the store until shutdown; reconnects where it stopped.
    pub(crate) async fn feed(self: Arc<Self>, storage: Storage, shutdown: CancellationToken) {
        loop {
            let result = tokio::select! {
                () = shutdown.cancelled() => return,
                result = self.feed_once(&storage) => result,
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
            } else {
                // One can't be decrypted: what was there before it must not be served in its place.
                storage.recent.clear(reached);
                self.cache.write().clear(reached);
            }
            self.publish(changes, &unread, reached);
        }
        Ok(())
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

    /// The hub's place is gone: every subscriber must start anew (H2).
    async fn restart(&self, storage: &Storage) {
        if let Ok(revision) = storage.revision().await {
            storage.recent.clear(revision);
            self.cache.write().clear(revision);
            // In this order: who is told comes again at once, and his topic begins where the hub stands.
            let mut topics = self.topics.lock();
            self.progress.send_replace(revision);
            topics.clear();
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
