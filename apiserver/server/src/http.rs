//! HTTPS: connections in, requests to the router, answers out.
//!
//! Bounds: connections, handshake time, body size. Nothing here knows of objects.

use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use api::status::Status;
use apiserver_core::authorization::Attributes;
use apiserver_core::options::Query;
use apiserver_core::request::{self, ResourcePath};
use apiserver_core::user::User;
use bytes::Bytes;
use futures::FutureExt as _;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, header};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use rustls::ServerConfig;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use crate::app::App;
use crate::audit::Peer;
use crate::front_proxy::Vouches;
use crate::held::{self, Account};
use crate::seats::Seat;
use crate::{access, authn};

/// Connections served at once; further ones wait in the kernel's backlog.
const CONNECTIONS_MAX: usize = 1 << 16;
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// Largest request body, as in Kubernetes.
pub(crate) const BODY_BYTES_MAX: usize = 3 * 1024 * 1024;
/// Answers at least this large are compressed for clients that take it, as in Kubernetes.
const GZIP_BYTES_MIN: usize = 128 * 1024;
/// How long a request may take, unless it is one that goes on, as in Kubernetes.
const REQUEST_MAX: Duration = Duration::from_secs(60);
/// How long open requests may go on once the server is told to stop.
const DRAIN_MAX: Duration = Duration::from_secs(3);

pub(crate) type BoxError = Box<dyn std::error::Error + Send + Sync>;
/// Any answer's body.
pub(crate) type Body = UnsyncBoxBody<Bytes, BoxError>;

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
}

impl Call {
    /// A header's text; empty if absent or not text.
    pub(crate) fn header(&self, name: header::HeaderName) -> &str {
        self.headers.get(name).and_then(|v| v.to_str().ok()).unwrap_or("")
    }
}

/// A body of bytes.
pub(crate) fn full(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into()).map_err(|never| match never {}).boxed_unsync()
}

/// An answer of one content type.
pub(crate) fn reply(status: StatusCode, content_type: &str, bytes: impl Into<Bytes>) -> Response<Body> {
    let mut response = Response::new(full(bytes));
    *response.status_mut() = status;
    if let Ok(value) = HeaderValue::from_str(content_type) {
        response.headers_mut().insert(header::CONTENT_TYPE, value);
    }
    response
}

/// A Kubernetes Status as an answer.
pub(crate) fn reply_status(status: &Status) -> Response<Body> {
    let code = StatusCode::from_u16(status.code()).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let mut response = reply(code, "application/json", status.to_json().to_string());
    if let Some(seconds) = status.retry_after_seconds() {
        response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from(seconds));
    }
    response
}

/// Reads, authenticates and answers a request. Also the in-process client's way in.
pub(crate) async fn answer<B>(app: Arc<App>, user: Option<User>, request: Request<B>) -> Response<Body>
where
    B: http_body::Body<Data = Bytes> + Send,
    B::Error: Into<BoxError>,
{
    let (parts, body) = request.into_parts();
    let gzip = accepts_gzip(&parts.headers);
    let response = match respond(app, user, parts, body).await {
        Ok(response) => response,
        Err(status) => reply_status(&status),
    };
    let mut response = if gzip { compress(response).await } else { response };
    match response.extensions_mut().remove::<Account>() {
        Some(account) => held::counted(response, &account),
        None => response,
    }
}

