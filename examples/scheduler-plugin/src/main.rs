//! A scheduler with a plugin of its own, for any Kubernetes API: it has all of Keelson's, and knows where licences are.
//!
//! ```text
//! cargo run -p scheduler-plugin -- ~/.kube/config examples/scheduler-plugin/config.yaml
//! ```
//! Then pods with `schedulerName: licensed` are its own. To have leader election and metrics as well, look at
//! `keelson/src/scheduler.rs`.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, Result, bail};
use kube::config::{KubeConfigOptions, Kubeconfig};
use scheduler_core::node::Node;
use scheduler_core::plugin::{NodePlugin, SCORE_MAX, Wants};
use scheduler_server::{Metrics, Settings};
use tokio_util::sync::CancellationToken;

/// What a pod needs, and how many a node has.
const LABEL: &str = "example.com/licence";

/// Pods that need a licence go where there are some, and rather where there are many; others leave such nodes alone.
#[derive(Debug)]
struct Licences;

fn licences(node: &Node) -> i64 {
    node.labels.get(LABEL).and_then(|count| count.parse().ok()).unwrap_or(0)
}

impl NodePlugin for Licences {
    fn name(&self) -> &str {
        "Licences"
    }

    fn fits(&self, pod: &Wants<'_>, node: &Node) -> bool {
        !pod.labels.contains_key(LABEL) || licences(node) > 0
    }

    fn reason(&self) -> &str {
        "node(s) had no licence"
    }

    fn score(&self, pod: &Wants<'_>, node: &Node) -> i64 {
        match pod.labels.contains_key(LABEL) {
            true => licences(node),
            false if licences(node) > 0 => 0,
            false => SCORE_MAX,
        }
    }
}

/// Reads the file with this program's plugin among those that it may name.
fn settings(path: &Path) -> Result<Settings> {
    let text = std::fs::read_to_string(path).with_context(|| format!("reading {}", path.display()))?;
    Settings::read_with(&text, &[Arc::new(Licences)]).with_context(|| format!("what {} says", path.display()))
}

#[tokio::main]
async fn main() -> Result<()> {
    let arguments: Vec<_> = std::env::args_os().skip(1).collect();
    let [kubeconfig, config] = &arguments[..] else { bail!("usage: scheduler-plugin KUBECONFIG CONFIG") };
    let settings = settings(Path::new(config))?;
    let options = KubeConfigOptions::default();
    let kubeconfig = kube::Config::from_custom_kubeconfig(Kubeconfig::read_from(kubeconfig)?, &options).await?;
    let (client, stop) = (kube::Client::try_from(kubeconfig)?, CancellationToken::new());
    let run = scheduler_server::run(client, settings.config, Metrics::default(), stop.clone());
    tokio::select! {
        ended = run => ended.context("scheduling"),
        interrupted = tokio::signal::ctrl_c() => interrupted.context("waiting for Ctrl-C"),
    }
}

#[cfg(test)]
mod tests {
    use scheduler_core::SpreadDefaults;
    use scheduler_core::fast::Cluster;
    use scheduler_server::objects;
    use serde_json::json;

    use super::*;

    /// By the file that people are to begin with.
    #[test]
    fn licences_decide() {
        let settings = settings(Path::new("config.yaml")).expect("settings");
        let mut cluster = Cluster::with_profiles(settings.config.profiles());
        for (name, licences) in [("none", "0"), ("one", "1"), ("many", "60")] {
            let node = json!({"metadata": {"name": name, "labels": {(LABEL): licences}},
                "status": {"allocatable": {"cpu": "4", "memory": "8Gi", "pods": "10"}}});
            cluster.upsert_node(&objects::node(node).expect("a node")).expect("a node that can be read");
        }
        let mut node_of = |labels: serde_json::Value| {
            let pod = json!({"metadata": {"name": "p", "namespace": "default", "uid": "p", "labels": labels},
                "spec": {"schedulerName": "licensed", "containers": [{"name": "c"}]}});
            let decided = cluster.schedule(&objects::pod(pod).expect("a pod"), &SpreadDefaults::default());
            decided.map(|decision| decision.node.to_string()).map_err(|failure| failure.to_string())
        };
        assert_eq!(node_of(json!({(LABEL): "yes"})).as_deref(), Ok("many"));
        assert_eq!(node_of(json!({})).as_deref(), Ok("none"));
        cluster.remove_node("one");
        cluster.remove_node("many");
        let pod = json!({"metadata": {"name": "p", "namespace": "default", "uid": "p", "labels": {(LABEL): "yes"}},
            "spec": {"schedulerName": "licensed", "containers": [{"name": "c"}]}});
        let failure = cluster.schedule(&objects::pod(pod).expect("a pod"), &SpreadDefaults::default()).unwrap_err();
        assert!(failure.to_string().starts_with("0/1 nodes are available: 1 node(s) had no licence."), "{failure}");
    }
}
