//! What the server says of itself: discovery, OpenAPI, health, and what a new cluster has.

use bytes::Bytes;
use http::{Method, Response};
use serde_json::json;

use super::{get, json_of, told};
use crate::cluster::Cluster;
use crate::wire::{call, post};

fn unzipped(answer: &Response<Bytes>) -> Vec<u8> {
    let mut plain = Vec::new();
    std::io::copy(&mut flate2::read::GzDecoder::new(&answer.body()[..]), &mut plain).expect("gzip");
    plain
}

#[test]
fn discovery_is_as_new_as_its_client() {
    let cluster = Cluster::start();
    let v2 = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
    let beta = v2.replace("v=v2", "v=v2beta1");
    for path in ["/api", "/apis"] {
        let newest = get(&cluster, path, &format!("{v2},{beta},application/json"));
        assert_eq!(told(&newest, "content-type"), v2);
        assert_eq!(json_of(&newest)["apiVersion"], "apidiscovery.k8s.io/v2");
        let older = get(&cluster, path, &format!("{beta},application/json"));
        assert_eq!(told(&older, "content-type"), beta);
        assert_eq!(json_of(&older)["apiVersion"], "apidiscovery.k8s.io/v2beta1");
        let plain = get(&cluster, path, "application/json");
        assert_eq!(told(&plain, "content-type"), "application/json");
        assert!(["APIVersions", "APIGroupList"].contains(&json_of(&plain)["kind"].as_str().expect("a kind")));
    }
    assert_eq!(json_of(&get(&cluster, "/apis/apps/v1", "application/json"))["kind"], "APIResourceList");
    assert_eq!(json_of(&get(&cluster, "/version", "*/*"))["gitVersion"], "v1.36.0");
    for check in ["/livez", "/readyz", "/healthz", "/livez/ping", "/readyz/etcd"] {
        assert_eq!(get(&cluster, check, "*/*").body(), "ok", "{check}");
    }
    let verbose = get(&cluster, "/readyz?verbose", "*/*");
    assert_eq!(verbose.body(), "[+]ping ok\n[+]shutdown ok\n[+]etcd ok\nreadyz check passed\n");
    let verbose = get(&cluster, "/readyz?verbose&exclude=etcd", "*/*");
    assert_eq!(verbose.body(), "[+]ping ok\n[+]shutdown ok\n[+]etcd excluded: ok\nreadyz check passed\n");
}

#[test]
fn discovery_says_the_same_in_protobuf() {
    let (cluster, binary) = (Cluster::start(), "application/vnd.kubernetes.protobuf");
    for path in ["/api", "/api/v1", "/apis", "/apis/apps", "/apis/apps/v1", "/apis/metrics.k8s.io/v1beta1"] {
        let plain = json_of(&get(&cluster, path, &format!("application/json,{binary}")));
        let answer = get(&cluster, path, &format!("{binary},application/json"));
        assert_eq!(told(&answer, "content-type"), binary, "{path}");
        let envelope = api::protobuf::decode_envelope(answer.body()).expect("an envelope");
        assert_eq!(envelope.api_version, if path.starts_with("/apis") { "v1" } else { "" }, "{path}");
        let ty = api::schema::kind_type("", "v1", &envelope.kind).expect("a kind");
        let read = api::protobuf::decode(ty, envelope.raw).expect("a message");
        for place in ["/versions", "/groups/0/preferredVersion", "/groupVersion", "/resources/0/verbs"] {
            assert_eq!(read.pointer(place), plain.pointer(place), "{path} {place}");
        }
    }
}

#[test]
fn who_excludes_an_unknown_check_is_warned() {
    let cluster = Cluster::start();
    let path = "/livez?exclude=b&exclude=a&exclude=b&exclude=etcd&exclude=log";
    assert_eq!(get(&cluster, path, "*/*").body(), "ok");
    assert_eq!(
        get(&cluster, &format!("{path}&verbose"), "*/*").body(),
        "[+]ping ok\nwarn: some health checks cannot be excluded: no matches for \"a\",\"b\"\nlivez check passed\n"
    );
}

#[test]
fn the_keys_of_tokens_may_be_kept_for_an_hour() {
    let cluster = Cluster::start();
    for path in ["/openid/v1/jwks", "/.well-known/openid-configuration"] {
        assert_eq!(told(&get(&cluster, path, "*/*"), "cache-control"), "public, max-age=3600");
    }
}

