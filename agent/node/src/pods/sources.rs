//! What tells the owner: the API, of what is wanted, and the runtime, of what is.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use agent_core::admission;
use futures::StreamExt as _;
use k8s_cri::v1 as cri;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::runtime::watcher::{self, Event, watcher};
use kube::{Api, Client};
use tokio::sync::{Notify, mpsc};
use tokio_util::sync::CancellationToken;

use super::Told;
use super::arrivals::is_twin;
use crate::actions::Hands;
use crate::cri::Cri;

/// How often the runtime is asked for everything; what actions change is seen at once.
const OBSERVE_EVERY: Duration = Duration::from_secs(1);
/// A pod is taken on unless the API says otherwise within this.
const LABELS_WITHIN: Duration = Duration::from_secs(2);
/// However many containers end, it isn't asked again before this.
const OBSERVE_PAUSE: Duration = Duration::from_millis(100);

/// Rings whenever a container ends, if the runtime tells of that. Events may be lost, so they only say when to look (KEP-3386).
async fn listen(runtime: Cri, bell: Arc<Notify>) {
    loop {
        let heard = async {
            let mut events = runtime.runtime().get_container_events(cri::GetEventsRequest {}).await?.into_inner();
            while let Some(event) = events.message().await? {
                if event.container_event_type() == cri::ContainerEventType::ContainerStoppedEvent {
                    bell.notify_one();
                }
            }
            Ok::<_, tonic::Status>(())
        };
        match heard.await {
            Err(status) if status.code() != tonic::Code::Unimplemented => tokio::time::sleep(OBSERVE_EVERY).await,
            // CRI-O ends the stream at once if its events are switched off.
            _ => return tracing::debug!("the runtime tells no events"),
        }
    }
}

/// Tells what the runtime has, again and again, and from the first time on what the API wants.
pub(super) async fn observe(hands: Arc<Hands>, inbox: mpsc::Sender<Told>, shutdown: CancellationToken) {
    let bell = Arc::new(Notify::new());
    tokio::spawn(shutdown.clone().run_until_cancelled_owned(listen(hands.cri.patient(), bell.clone())));
    let mut api = Some(watch(hands.client.clone(), hands.node.name.clone(), inbox.clone(), shutdown.clone()));
    loop {
        let at = Instant::now();
        match hands.cri.observe_all().await {
            Ok(found) => {
                if inbox.send(Told::Observed(at, found)).await.is_err() {
                    return;
                }
                // O4.
                api.take().map(tokio::spawn);
            }
            Err(error) => tracing::warn!(error = &error as &dyn std::error::Error, "can't see what runs"),
        }
        tokio::select! {
            () = shutdown.cancelled() => return,
            () = tokio::time::sleep(OBSERVE_EVERY) => {}
            () = bell.notified() => {
                hands.cri.evented_looks.fetch_add(1, Ordering::Relaxed);
                tokio::time::sleep_until((at + OBSERVE_PAUSE).into()).await;
            }
        }
    }
}

async fn watch(client: Client, node: String, inbox: mpsc::Sender<Told>, shutdown: CancellationToken) {
    let config = watcher::Config::default().fields(&format!("spec.nodeName={node}"));
    let mut stream = watcher(Api::<Pod>::all(client.clone()), config).boxed();
    // Of a list: all UIDs, and the pods that no agent has begun with (O4).
    let (mut listed, mut newcomers) = (BTreeSet::new(), Vec::new());
    loop {
        let event = tokio::select! {
            () = shutdown.cancelled() => return,
            event = stream.next() => event,
        };
        let told = match event {
            None => return,
            Some(Ok(Event::Init)) => {
                (listed, newcomers) = (BTreeSet::new(), Vec::new());
                continue;
            }
            Some(Ok(Event::InitApply(pod))) => {
                listed.extend(pod.metadata.uid.clone().filter(|_| !is_twin(&pod)));
                if pod.status.as_ref().is_none_or(|status| status.start_time.is_none()) {
                    newcomers.push(pod);
                    continue;
                }
                wanted(&client, &node, pod).await
            }
            Some(Ok(Event::InitDone)) => {
                newcomers.sort_by_key(|pod| pod.metadata.creation_timestamp.clone());
                for pod in std::mem::take(&mut newcomers) {
                    // The owner only goes at shutdown.
                    let _ = inbox.send(wanted(&client, &node, pod).await).await;
                }
                Told::Listed(std::mem::take(&mut listed))
            }
            Some(Ok(Event::Apply(pod))) => wanted(&client, &node, pod).await,
            Some(Ok(Event::Delete(pod))) => Told::Deleted(Box::new(pod)),
            Some(Err(error)) => {
                // The stream itself goes on, with a pause of its own.
                tracing::debug!(%error, "the watch of pods was interrupted");
                tokio::time::sleep(Duration::from_millis(200)).await;
                continue;
            }
        };
        if inbox.send(told).await.is_err() {
            return;
        }
    }
}

/// A pod that no scheduler has sent is held against the node's labels and taints as they are now: a copy might be older than the pod.
async fn wanted(client: &Client, node: &str, pod: Pod) -> Told {
    let is_unscheduled =
        pod.status.as_ref().is_none_or(|status| status.conditions.is_none() && status.start_time.is_none());
    let misplaced = async {
        let spec = pod.spec.as_ref().filter(|_| is_unscheduled)?;
        let found = tokio::time::timeout(LABELS_WITHIN, Api::<Node>::all(client.clone()).get(node)).await.ok()?.ok()?;
        let taints = found.spec.and_then(|spec| spec.taints).unwrap_or_default();
        admission::selects(spec, &found.metadata).and_then(|()| admission::tolerates(spec, &taints)).err()
    }
    .await;
    Told::Wanted(Box::new(pod), misplaced)
}
