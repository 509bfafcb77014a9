//! Services that ask for too much, and large ones that don't.

use super::*;

/// A slice of so many endpoints, spread over so many nodes of which this is one.
fn crowd(endpoints: u16, nodes: u16) -> EndpointSlice {
    let endpoint = |number: u16| {
        let node = if number.is_multiple_of(nodes) { "here".to_owned() } else { format!("n{}", number % nodes) };
        json!({"addresses": [format!("10.244.{}.{}", number / 256, number % 256)], "nodeName": node})
    };
    EndpointSlice { endpoints: from_value((0..endpoints).map(endpoint).collect()).expect("endpoints"), ..slice("") }
}

#[test]
fn ranges_that_are_too_many_stay_outside_the_wall() {
    let ranges: Vec<String> = (0..1500).map(|n| format!("10.{}.{}.0/24", n / 256, n % 256)).collect();
    let mut web = service(json!({"type": "LoadBalancer", "loadBalancerSourceRanges": ranges}));
    let addresses = ["192.0.2.7", "192.0.2.8", "192.0.2.9"].map(|ip| json!({"ip": ip}));
    web.status = from_value(json!({"loadBalancer": {"ingress": addresses}})).ok();
    let script = script(&node(false), &[web], &[]);
    assert_eq!((script.matches("element walled").count(), script.matches("element allowed").count()), (3, RANGES_MAX));
    assert!(script.contains("skipped default/web: only 2048 source ranges are let in"));
}

#[test]
fn a_service_with_many_addresses_and_many_endpoints_is_left_out() {
    let addresses: Vec<String> = (0..5000).map(|n| format!("192.0.{}.{}", n / 256, n % 256)).collect();
    let endpoints: String = (1..=250).map(|n| format!("{n}:here ")).collect();
    check(
        json!({"externalIPs": addresses}),
        &endpoints,
        expect![[r#"
            skipped default/web: its endpoints at its addresses and ports are more than 262144
        "#]],
    );
}

#[test]
fn affinity_and_the_policy_local_count_for_the_elements_that_they_add() {
    let addresses: Json = (1..=100).map(|number| format!("192.0.2.{number}")).collect();
    let web =
        service(json!({"externalIPs": addresses, "sessionAffinity": "ClientIP", "externalTrafficPolicy": "Local"}));
    let built = build(&node(false), &[web], &[crowd(1000, 1)]);
    assert_eq!((built.ruleset.elements.len(), built.skipped.len()), (0, 1));
}

#[test]
fn a_large_service_that_asks_for_all_there_is_is_served() {
    for (ports, endpoints) in [(8, 5000), (400, 100)] {
        let of_service = |n: u16| json!({"name": format!("p{n}"), "port": n, "nodePort": 30_000 + n});
        let mut web = service(json!({"type": "LoadBalancer", "ports": Json::from_iter((1..=ports).map(of_service)),
            "sessionAffinity": "ClientIP", "externalTrafficPolicy": "Local"}));
        web.status = from_value(json!({"loadBalancer": {"ingress": [{"ip": "192.0.2.8"}]}})).ok();
        let mut slice = crowd(endpoints, 50);
        slice.ports = from_value((1..=ports).map(|n| json!({"name": format!("p{n}"), "port": n})).collect()).ok();
        let built = build(&node(false), &[web], &[slice]);
        assert_eq!(built.skipped, BTreeSet::new());
        assert!(built.ruleset.elements.len() > 240_000);
    }
}

#[test]
fn a_service_with_too_many_external_addresses_for_its_ports_is_not_served() {
    let ports: Json = (1..=200).map(|port| json!({"port": port})).collect();
    let addresses: Json = (1..=200).map(|number| format!("192.0.2.{number}")).collect();
    let built = build(&node(false), &[service(json!({"ports": ports, "externalIPs": addresses}))], []);
    assert_eq!((built.ruleset.elements.len(), built.skipped.len()), (0, 1));
}

#[test]
fn the_addresses_of_balancers_count_as_external() {
    let served = |ports: u16| {
        let ports: Json = (1..=ports).map(|port| json!({"port": port})).collect();
        let mut web = service(json!({"type": "LoadBalancer", "ports": ports, "externalIPs": ["198.51.100.1"]}));
        let addresses: Json = (1..128).map(|number| json!({"ip": format!("192.0.2.{number}")})).collect();
        web.status = from_value(json!({"loadBalancer": {"ingress": addresses}})).ok();
        let built = build(&node(false), &[web], []);
        (built.ruleset.elements.len(), built.skipped.len())
    };
    assert_eq!([128, 129].map(served), [(1 + 128 * 128, 0), (1 + 129, 1)]);
}

#[test]
fn of_too_many_addresses_of_balancers_a_node_serves_its_own() {
    let balanced = |nodes: u16| {
        let mut web = service(json!({"type": "LoadBalancer"}));
        let addresses: Json = (1..=nodes).map(|n| json!({"ip": format!("192.168.{}.{}", n / 256, n % 256)})).collect();
        web.status = from_value(json!({"loadBalancer": {"ingress": addresses}})).ok();
        build(&node(false), &[web], &[crowd(1000, 1000)])
    };
    let (many, own) = (balanced(1000), balanced(1));
    assert_eq!((many.ruleset.elements.len(), many.skipped.len()), (own.ruleset.elements.len(), 1));
    assert_eq!(many.ruleset, own.ruleset);
}
