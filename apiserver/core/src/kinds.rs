//! What is special about a kind. Everything else is driven by the schema.
//!
//! Source: the strategies in Kubernetes' `pkg/registry/*/*/strategy.go`.

mod address;
pub mod certificate;
mod claim;
mod device;
mod disabled;
mod event;
mod pod;
mod secret;
mod service;
mod validation;
pub mod warnings;
mod workload;

pub(crate) use claim::settle_sources;
pub use event::is_event;
pub(crate) use event::show_unset_times;
pub use pod::bind;
pub(crate) use pod::{APP_ARMOR, qos_class};
pub use service::{
    FIRST_RANGES, Ranges, cluster_ips, node_ports, port_of_another_number, port_of_health_too, set_cluster_ip,
    set_node_ports, settle, wanted_cluster_ips, wanted_node_ports,
};
pub use validation::check_times;
pub(crate) use validation::{ANNOTATION_BYTES_MAX, Seen, changed, created, embedded, is_extended, label_faults};
pub use workload::{inherit_labels_anew, inherits_labels, renew_uid};

use api::resources::Resource;
use serde_json::{Value, json};

use crate::lifecycle::Part;
use crate::{aggregation, custom, meta, storage_form};

const DEFINITIONS: &str = "apiextensions.k8s.io";
/// The group of certificates' requests, and of who may sign them.
pub const CERTIFICATES: &str = "certificates.k8s.io";
/// Keeps a definition until its objects are gone.
pub const CLEANUP: &str = "customresourcecleanup.apiextensions.k8s.io";
/// Bytes of causes beyond which no more are noted. Each repeats the keys on its way, so that those of one request could fill any memory.
pub(crate) const CAUSES_BYTES_MAX: usize = 1 << 20;

/// Whether the resource has a status subresource, so that main writes leave status alone.
pub fn has_status(resource: &Resource) -> bool {
    if let Some(custom) = &resource.custom {
        return custom.has_status;
    }
    api::resources::find_subresource(resource.group, resource.version, resource.name, "status").is_some()
}

/// Whether `metadata.generation` counts changes of desired state.
pub fn has_generation(resource: &Resource) -> bool {
    match (resource.group, resource.name) {
        _ if resource.custom.is_some() => true,
        ("", "pods" | "replicationcontrollers" | "podtemplates")
        | ("resource.k8s.io", "deviceclasses" | "devicetaintrules" | "resourceslices") => true,
        ("networking.k8s.io", "ipaddresses" | "servicecidrs") | ("" | "resource.k8s.io" | "autoscaling", _) => false,
        ("storage.k8s.io" | "coordination.k8s.io" | "rbac.authorization.k8s.io" | "events.k8s.io", _) => false,
        (aggregation::GROUP | CERTIFICATES | "internal.apiserver.k8s.io", _) => false,
        ("discovery.k8s.io", _) => true,
        ("admissionregistration.k8s.io" | "networking.k8s.io" | "scheduling.k8s.io", _) => true,
        _ => has_status(resource),
    }
}

/// Whether an update counts in it. A PriorityClass has nothing that could, and a CSIDriver begins with its first change.
pub(crate) fn counts_updates(resource: &Resource) -> bool {
    match (resource.group, resource.name) {
        ("scheduling.k8s.io", "priorityclasses") => false,
        ("storage.k8s.io", "csidrivers") => true,
        _ => has_generation(resource),
    }
}

/// Whether a new version is taken from who doesn't say which one he has seen. Source: `AllowUnconditionalUpdate` of each kind's
/// strategy.
pub fn may_be_replaced_unseen(resource: &Resource) -> bool {
    let is_one_of = |names: &[&str]| names.contains(&resource.name);
    match resource.group {
        _ if resource.custom.is_some() => false,
        DEFINITIONS | aggregation::GROUP | "admissionregistration.k8s.io" | "coordination.k8s.io" | "node.k8s.io" => {
            false
        }
        CERTIFICATES => !is_one_of(&["clustertrustbundles"]),
        "internal.apiserver.k8s.io" => false,
        "policy" => !is_one_of(&["poddisruptionbudgets"]),
        "storage.k8s.io" => !is_one_of(&["csidrivers", "csinodes", "csistoragecapacities", "volumeattachments"]),
        _ => true,
    }
}

