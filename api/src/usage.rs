//! What objects use: of a node, and of their namespace's quotas.
//!
//! Source: `k8s.io/component-helpers` `resource/helpers.go`; `pkg/quota/v1/evaluator/core`.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::quantity::{Format, Quantity};

/// Amounts of resources, by name.
pub type Amounts = BTreeMap<String, Quantity>;

const ONE: i64 = 1;
/// Kinds that have a name of their own beside `count/…`.
const NAMED: [&str; 7] =
    ["configmaps", "persistentvolumeclaims", "pods", "replicationcontrollers", "resourcequotas", "secrets", "services"];
/// What follows a class's name for the devices that claims ask of it.
const DEVICES: &str = ".deviceclass.resource.k8s.io/devices";
/// What stands before a class's name for its devices as an extended resource, whatever else they are called.
const IMPLICIT: &str = "deviceclass.resource.kubernetes.io/";
/// The annotation of a claim that the scheduler made for the extended resources of a pod.
pub const OF_EXTENDED_RESOURCES: &str = "resource.kubernetes.io/extended-resource-claim";
/// The annotation of a quota that doesn't count pods which were [due](due) by this time, in seconds of Unix time.
pub const WRITTEN_OFF: &str = "keelson.io/pods-written-off-until";
/// What a request for all devices counts as: the most that a claim can be given.
const DEVICES_MAX: i64 = 32;

fn text<'a>(object: &'a Value, path: &str) -> &'a str {
    object.pointer(path).and_then(Value::as_str).unwrap_or("")
}

fn items<'a>(object: &'a Value, path: &str) -> &'a [Value] {
    object.pointer(path).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

/// The amounts at a path; what is no quantity is left out.
#[must_use]
pub fn amounts(object: &Value, path: &str) -> Amounts {
    let map = object.pointer(path).and_then(Value::as_object).into_iter().flatten();
    map.filter_map(|(name, value)| Some((name.clone(), value.as_str()?.parse().ok()?))).collect()
}

/// Adds amounts to others.
pub fn add(sum: &mut Amounts, more: &Amounts) {
    for (name, quantity) in more {
        let known = sum.entry(name.clone()).or_insert(Quantity::ZERO);
        *known = known.add(*quantity);
    }
}

/// Takes amounts off others.
pub fn subtract(sum: &mut Amounts, less: &Amounts) {
    for (name, quantity) in less {
        let known = sum.entry(name.clone()).or_insert(Quantity::ZERO);
        *known = known.sub(*quantity);
    }
}

fn widen(most: &mut Amounts, other: &Amounts) {
    for (name, quantity) in other {
        let known = most.entry(name.clone()).or_insert(*quantity);
        *known = if *known < *quantity { *quantity } else { *known };
    }
}

/// What a pod asks for (`requests`), or may take at most (`limits`): its containers together, or, if that is more, one that runs
/// before them beside the sidecars that were started by then. What the pod says as a whole counts instead.
#[must_use]
pub fn of_pod(pod: &Value, side: &str) -> Amounts {
    together(pod, side, |container| amounts(container, &format!("/resources/{side}")))
}

/// The same, but a container that is being made smaller counts with what it still has. Source: KEP-1287.
fn held_by_pod(pod: &Value, side: &str) -> Amounts {
    let place = format!("/resources/{side}");
    let statuses = ["/status/containerStatuses", "/status/initContainerStatuses"].map(|list| items(pod, list));
    let statuses: BTreeMap<_, _> =
        statuses.into_iter().flatten().map(|status| (text(status, "/name"), status)).collect();
    together(pod, side, |container| {
        let mut most = amounts(container, &place);
        if let Some(status) = statuses.get(text(container, "/name")) {
            widen(&mut most, &amounts(status, &place));
            if side == "requests" {
                widen(&mut most, &amounts(status, "/allocatedResources"));
            }
        }
        most
    })
}

