//! A dual-stack node: what holds for IPv4 holds for IPv6, by the same Services, at the same time.

use std::net::{IpAddr, UdpSocket};
use std::time::{Duration, Instant};

use proxy_node::Config;
use serde_json::{Value, json};

use crate::api::{FakeApi, Kind};
use crate::network::{
    Answer, BRIDGE, BRIDGE6, NODE, NODE6, Network, OUTSIDE6, POD_PORT, PODS, must, pod_address, pod_address6, v6,
};
use crate::services::{steady, who};
use crate::{Proxy, WEB, answers, config, eventually, service, slice};

const WEB6: IpAddr = v6(0x96, 10);
const EXTERNAL6: IpAddr = v6(0x203, 7);
const DNS6: IpAddr = v6(0x96, 53);

fn both() -> Config {
    let ranges = ["10.244.0.0/16", "fd00:244::/64"].map(str::to_owned);
    Config { node_ips: vec![NODE, NODE6], pod_cidrs: ranges.to_vec(), ..config() }
}

/// The Service `web` with an address of each family, and slices of both with these pods.
fn web(api: &FakeApi, pods: &[usize], more: Value) {
    let mut object = service("web", WEB, Some(30_080), more);
    object["spec"]["clusterIPs"] = json!([WEB, WEB6]);
    api.put(Kind::Service, object);
    api.put(Kind::EndpointSlice, slice("web", pods));
    api.put(Kind::EndpointSlice, slice6("web", pods));
}

fn slice6(service: &str, pods: &[usize]) -> Value {
    let mut object = slice(service, pods);
    object["metadata"]["name"] = format!("{service}-6").into();
    object["addressType"] = "IPv6".into();
    for (endpoint, pod) in object["endpoints"].as_array_mut().expect("endpoints").iter_mut().zip(pods) {
        endpoint["addresses"] = json!([pod_address6(*pod)]);
    }
    object
}

fn start(network: &Network, api: &FakeApi) -> Proxy {
    let proxy = Proxy::start(network, api, both(), || {});
    ["ip", "ip6"].into_iter().for_each(|family| crate::has_services(network, family));
    proxy
}

#[test]
fn clients_reach_every_endpoint_by_both_families() {
    let (network, api) = (Network::new(), FakeApi::default());
    web(&api, &[0, 1, 2], json!({"externalIPs": [EXTERNAL6]}));
    let route = ["-n", &network.name("outside"), "route", "add", "fd00:203::/64", "via", &NODE6.to_string()];
    must("ip", &route);
    let proxy = start(&network, &api);
    assert_eq!(network.callees("node", (WEB, 80)), answers(&[0, 1, 2], BRIDGE));
    assert_eq!(network.callees("node", (WEB6, 80)), answers(&[0, 1, 2], BRIDGE6));
    // A pod is seen as itself; by itself, as the node.
    let mut from_pod = answers(&[1, 2], pod_address6(0));
    from_pod.insert(0, Answer::From("pod1".to_owned(), BRIDGE6));
    assert_eq!(network.callees("pod1", (WEB6, 80)), from_pod);
    for host in ["outside", "pod2", "node"] {
        assert_eq!(network.callees(host, (NODE6, 30_080)), answers(&[0, 1, 2], BRIDGE6), "{host}");
    }
    assert_eq!(network.callees("outside", (EXTERNAL6, 80)), answers(&[0, 1, 2], BRIDGE6));
    assert!(matches!(network.call_udp("node", (WEB6, 80)), Answer::From(_, BRIDGE6)));
    assert!(matches!(network.call_udp("pod3", (WEB6, 80)), Answer::From(..)));
    assert_eq!(network.call("pod1", (WEB6, 81)), Answer::Refused, "a port that nobody has");
    // One family's endpoints go: the other's stay.
    api.delete(Kind::EndpointSlice, "web-6");
    eventually("a refusal", || network.call("pod1", (WEB6, 80)) == Answer::Refused);
    assert_eq!(network.call("outside", (NODE6, 30_080)), Answer::Refused);
    assert_eq!(network.callees("node", (WEB, 80)), answers(&[0, 1, 2], BRIDGE));
    proxy.stop();
}

