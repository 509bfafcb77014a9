//! Objects in an etcd v3 store: get, paged list, guarded writes, watch.
//!
//! Every write is one transaction guarded by the object's mod revision, so an
//! attempt whose outcome is unknown (a timeout, a lost connection) may be
//! repeated: if the object holds or held exactly our bytes, the first attempt won.
//!
//! Invariants
//!   A1  A write that returns Ok is committed; its revision is the object's.
//!   A2  No change of an object is applied twice: each repetition carries the same guard, a revision that never comes
//!       again; and a conflict is told only if no attempt was committed.
//!   A3  No creation makes the same object twice. Its guard, that nothing is there, comes true again when somebody deletes
//!       what the first attempt made; so each attempt makes another object ([`Storage::create`]).

mod error;
mod in_place;
mod keys;
mod leases;
mod outcome;
mod raw;
mod scan;
mod transaction;
mod watches;

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use apiserver_core::fence::Fence;
use apiserver_core::history::Space;
use bytes::Bytes;
use etcd_client::proto::{PbTxnRequest, PbTxnResponse};
use etcd_client::{Client, Error as EtcdError, GetOptions, KvClient, Txn, TxnOpResponse, TxnResponse};
use prost::Message as _;
use tokio::time::{Instant, sleep, timeout};
use tower::Service as _;

pub(crate) use self::error::StorageError;
use self::outcome::Refused;
use self::transaction::transaction;
use crate::config::{MemberCalls, MemberTxn, StoreConfig};
use crate::members::Members;
use crate::recent::Recent;
use crate::shared::Shared;
use crate::vault::Vault;

/// How long an operation is retried while the store has no leader or can't be reached.
pub(crate) const RETRY_FOR: Duration = Duration::from_secs(15);
const RETRY_FIRST: Duration = Duration::from_millis(20);
const RETRY_MOST: Duration = Duration::from_millis(500);
/// For the question that reads share. Then each asks for itself, and an outage is waited out once, not for each round before his.
const SHARED_WITHIN: Duration = Duration::from_secs(1);
/// How long a read waits for the watch to come as far as the store; then the store is asked.
const KNOWN_WITHIN: Duration = Duration::from_millis(5);
const KNOWN_PAUSE: Duration = Duration::from_millis(1);
/// Largest answer taken from the store, unless less is said.
const ANSWER_BYTES_MAX: usize = 2 << 30;

/// An object's bytes as stored.
#[derive(Debug, Clone)]
pub(crate) struct Stored {
    pub(crate) key: String,
    pub(crate) value: Bytes,
    pub(crate) revision: i64,
    /// Whether it would be encrypted otherwise today.
    pub(crate) is_stale: bool,
}

/// One page of a list.
#[derive(Debug)]
pub(crate) struct Page {
    pub(crate) items: Vec<Stored>,
    /// Revision at which the page was read (the store's own at that time, or the one asked for).
    pub(crate) revision: i64,
    /// Objects in the range, from the page's start, regardless of the limit.
    pub(crate) count: i64,
    pub(crate) more: bool,
}

/// How much a page may have. One object is given whatever its size.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Bounds {
    pub(crate) objects: usize,
    pub(crate) bytes: usize,
}

/// A key that is written or removed together with an object, such as a claimed cluster IP.
#[derive(Debug, Clone)]
pub(crate) struct SideKey {
    pub(crate) key: String,
    /// What is stored there: who holds it, or an object that says so.
    pub(crate) owner: String,
}

/// Another object, at the revision it was seen at.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Seen {
    pub(crate) key: String,
    pub(crate) revision: i64,
}

/// Another object that is written in the same transaction, if it is still at the revision it was seen at.
#[derive(Debug, Clone)]
pub(crate) struct Together {
    pub(crate) key: String,
    pub(crate) expected: i64,
    pub(crate) value: Bytes,
    /// It is a quota that only gets something back.
    pub(crate) is_refund: bool,
}

/// What a write puts in the object's place.
#[derive(Debug, Clone)]
pub(crate) enum Change {
    Put { value: Bytes, lease: i64 },
    Delete,
}

