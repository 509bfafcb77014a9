//! Policies, looked at by packets between pods, their node and somebody outside.

use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use serde_json::{Value, json};

use crate::api::{FakeApi, Kind};
use crate::network::{Answer, BRIDGE, NODE, Network, POD_PORT, PODS, pod_address};
use crate::{Proxy, WEB, answers, config, eventually, is_up, web};

/// The three pods: `pod1` is a client, the others serve.
fn start(network: &Network, api: &FakeApi) -> Proxy {
    start_with(network, api, config())
}

fn start_with(network: &Network, api: &FakeApi, config: proxy_node::Config) -> Proxy {
    for (index, name) in PODS.iter().enumerate() {
        let app = if index == 0 { "client" } else { "web" };
        api.put(Kind::Pod, json!({"metadata": {"namespace": "default", "name": name, "labels": {"app": app}},
            "spec": {"nodeName": "node", "containers": [{"name": "c", "image": "c", "ports": [{"name": "http", "containerPort": POD_PORT}]}]},
            "status": {"phase": "Running", "podIPs": [{"ip": pod_address(index)}]}}));
    }
    api.put(Kind::Namespace, json!({"metadata": {"name": "default", "labels": {"team": "a"}}}));
    web(api, &[1, 2], json!({}));
    let proxy = Proxy::start(network, api, config, || {});
    is_up(network);
    proxy
}

fn policy(api: &FakeApi, name: &str, spec: Value) {
    api.put(Kind::NetworkPolicy, json!({"metadata": {"namespace": "default", "name": name}, "spec": spec}));
}

fn pod(index: usize) -> (std::net::IpAddr, u16) {
    (pod_address(index), POD_PORT)
}

fn from(index: usize, caller: std::net::IpAddr) -> Answer {
    Answer::From(PODS[index].to_owned(), caller)
}

#[test]
fn only_allowed_clients_reach_a_pod() {
    let (network, api) = (Network::new(), FakeApi::default());
    let proxy = start(&network, &api);
    assert_eq!(network.call("pod1", pod(1)), from(1, pod_address(0)));
    policy(&api, "deny", json!({"podSelector": {"matchLabels": {"app": "web"}}, "policyTypes": ["Ingress"]}));
    eventually("a denial", || network.call("pod1", pod(1)) == Answer::Lost);
    assert_eq!(network.call("pod3", pod(1)), Answer::Lost);
    assert_eq!(network.call_udp("pod3", pod(1)), Answer::Lost);
    assert_eq!(network.call("pod1", (WEB, 80)), Answer::Lost);
    assert_eq!(network.call("outside", (NODE, 30_080)), Answer::Lost);
    // Probes come from the node; and nobody asked for pod1.
    assert_eq!(network.call("node", pod(1)), from(1, BRIDGE));
    assert_eq!(network.call("pod2", pod(0)), from(0, pod_address(1)));
    let client =
        json!({"podSelector": {"matchLabels": {"app": "client"}}, "namespaceSelector": {"matchLabels": {"team": "a"}}});
    let http = json!([{"port": "http"}]);
    policy(
        &api,
        "allow",
        json!({"podSelector": {"matchLabels": {"app": "web"}}, "policyTypes": ["Ingress"],
        "ingress": [{"from": [client], "ports": http}]}),
    );
    eventually("an exception", || network.call("pod1", pod(1)) == from(1, pod_address(0)));
    assert_eq!(network.callees("pod1", (WEB, 80)), answers(&[1, 2], pod_address(0)));
    assert_eq!(network.call_udp("pod1", pod(1)), Answer::Lost);
    assert_eq!(network.call("pod3", pod(1)), Answer::Lost);
    // The client's label goes, and with it what it could do.
    let mut other = json!({"metadata": {"namespace": "default", "name": "pod1", "labels": {"app": "none"}}});
    other["spec"] = json!({"nodeName": "node", "containers": []});
    other["status"] = json!({"phase": "Running", "podIPs": [{"ip": pod_address(0)}]});
    api.put(Kind::Pod, other);
    eventually("a stranger", || network.call("pod1", pod(1)) == Answer::Lost);
    api.delete(Kind::NetworkPolicy, "deny");
    api.delete(Kind::NetworkPolicy, "allow");
    eventually("no policy", || network.call("pod3", pod(1)) == from(1, pod_address(2)));
    assert!(!network.nft(&["list", "tables"]).contains("policies"));
    proxy.stop();
}

#[test]
fn a_pod_reaches_only_what_is_allowed() {
    let (network, api) = (Network::new(), FakeApi::default());
    let proxy = start(&network, &api);
    let block = json!({"ipBlock": {"cidr": "10.244.0.0/16", "except": [format!("{}/32", pod_address(1))]}});
    policy(
        &api,
        "out",
        json!({"podSelector": {"matchLabels": {"app": "client"}}, "policyTypes": ["Egress"],
        "egress": [{"to": [block], "ports": [{"port": 8000, "endPort": 9000}]}]}),
    );
    eventually("an exception", || network.call("pod1", pod(1)) == Answer::Lost);
    assert_eq!(network.call("pod1", pod(2)), from(2, pod_address(0)));
    assert_eq!(network.call_udp("pod1", pod(2)), Answer::Lost);
    assert_eq!(network.call("pod2", pod(1)), from(1, pod_address(1)));
    proxy.stop();
}