#[test]
fn policies_of_services_and_affinity_hold_by_ipv6() {
    let (network, api) = (Network::new(), FakeApi::default());
    web(&api, &[0, 1], json!({"externalTrafficPolicy": "Local"}));
    let proxy = start(&network, &api);
    assert_eq!(network.callees("outside", (NODE6, 30_080)), answers(&[0, 1], OUTSIDE6));
    let mut elsewhere = slice6("web", &[2]);
    elsewhere["endpoints"][0]["nodeName"] = "another".into();
    api.put(Kind::EndpointSlice, elsewhere);
    eventually("no local endpoint", || network.call("outside", (NODE6, 30_080)) == Answer::Lost);
    assert_eq!(network.callees("node", (WEB6, 80)), answers(&[2], BRIDGE6));
    web(&api, &[0, 1, 2], json!({"sessionAffinity": "ClientIP"}));
    eventually("one endpoint for ever", || network.callees("pod1", (WEB6, 80)).len() == 1);
    let route = ["-n", &network.name("outside"), "route", "add", "fd00:203::/64", "via", &NODE6.to_string()];
    must("ip", &route);
    for (range, is_open) in [("fd00:78::/64", false), ("fd00:77::/64", true)] {
        let spec = json!({"type": "LoadBalancer", "clusterIPs": [WEB, WEB6], "loadBalancerSourceRanges": [range]});
        let mut object = service("web", WEB, None, spec);
        object["status"] = json!({"loadBalancer": {"ingress": [{"ip": EXTERNAL6}]}});
        api.put(Kind::Service, object);
        eventually(range, || network.nft(&["list", "set", "ip6", "keelson", "allowed"]).contains(range));
        assert_eq!(matches!(network.call("outside", (EXTERNAL6, 80)), Answer::From(..)), is_open, "{range}");
    }
    proxy.stop();
}

/// Elements of every set and map, in both tables.
#[test]
fn elements_are_the_same_whether_nft_writes_them_or_not() {
    let written = [Vec::new(), vec!["/usr/sbin/nft".to_owned()]].map(|nft_command| {
        let (network, api) = (Network::new(), FakeApi::default());
        let proxy = Proxy::start(&network, &api, Config { nft_command, ..both() }, || {});
        let listing = || crate::kernel::listing(&network.name("node"));
        eventually("the tables", || network.nft(&["list", "tables"]).contains("ip6 keelson"));
        let steps = [("Local", "ClientIP", 8), ("Local", "None", 16), ("Cluster", "None", 32)];
        let listings = steps.map(|(policy, affinity, prefix)| {
            let ranges = [format!("10.0.0.0/{prefix}"), format!("fd00::/{prefix}")];
            let spec = json!({"type": "LoadBalancer", "clusterIPs": [WEB, WEB6], "externalTrafficPolicy": policy,
                "sessionAffinity": affinity, "loadBalancerSourceRanges": ranges});
            let mut object = service("web", WEB, Some(30_080), spec);
            object["status"] = json!({"loadBalancer": {"ingress": [{"ip": "203.0.113.8"}, {"ip": EXTERNAL6}]}});
            api.put(Kind::Service, object);
            api.put(Kind::EndpointSlice, slice("web", &[0, 1, 2]));
            api.put(Kind::EndpointSlice, slice6("web", &[0, 1]));
            // Slices come in order, and so do Services: when the last of each is there, all are.
            let last = IpAddr::from([10, 96, 1, prefix]);
            api.put(Kind::Service, service("last", last, None, json!({})));
            api.put(Kind::EndpointSlice, slice("last", &[0]));
            let is_last = |element: &String| element.contains("endpoints") && element.contains(&format!("\"{last}\""));
            eventually("the last", || listing().iter().any(is_last));
            listing()
        });
        proxy.stop();
        listings
    });
    assert_eq!(written[0], written[1]);
}

/// A policy's ranges are of one family; its labels mean pods by all of their addresses.
#[test]
fn network_policies_judge_both_families() {
    let (network, api) = (Network::new(), FakeApi::default());
    for (index, name) in PODS.iter().enumerate() {
        let ips = json!([{"ip": pod_address(index)}, {"ip": pod_address6(index)}]);
        api.put(
            Kind::Pod,
            json!({"metadata": {"namespace": "default", "name": name, "labels": {"app": name}},
            "spec": {"nodeName": "node", "containers": []}, "status": {"phase": "Running", "podIPs": ips}}),
        );
    }
    api.put(Kind::Namespace, json!({"metadata": {"name": "default"}}));
    web(&api, &[1], json!({}));
    let proxy = start(&network, &api);
    let policy = |ingress: Value| {
        let spec =
            json!({"podSelector": {"matchLabels": {"app": "pod2"}}, "policyTypes": ["Ingress"], "ingress": ingress});
        api.put(Kind::NetworkPolicy, json!({"metadata": {"namespace": "default", "name": "p"}, "spec": spec}));
    };
    let (four, six) = ((pod_address(1), POD_PORT), (pod_address6(1), POD_PORT));
    let from = |caller: IpAddr| Answer::From("pod2".to_owned(), caller);
    assert_eq!(network.call("pod1", six), from(pod_address6(0)));
    policy(json!([{"from": [{"podSelector": {"matchLabels": {"app": "pod1"}}}]}]));
    eventually("a denial", || network.call("pod3", six) == Answer::Lost);
    assert_eq!(network.call("pod3", four), Answer::Lost);
    assert_eq!(network.call("pod1", six), from(pod_address6(0)));
    assert_eq!(network.call("pod1", (WEB6, 80)), from(pod_address6(0)), "by the Service");
    assert_eq!(network.call("node", six), from(BRIDGE6), "probes come from the node");
    policy(json!([{"from": [{"ipBlock": {"cidr": "10.0.0.0/8"}}]}]));
    eventually("IPv6 alone is refused", || network.call("pod1", six) == Answer::Lost);
    assert_eq!(network.call("pod3", four), from(pod_address(2)));
    let except = format!("{}/128", pod_address6(0));
    policy(json!([{"from": [{"ipBlock": {"cidr": "fd00::/8", "except": [except]}}]}]));
    eventually("a range of IPv6", || network.call("pod3", six) == from(pod_address6(2)));
    assert_eq!(network.call("pod1", six), Answer::Lost);
    assert_eq!(network.call("pod1", four), Answer::Lost);
    proxy.stop();
}

