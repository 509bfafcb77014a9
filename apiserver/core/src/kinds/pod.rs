//! Pods: quality of service, binding, graceful deletion.

use std::collections::HashMap;

use api::quantity::Quantity;
use api::status::{Cause, Status};
use serde_json::{Value, json};

use crate::meta;

/// A new pod is pending, whatever its author says.
pub(super) fn on_create(object: &mut Value) {
    object["status"] = json!({"phase": "Pending", "qosClass": qos_class(object)});
    if !meta::items(object, "/spec/schedulingGates").is_empty() {
        let now = meta::field(object, "creationTimestamp");
        object["status"]["conditions"] = json!([{"type": "PodScheduled", "status": "False", "reason": "SchedulingGated",
            "message": "Scheduling is blocked due to non-empty scheduling gates", "lastTransitionTime": now}]);
    }
    select_by_own_labels(object);
    app_armor(object);
}

/// How annotations begin that name a container's AppArmor profile, as they did before there was a field.
pub(crate) const APP_ARMOR: &str = "container.apparmor.security.beta.kubernetes.io/";
/// The same of seccomp, and the one for a whole pod.
pub(super) const SECCOMP: &str = "container.seccomp.security.alpha.kubernetes.io/";
pub(super) const SECCOMP_OF_POD: &str = "seccomp.security.alpha.kubernetes.io/pod";
/// Longest name of a profile on a node.
pub(super) const PROFILE_BYTES_MAX: usize = 4095;

/// The field that such an annotation stands for.
pub(super) fn profile(annotation: &str) -> Option<Value> {
    match annotation {
        "runtime/default" => Some(json!({"type": "RuntimeDefault"})),
        "unconfined" => Some(json!({"type": "Unconfined"})),
        other => Some(json!({"type": "Localhost", "localhostProfile": other.strip_prefix("localhost/")?})),
    }
}

/// A container gets the field for its annotation, if that makes a valid one and says more than the pod's.
fn app_armor(pod: &mut Value) {
    let is_valid = |name: &str| (1..=PROFILE_BYTES_MAX).contains(&name.len()) && name.trim() == name;
    let mut named: HashMap<String, Value> = meta::string_map(pod, "/metadata/annotations")
        .filter_map(|(key, value)| Some((key.strip_prefix(APP_ARMOR)?.to_owned(), profile(value)?)))
        .filter(|(_, own)| own["localhostProfile"].as_str().is_none_or(is_valid))
        .filter(|(_, own)| *own != pod["spec"]["securityContext"]["appArmorProfile"])
        .collect();
    if named.is_empty() || meta::text(pod, "/spec/os/name") == "windows" {
        return;
    }
    for list in ["/spec/containers", "/spec/initContainers"] {
        for one in pod.pointer_mut(list).and_then(Value::as_array_mut).into_iter().flatten() {
            if let Some(own) = named.remove(meta::text(one, "/name"))
                && meta::at(one, "/securityContext/appArmorProfile").is_none()
            {
                meta::put(one, "/securityContext/appArmorProfile", own);
            }
        }
    }
}

/// The older field for a pod's address is the first of the newer one, and outweighs it. Less than no grace is a little.
pub(super) fn normalize(pod: &mut Value) {
    let first = meta::items(pod, "/status/podIPs").first().map_or("", |first| meta::text(first, "/ip"));
    match meta::text(pod, "/status/podIP") {
        own if own == first => {}
        "" => pod["status"]["podIP"] = first.into(),
        own => pod["status"]["podIPs"] = json!([{"ip": own}]),
    }
    if meta::at(pod, "/spec/terminationGracePeriodSeconds").and_then(Value::as_i64).is_some_and(i64::is_negative) {
        pod["spec"]["terminationGracePeriodSeconds"] = 1.into();
    }
}

