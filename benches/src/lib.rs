//! Load from outside, for what runs already.
//!
//! What runs inside one process is measured by the criterion benchmarks beside this
//! library (`benches/benches`); [`store`] is for whole stores, ours or etcd's own, [`api`] for
//! Kubernetes APIs, [`schedule`] for whole clusters, and [`node`] for a node's agent.

#![deny(clippy::print_stdout, clippy::print_stderr, reason = "they panic where `terminal` goes on")]

pub mod api;
pub mod node;
pub mod rollout;
pub mod schedule;
pub mod store;

use std::path::Path;

use anyhow::Context as _;
use kube::config::{KubeConfigOptions, Kubeconfig};

/// Where a kubeconfig leads, and as whom. A load takes no proxy: it would measure that.
async fn config(path: &Path) -> anyhow::Result<kube::Config> {
    let kubeconfig = Kubeconfig::read_from(path).with_context(|| format!("reading {}", path.display()))?;
    let mut config = kube::Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await?;
    config.proxy_url = None;
    Ok(config)
}
