//! History over our own store, which tells when it is asked how far a watch is, and how much room is left.

use futures::StreamExt as _;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, Patch, PatchParams, PostParams, WatchEvent, WatchParams};
use serde_json::json;

use crate::cluster::{Cluster, text};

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
