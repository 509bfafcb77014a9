//! Members that are killed: a leader is followed at once, whatever the election timeout, and who comes back knows what it was.

use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use etcd_client::{Client, GetOptions};
use futures::future::join_all;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// As long as one can be told to wait; who gets an answer earlier hasn't waited for it.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(50);
/// Beyond this, what was to come doesn't come.
const PATIENCE: Duration = Duration::from_secs(30);
/// Many times what a commit waits for entries to go to the disk with.
const IDLE: Duration = Duration::from_secs(3);

/// A member's process; it ends with the value.
struct Member {
    url: String,
    /// All but where it says that its clients find it.
    arguments: Vec<String>,
    child: Child,
}

impl Member {
    /// So many founders, with more arguments.
    fn found(folder: &Path, count: usize, more: &[&str]) -> Vec<Self> {
        let url = |_| format!("http://127.0.0.1:{}", crate::ports::free_port());
        let (clients, peers): (Vec<_>, Vec<_>) = (0..count).map(|at| (url(at), url(at))).unzip();
        let founders: Vec<String> = peers.iter().enumerate().map(|(at, url)| format!("m{at}={url}")).collect();
        let member = |(at, url): (usize, String)| {
            let mut arguments = vec![
                format!("--name=m{at}"),
                format!("--data-dir={}/m{at}", folder.display()),
                format!("--listen-client-urls={url}"),
                format!("--listen-peer-urls={}", peers[at]),
                format!("--initial-advertise-peer-urls={}", peers[at]),
                format!("--initial-cluster={}", founders.join(",")),
            ];
            arguments.extend(more.iter().map(ToString::to_string));
            Self { child: spawn(&arguments, &url), url, arguments }
        };
        clients.into_iter().enumerate().map(member).collect()
    }

    async fn client(&self) -> Client {
        Client::connect([&self.url], None).await.expect("a client")
    }

