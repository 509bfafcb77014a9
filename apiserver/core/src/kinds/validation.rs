//! Validation: metadata of every object, and what Kubernetes asks of its own kinds.
//!
//! What a field must hold is a line of [`fields`], found along the schema wherever an object has such a part; what
//! fields must be together is a function named there, and what is special about a kind as a whole or may not change
//! is told here. An object is refused with all its faults at once.
//! Source: Kubernetes' `pkg/apis/*/validation`.

mod aggregation;
mod batch;
mod causes;
mod certificate;
mod container;
mod devices;
mod drivers;
mod extension;
mod fields;
mod flowcontrol;
mod gated;
mod in_tree;
mod job_status;
mod metadata;
mod mounts;
mod networking;
mod node;
mod pem;
mod placement;
mod platform;
mod pod;
mod pod_annotations;
mod pod_certificate;
mod pod_status;
mod policies;
mod policy;
mod quota;
mod resources;
mod rules;
mod running;
mod security;
mod seen;
mod service;
mod signature;
mod slices;
mod status;
mod storage;
mod volume;
mod webhook;
mod workload;

use std::collections::{BTreeMap, HashSet};

use api::names;
use api::resources::Resource;
use api::status::Status;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use self::causes::{Causes, Place};
use crate::lifecycle::Part;
use crate::meta::{self, at, string_map, text};
use crate::{custom, storage_form};

pub(crate) use extension::embedded;
pub(crate) use metadata::ANNOTATION_BYTES_MAX;
pub(crate) use resources::is_extended;
pub(crate) use seen::Seen;

/// Largest size of all values of a ConfigMap or Secret together. Source: `pkg/apis/core/types.go` MaxSecretSize.
const CONTENT_BYTES_MAX: usize = 1024 * 1024;

/// What is wrong with the labels of something that isn't stored.
pub(crate) fn label_faults(object: &Value) -> Vec<api::status::Cause> {
    let (mut causes, place) = (Causes::default(), Place::OBJECT.field("metadata"));
    placement::labels(at(object, "/metadata/labels"), &place.field("labels"), &mut causes);
    causes.into_found()
}

/// Checks an object that is about to be stored for the first time.
///
/// # Errors
/// 422 with a cause for each field at fault.
pub(crate) fn created(resource: &Resource, object: &Value) -> Result<(), Status> {
    if let Some(stored) = storage_form::judged_as(resource) {
        return created(stored, &converted(resource, stored, object));
    }

    let mut causes = Causes::of(resource);
    metadata::check(resource, object, &mut causes);
    metadata::new_name(meta::name(object), &mut causes);
    content(resource, object, &mut causes);
    match (resource.group, resource.name) {
        ("", "pods") => pod::created(object, &mut causes),
        ("", "nodes") => node::created(object, &mut causes),
        ("", "services") => service::addresses_first(object, &mut causes),
        ("events.k8s.io", _) => node::new_event(object, &mut causes),
        ("scheduling.k8s.io", "priorityclasses") => policy::new_priority_class(object, &mut causes),
        ("networking.k8s.io", "ingresses") => networking::new_ingress(object, &mut causes),
        ("apps", "statefulsets") => workload::stateful_set_name(meta::name(object), &mut causes),
        ("storage.k8s.io", "volumeattachments") => drivers::new_attachment(&object["spec"], &mut causes),
        (super::DEFINITIONS, "customresourcedefinitions") => causes.extend(custom::misnamed(object)),
        _ => {}
    }
    causes.finish(resource, object)
}

/// Checks a new version of an object, and what may not change.
///
/// # Errors
/// 422 with a cause for each field at fault.
pub(crate) fn changed(resource: &Resource, part: Part, old: &Value, new: &Value) -> Result<(), Status> {
    if let Some(stored) = storage_form::judged_as(resource) {
        return changed(stored, part, &converted(resource, stored, old), &converted(resource, stored, new));
    }

    let mut causes = Causes::of(resource);
    metadata::check(resource, new, &mut causes);
    metadata::new_finalizers(old, new, &mut causes);
    match part {
        // What somebody observed doesn't depend on whether the author would still be let in.
        Part::Status | Part::Approval => status::check(resource, part, old, new, &mut causes),
        Part::Finalize => node::finalizers_by_index(new, &mut causes),
        Part::Main if is_only_let_go(old, new) => {}
        Part::Main => {
            news_of_content(resource, old, new, &mut causes);
            update(resource, old, new, &mut causes);
        }
        Part::EphemeralContainers => {
            running::ephemeral(old, new, &mut causes);
            news_of_content(resource, old, new, &mut causes);
        }
        Part::Resize => {
            running::resize(old, new, &mut causes);
            news_of_content(resource, old, new, &mut causes);
        }
    }
    causes.finish(resource, new)
}

