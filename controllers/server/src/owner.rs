//! The owner: one queue, one task, writes beside it.
//!
//! Invariants
//!   O1  Who makes pods isn't shown them as if its own creations and deletions had not
//!       been made, whether or not the informer shows them yet.
//!   O2  No more keys are worked on at once than there are [`Workers`].
//!   O3  When it has ended, it asks for nothing more.
//!   O4  Nothing is collected or let go before all kinds were listed: who depends on an object may not have been shown yet.
//!   O5  A look costs what its own objects do, and the more they are, the less often it is taken.
//!   O6  A fault of a controller's own is that of one key, which backs off. Its object stays, so a new process would meet it too.

mod decide;
#[cfg(test)]
mod tests;
mod work;

use std::collections::{BTreeSet, HashMap};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant};

use controllers_core::bursts::Bursts;
use controllers_core::graph::{Graph, Verdict};
use controllers_core::node::zones::Zones;
use controllers_core::queue::{Key, Queue, Workers};
use controllers_core::unseen::Unseen;
use controllers_core::{attachment, ipam, node, pod_gc};
use futures::FutureExt as _;
use jiff::Timestamp;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::autoscalers::Memories;
use crate::cache::Place;
use crate::contact::Contact;
use crate::execute::{ExecuteError, Made, Writer};
use crate::informers::{Caches, Told};
use crate::workloads::Faces;
use crate::{Config, balancers};

/// Nodes are looked at this often: silence is no event.
const NODES_EVERY: Duration = Duration::from_secs(5);
/// Quotas are counted anew this often, as upstream's are.
const QUOTAS_EVERY: Duration = Duration::from_secs(300);
/// O5: a key rests for a millisecond for each so many objects that it was shown, but no longer than this.
const SHOWN_PER_MS: usize = 2;
const REST_MAX_MS: usize = 500;
/// Pods that nobody looked at for so long are packed.
const PACK_EVERY: Duration = Duration::from_secs(1);

/// What working on a key came to.
pub(crate) struct Worked {
    pub(crate) key: Key,
    pub(crate) made: Made,
    pub(crate) result: Result<(), ExecuteError>,
    /// Look again after this many milliseconds.
    pub(crate) again: Option<u64>,
}

/// A controller's seconds as [`Worked::again`] has them. An object may ask for any time; a day from now it is asked again.
pub(crate) fn after(seconds: Option<i64>) -> Option<u64> {
    seconds.map(|seconds| seconds.clamp(1, 24 * 3600).unsigned_abs() * 1000)
}

pub(crate) struct Owner {
    writer: Writer,
    config: Config,
    caches: Caches,
    graph: Graph,
    /// O4: whether the graph has been shown all kinds, and what is to be looked at then.
    is_listed: bool,
    held_back: BTreeSet<String>,
    queue: Queue,
    bursts: Bursts,
    unseen: HashMap<Key, Unseen>,
    /// Why the last pods weren't made.
    failures: HashMap<Key, String>,
    renewals: node::Renewals,
    contact: Contact,
    jumps: node::jumps::Jumps,
    zones: Zones,
    attaching: attachment::Memory,
    /// O5: for how many milliseconds those that are worked on are to rest then.
    rests: HashMap<Key, u64>,
    faces: Faces,
    parts: ipam::Parts,
    memories: Memories,
    begun: Instant,
}

