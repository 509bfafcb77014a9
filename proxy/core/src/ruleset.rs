//! The ruleset: all that the table holds for the Services observed.
//!
//! Invariants
//!   R1  Every period that an element names is in the ruleset.
//!   R2  Periods and source ranges don't depend on endpoints: when these change, only elements of hash tables do.
//!   R3  The same objects give the same ruleset, in whatever order they come.
//!   R4  No Service takes another's cluster IP and port by naming them as external.
//! Checked by: ruleset/tests.rs, transaction/tests.rs.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;

use crate::affinity::{Period, tags};
use crate::element::{Front, Key, Place, Scope, Value, Way};
use crate::node::Node;
use crate::observed::{self, Endpoint, Endpoints, Port, Protocol, Reason, ServiceName, Targets};
use crate::pick::{ENDPOINTS_MAX, Pick};

#[cfg(test)]
pub(crate) mod tests;

/// Source ranges of one Service, each counted for every address and port that it is allowed at. The kernel's time for a set of
/// ranges grows with the square of their number, and all other Services wait for it: 20,000 took 11 s.
const RANGES_MAX: usize = 2048;
/// Endpoints of one Service, each counted for every element that leads to it: four million took 739 MB and 20 s. There is room
/// for 5,000 endpoints with affinity at eight ports of a load balancer.
const WAYS_MAX: usize = 1 << 18;

/// What the table of one family holds beside its fixed parts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ruleset {
    /// The node, on which the fixed parts depend.
    pub node: Node,
    /// For how long some Service has its clients stay with an endpoint.
    pub periods: BTreeSet<Period>,
    /// The elements of the fixed sets and maps.
    pub elements: BTreeMap<Key, Value>,
    /// Who answers at each front of UDP, whether or not he gets new clients. It isn't in the table.
    pub(crate) serving: BTreeSet<(Front, Place)>,
}

/// Whoever has a front has one of these, or else its address as his cluster IP.
fn claims(front: Front) -> [Key; 3] {
    [Key::Service(Scope::Cluster, front), Key::Affine(front), Key::Refused(front)]
}

impl Ruleset {
    pub(crate) fn empty(node: &Node) -> Self {
        Self { node: node.clone(), periods: BTreeSet::new(), elements: BTreeMap::new(), serving: BTreeSet::new() }
    }

    /// Whether no other Service may have a claim to what one has in `new` and hadn't in `old`. Who of two gets an address is
    /// decided only when they are built together (R3). O(`old` + `new`).
    pub fn has_room(&self, old: &Self, new: &Self) -> bool {
        let is_free =
            |(from, to): (Key, Key)| self.elements.range(from..=to).all(|(key, _)| old.elements.contains_key(key));
        let are_free = |from, to| claims(from).into_iter().zip(claims(to)).all(is_free);
        let is_nobodys = |address| is_free((Key::ClusterIp(address), Key::ClusterIp(address)));
        new.elements.keys().filter(|key| !old.elements.contains_key(key)).all(|key| match *key {
            Key::ClusterIp(address) => {
                let front = |protocol, port| Front { address: Some(address), protocol, port };
                is_nobodys(address) && are_free(front(Protocol::Tcp, 0), front(Protocol::Sctp, u16::MAX))
            }
            Key::Service(Scope::Cluster, front) | Key::Affine(front) | Key::Refused(front) => {
                are_free(front, front) && front.address.is_none_or(is_nobodys)
            }
            _ => true,
        })
    }

    /// Puts what was built for some Services in place of what was built for them before. O(these).
    pub fn replace(&mut self, old: &Self, new: Self) {
        for key in old.elements.keys() {
            self.elements.remove(key);
        }
        for one in &old.serving {
            self.serving.remove(one);
        }
        self.elements.extend(new.elements);
        self.serving.extend(new.serving);
        self.periods.extend(new.periods);
    }

    /// Whether a front leads to endpoints.
    pub(crate) fn leads_on(&self, front: Front) -> bool {
        matches!(self.elements.get(&Key::Service(Scope::Cluster, front)), Some(Value::Pick(_)))
            || self.elements.contains_key(&Key::Affine(front))
    }

