//! `keelson ingress`: HTTP in front of Services, as Ingresses say.

use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;

use anyhow::Result;
use clap::Args;
use tokio_util::sync::CancellationToken;

use crate::kubeconfig::{self, Program};

/// Arguments of `keelson ingress`.
#[derive(Debug, Clone, Args)]
pub(crate) struct IngressArgs {
    /// Kubeconfig of a user who may read Ingresses, Services, their endpoints and TLS secrets
    #[arg(long)]
    kubeconfig: PathBuf,
    /// Where HTTP is served
    #[arg(long, default_value = "0.0.0.0:80")]
    http: SocketAddr,
    /// Where HTTPS is served
    #[arg(long, default_value = "0.0.0.0:443")]
    https: SocketAddr,
    /// Addresses by which clients come, separated by commas; Ingresses are told. Give each of several controllers those of all
    #[arg(long, required = true, value_delimiter = ',')]
    address: Vec<IpAddr>,
}

/// Serves until `shutdown`.
pub(crate) async fn run(args: IngressArgs, shutdown: CancellationToken) -> Result<()> {
    let client = kubeconfig::client(&args.kubeconfig, Program::Other).await?;
    let config = proxy_node::ingress::Config { http: args.http, https: args.https, addresses: args.address };
    proxy_node::ingress::run(client, config, shutdown).await;
    Ok(())
}
