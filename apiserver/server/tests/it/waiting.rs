//! Requests that wait, for somebody who never answers or for their own client: what they keep from others, and for how long.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::ops::Range;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use apiserver_core::meta;
use apiserver_server::Config;
use http::Method;
use serde_json::{Value, json};

use crate::access::Caller;
use crate::aggregated::put_behind;
use crate::cluster::{Cluster, Connection};
use crate::judges::until;
use crate::outside;
use crate::wire::{MAPS, call, post};

const BOATS: &str = "/apis/sea.example/v1/namespaces/default/boats";

/// A cluster with a server behind it that never answers for the boat `calm`, and tells when it is asked for that.
fn becalmed(change: impl FnOnce(&mut Config)) -> (Cluster, mpsc::Receiver<()>) {
    let cluster = Cluster::told(&[], |config, _| change(config));
    let (asked, heard) = mpsc::channel();
    let address = outside::serve(cluster.dir.path(), move |request, body| {
        if request.uri.path().contains("/calm") {
            asked.send(()).expect("the test listens");
            return Value::Null;
        }
        json!({"kind": "APIResourceList", "groupVersion": "sea.example/v1", "resources": [], "got": [request.method.as_str(), body]})
    });
    put_behind(&cluster, address.port());
    cluster.trust_alice();
    Caller::with_token(&cluster, "s3cret").until(BOATS, 200);
    (cluster, heard)
}

/// A request of alice's that was sent.
struct Asked(BufReader<Connection>);

impl Asked {
    fn get(cluster: &Cluster, path: &str, headers: &str) -> Self {
        let mut connection = cluster.connect();
        write!(connection, "GET {path} HTTP/1.1\r\nHost: here\r\nAuthorization: Bearer s3cret\r\n{headers}\r\n")
            .expect("sent");
        Self(BufReader::new(connection))
    }

    /// A creation of whose body only the beginning comes.
    fn unfinished(cluster: &Cluster, query: &str, promised: usize, sent: usize) -> Self {
        let mut connection = cluster.connect();
        let headers = format!("Host: here\r\nAuthorization: Bearer s3cret\r\nContent-Length: {promised}");
        write!(connection, "POST {MAPS}{query} HTTP/1.1\r\n{headers}\r\n\r\n").expect("sent");
        connection.write_all(&vec![b' '; sent]).expect("sent");
        Self(BufReader::new(connection))
    }

    /// The answer's lines up to an empty one, in lower case.
    fn head(&mut self) -> String {
        let lines = (&mut self.0).lines().map(|line| line.expect("an answer"));
        lines.take_while(|line| !line.is_empty()).collect::<Vec<_>>().join("\n").to_lowercase()
    }

    fn is_told_to_come_back(&mut self) -> bool {
        let head = self.head();
        head.starts_with("http/1.1 429") && head.contains("retry-after: 1")
    }
}

/// Requests that have all arrived at the other server.
fn waiting(cluster: &Cluster, heard: &mpsc::Receiver<()>, path: &str, count: usize) -> Vec<Asked> {
    let ask = |number| {
        let asked = Asked::get(cluster, path, "");
        heard.recv_timeout(Duration::from_secs(10)).unwrap_or_else(|_| panic!("request {number} isn't passed on"));
        asked
    };
    (0..count).map(ask).collect()
}

/// What fits into a mebibyte: a connection counts as 64 KiB, and 8 more until it is answered.
const WAITING: usize = 14;
const UPGRADED: usize = 15;

#[test]
fn who_waits_for_a_proxy_keeps_no_seat_but_pays_with_his_memory() {
    let (cluster, heard) = becalmed(|config| (config.requests_max, config.user_bytes_max) = (4, 1 << 20));
    let path = format!("{BOATS}/calm/proxy");
    let all = waiting(&cluster, &heard, &path, WAITING);
    assert!(Asked::get(&cluster, &path, "").is_told_to_come_back());
    let bob = Caller::with_certificate(&cluster, "admin").send(&["-H", "Impersonate-User: bob"], "/api");
    assert_eq!(bob.0, 200, "he has the same priority");
    drop(all);
    Caller::with_token(&cluster, "s3cret").until(BOATS, 200);
}

