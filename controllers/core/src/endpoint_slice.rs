//! EndpointSlices: the addresses behind each Service.
//!
//! Invariants
//!   E1  Each ready pod that a Service selects is in exactly one slice per port mapping and family of the Service's addresses.
//!   E2  A slice holds at most [`ENDPOINTS_MAX`] endpoints.
//!   E3  Endpoints that didn't change stay in their slice, so that a change is one small write.
//!   E4  A slice that is left over takes the place of a new one, or goes once that is there: a change of ports leaves no gap.
//! Who keeps a Service's addresses himself writes Endpoints, which are copied into slices.
//! Source: KEP-752; `staging/src/k8s.io/endpointslice/reconciler.go`, `pkg/controller/endpointslicemirroring`.

mod hints;

use std::collections::BTreeMap;
use std::sync::Arc;

use api::cidr::Family;
use k8s_openapi::api::core::v1::{EndpointAddress, Endpoints, Node, Pod, Service, ServicePort};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use serde_json::{Value, json};

pub use self::hints::weighs_zones;
use crate::endpoints;
use crate::families::{address_of, of_service};
use crate::owner::{controlled_by, is_controlled_by, is_deleting};
use crate::write::{Propagation, Target, Write, json};

/// Endpoints in one slice.
pub const ENDPOINTS_MAX: usize = 100;
/// About the labels and ports of the slices that one reconcile writes, as JSON. They are trees all at once, and each repeats the Service's.
/// Their echoes bring the next reconcile.
const BURST_BYTES_MAX: usize = 1 << 20;
/// The label of a slice that names its Service.
pub const SERVICE_NAME: &str = "kubernetes.io/service-name";
const MANAGED_BY: &str = "endpointslice.kubernetes.io/managed-by";
/// The name under which this controller's slices are known, as upstream's.
const MANAGER: &str = "endpointslice-controller.k8s.io";
/// And those that are copies.
const MIRROR: &str = "endpointslicemirroring-controller.k8s.io";
/// The label of Endpoints that nobody copies.
const SKIP_MIRROR: &str = "endpointslice.kubernetes.io/skip-mirror";

/// What the controller sees of a Service.
#[derive(Debug, Clone, Default)]
pub struct Observed {
    /// The Service itself.
    pub service: Arc<Service>,
    /// Pods of its namespace: all that it selects, and maybe others.
    pub pods: Vec<Arc<Pod>>,
    /// Slices of its namespace: all that are its own, and maybe others.
    pub slices: Vec<Arc<EndpointSlice>>,
    /// The Endpoints of its name.
    pub endpoints: Option<Arc<Endpoints>>,
    /// The nodes of these pods by name, or all if it [`weighs_zones`].
    pub nodes: BTreeMap<String, Arc<Node>>,
}

/// A family of addresses, and ports as resolved for one pod, in JSON: the key by which pods share slices.
type Group = (Family, String);
/// Endpoints by their [`identity`], by what they have in common.
type Wanted = BTreeMap<Group, BTreeMap<String, Value>>;

/// Decides what to write for a Service's slices.
pub fn reconcile(observed: &Observed) -> Vec<Write> {
    let service = &observed.service;
    let Some(spec) = &service.spec else { return Vec::new() };
    let selector = spec.selector.as_ref().filter(|s| !s.is_empty());
    let own = |slice: &&Arc<EndpointSlice>| {
        let labels = slice.metadata.labels.as_ref();
        labels.and_then(|l| l.get(SERVICE_NAME)) == service.metadata.name.as_ref()
            && matches!(manager(slice), MANAGER | MIRROR)
            && !is_deleting(&slice.metadata)
    };
    let existing: Vec<&Arc<EndpointSlice>> = observed.slices.iter().filter(own).collect();
    let is_served = !is_deleting(&service.metadata) && spec.type_.as_deref() != Some("ExternalName");
    let (wanted, by) = match selector {
        _ if !is_served => (Wanted::new(), MANAGER),
        Some(selector) => (of_pods(observed, selector), MANAGER),
        // A Service without selector has endpoints that somebody else manages.
        None => (observed.endpoints.as_deref().map(copied).unwrap_or_default(), MIRROR),
    };
    let (own, others): (Vec<_>, Vec<_>) = existing.into_iter().partition(|slice| manager(slice) == by);
    place((service, by), wanted, &own, others)
}

fn manager(slice: &EndpointSlice) -> &str {
    slice.metadata.labels.as_ref().and_then(|labels| labels.get(MANAGED_BY)).map_or("", String::as_str)
}

