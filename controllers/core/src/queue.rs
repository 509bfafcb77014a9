//! The queue of keys: each once, due at a time, later after failures.
//!
//! Pure: time comes in as milliseconds.
//!
//! Invariants
//!   Q1  A key is in the queue at most once, and never taken while it is worked on.
//!   Q2  A key that is added while it is worked on is due again afterwards.
//!   Q3  A key that rests isn't taken, however often it is added: what changes all the time is looked at now and then.
//!   Q4  However many keys fail, their retries together keep to one rate, or wait the longest pause.
//!       Source: client-go `DefaultControllerRateLimiter`.
//!   Q5  Each controller has workers of its own, as upstream: one whose writes hang, such as at a webhook, stops no other.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::mem::{Discriminant, discriminant};

/// A kind of workload that has no key of its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Workload {
    /// Pods with names that last.
    StatefulSet,
    /// A pod on each node.
    DaemonSet,
    /// Pods that end.
    Job,
    /// Jobs at their times.
    CronJob,
    /// What ReplicaSets were before.
    ReplicationController,
    /// Who says how many pods others want.
    Autoscaler,
}

impl Workload {
    /// By its kind's name.
    #[must_use]
    pub fn of_kind(kind: &str) -> Option<Self> {
        match kind {
            "StatefulSet" => Some(Self::StatefulSet),
            "DaemonSet" => Some(Self::DaemonSet),
            "Job" => Some(Self::Job),
            "CronJob" => Some(Self::CronJob),
            "ReplicationController" => Some(Self::ReplicationController),
            "HorizontalPodAutoscaler" => Some(Self::Autoscaler),
            _ => None,
        }
    }
}

/// What is to be looked at.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Key {
    /// A Deployment, by namespace and name.
    Deployment(String, String),
    /// A ReplicaSet, by namespace and name.
    ReplicaSet(String, String),
    /// Another workload, by namespace and name.
    Workload(Workload, String, String),
    /// A Service, by namespace and name.
    Service(String, String),
    /// A PodDisruptionBudget, by namespace and name.
    Budget(String, String),
    /// A ResourceQuota, by namespace and name.
    Quota(String, String),
    /// A PersistentVolumeClaim, by namespace and name.
    Claim(String, String),
    /// A PersistentVolume.
    Volume(String),
    /// A class of volumes' attributes.
    AttributesClass(String),
    /// A group of pods.
    PodGroup(String, String),
    /// The claims of devices that a pod has, by its namespace and name.
    PodDevices(String, String),
    /// A claim of devices, by namespace and name.
    DeviceClaim(String, String),
    /// A range of Services' addresses.
    ServiceRange(String),
    /// A ValidatingAdmissionPolicy.
    Policy(String),
    /// The Services that want a load balancer at this port.
    Port(i32),
    /// A namespace.
    Namespace(String),
    /// A node.
    Node(String),
    /// A certificate's request.
    Certificate(String),
    /// The same, for whether it has been there long enough.
    CertificateAge(String),
    /// A token by which nodes join, by its Secret's name.
    BootstrapToken(String),
    /// A Secret that holds a service account's token, by namespace and name.
    AccountToken(String, String),
    /// A pod that was deleted and may stay for ever, by namespace and name.
    StrandedPod(String, String),
    /// A pod that says that it is about to be disrupted, by namespace and name.
    Disruption(String, String),
    /// All pods that have ended.
    EndedPods,
    /// What machines may know before they trust the cluster.
    ClusterInfo,
    /// All ClusterRoles that are aggregated from others.
    ClusterRoles,
    /// An object of the owner graph, by uid.
    Object(String),
}

impl Key {
    /// Whether its controller makes pods whose names it learns only then: it has to know which of them weren't shown to it yet.
    #[must_use]
    pub fn makes_pods(&self) -> bool {
        use Workload::{DaemonSet, Job, ReplicationController};
        matches!(self, Self::ReplicaSet(..) | Self::Workload(DaemonSet | Job | ReplicationController, ..))
    }

    fn controller(&self) -> Controller {
        (discriminant(self), if let Self::Workload(kind, ..) = self { Some(*kind) } else { None })
    }
}

/// Who looks at a key.
type Controller = (Discriminant<Key>, Option<Workload>);