/// What of its metadata is written together with an object's status. Of the older kinds something is, and programs count on it:
/// flannel and Calico annotate nodes and pods that way, and kube-controller-manager notes a Deployment's revision.
/// Source: `PrepareForUpdate` of each kind's status strategy.
pub fn written_with_status(resource: &Resource) -> &'static [&'static str] {
    match (resource.group, resource.name) {
        ("apps", "deployments") => &["annotations", "finalizers"],
        ("" | "apps" | "autoscaling" | "batch" | "policy" | DEFINITIONS, _)
        | ("networking.k8s.io", "ingresses")
        | (CERTIFICATES, "certificatesigningrequests") => &["annotations", "finalizers", "labels"],
        _ => &[],
    }
}

/// Whether a member of an object is nobody's, though he writes the whole. Source: `GetResetFields` of each kind's strategy.
pub fn is_unowned(resource: &Resource, member: &str) -> bool {
    match member {
        "status" => has_status(resource),
        "spec" => (resource.group, resource.name) == (CERTIFICATES, "certificatesigningrequests"),
        _ => false,
    }
}

/// Whether the garbage collector works on the resource. Events are not its business.
pub fn is_collected(resource: &Resource) -> bool {
    !is_event(resource)
}

/// Whether replacing an object that isn't there creates it. Source: `AllowCreateOnUpdate` of each kind's strategy.
pub fn is_created_by_update(resource: &Resource) -> bool {
    matches!(
        (resource.group, resource.name),
        ("", "endpoints" | "events" | "limitranges" | "services")
            | ("coordination.k8s.io" | "events.k8s.io" | "node.k8s.io" | "rbac.authorization.k8s.io", _)
    )
}

/// Whether a deletion is answered with the object that is gone, and not with a Status. Source: `ReturnDeletedObject`.
pub fn is_shown_when_gone(resource: &Resource) -> bool {
    match resource.group {
        "" => matches!(
            resource.name,
            "namespaces"
                | "persistentvolumeclaims"
                | "persistentvolumes"
                | "pods"
                | "podtemplates"
                | "resourcequotas"
                | "serviceaccounts"
                | "services"
        ),
        "resource.k8s.io" | "storage.k8s.io" => resource.name != "csistoragecapacities",
        _ => false,
    }
}

/// Whether pods outlive their owner unless its deletion says otherwise, as they did before there was a garbage collector.
pub fn orphans_by_default(resource: &Resource) -> bool {
    matches!((resource.group, resource.name), ("", "replicationcontrollers") | ("batch", "jobs"))
}

/// The part of the metadata that counts as desired state, because a controller passes it on or acts on it.
pub(crate) fn desired_metadata(resource: &Resource) -> Option<&'static str> {
    match (resource.group, resource.name) {
        ("apps", "deployments") => Some("/metadata/annotations"),
        ("discovery.k8s.io", _) => Some("/metadata/labels"),
        _ => None,
    }
}

/// Where a kind has the template of its pods; a pod is its own.
pub(crate) fn pod_template(resource: &Resource) -> Option<&'static str> {
    match (resource.group, resource.name) {
        ("", "pods") => Some(""),
        ("", "podtemplates") => Some("/template"),
        ("batch", "cronjobs") => Some("/spec/jobTemplate/spec/template"),
        ("apps", "controllerrevisions") => None,
        ("apps" | "batch", _) | ("", "replicationcontrollers") => Some("/spec/template"),
        _ => None,
    }
}

