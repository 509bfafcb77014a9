//! ImagePolicyWebhook: what somebody outside is asked about a pod's images, and what comes of his answer.
//!
//! Source: `plugin/pkg/admission/imagepolicy`.

use std::path::PathBuf;
use std::time::Duration;

use api::status::Status;
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::Remarks;
use crate::{meta, strict};

/// What its annotations in the audit log begin with.
const NOTED: &str = "imagepolicywebhook.image-policy.k8s.io/";

/// What the plugin is told.
#[derive(Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct ImagePolicy {
    /// Where he is and how he is spoken to; its server is the whole URL.
    pub kube_config_file: PathBuf,
    #[serde(rename = "allowTTL")]
    allow_ttl: i64,
    #[serde(rename = "denyTTL")]
    deny_ttl: i64,
    /// He is asked again after the same pauses as all who answer reviews.
    #[serde(rename = "retryBackoff")]
    _retry_backoff: i64,
    default_allow: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
struct Configuration {
    image_policy: ImagePolicy,
}

impl ImagePolicy {
    pub(super) fn read(told: &Value) -> Result<Self, String> {
        let Configuration { image_policy } = strict::read_kindless(told)?;
        let are_timely = [image_policy.allow_ttl, image_policy.deny_ttl].iter().all(|it| (-1..=1800).contains(it));
        strict::demand(are_timely, "imagePolicy: allowTTL and denyTTL are seconds up to 1800, or -1 for none")?;
        Ok(image_policy)
    }

    /// How long a yes is remembered, and how long a no.
    pub fn remembered(&self) -> [Duration; 2] {
        [(self.allow_ttl, 300), (self.deny_ttl, 30)]
            .map(|(said, usual)| Duration::from_secs(if said == 0 { usual } else { said.try_into().unwrap_or(0) }))
    }

    /// What becomes of a pod by the status of his answer, or by why there is none.
    ///
    /// # Errors
    /// 403.
    pub fn judge(&self, pod: &Value, answer: Result<Value, String>, remarks: &mut Remarks) -> Result<(), Status> {
        let refuse = |why: &str| Err(Status::forbidden("", "pods", meta::name(pod), why));
        let status = match answer {
            Ok(status) => status,
            Err(_) if self.default_allow => json!({"allowed": true, "auditAnnotations": {"failed-open": "true"}}),
            Err(why) => return refuse(&why),
        };
        let noted = meta::string_map(&status, "/auditAnnotations");
        remarks.annotations.extend(noted.map(|(key, value)| (format!("{NOTED}{key}"), value.to_owned())));
        match (status["allowed"] == true, meta::text(&status, "/reason")) {
            (true, _) => Ok(()),
            (false, "") => refuse("one or more images rejected by webhook backend"),
            (false, why) => refuse(&format!("image policy webhook backend denied one or more images: {why}")),
        }
    }
}

/// The `spec` of an ImageReview for a write of a pod, or of its `ephemeralcontainers`.
pub fn review(pod: &Value, subresource: &str) -> Value {
    let lists: &[&str] = if subresource.is_empty() {
        &["/spec/containers", "/spec/initContainers"]
    } else {
        &["/spec/ephemeralContainers"]
    };
    let images = lists.iter().flat_map(|list| meta::items(pod, list)).map(|one| json!({"image": one["image"]}));
    let mut spec = json!({"containers": images.collect::<Value>(), "namespace": meta::namespace(pod)});
    let meant = meta::string_map(pod, "/metadata/annotations").filter(|(key, _)| key.contains(".image-policy.k8s.io/"));
    let meant: Map<_, _> = meant.map(|(key, value)| (key.to_owned(), value.into())).collect();
    if !meant.is_empty() {
        spec["annotations"] = meant.into();
    }
    spec
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_that_is_let_in_without_an_answer_is_noted_so() {
        let policy =
            ImagePolicy::read(&json!({"imagePolicy": {"defaultAllow": true, "allowTTL": -1}})).expect("settings");
        assert_eq!(policy.remembered().map(|time| time.as_secs()), [0, 30]);
        let mut remarks = Remarks::default();
        assert!(policy.judge(&Value::Null, Ok(json!({"allowed": false})), &mut remarks).is_err());
        assert_eq!(policy.judge(&Value::Null, Err("away".to_owned()), &mut remarks), Ok(()));
        assert_eq!(json!(remarks.annotations), json!({"imagepolicywebhook.image-policy.k8s.io/failed-open": "true"}));
    }
}
