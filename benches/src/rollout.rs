//! Deployments through a whole cluster: until all their pods are available, and until all are replaced by newer ones.
//!
//! Any cluster will do whose nodes have room; many pods want hollow ones.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use futures::future::BoxFuture;
use http::{Method, Request};
use kube::Client;
use serde_json::{Value, json};
use terminal::tell;

/// How many, and where.
#[derive(Debug, Clone, clap::Args)]
pub struct Args {
    /// Kubeconfig of a user who may make Deployments
    #[arg(long)]
    pub kubeconfig: PathBuf,
    /// Deployments that are made
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..=10_000))]
    pub deployments: u64,
    /// Pods of each
    #[arg(long, default_value_t = 300, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    pub replicas: u64,
    /// What they run
    #[arg(long, default_value = "registry.k8s.io/pause:3.10.1")]
    pub image: String,
    /// Has all pods replaced afterwards, by a rolling update
    #[arg(long)]
    pub update: bool,
    /// Seconds that a rollout may take
    #[arg(long, default_value_t = 600, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    pub seconds: u64,
    /// Leaves the Deployments where they are
    #[arg(long)]
    pub keep: bool,
}

const ALL: &str = "?labelSelector=bench%3Drollout";
const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Rolls Deployments out and prints what was measured.
///
/// # Errors
/// If the API refuses something, or pods aren't available in time.
pub fn run(args: &Args) -> BoxFuture<'_, Result<()>> {
    Box::pin(async move {
        let client = Client::try_from(crate::config(&args.kubeconfig).await?)?;
        let mut measured = roll_out(&client, args, "first").await;
        if args.update && measured.is_ok() {
            measured = roll_out(&client, args, "updated").await;
        }
        if args.keep { measured } else { measured.and(ask(&client, Method::DELETE, ALL, Vec::new()).await.map(drop)) }
    })
}

/// Asks about Deployments; a body is applied.
async fn ask(client: &Client, method: Method, which: &str, body: Vec<u8>) -> Result<Value> {
    let path = format!("/apis/apps/v1/namespaces/{}/deployments{which}", client.default_namespace());
    let media = if body.is_empty() { "application/json" } else { "application/apply-patch+yaml" };
    let request = Request::builder().method(method).uri(&path).header("content-type", media).body(body)?;
    client.request(request).await.context(path)
}

async fn roll_out(client: &Client, args: &Args, version: &str) -> Result<()> {
    let (begun, pods) = (Instant::now(), args.deployments * args.replicas);
    for name in (0..args.deployments).map(|number| format!("bench-{number}")) {
        let container =
            json!({"name": "main", "image": args.image, "resources": {"requests": {"cpu": "10m", "memory": "16Mi"}}});
        let template =
            json!({"metadata": {"labels": {"app": name, "version": version}}, "spec": {"containers": [container]}});
        let object = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name, "labels": {"bench": "rollout"}},
            "spec": {"replicas": args.replicas, "selector": {"matchLabels": {"app": name}}, "template": template}});
        ask(client, Method::PATCH, &format!("/{name}?fieldManager=bench"), object.to_string().into_bytes()).await?;
    }
    let mut told = 0;
    loop {
        let list = ask(client, Method::GET, ALL, Vec::new()).await?;
        let (done, took) =
            (list["items"].as_array().into_iter().flatten().map(rolled_out).sum::<u64>(), begun.elapsed());
        if done >= pods {
            tell(format_args!(
                "{version}: {pods} pods available after {took:.1?}, {:.0} pods/s",
                pods as f64 / took.as_secs_f64()
            ));
            return Ok(());
        }
        ensure!(took.as_secs() < args.seconds, "only {done} of {pods} pods are available");
        if std::mem::replace(&mut told, took.as_secs()) < took.as_secs() {
            tell(format_args!("{told:>4} s  {done} of {pods} pods"));
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// How many of a Deployment's pods are surely both new and available, less the old ones that are left.
fn rolled_out(deployment: &Value) -> u64 {
    let count = |field: &str| deployment["status"][field].as_u64().unwrap_or(0);
    let old = count("replicas").saturating_sub(count("updatedReplicas"));
    let is_seen = deployment["metadata"]["generation"] == count("observedGeneration");
    if is_seen { count("availableReplicas").min(count("updatedReplicas")).saturating_sub(old) } else { 0 }
}
