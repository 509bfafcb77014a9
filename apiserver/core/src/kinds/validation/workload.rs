//! What keeps pods running: its selector finds its own pods, and its updates get somewhere.
//!
//! Source: `pkg/apis/apps/validation/validation.go`, `pkg/apis/core/validation/validation.go` for controllers of replicas.

use std::collections::{BTreeMap, BTreeSet};

use api::equality::alike;
use api::names;
use api::resources::Resource;
use api::selector::labels;
use serde_json::{Value, json};

use super::causes::{Causes, Place};
use super::placement;
use crate::meta::{self, at, items, string_map, text};

const TEMPLATE_LABELS: &str = "spec.template.metadata.labels";
const MISMATCH: &str = "`selector` does not match template `labels`";

/// What Kubernetes calls a kind when its selector selects everything; ReplicaSets share the words of Deployments.
fn told(resource: &Resource) -> &'static str {
    match resource.kind {
        "StatefulSet" => "statefulset",
        "DaemonSet" => "daemonset",
        _ => "deployment",
    }
}

pub(super) fn check(resource: &Resource, object: &Value, causes: &mut Causes) {
    let spec = &object["spec"];
    for field in ["replicas", "minReadySeconds", "revisionHistoryLimit", "progressDeadlineSeconds"] {
        // Kubernetes takes any number of revisions from a StatefulSet.
        if (resource.kind, field) != ("StatefulSet", "revisionHistoryLimit") {
            causes.not_negative(format_args!("spec.{field}"), spec[field].as_i64());
        }
    }
    runs_on(if resource.kind == "Deployment" { "ReplicaSet" } else { resource.kind }, spec, causes);
    match at(spec, "/selector") {
        None => {
            if resource.kind != "DaemonSet" {
                causes.required("spec.selector", "");
            }
            own_pods(object, |_| false, causes);
        }
        Some(selector) => {
            placement::selector(Some(selector), &Place::OBJECT.field("spec").field("selector"), causes);
            match labels::from_label_selector(selector) {
                // What is wrong with it was told field by field.
                Err(_) if resource.kind == "DaemonSet" => {}
                Err(_) => {
                    let why = if resource.kind == "StatefulSet" { "" } else { "invalid label selector" };
                    causes.invalid("spec.selector", selector, why);
                    // Kubernetes looks at a template only together with its selector.
                    causes.excuse("spec.template.");
                }
                Ok(parsed) if parsed.is_everything() => {
                    let why = format!("empty selector is invalid for {}", told(resource));
                    causes.invalid("spec.selector", selector, &why);
                }
                Ok(parsed) => own_pods(object, |labels| parsed.matches(labels), causes),
            }
        }
    }
    match resource.kind {
        "Deployment" => deployment(spec, causes),
        "StatefulSet" => stateful_set(spec, causes),
        "DaemonSet" => daemon_set(spec, causes),
        _ => {}
    }
}

fn own_pods(object: &Value, selects: impl Fn(&BTreeMap<String, String>) -> bool, causes: &mut Causes) {
    let pointer = "/spec/template/metadata/labels";
    let labels = string_map(object, pointer).map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
    if !selects(&labels) {
        causes.invalid(TEMPLATE_LABELS, at(object, pointer).unwrap_or(&Value::Null), MISMATCH);
    }
}

/// Pods that are kept running never end by themselves.
fn runs_on(kind: &str, spec: &Value, causes: &mut Causes) {
    let restart = text(spec, "/template/spec/restartPolicy");
    if !matches!(restart, "" | "Always") {
        causes.unsupported("spec.template.spec.restartPolicy", restart, &["Always"]);
    }
    if at(spec, "/template/spec/activeDeadlineSeconds").is_some_and(|value| !value.is_null()) {
        let why = format!("activeDeadlineSeconds in {kind} is not Supported");
        causes.forbidden("spec.template.spec.activeDeadlineSeconds", &why);
    }
}

/// A ReplicationController, whose selector is a map of labels.
pub(super) fn controller(object: &Value, causes: &mut Causes) {
    let spec = &object["spec"];
    for field in ["replicas", "minReadySeconds"] {
        causes.not_negative(format_args!("spec.{field}"), spec[field].as_i64());
    }
    if string_map(spec, "/selector").next().is_none() {
        causes.required("spec.selector", "");
    }
    if at(spec, "/template").is_none() {
        return causes.required("spec.template", "");
    }
    own_pods(
        object,
        |labels| string_map(spec, "/selector").all(|(key, value)| labels.get(key).is_some_and(|own| own == value)),
        causes,
    );
    runs_on("ReplicationController", spec, causes);
}

