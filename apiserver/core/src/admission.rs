//! Admission: what a cluster adds to an object, or refuses, beyond what its kind demands.
//!
//! One module a plugin, under upstream's names. Each is a function of the object and of what it refers to; finding that,
//! and the order of the plugins, is the shell's work. [`webhook`], [`policy`] and [`mutation`] are what
//! a cluster adds of its own.

pub mod act;
pub mod authorizer;
pub mod configuration;
pub mod default_class;
mod expression;
pub mod gang;
pub mod limit_ranger;
pub mod mutation;
pub mod node_restriction;
pub mod params;
pub mod pod_security;
pub mod policy;
pub mod priority;
pub mod privileged;
pub mod quota;
pub mod resize;
pub mod runtime_class;
pub mod service_account;
pub mod topology;
pub mod webhook;

use std::collections::BTreeMap;
use std::str::FromStr;

use api::quantity::Quantity;
use api::resources::Resource;
use api::status::{Cause, Status};
use serde_json::{Value, json};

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

/// A plugin that can be switched off.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Plugin {
    /// Requests and limits from LimitRanges, and whether they are within.
    LimitRanger,
    /// A pod's account, and the token that is mounted for it.
    ServiceAccount,
    /// Nodes change nothing but themselves and their pods.
    NodeRestriction,
    /// A pod's priority, from its PriorityClass.
    Priority,
    /// How long a pod stays on a node that isn't ready.
    DefaultTolerationSeconds,
    /// What pods may ask of their nodes, by their namespace's labels.
    PodSecurity,
    /// How much a namespace may use.
    ResourceQuota,
    /// The StorageClass of claims that name none.
    DefaultStorageClass,
    /// The IngressClass of Ingresses that name none.
    DefaultIngressClass,
    /// What a pod's runtime takes for itself, and where it is.
    RuntimeClass,
    /// Claims and volumes stay as long as they are used.
    StorageObjectInUseProtection,
    /// Claims grow only if their class can.
    PersistentVolumeClaimResize,
    /// A new node gets no pods before it is ready.
    TaintNodesByCondition,
    /// Nobody asks for a certificate of `system:masters`.
    CertificateSubjectRestriction,
    /// Pods say in which zone and region they are.
    PodTopologyLabels,
    /// A pod is resized in ways that its node's agent knows.
    NodeDeclaredFeatureValidator,
    /// A pod grows no larger than its node.
    PodResizeValidator,
    /// A group stays as long as it has pods.
    PodGroupProtection,
    /// A group is made from a template that is there.
    PodGroupWorkloadExists,
    /// A Job whose pods are a gang keeps its parallelism.
    JobValidation,
    /// Policies change what is written.
    MutatingAdmissionPolicy,
    /// So do webhooks.
    MutatingAdmissionWebhook,
    /// Policies refuse what is written.
    ValidatingAdmissionPolicy,
    /// So do webhooks.
    ValidatingAdmissionWebhook,
}

const PLUGINS: [(&str, Plugin); 24] = [
    ("LimitRanger", Plugin::LimitRanger),
    ("ServiceAccount", Plugin::ServiceAccount),
    ("NodeRestriction", Plugin::NodeRestriction),
    ("Priority", Plugin::Priority),
    ("DefaultTolerationSeconds", Plugin::DefaultTolerationSeconds),
    ("PodSecurity", Plugin::PodSecurity),
    ("ResourceQuota", Plugin::ResourceQuota),
    ("DefaultStorageClass", Plugin::DefaultStorageClass),
    ("DefaultIngressClass", Plugin::DefaultIngressClass),
    ("RuntimeClass", Plugin::RuntimeClass),
    ("StorageObjectInUseProtection", Plugin::StorageObjectInUseProtection),
    ("PersistentVolumeClaimResize", Plugin::PersistentVolumeClaimResize),
    ("TaintNodesByCondition", Plugin::TaintNodesByCondition),
    ("CertificateSubjectRestriction", Plugin::CertificateSubjectRestriction),
    ("PodTopologyLabels", Plugin::PodTopologyLabels),
    ("NodeDeclaredFeatureValidator", Plugin::NodeDeclaredFeatureValidator),
    ("PodResizeValidator", Plugin::PodResizeValidator),
    ("PodGroupProtection", Plugin::PodGroupProtection),
    ("PodGroupWorkloadExists", Plugin::PodGroupWorkloadExists),
    ("JobValidation", Plugin::JobValidation),
    ("MutatingAdmissionPolicy", Plugin::MutatingAdmissionPolicy),
    ("MutatingAdmissionWebhook", Plugin::MutatingAdmissionWebhook),
    ("ValidatingAdmissionPolicy", Plugin::ValidatingAdmissionPolicy),
    ("ValidatingAdmissionWebhook", Plugin::ValidatingAdmissionWebhook),
];

impl Plugin {
    /// The names of the others that are here.
    pub const ALWAYS_ON: [&str; 4] =
        ["NamespaceLifecycle", "CertificateApproval", "CertificateSigning", "ClusterTrustBundleAttest"];
}

impl FromStr for Plugin {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let found = PLUGINS.iter().find(|(known, _)| *known == name);
        found.map(|(_, plugin)| *plugin).ok_or_else(|| {
            let all = PLUGINS.map(|(known, _)| known).join(", ");
            format!("{name:?} is no admission plugin that can be switched on or off; there are {all}")
        })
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

/// Seconds that a pod stays on a node that isn't ready or can't be reached.
const TOLERATED_SECONDS: i64 = 300;

/// Adds the tolerations that every pod has unless it says otherwise. Source: `plugin/pkg/admission/defaulttolerationseconds`.
pub fn tolerate(pod: &mut Value) {
    let key = |name: &str| format!("node.kubernetes.io/{name}");
    let missing: Vec<Value> = ["not-ready", "unreachable"]
        .map(key)
        .into_iter()
        .filter(|key| !meta::items(pod, "/spec/tolerations").iter().any(|known| covers(known, key)))
        .map(|key| {
            json!({"key": key, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": TOLERATED_SECONDS})
        })
        .collect();
    append(&mut pod["spec"], "tolerations", missing);
}

fn covers(toleration: &Value, key: &str) -> bool {
    // What a toleration doesn't name, it means all of.
    [("/key", key), ("/effect", "NoExecute")]
        .iter()
        .all(|(field, value)| ["", value].contains(&meta::text(toleration, field)))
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

    #[test]
    fn plugins_have_upstreams_names() {
        assert_eq!("RuntimeClass".parse(), Ok(Plugin::RuntimeClass));
        assert!("runtimeclass".parse::<Plugin>().expect_err("unknown").contains("there are LimitRanger"));
    }

    #[test]
    fn a_pod_tolerates_a_lost_node_for_a_while_unless_it_says_otherwise() {
        let mut pod = json!({"spec": {"tolerations": [{"key": "node.kubernetes.io/not-ready", "operator": "Exists"}]}});
        tolerate(&mut pod);
        assert_eq!(pod["spec"]["tolerations"].as_array().map(Vec::len), Some(2));
        assert_eq!(pod["spec"]["tolerations"][1]["key"], "node.kubernetes.io/unreachable");
        let once = pod.clone();
        tolerate(&mut pod);
        assert_eq!(pod, once);
        let mut everywhere = json!({"spec": {"tolerations": [{"operator": "Exists"}]}});
        tolerate(&mut everywhere);
        assert_eq!(everywhere["spec"]["tolerations"].as_array().map(Vec::len), Some(1));
    }
}
