//! The ruleset: all that the table holds for the Services observed.
//!
//! Invariants
//!   R1  Every chain and set that a rule or an element names is in the ruleset.
//!   R2  Nothing is in it that no element leads to.
//!   R3  The same objects give the same ruleset, in whatever order they come.
//! Checked by: ruleset/tests.rs, transaction/tests.rs.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::{IpAddr, SocketAddr};

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;

use crate::node::{Cidr, Node};
use crate::observed::{self, Endpoint, Endpoints, Port, Protocol, Reason, ServiceName};
use crate::pick::{ENDPOINTS_MAX, Pick, Way};
use crate::rule::{Action, Name, PortPath, Rule, Source};

#[cfg(test)]
pub(crate) mod tests;

/// What one element of a set or map is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Key {
    /// A Service's address: whatever isn't translated is refused.
    ClusterIp(IpAddr),
    /// A Service's address and port.
    Service(IpAddr, Protocol, u16),
    /// A port of the node.
    NodePort(Protocol, u16),
    /// A port of the node whose Service has no endpoints.
    RefusedNodePort(Protocol, u16),
    /// An address from outside, and a port, whose Service has no endpoints.
    RefusedService(IpAddr, Protocol, u16),
    /// A Service's address and port, and the number of one of its endpoints.
    Endpoint(IpAddr, Protocol, u16, u32),
    /// A port of the node, and the number of one of its endpoints.
    NodeEndpoint(Protocol, u16, u32),
}

impl Key {
    /// The set or map that it belongs to.
    pub fn set(&self) -> &'static str {
        match self {
            Self::ClusterIp(_) => "cluster-ips",
            Self::Service(..) => "services",
            Self::NodePort(..) => "node-ports",
            Self::RefusedNodePort(..) => "refused-node-ports",
            Self::RefusedService(..) => "refused-services",
            Self::Endpoint(..) => "endpoints",
            Self::NodeEndpoint(..) => "node-endpoints",
        }
    }

    /// The key of an endpoint that is drawn for those who call this, if this is a port.
    pub(crate) fn endpoint(self, number: u32) -> Option<Self> {
        match self {
            Self::Service(address, protocol, port) => Some(Self::Endpoint(address, protocol, port, number)),
            Self::NodePort(protocol, port) => Some(Self::NodeEndpoint(protocol, port, number)),
            _ => None,
        }
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ClusterIp(address) => write!(f, "{address}"),
            Self::Service(address, protocol, port) | Self::RefusedService(address, protocol, port) => {
                write!(f, "{address} . {protocol} . {port}")
            }
            Self::NodePort(protocol, port) | Self::RefusedNodePort(protocol, port) => write!(f, "{protocol} . {port}"),
            Self::Endpoint(address, protocol, port, number) => write!(f, "{address} . {protocol} . {port} . {number}"),
            Self::NodeEndpoint(protocol, port, number) => write!(f, "{protocol} . {port} . {number}"),
        }
    }
}

/// Up to so many endpoints are chosen from by a rule each, more by one rule with a map of its own.
///
/// The kernel looks through all maps of a table when it makes one: 10 000 services of two endpoints take 30 s with
/// maps and 3 s with rules. A rule costs the first packet of a connection some nanoseconds.
const CHANCES_MAX: usize = 8;

/// Where an element leads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Verdict {
    /// Nowhere: being in the set is enough.
    Member,
    /// To a chain.
    Goto(Name),
    /// To one of the fixed chains that draw an endpoint.
    Pick(Pick),
    /// To an endpoint.
    Dnat(IpAddr, u16),
    /// Lost: the Service is for local endpoints only and has none here.
    Drop,
}

/// What the table of one family holds beside its fixed parts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ruleset {
    /// The node, on which the fixed parts depend.
    pub node: Node,
    /// Chains by name.
    pub chains: BTreeMap<Name, Vec<Rule>>,
    /// Sets of clients that stay with an endpoint, and for how many seconds.
    pub clients: BTreeMap<Name, u32>,
    /// The elements of the fixed sets and maps.
    pub elements: BTreeMap<Key, Verdict>,
}

