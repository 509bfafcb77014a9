//! Addresses and ports that Services hold: claimed and released in the
//! transaction that writes the Service, so that none is held twice or leaked.
//!
//! A claim is a key of its own beside the object (`/registry/claims/…`). There is
//! no allocator state to repair: the store is the allocator. Of each address, an IPAddress tells clients whose it is; one that
//! somebody made himself keeps Services off it.

use std::collections::{BTreeSet, HashSet};
use std::net::IpAddr;

use api::cidr::Family;
use api::resources::{self, Resource};
use api::status::{Cause, Status};
use apiserver_core::{kinds, meta};
use serde_json::{Value, json};

use crate::app::{App, moment};
use crate::read::{prefix_end, storage_status};
use crate::storage::{Change, Seen, SideKey, StorageError, Stored, Write};
use crate::write::encode;

/// Whether objects of the resource may hold claims.
pub(crate) fn may_claim(resource: &Resource) -> bool {
    (resource.group, resource.name) == ("", "services")
}

fn ip_key(ip: &str) -> String {
    format!("/registry/claims/clusterips/{ip}")
}

/// Where IPAddresses are stored.
const ADDRESSES: &str = "/registry/networking.k8s.io/ipaddresses/";
/// Who manages IPAddresses, as upstream's allocator says it.
const MANAGER: &str = "ipallocator.k8s.io";

/// The object that shows who has an address. Source: KEP-1880; `pkg/registry/core/service/ipallocator`.
fn shown(namespace: &str, service: &str, ip: &str) -> Option<SideKey> {
    let resource = resources::find("networking.k8s.io", "v1", "ipaddresses")?;
    let (family, moment) = (Family::of(ip.parse().ok()?), moment());
    let labels =
        json!({"ipaddress.kubernetes.io/ip-family": family.name(), "ipaddress.kubernetes.io/managed-by": MANAGER});
    let parent = json!({"resource": "services", "namespace": namespace, "name": service});
    let metadata = json!({"name": ip, "uid": moment.uid, "creationTimestamp": moment.now, "labels": labels});
    let object = encode(resource, &json!({"metadata": metadata, "spec": {"parentRef": parent}}));
    Some(SideKey { key: format!("{ADDRESSES}{ip}"), owner: String::from_utf8(object.into()).ok()? })
}

/// IPAddresses that are made anew at a time.
const RESTORED_MAX: usize = 1000;

/// Makes the IPAddresses of Services anew that somebody has deleted. Source: `ipallocator/controller/repairip.go`.
pub(crate) async fn restore_addresses(app: &App) -> Result<(), Status> {
    let (claims, mut there, mut lost) = (ip_key(""), HashSet::new(), Vec::new());
    let ip = |item: &Stored| item.key.rsplit('/').next().unwrap_or("").to_owned();
    let reading = app.storage.scan(ADDRESSES, 0, |page| {
        there.extend(page.items.iter().map(ip));
        true
    });
    let revision = reading.await.map_err(storage_status)?;
    let reading = app.storage.scan(&claims, revision, |page| {
        lost.extend(page.items.iter().filter(|claim| !there.contains(&ip(claim))).cloned());
        lost.len() < RESTORED_MAX
    });
    reading.await.map_err(storage_status)?;
    for claim in lost {
        let owner = str::from_utf8(&claim.value).ok().and_then(|owner| owner.split_once('/'));
        let Some(address) = owner.and_then(|(namespace, name)| shown(namespace, name, &ip(&claim))) else { continue };
        let write = Write {
            key: address.key,
            expected: 0,
            change: Change::Put { value: address.owner.into(), lease: 0 },
            claim: Vec::new(),
            release: Vec::new(),
            fence: None,
            // Or it would outlast a Service that goes meanwhile.
            beside: [Some(Seen { key: claim.key, revision: claim.revision }), None],
            together: Vec::new(),
        };
        match app.storage.write(write).await {
            Ok(_) | Err(StorageError::Conflict(_) | StorageError::Moved) => {}
            Err(other) => return Err(storage_status(other)),
        }
    }
    Ok(())
}

/// A number is held for all protocols at once, under the usual one.
const PORTS: &str = "/registry/claims/nodeports/TCP/";

fn port_key(port: i64) -> String {
    format!("{PORTS}{port}")
}

