//! What stands in the way of a cluster's move, or comes between. `upstream::moved` has one of kube-apiserver itself.

use std::collections::BTreeMap;

use apiserver_server::{Config, Migrated, Migration, MigrationError, StartError, StoreConfig, start};
use etcd_client::{Client, GetOptions};
use http::Method;
use serde_json::{Value, json};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::cluster::Cluster;
use crate::judges::until;
use crate::relay::Relay;
use crate::wire::{MAPS, call};

/// More than a page has, and many transactions.
const MAPS_COUNT: usize = 1100;
const LAST_MAP: &str = "/registry/configmaps/default/m1099";

type Outcome = Result<Migrated, MigrationError>;

pub(crate) fn migration(cluster: &Cluster) -> Migration {
    let Config { store, encryption, event_ttl, .. } = cluster.config.clone();
    let to = "/keelson".parse().expect("a prefix");
    Migration { store, from: Default::default(), to, encryption, event_ttl, is_dry_run: false }
}

pub(crate) fn migrate(cluster: &Cluster, migration: Migration) -> Outcome {
    cluster.runtime.block_on(apiserver_server::migrate(migration))
}

pub(crate) fn serve_moved(cluster: &mut Cluster) {
    cluster.config.prefix = migration(cluster).to;
    cluster.restart();
}

fn in_store<T>(cluster: &Cluster, deed: impl AsyncFnOnce(Client) -> Result<T, etcd_client::Error>) -> T {
    cluster.runtime.block_on(async { deed(Client::connect([&cluster.store], None).await?).await }).expect("etcd")
}

/// The places that begin so, each with its revision and its lease.
pub(crate) fn below(cluster: &Cluster, prefix: &str) -> BTreeMap<String, (i64, i64)> {
    let options = GetOptions::new().with_prefix().with_keys_only();
    let found = in_store(cluster, async |mut store| store.get(prefix, Some(options)).await);
    found.kvs().iter().map(|kv| (kv.key_str().expect("text").to_owned(), (kv.mod_revision(), kv.lease()))).collect()
}

fn put(cluster: &Cluster, place: &str, value: impl Into<Vec<u8>>) {
    in_store(cluster, async |mut store| store.put(place, value, None).await);
}

fn protobuf(kind: &str, namespace: &str, name: &str, mut object: Value) -> Vec<u8> {
    let head = json!({"apiVersion": "v1", "kind": kind, "metadata": {"namespace": namespace, "name": name}});
    api::merge::merge_patch(&mut object, &head);
    api::protobuf::encode_object(&object).expect("protobuf")
}

/// A store as a kube-apiserver might have left it, and no server.
fn left() -> Cluster {
    let mut cluster = Cluster::told(&[], |config, _| config.prefix = "/unused".parse().expect("a prefix"));
    cluster.end();
    put(&cluster, "/registry/namespaces/kube-system", protobuf("Namespace", "", "kube-system", json!({})));
    in_store(&cluster, async |mut store| {
        for name in (0..MAPS_COUNT).map(|number| format!("m{number}")) {
            let map = protobuf("ConfigMap", "default", &name, json!({}));
            store.put(format!("/registry/configmaps/default/{name}"), map, None).await?;
        }
        Ok(())
    });
    cluster
}

/// One whose last objects have reached the store, and that waits for the answer until the relay is opened.
fn held_up(cluster: &Cluster) -> (Relay, JoinHandle<Outcome>) {
    const LAST: &str = "/keelson/core/namespaces/kube-system";
    held_up_at(cluster, LAST, || !below(cluster, LAST).is_empty())
}

/// The same from when it sends certain bytes.
fn held_up_at(cluster: &Cluster, bytes: &str, is_so_far: impl FnMut() -> bool) -> (Relay, JoinHandle<Outcome>) {
    let relay = Relay::start(&cluster.store);
    relay.lose(bytes);
    let store = StoreConfig::Remote { endpoints: vec![relay.url.clone()], tls: None };
    let moving = cluster.runtime.spawn(apiserver_server::migrate(Migration { store, ..migration(cluster) }));
    until("it doesn't come so far", is_so_far);
    (relay, moving)
}

fn let_go(cluster: &Cluster, (relay, moving): (Relay, JoinHandle<Outcome>)) -> Outcome {
    relay.open();
    cluster.runtime.block_on(moving).expect("no panic")
}

fn served_maps(cluster: &mut Cluster) -> usize {
    serve_moved(cluster);
    call(cluster, Method::GET, MAPS, &[], b"").1["items"].as_array().expect("a list").len()
}

