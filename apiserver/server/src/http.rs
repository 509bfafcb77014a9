//! Requests in and to the router, answers out.
//!
//! Bounds: body size, time, warnings. Nothing here knows of objects.

mod pretty;
mod zip;

use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use api::status::Status;
use apiserver_core::admission::Remarks;
use apiserver_core::authorization::Attributes;
use apiserver_core::fairness::Turn;
use apiserver_core::options::{Query, WriteOptions};
use apiserver_core::request::{self, ResourcePath};
use apiserver_core::user::User;
use apiserver_core::{negotiate, render};
use bytes::Bytes;
use futures::FutureExt as _;
use http::request::Parts;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, header};
use http_body::Body as _;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

pub(crate) use self::zip::{accepts_gzip, mark_zipped, zipper};
use crate::app::{App, fresh_uid};
use crate::held::{self, Account};
use crate::seats::{Seat, Sorted};
use crate::watch::Near;
use crate::{access, authn, large, router};

/// Largest request body, as in Kubernetes.
pub(crate) const BODY_BYTES_MAX: usize = 3 * 1024 * 1024;
/// Answers at least this large are compressed for clients that take it, as in Kubernetes.
pub(crate) const GZIP_BYTES_MIN: usize = 128 * 1024;
const AUDIT_ID: HeaderName = HeaderName::from_static("audit-id");

pub(crate) type BoxError = Box<dyn std::error::Error + Send + Sync>;
/// Any answer's body.
pub(crate) type Body = UnsyncBoxBody<Bytes, BoxError>;

/// Goes with an answer that switches protocols; cancelled when its connection has ended, or is to.
#[derive(Clone, Default)]
pub(crate) struct Upgraded(pub(crate) CancellationToken);

/// Goes with a request to a proxy: its body, which is passed on as it comes and may be of any size.
#[derive(Clone)]
pub(crate) struct Unread(Arc<Mutex<Option<Body>>>);

impl Unread {
    pub(crate) fn take(&self) -> Option<Body> {
        self.0.lock().take()
    }
}

/// A request, read and authenticated.
pub(crate) struct Call {
    pub(crate) user: User,
    pub(crate) account: Account,
    pub(crate) method: Method,
    pub(crate) path: String,
    /// What the path names, if that is a resource.
    pub(crate) place: Option<ResourcePath>,
    pub(crate) raw_query: String,
    pub(crate) query: Query,
    pub(crate) headers: HeaderMap,
    pub(crate) extensions: http::Extensions,
    pub(crate) body: Bytes,
    pub(crate) received: Instant,
    /// By when it is answered, to the last byte, unless it is one that goes on.
    pub(crate) deadline: Option<Instant>,
    pub(crate) remarks: Arc<Mutex<Remarks>>,
}

impl Call {
    /// Warns the client, whatever the answer will be.
    pub(crate) fn warn(&self, warnings: impl IntoIterator<Item = String>) {
        self.remarks.lock().warn(warnings);
    }

    /// Lets the audit log show the body.
    pub(crate) fn understood(&self) {
        self.remarks.lock().is_body_understood = true;
    }

    pub(crate) fn options(&self) -> Result<WriteOptions<'_>, Status> {
        WriteOptions::parse(self.method.as_str(), &self.query)
    }

    /// A header's text; empty if absent or not text.
    pub(crate) fn header(&self, name: header::HeaderName) -> &str {
        self.headers.get(name).and_then(|v| v.to_str().ok()).unwrap_or("")
    }
}

/// A body of bytes.
pub(crate) fn full(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into()).map_err(|never| match never {}).boxed_unsync()
}

/// A body that keeps something for as long as it lasts.
pub(crate) fn holding(body: Body, kept: impl Send + 'static) -> Body {
    body.map_err(move |error| {
        let _ = &kept;
        error
    })
    .boxed_unsync()
}

