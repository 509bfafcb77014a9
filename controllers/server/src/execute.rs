//! Making writes: each kind's path comes from the table of resources.

use std::time::Duration;

use controllers_core::report::{self, Subject};
use controllers_core::write::{Propagation, Target, Write, flat};
use futures::future::{BoxFuture, join_all};
use http::{Method, Request};
use kube::Client;
use serde_json::{Value, json};

use crate::elect::Reign;
use crate::kinds::Kinds;
use crate::{names, tell};

/// Why a write wasn't made. The key is looked at again.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ExecuteError {
    #[error("no resource serves {0}")]
    Kind(String),
    #[error("no object can be called {0:?}")]
    Name(String),
    #[error("the server of {0} isn't available")]
    Unavailable(String),
    #[error("{0}")]
    Request(#[from] http::Error),
    #[error("{}", in_brief(.0))]
    Api(#[from] Box<kube::Error>),
    #[error("its controller panicked")]
    Panicked,
    #[error("another process leads, or may")]
    Deposed,
    #[error("the object isn't there any more as it was shown, or is being deleted")]
    Outdated,
    #[error("node {:?} was asked for the volume's folder: {}", .0, in_brief(.1))]
    Folder(String, #[source] Box<kube::Error>),
}

/// What the API said, without how it said it: errors end up in conditions and events, and kube's has the whole Status as Rust shows it.
fn in_brief(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) => status.message.clone(),
        other => other.to_string(),
    }
}

impl From<kube::Error> for ExecuteError {
    fn from(error: kube::Error) -> Self {
        Self::Api(Box::new(error))
    }
}

/// Who writes, and for how long it may.
#[derive(Clone)]
pub(crate) struct Writer {
    pub(crate) client: Client,
    pub(crate) reign: Reign,
    pub(crate) kinds: Kinds,
    /// The workload that it works for, which people are told of.
    pub(crate) subject: Option<Subject>,
}

/// What a write made or ended, for those who wait to see it.
#[derive(Debug, Default, Clone)]
pub(crate) struct Made {
    /// Names of created pods.
    pub(crate) created: Vec<String>,
    /// UIDs of deleted ones.
    pub(crate) deleted: Vec<String>,
    /// Names of those that were created earlier and are gone.
    pub(crate) gone: Vec<String>,
    /// Why a pod wasn't created.
    pub(crate) failure: Option<String>,
}

impl Made {
    /// Keeps why a pod wasn't created; another's error is of the same cause, mostly.
    fn fail(&mut self, write: &Write, error: &ExecuteError) {
        if let Write::Create(object) = write
            && object["kind"] == "Pod"
        {
            self.failure = Some(report::why(object, &error.to_string()));
        }
    }
}

pub(crate) fn text<'a>(object: &'a Value, pointer: &str) -> &'a str {
    object.pointer(pointer).and_then(Value::as_str).unwrap_or("")
}

fn path(kinds: &Kinds, target: &Target) -> Result<String, ExecuteError> {
    names::below(&kinds.collection(&target.api_version, &target.kind, &target.namespace)?, &target.name)
}

fn object_path(kinds: &Kinds, object: &Value) -> Result<String, ExecuteError> {
    let (version, kind) = (text(object, "/apiVersion"), text(object, "/kind"));
    let collection = kinds.collection(version, kind, text(object, "/metadata/namespace"))?;
    names::below(&collection, text(object, "/metadata/name"))
}

/// Returns the answer as it came: few look at it.
pub(crate) async fn send(
    client: &Client,
    method: Method,
    path: &str,
    media: &str,
    body: &Value,
) -> Result<String, ExecuteError> {
    let request = Request::builder().method(method).uri(path).header(http::header::CONTENT_TYPE, media);
    let body = serde_json::to_vec(body).map_err(kube::Error::SerdeError)?;
    Ok(client.request_text(request.body(body)?).await?)
}

/// The name of the object in an answer.
fn name_in(answer: &str) -> Result<String, kube::Error> {
    #[derive(serde::Deserialize)]
    struct Object {
        metadata: Metadata,
    }
    #[derive(serde::Deserialize)]
    struct Metadata {
        name: String,
    }
    serde_json::from_str(answer).map(|object: Object| object.metadata.name).map_err(kube::Error::SerdeError)
}

