//! What pod specs ask of a node, seen from inside and outside of real containers.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use serde_json::json;

use crate::cluster::{Running, kubectls};
use crate::containers::{Machine, cluster_with_image};
use crate::ports::free_port;
use crate::troubles::SmallDisk;

/// What an HTTP server at the address answers.
fn curl(url: &str) -> String {
    let output = Command::new("curl").args(["-s", "--max-time", "5", url]).output().expect("curl");
    String::from_utf8_lossy(&output.stdout).trim().to_owned()
}

#[test]
fn a_pod_has_the_names_and_ports_that_it_asks_for() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    let port = free_port();
    let pod = format!(
        r#"
apiVersion: v1
kind: Pod
metadata: {{name: web}}
spec:
  terminationGracePeriodSeconds: 0
  hostname: front
  subdomain: site
  setHostnameAsFQDN: true
  hostAliases: [{{ip: 192.0.2.7, hostnames: [friend, pal]}}]
  dnsPolicy: None
  dnsConfig: {{nameservers: [192.0.2.53], searches: [my.domain], options: [{{name: ndots, value: "2"}}]}}
  containers:
  - name: main
    image: keelson.local/demo:1
    command: [sh, -c, "mkdir /www; hostname > /www/index.html; exec httpd -f -p 8080 -h /www"]
    ports: [{{containerPort: 8080, hostPort: {port}}}]
    readinessProbe: {{httpGet: {{path: /, port: 8080}}, periodSeconds: 1}}
"#
    );
    cluster.feed(&["apply", "-f", "-"], &pod);
    cluster.ok(&["wait", "--for=condition=Ready", "pod/web", "--timeout=30s"]);
    let name = "front.site.default.svc.cluster.local";
    let node = cluster.ok(&["get", "nodes", "-o", "jsonpath={.items[0].status.addresses[0].address}"]);
    for address in ["127.0.0.1", &node] {
        assert_eq!(curl(&format!("http://{address}:{port}/")), name, "at {address}");
    }
    let hosts = cluster.ok(&["exec", "web", "--", "cat", "/etc/hosts"]);
    let ip = cluster.ok(&["get", "pod", "web", "-o", "jsonpath={.status.podIP}"]);
    assert!(
        hosts.contains(&format!("{ip}\t{name}\tfront\n")) && hosts.ends_with("192.0.2.7\tfriend\tpal\n"),
        "{hosts}"
    );
    let resolver = cluster.ok(&["exec", "web", "--", "cat", "/etc/resolv.conf"]);
    assert_eq!(resolver, "search my.domain\nnameserver 192.0.2.53\noptions ndots:2\n");
    cluster.ok(&["delete", "pod", "web"]);
    // The object goes at once if it may, and the port with the pod.
    let deadline = Instant::now() + Duration::from_secs(10);
    while !curl(&format!("http://{node}:{port}/")).is_empty() {
        assert!(Instant::now() < deadline, "the port leads somewhere still");
    }
}