fn of_pods(observed: &Observed, selector: &BTreeMap<String, String>) -> Wanted {
    let (service, mut wanted) = (&observed.service, Wanted::new());
    for family in of_service(service) {
        let pods = observed.pods.iter().filter(|pod| selected(selector, pod));
        for (ports, endpoints) in
            by_ports(service, pods.filter_map(|pod| Some((&**pod, endpoint(service, pod, family)?))))
        {
            wanted.insert((family, ports), endpoints.into_iter().map(|one| (identity(&one), one)).collect());
        }
        let groups = wanted.iter_mut().filter(|((of, _), _)| *of == family);
        hints::add(observed, groups.flat_map(|(_, group)| group.values_mut()).collect());
        if !wanted.keys().any(|(of, _)| *of == family) {
            // An empty slice tells that the Service is known and has nobody.
            wanted.entry((family, ports_without_pods(service).to_string())).or_default();
        }
    }
    wanted
}

/// What somebody wrote into Endpoints himself, or what was left there when the Service lost its selector.
fn copied(endpoints: &Endpoints) -> Wanted {
    let mut wanted = Wanted::new();
    let labels = endpoints.metadata.labels.as_ref();
    if labels.and_then(|labels| labels.get(SKIP_MIRROR)).is_some_and(|skip| skip == "true") {
        return wanted;
    }
    for subset in endpoints.subsets.iter().flatten() {
        let port = |port: &k8s_openapi::api::core::v1::EndpointPort| {
            let named = ServicePort {
                name: port.name.clone(),
                protocol: port.protocol.clone(),
                app_protocol: port.app_protocol.clone(),
                ..ServicePort::default()
            };
            port_entry(&named, Some(port.port))
        };
        let ports = Value::from_iter(subset.ports.iter().flatten().map(port)).to_string();
        if subset.addresses.iter().chain(&subset.not_ready_addresses).all(Vec::is_empty) {
            wanted.entry((Family::V4, ports.clone())).or_default();
        }
        let mut by_family: BTreeMap<Family, Vec<(String, Value)>> = BTreeMap::new();
        for (ready, list) in [(true, &subset.addresses), (false, &subset.not_ready_addresses)] {
            let entry = |address: &EndpointAddress| {
                let mut endpoint = json!({"addresses": [address.ip], "conditions": {"ready": ready}});
                let facts = [
                    ("hostname", json!(address.hostname)),
                    ("nodeName", json!(address.node_name)),
                    ("targetRef", json!(address.target_ref)),
                ];
                facts.into_iter().filter(|(_, fact)| !fact.is_null()).for_each(|(name, fact)| endpoint[name] = fact);
                (identity(&endpoint), endpoint)
            };
            for address in list.iter().flatten().take(endpoints::ADDRESSES_MAX) {
                let Ok(ip) = address.ip.parse() else { continue };
                by_family.entry(Family::of(ip)).or_default().push(entry(address));
            }
        }
        by_family.into_iter().for_each(|(family, all)| wanted.entry((family, ports.clone())).or_default().extend(all));
    }
    wanted
}

pub(crate) fn selected(selector: &BTreeMap<String, String>, pod: &Pod) -> bool {
    selector.iter().all(|(k, v)| pod.metadata.labels.as_ref().and_then(|l| l.get(k)) == Some(v))
}

/// What tells an endpoint from others. The address doesn't: pods on a node's network share it.
fn identity(endpoint: &Value) -> String {
    [&endpoint["addresses"][0], &endpoint["targetRef"]["name"]].map(|part| part.as_str().unwrap_or("")).join(" ")
}

/// The pod's endpoint in a family; `None` if it has no such address or has ended.
fn endpoint(service: &Service, pod: &Pod, family: Family) -> Option<Value> {
    let status = pod.status.as_ref()?;
    let address = address_of(pod, family)?;
    if matches!(status.phase.as_deref(), Some("Succeeded" | "Failed")) {
        return None;
    }
    let publish = service.spec.as_ref().is_some_and(|s| s.publish_not_ready_addresses == Some(true));
    let is_ready = status.conditions.iter().flatten().any(|c| c.type_ == "Ready" && c.status == "True");
    let terminating = is_deleting(&pod.metadata);
    let serving = is_ready;
    let mut endpoint = json!({
        "addresses": [address],
        "conditions": {"ready": publish || (serving && !terminating), "serving": serving, "terminating": terminating},
        "targetRef": {"kind": "Pod", "namespace": pod.metadata.namespace, "name": pod.metadata.name, "uid": pod.metadata.uid}});
    let spec = pod.spec.as_ref()?;
    if let Some(node) = &spec.node_name {
        endpoint["nodeName"] = node.as_str().into();
    }
    if let (Some(hostname), true) = (&spec.hostname, spec.subdomain.as_ref() == service.metadata.name.as_ref()) {
        endpoint["hostname"] = hostname.as_str().into();
    }
    Some(endpoint)
}

