//! Locks and elections as services.

use std::time::Duration;

use etcd_client::{GetOptions, LockOptions, ProclaimOptions, ResignOptions};

use crate::cluster::{Cluster, eventually};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_lock_is_held_by_one_and_goes_to_the_next() {
    let cluster = Cluster::started(3).await;
    let mut client = cluster.client(0).await;
    let lease = client.lease_grant(100, None).await.expect("a lease").id();
    let first = client.lock("l", Some(LockOptions::new().with_lease(lease))).await.expect("the lock");
    assert_eq!(first.key(), format!("l/{lease:x}").as_bytes());
    let again = client.lock("l", Some(LockOptions::new().with_lease(lease))).await.expect("the same lock");
    assert_eq!(again.key(), first.key(), "locking twice with a lease is once");

    let mut second = cluster.client(1).await;
    let waiting = tokio::spawn(async move { second.lock("l", None).await });
    // One that gives up while it waits leaves no place behind.
    let mut third = cluster.client(2).await;
    places(&cluster, 2).await;
    let giving_up = tokio::spawn(async move { third.lock("l", None).await });
    places(&cluster, 3).await;
    // He waits once his member has applied his key and read who is before him: sooner than it does this, twice over.
    for _ in 0..2 {
        cluster.client(2).await.put("later", "", None).await.expect("a put");
        cluster.client(2).await.get("later", None).await.expect("a read");
    }
    giving_up.abort();
    places(&cluster, 2).await;
    assert!(!waiting.is_finished());
    client.unlock(first.key()).await.expect("unlocked");
    let held = waiting.await.expect("no panic").expect("the lock");
    assert_eq!(places(&cluster, 1).await, [held.key()]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_gives_up_on_a_free_lock_and_asks_again_keeps_what_he_is_given() {
    let cluster = Cluster::started(1).await;
    let mut client = cluster.client(0).await;
    // Each goes a little later than the last: some before their place is in the log, some after it is applied, some between.
    for number in 0..200 {
        let lease = client.lease_grant(600, None).await.expect("a lease").id();
        let (options, mut impatient) = (move || Some(LockOptions::new().with_lease(lease)), client.clone());
        let first = tokio::spawn(async move { impatient.lock(number.to_string(), options()).await });
        std::thread::sleep(Duration::from_micros(10 * number));
        first.abort();
        let held = client.lock(number.to_string(), options()).await.expect("the lock");
        client.put("later", "", None).await.expect("a put");
        assert_eq!(client.get(held.key(), None).await.expect("a read").count(), 1, "lock {number} was taken from him");
    }
}

/// The keys of the lock's queue, once there are so many.
async fn places(cluster: &Cluster, wanted: usize) -> Vec<Vec<u8>> {
    eventually("places", || async {
        let options = GetOptions::new().with_prefix().with_keys_only();
        let found = cluster.client(0).await.get("l/", Some(options)).await.map_err(|error| error.to_string())?;
        let keys: Vec<Vec<u8>> = found.kvs().iter().map(|kv| kv.key().to_vec()).collect();
        if keys.len() == wanted { Ok(keys) } else { Err(format!("{} instead of {wanted}", keys.len())) }
    })
    .await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leaders_follow_each_other_and_are_observed() {
    let cluster = Cluster::started(3).await;
    let (mut one, mut two) = (cluster.client(0).await, cluster.client(1).await);
    assert!(one.leader("e").await.expect_err("nobody").to_string().contains("election: no leader"));
    let mut observed = cluster.client(2).await.observe("e").await.expect("a stream");
    let lease = one.lease_grant(100, None).await.expect("a lease").id();
    let won = one.campaign("e", "first", lease).await.expect("elected");
    let leader = won.leader().expect("a leader").clone();
    let mut seen = Vec::new();
    let other = two.lease_grant(100, None).await.expect("a lease").id();
    let next = tokio::spawn(async move { two.campaign("e", "second", other).await.map(|won| (two, won)) });
    let mut values = async || {
        let response = observed.message().await.expect("no error").expect("a leader");
        seen.push(response.kv().expect("a key").value_str().expect("text").to_owned());
        seen.clone()
    };
    assert_eq!(values().await, ["first"]);
    let options = ProclaimOptions::new().with_leader(leader.clone());
    one.proclaim("news", Some(options.clone())).await.expect("proclaimed");
    assert_eq!(values().await, ["first", "news"]);
    one.resign(Some(ResignOptions::new().with_leader(leader))).await.expect("resigned");
    let (mut two, won) = next.await.expect("no panic").expect("elected");
    assert_eq!(values().await, ["first", "news", "second"]);
    assert_eq!(two.leader("e").await.expect("a leader").kv().expect("a key").value(), b"second");
    let refused = one.proclaim("late", Some(options)).await.expect_err("resigned");
    assert!(refused.to_string().contains("election: not leader"), "{refused}");
    assert_eq!(won.leader().expect("a leader").lease(), other);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_observer_hears_every_proclamation_however_fast_they_come() {
    let cluster = Cluster::started(1).await;
    let mut client = cluster.client(0).await;
    let leader = client.campaign("e", "first", 0).await.expect("elected").leader().expect("a leader").clone();
    let mut observed = cluster.client(0).await.observe("e").await.expect("a stream");
    let mut next = async || {
        let heard = tokio::time::timeout(Duration::from_secs(30), observed.message()).await.expect("all are told");
        heard.expect("no error").expect("a leader").kv().expect("a key").version()
    };
    assert_eq!(next().await, 1);
    let proclaim = |number: i64| {
        let (mut client, options) = (client.clone(), ProclaimOptions::new().with_leader(leader.clone()));
        async move { client.proclaim(number.to_string(), Some(options)).await.expect("proclaimed") }
    };
    futures::future::join_all((0..100).map(proclaim)).await;
    for version in 2..=101 {
        assert_eq!(next().await, version);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_candidate_whose_lease_ends_while_he_waits_is_not_elected() {
    let cluster = Cluster::started(1).await;
    let mut client = cluster.client(0).await;
    let first = client.campaign("l", "first", 0).await.expect("elected").leader().expect("a leader").clone();
    let (lease, mut second) = (client.lease_grant(100, None).await.expect("a lease").id(), client.clone());
    let waiting = tokio::spawn(async move { second.campaign("l", "second", lease).await });
    places(&cluster, 2).await;
    client.lease_revoke(lease).await.expect("revoked");
    client.resign(Some(ResignOptions::new().with_leader(first))).await.expect("resigned");
    let refused = waiting.await.expect("no panic").expect_err("he has no place any more");
    assert!(refused.to_string().contains("election: not leader"), "{refused}");
}
