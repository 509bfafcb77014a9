//! A node with pods on a bridge and somebody outside, each in a network namespace of its own.
//!
//! ```text
//! pod1, pod2, pod3: 10.244.0.11-13 ── br0 10.244.0.1 [node] 192.168.77.1 ── 192.168.77.2 [outside]
//!                   fd00:244::11-13    fd00:244::1           fd00:77::1      fd00:77::2
//! ```

use std::fs::File;
use std::io::{PipeReader, PipeWriter, Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::os::fd::AsFd as _;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sched::{CloneFlags, setns};

/// The port on which pods answer, by TCP and UDP.
pub(crate) const POD_PORT: u16 = 8080;
pub(crate) const NODE: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 168, 77, 1));
pub(crate) const OUTSIDE: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 168, 77, 2));
pub(crate) const BRIDGE: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 244, 0, 1));
pub(crate) const PODS: [&str; 3] = ["pod1", "pod2", "pod3"];
const PREFIX: &str = "kpx";
/// A call that takes longer is lost.
const PATIENCE: Duration = Duration::from_millis(1500);

static COUNT: AtomicU32 = AtomicU32::new(0);

pub(crate) struct Network {
    prefix: String,
    stop: Option<PipeWriter>,
    stopped: PipeReader,
    servers: Vec<JoinHandle<()>>,
}

/// What came of a call.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Answer {
    /// Who answered, and whom it saw calling.
    From(String, IpAddr),
    Refused,
    Lost,
}

/// The same places by IPv6.
pub(crate) const NODE6: IpAddr = v6(0x77, 1);
pub(crate) const OUTSIDE6: IpAddr = v6(0x77, 2);
pub(crate) const BRIDGE6: IpAddr = v6(0x244, 1);

/// An address of `fd00:NET::/64`.
pub(crate) const fn v6(net: u16, host: u16) -> IpAddr {
    IpAddr::V6(Ipv6Addr::new(0xfd00, net, 0, 0, 0, 0, 0, host))
}

pub(crate) fn pod_address(index: usize) -> IpAddr {
    IpAddr::from([10, 244, 0, 11 + u8::try_from(index).expect("few pods")])
}

pub(crate) fn pod_address6(index: usize) -> IpAddr {
    v6(0x244, 0x11 + u16::try_from(index).expect("few pods"))
}