fn together(pod: &Value, side: &str, of: impl Fn(&Value) -> Amounts) -> Amounts {
    let mut sum = Amounts::new();
    items(pod, "/spec/containers").iter().for_each(|container| add(&mut sum, &of(container)));
    let (mut sidecars, mut before) = (Amounts::new(), Amounts::new());
    for container in items(pod, "/spec/initContainers") {
        let own = of(container);
        // Of all else the sidecars need no more now than they will.
        let mut then: Amounts = own.keys().filter_map(|name| Some((name.clone(), *sidecars.get(name)?))).collect();
        add(&mut then, &own);
        widen(&mut before, &then);
        if text(container, "/restartPolicy") == "Always" {
            add(&mut sidecars, &own);
        }
    }
    add(&mut sum, &sidecars);
    widen(&mut sum, &before);
    sum.extend(amounts(pod, &format!("/spec/resources/{side}")));
    for (name, more) in amounts(pod, "/spec/overhead") {
        // What isn't limited isn't by overhead.
        if side == "requests" || sum.get(&name).is_some_and(|limit| !limit.is_zero()) {
            add(&mut sum, &Amounts::from([(name, more)]));
        }
    }
    sum
}

/// What requests and limits are called in quotas.
#[must_use]
pub fn quota_names(requests: &Amounts, limits: &Amounts) -> Amounts {
    let mut names = Amounts::new();
    for (name, quantity) in requests {
        let is_plain =
            matches!(name.as_str(), "cpu" | "memory" | "ephemeral-storage") || name.starts_with("hugepages-");
        if is_plain {
            names.insert(name.clone(), *quantity);
        }
        // Resources of others are named with their domain.
        if is_plain || name.contains('/') {
            names.insert(format!("requests.{name}"), *quantity);
        }
    }
    for name in ["cpu", "memory", "ephemeral-storage"] {
        if let Some(quantity) = limits.get(name) {
            names.insert(format!("limits.{name}"), *quantity);
        }
    }
    names
}

/// A kind's group and plural.
pub type Kind<'a> = (&'a str, &'a str);

/// The name under which a quota counts all objects of a kind, whatever they are.
fn count_name(kind: Kind<'_>) -> String {
    match kind {
        ("", plural) => format!("count/{plural}"),
        (group, plural) => format!("count/{plural}.{group}"),
    }
}

/// The kind whose objects a quota counts under a name: pods, if it is a resource of theirs.
#[must_use]
pub fn counted_kind(name: &str) -> Kind<'_> {
    if let Some(kind) = name.strip_prefix("count/") {
        return kind.split_once('.').map_or(("", kind), |(plural, group)| (group, plural));
    }
    match name {
        "services.loadbalancers" | "services.nodeports" => ("", "services"),
        name if NAMED.contains(&name) => ("", name),
        name if name == "requests.storage" || name.contains(".storageclass.storage.k8s.io/") => {
            ("", "persistentvolumeclaims")
        }
        name if name.ends_with(DEVICES) => ("resource.k8s.io", "resourceclaims"),
        _ => ("", "pods"),
    }
}

/// Whether a name in a quota is an extended resource's: claims take of it as well as pods, if it is the devices of a class.
#[must_use]
pub fn is_extended(name: &str) -> bool {
    name.starts_with("requests.") && name.contains('/')
}

/// Whether a claim says that it holds what a pod asks for as extended resources, and is charged for already.
#[must_use]
pub fn is_of_extended_resources(claim: &Value) -> bool {
    claim["metadata"]["annotations"][OF_EXTENDED_RESOURCES] == "true"
}

/// The StorageClass of a claim; empty if it has none. The annotation that came before the field outweighs it, as for provisioners.
#[must_use]
pub fn class_of_claim(claim: &Value) -> &str {
    let older = claim["metadata"]["annotations"]["volume.beta.kubernetes.io/storage-class"].as_str();
    older.unwrap_or_else(|| text(claim, "/spec/storageClassName"))
}

