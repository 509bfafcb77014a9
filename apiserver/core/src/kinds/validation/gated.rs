//! Kinds that Kubernetes 1.36 serves only behind feature gates.
//!
//! Source: what the API's reference says of their fields and what their types declare; for those that 1.34 has, its answers.

use std::collections::HashSet;

use api::names;
use serde_json::Value;

use super::causes::{Causes, Place};
use super::rules::Line;
use super::rules::Rule::{Always, Bytes, Least, Most, Must, NotNegative, Of, Text, Whole, Within};
use super::{Seen, volume};
use crate::meta::{has_condition, items, text};

const TEMPLATES_MAX: usize = 8;

pub(super) const GANGS: &[Line] = &[
    ("WorkloadSpec", "podGroupTemplates", Must("")),
    ("WorkloadSpec", "", Whole(|spec, place, causes| named(spec, "podGroupTemplates", TEMPLATES_MAX, place, causes))),
    ("TypedLocalObjectReference", "apiGroup", Text(names::dns1123_subdomain)),
    ("TypedLocalObjectReference", "kind", Must("")),
    ("TypedLocalObjectReference", "kind", Text(names::path_segment)),
    ("TypedLocalObjectReference", "name", Must("")),
    ("TypedLocalObjectReference", "name", Text(names::path_segment)),
    ("PodGroupTemplate", "name", Must("")),
    ("PodGroupTemplate", "name", Text(names::dns1123_label)),
    ("PodGroupTemplate", "disruptionMode", Of(&["Pod", "PodGroup"])),
    ("PodGroupTemplate", "", Whole(group)),
    ("PodGroupSpec", "disruptionMode", Of(&["Pod", "PodGroup"])),
    ("PodGroupSpec", "", Whole(group)),
    ("GangSchedulingPolicy", "minCount", Must("")),
    ("GangSchedulingPolicy", "minCount", Least(1)),
    ("PodGroupTemplateReference", "", Whole(|of, place, causes| one_of(of, &["workload"], place, causes))),
    ("PodGroupResourceClaim", "name", Always(names::dns1123_label)),
    (
        "PodGroupResourceClaim",
        "",
        Whole(|claim, place, causes| one_of(claim, &["resourceClaimName", "resourceClaimTemplateName"], place, causes)),
    ),
    ("PodGroupSchedulingConstraints", "", Whole(|all, place, causes| named(all, "topology", 1, place, causes))),
    ("TopologyConstraint", "key", Must("")),
    ("TopologyConstraint", "key", Text(names::qualified_name)),
    ("WorkloadPodGroupTemplateReference", "workloadName", Must("")),
    ("WorkloadPodGroupTemplateReference", "workloadName", Text(names::dns1123_subdomain)),
    ("WorkloadPodGroupTemplateReference", "podGroupTemplateName", Must("")),
    ("WorkloadPodGroupTemplateReference", "podGroupTemplateName", Text(names::dns1123_label)),
];

pub(super) const POOLS: &[Line] = &[
    ("ResourcePoolStatusRequestSpec", "", Whole(pool)),
    ("ResourcePoolStatusRequestSpec", "limit", Within(1, 1000)),
    ("ResourcePoolStatusRequestStatus", "poolCount", NotNegative),
    ("ResourcePoolStatusRequestStatus", "pools", Most(1000)),
    ("ResourcePoolStatusRequestStatus", "conditions", Most(10)),
    ("PoolStatus", "", Whole(pool)),
    ("PoolStatus", "poolName", Must("")),
    ("PoolStatus", "generation", Must("")),
    ("PoolStatus", "generation", NotNegative),
    ("PoolStatus", "resourceSliceCount", Least(1)),
    ("PoolStatus", "totalDevices", NotNegative),
    ("PoolStatus", "allocatedDevices", NotNegative),
    ("PoolStatus", "availableDevices", NotNegative),
    ("PoolStatus", "unavailableDevices", NotNegative),
    ("PoolStatus", "nodeName", Text(names::dns1123_subdomain)),
    ("PoolStatus", "validationError", Bytes(256)),
];

/// A driver, and a pool of its if one is named.
fn pool(of: &Value, place: &Place<'_>, causes: &mut Causes) {
    match text(of, "/driver") {
        "" => causes.required(place.field("driver"), ""),
        name => causes.invalid_text(place.field("driver"), name, volume::driver(name)),
    }
    match of["poolName"].as_str() {
        Some("") => causes.invalid(place.field("poolName"), &of["poolName"], "segment 0: must not be empty"),
        name => super::slices::pool_name(name.unwrap_or(""), &place.field("poolName"), causes),
    }
}

/// A question about pools is answered once.
pub(super) fn answer(old: &Value, status: &Value, causes: &mut Causes) {
    if !old["status"].is_null() && old["status"] != *status {
        causes.invalid_part("status", "field is immutable");
    } else if !status.is_null() && status["poolCount"].is_null() {
        causes.required("status.poolCount", "");
    }
}

