//! Whom the change of an object wakes.

use serde::de::DeserializeOwned;
use serde_json::{Value, from_value, json};

use super::*;

/// An object called `web`, with more in it; so is its owner, if it has one.
fn object<K: DeserializeOwned>(owner: Option<&str>, more: &Value) -> Arc<K> {
    let owners =
        owner.map(|kind| json!([{"apiVersion": "", "kind": kind, "name": "web", "uid": "u", "controller": true}]));
    let mut object = json!({"metadata": {"namespace": "a", "name": "web", "ownerReferences": owners}});
    api::merge::merge_patch(&mut object, more);
    Arc::new(from_value(object).expect("an object of its kind"))
}

fn cache<K: watch::Kind>(places: fn(&K) -> Vec<Place>, objects: impl IntoIterator<Item = Arc<K>>) -> Cache<K> {
    let cache = Cache::new(places);
    for object in objects {
        cache.set(place(object.meta()), Some(object));
    }
    cache
}

fn deleted() -> Value {
    json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}})
}

fn failed() -> Value {
    json!({"status": {"phase": "Failed"}})
}

#[test]
fn a_pod_that_goes_concerns_only_a_deployment_that_waits_for_it() {
    let wakes = |strategy: &str, replicas: i32, pod: Value| {
        let deployments = cache(|_| Vec::new(), [object(None, &json!({"spec": {"strategy": {"type": strategy}}}))]);
        let sets = cache(|_| Vec::new(), [object(Some("Deployment"), &json!({"spec": {"replicas": replicas}}))]);
        waiting_for(&deployments, &sets, &object(Some("ReplicaSet"), &pod))
    };
    for pod in [deleted(), failed()] {
        assert_eq!(wakes("Recreate", 0, pod), Some(Key::Deployment("a".into(), "web".into())));
    }
    assert_eq!(wakes("Recreate", 0, json!({})), None);
    assert_eq!(wakes("Recreate", 1, deleted()), None);
    assert_eq!(wakes("RollingUpdate", 0, deleted()), None);
}

#[test]
fn pods_that_have_ended_are_not_waited_for() {
    let has = |pod: Value| has_pods(&cache(places_of, [object(Some("ReplicaSet"), &pod)]), &object(None, &json!({})));
    assert_eq!([json!({}), deleted(), failed()].map(has), [true, true, false]);
}

#[test]
fn nobodys_pod_is_shown_only_to_sets_that_may_select_it() {
    let set = |namespace: &str, name: &str, selector: Value| {
        object(None, &json!({"metadata": {"namespace": namespace, "name": name}, "spec": {"selector": selector}}))
    };
    let by_label = |app: &str| json!({"matchLabels": {"app": app}});
    let any = json!({"matchExpressions": [{"key": "app", "operator": "Exists"}]});
    let sets = [
        set("a", "web", by_label("web")),
        set("a", "db", by_label("db")),
        set("b", "web", by_label("web")),
        set("a", "any", any),
    ];
    let sets = cache(places_of_set, sets);
    let found = adopters_of(&sets, &object(None, &json!({"metadata": {"labels": {"app": "web"}}})));
    assert_eq!(found, ["web", "any"].map(|name| Key::ReplicaSet("a".into(), name.into())));
    assert_eq!(sets.shown(), 2);
}

#[tokio::test]
async fn a_kind_that_is_refused_at_first_is_watched_once_it_is_not() {
    let mut is_first = true;
    let api = tower::service_fn(move |request: http::Request<kube::client::Body>| {
        let (code, answer) = match std::mem::take(&mut is_first) {
            true => (403, json!({"kind": "Status", "status": "Failure", "code": 403})),
            false => (200, json!({"metadata": {"resourceVersion": "1"}, "items": [{"metadata": {"name": "late"}}]})),
        };
        async move {
            if request.uri().query().is_some_and(|query| query.contains("watch")) {
                std::future::pending::<()>().await;
            }
            http::Response::builder().status(code).body(kube::client::Body::from(answer.to_string().into_bytes()))
        }
    });
    let (client, (told, mut inbox)) = (kube::Client::new(api, "a"), tokio::sync::mpsc::channel(1));
    let informers = Informers { client, told, shutdown: Default::default(), unlisted: Default::default() };
    let optional = Watched { is_optional: true, ..Watched::all() };
    let cache = informers.watch::<Secret>(optional, |_| vec![Key::ClusterInfo]);
    informers.unlisted.close();
    informers.unlisted.wait().await;
    assert!(cache.all().is_empty(), "controllers begin without it");
    tokio::time::timeout(2 * crate::collect::UNSERVED_PAUSE, inbox.recv()).await.expect("it is listed again");
    assert!(cache.get("", "late").is_some());
}
