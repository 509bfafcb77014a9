//! The tolerations that a pod is given, and those that it may have.
//!
//! Source: `plugin/pkg/admission/{defaulttolerationseconds,extendedresourcetoleration,podtolerationrestriction}`, `pkg/util/tolerations`.

use std::collections::BTreeSet;

use api::status::Status;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::append;
use crate::{kinds, meta, strict};

const OWN: &str = "/spec/tolerations";
const NOT_READY: &str = "node.kubernetes.io/not-ready";
const UNREACHABLE: &str = "node.kubernetes.io/unreachable";
/// Annotations of a namespace.
const GIVEN: &str = "scheduler.alpha.kubernetes.io/defaultTolerations";
const ALLOWED: &str = "scheduler.alpha.kubernetes.io/tolerationsWhitelist";
/// Tolerations that are each held against all others. A pod with more keeps its needless ones.
const COMPARED_MAX: usize = 128;

/// Adds those that every pod has unless it says otherwise: for how many `seconds` it stays on a node that isn't ready, and on one
/// that can't be reached. A pod that was made without them (`old` is null if it is new) stays so.
pub fn of_lost_nodes(old: &Value, pod: &mut Value, seconds: [i64; 2]) {
    if !old.is_null() && meta::items(old, OWN).iter().all(|one| one["key"] != NOT_READY) {
        return;
    }
    // What a toleration doesn't name, it means all of.
    let means = |own: &Value, key| {
        ["", key].contains(&meta::text(own, "/key")) && ["", "NoExecute"].contains(&meta::text(own, "/effect"))
    };
    let missing = [NOT_READY, UNREACHABLE]
        .into_iter()
        .zip(seconds)
        .filter(|(key, _)| !meta::items(pod, OWN).iter().any(|own| means(own, key)))
        .map(|(key, seconds)| json!({"key": key, "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": seconds}))
        .collect();
    append(&mut pod["spec"], "tolerations", missing);
}

/// Adds one for each extended resource that a pod asks for: nodes that have it can then be kept for those who do.
pub fn of_extended_resources(pod: &mut Value) {
    let containers = ["/spec/containers", "/spec/initContainers"].into_iter().flat_map(|list| meta::items(pod, list));
    let asked = containers.flat_map(|container| meta::string_map(container, "/resources/requests"));
    let mut names: BTreeSet<&str> = asked.map(|(name, _)| name).filter(|name| kinds::is_extended(name)).collect();
    for own in meta::items(pod, OWN).iter().filter(|own| own["operator"] == "Exists" && own["effect"] == "NoSchedule") {
        names.remove(meta::text(own, "/key"));
    }
    let missing = names.into_iter().map(of_key).collect();
    append(&mut pod["spec"], "tolerations", missing);
}

fn of_key(key: &str) -> Value {
    json!({"key": key, "operator": "Exists", "effect": "NoSchedule"})
}

/// Adds these to a pod's own, and drops each that another covers; of those that are the same the first stays.
pub(super) fn merge(pod: &mut Value, wanted: &[Value]) {
    let is_new = |wanted: &&Value| !meta::items(pod, OWN).iter().any(|own| covers(own, wanted));
    let wanted = wanted.iter().filter(is_new).cloned().collect();
    append(&mut pod["spec"], "tolerations", wanted);
    let Some(Value::Array(all)) = pod["spec"].get_mut("tolerations") else { return };
    if all.len() > COMPARED_MAX {
        return;
    }
    let mut kept: Vec<Value> = Vec::new();
    for (index, one) in all.iter().enumerate() {
        let later = all.iter().skip(index).filter(|other| *other != one);
        if !kept.iter().chain(later).any(|other| covers(other, one)) {
            kept.push(one.clone());
        }
    }
    *all = kept;
}

/// Whether one toleration makes another needless.
fn covers(wide: &Value, narrow: &Value) -> bool {
    let is_same = |field| meta::text(wide, field) == meta::text(narrow, field);
    let is_same_or_any = |field| is_same(field) || meta::text(wide, field).is_empty();
    let seconds = |of: &Value| of["tolerationSeconds"].as_i64().unwrap_or(i64::MAX);
    let takes_taint = match meta::text(wide, "/operator") {
        "Exists" => is_same_or_any("/key"),
        _ => narrow["operator"] == "Equal" && is_same("/key") && is_same("/value"),
    };
    wide == narrow || takes_taint && is_same_or_any("/effect") && seconds(wide) >= seconds(narrow)
}