/// Which workers are free.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Workers {
    /// Some that all controllers share.
    Shared,
    /// None but those that controllers have of their own (Q5).
    Own,
}

impl Workers {
    /// Those that are free while so many keys are worked on.
    #[must_use]
    pub fn beside(working: usize) -> Self {
        if working < SHARED_WORKERS { Self::Shared } else { Self::Own }
    }
}

const SHARED_WORKERS: usize = 16;
/// Q5: keys of one controller that may always be worked on at once.
const OWN_WORKERS: usize = 2;

/// The keys of one controller.
#[derive(Debug, Default)]
struct Lane {
    by_time: BTreeSet<(u64, Key)>,
    /// Taken, and neither done, resting nor parked.
    busy: BTreeSet<Key>,
}

const FIRST_PAUSE_MS: u64 = 5;
const LONGEST_PAUSE_MS: u64 = 60_000;
/// Q4: one retry in so many milliseconds, after so many at once. Ten times what upstream gives each of its controllers.
const RETRY_EVERY_MS: u64 = 10;
const RETRIES_AT_ONCE: u64 = 1000;

/// The keys.
#[derive(Debug, Default)]
pub struct Queue {
    due: BTreeMap<Key, u64>,
    lanes: HashMap<Controller, Lane>,
    working: HashMap<Key, Option<u64>>,
    failures: HashMap<Key, u32>,
    /// Keys that count as worked on until a time.
    resting: BTreeSet<(u64, Key)>,
    /// Q4: when the retries so far would be through at the steady rate.
    retried_until: u64,
}

impl Queue {
    /// Makes a key due at a time, unless it is due earlier already.
    pub fn add(&mut self, key: Key, at: u64) {
        if let Some(again) = self.working.get_mut(&key) {
            *again = Some(again.map_or(at, |earlier| earlier.min(at)));
            return;
        }
        let earlier = self.due.get(&key).copied();
        if earlier.is_some_and(|due| due <= at) {
            return;
        }
        if let Some(due) = earlier {
            self.lane(&key).by_time.remove(&(due, key.clone()));
        }
        self.lane(&key).by_time.insert((at, key.clone()));
        self.due.insert(key, at);
    }

    fn lane(&mut self, key: &Key) -> &mut Lane {
        self.lanes.entry(key.controller()).or_default()
    }

    /// The earliest key that there is a worker for.
    fn first(&self, free: Workers) -> Option<&(u64, Key)> {
        let open = self.lanes.values().filter(|lane| free == Workers::Shared || lane.busy.len() < OWN_WORKERS);
        open.filter_map(|lane| lane.by_time.first()).min()
    }

    /// Takes a key that is due and has a worker; it counts as worked on until [`Queue::done`].
    pub fn take(&mut self, now: u64, free: Workers) -> Option<Key> {
        while self.resting.first().is_some_and(|(until, _)| *until <= now) {
            let (_, key) = self.resting.pop_first()?;
            self.done(key, now, false);
        }
        let (_, key) = self.first(free).filter(|(due, _)| *due <= now)?.clone();
        let lane = self.lane(&key);
        lane.by_time.pop_first();
        lane.busy.insert(key.clone());
        self.due.remove(&key);
        self.working.insert(key.clone(), None);
        Some(key)
    }

    /// When the next key is due that there is a worker for.
    pub fn next_due(&self, free: Workers) -> Option<u64> {
        self.first(free).into_iter().chain(self.resting.first()).map(|(due, _)| *due).min()
    }

    /// A key that was taken has to wait for something else, and needs no worker meanwhile (Q5).
    pub fn park(&mut self, key: &Key) {
        self.lane(key).busy.remove(key);
    }

    /// Work on a key ended well, and there is to be no more before a time (Q3).
    pub fn rest(&mut self, key: Key, until: u64) {
        self.park(&key);
        self.resting.insert((until, key));
    }

