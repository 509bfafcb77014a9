//! TCP that notices when the other end has fallen silent.
//!
//! Problem. A machine that loses its power closes nothing. Who only reads from it waits for ever, and a server keeps one of its
//!          places for each such client. Who writes is repeated at pauses that double up to two minutes, so a network that
//!          was cut stays unused for up to as long again.
//! Idea.    The kernel probes idle connections, as it does for every program written in Go.
//!
//! Source: RFC 9293 §3.8.4; tcp(7); Go `net.KeepAliveConfig`.

use std::io;
use std::os::fd::AsFd;
use std::time::Duration;

use hyper_util::client::legacy::connect::HttpConnector;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::{TcpListener, ToSocketAddrs};

/// Silence before the first probe, and between probes.
const PROBE_EVERY: Duration = Duration::from_secs(15);
/// Probes without an answer that end a connection.
const PROBES: u32 = 9;

/// Listens, and lets as many wait to be accepted as the system allows (`net.core.somaxconn`). With tokio's 128 the others of a crowd
/// would be ignored, and try again after a second.
///
/// # Errors
/// If the address can't be had.
pub async fn listen(address: impl ToSocketAddrs) -> io::Result<TcpListener> {
    let listener = TcpListener::bind(address).await?;
    SockRef::from(&listener).listen(i32::MAX)?;
    Ok(listener)
}

/// Sets up a connection: what is written leaves at once, and it ends after 150 s of silence.
///
/// # Errors
/// If it is no TCP socket.
pub fn tend(stream: &impl AsFd) -> io::Result<()> {
    probe(&SockRef::from(stream), PROBE_EVERY)
}

/// Sets up a connection that is made anew when it ends, and over which something is said all the time. It ends if the other
/// machine acknowledges nothing for `patience`, a second or more, or the program there reads nothing.
///
/// # Errors
/// If it is no TCP socket.
pub fn tend_closely(stream: &impl AsFd, patience: Duration) -> io::Result<()> {
    let socket = SockRef::from(stream);
    probe(&socket, patience)?;
    socket.set_tcp_user_timeout(Some(patience))
}

fn probe(socket: &SockRef<'_>, every: Duration) -> io::Result<()> {
    socket.set_tcp_nodelay(true)?;
    socket.set_tcp_keepalive(&TcpKeepalive::new().with_time(every).with_interval(every).with_retries(PROBES))
}

/// What makes connections for hyper, set up as by [`tend`]; for URLs of any scheme, so that TLS can be laid over it.
#[must_use]
pub fn connector() -> HttpConnector {
    let mut connector = HttpConnector::new();
    connector.enforce_http(false);
    connector.set_nodelay(true);
    connector.set_keepalive(Some(PROBE_EVERY));
    connector.set_keepalive_interval(Some(PROBE_EVERY));
    connector.set_keepalive_retries(Some(PROBES));
    connector
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[tokio::test]
    async fn a_crowd_may_wait_to_be_accepted() {
        let listener = listen("127.0.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address");
        for _ in 0..500 {
            TcpStream::connect_timeout(&address, Duration::from_secs(10)).expect("room");
        }
    }

    #[test]
    fn who_reads_nothing_is_given_up() {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let mut stream = TcpStream::connect(listener.local_addr().expect("an address")).expect("a connection");
        tend_closely(&stream, Duration::from_secs(1)).expect("TCP");
        // This one would be told as `WouldBlock`.
        stream.set_write_timeout(Some(Duration::from_secs(60))).expect("a timeout");
        let ended = std::iter::repeat_with(|| stream.write_all(&[0; 4096])).find_map(Result::err);
        assert_eq!(ended.map(|error| error.kind()), Some(io::ErrorKind::TimedOut));
    }
}
