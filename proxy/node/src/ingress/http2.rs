//! Connections to endpoints that speak HTTP/2 without TLS, one to each.
//!
//! The client for HTTP/1.1 connects to what a request's address names. By HTTP/2 that address is sent, as `:authority`, and must
//! name the host that the client asked for. Source: RFC 9113 section 8.3.1.

use std::collections::HashMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout};

use super::forward::{CONNECT_MAX, IDLE_MAX};
use super::lent::Lent;

/// After so long a silence with requests under way, an endpoint is asked whether it is there. gRPC's servers take offence at less.
const SILENCE_MAX: Duration = Duration::from_secs(300);
/// Bytes of one answer that may wait for its client, and of all: it takes 64 who don't read to hold up the others; by hyper's own, three.
const STREAM_WINDOW: u32 = 512 << 10;
const CONNECTION_WINDOW: u32 = 64 * STREAM_WINDOW;

/// By endpoint, with when each was last asked for. No more are kept than were in use when the last one was made.
#[derive(Default)]
pub(super) struct Connections(Mutex<HashMap<SocketAddr, (SendRequest<Lent>, Instant)>>);

fn is_fresh((sender, used): &(SendRequest<Lent>, Instant)) -> bool {
    !sender.is_closed() && used.elapsed() < IDLE_MAX
}

impl Connections {
    /// The way to an endpoint. Of several that are made at the same time the last is kept; the others end with their requests.
    pub(super) async fn to(&self, endpoint: SocketAddr) -> io::Result<SendRequest<Lent>> {
        if let Some((sender, used)) = self.0.lock().get_mut(&endpoint).filter(|kept| is_fresh(kept)) {
            *used = Instant::now();
            return Ok(sender.clone());
        }
        let stream = timeout(CONNECT_MAX, TcpStream::connect(endpoint)).await??;
        transport::tcp::tend(&stream)?;
        let mut builder = Builder::new(TokioExecutor::new());
        builder.timer(TokioTimer::new()).keep_alive_interval(SILENCE_MAX);
        builder.initial_stream_window_size(STREAM_WINDOW).initial_connection_window_size(CONNECTION_WINDOW);
        let (sender, connection) = builder.handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
        // Its requests hear of its failure.
        tokio::spawn(connection);
        let mut all = self.0.lock();
        all.retain(|_, kept| is_fresh(kept));
        all.insert(endpoint, (sender.clone(), Instant::now()));
        Ok(sender)
    }
}
