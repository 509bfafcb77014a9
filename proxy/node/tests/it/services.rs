//! What Services have beyond their address: other addresses, places near by, health for load balancers, UDP that follows.

use std::io::{Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, TcpStream, UdpSocket};
use std::time::Duration;

use nix::sys::socket::{AddressFamily, SockFlag, SockProtocol, SockType, socket};
use serde_json::{Value, json};

use crate::api::{FakeApi, Kind};
use crate::network::{Answer, BRIDGE, NODE, Network, OUTSIDE, POD_PORT, PODS, must, pod_address};
use crate::{PATIENCE, Proxy, WEB, answers, config, eventually, is_up, service, slice, terminating, web};

/// Addresses that are routed to the node, and nobody's own.
const EXTERNAL: IpAddr = IpAddr::V4(Ipv4Addr::new(203, 0, 113, 7));
pub(crate) const BALANCER: IpAddr = IpAddr::V4(Ipv4Addr::new(203, 0, 113, 8));
const HEALTH: u16 = 32_100;

pub(crate) fn route_to_node(network: &Network) {
    must("ip", &["-n", &network.name("outside"), "route", "add", "203.0.113.0/24", "via", &NODE.to_string()]);
}

pub(crate) fn balanced(api: &FakeApi, more: Value) {
    let mut object = service("web", WEB, Some(30_080), json!({"type": "LoadBalancer", "externalIPs": [EXTERNAL]}));
    for (key, value) in more.as_object().expect("an object") {
        object["spec"][key] = value.clone();
    }
    object["status"] = json!({"loadBalancer": {"ingress": [{"ip": BALANCER, "ipMode": "VIP"}]}});
    api.put(Kind::Service, object);
}

#[test]
fn addresses_from_outside_lead_to_the_endpoints() {
    let (network, api) = (Network::new(), FakeApi::default());
    route_to_node(&network);
    api.put(Kind::EndpointSlice, slice("web", &[0, 1]));
    balanced(&api, json!({}));
    let proxy = Proxy::start(&network, &api, config(), || {});
    is_up(&network);
    for address in [EXTERNAL, BALANCER] {
        assert_eq!(network.callees("outside", (address, 80)), answers(&[0, 1], BRIDGE), "{address}");
        assert!(matches!(network.call("pod3", (address, 80)), Answer::From(..)), "{address}");
    }
    // The policy Local keeps the caller's address; ranges keep callers away, but from the balancer's address only.
    balanced(&api, json!({"externalTrafficPolicy": "Local", "loadBalancerSourceRanges": ["198.51.100.0/24"]}));
    eventually("a firewall", || network.call("outside", (BALANCER, 80)) == Answer::Lost);
    assert_eq!(network.callees("outside", (EXTERNAL, 80)), answers(&[0, 1], OUTSIDE));
    balanced(&api, json!({"loadBalancerSourceRanges": [format!("{OUTSIDE}/32")]}));
    eventually("an opening", || network.callees("outside", (BALANCER, 80)) == answers(&[0, 1], BRIDGE));
    api.delete(Kind::EndpointSlice, "web-1");
    eventually("a refusal", || network.call("outside", (EXTERNAL, 80)) == Answer::Refused);
    assert_eq!(network.call("outside", (BALANCER, 80)), Answer::Refused);
    proxy.stop();
}

#[test]
fn a_stranger_stays_with_a_local_endpoint_until_he_has_been_silent() {
    let (network, api) = (Network::new(), FakeApi::default());
    let spec = |seconds: u32| {
        json!({"externalTrafficPolicy": "Local", "sessionAffinity": "ClientIP",
            "sessionAffinityConfig": {"clientIP": {"timeoutSeconds": seconds}}})
    };
    let far_is = |pod: usize| {
        let mut slice = slice("web", &[0, 1, 2]);
        slice["endpoints"][pod]["nodeName"] = "another".into();
        api.put(Kind::EndpointSlice, slice);
    };
    api.put(Kind::Service, service("web", WEB, Some(30_080), spec(600)));
    far_is(2);
    let proxy = Proxy::start(&network, &api, config(), || {});
    is_up(&network);
    let callees = || network.callees("outside", (NODE, 30_080));
    let first = callees();
    let own = (0..2).find(|pod| first == answers(&[*pod], OUTSIDE)).expect("one of the local ones");
    // It is still an endpoint, but none for him.
    far_is(own);
    eventually("another, for good", || matches!(&callees()[..], [one] if *one != first[0]));
    let remembered = || network.nft(&["list", "map", "ip", "keelson", "clients"]);
    assert!(remembered().contains("timeout 10m"), "{}", remembered());
    api.put(Kind::Service, service("web", WEB, Some(30_080), spec(1)));
    eventually("that he is forgotten", || {
        network.call("outside", (NODE, 30_080));
        std::thread::sleep(Duration::from_millis(1100));
        !remembered().contains("elements")
    });
    proxy.stop();
}

