//! Writes: bindings and conditions.

use std::sync::Arc;

use http::{Method, Request, StatusCode};
use jiff::{Timestamp, Unit};
use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use kube::core::Status;
use scheduler_core::evictions::Evict;
use scheduler_core::state::{BindFailure, Tell, TellGang, place};
use serde::Deserialize as _;
use serde_json::{Value, json};

use crate::extenders::Asked;

/// What came of a binding: the revision at which it was made, if that is told.
pub(crate) type Outcome = Result<Option<u64>, BindFailure>;

/// Why a write wasn't made.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WriteError {
    #[error("{0}")]
    Request(#[from] http::Error),
    #[error("{}", in_brief(.0))]
    Api(#[from] Box<kube::Error>),
}

/// What the API said, without how it said it: pods are told of it.
fn in_brief(error: &kube::Error) -> String {
    if let kube::Error::Api(status) = error { status.message.clone() } else { error.to_string() }
}

impl WriteError {
    pub(crate) fn is(&self, code: StatusCode) -> bool {
        matches!(self, Self::Api(error) if matches!(&**error, kube::Error::Api(status) if status.code == code.as_u16()))
    }

    /// Whether the API won't have such a request, now or later.
    fn refuses(&self) -> bool {
        [StatusCode::BAD_REQUEST, StatusCode::FORBIDDEN, StatusCode::NOT_FOUND, StatusCode::METHOD_NOT_ALLOWED]
            .into_iter()
            .any(|code| self.is(code))
    }
}

/// Media type of patches that merge lists by key.
pub(crate) const STRATEGIC: &str = "application/strategic-merge-patch+json";
pub(crate) const JSON: &str = "application/json";

pub(crate) async fn send(
    client: &Client,
    method: Method,
    path: &str,
    media: &str,
    body: &Value,
) -> Result<Value, WriteError> {
    let request = Request::builder().method(method).uri(path).header(http::header::CONTENT_TYPE, media);
    let request = request.body(body.to_string().into_bytes())?;
    client.request(request).await.map_err(|error| WriteError::Api(Box::new(error)))
}

/// Now, as Kubernetes writes times: whole seconds.
pub(crate) fn now() -> String {
    let now = Timestamp::now();
    now.round(Unit::Second).unwrap_or(now).to_string()
}

fn path(pod: &Pod, subresource: &str) -> String {
    let (namespace, name) = (pod.metadata.namespace.as_deref(), pod.metadata.name.as_deref());
    format!("{}/{subresource}", path_of(namespace.unwrap_or_default(), name.unwrap_or_default()))
}

fn path_of(namespace: &str, name: &str) -> String {
    format!("/api/v1/namespaces/{namespace}/pods/{name}")
}

/// The cause that Keelson's apiserver gives when a node's fence refuses a binding; its message is the fence's revision.
const FENCED: &str = "NodeLoadChanged";

/// A binding to a node whose pods were known up to a revision. The uid makes sure that it is still the same pod.
///
/// kube-apiserver doesn't look at the target's version: there nothing keeps two schedulers from one node.
fn binding(pod: &Pod, node: &str, known: u64) -> Value {
    let metadata = &pod.metadata;
    let mut target = json!({"apiVersion": "v1", "kind": "Node", "name": node});
    if known > 0 {
        target["resourceVersion"] = known.to_string().into();
    }
    json!({
        "apiVersion": "v1", "kind": "Binding",
        "metadata": {"namespace": metadata.namespace, "name": metadata.name, "uid": metadata.uid},
        "target": target,
    })
}

/// Binds a pod to a node; returns the revision at which it was, if that is told.
pub(crate) async fn bind(client: &Client, Binding { pod, node, known, binder }: &Binding) -> Outcome {
    if let Some(binder) = binder {
        return binder.bind(pod, node).await;
    }
    match send(client, Method::POST, &path(pod, "binding"), JSON, &binding(pod, node, *known)).await {
        Ok(answer) => Ok(revision(&answer)),
        Err(error) => {
            tracing::debug!(pod = place(pod), node, %error, "a binding wasn't made");
            Err(failure(&error))
        }
    }
}

/// One of many bindings that are sent together.
#[derive(Clone)]
pub(crate) struct Binding {
    pub(crate) pod: Arc<Pod>,
    pub(crate) node: String,
    /// Up to which revision the node's pods were known.
    pub(crate) known: u64,
    /// Who binds it, if that isn't the scheduler.
    pub(crate) binder: Option<Asked>,
}

/// Binds pods of one namespace by one request, as Keelson's apiserver takes it; what came of each.
///
/// # Errors
/// If the API refuses lists, as kube-apiserver does: nothing was bound.
pub(crate) async fn bind_together(client: &Client, bindings: &[Binding]) -> Result<Vec<Outcome>, WriteError> {
    let namespace = bindings.first().and_then(|one| one.pod.metadata.namespace.as_deref()).unwrap_or_default();
    let items: Vec<Value> = bindings.iter().map(|one| binding(&one.pod, &one.node, one.known)).collect();
    let list = json!({"apiVersion": "v1", "kind": "List", "items": items});
    let path = format!("/api/v1/namespaces/{namespace}/bindings");
    let unanswered = |why: &str| vec![Err(BindFailure::Unanswered(why.to_owned())); bindings.len()];
    match send(client, Method::POST, &path, JSON, &list).await {
        Ok(answer) => match answer["items"].as_array().filter(|items| items.len() == bindings.len()) {
            Some(items) => Ok(items.iter().map(outcome).collect()),
            None => Ok(unanswered("as many bindings weren't answered as were sent")),
        },
        Err(error) if error.refuses() => Err(error),
        Err(error) => Ok(unanswered(&error.to_string())),
    }
}

/// What an answer says of one of many bindings.
fn outcome(answer: &Value) -> Outcome {
    if answer["status"] == "Success" {
        return Ok(revision(answer));
    }
    match Status::deserialize(answer) {
        Ok(status) => Err(meaning(&status)),
        Err(error) => Err(BindFailure::Unanswered(format!("an answer can't be read: {error}"))),
    }
}

/// The revision at which a binding was made, if that is told.
fn revision(answer: &Value) -> Option<u64> {
    answer["metadata"]["resourceVersion"].as_str().and_then(|text| text.parse().ok())
}

/// What a binding's failing means.
fn failure(error: &WriteError) -> BindFailure {
    let WriteError::Api(api) = error else { return BindFailure::Failed(error.to_string()) };
    // Without an answer that is one, it may have been made.
    let kube::Error::Api(status) = &**api else { return BindFailure::Unanswered(error.to_string()) };
    meaning(status)
}

fn meaning(status: &Status) -> BindFailure {
    let causes = status.details.iter().flat_map(|details| &details.causes);
    let fence = causes.filter(|cause| cause.reason == FENCED).find_map(|cause| cause.message.parse().ok());
    match (status.code, fence) {
        (409, Some(revision)) => BindFailure::Outdated(revision),
        (404 | 409, None) => BindFailure::Refused,
        (408 | 500.., _) => BindFailure::Unanswered(status.message.clone()),
        _ => BindFailure::Failed(status.message.clone()),
    }
}

/// The patch that sets a pod's `PodScheduled` condition.
pub(crate) fn condition_patch(tell: &Tell, now: &str) -> Value {
    let old = tell.pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let old =
        old.filter(|c| c.type_ == "PodScheduled" && c.status == "False").find_map(|c| c.last_transition_time.as_ref());
    // The time of the transition stays while the status does.
    let since = old.map_or_else(|| json!(now), |time| json!(time));
    let mut condition = json!({
        "type": "PodScheduled", "status": "False", "reason": tell.reason, "message": tell.message,
        "lastProbeTime": null, "lastTransitionTime": since,
    });
    if let Some(generation) = tell.pod.metadata.generation {
        condition["observedGeneration"] = json!(generation);
    }
    let status = json!({"conditions": [condition], "nominatedNodeName": tell.nominated});
    json!({"metadata": {"uid": tell.pod.metadata.uid}, "status": status})
}

/// Writes a condition; a pod that is gone needs none.
pub(crate) async fn tell(client: &Client, tell: &Tell) -> Result<(), WriteError> {
    let patch = condition_patch(tell, &now());
    unless_gone(send(client, Method::PATCH, &path(&tell.pod, "status"), STRATEGIC, &patch).await)
}

/// The patch that sets a group's `PodGroupScheduled` condition.
fn gang_patch(tell: &TellGang, now: &str) -> Value {
    let (status, reason) = if tell.is_scheduled { ("True", "Scheduled") } else { ("False", "Unschedulable") };
    let condition = json!({
        "type": "PodGroupScheduled", "status": status, "reason": reason, "message": tell.message, "lastTransitionTime": now,
    });
    json!({"status": {"conditions": [condition]}})
}

/// Writes a group's condition; one that is gone needs none.
pub(crate) async fn tell_gang(client: &Client, tell: &TellGang) -> Result<(), WriteError> {
    let (namespace, name) = tell.group.split_once('/').unwrap_or_default();
    let path = format!("/apis/scheduling.k8s.io/v1alpha2/namespaces/{namespace}/podgroups/{name}/status");
    unless_gone(send(client, Method::PATCH, &path, STRATEGIC, &gang_patch(tell, &now())).await)
}

/// A pod that isn't there any more, or is another by now, is as good as written.
fn unless_gone(result: Result<Value, WriteError>) -> Result<(), WriteError> {
    match result {
        Ok(_) => Ok(()),
        Err(error) if error.is(StatusCode::NOT_FOUND) || error.is(StatusCode::CONFLICT) => Ok(()),
        // So a patch is told that it names another.
        Err(error) if error.is(StatusCode::UNPROCESSABLE_ENTITY) && error.to_string().contains("metadata.uid") => {
            Ok(())
        }
        Err(error) => Err(error),
    }
}

/// The condition that tells a pod's controller why it goes, so that it doesn't count as failed.
fn disruption(evict: &Evict, now: &str) -> Value {
    let scheduler = evict.preemptor.spec.as_ref().and_then(|spec| spec.scheduler_name.as_deref());
    let scheduler = scheduler.unwrap_or("default-scheduler");
    let condition = json!({
        "type": "DisruptionTarget", "status": "True", "reason": "PreemptionByScheduler",
        "message": format!("{scheduler}: preempting to accommodate a higher priority pod"),
        "lastProbeTime": null, "lastTransitionTime": now,
    });
    json!({"metadata": {"uid": evict.uid}, "status": {"conditions": [condition]}})
}

/// Evicts a pod.
pub(crate) async fn evict(client: &Client, evict: &Evict) -> Result<(), WriteError> {
    let pod = path_of(&evict.namespace, &evict.name);
    let status = format!("{pod}/status");
    unless_gone(send(client, Method::PATCH, &status, STRATEGIC, &disruption(evict, &now())).await)?;
    let options = json!({"apiVersion": "v1", "kind": "DeleteOptions", "preconditions": {"uid": evict.uid}});
    unless_gone(send(client, Method::DELETE, &pod, JSON, &options).await)
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;

    #[test]
    fn a_condition_keeps_its_transition_time() {
        let tell = |status: Value| {
            let pod = json!({"metadata": {"uid": "u", "generation": 3}, "status": status});
            let pod = Arc::new(serde_json::from_value(pod).unwrap());
            Tell {
                pod,
                reason: "Unschedulable".into(),
                message: "m".to_owned(),
                condition: true,
                event: true,
                nominated: None,
            }
        };
        let condition =
            json!({"type": "PodScheduled", "status": "False", "lastTransitionTime": "2024-01-01T00:00:00Z"});
        let out = [
            condition_patch(&tell(json!({})), "2025-01-01T00:00:00Z"),
            condition_patch(&tell(json!({"conditions": [condition]})), "2025-01-01T00:00:00Z"),
        ]
        .map(|patch| patch.to_string())
        .join("\n");
        expect![[r#"
            {"metadata":{"uid":"u"},"status":{"conditions":[{"lastProbeTime":null,"lastTransitionTime":"2025-01-01T00:00:00Z","message":"m","observedGeneration":3,"reason":"Unschedulable","status":"False","type":"PodScheduled"}],"nominatedNodeName":null}}
            {"metadata":{"uid":"u"},"status":{"conditions":[{"lastProbeTime":null,"lastTransitionTime":"2024-01-01T00:00:00Z","message":"m","observedGeneration":3,"reason":"Unschedulable","status":"False","type":"PodScheduled"}],"nominatedNodeName":null}}"#]].assert_eq(&out);
    }

    #[test]
    fn a_binding_tells_what_was_known_of_the_node() {
        let pod = json!({"metadata": {"namespace": "ns", "name": "p", "uid": "u"}});
        let pod: Pod = serde_json::from_value(pod).unwrap();
        assert_eq!(binding(&pod, "a", 17)["target"]["resourceVersion"], "17");
        assert_eq!(binding(&pod, "a", 0)["target"]["resourceVersion"], json!(null));
        assert_eq!(binding(&pod, "a", 0)["metadata"]["uid"], "u");
    }

    /// Who wasn't answered doesn't know.
    #[test]
    fn failures_mean_what_is_to_be_done() {
        let failure = |code: u16, causes: Value| {
            let status = json!({"status": "Failure", "code": code, "message": "m", "reason": "r",
                "details": {"causes": causes}});
            let status = serde_json::from_value(status).unwrap();
            failure(&WriteError::Api(Box::new(kube::Error::Api(Box::new(status)))))
        };
        let fenced = json!([{"reason": FENCED, "message": "17", "field": "target.resourceVersion"}]);
        assert_eq!(failure(409, fenced), BindFailure::Outdated(17));
        assert_eq!(failure(409, json!([])), BindFailure::Refused);
        assert_eq!(failure(404, json!([])), BindFailure::Refused);
        assert!(matches!(failure(403, json!([])), BindFailure::Failed(_)));
        for code in [408, 500, 503, 504] {
            assert!(matches!(failure(code, json!([])), BindFailure::Unanswered(_)), "{code}");
        }
    }
}