#[test]
fn a_pod_is_looked_into_by_a_container_that_comes_later() {
    let _machine = Machine::take();
    let mut cluster = cluster_with_image();
    let run = ["run", "quiet", "--image=keelson.local/demo:1", "--", "sleep", "1234"];
    cluster.ok(&run);
    cluster.ok(&["wait", "--for=condition=Ready", "pod/quiet", "--timeout=30s"]);
    // As `kubectl debug` asks for it, which the oldest doesn't do in a way that is served any more.
    let mut pod: serde_json::Value =
        serde_json::from_str(&cluster.ok(&["get", "pod", "quiet", "-o", "json"])).expect("a pod");
    let look = serde_json::json!({"name": "look", "image": "keelson.local/demo:1", "targetContainerName": "quiet",
        "command": ["sh", "-c", "ps; hostname"], "imagePullPolicy": "IfNotPresent", "terminationMessagePolicy": "File"});
    pod["spec"]["ephemeralContainers"] = serde_json::json!([look]);
    let path = "/api/v1/namespaces/default/pods/quiet/ephemeralcontainers";
    cluster.feed(&["replace", "--raw", path, "-f", "-"], &pod.to_string());
    let ended = "jsonpath={.status.ephemeralContainerStatuses[0].state.terminated.exitCode}";
    cluster.until(&["get", "pod", "quiet", "-o", ended], |code| code == "0");
    let seen = cluster.ok(&["logs", "quiet", "-c", "look"]);
    assert!(seen.contains("sleep 1234") && seen.trim().ends_with("quiet"), "{seen}");

    let newest = kubectls().pop().expect("a kubectl");
    if newest.minor >= 25 {
        cluster.use_kubectl(&newest.program);
        let debug = ["debug", "quiet", "-i", "--image=keelson.local/demo:1", "--target=quiet", "--", "sh", "-c"];
        // It ends when it was heard: containerd may drop the last output of who ends while his standard input is kept open.
        let script = "read word; ps; echo heard $word; read word";
        let mut kubectl = cluster.kubectl_command(&[&debug[..], &[script]].concat());
        let mut kubectl = kubectl.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("kubectl");
        // Kept open: whoever hangs up hears no more.
        let mut stdin = kubectl.stdin.take().expect("piped");
        stdin.write_all(b"knock\n").expect("taken");
        let mut said = BufReader::new(kubectl.stdout.take().expect("piped")).lines().map_while(Result::ok);
        assert!(said.any(|line| line.contains("sleep 1234")) && said.any(|line| line == "heard knock"));
        stdin.write_all(b"bye\n").expect("taken");
        assert!(kubectl.wait().expect("ended").success());

        // A node is looked into by a pod that has its files and processes.
        let node = format!("node/{}", crate::nodes::near(&cluster));
        let script = format!("ls /host{}; ps", cluster.data().display());
        cluster.ok(&["debug", &node, "--image=keelson.local/demo:1", "--", "sh", "-c", &script]);
        let pods = cluster.ok(&["get", "pods", "-o", "name"]);
        let debugger = pods.lines().find(|pod| pod.contains("node-debugger")).expect("its pod");
        cluster.until(&["logs", debugger], |seen| seen.contains("kubeconfig") && seen.contains("keelson agent"));
    }
    assert_eq!(cluster.ok(&["get", "pod", "quiet", "-o", "jsonpath={.status.phase}"]), "Running");
}

#[test]
fn containers_of_a_pod_may_share_their_processes() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    let pod = r#"
apiVersion: v1
kind: Pod
metadata: {name: pair}
spec:
  terminationGracePeriodSeconds: 0
  shareProcessNamespace: true
  containers:
  - {name: one, image: "keelson.local/demo:1", command: [sleep, "1234"]}
  - {name: two, image: "keelson.local/demo:1", command: [sleep, "4321"]}
"#;
    cluster.feed(&["apply", "-f", "-"], pod);
    cluster.ok(&["wait", "--for=condition=Ready", "pod/pair", "--timeout=30s"]);
    let seen = cluster.ok(&["exec", "pair", "-c", "two", "--", "ps"]);
    assert!(seen.contains("sleep 1234") && seen.contains("sleep 4321"), "{seen}");
}

#[test]
fn a_container_gets_more_of_the_machine_while_it_runs() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    let pod = r#"
apiVersion: v1
kind: Pod
metadata: {name: grows}
spec:
  terminationGracePeriodSeconds: 0
  containers:
  - name: main
    image: keelson.local/demo:1
    command: [sleep, "1234"]
    resizePolicy: [{resourceName: memory, restartPolicy: RestartContainer}]
    resources: {requests: {cpu: 100m, memory: 16Mi}, limits: {cpu: 100m, memory: 32Mi}}
"#;
    cluster.feed(&["apply", "-f", "-"], pod);
    cluster.ok(&["wait", "--for=condition=Ready", "pod/grows", "--timeout=30s"]);
    let resize = |kind: &str, name: &str, value: &str| {
        let mut pod: serde_json::Value =
            serde_json::from_str(&cluster.ok(&["get", "pod", "grows", "-o", "json"])).expect("a pod");
        pod["spec"]["containers"][0]["resources"][kind][name] = value.into();
        let path = "/api/v1/namespaces/default/pods/grows/resize";
        cluster.feed(&["replace", "--raw", path, "-f", "-"], &pod.to_string());
    };
    let of_first = |field: &str| format!("jsonpath={{.status.containerStatuses[0].{field}}}");
    let get = |field: &str, wanted: &str| {
        cluster.until(&["get", "pod", "grows", "-o", &of_first(field)], |shown| shown == wanted);
    };
    resize("limits", "cpu", "500m");
    get("resources.limits.cpu", "500m");
    // The kernel knows it, in whatever version of its groups.
    let quota = "cat /sys/fs/cgroup/cpu/cpu.cfs_quota_us 2> /dev/null || cut -d ' ' -f 1 /sys/fs/cgroup/cpu.max";
    assert_eq!(cluster.ok(&["exec", "grows", "--", "sh", "-c", quota]).trim(), "50000");
    get("restartCount", "0");
    resize("limits", "memory", "48Mi");
    get("resources.limits.memory", "48Mi");
    get("restartCount", "1");
    resize("requests", "cpu", "450m");
    get("resources.requests.cpu", "450m");
    let events = cluster.ok(&["get", "events"]);
    assert!(events.contains("ResizeCompleted") && events.contains("resize requires restart"), "{events}");
}

