//! Requests that this server makes or passes on: to node agents, webhooks, pods, services.
//!
//! Bounds: the time to connect; a connection that is opened for a client counts as his memory. What flows after an upgrade is
//! carried byte for byte.
//!
//! Whoever is at the other end isn't trusted: his answer is never held whole, and he can't send a client who wants to upgrade
//! elsewhere, with the client's credentials (CVE-2020-8559).

use std::collections::HashSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use api::status::Status;
use bytes::Bytes;
use futures::future::{self, Either};
use http::uri::Authority;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri, header};
use http_body::Body as _;
use http_body_util::{BodyExt, BodyStream, StreamBody};
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_util::task::AbortOnDropHandle;
use transport::proxy::Proxy;
use transport::whole::whole;

use crate::app::App;
use crate::audit::Peer;
use crate::held::Held;
use crate::http::{Body, BoxError, Call, Unread, Upgraded, full, holding};

const CONNECT_MAX: Duration = Duration::from_secs(5);
/// How long an upgraded connection goes on after one side has ended. Who has gone for good looks the same until he is written to,
/// and the other may never write. Kubernetes ends both at once.
const HALF_CLOSED_MAX: Duration = Duration::from_secs(60);
/// Copied at a time in each direction of an upgraded connection.
const COPY_BYTES: usize = 16 * 1024;
/// What a connection that is passed on counts as: those copies, and the buffers of TLS and HTTP at both ends.
const CONNECTION_BYTES: usize = 4 * COPY_BYTES;
const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
/// Of an answer; hyper's own bound is 100.
const HEADERS_MAX: usize = 500;
/// For one answer, redirections included; as in Go.
pub(crate) const REQUESTS_MAX: usize = 10;
/// Of an answer that refuses an upgrade or a log.
const REFUSAL_BYTES_MAX: usize = 64 * 1024;
/// For its body.
const REFUSAL_MAX: Duration = Duration::from_secs(10);

/// Where a request goes.
pub(crate) struct Destination {
    /// The `Host` that the other side is told, as in a URL. Without its port it is what its certificate is for.
    pub(crate) host: String,
    /// `ADDRESS:PORT`.
    pub(crate) address: String,
    /// `None`: plain HTTP.
    pub(crate) tls: Option<Arc<ClientConfig>>,
    /// Only what a URL names may have one: nodes, pods and Services are within the cluster.
    pub(crate) proxy: Option<Proxy>,
}

impl Destination {
    /// Where a URL points, and the path there; TLS is for `https` alone.
    pub(crate) fn of_url(url: &str, tls: Option<Arc<ClientConfig>>) -> Result<(Self, String), String> {
        let uri: Uri = url.parse().map_err(|error| format!("{url:?} is no URL: {error}"))?;
        let (is_https, host) = (uri.scheme_str() == Some("https"), uri.host().unwrap_or(""));
        let port = uri.port_u16().unwrap_or(if is_https { 443 } else { 80 });
        let path = uri.path_and_query().map_or("/", |path| path.as_str()).to_owned();
        let to = Self {
            host: uri.port().map_or_else(|| host.to_owned(), |port| format!("{host}:{port}")),
            address: format!("{host}:{port}"),
            tls: tls.filter(|_| is_https),
            proxy: Proxy::to(&uri),
        };
        Ok((to, path))
    }

    pub(crate) fn server_name(&self) -> Result<ServerName<'static>, BoxError> {
        Ok(self.host.parse::<Authority>()?.host().trim_matches(['[', ']']).to_owned().try_into()?)
    }
}

/// A connection of HTTP/1.1. To drop it closes it, also while it writes to somebody who doesn't read.
pub(crate) struct Sender {
    requests: SendRequest<Body>,
    _carrying: AbortOnDropHandle<hyper::Result<()>>,
}

impl Sender {
    pub(crate) fn is_closed(&self) -> bool {
        self.requests.is_closed()
    }
}

