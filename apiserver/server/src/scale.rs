//! The `scale` subresource: a Scale is read from its workload, and written into it.

use std::sync::Arc;

use api::status::Status;
use apiserver_core::meta;
use apiserver_core::scale::{guard, patched, replicas_path, scale_of, with_scale};
use http::{Response, StatusCode};
use serde_json::{Value, json};

use crate::app::App;
use crate::body::{self, Patch, Said};
use crate::http::{Body, Call};
use crate::read::{answer_object, storage_status};
use crate::router::{Target, view};
use crate::write::modify_for;
use crate::{conversion, large, managed};

/// `GET`, `PUT` or `PATCH` of `…/scale`.
pub(crate) async fn answer(app: &Arc<App>, call: &Call, target: &Target, verb: &str) -> Result<Response<Body>, Status> {
    let (resource, view) = (target.resource, view(call, target, verb)?);
    let workload = match verb {
        "update" => {
            let mut scale = body::object(call, target)?;
            body::check_identity(target, &mut scale)?;
            modify_for(app, call, target, |old| with_scale(resource, old, &scale)).await?.object(resource)?
        }
        "patch" => patch(app, call, target).await?,
        _ => {
            let found = app.storage.get(&target.key()).await.map_err(storage_status)?;
            let found = found.ok_or_else(|| target.not_found())?;
            large::meet_tree(&found.value).await?;
            conversion::decode(app, target, &found).await?
        }
    };
    if meta::at(&workload, replicas_path(resource)).is_none() {
        return Err(Status::internal(format!(
            "the spec replicas field {:?} does not exist",
            replicas_path(resource).replace('/', ".")
        )));
    }
    let (sub, mut scale) = (target.sub.unwrap_or(resource), scale_of(resource, &workload));
    if let Some(ty) = sub.ty {
        api::defaults::apply(ty, &mut scale);
    }
    answer_object(sub, view, StatusCode::OK, scale)
}

async fn patch(app: &Arc<App>, call: &Call, target: &Target) -> Result<Value, Status> {
    let resource = target.resource;
    let Some(patch) = Patch::of(call, target)? else {
        let mut workload = json!({"apiVersion": resource.api_version(), "kind": resource.kind, "metadata": {}});
        let Said { object: scale, is_raw } = body::applied(call, target)?;
        guard(&mut workload, &scale);
        if meta::at(&scale, "/spec/replicas").is_some() {
            meta::set(&mut workload, "name", target.name());
            workload = with_scale(resource, &workload, &scale)?;
        }
        return managed::apply(app, call, target, Said { object: workload, is_raw }).await?.1.object(resource);
    };
    modify_for(app, call, target, |old| patched(resource, old, |scale| patch.onto(scale))).await?.object(resource)
}
