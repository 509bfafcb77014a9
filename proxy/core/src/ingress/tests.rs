//! Requests to hosts and paths, and where they go.

use k8s_openapi::api::core::v1::Service;
use serde_json::{Value, from_value, json};

use super::*;

fn service(name: &str) -> Service {
    from_value(json!({"metadata": {"namespace": "default", "name": name},
        "spec": {"ports": [{"name": "http", "port": 80}, {"name": "grpc", "port": 90, "appProtocol": "kubernetes.io/h2c"}]}}))
    .expect("a Service")
}

fn slice(service: &str, number: u8) -> EndpointSlice {
    from_value(json!({"addressType": "IPv4", "endpoints": [{"addresses": [format!("10.244.0.{number}")]}],
        "metadata": {"namespace": "default", "name": service, "labels": {"kubernetes.io/service-name": service}},
        "ports": [{"name": "http", "port": 8080}, {"name": "grpc", "port": 9090}]}))
    .expect("a slice")
}

fn class(name: &str, controller: &str) -> IngressClass {
    from_value(json!({"metadata": {"name": name}, "spec": {"controller": controller}})).expect("an IngressClass")
}

fn backend(service: &str) -> Value {
    json!({"service": {"name": service, "port": {"number": 80}}})
}

/// An Ingress from lines such as `a.example Prefix /x web`.
fn ingress(name: &str, second: u8, lines: &[&str], more: Value) -> Ingress {
    let rules: Vec<Value> = lines
        .iter()
        .map(|line| {
            let words: Vec<&str> = line.split(' ').collect();
            let [host, kind, path, service] = words.as_slice() else { panic!("four words: {line}") };
            let host = if *host == "any" { Value::Null } else { json!(host) };
            json!({"host": host, "http": {"paths": [{"path": path, "pathType": kind, "backend": backend(service)}]}})
        })
        .collect();
    let mut spec = json!({"ingressClassName": "keelson", "rules": rules});
    for (key, value) in more.as_object().expect("an object") {
        spec[key] = value.clone();
    }
    let created = format!("2026-01-01T00:00:{second:02}Z");
    from_value(json!({"metadata": {"namespace": "default", "name": name, "creationTimestamp": created}, "spec": spec}))
        .expect("an Ingress")
}

fn routes(ingresses: &[Ingress]) -> Routes {
    let services = ["a", "b", "c", "d"].map(service);
    let slices = [slice("a", 1), slice("b", 2), slice("c", 3)];
    let classes = [class("keelson", CONTROLLER), class("nginx", "k8s.io/ingress-nginx")];
    build(&ours(&classes, ingresses), &Objects::new(&services, &slices))
}

fn check(routes: &Routes, cases: &[(&str, &str, &str)]) {
    for (host, path, service) in cases {
        let found = routes.find(host, path).map_or("", |backend| &backend.service.1);
        assert_eq!(found, *service, "{host}{path}");
    }
}

/// I2, I3.
#[test]
fn the_closest_rule_wins() {
    let lines = [
        "a.example Prefix / a",
        "a.example Prefix /x/y/ b",
        "a.example Exact /x/y c",
        "*.example Prefix /w b",
        "any Prefix /any c",
    ];
    check(
        &routes(&[ingress("i", 0, &lines, json!({"defaultBackend": backend("d")}))]),
        &[
            ("a.example", "/", "a"),
            ("A.Example:8080", "/x/yz", "a"),
            ("a.example", "/x/y", "c"),
            ("a.example", "/x/y/", "b"),
            ("a.example", "/x/y/z", "b"),
            ("b.example", "/w", "b"),
            ("b.example", "/any", "d"),
            ("c.b.example", "/w", "d"),
            ("other", "/any/thing", "c"),
            ("other", "/", "d"),
        ],
    );
}

/// I1; and others' Ingresses are others' matter.
#[test]
fn the_older_ingress_keeps_its_path() {
    let mut foreign = ingress("a", 0, &["a.example Prefix / b"], json!({}));
    foreign.spec.as_mut().expect("a spec").ingress_class_name = Some("nginx".to_owned());
    let young = ingress("b", 2, &["a.example Prefix / b", "a.example Prefix /new b"], json!({}));
    let old = ingress("c", 1, &["a.example Prefix / c"], json!({}));
    let routes = routes(&[foreign, young, old]);
    check(&routes, &[("a.example", "/", "c"), ("a.example", "/new", "b"), ("b.example", "/", "")]);
}

