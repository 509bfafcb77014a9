//! Namespaces: what each one gets, and how one is emptied.
//!
//! Invariants
//!   N1  A namespace is let go only when nothing is left in it, and every server that may have something could be asked.
//!   N2  Nothing is created in a namespace that is being emptied.
//!   N3  Nothing else is deleted while pods are left: they mustn't outlive the policies that confine them (KEP-5080).
//! Source: `pkg/controller/namespace/deletion`, `serviceaccount`, `certificates/rootcacertpublisher`.

mod status;

use std::sync::Arc;

use k8s_openapi::api::core::v1::{ConfigMap, Namespace, ServiceAccount};
use serde_json::json;

use crate::owner::is_deleting;
use crate::write::{Target, Write, apart, json};

/// The ConfigMap by which pods know the cluster's CA.
pub const ROOT_CA: &str = "kube-root-ca.crt";
/// The key in it.
const ROOT_CA_KEY: &str = "ca.crt";
/// The finalizer that keeps a namespace until it is empty.
const FINALIZER: &str = "kubernetes";

/// What the controller sees of a namespace.
#[derive(Debug, Clone)]
pub struct Observed {
    /// The namespace itself.
    pub namespace: Arc<Namespace>,
    /// Its `default` ServiceAccount.
    pub service_account: Option<Arc<ServiceAccount>>,
    /// Its root CA ConfigMap.
    pub root_ca: Option<Arc<ConfigMap>>,
    /// The cluster's CA certificate, PEM.
    pub root_ca_pem: String,
}

/// One kind of object left in a namespace that is being emptied.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Remaining {
    /// `apiVersion` of the kind.
    pub api_version: String,
    /// The kind.
    pub kind: String,
    /// Its resource and group, for people: `pods.`, `jobs.batch`.
    pub resource: String,
    /// How many objects.
    pub count: usize,
    /// How many of them wait for finalizers of their own, or for a node.
    pub deleting: usize,
    /// Their finalizers, each as often as objects have it.
    pub finalizers: Vec<String>,
}

/// Gives a living namespace its ServiceAccount and its CA.
pub fn reconcile(observed: &Observed) -> Vec<Write> {
    let metadata = &observed.namespace.metadata;
    if is_deleting(metadata) {
        return Vec::new();
    }
    let name = metadata.name.as_deref().unwrap_or("");
    let mut writes = Vec::new();
    if observed.service_account.is_none() {
        writes.push(Write::Create(json!({"apiVersion": "v1", "kind": "ServiceAccount",
            "metadata": {"name": "default", "namespace": name}})));
    }
    match &observed.root_ca {
        None => writes.push(Write::Create(json!({"apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"name": ROOT_CA, "namespace": name, "annotations": {"kubernetes.io/description":
                "Contains a CA bundle that can be used to verify the kube-apiserver when using internal endpoints such as the internal service IP or kubernetes.default.svc. No other usage is guaranteed across distributions of Kubernetes clusters."}},
            "data": {ROOT_CA_KEY: observed.root_ca_pem}}))),
        Some(map) if map.data.as_ref().and_then(|d| d.get(ROOT_CA_KEY)) != Some(&observed.root_ca_pem) => {
            let patch = json!({"data": {ROOT_CA_KEY: observed.root_ca_pem}});
            writes.push(Write::Patch(Target::of::<ConfigMap>(&map.metadata), patch));
        }
        Some(_) => {}
    }
    apart(writes.into_iter().map(|write| vec![write]))
}

/// N3: what is to go now.
fn first(remaining: &[Remaining]) -> &[Remaining] {
    let pods = remaining.iter().find(|r| r.api_version == "v1" && r.kind == "Pod");
    pods.map_or(remaining, std::slice::from_ref)
}

/// Says why what [`empty`] decided couldn't be done, if that was to delete something.
pub fn refused(
    namespace: &Namespace,
    remaining: &[Remaining],
    undiscovered: &[String],
    why: &str,
    now: &str,
) -> Option<Write> {
    let remaining = first(remaining);
    remaining.iter().find(|r| r.count > r.deleting)?;
    status::write(namespace, remaining, undiscovered, Some(why), now)
}

