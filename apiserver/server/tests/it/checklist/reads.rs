//! Lists and watches: their forms, versions and selectors.

use http::Method;
use serde_json::{Value, json};

use super::{get, json_of, told};
use crate::cluster::Cluster;
use crate::wire::{MAPS, call, post};

const TABLE: &str =
    "application/json;as=Table;v=v1;g=meta.k8s.io,application/json;as=Table;v=v1beta1;g=meta.k8s.io,application/json";
const METADATA: &str = "application/json;as=PartialObjectMetadata;v=v1;g=meta.k8s.io";
const METADATA_LIST: &str = "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io";

/// Objects of a watch that ends by itself.
fn watched(cluster: &Cluster, path: &str, accept: &str) -> Vec<Value> {
    let answer = get(cluster, path, accept);
    let lines = answer.body().split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
    lines.map(|line| serde_json::from_slice(line).expect("a frame")).collect()
}

/// As `readline` of Node.js and `splitlines` of Python cut it.
#[test]
fn an_event_is_one_line_wherever_unicode_lets_lines_end() {
    let (cluster, ends) = (Cluster::start(), ['\n', '\u{85}', '\u{2028}', '\u{2029}']);
    let text = format!("£—\\{}", String::from_iter(ends));
    let before = json_of(&get(&cluster, MAPS, "*/*"))["metadata"]["resourceVersion"].take();
    post(&cluster, MAPS, &json!({"metadata": {"name": "x", "annotations": {"a": text}}}));
    for (version, accept) in [(&before, "*/*"), (&json!("0"), "*/*"), (&before, METADATA), (&before, TABLE)] {
        let path = format!("{MAPS}?watch=1&timeoutSeconds=1&resourceVersion={}", version.as_str().expect("a version"));
        let sent = String::from_utf8(get(&cluster, &path, accept).body().to_vec()).expect("text");
        let [line] = Vec::from_iter(sent.split_terminator(ends))[..] else { panic!("not one line: {sent}") };
        let object = serde_json::from_str::<Value>(line).expect("an event")["object"].take();
        assert_eq!(object.pointer("/rows/0/object").unwrap_or(&object)["metadata"]["annotations"]["a"], text);
    }
}

/// Python's client takes no bookmarks, and comes again with the version of the last object that it saw.
#[test]
fn a_quiet_resource_is_watched_from_a_version_that_the_store_has_forgotten() {
    let (cluster, budgets) = (Cluster::start(), "/apis/policy/v1/namespaces/default/poddisruptionbudgets");
    let make = |collection: &str, name: &str| {
        let made = post(&cluster, collection, &json!({"metadata": {"name": name}})).1;
        made["metadata"]["resourceVersion"].as_str().and_then(|version| version.parse::<i64>().ok()).expect("a version")
    };
    let (seen, _, last) = (make(budgets, "a"), make(MAPS, "a"), make(MAPS, "b"));
    // The server has heard of all that.
    assert_eq!(watched(&cluster, &format!("{MAPS}?watch=1&timeoutSeconds=1&resourceVersion={seen}"), "*/*").len(), 2);
    cluster.runtime.block_on(async {
        let mut store = etcd_client::Client::connect([&cluster.store], None).await.expect("a store");
        store.compact(last, None).await.expect("compacted");
    });
    let from =
        |version| watched(&cluster, &format!("{budgets}?watch=1&timeoutSeconds=1&resourceVersion={version}"), "*/*");
    assert_eq!(from(seen), [Value::Null; 0]);
    assert_eq!(from(seen - 1)[0]["object"]["code"], 410);
}

#[test]
fn who_declines_gzip_by_its_weight_gets_none() {
    let cluster = Cluster::start();
    post(&cluster, MAPS, &json!({"metadata": {"name": "x"}, "data": {"k": "v".repeat(200_000)}}));
    for (accepted, used) in [("deflate, gzip", "gzip"), ("gzip;q=0, identity", "")] {
        let answer = cluster.ask(Method::GET, MAPS, &[("accept-encoding", accepted)], b"");
        assert_eq!(told(&answer, "content-encoding"), used);
    }
}

