//! Bindings: pods that are given their nodes, one by one or many together.
//!
//! Problem. A busy scheduler's bindings come one request each, and with the request's way through TLS and HTTP a binding
//!          costs twice what it does without.
//! Idea.    `POST …/namespaces/NS/bindings`, which takes one binding in Kubernetes, takes a `List` of them here as well. They
//!          go to the store side by side, each with its own guards, and each is answered as if it had come alone.

use std::sync::Arc;

use api::decode::{self, Validation};
use api::resources::{self, Resource};
use api::status::Status;
use apiserver_core::authorization::Attributes;
use apiserver_core::{fence, kinds, meta};
use futures::future::join_all;
use http::{Response, StatusCode, header};
use serde_json::{Value, json};

use crate::admission::Admission;
use crate::app::{App, moment};
use crate::http::{Body, Call, reply, reply_outcome};
use crate::managed::Owners;
use crate::router::{Target, unknown_path};
use crate::write::{Terms, overwrite};
use crate::{access, admission, body};

/// Bindings of one request.
const TOGETHER_MAX: usize = 256;

/// `POST …/pods/NAME/binding`: gives a pod a node.
pub(crate) async fn bind(app: &Arc<App>, call: &Call, target: &Target) -> Result<Response<Body>, Status> {
    let binding = body::object(call, target)?;
    if meta::name(&binding) != target.name() {
        return Err(Status::bad_request("name in URL does not match name in Binding object"));
    }
    let made = carry_out(app, call, target, binding, call.options()?.dry_run).await?;
    Ok(reply_outcome(StatusCode::CREATED, &made, call.header(header::ACCEPT)))
}

/// `POST …/namespaces/NS/bindings`: the same for the pod that the binding names, or for each of a list.
pub(crate) async fn bind_named(app: &Arc<App>, call: &Call, target: &Target) -> Result<Response<Body>, Status> {
    let dry_run = call.options()?.dry_run;
    let Some(mut bindings) = list(call) else {
        let binding = body::object(call, target)?;
        let made = carry_out(app, call, target, binding, dry_run).await?;
        return Ok(reply_outcome(StatusCode::CREATED, &made, call.header(header::ACCEPT)));
    };
    call.understood();
    if bindings.len() > TOGETHER_MAX {
        return Err(Status::request_entity_too_large(format!("{TOGETHER_MAX} bindings are taken at once")));
    }
    // They stand for what kube-scheduler sends one by one, and that is what webhooks are written for. So it takes the right to that:
    // else a list would be a way around those who judge `bindings`.
    let (namespace, resource, subresource) = (target.namespace.as_str(), "pods", "binding");
    let singly = Attributes { verb: "create", namespace, resource, subresource, ..Attributes::default() };
    access::demand(app, &call.user, &singly).await?;
    let sub = resources::find_subresource("", "v1", "pods", "binding");
    let judged_as = Target { sub, ..Target::of(pods()?, &target.namespace, "") };
    let outcomes = bindings.iter_mut().map(async |binding| {
        let made = match check(target.resource, binding) {
            Ok(()) => carry_out(app, call, &judged_as, binding.take(), dry_run).await,
            Err(status) => Err(status),
        };
        made.unwrap_or_else(|status| status.to_json())
    });
    let items = join_all(outcomes).await;
    let mut answer = json!({"kind": "List", "apiVersion": "v1", "metadata": {}});
    answer["items"] = items.into();
    Ok(reply(StatusCode::OK, "application/json", answer.to_string()))
}

/// The bindings of a list; `None` if the body is something else.
fn list(call: &Call) -> Option<Vec<Value>> {
    let mut body = api::decode::value(&call.body).ok()?;
    let is_list = meta::text(&body, "/kind") == "List";
    match body.get_mut("items").map(Value::take) {
        Some(Value::Array(items)) if is_list => Some(items),
        _ => None,
    }
}

/// Whether one of a list is a binding at all.
fn check(resource: &Resource, binding: &mut Value) -> Result<(), Status> {
    body::check_kind(resource, binding)?;
    let Some(ty) = resource.ty else { return Ok(()) };
    let checked = decode::check(ty, binding, Validation::Ignore);
    checked.map(drop).map_err(|error| Status::bad_request(format!("a binding can't be read: {error}")))
}

/// The pod that a binding names.
fn pod_of(target: &Target, binding: &Value) -> Result<Target, Status> {
    let (name, namespace) = (meta::name(binding), meta::namespace(binding));
    if name.is_empty() {
        return Err(Status::bad_request("metadata.name: Required value"));
    }
    if !namespace.is_empty() && namespace != target.namespace {
        return Err(Status::bad_request(format!(
            "the namespace of the binding ({namespace}) does not match the namespace on the URL ({})",
            target.namespace
        )));
    }
    Ok(Target::of(pods()?, &target.namespace, name))
}

pub(crate) fn pods() -> Result<&'static Resource, Status> {
    resources::find("", "v1", "pods").ok_or_else(unknown_path)
}

async fn carry_out(
    app: &Arc<App>,
    call: &Call,
    target: &Target,
    mut binding: Value,
    dry_run: bool,
) -> Result<Value, Status> {
    let pod = &pod_of(target, &binding)?;
    if meta::text(&binding, "/target/kind") == "Node" {
        let node = meta::text(&binding, "/target/name").to_owned();
        admission::label(app, &mut binding, &node);
    }
    let binding = &Admission::of(app, call, target, "CREATE").sent(binding).await?;
    let now = moment().now;
    let known = fence::known(binding)?;
    let change = |pod: &Value| kinds::bind(pod, binding, &now);
    let terms = Terms { dry_run, known, owners: Owners::Kept, ..Terms::default() };
    let bound = overwrite(app, pod, terms, change).await?;
    // Whoever tells what he knows learns that this is known as well.
    let metadata = if dry_run || known.is_none() { json!({}) } else { json!({"resourceVersion": bound.version()}) };
    Ok(json!({"kind": "Status", "apiVersion": "v1", "metadata": metadata, "status": "Success", "code": 201}))
}
