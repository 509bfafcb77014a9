//! Memory that clients hold: each user may keep so many bytes of this server's waiting for him.
//!
//! Problem. Seats bound the work that is done at once, not what waits for a client: bodies that he sends slowly, answers that
//!          he doesn't read, watches that he leaves open. Over many connections or streams he would fill the memory.
//! Idea.    All three are counted for their user while they are here. Whoever holds too much is refused until he has let go
//!          of some; well before that his answers go on only as they are read. Others don't notice.
//!
//! His account also has what else is bounded for each user: his turns and his debt ([`crate::large`]), and the answers that he
//! may expect of the store.

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};

use api::status::Status;
use bytes::Bytes;
use futures::task::AtomicWaker;
use http::Response;
use http_body::{Frame, SizeHint};
use http_body_util::BodyExt as _;
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

use crate::http::{Body, BoxError};
use crate::large::Debt;

/// What an answer that goes on is counted as, such as a watch: its task and its stream.
pub(crate) const OPEN_BYTES: usize = 8 << 10;
/// What a connection keeps for a piece of an answer beside its bytes.
const PIECE_BYTES: usize = 256;
/// Users remembered though they hold nothing, unless more than half as many held something at the last sweep.
const USERS_KEPT_MAX: usize = 1024;
/// A user has a turn for [large work](crate::large) for so much that he may hold, and two at least.
const BYTES_A_TURN: usize = 32 << 20;
/// What is expected of an answer that is on its way from the store.
const EXPECTED_BYTES: usize = 2 << 20;
/// From one part in so many of his bound on, a user's answers go on only as he reads them: watchers who lag shouldn't get him refused.
const PACED_FROM: usize = 4;
/// Up to one part in so many, work is done for him before he needs it.
const SPARE_UP_TO: usize = 8;

/// What one user holds, and may hold. Answers that were being made when that was reached come on top. Clones share it.
#[derive(Debug, Clone)]
pub(crate) struct Account(Arc<Balance>);

#[derive(Debug)]
struct Balance {
    bytes: AtomicUsize,
    bytes_max: usize,
    turns: Arc<Semaphore>,
    /// Who begins waits here, and only the first of them for turns: so who [needs more](Account::turns_ahead) isn't behind all.
    door: tokio::sync::Mutex<()>,
    expected: Semaphore,
    debt: Debt,
}

/// Who holds how much.
pub(crate) struct Accounts {
    users: Mutex<Users>,
    bytes_max: usize,
}

#[derive(Default)]
struct Users {
    accounts: HashMap<String, Account>,
    /// How many the last sweep left. The next waits for as many new ones, who so pay for two looks each.
    busy: usize,
}

/// Bytes that are counted until this is dropped.
pub(crate) struct Held {
    account: Account,
    bytes: usize,
}

impl Accounts {
    /// Each user may hold `bytes_max`.
    pub(crate) fn new(bytes_max: usize) -> Self {
        Self { users: Mutex::default(), bytes_max }
    }

    /// The user's account.
    ///
    /// # Errors
    /// 429 if he holds too much.
    pub(crate) fn of(&self, user: &str) -> Result<Account, Status> {
        let mut users = self.users.lock();
        if let Some(account) = users.accounts.get(user) {
            return account.check().map(|()| account.clone());
        }
        if users.accounts.len() >= USERS_KEPT_MAX.max(2 * users.busy) {
            users.accounts.retain(|_, account| Arc::strong_count(&account.0) > 1);
            users.busy = users.accounts.len();
        }
        let account = Account(Arc::new(Balance {
            bytes: 0.into(),
            bytes_max: self.bytes_max,
            turns: Arc::new(Semaphore::new(turns_of(self.bytes_max))),
            door: Default::default(),
            expected: Semaphore::new(self.bytes_max.div_ceil(EXPECTED_BYTES)),
            debt: Debt::default(),
        }));
        users.accounts.insert(user.to_owned(), account.clone());
        Ok(account)
    }
}

/// The 429 for who holds too much.
pub(crate) fn too_much() -> Status {
    let why = "this user has too many unread answers, unfinished requests or open watches; finish or close some";
    Status::too_many_requests(why, 1)
}

fn turns_of(bytes_max: usize) -> usize {
    (bytes_max / BYTES_A_TURN).max(2)
}

impl Account {
    fn bytes(&self) -> usize {
        self.0.bytes.load(Ordering::Relaxed)
    }

