//! Work on much data: each user has a few turns for it, and it is done aside.
//!
//! Problem. A task keeps its thread until it waits. To decode, check and merge a megabyte of small fields takes a second, and its
//!          trees forty times the memory; seats let hundreds in. With sixty such patches under way others waited for seconds,
//!          and of five hundred lists the store answered none in time.
//! Idea.    A request says when it meets many bytes, or is about to read a page of who knows how many. It then waits for one of
//!          its user's turns, without its seat. From there on its thread leaves the runtime whenever it computes: the kernel
//!          shares the cores between it and the threads that serve everybody else. Small requests meet nothing of this,
//!          unless their user's have been found to compute for long ([`debt`]): then all of his are taken for large.
//!          Who makes trees takes as many turns as these [weigh](weight).
//!
//! Invariants
//!   L1  No request waits for a turn while it has one, so none waits for ever.
//!   L2  Who waits for a turn has no seat; who has a turn waits for no client, and for another server no longer than a second,
//!       unless its user has no room for the trees that it would keep without one.

mod debt;

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::pin;
use std::time::{Duration, Instant};

use api::status::Status;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

pub(crate) use self::debt::Debt;
use crate::held::{Account, Held, OPEN_BYTES};
use crate::seats::{self, Seat};

/// Less than this takes some milliseconds at the worst.
pub(crate) const BYTES_MIN: usize = 32 << 10;
/// A request takes a turn for so many bytes, or so much [`weight`].
const BYTES_A_TURN: usize = 256 << 10;
/// A turn is given up after so long a wait for a webhook or an aggregated server: that may be down, or need a turn of the same user's.
const PATIENCE: Duration = Duration::from_secs(1);

tokio::task_local! {
    static WORK: Work;
}

/// How things stand with a request.
struct Work {
    seat: RefCell<Option<Seat>>,
    account: Account,
    asked: Cell<Asked>,
    turn: Cell<Option<OwnedSemaphorePermit>>,
    /// The memory that it [`keeps`] while it waits for another server, and that which is counted since it gave up its turn.
    trees: Cell<usize>,
    held: Cell<Option<Held>>,
    /// It has met many bytes: what it computes from there on isn't held against its user's small requests.
    is_large: Cell<bool>,
}

/// Whether a request has asked for turns (L1).
#[derive(Clone, Copy, PartialEq, Eq)]
enum Asked {
    No,
    /// It has them, waits for them, or has given them up for good.
    Yes,
    /// It has given them back, to ask for more.
    ForTooFew,
}

/// A 32nd of the memory that a text's tree may take, but no less than its bytes: `{"a":…}` makes 700 of six, and `[…]` 128 of two. A
/// write has some four trees, so a turn stands for 32 MiB.
pub(crate) fn weight(text: &[u8]) -> usize {
    if text.len() < BYTES_MIN {
        return text.len();
    }
    if !matches!(text, [b'{' | b'[', ..]) {
        // Protobuf and YAML would have to be read to tell.
        return 4 * text.len();
    }
    let opened = |(&first, &next)| 16 * usize::from((first == b'{') & (next != b'}')) + 2 * usize::from(first == b'[');
    text.len() + text.iter().zip(&text[1..]).map(opened).sum::<usize>()
}

/// Does a user's request, which may [`meet`] more than its `body`. Its seat is given back with the outcome. Who needs none is exempt
/// from fairness, and runs up no debt.
///
/// # Errors
/// As [`meet`], and the request's own.
pub(crate) async fn request<T>(
    account: &Account,
    seat: Option<Seat>,
    body: &[u8],
    work: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let debt = seat.as_ref().map(|_| account.debt());
    // A controller in debt would lose its lease behind its own requests.
    let is_urgent = seat.as_ref().is_some_and(Seat::is_urgent);
    let work = async {
        meet_tree(body).await?;
        if !is_urgent && debt.is_some_and(|debt| debt.is_due(Instant::now())) {
            take_turns(0, 0).await?;
        }
        work.await
    };
    run(Work::new(account, seat, None), debt, work).await
}

/// Does a part of an answer that is under way. It waits for its turn as long as that takes: it can't be refused any more.
pub(crate) async fn part<T>(account: &Account, work: impl Future<Output = T>) -> T {
    let turn = account.turns(1).await;
    run(Work::new(account, None, turn), None, work).await
}

/// The same of a part that only computes, on so many bytes.
pub(crate) async fn compute<T>(account: &Account, bytes: usize, work: impl FnOnce() -> T) -> T {
    if bytes < BYTES_MIN {
        return work();
    }
    let _turn = account.turns(1).await;
    aside(work)
}

/// Whether a user's small work is to be done as a [`part`].
pub(crate) fn is_in_debt(account: &Account) -> bool {
    account.debt().is_due(Instant::now())
}

/// Does a small part of an answer that is under way, and holds it against its user if it computes for long.
pub(crate) async fn small_part<T>(account: &Account, work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    poll_fn(|context| account.debt().measure(Instant::now(), || work.as_mut().poll(context))).await
}

async fn run<T>(state: Work, debt: Option<&Debt>, work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    let polled = poll_fn(|context| {
        let mut poll = || work.as_mut().poll(context);
        if WORK.with(|state| state.is_large.get()) {
            return aside(poll);
        }
        let Some(debt) = debt else { return poll() };
        let now = Instant::now();
        if debt.is_due(now) { aside(|| debt.measure(Instant::now(), poll)) } else { debt.measure(now, poll) }
    });
    WORK.scope(state, polled).await
}

