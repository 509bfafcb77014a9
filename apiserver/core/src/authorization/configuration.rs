//! An `AuthorizationConfiguration`: who is asked whether a request may be answered, and in which order.
//!
//! The first who allows it, or is against it, decides ([`Denial::hear`](super::Denial::hear)).
//! Source: KEP-3221; apiserver `pkg/apis/apiserver/validation/validation.go`, `pkg/authorization/cel`.

use std::path::PathBuf;
use std::time::Duration;

use api::names;
use expressions::{Scope, Type, Val, check};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::strict::{self, demand};

/// As in Kubernetes.
const CONDITIONS_MAX: usize = 64;

/// One who is asked.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Authorizer {
    /// Allows a node what its pods need.
    Node,
    /// Allows what roles do.
    Roles,
    /// Allows everything.
    AlwaysAllow,
    /// Allows nothing. In spite of its name it leaves that to others, as in Kubernetes.
    AlwaysDeny,
    /// Somebody outside, who may also be against it.
    Webhook(Webhook),
}

/// Somebody outside who answers SubjectAccessReviews.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Webhook {
    /// Where he is and how he is spoken to; its server is the whole URL.
    pub kubeconfig: PathBuf,
    /// Of the reviews, `v1` or `v1beta1`.
    pub version: String,
    /// For an answer, with all its tries.
    pub timeout: Duration,
    /// How long a yes is remembered, and how long any other answer.
    pub remembered: [Duration; 2],
    /// Whether he is against what he has given no answer to, or has no opinion of it.
    pub fails_closed: bool,
    /// Expressions of `request`: he is asked if all hold.
    pub conditions: Vec<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Configuration {
    authorizers: Vec<Entry>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    #[serde(rename = "type")]
    sort: Sort,
    name: String,
    webhook: Option<OfWebhook>,
}

