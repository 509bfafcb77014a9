//! The scheduler's shell: watches in, decisions by `scheduler-core`, bindings out.
//!
//! One task owns the state. Watches tell it what there is; for the pod that is next it asks the core for
//! a node, assumes the pod there at once and sends the binding beside, so that decisions don't wait for
//! the API. A binding that failed takes the assumption back; one that wasn't answered is sent again.
//!
//! Two schedulers of one name may run at once over Keelson's apiserver: a binding tells what its decision knew, and is
//! refused if its node was given a pod since (`scheduler_core::bindings`). kube-apiserver doesn't ask: there one
//! scheduler overcommits nothing, whatever goes unanswered, and two may, as two kube-schedulers would.
//!
//! Absences: nothing here decides which pod is next or where it goes, nor what is known of the cluster
//! (`scheduler_core::state`); nothing polls but for pods that waited for too long.

mod config;
mod events;
mod extenders;
mod metrics;
pub mod objects;
mod outbox;
mod owner;
mod promise;
mod serve;
mod watch;
mod write;

use std::time::Duration;

use futures::future::BoxFuture;
use kube::Client;
use scheduler_core::state::{Act, Seen, State};
use tokio::sync::{mpsc, oneshot};
use tokio::time::error::Elapsed;
use tokio_util::sync::CancellationToken;

pub use config::{Config, ConfigError, Extender, ExtenderTls, LeaderElection, Settings};
pub use metrics::Metrics;
pub use serve::serve;

/// What watches saw and the owner hasn't taken in.
const INBOX_MAX: usize = 1024;

/// Who waits for a [`State::fork`] of a running scheduler.
pub type Forks = mpsc::Receiver<oneshot::Sender<State>>;

/// Schedules until `shutdown`.
/// Boxed, so that it is compiled here once and not in each program that awaits it.
///
/// # Errors
/// [`ConfigError`] for settings that can't work.
pub fn run(
    client: Client,
    config: Config,
    metrics: Metrics,
    shutdown: CancellationToken,
) -> BoxFuture<'static, Result<(), ConfigError>> {
    run_forking(client, config, metrics, mpsc::channel(1).1, shutdown)
}

/// [`run`], giving forks to those who wait for one.
///
/// # Errors
/// [`ConfigError`] for settings that can't work.
pub fn run_forking(
    client: Client,
    config: Config,
    metrics: Metrics,
    forks: Forks,
    shutdown: CancellationToken,
) -> BoxFuture<'static, Result<(), ConfigError>> {
    Box::pin(schedule(client, config, metrics, forks, shutdown))
}

async fn schedule(
    client: Client,
    config: Config,
    metrics: Metrics,
    forks: Forks,
    shutdown: CancellationToken,
) -> Result<(), ConfigError> {
    config.validate()?;
    let extenders = extenders::Extenders::new(&config.extenders)?;
    let (told, inbox) = mpsc::channel(INBOX_MAX);
    let (events, waiting) = mpsc::channel(events::WAITING_MAX);
    watch::start(&client, &told, &shutdown);
    drop(told);
    let (binds, is_binding) = tokio::sync::watch::channel(false);
    let recorder = events::run(client.clone(), waiting, is_binding, shutdown.clone());
    let recorder = tokio::spawn(recorder);
    owner::Owner::new(client, config, metrics, events, binds, extenders).run(inbox, forks, shutdown).await;
    // It ends by the same token; a panic in it was about events only.
    let _ = recorder.await;
    Ok(())
}

/// Shows a state all that a scheduler looks at, as it is now.
///
/// # Errors
/// If not everything was listed within a time.
pub fn list(client: &Client, mut state: State, within: Duration) -> BoxFuture<'_, Result<State, Elapsed>> {
    Box::pin(async move {
        let see = |seen| {
            if let Some(Act::Warn(warning)) = state.see(seen, 0) {
                tracing::warn!("{warning}");
            }
        };
        list_all(client, within, see).await?;
        Ok(state)
    })
}

async fn list_all(client: &Client, within: Duration, mut see: impl FnMut(Seen)) -> Result<(), Elapsed> {
    let (told, mut inbox) = mpsc::channel(INBOX_MAX);
    let stop = CancellationToken::new();
    let _stopped = stop.clone().drop_guard();
    watch::start(client, &told, &stop);
    drop(told);
    let mut unlisted = watch::KINDS;
    let listing = async {
        while unlisted > 0
            && let Some(told) = inbox.recv().await
        {
            match told {
                watch::Told::Seen(seen) => see(seen),
                watch::Told::Listed => unlisted -= 1,
            }
        }
    };
    tokio::time::timeout(within, listing).await
}