#[test]
fn usage_takes_the_form_that_is_asked_for() {
    let (cluster, pods) = (Cluster::start(), "/apis/metrics.k8s.io/v1beta1/namespaces/default/pods");
    assert_eq!(json_of(&get(&cluster, pods, TABLE))["kind"], "Table");
    assert_eq!(get(&cluster, &format!("{pods}/none"), TABLE).status(), 404);
    let metadata = "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io";
    assert_eq!(json_of(&get(&cluster, pods, metadata))["kind"], "PartialObjectMetadataList");
    assert_eq!(told(&get(&cluster, pods, "application/yaml"), "content-type"), "application/yaml");
    assert_eq!(get(&cluster, pods, "application/vnd.kubernetes.protobuf").status(), 406);
    // As `kubectl top` and the autoscaler ask.
    let list = json_of(&get(&cluster, pods, "application/vnd.kubernetes.protobuf, */*"));
    assert_eq!(
        list,
        json!({"kind": "PodMetricsList", "apiVersion": "metrics.k8s.io/v1beta1", "metadata": {}, "items": []})
    );
}

#[test]
fn answers_take_the_form_that_is_asked_for() {
    let cluster = Cluster::start();
    post(&cluster, MAPS, &json!({"metadata": {"name": "x", "labels": {"a": "b"}}, "data": {"k": "v"}}));
    let table = json_of(&get(&cluster, MAPS, TABLE));
    assert_eq!((&table["kind"], &table["apiVersion"]), (&json!("Table"), &json!("meta.k8s.io/v1")));
    let cells = &table["rows"][0]["cells"];
    assert_eq!((&cells[0], &cells[1]), (&json!("x"), &json!(1)));
    assert_eq!(table["rows"][0]["object"]["kind"], "PartialObjectMetadata");
    let rows =
        |object: &str| json_of(&get(&cluster, &format!("{MAPS}?includeObject={object}"), TABLE))["rows"][0].clone();
    assert!(rows("None").get("object").is_none_or(Value::is_null));
    assert_eq!(rows("Object")["object"]["data"]["k"], "v");
    let one = json_of(&get(&cluster, &format!("{MAPS}/x"), METADATA));
    assert_eq!(
        (&one["kind"], &one["metadata"]["labels"]["a"], &one["data"]),
        (&json!("PartialObjectMetadata"), &json!("b"), &Value::Null)
    );
    let list = json_of(&get(&cluster, MAPS, METADATA_LIST));
    assert_eq!(
        (&list["kind"], &list["items"][0]["metadata"]["name"]),
        (&json!("PartialObjectMetadataList"), &json!("x"))
    );
    let binary = get(&cluster, MAPS, &METADATA_LIST.replace("json", "vnd.kubernetes.protobuf"));
    assert!(binary.body().starts_with(b"k8s\0"), "{:?}", binary.body());
    assert_eq!(json_of(&get(&cluster, "/api/v1/services", "application/json"))["kind"], "ServiceList");
    let events = watched(&cluster, &format!("{MAPS}?watch=true&timeoutSeconds=1"), TABLE);
    assert_eq!((&events[0]["type"], &events[0]["object"]["kind"]), (&json!("ADDED"), &json!("Table")));
    assert_eq!(events[0]["object"]["rows"][0]["cells"][0], "x");
}

#[test]
fn a_watch_can_begin_with_what_is_there() {
    let cluster = Cluster::start();
    // More than one page of what a watch reads at once.
    for number in 0..250 {
        let object = json!({"metadata": {"name": format!("m{number:03}")}});
        assert_eq!(post(&cluster, MAPS, &object).0, 201);
    }
    let options =
        "watch=true&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true&timeoutSeconds=2";
    let events = watched(&cluster, &format!("{MAPS}?{options}"), "application/json");
    let names: Vec<&str> =
        events[..250].iter().filter_map(|event| event["object"]["metadata"]["name"].as_str()).collect();
    assert!(names.len() == 250 && names.is_sorted());
    let end = &events[250];
    assert_eq!(end["type"], "BOOKMARK");
    assert_eq!(end["object"]["metadata"]["annotations"]["k8s.io/initial-events-end"], "true");
    let version = end["object"]["metadata"]["resourceVersion"].as_str().expect("a version");
    assert!(version.parse::<u64>().is_ok());
    // `kubectl wait` looks at one object so.
    let one = format!("{MAPS}?fieldSelector=metadata.name%3Dm007&limit=500&resourceVersion=0");
    assert_eq!(json_of(&get(&cluster, &one, "application/json"))["items"].as_array().map(Vec::len), Some(1));
}

