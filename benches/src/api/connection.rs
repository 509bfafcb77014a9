//! A client's connection: HTTP/1.1 over TLS, one request after another.

use std::sync::Arc;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use futures::FutureExt as _;
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, Uri, header};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper_util::rt::TokioIo;
use kube::client::ConfigExt as _;
use kube::client::middleware::AuthLayer;
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tower::{BoxError, Layer as _, ServiceExt as _};

use super::objects;

/// Bytes of a refusal that are kept.
const SHOWN: usize = 1000;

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

pub(crate) struct Connection {
    sender: SendRequest<Full<Bytes>>,
    headers: HeaderMap,
}

impl Connection {
    pub(crate) async fn open(place: &Place) -> Result<Self> {
        let stream = TcpStream::connect(&place.authority).await?;
        stream.set_nodelay(true)?;
        let stream = place.tls.connect(place.host.clone(), stream).await?;
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        Ok(Self { sender, headers: place.headers().await? })
    }

    /// Asks for all further answers in a media type.
    pub(crate) fn accepting(mut self, media: &'static str) -> Self {
        self.headers.insert(header::ACCEPT, HeaderValue::from_static(media));
        self
    }

    fn request(&self, path: &str) -> http::request::Builder {
        self.headers.iter().fold(Request::get(path), |request, (name, value)| request.header(name, value))
    }

    /// The body of what is at a path, as it comes.
    pub(crate) async fn read(&mut self, path: &str) -> Result<Incoming> {
        self.sender.ready().await?;
        let request = self.request(path).body(Full::default())?;
        let answer = self.sender.send_request(request).await?;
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
        self.sender.ready().await?;
        let mut request = self.request(&asked.path).method(asked.method.clone());
        if !asked.media.is_empty() {
            request = request.header(header::CONTENT_TYPE, asked.media);
        }
        let answer = self.sender.send_request(request.body(Full::new(asked.body.clone().into()))?).await?;
        let (parts, mut incoming) = answer.into_parts();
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
