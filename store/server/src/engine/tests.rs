//! The engine with its threads and a disk, without sockets.

use futures::FutureExt as _;
use futures::future::join_all;
use prost::Message as _;
use raft::eraftpb::{Entry, MessageType};
use store_core::auth::Asker;
use store_core::wire::{Command, CompactionRequest, PutRequest, command::Request};

use super::threads::Running;
use super::*;
use crate::peers::Peers;

/// Keys enough for several slices.
const KEYS: usize = 2_500;

/// A member with its threads, which reaches no other.
struct Alone {
    engine: Arc<Engine>,
    running: Running,
    _dir: tempfile::TempDir,
}

impl Alone {
    async fn started() -> Self {
        Self::started_with(Config::default()).await
    }

    /// One of three; the test speaks for the others.
    async fn follower() -> Self {
        let mut config = Config { election_timeout: Duration::from_secs(50), ..Config::default() };
        config.initial_cluster.extend(["a", "b"].map(|name| (name.to_owned(), vec![format!("http://{name}:2380")])));
        Self::started_with(config).await
    }

    async fn started_with(config: Config) -> Self {
        let dir = tempfile::tempdir().expect("a folder");
        let config = Config { data_dir: dir.path().to_path_buf(), ..config };
        let state = open_state(config.data_dir.clone()).await.expect("a state");
        let identity = crate::identity::find(&config, &state, None).await.expect("a founder");
        let opened = open(config, state, identity, 1).await.expect("opened");
        let (engine, stop) = (opened.engine.clone(), CancellationToken::new());
        let peers = Peers::new(&engine, 1, None, opened.runtime(), &stop);
        let running = run(opened, peers, stop).expect("threads");
        Self { engine, running, _dir: dir }
    }

