//! The Endpoints of a Service go with it: nobody owns those that were made by hand.
//!
//! Problem. Kubernetes deletes them by a second write. If that isn't made, the next Service of the name leads to their addresses; if it is
//!          late, it takes that one's.
//! Idea.    The transaction that removes the Service deletes them too, if they are still as they were seen.
//! Source: the Service registry's `afterDelete`.

use api::resources::{self, Resource};
use api::status::Status;
use apiserver_core::admission::quota;
use apiserver_core::lifecycle::{self, Deletion};
use apiserver_core::options::DeleteOptions;
use apiserver_core::storage_form;
use serde_json::Value;

use crate::app::{App, moment};
use crate::read::{self, storage_status};
use crate::router::Target;
use crate::storage::{Seen, SideKey, StorageError, Together, Write};
use crate::write::encode;
use crate::{claims, large};

/// Those of a Service that is about to be removed.
pub(crate) struct Endpoints {
    resource: &'static Resource,
    seen: Seen,
    old: Value,
    /// What they become if finalizers keep them.
    marked: Option<Value>,
}

impl Endpoints {
    /// `None` for any other kind, and if there is nothing to do.
    pub(crate) async fn of(app: &App, ending: &Target) -> Result<Option<Box<Self>>, Status> {
        if claims::may_claim(ending.resource) { Box::pin(Self::read(app, ending)).await } else { Ok(None) }
    }

    async fn read(app: &App, service: &Target) -> Result<Option<Box<Self>>, Status> {
        let resource = resources::find("", "v1", "endpoints").ok_or_else(|| Status::internal("no endpoints"))?;
        let key = storage_form::key(resource, &service.namespace, service.name());
        let decoded = match app.storage.get(&key).await {
            Ok(None) => return Ok(None),
            Ok(Some(found)) => {
                large::meet_tree(&found.value).await?;
                read::decode(resource, &found).map(|old| (old, found.revision))
            }
            Err(away @ StorageError::Unavailable(_)) => return Err(storage_status(away)),
            Err(other) => Err(storage_status(other)),
        };
        let warn = |error: &Status| tracing::warn!(%error, key, "Endpoints that can't be read outlast their Service");
        let Ok((old, revision)) = decoded.inspect_err(warn) else { return Ok(None) };
        let marked = match lifecycle::decide_delete(resource, &DeleteOptions::default(), &moment(), &old)? {
            Deletion::Nothing => return Ok(None),
            Deletion::Remove => None,
            Deletion::Mark(marked) => Some(*marked),
        };
        Ok(Some(Box::new(Self { resource, seen: Seen { key, revision }, old, marked })))
    }

    /// What their deletion is to quotas.
    pub(crate) fn counted(&self) -> quota::Write<'_> {
        quota::Write::of(self.resource, Some(&self.old), self.marked.as_ref(), &[])
    }

    /// Makes their deletion a part of the Service's.
    pub(crate) fn join(&self, removal: &mut Write) {
        let key = self.seen.key.clone();
        if let Some(marked) = &self.marked {
            let value = encode(self.resource, marked);
            removal.together.push(Together { key, expected: self.seen.revision, value, is_refund: false });
        } else {
            removal.beside = [Some(self.seen.clone()), None];
            removal.release.push(SideKey { key, owner: String::new() });
        }
    }
}
