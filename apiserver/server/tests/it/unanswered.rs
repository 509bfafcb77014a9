//! Writes whose answer is lost between the store and the apiserver, or whose client doesn't wait for it.

use std::io::Write as _;
use std::time::Duration;

use apiserver_core::meta;
use etcd_client::{Client, GetOptions};
use http::{Method, StatusCode};
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::eviction;
use crate::judges::{until, within};
use crate::relay::Relay;
use crate::settings::{audit_log, noted};
use crate::wire::{MAPS, call, post};

const MERGE: [(&str, &str); 1] = [("content-type", "application/merge-patch+json")];

/// The store itself, without the relay.
struct Store<'a>(&'a Cluster);

impl Store<'_> {
    /// Key and UID of the configuration map of this name, if it is there.
    fn find(&self, name: &str) -> Option<(String, String)> {
        self.object(name).map(|(key, object)| (key, object["metadata"]["uid"].as_str().expect("a uid").to_owned()))
    }

    fn object(&self, name: &str) -> Option<(String, Value)> {
        self.0.runtime.block_on(async {
            let mut client = Client::connect([&self.0.store], None).await.expect("etcd");
            let all = client.get("/registry/", Some(GetOptions::new().with_prefix())).await.expect("a list");
            let key = |kv: &etcd_client::KeyValue| String::from_utf8_lossy(kv.key()).into_owned();
            let found = all.kvs().iter().find(|kv| key(kv).ends_with(&format!("/{name}")))?;
            let object = apiserver_core::stored::decode(found.value(), found.mod_revision()).expect("an object");
            Some((key(found), object))
        })
    }

    fn wait_for(&self, name: &str) -> (String, String) {
        within(Duration::from_secs(10), || self.find(name).ok_or_else(|| format!("{name} never came to the store")))
    }

    /// Writes as another server would.
    fn put(&self, key: &str, object: &Value) {
        let text = |field: &str| object[field].as_str().expect("a type");
        let value = apiserver_core::stored::encode(object, text("apiVersion"), text("kind"), None);
        self.0.runtime.block_on(async {
            let mut client = Client::connect([&self.0.store], None).await.expect("etcd");
            client.put(key, value.to_vec(), None).await.expect("an answer");
        });
    }

    /// Puts another object of the same name in one's place.
    fn make_anew(&self, (key, mut object): (String, Value)) {
        object["metadata"] =
            json!({"name": object["metadata"]["name"], "namespace": object["metadata"]["namespace"], "uid": "anew"});
        self.put(&key, &object);
    }

    fn delete(&self, key: &str) {
        self.0.runtime.block_on(async {
            let mut client = Client::connect([&self.0.store], None).await.expect("etcd");
            assert_eq!(client.delete(key, None).await.expect("an answer").deleted(), 1);
        });
    }
}

/// Creates a map whose first answer is lost; returns its first UID, and what the client is told after `meanwhile`.
fn created(cluster: &Cluster, relay: &Relay, name: &str, meanwhile: impl FnOnce(&Store, &str)) -> (String, Value) {
    let (store, mut uid) = (Store(cluster), String::new());
    let creating = || post(cluster, MAPS, &json!({"metadata": {"name": name}}));
    let (status, made) = cut_off(relay, name, creating, || {
        let key;
        (key, uid) = store.wait_for(name);
        meanwhile(&store, &key);
    });
    assert_eq!(status, StatusCode::CREATED, "{made}");
    (uid, made)
}

#[test]
fn a_creation_without_an_answer_makes_no_object_twice() {
    let (cluster, relay) = Cluster::behind_a_relay();
    let (uid, made) = created(&cluster, &relay, "answer-is-lost", |_, _| {});
    assert_eq!(made["metadata"]["uid"], uid.as_str(), "what it made is what it is told");

    let (uid, made) = created(&cluster, &relay, "deleted-meanwhile", |store, key| store.delete(key));
    assert_ne!(made["metadata"]["uid"], uid.as_str(), "an object that was deleted doesn't come back");
    let (_, now) = Store(&cluster).find("deleted-meanwhile").expect("there");
    assert_eq!(made["metadata"]["uid"], now.as_str());
}

