//! The owner: one queue, one task, writes beside it.
//!
//! Invariants
//!   O1  Who makes pods isn't shown them as if its own creations and deletions had not
//!       been made, whether or not the informer shows them yet.
//!   O2  At most [`WORKING_MAX`] keys are worked on at once.
//!   O3  When it has ended, it asks for nothing more.
//!   O4  Nothing is collected or let go before all kinds were listed: who depends on an object may not have been shown yet.
//!   O5  A look costs what its own objects do, and the more they are, the less often it is taken.

mod decide;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::{Duration, Instant};

use controllers_core::bursts::Bursts;
use controllers_core::graph::{Graph, Verdict};
use controllers_core::node::zones::Zones;
use controllers_core::queue::{Key, Queue, Workload};
use controllers_core::unseen::Unseen;
use controllers_core::{
    Write, attachment, certificate, device_claim, disruption, ipam, node, pod_gc, protection, volume,
};
use jiff::Timestamp;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::Config;
use crate::ask::{Owners, ask_for, check_owners, empty_namespace, end_orphans, keep_token, release};
use crate::autoscalers::{self, Memories};
use crate::balancers;
use crate::budgets;
use crate::cache::Place;
use crate::contact::Contact;
use crate::device_claims;
use crate::execute::{ExecuteError, Made, Writer, execute};
use crate::informers::{Caches, Told};
use crate::policies;
use crate::quotas;
use crate::service_ranges;
use crate::sign;
use crate::volumes;
use crate::workloads::{self, Faces};

/// Keys worked on at once.
const WORKING_MAX: usize = 16;
/// Nodes are looked at this often: silence is no event.
const NODES_EVERY: Duration = Duration::from_secs(5);
/// Quotas are counted anew this often, as upstream's are.
const QUOTAS_EVERY: Duration = Duration::from_secs(300);
/// O5: a key rests for a millisecond for each so many objects that it was shown, but no longer than this.
const SHOWN_PER_MS: usize = 2;
const REST_MAX_MS: usize = 500;
/// Pods that nobody looked at for so long are packed.
const PACK_EVERY: Duration = Duration::from_secs(1);
/// An object whose owner is there and wasn't shown yet is looked at again after this.
const UNSHOWN_PAUSE_MS: u64 = 5_000;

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
    /// O4: kinds whose objects the graph hasn't been shown yet, and what is to be looked at then.
    unlisted: usize,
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
    unwanted: attachment::Unwanted,
    /// O5: for how many milliseconds those that are worked on are to rest then.
    rests: HashMap<Key, u64>,
    faces: Faces,
    parts: ipam::Parts,
    memories: Memories,
    begun: Instant,
}

impl Owner {
    pub(crate) fn new(writer: Writer, config: Config, caches: Caches, kinds: usize) -> Self {
        Self {
            parts: ipam::Parts::new(&config.pod_networks),
            writer,
            config,
            caches,
            graph: Graph::default(),
            unlisted: kinds,
            held_back: BTreeSet::new(),
            queue: Queue::default(),
            bursts: Bursts::default(),
            unseen: HashMap::new(),
            failures: HashMap::new(),
            renewals: node::Renewals::default(),
            contact: Contact::new(),
            jumps: node::jumps::Jumps::default(),
            zones: Zones::default(),
            unwanted: attachment::Unwanted::default(),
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
            while working.len() < WORKING_MAX {
                let now = self.now_ms();
                let Some(key) = self.bursts.next_turn().or_else(|| self.queue.take(now)) else { break };
                self.begin(key, &mut working);
            }
            let due = if working.len() < WORKING_MAX { self.queue.next_due() } else { None };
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
                        self.unlisted = self.unlisted.saturating_sub(1);
                        Vec::new()
                    }
                };
                self.held_back.extend(look);
                if self.unlisted == 0 {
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
        self.work(key.clone(), working);
        let shown = self.caches.shown() - before;
        self.rests.insert(key, (shown / SHOWN_PER_MS).min(REST_MAX_MS) as u64);
        shown
    }

