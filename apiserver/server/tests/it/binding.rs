//! Pods that are given their nodes, alone and together.

use http::{Method, StatusCode};
use serde_json::{Value, json};

use crate::access::{Caller, grant, rule};
use crate::cluster::Cluster;
use crate::judges::until;
use crate::wire::{call, post};

const PODS: &str = "/api/v1/namespaces/default/pods";
const BINDINGS: &str = "/api/v1/namespaces/default/bindings";

fn binding(pod: &str, known: Value) -> Value {
    json!({"apiVersion": "v1", "kind": "Binding", "metadata": {"name": pod},
        "target": {"kind": "Node", "name": "a", "resourceVersion": known}})
}

fn node_of(cluster: &Cluster, pod: &str) -> Value {
    call(cluster, Method::GET, &format!("{PODS}/{pod}"), &[], b"").1["spec"]["nodeName"].clone()
}

#[test]
fn many_bindings_are_carried_out_together_and_answered_each() {
    let cluster = Cluster::start();
    for name in ["one", "two", "three"] {
        let pod = json!({"metadata": {"name": name}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
        assert_eq!(post(&cluster, PODS, &pod).0, StatusCode::CREATED);
    }
    // As kube-apiserver takes it.
    assert_eq!(post(&cluster, BINDINGS, &binding("one", json!(null))).0, StatusCode::CREATED);
    assert_eq!(node_of(&cluster, "one"), "a");

    let elsewhere = json!({"metadata": {"name": "three", "namespace": "other"}, "target": {"name": "a"}});
    let items = [
        binding("two", json!(null)),
        binding("none", json!(null)),
        // Of the time before the node had a pod.
        binding("three", json!("1")),
        binding("one", json!(null)),
        elsewhere,
        json!({"metadata": "nonsense"}),
        json!({"kind": "Harmless", "metadata": {"name": "three"}, "target": {"name": "a"}}),
    ];
    let (status, answer) = post(&cluster, BINDINGS, &json!({"kind": "List", "apiVersion": "v1", "items": items}));
    assert_eq!(status, StatusCode::OK, "{answer}");
    let codes: Vec<&Value> = answer["items"].as_array().expect("a list").iter().map(|item| &item["code"]).collect();
    assert_eq!(codes, [201, 404, 409, 409, 400, 400, 400], "{answer}");
    assert_eq!(answer["items"][2]["details"]["causes"][0]["reason"], "NodeLoadChanged");
    assert_eq!((node_of(&cluster, "two"), node_of(&cluster, "three")), (json!("a"), json!(null)));

    assert_eq!(post(&cluster, &format!("{BINDINGS}/another"), &binding("three", json!(null))).0, 404);
    let many = vec![binding("three", json!(null)); 257];
    let (status, _) = post(&cluster, BINDINGS, &json!({"kind": "List", "apiVersion": "v1", "items": many}));
    assert_eq!(status, StatusCode::PAYLOAD_TOO_LARGE);
    let (status, _) = post(&cluster, "/api/v1/bindings", &binding("three", json!(null)));
    assert_eq!(status, StatusCode::NOT_FOUND);
}

#[test]
fn a_list_takes_the_right_that_it_is_judged_as() {
    let (cluster, alice) = (Cluster::start(), json!({"kind": "User", "name": "alice"}));
    let list = json!({"kind": "List", "apiVersion": "v1", "items": []});
    for (name, resource, code) in [("old", "bindings", 403), ("new", "pods/binding", 200)] {
        grant(&cluster, name, alice.clone(), &[rule("create", "", resource, &[])]);
        assert_eq!(Caller::with_token(&cluster, "s3cret").post(BINDINGS, &list).0, code);
    }
}

#[test]
fn owners_are_kept_through_a_binding_and_noted_by_a_status_that_annotates() {
    let cluster = Cluster::start();
    let spec = json!({"containers": [{"name": "c", "image": "i"}], "schedulingGates": [{"name": "wait"}]});
    post(&cluster, &format!("{PODS}?fieldManager=maker"), &json!({"metadata": {"name": "one"}, "spec": spec}));
    let patch = |path: &str, body: Value| {
        let merge = [("content-type", "application/merge-patch+json")];
        call(&cluster, Method::PATCH, &format!("{PODS}/one{path}"), &merge, body.to_string().as_bytes()).1
    };
    assert_eq!(post(&cluster, BINDINGS, &binding("one", json!(null))).0, StatusCode::CONFLICT, "it is gated");
    let free = patch("", json!({"spec": {"schedulingGates": null}}));
    assert_eq!(post(&cluster, BINDINGS, &binding("one", json!(null))).0, StatusCode::CREATED);
    let bound = patch("", json!({}));
    assert_eq!(bound["metadata"]["managedFields"], free["metadata"]["managedFields"]);
    assert_eq!(bound["metadata"]["managedFields"][0]["manager"], "maker");

    // As Calico notes a pod's address.
    let body = json!({"metadata": {"annotations": {"address": "10.0.0.1"}}, "spec": {"activeDeadlineSeconds": 1}});
    let annotated = patch("/status?fieldManager=network", body);
    assert_eq!(annotated["metadata"]["annotations"], json!({"address": "10.0.0.1"}));
    assert_eq!(annotated["spec"], bound["spec"]);
    let owned = json!({"f:metadata": {"f:annotations": {".": {}, "f:address": {}}}});
    assert_eq!(annotated["metadata"]["managedFields"][1]["fieldsV1"], owned);
}

#[test]
fn a_bound_pod_says_in_which_zone_it_is() {
    let cluster = Cluster::start();
    let zone = "topology.kubernetes.io/zone";
    let node = json!({"metadata": {"name": "a", "labels": {zone: "north", "disk": "ssd"}}});
    assert_eq!(post(&cluster, "/api/v1/nodes", &node).0, StatusCode::CREATED);
    let pod = |name: &str, node: Value| {
        json!({"metadata": {"name": name, "labels": {"app": "web"}},
            "spec": {"nodeName": node, "containers": [{"name": "c", "image": "i"}]}})
    };
    assert_eq!(post(&cluster, PODS, &pod("one", json!(null))).0, StatusCode::CREATED);
    let labels =
        |name: &str| call(&cluster, Method::GET, &format!("{PODS}/{name}"), &[], b"").1["metadata"]["labels"].clone();
    assert_eq!(labels("one"), json!({"app": "web"}));
    // The apiserver learns of the node as others do: by its watch.
    let there = || {
        post(&cluster, &format!("{PODS}?dryRun=All"), &pod("probe", json!("a"))).1["metadata"]["labels"][zone]
            == "north"
    };
    until("the node is known", there);
    assert_eq!(post(&cluster, BINDINGS, &binding("one", json!(null))).0, StatusCode::CREATED);
    assert_eq!(labels("one"), json!({"app": "web", zone: "north"}));
}
