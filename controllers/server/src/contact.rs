//! For how long the API has answered without a break.
//!
//! Nodes can't renew their leases while it is away, so a node's silence counts only for that long. Controllers with rivals lose
//! their own lease then, and begin anew; a lone one outlasts the break, and would find all nodes dead after it.

use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Namespace;
use kube::{Api, Client};
use parking_lot::Mutex;
use tokio::time::Instant;

const ASK_EVERY: Duration = Duration::from_secs(5);
/// A longer time without an answer is a break. With a node's ten seconds between renewals it is well within its grace.
const GAP_MAX: Duration = Duration::from_secs(15);

/// The first and the last answer since the last break; clones share them.
#[derive(Clone)]
pub(crate) struct Contact(Arc<Mutex<(Instant, Instant)>>);

impl Contact {
    /// The API has just answered.
    pub(crate) fn new() -> Self {
        Self(Arc::new(Mutex::new((Instant::now(), Instant::now()))))
    }

    /// Asks for ever. Every read goes through the store's leader.
    pub(crate) async fn keep(self, client: Client) {
        let namespaces = Api::<Namespace>::all(client);
        loop {
            tokio::time::sleep(ASK_EVERY).await;
            if let Ok(Ok(_)) = tokio::time::timeout(GAP_MAX, namespaces.get_opt("default")).await {
                let (first, last) = &mut *self.0.lock();
                if std::mem::replace(last, Instant::now()).elapsed() > GAP_MAX {
                    *first = *last;
                }
            }
        }
    }

    pub(crate) fn unbroken_seconds(&self) -> i64 {
        let (first, last) = *self.0.lock();
        if last.elapsed() > GAP_MAX { 0 } else { i64::try_from(first.elapsed().as_secs()).unwrap_or(i64::MAX) }
    }
}
