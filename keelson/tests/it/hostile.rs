//! One client who takes all that he can get: others are served, he is told to come back, and memory has its bounds.

use futures::{AsyncBufReadExt as _, StreamExt as _, stream};
use http::{Request, Response, StatusCode};
use kube::Client;
use kube::client::Body;
use serde_json::{Value, json};
use tokio::process::Command;

use crate::cluster::{Cluster, text};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";
const WATCH: &str = "/api/v1/namespaces/default/configmaps?watch=1&fieldSelector=metadata.name%3Dnews";
/// What he may hold by default, his connections, the lists that have seats and what the allocator hasn't given back yet
/// come to between 800 and 900.
const RESIDENT_MIB_MAX: u64 = 1536;
/// Each counts a page of 4 MiB at least, of 256.
const UNREAD_LISTS_MAX: usize = 64;

fn start() -> (Cluster, tokio::runtime::Runtime) {
    start_with(&[])
}

fn start_with(flags: &[&str]) -> (Cluster, tokio::runtime::Runtime) {
    let files = rlimit::increase_nofile_limit(u64::MAX).expect("a limit");
    assert!(files > 16_000, "this test needs more open files than {files}: see `ulimit -H -n`");
    let cluster = Cluster::new();
    cluster.up_with("none", flags);
    cluster.ok(&[
        "create",
        "clusterrolebinding",
        "both",
        "--clusterrole=cluster-admin",
        "--user=mallory",
        "--user=alice",
    ]);
    (cluster, tokio::runtime::Runtime::new().expect("a runtime"))
}

/// The head of an answer; its body isn't read.
async fn get(client: &Client, path: &str) -> Response<Body> {
    client.send(Request::get(path).body(Body::empty()).expect("a request")).await.expect("an answer")
}

async fn post(client: &Client, body: Vec<u8>) -> kube::Result<StatusCode> {
    let request = Request::post(MAPS).header("content-type", "application/json").body(body.into());
    Ok(client.send(request.expect("a request")).await?.status())
}

async fn create(client: &Client, name: &str, bytes: usize) {
    let map = json!({"metadata": {"name": name}, "data": {"text": "x".repeat(bytes)}});
    assert_eq!(post(client, map.to_string().into()).await.expect("an answer"), StatusCode::CREATED);
}

/// Ten megabytes.
async fn fill(client: &Client) {
    for number in 0..1000 {
        create(client, &format!("large-{number}"), 10_000).await;
    }
}

fn is_told_to_come_back(answer: &Response<Body>) -> bool {
    answer.status() == StatusCode::TOO_MANY_REQUESTS && answer.headers().contains_key("retry-after")
}

/// The most that the control plane has had in memory.
fn peak_mib(cluster: &Cluster) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", cluster.pid("control-plane"))).expect("it runs");
    let kib = status.split_whitespace().skip_while(|word| *word != "VmHWM:").nth(1);
    kib.and_then(|kib| kib.parse::<u64>().ok()).expect("a number") >> 10
}

