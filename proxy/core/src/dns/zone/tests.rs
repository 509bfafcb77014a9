//! Names of Services of all sorts, and that changes one by one give what all objects at once do.

use std::fmt::Write as _;

use expect_test::{Expect, expect};
use proptest::prelude::*;
use serde_json::{Value, from_value, json};

use super::*;

pub(crate) fn service(name: &str, spec: Value) -> Service {
    from_value(json!({"metadata": {"namespace": "default", "name": name}, "spec": spec})).expect("a Service")
}

/// A slice from words such as `2`, `3:db-0` or `4:db-1:unready`: the address's last number, the host, the state.
pub(crate) fn slice(name: &str, service: &str, endpoints: &str) -> EndpointSlice {
    let endpoint = |word: &str| {
        let mut parts = word.split(':');
        let (number, host, state) = (parts.next(), parts.next().filter(|h| !h.is_empty()), parts.next());
        json!({"addresses": [format!("10.244.0.{}", number.expect("a number"))], "hostname": host,
            "conditions": {"ready": state.is_none()}})
    };
    let endpoints: Vec<Value> = endpoints.split_whitespace().map(endpoint).collect();
    from_value(json!({"addressType": "IPv4", "endpoints": endpoints,
        "metadata": {"namespace": "default", "name": name, "labels": {"kubernetes.io/service-name": service}},
        "ports": [{"name": "sql", "port": 5432, "protocol": "TCP"}, {"port": 1, "protocol": "TCP"}]}))
    .expect("a slice")
}

/// One of each sort.
pub(crate) fn zone() -> Zone {
    let mut zone = Zone::new("cluster.local").expect("a domain");
    zone.set_service(&service(
        "web",
        json!({"clusterIP": "10.96.0.20", "clusterIPs": ["10.96.0.20", "fd00::20"], "ports": [
            {"name": "http", "port": 80}, {"name": "dns", "port": 53, "protocol": "UDP"}]}),
    ));
    zone.set_service(&service("db", json!({"clusterIP": "None"})));
    zone.set_slice(&slice("db-1", "db", "2:db-0 3:db-1:unready 4"));
    zone.set_service(&service("empty", json!({"clusterIP": "None"})));
    zone.set_service(&service("away", json!({"type": "ExternalName", "externalName": "www.example.com"})));
    let near = json!({"type": "ExternalName", "externalName": "web.default.svc.cluster.local"});
    zone.set_service(&service("near", near));
    let round = json!({"type": "ExternalName", "externalName": "round.default.svc.cluster.local"});
    zone.set_service(&service("round", round));
    zone
}

fn shown(found: &Found) -> String {
    let mut text = String::new();
    let mut lines = |records: &[Record], mark: &str| {
        records.iter().for_each(|record| writeln!(text, "{mark}{record}").expect("a string"));
    };
    match found {
        Found::Records(records, more) => {
            lines(records, "");
            lines(more, "more: ");
        }
        Found::Alias(records, target) => {
            lines(records, "");
            writeln!(text, "ask for {target}").expect("a string");
        }
        Found::NoData | Found::NoName | Found::Elsewhere => writeln!(text, "{found:?}").expect("a string"),
    }
    text
}

const ALL: Wanted = Wanted { most: usize::MAX, from: 0 };

fn check(questions: &[&str], expected: Expect) {
    let zone = zone();
    let mut text = String::new();
    for question in questions {
        let (name, kind) = question.split_once(' ').expect("a name and a type");
        let found = zone.find(&Name::from_ascii(name).expect("a name"), kind.parse().expect("a type"), ALL);
        write!(text, "{question}\n{}", shown(&found)).expect("a string");
    }
    expected.assert_eq(&text);
}

