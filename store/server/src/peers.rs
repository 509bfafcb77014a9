//! Peers: raft messages over connections of their own, mutual TLS if configured.
//!
//! Each member dials each other one and sends frames. A queue that is full drops
//! messages: raft repeats what matters. A lost connection is dialled again after a
//! pause. Who is dialled, and where, is what [`routes`] says.

mod accept;
mod dial;
mod frame;
mod transfer;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use raft::eraftpb::{Message, MessageType};
use store_core::peers::{Caller, Frame, Greeting, Purpose, Route, routes};
use store_core::replica::is_snapshot;
use store_core::wire::peer_answer::Answer;
use store_core::wire::peer_question::Question;
use store_core::wire::{PeerAnswer, PeerQuestion};
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc};
use tokio_util::sync::CancellationToken;

use crate::engine::{Engine, Input};
use crate::tls::{ClientTls, ServerTls};
pub use dial::JoinError;
pub(crate) use dial::members_at;

/// Messages that wait for a peer's connection.
const QUEUE_MESSAGES_MAX: usize = 4096;
/// Pauses before looks whether a peer has ended: what a process listened on may be closed behind its connections.
const LOOKS: [Duration; 5] = [
    Duration::ZERO,
    Duration::from_millis(10),
    Duration::from_millis(50),
    Duration::from_millis(250),
    Duration::from_millis(1000),
];

/// TLS of both directions; `None` for plain connections.
#[derive(Clone)]
pub(crate) struct PeerTls {
    pub(crate) server: ServerTls,
    pub(crate) client: ClientTls,
}

/// A peer that is dialled.
struct Peer {
    route: Route,
    queue: mpsc::Sender<Frame>,
    /// Since when it is connected.
    connected: Arc<Mutex<Option<Instant>>>,
    _stop: tokio_util::sync::DropGuard,
}

/// All peers.
pub(crate) struct Peers {
    engine: Arc<Engine>,
    cluster_id: u64,
    tls: Option<ClientTls>,
    shutdown: CancellationToken,
    /// One for each connection on which a peer talks. Locked before `peers`.
    callers: Mutex<Vec<Caller>>,
    peers: Mutex<HashMap<u64, Peer>>,
    /// One snapshot leaves at a time, and one comes.
    sending: Arc<Semaphore>,
    receiving: Arc<Semaphore>,
    /// Where connections are served: the owner's thread, whose messages they carry.
    owners: Handle,
    /// Where all else is: what may take long.
    runtime: Handle,
}

impl Peers {
    /// Starts with nobody; [`Peers::follow`] brings the members.
    pub(crate) fn new(
        engine: &Arc<Engine>,
        cluster_id: u64,
        tls: Option<&PeerTls>,
        owners: Handle,
        shutdown: &CancellationToken,
    ) -> Arc<Self> {
        Arc::new(Self {
            engine: engine.clone(),
            cluster_id,
            tls: tls.map(|t| t.client.clone()),
            shutdown: shutdown.clone(),
            callers: Mutex::new(Vec::new()),
            peers: Mutex::new(HashMap::new()),
            sending: Arc::new(Semaphore::new(1)),
            receiving: Arc::new(Semaphore::new(1)),
            owners,
            runtime: Handle::current(),
        })
    }

    /// Accepts peers' connections until shutdown.
    pub(crate) fn serve(self: Arc<Self>, listener: TcpListener, tls: Option<PeerTls>) {
        let shutdown = self.shutdown.clone();
        self.owners.clone().spawn(accept::serve(listener, tls, self, shutdown));
    }

    /// Keeps to the cluster's members until shutdown.
    pub(crate) async fn follow(self: Arc<Self>) {
        let mut members = self.engine.members();
        loop {
            self.keep_to_routes();
            tokio::select! {
                () = self.shutdown.cancelled() => return,
                changed = members.changed() => if changed.is_err() { return },
            }
        }
    }

    /// Dials who has a new route, and hangs up on who has none.
    fn keep_to_routes(&self) {
        // Held throughout, so that routes are taken up in the order in which they were found.
        let callers = self.callers.lock();
        let routes = routes(self.engine.id, &self.engine.members().borrow(), &callers);
        let mut peers = self.peers.lock();
        peers.retain(|id, peer| routes.get(id) == Some(&peer.route));
        for (id, route) in routes {
            peers.entry(id).or_insert_with(|| self.dial(id, route));
        }
    }

