//! Defaults: what Kubernetes fills in where an author was silent, and the form in which it writes what is left.
//!
//! OpenAPI doesn't hold them: they are functions, one for each type that has any,
//! found by walking the object along its schema. A default never replaces a value
//! that is there, so applying twice changes nothing. Fields that hold nothing are there or not
//! as the schema's [`Presence`] says, whatever their author wrote.
//! Source: Kubernetes' `pkg/apis/*/*/defaults.go`.

mod image;
mod pod;
mod rare;
#[cfg(test)]
mod tests;

use serde_json::{Map, Value, json};

use crate::schema::{Element, Field, Presence, Shape, TypeId, is_zero};

/// Fills in the defaults of an object of a type.
pub fn apply(ty: TypeId, object: &mut Value) {
    if let Value::Object(map) = object {
        visit(ty, map);
    }
}

/// Parents before children: a parent's default may depend on what its children lack.
fn visit(ty: TypeId, map: &mut Map<String, Value>) {
    // An empty text that Go tells from none: no default takes its place.
    let mut emptied = Vec::new();
    map.retain(|name, value| {
        let presence = if is_zero(value) { ty.field(name).map(|field| field.presence) } else { None };
        if presence == Some(Presence::IfSet) && value == "" {
            emptied.push(name.clone());
        }
        presence != Some(Presence::IfNotZero)
    });
    for (field, _) in ty.always().filter_map(|field| Some((field, struct_of(field)?))) {
        child(map, field.name);
    }
    of_type(ty, map);
    map.extend(emptied.into_iter().map(|name| (name, "".into())));
    for (name, value) in map.iter_mut().filter(|(_, value)| value.is_object() || value.is_array()) {
        let Some(Field { shape, .. }) = ty.field(name) else { continue };
        let (Element::Ref(inner) | Element::SchemaOrArray(inner) | Element::SchemaOrBool(inner)) = shape.element()
        else {
            continue;
        };
        match (shape, value) {
            (Shape::One(_), Value::Object(one)) => visit(inner, one),
            (Shape::List(_), Value::Array(list)) => {
                list.iter_mut().filter_map(Value::as_object_mut).for_each(|one| visit(inner, one));
            }
            (Shape::Map(_), Value::Object(all)) => {
                all.values_mut().filter_map(Value::as_object_mut).for_each(|one| visit(inner, one));
            }
            _ => {}
        }
    }
    after_children(ty, map);
    for field in ty.always().filter(|field| struct_of(field).is_none()) {
        map.entry(field.name).or_insert_with(|| zero(field.shape));
    }
}

/// The type of a field that holds one object.
fn struct_of(field: &Field) -> Option<TypeId> {
    if let Shape::One(Element::Ref(ty)) = field.shape { Some(ty) } else { None }
}

/// What stands in a field that always stands there, if nobody set it.
fn zero(shape: Shape) -> Value {
    match shape.element() {
        Element::Bool => false.into(),
        Element::Quantity => "0".into(),
        Element::Duration => "0s".into(),
        Element::String => "".into(),
        _ => 0.into(),
    }
}

/// Sets a field that is absent, or an empty string where Go's zero value counts as absent.
pub(crate) fn set(map: &mut Map<String, Value>, field: &str, value: impl Into<Value>) {
    let absent = match map.get(field) {
        None | Some(Value::Null) => true,
        Some(Value::String(text)) => text.is_empty(),
        _ => false,
    };
    if absent {
        map.insert(field.to_owned(), value.into());
    }
}

/// Sets a field that is absent, of a part that wasn't visited yet: what is empty there is its author's wish.
pub(crate) fn fill(map: &mut Map<String, Value>, field: &str, value: impl Into<Value>) {
    if map.get(field).is_none_or(Value::is_null) {
        map.insert(field.to_owned(), value.into());
    }
}

/// Sets a number that is absent or 0.
pub(crate) fn set_number(map: &mut Map<String, Value>, field: &str, value: i64) {
    if map.get(field).and_then(Value::as_i64).unwrap_or(0) == 0 {
        map.insert(field.to_owned(), value.into());
    }
}

fn text<'a>(map: &'a Map<String, Value>, field: &str) -> &'a str {
    map.get(field).and_then(Value::as_str).unwrap_or("")
}

