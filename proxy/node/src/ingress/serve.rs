//! A port on which requests come.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;
use transport::drained::drained;
use transport::idle::Requests;
use transport::paced::{Paced, Turns, pace};

use super::forward::{Caller, Forwarder};
use super::{Shared, certificates};

/// Clients that are connected at a time, on each port.
const CONNECTIONS_MAX: u32 = 10_000;
/// How long a client may take to say what it wants, at first and after each answer.
const HEAD_MAX: Duration = Duration::from_secs(30);
/// How long it may take to agree on keys.
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// How long what is being answered may go on when the server ends.
const CLOSING_MAX: Duration = Duration::from_secs(10);
/// Requests of a client by HTTP/2 at a time.
const STREAMS_MAX: u32 = 250;
/// A pause before a port is tried again that can't be had, and after a connection that couldn't be accepted.
const PORT_PAUSE: Duration = Duration::from_secs(5);
const ACCEPT_PAUSE: Duration = Duration::from_millis(10);

/// Serves a port until shutdown. One that is taken is tried again: whoever has it may go.
pub(super) async fn run(shared: Arc<Shared>, address: SocketAddr, secure: bool, shutdown: CancellationToken) {
    let tls = match secure.then(|| certificates::config(Arc::clone(&shared))).transpose() {
        Ok(config) => config.map(|config| TlsAcceptor::from(Arc::new(config))),
        Err(error) => {
            tracing::error!(%error, "no HTTPS for ingresses");
            return;
        }
    };
    let mut is_told = false;
    let listener = loop {
        match transport::tcp::listen(address).await {
            Ok(listener) => break listener,
            Err(error) if !is_told => {
                tracing::warn!(%error, %address, "ingresses aren't served here until the port is free");
                is_told = true;
            }
            Err(_) => {}
        }
        if shutdown.run_until_cancelled(sleep(PORT_PAUSE)).await.is_none() {
            return;
        }
    };
    tracing::info!(%address, secure, "serving ingresses");
    accept(listener, Forwarder::new(shared, secure), tls, shutdown).await;
}

async fn accept(listener: TcpListener, forwarder: Forwarder, tls: Option<TlsAcceptor>, shutdown: CancellationToken) {
    let mut http = Builder::new(TokioExecutor::new());
    http.http1().timer(TokioTimer::new()).header_read_timeout(HEAD_MAX);
    http.http2().timer(TokioTimer::new()).max_concurrent_streams(STREAMS_MAX);
    let port = Arc::new(Port { http, forwarder, tls, turns: Turns::default(), shutdown: shutdown.clone() });
    let places = Arc::new(Semaphore::new(CONNECTIONS_MAX as usize));
    while let Some(accepted) = shutdown.run_until_cancelled(listener.accept()).await {
        let (stream, client) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::debug!(%error, "accepting a client");
                sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };
        // Closed at once, if all places are taken.
        let Ok(place) = Arc::clone(&places).try_acquire_owned() else { continue };
        tokio::spawn(Arc::clone(&port).connection(stream, client, place));
    }
    drop(listener);
    // Who takes longer is cut off.
    let _ = timeout(CLOSING_MAX, places.acquire_many(CONNECTIONS_MAX)).await;
}

/// What the connections of a port share.
struct Port {
    http: Builder<TokioExecutor>,
    forwarder: Forwarder,
    tls: Option<TlsAcceptor>,
    /// Anybody can reach it, and a flood of his would hold up every other client.
    turns: Turns,
    shutdown: CancellationToken,
}

impl Port {
    async fn connection(self: Arc<Self>, stream: TcpStream, address: SocketAddr, place: OwnedSemaphorePermit) {
        // A socket that refuses still works.
        let _ = transport::tcp::tend(&stream);
        let turns = self.turns.clone();
        let stream = pace(stream, move || turns.clone());
        let client = Caller { address, place: Arc::new(place) };
        match &self.tls {
            None => self.serve(stream, client).await,
            Some(tls) => {
                let Some(stream) = shake(tls, stream).await else { return };
                self.serve(stream, client).await;
            }
        }
    }

    async fn serve(self: &Arc<Self>, stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static, client: Caller) {
        let requests = Requests::default();
        let service = service_fn(|request| {
            let (port, client, open) = (Arc::clone(self), client.clone(), requests.begin());
            async move { Ok::<_, Infallible>(open.until_end_of(port.forwarder.forward(drained(request), client).await)) }
        });
        let connection = pin!(self.http.serve_connection_with_upgrades(TokioIo::new(stream), service));
        if let Err(error) = requests.serve(connection, HEAD_MAX, self.shutdown.cancelled()).await {
            tracing::debug!(%error, client = %client.address, "a client's connection ended");
        }
    }
}

async fn shake(tls: &TlsAcceptor, stream: Paced) -> Option<tokio_rustls::server::TlsStream<Paced>> {
    let shaken = timeout(HANDSHAKE_MAX, tls.accept(stream)).await.ok()?;
    shaken.inspect_err(|error| tracing::debug!(%error, "a client and this server don't agree")).ok()
}
