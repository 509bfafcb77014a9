//! What the hub keeps of changes, and whom it wakes.

use futures::FutureExt as _;

use super::topic::{BACKLOG_BYTES_MAX, TAIL_BYTES_MAX, TAIL_EVENTS_MAX};
use super::topics::UNWATCHED_MAX;
use super::*;

fn put(key: &str, revision: i64) -> Change {
    Change {
        key: key.into(),
        revision,
        now: Some(State::new(Bytes::from_static(b"{}"))),
        before: None,
        ..Change::default()
    }
}

fn after(hub: &Hub, topic: &str, revision: i64) -> Start {
    hub.subscribe_to(topic, Interest::Keys(topic), revision)
}

fn live(start: Start) -> Subscription {
    match start {
        Start::Live(subscription) => subscription,
        Start::History => panic!("expected a live subscription"),
    }
}

async fn revisions(subscription: &mut Subscription, n: usize) -> Vec<i64> {
    let mut out = Vec::new();
    for _ in 0..n {
        if let Next::Change(change) = subscription.next().await {
            out.push(change.revision);
        }
    }
    out
}

/// H1: the tail and the channel together give each event once.
#[tokio::test]
async fn a_late_subscriber_sees_tail_and_stream_once() {
    let hub = Hub::new(10, 0);
    let mut early = live(after(&hub, "/registry/core/pods/", 10));
    hub.publish(vec![put("/registry/core/pods/a/x", 11), put("/registry/core/nodes/n", 12)], &[], 12);
    let mut late = live(after(&hub, "/registry/core/pods/", 10));
    hub.publish(vec![put("/registry/core/pods/a/y", 13)], &[], 13);
    assert_eq!(revisions(&mut early, 2).await, [11, 13]);
    assert_eq!(revisions(&mut late, 2).await, [11, 13]);
    assert_eq!(hub.progress(), 13);
}

