//! OpenAPI documents, made from the schema table: v3 per group version, v2 whole.
//!
//! kubectl reads them for `explain`, for client-side validation before 1.27's
//! server-side one, and for the merge keys that `apply` patches by. They are made
//! when first asked for, and an immutable hash lets clients keep them.
//!
//! They are held against kube-apiserver's (`apiserver/server/tests/it/upstream/openapi.rs`).
//!
//! Invariant: every `$ref` in a document points into the same document.

mod custom;
pub(crate) mod descriptions;
pub mod gnostic;
mod merged;
mod operations;
mod schemas;
mod whole;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::resources::{self, Resource};
use api::schema::type_named;
use serde_json::{Map, Value, json};

use self::descriptions::Descriptions;
use self::operations::{Listing, Served};
use crate::custom::Version;
use crate::discovery::{self, Offer};
use crate::runtime_config::RuntimeConfig;

pub use merged::part;
pub(crate) use schemas::Dialect;
pub use whole::Whole;

/// Bumped when the documents change: clients keep one of a known hash for a year. Of the built-in ones a test reminds.
const REVISION: &str = "16";

/// The hash in a document's URL and ETag: it changes when the program's documents may have, and with the custom resources in it.
pub fn hash(document: &str, customs: &[Arc<Version>]) -> String {
    let digest = |version: &Arc<Version>| version.digest.get_or_init(|| fnv(described(version).bytes())).to_be_bytes();
    let own = [env!("CARGO_PKG_VERSION"), REVISION, document].join("\0");
    format!("{:016X}", fnv(own.bytes().chain(customs.iter().flat_map(digest))))
}

/// All of a version that its documents depend on. Not its columns, which may have a megabyte and are the stored version's too.
fn described(version: &Version) -> String {
    let Resource { group, version: number, name, kind, namespaced, custom, .. } = version.resource;
    let more = custom.as_ref().map(|custom| (custom.list_kind, &custom.selectable));
    let subresources = Vec::from_iter(version.subresources.iter().map(|one| one.subresource));
    format!("{:?}{}", (group, number, name, kind, namespaced, more, subresources), version.schema_text())
}

/// The [`hash`] of a group version's document.
pub fn v3_hash(group: &str, version: &str, customs: &[Arc<Version>]) -> String {
    hash(&format!("{group}/{version}"), &custom::of_group_version(group, version, customs))
}

/// Where a group version's document is, as long as it doesn't change.
pub fn v3_url(group: &str, version: &str, customs: &[Arc<Version>]) -> String {
    format!("/openapi/v3/{}?hash={}", path_of(group, version), v3_hash(group, version, customs))
}

/// FNV-1a, which is the same in every process: several servers answer one client.
fn fnv(bytes: impl Iterator<Item = u8>) -> u64 {
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3))
}

fn path_of(group: &str, version: &str) -> String {
    if group.is_empty() { format!("api/{version}") } else { format!("apis/{group}/{version}") }
}

/// `GET /openapi/v3`: where the documents of the group versions are.
pub fn v3_index(config: &RuntimeConfig, customs: &[Arc<Version>]) -> Value {
    let mut paths = Map::new();
    let mut by_group: BTreeMap<&str, Vec<_>> = BTreeMap::new();
    customs.iter().for_each(|one| by_group.entry(one.resource.group).or_default().push(one.clone()));
    let custom: Vec<_> = customs.iter().map(|version| version.resource).collect();
    for (group, versions) in discovery::groups(Offer { config, customs: &custom, remote: &[] }) {
        let customs = by_group.get(group).map_or(&[][..], Vec::as_slice);
        for version in versions {
            paths.insert(path_of(group, version), json!({"serverRelativeURL": v3_url(group, version, customs)}));
        }
    }
    json!({"paths": paths})
}

/// `GET /openapi/v3/…`: the document of a group version; `None` if it isn't served.
pub fn v3(config: &RuntimeConfig, group: &str, version: &str, customs: &[Arc<Version>]) -> Option<Value> {
    let own = custom::of_group_version(group, version, customs);
    let is_built_in = discovery::groups(Offer::built_in(config))
        .iter()
        .any(|(known, versions)| *known == group && versions.contains(&version));
    let (paths, schemas) = parts(is_built_in.then_some((group, version)), Vec::new(), &own, Dialect::V3);
    let components = json!({"schemas": schemas, "securitySchemes": {"BearerToken": bearer()}});
    (!paths.is_empty()).then(|| json!({"openapi": "3.0.0", "info": info(), "paths": paths, "components": components}))
}

/// `GET /openapi/v2` as one tree, with the [`part`]s of other servers. What is sent is a [`Whole`].
pub fn v2(config: &RuntimeConfig, customs: &[Arc<Version>], others: &[Arc<Value>]) -> Value {
    let groups = discovery::groups(Offer::built_in(config));
    let all = groups.iter().flat_map(|(group, versions)| versions.iter().map(move |version| (*group, *version)));
    let listings = groups.iter().map(|(group, _)| Listing::of_versions(group)).chain(Listing::of_server()).collect();
    let (paths, definitions) = parts(all, listings, customs, Dialect::V2);
    let mut document = json!({"swagger": "2.0", "info": info(),
        "securityDefinitions": {"BearerToken": bearer()}, "security": [{"BearerToken": []}]});
    (document["paths"], document["definitions"]) = (paths.into(), definitions.into());
    others.iter().for_each(|part| merged::add(&mut document, part));
    document
}

/// The paths of some group versions of Kubernetes' own, of further listings and of custom resources, and the schemas that they refer to.
fn parts<'a>(
    group_versions: impl IntoIterator<Item = (&'a str, &'a str)>,
    mut listings: Vec<Listing>,
    customs: &[Arc<Version>],
    dialect: Dialect,
) -> (Map<String, Value>, Map<String, Value>) {
    let (mut paths, mut bodies, mut listed) = (Map::new(), BTreeSet::new(), Vec::new());
    let all = group_versions.into_iter().flat_map(|(group, version)| {
        listings.push(Listing::of_resources(group, version));
        resources::of_group_version(group, version)
    });
    for resource in all.filter(|resource| discovery::is_served(resource)) {
        let of = resources::find(resource.group, resource.version, resource.name);
        let Some((ty, of)) = resource.ty.zip(of) else { continue };
        Served { resource, of, body: ty.full_name(), list: schemas::list_name(ty) }.add_to(&mut paths, dialect);
        bodies.insert(ty);
        bodies.extend(type_named(schemas::WATCH_EVENT).filter(|_| resource.has_verb("watch")));
        listed.extend(resource.has_verb("list").then_some(ty));
    }
    bodies.extend(listings.iter().filter_map(|listing| type_named(listing.answer)));
    listings.into_iter().for_each(|listing| listing.add_to(&mut paths, dialect));
    bodies.extend(customs.iter().flat_map(|version| &version.subresources).filter_map(|sub| sub.ty));
    let texts = Descriptions::read();
    let mut schemas = schemas::closure(bodies, &listed, dialect, &texts);
    paths.extend(customs.iter().flat_map(|version| custom::paths(version, dialect)));
    schemas.extend(customs.iter().flat_map(|version| custom::schemas(version, dialect, &texts)));
    (paths, schemas)
}

fn info() -> Value {
    json!({"title": "Kubernetes", "version": "v1.36.0"})
}

fn bearer() -> Value {
    json!({"type": "apiKey", "description": "Bearer Token authentication", "name": "authorization", "in": "header"})
}

#[cfg(test)]
mod tests;