/// A member that is a map; made if absent.
pub(crate) fn child<'a>(map: &'a mut Map<String, Value>, field: &str) -> Option<&'a mut Map<String, Value>> {
    map.entry(field).or_insert_with(|| Value::Object(Map::new())).as_object_mut()
}

fn of_type(ty: TypeId, map: &mut Map<String, Value>) {
    let package = ty.package();
    match package {
        "io.k8s.api.core.v1" => core(ty.name(), map),
        "io.k8s.api.apps.v1" => apps(ty.name(), map),
        "io.k8s.api.batch.v1" => batch(ty.name(), map),
        "io.k8s.api.rbac.v1" => rbac(ty.name(), map),
        "io.k8s.api.networking.v1" => networking(ty.name(), map),
        "io.k8s.api.certificates.v1beta1" if ty.name() == "PodCertificateRequestSpec" => {
            set(map, "maxExpirationSeconds", 86_400)
        }
        "io.k8s.api.discovery.v1" if ty.name() == "EndpointPort" => {
            set(map, "name", "");
            set(map, "protocol", "TCP");
        }
        "io.k8s.api.storage.v1" => storage(ty.name(), map),
        "io.k8s.api.scheduling.v1" if ty.name() == "PriorityClass" => {
            set(map, "preemptionPolicy", "PreemptLowerPriority")
        }
        "io.k8s.api.autoscaling.v1" if ty.name() == "HorizontalPodAutoscalerSpec" => set(map, "minReplicas", 1),
        "io.k8s.api.autoscaling.v2" => rare::autoscaling(ty.name(), map),
        "io.k8s.api.flowcontrol.v1" => rare::flowcontrol(ty.name(), map),
        "io.k8s.api.resource.v1" | "io.k8s.api.resource.v1alpha3" => rare::devices(ty.name(), map),
        _ if ty.name() == "ServiceReference" => set(map, "port", 443),
        _ if package.starts_with("io.k8s.api.admissionregistration.") => admission(ty.name(), map),
        _ => {}
    }
}

fn core(name: &str, map: &mut Map<String, Value>) {
    match name {
        "NamespaceStatus" => set(map, "phase", "Active"),
        "Secret" => set(map, "type", "Opaque"),
        "ServiceSpec" => service(map),
        "ServicePort" => {
            set(map, "protocol", "TCP");
            let port = map.get("port").cloned().unwrap_or_else(|| 0.into());
            if matches!(map.get("targetPort"), None | Some(Value::Null))
                || map["targetPort"] == 0
                || map["targetPort"] == ""
            {
                map.insert("targetPort".to_owned(), port);
            }
        }
        "EndpointPort" => set(map, "protocol", "TCP"),
        "PersistentVolume" | "PersistentVolumeClaim" => {
            if let Some(status) = child(map, "status") {
                set(status, "phase", "Pending");
            }
            // Not by the type of its spec: that of an attachment has none of these.
            if name == "PersistentVolume"
                && let Some(spec) = child(map, "spec")
            {
                set(spec, "persistentVolumeReclaimPolicy", "Retain");
                fill(spec, "volumeMode", "Filesystem");
            }
        }
        "LoadBalancerIngress" if map.contains_key("ip") => set(map, "ipMode", "VIP"),
        "LimitRangeItem" => rare::limit_range(map),
        "ReplicationController" => {
            label_as_template(map);
            if let Some(labels) = template_labels(map)
                && let Some(spec) = child(map, "spec")
                && is_empty(spec.get("selector"))
            {
                spec.insert("selector".to_owned(), labels);
            }
        }
        "PersistentVolumeClaimSpec" => set(map, "volumeMode", "Filesystem"),
        "ReplicationControllerSpec" => set(map, "replicas", 1),
        "NodeStatus" => node_status(map),
        _ => pod::of_type(name, map),
    }
}

fn is_empty(value: Option<&Value>) -> bool {
    value.and_then(Value::as_object).is_none_or(Map::is_empty)
}

fn template_labels(map: &Map<String, Value>) -> Option<Value> {
    let template = map.get("spec")?.get("template")?;
    template.pointer("/metadata/labels").filter(|labels| !is_empty(Some(labels))).cloned()
}

