//! What pods get of a machine, and what they can't take of it.

use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::json;

use crate::cluster::Cluster;
use crate::containers::{Machine, cluster_with_flags, cluster_with_image};
use crate::limits::shows;

fn pod(name: &str, spec: &str, command: &str, container: &str) -> String {
    format!(
        r#"
apiVersion: v1
kind: Pod
metadata: {{name: {name}}}
spec:
  terminationGracePeriodSeconds: 0
{spec}
  containers:
  - name: main
    image: keelson.local/demo:1
    command: [sh, -c, "{command}"]
{container}
---
"#
    )
}

/// What the kernel says of a pod's group, in either version of its groups.
pub(crate) fn of_group(cluster: &Cluster, pod: &str, files: [&str; 2]) -> String {
    let uid = cluster.ok(&["get", "pod", pod, "-o", "jsonpath={.metadata.uid}"]);
    let [apart, unified] = files;
    let controller = apart.split('.').next().unwrap_or_default();
    let places = [format!("{controller}/keelson/pod{uid}/{apart}"), format!("keelson/pod{uid}/{unified}")];
    let read = |place: &String| std::fs::read_to_string(Path::new("/sys/fs/cgroup").join(place)).ok();
    places.iter().find_map(read).expect("the pod has a group").trim().to_owned()
}

fn phase(pod: &str) -> [&str; 5] {
    ["get", "pod", pod, "-o", "jsonpath={.status.phase} {.status.reason} {.status.message}"]
}

#[test]
fn pods_have_what_they_ask_for_and_no_more() {
    let _machine = Machine::take();
    let flags = ["--system-reserved=cpu=1", "--agent-arg=cpu-manager-policy=static", "--agent-arg=pod-max-pids=64"];
    let cluster = cluster_with_flags(&flags);
    let cpus = |pod: &str, wanted: &str| {
        let ask = ["exec", pod, "--", "sh", "-c", "grep Cpus_allowed_list /proc/1/status"];
        cluster.until(&ask, |said| said.split_whitespace().last() == Some(wanted));
    };
    let probe = "    readinessProbe: {exec: {command: [\"true\"]}, periodSeconds: 1}";
    cluster.feed(&["apply", "-f", "-"], &pod("any", "", "exec sleep 1234", probe));
    cluster.ok(&["wait", "--for=condition=Ready", "pod/any", "--timeout=30s"]);
    cpus("any", "0-1");

    // A processor to itself, which the others leave.
    let whole = "    resources: {limits: {cpu: \"1\", memory: 32Mi}}";
    cluster.feed(&["apply", "-f", "-"], &pod("own", "", "exec sleep 1234", whole));
    cluster.ok(&["wait", "--for=condition=Ready", "pod/own", "--timeout=30s"]);
    cpus("own", "1");
    cpus("any", "0");
    assert_eq!(of_group(&cluster, "own", ["memory.limit_in_bytes", "memory.max"]), (32 << 20).to_string());
    assert!(of_group(&cluster, "own", ["cpu.cfs_quota_us", "cpu.max"]).starts_with(['-', 'm']), "it has no quota");
    shows(&cluster, "own", "{.status.allocatedResources.cpu} {.status.resources.limits.memory}", "1 32Mi");
    let half = json!({"cpu": "500m"});
    let less = json!({"spec": {"containers": [{"name": "main", "resources": {"requests": half, "limits": half}}]}});
    cluster.ok(&["patch", "pod", "own", "--subresource=resize", "-p", &less.to_string()]);
    shows(&cluster, "own", "{.status.conditions[?(@.type=='PodResizePending')].reason}", "Infeasible");
    cluster.ok(&["delete", "pod", "own"]);
    cpus("any", "0-1");

    let node = cluster.ok(&["get", "nodes", "-o", "jsonpath={.items[0].metadata.name}"]);
    let probes = cluster.ok(&["get", "--raw", &format!("/api/v1/nodes/{node}/proxy/metrics/probes")]);
    assert!(probes.contains("probe_type=\"Readiness\",result=\"successful\"}"), "{probes}");

    // The pod as a whole is bounded, not its container; what it forks without end is its own affair.
    let bounded = "  resources: {limits: {memory: 48Mi}}";
    let forks = pod(
        "forks",
        &format!("  restartPolicy: Never\n{bounded}"),
        "(while true; do sleep 1234 & done); exec sleep 1234",
        "",
    );
    let disk = "  restartPolicy: Never\n  volumes: [{name: v, emptyDir: {sizeLimit: 1Mi}}]";
    let mount = "    volumeMounts: [{name: v, mountPath: /v}]";
    let full = pod("full", disk, "dd if=/dev/zero of=/v/file bs=1M count=4; exec sleep 1234", mount);
    let little = "    resources: {limits: {ephemeral-storage: 1Mi}}";
    let wordy = pod("wordy", "", "dd if=/dev/zero of=/file bs=1M count=4; exec sleep 1234", little);
    cluster.feed(&["apply", "-f", "-"], &(forks + &full + &wordy));
    cluster.until(&["logs", "forks"], |said| said.contains("can't fork"));
    assert_eq!(of_group(&cluster, "forks", ["memory.limit_in_bytes", "memory.max"]), (48 << 20).to_string());
    assert_eq!(of_group(&cluster, "forks", ["pids.max", "pids.max"]), "64");
    cluster.until(&phase("full"), |said| {
        said == "Failed Evicted Usage of EmptyDir volume \"v\" exceeds the limit \"1Mi\"."
    });
    cluster.until(&phase("wordy"), |said| said.starts_with("Failed Evicted Pod ephemeral local storage usage exceeds"));
}

