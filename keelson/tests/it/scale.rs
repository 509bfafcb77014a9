//! A cluster, measured: a large one by `cargo xtask bench cluster`, which gives each of these the machine for itself, and a
//! hundredth of it among the other tests.

use std::process::Command;
use std::time::Duration;

use futures::StreamExt as _;
use serde_json::json;

use crate::cluster::{Cluster, Running, kill, pid, text};
use crate::containers::{Machine, cluster_with_image};
use crate::nodes::joined;

struct Size {
    nodes: usize,
    /// Of 300 pods each.
    deployments: u32,
    /// Pods of the Deployment that is updated.
    replaced: u32,
    services: u16,
    runs: usize,
    rest: Duration,
}

impl Size {
    fn asked_for() -> Self {
        if std::env::var_os("KEELSON_MEASURE").is_none() {
            return Self {
                nodes: 10,
                deployments: 1,
                replaced: 100,
                services: 100,
                runs: 1,
                rest: Duration::from_secs(2),
            };
        }
        let three_heartbeats = Duration::from_secs(30);
        Self { nodes: 1000, deployments: 100, replaced: 10_000, services: 10_000, runs: 5, rest: three_heartbeats }
    }

    fn cluster(&self, flags: &[&str]) -> Cluster {
        let cluster = Cluster::new();
        cluster.up_with("hollow", &[&[format!("--nodes={}", self.nodes).as_str()], flags].concat());
        // `up` is ready with the first node.
        let leases = ["get", "leases", "-n=kube-node-lease", "-o=name"];
        cluster.until(&leases, |names| names.lines().count() == self.nodes);
        cluster
    }

    fn fill(&self, cluster: &Cluster) {
        roll_out(cluster, &[&format!("--deployments={}", self.deployments)]);
    }
}

/// Shows what `keelson bench rollout` comes to, which fails unless all pods become available.
fn roll_out(cluster: &Cluster, flags: &[&str]) {
    let kubeconfig = format!("--kubeconfig={}", cluster.data().join("kubeconfig").display());
    let output = cluster.keelson_plain(&[&["bench", "rollout", "--keep", &kubeconfig], flags].concat());
    assert!(output.status.success(), "{}", text(&output));
    text(&output).lines().filter(|line| line.ends_with("pods/s")).for_each(|line| println!("{line}"));
}

/// Hundredths of a second that all components have computed. Source: proc_pid_stat(5), fields 14 and 15.
fn ticks(cluster: &Cluster) -> u64 {
    let of = |component: &serde_json::Value| -> u64 {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", component["pid"])).expect("a process");
        let fields = stat.rsplit(") ").next().unwrap_or_default().split(' ');
        fields.skip(11).take(2).map(|ticks| ticks.parse::<u64>().expect("a number")).sum()
    };
    cluster.state()["components"].as_array().expect("components").iter().map(of).sum()
}

#[test]
fn many_pods_become_available() {
    let size = Size::asked_for();
    (0..size.runs).for_each(|_| size.fill(&size.cluster(&[])));
}

#[test]
fn all_pods_of_a_large_deployment_are_replaced() {
    let size = Size::asked_for();
    roll_out(&size.cluster(&[]), &["--deployments=1", &format!("--replicas={}", size.replaced), "--update"]);
}

#[test]
fn at_rest_only_heartbeats_are_written() {
    let size = Size::asked_for();
    let cluster = size.cluster(&[]);
    let rest = |with: &str| {
        let before = ticks(&cluster);
        std::thread::sleep(size.rest);
        let share = (ticks(&cluster) - before) / size.rest.as_secs();
        println!("{} nodes at rest {with} pods: {share} % of a core", size.nodes);
    };
    std::thread::sleep(size.rest);
    rest("without");
    size.fill(&cluster);
    let generation = cluster.ok(&["get", "deployment", "bench-0", "-o=jsonpath={.metadata.generation}"]);
    assert_eq!(generation, "1", "nobody has changed it");
    let versions = || cluster.ok(&["get", "pods,deployments", "-o=jsonpath={.items[*].metadata.resourceVersion}"]);
    let before = versions();
    std::thread::sleep(size.rest);
    rest("with");
    assert!(versions() == before, "pods or Deployments were written");
}

#[test]
fn the_controllers_hold_many_pods_in_little_memory() {
    let size = Size::asked_for();
    let cluster = size.cluster(&["--server-arg=api-only"]);
    let start = |arguments: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_keelson"));
        Running(
            command
                .current_dir(cluster.data())
                .args(arguments)
                .arg("--kubeconfig=kubeconfig")
                .spawn()
                .expect("keelson"),
        )
    };
    let scheduler = start(&["scheduler"]);
    let controllers = start(&["controllers", "--root-ca-file=pki/cluster-ca.crt"]);
    size.fill(&cluster);
    std::thread::sleep(size.rest);
    let status = std::fs::read_to_string(format!("/proc/{}/status", controllers.0.id())).expect("a process");
    let megabytes = |field: &str| {
        let kibibytes = status.lines().find_map(|line| line.strip_prefix(field)?.strip_suffix("kB"));
        kibibytes.expect(field).trim().parse::<u64>().expect("a number") * 1024 / 1_000_000
    };
    println!("the controllers that made them: {} MB, at most {} MB", megabytes("VmRSS:"), megabytes("VmHWM:"));
    let held = megabytes("VmHWM:");
    // A cluster that is there when a test fails shows all its pods.
    drop((controllers, scheduler, cluster));
    assert!(held <= 150);
}

/// A Service and its five endpoints.
async fn make_service(client: &kube::Client, number: u16) {
    let (name, [high, low]) = (format!("s{number}"), number.to_be_bytes());
    let service = json!({"metadata": {"name": name}, "spec": {"ports": [{"port": 80}]}});
    let endpoints: Vec<_> = (0..5).map(|at| json!({"addresses": [format!("10.{at}.{high}.{low}")]})).collect();
    let slice = json!({"metadata": {"name": name, "labels": {"kubernetes.io/service-name": name}}, "addressType": "IPv4",
        "ports": [{"name": "", "port": 80}], "endpoints": endpoints});
    for (api, resource, object) in
        [("api/v1", "services", service), ("apis/discovery.k8s.io/v1", "endpointslices", slice)]
    {
        let request = http::Request::post(format!("/{api}/namespaces/default/{resource}"));
        let request = request.header("content-type", "application/json").body(object.to_string().into_bytes());
        client.request_text(request.expect("a request")).await.expect(resource);
    }
}

#[test]
fn an_agent_that_begins_without_a_table_makes_it() {
    let size = Size::asked_for();
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    let far = joined(&cluster);
    tokio::runtime::Runtime::new().expect("a runtime").block_on(async {
        let client = cluster.client(None).await;
        futures::stream::iter(0..size.services).for_each_concurrent(16, |number| make_service(&client, number)).await;
    });
    let made = || -> Vec<String> {
        let log = std::fs::read_to_string(format!("{}/logs/agent.log", far.data())).expect("a log");
        log.lines().filter_map(|line| Some(line.split_once("the table is made")?.1.to_owned())).collect()
    };
    for _ in 0..size.runs {
        // Until the others have come to rest, and the supervisor takes the next end for no series.
        std::thread::sleep(size.rest / 2);
        let before = made().len();
        far.run("nft", &["delete", "table", "ip", "keelson"]);
        kill(pid(far.data().as_ref(), "agent"));
        let has_come = (0..300).any(|_| {
            std::thread::sleep(Duration::from_millis(200));
            made().len() > before
        });
        assert!(has_come, "no table is made");
        println!("an agent without a table:{}", made()[before]);
    }
}