/// Checks what of a valid new version depends on the clock, which tells seconds since the epoch.
///
/// # Errors
/// 422.
pub fn check_times(resource: &Resource, old: &Value, new: &Value, now: i64) -> Result<(), Status> {
    let mut causes = Causes::default();
    if (resource.group, resource.name) == (super::CERTIFICATES, "podcertificaterequests") {
        pod_certificate::begins_now(old, new, now, &mut causes);
    }
    causes.finish(resource, new)
}

/// Faults of a new version but those that the stored one has, word for word: it came in under laxer rules, and a pod couldn't even
/// be mended. Kubernetes says that rule by rule. Source: `GetValidationOptionsFromPodSpecAndMeta`, KEP-4858, KEP-5073.
fn news_of_content(resource: &Resource, old: &Value, new: &Value, causes: &mut Causes) {
    content(resource, new, causes);
    // One fault of a schema may keep others from being looked for.
    if causes.is_empty() || resource.group == super::DEFINITIONS && old["spec"] != new["spec"] {
        return;
    }
    let mut stored = Causes::of(resource);
    content(resource, old, &mut stored);
    let stored: HashSet<String> = stored.into_found().iter().map(ToString::to_string).collect();
    causes.excuse_those(|cause| stored.contains(&cause.to_string()));
}

/// Whether it has lost a finalizer, and is else as it was. It must be able to go, however many faults it has.
fn is_only_let_go(old: &Value, new: &Value) -> bool {
    let content = |object: &Value| {
        let mut content = object.clone();
        let metadata = content["metadata"].take();
        (content, [metadata["labels"].clone(), metadata["annotations"].clone()])
    };
    meta::finalizers(new).len() < meta::finalizers(old).len() && content(old) == content(new)
}

fn converted(from: &Resource, to: &Resource, object: &Value) -> Value {
    let mut object = object.clone();
    storage_form::convert(from, to, &mut object);
    object
}

fn content(resource: &Resource, object: &Value, causes: &mut Causes) {
    if let Some(ty) = resource.ty {
        let completed = (resource.kind == "StatefulSet").then(|| workload::as_its_pods_are(object));
        let object = completed.as_ref().unwrap_or(object);
        rules::check(ty, object, &Place::OBJECT, causes);
        mounts::without_faulty_volumes(object, causes);
    }
    match (resource.group, resource.name) {
        ("", "configmaps") => values(object, &["data", "binaryData"], "[]", causes),
        ("", "secrets") => {
            values(object, &["data"], "data", causes);
            secret(object, causes);
        }
        ("apps", "deployments" | "replicasets" | "statefulsets" | "daemonsets") => {
            workload::check(resource, object, causes);
        }
        ("", "replicationcontrollers") => workload::controller(object, causes),
        ("batch", "jobs") => batch::job(object, causes),
        ("batch", "cronjobs") => batch::cron_job(object, causes),
        ("rbac.authorization.k8s.io", "roles" | "clusterroles") => {
            policy::role(object, causes);
            policy::aggregation(object, causes);
        }
        ("rbac.authorization.k8s.io", _) => policy::binding(object, causes),
        (super::CERTIFICATES, "certificatesigningrequests") => certificate::check(&object["spec"], causes),
        ("storagemigration.k8s.io", _) if text(object, "/spec/resource/resource").is_empty() => {
            causes.required("spec.resource.resource", "")
        }
        ("", "nodes") => status::node(object, causes),
        (super::CERTIFICATES, "clustertrustbundles") => certificate::bundle(object, causes),
        // A server that is alone on its machine has no other address than the loopback's.
        ("", "endpoints") | ("discovery.k8s.io", _)
            if (meta::namespace(object), meta::name(object)) != ("default", "kubernetes") =>
        {
            networking::reachable(object, causes)
        }
        (crate::fairness::schema::GROUP, _) => flowcontrol::mandatory(resource, object, causes),
        ("apps", "controllerrevisions") => {
            if object.get("data").is_none_or(Value::is_null) {
                causes.required("data", "data is mandatory");
            } else if !object["data"].is_object() {
                causes.required("data", "data must be a valid JSON object");
            }
            causes.not_negative("revision", object["revision"].as_i64());
        }
        (crate::aggregation::GROUP, _) => aggregation::check(object, causes),
        (super::DEFINITIONS, "customresourcedefinitions") => {
            causes.extend(custom::validate(object));
            if text(object, "/spec/conversion/strategy") == "Webhook" {
                webhook::of_conversion(&object["spec"]["conversion"]["webhook"], causes);
            }
        }
        _ => {}
    }
}