/// A number or a percentage, neither negative.
pub(super) fn share(value: Option<&Value>, place: &Place<'_>, causes: &mut Causes) {
    match value {
        Some(Value::String(percent)) => {
            causes.invalid_text(place, percent, names::percent(percent));
            if percentage(value).is_some_and(|percent| percent > 100) {
                causes.invalid(place, &percent.as_str().into(), "must not be greater than 100%");
            }
        }
        value => causes.not_negative(place, value.and_then(Value::as_i64)),
    }
}

fn percentage(value: Option<&Value>) -> Option<i64> {
    let digits = value?.as_str()?.strip_suffix('%')?;
    let is_number = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    is_number.then(|| digits.parse().unwrap_or(i64::MAX))
}

/// Whether it is none, as a number or as a percentage; what isn't there is none.
fn is_none(value: Option<&Value>) -> bool {
    percentage(value).or_else(|| value?.as_i64()).or_else(|| value?.as_str()?.parse().ok()).unwrap_or(0) == 0
}

fn deployment(spec: &Value, causes: &mut Causes) {
    let (least, most) = (spec["minReadySeconds"].as_i64().unwrap_or(0), spec["progressDeadlineSeconds"].as_i64());
    if let Some(most) = most.filter(|most| *most <= least) {
        causes.invalid("spec.progressDeadlineSeconds", &most.into(), "must be greater than minReadySeconds");
    }
    let (strategy, rolling) = (&spec["strategy"], at(spec, "/strategy/rollingUpdate"));
    let of_spec = Place::OBJECT.field("spec");
    let of_strategy = of_spec.field("strategy");
    let place = of_strategy.field("rollingUpdate");
    match text(strategy, "/type") {
        "" | "RollingUpdate" => {
            let (Some(rolling), least) = (rolling, place.field("maxUnavailable")) else { return };
            let (unavailable, surge) = (rolling.get("maxUnavailable"), rolling.get("maxSurge"));
            share(unavailable, &least, causes);
            // There may be any number of pods more.
            share(surge.filter(|_| percentage(surge) <= Some(100)), &place.field("maxSurge"), causes);
            if is_none(unavailable) && is_none(surge) {
                causes.invalid(least, unavailable.unwrap_or(&Value::Null), "may not be 0 when `maxSurge` is 0");
            }
        }
        "Recreate" if rolling.is_some_and(|rolling| !rolling.is_null()) => {
            causes.forbidden(place, "may not be specified when strategy `type` is 'Recreate'");
        }
        "Recreate" => {}
        _ => causes.unsupported_value(of_strategy, strategy, &["Recreate", "RollingUpdate"]),
    }
}

/// Its pods' hosts are named after it. What isn't even a subdomain was told of already.
pub(super) fn stateful_set_name(name: &str, causes: &mut Causes) {
    if names::dns1123_subdomain(name).is_empty() {
        causes.invalid_text("metadata.name", name, names::dns1123_label(name));
    }
}

/// A StatefulSet as its template is judged: its controller names the hosts, and each claim is a volume, instead of any of that name.
pub(super) fn as_its_pods_are(set: &Value) -> Value {
    const VOLUMES: &str = "/spec/template/spec/volumes";
    let claims: BTreeSet<&str> = items(set, "/spec/volumeClaimTemplates").iter().map(meta::name).collect();
    let of_claims = claims.iter().map(|name| json!({"name": name, "persistentVolumeClaim": {"claimName": name}}));
    let others = items(set, VOLUMES).iter().filter(|volume| !claims.contains(text(volume, "/name")));
    let mut completed = set.clone();
    meta::put(&mut completed, VOLUMES, of_claims.chain(others.cloned()).collect());
    meta::take(&mut completed, "/spec/template/spec/hostname");
    meta::take(&mut completed, "/spec/template/spec/subdomain");
    completed
}