    /// Work on a key ended; after a failure it is due again, later each time.
    pub fn done(&mut self, key: Key, now: u64, failed: bool) {
        self.park(&key);
        let again = self.working.remove(&key).flatten();
        let retry = if failed {
            let failures = self.failures.entry(key.clone()).or_default();
            *failures += 1;
            self.retried_until =
                (self.retried_until + RETRY_EVERY_MS).clamp(now + RETRY_EVERY_MS, now + LONGEST_PAUSE_MS);
            let turn = self.retried_until.saturating_sub(now + RETRIES_AT_ONCE * RETRY_EVERY_MS);
            // Who has news has its own pause alone.
            let turn = if again.is_some_and(|at| at <= now) { 0 } else { turn };
            Some(now + (FIRST_PAUSE_MS << (*failures - 1).min(20)).max(turn).min(LONGEST_PAUSE_MS))
        } else {
            self.failures.remove(&key);
            None
        };
        match (again, retry) {
            (_, Some(retry)) => self.add(key, retry),
            (Some(again), None) => self.add(key, again),
            (None, None) => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Workers::{Own, Shared};
    use super::*;

    fn key(name: &str) -> Key {
        Key::Node(name.to_owned())
    }

    /// Q1, Q2.
    #[test]
    fn a_key_is_worked_on_once_at_a_time() {
        let mut queue = Queue::default();
        queue.add(key("a"), 0);
        queue.add(key("a"), 5);
        assert_eq!(queue.take(0, Shared), Some(key("a")));
        assert_eq!(queue.take(10, Shared), None);
        queue.add(key("a"), 3);
        assert_eq!(queue.take(10, Shared), None);
        queue.done(key("a"), 10, false);
        assert_eq!(queue.take(10, Shared), Some(key("a")));
        queue.done(key("a"), 10, false);
        assert_eq!(queue.next_due(Shared), None);
    }

    #[test]
    fn failures_are_repeated_later_and_later() {
        let mut queue = Queue::default();
        queue.add(key("a"), 0);
        let mut pauses = Vec::new();
        for _ in 0..20 {
            let now = queue.next_due(Shared).expect("due");
            assert_eq!(queue.take(now, Shared), Some(key("a")));
            queue.done(key("a"), now, true);
            pauses.push(queue.next_due(Shared).expect("due again") - now);
        }
        assert_eq!((pauses[0], pauses[1], pauses[19]), (5, 10, 60_000));
    }

    /// Q4.
    #[test]
    fn many_that_fail_at_once_are_tried_again_at_one_rate() {
        let mut queue = Queue::default();
        (0..2000).for_each(|name| queue.done(key(&name.to_string()), 0, true));
        let taken = [5, 1000, 10_000].map(|now| std::iter::from_fn(|| queue.take(now, Shared)).count());
        assert_eq!(taken, [1000, 100, 900]);
        (0..2000).for_each(|name| queue.done(key(&name.to_string()), 10_000, true));
        queue.add(Key::ClusterInfo, 0);
        let changed = queue.take(10_000, Shared).expect("it is due");
        queue.add(changed.clone(), 10_000);
        queue.done(changed.clone(), 10_000, true);
        assert_eq!(queue.take(10_005, Shared), Some(changed), "news isn't a retry");
    }

    /// Q5.
    #[test]
    fn a_controller_whose_keys_hang_leaves_others_their_own_workers() {
        let mut queue = Queue::default();
        let job = |name: &str| Key::Workload(Workload::Job, "a".to_owned(), name.to_owned());
        let cron = Key::Workload(Workload::CronJob, "a".to_owned(), "z".to_owned());
        ["a", "b", "c"].into_iter().for_each(|name| queue.add(job(name), 0));
        queue.add(cron.clone(), 7);
        assert_eq!([(); 3].map(|()| queue.take(0, Own)), [Some(job("a")), Some(job("b")), None]);
        assert_eq!([Shared, Own].map(|free| queue.next_due(free)), [Some(0), Some(7)]);
        assert_eq!(queue.take(7, Own), Some(cron));
        queue.rest(job("a"), 100);
        assert_eq!(queue.take(7, Own), Some(job("c")), "who rests needs no worker");
    }

    /// Q3.
    #[test]
    fn what_rests_is_taken_afterwards_if_it_was_added() {
        let mut queue = Queue::default();
        queue.add(Key::ClusterInfo, 0);
        let key = queue.take(0, Shared).expect("it is due");
        queue.rest(key.clone(), 100);
        queue.add(key.clone(), 1);
        assert_eq!((queue.take(99, Shared), queue.next_due(Shared)), (None, Some(100)));
        assert_eq!(queue.take(100, Shared), Some(key.clone()));
        queue.rest(key, 200);
        assert_eq!((queue.take(200, Shared), queue.next_due(Shared)), (None, None));
    }
}
