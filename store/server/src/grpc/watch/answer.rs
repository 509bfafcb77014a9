//! Answers on their way to a client: events as they were encoded once, counted until HTTP/2 takes them.
//!
//! Problem. An answer costs as much to hand over, to count and to send as a small event does to find, and one event may
//!          be for many watchers of a stream.
//! Idea.    What a turn has for many watchers is one parcel, with the events once for all who are told the same. The
//!          response's body makes each one's answer of it when the client takes more.
//!
//! Invariant
//!   O1  Of what a client doesn't read, at most [`BYTES_MAX`] wait in its stream, or one revision where that is more:
//!       twice, if some watchers of its range take all of it and others only its puts or its deletions; and a slice of what was before.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{BufMut as _, Bytes, BytesMut};
use http_body::Frame;
use prometheus_client::metrics::gauge::Gauge;
use prost::Message as _;
use store_core::wire::ResponseHeader;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tonic::Status;

use super::super::large::{Made, end};
use crate::metrics::Watching;

/// Events are given to a watcher in slices of about this many bytes.
pub(super) const SLICE_BYTES_MAX: usize = 64 << 10;
/// What waits for a client in one stream.
const BYTES_MAX: usize = 2 * SLICE_BYTES_MAX;
const PARCELS_MAX: usize = 64;
/// Answers that wait are handed to HTTP/2 together, until they have so many bytes.
const TOGETHER_BYTES: usize = 48 << 10;
/// What is as large is handed over from where it lies.
const LARGE_BYTES: usize = 16 << 10;
/// Before a message: that it isn't compressed, and its length.
const PREFIX_BYTES: usize = 5;
/// A watcher's number as a field, at most.
const WATCH_ID_BYTES_MAX: usize = 11;

/// Numbers of fields. Source: etcd `rpc.proto`.
const WATCH_ID: u32 = 2;
const EVENTS: u32 = 11;

/// etcd's `WatchResponse` with its events encoded: on the wire a message inside another one is bytes.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Answer {
    #[prost(message, optional, tag = "1")]
    pub(crate) header: Option<ResponseHeader>,
    #[prost(int64, tag = "2")]
    pub(crate) watch_id: i64,
    #[prost(bool, tag = "3")]
    pub(crate) created: bool,
    #[prost(bool, tag = "4")]
    pub(crate) canceled: bool,
    #[prost(int64, tag = "5")]
    pub(crate) compact_revision: i64,
    #[prost(string, tag = "6")]
    pub(crate) cancel_reason: String,
    #[prost(bool, tag = "7")]
    pub(crate) fragment: bool,
    #[prost(bytes = "bytes", repeated, tag = "11")]
    pub(crate) events: Vec<Bytes>,
}

/// The client has gone.
pub(super) struct Gone;

/// Something that is counted while it is.
pub(super) struct Counted(Gauge, i64);

impl Counted {
    pub(super) fn new(gauge: &Gauge, number: usize) -> Self {
        let number = i64::try_from(number).unwrap_or(i64::MAX);
        gauge.inc_by(number);
        Self(gauge.clone(), number)
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.dec_by(self.1);
    }
}

/// Room for a slice, before it is read: who waits for a client holds nothing.
pub(super) struct Room(OwnedSemaphorePermit);

impl Room {
    /// What isn't needed for so many bytes is free again.
    fn shrunk(mut self, bytes: usize) -> Option<OwnedSemaphorePermit> {
        self.0.split(bytes.min(SLICE_BYTES_MAX))
    }
}

/// Answers with nothing but a header and events, to many watchers.
#[derive(Default)]
pub(super) struct Parcel {
    /// An [`Answer`] of the header alone: messages one behind the other are one with the fields of all.
    header: Vec<u8>,
    /// Events as they stand in an answer, and who isn't told of them yet.
    bundles: VecDeque<(Bytes, VecDeque<i64>)>,
    /// Of memory.
    bytes: usize,
    /// Each counted for each who is told, and their bytes.
    events: usize,
    told_bytes: usize,
}

impl Parcel {
    pub(super) fn new(header: Option<ResponseHeader>) -> Self {
        Self { header: Answer { header, ..Answer::default() }.encode_to_vec(), ..Self::default() }
    }

    /// Bytes of its room that it hasn't taken (O1).
    pub(super) fn room(&self) -> usize {
        SLICE_BYTES_MAX.saturating_sub(self.bytes)
    }

