//! Calls that are begun while they are allowed, and finished when they aren't any more.

use bytes::Bytes;
use h2::SendStream;
use h2::client::{ResponseFuture, SendRequest};
use prost::Message;
use store_core::wire::{
    AuthRoleAddRequest, AuthUserChangePasswordRequest, MemberListRequest, MemberRemoveRequest, PutRequest,
    RangeRequest, SnapshotRequest,
};
use tonic::{Code, Status};

use super::doors::peopled;
use super::gateway::token;
use crate::cluster::{Cluster, eventually};

/// A connection on which nothing but the test says when a request ends.
struct Patient {
    calls: SendRequest<Bytes>,
    url: String,
}

/// A call of which all is sent but its end.
struct Begun(ResponseFuture, SendStream<Bytes>);

impl Patient {
    async fn connect(url: String) -> Self {
        let socket = tokio::net::TcpStream::connect(url.trim_start_matches("http://")).await.expect("connected");
        let (calls, connection) = h2::client::handshake(socket).await.expect("HTTP/2");
        tokio::spawn(connection);
        Self { calls, url }
    }

    async fn begin(&self, method: &str, token: Option<&str>, message: &impl Message) -> Begun {
        let head = http::Request::post(format!("{}/etcdserverpb.{method}", self.url));
        let head = token.iter().fold(head, |head, token| head.header("token", *token));
        let head = head.header("content-type", "application/grpc").body(()).expect("a request");
        let mut calls = self.calls.clone().ready().await.expect("a connection");
        let (answer, mut body) = calls.send_request(head, false).expect("begun");
        let length = u32::try_from(message.encoded_len()).expect("short").to_be_bytes();
        body.send_data([&[0][..], &length, &message.encode_to_vec()].concat().into(), false).expect("sent");
        Begun(answer, body)
    }

    /// Returns when a call that was begun behind all others has gone through the log: by then those were let in.
    async fn settle(&self, token: Option<&str>) {
        let put = PutRequest { key: "later".into(), ..PutRequest::default() };
        assert_eq!(self.begin("KV/Put", token, &put).await.finish().await, Code::Ok);
    }
}

