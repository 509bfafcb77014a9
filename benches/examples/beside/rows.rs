//! What is compared, and what must come out.

use self::Must::{Reach, Times};
use super::figures::number;
use super::planes::Program;
use super::report::Readings;

/// The key of a figure for which the apiserver is started anew behind the load.
pub(crate) const RESTART: &str = "restart_ms";

/// One figure of a row.
pub(crate) struct Figure {
    pub(crate) what: &'static str,
    pub(crate) unit: &'static str,
    /// Its name in what `keelson bench --json` writes.
    pub(crate) key: &'static str,
    pub(crate) more_is_better: bool,
    pub(crate) must: Must,
}

/// How good ours must be.
#[derive(Clone, Copy)]
pub(crate) enum Must {
    /// So many times as good as Kubernetes'.
    Times(f64),
    /// As good as this, in the figure's unit.
    Reach(f64),
}

/// A load that both get.
pub(crate) struct Row {
    pub(crate) name: &'static str,
    /// Words after `keelson bench`.
    pub(crate) load: &'static str,
    /// Words for Kubernetes alone: fewer pods tell the same of it, sooner.
    theirs: &'static str,
    /// What wrk does after that load, and by how many connections: then its figures count.
    pub(crate) wrk: Option<&'static str>,
    /// Members of our store; Kubernetes has one etcd always.
    pub(crate) members: usize,
    pub(crate) figures: &'static [Figure],
}

const MEMORY: Figure =
    Figure { what: "memory then", unit: "MB", key: "resident", more_is_better: false, must: Times(5.0) };

const fn rate(times: f64) -> Figure {
    Figure { what: "answers", unit: "/s", key: "rate", more_is_better: true, must: Times(times) }
}

const fn median(times: f64) -> Figure {
    Figure { what: "median", unit: "ms", key: "p50_ms", more_is_better: false, must: Times(times) }
}

const fn pods(times: f64) -> Figure {
    Figure { what: "pods", unit: "/s", key: "pods_per_second", more_is_better: true, must: Times(times) }
}

const fn row(name: &'static str, load: &'static str, members: usize, figures: &'static [Figure]) -> Row {
    Row { name, load, theirs: "", wrk: None, members, figures }
}

const fn by_wrk(name: &'static str, words: &'static str, members: usize, figures: &'static [Figure]) -> Row {
    Row { wrk: Some(words), ..row(name, "api get --objects 1000 --total 1", members, figures) }
}

const fn watchers(name: &'static str, load: &'static str) -> Row {
    const CPU: Figure =
        Figure { what: "CPU an event", unit: "µs", key: "computed_us", more_is_better: false, must: Reach(5.0) };
    // At 1,000 changes a second Kubernetes ends the watches that it can't keep up with.
    Row { theirs: "--rate 50", ..row(name, load, 1, &[CPU]) }
}

const fn workload(name: &'static str, load: &'static str, theirs: &'static str, figures: &'static [Figure]) -> Row {
    Row { name, load, theirs, wrk: None, members: 3, figures }
}

