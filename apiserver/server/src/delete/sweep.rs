//! The Endpoints of a Service go behind it: nobody owns those that were made by hand.
//!
//! Source: the Service registry's `afterDelete`.

use std::sync::Arc;

use api::resources;
use api::status::Status;
use apiserver_core::options::DeleteOptions;
use futures::future::BoxFuture;
use tokio::runtime::Handle;

use super::remove;
use crate::app::App;
use crate::held::Account;
use crate::read::storage_status;
use crate::router::Target;
use crate::{claims, large};

/// Made before a write that may end a Service.
///
/// Dropped unfinished, it goes on in a task: the store may have done what a client has hung up on.
pub(crate) struct Sweep {
    app: Arc<App>,
    /// None once it is done.
    service: Option<Target>,
    /// Whose turns the task takes.
    account: Option<Account>,
}

impl Sweep {
    /// None for other kinds.
    pub(crate) fn behind(app: &Arc<App>, target: &Target) -> Option<Box<Self>> {
        let sweep = || Self { app: app.clone(), service: Some(target.clone()), account: large::account() };
        claims::may_claim(target.resource).then(sweep).map(Box::new)
    }

    /// Does it now, whatever came of the write.
    pub(crate) fn finish(mut self: Box<Self>) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            if let Some(service) = &self.service {
                tell(service, remove_endpoints(&self.app, service).await);
            }
            self.service = None;
        })
    }
}

impl Drop for Sweep {
    fn drop(&mut self) {
        let (Some(service), Ok(runtime)) = (self.service.take(), Handle::try_current()) else { return };
        let (app, account) = (self.app.clone(), self.account.take());
        runtime.spawn(async move {
            let removal = remove_endpoints(&app, &service);
            let outcome = match &account {
                Some(account) => large::request(account, None, &[], removal).await,
                None => removal.await,
            };
            tell(&service, outcome);
        });
    }
}

fn tell(service: &Target, outcome: Result<(), Status>) {
    if let Err(error) = outcome {
        tracing::warn!(%error, key = service.key(), "deleting a Service's Endpoints");
    }
}

async fn remove_endpoints(app: &Arc<App>, service: &Target) -> Result<(), Status> {
    let Some(endpoints) = resources::find("", "v1", "endpoints") else { return Ok(()) };
    // The write may have failed. Or it was long ago, and its answer lost: then they are a successor's.
    if app.storage.get(&service.key()).await.map_err(storage_status)?.is_some() {
        return Ok(());
    }
    match remove(app, &Target::of(endpoints, &service.namespace, service.name()), &DeleteOptions::default()).await {
        Err(error) if error.code() != 404 => Err(error),
        _ => Ok(()),
    }
}