impl Begun {
    /// A refusal stands in an answer's head.
    async fn finish(mut self) -> Code {
        // It fails if the member has answered already.
        let _ = self.1.send_data(Bytes::new(), true);
        Status::from_header_map(self.0.await.expect("an answer").headers()).map_or(Code::Ok, |status| status.code())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_backup_is_had_by_asking_before_there_were_users() {
    let cluster = Cluster::started(1).await;
    let stranger = Patient::connect(cluster.url(0)).await;
    let backup = stranger.begin("Maintenance/Snapshot", None, &SnapshotRequest::default()).await;
    stranger.settle(None).await;
    peopled(&cluster).await;
    assert_eq!(backup.finish().await, Code::InvalidArgument, "user name is empty");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stolen_password_is_worth_nothing_once_it_is_changed() {
    let cluster = Cluster::started(1).await;
    let mut root = peopled(&cluster).await;
    root.user_grant_role("bob", "root").await.expect("granted");
    let stolen = token(&cluster.url(0), &[], "bob").await;
    let (thief, stolen) = (Patient::connect(cluster.url(0)).await, stolen.strip_prefix("Authorization: "));
    let put = PutRequest { key: "k".into(), ..PutRequest::default() };
    let his = AuthUserChangePasswordRequest { name: "root".into(), password: "his".into(), ..Default::default() };
    let held = [
        thief.begin("KV/Put", stolen, &put).await,
        thief.begin("Maintenance/Snapshot", stolen, &SnapshotRequest::default()).await,
        thief.begin("Auth/UserChangePassword", stolen, &his).await,
    ];
    thief.settle(stolen).await;
    root.user_change_password("bob", "another").await.expect("changed");
    for call in held {
        assert_eq!(call.finish().await, Code::Unauthenticated);
    }
    assert_eq!(root.get("k", None).await.expect("a read").count(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_lags_shows_a_stolen_token_nothing_that_was_written_since() {
    let (cluster, link) = Cluster::started_with_link(3, 2).await;
    cluster.hand_over(0).await;
    let mut root = peopled(&cluster).await;
    let stolen = token(&cluster.url(2), &[], "ann").await;
    let (thief, stolen) = (Patient::connect(cluster.url(2)).await, stolen.strip_prefix("Authorization: "));
    link.close();
    root.user_change_password("ann", "another").await.expect("changed");
    root.put("r", "written since", None).await.expect("a put");
    let read = |serializable| RangeRequest { key: "r".into(), serializable, ..RangeRequest::default() };
    let Begun(waiting, mut body) = thief.begin("KV/Range", stolen, &read(false)).await;
    body.send_data(Bytes::new(), true).expect("sent");
    // It was let in once a call behind it is answered.
    thief.begin("KV/Range", stolen, &read(true)).await.finish().await;
    link.reopen();
    assert_eq!(Begun(waiting, body).finish().await, Code::Unauthenticated);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_lags_makes_no_user_for_a_stolen_token() {
    let (cluster, link) = Cluster::started_with_link(3, 2).await;
    cluster.hand_over(0).await;
    let mut root = peopled(&cluster).await;
    root.user_grant_role("bob", "root").await.expect("granted");
    let stolen = token(&cluster.url(2), &[], "bob").await;
    let (thief, stolen) = (Patient::connect(cluster.url(2)).await, stolen.strip_prefix("Authorization: "));
    link.close();
    root.user_change_password("bob", "another").await.expect("changed");
    let his = AuthRoleAddRequest { name: "his".into() };
    let mut adding = thief.begin("Auth/RoleAdd", stolen, &his).await;
    adding.1.send_data(Bytes::new(), true).expect("sent");
    let behind = RangeRequest { key: "r".into(), serializable: true, ..RangeRequest::default() };
    assert_eq!(thief.begin("KV/Range", stolen, &behind).await.finish().await, Code::Ok, "he was let in");
    link.reopen();
    assert_eq!(adding.finish().await, Code::Unauthenticated);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_has_not_heard_of_users_yet_does_nothing_for_a_stranger() {
    let (cluster, link) = Cluster::started_with_link(3, 2).await;
    cluster.hand_over(0).await;
    let (id, stranger) = (cluster.id(2).await, Patient::connect(cluster.url(2)).await);
    link.close();
    let mut root = peopled(&cluster).await;
    root.put("r", "written since", None).await.expect("a put");
    let mut backup = cluster.client(2).await;
    let backup = tokio::spawn(async move { backup.snapshot().await?.message().await });
    let mut asked = [
        stranger.begin("Cluster/MemberRemove", None, &MemberRemoveRequest { id }).await,
        stranger.begin("Cluster/MemberList", None, &MemberListRequest { linearizable: true }).await,
    ];
    asked.iter_mut().for_each(|Begun(_, body)| body.send_data(Bytes::new(), true).expect("sent"));
    let behind = RangeRequest { key: "r".into(), serializable: true, ..RangeRequest::default() };
    assert_eq!(stranger.begin("KV/Range", None, &behind).await.finish().await, Code::Ok, "all were let in");
    link.reopen();
    let codes = futures::future::join_all(asked.map(Begun::finish)).await;
    assert_eq!(codes, [Code::InvalidArgument; 2], "user name is empty");
    // It waits only so long for the others, and then gives what it has.
    match backup.await.expect("no panic") {
        Ok(first) => assert_eq!(first.expect("a piece").header().expect("a header").revision(), 1, "from before"),
        Err(error) => assert!(error.to_string().contains("user name is empty"), "{error}"),
    }
    assert_eq!(root.member_list().await.expect("members").members().len(), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_that_joins_lets_nobody_in_before_it_has_a_state() {
    let mut cluster = Cluster::started(1).await;
    let (mut root, joiner) = (peopled(&cluster).await, cluster.joiner());
    let learner = etcd_client::MemberAddOptions::new().with_is_learner();
    root.member_add([cluster.peer_url(joiner)], Some(learner)).await.expect("added");
    // Where the leader doesn't look for it.
    cluster.members[joiner].config.listen_peer_urls = vec![format!("https://127.0.0.1:{}", crate::ports::free_port())];
    cluster.start(joiner);
    eventually("listening", || tokio::net::TcpStream::connect(cluster.url(joiner).replace("http://", ""))).await;
    let stranger = Patient::connect(cluster.url(joiner)).await;
    let read = RangeRequest { key: "r".into(), serializable: true, ..RangeRequest::default() };
    assert_eq!(stranger.begin("KV/Range", None, &read).await.finish().await, Code::Unavailable);
}
