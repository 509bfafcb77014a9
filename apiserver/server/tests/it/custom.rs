//! Custom resources, from their definition to their end, and objects that several people apply.

use std::time::Duration;

use apiserver_core::meta;
use http::{Method, StatusCode};
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::judges;
use crate::kubectl::Kubectl;
use crate::programs::kubectls;
use crate::wire::{MAPS, call, post};

pub(crate) const DEFINITION: &str = "
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: boats.sea.example}
spec:
  group: sea.example
  scope: Namespaced
  names: {plural: boats, kind: Boat, shortNames: [bt]}
  versions:
  - name: v1
    served: true
    storage: true
    subresources:
      status: {}
      scale: {specReplicasPath: .spec.sails, statusReplicasPath: .status.sails}
    additionalPrinterColumns:
    - {name: Sails, type: integer, jsonPath: .spec.sails}
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec:
            type: object
            properties:
              sails: {type: integer, default: 1, maximum: 9, description: how many}
              crew: {type: array, items: {type: string}, x-kubernetes-list-type: set}
            x-kubernetes-validations:
            - {rule: 'self.sails >= size(self.crew)', message: every sail needs a hand}
          status:
            type: object
            properties: {sails: {type: integer}}
";

pub(crate) const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
pub(crate) const BOATS: &str = "/apis/sea.example/v1/namespaces/default/boats";

/// Old kubectls take what begins with a brace for JSON.
const BOAT: &str = "
apiVersion: sea.example/v1
kind: Boat
metadata: {name: NAME}
spec: SPEC
";

fn boat(name: &str, spec: &str) -> String {
    BOAT.replace("NAME", name).replace("SPEC", spec)
}

#[test]
fn a_definition_makes_a_resource_that_kubectl_works_with() {
    let cluster = Cluster::start();
    for program in kubectls() {
        sail(&Kubectl { program, cluster: &cluster });
    }
}

fn until(kubectl: &Kubectl<'_>, arguments: &str, wanted: &str) {
    judges::within(Duration::from_secs(20), || {
        let shown = kubectl.ok(arguments);
        if shown.trim() == wanted { Ok(()) } else { Err(format!("{arguments}: {shown:?} instead of {wanted:?}")) }
    });
}

fn sail(kubectl: &Kubectl<'_>) {
    kubectl.ok_with("apply -f -", DEFINITION);
    kubectl.ok("wait --for=condition=Established crd/boats.sea.example --timeout=10s");
    kubectl.ok_with("apply -f -", &boat("a", "{sails: 2, crew: [ann]}"));
    assert!(
        kubectl.ok_with("apply -f -", &boat("a", "{sails: 3, crew: [ann]}")).contains("boat.sea.example/a configured")
    );
    let table = kubectl.ok("get bt");
    assert!(table.contains("SAILS") && table.contains("a      3"), "{table}");
    let explained = kubectl.ok("explain boat.spec.sails");
    assert!(explained.contains("how many"), "{}: {explained}", kubectl.program.display());
    assert!(kubectl.ok("api-resources --api-group=sea.example").contains("boats"));
    let refused = kubectl.fails("apply -f -", &boat("b", "{sails: 10}"));
    assert!(refused.contains("spec.sails in body should be less than or equal to 9"), "{refused}");
    let refused = kubectl.fails("apply -f -", &boat("b", "{crew: [ann, bob]}"));
    assert!(refused.contains("every sail needs a hand"), "{refused}");
    let colored =
        json!({"kind": "Boat", "apiVersion": "sea.example/v1", "metadata": {"name": "b"}, "spec": {"color": "red"}});
    let refused = post(kubectl.cluster, &format!("{BOATS}?fieldValidation=Strict"), &colored).1;
    assert!(refused["message"].as_str().unwrap_or("").contains("unknown field \"spec.color\""), "{refused}");
    kubectl.ok("scale boat/a --replicas=5");
    assert_eq!(kubectl.ok("get boat a -o jsonpath={.spec.sails}{.metadata.generation}"), "53");
    let merge = [("content-type", "application/merge-patch+json")];
    let status = json!({"status": {"sails": 5}, "spec": {"sails": 1}}).to_string();
    let patched = call(kubectl.cluster, Method::PATCH, &format!("{BOATS}/a/status"), &merge, status.as_bytes());
    assert_eq!(patched.0, StatusCode::OK, "{}", patched.1);
    assert_eq!(kubectl.ok("get boat a -o jsonpath={.spec.sails}{.status.sails}"), "55");

    // With its definition go all boats, those with finalizers last.
    kubectl.ok_with("apply -f -", &boat("held, finalizers: [sea.example/anchor]", "{sails: 1, crew: [ann]}"));
    kubectl.ok("delete crd boats.sea.example --wait=false");
    until(kubectl, "get boats -o name", "boat.sea.example/held");
    assert!(kubectl.fails("create -f -", &boat("late", "{}")).contains("definition is terminating"));
    kubectl.ok("patch boat held --type=merge -p {\"metadata\":{\"finalizers\":null}}");
    until(kubectl, "get crd -o name", "");
    judges::until("boats are still served", || call(kubectl.cluster, Method::GET, BOATS, &[], b"").0 == 404);
    assert!(kubectl.fails("get boats", "").contains("could not find the requested resource"));
}

