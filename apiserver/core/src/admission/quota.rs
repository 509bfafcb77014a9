//! ResourceQuota: how much a namespace may use.
//!
//! Problem. kube-apiserver notes in one write what an object takes and creates it in the next: what fails between them, and
//!          what is deleted, counts as used until a controller counts anew.
//! Idea.    The quota's status is written in the transaction that writes or removes the object.
//!
//! Invariants
//!   Q1  What `status.used` says is what the objects in the store use, at every revision, from when a controller has counted;
//!       anew, if a DeviceClass became another extended resource. Beyond 32 quotas or 128 KiB of them for one write, the larger ones
//!       are written by themselves, as in Kubernetes, and may say too much until they are counted anew.
//!   Q2  No write takes more than a quota has left; one that takes nothing is never refused, nor who tells what a pod or volume has.
//! Source: apiserver `pkg/admission/plugin/resourcequota/controller.go`, `pkg/quota/v1/evaluator/core/pods.go`.

use std::collections::BTreeMap;

use api::quantity::Quantity;
use api::resources::Resource;
use api::status::Status;
use api::usage::{self, Amounts, amounts};
use serde_json::Value;

use crate::meta;

/// What each container must say if a quota bounds it: else nobody knew what it takes.
const MUST_SAY: [&str; 6] = ["cpu", "memory", "requests.cpu", "requests.memory", "limits.cpu", "limits.memory"];

/// What a write takes beyond what was taken, by the names of a quota. Less than nothing is given back.
fn taken(quota: &Value, resource: &Resource, old: Option<&Value>, new: Option<&Value>, classes: &[Value]) -> Amounts {
    let used = |object: Option<&Value>| {
        let kind = (resource.group, resource.name);
        let counted = object.filter(|object| usage::is_in_scope(quota, kind, object));
        counted.map(|object| usage::of_object(kind, object, classes)).unwrap_or_default()
    };
    let mut taken = used(new);
    usage::subtract(&mut taken, &used(old));
    let bounded = meta::at(quota, "/spec/hard").and_then(Value::as_object);
    taken.retain(|name, quantity| !quantity.is_zero() && bounded.is_some_and(|bounded| bounded.contains_key(name)));
    taken
}

fn list(amounts: &BTreeMap<&String, Quantity>) -> String {
    amounts.iter().map(|(name, quantity)| format!("{name}={quantity}")).collect::<Vec<_>>().join(",")
}

/// Refuses a pod whose containers don't say what the quota bounds.
fn check_said(quota: &Value, resource: &Resource, pod: &Value) -> Result<(), Status> {
    let bounded = amounts(quota, "/status/hard");
    let mut missing: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    let containers = ["/spec/containers", "/spec/initContainers"].into_iter().flat_map(|list| meta::items(pod, list));
    for container in containers {
        let (requests, limits) = (amounts(container, "/resources/requests"), amounts(container, "/resources/limits"));
        let said = usage::quota_names(&requests, &limits);
        for name in MUST_SAY.into_iter().filter(|name| bounded.contains_key(*name) && !said.contains_key(*name)) {
            missing.entry(name).or_default().push(meta::text(container, "/name"));
        }
    }
    // What the pod says as a whole is enough.
    let is_said = |side| meta::string_map(pod, side).next().is_some();
    if missing.is_empty() || is_said("/spec/resources/requests") || is_said("/spec/resources/limits") {
        return Ok(());
    }
    let all: Vec<String> = missing.iter().map(|(name, who)| format!("{name} for: {}", who.join(","))).collect();
    let why = format!("failed quota: {}: must specify {}", meta::name(quota), all.join("; "));
    Err(Status::forbidden(resource.group, resource.name, meta::name(pod), &why))
}

/// The quota as it is to be written together with an object that changes from `old` to `new`; `None` if that is nothing to it.
/// `classes`: as for [`usage::of_object`].
///
/// # Errors
/// 403 if the write takes more than is left, or doesn't say what it takes.
pub fn adjust(
    quota: &Value,
    resource: &Resource,
    old: Option<&Value>,
    new: Option<&Value>,
    classes: &[Value],
) -> Result<Option<Value>, Status> {
    let is_resized = |new: &Value| old.is_none_or(|old| asked(old).ne(asked(new)));
    let pod = new.filter(|new| (resource.group, resource.name) == ("", "pods") && is_resized(new));
    pod.filter(|pod| usage::is_in_scope(quota, ("", "pods"), pod))
        .map_or(Ok(()), |pod| check_said(quota, resource, pod))?;
    let taken = taken(quota, resource, old, new, classes);
    if taken.is_empty() {
        return Ok(None);
    }
    // An annotation may name a claim's class.
    let asks_the_same = |(old, new): (&Value, &Value)| {
        old["spec"] == new["spec"] && usage::class_of_claim(old) == usage::class_of_claim(new)
    };
    let is_told = matches!(resource.name, "pods" | "persistentvolumeclaims") && old.zip(new).is_some_and(asks_the_same);
    let hard = if is_told { Amounts::new() } else { amounts(quota, "/status/hard") };
    let mut used = amounts(quota, "/status/used");
    if let Some((name, _)) =
        taken.iter().find(|(name, more)| more.sign() > 0 && hard.contains_key(*name) && !used.contains_key(*name))
    {
        let why = format!("status unknown for quota: {}, resources: {name}", meta::name(quota));
        return Err(Status::forbidden(resource.group, resource.name, new.map_or("", meta::name), &why));
    }
    let beyond = |name: &String, more: &Quantity| {
        let used = used.get(name).copied().unwrap_or(Quantity::ZERO);
        more.sign() > 0 && hard.get(name).is_some_and(|hard| used.add(*more) > *hard)
    };
    let refused: BTreeMap<&String, Quantity> =
        taken.iter().filter(|(name, more)| beyond(name, more)).map(|(name, more)| (name, *more)).collect();
    if !refused.is_empty() {
        let of = |amounts: &Amounts| {
            list(&refused.keys().map(|name| (*name, amounts.get(*name).copied().unwrap_or(Quantity::ZERO))).collect())
        };
        let why = format!(
            "exceeded quota: {}, requested: {}, used: {}, limited: {}",
            meta::name(quota),
            list(&refused),
            of(&used),
            of(&hard)
        );
        let name = new.map_or("", meta::name);
        return Err(Status::forbidden(resource.group, resource.name, name, &why));
    }
    // What wasn't counted yet stays so; the write alone tells whoever counts that it came between.
    let known: Amounts = taken.into_iter().filter(|(name, _)| used.contains_key(name)).collect();
    usage::add(&mut used, &known);
    let mut adjusted = quota.clone();
    for (name, quantity) in used {
        // What goes may not have been counted yet.
        adjusted["status"]["used"][name] = quantity.max(Quantity::ZERO).to_string().into();
    }
    Ok(Some(adjusted))
}