/// What a load balancer is answered; empty if it isn't.
pub(crate) fn get(network: &Network, port: u16, path: &'static str) -> String {
    let asked = network.inside("outside", move || {
        let mut stream = TcpStream::connect((NODE, port)).ok()?;
        stream.set_read_timeout(Some(Duration::from_secs(2))).ok()?;
        write!(stream, "GET {path} HTTP/1.1\r\nhost: n\r\nconnection: close\r\n\r\n").ok()?;
        let mut text = String::new();
        stream.read_to_string(&mut text).ok().map(|_| text)
    });
    asked.join().expect("a caller").unwrap_or_default()
}

#[test]
fn a_node_that_is_about_to_go_asks_for_no_traffic_and_lives() {
    let (network, api) = (Network::new(), FakeApi::default());
    let proxy = Proxy::start(&network, &api, config(), || {});
    eventually("health", || get(&network, 10_256, "/healthz").starts_with("HTTP/1.1 200"));
    let taint = json!({"key": "ToBeDeletedByClusterAutoscaler", "effect": "NoSchedule"});
    api.put(Kind::Node, json!({"metadata": {"name": "node"}, "spec": {"taints": [taint]}}));
    eventually("a farewell", || get(&network, 10_256, "/healthz").starts_with("HTTP/1.1 503"));
    eventually("life", || get(&network, 10_256, "/livez").starts_with("HTTP/1.1 200"));
    let liberal = || std::fs::read_to_string("/proc/sys/net/netfilter/nf_conntrack_tcp_be_liberal").unwrap_or_default();
    eventually("liberal tracking", || network.inside("node", liberal).join().expect("a thread") == "1\n");
    proxy.stop();
}

#[test]
fn load_balancers_hear_whether_to_send() {
    let (network, api) = (Network::new(), FakeApi::default());
    api.put(Kind::EndpointSlice, slice("web", &[0, 1]));
    balanced(&api, json!({"externalTrafficPolicy": "Local", "healthCheckNodePort": HEALTH}));
    let proxy = Proxy::start(&network, &api, config(), || {});
    is_up(&network);
    let ask = || get(&network, HEALTH, "/");
    eventually("health", || ask().starts_with("HTTP/1.1 200"));
    assert!(ask().contains("\"localEndpoints\": 2"), "{}", ask());
    let mut elsewhere = slice("web", &[2]);
    elsewhere["endpoints"][0]["nodeName"] = "another".into();
    api.put(Kind::EndpointSlice, elsewhere);
    eventually("no health", || ask().starts_with("HTTP/1.1 503"));
    balanced(&api, json!({}));
    eventually("nobody there", || ask().is_empty());
    proxy.stop();
}

#[test]
fn places_near_by_are_preferred() {
    let (network, api) = (Network::new(), FakeApi::default());
    let labels = json!({"topology.kubernetes.io/zone": "west"});
    api.put(Kind::Node, json!({"metadata": {"name": "node", "labels": labels}}));
    api.put(Kind::Service, service("web", WEB, Some(30_080), json!({"trafficDistribution": "PreferSameZone"})));
    let hinted = |zones: [&str; 3]| {
        let mut slice = slice("web", &[0, 1, 2]);
        for (index, zone) in zones.iter().enumerate().filter(|(_, zone)| !zone.is_empty()) {
            slice["endpoints"][index]["hints"] = json!({"forZones": [{"name": zone}]});
        }
        slice
    };
    api.put(Kind::EndpointSlice, hinted(["west", "east", "west"]));
    let proxy = Proxy::start(&network, &api, config(), || {});
    is_up(&network);
    eventually("those in the zone", || network.callees("node", (WEB, 80)) == answers(&[0, 2], BRIDGE));
    // One without a hint, and nobody follows any.
    api.put(Kind::EndpointSlice, hinted(["west", "east", ""]));
    eventually("all", || network.callees("node", (WEB, 80)) == answers(&[0, 1, 2], BRIDGE));
    api.put(Kind::EndpointSlice, hinted(["east", "east", "east"]));
    eventually("all, as none is near", || network.callees("node", (WEB, 80)) == answers(&[0, 1, 2], BRIDGE));
    let mut slice = hinted(["west", "east", "west"]);
    for (index, node) in ["other", "node", "other"].into_iter().enumerate() {
        slice["endpoints"][index]["hints"]["forNodes"] = json!([{"name": node}]);
    }
    api.put(Kind::EndpointSlice, slice);
    eventually("this node's before its zone's", || network.callees("node", (WEB, 80)) == answers(&[1], BRIDGE));
    proxy.stop();
}

