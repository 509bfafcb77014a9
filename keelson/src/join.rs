//! `keelson join` and `keelson token`: more nodes for a cluster.
//!
//! ```text
//!   keelson token ──► URL, token, digest of the CA
//!   keelson join  ──► the CA ──► certificates (`identity`) ──► the node's part of the pod network ──► containerd and agent
//! ```
//! What a machine has joined is remembered in its folder; started again it needs no token.

mod identity;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use clap::Args;
use kube::Client;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use terminal::tell;

use crate::kubeconfig::{self, Program};
use crate::up::cluster::{self, Layout};
use crate::up::networks::{NetworkArgs, Networks};
use crate::up::node_args::NodeArgs;
use crate::up::runtime::{self, Chosen, RuntimeChoice};
use crate::up::{self, Work, plan, state};

/// How long the cluster may take to give a new node what it needs, and the node to be ready.
const READY_MAX: Duration = Duration::from_secs(120);
const ASK_EVERY: Duration = Duration::from_millis(100);
/// Between tries to reach a cluster that is away.
const REACH_EVERY: Duration = Duration::from_secs(2);
/// How often it is looked whether certificates are old, and the pause after new ones were asked for.
const RENEW_EVERY: Duration = Duration::from_secs(10);
const RENEW_PAUSE: Duration = Duration::from_secs(120);
/// The agent's port for logs and exec, as kubelet's.
const AGENT_PORT: u16 = 10250;

/// The variable that may hold a token.
pub(crate) const TOKEN: &str = "KEELSON_TOKEN";

/// Arguments of `keelson join`.
#[derive(Debug, Clone, Args)]
pub(crate) struct JoinArgs {
    /// URL of the cluster's API, as `keelson token` shows it; not needed again
    server: Option<String>,
    /// The token that `keelson token` made. Without --detach give it by the variable: all users see a process's arguments
    #[arg(long, env = TOKEN, hide_env_values = true)]
    token: Option<String>,
    /// Digest of the cluster's CA, as `keelson token` shows it
    #[arg(long)]
    ca_hash: Option<String>,
    /// Folder for all data [default: /var/lib/keelson]
    #[arg(long)]
    data_dir: Option<PathBuf>,
    /// The node's name [default: the machine's]
    #[arg(long)]
    node_name: Option<String>,
    #[command(flatten)]
    networks: NetworkArgs,
    #[command(flatten)]
    node: NodeArgs,
    /// Return once the node is ready and leave it running
    #[arg(long)]
    detach: bool,
}

/// Arguments of `keelson token`.
#[derive(Debug, Clone, Args)]
pub(crate) struct TokenArgs {
    /// The folder given to `up`
    #[arg(long)]
    data_dir: Option<PathBuf>,
    /// Hours for which nodes may join by it
    #[arg(long, default_value_t = 24, value_parser = clap::value_parser!(u32).range(1..=24 * 365))]
    hours: u32,
}

/// What a machine has joined.
#[derive(Debug, Clone, Serialize, Deserialize)]
struct Joined {
    server: String,
    node: String,
    /// The cluster's.
    #[serde(default)]
    networks: Networks,
}

fn file(layout: &Layout) -> PathBuf {
    layout.root.join("joined.json")
}

/// Whether the folder is that of a node which has joined a cluster elsewhere.
pub(crate) fn is_joined(layout: &Layout) -> bool {
    file(layout).exists()
}

