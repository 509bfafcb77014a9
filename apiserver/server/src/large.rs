//! Work on much data: each user has a few turns for it, and it is done aside.
//!
//! Problem. A task keeps its thread until it waits. To decode, check and merge a megabyte of small fields takes a second, and its
//!          trees forty times the memory; seats let hundreds in. With sixty such patches under way others waited for seconds,
//!          and of five hundred lists the store answered none in time.
//! Idea.    A request says when it meets many bytes, or is about to read a page of who knows how many. It then waits for one of
//!          its user's turns, without its seat. From there on its thread leaves the runtime whenever it computes: the kernel
//!          shares the cores between it and the threads that serve everybody else. Small requests meet nothing of this,
//!          unless their user's have been found to compute for long ([`debt`]): then all of his are taken for large.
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
/// A request takes a turn for so many bytes, and half of its user's at most.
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
    /// L1: it asks once.
    has_asked: Cell<bool>,
    turn: Cell<Option<OwnedSemaphorePermit>>,
    /// The memory that it [`keeps`] while it waits for another server, and that which is counted since it gave up its turn.
    trees: Cell<usize>,
    held: Cell<Option<Held>>,
    /// It has met many bytes: what it computes from there on isn't held against its user's small requests.
    is_large: Cell<bool>,
}

/// Does a user's request with a body of so many `bytes`; it may [`meet`] more. Its seat is given back with the outcome. Who needs
/// none is exempt from fairness, and runs up no debt.
///
/// # Errors
/// As [`meet`], and the request's own.
pub(crate) async fn request<T>(
    account: &Account,
    seat: Option<Seat>,
    bytes: usize,
    work: impl Future<Output = Result<T, Status>>,
) -> Result<T, Status> {
    let debt = seat.as_ref().map(|_| account.debt());
    // A controller in debt would lose its lease behind its own requests.
    let is_urgent = seat.as_ref().is_some_and(Seat::is_urgent);
    let work = async {
        meet(bytes).await?;
        if !is_urgent && debt.is_some_and(|debt| debt.is_due(Instant::now())) {
            take_turn(0).await?;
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
        let has_asked = turn.is_some().into();
        let (seat, account, turn) = (seat.into(), account.clone(), turn.into());
        Self { seat, account, has_asked, turn, trees: 0.into(), held: None.into(), is_large: false.into() }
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
    take_turn(bytes).await?;
    if WORK.try_with(|state| state.is_large.replace(true)) == Ok(false) {
        // It is aside from the next time that it is polled.
        tokio::task::yield_now().await;
    }
    Ok(())
}

/// The request is about to read pages, whose size it will only know when they are here.
///
/// # Errors
/// As [`meet`].
pub(crate) async fn expect_pages() -> Result<(), Status> {
    take_turn(0).await
}

async fn take_turn(bytes: usize) -> Result<(), Status> {
    let asks = WORK.try_with(|state| (!state.has_asked.replace(true)).then(|| state.account.clone()));
    let Ok(Some(account)) = asks else { return Ok(()) };
    let turns = bytes / BYTES_A_TURN;
    let turn = match account.free_turns(turns) {
        Some(turn) => Some(turn),
        None => {
            WORK.with(|state| state.seat.borrow_mut().as_mut().map(Seat::vacate));
            let mut waiting = account.hold(0);
            waiting.grow(OPEN_BYTES + bytes)?;
            let turn = timeout(seats::WAIT_MAX, account.turns(turns)).await.map_err(|_| seats::too_many())?;
            drop(waiting);
            // Those before it may have been answered and not read.
            account.check()?;
            turn
        }
    };
    WORK.with(|state| state.turn.set(turn));
    Ok(())
}

/// The request may be about to [`wait_for`] another server, with trees of so many bytes. A small one isn't asked for them.
pub(crate) fn keeps(trees: impl FnOnce() -> usize) {
    let _ = WORK.try_with(|state| {
        if state.has_asked.get() {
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
