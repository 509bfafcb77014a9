//! kube-apiserver's keys at one revision, and what each becomes here (`apiserver_core::migration`).

use std::collections::HashMap;
use std::time::Duration;

use apiserver_core::kinds;
use apiserver_core::migration::{DEFINITIONS, Entry, Layout, Move, SERVERS};
use bytes::Bytes;
use etcd_client::KeyValue;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use super::target::Target;
use super::{Migrated, MigrationError};
use crate::claims;
use crate::client::THEIR_NAMESPACE;
use crate::config::Prefix;
use crate::storage::{SideKey, Storage, StorageError};

/// The key of a kube-apiserver that was killed stays for 15 s.
const SERVERS_GO_WITHIN: Duration = Duration::from_secs(20);
/// Between looks at those keys, and between lines about how far it is.
const EVERY: Duration = Duration::from_secs(2);
/// Faults that are told, and folders that nobody serves.
const TOLD_MAX: usize = 100;

pub(super) struct Source<'a> {
    storage: &'a Storage,
    prefix: Prefix,
    revision: i64,
    layout: Layout,
}

/// What becomes of a key.
enum Fate<'a> {
    /// With its value as it is to lie here, and what it claims.
    Moved(Move, Bytes, Vec<SideKey>),
    Dropped,
    /// With its folder.
    Unserved(&'a str),
    Refused(String),
}

/// Waits until no kube-apiserver says that it runs.
pub(super) async fn wait_for_servers(storage: &Storage, prefix: &Prefix) -> Result<(), MigrationError> {
    let (folder, deadline) = (format!("{prefix}/{SERVERS}/"), Instant::now() + SERVERS_GO_WITHIN);
    while let Some(server) = storage.below(&folder, 0).next().await?.and_then(|mut page| page.pop()) {
        let server = String::from_utf8_lossy(server.key()).into_owned();
        if Instant::now() > deadline {
            return Err(MigrationError::Running(server));
        }
        tracing::info!(server, "waiting for the lease of a kube-apiserver to run out");
        sleep(EVERY).await;
    }
    Ok(())
}

impl<'a> Source<'a> {
    /// At the store's present revision.
    pub(super) async fn open(storage: &'a Storage, prefix: Prefix) -> Result<Self, MigrationError> {
        if !storage.holds(&prefix.place(THEIR_NAMESPACE)).await? {
            return Err(MigrationError::NoCluster(prefix));
        }
        let mut source = Self { storage, prefix, revision: storage.revision().await?, layout: Layout::default() };
        let mut pages = storage.below(&format!("{}/{DEFINITIONS}/", source.prefix), source.revision);
        while let Some(page) = source.unlocked(pages.next().await?).await? {
            for kv in &page {
                // The survey tells of those that can't be moved.
                if let Entry::Object(way) = source.entry(kv)
                    && let Ok((definition, _)) = source.translate(&way, kv)
                {
                    source.layout.learn(definition);
                }
            }
        }
        Ok(source)
    }

    /// Sees what would become of all keys, and writes nothing.
    pub(super) async fn survey(&self) -> Result<Migrated, MigrationError> {
        let (mut seen, mut claimed) = (Migrated::default(), HashMap::new());
        let (mut count, mut first) = (0, Vec::new());
        let mut refuse = |why| {
            count += 1;
            first.extend((count <= TOLD_MAX).then_some(why));
        };
        let (mut pages, mut progress) = (self.storage.below(&self.root(), self.revision), Progress::of("checked"));
        while let Some(page) = self.unlocked(pages.next().await?).await? {
            for kv in &page {
                let place = String::from_utf8_lossy(kv.key());
                match self.fate(kv) {
                    Fate::Moved(way, value, claims) => {
                        seen.count(&way, value.len(), &place);
                        for SideKey { key, owner } in claims {
                            if let Some(other) = claimed.insert(key, owner) {
                                refuse(format!(
                                    "{place}: it has an address or node port of {other}; delete one of them"
                                ));
                            }
                        }
                    }
                    Fate::Dropped => {}
                    Fate::Unserved(folder) => seen.leave(folder),
                    Fate::Refused(why) => refuse(why),
                }
            }
            progress.add(page.len());
        }
        if count > 0 { Err(MigrationError::Objects { count, first }) } else { Ok(seen) }
    }

