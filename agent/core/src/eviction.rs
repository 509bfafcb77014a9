//! A node that runs out of something: when pods must go, and which goes first.
//!
//! ```text
//!   stocks ──► below a threshold? ──► condition, for as long as it lasts and some minutes more
//!                    └── for its grace ──► reclaim what is nobody's ──► still below? evict one pod, look again
//! ```
//! Source: kubelet `pkg/kubelet/eviction` (`eviction_manager.go`, `helpers.go`).

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity;

use crate::amounts::Amounts;
use crate::manifest;
use crate::resources::{milli, qos_class};

/// How long a node says that it lacks something after it has enough again.
const LINGERS: SignedDuration = SignedDuration::from_mins(5);
/// Pods of this priority hold the cluster together.
pub(crate) const CRITICAL: i32 = 2_000_000_000;
/// What kubelet is told unless told otherwise.
pub const DEFAULT: &str =
    "memory.available<100Mi,nodefs.available<10%,nodefs.inodesFree<5%,imagefs.available<15%,imagefs.inodesFree<5%";

/// What can run out; the first is seen to first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Signal {
    /// Memory, in bytes.
    Memory,
    /// Bytes of the disk that holds volumes and logs.
    Disk,
    /// Its inodes.
    Inodes,
    /// Bytes of the disk that holds images.
    ImageDisk,
    /// Its inodes.
    ImageInodes,
    /// Processes.
    Processes,
}

impl Signal {
    const ALL: [(&'static str, Self); 6] = [
        ("memory.available", Self::Memory),
        ("nodefs.available", Self::Disk),
        ("nodefs.inodesFree", Self::Inodes),
        ("imagefs.available", Self::ImageDisk),
        ("imagefs.inodesFree", Self::ImageInodes),
        ("pid.available", Self::Processes),
    ];

    /// As messages name what is low.
    pub fn resource(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Disk | Self::ImageDisk => "ephemeral-storage",
            Self::Inodes | Self::ImageInodes => "inodes",
            Self::Processes => "pids",
        }
    }

    fn pressure(self) -> Pressure {
        match self {
            Self::Memory => Pressure::Memory,
            Self::Processes => Pressure::Processes,
            _ => Pressure::Disk,
        }
    }
}

/// What a node says that it lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pressure {
    /// Memory.
    Memory,
    /// Room on a disk.
    Disk,
    /// Processes.
    Processes,
}

impl Pressure {
    /// The node's condition.
    pub fn condition(self) -> &'static str {
        match self {
            Self::Memory => "MemoryPressure",
            Self::Disk => "DiskPressure",
            Self::Processes => "PIDPressure",
        }
    }
}

/// How much there is, and how much of it nobody has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Stock {
    /// All of it.
    pub capacity: i64,
    /// What is left.
    pub available: i64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Bound {
    Amount(i64),
    /// In thousandths of a percent.
    Share(i64),
}

/// Below what pods must go.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Threshold {
    /// What is looked at.
    pub signal: Signal,
    bound: Bound,
    /// As it was written.
    text: String,
    /// How long it may last; nothing if pods go at once, and with no time to end.
    pub grace: Option<SignedDuration>,
}