#[derive(Clone, Copy, PartialEq, Deserialize)]
enum Sort {
    Node,
    #[serde(rename = "RBAC")]
    Roles,
    AlwaysAllow,
    AlwaysDeny,
    Webhook,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct OfWebhook {
    #[serde(rename = "authorizedTTL", deserialize_with = "strict::duration")]
    authorized_ttl: Duration,
    #[serde(rename = "unauthorizedTTL", deserialize_with = "strict::duration")]
    unauthorized_ttl: Duration,
    cache_authorized_requests: Option<bool>,
    cache_unauthorized_requests: Option<bool>,
    #[serde(deserialize_with = "strict::duration")]
    timeout: Duration,
    subject_access_review_version: String,
    match_condition_subject_access_review_version: String,
    failure_policy: String,
    connection_info: Connection,
    match_conditions: Vec<Condition>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct Connection {
    #[serde(rename = "type")]
    sort: String,
    kube_config_file: PathBuf,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Condition {
    expression: String,
}

/// Those that a file names, in their order.
///
/// # Errors
/// The place of the first fault, and the fault.
pub fn read(file: &Value) -> Result<Vec<Authorizer>, String> {
    let Configuration { authorizers } = strict::read("AuthorizationConfiguration", file)?;
    demand(!authorizers.is_empty(), "authorizers: one at least is needed")?;
    strict::each("authorizers", &authorizers, Entry::check)?;
    let authorizer = |Entry { sort, webhook, .. }| match sort {
        Sort::Node => Some(Authorizer::Node),
        Sort::Roles => Some(Authorizer::Roles),
        Sort::AlwaysAllow => Some(Authorizer::AlwaysAllow),
        Sort::AlwaysDeny => Some(Authorizer::AlwaysDeny),
        Sort::Webhook => webhook.map(OfWebhook::settings).map(Authorizer::Webhook),
    };
    Ok(authorizers.into_iter().filter_map(authorizer).collect())
}

impl Webhook {
    /// How long one may take at most.
    pub const TIMEOUT_MAX: Duration = Duration::from_secs(30);
    /// Unless it is said.
    pub const REMEMBERED: [Duration; 2] = [Duration::from_secs(5 * 60), Duration::from_secs(30)];

    /// Whether he is to be asked about the `spec` of a review of `v1`.
    ///
    /// # Errors
    /// A condition that can't be evaluated, unless another doesn't hold.
    pub fn concerns(&self, spec: &Value) -> Result<bool, String> {
        if self.conditions.is_empty() {
            return Ok(true);
        }
        let (request, mut verdict) = (as_expressions_see(spec), Ok(true));
        let mut scope = Scope::default();
        scope.set("request", Ok(Val::of(&request, &Value::Null)));
        for expression in &self.conditions {
            match scope.holds(expression) {
                Ok(true) => {}
                Ok(false) => return Ok(false),
                // Kubernetes hasn't that bound, and a user could reach it to get past one who fails open.
                Err(_) if scope.is_overworked() => return Ok(true),
                Err(why) => verdict = Err(format!("expression '{expression}' resulted in error: {why}")),
            }
        }
        verdict
    }
}

const OF_RESOURCES: [&str; 7] = ["namespace", "verb", "group", "version", "resource", "subresource", "name"];

/// With the texts and lists that a review leaves out for being empty.
fn as_expressions_see(spec: &Value) -> Value {
    let mut seen = json!({"user": "", "uid": "", "groups": [], "extra": {}});
    if spec.get("resourceAttributes").is_some() {
        seen["resourceAttributes"] = OF_RESOURCES.map(|field| (field, "")).into_iter().collect();
    }
    api::merge::merge_patch(&mut seen, spec);
    seen
}

fn schema_of_request() -> Value {
    let (text, list) = (json!({"type": "string"}), |items: &Value| json!({"type": "array", "items": items}));
    let object = |properties: Value| json!({"type": "object", "properties": properties});
    let requirement = object(json!({"key": text, "operator": text, "values": list(&text)}));
    let selector = object(json!({"rawSelector": text, "requirements": list(&requirement)}));
    let selectors = ["fieldSelector", "labelSelector"].map(|field| (field, selector.clone()));
    let of_resources = OF_RESOURCES.map(|field| (field, text.clone())).into_iter().chain(selectors).collect();
    object(json!({
        "user": text, "uid": text, "groups": list(&text), "extra": {"type": "object", "additionalProperties": list(&text)},
        "resourceAttributes": object(of_resources), "nonResourceAttributes": object(json!({"path": text, "verb": text}))}))
}

impl Entry {
    fn check(&self, earlier: &[Self]) -> Result<(), String> {
        names::dns1123_subdomain(&self.name).first().map_or(Ok(()), |why| Err(format!(".name: {why}")))?;
        demand(earlier.iter().all(|other| other.name != self.name), ".name: is named twice")?;
        let is_webhook = self.sort == Sort::Webhook;
        demand(is_webhook || earlier.iter().all(|other| other.sort != self.sort), ".type: is named twice")?;
        demand(is_webhook == self.webhook.is_some(), ".webhook: is for the type Webhook, which needs it")?;
        self.webhook.as_ref().map_or(Ok(()), OfWebhook::check).map_err(|fault| format!(".webhook{fault}"))
    }
}

impl OfWebhook {
    fn check(&self) -> Result<(), String> {
        let is_timely = !self.timeout.is_zero() && self.timeout <= Webhook::TIMEOUT_MAX;
        demand(is_timely, &format!(".timeout: is needed, and {:?} at most", Webhook::TIMEOUT_MAX))?;
        let version = self.subject_access_review_version.as_str();
        demand(matches!(version, "v1" | "v1beta1"), ".subjectAccessReviewVersion: must be v1 or v1beta1")?;
        demand(matches!(&*self.failure_policy, "Deny" | "NoOpinion"), ".failurePolicy: must be Deny or NoOpinion")?;
        let Connection { sort, kube_config_file } = &self.connection_info;
        demand(sort == "KubeConfigFile", ".connectionInfo.type: must be KubeConfigFile")?;
        demand(kube_config_file.is_absolute(), ".connectionInfo.kubeConfigFile: must be an absolute path")?;
        let version = self.match_condition_subject_access_review_version.as_str();
        let is_known = version == "v1" || (version.is_empty() && self.match_conditions.is_empty());
        demand(is_known, ".matchConditionSubjectAccessReviewVersion: must be v1")?;
        let are_few = self.match_conditions.len() <= CONDITIONS_MAX;
        demand(are_few, &format!(".matchConditions: there may be {CONDITIONS_MAX} at most"))?;
        let schema = schema_of_request();
        strict::each(".matchConditions", &self.match_conditions, |Condition { expression }, _| {
            let known = check::expression(expression, &[("request", Type::of(&schema))]);
            let ty = known.map_err(|why| format!(".expression: {why}"))?.ty;
            demand(ty.may_be(&["bool"]), &format!(".expression: must be a bool, not {ty}"))
        })
    }

    fn settings(self) -> Webhook {
        let lasts = |is_cached: Option<bool>, said: Duration, usual| match is_cached {
            Some(false) => Duration::ZERO,
            _ if said.is_zero() => usual,
            _ => said,
        };
        let [yes, no] = Webhook::REMEMBERED;
        Webhook {
            kubeconfig: self.connection_info.kube_config_file,
            version: self.subject_access_review_version,
            timeout: self.timeout,
            remembered: [
                lasts(self.cache_authorized_requests, self.authorized_ttl, yes),
                lasts(self.cache_unauthorized_requests, self.unauthorized_ttl, no),
            ],
            fails_closed: self.failure_policy == "Deny",
            conditions: self.match_conditions.into_iter().map(|condition| condition.expression).collect(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(authorizers: &Value) -> Result<Vec<Authorizer>, String> {
        read(&json!({"kind": "AuthorizationConfiguration", "authorizers": authorizers}))
    }

    fn with_webhook(changes: &Value) -> Value {
        let mut webhook = json!({"timeout": "3s", "subjectAccessReviewVersion": "v1", "failurePolicy": "Deny",
            "matchConditionSubjectAccessReviewVersion": "v1",
            "connectionInfo": {"type": "KubeConfigFile", "kubeConfigFile": "/hook"}});
        api::merge::merge_patch(&mut webhook, changes);
        json!([{"type": "Webhook", "name": "guard", "webhook": webhook}])
    }

    fn webhook(changes: &Value) -> Webhook {
        match of(&with_webhook(changes)).expect("authorizers").pop() {
            Some(Authorizer::Webhook(webhook)) => webhook,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn answers_are_remembered_for_the_usual_times_unless_it_is_said() {
        let seconds = |changes: Value| webhook(&changes).remembered.map(|time| time.as_secs());
        assert_eq!(seconds(json!({"authorizedTTL": "0s"})), [300, 30]);
        assert_eq!(seconds(json!({"authorizedTTL": "1m", "cacheUnauthorizedRequests": false})), [60, 0]);
        assert_eq!(seconds(json!({"unauthorizedTTL": "1s", "cacheAuthorizedRequests": false})), [0, 1]);
    }

    #[test]
    fn who_makes_a_condition_too_much_work_is_asked_about_all_the_same() {
        let concerns = |expression: &str, user: String| {
            let webhook = webhook(&json!({"matchConditions": [{"expression": expression}]}));
            webhook.concerns(&json!({"user": user})).ok()
        };
        let never = "lists.range(1000).exists(i, ''.contains(request.user))";
        assert_eq!([1, 1 << 20].map(|letters| concerns(never, "a".repeat(letters))), [Some(false), Some(true)]);
        assert_eq!(concerns("int(request.user) > 0", "a".to_owned()), None);
    }

    #[test]
    fn what_would_not_hold_is_refused_with_its_place() {
        let when = |expression: &str| with_webhook(&json!({"matchConditions": [{"expression": expression}]}));
        for (authorizers, fault) in [
            (json!([]), "one at least"),
            (json!([{"type": "ABAC", "name": "a"}]), "authorizers[0].type: unknown variant `ABAC`"),
            (json!([{"type": "Node", "name": "A"}]), "authorizers[0].name: a lowercase RFC 1123"),
            (json!([{"type": "Node", "name": "a"}, {"type": "RBAC", "name": "a"}]), "[1].name: is named twice"),
            (json!([{"type": "Node", "name": "a"}, {"type": "Node", "name": "b"}]), "[1].type: is named twice"),
            (json!([{"type": "Webhook", "name": "a"}]), "[0].webhook: is for the type Webhook"),
            (with_webhook(&json!({"timeout": "31s"})), "webhook.timeout: is needed, and 30s at most"),
            (with_webhook(&json!({"authorizedTTL": "-1s"})), r#"authorizedTTL: "-1s" is no time"#),
            (with_webhook(&json!({"failurePolicy": "Fail"})), "must be Deny or NoOpinion"),
            (with_webhook(&json!({"matchCondition": []})), "unknown field `matchCondition`"),
            (with_webhook(&json!({"connectionInfo": {"kubeConfigFile": "hook"}})), "must be an absolute path"),
            (when("request.user"), "matchConditions[0].expression: must be a bool"),
            (when("request.username == 'a'"), "undefined field 'username'"),
        ] {
            let refusal = of(&authorizers).expect_err(fault);
            assert!(refusal.contains(fault), "{refusal}");
        }
    }
}