fn apply(cluster: &Cluster, manager: &str, force: bool, object: &Value) -> (StatusCode, Value) {
    let name = object["metadata"]["name"].as_str().expect("a name");
    let path = format!("{MAPS}/{name}?fieldManager={manager}&force={force}");
    let kind = [("content-type", "application/apply-patch+yaml")];
    call(cluster, Method::PATCH, &path, &kind, object.to_string().as_bytes())
}

#[test]
fn several_apply_one_object_and_each_keeps_what_is_his() {
    let cluster = Cluster::start();
    let map = |data: Value| json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "m"}, "data": data});
    let (status, made) = apply(&cluster, "a", false, &map(json!({"x": "1", "y": "1"})));
    assert_eq!(status, StatusCode::CREATED, "{made}");
    assert_eq!(made["metadata"]["managedFields"][0]["fieldsV1"], json!({"f:data": {"f:x": {}, "f:y": {}}}));
    assert_eq!(apply(&cluster, "b", false, &map(json!({"z": "2"}))).1["data"], json!({"x": "1", "y": "1", "z": "2"}));
    let (status, conflict) = apply(&cluster, "b", false, &map(json!({"x": "2", "z": "2"})));
    assert_eq!((status, &conflict["reason"]), (StatusCode::CONFLICT, &json!("Conflict")));
    assert_eq!(conflict["details"]["causes"][0]["field"], ".data.x");
    assert_eq!(apply(&cluster, "b", true, &map(json!({"x": "2", "z": "2"}))).1["data"]["x"], "2");
    // What a doesn't want any more goes, but not what b took.
    let (_, left) = apply(&cluster, "a", false, &map(json!({})));
    assert_eq!(left["data"], json!({"x": "2", "z": "2"}));
    // The same again is no write.
    let (_, same) = apply(&cluster, "b", false, &map(json!({"x": "2", "z": "2"})));
    assert_eq!(same["metadata"]["resourceVersion"], left["metadata"]["resourceVersion"]);
    let (status, refused) = call(
        &cluster,
        Method::PATCH,
        &format!("{MAPS}/m"),
        &[("content-type", "application/apply-patch+yaml")],
        map(json!({})).to_string().as_bytes(),
    );
    assert_eq!(status.as_u16(), 422);
    assert!(refused["message"].as_str().unwrap_or("").contains("is required for apply patch"), "{refused}");
}

/// Objects that a table's kind makes are owned by whoever made them; kubectl goes from one way to the other.
#[test]
fn kubectl_changes_over_to_applying_through_the_server() {
    let cluster = Cluster::start();
    let program = kubectls().pop().expect("a kubectl");
    let kubectl = Kubectl { program, cluster: &cluster };
    let map = |value: &str| format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: m}}\ndata: {{a: '{value}'}}\n");
    kubectl.ok_with("apply -f -", &map("1"));
    kubectl.ok_with("apply --server-side -f -", &map("2"));
    kubectl.ok_with("apply --server-side -f -", &map("3"));
    assert_eq!(kubectl.ok("get cm m -o jsonpath={.data.a}"), "3");
    post(&cluster, MAPS, &json!({"metadata": {"name": "other"}, "data": {"a": "1"}}));
    let theirs = map("2").replace("name: m", "name: other");
    let refused = kubectl.fails("apply --server-side -f -", &theirs);
    assert!(refused.contains("Apply failed with 1 conflict"), "{refused}");
    kubectl.ok_with("apply --server-side --force-conflicts -f -", &theirs);
    assert!(kubectl.ok_with("diff --server-side -f -", &theirs).is_empty());
}

