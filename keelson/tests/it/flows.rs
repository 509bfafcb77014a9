//! What flows out of a pod: its log through rotations, its packets through a narrow pipe, its answers through TLS.

use std::io::{BufRead as _, BufReader, Write as _};
use std::os::fd::AsRawFd as _;
use std::path::Path;
use std::process::{Command, Stdio};

use nix::mount::{MsFlags, mount};
use serde_json::json;

use crate::cluster::{Cluster, Running, kill, signal, text};
use crate::containers::{Machine, cluster_with_flags, cluster_with_image, start_with_image};
use crate::limits::{REST, run, shows};
use crate::streams;
use crate::troubles::SmallDisk;

#[test]
fn who_follows_a_log_misses_no_line_when_it_is_rotated() {
    let _machine = Machine::take();
    let cluster =
        cluster_with_flags(&["--agent-arg=container-log-max-size=1Ki", "--agent-arg=container-log-max-files=2"]);
    let count =
        "i=0; until test -e /go; do sleep 0.1; done; until test -e /stop; do echo $i; i=$((i+1)); sleep 0.02; done";
    run(&cluster, "count", json!({}), &format!("echo ready; {count}; {REST}"), json!({}));
    cluster.until(&["logs", "count"], |said| said == "ready");
    let follower = cluster.kubectl_command(&["logs", "--follow", "count"]).stdout(Stdio::piped()).spawn();
    let mut follower = Running(follower.expect("kubectl"));
    let mut lines = BufReader::new(follower.0.stdout.take().expect("piped")).lines().map_while(Result::ok);
    assert_eq!(lines.next().as_deref(), Some("ready"));
    cluster.ok(&["exec", "count", "--", "touch", "/go"]);
    let first = |said: &str| said.lines().next().and_then(|line| line.parse::<usize>().ok()).unwrap_or(0);
    let mut rotated_at = 0;
    for _ in 0..2 {
        rotated_at = first(&cluster.until(&["logs", "count"], |said| first(said) > rotated_at));
    }
    assert!(lines.take(rotated_at + 1).eq((0..=rotated_at).map(|number| number.to_string())));
    let of_pod = std::fs::read_dir(cluster.data().join("agent/logs")).expect("logs").flatten().next().expect("one");
    assert!(std::fs::read_dir(of_pod.path().join("main")).expect("its files").count() <= 2);
    cluster.ok(&["exec", "count", "--", "touch", "/stop"]);
    cluster.until(&["logs", "--since=1s", "count"], str::is_empty);
}

#[test]
fn a_log_ends_in_order_only_if_it_is_whole() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    run(
        &cluster,
        "late",
        json!({}),
        &format!("echo ready; until test -e /go; do sleep 0.1; done; echo on; {REST}"),
        json!({}),
    );
    cluster.until(&["logs", "late"], |said| said == "ready");
    let follower = cluster.kubectl_command(&["logs", "--follow", "late"]).stdout(Stdio::piped()).spawn();
    let mut follower = Running(follower.expect("kubectl"));
    let mut lines = BufReader::new(follower.0.stdout.take().expect("piped")).lines().map_while(Result::ok);
    assert_eq!(lines.next().as_deref(), Some("ready"));
    // It dies with the agent's question in its socket.
    signal("-STOP", cluster.pid("containerd"));
    cluster.kubectl(&["logs", "late", "--request-timeout=1s"]);
    kill(cluster.pid("containerd"));
    cluster.until(&["exec", "late", "--", "sh", "-c", "echo back"], |said| said == "back");
    cluster.ok(&["exec", "late", "--", "touch", "/go"]);
    assert_eq!(lines.next().as_deref(), Some("on"));

    let of_pod = std::fs::read_dir(cluster.data().join("agent/logs")).expect("logs").flatten().next().expect("one");
    std::fs::remove_file(of_pod.path().join("main/0.log")).expect("removed");
    let gone = cluster.kubectl(&["logs", "late"]);
    assert!(!gone.status.success(), "{gone:?}");
}

