//! Leases and changes of leader.

use std::time::{Duration, Instant};

use etcd_client::{LeaseGrantOptions, LeaseTimeToLiveOptions, PutOptions, Txn, TxnOp, WatchOptions};

use crate::cluster::{Cluster, eventually};
use crate::operating::page;

const LEASE: i64 = 7;
const TTL: i64 = 600;

/// What is left of the lease, as member `at` is told.
async fn left(cluster: &Cluster, at: usize) -> i64 {
    let options = LeaseTimeToLiveOptions::new();
    eventually("a lease's time", || async {
        cluster.client(at).await.lease_time_to_live(LEASE, Some(options.clone())).await
    })
    .await
    .ttl()
}

async fn hand_over(cluster: &Cluster) -> usize {
    let next = (cluster.wait_for_leader().await + 1) % 3;
    cluster.hand_over(next).await;
    next
}

/// Waits until the log says that at most so many seconds are left. No call tells of a checkpoint, but each is an entry.
async fn wait_for_checkpoint_of(cluster: &Cluster, seconds: i64) {
    let leader = cluster.wait_for_leader().await;
    // Members tell their names in entries too, whenever they have come up.
    eventually("the members' names", || async {
        let list = cluster.client(leader).await.member_list().await.map_err(|e| e.to_string())?;
        let unnamed = list.members().iter().filter(|member| member.client_urls().is_empty()).count();
        if unnamed == 0 { Ok(()) } else { Err(format!("{unnamed} have not told theirs")) }
    })
    .await;
    eventually("the lease's time to pass", || async {
        let left = left(cluster, leader).await;
        if left < seconds { Ok(()) } else { Err(format!("{left} s are left")) }
    })
    .await;
    let status = || async { cluster.client(leader).await.status().await.map_err(|e| e.to_string()) };
    let logged = eventually("a status", status).await.raft_index();
    eventually("a checkpoint", || async {
        // The next one may have been on its way already.
        let applied = status().await?.raft_applied_index();
        if applied >= logged + 2 { Ok(()) } else { Err(format!("{applied} after {logged}")) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lease_goes_on_from_its_checkpoint_and_a_renewal_counts() {
    let mut cluster = Cluster::new(3);
    for at in 0..3 {
        cluster.members[at].config.lease_checkpoint_interval = Duration::from_secs(1);
        cluster.start(at);
    }
    let leader = cluster.wait_for_leader().await;
    let mut client = cluster.client(leader).await;
    client.lease_grant(TTL, Some(etcd_client::LeaseGrantOptions::new().with_id(LEASE))).await.expect("a lease");
    client.put("k", "v", Some(PutOptions::new().with_lease(LEASE))).await.expect("a put");
    wait_for_checkpoint_of(&cluster, TTL - 4).await;
    let leader = hand_over(&cluster).await;
    // One second is given for the change itself.
    let seconds = left(&cluster, leader).await;
    assert!((1..TTL - 2).contains(&seconds), "a new leader goes on from the checkpoint, not with {seconds} s");
    let renewed = Instant::now();
    let (mut keeper, mut answers) = client.lease_keep_alive(LEASE).await.expect("a stream");
    keeper.keep_alive().await.expect("asked");
    assert_eq!(answers.message().await.expect("an answer").expect("not the end").ttl(), TTL);
    // The renewal took the checkpoint back; at most a newer one is there.
    let leader = hand_over(&cluster).await;
    let seconds = left(&cluster, leader).await;
    let least = TTL - i64::try_from(renewed.elapsed().as_secs()).expect("a short test") - 1;
    assert!(seconds >= least, "a renewal isn't forgotten: {seconds} s are left, less than {least}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn renewals_of_one_stream_share_their_questions_to_the_majority() {
    const RENEWALS: u64 = 5_000;
    let cluster = Cluster::started(3).await;
    let leader = cluster.wait_for_leader().await;
    let mut client = cluster.client(leader).await;
    let lease = client.lease_grant(TTL, None).await.expect("a lease").id();
    let (mut keeper, mut answers) = client.lease_keep_alive(lease).await.expect("a stream");
    let sent = async || -> u64 {
        let (_, all) = page(&cluster.url(leader), "/metrics").await;
        let lines = all.lines().filter(|line| line.starts_with("etcd_network_peer_sent_bytes_total"));
        lines.filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok()).sum()
    };
    let before = sent().await;
    let asking = async {
        for _ in 0..RENEWALS {
            keeper.keep_alive().await.expect("asked");
        }
    };
    let hearing = async {
        for _ in 0..RENEWALS {
            assert_eq!(answers.message().await.expect("an answer").expect("not the end").ttl(), TTL);
        }
    };
    tokio::join!(asking, hearing);
    // A question of its own is some 50 bytes to each follower.
    let each = (sent().await - before) / RENEWALS;
    assert!(before > 0 && each < 40, "{each} bytes");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leases_that_expire_together_end_in_a_revision_each() {
    let mut cluster = Cluster::started(1).await;
    let mut client = cluster.client(0).await;
    let mut written = 0;
    for key in ["k1", "k2", "k3"] {
        let lease = client.lease_grant(5, None).await.expect("a lease").id();
        let put = client.put(key, "v", Some(PutOptions::new().with_lease(lease))).await.expect("a put");
        written = put.header().expect("a header").revision();
    }
    // A new leader gives them all the same deadline.
    cluster.stop(0).await;
    cluster.start(0);
    cluster.wait_for_leader().await;
    let options = WatchOptions::new().with_prefix().with_start_revision(written + 1);
    let mut changes = cluster.client(0).await.watch("k", Some(options)).await.expect("a watch");
    let mut revisions = Vec::new();
    while revisions.len() < 3 {
        let told = changes.message().await.expect("an answer").expect("not the end");
        revisions.extend(told.events().iter().filter_map(|event| Some(event.kv()?.mod_revision() - written)));
    }
    assert_eq!(revisions, [1, 2, 3]);
}

/// Its keys take each member a while, and which of them is done first is chance.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lease_that_a_follower_has_revoked_or_granted_anew_has_its_old_time_from_no_leader() {
    let cluster = Cluster::started(3).await;
    let leads = cluster.wait_for_leader().await;
    let (mut leader, mut follower) = (cluster.client(leads).await, cluster.client((leads + 1) % 3).await);
    for is_granted_anew in [false, true].repeat(20) {
        let lease = leader.lease_grant(TTL, None).await.expect("a lease").id();
        for part in 0..20 {
            let put = |key| TxnOp::put(format!("{part}/{key}"), "", Some(PutOptions::new().with_lease(lease)));
            leader.txn(Txn::new().and_then(Vec::from_iter((0..100).map(put)))).await.expect("keys");
        }
        let (mut keeper, mut answers) = leader.lease_keep_alive(lease).await.expect("a stream");
        follower.lease_revoke(lease).await.expect("revoked");
        if is_granted_anew {
            follower.lease_grant(TTL / 2, Some(LeaseGrantOptions::new().with_id(lease))).await.expect("anew");
        }
        keeper.keep_alive().await.expect("asked");
        let (renewed, left) = tokio::join!(answers.message(), follower.lease_time_to_live(lease, None));
        let (whole, may_be_left) = if is_granted_anew { (TTL / 2, 1..=TTL / 2) } else { (0, -1..=-1) };
        assert_eq!(renewed.expect("an answer").expect("not the end").ttl(), whole);
        assert!(may_be_left.contains(&left.expect("an answer").ttl()));
    }
}
