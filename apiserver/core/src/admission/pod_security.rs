//! PodSecurity: a namespace's labels say how much its pods may ask of their nodes.
//!
//! Three levels: `privileged` (anything), `baseline` (nothing that leads out of a container), `restricted` (also no more than is
//! needed). Each fault is told as `reason (who, what)`, all in one refusal.
//! Source: `k8s.io/pod-security-admission/policy`; the Pod Security Standards, as of 1.36.

mod standards;

use std::collections::BTreeMap;
use std::fmt;

use api::resources::Resource;
use api::status::{Cause, Status};
use serde_json::Value;

use super::Remarks;
use crate::kinds;
use crate::meta;

const LABELS: &str = "pod-security.kubernetes.io/";

/// How much a pod may ask for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Level {
    Privileged,
    Baseline,
    Restricted,
}

/// What a namespace's labels demand.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Demand {
    level: Level,
    /// By the standards of Kubernetes 1.`minor`.
    minor: u32,
}

const LATEST: u32 = u32::MAX;
const LEVELS: [(&str, Level); 3] =
    [("privileged", Level::Privileged), ("baseline", Level::Baseline), ("restricted", Level::Restricted)];

fn level(text: &str) -> Option<Level> {
    LEVELS.iter().find(|(name, _)| *name == text).map(|(_, level)| *level)
}

fn minor(text: &str) -> Option<u32> {
    if text == "latest" { Some(LATEST) } else { text.strip_prefix("v1.")?.parse().ok() }
}

/// A namespace's labels about this, without their prefix.
fn labels(namespace: &Value) -> impl Iterator<Item = (&str, &str)> {
    meta::string_map(namespace, "/metadata/labels").filter_map(|(key, value)| Some((key.strip_prefix(LABELS)?, value)))
}

impl Demand {
    /// What can't be read is the strictest.
    fn of(namespace: &Value, mode: &str) -> Option<Self> {
        let label =
            |end: &str| labels(namespace).find(|(key, _)| key.strip_prefix(mode) == Some(end)).map(|(_, value)| value);
        Some(Self {
            level: level(label("")?).unwrap_or(Level::Restricted),
            minor: label("-version").and_then(minor).unwrap_or(LATEST),
        })
    }

    /// All that a pod or a template has against it; `None` if nothing.
    fn violation(self, pod: &Value) -> Option<String> {
        let told: Vec<String> =
            standards::faults(pod, self).iter().map(|(reason, detail)| format!("{reason} ({detail})")).collect();
        (!told.is_empty()).then(|| format!("PodSecurity {self}: {}", told.join(", ")))
    }
}

impl fmt::Display for Demand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let level = LEVELS[self.level as usize].0;
        match self.minor {
            LATEST => write!(f, "\"{level}:latest\""),
            minor => write!(f, "\"{level}:v1.{minor}\""),
        }
    }
}

/// Refuses a pod that asks for more than its namespace allows, and remarks on it and on workloads as the labels say. A pod that
/// is there (`old`) is looked at again when it is to run something else.
///
/// # Errors
/// 403 with every fault.
pub fn admit(
    resource: &Resource,
    old: &Value,
    new: &Value,
    namespace: &Value,
    remarks: &mut Remarks,
) -> Result<(), Status> {
    let Some(path) = kinds::pod_template(resource) else { return Ok(()) };
    let (is_pod, pod) = (path.is_empty(), meta::at(new, path).unwrap_or(&Value::Null));
    let [was, is] = [old, new].map(|pod| standards::containers(&pod["spec"]).map(|container| &container["image"]));
    if is_pod && !old.is_null() && was.eq(is) {
        return Ok(());
    }
    let [enforced, warned, audited] = ["enforce", "warn", "audit"].map(|mode| Demand::of(namespace, mode));
    let would = |demand: Option<Demand>| Some(format!("would violate {}", demand?.violation(pod)?));
    remarks.annotations.extend(would(audited).map(|told| (format!("{LABELS}audit-violations"), told)));
    if let Some(why) = enforced.filter(|_| is_pod).and_then(|demand| demand.violation(pod)) {
        return Err(Status::forbidden("", "pods", meta::name(new), &format!("violates {why}")));
    }
    remarks.warnings.extend(would(warned.or(enforced.filter(|_| !is_pod))));
    Ok(())
}

/// Refuses new labels of a namespace that mean nothing; returns whether they demand something else of its pods.
///
/// # Errors
/// 422.
pub fn check_labels(old: &Value, new: &Value) -> Result<bool, Status> {
    let fault = |(key, value): (&str, &str)| {
        let why = match key {
            "enforce" | "warn" | "audit" if level(value).is_none() => "must be one of privileged, baseline, restricted",
            "enforce-version" | "warn-version" | "audit-version" if minor(value).is_none() => {
                r#"must be "latest" or "v1.x""#
            }
            _ => return None,
        };
        Some(Cause::worded(format!("metadata.labels[{LABELS}{key}]"), format!("Invalid value: {value:?}: {why}")))
    };
    let causes: Vec<Cause> =
        labels(new).filter(|label| labels(old).all(|known| known != *label)).filter_map(fault).collect();
    if !causes.is_empty() {
        return Err(Status::invalid("", "Namespace", meta::name(new), causes));
    }
    let (was, is) = (Demand::of(old, "enforce"), Demand::of(new, "enforce"));
    Ok(is.is_some_and(|is| {
        is.level > Level::Privileged && was.is_none_or(|was| was.minor != is.minor || was.level < is.level)
    }))
}

