//! Copies of small kinds that requests are judged by, such as roles: kept up to date by the hub.
//!
//! Invariants
//!   F1  A copy is shown only when it holds everything that was there, and follows each object's changes once and in order.
//!   F2  If changes were missed, the old copy stays until a new one is complete. Its other kinds go on meanwhile: an object that
//!       can't be read keeps a new one from ever being so.
//!   F3  The first request is judged by copies that have what the server wrote at its start, such as the roles that it restored.
//!   F4  While a copy is made, all its subscriptions are read. The hub keeps a tenth of a second of a busy kind's changes: the copy would
//!       have missed some when it is complete, and so would the next.

mod watermarks;

use std::sync::Arc;
use std::time::Duration;

use api::resources::Resource;
use apiserver_core::storage_form;
use futures::FutureExt as _;
use futures::future::select_all;
use parking_lot::RwLock;
use tokio::sync::SetOnce;
use tokio::task::coop::unconstrained;
use tokio_util::sync::CancellationToken;
use tokio_util::task::task_tracker::{TaskTracker, TaskTrackerToken};

use self::watermarks::{Verdict, Watermarks};
use crate::hub::{Change, Hub, Next, Start, Subscription};
use crate::storage::{Storage, StorageError};

const AGAIN: Duration = Duration::from_millis(200);
/// Of changes that wait for a page of their kind. More stay with the hub, for as long as that keeps them.
const EARLY_BYTES_MAX: usize = 32 << 20;

/// A change of an object, or an object that is there.
pub(crate) struct Seen<'a> {
    pub(crate) resource: &'static Resource,
    /// Empty for cluster-scoped kinds.
    pub(crate) namespace: &'a str,
    pub(crate) name: &'a str,
    pub(crate) before: Option<&'a [u8]>,
    pub(crate) now: Option<&'a [u8]>,
    /// Of the change, or the object's last.
    pub(crate) revision: i64,
}

/// What follows kinds.
#[derive(Clone)]
pub(crate) struct Follower {
    storage: Storage,
    hub: Arc<Hub>,
    shutdown: CancellationToken,
    /// Cancelled when the hub has handed on what was written at the start.
    starting: CancellationToken,
    /// The copies that may not have taken that in yet.
    behind: TaskTracker,
}

/// A kind's changes, and which of them its list had.
struct Followed {
    resource: &'static Resource,
    subscription: Subscription,
    watermarks: Watermarks,
}

type Subscriptions = Vec<Followed>;