#[test]
fn ten_thousand_watchers_are_all_told() {
    let (cluster, runtime) = start();
    runtime.block_on(async {
        let alice = cluster.client(Some("alice")).await;
        let open = |_| alice.request_stream(Request::get(WATCH).body(Vec::new()).expect("a request"));
        let watches: Vec<_> = stream::iter(0..10_000).map(open).buffer_unordered(64).collect().await;
        create(&alice, "news", 10).await;
        for watch in watches {
            let line = Box::pin(watch.expect("a watch")).lines().next().await.expect("an event").expect("a line");
            assert!(line.starts_with(r#"{"type":"ADDED""#) && line.contains(r#""name":"news""#), "{line}");
        }
    });
    println!("{} MiB at most", peak_mib(&cluster));
}

/// Five gigabytes of lists, of which he reads nothing: JSON is sent page by page, protobuf waits whole. Their heads, and how many
/// reads of hers were answered before the last of these.
async fn storm(mallory: &Client, alice: &Client) -> (Vec<Response<Body>>, usize) {
    let list = async |media: &str| {
        let request = Request::get(MAPS).header("accept", media).body(Body::empty());
        mallory.send(request.expect("a request")).await.expect("an answer")
    };
    let forms = ["application/json", "application/vnd.kubernetes.protobuf"].repeat(250);
    let (path, mut lists) = (format!("{MAPS}/large-0"), Vec::new());
    let listing = async { lists = futures::future::join_all(forms.into_iter().map(list)).await };
    let reads = stream::repeat(()).then(async |()| assert_eq!(get(alice, &path).await.status(), StatusCode::OK));
    let count = reads.take_until(listing).count().await;
    (lists, count)
}

#[test]
fn what_he_holds_is_what_the_server_is_told() {
    const MIB: u64 = 32;
    let (cluster, runtime) = start_with(&[&format!("--server-arg=max-mib-per-user={MIB}")]);
    runtime.block_on(async {
        let (mallory, alice) = (cluster.client(Some("mallory")).await, cluster.client(Some("alice")).await);
        fill(&alice).await;
        let before = peak_mib(&cluster);
        let (lists, _) = storm(&mallory, &alice).await;
        let (unread, grown) =
            (lists.iter().filter(|list| list.status() == StatusCode::OK).count(), peak_mib(&cluster) - before);
        println!("{unread} lists wait for him; {grown} MiB more");
        // Some 130, and by default 500.
        assert!(unread as u64 <= MIB / 4 && grown < 8 * MIB, "{unread} lists wait for him; {grown} MiB more");
    });
}

#[test]
fn who_takes_all_starves_nobody_and_fills_no_memory() {
    let (cluster, runtime) = start();
    runtime.block_on(async {
        let (mallory, alice) = (cluster.client(Some("mallory")).await, cluster.client(Some("alice")).await);
        fill(&alice).await;
        let refused = post(&mallory, vec![b' '; 100_000_000]).await;
        // The connection may be closed before he has sent it all and looks for an answer.
        assert!(refused.is_err() || refused.is_ok_and(|status| status == StatusCode::PAYLOAD_TOO_LARGE));
        let watches: Vec<_> = stream::iter(0..5000).map(|_| get(&mallory, WATCH)).buffer_unordered(64).collect().await;
        assert!(watches.iter().all(|watch| watch.status() == StatusCode::OK));

        let work = async {
            for number in 0..100 {
                create(&alice, &format!("work-{number}"), 10).await;
            }
        };
        let ((lists, reads), ()) = tokio::join!(storm(&mallory, &alice), work);
        println!("{reads} reads of hers during the storm");
        assert!(reads >= 5, "{reads} reads of hers during the storm");
        let (unread, refused): (Vec<_>, Vec<_>) = lists.iter().partition(|list| list.status() == StatusCode::OK);
        let peak = peak_mib(&cluster);
        println!("{} of {} lists were refused; {peak} MiB at most", refused.len(), lists.len());
        assert!(peak < RESIDENT_MIB_MAX, "{peak} MiB");
        assert!(unread.len() <= UNREAD_LISTS_MAX, "{} lists wait for him", unread.len());
        assert!(refused.into_iter().all(is_told_to_come_back));
        assert_eq!(get(&alice, MAPS).await.status(), StatusCode::OK);
    });
    // His connections are gone with their runtime.
    drop(runtime);
    cluster.until(&["--as=mallory", "get", "configmap", "work-0", "-o", "name"], |name| name.contains("work-0"));
}

#[test]
fn watches_that_begin_with_much_and_are_not_read_fill_no_memory() {
    let (cluster, runtime) = start();
    runtime.block_on(async {
        let (mallory, alice) = (cluster.client(Some("mallory")).await, cluster.client(Some("alice")).await);
        for number in 0..100 {
            create(&alice, &format!("large-{number}"), 500_000).await;
        }
        let path = format!("{MAPS}?watch=1");
        let watches = futures::future::join_all((0..200).map(|_| get(&mallory, &path))).await;
        let (unread, refused): (Vec<_>, Vec<_>) = watches.iter().partition(|watch| watch.status() == StatusCode::OK);
        let peak = peak_mib(&cluster);
        println!("{} of {} watches were let in; {peak} MiB at most", unread.len(), watches.len());
        assert!(peak < RESIDENT_MIB_MAX, "{peak} MiB");
        assert!(!unread.is_empty() && refused.into_iter().all(is_told_to_come_back));
        create(&alice, "work", 10).await;
    });
}

/// Each has 400 kB, and its trees 150 MB.
#[test]
fn applies_of_the_largest_trees_take_no_more_than_their_user_may_hold() {
    let (cluster, runtime) = start();
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    let definition = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "boats.sea.example"},
        "spec": {"group": "sea.example", "scope": "Cluster", "names": {"plural": "boats", "kind": "Boat"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}]}});
    cluster.feed(&["create", "-f", "-"], &definition.to_string());
    cluster.until(&["api-resources", "--api-group=sea.example"], |all| all.contains("boats"));
    // As text. While trees of it were made, the connections that are open already would wait too long for their handshakes.
    let (before, cargo) = (peak_mib(&cluster), vec![r#"{"a":{"a":{"a":{"a":{"a":1}}}}}"#; 13_000].join(","));
    let codes = runtime.block_on(async {
        let mallory = cluster.client(Some("mallory")).await;
        let apply = async |number| {
            let head = r#""apiVersion":"sea.example/v1","kind":"Boat","metadata":{"name":"a"}"#;
            let boat = format!(r#"{{{head},"number":{number},"cargo":[{cargo}]}}"#);
            let request = Request::patch("/apis/sea.example/v1/boats/a?fieldManager=m")
                .header("content-type", "application/apply-patch+yaml");
            let answer = mallory.send(request.body(boat.into_bytes().into()).expect("a request")).await;
            answer.expect("an answer").status()
        };
        futures::future::join_all((0..24).map(apply)).await
    });
    let (done, grown) = (codes.iter().filter(|code| code.is_success()).count(), peak_mib(&cluster) - before);
    println!("{done} applies were done; {grown} MiB more");
    assert!(done >= 2 && grown < 256, "{grown} MiB more: {codes:?}");
}

/// How many reads of alice's are answered, one after the other, for each of mallory's patches, which he sends at once.
async fn reads_a_patch(cluster: &Cluster, media: &str, patch: &Value) -> usize {
    const PATCHES: usize = 24;
    let (mallory, alice) = (cluster.client(Some("mallory")).await, cluster.client(Some("alice")).await);
    let path = format!("{MAPS}/target");
    let send = async |_| {
        let request = Request::patch(format!("{path}?dryRun=All&fieldManager=m")).header("content-type", media);
        let request = request.body(patch.to_string().into_bytes().into()).expect("a request");
        let answer = mallory.send(request).await.expect("an answer");
        assert!(answer.status() == StatusCode::OK || is_told_to_come_back(&answer), "{}", answer.status());
    };
    let reads = stream::repeat(()).then(async |()| assert_eq!(get(&alice, &path).await.status(), StatusCode::OK));
    reads.take_until(futures::future::join_all((0..PATCHES).map(send))).count().await / PATCHES
}

/// Were they done on the threads that serve all, each of her reads would wait for many of them.
#[test]
fn requests_that_compute_for_long_starve_nobody() {
    let (cluster, runtime) = start();
    runtime.block_on(async {
        create(&cluster.client(None).await, "target", 10).await;
        let data: Value = (0..40_000).map(|number| (format!("k{number}"), "")).collect();
        let large = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "target"}, "data": data});
        let reads = reads_a_patch(&cluster, "application/apply-patch+yaml", &large).await;
        println!("{reads} reads for each large patch");
        assert!(reads >= 2);
        // Less than a kilobyte, which doubles a list fifteen times: a million numbers.
        let mut doubling = vec![json!({"op": "copy", "from": "/x", "path": "/x/-"}); 16];
        doubling[0] = json!({"op": "add", "path": "/x", "value": vec![0; 40]});
        let reads = reads_a_patch(&cluster, "application/json-patch+json", &doubling.into()).await;
        println!("{reads} reads for each small one");
        assert!(reads >= 2);
    });
}

