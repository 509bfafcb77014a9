//! Transactions against a model of the kernel's table that is as strict as the kernel.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use expect_test::expect;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use proptest::prelude::*;
use serde_json::{from_value, json};

use super::*;
use crate::build;
use seeded_bugs::assert_noticed;

/// What a transaction may leave out, or do for nothing.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Bug {
    /// No chain is made for a new period.
    ForgetsPeriods,
    /// Elements that nobody wants stay.
    KeepsElements,
    /// The table is made anew each time.
    BeginsAnew,
}

impl Bug {
    fn leaves_out(self, command: &Command) -> bool {
        match self {
            Self::ForgetsPeriods => matches!(command, Command::AddPeriod(_)),
            Self::KeepsElements => matches!(command, Command::DeleteElement(_)),
            Self::BeginsAnew => false,
        }
    }
}

/// The table as the kernel has it; each command is checked as the kernel does.
#[derive(Debug, Default)]
struct Table {
    node: Option<Node>,
    periods: BTreeSet<Period>,
    elements: BTreeMap<Key, Value>,
}

impl Table {
    /// T1: panics where the kernel would refuse.
    fn apply(&mut self, command: &Command) {
        match command {
            Command::Reset(node) => *self = Self { node: Some(Node::clone(node)), ..Self::default() },
            Command::AddPeriod(period) => self.periods.extend([*period]),
            Command::DeleteElement(key) => assert!(self.elements.remove(key).is_some(), "no element {key}"),
            Command::AddElement(key, value) => {
                if let Value::Remember(chain) = value {
                    assert!(self.periods.contains(chain), "{key} leads to {chain}, which isn't there");
                }
                assert_eq!(self.elements.insert(*key, *value), None, "element {key} is there already");
            }
        }
    }

    fn apply_all(&mut self, transaction: &Transaction, bug: Option<Bug>) {
        let is_there = |command: &&Command| !bug.is_some_and(|bug| bug.leaves_out(command));
        transaction.commands().iter().filter(is_there).for_each(|command| self.apply(command));
    }
}

/// One Service, drawn small so that addresses, ports and node ports collide.
#[derive(Debug, Clone)]
struct Drawn {
    address: u8,
    port: u8,
    node_port: Option<u8>,
    external_local: bool,
    internal_local: bool,
    affinity: Option<u8>,
    /// Address, on this node, state.
    endpoints: BTreeSet<(u8, bool, u8)>,
}

fn drawn() -> impl Strategy<Value = Drawn> {
    let endpoints = prop::collection::btree_set((0..14_u8, any::<bool>(), 0..3_u8), 0..14);
    let options = (prop::option::of(0..3_u8), any::<bool>(), any::<bool>(), prop::option::of(1..3_u8));
    (0..3_u8, 0..2_u8, options, endpoints).prop_map(|(address, port, options, endpoints)| {
        let (node_port, external_local, internal_local, affinity) = options;
        Drawn { address, port, node_port, external_local, internal_local, affinity, endpoints }
    })
}

/// Up to four Services by name, and whether neighbours are masqueraded, which is rare.
type Cluster = (BTreeMap<u8, Drawn>, bool);

fn cluster() -> impl Strategy<Value = Cluster> {
    (prop::collection::btree_map(0..4_u8, drawn(), 0..4), prop::bool::weighted(0.1))
}

fn policy(local: bool) -> &'static str {
    if local { "Local" } else { "Cluster" }
}

