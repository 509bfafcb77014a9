//! What an apiserver may be told besides where it serves: what it encrypts, what it notes.

use std::io::{Read as _, Write as _};
use std::path::PathBuf;
use std::process::Command;

use apiserver_server::{AuditLog, Auditing};
use http::{Method, StatusCode};
use serde_json::{Value, json};

use crate::access::Caller;
use crate::cluster::Cluster;
use crate::judges::until;
use crate::outages::Watch;
use crate::wire::{call, post};

const SECRETS: &str = "/api/v1/namespaces/default/secrets";

pub(crate) const ENCRYPTION: &str = "
kind: EncryptionConfiguration
apiVersion: apiserver.config.k8s.io/v1
resources:
- resources: [secrets]
  providers:
  - aesgcm: {keys: [{name: first, secret: MDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWY=}]}
  - identity: {}
";

/// What lies in the store, as whoever has its disk sees it.
pub(crate) fn stored(cluster: &Cluster, key: &str) -> String {
    let mut etcdctl = Command::new("etcdctl");
    etcdctl.env("ETCDCTL_API", "3").args(["--endpoints", &cluster.store, "get", "--print-value-only", key]);
    String::from_utf8_lossy(&etcdctl.output().expect("etcdctl").stdout).into_owned()
}

#[test]
fn secrets_lie_encrypted_and_are_served_as_they_are() {
    let cluster = Cluster::told(&[("encryption", ENCRYPTION)], |config, place| {
        config.encryption = Some(place("encryption"));
    });
    let secret = json!({"metadata": {"name": "s"}, "data": {"password": "aHVudGVyMg=="}});
    let (status, made) = post(&cluster, SECRETS, &secret);
    assert_eq!(status, StatusCode::CREATED, "{made}");
    assert_eq!(
        post(&cluster, "/api/v1/namespaces/default/configmaps", &json!({"metadata": {"name": "m"}})).0,
        StatusCode::CREATED
    );
    let lies = stored(&cluster, "/registry/core/secrets/default/s");
    assert!(lies.starts_with("k8s:enc:aesgcm:v1:first:") && !lies.contains("password"), "{lies}");
    assert!(stored(&cluster, "/registry/core/configmaps/default/m").starts_with(r#"{"kind":"ConfigMap""#));
    let get = |path: &str| call(&cluster, Method::GET, path, &[], b"").1;
    assert_eq!(get(&format!("{SECRETS}/s"))["data"], secret["data"]);
    assert_eq!(get(SECRETS)["items"][0]["data"], secret["data"]);
    let version = made["metadata"]["resourceVersion"].as_str().and_then(|v| v.parse::<i64>().ok()).expect("a version");
    // Both from memory and from the store's history.
    for since in [version - 1, 1] {
        let watched = get(&format!("{SECRETS}?watch=true&timeoutSeconds=1&resourceVersion={since}"));
        let text = watched.as_str().map_or_else(|| watched.to_string(), str::to_owned);
        assert!(text.contains("aHVudGVyMg=="), "{text}");
    }
}

/// Puts a file in the place of the one that says what is encrypted.
pub(crate) fn encrypt_by(cluster: &Cluster, file: &str) {
    let [next, now] = ["next", "encryption"].map(|name| cluster.dir.path().join(name));
    std::fs::write(&next, file).and_then(|()| std::fs::rename(next, now)).expect("replaced");
}

/// Writes the Secret `s` as it is; how what lies in the store then begins.
pub(crate) fn rewritten(cluster: &Cluster) -> String {
    let merge = [("content-type", "application/merge-patch+json")];
    let (code, secret) = call(cluster, Method::PATCH, &format!("{SECRETS}/s"), &merge, b"{}");
    assert_eq!((code, &secret["data"]["password"]), (StatusCode::OK, &json!("aHVudGVyMg==")), "{secret}");
    Vec::from_iter(stored(cluster, "/registry/core/secrets/default/s").split(':').take(5)).join(":")
}

fn with_a_second_key() -> String {
    ENCRYPTION.replace("keys: [", "keys: [{name: second, secret: ZmVkY2JhOTg3NjU0MzIxMGZlZGNiYTk4NzY1NDMyMTA=}, ")
}

/// One that has the Secret `s` under the key `first`.
pub(crate) fn with_a_secret(follows_encryption: bool) -> Cluster {
    let cluster = Cluster::told(&[("encryption", ENCRYPTION)], |config, place| {
        (config.encryption, config.follows_encryption) = (Some(place("encryption")), follows_encryption);
    });
    post(&cluster, SECRETS, &json!({"metadata": {"name": "s"}, "data": {"password": "aHVudGVyMg=="}}));
    cluster
}

#[test]
fn a_secret_that_is_written_as_it_is_lies_under_the_new_key() {
    let mut cluster = with_a_secret(false);
    let read = |cluster: &Cluster| call(cluster, Method::GET, &format!("{SECRETS}/s"), &[], b"").1;
    let made = read(&cluster);
    encrypt_by(&cluster, &with_a_second_key());
    cluster.restart();
    assert_eq!(read(&cluster), made);
    assert!(stored(&cluster, "/registry/core/secrets/default/s").starts_with("k8s:enc:aesgcm:v1:first:"));
    assert_eq!(rewritten(&cluster), "k8s:enc:aesgcm:v1:second");
}

#[test]
fn keys_are_changed_under_a_watch_that_goes_on() {
    let cluster = with_a_secret(true);
    cluster.trust_alice();
    let mut watch = Watch::open(&cluster, &format!("{SECRETS}?watch=true"));
    assert_eq!(watch.next(), "s");
    encrypt_by(&cluster, &with_a_second_key());
    until("the new key doesn't write", || rewritten(&cluster) == "k8s:enc:aesgcm:v1:second");
    assert_eq!(watch.event()["type"], "MODIFIED");
}

#[test]
fn history_is_dropped_a_period_after_it_was_made() {
    let cluster = Cluster::told(&[], |config, _| config.compact_every = std::time::Duration::from_secs(1));
    let [first, _] = ["a", "b"].map(|name| post(&cluster, SECRETS, &json!({"metadata": {"name": name}})).1);
    let version = first["metadata"]["resourceVersion"].as_str().expect("a version");
    let then = format!("{SECRETS}?resourceVersionMatch=Exact&resourceVersion={version}");
    until("it is kept", || call(&cluster, Method::GET, &then, &[], b"").0 == StatusCode::GONE);
    assert_eq!(call(&cluster, Method::GET, SECRETS, &[], b"").1["items"][0]["metadata"], first["metadata"]);
}

const POLICY: &str = "
kind: Policy
apiVersion: audit.k8s.io/v1
omitManagedFields: true
omitStages: [RequestReceived]
rules:
- {level: Metadata, resources: [{group: '', resources: [secrets]}]}
- {level: RequestResponse, namespaces: [default], verbs: [create, delete]}
";

/// By the file `policy` of a cluster's folder.
pub(crate) fn audit_log(place: &dyn Fn(&str) -> PathBuf) -> Option<Auditing> {
    let log = AuditLog { file: place("audit.log"), bytes_max: 1 << 24, backups_max: 1, days_max: 0 };
    Some(Auditing { policy: place("policy"), log: Some(log), webhook: None })
}

pub(crate) fn audited(policy: &str) -> Cluster {
    Cluster::told(&[("policy", policy)], |config, place| config.audit = audit_log(place))
}

/// The audit log, once it has so many events.
pub(crate) fn noted(cluster: &Cluster, least: usize) -> Vec<Value> {
    let mut events = Vec::new();
    until("too little is noted", || {
        let text = std::fs::read_to_string(cluster.dir.path().join("audit.log")).expect("a log");
        // The last line may be half written.
        events = text.lines().map_while(|line| serde_json::from_str(line).ok()).collect();
        events.len() >= least
    });
    events
}

#[test]
fn requests_are_noted_as_the_policy_says() {
    let cluster = audited(POLICY);
    let maps = "/api/v1/namespaces/default/configmaps";
    assert_eq!(
        post(&cluster, SECRETS, &json!({"metadata": {"name": "s"}, "stringData": {"a": "hidden"}})).0,
        StatusCode::CREATED
    );
    call(&cluster, Method::GET, maps, &[], b"");
    assert_eq!(
        post(&cluster, maps, &json!({"metadata": {"name": "m"}, "data": {"a": "shown"}})).0,
        StatusCode::CREATED
    );
    call(&cluster, Method::DELETE, &format!("{maps}/none"), &[], b"");
    // Alice may not act as Bob; that she tried is noted as hers.
    let tried = Caller::with_token(&cluster, "s3cret")
        .send(&["-H", "Impersonate-User: bob", "-X", "DELETE"], &format!("{maps}/m"));
    assert_eq!(tried.0, 403);
    let events = noted(&cluster, 4);
    let [secret, map, none, tried] = events.as_slice() else { panic!("{events:?}") };
    let names = json!({"resource": "secrets", "namespace": "default", "name": "s", "apiVersion": "v1"});
    assert_eq!(
        (&secret["objectRef"], &secret["verb"], &secret["user"]["username"]),
        (&names, &json!("create"), &json!("admin"))
    );
    assert!(!secret.to_string().contains("hidden"));
    assert_eq!(
        (&map["requestObject"]["data"]["a"], &map["responseObject"]["data"]["a"]),
        (&json!("shown"), &json!("shown"))
    );
    assert!(map["responseObject"]["metadata"].get("managedFields").is_none());
    assert_eq!((&none["responseStatus"]["code"], &none["responseStatus"]["reason"]), (&json!(404), &json!("NotFound")));
    assert_eq!((&tried["user"]["username"], &tried["responseStatus"]["code"]), (&json!("alice"), &json!(403)));
}

#[test]
fn requests_are_noted_at_each_stage_and_by_who_sent_them() {
    let cluster = audited("{kind: Policy, rules: [{level: None, users: [bob]}, {level: Metadata, verbs: [watch]}]}");
    let watch = format!("{SECRETS}?watch=1&timeoutSeconds=1");
    call(
        &cluster,
        Method::GET,
        &watch,
        &[("audit-id", "mine"), ("impersonate-user", "bob"), ("impersonate-group", "system:masters")],
        b"",
    );
    noted(&cluster, 3);
    assert_eq!(Caller::with_token(&cluster, "guessed").send(&["-H", "Audit-ID: theirs"], &watch).0, 401);
    let told: Value = noted(&cluster, 4)
        .iter()
        .map(|event| json!([event["auditID"], event["stage"], event["responseStatus"]["code"]]))
        .collect();
    assert_eq!(
        told,
        json!([
            ["mine", "RequestReceived", null],
            ["mine", "ResponseStarted", 200],
            ["mine", "ResponseComplete", 200],
            ["theirs", "ResponseStarted", 401]
        ])
    );
}

/// As kube-apiserver 1.34 does, but that it refuses credentials that prove nobody.
#[test]
fn health_and_the_version_are_noted_as_the_policy_says() {
    let cluster = audited(
        "{kind: Policy, omitStages: [RequestReceived], rules: [{level: RequestResponse, nonResourceURLs: [/livez*, /version]}]}",
    );
    let stranger = Caller::stranger(&cluster);
    assert_eq!(["/readyz", "/livez/none"].map(|path| stranger.get(path).0), [200, 404]);
    for caller in [Caller::with_certificate(&cluster, "admin"), Caller::with_token(&cluster, "guessed")] {
        assert_eq!(caller.get("/livez?verbose").0, 200);
    }
    assert_eq!(Caller::with_token(&cluster, "s3cret").get("/version").0, 200);
    let events = noted(&cluster, 4);
    let told = |event: &Value| json!([event["user"]["username"], event["requestURI"], event["responseStatus"]["code"]]);
    assert_eq!(
        Value::from_iter(events.iter().map(told)),
        json!([
            ["system:anonymous", "/livez/none", 404],
            ["admin", "/livez?verbose", 200],
            ["system:anonymous", "/livez?verbose", 200],
            ["alice", "/version", 200]
        ])
    );
    assert_eq!([&events[1]["verb"], &events[1]["annotations"]["authorization.k8s.io/decision"]], ["get", "allow"]);
}

#[test]
fn a_byte_that_is_no_letter_hides_nothing_from_the_audit_log() {
    let cluster = audited(POLICY);
    let body = b"{\"metadata\": {\"name\": \"m\"}, \"data\": {\"a\": \"\xff\"}}";
    call(&cluster, Method::POST, "/api/v1/namespaces/default/configmaps", &[], body);
    assert_eq!(noted(&cluster, 1)[0]["requestObject"]["data"]["a"], "\u{fffd}");
}

#[test]
fn a_secret_that_is_sent_to_the_wrong_path_stays_out_of_the_audit_log() {
    let cluster = audited(POLICY);
    let secret =
        json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s"}, "stringData": {"a": "hidden"}});
    let agent = "a".repeat(5000);
    for path in ["configmaps", "secret"].map(|resource| format!("/api/v1/namespaces/default/{resource}")) {
        call(&cluster, Method::POST, &path, &[("user-agent", &agent)], secret.to_string().as_bytes());
    }
    for event in noted(&cluster, 2) {
        assert!(event["level"] == "RequestResponse" && !event.to_string().contains("hidden"), "{event}");
        assert_eq!(event["userAgent"], format!("{agent:.1024}...TRUNCATED"));
    }
}

#[test]
fn an_event_goes_with_its_lease() {
    let cluster = Cluster::start();
    let events = "/api/v1/namespaces/default/events";
    let event = json!({"metadata": {"name": "e"}, "involvedObject": {"namespace": "default"}});
    assert_eq!(post(&cluster, events, &event).0, StatusCode::CREATED);
    cluster.runtime.block_on(async {
        let mut store = etcd_client::Client::connect([&cluster.store], None).await.expect("etcd");
        let lease = store.leases().await.expect("leases").leases()[0].id();
        // An hour, and the minute in which further events get the same.
        assert_eq!(store.lease_time_to_live(lease, None).await.expect("a lease").granted_ttl(), 3660);
        store.lease_revoke(lease).await.expect("revoked");
    });
    assert_eq!(call(&cluster, Method::GET, &format!("{events}/e"), &[], b"").0, StatusCode::NOT_FOUND);
}

#[test]
fn the_audit_log_tells_of_a_deletion_that_succeeded_and_of_the_token_that_was_issued() {
    let cluster = audited(POLICY);
    let accounts = "/api/v1/namespaces/default/serviceaccounts";
    post(&cluster, accounts, &json!({"metadata": {"name": "a"}}));
    post(&cluster, &format!("{accounts}/a/token"), &json!({"spec": {}}));
    post(&cluster, SECRETS, &json!({"metadata": {"name": "s"}}));
    call(&cluster, Method::DELETE, &format!("{SECRETS}/s"), &[], b"");
    let events = noted(&cluster, 4);
    let [_, token, _, deletion] = events.as_slice() else { panic!("{events:?}") };
    let issued = token["annotations"]["authentication.kubernetes.io/issued-credential-id"].as_str();
    assert!(issued.is_some_and(|id| id.starts_with("JTI=")), "{token}");
    assert_eq!((&deletion["verb"], &deletion["responseStatus"]["code"]), (&json!("delete"), &json!(200)));
    assert!(deletion["responseStatus"]["details"]["uid"].is_string() && deletion.get("responseObject").is_none());
}

#[test]
fn a_request_with_a_timeout_that_is_none_is_audited_too() {
    let cluster = audited("{kind: Policy, omitStages: [RequestReceived], rules: [{level: Metadata, verbs: [list]}]}");
    assert_eq!(Caller::with_certificate(&cluster, "admin").send(&[], "/api/v1/secrets?timeout=soon").0, 400);
    assert_eq!(noted(&cluster, 1)[0]["responseStatus"]["code"], 400);
}

#[test]
fn who_is_turned_away_for_the_memory_that_he_holds_is_audited_too() {
    let policy = "{kind: Policy, omitStages: [RequestReceived],
        rules: [{level: Metadata, users: [alice], verbs: [list], resources: [{resources: [secrets]}]}]}";
    let cluster = Cluster::told(&[("policy", policy)], |config, place| {
        (config.audit, config.user_bytes_max) = (audit_log(place), 128 << 10);
    });
    cluster.trust_alice();
    // A long head is kept for as long as its body doesn't come.
    let (mut unfinished, mut answer) = (cluster.connect(), [0; 12]);
    let headers = "Host: h\r\nAuthorization: Bearer s3cret\r\nExpect: 100-continue\r\nContent-Length: 2";
    write!(unfinished, "POST {SECRETS}?{} HTTP/1.1\r\n{headers}\r\n\r\n", "a".repeat(50_000)).expect("sent");
    unfinished.read_exact(&mut answer).expect("an answer");
    assert_eq!(&answer, b"HTTP/1.1 100");
    assert_eq!(Caller::with_token(&cluster, "s3cret").send(&[], SECRETS).0, 429);
    assert_eq!(noted(&cluster, 1)[0]["responseStatus"]["code"], 429);
}

#[test]
fn the_audit_log_tells_what_was_meant_by_which_way_and_that_it_is_deprecated() {
    let cluster = audited("{kind: Policy, omitStages: [RequestReceived], rules: [{level: Metadata, verbs: [list]}]}");
    let way = ["-H", "X-Forwarded-For: 192.0.2.1, nobody, 192.0.2.2", "-H", "X-Real-Ip: 192.0.2.1"];
    Caller::with_certificate(&cluster, "admin").send(&way, "/api/v1/endpoints?fieldSelector=metadata.name%3Da");
    let event = &noted(&cluster, 1)[0];
    assert_eq!(event["sourceIPs"], json!(["192.0.2.1", "192.0.2.2", "127.0.0.1"]));
    assert_eq!([&event["objectRef"]["name"], &event["annotations"]["k8s.io/deprecated"]], ["a", "true"]);
}

#[test]
fn no_encoding_hides_a_body_from_the_audit_log() {
    let cluster = audited(&POLICY.replace("[create, delete]", "[create, patch]"));
    let map = |name: &str| json!({"metadata": {"name": name}});
    let yaml = |name: &str| format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}}}\n").into_bytes();
    let ty = api::schema::kind_type("", "v1", "ConfigMap").expect("a type");
    let kindless = api::protobuf::encode_envelope("", "", &api::protobuf::encode(ty, &map("d")).expect("encoded"));
    let padded = format!("application/yaml{};a=b", " ".repeat(1100));
    for (method, rest, media, body) in [
        (Method::PATCH, "/a?fieldManager=m", "application/apply-patch+yaml", yaml("a")),
        (Method::POST, "", "application/vnd.kubernetes.protobuf; a=é", map("b").to_string().into_bytes()),
        (Method::POST, "", padded.as_str(), yaml("c")),
        (Method::POST, "", "application/vnd.kubernetes.protobuf", kindless),
    ] {
        let path = format!("{}{rest}", crate::wire::MAPS);
        let (code, made) = call(&cluster, method, &path, &[("content-type", media)], &body);
        assert_eq!(code, 201, "{made}");
    }
    let names = |event: &Value| json!([event["objectRef"]["name"], event["requestObject"]["metadata"]["name"]]);
    assert_eq!(
        Vec::from_iter(noted(&cluster, 4).iter().map(names)),
        ["a", "b", "c", "d"].map(|name| json!([name, name]))
    );
}
