//! One request: to an endpoint, and its answer back.

use std::error::Error;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::{Either, Full};
use hyper::body::{Body as _, Bytes, Incoming};
use hyper::header::{
    CONNECTION, COOKIE, FORWARDED, HOST, HeaderMap, HeaderName, HeaderValue, SERVER, TE, TRANSFER_ENCODING, UPGRADE,
};
use hyper::{Request, Response, StatusCode, Uri, Version};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use proxy_core::ingress::{Backend, has_dot_segment};
use tokio::sync::OwnedSemaphorePermit;
use transport::drained::Drained;

use super::Shared;
use super::http2::Connections;
use super::lent::{Lent, Progress};

type Body = Either<Incoming, Full<Bytes>>;

/// How long an endpoint may take to accept a connection.
pub(super) const CONNECT_MAX: Duration = Duration::from_secs(2);
/// How long it may take to begin its answer, behind the last piece of the request.
const ANSWER_MAX: Duration = Duration::from_secs(60);
/// How long a connection is kept without a request, and how many are for each endpoint.
pub(super) const IDLE_MAX: Duration = Duration::from_secs(30);
const IDLE_CONNECTIONS_MAX: usize = 256;
/// Endpoints that are tried, as long as none accepts the connection.
const TRIES: usize = 3;
/// Who answers, unless the endpoint says. Source: ingress-controller-conformance wants the field in every answer.
const OWN_NAME: HeaderValue = HeaderValue::from_static("keelson");
/// What concerns one connection, and isn't passed on. Source: RFC 9110 section 7.6.1.
const OF_CONNECTION: [HeaderName; 5] = [
    CONNECTION,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("proxy-connection"),
    TRANSFER_ENCODING,
    UPGRADE,
];

/// What endpoints believe of a proxy, and this one doesn't say. To programs behind CGI `Proxy` names theirs (CVE-2016-5385).
const OF_PROXIES: [HeaderName; 4] = [
    FORWARDED,
    HeaderName::from_static("x-forwarded-port"),
    HeaderName::from_static("x-forwarded-scheme"),
    HeaderName::from_static("proxy"),
];

/// Who has sent a request.
#[derive(Clone)]
pub(super) struct Caller {
    pub(super) address: SocketAddr,
    /// Among those who are connected. He keeps it when his connection changes its protocol.
    pub(super) place: Arc<OwnedSemaphorePermit>,
}

/// Sends requests on.
pub(super) struct Forwarder {
    shared: Arc<Shared>,
    secure: bool,
    http1: Client<HttpConnector, Lent>,
    http2: Connections,
}

/// Why an endpoint gave no answer.
enum Failure {
    /// It has heard nothing.
    Unreached(Box<dyn Error + Send>),
    /// It may have heard the request.
    Broken(Box<dyn Error + Send>),
    /// No address can be made of the request's host and path.
    Address,
}

fn plain(status: StatusCode, text: &'static str) -> Response<Body> {
    let mut response = Response::new(Either::Right(Full::from(text)));
    *response.status_mut() = status;
    response.headers_mut().insert(SERVER, OWN_NAME);
    response
}

/// The protocol that client and endpoint want to speak from here on, such as `websocket`. Not HTTP/2: its requests would
/// reach any path of the endpoint, and say of themselves what they like.
fn upgrade(headers: &HeaderMap) -> Option<HeaderValue> {
    let asks = headers.get_all(CONNECTION).iter().filter_map(|value| value.to_str().ok());
    let asks = asks.flat_map(|value| value.split(',')).any(|word| word.trim().eq_ignore_ascii_case("upgrade"));
    let is_http2 =
        |offered: &HeaderValue| offered.as_bytes().to_ascii_lowercase().windows(3).any(|part| part == b"h2c");
    headers.get(UPGRADE).filter(|offered| asks && !is_http2(offered)).cloned()
}

fn strip(headers: &mut HeaderMap) {
    let named: Vec<HeaderName> = headers
        .get_all(CONNECTION)
        .iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .filter_map(|word| word.trim().parse().ok())
        .collect();
    for name in OF_CONNECTION.iter().chain(&named) {
        // It says that trailers are welcome, which holds behind this server too.
        if *name != TE {
            headers.remove(name);
        }
    }
}