/// The keys an object holds.
pub(crate) fn held(resource: &Resource, object: &Value) -> Vec<SideKey> {
    if !may_claim(resource) {
        return Vec::new();
    }
    let owner = format!("{}/{}", meta::namespace(object), meta::name(object));
    // An address of IPv6 may be written in several ways.
    let text = |ip: &str| ip.parse::<IpAddr>().map_or_else(|_| ip.to_owned(), |ip| ip.to_string());
    let ips: Vec<String> = kinds::cluster_ips(object).into_iter().map(text).collect();
    let ports: BTreeSet<String> = kinds::node_ports(object).into_iter().map(|(_, port)| port_key(port)).collect();
    let keys = ips.iter().map(|ip| ip_key(ip)).chain(ports).map(|key| SideKey { key, owner: owner.clone() });
    keys.chain(ips.iter().filter_map(|ip| shown(meta::namespace(object), meta::name(object), ip))).collect()
}

/// The same without its IPAddresses.
pub(crate) fn bare(resource: &Resource, object: &Value) -> impl Iterator<Item = SideKey> {
    held(resource, object).into_iter().filter(|side| !side.key.starts_with(ADDRESSES))
}

/// Those of some keys that aren't among others.
pub(crate) fn without(mut keys: Vec<SideKey>, others: &[SideKey]) -> Vec<SideKey> {
    keys.retain(|key| !others.iter().any(|other| other.key == key.key));
    keys
}

/// Decides which addresses the object is to have, and refuses those that it can't; `old` is what is stored.
pub(crate) fn settle(app: &App, resource: &Resource, old: Option<&Value>, object: &mut Value) -> Result<(), Status> {
    if !may_claim(resource) {
        return Ok(());
    }
    let families: Vec<Family> = app.config.service_networks.iter().map(|network| network.family()).collect();
    let settled = kinds::settle(old, object, &families);
    settled.map_err(|causes| Status::invalid("", "Service", meta::name(object), causes))?;
    if let Some((field, port)) = kinds::port_of_health_too(object)
        && old.and_then(kinds::port_of_health_too).is_none()
    {
        return Err(allocated(object, &field, port));
    }
    // Kubernetes lets an update have it.
    if let Some((field, port)) = kinds::port_of_another_number(object).filter(|_| old.is_none()) {
        return Err(allocated(object, &field, port));
    }
    check_ranges(app, old, object)
}

/// Refuses what a Service asks for and another has, and chooses what it lacks; `old` is what is stored.
///
/// What is taken from now on makes the write conflict; the caller fills anew.
pub(crate) async fn fill(
    app: &App,
    resource: &Resource,
    old: Option<&Value>,
    object: &mut Value,
) -> Result<(), Status> {
    for side in without(held(resource, object), &old.map(|old| held(resource, old)).unwrap_or_default()) {
        if !is_free(app, &side.key).await? {
            return Err(taken_by_another(object, &side.key));
        }
    }
    for (index, family) in kinds::wanted_cluster_ips(object) {
        let ip = free_ip(app, family).await?;
        kinds::set_cluster_ip(object, index, &ip);
    }
    let own = kinds::node_ports(object).into_iter().map(|(_, port)| port).collect();
    let mut ports = Ports { taken: own, are_all: false };
    let mut free = Vec::new();
    for _ in 0..kinds::wanted_node_ports(object, old.is_none()) {
        free.push(ports.take(app).await?);
    }
    kinds::set_node_ports(object, old.is_none(), free);
    Ok(())
}

fn invalid(object: &Value, field: &str, message: String) -> Status {
    Status::invalid("", "Service", meta::name(object), vec![Cause::new("FieldValueInvalid", field, message)])
}

fn allocated(service: &Value, field: &str, port: i64) -> Status {
    invalid(service, field, format!("Invalid value: {port}: provided port is already allocated"))
}

/// What a Service has already stays its own, though the ranges be others now.
fn check_ranges(app: &App, old: Option<&Value>, service: &Value) -> Result<(), Status> {
    let held = old.map(kinds::cluster_ips).unwrap_or_default();
    for ip in kinds::cluster_ips(service).into_iter().filter(|ip| !held.contains(ip)) {
        let address = ip.parse::<IpAddr>().ok();
        if !address.is_some_and(|address| ranges(app, Family::of(address)).contains(address)) {
            let why = "the provided network does not match the current range";
            let why = format!("Invalid value: [{ip:?}]: failed to allocate IP {ip}: {why}");
            return Err(invalid(service, "spec.clusterIPs", why));
        }
    }
    let (first, last) = app.config.node_ports;
    let held = old.map(kinds::node_ports).unwrap_or_default();
    for (field, port) in
        kinds::node_ports(service).into_iter().filter(|(_, port)| held.iter().all(|(_, own)| own != port))
    {
        if !(i64::from(first)..=i64::from(last)).contains(&port) {
            let why = format!(
                "Invalid value: {port}: provided port is not in the valid range. The range of valid ports is {first}-{last}"
            );
            return Err(invalid(service, &field, why));
        }
    }
    Ok(())
}