/// An answer of one content type.
pub(crate) fn reply(status: StatusCode, content_type: &str, bytes: impl Into<Bytes>) -> Response<Body> {
    let mut response = Response::new(full(bytes));
    *response.status_mut() = status;
    if let Ok(value) = HeaderValue::from_str(content_type) {
        response.headers_mut().insert(header::CONTENT_TYPE, value);
    }
    // These repeat what was asked: no browser is to take that for a page.
    if !status.is_success() || content_type.starts_with("text/") {
        response.headers_mut().insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    }
    response
}

/// A Status in the encoding that is accepted, or else in JSON.
pub(crate) fn reply_outcome(code: StatusCode, status: &Value, accept: &str) -> Response<Body> {
    match negotiate::plain(accept).and_then(|encoding| render::encode(encoding, status).ok()) {
        Some(rendered) => reply(code, &rendered.content_type, rendered.body),
        None => reply(code, "application/json", format!("{status}\n")),
    }
}

/// A refusal as an answer.
pub(crate) fn reply_status(status: &Status, accept: &str) -> Response<Body> {
    let code = StatusCode::from_u16(status.code()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let mut response = reply_outcome(code, &status.to_json(), accept);
    response.headers_mut().extend(status.retry_after_seconds().map(|seconds| (header::RETRY_AFTER, seconds.into())));
    response
}

/// Adds `Warning` headers. Source: RFC 7234 §5.5, apiserver `pkg/endpoints/filters/warning.go`.
fn warn(headers: &mut HeaderMap, warnings: &[String]) {
    let mut left = Remarks::WARNING_BYTES_MAX;
    for warning in warnings {
        let quoted = format!("{warning:.left$}").replace('\\', "\\\\").replace('"', "\\\"");
        if let Ok(value) = HeaderValue::from_str(&format!("299 - \"{quoted}\"")) {
            headers.append(header::WARNING, value);
        }
        left = left.saturating_sub(quoted.len());
        if left == 0 {
            return;
        }
    }
}

/// Reads, authenticates and answers a request. Also the in-process client's way in.
pub(crate) async fn answer<B>(app: Arc<App>, user: Option<User>, request: Request<B>) -> Response<Body>
where
    B: http_body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    let (mut parts, body) = request.into_parts();
    let (gzip, accept) = (accepts_gzip(&parts.headers), parts.headers.get(header::ACCEPT).cloned());
    let id = parts.headers.get(AUDIT_ID).cloned().or_else(|| fresh_uid().try_into().ok());
    parts.headers.extend(id.clone().map(|id| (AUDIT_ID, id)));
    let (is_head, is_pretty) = (parts.method == Method::HEAD, pretty::is_wanted(&parts));
    let is_near = parts.extensions.get::<Near>().is_some();
    let (remarks, mut sorted) = (Arc::<Mutex<Remarks>>::default(), Sorted::default());
    // The router has a guard of its own, within the audit log's view; this one is for all around it.
    let answered = guarded(None, pin!(respond(app.clone(), user, (parts, body), &remarks, &mut sorted))).await;
    let mut response = answered.unwrap_or_else(|status| {
        app.metrics.refused(&status);
        let refusal = reply_status(&status, accept.as_ref().and_then(|accept| accept.to_str().ok()).unwrap_or(""));
        if is_pretty { pretty::indented(refusal) } else { refusal }
    });
    let headers = response.headers_mut();
    headers.extend(id.map(|id| (AUDIT_ID, id)));
    headers.extend(sorted.into_iter().flatten());
    headers.entry(header::CACHE_CONTROL).or_insert(HeaderValue::from_static("no-cache, private"));
    warn(headers, &remarks.lock().warnings);
    match response.extensions_mut().remove::<Account>() {
        _ if is_head => without_body(response),
        Some(account) if gzip => held::counted(zip::whole(response, &account).await, &account, is_near),
        Some(account) => held::counted(response, &account, is_near),
        None => response,
    }
}

