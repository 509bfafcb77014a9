//! How long the pods of `tests/kubelet/times.yaml` take to each step, against what they took on a kubelet.
//!
//! A grace, a back-off or a probe's patience that ends early breaks programs, and no busy machine causes that: so much is always
//! checked, against `times.json`. That none ends late is checked when that is recorded anew, with both on one machine.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures::future::join_all;
use kube::{Api, Client};
use serde_json::Value;

use super::{STEP_MAX, facts, file, has_come, pod, real, specs, steps};
use crate::cluster::Cluster;
use crate::containers::{Machine, cluster_with_image};
use crate::nodes::near;

/// Between two pods' creations, so that none waits for the runtime.
const APART: Duration = Duration::from_millis(700);
const LOOK_EVERY: Duration = Duration::from_millis(250);
/// Seconds that times may differ by: kubelet looks at the runtime once a second, and tells a look later.
const SLACK: f64 = 3.0;

/// By pod: each step that was waited for, and the seconds to it from the pod's creation or from the last thing done to it.
type Times = BTreeMap<String, Vec<(String, f64)>>;

#[test]
fn pods_take_as_long_as_on_a_kubelet() {
    let _machine = Machine::take();
    let programs = std::env::var_os("KEELSON_RECORD");
    if let Some(programs) = &programs {
        let cluster = cluster_with_image();
        let _kubelet = real::Kubelet::instead_of_agent(programs.as_ref(), &cluster);
        let line = |(name, steps)| format!("  \"{name}\": {}", serde_json::json!(steps));
        let lines: Vec<_> = run(&cluster).into_iter().map(line).collect();
        std::fs::write(file("times.json"), format!("{{\n{}\n}}\n", lines.join(",\n"))).expect("writable");
    }
    let theirs: Times = serde_json::from_slice(&std::fs::read(file("times.json")).expect("a record")).expect("times");
    let (specs, mut unlike) = (specs("times.yaml"), Vec::new());
    println!("| Pod | Until | kubelet | Keelson |");
    for (name, ours) in run(&cluster_with_image()) {
        assert_eq!(ours.len(), theirs[&name].len(), "{name} has to be recorded anew");
        for (at, ((step, ours), (_, theirs))) in ours.iter().zip(&theirs[&name]).enumerate() {
            println!("| {name} | {step} | {theirs:.1} | {ours:.1} |");
            let soonest = specs[&name]["soonest"][at].as_f64().unwrap_or(theirs - SLACK);
            if ours.min(*theirs) < soonest || (programs.is_some() && ours - theirs > SLACK) {
                unlike.push(format!("{name}: {step}"));
            }
        }
    }
    assert_eq!(unlike, [""; 0]);
}

fn run(cluster: &Cluster) -> Times {
    let node = near(cluster);
    tokio::runtime::Runtime::new().expect("a runtime").block_on(async {
        let client = cluster.client(None).await;
        let all = specs("times.yaml").into_iter().zip(0..).map(async |((name, spec), place)| {
            tokio::time::sleep(APART * place).await;
            let times = follow(cluster, &client, (&name, &node), &spec).await;
            (name, times)
        });
        join_all(all).await.into_iter().collect()
    })
}

async fn follow(cluster: &Cluster, client: &Client, (name, node): (&str, &str), spec: &Value) -> Vec<(String, f64)> {
    let (pods, mut since, mut times) = (Api::namespaced(client.clone(), "default"), Instant::now(), Vec::new());
    pods.create(&Default::default(), &pod(name, node, spec.clone())).await.expect(name);
    for step in steps(spec) {
        let begun = Instant::now();
        if let Some(arguments) = step.strip_prefix("kubectl ") {
            since = begun;
            cluster.ok(&arguments.split(' ').collect::<Vec<_>>());
            continue;
        }
        while !has_come(&step, &facts::brief(client, name).await) {
            assert!(begun.elapsed() < STEP_MAX, "{name}: waited in vain for {step}");
            tokio::time::sleep(LOOK_EVERY).await;
        }
        times.push((step, (since.elapsed().as_secs_f64() * 10.0).round() / 10.0));
    }
    pods.delete(name, &Default::default()).await.expect(name);
    times
}
