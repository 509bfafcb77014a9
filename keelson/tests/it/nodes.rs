//! Other machines, each a network of its own on this one: joined by the command that `keelson token` shows, then cut off.

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Output, Stdio};
use std::time::Duration;

use crate::cluster::{Cluster, Running, signal, text};
use crate::containers::{Machine, cluster_with_image, demo_archive};

/// Another machine as far as networks go. All are on one link, which this machine's node address isn't on.
pub(crate) struct Elsewhere {
    dir: tempfile::TempDir,
    name: String,
    is_first: bool,
}

const SWITCH: &str = "keelson-switch";
const LINK: &str = "172.31.77";
const LINK6: &str = "fd00:172:31:77:";

fn run(program: &str, arguments: &[&str]) -> Output {
    let path = format!("{}:/usr/sbin:/sbin", std::env::var("PATH").unwrap_or_default());
    let output = Command::new(program).args(arguments).env("PATH", path).output().expect(program);
    assert!(output.status.success(), "{program} {arguments:?}: {}", text(&output));
    output
}

fn ip(arguments: &str) {
    run("ip", &arguments.split(' ').collect::<Vec<_>>());
}

fn remove_switch() {
    // There may be none.
    let _ = Command::new("ip").args(["link", "delete", SWITCH]).output();
}

impl Elsewhere {
    /// `host` ends its addresses; the first has 2, and lays the link.
    fn new(host: u8) -> Self {
        let name = format!("keelson{host}{}", std::process::id());
        ip(&format!("netns add {name}"));
        let own = Self { dir: tempfile::tempdir().expect("a folder"), name: name.clone(), is_first: host == 2 };
        if own.is_first {
            remove_switch();
            ip(&format!("link add {SWITCH} address 02:00:ac:1f:4d:01 up type bridge"));
            ip(&format!("addr add {LINK}.1/24 dev {SWITCH}"));
            // Nobody else is on the link: addresses needn't be tried first.
            ip(&format!("addr add {LINK6}:1/64 dev {SWITCH} nodad"));
        }
        ip(&format!("link add {name} type veth peer name eth0 netns {name}"));
        ip(&format!("link set {name} master {SWITCH} up"));
        for inside in ["link set lo up", "link set eth0 up"] {
            ip(&format!("-n {name} {inside}"));
        }
        ip(&format!("-n {name} addr add {LINK}.{host}/24 dev eth0"));
        ip(&format!("-n {name} addr add {LINK6}:{host}/64 dev eth0 nodad"));
        ip(&format!("-n {name} route add default via {LINK}.1"));
        ip(&format!("-n {name} -6 route add default via {LINK6}:1"));
        own
    }

    pub(crate) fn data(&self) -> String {
        self.dir.path().join("data").display().to_string()
    }

    /// A program that runs there.
    pub(crate) fn run(&self, program: &str, arguments: &[&str]) -> Output {
        let network = format!("--net=/var/run/netns/{}", self.name);
        run("nsenter", &[&[network.as_str(), program], arguments].concat())
    }

    fn connect(&self, up: bool) {
        ip(&format!("link set {} {}", self.name, if up { "up" } else { "down" }));
    }
}

impl Drop for Elsewhere {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for log in ["up", "agent"] {
                println!("{}", std::fs::read_to_string(format!("{}/logs/{log}.log", self.data())).unwrap_or_default());
            }
        }
        let _ = Command::new(env!("CARGO_BIN_EXE_keelson")).args(["down", "--data-dir", &self.data()]).output();
        let _ = Command::new("ip").args(["link", "delete", &self.name]).output();
        let _ = Command::new("ip").args(["netns", "delete", &self.name]).output();
        if self.is_first {
            remove_switch();
        }
    }
}

/// A server on a node, which tells in its log who has asked.
pub(crate) fn server(name: &str, node: &str) -> String {
    format!(
        r#"
apiVersion: v1
kind: Pod
metadata: {{name: {name}, labels: {{app: web}}}}
spec:
  nodeName: {node}
  terminationGracePeriodSeconds: 0
  containers:
  - name: main
    image: keelson.local/demo:1
    command: [sh, -c, "mkdir /www; hostname > /www/index.html; exec httpd -f -v -p 8080 -h /www"]
    readinessProbe: {{httpGet: {{path: /, port: 8080}}, periodSeconds: 1}}
---
"#
    )
}