    /// Who may answer at a front of UDP.
    pub(crate) fn endpoints(&self, front: Front) -> BTreeSet<Place> {
        let from = self.serving.range((front, (IpAddr::from([0_u8; 4]), 0))..);
        from.take_while(|(of, _)| *of == front).map(|(_, place)| *place).collect()
    }
}

/// A ruleset and what isn't in it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Built {
    /// The rules.
    pub ruleset: Ruleset,
    /// Services of which something isn't served, and why.
    pub skipped: BTreeSet<(ServiceName, Reason)>,
    /// What load balancers are told, by the node's port on which they ask.
    pub health: BTreeMap<u16, Health>,
}

/// Whether a node may be sent a Service's traffic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Health {
    /// Which Service.
    pub service: ServiceName,
    /// How many of its endpoints are on this node.
    pub local: usize,
}

/// The ruleset for all Services and EndpointSlices of the cluster, on one node, for the family of its addresses.
///
/// O(services + endpoints), sorted.
pub fn build<'a>(
    node: &Node,
    services: impl IntoIterator<Item = &'a Service>,
    slices: impl IntoIterator<Item = &'a EndpointSlice>,
) -> Built {
    let mut by_service: BTreeMap<ServiceName, Vec<&EndpointSlice>> = BTreeMap::new();
    for slice in slices {
        if let Some(service) = observed::service_of(slice, node.family()) {
            by_service.entry(service).or_default().push(slice);
        }
    }
    let mut ports: Vec<Port> = Vec::new();
    let mut skipped = BTreeSet::new();
    for service in services {
        let at =
            |wanted: &dyn Fn(&IpAddr) -> bool| bounded(observed::ports(service, node.family(), wanted)?, &by_service);
        match at(&|_| true) {
            Ok(found) => ports.extend(found),
            Err(reason) => {
                let metadata = &service.metadata;
                let name = (metadata.namespace.clone().unwrap_or_default(), metadata.name.clone().unwrap_or_default());
                skipped.insert((name, reason));
                // Without a cloud each node's address is a balancer's, and packets for the others find their own nodes.
                ports.extend(at(&|address| node.addresses.contains(address)).unwrap_or_default());
            }
        }
    }
    // R3: of two that claim one address, the older gets it, then the first by name; but a cluster IP is its Service's (R4).
    ports.sort_by(|a, b| {
        (&a.created, &a.service, a.protocol, a.port).cmp(&(&b.created, &b.service, b.protocol, b.port))
    });
    let mut health: BTreeMap<u16, (ServiceName, BTreeSet<IpAddr>)> = BTreeMap::new();
    let mut builder =
        Builder { ruleset: Ruleset::empty(node), owners: BTreeMap::new(), ranges: BTreeMap::new(), skipped };
    for port in &ports {
        builder.owners.entry(port.front(port.address)).or_insert(&port.service);
    }
    let (mut of, mut targets) = (None, Targets::new());
    for port in &ports {
        // The ports of a Service follow each other.
        if of.replace(&port.service) != Some(&port.service) {
            targets = observed::targets(by_service.get(&port.service).into_iter().flatten().copied());
        }
        let mut endpoints = observed::endpoints(&port.name, port.protocol, &targets, Some(node));
        if port.by_node && endpoints.is_empty() {
            let here = Endpoint { local: true, ready: true, ..Endpoint::default() };
            endpoints.extend(node.dns.map(|place| (place, here)));
        }
        builder.add(port, &endpoints);
        if let Some(number) = port.health {
            let local = endpoints.iter().filter(|(_, endpoint)| endpoint.local && endpoint.ready);
            let of_service = health.entry(number).or_insert_with(|| (port.service.clone(), BTreeSet::new()));
            of_service.1.extend(local.map(|((address, _), _)| *address));
        }
    }
    let health = health.into_iter().map(|(number, (service, local))| (number, Health { service, local: local.len() }));
    Built { ruleset: builder.ruleset, skipped: builder.skipped, health: health.collect() }
}

/// How many endpoints slices list.
pub(crate) fn listed(slices: Option<&Vec<&EndpointSlice>>) -> usize {
    slices.into_iter().flatten().map(|slice| slice.endpoints.as_ref().map_or(0, Vec::len)).sum()
}

