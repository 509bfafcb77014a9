//! What is valid and unwise: authors are warned of it.
//!
//! Source: `WarningsOnCreate` and `WarningsOnUpdate` of each kind's strategy; `pkg/api/{pod,service,node}/warnings.go`.

mod cluster;
mod files;
mod key_pair;
mod template;

use api::names;
use api::resources::Resource;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use super::validation::Seen;
use crate::meta::{self, items, string_map, text};

pub use cluster::of_status;

/// Labels of nodes, and what is said of each.
const OUTDATED_LABELS: [(&str, &str); 6] = [
    ("beta.kubernetes.io/arch", r#"deprecated since v1.14; use "kubernetes.io/arch" instead"#),
    ("beta.kubernetes.io/os", r#"deprecated since v1.14; use "kubernetes.io/os" instead"#),
    ("beta.kubernetes.io/instance-type", r#"deprecated since v1.17; use "node.kubernetes.io/instance-type" instead"#),
    (
        "failure-domain.beta.kubernetes.io/region",
        r#"deprecated since v1.17; use "topology.kubernetes.io/region" instead"#,
    ),
    ("failure-domain.beta.kubernetes.io/zone", r#"deprecated since v1.17; use "topology.kubernetes.io/zone" instead"#),
    ("node-role.kubernetes.io/master", r#"use "node-role.kubernetes.io/control-plane" instead"#),
];
/// The names are those that Kubernetes tells.
const OUTDATED_VOLUMES: [(&str, &str); 9] = [
    ("photonPersistentDisk", "deprecated in v1.11, non-functional in v1.16+"),
    ("scaleIO", "deprecated in v1.16, non-functional in v1.22+"),
    ("flocker", "deprecated in v1.22, non-functional in v1.25+"),
    ("storageOS", "deprecated in v1.22, non-functional in v1.25+"),
    ("quobyte", "deprecated in v1.22, non-functional in v1.25+"),
    ("gitRepo", "deprecated in v1.11, and disabled by default in v1.33+"),
    ("glusterfs", "deprecated in v1.25, non-functional in v1.26+"),
    ("cephfs", "deprecated in v1.28, non-functional in v1.31+"),
    ("rbd", "deprecated in v1.28, non-functional in v1.31+"),
];

/// What is told of a new object before it is prepared, which makes fields of a pod's annotations.
pub fn of_unprepared(resource: &Resource, new: &Value) -> Vec<String> {
    let is_pod = (resource.group, resource.name) == ("", "pods");
    if is_pod && new["spec"]["os"]["name"] != "windows" { template::app_armor(new).collect() } else { Vec::new() }
}

/// What the author of a valid object is warned of; `old` is null if it is new.
pub fn of(resource: &Resource, old: &Value, new: &Value) -> Vec<String> {
    let mut out = Vec::new();
    if let Some(path) = super::pod_template(resource) {
        let objections = if old.is_null() && !matches!(resource.kind, "PodTemplate" | "DaemonSet") {
            names::dns1123_label(meta::name(new))
        } else {
            Vec::new()
        };
        if !objections.is_empty() {
            let used = if path.is_empty() { "the Pod's hostname" } else { "Pod names and hostnames" };
            out.push(format!("metadata.name: this is used in {used}, which can result in surprising behavior; a DNS label is recommended: [{}]", objections.join(" ")));
        }
        // Of a pod that is there, nothing of this could be mended. Kubernetes looks at a ReplicationController as it was before.
        if old.is_null() || !path.is_empty() && old["metadata"]["generation"] != new["metadata"]["generation"] {
            let place: String = path.split('/').skip(1).flat_map(|step| [step, "."]).collect();
            let made =
                meta::at(if resource.kind == "ReplicationController" && !old.is_null() { old } else { new }, path)
                    .unwrap_or(&Value::Null);
            let all = pod(made).into_iter().chain(template::of(made, &place));
            out.extend(all.map(|told| format!("{place}{told}")));
            out.extend(items(made, "/spec/volumes").iter().flat_map(files::of));
            out.extend(template::of_maker(new));
        }
    }
    cluster::of(resource, old.is_null(), new, &mut out);
    match (resource.group, resource.name) {
        ("", "services") => service(&new["spec"], &mut out),
        ("", "persistentvolumes") => {
            let steps = ["nodeAffinity", "required", "nodeSelectorTerms", "matchExpressions", "key"];
            out.extend(outdated_keys(&parts(&new["spec"], &steps)));
            out.extend(outdated_source(&new["spec"]).map(|told| format!("spec.{told}")));
        }
        ("", "nodes") if new["spec"].get("externalID").is_some() => {
            out.push("spec.externalID: this field is deprecated, and is unused by Kubernetes".to_owned());
        }
        ("networking.k8s.io", "ingresses")
            if old.is_null()
                && new["spec"].get("ingressClassName").is_none()
                && new["metadata"]["annotations"].get("kubernetes.io/ingress.class").is_some() =>
        {
            out.push(
                r#"annotation "kubernetes.io/ingress.class" is deprecated, please use 'spec.ingressClassName' instead"#
                    .to_owned(),
            );
        }
        ("", "serviceaccounts") => {
            const STRICT: &str = "kubernetes.io/enforce-mountable-secrets";
            if [old, new].map(|account| account["metadata"]["annotations"].get(STRICT).is_some()) == [false, true] {
                out.push(format!("metadata.annotations[{STRICT}]: deprecated in v1.32+; prefer separate namespaces to isolate access to mounted secrets"));
            }
        }
        ("", "secrets") if new["type"] == "kubernetes.io/tls" => {
            let [certificate, key] =
                ["/data/tls.crt", "/data/tls.key"].map(|place| STANDARD.decode(text(new, place)).unwrap_or_default());
            out.extend(key_pair::check(&certificate, &key).err());
        }
        ("apps", "statefulsets") if new["spec"]["revisionHistoryLimit"].as_i64().is_some_and(i64::is_negative) => {
            out.push("spec.revisionHistoryLimit: a negative value retains all historical revisions; a value >= 0 is recommended".to_owned());
        }
        ("storage.k8s.io", "csidrivers")
            if new["spec"].get("serviceAccountTokenInSecrets").is_none()
                && !items(new, "/spec/tokenRequests").is_empty()
                && old["spec"]["tokenRequests"] != new["spec"]["tokenRequests"] =>
        {
            out.push("spec.serviceAccountTokenInSecrets is unset; if supported by this CSI driver, set to true to prevent possible logging of tokens in volume attributes".to_owned());
        }
        ("resource.k8s.io", "resourceslices") if text(new, "/spec/driver").contains(char::is_uppercase) => {
            let driver = &new["spec"]["driver"];
            out.push(format!("spec.driver: driver names should be lowercase; {driver} contains uppercase characters"));
        }
        (super::DEFINITIONS, _) => out.extend(crate::custom::schema::unrecognized_formats(old, new)),
        _ if resource.custom.is_some() => finalizers(old, new, &mut out),
        _ => {}
    }
    out
}

fn finalizers(old: &Value, new: &Value, out: &mut Vec<String>) {
    let advice = |name: &str| {
        let path = if name.contains('.') { " including a path (/)" } else { "" };
        format!(
            "prefer a domain-qualified finalizer name{path} to avoid accidental conflicts with other finalizer writers"
        )
    };
    let mut seen = Seen::new();
    meta::finalizers(old)
        .into_iter()
        .chain(["kubernetes", "orphan", "foregroundDeletion"])
        .for_each(|known| _ = seen.again(known));
    out.extend(
        meta::finalizers(new)
            .into_iter()
            .filter(|name| !name.contains('/') && !seen.again(name))
            .map(|name| format!("metadata.finalizers: {name:?}: {}", advice(name))),
    );
}

fn service(spec: &Value, out: &mut Vec<String>) {
    let (is_headless, is_external, has) =
        (spec["clusterIP"] == "None", spec["type"] == "ExternalName", |field| spec.get(field).is_some());
    let all = [
        (has("externalIPs"), "spec.externalIPs is deprecated and may no longer be implemented in some clusters"),
        (is_headless && has("loadBalancerIP"), "spec.loadBalancerIP is ignored for headless services"),
        (is_headless && has("externalIPs"), "spec.externalIPs is ignored for headless services"),
        (is_headless && spec["sessionAffinity"] == "ClientIP", "spec.SessionAffinity is ignored for headless services"),
        (is_external && has("externalIPs"), r#"spec.externalIPs is ignored when spec.type is "ExternalName""#),
        (!is_external && has("externalName"), r#"spec.externalName is ignored when spec.type is not "ExternalName""#),
        (
            spec["trafficDistribution"] == "PreferClose",
            r#"spec.trafficDistribution: "PreferClose" is deprecated; use "PreferSameZone""#,
        ),
    ];
    out.extend(all.into_iter().filter(|(holds, _)| *holds).map(|(_, told)| told.to_owned()));
}

fn outdated_source(volume: &Value) -> impl Iterator<Item = String> {
    let has = |kind: &str| volume.get(if kind == "storageOS" { "storageos" } else { kind }).is_some();
    OUTDATED_VOLUMES.iter().filter(move |(kind, _)| has(kind)).map(|(kind, told)| format!("{kind}: {told}"))
}

/// The elements of a list whose field is that of an earlier one.
fn repeated<'a>(list: &'a [Value], field: &str) -> impl Iterator<Item = (usize, &'a str)> {
    let mut seen = Seen::new();
    list.iter().map(|one| text(one, field)).enumerate().filter(move |(_, name)| seen.again(*name))
}

fn pod(pod: &Value) -> Vec<String> {
    let spec = &pod["spec"];
    let mut out = placement(spec);
    for (index, volume) in items(spec, "/volumes").iter().enumerate() {
        out.extend(outdated_source(volume).map(|told| format!("spec.volumes[{index}].{told}")));
    }
    if spec["terminationGracePeriodSeconds"].as_i64().is_some_and(i64::is_negative) {
        out.push(
            "spec.terminationGracePeriodSeconds: must be >= 0; negative values are invalid and will be treated as 1"
                .to_owned(),
        );
    }
    let secrets = items(spec, "/imagePullSecrets");
    out.extend(
        repeated(secrets, "/name")
            .map(|(index, name)| format!("spec.imagePullSecrets[{index}].name: duplicate name {name:?}")),
    );
    out.extend(
        secrets
            .iter()
            .enumerate()
            .filter(|(_, secret)| text(secret, "/name").is_empty())
            .map(|(index, _)| format!("spec.imagePullSecrets[{index}].name: invalid empty name \"\"")),
    );
    out.extend(
        repeated(items(spec, "/hostAliases"), "/ip")
            .map(|(index, ip)| format!("spec.hostAliases[{index}].ip: duplicate ip {ip:?}")),
    );
    out
}

fn outdated(key: &str) -> Option<&'static str> {
    OUTDATED_LABELS.iter().find(|(label, _)| *label == key).map(|(_, told)| *told)
}

fn outdated_keys(keys: &[(String, &Value)]) -> Vec<String> {
    keys.iter()
        .filter_map(|(place, key)| Some(format!("{place}: {} is {}", key.as_str()?, outdated(key.as_str()?)?)))
        .collect()
}

/// Selectors that don't select what they seem to.
fn placement(spec: &Value) -> Vec<String> {
    const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";
    const PREFERRED: &str = "preferredDuringSchedulingIgnoredDuringExecution";
    let selected = string_map(spec, "/nodeSelector");
    let mut out: Vec<_> =
        selected.filter_map(|(key, _)| Some(format!("spec.nodeSelector[{key}]: {}", outdated(key)?))).collect();
    let mut of_pods = parts(spec, &["topologySpreadConstraints"]);
    let mut keys = parts(spec, &["topologySpreadConstraints", "topologyKey"]);
    for way in [[REQUIRED, "nodeSelectorTerms"], [PREFERRED, "preference"]] {
        let of_nodes = |field| parts(spec, &["affinity", "nodeAffinity", way[0], way[1], "matchExpressions", field]);
        keys.extend(of_nodes("key"));
        for (place, value) in of_nodes("values").iter().filter_map(|(place, value)| Some((place, value.as_str()?))) {
            // An answer has room for a dozen of these.
            if out.len() < 100 {
                out.extend(names::label_value(value).iter().map(|why| format!("{place}: {value} is invalid, {why}")));
            }
        }
    }
    out.extend(outdated_keys(&keys));
    for side in ["podAffinity", "podAntiAffinity"] {
        of_pods.extend(parts(spec, &["affinity", side, REQUIRED]));
        of_pods.extend(parts(spec, &["affinity", side, PREFERRED, "podAffinityTerm"]));
    }
    let blind = of_pods.iter().filter(|(_, term)| term["labelSelector"].is_null());
    out.extend(
        blind.map(|(place, _)| format!("{place}.labelSelector: a null labelSelector results in matching no pod")),
    );
    out
}

/// What some fields lead to, through every element of each list on the way, and where that is.
fn parts<'a>(spec: &'a Value, way: &[&str]) -> Vec<(String, &'a Value)> {
    let Some((field, before)) = way.split_last() else { return vec![("spec".to_owned(), spec)] };
    if spec.get(way[0]).is_none() {
        return Vec::new();
    }
    let step = |(place, part): (String, &'a Value)| match &part[field] {
        Value::Null => Vec::new(),
        Value::Array(list) => {
            list.iter().enumerate().map(|(index, one)| (format!("{place}.{field}[{index}]"), one)).collect()
        }
        one => vec![(format!("{place}.{field}"), one)],
    };
    parts(spec, before).into_iter().flat_map(step).collect()
}
