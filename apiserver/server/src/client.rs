//! Starting an apiserver, and talking to it from within the process.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use ::http::header::USER_AGENT;
use ::http::{HeaderValue, Request, Response};
use api::status::Status;
use apiserver_core::user::{MASTERS, User};
use futures::future::{BoxFuture, OptionFuture};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::access::{self, Access, Chain};
use crate::admission::{Known, Plugins};
use crate::aggregation::{self, Aggregation};
use crate::app::{App, Gate};
use crate::audit::Audit;
use crate::authn::StaticTokens;
use crate::certificates::{self, Certificates, Contents};
use crate::config::{Authentication, Config, ConfigError};
use crate::definitions::{self, Definitions};
use crate::follow::Follower;
use crate::http::{self, BoxError};
use crate::hub::Hub;
use crate::issuer::Issuer;
use crate::providers::{self, Believed};
use crate::remote::Remote;
use crate::seats::Seats;
use crate::storage::{Storage, StorageError};
use crate::tokens::Tokens;
use crate::vault::Vault;
use crate::watch::Near;
use crate::{bootstrap, compact, connections, metrics, migration};

/// How long the store may take to answer for the first time.
const STORE_WAIT: Duration = Duration::from_secs(60);
/// Where kube-apiserver, and where this server, keeps a namespace that no cluster is without.
pub(crate) const THEIR_NAMESPACE: &str = "/registry/namespaces/kube-system";
pub(crate) const OWN_NAMESPACE: &str = "/registry/core/namespaces/kube-system";

/// Why an apiserver didn't start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A setting can't work.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// A certificate or key can't be used.
    #[error(transparent)]
    Tls(#[from] transport::tls::TlsError),
    /// The token file can't be used.
    #[error("token file: {0}")]
    Tokens(String),
    /// The keys of service accounts can't be used.
    #[error("service account keys")]
    Keys(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The address can't be served on.
    #[error("listening on {address}")]
    Listen {
        /// The address.
        address: SocketAddr,
        /// What the system said.
        source: std::io::Error,
    },
    /// The store doesn't answer.
    #[error("{0}")]
    Store(String),
    /// The store holds another's cluster.
    #[error(
        "the store holds a cluster of kube-apiserver's, whose keys this server doesn't read: nodes would be told that they have \
         no pods. Move it by `keelson migrate`, and name its new --etcd-prefix; or give the server a store of its own"
    )]
    Foreign,
    /// The store holds a part of a cluster.
    #[error("the migration to this prefix is under way, or was broken off: `keelson migrate` has to end well first")]
    Unfinished,
    /// The store takes writes, and doesn't tell of them.
    #[error(
        "the store's watch hasn't told of this server's writes within {STORE_WAIT:?}; see that nothing between them holds streams back"
    )]
    Unwatched,
    /// The first objects can't be made.
    #[error("creating the first objects: {0}")]
    Bootstrap(String),
}

/// A running apiserver.
pub struct Apiserver {
    app: Arc<App>,
    serving: JoinHandle<()>,
}

/// Starts an apiserver; returns once it answers requests.
/// Boxed, so that it is compiled here once and not in each program that awaits it.
///
/// # Errors
/// [`StartError`] names the setting, file, address or peer at fault.
pub fn start(config: Config, shutdown: CancellationToken) -> BoxFuture<'static, Result<Apiserver, StartError>> {
    Box::pin(start_server(config, shutdown))
}

async fn start_server(config: Config, leaving: CancellationToken) -> Result<Apiserver, StartError> {
    config.validate()?;
    // What requests are judged by is kept up until the last is answered. It ends too if the start fails, or is given up.
    let ended = CancellationToken::new();
    let (running, shutdown) = (ended.clone().drop_guard(), ended.child_token());
    let (files, certificates) = (Contents::read(&config).await, Certificates::read(&config)?);
    let tokens = tokens(&config.authentication).await?;
    let plugins = Plugins::read(&config).await?;
    let chain = Chain::read(&config.authorization).await?;
    let listener = transport::tcp::listen(config.listen)
        .await
        .map_err(|source| StartError::Listen { address: config.listen, source })?;
    let address = listener.local_addr().map_err(|source| StartError::Listen { address: config.listen, source })?;
    let vault = Vault::read(config.prefix.clone(), config.encryption.as_deref()).await?;
    tokio::spawn(vault.clone().keep(ended.clone()));
    if let Some(file) = config.encryption.clone().filter(|_| config.follows_encryption) {
        tokio::spawn(vault.clone().follow(file, ended.clone()));
    }
    let audit = OptionFuture::from(config.audit.as_ref().map(Audit::open)).await.transpose()?;
    let storage = Storage::connect(&config.store, vault).await.map_err(|e| StartError::Store(e.to_string()))?;
    let revision = first_revision(&storage).await?;
    check_layout(&storage).await?;
    // The hub's watch stays where it begins.
    storage.settle().await;
    let hub = Hub::new(revision, config.cache_bytes_max);
    storage.recent.clear(revision);
    tokio::spawn(hub.clone().feed(storage.clone(), ended.clone()));
    tokio::spawn(compact::run(storage.clone(), hub.clone(), config.compact_every, shutdown.clone()));
    let follower = Follower::new(storage.clone(), hub.clone(), ended.clone());
    let unread = |error: StorageError| StartError::Store(error.to_string());
    let access = Access::new(chain, follower.clone()).await.map_err(unread)?;
    let definitions = Definitions::follow(follower.clone()).await.map_err(unread)?;
    let aggregation = Aggregation::follow(follower.clone()).await.map_err(unread)?;
    let seats = Seats::follow(config.requests_max, follower.clone()).await.map_err(unread)?;
    let known = Known::follow(follower.clone()).await.map_err(unread)?;
    let gate = Gate { tokens, certificates, access, known, plugins, definitions, aggregation, seats, audit };
    let app = Arc::new(App::new(config, address, storage, hub, gate, [leaving, shutdown]));
    let upkeep = bootstrap::run(&app).await.map_err(|e: Status| StartError::Bootstrap(e.to_string()))?;
    tokio::time::timeout(STORE_WAIT, follower.catch_up()).await.map_err(|_| StartError::Unwatched)?;
    tokio::spawn(definitions::look_after(app.clone()));
    tokio::spawn(aggregation::look_after(app.clone()));
    tokio::spawn(metrics::look_after(app.clone()));
    tokio::spawn(certificates::look_after(app.clone(), files));
    tokio::spawn(providers::look_after(app.clone()));
    tokio::spawn(access::look_after(app.clone()));
    let (served, kept) = (app.clone(), app.clone());
    let serving = tokio::spawn(async move {
        let _running = running;
        connections::serve(served.clone(), listener, &ended).await;
        OptionFuture::from(served.audit.as_ref().map(Audit::close)).await;
    });
    tokio::spawn(async move {
        let _serves = kept.shutdown.clone().drop_guard();
        upkeep.look_after(&kept).await;
        tokio::time::sleep(kept.config.shutdown_delay).await;
    });
    Ok(Apiserver { app, serving })
}