/// What an object takes of its namespace's quotas. `classes` are all DeviceClasses; only [extended](is_extended) resources need them.
#[must_use]
pub fn of_object(kind: Kind<'_>, object: &Value, classes: &[Value]) -> Amounts {
    // They go with their leases, which no quota would notice. Kubernetes doesn't count them either.
    if matches!(kind, ("" | "events.k8s.io", "events")) {
        return Amounts::new();
    }
    let count = |number: i64| Quantity::new(number, Format::DecimalSi);
    let mut all = Amounts::from([(count_name(kind), count(ONE))]);
    let has_ended = kind == ("", "pods") && matches!(text(object, "/status/phase"), "Succeeded" | "Failed");
    if kind.0.is_empty() && NAMED.contains(&kind.1) && !has_ended {
        all.insert(kind.1.to_owned(), count(ONE));
    }
    match kind {
        ("", "pods") if !has_ended => {
            let asked = quota_names(&held_by_pod(object, "requests"), &held_by_pod(object, "limits"));
            let otherwise = by_other_names(&asked, classes);
            all.extend(asked);
            add(&mut all, &otherwise);
        }
        ("", "services") => {
            let ports = items(object, "/spec/ports");
            let with_node_port = ports.iter().filter(|port| port["nodePort"].as_i64().unwrap_or(0) != 0).count();
            let allocates = object.pointer("/spec/allocateLoadBalancerNodePorts") != Some(&Value::Bool(false));
            let (balancers, ports) = match text(object, "/spec/type") {
                "NodePort" => (0, ports.len()),
                "LoadBalancer" if allocates => (1, ports.len()),
                "LoadBalancer" => (1, with_node_port),
                _ => (0, 0),
            };
            all.insert("services.loadbalancers".to_owned(), count(balancers));
            all.insert("services.nodeports".to_owned(), count(i64::try_from(ports).unwrap_or(i64::MAX)));
        }
        ("", "persistentvolumeclaims") => {
            // A volume that has begun to grow keeps its size, whatever is asked for since.
            let mut most = amounts(object, "/spec/resources/requests");
            widen(&mut most, &amounts(object, "/status/allocatedResources"));
            let asked = most.get("storage").map(|size| Quantity::new(size.value(), size.format()));
            let class = class_of_claim(object);
            let of_class = |what: &str| format!("{class}.storageclass.storage.k8s.io/{what}");
            all.extend(asked.map(|asked| ("requests.storage".to_owned(), asked)));
            if !class.is_empty() {
                all.insert(of_class("persistentvolumeclaims"), count(ONE));
                all.extend(asked.map(|asked| (of_class("requests.storage"), asked)));
            }
        }
        ("resource.k8s.io", "resourceclaims") => {
            for (class, count) in items(object, "/spec/devices/requests").iter().flat_map(devices) {
                let mut names = vec![format!("{class}{DEVICES}")];
                if !is_of_extended_resources(object) {
                    names.extend(extended_names(&class, classes));
                }
                add(&mut all, &names.into_iter().map(|name| (name, count)).collect());
            }
        }
        _ => {}
    }
    all
}

/// When quotas stop waiting for a pod that is being deleted, in seconds of Unix time: its node may be lost, and its replacement
/// needs the room. Source: `QuotaV1Pod`, which adds the grace to a time that has it already.
#[must_use]
pub fn due(kind: Kind<'_>, object: &Value) -> Option<i64> {
    let grace = object["metadata"]["deletionGracePeriodSeconds"].as_i64().filter(|_| kind == ("", "pods"))?;
    let (deleted, _) = crate::time::parse(text(object, "/metadata/deletionTimestamp")).ok()?;
    Some(deleted.saturating_add(grace))
}

/// What a pod takes that was written off: it is still an object.
#[must_use]
pub fn of_written_off() -> Amounts {
    Amounts::from([(count_name(("", "pods")), Quantity::new(ONE, Format::DecimalSi))])
}

/// What quotas call the devices of a class as an extended resource. Source: KEP-5004.
fn extended_names(class: &str, classes: &[Value]) -> impl Iterator<Item = String> {
    let found = classes.iter().find(|other| text(other, "/metadata/name") == class);
    let explicit = found.and_then(|class| class["spec"]["extendedResourceName"].as_str()).map(str::to_owned);
    explicit.into_iter().chain([format!("{IMPLICIT}{class}")]).map(|name| format!("requests.{name}"))
}