/// Makes a token, and says how to use it.
pub(crate) async fn token(args: TokenArgs) -> Result<()> {
    let layout = crate::existing(&up::data_dir(args.data_dir.as_ref()))?;
    let running = state::running(&layout)?.filter(|running| running.port != 0);
    let running = running.with_context(|| format!("no cluster runs from {}: start it first", layout.root.display()))?;
    let (id, secret) = (random(6), random(16));
    let ends = jiff::Timestamp::now() + jiff::SignedDuration::from_hours(args.hours.into());
    let data = json!({"token-id": id, "token-secret": secret, "expiration": format!("{ends:.0}"),
        "usage-bootstrap-authentication": "true", "auth-extra-groups": "system:bootstrappers:keelson:nodes"});
    let object = json!({"apiVersion": "v1", "kind": "Secret", "type": "bootstrap.kubernetes.io/token",
        "metadata": {"name": format!("bootstrap-token-{id}"), "namespace": "kube-system"}, "stringData": data});
    let request =
        http::Request::post("/api/v1/namespaces/kube-system/secrets").header("content-type", "application/json");
    let client = up::client(&layout).await?;
    client.request::<Value>(request.body(object.to_string().into_bytes())?).await.context("keeping the token")?;
    let (networks, digest) =
        (cluster::load(&layout)?.networks, identity::digest(&layout.pki().join("cluster-ca.crt"))?);
    let address = *networks.own_addresses()?.first().context("pods have no network")?;
    let usual = Networks::default().flags();
    let flags = networks.flags().into_iter().filter(|flag| !usual.contains(flag));
    let flags: String = flags.map(|(flag, value)| format!(" --{flag} {value}")).collect();
    let server = SocketAddr::new(address, running.port);
    Ok(terminal::answer(&format!("keelson join https://{server} --token {id}.{secret} --ca-hash {digest}{flags}\n"))?)
}

/// Lower-case letters and digits.
fn random(length: usize) -> String {
    const LETTERS: &[u8; 36] = b"abcdefghijklmnopqrstuvwxyz0123456789";
    // The last eight bytes of each are all random.
    let bytes = std::iter::repeat_with(|| uuid::Uuid::new_v4().into_bytes().into_iter().skip(9)).flatten();
    bytes.take(length).map(|byte| char::from(LETTERS[usize::from(byte) % LETTERS.len()])).collect()
}

/// Runs `keelson join`.
pub(crate) async fn join(args: JoinArgs) -> Result<()> {
    let layout = cluster::open_folder(&up::data_dir(args.data_dir.as_ref()))?;
    if !args.detach {
        return foreground(&layout, &args).await;
    }
    let mut arguments = vec!["join".to_owned()];
    arguments.extend(args.server.clone());
    let flags = [("--ca-hash", &args.ca_hash), ("--node-name", &args.node_name)];
    let given = flags.into_iter().filter_map(|(flag, value)| Some([flag.to_owned(), value.clone()?]));
    arguments.extend(given.flatten());
    arguments.extend(args.networks.again());
    arguments.extend(args.node.again());
    up::in_background(&layout, &arguments, args.token.as_deref()).await
}

/// What was joined before, or is now.
fn remember(layout: &Layout, args: &JoinArgs) -> Result<Joined> {
    let path = file(layout);
    if cluster::load(layout).is_ok() {
        bail!("{} is the folder of a cluster of its own: choose another with --data-dir", layout.root.display());
    }
    if let Ok(text) = std::fs::read_to_string(&path) {
        let joined: Joined = serde_json::from_str(&text).with_context(|| format!("{} is damaged", path.display()))?;
        if args.server.as_ref().is_some_and(|server| *server != joined.server) {
            bail!(
                "{} has joined {}: remove it with `keelson down --purge` first",
                layout.root.display(),
                joined.server
            );
        }
        return Ok(joined);
    }
    let server = args.server.clone().context("which cluster? `keelson token` there shows the command for here")?;
    let node = match &args.node_name {
        Some(name) => name.clone(),
        None => cluster::host_name()?,
    };
    let networks = args.networks.over(&Networks::default())?;
    Ok(Joined { server: server.trim_end_matches('/').to_owned(), node, networks })
}

