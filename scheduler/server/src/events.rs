//! Events: what the scheduler tells people, as `core/v1` Event objects.
//!
//! Pure but for the sending: what to write is decided by [`Recorder`], a bounded memory of what was said.
//! The same words about the same pod count up one event.
//!
//! Nobody waits for events, but people do for pods: as long as these are being bound, few events are written.
//!
//! Source: client-go `tools/record/events_cache.go`.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use http::{Method, StatusCode};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Client;
use serde_json::{Value, json};
use tokio::sync::{mpsc, watch};
use tokio_util::sync::CancellationToken;

use crate::write::{JSON, STRATEGIC, WriteError, now, send};

/// Events that wait to be written; further ones are dropped: they are for people, and nobody reads ten thousand.
pub(crate) const WAITING_MAX: usize = 10_000;
/// The longest that an event waits for bindings.
const PATIENCE: Duration = Duration::from_millis(10);
/// Words that are remembered, to count up their event.
const REMEMBERED_MAX: usize = 4096;
/// Bytes of an event's message, as the API allows.
const MESSAGE_MAX: usize = 1024;

/// The pod that an event is about.
#[derive(Debug, Clone, Default)]
pub(crate) struct Involved {
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) uid: String,
    pub(crate) resource_version: Option<String>,
}

impl From<&ObjectMeta> for Involved {
    fn from(pod: &ObjectMeta) -> Self {
        let text = |text: &Option<String>| text.clone().unwrap_or_default();
        Self {
            namespace: text(&pod.namespace),
            name: text(&pod.name),
            uid: text(&pod.uid),
            resource_version: pod.resource_version.clone(),
        }
    }
}

/// Something to tell people.
#[derive(Debug, Clone)]
pub(crate) struct Event {
    pub(crate) pod: Involved,
    /// Who says it: the name of a scheduler.
    pub(crate) scheduler: String,
    /// `Normal` or `Warning`.
    pub(crate) kind: &'static str,
    pub(crate) reason: &'static str,
    pub(crate) message: Message,
}

/// As much of some words as an event takes. They may quote a megabyte of a pod, and thousands wait or are remembered.
#[derive(Debug, Clone)]
pub(crate) struct Message(String);

impl Message {
    pub(crate) fn of(words: &str) -> Self {
        Self(words[..words.floor_char_boundary(MESSAGE_MAX)].to_owned())
    }
}

type Key = (String, &'static str, String);

#[derive(Debug, Clone, PartialEq, Eq)]
struct Said {
    name: String,
    count: u64,
}

/// What to write of an event.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Writing {
    Create { body: Value },
    CountUp { name: String, body: Value },
}

/// What was said, the oldest first.
#[derive(Debug, Default)]
struct Recorder {
    said: HashMap<Key, Said>,
    order: VecDeque<Key>,
    names: u64,
}

fn key(event: &Event) -> Key {
    (event.pod.uid.clone(), event.reason, event.message.0.clone())
}

impl Recorder {
    /// What to write; `stamp` makes names differ from those of other runs.
    fn record(&mut self, event: &Event, now: &str, stamp: i128) -> Writing {
        let key = key(event);
        if let Some(said) = self.said.get_mut(&key) {
            said.count += 1;
            let body = json!({"count": said.count, "lastTimestamp": now, "message": event.message.0});
            return Writing::CountUp { name: said.name.clone(), body };
        }
        self.names += 1;
        let pod = &event.pod;
        let name = format!("{}.{stamp:x}{:x}", pod.name, self.names % 0x1000);
        if self.order.len() >= REMEMBERED_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.said.remove(&oldest);
        }
        self.order.push_back(key.clone());
        self.said.insert(key, Said { name: name.clone(), count: 1 });
        Writing::Create {
            body: json!({
                "apiVersion": "v1", "kind": "Event",
                "metadata": {"name": name, "namespace": pod.namespace},
                "involvedObject": {"apiVersion": "v1", "kind": "Pod", "namespace": pod.namespace, "name": pod.name,
                    "uid": pod.uid, "resourceVersion": pod.resource_version},
                "type": event.kind, "reason": event.reason, "message": event.message.0,
                "source": {"component": event.scheduler}, "reportingComponent": event.scheduler, "reportingInstance": "",
                "firstTimestamp": now, "lastTimestamp": now, "count": 1,
            }),
        }
    }

    /// An event that was said isn't there any more.
    fn forget(&mut self, event: &Event) {
        let key = key(event);
        self.said.remove(&key);
        self.order.retain(|other| *other != key);
    }
}

