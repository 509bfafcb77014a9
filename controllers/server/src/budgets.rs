//! Disruption budgets: what their pods' controllers want has to be asked for.

use std::collections::BTreeMap;

use controllers_core::disruption::{self, Observed};
use controllers_core::owner;
use http::Request;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use serde_json::Value;

use crate::execute::{ExecuteError, Made, Writer, execute};
use crate::informers::Caches;
use crate::owner::Worked;

/// Brings the status of a budget up to date. `seen` has no scales yet.
pub(crate) async fn keep(
    writer: Writer,
    caches: Caches,
    key: controllers_core::queue::Key,
    mut seen: Observed,
) -> Worked {
    let namespace = seen.budget.metadata.namespace.clone().unwrap_or_default();
    for owner in disruption::controllers(&seen.budget, &seen.pods).into_values() {
        match scale(&writer, &caches, &namespace, owner).await {
            Ok(scales) => seen.scales.extend(scales),
            Err(error) => return Worked { key, made: Made::default(), result: Err(error), again: None },
        }
    }
    let (write, again) = disruption::reconcile(&seen);
    let (made, result) = execute(&writer, write.as_slice()).await;
    let again = again.and_then(|seconds| u64::try_from(seconds).ok()).map(|seconds| seconds * 1000);
    Worked { key, made, result, again }
}

/// How many pods a controller wants, by its UID; a ReplicaSet wants what its Deployment does. Nothing if it has no scale: then
/// nobody can say how many of its pods there should be, and none is spared.
async fn scale(
    writer: &Writer,
    caches: &Caches,
    namespace: &str,
    owner: &OwnerReference,
) -> Result<BTreeMap<String, i32>, ExecuteError> {
    let set = caches.replica_sets.get(namespace, &owner.name).filter(|_| owner.kind == "ReplicaSet");
    let above = set.as_ref().and_then(|set| owner::controller(&set.metadata));
    let owner = above.unwrap_or(owner);
    if !writer.kinds.is_namespaced(&owner.api_version, &owner.kind).unwrap_or(false) {
        return Ok(BTreeMap::new());
    }
    let collection = writer.kinds.collection(&owner.api_version, &owner.kind, namespace)?;
    let request = Request::get(format!("{collection}/{}/scale", owner.name)).body(Vec::new())?;
    let scale: Value = match writer.client.request(request).await {
        Ok(scale) => scale,
        Err(kube::Error::Api(status)) if status.code == 404 => return Ok(BTreeMap::new()),
        Err(error) => return Err(error.into()),
    };
    let replicas = scale.pointer("/spec/replicas").and_then(Value::as_i64).unwrap_or(0);
    Ok(BTreeMap::from([(owner.uid.clone(), i32::try_from(replicas).unwrap_or(i32::MAX))]))
}
