//! Reviews: questions about users that are answered and not stored, and tokens for service accounts.
//!
//! Source: `pkg/registry/{authorization,authentication}`, `pkg/registry/core/serviceaccount/storage/token.go`.

use std::sync::Arc;

use api::resources::Resource;
use api::status::{Cause, Status, aggregate};
use apiserver_core::authorization::rbac::{Rights, Rule};
use apiserver_core::ownership::schema::Schema;
use apiserver_core::ownership::{Manager, Operation, created};
use apiserver_core::token::{self, Wanted};
use apiserver_core::user::User;
use apiserver_core::{legacy_token, lifecycle, meta};
use http::{Response, StatusCode};
use serde_json::{Value, json};

use crate::access::Listed;
use crate::admission::{Admission, restricted};
use crate::app::{App, fresh_uid, moment, unix_now};
use crate::http::{Body, Call};
use crate::read::{answer_object, storage_status};
use crate::router::{Target, view};
use crate::tokens;
use crate::{body, entitled, large, managed};

/// Of the rules that a review lists, as they lie in memory: about twenty thousand.
const RULES_BYTES_MAX: usize = 4 << 20;

/// Whether objects of the resource are questions.
pub(crate) fn is_review(resource: &Resource) -> bool {
    matches!(resource.group, "authentication.k8s.io" | "authorization.k8s.io")
}

/// `POST` of a review: the same object with a status.
pub(crate) async fn answer(app: &Arc<App>, call: &Call, target: &Target) -> Result<Response<Body>, Status> {
    let resource = target.resource;
    let mut review = body::object(call, target)?;
    if resource.namespaced {
        lifecycle::set_namespace(resource, &target.namespace, &mut review)?;
    }
    note_owner(call, target, &mut review)?;
    // A namespace that ends may still be asked about.
    let mut review = Admission::of(app, call, target, "CREATE").judged(review).await?;
    let spec = review.get("spec").cloned().unwrap_or_default();
    review["status"] = match resource.name {
        "selfsubjectreviews" => json!({"userInfo": call.user.to_json()}),
        "tokenreviews" if meta::text(&spec, "/token").is_empty() => {
            return Err(Status::bad_request("token is required for TokenReview in authentication"));
        }
        "tokenreviews" => token_status(app, &spec).await?,
        "selfsubjectrulesreviews" => rules_status(app, &call.user, &spec).await?,
        "selfsubjectaccessreviews" => access_status(app, resource, &call.user, &review).await?,
        _ => access_status(app, resource, &subject(&spec), &review).await?,
    };
    // These two are answered with a new object.
    match resource.name {
        "selfsubjectreviews" => review["metadata"] = json!({"creationTimestamp": moment().now}),
        "selfsubjectrulesreviews" => review["metadata"] = json!({}),
        _ => {}
    }
    answer_object(resource, view(call, target, "create")?, StatusCode::CREATED, review)
}

/// A question's fields are its author's, as those of anything that is created.
fn note_owner(call: &Call, target: &Target, question: &mut Value) -> Result<(), Status> {
    let resource = target.sub.unwrap_or(target.resource);
    let manager = managed::manager(call, target, Operation::Update)?;
    let manager = Manager { api_version: meta::text(question, "/apiVersion").to_owned(), ..manager };
    let owned = created::managed_fields(Schema::of_type(resource.ty), question, &manager, &moment().now);
    meta::metadata_mut(question).remove("managedFields");
    *question = managed::with_owners(question.take(), owned.as_deref());
    Ok(())
}

/// The user that a review is about, as its author describes him.
fn subject(spec: &Value) -> User {
    let groups = meta::items(spec, "/groups").iter().filter_map(Value::as_str).map(str::to_owned);
    User {
        name: meta::text(spec, "/user").to_owned(),
        uid: meta::text(spec, "/uid").to_owned(),
        groups: groups.collect(),
        extra: serde_json::from_value(spec["extra"].clone()).unwrap_or_default(),
        warning: None,
    }
}

async fn access_status(app: &App, resource: &Resource, user: &User, review: &Value) -> Result<Value, Status> {
    let wanted = apiserver_core::review::asked(resource, review)?;
    let (mut status, reason, error) = match app.access.judge(user, &wanted).await {
        Ok(reason) => (json!({"allowed": true}), reason, String::new()),
        Err(denial) => {
            let status =
                if denial.is_final { json!({"allowed": false, "denied": true}) } else { json!({"allowed": false}) };
            (status, denial.reason.clone(), denial.error())
        }
    };
    for (member, text) in [("reason", reason), ("evaluationError", error)] {
        if !text.is_empty() {
            status[member] = text.into();
        }
    }
    Ok(status)
}

async fn rules_status(app: &App, user: &User, spec: &Value) -> Result<Value, Status> {
    let namespace = meta::text(spec, "/namespace");
    if namespace.is_empty() {
        return Err(Status::bad_request("no namespace on request"));
    }
    let Listed { rights, is_everything, silent, missing_roles } = app.access.list(user, namespace);
    let mut bytes = 0;
    let fits = |rule: &&Rule| {
        bytes += rule.bytes();
        bytes <= RULES_BYTES_MAX
    };
    let rules = rights.iter().flat_map(Rights::rules).take_while(fits);
    let (paths, resources): (Vec<_>, Vec<_>) = rules.partition(|rule| rule.is_of_paths());
    large::meet(bytes).await?;
    let shown = |rules: Vec<&Rule>, everything: Value| -> Value {
        rules.into_iter().map(Rule::to_json).chain(is_everything.then_some(everything)).collect()
    };
    let silent = silent.iter().map(|who| format!("{who} authorizer does not support user rule resolution"));
    let too_many = (bytes > RULES_BYTES_MAX).then(|| "the user has more rules than are listed".to_owned());
    let mut silent: Vec<_> = silent.chain(too_many).collect();
    let mut status = json!({"incomplete": !silent.is_empty()});
    status["resourceRules"] = shown(resources, json!({"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"]}));
    status["nonResourceRules"] = shown(paths, json!({"verbs": ["*"], "nonResourceURLs": ["*"]}));
    silent.extend(missing_roles);
    if !silent.is_empty() {
        status["evaluationError"] = aggregate(&silent).into();
    }
    Ok(status)
}

