//! The owner: hears the watches, keeps the table in step.
//!
//! Invariants
//!   O1  `held` is what the kernel's tables hold, one of each family, or `None` if that isn't known.
//!   O2  A change reaches the kernel at once, but `coalesce` after the last at the earliest, and after a pause if that failed.
//!   O3  A change of a Service or its endpoints costs what that Service does, however many others there are, unless two
//!       claim one address.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::pin::pin;
use std::time::Duration;

use futures::StreamExt as _;
use k8s_openapi::api::core::v1::{Node as NodeObject, Service};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube::runtime::WatchStreamExt as _;
use kube::runtime::watcher::{self, Event, watcher};
use kube::{Api, Client};
use proxy_core::fronts::Fronts;
use proxy_core::node::{Family, Node};
use proxy_core::observed::{Reason, ServiceName};
use proxy_core::ruleset::{Health, Ruleset};
use proxy_core::transaction::{Transaction, afresh, between, left_behind};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior, interval, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::dns::Server;
use crate::elements::Elements;
use crate::health::Ports;
use crate::mirror::{Mirror, Place, place};
use crate::nft::{Nft, NftError};
use crate::watch::Watch;
use crate::{Config, RunError, conntrack, kernel};

pub(crate) const FIRST_PAUSE: Duration = Duration::from_millis(100);
pub(crate) const LONGEST_PAUSE: Duration = Duration::from_secs(30);

/// The taint by which the cluster autoscaler announces a node's end.
const TO_BE_DELETED: &str = "ToBeDeletedByClusterAutoscaler";

/// What some or all Services come to.
#[derive(Default)]
struct Wanted {
    /// In the order of the nodes.
    rulesets: Vec<Ruleset>,
    skipped: BTreeSet<(ServiceName, Reason)>,
    health: BTreeMap<u16, Health>,
}

/// What the kernel is to be told, the UDP endpoints that get nothing any more then, and the fronts that open.
#[derive(Default)]
struct Plan {
    transactions: Vec<Transaction>,
    gone: BTreeSet<(IpAddr, u16)>,
    opened: Fronts,
}

impl Plan {
    fn add(&mut self, old: &Ruleset, new: &Ruleset) {
        self.transactions.push(between(old, new));
        self.gone.extend(left_behind(old, new));
        self.opened.extend(Fronts::opened(Some(old), new));
    }

    fn add_afresh(&mut self, new: &Ruleset) {
        self.transactions.push(afresh(new));
        self.opened.extend(Fronts::opened(None, new));
    }
}

pub(crate) struct Owner {
    name: String,
    /// This node, as each family sees it.
    nodes: Vec<Node>,
    nft: Nft,
    /// `None` if nft is run by a command of its own, which may speak to another kernel than ours.
    elements: Option<Elements>,
    coalesce: Duration,
    check_every: Duration,
    services: Mirror<Service>,
    slices: Mirror<EndpointSlice>,
    /// O3: the slices of each Service.
    slices_of: BTreeSet<(ServiceName, Place)>,
    /// O3: Services that have changed, or whose endpoints have, with what the tables hold of them; `None`: anything may have changed.
    changed: Option<BTreeMap<ServiceName, Vec<Ruleset>>>,
    /// How long it took to go through all of them; it isn't done more than half of the time.
    took: Duration,
    /// Knows the names of all that the mirrors hold.
    dns: Server,
    /// But for a new list, whose names wait for the table: questions come by way of that.
    has_unnamed: bool,
    /// Where load balancers ask.
    health: Ports,
    healthy: BTreeMap<u16, Health>,
    /// O1.
    held: Option<Vec<Ruleset>>,
    /// The tables have their fixed parts alone, and serve nobody yet.
    is_bare: bool,
    /// What was said to be left out already.
    skipped: BTreeSet<(ServiceName, Reason)>,
    started: Instant,
    /// The pause after the next failure.
    pause: Duration,
    /// UDP endpoints whose connections the kernel is still to forget.
    gone: BTreeSet<(IpAddr, u16)>,
    /// UDP fronts whose connections are still to be looked at.
    opened: Fronts,
}

impl Owner {
    pub(crate) fn new(nodes: Vec<Node>, nft: Nft, dns: Server, config: &Config) -> Self {
        // A socket of IPv6 hears IPv4 as well.
        let has_v6 = nodes.iter().any(|node| node.family() == Family::V6);
        let any = if has_v6 { IpAddr::V6(Ipv6Addr::UNSPECIFIED) } else { IpAddr::V4(Ipv4Addr::UNSPECIFIED) };
        Self {
            name: config.node_name.clone(),
            nodes,
            nft,
            elements: config.nft_command.is_empty().then(Elements::default),
            coalesce: config.coalesce,
            check_every: config.check_every,
            services: Mirror::new(),
            slices: Mirror::new(),
            slices_of: BTreeSet::new(),
            changed: None,
            took: Duration::ZERO,
            dns,
            has_unnamed: false,
            health: Ports::new(any, config.healthz_port),
            healthy: BTreeMap::new(),
            held: None,
            is_bare: false,
            skipped: BTreeSet::new(),
            started: Instant::now(),
            pause: FIRST_PAUSE,
            gone: BTreeSet::new(),
            opened: Fronts::default(),
        }
    }