/// As since 1.36 (kubernetes#137689), so it isn't among the recorded answers.
#[test]
fn who_applies_a_status_owns_none_of_the_labels_beside_it() {
    let cluster = Cluster::start();
    let apply = |path: &str, text: &str| {
        let media = [("content-type", "application/apply-patch+yaml")];
        let (status, said) = call(&cluster, Method::PATCH, path, &media, text.as_bytes());
        assert!(status.is_success(), "{said}");
        said
    };
    apply("/apis/apiextensions.k8s.io/v1/customresourcedefinitions/boats.sea.example?fieldManager=test", DEFINITION);
    judges::until("boats aren't served", || call(&cluster, Method::GET, BOATS, &[], b"").0 == StatusCode::OK);
    let label = |way: &str, labels: Value| {
        let boat = json!({"apiVersion": "sea.example/v1", "kind": "Boat", "metadata": {"name": "b", "labels": labels},
            "status": {"sails": 1}});
        apply(&format!("{BOATS}/b{way}"), &boat.to_string())["metadata"]["labels"].take()
    };
    label("?fieldManager=author", json!({"a": "1", "b": "1"}));
    label("/status?fieldManager=controller", json!({"a": "1", "b": "1"}));
    assert_eq!(label("?fieldManager=author", json!({"a": "2"})), json!({"a": "2"}));
    assert_eq!(label("/status?fieldManager=controller", json!({"a": "1"})), json!({"a": "2"}));
}

/// It would go on with the old schema's defaults.
#[test]
fn a_watch_ends_when_its_definition_changes() {
    let cluster = Cluster::start();
    let define = |text: &str| {
        let path = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/boats.sea.example?fieldManager=test";
        let (status, said) =
            call(&cluster, Method::PATCH, path, &[("content-type", "application/apply-patch+yaml")], text.as_bytes());
        assert!(status.is_success(), "{said}");
    };
    define(DEFINITION);
    crate::judges::until("boats aren't served", || call(&cluster, Method::GET, BOATS, &[], b"").0 == StatusCode::OK);
    let request = http::Request::get(format!("{BOATS}?watch=1")).body(kube::client::Body::empty()).expect("a request");
    let watch = cluster.runtime.block_on(cluster.client().send(request)).expect("an answer");
    assert_eq!(watch.status(), StatusCode::OK);
    let reading = cluster.runtime.spawn(watch.into_body().collect_bytes());
    define(&DEFINITION.replace("default: 1", "default: 2"));
    crate::judges::until("the watch goes on", || reading.is_finished());
}

/// D4: he would resume from there, and never list.
#[test]
fn a_watch_tells_of_nothing_behind_a_change_of_its_definition() {
    let (cluster, patching) = (Cluster::start(), [("content-type", "application/json-patch+json")]);
    assert_eq!(post(&cluster, DEFINITIONS, &serde_norway::from_str(DEFINITION).expect("YAML")).0, StatusCode::CREATED);
    let version = |object: &Value| meta::resource_version(object).parse::<i64>().expect("a version");
    let boat = json!({"apiVersion": "sea.example/v1", "kind": "Boat", "metadata": {"generateName": "b"}, "spec": {"sails": 1}});
    for round in 0..10 {
        let from = version(&call(&cluster, Method::GET, BOATS, &[], b"").1);
        let path = format!("{BOATS}?watch=1&allowWatchBookmarks=true&timeoutSeconds=60&resourceVersion={from}");
        let request = http::Request::get(path).body(kube::client::Body::empty()).expect("a request");
        let watch = cluster.runtime.block_on(cluster.client().send(request)).expect("an answer");
        let reading = cluster.runtime.spawn(watch.into_body().collect_bytes());
        let changed = std::thread::scope(|scope| {
            for _ in 0..6 {
                scope.spawn(|| (0..10).for_each(|_| drop(post(&cluster, BOATS, &boat))));
            }
            let patch = json!([{"op": "add", "path": "/spec/versions/0/schema/openAPIV3Schema/title", "value": round.to_string()}]);
            let path = format!("{DEFINITIONS}/boats.sea.example");
            version(&call(&cluster, Method::PATCH, &path, &patching, patch.to_string().as_bytes()).1)
        });
        let told = cluster.runtime.block_on(reading).expect("no panic").expect("events");
        for event in serde_json::Deserializer::from_slice(&told).into_iter::<Value>().flatten() {
            assert!(event["type"] == "ERROR" || version(&event["object"]) < changed, "behind {changed}: {event}");
        }
    }
}