/// The answer to `HEAD`. hyper sees to that in HTTP/1 alone; in HTTP/2 a body is a fault of the protocol (RFC 9113 §8.1.1).
fn without_body(mut response: Response<Body>) -> Response<Body> {
    if let Some(length @ 1..) = response.body().size_hint().exact() {
        response.headers_mut().insert(header::CONTENT_LENGTH, length.into());
    }
    response.map(|_| full(Bytes::new()))
}

async fn respond<B>(
    app: Arc<App>,
    user: Option<User>,
    (mut parts, body): (Parts, B),
    remarks: &Arc<Mutex<Remarks>>,
    sorted: &mut Sorted,
) -> Result<Response<Body>, Status>
where
    B: http_body::Body<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    let (received, awaited) = (Instant::now(), app.awaited.token());
    let path = percent_encoding::percent_decode_str(parts.uri.path()).decode_utf8();
    let path = path.map_err(|_| Status::bad_request("the path is not UTF-8"))?.into_owned();
    if crate::docs::is_public(&path) && app.tokens.believed.takes_strangers(&path) != Some(false) {
        return Box::pin(crate::docs::answer_anybody(&app, user, &parts, &path, remarks)).await;
    }
    crate::websocket::take_token(&mut parts.headers);
    let raw_query = parts.uri.query().unwrap_or("").to_owned();
    let (query, place) = (Query::parse(&raw_query), request::parse(&path));
    let of_path = parts.method.as_str().to_lowercase();
    let wanted = match &place {
        Some(place) => Attributes::of_request(parts.method.as_str(), place, &query),
        None => Attributes::of_path(&of_path, &path),
    };
    let user = authn::authenticate(&app, user, &parts, &wanted, place.as_ref()).await?;
    remarks.lock().warn(user.warning.map(str::to_owned));
    let own = app.audit.is_some().then(|| user.clone());
    let timeout = app.config.request_timeout;
    let (patience, unclear) = match patience(&wanted, &query, timeout) {
        Ok(patience) => (patience, None),
        Err(status) => (Some(timeout), Some(status)),
    };
    // One that goes on has no deadline, but for being let in.
    let (deadline, let_in_by) = (patience.map(|patience| received + patience), received + patience.unwrap_or(timeout));
    // Whoever may not act as another is refused below, so that this is noted as well.
    let acting = guarded(Some(let_in_by), pin!(access::impersonated(&app, &user, &wanted, &parts.headers))).await;
    let (user, mode, refused) = match acting {
        Ok(Some((acted, mode))) => (acted, Some(mode), None),
        own => (user, None, own.err()),
    };
    let audited = app.audit.as_ref().zip(own.as_ref());
    let mut note = audited
        .and_then(|(audit, own)| audit.begin(own, mode.map(|mode| (&user, mode)), &wanted, &parts, place.as_ref()));
    let account =
        app.accounts.of(&user.name).inspect_err(|full| note.iter_mut().for_each(|note| note.turn_away(full)))?;
    // What waits for its body, or takes no seat, is bounded by this alone.
    let _pending = account.hold(held::OPEN_BYTES + head_bytes(&parts.uri, &parts.headers));
    let is_stream = is_stream(wanted.subresource);
    let _awaited = deadline.is_some().then_some(awaited);
    // Another server sees to that itself.
    let is_own_object = || path.starts_with("/api") && router::elsewhere(&app, &path, place.as_ref()).is_none();
    let is_pretty = deadline.is_some() && pretty::is_wanted(&parts) && is_own_object();
    // What is to be indented is zipped only then.
    let is_zipped_last = is_pretty && accepts_gzip(&parts.headers);
    if is_zipped_last {
        parts.headers.remove(header::ACCEPT_ENCODING);
    }
    if let Some(note) = &mut note {
        Box::pin(note.take_up(remarks)).await;
    }
    let body = if wanted.subresource == "proxy" {
        // HTTP/2 has it in the URL.
        if let Some(host) = parts.uri.authority().and_then(|host| host.as_str().parse().ok()) {
            parts.headers.insert(header::HOST, host);
        }
        parts.extensions.insert(Unread(Arc::new(Mutex::new(Some(body.map_err(Into::into).boxed_unsync())))));
        None
    } else {
        Some(body)
    };
    let entered = match unclear.or(refused) {
        Some(status) => Err(status),
        None => {
            // Whoever is at a stream's other end may never begin his answer, and would keep the seat.
            let turn = if is_stream { None } else { app.seats.sort(&user, &wanted, sorted) };
            let judged = guarded(Some(let_in_by), pin!(access::authorize(&app, &user, &wanted))).await;
            if note.is_some() {
                remarks.lock().annotations.extend(access::annotations(&judged));
            }
            match judged {
                Ok(_) => guarded(Some(let_in_by), pin!(enter(&app, turn, &account, &wanted, &query, body))).await,
                Err(status) => Err(status),
            }
        }
    };
    let answered = match entered {
        Err(status) => Err(status),
        Ok((body, seat)) => {
            note.iter_mut().for_each(|note| note.sent(&body, &account));
            let (method, headers, extensions) = (parts.method, parts.headers, parts.extensions);
            let (account, remarks) = (account.clone(), remarks.clone());
            let call = Call {
                user,
                account,
                method,
                path,
                place,
                query,
                raw_query,
                headers,
                extensions,
                body,
                received,
                deadline,
                remarks,
            };
            route(app, call, seat, is_stream).await.or_else(|refusal| router::unserved(refusal, parts.uri.path()))
        }
    };
    let answered = match note {
        Some(note) => Box::pin(note.end(deadline.is_none(), answered)).await,
        None => answered,
    };
    answered.map(|mut response| {
        let is_large = response.body().size_hint().exact().is_none_or(|bytes| bytes >= GZIP_BYTES_MIN as u64);
        response.extensions_mut().insert(account.clone());
        let response = if is_pretty { pretty::indented(response) } else { response };
        if is_zipped_last && is_large { zip::as_it_leaves(response, &account) } else { response }
    })
}