    /// # Errors
    /// 429 if it holds too much.
    pub(crate) fn check(&self) -> Result<(), Status> {
        if self.bytes() < self.0.bytes_max { Ok(()) } else { Err(too_much()) }
    }

    /// Whether he holds so little that more may wait for him, just to be quick.
    pub(crate) fn has_room_to_spare(&self) -> bool {
        self.bytes() < self.0.bytes_max / SPARE_UP_TO
    }

    pub(crate) fn hold(&self, bytes: usize) -> Held {
        self.0.bytes.fetch_add(bytes, Ordering::Relaxed);
        Held { account: self.clone(), bytes }
    }

    /// The same if there are none, or half of his bound is left then: his other requests aren't to be refused for these.
    pub(crate) fn hold_in_half(&self, bytes: usize) -> Option<Held> {
        let held = self.hold(bytes);
        (bytes == 0 || self.bytes() <= self.0.bytes_max / 2).then_some(held)
    }

    /// Waits until he may expect another answer of the store's, which can only be counted when it has come. Never `None`.
    pub(crate) async fn expect(&self) -> Option<SemaphorePermit<'_>> {
        self.0.expected.acquire().await.ok()
    }

    pub(crate) fn debt(&self) -> &Debt {
        &self.0.debt
    }

    /// The [`share`](Self::share) of so many turns, if they are free and nobody waits for them.
    pub(crate) fn free_turns(&self, count: usize) -> Option<OwnedSemaphorePermit> {
        self.0.turns.clone().try_acquire_many_owned(u32::try_from(self.share(count)).ok()?).ok()
    }

    /// The same once they are free. Never `None`: nobody closes the semaphore.
    pub(crate) async fn turns(&self, count: usize) -> Option<OwnedSemaphorePermit> {
        let _first = self.0.door.lock().await;
        self.turns_ahead(count).await
    }

    /// The same for who has given back fewer. He waits with his trees, so not many may begin and come to do the same.
    pub(crate) async fn turns_ahead(&self, count: usize) -> Option<OwnedSemaphorePermit> {
        self.0.turns.clone().acquire_many_owned(u32::try_from(self.share(count)).ok()?).await.ok()
    }

    /// What is given to who asks for so many turns: one at least, and three quarters of all at most. With half, two of the largest
    /// requests would run at once, whatever they take.
    pub(crate) fn share(&self, turns: usize) -> usize {
        turns.clamp(1, self.all_turns() * 3 / 4)
    }

    pub(crate) fn all_turns(&self) -> usize {
        turns_of(self.0.bytes_max)
    }
}

impl Held {
    /// Counts more.
    ///
    /// # Errors
    /// 429 if that is too much.
    pub(crate) fn grow(&mut self, bytes: usize) -> Result<(), Status> {
        self.bytes += bytes;
        self.account.0.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.account.check()
    }

    /// Counts more of an answer that can't be sent in parts. It may be larger than the bound if it is the only such one.
    ///
    /// # Errors
    /// 429 if the user holds too much, and much of it elsewhere.
    pub(crate) fn grow_alone(&mut self, bytes: usize) -> Result<(), Status> {
        let grown = self.grow(bytes);
        if self.account.bytes() < self.bytes + self.account.0.bytes_max / 2 { Ok(()) } else { grown }
    }

    /// Counts so much from now on, whether there is room or not.
    pub(crate) fn set(&mut self, bytes: usize) {
        *self = self.account.hold(bytes);
    }

