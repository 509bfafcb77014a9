//! Writes in protobuf, as client-go makes them.

use std::time::Duration;

use http::Method;
use serde_json::{Value, json};

use super::{get, json_of, told};
use crate::cluster::Cluster;
use crate::judges::within;
use crate::upstream::variations::{Subject, subjects};
use crate::wire::{MAPS, call, post};

#[test]
fn an_envelope_that_names_no_kind_holds_that_of_its_path() {
    let (cluster, binary) = (Cluster::start(), [("content-type", "application/vnd.kubernetes.protobuf")]);
    let named_z = b"k8s\0\x12\x05\x0a\x03\x0a\x01z";
    let made = call(&cluster, Method::POST, "/api/v1/namespaces/default/configmaps", &binary, named_z).1;
    assert_eq!([&made["kind"], &made["metadata"]["name"]], ["ConfigMap", "z"]);
}

#[test]
fn client_go_writes_and_reads_protobuf() {
    let cluster = Cluster::start();
    let object = json!({"kind": "ConfigMap", "apiVersion": "v1", "metadata": {"name": "p"}, "data": {"k": "v"}});
    let bytes = api::protobuf::encode_object(&object).expect("protobuf");
    let kind = "application/vnd.kubernetes.protobuf";
    let made = cluster.ask(Method::POST, MAPS, &[("content-type", kind), ("accept", kind)], &bytes);
    assert_eq!((made.status().as_u16(), told(&made, "content-type")), (201, kind));
    assert!(made.body().starts_with(b"k8s\0"));
    assert_eq!(json_of(&get(&cluster, &format!("{MAPS}/p"), "application/json"))["data"]["k"], "v");
}

#[test]
fn scales_evictions_and_options_of_deletions_come_in_protobuf() {
    const PODS: &str = "/api/v1/namespaces/default/pods";
    const SETS: &str = "/apis/apps/v1/namespaces/default/deployments";
    let (cluster, kind) = (Cluster::start(), "application/vnd.kubernetes.protobuf");
    let send = |method: Method, path: &str, object: Value| {
        let bytes = api::protobuf::encode_object(&object).expect("protobuf");
        let answer = cluster.ask(method, path, &[("content-type", kind), ("accept", kind)], &bytes);
        (answer.status().as_u16(), api::protobuf::decode_object(answer.body()).expect("an answer in protobuf"))
    };
    let pod = json!({"containers": [{"name": "c", "image": "i"}]});
    let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": pod});
    let spec = json!({"selector": {"matchLabels": {"a": "b"}}, "template": template});
    assert_eq!(post(&cluster, SETS, &json!({"metadata": {"name": "d"}, "spec": spec})).0, 201);
    let scale =
        json!({"apiVersion": "autoscaling/v1", "kind": "Scale", "metadata": {"name": "d"}, "spec": {"replicas": 3}});
    let (code, scaled) = send(Method::PUT, &format!("{SETS}/d/scale"), scale);
    assert_eq!(json!([code, scaled["kind"], scaled["spec"]["replicas"]]), json!([200, "Scale", 3]));

    // A client names the group of what it deletes.
    let delete = |uid: &Value| {
        let options = json!({"apiVersion": "apps/v1", "kind": "DeleteOptions", "preconditions": {"uid": uid},
            "propagationPolicy": "Foreground"});
        send(Method::DELETE, &format!("{SETS}/d"), options)
    };
    assert_eq!(delete(&json!("other")).0, 409);
    assert_eq!(delete(&scaled["metadata"]["uid"]).1["metadata"]["finalizers"], json!(["foregroundDeletion"]));

    let made = post(&cluster, PODS, &json!({"metadata": {"name": "p"}, "spec": pod})).1;
    let evict = |uid: &Value| {
        let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": "p"},
            "deleteOptions": {"preconditions": {"uid": uid}}});
        send(Method::POST, &format!("{PODS}/p/eviction"), eviction).0
    };
    assert_eq!([evict(&json!("other")), evict(&made["metadata"]["uid"])], [409, 201]);
    assert_eq!(get(&cluster, &format!("{PODS}/p"), "*/*").status(), 404);
}

/// A controller that updates in any case would wake itself for ever.
#[test]
fn to_put_back_in_protobuf_what_was_read_changes_nothing() {
    let (cluster, kind, path) = (Cluster::start(), "application/vnd.kubernetes.protobuf", format!("{MAPS}/p"));
    crate::wire::post(&cluster, MAPS, &json!({"metadata": {"name": "p"}, "data": {"k": "v"}}));
    let read = api::protobuf::decode_object(get(&cluster, &path, kind).body()).expect("a ConfigMap");
    let put = |patch: Value| {
        let mut object = read.clone();
        api::merge::merge_patch(&mut object, &patch);
        let bytes = api::protobuf::encode_object(&object).expect("protobuf");
        json_of(&cluster.ask(Method::PUT, &format!("{path}?fieldManager=go"), &[("content-type", kind)], &bytes))
    };
    assert_eq!(put(json!({}))["metadata"], read["metadata"]);
    let changed = put(json!({"data": {"l": "w"}}));
    let mut owners = changed["metadata"]["managedFields"].as_array().expect("owners").iter();
    assert!(owners.any(|one| one["manager"] == "go" && one["fieldsV1"] == json!({"f:data": {"f:l": {}}})), "{changed}");
    let reset = put(json!({"metadata": {"resourceVersion": null, "managedFields": [{}]}, "data": {"l": "w"}}));
    assert_eq!((&reset["kind"], &reset["metadata"]["managedFields"]), (&json!("ConfigMap"), &Value::Null));
}

#[test]
fn every_kind_is_made_read_and_put_back_in_protobuf() {
    let (cluster, kind) = (Cluster::start(), "application/vnd.kubernetes.protobuf");
    let send = |method, path: &str, body: &[u8]| {
        let answer = cluster.ask(method, path, &[("content-type", kind), ("accept", kind)], body);
        (answer.status(), api::protobuf::decode_object(answer.body()).expect("an answer in protobuf"))
    };
    post(&cluster, "/api/v1/namespaces", &json!({"metadata": {"name": "team-limits"}}));
    for Subject { name, collection, object, .. } in subjects() {
        let (code, made) = send(Method::POST, &collection, &api::protobuf::encode_object(&object).expect("protobuf"));
        assert_eq!((code.as_u16(), &made["kind"]), (201, &object["kind"]), "{name}: {made}");
        if object["metadata"]["name"].is_null() {
            continue;
        }
        let path = format!("{collection}/{}", apiserver_core::meta::name(&made));
        // The server itself may add a status meanwhile.
        let (read, put) = within(Duration::from_secs(10), || {
            let read = get(&cluster, &path, kind).into_body();
            let (code, put) = send(Method::PUT, &path, &read);
            if code == 200 { Ok((read, put)) } else { Err(format!("{name}: {put}")) }
        });
        assert_eq!(api::protobuf::decode_object(&read).expect("protobuf"), put, "{name}");
    }
}
