//! Discovery documents: which groups, versions and resources are served.
//!
//! Only what is served is listed, so that no client is led to a 404.
//! Source: `apidiscovery.k8s.io/v2` and `meta/v1` APIResourceList.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};

use api::resources::{self, Resource};
use serde_json::{Value, json};

use crate::aggregation::{CUSTOM, Ranked};
use crate::runtime_config::RuntimeConfig;

/// Subresources besides `status` that the apiserver serves.
const SERVED_SUBRESOURCES: [(&str, &str); 18] = [
    ("certificatesigningrequests", "approval"),
    ("pods", "attach"),
    ("pods", "binding"),
    ("pods", "ephemeralcontainers"),
    ("pods", "eviction"),
    ("pods", "exec"),
    ("pods", "log"),
    ("pods", "portforward"),
    ("pods", "proxy"),
    ("pods", "resize"),
    ("services", "proxy"),
    ("nodes", "proxy"),
    ("namespaces", "finalize"),
    ("serviceaccounts", "token"),
    ("deployments", "scale"),
    ("replicasets", "scale"),
    ("statefulsets", "scale"),
    ("replicationcontrollers", "scale"),
];

/// Resources that aren't stored.
const SERVED_UNSTORED: [&str; 8] = [
    "componentstatuses",
    "bindings",
    "localsubjectaccessreviews",
    "selfsubjectaccessreviews",
    "selfsubjectreviews",
    "selfsubjectrulesreviews",
    "subjectaccessreviews",
    "tokenreviews",
];

/// Whether a resource of the table is served: what can be stored and listed, status, and the lists above.
pub fn is_served(resource: &Resource) -> bool {
    match resource.subresource {
        None => resource.has_verb("list") && resource.has_verb("create") || SERVED_UNSTORED.contains(&resource.name),
        Some("status") => true,
        Some(sub) => SERVED_SUBRESOURCES.contains(&(resource.name, sub)),
    }
}

/// What one server offers.
#[derive(Clone, Copy)]
pub struct Offer<'a> {
    /// Which versions of Kubernetes' own resources.
    pub config: &'a RuntimeConfig,
    /// The others, with their subresources.
    pub customs: &'a [&'static Resource],
    /// The group versions of other servers, which may have no resources, or never have said which.
    pub remote: &'a [Ranked],
}

impl<'a> Offer<'a> {
    /// Kubernetes' own resources alone.
    pub fn built_in(config: &'a RuntimeConfig) -> Self {
        Self { config, customs: &[], remote: &[] }
    }
}

fn served<'a>(group: &'a str, version: &'a str, offer: Offer<'a>) -> impl Iterator<Item = &'static Resource> {
    let own = resources::of_group_version(group, version)
        .filter(move |r| is_served(r) && !offer.config.is_off(group, version));
    own.chain(offer.customs.iter().copied().filter(move |r| (r.group, r.version) == (group, version)))
}

/// Group versions that are served, in discovery order: group, then its versions, best first. Others follow by priority and name.
pub fn groups(offer: Offer<'_>) -> Vec<(&'static str, Vec<&'static str>)> {
    let own = resources::group_versions().iter().map(|gv| (gv.group, gv.version));
    let own = own.filter(|(group, version)| served(group, version, Offer::built_in(offer.config)).next().is_some());
    let mut seen = HashSet::new();
    let mut others: Vec<_> = offer.customs.iter().map(|r| (r.group, r.version)).filter(|it| seen.insert(*it)).collect();
    let local = others.iter().filter(|place| offer.remote.iter().all(|one| one.place != **place));
    let local: HashSet<&str> = local.map(|(group, _)| *group).collect();
    others.extend(offer.remote.iter().map(|one| one.place));
    others.sort_by_cached_key(|&(group, version)| {
        let mut beside = offer.remote.iter().filter(|one| one.place.0 == group);
        let of_local = local.contains(group).then_some(CUSTOM.0);
        let of_group = beside.clone().map(|one| one.priorities.0).chain(of_local).max();
        let of_version = beside.find(|one| one.place.1 == version).map_or(CUSTOM.1, |one| one.priorities.1);
        (Reverse(of_group), group, Reverse((of_version, resources::version_rank(version))))
    });
    let mut groups = Vec::new();
    own.chain(others).for_each(|(group, version)| add(&mut groups, group, version));
    groups
}