/// Keys and size of a ConfigMap or Secret; `whole` is the field that is blamed for the size.
fn values(object: &Value, fields: &[&str], whole: &str, causes: &mut Causes) {
    let mut size = 0;
    for field in fields {
        for (key, value) in string_map(object, &["/", field].concat()) {
            let path = format_args!("{field}[{key}]");
            causes.invalid_text(path, key, names::config_map_key(key));
            if *field == "data" && object["binaryData"].get(key).is_some() {
                causes.invalid(path, &key.into(), "duplicate of key present in binaryData");
            }
            size += if *field == "data" && whole != *field { value.len() } else { decoded_len(value) };
        }
    }
    if size > CONTENT_BYTES_MAX {
        causes.too_long(whole, CONTENT_BYTES_MAX);
    }
}

/// Bytes that base64 text stands for.
fn decoded_len(text: &str) -> usize {
    text.trim_end_matches('=').len() * 3 / 4
}

/// What a Secret's type promises is in it.
fn secret(secret: &Value, causes: &mut Causes) {
    let is_key = text(secret, "/type") == "kubernetes.io/ssh-auth";
    let has = |key: &str| secret["data"].get(key).is_some_and(|value| !is_key || value != "");
    let needed: &[&str] = match text(secret, "/type") {
        "kubernetes.io/service-account-token" => {
            let account = "kubernetes.io/service-account.name";
            if secret["metadata"]["annotations"][account].as_str().unwrap_or("").is_empty() {
                causes.required(format_args!("metadata.annotations[{account}]"), "");
            }
            &[]
        }
        "kubernetes.io/dockercfg" => &[".dockercfg"],
        "kubernetes.io/dockerconfigjson" => &[".dockerconfigjson"],
        "kubernetes.io/ssh-auth" => &["ssh-privatekey"],
        "kubernetes.io/tls" => &["tls.crt", "tls.key"],
        // Either is enough.
        "kubernetes.io/basic-auth" if !has("username") && !has("password") => &["username", "password"],
        _ => &[],
    };
    for key in needed.iter().filter(|key| !has(key)) {
        causes.required(format_args!("data[{key}]"), "");
    }
    if let [key @ (".dockercfg" | ".dockerconfigjson")] = needed
        && let Some(config) = secret["data"][key].as_str()
    {
        let read = STANDARD.decode(config).unwrap_or_default();
        // An error about a type would repeat the content.
        let why = match serde_json::from_str::<Option<BTreeMap<String, serde::de::IgnoredAny>>>(
            &String::from_utf8_lossy(&read),
        ) {
            Ok(_) => return,
            Err(why) if why.is_data() => "must be a JSON object".to_owned(),
            Err(why) => why.to_string(),
        };
        causes.invalid(format_args!("data[{key}]"), &"<secret contents redacted>".into(), &why);
    }
}

