//! The Pod Security Standards: each check, from the version of Kubernetes that brought it.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{Demand, Level};
use crate::kinds::APP_ARMOR;
use crate::meta::{at, items, string_map, text};

const LISTS: [&str; 3] = ["/initContainers", "/containers", "/ephemeralContainers"];

pub(super) fn containers(spec: &Value) -> impl Iterator<Item = &Value> {
    LISTS.into_iter().flat_map(|list| items(spec, list))
}

fn quoted<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    names.into_iter().map(|name| format!("{name:?}")).collect::<Vec<_>>().join(", ")
}

/// Of a noun, for so many.
fn ending(count: usize) -> &'static str {
    if count == 1 { "" } else { "s" }
}

/// `container "a"`, `containers "a", "b"`; nothing if there are none.
fn who<'a>(what: &str, names: impl IntoIterator<Item = &'a str>) -> Option<String> {
    let names: Vec<&str> = names.into_iter().collect();
    match names.len() {
        0 => None,
        1 => Some(format!("{what} {}", quoted(names))),
        _ => Some(format!("{what}s {}", quoted(names))),
    }
}

/// The containers for which something holds, as [`who`] names them.
fn those(spec: &Value, holds: impl Fn(&Value) -> bool) -> Option<String> {
    who("container", containers(spec).filter(|container| holds(container)).map(|container| text(container, "/name")))
}

fn is(value: &Value, path: &str, wanted: bool) -> bool {
    at(value, path) == Some(&Value::Bool(wanted))
}

/// What a pod or a template asks for beyond a demand: reasons, each with who does what.
pub(super) fn faults(pod: &Value, demand: Demand) -> Vec<(String, String)> {
    let mut faults: Vec<(String, String)> = Vec::new();
    let mut tell = |reason: &str, detail: Option<String>| match (faults.last_mut(), detail) {
        (Some((last, told)), Some(more)) if last == reason => told.push_str(&format!("; {more}")),
        (_, detail) => faults.extend(detail.map(|detail| (reason.to_owned(), detail))),
    };
    if demand.level >= Level::Baseline {
        app_armor(pod, &mut tell);
        baseline(&pod["spec"], demand, &mut tell);
        tell("seccompProfile", (demand.minor < 19).then(|| seccomp_annotations(pod)).flatten());
    }
    if demand.level == Level::Restricted {
        restricted(&pod["spec"], demand, &mut tell);
    }
    faults
}

/// The pod and those of its containers for which something holds.
fn setters(spec: &Value, holds: impl Fn(&Value) -> bool) -> Option<String> {
    match (holds(spec), those(spec, holds)) {
        (true, Some(containers)) => Some(format!("pod and {containers}")),
        (true, None) => Some("pod".to_owned()),
        (false, containers) => containers,
    }
}

/// Whether a restriction of what only Linux has counts, which came with 1.`since`.
fn restricts(demand: Demand, spec: &Value, since: u32) -> bool {
    demand.level == Level::Restricted
        && demand.minor >= since
        && (demand.minor < 25 || text(spec, "/os/name") != "windows")
}

/// Whether root in the pod is nobody on its node (KEP-127).
fn has_own_users(demand: Demand, spec: &Value) -> bool {
    demand.minor >= 35 && spec["hostUsers"] == false
}

fn se_linux(spec: &Value, demand: Demand) -> Option<String> {
    fn forbidden<'a>(part: &'a Value, field: &str, demand: Demand) -> Option<&'a str> {
        match (field, part["securityContext"]["seLinuxOptions"][field].as_str()?) {
            (_, "") | ("type", "container_t" | "container_init_t" | "container_kvm_t") => None,
            ("type", "container_engine_t") if demand.minor >= 31 => None,
            (_, word) => Some(word),
        }
    }
    let setters =
        setters(spec, |part| ["type", "user", "role"].iter().any(|field| forbidden(part, field, demand).is_some()))?;
    let all =
        |field| BTreeSet::from_iter(containers(spec).chain([spec]).filter_map(|part| forbidden(part, field, demand)));
    let fixed = ["user", "role"].into_iter().filter(|field| !all(field).is_empty());
    let what: Vec<_> =
        who("type", all("type")).into_iter().chain(fixed.map(|field| format!("{field} may not be set"))).collect();
    Some(format!("{setters} set forbidden securityContext.seLinuxOptions: {}", what.join("; ")))
}