impl Ruleset {
    /// Whether no other Service may have a claim to what one has in `new` and hadn't in `old`. Who of two gets an address is
    /// decided only when they are built together (R3). O(`old` + `new`).
    pub fn has_room(&self, old: &Self, new: &Self) -> bool {
        let is_free =
            |from: Key, to: Key| self.elements.range(from..=to).all(|(key, _)| old.elements.contains_key(key));
        let are_free = |keys: &[Key]| keys.iter().all(|key| is_free(*key, *key));
        // A port without endpoints keeps its claim: by its refusal, or by its Service's address.
        new.elements.keys().filter(|key| !old.elements.contains_key(key)).all(|key| match *key {
            Key::ClusterIp(address) => {
                let ports = |key: fn(IpAddr, Protocol, u16) -> Key| {
                    is_free(key(address, Protocol::Tcp, 0), key(address, Protocol::Sctp, u16::MAX))
                };
                are_free(&[*key]) && ports(Key::Service) && ports(Key::RefusedService)
            }
            Key::Service(address, protocol, port) | Key::RefusedService(address, protocol, port) => are_free(&[
                Key::Service(address, protocol, port),
                Key::RefusedService(address, protocol, port),
                Key::ClusterIp(address),
            ]),
            Key::NodePort(protocol, port) | Key::RefusedNodePort(protocol, port) => {
                are_free(&[Key::NodePort(protocol, port), Key::RefusedNodePort(protocol, port)])
            }
            Key::Endpoint(..) | Key::NodeEndpoint(..) => true,
        })
    }

    /// Puts what was built for some Services in place of what was built for them before. O(these).
    pub fn replace(&mut self, old: &Self, new: Self) {
        old.chains.keys().for_each(|name| drop(self.chains.remove(name)));
        old.elements.keys().for_each(|key| drop(self.elements.remove(key)));
        for name in old.clients.keys() {
            self.clients.remove(name);
        }
        self.chains.extend(new.chains);
        self.elements.extend(new.elements);
        self.clients.extend(new.clients);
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
        match observed::ports(service, node.family()) {
            Ok(found) => ports.extend(found),
            Err(reason) => {
                let metadata = &service.metadata;
                let name = (metadata.namespace.clone().unwrap_or_default(), metadata.name.clone().unwrap_or_default());
                skipped.insert((name, reason));
            }
        }
    }
    // R3: of two that claim one address, the first by name gets it.
    ports.sort_by(|a, b| (&a.service, a.protocol, a.port).cmp(&(&b.service, b.protocol, b.port)));
    let ruleset =
        Ruleset { node: node.clone(), chains: BTreeMap::new(), clients: BTreeMap::new(), elements: BTreeMap::new() };
    let mut health: BTreeMap<u16, (ServiceName, BTreeSet<IpAddr>)> = BTreeMap::new();
    let mut builder = Builder { ruleset, owners: BTreeMap::new(), skipped };
    for port in &ports {
        let slices = by_service.get(&port.service).map(Vec::as_slice).unwrap_or_default();
        let mut endpoints = observed::endpoints(&port.name, port.protocol, slices, Some(node));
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

/// Rules that give each chain the same share.
fn shares(chains: Vec<Name>) -> Vec<Rule> {
    let count = chains.len();
    if count > CHANCES_MAX {
        return vec![Rule::new(Source::Any, Action::Spread(chains))];
    }
    // The last takes what the others leave.
    let source = |index| if index + 1 == count { Source::Any } else { Source::OneIn(count - index) };
    chains.into_iter().enumerate().map(|(index, chain)| Rule::new(source(index), Action::Goto(chain))).collect()
}

/// Rules that let only a load balancer's source ranges pass.
fn firewall(port: &Port, path: &PortPath) -> Vec<Rule> {
    let allowed = |range: &Cidr| Rule::new(Source::Range(*range), Action::Goto(path.external()));
    port.ranges.iter().map(allowed).chain([Rule::new(Source::Any, Action::Drop)]).collect()
}

/// Which endpoints a port has.
#[derive(Clone, Copy)]
struct Has {
    any: bool,
    local: bool,
}

struct Builder<'a> {
    ruleset: Ruleset,
    owners: BTreeMap<Key, &'a ServiceName>,
    skipped: BTreeSet<(ServiceName, Reason)>,
}

/// Which endpoints get traffic: the ready ones; without any, those that end but still answer.
///
/// Source: `CategorizeEndpoints` in `pkg/proxy/topology.go`.
pub(crate) fn usable(endpoints: &Endpoints, wanted: impl Fn(&Endpoint) -> bool) -> Vec<(IpAddr, u16)> {
    let those = |state: fn(&Endpoint) -> bool| -> Vec<(IpAddr, u16)> {
        endpoints.iter().filter(|(_, e)| wanted(e) && state(e)).map(|(place, _)| *place).collect()
    };
    let ready = those(|e| e.ready);
    if ready.is_empty() { those(|e| e.draining) } else { ready }
}

/// Which endpoints get traffic that may go anywhere: those meant for this node, or for its zone, if all are meant for some.
///
/// Source: `topologyModeFromHints` in `pkg/proxy/topology.go`.
fn near(endpoints: &Endpoints) -> Vec<(IpAddr, u16)> {
    let hints: [fn(&Endpoint) -> Option<bool>; 2] = [|endpoint| endpoint.for_node, |endpoint| endpoint.for_zone];
    let ready = || endpoints.values().filter(|endpoint| endpoint.ready);
    let followed = hints.into_iter().find(|hint| {
        ready().all(|endpoint| hint(endpoint).is_some()) && ready().any(|endpoint| hint(endpoint) == Some(true))
    });
    usable(endpoints, |endpoint| followed.is_none_or(|hint| hint(endpoint) == Some(true)))
}

impl<'a> Builder<'a> {
    fn add(&mut self, port: &'a Port, endpoints: &Endpoints) {
        let path = PortPath::new(&port.service, port.protocol, port.port);
        let (all, local) = (near(endpoints), usable(endpoints, |e| e.local));
        let has = Has { any: !all.is_empty(), local: !local.is_empty() };
        let by_address = self.cluster_ip(port, &path, has);
        let ways = self.ways_from_outside(port, &path, has);
        let from_outside = !ways.is_empty();
        let is_walled = ways.iter().any(|(_, chain)| *chain == path.firewall());
        let tells_callers_apart = port.affinity.is_some() || is_walled || (from_outside && port.external_local);
        if !tells_callers_apart && endpoints.len() <= ENDPOINTS_MAX {
            if by_address {
                let key = Key::Service(port.address, port.protocol, port.port);
                self.pick(key, Way::ClusterIp, if port.internal_local { &local } else { &all });
            }
            for (key, _) in ways {
                self.pick(key, if matches!(key, Key::NodePort(..)) { Way::NodePort } else { Way::External }, &all);
            }
            return;
        }
        if is_walled {
            self.ruleset.chains.insert(path.firewall(), firewall(port, &path));
        }
        if from_outside {
            self.ruleset.chains.insert(path.external(), self.external(port, &path, has));
        }
        self.ruleset.elements.extend(ways.into_iter().map(|(key, chain)| (key, Verdict::Goto(chain))));
        // Even with the policy Local, what comes from pods and the node itself goes to all endpoints.
        let cluster_used = (by_address && !port.internal_local) || from_outside;
        let local_used = (by_address && port.internal_local) || (from_outside && port.external_local);
        if cluster_used {
            self.spread(port, &path, path.cluster(), &all, endpoints);
        }
        if local_used && has.local {
            self.spread(port, &path, path.local(), &local, endpoints);
        }
    }