impl Threshold {
    /// Reads `SIGNAL<AMOUNT,…`; with `graces`, `SIGNAL=1m30s,…`, they are soft and each needs one.
    ///
    /// # Errors
    /// What can't be read.
    pub fn parse_all(text: &str, graces: Option<&str>) -> Result<Vec<Self>, String> {
        let parts = |text: &'_ str| {
            text.split(',').map(|one| one.trim().to_owned()).filter(|one| !one.is_empty()).collect::<Vec<_>>()
        };
        let mut known = BTreeMap::new();
        for one in parts(graces.unwrap_or_default()) {
            let (signal, time) = one.split_once('=').ok_or_else(|| format!("{one:?} is not SIGNAL=DURATION"))?;
            let time: SignedDuration = time.parse().map_err(|error| format!("{one:?}: {error}"))?;
            known.insert(signal.to_owned(), time);
        }
        let read = |one: String| {
            let (name, bound) = one.split_once('<').ok_or_else(|| format!("{one:?} is not SIGNAL<AMOUNT"))?;
            let signal = Signal::ALL.iter().find(|(known, _)| *known == name).map(|(_, signal)| *signal);
            let signal = signal.ok_or_else(|| format!("{name:?} is no signal that this node knows"))?;
            let number = |text: &str| milli(&Quantity(text.to_owned())).and_then(|value| i64::try_from(value).ok());
            let bound_is = match bound.strip_suffix('%') {
                // As with kubelet, it turns the signal off.
                Some("100") => Some(Bound::Share(0)),
                Some(share) => number(share).filter(|share| (0..=100_000).contains(share)).map(Bound::Share),
                None => number(bound).map(|value| Bound::Amount(value / 1000)),
            };
            let grace = known.get(name).copied();
            if graces.is_some() && grace.is_none() {
                return Err(format!("{name} has no grace period"));
            }
            let bound_is = bound_is.ok_or_else(|| format!("{bound:?} is neither an amount nor a percentage"))?;
            Ok(Self { signal, bound: bound_is, text: bound.to_owned(), grace })
        };
        parts(text).into_iter().map(read).collect()
    }

    /// The amount, of so much in all.
    fn of(&self, capacity: i64) -> i64 {
        match self.bound {
            Bound::Amount(amount) => amount,
            Bound::Share(share) => {
                i64::try_from(i128::from(capacity) * i128::from(share) / 100_000).unwrap_or(i64::MAX)
            }
        }
    }

    fn is_met(&self, stock: Stock) -> bool {
        stock.available < self.of(stock.capacity)
    }
}

/// What pods can't have: before they had it, some would be evicted.
pub fn kept_free(thresholds: &[Threshold], capacity: Amounts) -> Amounts {
    let of = |signal: Signal, capacity: i64| {
        let hard = thresholds.iter().filter(|one| one.signal == signal && one.grace.is_none());
        hard.map(|one| one.of(capacity)).max().unwrap_or(0)
    };
    Amounts { milli_cpus: 0, memory: of(Signal::Memory, capacity.memory), disk: of(Signal::Disk, capacity.disk) }
}

/// What is below its threshold for too long.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Shortage {
    /// The threshold.
    pub threshold: Threshold,
    /// What is left.
    pub available: i64,
}

/// Watches a node's stocks.
#[derive(Debug, Default)]
pub struct Watcher {
    thresholds: Vec<Threshold>,
    /// Since when each is met, by its place.
    since: BTreeMap<usize, Timestamp>,
    /// When each pressure was there last.
    last: BTreeMap<Pressure, Timestamp>,
}

impl Watcher {
    /// One that knows these thresholds.
    pub fn new(thresholds: Vec<Threshold>) -> Self {
        Self { thresholds, ..Self::default() }
    }

    /// What the node lacks now, and what it must do something about, the most pressing first.
    pub fn look(&mut self, now: Timestamp, stocks: &BTreeMap<Signal, Stock>) -> (BTreeSet<Pressure>, Vec<Shortage>) {
        let mut shortages = Vec::new();
        for (at, threshold) in self.thresholds.iter().enumerate() {
            let Some(stock) = stocks.get(&threshold.signal).filter(|stock| threshold.is_met(**stock)) else {
                self.since.remove(&at);
                continue;
            };
            self.last.insert(threshold.signal.pressure(), now);
            let since = *self.since.entry(at).or_insert(now);
            if now.duration_since(since) >= threshold.grace.unwrap_or_default() {
                shortages.push(Shortage { threshold: threshold.clone(), available: stock.available });
            }
        }
        self.last.retain(|_, last| now.duration_since(*last) < LINGERS);
        shortages.sort_by_key(|shortage| (shortage.threshold.signal, shortage.threshold.grace.is_some()));
        (self.last.keys().copied().collect(), shortages)
    }
}

/// What a pod uses of what is low.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Usage {
    /// The pod.
    pub uid: String,
    /// Its priority.
    pub priority: i32,
    /// By container: its name, what it uses and what it asked for.
    pub containers: Vec<(String, i64, i64)>,
    /// What it uses beyond its containers, such as volumes.
    pub besides: i64,
}

