//! Objects about as large as the store takes.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{Method, StatusCode};
use serde_json::{Value, json};

use crate::access::Caller;
use crate::cluster::Cluster;
use crate::judges::until;
use crate::outages::Watch;
use crate::wire::{MAPS, call, post};

#[test]
fn a_megabyte_of_data_fits_however_json_spells_it() {
    let cluster = Cluster::start();
    cluster.trust_alice();
    let noise: Vec<u8> = (0..1 << 20).map(|_| rand::random()).collect();
    for (path, data) in [("/api/v1/namespaces/default/secrets", STANDARD.encode(noise)), (MAPS, "\"".repeat(1 << 20))] {
        let mut watch = Watch::open(&cluster, &format!("{path}?watch=true"));
        let metadata = json!({"name": "large", "annotations": {"a": "x".repeat(250_000)}});
        assert_eq!(post(&cluster, path, &json!({"metadata": metadata, "data": {"a": data}})).0, StatusCode::CREATED);
        assert!(call(&cluster, Method::GET, path, &[], b"").1["items"][0]["data"]["a"] == data, "{path}");
        assert_eq!(watch.next(), "large");
    }
}

/// Each name stands in the object and among what its author owns.
#[test]
fn what_is_too_large_with_its_owners_is_stored_without_unless_it_is_applied() {
    const CLASSES: &str = "/apis/node.k8s.io/v1/runtimeclasses";
    let cluster = Cluster::start();
    let send = |method, path: &str, form, (name, count)| {
        let labels: Value = (0..count).map(|number| (format!("{number:060}"), "")).collect();
        let object = json!({"kind": "RuntimeClass", "apiVersion": "node.k8s.io/v1", "handler": "h",
            "metadata": {"name": name, "labels": labels}});
        let path = format!("{CLASSES}{path}?fieldManager=m");
        let (code, told) = call(&cluster, method, &path, &[("content-type", form)], object.to_string().as_bytes());
        (code.as_u16(), told["metadata"]["managedFields"].is_array())
    };
    let (plain, apply) = ("application/json", "application/apply-patch+yaml");
    assert_eq!(send(Method::POST, "", plain, ("made", 15_000)), (201, false));
    assert_eq!(send(Method::POST, "", plain, ("grown", 1)), (201, true));
    assert_eq!(send(Method::PATCH, "/grown", apply, ("grown", 15_000)), (413, false));
    assert_eq!(send(Method::PATCH, "/grown", "application/merge-patch+json", ("grown", 15_000)), (200, false));
    assert_eq!(send(Method::PATCH, "/applied", apply, ("applied", 15_000)), (413, false));
    assert_eq!(send(Method::POST, "", plain, ("huge", 35_000)), (413, false));
}

#[test]
fn a_list_of_any_version_heeds_its_limit_once_it_is_large() {
    let cluster = Cluster::start();
    for number in 0..40 {
        let map = json!({"metadata": {"name": format!("m{number:02}")}, "data": {"a": "x".repeat(1_000_000)}});
        assert_eq!(post(&cluster, MAPS, &map).0, 201);
    }
    let list = |query: String| {
        let listed = call(&cluster, Method::GET, &format!("{MAPS}?{query}"), &[], b"").1;
        (listed["items"].as_array().map_or(0, Vec::len), listed["metadata"]["continue"].as_str().map(str::to_owned))
    };
    let (first, token) = list("resourceVersion=0&limit=1".to_owned());
    assert!((17..40).contains(&first), "{first}");
    assert_eq!(list(format!("continue={}", token.expect("it goes on"))), (40 - first, None));
    assert_eq!(list("resourceVersion=0&limit=40".to_owned()), (40, None));
}

const HULLS: &str = "/apis/sea.example/v1/namespaces/default/hulls";