/// A client that never stops sending by IPv6 finds the next endpoint.
#[test]
fn datagrams_follow_their_service_by_ipv6() {
    let (network, api) = (Network::new(), FakeApi::default());
    web(&api, &[1], json!({}));
    let proxy = start(&network, &api);
    let (tell, told) = std::sync::mpsc::channel();
    let client = network.inside("pod1", move || {
        let socket = UdpSocket::bind("[::]:0").expect("a socket");
        socket.set_read_timeout(Some(Duration::from_millis(50))).expect("a timeout");
        socket.connect((WEB6, 80)).expect("a route");
        let (mut buffer, begun, mut is_told) = ([0; 64], Instant::now(), false);
        // Far less than the kernel's own memory of such a connection.
        while begun.elapsed() < Duration::from_secs(8) {
            let _ = socket.send(b"who");
            let Ok(length) = socket.recv(&mut buffer) else { continue };
            if buffer[..length].starts_with(b"pod3") {
                return true;
            }
            if !std::mem::replace(&mut is_told, true) {
                tell.send(()).expect("a waiting test");
            }
        }
        false
    });
    told.recv().expect("a first answer");
    api.put(Kind::EndpointSlice, slice6("web", &[2]));
    assert!(client.join().expect("a client"), "it went on sending to the endpoint that is gone");
    proxy.stop();
}

/// The kernel's one list of connections has both families.
#[test]
fn datagrams_of_both_families_leave_an_endpoint_that_went_while_no_proxy_ran() {
    let (network, api) = (Network::new(), FakeApi::default());
    let clients = [WEB, WEB6].map(|address| steady(&network, "pod1", (address, 80)));
    for pod in [1, 2] {
        web(&api, &[pod], json!({}));
        let proxy = start(&network, &api);
        for client in &clients {
            eventually("the endpoint's answer", || who(client).as_deref() == Some(PODS[pod]));
        }
        proxy.stop();
    }
}

/// The name server has an address of IPv6, and tells those of others.
#[test]
fn names_are_asked_for_by_ipv6() {
    let (network, api) = (Network::new(), FakeApi::default());
    web(&api, &[0], json!({}));
    let port = |name: &str, protocol: &str| json!({"name": name, "port": 53, "protocol": protocol});
    api.put(
        Kind::Service,
        json!({"metadata": {"namespace": "kube-system", "name": "kube-dns"}, "spec": {"type": "ClusterIP",
            "clusterIP": DNS6, "clusterIPs": [DNS6], "ports": [port("dns", "UDP"), port("dns-tcp", "TCP")]}}),
    );
    let proxy = start(&network, &api);
    let asked = network.inside("pod1", || {
        let socket = UdpSocket::bind("[::]:0")?;
        socket.set_read_timeout(Some(Duration::from_secs(2)))?;
        socket.connect((DNS6, 53))?;
        let mut question = vec![0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
        for label in ["web", "default", "svc", "cluster", "local"] {
            question.push(u8::try_from(label.len()).expect("a label"));
            question.extend(label.as_bytes());
        }
        // The name's end; AAAA, IN.
        question.extend([0, 0, 28, 0, 1]);
        socket.send(&question)?;
        let mut buffer = [0; 512];
        socket.recv(&mut buffer).map(|length| buffer[..length].to_vec())
    });
    let reply = asked.join().expect("a caller").expect("a reply");
    let last: [u8; 16] = *reply.last_chunk().expect("an address");
    assert_eq!((reply[3] & 15, IpAddr::from(last)), (0, WEB6));
    proxy.stop();
}
