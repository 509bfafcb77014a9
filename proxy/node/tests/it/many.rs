//! Services that change one by one, and ten thousand of them. `--nocapture` shows the times.

use std::sync::mpsc;

use super::services::{BALANCER, balanced, route_to_node};
use super::*;

/// Waits until a pod's call is answered. Each try is short: a first packet that is lost is sent again only after a second.
/// The kernel remembers those that came before the rules, and refuses who has such a port again: this pod makes no other calls.
fn is_served(network: &Network) {
    let connects = || std::net::TcpStream::connect_timeout(&(WEB, 80).into(), Duration::from_millis(2)).is_ok();
    network.inside(PODS[1], move || eventually("an answer", connects)).join().expect("a caller");
}

/// Services come and go one by one, and end where all at once would: the first by name has the port.
#[test]
fn a_node_port_is_taken_from_another_service_and_left_to_it() {
    let (network, api) = (Network::new(), FakeApi::default());
    web(&api, &[0], json!({}));
    let proxy = Proxy::start(&network, &api, config(), || {});
    is_up(&network);
    let leads_to = |pod| network.callees("outside", (NODE, 30_080)) == answers(&[pod], BRIDGE);
    api.put(Kind::Service, service("early", EMPTY, Some(30_080), json!({})));
    eventually("a refusal", || network.call("outside", (NODE, 30_080)) == Answer::Refused);
    api.put(Kind::EndpointSlice, slice("early", &[1]));
    eventually("the first by name", || leads_to(1));
    api.delete(Kind::Service, "early");
    eventually("the other again", || leads_to(0));
    proxy.stop();
}

/// Of a hundred, ten have node ports, one has affinity, and one is a load balancer that asks for all there is.
fn one_of_many(name: &str, number: u16) -> Value {
    let [high, low] = number.to_be_bytes();
    let node_port = number.is_multiple_of(10).then_some(31_000 + number / 10);
    let mut spec = match number % 100 {
        0 => json!({"type": "LoadBalancer", "externalTrafficPolicy": "Local", "sessionAffinity": "ClientIP",
            "loadBalancerSourceRanges": ["192.0.2.0/24"]}),
        1 => json!({"sessionAffinity": "ClientIP"}),
        _ => json!({}),
    };
    spec["ports"] = json!([{"name": "tcp", "port": 80, "nodePort": node_port}]);
    let mut object = service(name, [10, 97, high, low].into(), node_port, spec);
    if number.is_multiple_of(100) {
        object["status"] = json!({"loadBalancer": {"ingress": [{"ip": format!("198.18.{high}.{low}")}]}});
    }
    object
}

#[test]
fn among_ten_thousand_services_endpoints_change_and_no_call_fails() {
    let (network, api) = (Network::new(), FakeApi::default());
    for number in 0..10_000 {
        let (name, [high, low]) = (format!("s{number}"), u16::to_be_bytes(number));
        api.put(Kind::Service, one_of_many(&name, number));
        let mut slice = slice(&name, &[]);
        slice["endpoints"] = (0..5).map(|at| json!({"addresses": [format!("10.{at}.{high}.{low}")]})).collect();
        api.put(Kind::EndpointSlice, slice);
    }
    web(&api, &[0], json!({}));
    api.prepare_list(Kind::Service);
    api.prepare_list(Kind::EndpointSlice);
    let begun = Instant::now();
    let proxy = Proxy::start(&network, &api, Config { check_every: PATIENCE, ..config() }, || {});
    is_served(&network);
    println!("10,000 Services of 5 endpoints are listed and served after {:?}", begun.elapsed());

    route_to_node(&network);
    let (local, affine) = (json!({"externalTrafficPolicy": "Local"}), json!({"sessionAffinity": "ClientIP"}));
    let walled = json!({"loadBalancerSourceRanges": [format!("{OUTSIDE}/32")]});
    for (what, spec, caller, called) in [
        ("cluster IP", json!({}), PODS[2], (WEB, 80)),
        ("node port", json!({}), "outside", (NODE, 30_080)),
        ("external policy Local", local, "outside", (NODE, 30_080)),
        ("source ranges", walled, "outside", (BALANCER, 80)),
        ("affinity", affine, PODS[2], (WEB, 80)),
    ] {
        balanced(&api, spec);
        let [median, most, longest] = change_under_load(&network, &api, caller, called);
        println!(
            "{what}, from a change in the API to the new endpoint's answer: median {median:.1?}, 9 of 10 {most:.1?}, all {longest:.1?}"
        );
    }
    proxy.stop();
}

/// Changes the endpoints of `web` a hundred times, while it is called without a pause; how long half, nine of ten, and all took.
fn change_under_load(network: &Network, api: &FakeApi, caller: &'static str, called: (IpAddr, u16)) -> [Duration; 3] {
    api.put(Kind::EndpointSlice, slice("web", &[0]));
    eventually("the first endpoint", || matches!(network.call(caller, called), Answer::From(pod, _) if pod == PODS[0]));
    let (heard, calls) = mpsc::sync_channel(0);
    let load = network.inside(caller, move || while heard.send(network::call(called.into())).is_ok() {});
    let mut times = Vec::new();
    for turn in 1..=101 {
        let begun = Instant::now();
        // Now and then their number changes as well.
        let new = &[turn % 2, 2][..if turn % 5 == 0 { 2 } else { 1 }];
        api.put(Kind::EndpointSlice, slice("web", new));
        loop {
            let answer = calls.recv().expect("a caller");
            let Answer::From(pod, _) = answer else { panic!("{answer:?} in turn {turn}") };
            assert!(begun.elapsed() < PATIENCE, "the new endpoint gets no call");
            if new.iter().any(|new| pod == PODS[*new]) {
                break times.push(begun.elapsed());
            }
        }
    }
    drop(calls);
    load.join().expect("a caller");
    times.sort();
    [50, 90, 100].map(|at| times[at])
}
