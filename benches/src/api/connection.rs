//! A client's connection: HTTP/1.1 or HTTP/2 over TLS, one request after another.

use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use futures::FutureExt as _;
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, Uri, header};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use kube::client::ConfigExt as _;
use kube::client::middleware::AuthLayer;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;
use tower::{BoxError, Layer as _, ServiceExt as _};

use super::objects;

/// Bytes of a refusal that are kept.
const SHOWN: usize = 1000;
/// Source: `golang.org/x/net/http2`, `transportDefaultStreamFlow` and `transportDefaultConnFlow`.
const GO_STREAM_WINDOW: u32 = 4 << 20;
const GO_CONNECTION_WINDOW: u32 = 1 << 30;
/// What the bookmark behind a watch's first events says, in any encoding, and more than the bytes that follow in it.
const INITIAL_EVENTS_END: &[u8] = b"k8s.io/initial-events-end";
const BOOKMARK_BYTES_MAX: usize = 1024;

/// Where the API is.
pub(crate) struct Place {
    authority: String,
    host: ServerName<'static>,
    tls: tokio_rustls::TlsConnector,
    /// For users who have a token, not a certificate.
    auth: Option<AuthLayer>,
}

impl Place {
    pub(crate) fn new(config: &kube::Config) -> Result<Self> {
        let uri: &Uri = &config.cluster_url;
        let host = uri.host().context("the kubeconfig's server has no host")?.trim_matches(['[', ']']).to_owned();
        let port = uri.port_u16().unwrap_or(443);
        let tls = Arc::new(config.rustls_client_config()?);
        Ok(Self {
            authority: format!("{host}:{port}"),
            host: ServerName::try_from(host)?,
            tls: tls.into(),
            auth: config.auth_layer()?,
        })
    }

    async fn connect(&self, protocol: &[u8]) -> Result<TokioIo<TlsStream<TcpStream>>> {
        let stream = TcpStream::connect(&self.authority).await?;
        stream.set_nodelay(true)?;
        Ok(TokioIo::new(self.tls.with_alpn(vec![protocol.to_vec()]).connect(self.host.clone(), stream).await?))
    }

    /// What every request of a new connection says.
    async fn headers(&self) -> Result<HeaderMap> {
        let request = Request::builder().header(header::HOST, &self.authority).body(String::new())?;
        let Some(auth) = &self.auth else { return Ok(request.headers().clone()) };
        // kube knows every way to a token, but only puts it into requests.
        let echo =
            |request: Request<String>| std::future::ready(Ok::<_, BoxError>(Response::new(request.headers().clone())));
        let echoed = auth.layer(tower::service_fn(echo)).oneshot(request).boxed();
        Ok(echoed.await.map_err(anyhow::Error::from_boxed).context("getting the user's token")?.into_body())
    }
}

/// What came back.
pub(crate) struct Answer {
    pub(crate) status: StatusCode,
    /// Of a refusal, its beginning.
    pub(crate) body: Vec<u8>,
    pub(crate) length: u64,
}

enum Sender {
    Http1(http1::SendRequest<Full<Bytes>>),
    Http2(http2::SendRequest<Full<Bytes>>),
}

pub(crate) struct Connection {
    sender: Sender,
    /// What stands before each path.
    origin: String,
    headers: HeaderMap,
}

impl Connection {
    pub(crate) async fn open(place: &Place) -> Result<Self> {
        let (sender, connection) = http1::handshake(place.connect(b"http/1.1").await?).await?;
        tokio::spawn(connection);
        Ok(Self { sender: Sender::Http1(sender), origin: String::new(), headers: place.headers().await? })
    }

    /// One of HTTP/2 that asks for gzip.
    pub(crate) async fn as_go(place: &Place) -> Result<Self> {
        let mut builder = http2::Builder::new(TokioExecutor::new());
        builder.initial_stream_window_size(GO_STREAM_WINDOW).initial_connection_window_size(GO_CONNECTION_WINDOW);
        let (sender, connection) = builder.handshake(place.connect(b"h2").await?).await?;
        tokio::spawn(connection);
        let mut headers = place.headers().await?;
        headers.remove(header::HOST);
        headers.insert(header::ACCEPT_ENCODING, HeaderValue::from_static("gzip"));
        Ok(Self { sender: Sender::Http2(sender), origin: format!("https://{}", place.authority), headers })
    }

    async fn send(&mut self, request: Request<Full<Bytes>>) -> hyper::Result<Response<Incoming>> {
        match &mut self.sender {
            Sender::Http1(sender) => {
                sender.ready().await?;
                sender.send_request(request).await
            }
            Sender::Http2(sender) => sender.send_request(request).await,
        }
    }

    /// Asks for all further answers in a media type.
    pub(crate) fn accepting(mut self, media: &'static str) -> Self {
        self.headers.insert(header::ACCEPT, HeaderValue::from_static(media));
        self
    }

    fn request(&self, path: &str) -> http::request::Builder {
        let request = Request::get([&self.origin, path].concat());
        self.headers.iter().fold(request, |request, (name, value)| request.header(name, value))
    }

    /// The body of what is at a path, as it comes.
    pub(crate) async fn read(&mut self, path: &str) -> Result<Incoming> {
        let request = self.request(path).body(Full::default())?;
        let answer = self.send(request).await?;
        ensure!(answer.status().is_success(), "the API answered {}", answer.status());
        Ok(answer.into_body())
    }

    /// The revision that a collection is at.
    pub(crate) async fn revision(&mut self, path: &str) -> Result<String> {
        let body = self.read(&format!("{path}?limit=1")).await?.collect().await?.to_bytes();
        let list: serde_json::Value = serde_json::from_slice(&body)?;
        Ok(list["metadata"]["resourceVersion"].as_str().context("a list without a revision")?.to_owned())
    }

    pub(crate) async fn ask(&mut self, asked: &objects::Request) -> Result<Answer> {
        let mut request = self.request(&asked.path).method(asked.method.clone());
        if !asked.media.is_empty() {
            request = request.header(header::CONTENT_TYPE, asked.media);
        }
        let answer = self.send(request.body(Full::new(asked.body.clone().into()))?).await?;
        let (parts, mut incoming) = answer.into_parts();
        if parts.status.is_success() && asked.path.ends_with(objects::INITIAL_EVENTS) {
            return Ok(Answer { status: parts.status, body: Vec::new(), length: initial_events(incoming).await? });
        }
        let (mut body, mut length) = (Vec::new(), 0);
        while let Some(frame) = incoming.frame().await {
            let frame = frame?;
            let Some(bytes) = frame.data_ref() else { continue };
            length += bytes.len() as u64;
            if !parts.status.is_success() && body.len() < SHOWN {
                body.extend_from_slice(bytes);
            }
        }
        Ok(Answer { status: parts.status, body, length })
    }
}

/// Reads a watch to the end of its first events, behind which nothing is to change; how many bytes they had.
async fn initial_events(mut incoming: Incoming) -> Result<u64> {
    let (mut last, mut length) = (Vec::new(), 0);
    while memchr::memmem::find(&last, INITIAL_EVENTS_END).is_none() {
        let frame = incoming.frame().await.context("the watch ended within its first events")??;
        let Some(bytes) = frame.data_ref() else { continue };
        length += bytes.len() as u64;
        last.drain(..last.len().saturating_sub(INITIAL_EVENTS_END.len()));
        last.extend_from_slice(&bytes[bytes.len().saturating_sub(BOOKMARK_BYTES_MAX)..]);
    }
    Ok(length)
}
