//! History over our own store, which tells when it is asked how far a watch is, and how much room is left.

use std::time::{Duration, Instant};

use futures::StreamExt as _;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, Patch, PatchParams, PostParams, WatchEvent, WatchParams};
use serde_json::json;

use crate::cluster::{Cluster, text};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// Returns its revision.
async fn create(maps: &Api<ConfigMap>, bytes: usize) -> i64 {
    let mut map = ConfigMap { data: Some([("text".to_owned(), "x".repeat(bytes))].into()), ..ConfigMap::default() };
    map.metadata.generate_name = Some("m-".to_owned());
    let made = maps.create(&PostParams::default(), &map).await.expect("a map");
    made.metadata.resource_version.and_then(|version| version.parse().ok()).expect("a revision")
}

/// Or his next watch begins where this one did, and by then that is compacted.
#[test]
fn a_watcher_to_whom_nothing_happens_gets_further() {
    let cluster = Cluster::new();
    cluster.up("none");
    tokio::runtime::Runtime::new().expect("a runtime").block_on(async {
        let client = cluster.client(None).await;
        let [quiet, busy] = ["default", "kube-public"].map(|namespace| Api::namespaced(client.clone(), namespace));
        let (from, mut later) = (create(&quiet, 1).await, 0);
        // More than the server keeps of a kind's changes: the watch begins in the store's history.
        for _ in 0..30 {
            later = create(&busy, 100_000).await;
        }
        let nothing = WatchParams::default().fields("metadata.name=none").timeout(12);
        let first = quiet.watch(&nothing, &from.to_string()).await.expect("a watch").boxed().next().await;
        let Some(Ok(WatchEvent::Bookmark(mark))) = first else { panic!("{first:?}") };
        let marked: i64 = mark.metadata.resource_version.parse().expect("a revision");
        assert!(marked >= later, "the bookmark says {marked}; the watch began at {from}, with the store at {later}");
    });
}

#[test]
fn history_makes_way_before_it_fills_the_store() {
    const QUOTA: usize = 64 << 20;
    const BYTES: usize = 32 << 10;
    let cluster = Cluster::new();
    let mut up = cluster.up_command();
    up.args(["--runtime", "none", "--store-members", "1", "--detach"]);
    let output = up.env("ETCD_QUOTA_BACKEND_BYTES", QUOTA.to_string()).output().expect("keelson");
    assert!(output.status.success(), "{}", text(&output));
    cluster.ok(&["create", "configmap", "busy", &format!("--from-literal=text={}", "x".repeat(BYTES))]);
    tokio::runtime::Runtime::new().expect("a runtime").block_on(async {
        let maps = Api::<ConfigMap>::default_namespaced(cluster.client(None).await);
        for count in 0..2 * QUOTA / BYTES {
            let patch = Patch::Merge(json!({"data": {"count": count.to_string()}}));
            let patched = maps.patch("busy", &PatchParams::default(), &patch).await;
            patched.unwrap_or_else(|error| panic!("write {count}: {error}"));
        }
    });
    assert_eq!(cluster.etcdctl(&["alarm", "list"]), "");
}

#[test]
fn watches_history_and_events_last_as_long_as_kubernetes_flags_say() {
    let cluster = Cluster::new();
    let flags = ["min-request-timeout=2", "etcd-compaction-interval=1s", "event-ttl=1s"];
    let flags = flags.map(|flag| format!("--server-arg={flag}"));
    cluster.up_with("none", &flags.each_ref().map(String::as_str));
    let made = cluster.ok(&["create", "configmap", "early", "-o=jsonpath={.metadata.resourceVersion}"]);
    let event = json!({"metadata": {"name": "brief"}, "involvedObject": {"namespace": "default"}});
    cluster.feed(&["create", "--raw=/api/v1/namespaces/default/events", "-f", "-"], &event.to_string());

    let begun = Instant::now();
    assert!(cluster.ok(&["get", &format!("--raw={MAPS}?watch=true")]).contains("early"));
    assert!(begun.elapsed() >= Duration::from_secs(2));
    cluster.until(&["get", "event", "brief"], |said| said.contains("NotFound"));
    let then = format!("--raw={MAPS}?resourceVersion={made}&resourceVersionMatch=Exact");
    cluster.until(&["get", &then], |said| said.contains("Expired"));

    // The 400 reads and 200 writes at once that no flag has changed, times this level's 100 shares of 245.
    let seats = r#"apiserver_flowcontrol_nominal_limit_seats{priority_level="workload-low"} 245"#;
    assert!(cluster.ok(&["get", "--raw=/metrics"]).lines().any(|line| line == seats));
}