impl Usage {
    fn above_request(&self) -> i64 {
        let above = |(_, used, asked): &(String, i64, i64)| used.saturating_sub(*asked);
        self.containers.iter().map(above).fold(self.besides, i64::saturating_add)
    }
}

/// Whether a pod stays whatever the node lacks.
pub fn is_critical(pod: &Pod) -> bool {
    let priority = pod.spec.as_ref().and_then(|spec| spec.priority).unwrap_or(0);
    priority >= CRITICAL || manifest::is_own(pod)
}

/// The pod that goes first: one that uses more than it asked for, then the least important, then the greediest.
pub fn victim(signal: Signal, pods: &[Usage]) -> Option<&Usage> {
    // Nobody asks for processes.
    let exceeds = |usage: &Usage| signal != Signal::Processes && usage.above_request() > 0;
    pods.iter().min_by_key(|usage| (!exceeds(usage), usage.priority, Reverse(usage.above_request())))
}

/// Why a pod had to go.
pub fn message(shortage: &Shortage, victim: &Usage) -> String {
    let resource = shortage.threshold.signal.resource();
    let mut text = format!(
        "The node was low on resource: {resource}. Threshold quantity: {}, available: {}. ",
        shortage.threshold.text, shortage.available
    );
    for (name, used, asked) in victim.containers.iter().filter(|(_, used, asked)| used > asked) {
        // Writing to a string can't fail.
        let _ = write!(
            text,
            "Container {name} was using {used}, request is {asked}, has larger consumption of {resource}. "
        );
    }
    text
}

