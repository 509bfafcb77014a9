//! `keelson scheduler`: the scheduler alone, over any Kubernetes API.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::Args;
use controllers_server::elect::{self, LeaseName, Timing};
use scheduler_server::{Config, LeaderElection, Metrics, Settings};
use tokio_util::sync::CancellationToken;

use crate::kubeconfig::{self, Program};

/// kube-scheduler's port.
const METRICS_ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 10259);

/// Arguments of `keelson scheduler`; those that kube-scheduler has too mean the same.
#[derive(Debug, Clone, Args)]
pub(crate) struct SchedulerArgs {
    /// Kubeconfig of the scheduler's user [default: what --config says; else, in a pod, its service account]
    #[arg(long)]
    kubeconfig: Option<PathBuf>,
    /// File with a KubeSchedulerConfiguration; what other flags say counts for more
    #[arg(long)]
    config: Option<PathBuf>,
    /// Schedule the pods whose `schedulerName` is this [default: default-scheduler]
    #[arg(long, conflicts_with = "config")]
    scheduler_name: Option<String>,
    /// Of several schedulers, only one that holds the lease schedules [default: true]
    #[arg(long, num_args = 0..=1, default_missing_value = "true")]
    leader_elect: Option<bool>,
    /// Namespace of the lease [default: kube-system]
    #[arg(long)]
    leader_elect_resource_namespace: Option<String>,
    /// Name of the lease: another for each --scheduler-name [default: kube-scheduler]
    #[arg(long)]
    leader_elect_resource_name: Option<String>,
    /// How long the lease lasts without renewal [default: 15s]
    #[arg(long)]
    leader_elect_lease_duration: Option<String>,
    /// How long its holder schedules without renewing it [default: 10s]
    #[arg(long)]
    leader_elect_renew_deadline: Option<String>,
    /// The pause between two attempts to get or renew it [default: 2s]
    #[arg(long)]
    leader_elect_retry_period: Option<String>,
    /// Serve /metrics and /healthz here, over plain HTTP [default: 127.0.0.1:10259, unless another program has it]
    #[arg(long)]
    metrics_address: Option<SocketAddr>,
}

/// Reads a file with a `KubeSchedulerConfiguration`.
pub(crate) fn read(path: &Path) -> Result<Settings> {
    let text = std::fs::read_to_string(path).with_context(|| format!("reading {}", path.display()))?;
    Settings::read(&text).with_context(|| format!("what {} says", path.display()))
}

impl SchedulerArgs {
    fn settings(&self) -> Result<Settings> {
        let mut settings = match &self.config {
            Some(path) => read(path)?,
            None => Settings {
                config: self.scheduler_name.as_deref().map(Config::named).unwrap_or_default(),
                leader_election: LeaderElection::default(),
                kubeconfig: None,
            },
        };
        let election = &mut settings.leader_election;
        election.leader_elect = self.leader_elect.unwrap_or(election.leader_elect);
        let flags = [
            (&self.leader_elect_resource_namespace, &mut election.resource_namespace),
            (&self.leader_elect_resource_name, &mut election.resource_name),
            (&self.leader_elect_lease_duration, &mut election.lease_duration),
            (&self.leader_elect_renew_deadline, &mut election.renew_deadline),
            (&self.leader_elect_retry_period, &mut election.retry_period),
        ];
        for (flag, setting) in flags {
            if let Some(flag) = flag {
                setting.clone_from(flag);
            }
        }
        settings.config.validate()?;
        Ok(settings)
    }
}

/// Schedules until `shutdown`, whenever this process leads.
pub(crate) async fn run(args: SchedulerArgs, shutdown: CancellationToken) -> Result<()> {
    let Settings { config, leader_election: election, kubeconfig } = args.settings()?;
    let client = match args.kubeconfig.or(kubeconfig.map(PathBuf::from)) {
        Some(path) => kubeconfig::client(&path, Program::Scheduler).await?,
        None => {
            let hint = "outside a pod, give --kubeconfig, or clientConnection.kubeconfig in the file";
            Program::Scheduler.asking_by(kube::Config::incluster().context(hint)?).try_into()?
        }
    };
    let metrics = Metrics::default();
    let served = serve(args.metrics_address, metrics.clone(), shutdown.clone());
    let scheduled = schedule(client, config, election, metrics, shutdown.clone());
    tokio::try_join!(served, scheduled).map(drop)
}

/// Serves metrics. Where nobody said where, another scheduler beside this one may have the usual address.
async fn serve(given: Option<SocketAddr>, metrics: Metrics, shutdown: CancellationToken) -> Result<()> {
    let address = given.unwrap_or(METRICS_ADDRESS);
    match scheduler_server::serve(address, metrics, shutdown).await {
        Err(error) if given.is_none() && error.kind() == std::io::ErrorKind::AddrInUse => {
            tracing::warn!(%address, "another program has this address: metrics aren't served without --metrics-address");
            Ok(())
        }
        served => served.with_context(|| format!("serving metrics on {address}")),
    }
}

async fn schedule(
    client: kube::Client,
    config: Config,
    election: LeaderElection,
    metrics: Metrics,
    shutdown: CancellationToken,
) -> Result<()> {
    if !election.leader_elect {
        return scheduler_server::run(client, config, metrics, shutdown).await.context("scheduler");
    }
    let [lease_duration_ms, renew_deadline_ms, retry_period_ms] = election.milliseconds()?;
    let timing = Timing { lease_duration_ms, renew_deadline_ms, retry_period_ms };
    let lease = LeaseName { namespace: election.resource_namespace, name: election.resource_name };
    let own = client.clone();
    elect::run(client, lease, timing, shutdown, move |_, stop| {
        let (client, config, metrics) = (own.clone(), config.clone(), metrics.clone());
        async move {
            // Its settings were looked at above; it has no other fault.
            if let Err(error) = scheduler_server::run(client, config, metrics, stop).await {
                tracing::error!(%error, "the scheduler ended");
            }
        }
    })
    .await;
    Ok(())
}
