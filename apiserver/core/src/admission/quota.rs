//! ResourceQuota: how much a namespace may use.
//!
//! Problem. kube-apiserver notes in one write what an object takes and creates it in the next: what fails between them, and
//!          what is deleted, counts as used until a controller counts anew.
//! Idea.    The quota's status is written in the transaction that writes or removes the object.
//!
//! Invariants
//!   Q1  What `status.used` says is what the objects in the store use, at every revision, from when a controller has counted;
//!       anew, if a DeviceClass became another extended resource. Beyond 32 quotas or 128 KiB of them for one write, the larger ones
//!       are written by themselves, as in Kubernetes, and may say too much until they are counted anew. So may all, of what is
//!       deleted while the store is full.
//!       No clock is asked here: a count that leaves out pods whose deletion is overdue says so in the quota.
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

/// A write of an object, with what all quotas ask of it: there may be many, and it may be large.
#[derive(Debug)]
pub struct Write<'a> {
    resource: &'a Resource,
    /// The object before and after, with what it uses.
    old: Option<(&'a Value, Amounts)>,
    new: Option<(&'a Value, Amounts)>,
    /// A pod's containers, by what of [`MUST_SAY`] they don't say.
    unsaid: BTreeMap<&'static str, Vec<&'a str>>,
    is_resized: bool,
    /// It only tells what a pod or volume has (Q2).
    is_told: bool,
}

impl<'a> Write<'a> {
    /// Of an object that changes from `old` to `new`. `classes`: as for [`usage::of_object`].
    pub fn of(resource: &'a Resource, old: Option<&'a Value>, new: Option<&'a Value>, classes: &[Value]) -> Self {
        let (kind, both) = ((resource.group, resource.name), old.zip(new));
        let with_usage = |object: &'a Value| (object, usage::of_object(kind, object, classes));
        // An annotation may name a claim's class.
        let asks_the_same = |(old, new): (&Value, &Value)| {
            old["spec"] == new["spec"] && usage::class_of_claim(old) == usage::class_of_claim(new)
        };
        Self {
            resource,
            old: old.map(with_usage),
            new: new.map(with_usage),
            unsaid: new.filter(|_| kind == ("", "pods")).map(unsaid).unwrap_or_default(),
            is_resized: both.is_none_or(|(old, new)| asked(old).ne(asked(new))),
            is_told: matches!(resource.name, "pods" | "persistentvolumeclaims") && both.is_some_and(asks_the_same),
        }
    }

    /// The quota as it is to be written together with the object; `None` if that is nothing to it.
    ///
    /// # Errors
    /// 403 if the write takes more than is left, or doesn't say what it takes.
    pub fn adjust(&self, quota: &Value) -> Result<Option<Value>, Status> {
        let kind = (self.resource.group, self.resource.name);
        let until = quota["metadata"]["annotations"][usage::WRITTEN_OFF].as_str().and_then(|time| time.parse().ok());
        let [old, new] = [&self.old, &self.new].map(|side| {
            let (object, used) = side.as_ref().filter(|(object, _)| usage::is_in_scope(quota, kind, object))?;
            let is_written_off = until.is_some_and(|until| usage::due(kind, object).is_some_and(|due| due <= until));
            let used = if is_written_off { &usage::of_written_off() } else { used };
            Some(bounded(quota).filter_map(|name| Some((name.to_owned(), *used.get(name)?))).collect::<Amounts>())
        });
        if new.is_some() && (self.is_resized || old.is_none()) {
            self.check_said(quota)?;
        }
        let mut taken = new.unwrap_or_default();
        usage::subtract(&mut taken, &old.unwrap_or_default());
        taken.retain(|_, quantity| !quantity.is_zero());
        if taken.is_empty() {
            return Ok(None);
        }
        let mut used = amounts(quota, "/status/used");
        if !self.is_told {
            self.check_room(quota, &taken, &used)?;
        }
        // What wasn't counted yet stays so; the write alone tells whoever counts that it came between.
        taken.retain(|name, _| used.contains_key(name));
        usage::add(&mut used, &taken);
        let mut adjusted = quota.clone();
        for (name, quantity) in used {
            // What goes may not have been counted yet.
            adjusted["status"]["used"][name] = quantity.max(Quantity::ZERO).to_string().into();
        }
        Ok(Some(adjusted))
    }

    /// Refuses a pod whose containers don't say what the quota bounds.
    fn check_said(&self, quota: &Value) -> Result<(), Status> {
        let missing = self.unsaid.iter().filter(|(name, _)| quota["status"]["hard"].get(**name).is_some());
        let all: Vec<String> = missing.map(|(name, who)| format!("{name} for: {}", who.join(","))).collect();
        if all.is_empty() {
            return Ok(());
        }
        Err(self.refusal(&format!("failed quota: {}: must specify {}", meta::name(quota), all.join("; "))))
    }

    /// Refuses what takes more than is left, or than is known to be.
    fn check_room(&self, quota: &Value, taken: &Amounts, used: &Amounts) -> Result<(), Status> {
        let hard = amounts(quota, "/status/hard");
        let mut refused = Vec::new();
        for (name, more) in taken.iter().filter(|(_, more)| more.sign() > 0) {
            let Some(hard) = hard.get(name) else { continue };
            let unknown =
                || self.refusal(&format!("status unknown for quota: {}, resources: {name}", meta::name(quota)));
            if used.get(name).ok_or_else(unknown)?.add(*more) > *hard {
                refused.push(name);
            }
        }
        if refused.is_empty() {
            return Ok(());
        }
        // Each of these names was found in all three.
        let [taken, used, hard] = [taken, used, &hard]
            .map(|amounts| Vec::from_iter(refused.iter().map(|name| format!("{name}={}", amounts[*name]))).join(","));
        let name = meta::name(quota);
        Err(self.refusal(&format!("exceeded quota: {name}, requested: {taken}, used: {used}, limited: {hard}")))
    }

    fn refusal(&self, why: &str) -> Status {
        let name = self.new.as_ref().map_or("", |(new, _)| meta::name(new));
        Status::forbidden(self.resource.group, self.resource.name, name, why)
    }
}

/// What a quota counts, some of it twice: its status holds until a controller has seen its spec.
pub fn bounded(quota: &Value) -> impl Iterator<Item = &str> {
    meta::string_map(quota, "/spec/hard").chain(meta::string_map(quota, "/status/hard")).map(|(name, _)| name)
}

fn unsaid(pod: &Value) -> BTreeMap<&'static str, Vec<&str>> {
    let mut unsaid: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    // What the pod says as a whole is enough.
    let is_said = |side| meta::string_map(pod, side).next().is_some();
    if is_said("/spec/resources/requests") || is_said("/spec/resources/limits") {
        return unsaid;
    }
    for container in ["/spec/containers", "/spec/initContainers"].into_iter().flat_map(|list| meta::items(pod, list)) {
        let (requests, limits) = (amounts(container, "/resources/requests"), amounts(container, "/resources/limits"));
        let said = usage::quota_names(&requests, &limits);
        for name in MUST_SAY.into_iter().filter(|name| !said.contains_key(*name)) {
            unsaid.entry(name).or_default().push(meta::text(container, "/name"));
        }
    }
    unsaid.values_mut().for_each(|names| names.sort_unstable());
    unsaid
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
        Write::of(api::resources::find("", "v1", "pods").expect("a resource"), old, new, &[]).adjust(quota)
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

    /// Q1.
    #[test]
    fn a_pod_that_was_written_off_isnt_given_back_twice() {
        let mut quota = quota(json!({"pods": "2", "count/pods": "9"}), json!({"pods": "2", "count/pods": "3"}));
        quota["metadata"]["annotations"] = json!({usage::WRITTEN_OFF: "60"});
        let left_without = |deleted: &str| {
            let pod = json!({"metadata": {"deletionTimestamp": deleted, "deletionGracePeriodSeconds": 30}});
            write_pod(&quota, Some(&pod), None).expect("never refused").expect("counted")["status"]["used"].clone()
        };
        assert_eq!(left_without("1970-01-01T00:00:30Z"), json!({"pods": "2", "count/pods": "2"}));
        assert_eq!(left_without("1970-01-01T00:00:31Z"), json!({"pods": "1", "count/pods": "2"}));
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
