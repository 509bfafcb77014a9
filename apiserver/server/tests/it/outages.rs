//! A store that is away, has gone back in time, or holds what can't be read.

use std::io::{BufRead as _, BufReader, Write as _};

use apiserver_server::StoreConfig;
use serde_json::{Value, json};

use crate::access::{Caller, robot_on};
use crate::cluster::{Cluster, Connection};
use crate::relay::Relay;
use crate::wire::{MAPS, post};

const TEMPLATES: &str = "/api/v1/namespaces/default/podtemplates";

/// A watch of alice's that has begun.
pub(crate) struct Watch(BufReader<Connection>);

impl Watch {
    pub(crate) fn open(cluster: &Cluster, path: &str) -> Self {
        let mut connection = cluster.connect();
        write!(connection, "GET {path} HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer s3cret\r\n\r\n").expect("sent");
        let mut watch = Self(BufReader::new(connection));
        assert_eq!(watch.line("HTTP/").trim(), "HTTP/1.1 200 OK");
        watch
    }

    fn line(&mut self, begin: &str) -> String {
        let mut lines = (&mut self.0).lines().map(|line| line.expect("more, in time"));
        lines.find(|line| line.starts_with(begin)).expect("no end before it")
    }

    pub(crate) fn event(&mut self) -> Value {
        serde_json::from_str(&self.line("{")).expect("an event")
    }

    /// Of the next event: its object's name, or the code of its error.
    pub(crate) fn next(&mut self) -> String {
        let object = &self.event()["object"];
        object["metadata"]["name"].as_str().map_or_else(|| object["code"].to_string(), str::to_owned)
    }
}

#[test]
fn without_a_store_a_token_is_not_called_bad() {
    let (cluster, relay) = Cluster::behind_a_relay();
    let (robot, admin) = (robot_on(&cluster, "n"), Caller::with_certificate(&cluster, "admin"));
    let (_, made) = admin.post("/api/v1/namespaces/default/serviceaccounts/robot/token", &json!({"spec": {}}));
    let review = json!({"spec": {"token": made["status"]["token"]}});
    relay.close();
    std::thread::scope(|scope| {
        let reviewed = scope.spawn(|| admin.post("/apis/authentication.k8s.io/v1/tokenreviews", &review).0);
        assert_eq!((robot.get("/api").0, reviewed.join().expect("no panic")), (503, 503));
    });
    assert_eq!(Caller::with_token(&cluster, "made.up.token").get("/api").0, 401);
    relay.open();
    robot.until("/api", 200);
}

#[test]
fn a_store_that_has_gone_back_is_followed_from_where_it_is() {
    let ((cluster, relay), backup) = (Cluster::behind_a_relay(), Cluster::start());
    for _ in 0..50 {
        post(&cluster, MAPS, &json!({"metadata": {"generateName": "lost-"}}));
    }
    cluster.trust_alice();
    let mut watch = Watch::open(&cluster, "/api/v1/secrets?watch=true");
    relay.lead_to(&backup.store);
    assert_eq!(watch.next(), "410");
    Caller::with_token(&cluster, "s3cret").until("/api/v1/nodes", 403);
    cluster.trust_alice();
}

/// Tells a server of a second member: another cluster's store, which stands for the majority. Nobody reaches it yet.
fn add_member(cluster: &mut Cluster, majority: &Cluster) -> Relay {
    let relay = Relay::start(&majority.store);
    relay.close();
    let StoreConfig::Remote { endpoints, .. } = &mut cluster.config.store else { panic!("etcd is remote") };
    endpoints.push(relay.url.clone());
    cluster.restart();
    relay
}

/// Alice has no role with the majority.
#[test]
fn a_member_that_has_no_leader_is_not_watched_for_ever() {
    let (mut cluster, majority) = (Cluster::start(), Cluster::start());
    let others = add_member(&mut cluster, &majority);
    for _ in 0..50 {
        post(&cluster, MAPS, &json!({"metadata": {"generateName": "lost-"}}));
    }
    cluster.trust_alice();
    let mut watch = Watch::open(&cluster, "/api/v1/secrets?watch=true");
    cluster.runtime.block_on(async {
        let mut store = etcd_client::Client::connect([&cluster.store], None).await.expect("etcd");
        store.member_add(["http://127.0.0.1:1"], None).await.expect("a second member, which never comes");
    });
    others.open();
    assert_eq!(watch.next(), "410");
    Caller::with_token(&cluster, "s3cret").until("/api/v1/nodes", 403);
}

