//! A node that runs out of processes, inodes or room for pods: who has to go, who stays out, and what is free again.

use std::process::Command;
use std::time::{Duration, Instant};

use serde_json::json;

use crate::cluster::Cluster;
use crate::containers::{Machine, cluster_with_image, start_with_image};
use crate::limits::{REST, run, shows};
use crate::nodes;
use crate::troubles::SmallDisk;

const FATES: [&str; 4] = ["get", "pods", "-o", "jsonpath={range .items[*]}{.metadata.name}={.status.phase} {end}"];

fn await_condition(cluster: &Cluster, condition: &str) {
    cluster.ok(&["wait", &format!("--for=condition={condition}"), "nodes", "--all", "--timeout=30s"]);
}

#[test]
fn a_soft_threshold_waits_and_then_lets_the_pod_with_most_processes_end_in_peace() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    cluster.ok(&["create", "priorityclass", "high", "--value=1000"]);
    let forking = |count| {
        format!("for _ in $(seq {count}); do sleep 9999 & done; trap 'sleep 3; exit 7' TERM; echo forked; wait")
    };
    let pods = [("calm", 1, ""), ("greedy", 30, ""), ("important", 60, "high"), ("modest", 5, "")];
    for (name, count, class) in pods {
        run(&cluster, name, json!({"priorityClassName": class}), &forking(count), json!({}));
        cluster.until(&["logs", name], |said| said == "forked");
    }

    // Some process always runs.
    let soft = ["eviction-soft=pid.available<1Pi", "eviction-soft-grace-period=pid.available=25s"];
    cluster.restart_with(&soft.map(|flag| format!("--agent-arg={flag}")).each_ref().map(String::as_str));
    await_condition(&cluster, "PIDPressure");
    assert!(!cluster.ok(&["get", "events", "-A"]).contains("EvictionThresholdMet"), "not within the grace period");
    cluster.ok(&["wait", "--for=condition=Ready=false", "pod/greedy", "--timeout=90s"]);
    shows(&cluster, "greedy", "{..terminated.exitCode} {.status.message}", "7 The node was low on resource: pids");
    assert_eq!(cluster.ok(&FATES), "calm=Running greedy=Failed important=Running modest=Running ");
}

#[test]
fn who_takes_all_inodes_goes_rather_than_who_takes_most_bytes() {
    let _machine = Machine::take();
    let cluster = Cluster::new();
    let disk = SmallDisk::new(cluster.data().join("agent"), 200);
    assert!(
        Command::new("mount").args(["-o", "remount,nr_inodes=2000"]).arg(&disk.0).status().expect("mount").success()
    );
    start_with_image(&cluster, &["--eviction-hard=nodefs.inodesFree<20%"]);
    for (name, script) in [("bulky", "head -c 50000000 /dev/zero > one"), ("crumbly", "seq 1700 | xargs touch")] {
        let spec = json!({"volumes": [{"name": "v", "emptyDir": {}}]});
        let container = json!({"workingDir": "/v", "volumeMounts": [{"name": "v", "mountPath": "/v"}]});
        run(&cluster, name, spec, &format!("{script}; {REST}"), container);
        shows(&cluster, name, "{..containerID}", "containerd");
    }
    await_condition(&cluster, "DiskPressure");
    shows(&cluster, "crumbly", "{.status.reason} {.status.message}", "Evicted The node was low on resource: inodes");
    // What it held is free again, so nobody follows it.
    std::thread::sleep(Duration::from_secs(12));
    assert_eq!(cluster.ok(&FATES), "bulky=Running crumbly=Failed ");
}

#[test]
fn a_pod_goes_when_the_disk_of_images_is_short() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    run(&cluster, "writer", json!({}), REST, json!({}));
    shows(&cluster, "writer", "{.status.phase}", "Running");
    cluster.restart_with(&["--eviction-hard=imagefs.available<1Pi"]);
    await_condition(&cluster, "DiskPressure");
    let fate = "Evicted The node was low on resource: ephemeral-storage";
    shows(&cluster, "writer", "{.status.reason} {.status.message}", fate);
}

#[test]
fn a_pod_that_came_while_no_agent_ran_does_not_get_what_a_running_one_has() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    let all = cluster.ok(&["get", "nodes", "-o", "jsonpath={.items[0].status.allocatable.cpu}"]);
    let spec = json!({"nodeName": nodes::near(&cluster)});
    let start = |name| run(&cluster, name, spec.clone(), REST, json!({"resources": {"requests": {"cpu": all}}}));
    start("old");
    shows(&cluster, "old", "{.status.phase}", "Running");
    cluster.meanwhile_without_agent(|| start("new"));
    shows(&cluster, "new", "{.status.reason}", "OutOfcpu");
    assert_eq!(cluster.ok(&FATES), "new=Failed old=Running ");
}

#[test]
fn a_pod_that_is_done_keeps_its_log_and_neither_files_nor_secrets() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    let spec = json!({"restartPolicy": "Never", "volumes": [{"name": "v", "emptyDir": {}}]});
    let container = json!({"volumeMounts": [{"name": "v", "mountPath": "/v"}]});
    run(&cluster, "done", spec, "echo bulk > /v/file; ls /v /var/run/secrets/*/*/token", container);
    shows(&cluster, "done", "{.status.phase}", "Succeeded");
    let uid = cluster.ok(&["get", "pod", "done", "-o", "jsonpath={.metadata.uid}"]);
    let (folder, begun) = (cluster.data().join("agent/pods").join(uid), Instant::now());
    while folder.join("volumes").exists() {
        assert!(begun.elapsed() < Duration::from_secs(30), "its volumes stay");
        std::thread::sleep(Duration::from_millis(100));
    }
    let said = cluster.ok(&["logs", "done"]);
    assert!(folder.exists() && said.contains("file") && said.contains("serviceaccount/token"), "{said}");
}

#[test]
fn a_critical_pod_that_names_a_full_node_begins_when_another_has_made_way() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    let node = cluster.ok(&["get", "nodes", "-o", "jsonpath={.items[0].metadata.name}"]);
    let cpus = cluster.ok(&["get", "nodes", "-o", "jsonpath={.items[0].status.allocatable.cpu}"]);
    let shared = json!([{"name": "v", "hostPath": {"path": cluster.dir.path().join("shared")}}]);
    let start = |name, class: &str, script: &str| {
        let spec = json!({"nodeName": node, "priorityClassName": class, "volumes": shared});
        let mounts = json!([{"name": "v", "mountPath": "/v"}]);
        run(&cluster, name, spec, script, json!({"resources": {"requests": {"cpu": cpus}}, "volumeMounts": mounts}));
    };
    run(&cluster, "modest", json!({}), REST, json!({}));
    start("full", "", "trap 'sleep 3; echo gone > /v/word; exit' TERM; echo here; sleep 9999 & wait");
    cluster.until(&["logs", "full"], |said| said == "here");
    start("usual", "", REST);
    shows(&cluster, "usual", "{.status.reason}", "OutOfcpu");
    start("critical", "system-node-critical", &format!("cat /v/word; {REST}"));
    cluster.until(&["logs", "critical"], |said| said == "gone");
    let why = "{.status.phase} {.status.reason} {.status.conditions[?(@.type=='DisruptionTarget')].reason}";
    shows(&cluster, "full", why, "Failed Preempting TerminationByKubelet");
    shows(&cluster, "modest", "{.status.phase}", "Running");
}
