//! The owner: one task that holds the state; bindings and conditions are written beside it.
//!
//! Invariants
//!   O1  Nothing is decided before everything was listed once: pods would go where others are.
//!   O2  At most `binds_max` requests that bind, evict or promise are on their way at once, and [`TELLS_MAX`] conditions.
//!   O3  Of conditions that wait, only the last of each pod is kept.
//!   O4  A pod's binding and a condition that denies it are never on their way together: the condition
//!       could arrive last.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use scheduler_core::evictions::Evict;
use scheduler_core::extension::Advice;
use scheduler_core::profile::scheduler_of;
use scheduler_core::state::{Act, Seen, State, Tell, place, uid};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::events::{Event, Involved, Message};
use crate::extenders::{Extenders, Objects};
use crate::metrics::{Attempt, Metrics, Waits};
use crate::outbox::{self, Bound, Outbox};
use crate::promise::{free, promise};
use crate::watch::{KINDS, Told};
use crate::write::{self, Binding, WriteError};
use crate::{Config, Forks};

/// Conditions written at once.
const TELLS_MAX: usize = 16;
/// What is taken in before something else gets its turn.
const BATCH_MAX: usize = 64;
/// How often pods that waited for too long are looked for.
const FLUSH_EVERY: Duration = Duration::from_secs(30);
/// How often it is counted what waits.
const COUNT_EVERY: Duration = Duration::from_secs(5);
/// The longest a binding or condition may take: without an answer nobody knows what became of it.
const WRITE_MAX: Duration = Duration::from_secs(30);

/// What came of something that was decided.
enum Done {
    Bound(Vec<Bound>),
    Evicted {
        evict: Evict,
        made: bool,
    },
    Told,
    /// What others say of a pod.
    Advised {
        pod: Arc<Pod>,
        advice: Result<Advice, String>,
    },
    /// With the versions of what was written.
    Promised {
        pod: Arc<Pod>,
        node: String,
        written: BTreeMap<String, u64>,
        result: Result<(), String>,
    },
}

/// Conditions to be written, by pod: O3.
#[derive(Default)]
struct Waiting {
    turns: VecDeque<String>,
    tells: HashMap<String, Tell>,
}

impl Waiting {
    fn put(&mut self, tell: Tell) {
        let uid = uid(&tell.pod).to_owned();
        if self.tells.insert(uid.clone(), tell).is_none() {
            self.turns.push_back(uid);
        }
    }

    fn take(&mut self) -> Option<Tell> {
        let uid = self.turns.pop_front()?;
        self.tells.remove(&uid)
    }
}

pub(crate) struct Owner {
    client: Client,
    config: Config,
    state: State,
    metrics: Metrics,
    waits: Waits,
    events: mpsc::Sender<Event>,
    /// Whether bindings are on their way.
    binds: watch::Sender<bool>,
    extenders: Extenders,
    /// For extenders that don't know them.
    objects: Objects,
    waiting: Waiting,
    outbox: Outbox,
    /// O4: pods whose condition is being written, and the node each is to be bound to afterwards, with what was known.
    telling: HashMap<String, Option<(String, u64)>>,
    unlisted: usize,
    begun: Instant,
}

