//! `eviction`: a pod is deleted if its disruption budget allows it.

use std::sync::Arc;

use api::resources;
use api::status::Status;
use apiserver_core::eviction::{self, Way};
use apiserver_core::options::{DeleteOptions, ListOptions, Query};
use apiserver_core::{lifecycle, meta};
use http::{Response, StatusCode, header};
use serde_json::{Value, json};

use crate::admission::Admission;
use crate::app::{App, moment};
use crate::delete::remove;
use crate::http::{Body, Call, reply_outcome};
use crate::read::{self, storage_status};
use crate::router::Target;
use crate::write::{Terms, overwrite};
use crate::{admission, body, large};

/// Times that a pod may change while it is evicted, as in Kubernetes.
const TRIES_MAX: usize = 20;

/// `POST …/pods/NAME/eviction`.
pub(crate) async fn evict(app: &Arc<App>, call: &Call, target: &Target) -> Result<Response<Body>, Status> {
    let mut eviction = body::object(call, target)?;
    lifecycle::set_namespace(target.resource, &target.namespace, &mut eviction)?;
    if meta::name(&eviction) != target.name() {
        return Err(Status::bad_request("name in URL does not match name in Eviction object"));
    }
    // What was judged is done: of the query only `dryRun` counts.
    let eviction = Admission::of(app, call, target, "CREATE").sent(eviction).await?;
    let options = DeleteOptions::parse(&call.query, Some(&eviction["deleteOptions"]))?;
    // What is deleted is the pod itself.
    let pod = Target::of(target.resource, &target.namespace, target.name());
    for tries_left in (0..TRIES_MAX).rev() {
        match evict_once(app, call, &pod, &options).await {
            Ok(()) => break,
            Err(status) if status.code() == 409 && options.resource_version.is_none() && tries_left > 0 => {}
            Err(status) => return Err(status),
        }
    }
    let done = json!({"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success", "code": 201});
    Ok(reply_outcome(StatusCode::CREATED, &done, call.header(header::ACCEPT)))
}

/// The budgets that count a pod; two are too many already.
async fn budgets(app: &App, pod: &Value) -> Result<Vec<Value>, Status> {
    let Some(resource) = resources::find("policy", "v1", "poddisruptionbudgets") else { return Ok(Vec::new()) };
    let options = ListOptions::parse(&Query::default(), false)?;
    let listed = read::collect(app, &Target::of(resource, meta::namespace(pod), ""), &options).await?;
    let budgets = listed.iter().map(|found| read::decode(resource, found));
    budgets.filter(|budget| budget.as_ref().map_or(true, |budget| eviction::selects(budget, pod))).take(2).collect()
}

async fn evict_once(app: &Arc<App>, call: &Call, target: &Target, options: &DeleteOptions) -> Result<(), Status> {
    let found = app.storage.get(&target.key()).await.map_err(storage_status)?.ok_or_else(|| target.not_found())?;
    // Before a budget is charged: the writes that follow could else be refused their turn.
    large::meet_tree(&found.value).await?;
    let pod = read::decode(target.resource, &found)?;
    admission::check_delete(app, &call.user, target, &pod)?;
    lifecycle::check_preconditions(target.resource, options, &pod)?;
    let budgets = if eviction::may_serve(&pod) { budgets(app, &pod).await? } else { Vec::new() };
    let now = moment().now;
    let terms = Terms { dry_run: options.dry_run, ..Terms::default() };
    let is_counted = match eviction::way(&pod, &budgets)? {
        Way::Free => false,
        Way::Counted(budget) => {
            let resource = resources::find("policy", "v1", "poddisruptionbudgets").ok_or_else(|| target.not_found())?;
            let charged = Target::of(resource, &target.namespace, meta::name(budget));
            let charge = |budget: &Value| eviction::charge(budget, target.name(), &now);
            overwrite(app, &charged, terms, charge).await?;
            true
        }
    };
    // One that a budget lets go for what it is now goes only as it was seen. One that was counted goes as it is, or would be counted
    // again; so does one that no budget is about, however often its status is written. A version that the client names always holds.
    let may_begin = meta::text(&pod, "/status/phase") == "Pending" && !meta::is_deleting(&pod);
    let is_guarded = options.resource_version.is_some() || (!is_counted && (may_begin || !budgets.is_empty()));
    let mark = |current: &Value| {
        if is_counted && meta::uid(current) != meta::uid(&pod) {
            return Err(target.not_found());
        }
        let has_changed = meta::resource_version(current) != meta::resource_version(&pod);
        if meta::uid(current) != meta::uid(&pod) || (is_guarded && has_changed) {
            return Err(Status::conflict("", "pods", target.name(), "the pod has been modified"));
        }
        let mut marked = eviction::mark(current, &now);
        meta::unset(&mut marked, "resourceVersion");
        Ok(marked)
    };
    let marked = match overwrite(app, target, terms, mark).await {
        Err(status) if is_counted && status.code() == 404 => return Ok(()),
        marked => marked?,
    };
    let at = (is_guarded && !options.dry_run).then(|| marked.version());
    let uid = Some(meta::uid(&pod).to_owned());
    match remove(app, target, &DeleteOptions { uid, resource_version: at, ..options.clone() }).await {
        // The pod that was counted is gone, whoever came in its place.
        Err(status) if is_counted && !is_guarded && matches!(status.code(), 404 | 409) => Ok(()),
        removed => removed.map(drop),
    }
}