#[test]
fn a_connection_that_was_upgraded_is_paid_for_until_it_ends() {
    let (cluster, _) = becalmed(|config| config.user_bytes_max = 1 << 20);
    let alice = Caller::with_token(&cluster, "s3cret");
    let put = alice.send(&["-X", "PUT", "-d", "7"], &format!("{BOATS}/b/proxy"));
    assert_eq!(put.1["got"], json!(["PUT", 7]), "any method is passed on");
    let upgrade = || Asked::get(&cluster, &format!("{BOATS}/b/proxy"), "Connection: upgrade\r\nUpgrade: echo\r\n");
    let mut all: Vec<Asked> = Vec::new();
    for _ in 0..UPGRADED {
        let mut asked = upgrade();
        assert!(asked.head().starts_with("http/1.1 101"));
        asked.0.get_mut().write_all(b"ahoy\n\n").expect("sent");
        assert_eq!(asked.head(), "ahoy");
        all.push(asked);
    }
    assert!(upgrade().is_told_to_come_back());
    drop(all);
    alice.until(BOATS, 200);
}

#[test]
fn a_priority_level_that_is_full_refuses_its_own_and_nobody_else() {
    let (cluster, heard) = becalmed(|config| config.requests_max = 100);
    let group = "/apis/flowcontrol.apiserver.k8s.io/v1";
    let limited =
        json!({"nominalConcurrencyShares": 1, "borrowingLimitPercent": 0, "limitResponse": {"type": "Reject"}});
    let level = json!({"metadata": {"name": "narrow"}, "spec": {"type": "Limited", "limited": limited}});
    let (_, level) = post(&cluster, &format!("{group}/prioritylevelconfigurations"), &level);
    let boats = json!({"verbs": ["*"], "apiGroups": ["sea.example"], "resources": ["*"], "namespaces": ["*"]});
    let rule = json!({"subjects": [{"kind": "User", "user": {"name": "alice"}}], "resourceRules": [boats]});
    let spec = json!({"priorityLevelConfiguration": {"name": "narrow"}, "matchingPrecedence": 50, "rules": [rule]});
    post(&cluster, &format!("{group}/flowschemas"), &json!({"metadata": {"name": "boats"}, "spec": spec}));
    let uid = level["metadata"]["uid"].as_str().expect("a level");
    until("her requests aren't sorted into it", || Asked::get(&cluster, BOATS, "").head().contains(uid));

    // It has one seat, which a request keeps until its time is up.
    let mut first = waiting(&cluster, &heard, &format!("{BOATS}/calm?timeout=5s"), 1);
    assert!(Asked::get(&cluster, BOATS, "").is_told_to_come_back());
    assert!(Asked::get(&cluster, MAPS, "").head().starts_with("http/1.1 200"));
    assert!(first[0].head().starts_with("http/1.1 504"));
    assert!(Asked::get(&cluster, BOATS, "").head().starts_with("http/1.1 200"));
    // This 504 is the client's own fault.
    assert!(Asked::get(&cluster, &format!("{MAPS}?resourceVersion=99999"), "").head().starts_with("http/1.1 504"));
    let ended = |code| crate::metrics::sum(&cluster, "apiserver_request_terminations_total", code);
    assert_eq!(["code=429", "code=504"].map(ended), [1.0, 1.0]);
}

#[test]
fn a_body_is_waited_for_while_there_is_time_and_room() {
    let cluster = Cluster::told(&[], |config, _| config.user_bytes_max = 4 << 20);
    cluster.trust_alice();
    assert!(Asked::unfinished(&cluster, "?timeout=1s", 100, 99).head().starts_with("http/1.1 504"));
    assert!(Asked::unfinished(&cluster, "", 100_000_000, (3 << 20) + 1).head().starts_with("http/1.1 413"));

    // With their heads they are more than she may hold.
    let mut slow = [(); 2].map(|()| Asked::unfinished(&cluster, "?timeout=8s", 3 << 20, 2 << 20));
    assert!(slow.iter_mut().rev().any(Asked::is_told_to_come_back), "her bodies aren't counted");
    drop(slow);
    Caller::with_token(&cluster, "s3cret").until(MAPS, 200);
}

