//! The same pods as on a kubelet: their statuses, events and logs at each step of `tests/kubelet/pods.yaml`.
//!
//! What kubelet 1.34 made of them, on the same containerd and with the features that are on in 1.36, is in `seen.json.gz`. Where
//! the agent differs, `differences.txt` says why. `KEELSON_RECORD=FOLDER`, a folder with `kubelet`, records anew.

mod facts;
mod real;
mod times;

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use futures::{StreamExt as _, stream};
use k8s_openapi::api::core::v1::Pod;
use kube::{Api, Client};
use serde_json::{Value, json};

use self::facts::Facts;
use crate::cluster::Cluster;
use crate::containers::{Machine, cluster_with_image};
use crate::nodes::near;

const IMAGE: &str = "keelson.local/demo:1";
const WAIT: &str = "trap 'exit 0' TERM; sleep 999 & wait";
/// Pods that are looked at side by side.
const TOGETHER: usize = 10;
const LOOK_EVERY: Duration = Duration::from_millis(400);
/// What hasn't changed for so long is recorded.
const STEADY: Duration = Duration::from_secs(4);
const STEP_MAX: Duration = Duration::from_secs(60);

/// The facts at each step, by pod.
type Stories = BTreeMap<String, Vec<Facts>>;

fn file(name: &str) -> PathBuf {
    Path::new("tests/kubelet").join(name)
}

#[test]
fn pods_fare_as_on_a_kubelet() {
    let _machine = Machine::take();
    if let Some(programs) = std::env::var_os("KEELSON_RECORD") {
        let cluster = cluster_with_image();
        let _kubelet = real::Kubelet::instead_of_agent(programs.as_ref(), &cluster);
        let stories = run(&cluster, None);
        let zipped = GzEncoder::new(File::create(file("seen.json.gz")).expect("writable"), Compression::best());
        serde_json::to_writer_pretty(zipped, &stories).expect("writable");
    }
    let record = std::io::read_to_string(GzDecoder::new(File::open(file("seen.json.gz")).expect("a record")));
    let theirs: Stories = serde_json::from_str(&facts::as_of_today(record.expect("text"))).expect("facts");
    let ours = run(&cluster_with_image(), Some(&theirs));
    let mut unexplained = 0;
    for (name, story) in &ours {
        for (step, (theirs, ours)) in theirs[name].iter().zip(story).enumerate() {
            for fact in facts::unexplained(name, theirs, ours) {
                println!("{name} {step} {} {fact}", if ours.contains(fact) { "ours  " } else { "theirs" });
                unexplained += 1;
            }
        }
    }
    let all: usize = theirs.values().flatten().map(Facts::len).sum();
    assert_eq!(unexplained, 0, "facts differ from kubelet's {all}");
}

/// Takes every pod through its steps.
fn run(cluster: &Cluster, theirs: Option<&Stories>) -> Stories {
    cluster.ctr(&["images", "tag", IMAGE, "keelson.local/demo:2"]);
    cluster.ok(&["create", "configmap", "map", "--from-literal=a=1", "--from-literal=b.c=2"]);
    cluster.ok(&["create", "secret", "generic", "secret", "--from-literal=s=3"]);
    let node = near(cluster);
    tokio::runtime::Runtime::new().expect("a runtime").block_on(async {
        let client = cluster.client(None).await;
        let stories = stream::iter(specs("pods.yaml")).map(async |(name, spec)| {
            let pods = Api::namespaced(client.clone(), "default");
            pods.create(&Default::default(), &pod(&name, &node, spec.clone())).await.expect(&name);
            let mut story = Vec::new();
            for step in steps(&spec) {
                match step.split(' ').collect::<Vec<_>>().as_slice() {
                    ["kubectl", arguments @ ..] => drop(cluster.ok(arguments)),
                    ["ask", arguments @ ..] => story.push(facts::answered(&cluster.kubectl(arguments))),
                    _ => story.push(wait(&client, &name, &step, theirs.map(|all| &all[&name][story.len()])).await),
                }
            }
            pods.delete(&name, &Default::default()).await.expect(&name);
            (name, story)
        });
        stories.buffer_unordered(TOGETHER).collect().await
    })
}

fn specs(name: &str) -> BTreeMap<String, Value> {
    let mut all: serde_norway::Value = serde_norway::from_reader(File::open(file(name)).expect("pods")).expect("YAML");
    all.apply_merge().expect("merges");
    serde_norway::from_value(all).expect("specs")
}

fn steps(spec: &Value) -> Vec<String> {
    let steps: Option<_> = serde_json::from_value(spec["steps"].clone()).expect("steps");
    steps.unwrap_or_else(|| vec![r#"/phase = "Succeeded""#.to_owned()])
}

fn has_come(step: &str, facts: &Facts) -> bool {
    step.split(" & ").all(|piece| facts.iter().any(|fact| fact.contains(piece)))
}

fn pod(name: &str, node: &str, mut spec: Value) -> Pod {
    let fill = |of: &mut Value, field: &str, value: &str| {
        _ = of.as_object_mut().expect("a map").entry(field).or_insert(value.into())
    };
    for list in ["initContainers", "containers"] {
        for container in spec[list].as_array_mut().into_iter().flatten() {
            fill(container, "name", "c");
            fill(container, "image", IMAGE);
            if let Some(script) = container["run"].as_str() {
                container["command"] = json!(["sh", "-c", script.replace("WAIT", WAIT)]);
            }
        }
    }
    fill(&mut spec, "restartPolicy", "Never");
    (spec["nodeName"], spec["metadata"]["name"]) = (node.into(), name.into());
    serde_json::from_value(json!({"metadata": spec["metadata"], "spec": spec})).expect(name)
}

/// The facts once they are kubelet's, or else those that came closest. Kubelet's own: once they say what a step waits for, and stay.
async fn wait(client: &Client, name: &str, step: &str, theirs: Option<&Facts>) -> Facts {
    let (begun, mut looks) = (Instant::now(), tokio::time::interval(LOOK_EVERY));
    let (mut best, mut since) = (Facts::new(), begun);
    while begun.elapsed() < STEP_MAX {
        looks.tick().await;
        let now = facts::of(client, name).await;
        let distance = |facts: &Facts| theirs.map(|theirs| facts::unexplained(name, theirs, facts).count());
        if distance(&now) == Some(0) && has_come(step, &now) {
            return now;
        }
        if now != best && (!has_come(step, &best) || distance(&now) <= distance(&best)) {
            (best, since) = (now, Instant::now());
        }
        if theirs.is_none() && has_come(step, &best) && since.elapsed() > STEADY {
            return best;
        }
    }
    println!("{name}: waited in vain for {step}");
    best
}