    /// Works until shutdown.
    pub(crate) async fn run(mut self, client: Client, shutdown: CancellationToken) -> Result<(), RunError> {
        let mut services = Watch::<Service>::start(client.clone());
        let mut slices = Watch::<EndpointSlice>::start(client.clone());
        let own = watcher::Config::default().fields(&format!("metadata.name={}", self.name));
        let mut nodes = pin!(watcher(Api::<NodeObject>::all(client), own).default_backoff());
        let mut checks = interval(self.check_every);
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // When to look at what differs; `None` while nothing does.
        let mut due: Option<Instant> = None;
        let mut reconciled = Instant::now();
        let mut forgetting = JoinSet::new();
        // Even while the API is away: the last agent's table serves.
        self.health.set(BTreeMap::new());
        self.make_bare().await;
        checks.reset();
        loop {
            // The kernel walks its whole table, for milliseconds: the next change doesn't wait for that.
            if forgetting.is_empty() && !(self.gone.is_empty() && self.opened.is_empty()) {
                let (gone, opened) = (std::mem::take(&mut self.gone), std::mem::take(&mut self.opened));
                forgetting.spawn_blocking(move || conntrack::forget_astray(&opened).and(conntrack::forget(&gone)));
            }
            let changed = tokio::select! {
                Some(forgotten) = forgetting.join_next() => {
                    if let Err(error) = forgotten.unwrap_or_else(|panic| Err(panic.into())) {
                        tracing::warn!(%error, "clients by UDP may go on sending to where no endpoint is");
                    }
                    false
                }
                () = shutdown.cancelled() => return Ok(()),
                event = services.next() => match event.ok_or(RunError::WatchEnded("services"))? {
                    Ok(event) => self.hear_service(event),
                    Err(error) => interrupted("services", &error),
                },
                event = slices.next() => match event.ok_or(RunError::WatchEnded("endpointslices"))? {
                    Ok(event) => self.hear_slice(event),
                    Err(error) => interrupted("endpointslices", &error),
                },
                event = nodes.next() => match event.ok_or(RunError::WatchEnded("nodes"))? {
                    Ok(event) => self.hear_node(event),
                    Err(error) => interrupted("nodes", &error),
                },
                () = at(due) => {
                    due = self.reconcile().await;
                    self.name_all();
                    reconciled = Instant::now();
                    false
                }
                _ = checks.tick() => self.check().await,
            };
            if changed && due.is_none() {
                let wait = if self.changed.is_some() { self.coalesce } else { self.coalesce.max(self.took) };
                due = Some(reconciled + wait);
            }
        }
    }

    /// Where there are no tables, makes their fixed parts while the lists are on their way. If that fails, the first sync does
    /// it, and tells why it can't.
    async fn make_bare(&mut self) {
        if self.elements.is_none() || !matches!(self.tables().await, Ok(0)) {
            return;
        }
        let bare = self.wanted(&[], &[]).rulesets;
        self.is_bare = self.nft.apply(bare.iter().map(|ruleset| afresh(ruleset).to_string()).collect()).await.is_ok();
        self.held = self.is_bare.then_some(bare);
    }

    fn hear_service(&mut self, event: Event<Service>) -> bool {
        match &event {
            Event::Apply(service) => self.dns.change(|zone| zone.set_service(service)),
            Event::Delete(service) => self.dns.change(|zone| zone.remove_service(service)),
            Event::Init | Event::InitApply(_) | Event::InitDone => {}
        }
        let is_list = matches!(event, Event::InitDone);
        // It may leave an address to another that waits for it.
        if is_list || self.skipped.iter().any(|(_, reason)| matches!(reason, Reason::Taken { .. })) {
            self.changed = None;
        }
        if let Event::Apply(service) | Event::Delete(service) = &event {
            self.will_change(&place(service));
        }
        let changed = self.services.hear(event);
        self.has_unnamed |= is_list;
        changed
    }

