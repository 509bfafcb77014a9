//! `keelson up`: a whole cluster on one machine, supervised.
//!
//! Order of start: the store's members, the control plane, containerd, the node agent;
//! stopped in reverse, pods between agent and containerd. Each is a process of its own,
//! so that one's death is nobody else's.

pub(crate) mod cluster;
mod network;
pub(crate) mod networks;
pub(crate) mod node_args;
pub(crate) mod plan;
mod ports;
mod ready;
mod run;
pub(crate) mod runtime;
pub(crate) mod state;
pub(crate) mod supervise;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use clap::Args;
use terminal::tell;

use cluster::Layout;
use networks::NetworkArgs;
use node_args::NodeArgs;
use runtime::{Chosen, RuntimeChoice};

/// Arguments of `keelson up`.
#[derive(Debug, Clone, Args)]
pub(crate) struct UpArgs {
    /// Folder for all data [default: /var/lib/keelson, or ~/.local/share/keelson without root]
    #[arg(long)]
    data_dir: Option<PathBuf>,
    /// Members of the store, 1 to 7, an odd number [default: as the folder has them, 3 for a new one]
    #[arg(long)]
    store_members: Option<usize>,
    /// Port of the Kubernetes API
    #[arg(long, default_value_t = 6443)]
    port: u16,
    /// A new cluster takes the first free ports from this one on, two for each member of the store and one for
    /// the node, and keeps them [default: by chance, between 12379 and 27378]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    ports_from: Option<u16>,
    /// What runs the pods
    #[arg(long, value_enum, default_value_t = RuntimeChoice::Auto)]
    runtime: RuntimeChoice,
    /// Simulated nodes, with --runtime hollow [default: 1]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=i64::from(agent_node::config::HOLLOW_NODES_MAX)))]
    nodes: Option<u32>,
    #[command(flatten)]
    networks: NetworkArgs,
    #[command(flatten)]
    node: NodeArgs,
    /// Another flag of `keelson server`, as `max-requests-inflight=800`; may be given several times
    #[arg(long, value_name = "FLAG=VALUE")]
    server_arg: Vec<String>,
    /// Return once the cluster is ready and leave it running
    #[arg(long)]
    detach: bool,
}

/// How long the cluster may take to become ready before `up` says what it waits for.
const READY_MAX: Duration = Duration::from_secs(120);
/// How long what is left of a cluster that was killed may hold its ports: until the kernel has ended it.
const KILLED_MAX: Duration = Duration::from_secs(10);

pub(crate) use ready::{client, is_ready, nodes};
pub(crate) use run::{Work, end_orphans, in_background, watch_over};

/// The folder given, or the default.
pub(crate) fn data_dir(given: Option<&PathBuf>) -> PathBuf {
    given.cloned().unwrap_or_else(cluster::default_data_dir)
}

/// Runs `keelson up`.
pub(crate) async fn up(args: UpArgs) -> Result<()> {
    if let Some(members) = args.store_members.filter(|n| !matches!(n, 1 | 3 | 5 | 7)) {
        bail!("--store-members {members} would not make a majority any safer: choose 1, 3, 5 or 7");
    }
    let layout = cluster::open_folder(&data_dir(args.data_dir.as_ref()))?;
    if args.detach { detach(&layout, &args).await } else { foreground(&layout, &args).await }
}

/// Starts `keelson up` in the background and waits until it is ready.
async fn detach(layout: &Layout, args: &UpArgs) -> Result<()> {
    let mut arguments = vec!["up".to_owned()];
    arguments.extend(args.store_members.iter().flat_map(|n| ["--store-members".to_owned(), n.to_string()]));
    arguments.extend(args.ports_from.map(|port| format!("--ports-from={port}")));
    let others = [("--port", args.port.to_string()), ("--runtime", args.runtime.as_str().to_owned())];
    arguments.extend(others.into_iter().flat_map(|(flag, value)| [flag.to_owned(), value]));
    arguments.extend(args.networks.again());
    arguments.extend(args.node.again());
    arguments.extend(args.server_arg.iter().map(|more| format!("--server-arg={more}")));
    arguments.extend(args.nodes.iter().flat_map(|n| ["--nodes".to_owned(), n.to_string()]));
    in_background(layout, &arguments, None).await
}

async fn foreground(layout: &Layout, args: &UpArgs) -> Result<()> {
    let begun = Instant::now();
    let _lock = state::lock(layout)?;
    tell(format_args!("keelson {} with data in {}", env!("CARGO_PKG_VERSION"), layout.root.display()));
    let mut choice = ports::Choice::new(args.ports_from);
    let cluster = cluster::load_or_create(layout, args.store_members, &args.networks, &mut choice)?;
    // One that ended in order has removed its state file.
    let patience = if layout.state().exists() { KILLED_MAX } else { Duration::ZERO };
    ports::check(&cluster, args.port, patience).await?;
    let (chosen, why) = runtime::choose(args.runtime, args.nodes)?;
    tell(format_args!("runtime: {why}"));
    let containers = matches!(chosen, Chosen::Containerd { .. });
    let _machine = if containers { Some(runtime::lock_machine(&layout.root)?) } else { None };
    let plan = plan::make(layout, &cluster, args, &chosen)?;
    let ready = async {
        ready::wait(layout, &cluster.networks, chosen != Chosen::None && !args.node.has_foreign_cni()).await?;
        let seconds = begun.elapsed().as_secs_f64();
        Ok(format!("ready in {seconds:.1} s\nexport KUBECONFIG={}", as_word(&layout.kubeconfig().to_string_lossy())))
    };
    watch_over(layout, Work { plan, port: args.port, containers }, ready).await
}

/// A text as a shell takes it for one word.
fn as_word(text: &str) -> String {
    let is_plain = text.chars().all(|c| c.is_alphanumeric() || "/._-".contains(c));
    if is_plain { text.to_owned() } else { format!("'{}'", text.replace('\'', r"'\''")) }
}

/// Removes a folder that `up` made, and nothing else.
pub(crate) fn purge(layout: &Layout) -> Result<()> {
    // A folder without our own file in it isn't ours to remove.
    if !crate::join::is_joined(layout) {
        cluster::load(layout).context("this doesn't look like a cluster's folder; not removing it")?;
    }
    crate::agent::purge(&layout.agent())?;
    // Nothing is removed through a mount.
    let removed = agent_node::unmount_within(&layout.root).and_then(|()| std::fs::remove_dir_all(&layout.root));
    match removed {
        // The folder is a disk of its own, and empty now.
        Err(error) if error.kind() == std::io::ErrorKind::ResourceBusy => Ok(()),
        removed => removed.with_context(|| format!("removing {}", layout.root.display())),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_path_can_be_pasted_into_a_shell() {
        assert_eq!(["/a/b.c", "/ann's $x"].map(super::as_word), ["/a/b.c", r"'/ann'\''s $x'"]);
    }
}