    async fn put(&self, key: String, value: &'static str) -> Outcome {
        let put = PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() };
        self.engine.propose(&Asker::Nobody, Request::Put(put)).await
    }

    /// The leader of a term adds committed entries behind all that is applied; returns the last one's index.
    /// The two others take turns.
    fn append(&self, term: u64, entries: impl IntoIterator<Item = (u64, Bytes)>) -> u64 {
        let (index, log_term) = self.engine.state.applied().expect("a position");
        let entry = |((term, data), index)| Entry { term, index, data, ..Entry::default() };
        let entries: Vec<Entry> = entries.into_iter().zip(index + 1..).map(entry).collect();
        let (last, members) = (index + entries.len() as u64, self.engine.state.members());
        let mut others = members.iter().map(|member| member.id).filter(|id| *id != self.engine.id);
        self.engine.tell(Input::Message(Box::new(Message {
            msg_type: MessageType::MsgAppend,
            from: others.nth(usize::from(term.is_multiple_of(2))).expect("two others"),
            to: self.engine.id,
            entries: entries.into(),
            commit: last,
            term,
            log_term,
            index,
            ..Message::default()
        })));
        last
    }

    /// A term begins, with an empty entry.
    fn elect(&self, term: u64) -> u64 {
        self.append(term, [(term, Bytes::new())])
    }

    /// Waits until an entry is applied, and the owner has taken what was sent to it by then.
    async fn settled(&self, index: u64) {
        while self.engine.applied() < index {
            tokio::task::yield_now().await;
        }
        let (reply, taken) = oneshot::channel();
        self.engine.tell(Input::Progress { peer: self.engine.id, reply });
        taken.await.expect("an owner");
    }

    async fn stop(self) {
        self.engine.send(Input::Stop);
        tokio::task::spawn_blocking(move || self.running.join()).await.expect("ended");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn collection_is_told_when_nothing_is_left_of_what_was_compacted() {
    let alone = Alone::started().await;
    for value in ["old", "new"] {
        let answers = join_all((0..KEYS).map(|n| alone.put(format!("k{n}"), value))).await;
        assert!(answers.iter().all(Result::is_ok));
    }
    let engine = &alone.engine;
    let revision = engine.state.read().revision();
    let compact = CompactionRequest { revision, physical: true };
    engine.propose(&Asker::Nobody, Request::Compact(compact)).await.expect("compacted");
    engine.collected(revision).await.expect("collected");
    let mut left = 0;
    let all = engine.state.each_change(1, revision, |_, _, value| {
        left += 1;
        assert_eq!(value().expect("a value"), "new");
        Ok(true)
    });
    assert_eq!((all, left), (Ok(true), KEYS), "the newest version of each key, and nothing else");
    alone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn requests_under_way_are_bounded_in_bytes() {
    let alone = Alone::started().await;
    let all =
        alone.engine.waiting_bytes.clone().try_acquire_many_owned(WAITING_BYTES_MAX as u32).expect("nobody waits");
    assert_eq!(alone.put("k".to_owned(), "v").await, Err(RequestError::Busy));
    drop(all);
    assert!(alone.put("k".to_owned(), "v").await.is_ok());
    assert_eq!(alone.engine.waiting_bytes.available_permits(), WAITING_BYTES_MAX);
    alone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_put_that_keeps_its_value_has_its_turn_though_its_client_has_gone() {
    let alone = Alone::follower().await;
    let (engine, put) = (&alone.engine, PutRequest { key: "k".into(), ignore_value: true, ..PutRequest::default() });
    alone.settled(alone.elect(5)).await;
    assert!(engine.propose(&Asker::Nobody, Request::Put(put)).now_or_never().is_none());
    let taken = quota::UNSEEN_BYTES_MAX as usize - engine.unseen_bytes.available_permits();
    assert_eq!(taken, Config::default().max_request_bytes);
    alone.stop().await;
}

fn put_command(request_id: u64) -> Bytes {
    let put = PutRequest { key: "k".into(), ..PutRequest::default() };
    Command { request_id, request: Some(Request::Put(put)), ..Command::default() }.encode_to_vec().into()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn writes_that_leave_no_time_do_not_outrun_collection() {
    const PUTS: usize = 20_000;
    let (alone, revision) = (Alone::follower().await, PUTS as i64);
    let compact = Request::Compact(CompactionRequest { revision, physical: false });
    let compact = Command { request: Some(compact), ..Command::default() }.encode_to_vec().into();
    let puts = |count| std::iter::repeat_n(put_command(0), count);
    let commands = puts(PUTS).chain([compact]).chain(puts(PUTS / 2));
    alone.settled(alone.append(2, commands.map(|command| (2, command)))).await;
    assert_eq!(*alone.engine.collected.borrow(), revision, "before half as much was written again");
    alone.stop().await;
}

fn put_proposal(request_id: u64) -> Input {
    Input::Propose { command: put_command(request_id), request_id: Some(request_id) }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn what_went_to_an_earlier_leader_is_not_waited_for() {
    let alone = Alone::follower().await;
    let begun = alone.elect(2);
    alone.settled(begun).await;
    let asked = alone.engine.until_applied(7, || put_proposal(7));
    let mut asked = Box::pin(asked);
    assert!(futures::poll!(&mut asked).is_pending());
    alone.settled(begun).await;
    alone.elect(3);
    let told = tokio::time::timeout(alone.engine.patience() / 2, asked).await;
    assert_eq!(told.expect("long before its time is up").0, Err(RequestError::LeaderFailed));
    alone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_request_that_a_new_leader_overtakes_goes_to_him_and_is_answered() {
    let alone = Alone::follower().await;
    let begun = alone.elect(2);
    alone.settled(begun).await;
    let overtaken = || {
        alone.elect(3);
        put_proposal(7)
    };
    let ((outcome, _), ()) = tokio::join!(alone.engine.until_applied(7, overtaken), async {
        alone.settled(begun + 1).await;
        alone.append(3, [(3, put_command(7))]);
    });
    assert!(outcome.is_ok(), "{outcome:?}");
    alone.stop().await;
}

/// Many are told by a task of their runtime, which here can't run until the member has done with them.
#[tokio::test]
async fn what_an_earlier_leader_committed_is_answered_however_busy_its_clients_are() {
    let alone = Alone::follower().await;
    let begun = alone.elect(2);
    alone.settled(begun).await;
    let mut asked = join_all((1..=8).map(|id| alone.engine.until_applied(id, move || put_proposal(id))));
    assert!(futures::poll!(&mut asked).is_pending());
    alone.settled(begun).await;
    alone.append(3, (1..=8).map(|id| (2, put_command(id))).chain([(3, Bytes::new())]));
    while alone.engine.pending() == 8 {
        std::thread::yield_now();
    }
    let refused: Vec<_> = asked.await.into_iter().filter_map(|(outcome, _)| outcome.err()).collect();
    assert_eq!(refused, []);
    alone.stop().await;
}

/// raft refuses to lose its last voter, which a state never lets happen: the panic ends the member, and nobody waits for ever.
#[tokio::test]
async fn a_member_ends_when_a_thread_panics() {
    let alone = Alone::started().await;
    assert!(alone.put("a".to_owned(), "1").await.is_ok());
    let mut ended = alone.engine.ended.subscribe();
    let mut change = ConfChange { node_id: alone.engine.id, ..ConfChange::default() };
    change.set_change_type(raft::eraftpb::ConfChangeType::RemoveNode);
    let members = alone.engine.members().borrow().clone();
    let change = Some((u64::MAX, Box::new(change)));
    alone.engine.tell(Input::Members { change, members: Box::new(members) });
    let why = ended.wait_for(Option::is_some).await.expect("an end").clone();
    assert!(matches!(why, Some(End::Panicked("store-raft"))), "{why:?}");
    assert!(alone.put("b".to_owned(), "2").await.is_err());
    alone.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_waits_for_another_leader_is_not_woken_by_commits() {
    let alone = Alone::follower().await;
    let shown = async |index| {
        while alone.engine.position_now().committed < index {
            tokio::task::yield_now().await;
        }
        alone.settled(index).await;
    };
    shown(alone.elect(2)).await;
    let position = alone.engine.position();
    shown(alone.append(2, [(2, Bytes::new())])).await;
    assert_eq!(position.has_changed().ok(), Some(false));
    shown(alone.elect(3)).await;
    assert_eq!(position.has_changed().ok(), Some(true));
    alone.stop().await;
}