#[test]
fn a_service_has_its_addresses_and_named_ports() {
    check(
        &[
            "web.default.svc.cluster.local. A",
            "WEB.Default.svc.cluster.local. AAAA",
            "web.default.svc.cluster.local. TXT",
            "_http._tcp.web.default.svc.cluster.local. SRV",
            "_http._tcp.web.default.svc.cluster.local. A",
            "_tcp.web.default.svc.cluster.local. SRV",
            "_sctp.web.default.svc.cluster.local. SRV",
            "_https._tcp.web.default.svc.cluster.local. SRV",
            "20.0.96.10.in-addr.arpa. PTR",
            "21.0.96.10.in-addr.arpa. PTR",
        ],
        expect![[r#"
            web.default.svc.cluster.local. A
            web.default.svc.cluster.local. 5 IN A 10.96.0.20
            WEB.Default.svc.cluster.local. AAAA
            WEB.Default.svc.cluster.local. 5 IN AAAA fd00::20
            web.default.svc.cluster.local. TXT
            NoData
            _http._tcp.web.default.svc.cluster.local. SRV
            _http._tcp.web.default.svc.cluster.local. 5 IN SRV 0 100 80 web.default.svc.cluster.local.
            more: web.default.svc.cluster.local. 5 IN A 10.96.0.20
            more: web.default.svc.cluster.local. 5 IN AAAA fd00::20
            _http._tcp.web.default.svc.cluster.local. A
            NoData
            _tcp.web.default.svc.cluster.local. SRV
            NoData
            _sctp.web.default.svc.cluster.local. SRV
            NoName
            _https._tcp.web.default.svc.cluster.local. SRV
            NoName
            20.0.96.10.in-addr.arpa. PTR
            20.0.96.10.in-addr.arpa. 5 IN PTR web.default.svc.cluster.local.
            21.0.96.10.in-addr.arpa. PTR
            Elsewhere
        "#]],
    );
}

#[test]
fn a_headless_service_has_its_ready_endpoints() {
    check(
        &[
            "db.default.svc.cluster.local. A",
            "db.default.svc.cluster.local. AAAA",
            "db-0.db.default.svc.cluster.local. A",
            "db-1.db.default.svc.cluster.local. A",
            "10-244-0-4.db.default.svc.cluster.local. A",
            "_sql._tcp.db.default.svc.cluster.local. SRV",
            "2.0.244.10.in-addr.arpa. PTR",
            "empty.default.svc.cluster.local. A",
        ],
        expect![[r#"
            db.default.svc.cluster.local. A
            db.default.svc.cluster.local. 5 IN A 10.244.0.2
            db.default.svc.cluster.local. 5 IN A 10.244.0.4
            db.default.svc.cluster.local. AAAA
            NoData
            db-0.db.default.svc.cluster.local. A
            db-0.db.default.svc.cluster.local. 5 IN A 10.244.0.2
            db-1.db.default.svc.cluster.local. A
            NoName
            10-244-0-4.db.default.svc.cluster.local. A
            10-244-0-4.db.default.svc.cluster.local. 5 IN A 10.244.0.4
            _sql._tcp.db.default.svc.cluster.local. SRV
            _sql._tcp.db.default.svc.cluster.local. 5 IN SRV 0 100 5432 10-244-0-4.db.default.svc.cluster.local.
            _sql._tcp.db.default.svc.cluster.local. 5 IN SRV 0 100 5432 db-0.db.default.svc.cluster.local.
            more: 10-244-0-4.db.default.svc.cluster.local. 5 IN A 10.244.0.4
            more: db-0.db.default.svc.cluster.local. 5 IN A 10.244.0.2
            2.0.244.10.in-addr.arpa. PTR
            2.0.244.10.in-addr.arpa. 5 IN PTR db-0.db.default.svc.cluster.local.
            empty.default.svc.cluster.local. A
            NoName
        "#]],
    );
}

/// Members of a StatefulSet find their peers so.
#[test]
fn a_services_own_name_has_all_ports_named_or_not() {
    check(
        &["web.default.svc.cluster.local. SRV", "db.default.svc.cluster.local. SRV"],
        expect![[r#"
            web.default.svc.cluster.local. SRV
            web.default.svc.cluster.local. 5 IN SRV 0 100 53 web.default.svc.cluster.local.
            web.default.svc.cluster.local. 5 IN SRV 0 100 80 web.default.svc.cluster.local.
            more: web.default.svc.cluster.local. 5 IN A 10.96.0.20
            more: web.default.svc.cluster.local. 5 IN AAAA fd00::20
            db.default.svc.cluster.local. SRV
            db.default.svc.cluster.local. 5 IN SRV 0 100 1 10-244-0-4.db.default.svc.cluster.local.
            db.default.svc.cluster.local. 5 IN SRV 0 100 1 db-0.db.default.svc.cluster.local.
            db.default.svc.cluster.local. 5 IN SRV 0 100 5432 10-244-0-4.db.default.svc.cluster.local.
            db.default.svc.cluster.local. 5 IN SRV 0 100 5432 db-0.db.default.svc.cluster.local.
            more: 10-244-0-4.db.default.svc.cluster.local. 5 IN A 10.244.0.4
            more: db-0.db.default.svc.cluster.local. 5 IN A 10.244.0.2
        "#]],
    );
}

/// A StatefulSet may name a Service that has an address of its own.
#[test]
fn endpoints_have_names_below_a_service_with_an_address() {
    let mut zone = zone();
    zone.set_slice(&slice("web-1", "web", "5:web-0 6:web-1:unready 7"));
    zone.set_slice(&slice("web-2", "web", "5:web-0"));
    let ask = |host: &str| {
        let name = Name::from_ascii(format!("{host}web.default.svc.cluster.local.")).expect("a name");
        shown(&zone.find(&name, RecordType::A, ALL))
    };
    expect![[r#"
        web.default.svc.cluster.local. 5 IN A 10.96.0.20
        web-0.web.default.svc.cluster.local. 5 IN A 10.244.0.5
        NoName
        10-244-0-7.web.default.svc.cluster.local. 5 IN A 10.244.0.7
    "#]]
    .assert_eq(&["", "web-0.", "web-1.", "10-244-0-7."].map(ask).concat());
}

#[test]
fn aliases_are_followed() {
    check(
        &[
            "away.default.svc.cluster.local. A",
            "away.default.svc.cluster.local. CNAME",
            "near.default.svc.cluster.local. A",
            "round.default.svc.cluster.local. CNAME",
        ],
        expect![[r#"
            away.default.svc.cluster.local. A
            away.default.svc.cluster.local. 5 IN CNAME www.example.com.
            ask for www.example.com.
            away.default.svc.cluster.local. CNAME
            away.default.svc.cluster.local. 5 IN CNAME www.example.com.
            near.default.svc.cluster.local. A
            near.default.svc.cluster.local. 5 IN CNAME web.default.svc.cluster.local.
            web.default.svc.cluster.local. 5 IN A 10.96.0.20
            round.default.svc.cluster.local. CNAME
            round.default.svc.cluster.local. 5 IN CNAME round.default.svc.cluster.local.
        "#]],
    );
}

#[test]
fn names_between_exist_and_others_do_not() {
    check(
        &[
            "cluster.local. SOA",
            "cluster.local. NS",
            "cluster.local. A",
            "svc.cluster.local. A",
            "default.svc.cluster.local. A",
            "other.svc.cluster.local. A",
            "web.other.svc.cluster.local. A",
            "none.default.svc.cluster.local. A",
            "a.b.c.web.default.svc.cluster.local. A",
            "dns-version.cluster.local. TXT",
            "10-244-0-9.any.pod.cluster.local. A",
            "fd00--9.any.pod.cluster.local. AAAA",
            "x.any.pod.cluster.local. A",
            "example.com. A",
            "local. A",
        ],
        expect![[r#"
            cluster.local. SOA
            cluster.local. 5 IN SOA kube-dns.kube-system.svc.cluster.local. hostmaster.cluster.local. 1 7200 1800 86400 5
            cluster.local. NS
            cluster.local. 5 IN NS kube-dns.kube-system.svc.cluster.local.
            cluster.local. A
            NoData
            svc.cluster.local. A
            NoData
            default.svc.cluster.local. A
            NoData
            other.svc.cluster.local. A
            NoName
            web.other.svc.cluster.local. A
            NoName
            none.default.svc.cluster.local. A
            NoName
            a.b.c.web.default.svc.cluster.local. A
            NoName
            dns-version.cluster.local. TXT
            dns-version.cluster.local. 5 IN TXT 1.1.0
            10-244-0-9.any.pod.cluster.local. A
            10-244-0-9.any.pod.cluster.local. 5 IN A 10.244.0.9
            fd00--9.any.pod.cluster.local. AAAA
            fd00--9.any.pod.cluster.local. 5 IN AAAA fd00::9
            x.any.pod.cluster.local. A
            NoName
            example.com. A
            Elsewhere
            local. A
            Elsewhere
        "#]],
    );
}

/// What happens to a Service or a slice; few of each, so that they meet.
#[derive(Debug, Clone)]
enum Step {
    Service(u8, Option<u8>),
    /// Its number, its Service, its endpoints.
    Slice(u8, Option<(u8, Vec<u8>)>),
}

fn step() -> impl Strategy<Value = Step> {
    let slice = (0..2_u8, prop::collection::vec(1..5_u8, 0..3));
    prop_oneof![
        (0..2_u8, prop::option::of(0..4_u8)).prop_map(|(name, sort)| Step::Service(name, sort)),
        (0..3_u8, prop::option::of(slice)).prop_map(|(name, slice)| Step::Slice(name, slice)),
    ]
}

fn drawn_service(name: u8, sort: u8) -> Service {
    let spec = match sort {
        0 => json!({"clusterIP": "None"}),
        1 => json!({"type": "ExternalName", "externalName": "example.com"}),
        _ => json!({"clusterIP": format!("10.244.0.{sort}"), "ports": [{"name": "a", "port": 1}]}),
    };
    service(&format!("s{name}"), spec)
}

fn drawn_slice(name: u8, (service, endpoints): &(u8, Vec<u8>)) -> EndpointSlice {
    let words: Vec<String> = endpoints.iter().map(|number| format!("{number}:h{}", number % 2)).collect();
    slice(&format!("x{name}"), &format!("s{service}"), &words.join(" "))
}

/// What is published by namespace and name, and how many have each address.
type Contents<'a> = (BTreeMap<(&'a str, &'a str), &'a Published>, BTreeMap<IpAddr, usize>);

fn contents(zone: &Zone) -> Contents<'_> {
    let entries = zone.namespaces.iter().flat_map(|(namespace, entries)| {
        entries.iter().map(move |(name, entry)| ((namespace.as_str(), name.as_str()), &entry.published))
    });
    (entries.collect(), zone.reverse.iter().map(|(address, owners)| (*address, owners.len())).collect())
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(512) })]

    /// Z1, Z2, Z3.
    #[test]
    fn changes_end_where_all_objects_begin(steps in prop::collection::vec(step(), 0..20)) {
        let mut zone = Zone::new("cluster.local").expect("a domain");
        let (mut services, mut slices) = (BTreeMap::new(), BTreeMap::new());
        for step in steps {
            match step {
                Step::Service(name, Some(sort)) => {
                    zone.set_service(&drawn_service(name, sort));
                    services.insert(name, sort);
                }
                Step::Service(name, None) => {
                    zone.remove_service(&drawn_service(name, 0));
                    services.remove(&name);
                }
                Step::Slice(name, Some(slice)) => {
                    zone.set_slice(&drawn_slice(name, &slice));
                    slices.insert(name, slice);
                }
                Step::Slice(name, None) => {
                    zone.remove_slice(&drawn_slice(name, &(0, Vec::new())));
                    slices.remove(&name);
                }
            }
        }
        let mut fresh = zone.emptied();
        slices.iter().rev().for_each(|(name, slice)| fresh.set_slice(&drawn_slice(*name, slice)));
        services.iter().for_each(|(name, sort)| fresh.set_service(&drawn_service(*name, *sort)));
        prop_assert_eq!(contents(&zone), contents(&fresh));
        prop_assert_eq!(&zone.slices, &fresh.slices);
    }
}

#[test]
fn many_hosts_with_many_ports_have_addresses_alone() {
    let (mut zone, hosts) = (zone(), String::from_iter((1..=100).map(|n| format!("{n} "))));
    let mut wide = slice("db-1", "db", &hosts);
    wide.ports = from_value((1..=2000).map(|n| json!({"name": format!("p{n}"), "port": n})).collect()).expect("ports");
    zone.set_slice(&wide);
    let published = &zone.namespaces["default"]["db"].published;
    assert_eq!((published.addresses.len(), published.ports.len()), (100, 0));
    assert_eq!(zone.take_cut(), [("default".to_owned(), "db".to_owned())].into());
    zone.set_slice(&wide);
    assert!(zone.take_cut().is_empty(), "it is told once");
}

#[test]
fn the_addresses_of_slices_that_are_too_many_have_no_names() {
    let mut zone = zone();
    for (name, first) in [("db-2", 1), ("db-3", 2)] {
        let endpoint = |n: u8| json!({"addresses": Vec::from_iter((0..250).map(|m| format!("10.{first}.{n}.{m}")))});
        let endpoints = from_value((0..250).map(endpoint).collect()).expect("endpoints");
        zone.set_slice(&EndpointSlice { endpoints, ..slice(name, "db", "") });
    }
    let published = &zone.namespaces["default"]["db"].published;
    assert_eq!(published.addresses.len(), 2 + 250 * 250);
    assert!(published.addresses.is_sorted());
    assert_eq!(zone.take_cut().len(), 1);
}

#[test]
fn an_address_that_slices_repeat_is_published_once() {
    let mut zone = zone();
    zone.set_slice(&slice("db-2", "db", "4 2:db-0 1:db-0"));
    let published = &zone.namespaces["default"]["db"].published;
    let addresses = [1, 2, 4].map(|last| IpAddr::from([10, 244, 0, last]));
    assert_eq!((&published.addresses[..], &published.hosts["db-0"][..]), (&addresses[..], &addresses[..2]));
}

#[test]
fn no_more_records_are_made_than_are_wanted() {
    let (mut zone, hosts) = (zone(), String::from_iter((1..=100).map(|n| format!("{n} "))));
    zone.set_service(&service("many", json!({"clusterIP": "None"})));
    zone.set_slice(&slice("many-1", "many", &hosts));
    let name = Name::from_ascii("many.default.svc.cluster.local.").expect("a name");
    let found = |kind, from| match zone.find(&name, kind, Wanted { most: 10, from }) {
        Found::Records(records, more) => (records, more.len()),
        other => panic!("{other:?}"),
    };
    assert!(matches!(found(RecordType::SRV, 0), (records, 1..=10) if records.len() == 10));
    let told = (0..10).flat_map(|turn| found(RecordType::A, 5 + 10 * turn).0).map(|record| record.data.to_string());
    let told = Vec::from_iter(told);
    assert_eq!((told.len(), BTreeSet::from_iter(&told).len()), (100, 100), "each has its turn");
}