    /// Tells each of some watchers of the same events, if there are any.
    pub(super) fn add<'a>(&mut self, watchers: Vec<i64>, events: impl Iterator<Item = &'a Bytes> + Clone) {
        let length = events.clone().map(|event| prost::encoding::bytes::encoded_len(EVENTS, event)).sum();
        if length == 0 || watchers.is_empty() {
            return;
        }
        let mut encoded = Vec::with_capacity(length);
        for event in events {
            prost::encoding::bytes::encode(EVENTS, event, &mut encoded);
            self.events += watchers.len();
        }
        self.bytes += length + size_of_val(&watchers[..]);
        self.told_bytes += length * watchers.len();
        self.bundles.push_back((encoded.into(), watchers.into()));
    }

    /// Writes answers until there are none or enough; of a large one only the beginning, and returns the rest.
    fn unpack(&mut self, out: &mut BytesMut) -> Option<Bytes> {
        while let Some((events, watchers)) = self.bundles.front_mut().filter(|_| out.len() < TOGETHER_BYTES) {
            let is_large = events.len() >= LARGE_BYTES;
            let beginning = PREFIX_BYTES + self.header.len() + WATCH_ID_BYTES_MAX;
            let each = beginning + events.len();
            out.reserve(if is_large {
                beginning
            } else {
                (each * watchers.len()).min(TOGETHER_BYTES + each - out.len())
            });
            while out.len() < TOGETHER_BYTES
                && let Some(watch_id) = watchers.pop_front()
            {
                let from = out.len();
                out.put_bytes(0, PREFIX_BYTES);
                out.put_slice(&self.header);
                if watch_id != 0 {
                    prost::encoding::int64::encode(WATCH_ID, &watch_id, out);
                }
                let length = out.len() - from - PREFIX_BYTES + events.len();
                out[from..from + PREFIX_BYTES].copy_from_slice(&prefix(length));
                if is_large {
                    return Some(events.clone());
                }
                out.put_slice(events);
            }
            if watchers.is_empty() {
                self.bundles.pop_front();
            }
        }
        None
    }
}

/// An answer as it is sent.
fn framed(answer: &Answer) -> Bytes {
    let length = answer.encoded_len();
    let mut out = BytesMut::with_capacity(PREFIX_BYTES + length);
    out.put_slice(&prefix(length));
    answer.encode_raw(&mut out);
    out.freeze()
}

/// What stands before a message of so many bytes.
fn prefix(length: usize) -> [u8; PREFIX_BYTES] {
    // A revision is far smaller than 4 GiB.
    let [a, b, c, d] = (length as u32).to_be_bytes();
    [0, a, b, c, d]
}

/// What a client is told next.
enum Load {
    Framed(Bytes),
    Parcel(Parcel),
    End(Status),
}

struct InFlight {
    load: Load,
    _held: Option<(Option<OwnedSemaphorePermit>, Counted, Counted)>,
}

/// A stream's way to its client.
pub(super) struct Outbox {
    sender: mpsc::Sender<InFlight>,
    room: Arc<Semaphore>,
    watching: Watching,
}

impl Outbox {
    /// The way, and the body that comes out at its end.
    pub(super) fn new(watching: &Watching) -> (Self, Made) {
        let (sender, receiver) = mpsc::channel(PARCELS_MAX);
        let outbox = Self { sender, room: Arc::new(Semaphore::new(BYTES_MAX)), watching: watching.clone() };
        (outbox, Made::new(Frames { receiver, next: None, large: None, is_ended: false }))
    }

    /// Room for a slice, if there is.
    pub(super) fn room_now(&self) -> Option<Room> {
        self.room.clone().try_acquire_many_owned(SLICE_BYTES_MAX as u32).ok().map(Room)
    }

    /// Waits until the client has taken enough for a slice more.
    pub(super) async fn room(&self) -> Result<Room, Gone> {
        tokio::select! {
            room = self.room.clone().acquire_many_owned(SLICE_BYTES_MAX as u32) => room.map(Room).map_err(|_| Gone),
            () = self.sender.closed() => Err(Gone),
        }
    }

    /// Waits until the client has gone.
    pub(super) async fn closed(&self) {
        self.sender.closed().await;
    }

