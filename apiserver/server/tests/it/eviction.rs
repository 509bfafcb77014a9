//! Pods that go because somebody drains their node, and budgets that hold them.

use std::sync::atomic::{AtomicBool, Ordering};

use http::{Method, StatusCode};
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::kubectl::Kubectl;
use crate::programs::kubectls;
use crate::wire::{call, post};

pub(crate) const BUDGETS: &str = "/apis/policy/v1/namespaces/default/poddisruptionbudgets";

fn patch(cluster: &Cluster, path: &str, patch: &Value) {
    let headers = [("content-type", "application/merge-patch+json")];
    let (status, body) = call(cluster, Method::PATCH, path, &headers, patch.to_string().as_bytes());
    assert_eq!(status, StatusCode::OK, "{body}");
}

pub(crate) fn run(cluster: &Cluster, name: &str) {
    let pod = json!({"metadata": {"name": name, "labels": {"app": "web"}},
        "spec": {"nodeName": "n1", "containers": [{"name": "c", "image": "web:1"}]}});
    assert_eq!(post(cluster, "/api/v1/namespaces/default/pods", &pod).0, StatusCode::CREATED);
    let status = json!({"status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}});
    patch(cluster, &format!("/api/v1/namespaces/default/pods/{name}/status"), &status);
}

/// Who counts for the disruption controller is the test here.
pub(crate) fn allow(cluster: &Cluster, disruptions: i64) {
    let status =
        json!({"observedGeneration": 1, "disruptionsAllowed": disruptions, "currentHealthy": 2, "desiredHealthy": 2});
    patch(cluster, &format!("{BUDGETS}/web/status"), &json!({"status": status}));
}

#[test]
fn a_node_is_drained_as_far_as_budgets_allow() {
    let cluster = Cluster::start();
    assert_eq!(post(&cluster, "/api/v1/nodes", &json!({"metadata": {"name": "n1"}})).0, StatusCode::CREATED);
    let budget =
        json!({"metadata": {"name": "web"}, "spec": {"minAvailable": 2, "selector": {"matchLabels": {"app": "web"}}}});
    assert_eq!(post(&cluster, BUDGETS, &budget).0, StatusCode::CREATED);
    let drain = "drain n1 --force --grace-period=0 --timeout=2s";
    let programs = kubectls();
    for program in programs.iter().cloned() {
        let kubectl = Kubectl { program, cluster: &cluster };
        run(&cluster, "a");
        run(&cluster, "b");
        allow(&cluster, 2);
        kubectl.ok(drain);
        assert_eq!(kubectl.ok("get pods -o name"), "");
        kubectl.ok("uncordon n1");
    }
    let kubectl = Kubectl { program: programs[0].clone(), cluster: &cluster };
    run(&cluster, "a");
    run(&cluster, "b");
    allow(&cluster, 1);
    let said = kubectl.fails(drain, "");
    assert!(said.contains("Cannot evict pod as it would violate the pod's disruption budget."), "{said}");
    let left = kubectl.ok("get pods -o jsonpath={.items[*].metadata.name}");
    assert!(left == "a" || left == "b", "{left:?} is left");
}

#[test]
fn a_pod_that_no_budget_is_about_is_evicted_however_often_it_changes() {
    let (cluster, pods) = (Cluster::start(), "/api/v1/namespaces/default/pods");
    for name in (0..12).map(|number| format!("p{number}")) {
        run(&cluster, &name);
        let is_over = AtomicBool::new(false);
        let report = |writer: usize| {
            for turn in (0..10_000).take_while(|_| !is_over.load(Ordering::Relaxed)) {
                let status = json!({"status": {"message": format!("{writer} {turn}")}});
                patch(&cluster, &format!("{pods}/{name}/status"), &status);
            }
        };
        let (status, answer) = std::thread::scope(|scope| {
            for writer in 0..3 {
                scope.spawn(move || report(writer));
            }
            let eviction = json!({"kind": "Eviction", "apiVersion": "policy/v1", "metadata": {"name": name}});
            let answered = post(&cluster, &format!("{pods}/{name}/eviction"), &eviction);
            is_over.store(true, Ordering::Relaxed);
            answered
        });
        assert_eq!(status, StatusCode::CREATED, "{answer}");
    }
}

#[test]
fn an_eviction_is_refused_with_what_the_budget_needs() {
    let cluster = Cluster::start();
    run(&cluster, "a");
    let path = "/api/v1/namespaces/default/pods/a/eviction";
    let eviction = |name: &str| json!({"kind": "Eviction", "apiVersion": "policy/v1", "metadata": {"name": name}});
    assert_eq!(post(&cluster, path, &eviction("b")).0, StatusCode::BAD_REQUEST);
    let budget =
        json!({"metadata": {"name": "web"}, "spec": {"minAvailable": 2, "selector": {"matchLabels": {"app": "web"}}}});
    assert_eq!(post(&cluster, BUDGETS, &budget).0, StatusCode::CREATED);
    let (status, refused) = post(&cluster, path, &eviction("a"));
    assert_eq!(status, StatusCode::TOO_MANY_REQUESTS, "nobody has counted yet");
    assert_eq!(refused["details"]["retryAfterSeconds"], 10);
    allow(&cluster, 0);
    let (_, refused) = post(&cluster, path, &eviction("a"));
    let why = "The disruption budget web needs 2 healthy pods and has 2 currently";
    assert_eq!(refused["details"], json!({"causes": [{"reason": "DisruptionBudget", "message": why}]}));
    allow(&cluster, 1);
    let mut tried = eviction("a");
    tried["deleteOptions"] = json!({"dryRun": ["All"]});
    assert_eq!(post(&cluster, path, &tried).0, StatusCode::CREATED);
    let (_, pod) = call(&cluster, Method::GET, "/api/v1/namespaces/default/pods/a", &[], b"");
    assert!(pod["metadata"]["deletionTimestamp"].is_null(), "it was only tried");
    let (status, done) = post(&cluster, path, &eviction("a"));
    assert_eq!((status, &done["status"]), (StatusCode::CREATED, &json!("Success")), "{done}");
    let (_, pod) = call(&cluster, Method::GET, "/api/v1/namespaces/default/pods/a", &[], b"");
    assert!(pod["metadata"]["deletionTimestamp"].is_string(), "its node ends it");
    let conditions = pod["status"]["conditions"].as_array().expect("conditions");
    assert!(conditions.iter().any(|condition| condition["reason"] == "EvictionByEvictionAPI"), "{pod}");
    let (_, budget) = call(&cluster, Method::GET, &format!("{BUDGETS}/web"), &[], b"");
    assert_eq!(budget["status"]["disruptionsAllowed"], 0);
    assert!(budget["status"]["disruptedPods"]["a"].is_string(), "{budget}");
}
