//! Parsing at the edge: Services and EndpointSlices become the ports that are served.
//!
//! Nothing that comes out of here can break a script: names are checked, addresses and numbers are typed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Service, ServiceSpec};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};

use crate::node::{Cidr, DNS_SERVICE, Family, Node};

/// Ports of a Service, each counted for every external or balancer's address. All other Services wait for them: 250,000 took 11 s.
const EXTERNAL_FRONTS_MAX: usize = 16_384;
/// Names of namespaces and services are at most this long: bytes of a DNS label.
const NAME_BYTES_MAX: usize = 63;
/// How long a client stays with its endpoint if the service doesn't say: three hours.
const AFFINITY_SECONDS_DEFAULT: u32 = 10_800;
/// A day, the longest that the API allows.
const AFFINITY_SECONDS_MAX: u32 = 86_400;

const OLDER_RANGES: &str = "service.beta.kubernetes.io/load-balancer-source-ranges";
/// Where names are asked for.
const DNS_PORT: u16 = 53;

/// A transport with ports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Protocol {
    /// TCP.
    Tcp,
    /// UDP.
    Udp,
    /// SCTP.
    Sctp,
}

impl Protocol {
    pub(crate) fn read(text: Option<&str>) -> Option<Self> {
        match text {
            None | Some("" | "TCP") => Some(Self::Tcp),
            Some("UDP") => Some(Self::Udp),
            Some("SCTP") => Some(Self::Sctp),
            Some(_) => None,
        }
    }
}

impl fmt::Display for Protocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
            Self::Sctp => "sctp",
        })
    }
}

/// Namespace and name of a Service.
pub type ServiceName = (String, String);

/// Why a Service, or a port of it, isn't served.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub enum Reason {
    /// Its namespace or name isn't a DNS label.
    #[error("its name is not a DNS label")]
    Name,
    /// A port's number or protocol, the time of affinity or the number of endpoints can't be.
    #[error("{0}")]
    Value(String),
    /// Another Service has the address and port, or the node port.
    #[error("{what} belongs to {owner}")]
    Taken {
        /// An address with a port, or a node port.
        what: String,
        /// Who has it.
        owner: String,
    },
}

/// One port of a Service: what clients call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Port {
    pub(crate) service: ServiceName,
    /// When the Service was made.
    pub(crate) created: Option<Time>,
    /// The name by which slices know it; empty for the only one.
    pub(crate) name: String,
    pub(crate) protocol: Protocol,
    pub(crate) address: IpAddr,
    pub(crate) port: u16,
    pub(crate) node_port: Option<u16>,
    /// Addresses that lead here from outside, other than nodes'.
    pub(crate) external: Vec<IpAddr>,
    /// Those of load balancers.
    pub(crate) balancers: Vec<IpAddr>,
    /// Who may call these; everybody if there are none. Shared: one Service has room for 15,000 ports and 40,000 ranges.
    pub(crate) ranges: Arc<[Cidr]>,
    /// Where load balancers ask whether this node has endpoints.
    pub(crate) health: Option<u16>,
    /// internalTrafficPolicy is Local.
    pub(crate) internal_local: bool,
    /// externalTrafficPolicy is Local.
    pub(crate) external_local: bool,
    /// Seconds for which a client stays with an endpoint.
    pub(crate) affinity: Option<u32>,
    /// The node answers for it, if nobody else does.
    pub(crate) by_node: bool,
}

/// Where a port is served.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Endpoint {
    /// On this node.
    pub(crate) local: bool,
    pub(crate) ready: bool,
    /// Ending, but still answering.
    pub(crate) draining: bool,
    /// Whether it is meant for clients on this node; `None` if it isn't said.
    pub(crate) for_node: Option<bool>,
    /// The same for clients in this node's zone.
    pub(crate) for_zone: Option<bool>,
}