/// Another thread serves this one's tasks meanwhile, if the runtime has others.
fn aside<T>(work: impl FnOnce() -> T) -> T {
    match Handle::current().runtime_flavor() {
        RuntimeFlavor::MultiThread => tokio::task::block_in_place(work),
        _ => work(),
    }
}

impl Work {
    fn new(account: &Account, seat: Option<Seat>, turn: Option<OwnedSemaphorePermit>) -> Self {
        let asked = if turn.is_some() { Asked::Yes } else { Asked::No }.into();
        let (seat, account, turn) = (seat.into(), account.clone(), turn.into());
        Self { seat, account, asked, turn, trees: 0.into(), held: None.into(), is_large: false.into() }
    }

    /// Makes the turns that it has so many. If those aren't free it has none, and will ask anew (L1).
    fn widen(&self, turns: usize) {
        let Some(mut own) = self.turn.take() else { return };
        if let lacking @ 1.. = self.account.share(turns).saturating_sub(own.num_permits()) {
            let Some(more) = self.account.free_turns(lacking) else { return self.asked.set(Asked::ForTooFew) };
            own.merge(more);
        }
        self.turn.set(Some(own));
    }

    /// Turns bound the trees of a user's requests. Without one they are counted for him.
    fn give_up_turn(&self) {
        let Some(turn) = self.turn.take() else { return };
        match self.account.hold_in_half(self.trees.get()) {
            Some(held) => self.held.set(Some(held)),
            None => self.turn.set(Some(turn)),
        }
    }
}

/// The request is about to work on so many bytes. What the server does by itself has no turns, and goes on at once.
///
/// # Errors
/// 429 if its turn doesn't come in time, or its user holds too much by then.
pub(crate) async fn meet(bytes: usize) -> Result<(), Status> {
    if bytes < BYTES_MIN {
        return Ok(());
    }
    // Bytes that don't become trees take little more than themselves.
    let most = WORK.try_with(|state| state.account.all_turns() / 2).unwrap_or(0);
    take_turns(most.min(bytes / BYTES_A_TURN), bytes).await?;
    go_aside().await;
    Ok(())
}

/// The request is about to make a tree of a text, and takes the turns for that though it has fewer already.
///
/// # Errors
/// As [`meet`].
pub(crate) async fn meet_tree(text: &[u8]) -> Result<(), Status> {
    if text.len() < BYTES_MIN {
        return Ok(());
    }
    let turns = weight(text) / BYTES_A_TURN;
    let _ = WORK.try_with(|state| state.widen(turns));
    take_turns(turns, text.len()).await?;
    go_aside().await;
    Ok(())
}

async fn go_aside() {
    if WORK.try_with(|state| state.is_large.replace(true)) == Ok(false) {
        // It is aside from the next time that it is polled.
        tokio::task::yield_now().await;
    }
}

/// The request is about to read pages, whose size it will only know when they are here.
///
/// # Errors
/// As [`meet`].
pub(crate) async fn expect_pages() -> Result<(), Status> {
    take_turns(0, 0).await
}

/// So many `bytes` are counted for its user while it waits.
async fn take_turns(turns: usize, bytes: usize) -> Result<(), Status> {
    let asks = WORK.try_with(|state| {
        let asked = state.asked.replace(Asked::Yes);
        (asked != Asked::Yes).then(|| (state.account.clone(), asked))
    });
    let Ok(Some((account, asked))) = asks else { return Ok(()) };
    let turn = match account.free_turns(turns) {
        Some(turn) => Some(turn),
        // Who goes on after a refusal, as a write does whose guess was wrong, mustn't do so without a turn.
        None => {
            queue(&account, asked, turns, bytes).await.inspect_err(|_| WORK.with(|state| state.asked.set(asked)))?
        }
    };
    WORK.with(|state| state.turn.set(turn));
    Ok(())
}

async fn queue(
    account: &Account,
    asked: Asked,
    turns: usize,
    bytes: usize,
) -> Result<Option<OwnedSemaphorePermit>, Status> {
    WORK.with(|state| state.seat.borrow_mut().as_mut().map(Seat::vacate));
    let mut waiting = account.hold(0);
    waiting.grow(OPEN_BYTES + bytes)?;
    let turn =
        async { if asked == Asked::ForTooFew { account.turns_ahead(turns).await } else { account.turns(turns).await } };
    let turn = timeout(seats::WAIT_MAX, turn).await.map_err(|_| seats::too_many())?;
    drop(waiting);
    // Those before it may have been answered and not read.
    account.check()?;
    Ok(turn)
}

/// The request may be about to [`wait_for`] another server, with trees of so many bytes. A small one isn't asked for them.
pub(crate) fn keeps(trees: impl FnOnce() -> usize) {
    let _ = WORK.try_with(|state| {
        if state.asked.get() == Asked::Yes {
            state.trees.set(state.trees.get().max(trees()));
        }
    });
}

/// Waits for another server (L2).
pub(crate) async fn wait_for<T>(answer: impl Future<Output = T>) -> T {
    let mut answer = pin!(answer);
    if let Ok(answer) = timeout(PATIENCE, answer.as_mut()).await {
        return answer;
    }
    // The server's own requests have none.
    let _ = WORK.try_with(Work::give_up_turn);
    answer.await
}

#[cfg(test)]
mod tests;