    /// Sends events.
    pub(super) async fn send_events(&self, answer: &Answer, room: Room) -> Result<(), Gone> {
        let bytes = framed(answer);
        let room = room.shrunk(bytes.len());
        self.send_counted(bytes.len(), answer.events.len(), Load::Framed(bytes), room).await
    }

    /// Sends a parcel, unless it is empty.
    pub(super) async fn send_parcel(&self, parcel: Parcel, room: Room) -> Result<(), Gone> {
        if parcel.bundles.is_empty() {
            return Ok(());
        }
        // What takes long to send takes much room, however little memory it has: meanwhile events gather, to go in few answers.
        let room = room.shrunk(parcel.bytes.max(parcel.told_bytes));
        self.send_counted(parcel.bytes, parcel.events, Load::Parcel(parcel), room).await
    }

    async fn send_counted(
        &self,
        bytes: usize,
        events: usize,
        load: Load,
        room: Option<OwnedSemaphorePermit>,
    ) -> Result<(), Gone> {
        let Watching { pending_events, pending_bytes, .. } = &self.watching;
        let held = (room, Counted::new(pending_events, events), Counted::new(pending_bytes, bytes));
        self.sender.send(InFlight { load, _held: Some(held) }).await.map_err(|_| Gone)
    }

    /// Sends an answer without events, or the end.
    pub(super) async fn send(&self, answer: Result<Answer, Status>) -> Result<(), Gone> {
        let load = answer.map_or_else(Load::End, |answer| Load::Framed(framed(&answer)));
        self.sender.send(InFlight { load, _held: None }).await.map_err(|_| Gone)
    }
}

/// The body of a stream's response.
struct Frames {
    receiver: mpsc::Receiver<InFlight>,
    /// It was received, and isn't all handed over.
    next: Option<InFlight>,
    /// It comes right behind what was handed over last.
    large: Option<Bytes>,
    is_ended: bool,
}

impl Frames {
    /// Bytes that wait, small ones together; or the end.
    fn poll_bytes(&mut self, cx: &mut Context<'_>) -> Poll<Result<Bytes, Status>> {
        let mut out = BytesMut::new();
        while self.large.is_none() && out.len() < TOGETHER_BYTES {
            let mut next = match self.next.take().map_or_else(|| self.receiver.poll_recv(cx), |n| Poll::Ready(Some(n)))
            {
                Poll::Ready(Some(next)) => next,
                Poll::Ready(None) => InFlight { load: Load::End(Status::ok("")), _held: None },
                Poll::Pending => break,
            };
            match &mut next.load {
                Load::Framed(bytes) if bytes.len() >= LARGE_BYTES => self.large = Some(std::mem::take(bytes)),
                Load::Framed(bytes) => out.put_slice(bytes),
                Load::Parcel(parcel) => {
                    self.large = parcel.unpack(&mut out);
                    self.next = (!parcel.bundles.is_empty()).then_some(next);
                }
                Load::End(status) if out.is_empty() => return Poll::Ready(Err(status.clone())),
                Load::End(_) => {
                    self.next = Some(next);
                    break;
                }
            }
        }
        let bytes = if out.is_empty() { self.large.take() } else { Some(out.freeze()) };
        bytes.map_or(Poll::Pending, |bytes| Poll::Ready(Ok(bytes)))
    }
}

