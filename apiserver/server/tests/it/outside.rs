//! Somebody outside who is asked over HTTPS: a webhook, a provider of identities.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::TryFutureExt as _;
use http::request::Parts;
use http::{Request, Response};
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper_util::rt::TokioIo;
use rustls::server::WebPkiClientVerifier;
use serde_json::Value;
use tokio_rustls::TlsAcceptor;

/// Answers a request, which has its sender's address and certificate as extensions, and its body. Null: never.
/// With a member `@code` that is all, and a `Location`, which `@location` may name. With `@slow` the body comes 2 s after the head.
/// `@text` is a body that is no JSON.
type Answer = dyn Fn(&Parts, &Value) -> Value + Send + Sync;

fn acceptor(dir: &Path) -> TlsAcceptor {
    let read = |name: &str| std::fs::read(dir.join(name)).expect("a file");
    let chain = rustls_pemfile::certs(&mut read("server.crt").as_slice()).map(|c| c.expect("a certificate")).collect();
    let key = rustls_pemfile::private_key(&mut read("server.key").as_slice()).expect("readable").expect("a key");
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let mut roots = rustls::RootCertStore::empty();
    roots.add_parsable_certificates(rustls_pemfile::certs(&mut read("ca.crt").as_slice()).flatten());
    let clients = WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone()).allow_unauthenticated();
    let tls = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .expect("versions")
        .with_client_cert_verifier(clients.build().expect("a CA"))
        .with_single_cert(chain, key)
        .expect("a certificate");
    TlsAcceptor::from(Arc::new(tls))
}

async fn reply(
    mut request: Request<Incoming>,
    answer: Arc<Answer>,
) -> Result<Response<BoxBody<Bytes, Infallible>>, hyper::Error> {
    if request.headers().get("upgrade").is_some_and(|protocol| protocol == "echo") {
        tokio::spawn(hyper::upgrade::on(&mut request).map_ok(TokioIo::new).and_then(async |connection| {
            let (mut from, mut to) = tokio::io::split(connection);
            Ok(tokio::io::copy(&mut from, &mut to).await)
        }));
        let switched = Response::builder().status(101).header("connection", "upgrade").header("upgrade", "echo");
        return Ok(switched.body(BoxBody::default()).expect("an answer"));
    }
    let (parts, body) = request.into_parts();
    let body = body.collect().await?.to_bytes();
    let asked = serde_json::from_slice(&body).unwrap_or_default();
    match answer(&parts, &asked) {
        Value::Null => std::future::pending().await,
        answered if answered["@code"].is_u64() => {
            let code = answered["@code"].to_string();
            let location = answered["@location"].as_str().unwrap_or("https://elsewhere.example/");
            let head = Response::builder().status(code.as_str()).header("location", location);
            Ok(head.body(BoxBody::default()).expect("an answer"))
        }
        ref answered if let Some(text) = answered["@text"].as_str() => {
            Ok(Response::new(Full::new(Bytes::from(text.to_owned())).boxed()))
        }
        answered if answered["@slow"] == true => {
            let late = futures::stream::once(async move {
                // Being late is what was asked for.
                tokio::time::sleep(Duration::from_secs(2)).await;
                Ok::<_, Infallible>(Frame::data(Bytes::from(answered.to_string())))
            });
            Ok(Response::new(StreamBody::new(late).boxed()))
        }
        answered => Ok(Response::new(Full::new(Bytes::from(answered.to_string())).boxed())),
    }
}

/// Serves with the certificate of a cluster's folder until the test's process ends.
pub(crate) fn serve(dir: &Path, answer: impl Fn(&Parts, &Value) -> Value + Send + Sync + 'static) -> SocketAddr {
    let (acceptor, answer): (_, Arc<Answer>) = (acceptor(dir), Arc::new(answer));
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address");
    listener.set_nonblocking(true).expect("non-blocking");
    let serving = async move {
        let listener = tokio::net::TcpListener::from_std(listener).expect("a listener");
        while let Ok((stream, peer)) = listener.accept().await {
            let Ok(stream) = acceptor.accept(stream).await else { continue };
            let (answer, certificate) = (answer.clone(), stream.get_ref().1.peer_certificates().map(<[_]>::to_vec));
            let service = hyper::service::service_fn(move |mut request| {
                request.extensions_mut().insert(peer);
                request.extensions_mut().insert(certificate.clone());
                reply(request, answer.clone())
            });
            tokio::spawn(
                hyper::server::conn::http1::Builder::new()
                    .serve_connection(TokioIo::new(stream), service)
                    .with_upgrades(),
            );
        }
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    std::thread::spawn(move || runtime.block_on(serving));
    address
}
