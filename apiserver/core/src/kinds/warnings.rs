//! What is valid and unwise: authors are warned of it.
//!
//! Source: `WarningsOnCreate` and `WarningsOnUpdate` of each kind's strategy; `pkg/api/{pod,service,node}/warnings.go`.

use std::collections::HashMap;

use api::names;
use api::quantity::Quantity;
use api::resources::Resource;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use super::validation::Seen;
use crate::meta::{self, items, string_map, text};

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
/// How annotations of pods begin.
const OUTDATED_ANNOTATIONS: [(&str, &str); 3] = [
    (
        "scheduler.alpha.kubernetes.io/critical-pod",
        r#"non-functional in v1.16+; use the "priorityClassName" field instead"#,
    ),
    ("seccomp.security.alpha.kubernetes.io/pod", r#"non-functional in v1.27+; use the "seccompProfile" field instead"#),
    (super::APP_ARMOR, r#"deprecated since v1.30; use the "appArmorProfile" field instead"#),
];
const OUTDATED_VOLUMES: [(&str, &str); 4] = [
    ("gitRepo", "deprecated in v1.11, and disabled by default in v1.33+"),
    ("glusterfs", "deprecated in v1.25, non-functional in v1.26+"),
    ("cephfs", "deprecated in v1.28, non-functional in v1.31+"),
    ("rbd", "deprecated in v1.28, non-functional in v1.31+"),
];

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
        // Of a pod that is there, nothing of this could be mended.
        if old.is_null() || !path.is_empty() && old["metadata"]["generation"] != new["metadata"]["generation"] {
            let place: String = path.split('/').skip(1).flat_map(|step| [step, "."]).collect();
            let placed =
                |told: String| format!("{place}{}", told.replace(" with spec.", &format!(" with {place}spec.")));
            out.extend(meta::at(new, path).into_iter().flat_map(pod).map(placed));
            out.extend(meta::at(new, path).into_iter().flat_map(|pod| items(pod, "/spec/volumes")).filter_map(volume));
        }
    }
    match (resource.group, resource.name) {
        ("", "services") => service(&new["spec"], &mut out),
        ("", "serviceaccounts") => {
            const STRICT: &str = "kubernetes.io/enforce-mountable-secrets";
            if [old, new].map(|account| account["metadata"]["annotations"].get(STRICT).is_some()) == [false, true] {
                out.push(format!("metadata.annotations[{STRICT}]: deprecated in v1.32+; prefer separate namespaces to isolate access to mounted secrets"));
            }
        }
        ("", "secrets") if new["type"] == "kubernetes.io/tls" => {
            let is_pem = |key: &str| {
                STANDARD
                    .decode(new["data"][key].as_str().unwrap_or(""))
                    .is_ok_and(|text| memchr::memmem::find(&text, b"-----BEGIN ").is_some())
            };
            out.extend(
                [("tls.crt", "certificate"), ("tls.key", "key")]
                    .iter()
                    .find(|(key, _)| !is_pem(key))
                    .map(|(_, what)| format!("tls: failed to find any PEM data in {what} input")),
            );
        }
        ("apps", "statefulsets") if new["spec"]["revisionHistoryLimit"].as_i64().is_some_and(i64::is_negative) => {
            out.push("spec.revisionHistoryLimit: a negative value retains all historical revisions; a value >= 0 is recommended".to_owned());
        }
        _ if resource.custom.is_some() => finalizers(old, new, &mut out),
        _ => {}
    }
    out
}

fn finalizers(old: &Value, new: &Value, out: &mut Vec<String>) {
    const ADVICE: &str =
        "prefer a domain-qualified finalizer name to avoid accidental conflicts with other finalizer writers";
    let mut seen = Seen::new();
    meta::finalizers(old).into_iter().chain(["orphan", "foregroundDeletion"]).for_each(|known| _ = seen.again(known));
    out.extend(
        meta::finalizers(new)
            .into_iter()
            .filter(|name| !name.contains('/') && !seen.again(name))
            .map(|name| format!("metadata.finalizers: {name:?}: {ADVICE}")),
    );
}

