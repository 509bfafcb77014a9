//! Connections of the store's clients before anything is known of them: whatever they send, it is the same however it is
//! cut into pieces, and what is answered comes to an end.
#![no_main]

use std::task::{Poll, Waker};
use std::time::{Duration, Instant};

use bytes::{BufMut as _, Bytes};
use fuzz::{choose, same};
use libfuzzer_sys::fuzz_target;
use store_http2::{Connection, Gone, Head, PREFACE, Piece, Settings, Ticket};

/// More than a client takes before he says so.
static ANSWER: [u8; 70_000] = [7; 70_000];

type Request = (Head, Poll<Result<Piece, Gone>>);

/// What was asked, and what the client is sent. Those of the first half are answered before the second comes.
fn served(bytes: &[u8], size: usize) -> (Vec<Request>, Vec<u8>) {
    let mut connection = Connection::new(Settings { streams_max: 4, ping_every: Duration::ZERO });
    let (now, mut requests, mut sent) = (Instant::now(), Vec::new(), Vec::new());
    let (first, second) = bytes.split_at(bytes.len() / 2);
    for part in [PREFACE, first, second] {
        // A fault is among what is sent.
        part.chunks(size).for_each(|piece| _ = connection.receive(now, piece));
        while let Some((Ticket { id, .. }, head)) = connection.accept() {
            connection.send_headers(id, head.headers(), false);
            requests.push((head, connection.poll_read(id, Waker::noop())));
            connection.send_data(id, Bytes::from_static(&ANSWER));
            if connection.poll_sent(id, Waker::noop()).is_ready() {
                connection.send_end(id);
                connection.go_away();
            }
        }
        while connection.has_output() {
            sent.put(connection.transmit());
        }
    }
    (requests, sent)
}

fuzz_target!(|bytes: &[u8]| {
    let Some((size, rest)) = choose(bytes) else { return };
    same(&served(rest, size + 1), &served(rest, usize::MAX), "a connection");
});
