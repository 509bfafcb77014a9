//! Cluster DNS on this node: sockets around `proxy_core::dns`.
//!
//! The rules lead the DNS Service's address to a port of this node, so that no name costs a hop to another one, and none
//! is lost with it. The port isn't 53, which may be taken, and answers nobody who calls it directly.
//!
//! Invariants
//!   D1  Nothing is answered before the zone is complete: what asks earlier waits in the socket.
//!   D2  Questions for other servers, connections and their time are bounded; beyond that the answer is "failed".

mod upstream;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use nix::sys::socket::setsockopt;
use nix::sys::socket::sockopt::{RcvBuf, RcvBufForce};
use parking_lot::{Mutex, RwLock};
use proxy_core::dns::cache::Cache;
use proxy_core::dns::reply::{Ask, Outcome, Transport, respond};
use proxy_core::dns::zone::Zone;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

/// Questions that other servers are asked at a time.
const ASKS_MAX: usize = 1000;
/// Clients that are connected by TCP at a time.
const CONNECTIONS_MAX: usize = 256;
/// How long one may be silent.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// Bytes of a question by UDP: a name has at most 255.
const QUESTION_BYTES_MAX: usize = 1232;
/// A pause after an error of a socket, so that one that stays costs nothing.
const PAUSE: Duration = Duration::from_millis(10);
/// Ports are tried until one is free for both transports.
const PORTS_TRIED: usize = 20;
/// Bytes of questions that wait to be read. Of the kernel's usual room 200 that come at once are too many, and whoever asked
/// asks again only after seconds.
const WAITING_BYTES: usize = 4 << 20;
/// Tasks that read datagrams: one reads while others answer.
const READERS: usize = 2;

/// What all answers are made of.
struct Names {
    zone: RwLock<Zone>,
    cache: Mutex<Cache>,
    /// What the cache counts from.
    begun: Instant,
    asks: Arc<Semaphore>,
    /// Names this node's own name servers.
    resolv_conf: PathBuf,
}

/// A server that answers where it is bound, once its zone is complete.
pub(crate) struct Server {
    names: Arc<Names>,
    /// Those that nobody listens to yet.
    sockets: Vec<(UdpSocket, TcpListener)>,
    shutdown: CancellationToken,
}

/// Gives a socket room for questions that come together, or as much as anybody may have.
fn make_room(socket: &UdpSocket) -> io::Result<()> {
    setsockopt(socket, RcvBufForce, &WAITING_BYTES).or_else(|_| setsockopt(socket, RcvBuf, &WAITING_BYTES))?;
    Ok(())
}

async fn bind(address: IpAddr) -> io::Result<(UdpSocket, TcpListener)> {
    let mut tried = 0;
    loop {
        let tcp = TcpListener::bind((address, 0)).await?;
        match UdpSocket::bind((address, tcp.local_addr()?.port())).await {
            Ok(udp) => {
                make_room(&udp)?;
                return Ok((udp, tcp));
            }
            Err(error) if tried == PORTS_TRIED => return Err(error),
            Err(_) => tried += 1,
        }
    }
}

impl Server {
    /// Bound nowhere yet.
    pub(crate) fn new(zone: Zone, resolv_conf: PathBuf, shutdown: CancellationToken) -> Self {
        let asks = Arc::new(Semaphore::new(ASKS_MAX));
        let (zone, cache) = (RwLock::new(zone), Mutex::new(Cache::default()));
        let names = Names { zone, cache, begun: Instant::now(), asks, resolv_conf };
        Self { names: Arc::new(names), sockets: Vec::new(), shutdown }
    }

    /// Takes a port of the address, and says which.
    pub(crate) async fn bind(&mut self, address: IpAddr) -> io::Result<(IpAddr, u16)> {
        let (udp, tcp) = bind(address).await?;
        let port = tcp.local_addr()?.port();
        self.sockets.push((udp, tcp));
        Ok((address, port))
    }

    /// Changes the zone.
    pub(crate) fn change(&self, change: impl FnOnce(&mut Zone)) {
        let mut zone = self.names.zone.write();
        change(&mut zone);
        let cut = zone.take_cut();
        drop(zone);
        for (namespace, name) in cut {
            tracing::warn!(namespace, name, "not all endpoints of this headless service have names: it has too many");
        }
    }

    /// Takes all objects of a new list; from the first time on it answers (D1).
    pub(crate) fn replace<'a>(
        &mut self,
        services: impl Iterator<Item = &'a Service>,
        slices: impl Iterator<Item = &'a EndpointSlice>,
    ) {
        let mut zone = self.names.zone.read().emptied();
        services.for_each(|service| zone.set_service(service));
        slices.for_each(|slice| zone.set_slice(slice));
        self.change(|old| *old = zone);
        for (udp, tcp) in self.sockets.drain(..) {
            let udp = Arc::new(udp);
            for _ in 0..READERS {
                let reader = Arc::clone(&self.names).read(Arc::clone(&udp));
                tokio::spawn(self.shutdown.clone().run_until_cancelled_owned(reader));
            }
            let listener = Arc::clone(&self.names).listen(tcp, self.shutdown.clone());
            tokio::spawn(self.shutdown.clone().run_until_cancelled_owned(listener));
        }
    }
}

