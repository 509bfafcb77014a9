//! Pods at the bounds of their memory, and with all the rights that there are; and who may ask their node.

use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use crate::cluster::{Cluster, kill, signal, text};
use crate::containers::{Machine, cluster_with_flags, cluster_with_image};
use crate::shares::of_group;
use crate::troubles::SmallDisk;

const MEMORY: [&str; 2] = ["memory.limit_in_bytes", "memory.max"];
pub(crate) const REST: &str = "trap 'exit 0' TERM; sleep 9999 & wait";

/// Starts a pod of one container; `spec` and `container` have what is special about them.
pub(crate) fn run(cluster: &Cluster, name: &str, mut spec: Value, script: &str, mut container: Value) {
    container["name"] = "main".into();
    container["image"] = "keelson.local/demo:1".into();
    container["command"] = json!(["sh", "-c", script]);
    spec["containers"] = json!([container]);
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec});
    cluster.feed(&["apply", "-f", "-"], &pod.to_string());
}

pub(crate) fn shows(cluster: &Cluster, pod: &str, path: &str, wanted: &str) {
    cluster.until(&["get", "pod", pod, "-o", &format!("jsonpath={path}")], |said| said.contains(wanted));
}

/// Holds so many MiB, and says so.
fn holding(mebibytes: u32) -> String {
    format!("dd if=/dev/zero bs={mebibytes}M count=1 | {{ head -c 1 > /dev/null; echo held; sleep 9999; }} & {REST}")
}

fn memory(limit: &str) -> Value {
    json!({"requests": {"memory": "8Mi"}, "limits": {"memory": limit}})
}

fn resize(cluster: &Cluster, pod: &str, limit: &str) {
    let patch = json!({"spec": {"containers": [{"name": "main", "resources": memory(limit)}]}}).to_string();
    cluster.ok(&["patch", "pod", pod, "--subresource=resize", "-p", &patch]);
}

#[test]
fn memory_grows_with_a_restart_and_is_not_taken_from_who_uses_it() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    let policy = json!([{"resourceName": "memory", "restartPolicy": "RestartContainer"}]);
    run(&cluster, "anew", json!({}), REST, json!({"resources": memory("32Mi"), "resizePolicy": policy}));
    run(&cluster, "full", json!({}), &holding(40), json!({"resources": memory("96Mi")}));
    shows(&cluster, "anew", "{.status.phase}", "Running");
    resize(&cluster, "anew", "48Mi");
    shows(&cluster, "anew", "{..restartCount} {..containerStatuses[0].ready}", "1 true");
    assert_eq!(of_group(&cluster, "anew", MEMORY), (48 << 20).to_string());

    // Version 1 of the kernel's groups would refuse; version 2 would kill.
    cluster.until(&["logs", "full"], |said| said.contains("held"));
    resize(&cluster, "full", "24Mi");
    let resizing = "{.status.conditions[?(@.type=='PodResizeInProgress')].message}";
    shows(&cluster, "full", resizing, "below current usage");
    resize(&cluster, "full", "64Mi");
    shows(&cluster, "full", "{..containerStatuses[0].resources.limits.memory} {..restartCount}", "64Mi 0");
    assert_eq!(of_group(&cluster, "full", MEMORY), (64 << 20).to_string());

    // Version 2 kills all of a container; in version 1 its first process has to notice.
    let is_unified = Path::new("/sys/fs/cgroup/cgroup.controllers").exists();
    // containerd listens for the kernel's notice only once the container has started, and hears of its end by another way.
    let end = if is_unified { REST } else { "sleep 1; exit 137" };
    let greedy = format!("sleep 3; dd if=/dev/zero of=/dev/null bs=200M; {end}");
    run(&cluster, "greedy", json!({"restartPolicy": "Never"}), &greedy, json!({"resources": memory("32Mi")}));
    shows(&cluster, "greedy", "{.status.phase} {..terminated.exitCode} {..terminated.reason}", "Failed 137 OOMKilled");

    let uid = cluster.ok(&["get", "pod", "full", "-o", "jsonpath={.metadata.uid}"]);
    let group = format!("/sys/fs/cgroup/{}keelson/pod{uid}", if is_unified { "" } else { "memory/" });
    assert!(Path::new(&group).exists());
    cluster.ok(&["delete", "pod", "full", "--timeout=60s"]);
    assert!(!Path::new(&group).exists());
}