/// An object without labels takes those of its template.
fn label_as_template(map: &mut Map<String, Value>) {
    if let Some(labels) = template_labels(map)
        && let Some(metadata) = child(map, "metadata")
        && is_empty(metadata.get("labels"))
    {
        metadata.insert("labels".to_owned(), labels);
    }
}

fn node_status(map: &mut Map<String, Value>) {
    if !map.contains_key("allocatable")
        && let Some(capacity) = map.get("capacity").cloned()
    {
        map.insert("allocatable".to_owned(), capacity);
    }
}

fn service(map: &mut Map<String, Value>) {
    set(map, "sessionAffinity", "None");
    set(map, "type", "ClusterIP");
    let kind = text(map, "type").to_owned();
    if text(map, "sessionAffinity") == "ClientIP"
        && let Some(config) = child(map, "sessionAffinityConfig")
        && let Some(client) = child(config, "clientIP")
    {
        fill(client, "timeoutSeconds", 10800);
    } else if text(map, "sessionAffinity") == "None" {
        map.remove("sessionAffinityConfig");
    }
    let is_reached_from_outside = kind == "ClusterIP" && map.contains_key("externalIPs");
    if matches!(kind.as_str(), "NodePort" | "LoadBalancer") || is_reached_from_outside {
        set(map, "externalTrafficPolicy", "Cluster");
    }
    if kind == "LoadBalancer" {
        set(map, "allocateLoadBalancerNodePorts", true);
    }
    if kind != "ExternalName" {
        set(map, "internalTrafficPolicy", "Cluster");
    }
}

fn apps(name: &str, map: &mut Map<String, Value>) {
    match name {
        "DeploymentSpec" => {
            set(map, "replicas", 1);
            set(map, "revisionHistoryLimit", 10);
            set(map, "progressDeadlineSeconds", 600);
            if let Some(strategy) = child(map, "strategy") {
                set(strategy, "type", "RollingUpdate");
                rolling(strategy, &[("maxUnavailable", json!("25%")), ("maxSurge", json!("25%"))]);
            }
        }
        "ReplicaSetSpec" => set(map, "replicas", 1),
        "StatefulSetSpec" => {
            set(map, "replicas", 1);
            set(map, "revisionHistoryLimit", 10);
            set(map, "podManagementPolicy", "OrderedReady");
            if let Some(strategy) = child(map, "updateStrategy")
                && (text(strategy, "type").is_empty() || strategy.contains_key("rollingUpdate"))
            {
                set(strategy, "type", "RollingUpdate");
                rolling(strategy, &[("partition", json!(0))]);
            }
            for claim in map.get_mut("volumeClaimTemplates").and_then(Value::as_array_mut).into_iter().flatten() {
                if let Some(claim) = claim.as_object_mut() {
                    claim.insert("apiVersion".to_owned(), "v1".into());
                    claim.insert("kind".to_owned(), "PersistentVolumeClaim".into());
                }
            }
            if let Some(retention) = child(map, "persistentVolumeClaimRetentionPolicy") {
                set(retention, "whenDeleted", "Retain");
                set(retention, "whenScaled", "Retain");
            }
        }
        "DaemonSetSpec" => {
            set(map, "revisionHistoryLimit", 10);
            if let Some(strategy) = child(map, "updateStrategy") {
                set(strategy, "type", "RollingUpdate");
                rolling(strategy, &[("maxUnavailable", json!(1)), ("maxSurge", json!(0))]);
            }
        }
        _ => {}
    }
}

fn rolling(strategy: &mut Map<String, Value>, defaults: &[(&str, Value)]) {
    if text(strategy, "type") != "RollingUpdate" {
        return;
    }
    if let Some(update) = child(strategy, "rollingUpdate") {
        for (field, value) in defaults {
            fill(update, field, value.clone());
        }
    }
}

