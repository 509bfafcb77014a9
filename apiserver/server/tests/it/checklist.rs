//! What clients of every version look for on the wire, beyond what `wire` has: documents, forms of answers, options.

use bytes::Bytes;
use http::{Method, Request, Response, header};
use http_body_util::BodyExt as _;
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::wire::{MAPS, call, post};

/// An answer with its headers, and its bytes as they come.
fn ask(cluster: &Cluster, method: Method, path: &str, headers: &[(&str, &str)], body: &[u8]) -> Response<Bytes> {
    let request = headers
        .iter()
        .fold(Request::builder().method(method).uri(path), |request, (name, value)| request.header(*name, *value));
    let request = request.body(kube::client::Body::from(body.to_vec())).expect("a request");
    let client = cluster.client();
    cluster.runtime.block_on(async {
        let (parts, body) = client.send(request).await.expect("an answer").into_parts();
        Response::from_parts(parts, body.collect().await.expect("a body").to_bytes())
    })
}

fn get(cluster: &Cluster, path: &str, accept: &str) -> Response<Bytes> {
    ask(cluster, Method::GET, path, &[("accept", accept)], b"")
}

fn json_of(answer: &Response<Bytes>) -> Value {
    serde_json::from_slice(answer.body()).unwrap_or_else(|error| panic!("{error}: {:?}", answer.body()))
}

fn unzipped(answer: &Response<Bytes>) -> Vec<u8> {
    let mut plain = Vec::new();
    std::io::copy(&mut flate2::read::GzDecoder::new(&answer.body()[..]), &mut plain).expect("gzip");
    plain
}

fn told<'a>(answer: &'a Response<Bytes>, name: &str) -> &'a str {
    answer.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or("")
}

/// Objects of a watch that ends by itself.
fn watched(cluster: &Cluster, path: &str, accept: &str) -> Vec<Value> {
    let answer = get(cluster, path, accept);
    let lines = answer.body().split(|byte| *byte == b'\n').filter(|line| !line.is_empty());
    lines.map(|line| serde_json::from_slice(line).expect("a frame")).collect()
}

const TABLE: &str =
    "application/json;as=Table;v=v1;g=meta.k8s.io,application/json;as=Table;v=v1beta1;g=meta.k8s.io,application/json";
