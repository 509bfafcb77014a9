//! `keelson controllers`: the controllers alone, beside an API that runs elsewhere.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context as _, Result, anyhow};
use apiserver_server::Cidr;
use clap::Args;
use controllers_server::{Authority, Config, PodNetwork};
use tokio_util::sync::CancellationToken;

use crate::kubeconfig::{self, Program};
use crate::server::read;

/// Arguments of `keelson controllers`.
#[derive(Debug, Args)]
pub(crate) struct ControllersArgs {
    /// Kubeconfig of a user who may read and write everything
    #[arg(long)]
    kubeconfig: PathBuf,
    /// The CA by which pods know the API; every namespace gets it
    #[arg(long, value_name = "FILE")]
    root_ca_file: PathBuf,
    #[command(flatten)]
    settings: Settings,
}

/// What controllers are told, alone or within `keelson server`.
#[derive(Debug, Clone, Args)]
pub(crate) struct Settings {
    /// Certificate of the authority that signs certificates which were approved; without it nobody does here
    #[arg(long, requires = "cluster_signing_key_file")]
    cluster_signing_cert_file: Option<PathBuf>,
    /// Its key
    #[arg(long, requires = "cluster_signing_cert_file")]
    cluster_signing_key_file: Option<PathBuf>,
    /// Range of pods' addresses, or one of IPv4 and one of IPv6, separated by a comma; each node gets a part
    #[arg(long, default_value = "10.244.0.0/16", value_delimiter = ',')]
    cluster_cidr: Vec<Cidr>,
    /// Prefix of a node's part of the IPv4 range
    #[arg(long, default_value_t = 24)]
    node_cidr_mask_size_ipv4: u8,
    /// Prefix of a node's part of the IPv6 range
    #[arg(long, default_value_t = 64)]
    node_cidr_mask_size_ipv6: u8,
    /// Give Services of the type LoadBalancer the nodes' own addresses, but not these ports, which nodes serve themselves,
    /// separated by commas; without it, a cloud's controller manager sees to load balancers, or nobody
    #[arg(long, value_name = "PORTS", value_delimiter = ',')]
    balance_by_nodes: Option<Vec<u16>>,
    /// Of several control planes over one store, only one that holds the lease kube-system/kube-controller-manager runs
    /// its controllers. A lone one needs no lease: without it, it also goes on at once after it was killed
    #[arg(long, default_value_t = true, num_args = 0..=1, default_missing_value = "true", action = clap::ArgAction::Set)]
    leader_elect: bool,
}

impl Settings {
    pub(crate) fn config(&self, root_ca: String) -> Result<Config> {
        let signing = self.cluster_signing_cert_file.as_ref().zip(self.cluster_signing_key_file.as_ref());
        let authority =
            signing.map(|(cert, key)| anyhow::Ok(Arc::new(Authority { certificate: read(cert)?, key: read(key)? })));
        let network = |range: &Cidr| {
            let part =
                if range.first().is_ipv4() { self.node_cidr_mask_size_ipv4 } else { self.node_cidr_mask_size_ipv6 };
            PodNetwork::new(*range, part).map_err(|why| anyhow!("--cluster-cidr: {why}"))
        };
        Ok(Config {
            root_ca,
            authority: authority.transpose()?,
            pod_networks: self.cluster_cidr.iter().map(network).collect::<Result<_>>()?,
            balanced_by_nodes: self.balance_by_nodes.clone(),
            leader_elect: self.leader_elect,
        })
    }
}

/// Runs them until `shutdown`, whenever this process leads.
pub(crate) async fn run(args: ControllersArgs, shutdown: CancellationToken) -> Result<()> {
    let config = args.settings.config(read(&args.root_ca_file)?)?;
    let client = kubeconfig::client(&args.kubeconfig, Program::Controllers).await?;
    controllers_server::run(client, config, shutdown).await.context("controllers")
}
