//! What is unwise in a pod or a template of pods: annotations of old, variables and ports that hide others, parts of bytes.
//!
//! Source: `pkg/api/{pod,job}/warnings.go`.

use std::collections::HashMap;

use api::quantity::Quantity;
use serde_json::Value;

use super::{parts, repeated};
use crate::kinds::pod::{APP_ARMOR, SECCOMP, SECCOMP_OF_POD, profile};
use crate::meta::{at, items, text};

/// Annotations, since when they do nothing, and the field that does it.
const IDLE: [(&str, &str, &str); 3] = [
    ("scheduler.alpha.kubernetes.io/critical-pod", "1.16", "priorityClassName"),
    ("security.alpha.kubernetes.io/sysctls", "1.11", "sysctls"),
    ("security.alpha.kubernetes.io/unsafe-sysctls", "1.11", "sysctls"),
];
/// Earlier ports of the same number that a port is held against.
const RIVALS_MAX: usize = 8;
/// Behind so many warnings no more ports are looked at; far fewer are sent.
const WARNINGS_MAX: usize = 1000;

/// Each warning begins with a place within the pod; `above` leads to that, and is empty if it is no template.
pub(super) fn of(pod: &Value, above: &str) -> Vec<String> {
    let (spec, mut out) = (&pod["spec"], annotations(pod, above.is_empty()));
    for (place, one) in ["initContainers", "containers"].into_iter().flat_map(|list| parts(spec, &[list])) {
        let variables = items(one, "/env");
        for (index, name) in repeated(variables, "/name") {
            let (value, earlier) = (text(&variables[index], "/value"), format!("$({name})"));
            if value == earlier || !value.contains(&earlier) {
                out.push(format!(
                    "{place}.env[{index}]: hides previous definition of {name:?}, which may be dropped when using apply"
                ));
            }
        }
        resources(&place, one, &mut out);
    }
    out.extend(fractions(&spec["overhead"]).map(|told| format!("spec.overhead{told}")));
    for (place, claim) in parts(spec, &["volumes", "ephemeral", "volumeClaimTemplate", "spec"]) {
        resources(&place, claim, &mut out);
    }
    for (place, written) in
        [["dnsConfig", "nameservers"], ["hostAliases", "ip"]].iter().flat_map(|way| parts(spec, way))
    {
        out.extend(super::cluster::misspelt(&place, written));
    }
    ports(spec, above, &mut out);
    out
}

/// Of what makes pods: a StatefulSet's claims, and a Job's size.
pub(super) fn of_maker(object: &Value) -> Vec<String> {
    const HUGE: &str = "In Indexed Jobs with a number of completions higher than 10^5 and a parallelism higher than 10^4, \
        Kubernetes might not be able to track completedIndexes when a big number of indexes fail";
    let (spec, mut out) = (&object["spec"], Vec::new());
    for (place, claim) in parts(spec, &["volumeClaimTemplates"]) {
        resources(&place, &claim["spec"], &mut out);
    }
    for (place, job) in [("spec", spec), ("spec.jobTemplate.spec", &spec["jobTemplate"]["spec"])] {
        if job["completionMode"] == "Indexed"
            && job["completions"].as_i64() > Some(100_000)
            && job["parallelism"].as_i64() > Some(10_000)
        {
            out.push(format!("{place}: {HUGE}"));
        }
    }
    out
}

fn annotations(pod: &Value, is_pod: bool) -> Vec<String> {
    let Some(all) = at(pod, "/metadata/annotations") else { return Vec::new() };
    let idle = |key: &str, since: &str, field: &str| {
        all.get(key).map(|_| {
            format!("metadata.annotations[{key}]: non-functional in v{since}+; use the {field:?} field instead")
        })
    };
    let seccomp = |key: &str, owner| {
        idle(key, "1.27", "seccompProfile").filter(|_| at(owner, "/securityContext/seccompProfile").is_none())
    };
    let mut out: Vec<_> = IDLE.iter().filter_map(|(key, since, field)| idle(key, since, field)).collect();
    out.extend(seccomp(SECCOMP_OF_POD, &pod["spec"]));
    out.extend(containers(pod).filter_map(|one| seccomp(&[SECCOMP, text(one, "/name")].concat(), one)));
    // A pod's containers have their fields by now.
    if !is_pod {
        out.extend(app_armor(pod));
    }
    out
}

fn containers(pod: &Value) -> impl Iterator<Item = &Value> {
    items(pod, "/spec/initContainers").iter().chain(items(pod, "/spec/containers"))
}

/// Of the annotations that say what no field does.
pub(super) fn app_armor(pod: &Value) -> impl Iterator<Item = String> {
    const FIELD: &str = "/securityContext/appArmorProfile";
    let all = at(pod, "/metadata/annotations");
    containers(pod).filter_map(move |one| {
        let (all, key) = (all?, [APP_ARMOR, text(one, "/name")].concat());
        let is_news = profile(all[&key].as_str()?).is_none_or(|named| Some(&named) != at(&pod["spec"], FIELD));
        (is_news && at(one, FIELD).is_none()).then(|| {
            format!(r#"metadata.annotations[{key}]: deprecated since v1.30; use the "appArmorProfile" field instead"#)
        })
    })
}

fn resources(place: &str, owner: &Value, out: &mut Vec<String>) {
    for side in ["limits", "requests"] {
        out.extend(fractions(&owner["resources"][side]).map(|told| format!("{place}.resources.{side}{told}")));
    }
}

pub(super) fn fractions(amounts: &Value) -> impl Iterator<Item = String> {
    ["memory", "ephemeral-storage", "storage"].into_iter().filter_map(|name| {
        let amount = amounts[name].as_str().filter(|amount| amount.ends_with('m'))?;
        (amount.parse::<Quantity>().ok()?.milli_value() % 1000 != 0)
            .then(|| format!("[{name}]: fractional byte value {amount:?} is invalid, must be an integer"))
    })
}

fn ports(spec: &Value, above: &str, out: &mut Vec<String>) {
    let all = ["initContainers", "containers"].map(|list| parts(spec, &[list, "ports"]));
    let (mut numbers, mut names) = (HashMap::<_, Vec<(&String, &Value, &str)>>::new(), HashMap::new());
    for (place, port) in all.iter().flatten() {
        if out.len() > WARNINGS_MAX {
            return;
        }
        let [name, protocol, address] = ["/name", "/protocol", "/hostIP"].map(|field| text(port, field));
        let (number, host) = (&port["containerPort"], &port["hostPort"]);
        if !address.is_empty() && host.is_null() {
            let shown =
                format!("{{Name:{name} HostPort:0 ContainerPort:{number} Protocol:{protocol} HostIP:{address}}}");
            out.push(format!("{place}: hostIP set without hostPort: {shown}"));
        }
        let rivals = numbers.entry((number, protocol)).or_default();
        for &(other, its_host, its_address) in rivals.iter().take(RIVALS_MAX) {
            let how = if (host, address) == (its_host, its_address) {
                "duplicate"
            } else if host.is_null() || its_host.is_null() {
                "overlapping"
            } else if host == its_host && address.is_empty() != its_address.is_empty() {
                "dangerously ambiguous"
            } else {
                continue;
            };
            out.push(format!("{place}: {how} port definition with {above}{other}"));
        }
        rivals.push((place, host, address));
        let first = *names.entry(name).or_insert(place);
        if !name.is_empty() && first != place {
            let effect = format!("services and probes that select ports by name will use {above}{first}");
            out.push(format!("{place}: duplicate port name {name:?} with {above}{first}, {effect}"));
        }
    }
}