/// A migration keeps the version that it began at, and has one end, which stays.
pub(super) fn migration(old: &Value, new: &Value, causes: &mut Causes) {
    const VERSION: &str = "status.resourceVersion";
    let [was, is] = [old, new].map(|migration| text(migration, "/status/resourceVersion"));
    if !was.is_empty() && was != is {
        causes.invalid(VERSION, &is.into(), "field is immutable");
    } else if !is.is_empty() && is.parse::<u64>().is_err() {
        causes.invalid(VERSION, &is.into(), "must be a resource version");
    }
    if ["Running", "Succeeded", "Failed"].into_iter().filter(|state| has_condition(new, state)).count() > 1 {
        causes.invalid_part("status.conditions", "only one of Running, Succeeded and Failed may be true");
    }
    for end in ["Succeeded", "Failed"].into_iter().filter(|end| has_condition(old, end) && !has_condition(new, end)) {
        causes.invalid_part("status.conditions", &format!("{end} condition cannot be set to false once it is true"));
    }
}

fn group(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    one_of(&spec["schedulingPolicy"], &["basic", "gang"], &place.field("schedulingPolicy"), causes);
    named(spec, "resourceClaims", usize::MAX, place, causes);
}

fn one_of(part: &Value, members: &[&str], place: &Place<'_>, causes: &mut Causes) {
    let (set, all) = (Vec::from_iter(members.iter().copied().filter(|one| !part[one].is_null())), members.join("`, `"));
    match set.len() {
        0 => causes.invalid(place, &"".into(), &format!("must specify one of: `{all}`")),
        1 => {}
        _ => causes.invalid(
            place,
            &format!("{{{}}}", set.join(", ")).into(),
            &format!("must specify exactly one of: `{all}`"),
        ),
    }
}

/// A list of so many at most, of which no two have one name.
fn named(part: &Value, list: &str, most: usize, place: &Place<'_>, causes: &mut Causes) {
    let (all, mut seen) = (items(part, &["/", list].concat()), Seen::new());
    if all.len() > most {
        return causes.too_many(place.field(list), all.len(), most);
    }
    for (index, name) in all.iter().map(|one| text(one, "/name")).enumerate().filter(|(_, name)| seen.again(*name)) {
        causes.duplicate(place.item(list, index), name);
    }
}

/// Objections to a StorageVersion's name, which is `GROUP.RESOURCE`.
pub(super) fn name_of_versions(name: &str) -> Vec<String> {
    let Some((group, resource)) = name.rsplit_once('.') else {
        return vec!["name must be in the form of <group>.<resource>".to_owned()];
    };
    let of_group = names::dns1123_subdomain(group).into_iter().map(|why| format!("the group segment {why}"));
    of_group.chain(names::dns1035_label(resource).iter().map(|why| format!("the resource segment {why}"))).collect()
}

/// Of a StorageVersion: what is said to be common is so.
pub(super) fn versions(status: &Value, causes: &mut Causes) {
    let (servers, mut seen) = (items(status, "/storageVersions"), Seen::new());
    for (index, one) in servers.iter().enumerate() {
        let (id, place) = (text(one, "/apiServerID"), Place::OBJECT.item("status.storageVersions", index));
        if seen.again(id) {
            causes.duplicate(place.field("apiServerID"), id);
        }
        causes.invalid_text(place.field("apiServerID"), id, names::dns1123_subdomain(id));
        server(one, &place, causes);
    }
    let mut encodings = servers.iter().map(|one| text(one, "/encodingVersion"));
    if status["commonEncodingVersion"].as_str()
        != encodings.next().filter(|first| encodings.all(|other| other == *first))
    {
        causes.invalid(
            "status.commonEncodingVersion",
            &status["commonEncodingVersion"],
            "must be the version that all servers encode, if there is one",
        );
    }
    let mut seen = Seen::new();
    for (index, condition) in items(status, "/conditions").iter().enumerate() {
        let place = Place::OBJECT.item("status", index);
        if seen.again(text(condition, "/type")) {
            causes.invalid(place.field("type"), &condition["type"], "the type of the condition is not unique");
        }
        for (field, word) in ["/type", "/status"].map(|field| (&field[1..], text(condition, field))) {
            causes.invalid_text(place.field(field), word, names::qualified_name(word));
        }
        for field in ["/reason", "/message"].into_iter().filter(|field| text(condition, field).is_empty()) {
            causes.required(place.field(&field[1..]), "");
        }
    }
}

/// A server can decode what it encodes and serves.
fn server(server: &Value, place: &Place<'_>, causes: &mut Causes) {
    let objections = |version: &str| match version.split_once('/').map_or(version, |(_, number)| number) {
        "" => vec!["version part: must be non-empty".to_owned()],
        number => names::dns1035_label(number).iter().map(|why| format!("version part: {why}")).collect(),
    };
    let all = |list| items(server, list).iter().filter_map(Value::as_str);
    let (encoded, decodable) = (text(server, "/encodingVersion"), all("/decodableVersions").collect::<HashSet<_>>());
    causes.invalid_text(place.field("encodingVersion"), encoded, objections(encoded));
    if !decodable.contains(encoded) {
        causes.invalid(
            place.field("decodableVersions"),
            &server["decodableVersions"],
            &format!("decodableVersions must include encodingVersion {encoded}"),
        );
    }
    for list in ["/decodableVersions", "/servedVersions"] {
        for (index, version) in all(list).enumerate() {
            let mut found = objections(version);
            found.extend((!decodable.contains(version)).then(|| "must be included in decodableVersions".to_owned()));
            causes.invalid_text(place.item(&list[1..], index), version, found);
        }
    }
}
