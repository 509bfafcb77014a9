use std::future::pending;

use futures::FutureExt as _;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::*;
use crate::held::Accounts;

/// What gives a user two turns.
const SMALL_ACCOUNT: usize = 1 << 20;

/// JSON that weighs its bytes.
fn flat(bytes: usize) -> Vec<u8> {
    b"{}".iter().copied().cycle().take(bytes).collect()
}

/// A request that has met so many bytes, and goes on with something.
async fn under_way(account: &Account, bytes: usize, rest: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    let (tell, told) = oneshot::channel();
    let account = account.clone();
    let work = async move {
        tell.send(()).expect("the test waits");
        rest.await;
        Ok(())
    };
    let running = tokio::spawn(async move { drop(request(&account, None, &flat(bytes), work).await) });
    told.await.expect("it has its turn");
    running
}

/// The code of a request that meets so many bytes and is done.
async fn code(account: &Account, bytes: usize) -> u16 {
    request(account, None, b"", meet(bytes)).await.map_or_else(|status| status.code(), |_| 200)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn others_are_served_while_it_computes() {
    let eve = Accounts::new(SMALL_ACCOUNT).of("eve").expect("room");
    let (serve, served) = std::sync::mpsc::channel();
    let computes = async move { served.recv_timeout(Duration::from_secs(30)).expect("the only worker was kept") };
    let large = under_way(&eve, BYTES_MIN, computes).await;
    tokio::spawn(async move { serve.send(()) });
    large.await.expect("no panic");
}

#[tokio::test]
async fn who_has_used_his_turns_waits_with_what_is_large_and_with_nothing_else() {
    let accounts = Accounts::new(SMALL_ACCOUNT);
    let [eve, bob] = ["eve", "bob"].map(|user| accounts.of(user).expect("room"));
    let (first, _second) = (under_way(&eve, BYTES_MIN, pending()).await, under_way(&eve, BYTES_MIN, pending()).await);
    assert_eq!(code(&eve, BYTES_MIN - 1).await, 200);
    assert_eq!(code(&bob, BYTES_MIN).await, 200);
    assert!(timeout(Duration::from_millis(20), code(&eve, BYTES_MIN)).await.is_err());
    assert_eq!(code(&eve, SMALL_ACCOUNT).now_or_never(), Some(429), "what waits is counted");
    let (waited, ()) = tokio::join!(code(&eve, BYTES_MIN), async { first.abort() });
    assert_eq!(waited, 200);
}

/// L1, as when the objects of a collection are deleted side by side.
#[tokio::test]
async fn a_request_takes_one_turn_however_often_it_asks() {
    let eve = Accounts::new(SMALL_ACCOUNT).of("eve").expect("room");
    // One turn is left: a second could only be waited for.
    let _other = under_way(&eve, BYTES_MIN, pending()).await;
    let often = futures::future::try_join_all([BYTES_MIN; 5].map(meet));
    assert!(request(&eve, None, b"", often).await.is_ok());
}

/// What gives a user eight turns.
const USUAL_ACCOUNT: usize = 256 << 20;

/// As many objects as a body may have, in the bytes of one turn and a half.
fn nested() -> Vec<u8> {
    br#"{"a":1"#.repeat(1 << 16)
}

#[tokio::test]
async fn who_makes_large_trees_of_few_bytes_takes_the_turns_for_these() {
    let eve = Accounts::new(USUAL_ACCOUNT).of("eve").expect("room");
    let (nested, long) = (nested(), flat(nested().len()));
    let leaves_five = async |body, stored| {
        request(&eve, None, body, async { meet_tree(stored).await.map(|()| eve.free_turns(4).zip(eve.free_turns(1))) })
            .await
            .is_ok_and(|free| free.is_some())
    };
    assert!(leaves_five(&long[..], &long[..]).await);
    assert!(!leaves_five(&nested, b"").await);
    assert!(!leaves_five(b"", &nested).await);
    assert!(!leaves_five(&long, &nested).await, "also if its body had got one");
}

/// L1: were they to keep the one that they have, all would wait for each other. And were they to go to the end of the queue, all
/// would have made the trees of their bodies before the first goes on.
#[tokio::test]
async fn who_needs_more_turns_than_are_free_waits_with_none_and_ahead_of_who_begins() {
    let eve = Accounts::new(USUAL_ACCOUNT).of("eve").expect("room");
    let (body, stored) = (flat(BYTES_MIN), nested());
    let [begun, running] = [Cell::new(0), Cell::new(0)];
    let patch = async || {
        begun.set(begun.get() + 1);
        meet_tree(&stored).await?;
        running.set(running.get() + 1);
        tokio::task::yield_now().await;
        assert!(begun.get() <= 16 && running.get() == 1, "{begun:?} have begun, {running:?} run");
        begun.set(begun.get() - 1);
        running.set(running.get() - 1);
        Ok(())
    };
    let all = futures::future::try_join_all((0..30).map(|_| request(&eve, None, &body, patch())));
    assert!(all.await.is_ok());
}

#[tokio::test]
async fn who_was_refused_a_turn_has_none() {
    let eve = Accounts::new(SMALL_ACCOUNT).of("eve").expect("room");
    let _both = (eve.free_turns(1), eve.free_turns(1));
    let twice = async { meet(SMALL_ACCOUNT).await.or(meet(SMALL_ACCOUNT).await) };
    assert!(request(&eve, None, b"", twice).await.is_err());
}

#[tokio::test]
async fn those_that_wait_for_a_webhook_without_a_turn_have_half_of_their_users_memory() {
    let eve = Accounts::new(SMALL_ACCOUNT).of("eve").expect("room");
    let hanging = || {
        under_way(&eve, BYTES_MIN, async {
            keeps(|| SMALL_ACCOUNT / 3);
            wait_for(pending()).await
        })
    };
    // The third has the turn that the first gave up.
    let all = [hanging().await, hanging().await, hanging().await];
    assert!(timeout(2 * PATIENCE, code(&eve, BYTES_MIN)).await.is_err(), "the others keep theirs");
    assert_eq!(code(&eve, BYTES_MIN - 1).await, 200);
    all.iter().for_each(JoinHandle::abort);
    assert_eq!(code(&eve, BYTES_MIN).await, 200);
}

#[tokio::test]
async fn a_webhook_that_hangs_keeps_no_turn() {
    let eve = Accounts::new(SMALL_ACCOUNT).of("eve").expect("room");
    let hanging = || under_way(&eve, BYTES_MIN, wait_for(pending()));
    let _both = (hanging().await, hanging().await);
    assert_eq!(code(&eve, BYTES_MIN).await, 200);
}
