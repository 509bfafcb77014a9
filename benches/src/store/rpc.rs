//! Requests over HTTP/2: what a load spends on itself, the members lack.
//!
//! Problem. On cores that client and members share, a general client costs as much as a member: it hides what members
//!          differ in.
//! Idea.    A connection is one task. What its callers ask for in one turn of the scheduler leaves in one write; answers are
//!          looked through as they come, and nothing is decoded that nobody asks for.
//!
//! A caller asks its members by turns. One that can't be reached is left out until it can be. A request that was sent isn't
//! sent again, because it may have been carried out.

mod connection;
mod fields;
mod link;
pub(super) mod messages;
pub(super) mod page;
mod reply;
mod target;
#[cfg(test)]
mod tests;
pub(super) mod watching;

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::BufMut as _;
use prost::Message;
use store_http2::Field;
use tokio::sync::Mutex;

use link::Link;
use reply::Body;
use target::Target;
pub(super) use target::Trust;

/// Bytes before a message: whether it is compressed, and its length.
const HEAD: usize = 5;
/// An answer may be as large as this: a list at once.
const ANSWER_MAX: usize = 1 << 30;
/// A member that couldn't be reached is tried again after this.
const RETRY_AFTER: Duration = Duration::from_millis(100);

/// Why a request didn't succeed; the same reason in the same words.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Error {
    /// The member refused: the code's name, and what it said.
    Refused(&'static str, String),
    /// Nobody answered.
    Unavailable(String),
    /// The answer isn't what it must be.
    Wrong(&'static str),
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused(code, message) => write!(f, "{code}: {message}"),
            Self::Unavailable(why) => write!(f, "Unavailable: {why}"),
            Self::Wrong(what) => f.write_str(what),
        }
    }
}

impl std::error::Error for Error {}

/// What can be asked.
#[derive(Debug, Clone, Copy)]
pub(super) enum Rpc {
    /// Writes a key.
    Put,
    /// Reads keys.
    Range,
    /// Compares, then writes and reads.
    Txn,
    /// Takes keys away.
    DeleteRange,
    /// Watches keys.
    Watch,
}

impl Rpc {
    fn path(self) -> &'static [u8] {
        match self {
            Self::Put => b"/etcdserverpb.KV/Put",
            Self::Range => b"/etcdserverpb.KV/Range",
            Self::Txn => b"/etcdserverpb.KV/Txn",
            Self::DeleteRange => b"/etcdserverpb.KV/DeleteRange",
            Self::Watch => b"/etcdserverpb.Watch/Watch",
        }
    }
}

/// What looks through an answer while it comes.
pub(super) trait Answer {
    /// The next bytes, as many as there happen to be.
    ///
    /// # Errors
    /// If they can't belong to an answer.
    fn piece(&mut self, piece: &[u8]) -> Result<(), Error>;
}

impl Answer for Vec<u8> {
    fn piece(&mut self, piece: &[u8]) -> Result<(), Error> {
        self.extend_from_slice(piece);
        Ok(())
    }
}

/// A member, and the last attempt at a connection to it, with its time.
struct Member {
    target: Target,
    last: Mutex<Option<(Opened, Instant)>>,
}

type Opened = Result<Arc<Link>, Error>;

impl Member {
    fn new(target: Target) -> Self {
        Self { target, last: Mutex::default() }
    }

    /// The connection; of all who ask at once one opens it.
    async fn connected(&self) -> Opened {
        let mut last = self.last.lock().await;
        match &*last {
            Some((Ok(link), _)) if link.is_open() => return Ok(Arc::clone(link)),
            Some((Err(why), at)) if at.elapsed() < RETRY_AFTER => return Err(why.clone()),
            _ => {}
        }
        // It is seldom, and its future large.
        let opened = Box::pin(connection::open(&self.target)).await;
        *last = Some((opened.clone(), Instant::now()));
        opened
    }

    fn head(&self, rpc: Rpc) -> [Field<'_>; 6] {
        [
            (b":method", b"POST"),
            (b":scheme", if self.target.tls.is_some() { b"https" } else { b"http" }),
            (b":authority", self.target.authority.as_bytes()),
            (b":path", rpc.path()),
            (b"te", b"trailers"),
            (b"content-type", b"application/grpc"),
        ]
    }
}

/// A connection to a member, or to each of several.
#[derive(Clone)]
pub(super) struct Channel(Arc<[Member]>);

impl Channel {
    /// Opens nothing yet.
    ///
    /// # Errors
    /// If an endpoint is none, or asks for certificates that aren't there.
    pub(super) fn new(endpoints: &[String], trust: &Trust) -> anyhow::Result<Self> {
        let members = endpoints.iter().map(|endpoint| Ok(Member::new(Target::parse(endpoint, trust)?)));
        Ok(Self(members.collect::<anyhow::Result<_>>()?))
    }

