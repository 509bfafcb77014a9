//! Webhooks, policies, definitions and the audit log, when what they are given or give is far more than is usual.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::{Method, StatusCode};
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::custom::{BOATS, DEFINITION, DEFINITIONS};
use crate::judges::{GROUP, configure, until};
use crate::outside;
use crate::settings::{audited, noted};
use crate::wire::{MAPS, call, post};

const WRITES_OF_MAPS: &str = r#"{"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "omitStages": ["RequestReceived"],
    "rules": [{"level": "Metadata", "verbs": ["create"], "namespaces": ["default"], "resources": [{"resources": ["configmaps"]}]}]}"#;

fn make(cluster: &Cluster, path: &str, object: &Value) {
    let (status, made) = post(cluster, path, object);
    assert_eq!(status, StatusCode::CREATED, "{made}");
}

/// A policy for ConfigMaps in `default`, whose parameters, unless it names their kind, are so many of them in `kube-public`, named `p0` and on.
fn demand(cluster: &Cluster, mut spec: Value, params: usize) {
    let metadata = |name: String| json!({"name": name, "labels": {"is": "param"}});
    for number in 0..params {
        make(
            cluster,
            "/api/v1/namespaces/kube-public/configmaps",
            &json!({"metadata": metadata(format!("p{number}"))}),
        );
    }
    let rule = json!({"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["configmaps"]});
    spec["matchConstraints"] = json!({"resourceRules": [rule]});
    if spec["paramKind"].is_null() {
        spec["paramKind"] = json!({"apiVersion": "v1", "kind": "ConfigMap"});
    }
    make(cluster, &format!("{GROUP}/validatingadmissionpolicies"), &json!({"metadata": {"name": "p"}, "spec": spec}));
    let reference = json!({"namespace": "kube-public", "selector": {"matchLabels": {"is": "param"}}, "parameterNotFoundAction": "Deny"});
    let spec = json!({"policyName": "p", "validationActions": ["Deny"], "paramRef": reference});
    make(
        cluster,
        &format!("{GROUP}/validatingadmissionpolicybindings"),
        &json!({"metadata": {"name": "b"}, "spec": spec}),
    );
}

#[test]
fn every_parameter_has_its_say_in_the_audit_log_also_after_a_refusal() {
    let cluster = audited(WRITES_OF_MAPS);
    let note = |key: &str, value: &str| json!({"key": key, "valueExpression": value});
    let notes = [note("by", "string(params.metadata.name)"), note("same", "'always'")];
    demand(&cluster, json!({"validations": [{"expression": "false"}], "auditAnnotations": notes}), 3);
    let mut writes = 0;
    until("the policy doesn't count", || {
        writes += 1;
        post(&cluster, &format!("{MAPS}?dryRun=All"), &json!({"metadata": {"name": "m"}})).0 == 422
    });
    let told = &noted(&cluster, writes)[writes - 1]["annotations"];
    assert_eq!([&told["p/by"], &told["p/same"]], ["p0, p1, p2", "always"]);
}

/// Each parameter is within its budget, and all together would take some tens of seconds.
#[test]
fn a_policy_with_many_parameters_stops_when_the_time_is_up() {
    let cluster = Cluster::start();
    let pairs = json!({"expression": "object.data.all(a, object.data.all(b, a != ''))"});
    demand(&cluster, json!({"validations": vec![pairs; 8]}), 300);
    let data: Value = (0..350).map(|key| (key.to_string(), "")).collect();
    until("it was judged to the end", || {
        post(&cluster, &format!("{MAPS}?dryRun=All&timeout=1s"), &json!({"metadata": {"name": "m"}, "data": data})).0
            == 504
    });
}

/// An author may bring that about, so it isn't passed over as one that is broken.
#[test]
fn a_webhook_that_answers_with_more_than_a_request_may_have_fails_the_write() {
    let cluster = Cluster::start();
    let address = outside::serve(cluster.dir.path(), |_, review| {
        let (request, many) = (&review["request"], vec![json!({"": 0}); 70_000]);
        let mut response = json!({"uid": request["uid"], "allowed": true});
        if request["name"] == "beside" {
            response["more"] = many.into();
        } else if request["name"] == "long" {
            response["more"] = "x".repeat(7 << 20).into();
        } else if request["name"] == "deep" {
            response["more"] = (0..130).fold(Value::Null, |inner, _| json!([inner]));
        } else if request["name"] == "garbled" {
            return json!({"@text": "{"});
        } else {
            let patch = json!([{"op": "add", "path": "/more", "value": many}]);
            (response["patchType"], response["patch"]) =
                ("JSONPatch".into(), STANDARD.encode(patch.to_string()).into());
        }
        json!({"kind": "AdmissionReview", "apiVersion": "admission.k8s.io/v1", "response": response})
    });
    configure(&cluster, "mutatingwebhookconfigurations", "lavish.sea.example", address, "Ignore");
    let write = |name| post(&cluster, &format!("{MAPS}?dryRun=All"), &json!({"metadata": {"name": name}}));
    for (name, why) in
        [("beside", "objects and lists"), ("within", "the patch of"), ("long", "bytes"), ("deep", "recursion")]
    {
        until(name, || write(name).1["message"].to_string().contains(why));
    }
    assert_eq!(write("garbled").0, StatusCode::CREATED);
}

#[test]
fn a_refusal_counts_though_it_repeats_the_largest_objects() {
    let cluster = Cluster::start();
    let address = outside::serve(cluster.dir.path(), |_, review| {
        let mut answer = review.clone();
        answer["response"] = json!({"uid": review["request"]["uid"], "allowed": false});
        // As with an update, which has two; and as Go writes it.
        answer["request"]["oldObject"] = review["request"]["object"].clone();
        json!({"@text": answer.to_string().replace('<', r"\u003c")})
    });
    configure(&cluster, "validatingwebhookconfigurations", "echo.sea.example", address, "Ignore");
    let owner = |number| json!({"apiVersion": "v1", "kind": "K", "name": "n", "uid": format!("{number}")});
    let branched = json!({"metadata": {"name": "m", "ownerReferences": Value::from_iter((0..30_000).map(owner))}});
    let escaped = json!({"metadata": {"name": "m"}, "data": {"a": "<".repeat(1_000_000)}});
    for (what, padded) in [("many objects", branched), ("escapes", escaped)] {
        until(what, || {
            let (_, told) = post(&cluster, &format!("{MAPS}?dryRun=All"), &padded);
            told["message"].to_string().contains("denied the request")
        });
    }
}

/// The answer to a JSON patch that sets one thing in the definition of boats.
fn redefine(cluster: &Cluster, path: &str, value: Value) -> (StatusCode, Value) {
    let (media, patch) = ("application/json-patch+json", json!([{"op": "add", "path": path, "value": value}]));
    let boats = format!("{DEFINITIONS}/boats.sea.example");
    call(cluster, Method::PATCH, &boats, &[("content-type", media)], patch.to_string().as_bytes())
}

/// Who may write parameters could else switch the policy off.
#[test]
fn parameters_that_are_too_large_stop_a_write_though_their_policy_fails_open() {
    let cluster = Cluster::start();
    make(&cluster, DEFINITIONS, &serde_norway::from_str(DEFINITION).expect("YAML"));
    let boat = json!({"apiVersion": "sea.example/v1", "kind": "Boat", "spec": {"crew": []},
        "metadata": {"generateName": "b", "labels": {"is": "param"}}});
    (0..220).for_each(|_| make(&cluster, &BOATS.replace("default", "kube-public"), &boat));
    let kind = json!({"apiVersion": "sea.example/v1", "kind": "Boat"});
    demand(
        &cluster,
        json!({"paramKind": kind, "failurePolicy": "Ignore", "validations": [{"expression": "false"}]}),
        0,
    );
    let write = || post(&cluster, &format!("{MAPS}?dryRun=All"), &json!({"metadata": {"name": "m"}})).1;
    until("the policy doesn't count", || write()["code"] == 422);
    let flag = json!({"type": "string", "default": "x".repeat(1_000_000)});
    assert_eq!(redefine(&cluster, "/spec/versions/0/schema/openAPIV3Schema/properties/flag", flag).0, StatusCode::OK);
    until("it was passed over", || write()["message"].to_string().contains("too large together"));
}

#[test]
fn a_server_that_has_kept_too_much_of_definitions_takes_only_what_adds_nothing() {
    let mut cluster = Cluster::start();
    make(&cluster, DEFINITIONS, &serde_norway::from_str(DEFINITION).expect("YAML"));
    cluster.config.definitions_bytes_max = 0;
    cluster.restart();
    let barges = serde_norway::from_str(&DEFINITION.replace("oat", "arge")).expect("YAML");
    let elsewhere = json!({"metadata": {"name": "v1.air.example"}, "spec": {"group": "air.example", "version": "v1",
        "groupPriorityMinimum": 1, "versionPriority": 1, "service": {"namespace": "default", "name": "air"}}});
    for (status, told) in [
        post(&cluster, DEFINITIONS, &barges),
        post(&cluster, "/apis/apiregistration.k8s.io/v1/apiservices", &elsewhere),
        redefine(&cluster, "/spec/versions/0/additionalPrinterColumns/0/description", "how many".into()),
        redefine(&cluster, "/spec/names/categories", json!(["all"])),
    ] {
        assert!(status == 403 && told["message"].to_string().contains("--max-mib-for-definitions"), "{told}");
    }
    assert_eq!(redefine(&cluster, "/spec/versions/0/schema/openAPIV3Schema/title", "Boats".into()).0, StatusCode::OK);
    let boats = |method| call(&cluster, method, &format!("{DEFINITIONS}/boats.sea.example"), &[], b"").0;
    assert_eq!(boats(Method::DELETE), StatusCode::OK);
    until("it doesn't go", || boats(Method::GET) == 404);
}

#[test]
fn a_long_name_that_is_refused_makes_a_short_line_in_the_audit_log() {
    let cluster = audited(&WRITES_OF_MAPS.replace("Metadata", "RequestResponse"));
    assert_eq!(post(&cluster, MAPS, &json!({"metadata": {"name": "Ä".repeat(500_000)}})).0, 422);
    let mut event = noted(&cluster, 1).remove(0);
    assert_eq!(event["requestObject"].take()["metadata"]["name"].as_str().map(str::len), Some(1_000_000));
    assert_eq!(event["responseStatus"]["reason"], "Invalid");
    assert!(event.to_string().len() < 100_000, "{}", event.to_string().len());
}
