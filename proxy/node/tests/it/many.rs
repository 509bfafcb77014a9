//! Plain Services, which are elements alone, and ten thousand of them. `--nocapture` shows the times.

use std::sync::mpsc;

use super::*;

fn plain(api: &FakeApi, pods: &[usize]) {
    api.put(Kind::Service, service("web", WEB, None, json!({})));
    api.put(Kind::EndpointSlice, slice("web", pods));
}

/// Waits until a pod's call is answered. Each try is short: a first packet that is lost is sent again only after a second.
/// The kernel remembers those that came before the rules, and refuses who has such a port again: this pod makes no other calls.
fn is_served(network: &Network) {
    let connects = || std::net::TcpStream::connect_timeout(&(WEB, 80).into(), Duration::from_millis(2)).is_ok();
    network.inside(PODS[1], move || eventually("an answer", connects)).join().expect("a caller");
}

#[test]
fn elements_mean_the_same_whether_nft_writes_them_or_not() {
    for nft_command in [Vec::new(), vec!["/usr/sbin/nft".to_owned()]] {
        let (network, api) = (Network::new(), FakeApi::default());
        plain(&api, &[0, 1, 2]);
        let proxy = Proxy::start(&network, &api, Config { nft_command, ..config() }, || {});
        let mut expected = [answers(&[0], BRIDGE), answers(&[1, 2], pod_address(0))].concat();
        expected.sort();
        eventually("that a pod reaches the others, and itself", || network.callees(PODS[0], (WEB, 80)) == expected);
        api.put(Kind::EndpointSlice, slice("web", &[2]));
        eventually("that one is left", || network.callees(PODS[0], (WEB, 80)) == answers(&[2], pod_address(0)));
        proxy.stop();
    }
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

#[test]
fn among_ten_thousand_services_endpoints_change_and_no_call_fails() {
    let (network, api) = (Network::new(), FakeApi::default());
    for number in 0..10_000 {
        let (name, [high, low]) = (format!("s{number}"), u16::to_be_bytes(number));
        let node_port = (number % 10 == 0).then_some(31_000 + number / 10);
        let ports = json!({"ports": [{"name": "tcp", "port": 80, "nodePort": node_port}]});
        api.put(Kind::Service, service(&name, [10, 97, high, low].into(), node_port, ports));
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
    println!(
        "10,000 Services of 5 endpoints, 1,000 with node ports, are listed and served after {:?}",
        begun.elapsed()
    );

    change_under_load(&network, &api, PODS[2], (WEB, 80));
    change_under_load(&network, &api, "outside", (NODE, 30_080));
    proxy.stop();
}

/// Changes the endpoints of `web` a hundred times, while it is called without a pause.
fn change_under_load(network: &Network, api: &FakeApi, caller: &'static str, called: (IpAddr, u16)) {
    api.put(Kind::EndpointSlice, slice("web", &[0]));
    eventually("the first endpoint", || matches!(network.call(caller, called), Answer::From(pod, _) if pod == PODS[0]));
    let (heard, calls) = mpsc::sync_channel(0);
    let load = network.inside(caller, move || while heard.send(network::call(called.into())).is_ok() {});
    let mut times = Vec::new();
    for turn in 1..=101 {
        let begun = Instant::now();
        // Now and then their number changes as well.
        api.put(Kind::EndpointSlice, slice("web", &[turn % 2, 2][..if turn % 5 == 0 { 2 } else { 1 }]));
        loop {
            let answer = calls.recv().expect("a caller");
            let Answer::From(pod, _) = answer else { panic!("{answer:?} in turn {turn}") };
            assert!(begun.elapsed() < PATIENCE, "the new endpoint gets no call");
            if pod == PODS[turn % 2] {
                break times.push(begun.elapsed());
            }
        }
    }
    drop(calls);
    load.join().expect("a caller");
    times.sort();
    let [median, most, longest] = [50, 90, 100].map(|at| times[at]);
    println!(
        "{called:?}, from a change in the API to the new endpoint's answer: median {median:.1?}, 9 of 10 {most:.1?}, all {longest:.1?}"
    );
}
