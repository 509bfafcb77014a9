//! PodSecurity: a namespace's labels say how much its pods may ask of their nodes; where they are silent, the cluster's settings do.
//!
//! Three levels: `privileged` (anything), `baseline` (nothing that leads out of a container), `restricted` (also no more than is
//! needed). Each fault is told as `reason (who, what)`, all in one refusal.
//! Source: `k8s.io/pod-security-admission/{admission,policy}`; the Pod Security Standards, as of 1.36.

mod standards;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use api::names;
use api::resources::Resource;
use api::status::{Cause, Status};
use serde::Deserialize;
use serde_json::Value;

use super::Remarks;
use crate::{kinds, meta, strict};

const LABELS: &str = "pod-security.kubernetes.io/";

/// The plugin, with what it was told for the whole cluster. By default nothing is demanded, and nobody is exempt.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct PodSecurity {
    defaults: Policy,
    exempt: Exemptions,
}

/// What isn't looked at.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct Exemptions {
    usernames: Vec<String>,
    namespaces: Vec<String>,
    runtime_classes: Vec<String>,
}

/// What is refused, what is noted in the audit log, and what is warned of.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Policy {
    enforce: Demand,
    audit: Demand,
    warn: Demand,
}

/// How much a pod may ask for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Level {
    Privileged,
    Baseline,
    Restricted,
}

/// A level, by the standards of a version.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Demand {
    level: Level,
    /// Of Kubernetes 1.`minor`.
    minor: u32,
}

const LATEST: u32 = u32::MAX;
const LEVELS: [(&str, Level); 3] =
    [("privileged", Level::Privileged), ("baseline", Level::Baseline), ("restricted", Level::Restricted)];

fn level(text: &str) -> Option<Level> {
    LEVELS.iter().find(|(name, _)| *name == text).map(|(_, level)| *level)
}

fn minor(text: &str) -> Option<u32> {
    if text == "latest" {
        return Some(LATEST);
    }
    // No sign, and no zeros before it.
    text.strip_prefix("v1.")?.parse().ok().filter(|minor| text == format!("v1.{minor}"))
}

/// A namespace's labels about this, without their prefix.
fn labels(namespace: &Value) -> impl Iterator<Item = (&str, &str)> {
    meta::string_map(namespace, "/metadata/labels").filter_map(|(key, value)| Some((key.strip_prefix(LABELS)?, value)))
}

/// Why a label means nothing, if it is one of the six.
fn judge_label(key: &str, value: &str) -> Option<Result<(), &'static str>> {
    let (is_read, why) = match key {
        "enforce" | "audit" | "warn" => (level(value).is_some(), "must be one of privileged, baseline, restricted"),
        "enforce-version" | "audit-version" | "warn-version" => {
            (minor(value).is_some(), r#"must be "latest" or "v1.x""#)
        }
        _ => return None,
    };
    Some(if is_read { Ok(()) } else { Err(why) })
}

impl PodSecurity {
    /// Reads a `PodSecurityConfiguration`.
    pub(super) fn read(told: &Value) -> Result<Self, String> {
        #[derive(Default, Deserialize)]
        #[serde(default, deny_unknown_fields)]
        struct Configuration {
            defaults: BTreeMap<String, String>,
            exemptions: Exemptions,
        }
        let Configuration { defaults: said, exemptions: exempt } = strict::read("PodSecurityConfiguration", told)?;
        let mut defaults = Policy::default();
        for (key, value) in said.iter().filter(|(_, value)| !value.is_empty()) {
            let judged = judge_label(key, value).unwrap_or(Err("is none of enforce, audit, warn and their -version"));
            judged.map_err(|why| format!("defaults.{key}: {why}"))?;
            defaults.set(key, value);
        }
        let first = |faults: Vec<String>| faults.first().map_or(Ok(()), |fault| Err(format!(": {fault}")));
        strict::each("exemptions.namespaces", &exempt.namespaces, |name, _| first(names::dns1123_label(name)))?;
        strict::each("exemptions.runtimeClasses", &exempt.runtime_classes, |name, _| {
            first(names::dns1123_subdomain(name))
        })?;
        Ok(Self { defaults, exempt })
    }

