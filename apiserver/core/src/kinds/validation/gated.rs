//! Kinds that Kubernetes 1.36 serves only behind feature gates.
//!
//! Source: what the API's reference says of their fields. No answers of a kube-apiserver's are held against these.

use api::names;
use serde_json::Value;

use super::Seen;
use super::causes::{Causes, Place};
use super::rules::Line;
use super::rules::Rule::{Always, Must, Of, Text, Whole, Within};
use crate::meta::{items, text};

const TEMPLATES_MAX: usize = 8;

pub(super) const GANGS: &[Line] = &[
    ("WorkloadSpec", "podGroupTemplates", Must("")),
    ("WorkloadSpec", "", Whole(|spec, place, causes| named(spec, "podGroupTemplates", TEMPLATES_MAX, place, causes))),
    ("TypedLocalObjectReference", "apiGroup", Text(names::dns1123_subdomain)),
    ("TypedLocalObjectReference", "kind", Must("")),
    ("TypedLocalObjectReference", "kind", Text(names::path_segment)),
    ("TypedLocalObjectReference", "name", Must("")),
    ("TypedLocalObjectReference", "name", Text(names::path_segment)),
    ("PodGroupTemplate", "name", Always(names::dns1123_label)),
    ("PodGroupTemplate", "disruptionMode", Of(&["Pod", "PodGroup"])),
    ("PodGroupTemplate", "", Whole(group)),
    ("PodGroupSpec", "disruptionMode", Of(&["Pod", "PodGroup"])),
    ("PodGroupSpec", "", Whole(group)),
    ("GangSchedulingPolicy", "minCount", Must("")),
    ("GangSchedulingPolicy", "minCount", Within(1, i32::MAX as i64)),
    ("PodGroupResourceClaim", "name", Always(names::dns1123_label)),
    (
        "PodGroupResourceClaim",
        "",
        Whole(|claim, place, causes| one_of(claim, ["resourceClaimName", "resourceClaimTemplateName"], place, causes)),
    ),
    ("PodGroupSchedulingConstraints", "", Whole(|all, place, causes| named(all, "topology", 1, place, causes))),
    ("TopologyConstraint", "key", Always(names::qualified_name)),
    ("WorkloadPodGroupTemplateReference", "workloadName", Always(names::dns1123_subdomain)),
    ("WorkloadPodGroupTemplateReference", "podGroupTemplateName", Always(names::dns1123_label)),
];

pub(super) const CERTIFICATES: &[Line] = &[
    ("PodCertificateRequestSpec", "signerName", Must("")),
    ("PodCertificateRequestSpec", "podName", Always(names::dns1123_subdomain)),
    ("PodCertificateRequestSpec", "podUID", Must("")),
    ("PodCertificateRequestSpec", "serviceAccountName", Always(names::dns1123_subdomain)),
    ("PodCertificateRequestSpec", "serviceAccountUID", Must("")),
    ("PodCertificateRequestSpec", "nodeName", Always(names::dns1123_subdomain)),
    ("PodCertificateRequestSpec", "nodeUID", Must("")),
    ("PodCertificateRequestSpec", "maxExpirationSeconds", Within(3600, 91 * 24 * 3600)),
    (
        "PodCertificateRequestSpec",
        "",
        Whole(|spec, place, causes| one_of(spec, ["pkixPublicKey", "stubPKCS10Request"], place, causes)),
    ),
];

pub(super) const POOLS: &[Line] = &[
    ("DeviceTaintSelector", "driver", Text(names::dns1123_subdomain)),
    ("DeviceTaintSelector", "pool", Text(pool)),
    ("DeviceTaintSelector", "device", Text(names::dns1123_label)),
    ("ResourcePoolStatusRequestSpec", "driver", Always(names::dns1123_subdomain)),
    ("ResourcePoolStatusRequestSpec", "poolName", Text(pool)),
    ("ResourcePoolStatusRequestSpec", "limit", Within(1, 1000)),
];

fn pool(name: &str) -> Vec<String> {
    name.split('/').flat_map(names::dns1123_subdomain).collect()
}

fn group(spec: &Value, place: &Place<'_>, causes: &mut Causes) {
    one_of(&spec["schedulingPolicy"], ["basic", "gang"], &place.field("schedulingPolicy"), causes);
    named(spec, "resourceClaims", usize::MAX, place, causes);
}

fn one_of(part: &Value, [one, other]: [&str; 2], place: &Place<'_>, causes: &mut Causes) {
    if part[one].is_null() == part[other].is_null() {
        causes.invalid_part(place, &format!("must specify exactly one of: `{one}`, `{other}`"));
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

/// Of a StorageVersion: each server can decode what it encodes and serves.
pub(super) fn versions(status: &Value, causes: &mut Causes) {
    for (index, server) in items(status, "/storageVersions").iter().enumerate() {
        let used = items(server, "/servedVersions").iter().chain([&server["encodingVersion"]]);
        for version in used.filter(|version| !items(server, "/decodableVersions").contains(version)) {
            causes.invalid_part(
                format_args!("status.storageVersions[{index}].decodableVersions"),
                &format!("must include {version}"),
            );
        }
    }
}

/// Of a PodCertificateRequest: it has one outcome, for ever.
pub(super) fn outcome(old: &Value, status: &Value, causes: &mut Causes) {
    let is_outcome = |condition: &&Value| matches!(text(condition, "/type"), "Issued" | "Denied" | "Failed");
    let [before, now] =
        [old, status].map(|status| items(status, "/conditions").iter().filter(is_outcome).collect::<Vec<_>>());
    if !before.is_empty() && old != status {
        causes.invalid_part("status", "is immutable once the request is issued, denied or failed");
    }
    if now.len() > 1 || now.iter().any(|outcome| outcome["status"] != "True") {
        causes.invalid_part("status.conditions", "may have one of Issued, Denied and Failed, with the status True");
    }
    for field in ["certificateChain", "notBefore", "beginRefreshAt", "notAfter"] {
        if status[field].is_null() == now.iter().any(|outcome| outcome["type"] == "Issued") {
            causes.invalid_part(format_args!("status.{field}"), "must be set if, and only if, the request is issued");
        }
    }
}