/// M2.
#[test]
fn no_server_starts_over_a_part_and_an_answer_that_is_lost_does_no_harm() {
    let mut cluster = left();
    let held = held_up(&cluster);
    let config = Config { prefix: migration(&cluster).to, ..cluster.config.clone() };
    let refusal = cluster.runtime.block_on(start(config, CancellationToken::new())).err();
    assert!(matches!(refusal, Some(StartError::Unfinished)), "{refusal:?}");
    assert_eq!(let_go(&cluster, held).expect("moved").objects["configmaps"], MAPS_COUNT);
    assert_eq!(served_maps(&mut cluster), MAPS_COUNT);
    let again = migrate(&cluster, migration(&cluster));
    assert!(matches!(again, Err(MigrationError::Taken(_))), "{again:?}");
}

#[test]
fn one_whose_last_answer_is_lost_has_ended_well() {
    /// In protobuf.
    const DELETION_OF_THE_MARK: &str = "\x1a\x14\x0a\x12/keelson/migration";
    let cluster = left();
    let has = |place| !below(&cluster, place).is_empty();
    let held = held_up_at(&cluster, DELETION_OF_THE_MARK, || has("/keelson/core/") && !has("/keelson/migration"));
    let_go(&cluster, held).expect("moved");
}

/// M3.
#[test]
fn a_write_or_a_deletion_meanwhile_voids_the_copy() {
    let cluster = left();
    let write = || put(&cluster, LAST_MAP, protobuf("ConfigMap", "default", "m1099", json!({"immutable": true})));
    let delete = || _ = in_store(&cluster, async |mut store| store.delete(LAST_MAP, None).await);
    for meddle in [&write as &dyn Fn(), &delete] {
        let held = held_up(&cluster);
        meddle();
        let outcome = let_go(&cluster, held);
        assert!(matches!(outcome, Err(MigrationError::Changed(_))), "{outcome:?}");
        assert_eq!(below(&cluster, "/keelson").len(), 0);
    }
}

#[test]
fn a_second_one_begins_anew_and_the_first_takes_nothing_from_it() {
    let mut cluster = left();
    let first = held_up(&cluster);
    in_store(&cluster, async |mut store| store.delete(LAST_MAP, None).await);
    migrate(&cluster, migration(&cluster)).expect("moved");
    let outcome = let_go(&cluster, first);
    assert!(matches!(outcome, Err(MigrationError::Overtaken(_))), "{outcome:?}");
    assert_eq!(served_maps(&mut cluster), MAPS_COUNT - 1);
}

#[test]
fn all_that_stands_in_the_way_is_told_and_nothing_is_left_of_the_attempt() {
    let cluster = left();
    let refusal = |migration| {
        let refusal = migrate(&cluster, migration).expect_err("refused").to_string();
        assert_eq!(below(&cluster, "/keelson").len(), 0, "{refusal}");
        refusal
    };
    let from = |prefix: &str| Migration { from: prefix.parse().expect("a prefix"), ..migration(&cluster) };
    assert!(refusal(from("/keelson/old")).contains("overlap"));
    assert!(refusal(from("/elsewhere")).contains("no cluster"));

    // As JSON it is larger than the store takes.
    let large = json!({"message": "\"".repeat(1 << 20)});
    put(&cluster, "/registry/events/default/e", protobuf("Event", "default", "e", large));
    put(&cluster, "/registry/podsecuritypolicy/p", "k8s\0");
    let tried = migrate(&cluster, Migration { is_dry_run: true, ..migration(&cluster) }).expect("tried");
    assert_eq!(tried.largest.1, "/registry/events/default/e");
    assert_eq!(tried.unserved, [("podsecuritypolicy".to_owned(), 1)].into());
    assert!(refusal(migration(&cluster)).contains("bytes of /keelson/core/events/default/e"));

    put(&cluster, "/registry/secrets/default/s", "k8s:enc:aesgcm:v1:lost:x");
    let service = json!({"spec": {"clusterIP": "10.96.0.7", "ipFamilies": ["IPv4"]}});
    for name in ["a", "b"] {
        let place = format!("/registry/services/specs/default/{name}");
        put(&cluster, &place, protobuf("Service", "default", name, service.clone()));
    }
    let both = refusal(migration(&cluster));
    for said in
        ["2 of the objects", "secrets/default/s can't be read", "b: it has an address or node port of default/a"]
    {
        assert!(both.contains(said), "{both}");
    }

    put(&cluster, "/registry/masterleases/192.0.2.1", "");
    assert!(refusal(migration(&cluster)).contains("still runs (/registry/masterleases/192.0.2.1)"));
}
