//! A member's life: its parts are put together, it serves, and it goes.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures::future::BoxFuture;
use store_core::auth::Asker;
use store_core::membership::Members;
use store_core::wire::member_change::Change;
use store_core::wire::{self, Describe, MemberChange};
use tokio_util::sync::CancellationToken;

use crate::calls::Calls;
use crate::config::Config;
use crate::engine::{self, End, Engine, Running};
use crate::{LocalCalls, ServeError, auth, closing, compactor, grpc, identity, listener, peers, serve, tls};

/// Pause before the cluster is told again who this member is.
const DESCRIBE_PAUSE: Duration = Duration::from_millis(500);

/// How long the end waits for requests that were under way.
const CLOSE_MAX: Duration = Duration::from_secs(5);

/// Runs a member until `shutdown`; then it hands over, ends what clients have under way, and stops.
/// Boxed, so that it is compiled here once and not in each program that awaits it.
///
/// # Errors
/// [`ServeError`] names the setting, file or address at fault.
pub fn run(config: Config, shutdown: CancellationToken) -> BoxFuture<'static, Result<(), ServeError>> {
    Box::pin(async move { start_member(config).await?.run_until(shutdown).await })
}

/// Starts a member: it serves from now on, and is to be run by [`Member::run`]. Boxed, as [`run`].
///
/// # Errors
/// [`ServeError`] names the setting, file or address at fault.
pub fn start(config: Config) -> BoxFuture<'static, Result<Member, ServeError>> {
    Box::pin(start_member(config))
}

/// A member that serves.
pub struct Member {
    service: grpc::Service,
    doors: closing::Doors,
    stop: CancellationToken,
    /// Cancelled once nobody uses the state any more.
    closed: CancellationToken,
    running: Running,
}

async fn start_member(config: Config) -> Result<Member, ServeError> {
    config.validate()?;
    let recognition = Arc::new(auth::Recognition::new(&config)?);
    let client_tls = tls::for_clients(&config.client_tls)?;
    let peer_tls = tls::for_peers(&config.peer_tls)?;
    let mut clients = Vec::new();
    for url in &config.listen_client_urls {
        clients.push(listener::listen(url).await?);
    }
    let mut for_metrics = Vec::new();
    for url in &config.listen_metrics_urls {
        for_metrics.push(listener::listen(url).await?);
    }
    let mut peer_listeners = Vec::new();
    for url in &config.listen_peer_urls {
        peer_listeners.push(listener::listen_tcp(url).await?);
    }
    // Nanoseconds tell one run of a member from another.
    let boot = SystemTime::now().duration_since(UNIX_EPOCH).map_or(1, |d| d.as_nanos() as u64);
    let state = engine::open_state(config.data_dir.clone()).await?;
    let identity = identity::find(&config, &state, peer_tls.as_ref().map(|tls| &tls.client)).await?;
    let opened = engine::open(config.clone(), state, identity.clone(), boot).await?;
    let (engine, closed) = (opened.engine.clone(), opened.closed.clone());
    let stop = CancellationToken::new();
    let cluster_id = identity.members.cluster_id();
    let peers = peers::Peers::new(&engine, cluster_id, peer_tls.as_ref(), opened.runtime(), &stop);
    tokio::spawn(peers.clone().follow());
    let running = engine::run(opened, peers.clone(), stop.clone()).map_err(ServeError::Thread)?;
    for (secure, listener) in peer_listeners {
        let tls = if secure { peer_tls.clone() } else { None };
        peers.clone().serve(listener, tls);
    }
    tokio::spawn(describe(engine.clone(), config.clone(), stop.clone()));
    if let Some(retention) = config.auto_compaction {
        tokio::spawn(compactor::run(engine.clone(), retention, stop.clone()));
    }
    tracing::info!(
        name = config.name,
        member = format!("{:x}", engine.id),
        cluster = format!("{cluster_id:x}"),
        "serving"
    );
    let service = grpc::Service { engine, peers, recognition, config: Arc::new(config), cluster_id };
    let doors = closing::Doors::new(stop.clone());
    let served = clients.into_iter().map(|place| (place, serve::Front::new(&service, &doors)));
    for ((secure, listener), front) in
        served.chain(for_metrics.into_iter().map(|place| (place, serve::Front::http(&service))))
    {
        let tls = if secure { client_tls.clone() } else { None };
        tokio::spawn(serve::serve(listener, tls, front, service.config.clone(), doors.clone()));
    }
    Ok(Member { service, doors, stop, closed, running })
}