fn objects(name: u8, drawn: &Drawn) -> (Service, EndpointSlice) {
    let address = Ipv4Addr::new(10, 96, 0, drawn.address).to_string();
    let service = json!({"metadata": {"namespace": "n", "name": format!("s{name}")},
        "spec": {"type": if drawn.node_port.is_some() { "NodePort" } else { "ClusterIP" }, "clusterIP": address,
            "ports": [{"port": 80 + i32::from(drawn.port), "nodePort": drawn.node_port.map(|n| 30_000 + i32::from(n))}],
            "externalTrafficPolicy": policy(drawn.external_local), "internalTrafficPolicy": policy(drawn.internal_local),
            "sessionAffinity": if drawn.affinity.is_some() { "ClientIP" } else { "None" },
            "sessionAffinityConfig": {"clientIP": {"timeoutSeconds": drawn.affinity}}}});
    let endpoint = |(number, local, state): &(u8, bool, u8)| {
        json!({"addresses": [format!("10.244.0.{number}")], "nodeName": if *local { "here" } else { "there" },
            "conditions": {"ready": *state == 0, "serving": *state <= 1, "terminating": *state == 1}})
    };
    let endpoints: Vec<_> = drawn.endpoints.iter().map(endpoint).collect();
    let slice = json!({"addressType": "IPv4", "endpoints": endpoints, "ports": [{"name": "", "port": 8080}],
        "metadata": {"namespace": "n", "name": format!("s{name}-x"),
            "labels": {"kubernetes.io/service-name": format!("s{name}")}}});
    (from_value(service).expect("a Service"), from_value(slice).expect("a slice"))
}

fn ruleset((services, masquerade_neighbours): &Cluster) -> Ruleset {
    let node = Node {
        name: "here".to_owned(),
        addresses: [Ipv4Addr::new(192, 168, 0, 1).into()].into(),
        pods: "10.244.0.0/16".parse().expect("a range"),
        masquerade_neighbours: *masquerade_neighbours,
        zone: Some("a".to_owned()),
        dns: None,
    };
    let (services, slices): (Vec<_>, Vec<_>) = services.iter().map(|(name, drawn)| objects(*name, drawn)).unzip();
    let built = build(&node, &services, &slices).ruleset;
    // R3.
    assert_eq!(built, build(&node, services.iter().rev(), slices.iter().rev()).ruleset);
    built
}

fn ends_like_a_fresh_table(clusters: Vec<Cluster>, bug: Option<Bug>) -> Result<(), TestCaseError> {
    let mut table = Table::default();
    let mut held: Option<Ruleset> = None;
    for cluster in &clusters {
        let wanted = ruleset(cluster);
        let transaction = match &held {
            Some(held) if bug != Some(Bug::BeginsAnew) => between(held, &wanted),
            _ => afresh(&wanted),
        };
        if let Some(held) = held.as_ref().filter(|held| held.node == wanted.node) {
            check_untouched(held, &wanted, &transaction);
        }
        table.apply_all(&transaction, bug);
        prop_assert_eq!((table.node.as_ref(), &table.elements), (Some(&wanted.node), &wanted.elements));
        prop_assert!(between(&wanted, &wanted).is_empty());
        held = Some(wanted);
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(512) })]

    /// T1, T2, T3, R1: any way through any clusters ends like a table made afresh.
    #[test]
    fn small_steps_end_where_a_fresh_table_does(clusters in prop::collection::vec(cluster(), 1..6)) {
        ends_like_a_fresh_table(clusters, None)?;
    }

    /// R2.
    #[test]
    fn other_endpoints_need_no_rule(service in drawn(), other in drawn()) {
        let changed = Drawn { endpoints: other.endpoints, ..service.clone() };
        let [old, new] = [service, changed].map(|service| ruleset(&([(0, service)].into(), false)));
        prop_assert!(between(&old, &new).commands().iter().all(|command| command.element().is_some()));
    }
}

/// What is left out, left behind or done for nothing is found.
#[test]
fn a_wrong_transaction_is_noticed() {
    let bugs = [Bug::ForgetsPeriods, Bug::KeepsElements, Bug::BeginsAnew];
    assert_noticed(&bugs, &prop::collection::vec(cluster(), 1..6), ends_like_a_fresh_table);
}

/// T2.
fn check_untouched(old: &Ruleset, new: &Ruleset, transaction: &Transaction) {
    for command in transaction.commands() {
        match command {
            Command::Reset(_) => panic!("the table is made anew"),
            Command::AddPeriod(period) => assert!(!old.periods.contains(period), "{command:?}"),
            Command::AddElement(key, _) | Command::DeleteElement(key) => {
                assert_ne!(old.elements.get(key), new.elements.get(key), "{command:?}");
            }
        }
    }
}

fn one(affinity: Option<u8>, endpoints: &[u8]) -> Ruleset {
    let endpoints = endpoints.iter().map(|number| (*number, true, 0)).collect();
    let drawn = Drawn {
        address: 1,
        port: 0,
        node_port: None,
        external_local: false,
        internal_local: false,
        affinity,
        endpoints,
    };
    ruleset(&([(1, drawn)].into(), false))
}