/// The first member is left behind, and its watch stays open.
#[test]
fn a_member_that_tells_of_nothing_is_not_watched_for_ever() {
    let (majority, (mut cluster, relay)) = (Cluster::start(), Cluster::behind_a_relay());
    let others = add_member(&mut cluster, &majority);
    cluster.trust_alice();
    let mut watch = Watch::open(&cluster, &format!("{TEMPLATES}?watch=true"));
    let mut of_history = Watch::open(&cluster, &format!("{TEMPLATES}?watch=true&resourceVersion=1"));
    for _ in 0..100 {
        post(&majority, MAPS, &json!({"metadata": {"generateName": "further-"}}));
    }
    relay.leave_only_watches();
    others.open();
    let template = json!({"spec": {"containers": [{"name": "c", "image": "i"}]}});
    post(&majority, TEMPLATES, &json!({"metadata": {"name": "news"}, "template": template}));
    assert_eq!([watch.next(), of_history.next()], ["news"; 2]);
}

#[test]
fn a_binding_is_revoked_though_a_role_cannot_be_decrypted() {
    let cluster = Cluster::start();
    cluster.trust_alice();
    let (admin, alice) = (Caller::with_certificate(&cluster, "admin"), Caller::with_token(&cluster, "s3cret"));
    cluster.runtime.block_on(async {
        let mut store = etcd_client::Client::connect([&cluster.store], None).await.expect("etcd");
        let key = "/registry/rbac.authorization.k8s.io/roles/default/sealed";
        store.put(key, "k8s:enc:aesgcm:v1:unknown:x", None).await.expect("stored");
    });
    assert_eq!(admin.get("/apis/rbac.authorization.k8s.io/v1/roles").0, 500);
    assert_eq!(admin.send(&["-X", "DELETE"], "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings/alice").0, 200);
    alice.until("/api/v1/nodes", 403);
}

#[test]
fn what_is_no_object_is_an_error_and_not_null() {
    let cluster = Cluster::start();
    cluster.trust_alice();
    let mut watch = Watch::open(&cluster, &format!("{MAPS}?watch=true"));
    for damaged in ["garbage", "[]"] {
        cluster.runtime.block_on(async {
            let mut store = etcd_client::Client::connect([&cluster.store], None).await.expect("etcd");
            store.put("/registry/core/configmaps/default/bad", damaged, None).await.expect("stored");
        });
        let read = |path: &str| Caller::with_token(&cluster, "s3cret").get(&format!("{MAPS}{path}")).0;
        assert_eq!(["/bad", "", "?limit=5"].map(read), [500; 3], "{damaged}");
    }
    assert_eq!(watch.next(), "500");
}

#[test]
fn a_watch_of_the_stores_history_outlasts_its_absence() {
    let (cluster, relay) = Cluster::behind_a_relay();
    cluster.trust_alice();
    let template = |name: &str| {
        let template =
            json!({"metadata": {"name": name}, "template": {"spec": {"containers": [{"name": "c", "image": "i"}]}}});
        post(&cluster, TEMPLATES, &template).1
    };
    let from = template("first")["metadata"]["resourceVersion"].take();
    template("missed");
    // The hub has kept nothing of a kind that nobody watches, and is further by now.
    let later = post(&cluster, MAPS, &json!({"metadata": {"name": "later"}})).1["metadata"]["resourceVersion"].take();
    let path = |collection: &str, from: &Value| {
        format!("{collection}?watch=true&resourceVersion={}", from.as_str().expect("a version"))
    };
    let mut maps = Watch::open(&cluster, &path(MAPS, &later));
    post(&cluster, MAPS, &json!({"metadata": {"name": "last"}}));
    assert_eq!(maps.next(), "last");
    let mut open = Watch::open(&cluster, &path(TEMPLATES, &from));
    assert_eq!(open.next(), "missed");
    relay.close();
    let mut meanwhile = Watch::open(&cluster, &path(TEMPLATES, &from));
    relay.open();
    template("news");
    assert_eq!([open.next(), meanwhile.next(), meanwhile.next()], ["news", "missed", "news"]);
}