    /// Makes it last for as long as anybody has a part of `bytes`.
    pub(crate) fn along_with(self, bytes: Bytes) -> Bytes {
        Bytes::from_owner(Lying { bytes, _held: self })
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        self.account.0.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

struct Lying {
    bytes: Bytes,
    _held: Held,
}

impl AsRef<[u8]> for Lying {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// The answer, counted. A client within the process, who `is_near`, keeps the pieces that he has read, and isn't waited for.
pub(crate) fn counted(response: Response<Body>, account: &Account, is_near: bool) -> Response<Body> {
    let unread = Unread { open: account.hold(OPEN_BYTES), pieces: 0.into(), sender: AtomicWaker::new() };
    response.map(|body| Counted { body, unread: Arc::new(unread), is_near }.boxed_unsync())
}

struct Counted {
    body: Body,
    unread: Arc<Unread>,
    is_near: bool,
}

/// An answer's pieces that the connection has taken and not sent. It would take 400 KiB of them, for each of thousands of streams.
struct Unread {
    open: Held,
    pieces: AtomicUsize,
    sender: AtomicWaker,
}

struct Piece {
    bytes: Bytes,
    of: Arc<Unread>,
}

impl Unread {
    /// While its user holds much, no piece follows before those that lie here are gone.
    fn must_wait(&self, context: &Context<'_>) -> bool {
        let account = &self.open.account;
        if account.bytes() < account.0.bytes_max / PACED_FROM {
            return false;
        }
        self.sender.register(context.waker());
        self.pieces.load(Ordering::Acquire) > 0
    }

    fn add(self: &Arc<Self>, bytes: Bytes) -> Bytes {
        self.pieces.fetch_add(1, Ordering::Relaxed);
        self.open.account.0.bytes.fetch_add(PIECE_BYTES + bytes.len(), Ordering::Relaxed);
        Bytes::from_owner(Piece { bytes, of: self.clone() })
    }
}

impl AsRef<[u8]> for Piece {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Piece {
    fn drop(&mut self) {
        self.of.open.account.0.bytes.fetch_sub(PIECE_BYTES + self.bytes.len(), Ordering::Relaxed);
        if self.of.pieces.fetch_sub(1, Ordering::Release) == 1 {
            self.of.sender.wake();
        }
    }
}

impl http_body::Body for Counted {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        if !self.is_near && self.unread.must_wait(context) {
            return Poll::Pending;
        }
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        Poll::Ready(frame.map(|frame| frame.map(|frame| frame.map_data(|bytes| self.unread.add(bytes)))))
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use http_body_util::StreamBody;

    use super::*;
    use crate::http::full;

    async fn hand_over(accounts: &Accounts, user: &str, size: usize) -> Result<Bytes, u16> {
        let account = accounts.of(user).map_err(|status| status.code())?;
        let mut body = counted(Response::new(full(vec![0; size])), &account, false).into_body();
        let frame = body.frame().await.expect("a frame").expect("no error");
        Ok(frame.into_data().expect("data"))
    }

    #[tokio::test]
    async fn whoever_does_not_read_is_refused_until_he_does() {
        let (accounts, half) = (Accounts::new(2 << 20), 1 << 20);
        let first = hand_over(&accounts, "slow", half).await.expect("room");
        let second = hand_over(&accounts, "slow", half).await.expect("room");
        assert_eq!(hand_over(&accounts, "slow", 1).await, Err(429));
        assert!(hand_over(&accounts, "other", 1).await.is_ok(), "others don't notice");
        // A connection keeps a part as long as it must.
        let rest = first.slice(half - 1..);
        drop(first);
        assert_eq!(hand_over(&accounts, "slow", 1).await, Err(429));
        drop(rest);
        assert!(hand_over(&accounts, "slow", 1).await.is_ok());
        drop(second);
    }

    #[tokio::test]
    async fn small_pieces_count_too_and_stop_following_unread_ones_before_he_is_refused() {
        let account = Accounts::new(256 << 10).of("slow").expect("room");
        let endless = || {
            let pieces = futures::stream::repeat_with(|| Ok(Frame::data(Bytes::from(vec![0; 1000]))));
            counted(Response::new(StreamBody::new(pieces).boxed_unsync()), &account, false).into_body()
        };
        let (mut stuck, mut read) = (endless(), endless());
        let unread: Vec<_> = std::iter::from_fn(|| stuck.frame().now_or_never()).take(100).collect();
        assert!((30..64).contains(&unread.len()) && account.check().is_ok(), "{}", unread.len());
        assert!((0..100).all(|_| read.frame().now_or_never().is_some()), "what he reads goes on");
        let (next, ()) = tokio::join!(stuck.frame(), async { drop(unread) });
        assert!(next.is_some());
    }

    #[tokio::test]
    async fn users_with_nothing_lying_are_forgotten() {
        let accounts = Accounts::new(1);
        for user in 0..3 * USERS_KEPT_MAX {
            accounts.of(&user.to_string()).expect("room");
        }
        assert!(accounts.users.lock().accounts.len() <= USERS_KEPT_MAX);
    }

    #[test]
    fn many_busy_users_are_not_gone_through_for_each_new_one() {
        let accounts = Accounts::new(1);
        let come = |user: usize| accounts.of(&user.to_string()).expect("room");
        let _busy: Vec<_> = (0..USERS_KEPT_MAX).map(come).collect();
        for idle in 0..3 * USERS_KEPT_MAX {
            come(USERS_KEPT_MAX + idle);
            assert_eq!(accounts.users.lock().accounts.len(), USERS_KEPT_MAX + idle % USERS_KEPT_MAX + 1);
        }
    }
}