/// It waits for that minute.
#[test]
fn a_request_has_a_minute_whatever_it_asks_for_and_a_handshake_less() {
    let cluster = Cluster::start();
    cluster.trust_alice();
    let (begun, mut silent) = (Instant::now(), TcpStream::connect(cluster.address).expect("a connection"));
    std::thread::scope(|scope| {
        for mut asked in ["", "?timeout=5m"].map(|query| Asked::unfinished(&cluster, query, 100, 99)) {
            scope.spawn(move || {
                assert!(asked.head().starts_with("http/1.1 504"));
                assert!(begun.elapsed() >= Duration::from_secs(60));
            });
        }
    });
    silent.set_nonblocking(true).expect("a socket");
    assert_eq!(silent.read(&mut [0]).expect("it is closed"), 0);
}

#[test]
fn a_list_that_is_not_read_in_time_is_let_go_and_breaks_off() {
    let cluster = Cluster::told(&[], |config, _| config.user_bytes_max = 16 << 20);
    cluster.trust_alice();
    // Several pages, of which a socket holds the first at most; in protobuf all of them wait.
    let text = "x".repeat(20_000);
    for number in 0..1200 {
        post(&cluster, MAPS, &json!({"metadata": {"name": format!("m{number:04}")}, "data": {"text": text}}));
    }
    let protobuf = "Accept: application/vnd.kubernetes.protobuf\r\nConnection: close\r\n";
    let mut unread = Asked::get(&cluster, &format!("{MAPS}?timeout=8s"), protobuf);
    assert!(unread.head().starts_with("http/1.1 200"));
    assert!(Asked::get(&cluster, "/api", "").is_told_to_come_back());
    Caller::with_token(&cluster, "s3cret").until("/api", 200);
    let mut rest = Vec::new();
    let ended = unread.0.read_to_end(&mut rest);
    assert!(!rest.ends_with(b"\r\n0\r\n\r\n"), "{} bytes seem whole: {ended:?}", rest.len());
}

/// Makes so many ConfigMaps of 900 kB, and returns the last one's version.
fn make_large(cluster: &Cluster, numbers: Range<usize>) -> String {
    let make = |number| {
        let map = json!({"metadata": {"name": format!("m{number:04}")}, "data": {"text": "x".repeat(900_000)}});
        let (code, made) = post(cluster, MAPS, &map);
        assert_eq!(code, 201, "{number}: {}", made["message"]);
        made["metadata"]["resourceVersion"].as_str().expect("a version").to_owned()
    };
    numbers.map(make).last().expect("some are made")
}

fn next_event(watch: &mut Asked) -> Value {
    // The other lines are the lengths of chunks.
    let mut lines = (&mut watch.0).lines().map(|line| serde_json::from_str(&line.expect("a line")));
    lines.find_map(|event| event.ok().filter(Value::is_object)).expect("the watch goes on")
}

/// The numbers of the ConfigMaps that a watch tells of, up to the last.
fn heard_until(mut watch: Asked, last: usize) -> Vec<usize> {
    let mut heard = Vec::new();
    while heard.last() != Some(&last) {
        let event = next_event(&mut watch);
        let name = event["object"]["metadata"]["name"].as_str().unwrap_or_else(|| panic!("{event}"));
        heard.push(name[1..].parse().expect("a number"));
    }
    heard
}

/// All requests share a connection to the store, and with it the bytes that may be on their way.
#[test]
fn watchers_of_the_past_who_do_not_read_hold_nobody_up_and_miss_nothing() {
    let cluster = Cluster::start();
    cluster.trust_alice();
    let first = make_large(&cluster, 0..1);
    make_large(&cluster, 1..20);
    let mut watches = [(); 4].map(|()| Asked::get(&cluster, &format!("{MAPS}?watch=1&resourceVersion={first}"), ""));
    watches.iter_mut().for_each(|watch| assert!(watch.head().starts_with("http/1.1 200")));
    make_large(&cluster, 20..40);
    for watch in watches {
        assert_eq!(heard_until(watch, 39), Vec::from_iter(1..40));
    }
}

