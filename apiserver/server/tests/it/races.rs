//! Many clients want the same at once.

use std::collections::BTreeSet;

use http::{Method, StatusCode};
use k8s_openapi::api::core::v1::Event;
use kube::api::{Api, PostParams};
use serde_json::json;

use crate::cluster::Cluster;
use crate::judges::until;
use crate::wire::{call, post};

/// What eight got who began together.
fn at_once<T: Send>(each: impl Fn(usize) -> T + Sync) -> Vec<T> {
    let (start, each) = (&std::sync::Barrier::new(8), &each);
    std::thread::scope(|scope| {
        let begin = |number| {
            scope.spawn(move || {
                start.wait();
                each(number)
            })
        };
        let all: Vec<_> = (0..8).map(begin).collect();
        all.into_iter().map(|one| one.join().expect("no panic")).collect()
    })
}

#[test]
fn of_definitions_that_want_one_kind_one_has_it_at_a_time() {
    const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    let cluster = Cluster::start();
    at_once(|number| {
        let schema = json!({"openAPIV3Schema": {"type": "object"}});
        let versions = json!([{"name": "v1", "served": true, "storage": true, "schema": schema}]);
        let names = json!({"plural": format!("boats{number}"), "kind": "Boat"});
        let spec = json!({"group": "sea.example", "scope": "Cluster", "names": names, "versions": versions});
        let definition = json!({"metadata": {"name": format!("boats{number}.sea.example")}, "spec": spec});
        assert_eq!(post(&cluster, DEFINITIONS, &definition).0, StatusCode::CREATED);
    });
    let holders = || -> Vec<String> {
        let (_, all) = call(&cluster, Method::GET, DEFINITIONS, &[], b"");
        let all = all["items"].as_array().into_iter().flatten();
        let holding = all.filter(|one| one["status"]["acceptedNames"]["kind"] == "Boat");
        holding.filter_map(|one| one["metadata"]["name"].as_str().map(str::to_owned)).collect()
    };
    let first = holders();
    assert_eq!(first.len(), 1, "{first:?}");
    call(&cluster, Method::DELETE, &format!("{DEFINITIONS}/{}", first[0]), &[], b"");
    until("the kind doesn't go to one other", || matches!(&holders()[..], [next] if *next != first[0]));
}

#[test]
fn who_loses_the_race_to_make_an_object_by_an_update_updates_it() {
    let cluster = Cluster::start();
    for name in ["a", "b", "c", "d"] {
        let path = format!("/api/v1/namespaces/default/endpoints/{name}");
        let body = json!({"metadata": {"name": name}}).to_string();
        let put = |_| call(&cluster, Method::PUT, &path, &[("content-type", "application/json")], body.as_bytes()).0;
        let mut codes = at_once(put);
        codes.retain(|code| *code != StatusCode::OK);
        assert_eq!(codes, [StatusCode::CREATED]);
    }
}

/// Such as for telephony: more than a transaction of the store has room for.
#[test]
fn a_service_may_have_a_thousand_node_ports_and_none_is_held_twice() {
    const SERVICES: &str = "/api/v1/namespaces/default/services";
    let cluster = Cluster::start();
    let create = |name: &str, ports: Vec<usize>| {
        let port = |port| json!({"name": format!("p{port}"), "port": port, "nodePort": port});
        let spec = json!({"type": "NodePort", "ports": Vec::from_iter(ports.into_iter().map(port))});
        post(&cluster, SERVICES, &json!({"metadata": {"name": name}, "spec": spec})).0.as_u16()
    };
    // Each has ports of his own, and one that all want.
    let mut codes =
        at_once(|n| create(&format!("s{n}"), (0..130).map(|at| 30_001 + 130 * n + at).chain([30_000]).collect()));
    let winner = codes.iter().position(|code| *code == 201).expect("one is made");
    codes.remove(winner);
    assert_eq!(codes, [422; 7]);
    let delete = |name: &str| call(&cluster, Method::DELETE, &format!("{SERVICES}/{name}"), &[], b"").0;
    assert_eq!(delete(&format!("s{winner}")), StatusCode::OK);
    assert_eq!([create("all", (30_000..31_100).collect()), create("late", vec![31_099])], [201, 422]);
    assert_eq!(delete("all"), StatusCode::OK);
    assert_eq!(create("late", vec![31_099]), 201);
}

#[test]
fn no_more_than_a_thousand_events_expire_together() {
    let cluster = Cluster::start();
    for number in 0..=1000 {
        let event = json!({"metadata": {"name": format!("e{number}")}, "involvedObject": {"namespace": "default"}});
        assert_eq!(post(&cluster, "/api/v1/namespaces/default/events", &event).0, 201);
    }
    let [first, last] = [0, 1000].map(|number| {
        cluster.runtime.block_on(async {
            let mut store = etcd_client::Client::connect([&cluster.store], None).await.expect("etcd");
            let found = store.get(format!("/registry/core/events/default/e{number}"), None).await.expect("an answer");
            found.kvs()[0].lease()
        })
    });
    assert!(first != 0 && last != 0 && first != last);
}

/// Or there would be a lease for each writer, whenever one is used up.
#[test]
fn events_that_come_together_share_a_lease() {
    let cluster = Cluster::start();
    let events = Api::<Event>::default_namespaced(cluster.client());
    let create = async |number: usize| {
        let event = json!({"metadata": {"name": format!("e{number}")}, "involvedObject": {"namespace": "default"}});
        let event = serde_json::from_value(event).expect("an event");
        events.create(&PostParams::default(), &event).await.expect("made");
    };
    cluster.runtime.block_on(async {
        futures::future::join_all((0..64).map(create)).await;
        let mut store = etcd_client::Client::connect([&cluster.store], None).await.expect("etcd");
        let all = Some(etcd_client::GetOptions::new().with_prefix());
        let found = store.get("/registry/core/events/default/", all).await.expect("an answer");
        let leases = BTreeSet::from_iter(found.kvs().iter().map(etcd_client::KeyValue::lease));
        assert_eq!((found.count(), leases.len()), (64, 1));
    });
}
