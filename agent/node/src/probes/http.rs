//! The GET of a probe or a hook. It follows redirects as long as they stay on its host.
//!
//! Source: `k8s.io/kubernetes/pkg/probe/http`.

use std::error::Error as _;
use std::io;
use std::time::Duration;

use bytes::Bytes;
use http::response::Parts;
use http::{HeaderMap, HeaderName, Request, header};
use http_body_util::Empty;
use hyper_util::rt::TokioIo;
use k8s_openapi::api::core::v1::{Container, HTTPGetAction};
use tokio::io::{AsyncRead, AsyncWrite};
use transport::whole::whole;
use url::{Position, Url};

use super::{Miss, connect, place, port};
use crate::events::as_go_says;

/// Bytes of an answer that are read at all.
const BODY_BYTES_MAX: usize = 10 * 1024;
const REDIRECTS_MAX: usize = 10;
const LATE: &str = "context deadline exceeded (Client.Timeout exceeded while awaiting headers)";
/// How a failure ends if the server speaks no TLS.
pub(crate) const NO_TLS: &str = "http: server gave HTTP response to HTTPS client";

type Result<T, E = Box<dyn std::error::Error + Send + Sync>> = std::result::Result<T, E>;

/// Host and port that are asked.
pub(crate) fn server(container: &Container, get: &HTTPGetAction, ip: &str) -> Result<String, Miss> {
    Ok(place(get.host.as_deref().filter(|host| !host.is_empty()).unwrap_or(ip), port(container, &get.port)?))
}

/// The code and the body of the last answer.
pub(crate) async fn get(
    container: &Container,
    get: &HTTPGetAction,
    ip: &str,
    agent: &str,
    most: Duration,
) -> Result<(u16, Bytes), Miss> {
    let place = server(container, get, ip)?;
    let (scheme, path) =
        (get.scheme.as_deref().unwrap_or("HTTP").to_lowercase(), get.path.as_deref().unwrap_or_default());
    let first = format!("{scheme}://{place}/{}", escaped(path.strip_prefix('/').unwrap_or(path)));
    let followed = async {
        let (mut url, headers) = (Url::parse(&first)?, headers(get, agent, &place)?);
        for _ in 0..REDIRECTS_MAX {
            let (answer, body) = once(&url, headers.clone(), most).await?;
            let next = answer.headers.get(header::LOCATION).and_then(|to| url.join(to.to_str().ok()?).ok());
            match next.filter(|next| answer.status.is_redirection() && next.host() == url.host()) {
                Some(next) => url = next,
                None => return Result::<_>::Ok((answer.status.as_u16(), body)),
            }
        }
        Err(format!("stopped after {REDIRECTS_MAX} redirects").into())
    };
    let answered = tokio::time::timeout(most, followed).await.unwrap_or_else(|_| Err(LATE.into()));
    answered.map_err(|why| Miss::Failed(format!("Get {first:?}: {why}")))
}

/// A path that is no URL's means each of its signs as it is.
fn escaped(path: &str) -> String {
    let is_escape = |after: &str| after.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2;
    match path.split('?').take(1).flat_map(|path| path.split('%').skip(1)).all(is_escape) {
        true => path.to_owned(),
        false => path.replace('%', "%25").replace('?', "%3F"),
    }
}

/// The spec's take the place of the usual ones; an empty one takes them away.
fn headers(get: &HTTPGetAction, agent: &str, place: &str) -> Result<HeaderMap> {
    let mut all = HeaderMap::new();
    for own in get.http_headers.iter().flatten() {
        all.try_append(own.name.parse::<HeaderName>()?, own.value.parse()?)?;
    }
    for (name, usual) in
        [(header::HOST, place), (header::USER_AGENT, agent), (header::ACCEPT, "*/*"), (header::CONNECTION, "close")]
    {
        if all.try_entry(&name)?.or_try_insert(usual.parse()?)?.is_empty() {
            all.remove(name);
        }
    }
    Ok(all)
}

async fn once(url: &Url, headers: HeaderMap, most: Duration) -> Result<(Parts, Bytes)> {
    let (host, port) = url.host_str().zip(url.port_or_known_default()).ok_or("no host and port")?;
    let mut request = Request::get(&url[Position::BeforePath..Position::AfterQuery]).body(Empty::new())?;
    *request.headers_mut() = headers;
    let stream = connect(&format!("{host}:{port}"), most).await?;
    let ends = format!("{}->{}", stream.local_addr()?, stream.peer_addr()?);
    if url.scheme() != "https" {
        return ask(stream, &ends, request).await;
    }
    let name = host.trim_matches(['[', ']']).to_owned().try_into()?;
    // A probe asks whether a pod answers, not who it is. Source: kubelet `prober`, which sets `InsecureSkipVerify`.
    let anyone = transport::tls::client(transport::tls::Trust::Anyone, None)?;
    let secured = tokio_rustls::TlsConnector::from(anyone).connect(name, stream).await;
    let secured = secured.map_err(|error| match error.get_ref().and_then(|inner| inner.downcast_ref()) {
        Some(rustls::Error::InvalidMessage(rustls::InvalidMessage::InvalidContentType)) => io::Error::other(NO_TLS),
        _ => error,
    });
    ask(secured?, &ends, request).await
}

async fn ask(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    ends: &str,
    request: Request<Empty<Bytes>>,
) -> Result<(Parts, Bytes)> {
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let answer = async move {
        let (head, body) = sender.send_request(request).await.map_err(|error| broken(&error, ends))?.into_parts();
        // A server may mind that its answer isn't read. One that is too long, or breaks off, counts all the same.
        Ok((head, whole(body, BODY_BYTES_MAX).await.unwrap_or_default()))
    };
    // The connection ends with its sender.
    tokio::join!(answer, connection).0
}

/// Why no answer came over the connection between two `ends`, in Go's words.
fn broken(error: &hyper::Error, ends: &str) -> String {
    match error.source().and_then(|cause| cause.downcast_ref::<io::Error>()) {
        Some(cause) => format!("read tcp {ends}: read: {}", as_go_says(cause)),
        None if error.is_incomplete_message() || error.is_canceled() => "EOF".to_owned(),
        None => format!("net/http: HTTP/1.x transport connection broken: {error}"),
    }
}