/// Pods that may be gone from an unreachable node after a second; one of each wants the far node first.
const WORKLOADS: &str = r#"
apiVersion: apps/v1
kind: Deployment
metadata: {name: free}
spec:
  selector: {matchLabels: {app: free}}
  template:
    metadata: {labels: {app: free}}
    spec:
      terminationGracePeriodSeconds: 0
      tolerations: [{key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 1}]
      affinity: {nodeAffinity: {preferredDuringSchedulingIgnoredDuringExecution: [{weight: 100, preference: {matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [far]}]}}]}}
      containers: [{name: main, image: "keelson.local/demo:1", command: [sleep, "1234"]}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: one}
spec:
  serviceName: one
  selector: {matchLabels: {app: one}}
  template:
    metadata: {labels: {app: one}}
    spec:
      terminationGracePeriodSeconds: 1
      tolerations: [{key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 1}]
      affinity: {nodeAffinity: {preferredDuringSchedulingIgnoredDuringExecution: [{weight: 100, preference: {matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [far]}]}}]}}
      containers: [{name: main, image: "keelson.local/demo:1", command: [sleep, "1234"]}]
"#;

pub(crate) fn joined(cluster: &Cluster) -> Elsewhere {
    joined_as(cluster, "far", 2, &[])
}

/// A machine whose programs have these variables.
pub(crate) fn joined_as(cluster: &Cluster, node: &str, host: u8, variables: &[String]) -> Elsewhere {
    let far = Elsewhere::new(host);
    let archive = demo_archive(cluster);
    let imported = cluster.keelson_plain(&["image", "import", &archive, "--data-dir", &far.data()]);
    assert!(imported.status.success(), "{}", text(&imported));
    let shown = text(&cluster.keelson("token", &[]));
    let words: Vec<&str> = shown.split_whitespace().skip(1).collect();
    assert_eq!(words.first(), Some(&"join"), "{shown}");
    let data = far.data();
    let others = ["--data-dir", &data, "--node-name", node, "--detach"];
    let variables: Vec<&str> = variables.iter().map(String::as_str).collect();
    let said = text(&far.run("env", &[&variables[..], &[env!("CARGO_BIN_EXE_keelson")], &words, &others].concat()));
    assert!(said.contains(&format!("node {node} of https://")) && said.contains("ready in"), "{said}");
    let token = words.iter().skip_while(|word| **word != "--token").nth(1).expect("a token");
    let processes = std::fs::read_dir("/proc").expect("processes").flatten();
    let mut arguments = processes.filter_map(|process| std::fs::read_to_string(process.path().join("cmdline")).ok());
    assert!(!arguments.any(|line| line.contains(token)), "every user of the machine could join by it");
    far
}

/// A pod on each of two machines: by their own addresses and by those of a Service.
pub(crate) fn pods_reach_each_other(cluster: &Cluster, near: &str) {
    cluster.feed(&["apply", "-f", "-"], &(server("here", near) + &server("there", "far")));
    cluster.ok(&["wait", "--for=condition=Ready", "pod/here", "pod/there", "--timeout=60s"]);
    let address = |pod: &str| cluster.ok(&["get", "pod", pod, "-o", "jsonpath={.status.podIP}"]);
    let ask = |from: &str, whom: &str| cluster.ok(&["exec", from, "--", "wget", "-q", "-O", "-", whom]);
    for (from, to) in [("here", "there"), ("there", "here")] {
        let ip = address(to);
        let host = if ip.contains(':') { format!("[{ip}]") } else { ip };
        assert_eq!(ask(from, &format!("http://{host}:8080/")).trim(), to);
        // As itself, not as its node: policies go by that.
        assert!(cluster.ok(&["logs", to]).contains(&format!("{}]", address(from))), "{}", cluster.ok(&["logs", to]));
    }
    cluster.ok(&["expose", "pod", "there", "--name=web", "--selector=app=web", "--port=80", "--target-port=8080"]);
    for from in ["here", "there"] {
        cluster.until(&["exec", from, "--", "wget", "-q", "-O", "-", "http://web/"], |said| said == "here");
        cluster.until(&["exec", from, "--", "wget", "-q", "-O", "-", "http://web/"], |said| said == "there");
    }
}