impl http_body::Body for Frames {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        if self.is_ended {
            return Poll::Ready(None);
        }
        let frame = match ready!(self.poll_bytes(cx)) {
            Ok(bytes) => Frame::data(bytes),
            Err(status) => {
                self.is_ended = true;
                end(&status)
            }
        };
        Poll::Ready(Some(Ok(frame)))
    }

    fn is_end_stream(&self) -> bool {
        self.is_ended
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use prometheus_client::registry::Registry;
    use store_core::wire::{Event, KeyValue, WatchResponse};

    use super::*;

    #[test]
    fn an_answer_is_a_watch_response_on_the_wire() {
        let header = Some(ResponseHeader { revision: 7, member_id: 1, ..ResponseHeader::default() });
        let kv = KeyValue { key: "k".into(), value: "v".into(), mod_revision: 7, ..KeyValue::default() };
        let events = vec![Event { kv: Some(kv.clone()), ..Event::default() }, Event { r#type: 1, ..Event::default() }];
        let encoded = events.iter().map(|event| event.encode_to_vec().into()).collect();
        let cancel_reason = "because".to_owned();
        let theirs = WatchResponse {
            header,
            watch_id: -1,
            created: true,
            canceled: true,
            compact_revision: 5,
            cancel_reason: cancel_reason.clone(),
            fragment: true,
            events,
        };
        let ours = Answer {
            header,
            watch_id: -1,
            created: true,
            canceled: true,
            compact_revision: 5,
            cancel_reason,
            fragment: true,
            events: encoded,
        };
        assert_eq!(ours.encode_to_vec(), theirs.encode_to_vec());
        assert_eq!(Answer::decode(&*theirs.encode_to_vec()), Ok(ours));
    }

    fn outbox() -> (Outbox, Made) {
        Outbox::new(&Watching::new(&mut Registry::default()))
    }

    /// The frames that a body has now.
    fn taken(body: &mut axum::body::Body) -> Vec<Bytes> {
        let next = || std::future::poll_fn(|cx| http_body::Body::poll_frame(Pin::new(&mut *body), cx)).now_or_never();
        std::iter::from_fn(next)
            .map(|frame| frame.expect("no end").expect("a frame").into_data().expect("data"))
            .collect()
    }

    #[tokio::test]
    async fn a_parcel_is_its_answers_one_behind_the_other() {
        let (outbox, body) = outbox();
        let header = Some(ResponseHeader { revision: 7, member_id: 1, ..ResponseHeader::default() });
        let (mut parcel, mut answers) = (Parcel::new(header), Vec::new());
        let bundles = [
            (0..1, vec![1]),
            (-2..0, vec![1, 0]),
            (1..3, vec![]),
            (3..900, vec![70, 90]),
            (900..903, vec![LARGE_BYTES]),
        ];
        for (watchers, lengths) in bundles {
            let events: Vec<Bytes> = lengths.into_iter().map(|length| vec![7; length].into()).collect();
            parcel.add(watchers.clone().collect(), events.iter());
            for watch_id in watchers.filter(|_| !events.is_empty()) {
                answers.extend(framed(&Answer { header, watch_id, events: events.clone(), ..Answer::default() }));
            }
        }
        assert!(outbox.send_parcel(parcel, outbox.room_now().expect("room")).await.is_ok());
        let frames = taken(&mut body.into_body().expect("nobody has taken it"));
        assert!(frames.concat() == answers);
        assert!(frames.iter().all(|frame| frame.len() <= TOGETHER_BYTES + LARGE_BYTES));
    }

    /// O1.
    #[tokio::test]
    async fn events_are_held_once_for_all_who_are_told_and_the_next_gather_meanwhile() {
        let (outbox, body) = outbox();
        let (event, mut parcels) = (Bytes::from(vec![0; 10_000]), 0);
        while let Some(room) = outbox.room_now() {
            let mut parcel = Parcel::new(None);
            parcel.add((0..1000).collect(), [&event].into_iter());
            assert!(outbox.send_parcel(parcel, room).await.is_ok());
            parcels += 1;
        }
        assert_eq!(parcels, 2, "one that is being sent, and the next");
        assert!(outbox.watching.pending_bytes.get() < 40_000, "of 18 KB each");
        let frames = taken(&mut body.into_body().expect("nobody has taken it"));
        assert!(frames.iter().map(Bytes::len).sum::<usize>() > parcels * 1000 * event.len());
        assert_eq!(outbox.room.available_permits(), BYTES_MAX);
    }

    #[tokio::test]
    async fn small_answers_leave_together_and_the_end_behind_them() {
        let (outbox, body) = outbox();
        let answers = [1, 2].map(|watch_id| Answer { watch_id, ..Answer::default() });
        for answer in answers.clone() {
            assert!(outbox.send(Ok(answer)).await.is_ok());
        }
        assert!(outbox.send(Err(Status::data_loss("a disk"))).await.is_ok());
        let mut body = body.into_body().expect("nobody has taken it");
        let mut next =
            || std::future::poll_fn(|cx| http_body::Body::poll_frame(Pin::new(&mut body), cx)).now_or_never();
        let frame = next().flatten().expect("bytes").expect("a frame");
        let both: Vec<u8> = answers.iter().flat_map(framed).collect();
        assert_eq!(frame.into_data().expect("data"), both);
        let frame = next().flatten().expect("the end").expect("a frame");
        assert_eq!(frame.into_trailers().expect("trailers")["grpc-status"], "15");
        assert!(next().expect("ready").is_none());
    }
}