impl Member {
    /// What answers clients in this process. They should have ended when the member is told to stop: it doesn't wait for them.
    #[must_use]
    pub fn calls(&self) -> LocalCalls {
        LocalCalls::new(&self.service, Calls::new(&self.service, self.doors.closing.clone()))
    }

    /// Serves until `shutdown`; then it hands over, ends what clients have under way, and stops. Boxed, as [`run`].
    ///
    /// # Errors
    /// [`ServeError`] says why it ended by itself.
    pub fn run(self, shutdown: CancellationToken) -> BoxFuture<'static, Result<(), ServeError>> {
        Box::pin(self.run_until(shutdown))
    }

    async fn run_until(self, shutdown: CancellationToken) -> Result<(), ServeError> {
        let Self { service, doors, stop, closed, running } = self;
        let engine = service.engine.clone();
        tokio::select! {
            () = shutdown.cancelled() => leave(&engine, &doors, &stop).await,
            () = stop.cancelled() => {}
        }
        engine.tell(engine::Input::Stop);
        stop.cancel();
        let ended = tokio::task::spawn_blocking(move || running.join()).await;
        ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic.into_panic()));
        let (id, ended) = (engine.id, engine.ended.borrow().clone());
        drop((engine, service));
        // Connections are being broken off; the folder is free once they have been.
        if tokio::time::timeout(CLOSE_MAX, closed.cancelled()).await.is_err() {
            tracing::warn!("requests are still using the state; it is left to them");
        }
        match ended {
            None => Ok(()),
            Some(End::Storage(why)) => Err(ServeError::Storage(why)),
            Some(End::Diverged) => Err(ServeError::Diverged),
            Some(End::Panicked(thread)) => Err(ServeError::Panicked(thread)),
            Some(End::Removed) => Err(ServeError::Removed),
            Some(End::Wiped) => Err(ServeError::Wiped(id)),
        }
    }
}

/// Goes without a client's noticing, as far as that can be: another member leads, and calls under way are answered.
async fn leave(engine: &Engine, doors: &closing::Doors, stop: &CancellationToken) {
    let left = async {
        engine.step_aside().await;
        doors.close(engine.patience()).await;
    };
    tokio::select! {
        () = left => {}
        () = stop.cancelled() => {}
    }
}

/// Tells the cluster this member's name and client URLs whenever it has others. That may be long after the start: what an
/// earlier run has told can still be in the log.
async fn describe(engine: Arc<Engine>, config: Config, stop: CancellationToken) {
    let is_told = |members: &Members| {
        let told =
            |member: &wire::Member| member.name == config.name && member.client_ur_ls == config.advertise_client_urls;
        members.get(engine.id).is_some_and(told) && members.folder(engine.id) == Some(engine.folder)
    };
    let mut members = engine.members();
    loop {
        let is_untold = async { members.wait_for(|members| !is_told(members)).await.is_ok() };
        if stop.run_until_cancelled(is_untold).await != Some(true) {
            return;
        }
        let member = wire::Member {
            id: engine.id,
            name: config.name.clone(),
            client_ur_ls: config.advertise_client_urls.clone(),
            ..wire::Member::default()
        };
        let describe = Describe { member: Some(member), folder: engine.folder };
        let change = MemberChange { change: Some(Change::Describe(describe)) };
        let told = tokio::select! {
            () = stop.cancelled() => return,
            told = engine.propose_member(&Asker::Member, change) => told,
        };
        if let Err(error) = told {
            tracing::debug!(%error, "telling the cluster this member's name and client URLs");
        }
        // Also for the owner to show what was applied.
        tokio::time::sleep(DESCRIBE_PAUSE).await;
    }
}