/// A port in the order of the typed object's JSON: the text tells slices apart.
fn port_entry(port: &ServicePort, number: Option<i32>) -> Value {
    let mut entry = serde_json::Map::new();
    if let Some(protocol) = &port.app_protocol {
        entry.insert("appProtocol".to_owned(), protocol.as_str().into());
    }
    entry.insert("name".to_owned(), port.name.as_deref().unwrap_or("").into());
    if let Some(number) = number {
        entry.insert("port".to_owned(), number.into());
    }
    entry.insert("protocol".to_owned(), port.protocol.as_deref().unwrap_or("TCP").into());
    entry.into()
}

/// The numbers of a pod's ports, by their names and protocols.
type Named<'a> = BTreeMap<(&'a str, &'a str), i32>;

/// What belongs to pods, by the Service's ports as these open them, in JSON. That is made once for all that name their ports alike.
pub(crate) fn by_ports<'a, T>(
    service: &Service,
    of_pods: impl Iterator<Item = (&'a Pod, T)>,
) -> BTreeMap<String, Vec<T>> {
    let mut alike: BTreeMap<Named<'a>, Vec<T>> = BTreeMap::new();
    of_pods.for_each(|(pod, one)| alike.entry(named_ports(pod)).or_default().push(one));
    let mut all: BTreeMap<String, Vec<T>> = BTreeMap::new();
    alike.into_iter().for_each(|(named, some)| all.entry(ports(service, &named).to_string()).or_default().extend(some));
    all
}

fn named_ports(pod: &Pod) -> Named<'_> {
    let containers = pod.spec.iter().flat_map(|s| s.containers.iter().chain(s.init_containers.iter().flatten()));
    let mut named = BTreeMap::new();
    for port in containers.flat_map(|container| container.ports.iter().flatten()) {
        if let Some(name) = port.name.as_deref() {
            named.entry((name, port.protocol.as_deref().unwrap_or("TCP"))).or_insert(port.container_port);
        }
    }
    named
}

/// The Service's ports as a pod opens them.
fn ports(service: &Service, named: &Named<'_>) -> Value {
    let resolve = |port: &ServicePort| match &port.target_port {
        None => Some(port.port),
        Some(IntOrString::Int(0)) => Some(port.port),
        Some(IntOrString::Int(number)) => Some(*number),
        Some(IntOrString::String(name)) => {
            named.get(&(name.as_str(), port.protocol.as_deref().unwrap_or("TCP"))).copied()
        }
    };
    let all = service.spec.iter().flat_map(|s| s.ports.iter().flatten());
    all.filter_map(|port| Some(port_entry(port, Some(resolve(port)?)))).collect::<Vec<_>>().into()
}

fn ports_without_pods(service: &Service) -> Value {
    let number = |port: &ServicePort| match &port.target_port {
        Some(IntOrString::Int(number)) if *number != 0 => Some(*number),
        Some(IntOrString::String(_)) => None,
        _ => Some(port.port),
    };
    let all = service.spec.iter().flat_map(|s| s.ports.iter().flatten());
    all.filter_map(|port| Some(port_entry(port, Some(number(port)?)))).collect::<Vec<_>>().into()
}

fn delete(slice: &EndpointSlice) -> Write {
    let uid = slice.metadata.uid.clone().unwrap_or_default();
    Write::Delete(Target::of::<EndpointSlice>(&slice.metadata), uid, Propagation::Background)
}