fn app_armor(pod: &Value, tell: &mut impl FnMut(&str, Option<String>)) {
    let open = string_map(pod, "/metadata/annotations")
        .filter(|(key, value)| key.starts_with(APP_ARMOR) && *value == "unconfined");
    let mut values: Vec<String> = open.map(|(key, value)| format!("{key}={value:?}")).collect();
    let annotations = (!values.is_empty()).then(|| format!("annotation{}", ending(values.len())));
    let fields = setters(&pod["spec"], |one| text(one, "/securityContext/appArmorProfile/type") == "Unconfined");
    if fields.is_some() {
        values.insert(0, "Unconfined".to_owned());
    }
    if !values.is_empty() {
        let who = Vec::from_iter(fields.into_iter().chain(annotations)).join(" and ");
        let detail = format!(r#"{who} must not set AppArmor profile type to "{}""#, values.join(r#"", ""#));
        tell(&format!("forbidden AppArmor profile{}", ending(values.len())), Some(detail));
    }
}

/// Before 1.19 a profile was named by annotations. The field that came then is held against those versions too, unlike in Kubernetes.
fn seccomp_annotations(pod: &Value) -> Option<String> {
    let names: BTreeSet<&str> = containers(&pod["spec"]).map(|one| text(one, "/name")).collect();
    let is_of_seccomp = |key: &str| {
        let container = key.strip_prefix("container.seccomp.security.alpha.kubernetes.io/");
        key == "seccomp.security.alpha.kubernetes.io/pod" || container.is_some_and(|name| names.contains(name))
    };
    let open =
        string_map(pod, "/metadata/annotations").filter(|(key, value)| *value == "unconfined" && is_of_seccomp(key));
    let open: Vec<String> = open.map(|(key, value)| format!("{key}={value:?}")).collect();
    (!open.is_empty()).then(|| format!("forbidden annotation{} {}", ending(open.len()), open.join(", ")))
}

/// Where a container has its node's agent send requests, if not to its own pod.
fn probed_hosts(container: &Value) -> impl Iterator<Item = &str> {
    let handlers = ["/livenessProbe", "/readinessProbe", "/startupProbe", "/lifecycle/postStart", "/lifecycle/preStop"]
        .into_iter()
        .filter_map(|path| at(container, path));
    handlers
        .flat_map(|handler| [text(handler, "/httpGet/host"), text(handler, "/tcpSocket/host")])
        .filter(|host| !host.is_empty())
}

const CAPABILITIES: [&str; 13] = [
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "MKNOD",
    "NET_BIND_SERVICE",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];

/// Each with the minor version that first allowed it.
const SYSCTLS: [(&str, u32); 12] = [
    ("kernel.shm_rmid_forced", 0),
    ("net.ipv4.ip_local_port_range", 0),
    ("net.ipv4.tcp_syncookies", 0),
    ("net.ipv4.ping_group_range", 0),
    ("net.ipv4.ip_unprivileged_port_start", 0),
    ("net.ipv4.ip_local_reserved_ports", 27),
    ("net.ipv4.tcp_keepalive_time", 29),
    ("net.ipv4.tcp_fin_timeout", 29),
    ("net.ipv4.tcp_keepalive_intvl", 29),
    ("net.ipv4.tcp_keepalive_probes", 29),
    ("net.ipv4.tcp_rmem", 32),
    ("net.ipv4.tcp_wmem", 32),
];

fn baseline(spec: &Value, demand: Demand, tell: &mut impl FnMut(&str, Option<String>)) {
    let context = |rest: &str| format!("/securityContext/{rest}");
    // The restricted level has its own word on these.
    if !restricts(demand, spec, 22) {
        capabilities(spec, &CAPABILITIES, "non-default capabilities", tell);
    }
    let shared: Vec<String> = ["hostNetwork", "hostPID", "hostIPC"]
        .into_iter()
        .filter(|field| spec.get(*field) == Some(&Value::Bool(true)))
        .map(|field| format!("{field}=true"))
        .collect();
    tell("host namespaces", (!shared.is_empty()).then(|| shared.join(", ")));
    if demand.level == Level::Baseline {
        let volumes = items(spec, "/volumes").iter().filter(|volume| volume.get("hostPath").is_some());
        tell("hostPath volumes", who("volume", volumes.map(|volume| text(volume, "/name"))));
    }
    // In the order of the alphabet, as there.
    let ports: BTreeSet<String> = containers(spec)
        .flat_map(|container| items(container, "/ports"))
        .filter_map(|port| port["hostPort"].as_i64().filter(|port| *port != 0).map(|port| port.to_string()))
        .collect();
    let users = those(spec, |c| items(c, "/ports").iter().any(|p| p.get("hostPort").is_some_and(|port| *port != 0)));
    let using = |who: String| format!("{who} {}", if who.starts_with("containers") { "use" } else { "uses" });
    let shown = format!("hostPort{} {}", ending(ports.len()), Vec::from_iter(ports).join(", "));
    tell("hostPort", users.map(|users| format!("{} {shown}", using(users))));
    let probing = those(spec, |container| demand.minor >= 34 && probed_hosts(container).next().is_some());
    let hosts = who("probe or lifecycle host", BTreeSet::from_iter(containers(spec).flat_map(probed_hosts)));
    tell("probe or lifecycle host", probing.zip(hosts).map(|(who, hosts)| format!("{} {hosts}", using(who))));
    let privileged = those(spec, |container| is(container, &context("privileged"), true));
    tell("privileged", privileged.map(|who| format!("{who} must not set securityContext.privileged=true")));
    let unmasked = those(spec, |container| !matches!(text(container, &context("procMount")), "" | "Default"));
    let unmasked = unmasked.filter(|_| demand.level == Level::Restricted || !has_own_users(demand, spec));
    tell("procMount", unmasked.map(|who| format!("{who} must not set securityContext.procMount to \"Unmasked\"")));
    tell("seLinuxOptions", se_linux(spec, demand));
    if !restricts(demand, spec, 19) {
        let is_unconfined = |value: &Value| text(value, &context("seccompProfile/type")) == "Unconfined";
        let open = setters(spec, is_unconfined);
        let why = "must not set securityContext.seccompProfile.type to \"Unconfined\"";
        tell("seccompProfile", open.map(|who| format!("{who} {why}")));
    }
    let sysctls = items(spec, "/securityContext/sysctls").iter().map(|sysctl| text(sysctl, "/name"));
    let is_safe = |name: &str| SYSCTLS.iter().any(|(safe, since)| *safe == name && demand.minor >= *since);
    let forbidden: Vec<&str> = sysctls.filter(|name| !is_safe(name)).collect();
    tell("forbidden sysctls", (!forbidden.is_empty()).then(|| forbidden.join(", ")));
    let is_host_process = |value: &Value| is(value, &context("windowsOptions/hostProcess"), true);
    let hosts = setters(spec, is_host_process);
    tell("hostProcess", hosts.map(|who| format!("{who} must not set securityContext.windowsOptions.hostProcess=true")));
}

fn capabilities(spec: &Value, allowed: &[&str], reason: &str, tell: &mut impl FnMut(&str, Option<String>)) {
    let added = |container: &Value| -> Vec<String> {
        let added = items(container, "/securityContext/capabilities/add").iter().filter_map(Value::as_str);
        added.filter(|name| !allowed.contains(name)).map(str::to_owned).collect()
    };
    let mut all: Vec<String> = containers(spec).flat_map(added).collect();
    all.sort();
    all.dedup();
    let who = those(spec, |container| !added(container).is_empty());
    let names = quoted(all.iter().map(String::as_str));
    tell(reason, who.map(|who| format!("{who} must not include {names} in securityContext.capabilities.add")));
}

const VOLUMES: [&str; 9] = [
    "configMap",
    "csi",
    "downwardAPI",
    "emptyDir",
    "ephemeral",
    "image",
    "persistentVolumeClaim",
    "projected",
    "secret",
];

fn restricted(spec: &Value, demand: Demand, tell: &mut impl FnMut(&str, Option<String>)) {
    let context = |rest: &str| format!("/securityContext/{rest}");
    let escalating = those(spec, |container| {
        restricts(demand, spec, 8) && !is(container, &context("allowPrivilegeEscalation"), false)
    });
    let why = "must set securityContext.allowPrivilegeEscalation=false";
    tell("allowPrivilegeEscalation != false", escalating.map(|who| format!("{who} {why}")));
    if restricts(demand, spec, 22) {
        let drops_all =
            |container: &Value| items(container, &context("capabilities/drop")).iter().any(|name| name == "ALL");
        let keeping = those(spec, |container| !drops_all(container));
        let why = "must set securityContext.capabilities.drop=[\"ALL\"]";
        tell("unrestricted capabilities", keeping.map(|who| format!("{who} {why}")));
        capabilities(spec, &["NET_BIND_SERVICE"], "unrestricted capabilities", tell);
    }
    let kind = |volume: &Value| {
        let fields = volume.as_object().into_iter().flat_map(|volume| volume.keys());
        fields.into_iter().find(|field| *field != "name").cloned().unwrap_or_else(|| "emptyDir".to_owned())
    };
    let others: Vec<&Value> = items(spec, "/volumes").iter().filter(|v| !VOLUMES.contains(&kind(v).as_str())).collect();
    let mut kinds: Vec<String> = others.iter().map(|volume| kind(volume)).collect();
    kinds.sort();
    kinds.dedup();
    let names = who("volume", others.iter().map(|volume| text(volume, "/name")));
    let (verb, ending) = (if others.len() == 1 { "uses" } else { "use" }, if kinds.len() == 1 { "" } else { "s" });
    let shown = quoted(kinds.iter().map(String::as_str));
    tell("restricted volume types", names.map(|who| format!("{who} {verb} restricted volume type{ending} {shown}")));
    // Nobody says what is wrong, and what the pod says counts for containers that are silent.
    let demanded = |field: &str, wrong: Value, [not, must]: [&str; 2]| {
        let (path, field) = (context(field), field.replace('/', "."));
        let silent = || those(spec, |container| at(container, &path).or(at(spec, &path)).is_none());
        let saying = setters(spec, |one| at(one, &path) == Some(&wrong))
            .map(|who| format!("{who} must not set securityContext.{field}{not}"));
        saying.or_else(|| silent().map(|who| format!("pod or {who} must set securityContext.{field}{must}")))
    };
    if !has_own_users(demand, spec) {
        tell("runAsNonRoot != true", demanded("runAsNonRoot", false.into(), ["=false", "=true"]));
        let roots = setters(spec, |one| demand.minor >= 23 && one["securityContext"]["runAsUser"] == 0);
        tell("runAsUser=0", roots.map(|who| format!("{who} must not set runAsUser=0")));
    }
    if restricts(demand, spec, 19) {
        let told = [r#" to "Unconfined""#, r#" to "RuntimeDefault" or "Localhost""#];
        tell("seccompProfile", demanded("seccompProfile/type", "Unconfined".into(), told));
    }
}