/// D2.
#[test]
fn who_watches_his_new_definition_sees_it_established() {
    let cluster = Cluster::start();
    let made = post(&cluster, DEFINITIONS, &serde_norway::from_str(DEFINITION).expect("YAML")).1;
    assert_eq!(call(&cluster, Method::GET, BOATS, &[], b"").0, StatusCode::OK);
    let since = format!("{DEFINITIONS}?watch=1&timeoutSeconds=2&resourceVersion={}", meta::resource_version(&made));
    let event = call(&cluster, Method::GET, &since, &[], b"").1;
    assert!(meta::has_condition(&event["object"], "Established"), "{event}");
}

/// Clients keep a document for as long as its address is the same.
#[test]
fn a_definition_that_changes_anything_but_its_schema_changes_its_document_too() {
    let cluster = Cluster::start();
    let definition: Value = serde_norway::from_str(&DEFINITION.replace("      status: {}\n", "")).expect("YAML");
    assert_eq!(post(&cluster, DEFINITIONS, &definition).0, StatusCode::CREATED);
    let get = |path: &str| call(&cluster, Method::GET, path, &[], b"").1;
    let address = || get("/openapi/v3")["paths"]["apis/sea.example/v1"]["serverRelativeURL"].take();
    let has = |path: &str| get("/openapi/v2")["paths"].get(BOATS.replace("default", "{namespace}") + path).is_some();
    judges::until("it isn't told of", || has("/{name}"));
    let before = address();
    let status = br#"[{"op": "add", "path": "/spec/versions/0/subresources/status", "value": {}}]"#;
    let media = [("content-type", "application/json-patch+json")];
    call(&cluster, Method::PATCH, &format!("{DEFINITIONS}/boats.sea.example"), &media, status);
    judges::until("its status isn't told of", || has("/{name}/status"));
    assert!(before.is_string() && address() != before);
}

#[test]
fn discovery_offers_no_writes_while_a_definition_is_being_deleted() {
    let cluster = Cluster::start();
    let mut definition: Value = serde_norway::from_str(DEFINITION).expect("YAML");
    definition["metadata"]["finalizers"] = json!(["sea.example/held"]);
    assert_eq!(post(&cluster, DEFINITIONS, &definition).0, StatusCode::CREATED);
    let listed = || call(&cluster, Method::GET, "/apis/sea.example/v1", &[], b"").1;
    judges::until("it isn't told of", || meta::items(&listed()["resources"][0], "/verbs").len() == 8);
    call(&cluster, Method::DELETE, &format!("{DEFINITIONS}/boats.sea.example"), &[], b"");
    let left = json!(["delete", "deletecollection", "get", "list", "watch"]);
    judges::until("writes are still offered", || listed()["resources"][0]["verbs"] == left);
    assert_eq!(listed()["resources"][1]["verbs"], json!(["get", "patch", "update"]), "of its status");
}