#[test]
fn a_pod_has_the_bandwidth_that_it_asks_for_and_may_be_probed_by_tls() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    let node = cluster.ok(&["get", "nodes", "-o", "jsonpath={.items[0].status.addresses[0].address}"]);
    // The only server of TLS at hand is the API's.
    for scheme in ["HTTPS", "HTTP"] {
        let get = json!({"scheme": scheme, "host": node, "port": cluster.port, "path": "/livez"});
        let probe = json!({"readinessProbe": {"httpGet": get, "periodSeconds": 1}});
        run(&cluster, &scheme.to_lowercase(), json!({}), REST, probe);
    }
    shows(&cluster, "https", "{..containerStatuses[0].ready}", "true");
    cluster.until(&["describe", "pod", "http"], |events| events.contains("Readiness probe failed"));

    let slow = r#"{"metadata": {"annotations": {"kubernetes.io/ingress-bandwidth": "7M"}}}"#;
    cluster.ok(&["run", "slow", "--image=keelson.local/demo:1", "--overrides", slow, "--", "sh", "-c", REST]);
    shows(&cluster, "slow", "{.status.phase}", "Running");
    let path = format!("{}:/usr/sbin:/sbin", std::env::var("PATH").unwrap_or_default());
    let queues = text(&Command::new("tc").arg("qdisc").env("PATH", path).output().expect("tc"));
    assert!(queues.contains("rate 7Mbit"), "{queues}");
}

