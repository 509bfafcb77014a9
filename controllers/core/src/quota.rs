//! ResourceQuota: counts what a namespace uses.
//!
//! From then on each write keeps the count (the apiserver's `admission::quota`), and changes the quota's version: a count that
//! was overtaken isn't written.
//! Source: `pkg/controller/resourcequota`.

use std::collections::BTreeSet;

use api::usage::{self, Amounts, Kind, amounts};
use serde_json::value::RawValue;
use serde_json::{Value, json};

use crate::write::Write;

/// The kinds that a quota counts, by group and plural.
pub fn counted_kinds(quota: &Value) -> BTreeSet<(String, String)> {
    let bounded = amounts(quota, "/spec/hard");
    let claims = needs_classes(quota).then_some(("resource.k8s.io", "resourceclaims"));
    let kinds = bounded.keys().map(|name| usage::counted_kind(name)).chain(claims);
    kinds.map(|(group, plural)| (group.to_owned(), plural.to_owned())).collect()
}

/// Whether a quota bounds what may be the devices of a class.
pub fn needs_classes(quota: &Value) -> bool {
    amounts(quota, "/spec/hard").keys().any(|name| usage::is_extended(name))
}

/// Shows the objects of a list's page one at a time: as trees they take up to fifty times their JSON. Returns the token of the
/// next page, if there is one.
///
/// # Errors
/// If the page or one of its objects can't be read.
pub fn each_of_page(page: &str, mut take: impl FnMut(Value)) -> serde_json::Result<Option<String>> {
    #[derive(serde::Deserialize)]
    struct Page<'a> {
        #[serde(default)]
        metadata: Value,
        #[serde(borrow)]
        items: Option<Vec<&'a RawValue>>,
    }
    let Page { metadata, items } = serde_json::from_str(page)?;
    for item in items.into_iter().flatten() {
        take(serde_json::from_str(item.get())?);
    }
    Ok(metadata["continue"].as_str().filter(|token| !token.is_empty()).map(str::to_owned))
}

/// What was counted so far.
#[derive(Debug, Default)]
pub struct Count {
    used: Amounts,
    /// When the last of the pods was [due](usage::due) that were left out.
    written_off: Option<i64>,
}

impl Count {
    /// Adds what objects of a kind take of a quota at `unix`, in seconds; `classes` are all DeviceClasses, if it [`needs_classes`].
    pub fn add(&mut self, quota: &Value, kind: Kind<'_>, objects: &[Value], classes: &[Value], unix: i64) {
        for object in objects.iter().filter(|object| usage::is_in_scope(quota, kind, object)) {
            let mut used = usage::of_object(kind, object, classes);
            // One that has ended takes no more than this anyway, and needs no mention.
            if let Some(due) = usage::due(kind, object).filter(|due| *due < unix && used.contains_key("pods")) {
                (used, self.written_off) = (usage::of_written_off(), self.written_off.max(Some(due)));
            }
            usage::add(&mut self.used, &used);
        }
    }
}

/// Writes what was counted, if it isn't what the quota says.
pub fn reconcile(quota: &Value, Count { used, written_off }: &Count) -> Option<Write> {
    let hard = quota.pointer("/spec/hard").cloned().unwrap_or_else(|| json!({}));
    let names = hard.as_object().into_iter().flatten().map(|(name, _)| name);
    let none = "0".to_owned();
    let shown =
        names.map(|name| (name.clone(), used.get(name).map_or_else(|| none.clone(), ToString::to_string).into()));
    let status = json!({"hard": hard, "used": Value::Object(shown.collect())});
    let mut counted = quota.clone();
    counted["status"] = status;
    if let Some(until) = written_off {
        counted["metadata"]["annotations"][usage::WRITTEN_OFF] = until.to_string().into();
    } else if let Some(Value::Object(annotations)) = counted.pointer_mut("/metadata/annotations") {
        annotations.remove(usage::WRITTEN_OFF);
    }
    if counted == *quota {
        return None;
    }
    counted["kind"] = "ResourceQuota".into();
    counted["apiVersion"] = "v1".into();
    Some(Write::UpdateStatus(counted))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_there_is_counted() {
        let pod = |cpu: &str| json!({"spec": {"containers": [{"resources": {"requests": {"cpu": cpu}}}]}});
        let hard = json!({"pods": "10", "requests.cpu": "4", "count/secrets": "1"});
        let quota = json!({"metadata": {"name": "q", "resourceVersion": "7"}, "spec": {"hard": hard}, "status": {}});
        let kinds = [("", "pods"), ("", "secrets")].map(|(group, plural)| (group.to_owned(), plural.to_owned()));
        assert_eq!(counted_kinds(&quota), BTreeSet::from(kinds));
        let mut used = Count::default();
        used.add(&quota, ("", "pods"), &[pod("500m"), pod("1")], &[], 0);
        let Some(Write::UpdateStatus(counted)) = reconcile(&quota, &used) else { panic!("nothing is written") };
        let expected = json!({"pods": "2", "requests.cpu": "1500m", "count/secrets": "0"});
        assert_eq!((&counted["status"]["used"], &counted["status"]["hard"]), (&expected, &hard));
        assert_eq!(counted["metadata"]["resourceVersion"], "7");
        assert_eq!(reconcile(&counted, &used), None);
    }

    #[test]
    fn an_object_of_a_page_is_read_when_the_one_before_is_done_with() {
        let read = |page: &str| {
            let mut taken = Vec::new();
            (each_of_page(page, |item| taken.push(item)).ok(), Value::from(taken))
        };
        assert_eq!(
            read(r#"{"items": [1, 2], "metadata": {"continue": "t"}}"#),
            (Some(Some("t".into())), json!([1, 2]))
        );
        assert_eq!(read(r#"{"items": null, "metadata": {"continue": ""}}"#), (Some(None), json!([])));
        // That no tree can hold the second shows only once it is made one.
        assert_eq!(read(r#"{"items": [1, 1e999]}"#), (None, json!([1])));
    }

    #[test]
    fn a_pod_whose_deletion_is_overdue_is_written_off_and_the_quota_says_so() {
        let deleted = json!({"deletionTimestamp": "1970-01-01T00:00:30Z", "deletionGracePeriodSeconds": 30});
        let counted = |quota: &Value, pods: &[Value], unix| {
            let mut count = Count::default();
            count.add(quota, ("", "pods"), pods, &[], unix);
            let Some(Write::UpdateStatus(counted)) = reconcile(quota, &count) else { panic!("nothing is written") };
            assert_eq!(reconcile(&counted, &count), None);
            counted
        };
        let told = |quota: &Value| json!([quota["status"]["used"], quota["metadata"]["annotations"]]);
        let stuck = [json!({"metadata": deleted})];
        let quota = counted(&json!({"spec": {"hard": {"pods": "1", "count/pods": "2"}}}), &stuck, 60);
        assert_eq!(told(&quota), json!([{"pods": "1", "count/pods": "1"}, null]));
        let quota = counted(&quota, &stuck, 61);
        assert_eq!(told(&quota), json!([{"pods": "0", "count/pods": "1"}, {usage::WRITTEN_OFF: "60"}]));
        assert_eq!(told(&counted(&quota, &[], 62)), json!([{"pods": "0", "count/pods": "0"}, {}]));
    }
}