    /// Refuses a pod that asks for more than its namespace allows, and remarks on it and on workloads as the policy says. A pod that
    /// is there (`old`) is looked at again when it is to run something else.
    ///
    /// # Errors
    /// 403 with every fault.
    pub fn admit(
        &self,
        user: &str,
        resource: &Resource,
        (old, new): (&Value, &Value),
        namespace: &Value,
        remarks: &mut Remarks,
    ) -> Result<(), Status> {
        let Some(path) = kinds::pod_template(resource) else { return Ok(()) };
        let (is_pod, pod) = (path.is_empty(), meta::at(new, path).unwrap_or(&Value::Null));
        let [was, is] = [old, new].map(|pod| standards::containers(&pod["spec"]).map(|container| &container["image"]));
        if is_pod && !old.is_null() && was.eq(is) {
            return Ok(());
        }
        let mut note = |key: &str, told: String| drop(remarks.annotations.insert([LABELS, key].concat(), told));
        if let Some(why) = self.exempt.reason(meta::name(namespace), user, pod) {
            note("exempt", why.to_owned());
            return Ok(());
        }
        let Policy { enforce, audit, warn } = self.policy(namespace);
        let would = |demand: Demand| Some(format!("would violate {}", demand.violation(pod)?));
        if let Some(told) = would(audit) {
            note("audit-violations", told);
        }
        if is_pod {
            note("enforce-policy", enforce.to_string());
            if let Some(why) = enforce.violation(pod) {
                return Err(Status::forbidden("", "pods", meta::name(new), &format!("violates {why}")));
            }
        }
        // What was enforced has held.
        if !is_pod || warn != enforce {
            remarks.warn(would(warn));
        }
        Ok(())
    }

    /// Refuses new labels of a namespace that mean nothing; returns whether its pods are to be [surveyed](Self::survey).
    ///
    /// # Errors
    /// 422.
    pub fn check_labels(&self, old: &Value, new: &Value, remarks: &mut Remarks) -> Result<bool, Status> {
        let fault = |(key, value): (&str, &str)| {
            let why = judge_label(key, value)?.err()?;
            Some(Cause::worded(format!("metadata.labels[{LABELS}{key}]"), format!("Invalid value: {value:?}: {why}")))
        };
        let known: BTreeMap<&str, &str> = labels(old).collect();
        let causes: Vec<Cause> =
            labels(new).filter(|(key, value)| known.get(key) != Some(value)).filter_map(fault).collect();
        if !causes.is_empty() {
            return Err(Status::invalid("", "Namespace", meta::name(new), causes));
        }
        let (was, is) = (self.policy(old).enforce, self.policy(new).enforce);
        let is_stricter = is.level > Level::Privileged && (was.minor != is.minor || was.level < is.level);
        let is_exempt = self.exempt.namespaces.iter().any(|exempt| exempt == meta::name(new));
        if is_exempt && (old.is_null() || is_stricter) {
            remarks.warn(self.in_vain(new));
        }
        Ok(is_stricter && !is_exempt && !old.is_null())
    }

    /// Begins to look for the pods that a namespace has and would no longer take.
    pub fn survey<'a>(&'a self, namespace: &'a Value) -> Survey<'a> {
        Survey { namespace: meta::name(namespace), demand: self.policy(namespace).enforce, exempt: &self.exempt }
    }

    /// Source: `api/helpers.go` PolicyToEvaluate.
    fn policy(&self, namespace: &Value) -> Policy {
        let (mut policy, has) = (self.defaults, |name: &str| labels(namespace).any(|(key, _)| key == name));
        labels(namespace).for_each(|(key, value)| policy.set(key, value));
        // So a workload's author learns of what its pods will meet.
        if policy.enforce.level > policy.warn.level && has("enforce") && !has("warn") {
            let minor = if has("warn-version") { policy.warn.minor } else { policy.enforce.minor };
            policy.warn = Demand { minor, ..policy.enforce };
        }
        policy
    }

