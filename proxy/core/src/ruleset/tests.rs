//! What is built for one Service each, as the script that adds it to an empty table.

use expect_test::{Expect, expect};
use serde_json::{Value as Json, from_value, json};

use super::*;
use crate::transaction::between;

mod bounds;

pub(crate) fn node(masquerade_neighbours: bool) -> Node {
    Node {
        name: "here".to_owned(),
        addresses: ["192.168.0.1".parse().expect("an address")].into(),
        pods: "10.244.0.0/16".parse().expect("a range"),
        masquerade_neighbours,
        zone: Some("a".to_owned()),
        dns: None,
    }
}

/// A Service `web` with one port `http`, changed by `spec`.
fn service(spec: Json) -> Service {
    let mut all = json!({"type": "NodePort", "clusterIP": "10.96.0.1", "clusterIPs": ["10.96.0.1"],
        "ports": [{"name": "http", "port": 80, "nodePort": 30080, "protocol": "TCP"}]});
    for (key, value) in spec.as_object().expect("an object") {
        all[key] = value.clone();
    }
    from_value(json!({"metadata": {"namespace": "default", "name": "web"}, "spec": all})).expect("a Service")
}

/// A slice from words such as `2:here`, `3:there:ending`, `4:here:unready`: the address's last number, the node, the state.
fn slice(endpoints: &str) -> EndpointSlice {
    let endpoint = |word: &str| {
        let mut parts = word.split(':');
        let (number, node, state) = (parts.next(), parts.next(), parts.next());
        let conditions = match state {
            None => json!({}),
            Some("ending") => json!({"ready": false, "serving": true, "terminating": true}),
            Some("unready") => json!({"ready": false, "serving": false, "terminating": false}),
            Some(other) => panic!("state {other}"),
        };
        json!({"addresses": [format!("10.244.0.{}", number.expect("a number"))], "nodeName": node, "conditions": conditions})
    };
    let endpoints: Vec<Json> = endpoints.split_whitespace().map(endpoint).collect();
    from_value(json!({"addressType": "IPv4", "endpoints": endpoints,
        "metadata": {"namespace": "default", "name": "web-x", "labels": {"kubernetes.io/service-name": "web"}},
        "ports": [{"name": "http", "port": 8080, "protocol": "TCP"}]}))
    .expect("a slice")
}

fn script(node: &Node, services: &[Service], slices: &[EndpointSlice]) -> String {
    let built = build(node, services, slices);
    let nothing = build(node, [], []).ruleset;
    let mut text = between(&nothing, &built.ruleset).to_string();
    for ((namespace, name), reason) in &built.skipped {
        text += &format!("skipped {namespace}/{name}: {reason}\n");
    }
    text.replace("ip keelson ", "")
}

fn check(spec: Json, endpoints: &str, expected: Expect) {
    expected.assert_eq(&script(&node(false), &[service(spec)], &[slice(endpoints)]));
}

