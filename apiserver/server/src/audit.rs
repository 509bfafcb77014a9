//! The audit log: a line of JSON for each request that its policy wants to know of (`apiserver_core::audit`).
//!
//! Lines go to one writer through a queue; while that is full, requests wait. He gives them to the [`file`] and to the [`webhook`].
//!
//! Invariants
//!   A1  A request that was taken up is noted as complete, also if its client hangs up: what he wrote may be in the store.
//!   A2  None is taken up while the queue is full, so the lines that wait for it are no more than the requests that were open.

mod file;
mod webhook;

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use api::decode::{self, Validation};
use api::status::Status;
use apiserver_core::admission::Remarks;
use apiserver_core::audit::{Entry, Level, Policy, Stage, Wanted};
use apiserver_core::authorization::Attributes;
use apiserver_core::authorization::impersonation::Mode;
use apiserver_core::negotiate::{self, Encoding};
use apiserver_core::request::ResourcePath;
use apiserver_core::user::User;
use bytes::Bytes;
use futures::future::OptionFuture;
use http::request::Parts;
use http::{HeaderMap, Response};
use http_body::Body as _;
use http_body_util::BodyExt as _;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};

use self::webhook::Outbox;
use crate::config::{Auditing, ConfigError, read_yaml};
use crate::held::{Account, Held};
use crate::http::{Body, Upgraded, full, holding, timed_out};
use crate::large;

/// Of the lines that wait for the writer. A longer one waits alone.
const QUEUE_BYTES_MAX: u32 = 8 << 20;

/// Where a client is.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Peer(pub(crate) SocketAddr);

/// An open log.
pub(crate) struct Audit {
    policy: Policy,
    queue: Queue,
    outbox: Option<Outbox>,
}

/// A line, and its room in the queue.
type Waiting = (String, OwnedSemaphorePermit);

/// The way to the writer, bounded in bytes: a line may have a few hundred, or millions.
#[derive(Clone)]
struct Queue {
    lines: mpsc::UnboundedSender<Waiting>,
    room: Arc<Semaphore>,
    bytes_max: u32,
}

impl Queue {
    fn new(bytes_max: u32) -> (Self, mpsc::UnboundedReceiver<Waiting>) {
        let (lines, waiting) = mpsc::unbounded_channel();
        (Self { lines, room: Arc::new(Semaphore::new(bytes_max as usize)), bytes_max }, waiting)
    }

    fn cost(&self, line: &String) -> u32 {
        u32::try_from(line.capacity()).unwrap_or(u32::MAX).min(self.bytes_max)
    }

    /// Waits for room, in the order of arrival.
    async fn send(&self, line: String) {
        let room = self.room.clone().acquire_many_owned(self.cost(&line)).await;
        if !room.is_ok_and(|room| self.lines.send((line, room)).is_ok()) {
            tracing::error!("the audit log has ended: a request goes unwritten");
        }
    }

    /// Waits until all lines that were sent are dealt with.
    async fn drained(&self) {
        drop(self.room.acquire_many(self.bytes_max).await);
    }

    /// Gives the line back if there is no room now.
    fn try_send(&self, line: String) -> Result<(), String> {
        match self.room.clone().try_acquire_many_owned(self.cost(&line)) {
            Ok(room) => self.lines.send((line, room)).map_err(|mpsc::error::SendError((line, _))| line),
            Err(_) => Err(line),
        }
    }
}

/// A request that is being noted.
#[derive(Clone)]
pub(crate) struct Note {
    queue: Queue,
    wanted: Wanted,
    verb: String,
    user: User,
    impersonated: Option<(User, Mode)>,
    uri: String,
    addresses: Vec<IpAddr>,
    id: String,
    agent: String,
    place: Option<ResourcePath>,
    /// Whether its answer is an object. What stands at other paths is none, and OpenAPI has megabytes.
    is_of_api: bool,
    received: String,
    /// What was sent and answered, and the code: empty until they are known.
    sent: Bytes,
    shown: Shown,
    code: u16,
    /// What authorizers and admission have said so far.
    remarks: Arc<Mutex<Remarks>>,
    /// Whose turns large bodies take, once it is let in.
    account: Option<Account>,
    /// What the client chose of all this counts against him for as long as a stream lasts.
    held: Option<Arc<Held>>,
    /// It was taken up, and its last line isn't in the queue yet (A1).
    is_owed: bool,
}

/// What was answered. An object stays bytes until its line is made: as a tree it takes forty times as much.
#[derive(Clone)]
enum Shown {
    Nothing,
    Status(Value),
    /// With its media type.
    Object(Bytes, String),
}

