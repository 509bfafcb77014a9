use std::convert::Infallible;

use controllers_core::queue::Workload;
use kube::client::Body;
use serde_json::{Value, json};
use tokio_util::task::TaskTracker;

use super::*;
use crate::elect::Reign;
use crate::informers::{self, Informers};

/// The objects of a resource that one application has; it has a node to itself, and shares its namespace with all.
fn application(resource: &str, name: &str) -> Vec<Value> {
    let labels = json!({"app": name, "kubernetes.io/service-name": name});
    let object = |own: String, owner: Option<&str>, spec: Value| {
        let owners =
            owner.map(|kind| json!([{"apiVersion": "", "kind": kind, "name": name, "uid": name, "controller": true}]));
        let namespace = (!matches!(resource, "nodes" | "persistentvolumes" | "volumeattachments")).then_some("a");
        let metadata =
            json!({"namespace": namespace, "name": own, "uid": own, "labels": labels, "ownerReferences": owners});
        json!({"metadata": metadata, "spec": spec})
    };
    let one = |owner, spec| vec![object(name.to_owned(), owner, spec)];
    let workload =
        json!({"selector": {"matchLabels": labels}, "volumeClaimTemplates": [{"metadata": {"name": "data"}}]});
    match resource {
        "deployments" | "statefulsets" | "poddisruptionbudgets" => one(None, workload),
        "replicasets" => one(Some("Deployment"), workload),
        "jobs" => one(Some("CronJob"), workload),
        "cronjobs" => one(None, json!({"schedule": "@daily"})),
        "controllerrevisions" => one(Some("StatefulSet"), json!({})),
        "replicationcontrollers" => one(None, json!({"selector": labels})),
        "daemonsets" => one(None, workload),
        "services" if name == "app0" => {
            vec![
                object(name.to_owned(), None, json!({"selector": labels})),
                object("lb".to_owned(), None, json!({"type": "LoadBalancer", "ports": [{"port": 80}]})),
            ]
        }
        "services" => one(None, json!({"selector": labels})),
        "nodes" | "endpointslices" | "persistentvolumes" => one(None, json!({})),
        "volumeattachments" => one(None, json!({"nodeName": name})),
        "persistentvolumeclaims" => vec![object(format!("data-{name}-0"), None, json!({"volumeName": name}))],
        "pods" => {
            let spec = json!({"nodeName": name, "volumes": [{"persistentVolumeClaim": {"claimName": format!("data-{name}-0")}}]});
            ["ReplicaSet", "StatefulSet", "Job", "ReplicationController", "DaemonSet"]
                .map(|kind| object(format!("{name}-{kind}"), Some(kind), spec.clone()))
                .into_iter()
                .chain((0..10).map(|number| object(format!("{name}-bare{number}"), None, json!({}))))
                .collect()
        }
        _ => Vec::new(),
    }
}

/// Over an API in which nothing ever happens, and that has these objects of each resource.
async fn owner(objects: impl Fn(&str) -> Vec<Value> + Copy + Send + 'static) -> Owner {
    let api = tower::service_fn(move |request: http::Request<Body>| async move {
        if request.method() != http::Method::GET || request.uri().query().is_some_and(|query| query.contains("watch")) {
            std::future::pending::<()>().await;
        }
        let resource = request.uri().path().rsplit('/').next().unwrap_or_default();
        let list = json!({"metadata": {"resourceVersion": "1"}, "items": objects(resource)});
        Ok::<_, Infallible>(http::Response::new(Body::from(list.to_string().into_bytes())))
    });
    let (client, (told, _inbox)) = (kube::Client::new(api, "a"), mpsc::channel(crate::INBOX_MAX));
    let informers =
        Informers { client: client.clone(), told, shutdown: CancellationToken::new(), unlisted: TaskTracker::new() };
    let caches = informers::start(&informers);
    informers.unlisted.close();
    tokio::time::timeout(Duration::from_secs(60), informers.unlisted.wait()).await.expect("all lists can be read");
    let writer = Writer { client, reign: Reign::without_end(), kinds: Default::default(), subject: None };
    Owner::new(writer, Config { balanced_by_nodes: Some(Vec::new()), ..Config::default() }, caches)
}

/// How many objects each controller is shown for the first of so many applications.
async fn costs(applications: usize) -> Vec<(Key, usize)> {
    let all =
        move |resource: &str| (0..applications).flat_map(|at| application(resource, &format!("app{at}"))).collect();
    let mut owner = owner(all).await;
    let own = [Key::Deployment, Key::ReplicaSet, Key::Service, Key::Budget].map(|key| key("a".into(), "app0".into()));
    let workloads =
        [Workload::StatefulSet, Workload::Job, Workload::CronJob, Workload::ReplicationController, Workload::DaemonSet];
    let workloads = workloads.map(|kind| Key::Workload(kind, "a".into(), "app0".into()));
    let keys = own
        .into_iter()
        .chain(workloads)
        .chain([Key::Node("app0".into()), Key::Claim("a".into(), "data-app0-0".into())])
        .chain([Key::Service("a".into(), "lb".into()), Key::Port(80)]);
    keys.map(|key| (key.clone(), owner.begin(key, &mut JoinSet::new()))).collect()
}

/// O5.
#[tokio::test]
async fn a_look_costs_the_same_however_large_the_cluster() {
    let few = costs(2).await;
    assert!(few.iter().all(|(_, shown)| *shown > 0), "{few:?}");
    // Every node is their own.
    let has_nodes = |key: &Key| match key {
        Key::Service(_, name) => name == "lb",
        other => matches!(other, Key::Workload(Workload::DaemonSet, ..)),
    };
    let expected = few.into_iter().map(|(key, shown)| (key.clone(), shown + if has_nodes(&key) { 498 } else { 0 }));
    assert_eq!(costs(500).await, expected.collect::<Vec<_>>());
}

/// O6. No API takes fewer than no replicas, and the controller doesn't reckon with them.
#[tokio::test]
async fn a_key_whose_controller_panics_backs_off() {
    let mut owner = owner(|resource| match resource {
        "deployments" => vec![json!({"metadata": {"namespace": "a", "name": "d"}, "spec": {"replicas": -1}})],
        _ => Vec::new(),
    })
    .await;
    let (key, mut working) = (Key::Deployment("a".into(), "d".into()), JoinSet::new());
    owner.queue.add(key.clone(), 0);
    let taken = owner.queue.take(0, Workers::Shared).expect("it is due");
    owner.begin(taken, &mut working);
    assert!(working.is_empty());
    assert_eq!([0, u64::MAX / 2].map(|now| owner.queue.take(now, Workers::Shared)), [None, Some(key)]);
}

#[tokio::test]
async fn an_object_that_cannot_be_read_hides_no_other() {
    let pod =
        |name: &str, start: &str| json!({"metadata": {"namespace": "a", "name": name}, "status": {"startTime": start}});
    let owner = owner(move |resource| match resource {
        "pods" => vec![pod("never", "9999-12-31T23:59:59Z"), pod("now", "2026-01-01T00:00:00Z")],
        _ => Vec::new(),
    })
    .await;
    assert_eq!(["never", "now"].map(|name| owner.caches.pods.get("a", name).is_some()), [false, true]);
}
