//! Clients' connections over HTTP/2: a socket and a task around [`store_http2::Connection`].
//!
//! Problem. A general server gives each request a task, and a task that waits for the log is woken by itself: of what a
//!          small call costs a member, half was spent between the socket and the call.
//! Idea.    A connection is one task that carries out its calls of keys itself. What comes together is begun together, what
//!          is decided together wakes the connection once, and its answers leave in one write. Everything else has a
//!          task of its own, and goes the general way.
//!
//! Invariants
//!   H1  What a client has given up isn't waited for: its call is dropped when its stream or its connection ends.
//!   H2  Of an answer no more is made than the client takes, but for two pieces a call.
//! Source: RFC 9113; gRPC over HTTP/2; gRPC proposal A9 (server's keepalive).

pub(crate) mod keys;
mod messages;
mod pipe;
mod repeats;
mod socket;
mod stream;

use std::future::{pending, poll_fn};
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::Body;
use futures::future::BoxFuture;
use futures::stream::{FuturesUnordered, StreamExt as _};
use store_http2::{Code, Connection, Head, Settings};
use tokio::time::Sleep;

use crate::auth::CommonName;
use crate::closing::Doors;
use crate::config::Config;
use crate::listener;
use crate::serve::Front;
use repeats::Repeats;
use socket::Socket;
use stream::{Link, Stream};

/// For how long a client may take his last frames.
const GOODBYE_MAX: Duration = Duration::from_secs(1);

/// A connection with its calls.
struct Served<'a> {
    link: &'a Link,
    front: &'a Front,
    name: &'a CommonName,
    /// Whether its socket can be lent pages.
    is_plain: bool,
    /// For the connection's deadline.
    timer: Pin<&'a mut Sleep>,
    /// Calls of keys, and [`tend`]. That one is seldom woken, so the set never finds that it has polled all it has, upon which
    /// it would wake its task once more, and with it another thread.
    calls: FuturesUnordered<BoxFuture<'a, ()>>,
}

/// Serves a connection until it ends, or the doors close.
pub(crate) async fn serve(
    stream: impl listener::Stream,
    name: CommonName,
    front: Front,
    config: &Config,
    doors: &Doors,
) {
    let settings = Settings { streams_max: config.max_concurrent_streams, ping_every: config.client_keepalive_min };
    let is_plain = stream.plain().is_some();
    let (link, mut socket) = (Link::new(Connection::new(settings)), Socket::new(stream));
    let timer = pin!(tokio::time::sleep(Duration::ZERO));
    let mut served =
        Served { link: &link, front: &front, name: &name, is_plain, timer, calls: FuturesUnordered::new() };
    served.calls.push(Box::pin(tend(&link, config, doors)));
    // A client that breaks off is its own affair.
    let _ = poll_fn(|cx| served.poll(&mut socket, cx)).await;
    drop(served);
    doors.stop.run_until_cancelled(tokio::time::timeout(GOODBYE_MAX, socket.close(&link))).await;
}

impl Served<'_> {
    /// Takes requests, goes on with calls and sends what they made; ready when the connection has ended.
    fn poll(&mut self, socket: &mut Socket<impl listener::Stream>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.link.attend();
        // It ends, as the socket is not ready once the task has had its share of the runtime.
        loop {
            let is_sent = socket.poll_send(self.link, cx)?.is_ready();
            let has_received = socket.poll_receive(self.link, cx)?.is_ready();
            while has_received && let Some((stream, head)) = self.link.accept() {
                self.begin(stream, &head);
                // One read may bring thousands: each counts toward that share.
                _ = tokio::task::coop::poll_proceed(cx).map(|share| share.made_progress());
            }
            while let Poll::Ready(Some(())) = self.calls.poll_next_unpin(cx) {}
            self.keep_time(cx);
            let has_ended = |connection: &Connection| connection.is_closed() || (is_sent && connection.is_drained());
            let has_work = |connection: &Connection| has_ended(connection) || (is_sent && connection.has_output());
            if !has_received && self.link.leave_unless(has_work, cx.waker()) {
                return Poll::Pending;
            }
            if self.link.with(|connection| has_ended(connection)) {
                return Poll::Ready(Ok(()));
            }
        }
    }

    fn keep_time(&mut self, cx: &mut Context<'_>) {
        let Some(deadline) = self.link.with(|connection| connection.deadline()) else { return };
        if self.timer.deadline() != deadline.into() {
            self.timer.as_mut().reset(deadline.into());
        }
        if self.timer.as_mut().poll(cx).is_ready() {
            self.link.with(Connection::time_out);
        }
    }

    fn begin(&mut self, stream: Stream, head: &Head) {
        if let Some((service, call)) = self.front.keys().zip(keys::Call::of_head(head)) {
            return self.calls.push(Box::pin(keys::answer(service, call, self.name, stream)));
        }
        let Some(mut request) = messages::request(head, Body::new(stream.body())) else {
            return stream.reset(Code::Protocol);
        };
        request.extensions_mut().insert(self.name.clone());
        let (front, repeats) = (self.front.clone(), Repeats::new(self.is_plain));
        tokio::spawn(async move {
            let Ok(response) = tokio::select! {
                biased;
                _ = stream.gone() => return,
                answered = front.answer(request) => answered,
            };
            // The client may have gone.
            let _ = messages::send(&stream, response, repeats).await;
        });
    }
}

impl Drop for Served<'_> {
    /// H1.
    fn drop(&mut self) {
        self.link.with(Connection::close);
    }
}

/// Sends a client away when the doors close; ends his connection when the member stops, or he is lost.
async fn tend(link: &Link, config: &Config, doors: &Doors) {
    let sending_away = async {
        doors.closing.cancelled().await;
        link.with(Connection::go_away);
        pending().await
    };
    tokio::select! {
        () = sending_away => {}
        () = lost(link, config.client_keepalive) => {}
        () = doors.stop.cancelled() => {}
    }
    link.with(Connection::close);
}

/// Ready once a client doesn't answer pings: it has gone without a word.
async fn lost(link: &Link, keepalive: Option<(Duration, Duration)>) {
    let Some((every, patience)) = keepalive else { return pending().await };
    loop {
        tokio::time::sleep(every).await;
        link.with(Connection::ping);
        let pong = poll_fn(|cx| link.with(|connection| connection.poll_pong(cx.waker())));
        if tokio::time::timeout(patience, pong).await.is_err() {
            return;
        }
    }
}