    /// One who asks, beginning with the member whose turn it is at `turn`.
    pub(super) fn caller(&self, turn: usize) -> Caller {
        Caller {
            open: vec![None; self.0.len()],
            turn,
            members: Arc::clone(&self.0),
            whole: Vec::new(),
            spare: Default::default(),
        }
    }
}

/// One who asks one thing after the other.
pub(super) struct Caller {
    members: Arc<[Member]>,
    /// The connections that worked last.
    open: Vec<Option<Arc<Link>>>,
    turn: usize,
    /// The answer before; its memory serves for the next.
    whole: Vec<u8>,
    /// So does that of its pieces: one is filled while the other is looked through.
    spare: [Vec<u8>; 2],
}

impl Caller {
    /// Asks, and decodes the answer.
    pub(super) async fn ask<A: Message + Default>(&mut self, rpc: Rpc, request: &impl Message) -> Result<A, Error> {
        let mut whole = std::mem::take(&mut self.whole);
        whole.clear();
        self.look(rpc, request, &mut whole).await?;
        let answer = A::decode(whole.as_slice()).map_err(|_| Error::Wrong("an answer can't be decoded"));
        self.whole = whole;
        answer
    }

    /// Asks, and looks through the answer.
    pub(super) async fn look(
        &mut self,
        rpc: Rpc,
        request: &impl Message,
        answer: &mut impl Answer,
    ) -> Result<(), Error> {
        let bytes = framed(request)?;
        let (at, link) = self.ready().await?;
        let [piece, other] = &mut self.spare;
        let call = link.call(&self.members[at].head(rpc), bytes, Body::Message(std::mem::take(other))).await?;
        let mut message = Frame::default();
        loop {
            piece.clear();
            let came = call.until(|reply| {
                let Body::Message(bytes) = &mut reply.body else { unreachable!("it was opened so") };
                std::mem::swap(bytes, piece);
                if reply.end.is_some() {
                    *other = std::mem::take(bytes);
                }
                (!piece.is_empty() || reply.end.is_some()).then(|| reply.end.clone())
            });
            let end = came.await;
            message.take(piece, answer)?;
            if let Some(end) = end {
                return end.and_then(|()| message.end());
            }
        }
    }

    /// The connection whose turn it is, or the next that there is.
    async fn ready(&mut self) -> Result<(usize, Arc<Link>), Error> {
        let mut why = Error::Unavailable("no endpoints".to_owned());
        for _ in 0..self.members.len() {
            let at = self.turn % self.members.len();
            self.turn = at + 1;
            if let Some(link) = self.open[at].as_ref().filter(|link| link.is_open()) {
                return Ok((at, Arc::clone(link)));
            }
            match self.members[at].connected().await {
                Ok(link) => return Ok((at, Arc::clone(self.open[at].insert(link)))),
                Err(error) => why = error,
            }
        }
        Err(why)
    }
}

/// A request as it is sent.
fn framed(request: &impl Message) -> Result<Vec<u8>, Error> {
    let length = request.encoded_len();
    let mut bytes = Vec::with_capacity(HEAD + length);
    bytes.put_u8(0);
    bytes.put_u32(u32::try_from(length).map_err(|_| Error::Wrong("a request is too large"))?);
    request.encode_raw(&mut bytes);
    Ok(bytes)
}

/// How long the message behind a head is.
fn length([compressed, length @ ..]: [u8; HEAD]) -> Result<usize, Error> {
    let length = u32::from_be_bytes(length) as usize;
    if compressed != 0 || length > ANSWER_MAX {
        return Err(Error::Wrong("an answer is compressed, or too large"));
    }
    Ok(length)
}

/// Where in an answer's one message its pieces stand.
#[derive(Default)]
struct Frame {
    head: [u8; HEAD],
    /// Bytes of the head that came.
    came: usize,
    /// Bytes of the message that didn't.
    left: usize,
}

impl Frame {
    fn take(&mut self, mut piece: &[u8], answer: &mut impl Answer) -> Result<(), Error> {
        if self.came < HEAD {
            let (begin, rest) = piece.split_at(piece.len().min(HEAD - self.came));
            self.head[self.came..self.came + begin.len()].copy_from_slice(begin);
            self.came += begin.len();
            piece = rest;
            if self.came < HEAD {
                return Ok(());
            }
            self.left = length(self.head)?;
        }
        self.left = self.left.checked_sub(piece.len()).ok_or(Error::Wrong("a second answer"))?;
        answer.piece(piece)
    }

    fn end(&self) -> Result<(), Error> {
        if self.came == HEAD && self.left == 0 { Ok(()) } else { Err(Error::Wrong("an answer is cut off")) }
    }
}