fn add<'a>(groups: &mut Vec<(&'a str, Vec<&'a str>)>, group: &'a str, version: &'a str) {
    match groups.iter_mut().find(|(name, _)| *name == group) {
        Some((_, versions)) if versions.contains(&version) => {}
        Some((_, versions)) => versions.push(version),
        None => groups.push((group, vec![version])),
    }
}

fn group_version(group: &str, version: &str) -> String {
    if group.is_empty() { version.to_owned() } else { format!("{group}/{version}") }
}

/// `GET /api`.
pub fn core_versions(server_address: &str) -> Value {
    json!({"kind": "APIVersions", "versions": ["v1"],
        "serverAddressByClientCIDRs": [{"clientCIDR": "0.0.0.0/0", "serverAddress": server_address}]})
}

/// One group, as `/apis` and `/apis/GROUP` show it.
fn group_document(name: &str, versions: &[&str]) -> Value {
    let entry = |version: &&str| json!({"groupVersion": group_version(name, version), "version": version});
    let all: Vec<Value> = versions.iter().map(entry).collect();
    json!({"name": name, "versions": all, "preferredVersion": all.first()})
}

/// `GET /apis`. Here the other groups stand as their APIServices do, by priority and name: `v1.b.io` is before `v2.a.io`.
/// Source: kube-aggregator `SortedByGroupAndVersion`.
pub fn group_list(offer: Offer<'_>) -> Value {
    let place = |group: &str, version: &str| {
        let remote = offer.remote.iter().find(|one| one.place == (group, version));
        let is_other = served(group, version, Offer::built_in(offer.config)).next().is_none();
        is_other.then(|| (Reverse(remote.map_or(CUSTOM.0, |one| one.priorities.0)), format!("{version}.{group}")))
    };
    let mut groups: Vec<_> = named(offer).collect();
    groups.sort_by_cached_key(|(group, versions)| versions.iter().map(|version| place(group, version)).min());
    let groups: Vec<Value> = groups.iter().map(|(name, versions)| group_document(name, versions)).collect();
    json!({"kind": "APIGroupList", "apiVersion": "v1", "groups": groups})
}

/// All groups but the core one, with their versions.
fn named(offer: Offer<'_>) -> impl Iterator<Item = (&'static str, Vec<&'static str>)> {
    groups(offer).into_iter().filter(|(name, _)| !name.is_empty())
}

/// `GET /apis/GROUP`; `None` if the group isn't served.
pub fn group(name: &str, offer: Offer<'_>) -> Option<Value> {
    let (name, versions) = named(offer).find(|(known, _)| *known == name)?;
    let mut document = group_document(name, &versions);
    document["kind"] = "APIGroup".into();
    document["apiVersion"] = "v1".into();
    Some(document)
}

/// `GET /api/v1` or `/apis/GROUP/VERSION`; `None` if it isn't served.
pub fn resource_list(group: &str, version: &str, offer: Offer<'_>) -> Option<Value> {
    let list: Vec<Value> = served(group, version, offer).map(resource_document).collect();
    if list.is_empty() {
        return None;
    }
    let mut document =
        json!({"kind": "APIResourceList", "groupVersion": group_version(group, version), "resources": list});
    // The core group's is older than this field.
    if !group.is_empty() {
        document["apiVersion"] = "v1".into();
    }
    Some(document)
}

fn resource_document(resource: &Resource) -> Value {
    let mut document = json!({
        "name": resource.subresource.map_or(resource.name.to_owned(), |sub| format!("{}/{sub}", resource.name)),
        "singularName": resource.singular,
        "namespaced": resource.namespaced,
        "kind": resource.kind,
        "verbs": resource.verbs,
    });
    if !resource.short_names.is_empty() {
        document["shortNames"] = json!(resource.short_names);
    }
    if !resource.categories.is_empty() {
        document["categories"] = json!(resource.categories);
    }
    if !resource.storage_version_hash.is_empty() {
        document["storageVersionHash"] = resource.storage_version_hash.into();
    }
    if let Some(version) = resource.kind_version {
        document["group"] = resource.kind_group.unwrap_or(resource.group).into();
        document["version"] = version.into();
    }
    document
}