/// All of them are refused, and none costs more than some microseconds; but each step of hers would wait for all that are there.
#[test]
fn a_flood_of_cheap_requests_starves_nobody() {
    let (cluster, runtime) = start();
    cluster.ok(&["create", "serviceaccount", "mallory"]);
    let token = cluster.ok(&["create", "token", "mallory"]);
    let server = cluster.ok(&["config", "view", "-o", "jsonpath={.clusters[0].cluster.server}"]);
    let (connections, streams, rounds) = (16, 1000, 8);
    let reads = runtime.block_on(async {
        let alice = cluster.client(Some("alice")).await;
        create(&alice, "target", 10).await;
        let mut flood = Command::new("h2load");
        flood.args([
            format!("-c{connections}"),
            format!("-m{streams}"),
            format!("-n{}", rounds * connections * streams),
        ]);
        flood.args(["-T120", "-H", &format!("authorization: Bearer {}", token.trim()), &format!("{server}{MAPS}")]);
        let flood = async {
            let told = text(&flood.kill_on_drop(true).output().await.expect("h2load"));
            assert!(told.contains(&format!(" {} 4xx", rounds * connections * streams)), "{told}");
        };
        let path = format!("{MAPS}/target");
        let reads = stream::repeat(()).then(async |()| assert_eq!(get(&alice, &path).await.status(), StatusCode::OK));
        reads.take_until(flood).count().await
    });
    println!("{reads} reads while all of his streams were used {rounds} times");
    // Some 120 a round; without the turnstile 12 to 22.
    assert!(reads >= 35 * rounds);
}