/// HTTP/2 may have a field for each cookie, HTTP/1.1 has one for all. Source: RFC 9113 section 8.2.3.
fn join_cookies(headers: &mut HeaderMap) {
    let cookies = headers.get_all(COOKIE);
    if cookies.iter().nth(1).is_none() {
        return;
    }
    let cookies: Vec<&[u8]> = cookies.iter().map(HeaderValue::as_bytes).collect();
    if let Ok(joined) = HeaderValue::from_bytes(&cookies.join(b"; ".as_slice())) {
        headers.insert(COOKIE, joined);
    }
}

impl Forwarder {
    pub(super) fn new(shared: Arc<Shared>, secure: bool) -> Self {
        let mut connector = transport::tcp::connector();
        connector.set_connect_timeout(Some(CONNECT_MAX));
        let mut builder = Client::builder(TokioExecutor::new());
        builder.pool_timer(TokioTimer::new()).pool_idle_timeout(IDLE_MAX);
        let http1 = builder.pool_max_idle_per_host(IDLE_CONNECTIONS_MAX).build(connector);
        Self { shared, secure, http1, http2: Connections::default() }
    }

    /// Answers a request. Whatever fails behind is an answer too.
    pub(super) async fn forward(&self, mut request: Request<Drained>, client: Caller) -> Response<Body> {
        let turns = self.shared.turns.load_full();
        // HTTP/2 names the host in the address.
        let authority = request.uri().authority().and_then(|authority| authority.as_str().parse().ok());
        let Some(host) = request.headers().get(HOST).cloned().or(authority) else {
            return plain(StatusCode::BAD_REQUEST, "no host is named\n");
        };
        // `*` would become part of the endpoint's port.
        if !request.uri().path().starts_with('/') {
            return plain(StatusCode::BAD_REQUEST, "no path is named\n");
        }
        if has_dot_segment(request.uri().path()) {
            return plain(StatusCode::BAD_REQUEST, "the path has . or .. for a part\n");
        }
        let Some(backend) = turns.routes.find(host.to_str().unwrap_or_default(), request.uri().path()) else {
            return plain(StatusCode::NOT_FOUND, "no ingress has this host and path\n");
        };
        let upgrade = upgrade(request.headers());
        let from_client = upgrade.is_some().then(|| hyper::upgrade::on(&mut request));
        self.prepare(request.headers_mut(), &host, client.address, upgrade);
        let progress = Progress::begin();
        let sending = self.send(backend, turns.next(backend), request, &progress);
        let mut response = match progress.unless_still(ANSWER_MAX, sending).await {
            Some(Ok(response)) => response,
            Some(Err(status)) => return plain(status, "the service doesn't answer\n"),
            None => return plain(StatusCode::GATEWAY_TIMEOUT, "the service takes too long to answer\n"),
        };
        if let Some(from_client) = from_client.filter(|_| response.status() == StatusCode::SWITCHING_PROTOCOLS) {
            tokio::spawn(join(from_client, hyper::upgrade::on(&mut response), client.place));
        } else {
            strip(response.headers_mut());
        }
        response.headers_mut().entry(SERVER).or_insert(OWN_NAME);
        response.map(Either::Left)
    }

    fn prepare(&self, headers: &mut HeaderMap, host: &HeaderValue, client: SocketAddr, upgrade: Option<HeaderValue>) {
        strip(headers);
        if let Some(protocol) = upgrade {
            headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
            headers.insert(UPGRADE, protocol);
        }
        headers.insert(HOST, host.clone());
        // Clients may write what they like into these; only what this server saw is passed on.
        for name in OF_PROXIES {
            headers.remove(name);
        }
        if let Ok(address) = HeaderValue::from_str(&client.ip().to_canonical().to_string()) {
            headers.insert("x-forwarded-for", address.clone());
            headers.insert("x-real-ip", address);
        }
        headers.insert("x-forwarded-host", host.clone());
        headers.insert("x-forwarded-proto", HeaderValue::from_static(if self.secure { "https" } else { "http" }));
    }