    fn work(&mut self, key: Key, working: &mut JoinSet<Worked>) {
        let writer = self.writer.clone();
        match &key {
            Key::Object(uid) => {
                let verdict = self.graph.look(uid);
                match verdict {
                    Verdict::Keep => self.spawn(key, Vec::new(), None, working),
                    Verdict::Act(writes) => self.spawn(key, writes, None, working),
                    Verdict::Check(owners) => {
                        // G2: the API says who is gone; the graph may have changed by then, so it decides again here.
                        let object_namespace = self.graph.namespace_of(uid).unwrap_or_default();
                        let decide = self.graph.around(uid);
                        let (warning, uid) = (self.graph.misplaced(uid, &self.clock().0), uid.clone());
                        working.spawn(async move {
                            // Nothing depends on an event.
                            let _ = execute(&writer, warning.as_slice()).await;
                            let checked = check_owners(&writer, &owners, &object_namespace).await;
                            let (made, result, again) = match checked {
                                Err(error) => (Made::default(), Err(error), None),
                                Ok(Owners { gone, is_one_there }) => match decide.after_check(&uid, &gone) {
                                    Verdict::Act(writes) => {
                                        let (made, result) = execute(&writer, &writes).await;
                                        (made, result, None)
                                    }
                                    // G5: an owner that goes before it was ever shown leaves no trace in the graph.
                                    _ => (Made::default(), Ok(()), is_one_there.then_some(UNSHOWN_PAUSE_MS)),
                                },
                            };
                            Worked { key, made, result, again }
                        });
                    }
                }
            }
            Key::Namespace(name) => {
                let Some(namespace) = self.caches.namespaces.get("", name) else {
                    return self.spawn(key, Vec::new(), None, working);
                };
                if namespace.metadata.deletion_timestamp.is_some() {
                    let now = self.clock().0;
                    working.spawn(async move { empty_namespace(writer, key, &namespace, &now).await });
                    return;
                }
                let writes = self.furnish(&namespace, name);
                self.spawn(key, writes, None, working);
            }
            Key::Workload(Workload::Autoscaler, namespace, name) => {
                let Some(autoscaler) = self.caches.workloads.autoscalers.get(namespace, name) else {
                    return self.spawn(key, Vec::new(), None, working);
                };
                let pods = self.caches.pods.clone();
                working.spawn(autoscalers::keep(writer, key, autoscaler, pods, self.memories.clone()));
            }
            Key::ReplicaSet(namespace, _) | Key::Workload(_, namespace, _) => {
                let doubted = self.doubted(&key, namespace);
                if doubted.is_empty() {
                    let (writes, again) = self.decide(&key);
                    return self.spawn(key, writes, again, working);
                }
                let namespace = namespace.clone();
                working.spawn(async move {
                    let (made, result) = ask_for(&writer.client, (&namespace, &key), doubted).await;
                    Worked { key, made, result, again: Some(0) }
                });
            }
            Key::Certificate(name) => {
                let request = self.caches.certificates.get("", name);
                if let Some(request) = request.clone().filter(|request| certificate::is_undecided(request)) {
                    let nodes = self.caches.nodes.clone();
                    working.spawn(sign::approve(writer, key, request, nodes, self.clock()));
                    return;
                }
                match request.filter(|request| certificate::waits(request)).zip(self.config.authority.clone()) {
                    Some((request, authority)) => {
                        working.spawn(sign::sign(writer, key, authority, request, self.clock().0));
                    }
                    None => self.spawn(key, Vec::new(), None, working),
                }
            }
            Key::AccountToken(namespace, name) => {
                let Some(secret) = self.caches.account_tokens.get(namespace, name) else {
                    return self.spawn(key, Vec::new(), None, working);
                };
                let root_ca = self.config.root_ca.clone();
                working.spawn(async move {
                    Worked {
                        key,
                        made: Made::default(),
                        result: keep_token(&writer, &secret, &root_ca).await,
                        again: None,
                    }
                });
            }
            Key::Quota(namespace, name) => {
                let (namespace, name) = (namespace.clone(), name.clone());
                working.spawn(quotas::keep(writer, key, namespace, name));
            }
            Key::Claim(namespace, name) => {
                let pods = self.caches.pods.at(&[Place::Claim(namespace.clone(), name.clone())]);
                let claim = self.caches.claims.get(namespace, name);
                match claim {
                    Some(claim) if protection::claim(&claim, &pods).is_some() => {
                        working.spawn(release(writer, key, claim));
                    }
                    Some(claim) => {
                        let seen = volumes::seen(&self.caches, claim, pods, self.clock().0);
                        working.spawn(volumes::keep_claim(writer, key, seen));
                    }
                    None => {
                        // Nothing else says to a volume that its claim is gone.
                        let now = self.now_ms();
                        let left = volumes::left_by(&self.caches, namespace, name);
                        left.into_iter().for_each(|volume| self.queue.add(volume, now));
                        let own = volume::ephemeral(name, &pods);
                        self.spawn(key, own.into_iter().collect(), None, working);
                    }
                }
            }
            Key::DeviceClaim(namespace, name) => match self.caches.device_claims.get(namespace, name) {
                Some(claim) => {
                    let pods = device_claim::users(&claim).into_iter();
                    let pods = pods.filter_map(|(pod, _)| self.caches.pods.get(namespace, pod)).collect();
                    working.spawn(device_claims::free(writer, key, claim, pods));
                }
                None => self.spawn(key, Vec::new(), None, working),
            },
            Key::ServiceRange(name) => match self.caches.service_ranges.get("", name) {
                Some(range) => {
                    let all = self.caches.service_ranges.all();
                    working.spawn(service_ranges::keep(writer, key, range, all, self.clock()));
                }
                None => self.spawn(key, Vec::new(), None, working),
            },
            Key::Policy(name) => match self.caches.policies.get("", name) {
                Some(policy) => _ = working.spawn(policies::check(writer, key, policy)),
                None => self.spawn(key, Vec::new(), None, working),
            },
            Key::Volume(name) => {
                let Some(volume) = self.caches.volumes.get("", name) else {
                    return self.spawn(key, Vec::new(), None, working);
                };
                let claim = volume::claimant(&volume).and_then(|(ns, name, _)| self.caches.claims.get(ns, name));
                working.spawn(volumes::keep_volume(writer, key, volume, claim, self.clock().0));
            }
            Key::Budget(namespace, name) => {
                let Some(budget) = self.caches.budgets.get(namespace, name) else {
                    return self.spawn(key, Vec::new(), None, working);
                };
                let (now, unix) = self.clock();
                let selector = budget.spec.as_ref().and_then(|spec| spec.selector.as_ref()?.match_labels.clone());
                let pods = match selector.filter(|labels| !labels.is_empty()) {
                    Some(labels) => self.caches.pods.selected(namespace, &labels),
                    None => self.caches.pods.of_namespace(namespace),
                };
                let seen = disruption::Observed { budget, pods, scales: BTreeMap::new(), now, unix };
                working.spawn(budgets::keep(writer, self.caches.clone(), key, seen));
            }
            Key::Node(name) if self.caches.nodes.get("", name).is_none() => {
                self.renewals.forget(name);
                self.jumps.forget(name);
                let pods = self.caches.pods.at(&[Place::Node(name.clone())]);
                let (name, now, now_ms) = (name.clone(), self.clock().0, self.now_ms());
                let free = volumes::attachments(&self.caches, &mut self.unwanted, &name, (now.clone(), now_ms));
                working.spawn(async move {
                    let (made, mut result) = end_orphans(&writer, &name, &pods, &now).await;
                    if result.is_ok() {
                        result = execute(&writer, &free).await.1;
                    }
                    Worked { key, made, result, again: None }
                });
            }
            _ => {
                let (writes, again) = self.decide(&key);
                self.spawn(key, writes, again, working);
            }
        }
    }

    fn spawn(&mut self, key: Key, writes: Vec<Write>, again: Option<u64>, working: &mut JoinSet<Worked>) {
        if !self.bursts.admit(&key, &writes) {
            return;
        }
        let mut writer = self.writer.clone();
        writer.subject = workloads::subject(&self.caches, &key);
        working.spawn(async move {
            let (made, result) = execute(&writer, &writes).await;
            Worked { key, made, result, again }
        });
    }

    /// Pods that a ReplicaSet made and that aren't shown though they should be.
    fn doubted(&self, key: &Key, namespace: &str) -> Vec<String> {
        let now = self.now_ms();
        self.unseen.get(key).map_or_else(Vec::new, |u| u.doubted(&workloads::pods(&self.caches, namespace, key), now))
    }
}
