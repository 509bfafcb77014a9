//! Ingresses: by which host and path a request finds its endpoints, and with which certificate a server answers.
//!
//! Invariants
//!   I1  Of two Ingresses that claim the same host and path the older has it, then the first by name.
//!   I2  An exact host goes before a wildcard, a longer path before a shorter, an exact path before a prefix.
//!   I3  What matches no path of a host goes to the default backend of the oldest Ingress that names the host and has one,
//!       or nowhere. For hosts that none names, an Ingress for any host goes before those for some.
//! Checked by: ingress/tests.rs.
//!
//! Source: `networking/v1` IngressSpec; the rules of ingress-controller-conformance; `createServers` of ingress-nginx.

use std::cell::OnceCell;
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::net::IpAddr;

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::{HTTPIngressPath, Ingress, IngressBackend, IngressClass, IngressSpec};

use crate::node::Family;
use crate::observed::{self, Protocol, Targets};
use crate::ruleset::{listed, usable};

#[cfg(test)]
mod tests;

/// What classes name if their Ingresses are for this controller.
pub const CONTROLLER: &str = "keelson.io/ingress";
/// Endpoints of a namespace's Ingresses, each counted for every host and path that leads to it.
const WAYS_MAX: usize = 1 << 20;

/// Namespace and name.
pub type Place = (String, String);

/// Where requests are sent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Backend {
    /// The Service, for logs.
    pub service: Place,
    /// Its endpoints as they are now.
    pub endpoints: Vec<(IpAddr, u16)>,
    /// Whether they speak HTTP/2 without TLS.
    pub http2: bool,
    /// Its own among those of the routes, below [`Routes::backends`]: by it a server knows whose turn it is.
    pub number: usize,
}

#[derive(Debug, PartialEq, Eq)]
struct Path {
    /// Without a slash at its end, if it is a prefix.
    path: String,
    exact: bool,
    backend: Backend,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Host {
    /// The one that matches first is the best.
    paths: Vec<Path>,
    /// I3.
    fallback: Option<Backend>,
}

/// All that a server must know to answer a request.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Routes {
    /// By host, or by `*.` and what follows, or by nothing for any host.
    hosts: HashMap<String, Host>,
    /// Secrets with certificates, by host as above.
    certificates: HashMap<String, Place>,
    backends: usize,
    /// Ingresses that have no routes, as these would be too large.
    pub left_out: Vec<Place>,
}

/// The objects that routes are made of.
pub struct Objects<'a> {
    /// All Services, by place.
    pub services: BTreeMap<(&'a str, &'a str), &'a Service>,
    /// The slices of each.
    pub slices: BTreeMap<(&'a str, &'a str), Vec<&'a EndpointSlice>>,
    /// The same by their ports, for each family; sorted when a backend first names the Service.
    targets: BTreeMap<(&'a str, &'a str), OnceCell<[Targets<'a>; 2]>>,
}

impl<'a> Objects<'a> {
    /// Sorts them by Service.
    pub fn new(
        services: impl IntoIterator<Item = &'a Service>,
        slices: impl IntoIterator<Item = &'a EndpointSlice>,
    ) -> Self {
        let services = services.into_iter().map(|service| (observed::place(&service.metadata), service)).collect();
        let mut by_service: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for slice in slices {
            let service = slice.metadata.labels.as_ref().and_then(|labels| labels.get("kubernetes.io/service-name"));
            if let Some(service) = service {
                let place = (observed::place(&slice.metadata).0, service.as_str());
                by_service.entry(place).or_default().push(slice);
            }
        }
        let targets = by_service.keys().map(|place| (*place, OnceCell::new())).collect();
        Self { services, slices: by_service, targets }
    }

    /// About how many entries are made for an Ingress: endpoints for each host and path, a secret for each host.
    fn ways(&self, namespace: &str, spec: &IngressSpec) -> usize {
        let endpoints = |backend: &IngressBackend| {
            listed(backend.service.as_ref().and_then(|service| self.slices.get(&(namespace, service.name.as_str()))))
        };
        let rules = spec.rules.as_deref().unwrap_or_default();
        let paths = rules.iter().flat_map(|rule| &rule.http).flat_map(|http| &http.paths);
        let for_all = spec.tls.iter().flatten().filter(|tls| tls.hosts.as_ref().is_none_or(Vec::is_empty)).count();
        let of_a_host = spec.default_backend.as_ref().map_or(0, endpoints) + for_all;
        paths.map(|path| endpoints(&path.backend)).sum::<usize>() + rules.len() * of_a_host
    }

