//! Connections: TLS, who is at the other end, and when they are closed.
//!
//! Bounds: their number, the time of a handshake, the time without a request.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http::Request;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};
use tokio_rustls::TlsAcceptor;
use tokio_util::sync::CancellationToken;

use crate::app::App;
use crate::audit::Peer;
use crate::certificates::{Proven, Shown};
use crate::front_proxy::Vouches;
use crate::http::{BoxError, answer, holding};

/// Connections served at once; further ones wait in the kernel's backlog.
const CONNECTIONS_MAX: usize = 1 << 16;
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// How long open requests may go on once the server is told to stop.
const DRAIN_MAX: Duration = Duration::from_secs(3);
/// A connection that had no request for so long is closed, as in Kubernetes.
const IDLE_MAX: Duration = Duration::from_secs(90);

/// Accepts connections until shutdown, then lets open requests end for a short while.
pub(crate) async fn serve(app: Arc<App>, listener: TcpListener, shutdown: CancellationToken) {
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let tracker = tokio_util::task::TaskTracker::new();
    loop {
        let Ok(slot) = slots.clone().acquire_owned().await else { break };
        let accepted = tokio::select! {
            () = shutdown.cancelled() => break,
            accepted = listener.accept() => accepted,
        };
        let (stream, peer) = match accepted {
            Ok(accepted) => accepted,
            Err(error) => {
                // Out of descriptors, or a connection that died in the backlog: go on, but don't spin.
                tracing::warn!(%error, "accepting a connection");
                tokio::time::sleep(Duration::from_millis(50)).await;
                continue;
            }
        };
        let (app, shutdown) = (app.clone(), shutdown.clone());
        tracker.spawn(async move {
            let _slot = slot;
            if let Err(error) = connection(app, stream, peer, shutdown).await {
                tracing::debug!(%peer, %error, "connection ended");
            }
        });
    }
    tracker.close();
    let _ = tokio::time::timeout(DRAIN_MAX, tracker.wait()).await;
}

async fn connection(
    app: Arc<App>,
    stream: TcpStream,
    peer: SocketAddr,
    shutdown: CancellationToken,
) -> Result<(), BoxError> {
    stream.set_nodelay(true)?;
    let handshake = TlsAcceptor::from(app.certificates.server()).accept(stream);
    let stream = tokio::time::timeout(HANDSHAKE_MAX, handshake).await??;
    let shown = Shown::new(stream.get_ref().1.peer_certificates());
    // Each request has a receiver until its answer has ended.
    let requests = watch::Sender::new(0_u64);
    let begun = requests.clone();
    let service = hyper::service::service_fn(move |mut request: Request<hyper::body::Incoming>| {
        request.extensions_mut().insert(Peer(peer));
        let Proven { user, vouches } = shown.proven(&app);
        if vouches {
            request.extensions_mut().insert(Vouches);
        }
        let app = app.clone();
        begun.send_modify(|count| *count += 1);
        let open = begun.subscribe();
        async move { Ok::<_, std::convert::Infallible>(answer(app, user, request).await.map(|body| holding(body, open))) }
    });
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder
        .http2()
        .max_concurrent_streams(1000)
        .keep_alive_interval(Some(Duration::from_secs(30)))
        .timer(hyper_util::rt::TokioTimer::new());
    builder.http1().timer(hyper_util::rt::TokioTimer::new());
    let connection = builder.serve_connection_with_upgrades(TokioIo::new(stream), service);
    tokio::pin!(connection);
    tokio::select! {
        result = connection.as_mut() => return result,
        _ = shutdown.run_until_cancelled(idle(&requests, IDLE_MAX)) => connection.as_mut().graceful_shutdown(),
    }
    // A request may have been on its way.
    tokio::select! {
        result = connection => result,
        () = idle(&requests, IDLE_MAX) => Ok(()),
    }
}

/// Returns when no request is open and none has begun for a period.
async fn idle(requests: &watch::Sender<u64>, period: Duration) {
    loop {
        let begun = *requests.borrow();
        tokio::time::sleep(period).await;
        if requests.receiver_count() == 0 && *requests.borrow() == begun {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_connection_with_a_watch_is_not_idle() {
        let (requests, watching) = watch::channel(1);
        let period = Duration::from_millis(1);
        assert!(tokio::time::timeout(20 * period, idle(&requests, period)).await.is_err());
        drop(watching);
        assert!(tokio::time::timeout(IDLE_MAX, idle(&requests, period)).await.is_ok());
    }
}