/// Fields that say what others do in another way; Kubernetes settles them when it decodes an object.
pub(crate) fn normalize(resource: &Resource, object: &mut Value) {
    match (resource.group, resource.name) {
        ("", "secrets") => secret::fold_string_data(object),
        ("", "nodes") => {
            node_networks(object);
            // Of a feature that is gone.
            meta::take(object, "/status/config");
            meta::take(object, "/spec/configSource");
        }
        ("discovery.k8s.io", _) => {
            let endpoints = object.get_mut("endpoints").and_then(Value::as_array_mut).into_iter().flatten();
            endpoints.for_each(|endpoint| drop(meta::take(endpoint, "/deprecatedTopology")));
        }
        ("", "pods") => pod::normalize(object),
        (DEFINITIONS, _) => custom::normalize(object),
        ("apps", "daemonsets") => workload::note_templates(object),
        ("autoscaling", _) if resource.version != "v1" => storage_form::forget_carried(object, "/"),
        ("", "namespaces") if !meta::name(object).is_empty() => {
            object["metadata"]["labels"]["kubernetes.io/metadata.name"] = meta::name(object).into()
        }
        _ => {}
    }
}

/// Changes a new object before defaults are applied.
pub(crate) fn on_create(resource: &Resource, object: &mut Value) {
    disabled::drop_fields(resource, &Value::Null, object);
    // Status is what controllers observe, not what clients ask for; a node's agent
    // however registers its node together with its state.
    if has_status(resource)
        && (resource.group, resource.name) != ("", "nodes")
        && let Some(map) = object.as_object_mut()
    {
        map.remove("status");
    }
    match (resource.group, resource.name) {
        ("", "pods") => pod::on_create(object),
        ("", "namespaces") => {
            object["status"] = json!({"phase": "Active"});
            let mut finalizers = meta::items(object, "/spec/finalizers").to_vec();
            if !finalizers.iter().any(|one| one == "kubernetes") {
                finalizers.push("kubernetes".into());
            }
            object["spec"] = json!({"finalizers": finalizers});
        }
        ("", "limitranges") if meta::name(object).is_empty() => meta::set(object, "name", meta::uid(object).to_owned()),
        ("", "services") => object["status"] = json!({"loadBalancer": {}}),
        ("", "persistentvolumes") => object["status"] = json!({"phase": "Pending"}),
        ("", "persistentvolumeclaims") => {
            claim::settle_sources(object, true);
            object["status"] = json!({"phase": "Pending"});
        }
        ("apps" | "batch", name) if has_status(resource) => {
            object["status"] = json!({});
            if name == "jobs" {
                workload::know_own_pods(object);
            }
        }
        ("autoscaling", _) => storage_form::forget_carried(object, "/status"),
        (aggregation::GROUP, "apiservices") => object["status"] = aggregation::first_status(object),
        _ => {}
    }
}

/// Makes of `new` what is stored but for the part of a pod that a subresource of its own changes.
pub(crate) fn take_part(part: Part, old: &Value, new: &mut Value) {
    let mut taken = old.clone();
    meta::unset(&mut taken, "resourceVersion");
    match part {
        Part::Resize => pod::take_resources(&mut taken, new),
        _ => pod::take_ephemeral(&mut taken, new),
    }
    *new = taken;
}

