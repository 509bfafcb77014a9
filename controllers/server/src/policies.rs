//! Policies of admission: the definitions of their kinds are asked of the API, and only when a policy has changed.

use std::sync::Arc;

use controllers_core::policy_status;
use controllers_core::queue::Key;
use k8s_openapi::api::admissionregistration::v1::ValidatingAdmissionPolicy;

use crate::execute::{Made, Writer, execute};
use crate::kinds;
use crate::owner::Worked;

/// Says in a policy's status what is wrong with its types.
pub(crate) async fn check(writer: Writer, key: Key, policy: Arc<ValidatingAdmissionPolicy>) -> Worked {
    let definitions = if policy_status::needs_definitions(&policy) {
        kinds::definitions(&writer.client).await
    } else {
        Ok(Vec::new())
    };
    let (made, result) = match definitions {
        Ok(definitions) => execute(&writer, policy_status::reconcile(&policy, &definitions).as_slice()).await,
        Err(error) => (Made::default(), Err(error)),
    };
    Worked { key, made, result, again: None }
}
