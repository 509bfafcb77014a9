//! Policies as the table that they make.

use expect_test::{Expect, expect};
use serde_json::{Value, from_value, json};

use super::*;

/// A pod from words such as `web 10.244.0.2 here app=web`; it has the port `http`, 8080.
fn pod(namespace: &str, words: &str) -> Pod {
    let mut words = words.split(' ');
    let mut next = || words.next().expect("a word");
    let (name, address, node) = (next(), next(), next());
    let (key, value) = next().split_once('=').expect("a label");
    from_value(json!({"metadata": {"namespace": namespace, "name": name, "labels": {key: value}},
        "spec": {"nodeName": node, "containers": [{"name": "c", "ports": [{"name": "http", "containerPort": 8080}]}]},
        "status": {"phase": "Running", "podIPs": [{"ip": address}]}}))
    .expect("a Pod")
}

fn pods() -> Vec<Pod> {
    vec![
        pod("default", "web 10.244.0.2 here app=web"),
        pod("default", "db 10.244.0.3 here app=db"),
        pod("default", "far 10.244.1.2 there app=web"),
        pod("other", "client 10.244.1.3 there app=client"),
        pod("other", "web 10.244.0.4 here app=web"),
    ]
}

fn namespace(name: &str) -> Namespace {
    from_value(json!({"metadata": {"name": name, "labels": {"kubernetes.io/metadata.name": name}}}))
        .expect("a Namespace")
}

fn policy(spec: Value) -> NetworkPolicy {
    from_value(json!({"metadata": {"namespace": "default", "name": "p"}, "spec": spec})).expect("a NetworkPolicy")
}

fn text(policies: &[NetworkPolicy], pods: &[Pod]) -> String {
    text_of(Family::V4, policies, pods)
}

fn text_of(family: Family, policies: &[NetworkPolicy], pods: &[Pod]) -> String {
    let text = script("here", family, policies, pods, &[namespace("default"), namespace("other")]).text;
    text.replace(&format!("{} ", table(family)), "")
}

/// The rules of the policy's own chains; what is around them is the same for all.
fn check(spec: Value, expected: Expect) {
    let text = text(&[policy(spec)], &pods());
    let own = |line: &&str| line.contains("/default/p/0");
    expected.assert_eq(&text.lines().filter(own).flat_map(|line| [line, "\n"]).collect::<String>());
}

