//! Many objects in one answer, many writers of one object.

use std::io::Read as _;

use futures::StreamExt as _;
use http::{Method, Request, StatusCode};
use http_body_util::BodyExt as _;
use kube::api::WatchEvent;
use serde_json::{Value, json};

use crate::aggregated::put_behind;
use crate::cluster::Cluster;
use crate::frames::events;
use crate::judges::until;
use crate::outside;
use crate::wire::{MAPS, call, post};

const JSON: &str = "application/json";
const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";

fn list(cluster: &Cluster, media: &str, encoding: &str) -> Value {
    let response = cluster.ask(Method::GET, MAPS, &[("accept", media), ("accept-encoding", encoding)], b"");
    assert_eq!(response.headers().contains_key("content-encoding"), encoding == "gzip");
    let mut body = response.body().to_vec();
    if encoding == "gzip" {
        let zipped = std::mem::take(&mut body);
        flate2::read::GzDecoder::new(&zipped[..]).read_to_end(&mut body).expect("gzip");
    }
    match media {
        JSON => serde_json::from_slice(&body).expect("JSON"),
        _ => api::protobuf::decode_object(&body).expect("protobuf"),
    }
}

/// The objects that an informer begins with.
fn informed(cluster: &Cluster, media: &str) -> Vec<Value> {
    let query = "watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true";
    let request = Request::get(format!("{MAPS}?{query}&timeoutSeconds=120")).header("accept", media);
    let request = request.body(kube::client::Body::empty()).expect("a request");
    let mut body = cluster.runtime.block_on(cluster.client().send(request)).expect("an answer").into_body();
    let mut told: Vec<Value> = Vec::new();
    while told.pop_if(|event| event["type"] == "BOOKMARK").is_none() {
        // Within one process no event is cut in two.
        let piece = cluster.runtime.block_on(body.frame()).expect("a bookmark before the end").expect("a piece");
        let piece = piece.into_data().expect("data");
        match media {
            JSON => told.extend(
                serde_json::Deserializer::from_slice(&piece).into_iter::<Value>().map(|event| event.expect("JSON")),
            ),
            _ => told.extend(events(&piece)),
        }
    }
    told.iter_mut().map(|event| event["object"].take()).collect()
}

/// 24 MB: more pages than are written side by side.
#[test]
fn many_pages_come_whole_and_in_order() {
    let cluster = Cluster::start();
    let gist = |map: &Value| json!([map["metadata"]["name"], map["metadata"]["resourceVersion"], map["data"]]);
    let made = Vec::from_iter((0..1200).map(|number| {
        let name = format!("m{number:04}");
        gist(&post(&cluster, MAPS, &json!({"metadata": {"name": name}, "data": {"a": name.repeat(4000)}})).1)
    }));
    for media in [JSON, PROTOBUF] {
        // The second time that it is zipped, stretches of it are kept.
        for encoding in ["identity", "gzip", "gzip"] {
            let list = list(&cluster, media, encoding);
            assert!(
                Vec::from_iter(list["items"].as_array().expect("items").iter().map(gist)) == made,
                "{media}, {encoding}"
            );
        }
        assert!(Vec::from_iter(informed(&cluster, media).iter().map(gist)) == made, "{media}, watched");
    }
}