/// Writes events, one after the other, until nobody sends any more or shutdown; slowly while something `binds`.
pub(crate) async fn run(
    client: Client,
    mut waiting: mpsc::Receiver<Event>,
    mut binds: watch::Receiver<bool>,
    shutdown: CancellationToken,
) {
    let mut recorder = Recorder::default();
    loop {
        let event = tokio::select! {
            () = shutdown.cancelled() => return,
            event = waiting.recv() => event,
        };
        let Some(event) = event else { return };
        // Whether they came to an end or it was patient enough makes no difference.
        let _ = tokio::time::timeout(PATIENCE, binds.wait_for(|binds| !binds)).await;
        let mut result = write(&client, &mut recorder, &event).await;
        if matches!(&result, Err(error) if error.is(StatusCode::NOT_FOUND)) {
            // The event has expired, so it begins anew; or the namespace is gone, and this fails too.
            recorder.forget(&event);
            result = write(&client, &mut recorder, &event).await;
        }
        if let Err(error) = result {
            recorder.forget(&event);
            tracing::debug!(%error, reason = event.reason, "an event wasn't written");
        }
    }
}

async fn write(client: &Client, recorder: &mut Recorder, event: &Event) -> Result<(), WriteError> {
    let stamp = jiff::Timestamp::now().as_nanosecond();
    let collection = format!("/api/v1/namespaces/{}/events", event.pod.namespace);
    match recorder.record(event, &now(), stamp) {
        Writing::Create { body } => send(client, Method::POST, &collection, JSON, &body).await?,
        Writing::CountUp { name, body } => {
            send(client, Method::PATCH, &format!("{collection}/{name}"), STRATEGIC, &body).await?
        }
    };
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU32, Ordering};
    use std::time::Instant;

    use http::{Request, Response};
    use kube::client::Body;

    use super::*;

    fn event(uid: &str, message: &str) -> Event {
        Event {
            pod: Involved { namespace: "ns".into(), name: "p".into(), uid: uid.into(), ..Involved::default() },
            scheduler: "s".to_owned(),
            kind: "Warning",
            reason: "FailedScheduling",
            message: Message::of(message),
        }
    }

    #[test]
    fn the_same_words_count_up() {
        let mut recorder = Recorder::default();
        let mut record = |event: &Event| match recorder.record(event, "now", 0xab) {
            Writing::Create { body } => format!("create {} {}", body["metadata"]["name"], body["count"]),
            Writing::CountUp { name, body } => format!("{name} {}", body["count"]),
        };
        let out =
            [record(&event("u", "a")), record(&event("u", "a")), record(&event("u", "b")), record(&event("v", "a"))];
        assert_eq!(out, ["create \"p.ab1\" 1", "p.ab1 2", "create \"p.ab2\" 1", "create \"p.ab3\" 1"]);
    }

    #[test]
    fn the_memory_is_bounded_and_forgets() {
        let mut recorder = Recorder::default();
        for n in 0..2 * REMEMBERED_MAX {
            recorder.record(&event(&n.to_string(), "a"), "now", 1);
        }
        assert_eq!((recorder.said.len(), recorder.order.len()), (REMEMBERED_MAX, REMEMBERED_MAX));
        let last = event(&(2 * REMEMBERED_MAX - 1).to_string(), "a");
        recorder.forget(&last);
        assert!(matches!(recorder.record(&last, "now", 1), Writing::Create { .. }));
    }

    #[test]
    fn long_messages_are_cut_between_characters() {
        assert_eq!(Message::of(&"é".repeat(600)).0.len(), 1024);
        assert_eq!(Message::of(&format!("a{}", "é".repeat(600))).0.len(), 1023);
    }

    #[tokio::test]
    async fn bindings_come_before_events() {
        let written = Arc::new(AtomicU32::new(0));
        let count = written.clone();
        let answer = move |_: Request<Body>| {
            count.fetch_add(1, Ordering::Relaxed);
            async { Ok::<_, Infallible>(Response::new(Body::from(b"{}".to_vec()))) }
        };
        let ((events, waiting), (binds, is_binding)) = (mpsc::channel(100), watch::channel(true));
        for n in 0..100 {
            events.try_send(event("u", &n.to_string())).expect("room");
        }
        let begun = Instant::now();
        let client = Client::new(tower::service_fn(answer), "default");
        let running = tokio::spawn(run(client, waiting, is_binding, CancellationToken::new()));
        while written.load(Ordering::Relaxed) < 3 {
            tokio::task::yield_now().await;
        }
        assert!(begun.elapsed() >= 3 * PATIENCE);
        binds.send_replace(false);
        drop(events);
        running.await.expect("no panic");
        assert_eq!(written.load(Ordering::Relaxed), 100);
    }
}
