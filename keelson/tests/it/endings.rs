//! How pods end: by force, while they drain, behind their sidecars.

use serde_json::json;

use crate::containers::{Machine, cluster_with_image};
use crate::limits::{REST, run, shows};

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

#[test]
fn a_sidecar_hears_of_the_end_while_its_pod_drains_and_is_ready_no_more() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    let (shared, mounts) = (cluster.dir.path().join("shared"), json!([{"name": "v", "mountPath": "/v"}]));
    let sidecar = json!({"name": "mesh", "image": "keelson.local/demo:1", "restartPolicy": "Always", "volumeMounts": mounts,
        "command": ["sh", "-c", "trap 'echo mesh >> /v/order; exit' TERM; sleep 9999 & wait"],
        "lifecycle": {"preStop": {"exec": {"command": ["sh", "-c", "echo hook >> /v/order"]}}}});
    let volumes = json!([{"name": "v", "hostPath": {"path": shared}}]);
    let spec = json!({"terminationGracePeriodSeconds": 100, "initContainers": [sidecar], "volumes": volumes});
    let probe =
        json!({"exec": {"command": ["sh", "-c", "! test -e /v/order"]}, "periodSeconds": 1, "failureThreshold": 1});
    let drain = "until test -e /v/drained; do sleep 0.1; done; echo main >> /v/order";
    run(&cluster, "web", spec, drain, json!({"volumeMounts": mounts, "readinessProbe": probe}));
    let ready = "{.status.conditions[?(@.type=='Ready')].status}";
    shows(&cluster, "web", ready, "True");
    cluster.ok(&["delete", "pod", "web", "--wait=false"]);
    shows(&cluster, "web", ready, "False");
    std::fs::write(shared.join("drained"), "").expect("written");
    cluster.until(&["get", "pods", "-o", "name"], str::is_empty);
    assert_eq!(std::fs::read_to_string(shared.join("order")).expect("written"), "hook\nmain\nmesh\n");
}

#[test]
fn a_container_that_ends_well_for_another_image_runs_on_with_that() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    cluster.ctr(&["images", "tag", "keelson.local/demo:1", "keelson.local/demo:2"]);
    run(&cluster, "job", json!({"restartPolicy": "Never"}), REST, json!({}));
    shows(&cluster, "job", "{..ready}", "true");
    cluster.ok(&["set", "image", "pod/job", "main=keelson.local/demo:2"]);
    shows(&cluster, "job", "{.status.phase} {..restartCount} {..ready}", "Running 1 true");
}
