//! The agent's HTTPS server: logs, exec, attach, forwarded ports and usage, for the apiserver and whom it allows.
//!
//! Paths are kubelet's (`pkg/kubelet/server/server.go`):
//! `/containerLogs/NS/POD/CONTAINER`, `/exec/…`, `/attach/…`, `/portForward/NS/POD`,
//! `/stats/summary`, `/metrics`, `/metrics/resource`, `/metrics/probes`, `/pods`, `/healthz`; and one of its own,
//! `/volumes/NAME`. Checkpoints of containers are refused.

mod access;
mod crowd;
pub(crate) mod folders;
pub(crate) mod logs;
mod measures;
mod socket;
mod spdy;
mod streams;
mod summary;
mod tunnel;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Path, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get, put};
use axum::{Router, middleware};
use hyper::service::{Service as _, service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use hyper_util::service::TowerToHyperService;
use k8s_cri::v1 as cri;
use kube::Client;
use parking_lot::Mutex;
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use transport::idle::Requests;
use transport::paced::{Paced, Turns, pace};

use crate::config::Serving;
use crate::cri::{CONTAINER_NAME, Cri, CriError, POD_NAME, POD_NAMESPACE, POD_UID};
use crate::drivers::Drivers;
use crate::pods::Told;
use crate::probes::Probed;
use crate::tls;
use crate::volumes::usage::{self, Measured};
use access::Access;
use crowd::{Crowd, Standing};
use socket::Places;

/// Connections at once.
const CONNECTIONS_MAX: usize = 1000;
/// How long a client may take to prove who it is.
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// How long a connection may go without a request. Any pod can open one.
const IDLE_MAX: Duration = Duration::from_secs(30);

/// What handlers ask.
#[derive(Clone)]
pub(crate) struct Shared {
    pub(crate) cri: Cri,
    pub(crate) client: Client,
    /// The node's name.
    pub(crate) node: String,
    /// The agent's data folder.
    pub(crate) data_dir: PathBuf,
    /// Of all pods.
    pub(crate) owner: mpsc::Sender<Told>,
    pub(crate) probed: Probed,
    pub(crate) drivers: Arc<Drivers>,
    pub(crate) places: Places,
    pub(crate) shutdown: CancellationToken,
}

/// Why the server doesn't start.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    /// The certificates are of no use.
    #[error(transparent)]
    Tls(#[from] transport::tls::TlsError),
    /// The port isn't free.
    #[error("port {port} for logs and exec is not free: stop what uses it, or choose another")]
    Port {
        /// The port.
        port: u16,
        /// What the system says.
        #[source]
        source: std::io::Error,
    },
}

/// Begins to serve; returns once the port is taken.
pub(crate) async fn start(serving: &Serving, has_v6: bool, shared: Shared) -> Result<(), ServeError> {
    let tls = tls::Renewed::read(serving)?;
    // A socket of IPv6 hears IPv4 as well.
    let everywhere = if has_v6 { IpAddr::V6(Ipv6Addr::UNSPECIFIED) } else { IpAddr::V4(Ipv4Addr::UNSPECIFIED) };
    let address = SocketAddr::new(everywhere, serving.port);
    let listener =
        transport::tcp::listen(address).await.map_err(|source| ServeError::Port { port: serving.port, source })?;
    let access = Arc::new(Access::new(shared.client.clone(), &shared.node));
    let router = Router::new()
        .route("/healthz", get(|| async { "ok" }))
        .route("/pods", get(pods))
        .route("/metrics", get(measures::agent))
        .route("/metrics/resource", get(measures::resource))
        .route("/metrics/probes", get(measures::probes))
        .route("/checkpoint/{namespace}/{pod}/{container}", any(refuse_checkpoint))
        .route("/stats/summary", get(summary::serve))
        .route("/volumes/{name}", put(folders::make).delete(folders::remove))
        .route("/containerLogs/{namespace}/{pod}/{container}", get(logs::serve))
        .route("/exec/{namespace}/{pod}/{container}", any(streams::exec))
        .route("/attach/{namespace}/{pod}/{container}", any(streams::attach))
        .route("/portForward/{namespace}/{pod}", any(tunnel::port_forward))
        .layer(middleware::from_fn_with_state(access, access::guard))
        .with_state(shared.clone());
    tokio::spawn(accept(listener, tls, router, shared.shutdown));
    Ok(())
}

async fn accept(listener: TcpListener, tls: tls::Renewed, router: Router, shutdown: CancellationToken) {
    let tls = Arc::new(Mutex::new(tls));
    let (mut crowd, turns) = (Crowd::new(CONNECTIONS_MAX), Turns::default());
    loop {
        let stream = tokio::select! {
            () = shutdown.cancelled() => return,
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) => stream,
                Err(error) => {
                    tracing::warn!(%error, "a connection was not accepted");
                    tokio::time::sleep(Duration::from_millis(100)).await;
                    continue;
                }
            },
        };
        let room = crowd.admit().await;
        // A socket that refuses still works.
        let _ = transport::tcp::tend(&stream);
        // Any pod can reach this port, and probes and heartbeats have the same threads.
        let turns = turns.clone();
        let stream = pace(stream, move || turns.clone());
        let (tls, router, shutdown) = (tls.clone(), router.clone(), shutdown.clone());
        tokio::spawn(async move {
            tokio::select! {
                () = shutdown.cancelled() => {}
                () = room.evicted.cancelled() => {}
                () = serve(stream, &tls, router, &room.standing) => {}
            }
            drop(room);
        });
    }
}

