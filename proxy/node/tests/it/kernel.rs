//! Transactions against the kernel itself: many random steps, each taken, the last state like a fresh table's.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::process::{Command, Stdio};

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use proxy_core::node::{Family, Node};
use proxy_core::ruleset::Ruleset;
use proxy_core::transaction::{afresh, between};
use serde_json::{Value, from_value, json};

use crate::network::{NODE, NODE6, Network, must};

/// Some within others, some side by side.
const RANGES: [&str; 6] = ["10.0.0.0/8", "10.0.0.0/9", "10.128.0.0/9", "11.0.0.0/32", "fd00::/8", "fd00::1/128"];

/// Numbers that look random and are the same in each run (splitmix64).
struct Dice(u64);

impl Dice {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        (mixed ^ (mixed >> 31)) % bound
    }

    fn of<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[usize::try_from(self.below(choices.len() as u64)).expect("small")]
    }
}

fn node(family: Family) -> Node {
    let (own, pods) = match family {
        Family::V4 => (NODE, "10.244.0.0/16"),
        Family::V6 => (NODE6, "fd00:244::/64"),
    };
    Node {
        name: "here".to_owned(),
        addresses: [own].into(),
        pods: pods.parse().expect("a range"),
        masquerade_neighbours: true,
        zone: Some("a".to_owned()),
        dns: Some((own, 40_053)),
    }
}

/// A few Services with colliding addresses, all policies and protocols, as both families see them.
fn cluster(dice: &mut Dice) -> [Ruleset; 2] {
    let mut services: Vec<Service> = Vec::new();
    let mut slices: Vec<EndpointSlice> = Vec::new();
    for name in ["a", "b", "c", "d"].into_iter().take(usize::try_from(dice.below(5)).expect("small")) {
        let protocol = dice.of(&["TCP", "UDP", "SCTP"]);
        let address = dice.below(3) + 1;
        let service = json!({"metadata": {"namespace": "default", "name": name}, "spec": {
            "clusterIP": format!("10.96.0.{address}"), "clusterIPs": [format!("10.96.0.{address}"), format!("fd00:96::{address}")],
            "type": dice.of(&["ClusterIP", "NodePort", "LoadBalancer"]),
            "loadBalancerSourceRanges": ([(); 3].map(|()| dice.of(&RANGES))),
            "ports": [{"port": 80, "protocol": protocol, "nodePort": 30_000 + dice.below(2)}],
            "externalTrafficPolicy": dice.of(&["Local", "Cluster"]), "internalTrafficPolicy": dice.of(&["Local", "Cluster"]),
            "sessionAffinity": dice.of(&["ClientIP", "None"]),
            "sessionAffinityConfig": {"clientIP": {"timeoutSeconds": dice.below(2) + 60}}},
            "status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.8"}, {"ip": "2001:db8::8"}]}}});
        services.push(from_value(service).expect("a Service"));
        let endpoints: Vec<Value> = (0..dice.of(&[0, 1, 2, 3, 12]))
            .map(|_| json!({"addresses": [format!("10.244.0.{}", dice.below(20) + 2)], "nodeName": dice.of(&["here", "there"])}))
            .collect();
        let slice = json!({"addressType": "IPv4", "endpoints": endpoints, "ports": [{"port": 8080, "protocol": protocol}],
            "metadata": {"namespace": "default", "name": name, "labels": {"kubernetes.io/service-name": name}}});
        let mut second: EndpointSlice = from_value(slice.clone()).expect("a slice");
        second.address_type = "IPv6".to_owned();
        for endpoint in second.endpoints.iter_mut().flatten() {
            endpoint.addresses.iter_mut().for_each(|address| *address = address.replace("10.244.0.", "fd00:244::"));
        }
        slices.extend([from_value(slice).expect("a slice"), second]);
    }
    Family::ALL.map(|family| proxy_core::build(&node(family), &services, &slices).ruleset)
}

fn apply(namespace: &str, script: &str) {
    let mut child = Command::new("ip")
        .args(["netns", "exec", namespace, "nft", "-f", "-"])
        .stdin(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("nft");
    child.stdin.take().expect("a pipe").write_all(script.as_bytes()).expect("a reading nft");
    let output = child.wait_with_output().expect("nft's end");
    assert!(output.status.success(), "{}\nfor the script\n{script}", String::from_utf8_lossy(&output.stderr));
}

/// All elements that the kernel has, each with the name of its set.
pub(crate) fn listing(namespace: &str) -> BTreeSet<String> {
    let text = must("ip", &["netns", "exec", namespace, "nft", "-j", "list", "ruleset"]);
    let mut elements = BTreeSet::new();
    for part in serde_json::from_str::<Value>(&text).expect("JSON")["nftables"].as_array().expect("a list") {
        let set = part.get("set").unwrap_or(&part["map"]);
        let all = set["elem"].as_array().into_iter().flatten();
        elements.extend(all.map(|element| format!("{} {} {element}", set["family"], set["name"])));
    }
    assert!(!elements.is_empty(), "not even the node's address in {text}");
    elements
}

#[test]
fn the_kernel_takes_every_step() {
    let network = Network::new();
    let (stepwise, fresh) = (network.name("node"), network.name("outside"));
    let mut dice = Dice(7);
    let mut held: Option<[Ruleset; 2]> = None;
    for step in 0..80 {
        let wanted = cluster(&mut dice);
        let anew: String = wanted.iter().map(|wanted| afresh(wanted).to_string()).collect();
        let step_by_step = held.as_ref().map(|held| held.iter().zip(&wanted));
        let changes: Option<String> =
            step_by_step.map(|both| both.map(|(held, wanted)| between(held, wanted).to_string()).collect());
        apply(&stepwise, changes.as_ref().unwrap_or(&anew));
        apply(&fresh, &anew);
        assert_eq!(listing(&stepwise), listing(&fresh), "after step {step}");
        held = Some(wanted);
    }
}