/// The devices among what a pod asks for, by the name that it didn't use: else it would choose one that no quota bounds.
fn by_other_names(asked: &Amounts, classes: &[Value]) -> Amounts {
    let mut others = Amounts::new();
    for class in classes {
        let names = Vec::from_iter(extended_names(text(class, "/metadata/name"), std::slice::from_ref(class)));
        let [explicit, implicit] = &names[..] else { continue };
        for (name, other) in [(explicit, implicit), (implicit, explicit)] {
            add(&mut others, &Amounts::from_iter(asked.get(name).map(|amount| (other.clone(), *amount))));
        }
    }
    others
}

/// By class: the most that a claim's request may get, whichever of its alternatives is taken.
fn devices(request: &Value) -> Amounts {
    let mut most = Amounts::new();
    // In v1beta1 the request itself says what `exactly` does later.
    let exactly = if text(request, "/deviceClassName").is_empty() { request.get("exactly") } else { Some(request) };
    for one in items(request, "/firstAvailable").iter().chain(exactly) {
        let count = if one["allocationMode"] == "All" { DEVICES_MAX } else { one["count"].as_i64().unwrap_or(ONE) };
        let name = text(one, "/deviceClassName").to_owned();
        widen(&mut most, &Amounts::from([(name, Quantity::new(count, Format::DecimalSi))]));
    }
    most
}

/// Whether a quota counts an object at all: one with scopes counts the pods, or claims, that are in all of them.
#[must_use]
pub fn is_in_scope(quota: &Value, kind: Kind<'_>, object: &Value) -> bool {
    let scopes = items(quota, "/spec/scopes").iter().filter_map(Value::as_str).map(|scope| (scope, "Exists", &[][..]));
    let expressions = items(quota, "/spec/scopeSelector/matchExpressions").iter().map(|expression| {
        (text(expression, "/scopeName"), text(expression, "/operator"), items(expression, "/values"))
    });
    // It looks through all of a pod's terms, and says the same each time.
    let mut has_crossed = false;
    let is_new = |(scope, ..): &(&str, &str, &[Value])| {
        *scope != "CrossNamespacePodAffinity" || !std::mem::replace(&mut has_crossed, true)
    };
    scopes.chain(expressions).filter(is_new).all(|(scope, operator, values)| match kind {
        ("", "pods") => matches_scope(object, scope, operator, values),
        ("", "persistentvolumeclaims") if scope == "VolumeAttributesClass" => {
            // While it changes its class, it is of each.
            let paths = [
                "/spec/volumeAttributesClassName",
                "/status/currentVolumeAttributesClassName",
                "/status/modifyVolumeStatus/targetVolumeAttributesClassName",
            ];
            let classes = paths.map(|path| text(object, path));
            let is_none = classes.iter().all(|class| class.is_empty());
            classes.iter().any(|class| (is_none || !class.is_empty()) && selects(operator, values, class))
        }
        _ => false,
    })
}

/// Whether an expression of a scope selector holds of a class; that is empty if there is none.
fn selects(operator: &str, values: &[Value], class: &str) -> bool {
    let is_listed = !class.is_empty() && values.iter().any(|value| value == class);
    match operator {
        "In" => is_listed,
        "NotIn" => !is_listed,
        "DoesNotExist" => class.is_empty(),
        _ => !class.is_empty(),
    }
}

