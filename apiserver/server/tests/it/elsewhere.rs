//! Writes of another apiserver over the same store: what this one remembers is no answer.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use apiserver_server::{Config, MemberCalls, StoreConfig};
use bytes::Bytes;
use etcd_client::{Client, PutOptions};
use http::{Method, Request, StatusCode};
use http_body::Frame;
use http_body_util::BodyExt as _;
use serde_json::{Value, json};
use tonic::body::Body;

use crate::cluster::Cluster;
use crate::judges::until;
use crate::wire::{MAPS, call, post};

const NAMESPACE: &str = "/registry/core/namespaces/default";

/// Changes what is stored, as another server would.
fn change(cluster: &Cluster, key: &str, change: impl FnOnce(&mut Value)) {
    cluster.runtime.block_on(async {
        let mut client = Client::connect([&cluster.store], None).await.expect("etcd");
        let found = client.get(key, None).await.expect("an answer");
        let mut object: Value = serde_json::from_slice(found.kvs()[0].value()).expect("an object");
        change(&mut object);
        client.put(key, object.to_string(), None::<PutOptions>).await.expect("an answer");
    });
}

fn patch(cluster: &Cluster, name: &str, body: &Value) -> Value {
    let headers = [("content-type", "application/merge-patch+json")];
    let (status, patched) =
        call(cluster, Method::PATCH, &format!("{MAPS}/{name}"), &headers, body.to_string().as_bytes());
    assert_eq!(status, StatusCode::OK, "{patched}");
    patched["data"].clone()
}

#[test]
fn a_patch_is_of_what_is_stored_now() {
    let cluster = Cluster::start();
    let (status, _) = post(&cluster, MAPS, &json!({"metadata": {"name": "m"}, "data": {"a": "1"}}));
    assert_eq!(status, StatusCode::CREATED);
    let key = "/registry/core/configmaps/default/m";
    change(&cluster, key, |map| map["data"]["b"] = "2".into());
    assert_eq!(patch(&cluster, "m", &json!({"data": {"c": "3"}})), json!({"a": "1", "b": "2", "c": "3"}));
    // What would change nothing of the remembered object does change the one that is there.
    change(&cluster, key, |map| map["data"]["a"] = "9".into());
    assert_eq!(patch(&cluster, "m", &json!({"data": {"a": "1"}})), json!({"a": "1", "b": "2", "c": "3"}));
}

/// A server to which its store is a member in its own process, and what keeps them connected.
pub(crate) fn with_member(tell: impl FnOnce(&mut Config)) -> (tokio::runtime::Runtime, Cluster) {
    let connected = tokio::runtime::Runtime::new().expect("a runtime");
    let _here = connected.enter();
    let cluster = Cluster::told(&[], |config, _| {
        let StoreConfig::Remote { endpoints, .. } = &config.store else { panic!("no endpoints") };
        let etcd = tonic::transport::Endpoint::from_shared(endpoints[0].clone()).expect("a URL").connect_lazy();
        config.store =
            StoreConfig::Member { calls: MemberCalls::new(tower::ServiceExt::map_err(etcd, Into::into)), txn: None };
        tell(config);
    });
    (connected, cluster)
}

/// Lists with a selector are read by etcd's client, the others in place. Together the maps are more than a page may have.
#[test]
fn a_members_pages_are_the_same_however_they_are_read() {
    let (_connected, cluster) = with_member(|_| {});
    for number in 0..10 {
        let map =
            json!({"metadata": {"name": format!("m{number}")}, "data": {"a": number.to_string().repeat(900_000)}});
        assert_eq!(post(&cluster, MAPS, &map).0, StatusCode::CREATED);
    }
    let list = |query: &str| call(&cluster, Method::GET, &format!("{MAPS}?{query}"), &[], b"");
    let all = list("labelSelector=!absent").1["items"].take();
    assert!(all[9].is_object() && list("").1["items"] == all);

    let first = list("limit=1").1["metadata"].take();
    assert_eq!(first["remainingItemCount"], 9);
    patch(&cluster, "m1", &json!({"data": {"a": "later"}}));
    let second = list(&format!("limit=1&continue={}", first["continue"].as_str().expect("a token"))).1;
    assert!(second["items"] == json!([all[1]]) && second["metadata"]["resourceVersion"] == first["resourceVersion"]);
    assert_eq!(list("resourceVersion=999999&resourceVersionMatch=Exact").0, StatusCode::GATEWAY_TIMEOUT);
}

