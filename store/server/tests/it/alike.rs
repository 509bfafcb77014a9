//! Watchers of one range on one stream, whose client falls far behind.

use bytes::Bytes;
use store_core::wire::watch_request::RequestUnion;
use store_core::wire::{CompactionRequest, PutRequest, WatchCreateRequest, WatchRequest, WatchResponse};
use tokio::sync::mpsc;
use tonic::Streaming;

use crate::cluster::Cluster;
use crate::differential::Call;
use crate::differential::server::{PATIENCE, Server};

const WATCHERS: usize = 10;
/// Together far more than the ring of recent changes holds.
const PUTS: usize = 400;
const VALUE_BYTES: usize = 40_000;

fn value(number: usize) -> Bytes {
    format!("{number:05}").repeat(VALUE_BYTES / 5).into()
}

async fn next(answers: &mut Streaming<WatchResponse>) -> WatchResponse {
    tokio::time::timeout(PATIENCE, answers.message()).await.expect("in time").expect("a response").expect("one")
}

async fn watching(url: &str) -> Streaming<WatchResponse> {
    let (requests, receiver) = mpsc::channel(1);
    let mut answers = Server::connect(url).await.watch(receiver).await;
    for _ in 0..WATCHERS {
        let create = WatchCreateRequest { key: "k".into(), range_end: "l".into(), ..WatchCreateRequest::default() };
        requests.send(WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }).await.expect("room");
        assert!(next(&mut answers).await.created);
    }
    answers
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn they_catch_up_from_the_disk_in_step_or_are_all_told_of_the_compaction() {
    let cluster = Cluster::started(1).await;
    let (mut late, mut too_late) = (watching(&cluster.url(0)).await, watching(&cluster.url(0)).await);
    let server = Server::connect(&cluster.url(0)).await;
    for number in 0..PUTS {
        let put = PutRequest { key: "k".into(), value: value(number), ..PutRequest::default() };
        server.call(Call::Put(put)).await.expect("a put");
    }

    let mut seen = [0; WATCHERS];
    while seen != [PUTS; WATCHERS] {
        let answer = next(&mut late).await;
        let watcher = answer.watch_id as usize;
        assert_eq!(seen.iter().min(), Some(&seen[watcher]), "what is read once is told to all: {seen:?}");
        for event in answer.events {
            assert!(event.kv.expect("a key").value == value(seen[watcher]));
            seen[watcher] += 1;
        }
    }

    let revision = server.revision().await;
    server.call(Call::Compact(CompactionRequest { revision, physical: true })).await.expect("a compaction");
    let mut ended = [0; WATCHERS];
    while ended != [revision; WATCHERS] {
        let answer = next(&mut too_late).await;
        assert_eq!(std::mem::replace(&mut ended[answer.watch_id as usize], answer.compact_revision), 0);
    }
}
