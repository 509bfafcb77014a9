//! Ports for tests, given once: a port that the kernel chose and took back may be a client's by the time somebody
//! listens on it. The tests of the apiserver and of the binary use this file as well.

use std::net::Ipv4Addr;
use std::ops::Range;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::{Mutex, PoisonError};

/// Below those of `keelson up`, of Services, and of the kernel's choice.
const PORTS: Range<u16> = 3_000..10_000;
/// So many are claimed at a time.
const BLOCK: u16 = 50;

/// A port that nobody has, and that no test which runs now was given.
pub(crate) fn free_port() -> u16 {
    free_ports(1).start
}

/// So many of them in a row; fewer than a [`BLOCK`].
pub(crate) fn free_ports(count: u16) -> Range<u16> {
    static LEFT: Mutex<Range<u16>> = Mutex::new(0..0);
    let mut left = LEFT.lock().unwrap_or_else(PoisonError::into_inner);
    loop {
        let ports = left.start..left.start + count;
        if ports.end > left.end {
            *left = PORTS.step_by(BLOCK.into()).find_map(claim).expect("ports that no test has");
        } else if ports.clone().all(is_free) {
            left.start = ports.end;
            return ports;
        } else {
            left.start += 1;
        }
    }
}

/// A block is this process's until it ends: so long the kernel gives a socket's name to nobody else.
fn claim(first: u16) -> Option<Range<u16>> {
    let name = SocketAddr::from_abstract_name(format!("keelson-test-ports-{first}")).ok()?;
    std::mem::forget(UnixDatagram::bind_addr(&name).ok()?);
    Some(first..first + BLOCK)
}

/// Without listening: a child that another thread is starting has a copy of the socket, and would keep the port a while.
fn is_free(port: u16) -> bool {
    let socket = tokio::net::TcpSocket::new_v4().expect("a socket");
    socket.set_reuseaddr(true).and_then(|()| socket.bind((Ipv4Addr::UNSPECIFIED, port).into())).is_ok()
}