    /// What an exempt namespace's labels demand, as a warning.
    fn in_vain(&self, namespace: &Value) -> Option<String> {
        let modes = self.policy(namespace).modes();
        let is_labelled = |mode: &str| labels(namespace).any(|(key, _)| key.trim_end_matches("-version") == mode);
        let demanded = modes.iter().filter(|(mode, demand)| demand.level > Level::Privileged && is_labelled(mode));
        let told: Vec<String> = demanded.map(|(mode, demand)| format!("{mode}={demand}")).collect();
        (modes != self.defaults.modes() && !told.is_empty()).then(|| {
            let (name, told) = (meta::name(namespace), told.join(", "));
            format!("namespace {name:?} is exempt from Pod Security, and the policy ({told}) will be ignored")
        })
    }
}

/// What a namespace's pods are held against when it becomes stricter.
#[derive(Debug)]
pub struct Survey<'a> {
    namespace: &'a str,
    demand: Demand,
    exempt: &'a Exemptions,
}

impl Survey<'_> {
    /// A pod's name and why it would be refused, if it would.
    pub fn offence(&self, pod: &Value) -> Option<(String, String)> {
        let reasons: Vec<String> = standards::faults(pod, self.demand).into_iter().map(|(reason, _)| reason).collect();
        (!reasons.is_empty() && !self.exempt.has_runtime_of(pod))
            .then(|| (meta::name(pod).to_owned(), reasons.join(", ")))
    }

    /// What is told of [offences](Self::offence).
    pub fn warnings(&self, offences: Vec<(String, String)>) -> Vec<String> {
        let Self { namespace, demand, .. } = self;
        let mut alike: BTreeMap<String, (String, usize)> = BTreeMap::new();
        offences.into_iter().for_each(|(name, reasons)| alike.entry(reasons).or_insert((name, 0)).1 += 1);
        let heading =
            format!("existing pods in namespace {namespace:?} violate the new PodSecurity enforce level \"{demand}\"");
        let lines = alike.iter().map(|(reasons, (first, count))| match count - 1 {
            0 => format!("{first}: {reasons}"),
            1 => format!("{first} (and 1 other pod): {reasons}"),
            others => format!("{first} (and {others} other pods): {reasons}"),
        });
        (!alike.is_empty()).then_some(heading).into_iter().chain(BTreeSet::from_iter(lines)).collect()
    }
}

impl Exemptions {
    /// As the audit log names it.
    fn reason(&self, namespace: &str, user: &str, pod: &Value) -> Option<&'static str> {
        if self.namespaces.iter().any(|exempt| exempt == namespace) {
            Some("namespace")
        } else if self.usernames.iter().any(|exempt| exempt == user) {
            Some("user")
        } else {
            self.has_runtime_of(pod).then_some("runtimeClass")
        }
    }

    fn has_runtime_of(&self, pod: &Value) -> bool {
        self.runtime_classes.iter().any(|exempt| exempt == meta::text(pod, "/spec/runtimeClassName"))
    }
}