/// What PodTolerationRestriction holds of namespaces that don't say it themselves.
#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Restriction {
    default: Vec<Toleration>,
    /// Empty: all are allowed.
    whitelist: Vec<Toleration>,
}

/// One that nobody has held against its type. Go reads the names in either case.
#[derive(Debug, Default, PartialEq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct Toleration {
    #[serde(alias = "Key", skip_serializing_if = "String::is_empty")]
    key: String,
    #[serde(alias = "Operator", skip_serializing_if = "String::is_empty")]
    operator: String,
    #[serde(alias = "Value", skip_serializing_if = "String::is_empty")]
    value: String,
    #[serde(alias = "Effect", skip_serializing_if = "String::is_empty")]
    effect: String,
    #[serde(alias = "TolerationSeconds", skip_serializing_if = "Option::is_none")]
    toleration_seconds: Option<i64>,
}

impl Restriction {
    pub(super) fn read(told: &Value) -> Result<Self, String> {
        strict::read("Configuration", told)
    }

    /// Gives a pod its namespace's tolerations if it `is_new`, and that of a lack of memory unless it is of best effort.
    ///
    /// # Errors
    /// As [`Self::check`].
    pub fn admit(&self, pod: &mut Value, is_new: bool, namespace: &Value) -> Result<(), Status> {
        let mut given = if is_new { listed(namespace, GIVEN, &self.default)? } else { Vec::new() };
        given.extend((kinds::qos_class(pod) != "BestEffort").then(|| of_key("node.kubernetes.io/memory-pressure")));
        if !given.is_empty() {
            merge(pod, &given);
        }
        self.check(pod, namespace)
    }

    /// Refuses a pod that tolerates more than its namespace allows.
    ///
    /// # Errors
    /// 403; 500 if the namespace's annotation can't be read.
    pub fn check(&self, pod: &Value, namespace: &Value) -> Result<(), Status> {
        let allowed = listed(namespace, ALLOWED, &self.whitelist)?;
        let is_allowed = |own: &Value| allowed.is_empty() || allowed.iter().any(|wide| covers(wide, own));
        if meta::items(pod, OWN).iter().all(is_allowed) {
            return Ok(());
        }
        let whose = if namespace["metadata"]["annotations"][ALLOWED].is_null() { "cluster" } else { "namespace" };
        let why = format!(
            "pod tolerations (possibly merged with namespace default tolerations) conflict with its {whose} whitelist"
        );
        Err(Status::forbidden("", "pods", meta::called(pod), &why))
    }
}

/// Those of a namespace's annotation, or else the cluster's.
fn listed(namespace: &Value, annotation: &str, of_cluster: &[Toleration]) -> Result<Vec<Value>, Status> {
    let trees = |all: &[Toleration]| all.iter().map(|one| json!(one)).collect();
    match namespace["metadata"]["annotations"][annotation].as_str() {
        None => Ok(trees(of_cluster)),
        Some("") => Ok(Vec::new()),
        Some(text) => serde_json::from_str(text).map(|all: Vec<Toleration>| trees(&all)).map_err(|error| {
            Status::untyped(format!(
                "the annotation {annotation} of the namespace {:?}: {error}",
                meta::name(namespace)
            ))
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_tolerates_a_lost_node_for_a_while_unless_it_says_otherwise() {
        let of = |old: &Value, own: Value| {
            let mut pod = json!({"spec": {"tolerations": own}});
            of_lost_nodes(old, &mut pod, [10, 20]);
            meta::items(&pod, OWN).iter().map(|one| one["tolerationSeconds"].clone()).collect::<Value>()
        };
        assert_eq!(of(&Value::Null, json!([])), json!([10, 20]));
        assert_eq!(of(&Value::Null, json!([{"key": NOT_READY, "operator": "Exists"}])), json!([null, 20]));
        assert_eq!(of(&Value::Null, json!([{"operator": "Exists"}])), json!([null]));
        assert_eq!(of(&json!({"spec": {"tolerations": [{"key": NOT_READY}]}}), json!([])), json!([10, 20]));
        assert_eq!(of(&json!({"spec": {}}), json!([])), json!([]));
    }

    #[test]
    fn tolerations_are_held_against_each_other_only_while_they_are_few() {
        let left_of = |count| {
            let mut pod = json!({"spec": {"tolerations": vec![json!({"operator": "Exists"}); count]}});
            merge(&mut pod, &[]);
            meta::items(&pod, OWN).len()
        };
        assert_eq!([128, 129].map(left_of), [1, 129]);
    }
}