async fn serve(stream: Paced, tls: &Mutex<tls::Renewed>, router: Router, standing: &Standing) {
    let acceptor = TlsAcceptor::from(tls.lock().config());
    let stream = match tokio::time::timeout(HANDSHAKE_MAX, acceptor.accept(stream)).await {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) => return tracing::debug!(%error, "a client was refused"),
        Err(_) => return tracing::debug!("a client took too long to say who it is"),
    };
    let chain = stream.get_ref().1.peer_certificates().unwrap_or_default().to_vec();
    let service = TowerToHyperService::new(router);
    let (server, requests) = (auto::Builder::new(TokioExecutor::new()), Requests::default());
    let counted = service_fn(|mut request: axum::http::Request<_>| {
        let clients = tls.lock().clients();
        request.extensions_mut().insert(tls::certified(&chain, &clients));
        request.extensions_mut().insert(standing.clone());
        let (open, answer) = (requests.begin(), service.call(request));
        async move { answer.await.map(|response| open.until_end_of(response)) }
    });
    let connection = pin!(server.serve_connection_with_upgrades(TokioIo::new(stream), counted));
    if let Err(error) = requests.serve(connection, IDLE_MAX, std::future::pending::<()>()).await {
        tracing::debug!(error = &*error as &dyn std::error::Error, "a connection ended");
    }
}

impl Shared {
    /// How full the volumes of claims are.
    async fn volumes(&self) -> Vec<Measured> {
        usage::measure(&self.data_dir, &self.drivers, &crate::pods::running(&self.owner).await).await
    }
}

/// `GET /pods`: as they were last heard of, so also while the API is away.
async fn pods(State(shared): State<Shared>) -> Result<impl IntoResponse, Refusal> {
    let all = crate::pods::all(&shared.owner).await;
    let items = serde_json::to_string(&all.iter().map(Arc::as_ref).collect::<Vec<_>>());
    let items = items.map_err(|error| Refusal(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))?;
    let text = format!(r#"{{"kind":"PodList","apiVersion":"v1","metadata":{{}},"items":{items}}}"#);
    Ok(([(header::CONTENT_TYPE, "application/json")], text))
}

/// Whoever moves containers must know that nothing was written.
async fn refuse_checkpoint() -> Refusal {
    Refusal(StatusCode::NOT_IMPLEMENTED, "this node doesn't make checkpoints of containers".to_owned())
}

/// Namespace, pod and container of a request's path.
type Place = Path<(String, String, String)>;

/// A refusal, as plain text.
struct Refusal(StatusCode, String);

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        (self.0, self.1).into_response()
    }
}

impl From<CriError> for Refusal {
    fn from(error: CriError) -> Self {
        let code = if error.is_not_found() { StatusCode::NOT_FOUND } else { StatusCode::INTERNAL_SERVER_ERROR };
        Self(code, error.to_string())
    }
}

/// A container in the runtime, with the UID of its pod.
#[derive(Clone)]
struct Located {
    id: String,
    uid: String,
    running: bool,
    attempt: u32,
}

/// The pod's containers of this name, the newest first.
async fn locate(shared: &Shared, place: &Place) -> Result<Vec<Located>, Refusal> {
    let (namespace, pod, container) = &place.0;
    let labels = [(POD_NAMESPACE, namespace), (POD_NAME, pod), (CONTAINER_NAME, container)];
    let label_selector = labels.into_iter().map(|(key, value)| (key.to_owned(), value.clone())).collect();
    let filter = cri::ContainerFilter { label_selector, ..Default::default() };
    let request = cri::ListContainersRequest { filter: Some(filter) };
    let answer = shared.cri.runtime().list_containers(request).await.map_err(CriError::from)?;
    let mut found = answer.into_inner().containers;
    // A pod that was made again under its name has the newer containers.
    found.sort_by_key(|c| std::cmp::Reverse(c.created_at));
    let located = found.into_iter().map(|c| Located {
        uid: c.labels.get(POD_UID).cloned().unwrap_or_default(),
        running: c.state == cri::ContainerState::ContainerRunning as i32,
        attempt: c.metadata.map_or(0, |m| m.attempt),
        id: c.id,
    });
    Ok(located.collect())
}