impl Policy {
    fn modes(self) -> [(&'static str, Demand); 3] {
        [("enforce", self.enforce), ("audit", self.audit), ("warn", self.warn)]
    }

    /// Takes a label in. What can't be read is the strictest.
    fn set(&mut self, key: &str, value: &str) {
        let versioned = key.strip_suffix("-version");
        let demand = match versioned.unwrap_or(key) {
            "enforce" => &mut self.enforce,
            "audit" => &mut self.audit,
            "warn" => &mut self.warn,
            _ => return,
        };
        match versioned {
            Some(_) => demand.minor = minor(value).unwrap_or(LATEST),
            None => demand.level = level(value).unwrap_or(Level::Restricted),
        }
    }
}

impl Demand {
    /// All that a pod or a template has against it; `None` if nothing.
    fn violation(self, pod: &Value) -> Option<String> {
        let told: Vec<String> =
            standards::faults(pod, self).iter().map(|(reason, detail)| format!("{reason} ({detail})")).collect();
        (!told.is_empty()).then(|| format!("PodSecurity \"{self}\": {}", told.join(", ")))
    }
}

impl Default for Demand {
    fn default() -> Self {
        Self { level: Level::Privileged, minor: LATEST }
    }
}

impl fmt::Display for Demand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let level = LEVELS[self.level as usize].0;
        match self.minor {
            LATEST => write!(f, "{level}:latest"),
            minor => write!(f, "{level}:v1.{minor}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn refused(level: &str, spec: Value) -> String {
        let labels = json!({format!("{LABELS}enforce"): level});
        let pods = api::resources::find("", "v1", "pods").expect("a resource");
        let pod = json!({"metadata": {"name": "p"}, "spec": spec});
        let (namespace, mut remarks) = (json!({"metadata": {"labels": labels}}), Remarks::default());
        let admitted = PodSecurity::default().admit("ann", pods, (&Value::Null, &pod), &namespace, &mut remarks);
        admitted.err().map_or_else(String::new, |status| status.to_string())
    }

    #[test]
    fn pods_that_a_namespace_would_no_longer_take_are_told_by_their_names() {
        let (plugin, namespace) = (PodSecurity::default(), Value::Null);
        let offences = [("a", "privileged"), ("b", "hostPort"), ("c", "privileged")];
        let told = plugin.survey(&namespace).warnings(offences.map(|(pod, why)| (pod.into(), why.into())).into());
        assert_eq!(told[1..], ["a (and 1 other pod): privileged", "b: hostPort"]);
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
    fn the_audit_log_tells_what_was_demanded_or_why_nothing_was() {
        let told = json!({"kind": "PodSecurityConfiguration", "defaults": {"enforce": "baseline", "enforce-version": "v1.30"},
            "exemptions": {"namespaces": ["system"], "usernames": ["root"], "runtimeClasses": ["kata"]}});
        let (plugin, pods) = (PodSecurity::read(&told).expect("valid"), api::resources::find("", "v1", "pods"));
        let noted = |namespace: &str, user: &str, class: &str| {
            let pod = json!({"spec": {"runtimeClassName": class, "hostPID": true}});
            let (namespace, mut remarks) = (json!({"metadata": {"name": namespace}}), Remarks::default());
            let admitted =
                plugin.admit(user, pods.expect("a resource"), (&Value::Null, &pod), &namespace, &mut remarks);
            let notes = remarks.annotations.iter().map(|(key, value)| format!("{} {value}", &key[LABELS.len()..]));
            (admitted.is_ok(), notes.collect::<String>())
        };
        assert_eq!(noted("a", "ann", "runc"), (false, "enforce-policy baseline:v1.30".to_owned()));
        assert_eq!(noted("system", "root", "kata"), (true, "exempt namespace".to_owned()));
        assert_eq!(noted("a", "root", "kata"), (true, "exempt user".to_owned()));
        assert_eq!(noted("a", "ann", "kata"), (true, "exempt runtimeClass".to_owned()));
    }

    #[test]
    fn workloads_are_warned_of_what_their_pods_will_meet() {
        let deployments = api::resources::find("apps", "v1", "deployments").expect("a resource");
        let namespace = json!({"metadata": {"labels": {format!("{LABELS}warn"): "baseline", format!("{LABELS}enforce"): "baseline"}}});
        let object = json!({"spec": {"template": {"spec": {"hostIPC": true}}}});
        let mut remarks = Remarks::default();
        let admitted =
            PodSecurity::default().admit("ann", deployments, (&Value::Null, &object), &namespace, &mut remarks);
        admitted.expect("not refused");
        assert_eq!(
            remarks.warnings,
            [r#"would violate PodSecurity "baseline:latest": host namespaces (hostIPC=true)"#]
        );
    }
}
