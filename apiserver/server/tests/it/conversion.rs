//! A custom resource whose versions differ, and a webhook that knows how.

use std::io::{BufRead as _, BufReader, Write as _};
use std::sync::mpsc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{Method, StatusCode};
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::judges::{GROUP, until};
use crate::outside;
use crate::wire::{call, post};

const BOATS: [&str; 2] =
    ["/apis/sea.example/v1/namespaces/default/boats", "/apis/sea.example/v2/namespaces/default/boats"];
const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";

/// `spec.sails` of version 1 is `spec.rig.sails` of version 2.
fn convert(review: &Value) -> Value {
    let (request, version) = (&review["request"], &review["request"]["desiredAPIVersion"]);
    let one = |boat: &Value| {
        let mut boat = boat.clone();
        boat["spec"] = match version == "sea.example/v1" {
            true => json!({"sails": boat["spec"]["rig"]["sails"]}),
            false => json!({"rig": {"sails": boat["spec"]["sails"]}}),
        };
        boat["apiVersion"] = version.clone();
        boat
    };
    let converted: Vec<Value> = request["objects"].as_array().into_iter().flatten().map(one).collect();
    let response = json!({"uid": request["uid"], "result": {"status": "Success"}, "convertedObjects": converted});
    json!({"kind": "ConversionReview", "apiVersion": review["apiVersion"], "response": response})
}

fn definition(cluster: &Cluster, stored: &str) -> Value {
    let version = |name: &str, spec: Value| {
        let selectable = json!([{"jsonPath": if name == "v1" { ".spec.sails" } else { ".spec.rig.sails" }}]);
        json!({"name": name, "served": true, "storage": name == stored, "selectableFields": selectable,
            "schema": {"openAPIV3Schema": {"type": "object", "properties": {"spec": {"type": "object", "properties": spec}}}}})
    };
    let sails = json!({"sails": {"type": "integer"}});
    let port = outside::serve(cluster.dir.path(), |_, review| convert(review)).port();
    let bundle = STANDARD.encode(std::fs::read(cluster.dir.path().join("ca.crt")).expect("the CA"));
    let client = json!({"url": format!("https://127.0.0.1:{port}/convert"), "caBundle": bundle});
    json!({"metadata": {"name": "boats.sea.example"}, "spec": {"group": "sea.example", "scope": "Namespaced",
        "names": {"plural": "boats", "kind": "Boat"},
        "conversion": {"strategy": "Webhook", "webhook": {"conversionReviewVersions": ["v1"], "clientConfig": client}},
        "versions": [version("v1", sails.clone()), version("v2", json!({"rig": {"type": "object", "properties": sails}}))]}})
}

