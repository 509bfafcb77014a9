//! What kube-apiserver is often told otherwise than Keelson's own clusters are, and a store that it has left.

use apiserver_server::{StartError, start};
use etcd_client::{DeleteOptions, GetOptions};
use tokio_util::sync::CancellationToken;

use crate::cluster::Cluster;

/// Its nodes would find no pods here, and end all that they run.
#[test]
fn no_empty_cluster_is_begun_beside_kube_apiservers() {
    let mut cluster = Cluster::start();
    let mut store = cluster.runtime.block_on(etcd_client::Client::connect([&cluster.store], None)).expect("etcd");
    cluster.runtime.block_on(store.put("/registry/namespaces/kube-system", "k8s\0", None)).expect("put");
    // One that is there already goes on.
    cluster.restart();
    cluster.end();
    cluster.runtime.block_on(async {
        store.delete("/registry/core/", Some(DeleteOptions::new().with_prefix())).await.expect("deleted");
        let refusal = start(cluster.config.clone(), CancellationToken::new()).await.err();
        assert!(matches!(refusal, Some(StartError::Foreign)), "{refusal:?}");
        let written = store.get("/registry/core/", Some(GetOptions::new().with_prefix())).await.expect("read");
        assert_eq!(written.count(), 0);
    });
}