const METADATA: &str = "application/json;as=PartialObjectMetadata;v=v1;g=meta.k8s.io";
const METADATA_LIST: &str = "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io";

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
fn usage_is_a_table_for_who_asks() {
    let (cluster, pods) = (Cluster::start(), "/apis/metrics.k8s.io/v1beta1/namespaces/default/pods");
    assert_eq!(json_of(&get(&cluster, pods, TABLE))["kind"], "Table");
    assert_eq!(get(&cluster, &format!("{pods}/none"), TABLE).status(), 404);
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
fn an_envelope_that_names_no_kind_holds_that_of_its_path() {
    let (cluster, binary) = (Cluster::start(), [("content-type", "application/vnd.kubernetes.protobuf")]);
    let named_z = b"k8s\0\x12\x05\x0a\x03\x0a\x01z";
    let made = call(&cluster, Method::POST, "/api/v1/namespaces/default/configmaps", &binary, named_z).1;
    assert_eq!([&made["kind"], &made["metadata"]["name"]], ["ConfigMap", "z"]);
}

#[test]
fn documents_are_fetched_once() {
    let cluster = Cluster::start();
    let index = json_of(&get(&cluster, "/openapi/v3", "application/json"));
    let url = index["paths"]["apis/apps/v1"]["serverRelativeURL"].as_str().expect("a URL");
    let apps = get(&cluster, url, "application/json");
    assert!(told(&apps, "cache-control").contains("immutable") && told(&apps, "etag").starts_with('"'));
    let zipped = ask(&cluster, Method::GET, url, &[("accept", "application/json"), ("accept-encoding", "gzip")], b"");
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
    assert_eq!(ask(&cluster, Method::GET, "/openapi/v2", &again, b"").status(), 304);
    let zipped = [("accept", "application/json"), ("accept-encoding", "gzip")];
    let zipped = ask(&cluster, Method::GET, "/openapi/v2", &zipped, b"");
    assert_eq!(told(&zipped, "content-encoding"), "gzip");
    assert!(zipped.body().len() * 2 < v2.body().len());
    let gnostic = get(&cluster, "/openapi/v2", "application/com.github.proto-openapi.spec.v2@v1.0+protobuf");
    assert_eq!(told(&gnostic, "content-type"), "application/com.github.proto-openapi.spec.v2.v1.0+protobuf");
    // Field 1, text, `2.0`.
    assert_eq!(&gnostic.body()[..5], b"\x0a\x032.0");
    let zipped =
        [("accept", "application/com.github.proto-openapi.spec.v2@v1.0+protobuf"), ("accept-encoding", "gzip")];
    let zipped = ask(&cluster, Method::GET, "/openapi/v2", &zipped, b"");
    assert!(unzipped(&zipped) == *gnostic.body());

    let version =
        json!({"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}});
    let spec = json!({"group": "sea.example", "scope": "Cluster", "names": {"plural": "buoys", "kind": "Buoy"}, "versions": [version]});
    let definition = json!({"metadata": {"name": "buoys.sea.example"}, "spec": spec});
    post(&cluster, "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", &definition);
    crate::judges::until("who has the document gets the new one", || {
        let answer = ask(&cluster, Method::GET, "/openapi/v2", &again, b"");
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
fn what_cannot_be_told_apart_is_not_applied() {
    let cluster = Cluster::start();
    let container = json!({"name": "c", "image": "i"});
    let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [container, container]}});
    let object = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "d"},
        "spec": {"selector": {"matchLabels": {"a": "b"}}, "template": template}});
    let path = "/apis/apps/v1/namespaces/default/deployments/d?fieldManager=t";
    let headers = [("content-type", "application/apply-patch+yaml")];
    let answer = json_of(&ask(&cluster, Method::PATCH, path, &headers, object.to_string().as_bytes()));
    let why = r#"failed to create typed patch object (default/d; apps/v1, Kind=Deployment): .spec.template.spec.containers: duplicate entries for key [name="c"]"#;
    assert_eq!((&answer["code"], &answer["message"]), (&json!(500), &json!(why)));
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
    assert_eq!(count(&list("resourceVersion=0".to_owned())), Some(2));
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
            "regarding": {"kind": kind, "namespace": "default", "name": name, "uid": name}});
        make(events, name, event);
    }
    for selector in
        ["regarding.kind=Job", "regarding.name=b", "regarding.uid=b", "reason=Job", "reportingController=a.io/b"]
    {
        finds_b(events, selector);
    }
}