#[test]
fn a_pod_of_a_file_runs_as_long_as_the_file_is_there() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    let node = cluster.ok(&["get", "nodes", "-o", "jsonpath={.items[0].metadata.name}"]);
    let (name, folder) = (format!("own-{node}"), cluster.data().join("manifests"));
    std::fs::create_dir_all(&folder).expect("a folder");
    let write = |word: &str| {
        let pod = format!(
            "apiVersion: v1\nkind: Pod\nmetadata: {{name: own}}\nspec:\n  terminationGracePeriodSeconds: 1\n  containers:\n  \
             - {{name: main, image: 'keelson.local/demo:1', command: [sh, -c, 'echo {word}; exec sleep 1234'], \
             readinessProbe: {{exec: {{command: [sleep, '1']}}, timeoutSeconds: 30}}}}\n"
        );
        std::fs::write(folder.join("own.yaml"), pod).expect("written");
    };
    write("first");
    cluster.until(&["logs", &name], |said| said == "first");
    let ids = "jsonpath={.metadata.uid} {.status.containerStatuses[0].containerID}";
    let ids = ["get", "pod", &name, "-o", ids, "--ignore-not-found"];
    let before = cluster.until(&ids, |ids| ids.contains("containerd://"));
    let (mirror, container) = before.split_once(' ').expect("two ids");
    // Its mirror comes back, and it never notices.
    cluster.ok(&["delete", "pod", &name, "--wait=false"]);
    cluster.until(&ids, |ids| !ids.contains(mirror) && ids.ends_with(container));
    // The next agent says of it what this one has said.
    crate::limits::shows(&cluster, &name, "{..ready}", "true");
    let since = ["get", "pod", &name, "-o", "jsonpath={.status.startTime} {.status.conditions}"];
    let before = cluster.ok(&since);
    cluster.meanwhile_without_agent(|| ());
    let probes = ["get", "--raw", &format!("/api/v1/nodes/{node}/proxy/metrics/probes")];
    cluster.until(&probes, |counts| counts.contains("successful"));
    assert_eq!(cluster.ok(&since), before);
    write("second");
    cluster.until(&["logs", &name], |said| said == "second");
    // The next agent takes it for a leftover, and is still ending that when there is a file again.
    let remove = || std::fs::remove_file(folder.join("own.yaml")).expect("removed");
    cluster.meanwhile_without_agent(remove);
    cluster.until(&["get", "pods"], |said| said.contains("No resources found"));
    write("third");
    // Most of the grace that a leftover has.
    std::thread::sleep(std::time::Duration::from_secs(20));
    cluster.until(&["logs", &name], |said| said == "third");
    remove();
    cluster.until(&["get", "pods"], |said| said.contains("No resources found"));
    assert_eq!(cluster.ctr(&["tasks", "list", "--quiet"]), "", "it is shown until it has ended");
}

#[test]
fn a_node_that_runs_out_of_memory_evicts_pods_and_gets_no_more() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    cluster.ok(&["run", "greedy", "--image=keelson.local/demo:1", "--restart=Never", "--", "sleep", "1234"]);
    cluster.ok(&["wait", "--for=condition=Ready", "pod/greedy", "--timeout=30s"]);
    // No machine has that much: the node is short of memory from its start.
    cluster.restart_with(&[
        "--eviction-hard",
        "memory.available<1Pi",
        "--system-reserved",
        "cpu=150m",
        "--agent-arg=kube-reserved=cpu=50m",
    ]);
    let left = "jsonpath={.items[0].status.allocatable.cpu} {.items[0].status.allocatable.memory}";
    cluster.until(&["get", "nodes", "-o", left], |left| left.ends_with("800m 0"));
    let status = ["get", "pod", "greedy", "-o", "jsonpath={.status.phase} {.status.reason} {.status.message}"];
    cluster.until(&status, |said| said.starts_with("Failed Evicted The node was low on resource: memory."));
    let taints = ["get", "nodes", "-o", "jsonpath={.items[0].spec.taints[*].key}"];
    cluster.until(&taints, |keys| keys.contains("node.kubernetes.io/memory-pressure"));
    cluster.ok(&["run", "late", "--image=keelson.local/demo:1"]);
    cluster.until(&["get", "events"], |said| said.contains("untolerated taint"));
}

