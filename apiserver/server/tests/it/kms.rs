//! Secrets whose keys another program looks after.

use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixListener};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use apiserver_server::StoreConfig;
use bytes::{BufMut as _, Bytes, BytesMut};
use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message as _;
use serde_json::json;

use crate::cluster::Cluster;
use crate::judges::{until, within};
use crate::outages::Watch;
use crate::settings::{ENCRYPTION, encrypt_by, rewritten, stored, with_a_secret};
use crate::wire::{MAPS, call, post};

const SECRETS: &str = "/api/v1/namespaces/default/secrets";

/// All messages of the protocol begin so.
#[derive(Clone, PartialEq, prost::Message)]
struct Said {
    #[prost(bytes = "vec", tag = "1")]
    first: Vec<u8>,
    #[prost(string, tag = "2")]
    second: String,
    #[prost(string, tag = "3")]
    third: String,
}

/// Seals by turning every bit, which a test can do without.
fn answer(method: &str, asked: &Said, key: usize) -> Said {
    let turned = || asked.first.iter().map(|byte| !byte).collect();
    match method {
        "/v2.KeyManagementService/Status" => {
            Said { first: b"v2".to_vec(), second: "ok".to_owned(), third: format!("k{key}") }
        }
        "/v2.KeyManagementService/Encrypt" => Said { first: turned(), second: format!("k{key}"), third: String::new() },
        "/v2.KeyManagementService/Decrypt" => Said { first: turned(), ..Said::default() },
        other => panic!("{other} is asked for"),
    }
}

type Body = http_body_util::combinators::BoxBody<Bytes, std::convert::Infallible>;

/// What a test sees of a service, and tells it.
#[derive(Default)]
struct Plugin {
    /// Seeds that it opened.
    opened: AtomicUsize,
    /// The number of its key.
    key: AtomicUsize,
    is_away: AtomicBool,
    /// Calls that came meanwhile.
    missed: AtomicUsize,
}

async fn serve(request: Request<Incoming>, plugin: Arc<Plugin>) -> Result<Response<Body>, hyper::Error> {
    if plugin.is_away.load(Ordering::Relaxed) {
        plugin.missed.fetch_add(1, Ordering::Relaxed);
        return Ok(Response::builder().status(503).body(Body::default()).expect("an answer"));
    }
    let method = request.uri().path().to_owned();
    plugin.opened.fetch_add(usize::from(method.ends_with("Decrypt")), Ordering::Relaxed);
    let body = request.into_body().collect().await?.to_bytes();
    let answered = answer(&method, &Said::decode(&body[5..]).expect("a message"), plugin.key.load(Ordering::Relaxed))
        .encode_to_vec();
    let mut out = BytesMut::new();
    out.put_u8(0);
    out.put_u32(answered.len() as u32);
    out.put_slice(&answered);
    let ended = HeaderMap::from_iter([("grpc-status".parse().expect("a name"), HeaderValue::from_static("0"))]);
    let body = Full::new(out.freeze()).with_trailers(async { Some(Ok(ended)) }).boxed();
    Ok(Response::builder().header("content-type", "application/grpc").body(body).expect("an answer"))
}

/// A key management service.
fn plugin(socket: &Path) -> Arc<Plugin> {
    let name = socket.to_str().and_then(|path| path.strip_prefix("/@"));
    let address = name.map_or_else(|| SocketAddr::from_pathname(socket), SocketAddr::from_abstract_name);
    let listener = UnixListener::bind_addr(&address.expect("an address")).expect("a socket");
    listener.set_nonblocking(true).expect("non-blocking");
    let plugin = Arc::<Plugin>::default();
    let own = plugin.clone();
    let serving = async move {
        let listener = tokio::net::UnixListener::from_std(listener).expect("a listener");
        while let Ok((stream, _)) = listener.accept().await {
            let own = own.clone();
            let service = hyper::service::service_fn(move |request| serve(request, own.clone()));
            let builder = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
            tokio::spawn(builder.serve_connection(TokioIo::new(stream), service));
        }
    };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().expect("a runtime");
    std::thread::spawn(move || runtime.block_on(serving));
    plugin
}

fn configuration(socket: &Path) -> String {
    let kms = json!({"apiVersion": "v2", "name": "plugin", "endpoint": format!("unix://{}", socket.display())});
    let resources = json!([{"resources": ["secrets"], "providers": [{"kms": kms}, {"identity": {}}]}]);
    json!({"kind": "EncryptionConfiguration", "apiVersion": "apiserver.config.k8s.io/v1", "resources": resources})
        .to_string()
}

/// Another server over the same store.
fn beside(first: &Cluster, file: &str) -> Cluster {
    Cluster::told(&[("encryption", file)], |config, place| {
        config.encryption = Some(place("encryption"));
        config.store = StoreConfig::Remote { endpoints: vec![first.store.clone()], tls: None };
    })
}

/// A service with its socket in a folder, and two servers over one store, of which neither knows the other's seed.
fn two_servers(dir: &Path) -> (Arc<Plugin>, [Cluster; 2]) {
    let socket = dir.join("kms.sock");
    let (plugin, file) = (plugin(&socket), configuration(&socket));
    let first = Cluster::told(&[("encryption", &file)], |config, place| config.encryption = Some(place("encryption")));
    let second = beside(&first, &file);
    first.trust_alice();
    (plugin, [first, second])
}