/// All that takes bearer tokens.
async fn tokens(settings: &Authentication) -> Result<Tokens, StartError> {
    let text = match &settings.token_file {
        None => String::new(),
        Some(path) => {
            std::fs::read_to_string(path).map_err(|e| StartError::Tokens(format!("{}: {e}", path.display())))?
        }
    };
    let fixed = StaticTokens::new(&text).map_err(|e| StartError::Tokens(e.to_string()))?;
    let issuer = settings.account_tokens.as_ref().map(Issuer::new).transpose();
    let issuer = issuer.map_err(|e| StartError::Keys(Box::new(e)))?;
    let remote = OptionFuture::from(settings.webhook.as_ref().map(Remote::of_tokens)).await.transpose()?;
    Ok(Tokens::new(fixed, issuer, settings.bootstrap_tokens, Believed::read(settings)?, remote))
}

/// Waits for a store that is still electing its leader.
async fn first_revision(storage: &Storage) -> Result<i64, StartError> {
    let deadline = tokio::time::Instant::now() + STORE_WAIT;
    loop {
        match storage.revision().await {
            Ok(revision) => return Ok(revision),
            Err(StorageError::Unavailable(why)) if tokio::time::Instant::now() < deadline => {
                tracing::warn!(why, "waiting for the store");
            }
            Err(error) => return Err(StartError::Store(error.to_string())),
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Refuses to begin an empty cluster beside kube-apiserver's, or to serve a part of one, before anything is written or compacted.
async fn check_layout(storage: &Storage) -> Result<(), StartError> {
    let failed = |error: StorageError| StartError::Store(error.to_string());
    let has = async |key| storage.holds(&storage.vault.prefix.place(key)).await.map_err(failed);
    let has_usual = async || match storage.holds(THEIR_NAMESPACE).await {
        // An etcd with users may tell nothing of other prefixes.
        Err(StorageError::Other(_)) => Ok(false),
        told => told.map_err(failed),
    };
    if !has(OWN_NAMESPACE).await? && (has(THEIR_NAMESPACE).await? || has_usual().await?) {
        return Err(StartError::Foreign);
    }
    // Only now: a migration that has brought the namespace since has set its mark before.
    if has(migration::UNFINISHED).await? { Err(StartError::Unfinished) } else { Ok(()) }
}

impl Apiserver {
    /// The address requests are served on; its port is the one chosen if 0 was asked for.
    pub fn address(&self) -> SocketAddr {
        self.app.address
    }

    /// A client within the process: no socket, no TLS, the same handlers. Requests act as `user`, and are of the user agent
    /// `agent` unless they name one: that manages the fields which they write. Watches don't tell who owns which field.
    pub fn client(&self, user: &str, agent: HeaderValue) -> kube::Client {
        let app = self.app.clone();
        let user = User::authenticated(user, [MASTERS.to_owned()]);
        let service = tower::service_fn(move |mut request: Request<kube::client::Body>| {
            request.extensions_mut().insert(Near);
            request.headers_mut().entry(USER_AGENT).or_insert_with(|| agent.clone());
            let (app, user) = (app.clone(), user.clone());
            async move { Ok::<Response<http::Body>, BoxError>(http::answer(app, Some(user), request).await) }
        });
        kube::Client::new(service, "default")
    }

    /// Waits until the server has ended after shutdown.
    pub async fn join(self) {
        // A panic of the accept loop was already reported by the runtime.
        let _ = self.serving.await;
    }
}
