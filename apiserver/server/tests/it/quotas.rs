//! Quotas, asked for by many at once.

use etcd_client::AlarmAction;
use http::{Method, StatusCode};
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::judges::until;
use crate::wire::{call, post};

const QUOTAS: &str = "/api/v1/namespaces/default/resourcequotas";
const PODS: &str = "/api/v1/namespaces/default/pods";
const WRITERS: usize = 8;
const EACH: usize = 5;

/// A quota that somebody has counted: the test, for the controller.
fn bound(cluster: &Cluster, quotas: &str, hard: &Value, used: &Value) {
    let quota = json!({"metadata": {"name": "q"}, "spec": {"hard": hard}});
    assert_eq!(post(cluster, quotas, &quota).0, StatusCode::CREATED);
    let status = json!({"status": {"hard": hard, "used": used}}).to_string();
    let headers = [("content-type", "application/merge-patch+json")];
    let patched = call(cluster, Method::PATCH, &format!("{quotas}/q/status"), &headers, status.as_bytes());
    assert_eq!(patched.0, StatusCode::OK, "{}", patched.1);
}

fn used(cluster: &Cluster) -> Value {
    call(cluster, Method::GET, &format!("{QUOTAS}/q"), &[], b"").1["status"]["used"].clone()
}

fn pod(name: &str) -> Value {
    let container = json!({"name": "c", "image": "web:1", "resources": {"requests": {"cpu": "100m"}}});
    json!({"metadata": {"name": name}, "spec": {"containers": [container]}})
}

/// Each writer does this with the names of its pods, all at the same time; how often it went well.
fn at_once(act: impl Fn(&str) -> bool + Sync) -> usize {
    std::thread::scope(|scope| {
        let act = &act;
        let writers = (0..WRITERS)
            .map(|writer| scope.spawn(move || (0..EACH).filter(|number| act(&format!("p-{writer}-{number}"))).count()));
        writers.collect::<Vec<_>>().into_iter().map(|writer| writer.join().expect("a writer")).sum()
    })
}

#[test]
fn many_writers_take_exactly_what_there_is_and_give_it_back() {
    let cluster = Cluster::start();
    bound(&cluster, QUOTAS, &json!({"pods": "17", "requests.cpu": "10"}), &json!({"pods": "0", "requests.cpu": "0"}));
    // Whoever writes knows of a quota a moment after it was made.
    until("nobody counts", || {
        call(&cluster, Method::DELETE, &format!("{PODS}/first"), &[], b"");
        post(&cluster, PODS, &pod("first"));
        used(&cluster)["pods"] == "1"
    });
    let created = at_once(|name| {
        let (status, body) = post(&cluster, PODS, &pod(name));
        let is_full =
            body["message"].as_str().unwrap_or("").contains("exceeded quota: q, requested: pods=1, used: pods=17");
        assert!(status == StatusCode::CREATED || is_full, "{body}");
        status == StatusCode::CREATED
    });
    assert_eq!(created, 16);
    assert_eq!(used(&cluster), json!({"pods": "17", "requests.cpu": "1700m"}));
    let removed =
        at_once(|name| call(&cluster, Method::DELETE, &format!("{PODS}/{name}"), &[], b"").0 == StatusCode::OK);
    assert_eq!(removed, 16);
    assert_eq!(used(&cluster), json!({"pods": "1", "requests.cpu": "100m"}));
}

#[test]
fn no_quota_keeps_the_server_from_starting() {
    const SYSTEM: &str = "/api/v1/namespaces/kube-system";
    let (mut cluster, full) = (Cluster::start(), json!({"configmaps": "0"}));
    let tracking = format!("{SYSTEM}/configmaps/kube-apiserver-legacy-service-account-token-tracking");
    assert_eq!(call(&cluster, Method::DELETE, &tracking, &[], b"").0, StatusCode::OK);
    bound(&cluster, &format!("{SYSTEM}/resourcequotas"), &full, &full);
    cluster.restart();
    assert_eq!(call(&cluster, Method::GET, &tracking, &[], b"").0, StatusCode::OK);
    assert_eq!(post(&cluster, &format!("{SYSTEM}/configmaps"), &json!({"metadata": {"name": "a"}})).0, 403);
}

