//! Admission: what a cluster adds to an object, or refuses, beyond what its kind demands.
//!
//! One module a plugin, under upstream's names. Each is a function of the object and of what it refers to; finding that,
//! and the order of the plugins, is the shell's work. [`webhook`], [`policy`] and [`mutation`] are what
//! a cluster adds of its own.

pub mod act;
pub mod authorizer;
pub mod configuration;
pub mod default_class;
pub mod event_rate;
mod expression;
pub mod gang;
pub mod image_policy;
pub mod limit_ranger;
pub mod mutation;
pub mod node_restriction;
pub mod node_selector;
pub mod params;
mod plugin;
pub mod pod_security;
pub mod policy;
pub mod priority;
pub mod privileged;
pub mod pull_policy;
pub mod quota;
pub mod resize;
pub mod runtime_class;
pub mod service_account;
pub mod tolerations;
pub mod topology;
pub mod webhook;

use std::collections::{BTreeMap, BTreeSet};

use api::quantity::Quantity;
use api::resources::Resource;
use api::status::{Cause, Status};
use serde_json::{Value, json};

pub use self::plugin::Plugin;
use crate::meta;

/// What is said of a request beside its answer, whatever that is.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct Remarks {
    /// For the client.
    pub warnings: Vec<String>,
    /// For the audit log.
    pub annotations: BTreeMap<String, String>,
    /// For the audit log: the body was read as what its path takes. Any other may be a Secret that went astray.
    pub is_body_understood: bool,
    /// For the audit log: what a body of protobuf is if it names no kind.
    pub body_type: Option<api::schema::TypeId>,
    /// For metrics: how long admission webhooks were waited for.
    pub with_webhooks: std::time::Duration,
}

impl Remarks {
    /// Of all warnings of an answer together, as in Kubernetes.
    pub const WARNING_BYTES_MAX: usize = 4096;

    /// Adds warnings that aren't there yet, while there is room: a write is judged again at each conflict.
    pub fn warn(&mut self, warnings: impl IntoIterator<Item = String>) {
        let mut bytes: usize = self.warnings.iter().map(String::len).sum();
        for warning in warnings {
            if bytes >= Self::WARNING_BYTES_MAX {
                return;
            }
            if !warning.is_empty() && !self.warnings.contains(&warning) {
                bytes += warning.len();
                self.warnings.push(warning);
            }
        }
    }
}

/// Keeps pods away from a new node until its conditions say that it is ready. Source: `plugin/pkg/admission/nodetaint`.
pub fn taint(node: &mut Value) {
    let taint = json!({"key": "node.kubernetes.io/not-ready", "effect": "NoSchedule"});
    let is_known = |known: &Value| known["key"] == taint["key"] && known["effect"] == taint["effect"];
    if !meta::items(node, "/spec/taints").iter().any(is_known) {
        if !node["spec"].is_object() {
            node["spec"] = json!({});
        }
        append(&mut node["spec"], "taints", vec![taint]);
    }
}

/// Keeps a claim, a volume, a class of volumes' attributes or a group of pods until its controller says that nobody uses it.
/// Source: `plugin/pkg/admission/storage/storageobjectinuseprotection`.
pub fn protect(resource: &Resource, object: &mut Value) {
    let finalizer = match resource.name {
        "persistentvolumes" => "kubernetes.io/pv-protection",
        "volumeattributesclasses" => "kubernetes.io/vac-protection",
        "podgroups" => "scheduling.k8s.io/podgroup-protection",
        _ => "kubernetes.io/pvc-protection",
    };
    if !meta::finalizers(object).contains(&finalizer) {
        append(&mut object["metadata"], "finalizers", vec![finalizer.into()]);
    }
}

/// Refuses a PodGroup whose template isn't in the Workload that it names. Source: `plugin/pkg/admission/podgroup`.
///
/// # Errors
/// 403.
pub fn check_template(group: &Value, workload: Option<&Value>) -> Result<(), Status> {
    let Some(named) = meta::at(group, "/spec/podGroupTemplateRef/workload") else { return Ok(()) };
    let (name, template) = (&named["workloadName"], &named["podGroupTemplateName"]);
    let why = match workload.map(|workload| meta::items(workload, "/spec/podGroupTemplates")) {
        Some(all) if all.iter().any(|one| one["name"] == *template) => return Ok(()),
        Some(_) => format!("PodGroupTemplate {template} not found in Workload {name}"),
        None => format!("Workload {name} not found"),
    };
    Err(Status::forbidden("scheduling.k8s.io", "podgroups", meta::name(group), &format!("PodGroup rejected: {why}")))
}

/// Refuses a claim that is to grow if it isn't bound or its class can't grow volumes.
/// Source: `plugin/pkg/admission/storage/persistentvolume/resize`.
///
/// # Errors
/// 403.
pub fn check_growth<'a>(old: &Value, new: &Value, class: impl Fn(&str) -> Option<&'a Value>) -> Result<(), Status> {
    let size = |claim: &Value| meta::text(claim, "/spec/resources/requests/storage").parse::<Quantity>().ok();
    if size(new) <= size(old) {
        return Ok(());
    }
    let refused = |why: &str| Err(Status::forbidden("", "persistentvolumeclaims", meta::name(new), why));
    if meta::text(old, "/status/phase") != "Bound" {
        return refused("Only bound persistent volume claims can be expanded");
    }
    let [had, has] = [old, new].map(api::usage::class_of_claim);
    let class = class(has).filter(|_| had == has);
    if class.is_none_or(|class| class["allowVolumeExpansion"] != true) {
        return refused(
            "only dynamically provisioned pvc can be resized and the storageclass that provisions the pvc must support resize",
        );
    }
    Ok(())
}

