//! The client port: gRPC and HTTP on one listener, TLS if configured.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{RawQuery, Request, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use axum::routing::{any, get};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use store_core::wire::AlarmType;
use tower::Service as _;

use crate::auth::CommonName;
use crate::calls::Calls;
use crate::closing::Doors;
use crate::config::Config;
use crate::gateway;
use crate::grpc::{Service, VERSION};
use crate::health;
use crate::http2;
use crate::listener::{Listener, Stream};
use crate::metrics::Now;
use crate::opening::opened;
use crate::tls::{self, ServerTls};

/// Connections of a listener that are served at once; others wait in the kernel.
const CONNECTIONS_MAX: usize = 10_000;
/// Of the files that may be open, those for log, state and peers: a member that can't open its next segment ends.
const FILES_KEPT: usize = 1024;
const PROMETHEUS_TEXT: &str = "text/plain; version=0.0.4; charset=utf-8";
const HEALTHY: (StatusCode, &str) = (StatusCode::OK, r#"{"health":"true","reason":""}"#);
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);

/// etcd's HTTP paths.
fn http(service: &Service) -> Router {
    Router::new()
        .route("/health", get(health))
        .route("/version", get(version))
        .route("/metrics", get(metrics))
        .merge(health::routes())
        .with_state(service.clone())
}

/// What clients find behind a listener.
#[derive(Clone)]
pub(crate) struct Front {
    /// Keys, which connections answer by themselves; `None` where there is no more than HTTP's paths.
    keys: Option<Service>,
    /// All paths.
    router: Router,
}

impl Front {
    /// etcd's HTTP paths beside its gRPC services, and these in JSON.
    pub(crate) fn new(service: &Service, doors: &Doors) -> Self {
        let calls = Calls::new(service, doors.closing.clone());
        let router = http(service).fallback_service(any(other).with_state(calls.clone()));
        let has_gateway = service.config.grpc_gateway;
        let router = if has_gateway { router.merge(gateway::routes(calls, service)) } else { router };
        Self { keys: Some(service.clone()), router }
    }

    /// HTTP's paths alone.
    pub(crate) fn http(service: &Service) -> Self {
        Self { keys: None, router: http(service) }
    }

    /// Who answers for keys.
    pub(crate) fn keys(&self) -> Option<&Service> {
        self.keys.as_ref()
    }

    pub(crate) async fn answer(mut self, request: Request) -> Result<Response, Infallible> {
        self.router.call(request).await
    }
}

/// gRPC says with 200 that it doesn't know a call. A script or a probe would take that for success.
async fn other(State(calls): State<Calls>, request: Request) -> Response {
    let kind = request.headers().get(header::CONTENT_TYPE);
    if kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc")) {
        return calls.answer(request).await;
    }
    (StatusCode::NOT_FOUND, "404 page not found\n").into_response()
}

/// Whether a query such as `exclude=NOSPACE&serializable=true` says this.
fn says(query: Option<&str>, name: &str, value: &str) -> bool {
    let pairs = query.unwrap_or_default().split('&').filter_map(|pair| pair.split_once('='));
    pairs.into_iter().any(|pair| pair == (name, value))
}

/// Source: etcd `server/etcdserver/api/etcdhttp/health.go`.
async fn health(State(service): State<Service>, RawQuery(query): RawQuery) -> (StatusCode, &'static str) {
    let (query, alarms) = (query.as_deref(), service.engine.state.alarms());
    let is_raised = |kind: AlarmType| !says(query, "exclude", kind.as_str_name()) && alarms.is_raised(kind);
    let reason = match () {
        () if is_raised(AlarmType::Nospace) => r#"{"health":"false","reason":"ALARM NOSPACE"}"#,
        () if is_raised(AlarmType::Corrupt) => r#"{"health":"false","reason":"ALARM CORRUPT"}"#,
        // Only whether this member answers, whatever the others do.
        () if says(query, "serializable", "true") => "",
        // Healthy is who can answer a linearizable read.
        () if service.engine.linearize().await.is_ok() => "",
        () => r#"{"health":"false","reason":"RAFT NO LEADER"}"#,
    };
    service.engine.metrics.health.asked(reason.is_empty());
    if reason.is_empty() {
        return HEALTHY;
    }
    (StatusCode::SERVICE_UNAVAILABLE, reason)
}