    /// The endpoints of a backend; one without any is there all the same, and answers that it is unavailable.
    fn backend(&self, namespace: &str, backend: &IngressBackend) -> Option<Backend> {
        let wanted = backend.service.as_ref()?;
        let mut found = Backend {
            service: (namespace.to_owned(), wanted.name.clone()),
            endpoints: Vec::new(),
            http2: false,
            number: 0,
        };
        let Some(service) = self.services.get(&(namespace, wanted.name.as_str())) else { return Some(found) };
        let port = wanted.port.as_ref()?;
        let mut ports = service.spec.iter().flat_map(|spec| spec.ports.iter().flatten());
        let port = ports.find(|candidate| match &port.name {
            Some(name) => candidate.name.as_ref() == Some(name),
            None => Some(candidate.port) == port.number,
        });
        let Some(port) = port else { return Some(found) };
        found.http2 = port.app_protocol.as_deref() == Some("kubernetes.io/h2c");
        let name = port.name.as_deref().unwrap_or_default();
        let of = |targets| usable(&observed::endpoints(name, Protocol::Tcp, targets, None), |_| true);
        let families = self.targets(observed::place(&service.metadata)).into_iter().flatten();
        // Both families lead to the same pods: one is enough.
        found.endpoints = families.map(of).find(|endpoints| !endpoints.is_empty()).unwrap_or_default();
        Some(found)
    }

    /// Of a Service, for each family; `None` if it has no slices.
    fn targets(&self, service: (&'a str, &'a str)) -> Option<&[Targets<'a>; 2]> {
        let slices = self.slices.get(&service)?;
        let of = |family: Family| {
            observed::targets(slices.iter().copied().filter(|slice| slice.address_type == family.name()))
        };
        Some(self.targets.get(&service)?.get_or_init(|| Family::ALL.map(of)))
    }
}

/// Whether an Ingress is for this controller.
fn is_ours(ingress: &Ingress, classes: &[&str]) -> bool {
    let annotation = ingress.metadata.annotations.as_ref().and_then(|all| all.get("kubernetes.io/ingress.class"));
    let class = ingress.spec.as_ref().and_then(|spec| spec.ingress_class_name.as_ref()).or(annotation);
    class.is_some_and(|class| classes.contains(&class.as_str()))
}

/// The Ingresses of this controller's classes, the oldest first (I1).
pub fn ours<'a>(
    classes: impl IntoIterator<Item = &'a IngressClass>,
    ingresses: impl IntoIterator<Item = &'a Ingress>,
) -> Vec<&'a Ingress> {
    let is_one =
        |class: &&IngressClass| class.spec.as_ref().and_then(|spec| spec.controller.as_deref()) == Some(CONTROLLER);
    let classes: Vec<&str> =
        classes.into_iter().filter(is_one).map(|class| observed::place(&class.metadata).1).collect();
    let mut ingresses: Vec<&Ingress> = ingresses.into_iter().filter(|ingress| is_ours(ingress, &classes)).collect();
    ingresses.sort_by_key(|ingress| {
        (ingress.metadata.creation_timestamp.as_ref().map(|time| time.0), observed::place(&ingress.metadata))
    });
    ingresses
}

/// The routes of some Ingresses, the more important first.
pub fn build(ingresses: &[&Ingress], objects: &Objects<'_>) -> Routes {
    let mut routes = Routes::default();
    let (mut oldest, mut taken) = (None, HashMap::<&str, usize>::new());
    for ingress in ingresses {
        let Some(spec) = &ingress.spec else { continue };
        let (namespace, name) = observed::place(&ingress.metadata);
        let (ways, taken) = (objects.ways(namespace, spec), taken.entry(namespace).or_default());
        if *taken + ways > WAYS_MAX {
            routes.left_out.push((namespace.to_owned(), name.to_owned()));
            continue;
        }
        *taken += ways;
        let fallback = spec.default_backend.as_ref().and_then(|backend| objects.backend(namespace, backend));
        if spec.rules.iter().flatten().next().is_none() {
            routes.host("").fall_back_on(fallback.as_ref());
        }
        for rule in spec.rules.iter().flatten() {
            let host = routes.host(rule.host.as_deref().unwrap_or_default());
            host.fall_back_on(fallback.as_ref());
            for path in rule.http.iter().flat_map(|http| &http.paths) {
                host.paths.extend(objects.backend(namespace, &path.backend).map(|backend| read(path, backend)));
            }
        }
        oldest = oldest.or(fallback);
        for tls in spec.tls.iter().flatten() {
            let Some(secret) = &tls.secret_name else { continue };
            let named = tls.hosts.iter().flatten().map(|host| host.to_lowercase());
            // Without hosts it is for all that the rules name.
            let of_rules =
                spec.rules.iter().flatten().map(|rule| rule.host.as_deref().unwrap_or_default().to_lowercase());
            let hosts: Vec<String> =
                if tls.hosts.iter().flatten().next().is_some() { named.collect() } else { of_rules.collect() };
            for host in hosts {
                routes.certificates.entry(host).or_insert_with(|| (namespace.to_owned(), secret.clone()));
            }
        }
    }
    routes.host("").fall_back_on(oldest.as_ref());
    routes.put_in_order();
    routes
}