/// A guarded write of one object and of the keys claimed by it.
#[derive(Debug, Clone)]
pub(crate) struct Write {
    pub(crate) key: String,
    /// Mod revision the object must have; 0: it must not exist.
    pub(crate) expected: i64,
    pub(crate) change: Change,
    /// Must not exist yet; claimed by the write.
    pub(crate) claim: Vec<SideKey>,
    /// Released by the write.
    pub(crate) release: Vec<SideKey>,
    /// Written together with the object, if it lets it through.
    pub(crate) fence: Option<Fence>,
    /// Must still be as they were seen: a new object's namespace and its definition, or the Endpoints that go with a Service.
    pub(crate) beside: [Option<Seen>; 2],
    /// Written with it, or it isn't written; those that a transaction has no room for, by themselves.
    pub(crate) together: Vec<Together>,
}

/// Client of an etcd v3 store. Clones share connections.
#[derive(Clone)]
pub(crate) struct Storage {
    members: Arc<Members>,
    pub(crate) recent: Arc<Recent>,
    now: Arc<Shared>,
    probes: Arc<Shared>,
    last_written: Arc<AtomicI64>,
    /// The store, if it is a member in this process.
    member: Option<MemberCalls>,
    /// What takes transactions without HTTP.
    txn: Option<MemberTxn>,
    pub(crate) vault: Vault,
}

impl Storage {
    /// Sets up connections; does not wait for the store to answer.
    pub(crate) async fn connect(config: &StoreConfig, vault: Vault) -> Result<Self, StorageError> {
        let (member, txn) = match config {
            StoreConfig::Member { calls, txn } => (Some(calls.clone()), txn.clone()),
            StoreConfig::Remote { .. } => (None, None),
        };
        Ok(Self {
            members: Members::connect(config).await?,
            recent: Arc::new(Recent::new()),
            now: Arc::default(),
            probes: Arc::default(),
            last_written: Arc::default(),
            member,
            txn,
            vault,
        })
    }

    /// Whether the store is a member in this process: to ask it how far it is costs little.
    pub(crate) fn is_near(&self) -> bool {
        self.member.is_some()
    }

    /// Waits until it is known who leads, or nobody says so.
    pub(crate) async fn settle(&self) {
        self.members.find_leader().await;
    }

    /// Reads one object, linearizably.
    pub(crate) async fn get(&self, key: &str) -> Result<Option<Stored>, StorageError> {
        let page = self.range(key, None, ANSWER_BYTES_MAX).await?;
        Ok(page.items.into_iter().next())
    }

    /// What an object probably is, without asking the store. Good for nothing but a write that is guarded by its revision.
    pub(crate) fn guess(&self, key: &str) -> Option<Stored> {
        self.recent.guess(key)
    }

    /// Reads one object that further writes will ask for.
    pub(crate) async fn get_to_guess(&self, key: &str) -> Result<Option<Stored>, StorageError> {
        let mut page = self.range(key, None, ANSWER_BYTES_MAX).await?;
        let found = page.items.pop();
        match &found {
            Some(found) => self.recent.remember(key, &found.value, found.revision, page.revision),
            None => self.recent.forget(key),
        }
        Ok(found)
    }

    /// Reads one object as an informer would have it: what others have just written may be missing.
    pub(crate) async fn get_followed(&self, key: &str) -> Result<Option<Stored>, StorageError> {
        match self.recent.at(key, 0) {
            None => self.get_to_guess(key).await,
            found => Ok(found),
        }
    }

    /// Reads one object, linearizably, from memory if it is there (R2). Across a network the question how far the store is takes as
    /// long as reading the object: there the store is asked for that.
    pub(crate) async fn get_known(&self, key: &str) -> Result<Option<Stored>, StorageError> {
        if !self.is_near() {
            return self.get(key).await;
        }
        let revision = || async {
            let slow = |_| StorageError::Unavailable("it doesn't say how far it is".to_owned());
            timeout(SHARED_WITHIN, self.revision()).await.map_err(slow)?
        };
        if self.recent.follows(key)
            && let Some(now) = self.now.ask(revision).await
        {
            let deadline = Instant::now() + KNOWN_WITHIN;
            loop {
                match self.recent.at(key, now) {
                    None if !self.recent.follows(key) => break,
                    None if Instant::now() < deadline => sleep(KNOWN_PAUSE).await,
                    None => {
                        self.recent.stop_waiting();
                        break;
                    }
                    found => return Ok(found),
                }
            }
        }
        self.get_to_guess(key).await
    }