/// What stands in a transaction that guards an object by its revision, and in no read of it.
fn guard_of(name: &str) -> String {
    format!("/{name}\x30")
}

/// Does something whose answer from the store is lost from these bytes on, and something else before it is tried again.
fn cut_off<T: Send>(relay: &Relay, bytes: &str, request: impl FnOnce() -> T + Send, meanwhile: impl FnOnce()) -> T {
    relay.lose(bytes);
    std::thread::scope(|scope| {
        let asking = scope.spawn(request);
        meanwhile();
        relay.open();
        asking.join().expect("an answer")
    })
}

#[test]
fn a_change_without_an_answer_is_made_once_though_others_have_followed_it() {
    let (cluster, relay) = Cluster::behind_a_relay();
    let (store, finalizers) = (Store(&cluster), ["a.io/mine", "a.io/yours", "a.io/hers"]);
    post(&cluster, MAPS, &json!({"metadata": {"name": "held", "finalizers": finalizers}}));
    let (media, patch) =
        ([("content-type", "application/json-patch+json")], br#"[{"op": "remove", "path": "/metadata/finalizers/0"}]"#);
    let patching = || call(&cluster, Method::PATCH, &format!("{MAPS}/held"), &media, patch);
    let now = || store.object("held").expect("there");
    let (status, told) = cut_off(&relay, &guard_of("held"), patching, || {
        until("it never came to the store", || now().1["metadata"]["finalizers"][0] == finalizers[1]);
        for other in ["1", "2"] {
            let (key, mut map) = now();
            map["data"] = json!({"by": other});
            store.put(&key, &map);
        }
    });
    assert_eq!((status, &told["data"]), (StatusCode::OK, &Value::Null), "he is told what he made");
    assert_eq!(now().1["metadata"]["finalizers"], json!(finalizers[1..]));
}

#[test]
fn a_creation_that_reaches_the_store_after_its_definitions_end_makes_nothing() {
    let (cluster, relay) = Cluster::behind_a_relay();
    define(&cluster);
    let (store, name) = (Store(&cluster), "comes-late");
    let object = json!({"apiVersion": "a.io/v1", "kind": "B", "metadata": {"name": name}});
    let creating = || post(&cluster, "/apis/a.io/v1/bs", &object).0;
    let status = cut_off(&relay, name, creating, || {
        store.delete(&store.wait_for(name).0);
        store.delete(&store.wait_for("bs.a.io").0);
    });
    assert_eq!((status, store.find(name)), (StatusCode::NOT_FOUND, None));
}

#[test]
fn a_deletion_without_an_answer_spares_the_next_of_that_name() {
    let (cluster, relay) = Cluster::behind_a_relay();
    post(&cluster, MAPS, &json!({"metadata": {"name": "twice"}}));
    let store = Store(&cluster);
    let first = store.object("twice").expect("there");
    let deleting = || call(&cluster, Method::DELETE, &format!("{MAPS}/twice"), &[], b"").0;
    let status = cut_off(&relay, &guard_of("twice"), deleting, || {
        until("it never came to the store", || store.find("twice").is_none());
        store.make_anew(first);
    });
    assert_eq!((status, store.find("twice").map(|(_, uid)| uid).as_deref()), (StatusCode::OK, Some("anew")));
}

#[test]
fn an_eviction_that_is_held_up_leaves_the_pods_successor_alone() {
    let (cluster, relay) = Cluster::behind_a_relay();
    eviction::run(&cluster, "web-0");
    let spec = json!({"minAvailable": 2, "selector": {"matchLabels": {"app": "web"}}});
    post(&cluster, eviction::BUDGETS, &json!({"metadata": {"name": "web"}, "spec": spec}));
    eviction::allow(&cluster, 1);
    let (store, path) = (Store(&cluster), "/api/v1/namespaces/default/pods/web-0/eviction");
    let asked = json!({"kind": "Eviction", "apiVersion": "policy/v1", "metadata": {"name": "web-0"}});
    let evicting = || post(&cluster, path, &asked).0;
    let now = |name| store.object(name).expect("there");
    let status = cut_off(&relay, &guard_of("web"), evicting, || {
        until("it isn't counted", || now("web").1["status"]["disruptionsAllowed"] == 0);
        store.make_anew(now("web-0"));
    });
    let successor = now("web-0").1.to_string();
    assert!(status == 201 && !successor.contains("DisruptionTarget"), "{status} {successor}");
}

/// A cluster that notes what alice does, once it is over.
fn watching_alice() -> (Cluster, Relay) {
    let (mut cluster, relay) = Cluster::behind_a_relay();
    let policy = "{kind: Policy, omitStages: [RequestReceived], rules: [{level: Request, users: [alice], verbs: [create, delete]}]}";
    std::fs::write(cluster.dir.path().join("policy"), policy).expect("write");
    cluster.config.audit = audit_log(&|name| cluster.dir.path().join(name));
    cluster.restart();
    cluster.trust_alice();
    (cluster, relay)
}

/// Alice sends a request, and hangs up as soon as the store has done it. Returns what is noted of that.
fn hang_up(cluster: &Cluster, request: &str, body: &str, is_done: impl Fn(&Store) -> bool) -> Value {
    let mut connection = cluster.connect();
    let headers = "Host: h\r\nAuthorization: Bearer s3cret\r\nContent-Type: application/json";
    write!(connection, "{request} HTTP/1.1\r\n{headers}\r\nContent-Length: {}\r\n\r\n{body}", body.len())
        .expect("sent");
    until("it never came to the store", || is_done(&Store(cluster)));
    drop(connection);
    noted(cluster, 1).remove(0)
}

#[test]
fn who_hangs_up_is_in_the_audit_log_with_what_he_sent() {
    // The line of a large body is made later, in its user's turn.
    [0, 100_000].into_iter().for_each(hangs_up_and_is_noted);
}

fn hangs_up_and_is_noted(bytes: usize) {
    let (cluster, relay) = watching_alice();
    relay.lose("unseen");
    let map = json!({"metadata": {"name": "unseen"}, "dropped": "x".repeat(bytes)}).to_string();
    let event = hang_up(&cluster, &format!("POST {MAPS}"), &map, |store| store.find("unseen").is_some());
    relay.open();
    let told = [
        "/stage",
        "/responseStatus/code",
        "/requestObject/metadata/name",
        "/annotations/authorization.k8s.io~1decision",
    ];
    assert_eq!(json!(told.map(|path| event.pointer(path))), json!(["ResponseComplete", 504, "unseen", "allow"]));
}

/// Whatever comes behind that write: a client who hangs up, or the server's end.
#[test]
fn no_endpoints_outlast_the_write_that_removes_their_service() {
    let (cluster, relay) = Cluster::behind_a_relay();
    let (services, endpoints) = ("/api/v1/namespaces/default/services", "/api/v1/namespaces/default/endpoints");
    let (store, held) = (Store(&cluster), json!(["a.io/a"]));
    for (name, of_service, of_endpoints) in
        [("plain", None, None), ("late", Some(&held), None), ("kept", None, Some(&held))]
    {
        let metadata = |finalizers: Option<&Value>| json!({"name": name, "finalizers": finalizers});
        let service = json!({"metadata": metadata(of_service), "spec": {"ports": [{"port": 80}]}});
        assert_eq!(post(&cluster, services, &service).0, 201);
        assert_eq!(post(&cluster, endpoints, &json!({"metadata": metadata(of_endpoints)})).0, 201);
        let [service, by_hand] = ["services", "endpoints"].map(|resource| format!("{resource}/default/{name}"));
        assert!(store.find(&service).is_some() && store.find(&by_hand).is_some());
        let path = format!("{services}/{name}");
        let delete = || call(&cluster, Method::DELETE, &path, &[], b"").0;
        let release = || call(&cluster, Method::PATCH, &path, &MERGE, br#"{"metadata": {"finalizers": null}}"#).0;
        assert!(of_service.is_none() || delete() == 200);
        let mut left = None;
        let removing = || if of_service.is_some() { release() } else { delete() };
        let status = cut_off(&relay, &guard_of(name), removing, || {
            until("it never came to the store", || store.find(&service).is_none());
            left = store.object(&by_hand).map(|(_, object)| meta::is_deleting(&object));
        });
        assert_eq!((status.as_u16(), left), (200, of_endpoints.map(|_| true)), "{name}");
    }
}

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";

fn define(cluster: &Cluster) {
    let version =
        json!({"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}});
    let spec =
        json!({"group": "a.io", "scope": "Cluster", "names": {"plural": "bs", "kind": "B"}, "versions": [version]});
    assert_eq!(post(cluster, DEFINITIONS, &json!({"metadata": {"name": "bs.a.io"}, "spec": spec})).0, 201);
}

/// Its author has taken back a name that was refused, and hung up between the two writes.
#[test]
fn a_definition_is_told_that_it_has_its_names_though_nobody_waited_for_that() {
    let cluster = Cluster::start();
    define(&cluster);
    let store = Store(&cluster);
    let (key, mut definition) = store.object("bs.a.io").expect("there");
    meta::set_condition(&mut definition, ("NamesAccepted", false), "ShortNamesConflict", "", "2026-01-01T00:00:00Z");
    store.put(&key, &definition);
    until("it stays refused", || meta::has_condition(&store.object("bs.a.io").expect("there").1, "NamesAccepted"));
}

#[test]
fn a_server_that_is_late_with_a_definitions_end_spares_what_was_made_anew() {
    let (cluster, relay) = Cluster::behind_a_relay();
    define(&cluster);
    for name in ["b1", "b2", "b3"] {
        let object = json!({"apiVersion": "a.io/v1", "kind": "B", "metadata": {"name": name}});
        assert_eq!(post(&cluster, "/apis/a.io/v1/bs", &object).0, 201);
    }
    let store = Store(&cluster);
    let deleting = || call(&cluster, Method::DELETE, &format!("{DEFINITIONS}/bs.a.io"), &[], b"");
    cut_off(&relay, &guard_of("b1"), deleting, || {
        until("its objects stay", || store.find("b1").is_none());
        ["bs.a.io", "b2"].into_iter().for_each(|name| store.make_anew(store.object(name).expect("there")));
    });
    until("it doesn't go on with what it had listed", || store.find("b3").is_none());
    assert_eq!(store.find("b2").map(|(_, uid)| uid).as_deref(), Some("anew"));
}

#[test]
fn a_server_that_is_late_with_a_definitions_end_spares_who_serves_its_group_now() {
    const LAG: Duration = Duration::from_secs(2);
    let (cluster, relay) = Cluster::behind_a_relay();
    define(&cluster);
    let (store, (key, _)) = (Store(&cluster), Store(&cluster).wait_for("v1.a.io"));
    let mut service = store.object("v1.a.io").expect("there").1;
    relay.delay_watches(LAG);
    store.delete(&store.wait_for("bs.a.io").0);
    // The server hears of the two so far apart.
    std::thread::sleep(LAG / 2);
    service["metadata"]["labels"] = json!({});
    service["spec"]["service"] = json!({"namespace": "default", "name": "other", "port": 443});
    store.put(&key, &service);
    let path = "/apis/apiregistration.k8s.io/v1/apiservices/v1.a.io";
    within(10 * LAG, || {
        let (code, found) = call(&cluster, Method::GET, path, &[], b"");
        assert_eq!(code, 200, "{found}");
        (found["status"]["conditions"][0]["status"] == "False").then_some(()).ok_or("nobody has looked for its Service")
    });
}

#[test]
fn a_definition_goes_though_who_deleted_it_has_hung_up() {
    let (cluster, relay) = watching_alice();
    define(&cluster);
    relay.lose("deletionTimestamp");
    let path = format!("{DEFINITIONS}/bs.a.io");
    hang_up(&cluster, &format!("DELETE {path}"), "", |store| {
        store.object("bs.a.io").is_some_and(|(_, definition)| definition["metadata"]["deletionTimestamp"].is_string())
    });
    relay.open();
    until("it stays", || call(&cluster, Method::GET, &path, &[], b"").0 == 404);
}

#[test]
fn what_a_later_attempt_makes_is_another_object_throughout() {
    let pod = json!({"restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}]});
    for (path, name, spec) in [
        ("/apis/batch/v1/namespaces/default/jobs", "late-job", json!({"template": {"spec": pod}})),
        ("/api/v1/namespaces/default/services", "late-service", json!({"ports": [{"port": 80}]})),
    ] {
        let (cluster, relay) = Cluster::behind_a_relay();
        let (store, mut first) = (Store(&cluster), String::new());
        let creating = || post(&cluster, path, &json!({"metadata": {"name": name}, "spec": spec}));
        let (status, made) = cut_off(&relay, name, creating, || {
            let key;
            (key, first) = store.wait_for(name);
            store.delete(&key);
            let (key, namespace) = store.object("namespaces/default").expect("there");
            store.put(&key, &namespace);
        });
        assert!(status == 201 && !made.to_string().contains(&first), "{made}");
        let label = br#"{"metadata": {"labels": {"a": "b"}}}"#;
        assert_eq!(call(&cluster, Method::PATCH, &format!("{path}/{name}"), &MERGE, label).0, 200);
    }
}

#[test]
fn an_eviction_of_one_version_spares_the_next() {
    let (cluster, relay) = Cluster::behind_a_relay();
    eviction::run(&cluster, "web-0");
    let spec = json!({"minAvailable": 2, "selector": {"matchLabels": {"app": "web"}}});
    post(&cluster, eviction::BUDGETS, &json!({"metadata": {"name": "web"}, "spec": spec}));
    eviction::allow(&cluster, 1);
    let store = Store(&cluster);
    let now = |name| store.object(name).expect("there");
    let (key, pod) = now("web-0");
    let asked = json!({"kind": "Eviction", "apiVersion": "policy/v1", "metadata": {"name": "web-0"},
        "deleteOptions": {"preconditions": {"resourceVersion": pod["metadata"]["resourceVersion"]}}});
    let evicting = || post(&cluster, "/api/v1/namespaces/default/pods/web-0/eviction", &asked).0;
    let status = cut_off(&relay, &guard_of("web"), evicting, || {
        until("it isn't counted", || now("web").1["status"]["disruptionsAllowed"] == 0);
        store.put(&key, &pod);
    });
    assert_eq!(status, 409);
    assert!(now("web-0").1["metadata"]["deletionTimestamp"].is_null());
}

#[test]
fn a_quota_that_is_written_by_itself_gets_a_pod_back_once() {
    let (mut cluster, relay) = Cluster::behind_a_relay();
    eviction::run(&cluster, "web-0");
    let quotas = "/api/v1/namespaces/default/resourcequotas";
    for name in (0..32).map(|number| format!("q{number}")).chain(["the-largest".to_owned()]) {
        post(&cluster, quotas, &json!({"metadata": {"name": name}, "spec": {"hard": {"pods": "2"}}}));
        let counted = br#"{"status": {"hard": {"pods": "2"}, "used": {"pods": "2"}}}"#;
        call(&cluster, Method::PATCH, &format!("{quotas}/{name}/status"), &MERGE, counted);
    }
    cluster.restart();
    let (store, path) = (Store(&cluster), "/api/v1/namespaces/default/pods/web-0/status");
    let used = || store.object("the-largest").expect("there").1["status"]["used"]["pods"].clone();
    let ending = || call(&cluster, Method::PATCH, path, &MERGE, br#"{"status": {"phase": "Succeeded"}}"#).0;
    let status = cut_off(&relay, &guard_of("the-largest"), ending, || {
        until("nothing is given back", || used() == "1");
        let (key, pod) = store.object("web-0").expect("there");
        store.put(&key, &pod);
    });
    assert_eq!((status.as_u16(), used()), (200, json!("1")));
}
