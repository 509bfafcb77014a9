//! Admission webhooks: what they are asked, and what their answers mean.
//!
//! Source: `admission/v1` AdmissionReview, apiserver `pkg/admission/plugin/webhook`.

use api::resources::Resource;
use api::status::Status;
use api::{decode, merge};
use base64::Engine as _;
use serde::Serialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::act::Act;
use super::{Remarks, expression};
use crate::meta;

/// Seconds that a webhook has if it doesn't say.
const SECONDS: u64 = 10;
/// Of what one answer notes in the audit log, keys and values together.
const ANNOTATION_BYTES_MAX: usize = 64 << 10;

/// Whether a webhook's rules and selectors mean a write, and in which version of the resource.
pub fn concerns(webhook: &Value, act: &Act<'_>) -> Option<&'static Resource> {
    act.meant_by(meta::items(webhook, "/rules"), meta::text(webhook, "/matchPolicy"))
        .filter(|_| act.is_selected(webhook))
}

/// Whether a write that concerns a webhook meets its conditions too.
///
/// # Errors
/// If they can't be judged, and it fails closed.
pub fn is_asked(webhook: &Value, act: &Act<'_>) -> Result<bool, Status> {
    match expression::meets(webhook, act, &Value::Null) {
        Err(fault) if fault.is_ignored_by(webhook) => Ok(false),
        meets => meets.map_err(|fault| Status::forbidden(act.resource.group, act.resource.name, act.name, &fault.why)),
    }
}

/// Whether a webhook that doesn't answer is passed over.
pub fn fails_open(webhook: &Value) -> bool {
    meta::text(webhook, "/failurePolicy") == "Ignore"
}

/// Seconds that a webhook has to answer.
pub fn seconds(webhook: &Value) -> u64 {
    webhook.get("timeoutSeconds").and_then(Value::as_u64).unwrap_or(SECONDS).clamp(1, 30)
}

/// The first of the versions that a webhook reads reviews in that there is.
pub(crate) fn review_version(offered: &Value) -> &str {
    offered
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(Value::as_str)
        .find(|version| matches!(*version, "v1" | "v1beta1"))
        .unwrap_or("v1")
}

/// An AdmissionReview. It borrows the objects: all validating webhooks are asked at once.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Review<'a> {
    kind: &'static str,
    api_version: String,
    request: Request<'a>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Request<'a> {
    uid: String,
    #[serde(flatten)]
    act: Value,
    object: &'a Value,
    old_object: &'a Value,
}

/// The review that a webhook is sent, with a fresh `uid`.
pub fn review<'a>(webhook: &Value, act: &Act<'a>, uid: String) -> Review<'a> {
    let api_version = format!("admission.k8s.io/{}", review_version(&webhook["admissionReviewVersions"]));
    let request = Request { uid, act: act.to_json(), object: act.new, old_object: act.old };
    Review { kind: "AdmissionReview", api_version, request }
}

/// Of the keys under which the audit log has patches. They may tell as much as the object does.
pub(crate) const PATCHES: &str = "patch.webhook.admission.k8s.io";

/// Where a webhook stands among those that are asked of a write. The audit log goes by it.
#[derive(Debug, Clone, Copy)]
pub struct Place<'a> {
    /// The name of its configuration.
    pub configuration: &'a str,
    /// Whether it may change the object.
    pub is_mutating: bool,
    /// 1 if it is asked again, else 0.
    pub round: usize,
    /// Among all that may change objects; or among those that may refuse this one.
    pub index: usize,
}

impl Place<'_> {
    fn note(self, domain: &str, value: String, remarks: &mut Remarks) {
        remarks.annotations.insert(format!("{domain}/round_{}_index_{}", self.round, self.index), value);
    }

    /// Notes that it was asked, if it may change the object, and whether it did.
    pub fn note_call(self, name: &str, has_changed: bool, remarks: &mut Remarks) {
        if self.is_mutating {
            let told = json!({"configuration": self.configuration, "webhook": name, "mutated": has_changed});
            self.note("mutation.webhook.admission.k8s.io", told.to_string(), remarks);
        }
    }

    /// Notes that it failed and the write went on.
    pub fn note_passed_over(self, name: &str, remarks: &mut Remarks) {
        let sort = if self.is_mutating { "mutation" } else { "validating" };
        self.note(&format!("failed-open.{sort}.webhook.admission.k8s.io"), name.to_owned(), remarks);
    }
}

