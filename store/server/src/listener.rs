//! Where clients are served: TCP or a socket in the file system.

use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};

use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};

use crate::config::{Place, place};
use crate::{ConfigError, ServeError};

/// What a client's socket takes beyond that which is on its way. By itself it takes megabytes: they leave the processor's cache, and
/// a short answer would wait behind all of them.
const UNSENT_BYTES_MAX: u32 = 64 << 10;

/// Bytes both ways.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {
    /// The socket, if what is written goes there as it is.
    fn plain(&self) -> Option<&TcpStream> {
        None
    }
}

impl Stream for TcpStream {
    fn plain(&self) -> Option<&TcpStream> {
        Some(self)
    }
}

impl Stream for Box<dyn Stream> {
    fn plain(&self) -> Option<&TcpStream> {
        (**self).plain()
    }
}

impl Stream for UnixStream {}
impl<S: Stream> Stream for tokio_rustls::client::TlsStream<S> {}
impl<S: Stream> Stream for tokio_rustls::server::TlsStream<S> {}

/// Something that accepts connections.
pub(crate) enum Listener {
    Tcp(TcpListener),
    Unix(UnixListener, #[expect(dead_code, reason = "held until the listener goes")] Socket),
}

/// A socket's file; it goes with its listener.
pub(crate) struct Socket(PathBuf);

impl Drop for Socket {
    fn drop(&mut self) {
        if let Err(error) = std::fs::remove_file(&self.0) {
            tracing::debug!(path = %self.0.display(), %error, "removing a socket");
        }
    }
}

/// Listens at a URL; also says whether TLS is to be spoken there.
pub(crate) async fn listen(url: &str) -> Result<(bool, Listener), ServeError> {
    let failed = |source| ServeError::Listen { url: url.to_owned(), source };
    match place(url)? {
        Place::Tcp { secure, address } => {
            let listener = transport::tcp::listen(address).await.map_err(failed)?;
            if let Err(error) = unpace_loopback(&listener) {
                tracing::debug!(url, %error, "the system's congestion control stays");
            }
            Ok((secure, Listener::Tcp(listener)))
        }
        Place::Unix { secure, path } => {
            remove_leftover(&path).map_err(failed)?;
            let listener = UnixListener::bind(&path).map_err(failed)?;
            Ok((secure, Listener::Unix(listener, Socket(path))))
        }
    }
}

/// Inside a machine nothing is congested, but BBR paces packets there too, by a timer for each. Reno doesn't, and every Linux has it.
/// It must be inherited from the listener: a connection that began with BBR stays paced.
fn unpace_loopback(listener: &TcpListener) -> std::io::Result<()> {
    if listener.local_addr()?.ip().is_loopback() {
        SockRef::from(listener).set_tcp_congestion(b"reno")?;
    }
    Ok(())
}

/// A socket that nobody listens at any more is what a killed member left.
fn remove_leftover(path: &Path) -> std::io::Result<()> {
    let is_socket = std::fs::symlink_metadata(path).is_ok_and(|found| found.file_type().is_socket());
    if is_socket && std::os::unix::net::UnixStream::connect(path).is_err() {
        std::fs::remove_file(path)?;
    }
    Ok(())
}

/// A TCP listener, which is all that peers use.
pub(crate) async fn listen_tcp(url: &str) -> Result<(bool, TcpListener), ServeError> {
    match listen(url).await? {
        (secure, Listener::Tcp(listener)) => Ok((secure, listener)),
        (_, Listener::Unix(..)) => Err(ConfigError::of(format!("{url}: peers are served over TCP")).into()),
    }
}

impl Listener {
    /// The next connection.
    pub(crate) async fn accept(&self) -> std::io::Result<Box<dyn Stream>> {
        match self {
            Self::Tcp(listener) => {
                let (stream, _) = listener.accept().await?;
                // A socket that refuses still works.
                let _ = transport::tcp::tend(&stream);
                let _ = SockRef::from(&stream).set_tcp_notsent_lowat(UNSENT_BYTES_MAX);
                Ok(Box::new(stream))
            }
            Self::Unix(listener, _) => Ok(Box::new(listener.accept().await?.0)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::io::AsyncWriteExt as _;
    use tokio::net::TcpSocket;

    use super::*;

    #[tokio::test]
    async fn only_who_listens_on_loopback_leaves_the_systems_congestion_control() {
        let systems = SockRef::from(&TcpSocket::new_v4().expect("a socket")).tcp_congestion().expect("a name");
        let (_, open) = listen_tcp("http://0.0.0.0:0").await.expect("a port");
        assert_eq!(SockRef::from(&open).tcp_congestion().expect("a name"), systems);
        let (_, inner) = listen_tcp("http://127.0.0.1:0").await.expect("a port");
        let _client = TcpStream::connect(inner.local_addr().expect("an address")).await.expect("a connection");
        let (accepted, _) = inner.accept().await.expect("a connection");
        assert!(SockRef::from(&accepted).tcp_congestion().expect("a name").starts_with(b"reno"));
    }

    #[tokio::test]
    async fn little_waits_in_the_socket_of_a_client_who_does_not_read() {
        let (_, listener) = listen_tcp("http://127.0.0.1:0").await.expect("a port");
        let client = TcpSocket::new_v4().expect("a socket");
        client.set_recv_buffer_size(64 << 10).expect("a small buffer");
        let _client = client.connect(listener.local_addr().expect("an address")).await.expect("a connection");
        let (mut stream, mut taken) = (Listener::Tcp(listener).accept().await.expect("a connection"), 0);
        while let Ok(written) = tokio::time::timeout(Duration::from_millis(200), stream.write(&[0; 4096])).await {
            taken += written.expect("written");
        }
        assert!(taken < 512 << 10, "{taken}");
    }
}