fn matches_scope(pod: &Value, scope: &str, operator: &str, values: &[Value]) -> bool {
    let is_bounded = pod.pointer("/spec/activeDeadlineSeconds").is_some_and(|seconds| seconds.as_i64() >= Some(0));
    let is_best_effort = text(pod, "/status/qosClass") == "BestEffort";
    match scope {
        "Terminating" => is_bounded,
        "NotTerminating" => !is_bounded,
        "BestEffort" => is_best_effort,
        "NotBestEffort" => !is_best_effort,
        "PriorityClass" => selects(operator, values, text(pod, "/spec/priorityClassName")),
        "CrossNamespacePodAffinity" => {
            let crosses = |term: &Value| {
                let term = term.get("podAffinityTerm").unwrap_or(term);
                term.get("namespaceSelector").is_some() || !items(term, "/namespaces").is_empty()
            };
            let lists = ["required", "preferred"].into_iter().flat_map(|strength| {
                ["podAffinity", "podAntiAffinity"].map(|kind| {
                    items(pod, &format!("/spec/affinity/{kind}/{strength}DuringSchedulingIgnoredDuringExecution"))
                })
            });
            lists.flatten().any(crosses)
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn shown(amounts: &Amounts) -> Vec<String> {
        amounts.iter().filter(|(_, q)| !q.is_zero()).map(|(name, quantity)| format!("{name}={quantity}")).collect()
    }

    fn used(resource: &str, object: &Value) -> Vec<String> {
        shown(&of_object(("", resource), object, &[]))
    }

    #[test]
    fn a_pod_uses_the_most_it_ever_needs_at_once() {
        let container = |cpu: &str| json!({"resources": {"requests": {"cpu": cpu}}});
        let mut sidecar = container("300m");
        sidecar["restartPolicy"] = "Always".into();
        let mut pod = json!({"spec": {"containers": [container("1"), container("500m")], "initContainers": [sidecar, container("1700m")]}});
        assert_eq!(shown(&of_pod(&pod, "requests")), ["cpu=2"]);
        pod["spec"]["initContainers"][1] = container("100m");
        pod["spec"]["overhead"] = json!({"cpu": "50m", "memory": "1Mi"});
        assert_eq!(shown(&of_pod(&pod, "requests")), ["cpu=1850m", "memory=1Mi"]);
        assert_eq!(shown(&of_pod(&pod, "limits")), [""; 0]);
        pod["spec"]["resources"] = json!({"requests": {"cpu": "3"}});
        assert_eq!(shown(&of_pod(&pod, "requests")), ["cpu=3050m", "memory=1Mi"]);
        pod["spec"]["resources"] = json!({"limits": {"cpu": "0", "memory": "1Mi"}});
        assert_eq!(shown(&of_pod(&pod, "limits")), ["memory=2Mi"]);
    }

    #[test]
    fn quotas_count_by_their_own_names() {
        let resources = json!({"requests": {"cpu": "1", "nvidia.com/gpu": "2"}, "limits": {"memory": "1Gi", "nvidia.com/gpu": "2"}});
        let mut pod = json!({"spec": {"containers": [{"resources": resources}]}});
        let all =
            ["count/pods=1", "cpu=1", "limits.memory=1Gi", "pods=1", "requests.cpu=1", "requests.nvidia.com/gpu=2"];
        assert_eq!(used("pods", &pod), all);
        pod["status"] = json!({"phase": "Succeeded"});
        assert_eq!(used("pods", &pod), ["count/pods=1"]);
        let service = json!({"spec": {"type": "LoadBalancer", "ports": [{"port": 1}, {"port": 2}]}});
        let all = ["count/services=1", "services=1", "services.loadbalancers=1", "services.nodeports=2"];
        assert_eq!(used("services", &service), all);
        let claim = json!({"spec": {"storageClassName": "ssd", "resources": {"requests": {"storage": "5Gi"}}}});
        assert!(
            used("persistentvolumeclaims", &claim)
                .contains(&"ssd.storageclass.storage.k8s.io/requests.storage=5Gi".to_owned())
        );
        assert_eq!(shown(&of_object(("apps", "deployments"), &json!({}), &[])), ["count/deployments.apps=1"]);
    }

    #[test]
    fn a_claim_counts_the_most_devices_that_it_may_get() {
        let of = |class: &str, count: i64| json!({"deviceClassName": class, "count": count});
        let requests = json!([{"exactly": of("gpu", 2)}, {"firstAvailable": [of("gpu", 1), of("gpu", 3), of("tpu", 1)]},
            {"exactly": {"deviceClassName": "tpu", "allocationMode": "All"}}, of("gpu", 4)]);
        let (gpus, tpus) = (format!("gpu{DEVICES}"), format!("tpu{DEVICES}"));
        let used = of_object(counted_kind(&gpus), &json!({"spec": {"devices": {"requests": requests}}}), &[]);
        assert_eq!([&used[&gpus], &used[&tpus]].map(ToString::to_string), ["9", "33"]);
    }

    #[test]
    fn devices_count_as_the_extended_resource_that_they_are_unless_a_pod_is_charged_for_them() {
        let classes = [json!({"metadata": {"name": "gpu"}, "spec": {"extendedResourceName": "example.org/gpu"}})];
        let mut claim =
            json!({"spec": {"devices": {"requests": [{"exactly": {"deviceClassName": "gpu", "count": 2}}]}}});
        let extended = |claim: &Value| {
            let mut used = of_object(("resource.k8s.io", "resourceclaims"), claim, &classes);
            used.retain(|name, _| is_extended(name));
            shown(&used)
        };
        assert_eq!(
            extended(&claim),
            ["requests.deviceclass.resource.kubernetes.io/gpu=2", "requests.example.org/gpu=2"]
        );
        claim["metadata"]["annotations"][OF_EXTENDED_RESOURCES] = "true".into();
        assert_eq!(extended(&claim), [""; 0]);
    }

    #[test]
    fn a_pod_is_charged_for_devices_under_both_their_names() {
        let classes = [json!({"metadata": {"name": "gpu"}, "spec": {"extendedResourceName": "example.org/gpu"}})];
        let requests = json!({"example.org/gpu": "1", "deviceclass.resource.kubernetes.io/gpu": "2"});
        let pod = json!({"spec": {"containers": [{"resources": {"requests": requests}}]}});
        let mut used = of_object(("", "pods"), &pod, &classes);
        used.retain(|name, _| is_extended(name));
        assert_eq!(shown(&used), ["requests.deviceclass.resource.kubernetes.io/gpu=3", "requests.example.org/gpu=3"]);
    }

    #[test]
    fn a_claim_that_changes_its_class_is_in_the_scopes_of_both() {
        let is_in = |operator: &str, class: &str, claim: &Value| {
            let expression = json!({"scopeName": "VolumeAttributesClass", "operator": operator, "values": [class]});
            let quota = json!({"spec": {"scopeSelector": {"matchExpressions": [expression]}}});
            is_in_scope(&quota, ("", "persistentvolumeclaims"), claim)
        };
        let claim = json!({"spec": {"volumeAttributesClassName": "gold"}, "status": {"currentVolumeAttributesClassName": "tin"}});
        assert_eq!(["gold", "tin", "lead"].map(|class| is_in("In", class, &claim)), [true, true, false]);
        assert!(!is_in("DoesNotExist", "", &claim) && is_in("DoesNotExist", "", &json!({})));
    }

    #[test]
    fn a_name_tells_whose_it_is() {
        let kinds = [
            "count/deployments.apps",
            "requests.cpu",
            "pods",
            "services.nodeports",
            "ssd.storageclass.storage.k8s.io/requests.storage",
        ];
        let plurals = ["deployments", "pods", "pods", "services", "persistentvolumeclaims"];
        assert_eq!(kinds.map(|name| counted_kind(name).1), plurals);
        assert_eq!(counted_kind("count/boats.sea.example"), ("sea.example", "boats"));
    }

    #[test]
    fn a_quota_with_scopes_counts_the_pods_in_them() {
        let pod = json!({"spec": {"priorityClassName": "high", "containers": []}, "status": {"qosClass": "Burstable"}});
        let by = |spec: Value| is_in_scope(&json!({"spec": spec}), ("", "pods"), &pod);
        assert!(by(json!({})) && by(json!({"scopes": ["NotBestEffort", "NotTerminating"]})));
        assert!(!by(json!({"scopes": ["NotBestEffort", "Terminating"]})));
        let class = |operator: &str| json!({"scopeSelector": {"matchExpressions": [{"scopeName": "PriorityClass", "operator": operator, "values": ["high"]}]}});
        assert!(by(class("In")) && !by(class("NotIn")) && by(class("Exists")));
        assert!(!is_in_scope(&json!({"spec": {"scopes": ["NotTerminating"]}}), ("", "configmaps"), &json!({})));
    }
}
