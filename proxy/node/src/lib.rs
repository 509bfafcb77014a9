//! The service network on a node: watches Services and EndpointSlices, keeps the kernel's nftables table in step, answers
//! for their names (`dns`), keeps policies in a table of their own (`policies`), and knows the way to other nodes' pods (`routes`).
//!
//! One task owns everything: it hears the watches, waits a few milliseconds for more, lets `proxy_core` decide, and
//! hands one script to `nft`, which the kernel takes as a whole or not at all. What the kernel holds is known from what
//! it took; at the start and after a failure nothing is known and the table is made anew.
//!
//! Each family of addresses that pods have gets its own tables, changed in the same transaction.
//!
//! Absences: nothing outside the tables `keelson` and `keelson-policies` is touched; they stay when the proxy stops, so
//! that connections outlive it, until [`cleanup`].

mod conntrack;
mod dns;
mod elements;
mod health;
pub mod ingress;
mod kernel;
mod lean;
mod mirror;
mod netlink;
mod nft;
mod owner;
mod policies;
mod routes;
mod watch;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use futures::future::BoxFuture;
use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use proxy_core::dns::zone::Zone;
use proxy_core::node::{Cidr, CidrError, Family, Node};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

pub use nft::NftError;

/// A pod whose first container is about to start, with its addresses, and where to say that network policies hold for it.
pub type Start = (Pod, oneshot::Sender<()>);

/// What the proxy is told.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// This node's name, by which endpoints on it are known.
    pub node_name: String,
    /// This node's addresses, on which node ports are served.
    pub node_ips: Vec<IpAddr>,
    /// Where pods' addresses come from, a range for each family that they have: the whole cluster's, or this node's. What
    /// calls a clusterIP from anywhere else appears to the endpoint as this node.
    pub pod_cidrs: Vec<String>,
    /// The command that runs nft, such as `["/opt/bin/nft"]`; if empty, `nft` is looked for on
    /// PATH, in /usr/sbin and /sbin.
    pub nft_command: Vec<String>,
    /// The domain below which Services have their names.
    pub cluster_domain: String,
    /// The file that names this node's own name servers, which are asked for all other names.
    pub resolv_conf: PathBuf,
    /// Whether it keeps the ways to other nodes' pods; not beside a CNI plugin that does.
    pub keeps_routes: bool,
    /// Where load balancers ask whether this node is to get traffic, if anywhere.
    pub healthz_port: Option<u16>,
    /// How long changes are gathered for one transaction while they keep coming.
    pub coalesce: Duration,
    /// How often to look whether the table is still there: `nft flush ruleset` takes everybody's.
    pub check_every: Duration,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            node_name: String::new(),
            node_ips: Vec::new(),
            pod_cidrs: Vec::new(),
            nft_command: Vec::new(),
            cluster_domain: "cluster.local".to_owned(),
            resolv_conf: PathBuf::from("/etc/resolv.conf"),
            keeps_routes: true,
            healthz_port: Some(10_256),
            coalesce: Duration::from_millis(1),
            check_every: Duration::from_secs(30),
        }
    }
}

/// What is wrong with a [`Config`].
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// Without it no endpoint is known to be here.
    #[error("node_name is empty")]
    NodeName,
    /// Nothing could be served there.
    #[error("pods have {0} addresses, but node_ips has none")]
    NodeIps(Family),
    /// It isn't a range.
    #[error("pod_cidrs: {0}")]
    PodCidr(#[from] CidrError),
    /// There is no family to serve, or it isn't said which range counts.
    #[error("pod_cidrs has no range, or two of one family")]
    PodCidrs,
    /// It isn't a domain.
    #[error("cluster_domain {0:?} is not a domain such as cluster.local")]
    ClusterDomain(String),
    /// A timer that never waits would keep a core busy.
    #[error("check_every is zero")]
    CheckEvery,
}

