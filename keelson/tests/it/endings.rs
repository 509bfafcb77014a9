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

#[test]
fn a_hook_that_overruns_the_grace_goes_on_while_its_container_is_stopped() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    let (shared, mounts) = (cluster.dir.path().join("shared"), json!([{"name": "v", "mountPath": "/v"}]));
    let spec = json!({"terminationGracePeriodSeconds": 2, "volumes": [{"name": "v", "hostPath": {"path": shared}}]});
    let hook = ["sh", "-c", "until test -e /v/term; do sleep 0.05; done; sleep 0.2; touch /v/hook"];
    let own = json!({"volumeMounts": mounts, "lifecycle": {"preStop": {"exec": {"command": hook}}}});
    run(&cluster, "slow", spec, "trap 'touch /v/term' TERM; echo here; while :; do sleep 9 & wait; done", own);
    cluster.until(&["logs", "slow"], |said| said == "here");
    let begun = std::time::Instant::now();
    cluster.ok(&["delete", "pod", "slow"]);
    assert!(begun.elapsed().as_secs() >= 3, "the grace, which is cut to the second, and two more");
    assert!(shared.join("hook").exists());
}

#[test]
fn a_file_that_comes_back_while_its_pod_ends_restarts_it() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    let (shared, folder) = (cluster.dir.path().join("shared"), cluster.data().join("manifests"));
    let script =
        "trap 'touch /v/term; until test -e /v/go; do sleep 0.1; done; exit 7' TERM; echo here; sleep 9999 & wait";
    let main = json!({"name": "main", "image": "keelson.local/demo:1", "command": ["sh", "-c", script],
        "volumeMounts": [{"name": "v", "mountPath": "/v"}]});
    let spec = json!({"containers": [main], "volumes": [{"name": "v", "hostPath": {"path": shared}}]});
    let write = |file: &str, name: &str| {
        std::fs::create_dir_all(&folder).expect("a folder");
        std::fs::write(folder.join(file), json!({"metadata": {"name": name}, "spec": spec}).to_string())
            .expect("written");
    };
    let name = format!("own-{}", crate::nodes::near(&cluster));
    write("own.json", "own");
    cluster.until(&["logs", &name], |said| said == "here");
    std::fs::remove_file(folder.join("own.json")).expect("removed");
    cluster.until(&["get", "pods"], |_| shared.join("term").exists());
    // A later file shows that the agent has seen the first.
    write("own.json", "own");
    write("witness.json", "witness");
    cluster.until(&["get", "pods"], |pods| pods.contains("witness"));
    std::fs::write(shared.join("go"), "").expect("written");
    let state = [
        "get",
        "pod",
        &name,
        "-o",
        "jsonpath={..restartCount} {..ready} {..lastState..exitCode}",
        "--ignore-not-found",
    ];
    cluster.until(&state, |state| state == "1 true 7");
}