#[test]
fn backends_have_the_endpoints_of_their_port() {
    let grpc = json!({"service": {"name": "a", "port": {"name": "grpc"}}});
    let routes =
        routes(&[ingress("i", 0, &["a.example Prefix / a", "d.example Prefix / d"], json!({"defaultBackend": grpc}))]);
    let found = |host| routes.find(host, "/").map(|backend| (backend.endpoints.clone(), backend.http2));
    let address = IpAddr::from([10, 244, 0, 1]);
    assert_eq!(found("a.example"), Some((vec![(address, 8080)], false)));
    assert_eq!(found("other"), Some((vec![(address, 9090)], true)));
    assert_eq!(found("d.example"), Some((vec![], false)));
}

#[test]
fn certificates_are_chosen_by_host() {
    let tls =
        json!({"tls": [{"hosts": ["a.example"], "secretName": "one"}, {"hosts": ["*.example"], "secretName": "all"}]});
    let routes = routes(&[
        ingress("i", 0, &[], tls),
        ingress("j", 1, &["j.test Prefix / a"], json!({"tls": [{"secretName": "j"}]})),
    ]);
    let found = |host| routes.certificate(host).map(|(_, name)| name.as_str());
    assert_eq!(
        [found("a.example"), found("B.example"), found("j.test"), found("x.y.example")],
        [Some("one"), Some("all"), Some("j"), None]
    );
    assert_eq!(routes.secrets().count(), 3);
}

/// Both families lead to the same pods; where there is no IPv4, the other one is taken.
#[test]
fn endpoints_may_have_ipv6_addresses() {
    let mut v6 = slice("b", 2);
    v6.address_type = "IPv6".to_owned();
    v6.endpoints.iter_mut().flatten().for_each(|endpoint| endpoint.addresses = vec!["fd00::2".to_owned()]);
    let mut second = v6.clone();
    second.metadata.labels = slice("a", 1).metadata.labels;
    let (services, slices) = (["a", "b"].map(service), [slice("a", 1), second, v6]);
    let objects = Objects::new(&services, &slices);
    let endpoints = |name: &str| {
        let backend = from_value(backend(name)).expect("a backend");
        objects.backend("default", &backend).map(|backend| backend.endpoints).unwrap_or_default()
    };
    let place = |text: &str| vec![(text.parse().expect("an address"), 8080)];
    assert_eq!(endpoints("a"), place("10.244.0.1"));
    assert_eq!(endpoints("b"), place("fd00::2"));
}

/// I3: what is meant for one Ingress's host never reaches another's default backend.
#[test]
fn default_backends_are_for_their_own_hosts() {
    let mut ingresses = vec![
        ingress("old", 0, &["a.example Prefix /x c"], json!({"defaultBackend": backend("a")})),
        ingress(
            "young",
            1,
            &["b.example Prefix /x c", "*.b.example Prefix /x c"],
            json!({"defaultBackend": backend("b")}),
        ),
        ingress("bare", 2, &["c.example Prefix /x c"], json!({})),
        ingress("late", 3, &["a.example Prefix /y c"], json!({"defaultBackend": backend("b")})),
    ];
    let named = [("a.example", "/", "a"), ("b.example", "/", "b"), ("w.b.example", "/", "b"), ("c.example", "/", "")];
    check(&routes(&ingresses), &named);
    check(&routes(&ingresses), &[("other", "/", "a")]);
    ingresses.push(ingress("all", 4, &[], json!({"defaultBackend": backend("d")})));
    check(&routes(&ingresses), &named);
    check(&routes(&ingresses), &[("other", "/", "d")]);
}

#[test]
fn dot_segments_are_found_however_they_are_written() {
    for path in ["/a/../b", "/a/..", "/./a", "/a/%2e%2E/b", "/a/.%2e", "/a/..%2Fb", "/a/..\\b", "/a%5c..", "/a/..;x/b"]
    {
        assert!(has_dot_segment(path), "{path}");
    }
    for path in ["/", "/.well-known/a", "/a..b/c.", "/...", "/a%2Fb%2ec", "/%252e%252e/", "/a;.."] {
        assert!(!has_dot_segment(path), "{path}");
    }
}

#[test]
fn an_ingress_with_many_hosts_and_many_endpoints_is_left_out_alone() {
    let hosts: Vec<Value> = (0..5000).map(|n| json!({"host": format!("h{n}")})).collect();
    let large = ingress("large", 1, &[], json!({"rules": hosts, "defaultBackend": backend("a")}));
    let small = ingress("small", 2, &["small Prefix / a"], json!({}));
    let (services, slices) = ([service("a")], Vec::from_iter((1..=250).map(|number| slice("a", number))));
    let routes = build(&[&large, &small], &Objects::new(&services, &slices));
    check(&routes, &[("h1", "/", ""), ("small", "/", "a")]);
    assert_eq!(routes.left_out, [("default".to_owned(), "large".to_owned())]);
}
