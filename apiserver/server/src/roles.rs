//! The roles and bindings that every cluster has: made if missing, completed if something was taken from them.

use std::collections::HashMap;
use std::sync::Arc;

use api::resources;
use api::status::Status;
use apiserver_core::authorization::bootstrap;
use apiserver_core::{meta, storage_form};
use futures::stream::{self, TryStreamExt as _};
use serde_json::Value;

use crate::access::RBAC;
use crate::app::App;
use crate::read::{self, prefix_end, storage_status};
use crate::router::Target;
use crate::{create, write};

/// Objects written at once: the store takes them in one go.
const TOGETHER: usize = 64;

/// Brings the default roles and bindings up to date.
pub(crate) async fn ensure(app: &Arc<App>) -> Result<(), Status> {
    let mut there: HashMap<String, Value> = HashMap::new();
    for resource in ["clusterroles", "clusterrolebindings", "roles", "rolebindings"] {
        let Some(resource) = resources::find(RBAC, "v1", resource) else { continue };
        let prefix = storage_form::prefix(resource);
        let page = app.storage.list(&prefix, &prefix_end(&prefix), 0, 0).await.map_err(storage_status)?;
        for found in &page.items {
            there.insert(found.key.clone(), read::decode(resource, found)?);
        }
    }
    let work = bootstrap::objects().into_iter().filter_map(|wanted| {
        let resource = resources::by_kind(RBAC, "v1", meta::text(&wanted, "/kind"))?;
        let target = Target::of(resource, meta::namespace(&wanted), meta::name(&wanted));
        match there.get(&target.key()) {
            None => Some((target, wanted)),
            Some(found) if bootstrap::completed(found, &wanted).is_some() => Some((target, wanted)),
            Some(_) => None,
        }
    });
    stream::iter(work.map(Ok)).try_for_each_concurrent(TOGETHER, |(target, wanted)| bring(app, target, wanted)).await
}

async fn bring(app: &Arc<App>, target: Target, wanted: Value) -> Result<(), Status> {
    match create::by_server(app, &target, crate::bootstrap::SERVER, wanted.clone()).await {
        Err(status) if status.is_already_exists() => {}
        created => return created.map(drop),
    }
    let complete = |old: &Value| Ok(bootstrap::completed(old, &wanted).unwrap_or_else(|| old.clone()));
    // Unchecked, for no client may change a binding's role.
    write::overwrite(app, &target, write::Terms::default(), complete).await.map(drop)
}