async fn respond<B>(app: Arc<App>, user: Option<User>, parts: Parts, body: B) -> Result<Response<Body>, Status>
where
    B: http_body::Body<Data = Bytes> + Send,
    B::Error: Into<BoxError>,
{
    let path = percent_encoding::percent_decode_str(parts.uri.path()).decode_utf8();
    let path = path.map_err(|_| Status::bad_request("the path is not UTF-8"))?.into_owned();
    if crate::docs::is_public(&path) {
        return Ok(crate::docs::public(&app, &parts.method, &path, parts.uri.query().unwrap_or("")).await);
    }
    let vouched = parts.extensions.get::<Vouches>().and_then(|_| app.front_proxy.as_ref()?.user(&parts.headers));
    let user = match vouched.or(user) {
        Some(user) => Some(user),
        None => user_of_token(&app, &parts.headers).await,
    };
    let user = user.ok_or_else(|| Status::unauthorized("Unauthorized"))?;
    let own = app.audit.is_some().then(|| user.clone());
    // Whoever may not act as another is refused below, so that this is noted as well.
    let acted = access::impersonated(&app, &user, &parts.headers).await;
    let (user, refused) = match acted {
        Ok(acted) => (acted.unwrap_or(user), None),
        Err(status) => (user, Some(status)),
    };
    let account = app.accounts.of(&user.name)?;
    let raw_query = parts.uri.query().unwrap_or("").to_owned();
    let (query, place) = (Query::parse(&raw_query), request::parse(&path));
    let of_path = parts.method.as_str().to_lowercase();
    let wanted = match &place {
        Some(place) => Attributes::of_request(parts.method.as_str(), place, &query),
        None => Attributes::of_path(&of_path, &path),
    };
    let audited = app.audit.as_ref().zip(own.as_ref());
    let note = audited.and_then(|(audit, own)| audit.begin((own, &user), &wanted, &parts, place.as_ref()));
    let entered = match refused {
        Some(status) => Err(status),
        None => enter(&app, &user, &account, &wanted, &query, body).await,
    };
    let (sent, answered) = match entered {
        Err(status) => (Bytes::new(), Err(status)),
        Ok((body, seat)) => {
            let is_long = place.as_ref().is_some_and(|place| is_long(place, &query));
            let (method, headers, extensions, sent) = (parts.method, parts.headers, parts.extensions, body.clone());
            let account = account.clone();
            let call = Call { user, account, method, path, place, query, raw_query, headers, extensions, body };
            // Boxed: futures lie within each other, and each that is begun is copied with all the room that it may need.
            let answered = guarded((!is_long).then_some(REQUEST_MAX), Box::pin(crate::router::route(app, call))).await;
            // What is on its way to the client waits for nobody else.
            drop(seat);
            (sent, answered)
        }
    };
    let answered = match note {
        Some(note) => note.end(&sent, answered).await,
        None => answered,
    };
    answered.map(|mut response| {
        response.extensions_mut().insert(account);
        response
    })
}

/// Lets a request in: its user may make it, its body is here, and there is a seat for it.
async fn enter<B>(
    app: &App,
    user: &User,
    account: &Account,
    wanted: &Attributes<'_>,
    query: &Query,
    body: B,
) -> Result<(Bytes, Option<Seat>), Status>
where
    B: http_body::Body<Data = Bytes> + Send,
    B::Error: Into<BoxError>,
{
    access::authorize(app, user, wanted).await?;
    let reading = tokio::time::timeout(REQUEST_MAX, read_body(body, account)).await;
    let body = reading.map_err(|_| Status::timeout("the body took too long to come", 0))??;
    if !wanted.path.is_empty() {
        return Ok((body, None));
    }
    let limit = query.filled("limit").and_then(|limit| limit.parse().ok()).unwrap_or(0);
    let seat = app.seats.take(user, wanted, limit).await?;
    // While it waited, those before it may have been answered and not read.
    account.check()?;
    Ok((body, seat))
}

/// Whether a request may go on for as long as its client likes.
fn is_long(place: &ResourcePath, query: &Query) -> bool {
    let sub = place.subresource.as_deref().unwrap_or("");
    query.flag("watch") || matches!(sub, "attach" | "exec" | "log" | "portforward" | "proxy")
}

/// The answer, within the time, if there is one. A fault of ours is this request's alone.
async fn guarded<T>(most: Option<Duration>, answer: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    let answer = AssertUnwindSafe(answer).catch_unwind();
    let answered = match most {
        None => answer.await,
        Some(most) => tokio::time::timeout(most, answer)
            .await
            .map_err(|_| Status::timeout("Timeout: request did not complete within the allotted timeout", 0))?,
    };
    // The panic itself was reported by its hook.
    answered.unwrap_or_else(|_| {
        Err(Status::internal("This request caused apiserver to panic. Look in the logs for details."))
    })
}

async fn user_of_token(app: &App, headers: &HeaderMap) -> Option<User> {
    let token = authn::bearer(headers.get(header::AUTHORIZATION)?.to_str().ok()?)?;
    Box::pin(app.tokens.user(&app.storage, token)).await
}