    /// The store's current revision.
    pub(crate) async fn revision(&self) -> Result<i64, StorageError> {
        self.confirm(0).await
    }

    /// The highest revision of a write of this server's; 0 before the first.
    pub(crate) fn last_written(&self) -> i64 {
        self.last_written.load(Ordering::Relaxed)
    }

    /// Whether the store answers. Anybody may ask that, without credentials or a seat: one question serves all who wait.
    pub(crate) async fn answers(&self) -> bool {
        self.probes.ask(|| self.revision()).await.is_some()
    }

    /// A revision, if the store can be read at it; for 0 its current one.
    pub(crate) async fn confirm(&self, revision: i64) -> Result<i64, StorageError> {
        let options = GetOptions::new().with_count_only().with_revision(revision);
        let page = self.range("/registry/revision", Some(options), ANSWER_BYTES_MAX).await?;
        Ok(if revision == 0 { page.revision } else { revision })
    }

    /// How many keys `[start, end)` has.
    pub(crate) async fn count(&self, start: &str, end: &str) -> Result<i64, StorageError> {
        let options = GetOptions::new().with_range(self.place(end)).with_count_only();
        Ok(self.range(start, Some(options), ANSWER_BYTES_MAX).await?.count)
    }

    /// Reads `[start, end)` in key order, at most `limit` objects (0: all).
    ///
    /// `revision` 0 reads linearizably at the newest revision.
    pub(crate) async fn list(&self, start: &str, end: &str, limit: i64, revision: i64) -> Result<Page, StorageError> {
        self.list_within([start, end], limit, revision, ANSWER_BYTES_MAX).await
    }

    /// The same within bounds.
    pub(crate) async fn page(&self, range: [&str; 2], bounds: Bounds, revision: i64) -> Result<Page, StorageError> {
        within(bounds, |limit, bytes_max| self.list_within(range, limit, revision, bytes_max)).await
    }

    async fn list_within(
        &self,
        [start, end]: [&str; 2],
        limit: i64,
        revision: i64,
        bytes_max: usize,
    ) -> Result<Page, StorageError> {
        let options = GetOptions::new().with_range(self.place(end)).with_limit(limit).with_revision(revision);
        let mut page = self.range(start, Some(options), bytes_max).await?;
        if revision != 0 {
            page.revision = revision;
        }
        Ok(page)
    }

    async fn range(&self, key: &str, options: Option<GetOptions>, bytes_max: usize) -> Result<Page, StorageError> {
        let get = |client: &Client| {
            let mut kv = client.kv_client().max_decoding_message_size(bytes_max);
            let (key, options) = (self.place(key), options.clone());
            async move { kv.get(key, options).await }
        };
        let mut response = self.retry(get).await?;
        self.members.heard(response.header());
        let revision = response.header().map_or(0, |h| h.revision());
        let (count, more) = (response.count(), response.more());
        let unread = self.vault.unread(response.kvs().iter().map(etcd_client::KeyValue::value));
        self.vault.learn(unread).await?;
        let items = response.take_kvs().into_iter().map(|kv| self.stored(kv)).collect::<Result<_, _>>()?;
        Ok(Page { items, revision, count, more })
    }

    fn place(&self, key: &str) -> String {
        self.vault.prefix.place(key)
    }

    fn stored(&self, kv: etcd_client::KeyValue) -> Result<Stored, StorageError> {
        let revision = kv.mod_revision();
        let (place, value) = kv.into_key_value();
        self.vault.open(&place, value.into(), revision)
    }