#[test]
fn an_object_is_read_and_written_in_either_version() {
    let cluster = Cluster::start();
    let (status, made) = post(&cluster, DEFINITIONS, &definition(&cluster, "v1"));
    assert_eq!(status, StatusCode::CREATED, "{made}");
    let get = |path: &str| call(&cluster, Method::GET, path, &[], b"").1;
    let old =
        json!({"kind": "Boat", "apiVersion": "sea.example/v1", "metadata": {"name": "old"}, "spec": {"sails": 2}});
    assert_eq!(post(&cluster, BOATS[0], &old).0, StatusCode::CREATED);
    assert_eq!(get(&format!("{}/old", BOATS[1]))["spec"], json!({"rig": {"sails": 2}}));
    let new = json!({"kind": "Boat", "apiVersion": "sea.example/v2", "metadata": {"name": "new"}, "spec": {"rig": {"sails": 3}}});
    let (status, made) = post(&cluster, BOATS[1], &new);
    assert_eq!(
        (status, &made["spec"], &made["apiVersion"]),
        (StatusCode::CREATED, &new["spec"], &json!("sea.example/v2"))
    );
    assert_eq!(get(&format!("{}/new", BOATS[0]))["spec"], json!({"sails": 3}));
    let merge = [("content-type", "application/merge-patch+json")];
    let patch = br#"{"spec":{"rig":{"sails":4}}}"#;
    let (status, patched) = call(&cluster, Method::PATCH, &format!("{}/old", BOATS[1]), &merge, patch);
    assert_eq!((status, &patched["spec"]["rig"]["sails"]), (StatusCode::OK, &json!(4)), "{patched}");
    assert_ne!(patched["metadata"]["resourceVersion"], made["metadata"]["resourceVersion"]);
    assert_eq!(call(&cluster, Method::PATCH, &format!("{}/old", BOATS[1]), &merge, patch).1, patched, "nothing new");

    // From now on they are stored as version 2; those that are there stay as they are until they are written.
    let stored = definition(&cluster, "v2");
    let versions = json!({"spec": {"versions": stored["spec"]["versions"]}}).to_string();
    let (status, changed) =
        call(&cluster, Method::PATCH, &format!("{DEFINITIONS}/boats.sea.example"), &merge, versions.as_bytes());
    assert_eq!(status, StatusCode::OK, "{changed}");
    assert_eq!(changed["status"]["storedVersions"], json!(["v1", "v2"]));
    assert_eq!(
        post(&cluster, BOATS[1], &json!({"kind": "Boat", "apiVersion": "sea.example/v2", "metadata": {"name": "newest"}, "spec": {"rig": {"sails": 5}}})).0,
        StatusCode::CREATED
    );
    let sails = |version: usize, place: &str| -> Vec<Value> {
        let list = get(BOATS[version]);
        list["items"]
            .as_array()
            .into_iter()
            .flatten()
            .map(|boat| boat.pointer(place).cloned().unwrap_or_default())
            .collect()
    };
    assert_eq!(sails(0, "/spec/sails"), [3, 5, 4]);
    assert_eq!(sails(1, "/spec/rig/sails"), [3, 5, 4]);
    assert_eq!(call(&cluster, Method::DELETE, &format!("{}/old", BOATS[0]), &[], b"").0, StatusCode::OK);
}

#[test]
fn objects_are_selected_by_fields_of_the_version_that_is_asked_for() {
    let cluster = Cluster::start();
    let (_, made) = post(&cluster, DEFINITIONS, &definition(&cluster, "v1"));
    for (name, sails) in [("ketch", 2), ("sloop", 1)] {
        let boat = json!({"kind": "Boat", "apiVersion": "sea.example/v1", "metadata": {"name": name}, "spec": {"sails": sails}});
        assert_eq!(post(&cluster, BOATS[0], &boat).0, StatusCode::CREATED);
    }
    let ask = |method: Method, query: &str| call(&cluster, method, &format!("{}?{query}", BOATS[1]), &[], b"").1;
    let names = |list: Value| -> Vec<Value> {
        list["items"].as_array().into_iter().flatten().map(|boat| boat["metadata"]["name"].clone()).collect()
    };
    let two = "fieldSelector=spec.rig.sails%3D2";
    assert_eq!(names(ask(Method::GET, two)), ["ketch"]);
    let since = made["metadata"]["resourceVersion"].as_str().expect("a version");
    let event = ask(Method::GET, &format!("{two}&watch=true&timeoutSeconds=2&resourceVersion={since}"));
    assert_eq!([&event["type"], &event["object"]["metadata"]["name"]], ["ADDED", "ketch"], "{event}");
    ask(Method::DELETE, "fieldSelector=spec.rig.sails!%3D2");
    assert_eq!(names(ask(Method::GET, "")), ["ketch"]);

    let document = || call(&cluster, Method::GET, "/openapi/v2", &[], b"").1;
    assert!(document()["definitions"].get("example.sea.v2.Boat").is_some());
    call(&cluster, Method::DELETE, &format!("{DEFINITIONS}/boats.sea.example"), &[], b"");
    until("its types go with it", || document()["definitions"].get("example.sea.v2.Boat").is_none());
}