    /// Leads one way to a port to its endpoints by elements alone, if it has any.
    fn pick(&mut self, key: Key, way: Way, places: &[(IpAddr, u16)]) {
        let elements = &mut self.ruleset.elements;
        elements.extend(Pick::among(way, places.len()).map(|pick| (key, Verdict::Pick(pick))));
        for (number, (address, target)) in (0..).zip(places) {
            elements.extend(key.endpoint(number).map(|key| (key, Verdict::Dnat(*address, *target))));
        }
    }

    /// Leads the Service's own address to its endpoints; whether there are any.
    fn cluster_ip(&mut self, port: &'a Port, path: &PortPath, has: Has) -> bool {
        let key = Key::Service(port.address, port.protocol, port.port);
        if !self.claim(key, port) {
            return false;
        }
        self.ruleset.elements.insert(Key::ClusterIp(port.address), Verdict::Member);
        let verdict = match (port.internal_local, has.any, has.local) {
            // Refused, as the address is still that of the Service when it comes to the filter.
            (_, false, _) => None,
            (false, true, _) => Some(Verdict::Goto(path.cluster())),
            (true, true, true) => Some(Verdict::Goto(path.local())),
            (true, true, false) => Some(Verdict::Drop),
        };
        self.ruleset.elements.extend(verdict.map(|v| (key, v)));
        has.any
    }

