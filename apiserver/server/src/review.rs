//! Reviews: questions about users that are answered and not stored, and tokens for service accounts.
//!
//! Source: `pkg/registry/{authorization,authentication}`, `pkg/registry/core/serviceaccount/storage/token.go`.

use std::sync::Arc;

use api::resources::{self, Resource};
use api::status::{Cause, Status};
use apiserver_core::admission::{self, Plugin};
use apiserver_core::authorization::{Attributes, node};
use apiserver_core::token::{self, Making, Wanted};
use apiserver_core::user::User;
use apiserver_core::{meta, storage_form};
use http::{Response, StatusCode};
use serde_json::{Value, json};

use crate::access;
use crate::app::{App, fresh_uid, moment, unix_now};
use crate::http::{Body, Call};
use crate::judges::judge_sent;
use crate::read::{self, answer_object, storage_status};
use crate::router::{Target, view};
use crate::write::receive;

/// Whether objects of the resource are questions.
pub(crate) fn is_review(resource: &Resource) -> bool {
    matches!(resource.group, "authentication.k8s.io" | "authorization.k8s.io")
}

/// `POST` of a review: the same object with a status.
pub(crate) async fn answer(app: &Arc<App>, call: &Call, target: &Target) -> Result<Response<Body>, Status> {
    let resource = target.resource;
    let mut review = receive(call, resource)?.object;
    let spec = review.get("spec").cloned().unwrap_or_default();
    review["status"] = match resource.name {
        "selfsubjectreviews" => json!({"userInfo": call.user.to_json()}),
        "tokenreviews" if meta::text(&spec, "/token").is_empty() => {
            return Err(Status::bad_request("token is required for TokenReview in authentication"));
        }
        "tokenreviews" => token_status(app, &spec).await,
        "selfsubjectrulesreviews" => rules_status(app, &call.user, &spec)?,
        "selfsubjectaccessreviews" => access_status(app, resource, &call.user, &spec).await?,
        "subjectaccessreviews" => access_status(app, resource, &subject(&spec), &spec).await?,
        "localsubjectaccessreviews" => {
            if meta::text(&spec, "/resourceAttributes/namespace") != target.namespace {
                return Err(Status::bad_request(format!(
                    "spec.resourceAttributes.namespace must match namespace: {}",
                    target.namespace
                )));
            }
            access_status(app, resource, &subject(&spec), &spec).await?
        }
        _ => return Err(Status::method_not_allowed(resource.group, resource.name, "create")),
    };
    if resource.name == "selfsubjectreviews" {
        meta::set(&mut review, "creationTimestamp", moment().now);
    }
    answer_object(resource, view(call)?, StatusCode::CREATED, review)
}

/// The user that a review is about, as its author describes him.
fn subject(spec: &Value) -> User {
    let groups = meta::items(spec, "/groups").iter().filter_map(Value::as_str).map(str::to_owned);
    User {
        name: meta::text(spec, "/user").to_owned(),
        uid: meta::text(spec, "/uid").to_owned(),
        groups: groups.collect(),
        extra: Default::default(),
    }
}

async fn access_status(app: &App, resource: &Resource, user: &User, spec: &Value) -> Result<Value, Status> {
    if user.name.is_empty() && user.groups.is_empty() {
        let why = "Invalid value: \"\": at least one of user or group must be specified";
        let cause = Cause::new("FieldValueInvalid", "spec.user", why);
        return Err(Status::invalid(resource.group, resource.kind, "", vec![cause]));
    }
    let Some(wanted) = Attributes::of_review(spec) else {
        let why = "Invalid value: exactly one of nonResourceAttributes or resourceAttributes must be specified";
        let cause = Cause::new("FieldValueInvalid", "spec.resourceAttributes", why);
        return Err(Status::invalid(resource.group, resource.kind, "", vec![cause]));
    };
    let (allowed, reason) = match access::judge_or_ask(app, user, &wanted).await {
        Ok(why) => (true, why),
        Err(why) => (false, why),
    };
    let mut status = json!({"allowed": allowed});
    if !reason.is_empty() {
        status["reason"] = reason.into();
    }
    Ok(status)
}