#[test]
fn each_way_to_a_port_draws_among_its_endpoints() {
    check(
        json!({"externalIPs": ["192.0.2.7"], "internalTrafficPolicy": "Local"}),
        "2:here 3:there 4:there",
        expect![[r#"
            add element cluster-ips { 10.96.0.1 }
            add element node-masqueraded { tcp . 30080 }
            add element masqueraded { 192.0.2.7 . tcp . 80 }
            add element node-services { tcp . 30080 : goto node-pick/4 }
            add element services { 10.96.0.1 . tcp . 80 : goto pick/1 }
            add element services { 192.0.2.7 . tcp . 80 : goto pick/4 }
            add element node-endpoints { tcp . 30080 . 0 : 10.244.0.2 . 8080 }
            add element node-endpoints { tcp . 30080 . 1 : 10.244.0.3 . 8080 }
            add element node-endpoints { tcp . 30080 . 2 : 10.244.0.4 . 8080 }
            add element endpoints { 10.96.0.1 . tcp . 80 . 0 : 10.244.0.2 . 8080 }
            add element endpoints { 192.0.2.7 . tcp . 80 . 0 : 10.244.0.2 . 8080 }
            add element endpoints { 192.0.2.7 . tcp . 80 . 1 : 10.244.0.3 . 8080 }
            add element endpoints { 192.0.2.7 . tcp . 80 . 2 : 10.244.0.4 . 8080 }
        "#]],
    );
}

#[test]
fn a_plain_service_is_its_address_and_its_endpoints() {
    check(
        json!({"type": "ClusterIP"}),
        "2:here 3:there 4:there",
        expect![[r#"
            add element cluster-ips { 10.96.0.1 }
            add element services { 10.96.0.1 . tcp . 80 : goto pick/4 }
            add element endpoints { 10.96.0.1 . tcp . 80 . 0 : 10.244.0.2 . 8080 }
            add element endpoints { 10.96.0.1 . tcp . 80 . 1 : 10.244.0.3 . 8080 }
            add element endpoints { 10.96.0.1 . tcp . 80 . 2 : 10.244.0.4 . 8080 }
        "#]],
    );
}

#[test]
fn ranges_wall_a_balancers_address_whether_or_not_it_has_endpoints() {
    let ranges = ["10.1.0.0/16", "192.0.2.9/32", "10.0.0.0/8", "10.0.0.0/24"];
    let mut web = service(json!({"type": "LoadBalancer", "loadBalancerSourceRanges": ranges}));
    web.status = from_value(json!({"loadBalancer": {"ingress": [{"ip": "192.0.2.8"}]}})).ok();
    expect![[r#"
        add element cluster-ips { 10.96.0.1 }
        add element node-refused { tcp . 30080 }
        add element refused { 192.0.2.8 . tcp . 80 }
        add element walled { 192.0.2.8 . tcp . 80 }
        add element allowed { 192.0.2.8 . tcp . 80 . 10.0.0.0/8 }
        add element allowed { 192.0.2.8 . tcp . 80 . 192.0.2.9/32 }
    "#]]
    .assert_eq(&script(&node(false), &[web], &[]));
}

#[test]
fn the_older_annotation_walls_it_too_unless_the_field_does() {
    let walled = |field: &[&str], older: &str| {
        let mut web = service(json!({"type": "LoadBalancer", "loadBalancerSourceRanges": field}));
        web.status = from_value(json!({"loadBalancer": {"ingress": [{"ip": "192.0.2.8"}]}})).ok();
        web.metadata.annotations =
            from_value(json!({"service.beta.kubernetes.io/load-balancer-source-ranges": older})).ok();
        script(&node(false), &[web], &[])
    };
    let ranges = ["10.0.0.0/8", "192.0.2.9/32"];
    assert_eq!(walled(&[], &ranges.join(", ")), walled(&ranges, "172.16.0.0/12"));
    assert!(walled(&ranges, "").contains("walled") && !walled(&[], "").contains("walled"));
}

#[test]
fn a_service_without_endpoints_is_refused() {
    check(
        json!({}),
        "",
        expect![[r#"
            add element cluster-ips { 10.96.0.1 }
            add element node-refused { tcp . 30080 }
        "#]],
    );
    check(
        json!({}),
        "2:here:unready",
        expect![[r#"
            add element cluster-ips { 10.96.0.1 }
            add element node-refused { tcp . 30080 }
        "#]],
    );
}

#[test]
fn ending_endpoints_serve_only_without_ready_ones() {
    check(
        json!({"type": "ClusterIP"}),
        "2:here:ending 3:here:unready",
        expect![[r#"
            add element cluster-ips { 10.96.0.1 }
            add element services { 10.96.0.1 . tcp . 80 : goto pick/1 }
            add element endpoints { 10.96.0.1 . tcp . 80 . 0 : 10.244.0.2 . 8080 }
        "#]],
    );
    check(
        json!({"type": "ClusterIP"}),
        "2:here:ending 3:here",
        expect![[r#"
            add element cluster-ips { 10.96.0.1 }
            add element services { 10.96.0.1 . tcp . 80 : goto pick/1 }
            add element endpoints { 10.96.0.1 . tcp . 80 . 0 : 10.244.0.3 . 8080 }
        "#]],
    );
}

#[test]
fn external_policy_local_keeps_to_this_node() {
    let local = || json!({"externalTrafficPolicy": "Local"});
    check(
        local(),
        "2:here 3:there",
        expect![[r#"
            add element cluster-ips { 10.96.0.1 }
            add element node-kept-local { tcp . 30080 }
            add element node-services { tcp . 30080 : goto node-pick/2 }
            add element services { 10.96.0.1 . tcp . 80 : goto pick/2 }
            add element node-local-services { tcp . 30080 : goto node-local-pick/1 }
            add element node-endpoints { tcp . 30080 . 0 : 10.244.0.2 . 8080 }
            add element node-endpoints { tcp . 30080 . 1 : 10.244.0.3 . 8080 }
            add element endpoints { 10.96.0.1 . tcp . 80 . 0 : 10.244.0.2 . 8080 }
            add element endpoints { 10.96.0.1 . tcp . 80 . 1 : 10.244.0.3 . 8080 }
            add element node-local-endpoints { tcp . 30080 . 0 : 10.244.0.2 . 8080 }
        "#]],
    );
    check(
        local(),
        "3:there",
        expect![[r#"
            add element cluster-ips { 10.96.0.1 }
            add element node-kept-local { tcp . 30080 }
            add element node-services { tcp . 30080 : goto node-pick/1 }
            add element services { 10.96.0.1 . tcp . 80 : goto pick/1 }
            add element node-endpoints { tcp . 30080 . 0 : 10.244.0.3 . 8080 }
            add element endpoints { 10.96.0.1 . tcp . 80 . 0 : 10.244.0.3 . 8080 }
        "#]],
    );
}

#[test]
fn internal_policy_local_keeps_to_this_node() {
    let local = || json!({"type": "ClusterIP", "internalTrafficPolicy": "Local"});
    check(
        local(),
        "2:here 3:there",
        expect![[r#"
            add element cluster-ips { 10.96.0.1 }
            add element services { 10.96.0.1 . tcp . 80 : goto pick/1 }
            add element endpoints { 10.96.0.1 . tcp . 80 . 0 : 10.244.0.2 . 8080 }
        "#]],
    );
    check(
        local(),
        "3:there",
        expect![[r#"
        add element cluster-ips { 10.96.0.1 }
        add element services { 10.96.0.1 . tcp . 80 : drop }
    "#]],
    );
    check(
        local(),
        "",
        expect![[r#"
        add element cluster-ips { 10.96.0.1 }
    "#]],
    );
}

#[test]
fn clients_stay_with_their_endpoint() {
    check(
        json!({"type": "ClusterIP", "sessionAffinity": "ClientIP",
            "sessionAffinityConfig": {"clientIP": {"timeoutSeconds": 60}}}),
        "2:here 3:there",
        expect![[r#"
            add chain remember/60
            flush chain remember/60
            add rule remember/60 update @clients { ip saddr . ip daddr . meta l4proto . th dport timeout 60s : meta priority }
            add element cluster-ips { 10.96.0.1 }
            add element affine { 10.96.0.1 . tcp . 80 }
            add element periods { 10.96.0.1 . tcp . 80 : jump remember/60 }
            add element tags { 10.96.0.1 . tcp . 80 . 0 : 890:4570 }
            add element tags { 10.96.0.1 . tcp . 80 . 1 : 1d11:f590 }
            add element tagged { 10.96.0.1 . tcp . 80 . 890:4570 : 10.244.0.2 . 8080 }
            add element tagged { 10.96.0.1 . tcp . 80 . 1d11:f590 : 10.244.0.3 . 8080 }
        "#]],
    );
}

/// An endpoint that two slices have counts once; it is ready if either says so.
#[test]
fn slices_may_overlap() {
    let slices = [slice("2:here:unready"), slice("2:here"), slice("2:here:ending")];
    expect![[r#"
        add element cluster-ips { 10.96.0.1 }
        add element services { 10.96.0.1 . tcp . 80 : goto pick/1 }
        add element endpoints { 10.96.0.1 . tcp . 80 . 0 : 10.244.0.2 . 8080 }
    "#]]
    .assert_eq(&script(&node(false), &[service(json!({"type": "ClusterIP"}))], &slices));
}

#[test]
fn protocols_are_kept_apart() {
    let ports = json!([{"name": "http", "port": 53, "protocol": "UDP"}, {"name": "http", "port": 53, "protocol": "SCTP"},
        {"name": "http", "port": 53, "protocol": "TCP"}]);
    check(
        json!({"type": "ClusterIP", "ports": ports}),
        "2:here",
        expect![[r#"
            add element cluster-ips { 10.96.0.1 }
            add element services { 10.96.0.1 . tcp . 53 : goto pick/1 }
            add element endpoints { 10.96.0.1 . tcp . 53 . 0 : 10.244.0.2 . 8080 }
        "#]],
    );
}

#[test]
fn what_is_not_for_the_proxy_leaves_no_trace() {
    let other_family = json!({"clusterIP": "fd00::1", "clusterIPs": ["fd00::1"]});
    for spec in [other_family, json!({"clusterIP": "None"}), json!({"clusterIP": ""}), json!({"type": "ExternalName"})]
    {
        check(spec, "2:here", expect![""]);
    }
    let mut other = service(json!({}));
    other.metadata.labels = Some([("service.kubernetes.io/service-proxy-name".to_owned(), "x".to_owned())].into());
    assert_eq!(script(&node(false), &[other], &[slice("2:here")]), "");
    let (mut headless, web) = (slice("2:here"), [service(json!({}))]);
    headless.metadata.labels.get_or_insert_default().insert("service.kubernetes.io/headless".to_owned(), String::new());
    assert_eq!(script(&node(false), &web, &[headless]), script(&node(false), &web, &[]));
}

#[test]
fn what_can_not_be_served_is_named() {
    check(
        json!({"ports": [{"port": 70000}]}),
        "2:here",
        expect![[r#"
        skipped default/web: port 70000 is not a port
    "#]],
    );
    check(
        json!({"ports": [{"port": 80, "protocol": "tcp; flush ruleset"}]}),
        "2:here",
        expect![[r#"
        skipped default/web: protocol "tcp; flush ruleset" is unknown
    "#]],
    );
    check(
        json!({"ports": [{"port": 80}, {"port": 80}]}),
        "2:here",
        expect![[r#"
        skipped default/web: port 80/tcp is there twice
    "#]],
    );
    let affinity = json!({"clientIP": {"timeoutSeconds": 0}});
    check(
        json!({"sessionAffinity": "ClientIP", "sessionAffinityConfig": affinity}),
        "2:here",
        expect![[r#"
        skipped default/web: session affinity of 0 s
    "#]],
    );
    let mut named = service(json!({}));
    named.metadata.name = Some("a\nflush ruleset".to_owned());
    expect![[r#"
        skipped default/a
        flush ruleset: its name is not a DNS label
    "#]]
    .assert_eq(&script(&node(false), &[named], &[]));
}

/// Of two that are as old the first by name gets it, whatever the order of arrival.
#[test]
fn an_address_has_one_owner() {
    let mut second = service(json!({}));
    second.metadata.name = Some("zebra".to_owned());
    let services = [second, service(json!({}))];
    expect![[r#"
        add element cluster-ips { 10.96.0.1 }
        add element node-masqueraded { tcp . 30080 }
        add element node-services { tcp . 30080 : goto node-pick/1 }
        add element services { 10.96.0.1 . tcp . 80 : goto pick/1 }
        add element node-endpoints { tcp . 30080 . 0 : 10.244.0.2 . 8080 }
        add element endpoints { 10.96.0.1 . tcp . 80 . 0 : 10.244.0.2 . 8080 }
        skipped default/zebra: 10.96.0.1:80/tcp belongs to default/web
        skipped default/zebra: node port 30080/tcp belongs to default/web
    "#]]
    .assert_eq(&script(&node(false), &services, &[slice("2:here")]));
}

#[test]
fn an_external_address_stays_with_the_older_service() {
    let made = |name: &str, year: u32, address: &str| {
        let mut one = service(json!({"type": "ClusterIP", "clusterIPs": [address], "externalIPs": ["192.0.2.7"]}));
        one.metadata.name = Some(name.to_owned());
        one.metadata.creation_timestamp = from_value(json!(format!("{year}-01-01T00:00:00Z"))).expect("a time");
        one
    };
    let text = script(&node(false), &[made("aardvark", 2021, "10.96.0.2"), made("web", 2020, "10.96.0.1")], &[]);
    assert!(text.ends_with("skipped default/aardvark: 192.0.2.7:80/tcp belongs to default/web\n"), "{text}");
}

/// R4.
#[test]
fn a_cluster_ip_stays_its_services_whoever_names_it() {
    let mut thief = service(json!({"type": "ClusterIP", "clusterIPs": ["10.96.0.2"], "externalIPs": ["10.96.0.1"]}));
    thief.metadata.name = Some("aardvark".to_owned());
    let text = script(&node(false), &[thief, service(json!({}))], &[slice("2:here")]);
    assert!(text.ends_with("skipped default/aardvark: 10.96.0.1:80/tcp belongs to default/web\n"), "{text}");
}

/// Endpoints that would reach the node itself, or everybody.
#[test]
fn endpoints_with_special_addresses_are_left_out() {
    let mut special = slice("2:here 3:here 4:here 5:here");
    let addresses = ["127.0.0.1", "169.254.169.254", "224.0.0.1", "fd00::1"];
    for (endpoint, address) in special.endpoints.iter_mut().flatten().zip(addresses) {
        endpoint.addresses = vec![address.to_owned()];
    }
    let built = build(&node(false), &[service(json!({}))], &[special]);
    assert_eq!(built, build(&node(false), &[service(json!({}))], []));
}

/// Each family's rules are made of what a Service and its slices have of that family.
#[test]
fn a_dual_stack_service_has_rules_in_both_tables() {
    let mut web = service(json!({"type": "LoadBalancer", "clusterIPs": ["10.96.0.1", "fd00:96::1"],
        "externalIPs": ["192.0.2.7", "2001:db8::7"], "loadBalancerSourceRanges": ["192.0.2.0/24", "2001:db8:1::/48"],
        "sessionAffinity": "ClientIP", "sessionAffinityConfig": {"clientIP": {"timeoutSeconds": 60}}}));
    web.status = from_value(json!({"loadBalancer": {"ingress": [{"ip": "192.0.2.8"}, {"ip": "2001:db8::8"}]}})).ok();
    let mut v6 = slice("2:here");
    v6.address_type = "IPv6".to_owned();
    v6.endpoints.iter_mut().flatten().for_each(|endpoint| endpoint.addresses = vec!["fd00:244::2".to_owned()]);
    let slices = [slice("2:here"), v6];
    let mut node = node(true);
    let first = script(&node, std::slice::from_ref(&web), &slices);
    assert!(first.contains(": 10.244.0.2 . 8080") && !first.contains("fd00"), "{first}");
    assert!(!first.contains("2001:db8"), "{first}");
    node.addresses = ["fd00::1".parse().expect("an address")].into();
    node.pods = "fd00:244::/64".parse().expect("a range");
    expect![[r#"
        add chain ip6 keelson remember/60
        flush chain ip6 keelson remember/60
        add rule ip6 keelson remember/60 update @clients { jhash ip6 saddr . ip6 daddr . meta l4proto . th dport mod 4294967295 seed 1 . jhash ip6 saddr . ip6 daddr . meta l4proto . th dport mod 4294967295 seed 2 timeout 60s : meta priority }
        add element ip6 keelson cluster-ips { fd00:96::1 }
        add element ip6 keelson node-masqueraded { tcp . 30080 }
        add element ip6 keelson masqueraded { 2001:db8::7 . tcp . 80 }
        add element ip6 keelson masqueraded { 2001:db8::8 . tcp . 80 }
        add element ip6 keelson walled { 2001:db8::8 . tcp . 80 }
        add element ip6 keelson allowed { 2001:db8::8 . tcp . 80 . 2001:db8:1::/48 }
        add element ip6 keelson node-affine { tcp . 30080 }
        add element ip6 keelson affine { 2001:db8::7 . tcp . 80 }
        add element ip6 keelson affine { 2001:db8::8 . tcp . 80 }
        add element ip6 keelson affine { fd00:96::1 . tcp . 80 }
        add element ip6 keelson node-periods { tcp . 30080 : jump remember/60 }
        add element ip6 keelson periods { 2001:db8::7 . tcp . 80 : jump remember/60 }
        add element ip6 keelson periods { 2001:db8::8 . tcp . 80 : jump remember/60 }
        add element ip6 keelson periods { fd00:96::1 . tcp . 80 : jump remember/60 }
        add element ip6 keelson node-tags { tcp . 30080 . 0 : ce01:8a60 }
        add element ip6 keelson tags { 2001:db8::7 . tcp . 80 . 0 : ce01:8a60 }
        add element ip6 keelson tags { 2001:db8::8 . tcp . 80 . 0 : ce01:8a60 }
        add element ip6 keelson tags { fd00:96::1 . tcp . 80 . 0 : ce01:8a60 }
        add element ip6 keelson node-tagged { tcp . 30080 . ce01:8a60 : fd00:244::2 . 8080 }
        add element ip6 keelson tagged { 2001:db8::7 . tcp . 80 . ce01:8a60 : fd00:244::2 . 8080 }
        add element ip6 keelson tagged { 2001:db8::8 . tcp . 80 . ce01:8a60 : fd00:244::2 . 8080 }
        add element ip6 keelson tagged { fd00:96::1 . tcp . 80 . ce01:8a60 : fd00:244::2 . 8080 }
    "#]].assert_eq(&script(&node, &[web], &slices));
}

/// Link-local addresses and such are nobody's endpoints in either family.
#[test]
fn special_addresses_of_ipv6_are_left_out() {
    let mut node = node(false);
    node.pods = "fd00:244::/64".parse().expect("a range");
    let web = service(json!({"clusterIP": "fd00:96::1", "clusterIPs": ["fd00:96::1"]}));
    for special in ["::1", "::", "fe80::1", "ff02::1", "10.244.0.2"] {
        let mut slice = slice("2:here");
        slice.address_type = "IPv6".to_owned();
        slice.endpoints.iter_mut().flatten().for_each(|endpoint| endpoint.addresses = vec![special.to_owned()]);
        assert_eq!(build(&node, [&web], [&slice]), build(&node, [&web], []), "{special}");
    }
}