#[test]
fn collectors_find_logs_where_kubelet_keeps_them_and_scrapers_a_containers_present_life() {
    let _machine = Machine::take();
    let var_log = tempfile::tempdir().expect("a folder");
    let cluster = cluster_with_flags(&[&format!("--agent-arg=pod-logs-dir={}/pods", var_log.path().display())]);
    let (spec, mounts) = (json!({"volumes": [{"name": "v"}]}), json!([{"name": "v", "mountPath": "/v"}]));
    let script = format!("mkdir /v/once 2> /dev/null && exit; echo again; {REST}");
    run(&cluster, "twice", spec, &script, json!({"volumeMounts": mounts}));
    cluster.until(&["logs", "twice"], |said| said == "again");
    shows(&cluster, "twice", "{..restartCount}", "1");
    let id = cluster.ok(&["get", "pod", "twice", "-o", "jsonpath={.status.containerStatuses[0].containerID}"]);
    let link =
        var_log.path().join(format!("containers/twice_default_main-{}.log", id.trim_start_matches("containerd://")));
    assert!(std::fs::read_to_string(&link).expect("a log").ends_with(" stdout F again\n"));
    assert!(link.canonicalize().expect("a file").starts_with(var_log.path().join("pods")));

    let ask = |path: &str| {
        cluster.ok(&["get", "--raw", &format!("/api/v1/nodes/{}/proxy/{path}", crate::nodes::near(&cluster))])
    };
    assert_eq!(ask("stats/summary").matches(r#""name":"main""#).count(), 1);
    assert_eq!(ask("metrics/resource").matches("container_start_time_seconds{").count(), 1);

    cluster.ok(&["delete", "pod", "twice"]);
    let is_empty = |folder| std::fs::read_dir(var_log.path().join(folder)).expect("a folder").next().is_none();
    cluster.until(&["get", "pods"], |_| is_empty("pods") && is_empty("containers"));
}

fn mounts_in(folder: &Path) -> usize {
    let table = std::fs::read_to_string("/proc/self/mounts").expect("mounts");
    table.lines().filter_map(|line| line.split(' ').nth(1)).filter(|at| Path::new(at).starts_with(folder)).count()
}

#[test]
fn a_cluster_that_stops_leaves_the_disk_that_it_is_on() {
    let _machine = Machine::take();
    let cluster = Cluster::new();
    let disk = SmallDisk::new(cluster.data(), 2000);
    start_with_image(&cluster, &[]);
    run(&cluster, "p", json!({}), REST, json!({}));
    shows(&cluster, "p", "{.status.phase}", "Running");
    let is_left = |flags: &[&str]| {
        assert!(cluster.keelson("down", flags).status.success());
        assert_eq!(mounts_in(&disk.0), 1);
        disk.0.read_dir().expect("a folder").next().is_some()
    };
    assert!(is_left(&[]) && !is_left(&["--purge"]));
}

#[test]
fn a_mount_that_never_answers_holds_nothing_up() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    let volumes = ["all", "part"].map(|name| json!({"name": name, "emptyDir": {"sizeLimit": "1Mi"}}));
    let spec = json!({"volumes": volumes});
    let mounts = ["all", "part"].map(|name| json!({"name": name, "mountPath": format!("/{name}")}));
    run(&cluster, "p", spec, &format!("mkdir /part/in; echo here; {REST}"), json!({"volumeMounts": mounts}));
    cluster.until(&["logs", "p"], |said| said == "here");
    let uid = cluster.ok(&["get", "pod", "p", "-o", "jsonpath={.metadata.uid}"]);
    let volumes = cluster.data().join("agent/pods").join(uid).join("volumes/kubernetes.io~empty-dir");
    // FUSE, with a server that reads nothing.
    let _servers = ["all", "part/in"].map(|at| {
        let server = std::fs::File::options().read(true).write(true).open("/dev/fuse").expect("FUSE");
        let options = format!("fd={},rootmode=40000,user_id=0,group_id=0", server.as_raw_fd());
        mount(Some("mute"), &volumes.join(at), Some("fuse"), MsFlags::empty(), Some(options.as_str()))
            .expect("mounted");
        server
    });
    // Volumes are brought up to date for that.
    cluster.ok(&["label", "pod", "p", "a=b"]);
    let path = format!("/api/v1/nodes/{}/proxy/stats/summary", crate::nodes::near(&cluster));
    let summary = cluster.until(&["get", "--raw", &path], |summary| summary.contains(r#""name":"part""#));
    assert!(!summary.contains(r#""name":"all""#), "what a pod has mounted isn't the node's");
    cluster.ok(&["exec", "p", "--", "sh", "-c", "head -c 2000000 /dev/zero > /part/much"]);
    shows(&cluster, "p", "{.status.phase} {.status.reason}", "Failed Evicted");
    cluster.until(&["get", "pods"], |_| mounts_in(&volumes) == 0);
}

#[test]
fn a_machines_own_node_is_where_manifests_look_for_kubelet() {
    let (_machine, usual) = (Machine::take(), Path::new("/var/lib/kubelet"));
    let (mut cluster, is_anothers) = (Cluster::new(), usual.exists());
    cluster.dir = tempfile::tempdir_in("/var/lib").expect("a folder");
    start_with_image(&cluster, &[]);
    let paths = [("plugins", "/var/lib/kubelet/device-plugins"), ("logs", "/var/log")];
    let volumes = paths.map(|(name, path)| json!({"name": name, "hostPath": {"path": path}}));
    let mounts = paths.map(|(name, path)| json!({"name": name, "mountPath": path}));
    run(
        &cluster,
        "collector",
        json!({"volumes": volumes}),
        &format!("echo here; {REST}"),
        json!({"volumeMounts": mounts}),
    );
    let look = |script: &str, wanted: &str| {
        cluster.until(&["exec", "collector", "--", "sh", "-c", script], |said| said.ends_with(wanted));
    };
    let as_nobody = |what: &str| {
        let script = format!("cat {}/{what}", cluster.data().display());
        Command::new("setpriv").args(["--reuid=65534", "--regid=65534", "--clear-groups", "sh", "-c", &script]).output()
    };
    assert!(Command::new("chmod").arg("755").arg(cluster.dir.path()).status().expect("chmod").success());
    look("ls /var/run/secrets/kubernetes.io/serviceaccount", "token");
    let read = ["state.json", "agent/pods/*/volumes/*/*/token"].map(|what| as_nobody(what).expect("setpriv"));
    assert_eq!(read.map(|output| output.status.success()), [true, false], "no other user has a pod's token");
    look("cat /var/log/containers/collector_default_main-*.log", "stdout F here");
    if !is_anothers {
        look("ls /var/lib/kubelet/device-plugins/*.sock", "kubelet.sock");
        // As a storage driver does, whether or not the machine's mounts are shared.
        let spec = json!({"volumes": [{"name": "v", "hostPath": {"path": "/var/lib/kubelet/plugins"}}]});
        let mount = json!({"name": "v", "mountPath": "/v", "mountPropagation": "Bidirectional"});
        let mighty = json!({"securityContext": {"privileged": true}, "volumeMounts": [mount]});
        let script = format!("mkdir /v/d && mount -t tmpfs none /v/d && touch /v/d/file && echo staged; {REST}");
        run(&cluster, "driver", spec, &script, mighty);
        cluster.until(&["logs", "driver"], |said| said == "staged");
        assert!(usual.join("plugins/d/file").exists());
    }
    assert!(cluster.keelson("down", &["--purge"]).status.success());
    assert_eq!(mounts_in(cluster.dir.path()), 0);
    assert_eq!(usual.symlink_metadata().is_ok(), is_anothers);
}

#[test]
fn services_have_their_names_in_the_domain_that_pods_search() {
    let _machine = Machine::take();
    let cluster = cluster_with_flags(&["--agent-arg=cluster-domain=own.example"]);
    run(&cluster, "asker", json!({}), REST, json!({}));
    let ask = ["exec", "asker", "--", "nslookup", "-type=a", "kubernetes.default.svc.own.example"];
    cluster.until(&ask, |said| said.contains("Address: 10.96.0.1\n") || said.ends_with("Address: 10.96.0.1"));
}

#[test]
fn a_command_that_ends_while_it_is_still_spoken_to_is_heard_to_the_end() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    run(&cluster, "host", json!({}), REST, json!({}));
    shows(&cluster, "host", "{.status.phase}", "Running");
    for is_by_websocket in ["true", "false"].repeat(10) {
        let mut command = cluster.kubectl_command(&["exec", "-i", "host", "--", "sh", "-c", "head -c 1; exit 3"]);
        command.env("KUBECTL_REMOTE_COMMAND_WEBSOCKETS", is_by_websocket);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("kubectl");
        let mut input = child.stdin.take().expect("piped");
        // A trickle: of a flood that nobody reads, containerd 1.6 may never tell the end.
        std::thread::spawn(move || {
            while input.write_all(b"y").is_ok() {
                std::thread::sleep(std::time::Duration::from_micros(200));
            }
        });
        let output = child.wait_with_output().expect("kubectl");
        assert!(output.status.code() == Some(3) && output.stdout == b"y", "{is_by_websocket}: {output:?}");
    }
}

#[test]
fn a_command_whose_runtime_dies_has_not_succeeded() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    run(&cluster, "host", json!({}), REST, json!({}));
    shows(&cluster, "host", "{.status.phase}", "Running");
    let said = crate::streams::until_cut_off(&cluster, "host", || kill(cluster.pid("containerd")));
    assert!(said.contains(r#""status":"Failure""#), "{said:?}");
    cluster.until(&["exec", "host", "--", "echo", "back"], |said| said == "back");
}

#[test]
fn a_network_of_anothers_is_waited_for_and_left_alone() {
    let _machine = Machine::take();
    let cluster = cluster_with_flags(&["--agent-arg=foreign-cni"]);
    let said = ["get", "nodes", "-o", "jsonpath={..conditions[?(@.type=='Ready')].message}"];
    cluster.until(&said, |why| why.contains("cni plugin not initialized"));
    let folder = cluster.data().join("containerd/cni");
    let ipam =
        json!({"type": "host-local", "subnet": "10.245.7.0/24", "dataDir": cluster.dir.path().join("addresses")});
    let list = json!({"cniVersion": "0.4.0", "name": "foreign", "plugins": [{"type": "ptp", "ipam": ipam}]});
    std::fs::write(folder.join("99-foreign.conflist"), list.to_string()).expect("written");
    run(&cluster, "guest", json!({}), REST, json!({}));
    cluster.ok(&["wait", "--for=condition=Ready", "pod/guest", "--timeout=60s"]);
    shows(&cluster, "guest", "{.status.podIP}", "10.245.7.");
    assert_eq!(std::fs::read_dir(folder).expect("a folder").count(), 1);
    let own = text(&Command::new("sh").args(["-c", "nft list tables; ip link"]).output().expect("sh"));
    assert!(["keelson-pods", "keelson0", "keelson-vxlan"].iter().all(|name| !own.contains(name)), "{own}");
}

#[test]
fn probes_give_up_on_who_is_silent_and_may_ask_another_host() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = listener.local_addr().expect("an address").port();
    let probes = [
        ("http", json!({"httpGet": {"port": 9}})),
        ("grpc", json!({"grpc": {"port": 9}})),
        ("tcp", json!({"tcpSocket": {"host": "127.0.0.1", "port": port}})),
    ];
    for (name, probe) in probes {
        run(&cluster, name, json!({}), "exec busybox nc -ll -p 9 -e sleep 1000", json!({"readinessProbe": probe}));
    }
    shows(&cluster, "tcp", "{..ready}", "true");
    cluster.until(&["describe", "pod", "http"], |events| events.contains("context deadline exceeded"));
    cluster.until(&["describe", "pod", "grpc"], |events| events.contains("probe failed: timeout: "));
}

#[test]
fn kubectl_and_each_websocket_protocol_attach_to_a_container_that_runs() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    let own = json!({"stdin": true, "stdinOnce": true});
    run(&cluster, "ear", json!({"restartPolicy": "Never"}), "read line; echo heard: $line", own.clone());
    shows(&cluster, "ear", "{.status.phase}", "Running");
    assert_eq!(cluster.feed(&["attach", "-i", "--quiet", "ear"], "knock\n"), "heard: knock\n");
    for protocol in ["", "base64.", "v4.", "v4.base64.", "v5."].map(|form| format!("{form}channel.k8s.io")) {
        let pod = protocol.replace('.', "-");
        run(&cluster, &pod, json!({"restartPolicy": "Never"}), "read line; echo $line", own.clone());
        shows(&cluster, &pod, "{.status.phase}", "Running");
        streams::attach(&cluster, &pod, &protocol);
    }
}

#[test]
fn a_node_is_measured_beside_its_runtime() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    let [kubeconfig, socket, report] = ["kubeconfig", "containerd/containerd.sock", "report.json"]
        .map(|it| cluster.data().join(it).display().to_string());
    let (node, agent) = (crate::nodes::near(&cluster), cluster.pid("agent").to_string());
    let place = ["--kubeconfig", &kubeconfig, "--node", &node, "--container-runtime-endpoint", &socket];
    let little = ["--pods=3", "--singly=1", "--idle=1", "--agent-pid", &agent, "--json", &report];
    let ended = cluster.keelson_plain(&[&["bench", "node"], &place[..], &little].concat());
    assert!(ended.status.success(), "{}", text(&ended));
    let report: serde_json::Value = serde_json::from_slice(&std::fs::read(report).expect("a report")).expect("JSON");
    for figure in ["beyond_ms", "together_seconds", "plain_loop_seconds", "agent_megabytes"] {
        assert!(report[figure].as_f64() > Some(0.0), "{figure}: {report}");
    }
    cluster.until(&["get", "pods"], |_| cluster.ctr(&["containers", "list", "--quiet"]).is_empty());
}