fn service(spec: &Value, out: &mut Vec<String>) {
    let (is_headless, is_external, has) =
        (spec["clusterIP"] == "None", spec["type"] == "ExternalName", |field| spec.get(field).is_some());
    let all = [
        (is_headless && has("loadBalancerIP"), "spec.loadBalancerIP is ignored for headless services"),
        (is_headless && has("externalIPs"), "spec.externalIPs is ignored for headless services"),
        (is_headless && spec["sessionAffinity"] == "ClientIP", "spec.SessionAffinity is ignored for headless services"),
        (is_external && has("externalIPs"), r#"spec.externalIPs is ignored when spec.type is "ExternalName""#),
        (!is_external && has("externalName"), r#"spec.externalName is ignored when spec.type is not "ExternalName""#),
    ];
    out.extend(all.into_iter().filter(|(holds, _)| *holds).map(|(_, told)| told.to_owned()));
}

/// The elements of a list whose field is that of an earlier one.
fn repeated<'a>(list: &'a [Value], field: &str) -> impl Iterator<Item = (usize, &'a str)> {
    let mut seen = Seen::new();
    list.iter().map(|one| text(one, field)).enumerate().filter(move |(_, name)| seen.again(*name))
}

fn pod(pod: &Value) -> Vec<String> {
    let (spec, mut out) = (&pod["spec"], Vec::new());
    for (key, _) in string_map(spec, "/nodeSelector") {
        out.extend(
            OUTDATED_LABELS
                .iter()
                .filter(|(label, _)| *label == key)
                .map(|(_, told)| format!("spec.nodeSelector[{key}]: {told}")),
        );
    }
    for (key, _) in string_map(pod, "/metadata/annotations") {
        out.extend(
            OUTDATED_ANNOTATIONS
                .iter()
                .filter(|(start, _)| key.starts_with(start))
                .map(|(_, told)| format!("metadata.annotations[{key}]: {told}")),
        );
    }
    for (index, volume) in items(spec, "/volumes").iter().enumerate() {
        out.extend(
            OUTDATED_VOLUMES
                .iter()
                .filter(|(kind, _)| volume.get(kind).is_some())
                .map(|(kind, told)| format!("spec.volumes[{index}].{kind}: {told}")),
        );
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
            .position(|secret| text(secret, "/name").is_empty())
            .map(|index| format!("spec.imagePullSecrets[{index}].name: invalid empty name \"\"")),
    );
    out.extend(
        repeated(items(spec, "/hostAliases"), "/ip")
            .map(|(index, ip)| format!("spec.hostAliases[{index}].ip: duplicate ip {ip:?}")),
    );
    for list in ["/initContainers", "/containers"] {
        for (index, one) in items(spec, list).iter().enumerate() {
            out.extend(container(one).map(|told| format!("spec.{}[{index}].{told}", &list[1..])));
        }
    }
    let mut seen = HashMap::new();
    for (index, one) in items(spec, "/containers").iter().enumerate() {
        for (at, port) in items(one, "/ports").iter().enumerate() {
            if let Some((other, there)) =
                seen.insert(["containerPort", "protocol", "hostPort", "hostIP"].map(|field| &port[field]), (index, at))
            {
                out.push(format!("spec.containers[{index}].ports[{at}]: duplicate port definition with spec.containers[{other}].ports[{there}]"));
            }
        }
    }
    out
}

fn container(container: &Value) -> impl Iterator<Item = String> {
    let hiding = repeated(items(container, "/env"), "/name").map(|(index, name)| {
        format!("env[{index}]: hides previous definition of {name:?}, which may be dropped when using apply")
    });
    let bytes = ["limits", "requests"].into_iter().flat_map(|side| [(side, "memory"), (side, "ephemeral-storage")]);
    hiding.chain(bytes.filter_map(|(side, name)| {
        let amount = container["resources"][side][name].as_str().filter(|amount| amount.ends_with('m'))?;
        (amount.parse::<Quantity>().ok()?.milli_value() % 1000 != 0).then(|| {
            format!("resources.{side}[{name}]: fractional byte value {amount:?} is invalid, must be an integer")
        })
    }))
}

fn volume(volume: &Value) -> Option<String> {
    let name = &volume["name"];
    if items(volume, "/projected/sources")
        .iter()
        .any(|source| source.as_object().is_some_and(serde_json::Map::is_empty))
    {
        return Some(format!("volume {name} (Projected) has no sources provided"));
    }
    [("configMap", "ConfigMap"), ("secret", "Secret"), ("downwardAPI", "DownwardAPI")].into_iter().find_map(
        |(field, kind)| {
            let (source, (_, path)) = (&volume[field], repeated(items(&volume[field], "/items"), "/path").next()?);
            let of = source.get("name").or(source.get("secretName")).map(|of| format!(" {of}")).unwrap_or_default();
            Some(format!("volume {name} ({kind}{of}): overlapping paths: {path:?} with {path:?}"))
        },
    )
}
