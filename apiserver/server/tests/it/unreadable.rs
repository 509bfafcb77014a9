//! What nobody could read again isn't stored: it would fail everybody's lists, and couldn't be deleted.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::{Method, StatusCode};
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::judges::until;
use crate::wire::{call, post};

const CATS: &str = "/apis/a.io/v1/cats";
const TEMPLATES: &str = "/api/v1/namespaces/default/podtemplates";
const RESERVED: &str = "$serde_json::private::RawValue";

fn template(volume: Value) -> Value {
    let mut object = json!({"apiVersion": "v1", "kind": "PodTemplate", "metadata": {"name": "t"},
        "template": {"spec": {"containers": [{"name": "c", "image": "i"}], "volumes": [volume]}}});
    object["template"]["spec"]["volumes"][0]["name"] = "v".into();
    object
}

fn post_protobuf(cluster: &Cluster, object: &Value) -> u16 {
    let body = api::protobuf::encode_object(object).expect("a template");
    call(cluster, Method::POST, TEMPLATES, &[("content-type", "application/vnd.kubernetes.protobuf")], &body).0.as_u16()
}

#[test]
fn a_key_that_the_parser_takes_for_its_own_comes_in_by_no_way() {
    let cluster = Cluster::start();
    let with = |key: &str| template(json!({"csi": {"driver": "a.io", "volumeAttributes": {key: RESERVED}}}));
    assert_eq!(post(&cluster, TEMPLATES, &with(RESERVED)).0, 400);
    assert_eq!(post_protobuf(&cluster, &with(RESERVED)), 400);
    assert_eq!(post(&cluster, TEMPLATES, &with("plain")).0, 201);
    let path = format!("/template/spec/volumes/0/csi/volumeAttributes/{RESERVED}");
    let (form, patch) =
        ([("content-type", "application/json-patch+json")], json!([{"op": "add", "path": path, "value": "x"}]));
    assert_eq!(call(&cluster, Method::PATCH, &format!("{TEMPLATES}/t"), &form, patch.to_string().as_bytes()).0, 400);
}

