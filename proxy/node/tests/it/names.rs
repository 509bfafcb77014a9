//! Names, asked for by real packets: from pods and the node, through the Service's address.

use std::io::{Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, TcpStream, UdpSocket};
use std::time::{Duration, Instant};

use proxy_node::Config;
use serde_json::{Value, json};

use crate::api::{FakeApi, Kind};
use crate::network::{Answer, NODE, Network, OUTSIDE, pod_address};
use crate::{Proxy, WEB, config, eventually, is_up, slice, web};

const DNS: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 96, 0, 53));
const PATIENCE: Duration = Duration::from_millis(1500);

/// The Service as `keelson up` makes it: nobody but the node answers for it.
fn dns_service() -> Value {
    let port = |name: &str, protocol: &str| json!({"name": name, "port": 53, "protocol": protocol, "targetPort": 53});
    json!({"metadata": {"namespace": "kube-system", "name": "kube-dns"},
        "spec": {"type": "ClusterIP", "clusterIP": DNS, "ports": [port("dns", "UDP"), port("dns-tcp", "TCP")]}})
}

/// A question for the address of a name, under number 7. Written here byte by byte: this is what others send.
fn question(name: &str) -> Vec<u8> {
    let mut bytes = vec![0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in name.split('.') {
        bytes.push(u8::try_from(label.len()).expect("a label"));
        bytes.extend(label.as_bytes());
    }
    bytes.extend([0, 0, 1, 0, 1]);
    bytes
}

/// The code of a reply and the address that is its last record's.
fn read(reply: &[u8]) -> (u8, Option<IpAddr>) {
    assert_eq!(reply[..2], [0, 7]);
    let has_answer = reply[7] > 0;
    let last: Option<[u8; 4]> = reply.last_chunk().copied();
    (reply[3] & 15, last.filter(|_| has_answer).map(IpAddr::from))
}

fn by_udp(to: (IpAddr, u16), name: &str) -> std::io::Result<(u8, Option<IpAddr>)> {
    let socket = UdpSocket::bind("0.0.0.0:0")?;
    socket.set_read_timeout(Some(PATIENCE))?;
    socket.connect(to)?;
    socket.send(&question(name))?;
    let mut buffer = [0; 512];
    let length = socket.recv(&mut buffer)?;
    Ok(read(&buffer[..length]))
}

fn by_tcp(to: (IpAddr, u16), name: &str) -> std::io::Result<(u8, Option<IpAddr>)> {
    let mut stream = TcpStream::connect_timeout(&to.into(), PATIENCE)?;
    let question = question(name);
    stream.write_all(&[&[0, u8::try_from(question.len()).expect("short")], question.as_slice()].concat())?;
    let mut length = [0; 2];
    stream.read_exact(&mut length)?;
    let mut reply = vec![0; usize::from(u16::from_be_bytes(length))];
    stream.read_exact(&mut reply)?;
    Ok(read(&reply))
}

/// The answers by UDP and by TCP.
fn ask_twice(network: &Network, host: &str, name: &'static str) -> [(u8, Option<IpAddr>); 2] {
    let asked = network.inside(host, move || [("UDP", by_udp((DNS, 53), name)), ("TCP", by_tcp((DNS, 53), name))]);
    let answers = asked.join().expect("a caller");
    answers.map(|(way, answer)| answer.unwrap_or_else(|error| panic!("{name} from {host} by {way}: {error}")))
}

/// The answer for a name that isn't changing.
fn ask(network: &Network, host: &str, name: &'static str) -> (u8, Option<IpAddr>) {
    let [udp, tcp] = ask_twice(network, host, name);
    assert_eq!(udp, tcp);
    udp
}

/// Somebody else's name server: says of any name but those with `none` that it is at 192.0.2.80.
fn serve_outside(network: &Network) {
    let (ready, listening) = std::sync::mpsc::channel();
    // Ends with the test's process.
    network.inside("outside", move || {
        let socket = UdpSocket::bind((OUTSIDE, 53)).expect("a socket");
        ready.send(()).expect("a waiting test");
        let mut buffer = [0; 1500];
        while let Ok((length, from)) = socket.recv_from(&mut buffer) {
            let end = 12 + buffer[12..length].iter().position(|byte| *byte == 0).expect("a name's end") + 5;
            let mut reply = buffer[..end].to_vec();
            let is_there = !reply.windows(4).any(|part| part == b"none");
            reply[2..4].copy_from_slice(&[0x81, if is_there { 0x80 } else { 0x83 }]);
            reply[4..12].copy_from_slice(&[0, 1, 0, u8::from(is_there), 0, 0, 0, 0]);
            if is_there {
                reply.extend([0xC0, 12, 0, 1, 0, 1, 0, 0, 0, 60, 0, 4, 192, 0, 2, 80]);
            }
            let _ = socket.send_to(&reply, from);
        }
    });
    listening.recv().expect("a server");
}

fn start(network: &Network, api: &FakeApi) -> (Proxy, tempfile::NamedTempFile) {
    web(api, &[0, 1], json!({}));
    api.put(Kind::Service, dns_service());
    let mut file = tempfile::NamedTempFile::new().expect("a file");
    writeln!(file, "nameserver {DNS}\nnameserver {OUTSIDE}").expect("written");
    let proxy = Proxy::start(network, api, Config { resolv_conf: file.path().to_owned(), ..config() }, || {});
    is_up(network);
    (proxy, file)
}

#[test]
fn pods_and_the_node_find_services_and_the_world() {
    let (network, api) = (Network::new(), FakeApi::default());
    serve_outside(&network);
    let (proxy, _file) = start(&network, &api);
    for host in ["pod1", "node"] {
        assert_eq!(ask(&network, host, "web.default.svc.cluster.local"), (0, Some(WEB)));
        assert_eq!(ask(&network, host, "nobody.default.svc.cluster.local"), (3, None));
        assert_eq!(ask(&network, host, "www.example.org"), (0, Some(IpAddr::from([192, 0, 2, 80]))));
        assert_eq!(ask(&network, host, "none.example.org"), (3, None));
    }
    // Changes are heard of at once.
    let mut headless = slice("db", &[2]);
    headless["metadata"]["name"] = "db-1".into();
    api.put(Kind::Service, json!({"metadata": {"namespace": "default", "name": "db"}, "spec": {"clusterIP": "None"}}));
    api.put(Kind::EndpointSlice, headless);
    eventually("an endpoint's address", || {
        ask_twice(&network, "pod1", "db.default.svc.cluster.local") == [(0, Some(pod_address(2))); 2]
    });
    api.delete(Kind::Service, "db");
    eventually("no such name", || ask_twice(&network, "pod1", "db.default.svc.cluster.local") == [(3, None); 2]);
    proxy.stop();
}

#[test]
fn a_server_that_is_away_is_passed_over_and_answers_are_remembered() {
    let (network, api) = (Network::new(), FakeApi::default());
    serve_outside(&network);
    let (proxy, file) = start(&network, &api);
    let (found, away) = ((0, Some(IpAddr::from([192, 0, 2, 80]))), format!("nameserver {}\n", pod_address(2)));
    std::fs::write(&file, format!("{away}nameserver {OUTSIDE}")).expect("written");
    assert_eq!(ask(&network, "pod1", "www.example.org"), found);
    std::fs::write(&file, away).expect("written");
    assert_eq!(ask(&network, "pod1", "www.example.org"), found);
    assert_eq!(ask(&network, "pod1", "ftp.example.org"), (2, None));
    proxy.stop();
}

/// Whoever isn't a client of the Service can't use the node to ask others.
#[test]
fn the_port_itself_answers_nobody() {
    let (network, api) = (Network::new(), FakeApi::default());
    let (proxy, _file) = start(&network, &api);
    let endpoints = network.nft(&["list", "map", "ip", "keelson", "endpoints"]);
    let (_, port) = endpoints.split_once(&format!(": {NODE} . ")).expect("an endpoint");
    let port = port.split([',', ' ']).next().and_then(|port| port.parse().ok()).expect("a port");
    for host in ["outside", "pod1", "node"] {
        assert_eq!(network.call(host, (NODE, port)), Answer::Refused, "{host}");
        assert_eq!(network.call_udp(host, (NODE, port)), Answer::Refused, "{host}");
    }
    proxy.stop();
}

/// Not a check of speed, which depends on the machine: prints how many questions a second are answered.
#[test]
fn many_questions_are_answered() {
    const CLIENTS: usize = 4;
    const IN_FLIGHT: usize = 32;
    let (network, api) = (Network::new(), FakeApi::default());
    let (proxy, _file) = start(&network, &api);
    let seconds = Duration::from_secs(1);
    let clients: Vec<_> = (0..CLIENTS)
        .map(|_| {
            network.inside("pod1", move || {
                let socket = UdpSocket::bind("0.0.0.0:0").expect("a socket");
                socket.set_read_timeout(Some(PATIENCE)).expect("a timeout");
                socket.connect((DNS, 53)).expect("a route");
                let question = question("web.default.svc.cluster.local");
                (0..IN_FLIGHT).for_each(|_| assert!(socket.send(&question).is_ok()));
                let (begun, mut answers, mut buffer) = (Instant::now(), 0_u32, [0; 512]);
                while begun.elapsed() < seconds {
                    let length = socket.recv(&mut buffer).expect("an answer");
                    assert_eq!(read(&buffer[..length]), (0, Some(WEB)));
                    answers += 1;
                    socket.send(&question).expect("sent");
                }
                answers
            })
        })
        .collect();
    let answers: u32 = clients.into_iter().map(|client| client.join().expect("a client")).sum();
    println!("{answers} questions a second");
    assert!(answers > 100);
    proxy.stop();
}