/// Runs a command that must succeed.
pub(crate) fn must(program: &str, arguments: &[&str]) -> String {
    let output = Command::new(program).args(arguments).output();
    let output = output.unwrap_or_else(|error| {
        panic!("{program} can't be run ({error}): install nftables and iproute2 (apt-get install nftables iproute2)")
    });
    let complaint = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{program} {}: {complaint}", arguments.join(" "));
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn ip(arguments: &str) -> String {
    must("ip", &arguments.split_whitespace().collect::<Vec<_>>())
}

/// What a killed run left: namespaces named by a process that is no more.
fn sweep() {
    for line in ip("netns list").lines() {
        let name = line.split_whitespace().next().unwrap_or_default();
        let process = name.strip_prefix(PREFIX).and_then(|rest| rest.split('-').next());
        if process.is_some_and(|p| !p.is_empty() && !Path::new("/proc").join(p).exists()) {
            // Another run may sweep at the same time.
            let _ = Command::new("ip").args(["netns", "del", name]).output();
        }
    }
}

impl Network {
    pub(crate) fn new() -> Self {
        must("nft", &["--version"]);
        sweep();
        let count = COUNT.fetch_add(1, Ordering::Relaxed);
        let prefix = format!("{PREFIX}{}-{count}-", std::process::id());
        let (stopped, stop) = std::io::pipe().expect("a pipe");
        let mut network = Self { prefix, stop: Some(stop), stopped, servers: Vec::new() };
        network.lay();
        for pod in PODS {
            network.serve(pod);
        }
        network
    }

    /// The full name of a namespace.
    pub(crate) fn name(&self, host: &str) -> String {
        format!("{}{host}", self.prefix)
    }

    fn lay(&self) {
        let node = self.name("node");
        for host in ["node", "outside"].iter().chain(&PODS) {
            ip(&format!("netns add {}", self.name(host)));
            ip(&format!("-n {} link set lo up", self.name(host)));
            // A new namespace takes this over from the machine: the proxy must turn it on, and only where it is.
            let off = self.inside(host, || {
                std::fs::write("/proc/sys/net/ipv6/conf/all/forwarding", "0")?;
                // Nobody forwards to a neighbour before its own address on the link is known to be nobody else's.
                std::fs::write("/proc/sys/net/ipv6/conf/all/accept_dad", "0")?;
                std::fs::write("/proc/sys/net/ipv6/conf/default/accept_dad", "0")?;
                std::fs::write("/proc/sys/net/ipv4/ip_forward", "0")
            });
            off.join().expect("a thread").expect("a setting");
        }
        ip(&format!("-n {node} link add br0 type bridge"));
        ip(&format!("-n {node} address add {BRIDGE}/24 dev br0"));
        ip(&format!("-n {node} address add {BRIDGE6}/64 dev br0 nodad"));
        ip(&format!("-n {node} link set br0 up"));
        for (index, pod) in PODS.iter().enumerate() {
            let name = self.name(pod);
            ip(&format!("-n {node} link add {pod} type veth peer name eth0 netns {name}"));
            ip(&format!("-n {node} link set {pod} master br0 up"));
            // A port may send back what came by it: a pod that calls itself through a service.
            ip(&format!("-n {node} link set {pod} type bridge_slave hairpin on"));
            ip(&format!("-n {name} address add {}/24 dev eth0", pod_address(index)));
            ip(&format!("-n {name} address add {}/64 dev eth0 nodad", pod_address6(index)));
            ip(&format!("-n {name} link set eth0 up"));
            ip(&format!("-n {name} route add default via {BRIDGE}"));
            ip(&format!("-n {name} route add default via {BRIDGE6}"));
        }
        let outside = self.name("outside");
        ip(&format!("-n {node} link add uplink type veth peer name eth0 netns {outside}"));
        ip(&format!("-n {node} address add {NODE}/24 dev uplink"));
        ip(&format!("-n {node} address add {NODE6}/64 dev uplink nodad"));
        ip(&format!("-n {node} link set uplink up"));
        ip(&format!("-n {outside} address add {OUTSIDE}/24 dev eth0"));
        ip(&format!("-n {outside} address add {OUTSIDE6}/64 dev eth0 nodad"));
        ip(&format!("-n {outside} link set eth0 up"));
        ip(&format!("-n {node} route add default via {OUTSIDE}"));
        ip(&format!("-n {node} route add default via {OUTSIDE6}"));
    }

    /// Answers every caller with the server's name and the caller's address.
    fn serve(&mut self, pod: &'static str) {
        let stop = self.stopped.try_clone().expect("a pipe");
        let (ready, listening) = std::sync::mpsc::channel();
        self.servers.push(self.inside(pod, move || {
            // They hear IPv4 as well.
            let tcp = TcpListener::bind((Ipv6Addr::UNSPECIFIED, POD_PORT)).expect("a listener");
            let udp = UdpSocket::bind((Ipv6Addr::UNSPECIFIED, POD_PORT)).expect("a socket");
            tcp.set_nonblocking(true).expect("non-blocking");
            udp.set_nonblocking(true).expect("non-blocking");
            ready.send(()).expect("a waiting test");
            let mut buffer = [0; 16];
            loop {
                let mut waiting = [tcp.as_fd(), udp.as_fd(), stop.as_fd()].map(|fd| PollFd::new(fd, PollFlags::POLLIN));
                poll(&mut waiting, PollTimeout::NONE).expect("three descriptors");
                if waiting[2].any() == Some(true) {
                    return;
                }
                // The caller may be gone; that is its test's matter.
                if let Ok((mut stream, from)) = tcp.accept() {
                    let _ = stream.write_all(format!("{pod} {}", from.ip().to_canonical()).as_bytes());
                }
                if let Ok((_, from)) = udp.recv_from(&mut buffer) {
                    let _ = udp.send_to(format!("{pod} {}", from.ip().to_canonical()).as_bytes(), from);
                }
            }
        }));
        listening.recv().expect("a server");
    }

    /// Runs something on a thread of its own in a host's namespace.
    pub(crate) fn inside<T: Send + 'static>(
        &self,
        host: &str,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> JoinHandle<T> {
        let path = format!("/run/netns/{}", self.name(host));
        std::thread::spawn(move || {
            let namespace = File::open(&path).expect("a namespace");
            setns(namespace, CloneFlags::CLONE_NEWNET).expect("entering a namespace needs root");
            work()
        })
    }

    /// Calls a TCP address from a host.
    pub(crate) fn call(&self, host: &str, to: (IpAddr, u16)) -> Answer {
        self.inside(host, move || call(SocketAddr::from(to))).join().expect("a caller")
    }

    /// Calls a UDP address from a host.
    pub(crate) fn call_udp(&self, host: &str, to: (IpAddr, u16)) -> Answer {
        let called = self.inside(host, move || {
            let any = if to.0.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
            let socket = UdpSocket::bind(any).expect("a socket");
            socket.set_read_timeout(Some(PATIENCE)).expect("a timeout");
            socket.connect(SocketAddr::from(to)).expect("a route");
            let mut buffer = [0; 64];
            socket.send(b"who").and_then(|_| socket.recv(&mut buffer)).map(|n| buffer[..n].to_vec())
        });
        read(called.join().expect("a caller"))
    }

    /// Everybody who answers within many calls.
    pub(crate) fn callees(&self, host: &str, to: (IpAddr, u16)) -> Vec<Answer> {
        let calls = self.inside(host, move || (0..40).map(|_| call(SocketAddr::from(to))).collect::<Vec<_>>());
        let mut answers = calls.join().expect("a caller");
        answers.sort();
        answers.dedup();
        answers
    }

    /// Runs nft on the node.
    pub(crate) fn nft(&self, arguments: &[&str]) -> String {
        let node = self.name("node");
        must("ip", &[&["netns", "exec", node.as_str(), "nft"], arguments].concat())
    }
}

pub(crate) fn call(to: SocketAddr) -> Answer {
    let called = TcpStream::connect_timeout(&to, PATIENCE).and_then(|mut stream| {
        stream.set_read_timeout(Some(PATIENCE))?;
        let mut text = Vec::new();
        stream.read_to_end(&mut text).map(|_| text)
    });
    read(called)
}

fn read(called: std::io::Result<Vec<u8>>) -> Answer {
    match called {
        Ok(bytes) => {
            let text = String::from_utf8(bytes).expect("text");
            let (server, caller) = text.split_once(' ').expect("two words");
            Answer::From(server.to_owned(), caller.parse().expect("an address"))
        }
        Err(error) => match error.kind() {
            // A sender on the node itself is told by its own call that a datagram was rejected.
            std::io::ErrorKind::ConnectionRefused | std::io::ErrorKind::PermissionDenied => Answer::Refused,
            std::io::ErrorKind::TimedOut | std::io::ErrorKind::WouldBlock => Answer::Lost,
            other => panic!("{other:?}: {error}"),
        },
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        // Its end closes the pipe that all servers watch.
        self.stop.take();
        for server in self.servers.drain(..) {
            let _ = server.join();
        }
        for host in ["node", "outside"].iter().chain(&PODS) {
            let _ = Command::new("ip").args(["netns", "del", &self.name(host)]).output();
        }
    }
}