fn now() -> String {
    let now = jiff::Timestamp::now();
    api::time::format_micros(now.as_second(), now.subsec_nanosecond()).unwrap_or_default()
}

/// The way that a request came. Only the last address is more than its sender's word. Source: apimachinery `net.SourceIPs`.
fn addresses(parts: &Parts) -> Vec<IpAddr> {
    let said = |name: &str| {
        let text = parts.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or("");
        text.split(',').filter_map(|one| one.trim().parse::<IpAddr>().ok())
    };
    let mut all: Vec<_> = said("x-forwarded-for").collect();
    all.extend(said("x-real-ip").next().filter(|real| !all.contains(real)));
    let peer = parts.extensions.get::<Peer>().map(|peer| peer.0.ip().to_canonical());
    all.extend(peer.filter(|peer| all.last() != Some(peer)));
    all
}

/// A header, whatever its bytes; cut as Kubernetes cuts a user agent, or a stranger could fill the log with few requests.
fn said(headers: &HeaderMap, name: &str) -> String {
    const BYTES_MAX: usize = 1024;
    let bytes = headers.get(name).map_or(&[][..], http::HeaderValue::as_bytes);
    match bytes.split_at_checked(BYTES_MAX) {
        Some((kept, [_, ..])) => format!("{}...TRUNCATED", String::from_utf8_lossy(kept)),
        _ => String::from_utf8_lossy(bytes).into_owned(),
    }
}

/// The object that bytes are; null if they are none.
fn tree(bytes: &Bytes, media: &str) -> Value {
    match negotiate::body_encoding(media) {
        _ if bytes.is_empty() => Value::Null,
        Some(Encoding::Protobuf) => api::protobuf::decode_object(bytes).unwrap_or_default(),
        Some(Encoding::Yaml) => {
            decode::yaml(bytes, None, Validation::Ignore).map(|read| read.object).unwrap_or_default()
        }
        // Patches are JSON under other names. What the decoder takes mustn't go unseen here for a byte that is no letter.
        _ => decode::value(String::from_utf8_lossy(bytes).as_bytes()).unwrap_or_default(),
    }
}

/// A body that was taken, by its bytes alone: its sender can word a media type so that two readers differ.
fn understood(bytes: &Bytes, ty: Option<api::schema::TypeId>) -> Value {
    crate::body::unwrapped(bytes, ty).unwrap_or_else(|_| match tree(bytes, "application/json") {
        Value::Null => tree(bytes, "application/yaml"),
        read => read,
    })
}

impl Audit {
    /// Reads the policy, and opens the ways to the file and to the webhook.
    pub(crate) async fn open(settings: &Auditing) -> Result<Self, ConfigError> {
        let policy = Policy::parse(&read_yaml("audit policy", &settings.policy)?);
        let policy = policy.map_err(|why| ConfigError::of_file("audit log", &settings.policy, why))?;
        let open = |log| file::Log::open(log).map_err(|error| ConfigError::of_file("audit log", &log.file, error));
        let mut log = settings.log.as_ref().map(open).transpose()?;
        let outbox = OptionFuture::from(settings.webhook.as_ref().map(Outbox::open)).await.transpose()?;
        let ((queue, mut waiting), copies) = (Queue::new(QUEUE_BYTES_MAX), outbox.clone());
        tokio::task::spawn_blocking(move || {
            while let Some(first) = waiting.blocking_recv() {
                let lines = std::iter::once(first).chain(std::iter::from_fn(|| waiting.try_recv().ok()));
                let lines = lines.inspect(|(line, _)| copies.iter().for_each(|outbox| outbox.offer(line)));
                match &mut log {
                    Some(log) => log.take(lines),
                    None => lines.for_each(drop),
                }
            }
        });
        Ok(Self { policy, queue, outbox })
    }

    /// Gives the webhook a last chance for what has been noted, when the server ends.
    pub(crate) async fn close(&self) {
        if let Some(outbox) = &self.outbox {
            outbox.close(self.queue.drained()).await;
        }
    }