#[test]
fn a_quota_neither_counts_itself_twice_nor_falls_below_nothing() {
    let mut cluster = Cluster::start();
    post(&cluster, PODS, &pod("uncounted"));
    let counted = json!({"pods": "0", "resourcequotas": "1"});
    bound(&cluster, QUOTAS, &json!({"pods": "1", "resourcequotas": "5"}), &counted);
    // It knows all quotas when it starts.
    cluster.restart();
    assert_eq!(post(&cluster, QUOTAS, &json!({"metadata": {"name": "q"}})).0, StatusCode::CONFLICT);
    assert_eq!(call(&cluster, Method::DELETE, &format!("{PODS}/uncounted"), &[], b"").0, StatusCode::OK);
    assert_eq!(used(&cluster), counted);
}

#[test]
fn more_quotas_than_fit_into_a_transaction_all_count() {
    let mut cluster = Cluster::start();
    for number in 0..130 {
        let note = "x".repeat(if number < 7 { 250_000 } else { 1 });
        let status = json!({"hard": {"pods": "1"}, "used": {"pods": "0"}});
        let metadata = json!({"name": format!("q{number}"), "annotations": {"a": note}});
        post(&cluster, QUOTAS, &json!({"metadata": metadata, "spec": {"hard": status["hard"]}}));
        let (path, merge) = (format!("{QUOTAS}/q{number}/status"), [("content-type", "application/merge-patch+json")]);
        call(&cluster, Method::PATCH, &path, &merge, json!({"status": status}).to_string().as_bytes());
    }
    cluster.restart();
    let saying = |used: &str| {
        let all = call(&cluster, Method::GET, QUOTAS, &[], b"").1;
        all["items"].as_array().into_iter().flatten().filter(|quota| quota["status"]["used"]["pods"] == used).count()
    };
    assert_eq!(["a", "b"].map(|name| post(&cluster, PODS, &pod(name)).0.as_u16()), [201, 403]);
    assert_eq!(saying("1"), 130);
    assert_eq!(call(&cluster, Method::DELETE, &format!("{PODS}/a"), &[], b"").0, StatusCode::OK);
    assert_eq!(saying("0"), 130);
}

#[test]
fn a_service_gives_back_what_its_endpoints_took() {
    let mut cluster = Cluster::start();
    let [hard, none] = ["1", "0"].map(|count| json!({"services": count, "count/endpoints": count}));
    bound(&cluster, QUOTAS, &hard, &none);
    cluster.restart();
    let (services, metadata) = ("/api/v1/namespaces/default/services", json!({"name": "by-hand"}));
    post(&cluster, services, &json!({"metadata": metadata, "spec": {"ports": [{"port": 80}]}}));
    post(&cluster, "/api/v1/namespaces/default/endpoints", &json!({"metadata": metadata}));
    assert_eq!(used(&cluster), hard);
    assert_eq!(call(&cluster, Method::DELETE, &format!("{services}/by-hand"), &[], b"").0, StatusCode::OK);
    assert_eq!(used(&cluster), none);
}

/// Or nobody could make room.
#[test]
fn what_a_quota_counts_can_be_deleted_from_a_store_that_is_full() {
    let mut cluster = Cluster::start();
    bound(&cluster, QUOTAS, &json!({"pods": "1"}), &json!({"pods": "0"}));
    cluster.restart();
    assert_eq!(post(&cluster, PODS, &pod("p")).0, StatusCode::CREATED);
    cluster.lack_of_space(AlarmAction::Activate);
    let (code, answer) = call(&cluster, Method::DELETE, &format!("{PODS}/p"), &[], b"");
    assert_eq!(code, StatusCode::OK, "{answer}");
    assert_eq!(call(&cluster, Method::GET, &format!("{PODS}/p"), &[], b"").0, StatusCode::NOT_FOUND);
    assert_eq!(used(&cluster)["pods"], "1", "until it is counted anew");
}
