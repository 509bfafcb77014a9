//! Deletions of several steps: pods that go at once are marked by one write and removed by the next, and a Service takes its Endpoints.

use apiserver_core::{storage_form, stored};
use etcd_client::{AlarmAction, Client};
use http::{Method, StatusCode};
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::judges::until;
use crate::wire::{call, post};

const PODS: &str = "/api/v1/namespaces/default/pods";
const LONG_AGO: &str = "1970-01-01T00:00:30Z";

fn pod(name: &str) -> Value {
    json!({"metadata": {"name": name}, "spec": {"nodeName": "n", "containers": [{"name": "c", "image": "web:1"}]}})
}

/// Puts a pod into the store that a server has marked long ago.
fn marked(cluster: &Cluster, name: &str, grace: i64) -> String {
    let mut pod = post(cluster, &format!("{PODS}?dryRun=All"), &pod(name)).1;
    pod["metadata"]["deletionTimestamp"] = LONG_AGO.into();
    pod["metadata"]["deletionGracePeriodSeconds"] = grace.into();
    let key = storage_form::key(api::resources::find("", "v1", "pods").expect("a resource"), "default", name);
    cluster.runtime.block_on(async {
        let mut store = Client::connect([&cluster.store], None).await.expect("etcd");
        store.put(key, stored::encode(&pod, "v1", "Pod", None).to_vec(), None).await.expect("an answer");
    });
    format!("{PODS}/{name}")
}

fn merge(cluster: &Cluster, path: &str, patch: &Value) -> StatusCode {
    let headers = [("content-type", "application/merge-patch+json")];
    call(cluster, Method::PATCH, path, &headers, patch.to_string().as_bytes()).0
}

fn is_there(cluster: &Cluster, path: &str) -> bool {
    call(cluster, Method::GET, path, &[], b"").0 == StatusCode::OK
}

#[test]
fn between_the_two_writes_nobody_can_keep_a_pod_and_anybody_removes_it() {
    let cluster = Cluster::start();
    for part in ["", "/status"] {
        let path = marked(&cluster, "p", 0);
        let write = |metadata: Value| merge(&cluster, &format!("{path}{part}"), &json!({"metadata": metadata}));
        assert_eq!(write(json!({"finalizers": ["a.io/a"]})), StatusCode::UNPROCESSABLE_ENTITY, "{part}");
        assert_eq!(write(json!({"labels": {"a": "b"}})), StatusCode::OK, "{part}");
        assert!(!is_there(&cluster, &path), "{part}");
    }
    let path = marked(&cluster, "p", 0);
    assert_eq!(call(&cluster, Method::DELETE, &path, &[], b"").1["metadata"]["deletionTimestamp"], LONG_AGO);
    assert!(!is_there(&cluster, &path));
}

/// Q1, though the mark makes the pod overdue no more.
#[test]
fn an_overdue_pod_goes_now_and_is_not_given_back_twice() {
    const QUOTAS: &str = "/api/v1/namespaces/default/resourcequotas";
    let (cluster, hard) = (Cluster::start(), json!({"pods": "9"}));
    let path = marked(&cluster, "overdue", 30);
    let metadata = json!({"name": "q", "annotations": {api::usage::WRITTEN_OFF: "60"}});
    assert_eq!(post(&cluster, QUOTAS, &json!({"metadata": metadata, "spec": {"hard": hard}})).0, StatusCode::CREATED);
    merge(&cluster, &format!("{QUOTAS}/q/status"), &json!({"status": {"hard": hard, "used": {"pods": "0"}}}));
    let used = || call(&cluster, Method::GET, &format!("{QUOTAS}/q"), &[], b"").1["status"]["used"]["pods"].clone();
    until("nobody counts", || {
        call(&cluster, Method::DELETE, &format!("{PODS}/other?gracePeriodSeconds=0"), &[], b"");
        post(&cluster, PODS, &pod("other"));
        used() == "1"
    });
    let gone = call(&cluster, Method::DELETE, &format!("{path}?gracePeriodSeconds=0"), &[], b"").1;
    assert!(gone["metadata"]["deletionTimestamp"].as_str() > Some("2000"), "{gone}");
    assert_eq!(used(), "1");
}

/// Or nobody could make room.
#[test]
fn a_pod_goes_unmarked_from_a_store_that_is_full() {
    let cluster = Cluster::start();
    assert_eq!(post(&cluster, PODS, &pod("p")).0, StatusCode::CREATED);
    cluster.lack_of_space(AlarmAction::Activate);
    let (code, answer) = call(&cluster, Method::DELETE, &format!("{PODS}/p?gracePeriodSeconds=0"), &[], b"");
    assert_eq!(code, StatusCode::OK, "{answer}");
    assert!(!is_there(&cluster, &format!("{PODS}/p")));
}

/// Or nobody could make room, nor get rid of such a Service.
#[test]
fn a_service_goes_though_its_endpoints_can_be_neither_marked_nor_read() {
    let (cluster, path) = (Cluster::start(), |rest: &str| format!("/api/v1/namespaces/default/{rest}"));
    for name in ["kept", "damaged"] {
        let service = json!({"metadata": {"name": name}, "spec": {"ports": [{"port": 80}]}});
        assert_eq!(post(&cluster, &path("services"), &service).0, StatusCode::CREATED);
    }
    let kept = post(&cluster, &path("endpoints"), &json!({"metadata": {"name": "kept", "finalizers": ["a.io/a"]}})).1;
    cluster.runtime.block_on(async {
        let mut store = Client::connect([&cluster.store], None).await.expect("etcd");
        store.put("/registry/core/endpoints/default/damaged", "{", None).await.expect("an answer");
    });
    cluster.lack_of_space(AlarmAction::Activate);
    for service in ["services/kept", "services/damaged"].map(path) {
        let (code, answer) = call(&cluster, Method::DELETE, &service, &[], b"");
        assert_eq!(code, StatusCode::OK, "{answer}");
        assert!(!is_there(&cluster, &service));
    }
    assert_eq!(call(&cluster, Method::GET, &path("endpoints/kept"), &[], b"").1, kept);
}
