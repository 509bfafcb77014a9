//! Claims of devices: before one is freed, the API is asked for pods that informers don't show.

use std::sync::Arc;

use controllers_core::device_claim::{self, Observed};
use controllers_core::queue::Key;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::resource::v1::ResourceClaim;
use kube::Api;

use crate::execute::{ExecuteError, Made, Writer, execute};
use crate::informers::Caches;
use crate::names;
use crate::owner::Worked;

/// What informers show around a pod's claims.
pub(crate) fn seen(caches: &Caches, pod: Arc<Pod>, namespace: &str, now: String) -> Observed {
    let claims = device_claim::claims_of(&pod);
    let claims = claims.into_iter().filter_map(|name| caches.device_claims.get(namespace, name)).collect();
    Observed { claims, templates: caches.claim_templates.of_namespace(namespace), pod, now }
}

/// Gives a claim's devices back if nobody uses them any more.
pub(crate) async fn free(writer: Writer, key: Key, claim: Arc<ResourceClaim>, shown: Vec<Arc<Pod>>) -> Worked {
    let (made, result) = match users(&writer, &claim, shown).await {
        Ok(pods) => execute(&writer, &device_claim::free(&claim, &pods)).await,
        Err(error) => (Made::default(), Err(error)),
    };
    Worked { key, made, result, again: None }
}

async fn users(writer: &Writer, claim: &ResourceClaim, mut pods: Vec<Arc<Pod>>) -> Result<Vec<Arc<Pod>>, ExecuteError> {
    let api = Api::<Pod>::namespaced(writer.client.clone(), claim.metadata.namespace.as_deref().unwrap_or_default());
    for (name, uid) in device_claim::users(claim) {
        // The informer may still show the one that had the name before.
        if !pods.iter().any(|pod| pod.metadata.uid.as_deref() == Some(uid)) {
            pods.extend(names::find(&api, name).await?.map(Arc::new));
        }
    }
    Ok(pods)
}
