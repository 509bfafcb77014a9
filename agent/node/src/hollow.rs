//! Nodes without a runtime, for scale tests and for machines that can't run containers.
//!
//! What a pod's status should be is decided in `agent_core::hollow` from the object
//! alone; here it is watched for and written. One watch serves all nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

use agent_core::hollow::{self, Step};
use futures::StreamExt as _;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Pod, PodStatus};
use kube::api::{Patch, PatchParams};
use kube::runtime::watcher::{self, Event, watcher};
use kube::{Api, Client, Resource as _};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior};
use tokio_util::sync::CancellationToken;

use crate::actions;
use crate::config::Config;
use crate::machine::Machine;
use crate::node::{self, Described, Health, Kept};

/// Nodes that register at once.
const REGISTRATIONS_MAX: usize = 64;
/// Writes of pods on their way at once. Real nodes don't wait for each other: with fewer than the controllers and the scheduler
/// have, pods pile up here, and have left every cache when their turn comes.
const WRITES_MAX: usize = 512;
/// A hollow node's status never changes by itself: of many only so many look at their objects with each round of heartbeats,
/// and those that may have been taken for silent.
const LOOKS_MAX: usize = 100;
/// Attempts at a write, and by how much the pause between them grows: a quarter of an hour in all.
const ATTEMPTS_MAX: u32 = 60;
const AGAIN: Duration = Duration::from_millis(500);
/// Addresses of hollow pods: shared address space (RFC 6598), which nothing routes.
const POD_ADDRESSES: (Ipv4Addr, u32) = (Ipv4Addr::new(100, 64, 0, 1), (1 << 22) - 2);

/// Names of `count` nodes.
fn names(count: u32) -> BTreeSet<String> {
    (0..count).map(|n| format!("hollow-{n}")).collect()
}

/// Runs `count` hollow nodes until `shutdown`.
pub(crate) async fn run(client: Client, count: u32, config: &Config, machine: Machine, shutdown: CancellationToken) {
    let address = config.address;
    let names = names(count);
    let describe = |name: &String| Described {
        name: name.clone(),
        addresses: vec![address],
        port: 0,
        pod_networks: vec![format!("{}/10", Ipv4Addr::new(100, 64, 0, 0))],
        allocatable: machine.amounts(),
        machine: machine.clone(),
        runtime: concat!("hollow://", env!("CARGO_PKG_VERSION")).to_owned(),
        hollow: true,
        volumes: "/hollow".into(),
        registration: config.registration.clone(),
    };
    let nodes: Vec<Described> = names.iter().map(describe).collect();
    tokio::join!(keep_nodes(client.clone(), nodes, shutdown.clone()), keep_pods(client, names, address, shutdown),);
}

/// Keeps each node by itself, as its own agent would: none waits for its heartbeat until the others have had theirs.
async fn keep_nodes(client: Client, nodes: Vec<Described>, shutdown: CancellationToken) {
    let apart = node::RENEW_EVERY / u32::try_from(nodes.len().max(1)).unwrap_or(u32::MAX);
    let rounds = nodes.len().div_ceil(LOOKS_MAX);
    let register = |described| async {
        let node = Kept::register(&client, described, Health::default(), &shutdown).await?;
        node.renew(&client).await;
        Some(node)
    };
    let mut registered = futures::stream::iter(nodes).map(register).buffer_unordered(REGISTRATIONS_MAX);
    let (mut heartbeats, mut turn) = (JoinSet::new(), Instant::now());
    while let Some(node) = registered.next().await {
        let Some(node) = node else { return };
        turn += apart;
        let looks = (0..rounds).cycle().skip(heartbeats.len() % rounds).map(|round| round == 0);
        heartbeats.spawn(beat(client.clone(), node, turn, looks));
    }
    if !heartbeats.is_empty() {
        tracing::info!(nodes = heartbeats.len(), "hollow nodes are registered");
        shutdown.cancelled().await;
    }
}

/// Keeps the node's lease and status, from `first` on. `looks`: of each heartbeat, whether it is this node's turn.
async fn beat(client: Client, mut node: Kept, first: Instant, looks: impl Iterator<Item = bool>) {
    let mut turns = tokio::time::interval_at(first, node::RENEW_EVERY);
    // So the nodes stay spread over the interval when the API has been away.
    turns.set_missed_tick_behavior(MissedTickBehavior::Skip);
    let mut heard = Instant::now();
    for is_its_turn in looks {
        turns.tick().await;
        if node.renew(&client).await {
            let was_silent = std::mem::replace(&mut heard, Instant::now()).elapsed() > 2 * node::RENEW_EVERY;
            if was_silent || is_its_turn {
                node.report(&client, Health::default()).await;
            }
        }
    }
}

struct Pods {
    names: BTreeSet<String>,
    address: IpAddr,
    /// The pods whose moment is waited for, by uid.
    known: BTreeMap<String, Pod>,
    /// When to look at a pod again.
    due: BTreeSet<(Timestamp, String)>,
    addresses_used: u32,
}

enum Write {
    Status(Box<Pod>, Box<PodStatus>),
    Delete(Box<Pod>),
}