#[test]
fn lists_are_of_the_version_that_is_asked_for() {
    let cluster = Cluster::start();
    let version = |object: &Value| object["metadata"]["resourceVersion"].as_str().expect("a version").to_owned();
    let (_, first) = post(&cluster, MAPS, &json!({"metadata": {"name": "a"}}));
    post(&cluster, MAPS, &json!({"metadata": {"name": "b"}}));
    let list = |query: String| json_of(&get(&cluster, &format!("{MAPS}?{query}"), "application/json"));
    let count = |list: &Value| list["items"].as_array().map(Vec::len);
    let exact = list(format!("resourceVersion={}&resourceVersionMatch=Exact", version(&first)));
    assert_eq!((count(&exact), version(&exact)), (Some(1), version(&first)));
    let newer = list(format!("resourceVersion={}&resourceVersionMatch=NotOlderThan", version(&first)));
    assert_eq!(count(&newer), Some(2));
    assert_eq!(count(&list("resourceVersion=0&limit=1".to_owned())), Some(2), "any version comes whole");
    let events = "/api/v1/namespaces/default/events";
    for name in ["a", "b"] {
        let event = json!({"metadata": {"name": name}, "involvedObject": {"namespace": "default"}});
        assert_eq!(post(&cluster, events, &event).0, 201);
    }
    let paged = get(&cluster, &format!("{events}?resourceVersion=0&limit=1"), "application/json");
    assert_eq!(count(&json_of(&paged)), Some(1), "but for events");
    let page = list("limit=1".to_owned());
    assert_eq!((count(&page), &page["metadata"]["remainingItemCount"]), (Some(1), &json!(1)));
}

/// What is absent counts as zero, so a selector that asks for that is met whichever field is looked at.
#[test]
fn fields_are_selected_by_what_they_hold() {
    let cluster = Cluster::start();
    let pod = json!({"containers": [{"name": "c", "image": "i"}]});
    let once = json!({"restartPolicy": "Never", "containers": pod["containers"]});
    let set =
        json!({"selector": {"matchLabels": {"a": "b"}}, "template": {"metadata": {"labels": {"a": "b"}}, "spec": pod}});
    let make = |path: &str, name: &str, mut object: Value| {
        object["metadata"] = json!({"name": name});
        let (code, made) = post(&cluster, path, &object);
        assert_eq!(code, 201, "{made}");
    };
    let finds_b = |path: &str, selector: &str| {
        let query = selector.replace('=', "%3D");
        let list = json_of(&get(&cluster, &format!("{path}?fieldSelector={query}"), "application/json"));
        let names = list["items"].as_array().into_iter().flatten().map(|one| &one["metadata"]["name"]);
        assert_eq!(json!(names.collect::<Vec<_>>()), json!(["b"]), "{selector}: {list}");
    };
    let (jobs, sets) = ("/apis/batch/v1/namespaces/default/jobs", "/apis/apps/v1/namespaces/default/replicasets");
    for (path, spec, status, selector) in [
        (jobs, json!({"template": {"spec": once}}), r#"{"status": {"succeeded": 1}}"#, "status.successful=1"),
        (sets, set, r#"{"status": {"replicas": 2}}"#, "status.replicas=2"),
    ] {
        make(path, "a", json!({"spec": spec}));
        make(path, "b", json!({"spec": spec}));
        let merge = [("content-type", "application/merge-patch+json")];
        let (code, told) = call(&cluster, Method::PATCH, &format!("{path}/b/status"), &merge, status.as_bytes());
        assert_eq!(code, 200, "{told}");
        finds_b(path, selector);
    }
    let pods = "/api/v1/namespaces/default/pods";
    make(pods, "a", json!({"spec": pod}));
    make(pods, "b", json!({"spec": {"hostNetwork": true, "containers": pod["containers"]}}));
    finds_b(pods, "spec.hostNetwork=true");

    // These are stored under the older names.
    let events = "/apis/events.k8s.io/v1/namespaces/default/events";
    for (name, kind) in [("a", "Pod"), ("b", "Job")] {
        let event = json!({"eventTime": "2026-01-01T00:00:00.000000Z", "type": "Normal", "action": "Look", "reason": kind,
            "reportingController": format!("a.io/{name}"), "reportingInstance": "i",
            "regarding": {"kind": kind, "namespace": "default", "name": name, "uid": name, "apiVersion": name,
                "resourceVersion": name, "fieldPath": name}});
        make(events, name, event);
    }
    for selector in
        ["regarding.kind=Job", "regarding.name=b", "regarding.uid=b", "reason=Job", "reportingController=a.io/b"]
    {
        finds_b(events, selector);
    }
    for field in ["apiVersion", "resourceVersion", "fieldPath"] {
        finds_b(events, &format!("regarding.{field}=b"));
        finds_b("/api/v1/namespaces/default/events", &format!("involvedObject.{field}=b"));
    }
}