#[test]
fn a_definition_that_can_not_be_read_may_have_begun_anew() {
    let (hub, key) = (Hub::new(10, 0), format!("{DEFINITIONS}bs.a.io"));
    let second = State::new(Bytes::from_static(br#"{"metadata": {"generation": 2}}"#));
    hub.publish(vec![Change { now: Some(second), ..put(&key, 11) }], &[], 11);
    assert!(hub.breaks.is_beyond("bs.a.io", 1));
    hub.publish(Vec::new(), &[key], 12);
    assert!(!hub.breaks.is_beyond("bs.a.io", 1));
}

/// H4.
#[test]
fn a_deletion_has_frames_too() {
    let deletion = Change { before: Some(State::new(vec![b' '; 100].into())), ..Change::default() };
    assert_eq!(deletion.size(2), 300);
}

#[test]
fn topics_that_nobody_watches_go_when_a_definition_does() {
    let definitions = api::resources::find("apiextensions.k8s.io", "v1", "customresourcedefinitions").expect("served");
    let key = apiserver_core::storage_form::key(definitions, "", "cats.a.io");
    let hub = Hub::new(0, 0);
    let _pods = live(hub.subscribe(PODS));
    drop(live(hub.subscribe("/registry/a.io/cats/")));
    hub.publish(vec![put(&key, 1)], &[], 1);
    assert_eq!(hub.topics.lock().open.len(), 2);
    hub.publish(vec![Change { now: None, ..put(&key, 2) }], &[], 2);
    assert_eq!(Vec::from_iter(hub.topics.lock().open.keys().cloned()), [PODS]);
}

/// H1, H2: whether its topic was never there, or has gone.
#[test]
fn a_resource_is_watched_from_its_last_change_on_however_long_ago_that_was() {
    let (hub, cats, dogs) = (Hub::new(10, 0), "/registry/a.io/cats/", "/registry/a.io/dogs/");
    let is_live = |topic, revision| matches!(after(&hub, topic, revision), Start::Live(_));
    assert!(is_live(dogs, 10));
    hub.publish(vec![put(&format!("{cats}a"), 11), put(&format!("{dogs}a"), 12)], &[], 12);
    hub.publish(vec![Change { now: None, ..put(&format!("{DEFINITIONS}rats.a.io"), 99) }], &[], 99);
    let asked = [(cats, 10), (cats, 11), (dogs, 11), (dogs, 12), (PODS, 9), (PODS, 10)];
    assert_eq!(asked.map(|(topic, revision)| is_live(topic, revision)), [false, true, false, true, false, true]);
}

/// H2.
#[test]
fn what_is_forgotten_of_very_many_resources_is_taken_to_have_changed() {
    let hub = Hub::new(0, 0);
    let change = |revision| put(&format!("/registry/a.io/r{revision}/a"), revision);
    (1..=2 * UNWATCHED_MAX as i64).for_each(|revision| hub.publish(vec![change(revision)], &[], revision));
    assert!(matches!(after(&hub, "/registry/a.io/r1/", 0), Start::History));
    assert!(matches!(after(&hub, "/registry/a.io/r2/", 2), Start::History), "all are still known");
}

#[tokio::test]
async fn what_the_tail_lost_is_history() {
    let hub = Hub::new(0, 0);
    // Nobody waits for what is there.
    drop(live(after(&hub, "/registry/core/pods/", 0)));
    for revision in 1..=(TAIL_EVENTS_MAX as i64 + 5) {
        hub.publish(vec![put("/registry/core/pods/a/x", revision)], &[], revision);
    }
    assert!(matches!(after(&hub, "/registry/core/pods/", 4), Start::History));
    assert!(matches!(after(&hub, "/registry/core/pods/", 5), Start::Live(_)));
}

/// H2, H4: whoever doesn't read holds no more than the topic may keep, and is told.
#[tokio::test]
async fn nobody_makes_a_topic_keep_too_much() {
    let hub = Hub::new(0, 0);
    let topic = "/registry/core/pods/";
    let mut slow: Vec<Subscription> = (0..100).map(|_| live(after(&hub, topic, 0))).collect();
    let mut quick = live(after(&hub, topic, 0));
    // With its frames each counts five times.
    let state = Bytes::from(vec![b' '; 100_000]);
    let kept = |last| (0..last).rev().take_while(|at| matches!(after(&hub, topic, *at), Start::Live(_))).count();
    for revision in 1..=1000 {
        let change = Change { now: Some(State::new(state.clone())), ..put("/registry/core/pods/a/x", revision) };
        hub.publish(vec![change], &[], revision);
        assert_eq!(revisions(&mut quick, 1).await, [revision]);
        assert!(kept(revision) * 500_000 <= BACKLOG_BYTES_MAX, "{}", kept(revision));
    }
    assert!(matches!(slow[0].next().await, Next::Lagged));
    drop(slow);
    hub.publish(vec![put("/registry/core/pods/a/x", 1001)], &[], 1001);
    assert!((kept(1001) - 1) * 500_000 <= TAIL_BYTES_MAX, "what all have seen goes sooner");
    assert_eq!(revisions(&mut quick, 1).await, [1001]);
}

#[tokio::test]
async fn a_topic_that_begins_anew_ends_its_subscriptions() {
    let hub = Hub::new(0, 0);
    let mut subscription = live(after(&hub, "/registry/core/pods/", 0));
    assert!(subscription.is_idle());
    *hub.topics.lock() = Topics::new(hub.progress());
    assert!(!subscription.is_idle(), "or a bookmark would leap the gap");
    assert!(matches!(subscription.next().await, Next::Closed));
}

fn placed(key: &str, revision: i64, [before, now]: [Option<&str>; 2]) -> Change {
    let state = |node: &str| State::new(serde_json::json!({"spec": {"nodeName": node}}).to_string().into());
    Change { before: before.map(state), now: now.map(state), ..put(&format!("{PODS}{key}"), revision) }
}

/// What a subscription has now.
fn waiting(subscription: &mut Subscription) -> Vec<i64> {
    let next = || match subscription.next().now_or_never()? {
        Next::Change(change) => Some(change.revision),
        Next::Lagged | Next::Closed => panic!("it has ended"),
    };
    std::iter::from_fn(next).collect()
}

#[test]
fn each_is_given_what_he_is_interested_in_whether_he_came_before_or_after_it() {
    let hub = Hub::new(0, 0);
    let (namespace, key) = (format!("{PODS}a/"), format!("{PODS}a/x"));
    let interests = [Interest::Keys(PODS), Interest::Keys(&namespace), Interest::Keys(&key), Interest::Node("n")];
    let subscribe = || interests.map(|interest| live(hub.subscribe_to(PODS, interest, 0)));
    let early = subscribe();
    let changes = [
        ("a/x", [None, Some("")]),
        ("a/x", [Some(""), Some("n")]),
        ("a/y", [None, Some("m")]),
        ("b/x", [Some("n"), None]),
    ];
    hub.publish((1..).zip(changes).map(|(revision, (key, nodes))| placed(key, revision, nodes)).collect(), &[], 4);
    for mut all in [early, subscribe()] {
        assert_eq!(all.each_mut().map(waiting), [&[1, 2, 3, 4][..], &[1, 2, 3], &[1, 2], &[2, 4]]);
        assert!(all.iter().all(Subscription::is_idle));
    }
}

/// H2.
#[test]
fn who_wants_little_falls_behind_by_what_he_wants_alone() {
    let hub = Hub::new(0, 0);
    let [mut quiet, mut slow] = ["quiet", "slow"].map(|node| live(hub.subscribe_to(PODS, Interest::Node(node), 0)));
    let publish = |revision, node| hub.publish(vec![placed("a/x", revision, [None, Some(node)])], &[], revision);
    publish(1, "slow");
    (2..20_000).for_each(|revision| publish(revision, "busy"));
    assert!(quiet.is_idle(), "he isn't even woken");
    publish(20_000, "quiet");
    assert_eq!(waiting(&mut quiet), [20_000]);
    assert!(matches!(slow.next().now_or_never(), Some(Next::Lagged)));
}