#[test]
fn nobody_speaks_to_pods_that_no_rule_allows() {
    expect![[r#"
        add table ip keelson-policies
        delete table ip keelson-policies
        add table ip keelson-policies
        add chain ingress/default/p/0
        add chain egress/default/p/0
        add chain to/10.244.0.2
        add rule to/10.244.0.2 ip saddr 10.244.0.2 accept
        add rule to/10.244.0.2 jump ingress/default/p/0
        add rule to/10.244.0.2 drop
        add chain to/10.244.0.3
        add rule to/10.244.0.3 ip saddr 10.244.0.3 accept
        add rule to/10.244.0.3 jump ingress/default/p/0
        add rule to/10.244.0.3 drop
        add chain from/10.244.0.2
        add rule from/10.244.0.2 ip daddr 10.244.0.2 accept
        add rule from/10.244.0.2 jump egress/default/p/0
        add rule from/10.244.0.2 drop
        add chain from/10.244.0.3
        add rule from/10.244.0.3 ip daddr 10.244.0.3 accept
        add rule from/10.244.0.3 jump egress/default/p/0
        add rule from/10.244.0.3 drop
        add map egress-pods { type ipv4_addr : verdict; }
        add element egress-pods { 10.244.0.2 : goto from/10.244.0.2 }
        add element egress-pods { 10.244.0.3 : goto from/10.244.0.3 }
        add chain egress { type filter hook forward priority -80; }
        add rule egress ct state established,related accept
        add rule egress ip saddr vmap @egress-pods
        add map ingress-pods { type ipv4_addr : verdict; }
        add element ingress-pods { 10.244.0.2 : goto to/10.244.0.2 }
        add element ingress-pods { 10.244.0.3 : goto to/10.244.0.3 }
        add chain ingress { type filter hook forward priority -79; }
        add rule ingress ct state established,related accept
        add rule ingress ip daddr vmap @ingress-pods
    "#]]
    .assert_eq(&text(&[policy(json!({"podSelector": {}, "policyTypes": ["Ingress", "Egress"]}))], &pods()));
}

#[test]
fn policies_for_pods_elsewhere_make_no_table() {
    let elsewhere = policy(json!({"podSelector": {"matchLabels": {"app": "nobody"}}}));
    assert_eq!(text(&[elsewhere], &pods()), removal(Family::V4).replace("ip keelson-policies ", ""));
}

#[test]
fn peers_are_chosen_by_labels_of_pods_and_namespaces() {
    let other = json!({"matchLabels": {"kubernetes.io/metadata.name": "other"}});
    check(
        json!({"podSelector": {"matchLabels": {"app": "db"}}, "ingress": [
            {"from": [{"podSelector": {"matchLabels": {"app": "web"}}}]},
            {"from": [{"namespaceSelector": other, "podSelector": {"matchLabels": {"app": "client"}}}]},
            {"from": [{"namespaceSelector": {}}]},
            {"from": [{"podSelector": {"matchLabels": {"app": "nobody"}}}]}]}),
        expect![[r#"
            add set ingress/default/p/0/2 { type ipv4_addr; }
            add element ingress/default/p/0/2 { 10.244.0.2, 10.244.0.3, 10.244.0.4, 10.244.1.2, 10.244.1.3 }
            add set ingress/default/p/0/0 { type ipv4_addr; }
            add element ingress/default/p/0/0 { 10.244.0.2, 10.244.1.2 }
            add set ingress/default/p/0/1 { type ipv4_addr; }
            add element ingress/default/p/0/1 { 10.244.1.3 }
            add chain ingress/default/p/0
            add rule ingress/default/p/0 ip saddr @ingress/default/p/0/0 accept
            add rule ingress/default/p/0 ip saddr @ingress/default/p/0/1 accept
            add rule ingress/default/p/0 ip saddr @ingress/default/p/0/2 accept
            add rule to/10.244.0.3 jump ingress/default/p/0
        "#]],
    );
}

#[test]
fn ports_may_be_numbers_ranges_and_names() {
    check(
        json!({"podSelector": {"matchLabels": {"app": "db"}}, "policyTypes": ["Ingress", "Egress"],
            "ingress": [{"ports": [{"port": 80}, {"port": 53, "protocol": "UDP"}, {"port": 1000, "endPort": 2000},
                {"port": "http"}, {"port": "none"}, {"protocol": "SCTP"}]}],
            "egress": [{"to": [{"podSelector": {"matchLabels": {"app": "web"}}}], "ports": [{"port": "http"}]}]}),
        expect![[r#"
            add set egress/default/p/0/0 { type ipv4_addr; }
            add element egress/default/p/0/0 { 10.244.0.2, 10.244.1.2 }
            add set egress/default/p/0/0/0 { type ipv4_addr . inet_service; }
            add element egress/default/p/0/0/0 { 10.244.0.2 . 8080, 10.244.0.3 . 8080, 10.244.0.4 . 8080, 10.244.1.2 . 8080, 10.244.1.3 . 8080 }
            add set ingress/default/p/0/0/3 { type ipv4_addr . inet_service; }
            add element ingress/default/p/0/0/3 { 10.244.0.3 . 8080 }
            add chain ingress/default/p/0
            add rule ingress/default/p/0 tcp dport 80 accept
            add rule ingress/default/p/0 udp dport 53 accept
            add rule ingress/default/p/0 tcp dport 1000-2000 accept
            add rule ingress/default/p/0 meta l4proto tcp ip daddr . th dport @ingress/default/p/0/0/3 accept
            add rule ingress/default/p/0 meta l4proto sctp accept
            add chain egress/default/p/0
            add rule egress/default/p/0 ip daddr @egress/default/p/0/0 meta l4proto tcp ip daddr . th dport @egress/default/p/0/0/0 accept
            add rule to/10.244.0.3 jump ingress/default/p/0
            add rule from/10.244.0.3 jump egress/default/p/0
        "#]],
    );
}

#[test]
fn blocks_have_exceptions() {
    check(
        json!({"podSelector": {"matchLabels": {"app": "db"}}, "policyTypes": ["Egress"], "egress": [
            {"to": [{"ipBlock": {"cidr": "10.0.0.0/8", "except": ["10.1.0.0/16", "10.2.3.4/32"]}}], "ports": [{"port": 443}]},
            {"to": [{"ipBlock": {"cidr": "0.0.0.0/0", "except": ["169.254.169.254/32"]}}]},
            {"to": [{"ipBlock": {"cidr": "fd00::/8"}}]}]}),
        expect![[r#"
            add chain egress/default/p/0
            add rule egress/default/p/0 ip daddr 10.0.0.0/8 ip daddr != 10.1.0.0/16 ip daddr != 10.2.3.4/32 tcp dport 443 accept
            add rule egress/default/p/0 ip daddr != 169.254.169.254/32 accept
            add rule from/10.244.0.3 jump egress/default/p/0
        "#]],
    );
}

#[test]
fn many_peers_and_many_ports_are_added_not_multiplied() {
    let peers: Value = (0..100).map(|number| json!({"ipBlock": {"cidr": format!("192.0.2.{number}/32")}})).collect();
    let ports: Value = (1..=100).map(|port| json!({"port": port})).collect();
    let text = text(&[policy(json!({"podSelector": {}, "ingress": [{"from": peers, "ports": ports}]}))], &pods());
    assert_eq!(text.lines().filter(|line| line.starts_with("add rule ingress/default/p/0")).count(), 201);
}

/// How many rules a packet meets from a chain on, if it is of every peer and for no port.
fn walk(text: &str, chain: &str) -> usize {
    let (start, mut met) = (format!("add rule {chain} "), 0);
    for rule in text.lines().filter_map(|line| line.strip_prefix(&start)) {
        met += 1;
        if let Some((_, next)) = rule.split_once("goto ") {
            return met + walk(text, next);
        }
        met += rule.split_once("jump ").map_or(0, |(_, next)| walk(text, next));
    }
    met
}

/// P5.
#[test]
fn a_packet_meets_the_ports_once_however_many_peers_it_is_of() {
    let peers = vec![json!({"ipBlock": {"cidr": "128.0.0.0/1"}}); 100];
    let ports: Value = (1..=100).map(|port| json!({"port": port})).collect();
    let text = text(&[policy(json!({"podSelector": {}, "ingress": [{"from": peers, "ports": ports}]}))], &pods());
    assert_eq!(walk(&text, "ingress/default/p/0"), 1 + 1 + 100);
}

#[test]
fn policies_that_mean_the_same_pods_share_a_set() {
    let ours = policy(json!({"podSelector": {}, "ingress": [{"from": [{"namespaceSelector": {}}]}]}));
    let mut theirs = ours.clone();
    theirs.metadata.namespace = Some("other".to_owned());
    let text = text(&[ours, theirs], &pods());
    assert_eq!(text.matches("add set").count(), 1, "{text}");
    assert!(text.contains("add rule ingress/other/p/0 ip saddr @ingress/default/p/0/0 accept"), "{text}");
}

/// P5.
#[test]
fn a_policy_that_costs_too_much_isolates_and_harms_neither_older_ones_nor_other_namespaces() {
    let allowing = |namespace: &str, name: &str, year: u32, peers: Value| -> NetworkPolicy {
        let made = format!("{year}-01-01T00:00:00Z");
        from_value(json!({"metadata": {"namespace": namespace, "name": name, "creationTimestamp": made},
            "spec": {"podSelector": {"matchLabels": {"app": if name == "old" { "db" } else { "web" }}},
                "ingress": [{"from": peers}]}}))
        .expect("a NetworkPolicy")
    };
    // So large a selector is asked of each pod.
    let values: Vec<String> = (0..40_000).map(|number| format!("v{number}")).collect();
    let costly =
        json!([{"podSelector": {"matchExpressions": [{"key": "app", "operator": "NotIn", "values": values}]}}]);
    let policies = [
        allowing("default", "costly", 2021, costly),
        allowing("default", "old", 2020, json!([])),
        allowing("other", "young", 2022, json!([])),
    ];
    let crowd = (0..1000).map(|at| pod("default", &format!("p{at} 10.245.{}.{} there app=a", at / 250, at % 250)));
    let pods: Vec<Pod> = pods().into_iter().chain(crowd).collect();
    let Script { text, too_costly } = script("here", Family::V4, &policies, &pods, []);
    assert_eq!(too_costly, BTreeSet::from([("default".to_owned(), "costly".to_owned())]));
    let text = text.replace("add rule ip keelson-policies ", "");
    expect![[r#"
        to/10.244.0.2 ip saddr 10.244.0.2 accept
        to/10.244.0.2 drop
        to/10.244.0.3 ip saddr 10.244.0.3 accept
        to/10.244.0.3 jump ingress/default/old/0
        to/10.244.0.3 drop
        to/10.244.0.4 ip saddr 10.244.0.4 accept
        to/10.244.0.4 jump ingress/other/young/0
        to/10.244.0.4 drop
    "#]]
    .assert_eq(&text.split_inclusive('\n').filter(|line| line.starts_with("to/")).collect::<String>());
}

/// P5: the kernel's time grows with the square of their number.
#[test]
fn sets_without_names_are_counted_too() {
    let except: Vec<String> = (0..17).map(|number| format!("10.{number}.0.0/16")).collect();
    let ports: Value = (1..=64).map(|port| json!({"port": port})).collect();
    let rule = json!({"from": [{"ipBlock": {"cidr": "10.0.0.0/8", "except": except}}], "ports": ports});
    let is_too_costly = |rules: usize| {
        let policy = policy(json!({"podSelector": {}, "ingress": vec![&rule; rules]}));
        !script("here", Family::V4, [&policy], &pods(), []).too_costly.is_empty()
    };
    assert_eq!([50, 150].map(is_too_costly), [false, true]);
}

/// P4; and who is done, or has the node's address, is nobody's peer.
#[test]
fn order_is_nothing_and_the_dead_are_nobody() {
    let deny = |name: &str| {
        let mut policy = policy(json!({"podSelector": {}, "ingress": [{"from": [{"podSelector": {}}]}]}));
        policy.metadata.name = Some(name.to_owned());
        policy
    };
    let (mut policies, mut all) = (vec![deny("a"), deny("b")], pods());
    let first = text(&policies, &all);
    policies.reverse();
    all.reverse();
    let mut done = pod("default", "done 10.244.0.9 here app=web");
    done.status.as_mut().expect("a status").phase = Some("Succeeded".to_owned());
    let mut host = pod("default", "host 192.168.0.1 here app=web");
    host.spec.as_mut().expect("a spec").host_network = Some(true);
    all.extend([done, host]);
    assert_eq!(text(&policies, &all), first);
}

/// A pod with two addresses is judged by both; what a policy says of one family is nothing to the other.
#[test]
fn each_family_has_its_table() {
    let mut both = pod("default", "web 10.244.0.2 here app=web");
    let second = k8s_openapi::api::core::v1::PodIP { ip: "fd00:244::2".to_owned() };
    both.status.as_mut().and_then(|status| status.pod_ips.as_mut()).expect("addresses").push(second);
    let pods = [both, pod("default", "db 10.244.0.3 here app=db")];
    let policy =
        policy(json!({"podSelector": {}, "ingress": [{"from": [{"podSelector": {}}], "ports": [{"port": "http"}]},
        {"from": [{"ipBlock": {"cidr": "::/0", "except": ["2001:db8::/32"]}}, {"ipBlock": {"cidr": "fd00::/8"}},
            {"ipBlock": {"cidr": "0.0.0.0/0"}}]}]}));
    expect![[r#"
        add table ip6 keelson-policies
        delete table ip6 keelson-policies
        add table ip6 keelson-policies
        add set ingress/default/p/0/0 { type ipv6_addr; }
        add element ingress/default/p/0/0 { fd00:244::2 }
        add set ingress/default/p/0/0/0 { type ipv6_addr . inet_service; }
        add element ingress/default/p/0/0/0 { fd00:244::2 . 8080 }
        add chain ingress/default/p/0
        add rule ingress/default/p/0 ip6 saddr @ingress/default/p/0/0 meta l4proto tcp ip6 daddr . th dport @ingress/default/p/0/0/0 accept
        add rule ingress/default/p/0 ip6 saddr != 2001:db8::/32 accept
        add rule ingress/default/p/0 ip6 saddr fd00::/8 accept
        add chain to/fd00.244..2
        add rule to/fd00.244..2 ip6 saddr fd00:244::2 accept
        add rule to/fd00.244..2 jump ingress/default/p/0
        add rule to/fd00.244..2 drop
        add map egress-pods { type ipv6_addr : verdict; }
        add chain egress { type filter hook forward priority -80; }
        add rule egress ct state established,related accept
        add rule egress icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert } accept
        add rule egress ip6 saddr vmap @egress-pods
        add map ingress-pods { type ipv6_addr : verdict; }
        add element ingress-pods { fd00:244::2 : goto to/fd00.244..2 }
        add chain ingress { type filter hook forward priority -79; }
        add rule ingress ct state established,related accept
        add rule ingress icmpv6 type { nd-neighbor-solicit, nd-neighbor-advert } accept
        add rule ingress ip6 daddr vmap @ingress-pods
    "#]].assert_eq(&text_of(Family::V6, std::slice::from_ref(&policy), &pods));
    let first = text_of(Family::V4, &[policy], &pods);
    assert!(first.contains("to/10.244.0.2") && first.contains("to/10.244.0.3"), "{first}");
    assert!(!first.contains("fd00") && !first.contains("2001:db8"), "{first}");
}

#[test]
fn only_what_policies_look_at_makes_a_pod_another() {
    let whole = json!({"metadata": {"resourceVersion": "1", "labels": {"app": "a"}},
        "spec": {"nodeName": "n", "containers": [{"name": "c", "ports": [{"name": "http", "containerPort": 80}]}]},
        "status": {"phase": "Pending", "podIP": "10.244.0.2"}});
    let with = |pointer: &str, value: &str| -> Pod {
        let mut pod = whole.clone();
        *pod.pointer_mut(pointer).expect("a field") = value.into();
        serde_json::from_value(pod).expect("a pod")
    };
    let before = with("/metadata/resourceVersion", "2");
    assert!(is_alike(Some(&before), Some(&with("/status/phase", "Running"))));
    assert!(is_alike(None, Some(&with("/status/podIP", ""))));
    assert!(!is_alike(Some(&before), None));
    for (pointer, value) in [
        ("/metadata/labels/app", "b"),
        ("/spec/nodeName", "m"),
        ("/spec/containers/0/ports/0/name", "web"),
        ("/status/phase", "Failed"),
        ("/status/podIP", "10.244.0.3"),
    ] {
        assert!(!is_alike(Some(&before), Some(&with(pointer, value))), "{pointer}");
    }
}