/// Terms that name labels select pods whose labels have the same values as the new pod's, or other values; they are told as
/// expressions from then on. Source: `pkg/registry/core/pod/strategy.go` applyMatchLabelKeysAndMismatchLabelKeys.
fn select_by_own_labels(pod: &mut Value) {
    if names_too_many_labels(pod) {
        return;
    }
    let labels = pod["metadata"]["labels"].take();
    for kind in ["podAffinity", "podAntiAffinity"] {
        for list in
            ["requiredDuringSchedulingIgnoredDuringExecution", "preferredDuringSchedulingIgnoredDuringExecution"]
        {
            let terms = pod.pointer_mut(&format!("/spec/affinity/{kind}/{list}")).and_then(Value::as_array_mut);
            for term in terms.into_iter().flatten() {
                // One that isn't there is left so, for validation to refuse.
                let own = if list.starts_with("required") { Some(term) } else { term.get_mut("podAffinityTerm") };
                let Some(term) = own else { continue };
                add_expressions(term, &labels, "matchLabelKeys", "In");
                add_expressions(term, &labels, "mismatchLabelKeys", "NotIn");
            }
        }
    }
    let spread = pod.pointer_mut("/spec/topologySpreadConstraints").and_then(Value::as_array_mut);
    spread.into_iter().flatten().for_each(|constraint| add_expressions(constraint, &labels, "matchLabelKeys", "In"));
    match labels {
        Value::Null => meta::unset(pod, "labels"),
        labels => pod["metadata"]["labels"] = labels,
    }
}

/// Labels that all terms of a pod may name. Each takes three bytes of a request, and a kilobyte as an expression.
pub(super) const LABEL_KEYS_MAX: usize = 10_000;

/// Such a pod is refused.
pub(super) fn names_too_many_labels(pod: &Value) -> bool {
    fn count(part: &Value) -> usize {
        let of_member = |(name, inner): (&String, &Value)| match (name.as_str(), inner) {
            ("matchLabelKeys" | "mismatchLabelKeys", Value::Array(keys)) => keys.len(),
            _ => count(inner),
        };
        match part {
            Value::Object(map) => map.iter().map(of_member).sum(),
            Value::Array(list) => list.iter().map(count).sum(),
            _ => 0,
        }
    }
    count(&pod["spec"]["affinity"]) + count(&pod["spec"]["topologySpreadConstraints"]) > LABEL_KEYS_MAX
}

fn add_expressions(term: &mut Value, labels: &Value, keys: &str, operator: &str) {
    let own = meta::items(term, &["/", keys].concat()).iter().filter_map(Value::as_str);
    // One that is far too long is refused later; each key would have had a copy by then.
    let value = |key: &str| labels[key].as_str().filter(|value| value.len() <= api::decode::NAME_CHARS_MAX);
    let own = own.filter_map(|key| Some(json!({"key": key, "operator": operator, "values": [value(key)?]})));
    let own: Vec<Value> = own.collect();
    // What selects no pods at all is refused later.
    let Some(selector) = term.get_mut("labelSelector").and_then(Value::as_object_mut).filter(|_| !own.is_empty())
    else {
        return;
    };
    if let Some(all) = selector.entry("matchExpressions").or_insert_with(|| json!([])).as_array_mut() {
        all.extend(own);
    }
}

/// What admission gave a pod stays with it, though its author leaves it out.
pub(super) fn keep_admitted(old: &Value, new: &mut Value) {
    for field in ["priority", "preemptionPolicy"] {
        if let Some(value) = old["spec"].get(field).filter(|_| new["spec"].get(field).is_none()) {
            new["spec"][field] = value.clone();
        }
    }
}

/// What writers of a status leave out because they are older than the field stays as it was.
pub(super) fn keep_observed(old: &Value, new: &mut Value) {
    const GENERATION: &str = "observedGeneration";
    let keep = |old: &Value, new: &mut Value, field: &str| {
        if let Some(known) = old.get(field).filter(|_| new.get(field).is_none_or(api::schema::is_zero)) {
            new[field] = known.clone();
        }
    };
    keep(&old["status"], &mut new["status"], "qosClass");
    keep(&old["status"], &mut new["status"], GENERATION);
    let all = new["status"].get_mut("conditions").and_then(Value::as_array_mut);
    let is_unsaid = |one: &Value| one.get(GENERATION).is_none_or(api::schema::is_zero);
    let Some(all) = all.filter(|all| all.iter().any(is_unsaid)) else { return };
    // Several may have one type: they are paired in their order.
    let mut known: HashMap<_, Vec<_>> = HashMap::new();
    for one in meta::items(old, "/status/conditions").iter().rev() {
        known.entry(meta::text(one, "/type")).or_default().push(one);
    }
    for one in all {
        if let Some(was) = known.get_mut(meta::text(one, "/type")).and_then(Vec::pop) {
            keep(was, one, GENERATION);
        }
    }
}