#[test]
fn a_pod_is_evicted_when_pods_have_all_that_is_theirs_though_the_machine_has_more() {
    let _machine = Machine::take();
    let meminfo = std::fs::read_to_string("/proc/meminfo").expect("the machine's memory");
    let kibibytes: u64 = meminfo.split_whitespace().nth(1).and_then(|all| all.parse().ok()).expect("MemTotal");
    // Of 300 MiB, 100 are to stay free.
    let cluster = cluster_with_flags(&[&format!("--system-reserved=memory={}Ki", kibibytes - (300 << 10))]);
    run(&cluster, "modest", json!({}), &holding(40), json!({"resources": {"requests": {"memory": "64Mi"}}}));
    cluster.until(&["logs", "modest"], |said| said.contains("held"));
    run(&cluster, "greedy", json!({}), &holding(200), json!({}));
    shows(&cluster, "greedy", "{.status.reason} {.status.message}", "Evicted The node was low on resource: memory");
    shows(&cluster, "modest", "{.status.phase} {..restartCount}", "Running 0");
}

#[test]
fn a_privileged_pod_shares_the_node_and_so_may_whoever_debugs_another() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    let shared = SmallDisk::new(cluster.dir.path().join("shared"), 1);
    assert!(Command::new("mount").arg("--make-shared").arg(&shared.0).status().expect("mount").success());
    let spec = json!({"hostPID": true, "hostIPC": true, "restartPolicy": "Never",
        "volumes": [{"name": "v", "hostPath": {"path": shared.0}}]});
    let mount = json!({"name": "v", "mountPath": "/v", "mountPropagation": "Bidirectional"});
    let script = "mkdir /v/in && mount -t tmpfs none /v/in && echo seen > /v/in/file && \
                  readlink /proc/self/ns/pid && readlink /proc/self/ns/ipc";
    run(&cluster, "mighty", spec, script, json!({"securityContext": {"privileged": true}, "volumeMounts": [mount]}));
    shows(&cluster, "mighty", "{.status.phase}", "Succeeded");
    let own = ["pid", "ipc"].map(|kind| std::fs::read_link(format!("/proc/self/ns/{kind}")).expect("a namespace"));
    assert_eq!(cluster.ok(&["logs", "mighty"]), format!("{}\n{}\n", own[0].display(), own[1].display()));
    assert_eq!(std::fs::read_to_string(shared.0.join("in/file")).expect("what it mounted"), "seen\n");

    run(&cluster, "plain", json!({}), REST, json!({}));
    shows(&cluster, "plain", "{.status.phase}", "Running");
    let mounting = "mkdir -p /m && mount -t tmpfs none /m && echo mounted";
    assert!(text(&cluster.kubectl(&["exec", "plain", "--", "sh", "-c", mounting])).contains("denied"));
    let debugger = json!({"name": "admin", "image": "keelson.local/demo:1", "command": ["sh", "-c", mounting],
        "securityContext": {"privileged": true}});
    let mut pod: Value = serde_json::from_str(&cluster.ok(&["get", "pod", "plain", "-o", "json"])).expect("a pod");
    (pod["spec"]["ephemeralContainers"], pod["metadata"]["resourceVersion"]) = (json!([debugger]), Value::Null);
    let path = "/api/v1/namespaces/default/pods/plain/ephemeralcontainers";
    cluster.feed(&["replace", "--raw", path, "-f", "-"], &pod.to_string());
    cluster.until(&["logs", "plain", "-c", "admin"], |said| said == "mounted");
}

