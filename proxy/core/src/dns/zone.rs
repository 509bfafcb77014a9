//! The zone: every name that Services and their endpoints have.
//!
//! Problem. Names depend on a Service and on all of its slices, which come and go one by one, in any order.
//! Idea.    What objects say is kept by Service. A change makes anew what that Service publishes, and nothing else.
//!
//! Invariants
//!   Z1  `published` is what the Service and its slices, as they were last heard, say together.
//!   Z2  `reverse` holds an address for a Service as long as `published` does.
//!   Z3  The same objects give the same zone, in whatever order they come.
//! Checked by: zone/tests.rs.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use hickory_proto::ProtoError;
use hickory_proto::rr::rdata::{A, AAAA, CNAME, NS, PTR, SOA, SRV, TXT};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;

use crate::observed::place;

mod published;

use published::{Published, ServiceFacts, SliceFacts};

#[cfg(test)]
pub(crate) mod tests;

/// Seconds for which clients may remember an answer: as long as an endpoint that is gone may still be called.
const TTL_SECONDS: u32 = 5;
/// Of the specification that this follows.
const SCHEMA_VERSION: &str = "1.1.0";
/// Aliases that are followed within the zone: Services that name each other in a circle have no address.
const ALIASES_MAX: usize = 8;
/// Addresses that are told of one name of endpoints below a Service with an address of its own.
const SEARCHED_MAX: usize = 1000;
/// TCP, UDP and SCTP: so many ports may have one number.
const PROTOCOLS: usize = 3;

/// What is known of a Service.
#[derive(Debug, Default)]
struct Entry {
    service: Option<ServiceFacts>,
    /// By the slice's name.
    slices: BTreeMap<String, SliceFacts>,
    /// Z1.
    published: Published,
}

/// All names below the cluster's domain, and addresses that have one.
#[derive(Debug)]
pub struct Zone {
    domain: Name,
    /// By namespace, then by name.
    namespaces: HashMap<String, HashMap<String, Entry>>,
    /// The Service of each slice, by namespace and the slice's name.
    slices: HashMap<(String, String), String>,
    /// Z2: namespace, Service and, of an endpoint, host.
    reverse: HashMap<IpAddr, BTreeSet<(String, String, Option<String>)>>,
    /// Services that have come to have more records than are published, since that was last asked.
    cut: BTreeSet<(String, String)>,
}

/// Which of a name's records are wanted, if it has more than a reply can hold: a Service may have 100,000, and a question costs nothing.
#[derive(Debug, Clone, Copy)]
pub struct Wanted {
    /// So many of the answer's, and as many of those that go with it.
    pub most: usize,
    /// Addresses from this one on, and around.
    pub from: usize,
}

/// What the zone has for a question.
#[derive(Debug, Clone, PartialEq)]
pub enum Found {
    /// Records that answer it, and such that the client will ask for next.
    Records(Vec<Record>, Vec<Record>),
    /// These aliases lead to a name outside the zone.
    Alias(Vec<Record>, Name),
    /// The name has no record of that type.
    NoData,
    /// There is no such name.
    NoName,
    /// The zone isn't asked about that.
    Elsewhere,
}

impl Entry {
    /// The addresses of an endpoint, by its name.
    ///
    /// Below a Service with an address of its own such names are seldom asked for, so they are searched, not kept.
    /// Source: `findServices` in CoreDNS's `plugin/kubernetes`; the specification has them for headless Services only.
    fn addresses_of(&self, host: &str) -> Cow<'_, [IpAddr]> {
        if !matches!(self.service, Some(ServiceFacts::Addresses(..))) {
            return self.published.hosts.get(host).map(Cow::from).unwrap_or_default();
        }
        let addresses = self.slices.values().flat_map(|slice| slice.addresses_of(host)).take(SEARCHED_MAX);
        BTreeSet::from_iter(addresses).into_iter().collect()
    }
}

impl Wanted {
    /// Those of a type among sorted addresses.
    fn among(self, all: &[IpAddr], kind: RecordType) -> impl Iterator<Item = IpAddr> {
        let (v4, v6) = all.split_at(all.partition_point(IpAddr::is_ipv4));
        let all = match kind {
            RecordType::A => v4,
            RecordType::AAAA => v6,
            _ => all,
        };
        let (before, behind) = all.split_at(if all.len() > self.most { self.from % all.len() } else { 0 });
        behind.iter().chain(before).take(self.most).copied()
    }
}

