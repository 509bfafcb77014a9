//! Calls to admission webhooks: a review out, an answer back. Connections are kept: a handshake costs more than all else.

mod credentials;

use std::sync::Arc;
use std::time::{Duration, Instant};

use api::resources;
use apiserver_core::admission::webhook;
use apiserver_core::{meta, storage_form};
use base64::Engine as _;
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Response, header};
use rustls::ClientConfig;
use serde::de::IgnoredAny;
use serde_json::Value;
use transport::tls::{self, Trust};
use transport::whole::{Unread, whole};
use url::{Position, Url};

pub(crate) use self::credentials::Credentials;
use self::credentials::Shown;
use crate::app::App;
use crate::http::full;
use crate::large;
use crate::outgoing::{self, Destination, REQUESTS_MAX, Sender};
use crate::{proxy, read};

/// Largest answer, beside what it repeats of the review: an object and a patch of it.
const ANSWER_BYTES_MAX: usize = 2 * crate::http::BODY_BYTES_MAX;
/// What a conversion may take; its definition has no say in that.
const CONVERSION_SECONDS: u64 = 30;
/// The port of a service that doesn't name one.
const PORT: u64 = 443;

/// Connections that are kept for all webhooks together, and for how long each is used: a Service's pods come and go.
const KEPT_MAX: usize = 256;
const AGE_MAX: Duration = Duration::from_secs(30);

/// What a webhook is for. Each sort is shown credentials of its own.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sort {
    Mutating,
    Validating,
    Converting,
}

/// A review as JSON, and the [`branches`](api::decode::branches) that its answer may have.
pub(crate) struct Asked {
    pub(crate) review: Bytes,
    pub(crate) branches: usize,
}

/// Why there is no answer.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Failure {
    #[error("{0}")]
    Broken(String),
    /// There is one that Kubernetes would read, and it may be a refusal. The author of the object may have made it so large or deep.
    #[error("{0}")]
    Excessive(String),
}

impl From<String> for Failure {
    fn from(why: String) -> Self {
        Self::Broken(why)
    }
}

/// A connection to where a `clientConfig` points.
pub(crate) struct Line {
    sort: Sort,
    config: Value,
    to: Destination,
    path: String,
    authorization: Option<HeaderValue>,
    sender: Sender,
    opened: Instant,
}

impl Line {
    async fn open(app: &App, sort: Sort, config: &Value) -> Result<Self, String> {
        let (mut to, path) = place(app, config).await?;
        let Shown { authorization, certificate } = match sort {
            Sort::Mutating => app.plugins.mutating.shown_to(&to.host).await?,
            Sort::Validating => app.plugins.validating.shown_to(&to.host).await?,
            Sort::Converting => Shown::default(),
        };
        if let Some((tls, certificate)) = to.tls.as_mut().zip(certificate) {
            Arc::make_mut(tls).client_auth_cert_resolver = certificate;
        }
        let sender = outgoing::connect(&to).await?;
        Ok(Self { sort, config: config.clone(), to, path, authorization, sender, opened: Instant::now() })
    }

    /// What is asked for: a query alone is one of the webhook's own path.
    fn target(&self, at: &str) -> String {
        [if at.starts_with('?') { &self.path } else { "" }, at].concat()
    }

    /// Where an answer says to send the same again. Another host isn't the one that was trusted with reviews and credentials.
    fn redirected(&self, at: &str, answer: &Response<Bytes>) -> Option<String> {
        let location =
            answer.headers().get(header::LOCATION).filter(|_| matches!(answer.status().as_u16(), 307 | 308))?;
        let from = Url::parse(&format!("https://{}{}", self.to.host, self.target(at))).ok()?;
        let to = from.join(location.to_str().ok()?).ok()?;
        (to.origin() == from.origin()).then(|| to[Position::BeforePath..Position::AfterQuery].to_owned())
    }

    async fn ask(&mut self, at: &str, review: Bytes) -> Result<Response<Bytes>, Failure> {
        let json = HeaderValue::from_static("application/json");
        let agent = (header::USER_AGENT, HeaderValue::from_static("kube-apiserver-admission"));
        let mut headers = HeaderMap::from_iter([(header::CONTENT_TYPE, json.clone()), (header::ACCEPT, json), agent]);
        headers.extend(self.authorization.clone().map(|shown| (header::AUTHORIZATION, shown)));
        // Many repeat the review, and a page of a list may grow by its conversion.
        let most = ANSWER_BYTES_MAX + 2 * escaped_bytes(&review);
        let request = outgoing::request(&self.to, Method::POST, &self.target(at), headers, full(review))?;
        let (head, body) = outgoing::ask_head(&mut self.sender, &self.to, request).await?.into_parts();
        let why = |error: &Unread| format!("asking {}: {error}", self.to.address);
        match whole(body, most).await {
            Ok(body) => Ok(Response::from_parts(head, body)),
            Err(error @ Unread::TooLong(_)) if head.status.is_success() => Err(Failure::Excessive(why(&error))),
            Err(error) => Err(why(&error).into()),
        }
    }
}

/// How long JSON is when another writes it anew: Go escapes what HTML would misread, and Python all beyond ASCII.
fn escaped_bytes(json: &[u8]) -> usize {
    let escaped = |byte: &u8| match byte {
        b'<' | b'>' | b'&' | 0x7f => 6,
        0x80.. => 3,
        _ => 1,
    };
    json.iter().map(escaped).sum()
}

fn kept(app: &App, sort: Sort, config: &Value) -> Option<Line> {
    let mut lines = app.lines.lock();
    lines.retain(|line| !line.sender.is_closed() && line.opened.elapsed() < AGE_MAX);
    let at = lines.iter().rposition(|line| line.sort == sort && line.config == *config)?;
    Some(lines.remove(at))
}