/// Counts the pages of buoys that are read in place. etcd's client sends the header `te` with all that it asks; they have none.
fn count_in_place(config: &mut Config, pages: Arc<AtomicUsize>) {
    let StoreConfig::Member { calls, .. } = &mut config.store else { panic!("no member") };
    *calls = MemberCalls::new(tower::util::MapRequest::new(calls.clone(), move |request: Request<Body>| {
        let (pages, is_in_place) = (pages.clone(), !request.headers().contains_key("te"));
        let count = move |frame: Frame<Bytes>| {
            let is_of_buoys = frame.data_ref().is_some_and(|asked| String::from_utf8_lossy(asked).contains("/buoys/"));
            pages.fetch_add(usize::from(is_in_place && is_of_buoys), Ordering::Relaxed);
            frame
        };
        request.map(|body| Body::new(body.map_frame(count)))
    }));
}

/// Read in place, the little that is left of a page would keep the memory of all of it.
#[test]
fn a_members_list_is_pruned_and_not_read_in_place_once_its_definition_drops_a_field() {
    const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    const BUOYS: &str = "/apis/sea.example/v1/buoys";
    let in_place = Arc::new(AtomicUsize::new(0));
    let (_connected, cluster) = with_member(|config| {
        config.cache_bytes_max = 0;
        count_in_place(config, in_place.clone());
    });
    let get = |path: &str| call(&cluster, Method::GET, path, &[], b"").1;
    let schema = json!({"type": "object", "properties": {"colour": {"type": "string"}, "bell": {"type": "string"}}});
    let version = json!({"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}});
    let spec = json!({"group": "sea.example", "scope": "Cluster", "names": {"plural": "buoys", "kind": "Buoy"}, "versions": [version]});
    assert_eq!(post(&cluster, DEFINITIONS, &json!({"metadata": {"name": "buoys.sea.example"}, "spec": spec})).0, 201);
    for name in ["a", "b"] {
        let buoy = json!({"apiVersion": "sea.example/v1", "kind": "Buoy", "metadata": {"name": name}, "colour": "red", "bell": "loud"});
        until("buoys aren't served", || post(&cluster, BUOYS, &buoy).0 == StatusCode::CREATED);
    }
    let listed = || {
        let list = get(BUOYS);
        Value::from_iter(
            list["items"].as_array().expect("a list").iter().map(|one| json!([one["colour"], one["bell"]])),
        )
    };
    assert_eq!(listed(), json!([["red", "loud"], ["red", "loud"]]));
    assert!(in_place.swap(0, Ordering::Relaxed) > 0);

    let removal = br#"[{"op": "remove", "path": "/spec/versions/0/schema/openAPIV3Schema/properties/bell"}]"#;
    let (path, kind) = (format!("{DEFINITIONS}/buoys.sea.example"), [("content-type", "application/json-patch+json")]);
    assert_eq!(call(&cluster, Method::PATCH, &path, &kind, removal).0, StatusCode::OK);
    until("the old definition still counts", || {
        let one = get(&format!("{BUOYS}/a"));
        one["colour"] == "red" && one["bell"].is_null()
    });
    assert_eq!(listed(), json!([["red", null], ["red", null]]));
    assert_eq!(in_place.load(Ordering::Relaxed), 0);
}

/// Who reads after a write was acknowledged sees it, whoever wrote, though reads are answered from memory.
#[test]
fn a_read_is_never_older_than_what_was_written_elsewhere() {
    let (_connected, cluster) = with_member(|_| {});
    assert_eq!(post(&cluster, MAPS, &json!({"metadata": {"name": "m"}, "data": {"a": "0"}})).0, StatusCode::CREATED);
    let read = || call(&cluster, Method::GET, &format!("{MAPS}/m"), &[], b"");
    for number in 1..100 {
        change(&cluster, "/registry/core/configmaps/default/m", |map| map["data"]["a"] = number.to_string().into());
        for _ in 0..2 {
            assert_eq!(read().1["data"]["a"], number.to_string());
        }
    }
    // Keys of others, of which no watch tells.
    cluster.runtime.block_on(async {
        let mut client = Client::connect([&cluster.store], None).await.expect("etcd");
        client.put("elsewhere", "x", None::<PutOptions>).await.expect("an answer");
        client.delete("/registry/core/configmaps/default/m", None).await.expect("an answer");
    });
    assert_eq!(read().0, StatusCode::NOT_FOUND);
}

#[test]
fn nothing_is_made_in_a_namespace_that_ends_elsewhere() {
    let cluster = Cluster::start();
    let make = |name: &str| {
        let (status, body) = post(&cluster, MAPS, &json!({"metadata": {"name": name}}));
        (status.as_u16(), body["message"].as_str().unwrap_or_default().to_owned())
    };
    assert_eq!(make("before").0, 201);
    change(&cluster, NAMESPACE, |namespace| namespace["metadata"]["labels"] = json!({"a": "b"}));
    assert_eq!(make("labelled").0, 201);
    change(&cluster, NAMESPACE, |namespace| namespace["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into());
    let (code, why) = make("ending");
    assert_eq!(code, 403, "{why}");
    assert!(why.contains("because it is being terminated"), "{why}");
    cluster.runtime.block_on(async {
        let mut client = Client::connect([&cluster.store], None).await.expect("etcd");
        client.delete(NAMESPACE, None).await.expect("an answer");
    });
    assert_eq!(make("gone"), (404, "namespaces \"default\" not found".to_owned()));
}

#[test]
fn a_list_from_memory_is_as_consistent_as_the_store() {
    let cluster = Cluster::start();
    for name in ["a", "b"] {
        post(&cluster, MAPS, &json!({"metadata": {"name": name}, "data": {"n": "0"}}));
    }
    let get = |path: &str| call(&cluster, Method::GET, path, &[], b"").1;
    let cached = || -> Option<u64> {
        get("/metrics")
            .as_str()?
            .lines()
            .find_map(|line| line.strip_prefix("apiserver_cache_list_total "))?
            .parse()
            .ok()
    };
    let second =
        |first: &Value| get(&format!("{MAPS}?continue={}", first["metadata"]["continue"].as_str().expect("a token")));
    until("nothing is cached", || get(MAPS).is_object() && cached() > Some(0));
    let oldest = get(&format!("{MAPS}?limit=1"));
    assert_eq!(oldest["metadata"]["remainingItemCount"], 1);
    for number in 1..=50 {
        change(&cluster, "/registry/core/configmaps/default/b", |map| map["data"]["n"] = number.to_string().into());
        assert_eq!(get(MAPS)["items"][1]["data"]["n"], number.to_string());
        assert_eq!(second(&oldest)["items"][0]["data"]["n"], "0");
    }
    assert!(cached() > Some(50), "{:?}", cached());
    cluster.runtime.block_on(async {
        let mut client = Client::connect([&cluster.store], None).await.expect("etcd");
        let put = client.put("elsewhere", "x", None).await.expect("an answer");
        client.compact(put.header().expect("a header").revision(), None).await.expect("compacted");
    });
    assert_eq!(second(&oldest)["code"], 410);
    assert_eq!(get(MAPS)["items"][1]["data"]["n"], "50");
}