/// Whether a pod may begin on a node that lacks something.
///
/// # Errors
/// What the pod's status says if it may not.
pub fn admit(pod: &Pod, lacks: &BTreeSet<Pressure>) -> Result<(), String> {
    let tolerates = |key: &str| {
        let tolerations = pod.spec.iter().flat_map(|spec| spec.tolerations.iter().flatten());
        let mut keys = tolerations.map(|one| one.key.as_deref().unwrap_or_default());
        keys.any(|known| known.is_empty() || known == key)
    };
    let is_modest = || pod.spec.as_ref().is_some_and(|spec| qos_class(spec) != "BestEffort");
    let only_memory = lacks.iter().all(|one| *one == Pressure::Memory);
    if lacks.is_empty()
        || is_critical(pod)
        || only_memory && (is_modest() || tolerates("node.kubernetes.io/memory-pressure"))
    {
        return Ok(());
    }
    let conditions: Vec<&str> = lacks.iter().map(|one| one.condition()).collect();
    Err(format!("The node had condition: [{}]. ", conditions.join(" ")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, from_value, json};

    fn at(seconds: i64) -> Timestamp {
        Timestamp::from_second(seconds).expect("a time")
    }

    fn stocks(memory: i64, disk: i64) -> BTreeMap<Signal, Stock> {
        let stock = |available| Stock { capacity: 1000, available };
        BTreeMap::from([(Signal::Memory, stock(memory)), (Signal::Disk, stock(disk))])
    }

    #[test]
    fn thresholds_are_read_as_kubelet_takes_them() {
        assert_eq!(Threshold::parse_all(DEFAULT, None).map(|all| all.len()), Ok(5));
        let off = Threshold::parse_all("nodefs.available<100%", None).expect("read");
        assert!(!off[0].is_met(Stock { capacity: 1000, available: 0 }));
        let soft = Threshold::parse_all("memory.available<1.5Gi", Some("memory.available=1m30s")).expect("read");
        assert_eq!(soft[0].grace, Some(SignedDuration::from_secs(90)));
        assert!(soft[0].is_met(Stock { capacity: 1 << 40, available: (3 << 29) - 1 }));
        for (text, graces) in [
            ("memory<1", None),
            ("memory.available<x", None),
            ("nodefs.available<120%", None),
            ("pid.available<5", Some("")),
        ] {
            assert!(Threshold::parse_all(text, graces).is_err(), "{text}");
        }
    }

    #[test]
    fn a_shortage_shows_at_once_and_lingers() {
        let hard = Threshold::parse_all("nodefs.available<10%,memory.available<100", None).expect("read");
        let soft = Threshold::parse_all("memory.available<200", Some("memory.available=60s")).expect("read");
        let mut watcher = Watcher::new([hard, soft].concat());
        let mut look = |seconds, memory, disk| {
            let (lacks, shortages) = watcher.look(at(seconds), &stocks(memory, disk));
            (lacks.into_iter().collect::<Vec<_>>(), shortages.iter().map(|s| s.threshold.signal).collect::<Vec<_>>())
        };
        assert_eq!(look(0, 500, 500), (vec![], vec![]));
        assert_eq!(look(10, 150, 500), (vec![Pressure::Memory], vec![]), "the soft one has time");
        assert_eq!(look(69, 150, 500).1, []);
        assert_eq!(look(70, 150, 500).1, [Signal::Memory]);
        assert_eq!(
            look(80, 50, 99),
            (vec![Pressure::Memory, Pressure::Disk], vec![Signal::Memory, Signal::Memory, Signal::Disk])
        );
        assert_eq!(look(379, 500, 500), (vec![Pressure::Memory, Pressure::Disk], vec![]));
        assert_eq!(look(380, 500, 500), (vec![], vec![]));
    }

    #[test]
    fn who_uses_more_than_he_asked_for_goes_first() {
        let usage = |uid: &str, priority, used, asked| Usage {
            uid: uid.to_owned(),
            priority,
            containers: vec![("c".to_owned(), used, asked)],
            besides: 0,
        };
        let pods = [
            usage("important", 10, 900, 100),
            usage("modest", 0, 500, 600),
            usage("greedy", 0, 300, 100),
            usage("greedier", 0, 350, 100),
        ];
        let order = |signal| {
            let mut left = pods.to_vec();
            let mut order = Vec::new();
            while let Some(uid) = victim(signal, &left).map(|usage| usage.uid.clone()) {
                left.retain(|usage| usage.uid != uid);
                order.push(uid);
            }
            order.join(" ")
        };
        assert_eq!(order(Signal::Memory), "greedier greedy important modest");
        assert_eq!(order(Signal::Processes), "greedier greedy modest important");
        let threshold = Threshold::parse_all("memory.available<100Mi", None).expect("read").swap_remove(0);
        let said = message(&Shortage { threshold, available: 7 }, &pods[2]);
        assert!(said.starts_with("The node was low on resource: memory. Threshold quantity: 100Mi, available: 7. Container c was using 300"), "{said}");
    }

    #[test]
    fn a_node_that_lacks_something_takes_only_whom_it_must() {
        let pod = |spec: Value| from_value::<Pod>(json!({"spec": spec})).expect("a pod");
        let modest = json!({"containers": [{"name": "c", "resources": {"requests": {"cpu": "1"}}}]});
        let admits =
            |spec: &Value, lacks: &[Pressure]| admit(&pod(spec.clone()), &lacks.iter().copied().collect()).is_ok();
        let greedy = json!({"containers": [{"name": "c"}]});
        assert!(admits(&greedy, &[]) && !admits(&greedy, &[Pressure::Memory]));
        assert!(admits(&modest, &[Pressure::Memory]) && !admits(&modest, &[Pressure::Memory, Pressure::Disk]));
        assert!(admits(&json!({"containers": [], "priority": CRITICAL}), &[Pressure::Disk]));
    }

    #[test]
    fn pods_are_not_promised_what_they_would_be_evicted_for() {
        let hard = Threshold::parse_all("memory.available<100Mi,nodefs.available<10%", None).expect("thresholds");
        let soft = Threshold::parse_all("memory.available<1Gi", Some("memory.available=1m")).expect("thresholds");
        let capacity = Amounts { milli_cpus: 1000, memory: 1 << 30, disk: 1000 };
        let free = kept_free(&[hard, soft].concat(), capacity);
        assert_eq!(free, Amounts { milli_cpus: 0, memory: 100 << 20, disk: 100 });
    }
}