/// Why the proxy doesn't run.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// A setting is wrong.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// There is no way to give the kernel rules.
    #[error(transparent)]
    Nft(#[from] NftError),
    /// The node would drop what it must pass on.
    #[error("forwarding of {0} can't be switched on in /proc/sys/net")]
    Forwarding(Family, #[source] std::io::Error),
    /// Names can't be answered.
    #[error("no port of {0} is free for names")]
    Dns(IpAddr, #[source] std::io::Error),
    /// A watch, which never ends by itself, ended.
    #[error("the watch of {0} ended")]
    WatchEnded(&'static str),
    /// Nobody keeps network policies any more.
    #[error("the task of network policies ended")]
    Policies(#[source] tokio::task::JoinError),
}

impl Config {
    /// Checks the settings.
    ///
    /// # Errors
    /// [`ConfigError`] for the first that is wrong.
    pub fn validate(&self) -> Result<(), ConfigError> {
        self.zone()?;
        self.nodes().map(|_| ())
    }

    fn zone(&self) -> Result<Zone, ConfigError> {
        Zone::new(&self.cluster_domain).map_err(|_| ConfigError::ClusterDomain(self.cluster_domain.clone()))
    }

    /// The node as each family sees it that its pods have.
    fn nodes(&self) -> Result<Vec<Node>, ConfigError> {
        if self.node_name.is_empty() {
            return Err(ConfigError::NodeName);
        }
        if self.check_every.is_zero() {
            return Err(ConfigError::CheckEvery);
        }
        let ranges: Vec<Cidr> = self.pod_cidrs.iter().map(|text| text.parse()).collect::<Result<_, _>>()?;
        let families: BTreeSet<Family> = ranges.iter().map(|range| range.family()).collect();
        if ranges.is_empty() || families.len() < ranges.len() {
            return Err(ConfigError::PodCidrs);
        }
        let node = |pods: Cidr| {
            let own = self.node_ips.iter().copied().filter(|address| Family::of(*address) == pods.family());
            let addresses: BTreeSet<IpAddr> = own.collect();
            if addresses.is_empty() {
                return Err(ConfigError::NodeIps(pods.family()));
            }
            let name = self.node_name.clone();
            Ok(Node { name, addresses, pods, masquerade_neighbours: false, zone: None, dns: None })
        };
        ranges.into_iter().map(node).collect()
    }
}

/// Runs the proxy until `shutdown`; the rules stay. Each of `starts` is answered when its pod is isolated as policies say.
/// Boxed, so that it is compiled here once and not in each program that awaits it.
///
/// # Errors
/// [`RunError`] for settings that can't work, a kernel that can't forward, or a machine without nft. What fails later
/// is logged and tried again.
pub fn run(
    client: Client,
    config: Config,
    starts: mpsc::Receiver<Start>,
    shutdown: CancellationToken,
) -> BoxFuture<'static, Result<(), RunError>> {
    Box::pin(keep_rules(client, config, starts, shutdown))
}

async fn keep_rules(
    client: Client,
    config: Config,
    starts: mpsc::Receiver<Start>,
    shutdown: CancellationToken,
) -> Result<(), RunError> {
    config.validate()?;
    let nft = nft::Nft::find(&config.nft_command)?;
    let mut nodes = config.nodes()?;
    // Ends with this function, however that ends.
    let stop = shutdown.child_token();
    let _guard = stop.clone().drop_guard();
    let mut dns = dns::Server::new(config.zone()?, config.resolv_conf.clone(), stop);
    for node in &mut nodes {
        let family = node.family();
        kernel::enable_forwarding(family).map_err(|error| RunError::Forwarding(family, error))?;
        node.masquerade_neighbours = !kernel::enable_bridge_tracking(family);
        if let Some(address) = node.addresses.first() {
            node.dns = Some(dns.bind(*address).await.map_err(|error| RunError::Dns(*address, error))?);
        }
    }
    if nodes.iter().any(|node| node.masquerade_neighbours) {
        tracing::warn!("network policies don't hold between pods of this node: load the kernel module br_netfilter");
    }
    let addresses = nodes.iter().flat_map(|node| node.addresses.iter().copied()).collect();
    let policies = policies::Policies::new(nft.clone(), &nodes, &config).run(client.clone(), starts, shutdown.clone());
    // On a task of its own: its script is made from all pods, and no change of endpoints is to wait for that.
    let policies = AbortOnDropHandle::new(tokio::spawn(policies));
    let policies = async { policies.await.map_err(RunError::Policies)? };
    let pods = nodes.iter().map(|node| node.pods).collect();
    let ways = async {
        if config.keeps_routes { routes::run(client.clone(), addresses, pods, &shutdown).await } else { Ok(()) }
    };
    let services = owner::Owner::new(nodes, nft, dns, &config).run(client.clone(), shutdown.clone());
    tokio::try_join!(services, policies, ways).map(drop)
}

/// Removes all tables with all their rules, and the ways to other nodes' pods; nothing happens if there are none.
///
/// # Errors
/// [`NftError`] if nft isn't there or the kernel refuses.
pub async fn cleanup(config: &Config) -> Result<(), NftError> {
    routes::cleanup();
    let families = Family::ALL.into_iter().filter(|family| kernel::has(*family));
    let removal = |family| [proxy_core::table::removal(family), proxy_core::policy::removal(family)].concat();
    nft::Nft::find(&config.nft_command)?.apply(families.map(removal).collect()).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_checked() {
        let good = Config {
            node_name: "n".to_owned(),
            node_ips: vec!["192.168.0.1".parse().expect("an address")],
            pod_cidrs: vec!["10.244.0.0/16".to_owned()],
            ..Config::default()
        };
        assert_eq!(good.validate(), Ok(()));
        let wrong = |change: fn(&mut Config)| {
            let mut config = good.clone();
            change(&mut config);
            config.validate().expect_err("a wrong setting").to_string()
        };
        assert_eq!(wrong(|c| c.node_name.clear()), "node_name is empty");
        let other_family = |c: &mut Config| c.pod_cidrs = vec!["fd00::/64".to_owned()];
        assert_eq!(wrong(other_family), "pods have IPv6 addresses, but node_ips has none");
        assert!(wrong(|c| c.pod_cidrs = vec![String::new()]).starts_with("pod_cidrs: \"\" is not a range"));
        assert_eq!(wrong(|c| c.pod_cidrs.clear()), "pod_cidrs has no range, or two of one family");
        let twice = |c: &mut Config| c.pod_cidrs.push("10.245.0.0/16".to_owned());
        assert_eq!(wrong(twice), "pod_cidrs has no range, or two of one family");
        assert!(wrong(|c| c.cluster_domain = "..".to_owned()).starts_with("cluster_domain \"..\" is not"));
        assert_eq!(wrong(|c| c.check_every = Duration::ZERO), "check_every is zero");
    }
}