fn show<T>(
    state: &mut T,
    take: fn(&mut T, &Seen<'_>),
    resource: &'static Resource,
    change: (&str, i64, Option<&[u8]>, Option<&[u8]>),
) {
    let (key, revision, before, now) = change;
    let place = key.strip_prefix(storage_form::prefix(resource).as_str()).unwrap_or_default();
    let (namespace, name) =
        if resource.namespaced { place.split_once('/').unwrap_or(("", place)) } else { ("", place) };
    take(state, &Seen { resource, namespace, name, before, now, revision });
}

impl Followed {
    /// Shows a change if it is its turn.
    fn show<T>(&self, state: &mut T, take: fn(&mut T, &Seen<'_>), change: &Change) -> Verdict {
        let (verdict, [before, now]) = (self.watermarks.judge(&change.key, change.revision), change.states());
        if verdict == Verdict::Show {
            show(state, take, self.resource, (&change.key, change.revision, before, now));
        }
        verdict
    }
}

/// What the hub has handed on already, if anything.
fn waiting(subscription: &mut Subscription) -> Option<Next> {
    // A task that has used up its budget wouldn't be told that a topic is closed.
    unconstrained(subscription.next()).now_or_never()
}

/// Shows the changes that the hub has handed on already; `false` if some were missed, which the subscription will say again.
fn show_waiting<T>(state: &mut T, take: fn(&mut T, &Seen<'_>), subscriptions: &mut Subscriptions) -> bool {
    let mut is_whole = true;
    for kind in subscriptions {
        while let Some(next) = waiting(&mut kind.subscription) {
            let Next::Change(change) = next else {
                is_whole = false;
                break;
            };
            kind.show(state, take, &change);
        }
    }
    is_whole
}

impl Follower {
    pub(crate) fn new(storage: Storage, hub: Arc<Hub>, shutdown: CancellationToken) -> Self {
        Self { storage, hub, shutdown, starting: CancellationToken::new(), behind: TaskTracker::new() }
    }

    /// Ends the start (F3): waits until the copies of [`Follower::follow`] have all that this server has written.
    pub(crate) async fn catch_up(self) {
        // Not the store's revision: that also grows by keys of which the hub never hears.
        self.hub.reach(self.storage.last_written()).await;
        self.starting.cancel();
        self.behind.close();
        self.behind.wait().await;
    }

    /// Makes a copy of what `take` keeps of some kinds, complete when this returns, and keeps it until shutdown.
    pub(crate) async fn follow<T: Default + Send + Sync + 'static>(
        self,
        kinds: Vec<&'static Resource>,
        take: fn(&mut T, &Seen<'_>),
    ) -> Result<Arc<RwLock<T>>, StorageError> {
        let (state, subscriptions) = self.list(&kinds, take).await?;
        let copy = Arc::new(RwLock::new(state));
        let behind = self.behind.token();
        tokio::spawn(self.keep(copy.clone(), kinds, subscriptions, take, Some(behind)));
        Ok(copy)
    }

    /// As [`Follower::follow`], but returns at once: the copy is there when it is complete.
    pub(crate) fn follow_later<T: Default + Send + Sync + 'static>(
        self,
        kinds: Vec<&'static Resource>,
        take: fn(&mut T, &Seen<'_>),
    ) -> Arc<SetOnce<Arc<RwLock<T>>>> {
        let later = Arc::new(SetOnce::new());
        let set = later.clone();
        tokio::spawn(async move {
            let Some((state, subscriptions)) = self.list_at_last(&kinds, take).await else { return };
            let copy = Arc::new(RwLock::new(state));
            // Nobody else sets it.
            let _ = set.set(copy.clone());
            self.keep(copy, kinds, subscriptions, take, None).await;
        });
        later
    }

    /// Tries until it is done; `None` at shutdown.
    async fn list_at_last<T: Default>(
        &self,
        kinds: &[&'static Resource],
        take: fn(&mut T, &Seen<'_>),
    ) -> Option<(T, Subscriptions)> {
        let listing = async {
            let mut is_told = false;
            loop {
                match self.list(kinds, take).await {
                    Ok(listed) => return listed,
                    Err(error) if !std::mem::replace(&mut is_told, true) => {
                        tracing::warn!(%error, "what requests are judged by can't be listed; trying on");
                    }
                    Err(error) => tracing::debug!(%error, "listing what requests are judged by"),
                }
                tokio::time::sleep(AGAIN).await;
            }
        };
        self.shutdown.run_until_cancelled(listing).await
    }

    async fn list<T: Default>(
        &self,
        kinds: &[&'static Resource],
        take: fn(&mut T, &Seen<'_>),
    ) -> Result<(T, Subscriptions), StorageError> {
        'anew: loop {
            let (copy, mut subscriptions) = (RwLock::<T>::default(), Vec::new());
            for resource in kinds {
                let listed = tokio::select! {
                    listed = self.list_kind(resource, &copy, take) => listed?,
                    () = until_a_gap(&copy, &mut subscriptions, take) => None,
                };
                match listed {
                    Some(kind) => subscriptions.push(kind),
                    None => continue 'anew,
                }
            }
            return Ok((copy.into_inner(), subscriptions));
        }
    }

    /// Shows all objects of a kind, and what happens to them meanwhile; `None` if some of that was missed.
    async fn list_kind<T>(
        &self,
        resource: &'static Resource,
        copy: &RwLock<T>,
        take: fn(&mut T, &Seen<'_>),
    ) -> Result<Option<Followed>, StorageError> {
        let prefix = storage_form::prefix(resource);
        let Start::Live(subscription) = self.hub.subscribe(&prefix) else { return Ok(None) };
        let mut kind = Followed { resource, subscription, watermarks: Watermarks::default() };
        let (mut next, mut early) = (Some(self.storage.read_on(&prefix, None, 0)), Vec::<Arc<Change>>::new());
        while let Some(mut reading) = next {
            let mut bytes: usize = early.iter().map(|change| change.size(0)).sum();
            let page = loop {
                tokio::select! {
                    // Changes first (F4): pages can wait.
                    biased;
                    next = kind.subscription.next(), if bytes < EARLY_BYTES_MAX => {
                        let Next::Change(change) = next else { return Ok(None) };
                        if kind.show(&mut *copy.write(), take, &change) == Verdict::Wait {
                            bytes += change.size(0);
                            early.push(change);
                        }
                    }
                    page = reading.page() => break page?,
                }
            };
            next = page.goes_on_behind().map(|key| self.storage.read_on(&prefix, Some(key), 0));
            let mut state = copy.write();
            for item in &page.items {
                show(&mut *state, take, resource, (&item.key, item.revision, None, Some(&item.value)));
            }
            kind.watermarks.shown(page.goes_on_behind(), page.revision);
            early.retain(|change| kind.show(&mut *state, take, change) == Verdict::Wait);
        }
        Ok(Some(kind))
    }

    async fn keep<T: Default + Send + Sync + 'static>(
        self,
        copy: Arc<RwLock<T>>,
        kinds: Vec<&'static Resource>,
        mut subscriptions: Subscriptions,
        take: fn(&mut T, &Seen<'_>),
        mut behind: Option<TaskTrackerToken>,
    ) {
        // Should `take` panic, the server ends rather than judge by what was.
        let _vital = self.shutdown.clone().drop_guard();
        loop {
            tokio::select! {
                () = self.shutdown.cancelled() => return,
                () = self.starting.cancelled(), if behind.is_some() => {
                    if show_waiting(&mut *copy.write(), take, &mut subscriptions) {
                        behind = None;
                        continue;
                    }
                }
                () = until_a_gap(&copy, &mut subscriptions, take) => {}
            }
            tracing::info!(kinds = ?Vec::from_iter(kinds.iter().map(|kind| kind.name)), "changes were missed; listing anew");
            let others = async {
                loop {
                    until_a_gap(&copy, &mut subscriptions, take).await;
                }
            };
            let listed = tokio::select! {
                listed = self.list_at_last(&kinds, take) => listed,
                never = others => never,
            };
            let Some((mut state, anew)) = listed else { return };
            subscriptions = anew;
            // The old copy may have had these: none is taken back.
            show_waiting(&mut state, take, &mut subscriptions);
            *copy.write() = state;
        }
    }
}

/// Shows changes until some of one kind are missed; its subscription is taken out.
async fn until_a_gap<T>(copy: &RwLock<T>, subscriptions: &mut Subscriptions, take: fn(&mut T, &Seen<'_>)) {
    if subscriptions.is_empty() {
        return std::future::pending().await;
    }
    loop {
        let (next, at, _) = select_all(subscriptions.iter_mut().map(|kind| kind.subscription.next().boxed())).await;
        let Next::Change(change) = next else { return drop(subscriptions.remove(at)) };
        subscriptions[at].show(&mut *copy.write(), take, &change);
    }
}