/// The aggregated document for `/api` (`core`) or `/apis`, in `v2` or `v2beta1`.
pub fn aggregated(core: bool, version: &str, offer: Offer<'_>) -> Value {
    // Or each of thousands of resources would look through all others for its subresources.
    let mut by_group: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    offer.customs.iter().for_each(|one| by_group.entry(one.group).or_default().push(*one));
    let items: Vec<Value> = groups(offer)
        .iter()
        .filter(|(name, _)| name.is_empty() == core)
        .map(|(name, versions)| {
            let offer = Offer { customs: by_group.get(name).map_or(&[], Vec::as_slice), ..offer };
            let versions: Vec<Value> = versions.iter().map(|v| aggregated_version(name, v, offer)).collect();
            let metadata = if core { json!({}) } else { json!({"name": name}) };
            json!({"metadata": metadata, "versions": versions})
        })
        .collect();
    json!({"kind": "APIGroupDiscoveryList", "apiVersion": format!("apidiscovery.k8s.io/{version}"),
        "metadata": {}, "items": items})
}

/// Says in an aggregated document that nobody knows what a group version has now, which may never have answered.
/// Source: KEP-3352, `DiscoveryFreshnessStale`.
pub fn mark_stale(document: &mut Value, group: &str, version: &str) {
    fn entry<'a>(list: &'a mut Value, pointer: &str, new: Value) -> Option<&'a mut Value> {
        let list = list.as_array_mut()?;
        let at = list.iter().position(|one| one.pointer(pointer) == new.pointer(pointer)).unwrap_or(list.len());
        list.extend((at == list.len()).then_some(new));
        list.get_mut(at)
    }
    let group = entry(&mut document["items"], "/metadata/name", json!({"metadata": {"name": group}, "versions": []}));
    if let Some(version) =
        group.and_then(|group| entry(&mut group["versions"], "/version", json!({"version": version})))
    {
        version["freshness"] = "Stale".into();
    }
}

fn aggregated_version(group: &str, version: &str, offer: Offer<'_>) -> Value {
    let subresources = |parent: &Resource| -> Vec<Value> {
        served(group, version, offer)
            .filter(|r| r.subresource.is_some() && r.name == parent.name)
            .map(|r| json!({"subresource": r.subresource, "responseKind": response_kind(r), "verbs": r.verbs}))
            .collect()
    };
    let scope = |resource: &Resource| if resource.namespaced { "Namespaced" } else { "Cluster" };
    let mut list: Vec<Value> = served(group, version, offer)
        .filter(|r| r.subresource.is_none())
        .map(|resource| {
            let mut document = json!({
                "resource": resource.name,
                "responseKind": response_kind(resource),
                "scope": scope(resource),
                "singularResource": resource.singular,
                "verbs": resource.verbs,
            });
            if !resource.short_names.is_empty() {
                document["shortNames"] = json!(resource.short_names);
            }
            if !resource.categories.is_empty() {
                document["categories"] = json!(resource.categories);
            }
            let subresources = subresources(resource);
            if !subresources.is_empty() {
                document["subresources"] = subresources.into();
            }
            document
        })
        .collect();
    // Another server may have subresources alone. Clients pass over a parent whose kind is empty.
    for sub in served(group, version, offer).filter(|r| r.subresource.is_some()) {
        if !list.iter().any(|parent| parent["resource"] == sub.name) {
            list.push(json!({"resource": sub.name, "responseKind": {"group": "", "version": "", "kind": ""},
                "scope": scope(sub), "singularResource": "", "verbs": [], "subresources": subresources(sub)}));
        }
    }
    let mut document = json!({"version": version, "freshness": "Current"});
    if !list.is_empty() {
        document["resources"] = list.into();
    }
    document
}

/// Of a built-in resource group and version are told only if they aren't its own; client-go shows its users the difference.
fn response_kind(resource: &Resource) -> Value {
    let is_built_in = resources::find(resource.group, resource.version, resource.name).is_some();
    let own = if is_built_in { ("", "") } else { (resource.group, resource.version) };
    let (group, version) = (resource.kind_group.unwrap_or(own.0), resource.kind_version.unwrap_or(own.1));
    json!({"group": group, "version": version, "kind": resource.kind})
}
