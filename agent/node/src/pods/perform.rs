//! Carrying out what was decided of a pod, with a look at what came of it.

use std::sync::Arc;
use std::time::Instant;

use agent_core::runtime::{Action, ObservedPod};
use k8s_openapi::api::core::v1::Pod;
use tokio::sync::{Mutex, Semaphore, mpsc};

use super::Told;
use crate::actions::Hands;
use crate::cri::Cri;

/// What was seen of a pod last, and when that look began; its actions share it.
#[derive(Default)]
pub(super) struct Looks(Mutex<Option<(Instant, Arc<ObservedPod>)>>);

impl Looks {
    /// What the runtime has of the pod, seen after this was called. Actions that end while somebody looks share the next look:
    /// it shows every container of the pod, so one for each of a thousand would be a million.
    async fn look(&self, cri: &Cri, uid: &str) -> Option<(Instant, Arc<ObservedPod>)> {
        let called = Instant::now();
        let mut last = self.0.lock().await;
        if last.as_ref().is_none_or(|(begun, _)| *begun < called) {
            let begun = Instant::now();
            *last = Box::pin(cri.observe_pod(uid)).await.ok().map(|pod| (begun, Arc::new(pod)));
        }
        last.clone()
    }
}

/// Carries out one action when the node hasn't too many, and tells the owner.
pub(super) async fn perform(
    hands: Arc<Hands>,
    inbox: mpsc::Sender<Told>,
    (looks, permits): (Arc<Looks>, Arc<Semaphore>),
    pod: Arc<Pod>,
    observed: Arc<ObservedPod>,
    action: Action,
) {
    // The semaphore is never closed.
    let Ok(_permit) = permits.acquire().await else { return };
    let uid = pod.metadata.uid.clone().unwrap_or_default();
    let outcome = hands.perform(&pod, &observed, &action).await;
    let changes = !matches!(action, Action::Probe { .. } | Action::PrepareVolumes | Action::EnsureImage { .. });
    let seen = if changes { looks.look(&hands.cri, &uid).await } else { None };
    // The owner only goes at shutdown.
    let _ = inbox.send(Told::Done { uid, action, outcome, seen }).await;
}