#[test]
fn writes_are_tried_and_checked_as_asked() {
    let cluster = Cluster::start();
    let json = [("content-type", "application/json")];
    let tried = ask(&cluster, Method::POST, &format!("{MAPS}?dryRun=All"), &json, br#"{"metadata": {"name": "x"}}"#);
    assert_eq!((tried.status().as_u16(), &json_of(&tried)["metadata"]["name"]), (201, &json!("x")));
    assert_eq!(get(&cluster, &format!("{MAPS}/x"), "*/*").status(), 404);
    let odd = br#"{"metadata": {"name": "x"}, "foo": 1, "data": {"a": "1", "a": "2"}}"#;
    let warned = ask(&cluster, Method::POST, &format!("{MAPS}?fieldValidation=Warn"), &json, odd);
    let warnings: Vec<&str> =
        warned.headers().get_all(header::WARNING).iter().filter_map(|one| one.to_str().ok()).collect();
    assert_eq!(warnings, [r#"299 - "duplicate field \"data.a\"""#, r#"299 - "unknown field \"foo\"""#]);
    let ignored = ask(&cluster, Method::PUT, &format!("{MAPS}/x?fieldValidation=Ignore"), &json, odd);
    assert!(ignored.status() == 200 && ignored.headers().get(header::WARNING).is_none());
    let (status, named) = post(&cluster, MAPS, &json!({"metadata": {"generateName": "web-"}}));
    let name = named["metadata"]["name"].as_str().expect("a name");
    assert!(status == 201 && name.starts_with("web-") && name.len() == 9, "{name}");
    let yaml = ask(&cluster, Method::POST, MAPS, &[("content-type", "application/yaml")], b"metadata:\n  name: z\n");
    assert_eq!(yaml.status(), 201);
}

#[test]
fn client_go_writes_and_reads_protobuf() {
    let cluster = Cluster::start();
    let object = json!({"kind": "ConfigMap", "apiVersion": "v1", "metadata": {"name": "p"}, "data": {"k": "v"}});
    let bytes = api::protobuf::encode_object(&object).expect("protobuf");
    let kind = "application/vnd.kubernetes.protobuf";
    let made = ask(&cluster, Method::POST, MAPS, &[("content-type", kind), ("accept", kind)], &bytes);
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
        let answer = ask(&cluster, method, path, &[("content-type", kind), ("accept", kind)], &bytes);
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
        json_of(&ask(&cluster, Method::PUT, &format!("{path}?fieldManager=go"), &[("content-type", kind)], &bytes))
    };
    assert_eq!(put(json!({}))["metadata"], read["metadata"]);
    let changed = put(json!({"data": {"l": "w"}}));
    let mut owners = changed["metadata"]["managedFields"].as_array().expect("owners").iter();
    assert!(owners.any(|one| one["manager"] == "go" && one["fieldsV1"] == json!({"f:data": {"f:l": {}}})), "{changed}");
    let reset = put(json!({"metadata": {"resourceVersion": null, "managedFields": [{}]}, "data": {"l": "w"}}));
    assert_eq!((&reset["kind"], &reset["metadata"]["managedFields"]), (&json!("ConfigMap"), &Value::Null));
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

#[test]
fn refusals_say_what_programs_act_on() {
    let cluster = Cluster::start();
    let refused = |answer: (http::StatusCode, Value)| answer.1["details"].clone();
    assert_eq!(
        refused(call(&cluster, Method::GET, "/apis/apps/v1/namespaces/default/deployments/x", &[], b"")),
        json!({"name": "x", "group": "apps", "kind": "deployments"})
    );
    let pod = json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c"}]}});
    assert_eq!(
        refused(post(&cluster, "/api/v1/namespaces/default/pods", &pod)),
        json!({"name": "p", "kind": "Pod", "causes": [{"reason": "FieldValueRequired", "message": "Required value",
            "field": "spec.containers[0].image"}]})
    );
}

/// A ReplicationController's selector is a plain map, which its template's labels fill.
#[test]
fn replica_sets_and_replication_controllers_are_scaled() {
    let cluster = Cluster::start();
    let template = json!({"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
    let of_set = json!({"replicas": 2, "selector": {"matchLabels": {"a": "b"}}, "template": template});
    for (all, spec) in [
        ("/apis/apps/v1/namespaces/default/replicasets", of_set),
        ("/api/v1/namespaces/default/replicationcontrollers", json!({"replicas": 2, "template": template})),
    ] {
        assert_eq!(post(&cluster, all, &json!({"metadata": {"name": "w"}, "spec": spec})).0, 201, "{all}");
        let path = format!("{all}/w/scale");
        let mut scale = json_of(&get(&cluster, &path, "application/json"));
        let said = json!([scale["apiVersion"], scale["spec"]["replicas"], scale["status"]["selector"]]);
        assert_eq!(said, json!(["autoscaling/v1", 2, "a=b"]), "{all}");
        let write = |method: Method, form: &str, body: &Value| {
            let code = call(&cluster, method, &path, &[("content-type", form)], body.to_string().as_bytes()).0;
            let workload = json_of(&get(&cluster, &format!("{all}/w"), "application/json"));
            json!([code.as_u16(), workload["spec"]["replicas"], workload["metadata"]["generation"]])
        };
        scale["spec"]["replicas"] = 0.into();
        assert_eq!(write(Method::PUT, "application/json", &scale), json!([200, 0, 2]), "{all}");
        let more = json!({"spec": {"replicas": 3}});
        assert_eq!(write(Method::PATCH, "application/merge-patch+json", &more), json!([200, 3, 3]), "{all}");
        assert_eq!(write(Method::PUT, "application/json", &scale), json!([409, 3, 3]), "{all}: it is out of date");
    }
}

#[test]
fn ten_writers_are_remembered() {
    let cluster = Cluster::start();
    post(&cluster, MAPS, &json!({"metadata": {"name": "x"}, "data": {"first": "v"}}));
    for number in 0..15 {
        let patch = json!({"data": {format!("k{number}"): "v"}}).to_string();
        let path = format!("{MAPS}/x?fieldManager=m{number}");
        let kind = [("content-type", "application/merge-patch+json")];
        assert_eq!(call(&cluster, Method::PATCH, &path, &kind, patch.as_bytes()).0, 200);
    }
    let object = json_of(&get(&cluster, &format!("{MAPS}/x"), "application/json"));
    let managers = object["metadata"]["managedFields"].as_array().expect("managers");
    assert_eq!(managers.len(), 10);
    assert!(managers.iter().any(|one| one["manager"] == "ancient-changes"));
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