/// Makes or changes the definition of hulls, whose frames have these properties.
fn define_hulls(cluster: &Cluster, of_frames: &Value) {
    let frames = json!({"type": "array", "items": {"type": "object", "properties": of_frames}});
    let schema = json!({"type": "object", "properties": {"frames": frames}});
    let definition = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": {"name": "hulls.sea.example"},
        "spec": {"group": "sea.example", "scope": "Namespaced", "names": {"plural": "hulls", "kind": "Hull"},
            "versions": [{"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}}]}});
    let path = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/hulls.sea.example?fieldManager=m";
    let apply = [("content-type", "application/apply-patch+yaml")];
    let (code, told) = call(cluster, Method::PATCH, path, &apply, definition.to_string().as_bytes());
    assert!(code.is_success(), "{told}");
    until("hulls are served", || call(cluster, Method::GET, &format!("{HULLS}?limit=1"), &[], b"").0 == 200);
}

fn hull(name: &str, frames: Vec<Value>) -> Value {
    json!({"apiVersion": "sea.example/v1", "kind": "Hull", "metadata": {"name": name}, "frames": frames})
}

#[test]
fn patches_do_not_add_up_to_more_objects_than_a_request_may_have() {
    let cluster = Cluster::start();
    define_hulls(&cluster, &json!({"a": {"type": "integer"}}));
    assert_eq!(post(&cluster, HULLS, &hull("refused", vec![json!({"a": 0}); 66_000])).0, 400);
    assert_eq!(post(&cluster, HULLS, &hull("grown", vec![json!({"a": 0}); 65_000])).0, 201);
    let patch = Value::from(vec![json!({"op": "add", "path": "/frames/-", "value": {"a": 0}}); 400]).to_string();
    let (path, form) = (format!("{HULLS}/grown"), [("content-type", "application/json-patch+json")]);
    assert_eq!([(); 2].map(|()| call(&cluster, Method::PATCH, &path, &form, patch.as_bytes()).0), [200, 413]);
}

/// The first two take all the memory that a page's trees may, and the third waits as text.
#[test]
fn objects_that_new_defaults_make_large_are_all_listed_unless_a_page_has_too_many() {
    let cluster = Cluster::start();
    define_hulls(&cluster, &json!({}));
    for name in ["a", "b", "c"] {
        assert_eq!(post(&cluster, HULLS, &hull(name, vec![json!({}); 60_000])).0, 201);
    }
    define_hulls(&cluster, &json!({"a": {"type": "integer", "default": 7}}));
    let filled = Value::from(vec![json!({"a": 7}); 60_000]);
    until("all have their defaults", || {
        let listed = call(&cluster, Method::GET, HULLS, &[], b"").1;
        (0..3).all(|at| listed["items"][at]["frames"] == filled)
    });

    assert_eq!(call(&cluster, Method::DELETE, HULLS, &[], b"").0, 200);
    for number in 0..100 {
        assert_eq!(post(&cluster, HULLS, &hull(&format!("h{number}"), vec![json!({}); 3])).0, 201);
    }
    define_hulls(&cluster, &json!({"b": {"type": "string", "default": "x".repeat(1_000_000)}}));
    until("they are too large together", || {
        let told = call(&cluster, Method::GET, HULLS, &[], b"").1;
        told["message"].as_str().is_some_and(|why| why.contains("ask for smaller pages"))
    });
    assert_eq!(call(&cluster, Method::GET, &format!("{HULLS}?limit=1"), &[], b"").0, 200);
}

/// No time is asserted: each of these took minutes, or an hour, when every element was held against all others.
#[test]
fn long_lists_are_answered() {
    const ACCOUNTS: &str = "/api/v1/namespaces/default/serviceaccounts";
    let cluster = Cluster::start();
    let owners: Value = (0..40_000).map(|uid| json!({"uid": uid.to_string(), "controller": true})).collect();
    assert_eq!(post(&cluster, MAPS, &json!({"metadata": {"name": "owned", "ownerReferences": owners}})).0, 422);

    let finalizers: Value = (0..200_000).map(|number| format!("a/{number}")).collect();
    let held = json!({"metadata": {"name": "held", "finalizers": finalizers}});
    assert_eq!(post(&cluster, ACCOUNTS, &held).0, 413);
    post(&cluster, ACCOUNTS, &json!({"metadata": {"name": "held"}}));
    let strategic = [("content-type", "application/strategic-merge-patch+json")];
    assert_eq!(
        call(&cluster, Method::PATCH, &format!("{ACCOUNTS}/held"), &strategic, held.to_string().as_bytes()).0,
        413
    );
}

/// Each of these would have been tens of gigabytes, before anything was validated.
#[test]
fn a_long_name_is_not_copied_for_each_element_of_a_list() {
    const PODS: &str = "/api/v1/namespaces/default/pods";
    let cluster = Cluster::told(&[], |config, _| config.plugins = apiserver_server::Plugin::usual());
    post(&cluster, "/api/v1/namespaces/default/serviceaccounts", &json!({"metadata": {"name": "default"}}));
    let (long, one) = ("x".repeat(1 << 20), json!([{"name": "c", "image": "i"}]));
    let mounted =
        json!({"volumes": [{"name": format!("kube-api-access-{long}")}], "containers": vec![json!({}); 20_000]});
    let spread = json!({"labelSelector": {}, "matchLabelKeys": vec!["a"; 200_000]});
    let spread = json!({"containers": one, "topologySpreadConstraints": [spread]});
    let source = json!({"configMap": {"name": long, "items": vec![json!({"path": "a"}); 50_000]}});
    let projected = json!({"containers": one, "volumes": [{"name": "v", "projected": {"sources": [source]}}]});
    for (label, spec) in [("", mounted), (long.as_str(), spread), ("", projected)] {
        let pod = json!({"metadata": {"name": "p", "labels": {"a": label}}, "spec": spec});
        assert_eq!(post(&cluster, PODS, &pod).0, 422);
    }
}

#[test]
fn a_review_lists_only_so_many_rules_and_says_so() {
    const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1/namespaces/default";
    let cluster = Cluster::start();
    let rules = vec![json!({"verbs": ["get"], "apiGroups": [""], "resources": ["pods"]}); 12_000];
    for name in ["a", "b"] {
        post(&cluster, &format!("{RBAC}/roles"), &json!({"metadata": {"name": name}, "rules": rules}));
        let binding = json!({"metadata": {"name": name}, "subjects": [{"kind": "User", "name": "alice"}],
            "roleRef": {"kind": "Role", "name": name}});
        post(&cluster, &format!("{RBAC}/rolebindings"), &binding);
    }
    let (alice, review) = (Caller::with_token(&cluster, "s3cret"), json!({"spec": {"namespace": "default"}}));
    let status = || alice.post("/apis/authorization.k8s.io/v1/selfsubjectrulesreviews", &review).1["status"].take();
    until("all rules are listed", || status()["incomplete"] == true);
    assert!(status()["resourceRules"].as_array().is_some_and(|rules| (12_000..24_000).contains(&rules.len())));
}

#[test]
fn a_flow_schema_without_room_for_its_condition_does_not_stop_the_start() {
    const SCHEMAS: &str = "/apis/flowcontrol.apiserver.k8s.io/v1/flowschemas";
    let mut cluster = Cluster::start();
    let fits = |bytes: &usize| {
        let rule = json!({"subjects": [{"kind": "User", "user": {"name": "x".repeat(*bytes)}}],
            "nonResourceRules": [{"verbs": ["get"], "nonResourceURLs": ["/a"]}]});
        let spec = json!({"priorityLevelConfiguration": {"name": "none"}, "rules": [rule]});
        call(&cluster, Method::DELETE, &format!("{SCHEMAS}/large"), &[], b"");
        post(&cluster, SCHEMAS, &json!({"metadata": {"name": "large"}, "spec": spec})).0.is_success()
    };
    let sizes = Vec::from_iter((1_571_000..1_573_000).step_by(64));
    assert!(fits(&sizes[sizes.partition_point(fits) - 1]));
    cluster.restart();
    let (code, found) = call(&cluster, Method::GET, &format!("{SCHEMAS}/large"), &[], b"");
    assert_eq!((code, found.pointer("/status/conditions")), (StatusCode::OK, None));
}

#[test]
fn an_account_that_grows_too_large_to_be_kept_in_memory_counts_as_it_is_now() {
    const DEFAULT: &str = "/api/v1/namespaces/default";
    let cluster = Cluster::told(&[], |config, _| config.plugins = apiserver_server::Plugin::usual());
    let mut account = json!({"metadata": {"name": "robot"}});
    assert_eq!(post(&cluster, &format!("{DEFAULT}/serviceaccounts"), &account).0, 201);
    account["metadata"]["annotations"] = json!({"kubernetes.io/enforce-mountable-secrets": "true"});
    account["imagePullSecrets"] = (0..2000).map(|number| json!({"name": format!("s{number}")})).collect();
    let (path, media) = (format!("{DEFAULT}/serviceaccounts/robot"), [("content-type", "application/json")]);
    assert_eq!(call(&cluster, Method::PUT, &path, &media, account.to_string().as_bytes()).0, 200);
    let pulling_with = |secret: &str| {
        let spec = json!({"serviceAccountName": "robot", "imagePullSecrets": [{"name": secret}], "containers": [{"name": "c", "image": "i"}]});
        post(&cluster, &format!("{DEFAULT}/pods?dryRun=All"), &json!({"metadata": {"name": "p"}, "spec": spec})).0
    };
    until("it is judged as it was", || pulling_with("other") == 403);
    assert_eq!(pulling_with("s1999"), 201);
}

/// Each version has all of them, in memory that is never given back.
#[test]
fn a_definition_has_not_many_names_for_each_of_many_versions() {
    const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
    let (cluster, many) = (Cluster::start(), vec!["a"; 1000]);
    let version = |number| {
        json!({"name": format!("v{number}"), "served": true, "storage": number == 1,
            "schema": {"openAPIV3Schema": {"type": "object"}}})
    };
    let define = |categories: &[&str]| {
        let spec = json!({"group": "a.io", "scope": "Cluster", "versions": Vec::from_iter((1..=100).map(version)),
            "names": {"plural": "bs", "kind": "B", "categories": categories}});
        post(&cluster, DEFINITIONS, &json!({"metadata": {"name": "bs.a.io"}, "spec": spec})).0
    };
    assert_eq!([define(&many), define(&many[..10])], [422, 201]);
    let patch = json!({"status": {"acceptedNames": {"shortNames": many}}}).to_string();
    let (path, media) = (format!("{DEFINITIONS}/bs.a.io/status"), [("content-type", "application/merge-patch+json")]);
    assert_eq!(call(&cluster, Method::PATCH, &path, &media, patch.as_bytes()).0, 422);
}

/// Each becomes an expression of its term.
#[test]
fn a_pod_does_not_name_a_label_many_thousands_of_times() {
    let cluster = Cluster::start();
    let spread = json!({"maxSkew": 1, "topologyKey": "z", "whenUnsatisfiable": "DoNotSchedule", "labelSelector": {},
        "matchLabelKeys": vec!["a"; 10_001]});
    let spec = json!({"containers": [{"name": "c", "image": "i"}], "topologySpreadConstraints": [spread]});
    let (code, told) =
        post(&cluster, "/api/v1/namespaces/default/pods", &json!({"metadata": {"name": "p"}, "spec": spec}));
    assert!(code == 422 && told.to_string().contains("may have 10000 matchLabelKeys"), "{code}");
}
