//! What load balancers ask: at a Service's health check node port whether this node has endpoints of it, and at one port for all
//! others whether the node is to get traffic at all (`/healthz`; `/livez` passes over that it is about to go).
//!
//! Source: `pkg/proxy/healthcheck`, KEP-3836.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::RwLock;
use proxy_core::ruleset::Health;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

/// Load balancers that ask at a time, on one port.
const CONNECTIONS_MAX: usize = 64;
/// How long one may stay connected.
const CONNECTION_MAX: Duration = Duration::from_secs(60);
/// How long one may take to ask.
const QUESTION_MAX: Duration = Duration::from_secs(10);
/// A pause before a port is tried again that can't be had.
const PAUSE: Duration = Duration::from_secs(5);

/// How the proxy is.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct State {
    /// While the kernel hasn't taken a change: from when on that is too long.
    pub(crate) overdue_at: Option<Instant>,
    /// The node is about to be removed.
    pub(crate) is_leaving: bool,
}

impl State {
    fn is_healthy(self) -> bool {
        self.overdue_at.is_none_or(|at| Instant::now() < at)
    }
}

/// All that answers are made of.
#[derive(Default)]
struct Known {
    state: State,
    services: BTreeMap<u16, Health>,
}

/// The ports that are served.
pub(crate) struct Ports {
    /// Any address of the families that are served.
    any: IpAddr,
    own: Option<u16>,
    known: Arc<RwLock<Known>>,
    served: BTreeMap<u16, DropGuard>,
}

impl Ports {
    /// `own`: the one that is no Service's.
    pub(crate) fn new(any: IpAddr, own: Option<u16>) -> Self {
        Self { any, own, known: Arc::default(), served: BTreeMap::new() }
    }

    pub(crate) fn change(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.known.write().state);
    }

    /// Serves these beside its own, and no others.
    pub(crate) fn set(&mut self, services: BTreeMap<u16, Health>) {
        self.served.retain(|number, _| services.contains_key(number) || self.own == Some(*number));
        let wanted: Vec<u16> = services.keys().copied().chain(self.own).collect();
        self.known.write().services = services;
        for number in wanted {
            self.served.entry(number).or_insert_with(|| {
                let stop = CancellationToken::new();
                let served = serve((self.any, number), Arc::clone(&self.known), stop.clone());
                tokio::spawn(stop.clone().run_until_cancelled_owned(served));
                stop.drop_guard()
            });
        }
    }
}

async fn serve(at: (IpAddr, u16), known: Arc<RwLock<Known>>, stop: CancellationToken) {
    let (places, mut is_told) = (Arc::new(Semaphore::new(CONNECTIONS_MAX)), false);
    loop {
        match TcpListener::bind(at).await {
            Ok(listener) => loop {
                let Ok((stream, _)) = listener.accept().await else { break };
                // Closed at once, if all places are taken.
                let Ok(place) = Arc::clone(&places).try_acquire_owned() else { continue };
                let known = Arc::clone(&known);
                tokio::spawn(stop.clone().run_until_cancelled_owned(async move {
                    // Who stays longer, or leaves early, asks again.
                    let _ = timeout(CONNECTION_MAX, converse(stream, at.1, known)).await;
                    drop(place);
                }));
            },
            Err(error) if !std::mem::replace(&mut is_told, true) => {
                tracing::warn!(%error, port = at.1, "load balancers can't ask for health until this port is free");
            }
            Err(_) => {}
        }
        sleep(PAUSE).await;
    }
}

async fn converse(stream: TcpStream, port: u16, known: Arc<RwLock<Known>>) -> hyper::Result<()> {
    let answer = service_fn(move |request: Request<Incoming>| {
        let Known { state, services } = &*known.read();
        let answer =
            services.get(&port).map_or_else(|| of_node(*state, request.uri().path()), |it| of_service(*state, it));
        async move { Ok::<_, Infallible>(answer) }
    });
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(QUESTION_MAX);
    http.serve_connection(TokioIo::new(stream), answer).await
}

fn respond(is_well: bool, body: String) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::new(Bytes::from(body)));
    if !is_well {
        *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
    }
    response.headers_mut().insert("content-type", hyper::header::HeaderValue::from_static("application/json"));
    response
}

fn of_node(state: State, path: &str) -> Response<Full<Bytes>> {
    let (healthy, eligible) = (state.is_healthy(), !state.is_leaving);
    match path {
        "/healthz" => {
            respond(healthy && eligible, format!(r#"{{"healthy":{},"nodeEligible":{eligible}}}"#, healthy && eligible))
        }
        "/livez" => respond(healthy, format!(r#"{{"healthy":{healthy}}}"#)),
        _ => {
            let mut response = Response::default();
            *response.status_mut() = StatusCode::NOT_FOUND;
            response
        }
    }
}

fn of_service(state: State, health: &Health) -> Response<Full<Bytes>> {
    let ((namespace, name), healthy) = (&health.service, state.is_healthy());
    let body = format!(
        "{{\n\t\"service\": {{\n\t\t\"namespace\": \"{namespace}\",\n\t\t\"name\": \"{name}\"\n\t}},\n\t\"localEndpoints\": {},\n\t\"serviceProxyHealthy\": {healthy}\n}}",
        health.local
    );
    let mut response = respond(healthy && health.local > 0, body);
    response.headers_mut().insert("x-load-balancing-endpoint-weight", health.local.into());
    response
}