impl Owner {
    pub(crate) fn new(
        client: Client,
        config: Config,
        metrics: Metrics,
        events: mpsc::Sender<Event>,
        binds: watch::Sender<bool>,
        extenders: Extenders,
    ) -> Self {
        let state = State::with_profiles(config.profiles()).pausing(config.pauses);
        Self {
            state: state.advised_by(extenders.advisers()),
            client,
            config,
            metrics,
            waits: Waits::default(),
            events,
            binds,
            extenders,
            objects: Objects::default(),
            waiting: Waiting::default(),
            outbox: Outbox::new(),
            telling: HashMap::new(),
            unlisted: KINDS,
            begun: Instant::now(),
        }
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.begun.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Works until shutdown.
    pub(crate) async fn run(mut self, mut inbox: mpsc::Receiver<Told>, mut forks: Forks, shutdown: CancellationToken) {
        let mut binds: JoinSet<Done> = JoinSet::new();
        let mut tells: JoinSet<(Tell, bool)> = JoinSet::new();
        let mut flush = tokio::time::interval(FLUSH_EVERY);
        flush.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut count = tokio::time::interval(COUNT_EVERY);
        count.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let binds_max = self.config.binds_max;
        loop {
            self.write_conditions(&mut tells);
            // Bindings that are held back are fewer than TELLS_MAX.
            let free = self.unlisted == 0 && binds.len() < binds_max && !self.outbox.is_full(binds_max);
            let ready = free && self.state.ready(self.now_ms());
            self.send_bindings(&mut binds, !ready);
            self.binds.send_if_modified(|known| std::mem::replace(known, !binds.is_empty()) == binds.is_empty());
            let due = if free { self.state.next_due() } else { None };
            let wait = due.map_or(FLUSH_EVERY, |due| Duration::from_millis(due.saturating_sub(self.now_ms())));
            // The branches are tried in random order, so that none starves another.
            tokio::select! {
                () = shutdown.cancelled() => return,
                told = inbox.recv() => match told {
                    Some(told) => self.hear(told, &mut inbox),
                    None => return,
                },
                Some(done) = binds.join_next() => if let Ok(done) = done {
                    self.finish(done, &mut binds);
                },
                Some(told) = tells.join_next() => if let Ok((tell, written)) = told {
                    self.told(&tell, written);
                },
                // Whoever asked may have gone.
                Some(asker) = forks.recv(), if self.unlisted == 0 => drop(asker.send(self.state.fork())),
                () = std::future::ready(()), if ready => self.decide(&mut binds),
                () = tokio::time::sleep(wait), if !ready => {}
                _ = flush.tick() => {
                    let now = self.now_ms();
                    self.state.flush(now);
                }
                _ = count.tick() => self.metrics.count(&self.state.counts()),
            }
        }
    }

    /// Takes in what waits, up to a batch.
    fn hear(&mut self, first: Told, inbox: &mut mpsc::Receiver<Told>) {
        self.take_in(first);
        for _ in 1..BATCH_MAX {
            let Ok(told) = inbox.try_recv() else { return };
            self.take_in(told);
        }
    }

    fn take_in(&mut self, told: Told) {
        match told {
            Told::Listed => self.unlisted = self.unlisted.saturating_sub(1),
            Told::Seen(seen) => {
                self.note(&seen);
                self.objects.see(&seen, &self.extenders);
                let now = self.now_ms();
                let act = self.state.see(seen, now);
                self.tell(act);
            }
        }
    }

    /// Since when pods wait.
    fn note(&mut self, seen: &Seen) {
        match seen {
            Seen::Pod(pod) if pod.spec.as_ref().is_some_and(|spec| spec.node_name.is_none()) => {
                self.waits.begin(uid(pod))
            }
            Seen::Pod(pod) => self.has_node(pod),
            Seen::PodGone(uid) => drop(self.waits.end(uid)),
            _ => {}
        }
    }

    /// The watch may say so before the binding is answered. Pods that weren't tried here are another scheduler's.
    fn has_node(&mut self, pod: &Pod) {
        if let Some((waited, attempts @ 1..)) = self.waits.end(uid(pod)) {
            self.metrics.bound(waited, attempts);
        }
    }

    fn write_conditions(&mut self, tells: &mut JoinSet<(Tell, bool)>) {
        while tells.len() < TELLS_MAX
            && let Some(tell) = self.waiting.take()
        {
            if !self.state.waits(&tell.pod) {
                // O4: it is being bound.
                self.state.unsaid(&tell.pod);
                continue;
            }
            let client = self.client.clone();
            self.telling.insert(uid(&tell.pod).to_owned(), None);
            tells.spawn(async move {
                (tell.clone(), in_time(write::tell(&client, &tell), &place(&tell.pod), "a condition").await)
            });
        }
    }

    fn told(&mut self, tell: &Tell, written: bool) {
        if !written {
            self.state.unsaid(&tell.pod);
        }
        if let Some(Some((node, known))) = self.telling.remove(uid(&tell.pod)) {
            self.bind(tell.pod.clone(), node, known);
        }
    }

    fn decide(&mut self, binds: &mut JoinSet<Done>) {
        let (now, begun) = (self.now_ms(), Instant::now());
        let act = self.state.decide(now);
        self.metrics.decided(begun.elapsed());
        self.carry_out(act, binds);
    }

    fn carry_out(&mut self, act: Option<Act>, binds: &mut JoinSet<Done>) {
        match act {
            Some(Act::Ask { pod, question }) => {
                let (extenders, objects) = (self.extenders.clone(), self.objects.of(&question));
                binds.spawn(async move {
                    let advice = extenders.answer(&pod, question, &objects).await;
                    Done::Advised { pod, advice }
                });
            }
            Some(Act::Bind { pod, node, known }) => match self.telling.get_mut(uid(&pod)) {
                Some(later) => *later = Some((node, known)),
                None => self.bind(pod, node, known),
            },
            Some(Act::Evict(evict)) => {
                evict.victims.iter().for_each(|victims| self.metrics.preempted(*victims));
                let client = self.client.clone();
                binds.spawn(async move {
                    let made = in_time(write::evict(&client, &evict), &evict.name, "an eviction").await;
                    Done::Evicted { evict, made }
                });
            }
            Some(Act::Free(claim)) => {
                let client = self.client.clone();
                binds.spawn(async move {
                    // If it isn't written, the pod asks for it again.
                    in_time(free(&client, &claim), &claim.place, "giving devices back").await;
                    Done::Told
                });
            }
            Some(Act::TellGang(tell)) => {
                let client = self.client.clone();
                binds.spawn(async move {
                    // What isn't written is said by its pods.
                    in_time(write::tell_gang(&client, &tell), &tell.group, "a group's condition").await;
                    Done::Told
                });
            }
            Some(Act::Promise { pod, node, plan }) => {
                let client = self.client.clone();
                binds.spawn(async move {
                    let mut written = BTreeMap::new();
                    let result = tokio::time::timeout(WRITE_MAX, promise(&client, &node, &plan, &mut written)).await;
                    let result = result.unwrap_or_else(|_| Err("the promises were not answered".to_owned()));
                    Done::Promised { pod, node, written, result }
                });
            }
            other => self.tell(other),
        }
    }

    fn bind(&mut self, pod: Arc<Pod>, node: String, known: u64) {
        self.waits.tried(uid(&pod));
        let binder = self.extenders.binder(&pod);
        self.outbox.put(Binding { pod, node, known, binder });
    }

    /// Sends the bindings that leave now. `is_last`: nothing else is to be decided now.
    fn send_bindings(&mut self, binds: &mut JoinSet<Done>, is_last: bool) {
        while let Some(leaving) = self.outbox.take(is_last) {
            let (client, takes_lists) = (self.client.clone(), self.outbox.takes_lists());
            binds.spawn(async move { Done::Bound(outbox::send(&client, leaving, &takes_lists).await) });
        }
    }

    /// A binding was answered, or won't be.
    fn bound(&mut self, bound: Bound, now: u64) {
        let Bound { binding: Binding { pod, node, .. }, took, outcome } = bound;
        let attempt = if outcome.is_ok() { Attempt::Scheduled } else { Attempt::Error };
        self.metrics.attempted(scheduler_of(&pod), attempt, took);
        if outcome.is_ok() {
            self.has_node(&pod);
            let message = Message::of(&format!("Successfully assigned {} to {node}", place(&pod)));
            let (scheduler, pod) = (by(&pod), Involved::from(&pod.metadata));
            self.event(Event { scheduler, pod, kind: "Normal", reason: "Scheduled", message });
        }
        let act = self.state.bound(&pod, &node, outcome, now);
        self.tell(act);
    }

    fn finish(&mut self, done: Done, binds: &mut JoinSet<Done>) {
        let now = self.now_ms();
        match done {
            Done::Bound(all) => {
                self.outbox.answered(all.len());
                all.into_iter().for_each(|bound| self.bound(bound, now));
            }
            Done::Evicted { evict, made } => {
                if made {
                    let message = format!("Preempted by pod {} on node {}", uid(&evict.preemptor), evict.node);
                    self.event(Event {
                        scheduler: by(&evict.preemptor),
                        pod: victim(&evict),
                        kind: "Normal",
                        reason: "Preempted",
                        message: Message::of(&message),
                    });
                }
                self.state.evicted(&evict, made, now);
            }
            Done::Told => {}
            Done::Advised { pod, advice } => {
                let act = self.state.advised(&pod, advice, now);
                self.carry_out(act, binds);
            }
            Done::Promised { pod, node, written, result } => self.state.promised(&pod, &node, written, result, now),
        }
    }

    fn tell(&mut self, act: Option<Act>) {
        let tell = match act {
            Some(Act::Tell(tell)) => tell,
            Some(Act::Warn(warning)) => {
                tracing::warn!("{warning}");
                return;
            }
            Some(
                Act::Bind { .. }
                | Act::Ask { .. }
                | Act::Evict(_)
                | Act::Promise { .. }
                | Act::TellGang(_)
                | Act::Free(_),
            )
            | None => {
                return;
            }
        };
        if tell.event {
            if tell.reason == "Unschedulable" {
                self.waits.tried(uid(&tell.pod));
                self.metrics.attempted(scheduler_of(&tell.pod), Attempt::Unschedulable, Duration::ZERO);
            }
            let (scheduler, pod) = (by(&tell.pod), Involved::from(&tell.pod.metadata));
            let message = Message::of(&tell.message);
            self.event(Event { scheduler, pod, kind: "Warning", reason: "FailedScheduling", message });
        }
        if tell.condition {
            self.waiting.put(tell);
        }
    }

    fn event(&self, event: Event) {
        if self.events.try_send(event).is_err() {
            tracing::debug!("too many events wait; one was dropped");
        }
    }
}

/// Who speaks about a pod: the scheduler that it asks for.
fn by(pod: &Pod) -> String {
    scheduler_of(pod).to_owned()
}

/// An evicted pod, as an event is about it.
fn victim(evict: &Evict) -> Involved {
    let (namespace, name, uid) = (evict.namespace.clone(), evict.name.clone(), evict.uid.clone());
    Involved { namespace, name, uid, ..Involved::default() }
}

/// Whether something was written to a pod before [`WRITE_MAX`] was over.
async fn in_time(write: impl Future<Output = Result<(), WriteError>>, pod: &str, what: &str) -> bool {
    match tokio::time::timeout(WRITE_MAX, write).await {
        Ok(Ok(())) => true,
        Ok(Err(error)) => {
            tracing::debug!(pod, %error, "{what} wasn't written");
            false
        }
        Err(_) => false,
    }
}
