//! What the cluster consists of, as `kubectl get componentstatuses` asks: an API of old that people and monitors still use.
//!
//! Scheduler and controllers of this process run as long as it does. Those of others show by their leases.
//! Source: `pkg/registry/core/componentstatus`.

use std::sync::Arc;

use api::status::Status;
use apiserver_core::{meta, render};
use http::{Response, StatusCode};
use serde_json::{Value, json};

use crate::app::{App, unix_now};
use crate::http::{Body, Call, reply};
use crate::read;
use crate::router::{Target, view};
use crate::storage::StorageError;

/// Each component, with the lease that says so where it runs elsewhere.
const LED: [(&str, &str); 2] = [("scheduler", "kube-scheduler"), ("controller-manager", "kube-controller-manager")];
const STORE: &str = "etcd-0";

/// `GET` of all components, or of one.
pub(crate) async fn answer(app: &Arc<App>, call: &Call, target: &Target) -> Result<Response<Body>, Status> {
    let (view, resource) = (view(call, target, if target.name.is_some() { "get" } else { "list" })?, target.resource);
    let mut all = Vec::new();
    for (name, lease) in LED {
        let state = if app.config.scheduler.is_some() { Ok(()) } else { leads(app, lease).await };
        all.push(shown(name, state));
    }
    all.push(shown(STORE, app.storage.revision().await.map(drop).map_err(|error| error.to_string())));
    let tree = match &target.name {
        None => {
            let mut list = render::List::new(resource, view);
            all.into_iter().try_for_each(|one| list.push(one))?;
            return crate::list::whole(list, view, json!({}));
        }
        Some(name) => {
            let one = all.into_iter().find(|one| meta::name(one) == name);
            let mut one = one.ok_or_else(|| Status::not_found("", resource.singular, name))?;
            (one["kind"], one["apiVersion"]) = (resource.kind.into(), resource.api_version().into());
            render::shaped(resource, view, one)
        }
    };
    let rendered = render::encode(view.form.encoding, &tree)?;
    Ok(reply(StatusCode::OK, &rendered.content_type, rendered.body))
}

fn shown(name: &str, state: Result<(), String>) -> Value {
    let (status, message) = match state {
        Ok(()) => ("True", "ok".to_owned()),
        Err(why) => ("False", why),
    };
    json!({"metadata": {"name": name}, "conditions": [{"type": "Healthy", "status": status, "message": message}]})
}

/// Whether somebody holds the lease.
async fn leads(app: &App, name: &str) -> Result<(), String> {
    let lease = api::resources::find("coordination.k8s.io", "v1", "leases").ok_or("the schema has no leases")?;
    let found = app.storage.get(&Target::of(lease, "kube-system", name).key()).await;
    let found = found.map_err(|error: StorageError| error.to_string())?;
    let lease = match found {
        Some(found) => read::decode(lease, &found).map_err(|status| status.to_string())?,
        None => return Err(format!("nobody ever held the lease kube-system/{name}")),
    };
    let renewed = meta::text(&lease, "/spec/renewTime");
    let until = renewed.parse::<jiff::Timestamp>().map_or(0, jiff::Timestamp::as_second)
        + lease["spec"]["leaseDurationSeconds"].as_i64().unwrap_or(0);
    if until >= unix_now() { Ok(()) } else { Err(format!("the lease kube-system/{name} was last renewed {renewed}")) }
}
