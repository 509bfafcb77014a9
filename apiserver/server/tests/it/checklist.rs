//! What clients of every version look for on the wire, beyond what `wire` has: documents, forms of answers, options.

mod documents;
mod protobuf;
mod reads;
mod writes;

use bytes::Bytes;
use http::{Method, Request, Response};
use http_body_util::BodyExt as _;
use serde_json::Value;

use crate::cluster::Cluster;

/// An answer with its headers, and its bytes as they come.
fn ask(cluster: &Cluster, method: Method, path: &str, headers: &[(&str, &str)], body: &[u8]) -> Response<Bytes> {
    let request = headers
        .iter()
        .fold(Request::builder().method(method).uri(path), |request, (name, value)| request.header(*name, *value));
    let request = request.body(kube::client::Body::from(body.to_vec())).expect("a request");
    let client = cluster.client();
    cluster.runtime.block_on(async {
        let (parts, body) = client.send(request).await.expect("an answer").into_parts();
        Response::from_parts(parts, body.collect().await.expect("a body").to_bytes())
    })
}

fn get(cluster: &Cluster, path: &str, accept: &str) -> Response<Bytes> {
    ask(cluster, Method::GET, path, &[("accept", accept)], b"")
}

fn json_of(answer: &Response<Bytes>) -> Value {
    serde_json::from_slice(answer.body()).unwrap_or_else(|error| panic!("{error}: {:?}", answer.body()))
}

fn told<'a>(answer: &'a Response<Bytes>, name: &str) -> &'a str {
    answer.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or("")
}
