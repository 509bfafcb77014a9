//! What all requests share.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use apiserver_core::admission::Plugin;
use apiserver_core::lifecycle::Moment;
use parking_lot::{Mutex, RwLock};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::access::Access;
use crate::admission::{Known, Plugins};
use crate::aggregation::Aggregation;
use crate::audit::Audit;
use crate::certificates::Certificates;
use crate::config::Config;
use crate::definitions::Definitions;
use crate::docs::Kept;
use crate::heartbeats::Heartbeats;
use crate::held::Accounts;
use crate::hub::Hub;
use crate::metrics::Metrics;
use crate::quotas::Turns;
use crate::seats::Seats;
use crate::storage::{RETRY_FOR, Storage, StorageError};
use crate::tokens::Tokens;
use crate::top::Looks;
use crate::webhooks::Line;

/// The apiserver's shared state: settings, the store, the watch hub.
pub(crate) struct App {
    pub(crate) config: Config,
    pub(crate) address: SocketAddr,
    /// Seconds since the epoch.
    pub(crate) started: i64,
    pub(crate) storage: Storage,
    pub(crate) hub: Arc<Hub>,
    pub(crate) tokens: Tokens,
    pub(crate) access: Access,
    /// What admission looks at.
    pub(crate) known: Arc<RwLock<Known>>,
    pub(crate) plugins: Plugins,
    /// Custom resources.
    pub(crate) definitions: Arc<RwLock<Definitions>>,
    /// Other servers behind this one.
    pub(crate) aggregation: Aggregation,
    pub(crate) documents: Kept,
    pub(crate) certificates: Certificates,
    pub(crate) metrics: Metrics,
    /// What nodes used when they were last asked.
    pub(crate) looks: Looks,
    /// For requests.
    pub(crate) seats: Seats,
    pub(crate) heartbeats: Heartbeats,
    /// What waits for clients.
    pub(crate) accounts: Accounts,
    /// Where requests are noted.
    pub(crate) audit: Option<Audit>,
    /// Of those who write what quotas count.
    pub(crate) turns: Turns,
    /// To webhooks, and not in use.
    pub(crate) lines: Mutex<Vec<Line>>,
    /// It was told to end.
    pub(crate) leaving: CancellationToken,
    /// It ends, after clients were led away.
    pub(crate) shutdown: CancellationToken,
    /// Requests that are no streams, until their answers begin: the server's end waits for them.
    pub(crate) awaited: TaskTracker,
    /// Held while one is granted, or all who come meanwhile would each have their own.
    event_lease: tokio::sync::Mutex<EventLease>,
}

/// What requests are judged by: who is let in, what with, and what for.
pub(crate) struct Gate {
    pub(crate) tokens: Tokens,
    pub(crate) certificates: Certificates,
    pub(crate) access: Access,
    pub(crate) known: Arc<RwLock<Known>>,
    pub(crate) plugins: Plugins,
    pub(crate) definitions: Arc<RwLock<Definitions>>,
    pub(crate) aggregation: Aggregation,
    pub(crate) seats: Seats,
    pub(crate) audit: Option<Audit>,
}

/// The lease new events are attached to; one serves a minute's events.
#[derive(Default)]
struct EventLease {
    id: i64,
    granted: i64,
    events: usize,
}

/// Events of one lease, as in Kubernetes: they all go in one revision.
const LEASE_EVENTS_MAX: usize = 1000;
/// Seconds for which one lease is given to new events, at most; so much longer than its time may one last.
const LEASE_SHARED_SECONDS: i64 = 60;

impl App {
    pub(crate) fn new(
        config: Config,
        address: SocketAddr,
        storage: Storage,
        hub: Arc<Hub>,
        gate: Gate,
        [leaving, shutdown]: [CancellationToken; 2],
    ) -> Self {
        let accounts = Accounts::new(config.user_bytes_max);
        let Gate { tokens, certificates, access, known, plugins, definitions, aggregation, seats, audit } = gate;
        let metrics = Metrics::new(&seats.rejected);
        Self {
            config,
            address,
            started: unix_now(),
            storage,
            hub,
            tokens,
            certificates,
            access,
            known,
            plugins,
            definitions,
            aggregation,
            documents: Kept::default(),
            metrics,
            looks: Looks::default(),
            seats,
            heartbeats: Heartbeats::default(),
            accounts,
            audit,
            turns: Turns::default(),
            lines: Mutex::default(),
            leaving,
            shutdown,
            awaited: TaskTracker::new(),
            event_lease: tokio::sync::Mutex::default(),
        }
    }

    /// Whether an admission plugin is on.
    pub(crate) fn admits(&self, plugin: Plugin) -> bool {
        self.config.plugins.contains(&plugin)
    }

    /// The lease that a new event is stored under.
    pub(crate) async fn event_lease(&self) -> Result<i64, StorageError> {
        // While the store is away, nobody waits for the attempts of all before him.
        let away = |_| StorageError::Unavailable("it grants no lease for events".to_owned());
        tokio::time::timeout(RETRY_FOR, self.share_event_lease()).await.map_err(away)?
    }

    async fn share_event_lease(&self) -> Result<i64, StorageError> {
        let mut lease = self.event_lease.lock().await;
        let (now, shared) = (unix_now(), LEASE_SHARED_SECONDS.min(self.config.event_ttl / 20 + 1));
        if lease.id == 0 || !(0..shared).contains(&(now - lease.granted)) || lease.events == LEASE_EVENTS_MAX {
            let id = self.storage.grant_lease(self.config.event_ttl + shared).await?;
            *lease = EventLease { id, granted: now, events: 0 };
        }
        lease.events += 1;
        Ok(lease.id)
    }

    /// Address and port clients reach the server at.
    pub(crate) fn advertised(&self) -> String {
        SocketAddr::new(self.config.advertise, self.address.port()).to_string()
    }
}

/// `HOST:PORT`, an IPv6 address in brackets.
pub(crate) fn host_port(host: &str, port: u16) -> String {
    host.parse::<IpAddr>().map_or_else(|_| format!("{host}:{port}"), |ip| SocketAddr::new(ip, port).to_string())
}

/// Seconds since the epoch.
pub(crate) fn unix_now() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |d| d.as_secs() as i64)
}

/// A uid that no object has.
pub(crate) fn fresh_uid() -> String {
    // From the thread's generator: `new_v4` asks the kernel each time.
    uuid::Builder::from_random_bytes(rand::random()).into_uuid().to_string()
}

/// The clock, a uid and randomness for one write.
pub(crate) fn moment() -> Moment {
    let unix = unix_now();
    let now = jiff::Timestamp::from_second(unix).unwrap_or(jiff::Timestamp::UNIX_EPOCH);
    Moment { now: now.to_string(), unix, uid: fresh_uid(), random: rand::random() }
}