    /// Claims what the port is called by from outside, each with the chain that it would lead to. Without endpoints all are refused.
    fn ways_from_outside(&mut self, port: &'a Port, path: &PortPath, has: Has) -> Vec<(Key, Name)> {
        let (protocol, number) = (port.protocol, port.port);
        let mut ways: Vec<(Key, Key, Name)> = Vec::new();
        if let Some(node_port) = port.node_port {
            let refused = Key::RefusedNodePort(protocol, node_port);
            ways.push((Key::NodePort(protocol, node_port), refused, path.external()));
        }
        let firewall = if port.ranges.is_empty() { path.external() } else { path.firewall() };
        let external = port.external.iter().map(|address| (address, path.external()));
        let balancers = port.balancers.iter().filter(|address| !port.external.contains(address));
        for (address, chain) in external.chain(balancers.map(|address| (address, firewall.clone()))) {
            let refused = Key::RefusedService(*address, protocol, number);
            ways.push((Key::Service(*address, protocol, number), refused, chain));
        }
        ways.retain(|(key, ..)| self.claim(*key, port));
        if !has.any {
            self.ruleset.elements.extend(ways.into_iter().map(|(_, refused, _)| (refused, Verdict::Member)));
            return Vec::new();
        }
        ways.into_iter().map(|(key, _, chain)| (key, chain)).collect()
    }

    /// Whether the port may have that key; notes the conflict if another port has it.
    fn claim(&mut self, key: Key, port: &'a Port) -> bool {
        let Some(owner) = self.owners.insert(key, &port.service) else { return true };
        self.owners.insert(key, owner);
        let what = match key {
            Key::Service(address, protocol, number) | Key::RefusedService(address, protocol, number) => {
                format!("{}/{protocol}", SocketAddr::new(address, number))
            }
            Key::NodePort(protocol, number) | Key::RefusedNodePort(protocol, number) => {
                format!("node port {number}/{protocol}")
            }
            Key::ClusterIp(_) | Key::Endpoint(..) | Key::NodeEndpoint(..) => key.to_string(),
        };
        let owner = format!("{}/{}", owner.0, owner.1);
        self.skipped.insert((port.service.clone(), Reason::Taken { what, owner }));
        false
    }

    /// The rules for what comes from outside.
    fn external(&self, port: &Port, path: &PortPath, has: Has) -> Vec<Rule> {
        let to = |source, action| Rule::new(source, action);
        if !port.external_local {
            return vec![to(Source::Any, Action::Masquerade), to(Source::Any, Action::Goto(path.cluster()))];
        }
        // Source: kube-proxy, "short-circuit pod traffic" and "short-circuit local traffic".
        vec![
            to(Source::Range(self.ruleset.node.pods), Action::Goto(path.cluster())),
            to(Source::Node, Action::Masquerade),
            to(Source::Node, Action::Goto(path.cluster())),
            to(Source::Any, if has.local { Action::Goto(path.local()) } else { Action::Drop }),
        ]
    }

    /// A chain that spreads over `places`, and theirs.
    fn spread(&mut self, port: &Port, path: &PortPath, chain: Name, places: &[(IpAddr, u16)], endpoints: &Endpoints) {
        let name = |(address, number): &(IpAddr, u16)| path.endpoint(*address, *number);
        let mut rules = Vec::new();
        for place in places {
            let clients = port.affinity.map(|seconds| (path.clients(place.0, place.1, seconds), seconds));
            if let Some((set, seconds)) = &clients {
                rules.push(Rule::new(
                    Source::Client(self.ruleset.node.family(), set.clone()),
                    Action::Goto(name(place)),
                ));
                self.ruleset.clients.insert(set.clone(), *seconds);
            }
            let is_local = endpoints.get(place).is_some_and(|e| e.local);
            let to_endpoint = self.to_endpoint(port.protocol, *place, is_local, clients.map(|(set, _)| set));
            self.ruleset.chains.insert(name(place), to_endpoint);
        }
        rules.extend(shares(places.iter().map(name).collect()));
        self.ruleset.chains.insert(chain, rules);
    }

    fn to_endpoint(
        &self,
        protocol: Protocol,
        (address, port): (IpAddr, u16),
        is_local: bool,
        clients: Option<Name>,
    ) -> Vec<Rule> {
        let node = &self.ruleset.node;
        // Hairpin: an endpoint that reaches itself would otherwise answer itself directly.
        let mut rules = vec![Rule::new(Source::Address(address), Action::Masquerade)];
        if is_local && node.masquerade_neighbours {
            rules.push(Rule::new(Source::Range(node.pods), Action::Masquerade));
        }
        // A rule of its own: if the set is full, only remembering fails.
        rules.extend(clients.map(|set| Rule::new(Source::Any, Action::Remember(node.family(), set))));
        rules.push(Rule::new(Source::Any, Action::Dnat(protocol, address, port)));
        rules
    }
}