#[test]
fn a_long_list_is_whole() {
    let cluster = Cluster::start();
    let made: Vec<String> = (0..1100).map(|number| format!("m{number:04}")).collect();
    for name in &made {
        let map = json!({"metadata": {"name": name}, "data": {"a": "x".repeat(100)}});
        assert_eq!(post(&cluster, MAPS, &map).0, StatusCode::CREATED);
    }
    for (media, encoding) in [(JSON, "identity"), (JSON, "gzip"), (PROTOBUF, "identity"), (PROTOBUF, "gzip")] {
        let list = list(&cluster, media, encoding);
        let names = list["items"].as_array().expect("items").iter().map(|map| &map["metadata"]["name"]);
        assert!(names.eq(&made), "{media}, {encoding}");
        assert!(list["metadata"]["resourceVersion"].is_string());
    }
    // Stretches of it are kept by now.
    assert_eq!(call(&cluster, Method::DELETE, &format!("{MAPS}/m0000"), &[], b"").0, StatusCode::OK);
    let merge = [("content-type", "application/merge-patch+json")];
    assert_eq!(call(&cluster, Method::PATCH, &format!("{MAPS}/m0700"), &merge, br#"{"data":null}"#).0, StatusCode::OK);
    for media in [JSON, PROTOBUF] {
        assert!(list(&cluster, media, "gzip")["items"] == list(&cluster, media, "identity")["items"], "{media}");
    }
}

#[test]
fn patches_that_name_no_version_never_conflict() {
    const WRITERS: usize = 64;
    let (cluster, path) = (&Cluster::start(), &format!("{MAPS}/shared"));
    assert_eq!(post(cluster, MAPS, &json!({"metadata": {"name": "shared"}})).0, StatusCode::CREATED);
    let patch = |writer: usize| {
        let own = json!({"data": {writer.to_string(): ""}}).to_string();
        call(cluster, Method::PATCH, path, &[("content-type", "application/merge-patch+json")], own.as_bytes()).0
    };
    std::thread::scope(|scope| {
        for writer in 0..WRITERS {
            scope.spawn(move || assert_eq!(patch(writer), StatusCode::OK));
        }
    });
    assert_eq!(call(cluster, Method::GET, path, &[], b"").1["data"].as_object().expect("data").len(), WRITERS);
}

#[test]
fn watchers_of_the_past_leave_the_store_once_they_have_caught_up() {
    let cluster = Cluster::start();
    let make = |name: &str| post(&cluster, MAPS, &json!({"metadata": {"name": name}})).1;
    let [first, _, _] = ["a", "b", "c"].map(make);
    let watchers = || cluster.store_metric("etcd_debugging_mvcc_watcher_total");
    let (before, version) = (watchers(), first["metadata"]["resourceVersion"].as_str().expect("a version"));
    let request =
        Request::get(format!("{MAPS}?watch=1&resourceVersion={version}")).body(Vec::new()).expect("a request");
    let client = cluster.client();
    let mut events = Box::pin(cluster.runtime.block_on(client.request_events::<Value>(request)).expect("a watch"));
    let mut hears = |name: &str| {
        let event = cluster.runtime.block_on(events.next());
        assert!(matches!(&event, Some(Ok(WatchEvent::Added(map))) if map["metadata"]["name"] == name), "{event:?}");
    };
    ["b", "c"].into_iter().for_each(&mut hears);
    let has_left = (0..200).map(|number| format!("m{number}")).any(|name| {
        make(&name);
        hears(&name);
        watchers() <= before
    });
    assert!(has_left);
}

#[test]
fn json_is_indented_for_who_asks_and_for_who_reads_it_as_it_comes() {
    let cluster = Cluster::start();
    put_behind(&cluster, outside::serve(cluster.dir.path(), |_, _| json!({"resources": []})).port());
    until("its server is unknown", || call(&cluster, Method::GET, "/apis/sea.example/v1", &[], b"").0 == 200);
    let is_indented = |agent: &str, path: &str| {
        let request = Request::get(path).header("user-agent", agent).header("accept-encoding", "gzip");
        let bytes = cluster.runtime.block_on(async {
            let answer = cluster.client().send(request.body(Vec::new().into()).expect("a request")).await;
            answer.expect("an answer").into_body().collect().await.expect("a body").to_bytes()
        });
        serde_json::from_slice::<Value>(&bytes).expect(path);
        bytes.starts_with(b"{\n  \"")
    };
    for (agent, path, wanted) in [
        ("kubectl", "/api/v1/namespaces", false),
        ("kubectl", "/api/v1/namespaces?pretty=True", true),
        ("kubectl", "/version", true),
        ("curl/8.0", "/apis/apps/v1", true),
        ("curl/8.0", "/api/v1/namespaces/none", true),
        ("curl/8.0", "/api/v1/namespaces?pretty=false", false),
        ("Wget/1.21", "/api/v1/namespaces/default?pretty=", true),
        ("Mozilla/5.0 (X11)", "/api/v1/namespaces", true),
        ("curl/8.0", "/api/v1/namespaces?watch=1&timeoutSeconds=1&fieldSelector=metadata.name%3Ddefault", false),
        ("curl/8.0", "/apis/sea.example/v1/boats?pretty=true", false),
    ] {
        assert_eq!(is_indented(agent, path), wanted, "{agent} {path}");
    }
}

#[test]
fn much_is_zipped_for_who_reads_it_as_it_comes_too() {
    let cluster = Cluster::start();
    let data = serde_json::Map::from_iter((0..20_000).map(|key| (key.to_string(), "value".into())));
    let made = post(&cluster, MAPS, &json!({"metadata": {"name": "large"}, "data": data})).1;
    for (path, media) in [(MAPS, JSON), (MAPS, PROTOBUF), (&format!("{MAPS}/large"), JSON)] {
        let [plain, zipped] = ["identity", "gzip"].map(|encoding| {
            let headers = [("user-agent", "curl/8.0"), ("accept", media), ("accept-encoding", encoding)];
            cluster.ask(Method::GET, path, &headers, b"")
        });
        assert_eq!(zipped.headers()["content-encoding"], "gzip", "{path} as {media}");
        assert!(zipped.body().len() < plain.body().len() / 3, "{path} as {media}");
        let mut body = Vec::new();
        flate2::read::GzDecoder::new(&zipped.body()[..]).read_to_end(&mut body).expect("gzip");
        let read = if media == JSON {
            assert!(body.starts_with(b"{\n  \""), "{path} isn't indented");
            serde_json::from_slice(&body).expect("JSON")
        } else {
            api::protobuf::decode_object(&body).expect("protobuf")
        };
        assert!(read.pointer("/items/0").unwrap_or(&read)["data"] == made["data"], "{path} as {media}");
    }
}
