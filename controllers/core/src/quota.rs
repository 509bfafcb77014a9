//! ResourceQuota: counts what a namespace uses.
//!
//! From then on each write keeps the count (the apiserver's `admission::quota`), and changes the quota's version: a count that
//! was overtaken isn't written.
//! Source: `pkg/controller/resourcequota`.

use std::collections::BTreeSet;

use api::usage::{self, Amounts, Kind, amounts};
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

/// Adds what objects of a kind take of a quota; `classes` are all DeviceClasses, if it [`needs_classes`].
pub fn count(quota: &Value, kind: Kind<'_>, objects: &[Value], classes: &[Value], used: &mut Amounts) {
    for object in objects.iter().filter(|object| usage::is_in_scope(quota, kind, object)) {
        usage::add(used, &usage::of_object(kind, object, classes));
    }
}

/// Writes what was counted, if it isn't what the quota says.
pub fn reconcile(quota: &Value, used: &Amounts) -> Option<Write> {
    let hard = quota.pointer("/spec/hard").cloned().unwrap_or_else(|| json!({}));
    let names = hard.as_object().into_iter().flatten().map(|(name, _)| name);
    let none = "0".to_owned();
    let shown =
        names.map(|name| (name.clone(), used.get(name).map_or_else(|| none.clone(), ToString::to_string).into()));
    let status = json!({"hard": hard, "used": Value::Object(shown.collect())});
    if quota.get("status") == Some(&status) {
        return None;
    }
    let mut counted = quota.clone();
    counted["kind"] = "ResourceQuota".into();
    counted["apiVersion"] = "v1".into();
    counted["status"] = status;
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
        let mut used = Amounts::new();
        count(&quota, ("", "pods"), &[pod("500m"), pod("1")], &[], &mut used);
        let Some(Write::UpdateStatus(counted)) = reconcile(&quota, &used) else { panic!("nothing is written") };
        let expected = json!({"pods": "2", "requests.cpu": "1500m", "count/secrets": "0"});
        assert_eq!((&counted["status"]["used"], &counted["status"]["hard"]), (&expected, &hard));
        assert_eq!(counted["metadata"]["resourceVersion"], "7");
        assert_eq!(reconcile(&counted, &used), None);
    }
}