impl Zone {
    /// A zone without Services below a domain such as `cluster.local`.
    ///
    /// # Errors
    /// [`ProtoError`] if that isn't a domain.
    pub fn new(domain: &str) -> Result<Self, ProtoError> {
        let mut domain = Name::from_ascii(domain)?.to_lowercase();
        domain.set_fqdn(true);
        Ok(Self::below(domain))
    }

    fn below(domain: Name) -> Self {
        let (namespaces, slices, reverse, cut) = Default::default();
        Self { domain, namespaces, slices, reverse, cut }
    }

    /// A zone without Services below the same domain.
    #[must_use]
    pub fn emptied(&self) -> Self {
        Self::below(self.domain.clone())
    }

    /// Namespace and name of each Service that has come to have more records than are published, since the last call.
    pub fn take_cut(&mut self) -> BTreeSet<(String, String)> {
        std::mem::take(&mut self.cut)
    }

    /// Whether that is the address of the Service that answers for names.
    pub fn is_served_at(&self, address: IpAddr) -> bool {
        let (namespace, name) = crate::node::DNS_SERVICE;
        let is_it =
            |owner: &(String, String, Option<String>)| (owner.0.as_str(), owner.1.as_str()) == (namespace, name);
        self.reverse.get(&address).is_some_and(|owners| owners.iter().any(is_it))
    }

    /// Takes in a Service as it is now. O(its endpoints).
    pub fn set_service(&mut self, service: &Service) {
        let facts = ServiceFacts::read(service);
        let (namespace, name) = place(&service.metadata);
        self.change(namespace, name, |entry| entry.service = Some(facts));
    }

    /// Takes in that a Service is gone.
    pub fn remove_service(&mut self, service: &Service) {
        let (namespace, name) = place(&service.metadata);
        self.change(namespace, name, |entry| entry.service = None);
    }

    /// Takes in a slice as it is now. O(its Service's endpoints).
    pub fn set_slice(&mut self, slice: &EndpointSlice) {
        let (namespace, name) = place(&slice.metadata);
        let service = slice.metadata.labels.as_ref().and_then(|labels| labels.get("kubernetes.io/service-name"));
        let key = (namespace.to_owned(), name.to_owned());
        if self.slices.get(&key) != service {
            self.remove_slice(slice);
        }
        let Some(service) = service else { return };
        let facts = SliceFacts::read(slice);
        self.change(namespace, service, |entry| {
            entry.slices.insert(name.to_owned(), facts);
        });
        self.slices.insert(key, service.clone());
    }

    /// Takes in that a slice is gone.
    pub fn remove_slice(&mut self, slice: &EndpointSlice) {
        let (namespace, name) = place(&slice.metadata);
        if let Some(service) = self.slices.remove(&(namespace.to_owned(), name.to_owned())) {
            self.change(namespace, &service, |entry| {
                entry.slices.remove(name);
            });
        }
    }

    fn change(&mut self, namespace: &str, name: &str, change: impl FnOnce(&mut Entry)) {
        let entries = self.namespaces.entry(namespace.to_owned()).or_default();
        let entry = entries.entry(name.to_owned()).or_default();
        change(entry);
        let now = Published::of(entry.service.as_ref(), entry.slices.values());
        let before = std::mem::replace(&mut entry.published, now);
        if entry.published.is_cut && !before.is_cut {
            self.cut.insert((namespace.to_owned(), name.to_owned()));
        }
        let owned = |host: Option<&str>| (namespace.to_owned(), name.to_owned(), host.map(str::to_owned));
        for (address, host) in before.named_addresses() {
            if let Some(names) = self.reverse.get_mut(&address) {
                names.remove(&owned(host));
                if names.is_empty() {
                    self.reverse.remove(&address);
                }
            }
        }
        for (address, host) in entry.published.named_addresses() {
            self.reverse.entry(address).or_default().insert(owned(host));
        }
        if entry.service.is_none() && entry.slices.is_empty() {
            entries.remove(name);
            if entries.is_empty() {
                self.namespaces.remove(namespace);
            }
        }
    }