async fn version() -> ([(header::HeaderName, &'static str); 1], String) {
    let versions = format!(r#"{{"etcdserver":"{VERSION}","etcdcluster":"3.6.0","storage":"3.6.0"}}"#);
    ([(header::CONTENT_TYPE, "application/json")], versions)
}

async fn metrics(State(service): State<Service>) -> ([(header::HeaderName, &'static str); 1], String) {
    // It may wait a second for the state, and this may be the only thread for clients.
    let engine = service.engine.clone();
    let figures = tokio::task::spawn_blocking(move || engine.state.figures()).await.ok().flatten();
    let engine = &service.engine;
    let position = *engine.position().borrow();
    let now = Now {
        has_leader: position.leader != 0,
        is_leader: position.leader == engine.id,
        is_learner: service.is_learner(),
        committed: position.committed,
        applied: engine.applied(),
        pending_proposals: engine.pending() as u64,
        revision: engine.state.revision(),
        figures,
        bytes_live: engine.state.live_bytes(),
        quota: service.config.quota().map_or(service.config.quota_backend_bytes, u64::cast_signed),
    };
    ([(header::CONTENT_TYPE, PROMETHEUS_TEXT)], engine.metrics.render(&now))
}

/// A listener's share of the files. Each has its own: a flood at one doesn't keep who asks for health out of another.
fn connections_max(config: &Config) -> usize {
    let files = rlimit::Resource::NOFILE.get().ok().and_then(|(soft, _)| soft.try_into().ok()).unwrap_or(usize::MAX);
    let listeners = config.listen_client_urls.len() + config.listen_metrics_urls.len();
    ((files - FILES_KEPT.min(files / 2)) / listeners.max(1)).min(CONNECTIONS_MAX)
}

/// Lets clients in until the doors close.
pub(crate) async fn serve(listener: Listener, tls: Option<ServerTls>, front: Front, config: Arc<Config>, doors: Doors) {
    let slots = Arc::new(tokio::sync::Semaphore::new(connections_max(&config)));
    // Who waits until everybody has gone waits for this one too: it may just be letting the last one in.
    let _open = doors.connections.token();
    loop {
        let next = async { (slots.clone().acquire_owned().await, listener.accept().await) };
        let (slot, accepted) = tokio::select! {
            biased;
            () = doors.closing.cancelled() => return,
            () = doors.stop.cancelled() => return,
            next = next => next,
        };
        let Ok(stream) = accepted else {
            tokio::time::sleep(Duration::from_millis(50)).await;
            continue;
        };
        let (tls, front, config) = (tls.clone(), front.clone(), config.clone());
        let (connections, doors) = (doors.connections.clone(), doors.clone());
        connections.spawn(async move {
            let _slot = slot;
            let Some(tls) = tls else {
                return connection(stream, CommonName::default(), front, &config, &doors).await;
            };
            let handshake = tokio_rustls::TlsAcceptor::from(tls.get()).accept(stream);
            let shaken = tokio::select! {
                () = doors.closing.cancelled() => return,
                () = doors.stop.cancelled() => return,
                shaken = tokio::time::timeout(HANDSHAKE_MAX, handshake) => shaken,
            };
            match shaken {
                Ok(Ok(stream)) => {
                    let shown = stream.get_ref().1.peer_certificates();
                    let name = tls::common_name(shown.filter(|_| config.client_tls.client_cert_auth));
                    connection(stream, CommonName(name), front, &config, &doors).await;
                }
                Ok(Err(error)) => tls::tell_refused(&error, "rejected connection on client endpoint"),
                // Who only connects is no news.
                Err(_) => {}
            }
        });
    }
}

async fn connection(stream: impl Stream + 'static, name: CommonName, front: Front, config: &Config, doors: &Doors) {
    let opened = tokio::select! {
        () = doors.closing.cancelled() => return,
        () = doors.stop.cancelled() => return,
        opened = opened(stream) => opened,
    };
    match opened {
        Ok(stream) if stream.is_http2 => http2::serve(stream, name, front, config, doors).await,
        Ok(stream) => http1(stream, name, front, doors).await,
        // A client that breaks off is its own affair.
        Err(_) => {}
    }
}

async fn http1(stream: impl Stream + 'static, name: CommonName, front: Front, doors: &Doors) {
    let answered = service_fn(move |request: hyper::Request<Incoming>| {
        let mut request = request.map(Body::new);
        request.extensions_mut().insert(name.clone());
        front.clone().answer(request)
    });
    let mut connection = pin!(http1::Builder::new().serve_connection(TokioIo::new(stream), answered));
    tokio::select! {
        _ = connection.as_mut() => return,
        () = doors.stop.cancelled() => return,
        () = doors.closing.cancelled() => connection.as_mut().graceful_shutdown(),
    }
    tokio::select! {
        _ = connection => {}
        () = doors.stop.cancelled() => {}
    }
}