fn read(path: &HTTPIngressPath, backend: Backend) -> Path {
    let exact = path.path_type == "Exact";
    let text = path.path.as_deref().unwrap_or("/");
    Path { path: if exact { text } else { text.trim_end_matches('/') }.to_owned(), exact, backend }
}

impl Host {
    /// The first that is offered stays.
    fn fall_back_on(&mut self, backend: Option<&Backend>) {
        if self.fallback.is_none() {
            self.fallback = backend.cloned();
        }
    }
}

impl Path {
    /// Prefixes are compared part by part: `/a/b` is one of `/a/b/c`, not of `/a/bc`.
    fn matches(&self, path: &str) -> bool {
        if self.exact {
            return path == self.path;
        }
        path.strip_prefix(self.path.as_str()).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }
}

/// What a map holds for a host: under its name, under a wildcard for its first label, under nothing.
fn of_host<'a, T>(map: &'a HashMap<String, T>, host: &str) -> Option<&'a T> {
    let wildcard = host.split_once('.').map(|(_, rest)| format!("*.{rest}"));
    map.get(host).or_else(|| map.get(&wildcard?)).or_else(|| map.get(""))
}

/// Whether a path has `.` or `..` for a part, however that is written.
///
/// `/public/../admin` has the prefix `/public`, and is `/admin` to an endpoint. Endpoints differ in what they decode first and
/// take for a slash, so no resolved form is right for all. Clients resolve such parts before they ask: RFC 3986 section 5.2.
pub fn has_dot_segment(path: &str) -> bool {
    // To servlets, parameters follow a semicolon.
    let is_dots =
        |part: &str| matches!(part.as_bytes(), [b'.'] | [b'.', b'.'] | [b'.', b';', ..] | [b'.', b'.', b';', ..]);
    let has = |path: &str| path.split(['/', '\\']).any(is_dots);
    if !path.contains('%') {
        return has(path);
    }
    has(&path.to_ascii_lowercase().replace("%2e", ".").replace("%2f", "/").replace("%5c", "/"))
}

impl Routes {
    /// Where a request goes; `host` may have a port, `path` is without a query.
    pub fn find(&self, host: &str, path: &str) -> Option<&Backend> {
        let host = host.rsplit_once(':').map_or(host, |(name, _)| name).trim_end_matches('.').to_lowercase();
        let Host { paths, fallback } = of_host(&self.hosts, &host)?;
        paths.iter().find(|candidate| candidate.matches(path)).map(|path| &path.backend).or(fallback.as_ref())
    }

    /// The secret with the certificate for a host.
    pub fn certificate(&self, host: &str) -> Option<&Place> {
        of_host(&self.certificates, &host.to_lowercase())
    }

    /// All secrets that hold certificates.
    pub fn secrets(&self) -> impl Iterator<Item = &Place> {
        self.certificates.values()
    }

    /// How many backends there are.
    pub fn backends(&self) -> usize {
        self.backends
    }

    /// Sorts paths (I2) and numbers backends, by the names of hosts: the same objects give equal routes.
    fn put_in_order(&mut self) {
        let hosts: BTreeMap<_, _> = self.hosts.iter_mut().collect();
        for Host { paths, fallback } in hosts.into_values() {
            // Stable: of equal ones the first stays (I1).
            paths.sort_by_cached_key(|path| (Reverse(path.path.len()), !path.exact, path.path.clone()));
            paths.dedup_by(|later, first| (later.exact, &later.path) == (first.exact, &first.path));
            for backend in paths.iter_mut().map(|path| &mut path.backend).chain(fallback) {
                backend.number = self.backends;
                self.backends += 1;
            }
        }
    }

    fn host(&mut self, name: &str) -> &mut Host {
        self.hosts.entry(name.to_lowercase()).or_default()
    }
}