    fn hear_slice(&mut self, event: Event<EndpointSlice>) -> bool {
        match &event {
            Event::Apply(slice) => self.dns.change(|zone| zone.set_slice(slice)),
            Event::Delete(slice) => self.dns.change(|zone| zone.remove_slice(slice)),
            Event::Init | Event::InitApply(_) | Event::InitDone => {}
        }
        let is_list = matches!(event, Event::InitDone);
        if let Event::Apply(slice) | Event::Delete(slice) = &event {
            let before = self.slices.get(&place(slice)).and_then(filed);
            let after = filed(slice).filter(|_| matches!(event, Event::Apply(_)));
            before.iter().chain(&after).for_each(|(service, _)| self.will_change(service));
            if let Some(before) = &before {
                self.slices_of.remove(before);
            }
            self.slices_of.extend(after);
        }
        let changed = self.slices.hear(event);
        if is_list {
            self.slices_of = self.slices.all().into_iter().flatten().filter_map(filed).collect();
            self.changed = None;
        }
        self.has_unnamed |= is_list;
        changed
    }

    /// Notes what the tables hold of a Service, before it or its endpoints change.
    fn will_change(&mut self, service: &ServiceName) {
        // Alone, one that lost an address to another would have it.
        let is_skipped = self.skipped.iter().any(|(skipped, _)| skipped == service);
        self.changed = self.changed.take().filter(|_| !is_skipped).map(|mut changed| {
            changed.entry(service.clone()).or_insert_with(|| self.wanted_of(service).rulesets);
            changed
        });
    }

    /// Whether this node is in another zone than was known.
    fn hear_node(&mut self, event: Event<NodeObject>) -> bool {
        let (Event::InitApply(node) | Event::Apply(node)) = event else { return false };
        let mut taints = node.spec.iter().flat_map(|spec| spec.taints.iter().flatten());
        let is_leaving = node.metadata.deletion_timestamp.is_some() || taints.any(|taint| taint.key == TO_BE_DELETED);
        self.health.change(|state| state.is_leaving = is_leaving);
        let zone = node.metadata.labels.and_then(|mut labels| labels.remove("topology.kubernetes.io/zone"));
        let changed = self.nodes.iter().any(|node| node.zone != zone);
        self.nodes.iter_mut().for_each(|node| node.zone.clone_from(&zone));
        self.changed.take_if(|_| changed);
        // No fixed part depends on the zone: a bare table needn't be made again for it.
        let bare = self.held.iter_mut().flatten().filter(|_| self.is_bare);
        bare.for_each(|ruleset| ruleset.node.zone.clone_from(&zone));
        changed
    }

    /// After a new list, all names are made anew.
    fn name_all(&mut self) {
        if let (true, Some(services), Some(slices)) = (self.has_unnamed, self.services.all(), self.slices.all()) {
            self.dns.replace(services, slices);
            self.has_unnamed = false;
        }
    }

    fn wanted_of(&self, service: &ServiceName) -> Wanted {
        let own = self.slices_of.range((service.clone(), Place::default())..).take_while(|(of, _)| of == service);
        let slices: Vec<_> = own.filter_map(|(_, slice)| self.slices.get(slice)).collect();
        self.wanted(self.services.get(service).as_slice(), &slices)
    }

    fn wanted(&self, services: &[&Service], slices: &[&EndpointSlice]) -> Wanted {
        let mut wanted = Wanted::default();
        for node in &self.nodes {
            let built = proxy_core::build(node, services.iter().copied(), slices.iter().copied());
            wanted.rulesets.push(built.ruleset);
            wanted.skipped.extend(built.skipped);
            for (port, health) in built.health {
                // Both families' endpoints are the same pods.
                let known = wanted.health.entry(port).or_insert_with(|| health.clone());
                known.local = known.local.max(health.local);
            }
        }
        wanted
    }

    /// What is to be done for all Services, after `plan`; `None` as long as not all is known.
    fn plan_all(&mut self, mut plan: Plan) -> Option<Plan> {
        let begun = Instant::now();
        let (services, slices): (Vec<_>, Vec<_>) = (self.services.all()?.collect(), self.slices.all()?.collect());
        let Wanted { rulesets, skipped, health } = self.wanted(&services, &slices);
        for ((namespace, name), reason) in skipped.difference(&self.skipped) {
            tracing::warn!(%namespace, %name, %reason, "not all of this service is served");
        }
        match &self.held {
            Some(held) => held.iter().zip(&rulesets).for_each(|(held, wanted)| plan.add(held, wanted)),
            None => rulesets.iter().for_each(|wanted| plan.add_afresh(wanted)),
        }
        (self.skipped, self.healthy, self.held, self.took) = (skipped, health, Some(rulesets), begun.elapsed());
        Some(plan)
    }