async fn read_body<B>(body: B, account: &Account) -> Result<Bytes, Status>
where
    B: http_body::Body<Data = Bytes> + Send,
    B::Error: Into<BoxError>,
{
    let (mut body, mut held, mut all) = (std::pin::pin!(body), account.hold(0), Vec::new());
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

pub(crate) fn accepts_gzip(headers: &HeaderMap) -> bool {
    headers.get(header::ACCEPT_ENCODING).and_then(|v| v.to_str().ok()).is_some_and(|v| v.contains("gzip"))
}

/// Compresses a large answer whose bytes are all there; streams go as they are.
async fn compress(response: Response<Body>) -> Response<Body> {
    use http_body::Body as _;
    let size = response.body().size_hint().exact().unwrap_or(0);
    if size < GZIP_BYTES_MIN as u64 || response.headers().contains_key(header::CONTENT_ENCODING) {
        return response;
    }
    let (mut parts, body) = response.into_parts();
    let Ok(collected) = body.collect().await else {
        return Response::from_parts(parts, full(Bytes::new()));
    };
    let zipped = gzip(&collected.to_bytes());
    parts.headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    parts.headers.append(header::VARY, HeaderValue::from_static("Accept-Encoding"));
    Response::from_parts(parts, full(zipped))
}

/// Compresses at the fastest level: the link is local more often than not.
pub(crate) fn gzip(bytes: &[u8]) -> Vec<u8> {
    use std::io::Write as _;
    let mut encoder = flate2::write::GzEncoder::new(Vec::with_capacity(bytes.len() / 4), flate2::Compression::fast());
    // Writing to memory can't fail.
    let _ = encoder.write_all(bytes);
    encoder.finish().unwrap_or_default()
}

/// Accepts connections until shutdown, then lets open requests end for a short while.
pub(crate) async fn serve(app: Arc<App>, listener: TcpListener, tls: Arc<ServerConfig>, shutdown: CancellationToken) {
    let acceptor = TlsAcceptor::from(tls);
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let tracker = tokio_util::task::TaskTracker::new();
    loop {
        let Ok(slot) = slots.clone().acquire_owned().await else { break };
        let accepted = tokio::select! {
            () = shutdown.cancelled() => break,
            accepted = listener.accept() => accepted,
        };
        let (stream, peer) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                // Out of descriptors, or a connection that died in the backlog: go on, but don't spin.
                tracing::warn!(%error, "accepting a connection");
                tokio::time::sleep(Duration::from_millis(50)).await;
                continue;
            }
        };
        let (app, acceptor, shutdown) = (app.clone(), acceptor.clone(), shutdown.clone());
        tracker.spawn(async move {
            let _slot = slot;
            if let Err(error) = connection(app, acceptor, stream, peer, shutdown).await {
                tracing::debug!(%peer, %error, "connection ended");
            }
        });
    }
    tracker.close();
    let _ = tokio::time::timeout(DRAIN_MAX, tracker.wait()).await;
}

async fn connection(
    app: Arc<App>,
    acceptor: TlsAcceptor,
    stream: TcpStream,
    peer: SocketAddr,
    shutdown: CancellationToken,
) -> Result<(), BoxError> {
    stream.set_nodelay(true)?;
    let stream = tokio::time::timeout(HANDSHAKE_MAX, acceptor.accept(stream)).await??;
    let shown = stream.get_ref().1.peer_certificates().unwrap_or_default();
    let (user, vouches) = match &app.front_proxy {
        None => (shown.first().and_then(|cert| authn::certificate_user(cert)), false),
        Some(proxy) => proxy.judge(shown),
    };
    let service = hyper::service::service_fn(move |mut request: Request<hyper::body::Incoming>| {
        request.extensions_mut().insert(Peer(peer));
        if vouches {
            request.extensions_mut().insert(Vouches);
        }
        let (app, user) = (app.clone(), user.clone());
        async move { Ok::<_, std::convert::Infallible>(answer(app, user, request).await) }
    });
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder
        .http2()
        .max_concurrent_streams(1000)
        .keep_alive_interval(Some(Duration::from_secs(30)))
        .timer(hyper_util::rt::TokioTimer::new());
    builder.http1().timer(hyper_util::rt::TokioTimer::new());
    let connection = builder.serve_connection_with_upgrades(TokioIo::new(stream), service);
    tokio::pin!(connection);
    tokio::select! {
        result = connection.as_mut() => result,
        () = shutdown.cancelled() => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    }
}

/// Binds the address to serve on.
pub(crate) async fn bind(address: SocketAddr) -> std::io::Result<TcpListener> {
    TcpListener::bind(address).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_panic_and_a_standstill_are_answered() {
        let code = |answered: Result<(), Status>| answered.map_err(|status| status.code());
        let panics = async { if true { panic!("a bug") } else { Ok(()) } };
        let soon = Duration::from_millis(20);
        assert_eq!(code(guarded(Some(REQUEST_MAX), panics).await), Err(500));
        let hangs = async {
            tokio::time::sleep(REQUEST_MAX).await;
            Ok(())
        };
        assert_eq!(code(guarded(Some(soon), hangs).await), Err(504));
        assert_eq!(code(guarded(None, async { Ok(()) }).await), Ok(()));
    }
}
