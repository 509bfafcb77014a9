//! NetworkPolicies on this node: watches in, one transaction a change out.
//!
//! Apart from the Services' owner: neither waits for the other's watches, nor is held up by its failures. Pods and
//! namespaces are looked at only while there is a policy.
//!
//! Invariant
//!   I1  Who asks for a pod that is about to start is answered once the kernel holds what the known policies say of it. Source:
//!       Kubernetes' "Network Policies", "Pod lifecycle".

use std::collections::BTreeSet;
use std::pin::pin;
use std::time::Duration;

use futures::StreamExt as _;
use k8s_openapi::api::core::v1::{Namespace, Pod};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use kube::runtime::WatchStreamExt as _;
use kube::runtime::watcher::{self, Event, watcher};
use kube::{Api, Client};
use proxy_core::node::{Family, Node};
use proxy_core::policy::{self, Script};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use crate::mirror::{Mirror, Place, place};
use crate::nft::Nft;
use crate::owner::{FIRST_PAUSE, LONGEST_PAUSE, at, interrupted, word};
use crate::{Config, RunError, Start};

pub(crate) struct Policies {
    node: String,
    /// Which pods have.
    families: Vec<Family>,
    nft: Nft,
    coalesce: Duration,
    check_every: Duration,
    policies: Mirror<NetworkPolicy>,
    pods: Mirror<Pod>,
    namespaces: Mirror<Namespace>,
    starting: policy::Starting,
    /// Swept with each check.
    lingering: policy::Lingering,
    /// I1.
    waiting: Vec<oneshot::Sender<()>>,
    /// The API doesn't let this user see what policies need: then they are somebody else's, and nobody waits for them.
    is_forbidden: bool,
    /// The scripts that the kernel took last, one of each family; `None` if what it holds isn't known.
    held: Option<Vec<String>>,
    /// Policies of which the log has said so.
    too_costly: BTreeSet<Place>,
    pause: Duration,
}

/// Without what policies never look at: there are many pods.
fn lighten(pod: &mut Pod) {
    if let Some(spec) = &mut pod.spec {
        let containers = spec.containers.iter_mut().chain(spec.init_containers.iter_mut().flatten());
        for container in containers {
            let ports = container.ports.take();
            *container = k8s_openapi::api::core::v1::Container { ports, ..Default::default() };
        }
        *spec = k8s_openapi::api::core::v1::PodSpec {
            containers: std::mem::take(&mut spec.containers),
            init_containers: spec.init_containers.take(),
            node_name: spec.node_name.take(),
            host_network: spec.host_network,
            ..Default::default()
        };
    }
    if let Some(status) = &mut pod.status {
        *status = k8s_openapi::api::core::v1::PodStatus {
            phase: status.phase.take(),
            pod_ip: status.pod_ip.take(),
            pod_ips: status.pod_ips.take(),
            ..Default::default()
        };
    }
}

impl Policies {
    pub(crate) fn new(nft: Nft, nodes: &[Node], config: &Config) -> Self {
        Self {
            node: config.node_name.clone(),
            families: nodes.iter().map(Node::family).collect(),
            nft,
            coalesce: config.coalesce,
            check_every: config.check_every,
            policies: Mirror::new(),
            pods: Mirror::new(),
            namespaces: Mirror::new(),
            starting: policy::Starting::default(),
            lingering: policy::Lingering::default(),
            waiting: Vec::new(),
            is_forbidden: false,
            held: None,
            too_costly: BTreeSet::new(),
            pause: FIRST_PAUSE,
        }
    }

    fn has_any(&self) -> bool {
        self.policies.all().is_some_and(|mut all| all.next().is_some())
    }

    fn are_none(&self) -> bool {
        self.policies.all().is_some() && !self.has_any()
    }

    /// Works until shutdown.
    pub(crate) async fn run(
        mut self,
        client: Client,
        mut starts: mpsc::Receiver<Start>,
        shutdown: CancellationToken,
    ) -> Result<(), RunError> {
        let all = watcher::Config::default;
        let mut policies = pin!(watcher(Api::<NetworkPolicy>::all(client.clone()), all()).default_backoff());
        let pods = watcher(Api::<Pod>::all(client.clone()), all()).default_backoff();
        let mut pods = pin!(pods.modify(lighten));
        let mut namespaces = pin!(watcher(Api::<Namespace>::all(client), all()).default_backoff());
        let mut checks = interval(self.check_every);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut due: Option<Instant> = None;
        loop {
            // Nothing is asked for before a watch is polled.
            let has_any = self.has_any();
            let changed = tokio::select! {
                () = shutdown.cancelled() => return Ok(()),
                event = policies.next() => match event.ok_or(RunError::WatchEnded("networkpolicies"))? {
                    Ok(event) => self.policies.hear(event),
                    Err(error) => self.interrupted("networkpolicies", &error),
                },
                event = pods.next(), if has_any => match event.ok_or(RunError::WatchEnded("pods"))? {
                    Ok(event) => self.hear_pod(event),
                    Err(error) => self.interrupted("pods", &error),
                },
                event = namespaces.next(), if has_any => match event.ok_or(RunError::WatchEnded("namespaces"))? {
                    Ok(event) => self.namespaces.hear(event),
                    Err(error) => self.interrupted("namespaces", &error),
                },
                Some(start) = starts.recv() => self.hear_start(start),
                () = at(due) => {
                    due = self.reconcile().await;
                    false
                }
                _ = checks.tick() => self.lingering.sweep() | self.check().await,
            };
            if changed && due.is_none() {
                due = Some(Instant::now() + self.coalesce);
            }
        }
    }