    /// Writes what the survey has found good, and sees that it is still all (M3).
    pub(super) async fn copy(&self, target: &mut Target<'_>) -> Result<(), MigrationError> {
        let (mut pages, mut progress) = (self.storage.below(&self.root(), self.revision), Progress::of("copied"));
        let mut lasting = 0;
        while let Some(page) = self.unlocked(pages.next().await?).await? {
            for kv in &page {
                match self.fate(kv) {
                    Fate::Moved(way, value, claims) => {
                        target.put(&way.key, value, kinds::is_event(way.resource)).await?;
                        for SideKey { key, owner } in claims {
                            target.put(&key, owner.into(), false).await?;
                        }
                    }
                    Fate::Dropped | Fate::Unserved(_) => {}
                    Fate::Refused(why) => return Err(MigrationError::Objects { count: 1, first: vec![why] }),
                }
            }
            lasting += count_lasting(&page);
            progress.add(page.len());
        }
        target.flush().await?;
        if self.is_unchanged(lasting).await? { Ok(()) } else { Err(MigrationError::Changed(self.prefix.clone())) }
    }

    /// Whether nothing was written since its revision, and none has gone of so many keys without a lease.
    async fn is_unchanged(&self, lasting: usize) -> Result<bool, StorageError> {
        let (mut pages, mut found) = (self.storage.below(&self.root(), 0).without_values(), 0);
        while let Some(page) = pages.next().await? {
            if page.iter().any(|kv| kv.mod_revision() > self.revision) {
                return Ok(false);
            }
            found += count_lasting(&page);
        }
        Ok(found == lasting)
    }

    fn root(&self) -> String {
        format!("{}/", self.prefix)
    }

    /// A page, once key management services have read its seeds.
    async fn unlocked(&self, page: Option<Vec<KeyValue>>) -> Result<Option<Vec<KeyValue>>, StorageError> {
        let vault = &self.storage.vault;
        let unread = vault.unread(page.as_deref().unwrap_or_default().iter().map(KeyValue::value));
        vault.learn(unread).await.map(|()| page)
    }

    fn entry<'k>(&self, kv: &'k KeyValue) -> Entry<'k> {
        let path = kv.key_str().ok().and_then(|place| place.strip_prefix(&self.root()));
        self.layout.entry(path.unwrap_or(OTHERS))
    }

    fn translate(&self, way: &Move, kv: &KeyValue) -> Result<(Value, Bytes), String> {
        let (place, theirs) = (String::from_utf8_lossy(kv.key()), Bytes::copy_from_slice(kv.value()));
        match self.storage.vault.open_as(way.key.clone(), &place, theirs, kv.mod_revision()) {
            Ok(opened) => way.translate(&opened.value).map_err(|why| format!("{place}: {why}")),
            Err(StorageError::Other(why)) => Err(why),
            Err(error) => Err(error.to_string()),
        }
    }

    fn fate<'k>(&self, kv: &'k KeyValue) -> Fate<'k> {
        let way = match self.entry(kv) {
            Entry::Object(way) => way,
            Entry::Bookkeeping => return Fate::Dropped,
            Entry::Unserved(folder) => return Fate::Unserved(folder),
        };
        match self.translate(&way, kv) {
            Ok((object, value)) => {
                // IPAddresses are moved as the objects that they are; the server makes those that are missing.
                let claims = claims::bare(way.resource, &object).collect();
                let sealed = self.storage.vault.seal(&way.key, &value);
                Fate::Moved(way, sealed, claims)
            }
            Err(why) => Fate::Refused(why),
        }
    }
}

/// What stands for folders that aren't told by name.
const OTHERS: &str = "…";

/// Events go by themselves, also while nobody serves them.
fn count_lasting(page: &[KeyValue]) -> usize {
    page.iter().filter(|kv| kv.lease() == 0).count()
}

impl Migrated {
    fn count(&mut self, way: &Move, bytes: usize, place: &str) {
        let resource = format!("{}.{}", way.resource.name, way.resource.group);
        *self.objects.entry(resource.trim_end_matches('.').to_owned()).or_default() += 1;
        self.bytes += bytes;
        if bytes > self.largest.0 {
            self.largest = (bytes, place.to_owned());
        }
    }

    fn leave(&mut self, folder: &str) {
        let is_told = self.unserved.len() < TOLD_MAX || self.unserved.contains_key(folder);
        *self.unserved.entry(if is_told { folder } else { OTHERS }.to_owned()).or_default() += 1;
    }
}

/// Says in the log how far a pass is.
struct Progress {
    done: &'static str,
    keys: usize,
    told: Instant,
}

impl Progress {
    fn of(done: &'static str) -> Self {
        Self { done, keys: 0, told: Instant::now() }
    }

    fn add(&mut self, keys: usize) {
        self.keys += keys;
        if self.told.elapsed() >= EVERY {
            self.told = Instant::now();
            tracing::info!("{} keys are {}", self.keys, self.done);
        }
    }
}
