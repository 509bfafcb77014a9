//! Three machines, each with its own network and containerd. Whatever fails around them, their pods run on and reach each other.
//!
//! A machine that is cut off is in `nodes`.

use std::time::{Duration, Instant};

use crate::clocks;
use crate::cluster::{Cluster, away, kill, pid, signal, text};
use crate::containers::{Machine, cluster_with_flags, curl};
use crate::nodes::{self, Elsewhere, server};

/// Seconds without a control plane: longer than a node may be silent.
const AWAY: u64 = 60;
const PODS: [&str; 3] = ["a", "b", "c"];

/// By both families, as themselves, and with more than a packet holds.
fn all_reach_each_other(cluster: &Cluster) {
    let addresses = PODS.map(|pod| cluster.ok(&["get", "pod", pod, "-o", "jsonpath={.status.podIPs[*].ip}"]));
    for (to, own) in PODS.iter().zip(&addresses) {
        assert_eq!(own.split(' ').count(), 2, "{own}");
        cluster.ok(&["exec", to, "--", "sh", "-c", "head -c 100000 /dev/zero > /www/large"]);
        for (from, ip) in PODS.iter().flat_map(|from| own.split(' ').map(move |ip| (from, ip))) {
            let host = if ip.contains(':') { format!("[{ip}]") } else { ip.to_owned() };
            let ask = format!("timeout 5 wget -q -O - http://{host}:8080/large | wc -c");
            cluster.until(&["exec", from, "--", "sh", "-c", &ask], |bytes| bytes == "100000");
        }
        let log = cluster.ok(&["logs", to]);
        assert!(addresses.iter().flat_map(|all| all.split(' ')).all(|ip| log.contains(&format!("{ip}]"))), "{log}");
    }
}

/// Every machine calls the Service for so many seconds, and no call fails.
fn served(url: &str, others: [&Elsewhere; 2], seconds: u64, during: &str) {
    let until = Instant::now() + Duration::from_secs(seconds);
    while Instant::now() < until {
        let theirs = others.map(|other| text(&other.run("curl", &["-sS", "-m", "10", url])));
        for answer in theirs.into_iter().chain([curl(url)]) {
            assert!(PODS.contains(&answer.trim()), "{during}: {answer:?}");
        }
        std::thread::sleep(Duration::from_millis(200));
    }
}

#[test]
fn pods_of_three_machines_serve_whatever_is_killed() {
    let _machine = Machine::take();
    let cluster = cluster_with_flags(&[
        "--cluster-cidr=10.244.0.0/16,fd00:10:244::/56",
        "--service-cluster-ip-range=10.96.0.0/16,fd00:10:96::/112",
    ]);
    let (near, clock) = (nodes::near(&cluster), cluster.dir.path().join("clock"));
    std::fs::write(&clock, "+0").expect("written");
    let far = nodes::joined(&cluster);
    let odd =
        nodes::joined_as(&cluster, "odd", 3, &clocks::variables(&clock).map(|(name, value)| format!("{name}={value}")));
    let pods: String = PODS.iter().zip([&near, "far", "odd"]).map(|(pod, node)| server(pod, node)).collect();
    cluster.feed(&["apply", "-f", "-"], &pods);
    cluster.ok(&["expose", "pod", "a", "--name=web", "--port=80", "--target-port=8080"]);
    cluster.ok(&["wait", "--for=condition=Ready", "pods", "--all", "--timeout=60s"]);
    all_reach_each_other(&cluster);
    let ways = text(&far.run("ip", &["route", "show", "proto", "75"]));
    assert!(ways.contains("10.244.2.0/24 via") && ways.contains("dev keelson-vxlan"), "one of each kind: {ways}");

    let url = format!("http://{}/", cluster.ok(&["get", "service", "web", "-o", "jsonpath={.spec.clusterIP}"]));
    let serves = |seconds, during| served(&url, [&far, &odd], seconds, during);
    let life =
        "jsonpath={range .items[*]}{.metadata.deletionTimestamp}{.status.containerStatuses[0].containerID} {end}";
    let before = cluster.ok(&["get", "pods", "-o", life]);

    [cluster.data(), far.data().into(), odd.data().into()].iter().for_each(|data| kill(pid(data, "agent")));
    serves(5, "all agents were killed");
    kill(cluster.pid(&cluster.leader()));
    serves(5, "the store's leader was killed");
    for offset in ["+2h", "+0"] {
        std::fs::write(&clock, offset).expect("written");
        serves(12, "a node's clock jumped");
    }
    let supervisor = cluster.state()["pid"].as_i64().expect("a process");
    signal("-STOP", supervisor);
    ["control-plane", "store-1", "store-2", "store-3"].iter().for_each(|component| kill(cluster.pid(component)));
    let outcome = std::panic::catch_unwind(|| serves(away(AWAY), "the control plane is away"));
    signal("-CONT", supervisor);
    outcome.expect("pods serve without it");
    serves(15, "the control plane is back");

    let ready = "jsonpath={.items[*].status.conditions[?(@.type=='Ready')].status}";
    cluster.until(&["get", "nodes", "-o", ready], |status| status == "True True True");
    assert_eq!(cluster.ok(&["get", "pods", "-o", life]), before, "nothing was restarted or sent away");
    // The node whose clock went back goes on probing, and is heard.
    cluster.ok(&["exec", "c", "--", "rm", "/www/index.html"]);
    cluster.until(&["get", "pods", "-o", ready], |status| status == "True True False");
}