/// What a Job does; a CronJob's template of one leaves it open.
fn job(spec: &mut Map<String, Value>) {
    if !spec.contains_key("completions") && !spec.contains_key("parallelism") {
        set(spec, "completions", 1);
    }
    set(spec, "parallelism", 1);
    let limit = if spec.contains_key("backoffLimitPerIndex") { i64::from(i32::MAX) } else { 6 };
    set(spec, "backoffLimit", limit);
    fill(spec, "completionMode", "NonIndexed");
    set(spec, "suspend", false);
    set(spec, "manualSelector", false);
    let replaced = if spec.contains_key("podFailurePolicy") { "Failed" } else { "TerminatingOrFailed" };
    fill(spec, "podReplacementPolicy", replaced);
}

fn batch(name: &str, map: &mut Map<String, Value>) {
    match name {
        "Job" => {
            label_as_template(map);
            if let Some(spec) = child(map, "spec") {
                job(spec);
            }
        }
        "PodFailurePolicyOnPodConditionsPattern" => set(map, "status", "True"),
        "CronJobSpec" => {
            set(map, "concurrencyPolicy", "Allow");
            set(map, "suspend", false);
            set(map, "successfulJobsHistoryLimit", 3);
            set(map, "failedJobsHistoryLimit", 1);
        }
        _ => {}
    }
}

fn rbac(name: &str, map: &mut Map<String, Value>) {
    const GROUP: &str = "rbac.authorization.k8s.io";
    match name {
        "RoleBinding" | "ClusterRoleBinding" => {
            if let Some(role) = map.get_mut("roleRef").and_then(Value::as_object_mut) {
                set(role, "apiGroup", GROUP);
            }
        }
        "Subject" if matches!(text(map, "kind"), "User" | "Group") => set(map, "apiGroup", GROUP),
        _ => {}
    }
}

fn networking(name: &str, map: &mut Map<String, Value>) {
    match name {
        "NetworkPolicyPort" => set(map, "protocol", "TCP"),
        "IngressClassParametersReference" => fill(map, "scope", "Cluster"),
        "NetworkPolicySpec" if !map.contains_key("policyTypes") => {
            let mut types = vec!["Ingress"];
            if map.get("egress").and_then(Value::as_array).is_some_and(|e| !e.is_empty()) {
                types.push("Egress");
            }
            map.insert("policyTypes".to_owned(), json!(types));
        }
        _ => {}
    }
}

fn storage(name: &str, map: &mut Map<String, Value>) {
    match name {
        "StorageClass" => {
            set(map, "reclaimPolicy", "Delete");
            set(map, "volumeBindingMode", "Immediate");
        }
        "CSIDriverSpec" => {
            for (field, value) in [
                ("attachRequired", true),
                ("podInfoOnMount", false),
                ("storageCapacity", false),
                ("requiresRepublish", false),
                ("seLinuxMount", false),
            ] {
                set(map, field, value);
            }
            set(map, "fsGroupPolicy", "ReadWriteOnceWithFSType");
            if !map.contains_key("volumeLifecycleModes") {
                map.insert("volumeLifecycleModes".to_owned(), json!(["Persistent"]));
            }
        }
        _ => {}
    }
}

fn admission(name: &str, map: &mut Map<String, Value>) {
    match name {
        "ValidatingWebhook" | "MutatingWebhook" => {
            set(map, "failurePolicy", "Fail");
            set(map, "matchPolicy", "Equivalent");
            for selector in ["namespaceSelector", "objectSelector"] {
                child(map, selector);
            }
            set(map, "timeoutSeconds", 10);
            if name == "MutatingWebhook" {
                set(map, "reinvocationPolicy", "Never");
            }
        }
        "RuleWithOperations" | "NamedRuleWithOperations" => set(map, "scope", "*"),
        "ValidatingAdmissionPolicySpec" | "MutatingAdmissionPolicySpec" => set(map, "failurePolicy", "Fail"),
        "MatchResources" => {
            set(map, "matchPolicy", "Equivalent");
            for selector in ["namespaceSelector", "objectSelector"] {
                child(map, selector);
            }
        }
        _ => {}
    }
}

/// Defaults that depend on defaulted children.
fn after_children(ty: TypeId, map: &mut Map<String, Value>) {
    if ty.package() == "io.k8s.api.core.v1"
        && ty.name() == "Pod"
        && let Some(spec) = child(map, "spec")
    {
        pod::of_pod(spec);
    }
}
