//! Disruption budgets: what their pods' controllers want has to be asked for.

use controllers_core::disruption::{self, Observed};
use controllers_core::owner;
use http::Request;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use serde_json::Value;

use crate::execute::{ExecuteError, Writer, execute};
use crate::informers::Caches;
use crate::names;
use crate::owner::{Worked, after};

/// Nobody tells when a controller gets a scale: it is asked for again after this.
const NO_SCALE_PAUSE_MS: u64 = 30_000;

/// Brings the status of a budget up to date. `seen` has no scales yet.
pub(crate) async fn keep(
    writer: Writer,
    caches: Caches,
    key: controllers_core::queue::Key,
    mut seen: Observed,
) -> Worked {
    let namespace = seen.budget.metadata.namespace.clone().unwrap_or_default();
    for owner in disruption::controllers(&seen.budget, &seen.pods).into_values() {
        let (why, failure) = match scale(&writer, &caches, &namespace, owner).await {
            Ok(Some((uid, replicas))) => {
                seen.scales.insert(uid, replicas);
                continue;
            }
            Ok(None) => (format!("found no scale of {} {:?}", owner.kind, owner.name), Ok(())),
            Err(error) => (error.to_string(), Err(error)),
        };
        let (made, result) = execute(&writer, disruption::fail(&seen, &why).as_slice()).await;
        return Worked { key, made, result: failure.and(result), again: Some(NO_SCALE_PAUSE_MS) };
    }
    let (write, again) = disruption::reconcile(&seen);
    let (made, result) = execute(&writer, write.as_slice()).await;
    Worked { key, made, result, again: after(again) }
}

/// How many pods a controller wants, by its UID; a ReplicaSet wants what its Deployment does. Nothing if it is gone or has no scale: then
/// nobody can say how many of its pods there should be, and none is spared.
async fn scale(
    writer: &Writer,
    caches: &Caches,
    namespace: &str,
    owner: &OwnerReference,
) -> Result<Option<(String, i32)>, ExecuteError> {
    let set = caches.replica_sets.get(namespace, &owner.name).filter(|_| owner.kind == "ReplicaSet");
    let above = set.as_ref().and_then(|set| owner::controller(&set.metadata));
    let owner = above.filter(|above| above.kind == "Deployment").unwrap_or(owner);
    if !writer.kinds.is_namespaced(&owner.api_version, &owner.kind).unwrap_or(false) {
        return Ok(None);
    }
    let collection = writer.kinds.collection(&owner.api_version, &owner.kind, namespace)?;
    let Ok(path) = names::below(&collection, &owner.name) else { return Ok(None) };
    let request = Request::get(format!("{path}/scale")).body(Vec::new())?;
    let scale: Value = match writer.client.request(request).await {
        Ok(scale) => scale,
        Err(kube::Error::Api(status)) if status.code == 404 => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    let replicas = scale.pointer("/spec/replicas").and_then(Value::as_i64).unwrap_or(0);
    let is_same = scale.pointer("/metadata/uid").and_then(Value::as_str).is_none_or(|uid| uid == owner.uid);
    Ok(is_same.then(|| (owner.uid.clone(), i32::try_from(replicas).unwrap_or(i32::MAX))))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::convert::Infallible;

    use kube::client::Body;
    use serde_json::{from_value, json};
    use tokio::sync::mpsc;
    use tokio_util::sync::CancellationToken;
    use tokio_util::task::TaskTracker;

    use super::*;
    use crate::elect::Reign;
    use crate::informers::{self, Informers};

    /// The status of a budget that may lose one of the healthy pods of these owners. Only the StatefulSet `db` has a scale.
    async fn status(owners: &[(&str, &str)]) -> Value {
        let (put, mut written) = mpsc::channel(1);
        let api = tower::service_fn(move |request: Request<Body>| {
            let put = put.clone();
            async move {
                let (code, answer) = if request.method() == http::Method::PUT {
                    put.send(request.into_body().collect_bytes().await.expect("a body")).await.expect("a test");
                    (200, json!({}))
                } else if request.uri().path().ends_with("/statefulsets/db/scale") {
                    (200, json!({"metadata": {"uid": "db"}, "spec": {"replicas": 1}}))
                } else {
                    (404, json!({"kind": "Status", "status": "Failure", "code": 404}))
                };
                let answer = http::Response::builder().status(code).body(Body::from(answer.to_string().into_bytes()));
                Ok::<_, Infallible>(answer.expect("an answer"))
            }
        });
        let (client, (told, _inbox)) = (kube::Client::new(api, "a"), mpsc::channel(1));
        let (shutdown, unlisted) = (CancellationToken::new(), TaskTracker::new());
        let caches = informers::start(&Informers { client: client.clone(), told, shutdown, unlisted });
        let writer = Writer { client, reign: Reign::without_end(), kinds: Default::default(), subject: None };
        let pod = |(kind, uid): &(&str, &str)| {
            let owner = json!({"apiVersion": "apps/v1", "kind": kind, "name": "db", "uid": uid, "controller": true});
            let pod = json!({"metadata": {"name": uid, "namespace": "a", "ownerReferences": [owner]},
                "status": {"conditions": [{"type": "Ready", "status": "True"}]}});
            from_value(pod).expect("a Pod")
        };
        let budget =
            json!({"metadata": {"name": "b", "namespace": "a"}, "spec": {"selector": {}, "maxUnavailable": 1}});
        let (budget, pods) = (from_value(budget).expect("a budget"), owners.iter().map(pod).collect());
        let seen = Observed { budget, pods, scales: BTreeMap::new(), now: "2026-01-01T00:00:00Z".to_owned(), unix: 0 };
        keep(writer, caches, controllers_core::queue::Key::Budget("a".into(), "b".into()), seen).await;
        serde_json::from_slice::<Value>(&written.try_recv().expect("a write")).expect("JSON")["status"].take()
    }

    #[tokio::test]
    async fn no_pod_may_go_while_nobody_knows_how_many_there_should_be() {
        assert_eq!(status(&[("StatefulSet", "db")]).await["disruptionsAllowed"], 1);
        for other in [("DaemonSet", "daemons"), ("Unknown", "unknown"), ("StatefulSet", "an-earlier-db")] {
            let status = status(&[("StatefulSet", "db"), other]).await;
            assert_eq!(status["disruptionsAllowed"], 0, "{other:?}");
            assert_eq!(status["conditions"][0]["reason"], "SyncFailed");
        }
    }
}
