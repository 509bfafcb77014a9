//! Which pods a node refuses. A scheduler sends none that don't fit, but anybody may name a node himself.
//!
//! Source: kubelet `lifecycle/predicate.go`, `sysctl/allowlist.go`, `sysctl/safe_sysctls.go`; `pkg/security/apparmor/validate.go`.

use std::array::from_fn;

use k8s_openapi::api::core::v1::{
    ContainerPort, NodeSelectorRequirement, NodeSelectorTerm, PodSpec, Taint, Toleration,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

use crate::amounts::Amounts;
use crate::groups::request_of;
use crate::huge_pages::{self, HugePages};
use crate::restart::is_sidecar;
use crate::status::Ended;

/// Pods of a node. Source: kubelet `maxPods`.
pub const PODS_MAX: i64 = 110;
const RESOURCES: [&str; 4] = ["pods", "cpu", "memory", "ephemeral-storage"];

/// So much of each of [`RESOURCES`]: a number, millicores, bytes, bytes.
pub(crate) type Demand = [i64; 4];

/// Settings of the kernel by which a pod harms nobody else.
const SAFE_SYSCTLS: [&str; 12] = [
    "kernel.shm_rmid_forced",
    "net.ipv4.ip_local_port_range",
    "net.ipv4.ip_local_reserved_ports",
    "net.ipv4.ip_unprivileged_port_start",
    "net.ipv4.ping_group_range",
    "net.ipv4.tcp_fin_timeout",
    "net.ipv4.tcp_keepalive_intvl",
    "net.ipv4.tcp_keepalive_probes",
    "net.ipv4.tcp_keepalive_time",
    "net.ipv4.tcp_rmem",
    "net.ipv4.tcp_syncookies",
    "net.ipv4.tcp_wmem",
];

fn rejected(reason: &str, why: &str) -> Result<(), Ended> {
    Err(Ended::rejected(reason, why))
}

/// A sysctl's name with dots between its parts: it may be written with slashes, and then has dots within them.
pub fn sysctl_name(name: &str) -> String {
    let swap = |c| match c {
        '.' => '/',
        '/' => '.',
        other => other,
    };
    let has_slashes = name.chars().find(|c| matches!(c, '.' | '/')) == Some('/');
    if has_slashes { name.chars().map(swap).collect() } else { name.to_owned() }
}

/// Whether a pod may run here at all. `unsafe_sysctls` are allowed beside the safe ones; each may end in `*`.
///
/// # Errors
/// Why not.
pub fn allows(spec: &PodSpec, unsafe_sysctls: &[String]) -> Result<(), Ended> {
    if spec.os.as_ref().is_some_and(|os| os.name != "linux") {
        return rejected("PodOSNotSupported", "Failed to admit pod as the OS field doesn't match node OS");
    }
    for sysctl in spec.security_context.iter().flat_map(|context| context.sysctls.iter().flatten()) {
        let name = sysctl_name(&sysctl.name);
        let covers = |pattern: &str| pattern.strip_suffix('*').map_or(pattern == name, |stem| name.starts_with(stem));
        let (namespace, is_hosts) =
            if name.starts_with("net.") { ("net", spec.host_network) } else { ("ipc", spec.host_ipc) };
        if !SAFE_SYSCTLS.into_iter().chain(unsafe_sysctls.iter().map(String::as_str)).any(covers) {
            return rejected("SysctlForbidden", &format!("forbidden sysctl: {name:?} not allowlisted"));
        }
        if is_hosts == Some(true) {
            return rejected(
                "SysctlForbidden",
                &format!("forbidden sysctl: {name:?} not allowed with host {namespace} enabled"),
            );
        }
    }
    Ok(())
}

/// Whether a pod does without AppArmor, which this node hasn't.
///
/// # Errors
/// That it asks for a profile.
pub fn is_unconfined(spec: &PodSpec) -> Result<(), Ended> {
    let of_pod = spec.security_context.as_ref().and_then(|whole| whole.app_armor_profile.as_ref());
    let containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let of_containers = containers.filter_map(|one| one.security_context.as_ref()?.app_armor_profile.as_ref());
    if of_containers.chain(of_pod).all(|profile| profile.type_ == "Unconfined") {
        return Ok(());
    }
    rejected("AppArmor", "Cannot enforce AppArmor: AppArmor is not enabled on the host")
}

/// What a pod takes of its node.
pub(crate) fn demand(spec: &PodSpec) -> Demand {
    RESOURCES.map(|name| if name == "pods" { 1 } else { request_of(spec, name) })
}

fn total(all: impl Iterator<Item = Demand>) -> Demand {
    all.fold(Demand::default(), |sum, one| from_fn(|at| sum[at].saturating_add(one[at])))
}

fn capacity(allocatable: Amounts) -> Demand {
    [PODS_MAX, allocatable.milli_cpus, allocatable.memory, allocatable.disk]
}

/// What others would have to give up for a pod to fit.
pub(crate) fn lacks(spec: &PodSpec, others: &[&PodSpec], allocatable: Amounts) -> Demand {
    let (asked, used, capacity) =
        (demand(spec), total(others.iter().map(|other| demand(other))), capacity(allocatable));
    from_fn(|at| if asked[at] > 0 { asked[at].saturating_add(used[at]).saturating_sub(capacity[at]).max(0) } else { 0 })
}

/// Whether a pod has room beside those that are there.
///
/// # Errors
/// What it lacks.
pub fn fits(spec: &PodSpec, others: &[&PodSpec], allocatable: Amounts) -> Result<(), Ended> {
    let (asked, used) = (demand(spec), total(others.iter().map(|other| demand(other))));
    let (lacks, capacity) = (lacks(spec, others, allocatable), capacity(allocatable));
    if let Some(at) = lacks.iter().position(|amount| *amount > 0) {
        return too_little(RESOURCES[at], asked[at], used[at], capacity[at]);
    }
    let is_taken = |port| others.iter().flat_map(|other| host_ports(other)).any(|taken| collide(port, taken));
    if host_ports(spec).any(is_taken) {
        return rejected(
            "NodePorts",
            "Predicate NodePorts failed: node(s) didn't have free ports for the requested pod ports",
        );
    }
    Ok(())
}

/// The same of large pages, of which the node has these.
///
/// # Errors
/// What it lacks.
pub fn has_pages(spec: &PodSpec, others: &[&PodSpec], pages: &[HugePages]) -> Result<(), Ended> {
    for name in huge_pages::asked(spec) {
        let used = others.iter().map(|other| request_of(other, name)).fold(0, i64::saturating_add);
        let capacity = pages.iter().find(|size| size.resource() == name).map_or(0, |size| size.bytes);
        let asked = request_of(spec, name);
        if asked > 0 && asked.saturating_add(used) > capacity {
            return too_little(name, asked, used, capacity);
        }
    }
    Ok(())
}

fn too_little(name: &str, asked: i64, used: i64, capacity: i64) -> Result<(), Ended> {
    let why =
        format!("Node didn't have enough resource: {name}, requested: {asked}, used: {used}, capacity: {capacity}");
    rejected(&format!("OutOf{name}"), &why)
}

/// Whether a pod selects the node of this name and these labels.
///
/// # Errors
/// That it doesn't.
pub fn selects(spec: &PodSpec, node: &ObjectMeta) -> Result<(), Ended> {
    let label = |key: &str| node.labels.as_ref()?.get(key);
    let holds = |wanted: &NodeSelectorRequirement, own: Option<&String>| {
        let values = wanted.values.as_deref().unwrap_or_default();
        let [number, bound] = [own, values.first()].map(|text| text?.parse::<i64>().ok());
        match wanted.operator.as_str() {
            operator @ ("In" | "NotIn") => own.is_some_and(|own| values.contains(own)) == (operator == "In"),
            operator @ ("Gt" | "Lt") => number
                .zip(bound)
                .is_some_and(|(number, bound)| if operator == "Gt" { number > bound } else { number < bound }),
            operator => own.is_some() == (operator == "Exists"),
        }
    };
    let meets = |term: &NodeSelectorTerm| {
        term.match_expressions.iter().flatten().all(|one| holds(one, label(&one.key)))
            && term.match_fields.iter().flatten().all(|one| holds(one, node.name.as_ref()))
    };
    let required = spec
        .affinity
        .as_ref()
        .and_then(|all| all.node_affinity.as_ref()?.required_during_scheduling_ignored_during_execution.as_ref());
    if spec.node_selector.iter().flatten().all(|(key, value)| label(key) == Some(value))
        && required.is_none_or(|terms| terms.node_selector_terms.iter().any(meets))
    {
        return Ok(());
    }
    rejected("NodeAffinity", "Predicate NodeAffinity failed: node(s) didn't match Pod's node affinity/selector")
}

/// Whether a pod tolerates the taints that would drive it off a node.
///
/// # Errors
/// That it doesn't.
pub fn tolerates(spec: &PodSpec, taints: &[Taint]) -> Result<(), Ended> {
    let text = |value: &Option<String>| value.clone().unwrap_or_default();
    let covers = |own: &Toleration, taint: &Taint| {
        ["", &taint.effect].contains(&text(&own.effect).as_str())
            && ["", &taint.key].contains(&text(&own.key).as_str())
            && (text(&own.operator) == "Exists" || text(&own.value) == text(&taint.value))
    };
    let mut driving = taints.iter().filter(|taint| taint.effect == "NoExecute");
    if driving.all(|taint| spec.tolerations.iter().flatten().any(|own| covers(own, taint))) {
        return Ok(());
    }
    let why = "Predicate TaintToleration failed: node(s) had taints that the pod didn't tolerate";
    rejected("TaintToleration", why)
}

/// Whether a pod's label, if it has that one, says that it is for this operating system.
///
/// # Errors
/// That it doesn't.
pub fn is_for_linux(pod: &ObjectMeta) -> Result<(), Ended> {
    if pod.labels.as_ref().and_then(|labels| labels.get("kubernetes.io/os")).is_none_or(|os| os == "linux") {
        return Ok(());
    }
    let why = "Failed to admit pod as the `kubernetes.io/os` label doesn't match node label";
    rejected("PodOSSelectorNodeLabelDoesNotMatch", why)
}

/// Whether a pod's users are in no groups but those that it names.
pub fn has_strict_groups(spec: &PodSpec) -> bool {
    spec.security_context.as_ref().is_some_and(|whole| whole.supplemental_groups_policy.as_deref() == Some("Strict"))
}

/// Whether a pod does without those, which this node's runtime hasn't.
///
/// # Errors
/// That it asks for them.
pub fn has_merged_groups(spec: &PodSpec) -> Result<(), Ended> {
    if !has_strict_groups(spec) {
        return Ok(());
    }
    rejected("SupplementalGroupsPolicyNotSupported", "SupplementalGroupsPolicy=Strict is not supported in this node")
}

/// The ports of a pod that are the node's as well.
pub fn host_ports(spec: &PodSpec) -> impl Iterator<Item = &ContainerPort> {
    let running = spec.containers.iter().chain(spec.init_containers.iter().flatten().filter(|one| is_sidecar(one)));
    running.flat_map(|one| one.ports.iter().flatten()).filter(|port| port.host_port.is_some_and(|number| number > 0))
}

fn collide(a: &ContainerPort, b: &ContainerPort) -> bool {
    let is_everywhere = |port: &ContainerPort| matches!(port.host_ip.as_deref(), None | Some("" | "0.0.0.0"));
    let [of_a, of_b] = [a, b].map(|port| (port.host_port, port.protocol.as_deref().unwrap_or("TCP")));
    of_a == of_b && (is_everywhere(a) || is_everywhere(b) || a.host_ip == b.host_ip)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    #[test]
    fn only_listed_sysctls_are_set_and_never_the_nodes() {
        let is_allowed = |name: &str, on_host: bool| {
            let spec = json!({"hostNetwork": on_host, "securityContext": {"sysctls": [{"name": name, "value": "1"}]}});
            allows(&from_value(spec).expect("a spec"), &["kernel.msg*".to_owned()]).is_ok()
        };
        assert!(is_allowed("net/ipv4/tcp_syncookies", false) && is_allowed("kernel.msgmax", true));
        assert!(!is_allowed("net.core.somaxconn", false) && !is_allowed("net.ipv4.tcp_syncookies", true));
    }

    #[test]
    fn only_a_taint_that_would_drive_a_pod_off_keeps_it_from_beginning() {
        let taints = json!([{"key": "a", "value": "1", "effect": "NoExecute"}, {"key": "b", "effect": "NoSchedule"}]);
        let taints: Vec<Taint> = from_value(taints).expect("taints");
        let may = |own: Value| tolerates(&from_value(json!({"tolerations": [own]})).expect("a spec"), &taints).is_ok();
        assert!(may(json!({"key": "a", "value": "1"})) && may(json!({"operator": "Exists"})));
        assert!(!may(json!({"key": "a", "value": "2"})) && !may(json!({"operator": "Exists", "effect": "NoSchedule"})));
    }

    #[test]
    fn what_another_has_taken_is_not_given_again() {
        let spec = |cpu: &str, port: Value| -> PodSpec {
            from_value(json!({"containers": [{"resources": {"requests": {"cpu": cpu}}, "ports": [port]}]}))
                .expect("a spec")
        };
        let (there, node) = (spec("1", json!({"hostPort": 80})), Amounts::parse("cpu=2").expect("amounts"));
        let reason = |spec| fits(&spec, &[&there], node).err().map(|ended| ended.reason);
        assert_eq!(reason(spec("1", json!({"hostPort": 80, "protocol": "UDP"}))), None);
        assert_eq!(reason(spec("1001m", json!({}))).as_deref(), Some("OutOfcpu"));
        assert_eq!(reason(spec("1", json!({"hostPort": 80, "hostIP": "192.0.2.1"}))).as_deref(), Some("NodePorts"));
        let small = spec("0", json!({}));
        let beside = |others| fits(&small, &vec![&small; others], node).err().map(|ended| ended.reason);
        assert_eq!([beside(109), beside(110)], [None, Some("OutOfpods".to_owned())]);
    }
}