/// Takes the containers that were added for debugging.
pub(super) fn take_ephemeral(taken: &mut Value, new: &Value) {
    match new.pointer("/spec/ephemeralContainers") {
        Some(containers) => taken["spec"]["ephemeralContainers"] = containers.clone(),
        None => drop(taken["spec"].as_object_mut().map(|spec| spec.remove("ephemeralContainers"))),
    }
}

/// Takes what containers may use; lists that aren't the same containers are taken whole, for validation to refuse.
/// Source: `pkg/registry/core/pod/strategy.go` dropNonResizeUpdates.
pub(super) fn take_resources(taken: &mut Value, new: &Value) {
    match new["spec"].get("resources") {
        Some(whole) => taken["spec"]["resources"] = whole.clone(),
        None => drop(meta::take(taken, "/spec/resources")),
    }
    for list in ["containers", "initContainers"] {
        let theirs = meta::items(new, &["/spec/", list].concat());
        let own = meta::items(taken, &["/spec/", list].concat());
        if !own.iter().map(|one| &one["name"]).eq(theirs.iter().map(|one| &one["name"])) {
            taken["spec"][list] = theirs.into();
            continue;
        }
        let Some(own) = taken["spec"].get_mut(list).and_then(Value::as_array_mut) else { continue };
        for (own, new) in own.iter_mut().zip(theirs) {
            for field in ["resources", "resizePolicy"] {
                match new.get(field) {
                    Some(value) => own[field] = value.clone(),
                    None => drop(own.as_object_mut().map(|own| own.remove(field))),
                }
            }
        }
    }
}

/// The quality-of-service class. Source: `pkg/apis/core/v1/helper/qos` ComputePodQOS.
pub(crate) fn qos_class(pod: &Value) -> &'static str {
    let containers = || ["/spec/containers", "/spec/initContainers"].into_iter().flat_map(|p| meta::items(pod, p));
    let amount = |container: &Value, side: &str, resource: &str| {
        let text = container.get("resources")?.get(side)?.get(resource)?.as_str()?;
        text.parse::<Quantity>().ok().filter(|quantity| !quantity.is_zero())
    };
    let mut any = false;
    let mut guaranteed = true;
    // What a pod may use as a whole counts before what its containers say.
    let is_whole = ["limits", "requests"].iter().any(|side| pod["spec"]["resources"].get(side).is_some());
    let users = is_whole.then(|| &pod["spec"]).into_iter().chain(containers().filter(|_| !is_whole));
    for container in users {
        for resource in ["cpu", "memory"] {
            let limit = amount(container, "limits", resource);
            let request = amount(container, "requests", resource);
            any |= limit.is_some() || request.is_some();
            // A request that is left out is the limit; one of zero isn't.
            let is_left_out = container["resources"]["requests"].get(resource).is_none();
            guaranteed &= limit.is_some() && (is_left_out || request == limit);
        }
    }
    match (any, guaranteed) {
        (false, _) => "BestEffort",
        (true, true) => "Guaranteed",
        (true, false) => "Burstable",
    }
}

/// Seconds a deletion leaves the pod. Source: pod strategy CheckGracefulDelete.
pub(super) fn grace(asked: Option<i64>, pod: &Value) -> i64 {
    let ended = matches!(meta::text(pod, "/status/phase"), "Succeeded" | "Failed");
    if meta::text(pod, "/spec/nodeName").is_empty() || ended {
        return 0;
    }
    let own = meta::at(pod, "/spec/terminationGracePeriodSeconds").and_then(Value::as_i64).unwrap_or(30);
    asked.unwrap_or(own).max(0)
}