/// A client that never stops sending from its port finds the next endpoint.
#[test]
fn datagrams_follow_their_service() {
    let (network, api) = (Network::new(), FakeApi::default());
    web(&api, &[1], json!({}));
    let proxy = Proxy::start(&network, &api, config(), || {});
    is_up(&network);
    let (tell, told) = std::sync::mpsc::channel();
    let client = network.inside("pod1", move || {
        let socket = UdpSocket::bind("0.0.0.0:0").expect("a socket");
        socket.set_read_timeout(Some(Duration::from_millis(50))).expect("a timeout");
        socket.connect((WEB, 80)).expect("a route");
        let mut buffer = [0; 64];
        let begun = std::time::Instant::now();
        let mut first = None;
        // Far less than the kernel's own memory of such a connection.
        while begun.elapsed() < Duration::from_secs(8) {
            let _ = socket.send(b"who");
            let Ok(length) = socket.recv(&mut buffer) else { continue };
            let answer = String::from_utf8_lossy(&buffer[..length]).into_owned();
            if first.is_none() {
                tell.send(()).expect("a waiting test");
            }
            if *first.get_or_insert_with(|| answer.clone()) != answer {
                return Some(answer);
            }
        }
        None
    });
    told.recv().expect("a first answer");
    api.put(Kind::EndpointSlice, slice("web", &[2]));
    assert_eq!(client.join().expect("a client"), Some(format!("pod3 {}", pod_address(0))));
    proxy.stop();
}

/// Many kernels have no sockets of SCTP but translate its packets all the same, so these are sent and heard raw.
#[test]
fn an_sctp_association_begins_at_the_endpoint() {
    /// From port 5000 to port 80, with its CRC32c: INIT. Source: RFC 9260 §3.1, §3.3.2.
    const INIT: [u32; 8] =
        [0x1388_0050, 0x0000_0000, 0xd902_7987, 0x0100_0014, 0x0000_0001, 0x0000_05dc, 0x0001_0001, 0x0000_0001];
    let (network, api) = (Network::new(), FakeApi::default());
    let ports = |port: u16| json!([{"name": "sctp", "port": port, "protocol": "SCTP"}]);
    api.put(Kind::Service, service("web", WEB, None, json!({"ports": ports(80)})));
    let mut slice = slice("web", &[1]);
    slice["ports"] = ports(POD_PORT);
    api.put(Kind::EndpointSlice, slice);
    let proxy = Proxy::start(&network, &api, config(), || {});
    is_up(&network);
    let [client, server] = [PODS[0], PODS[1]].map(|pod| {
        let open = || socket(AddressFamily::Inet, SockType::Raw, SockFlag::SOCK_CLOEXEC, SockProtocol::Sctp);
        UdpSocket::from(network.inside(pod, open).join().expect("a thread").expect("a raw socket"))
    });
    server.set_read_timeout(Some(PATIENCE)).expect("a timeout");
    client.send_to(INIT.map(u32::to_be_bytes).as_flattened(), (WEB, 0)).expect("sent");
    let mut packet = [0; 64];
    let (_, from) = server.recv_from(&mut packet).expect("a packet");
    // Behind the 20 bytes of IP, and the sender's port.
    assert_eq!((from.ip(), u16::from_be_bytes([packet[22], packet[23]])), (pod_address(0), POD_PORT));
    proxy.stop();
}

/// A socket that keeps its port, so that the kernel takes all that it sends for one connection.
pub(crate) fn steady(network: &Network, host: &str, to: (IpAddr, u16)) -> UdpSocket {
    let any = if to.0.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" };
    let socket = network.inside(host, move || UdpSocket::bind(any)).join().expect("a thread").expect("a socket");
    socket.set_read_timeout(Some(Duration::from_millis(200))).expect("a timeout");
    socket.connect(to).expect("a route");
    socket
}

/// Which pod answers, if any.
pub(crate) fn who(socket: &UdpSocket) -> Option<String> {
    let mut name = [0; 4];
    socket.send(b"who").and_then(|_| socket.recv(&mut name)).ok()?;
    Some(String::from_utf8_lossy(&name).into_owned())
}

