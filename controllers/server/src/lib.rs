//! The controllers' shell: informers in, reconciles decided by `controllers-core`, writes out.
//!
//! One task owns one queue. Informers put in keys, the owner takes a key, shows its
//! controller what was observed and makes the writes it asks for; a write that fails
//! puts the key back, later and later. Of several processes over one API, one acts (`elect`): there, begun when it wins
//! the election and ended when it loses it, is all of the above.
//!
//! Absences: nothing here decides what to write; nothing polls but node health, and whether the API is there.

mod ask;
mod autoscalers;
mod balancers;
mod budgets;
mod cache;
mod collect;
mod contact;
mod device_claims;
pub mod elect;
mod execute;
mod informers;
mod kinds;
mod metadata;
mod names;
mod owner;
mod policies;
mod quotas;
mod service_ranges;
mod sign;
mod tell;
mod volumes;
mod workloads;

use std::sync::Arc;

pub use controllers_core::ipam::Network as PodNetwork;
/// By this name classes ask for volumes that are folders on the nodes' disks.
pub use controllers_core::volume::local::PROVISIONER as LOCAL_VOLUMES;
use elect::{LeaseName, Timing};
use futures::future::BoxFuture;
use informers::Informers;
use kube::Client;
pub use sign::Authority;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

/// What the controllers are told.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Config {
    /// The cluster's CA certificate, PEM, which every namespace gets.
    pub root_ca: String,
    /// Who signs certificates that were approved; `None`: nobody does here.
    pub authority: Option<Arc<Authority>>,
    /// The cluster's pod networks, one of each family, of which each node gets a part; empty: somebody else sees to that.
    pub pod_networks: Vec<PodNetwork>,
    /// Whether Services that want a load balancer get the nodes' own addresses, and which ports the nodes serve themselves;
    /// `None`: a cloud's controller manager sees to that, or nobody.
    pub balanced_by_nodes: Option<Vec<u16>>,
    /// Whether others may run the same controllers over the same API: then one of them acts. A lone one acts at once,
    /// also after it was killed, when its last lease hasn't ended yet.
    pub leader_elect: bool,
}

/// Why the controllers don't run.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// There is no CA to give to namespaces.
    #[error("root_ca is empty: pods would have no way to know the API")]
    NoRootCa,
}

impl Config {
    /// Checks the settings.
    ///
    /// # Errors
    /// [`RunError::NoRootCa`].
    pub fn validate(&self) -> Result<(), RunError> {
        if self.root_ca.trim().is_empty() { Err(RunError::NoRootCa) } else { Ok(()) }
    }
}

/// Whose part this takes: the lease is kube-controller-manager's.
const NAME: &str = "kube-controller-manager";
/// Keys and changes that wait for the owner.
const INBOX_MAX: usize = 1024;

/// Runs all controllers until `shutdown`; with [`Config::leader_elect`] whenever this process leads.
/// Boxed, so that it is compiled here once and not in each program that awaits it.
///
/// # Errors
/// [`RunError`] for settings that can't work.
pub fn run(client: Client, config: Config, shutdown: CancellationToken) -> BoxFuture<'static, Result<(), RunError>> {
    Box::pin(control(client, config, shutdown))
}

async fn control(client: Client, config: Config, shutdown: CancellationToken) -> Result<(), RunError> {
    config.validate()?;
    if config.leader_elect {
        let own = client.clone();
        let act = move |reign, stop| act(own.clone(), config.clone(), reign, stop);
        elect::run(client, LeaseName::of(NAME), Timing::default(), shutdown, act).await;
    } else {
        act(client, config, elect::Reign::without_end(), shutdown).await;
    }
    Ok(())
}

/// Watches and writes until `stop`. When it returns, nothing of it is on its way any more but what has left the process.
async fn act(client: Client, config: Config, reign: elect::Reign, stop: CancellationToken) {
    let (told, inbox) = mpsc::channel(INBOX_MAX);
    let informers = Informers { client: client.clone(), told, shutdown: stop.clone(), unlisted: TaskTracker::new() };
    let caches = informers::start(&informers);
    let writer = execute::Writer { client, reign, kinds: kinds::Kinds::default(), subject: None };
    collect::start(&writer, &informers.told, &stop);
    // Deciding before everything was listed would make what is there already. Watches that are stopped give up as well.
    informers.unlisted.close();
    informers.unlisted.wait().await;
    if !stop.is_cancelled() {
        owner::Owner::new(writer, config, caches).run(inbox, stop).await;
    }
}
