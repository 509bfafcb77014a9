//! A large cluster, measured. Each wants the machine for itself, so they run only when asked for:
//!
//!     cargo test --release -p keelson scale:: -- --ignored --nocapture --test-threads 1

use std::process::Command;
use std::time::Duration;

use futures::StreamExt as _;
use serde_json::json;

use crate::cluster::{Cluster, Running, kill, pid, text};
use crate::containers::{Machine, cluster_with_image};
use crate::nodes::joined;

const RUNS: usize = 5;
/// Three rounds of heartbeats.
const IDLE: Duration = Duration::from_secs(30);

fn thousand_nodes(flags: &[&str]) -> Cluster {
    let cluster = Cluster::new();
    cluster.up_with("hollow", &[&["--nodes=1000"], flags].concat());
    cluster
}

/// Shows what `keelson bench rollout` comes to.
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

fn rest(cluster: &Cluster, with: &str) {
    let before = ticks(cluster);
    std::thread::sleep(IDLE);
    println!("1,000 nodes at rest with {with}: {} % of a core", (ticks(cluster) - before) / IDLE.as_secs());
}

#[test]
#[ignore = "a measurement"]
fn thirty_thousand_pods_become_available() {
    (0..RUNS).for_each(|_| roll_out(&thousand_nodes(&[]), &[]));
}

#[test]
#[ignore = "a measurement"]
fn ten_thousand_pods_are_replaced() {
    roll_out(&thousand_nodes(&[]), &["--deployments=1", "--replicas=10000", "--update"]);
}

#[test]
#[ignore = "a measurement"]
fn nodes_at_rest_cost_little() {
    let cluster = thousand_nodes(&[]);
    rest(&cluster, "no pods");
    roll_out(&cluster, &[]);
    rest(&cluster, "30,000 pods");
}

#[test]
#[ignore = "a measurement"]
fn the_controllers_hold_thirty_thousand_pods_in_little_memory() {
    let cluster = thousand_nodes(&["--server-arg=api-only"]);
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
    let _scheduler = start(&["scheduler"]);
    let controllers = start(&["controllers", "--root-ca-file=pki/cluster-ca.crt"]);
    roll_out(&cluster, &[]);
    std::thread::sleep(IDLE);
    let status = std::fs::read_to_string(format!("/proc/{}/status", controllers.0.id())).expect("a process");
    let megabytes = |field: &str| {
        let kibibytes = status.lines().find_map(|line| line.strip_prefix(field)?.strip_suffix("kB"));
        kibibytes.expect(field).trim().parse::<u64>().expect("a number") * 1024 / 1_000_000
    };
    println!("the controllers that made them: {} MB, at most {} MB", megabytes("VmRSS:"), megabytes("VmHWM:"));
    assert!(megabytes("VmRSS:") <= 150);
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
#[ignore = "a measurement"]
fn a_node_serves_ten_thousand_services_soon() {
    let _machine = Machine::take();
    let cluster = cluster_with_image();
    let far = joined(&cluster);
    tokio::runtime::Runtime::new().expect("a runtime").block_on(async {
        let client = cluster.client(None).await;
        futures::stream::iter(0..10_000).for_each_concurrent(16, |number| make_service(&client, number)).await;
    });
    let made = || -> Vec<String> {
        let log = std::fs::read_to_string(format!("{}/logs/agent.log", far.data())).expect("a log");
        log.lines().filter_map(|line| Some(line.split_once("the table is made")?.1.to_owned())).collect()
    };
    for _ in 0..RUNS {
        // Until the others have come to rest, and the supervisor takes the next end for no series.
        std::thread::sleep(IDLE / 2);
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
