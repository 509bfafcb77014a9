//! The audit log's events for somebody outside, as `EventList`s, in their order.
//!
//! No request waits for him. A batch that he can't take now is sent again, so he may get one twice; what finds no room meanwhile, or is
//! given up, is counted in the server's log.
//! Source: apiserver `plugin/pkg/audit/{webhook,buffered}`.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_util::sync::CancellationToken;

use super::{Queue, Waiting};
use crate::config::{AuditWebhook, ConfigError};
use crate::remote::{ANSWER_MAX, Endpoint, Failure};

/// Of the events that wait for him, and that are on their way.
const WAITING_BYTES_MAX: u32 = 32 << 20;
/// A batch that has so many takes no further event. Falco takes 12 MB.
const BATCH_BYTES: usize = 4 << 20;
/// Before each further try of a batch: five minutes in all, beside what the tries take.
const PAUSES_SECONDS: [u64; 14] = [1, 2, 4, 8, 15, 30, 30, 30, 30, 30, 30, 30, 30, 30];
/// How long the server's end waits for him.
const CLOSING_MAX: Duration = Duration::from_secs(5);

/// The way to him. What sends ends with the last clone.
#[derive(Clone)]
pub(super) struct Outbox {
    queue: Queue,
    /// Events that found no room since the log last told of that.
    unqueued: Arc<AtomicU64>,
    /// The server ends: no batch waits for more.
    closing: CancellationToken,
}

impl Outbox {
    pub(super) async fn open(settings: &AuditWebhook) -> Result<Self, ConfigError> {
        let endpoint = Endpoint::new("audit webhook", &settings.kubeconfig).await?;
        let (queue, mut waiting) = Queue::new(WAITING_BYTES_MAX);
        let outbox = Self { queue, unqueued: Arc::default(), closing: CancellationToken::new() };
        let (settings, unqueued, closing) = (settings.clone(), outbox.unqueued.clone(), outbox.closing.clone());
        tokio::spawn(async move {
            while let Some(batch) = gather(&mut waiting, &settings, &closing).await {
                deliver(&endpoint, &batch).await;
                if let events @ 1.. = unqueued.swap(0, Ordering::Relaxed) {
                    tracing::error!(events, "the audit webhook is too far behind: events are lost to him");
                }
            }
        });
        Ok(outbox)
    }

    pub(super) fn offer(&self, event: &str) {
        if self.queue.try_send(event.to_owned()).is_err() {
            self.unqueued.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Sends what waits, once all is `offered`.
    pub(super) async fn close(&self, offered: impl Future<Output = ()>) {
        let sent = async {
            offered.await;
            self.closing.cancel();
            self.queue.drained().await;
        };
        if timeout(CLOSING_MAX, sent).await.is_err() {
            tracing::error!("the server ends before the audit webhook has taken all events: they are lost to him");
        }
    }
}

/// The next batch; `None` once nobody sends any more.
async fn gather(
    waiting: &mut mpsc::UnboundedReceiver<Waiting>,
    settings: &AuditWebhook,
    closing: &CancellationToken,
) -> Option<Vec<Waiting>> {
    let first = waiting.recv().await?;
    let (due, mut bytes, mut batch) = (Instant::now() + settings.wait_max, first.0.len(), vec![first]);
    while batch.len() < settings.batch_max.get() && bytes < BATCH_BYTES {
        let next = tokio::select! {
            biased;
            next = timeout_at(due, waiting.recv()) => next.ok().flatten(),
            () = closing.cancelled() => None,
        };
        let Some(next) = next else { break };
        bytes += next.0.len();
        batch.push(next);
    }
    Some(batch)
}

/// One that he refuses for what is in it goes in halves: else who pads his own request, or has it say what he can't read, would take
/// others' events out of the log with it.
async fn deliver(endpoint: &Endpoint, batch: &[Waiting]) {
    let (mut parts, mut events, mut last_why) = (vec![batch], 0, None);
    while let Some(part) = parts.pop() {
        match send(endpoint, part).await {
            Ok(()) => {}
            Err(Failure { code, .. }) if is_of_content(code) && part.len() > 1 => {
                let (earlier, later) = part.split_at(part.len() / 2);
                parts.extend([later, earlier]);
            }
            Err(Failure { why, .. }) => (events, last_why) = (events + part.len(), Some(why)),
        }
    }
    if let Some(why) = last_why {
        tracing::error!(why, events, "the audit webhook hasn't taken events: they are lost to him");
    }
}

/// Whether a refusal may be for one event of a batch.
fn is_of_content(code: Option<u16>) -> bool {
    matches!(code, Some(400 | 413 | 422))
}

async fn send(endpoint: &Endpoint, batch: &[Waiting]) -> Result<(), Failure> {
    let items = batch.iter().map(|(event, _)| event.as_str()).collect::<Vec<_>>().join(",");
    let list = format!(r#"{{"kind":"EventList","apiVersion":"audit.k8s.io/v1","metadata":{{}},"items":[{items}]}}"#);
    drop(items);
    let mut pauses = PAUSES_SECONDS.into_iter().map(Duration::from_secs);
    loop {
        let late = |_| Err(Failure { why: format!("no answer within {ANSWER_MAX:?}"), code: None });
        let Err(Failure { why, code }) = timeout(ANSWER_MAX, endpoint.post(&list)).await.unwrap_or_else(late) else {
            return Ok(());
        };
        // What he has against the batch itself he would have again.
        let Some(pause) = pauses.next().filter(|_| !is_of_content(code) && code != Some(415)) else {
            return Err(Failure { why, code });
        };
        tracing::warn!(why, "the audit webhook takes no events just now");
        sleep(pause).await;
    }
}
