//! A connection, and a client who says frames.

mod flow;

use std::time::Instant;

use bytes::Buf as _;

use super::*;
use crate::frame::{
    ACK, CONTINUATION, DATA, END_HEADERS, END_STREAM, Fault, Frame, HAS_PRIORITY, HEADERS, PADDED, PREFACE, PRIORITY,
    PUSH_PROMISE, RST_STREAM, SETTINGS, WINDOW_UPDATE,
};
use crate::hpack::{Encoder, Field};

/// `POST`, `http` and `/`, by the static table.
const POST: &[u8] = &[0x83, 0x86, 0x84];
const WHOLE: u8 = END_HEADERS | END_STREAM;
const OK: [Field<'_>; 1] = [(b":status", b"200")];

/// Kind, flags, stream and payload.
type Heard = (u8, u8, u32, Vec<u8>);

fn framed(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    [&frame::head(kind, flags, StreamId(stream), payload.len()), payload].concat()
}

fn reset(stream: u32, code: Code) -> Heard {
    (RST_STREAM, 0, stream, vec![0, 0, 0, code as u8])
}

fn block(fields: &[(&str, &str)]) -> Vec<u8> {
    let mut block = Vec::new();
    Encoder::new(|_| false).encode(fields.iter().map(|(name, value)| (name.as_bytes(), value.as_bytes())), &mut block);
    block
}

fn connected(streams_max: u32) -> Connection {
    let mut server = Connection::new(Settings { streams_max, ping_every: Duration::from_nanos(1) });
    server.receive(Instant::now(), PREFACE).expect("a preface");
    server.transmit();
    server
}

impl Connection {
    fn tried(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Result<(), Fault> {
        self.receive(Instant::now(), &framed(kind, flags, stream, payload))
    }

    #[track_caller]
    fn told(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        assert_eq!(self.tried(kind, flags, stream, payload), Ok(()));
    }

    fn heard(&mut self) -> Vec<Heard> {
        let mut output = self.transmit();
        let bytes = output.copy_to_bytes(output.remaining());
        let mut rest = &bytes[..];
        let frames = std::iter::from_fn(|| Frame::split(&mut rest).expect("a frame"));
        let heard = frames.map(|frame| (frame.kind, frame.flags, frame.stream.0, frame.payload.to_vec())).collect();
        assert!(rest.is_empty());
        heard
    }

    fn accepted(&mut self) -> Vec<u32> {
        std::iter::from_fn(|| self.accept()).map(|(ticket, _)| ticket.id.0).collect()
    }
}

#[test]
fn a_request_is_the_same_however_it_is_cut_padded_and_continued() {
    let more = block(&[(":authority", "http://an-old-client:2379/"), ("token", "secret")]);
    let said = [
        PREFACE.to_vec(),
        framed(HEADERS, PADDED | HAS_PRIORITY, 1, &[&[2, 0, 0, 0, 0, 9], POST, &more[..4], &[0, 0]].concat()),
        framed(CONTINUATION, END_HEADERS, 1, &more[4..]),
        framed(0xee, 0xff, 7, b"a kind of the future"),
        framed(DATA, PADDED, 1, b"\x03bo\0\0\0"),
        framed(DATA, 0, 1, b"dy"),
        framed(DATA, END_STREAM, 1, b""),
    ]
    .concat();
    for size in 1..=said.len() {
        let mut server = Connection::new(Settings { streams_max: 1, ping_every: Duration::ZERO });
        said.chunks(size).for_each(|piece| server.receive(Instant::now(), piece).expect("no fault"));
        let (Ticket { id, .. }, head) = server.accept().expect("a request");
        assert_eq!((head.method(), head.path()), (&b"POST"[..], &b"/"[..]));
        assert_eq!(Vec::from_iter(head.headers()), [(&b"token"[..], &b"secret"[..])]);
        assert_eq!(server.poll_read(id, Waker::noop()), Poll::Ready(Ok(Piece { bytes: "body".into(), is_last: true })));
    }
}

#[test]
fn who_breaks_a_rule_is_told_which_and_cut_off() {
    let begun = framed(HEADERS, 0, 5, POST);
    let full = |kind, stream| framed(kind, 0, stream, &[0; 16 << 10]);
    for (what, said, code) in [
        ("trailers", framed(HEADERS, WHOLE, 3, &[]), Code::Protocol),
        ("an earlier stream", framed(HEADERS, WHOLE, 1, POST), Code::Protocol),
        ("an even stream", framed(HEADERS, WHOLE, 4, POST), Code::Protocol),
        ("data before headers", framed(DATA, 0, 5, &[]), Code::Protocol),
        ("data of no stream", framed(DATA, 0, 0, &[]), Code::Protocol),
        ("too much padding", framed(DATA, PADDED, 3, &[1]), Code::Protocol),
        ("a push", framed(PUSH_PROMISE, 0, 3, &[0; 4]), Code::Protocol),
        ("a continuation of nothing", framed(CONTINUATION, 0, 3, &[]), Code::Protocol),
        ("interrupted headers", [begun.clone(), framed(DATA, 0, 5, &[])].concat(), Code::Protocol),
        ("endless headers", [begun, full(CONTINUATION, 5).repeat(4)].concat(), Code::EnhanceYourCalm),
        ("unknown headers", framed(HEADERS, WHOLE, 5, &[0xfe]), Code::Compression),
        ("a long frame, by its length alone", vec![0, 0x40, 1], Code::FrameSize),
        ("a short ping", framed(PING, 0, 0, &[0; 7]), Code::FrameSize),
        ("a short priority", framed(PRIORITY, 0, 3, &[0; 4]), Code::FrameSize),
        ("half a setting", framed(SETTINGS, 0, 0, &[0; 3]), Code::FrameSize),
        ("tiny frames", framed(SETTINGS, 0, 0, &[0, 5, 0, 0, 0, 1]), Code::Protocol),
        ("wide streams", framed(SETTINGS, 0, 0, &[0, 4, 0x80, 0, 0, 0]), Code::FlowControl),
        ("a wide connection", framed(WINDOW_UPDATE, 0, 0, &NUMBER_MAX.to_be_bytes()), Code::FlowControl),
        ("no wider", framed(WINDOW_UPDATE, 0, 0, &[0; 4]), Code::Protocol),
        ("data beyond the window", full(DATA, 3).repeat(65), Code::FlowControl),
        ("pings", framed(PING, 0, 0, &[0; 8]).repeat(4), Code::EnhanceYourCalm),
    ] {
        let mut server = connected(9);
        server.told(HEADERS, END_HEADERS, 3, POST);
        let Fault(found, why) = server.receive(Instant::now(), &said).expect_err(what);
        let (kind, .., payload) = server.heard().pop().expect("a last word");
        assert_eq!((found, kind, payload[7], &payload[8..]), (code, GOAWAY, code as u8, why.as_bytes()), "{what}");
        assert!(server.is_closed() && server.accept().is_none(), "{what}");
    }
}

#[test]
fn a_malformed_request_costs_only_itself() {
    let with = |fields: &[(&str, &str)]| [POST, &block(fields)].concat();
    for malformed in [
        POST[..2].to_vec(),
        with(&[(":path", "/twice")]),
        with(&[("a", "b"), (":authority", "late")]),
        with(&[(":status", "200")]),
        with(&[("connection", "close")]),
        with(&[("te", "gzip")]),
    ] {
        let mut server = connected(1);
        server.told(HEADERS, END_HEADERS, 1, &malformed);
        server.told(DATA, END_STREAM, 1, b"on its way already");
        server.told(HEADERS, WHOLE, 3, POST);
        assert_eq!((server.heard(), server.accepted()), (vec![reset(1, Code::Protocol)], vec![3]));
    }
}

/// C1.
#[test]
fn heads_are_bounded_singly_and_together_though_a_byte_stands_for_thousands() {
    let mut server = connected(u32::MAX);
    let mut remembered = block(&[("a", &"v".repeat(4000))]);
    remembered[0] = 0x40;
    server.told(HEADERS, WHOLE, 1, &[POST, &remembered, &[0x80 | 62; 9000]].concat());
    assert_eq!(server.heard(), [(HEADERS, WHOLE, 1, block(&[(":status", "431")]))]);
    (3..6000).step_by(2).for_each(|id| server.told(HEADERS, WHOLE, id, &[POST, &[0x80 | 62; 4]].concat()));
    assert_eq!(server.arrived.len(), HEADS_SIZE_MAX / server.arrived[0].1.size());
    assert_eq!(server.heard().pop(), Some(reset(5999, Code::RefusedStream)));
    let (mut ticket, _) = server.accept().expect("a request");
    server.told(RST_STREAM, 0, ticket.id.0, &[0; 4]);
    server.told(HEADERS, WHOLE, 6001, &[POST, &[0x80 | 62; 4]].concat());
    assert_eq!(server.heard(), [reset(6001, Code::RefusedStream)], "who accepted it may still hold it");
    server.finish(&mut ticket);
    server.close();
    assert_eq!(server.inbound.heads_size, 0);
}

#[test]
fn a_stream_that_is_reset_makes_room_and_is_never_accepted() {
    let mut server = connected(2);
    [1, 3, 5].into_iter().for_each(|id| server.told(HEADERS, WHOLE, id, POST));
    server.told(RST_STREAM, 0, 1, &[0, 0, 0, 8]);
    server.told(HEADERS, WHOLE, 7, POST);
    server.send_headers(StreamId(1), OK, true);
    assert_eq!((server.accepted(), server.heard()), (vec![3, 7], vec![reset(5, Code::RefusedStream)]));
    assert_eq!(server.poll_read(StreamId(1), Waker::noop()), Poll::Ready(Err(Gone)));
}

#[test]
fn an_early_answer_says_that_the_rest_is_not_needed_and_a_long_one_is_continued() {
    let mut server = connected(1);
    server.told(HEADERS, END_HEADERS, 1, POST);
    server.send_headers(StreamId(1), [OK[0], (b"grpc-message", &[b'x'; 20_000])], true);
    let heard = server.heard();
    assert!(matches!(heard[..], [(HEADERS, END_STREAM, ..), (CONTINUATION, END_HEADERS, ..), _]));
    assert_eq!(heard[2], reset(1, Code::NoError));
}

/// C5.
#[test]
fn who_is_sent_away_is_answered_what_he_asked_before_he_heard_it() {
    let mut server = connected(9);
    server.go_away();
    assert!(matches!(server.heard()[..], [(GOAWAY, ..), (PING, 0, ..)]) && !server.is_drained());
    server.told(HEADERS, WHOLE, 1, POST);
    server.told(PING, ACK, 0, &LEAVING);
    server.told(HEADERS, WHOLE, 3, POST);
    assert_eq!(server.heard(), [(GOAWAY, 0, 0, vec![0, 0, 0, 1, 0, 0, 0, 0]), reset(3, Code::RefusedStream)]);
    assert_eq!((server.accepted(), server.is_drained()), (vec![1], false));
    server.send_headers(StreamId(1), OK, true);
    assert!(!server.is_drained() && server.heard().len() == 1 && server.is_drained());
}

#[test]
fn who_causes_frames_and_reads_none_is_not_read() {
    let mut server = connected(9);
    server.receive(Instant::now(), &framed(SETTINGS, 0, 0, &[]).repeat(60_000)).expect("allowed");
    assert!(server.is_congested());
    server.transmit();
    assert!(!server.is_congested());
}

#[test]
fn a_measuring_ping_waits_until_there_is_something_to_measure() {
    use crate::pings::MEASURING;
    let mut server = connected(1);
    server.told(HEADERS, WHOLE, 1, POST);
    server.told(SETTINGS, 0, 0, &[0, 4, 1, 0, 0, 0]);
    server.told(WINDOW_UPDATE, 0, 0, &[1, 0, 0, 0]);
    let mut pongs = |bytes: usize, ping: Option<[u8; 8]>| {
        server.send_data(StreamId(1), vec![0; bytes].into());
        ping.into_iter().for_each(|ping| server.told(PING, 0, 0, &ping));
        let pongs = server.heard().into_iter().filter(|frame| frame.0 == PING).map(|frame| frame.3[0]);
        (Vec::from_iter(pongs), server.deadline().is_some())
    };
    assert_eq!(pongs(100, Some(MEASURING)), (vec![], true));
    assert_eq!(pongs(32_700, None), (vec![2], false));
    assert_eq!(pongs(40_000, Some(MEASURING)), (vec![2], false), "a large answer is measured without delay");
    assert_eq!(pongs(100, Some(MEASURING)), (vec![], true));
    assert_eq!(pongs(100, Some([0; 8])), (vec![2, 0], false), "a keepalive doesn't wait, nor overtake");
}
