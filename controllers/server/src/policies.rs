//! Policies of admission: the definitions of their kinds are asked of the API, and only when a policy has changed.

use std::sync::Arc;
use std::time::Duration;

use controllers_core::policy_status;
use controllers_core::queue::Key;
use k8s_openapi::api::admissionregistration::v1::ValidatingAdmissionPolicy;
use kube::api::ApiResource;
use serde_json::Value;
use tokio::time::Instant;

use crate::execute::{ExecuteError, Made, Writer, execute};
use crate::kinds::{self, Custom};
use crate::owner::Worked;

/// Says in a policy's status what is wrong with its types.
pub(crate) async fn check(writer: Writer, key: Key, policy: Arc<ValidatingAdmissionPolicy>) -> Worked {
    let (made, result) = match definitions(&writer, &policy).await {
        Ok(definitions) => execute(&writer, policy_status::reconcile(&policy, &definitions).as_slice()).await,
        Err(error) => (Made::default(), Err(error)),
    };
    Worked { key, made, result, again: None }
}

/// Those of the kinds that a policy names.
async fn definitions(writer: &Writer, policy: &ValidatingAdmissionPolicy) -> Result<Vec<Value>, ExecuteError> {
    let mut all = Vec::new();
    if policy_status::needs_definitions(policy) {
        for Custom { resource, .. } in writer.kinds.defined(&writer.client, Instant::now(), Duration::ZERO).await? {
            let ApiResource { group, plural, kind, .. } = &resource;
            if policy_status::names(policy, group, plural, kind) {
                all.extend(kinds::definition(&writer.client, &format!("{plural}.{group}")).await?);
            }
        }
    }
    Ok(all)
}
