//! Many objects in one answer, many writers of one object.

use std::io::Read as _;

use http::{Method, Request, StatusCode};
use http_body_util::BodyExt as _;
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::wire::{MAPS, call, post};

const JSON: &str = "application/json";
const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";

fn list(cluster: &Cluster, media: &str, encoding: &str) -> Value {
    let request = Request::get(MAPS).header("accept", media).header("accept-encoding", encoding);
    let request = request.body(kube::client::Body::empty()).expect("a request");
    let response = cluster.runtime.block_on(cluster.client().send(request)).expect("an answer");
    assert_eq!(response.headers().contains_key("content-encoding"), encoding == "gzip");
    let mut body = cluster.runtime.block_on(response.into_body().collect()).expect("a body").to_bytes().to_vec();
    if encoding == "gzip" {
        let zipped = std::mem::take(&mut body);
        flate2::read::GzDecoder::new(&zipped[..]).read_to_end(&mut body).expect("gzip");
    }
    match media {
        JSON => serde_json::from_slice(&body).expect("JSON"),
        _ => api::protobuf::decode_object(&body).expect("protobuf"),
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
