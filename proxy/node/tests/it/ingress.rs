//! Ingresses as clients outside meet them: curl, over HTTP, HTTPS and HTTP/2, and a change of protocol.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::time::Duration;

use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use rcgen::{CertificateParams, KeyPair};
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use crate::api::{FakeApi, Kind};
use crate::network::{NODE, Network, PODS, must, pod_address};
use crate::{eventually, runtime, service, terminating};

const PORT: u16 = 9000;

/// The pods that have begun to read a request for `/two/slow`; one test asks for that.
static SLOW: Mutex<Vec<String>> = Mutex::new(Vec::new());

/// An HTTP server in a pod: says who it is and what it was asked; speaks `echo` to who asks for that.
fn serve(network: &Network, index: usize) {
    let (ready, listening) = std::sync::mpsc::channel();
    // Ends with the test's process.
    network.inside(PODS[index], move || {
        let listener = TcpListener::bind((pod_address(index), PORT)).expect("a listener");
        ready.send(()).expect("a waiting test");
        for stream in listener.incoming().flatten() {
            std::thread::spawn(move || answer(stream, PODS[index]));
        }
    });
    listening.recv().expect("a server");
}

fn answer(mut stream: TcpStream, pod: &str) {
    let mut head = Vec::new();
    let (mut byte, mut is_kept) = ([0], false);
    while stream.read_exact(&mut byte).is_ok() {
        head.push(byte[0]);
        if !head.ends_with(b"\r\n\r\n") {
            continue;
        }
        let asked = String::from_utf8_lossy(&head).to_lowercase();
        head.clear();
        // As if its patience with an idle connection had ended just now.
        if std::mem::replace(&mut is_kept, true) && asked.contains(" /late ") {
            return;
        }
        if asked.contains("upgrade: echo") {
            let _ =
                stream.write_all(b"HTTP/1.1 101 Switching Protocols\r\nconnection: upgrade\r\nupgrade: echo\r\n\r\n");
            while stream.read_exact(&mut byte).is_ok() && stream.write_all(&byte).is_ok() {}
            return;
        }
        // Tells the test that a request has come this far, before its body is waited for.
        if asked.starts_with("post /two/slow") {
            SLOW.lock().push(pod.to_owned());
        }
        let length = asked.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let mut sent = String::new();
        let _ = (&stream).take(length.unwrap_or(0)).read_to_string(&mut sent);
        let body = format!("{pod} heard {asked}{sent}");
        let _ = write!(stream, "HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    }
}

fn backend(name: &str) -> Value {
    json!({"service": {"name": name, "port": {"number": 80}}})
}

fn slice(service: &str, pods: &[usize]) -> Value {
    let mut slice = crate::slice(service, pods);
    slice["ports"] = json!([{"name": "tcp", "port": PORT}]);
    slice
}

/// A Secret with a certificate for a host, and the certificate.
fn secret(name: &str, host: &str) -> (Value, String) {
    let key = KeyPair::generate().expect("a key");
    let certificate = CertificateParams::new([host.to_owned()]).expect("a host").self_signed(&key).expect("signed");
    let data = [("tls.crt", certificate.pem()), ("tls.key", key.serialize_pem())];
    let data: serde_json::Map<String, Value> = data
        .into_iter()
        .map(|(file, pem)| {
            (file.to_owned(), serde_json::to_value(k8s_openapi::ByteString(pem.into_bytes())).expect("text"))
        })
        .collect();
    let object = json!({"metadata": {"namespace": "default", "name": name}, "type": "kubernetes.io/tls", "data": data});
    (object, certificate.pem())
}

fn curl(network: &Network, arguments: &[&str]) -> String {
    let host = network.name("outside");
    let resolve = |port: u16| format!("*:{port}:{NODE}");
    let output = Command::new("ip")
        .args([
            "netns",
            "exec",
            &host,
            "curl",
            "-s",
            "--max-time",
            "3",
            "--resolve",
            &resolve(80),
            "--resolve",
            &resolve(443),
        ])
        .args(arguments)
        .output()
        .expect("curl");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

struct Running {
    shutdown: CancellationToken,
    thread: Option<std::thread::JoinHandle<()>>,
}

impl Drop for Running {
    fn drop(&mut self) {
        self.shutdown.cancel();
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

fn start(network: &Network, api: &FakeApi) -> Running {
    let class = json!({"metadata": {"name": "keelson"}, "spec": {"controller": proxy_node::ingress::CONTROLLER}});
    api.put(Kind::IngressClass, class);
    for (name, pods) in [("one", &[0][..]), ("two", &[1, 2])] {
        api.put(Kind::Service, service(name, crate::WEB, None, json!({})));
        api.put(Kind::EndpointSlice, slice(name, pods));
    }
    (0..PODS.len()).for_each(|index| serve(network, index));
    let shutdown = CancellationToken::new();
    let (api, token) = (api.clone(), shutdown.clone());
    let thread = network.inside("node", move || {
        let config =
            proxy_node::ingress::Config { http: (NODE, 80).into(), https: (NODE, 443).into(), addresses: vec![NODE] };
        runtime().block_on(async move { proxy_node::ingress::run(api.client(), config, token).await });
    });
    Running { shutdown, thread: Some(thread) }
}

fn ingress(api: &FakeApi, secret: &str) {
    let path = |path: &str, kind: &str, name: &str| json!({"path": path, "pathType": kind, "backend": backend(name)});
    let rules =
        json!([{"host": "a.example", "http": {"paths": [path("/", "Prefix", "one"), path("/two", "Prefix", "two")]}}]);
    let tls = json!([{"hosts": ["a.example"], "secretName": secret}]);
    api.put(
        Kind::Ingress,
        json!({"metadata": {"namespace": "default", "name": "i"},
        "spec": {"ingressClassName": "keelson", "rules": rules, "tls": tls}}),
    );
}

#[test]
fn requests_find_their_service_by_host_and_path() {
    let (network, api) = (Network::new(), FakeApi::default());
    let _running = start(&network, &api);
    ingress(&api, "none");
    eventually("an answer", || {
        curl(&network, &["http://a.example/x?y=1"]).starts_with("pod1 heard get /x?y=1 http/1.1")
    });
    let heard = curl(
        &network,
        &["-H", "x-forwarded-for: 1.2.3.4", "-H", "connection: secret", "-H", "secret: s", "http://a.example/"],
    );
    assert!(heard.contains("host: a.example") && heard.contains("x-forwarded-for: 192.168.77.2"), "{heard}");
    assert!(!heard.contains("1.2.3.4") && !heard.contains("secret"), "{heard}");
    let two: BTreeSet<String> =
        (0..8).map(|_| curl(&network, &["http://a.example/two/x"]).chars().take(4).collect()).collect();
    assert_eq!(two.into_iter().collect::<Vec<_>>(), ["pod2", "pod3"]);
    let code = |url: &str| curl(&network, &["-o", "/dev/null", "-w", "%{http_code}", url]);
    assert_eq!(code("http://b.example/"), "404");
    // An endpoint that isn't there is passed over, one that ends gets nothing new.
    let mut gone = slice("two", &[1, 2]);
    gone["endpoints"][0]["addresses"] = json!(["10.244.0.99"]);
    api.put(Kind::EndpointSlice, gone);
    eventually("the other", || curl(&network, &["http://a.example/two"]).starts_with("pod3"));
    assert_eq!(curl(&network, &["--max-time", "9", "http://a.example/two"]).get(..4), Some("pod3"));
    api.delete(Kind::EndpointSlice, "two-1");
    eventually("nobody", || code("http://a.example/two") == "503");
}

/// Here the status never stays, as beside a controller that was given other addresses.
#[test]
fn an_address_that_is_taken_out_again_and_again_is_not_fought_for() {
    let (network, api, begun) = (Network::new(), FakeApi::default(), std::time::Instant::now());
    let _running = start(&network, &api);
    for _ in 0..20 {
        ingress(&api, "none");
        eventually("an answer", || curl(&network, &["http://a.example/"]).starts_with("pod1"));
    }
    eventually("its address", || api.patches() > 0);
    assert!(api.patches() as u64 <= 1 + begun.elapsed().as_secs() / 10, "{} writes", api.patches());
}

#[test]
fn certificates_are_served_and_renewed() {
    let (network, api) = (Network::new(), FakeApi::default());
    let _running = start(&network, &api);
    ingress(&api, "pair");
    let file = tempfile::NamedTempFile::new().expect("a file");
    let path = file.path().display().to_string();
    for _ in 0..2 {
        let (object, certificate) = secret("pair", "a.example");
        std::fs::write(file.path(), certificate).expect("written");
        api.put(Kind::Secret, object);
        let ask = || curl(&network, &["--cacert", &path, "-w", " by HTTP/%{http_version}", "https://a.example/"]);
        eventually("an answer to who trusts this certificate only", || ask().starts_with("pod1"));
        assert!(ask().ends_with(" by HTTP/2") && ask().contains("x-forwarded-proto: https"), "{}", ask());
    }
    // No certificate is made out to it.
    assert_eq!(curl(&network, &["-k", "https://b.example/"]), "");
}

#[test]
fn a_backend_that_says_so_is_asked_by_http2() {
    let (network, api) = (Network::new(), FakeApi::default());
    let _running = start(&network, &api);
    // Ends with the test's process.
    network.inside(PODS[0], || {
        runtime().block_on(async {
            let listener = tokio::net::TcpListener::bind((pod_address(0), PORT + 1)).await.expect("a listener");
            let echo = hyper::service::service_fn(|asked: http::Request<hyper::body::Incoming>| async move {
                let times = if asked.uri().path() == "/large" { 1 << 20 } else { 1 };
                http::Response::builder().body(format!("{:?} {}", asked.version(), asked.uri()).repeat(times))
            });
            while let Ok((stream, _)) = listener.accept().await {
                let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
                tokio::spawn(server.serve_connection(TokioIo::new(stream), echo));
            }
        });
    });
    let (mut service, mut slice) = (service("one", crate::WEB, None, json!({})), slice("one", &[0]));
    service["spec"]["ports"][0]["appProtocol"] = "kubernetes.io/h2c".into();
    slice["ports"][0]["port"] = (PORT + 1).into();
    api.put(Kind::Service, service);
    api.put(Kind::EndpointSlice, slice);
    ingress(&api, "none");
    let ask = || curl(&network, &["http://a.example/x"]);
    eventually("an answer", || ask().starts_with("HTTP/2.0 "));
    assert_eq!(ask(), "HTTP/2.0 http://a.example/x");

    // All share one connection to it, and who doesn't read holds up nobody.
    let _stalled = [(); 4].map(|()| {
        let mut stream = begin(&network, "GET /large HTTP/1.1\r\nhost: a.example");
        stream.read_exact(&mut [0]).expect("the answer begins");
        stream
    });
    let whole = curl(&network, &["--max-time", "30", "http://a.example/large"]);
    assert_eq!(whole.len(), "HTTP/2.0 http://a.example/large".len() << 20);
}

/// A connection from outside, on which the head of a request has been sent.
fn begin(network: &Network, head: &str) -> TcpStream {
    let connecting = network.inside("outside", || TcpStream::connect((NODE, 80)).expect("a server"));
    let mut stream = connecting.join().expect("a client");
    stream.set_read_timeout(Some(Duration::from_secs(30))).expect("a timeout");
    write!(stream, "{head}\r\n\r\n").expect("sent");
    stream
}

/// It takes longer than an endpoint may for its answer.
#[test]
fn an_upload_may_take_as_long_as_it_comes_further() {
    let (network, api) = (Network::new(), FakeApi::default());
    let _running = start(&network, &api);
    ingress(&api, "none");
    eventually("an answer", || who(&network, "http://a.example/") == "pod1");
    let mut stream = begin(&network, "PUT / HTTP/1.1\r\nhost: a.example\r\ncontent-length: 3");
    for _ in 0..3 {
        std::thread::sleep(Duration::from_secs(21));
        stream.write_all(b"x").expect("sent");
    }
    let mut status = [0; 12];
    stream.read_exact(&mut status).expect("an answer");
    assert_eq!(String::from_utf8_lossy(&status), "HTTP/1.1 200");
}

#[test]
fn protocols_can_be_changed() {
    let (network, api) = (Network::new(), FakeApi::default());
    let _running = start(&network, &api);
    ingress(&api, "none");
    eventually("an answer", || curl(&network, &["http://a.example/"]).starts_with("pod1"));
    let client = network.inside("outside", || {
        let mut stream = TcpStream::connect((NODE, 80)).expect("a server");
        stream.set_read_timeout(Some(Duration::from_secs(5))).expect("a timeout");
        stream
            .write_all(b"GET / HTTP/1.1\r\nhost: a.example\r\nconnection: Upgrade\r\nupgrade: echo\r\n\r\n")
            .expect("sent");
        let (mut head, mut byte) = (Vec::new(), [0]);
        while !head.ends_with(b"\r\n\r\n") {
            stream.read_exact(&mut byte).expect("an answer");
            head.push(byte[0]);
        }
        stream.write_all(b"hello").expect("sent");
        let mut word = [0; 5];
        stream.read_exact(&mut word).expect("an echo");
        (String::from_utf8_lossy(&head).into_owned(), word)
    });
    let (head, word) = client.join().expect("a client");
    assert!(head.starts_with("HTTP/1.1 101"), "{head}");
    assert_eq!(&word, b"hello");
}

/// Browsers send each cookie in a field of its own by HTTP/2; servers of HTTP/1.1 read one field.
#[test]
fn cookies_arrive_in_one_field() {
    let (network, api) = (Network::new(), FakeApi::default());
    let _running = start(&network, &api);
    ingress(&api, "pair");
    api.put(Kind::Secret, secret("pair", "a.example").0);
    let ask = || curl(&network, &["-k", "--http2", "-H", "cookie: a=1", "-H", "cookie: b=2", "https://a.example/"]);
    eventually("an answer", || ask().starts_with("pod1"));
    let heard = ask();
    assert_eq!(heard.lines().filter(|line| line.starts_with("cookie")).collect::<Vec<_>>(), ["cookie: a=1; b=2"]);
}

/// Which pod answers.
fn who(network: &Network, url: &str) -> String {
    curl(network, &[url]).chars().take(4).collect()
}

#[test]
fn endpoints_take_turns_whatever_other_services_are_asked() {
    let (network, api) = (Network::new(), FakeApi::default());
    let _running = start(&network, &api);
    api.put(Kind::EndpointSlice, slice("one", &[0, 1]));
    ingress(&api, "none");
    eventually("both of the first", || who(&network, "http://a.example/") == "pod2");
    let (one, two): (BTreeSet<_>, BTreeSet<_>) =
        (0..4).map(|_| (who(&network, "http://a.example/"), who(&network, "http://a.example/two"))).unzip();
    assert_eq!(Vec::from_iter(one), ["pod1", "pod2"]);
    assert_eq!(Vec::from_iter(two), ["pod2", "pod3"]);
}

#[test]
fn a_body_goes_to_the_next_endpoint_if_one_refuses() {
    let (network, api) = (Network::new(), FakeApi::default());
    let _running = start(&network, &api);
    // Nobody listens on the node.
    let mut refusing = slice("one", &[0, 1]);
    refusing["endpoints"][1]["addresses"] = json!([NODE]);
    api.put(Kind::EndpointSlice, refusing);
    ingress(&api, "none");
    eventually("an answer", || who(&network, "http://a.example/") == "pod1");
    for _ in 0..4 {
        let heard = curl(&network, &["-d", "all of it", "http://a.example/"]);
        assert!(heard.starts_with("pod1 heard post") && heard.ends_with("\r\n\r\nall of it"), "{heard}");
    }
}

#[test]
fn an_endpoint_that_ends_finishes_its_requests_and_gets_no_more() {
    let (network, api) = (Network::new(), FakeApi::default());
    let _running = start(&network, &api);
    ingress(&api, "none");
    let mut ending = slice("two", &[1, 2]);
    ending["endpoints"][0]["conditions"] = terminating(true);
    let only = |pod: &str| (0..4).all(|_| who(&network, "http://a.example/two") == pod);
    for after in [ending, slice("two", &[2])] {
        api.put(Kind::EndpointSlice, slice("two", &[1]));
        eventually("one endpoint", || only("pod2"));
        let connected = network.inside("outside", || TcpStream::connect((NODE, 80)));
        let mut stream = connected.join().expect("a thread").expect("a server");
        stream.set_read_timeout(Some(crate::PATIENCE)).expect("a timeout");
        let head = "POST /two/slow HTTP/1.1\r\nhost: a.example\r\nconnection: close\r\ncontent-length: 12";
        write!(stream, "{head}\r\n\r\nbefore ").expect("sent");
        eventually("a request under way", || SLOW.lock().pop().as_deref() == Some("pod2"));
        api.put(Kind::EndpointSlice, after);
        eventually("the other endpoint alone", || only("pod3"));
        stream.write_all(b"after").expect("sent");
        let mut heard = String::new();
        stream.read_to_string(&mut heard).expect("an answer");
        assert!(heard.contains("pod2 heard post") && heard.ends_with("before after"), "{heard}");
    }
}

#[test]
fn no_path_climbs_out_of_its_prefix() {
    let (network, api) = (Network::new(), FakeApi::default());
    let _running = start(&network, &api);
    ingress(&api, "none");
    eventually("an answer", || who(&network, "http://a.example/?to=/../x") == "pod1");
    for url in ["http://a.example/two/../admin", "http://a.example/two/%2e%2E/admin"] {
        assert_eq!(curl(&network, &["--path-as-is", "-o", "/dev/null", "-w", "%{http_code}", url]), "400", "{url}");
    }
}

#[test]
fn a_request_without_a_path_reaches_no_other_port() {
    let (network, api) = (Network::new(), FakeApi::default());
    let _running = start(&network, &api);
    let spec = json!({"ingressClassName": "keelson", "defaultBackend": backend("one")});
    api.put(Kind::Ingress, json!({"metadata": {"namespace": "default", "name": "i"}, "spec": spec}));
    eventually("an answer", || who(&network, "http://a.example/") == "pod1");
    assert_eq!(curl(&network, &["--request-target", "*", "http://a.example"]), "no path is named\n");
}

#[test]
fn every_answer_names_a_server() {
    let (network, api) = (Network::new(), FakeApi::default());
    let _running = start(&network, &api);
    ingress(&api, "none");
    eventually("an answer", || who(&network, "http://a.example/") == "pod1");
    for url in ["http://a.example/", "http://b.example/"] {
        assert!(curl(&network, &["-i", url]).contains("\r\nserver: keelson\r\n"), "{url}");
    }
}

#[test]
fn what_does_no_harm_is_asked_again_if_a_kept_connection_closes() {
    let (network, api) = (Network::new(), FakeApi::default());
    let _running = start(&network, &api);
    ingress(&api, "none");
    eventually("an answer", || who(&network, "http://a.example/") == "pod1");
    let code =
        |method| curl(&network, &["-X", method, "-o", "/dev/null", "-w", "%{http_code}", "http://a.example/late"]);
    assert_eq!(code("GET"), "200");
    assert_eq!(code("POST"), "502");
}

/// Debian's nginx on a host, until it is dropped.
struct Nginx(std::process::Child, #[expect(dead_code, reason = "it goes with this")] tempfile::TempDir);

impl Nginx {
    fn start(network: &Network, host: &str, http: &str) -> Self {
        let dir = tempfile::tempdir().expect("a folder");
        let head =
            "daemon off; pid pid; error_log stderr; events {} http { access_log off; keepalive_requests 1000000;";
        // The folders that it was built for are there only where it is installed.
        let folders =
            ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|of| format!("{of}_temp_path {of};")).concat();
        std::fs::write(dir.path().join("conf"), format!("{head} {folders} {http} }}")).expect("written");
        let program = std::env::var("KEELSON_NGINX").unwrap_or_else(|_| "/usr/sbin/nginx".to_owned());
        let mut nginx = Command::new("ip");
        nginx.args(["netns", "exec", &network.name(host), &program, "-c", "conf", "-p"]).arg(dir.path());
        Self(nginx.spawn().expect("nginx"), dir)
    }
}

impl Drop for Nginx {
    fn drop(&mut self) {
        // Killed outright, it would leave its worker behind.
        let _ = Command::new("kill").arg(self.0.id().to_string()).status();
        let _ = self.0.wait();
    }
}

/// One thread each, before the same server. The rates tell something where `cargo xtask bench cluster` gives this the machine.
#[test]
fn under_load_beside_nginx_no_request_fails() {
    let (turns, duration) = if std::env::var_os("KEELSON_MEASURE").is_some() { (5, "-d4") } else { (1, "-d1") };
    let (network, api) = (Network::new(), FakeApi::default());
    let _running = start(&network, &api);
    let mut slice = slice("one", &[0]);
    slice["ports"][0]["port"] = 81.into();
    api.put(Kind::EndpointSlice, slice);
    ingress(&api, "none");
    let _server = Nginx::start(&network, PODS[0], "server { listen 81; return 200 hello; }");
    let passing = format!(
        "upstream pods {{ server {}:81; keepalive 256; keepalive_requests 1000000; }} server {{ listen 81; location / {{
        proxy_pass http://pods; proxy_http_version 1.1; proxy_set_header Connection ''; proxy_set_header Host $host;
        proxy_set_header X-Forwarded-For $remote_addr; proxy_set_header X-Forwarded-Proto $scheme; }} }}",
        pod_address(0)
    );
    let _theirs = Nginx::start(&network, "node", &passing);
    let rate = |port: u16| -> f64 {
        let (host, url) = (network.name("outside"), format!("http://{NODE}:{port}/"));
        eventually("an answer", || curl(&network, &["-HHost: a.example", &url]) == "hello");
        let said = must("ip", &["netns", "exec", &host, "wrk", "-t1", "-c64", duration, "-HHost: a.example", &url]);
        assert!(!said.contains("Non-2xx") && !said.contains("errors"), "{said}");
        said.lines().find_map(|line| line.strip_prefix("Requests/sec:")?.trim().parse().ok()).expect("a rate")
    };
    let mut runs: Vec<_> =
        (0..turns).map(|_| (rate(80), rate(81))).map(|(ours, theirs)| (ours / theirs, ours, theirs)).collect();
    runs.sort_by(|a, b| a.0.total_cmp(&b.0));
    println!("ratio, ours and nginx's requests a second: {runs:.2?}");
}

#[test]
fn a_client_who_says_nothing_loses_his_place() {
    let (network, api) = (Network::new(), FakeApi::default());
    let _running = start(&network, &api);
    ingress(&api, "none");
    eventually("an answer", || who(&network, "http://a.example/") == "pod1");
    let connected = network.inside("outside", || TcpStream::connect((NODE, 80)));
    let mut stream = connected.join().expect("a thread").expect("a server");
    stream.set_read_timeout(Some(Duration::from_secs(90))).expect("a timeout");
    assert_eq!(stream.read(&mut [0]).expect("an end"), 0);
}

#[test]
fn a_client_whose_body_comes_behind_his_refusal_keeps_his_connection() {
    let (network, api) = (Network::new(), FakeApi::default());
    let _running = start(&network, &api);
    ingress(&api, "none");
    eventually("an answer", || who(&network, "http://a.example/") == "pod1");
    let connected = network.inside("outside", || TcpStream::connect((NODE, 80)));
    let mut stream = connected.join().expect("a thread").expect("a server");
    stream.set_read_timeout(Some(Duration::from_secs(30))).expect("a timeout");
    stream.write_all(b"POST /.. HTTP/1.1\r\nhost: a.example\r\ncontent-length: 4\r\n\r\n").expect("sent");
    let mut code = [0; 12];
    stream.read_exact(&mut code).expect("an answer");
    assert_eq!(&code, b"HTTP/1.1 400");
    stream.write_all(b"bodyGET / HTTP/1.1\r\nhost: a.example\r\nconnection: close\r\n\r\n").expect("sent");
    let mut rest = String::new();
    stream.read_to_string(&mut rest).expect("an end");
    assert!(rest.contains("pod1 heard get /"), "{rest}");
}

#[test]
fn a_client_neither_speaks_for_the_proxy_nor_gets_past_it() {
    let (network, api) = (Network::new(), FakeApi::default());
    let _running = start(&network, &api);
    ingress(&api, "none");
    eventually("an answer", || who(&network, "http://a.example/") == "pod1");
    let said = ["Forwarded: for=10.0.0.1", "X-Forwarded-Scheme: https", "Proxy: elsewhere", "Upgrade: H2C"];
    let arguments: Vec<_> = said.iter().chain(&["Connection: upgrade"]).flat_map(|field| ["-H", field]).collect();
    let heard = curl(&network, &[&arguments[..], &["http://a.example/"]].concat());
    assert!(heard.starts_with("pod1 heard") && !said.iter().any(|one| heard.contains(&one.to_lowercase())), "{heard}");
}