    /// Commits a change of an object; returns its new revision.
    pub(crate) async fn write(&self, write: Write) -> Result<i64, StorageError> {
        self.commit(write, |_| {}).await
    }

    /// Commits a creation; returns the new object's revision. `another` makes another object of it (A3), before each
    /// attempt that follows one without an answer. What any of them made is found in [`StorageError::Conflict`].
    pub(crate) async fn create(&self, write: Write, another: impl FnMut(&mut Change)) -> Result<i64, StorageError> {
        self.commit(write, another).await
    }

    async fn commit(&self, mut write: Write, again: impl FnMut(&mut Change)) -> Result<i64, StorageError> {
        if let Change::Put { value, .. } = &write.change {
            if let Some(why) = apiserver_core::stored::objection(value) {
                return Err(StorageError::Unreadable(why));
            }
            if apiserver_core::stored::is_too_branched(value) {
                return Err(StorageError::TooLarge);
            }
        }
        // They are quotas. What takes of them does so first, and what gives back last, so that a failure leaves no room that isn't there.
        let mut aside = transaction::set_aside(&mut write.together);
        if !matches!(write.change, Change::Delete) {
            for other in Vec::from_iter(aside.extract_if(.., |other| !other.is_refund)) {
                Box::pin(self.write_alone(other)).await?;
            }
        }
        let committed = self.commit_once(&mut write, again).await;
        self.last_written.fetch_max(*committed.as_ref().unwrap_or(&0), Ordering::Relaxed);
        match (&committed, &write.change) {
            (Ok(revision), Change::Put { value, .. }) => self.recent.remember(&write.key, value, *revision, *revision),
            _ => self.recent.forget(&write.key),
        }
        for other in &write.together {
            match &committed {
                Ok(revision) => self.recent.remember(&other.key, &other.value, *revision, *revision),
                Err(_) => self.recent.forget(&other.key),
            }
        }
        if matches!(committed, Err(StorageError::Moved)) {
            write.beside.iter().flatten().for_each(|seen| self.recent.forget(&seen.key));
        }
        for other in aside.into_iter().filter(|_| committed.is_ok()) {
            if let Err(error) = Box::pin(self.write_alone(other)).await {
                tracing::debug!(%error, "a quota is left to be counted anew");
            }
        }
        committed
    }

    async fn commit_once(&self, write: &mut Write, mut again: impl FnMut(&mut Change)) -> Result<i64, StorageError> {
        let deadline = Instant::now() + RETRY_FOR;
        let mut pause = RETRY_FIRST;
        let mut repeated = false;
        loop {
            let error = match self.attempt(write).await {
                Ok(Ok(revision)) => return Ok(revision),
                Ok(Err(refused)) if repeated => {
                    let committed = Box::pin(self.committed_before(write, refused.found.clone())).await?;
                    return committed.ok_or_else(|| refused.reason(write));
                }
                Ok(Err(refused)) => return Err(refused.reason(write)),
                Err(StorageError::Full(_)) if matches!(write.change, Change::Delete) && !write.together.is_empty() => {
                    // Or nobody could make room in a namespace with a quota. That says too much until it is counted anew.
                    write.together.clear();
                    continue;
                }
                Err(error) => error,
            };
            if !matches!(error, StorageError::Unavailable(_)) || Instant::now() + pause > deadline {
                return Err(error);
            }
            sleep(pause).await;
            pause = (pause * 2).min(RETRY_MOST);
            repeated = true;
            again(&mut write.change);
        }
    }