#[test]
fn hooks_before_the_end_call_and_wait() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    // Each is still there, and says so, as long as its hook lasts.
    let serve = "mkdir -p /www/cgi-bin; printf '#!/bin/sh\\necho called > /proc/1/fd/1; sleep 60' > /www/cgi-bin/end; \
                 chmod +x /www/cgi-bin/end; httpd -p 8080 -h /www; echo up";
    let hook = json!({"lifecycle": {"preStop": {"httpGet": {"path": "/cgi-bin/end", "port": 8080}}}});
    run(&cluster, "called", json!({}), &format!("{serve}; {REST}"), hook);
    run(&cluster, "asleep", json!({}), REST, json!({"lifecycle": {"preStop": {"sleep": {"seconds": 25}}}}));
    run(&cluster, "quick", json!({}), REST, json!({}));
    cluster.ok(&["wait", "--for=condition=Ready", "pods", "--all", "--timeout=60s"]);
    cluster.until(&["logs", "called"], |said| said == "up");
    cluster.ok(&["delete", "pods", "--all", "--wait=false"]);
    cluster.until(&["logs", "called"], |said| said.ends_with("called"));
    cluster.until(&["get", "pods", "-o", "name"], |left| left == "pod/asleep\npod/called");
    cluster.ok(&["exec", "asleep", "--", "true"]);
}

#[test]
fn a_node_answers_whom_the_api_allows_and_tells_its_pods_without_it() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    let own = json!({"resources": memory("32Mi"), "volumeMounts": [{"name": "v", "mountPath": "/v"}]});
    let script = format!("head -c 1000000 /dev/urandom > /v/file; echo written; {REST}");
    run(&cluster, "seen", json!({"volumes": [{"name": "v", "emptyDir": {}}]}), &script, own);
    cluster.until(&["logs", "seen"], |said| said == "written");
    let port = cluster.ok(&["get", "nodes", "-o", "jsonpath={..kubeletEndpoint.Port}"]);
    let ask = |token: &str, path: &str| {
        let mut curl = Command::new("curl");
        curl.args(["-sk", "--max-time", "10", "-w", "\n%{http_code}", "--oauth2-bearer", token]);
        let said = text(&curl.arg(format!("https://127.0.0.1:{port}{path}")).output().expect("curl"));
        let (body, code) = said.rsplit_once('\n').expect("a code");
        (code.to_owned(), serde_json::from_str::<Value>(body).unwrap_or_default())
    };
    cluster.ok(&["create", "serviceaccount", "monitor"]);
    cluster.ok(&["create", "clusterrole", "monitor", "--verb=get", "--resource=nodes/stats,nodes/pods"]);
    cluster.ok(&[
        "create",
        "clusterrolebinding",
        "monitor",
        "--clusterrole=monitor",
        "--serviceaccount=default:monitor",
    ]);
    let [monitor, nobody] = ["monitor", "default"].map(|account| cluster.ok(&["create", "token", account]));
    let (monitor, nobody) = (monitor.trim(), nobody.trim());
    let logs = "/containerLogs/default/seen/main";
    let codes = [("forged", "/pods"), (nobody, "/pods"), (monitor, logs), (monitor, "/pods")];
    assert_eq!(codes.map(|(token, path)| ask(token, path).0), ["401", "403", "403", "200"]);

    // Strangers who take all of its connections keep nobody out.
    rlimit::increase_nofile_limit(u64::MAX).expect("a limit");
    let strangers = [(); 1100].map(|()| TcpStream::connect(format!("127.0.0.1:{port}")).expect("connected"));
    assert_eq!(cluster.ok(&["logs", "seen"]), "written\n");
    drop(strangers);

    let summary = ask(monitor, "/stats/summary").1;
    let pod = &summary["pods"][0];
    let bytes = |name: &str| pod["containers"][0]["memory"][name].as_u64().unwrap_or_else(|| panic!("{summary:#}"));
    assert_eq!(bytes("availableBytes") + bytes("workingSetBytes"), 32 << 20);
    assert!(pod["memory"]["workingSetBytes"].as_u64() >= Some(bytes("workingSetBytes")), "{summary:#}");
    let is_over = |path: &str, least| summary.pointer(path).and_then(Value::as_u64) > Some(least);
    for path in
        ["fs/capacityBytes", "runtime/imageFs/capacityBytes", "rlimit/curproc", "systemContainers/0/memory/rssBytes"]
    {
        assert!(is_over(&format!("/node/{path}"), 0), "{path}: {summary:#}");
    }
    let least = [
        ("containers/0/logs/usedBytes", 0),
        ("process_stats/process_count", 1),
        ("volume/0/usedBytes", 999_999),
        ("ephemeral-storage/usedBytes", 999_999),
    ];
    for (path, least) in least {
        assert!(is_over(&format!("/pods/0/{path}"), least), "{path}: {summary:#}");
    }
    assert!(pod["network"]["name"] == "eth0" && pod["network"]["txBytes"].is_u64(), "{summary:#}");

    // The answers about the token are remembered.
    let control_plane = cluster.pid("control-plane");
    signal("-STOP", control_plane);
    let pods = ask(monitor, "/pods").1;
    signal("-CONT", control_plane);
    assert_eq!(pods["items"][0]["metadata"]["name"], "seen");
}

