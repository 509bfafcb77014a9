//! Clocks that are set anew: by hand, by a time server, or because the machine slept.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use crate::cluster::{Cluster, text};

/// Variables under which programs see the time that a file says; `faketime` tells its library to those that it starts.
pub(crate) fn variables(clock: &Path) -> [(&'static str, String); 4] {
    let shown =
        Command::new("faketime").args(["-m", "-f", "+0s", "printenv", "LD_PRELOAD"]).output().expect("faketime");
    [
        ("LD_PRELOAD", text(&shown).trim().to_owned()),
        ("FAKETIME_TIMESTAMP_FILE", clock.display().to_string()),
        ("FAKETIME_CACHE_DURATION", "1".to_owned()),
        // Only the clock that can be set; the others measure time.
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned()),
    ]
}

#[test]
fn clocks_that_jump_cost_neither_nodes_nor_pods() {
    let cluster = Cluster::new();
    let clock = cluster.dir.path().join("clock");
    let set = |offset: &str| std::fs::write(&clock, offset).expect("written");
    set("+0");
    let mut up = cluster.up_command();
    up.args(["--detach", "--runtime", "hollow", "--nodes", "3"]);
    up.envs(variables(&clock));
    let shown = up.output().expect("keelson");
    assert!(shown.status.success(), "{}", text(&shown));
    cluster.ok(&["create", "deployment", "web", "--image=web:1", "--replicas=6"]);
    cluster.ok(&["rollout", "status", "deployment/web", "--timeout=60s"]);
    let patient = r#"{"spec": {"template": {"spec": {"tolerations": [{"key": "repair", "tolerationSeconds": 600, "effect": "NoExecute"}]}}}}"#;
    cluster.ok(&["patch", "deployment/web", "-p", patient]);
    cluster.ok(&["rollout", "status", "deployment/web", "--timeout=60s"]);
    cluster.until(&["get", "pods", "-o", "name"], |names| names.lines().count() == 6);
    cluster.ok(&["taint", "nodes", "--all", "repair:NoExecute"]);
    let dates = ["get", "nodes", "-o", "jsonpath={.items[*].spec.taints[*].timeAdded}"];
    cluster.until(&dates, |dates| dates.split(' ').count() == 3);
    let pods = ["get", "pods", "-o", "jsonpath={.items[*].metadata.uid}"];
    let nodes = ["get", "nodes", "-o", "jsonpath={.items[*].status.conditions[?(@.type=='Ready')].status}"];
    for (offset, replicas) in [("+2h", 8), ("-1h", 10)] {
        let before = cluster.ok(&pods);
        set(offset);
        // A node renews its lease every ten seconds.
        for _ in 0..15 {
            std::thread::sleep(Duration::from_secs(1));
            assert_eq!(cluster.ok(&nodes), "True True True", "{offset}");
        }
        assert_eq!(cluster.ok(&pods), before, "{offset}");
        cluster.ok(&["scale", "deployment/web", &format!("--replicas={replicas}")]);
        cluster.ok(&["rollout", "status", "deployment/web", "--timeout=60s"]);
    }
    for store in ["store-1", "store-2", "store-3"] {
        let log = cluster.dir.path().join(format!("data/logs/{store}.log"));
        let log = std::fs::read_to_string(log).expect("a log");
        assert!(!log.contains("pings more often"), "{log}");
    }
}
