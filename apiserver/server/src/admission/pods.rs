//! The plugins that look at pods, each with what it needs of the cluster.

use std::sync::Arc;
use std::time::Duration;

use api::status::Status;
use apiserver_core::admission::{
    Plugin, limit_ranger, priority, resize, runtime_class, service_account, tolerations, topology,
};
use apiserver_core::meta;
use apiserver_core::options::{ListOptions, Query};
use serde_json::Value;

use super::{fetch, find, limit_ranges, optional};
use crate::app::App;
use crate::read;
use crate::router::Target;

/// A namespace's default account is made by a controller: so often it is looked for, and with these pauses.
const ACCOUNT_TRIES: u32 = 20;
const ACCOUNT_PAUSE: Duration = Duration::from_millis(100);

/// Gives a new pod its limits, token, priority, tolerations, overhead and labels.
pub(super) async fn complete(app: &App, target: &Target, pod: &mut Value) -> Result<(), Status> {
    let namespace = &target.namespace;
    if app.admits(Plugin::LimitRanger) {
        limit_ranger::fill(pod, limit_ranges(app, namespace).iter().map(Arc::as_ref));
    }
    if app.admits(Plugin::ServiceAccount) && service_account::is_mirror(pod) {
        service_account::check(pod, &Value::Null)?;
    } else if app.admits(Plugin::ServiceAccount) {
        let account = account(app, namespace, pod).await?;
        service_account::admit(pod, &account, rand::random());
    }
    if app.admits(Plugin::Priority) {
        priority::admit(pod, app.known.read().all("priorityclasses", ""))?;
    }
    if app.admits(Plugin::DefaultTolerationSeconds) {
        tolerations::of_lost_nodes(&Value::Null, pod, app.config.tolerated_seconds);
    }
    if app.plugins.has_optional {
        Box::pin(optional::complete(app, target, &Value::Null, pod)).await?;
    }
    if app.admits(Plugin::RuntimeClass) {
        let name = meta::text(pod, "/spec/runtimeClassName");
        let class = find(app, "node.k8s.io", "runtimeclasses", "", name).await?;
        runtime_class::admit(pod, class.as_ref())?;
    }
    let node = meta::text(pod, "/spec/nodeName").to_owned();
    label(app, pod, &node);
    Ok(())
}

/// Gives the same to a new version of a pod, as far as that may change.
pub(super) async fn amend(app: &App, target: &Target, old: &Value, pod: &mut Value) -> Result<(), Status> {
    if target.subresource() == "resize" && app.admits(Plugin::LimitRanger) {
        limit_ranger::fill(pod, limit_ranges(app, &target.namespace).iter().map(Arc::as_ref));
    }
    if target.sub.is_none() && app.admits(Plugin::DefaultTolerationSeconds) {
        tolerations::of_lost_nodes(old, pod, app.config.tolerated_seconds);
    }
    if app.plugins.has_optional && matches!(target.subresource(), "" | "ephemeralcontainers") {
        target.default(pod);
        Box::pin(optional::complete(app, target, old, pod)).await?;
    }
    Ok(())
}

/// Gives a pod, or its binding, the labels that say where its node is. Nobody knows that of a node that isn't there.
pub(crate) fn label(app: &App, object: &mut Value, node: &str) {
    if !node.is_empty()
        && app.admits(Plugin::PodTopologyLabels)
        && let Some(labels) = app.known.read().get("nodes", "", node)
    {
        topology::label(object, labels);
    }
}

async fn account(app: &App, namespace: &str, pod: &Value) -> Result<Value, Status> {
    let name = service_account::account_of(pod);
    let tries = if name == "default" { ACCOUNT_TRIES } else { 1 };
    for turn in 0..tries {
        if turn > 0 {
            tokio::time::sleep(ACCOUNT_PAUSE).await;
        }
        if let Some(account) = find(app, "", "serviceaccounts", namespace, name).await? {
            return Ok(account);
        }
    }
    Err(service_account::without_account(pod, namespace))
}

/// Holds the Secrets that a pod names against its account. One that is gone allows nothing.
pub(super) async fn check_secrets(app: &App, namespace: &str, pod: &Value) -> Result<(), Status> {
    let known = app.known.read().get_shared("serviceaccounts", namespace, service_account::account_of(pod)).cloned();
    if let Some(known) = known {
        return service_account::check(pod, &known);
    }
    let account = if service_account::is_mirror(pod) { Value::Null } else { account(app, namespace, pod).await? };
    service_account::check(pod, &account)
}

/// In their second round judges may have undone what plugins gave a pod; and only now is it sure that no class fixes its overhead.
pub(super) async fn check_completed(app: &App, pod: &Value) -> Result<(), Status> {
    let lacks_account = meta::text(pod, "/spec/serviceAccountName").is_empty() && !service_account::is_mirror(pod);
    if lacks_account && app.admits(Plugin::ServiceAccount) {
        let why = format!("no service account specified for pod {}/{}", meta::namespace(pod), meta::name(pod));
        return Err(Status::forbidden("", "pods", meta::name(pod), &why));
    }
    if app.admits(Plugin::RuntimeClass) {
        let name = meta::text(pod, "/spec/runtimeClassName");
        runtime_class::check(pod, find(app, "node.k8s.io", "runtimeclasses", "", name).await?.as_ref())?;
    }
    Ok(())
}

pub(super) async fn check_resize(app: &App, old: &Value, new: &Value) -> Result<(), Status> {
    let name = meta::text(new, "/spec/nodeName");
    if name.is_empty() {
        return Ok(());
    }
    let node = fetch(app, "", "nodes", "", name).await?;
    if app.admits(Plugin::NodeDeclaredFeatureValidator) {
        resize::check_features(old, new, node.as_ref())?;
    }
    if app.admits(Plugin::PodResizeValidator) {
        resize::check_room(old, new, node.as_ref())?;
    }
    Ok(())
}

/// What is to be told of the pods that a namespace would no longer take. Kubernetes looks at as many.
pub(super) async fn survey(app: &App, namespace: &Value) -> Result<Vec<String>, Status> {
    let (pods, options) = (crate::binding::pods()?, ListOptions::parse(&Query::parse("limit=3000"), false)?);
    let survey = app.plugins.pod_security.survey(namespace);
    let offence = |pod| survey.offence(&read::decode(pods, &pod).ok()?);
    Ok(survey.warnings(read::pick(app, &Target::of(pods, meta::name(namespace), ""), &options, offence).await?))
}
