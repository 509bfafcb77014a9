//! Webhooks, policies and the audit log, when what they are given or give is far more than is usual.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::StatusCode;
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::judges::{GROUP, configure, until};
use crate::outside;
use crate::settings::{audited, noted};
use crate::wire::{MAPS, post};

const WRITES_OF_MAPS: &str = r#"{"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "omitStages": ["RequestReceived"],
    "rules": [{"level": "Metadata", "verbs": ["create"], "namespaces": ["default"], "resources": [{"resources": ["configmaps"]}]}]}"#;

fn make(cluster: &Cluster, path: &str, object: &Value) {
    let (status, made) = post(cluster, path, object);
    assert_eq!(status, StatusCode::CREATED, "{made}");
}

/// A policy for ConfigMaps in `default`, whose parameters are so many of them in `kube-public`, named `p0` and on.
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
    spec["paramKind"] = json!({"apiVersion": "v1", "kind": "ConfigMap"});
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

#[test]
fn a_webhook_cannot_answer_with_more_than_a_request_may_have() {
    let cluster = Cluster::start();
    let address = outside::serve(cluster.dir.path(), |_, review| {
        let (request, many) = (&review["request"], vec![json!({"": 0}); 70_000]);
        let mut response = json!({"uid": request["uid"], "allowed": true});
        if request["name"] == "beside" {
            response["more"] = many.into();
        } else {
            let patch = json!([{"op": "add", "path": "/more", "value": many}]);
            (response["patchType"], response["patch"]) =
                ("JSONPatch".into(), STANDARD.encode(patch.to_string()).into());
        }
        json!({"kind": "AdmissionReview", "apiVersion": "admission.k8s.io/v1", "response": response})
    });
    configure(&cluster, "mutatingwebhookconfigurations", "lavish.sea.example", address, "Fail");
    for (name, why) in [("beside", "decoding the answer"), ("within", "the patch of admission webhook")] {
        until(why, || {
            let (_, told) = post(&cluster, &format!("{MAPS}?dryRun=All"), &json!({"metadata": {"name": name}}));
            told["message"].as_str().is_some_and(|told| told.contains(why) && told.contains("objects and lists"))
        });
    }
}

#[test]
fn a_refusal_counts_though_it_repeats_the_largest_objects() {
    let cluster = Cluster::start();
    let address = outside::serve(cluster.dir.path(), |_, review| {
        let mut answer = review.clone();
        answer["response"] = json!({"uid": review["request"]["uid"], "allowed": false});
        // As with an update, which has two.
        answer["request"]["oldObject"] = review["request"]["object"].clone();
        answer
    });
    configure(&cluster, "validatingwebhookconfigurations", "echo.sea.example", address, "Ignore");
    let owner = |number| json!({"apiVersion": "v1", "kind": "K", "name": "n", "uid": format!("{number}")});
    let padded = json!({"metadata": {"name": "m", "ownerReferences": Value::from_iter((0..30_000).map(owner))}});
    until("it was passed over", || {
        post(&cluster, &format!("{MAPS}?dryRun=All"), &padded).1["message"].to_string().contains("denied the request")
    });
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
