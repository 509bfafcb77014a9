//! Warnings about the cluster's own kinds: addresses in unusual spellings, and outdated annotations and labels.
//!
//! Source: `pkg/api/{service,node,storage,persistentvolume,persistentvolumeclaim}`; KEP-4858.

use api::quantity::Quantity;
use api::resources::Resource;
use serde_json::Value;

use super::{outdated, outdated_keys, parts};
use crate::kinds::address;
use crate::kinds::claim::{CLASS, MOUNT_OPTIONS};
use crate::kinds::service::{TOPOLOGY_HINTS, TOPOLOGY_MODE};
use crate::meta::{items, string_map};

/// Where kinds have addresses or ranges that may be spelt in any way.
const ADDRESSES: &[(&str, &str, &[&str])] = &[
    ("", "services", &["spec", "clusterIPs"]),
    ("", "services", &["spec", "externalIPs"]),
    ("", "services", &["spec", "loadBalancerIP"]),
    ("", "services", &["spec", "loadBalancerSourceRanges"]),
    ("", "endpoints", &["subsets", "addresses", "ip"]),
    ("", "endpoints", &["subsets", "notReadyAddresses", "ip"]),
    ("", "nodes", &["spec", "podCIDRs"]),
    ("networking.k8s.io", "networkpolicies", &["spec", "ingress", "from", "ipBlock", "cidr"]),
    ("networking.k8s.io", "networkpolicies", &["spec", "ingress", "from", "ipBlock", "except"]),
    ("networking.k8s.io", "networkpolicies", &["spec", "egress", "to", "ipBlock", "cidr"]),
    ("networking.k8s.io", "networkpolicies", &["spec", "egress", "to", "ipBlock", "except"]),
];

const RECYCLE: &str = "spec.persistentVolumeReclaimPolicy: The Recycle reclaim policy is deprecated. \
    Instead, the recommended approach is to use dynamic provisioning.";

/// What the writer of a valid status is warned of.
pub fn of_status(resource: &Resource, object: &Value) -> Vec<String> {
    if !matches!((resource.group, resource.name), ("", "services") | ("networking.k8s.io", "ingresses")) {
        return Vec::new();
    }
    let all = items(object, "/status/loadBalancer/ingress").iter().enumerate();
    all.filter_map(|(index, one)| misspelt(&format!("status.loadBalancer.ingress[{index}]"), &one["ip"])).collect()
}

pub(super) fn of(resource: &Resource, is_new: bool, object: &Value, out: &mut Vec<String>) {
    let kind = (resource.group, resource.name);
    for (.., way) in ADDRESSES.iter().filter(|(group, name, _)| (*group, *name) == kind) {
        out.extend(from_root(object, way).iter().filter_map(|(place, one)| misspelt(place, one)));
    }
    let has = |key: &str| object["metadata"]["annotations"].get(key).is_some();
    let replaced = |key: &str, since: &str, field: &str| {
        has(key)
            .then(|| format!("metadata.annotations[{key}]: deprecated since {since}; use {field:?} attribute instead"))
    };
    match kind {
        ("", "services") if has(TOPOLOGY_HINTS) => {
            out.push(format!("annotation {TOPOLOGY_HINTS} is deprecated, please use {TOPOLOGY_MODE} instead"));
        }
        ("", "persistentvolumeclaims") => {
            out.extend(replaced(CLASS, "v1.8", "storageClassName"));
            for side in ["requests", "limits"] {
                out.extend(
                    super::template::fractions(&object["spec"]["resources"][side])
                        .map(|told| format!("spec.resources.{side}{told}")),
                );
            }
        }
        ("", "persistentvolumes") => {
            out.extend(replaced(CLASS, "v1.8", "storageClassName"));
            out.extend(replaced(MOUNT_OPTIONS, "v1.31", "mountOptions"));
            out.extend((object["spec"]["persistentVolumeReclaimPolicy"] == "Recycle").then(|| RECYCLE.to_owned()));
        }
        ("", "resourcequotas") if is_new => {
            out.extend(["cpu", "memory", "ephemeral-storage"].into_iter().filter_map(|name| inverted(object, name)));
        }
        ("discovery.k8s.io", _) if is_new && object["addressType"] == "FQDN" => {
            out.push("spec.addressType: FQDN endpoints are deprecated".to_owned());
        }
        ("node.k8s.io", _) => {
            let labels = string_map(object, "/scheduling/nodeSelector");
            out.extend(labels.filter_map(|(key, _)| Some(format!("scheduling.nodeSelector: {}", outdated(key)?))));
        }
        ("storage.k8s.io", "storageclasses") => {
            let keys = from_root(object, &["allowedTopologies", "matchLabelExpressions", "key"]);
            out.extend(keys.iter().filter_map(|(place, key)| Some(format!("{place}: {}", outdated(key.as_str()?)?))));
        }
        ("storage.k8s.io", "csistoragecapacities") => {
            out.extend(outdated_keys(&from_root(object, &["nodeTopology", "matchExpressions", "key"])));
            let labels = string_map(object, "/nodeTopology/matchLabels");
            out.extend(
                labels.filter_map(|(key, _)| Some(format!("nodeTopology.matchLabels.{key}: {}", outdated(key)?))),
            );
        }
        _ => {}
    }
}

/// [`parts`] of a whole object rather than of its spec.
fn from_root<'a>(object: &'a Value, way: &[&str]) -> Vec<(String, &'a Value)> {
    parts(object, way).into_iter().map(|(place, part)| (place.replacen("spec.", "", 1), part)).collect()
}

pub(super) fn misspelt(place: &str, written: &Value) -> Option<String> {
    let right = address::respelt(written.as_str()?)?;
    Some(if right.contains(':') {
        let what = if right.contains('/') { "CIDR value" } else { "address" };
        format!("{place}: IPv6 {what} {written} should be in RFC 5952 canonical format ({right:?})")
    } else {
        let fate = "will be considered invalid in a future Kubernetes release";
        format!("{place}: non-standard IP address {written} {fate}: use {right:?}")
    })
}

/// A quota that lets more be asked for than may be used.
fn inverted(quota: &Value, name: &str) -> Option<String> {
    let amount = |name: String| Some((quota["spec"]["hard"][&name].as_str()?.parse::<Quantity>().ok()?, name));
    let bare = || amount(name.to_owned()).filter(|_| matches!(name, "cpu" | "memory"));
    let (asked, requests) = amount(format!("requests.{name}")).or_else(bare)?;
    let (most, limits) = amount(format!("limits.{name}"))?;
    (asked > most).then(|| format!("ResourceQuota {requests} ({asked}) should be less than {limits} ({most})"))
}