fn stateful_set(spec: &Value, causes: &mut Causes) {
    let management = text(spec, "/podManagementPolicy");
    if !matches!(management, "" | "OrderedReady" | "Parallel") {
        let why = "must be 'OrderedReady' or 'Parallel'";
        causes.invalid("spec.podManagementPolicy", &management.into(), why);
    }
    let (strategy, rolling) = (&spec["updateStrategy"], at(spec, "/updateStrategy/rollingUpdate"));
    match text(strategy, "/type") {
        "" | "RollingUpdate" => {
            let partition = rolling.and_then(|rolling| rolling["partition"].as_i64());
            causes.not_negative("spec.updateStrategy.rollingUpdate.partition", partition);
            let place = Place::OBJECT.field("spec.updateStrategy.rollingUpdate.maxUnavailable");
            if let Some(unavailable) = rolling.and_then(|rolling| rolling.get("maxUnavailable")) {
                share(Some(unavailable), &place, causes);
                if is_none(Some(unavailable)) {
                    causes.invalid(place, unavailable, "cannot be 0");
                }
            }
        }
        "OnDelete" => {
            if let Some(rolling) = rolling.filter(|rolling| !rolling.is_null()) {
                let why = "only allowed for updateStrategy 'RollingUpdate'";
                causes.invalid("spec.updateStrategy.rollingUpdate", rolling, why);
            }
        }
        _ => causes.invalid("spec.updateStrategy", strategy, "must be 'RollingUpdate' or 'OnDelete'"),
    }
    for field in ["whenDeleted", "whenScaled"] {
        let policy = text(spec, &["/persistentVolumeClaimRetentionPolicy/", field].concat());
        if !matches!(policy, "" | "Retain" | "Delete") {
            let place = format_args!("spec.persistentVolumeClaimRetentionPolicy.{field}");
            causes.unsupported(place, policy, &["Retain", "Delete"]);
        }
    }
    causes.not_negative("spec.ordinals.start", at(spec, "/ordinals/start").and_then(Value::as_i64));
}

fn daemon_set(spec: &Value, causes: &mut Causes) {
    let (kind, rolling) = (text(spec, "/updateStrategy/type"), at(spec, "/updateStrategy/rollingUpdate"));
    if !matches!(kind, "" | "OnDelete" | "RollingUpdate") {
        causes.unsupported_value("spec.updateStrategy", &spec["updateStrategy"], &["RollingUpdate", "OnDelete"]);
    }
    let Some(rolling) = rolling.filter(|_| kind != "OnDelete") else { return };
    let of_spec = Place::OBJECT.field("spec");
    let of_strategy = of_spec.field("updateStrategy");
    let place = of_strategy.field("rollingUpdate");
    let (unavailable, surge) = (rolling.get("maxUnavailable"), rolling.get("maxSurge"));
    share(unavailable, &place.field("maxUnavailable"), causes);
    share(surge, &place.field("maxSurge"), causes);
    match (is_none(unavailable), is_none(surge)) {
        (true, true) => causes.required(place.field("maxUnavailable"), "cannot be 0 when maxSurge is 0"),
        (false, false) => {
            let why = "may not be set when maxUnavailable is non-zero";
            causes.invalid(place.field("maxSurge"), &rolling["maxSurge"], why);
        }
        _ => {}
    }
}

/// What of a StatefulSet may change; its pods' identities depend on all else.
const OF_STATEFUL_SETS: [&str; 7] = [
    "replicas",
    "ordinals",
    "template",
    "updateStrategy",
    "revisionHistoryLimit",
    "persistentVolumeClaimRetentionPolicy",
    "minReadySeconds",
];

/// A StatefulSet's pods keep their names and claims.
pub(super) fn stateful_set_update(old: &Value, new: &Value, causes: &mut Causes) {
    causes.excuse("spec.serviceName");
    causes.excuse("spec.volumeClaimTemplates");
    let fixed = |set: &Value| -> Value {
        let fields = set["spec"].as_object().into_iter().flatten();
        fields
            .filter(|(name, _)| !OF_STATEFUL_SETS.contains(&name.as_str()))
            .map(|(name, part)| (name, part.clone()))
            .collect()
    };
    if !alike("apps.v1.StatefulSetSpec", &fixed(old), &fixed(new)) {
        let why = "updates to statefulset spec for fields other than 'replicas', 'ordinals', 'template', 'updateStrategy', 'revisionHistoryLimit', 'persistentVolumeClaimRetentionPolicy' and 'minReadySeconds' are forbidden";
        causes.forbidden("spec", why);
    }
}