/// As when the lease of many events ends.
#[test]
fn a_server_that_ends_does_not_end_a_watch_in_the_middle_of_a_revision() {
    let mut cluster = Cluster::start();
    cluster.trust_alice();
    let from = make_large(&cluster, 0..14);
    let mut watch = Asked::get(&cluster, &format!("{MAPS}?watch=1&resourceVersion={from}"), "");
    assert!(watch.head().starts_with("http/1.1 200"));
    cluster.runtime.block_on(async {
        let mut store = etcd_client::Client::connect([&cluster.store], None).await.expect("etcd");
        let all = etcd_client::DeleteOptions::new().with_prefix();
        store.delete("/registry/core/configmaps/default/m", Some(all)).await.expect("deleted");
    });
    assert_eq!(next_event(&mut watch)["type"], "DELETED");
    cluster.shutdown.cancel();
    let mut rest = Vec::new();
    // On a machine that is too slow for the server's patience it breaks off.
    let _ = watch.0.read_to_end(&mut rest);
    let others = memchr::memmem::find_iter(&rest, "DELETED").count();
    assert!(others == 13 || !rest.ends_with(b"\r\n0\r\n\r\n"), "it ends in order behind {others}");
    cluster.end();
}

#[test]
fn large_objects_are_read_a_few_at_a_time() {
    let cluster = Cluster::told(&[], |config, _| config.user_bytes_max = 32 << 20);
    cluster.trust_alice();
    make_large(&cluster, 0..40);
    let mut unread = Asked::get(&cluster, MAPS, "");
    assert!(unread.head().starts_with("http/1.1 200"));
    assert!(Asked::get(&cluster, "/api", "").head().starts_with("http/1.1 200"), "she holds a page, not all of them");

    let ask = |method, query: &str| call(&cluster, method, &format!("{MAPS}?{query}"), &[], b"").1;
    let count = |list: &Value| list["items"].as_array().map(Vec::len);
    let first = ask(Method::GET, "limit=25");
    assert_eq!((count(&first), &first["metadata"]["remainingItemCount"]), (Some(25), &json!(15)));
    let rest = ask(Method::GET, &format!("continue={}", first["metadata"]["continue"].as_str().expect("a token")));
    assert_eq!((count(&rest), &rest["items"][0]["metadata"]["name"]), (Some(15), &json!("m0025")));
    assert_eq!(heard_until(Asked::get(&cluster, &format!("{MAPS}?watch=1"), ""), 39), Vec::from_iter(0..40));
    drop(unread);
    assert_eq!([Method::DELETE, Method::GET].map(|method| count(&ask(method, ""))), [Some(40), Some(0)]);
}

/// `kubectl get --watch`.
#[test]
fn a_watched_table_has_its_columns_once_and_ages_as_they_are_at_each_event() {
    let cluster = Cluster::start();
    cluster.trust_alice();
    let table = "Accept: application/json;as=Table;v=v1;g=meta.k8s.io\r\n";
    let mut watch = Asked::get(&cluster, &format!("{MAPS}?watch=1"), table);
    assert!(watch.head().starts_with("http/1.1 200"));
    // Time is the subject: what is made two seconds behind the moment that ages are told of has none.
    std::thread::sleep(Duration::from_secs(2));
    let mut told_of = |name: &str| {
        post(&cluster, MAPS, &json!({"metadata": {"name": name}}));
        next_event(&mut watch)["object"].take()
    };
    let (first, mut second) = (told_of("a"), told_of("b"));
    assert_eq!(first["columnDefinitions"][2]["name"], "Age");
    assert_eq!((second["columnDefinitions"].take(), &second["kind"]), (Value::Null, &json!("Table")));
    assert!(second["metadata"]["resourceVersion"].is_string(), "{second}");
    assert!(second["rows"][0]["cells"][2].as_str().is_some_and(|age| age.ends_with('s')), "{second}");
}

/// As after a restart of the server.
#[test]
fn many_watches_of_one_user_are_taken_up_from_the_past_at_once() {
    let cluster = Cluster::told(&[], |config, _| config.user_bytes_max = 16 << 20);
    cluster.trust_alice();
    let make = |name: &str| post(&cluster, MAPS, &json!({"metadata": {"name": name}})).1;
    let path = format!("{MAPS}?watch=1&resourceVersion={}", meta::resource_version(&make("m0")));
    // The hub begins behind this, and so they are of the past, though nothing has happened to their kind.
    post(&cluster, "/api/v1/namespaces", &json!({"metadata": {"name": "other"}}));
    let mut watches: Vec<Asked> = (0..50).map(|_| Asked::get(&cluster, &path, "")).collect();
    watches.iter_mut().for_each(|watch| assert!(watch.head().starts_with("http/1.1 200")));
    make("m1");
    assert!(watches.into_iter().all(|watch| heard_until(watch, 1) == [1]));
}