    /// Ends it by a signal, and starts it again.
    fn restart(&mut self, by: Signal, advertised: &str) {
        kill(Pid::from_raw(self.child.id().cast_signed()), by).expect("a child that nobody has waited for");
        self.child.wait().expect("an end");
        self.child = spawn(&self.arguments, advertised);
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        // It may have ended before.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn spawn(arguments: &[String], advertised: &str) -> Child {
    let mut command = Command::new(env!("CARGO_BIN_EXE_keelson"));
    command.arg("store").args(arguments).args(["--advertise-client-urls", advertised]);
    command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("keelson runs")
}

/// A client of each member once all can write, and the leader's place.
async fn connect(members: &[Member]) -> (Vec<Client>, usize) {
    let mut clients = join_all(members.iter().map(Member::client)).await;
    // Two can acknowledge a write before the third listens.
    for client in &mut clients {
        put(client, "before").await;
    }
    let mut leader = None;
    for (at, client) in clients.iter_mut().enumerate() {
        let status = client.status().await.expect("a status");
        leader = leader.or((status.header().expect("a header").member_id() == status.leader()).then_some(at));
        // All follow it, and are connected.
        client.get("before", None).await.expect("a linearizable read");
    }
    (clients, leader.expect("a leader"))
}

/// Writes until it is acknowledged.
async fn put(client: &mut Client, key: &str) {
    let begun = Instant::now();
    while let Err(error) = client.put(key, "value", None).await {
        assert!(begun.elapsed() < PATIENCE, "{key} isn't written: {error}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test]
async fn a_leader_that_is_killed_is_followed_before_the_election_timeout() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut members =
        Member::found(folder.path(), 3, &[&format!("--election-timeout={}", ELECTION_TIMEOUT.as_millis())]);
    let (mut clients, leader) = connect(&members).await;
    members[leader].child.kill().expect("killed");
    let another = (leader + 1) % 3;
    put(&mut clients[another], "after").await;
    let status = clients[another].status().await.expect("a status");
    assert_ne!(status.leader(), 0);
    assert!(clients[another].get("before", None).await.expect("a read").count() == 1, "nothing is lost");
}

/// No write follows the removal, with which its commit would have come to the disk.
#[tokio::test]
async fn the_last_of_two_knows_after_a_kill_that_it_is_alone() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut members = Member::found(folder.path(), 2, &[]);
    let (mut clients, leader) = connect(&members).await;
    let other = clients[1 - leader].status().await.expect("a status").header().expect("a header").member_id();
    let begun = Instant::now();
    while let Err(error) = clients[leader].member_remove(other).await {
        assert!(begun.elapsed() < PATIENCE, "it isn't removed: {error}");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    drop(members.remove(1 - leader));
    let url = members[0].url.clone();
    members[0].restart(Signal::SIGKILL, &url);
    put(&mut members[0].client().await, "after").await;
}

#[tokio::test]
async fn two_that_are_killed_behind_a_move_find_each_other() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut members = Member::found(folder.path(), 2, &[]);
    let mut client = connect(&members).await.0.remove(0);
    let id = members[1].client().await.status().await.expect("a status").header().expect("a header").member_id();
    let moved = format!("http://127.0.0.1:{}", crate::ports::free_port());
    client.member_update(id, [moved.clone()]).await.expect("moved");
    members[0].child.kill().expect("killed");
    members[1].arguments.retain(|argument| !argument.starts_with("--listen-peer-urls"));
    members[1].arguments.push(format!("--listen-peer-urls={moved}"));
    for member in members.iter_mut().rev() {
        member.restart(Signal::SIGKILL, &member.url.clone());
    }
    put(&mut members[0].client().await, "after").await;
}

/// All are killed, and one comes back: no leader tells it what was committed.
async fn survivor(mut members: Vec<Member>) -> (Member, Result<i64, String>) {
    members.iter_mut().for_each(|member| member.child.kill().expect("killed"));
    let mut member = members.swap_remove(0);
    member.restart(Signal::SIGKILL, &member.url.clone());
    let begun = Instant::now();
    while tokio::net::TcpStream::connect(member.url.replace("http://", "")).await.is_err() {
        assert!(begun.elapsed() < PATIENCE, "it doesn't listen");
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let found = count(&member).await;
    (member, found)
}

/// How many keys a member shows a stranger by itself.
async fn count(member: &Member) -> Result<i64, String> {
    let all = GetOptions::new().with_all_keys().with_serializable();
    member.client().await.get("", Some(all)).await.map(|found| found.count()).map_err(|error| error.to_string())
}

#[tokio::test]
async fn a_member_asks_for_a_user_from_its_first_answer_after_a_kill() {
    let folder = tempfile::tempdir().expect("a folder");
    let members = Member::found(folder.path(), 3, &[]);
    let mut client = connect(&members).await.0.remove(0);
    client.user_add("root", "secret", None).await.expect("a user");
    client.role_add("root").await.expect("a role");
    client.user_grant_role("root", "root").await.expect("granted");
    client.auth_enable().await.expect("enabled");
    let (_, found) = survivor(members).await;
    assert!(found.as_ref().is_err_and(|error| error.contains("user name is empty")), "{found:?}");
}

#[tokio::test]
async fn a_member_that_was_idle_has_its_last_write_after_a_kill() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut members = Member::found(folder.path(), 3, &[]);
    let (mut clients, leader) = connect(&members).await;
    // A follower may hear of the commit together with the entry.
    members.swap(0, leader);
    put(&mut clients[leader], "last").await;
    tokio::time::sleep(IDLE).await;
    let ((member, _), begun) = (survivor(members).await, Instant::now());
    // It may have answered before its log was replayed.
    while count(&member).await != Ok(2) {
        assert!(begun.elapsed() < PATIENCE, "it has {:?} keys", count(&member).await);
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Its state on disk may have the first URL, and the log the second.
#[tokio::test]
async fn a_member_that_was_killed_under_another_url_is_listed_under_its_own() {
    let folder = tempfile::tempdir().expect("a folder");
    let mut member = Member::found(folder.path(), 1, &[]).remove(0);
    let url = member.url.clone();
    until_listed(&member, &url).await;
    member.restart(Signal::SIGTERM, "http://mistaken:2379");
    until_listed(&member, "http://mistaken:2379").await;
    member.restart(Signal::SIGKILL, &url);
    until_listed(&member, &url).await;
}

async fn until_listed(member: &Member, url: &str) {
    let (mut client, begun) = (member.client().await, Instant::now());
    // Behind a write, all that was in the log is applied.
    put(&mut client, "replayed").await;
    loop {
        let listed = client.member_list().await.expect("members");
        if listed.members()[0].client_urls() == [url] {
            return;
        }
        assert!(begun.elapsed() < PATIENCE, "{url} isn't listed: {listed:?}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}