#[test]
fn a_secret_that_cannot_be_read_is_not_left_out_and_stops_nothing_else() {
    let dir = tempfile::tempdir().expect("a folder");
    let (plugin, [first, second]) = two_servers(dir.path());
    let [mut secrets, mut maps] = [SECRETS, MAPS].map(|path| Watch::open(&first, &format!("{path}?watch=true")));

    plugin.is_away.store(true, Ordering::Relaxed);
    for path in [SECRETS, MAPS] {
        assert_eq!(post(&second, path, &json!({"metadata": {"name": "a"}})).0, StatusCode::CREATED);
    }
    assert_eq!(maps.next(), "a");
    // The second if a write came between its list and its place in the hub, so that it watches the store itself.
    assert!(["410", "503"].contains(&secrets.next().as_str()));
    let from_before = || Watch::open(&first, &format!("{SECRETS}?watch=true&resourceVersion=1")).next();
    assert_eq!(from_before(), "503");
    plugin.is_away.store(false, Ordering::Relaxed);
    assert_eq!(from_before(), "a");
}

/// Were it to hang, each call would delay all other changes, those of roles too.
#[test]
fn a_service_that_has_failed_is_not_waited_for_with_each_change() {
    let dir = tempfile::tempdir().expect("a folder");
    let (plugin, [first, second]) = two_servers(dir.path());
    let mut maps = Watch::open(&first, &format!("{MAPS}?watch=true"));
    plugin.is_away.store(true, Ordering::Relaxed);
    let names = ["a", "b", "c", "d", "e", "f"];
    for name in names {
        for path in [SECRETS, MAPS] {
            assert_eq!(post(&second, path, &json!({"metadata": {"name": name}})).0, StatusCode::CREATED);
        }
        assert_eq!(maps.next(), name);
    }
    // Each server also asks once a minute whether it has another key.
    assert!(plugin.missed.load(Ordering::Relaxed) < names.len() - 1);
}

#[test]
fn a_service_is_asked_for_a_seed_and_not_for_each_secret() {
    let dir = tempfile::tempdir().expect("a folder");
    let socket = dir.path().join("kms.sock");
    let Plugin { opened, key, .. } = &*plugin(&socket);
    let file = configuration(&socket);
    let first = Cluster::told(&[("encryption", &file)], |config, place| config.encryption = Some(place("encryption")));
    for name in ["a", "b", "c"] {
        let secret = json!({"metadata": {"name": name}, "data": {"password": "aHVudGVyMg=="}});
        assert_eq!(post(&first, SECRETS, &secret).0, StatusCode::CREATED);
    }
    let lies = stored(&first, "/registry/core/secrets/default/a");
    assert!(lies.starts_with("k8s:enc:kms:v2:plugin:") && !lies.contains("password"), "{lies}");
    assert_eq!(opened.load(Ordering::Relaxed), 0, "it knows its own seed");

    // Another server over the same store has to ask, once.
    let second = beside(&first, &file);
    let (_, list) = call(&second, Method::GET, SECRETS, &[], b"");
    let read = list["items"].as_array().into_iter().flatten().filter(|one| one["data"]["password"] == "aHVudGVyMg==");
    assert_eq!(read.count(), 3, "{list}");
    assert_eq!(opened.load(Ordering::Relaxed), 1);

    // The service takes another key, of which a server hears within a minute: what is written as it is moves to that.
    let merge = [("content-type", "application/merge-patch+json")];
    let rewritten = || {
        let (status, mut secret) = call(&second, Method::PATCH, &format!("{SECRETS}/a"), &merge, b"{}");
        assert_eq!(status, StatusCode::OK);
        secret["metadata"]["resourceVersion"].take()
    };
    let before = rewritten();
    key.store(7, Ordering::Relaxed);
    within(Duration::from_secs(120), || if rewritten() == before { Err("it isn't written anew") } else { Ok(()) });
    assert!(stored(&first, "/registry/core/secrets/default/a").contains("\u{12}\u{2}k7"));
}

#[test]
fn a_service_takes_over_from_a_key_of_the_file_once_it_answers() {
    let cluster = with_a_secret(true);
    let socket = cluster.dir.path().join("kms.sock");
    let plugin = plugin(&socket);
    plugin.is_away.store(true, Ordering::Relaxed);
    let first = format!("- kms: {{apiVersion: v2, name: plugin, endpoint: 'unix://{}'}}\n  - aesgcm", socket.display());
    encrypt_by(&cluster, &ENCRYPTION.replace("- aesgcm", &first));
    until("it isn't asked again", || plugin.missed.load(Ordering::Relaxed) > 1);
    assert_eq!(rewritten(&cluster), "k8s:enc:aesgcm:v1:first");
    plugin.is_away.store(false, Ordering::Relaxed);
    until("it doesn't take over", || rewritten(&cluster) == "k8s:enc:kms:v2:plugin");
}

#[test]
fn a_service_may_have_an_abstract_socket() {
    let (_, [first, second]) = two_servers(Path::new(&format!("/@keelson-{}", std::process::id())));
    assert_eq!(post(&first, SECRETS, &json!({"metadata": {"name": "a"}})).0, StatusCode::CREATED);
    assert_eq!(call(&second, Method::GET, &format!("{SECRETS}/a"), &[], b"").0, StatusCode::OK);
}