pub(crate) const ROWS: [Row; 34] = [
    row("create pods, 32 clients", "api create --clients 32 --seconds 10", 1, &[rate(4.0)]),
    row("create pods, our store three members", "api create --clients 32 --seconds 10", 3, &[rate(2.5)]),
    row("read a pod, 32 clients", "api get --clients 32 --seconds 10", 1, &[rate(6.0)]),
    row("list 500 pods, 8 clients", "api list --clients 8 --seconds 10", 1, &[rate(5.0)]),
    row("list 500 pods in protobuf", "api list --clients 8 --seconds 5 --form protobuf", 1, &[rate(1.0)]),
    row("list 500 pods as a table", "api list --clients 8 --seconds 5 --form table", 1, &[rate(1.0)]),
    row("select none of 1,000 pods by a label", "api select --clients 8 --seconds 5", 1, &[rate(1.0)]),
    row("list a node's 30 of 17,000 pods", "api of-node --objects 17000 --clients 8 --seconds 5", 1, &[rate(1.0)]),
    row("create custom objects, 32 clients", "api create --custom --clients 32 --seconds 5", 1, &[rate(1.0)]),
    row("list 500 custom objects", "api list --custom --clients 8 --seconds 5", 1, &[rate(1.0)]),
    row("define 1,000 kinds", "api define --clients 4 --total 1000 --seconds 300", 1, &[rate(1.0), MEMORY]),
    by_wrk("wrk: create pods, 32 connections", "create 32", 1, &[rate(4.0)]),
    by_wrk("wrk: create, our store three members", "create 32", 3, &[rate(2.5)]),
    by_wrk("wrk: read a pod, 32 connections", "get 32", 1, &[rate(6.0)]),
    by_wrk("wrk: list 500 pods, 4 connections", "list 4", 1, &[rate(5.0)]),
    row("create 17,000 pods", "api create --total 17000 --seconds 120", 1, &[MEMORY]),
    row(
        "list 17,000 pods",
        "api list-all --objects 17000 --clients 1 --total 9 --seconds 60",
        1,
        &[median(5.0), MEMORY],
    ),
    row(
        "a storm: 16 clients list 17,000 pods",
        "api list-all --objects 17000 --clients 16 --total 48 --seconds 300",
        1,
        &[MEMORY],
    ),
    row("as client-go: read a pod", "api get --as-go --form protobuf --seconds 5", 1, &[rate(6.0)]),
    row(
        "as client-go: list 500 pods",
        "api list --as-go --form protobuf --replicas 10 --clients 8 --seconds 5",
        1,
        &[rate(5.0)],
    ),
    row(
        "as client-go: list 17,000 pods",
        "api list-all --as-go --form protobuf --replicas 10 --objects 17000 --clients 1 --total 9",
        1,
        &[median(5.0)],
    ),
    // Nothing is kept of an earlier one.
    row(
        "as client-go: list 17,000 pods the first time",
        "api list-all --as-go --form protobuf --replicas 10 --objects 17000 --clients 1 --total 1",
        1,
        &[median(5.0)],
    ),
    row(
        "as client-go: be informed of 17,000 pods",
        "api inform --as-go --form protobuf --replicas 10 --objects 17000 --clients 1 --total 9",
        1,
        &[median(5.0)],
    ),
    row(
        "as kubectl: list 500 pods",
        "api list --as-go --form table --replicas 10 --clients 8 --seconds 5",
        1,
        &[rate(1.0)],
    ),
    row(
        "apply a Deployment, 32 clients",
        "api apply --clients 32 --seconds 10",
        1,
        &[Figure { must: Reach(2000.0), ..rate(1.0) }],
    ),
    watchers("1,000 watchers of 1,000/s, theirs of 50/s", "api watch --clients 1000 --seconds 5 --rate 1000"),
    watchers("as many watchers of custom objects", "api watch --custom --clients 1000 --seconds 5 --rate 1000"),
    // Kubernetes has as many as it takes in the time.
    row(
        "start after kill -9",
        "api create --total 100000 --seconds 60",
        1,
        &[
            Figure { what: "pods there", unit: "", key: "answers", more_is_better: true, must: Reach(100_000.0) },
            Figure { what: "ready", unit: "ms", key: RESTART, more_is_better: false, must: Reach(1000.0) },
        ],
    ),
    workload("SchedulingBasic", "schedule --workload SchedulingBasic", "--pods 3000", &[pods(10.0)]),
    // Each pod makes the next one dearer for kube-scheduler: fewer wouldn't tell the same.
    workload("PodAffinity", "schedule --workload PodAffinity", "", &[pods(50.0)]),
    workload("TopologySpreading", "schedule --workload TopologySpreading", "--pods 2000", &[pods(20.0)]),
    workload("MixedSchedulingBasePod", "schedule --workload MixedSchedulingBasePod", "--pods 1000", &[pods(15.0)]),
    workload("PreemptionAsync", "schedule --workload PreemptionAsync", "--pods 2000", &[pods(8.0)]),
    // With 5,000 nodes kube-scheduler doesn't come to an end within ten minutes.
    workload("PreemptionBasic, 500 nodes", "schedule --workload PreemptionBasic --nodes 500", "", &[pods(1.0)]),
];

impl Row {
    /// Whether pods are to get nodes.
    pub(crate) fn schedules(&self) -> bool {
        self.load.starts_with("schedule")
    }

    /// The words of one program's load: Kubernetes' own stand in place of those from the same flag on.
    pub(crate) fn words(&self, program: &Program) -> impl Iterator<Item = &'static str> + use<> {
        let own = if matches!(program, Program::Kubernetes { .. }) { self.theirs } else { "" };
        self.load.split(' ').take_while(move |word| !own.starts_with(word)).chain(own.split_ascii_whitespace())
    }

    /// The row's figures of one run.
    pub(crate) fn shown(&self, readings: &Readings) -> String {
        let figures = self.figures.iter().map(|figure| {
            let value = readings.get(figure.key).copied().unwrap_or(f64::NAN);
            format!("{} {} {}", figure.what, number(value), figure.unit)
        });
        figures.collect::<Vec<_>>().join(", ")
    }
}