/// How many of them the fullest node has. Not this node: all nodes are to serve a Service, or none.
fn most_on_a_node(slices: Option<&Vec<&EndpointSlice>>) -> usize {
    let endpoints = slices.into_iter().flatten().flat_map(|slice| slice.endpoints.iter().flatten());
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for node in endpoints.filter_map(|endpoint| endpoint.node_name.as_deref()) {
        *counts.entry(node).or_default() += 1;
    }
    counts.into_values().max().unwrap_or(0)
}

/// The ports of one Service, unless they would take too many elements.
fn bounded(ports: Vec<Port>, slices: &BTreeMap<ServiceName, Vec<&EndpointSlice>>) -> Result<Vec<Port>, Reason> {
    let Some(first) = ports.first() else { return Ok(ports) };
    let slices = slices.get(&first.service);
    let (all, local) = (listed(slices), if first.external_local { most_on_a_node(slices) } else { 0 });
    if ports.iter().map(|port| port.ways(all, local)).fold(0, usize::saturating_add) > WAYS_MAX {
        return Err(Reason::Value(format!("its endpoints at its addresses and ports are more than {WAYS_MAX}")));
    }
    Ok(ports)
}

impl Port {
    fn front(&self, address: IpAddr) -> Front {
        Front { address: Some(address), protocol: self.protocol, port: self.port }
    }

    /// How many elements lead to `all` its endpoints, and to the `local` ones that strangers are kept to.
    fn ways(&self, all: usize, local: usize) -> usize {
        let outer = usize::from(self.node_port.is_some()) + self.external.len() + self.balancers.len();
        // With affinity a number leads to a tag, and that to the endpoint.
        let each = if self.affinity.is_some() { 2 } else { 1 };
        each * (all + outer * (all + local))
    }
}

struct Builder<'a> {
    ruleset: Ruleset,
    owners: BTreeMap<Front, &'a ServiceName>,
    /// How many source ranges each Service has been allowed.
    ranges: BTreeMap<&'a ServiceName, usize>,
    skipped: BTreeSet<(ServiceName, Reason)>,
}

/// Which endpoints get traffic: the ready ones; without any, those that end but still answer.
///
/// Source: `CategorizeEndpoints` in `pkg/proxy/topology.go`.
pub(crate) fn usable(endpoints: &Endpoints, wanted: impl Fn(&Endpoint) -> bool) -> Vec<Place> {
    let those = |state: fn(&Endpoint) -> bool| -> Vec<Place> {
        endpoints.iter().filter(|(_, e)| wanted(e) && state(e)).map(|(place, _)| *place).collect()
    };
    let ready = those(|e| e.ready);
    if ready.is_empty() { those(|e| e.draining) } else { ready }
}

/// Which endpoints get traffic that may go anywhere: those meant for this node, or for its zone, if all are meant for some.
///
/// Source: `topologyModeFromHints` in `pkg/proxy/topology.go`.
fn near(endpoints: &Endpoints) -> Vec<Place> {
    let hints: [fn(&Endpoint) -> Option<bool>; 2] = [|endpoint| endpoint.for_node, |endpoint| endpoint.for_zone];
    let ready = || endpoints.values().filter(|endpoint| endpoint.ready);
    let followed = hints.into_iter().find(|hint| {
        ready().all(|endpoint| hint(endpoint).is_some()) && ready().any(|endpoint| hint(endpoint) == Some(true))
    });
    usable(endpoints, |endpoint| followed.is_none_or(|hint| hint(endpoint) == Some(true)))
}

impl<'a> Builder<'a> {
    fn add(&mut self, port: &'a Port, endpoints: &Endpoints) {
        let (mut all, mut local) = (near(endpoints), usable(endpoints, |e| e.local));
        if all.len().max(local.len()) > ENDPOINTS_MAX {
            let reason = format!("only {ENDPOINTS_MAX} endpoints of port {} are called", port.port);
            self.skipped.insert((port.service.clone(), Reason::Value(reason)));
            all.truncate(ENDPOINTS_MAX);
            local.truncate(ENDPOINTS_MAX);
        }
        self.ruleset.periods.extend(port.affinity.map(Period));
        let at = |address| port.front(address);
        self.cluster_ip(port, at(port.address), &all, &local);
        let node_port = port.node_port.map(|number| Front { address: None, protocol: port.protocol, port: number });
        for front in node_port.into_iter().chain(port.external.iter().copied().map(at)) {
            self.external(port, front, &all, &local);
        }
        for front in port.balancers.iter().filter(|address| !port.external.contains(address)).copied().map(at) {
            if self.external(port, front, &all, &local) && !port.ranges.is_empty() {
                self.wall(port, front);
            }
        }
        if port.protocol == Protocol::Udp {
            let addresses = port.external.iter().chain(&port.balancers).copied().chain([port.address]);
            let own = addresses.map(at).chain(node_port).filter(|front| self.owners.get(front) == Some(&&port.service));
            let serving = || endpoints.iter().filter(|(_, one)| one.ready || one.draining).map(|(place, _)| *place);
            self.ruleset.serving.extend(own.flat_map(|front| serving().map(move |place| (front, place))));
        }
    }