/// Empties a namespace that is being deleted: one deletion for each kind that is left,
/// and, once nothing is, the end of its finalizer (N1). While it can only wait, it says for what.
/// `undiscovered`: of each aggregated API whose kinds aren't known, why.
pub fn empty(namespace: &Namespace, remaining: &[Remaining], undiscovered: &[String], now: &str) -> Vec<Write> {
    if !is_deleting(&namespace.metadata) {
        return Vec::new();
    }
    let name = namespace.metadata.name.clone().unwrap_or_default();
    let remaining = first(remaining);
    let waiting = remaining.iter().filter(|r| r.count > r.deleting);
    let mut writes =
        apart(waiting.map(|r| vec![Write::DeleteAll(r.api_version.clone(), r.kind.clone(), name.clone())]));
    if writes.is_empty() {
        writes.extend(status::write(namespace, remaining, undiscovered, None, now));
    }
    // After a new status it is looked at again, at the version that finalizing needs.
    if !remaining.is_empty() || !undiscovered.is_empty() || !writes.is_empty() {
        return writes;
    }
    let mut finished = namespace.clone();
    let spec = finished.spec.get_or_insert_default();
    let finalizers = spec.finalizers.get_or_insert_default();
    let before = finalizers.len();
    finalizers.retain(|f| f != FINALIZER);
    if finalizers.len() == before {
        return Vec::new();
    }
    let mut object = json(&finished);
    object["kind"] = "Namespace".into();
    vec![Write::Finalize(object)]
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: &str = "2026-01-01T00:00:00Z";

    fn namespace(deleting: bool) -> Arc<Namespace> {
        let mut object = json!({"metadata": {"name": "a"}, "spec": {"finalizers": ["kubernetes"]}});
        if deleting {
            object["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into();
        }
        Arc::new(serde_json::from_value(object).expect("a Namespace"))
    }

    fn observed(deleting: bool) -> Observed {
        Observed { namespace: namespace(deleting), service_account: None, root_ca: None, root_ca_pem: "PEM".into() }
    }

    #[test]
    fn a_new_namespace_is_furnished() {
        let kinds: Vec<_> = crate::write::flat(&reconcile(&observed(false)))
            .into_iter()
            .map(|w| if let Write::Create(o) = w { o["kind"].to_string() } else { String::new() })
            .collect();
        assert_eq!(kinds, ["\"ServiceAccount\"", "\"ConfigMap\""]);
        assert!(reconcile(&observed(true)).is_empty(), "N2");
    }

    /// Two objects of a kind, so many of which are being deleted.
    fn left(kind: &str, deleting: usize) -> Remaining {
        let (resource, finalizers) = (format!("{}s.", kind.to_lowercase()), vec!["a.io/b".to_owned(); deleting]);
        Remaining { api_version: "v1".into(), kind: kind.into(), resource, count: 2, deleting, finalizers }
    }

    /// N1.
    #[test]
    fn a_namespace_is_let_go_when_empty() {
        let writes = empty(&namespace(true), &[left("Pod", 1)], &[], NOW);
        assert_eq!(writes, [Write::DeleteAll("v1".into(), "Pod".into(), "a".into())]);
        assert!(matches!(empty(&namespace(true), &[left("Pod", 2)], &[], NOW)[..], [Write::PatchStatus(..)]));
        assert!(
            matches!(empty(&namespace(true), &[], &[], NOW).as_slice(), [Write::Finalize(o)] if o["spec"]["finalizers"] == json!([]))
        );
        assert!(empty(&namespace(false), &[], &[], NOW).is_empty());
    }

    /// N1.
    #[test]
    fn a_server_that_cannot_be_asked_holds_up_the_end_alone() {
        let (mut seen, away) = (Namespace::clone(&namespace(true)), ["v1.sea.example: away".to_owned()]);
        assert!(matches!(empty(&seen, &[left("Pod", 0)], &away, NOW)[..], [Write::DeleteAll(..)]));
        let [Write::PatchStatus(_, patch)] = &empty(&seen, &[], &away, NOW)[..] else { panic!("nothing is said") };
        assert_eq!(patch["status"]["conditions"][0]["reason"], "DiscoveryFailed");
        seen.status = serde_json::from_value(patch["status"].clone()).expect("a status");
        assert_eq!(empty(&seen, &[], &away, NOW), []);
    }

    #[test]
    fn a_ca_that_somebody_changed_is_put_right() {
        let map = json!({"metadata": {"name": ROOT_CA, "namespace": "a"}, "data": {ROOT_CA_KEY: "another"}});
        let root_ca = Some(serde_json::from_value(map).expect("a ConfigMap"));
        let seen = Observed { root_ca, service_account: Some(Arc::default()), ..observed(false) };
        assert!(matches!(&reconcile(&seen)[..], [Write::Patch(_, patch)] if patch["data"][ROOT_CA_KEY] == "PEM"));
    }

    #[test]
    fn it_says_once_what_it_waits_for_and_when_that_is_over() {
        let mut seen = Namespace::clone(&namespace(true));
        let mut tell = |remaining: &[Remaining]| {
            let writes = empty(&seen, remaining, &[], NOW);
            let [Write::PatchStatus(_, patch)] = &writes[..] else { panic!("{writes:?}") };
            seen.status = serde_json::from_value(patch["status"].clone()).expect("a status");
            let conditions = seen.status.iter().flat_map(|status| status.conditions.iter().flatten());
            let holding = conditions.filter(|one| one.status == "True").filter_map(|one| one.message.clone());
            (holding.collect::<Vec<_>>(), empty(&seen, remaining, &[], "2026-01-02T00:00:00Z"))
        };
        let (said, next) = tell(&[left("Pod", 2)]);
        let held = "Some content in the namespace has finalizers remaining: a.io/b in 2 resource instances";
        assert_eq!(said, ["Some resources are remaining: pods. has 2 resource instances", held]);
        assert_eq!(next, []);
        let (said, next) = tell(&[]);
        assert!(said.is_empty() && matches!(next[..], [Write::Finalize(_)]), "{said:?} {next:?}");
    }

    /// N3.
    #[test]
    fn pods_go_first() {
        let deletes = |remaining: &[Remaining]| -> Vec<String> {
            let kind = |write| if let Write::DeleteAll(_, kind, _) = write { Some(kind) } else { None };
            empty(&namespace(true), remaining, &[], NOW).into_iter().filter_map(kind).collect()
        };
        assert_eq!(deletes(&[left("Secret", 0), left("Pod", 0)]), ["Pod"]);
        assert!(deletes(&[left("Secret", 0), left("Pod", 2)]).is_empty());
        assert_eq!(deletes(&[left("Secret", 0)]), ["Secret"]);
    }

    #[test]
    fn a_kind_that_is_refused_keeps_no_other_and_is_told_of() {
        let remaining = [left("ConfigMap", 0), left("Secret", 0)];
        assert!(matches!(empty(&namespace(true), &remaining, &[], NOW)[..], [Write::Apart(_), Write::DeleteAll(..)]));
        let Some(Write::PatchStatus(_, patch)) = refused(&namespace(true), &remaining, &[], "no", NOW) else {
            panic!("untold")
        };
        assert_eq!(patch["status"]["conditions"][2]["message"], "Failed to delete all resource types: no");
    }
}
