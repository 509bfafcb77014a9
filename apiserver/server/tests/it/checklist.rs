//! What clients of every version look for on the wire, beyond what `wire` has: documents, forms of answers, options.

mod documents;
mod protobuf;
mod reads;
mod writes;

use bytes::Bytes;
use http::{Method, Response};
use serde_json::Value;

use crate::cluster::Cluster;

fn get(cluster: &Cluster, path: &str, accept: &str) -> Response<Bytes> {
    cluster.ask(Method::GET, path, &[("accept", accept)], b"")
}

fn json_of(answer: &Response<Bytes>) -> Value {
    serde_json::from_slice(answer.body()).unwrap_or_else(|error| panic!("{error}: {:?}", answer.body()))
}

fn told<'a>(answer: &'a Response<Bytes>, name: &str) -> &'a str {
    answer.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or("")
}
