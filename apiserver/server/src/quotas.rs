//! Quotas: written together with what they count (`apiserver_core::admission::quota`).

use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;

use api::resources::{self, Resource};
use api::status::Status;
use api::usage::is_extended;
use apiserver_core::admission::{Plugin, quota};
use apiserver_core::{meta, storage_form};
use serde_json::Value;
use tokio::sync::{Mutex, MutexGuard};

use crate::app::App;
use crate::delete::Endpoints;
use crate::read::{self, storage_status};
use crate::storage::{Stored, Together};
use crate::write::encode;

const TURNS: usize = 64;

/// Writers of one namespace take turns: all but the first would find another quota than they read.
pub(crate) struct Turns {
    turns: Vec<Mutex<()>>,
    hasher: RandomState,
}

impl Default for Turns {
    fn default() -> Self {
        Self { turns: (0..TURNS).map(|_| Mutex::default()).collect(), hasher: RandomState::new() }
    }
}

impl Turns {
    async fn of(&self, namespace: &str) -> MutexGuard<'_, ()> {
        // Two namespaces may share one: that costs time, not correctness.
        let turn = self.hasher.hash_one(namespace) as usize % self.turns.len();
        self.turns[turn].lock().await
    }
}

/// The quotas that are to be written with an object. Keep it until that is done.
#[derive(Default)]
pub(crate) struct Adjusted<'a> {
    pub(crate) writes: Vec<Together>,
    _turn: Option<MutexGuard<'a, ()>>,
}

/// What a write of an object does to its namespace's quotas, with the `endpoints` that it takes along.
pub(crate) async fn adjust<'a>(
    app: &'a App,
    resource: &'static Resource,
    old: Option<&Value>,
    new: Option<&Value>,
    endpoints: Option<&Endpoints>,
) -> Result<Adjusted<'a>, Status> {
    let Some(namespace) = old.or(new).map(meta::namespace).filter(|_| resource.namespaced) else {
        return Ok(Adjusted::default());
    };
    let known: Vec<Arc<Value>> = app.known.read().all_shared("resourcequotas", namespace).cloned().collect();
    if known.is_empty() || !app.admits(Plugin::ResourceQuota) {
        return Ok(Adjusted::default());
    }
    let has_devices = matches!((resource.group, resource.name), ("resource.k8s.io", "resourceclaims") | ("", "pods"))
        && known.iter().any(|quota| quota::bounded(quota).any(is_extended));
    let classes: Vec<Value> =
        if has_devices { app.known.read().all("deviceclasses", "").cloned().collect() } else { Vec::new() };
    let write = quota::Write::of(resource, old, new, &classes);
    let along = endpoints.map(Endpoints::counted);
    let adjust = |quota: &Value| -> Result<Option<Value>, Status> {
        let adjusted = write.adjust(quota)?;
        let Some(along) = &along else { return Ok(adjusted) };
        Ok(along.adjust(adjusted.as_ref().unwrap_or(quota))?.or(adjusted))
    };
    let is_own = |quota: &Value| {
        (resource.group, resource.name) == ("", "resourcequotas")
            && Some(meta::name(quota)) == old.or(new).map(meta::name)
    };
    // A quota isn't asked whether it may be deleted, and most writes take nothing.
    let concerned = |quota: &&Value| !is_own(quota) && !matches!(adjust(quota), Ok(None));
    let concerned: Vec<&Value> = known.iter().map(Arc::as_ref).filter(concerned).collect();
    if concerned.is_empty() {
        return Ok(Adjusted::default());
    }
    let turn = app.turns.of(namespace).await;
    let mut writes = Vec::with_capacity(concerned.len());
    for quota in concerned {
        writes.extend(adjust_one(app, namespace, meta::name(quota), adjust).await?);
    }
    Ok(Adjusted { writes, _turn: Some(turn) })
}

async fn adjust_one(
    app: &App,
    namespace: &str,
    name: &str,
    adjust: impl Fn(&Value) -> Result<Option<Value>, Status>,
) -> Result<Option<Together>, Status> {
    let quotas = resources::find("", "v1", "resourcequotas").ok_or_else(|| Status::internal("no resourcequotas"))?;
    let key = storage_form::key(quotas, namespace, name);
    let adjust = |found: &Stored| {
        let before = read::decode(quotas, found)?;
        Ok(adjust(&before)?.map(|after| {
            let [was, is] = [&before, &after].map(|quota| api::usage::amounts(quota, "/status/used"));
            let is_refund = is != was && is.iter().all(|(name, used)| Some(used) <= was.get(name));
            Together { key: key.clone(), expected: found.revision, value: encode(quotas, &after), is_refund }
        }))
    };
    // Nobody is refused by a guess.
    if let Some(Ok(adjusted)) = app.storage.guess(&key).as_ref().map(adjust) {
        return Ok(adjusted);
    }
    let found = app.storage.get_to_guess(&key).await.map_err(storage_status)?;
    found.as_ref().map_or(Ok(None), adjust)
}