    /// One transaction: `Ok(Ok(revision))` committed, `Ok(Err(refused))` a guard failed.
    async fn attempt(&self, write: &Write) -> Result<Result<i64, Refused>, StorageError> {
        let txn = transaction(write, self.survey(&write.claim).await?, &self.vault);
        let commit = |client: &Client| {
            let client = self.txn.clone().map_or_else(|| Err(Box::new(kv(client))), Ok);
            async move {
                match client {
                    Ok(member) => ask_member(member, txn).await,
                    Err(mut kv) => Box::pin(kv.txn(txn)).await,
                }
            }
        };
        let response = self.members.ask(commit).await?;
        self.members.heard(response.header());
        let revision = response.header().map_or(0, |h| h.revision());
        if response.succeeded() {
            return Ok(Ok(revision));
        }
        let answers = response.op_responses();
        let gets = answers.iter().filter_map(|op| match op {
            TxnOpResponse::Get(get) => Some(get.kvs()),
            _ => None,
        });
        let unread = self.vault.unread(gets.flatten().map(etcd_client::KeyValue::value));
        self.vault.learn(unread).await?;
        let mut found = answers.into_iter().filter_map(|op| match op {
            TxnOpResponse::Get(mut get) => {
                Some(get.take_kvs().into_iter().next().map(|kv| self.stored(kv)).transpose())
            }
            _ => None,
        });
        // In the order in which `transaction` asks for them.
        let object = found.next().transpose()?.flatten();
        let mut revision = || found.next().and_then(Result::ok).flatten().map_or(0, |found| found.revision);
        let fence = write.fence.as_ref().map_or(0, |_| revision());
        let mut seen =
            write.beside.iter().flatten().map(|seen| seen.revision).chain(write.together.iter().map(|t| t.expected));
        let stands = seen.all(|seen| revision() == seen);
        Ok(Err(Refused { found: object, fence, stands }))
    }

    /// Drops history before `revision`. Compacting twice is no error.
    pub(crate) async fn compact(&self, revision: i64) -> Result<(), StorageError> {
        let compact = |client: &Client| {
            let mut kv = kv(client);
            async move { kv.compact(revision, None).await }
        };
        match self.members.ask(compact).await {
            Ok(_) | Err(StorageError::Compacted) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// What the member that is asked holds, and may hold.
    pub(crate) async fn space(&self) -> Result<Space, StorageError> {
        let status = |client: &Client| {
            let mut maintenance = client.maintenance_client();
            async move { maintenance.status().await }
        };
        let status = self.members.ask(status).await?;
        Ok(Space { in_use: status.raft_used_db_size(), quota: status.db_size_quota() })
    }

    /// Repeats a read-only or idempotent call while the store can't be reached.
    async fn retry<T, F>(&self, call: impl Fn(&Client) -> F) -> Result<T, StorageError>
    where
        F: Future<Output = Result<T, EtcdError>>,
    {
        let deadline = Instant::now() + RETRY_FOR;
        let mut pause = RETRY_FIRST;
        loop {
            match Box::pin(self.members.ask(&call)).await {
                Err(StorageError::Unavailable(_)) if Instant::now() + pause <= deadline => {}
                answered => return answered,
            }
            sleep(pause).await;
            pause = (pause * 2).min(RETRY_MOST);
        }
    }
}

/// Reads so many objects in so many bytes. etcd's API has no bound of bytes: an answer of more is broken off, and less is asked for.
async fn within<T, F>(bounds: Bounds, read: impl Fn(i64, usize) -> F) -> Result<T, StorageError>
where
    F: Future<Output = Result<T, StorageError>>,
{
    const FEWER_BY: i64 = 8;
    let mut limit = i64::try_from(bounds.objects).unwrap_or(i64::MAX);
    while limit > 1 {
        match read(limit, bounds.bytes).await {
            Err(StorageError::Excessive) => limit /= FEWER_BY,
            answered => return answered,
        }
    }
    read(1, ANSWER_BYTES_MAX).await
}

fn kv(client: &Client) -> KvClient {
    client.kv_client().max_decoding_message_size(ANSWER_BYTES_MAX)
}

/// Has the member in this process carry out a transaction.
async fn ask_member(mut member: MemberTxn, txn: Txn) -> Result<TxnResponse, EtcdError> {
    let request = PbTxnRequest::from(txn).encode_to_vec();
    let answer = member.call(request.into()).await.map_err(EtcdError::GRpcStatus)?;
    let answer = PbTxnResponse::decode(answer);
    answer.map(TxnResponse).map_err(|error| EtcdError::GRpcStatus(tonic::Status::internal(error.to_string())))
}