impl Names {
    /// The reply, if it is known here.
    fn respond(&self, message: &[u8], transport: Transport) -> Outcome {
        let outcome = respond(&self.zone.read(), message, transport);
        let Outcome::Ask(ask) = outcome else { return outcome };
        let remembered = self.cache.lock().get(ask.question(), self.begun.elapsed());
        match remembered.and_then(|(message, seconds)| ask.reply(message, seconds)) {
            Some(reply) => Outcome::Reply(reply),
            None => Outcome::Ask(ask),
        }
    }

    /// Whether asking that server would be asking oneself.
    fn is_own(&self, server: IpAddr) -> bool {
        self.zone.read().is_served_at(server)
    }

    /// Answers datagrams.
    async fn read(self: Arc<Self>, socket: Arc<UdpSocket>) {
        let mut buffer = [0; QUESTION_BYTES_MAX];
        loop {
            let (length, client) = match socket.recv_from(&mut buffer).await {
                Ok(received) => received,
                Err(error) => {
                    tracing::debug!(%error, "reading questions");
                    sleep(PAUSE).await;
                    continue;
                }
            };
            match self.respond(&buffer[..length], Transport::Udp) {
                Outcome::Ignore => {}
                Outcome::Reply(reply) => send(&socket, &reply, client),
                Outcome::Ask(ask) => self.spawn_ask(*ask, &socket, client),
            }
        }
    }

    /// D2.
    fn spawn_ask(self: &Arc<Self>, ask: Ask, socket: &Arc<UdpSocket>, client: SocketAddr) {
        let Ok(permit) = Arc::clone(&self.asks).try_acquire_owned() else {
            ask.failed().iter().for_each(|reply| send(socket, reply, client));
            return;
        };
        let (names, socket) = (Arc::clone(self), Arc::clone(socket));
        tokio::spawn(async move {
            names.ask(&ask).await.iter().for_each(|reply| send(&socket, reply, client));
            drop(permit);
        });
    }

    async fn listen(self: Arc<Self>, listener: TcpListener, shutdown: CancellationToken) {
        let places = Arc::new(Semaphore::new(CONNECTIONS_MAX));
        loop {
            let stream = match listener.accept().await {
                Ok((stream, _)) => stream,
                Err(error) => {
                    tracing::debug!(%error, "accepting a client");
                    sleep(PAUSE).await;
                    continue;
                }
            };
            // Closed at once, if all places are taken.
            let Ok(place) = Arc::clone(&places).try_acquire_owned() else { continue };
            let names = Arc::clone(&self);
            tokio::spawn(shutdown.clone().run_until_cancelled_owned(async move {
                if let Err(error) = names.converse(stream).await {
                    tracing::debug!(%error, "a client's connection ended");
                }
                drop(place);
            }));
        }
    }

    /// Answers what comes by one connection, in its order, each message after its length.
    async fn converse(&self, mut stream: TcpStream) -> io::Result<()> {
        loop {
            let message = timeout(SILENCE_MAX, receive(&mut stream)).await??;
            let reply = match self.respond(&message, Transport::Tcp) {
                Outcome::Ignore => None,
                Outcome::Reply(reply) => Some(reply),
                Outcome::Ask(ask) => match self.asks.try_acquire() {
                    Ok(_permit) => self.ask(&ask).await,
                    Err(_) => ask.failed(),
                },
            };
            let Some(reply) = reply else { return Ok(()) };
            timeout(SILENCE_MAX, transmit(&mut stream, &reply)).await??;
            // A reply of 64 KiB takes milliseconds, and the next question may be there already.
            tokio::task::yield_now().await;
        }
    }
}

/// A reply that the socket doesn't take at once is lost, as any datagram may be; the client asks again.
fn send(socket: &UdpSocket, reply: &[u8], client: SocketAddr) {
    if let Err(error) = socket.try_send_to(reply, client) {
        tracing::debug!(%error, %client, "a reply is lost");
    }
}

/// Source: RFC 1035 section 4.2.2.
async fn receive(stream: &mut TcpStream) -> io::Result<Vec<u8>> {
    let mut message = vec![0; usize::from(stream.read_u16().await?)];
    stream.read_exact(&mut message).await?;
    Ok(message)
}

async fn transmit(stream: &mut TcpStream, message: &[u8]) -> io::Result<()> {
    let length = u16::try_from(message.len()).map_err(|_| io::ErrorKind::InvalidData)?;
    // In one piece: two small ones would wait for each other's acknowledgement.
    stream.write_all(&[&length.to_be_bytes(), message].concat()).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_thousand_questions_may_come_at_once() {
        if !nix::unistd::geteuid().is_root() {
            // Others have what the administrator leaves them.
            return;
        }
        let (server, _) = bind(IpAddr::from([127, 0, 0, 1])).await.expect("ports");
        let client = UdpSocket::bind("127.0.0.1:0").await.expect("a port");
        let address = server.local_addr().expect("bound");
        for _ in 0..1000 {
            client.send_to(&[7; 40], address).await.expect("sent");
        }
        server.readable().await.expect("a question");
        let (mut question, mut read) = ([0; QUESTION_BYTES_MAX], 0);
        while server.try_recv_from(&mut question).is_ok() {
            read += 1;
        }
        assert_eq!(read, 1000);
    }
}
