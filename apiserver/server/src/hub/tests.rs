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
    let mut early = live(hub.subscribe("/registry/core/pods/", 10));
    hub.publish(vec![put("/registry/core/pods/a/x", 11), put("/registry/core/nodes/n", 12)], &[], 12);
    let mut late = live(hub.subscribe("/registry/core/pods/", 10));
    hub.publish(vec![put("/registry/core/pods/a/y", 13)], &[], 13);
    assert_eq!(revisions(&mut early, 2).await, [11, 13]);
    assert_eq!(revisions(&mut late, 2).await, [11, 13]);
    assert_eq!(hub.progress(), 13);
}

#[tokio::test]
async fn what_the_tail_lost_is_history() {
    let hub = Hub::new(0, 0);
    // Nobody waits for what is there.
    drop(live(hub.subscribe("/registry/core/pods/", 0)));
    for revision in 1..=(TAIL_EVENTS_MAX as i64 + 5) {
        hub.publish(vec![put("/registry/core/pods/a/x", revision)], &[], revision);
    }
    assert!(matches!(hub.subscribe("/registry/core/pods/", 4), Start::History));
    assert!(matches!(hub.subscribe("/registry/core/pods/", 5), Start::Live(_)));
}

/// H2, H4: whoever doesn't read holds no more than the topic may keep, and is told.
#[tokio::test]
async fn nobody_makes_a_topic_keep_too_much() {
    let hub = Hub::new(0, 0);
    let topic = "/registry/core/pods/";
    let mut slow: Vec<Subscription> = (0..100).map(|_| live(hub.subscribe(topic, 0))).collect();
    let mut quick = live(hub.subscribe(topic, 0));
    let state = Bytes::from(vec![b' '; 100_000]);
    for revision in 1..=1000 {
        let change = Change { now: Some(State::new(state.clone())), ..put("/registry/core/pods/a/x", revision) };
        hub.publish(vec![change], &[], revision);
        assert_eq!(revisions(&mut quick, 1).await, [revision]);
        let kept = hub.topics.lock()[topic].tail.read().bytes;
        assert!(kept <= BACKLOG_BYTES_MAX, "{kept}");
    }
    assert!(matches!(slow[0].next().await, Next::Lagged));
    drop(slow);
    hub.publish(vec![put("/registry/core/pods/a/x", 1001)], &[], 1001);
    assert!(hub.topics.lock()[topic].tail.read().bytes <= TAIL_BYTES_MAX, "what all have seen goes sooner");
    assert_eq!(revisions(&mut quick, 1).await, [1001]);
}

#[tokio::test]
async fn a_topic_that_begins_anew_ends_its_subscriptions() {
    let hub = Hub::new(0, 0);
    let mut subscription = live(hub.subscribe("/registry/core/pods/", 0));
    assert!(subscription.is_idle());
    hub.topics.lock().clear();
    assert!(matches!(subscription.next().await, Next::Closed));
}