    /// Begins to note a request; `None` if nobody wants to know of it. `own` is who sent it, `acted` as whom he acts, and how.
    pub(crate) fn begin(
        &self,
        own: &User,
        acted: Option<(&User, Mode)>,
        wanted: &Attributes<'_>,
        parts: &Parts,
        place: Option<&ResourcePath>,
    ) -> Option<Note> {
        let judged = self.policy.judge(own, wanted);
        (judged.level > Level::None).then(|| Note {
            queue: self.queue.clone(),
            wanted: judged,
            verb: wanted.verb.to_owned(),
            user: own.clone(),
            impersonated: acted.map(|(user, mode)| (user.clone(), mode)),
            uri: parts.uri.path_and_query().map(ToString::to_string).unwrap_or_default(),
            addresses: addresses(parts),
            id: said(&parts.headers, "audit-id"),
            agent: said(&parts.headers, "user-agent"),
            // As authorizers see it: a selector may name the object, and a namespace is in itself.
            place: place.map(|place| ResourcePath {
                name: Some(wanted.name.to_string()).filter(|name| !name.is_empty()),
                namespace: Some(wanted.namespace.to_owned()),
                ..place.clone()
            }),
            // Not by the URI, which its sender can spell in many ways.
            is_of_api: place.is_some() || wanted.path.trim_start_matches('/').starts_with("api"),
            received: now(),
            sent: Bytes::new(),
            shown: Shown::Nothing,
            code: 0,
            remarks: Arc::default(),
            account: None,
            held: None,
            is_owed: false,
        })
    }
}

impl Note {
    /// Takes the request up, once there is room (A2).
    pub(crate) async fn take_up(&mut self, remarks: &Arc<Mutex<Remarks>>) {
        // Only to wait: a place that was kept would be everybody's loss for as long as this client likes.
        drop(self.queue.room.acquire().await);
        self.write(Stage::RequestReceived).await;
        (self.remarks, self.is_owed) = (remarks.clone(), true);
    }

    /// Notes its body, and whose turns it takes to decode that and the answer's.
    pub(crate) fn sent(&mut self, body: &Bytes, account: &Account) {
        (self.sent, self.account) = (body.clone(), Some(account.clone()));
        self.held = Some(Arc::new(account.hold(self.uri.len() + size_of_val(&self.addresses[..]))));
    }

    /// Writes how it went, and passes the answer on.
    pub(crate) async fn end(
        mut self,
        is_stream: bool,
        answered: Result<Response<Body>, Status>,
    ) -> Result<Response<Body>, Status> {
        let (code, shown, answered) = match answered {
            Err(status) => (status.code(), Shown::Status(status.to_json()), Err(status)),
            Ok(response) => {
                let (response, shown) = self.look(response).await;
                (response.status().as_u16(), shown, Ok(response))
            }
        };
        (self.shown, self.code) = (shown, code);
        if is_stream {
            self.write(Stage::ResponseStarted).await;
        }
        let (ended, end) = oneshot::channel::<()>();
        match answered {
            Ok(response) if is_stream => {
                let upgraded = response.extensions().get().cloned();
                tokio::spawn(async move {
                    // Nothing is sent: the body drops the sender.
                    let _ = end.await;
                    if let Some(Upgraded(ended)) = upgraded {
                        ended.cancelled().await;
                    }
                    self.complete().await;
                });
                Ok(response.map(|body| holding(body, ended)))
            }
            whole => {
                self.complete().await;
                whole
            }
        }
    }

    /// Writes that nobody is known by its credentials.
    pub(crate) async fn refuse(mut self, status: &Status) {
        (self.shown, self.code) = (Shown::Status(status.to_json()), status.code());
        self.write(Stage::ResponseStarted).await;
    }

    /// Writes that its user holds too much, if there is room: to wait for that would hold more.
    pub(crate) fn turn_away(&mut self, status: &Status) {
        let received = self.line(Stage::RequestReceived);
        (self.shown, self.code) = (Shown::Status(status.to_json()), status.code());
        let mut lines = received.into_iter().chain(self.line(Stage::ResponseComplete));
        if lines.try_for_each(|line| self.queue.try_send(line)).is_err() {
            tracing::debug!(uri = self.uri, "the audit log is behind: a request that was turned away goes unwritten");
        }
    }

    async fn complete(mut self) {
        self.write(Stage::ResponseComplete).await;
        self.is_owed = false;
    }

    async fn write(&self, stage: Stage) {
        if let Some(line) = self.compute(self.bytes(), || self.line(stage)).await {
            self.queue.send(line).await;
        }
    }

    /// Of the bodies that a line is made of.
    fn bytes(&self) -> usize {
        self.sent.len() + if let Shown::Object(bytes, _) = &self.shown { bytes.len() } else { 0 }
    }

    async fn compute<T>(&self, bytes: usize, work: impl FnOnce() -> T) -> T {
        match &self.account {
            Some(account) => large::compute(account, bytes, work).await,
            None => work(),
        }
    }