/// Takes the second of two pods from `web`, and gives it a new one.
fn clients_of_the_second_pod_are_moved(network: &Network, api: &FakeApi) {
    let proxy = Proxy::start(network, api, config(), || {});
    is_up(network);
    let clients = (0..60).map(|_| steady(network, "node", (WEB, 80)));
    let (moved, kept): (Vec<_>, Vec<_>) = clients.partition(|client| who(client).as_deref() == Some("pod2"));
    assert!(!moved.is_empty() && !kept.is_empty());
    api.put(Kind::EndpointSlice, slice("web", &[0, 2]));
    eventually("another endpoint", || moved.iter().all(|client| who(client).is_some_and(|pod| pod != "pod2")));
    assert!(kept.iter().all(|client| who(client).as_deref() != Some("pod1")));
    proxy.stop();
}

#[test]
fn only_the_clients_of_an_endpoint_that_went_are_moved() {
    let (network, api) = (Network::new(), FakeApi::default());
    web(&api, &[1, 2], json!({}));
    clients_of_the_second_pod_are_moved(&network, &api);
}

/// The kernel's table isn't walked for each of them, of which the pod would be the last.
#[test]
fn a_client_is_moved_soon_when_thousands_of_endpoints_go_with_his() {
    let (network, api) = (Network::new(), FakeApi::default());
    api.put(Kind::Service, service("web", WEB, None, json!({})));
    // They get no new clients while others are ready.
    let ending = |n: u32| json!({"addresses": [Ipv4Addr::from(0x0a01_0000 + n)], "conditions": terminating(true)});
    let mut crowd = slice("web", &[1, 2]);
    crowd["endpoints"].as_array_mut().expect("endpoints").extend((0..30_000).map(ending));
    api.put(Kind::EndpointSlice, crowd);
    clients_of_the_second_pod_are_moved(&network, &api);
}

#[test]
fn datagrams_find_a_service_that_came_after_them() {
    let (network, api) = (Network::new(), FakeApi::default());
    let proxy = Proxy::start(&network, &api, config(), || {});
    eventually("an empty table", || network.nft(&["list", "tables"]).contains("keelson"));
    let clients = [steady(&network, "pod1", (WEB, 80)), steady(&network, "outside", (NODE, 30_053))];
    assert_eq!(clients.each_ref().map(who), [None, None]);
    let mut object = service("web", WEB, Some(30_080), json!({}));
    object["spec"]["ports"][1]["nodePort"] = 30_053.into();
    api.put(Kind::Service, object);
    api.put(Kind::EndpointSlice, slice("web", &[1]));
    for client in &clients {
        eventually("an answer", || who(client).as_deref() == Some("pod2"));
    }
    proxy.stop();
}

#[test]
fn datagrams_leave_an_endpoint_that_went_while_no_proxy_ran() {
    let (network, api) = (Network::new(), FakeApi::default());
    web(&api, &[1], json!({}));
    let proxy = Proxy::start(&network, &api, config(), || {});
    is_up(&network);
    let client = steady(&network, "pod1", (WEB, 80));
    eventually("the first endpoint", || who(&client).as_deref() == Some("pod2"));
    proxy.stop();
    api.put(Kind::EndpointSlice, slice("web", &[2]));
    let proxy = Proxy::start(&network, &api, config(), || {});
    eventually("the second endpoint", || who(&client).as_deref() == Some("pod3"));
    proxy.stop();
}

#[test]
fn endpoints_that_end_are_called_only_while_none_is_ready() {
    let (network, api) = (Network::new(), FakeApi::default());
    web(&api, &[0, 1, 2], json!({}));
    let proxy = Proxy::start(&network, &api, config(), || {});
    is_up(&network);
    let ready = || json!({"ready": true});
    for (conditions, called) in [
        ([terminating(true), terminating(false), ready()], answers(&[2], BRIDGE)),
        ([terminating(true), terminating(false), terminating(true)], answers(&[0, 2], BRIDGE)),
        ([terminating(true), ready(), terminating(true)], answers(&[1], BRIDGE)),
        ([terminating(false), terminating(false), terminating(false)], vec![Answer::Refused]),
    ] {
        let mut slice = slice("web", &[0, 1, 2]);
        for (index, conditions) in conditions.into_iter().enumerate() {
            slice["endpoints"][index]["conditions"] = conditions;
        }
        api.put(Kind::EndpointSlice, slice);
        eventually(&format!("{called:?}"), || network.callees("node", (WEB, 80)) == called);
    }
    proxy.stop();
}