/// Classes of containers, images as volumes, authorities of the cluster, and containers that know better than their pod.
const MORE: &str = r#"
apiVersion: node.k8s.io/v1
kind: RuntimeClass
metadata: {name: usual}
handler: runc
---
apiVersion: certificates.k8s.io/v1beta1
kind: ClusterTrustBundle
metadata: {name: friends}
spec: {trustBundle: "CERTIFICATE"}
---
apiVersion: v1
kind: Pod
metadata: {name: more}
spec:
  terminationGracePeriodSeconds: 0
  runtimeClassName: usual
  restartPolicy: Never
  volumes:
  - {name: tools, image: {reference: "keelson.local/demo:1", pullPolicy: Never}}
  - {name: trust, projected: {sources: [{clusterTrustBundle: {name: friends, path: ca.pem}}]}}
  - {name: notes, emptyDir: {}}
  containers:
  - name: main
    image: keelson.local/demo:1
    command: [sh, -c, "test -e /notes/been && ls /tools/bin/busybox && touch /tools/x; cat /trust/ca.pem; test -e /notes/been || { touch /notes/been; exit 42; }"]
    restartPolicy: Never
    restartPolicyRules: [{action: Restart, exitCodes: {operator: In, values: [42]}}]
    volumeMounts: [{name: tools, mountPath: /tools}, {name: trust, mountPath: /trust}, {name: notes, mountPath: /notes}]
"#;

#[test]
fn pods_use_what_is_new_in_their_specs() {
    let _machine = Machine::take();
    let cluster = cluster_with_flags(&[]);
    let ca = std::fs::read_to_string(cluster.data().join("pki/cluster-ca.crt")).expect("the cluster's CA");
    let quoted = ca.trim().replace('\n', "\\n") + "\\n";
    cluster.feed(&["apply", "-f", "-"], &MORE.replace("CERTIFICATE", &quoted));
    cluster.until(&phase("more"), |said| said == "Succeeded");
    let restarts = "jsonpath={.status.containerStatuses[0].restartCount}";
    assert_eq!(cluster.ok(&["get", "pod", "more", "-o", restarts]), "1", "for its code alone");
    let said = cluster.ok(&["logs", "more"]);
    assert!(said.contains("/tools/bin/busybox") && said.contains("Read-only file system"), "{said}");
    assert!(said.contains(ca.trim()), "{said}");
    cluster.ok(&["delete", "pod", "more"]);
    // The object goes at once if it may, and what was mounted for it soon.
    let deadline = Instant::now() + Duration::from_secs(10);
    while std::fs::read_to_string("/proc/self/mountinfo").expect("mounts").contains("kubernetes.io~image") {
        assert!(Instant::now() < deadline, "an image stays mounted");
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// What came after the kubelet that pods are compared with, and is asked only of nodes that declare it.
#[test]
fn a_pod_is_resized_and_restarted_as_a_whole() {
    const POD: &str = r#"
apiVersion: v1
kind: Pod
metadata: {name: whole}
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 0
  resources: {requests: {cpu: 10m, memory: 64Mi}, limits: {memory: 64Mi}}
  volumes: [{name: v, emptyDir: {}}]
  initContainers:
  - name: first
    image: keelson.local/demo:1
    command: [sh, -c, "echo first >> /v/lives; until test -e /v/go; do sleep 1; done; sleep 1"]
    resources: {requests: {memory: 16Mi}, limits: {memory: 32Mi}}
    volumeMounts: [{name: v, mountPath: /v}]
  containers:
  - {name: main, image: "keelson.local/demo:1", command: [sleep, "999"], volumeMounts: [{name: v, mountPath: /v}]}
  - name: judge
    image: keelson.local/demo:1
    command: [sh, -c, "until rm /v/again; do sleep 1; done; sleep 1; exit 42"]
    volumeMounts: [{name: v, mountPath: /v}]
    restartPolicy: Never
    restartPolicyRules: [{action: RestartAllContainers, exitCodes: {operator: In, values: [42]}}]
"#;
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    let within = |container, script, wanted: &str| {
        cluster.until(&["exec", "whole", "-c", container, "--", "sh", "-c", script], |said| said == wanted)
    };
    let limit = |container, mebibytes: u32| {
        within(
            container,
            "cd /sys/fs/cgroup; cat memory.max 2> /dev/null || cat memory/memory.limit_in_bytes",
            &(mebibytes << 20).to_string(),
        )
    };
    let shows = |path: &str, wanted: &str| {
        cluster.until(&["get", "pod", "whole", "-o", &format!("jsonpath={path}")], |said| said == wanted)
    };
    let resize =
        |spec: &str| cluster.ok(&["patch", "pod", "whole", "--subresource=resize", "-p", &format!("spec: {spec}")]);
    cluster.feed(&["apply", "-f", "-"], POD);
    limit("first", 32);
    resize("{initContainers: [{name: first, resources: {limits: {memory: 48Mi}}}]}");
    limit("first", 48);
    within("first", "touch /v/go", "");

    limit("main", 64);
    resize("{resources: {limits: {memory: 96Mi}}}");
    limit("main", 96);
    shows("{.status.resources.limits.memory}", "96Mi");

    within("judge", "touch /v/again", "");
    shows("{.status.phase} {..restartCount} {.status.containerStatuses[*].ready}", "Running 1 1 1 true true");
    shows("{.status.containerStatuses[0].lastState.terminated.reason}", "RestartingAllContainers");
    within("main", "cat /v/lives", "first\nfirst");
}