/// Puts the wanted endpoints into the existing slices, then into new ones under the manager's name. The `others`, of another
/// manager, go once all are placed.
fn place(
    service: (&Service, &str),
    mut wanted: Wanted,
    existing: &[&Arc<EndpointSlice>],
    others: Vec<&Arc<EndpointSlice>>,
) -> Vec<Write> {
    let (mut writes, mut spare, labels) = (Vec::new(), Vec::new(), json(&labels(service)));
    let (mut bytes, labels_bytes) = (0, labels.to_string().len());
    let mut is_last = |(_, ports): &Group| {
        bytes += labels_bytes + ports.len();
        bytes > BURST_BYTES_MAX
    };
    let mut kept: Vec<(&Arc<EndpointSlice>, Group, Vec<Value>)> = Vec::new();
    for slice in existing {
        let tree = json(&***slice);
        let ports = tree.get("ports").cloned().unwrap_or_else(|| json!([])).to_string();
        let family = Family::ALL.into_iter().find(|family| family.name() == slice.address_type);
        let key = family.map(|family| (family, ports));
        let Some((key, group)) = key.and_then(|key| Some((key.clone(), wanted.get_mut(&key)?))) else {
            spare.push(*slice);
            continue;
        };
        // E3: what is still wanted stays where it is.
        let old = tree.get("endpoints").and_then(Value::as_array).cloned().unwrap_or_default();
        let stay = old.iter().filter_map(|e| group.remove(&identity(e))).take(ENDPOINTS_MAX).collect();
        kept.push((slice, key, stay));
    }
    // The fullest first, so that the others run empty.
    kept.sort_by_key(|(.., endpoints)| std::cmp::Reverse(endpoints.len()));
    for (slice, key, mut endpoints) in kept {
        match wanted.get_mut(&key) {
            Some(group) => {
                let room = ENDPOINTS_MAX - endpoints.len();
                endpoints.extend(std::iter::from_fn(|| group.pop_first()).take(room).map(|(_, endpoint)| endpoint));
                if group.is_empty() {
                    wanted.remove(&key);
                }
            }
            // An empty slice is worth keeping only if its mapping has no other.
            None if endpoints.is_empty() => {
                spare.push(slice);
                continue;
            }
            None => {}
        }
        let mut tree = json(&**slice);
        let old = tree.get("endpoints").and_then(Value::as_array).map_or(&[][..], Vec::as_slice);
        // Without that it would outlive its Service.
        let is_owned = is_controlled_by(&slice.metadata, service.0.metadata.uid.as_deref().unwrap_or(""));
        if old != endpoints || tree["metadata"]["labels"] != labels || !is_owned {
            if !is_owned {
                tree["metadata"]["ownerReferences"] = json(&[controlled_by::<Service>(&service.0.metadata)]);
            }
            (tree["endpoints"], tree["metadata"]["labels"]) = (endpoints.into(), labels.clone());
            writes.push(Write::Update(tree));
            if is_last(&key) {
                return writes;
            }
        }
    }
    for (key, group) in wanted {
        let all: Vec<Value> = group.into_values().collect();
        for chunk in all.chunks(ENDPOINTS_MAX).chain(all.is_empty().then_some(&[][..])) {
            let new = new_slice(service, &key, chunk);
            writes.push(match spare.iter().position(|slice| slice.address_type == key.0.name()) {
                Some(at) => instead_of(spare.swap_remove(at), new),
                None => Write::Create(new),
            });
            // E4: those that are left over stay meanwhile.
            if is_last(&key) {
                return writes;
            }
        }
    }
    writes.extend(spare.into_iter().chain(others).map(|slice| delete(slice)));
    writes
}

/// Makes a new slice of one that is left over.
fn instead_of(spare: &EndpointSlice, mut new: Value) -> Write {
    let mut said = std::mem::replace(&mut new["metadata"], json(&spare.metadata));
    // It may be of an earlier Service of this name.
    for field in ["labels", "ownerReferences"] {
        new["metadata"][field] = said[field].take();
    }
    Write::Update(new)
}

/// What a Service's slices are labelled with.
fn labels((service, manager): (&Service, &str)) -> BTreeMap<String, String> {
    let name = service.metadata.name.as_deref().unwrap_or("");
    let mut labels = service.metadata.labels.clone().unwrap_or_default();
    labels.insert(SERVICE_NAME.to_owned(), name.to_owned());
    labels.insert(MANAGED_BY.to_owned(), manager.to_owned());
    if service.spec.as_ref().is_some_and(|s| s.cluster_ip.as_deref() == Some("None")) {
        labels.insert("service.kubernetes.io/headless".to_owned(), String::new());
    }
    labels
}

fn new_slice((service, manager): (&Service, &str), (family, ports): &Group, endpoints: &[Value]) -> Value {
    let (name, labels) = (service.metadata.name.as_deref().unwrap_or(""), labels((service, manager)));
    json!({"apiVersion": "discovery.k8s.io/v1", "kind": "EndpointSlice",
        "metadata": {"generateName": format!("{name}-"), "namespace": service.metadata.namespace, "labels": labels,
            "ownerReferences": [controlled_by::<Service>(&service.metadata)]},
        "addressType": family.name(),
        "endpoints": endpoints,
        // Made by us from a tree a moment ago.
        "ports": serde_json::from_str::<Value>(ports).unwrap_or_else(|_| json!([]))})
}

#[cfg(test)]
mod tests;
