//! A stream of watchers: events are looked through where they lie, and nothing is kept but the beginnings of their values.

#[cfg(test)]
pub(in crate::store) mod tests;

use std::collections::VecDeque;

use super::fields::{Field, Next, Unreadable, Value, extent, next, whole};
use super::link::Call;
use super::messages::{Create, Watch};
use super::reply::Body;
use super::{Caller, Error, HEAD, Rpc, framed, length};
use crate::store::CONNECT_MAX;

const CREATED: u64 = 3;
const CANCELED: u64 = 4;
const CANCEL_REASON: u64 = 6;
const EVENTS: u64 = 11;
const EVENT_KV: u64 = 2;
const VALUE: u64 = 5;

/// What is kept of a value: the time at which it was sent.
const KEPT_BYTES: usize = 8;

/// What an answer says of itself.
#[derive(Debug, Default, PartialEq, Eq)]
pub(in crate::store) struct Said {
    /// A watcher is there.
    pub(in crate::store) created: bool,
    /// A watcher is no more, and why.
    pub(in crate::store) canceled: Option<String>,
}

/// A stream on which watchers are.
pub(in crate::store) struct Stream {
    call: Call,
    /// Taken from the connection, which reads on meanwhile.
    taken: VecDeque<Told>,
}

impl Caller {
    /// Opens a stream with its first watcher. Members that can't be reached don't shorten the time for the answer.
    pub(in crate::store) async fn watch(&mut self, first: Create) -> Result<Stream, Error> {
        let (at, link) = self.ready().await?;
        let mut head = self.members[at].head(Rpc::Watch).to_vec();
        if first.prev_kv {
            head.push((b"hasleader", b"true"));
        }
        let opening = async {
            // A store may answer nothing, not even headers, before it is asked for a watcher.
            let call = link.call(&head, framed(&Watch { create: Some(first) })?, Body::Watch(Box::default())).await?;
            let early = |end: Result<(), Error>| end.and(Err(Error::Wrong("a watch without an answer")));
            call.until(|reply| if reply.has_begun { Some(Ok(())) } else { reply.end.clone().map(early) }).await?;
            Ok(Stream { call, taken: VecDeque::new() })
        };
        let opened = tokio::time::timeout(CONNECT_MAX, opening).await;
        opened.map_err(|_| Error::Unavailable(format!("no answer to a watch within {CONNECT_MAX:?}")))?
    }
}

impl Stream {
    /// Asks for one more watcher. Of a stream that has ended, reading says why.
    pub(in crate::store) fn ask(&mut self, create: Create) -> Result<(), Error> {
        framed(&Watch { create: Some(create) }).map(|message| self.call.send(message))
    }

    /// From now on one event in so many is looked into; the others are only counted. Streams of different turns take different ones.
    pub(in crate::store) async fn sample(&mut self, every: u32, turn: u32) {
        let set = self.call.until(|reply| {
            let Body::Watch(heard) = &mut reply.body else { unreachable!("it was opened so") };
            (heard.every, heard.to_count) = (every, turn % every.max(1));
            Some(())
        });
        set.await;
    }

    /// Waits for the next events, and hands over the first bytes of each one's value (none, unless it was [looked into](Self::sample)),
    /// up to the next answer that says more than events, and that; `false` once the stream has ended. Nothing is lost if nobody waits
    /// any more.
    pub(in crate::store) async fn read(
        &mut self,
        mut event: impl FnMut(&[u8]),
        mut said: impl FnMut(Said),
    ) -> Result<bool, Error> {
        if self.taken.is_empty() {
            let goes_on = self.call.until(|reply| {
                let Body::Watch(heard) = &mut reply.body else { unreachable!("it was opened so") };
                if heard.untaken.is_empty() {
                    return reply.end.clone().map(|end| end.and_then(|()| heard.end()).map(|()| false));
                }
                std::mem::swap(&mut heard.untaken, &mut self.taken);
                Some(Ok(true))
            });
            if !goes_on.await? {
                return Ok(false);
            }
        }
        while let Some(told) = self.taken.pop_front() {
            match told {
                Told::Event(kept, length) => event(&kept[..length.into()]),
                Told::Counted(events) => (0..events).for_each(|_| event(&[])),
                Told::Said(fact) => {
                    said(*fact);
                    break;
                }
            }
        }
        Ok(true)
    }
}

/// One thing of a stream.
#[derive(Debug, PartialEq, Eq)]
enum Told {
    /// The beginning of a value, and its length.
    Event([u8; KEPT_BYTES], u8),
    /// So many events that weren't looked into.
    Counted(u32),
    Said(Box<Said>),
}

impl Told {
    fn event(value: &[u8]) -> Self {
        let short = || std::array::from_fn(|at| value.get(at).copied().unwrap_or_default());
        Self::Event(value.first_chunk().copied().unwrap_or_else(short), value.len().min(KEPT_BYTES) as u8)
    }
}