fn keep(app: &App, line: Line) {
    let mut lines = app.lines.lock();
    if lines.len() < KEPT_MAX {
        lines.push(line);
    }
}

/// Sends a review; the answer, or why there is none. The webhook is told how long it has, which is less than it may take if its
/// request has little time `left`.
pub(crate) async fn ask(
    app: &App,
    sort: Sort,
    hook: &Value,
    asked: Asked,
    left: Option<Duration>,
) -> Result<Value, Failure> {
    let config = &hook["clientConfig"];
    let seconds = if sort == Sort::Converting { CONVERSION_SECONDS } else { webhook::seconds(hook) };
    // It isn't given up for that: who sets a short timeout mustn't get past a webhook that fails open.
    let query = format!("?timeout={}s", left.map_or(seconds, |left| seconds.min(left.as_secs() + 1)));
    let sent = Box::pin(send(app, sort, config, &query, asked));
    // In Go's words, which Kubernetes' conformance tests look for.
    let late =
        |_| Err(format!("failed to call webhook: Post \"{}{query}\": context deadline exceeded", url(config)).into());
    large::wait_for(tokio::time::timeout(Duration::from_secs(seconds), sent)).await.unwrap_or_else(late)
}

/// A `clientConfig` as people know it.
fn url(config: &Value) -> String {
    let Some(service) = config.get("service") else { return meta::text(config, "/url").to_owned() };
    let [name, namespace, path] = ["/name", "/namespace", "/path"].map(|field| meta::text(service, field));
    format!("https://{name}.{namespace}.svc:{}{path}", service.get("port").and_then(Value::as_u64).unwrap_or(PORT))
}

/// Where a `clientConfig` points, and the path there.
async fn place(app: &App, config: &Value) -> Result<(Destination, String), String> {
    let bundle = base64::engine::general_purpose::STANDARD.decode(meta::text(config, "/caBundle"));
    let bundle = bundle.map_err(|error| format!("caBundle: {error}"))?;
    let tls = Some(tls::client(Trust::of_bundle(&bundle), None).map_err(|error| error.to_string())?);
    let url = meta::text(config, "/url");
    if !url.is_empty() {
        if !url.starts_with("https://") {
            return Err(format!("{url:?} is no https URL"));
        }
        return Destination::of_url(url, tls);
    }
    let service = config.get("service").ok_or("it names neither a URL nor a service")?;
    let path = format!("/{}", meta::text(service, "/path").trim_start_matches('/'));
    Ok((of_service(app, service, tls).await?, path))
}

/// The service that a `{namespace, name, port}` refers to.
pub(crate) async fn of_service(
    app: &App,
    service: &Value,
    tls: Option<Arc<ClientConfig>>,
) -> Result<Destination, String> {
    let (name, namespace) = (meta::text(service, "/name"), meta::text(service, "/namespace"));
    let port = service.get("port").and_then(Value::as_u64).unwrap_or(PORT);
    let services = resources::find("", "v1", "services").ok_or("the schema has no services")?;
    let found =
        app.storage.get(&storage_form::key(services, namespace, name)).await.map_err(|error| error.to_string())?;
    let found = found.ok_or_else(|| format!("service {name:?} not found"))?;
    let found = read::decode(services, &found).map_err(|error| error.to_string())?;
    let address = match meta::text(&found, "/spec/clusterIP") {
        _ if found["spec"]["type"] == "ExternalName" => {
            format!("{}:{port}", meta::text(&found, "/spec/externalName"))
        }
        _ if app.config.dials_endpoints => {
            proxy::endpoint(app, namespace, name, port).await.map_err(|error| error.to_string())?
        }
        "" | "None" => return Err(format!("service {namespace}/{name} has no cluster IP")),
        ip if ip.contains(':') => format!("[{ip}]:{port}"),
        ip => format!("{ip}:{port}"),
    };
    Ok(Destination { host: format!("{name}.{namespace}.svc:{port}"), address, tls, proxy: None })
}

async fn send(app: &App, sort: Sort, config: &Value, query: &str, asked: Asked) -> Result<Value, Failure> {
    let Asked { review, branches } = asked;
    let (mut answer, mut line) = exchange(app, sort, config, query, &review).await?;
    let mut at = query.to_owned();
    for _ in 1..REQUESTS_MAX {
        let Some(next) = line.redirected(&at, &answer) else { break };
        at = next;
        keep(app, line);
        (answer, line) = exchange(app, sort, config, &at, &review).await?;
    }
    let (code, body, address) = (answer.status(), answer.body(), &line.to.address);
    if !code.is_success() {
        return Err(format!("{address} answered {code}: {:.256}", String::from_utf8_lossy(body)).into());
    }
    let answer = api::decode::value_within(body, branches).map_err(|error| {
        let why = format!("decoding the answer of {address}: {error}");
        if serde_json::from_slice::<IgnoredAny>(body).is_ok() { Failure::Excessive(why) } else { Failure::Broken(why) }
    })?;
    keep(app, line);
    Ok(answer)
}

/// One request, over a connection that was kept or else a new one.
async fn exchange(
    app: &App,
    sort: Sort,
    config: &Value,
    at: &str,
    review: &Bytes,
) -> Result<(Response<Bytes>, Line), Failure> {
    // The other side may just have closed one that was kept. Webhooks have no side effects that can't be repeated.
    if let Some(mut line) = kept(app, sort, config)
        && let Ok(answer) = line.ask(at, review.clone()).await
    {
        return Ok((answer, line));
    }
    let mut line = Line::open(app, sort, config).await?;
    Ok((line.ask(at, review.clone()).await?, line))
}