/// What a pod's containers ask for.
fn asked(pod: &Value) -> impl Iterator<Item = &Value> {
    let containers = ["/spec/initContainers", "/spec/containers"].into_iter().flat_map(|list| meta::items(pod, list));
    containers.map(|container| &container["resources"])
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn write_pod(quota: &Value, old: Option<&Value>, new: Option<&Value>) -> Result<Option<Value>, Status> {
        adjust(quota, api::resources::find("", "v1", "pods").expect("a resource"), old, new, &[])
    }

    fn pod(resources: Value) -> Value {
        json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "resources": resources}]}})
    }

    fn quota(hard: Value, used: Value) -> Value {
        json!({"metadata": {"name": "q"}, "spec": {"hard": hard}, "status": {"hard": hard, "used": used}})
    }

    /// Q1, Q2.
    #[test]
    fn what_is_taken_is_noted_and_given_back() {
        let quota = quota(json!({"pods": "2", "requests.cpu": "1"}), json!({"pods": "1", "requests.cpu": "700m"}));
        let small = pod(json!({"requests": {"cpu": "300m"}}));
        let after = write_pod(&quota, None, Some(&small)).expect("room").expect("counted");
        assert_eq!(after["status"]["used"], json!({"pods": "2", "requests.cpu": "1"}));
        let refused = write_pod(&after, None, Some(&small)).expect_err("it is full");
        let why = r#"pods "p" is forbidden: exceeded quota: q, requested: pods=1,requests.cpu=300m, used: pods=2,requests.cpu=1, limited: pods=2,requests.cpu=1"#;
        assert_eq!((refused.code(), refused.to_string().as_str()), (403, why));
        let mut ended = small.clone();
        ended["status"] = json!({"phase": "Succeeded"});
        let freed = write_pod(&after, Some(&small), Some(&ended)).expect("never refused").expect("counted");
        assert_eq!(freed["status"]["used"], json!({"pods": "1", "requests.cpu": "700m"}));
        assert_eq!(write_pod(&freed, Some(&ended), None), Ok(None), "it takes nothing any more");
        assert_eq!(write_pod(&after, Some(&small), None).expect("never refused"), Some(freed));
    }

    /// Q1, Q2.
    #[test]
    fn a_pod_that_is_made_smaller_counts_until_it_is() {
        let quota = quota(json!({"limits.memory": "2Gi"}), json!({"limits.memory": "2Gi"}));
        let limited = |asked: &str, has: &str| {
            let mut pod = pod(json!({"limits": {"memory": asked}}));
            pod["status"] = json!({"containerStatuses": [{"name": "c", "resources": {"limits": {"memory": has}}}]});
            pod
        };
        let used = |old: Value, new: Value| {
            let after = write_pod(&quota, Some(&old), Some(&new)).expect("not refused");
            after.map(|quota| quota["status"]["used"]["limits.memory"].clone())
        };
        assert_eq!(used(limited("2Gi", "2Gi"), limited("1Gi", "2Gi")), None);
        assert_eq!(used(limited("1Gi", "2Gi"), limited("1Gi", "1Gi")), Some("1Gi".into()));
        assert_eq!(used(limited("1Gi", "1Gi"), limited("1Gi", "2Gi")), Some("3Gi".into()), "it had grown in between");
    }

    #[test]
    fn who_is_bounded_must_say_what_he_takes() {
        let quota = quota(json!({"limits.memory": "1Gi", "cpu": "1"}), json!({}));
        let refused = write_pod(&quota, None, Some(&pod(json!({"requests": {"cpu": "1"}})))).expect_err("no limit");
        assert!(refused.to_string().ends_with("failed quota: q: must specify limits.memory for: c"), "{refused}");
    }

    #[test]
    fn before_it_was_counted_nothing_is_refused_but_noted() {
        let mut quota = quota(json!({"pods": "0"}), json!({}));
        quota["status"] = json!({});
        let untouched = write_pod(&quota, None, Some(&pod(json!({})))).expect("not refused");
        assert_eq!(untouched, Some(quota));
    }
}