/// Large pages that the kernel sets apart, for as long as this lives.
struct LargePages(String);

impl LargePages {
    const FILE: &str = "/sys/kernel/mm/hugepages/hugepages-2048kB/nr_hugepages";

    fn new(count: u32) -> Self {
        let before = std::fs::read_to_string(Self::FILE).expect("a kernel with large pages");
        std::fs::write(Self::FILE, count.to_string()).expect("set apart");
        Self(before)
    }
}

impl Drop for LargePages {
    fn drop(&mut self) {
        let _back = std::fs::write(Self::FILE, &self.0);
    }
}

#[test]
fn a_pod_may_have_memory_in_large_pages() {
    let _machine = Machine::take();
    let _pages = LargePages::new(4);
    let cluster = cluster_with_image();
    let amount = "jsonpath={.items[0].status.allocatable.hugepages-2Mi}";
    assert_eq!(cluster.ok(&["get", "nodes", "-o", amount]), "8Mi");
    let script = "stat -f -c %s /large; busybox fallocate -l 4M /large/file && stat -c %s /large/file";
    let pod = format!(
        r#"
apiVersion: v1
kind: Pod
metadata: {{name: large}}
spec:
  restartPolicy: Never
  containers:
  - name: main
    image: keelson.local/demo:1
    command: [sh, -c, "{script}"]
    resources: {{limits: {{hugepages-2Mi: 4Mi, memory: 64Mi}}}}
    volumeMounts: [{{name: large, mountPath: /large}}]
  volumes: [{{name: large, emptyDir: {{medium: HugePages}}}}]
"#
    );
    cluster.feed(&["apply", "-f", "-"], &pod);
    cluster.until(&["get", "pod", "large", "-o", "jsonpath={.status.phase}"], |phase| phase == "Succeeded");
    assert_eq!(cluster.ok(&["logs", "large"]), "2097152\n4194304\n");
    cluster.ok(&["delete", "pod", "large"]);
}

#[test]
fn a_pod_is_probed_by_grpc_and_sees_what_its_node_mounts_later() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    // etcd answers for its health, at the address that a pod on the node's network has.
    let ip = cluster.ok(&["get", "nodes", "-o", "jsonpath={.items[0].status.addresses[0].address}"]);
    let (port, mut etcd) = (free_port(), Command::new("etcd"));
    etcd.args(["listen", "advertise"].map(|flag| format!("--{flag}-client-urls=http://{ip}:{port}")));
    etcd.arg(format!("--listen-peer-urls=http://127.0.0.1:{}", free_port())).current_dir(cluster.dir.path());
    let etcd = Running(etcd.stderr(Stdio::null()).spawn().expect("etcd"));
    let shared = SmallDisk::new(cluster.dir.path().join("shared"), 1);
    assert!(Command::new("mount").arg("--make-shared").arg(&shared.0).status().expect("mount").success());
    let container = |name: &str, service: &str, propagation: &str| {
        json!({"name": name, "image": "keelson.local/demo:1", "command": ["sleep", "999"],
            "readinessProbe": {"grpc": {"port": port, "service": service}, "periodSeconds": 1, "timeoutSeconds": 9},
            "volumeMounts": [{"name": "v", "mountPath": "/v", "mountPropagation": propagation}]})
    };
    let spec = json!({"hostNetwork": true, "terminationGracePeriodSeconds": 0,
        "volumes": [{"name": "v", "hostPath": {"path": shared.0}}],
        "containers": [container("a", "", "HostToContainer"), container("b", "unknown", "None")]});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "spec": spec});
    cluster.feed(&["create", "-f", "-"], &pod.to_string());
    let ready = ["get", "pod", "p", "-o", "jsonpath={.status.phase} {.status.containerStatuses[*].ready}"];
    cluster.until(&["describe", "pod", "p"], |events| events.contains("unknown service"));
    cluster.until(&ready, |ready| ready == "Running true false");
    drop(etcd);
    cluster.until(&ready, |ready| ready == "Running false false");

    let later = SmallDisk::new(shared.0.join("later"), 1);
    std::fs::write(later.0.join("news"), "").expect("written");
    let seen = ["a", "b"].map(|container| cluster.ok(&["exec", "p", "-c", container, "--", "ls", "/v/later"]));
    assert_eq!(seen, ["news\n", ""]);
}