    fn interrupted(&mut self, kind: &str, error: &watcher::Error) -> bool {
        if matches!(error, watcher::Error::InitialListFailed(kube::Error::Api(status)) if status.code == 403) {
            self.is_forbidden = true;
            self.release();
        }
        interrupted(kind, error)
    }

    fn hear_pod(&mut self, event: Event<Pod>) -> bool {
        let is_listed = matches!(event, Event::InitDone);
        match &event {
            Event::Apply(pod) | Event::InitApply(pod) => self.lingering.make_way(pod),
            Event::Delete(pod) => self.lingering.add(pod, &self.node),
            Event::Init | Event::InitDone => {}
        }
        let mut is_alike = false;
        if let Event::Apply(pod) | Event::Delete(pod) = &event {
            self.starting.hear(pod);
            let after = matches!(event, Event::Apply(_)).then_some(pod);
            // While the agent's word counts for a pod, a version alone may end that.
            is_alike = self.starting.is_empty() && policy::is_alike(self.pods.get(&place(pod)), after);
        }
        let has_changed = self.pods.hear(event) && !is_alike;
        // A listing counts only as a whole.
        self.pods.all().filter(|_| is_listed).into_iter().flatten().for_each(|pod| self.starting.hear(pod));
        has_changed
    }

    /// Whether the tables must be looked at before it is answered.
    fn hear_start(&mut self, (mut pod, answer): Start) -> bool {
        if self.is_forbidden || self.are_none() {
            // Who asked may have given up.
            let _ = answer.send(());
            return false;
        }
        lighten(&mut pod);
        self.lingering.make_way(&pod);
        self.starting.add(pod);
        self.waiting.retain(|other| !other.is_closed());
        self.waiting.push(answer);
        true
    }

    fn release(&mut self) {
        for answer in self.waiting.drain(..) {
            // Who asked may have given up.
            let _ = answer.send(());
        }
    }

    /// A family's table as it should be; `None` as long as not all is known.
    fn script(&self, family: Family) -> Option<Script> {
        if !self.has_any() {
            return self.policies.all().map(|_| Script { text: policy::removal(family), too_costly: BTreeSet::new() });
        }
        let (policies, pods, namespaces) = (self.policies.all()?, self.pods.all()?, self.namespaces.all()?);
        let pods = self.starting.over(pods).chain(self.lingering.pods());
        Some(policy::script(&self.node, family, policies, pods, namespaces))
    }

    fn tell_of(&mut self, too_costly: BTreeSet<Place>) {
        for (namespace, name) in too_costly.difference(&self.too_costly) {
            tracing::warn!(namespace, name, "a policy allows nothing: its namespace needs fewer rules and peers");
        }
        self.too_costly = too_costly;
    }

    /// Brings the tables in step, all at once; when to try again, if that fails.
    async fn reconcile(&mut self) -> Option<Instant> {
        if self.are_none() {
            // Nobody is going to tell of their end.
            self.starting = policy::Starting::default();
        }
        self.starting.follow(|pod| self.pods.get(&place(pod)));
        let scripts: Vec<Script> = self.families.iter().map(|family| self.script(*family)).collect::<Option<_>>()?;
        self.tell_of(scripts.iter().flat_map(|script| script.too_costly.clone()).collect());
        let scripts: Vec<String> = scripts.into_iter().map(|script| script.text).collect();
        self.is_forbidden = false;
        if self.held.as_ref() == Some(&scripts) {
            self.release();
            return None;
        }
        let begun = Instant::now();
        let script = scripts.concat();
        let lines = script.lines().count();
        match self.nft.apply(script).await {
            Ok(()) => {
                tracing::debug!(lines, elapsed = ?begun.elapsed(), "policies are in step");
                self.held = Some(scripts);
                self.pause = FIRST_PAUSE;
                self.release();
                None
            }
            Err(error) => {
                tracing::warn!(%error, pause = ?self.pause, "policies are not in step; trying again after a pause");
                self.held = None;
                let again = Instant::now() + self.pause;
                self.pause = (self.pause * 2).min(LONGEST_PAUSE);
                Some(again)
            }
        }
    }

    /// Looks whether the table is there; whether something has to be done.
    async fn check(&mut self) -> bool {
        let both = self.families.iter().zip(self.held.iter().flatten());
        let made = both.filter(|(family, script)| **script != policy::removal(**family)).map(|(family, _)| *family);
        for family in made.collect::<Vec<_>>() {
            match self.nft.has(["chain", word(family), "keelson-policies", "ingress"]).await {
                Ok(true) => {}
                Ok(false) => {
                    tracing::warn!("somebody removed the table of policies");
                    self.held = None;
                    return true;
                }
                Err(error) => tracing::warn!(%error, "the table of policies can't be looked at"),
            }
        }
        false
    }
}
