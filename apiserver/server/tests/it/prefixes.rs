//! Clusters that share a store, each under a prefix of its own.

use apiserver_server::{Config, StoreConfig};
use etcd_client::{Client, GetOptions};
use http::Method;
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::elsewhere::with_member;
use crate::outages::Watch;
use crate::settings::ENCRYPTION;
use crate::wire::{MAPS, call, post};

const DEFAULT: &str = "/api/v1/namespaces/default";

fn under(prefix: &str, config: &mut Config) {
    config.prefix = prefix.parse().expect("a prefix");
}

/// Two over the first one's store, which encrypt by the same key.
fn neighbours() -> [Cluster; 2] {
    let start = |prefix, store: Option<&String>| {
        Cluster::told(&[("encryption", ENCRYPTION)], |config, place| {
            under(prefix, config);
            config.encryption = Some(place("encryption"));
            if let Some(store) = store {
                config.store = StoreConfig::Remote { endpoints: vec![store.clone()], tls: None };
            }
        })
    };
    let first = start("/a", None);
    let second = start("/ab", Some(&first.store));
    [first, second]
}

fn names(cluster: &Cluster, path: &str) -> Vec<Value> {
    let list = call(cluster, Method::GET, path, &[], b"").1;
    list["items"].as_array().expect("a list").iter().map(|one| one["metadata"]["name"].clone()).collect()
}

#[test]
fn neither_sees_what_the_other_has_and_nothing_lies_elsewhere() {
    let both = neighbours();
    both.iter().for_each(Cluster::trust_alice);
    let mut watch = Watch::open(&both[0], &format!("{MAPS}?watch=true"));
    // So many that they are guarded together.
    let ports = Vec::from_iter((1..50).map(|n| json!({"name": format!("p{n}"), "port": n, "nodePort": 30_000 + n})));
    let service = |name| json!({"metadata": {"name": name}, "spec": {"type": "NodePort", "ports": ports}});
    let pod =
        json!({"metadata": {"name": "p"}, "spec": {"nodeName": "n", "containers": [{"name": "c", "image": "i"}]}});
    for (cluster, name) in [(&both[1], "second"), (&both[0], "first")] {
        assert_eq!(post(cluster, MAPS, &json!({"metadata": {"name": name}})).0, 201);
        assert_eq!(["s", "t"].map(|name| post(cluster, &format!("{DEFAULT}/services"), &service(name)).0), [201, 422]);
        assert_eq!(post(cluster, &format!("{DEFAULT}/pods"), &pod).0, 201);
        assert_eq!(names(cluster, &format!("{DEFAULT}/pods?fieldSelector=spec.nodeName=n")), ["p"]);
        assert_eq!(names(cluster, MAPS), [name]);
        assert_eq!(Watch::open(cluster, &format!("{MAPS}?watch=true&resourceVersion=1")).next(), name);
        assert_eq!(call(cluster, Method::DELETE, &format!("{DEFAULT}/services/s"), &[], b"").0, 200);
        assert_eq!(post(cluster, &format!("{DEFAULT}/services"), &service("t")).0, 201);
    }
    assert_eq!(watch.next(), "first");
    let all = both[0].runtime.block_on(async {
        let mut store = Client::connect([&both[0].store], None).await.expect("etcd");
        store.get("", Some(GetOptions::new().with_all_keys().with_keys_only())).await.expect("all keys")
    });
    let mut places = all.kvs().iter().map(|kv| kv.key_str().expect("text"));
    assert_eq!(places.find(|place| !place.starts_with("/a/") && !place.starts_with("/ab/")), None);
}

#[test]
fn a_secret_that_is_put_into_the_neighbours_place_cannot_be_read_there() {
    let [first, second] = neighbours();
    post(&first, &format!("{DEFAULT}/secrets"), &json!({"metadata": {"name": "s"}}));
    first.runtime.block_on(async {
        let mut store = Client::connect([&first.store], None).await.expect("etcd");
        let found = store.get("/a/core/secrets/default/s", None).await.expect("read");
        store.put("/ab/core/secrets/default/s", found.kvs()[0].value(), None).await.expect("put");
    });
    let code = |cluster| call(cluster, Method::GET, &format!("{DEFAULT}/secrets/s"), &[], b"").0;
    assert_eq!([&first, &second].map(code), [200, 500]);
}

#[test]
fn a_member_in_the_same_process_is_read_under_the_prefix_too() {
    let (_connected, cluster) = with_member(|config| under("/a", config));
    post(&cluster, MAPS, &json!({"metadata": {"name": "m"}}));
    assert_eq!(names(&cluster, MAPS), ["m"]);
}