#[test]
fn documents_are_fetched_once() {
    let cluster = Cluster::start();
    let index = json_of(&get(&cluster, "/openapi/v3", "application/json"));
    let url = index["paths"]["apis/apps/v1"]["serverRelativeURL"].as_str().expect("a URL");
    let apps = get(&cluster, url, "application/json");
    assert!(told(&apps, "cache-control").contains("immutable") && told(&apps, "etag").starts_with('"'));
    let zipped = cluster.ask(Method::GET, url, &[("accept", "application/json"), ("accept-encoding", "gzip")], b"");
    assert!(told(&zipped, "content-encoding") == "gzip" && unzipped(&zipped) == *apps.body());
    let outdated = get(&cluster, "/openapi/v3/apis/apps/v1?hash=0", "application/json");
    assert_eq!((outdated.status().as_u16(), told(&outdated, "location")), (301, url));
    assert_eq!(get(&cluster, "/openapi/v3/apis/apps/v9?hash=0", "application/json").status(), 404);
    let document = json_of(&apps);
    let patch = &document["paths"]["/apis/apps/v1/namespaces/{namespace}/deployments/{name}"]["patch"];
    let parameters = patch["parameters"].as_array().expect("parameters");
    assert!(parameters.iter().any(|one| one["name"] == "fieldValidation"), "or kubectl refuses to be strict");
    let protobuf = get(&cluster, url, "application/com.github.proto-openapi.spec.v3@v1.0+protobuf, application/json");
    assert_eq!(told(&protobuf, "content-type"), "application/com.github.proto-openapi.spec.v3.v1.0+protobuf");
    assert!(apiserver_core::openapi::gnostic::v3(&document) == *protobuf.body());
    let v2 = get(&cluster, "/openapi/v2", "application/json");
    assert_eq!(json_of(&v2)["swagger"], "2.0");
    let again = [("accept", "application/json"), ("if-none-match", told(&v2, "etag"))];
    let same = cluster.ask(Method::GET, "/openapi/v2", &again, b"");
    assert_eq!(same.status(), 304);
    for name in ["etag", "vary", "cache-control"] {
        assert_eq!(told(&same, name), told(&v2, name));
    }
    let zipped = [("accept", "application/json"), ("accept-encoding", "gzip")];
    let zipped = cluster.ask(Method::GET, "/openapi/v2", &zipped, b"");
    assert_eq!(told(&zipped, "content-encoding"), "gzip");
    assert!(zipped.body().len() * 2 < v2.body().len());
    let gnostic = get(&cluster, "/openapi/v2", "application/com.github.proto-openapi.spec.v2@v1.0+protobuf");
    assert_eq!(told(&gnostic, "content-type"), "application/com.github.proto-openapi.spec.v2.v1.0+protobuf");
    // Field 1, text, `2.0`.
    assert_eq!(&gnostic.body()[..5], b"\x0a\x032.0");
    let zipped =
        [("accept", "application/com.github.proto-openapi.spec.v2@v1.0+protobuf"), ("accept-encoding", "gzip")];
    let zipped = cluster.ask(Method::GET, "/openapi/v2", &zipped, b"");
    assert!(unzipped(&zipped) == *gnostic.body());

    let version =
        json!({"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}});
    let spec = json!({"group": "sea.example", "scope": "Cluster", "names": {"plural": "buoys", "kind": "Buoy"}, "versions": [version]});
    let definition = json!({"metadata": {"name": "buoys.sea.example"}, "spec": spec});
    post(&cluster, "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", &definition);
    crate::judges::until("who has the document gets the new one", || {
        let answer = cluster.ask(Method::GET, "/openapi/v2", &again, b"");
        answer.status() == 200 && json_of(&answer)["definitions"].get("example.sea.v1.Buoy").is_some()
    });
}

#[test]
fn what_old_clients_ask_for_is_there() {
    let cluster = Cluster::start();
    let components = get(&cluster, "/api/v1/componentstatuses", "application/json");
    assert_eq!(told(&components, "warning"), r#"299 - "v1 ComponentStatus is deprecated in v1.19+""#);
    let components = json_of(&components);
    let state =
        |at: usize| (&components["items"][at]["metadata"]["name"], &components["items"][at]["conditions"][0]["status"]);
    // Neither scheduler nor controllers run here.
    assert_eq!(state(0), (&json!("scheduler"), &json!("False")));
    assert_eq!(state(2), (&json!("etcd-0"), &json!("True")));
    let store = json_of(&get(&cluster, "/api/v1/componentstatuses/etcd-0", "application/json"));
    assert_eq!((&store["kind"], &store["conditions"][0]["message"]), (&json!("ComponentStatus"), &json!("ok")));
    assert_eq!(get(&cluster, "/api/v1/componentstatuses/nobody", "application/json").status(), 404);
    let api = json_of(&get(&cluster, "/api/v1/namespaces/default/endpoints/kubernetes", "application/json"));
    assert_eq!(api["subsets"][0]["addresses"][0]["ip"], "127.0.0.1");
}

#[test]
fn a_cluster_has_what_every_program_expects() {
    let cluster = Cluster::start();
    let names = |path: &str| -> Vec<String> {
        let list = json_of(&get(&cluster, path, "application/json"));
        let items = list["items"].as_array().expect("a list").iter();
        items.map(|one| one["metadata"]["name"].as_str().expect("a name").to_owned()).collect()
    };
    assert_eq!(names("/api/v1/namespaces"), ["default", "kube-node-lease", "kube-public", "kube-system"]);
    assert_eq!(
        names("/apis/scheduling.k8s.io/v1/priorityclasses"),
        ["system-cluster-critical", "system-node-critical"]
    );
    assert_eq!(names("/api/v1/namespaces/default/services"), ["kubernetes"]);
    assert_eq!(names("/apis/discovery.k8s.io/v1/namespaces/default/endpointslices"), ["kubernetes"]);
    let roles = names("/apis/rbac.authorization.k8s.io/v1/clusterroles");
    for role in ["cluster-admin", "admin", "edit", "view", "system:node", "system:discovery"] {
        assert!(roles.iter().any(|known| known == role), "{role}");
    }
    for kind in ["flowschemas", "prioritylevelconfigurations"] {
        let all = names(&format!("/apis/flowcontrol.apiserver.k8s.io/v1/{kind}"));
        assert!(all.iter().any(|name| name == "catch-all") && all.iter().any(|name| name == "exempt"), "{all:?}");
    }
    let pod = json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    assert_eq!(post(&cluster, "/api/v1/namespaces/default/pods", &pod).0, 201);
    let gone = call(&cluster, Method::DELETE, "/api/v1/namespaces/default/pods/p", &[], b"");
    assert_eq!(gone.0, 200);
    assert_eq!(get(&cluster, "/api/v1/namespaces/default/pods/p", "*/*").status(), 404, "no node has to end it");
}

/// Each line of the table of resources, in each of its versions.
#[test]
fn every_resource_is_discovered_listed_and_shown() {
    let cluster = Cluster::start();
    let get = |path: &str, accept: &str| call(&cluster, Method::GET, path, &[("accept", accept)], b"").1;
    let built_in: Vec<_> =
        api::resources::all().iter().filter(|one| one.custom.is_none() && one.group != "metrics.k8s.io").collect();
    assert_eq!(built_in.len(), 150);
    for resource in built_in {
        let root = format!("/{}/{}", if resource.group.is_empty() { "api" } else { "apis" }, resource.api_version());
        let name = resource.subresource.map_or(resource.name.to_owned(), |sub| format!("{}/{sub}", resource.name));
        let discovered = get(&root, "application/json");
        let own = discovered["resources"].as_array().into_iter().flatten().find(|one| one["name"] == name);
        assert_eq!(own.map(|own| &own["verbs"]), Some(&json!(resource.verbs)), "{root}/{name}");
        let listed = |field| own.and_then(|own| own.get(field)).cloned().unwrap_or(json!([]));
        let said = ["shortNames", "categories", "namespaced"].map(listed);
        assert_eq!(json!(said), json!([resource.short_names, resource.categories, resource.namespaced]), "{name}");
        let namespace = if resource.namespaced { "/namespaces/default" } else { "" };
        let collection = format!("{root}{namespace}/{}", resource.name);
        if resource.has_verb("list") {
            assert_eq!(get(&collection, "application/json")["kind"], format!("{}List", resource.kind));
            assert_eq!(get(&collection, "application/json;as=Table;v=v1;g=meta.k8s.io")["kind"], "Table");
            let binary = get(&collection, "application/vnd.kubernetes.protobuf");
            assert!(binary.as_str().is_some_and(|bytes| bytes.starts_with("k8s\0")), "{collection}: {binary}");
        }
        if resource.has_verb("get") {
            let missing = get(
                &format!("{collection}/none/{}", resource.subresource.map_or(String::new(), |sub| format!("{sub}/"))),
                "application/json",
            );
            assert_eq!(missing["details"]["name"], "none", "{root}/{name}: {missing}");
        }
    }
}