/// Why a webhook's answer doesn't let a write through.
#[derive(Debug, Clone, PartialEq)]
pub enum Refusal {
    /// It said no.
    Denied(Status),
    /// It said nothing that can be understood: the webhook's policy decides.
    Broken(String),
}

/// Reads the answer to a review; returns the object if the webhook patches it.
///
/// # Errors
/// See [`Refusal`].
pub fn answered(
    name: &str,
    place: Place<'_>,
    review: &Review<'_>,
    answer: &Value,
    remarks: &mut Remarks,
) -> Result<Option<Value>, Refusal> {
    let broken = |why: &str| Err(Refusal::Broken(format!("received invalid webhook response: {why}")));
    let (request, Some(response)) = (&review.request, answer.get("response")) else {
        return broken("webhook response was absent");
    };
    if !matches!(response["allowed"], Value::Bool(_) | Value::Null) {
        return broken("response.allowed is neither true nor false");
    }
    let patch = meta::text(response, "/patch");
    // The older version asks less of an answer.
    if review.api_version == "admission.k8s.io/v1" {
        if answer["kind"] != review.kind || answer["apiVersion"] != review.api_version {
            return broken("expected webhook response of admission.k8s.io/v1, Kind=AdmissionReview");
        }
        if response["uid"] != request.uid {
            return broken(&format!("expected response.uid={:?}, got {}", request.uid, response["uid"]));
        }
        match (place.is_mutating, !patch.is_empty(), response["patchType"].as_str()) {
            (_, false, None) | (true, true, Some("JSONPatch")) => {}
            (true, true, _) => return broken("webhook returned response.patch but not response.patchType"),
            (true, false, _) => return broken("webhook returned response.patchType but not response.patch"),
            (false, true, _) => return broken("validating webhook may not return response.patch"),
            (false, false, _) => return broken("validating webhook may not return response.patchType"),
        }
    }
    remarks.warn(meta::items(response, "/warnings").iter().filter_map(Value::as_str).map(str::to_owned));
    annotate(name, response, remarks);
    if response["allowed"] != true {
        return Err(Refusal::Denied(denial(name, &response["status"])));
    }
    let Ok(patch) = base64::engine::general_purpose::STANDARD.decode(patch) else {
        return broken("response.patch is not base64");
    };
    if !place.is_mutating || matches!(patch.trim_ascii(), b"" | b"null" | b"[]") {
        return Ok(None);
    }
    // One that is too large fails the write, or an author could pad his object to get past a webhook that fails open.
    if serde_json::from_slice::<Vec<IgnoredAny>>(&patch).is_err() {
        return broken("response.patch is no list");
    }
    let object = patched(name, request.object, &patch).map_err(Refusal::Denied)?;
    let steps = decode::value(&patch).unwrap_or_default();
    let told = json!({"configuration": place.configuration, "webhook": name, "patch": steps, "patchType": "JSONPatch"});
    place.note(PATCHES, told.to_string(), remarks);
    Ok(Some(object))
}

/// Notes what a response has for the audit log, while there is room. What is noted already stays, as upstream.
fn annotate(name: &str, response: &Value, remarks: &mut Remarks) {
    let mut room = ANNOTATION_BYTES_MAX;
    for (key, value) in meta::string_map(response, "/auditAnnotations") {
        if let Some(left) = room.checked_sub(name.len() + key.len() + value.len()) {
            room = left;
            remarks.annotations.entry(format!("{name}/{key}")).or_insert_with(|| value.to_owned());
        }
    }
}

fn patched(name: &str, shown: &Value, patch: &[u8]) -> Result<Value, Status> {
    let (mut object, whose) = (shown.clone(), format!("the patch of admission webhook {name:?}"));
    merge::json_patch(&mut object, patch).map_err(|error| Status::internal(format!("{whose}: {error}")))?;
    let is_changed = |field: &&str| object.get(field).is_some_and(|said| *said != shown[field]);
    match ["kind", "apiVersion"].into_iter().find(is_changed) {
        Some(field) => Err(Status::untyped(format!("{whose} changes the object's {field}"))),
        None => Ok(object),
    }
}