/// Some objects can be handed on as they are stored and some can't, and watchers share what they can.
#[test]
fn after_an_upgrade_each_reader_sees_each_object_by_his_version() {
    let cluster = Cluster::start();
    let get = |path: &str| call(&cluster, Method::GET, path, &[], b"").1;
    let define = |versions: &[(&str, Value)]| {
        let mut definition: Value = serde_norway::from_str(DEFINITION).expect("YAML");
        let version = |(name, spec): &(&str, Value)| {
            let schema = json!({"type": "object", "properties": {"spec": {"type": "object", "properties": spec}}});
            json!({"name": name, "served": true, "storage": *name == "v1", "schema": {"openAPIV3Schema": schema}})
        };
        definition["spec"]["versions"] = versions.iter().map(version).collect();
        let path = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/boats.sea.example?fieldManager=test";
        let media = [("content-type", "application/apply-patch+yaml")];
        let (status, said) = call(&cluster, Method::PATCH, path, &media, definition.to_string().as_bytes());
        assert!(status.is_success(), "{said}");
    };
    let launch = |name: &str, spec: Value| {
        let metadata = json!({"name": name, "labels": {"name": name}});
        let boat = json!({"apiVersion": "sea.example/v1", "kind": "Boat", "metadata": metadata, "spec": spec});
        assert_eq!(post(&cluster, BOATS, &boat).0, StatusCode::CREATED);
    };
    let (number, two) = (json!({"type": "integer"}), json!({"type": "integer", "default": 2}));
    define(&[("v1", json!({"sails": number, "oars": number}))]);
    let start = meta::resource_version(&get(BOATS)).to_owned();
    launch("a", json!({"sails": 1}));
    launch("b", json!({}));
    launch("c", json!({"sails": 3, "oars": 4}));
    define(&[("v1", json!({"sails": two, "oars": number})), ("v2", json!({"sails": number}))]);
    judges::until("v2 isn't served", || get("/apis/sea.example/v2")["kind"] == "APIResourceList");

    // Those within the process get frames of their own.
    let outsider = cluster.runtime.block_on(async {
        let file = kube::config::Kubeconfig::read_from(cluster.kubeconfig()).expect("a kubeconfig");
        kube::Client::try_from(file).expect("a client")
    });
    let watched = |path: String| -> Vec<Value> {
        let request = http::Request::get(path + "&watch=1&timeoutSeconds=1").body(Vec::new()).expect("a request");
        let lines = cluster.runtime.block_on(outsider.request_text(request)).expect("events");
        lines.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON")["object"].take()).collect()
    };
    for (version, last) in [("v1", json!({"sails": 3, "oars": 4})), ("v2", json!({"sails": 3}))] {
        let boats = BOATS.replace("v1", version);
        let listed = meta::items(&get(&boats), "/items").to_vec();
        assert_eq!(
            Vec::from_iter(listed.iter().map(|boat| &boat["spec"])),
            [&json!({"sails": 1}), &json!({"sails": 2}), &last]
        );
        assert!(listed.iter().all(|boat| boat["apiVersion"] == format!("sea.example/{version}")));
        assert_eq!(["a", "b", "c"].map(|name| get(&format!("{boats}/{name}"))), listed[..]);
        assert_eq!(meta::items(&get(&format!("{boats}?labelSelector=name!%3Da")), "/items"), &listed[1..]);
        assert_eq!(watched(format!("{boats}?resourceVersion=0")), listed);
        assert_eq!(watched(format!("{boats}?resourceVersion=0&labelSelector=name!%3Da")), listed[1..]);
        // D4: who knew them without their defaults lists anew, and can watch from there.
        assert_eq!(watched(format!("{boats}?resourceVersion={start}"))[0]["reason"], "Expired");
        assert_eq!(meta::items(&get(&format!("{boats}?resourceVersion={start}&limit=500")), "/items"), listed);
    }
}

#[test]
fn a_definition_may_have_the_plural_of_something_special() {
    let cluster = Cluster::start();
    for (plural, kind) in [("bindings", "Binding"), ("componentstatuses", "ComponentStatus"), ("events", "Event")] {
        let definition = json!({"metadata": {"name": format!("{plural}.sea.example")}, "spec": {"group": "sea.example",
            "scope": "Namespaced", "names": {"plural": plural, "kind": kind},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}}]}});
        assert_eq!(
            post(&cluster, "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", &definition).0,
            StatusCode::CREATED
        );
        let path = format!("/apis/sea.example/v1/namespaces/default/{plural}");
        let (code, made) =
            post(&cluster, &path, &json!({"apiVersion": "sea.example/v1", "kind": kind, "metadata": {"name": "a"}}));
        assert_eq!(code, StatusCode::CREATED, "{made}");
        assert_eq!(call(&cluster, Method::GET, &format!("{path}/a"), &[], b"").1, made);
        let lease = cluster.runtime.block_on(async {
            let mut store = etcd_client::Client::connect([&cluster.store], None).await.expect("etcd");
            store.get(format!("/registry/sea.example/{plural}/default/a"), None).await.expect("stored").kvs()[0].lease()
        });
        assert_eq!(lease, 0, "it would go by itself");
    }
}
