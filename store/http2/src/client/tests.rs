//! A client and a server, with nothing between them.

use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

use bytes::Bytes;
use proptest::collection::vec;
use proptest::prelude::*;

use super::*;
use crate::{Connection, Gone, Settings};

const HEAD: [Field<'static>; 3] = [(b":method", b"POST"), (b":scheme", b"http"), (b":path", b"/echo")];
const OK: [Field<'static>; 1] = [(b":status", b"200")];

/// What came on a stream: its fields' values and its data, one behind the other, and the last thing.
type Came = (Vec<u8>, Option<Event<'static>>);

struct Pair {
    client: Client,
    server: Connection,
    /// Bytes that the client receives at once.
    cut: usize,
    came: BTreeMap<StreamId, Came>,
}

fn bytes(mut out: Output) -> Bytes {
    out.copy_to_bytes(out.remaining())
}

impl Pair {
    fn new(streams_max: u32, cut: usize) -> Self {
        let server = Connection::new(Settings { streams_max, ping_every: Duration::ZERO });
        let mut pair = Self { client: Client::default(), server, cut, came: BTreeMap::new() };
        assert_eq!(pair.client.open(HEAD), None, "the server hasn't said how many it takes");
        pair.talk();
        pair
    }

    fn talk(&mut self) {
        while self.client.output_bytes() > 0 || self.server.has_output() {
            self.server.receive(Instant::now(), &bytes(self.client.transmit())).expect("the client keeps the rules");
            let out = self.server.transmit();
            self.hear(out);
        }
    }

    fn hear(&mut self, out: Output) {
        let mut tell = |id, event: Event<'_>| {
            let (bytes, last) = self.came.entry(id).or_default();
            assert_eq!(*last, None, "{event:?} follows");
            match event {
                Event::Field((_, more)) | Event::Data(more) => bytes.extend_from_slice(more),
                Event::End => *last = Some(Event::End),
                Event::Reset(code) => *last = Some(Event::Reset(code)),
            }
        };
        bytes(out).chunks(self.cut).for_each(|piece| self.client.receive(piece, &mut tell).expect("frames"));
    }

    fn open(&mut self) -> StreamId {
        self.client.open(HEAD).expect("room")
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn requests_larger_than_all_windows_come_back_whole(
        lengths in vec(prop_oneof![2..40_000usize, 1_000_000..2_500_000usize], 1..12),
        cut in prop_oneof![5..20usize, 16_000..70_000usize],
    ) {
        let (mut pair, mut expected) = (Pair::new(100, cut), BTreeMap::new());
        // More than a frame.
        let trailer = vec![b't'; 40_000];
        for length in lengths {
            let (id, body) = (pair.open(), (0..length).map(|at| (at % 251) as u8).collect::<Vec<_>>());
            pair.client.send(id, body[..length / 2].to_vec(), false);
            pair.client.send(id, body[length / 2..].to_vec(), true);
            expected.insert(id, ([b"200", &body[..], &trailer].concat(), Some(Event::End)));
        }
        pair.talk();
        expected.keys().for_each(|id| pair.server.send_headers(*id, OK, false));
        for &id in expected.keys().cycle().take(30 * expected.len()) {
            let Poll::Ready(Ok(piece)) = pair.server.poll_read(id, Waker::noop()) else { continue };
            pair.server.send_data(id, piece.bytes);
            pair.talk();
            if piece.is_last {
                pair.server.send_headers(id, [(&b"trailer"[..], &trailer[..])], true);
            }
        }
        pair.talk();
        prop_assert!(pair.came == expected);
        prop_assert!(pair.client.streams.is_empty() && pair.client.blocked.is_empty());
    }
}

proptest! {
    #[test]
    fn whatever_a_server_sends_is_the_same_however_it_is_cut(
        frames in vec((0..11u8, 0..64u8, 0..4u32, vec(prop_oneof![0..5u8, any::<u8>()], 0..9)), 1..6),
    ) {
        let heard = |cut| {
            let (mut pair, mut out, mut events) = (Pair::new(1, cut), Output::default(), Vec::new());
            pair.open();
            for (kind, flags, id, payload) in &frames {
                out.frame(*kind, *flags, StreamId(*id), payload);
            }
            let mut tell = |id, event: Event<'_>| events.push(format!("{id:?} {event:?}"));
            let received = bytes(out).chunks(cut).try_for_each(|piece| pair.client.receive(piece, &mut tell));
            (events, received, bytes(pair.client.transmit()))
        };
        prop_assert_eq!(heard(1), heard(usize::MAX));
    }
}

#[test]
fn an_answer_may_be_longer_than_the_widest_window() {
    let mut pair = Pair::new(1, usize::MAX);
    let (id, piece, mut came) = (pair.open(), Bytes::from(vec![0; 1 << 17]), 0u64);
    pair.talk();
    for _ in 0..17_000 {
        pair.server.send_data(id, piece.clone());
        let mut count = |_, event: Event<'_>| came += if let Event::Data(data) = event { data.len() as u64 } else { 0 };
        pair.client.receive(&bytes(pair.server.transmit()), &mut count).expect("frames");
        pair.talk();
    }
    assert_eq!(came, 17_000 << 17);
}

#[test]
fn a_request_that_is_given_up_makes_room_and_its_answer_is_passed_over() {
    let mut pair = Pair::new(1, 1);
    let first = pair.open();
    assert_eq!(pair.client.open(HEAD), None);
    pair.talk();
    // The next answer has this by its number alone.
    let usual = [(&b"content-type"[..], &b"application/grpc"[..])];
    pair.server.send_headers(first, usual, false);
    pair.client.cancel(first);
    let second = pair.open();
    pair.talk();
    assert_eq!(pair.server.poll_gone(first, Waker::noop()), Poll::Ready(Gone));
    pair.server.send_headers(second, usual, true);
    pair.talk();
    assert_eq!(pair.came, [(second, (b"application/grpc".to_vec(), Some(Event::End)))].into());
}

#[test]
fn who_is_sent_away_still_gets_what_was_accepted() {
    let mut pair = Pair::new(100, 1);
    let [accepted, late] = [pair.open(), pair.open()];
    pair.talk();
    let mut out = Output::default();
    out.frame(GOAWAY, 0, CONNECTION, &[accepted.0.to_be_bytes(), [0; 4]].concat());
    pair.hear(out);
    assert!(pair.client.is_spent() && pair.client.open(HEAD).is_none());
    pair.server.send_headers(accepted, OK, true);
    pair.talk();
    assert_eq!(pair.came[&accepted].1, Some(Event::End));
    assert_eq!(pair.came[&late].1, Some(Event::Reset(Code::RefusedStream as u32)));
}

#[test]
fn pings_are_answered() {
    let mut pair = Pair::new(1, 1);
    pair.server.ping();
    pair.talk();
    assert!(pair.server.poll_pong(Waker::noop()).is_ready());
}

#[test]
fn a_head_that_was_sent_before_takes_a_byte_for_each_field() {
    let mut pair = Pair::new(2, 1);
    pair.open();
    pair.talk();
    pair.open();
    assert_eq!(pair.client.output_bytes(), frame::HEAD_BYTES + HEAD.len());
}

#[test]
fn answers_do_not_pile_up_for_a_server_that_reads_none() {
    for (kind, payload) in [(PING, &[0; 8][..]), (SETTINGS, &[])] {
        let frame = [&frame::head(kind, 0, CONNECTION, payload.len())[..], payload].concat();
        let mut client = Client::default();
        for _ in 0..2 {
            client.transmit();
            client.receive(&frame.repeat(ACKS_MAX), &mut |_, _| {}).expect("those before were taken");
        }
        assert!(matches!(client.receive(&frame, &mut |_, _| {}), Err(Fault(Code::EnhanceYourCalm, _))));
    }
}