/// The endpoints of a port, by address and port: slices may repeat one while it moves between them.
pub(crate) type Endpoints = BTreeMap<(IpAddr, u16), Endpoint>;

/// By the name and protocol of a port, the slices that have it, each with the number at which its endpoints answer.
pub(crate) type Targets<'a> = BTreeMap<(&'a str, Protocol), Vec<(&'a EndpointSlice, u16)>>;

/// Namespace and name.
pub(crate) fn place(metadata: &ObjectMeta) -> (&str, &str) {
    (metadata.namespace.as_deref().unwrap_or_default(), metadata.name.as_deref().unwrap_or_default())
}

fn is_label(text: &str) -> bool {
    let fits = |c: u8| c.is_ascii_lowercase() || c.is_ascii_digit() || c == b'-';
    !text.is_empty() && text.len() <= NAME_BYTES_MAX && text.bytes().all(fits)
}

fn number_of(value: i32, what: &str) -> Result<u16, Reason> {
    let number = u16::try_from(value).ok().filter(|n| *n != 0);
    number.ok_or_else(|| Reason::Value(format!("{what} {value} is not a port")))
}

/// The ports of a Service at its address of one family; none if it has no such address, or isn't for this proxy: headless, by an
/// external name, or for another proxy. Of its balancers' addresses they have those that are `wanted`.
pub(crate) fn ports(service: &Service, family: Family, wanted: impl Fn(&IpAddr) -> bool) -> Result<Vec<Port>, Reason> {
    let Some(spec) = &service.spec else { return Ok(Vec::new()) };
    let labels = service.metadata.labels.as_ref();
    let for_another = labels.is_some_and(|l| l.contains_key("service.kubernetes.io/service-proxy-name"));
    let cluster_ip = spec.cluster_ip.as_deref().unwrap_or_default();
    if for_another || spec.type_.as_deref() == Some("ExternalName") || cluster_ip.is_empty() || cluster_ip == "None" {
        return Ok(Vec::new());
    }
    let namespace = service.metadata.namespace.clone().unwrap_or_default();
    let name = service.metadata.name.clone().unwrap_or_default();
    if !is_label(&namespace) || !is_label(&name) {
        return Err(Reason::Name);
    }
    let addresses = spec.cluster_ips.iter().flatten().map(String::as_str).chain([cluster_ip]);
    let Some(address) = addresses_of(family, addresses).next() else { return Ok(Vec::new()) };
    let affinity = affinity(spec)?;
    let is_balanced = spec.type_.as_deref() == Some("LoadBalancer");
    let balancers: Vec<IpAddr> =
        balancers(service, family).into_iter().filter(|one| is_balanced && wanted(one)).collect();
    let ranges: Arc<[Cidr]> = if is_balanced { ranges(&service.metadata, spec, family).into() } else { Arc::default() };
    let external_local = spec.external_traffic_policy.as_deref() == Some("Local");
    let health = spec.health_check_node_port.filter(|port| is_balanced && external_local && *port != 0);
    let health = health.map(|port| number_of(port, "healthCheckNodePort")).transpose()?;
    let has_no_selector = spec.selector.as_ref().is_none_or(BTreeMap::is_empty);
    let has_node_ports = matches!(spec.type_.as_deref(), Some("NodePort" | "LoadBalancer"));
    let outer = spec.external_ips.as_ref().map_or(0, Vec::len) + balancers.len();
    if spec.ports.as_ref().map_or(0, Vec::len) * outer > EXTERNAL_FRONTS_MAX {
        return Err(Reason::Value(format!("its ports at its external addresses are more than {EXTERNAL_FRONTS_MAX}")));
    }
    let (mut ports, mut numbers) = (Vec::new(), BTreeSet::new());
    for port in spec.ports.iter().flatten() {
        let protocol = Protocol::read(port.protocol.as_deref()).ok_or_else(|| {
            Reason::Value(format!("protocol {:?} is unknown", port.protocol.as_deref().unwrap_or_default()))
        })?;
        let number = number_of(port.port, "port")?;
        if !numbers.insert((protocol, number)) {
            return Err(Reason::Value(format!("port {number}/{protocol} is there twice")));
        }
        let node_port = port.node_port.filter(|n| has_node_ports && *n != 0);
        ports.push(Port {
            service: (namespace.clone(), name.clone()),
            created: service.metadata.creation_timestamp.clone(),
            name: port.name.clone().unwrap_or_default(),
            protocol,
            address,
            port: number,
            node_port: node_port.map(|n| number_of(n, "nodePort")).transpose()?,
            external: addresses_of(family, spec.external_ips.iter().flatten().map(String::as_str)).collect(),
            balancers: balancers.clone(),
            ranges: Arc::clone(&ranges),
            health,
            internal_local: spec.internal_traffic_policy.as_deref() == Some("Local"),
            external_local,
            affinity,
            by_node: has_no_selector && number == DNS_PORT && (namespace.as_str(), name.as_str()) == DNS_SERVICE,
        });
    }
    Ok(ports)
}

fn addresses_of<'a>(family: Family, texts: impl Iterator<Item = &'a str>) -> impl Iterator<Item = IpAddr> {
    texts.filter_map(|text| text.parse().ok()).filter(move |address| Family::of(*address) == family)
}

