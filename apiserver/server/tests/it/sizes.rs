//! Objects about as large as the store takes.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{Method, StatusCode};
use serde_json::json;

use crate::cluster::Cluster;
use crate::outages::Watch;
use crate::wire::{MAPS, call, post};

#[test]
fn a_megabyte_of_data_fits_however_json_spells_it() {
    let cluster = Cluster::start();
    cluster.trust_alice();
    let noise: Vec<u8> = (0..1 << 20).map(|_| rand::random()).collect();
    for (path, data) in [("/api/v1/namespaces/default/secrets", STANDARD.encode(noise)), (MAPS, "\"".repeat(1 << 20))] {
        let mut watch = Watch::open(&cluster, &format!("{path}?watch=true"));
        let metadata = json!({"name": "large", "annotations": {"a": "x".repeat(250_000)}});
        assert_eq!(post(&cluster, path, &json!({"metadata": metadata, "data": {"a": data}})).0, StatusCode::CREATED);
        assert!(call(&cluster, Method::GET, path, &[], b"").1["items"][0]["data"]["a"] == data, "{path}");
        assert_eq!(watch.next(), "large");
    }
}
