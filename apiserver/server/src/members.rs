//! The store's members, and the one that is asked: who leads, as far as that is known.
//!
//! Problem. Any member answers. But one that follows sends each write on to the leader, and asks it before each
//!          linearizable read: asked by turns, three members took a fifth more CPU for each pod.
//! Idea.    Every answer has its term. A new one may have another leader, so that the members are asked who leads; and
//!          whoever doesn't answer is left for the next at once.
//!
//! Absences: nothing depends on its being the leader; no write is repeated here.

use std::cmp::Reverse;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use etcd_client::{
    Certificate, Channel, Client, ConnectOptions, Error as EtcdError, Identity, ResponseHeader, TlsOptions,
};
use futures::future::join_all;

use crate::config::{StoreConfig, StoreTls};
use crate::storage::StorageError;

/// One attempt; longer than a leader election, shorter than the patience of a client.
const ATTEMPT: Duration = Duration::from_secs(6);
/// After so long without an answer it is asked whether another leads by now.
const SLOW: Duration = Duration::from_secs(1);
/// How long a member may take to say who leads.
const STATUS_MAX: Duration = Duration::from_secs(1);

/// The clients of one member.
struct Clients {
    /// Its requests wait for a leader.
    patient: Client,
    /// Its streams end when the member has no leader. One that is cut off from its peers answers pings and tells of no change, while
    /// writes go on elsewhere. Source: kube-apiserver `etcd3/watcher.go`, `WithRequireLeader`.
    watching: Client,
}

/// All members. Shared by all requests.
pub(crate) struct Members {
    clients: Vec<Clients>,
    /// Which of them is asked.
    asked: AtomicUsize,
    /// The newest term of any answer.
    term: AtomicU64,
    /// Whether it is being found out who leads.
    is_looking: AtomicBool,
}

impl Members {
    /// Sets up connections; does not wait for the store to answer.
    pub(crate) async fn connect(config: &StoreConfig) -> Result<Arc<Self>, StorageError> {
        let clients = match config {
            StoreConfig::Remote { endpoints, tls } => remote(endpoints, tls.as_ref()).await?,
            StoreConfig::Member { calls, .. } => {
                // There is no other to go to.
                let client = Client::from_channel(Channel::Custom(calls.clone()), None).await?;
                vec![Clients { patient: client.clone(), watching: client }]
            }
        };
        let (asked, term, is_looking) = (AtomicUsize::new(0), AtomicU64::new(0), AtomicBool::new(false));
        Ok(Arc::new(Self { clients, asked, term, is_looking }))
    }

    /// Asks once, for [`ATTEMPT`] at the longest.
    pub(crate) async fn ask<T, F>(self: &Arc<Self>, call: impl FnOnce(&Client) -> F) -> Result<T, StorageError>
    where
        F: Future<Output = Result<T, EtcdError>>,
    {
        self.ask_by(|clients| call(&clients.patient)).await
    }

    /// The same for a watch.
    pub(crate) async fn ask_to_watch<T, F>(self: &Arc<Self>, call: impl FnOnce(&Client) -> F) -> Result<T, StorageError>
    where
        F: Future<Output = Result<T, EtcdError>>,
    {
        self.ask_by(|clients| call(&clients.watching)).await
    }

    async fn ask_by<T, F>(self: &Arc<Self>, call: impl FnOnce(&Clients) -> F) -> Result<T, StorageError>
    where
        F: Future<Output = Result<T, EtcdError>>,
    {
        let asked = self.asked.load(Ordering::Relaxed);
        let mut answer = std::pin::pin!(call(&self.clients[asked]));
        let answered = match tokio::time::timeout(SLOW, answer.as_mut()).await {
            Ok(answered) => Ok(answered),
            Err(_) => {
                self.look();
                tokio::time::timeout(ATTEMPT - SLOW, answer).await
            }
        };
        let result = match answered {
            Ok(answered) => answered.map_err(StorageError::from),
            Err(_) => Err(StorageError::Unavailable("a request got no answer".into())),
        };
        if let Err(StorageError::Unavailable(_)) = result {
            self.leave(asked);
        }
        result
    }

    /// An answer came, with its term.
    pub(crate) fn heard(self: &Arc<Self>, header: Option<&ResponseHeader>) {
        let term = header.map_or(0, ResponseHeader::raft_term);
        if term > self.term.load(Ordering::Relaxed) && self.term.fetch_max(term, Ordering::Relaxed) < term {
            self.look();
        }
    }

    /// Somebody doesn't answer: the next is asked, unless that was said already.
    fn leave(&self, asked: usize) {
        let next = (asked + 1) % self.clients.len();
        // Another request was faster.
        let _ = self.asked.compare_exchange(asked, next, Ordering::Relaxed, Ordering::Relaxed);
    }

    /// Asks the leader from now on, if any member says that it leads. One that hangs goes on saying so, in its old term.
    pub(crate) async fn find_leader(&self) {
        let terms = join_all(self.clients.iter().map(|clients| leads_in(&clients.patient))).await;
        let claims = terms.into_iter().enumerate().filter_map(|(at, term)| Some((Reverse(term?), at)));
        if let Some((_, leader)) = claims.min() {
            self.asked.store(leader, Ordering::Relaxed);
        }
    }

    /// The same beside everything else.
    fn look(self: &Arc<Self>) {
        if self.clients.len() == 1 || self.is_looking.swap(true, Ordering::Relaxed) {
            return;
        }
        let members = self.clone();
        tokio::spawn(async move {
            members.find_leader().await;
            members.is_looking.store(false, Ordering::Relaxed);
        });
    }
}

/// The clients of each member.
async fn remote(endpoints: &[String], tls: Option<&StoreTls>) -> Result<Vec<Clients>, StorageError> {
    let mut options = ConnectOptions::new()
        .with_connect_timeout(Duration::from_secs(1))
        .with_keep_alive(Duration::from_secs(5), Duration::from_secs(3))
        // Who pings without asking anything is cut off, by gRPC's rule.
        .with_keep_alive_while_idle(false);
    if let Some(tls) = tls {
        let mut tls_options = TlsOptions::new().ca_certificate(Certificate::from_pem(&tls.ca_pem));
        if let Some((cert, key)) = &tls.identity_pem {
            tls_options = tls_options.identity(Identity::from_pem(cert, key));
        }
        options = options.with_tls(tls_options);
    }
    let mut clients = Vec::with_capacity(endpoints.len());
    for endpoint in endpoints {
        let connect =
            |needs_leader| Client::connect([endpoint], Some(options.clone().with_require_leader(needs_leader)));
        clients.push(Clients { patient: connect(false).await?, watching: connect(true).await? });
    }
    Ok(clients)
}

/// The term in which a member says that it leads.
async fn leads_in(client: &Client) -> Option<u64> {
    let mut maintenance = client.maintenance_client();
    let status = tokio::time::timeout(STATUS_MAX, maintenance.status()).await.ok()?.ok()?;
    (status.header()?.member_id() == status.leader()).then(|| status.raft_term())
}