/// Where a family's cluster IPs come from.
fn ranges(app: &App, family: Family) -> kinds::Ranges {
    kinds::Ranges::of(family, &app.config.service_networks, app.known.read().all("servicecidrs", ""))
}

/// Tries of a random choice before all are looked through.
const TRIES_MAX: usize = 64;

async fn is_free(app: &App, key: &str) -> Result<bool, Status> {
    Ok(app.storage.get(key).await.map_err(storage_status)?.is_none())
}

async fn free_ip(app: &App, family: Family) -> Result<String, Status> {
    let failed = |why: &str| Status::internal(format!("failed to allocate a serviceIP: {why}"));
    let ranges = ranges(app, family);
    if ranges.is_empty() {
        return Err(failed(&format!("there is no {family} range")));
    }
    // Mostly the first is free. Else many are asked for at once.
    for draws in [1, TRIES_MAX] {
        let drawn = Vec::from_iter((0..draws).filter_map(|_| Some(ranges.draw(rand::random())?.to_string())));
        let keys = Vec::from_iter(drawn.iter().flat_map(|ip| [ip_key(ip), format!("{ADDRESSES}{ip}")]));
        let keys = Vec::from_iter(keys.iter().map(String::as_str));
        let found = app.storage.get_all(&keys, 0, usize::MAX).await.map_err(storage_status)?;
        if let Some(ip) = drawn.into_iter().find(|ip| found.iter().all(|one| one.key.rsplit('/').next() != Some(ip))) {
            return Ok(ip);
        }
    }
    let taken = taken(app).await?;
    let free = ranges.free(|ip| taken.contains(ip), rand::random::<u32>() as usize);
    free.map(|ip| ip.to_string()).ok_or_else(|| failed("range is full"))
}

/// All addresses that somebody has.
async fn taken(app: &App) -> Result<HashSet<IpAddr>, Status> {
    let mut taken = HashSet::new();
    for prefix in [ip_key(""), ADDRESSES.to_owned()] {
        let reading = app.storage.scan(&prefix, 0, |page| {
            taken.extend(page.items.iter().filter_map(|item| item.key.strip_prefix(&prefix)?.parse::<IpAddr>().ok()));
            true
        });
        reading.await.map_err(storage_status)?;
    }
    Ok(taken)
}

/// Node ports that are known to be taken.
struct Ports {
    taken: HashSet<i64>,
    /// All were read; that is done once a port that was drawn turns out to be another's.
    are_all: bool,
}

impl Ports {
    /// Chooses a free one. The lowest are left to those who name theirs, for as long as there are others (KEP-3668).
    async fn take(&mut self, app: &App) -> Result<i64, Status> {
        let (first, last) = app.config.node_ports;
        let drawn = first.saturating_add(((last - first) / 32).clamp(16, 128)).min(last)..=last;
        let draws = (0..TRIES_MAX).map(|_| rand::random_range(drawn.clone()));
        for port in draws.chain((first..=last).rev()).map(i64::from) {
            if !self.taken.insert(port) {
                continue;
            }
            if self.are_all || is_free(app, &port_key(port)).await? {
                return Ok(port);
            }
            let all = app.storage.list(PORTS, &prefix_end(PORTS), 0, 0).await.map_err(storage_status)?;
            self.taken.extend(all.items.iter().filter_map(|claim| claim.key.strip_prefix(PORTS)?.parse::<i64>().ok()));
            self.are_all = true;
        }
        Err(Status::internal("failed to allocate a nodePort: range is full"))
    }
}

/// The refusal of a Service that asks for what a key stands for.
fn taken_by_another(service: &Value, key: &str) -> Status {
    let what = key.rsplit('/').next().unwrap_or("");
    match kinds::node_ports(service).into_iter().find(|(_, port)| port_key(*port) == key) {
        Some((field, port)) => allocated(service, &field, port),
        None => invalid(
            service,
            "spec.clusterIPs",
            format!("Invalid value: [{what:?}]: failed to allocate IP {what}: provided IP is already allocated"),
        ),
    }
}