async fn foreground(layout: &Layout, args: &JoinArgs) -> Result<()> {
    let begun = Instant::now();
    let _lock = state::lock(layout)?;
    // So that `down` finds this process while it waits for the cluster.
    state::State::new(layout, 0)?;
    tell(format_args!("keelson {} with data in {}", env!("CARGO_PKG_VERSION"), layout.root.display()));
    let joined = remember(layout, args)?;
    let (Chosen::Containerd { cni_bin_dir }, _) = runtime::choose(RuntimeChoice::Containerd, None)? else {
        bail!("a node needs a runtime for containers");
    };
    let _machine = runtime::lock_machine(&layout.root)?;
    let addresses = joined.networks.own_addresses()?;
    let address = *addresses.first().context("pods have no network")?;
    let proof = args.token.as_deref().zip(args.ca_hash.as_deref());
    let own = identity::Node { server: &joined.server, name: &joined.node, address };
    if is_joined(layout) {
        wait_for_api(&joined.server).await;
    }
    identity::ensure(layout, &own, proof).await?;
    // Only now: who fails before has joined nothing.
    crate::pki::write(&file(layout), &serde_json::to_string_pretty(&joined)?)?;
    let client = kubeconfig::client(&layout.pki().join("node.kubeconfig"), Program::Other).await?;
    let pod_networks = pod_networks(&client, &joined.node).await?;
    tell(format_args!("node {} of {}, with pods in {}", joined.node, joined.server, pod_networks.join(" and ")));
    let node = plan::Node {
        name: &joined.node,
        addresses: &addresses,
        pod_networks: &pod_networks,
        networks: &joined.networks,
        port: AGENT_PORT,
        settings: &args.node,
        cluster_ca: &identity::authority(layout),
        serving: &identity::serving(layout),
    };
    let plan = plan::node(layout, cni_bin_dir, &node)?;
    let ready = async {
        wait_for(|| is_ready(&client, &joined.node), "the node to be ready").await?;
        Ok(format!("ready in {:.1} s", begun.elapsed().as_secs_f64()))
    };
    let renew = renew(layout, &own);
    tokio::select! {
        ended = up::watch_over(layout, Work { plan, port: 0, containers: true }, ready) => ended,
        never = renew => never,
    }
}

/// After a power cut a node may be up before its control plane, and nobody is there to start it again.
async fn wait_for_api(server: &str) {
    let mut is_told = false;
    while let Err(error) = identity::reach(server).await {
        if !std::mem::replace(&mut is_told, true) {
            tell(format_args!("waiting for the cluster: {error:#}"));
        }
        tokio::time::sleep(REACH_EVERY).await;
    }
}

async fn get(client: &Client, node: &str) -> Result<Value> {
    Ok(client.request(http::Request::get(format!("/api/v1/nodes/{node}")).body(Vec::new())?).await?)
}

async fn is_ready(client: &Client, node: &str) -> bool {
    get(client, node).await.is_ok_and(|node| up::is_ready(&node))
}

/// Asks again and again until it holds.
async fn wait_for<F: Future<Output = bool>>(mut holds: impl FnMut() -> F, what: &str) -> Result<()> {
    let ask = async {
        while !holds().await {
            tokio::time::sleep(ASK_EVERY).await;
        }
    };
    tokio::time::timeout(READY_MAX, ask).await.with_context(|| format!("waited {READY_MAX:?} for {what}"))
}

/// The parts of the pod networks that the cluster gives to this node.
async fn pod_networks(client: &Client, node: &str) -> Result<Vec<String>> {
    let mut given = Vec::new();
    let ask = async {
        while given.is_empty() {
            let node = get(client, node).await.unwrap_or_default();
            given = serde_json::from_value(node["spec"]["podCIDRs"].clone()).unwrap_or_default();
            tokio::time::sleep(ASK_EVERY).await;
        }
    };
    tokio::time::timeout(READY_MAX, ask).await.context("the cluster gives this node no addresses for pods")?;
    Ok(given)
}

/// Has certificates replaced before they end; the agent starts anew with them, and its containers go on.
async fn renew(layout: &Layout, own: &identity::Node<'_>) -> Result<()> {
    loop {
        tokio::time::sleep(RENEW_EVERY).await;
        if !identity::is_any_due(layout) {
            continue;
        }
        let own_certificate = || std::fs::read(layout.pki().join("node.crt")).ok();
        let (before, renewed) = (own_certificate(), identity::ensure(layout, own, None).await);
        if let Err(error) = &renewed {
            tracing::warn!(error = format!("{error:#}"), "certificates aren't renewed yet");
        }
        // Its own may be new though nobody has approved the one that it serves with.
        if renewed.is_ok() || own_certificate() != before {
            restart_agent(layout);
        }
        tokio::time::sleep(RENEW_PAUSE).await;
    }
}

fn restart_agent(layout: &Layout) {
    let components = state::running(layout).ok().flatten().map(|running| running.components).unwrap_or_default();
    if let Some(pid) = components.iter().find(|one| one.name == "agent").and_then(|agent| agent.pid) {
        // Its supervisor starts it again.
        let _ = nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid), nix::sys::signal::Signal::SIGTERM);
    }
}