/// Opens a connection; or says why there is none.
pub(crate) async fn connect(to: &Destination) -> Result<Sender, String> {
    let open = async {
        let at = |what: &str, error: &dyn std::fmt::Display| format!("{what} {}: {error}", to.address);
        let stream = dial(to).await.map_err(|error| at("dial tcp", &error))?;
        let Some(tls) = &to.tls else { return begin(stream).await.map_err(|error| at("http to", &error)) };
        let name = to.server_name().map_err(|error| at("naming", &error))?;
        let stream = TlsConnector::from(tls.clone()).connect(name, stream).await;
        // So rustls introduces what a verifier has said in its own words.
        let refused = |error: std::io::Error| at("tls to", &error.to_string().trim_start_matches("unexpected error: "));
        begin(stream.map_err(refused)?).await.map_err(|error| at("http to", &error))
    };
    let opened = tokio::time::timeout(CONNECT_MAX, Box::pin(open)).await;
    opened.map_err(|_| format!("dial tcp {}: no answer within {CONNECT_MAX:?}", to.address))?
}

async fn dial(to: &Destination) -> std::io::Result<TcpStream> {
    if let Some(proxy) = to.proxy.clone() {
        let server = to.address.parse().map_err(std::io::Error::other)?;
        return Ok(proxy.tunnel(transport::tcp::connector(), server).await?.into_inner());
    }
    let stream = TcpStream::connect(&to.address).await?;
    transport::tcp::tend(&stream)?;
    Ok(stream)
}

async fn begin(stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) -> hyper::Result<Sender> {
    // As lenient as Go, by which pods' servers are known to work.
    let mut http = http1::Builder::new();
    http.allow_spaces_after_header_name_in_responses(true).allow_obsolete_multiline_headers_in_responses(true);
    let (requests, connection) = http.max_headers(HEADERS_MAX).handshake(TokioIo::new(stream)).await?;
    Ok(Sender { requests, _carrying: AbortOnDropHandle::new(tokio::spawn(connection.with_upgrades())) })
}

/// Sends a request and takes an answer of at most so many bytes.
pub(crate) async fn ask(
    to: &Destination,
    method: Method,
    path: &str,
    headers: HeaderMap,
    body: Bytes,
    most: usize,
) -> Result<(StatusCode, Bytes), String> {
    let answer = ask_whole(to, method, path, headers, body, most).await?;
    Ok((answer.status(), answer.into_body()))
}

/// The same, with the answer's headers.
pub(crate) async fn ask_whole(
    to: &Destination,
    method: Method,
    path: &str,
    headers: HeaderMap,
    body: Bytes,
    most: usize,
) -> Result<Response<Bytes>, String> {
    let (mut sender, request) = (connect(to).await?, request(to, method, path, headers, full(body))?);
    read_body(to, ask_head(&mut sender, to, request).await?, most).await
}

/// Sends a request and waits until its answer begins. The rest comes only while `sender` is kept.
pub(crate) async fn ask_head(
    sender: &mut Sender,
    to: &Destination,
    mut request: Request<Body>,
) -> Result<Response<Incoming>, String> {
    // Some firewalls refuse who has none.
    request.headers_mut().entry(header::USER_AGENT).or_insert(HeaderValue::from_static("keelson"));
    sender.requests.ready().await.map_err(|error| asking(to, &error))?;
    sender.requests.send_request(request).await.map_err(|error| asking(to, &error))
}

/// Takes the rest of an answer, of at most so many bytes.
pub(crate) async fn read_body(
    to: &Destination,
    answer: Response<Incoming>,
    most: usize,
) -> Result<Response<Bytes>, String> {
    let (parts, body) = answer.into_parts();
    Ok(Response::from_parts(parts, whole(body, most).await.map_err(|error| asking(to, &error))?))
}

fn asking(to: &Destination, error: &dyn std::fmt::Display) -> String {
    format!("asking {}: {error}", to.address)
}

pub(crate) fn request(
    to: &Destination,
    method: Method,
    path: &str,
    headers: HeaderMap,
    body: Body,
) -> Result<Request<Body>, String> {
    let request = Request::builder().method(method).uri(path).header(header::HOST, &to.host).body(body);
    let mut request = request.map_err(|error| format!("{path:?} can't be asked for: {error}"))?;
    request.headers_mut().extend(headers);
    Ok(request)
}

/// What concerns one connection alone, and what this server was told to know its client by.
fn is_ours(name: &HeaderName) -> bool {
    let ours = [
        header::HOST,
        header::AUTHORIZATION,
        header::CONNECTION,
        header::UPGRADE,
        header::CONTENT_LENGTH,
        header::TRANSFER_ENCODING,
        header::TE,
        header::TRAILER,
        header::PROXY_AUTHORIZATION,
        HeaderName::from_static("keep-alive"),
    ];
    ours.contains(name) || ["impersonate-", "x-remote-"].iter().any(|prefix| name.as_str().starts_with(prefix))
}