#[test]
fn a_pod_that_is_deleted_by_force_stays_isolated_until_another_has_its_address() {
    let (network, api) = (Network::new(), FakeApi::default());
    let proxy = start_with(&network, &api, proxy_node::Config { check_every: Duration::from_secs(3600), ..config() });
    policy(&api, "out", json!({"podSelector": {"matchLabels": {"app": "client"}}, "policyTypes": ["Egress"]}));
    eventually("a denial", || network.call("pod1", pod(1)) == Answer::Lost);
    let put = |name: &str, index: usize, app: &str| {
        api.put(
            Kind::Pod,
            json!({"metadata": {"namespace": "default", "name": name, "labels": {"app": app}},
            "spec": {"nodeName": "node", "containers": []}, "status": {"podIPs": [{"ip": pod_address(index)}]}}),
        );
    };
    api.delete(Kind::Pod, "pod1");
    put("pod3", 2, "client");
    eventually("what came behind the deletion", || network.call("pod3", pod(1)) == Answer::Lost);
    assert_eq!(network.call("pod1", pod(1)), Answer::Lost);
    put("next", 0, "web");
    eventually("its successor", || network.call("pod1", pod(1)) == from(1, pod_address(0)));
    proxy.stop();
}

/// The kernel bounds a rule, and a table that it refuses is everybody's.
#[test]
fn a_policy_with_hundreds_of_exceptions_and_ports_means_the_same() {
    let (network, api) = (Network::new(), FakeApi::default());
    let proxy = start(&network, &api);
    let overlapping =
        (0..200).map(|number| format!("10.244.{}.{}/{}", 100 + number / 2, number % 2 * 128, 24 + number % 2));
    let except: Vec<String> = overlapping.chain([format!("{}/32", pod_address(1))]).collect();
    let ports: Vec<Value> = (8000..8200).map(|port| json!({"port": port})).collect();
    policy(
        &api,
        "out",
        json!({"podSelector": {"matchLabels": {"app": "client"}}, "policyTypes": ["Egress"],
        "egress": [{"to": [{"ipBlock": {"cidr": "10.244.0.0/16", "except": except}}], "ports": ports}]}),
    );
    eventually("an exception", || network.call("pod1", pod(1)) == Answer::Lost);
    assert_eq!(network.call("pod1", pod(2)), from(2, pod_address(0)));
    assert_eq!(network.call_udp("pod1", pod(2)), Answer::Lost);
    proxy.stop();
}

#[test]
fn a_peer_that_calls_none_of_many_ports_is_judged_by_the_next_rule() {
    let (network, api) = (Network::new(), FakeApi::default());
    let proxy = start(&network, &api);
    let only = |index: usize| json!({"ipBlock": {"cidr": format!("{}/32", pod_address(index))}});
    let ports: Vec<Value> = (8000..8200).map(|port| json!({"port": port})).collect();
    let rules =
        json!([{"from": [only(0), only(0)], "ports": ports}, {"from": [only(0)], "ports": [{"protocol": "UDP"}]}]);
    policy(&api, "in", json!({"podSelector": {"matchLabels": {"app": "web"}}, "ingress": rules}));
    eventually("a denial", || network.call("pod3", pod(1)) == Answer::Lost);
    assert_eq!(network.call("pod1", pod(1)), from(1, pod_address(0)));
    assert_eq!(network.call_udp("pod1", pod(1)), from(1, pod_address(0)));
    proxy.stop();
}

/// Who is connected when a policy comes stays so.
#[test]
fn connections_outlive_a_denial() {
    let (network, api) = (Network::new(), FakeApi::default());
    let proxy = start(&network, &api);
    let server = network.inside("pod2", || {
        let listener = TcpListener::bind((pod_address(1), 9000)).expect("a listener");
        let (mut stream, _) = listener.accept().expect("a client");
        let mut word = [0; 3];
        while stream.read_exact(&mut word).is_ok() {
            stream.write_all(&word).expect("an answer");
        }
    });
    let (denied, wait) = std::sync::mpsc::channel::<()>();
    let (begun, connected) = std::sync::mpsc::channel();
    let client = network.inside("pod1", move || {
        let connect = || TcpStream::connect((pod_address(1), 9000)).ok();
        let mut stream = std::iter::repeat_with(connect).flatten().next().expect("a server");
        stream.set_read_timeout(Some(Duration::from_secs(5))).expect("a timeout");
        let mut echo = || {
            let mut word = [0; 3];
            stream.write_all(b"who").and_then(|()| stream.read_exact(&mut word)).is_ok()
        };
        let before = echo();
        begun.send(()).expect("a waiting test");
        wait.recv().expect("a denial");
        (before, echo())
    });
    connected.recv().expect("a client");
    policy(&api, "deny", json!({"podSelector": {}, "policyTypes": ["Ingress", "Egress"]}));
    eventually("a denial", || network.call("pod1", pod(1)) == Answer::Lost);
    denied.send(()).expect("a waiting client");
    assert_eq!(client.join().expect("a client"), (true, true));
    server.join().expect("a server");
    proxy.stop();
}