fn denial(name: &str, status: &Value) -> Status {
    let by = format!("admission webhook {name:?} denied the request");
    let message = match (meta::text(status, "/message"), meta::text(status, "/reason")) {
        ("", "") => format!("{by} without explanation"),
        ("", reason) => format!("{by}: {reason}"),
        (message, _) => format!("{by}: {message}"),
    };
    Status::refused_by_webhook(status, message)
}

/// The 500 for a webhook that doesn't answer, and doesn't let pass what it wasn't asked of.
pub fn unanswered(name: &str, why: &str) -> Status {
    Status::internal(format!("failed calling webhook {name:?}: {why}"))
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, LazyLock};

    use super::*;
    use crate::admission::authorizer::Authorizer;
    use crate::admission::policy;
    use crate::authorization::Denial;
    use crate::user::User;

    static NOBODY: LazyLock<Authorizer> = LazyLock::new(|| Authorizer(Arc::new(|_, _| Err(Denial::default()))));

    fn act<'a>(user: &'a User, new: &'a Value, namespace: &'a Value) -> Act<'a> {
        let resource = api::resources::find("apps", "v1", "deployments").expect("a resource");
        Act {
            operation: "CREATE",
            resource,
            versions: &[],
            shown: resource,
            subresource: "",
            namespace: "a",
            name: "web",
            user,
            old: &Value::Null,
            new,
            options: &Value::Null,
            namespace_object: namespace,
            authorizer: &NOBODY,
        }
    }

    fn deployment(replicas: i64) -> Value {
        json!({"metadata": {"name": "web", "labels": {"tier": "front"}}, "spec": {"replicas": replicas}})
    }

    fn rules(resources: &[&str]) -> Value {
        json!([{"operations": ["CREATE"], "apiGroups": ["apps"], "apiVersions": ["v1"], "resources": resources}])
    }

    #[test]
    fn a_webhook_is_asked_of_what_it_names() {
        let (user, object) = (User::authenticated("eve", []), deployment(1));
        let namespace = json!({"metadata": {"labels": {"team": "x"}}});
        let act = act(&user, &object, &namespace);
        let asked = |webhook: Value| concerns(&webhook, &act).is_some() && is_asked(&webhook, &act).expect("no doubt");
        assert!(asked(json!({"rules": rules(&["deployments"])})));
        assert!(asked(json!({"rules": rules(&["*/*"])})) && asked(json!({"rules": rules(&["*"])})));
        assert!(!asked(json!({"rules": rules(&["deployments/status", "pods"])})));
        let selector = |label: &str, value: &str| json!({"matchLabels": {label: value}});
        assert!(asked(json!({"rules": rules(&["*"]), "namespaceSelector": selector("team", "x")})));
        assert!(!asked(json!({"rules": rules(&["*"]), "namespaceSelector": selector("team", "y")})));
        assert!(!asked(json!({"rules": rules(&["*"]), "objectSelector": selector("tier", "back")})));
        let condition = |expression: &str| json!([{"name": "c", "expression": expression}]);
        assert!(asked(
            json!({"rules": rules(&["*"]), "matchConditions": condition("request.userInfo.username == 'eve'")})
        ));
        assert!(!asked(json!({"rules": rules(&["*"]), "matchConditions": condition("object.spec.replicas > 3")})));
        let doubtful = json!({"rules": rules(&["*"]), "matchConditions": condition("object.nothing.at.all")});
        assert!(is_asked(&doubtful, &act).is_err());
    }

    #[test]
    fn answers_change_deny_or_are_broken() {
        let (user, object) = (User::authenticated("eve", []), deployment(1));
        let act = act(&user, &object, &Value::Null);
        let read = |response: Value| {
            let answer = json!({"kind": "AdmissionReview", "apiVersion": "admission.k8s.io/v1", "response": response});
            let (review, mut remarks) =
                (review(&json!({"admissionReviewVersions": ["v1"]}), &act, "id".to_owned()), Remarks::default());
            answered(
                "w.example",
                Place { configuration: "c", is_mutating: true, round: 0, index: 0 },
                &review,
                &answer,
                &mut remarks,
            )
            .map(|object| (object, remarks.warnings))
        };
        let patch =
            base64::engine::general_purpose::STANDARD.encode(r#"[{"op":"replace","path":"/spec/replicas","value":2}]"#);
        let changed =
            read(json!({"uid": "id", "allowed": true, "patchType": "JSONPatch", "patch": patch, "warnings": ["w"]}));
        let changed = changed.expect("allowed");
        assert_eq!(changed, (Some(deployment(2)), vec!["w".to_owned()]));
        let Err(Refusal::Denied(status)) =
            read(json!({"uid": "id", "allowed": false, "status": {"message": "no", "code": 418}}))
        else {
            panic!("denied")
        };
        assert_eq!(
            (status.code(), status.to_string().as_str()),
            (418, r#"admission webhook "w.example" denied the request: no"#)
        );
        assert!(matches!(read(json!({"uid": "id", "allowed": "true"})), Err(Refusal::Broken(_))));
        assert!(matches!(read(json!({"uid": "other", "allowed": true})), Err(Refusal::Broken(_))));
    }

    #[test]
    fn a_webhook_notes_only_so_much_and_overwrites_nothing() {
        let mut remarks = Remarks::default();
        annotate("w.example", &json!({"auditAnnotations": {"0": "first"}}), &mut remarks);
        let many: Value = (0..100_000).map(|key| (key.to_string(), "later")).collect();
        annotate("w.example", &json!({"auditAnnotations": many}), &mut remarks);
        assert_eq!(remarks.annotations["w.example/0"], "first");
        assert!((1000..5000).contains(&remarks.annotations.len()), "{}", remarks.annotations.len());
    }

    /// Kubernetes charges 30,000 for the pairs, and would find them false.
    #[test]
    fn who_fails_open_is_not_passed_by_work_that_kubernetes_does_not_count() {
        let (user, object) = (User::authenticated("eve", []), json!({"spec": {"all": Vec::from_iter(0..6000)}}));
        let act = act(&user, &object, &Value::Null);
        let pairs = "object.spec.all.all(one, one in object.spec.all) && object.spec.all.size() < 9";
        let costly = "object.spec.all.all(a, object.spec.all.all(b, true))";
        let binding = json!({"spec": {"validationActions": ["Deny"]}});
        for (expression, is_passed) in [(pairs, false), (costly, true), ("object.nothing", true)] {
            let one = json!([{"name": "one", "expression": expression}]);
            assert_eq!(is_asked(&json!({"failurePolicy": "Ignore", "matchConditions": one}), &act).is_ok(), is_passed);
            for mut spec in [
                json!({"matchConditions": one}),
                json!({"validations": one}),
                json!({"variables": one, "validations": [{"expression": "variables.one"}]}),
            ] {
                spec["failurePolicy"] = "Ignore".into();
                let judged =
                    policy::judge(&json!({"spec": spec}), &binding, &act, &Value::Null, &mut Remarks::default());
                assert_eq!(judged.is_ok(), is_passed, "{spec}");
            }
        }
    }

    #[test]
    fn a_policy_denies_or_warns_in_its_own_words() {
        let (user, object) = (User::authenticated("eve", []), deployment(9));
        let act = act(&user, &object, &Value::Null);
        let validation = json!({"expression": "object.spec.replicas <= variables.most", "messageExpression": "'at most ' + string(variables.most)"});
        let policy = json!({"metadata": {"name": "p"}, "spec": {"matchConstraints": {"resourceRules": rules(&["deployments"])},
            "variables": [{"name": "most", "expression": "params == null ? 5 : params.most"}], "validations": [validation]}});
        let binding = |actions: &[&str]| json!({"metadata": {"name": "b"}, "spec": {"validationActions": actions}});
        assert!(policy::concerns(&policy, &binding(&["Deny"]), &act).is_some());
        let judge = |action, params| {
            let mut remarks = Remarks::default();
            policy::judge(&policy, &binding(&[action]), &act, &params, &mut remarks).map(|()| remarks.warnings.len())
        };
        let denied = judge("Deny", Value::Null).expect_err("too many");
        let text = "deployments.apps \"web\" is forbidden: ValidatingAdmissionPolicy 'p' with binding 'b' denied request: at most 5";
        assert_eq!((denied.code(), denied.to_string().as_str()), (422, text));
        assert_eq!(judge("Deny", json!({"most": 9})), Ok(0));
        assert_eq!(judge("Warn", Value::Null), Ok(1));
    }
}
