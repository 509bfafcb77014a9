//! Schedulers over the API: every pod gets a node, and no node more than it has.

use std::collections::BTreeMap;
use std::time::Duration;

use http::{Method, StatusCode};
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::Api;
use kube::api::{ListParams, PostParams};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use crate::cluster::Cluster;
use crate::judges::within;
use crate::wire::{call, post};

const NODES: [&str; 3] = ["a", "b", "c"];
/// Pods that a node has room for.
const ROOM: usize = 8;

/// Two of the same name decide for the same pods at the same time, and all nodes are full in the end.
#[test]
fn two_schedulers_fill_nodes_and_overcommit_none() {
    let cluster = Cluster::start();
    let shutdown = CancellationToken::new();
    let run = |_| {
        let config = scheduler_server::Config::default();
        let run =
            scheduler_server::run(cluster.client(), config, scheduler_server::Metrics::default(), shutdown.clone());
        cluster.runtime.spawn(run)
    };
    let schedulers: Vec<_> = (0..2).map(run).collect();
    let pods: Api<Pod> = Api::namespaced(cluster.client(), "default");
    cluster.runtime.block_on(async {
        let nodes: Api<Node> = Api::all(cluster.client());
        for name in NODES {
            let allocatable = json!({"cpu": ROOM.to_string(), "memory": "8Gi", "pods": "110"});
            let node = json!({"metadata": {"name": name}, "status": {"allocatable": allocatable}});
            let node: Node = serde_json::from_value(node).expect("a node");
            nodes.create(&PostParams::default(), &node).await.expect("created");
        }
        for number in 0..NODES.len() * ROOM {
            let container = json!({"name": "c", "image": "i", "resources": {"requests": {"cpu": "1"}}});
            let pod = json!({"metadata": {"name": format!("p{number}")}, "spec": {"containers": [container]}});
            let pod: Pod = serde_json::from_value(pod).expect("a pod");
            pods.create(&PostParams::default(), &pod).await.expect("created");
        }
    });
    within(Duration::from_secs(60), || {
        let mut loads: BTreeMap<String, usize> = BTreeMap::new();
        for pod in cluster.runtime.block_on(pods.list(&ListParams::default())).expect("a list") {
            if let Some(node) = pod.spec.and_then(|spec| spec.node_name) {
                *loads.entry(node).or_default() += 1;
            }
        }
        assert!(loads.values().all(|load| *load <= ROOM), "{loads:?}");
        if loads.values().sum::<usize>() == NODES.len() * ROOM { Ok(()) } else { Err(format!("{loads:?}")) }
    });
    shutdown.cancel();
    for scheduler in schedulers {
        cluster.runtime.block_on(scheduler).expect("no panic").expect("it ran");
    }
}

/// A claim gets the one device that is what it asks for, and its pod the node that has it.
#[test]
fn a_pod_gets_the_device_that_it_claims() {
    let cluster = Cluster::start();
    let shutdown = CancellationToken::new();
    let config = scheduler_server::Config::default();
    let run = scheduler_server::run(cluster.client(), config, scheduler_server::Metrics::default(), shutdown.clone());
    let scheduler = cluster.runtime.spawn(run);
    let make = |path: &str, object: Value| {
        let (status, made) = post(&cluster, path, &object);
        assert_eq!(status, StatusCode::CREATED, "{made}");
    };
    let resources = "/apis/resource.k8s.io/v1";
    for name in NODES {
        let allocatable = json!({"cpu": "8", "memory": "8Gi", "pods": "110"});
        make("/api/v1/nodes", json!({"metadata": {"name": name}, "status": {"allocatable": allocatable}}));
        let device = |model: &str| json!({"name": model, "attributes": {"model": {"string": model}}});
        let devices = if name == "b" { vec![device("small"), device("large")] } else { vec![device("small")] };
        let pool = json!({"name": name, "generation": 1, "resourceSliceCount": 1});
        let spec = json!({"driver": "gpu.example.com", "nodeName": name, "pool": pool, "devices": devices});
        make(&format!("{resources}/resourceslices"), json!({"metadata": {"name": name}, "spec": spec}));
    }
    let selector = json!({"cel": {"expression": "device.attributes['gpu.example.com'].model == 'large'"}});
    make(
        &format!("{resources}/deviceclasses"),
        json!({"metadata": {"name": "large"}, "spec": {"selectors": [selector]}}),
    );
    let request = json!({"name": "gpu", "exactly": {"deviceClassName": "large"}});
    let claims = format!("{resources}/namespaces/default/resourceclaims");
    make(&claims, json!({"metadata": {"name": "mine"}, "spec": {"devices": {"requests": [request]}}}));
    let pods = "/api/v1/namespaces/default/pods";
    let containers = json!([{"name": "c", "image": "i", "resources": {"claims": [{"name": "g"}]}}]);
    let spec = json!({"containers": containers, "resourceClaims": [{"name": "g", "resourceClaimName": "mine"}]});
    make(pods, json!({"metadata": {"name": "p"}, "spec": spec}));
    let node = within(Duration::from_secs(30), || {
        let (_, pod) = call(&cluster, Method::GET, &format!("{pods}/p"), &[], b"");
        pod["spec"]["nodeName"].as_str().map(str::to_owned).ok_or(pod)
    });
    assert_eq!(node, "b");
    let (_, claim) = call(&cluster, Method::GET, &format!("{claims}/mine"), &[], b"");
    let status = &claim["status"];
    assert_eq!(status["allocation"]["devices"]["results"][0]["device"], "large", "{claim}");
    assert_eq!(status["reservedFor"][0]["name"], "p");
    assert_eq!(claim["metadata"]["finalizers"][0], "resource.kubernetes.io/delete-protection");
    shutdown.cancel();
    cluster.runtime.block_on(scheduler).expect("no panic").expect("it ran");
}