fn rules_status(app: &App, user: &User, spec: &Value) -> Result<Value, Status> {
    let namespace = meta::text(spec, "/namespace");
    if namespace.is_empty() {
        return Err(Status::bad_request("no namespace on request"));
    }
    let Some(access) = &app.access else {
        return Ok(json!({"incomplete": false, "nonResourceRules": [{"verbs": ["*"], "nonResourceURLs": ["*"]}],
            "resourceRules": [{"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]}]}));
    };
    let (paths, resources): (Vec<_>, Vec<_>) =
        access.rules_for(user, namespace).into_iter().partition(|rule| rule.is_of_paths());
    let shown = |rules: Vec<apiserver_core::authorization::rbac::Rule>| -> Value {
        rules.iter().map(|rule| rule.to_json()).collect()
    };
    let is_node = node::name_of(user).is_some();
    let mut status =
        json!({"resourceRules": shown(resources), "nonResourceRules": shown(paths), "incomplete": is_node});
    if is_node {
        status["evaluationError"] = "node authorizer does not support user rule resolution".into();
    }
    Ok(status)
}

async fn token_status(app: &App, spec: &Value) -> Value {
    let token = meta::text(spec, "/token");
    let audiences: Vec<String> =
        meta::items(spec, "/audiences").iter().filter_map(Value::as_str).map(str::to_owned).collect();
    match app.tokens.check(&app.storage, token, &audiences).await {
        Some((user, audiences)) => json!({"authenticated": true, "user": user.to_json(), "audiences": audiences}),
        None => json!({"authenticated": false, "user": {}, "error": "invalid bearer token"}),
    }
}

async fn find(app: &App, resource: &str, namespace: &str, name: &str) -> Result<Option<Value>, Status> {
    let Some(resource) = resources::find("", "v1", resource) else { return Ok(None) };
    let found = app.storage.get(&storage_form::key(resource, namespace, name)).await.map_err(storage_status)?;
    found.map(|found| read::decode(resource, &found)).transpose()
}

/// `POST …/serviceaccounts/NAME/token`: makes a token.
pub(crate) async fn make_token(app: &Arc<App>, call: &Call, target: &Target) -> Result<Response<Body>, Status> {
    let sub = target.sub.unwrap_or(target.resource);
    let Some(issuer) = &app.tokens.issuer else {
        return Err(Status::service_unavailable("this server was given no key to sign tokens with"));
    };
    let mut request = judge_sent(app, &call.user, target, "CREATE", false, receive(call, sub)?.object).await?;
    let wanted = Wanted::of(&request, &issuer.audiences)?;
    let account = find(app, "serviceaccounts", &target.namespace, target.name()).await?;
    let account = account.ok_or_else(|| target.not_found())?;
    let (mut object, mut runs_on) = (None, None);
    if let Some(bound) = &wanted.bound {
        let namespace = if bound.resource == "nodes" { "" } else { &target.namespace };
        let found = find(app, bound.resource, namespace, &bound.name).await?;
        let found = found.ok_or_else(|| Status::not_found("", bound.resource, &bound.name))?;
        let node = meta::text(&found, "/spec/nodeName");
        if bound.resource == "pods" && !node.is_empty() {
            runs_on = find(app, "nodes", "", node).await?;
        }
        object = Some(found);
    }
    if let Some(node) = node::name_of(&call.user).filter(|_| app.admits(Plugin::NodeRestriction)) {
        check_node(node, target, object.as_ref())?;
    }
    let now = unix_now();
    let id = fresh_uid();
    let making = Making { issuer: &issuer.url, own_audiences: &issuer.audiences, unix: now, id: &id };
    let claims = token::claims(&account, &wanted, object.as_ref(), runs_on.as_ref(), making)?;
    request["metadata"] =
        json!({"name": target.name(), "namespace": target.namespace, "creationTimestamp": moment().now});
    request["spec"]["audiences"] = json!(wanted.audiences);
    request["spec"]["expirationSeconds"] = wanted.seconds.into();
    let ends = api::time::format_seconds(now + wanted.seconds).unwrap_or_default();
    request["status"] = json!({"token": issuer.sign(&claims)?, "expirationTimestamp": ends});
    answer_object(sub, view(call)?, StatusCode::CREATED, request)
}

/// A node asks for tokens of its own pods alone.
fn check_node(node: &str, target: &Target, pod: Option<&Value>) -> Result<(), Status> {
    let refuse = |why: &str| Err(Status::forbidden("", "serviceaccounts", target.name(), why));
    match pod {
        None => refuse("node requested token not bound to a pod"),
        Some(pod) if admission::node_restriction::is_on(node, pod) => Ok(()),
        Some(_) => refuse("node requested token bound to a pod scheduled on a different node"),
    }
}