    /// What is known of it, unless the policy omits the stage.
    fn line(&self, stage: Stage) -> Option<String> {
        if !self.wanted.has(stage) {
            return None;
        }
        let Remarks { annotations, is_body_understood, body_type, .. } = self.remarks.lock().clone();
        let sent = if is_body_understood { understood(&self.sent, body_type) } else { Value::Null };
        let shown = match &self.shown {
            Shown::Nothing => Value::Null,
            Shown::Status(status) => status.clone(),
            Shown::Object(bytes, media) => tree(bytes, media),
        };
        let entry = Entry {
            wanted: self.wanted,
            id: &self.id,
            stage,
            annotations,
            uri: &self.uri,
            verb: &self.verb,
            user: &self.user,
            impersonated: self.impersonated.as_ref(),
            addresses: &self.addresses,
            agent: &self.agent,
            place: self.place.as_ref(),
            bodies: [sent, shown],
            code: self.code,
            times: [&self.received, &now()],
        };
        Some(entry.to_json().to_string())
    }

    /// The object that an answer holds, if it is wanted and all there: streams go as they are.
    async fn look(&self, response: Response<Body>) -> (Response<Body>, Shown) {
        // A deletion's Status is told at any level: only it has the uid.
        let is_wanted = self.wanted.level >= Level::RequestResponse || self.verb == "delete";
        if !is_wanted || !self.is_of_api || response.body().size_hint().exact().is_none() {
            return (response, Shown::Nothing);
        }
        let (parts, body) = response.into_parts();
        let bytes = body.collect().await.map(|body| body.to_bytes()).unwrap_or_default();
        let shown = Shown::Object(bytes.clone(), said(&parts.headers, "content-type"));
        (Response::from_parts(parts, full(bytes)), shown)
    }
}

/// A1. hyper drops a request whose client has gone, wherever it waits.
impl Drop for Note {
    fn drop(&mut self) {
        if !self.is_owed {
            return;
        }
        if self.code == 0 {
            // As kube-apiserver has it.
            let status = timed_out();
            (self.shown, self.code) = (Shown::Status(status.to_json()), status.code());
        }
        // It may be the making of its line that panics: to do so again here would end the process.
        let is_later = self.bytes() >= large::BYTES_MIN || std::thread::panicking();
        if let Some(runtime) = Handle::try_current().ok().filter(|_| is_later) {
            self.is_owed = false;
            let note = self.clone();
            runtime.spawn(async move { note.write(Stage::ResponseComplete).await });
            return;
        }
        let Some(line) = self.line(Stage::ResponseComplete) else { return };
        match (self.queue.try_send(line), Handle::try_current()) {
            (Ok(()), _) => {}
            (Err(line), Ok(runtime)) => {
                let queue = self.queue.clone();
                runtime.spawn(async move { queue.send(line).await });
            }
            _ => tracing::error!(uri = self.uri, "the server ends: a request goes unwritten in the audit log"),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use serde_json::json;

    use super::*;

    /// A1, A2.
    #[tokio::test]
    async fn who_goes_while_the_queue_is_full_is_noted_unless_nothing_was_done_for_him() {
        let policy = Policy::parse(&json!({"kind": "Policy", "rules": [{"level": "Metadata"}]})).expect("a policy");
        let (queue, mut lines) = Queue::new(1);
        let (audit, remarks) = (Audit { policy, queue, outbox: None }, Arc::default());
        let [mut first, mut second] = ["/first", "/second"].map(|path| {
            let (parts, ()) = http::Request::get(path).body(()).expect("a request").into_parts();
            audit.begin(&User::default(), None, &Attributes::of_path("get", path), &parts, None).expect("wanted")
        });
        first.take_up(&remarks).await;
        assert_eq!(second.take_up(&remarks).now_or_never(), None);
        drop((first, second, audit));
        let mut noted = Vec::new();
        while let Some((line, _room)) = lines.recv().await {
            let event: Value = serde_json::from_str(&line).expect("JSON");
            noted.push(json!([event["requestURI"], event["stage"], event["responseStatus"]["code"]]));
        }
        assert_eq!(json!(noted), json!([["/first", "RequestReceived", null], ["/first", "ResponseComplete", 504]]));
    }

    #[test]
    fn the_queue_is_full_by_its_bytes_and_takes_any_line_alone() {
        let (queue, mut lines) = Queue::new(100);
        let taken = |bytes: usize| queue.try_send("x".repeat(bytes)).is_ok();
        assert_eq!([60, 60, 40, 1].map(taken), [true, false, true, false]);
        while lines.try_recv().is_ok() {}
        assert_eq!([1000, 1].map(taken), [true, false]);
    }
}