/// The node that was there first.
pub(crate) fn near(cluster: &Cluster) -> String {
    cluster.ok(&["get", "nodes", "-o", "jsonpath={.items[?(@.metadata.name!='far')].metadata.name}"])
}

#[test]
fn a_second_machine_joins_serves_and_may_be_lost() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    let far = joined(&cluster);
    let near = near(&cluster);
    let networks = cluster.ok(&["get", "nodes", "-o", "jsonpath={.items[*].spec.podCIDR}"]);
    assert!(networks.contains("10.244.0.0/24") && networks.contains("10.244.1.0/24"), "{networks}");

    pods_reach_each_other(&cluster, &near);
    crate::isolation::policies_hold_between_machines(&cluster);

    cluster.feed(&["apply", "-f", "-"], WORKLOADS);
    for workload in ["deployment/free", "statefulset/one"] {
        cluster.ok(&["rollout", "status", workload, "--timeout=60s"]);
    }
    let places = |app: &str| {
        let label = format!("-lapp={app}");
        let path = "jsonpath={range .items[*]}{.spec.nodeName}={.metadata.uid}{.metadata.deletionTimestamp} {end}";
        cluster.ok(&["get", "pods", &label, "-o", path])
    };
    let only = places("one");
    assert!(places("free").starts_with("far=") && only.starts_with("far="), "{only}");
    let lost = cluster.ok(&["get", "pod", "there", "-o", "jsonpath={.status.podIP}"]) + " . 8080";
    let is_called = || text(&run("nft", &["list", "table", "ip", "keelson"])).contains(&lost);
    assert!(is_called(), "{}", text(&run("nft", &["list", "ruleset"])));
    far.connect(false);
    cluster.ok(&["wait", "--for=condition=Ready=Unknown", "node/far", "--timeout=120s"]);
    let noticed = std::time::Instant::now();
    while is_called() {
        assert!(noticed.elapsed() < Duration::from_secs(30), "{lost} is still an endpoint");
    }
    println!("the kernel had dropped the lost node's endpoint {:?} after it was marked", noticed.elapsed());
    // Nobody there to be asked: its endpoint is no longer used.
    let ready = "jsonpath={.items[0].endpoints[?(@.conditions.ready==true)].targetRef.name}";
    cluster.until(&["get", "endpointslices", "-lkubernetes.io/service-name=web", "-o", ready], |names| names == "here");
    let ask = "for i in $(seq 20); do timeout 1 wget -q -O - http://web/ || echo lost; done | sort -u";
    cluster.until(&["exec", "here", "--", "sh", "-c", ask], |said| said == "here");
    let until_moved = std::time::Instant::now() + Duration::from_secs(60);
    while !places("free").contains(&format!("{near}=")) {
        assert!(std::time::Instant::now() < until_moved, "{}", places("free"));
    }
    let told =
        |events: &str| events.contains("Node far status is now") && events.contains("deletion Pod default/free-");
    cluster.until(&["get", "events"], told);
    // It may run on: there is never a second of it.
    let still = places("one");
    assert!(still.starts_with(only.trim()) && still.split_whitespace().count() == 1, "{still} was {only}");

    far.connect(true);
    cluster.ok(&["wait", "--for=condition=Ready", "node/far", "--timeout=60s"]);
    cluster.until(&["get", "pod", "one-0", "-o", "jsonpath={.metadata.uid}"], |uid| {
        !uid.is_empty() && !only.contains(uid)
    });
    cluster.ok(&["wait", "--for=condition=Ready", "pod/one-0", "pod/there", "--timeout=60s"]);
}