async fn token_status(app: &Arc<App>, spec: &Value) -> Result<Value, Status> {
    let token = meta::text(spec, "/token");
    let audiences: Vec<String> =
        meta::items(spec, "/audiences").iter().filter_map(Value::as_str).map(str::to_owned).collect();
    Ok(match app.tokens.check(app, token, &audiences).await.map_err(storage_status)? {
        Some((user, audiences)) => json!({"authenticated": true, "user": user.to_json(), "audiences": audiences}),
        None => json!({"user": {}, "error": app.tokens.refusal(token, &audiences)}),
    })
}

async fn find(app: &App, resource: &str, namespace: &str, name: &str) -> Result<Option<Value>, Status> {
    tokens::look_up(&app.storage, resource, namespace, name).await.map_err(storage_status)
}

/// The object that a token is to be bound to, and, if that is a pod, its node.
async fn find_bound(app: &App, namespace: &str, wanted: &Wanted) -> Result<(Option<Value>, Option<Value>), Status> {
    let Some(bound) = &wanted.bound else { return Ok((None, None)) };
    let namespace = if bound.resource == "nodes" { "" } else { namespace };
    let found = find(app, bound.resource, namespace, &bound.name).await?;
    let found = found.ok_or_else(|| Status::not_found("", bound.resource, &bound.name))?;
    let node = meta::text(&found, "/spec/nodeName");
    let runs_on = if bound.resource == "pods" && !node.is_empty() { find(app, "nodes", "", node).await? } else { None };
    Ok((Some(found), runs_on))
}

/// `POST …/serviceaccounts/NAME/token`: makes a token.
pub(crate) async fn make_token(app: &Arc<App>, call: &Call, target: &Target) -> Result<Response<Body>, Status> {
    let sub = target.sub.unwrap_or(target.resource);
    let Some(issuer) = &app.tokens.issuer else {
        return Err(Status::service_unavailable("this server was given no key to sign tokens with"));
    };
    let mut request = body::object(call, target)?;
    token::default(&mut request);
    note_owner(call, target, &mut request)?;
    let admission = Admission::of(app, call, target, "CREATE");
    admission.check_sent(&request).await?;
    let mut request = admission.mutate_sent(request).await?;
    lifecycle::set_namespace(target.resource, &target.namespace, &mut request)?;
    if !["", target.name()].contains(&meta::name(&request)) {
        let why =
            format!("Invalid value: {:?}: must match the service account name if specified", meta::name(&request));
        return Err(Status::invalid(
            "authentication.k8s.io",
            sub.kind,
            target.name(),
            vec![Cause::worded("metadata.name", why)],
        ));
    }
    let mut wanted = Wanted::of(&request, &issuer.audiences)?;
    // A pod's start waits for this: what can be read together is.
    let account = find(app, "serviceaccounts", &target.namespace, target.name());
    let (account, bound) = tokio::join!(account, find_bound(app, &target.namespace, &wanted));
    let account = account?.ok_or_else(|| target.not_found())?;
    let (meant, found) = (meta::uid(&request), meta::uid(&account));
    if !["", found].contains(&meant) {
        let why =
            format!("the UID in the token request ({meant}) does not match the UID of the service account ({found})");
        return Err(Status::conflict("authentication.k8s.io", sub.kind, target.name(), &why));
    }
    let (object, runs_on) = bound?;
    if let Some(node) = restricted(app, &call.user) {
        entitled::token(app, (&call.user, node), target, &request, object.as_ref()).await?;
    }
    meta::set(&mut request, "name", target.name());
    meta::set(&mut request, "creationTimestamp", moment().now);
    meta::set(&mut request, "uid", meta::uid(&account));
    request["spec"]["audiences"] = json!(wanted.audiences);
    admission.validate_sent(&request).await?;
    // The controllers fill Secrets this way. Such a token has no end, and holds only as long as its Secret has it.
    let is_for_secret = wanted.bound.as_ref().is_some_and(|bound| bound.resource == "secrets")
        && call.user.name == "system:kube-controller-manager";
    if !is_for_secret {
        call.warn(wanted.shorten(issuer.seconds_max()));
    }
    let (now, id) = (unix_now(), fresh_uid());
    let mut claims = token::claims(&account, &wanted, object.as_ref(), runs_on.as_ref(), issuer.making(now, &id))?;
    if let Some(secret) = object.as_ref().filter(|_| is_for_secret) {
        claims = legacy_token::claims(&account, meta::name(secret), &id);
    }
    request["spec"]["expirationSeconds"] = wanted.seconds.into();
    // Requests that are made with it have the same among their user's extras (KEP-4193).
    let issued = ("authentication.kubernetes.io/issued-credential-id".to_owned(), format!("JTI={id}"));
    call.remarks.lock().annotations.extend([issued]);
    let ends = api::time::format_seconds(now + wanted.seconds).unwrap_or_default();
    request["status"] = json!({"token": issuer.sign(&claims)?, "expirationTimestamp": ends});
    answer_object(sub, view(call, target, "create")?, StatusCode::CREATED, request)
}