/// As an informer does that once was given pages.
#[test]
fn who_cannot_watch_past_a_state_that_was_mended_lists_the_present() {
    let cluster = Cluster::start();
    let choosy = outside::serve(cluster.dir.path(), |_, review| match review.to_string().contains(r#""sails":13"#) {
        true => json!({}),
        false => convert(review),
    });
    let mut definition = definition(&cluster, "v1");
    definition["spec"]["conversion"]["webhook"]["clientConfig"]["url"] = format!("https://{choosy}/convert").into();
    assert_eq!(post(&cluster, DEFINITIONS, &definition).0, StatusCode::CREATED);
    let boat = json!({"kind": "Boat", "apiVersion": "sea.example/v1", "metadata": {"name": "b"}, "spec": {"sails": 2}});
    let from = post(&cluster, BOATS[0], &boat).1["metadata"]["resourceVersion"].take();
    for sails in [13, 3] {
        let (patch, merge) = (json!({"spec": {"sails": sails}}), [("content-type", "application/merge-patch+json")]);
        let patched = call(&cluster, Method::PATCH, &format!("{}/b", BOATS[0]), &merge, patch.to_string().as_bytes());
        assert_eq!(patched.0, StatusCode::OK, "{}", patched.1);
    }
    let path = format!("{}?resourceVersion={}", BOATS[1], from.as_str().expect("a version"));
    let get = |query: &str| call(&cluster, Method::GET, &format!("{path}&{query}"), &[], b"").1;
    assert_eq!(get("limit=500")["items"][0]["spec"]["rig"]["sails"], 2);
    assert_eq!(get("watch=true&timeoutSeconds=30")["object"]["code"], 500);
    assert_eq!(get("limit=500")["items"][0]["spec"]["rig"]["sails"], 3);
}

#[test]
fn a_watch_that_is_behind_ends_in_time() {
    const BOATS_MADE: usize = 8;
    let cluster = Cluster::start();
    let slow = outside::serve(cluster.dir.path(), |_, review| {
        // Time is the subject: all conversions together take longer than the watch may.
        std::thread::sleep(Duration::from_millis(500));
        convert(review)
    });
    let mut definition = definition(&cluster, "v1");
    definition["spec"]["conversion"]["webhook"]["clientConfig"]["url"] = format!("https://{slow}/convert").into();
    let from = post(&cluster, DEFINITIONS, &definition).1["metadata"]["resourceVersion"].take();
    for _ in 0..BOATS_MADE {
        let boat = json!({"kind": "Boat", "apiVersion": "sea.example/v1", "metadata": {"generateName": "b"}, "spec": {"sails": 2}});
        assert_eq!(post(&cluster, BOATS[0], &boat).0, StatusCode::CREATED);
    }
    let path =
        format!("{}?watch=true&timeoutSeconds=1&resourceVersion={}", BOATS[1], from.as_str().expect("a version"));
    let told = call(&cluster, Method::GET, &path, &[], b"").1.to_string().matches("ADDED").count();
    assert!(told < BOATS_MADE, "all were converted, long after its end");
}

