//! Connections: TLS, who is at the other end, and when they are closed.
//!
//! Bounds: their number ([`crowd`]), the time of a handshake, the size of a request's head ([`heads`]), the time without a request;
//! what each user may begin ([`turnstile`]) and send ([`transport::paced`]) before others have their turn.

mod crowd;
mod heads;
mod turnstile;

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http::{HeaderValue, Request, Response, header};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use nix::errno::Errno;
use rustls::server::Acceptor;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;
use tokio_util::sync::CancellationToken;
use transport::drained::{drained, is_left_if_unread};
use transport::idle::Requests;
use transport::paced::{Paced, pace};

use self::crowd::Crowd;
pub(crate) use self::crowd::Place;
use crate::app::App;
use crate::audit::Peer;
use crate::certificates::{Proven, Shown, Unproven};
use crate::front_proxy::Vouches;
use crate::held::OPEN_BYTES;
use crate::http::{Body, BoxError, Upgraded, answer, head_bytes, reply_status};
use crate::seats;

const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// Of a request's path and headers: long selectors, and tokens that name many groups. Anybody can make a connection hold as much.
const HEAD_BYTES_MAX: u32 = 128 << 10;
/// Of a request of HTTP/1.1, where hyper's own bound is 100: a proxy sends one for each group of its user.
const HEADERS_MAX: usize = 1000;
/// Requests at once on a connection of HTTP/2.
const STREAMS_MAX: u32 = 1000;
/// How long streams and answers may go on at the end, once the last request is answered.
const DRAIN_MAX: Duration = Duration::from_secs(3);
/// A connection that had no request for so long is closed, as in Kubernetes.
const IDLE_MAX: Duration = Duration::from_secs(90);

/// Accepts connections until shutdown, then answers the requests that are under way, unless what they need has `ended`.
pub(crate) async fn serve(app: Arc<App>, listener: TcpListener, ended: &CancellationToken) {
    let (crowd, tracker) = (Crowd::new(app.config.connections_max), tokio_util::task::TaskTracker::new());
    while let Some(accepted) = app.shutdown.run_until_cancelled(listener.accept()).await {
        let (stream, peer) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                // Out of descriptors, or a connection that died in the backlog: go on, but don't spin.
                tracing::warn!(%error, "accepting a connection");
                if error.raw_os_error() == Some(Errno::EMFILE as i32) {
                    crowd.make_room();
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
                continue;
            }
        };
        let (app, place) = (app.clone(), crowd.admit(peer.ip()));
        tracker.spawn(async move {
            if let Some(Err(error)) = place.evicted.run_until_cancelled(connection(app, &place, stream, peer)).await {
                tracing::debug!(%peer, %error, "connection ended");
            }
        });
    }
    // Who comes now is to try another server at once.
    drop(listener);
    tracker.close();
    app.awaited.close();
    let _ = tokio::time::timeout(app.config.request_timeout, ended.run_until_cancelled(app.awaited.wait())).await;
    let _ = tokio::time::timeout(DRAIN_MAX, tracker.wait()).await;
}

async fn connection(app: Arc<App>, place: &Arc<Place>, stream: TcpStream, peer: SocketAddr) -> Result<(), BoxError> {
    transport::tcp::tend(&stream)?;
    let stream = tokio::time::timeout(HANDSHAKE_MAX, Box::pin(handshake(&app, place, stream))).await??;
    let shown = Shown::new(stream.get_ref().1.peer_certificates());
    let is_http2 = stream.get_ref().1.alpn_protocol() == Some(b"h2");
    let requests = Requests::default();
    let service = hyper::service::service_fn(|mut request: Request<Incoming>| {
        let Proven { user, vouches } = shown.proven(&app);
        request.extensions_mut().insert(Peer(peer));
        request.extensions_mut().insert(place.clone());
        if vouches {
            request.extensions_mut().insert(Vouches);
        }
        if user.is_none() && !shown.is_empty() {
            request.extensions_mut().insert(Unproven);
        }
        let (app, place, open) = (app.clone(), place.clone(), requests.begin());
        // A newcomer doesn't wait behind strangers: he has had his turn for the handshake.
        let is_first = requests.count() == 1;
        async move {
            let bytes = OPEN_BYTES + head_bytes(request.uri(), request.headers());
            if !is_first && place.requests().pass_with(bytes, app.config.user_bytes_max).await.is_err() {
                return Ok(open.until_end_of(send_away(&app, &place, is_http2)));
            }
            let is_left = is_left_if_unread(&request);
            let mut response = answer(app, user, drained(request)).await;
            if is_left && matches!(response.status().as_u16(), 401 | 403 | 413 | 429) {
                response.headers_mut().insert(http::header::CONNECTION, http::HeaderValue::from_static("close"));
            }
            if let Some(Upgraded(ended)) = response.extensions().get() {
                tokio::spawn(keep_for_stream(place, ended.clone()));
            }
            Ok::<_, Infallible>(open.until_end_of(response))
        }
    });
    let builder = builder();
    let connection =
        builder.serve_connection_with_upgrades(TokioIo::new(heads::bounded(stream, place.clone())), service);
    tokio::pin!(connection);
    // A client would go on using it, with the certificate that has expired. Source: apiserver `filters/authentication.go`.
    let refused = async { if is_http2 { place.refused.cancelled().await } else { std::future::pending().await } };
    requests.serve(connection, IDLE_MAX, app.shutdown.run_until_cancelled(refused)).await
}