/// What is kept of a request's head: its query as it came, as text, and parsed.
pub(crate) fn head_bytes(uri: &http::Uri, headers: &HeaderMap) -> usize {
    // Thousands of headers may have a letter each.
    let place = size_of::<(HeaderName, HeaderValue)>();
    let headers = headers.iter().map(|(name, value)| place + name.as_str().len() + value.len());
    3 * uri.path_and_query().map_or(0, |path| path.as_str().len()) + headers.sum::<usize>()
}

/// The answer to a request that was let in.
async fn route(app: Arc<App>, call: Call, seat: Option<Seat>, is_stream: bool) -> Result<Response<Body>, Status> {
    let (account, deadline, body) = (call.account.clone(), call.deadline, call.body.clone());
    // Boxed: futures lie within each other, and each that is begun is copied with all the room that it may need.
    let routed = Box::pin(router::route(app, call));
    if is_stream {
        return guarded(deadline, routed).await;
    }
    // The seat is free before the answer leaves: what is on its way to the client waits for nobody else.
    guarded(deadline, large::request(&account, seat, &body, routed)).await
}

/// Lets a request in: its body is here, and there is a seat for it.
async fn enter<B>(
    app: &App,
    turn: Option<Turn>,
    account: &Account,
    wanted: &Attributes<'_>,
    query: &Query,
    body: Option<B>,
) -> Result<(Bytes, Option<Seat>), Status>
where
    B: http_body::Body<Data = Bytes> + Send,
    B::Error: Into<BoxError>,
{
    let body = match body {
        Some(body) => read_body(body, account).await?,
        None => Bytes::new(),
    };
    // Before the seat, which others can use meanwhile.
    app.heartbeats.gather(wanted).await;
    let limit = query.filled("limit").and_then(|limit| limit.parse().ok()).unwrap_or(0);
    let seat = match turn {
        Some(turn) => Some(app.seats.take(turn, wanted, limit).await?),
        None => None,
    };
    // While it waited, those before it may have been answered and not read.
    account.check()?;
    Ok((body, seat))
}