#[test]
fn a_node_whose_runtime_has_no_socket_says_so_and_goes_on_when_it_has() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    run(&cluster, "calm", json!({}), REST, json!({}));
    shows(&cluster, "calm", "{.status.phase}", "Running");

    // Nobody starts it again meanwhile.
    let supervisor = cluster.state()["pid"].as_i64().expect("a supervisor");
    signal("-STOP", supervisor);
    kill(cluster.pid("containerd"));
    let removed = std::fs::remove_file(cluster.data().join("containerd/containerd.sock"));
    let waited = cluster.kubectl(&["wait", "--for=condition=Ready=false", "nodes", "--all", "--timeout=60s"]);
    let said = text(&cluster.kubectl(&["get", "nodes", "-o", "jsonpath={..conditions[?(@.type=='Ready')].message}"]));
    signal("-CONT", supervisor);
    assert!(removed.is_ok() && waited.status.success() && said.contains("container runtime is down"), "{said}");

    run(&cluster, "late", json!({}), REST, json!({}));
    cluster.ok(&["wait", "--for=condition=Ready", "pods", "--all", "--timeout=90s"]);
    shows(&cluster, "calm", "{.status.phase} {..restartCount}", "Running 0");
}

#[test]
fn the_previous_log_of_a_container_that_waits_is_that_of_its_last_crash() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    let (spec, mount) = (json!({"volumes": [{"name": "v", "emptyDir": {}}]}), json!({"name": "v", "mountPath": "/v"}));
    run(&cluster, "frail", spec, "echo life >> /v/lives; wc -l < /v/lives; exit 1", json!({"volumeMounts": [mount]}));
    shows(&cluster, "frail", "{..restartCount} {..waiting.reason}", "2 CrashLoopBackOff");
    cluster.until(&["logs", "frail", "--previous"], |said| said == "3");
    shows(&cluster, "frail", "{..restartCount}", "2");
    // Lives before the last two are forgotten, with their logs.
    let logs = std::fs::read_dir(cluster.data().join("agent/logs")).expect("logs").flatten().next().expect("a pod's");
    assert_eq!(std::fs::read_dir(logs.path().join("main")).expect("its logs").count(), 2);
}

#[test]
fn a_life_that_ended_with_the_machine_has_its_last_state_and_its_log() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    run(&cluster, "phoenix", json!({}), &format!("cat /proc/sys/kernel/random/uuid; {REST}"), json!({}));
    shows(&cluster, "phoenix", "{.status.phase}", "Running");
    let first = cluster.until(&["logs", "phoenix"], |said| !said.is_empty());
    let id = cluster.ok(&["get", "pod", "phoenix", "-o", "jsonpath={..containerID}"]);
    cluster.meanwhile_without_agent(|| {
        for task in cluster.ctr(&["tasks", "list", "--quiet"]).lines() {
            // The container may have gone with its sandbox.
            let _ = cluster.ctr_command(&["tasks", "kill", "--signal=KILL", task]).output();
        }
    });
    shows(&cluster, "phoenix", "{..restartCount} {..containerStatuses[0].ready}", "1 true");
    cluster.until(&["get", "pods"], |_| cluster.ctr(&["containers", "list", "--quiet"]).lines().count() == 2);
    // A status that is made anew by who has never seen the old container.
    kill(cluster.pid("agent"));
    cluster.ok(&["patch", "pod", "phoenix", "-p", r#"{"spec": {"activeDeadlineSeconds": 9999}}"#]);
    shows(&cluster, "phoenix", "{.status.observedGeneration} {..lastState.terminated.containerID}", &format!("2 {id}"));
    cluster.until(&["logs", "--previous", "phoenix"], |said| said == first);
    assert_ne!(cluster.ok(&["logs", "phoenix"]).trim(), first);
}
