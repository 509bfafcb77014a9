//! A fault of the apiserver's own costs one request its answer, and nobody else anything.
//!
//! No input is known that makes it panic. What it calls in the middle of a request can, though: here, the log.

use std::fmt::Debug;
use std::io::{Read as _, Write as _};

use http::{Method, StatusCode};
use serde_json::json;
use tracing::field::Field;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::{Context, Layer, SubscriberExt as _};

use crate::cluster::Cluster;
use crate::judges::{GROUP, configure, until};
use crate::wire::{MAPS, call, post};

/// Panics when the apiserver speaks of something whose name begins with `faulty`.
struct Trap;

impl<S: Subscriber> Layer<S> for Trap {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        event.record(&mut |_: &Field, value: &dyn Debug| assert!(!format!("{value:?}").starts_with("\"faulty")));
    }
}

/// The codes of the answers to requests that follow each other on one connection: method, token and body of each.
fn codes(cluster: &Cluster, requests: &[(&str, &str, &str)]) -> Vec<u16> {
    let mut connection = cluster.connect();
    for (number, (method, token, body)) in requests.iter().enumerate() {
        let then = if number + 1 == requests.len() { "close" } else { "keep-alive" };
        let head =
            format!("Host: a\r\nAuthorization: Bearer {token}\r\nContent-Type: application/json\r\nConnection: {then}");
        write!(connection, "{method} {MAPS} HTTP/1.1\r\n{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len())
            .expect("it listens");
    }
    let mut answers = String::new();
    connection.read_to_string(&mut answers).expect("answers");
    answers.split("HTTP/1.1 ").skip(1).map(|answer| answer[..3].parse().expect("a code")).collect()
}

#[test]
fn a_panic_is_an_error_of_its_request_alone() {
    let trap = Trap.with_filter(Targets::new().with_target("apiserver_server", Level::DEBUG));
    tracing::subscriber::set_global_default(tracing_subscriber::registry().with(trap)).expect("no other test logs");
    // Fewer seats than panics: one that a panic kept would be missed.
    let cluster =
        Cluster::told(&[], |config, _| (config.requests_max, config.authentication.bootstrap_tokens) = (4, true));
    cluster.trust_alice();

    // Before it is known who asks: a bootstrap token that proves nobody.
    let secret = json!({"metadata": {"name": "bootstrap-token-faulty"}});
    assert_eq!(post(&cluster, "/api/v1/namespaces/kube-system/secrets", &secret).0, StatusCode::CREATED);
    let read = ("GET", "s3cret", "");
    assert_eq!(codes(&cluster, &[read, ("GET", "faulty.0123456789abcdef", ""), read]), [200, 500, 200]);

    // In the middle of a write, which has a seat: a webhook that is passed over.
    let nowhere = "127.0.0.1:1".parse().expect("an address");
    configure(&cluster, "validatingwebhookconfigurations", "faulty.sea.example", nowhere, "Ignore");
    until("nothing panics", || {
        let (status, told) = post(&cluster, &format!("{MAPS}?dryRun=All"), &json!({"metadata": {"name": "m"}}));
        status == 500 && told["message"].as_str().is_some_and(|why| why.contains("caused apiserver to panic"))
    });
    let write = ("POST", "s3cret", r#"{"metadata": {"name": "m"}}"#);
    assert_eq!(codes(&cluster, &[write, read].repeat(20)), [500, 200].repeat(20));

    // Nothing of it was written, and nothing stays locked.
    assert_eq!(call(&cluster, Method::GET, &format!("{MAPS}/m"), &[], b"").0, StatusCode::NOT_FOUND);
    let hook = format!("{GROUP}/validatingwebhookconfigurations/faulty.sea.example");
    assert_eq!(call(&cluster, Method::DELETE, &hook, &[], b"").0, StatusCode::OK);
    until("the write fails still", || codes(&cluster, &[write]) == [201]);
}
