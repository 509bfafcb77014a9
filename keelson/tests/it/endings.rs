//! How pods end: by force, while they drain, behind their sidecars.

use serde_json::json;

use crate::containers::{Machine, cluster_with_image};
use crate::limits::{run, shows};

#[test]
fn a_pod_that_is_deleted_by_force_has_no_grace_left() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    for name in ["at-once", "later"] {
        run(&cluster, name, json!({"terminationGracePeriodSeconds": 1000}), "exec sleep 9999", json!({}));
        shows(&cluster, name, "{.status.phase}", "Running");
    }
    cluster.ok(&["delete", "pod", "later", "--wait=false"]);
    cluster.until(&["get", "events"], |events| events.contains("Killing"));
    cluster.ok(&["delete", "pods", "--all", "--force"]);
    cluster.until(&["get", "pods"], |_| cluster.ctr(&["containers", "list", "--quiet"]).is_empty());
}