/// Each is read with a new bound on depth; a stack that overflows ends this process, and all tests with it.
#[test]
fn documents_within_documents_are_read_nowhere() {
    let wrap = |inner: String, _| {
        let text = inner.replace('\\', r"\u005c").replace('"', r"\u0022");
        format!(r#"{}{{"{RESERVED}":"{text}"}}{}"#, "[".repeat(120), "]".repeat(120))
    };
    let (cluster, deep) = (Cluster::start(), (0..200).fold("0".to_owned(), wrap));

    let token = format!("{}.e30.AA", URL_SAFE_NO_PAD.encode(format!(r#"{{"alg":"RS256","x":{deep}}}"#)));
    let review = post(&cluster, "/apis/authentication.k8s.io/v1/tokenreviews", &json!({"spec": {"token": token}}));
    assert_eq!(review.1["status"]["error"], "invalid bearer token");

    assert_eq!(post(&cluster, TEMPLATES, &template(json!({}))).0, 201);
    let form = [("content-type", "application/json-patch+json")];
    assert_eq!(call(&cluster, Method::PATCH, &format!("{TEMPLATES}/t"), &form, deep.as_bytes()).0, 400);
    let bindings = "/api/v1/namespaces/default/bindings";
    assert_eq!(call(&cluster, Method::POST, bindings, &[("content-type", "application/json")], deep.as_bytes()).0, 400);
    let pod = json!({"metadata": {"name": "p", "annotations": {"scheduler.alpha.kubernetes.io/tolerations": format!(r#"[{{"a":{deep}}}]"#)}},
        "spec": {"containers": [{"name": "c", "image": "i"}]}});
    assert_eq!(post(&cluster, "/api/v1/namespaces/default/pods", &pod).0, 422);
}

#[test]
fn no_path_of_a_definition_is_followed_without_end() {
    // Each takes nearly all the room that a definition has for its paths.
    let steps = |step: &str| step.repeat(64_000 / step.len());
    let column = json!({"name": "A", "type": "string", "jsonPath": format!(".a[?{}", steps("("))});
    let scale = json!({"specReplicasPath": format!(".spec{}", steps(".a")), "statusReplicasPath": ".status.a"});
    let fields = json!([{"jsonPath": format!(".spec.{}a", steps("a/"))}]);
    let tabled = |cluster: &Cluster| {
        let table = [("accept", "application/json;as=Table;v=v1;g=meta.k8s.io")];
        call(cluster, Method::GET, &format!("{CATS}?fieldSelector=metadata.name!%3Dx"), &table, b"").0
    };
    assert_eq!(tabled(&with_a_cat("additionalPrinterColumns", json!([column]))), 200);
    assert_eq!(tabled(&with_a_cat("selectableFields", fields)), 200);

    let cluster = with_a_cat("subresources", json!({"scale": scale}));
    let scale =
        json!({"apiVersion": "autoscaling/v1", "kind": "Scale", "metadata": {"name": "tom"}, "spec": {"replicas": 1}});
    let (form, path) = ([("content-type", "application/json")], format!("{CATS}/tom/scale"));
    assert!(call(&cluster, Method::PUT, &path, &form, scale.to_string().as_bytes()).0.is_client_error());
}

/// A cluster with the cat `tom`, whose version has one more field.
fn with_a_cat(field: &str, value: Value) -> Cluster {
    let (cluster, spec) = (Cluster::start(), json!({"type": "object", "additionalProperties": {"type": "string"}}));
    let mut version = json!({"name": "v1", "served": true, "storage": true,
        "schema": {"openAPIV3Schema": {"type": "object", "properties": {"spec": spec}}}});
    version[field] = value;
    let definition = json!({"metadata": {"name": "cats.a.io"},
        "spec": {"group": "a.io", "scope": "Cluster", "names": {"plural": "cats", "kind": "Cat"}, "versions": [version]}});
    assert_eq!(post(&cluster, "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", &definition).0, 201);
    let cat = json!({"apiVersion": "a.io/v1", "kind": "Cat", "metadata": {"name": "tom"}});
    until("cats aren't served", || post(&cluster, CATS, &cat).0 == 201);
    cluster
}

#[test]
fn no_zone_leads_before_the_year_zero() {
    let (cluster, mut object) = (Cluster::start(), template(json!({})));
    for (time, code) in [("0000-01-01T00:00:00+01:00", 400), ("0000-01-01T01:00:00+01:00", 201)] {
        object["template"]["metadata"]["creationTimestamp"] = time.into();
        assert_eq!(post(&cluster, TEMPLATES, &object).0, code);
    }
}

/// Go's strings are any bytes.
#[test]
fn a_key_that_comes_as_a_secrets_text_is_kept_as_it_is() {
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "s"}, "stringData": {"key": "~~", "text": "a"}});
    let mut body = api::protobuf::encode_object(&secret).expect("a Secret").to_vec();
    let at = body.windows(2).position(|two| two == b"~~").expect("its key");
    body[at..at + 2].copy_from_slice(&[0xff, 0xfe]);
    let kind = [("content-type", "application/vnd.kubernetes.protobuf")];
    let (_, made) = call(&Cluster::start(), Method::POST, "/api/v1/namespaces/default/secrets", &kind, &body);
    assert_eq!(made["data"], json!({"key": "//4=", "text": "YQ=="}));
}

#[test]
fn protobuf_is_held_to_what_json_is() {
    let cluster = Cluster::start();
    let limited = |size: &str| template(json!({"emptyDir": {"sizeLimit": size}}));
    assert_eq!(["junk", "1Gi"].map(|size| post_protobuf(&cluster, &limited(size))), [400, 201]);
}

#[test]
fn however_deep_an_object_is_it_is_refused_or_can_be_listed_and_deleted() {
    const REVISIONS: &str = "/apis/apps/v1/namespaces/default/controllerrevisions";
    const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
    let cluster = Cluster::start();
    for (levels, code) in [(119, 201), (120, 400), (127, 400)] {
        let data = (0..levels).fold(json!(1), |inner, _| json!({"a": inner}));
        let object =
            json!({"apiVersion": "apps/v1", "kind": "ControllerRevision", "metadata": {"name": "r"}, "data": data});
        let body = api::protobuf::encode_object(&object).expect("a revision");
        assert_eq!(call(&cluster, Method::POST, REVISIONS, &[("content-type", PROTOBUF)], &body).0, code);
        assert_eq!(call(&cluster, Method::GET, REVISIONS, &[("accept", PROTOBUF)], b"").0, StatusCode::OK);
        let (code, deleted) = call(&cluster, Method::DELETE, REVISIONS, &[], b"");
        assert!(code == StatusCode::OK && deleted["items"].is_array(), "{deleted}");
    }
}

/// The token for the next page holds the last name of this one, and must fit into a query.
#[test]
fn however_long_a_name_is_it_is_refused_or_a_list_goes_on_behind_it() {
    const BUDGETS: &str = "/apis/policy/v1/namespaces/default/poddisruptionbudgets";
    let cluster = Cluster::start();
    let make = |name: &str| post(&cluster, BUDGETS, &json!({"metadata": {"name": name}, "spec": {}})).0.as_u16();
    // No letter takes more room in JSON.
    assert_eq!([10_000, 4097, 4096].map(|bytes| make(&"\u{1}".repeat(bytes))), [422, 422, 201]);
    assert_eq!(make("next"), 201);
    let page = |token: &str| call(&cluster, Method::GET, &format!("{BUDGETS}?limit=1&continue={token}"), &[], b"").1;
    let second = page(page("")["metadata"]["continue"].as_str().expect("a token"));
    assert_eq!(second["items"][0]["metadata"]["name"], "next");
}

/// client-go looks for an object's kind and version in any case of letters, and ends a watch that brings others.
#[test]
fn no_field_passes_for_another_kind_or_version() {
    let cluster = Cluster::start();
    let version = json!({"name": "v1", "served": true, "storage": true,
        "schema": {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}}});
    let definition = json!({"metadata": {"name": "cats.a.io"},
        "spec": {"group": "a.io", "scope": "Cluster", "names": {"plural": "cats", "kind": "Cat"}, "versions": [version]}});
    assert_eq!(post(&cluster, "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", &definition).0, 201);
    let cat = |name: &str| json!({"apiVersion": "a.io/v1", "kind": "Cat", "metadata": {"name": name}, "Kind": "Cat"});
    until("cats aren't served", || post(&cluster, CATS, &cat("tom")).0 == 201);

    let (form, tom) = ([("content-type", "application/merge-patch+json")], format!("{CATS}/tom"));
    for (field, value) in [("Kind", json!(5)), ("\u{212a}ind", json!("Dog")), ("apiver\u{17f}ion", json!("a/b/c"))] {
        let (mut other, patch) = (cat("other"), json!({field: value}).to_string());
        other[field] = value;
        assert_eq!(post(&cluster, CATS, &other).0, 422, "{field}");
        assert_eq!(call(&cluster, Method::PATCH, &tom, &form, patch.as_bytes()).0, 422, "{field}");
    }
}

#[test]
fn a_deep_definition_is_listed_in_protobuf() {
    const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    let cluster = Cluster::start();
    let deep = (0..105).fold(json!({"type": "string"}), |inner, _| json!({"type": "array", "items": inner}));
    let version = json!({"name": "v1", "served": true, "storage": true,
        "schema": {"openAPIV3Schema": {"type": "object", "properties": {"a": deep}}}});
    let definition = json!({"metadata": {"name": "cats.a.io"},
        "spec": {"group": "a.io", "scope": "Cluster", "names": {"plural": "cats", "kind": "Cat"}, "versions": [version]}});
    assert_eq!(post(&cluster, DEFINITIONS, &definition).0, 201);
    let form = [("accept", "application/vnd.kubernetes.protobuf")];
    assert_eq!(call(&cluster, Method::GET, DEFINITIONS, &form, b"").0, 200);
}
