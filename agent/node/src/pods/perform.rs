//! Carrying out what was decided of a pod, with a look at what came of it.

use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::time::Instant;

use agent_core::runtime::{Action, ObservedPod, Outcome};
use futures::FutureExt as _;
use k8s_openapi::api::core::v1::Pod;
use tokio::sync::{Mutex, Semaphore, mpsc};

use super::Told;
use crate::actions::{Hands, Pulling, Turn};
use crate::cri::Cri;

/// Probes of one pod that run at once.
const PROBES_MAX: usize = 16;

/// What the actions of one pod share.
pub(super) struct Shared {
    /// What was seen of it last, and when that look began.
    last: Mutex<Option<(Instant, Arc<ObservedPod>)>>,
    probes: Semaphore,
    pub(super) pulling: Pulling,
}

impl Default for Shared {
    fn default() -> Self {
        Self { last: Mutex::default(), probes: Semaphore::new(PROBES_MAX), pulling: Pulling::default() }
    }
}

impl Shared {
    /// What the runtime has of the pod, seen after this was called. Actions that end while somebody looks share the next look:
    /// it shows every container of the pod, so one for each of a thousand would be a million.
    async fn look(&self, cri: &Cri, uid: &str) -> Option<(Instant, Arc<ObservedPod>)> {
        let called = Instant::now();
        let mut last = self.last.lock().await;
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
    (shared, permits): (Arc<Shared>, Arc<Semaphore>),
    pod: Arc<Pod>,
    observed: Arc<ObservedPod>,
    action: Action,
) {
    // How long these take is their pod's to say, so they hold nothing that others wait for. Its machine bounds its stops.
    let permits = match action {
        Action::Probe { .. } => Some(&shared.probes),
        Action::StopContainer { .. } | Action::PreStop { .. } => None,
        _ => Some(&*permits),
    };
    let mut turn = Turn::take(permits, &shared.pulling).await;
    let uid = pod.metadata.uid.clone().unwrap_or_default();
    let mut outcome = despite_panics(pin!(hands.perform(&pod, &observed, &action, &mut turn))).await;
    let changes = !matches!(action, Action::Probe { .. } | Action::PrepareVolumes | Action::EnsureImage { .. });
    let seen = if changes { shared.look(&hands.cri, &uid).await } else { None };
    // Taken for done, it would be planned again at once, a thousand times a second.
    if outcome == Outcome::Done && seen.as_ref().is_some_and(|(_, now)| now.awaits(&action)) {
        tracing::debug!(pod = pod.metadata.name, ?action, "the runtime has answered, but shows no change");
        outcome = Outcome::failed("NoEffect", "the runtime has answered, but shows no change");
    }
    // The owner only goes at shutdown.
    let _ = inbox.send(Told::Done { uid, action, outcome, seen }).await;
}

/// An action that panics has failed, and is tried again like any other: without an outcome its pod would wait for ever, even to end.
async fn despite_panics(action: impl Future<Output = Outcome>) -> Outcome {
    let outcome = AssertUnwindSafe(action).catch_unwind().await;
    outcome.unwrap_or_else(|_| Outcome::failed("InternalError", "a fault of the node's agent; its log says where"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_action_that_panics_has_failed() {
        assert_eq!(despite_panics(async { Outcome::Done }).await, Outcome::Done);
        assert!(matches!(despite_panics(async { panic!("a fault") }).await, Outcome::Failed { .. }));
    }
}
