//! A watch as a browser opens it, which can set no header but the protocols.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::{self, ClientRequestBuilder, Message, WebSocket};

use crate::cluster::{Cluster, Connection};
use crate::settings::{audited, noted};
use crate::wire::{MAPS, post};

pub(crate) fn watch(cluster: &Cluster, token: &str) -> Result<WebSocket<Connection>, String> {
    let request = ClientRequestBuilder::new(format!("wss://{}{MAPS}?watch=1", cluster.address).parse().expect("a URI"))
        .with_sub_protocol(format!("base64url.bearer.authorization.k8s.io.{}", URL_SAFE_NO_PAD.encode(token)))
        .with_sub_protocol("binary.k8s.io");
    let (socket, answer) = tungstenite::client(request, cluster.connect()).map_err(|e| e.to_string())?;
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
    cluster.trust_alice();
    let mut socket = watch(&cluster, "s3cret").expect("a watch");
    post(&cluster, MAPS, &json!({"metadata": {"name": "a"}}));
    socket.read().expect("a message");
    drop(socket);
    let last = noted(&cluster, 3).pop().expect("events");
    assert_eq!([&last["verb"], &last["stage"]], ["watch", "ResponseComplete"]);
}

#[test]
fn the_largest_message_of_each_connection_counts_against_its_user() {
    let cluster = Cluster::told(&[], |config, _| config.user_bytes_max = 8 << 20);
    cluster.trust_alice();
    let mut sockets = [(); 10].map(|()| watch(&cluster, "s3cret").expect("a watch"));
    post(&cluster, MAPS, &json!({"metadata": {"name": "a"}, "data": {"text": "x".repeat(1_000_000)}}));
    let told = sockets.each_mut().map(|socket| socket.read().is_ok_and(|message| message.is_text()));
    assert!(told.contains(&true) && told.contains(&false), "{told:?}");
}

#[test]
fn who_pings_and_does_not_read_is_not_listened_to() {
    /// More than the buffers of both kernels' sockets take.
    const PINGS: usize = 600_000;
    let cluster = Cluster::start();
    cluster.trust_alice();
    let mut socket = watch(&cluster, "s3cret").expect("a watch");
    socket.get_ref().sock.set_write_timeout(Some(std::time::Duration::from_secs(2))).expect("a timeout");
    let ping = Message::Ping(vec![0; 125].into());
    assert!((0..PINGS).any(|_| socket.write(ping.clone()).is_err()), "the server keeps an answer to each");
    assert!(socket.read().is_ok_and(|message| message.is_pong()));
}