/// Headers as they go on from one connection to another. Source: RFC 9110 §7.6.1.
pub(crate) fn passed_on(from: &HeaderMap) -> HeaderMap {
    let named = from.get_all(header::CONNECTION).iter().filter_map(|names| names.to_str().ok());
    let named: HashSet<HeaderName> =
        named.flat_map(|names| names.split(',')).filter_map(|it| it.trim().parse().ok()).collect();
    let others = from.iter().filter(|(name, _)| !is_ours(name) && !named.contains(*name));
    others.map(|(name, value)| (name.clone(), value.clone())).collect()
}

/// Adds the client's address to those that he says the request came by.
fn note_client(headers: &mut HeaderMap, call: &Call) {
    let Some(Peer(peer)) = call.extensions.get() else { return };
    let own = peer.ip().to_canonical().to_string();
    let said = headers.get_all(FORWARDED_FOR).iter().map(HeaderValue::as_bytes);
    let all = said.chain([own.as_bytes()]).collect::<Vec<_>>().join(&b", "[..]);
    if let Ok(all) = HeaderValue::try_from(all) {
        headers.insert(FORWARDED_FOR, all);
    }
}

/// The protocol that a request asks to go on in. Source: RFC 9110 §7.8.
pub(crate) fn upgrade(headers: &HeaderMap) -> Option<&str> {
    let protocol = headers.get(header::UPGRADE)?.to_str().ok()?;
    let options = headers.get_all(header::CONNECTION).iter().filter_map(|options| options.to_str().ok());
    options.flat_map(|all| all.split(',')).any(|one| one.trim().eq_ignore_ascii_case("upgrade")).then_some(protocol)
}

/// Says what HTTP/1.1 wants said, whatever the request came by: its cookies in one line (RFC 9113 §8.2.3), and its length.
fn for_http1(headers: &mut HeaderMap, method: &Method, body: &Body) {
    let cookies: Vec<_> = headers.get_all(header::COOKIE).iter().map(HeaderValue::as_bytes).collect();
    if let (2.., Ok(all)) = (cookies.len(), HeaderValue::try_from(cookies.join(&b"; "[..]))) {
        headers.insert(header::COOKIE, all);
    }
    if body.is_end_stream() && matches!(*method, Method::POST | Method::PUT | Method::PATCH) {
        headers.insert(header::CONTENT_LENGTH, 0.into());
    }
}

/// Passes a request on, with these headers, and its answer back; upgraded if both sides want that.
///
/// # Errors
/// What `unreachable` makes of why the other side can't be reached; 429 if the user holds too much.
pub(crate) async fn forward(
    app: &App,
    call: &mut Call,
    (to, path): (&Destination, &str),
    mut headers: HeaderMap,
    unreachable: impl Fn(String) -> Status,
) -> Result<Response<Body>, Status> {
    let mut held = call.account.hold(0);
    held.grow(CONNECTION_BYTES)?;
    let client = upgrade(&call.headers).and_then(|_| call.extensions.remove::<OnUpgrade>());
    if client.is_some() {
        for name in [header::CONNECTION, header::UPGRADE] {
            headers.extend(call.headers.get(&name).map(|value| (name, value.clone())));
        }
    }
    note_client(&mut headers, call);
    let body = call.extensions.get().and_then(Unread::take).unwrap_or_else(|| full(call.body.clone()));
    for_http1(&mut headers, &call.method, &body);
    let request = request(to, call.method.clone(), path, headers, body).map_err(&unreachable)?;
    let mut sender = connect(to).await.map_err(&unreachable)?;
    let response = sender.requests.send_request(request).await;
    let response = response.map_err(|error| unreachable(asking(to, &error)))?;
    match client {
        Some(client) if response.status() == StatusCode::SWITCHING_PROTOCOLS => {
            Ok(switched(app, client, response, (sender, held)))
        }
        Some(_) if response.status().as_u16() < 400 => {
            Err(unreachable(format!("invalid upgrade response: status code {}", response.status().as_u16())))
        }
        Some(_) => Ok(refused(response).await),
        None => Ok(streamed(response, &call.method, (sender, held))),
    }
}