/// Refuses a claim to devices that others are using, or a template of one, unless its namespace is an administrator's (KEP-5018).
///
/// # Errors
/// 422.
pub fn check_admin_access(resource: &Resource, old: &Value, claim: &Value, namespace: &Value) -> Result<(), Status> {
    const LABEL: &str = "resource.kubernetes.io/admin-access";
    // What was asked for, or given, can't be changed: it is looked at when it comes.
    let first = |field: &str, path: &str| {
        let is_admin = |device: &Value| device.get("exactly").unwrap_or(device)["adminAccess"] == true;
        let index = meta::items(claim, path).iter().position(is_admin).filter(|_| meta::at(old, path).is_none())?;
        Some(format!("{field}[{index}].adminAccess"))
    };
    let field = first("spec.devices.requests", "/spec/devices/requests")
        .or_else(|| first("spec.devices.requests", "/spec/spec/devices/requests"))
        .or_else(|| first("status.allocation.devices.results", "/status/allocation/devices/results"));
    let Some(field) = field.filter(|_| namespace["metadata"]["labels"][LABEL] != "true") else { return Ok(()) };
    let why =
        format!("Forbidden: admin access to devices requires the `{LABEL}: true` label on the containing namespace");
    Err(Status::invalid(resource.group, resource.kind, meta::name(claim), vec![Cause::worded(field, why)]))
}

/// Refuses a Service that has an external IP which it hadn't: by one its author takes others' traffic (CVE-2020-8554).
/// Source: `plugin/pkg/admission/network/denyserviceexternalips`.
///
/// # Errors
/// 403.
pub fn check_external_ips(old: &Value, new: &Value) -> Result<(), Status> {
    let [had, has] = [old, new].map(|service| {
        meta::items(service, "/spec/externalIPs").iter().filter_map(Value::as_str).collect::<BTreeSet<_>>()
    });
    if has.is_subset(&had) {
        return Ok(());
    }
    Err(Status::forbidden("", "services", meta::name(new), "Use of external IPs is denied by admission control"))
}

/// Refuses a pod that would keep others out of more than its node. Source: `plugin/pkg/admission/antiaffinity`.
///
/// # Errors
/// 403.
pub fn check_anti_affinity(pod: &Value) -> Result<(), Status> {
    const NODE: &str = "kubernetes.io/hostname";
    let terms = meta::items(pod, "/spec/affinity/podAntiAffinity/requiredDuringSchedulingIgnoredDuringExecution");
    let Some(key) = terms.iter().map(|term| meta::text(term, "/topologyKey")).find(|key| *key != NODE) else {
        return Ok(());
    };
    let why = format!(
        "affinity.PodAntiAffinity.RequiredDuringScheduling has TopologyKey {key} but only key {NODE} is allowed"
    );
    Err(Status::forbidden("", "pods", meta::name(pod), &why))
}

/// The owners whose deletion an object blocks from now on. Source: `plugin/pkg/admission/gc`.
pub fn newly_blocked<'a>(old: &Value, new: &'a Value) -> Vec<&'a Value> {
    fn blocked(object: &Value) -> impl Iterator<Item = &Value> {
        meta::items(object, "/metadata/ownerReferences").iter().filter(|owner| owner["blockOwnerDeletion"] == true)
    }
    let before: BTreeSet<&str> = blocked(old).map(|owner| meta::text(owner, "/uid")).collect();
    blocked(new).filter(|owner| !before.contains(meta::text(owner, "/uid"))).collect()
}

/// Adds to a list that may not be there.
fn append(map: &mut Value, field: &str, more: Vec<Value>) {
    if more.is_empty() {
        return;
    }
    match map.get_mut(field).and_then(Value::as_array_mut) {
        Some(list) => list.extend(more),
        None => map[field] = more.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_grows_if_its_class_can() {
        let claim = |size: &str, phase: &str| {
            json!({"metadata": {"name": "c"}, "spec": {"storageClassName": "s", "resources": {"requests": {"storage": size}}},
                "status": {"phase": phase}})
        };
        let (able, unable) = (json!({"allowVolumeExpansion": true}), json!({}));
        let check = |old: Value, new: Value, class: &Value| check_growth(&old, &new, |_| Some(class)).is_ok();
        assert!(check(claim("1Gi", "Bound"), claim("2Gi", "Bound"), &able));
        assert!(!check(claim("1Gi", "Bound"), claim("2Gi", "Bound"), &unable));
        assert!(!check(claim("1Gi", "Pending"), claim("2Gi", "Pending"), &able));
        assert!(check(claim("1Gi", "Pending"), claim("1024Mi", "Pending"), &unable), "the same size");
    }
}
