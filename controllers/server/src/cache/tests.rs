use k8s_openapi::api::core::v1::Pod;
use serde_json::{Value, from_value, json};

use super::*;

fn cache() -> Cache<Pod> {
    Cache::new(|pod: &Pod| {
        [Place::of_owner(&pod.metadata)].into_iter().chain(Place::of_labels(&pod.metadata)).collect()
    })
}

/// Shows a pod of a set, or nobody's.
fn see(cache: &Cache<Pod>, name: &str, set: Option<&str>) -> Option<Arc<Pod>> {
    let owner = set.map(
        |set| json!([{"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": set, "uid": set, "controller": true}]),
    );
    let labels = json!({"all": "yes", "of": set.unwrap_or("nobody")});
    let pod = json!({"metadata": {"name": name, "namespace": "a", "labels": labels, "ownerReferences": owner}});
    cache.set(("a".to_owned(), name.to_owned()), Some(from_value(pod).expect("a Pod")))
}

#[test]
fn who_asks_is_shown_his_own_and_nobodys() {
    let cache = cache();
    let names =
        |pods: Vec<Arc<Pod>>| pods.iter().filter_map(|pod| pod.metadata.name.clone()).collect::<Vec<_>>().join(" ");
    let of = |set: &str| names(cache.of("a", &Key::ReplicaSet("a".to_owned(), set.to_owned())));
    for (name, set) in [("w-1", Some("w")), ("free", None), ("v-1", Some("v"))] {
        see(&cache, name, set);
    }
    assert_eq!([of("w"), of("v"), of("x")], ["w-1 free", "v-1 free", "free"]);
    assert!(see(&cache, "free", Some("w")).is_some(), "where it was, it is missed");
    assert!(see(&cache, "free", Some("w")).is_none());
    cache.set(("a".to_owned(), "w-1".to_owned()), None);
    (0..1000).for_each(|number| drop(see(&cache, &format!("v-{number}"), Some("v"))));
    assert_eq!([of("w"), of("x")], ["free", ""]);
    let selected = |labels: Value| cache.selected("a", &from_value(labels).expect("labels")).len();
    assert_eq!([json!({"all": "yes", "of": "w"}), json!({"of": "v"}), json!({"of": "x"})].map(selected), [1, 1000, 0]);
    assert_eq!(cache.kept.lock().places.0.len(), 5, "empty places are gone");
}

#[test]
fn what_nobody_looks_at_is_packed_and_comes_back_the_same() {
    let cache = cache();
    let [busy, idle] = ["busy", "idle"].map(|name| {
        see(&cache, name, Some("w"));
        cache.get("a", name).expect("it was shown")
    });
    cache.pack();
    cache.get("a", "busy");
    cache.pack();
    assert_eq!([&busy, &idle].map(Arc::strong_count), [2, 1]);
    assert_eq!(cache.get("a", "idle"), Some(idle));
}

#[test]
fn what_was_listed_stays_packed_through_the_first_looks() {
    let cache = cache();
    see(&cache, "old", Some("w"));
    cache.pack_listed(&("a".to_owned(), "old".to_owned()));
    let is_kept = || Arc::strong_count(&cache.get("a", "old").expect("it was shown")) > 1;
    assert!((0..FIRST_LOOKS).all(|_| !is_kept()));
    assert!(is_kept());
}
