//! The control plane and the store, killed and controlled: no containers run.

use std::io::{BufRead as _, BufReader};
use std::net::{Ipv4Addr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use http::Request;
use kube::client::Body;
use serde_json::json;

use crate::cluster::{Cluster, Running, kill, signal, text};
use crate::ports::free_port;

/// Applies maps one by one; once a few are acknowledged `disturb` happens. Returns those acknowledged and the longest gap.
fn write_through(
    cluster: &Cluster,
    prefix: &str,
    count: usize,
    disturb: impl FnOnce() + Send,
) -> (Vec<String>, Duration) {
    let (under_way, begun) = std::sync::mpsc::channel();
    std::thread::scope(|scope| {
        let writer = scope.spawn(move || {
            let (mut acknowledged, mut longest, mut last) = (Vec::new(), Duration::ZERO, Instant::now());
            for n in 0..count {
                let name = format!("{prefix}{n:03}");
                if cluster.kubectl(&["create", "cm", &name, "--from-literal=a=1"]).status.success() {
                    longest = longest.max(last.elapsed());
                    last = Instant::now();
                    acknowledged.push(name);
                    if acknowledged.len() == 5 {
                        under_way.send(()).expect("a waiting test");
                    }
                }
            }
            (acknowledged, longest)
        });
        begun.recv().expect("five acknowledged writes");
        disturb();
        writer.join().expect("no panic")
    })
}

#[test]
fn the_certificate_that_nodes_are_shown_opens_nodes_alone() {
    let cluster = Cluster::new();
    cluster.up("none");
    let flags = [("certificate", "crt"), ("key", "key")]
        .map(|(flag, file)| format!("--client-{flag}={}/pki/kubelet-client.{file}", cluster.data().display()));
    let config = format!("--kubeconfig={}/kubeconfig", cluster.data().display());
    cluster.ok(&[&config, "config", "set-credentials", "shown", &flags[0], &flags[1]]);
    let may = |what: &[&str]| cluster.kubectl(&[&["--user=shown", "auth", "can-i", "get"], what].concat()).status;
    assert!(may(&["nodes", "--subresource=proxy"]).success());
    assert!(!may(&["secrets"]).success());
}

#[test]
fn a_cluster_survives_whatever_is_killed() {
    let cluster = Cluster::new();
    let shown = cluster.up("none");
    assert!(shown.contains("ready in ") && shown.contains("export KUBECONFIG="), "{shown}");
    assert!(cluster.kubectl(&["get", "ns", "default"]).status.success());

    let leader = cluster.leader();
    let (mut all, gap) = write_through(&cluster, "leader-", 200, || kill(cluster.pid(&leader)));
    println!("the store's leader killed: {} of 200 acknowledged, longest gap {gap:?}", all.len());
    assert!(all.len() > 150, "writes resumed: {}", all.len());

    let (more, gap) = write_through(&cluster, "plane-", 30, || kill(cluster.pid("control-plane")));
    println!("the control plane killed: {} of 30 acknowledged, longest gap {gap:?}", more.len());
    all.extend(more);
    let there = cluster.maps();
    let lost: Vec<&String> = all.iter().filter(|name| !there.contains(name)).collect();
    assert!(lost.is_empty(), "acknowledged and lost: {lost:?}");

    // Power cut: the supervisor takes every process with it.
    kill(cluster.state()["pid"].as_i64().expect("a pid"));
    let deadline = Instant::now() + Duration::from_secs(10);
    while TcpListener::bind((Ipv4Addr::UNSPECIFIED, cluster.port)).is_err() {
        assert!(Instant::now() < deadline, "children outlived their supervisor");
    }
    cluster.up("none");
    let there = cluster.maps();
    let lost: Vec<&String> = all.iter().filter(|name| !there.contains(name)).collect();
    assert!(lost.is_empty(), "lost by the power cut: {lost:?}");

    assert!(cluster.keelson("down", &[]).status.success());
    assert!(!cluster.kubectl(&["get", "ns"]).status.success());
    assert!(cluster.keelson("down", &["--purge"]).status.success());
    assert!(!cluster.data().exists());
}

#[test]
fn controllers_make_keep_and_collect() {
    let cluster = Cluster::new();
    cluster.up("none");
    let pods = ["get", "pods", "-l", "app=web", "-o", "jsonpath={.items[*].metadata.name}"];
    let count = |n: usize| move |shown: &str| shown.split_whitespace().count() == n;
    cluster.ok(&["create", "deployment", "web", "--image=web:1", "--replicas=3"]);
    let first = cluster.until(&pods, count(3));
    // A deleted pod is replaced by another.
    let victim = first.split_whitespace().next().expect("a pod");
    cluster.ok(&["delete", "pod", victim]);
    cluster.until(&pods, |shown| shown.split_whitespace().count() == 3 && !shown.contains(victim));
    cluster.ok(&["scale", "deployment", "web", "--replicas=1"]);
    cluster.until(&pods, count(1));
    cluster.ok(&["set", "image", "deployment/web", "web=web:2"]);
    cluster.until(&["rollout", "history", "deployment/web"], |shown| shown.contains("\n2 "));
    cluster.ok(&["expose", "deployment", "web", "--port=80"]);
    let slices = ["get", "endpointslices", "-l", "kubernetes.io/service-name=web", "-o", "name"];
    cluster.until(&slices, count(1));
    cluster.ok(&["delete", "service", "web"]);
    cluster.until(&slices, count(0));
    // In the foreground the Deployment waits for its pods; kubectl waits for the Deployment.
    cluster.ok(&["delete", "deployment", "web", "--cascade=foreground", "--timeout=30s"]);
    assert_eq!(cluster.ok(&["get", "rs,pods", "-o", "name"]).trim(), "");
    cluster.ok(&["create", "namespace", "x"]);
    cluster.until(&["-n", "x", "get", "sa,cm", "-o", "name"], count(2));
    cluster.ok(&["-n", "x", "create", "deployment", "y", "--image=z"]);
    cluster.ok(&["delete", "namespace", "x", "--timeout=30s"]);
    assert!(text(&cluster.kubectl(&["get", "namespace", "x"])).contains("not found"));
}

#[test]
fn who_may_edit_may_do_what_roles_add_to_that() {
    let cluster = Cluster::new();
    cluster.up("none");
    cluster.ok(&["create", "rolebinding", "bob", "--clusterrole=edit", "--user=bob"]);
    let may =
        |resource: &str| text(&cluster.kubectl(&["auth", "can-i", "create", resource, "--as=bob"])).starts_with("yes");
    let rules = ["get", "clusterrole", "edit", "-o", "jsonpath={.rules[*].resources}"];
    cluster.until(&rules, |_| may("resourceclaims.resource.k8s.io"));
    assert!(!may("limitranges"));
    cluster.ok(&["create", "clusterrole", "limits", "--verb=create", "--resource=limitranges"]);
    cluster.ok(&["label", "clusterrole", "limits", "rbac.authorization.k8s.io/aggregate-to-edit=true"]);
    cluster.until(&rules, |_| may("limitranges"));
}

#[test]
fn of_several_controllers_one_acts_and_another_when_it_hangs_or_dies() {
    let cluster = Cluster::new();
    cluster.up_with("none", &["--server-arg=api-only"]);
    let has = |count: usize| {
        cluster.ok(&["scale", "deployment", "web", &format!("--replicas={count}")]);
        cluster.until(&["get", "deployment", "web", "-o", "jsonpath={.status.replicas}"], |n| n == count.to_string());
        let lease = ["-n", "kube-system", "get", "lease", "kube-controller-manager"];
        cluster.ok(&[&lease[..], &["-o", "jsonpath={.spec.holderIdentity}"]].concat())
    };
    let create = ["create", "deployment", "web", "--image=web:1", "-o", "jsonpath={.metadata.resourceVersion}"];
    let since = cluster.ok(&create);
    let first = cluster.controllers();
    let leader = has(5);
    let second = cluster.controllers();
    assert_eq!(has(20), leader);

    signal("-STOP", first.0.id().into());
    let next = has(40);
    assert_ne!(next, leader);
    // It wakes to find 20 pods missing, and makes none.
    signal("-CONT", first.0.id().into());
    assert_eq!(has(60), next);
    drop(second);
    assert_ne!(has(80), next);
    let history = format!("/api/v1/pods?watch=1&timeoutSeconds=1&resourceVersion={since}");
    assert_eq!(cluster.ok(&["get", "--raw", &history]).matches(r#""type":"ADDED""#).count(), 80, "pods ever made");
}

/// As by default in Kubernetes. The collector once waited for ever to have listed the others.
#[test]
fn controllers_need_no_more_than_the_stable_kinds() {
    let cluster = Cluster::new();
    cluster.up_with("hollow", &["--server-arg=runtime-config=api/alpha=false,api/beta=false"]);
    assert!(!cluster.ok(&["api-versions"]).contains("resource.k8s.io/v1beta1"));
    cluster.ok(&["create", "namespace", "a"]);
    cluster.ok(&["-n=a", "create", "deployment", "web", "--image=web:1", "--replicas=2"]);
    cluster.ok(&["-n=a", "rollout", "status", "deployment", "web", "--timeout=60s"]);
    cluster.ok(&["-n=a", "delete", "deployment", "web"]);
    cluster.until(&["-n=a", "get", "replicasets,pods", "-o=name"], str::is_empty);
    cluster.ok(&["delete", "namespace", "a", "--timeout=60s"]);
}

#[test]
fn what_cannot_work_is_one_clear_line() {
    let cluster = Cluster::new();
    let taken = TcpListener::bind((Ipv4Addr::UNSPECIFIED, 0)).expect("a port");
    let port = taken.local_addr().expect("an address").port().to_string();
    let output = cluster.keelson("up", &["--port", &port]);
    let shown = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(
        !output.status.success() && shown.contains(&format!("port {port} (the Kubernetes API) is not free")),
        "{shown}"
    );
    assert!(shown.contains("--port"), "{shown}");
    let even = text(&cluster.keelson("up", &["--store-members", "2"]));
    assert!(even.contains("choose 1, 3, 5 or 7"), "{even}");
    let file = cluster.dir.path().join("file");
    std::fs::write(&file, "").expect("write");
    let output =
        Command::new(env!("CARGO_BIN_EXE_keelson")).arg("up").arg("--data-dir").arg(&file).output().expect("keelson");
    assert!(text(&output).contains("choose another with --data-dir"), "{}", text(&output));
    let bare = Command::new(env!("CARGO_BIN_EXE_keelson"))
        .args(["up", "--runtime", "containerd", "--data-dir"])
        .arg(cluster.data())
        .env("PATH", "/nonexistent")
        .output()
        .expect("keelson");
    let said = text(&bare);
    assert!(
        !bare.status.success()
            && said.contains("containerd")
            && said.contains("missing; on Debian: apt-get install containerd"),
        "{said}"
    );
    let nothing = Command::new(env!("CARGO_BIN_EXE_keelson"))
        .args(["down", "--data-dir", "/nonexistent"])
        .output()
        .expect("keelson");
    assert!(text(&nothing).contains("there is no cluster in /nonexistent"), "{}", text(&nothing));
}

#[test]
fn clusters_that_start_together_share_no_port() {
    let clusters = [Cluster::new(), Cluster::new()];
    let from = format!("--ports-from={}", crate::ports::free_ports(6).start);
    let starting = clusters.each_ref().map(|cluster| {
        let mut up = cluster.keelson_command("up");
        up.args([&format!("--port={}", cluster.port), &from, "--store-members=1", "--runtime=hollow", "--detach"]);
        up.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("keelson")
    });
    for output in starting.map(|up| up.wait_with_output().expect("an end")) {
        assert!(output.status.success(), "{}", text(&output));
    }
}

#[test]
fn ctrl_c_stops_everything() {
    let cluster = Cluster::new();
    let mut up = cluster.up_command().args(["--runtime", "none"]).stdout(Stdio::piped()).spawn().expect("keelson");
    let mut lines = BufReader::new(up.stdout.take().expect("piped")).lines().map_while(Result::ok);
    assert!(lines.any(|line| line.starts_with("ready in ")));
    let components = cluster.state()["components"].as_array().cloned().expect("components");
    let pids: Vec<String> = components.iter().map(|c| c["pid"].to_string()).collect();
    assert!(pids.len() == 4 && pids.iter().all(|pid| Path::new("/proc").join(pid).exists()), "{pids:?}");
    let sent = Command::new("kill").args(["-INT", &up.id().to_string()]).status().expect("kill");
    assert!(sent.success());
    assert_eq!(lines.last().as_deref(), Some("stopped"));
    assert!(up.wait().expect("ended").success());
    assert!(pids.iter().all(|pid| !Path::new("/proc").join(pid).exists()), "{pids:?}");
}

#[test]
fn a_damaged_store_says_what_is_damaged() {
    let cluster = Cluster::new();
    cluster.up("none");
    assert!(cluster.keelson("down", &[]).status.success());
    let five = text(&cluster.keelson("up", &["--store-members", "5"]));
    assert!(five.contains("belongs to 3 store member(s), not 5"), "{five}");
    for member in ["store-1", "store-2"] {
        let log = cluster.data().join("store").join(member).join("log/0000000000000001.log");
        let mut bytes = std::fs::read(&log).expect("a log");
        bytes[60] ^= 0xff;
        std::fs::write(&log, bytes).expect("written");
    }
    let port = cluster.port.to_string();
    let output = cluster.keelson("up", &["--port", &port, "--runtime", "none"]);
    let said = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(!output.status.success() && said.lines().count() == 1, "{said}");
    assert!(said.contains("log/0000000000000001.log is damaged at byte"), "{said}");
    assert!(said.contains("or restore all from a backup"), "{said}");
}

/// A server in the cluster's place, with its certificates; and the file of its store's settings.
fn with_its_store_within(cluster: &Cluster) -> (Command, PathBuf) {
    cluster.up("none");
    assert!(cluster.keelson("down", &[]).status.success());
    let (pki, file) = (cluster.data().join("pki"), cluster.dir.path().join("member.yaml"));
    let (client, peer) = (free_port(), free_port());
    let (client, peer) = (format!("http://127.0.0.1:{client}"), format!("http://127.0.0.1:{peer}"));
    let settings = json!({"name": "only", "data-dir": cluster.dir.path().join("only"), "listen-client-urls": client,
        "advertise-client-urls": client, "listen-peer-urls": peer, "initial-advertise-peer-urls": peer});
    std::fs::write(&file, settings.to_string()).expect("written");
    let mut command = Command::new(env!("CARGO_BIN_EXE_keelson"));
    command.args(["server", "--advertise-address", "127.0.0.1", "--listen", &format!("127.0.0.1:{}", cluster.port)]);
    for (flag, name) in [("tls-cert-file", "apiserver.crt"), ("tls-key-file", "apiserver.key")] {
        command.arg(format!("--{flag}")).arg(pki.join(name));
    }
    command.arg("--client-ca-file").arg(pki.join("cluster-ca.crt")).arg("--store-config-file").arg(&file);
    (command, file)
}

/// The API, its controllers and the store in one process, for who needs no more.
#[test]
fn a_server_may_have_its_store_within() {
    let cluster = Cluster::new();
    let (mut command, file) = with_its_store_within(&cluster);
    let mut server = command.spawn().expect("a server");
    cluster.until(&["get", "serviceaccount", "default", "-o", "name"], |shown| shown == "serviceaccount/default");
    cluster.ok(&["create", "cm", "kept", "--from-literal=a=1"]);
    kill(server.id().into());
    server.wait().expect("an end");
    let mut server = command.spawn().expect("a server");
    cluster.until(&["get", "cm", "kept", "-o", "jsonpath={.data.a}"], |shown| shown == "1");
    signal("-TERM", server.id().into());
    assert!(server.wait().expect("an end").success());

    std::fs::write(&file, "no-such-setting: 1").expect("written");
    let said = text(&command.output().expect("keelson"));
    assert!(said.contains("no-such-setting is no setting of the store"), "{said}");
}

/// As client-go asks: the pages have 100 MB, and zipped they leave 5.
#[test]
fn each_page_of_a_list_takes_the_memory_of_those_before_it() {
    let cluster = Cluster::new();
    let (mut command, _) = with_its_store_within(&cluster);
    command.args(["--api-only", "--disable-admission-plugins=ServiceAccount"]);
    let server = Running(command.spawn().expect("a server"));
    cluster.until(&["get", "--raw=/readyz"], |shown| shown == "ok");
    let kubeconfig = format!("--kubeconfig={}", cluster.data().join("kubeconfig").display());
    let pods = ["bench", "api", "get", "--objects=17000", "--replicas=10", "--total=1", "--keep", &kubeconfig];
    let made = cluster.keelson_plain(&pods);
    assert!(made.status.success(), "{}", text(&made));
    let own_mib = || {
        let status = std::fs::read_to_string(format!("/proc/{}/status", server.0.id())).expect("it runs");
        let kib = status.split_whitespace().skip_while(|word| *word != "RssAnon:").nth(1);
        kib.and_then(|kib| kib.parse::<i64>().ok()).expect("a number") >> 10
    };
    let (runtime, before) = (tokio::runtime::Runtime::new().expect("a runtime"), own_mib());
    let list = Request::get("/api/v1/pods").header("accept", "application/vnd.kubernetes.protobuf");
    let list = list.header("accept-encoding", "gzip").body(Body::empty()).expect("a request");
    // Protobuf begins with its length: when the head comes, all pages have been read.
    let answer = runtime.block_on(async { cluster.client(None).await.send(list).await }).expect("an answer");
    let grown = own_mib() - before;
    println!("{grown} MiB more");
    assert!(answer.status().is_success() && grown < 48, "{}; {grown} MiB more", answer.status());
}

#[test]
fn under_the_name_etcd_it_is_the_store() {
    let dir = tempfile::tempdir().expect("a folder");
    let link = dir.path().join("etcd");
    std::os::unix::fs::symlink(env!("CARGO_BIN_EXE_keelson"), &link).expect("a link");
    let help = Command::new(&link).arg("--help").output().expect("etcd");
    assert!(text(&help).contains("--initial-cluster-token"), "{}", text(&help));
    let unknown = Command::new(&link).arg("--no-such-flag").output().expect("etcd");
    assert!(!unknown.status.success() && text(&unknown).contains("--no-such-flag"), "{}", text(&unknown));
}