/// Changes a new version of an object before defaults are applied.
pub(crate) fn on_update(resource: &Resource, part: Part, old: &Value, new: &mut Value) {
    disabled::drop_fields(resource, old, new);
    match (resource.group, resource.name, part) {
        ("", "services", Part::Main) => service::keep_allocated(old, new),
        ("", "namespaces", Part::Main) => {
            // Only the finalize subresource takes finalizers from a namespace's spec.
            if let (Some(map), Some(spec)) = (new.as_object_mut(), old.get("spec")) {
                map.insert("spec".to_owned(), spec.clone());
            }
        }
        ("", "pods", Part::Main) => pod::keep_admitted(old, new),
        ("", "pods", Part::Status) => pod::keep_observed(old, new),
        ("", "persistentvolumeclaims", Part::Main) => claim::settle_sources(new, old["spec"]["dataSource"].is_null()),
        (DEFINITIONS, _, Part::Main) => custom::note_storage_version(new),
        (aggregation::GROUP, _, Part::Main)
            if aggregation::remote(old).is_some() && aggregation::remote(new).is_none() =>
        {
            new["status"] = aggregation::first_status(new)
        }
        ("autoscaling", _, Part::Main) => storage_form::keep_carried(old, new, "/status"),
        ("autoscaling", _, Part::Status) => storage_form::keep_carried(old, new, "/spec"),
        (CERTIFICATES, "certificatesigningrequests", part) => certificate::keep(part, old, new),
        ("resource.k8s.io", "resourceclaims", Part::Status) => device::forget_returned(old, new),
        _ => {}
    }
}

/// Whether the server amends a new version: puts back what its writer left out or may not change, or counts or notes something in it.
pub fn amends_updates(resource: &Resource, part: Part) -> bool {
    matches!(
        (resource.group, resource.name, part),
        ("", "namespaces" | "persistentvolumeclaims" | "serviceaccounts" | "services", Part::Main)
            | ("apps", "daemonsets", Part::Main)
            | (aggregation::GROUP, _, Part::Main)
            | ("", "persistentvolumes", Part::Status)
            | ("resource.k8s.io", "resourceclaims", Part::Status)
    )
}

/// Fields that follow from others, after defaults were applied.
pub(crate) fn finish(resource: &Resource, object: &mut Value) {
    match (resource.group, resource.name) {
        ("", "services") => service::finish(object),
        ("" | "events.k8s.io", "events") => show_unset_times(resource, object),
        ("rbac.authorization.k8s.io", "roles" | "clusterroles") => null_if_empty(object, &["/rules"]),
        ("discovery.k8s.io", "endpointslices") => null_if_empty(object, &["/endpoints", "/ports"]),
        ("storage.k8s.io", "csinodes") => null_if_empty(object, &["/spec/drivers"]),
        ("", "limitranges") => null_if_empty(object, &["/spec/limits"]),
        ("", "serviceaccounts") => {
            let secrets = object.get_mut("secrets").and_then(Value::as_array_mut).into_iter().flatten();
            secrets.filter_map(Value::as_object_mut).for_each(|secret| secret.retain(|field, _| field == "name"));
        }
        (DEFINITIONS, "customresourcedefinitions") => custom::finish(object),
        ("apps" | "batch" | "", _) => workload::finish(resource, object),
        _ => {}
    }
}

/// Lists that Go never leaves out, and writes as null if they have nothing. Patches and `kubectl apply` see the difference.
fn null_if_empty(object: &mut Value, lists: &[&str]) {
    for list in lists {
        if meta::items(object, list).is_empty() {
            meta::put(object, list, Value::Null);
        }
    }
}

/// Counts what changed, after defaults were applied; `old` is what is stored, if anything is.
pub(crate) fn count(resource: &Resource, old: Option<&Value>, new: &mut Value) {
    if (resource.group, resource.name) == ("apps", "daemonsets") {
        workload::count_templates(old, new);
    }
}

/// The older of two fields is the first of the newer one, and outweighs it. Source: `Convert_v1_NodeSpec_To_core_NodeSpec`.
fn node_networks(node: &mut Value) {
    let (first, all) = (meta::text(node, "/spec/podCIDR").to_owned(), meta::items(node, "/spec/podCIDRs"));
    match all.first().and_then(Value::as_str).map(str::to_owned) {
        Some(known) if first.is_empty() => node["spec"]["podCIDR"] = known.into(),
        known if !first.is_empty() && known.as_deref() != Some(&first) => node["spec"]["podCIDRs"] = json!([first]),
        _ => {}
    }
}