/// The script for a new table, with one of the chains that draw.
fn fixed(ruleset: &Ruleset) -> String {
    let is_shown = |line: &&str| !(line.contains("pick/") || line.contains("draw { meta")) || line.contains(" pick/2 ");
    afresh(ruleset).to_string().split_inclusive('\n').filter(is_shown).collect()
}

#[test]
fn the_fixed_parts() {
    expect![[r#"
        add table ip keelson
        delete table ip keelson
        table ip keelson {
        	set cluster-ips { type ipv4_addr; }
        	set node-ips { type ipv4_addr; elements = { 192.168.0.1 }; }
        	set walled { type ipv4_addr . inet_proto . inet_service; }
        	set allowed { type ipv4_addr . inet_proto . inet_service . ipv4_addr; flags interval; }
        	map clients { typeof ip saddr . ip daddr . meta l4proto . th dport : meta priority; size 262144; flags dynamic, timeout; }
        	set refused { typeof ip daddr . meta l4proto . th dport; }
        	set masqueraded { typeof ip daddr . meta l4proto . th dport; }
        	set kept-local { typeof ip daddr . meta l4proto . th dport; }
        	set affine { typeof ip daddr . meta l4proto . th dport; }
        	map periods { typeof ip daddr . meta l4proto . th dport : verdict; }
        	map services { typeof ip daddr . meta l4proto . th dport : verdict; }
        	map endpoints { typeof ip daddr . meta l4proto . th dport . numgen random mod 1 : ip daddr . th dport; }
        	chain pick/2 { dnat ip to ip daddr . meta l4proto . th dport . numgen random mod 2 map @endpoints; dnat ip to ip daddr . meta l4proto . th dport . numgen random mod 1 map @endpoints; }
        	map tags { typeof ip daddr . meta l4proto . th dport . numgen random mod 1 : meta priority; }
        	map tagged { typeof ip daddr . meta l4proto . th dport . meta priority : ip daddr . th dport; }
        	chain keep {
        		ip daddr . meta l4proto . th dport vmap @periods
        		dnat ip to ip daddr . meta l4proto . th dport . meta priority map @tagged
        	}
        	chain redraw {
        		delete @clients { ip saddr . ip daddr . meta l4proto . th dport : meta priority }
        		jump draw
        		goto keep
        	}
        	chain stay {
        		meta priority set ip saddr . ip daddr . meta l4proto . th dport map @clients jump keep
        		jump redraw
        		jump redraw
        	}
        	map local-services { typeof ip daddr . meta l4proto . th dport : verdict; }
        	map local-endpoints { typeof ip daddr . meta l4proto . th dport . numgen random mod 1 : ip daddr . th dport; }
        	map local-tags { typeof ip daddr . meta l4proto . th dport . numgen random mod 1 : meta priority; }
        	map local-tagged { typeof ip daddr . meta l4proto . th dport . meta priority : ip daddr . th dport; }
        	chain local-keep {
        		ip daddr . meta l4proto . th dport vmap @periods
        		dnat ip to ip daddr . meta l4proto . th dport . meta priority map @local-tagged
        	}
        	chain local-redraw {
        		delete @clients { ip saddr . ip daddr . meta l4proto . th dport : meta priority }
        		jump local-draw
        		goto local-keep
        	}
        	chain local-stay {
        		meta priority set ip saddr . ip daddr . meta l4proto . th dport map @clients jump local-keep
        		jump local-redraw
        		jump local-redraw
        	}
        	chain local-ports {
        		fib saddr type local meta mark set meta mark or 0x4000 return
        		ip daddr . meta l4proto . th dport vmap @local-services
        		ip daddr . meta l4proto . th dport @affine jump local-stay
        		drop
        	}
        	chain ports {
        		ip daddr . meta l4proto . th dport @masqueraded meta mark set meta mark or 0x4000
        		ip daddr . meta l4proto . th dport @kept-local ip saddr != 10.244.0.0/16 jump local-ports
        		ip daddr . meta l4proto . th dport vmap @services
        		ip daddr . meta l4proto . th dport @affine jump stay
        	}
        	set node-refused { typeof meta l4proto . th dport; }
        	set node-masqueraded { typeof meta l4proto . th dport; }
        	set node-kept-local { typeof meta l4proto . th dport; }
        	set node-affine { typeof meta l4proto . th dport; }
        	map node-periods { typeof meta l4proto . th dport : verdict; }
        	map node-services { typeof meta l4proto . th dport : verdict; }
        	map node-endpoints { typeof meta l4proto . th dport . numgen random mod 1 : ip daddr . th dport; }
        	map node-tags { typeof meta l4proto . th dport . numgen random mod 1 : meta priority; }
        	map node-tagged { typeof meta l4proto . th dport . meta priority : ip daddr . th dport; }
        	chain node-keep {
        		meta l4proto . th dport vmap @node-periods
        		dnat ip to meta l4proto . th dport . meta priority map @node-tagged
        	}
        	chain node-redraw {
        		delete @clients { ip saddr . ip daddr . meta l4proto . th dport : meta priority }
        		jump node-draw
        		goto node-keep
        	}
        	chain node-stay {
        		meta priority set ip saddr . ip daddr . meta l4proto . th dport map @clients jump node-keep
        		jump node-redraw
        		jump node-redraw
        	}
        	map node-local-services { typeof meta l4proto . th dport : verdict; }
        	map node-local-endpoints { typeof meta l4proto . th dport . numgen random mod 1 : ip daddr . th dport; }
        	map node-local-tags { typeof meta l4proto . th dport . numgen random mod 1 : meta priority; }
        	map node-local-tagged { typeof meta l4proto . th dport . meta priority : ip daddr . th dport; }
        	chain node-local-keep {
        		meta l4proto . th dport vmap @node-periods
        		dnat ip to meta l4proto . th dport . meta priority map @node-local-tagged
        	}
        	chain node-local-redraw {
        		delete @clients { ip saddr . ip daddr . meta l4proto . th dport : meta priority }
        		jump node-local-draw
        		goto node-local-keep
        	}
        	chain node-local-stay {
        		meta priority set ip saddr . ip daddr . meta l4proto . th dport map @clients jump node-local-keep
        		jump node-local-redraw
        		jump node-local-redraw
        	}
        	chain node-local-ports {
        		fib saddr type local meta mark set meta mark or 0x4000 return
        		meta l4proto . th dport vmap @node-local-services
        		meta l4proto . th dport @node-affine jump node-local-stay
        		drop
        	}
        	chain node-ports {
        		meta l4proto . th dport @node-masqueraded meta mark set meta mark or 0x4000
        		meta l4proto . th dport @node-kept-local ip saddr != 10.244.0.0/16 jump node-local-ports
        		meta l4proto . th dport vmap @node-services
        		meta l4proto . th dport @node-affine jump node-stay
        	}
        	set hairpins { type ipv4_addr . ipv4_addr; size 65536; flags dynamic, timeout; timeout 1m; }
        	chain nat-postrouting {
        		type nat hook postrouting priority 100;
        		meta mark and 0x4000 != 0 meta mark set meta mark xor 0x4000 masquerade fully-random
        		ct status dnat ip saddr 10.244.0.0/16 update @hairpins { ip saddr . ip saddr }
        		ct status dnat ip saddr . ip daddr @hairpins masquerade fully-random
        	}
        	chain refusals {
        		ip daddr @cluster-ips reject
        		ip daddr @node-ips meta l4proto . th dport @node-refused reject
        		ip daddr . meta l4proto . th dport @refused reject
        	}
        	chain filter-input {
        		type filter hook input priority -90;
        		ct state new jump refusals
        	}
        	chain filter-forward {
        		type filter hook forward priority -90;
        		ct state new jump refusals
        	}
        	chain filter-output {
        		type filter hook output priority -90;
        		ct state new jump refusals
        	}
        	chain services {
        		ip daddr @cluster-ips ip saddr != 10.244.0.0/16 meta mark set meta mark or 0x4000
        		ip daddr . meta l4proto . th dport @walled ip daddr . ip protocol . th dport . ip saddr != @allowed drop
        		jump ports
        		ip daddr @node-ips jump node-ports
        	}
        	chain nat-prerouting {
        		type nat hook prerouting priority -100;
        		jump services
        	}
        	chain nat-output {
        		type nat hook output priority -100;
        		jump services
        	}
        }
    "#]]
    .assert_eq(&fixed(&ruleset(&(BTreeMap::new(), false))));
}

#[test]
fn an_endpoint_comes_and_another_goes() {
    expect![[r#"
        delete element ip keelson endpoints { 10.96.0.1 . tcp . 80 . 0 }
        delete element ip keelson endpoints { 10.96.0.1 . tcp . 80 . 1 }
        add element ip keelson endpoints { 10.96.0.1 . tcp . 80 . 0 : 10.244.0.3 . 8080 }
        add element ip keelson endpoints { 10.96.0.1 . tcp . 80 . 1 : 10.244.0.4 . 8080 }
    "#]]
    .assert_eq(&between(&one(None, &[2, 3]), &one(None, &[3, 4])).to_string());
}

/// Also if only the node port has it no more, while the cluster IP still leads there.
#[test]
fn an_endpoint_of_udp_that_a_node_port_loses_is_left_behind() {
    let with = |node_port| {
        let (external_local, internal_local, endpoints) = (false, false, [(2, true, 0)].into());
        let drawn = Drawn { address: 1, port: 0, node_port, external_local, internal_local, affinity: None, endpoints };
        let (mut service, mut slice) = objects(1, &drawn);
        service
            .spec
            .iter_mut()
            .flat_map(|spec| spec.ports.iter_mut().flatten())
            .for_each(|port| port.protocol = Some("UDP".into()));
        slice.ports.iter_mut().flatten().for_each(|port| port.protocol = Some("UDP".into()));
        build(&crate::ruleset::tests::node(false), [&service], [&slice]).ruleset
    };
    assert_eq!(left_behind(&with(Some(0)), &with(None)), [([10, 244, 0, 2].into(), 8080)].into());
    assert_eq!(left_behind(&with(None), &with(Some(0))), [].into());
}

/// Who is remembered for an endpoint stays so when another endpoint goes.
#[test]
fn clients_outlive_their_neighbours() {
    expect![[r#"
        delete element ip keelson tags { 10.96.0.1 . tcp . 80 . 0 }
        delete element ip keelson tags { 10.96.0.1 . tcp . 80 . 1 }
        delete element ip keelson tagged { 10.96.0.1 . tcp . 80 . 890:4570 }
        add element ip keelson tags { 10.96.0.1 . tcp . 80 . 0 : 1d11:f590 }
    "#]]
    .assert_eq(&between(&one(Some(60), &[2, 3]), &one(Some(60), &[3])).to_string());
}

#[test]
fn the_last_endpoint_goes() {
    expect![[r#"
        delete element ip keelson services { 10.96.0.1 . tcp . 80 }
        delete element ip keelson endpoints { 10.96.0.1 . tcp . 80 . 0 }
    "#]]
    .assert_eq(&between(&one(None, &[2]), &one(None, &[])).to_string());
}

#[test]
fn an_endpoint_of_udp_keeps_its_clients_while_it_drains() {
    let with = |ready: bool, serving: bool| {
        let ports = json!([{"port": 53, "protocol": "UDP"}]);
        let service =
            json!({"metadata": {"namespace": "a", "name": "dns"}, "spec": {"clusterIP": "10.96.0.1", "ports": ports}});
        let conditions = json!({"ready": ready, "serving": serving, "terminating": !ready});
        let slice = json!({"metadata": {"namespace": "a", "name": "dns", "labels": {"kubernetes.io/service-name": "dns"}},
            "addressType": "IPv4", "ports": ports,
            "endpoints": [{"addresses": ["10.244.0.2"], "conditions": conditions}, {"addresses": ["10.244.0.3"]}]});
        let (service, slice) = (from_value(service).expect("a Service"), from_value(slice).expect("a slice"));
        build(&crate::ruleset::tests::node(false), [&service], [&slice]).ruleset
    };
    let (ready, draining, over) = (with(true, true), with(false, true), with(false, false));
    assert_eq!(left_behind(&ready, &draining), [].into());
    assert_eq!(left_behind(&draining, &over), [([10, 244, 0, 2].into(), 53)].into());
}