    /// What the zone has for a name and a type. O(records found); for an endpoint of a Service that isn't headless,
    /// O(its endpoints).
    pub fn find(&self, name: &Name, kind: RecordType, wanted: Wanted) -> Found {
        let mut aliases = Vec::new();
        let mut name = name.clone();
        for _ in 0..ALIASES_MAX {
            let found = self.find_once(&name, kind, wanted);
            let Found::Alias(records, target) = found else {
                return match found {
                    // Only the first name is the client's own.
                    _ if aliases.is_empty() => found,
                    Found::Elsewhere => Found::Alias(aliases, name),
                    Found::Records(records, more) => Found::Records([aliases, records].concat(), more),
                    Found::NoData | Found::NoName | Found::Alias(..) => Found::Records(aliases, Vec::new()),
                };
            };
            aliases.extend(records);
            name = target;
            if kind == RecordType::CNAME {
                break;
            }
        }
        Found::Records(aliases, Vec::new())
    }

    fn find_once(&self, name: &Name, kind: RecordType, wanted: Wanted) -> Found {
        let lower = name.to_lowercase();
        if !self.domain.zone_of(&lower) {
            return if kind == RecordType::PTR { self.names_of(name, &lower, wanted.most) } else { Found::Elsewhere };
        }
        let below = usize::from(lower.num_labels()) - usize::from(self.domain.num_labels());
        let labels: Option<Vec<&str>> = lower.iter().take(below).map(|label| std::str::from_utf8(label).ok()).collect();
        let Some(labels) = labels else { return Found::NoName };
        let records = |data: Vec<RData>| records(name, data, kind);
        match labels.as_slice() {
            [] => match kind {
                RecordType::NS => records(self.server().map(NS).map(RData::NS).into_iter().collect()),
                RecordType::SOA => records(self.authority().into_iter().map(|record| record.data).collect()),
                _ => Found::NoData,
            },
            ["dns-version"] => records(version().map(RData::TXT).into_iter().collect()),
            ["svc" | "pod"] => Found::NoData,
            [namespace, "svc"] => match self.namespaces.get(*namespace) {
                Some(entries) if entries.values().any(|entry| entry.published.is_name()) => Found::NoData,
                _ => Found::NoName,
            },
            [_, "pod"] => Found::NoData,
            [address, _, "pod"] => dashed(address).map_or(Found::NoName, |address| records(vec![data_of(address)])),
            [rest @ .., service, namespace, "svc"] => {
                let entry = self.namespaces.get(*namespace).and_then(|entries| entries.get(*service));
                let Some(entry) = entry.filter(|entry| entry.published.is_name()) else { return Found::NoName };
                self.of_service(name, (kind, wanted), rest, (service, namespace), entry)
            }
            _ => Found::NoName,
        }
    }

    /// What a Service has below its own name, or, without `rest`, at it.
    fn of_service(
        &self,
        name: &Name,
        (kind, wanted): (RecordType, Wanted),
        rest: &[&str],
        (service, namespace): (&str, &str),
        entry: &Entry,
    ) -> Found {
        let published = &entry.published;
        let addresses = |of: &[IpAddr]| records(name, wanted.among(of, kind).map(data_of).collect(), kind);
        let servers = |places| self.servers(name, (service, namespace), published, places, wanted.most);
        match rest {
            [] => match &published.alias {
                Some(target) => Found::Alias(
                    vec![Record::from_rdata(name.clone(), TTL_SECONDS, RData::CNAME(CNAME(target.clone())))],
                    target.clone(),
                ),
                // Source: `findServices` in CoreDNS's `plugin/kubernetes`; the specification doesn't have it.
                None if kind == RecordType::SRV => {
                    servers(published.ports.values().flatten().take(wanted.most.saturating_mul(PROTOCOLS)).collect())
                }
                None => addresses(&published.addresses),
            },
            [protocol] if protocol.starts_with('_') => {
                if published.ports.keys().flatten().any(|(_, p)| p == protocol) {
                    Found::NoData
                } else {
                    Found::NoName
                }
            }
            [host] => match entry.addresses_of(host).as_ref() {
                [] => Found::NoName,
                of => addresses(of),
            },
            [port, protocol] => {
                let places = published.ports.get(&Some(((*port).to_owned(), (*protocol).to_owned())));
                let Some(places) = places else { return Found::NoName };
                if kind == RecordType::SRV { servers(places.iter().take(wanted.most).collect()) } else { Found::NoData }
            }
            _ => Found::NoName,
        }
    }

