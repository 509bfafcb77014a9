//! What earlier releases have left in a store. What 1.34 stores is held against its own answers by the server's tests.

use serde_json::json;

use super::*;

fn moved(path: &str, bytes: &[u8]) -> Result<Value, String> {
    let Entry::Object(way) = Layout::default().entry(path) else { panic!("{path} holds no object") };
    way.translate(bytes).map(|(object, _)| object)
}

fn of_json(path: &str, object: &Value) -> Result<Value, String> {
    moved(path, object.to_string().as_bytes())
}

#[test]
fn a_folder_says_what_lies_in_it() {
    let told = |path| match Layout::default().entry(path) {
        Entry::Object(way) => way.key,
        Entry::Bookkeeping => "its own".to_owned(),
        Entry::Unserved(folder) => format!("nobody's: {folder}"),
    };
    for (path, meant) in [
        ("minions/n.example", "/registry/core/nodes/n.example"),
        ("services/specs/a/b", "/registry/core/services/a/b"),
        ("events/a/b", "/registry/core/events/a/b"),
        ("apiregistration.k8s.io/apiservices/v1.", "/registry/apiregistration.k8s.io/apiservices/v1."),
        ("ranges/serviceips", "its own"),
        ("podsecuritypolicy/p", "nobody's: podsecuritypolicy"),
        ("sea.example/pods/a/b", "nobody's: sea.example/pods"),
        ("health", "nobody's: health"),
    ] {
        assert_eq!(told(path), meant);
    }
}

#[test]
fn what_an_earlier_release_has_stored_gets_todays_version_and_defaults() {
    let spec = json!({"scaleTargetRef": {"kind": "Deployment", "name": "d"}, "maxReplicas": 3, "targetCPUUtilizationPercentage": 50});
    let scaler = json!({"apiVersion": "autoscaling/v1", "kind": "HorizontalPodAutoscaler",
        "metadata": {"name": "h", "namespace": "n", "selfLink": "/h"}, "spec": spec});
    let bytes = protobuf::encode_object(&scaler).expect("protobuf");
    let scaler = moved("horizontalpodautoscalers/n/h", &bytes).expect("moved");
    assert_eq!(scaler["apiVersion"], "autoscaling/v2");
    assert_eq!(scaler["metadata"], json!({"name": "h", "namespace": "n"}));
    assert_eq!(scaler["spec"]["minReplicas"], 1);
    assert_eq!(scaler["spec"]["metrics"][0]["resource"]["target"]["averageUtilization"], 50);

    let source = json!({"kind": "PersistentVolumeClaim", "name": "first"});
    let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
        "metadata": {"name": "c", "namespace": "n"}, "spec": {"dataSource": source}});
    assert_eq!(of_json("persistentvolumeclaims/n/c", &claim).expect("moved")["spec"]["dataSourceRef"], source);
}

/// T1.
#[test]
fn what_would_be_served_otherwise_is_refused_with_what_to_do() {
    let refusal = |path, version, kind, spec| {
        let object =
            json!({"apiVersion": version, "kind": kind, "metadata": {"name": "a", "namespace": "n"}, "spec": spec});
        of_json(path, &object).expect_err(path)
    };
    let unpruned = json!({"group": "sea.example", "version": "v1", "names": {"plural": "boats", "kind": "Boat"}});
    let definition = format!("{DEFINITIONS}/a");
    for (said, expected) in [
        (refusal("ingress/n/a", "extensions/v1beta1", "Ingress", json!({})), "kubectl replace"),
        (refusal("pods/n/a", "v1", "Secret", json!({})), "stored as Secret"),
        (refusal("pods/n/b", "v1", "Pod", json!({})), "another name"),
        (refusal("services/specs/n/a", "v1", "Service", json!({"clusterIP": "10.0.0.9"})), "ipFamilies"),
        (refusal(&definition, "apiextensions.k8s.io/v1beta1", "CustomResourceDefinition", unpruned), "pruned"),
        (moved("pods/n/a", &protobuf::encode_envelope("v0", "Pod", b"")).expect_err("gone"), "kubectl replace"),
        (moved("pods/n/", br#"{"metadata": {"namespace": "n"}}"#).expect_err("nameless"), "another name"),
    ] {
        assert!(said.contains(expected), "{said}");
    }
}