/// The addresses whose packets come here as they were sent; others are translated before.
fn balancers(service: &Service, family: Family) -> Vec<IpAddr> {
    let status = service.status.as_ref().and_then(|status| status.load_balancer.as_ref());
    let ingress = status.into_iter().flat_map(|status| status.ingress.iter().flatten());
    let as_sent = ingress.filter(|ingress| ingress.ip_mode.as_deref() != Some("Proxy"));
    addresses_of(family, as_sent.filter_map(|ingress| ingress.ip.as_deref())).collect()
}

/// None if one of them is everybody. kube-proxy leaves the annotation that came before the field to the balancer, which is this.
fn ranges(metadata: &ObjectMeta, spec: &ServiceSpec, family: Family) -> Vec<Cidr> {
    let mut texts: Vec<&str> = spec.load_balancer_source_ranges.iter().flatten().map(|text| text.trim()).collect();
    let older = metadata.annotations.as_ref().and_then(|all| all.get(OLDER_RANGES));
    if let Some(older) = older.filter(|_| texts.is_empty()) {
        texts.extend(older.split(',').map(str::trim));
    }
    if texts.contains(&everybody(family)) {
        return Vec::new();
    }
    let ranges = texts.iter().filter_map(|text| text.parse().ok());
    let mut ranges: Vec<Cidr> = ranges.filter(|range: &Cidr| range.family() == family).collect();
    // The kernel takes none that is within another.
    ranges.sort();
    ranges.dedup_by(|later, kept| kept.contains(later.first()));
    ranges
}

/// All addresses of a family, which is no range: nothing is outside of it, and nft doesn't take it.
pub(crate) fn everybody(family: Family) -> &'static str {
    match family {
        Family::V4 => "0.0.0.0/0",
        Family::V6 => "::/0",
    }
}

fn affinity(spec: &ServiceSpec) -> Result<Option<u32>, Reason> {
    if spec.session_affinity.as_deref() != Some("ClientIP") {
        return Ok(None);
    }
    let config = spec.session_affinity_config.as_ref().and_then(|c| c.client_ip.as_ref());
    let Some(seconds) = config.and_then(|c| c.timeout_seconds) else { return Ok(Some(AFFINITY_SECONDS_DEFAULT)) };
    let read = u32::try_from(seconds).ok().filter(|s| (1..=AFFINITY_SECONDS_MAX).contains(s));
    read.map(Some).ok_or_else(|| Reason::Value(format!("session affinity of {seconds} s")))
}