/// Binds a pod to a node, as the `binding` subresource does.
///
/// # Errors
/// 409 if the pod is bound, gated or being deleted, 400 for a binding without a node.
pub fn bind(pod: &Value, binding: &Value, now: &str) -> Result<Value, Status> {
    let name = meta::name(pod);
    let conflict = |why: &str| Err(Status::conflict("", "pods/binding", name, why));
    let (kind, target) = (meta::text(binding, "/target/kind"), meta::text(binding, "/target/name"));
    if !matches!(kind, "" | "Node") {
        let why = format!("Unsupported value: {kind:?}: supported values: \"Node\", \"<empty>\"");
        return Err(Status::invalid(
            "",
            "Binding",
            name,
            vec![Cause::new("FieldValueNotSupported", "target.kind", why)],
        ));
    }
    if target.is_empty() {
        return Err(Status::bad_request("target.name: Required value"));
    }
    for (what, field) in [("UID", "uid"), ("ResourceVersion", "resourceVersion")] {
        let (wanted, own) = (meta::field(binding, field), meta::field(pod, field));
        if !wanted.is_empty() && wanted != own {
            let why = format!("Precondition failed: {what} in precondition: {wanted}, {what} in object meta: {own}");
            return Err(Status::conflict("", "pods", name, &why));
        }
    }
    if meta::is_deleting(pod) {
        return conflict(&format!("pod {name} is being deleted, cannot be assigned to a host"));
    }
    let node = meta::text(pod, "/spec/nodeName");
    if !node.is_empty() {
        return conflict(&format!("pod {name} is already assigned to node {node:?}"));
    }
    if !meta::items(pod, "/spec/schedulingGates").is_empty() {
        return conflict(&format!("pod {name} has non-empty .spec.schedulingGates"));
    }
    let mut bound = pod.clone();
    meta::unset(&mut bound, "resourceVersion");
    bound["spec"]["nodeName"] = target.into();
    for map in ["annotations", "labels"] {
        for (key, value) in meta::string_map(binding, &format!("/metadata/{map}")) {
            bound["metadata"][map][key] = value.into();
        }
    }
    meta::take(&mut bound, "/status/nominatedNodeName");
    meta::put_condition(&mut bound, json!({"type": "PodScheduled", "status": "True", "lastProbeTime": null}), now);
    Ok(bound)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(resources: Value) -> Value {
        json!({"metadata": {"name": "p", "uid": "u"}, "spec": {"containers": [{"name": "c", "resources": resources}]}})
    }

    #[test]
    fn quality_of_service_follows_requests_and_limits() {
        assert_eq!(qos_class(&pod(json!({}))), "BestEffort");
        assert_eq!(qos_class(&pod(json!({"requests": {"cpu": "1"}}))), "Burstable");
        assert_eq!(qos_class(&pod(json!({"limits": {"cpu": "1", "memory": "1Gi"}}))), "Guaranteed");
        let written_otherwise = json!({"limits": {"cpu": "1", "memory": "1Gi"}, "requests": {"memory": "1073741824"}});
        assert_eq!(qos_class(&pod(written_otherwise)), "Guaranteed");
        let uneven = json!({"limits": {"cpu": "1", "memory": "1Gi"}, "requests": {"cpu": "500m", "memory": "1Gi"}});
        assert_eq!(qos_class(&pod(uneven)), "Burstable");
        let unreserved = json!({"limits": {"cpu": "1", "memory": "1Gi"}, "requests": {"cpu": "0"}});
        assert_eq!(qos_class(&pod(unreserved)), "Burstable");
    }

    #[test]
    fn terms_select_by_the_pods_own_labels() {
        let list = "preferredDuringSchedulingIgnoredDuringExecution";
        let term = json!({"topologyKey": "zone", "labelSelector": {}, "matchLabelKeys": ["app", "none"]});
        let mut own = pod(json!({}));
        own["metadata"]["labels"] = json!({"app": "web"});
        own["spec"]["affinity"]["podAffinity"][list] = json!([{"weight": 1, "podAffinityTerm": term}, {"weight": 2}]);
        on_create(&mut own);
        let terms = &own["spec"]["affinity"]["podAffinity"][list];
        let added = json!([{"key": "app", "operator": "In", "values": ["web"]}]);
        assert_eq!(terms[0]["podAffinityTerm"]["labelSelector"]["matchExpressions"], added);
        assert_eq!(terms[1], json!({"weight": 2}), "what isn't there is refused later");
        assert_eq!(own["metadata"]["labels"], json!({"app": "web"}));
    }

    #[test]
    fn a_pod_is_bound_once() {
        let binding = json!({"target": {"name": "n1"}});
        let bound = bind(&pod(json!({})), &binding, "2026-01-01T00:00:00Z").expect("free pod");
        assert_eq!(bound["spec"]["nodeName"], "n1");
        assert_eq!(bound["status"]["conditions"][0]["type"], "PodScheduled");
        assert!(bind(&bound, &binding, "2026-01-01T00:00:00Z").is_err());
    }

    #[test]
    fn only_a_bound_running_pod_needs_grace() {
        let mut running = pod(json!({}));
        assert_eq!(grace(None, &running), 0);
        running["spec"]["nodeName"] = "n".into();
        assert_eq!(grace(None, &running), 30);
        assert_eq!(grace(Some(5), &running), 5);
        running["status"]["phase"] = "Failed".into();
        assert_eq!(grace(None, &running), 0);
    }
}
