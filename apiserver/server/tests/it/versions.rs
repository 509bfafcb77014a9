//! Where lists and watches begin.

use http::Method;
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::outages::Watch;
use crate::wire::{MAPS, call, post};

const NAMESPACES: &str = "/api/v1/namespaces";

#[test]
fn who_takes_bookmarks_is_told_where_the_present_ends() {
    let cluster = Cluster::start();
    let path = format!("{NAMESPACES}?watch=1&allowWatchBookmarks=true&timeoutSeconds=1&includeObject=None");
    for form in ["application/json", "application/json;as=Table;v=v1;g=meta.k8s.io"] {
        let events = call(&cluster, Method::GET, &path, &[("accept", form)], b"").1.to_string();
        assert_eq!(events.matches("k8s.io/initial-events-end").count(), 1, "{events}");
    }
}

#[test]
fn a_watch_that_the_hub_has_left_behind_is_told_at_its_end_how_far_it_is() {
    let mut cluster = Cluster::start();
    cluster.trust_alice();
    let watch = |name: &str| {
        let query = "watch=1&allowWatchBookmarks=true&sendInitialEvents=false&resourceVersionMatch=NotOlderThan";
        Watch::open(&cluster, &format!("{MAPS}?{query}&fieldSelector=metadata.name%3D{name}"))
    };
    // The hub keeps a resource's changes from when it is first watched.
    drop(watch("first"));
    let (mut quiet, mut last) = (watch("quiet"), watch("last"));
    let large = json!({"metadata": {"generateName": "large-"}, "data": {"a": "x".repeat(600_000)}});
    assert_eq!([post(&cluster, MAPS, &large).0, post(&cluster, MAPS, &large).0], [201; 2]);
    let made = post(&cluster, MAPS, &json!({"metadata": {"name": "last"}})).1;
    assert_eq!(last.next(), "last");
    cluster.restart();
    let revision = |object: &Value| object["metadata"]["resourceVersion"].as_str()?.parse::<i64>().ok();
    let told = quiet.event();
    assert!(told["type"] == "BOOKMARK" && revision(&told["object"]) >= revision(&made), "{told} {made}");
}

/// By this cause client-go knows that it must start over, after the store was restored.
#[test]
fn a_version_that_is_still_to_come_is_called_so_however_it_is_meant() {
    let cluster = Cluster::start();
    for meant in ["Exact", "NotOlderThan"] {
        let path = format!("{NAMESPACES}?resourceVersion=999999&resourceVersionMatch={meant}");
        let told = call(&cluster, Method::GET, &path, &[], b"").1;
        assert_eq!(told["details"]["causes"][0]["reason"], "ResourceVersionTooLarge", "{told}");
    }
}

#[test]
fn a_nodes_list_has_its_pods_as_they_are_now() {
    let cluster = Cluster::start();
    let path = |namespace: &str| format!("{NAMESPACES}/{namespace}/pods");
    let make = |namespace, name: &str, node| {
        let spec = json!({"nodeName": node, "containers": [{"name": "c", "image": "i"}]});
        let pod = json!({"metadata": {"name": name, "labels": {"nodeName": "n"}}, "spec": spec});
        assert_eq!(post(&cluster, &path(namespace), &pod).0, 201);
    };
    let list = |path: &str, more: &str| {
        let all = call(&cluster, Method::GET, &format!("{path}?fieldSelector=spec.nodeName%3Dn{more}"), &[], b"").1;
        let names = all["items"].as_array().into_iter().flatten().filter_map(|pod| pod["metadata"]["name"].as_str());
        (Vec::from_iter(names).join(" "), all["metadata"].clone())
    };
    [("a", "n"), ("b", "m"), ("c", "")].into_iter().for_each(|(name, node)| make("default", name, node));
    let (before, then) = list("/api/v1/pods", "");
    assert_eq!(before, "a");
    make("kube-public", "d", "n");
    post(
        &cluster,
        &format!("{}/c/binding", path("default")),
        &json!({"metadata": {"name": "c"}, "target": {"name": "n"}}),
    );
    call(&cluster, Method::DELETE, &format!("{}/a?gracePeriodSeconds=0", path("default")), &[], b"");
    assert_eq!([list("/api/v1/pods", "").0, list(&path("kube-public"), "").0], ["c d", "d"]);
    let text = |value: &Value| value.as_str().expect("text").to_owned();
    let exact = format!("&resourceVersionMatch=Exact&resourceVersion={}", text(&then["resourceVersion"]));
    assert_eq!(list("/api/v1/pods", &exact).0, "a");
    let (first, rest) = list("/api/v1/pods", "&limit=1");
    assert_eq!([first, list("/api/v1/pods", &format!("&continue={}", text(&rest["continue"]))).0], ["c", "d"]);
    let labelled = || {
        let all = call(&cluster, Method::GET, "/api/v1/pods?labelSelector=app%3Dweb", &[], b"").1;
        all["items"].as_array().map(|pods| Vec::from_iter(pods.iter().map(|pod| text(&pod["metadata"]["name"]))))
    };
    for (label, names) in [("web", vec!["b".to_owned()]), ("db", Vec::new())] {
        let (merge, labels) =
            ([("content-type", "application/merge-patch+json")], json!({"metadata": {"labels": {"app": label}}}));
        call(&cluster, Method::PATCH, &format!("{}/b", path("default")), &merge, labels.to_string().as_bytes());
        assert_eq!(labelled(), Some(names), "the same index serves labels");
    }
    // More than one transaction reads.
    (0..130).for_each(|number| make("kube-system", &format!("p{number}"), "n"));
    assert_eq!(list("/api/v1/pods", "").0.split(' ').count(), 132);
}