/// The Service that a slice is for; `None` for another family, another proxy, or nobody.
pub(crate) fn service_of(slice: &EndpointSlice, family: Family) -> Option<ServiceName> {
    let labels = slice.metadata.labels.as_ref()?;
    let marks = ["service.kubernetes.io/service-proxy-name", "service.kubernetes.io/headless"];
    let for_another = marks.into_iter().any(|mark| labels.contains_key(mark));
    if slice.address_type != family.name() || for_another {
        return None;
    }
    let name = labels.get("kubernetes.io/service-name")?;
    Some((slice.metadata.namespace.clone().unwrap_or_default(), name.clone()))
}

/// Whether traffic may be sent there. Source: `ValidateEndpointIP` of `pkg/apis/core/validation`.
fn may_serve(address: IpAddr) -> bool {
    let is_special = match address {
        IpAddr::V4(address) => address.is_link_local() || address.is_broadcast(),
        IpAddr::V6(address) => address.is_unicast_link_local(),
    };
    !(is_special || address.is_unspecified() || address.is_loopback() || address.is_multicast())
}

/// Sorts the slices of one Service by the ports that they have. O(their ports), sorted.
pub(crate) fn targets<'a>(slices: impl IntoIterator<Item = &'a EndpointSlice>) -> Targets<'a> {
    let mut targets = Targets::new();
    // No bound counts a slice without endpoints.
    for slice in slices.into_iter().filter(|slice| slice.endpoints.iter().flatten().next().is_some()) {
        let mut seen = BTreeSet::new();
        for port in slice.ports.iter().flatten() {
            let Some(protocol) = Protocol::read(port.protocol.as_deref()) else { continue };
            let key = (port.name.as_deref().unwrap_or_default(), protocol);
            if seen.insert(key)
                && let Some(target) = port.port.and_then(|n| number_of(n, "port").ok())
            {
                targets.entry(key).or_default().push((slice, target));
            }
        }
    }
    targets
}

/// The endpoints of one port, known by its name, out of its Service's slices of one family, as a node sees them.
///
/// Missing conditions count as upstream's: ready unless said otherwise, serving like ready.
pub(crate) fn endpoints(name: &str, protocol: Protocol, targets: &Targets<'_>, node: Option<&Node>) -> Endpoints {
    let mut found = Endpoints::new();
    for &(slice, target) in targets.get(&(name, protocol)).into_iter().flatten() {
        for endpoint in slice.endpoints.iter().flatten() {
            // An endpoint's addresses are interchangeable, says the API; upstream takes the first.
            let address = endpoint.addresses.first().and_then(|a| a.parse::<IpAddr>().ok());
            let fits = |address: &IpAddr| Family::of(*address).name() == slice.address_type && may_serve(*address);
            let Some(address) = address.filter(fits) else { continue };
            let conditions = endpoint.conditions.as_ref();
            let ready = conditions.and_then(|c| c.ready).unwrap_or(true);
            let serving = conditions.and_then(|c| c.serving).unwrap_or(ready);
            let terminating = conditions.and_then(|c| c.terminating).unwrap_or(false);
            let entry = found.entry((address, target));
            let entry = entry.or_default();
            let node_name = node.map(|node| node.name.as_str());
            entry.local |= node_name.is_some() && endpoint.node_name.as_deref() == node_name;
            let hints = endpoint.hints.as_ref();
            let nodes = hints.and_then(|hints| hints.for_nodes.as_ref()).filter(|nodes| !nodes.is_empty());
            entry.for_node = nodes.map(|nodes| nodes.iter().any(|hint| Some(hint.name.as_str()) == node_name));
            let zone = node.and_then(|node| node.zone.as_ref());
            let zones = hints.and_then(|hints| hints.for_zones.as_ref()).filter(|zones| !zones.is_empty());
            entry.for_zone = zones.map(|zones| zones.iter().any(|hint| Some(&hint.name) == zone));
            entry.ready |= ready;
            entry.draining |= serving && terminating;
        }
    }
    found
}