/// Seconds that a deletion waits for a node to end the object; 0 for all but bound pods.
pub(crate) fn grace(resource: &Resource, asked: Option<i64>, object: &Value) -> i64 {
    match (resource.group, resource.name) {
        ("", "pods") => pod::grace(asked, object),
        _ => 0,
    }
}

/// Whether the object keeps itself alive by other means than `metadata.finalizers`.
pub(crate) fn holds_itself(resource: &Resource, object: &Value) -> bool {
    (resource.group, resource.name) == ("", "namespaces") && !meta::items(object, "/spec/finalizers").is_empty()
}

/// Whether the first deletion only marks an object, even one that nothing holds. Source: the namespace registry's `Delete`.
pub(crate) fn is_marked_first(resource: &Resource) -> bool {
    (resource.group, resource.name) == ("", "namespaces")
}

/// The finalizer that an object gets when its deletion begins, if the kind has one.
pub(crate) fn deletion_finalizer(resource: &Resource) -> Option<&'static str> {
    ((resource.group, resource.name) == (DEFINITIONS, "customresourcedefinitions")).then_some(CLEANUP)
}

/// Changes an object that was just marked for deletion.
pub(crate) fn on_mark(resource: &Resource, old: &Value, object: &mut Value) {
    match (resource.group, resource.name) {
        ("", "namespaces") => {
            object["status"]["phase"] = "Terminating".into();
            meta::unset(object, "deletionGracePeriodSeconds");
        }
        (DEFINITIONS, _) => {
            let now = meta::field(object, "deletionTimestamp").to_owned();
            let why = "CustomResourceDefinition marked for deletion; CustomResource deletion will begin soon";
            meta::set_condition(object, ("Terminating", true), "InstanceDeletionPending", why, &now);
            meta::unset(object, "deletionGracePeriodSeconds");
            if let Some(generation) = old["metadata"]["generation"].as_i64() {
                meta::set(object, "generation", generation);
            }
        }
        _ => {}
    }
}

/// Notes when something changed, of the kinds whose writers needn't; `old` is null for a new object.
pub fn stamp(resource: &Resource, old: &Value, new: &mut Value, now: &str) {
    match (resource.group, resource.name) {
        ("", "persistentvolumes") => {
            let [was, is] = [old, new].map(|volume| volume["status"]["lastPhaseTransitionTime"].clone());
            if is.is_null() || is == was {
                new["status"]["lastPhaseTransitionTime"] =
                    if old["status"]["phase"] == new["status"]["phase"] { was } else { now.into() };
            }
        }
        ("resource.k8s.io", "resourceslices" | "devicetaintrules") => {
            // A rule's taint with another effect is another taint, unless its writer says since when.
            let (was, is) = (&old["spec"]["taint"], &new["spec"]["taint"]);
            if was["effect"] != is["effect"] && was["timeAdded"] == is["timeAdded"] {
                meta::take(new, "/spec/taint/timeAdded");
            }
            stamp_taints(&mut new["spec"], now);
        }
        (CERTIFICATES, "certificatesigningrequests") => certificate::stamp(old, new, now),
        _ => {}
    }
}

/// Gives a new object the times that are defaults: its author owns them, and admission sees them.
/// Source: `SetDefaults_DeviceTaint`.
pub fn default_times(resource: &Resource, object: &mut Value, now: &str) {
    if matches!((resource.group, resource.name), ("resource.k8s.io", "resourceslices" | "devicetaintrules"))
        && let Some(spec) = object.get_mut("spec")
    {
        stamp_taints(spec, now);
    }
}

/// How long a device's taint is tolerated counts from when it was added.
fn stamp_taints(within: &mut Value, now: &str) {
    match within {
        Value::Object(taint) if taint.get("effect").is_some_and(Value::is_string) => {
            taint.entry("timeAdded").or_insert_with(|| now.into());
        }
        Value::Object(map) => map.values_mut().for_each(|inner| stamp_taints(inner, now)),
        Value::Array(list) => list.iter_mut().for_each(|inner| stamp_taints(inner, now)),
        _ => {}
    }
}