/// Its length is told to the client alone: what knows of one here, such as compression, takes a body to be in memory.
fn streamed(response: Response<Incoming>, method: &Method, held: (Sender, Held)) -> Response<Body> {
    let (parts, body) = response.into_parts();
    let has_length = method == Method::HEAD || body.size_hint().exact().is_some_and(|length| length > 0);
    let length = parts.headers.get(header::CONTENT_LENGTH).filter(|_| has_length).cloned();
    // A piece that waits for the client counts as its bytes, and would keep the whole buffer that it was read into.
    let body = body.map_frame(|frame| frame.map_data(|piece| Bytes::copy_from_slice(&piece)));
    let body = StreamBody::new(BodyStream::new(body)).map_err(Into::into).boxed_unsync();
    let mut answer = answer(parts.status, &parts.headers, holding(body, held));
    answer.headers_mut().extend(length.map(|length| (header::CONTENT_LENGTH, length)));
    answer
}

fn answer(status: StatusCode, headers: &HeaderMap, body: Body) -> Response<Body> {
    let mut answer = Response::new(body);
    *answer.status_mut() = status;
    *answer.headers_mut() = passed_on(headers);
    answer
}

fn switched(app: &App, client: OnUpgrade, response: Response<Incoming>, held: (Sender, Held)) -> Response<Body> {
    let mut answer = Response::new(full(Bytes::new()));
    *answer.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    *answer.headers_mut() = response.headers().clone();
    let (other, shutdown) = (hyper::upgrade::on(response), app.shutdown.clone());
    let Upgraded(ended) = answer.extensions_mut().get_or_insert_default::<Upgraded>().clone();
    tokio::spawn(async move {
        let _open = (ended.drop_guard_ref(), held);
        tokio::select! {
            () = ended.cancelled() => {}
            () = shutdown.cancelled() => {}
            result = join(client, other) => if let Err(error) = result {
                tracing::debug!(%error, "a stream ended");
            }
        }
    });
    answer
}

async fn join(client: OnUpgrade, other: OnUpgrade) -> Result<(), BoxError> {
    let (client, other) = tokio::try_join!(client, other)?;
    Ok(splice(TokioIo::new(client), TokioIo::new(other), HALF_CLOSED_MAX).await?)
}

/// Carries bytes both ways, and the end of each. When one way has ended the other has `linger`.
async fn splice(
    one: impl AsyncRead + AsyncWrite,
    other: impl AsyncRead + AsyncWrite,
    linger: Duration,
) -> std::io::Result<()> {
    let ((from_one, to_one), (from_other, to_other)) = (tokio::io::split(one), tokio::io::split(other));
    let (there, back) = (pin!(carry(from_one, to_other)), pin!(carry(from_other, to_one)));
    let (first, way) = match future::select(there, back).await {
        Either::Left((first, way)) => (first, Either::Left(way)),
        Either::Right((first, way)) => (first, Either::Right(way)),
    };
    first?;
    tokio::time::timeout(linger, way).await?
}

async fn carry(from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin) -> std::io::Result<()> {
    tokio::io::copy_buf(&mut BufReader::with_capacity(COPY_BYTES, from), &mut to).await?;
    to.shutdown().await
}

/// Who doesn't upgrade says why: that is the client's answer.
async fn refused(response: Response<Incoming>) -> Response<Body> {
    let (parts, body) = response.into_parts();
    let why = reason(body.map_err(Into::into).boxed_unsync()).await;
    answer(parts.status, &parts.headers, full(why.unwrap_or_default()))
}

/// The body of a refusal, if it is short and comes soon.
pub(crate) async fn reason(body: Body) -> Option<Bytes> {
    tokio::time::timeout(REFUSAL_MAX, whole(body, REFUSAL_BYTES_MAX)).await.ok()?.ok()
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, duplex};

    use super::*;

    #[tokio::test]
    async fn who_has_said_all_is_still_answered_but_not_waited_for() {
        for (linger, answers) in [(HALF_CLOSED_MAX, true), (Duration::from_millis(1), false)] {
            let ((mut client, near), (mut pod, far)) = (duplex(64), duplex(64));
            let (splicing, mut heard) = (tokio::spawn(splice(near, far, linger)), String::new());
            client.write_all(b"ping ").await.expect("sent");
            client.shutdown().await.expect("ended");
            pod.read_to_string(&mut heard).await.expect("all of it");
            if answers {
                pod.write_all(b"pong").await.expect("sent");
                pod.shutdown().await.expect("ended");
            }
            client.read_to_string(&mut heard).await.expect("all of it");
            assert_eq!(heard, if answers { "ping pong" } else { "ping " });
            assert_eq!(splicing.await.expect("no panic").is_ok(), answers);
        }
    }
}
