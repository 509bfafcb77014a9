//! What is special about a kind. Everything else is driven by the schema.
//!
//! Source: the strategies in Kubernetes' `pkg/registry/*/*/strategy.go`.

pub mod certificate;
mod claim;
mod pod;
mod secret;
mod service;
mod validation;
mod workload;

pub use pod::bind;
pub use service::{
    Ranges, cluster_ips, node_ports, set_cluster_ip, set_node_port, settle, wanted_cluster_ips, wanted_node_ports,
};
pub(crate) use validation::{changed, created};

use api::resources::Resource;
use serde_json::{Value, json};

use crate::lifecycle::Part;
use crate::{aggregation, custom, meta};

const DEFINITIONS: &str = "apiextensions.k8s.io";
/// The group of certificates' requests, and of who may sign them.
pub const CERTIFICATES: &str = "certificates.k8s.io";
/// Keeps a definition until its objects are gone.
pub const CLEANUP: &str = "customresourcecleanup.apiextensions.k8s.io";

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
        | ("resource.k8s.io", "deviceclasses" | "resourceslices") => true,
        ("networking.k8s.io", "ipaddresses" | "servicecidrs") | ("" | "resource.k8s.io" | "autoscaling", _) => false,
        ("storage.k8s.io" | "coordination.k8s.io" | "rbac.authorization.k8s.io" | "events.k8s.io", _) => false,
        (aggregation::GROUP | CERTIFICATES, _) => false,
        ("discovery.k8s.io", _) => true,
        ("admissionregistration.k8s.io" | "networking.k8s.io" | "scheduling.k8s.io", _) => true,
        _ => has_status(resource),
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
        "policy" => !is_one_of(&["poddisruptionbudgets"]),
        "storage.k8s.io" => !is_one_of(&["csidrivers", "csinodes", "csistoragecapacities", "volumeattachments"]),
        _ => true,
    }
}

/// What of its metadata is written together with an object's status. Of the older kinds something is, and programs count on it:
/// flannel and Calico annotate nodes and pods that way, and kube-controller-manager notes a Deployment's revision.
/// Source: `PrepareForUpdate` of each kind's status strategy.
pub(crate) fn written_with_status(resource: &Resource) -> &'static [&'static str] {
    match (resource.group, resource.name) {
        ("apps", "deployments") | ("", "namespaces") => &["annotations"],
        ("" | "apps" | "autoscaling" | "batch" | "policy", _) | ("networking.k8s.io", "ingresses") => {
            &["annotations", "labels"]
        }
        _ => &[],
    }
}

/// Whether the garbage collector works on the resource. Events are not its business.
pub fn is_collected(resource: &Resource) -> bool {
    resource.name != "events"
}

/// Changes a new object before defaults are applied.
pub(crate) fn on_create(resource: &Resource, object: &mut Value) {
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
            let name = meta::name(object).to_owned();
            object["metadata"]["labels"]["kubernetes.io/metadata.name"] = name.into();
        }
        ("", "secrets") => secret::fold_string_data(object),
        ("", "services") => object["status"] = json!({"loadBalancer": {}}),
        ("", "persistentvolumes") => {
            let now = meta::field(object, "creationTimestamp");
            object["status"] = json!({"phase": "Pending", "lastPhaseTransitionTime": now});
        }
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
    match (resource.group, resource.name, part) {
        ("", "secrets", _) => secret::fold_string_data(new),
        ("", "services", Part::Main) => service::keep_allocated(old, new),
        ("", "namespaces", Part::Main) => {
            // Only the finalize subresource takes finalizers from a namespace's spec.
            if let (Some(map), Some(spec)) = (new.as_object_mut(), old.get("spec")) {
                map.insert("spec".to_owned(), spec.clone());
            }
            let name = meta::name(new).to_owned();
            new["metadata"]["labels"]["kubernetes.io/metadata.name"] = name.into();
        }
        ("", "pods", Part::Main) => pod::keep_admitted(old, new),
        ("", "persistentvolumeclaims", Part::Main) => claim::settle_sources(new, false),
        (CERTIFICATES, "certificatesigningrequests", part) => certificate::keep(part, old, new),
        _ => {}
    }
}

/// Fields that follow from others, after defaults were applied.
pub(crate) fn finish(resource: &Resource, object: &mut Value) {
    match (resource.group, resource.name) {
        ("", "services") => service::finish(object),
        ("", "nodes") => node_networks(object),
        (DEFINITIONS, "customresourcedefinitions") => custom::accept(object),
        ("apps" | "batch" | "", _) => workload::finish(resource, object),
        _ => {}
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

/// The finalizer that an object gets when its deletion begins, if the kind has one.
pub(crate) fn deletion_finalizer(resource: &Resource) -> Option<&'static str> {
    ((resource.group, resource.name) == (DEFINITIONS, "customresourcedefinitions")).then_some(CLEANUP)
}

/// Changes an object that was just marked for deletion.
pub(crate) fn on_mark(resource: &Resource, object: &mut Value) {
    if (resource.group, resource.name) == ("", "namespaces") {
        object["status"]["phase"] = "Terminating".into();
    }
}