#[test]
fn a_node_replaces_its_old_certificates_without_a_token() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    let (far, keelson) = (joined(&cluster), env!("CARGO_BIN_EXE_keelson"));
    let (data, shown) = (far.data(), text(&cluster.keelson("token", &[])));
    far.run(keelson, &["down", "--data-dir", &data]);
    let files = ["node", "proxy", "agent"].map(|name| format!("{data}/pki/{name}.crt"));
    let read = || files.each_ref().map(|file| std::fs::read(file).expect("a certificate"));
    let old = read();
    // They have a year left.
    let age = || drop(run("touch", &[&["-d", "400 days ago"][..], &files.each_ref().map(String::as_str)].concat()));
    age();

    let api = shown.split_whitespace().nth(2).expect("a URL");
    far.run(keelson, &["join", api, "--data-dir", &data, "--node-name", "far", "--detach"]);
    let are_new = |old: &[Vec<u8>; 3]| read().iter().zip(old).all(|(new, old)| new != old);
    assert!(are_new(&old));
    cluster.feed(&["apply", "-f", "-"], &server("there", "far"));
    cluster.until(&["exec", "there", "--", "hostname"], |said| said == "there");

    // And while it runs: its agent begins anew with them, its pods don't.
    let (old, agent) = (read(), || crate::cluster::pid(data.as_ref(), "agent"));
    let before = agent();
    age();
    cluster.until(&["get", "csr"], |_| are_new(&old) && ![0, before].contains(&agent()));
    cluster.until(&["exec", "there", "--", "hostname"], |said| said == "there");
    assert_eq!(cluster.ok(&["get", "pod", "there", "-o", "jsonpath={..restartCount}"]), "0");
}

#[test]
fn a_node_comes_back_before_its_cluster_and_with_a_token_when_its_certificate_is_of_no_use() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    let (far, keelson) = (joined(&cluster), env!("CARGO_BIN_EXE_keelson"));
    let (data, shown) = (far.data(), text(&cluster.keelson("token", &[])));
    let down = || drop(far.run(keelson, &["down", "--data-dir", &data]));
    down();

    // It waits, and `down` finds it meanwhile.
    far.connect(false);
    let start = || {
        let mut join = Command::new("nsenter");
        join.arg(format!("--net=/var/run/netns/{}", far.name)).args([keelson, "join", "--data-dir", &data]);
        let mut join = Running(join.stdout(Stdio::piped()).spawn().expect("keelson"));
        let mut said = BufReader::new(join.0.stdout.take().expect("piped")).lines().map_while(Result::ok);
        assert!(said.any(|line| line.contains("waiting for the cluster")));
        (join, said)
    };
    let (mut join, _said) = start();
    down();
    assert!(join.0.try_wait().expect("a child").is_some());
    let (_join, mut said) = start();
    far.connect(true);
    assert!(said.any(|line| line.contains("ready in")));
    down();

    for file in ["node.crt", "node.kubeconfig"] {
        std::fs::write(format!("{data}/pki/{file}"), "of no use").expect("written");
    }
    let again = Vec::from_iter(shown.split_whitespace().skip(1).chain(["--data-dir", &data, "--detach"]));
    assert!(text(&far.run(keelson, &again)).contains("ready in"));
}

#[test]
fn a_node_that_was_deleted_stays_away_while_another_has_its_pods_addresses() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    let (node, agent) = (near(&cluster), cluster.pid("agent"));
    let part = cluster.ok(&["get", "node", &node, "-o", "jsonpath={.spec.podCIDR}"]);
    signal("-STOP", agent);
    cluster.ok(&["delete", "node", &node]);
    let heir = format!("apiVersion: v1\nkind: Node\nmetadata: {{name: heir}}\nspec: {{podCIDR: '{part}'}}");
    cluster.feed(&["create", "-f", "-"], &heir);
    signal("-CONT", agent);
    let log = || std::fs::read_to_string(cluster.data().join("logs/agent.log")).expect("a log");
    let nodes = ["get", "nodes", "-o", "jsonpath={.items[*].metadata.name}"];
    cluster.until(&nodes, |nodes| nodes == "heir" && log().contains("another has its pods' addresses"));
    cluster.ok(&["delete", "node", "heir"]);
    cluster.until(&nodes, |nodes| nodes == node);
}