/// The usual remedy for a definition that doesn't go leaves its objects in the store.
#[test]
fn what_an_earlier_definition_has_left_is_converted_too() {
    let cluster = Cluster::start();
    let (path, merge) =
        (format!("{DEFINITIONS}/boats.sea.example"), [("content-type", "application/merge-patch+json")]);
    post(&cluster, DEFINITIONS, &definition(&cluster, "v1"));
    let stuck = json!({"kind": "Boat", "apiVersion": "sea.example/v1", "metadata": {"name": "stuck", "finalizers": ["a.io/a"]}, "spec": {"sails": 2}});
    assert_eq!(post(&cluster, BOATS[0], &stuck).0, StatusCode::CREATED);
    call(&cluster, Method::DELETE, &path, &[], b"");
    call(&cluster, Method::PATCH, &path, &merge, br#"{"metadata": {"finalizers": null}}"#);
    let get = || call(&cluster, Method::GET, &format!("{}/stuck", BOATS[1]), &[], b"");
    until("it is still served", || get().0 == StatusCode::NOT_FOUND);
    assert_eq!(post(&cluster, DEFINITIONS, &definition(&cluster, "v2")).0, StatusCode::CREATED);
    assert_eq!(get().1["spec"], json!({"rig": {"sails": 2}}));
}

fn ketch(name: &str) -> Value {
    json!({"kind": "Boat", "apiVersion": "sea.example/v1", "metadata": {"name": name}, "spec": {"sails": 2}})
}

fn merge_into(cluster: &Cluster, path: &str, patch: &Value) -> StatusCode {
    let media = [("content-type", "application/merge-patch+json")];
    call(cluster, Method::PATCH, path, &media, patch.to_string().as_bytes()).0
}

/// The answer to a write of version 1 that waits for a webhook while something else happens.
fn held_up(cluster: &Cluster, write: impl FnOnce() -> StatusCode + Send, meanwhile: impl FnOnce()) -> StatusCode {
    let ((asked, is_asked), (go_on, may_go_on)) = (mpsc::channel(), mpsc::channel::<()>());
    let may_go_on = Mutex::new(may_go_on);
    let address = outside::serve(cluster.dir.path(), move |_, review| {
        let is_meant = review["request"]["dryRun"] != true;
        if is_meant {
            _ = asked.send(());
            _ = may_go_on.lock().recv();
        }
        let response = json!({"uid": review["request"]["uid"], "allowed": is_meant});
        json!({"kind": "AdmissionReview", "apiVersion": "admission.k8s.io/v1", "response": response})
    });
    let bundle = STANDARD.encode(std::fs::read(cluster.dir.path().join("ca.crt")).expect("the CA"));
    let rule =
        json!({"operations": ["*"], "apiGroups": ["sea.example"], "apiVersions": ["v1"], "resources": ["boats"]});
    let hook = json!({"name": "slow.sea.example", "rules": [rule], "matchPolicy": "Exact", "sideEffects": "None",
        "admissionReviewVersions": ["v1"], "clientConfig": {"url": format!("https://{address}/"), "caBundle": bundle}});
    let hooks = json!({"metadata": {"name": "slow"}, "webhooks": [hook]});
    assert_eq!(post(cluster, &format!("{GROUP}/validatingwebhookconfigurations"), &hooks).0, StatusCode::CREATED);
    until("the webhook isn't asked", || post(cluster, &format!("{}?dryRun=All", BOATS[0]), &ketch("dry")).0 == 400);
    std::thread::scope(|scope| {
        let writing = scope.spawn(write);
        is_asked.recv_timeout(Duration::from_secs(10)).expect("a review");
        meanwhile();
        drop(go_on);
        writing.join().expect("an answer")
    })
}

#[test]
fn a_patch_that_a_migration_overtakes_loses_no_fields() {
    let cluster = Cluster::start();
    post(&cluster, DEFINITIONS, &definition(&cluster, "v1"));
    assert_eq!(post(&cluster, BOATS[0], &ketch("a")).0, StatusCode::CREATED);
    let ([old, new], get) =
        (BOATS.map(|boats| format!("{boats}/a")), |path: &str| call(&cluster, Method::GET, path, &[], b"").1);
    let label = || merge_into(&cluster, &old, &json!({"metadata": {"labels": {"a": "b"}}}));
    let answered = held_up(&cluster, label, || {
        let hash = || get("/apis/sea.example/v2")["resources"][0]["storageVersionHash"].clone();
        let (before, path) = (hash(), format!("{DEFINITIONS}/boats.sea.example"));
        assert_eq!(merge_into(&cluster, &path, &definition(&cluster, "v2")), StatusCode::OK);
        until("version 1 is still stored", || hash() != before);
        assert_eq!(merge_into(&cluster, &new, &json!({})), StatusCode::OK);
    });
    assert_eq!(get(&new)["spec"], json!({"rig": {"sails": 2}}));
    assert_eq!([answered, label()], [StatusCode::SERVICE_UNAVAILABLE, StatusCode::OK]);
}

#[test]
fn a_page_is_converted_though_no_answer_of_a_webhook_could_hold_it() {
    let cluster = Cluster::start();
    post(&cluster, DEFINITIONS, &definition(&cluster, "v1"));
    for number in 0..35 {
        let mut boat = ketch(&format!("b{number}"));
        boat["metadata"]["annotations"] = json!({"cargo": "x".repeat(200_000)});
        assert_eq!(post(&cluster, BOATS[0], &boat).0, StatusCode::CREATED);
    }
    let (_, list) = call(&cluster, Method::GET, &format!("{}?limit=500", BOATS[1]), &[], b"");
    assert_eq!(list["items"].as_array().map(Vec::len), Some(35), "{}", list["message"]);
}

/// D1.
#[test]
fn no_object_is_made_after_its_definition_has_gone() {
    let cluster = Cluster::start();
    post(&cluster, DEFINITIONS, &definition(&cluster, "v1"));
    let list = || call(&cluster, Method::GET, BOATS[0], &[], b"");
    let create = || post(&cluster, BOATS[0], &ketch("late")).0;
    let answered = held_up(&cluster, create, || {
        call(&cluster, Method::DELETE, &format!("{DEFINITIONS}/boats.sea.example"), &[], b"");
        until("it is still served", || list().0 == StatusCode::NOT_FOUND);
    });
    post(&cluster, DEFINITIONS, &definition(&cluster, "v1"));
    assert_eq!((answered, &list().1["items"]), (StatusCode::NOT_FOUND, &json!([])));
}

#[test]
fn who_replaces_version_0_has_seen_none() {
    let (cluster, mut boat) = (Cluster::start(), ketch("a"));
    post(&cluster, DEFINITIONS, &definition(&cluster, "v1"));
    assert_eq!(post(&cluster, BOATS[0], &boat).0, StatusCode::CREATED);
    boat["metadata"]["resourceVersion"] = "0".into();
    let (path, media) = (format!("{}/a", BOATS[0]), [("content-type", "application/json")]);
    assert_eq!(call(&cluster, Method::PUT, &path, &media, boat.to_string().as_bytes()).0, 422);
}

#[test]
fn a_conversion_is_given_half_a_minute() {
    let (cluster, (asked, heard)) = (Cluster::start(), std::sync::mpsc::channel());
    let address = outside::serve(cluster.dir.path(), move |request, review| {
        asked.send(request.uri.to_string()).expect("the test listens");
        convert(review)
    });
    let mut definition = definition(&cluster, "v1");
    definition["spec"]["conversion"]["webhook"]["clientConfig"]["url"] = format!("https://{address}/convert").into();
    assert_eq!(post(&cluster, DEFINITIONS, &definition).0, StatusCode::CREATED);
    let boat = json!({"kind": "Boat", "apiVersion": "sea.example/v2", "metadata": {"name": "b"}, "spec": {"rig": {"sails": 2}}});
    assert_eq!(post(&cluster, BOATS[1], &boat).0, StatusCode::CREATED);
    assert_eq!(heard.try_recv().expect("a question"), "/convert?timeout=30s");
}

#[test]
fn a_change_is_not_converted_for_each_of_its_watchers() {
    const WATCHERS: usize = 16;
    let (cluster, (asked, heard)) = (Cluster::start(), mpsc::channel());
    cluster.trust_alice();
    let address = outside::serve(cluster.dir.path(), move |_, review| {
        _ = asked.send(());
        let mut answer = convert(review);
        answer["@slow"] = true.into();
        answer
    });
    let mut definition = definition(&cluster, "v1");
    definition["spec"]["conversion"]["webhook"]["clientConfig"]["url"] = format!("https://{address}/convert").into();
    assert_eq!(post(&cluster, DEFINITIONS, &definition).0, StatusCode::CREATED);
    let request = format!("GET {}?watch=true HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer s3cret\r\n\r\n", BOATS[1]);
    let watches = [(); WATCHERS].map(|()| {
        let mut connection = cluster.connect();
        connection.write_all(request.as_bytes()).expect("sent");
        let mut lines = BufReader::new(connection).lines().map_while(Result::ok);
        assert_eq!(lines.next().as_deref(), Some("HTTP/1.1 200 OK"));
        lines
    });
    assert_eq!(post(&cluster, BOATS[0], &ketch("a")).0, StatusCode::CREATED);
    for mut lines in watches {
        assert!(lines.any(|line| line.contains(r#""rig":{"sails":2}"#)));
    }
    // The first may be served by the store, and ask for himself.
    let questions = heard.try_iter().count();
    assert!(questions <= 2, "{questions}");
}