    /// O3: the same for some.
    fn plan(&mut self, changed: BTreeMap<ServiceName, Vec<Ruleset>>) -> Option<Plan> {
        let mut plan = Plan::default();
        for (service, before) in changed {
            let Wanted { rulesets, skipped, health } = self.wanted_of(&service);
            let mut each = self.held.iter().flatten().zip(&before).zip(&rulesets);
            if !skipped.is_empty() || !each.all(|((held, old), new)| held.has_room(old, new)) {
                return self.plan_all(plan);
            }
            self.healthy.retain(|_, health| health.service != service);
            self.healthy.extend(health);
            for ((held, old), mut new) in self.held.iter_mut().flatten().zip(&before).zip(rulesets) {
                new.periods.retain(|period| !held.periods.contains(period));
                plan.add(old, &new);
                held.replace(old, new);
            }
        }
        Some(plan)
    }

    /// Hands transactions to the kernel, their elements past nft unless a table that serves would be without them meanwhile.
    async fn apply(&mut self, mut transactions: Vec<Transaction>) -> Result<(), NftError> {
        let script = |transactions: &[Transaction]| transactions.iter().map(ToString::to_string).collect();
        let is_bare = std::mem::take(&mut self.is_bare);
        let resets = transactions.iter().any(Transaction::resets);
        let goes_past = self.elements.is_some() && (!resets || is_bare || self.tables().await? == 0);
        let Some(elements) = self.elements.as_mut().filter(|_| goes_past) else {
            return self.nft.apply(script(&transactions)).await;
        };
        let of_elements: Vec<Transaction> = transactions.iter_mut().map(Transaction::split_off_elements).collect();
        if !transactions.iter().all(Transaction::is_empty) {
            self.nft.apply(script(&transactions)).await?;
        }
        elements.apply(&of_elements).map_err(NftError::Elements)
    }

    /// Brings the tables in step, all at once; when to try again, if that fails.
    async fn reconcile(&mut self) -> Option<Instant> {
        let (begun, is_first) = (Instant::now(), self.held.is_none() || self.is_bare);
        let Plan { transactions, gone, opened } = match self.changed.take().filter(|_| !is_first) {
            Some(changed) => self.plan(changed)?,
            None => self.plan_all(Plan::default())?,
        };
        self.changed = Some(BTreeMap::new());
        self.health.set(self.healthy.clone());
        let commands: usize = transactions.iter().map(|transaction| transaction.commands().len()).sum();
        if commands == 0 && !is_first {
            // One that drained has left the table before.
            self.gone.extend(gone);
            return None;
        }
        self.health.change(|state| state.overdue_at = state.overdue_at.or(Some(begun + self.check_every * 2)));
        match self.apply(transactions).await {
            Ok(()) => {
                let elapsed = begun.elapsed();
                if is_first {
                    tracing::info!(commands, ?elapsed, since_start = ?self.started.elapsed(), "the table is made");
                    kernel::track_liberally();
                } else {
                    tracing::debug!(commands, ?elapsed, "the table is in step");
                }
                self.gone.extend(gone);
                self.opened.extend(opened);
                self.health.change(|state| state.overdue_at = None);
                self.pause = FIRST_PAUSE;
                None
            }
            Err(error) => {
                tracing::warn!(%error, pause = ?self.pause, "the table is made anew after a pause");
                self.held = None;
                let again = Instant::now() + self.pause;
                self.pause = (self.pause * 2).min(LONGEST_PAUSE);
                Some(again)
            }
        }
    }

    /// Looks whether the table is there; whether something has to be done.
    async fn check(&mut self) -> bool {
        if self.held.is_none() {
            return false;
        }
        match self.tables().await {
            Ok(tables) if tables < self.nodes.len() => {
                tracing::warn!("somebody removed the table");
                self.held = None;
            }
            Ok(_) => {}
            Err(error) => tracing::warn!(%error, "the table can't be looked at"),
        }
        self.held.is_none()
    }

    /// How many families have their table.
    async fn tables(&self) -> Result<usize, NftError> {
        let mut tables = 0;
        for node in &self.nodes {
            tables += usize::from(self.nft.has(["set", word(node.family()), "keelson", "node-ips"]).await?);
        }
        Ok(tables)
    }
}

/// A slice under the name of its Service.
fn filed(slice: &EndpointSlice) -> Option<(ServiceName, Place)> {
    let service = slice.metadata.labels.as_ref()?.get("kubernetes.io/service-name")?;
    Some(((place(slice).0, service.clone()), place(slice)))
}

/// How nft calls the tables of a family.
pub(crate) fn word(family: Family) -> &'static str {
    match family {
        Family::V4 => "ip",
        Family::V6 => "ip6",
    }
}

pub(crate) fn interrupted(kind: &str, error: &watcher::Error) -> bool {
    tracing::warn!(%error, kind, "a watch was interrupted");
    false
}

/// Waits for a time; for ever if there is none.
pub(crate) async fn at(time: Option<Instant>) {
    match time {
        // A timer would wait for its next tick.
        Some(time) if time <= Instant::now() => {}
        Some(time) => sleep_until(time).await,
        None => std::future::pending().await,
    }
}
