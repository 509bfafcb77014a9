//! A pod has the rights and the parts of the node that it asks for, if it may, and no others.

use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::containers::{Machine, cluster_with_flags};
use crate::nodes;

fn container(script: &str, mut more: Value) -> Value {
    (more["image"], more["command"]) = (json!("keelson.local/demo:1"), json!(["sh", "-c", script]));
    more["name"] = more.get("name").cloned().unwrap_or(json!("main"));
    more
}

/// Runs a container once, past the scheduler, and waits until its pod's status says something.
fn check(cluster: &Cluster, name: &str, mut spec: Value, container: &Value, expected: &str) {
    (spec["nodeName"], spec["restartPolicy"]) = (json!(nodes::near(cluster)), json!("Never"));
    spec["containers"] = json!([container]);
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec});
    cluster.feed(&["create", "-f", "-"], &pod.to_string());
    cluster.until(&["get", "pod", name, "-o", "jsonpath={.status}"], |status| status.contains(expected));
}

/// A container whose last words are what a command prints.
fn saying(command: &str, mut more: Value) -> Value {
    more["terminationMessagePolicy"] = json!("FallbackToLogsOnError");
    container(&format!("echo said: $({command} 2>&1); exit 1"), more)
}

#[test]
fn pods_get_what_they_may_and_are_told_what_not() {
    let _machine = Machine::take();
    let cluster = cluster_with_flags(&["--agent-arg=allowed-unsafe-sysctls=net.core.*"]);
    let check = |name, spec, container: Value, expected| check(&cluster, name, spec, &container, expected);
    let none = || json!({});

    let sysctl = |name: &str| json!({"securityContext": {"sysctls": [{"name": name, "value": "77"}]}});
    check("allowed", sysctl("net.core.somaxconn"), saying("cat /proc/sys/net/core/somaxconn", none()), "said: 77");
    check("forbidden", sysctl("kernel.msgmax"), saying("true", none()), "SysctlForbidden");
    check("greedy", none(), saying("true", json!({"resources": {"requests": {"cpu": "9999"}}})), "OutOfcpu");
    check("group", none(), saying("id -g", json!({"securityContext": {"runAsGroup": 7}})), "said: 7");

    let profiles = cluster.data().join("agent/seccomp");
    let profile = json!({"defaultAction": "SCMP_ACT_ALLOW", "syscalls": [{"names": ["mkdir", "mkdirat"], "action": "SCMP_ACT_ERRNO"}]});
    std::fs::create_dir(&profiles)
        .and_then(|()| std::fs::write(profiles.join("own.json"), profile.to_string()))
        .expect("written");
    let confined =
        json!({"securityContext": {"seccompProfile": {"type": "Localhost", "localhostProfile": "own.json"}}});
    check("confined", none(), saying("mkdir /new", confined), "Operation not permitted");

    let outside = cluster.dir.path();
    let mount = |sub: &str| json!({"volumeMounts": [{"name": "v", "mountPath": "/v", "subPath": sub}]});
    let mut first = container(&format!("echo within > /v/file; ln -s {} /v/out", outside.display()), mount(""));
    first["name"] = json!("first");
    let prepared = || json!({"volumes": [{"name": "v", "emptyDir": {}}], "initContainers": [first]});
    check("part", prepared(), saying("cat /v", mount("file")), "said: within");
    check("escape", prepared(), saying("true", mount("out/made")), "failed to prepare subPath");
    assert!(!outside.join("made").exists());

    // It doesn't heed being asked to end, and its probe's grace is the shorter one.
    let probe = json!({"exec": {"command": ["false"]}, "periodSeconds": 1, "terminationGracePeriodSeconds": 1});
    let deaf = container("sleep 1000", json!({"livenessProbe": probe}));
    check("deaf", json!({"terminationGracePeriodSeconds": 1000}), deaf, r#""exitCode":137"#);
    cluster.ok(&["delete", "pods", "--all", "--timeout=60s"]);
}