/// Whether a subresource is a connection to somebody else. Source: kube-apiserver's `LongRunningFunc`.
pub(crate) fn is_stream(subresource: &str) -> bool {
    matches!(subresource, "attach" | "exec" | "log" | "portforward" | "proxy")
}

/// How long a request may take; `None` if it may go on for as long as its client likes.
fn patience(wanted: &Attributes<'_>, query: &Query, most: Duration) -> Result<Option<Duration>, Status> {
    if wanted.verb == "watch" || is_stream(wanted.subresource) {
        return Ok(None);
    }
    let Some(text) = query.filled("timeout") else { return Ok(Some(most)) };
    let nanos = api::time::duration_nanos(text).ok_or_else(|| {
        Status::bad_request(format!("invalid timeout specified in the request URL - time: invalid duration {text:?}"))
    })?;
    Ok(Some(if nanos > 0 { Duration::from_nanos(nanos.unsigned_abs()).min(most) } else { most }))
}

/// The 504 of a request whose time is over.
pub(crate) fn timed_out() -> Status {
    Status::timeout("Timeout: request did not complete within the allotted timeout", 0)
}

/// The answer, by the deadline, if there is one. A fault of ours is this request's alone.
async fn guarded<T>(deadline: Option<Instant>, answer: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    let answer = AssertUnwindSafe(answer).catch_unwind();
    let answered = match deadline {
        None => answer.await,
        Some(deadline) => tokio::time::timeout_at(deadline, answer).await.map_err(|_| timed_out())?,
    };
    // The panic itself was reported by its hook.
    answered.unwrap_or_else(|_| {
        Err(Status::internal("This request caused apiserver to panic. Look in the logs for details."))
    })
}

async fn read_body<B>(body: B, account: &Account) -> Result<Bytes, Status>
where
    B: http_body::Body<Data = Bytes> + Send,
    B::Error: Into<BoxError>,
{
    let (mut body, mut held, mut all) = (pin!(body), account.hold(0), Vec::new());
    while let Some(frame) = body.frame().await.map(|frame| frame.map_err(Into::<BoxError>::into)) {
        let frame = frame.map_err(|error| Status::bad_request(format!("reading the body: {error}")))?;
        let Some(data) = frame.data_ref() else { continue };
        if all.len() + data.len() > BODY_BYTES_MAX {
            return Err(Status::request_entity_too_large(format!("limit is {BODY_BYTES_MAX}")));
        }
        held.grow(data.len())?;
        all.extend_from_slice(data);
    }
    Ok(held.along_with(all.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_has_the_servers_time_unless_it_asks_for_less() {
        let seconds = |query: &str| {
            let given =
                patience(&Attributes::of_path("get", "/version"), &Query::parse(query), Duration::from_secs(60));
            given.ok().flatten().map(|time| time.as_secs())
        };
        assert_eq!(["", "timeout=0s", "timeout=5m", "timeout=5s"].map(seconds), [60, 60, 60, 5].map(Some));
    }

    #[tokio::test]
    async fn a_panic_and_a_standstill_are_answered() {
        let code = |answered: Result<(), Status>| answered.map_err(|status| status.code());
        let panics = async { if true { panic!("a bug") } else { Ok(()) } };
        let soon = Instant::now() + Duration::from_millis(20);
        assert_eq!(code(guarded(None, panics).await), Err(500));
        let hangs = async {
            tokio::time::sleep(Duration::from_secs(60)).await;
            Ok(())
        };
        assert_eq!(code(guarded(Some(soon), hangs).await), Err(504));
        assert_eq!(code(guarded(None, async { Ok(()) }).await), Ok(()));
    }
}