async fn handshake(app: &App, place: &Arc<Place>, mut stream: TcpStream) -> std::io::Result<TlsStream<Paced>> {
    refuse_plain_http(&mut stream).await?;
    let (own, dialled) = (place.clone(), stream.local_addr()?.ip());
    let greeted = LazyConfigAcceptor::new(Acceptor::default(), pace(stream, move || own.reads())).await?;
    // What costs is the answer to that.
    place.await_handshake().await;
    let hello = greeted.client_hello();
    let server = transport::tls::suited(app.certificates.server(hello.server_name(), dialled), hello.cipher_suites());
    greeted.into_stream(server).await
}

/// Who has forgotten the `s` of `https` would get an alert of TLS, which tells him nothing. Source: Go's `net/http`.
async fn refuse_plain_http(stream: &mut TcpStream) -> std::io::Result<()> {
    const ANSWER: &[u8] = b"HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n";
    let mut first = [0];
    stream.peek(&mut first).await?;
    // As a method begins. A record of TLS begins with its type, a small number.
    if !first[0].is_ascii_uppercase() {
        return Ok(());
    }
    stream.write_all(ANSWER).await?;
    stream.shutdown().await?;
    // To close over what is unread would reset the connection, and the answer with it.
    tokio::io::copy(&mut stream.take(HEAD_BYTES_MAX.into()), &mut tokio::io::sink()).await?;
    Err(std::io::Error::other("it is HTTP without TLS"))
}

/// Refuses a request at once. If its connection stayed, these refusals would be the flood.
fn send_away(app: &App, place: &Place, is_http2: bool) -> Response<Body> {
    place.refused.cancel();
    let refusal = seats::too_many();
    app.metrics.refused(&refusal);
    let mut response = reply_status(&refusal, "");
    response.headers_mut().extend((!is_http2).then(|| (header::CONNECTION, HeaderValue::from_static("close"))));
    response
}

fn builder() -> auto::Builder<TokioExecutor> {
    let mut builder = auto::Builder::new(TokioExecutor::new());
    // No pings: a client that is stopped for a while keeps its watches, and TCP finds out one that is gone.
    builder
        .http2()
        .max_concurrent_streams(STREAMS_MAX)
        // A client may give up all that it has asked at once; at h2's 20 that would end its watches too.
        .max_pending_accept_reset_streams(STREAMS_MAX as usize)
        .max_header_list_size(HEAD_BYTES_MAX)
        .timer(TokioTimer::new());
    builder.http1().max_headers(HEADERS_MAX);
    // hyper counts the time between requests as that of the next one's head, and would close after 30 s what Go's clients keep for 90.
    builder.http1().max_buf_size(HEAD_BYTES_MAX as usize).timer(TokioTimer::new()).header_read_timeout(2 * IDLE_MAX);
    builder
}

/// A connection that speaks another protocol from now on has its place until it has ended, and ends if it loses that.
async fn keep_for_stream(place: Arc<Place>, ended: CancellationToken) {
    ended.run_until_cancelled(place.evicted.cancelled()).await;
    ended.cancel();
}
