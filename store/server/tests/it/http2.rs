//! The client port as an HTTP/2 server, for a client with odd settings and for those who say frames by hand.

use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use h2::client::{Builder, ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use prost::Message;
use store_core::wire::{PutRequest, RangeRequest, RangeResponse};
use store_http2::PREFACE;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::cluster::{Cluster, eventually};
use crate::operating::page;

const NO_SETTINGS: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];
const PING: u8 = 6;
/// Beyond this, what was to come doesn't come.
const PATIENCE: Duration = Duration::from_secs(120);

async fn dial(cluster: &Cluster) -> TcpStream {
    let socket = TcpStream::connect(cluster.url(0).trim_start_matches("http://")).await.expect("a connection");
    socket.set_nodelay(true).expect("TCP");
    socket
}

async fn by_hand(cluster: &Cluster) -> TcpStream {
    let mut socket = dial(cluster).await;
    socket.write_all(&[PREFACE, &NO_SETTINGS].concat()).await.expect("written");
    socket
}

/// The next PING, whole; `None` if the connection ends before.
async fn next_ping(socket: &mut TcpStream) -> Option<Vec<u8>> {
    loop {
        let mut frame = vec![0; 9];
        tokio::time::timeout(PATIENCE, socket.read_exact(&mut frame)).await.expect("a frame or the end").ok()?;
        frame.resize(9 + usize::from(frame[2]), 0);
        socket.read_exact(&mut frame[9..]).await.ok()?;
        if frame[3] == PING {
            return Some(frame);
        }
    }
}

async fn begin(calls: &SendRequest<Bytes>, method: &str) -> (ResponseFuture, SendStream<Bytes>) {
    let head = http::Request::post(format!("http://member/etcdserverpb.{method}"));
    let head = head.header("content-type", "application/grpc").body(()).expect("a request");
    calls.clone().ready().await.expect("room").send_request(head, false).expect("begun")
}

async fn call(calls: &SendRequest<Bytes>, method: &str, message: impl Message) -> RecvStream {
    let (answer, mut body) = begin(calls, method).await;
    let length = (message.encoded_len() as u64).to_be_bytes();
    body.send_data([&length[3..], &message.encode_to_vec()].concat().into(), true).expect("sent");
    answer.await.expect("an answer").into_body()
}

async fn message(mut body: RecvStream) -> Bytes {
    let mut bytes = Vec::new();
    while let Some(piece) = body.data().await.transpose().expect("no reset") {
        body.flow_control().release_capacity(piece.len()).expect("what came");
        bytes.extend(piece);
    }
    assert_eq!(body.trailers().await.expect("no reset").expect("trailers")["grpc-status"], "0");
    Bytes::from(bytes).slice(5..)
}

/// Each value is larger than the member's window for a stream, and all are larger than that for the connection.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_values_pass_narrow_windows_both_ways_beside_answers_that_nobody_reads() {
    let cluster = Cluster::started(1).await;
    let shaken = Builder::new().initial_window_size(5000).header_table_size(0).handshake(dial(&cluster).await).await;
    let (calls, connection) = shaken.expect("HTTP/2");
    tokio::spawn(connection);
    let there_and_back = async |number: u8| {
        let (key, value) = (Bytes::from(vec![number]), Bytes::from_iter((number..=251).cycle().take(1_200_000)));
        let put = PutRequest { key: key.clone(), value: value.clone(), ..PutRequest::default() };
        message(call(&calls, "KV/Put", put).await).await;
        let read = || call(&calls, "KV/Range", RangeRequest { key: key.clone(), ..RangeRequest::default() });
        let _unread = read().await;
        assert!(RangeResponse::decode(message(read().await).await).expect("a range").kvs[0].value == value);
    };
    tokio::time::timeout(PATIENCE, join_all((1..=6).map(there_and_back))).await.expect("nobody is held up");
}

/// etcd's usual alert counts `Unknown` as a failure.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stream_that_its_client_gives_up_counts_as_cancelled() {
    let cluster = Cluster::started(1).await;
    let (calls, connection) = h2::client::handshake(dial(&cluster).await).await.expect("HTTP/2");
    tokio::spawn(connection);
    let (answer, mut renewals) = begin(&calls, "Lease/LeaseKeepAlive").await;
    answer.await.expect("an answer");
    renewals.send_reset(h2::Reason::CANCEL);
    eventually("it is counted", || async {
        let (_, body) = page(&cluster.url(0), "/metrics").await;
        if body.contains(r#"LeaseKeepAlive",grpc_code="Canceled"} 1"#) { Ok(()) } else { Err("not so") }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_client_is_kept_for_as_long_as_he_answers_pings() {
    let mut cluster = Cluster::new(1);
    cluster.members[0].config.client_keepalive = Some((Duration::from_millis(20), Duration::from_secs(5)));
    cluster.start(0);
    cluster.wait_for_leader().await;
    let mut socket = by_hand(&cluster).await;
    for _ in 0..3 {
        let mut pong = next_ping(&mut socket).await.expect("he is asked");
        pong[4] = 1;
        socket.write_all(&pong).await.expect("written");
    }
    assert!(next_ping(&mut socket).await.is_some());
    assert_eq!(next_ping(&mut socket).await, None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_floods_and_reads_nothing_is_stopped_and_others_are_served() {
    let cluster = Cluster::started(1).await;
    let (mut socket, flood, mut megabytes) = (by_hand(&cluster).await, NO_SETTINGS.repeat(111_111), 0);
    while let Ok(written) = tokio::time::timeout(Duration::from_secs(1), socket.write_all(&flood)).await {
        written.expect("he isn't cut off");
        megabytes += 1;
        assert!(megabytes < 300, "that is more than sockets hold");
    }
    cluster.client(0).await.put("k", "v", None).await.expect("a put");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn gos_measuring_ping_is_answered_though_nothing_else_is_said() {
    let cluster = Cluster::started(1).await;
    let mut socket = by_hand(&cluster).await;
    let ping = |flags| vec![0, 0, 8, PING, flags, 0, 0, 0, 0, 2, 4, 16, 16, 9, 14, 7, 7];
    for _ in 0..2 {
        socket.write_all(&ping(0)).await.expect("written");
        assert_eq!(next_ping(&mut socket).await, Some(ping(1)));
    }
}
