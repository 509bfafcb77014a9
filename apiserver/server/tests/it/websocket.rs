//! A watch as a browser opens it, which can set no header but the protocols.

use std::net::TcpStream;
use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::{self, ClientRequestBuilder, WebSocket};

use crate::cluster::Cluster;
use crate::settings::{audited, noted};
use crate::wire::{MAPS, post};

fn watch(cluster: &Cluster, token: &str) -> Result<WebSocket<StreamOwned<ClientConnection, TcpStream>>, String> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(cluster.dir.path().join("ca.crt")).expect("PEM")).expect("a CA");
    let tls = ClientConfig::builder().with_root_certificates(roots).with_no_client_auth();
    let tls = ClientConnection::new(Arc::new(tls), cluster.address.ip().into()).expect("TLS");
    let stream = TcpStream::connect(cluster.address).expect("a connection");
    stream.set_read_timeout(Some(Duration::from_secs(30))).expect("a timeout");
    let request = ClientRequestBuilder::new(format!("wss://{}{MAPS}?watch=1", cluster.address).parse().expect("a URI"))
        .with_sub_protocol(format!("base64url.bearer.authorization.k8s.io.{}", URL_SAFE_NO_PAD.encode(token)))
        .with_sub_protocol("binary.k8s.io");
    let (socket, answer) = tungstenite::client(request, StreamOwned::new(tls, stream)).map_err(|e| e.to_string())?;
    assert_eq!(answer.headers()["sec-websocket-protocol"], "binary.k8s.io", "the token isn't sent back");
    Ok(socket)
}

#[test]
fn each_event_is_a_message() {
    let cluster = Cluster::told(&[("browser", "open,bob,u2,system:masters\n")], |config, place| {
        config.authentication.token_file = Some(place("browser"));
    });
    assert!(watch(&cluster, "guessed").is_err_and(|why| why.contains("401")));
    let make = |name| post(&cluster, MAPS, &json!({"metadata": {"name": name}})).1;
    let before = ["a", "b"].map(make);
    let mut socket = watch(&cluster, "open").expect("a watch");
    for made in before.into_iter().chain(["c", "d", "e"].map(make)) {
        let event: Value = serde_json::from_slice(&socket.read().expect("a message").into_data()).expect("JSON");
        assert_eq!(event, json!({"type": "ADDED", "object": made}));
    }
}

#[test]
fn a_connection_is_complete_in_the_audit_log_when_it_ends() {
    let cluster = audited(
        "{kind: Policy, omitStages: [RequestReceived], rules: [{level: Metadata, resources: [{resources: [configmaps]}]}]}",
    );
    let binding = json!({"metadata": {"name": "b"}, "subjects": [{"kind": "User", "name": "alice"}],
        "roleRef": {"kind": "ClusterRole", "name": "cluster-admin"}});
    post(&cluster, "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings", &binding);
    let (refusals, mut socket) =
        (0..1000).find_map(|turn| Some((turn, watch(&cluster, "s3cret").ok()?))).expect("a watch");
    post(&cluster, MAPS, &json!({"metadata": {"name": "a"}}));
    socket.read().expect("a message");
    drop(socket);
    let last = noted(&cluster, 2 * refusals + 3).pop().expect("events");
    assert_eq!([&last["verb"], &last["stage"]], ["watch", "ResponseComplete"]);
}