/// A stream's answers, field by field as their bytes come.
#[derive(Default)]
pub(super) struct Heard {
    /// Of whole messages: no client of gRPC sees an event earlier.
    untaken: VecDeque<Told>,
    /// The beginning of a field, or of a message's head, whose end didn't come yet, and how many bytes it lacks at least.
    begun: Vec<u8>,
    missing: usize,
    /// Of the message that is being read: its bytes from that field on, and what it has said.
    left: usize,
    events: VecDeque<Told>,
    counted: u32,
    said: Said,
    reason: String,
    /// One event in so many is looked into, and so many are only counted before the next.
    every: u32,
    to_count: u32,
    /// Bytes of those that are counted, and not passed yet.
    to_pass: usize,
}

impl Heard {
    pub(super) fn take(&mut self, mut piece: &[u8]) -> Result<(), Error> {
        let mut begun = std::mem::take(&mut self.begun);
        while !begun.is_empty() && !piece.is_empty() {
            let (more, rest) = piece.split_at(piece.len().min(self.missing));
            begun.extend_from_slice(more);
            piece = rest;
            if self.look(&begun)?.is_empty() {
                begun.clear();
            }
        }
        begun.extend_from_slice(self.look(piece)?);
        self.begun = begun;
        Ok(())
    }

    /// Whether nothing is missing.
    fn end(&self) -> Result<(), Error> {
        if self.begun.is_empty() && self.left == 0 { Ok(()) } else { Err(Error::Wrong("an answer is cut off")) }
    }

    /// Looks through all heads and fields that are whole, and returns the rest.
    fn look<'a>(&mut self, mut bytes: &'a [u8]) -> Result<&'a [u8], Error> {
        while !bytes.is_empty() {
            if self.left == 0 {
                let Some((head, rest)) = bytes.split_first_chunk() else {
                    self.missing = HEAD - bytes.len();
                    break;
                };
                (self.left, bytes) = (length(*head)?, rest);
                continue;
            }
            let message = &bytes[..bytes.len().min(self.left)];
            self.count(message);
            if self.to_pass > 0 {
                let passed = self.to_pass.min(message.len());
                (self.to_pass, self.left, bytes) = (self.to_pass - passed, self.left - passed, &bytes[passed..]);
                self.tell_if_whole();
                continue;
            }
            match next(message)? {
                Next::Missing(missing) if missing > self.left - message.len() => return Err(Unreadable.into()),
                Next::Missing(missing) => {
                    self.missing = missing;
                    break;
                }
                Next::Field(field, rest) => {
                    let taken = message.len() - rest.len();
                    (self.left, bytes) = (self.left - taken, &bytes[taken..]);
                    self.note(field)?;
                    self.tell_if_whole();
                }
            }
        }
        Ok(bytes)
    }

    /// Counts the events that come next and aren't to be looked into; the last one's end may be still to come.
    fn count(&mut self, message: &[u8]) {
        while self.to_count > 0
            && let Some(bytes) = message.get(self.to_pass..).and_then(|rest| extent(rest, EVENTS))
            && bytes <= self.left - self.to_pass
        {
            (self.to_pass, self.to_count, self.counted) = (self.to_pass + bytes, self.to_count - 1, self.counted + 1);
        }
    }

    fn note(&mut self, field: Field<'_>) -> Result<(), Unreadable> {
        match (field.tag, field.value) {
            (CREATED, Value::Number(created)) => self.said.created = created != 0,
            (CANCELED, Value::Number(canceled)) => self.said.canceled = (canceled != 0).then(String::new),
            (CANCEL_REASON, Value::Bytes(why)) => self.reason = String::from_utf8_lossy(why).into_owned(),
            (EVENTS, Value::Bytes(event)) => {
                self.to_count = self.every.saturating_sub(1);
                self.events.push_back(Told::event(value(event)?));
            }
            _ => {}
        }
        Ok(())
    }

    fn tell_if_whole(&mut self) {
        if self.left > 0 {
            return;
        }
        self.untaken.append(&mut self.events);
        if self.counted > 0 {
            self.untaken.push_back(Told::Counted(std::mem::take(&mut self.counted)));
        }
        if self.said != Said::default() {
            let (Said { created, canceled }, reason) =
                (std::mem::take(&mut self.said), std::mem::take(&mut self.reason));
            self.untaken.push_back(Told::Said(Box::new(Said { created, canceled: canceled.and(Some(reason)) })));
        }
    }
}

/// The value of an event's key; empty of a deletion.
fn value(event: &[u8]) -> Result<&[u8], Unreadable> {
    let (mut value, mut unread) = (&[][..], Ok(()));
    whole(event, |field| {
        if let (EVENT_KV, Value::Bytes(kv)) = (field.tag, field.value) {
            unread = whole(kv, |field| {
                if let (VALUE, Value::Bytes(bytes)) = (field.tag, field.value) {
                    value = bytes;
                }
            });
        }
    })?;
    unread.map(|()| value)
}
