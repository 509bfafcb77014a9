//! Flow control both ways, against a client who keeps the accounts himself.

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

const STREAMS: usize = 6;
const SEALED_BYTES_MAX: usize = 40_000;

fn id(at: usize) -> u32 {
    2 * at as u32 + 1
}

fn opened() -> Connection {
    let mut server = connected(99);
    (0..STREAMS).for_each(|at| server.told(HEADERS, END_HEADERS, id(at), POST));
    server
}

fn resize(server: &mut Connection, bytes: u32) {
    server.told(SETTINGS, 0, 0, &[&[0, 4], &bytes.to_be_bytes()[..]].concat());
}

/// C3.
#[test]
fn a_small_answer_does_not_wait_for_the_end_of_large_ones() {
    let mut server = opened();
    resize(&mut server, 1 << 30);
    for (id, bytes) in [(1, 1 << 20), (3, 1 << 20), (5, 10)] {
        server.send_data(StreamId(id), vec![0; bytes].into());
    }
    server.transmit();
    server.told(WINDOW_UPDATE, 0, 0, &(1u32 << 30).to_be_bytes());
    assert_eq!(Vec::from_iter(server.heard()[..6].iter().map(|frame| frame.2)), [1, 3, 5, 1, 3, 1]);
}

#[derive(Debug, Clone)]
enum Step {
    /// So many bytes, of which the last so many are sealed.
    Send(usize, usize, usize),
    /// Of the connection if there is no such stream.
    Widen(usize, u32),
    Resize(u32),
    Reset(usize),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let bytes = || prop_oneof![1..20u32, 1..40_000u32, 1..600_000u32];
    let step = prop_oneof![
        8 => (0..STREAMS, bytes()).prop_map(|(at, bytes)| Step::Send(at, bytes as usize, 0)),
        4 => (0..STREAMS, bytes(), 1..SEALED_BYTES_MAX).prop_map(|(at, before, sealed)| Step::Send(at, before as usize / 2 + sealed, sealed)),
        8 => (0..2 * STREAMS, bytes()).prop_map(|(at, bytes)| Step::Widen(at, bytes)),
        2 => bytes().prop_map(|bytes| Step::Resize(bytes - 1)),
        1 => (0..STREAMS).prop_map(Step::Reset),
    ];
    vec(step, 0..60)
}

proptest! {
    /// C2, C3.
    #[test]
    fn all_is_sent_in_order_that_windows_allow_and_no_more(steps in steps()) {
        let (mut server, stock) = (opened(), Bytes::from(Vec::from_iter(0..=250u8).repeat(2400)));
        let mut due: [Bytes; STREAMS] = Default::default();
        let (mut all, mut initial, mut windows) = (65_535, 65_535, [65_535i64; STREAMS]);
        for step in steps {
            match step {
                Step::Send(at, bytes, sealed) if server.poll_sent(StreamId(id(at)), Waker::noop()) == Poll::Ready(Ok(())) => {
                    prop_assert!(due[at].is_empty());
                    due[at] = stock.slice(at..at + bytes);
                    let (id, mut data) = (StreamId(id(at)), due[at].clone());
                    match Sealed::new(id, data.split_off(bytes - sealed), |length| Some(vec![0u8; length])) {
                        Some(sealed) => server.send_sealed(data, sealed.into()),
                        None => server.send_data(id, data),
                    }
                }
                Step::Send(..) => {}
                Step::Widen(at, bytes) => {
                    *windows.get_mut(at).unwrap_or(&mut all) += i64::from(bytes);
                    server.told(WINDOW_UPDATE, 0, if at < STREAMS { id(at) } else { 0 }, &bytes.to_be_bytes());
                }
                Step::Resize(bytes) => {
                    windows = windows.map(|window| window + i64::from(bytes) - initial);
                    initial = bytes.into();
                    resize(&mut server, bytes);
                }
                Step::Reset(at) => {
                    due[at].clear();
                    server.told(RST_STREAM, 0, id(at), &[0; 4]);
                }
            }
            while server.has_output() {
                let before = all;
                for (.., stream, data) in server.heard().into_iter().filter(|frame| frame.0 == DATA) {
                    let at = stream as usize / 2;
                    (all, windows[at]) = (all - data.len() as i64, windows[at] - data.len() as i64);
                    prop_assert!(all >= 0 && windows[at] >= 0 && due[at].split_to(data.len()) == data);
                }
                prop_assert!((before - all) as usize <= OUTPUT_BYTES_MAX + frame::PAYLOAD_BYTES_MAX + SEALED_BYTES_MAX);
            }
            prop_assert!(all == 0 || (0..STREAMS).all(|at| due[at].is_empty() || windows[at] <= 0), "held back");
        }
    }

    /// C1, C4. The client sends on streams that are gone as well, as if he hadn't heard of it.
    #[test]
    fn a_client_is_stopped_by_what_is_unread_and_by_nothing_else(steps in vec((0..STREAMS, 0..9u8, any::<u8>()), 0..50)) {
        let mut server = opened();
        let (mut all, mut windows) = (CONNECTION_WINDOW_BYTES as usize, [STREAM_WINDOW_BYTES as usize; STREAMS]);
        for (at, what, padding) in steps {
            match what {
                0 => server.reset(StreamId(id(at)), Code::Internal),
                1 | 2 => _ = server.poll_read(StreamId(id(at)), Waker::noop()),
                _ => while let length @ 1.. = all.min(windows[at]).min(16_000) {
                    server.told(DATA, if length > 256 && what == 3 { PADDED } else { 0 }, id(at), &vec![padding; length]);
                    (all, windows[at]) = (all - length, windows[at] - length);
                },
            }
            for (.., stream, bytes) in server.heard().into_iter().filter(|frame| frame.0 == WINDOW_UPDATE) {
                *(if stream == 0 { &mut all } else { &mut windows[stream as usize / 2] }) += (&bytes[..]).get_u32() as usize;
            }
            let is_fair = |open: usize, unread, size: u32| (open..=open * 3 / 2).contains(&(size as usize - unread));
            let unread = server.streams.values().map(|stream| stream.unread.len()).sum();
            prop_assert!(is_fair(all, unread, CONNECTION_WINDOW_BYTES));
            for (id, stream) in &server.streams {
                prop_assert!(is_fair(windows[id.0 as usize / 2], stream.unread.len(), STREAM_WINDOW_BYTES));
            }
        }
    }
}