impl Owner {
    pub(crate) fn new(writer: Writer, config: Config, caches: Caches) -> Self {
        Self {
            parts: ipam::Parts::new(&config.pod_networks),
            writer,
            config,
            caches,
            graph: Graph::default(),
            is_listed: false,
            held_back: BTreeSet::new(),
            queue: Queue::default(),
            bursts: Bursts::default(),
            unseen: HashMap::new(),
            failures: HashMap::new(),
            renewals: node::Renewals::default(),
            contact: Contact::new(),
            jumps: node::jumps::Jumps::default(),
            zones: Zones::default(),
            attaching: attachment::Memory::default(),
            rests: HashMap::new(),
            faces: Faces::default(),
            memories: Memories::default(),
            begun: Instant::now(),
        }
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.begun.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Now, in RFC 3339 and in seconds since the epoch.
    fn clock(&self) -> (String, i64) {
        let unix = Timestamp::now().as_second();
        (Timestamp::from_second(unix).map_or_else(|_| String::new(), |t| t.to_string()), unix)
    }

    /// Works until shutdown.
    pub(crate) async fn run(mut self, mut inbox: mpsc::Receiver<Told>, shutdown: CancellationToken) {
        tokio::spawn(shutdown.clone().run_until_cancelled_owned(self.contact.clone().keep(self.writer.client.clone())));
        // Before a node is looked at, it must be known whether it was given up.
        self.look_at_nodes();
        // Before the first node is given a part, all that are taken must be known.
        for node in self.caches.nodes.all() {
            self.parts.see(node.metadata.name.as_deref().unwrap_or_default(), Some(&node));
        }
        let mut working: JoinSet<Worked> = JoinSet::new();
        let mut nodes = tokio::time::interval(NODES_EVERY);
        nodes.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut quotas = tokio::time::interval(QUOTAS_EVERY);
        let mut packing = tokio::time::interval(PACK_EVERY);
        packing.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut news = Vec::new();
        loop {
            while let Some(key) = self.next_key(Workers::beside(working.len())) {
                self.begin(key, &mut working);
            }
            let due = self.queue.next_due(Workers::beside(working.len()));
            let wait =
                due.map_or(Duration::from_secs(3600), |due| Duration::from_millis(due.saturating_sub(self.now_ms())));
            tokio::select! {
                () = shutdown.cancelled() => break,
                heard = inbox.recv_many(&mut news, crate::INBOX_MAX) => match heard {
                    0 => break,
                    _ => news.drain(..).for_each(|told| self.hear(told)),
                },
                Some(worked) = working.join_next() => match worked {
                    Ok(worked) => self.finish(worked),
                    // Its key would never be looked at again.
                    Err(error) => crate::elect::end_of(Err(error)),
                },
                _ = nodes.tick() => self.look_at_nodes(),
                _ = packing.tick() => self.caches.pods.pack(),
                _ = quotas.tick() => self.look_at_uses(),
                () = tokio::time::sleep(wait) => {}
            }
        }
        // O3.
        working.shutdown().await;
    }

    fn next_key(&mut self, free: Workers) -> Option<Key> {
        let now = self.now_ms();
        self.bursts.next_turn().or_else(|| self.queue.take(now, free))
    }

    fn hear(&mut self, told: Told) {
        let now = self.now_ms();
        match told {
            Told::Keys(keys) => {
                for key in keys {
                    if let Key::Node(name) = &key {
                        let node = self.caches.nodes.get("", name);
                        self.parts.see(name, node.as_deref());
                        if self.faces.has_changed(name, node.as_ref()) {
                            self.caches.workloads.of_nodes().into_iter().for_each(|key| self.queue.add(key, now));
                            self.look_at_balancers(Place::Balanced);
                            self.caches.services_on(name).into_iter().for_each(|key| self.queue.add(key, now));
                        }
                    }
                    self.queue.add(key, now);
                }
            }
            Told::Graph(change) => {
                let look = match change {
                    crate::collect::Change::Seen(object) => self.graph.observe(*object),
                    crate::collect::Change::Gone(uid) => self.graph.forget(&uid),
                    crate::collect::Change::Listed => {
                        self.is_listed = true;
                        Vec::new()
                    }
                };
                self.held_back.extend(look);
                if self.is_listed {
                    let mut look = std::mem::take(&mut self.held_back);
                    look.retain(|uid| self.graph.look(uid) != Verdict::Keep);
                    look.into_iter().for_each(|uid| self.queue.add(Key::Object(uid), now));
                }
            }
        }
    }

    fn look_at_balancers(&mut self, place: Place) {
        if self.config.balanced_by_nodes.is_some() {
            let now = self.now_ms();
            balancers::at(&self.caches, place).into_iter().for_each(|key| self.queue.add(key, now));
        }
    }

    fn look_at_nodes(&mut self) {
        let now = self.now_ms();
        // Levels, not edges: nobody may have seen the node go, or its last pod was bound later.
        let (named, nodes) = (self.caches.pods.nodes(), self.caches.nodes.all());
        let lost = node::lost(named.iter().map(String::as_str), |name| self.caches.nodes.get("", name).is_some());
        self.zones.survey(&nodes, now);
        for name in nodes.iter().filter_map(|node| node.metadata.name.clone()).chain(lost) {
            self.queue.add(Key::Node(name), now);
        }
        if self.caches.pods.count(&Place::Ended) > pod_gc::ENDED_MAX {
            self.queue.add(Key::EndedPods, now);
        }
    }

    /// Looks at what nobody tells of. Autoscalers go on at their own pace from their first look.
    fn look_at_uses(&mut self) {
        let now = self.now_ms();
        self.memories.keep(&self.caches.workloads.autoscalers.all());
        self.caches.workloads.of_uses().into_iter().for_each(|key| self.queue.add(key, now));
        for quota in self.caches.quotas.all() {
            let metadata = &quota.metadata;
            let (namespace, name) = (metadata.namespace.clone(), metadata.name.clone());
            self.queue.add(Key::Quota(namespace.unwrap_or_default(), name.unwrap_or_default()), now);
        }
    }

    fn finish(&mut self, worked: Worked) {
        let now = self.now_ms();
        self.bursts.done(&worked.key);
        // Who has made or ended pods may have more to do.
        let is_idle = worked.result.is_ok() && worked.made.created.is_empty() && worked.made.deleted.is_empty();
        let rest = self.rests.remove(&worked.key).filter(|_| is_idle);
        if worked.key.makes_pods() {
            self.note(&worked.key, worked.made, now);
        }
        if let Err(error) = &worked.result {
            tracing::debug!(key = ?worked.key, %error, "a write failed; looking again");
        }
        if let Some(pause) = worked.again {
            self.queue.add(worked.key.clone(), now + pause);
        }
        match rest {
            Some(rest) => self.queue.rest(worked.key, now + rest),
            None => self.queue.done(worked.key, now, worked.result.is_err()),
        }
    }

    /// O1. Looks again at the set though nothing may be shown of it.
    fn note(&mut self, set: &Key, made: Made, now: u64) {
        let failed = made.failure.is_some();
        let had_failed = match made.failure {
            Some(failure) => self.failures.insert(set.clone(), failure).is_some(),
            None => self.failures.remove(set).is_some(),
        };
        // Its status is to say so, or no more.
        if failed != had_failed {
            self.queue.add(set.clone(), now);
        }
        let unseen = self.unseen.entry(set.clone()).or_default();
        unseen.gone(&made.gone);
        unseen.made(made.created, made.deleted, now);
        match unseen.next_look() {
            Some(at) => self.queue.add(set.clone(), at.max(now)),
            None => drop(self.unseen.remove(set)),
        }
    }

    /// Begins to work on a key; returns how many objects it was shown.
    fn begin(&mut self, key: Key, working: &mut JoinSet<Worked>) -> usize {
        let before = self.caches.shown();
        let work = catch_unwind(AssertUnwindSafe(|| self.work(key.clone())));
        let shown = self.caches.shown() - before;
        self.rests.insert(key.clone(), (shown / SHOWN_PER_MS).min(REST_MAX_MS) as u64);
        match work {
            Ok(Some(work)) => {
                working.spawn(AssertUnwindSafe(work).catch_unwind().map(|done| done.unwrap_or_else(|_| panicked(key))));
            }
            Ok(None) => self.queue.park(&key),
            Err(_) => self.finish(panicked(key)),
        }
        shown
    }
}

/// O6. The panic itself was reported by its hook.
fn panicked(key: Key) -> Worked {
    tracing::error!(?key, "a controller panicked over this object, and goes on with the others; please report that");
    Worked { key, made: Made::default(), result: Err(ExecuteError::Panicked), again: None }
}