    /// A record for each port and host, and the addresses of each host once.
    fn servers(
        &self,
        name: &Name,
        (service, namespace): (&str, &str),
        published: &Published,
        places: BTreeSet<&(u16, Option<String>)>,
        most: usize,
    ) -> Found {
        let (mut found, mut more, mut told) = (Vec::new(), Vec::new(), BTreeSet::new());
        for (number, host) in places.into_iter().take(most) {
            let Some(target) = self.name_of(namespace, service, host.as_deref()) else { continue };
            if told.insert(host) {
                let of = host.as_ref().map_or(Some(&published.addresses), |host| published.hosts.get(host));
                let record = |address: &IpAddr| Record::from_rdata(target.clone(), TTL_SECONDS, data_of(*address));
                more.extend(of.into_iter().flatten().take(most - more.len()).map(record));
            }
            let data = RData::SRV(SRV::new(0, 100, *number, target));
            found.push(Record::from_rdata(name.clone(), TTL_SECONDS, data));
        }
        if found.is_empty() { Found::NoData } else { Found::Records(found, more) }
    }

    /// Whose address that is; addresses that aren't of this cluster are others' matter.
    fn names_of(&self, name: &Name, lower: &Name, most: usize) -> Found {
        let Ok(net) = lower.parse_arpa_name() else { return Found::Elsewhere };
        let owners = Some(net).filter(|net| net.prefix_len() == net.max_prefix_len());
        let Some(owners) = owners.and_then(|net| self.reverse.get(&net.addr())) else { return Found::Elsewhere };
        let names = owners.iter().take(most).filter_map(|(n, s, host)| self.name_of(n, s, host.as_deref()));
        records(name, names.map(PTR).map(RData::PTR).collect(), RecordType::PTR)
    }

    /// `HOST.SERVICE.NAMESPACE.svc.DOMAIN`, or the same without a host.
    fn name_of(&self, namespace: &str, service: &str, host: Option<&str>) -> Option<Name> {
        let labels = host.into_iter().chain([service, namespace, "svc"]);
        Name::from_labels(labels.map(str::as_bytes)).and_then(|name| name.append_domain(&self.domain)).ok()
    }

    fn server(&self) -> Option<Name> {
        let (namespace, service) = crate::node::DNS_SERVICE;
        self.name_of(namespace, service, None)
    }

    /// The record that goes with negative answers and says for how long they hold.
    pub fn authority(&self) -> Option<Record> {
        let mail = Name::from_ascii("hostmaster").and_then(|name| name.append_domain(&self.domain)).ok()?;
        let soa = SOA::new(self.server()?, mail, 1, 7200, 1800, 86_400, TTL_SECONDS);
        Some(Record::from_rdata(self.domain.clone(), TTL_SECONDS, RData::SOA(soa)))
    }
}

fn version() -> Option<TXT> {
    TXT::try_new([SCHEMA_VERSION.as_bytes()].into_iter()).ok()
}

/// The records of one type; a name whose records are all of others has no data.
fn records(name: &Name, data: Vec<RData>, kind: RecordType) -> Found {
    let fits = |data: &RData| kind == RecordType::ANY || data.record_type() == kind;
    let found = data.into_iter().filter(fits).map(|data| Record::from_rdata(name.clone(), TTL_SECONDS, data));
    let found: Vec<Record> = found.collect();
    if found.is_empty() { Found::NoData } else { Found::Records(found, Vec::new()) }
}

fn data_of(address: IpAddr) -> RData {
    match address {
        IpAddr::V4(address) => RData::A(A(address)),
        IpAddr::V6(address) => RData::AAAA(AAAA(address)),
    }
}

/// `10-244-0-7` or `fd00--7`.
fn dashed(text: &str) -> Option<IpAddr> {
    let v4 = text.replace('-', ".").parse::<Ipv4Addr>().map(IpAddr::V4);
    v4.or_else(|_| text.replace('-', ":").parse::<Ipv6Addr>().map(IpAddr::V6)).ok()
}