/// Warnings about the pods that a namespace has and would no longer take.
pub fn survey(namespace: &Value, pods: impl Iterator<Item = Value>) -> Vec<String> {
    let Some(demand) = Demand::of(namespace, "enforce") else { return Vec::new() };
    let mut alike: BTreeMap<String, (String, usize)> = BTreeMap::new();
    for pod in pods {
        let reasons: Vec<String> = standards::faults(&pod, demand).into_iter().map(|(reason, _)| reason).collect();
        if !reasons.is_empty() {
            alike.entry(reasons.join(", ")).or_insert_with(|| (meta::name(&pod).to_owned(), 0)).1 += 1;
        }
    }
    let heading = format!(
        "existing pods in namespace {:?} violate the new PodSecurity enforce level {demand}",
        meta::name(namespace)
    );
    let lines = alike.iter().map(|(reasons, (first, count))| match count - 1 {
        0 => format!("{first}: {reasons}"),
        1 => format!("{first} (and 1 other pod): {reasons}"),
        others => format!("{first} (and {others} other pods): {reasons}"),
    });
    (!alike.is_empty()).then_some(heading).into_iter().chain(lines).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn refused(level: &str, spec: Value) -> String {
        let labels = json!({format!("{LABELS}enforce"): level});
        let pods = api::resources::find("", "v1", "pods").expect("a resource");
        let pod = json!({"metadata": {"name": "p"}, "spec": spec});
        let admitted =
            admit(pods, &Value::Null, &pod, &json!({"metadata": {"labels": labels}}), &mut Remarks::default());
        admitted.err().map_or_else(String::new, |status| status.to_string())
    }

    #[test]
    fn a_plain_pod_is_no_restricted_one() {
        let plain = json!({"containers": [{"name": "c"}]});
        assert_eq!(
            (refused("privileged", plain.clone()), refused("baseline", plain.clone())),
            (String::new(), String::new())
        );
        let text = concat!(
            r#"pods "p" is forbidden: violates PodSecurity "restricted:latest": "#,
            r#"allowPrivilegeEscalation != false (container "c" must set securityContext.allowPrivilegeEscalation=false), "#,
            r#"unrestricted capabilities (container "c" must set securityContext.capabilities.drop=["ALL"]), "#,
            r#"runAsNonRoot != true (pod or container "c" must set securityContext.runAsNonRoot=true), "#,
            r#"seccompProfile (pod or container "c" must set securityContext.seccompProfile.type to "RuntimeDefault" or "Localhost")"#,
        );
        assert_eq!(refused("restricted", plain), text);
        let modest = json!({"securityContext": {"runAsNonRoot": true, "seccompProfile": {"type": "RuntimeDefault"}},
            "containers": [{"name": "c", "securityContext": {"allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]}}}]});
        assert_eq!(refused("restricted", modest), "");
    }

    #[test]
    fn what_leads_out_of_a_container_is_refused() {
        let fault = |spec: Value| {
            let text = refused("baseline", spec);
            text.split_once("\"baseline:latest\": ").map(|(_, fault)| fault.to_owned()).unwrap_or_default()
        };
        let with = |context: Value| json!({"containers": [{"name": "a", "securityContext": context}]});
        assert_eq!(
            fault(json!({"hostNetwork": true, "hostPID": true})),
            "host namespaces (hostNetwork=true, hostPID=true)"
        );
        assert_eq!(
            fault(with(json!({"privileged": true}))),
            r#"privileged (container "a" must not set securityContext.privileged=true)"#
        );
        assert_eq!(
            fault(with(json!({"capabilities": {"add": ["SYS_ADMIN", "CHOWN"]}}))),
            r#"non-default capabilities (container "a" must not include "SYS_ADMIN" in securityContext.capabilities.add)"#
        );
        let ports = json!({"containers": [{"name": "a", "ports": [{"containerPort": 1, "hostPort": 80}]}]});
        assert_eq!(fault(ports), r#"hostPort (container "a" uses hostPort 80)"#);
        let volumes =
            json!({"volumes": [{"name": "x", "hostPath": {"path": "/"}}, {"name": "y", "hostPath": {"path": "/"}}]});
        assert_eq!(fault(volumes), r#"hostPath volumes (volumes "x", "y")"#);
    }

    #[test]
    fn workloads_are_warned_of_what_their_pods_will_meet() {
        let deployments = api::resources::find("apps", "v1", "deployments").expect("a resource");
        let namespace = json!({"metadata": {"labels": {format!("{LABELS}warn"): "baseline", format!("{LABELS}enforce"): "baseline"}}});
        let object = json!({"spec": {"template": {"spec": {"hostIPC": true}}}});
        let mut remarks = Remarks::default();
        admit(deployments, &Value::Null, &object, &namespace, &mut remarks).expect("not refused");
        assert_eq!(
            remarks.warnings,
            [r#"would violate PodSecurity "baseline:latest": host namespaces (hostIPC=true)"#]
        );
    }
}
