//! A pod's log, from a node that tells what it was asked.

use std::sync::atomic::{AtomicI64, Ordering};

use apiserver_server::KubeletClient;
use serde_json::json;

use crate::access::Caller;
use crate::cluster::{Cluster, authority};
use crate::outside;
use crate::wire::post;

const LOG: &str = "/api/v1/namespaces/default/pods/p/log";

/// The server believes nodes by the CA of this file. The node refuses with the code that `tailLines` names, if that is one.
fn with_a_node(ca: Option<&str>) -> Cluster {
    let cluster = Cluster::told(&[], |config, place| {
        authority(&place(""), "other");
        config.kubelet = Some(KubeletClient { cert: place("admin.crt"), key: place("admin.key"), ca: ca.map(place) });
    });
    let address = outside::serve(cluster.dir.path(), |asked, _| {
        match asked.uri.query().and_then(|query| query.strip_prefix("tailLines=")?.parse::<u16>().ok()) {
            Some(code) => json!({"@code": code}),
            None => json!({"uri": asked.uri.to_string(), "has_cookie": asked.headers.contains_key("cookie")}),
        }
    });
    let status = json!({"addresses": [{"type": "ExternalIP", "address": "127.0.0.1"}],
        "daemonEndpoints": {"kubeletEndpoint": {"Port": address.port()}}});
    post(&cluster, "/api/v1/nodes", &json!({"metadata": {"name": "n"}, "status": status}));
    let spec = json!({"nodeName": "n", "containers": [{"name": "c", "image": "i"}]});
    post(&cluster, "/api/v1/namespaces/default/pods", &json!({"metadata": {"name": "p"}, "spec": spec}));
    cluster
}

#[test]
fn a_node_is_asked_what_was_understood_and_gives_text_alone() {
    let cluster = with_a_node(Some("ca.crt"));
    let (admin, head) = (Caller::with_certificate(&cluster, "admin"), cluster.dir.path().join("head"));
    let query = "follow=1&previous=0&junk=1&limitBytes=7&sinceTime=2020-01-01T01:00:00%2B01:00";
    let uri = "/containerLogs/default/p/c?follow=true&limitBytes=7&sinceTime=2020-01-01T00%3A00%3A00Z";
    let told = admin.send(&["-H", "Cookie: a=b"], &format!("{LOG}?{query}"));
    assert_eq!(told, (200, json!({"uri": uri, "has_cookie": false})));

    assert_eq!(admin.send(&["-D", &head.display().to_string()], &format!("{LOG}?tailLines=201")).0, 200);
    let head = std::fs::read_to_string(head).expect("written");
    assert!(head.contains("content-type: text/plain") && !head.contains("location"), "{head}");

    let refused = [302, 401, 403, 429, 503].map(|code| admin.get(&format!("{LOG}?tailLines={code}")).0);
    assert_eq!(refused, [500, 401, 403, 429, 503]);
    let wrong = ["stream=Stderr", "sinceSeconds=1&sinceTime=2020-01-01T00:00:00Z", "sinceTime=noon"];
    assert_eq!(wrong.map(|query| admin.get(&format!("{LOG}?{query}")).0), [422, 422, 400]);
}

#[test]
fn a_node_that_is_not_believed_gives_its_log_to_who_says_so_and_to_no_other() {
    let cluster = with_a_node(Some("other-ca.crt"));
    let ask = |query: &str| Caller::with_certificate(&cluster, "admin").get(&format!("{LOG}?{query}")).0;
    assert_eq!(["", "insecureSkipTLSVerifyBackend=true", ""].map(ask), [500, 200, 500]);
}

#[test]
fn without_a_ca_any_node_is_believed_at_the_address_that_is_preferred() {
    let mut cluster = with_a_node(None);
    let ask = |cluster: &Cluster| Caller::with_certificate(cluster, "admin").get(LOG);
    assert_eq!(ask(&cluster).0, 200);
    cluster.config.node_address_types = vec!["InternalIP".to_owned()];
    cluster.restart();
    assert_eq!(ask(&cluster).1["message"], "Internal error occurred: node n has no address");
}

/// Else each few nodes would take a second, and thousands longer than a request may.
#[test]
fn all_nodes_are_asked_what_they_use_before_any_is_asked_again() {
    const NODES: i64 = 40;
    let (cluster, asked) = (with_a_node(Some("ca.crt")), AtomicI64::new(0));
    let address = outside::serve(cluster.dir.path(), move |_, _| {
        let before = asked.fetch_add(1, Ordering::Relaxed);
        let time = jiff::Timestamp::from_second(before).expect("a time").to_string();
        let bytes = if before < NODES { 0 } else { 1024 };
        json!({"node": {"cpu": {"time": time}, "memory": {"workingSetBytes": bytes}}})
    });
    let status = json!({"addresses": [{"type": "ExternalIP", "address": "127.0.0.1"}],
        "daemonEndpoints": {"kubeletEndpoint": {"Port": address.port()}}});
    for number in 0..NODES {
        post(&cluster, "/api/v1/nodes", &json!({"metadata": {"name": format!("n{number}")}, "status": status}));
    }
    let told = Caller::with_certificate(&cluster, "admin").get("/apis/metrics.k8s.io/v1beta1/nodes").1;
    let late = told["items"].as_array().expect("a list").iter().filter(|node| node["usage"]["memory"] == "1Ki");
    assert_eq!(i64::try_from(late.count()), Ok(NODES));
}