pub(crate) fn has_code(error: &ExecuteError, code: u16) -> bool {
    matches!(error, ExecuteError::Api(error) if matches!(&**error, kube::Error::Api(status) if status.code == code))
}

/// Not every 409 says so: admission may have met a conflict of its own.
fn is_there(error: &ExecuteError) -> bool {
    matches!(error, ExecuteError::Api(error) if matches!(&**error, kube::Error::Api(status) if status.reason == "AlreadyExists"))
}

/// Whether something wasn't made because its namespace is being deleted.
fn is_terminating(error: &ExecuteError) -> bool {
    let ExecuteError::Api(error) = error else { return false };
    let kube::Error::Api(status) = &**error else { return false };
    status.details.iter().flat_map(|details| &details.causes).any(|cause| cause.reason == "NamespaceTerminating")
}

pub(crate) const JSON: &str = "application/json";
pub(crate) const MERGE: &str = "application/merge-patch+json";

fn policy(propagation: Propagation) -> &'static str {
    match propagation {
        Propagation::Background => "Background",
        Propagation::Foreground => "Foreground",
        Propagation::Orphan => "Orphan",
    }
}

/// Deletes the object of the UID under conditions. One that doesn't meet them is gone, another of the name, or a later version: that
/// one is shown yet, and decided upon anew.
async fn delete(
    writer: &Writer,
    target: &Target,
    uid: &str,
    mut options: Value,
    made: &mut Made,
) -> Result<bool, ExecuteError> {
    options["kind"] = json!("DeleteOptions");
    options["apiVersion"] = json!("v1");
    let path = path(&writer.kinds, target)?;
    match send(&writer.client, Method::DELETE, &path, JSON, &options).await {
        Ok(_) => {
            made.deleted.push(uid.to_owned());
            Ok(true)
        }
        Err(error) if has_code(&error, 404) || has_code(&error, 409) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Empties a collection: one by one, where its server knows no other way.
async fn delete_all(client: &Client, collection: &str) -> Result<(), ExecuteError> {
    match send(client, Method::DELETE, collection, JSON, &json!({})).await {
        Err(error) if has_code(&error, 405) => {}
        result => return result.map(drop),
    }
    let list: Value = client.request(Request::get(collection).body(Vec::new())?).await?;
    for object in list["items"].as_array().into_iter().flatten() {
        send(client, Method::DELETE, &names::below(collection, text(object, "/metadata/name"))?, JSON, &json!({}))
            .await?;
    }
    Ok(())
}

/// Reads an object anew: it must be there, the same, and not about to go; at this version, if there is one.
async fn confirm(writer: &Writer, target: &Target, uid: &str, version: Option<&str>) -> Result<(), ExecuteError> {
    let found: Value = writer.client.request(Request::get(path(&writer.kinds, target)?).body(Vec::new())?).await?;
    let is_same = text(&found, "/metadata/uid") == uid && text(&found, "/metadata/deletionTimestamp").is_empty();
    if is_same && version.is_none_or(|version| text(&found, "/metadata/resourceVersion") == version) {
        Ok(())
    } else {
        Err(ExecuteError::Outdated)
    }
}

/// The API gives other requests a minute, and those that it passes on to a node as long as that takes.
const FOLDER_MAX: Duration = Duration::from_secs(60);

/// Asks a node's agent for the folder of a volume. One that can't be asked isn't an object that is gone.
async fn folder(
    client: &Client,
    method: Method,
    node: &str,
    volume: &str,
    within: Duration,
) -> Result<(), ExecuteError> {
    let path = names::below(&format!("{}/proxy/volumes", names::below("/api/v1/nodes", node)?), volume)?;
    let request = Request::builder().method(method).uri(path).body(Vec::new())?;
    let answer = tokio::time::timeout(within, client.request_text(request)).await;
    let answer = answer.unwrap_or_else(|late| Err(kube::Error::Service(late.into())));
    answer.map(drop).map_err(|error| ExecuteError::Folder(node.to_owned(), Box::new(error)))
}

/// Makes one write; what is done already counts as done. Whether there was anything to do.
async fn make(writer: &Writer, write: &Write, made: &mut Made) -> Result<bool, ExecuteError> {
    let Writer { client, kinds, .. } = writer;
    match write {
        Write::Create(object) => {
            let path = kinds.collection(
                text(object, "/apiVersion"),
                text(object, "/kind"),
                text(object, "/metadata/namespace"),
            )?;
            match send(client, Method::POST, &path, JSON, object).await {
                Ok(created) if text(object, "/kind") == "Pod" => {
                    made.created.push(name_in(&created)?);
                }
                Ok(_) => {}
                Err(error) if is_there(&error) && !text(object, "/metadata/name").is_empty() => return Ok(false),
                Err(error) => return Err(error),
            }
        }
        Write::Update(object) => {
            send(client, Method::PUT, &object_path(kinds, object)?, JSON, object).await?;
        }
        Write::UpdateStatus(object) | Write::ConcludeStatus(object) => {
            send(client, Method::PUT, &format!("{}/status", object_path(kinds, object)?), JSON, object).await?;
        }
        Write::Finalize(object) => {
            send(client, Method::PUT, &format!("{}/finalize", object_path(kinds, object)?), JSON, object).await?;
        }
        Write::Patch(target, patch) => {
            send(client, Method::PATCH, &path(kinds, target)?, MERGE, patch).await?;
        }
        Write::PatchStatus(target, patch) => {
            send(client, Method::PATCH, &format!("{}/status", path(kinds, target)?), MERGE, patch).await?;
        }
        Write::Approve(target, patch) => {
            send(client, Method::PATCH, &format!("{}/approval", path(kinds, target)?), MERGE, patch).await?;
        }
        Write::PatchScale(target, patch) => {
            send(client, Method::PATCH, &format!("{}/scale", path(kinds, target)?), MERGE, patch).await?;
        }
        Write::Delete(target, uid, propagation) => {
            let options = json!({"propagationPolicy": policy(*propagation), "preconditions": {"uid": uid}});
            return delete(writer, target, uid, options, made).await;
        }
        Write::DeleteAtOnce(target, uid) => {
            let options = json!({"gracePeriodSeconds": 0, "preconditions": {"uid": uid}});
            return delete(writer, target, uid, options, made).await;
        }
        Write::DeleteAt(target, uid, version, propagation) => {
            let conditions = json!({"uid": uid, "resourceVersion": version});
            let options = json!({"propagationPolicy": policy(*propagation), "preconditions": conditions});
            return delete(writer, target, uid, options, made).await;
        }
        Write::Confirm(target, uid) => confirm(writer, target, uid, None).await?,
        Write::ConfirmAt(target, uid, version) => confirm(writer, target, uid, Some(version)).await?,
        Write::DeleteAll(api_version, kind, namespace) => {
            delete_all(client, &kinds.collection(api_version, kind, namespace)?).await?;
        }
        Write::Apart(group) => {
            let (own, result) = apart(writer, group).await;
            *made = own;
            result?;
        }
        Write::MakeFolder(node, volume) => folder(client, Method::PUT, node, volume, FOLDER_MAX).await?,
        Write::RemoveFolder(node, volume) => folder(client, Method::DELETE, node, volume, FOLDER_MAX).await?,
    }
    Ok(true)
}

/// [`execute`] within itself.
fn apart<'a>(writer: &'a Writer, group: &'a [Write]) -> BoxFuture<'a, (Made, Result<(), ExecuteError>)> {
    Box::pin(execute(writer, group))
}

/// Pods that are made, or ended, at once.
const TOGETHER_MAX: usize = 32;

/// How many writes from the first on may be made in any order: those that make pods, or end them.
fn alike(writes: &[Write]) -> usize {
    let kind = |write: &Write| match write {
        Write::Create(object) if object["kind"] == "Pod" => Some(true),
        Write::Delete(target, ..) if target.kind == "Pod" => Some(false),
        _ => None,
    };
    let first = writes.first().and_then(kind);
    first.map_or(1, |first| writes.iter().take_while(|write| kind(write) == Some(first)).count())
}

/// Makes writes in order, behind the first that fails only those of status; what was made is told either way. Of many pods one is
/// made at first, then twice as many at a time: what fails for one fails for most. Source: `slowStartBatch`.
pub(crate) async fn execute(writer: &Writer, writes: &[Write]) -> (Made, Result<(), ExecuteError>) {
    let (mut made, mut result, mut is_held_up) = (Made::default(), Ok(()), false);
    let (mut events, mut rest, mut most) = (Vec::new(), writes, 1);
    while !rest.is_empty() {
        if !writer.reign.may_act() {
            return (made, Err(ExecuteError::Deposed));
        }
        let (now, later) = rest.split_at(alike(rest).min(most));
        (rest, most) = (later, (most * 2).min(TOGETHER_MAX));
        let is_status = |write: &&Write| matches!(write, Write::UpdateStatus(_) | Write::PatchStatus(..));
        let now: Vec<&Write> =
            if is_held_up { flat(now).into_iter().filter(is_status).collect() } else { now.iter().collect() };
        let outcomes = join_all(now.into_iter().map(async |write| {
            let mut made = Made::default();
            let outcome = make(writer, write, &mut made).await;
            (write, made, outcome)
        }));
        for (write, own, outcome) in outcomes.await {
            if let (Write::Create(object), Err(error)) = (write, &outcome)
                && text(object, "/kind") == "Event"
            {
                tracing::debug!(%error, "an event wasn't written");
                continue;
            }
            // An object that is gone needs no more writes; its end is on its way to us.
            if matches!(&outcome, Err(error) if has_code(error, 404)) {
                rest = &[];
                continue;
            }
            // No failure to tell of: the workload is about to go too, and its namespace takes no events.
            let is_moot = outcome.as_ref().is_err_and(is_terminating);
            if !is_moot && !matches!(outcome, Ok(false)) {
                events.extend(tell::event(writer, write, &own, outcome.as_ref().err()));
            }
            made.created.extend(own.created);
            made.deleted.extend(own.deleted);
            made.failure = own.failure.or(made.failure);
            if let Err(error) = outcome {
                is_held_up |= !matches!(write, Write::Apart(_));
                if !is_moot {
                    made.fail(write, &error);
                }
                result = result.and(Err(error));
            }
        }
    }
    tell::tell(writer, events).await;
    (made, result)
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use http::{Response, StatusCode};
    use k8s_openapi::api::apps::v1::StatefulSet;
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
    use kube::client::Body;

    use super::*;

    /// An API that takes no events, lets nothing go that is called `kept`, and where every pod is there already.
    fn client(asked: &Arc<Mutex<Vec<String>>>) -> Client {
        let asked = asked.clone();
        let service = tower::service_fn(move |request: Request<Body>| {
            let path = request.uri().path().to_owned();
            let (code, reason) = match path.ends_with("/events") || path.ends_with("/kept") {
                true => (StatusCode::FORBIDDEN, "Forbidden"),
                false => (StatusCode::CONFLICT, "AlreadyExists"),
            };
            asked.lock().expect("a lock").push(path.rsplit('/').next().unwrap_or("").to_owned());
            let status = json!({"kind": "Status", "status": "Failure", "message": "no", "reason": reason, "code": code.as_u16()});
            let answer = Response::builder().status(code).body(Body::from(status.to_string().into_bytes()));
            async move { Ok::<_, std::convert::Infallible>(answer.expect("an answer")) }
        });
        Client::new(service, "default")
    }

    #[tokio::test]
    async fn a_collection_that_cannot_be_deleted_is_emptied_one_by_one() {
        let (deleted, mut heard) = tokio::sync::mpsc::channel(8);
        let service = tower::service_fn(move |request: Request<Body>| {
            let (code, answer) = match (request.method(), request.uri().path()) {
                (&Method::GET, _) => (200, json!({"items": [{"metadata": {"name": "dinghy"}}]})),
                (_, "/boats") => (405, json!({"kind": "Status", "status": "Failure", "code": 405})),
                (_, path) => (deleted.try_send(path.to_owned()).map_or(500, |()| 200), json!({})),
            };
            std::future::ready(Response::builder().status(code).body(Body::from(answer.to_string().into_bytes())))
        });
        delete_all(&Client::new(service, "default"), "/boats").await.expect("emptied");
        assert_eq!(heard.try_recv().expect("a deletion"), "/boats/dinghy");
    }

    #[tokio::test]
    async fn a_node_that_says_nothing_keeps_no_worker() {
        let silent = tower::service_fn(|_| std::future::pending::<Result<Response<Body>, http::Error>>());
        let client = Client::new(silent, "default");
        let asked = folder(&client, Method::PUT, "n", "v", Duration::from_millis(1)).await;
        assert!(matches!(asked, Err(ExecuteError::Folder(..))), "{asked:?}");
    }

    #[tokio::test]
    async fn events_hold_nothing_up_and_tell_only_of_what_was_done() {
        let asked = Arc::default();
        let metadata = ObjectMeta { name: Some("db".into()), ..ObjectMeta::default() };
        let writer = Writer {
            client: client(&asked),
            reign: Reign::without_end(),
            kinds: Kinds::default(),
            subject: Some(Subject::of::<StatefulSet>("statefulset-controller", &metadata)),
        };
        let object =
            |kind: &str| json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": "db-0", "namespace": "a"}});
        let pod = Target { api_version: "v1".into(), kind: "Pod".into(), namespace: "a".into(), name: "db-1".into() };
        let end = Write::Delete(pod, "uid".into(), Propagation::Background);
        let (_, result) = execute(&writer, &[Write::Create(object("Event")), Write::Create(object("Pod")), end]).await;
        assert!(result.is_ok(), "{result:?}");
        assert_eq!(*asked.lock().expect("a lock"), ["events", "pods", "db-1"]);
    }

    #[tokio::test]
    async fn a_pod_that_a_terminating_namespace_refuses_is_no_failure_to_tell_of() {
        for (cause, is_told) in [("NamespaceTerminating", false), ("FieldValueForbidden", true)] {
            let (asked, heard) = tokio::sync::mpsc::channel(8);
            let service = tower::service_fn(move |_: Request<Body>| {
                asked.try_send(()).expect("few requests");
                let status = json!({"kind": "Status", "code": 403, "details": {"causes": [{"reason": cause}]}});
                std::future::ready(Response::builder().status(403).body(Body::from(status.to_string().into_bytes())))
            });
            let metadata = ObjectMeta { name: Some("db".into()), ..ObjectMeta::default() };
            let writer = Writer {
                client: Client::new(service, "default"),
                reign: Reign::without_end(),
                kinds: Kinds::default(),
                subject: Some(Subject::of::<StatefulSet>("statefulset-controller", &metadata)),
            };
            let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "db-0", "namespace": "a"}});
            let (made, result) = execute(&writer, &[Write::Create(pod)]).await;
            assert!(result.is_err(), "it is tried again: the namespace may be a new one by then");
            assert_eq!((heard.len(), made.failure.is_some()), (1 + usize::from(is_told), is_told), "{cause}");
        }
    }

    #[tokio::test]
    async fn a_refusal_holds_up_its_own_group_alone() {
        let asked = Arc::default();
        let writer =
            Writer { client: client(&asked), reign: Reign::without_end(), kinds: Kinds::default(), subject: None };
        let end = |name: &str| {
            let target =
                Target { api_version: "v1".into(), kind: "Secret".into(), namespace: "a".into(), name: name.into() };
            Write::Delete(target, "uid".into(), Propagation::Background)
        };
        let done = Write::ConcludeStatus(
            json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p", "namespace": "a"}}),
        );
        let groups = [vec![end("kept"), end("behind"), done], vec![end("other")]];
        let (_, result) = execute(&writer, &controllers_core::write::apart(groups)).await;
        assert!(result.is_err_and(|error| has_code(&error, 403) && error.to_string() == "no"));
        assert_eq!(*asked.lock().expect("a lock"), ["kept", "other"]);
    }
}
