//! What one Service publishes, made of what it and its slices say.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use hickory_proto::rr::Name;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;

/// Pairs of a port and a host that a headless Service publishes. All are made anew when a slice changes, while no name is answered.
const SERVERS_MAX: usize = 100_000;
/// Addresses that it publishes, for the same reason.
const ADDRESSES_MAX: usize = 100_000;

/// A port's label and its protocol's: `_http`, `_tcp`; `None` if it has no name.
type PortLabels = Option<(String, String)>;

/// What a Service says of its names.
#[derive(Debug, PartialEq)]
pub(super) enum ServiceFacts {
    /// It stands for a name elsewhere; `None` if that isn't a name.
    Alias(Option<Name>),
    /// Its endpoints are called directly.
    Headless,
    /// It has addresses of its own, and ports.
    Addresses(Vec<IpAddr>, Vec<(PortLabels, u16)>),
}

/// What a slice says of them.
#[derive(Debug, PartialEq)]
pub(super) struct SliceFacts {
    ports: Vec<(PortLabels, u16)>,
    /// Ready endpoints by the names of their hosts.
    endpoints: Vec<(String, Vec<IpAddr>)>,
}

/// Names below a Service's own, and what is found there.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Published {
    /// Where the Service's name leads instead.
    pub(super) alias: Option<Name>,
    /// Of the Service's name.
    pub(super) addresses: Vec<IpAddr>,
    /// Of each endpoint of a headless Service.
    pub(super) hosts: BTreeMap<String, Vec<IpAddr>>,
    /// Numbers of each port, with the host that has it.
    pub(super) ports: BTreeMap<PortLabels, BTreeSet<(u16, Option<String>)>>,
    /// Whether a bound has left something out.
    pub(super) is_cut: bool,
}

fn labels(name: Option<&str>, protocol: Option<&str>) -> PortLabels {
    let name = name.filter(|name| !name.is_empty())?;
    Some((format!("_{}", name.to_lowercase()), format!("_{}", protocol.unwrap_or("TCP").to_lowercase())))
}

fn number(port: i32) -> Option<u16> {
    u16::try_from(port).ok().filter(|port| *port != 0)
}

impl ServiceFacts {
    pub(super) fn read(service: &Service) -> Self {
        let Some(spec) = &service.spec else { return Self::Addresses(Vec::new(), Vec::new()) };
        if spec.type_.as_deref() == Some("ExternalName") {
            let name = spec.external_name.as_deref().and_then(|name| Name::from_ascii(name).ok());
            return Self::Alias(name.map(|mut name| {
                name.set_fqdn(true);
                name
            }));
        }
        if spec.cluster_ip.as_deref() == Some("None") {
            return Self::Headless;
        }
        let texts = spec.cluster_ips.iter().flatten().chain(&spec.cluster_ip);
        let addresses: BTreeSet<IpAddr> = texts.filter_map(|text| text.parse().ok()).collect();
        let ports = spec
            .ports
            .iter()
            .flatten()
            .filter_map(|port| Some((labels(port.name.as_deref(), port.protocol.as_deref()), number(port.port)?)));
        Self::Addresses(addresses.into_iter().collect(), ports.collect())
    }
}

impl SliceFacts {
    pub(super) fn read(slice: &EndpointSlice) -> Self {
        let ports = slice
            .ports
            .iter()
            .flatten()
            .filter_map(|port| Some((labels(port.name.as_deref(), port.protocol.as_deref()), number(port.port?)?)));
        let ready = slice.endpoints.iter().flatten().filter(|endpoint| {
            let conditions = endpoint.conditions.as_ref();
            conditions.and_then(|conditions| conditions.ready).unwrap_or(true)
        });
        let endpoints = ready.filter_map(|endpoint| {
            let addresses: Vec<IpAddr> = endpoint.addresses.iter().filter_map(|text| text.parse().ok()).collect();
            // An endpoint without a name of its own is known by its address.
            let host = endpoint.hostname.clone().filter(|name| !name.is_empty());
            let host = host.or_else(|| addresses.first().map(|a| a.to_string().replace(['.', ':'], "-")))?;
            Some((host.to_lowercase(), addresses))
        });
        Self { ports: ports.collect(), endpoints: endpoints.collect() }
    }

    /// The addresses of the ready endpoints that have this name.
    pub(super) fn addresses_of(&self, host: &str) -> impl Iterator<Item = IpAddr> {
        self.endpoints.iter().filter(move |(name, _)| name == host).flat_map(|(_, addresses)| addresses).copied()
    }
}

impl Published {
    pub(super) fn of<'a>(service: Option<&ServiceFacts>, slices: impl Iterator<Item = &'a SliceFacts>) -> Self {
        let mut published = Self::default();
        match service {
            None => {}
            Some(ServiceFacts::Alias(target)) => published.alias.clone_from(target),
            Some(ServiceFacts::Addresses(addresses, ports)) => {
                published.addresses.clone_from(addresses);
                for (labels, number) in ports {
                    published.ports.entry(labels.clone()).or_default().insert((*number, None));
                }
            }
            Some(ServiceFacts::Headless) => {
                let (mut addresses, mut servers) = (0, 0);
                for slice in slices {
                    addresses += slice.endpoints.iter().map(|(_, of)| of.len()).sum::<usize>();
                    if addresses > ADDRESSES_MAX {
                        break;
                    }
                    servers += slice.ports.len() * slice.endpoints.len();
                    published.add(slice, if servers <= SERVERS_MAX { &slice.ports } else { &[] });
                }
                published.is_cut = addresses > ADDRESSES_MAX || servers > SERVERS_MAX;
                published.put_in_order();
            }
        }
        published
    }

    fn add(&mut self, slice: &SliceFacts, ports: &[(PortLabels, u16)]) {
        for (host, addresses) in &slice.endpoints {
            self.hosts.entry(host.clone()).or_default().extend(addresses);
            self.addresses.extend(addresses);
            for (labels, number) in ports {
                self.ports.entry(labels.clone()).or_default().insert((*number, Some(host.clone())));
            }
        }
    }

    /// Sorts addresses, and keeps each once: slices may repeat an endpoint while it moves between them.
    fn put_in_order(&mut self) {
        for list in self.hosts.values_mut().chain([&mut self.addresses]) {
            list.sort_unstable();
            list.dedup();
        }
    }

    /// Whether the Service's name exists; a headless one without ready endpoints has none.
    pub(super) fn is_name(&self) -> bool {
        self.alias.is_some() || !self.addresses.is_empty()
    }

    /// Each address that has a name, and the host's if it is an endpoint's.
    pub(super) fn named_addresses(&self) -> impl Iterator<Item = (IpAddr, Option<&str>)> {
        let own = self.addresses.iter().filter(|_| self.hosts.is_empty()).map(|address| (*address, None));
        let hosts = self.hosts.iter();
        own.chain(hosts.flat_map(|(host, of)| of.iter().map(move |address| (*address, Some(host.as_str())))))
    }
}