/// Fields that stay as they were first set, as Kubernetes names them when it refuses.
const IMMUTABLE: &[(&str, &str, &[&str])] = &[
    ("apps", "deployments", &["/spec/selector"]),
    ("apps", "replicasets", &["/spec/selector"]),
    ("apps", "daemonsets", &["/spec/selector"]),
    ("", "secrets", &["/type"]),
    (super::CERTIFICATES, "clustertrustbundles", &["/spec/signerName"]),
    ("coordination.k8s.io", "leasecandidates", &["/spec/leaseName"]),
    ("scheduling.k8s.io", "priorityclasses", &["/preemptionPolicy"]),
    ("node.k8s.io", "runtimeclasses", &["/handler"]),
    ("networking.k8s.io", "ingressclasses", &["/spec/controller"]),
    ("networking.k8s.io", "ipaddresses", &["/spec/parentRef"]),
    ("discovery.k8s.io", "endpointslices", &["/addressType"]),
    ("resource.k8s.io", "resourceclaims", &["/spec"]),
    ("resource.k8s.io", "resourceclaimtemplates", &["/spec"]),
    ("resource.k8s.io", "resourceslices", &["/spec/driver", "/spec/nodeName", "/spec/pool/name"]),
    ("storage.k8s.io", "storageclasses", &["/parameters", "/provisioner", "/reclaimPolicy", "/volumeBindingMode"]),
    ("storage.k8s.io", "volumeattachments", &["/spec"]),
    (super::CERTIFICATES, "podcertificaterequests", &["/spec"]),
    ("resource.k8s.io", "resourcepoolstatusrequests", &["/spec"]),
    ("storagemigration.k8s.io", "storageversionmigrations", &["/spec"]),
    ("scheduling.k8s.io", "workloads", &["/spec/controllerRef", "/spec/podGroupTemplates"]),
    (
        "scheduling.k8s.io",
        "podgroups",
        &["/spec/podGroupTemplateRef", "/spec/schedulingPolicy", "/spec/resourceClaims"],
    ),
    ("scheduling.k8s.io", "podgroups", &["/spec/schedulingConstraints", "/spec/disruptionMode"]),
    ("scheduling.k8s.io", "podgroups", &["/spec/priority", "/spec/priorityClassName"]),
];

fn update(resource: &Resource, old: &Value, new: &Value, causes: &mut Causes) {
    let kept = IMMUTABLE.iter().filter(|(group, plural, _)| (*group, *plural) == (resource.group, resource.name));
    for pointer in kept.flat_map(|(_, _, pointers)| *pointers) {
        if at(old, pointer) != at(new, pointer) {
            let field = pointer.trim_start_matches('/').replace('/', ".");
            causes.invalid(&field, at(new, pointer).unwrap_or(&Value::Null), "field is immutable");
        }
    }
    match (resource.group, resource.name) {
        ("", "pods") => running::update(old, new, causes),
        ("", "nodes") => node::update(old, new, causes),
        ("networking.k8s.io", "servicecidrs") => networking::ranges_update(old, new, causes),
        ("", "services") => service::update(old, new, causes),
        ("", "persistentvolumeclaims") => storage::claim_update(old, new, causes),
        ("", "persistentvolumes") => storage::volume_update(old, new, causes),
        ("apps", "statefulsets") => workload::stateful_set_update(old, new, causes),
        ("batch", "jobs") => batch::job_update(old, new, causes),
        ("", "resourcequotas") => quota::update(old, new, causes),
        ("batch", "cronjobs") if old["spec"]["timeZone"] == new["spec"]["timeZone"] => causes.excuse("spec.timeZone"),
        ("autoscaling", _) if old["spec"]["scaleTargetRef"] == new["spec"]["scaleTargetRef"] => {
            causes.excuse("spec.scaleTargetRef")
        }
        ("rbac.authorization.k8s.io", _) if old["roleRef"] != new["roleRef"] => {
            causes.invalid("roleRef", &new["roleRef"], "cannot change roleRef");
        }
        ("apps", "controllerrevisions") if old["data"] != new["data"] => {
            causes.excuse("data");
            causes.invalid("data", &new["data"], "field is immutable");
        }
        (super::DEFINITIONS, "customresourcedefinitions") => {
            extension::definition_update(old, new, causes);
            causes.extend(custom::left_versions(new));
            // Prices may have risen since its rules were let in.
            if old["spec"]["versions"] == new["spec"]["versions"] {
                causes.excuse_those(custom::is_of_cost);
            }
        }
        (super::CERTIFICATES, "certificatesigningrequests") => causes.excuse("spec.signerName"),
        (super::CERTIFICATES, "clustertrustbundles") if old["spec"] == new["spec"] => causes.excuse("spec.trustBundle"),
        ("events.k8s.io", _) => node::event_update(old, new, causes),
        ("storage.k8s.io", name) => drivers::update(name, old, new, causes),
        ("scheduling.k8s.io", "priorityclasses") if old["value"] != new["value"] => {
            causes.forbidden("value", "may not be changed in an update.");
        }
        ("", "configmaps" | "secrets") if old["immutable"] == true => {
            for field in ["immutable", "data", "binaryData"].into_iter().filter(|field| old[field] != new[field]) {
                causes.forbidden(field, "field is immutable when `immutable` is set");
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests;