    /// Asks an endpoint, and if it can't be reached, others. What one may have heard is sent again only if that does no harm,
    /// and once: an endpoint may close a kept connection just as a request sets out. Source: RFC 9112 section 9.3.1.
    async fn send(
        &self,
        backend: &Backend,
        turn: usize,
        request: Request<Drained>,
        progress: &Progress,
    ) -> Result<Response<Incoming>, StatusCode> {
        if backend.endpoints.is_empty() {
            return Err(StatusCode::SERVICE_UNAVAILABLE);
        }
        let (mut head, body) = request.into_parts();
        let path = head.uri.path_and_query().map_or("/", |path| path.as_str()).to_owned();
        head.version = if backend.http2 { Version::HTTP_2 } else { Version::HTTP_11 };
        if !backend.http2 {
            join_cookies(&mut head.headers);
        }
        let mut body = Some(body).filter(|body| !body.is_end_stream());
        let mut may_repeat = body.is_none() && head.method.is_idempotent();
        for attempt in 0..TRIES {
            let endpoint = SocketAddr::from(backend.endpoints[turn.wrapping_add(attempt) % backend.endpoints.len()]);
            let (lent, back) = body.take().map(|body| Lent::new(body, progress)).unzip();
            let request = Request::from_parts(head.clone(), lent.unwrap_or_default());
            let answer = if backend.http2 {
                // Boxed: else every request's future would have room for a handshake.
                Box::pin(self.ask_by_http2(endpoint, &path, request)).await
            } else {
                self.ask_by_http1(endpoint, &path, request).await
            };
            let (error, goes_on) = match answer {
                Ok(response) => return Ok(response),
                Err(Failure::Address) => return Err(StatusCode::BAD_REQUEST),
                Err(Failure::Unreached(error)) => (error, true),
                Err(Failure::Broken(error)) => (error, std::mem::take(&mut may_repeat)),
            };
            tracing::debug!(%error, %endpoint, service = ?backend.service, "an endpoint doesn't answer");
            if !goes_on {
                break;
            }
            body = back.map(|mut back| back.try_recv()).transpose().map_err(|_| StatusCode::BAD_GATEWAY)?;
        }
        Err(StatusCode::BAD_GATEWAY)
    }

    async fn ask_by_http1(
        &self,
        endpoint: SocketAddr,
        path: &str,
        mut request: Request<Lent>,
    ) -> Result<Response<Incoming>, Failure> {
        *request.uri_mut() = Uri::try_from(format!("http://{endpoint}{path}")).map_err(|_| Failure::Address)?;
        self.http1.request(request).await.map_err(|error| {
            if error.is_connect() { Failure::Unreached(Box::new(error)) } else { Failure::Broken(Box::new(error)) }
        })
    }

    async fn ask_by_http2(
        &self,
        endpoint: SocketAddr,
        path: &str,
        mut request: Request<Lent>,
    ) -> Result<Response<Incoming>, Failure> {
        let host = request.headers_mut().remove(HOST).ok_or(Failure::Address)?;
        let address = Uri::builder().scheme("http").authority(host.as_bytes()).path_and_query(path);
        *request.uri_mut() = address.build().map_err(|_| Failure::Address)?;
        let mut sender = self.http2.to(endpoint).await.map_err(|error| Failure::Unreached(Box::new(error)))?;
        sender.try_send_request(request).await.map_err(|mut failed| match failed.take_message() {
            // The connection had closed before the request's turn came.
            Some(_) => Failure::Unreached(Box::new(failed.into_error())),
            None => Failure::Broken(Box::new(failed.into_error())),
        })
    }
}

/// Passes on what both sides say, until one ends.
async fn join(
    client: hyper::upgrade::OnUpgrade,
    endpoint: hyper::upgrade::OnUpgrade,
    _place: Arc<OwnedSemaphorePermit>,
) {
    let (client, endpoint) = match tokio::try_join!(client, endpoint) {
        Ok(both) => both,
        Err(error) => {
            tracing::debug!(%error, "a change of protocol failed");
            return;
        }
    };
    if let Err(error) = tokio::io::copy_bidirectional(&mut TokioIo::new(client), &mut TokioIo::new(endpoint)).await {
        tracing::debug!(%error, "a changed connection ended");
    }
}