    /// A peer has greeted.
    fn meet(&self, caller: Caller) {
        self.callers.lock().push(caller);
        self.keep_to_routes();
    }

    /// The connection on which a peer greeted has ended; another of the same peer may be open by now.
    fn part_from(&self, caller: &Caller) {
        let mut callers = self.callers.lock();
        if let Some(at) = callers.iter().position(|known| known == caller) {
            callers.remove(at);
        }
        drop(callers);
        self.keep_to_routes();
    }

    fn dial(&self, id: u64, route: Route) -> Peer {
        let (queue, receiver) = mpsc::channel(QUEUE_MESSAGES_MAX);
        let stop = self.shutdown.child_token();
        let connected = Arc::new(Mutex::new(None));
        let line = dial::Line {
            engine: self.engine.clone(),
            greeting: Greeting { url: route.own_url.clone(), ..self.greeting(Purpose::Talk, id) },
            urls: route.urls.clone(),
            tls: self.tls.clone(),
            connected: connected.clone(),
            stop: stop.clone(),
        };
        self.owners.spawn(line.feed(receiver));
        Peer { route, queue, connected, _stop: stop.drop_guard() }
    }

    /// Where a peer is looked for.
    fn urls(&self, id: u64) -> Vec<String> {
        self.peers.lock().get(&id).map(|peer| peer.route.urls.clone()).unwrap_or_default()
    }

    /// Puts a message into its peer's queue; a full queue drops it and says so. A snapshot goes a way of its own.
    pub(crate) fn send(&self, message: Message) {
        let to = message.to;
        if is_snapshot(&message) {
            transfer::start(self, message);
            return;
        }
        let is_heartbeat = message.get_msg_type() == MessageType::MsgHeartbeat;
        let metrics = &self.engine.metrics.peers;
        // Each round of reads is one. They mustn't crowd out appends: after one that is lost, all on their way are sent again.
        let is_crowded = |peer: &Peer| peer.queue.capacity() < QUEUE_MESSAGES_MAX * 3 / 4;
        if is_heartbeat && self.peers.lock().get(&to).is_some_and(is_crowded) {
            metrics.heartbeat_failures.inc();
        } else if !self.put(to, Frame::Raft(Box::new(message))) {
            metrics.not_sent(to);
            if is_heartbeat {
                metrics.heartbeat_failures.inc();
            }
            self.engine.send(Input::Unreachable(to));
        }
    }

    fn greeting(&self, purpose: Purpose, to: u64) -> Greeting {
        let (cluster_id, from, url) = (self.cluster_id, self.engine.id, String::new());
        let to_folder = self.engine.members().borrow().folder(to).unwrap_or(0);
        Greeting { purpose, cluster_id, from, to, url, from_folder: self.engine.folder, to_folder }
    }

    /// Asks the leader; the answer comes to the engine.
    pub(crate) fn ask(&self, leader: u64, nonce: u64, question: Question) {
        // A frame that may be lost: whoever waits for its answer asks again.
        self.put(leader, Frame::Question(PeerQuestion { nonce, question: Some(question) }));
    }

    fn answer(&self, to: u64, nonce: u64, answer: Option<Answer>) {
        self.put(to, Frame::Answer(PeerAnswer { nonce, answer }));
    }

    fn put(&self, to: u64, frame: Frame) -> bool {
        let peers = self.peers.lock();
        peers.get(&to).is_some_and(|peer| peer.queue.try_send(frame).is_ok())
    }

    /// Whether a peer whose connection has ended has ended itself.
    async fn has_ended(&self, id: u64) -> bool {
        for pause in LOOKS {
            tokio::time::sleep(pause).await;
            if self.refuses(id).await {
                return true;
            }
        }
        false
    }

    /// Whether nobody listens at a peer's URLs, as the system of its machine says. A machine that doesn't answer says
    /// nothing.
    async fn refuses(&self, id: u64) -> bool {
        let urls = self.urls(id);
        for url in &urls {
            if !dial::is_refused(url).await {
                return false;
            }
        }
        !urls.is_empty()
    }

    /// For how long a peer has been connected; `None` if it isn't.
    pub(crate) fn connected_for(&self, id: u64) -> Option<Duration> {
        let peers = self.peers.lock();
        let since = *peers.get(&id)?.connected.lock();
        since.map(|since| since.elapsed())
    }
}