    /// Closes a front to all but the port's source ranges. Those that are too many stay outside.
    fn wall(&mut self, port: &'a Port, front: Front) {
        let taken = self.ranges.entry(&port.service).or_default();
        let (allowed, left_out) = port.ranges.split_at(port.ranges.len().min(RANGES_MAX - *taken));
        *taken += allowed.len();
        self.note(Key::Walled(front));
        allowed.iter().for_each(|range| self.note(Key::Allowed(front, *range)));
        if !left_out.is_empty() {
            let reason = format!("only {RANGES_MAX} source ranges are let in, counted for each address and port");
            self.skipped.insert((port.service.clone(), Reason::Value(reason)));
        }
    }

    /// Leads the Service's own address to its endpoints. Without any it is refused, being still the Service's at the filter.
    fn cluster_ip(&mut self, port: &'a Port, front: Front, all: &[Place], local: &[Place]) {
        // It was set aside before any other was claimed.
        if self.owners.get(&front) != Some(&&port.service) && !self.claim(front, port) {
            return;
        }
        self.note(Key::ClusterIp(port.address));
        if port.internal_local && local.is_empty() && !all.is_empty() {
            self.ruleset.elements.insert(Key::Service(Scope::Cluster, front), Value::Drop);
        }
        self.lead(port, Scope::Cluster, front, if port.internal_local { local } else { all });
    }

    /// Leads a front for those outside to the endpoints, or has it refused; whether it is this port's.
    fn external(&mut self, port: &'a Port, front: Front, all: &[Place], local: &[Place]) -> bool {
        if !self.claim(front, port) {
            return false;
        }
        if all.is_empty() {
            self.note(Key::Refused(front));
        } else if port.external_local {
            self.note(Key::Local(front));
            self.lead(port, Scope::Local, front, local);
        } else {
            self.note(Key::Masqueraded(front));
        }
        self.lead(port, Scope::Cluster, front, all);
        true
    }

    /// Leads some callers of a front to these endpoints, if there are any.
    fn lead(&mut self, port: &Port, scope: Scope, front: Front, places: &[Place]) {
        let Some(pick) = Pick::among(Way::to(scope, front), places.len()) else { return };
        let (elements, numbered) = (&mut self.ruleset.elements, (0..).zip(places.iter().copied().map(Value::Endpoint)));
        let Some(seconds) = port.affinity else {
            elements.insert(Key::Service(scope, front), Value::Pick(pick));
            return elements.extend(numbered.map(|(number, place)| (Key::Endpoint(scope, front, number), place)));
        };
        elements.insert(Key::Affine(front), Value::Member);
        elements.insert(Key::Period(front), Value::Remember(Period(seconds)));
        for ((number, place), tag) in numbered.zip(tags(places)) {
            elements.insert(Key::Tag(scope, front, number), Value::Tag(tag));
            elements.insert(Key::Tagged(scope, front, tag), place);
        }
    }

    fn note(&mut self, key: Key) {
        self.ruleset.elements.insert(key, Value::Member);
    }

    /// Whether the port may have that front; notes the conflict if another port has it.
    fn claim(&mut self, front: Front, port: &'a Port) -> bool {
        let Some(owner) = self.owners.insert(front, &port.service) else { return true };
        self.owners.insert(front, owner);
        let owner = format!("{}/{}", owner.0, owner.1);
        self.skipped.insert((port.service.clone(), Reason::Taken { what: front.in_words(), owner }));
        false
    }
}