async fn keep_pods(client: Client, names: BTreeSet<String>, address: IpAddr, shutdown: CancellationToken) {
    let config = watcher::Config::default().fields("spec.nodeName!=");
    let mut stream = watcher(Api::<Pod>::all(client.clone()), config).boxed();
    let mut pods = Pods { names, address, known: BTreeMap::new(), due: BTreeSet::new(), addresses_used: 0 };
    let permits = Arc::new(Semaphore::new(WRITES_MAX));
    let mut writes = JoinSet::new();
    loop {
        let wake = pods.next_wake();
        let planned = tokio::select! {
            () = shutdown.cancelled() => return,
            Some(_) = writes.join_next() => continue,
            () = tokio::time::sleep(wake) => pods.step_due(),
            event = stream.next() => match event {
                None => return,
                Some(Ok(event)) => pods.handle(event),
                Some(Err(error)) => {
                    tracing::debug!(%error, "the watch of pods was interrupted");
                    tokio::time::sleep(Duration::from_millis(200)).await;
                    continue;
                }
            },
        };
        if let Some(write) = planned {
            // Bounded: the watch is not read on while all permits are out.
            let Ok(permit) = permits.clone().acquire_owned().await else { return };
            let client = client.clone();
            writes.spawn(async move {
                carry_out(&client, write).await;
                drop(permit);
            });
        }
    }
}

impl Pods {
    fn handle(&mut self, event: Event<Pod>) -> Option<Write> {
        match event {
            Event::Apply(pod) | Event::InitApply(pod) => {
                let ours = pod.spec.as_ref().and_then(|s| s.node_name.as_ref()).is_some_and(|n| self.names.contains(n));
                if ours { self.step(pod) } else { None }
            }
            Event::Delete(pod) => {
                self.known.remove(pod.metadata.uid.as_deref().unwrap_or_default());
                None
            }
            Event::Init => {
                self.known.clear();
                self.due.clear();
                None
            }
            Event::InitDone => None,
        }
    }

    fn step(&mut self, pod: Pod) -> Option<Write> {
        let uid = pod.metadata.uid.clone().unwrap_or_default();
        let ip = self.pod_ip(&pod);
        let step = hollow::step(&pod, Timestamp::now(), &self.address.to_string(), &ip);
        self.known.remove(&uid);
        match step {
            Step::Publish(status) => Some(Write::Status(Box::new(pod), status)),
            Step::Delete => Some(Write::Delete(Box::new(pod))),
            Step::WaitUntil(at) => {
                self.due.insert((at, uid.clone()));
                self.known.insert(uid, pod);
                None
            }
            Step::Rest => None,
        }
    }

    fn pod_ip(&mut self, pod: &Pod) -> String {
        if let Some(ip) = pod.status.as_ref().and_then(|s| s.pod_ip.clone()) {
            return ip;
        }
        if pod.spec.as_ref().and_then(|s| s.host_network) == Some(true) {
            return self.address.to_string();
        }
        // Counted on; after four million pods addresses come round again.
        self.addresses_used = (self.addresses_used + 1) % POD_ADDRESSES.1;
        Ipv4Addr::from(u32::from(POD_ADDRESSES.0) + self.addresses_used).to_string()
    }

    fn next_wake(&self) -> Duration {
        let wait = self.due.first().map(|(at, _)| at.duration_since(Timestamp::now()));
        let wait = wait.map_or(Duration::from_secs(60), |w| Duration::try_from(w).unwrap_or(Duration::ZERO));
        wait + Duration::from_millis(1)
    }

    /// The first pod whose moment has come.
    fn step_due(&mut self) -> Option<Write> {
        let first = self.due.first().filter(|(at, _)| *at <= Timestamp::now()).cloned()?;
        self.due.remove(&first);
        let pod = self.known.remove(&first.1)?;
        self.step(pod)
    }
}

/// Tries [`ATTEMPTS_MAX`] times: a pod that isn't written doesn't change, so the watch won't bring it up again.
async fn carry_out(client: &Client, write: Write) {
    for attempt in 1..=ATTEMPTS_MAX {
        let written = match &write {
            Write::Delete(pod) => actions::delete(client, pod).await,
            Write::Status(pod, status) => publish(client, pod, status).await,
        };
        let Err(error) = written else { return };
        tracing::warn!(%error, attempt, "a hollow pod was not written");
        if matches!(&error, kube::Error::Api(status) if status.code < 500 && status.code != 429) {
            return;
        }
        tokio::time::sleep(AGAIN * attempt).await;
    }
}

async fn publish(client: &Client, pod: &Pod, status: &PodStatus) -> Result<(), kube::Error> {
    let pods = kube::core::Request::new(Pod::url_path(&(), pod.metadata.namespace.as_deref()));
    let patch = Patch::Merge(serde_json::json!({"metadata": {"uid": pod.metadata.uid}, "status": status}));
    let name = pod.metadata.name.as_deref().unwrap_or_default();
    let request = pods.patch_subresource("status", name, &PatchParams::default(), &patch);
    // The answer isn't decoded: the watch brings the same.
    match client.request_text(request.map_err(kube::Error::BuildRequest)?).await {
        Err(kube::Error::Api(status)) if status.code == 404 || status.message.contains("metadata.uid") => Ok(()),
        result => result.map(drop),
    }
}
